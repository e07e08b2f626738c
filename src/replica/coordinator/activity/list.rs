//! Gathers what all nodes run into one list. All are asked at once, and no thread waits.
//!
//! A node reports JSON. `rows` are as clients see them, with two more keys that only the merge
//! reads: `write` and `lock`. `applying` has `writes`, and the leader names its `lock_holder`.

use super::{ActivityRequest, NoReport, applying_id, ask_node, id_prefix, refs_of};
use crate::activity::{Kind, Listed, WriteRef, append_sql};
use crate::coordinator::{Coordinator, Done};
use crate::node::NodeHandle;
use ferrolite_base::auth::Callers;
use ferrolite_base::sys::clock;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The most activities that one node lists. Further ones are only counted.
const ROWS_MAX: usize = 1000;
const VALIDATING: &str = "validating";

/// A node's id, and its report or why there is none.
type Report = (String, Result<Value, NoReport>);

struct Collector {
    reports: Vec<Report>,
    awaited: usize,
    done: Option<Done<Value>>,
}

impl Coordinator {
    /// The document of `GET /db/activity`. `done` runs after `timeout` at the latest.
    #[doc(hidden)]
    pub fn activity(&self, callers: &Callers, timeout: Duration, done: Done<Value>) {
        let node = match self.replica.node() {
            Ok(node) => node,
            Err(error) => return done(Err(error)),
        };
        let mut others = node.members();
        others.retain(|member| *member.id.0 != *self.settings.node_id);
        let silent = || Err(NoReport::Timeout(timeout));
        let mut reports: Vec<Report> =
            others.iter().map(|it| (it.id.to_string(), silent())).collect();
        reports.push((self.settings.node_id.clone(), Ok(own(self, node))));
        if others.is_empty() {
            return done(Ok(merge(reports)));
        }
        let collector = Collector { reports, awaited: others.len(), done: Some(done) };
        let collector = Arc::new(Mutex::new(collector));
        let late = Arc::clone(&collector);
        self.timer().after(timeout, move || Collector::finish(&late));
        for (at, member) in others.iter().enumerate() {
            let collector = Arc::clone(&collector);
            let request = (&ActivityRequest::List, callers);
            ask_node(self, &member.address, request, timeout, move |report| {
                let mut state = collector.lock();
                if let Some((_, kept)) = state.reports.get_mut(at) {
                    *kept = report;
                }
                state.awaited -= 1;
                if state.awaited == 0 {
                    drop(state);
                    Collector::finish(&collector);
                }
            });
        }
    }
}

pub(super) fn own(coordinator: &Coordinator, node: &NodeHandle) -> Value {
    let state = node.shared();
    let prefix = id_prefix(coordinator, node);
    let (listed, omitted) = state.activity.list(ROWS_MAX);
    let row = |listed: Listed| {
        let state = match listed.kind {
            _ if listed.is_cancelled => "cancelling",
            Kind::Read => "reading",
            Kind::Write | Kind::Forwarded | Kind::Committing => "waiting",
            Kind::Transaction => "in transaction",
            Kind::AwaitsLock => "waiting for write lock",
            Kind::AwaitsStatementLock => "waiting for statement lock",
            Kind::IdleTransaction => "idle in transaction",
            Kind::Validation => VALIDATING,
        };
        json!({
            "id": format!("{prefix}{}", listed.serial),
            "user": listed.user,
            "state": state,
            "seconds": seconds(listed.age),
            "sql": listed.sql,
            "cancellable": listed.kind != Kind::Write,
            "write": listed.write.as_ref().map(WriteRef::name),
            "lock": listed.lock,
        })
    };
    let applying = state.applying.current().map(|running| {
        let refs = refs_of(&running);
        let mut sql = String::new();
        append_sql(&mut sql, &running.sql);
        json!({
            "id": applying_id(node, &running),
            "user": state.activity.user_of(&refs).unwrap_or_default(),
            "state": "applying",
            "seconds": seconds(clock::since(running.entry_since)),
            "sql": sql,
            "cancellable": running.is_cancellable && node.is_leader(),
            "writes": refs.iter().map(WriteRef::name).collect::<Vec<_>>(),
        })
    });
    json!({
        "conflicts": coordinator.contention.conflicts.list(clock::now()),
        "rows": listed.into_iter().map(row).collect::<Vec<_>>(),
        "omitted": omitted,
        "applying": applying,
        "is_leader": node.is_leader(),
        "lock_holder": state.write_lock.holder.load(Ordering::Relaxed),
    })
}

fn seconds(time: Duration) -> f64 {
    time.as_millis() as f64 / 1000.0
}

