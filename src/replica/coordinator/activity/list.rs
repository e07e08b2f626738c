//! Gathers what all nodes run into one list. All are asked at once, and no thread waits.

use super::{ActivityRequest, NoReport, applying_id, ask_node, id_prefix, refs_of};
use crate::activity::{Kind, Listed, WriteRef, append_sql};
use crate::coordinator::{Coordinator, Done};
use crate::node::NodeHandle;
use ferrolite_base::auth::Callers;
use ferrolite_base::sys::clock;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// The most activities that one node lists. Further ones are only counted.
const ROWS_MAX: usize = 1000;
const VALIDATING: &str = "validating";

/// A node's id, and its report or why there is none.
type Report = (String, Result<NodeActivity, NoReport>);

/// What one node runs. It travels as JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct NodeActivity {
    rows: Vec<Row>,
    omitted: usize,
    applying: Option<Applying>,
    conflicts: Vec<Value>,
    is_leader: bool,
    lock_holder: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Row {
    id: String,
    user: String,
    state: String,
    seconds: f64,
    sql: String,
    cancellable: bool,
    write: Option<String>,
    lock: Option<u64>,
}

/// It repeats the fields of [`Row`], because `flatten` misreads numbers of arbitrary precision.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Applying {
    id: String,
    user: String,
    state: String,
    seconds: f64,
    sql: String,
    cancellable: bool,
    /// All names of the write.
    writes: Vec<String>,
}

struct Collector {
    reports: Vec<Report>,
    awaited: usize,
    done: Option<Done<Value>>,
}