impl Collector {
    fn finish(collector: &Mutex<Collector>) {
        let mut state = collector.lock();
        let reports = std::mem::take(&mut state.reports);
        let done = state.done.take();
        drop(state);
        if let Some(done) = done {
            done(Ok(merge(reports)));
        }
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// A row as clients see it.
fn shown(node: &str, row: &Value) -> Value {
    let keys = ["id", "user", "state", "seconds", "sql", "cancellable"];
    let members = keys.into_iter().map(|key| (key, row[key].clone()));
    members.chain([("node", node.into())]).collect()
}

/// The statements that have conflicted on any node, those with most conflicts first.
fn conflicts(reports: &[(String, Value)]) -> Vec<Value> {
    let mut sums: BTreeMap<&str, (u64, bool)> = BTreeMap::new();
    for row in reports.iter().flat_map(|(_, report)| items(&report["conflicts"])) {
        let (count, takes_lock) = sums.entry(row["sql"].as_str().unwrap_or_default()).or_default();
        *count += row["count"].as_u64().unwrap_or_default();
        *takes_lock |= row["takes_lock"] == true;
    }
    let row = |(sql, (count, lock))| json!({"sql": sql, "count": count, "takes_lock": lock});
    let mut rows: Vec<Value> = sums.into_iter().map(row).collect();
    rows.sort_by_key(|row| std::cmp::Reverse(row["count"].as_u64()));
    rows
}

fn merge(reports: Vec<Report>) -> Value {
    let mut responded = Vec::new();
    let mut missing = Vec::new();
    for (node, report) in reports {
        match report {
            Ok(report) => responded.push((node, report)),
            Err(error) => missing.push(json!({"node": node, "error": error.to_string()})),
        }
    }
    responded.sort_by_key(|(_, report)| report["is_leader"] != true);
    let leader = responded.first().map(|(_, report)| report).filter(|it| it["is_leader"] == true);
    let leader = leader.unwrap_or(&Value::Null);
    // All nodes apply a write, each at its own pace. It is listed once, and not also as waiting.
    let mut applied: Vec<(Value, &[Value])> = Vec::new();
    for (node, report) in responded.iter().filter(|(_, report)| report["applying"].is_object()) {
        let applying = &report["applying"];
        let writes = items(&applying["writes"]);
        if applied.iter().all(|(_, others)| *others != writes) {
            applied.push((shown(node, applying), writes));
        }
    }
    // The same holds for a commit that is validated.
    for (node, report) in &responded {
        let validated = items(&report["rows"]).iter().filter(|row| row["state"] == VALIDATING);
        applied
            .extend(validated.map(|row| (shown(node, row), std::slice::from_ref(&row["write"]))));
    }
    let mut rows = Vec::new();
    for (node, report) in &responded {
        for row in items(&report["rows"]).iter().filter(|row| row["state"] != VALIDATING) {
            let same = applied.iter_mut().find(|(_, writes)| writes.contains(&row["write"]));
            if let Some((applying, _)) = same {
                applying["user"] = row["user"].clone();
                continue;
            }
            let mut shown = shown(node, row);
            let lock = &row["lock"];
            if !lock.is_null() && *lock == leader["lock_holder"] {
                shown["state"] = "holding write lock".into();
            }
            rows.push(shown);
        }
    }
    let age = |row: &Value| row["seconds"].as_f64().unwrap_or_default();
    rows.sort_by(|a, b| age(b).total_cmp(&age(a)));
    let all: Vec<Value> = applied.into_iter().map(|(row, _)| row).chain(rows).collect();
    let mut document = json!({"activity": all});
    let conflicts = conflicts(&responded);
    if !conflicts.is_empty() {
        document["conflicts"] = conflicts.into();
    }
    let omitted: u64 = responded.iter().filter_map(|(_, report)| report["omitted"].as_u64()).sum();
    if omitted > 0 {
        document["omitted"] = omitted.into();
    }
    if !missing.is_empty() {
        document["missing"] = missing.into();
    }
    document
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_listed_once_with_its_user_and_the_leader_says_who_has_the_lock() {
        let applying = |id| json!({"id": id, "user": "", "state": "applying", "writes": [id]});
        let transaction = |id: u64| json!({"id": id, "state": "idle", "seconds": id, "lock": id});
        let write = json!({"id": "a", "user": "ann", "write": "w2"});
        let rows = json!([write, transaction(1), transaction(2)]);
        let behind = json!({"id": "an earlier statement", "writes": ["w2"]});
        let follower = json!({"applying": behind, "rows": rows, "lock_holder": 1});
        let leader = json!({
            "is_leader": true, "applying": applying("w2"), "lock_holder": 2
        });
        let document = merge(vec![
            ("n1".to_owned(), Ok(follower)),
            ("n2".to_owned(), Ok(leader)),
            ("n3".to_owned(), Ok(json!({"applying": applying("w1"), "omitted": 4}))),
            ("n4".to_owned(), Err(NoReport::Failed("gone".to_owned()))),
        ]);
        let brief = |row: &Value| json!([row["id"], row["node"], row["user"], row["state"]]);
        let expected = json!([
            ["w2", "n2", "ann", "applying"],
            ["w1", "n3", "", "applying"],
            [2, "n1", null, "holding write lock"],
            [1, "n1", null, "idle"],
        ]);
        assert_eq!(items(&document["activity"]).iter().map(brief).collect::<Value>(), expected);
        assert_eq!(document["missing"], json!([{"node": "n4", "error": "gone"}]));
        assert_eq!(document["omitted"], 4);
    }
}