impl Coordinator {
    /// The document of `GET /db/activity`. `done` runs after `timeout` at the latest.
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

pub(super) fn own(coordinator: &Coordinator, node: &NodeHandle) -> NodeActivity {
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
        Row {
            id: format!("{prefix}{}", listed.serial),
            user: listed.user,
            state: state.to_owned(),
            seconds: seconds(listed.age),
            sql: listed.sql,
            cancellable: listed.kind != Kind::Write,
            write: listed.write.as_ref().map(WriteRef::name),
            lock: listed.lock,
        }
    };
    let applying = state.applying.current().map(|running| {
        let refs = refs_of(&running);
        let mut sql = String::new();
        append_sql(&mut sql, &running.sql);
        Applying {
            id: applying_id(node, &running),
            user: state.activity.user_of(&refs).unwrap_or_default(),
            state: "applying".to_owned(),
            seconds: seconds(clock::since(running.entry_since)),
            sql,
            cancellable: running.is_cancellable && node.is_leader(),
            writes: refs.iter().map(WriteRef::name).collect(),
        }
    });
    NodeActivity {
        conflicts: coordinator.contention.conflicts.list(clock::now()),
        rows: listed.into_iter().map(row).collect(),
        omitted,
        applying,
        is_leader: node.is_leader(),
        lock_holder: state.write_lock.holder.load(Ordering::Relaxed),
    }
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

/// A row as clients see it.
fn shown(node: &str, row: &Row) -> Value {
    json!({
        "id": row.id, "node": node, "user": row.user, "state": row.state,
        "seconds": row.seconds, "sql": row.sql, "cancellable": row.cancellable,
    })
}

/// The statements that have conflicted on any node, those with most conflicts first.
fn conflicts(reports: &[(String, NodeActivity)]) -> Vec<Value> {
    let mut sums: BTreeMap<&str, (u64, bool)> = BTreeMap::new();
    for row in reports.iter().flat_map(|(_, report)| &report.conflicts) {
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
    responded.sort_by_key(|(_, report)| !report.is_leader);
    let leader = responded.first().map(|(_, report)| report).filter(|it| it.is_leader);
    // All nodes apply a write, each at its own pace. It is listed once, and not also as waiting.
    let mut applied: Vec<(&String, Row, Vec<String>)> = Vec::new();
    for (node, report) in &responded {
        let Some(applying) = report.applying.clone() else { continue };
        let Applying { id, user, state, seconds, sql, cancellable, writes } = applying;
        if applied.iter().all(|(_, _, others)| *others != writes) {
            let row = Row { id, user, state, seconds, sql, cancellable, write: None, lock: None };
            applied.push((node, row, writes));
        }
    }
    // The same holds for a commit that is validated.
    for (node, report) in &responded {
        let validated = report.rows.iter().filter(|row| row.state == VALIDATING);
        applied.extend(validated.map(|row| (node, row.clone(), Vec::from_iter(row.write.clone()))));
    }
    let mut rows = Vec::new();
    for (node, report) in &responded {
        for mut row in report.rows.iter().filter(|row| row.state != VALIDATING).cloned() {
            if let Some(write) = &row.write
                && let Some((_, same, _)) = applied.iter_mut().find(|it| it.2.contains(write))
            {
                same.user = row.user;
                continue;
            }
            if leader.is_some_and(|leader| row.lock == Some(leader.lock_holder)) {
                row.state = "holding write lock".into();
            }
            rows.push((node, row));
        }
    }
    rows.sort_by(|(_, a), (_, b)| b.seconds.total_cmp(&a.seconds));
    let all = applied.into_iter().map(|(node, row, _)| (node, row)).chain(rows);
    let all: Vec<Value> = all.map(|(node, row)| shown(node, &row)).collect();
    let mut document = json!({"activity": all});
    let conflicts = conflicts(&responded);
    if !conflicts.is_empty() {
        document["conflicts"] = conflicts.into();
    }
    let omitted: usize = responded.iter().map(|(_, report)| report.omitted).sum();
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
    use crate::coordinator::messages::response;
    use ferrolite_transport::net::CallAnswer;

    fn parse(report: &Value) -> NodeActivity {
        serde_json::from_str(&report.to_string()).unwrap()
    }

    #[test]
    fn a_report_keeps_the_bytes_of_release_0_6_0() {
        let text = concat!(
            r#"{"applying":{"cancellable":true,"id":"w1","seconds":2.0,"sql":"a","#,
            r#""state":"applying","user":"ann","writes":["e1"]},"#,
            r#""conflicts":[{"count":2,"sql":"b","takes_lock":false}],"is_leader":true,"#,
            r#""lock_holder":18446744073709551615,"omitted":3,"rows":[{"cancellable":true,"#,
            r#""id":"c-1","lock":null,"seconds":0.013,"sql":"c","state":"reading","user":"","#,
            r#""write":null}]}"#,
        );
        let report: NodeActivity = serde_json::from_str(text).unwrap();
        assert_eq!(response::json(&report), CallAnswer::Stream(text.into()));
    }

    #[test]
    fn a_write_is_listed_once_with_its_user_and_the_leader_says_who_has_the_lock() {
        let applying = |id| json!({"id": id, "user": "", "state": "applying", "writes": [id]});
        let transaction =
            |id: u64| json!({"id": id.to_string(), "state": "idle", "seconds": id, "lock": id});
        let write = json!({"id": "a", "user": "ann", "write": "w2"});
        let rows = json!([write, transaction(1), transaction(2)]);
        let behind = json!({"id": "an earlier statement", "writes": ["w2"]});
        let follower = json!({"applying": behind, "rows": rows, "lock_holder": 1});
        let leader = json!({
            "is_leader": true, "applying": applying("w2"), "lock_holder": 2
        });
        let document = merge(vec![
            ("n1".to_owned(), Ok(parse(&follower))),
            ("n2".to_owned(), Ok(parse(&leader))),
            ("n3".to_owned(), Ok(parse(&json!({"applying": applying("w1"), "omitted": 4})))),
            ("n4".to_owned(), Err(NoReport::Failed("gone".to_owned()))),
        ]);
        let brief = |row: &Value| json!([row["id"], row["node"], row["user"], row["state"]]);
        let expected = json!([
            ["w2", "n2", "ann", "applying"],
            ["w1", "n3", "", "applying"],
            ["2", "n1", "", "holding write lock"],
            ["1", "n1", "", "idle"],
        ]);
        assert_eq!(
            document["activity"].as_array().unwrap().iter().map(brief).collect::<Value>(),
            expected
        );
        assert_eq!(document["missing"], json!([{"node": "n4", "error": "gone"}]));
        assert_eq!(document["omitted"], 4);
    }
}
