//! Brings back a node that was removed for its silence (`reaper`).
//!
//! The log does not say why a member was removed, and the member was not there to be told. So the
//! voters keep a list in the file `reaped`. A node that hears no leader reads their lists, and asks
//! to join only if it finds itself there. Any other removal leaves it out.
//!
//! ```text
//! list = {"cluster", "reaped": [{"id", "incarnation", "address", "voter", "index", "revoked"}]}
//! ```
//!
//! Lists travel as responses to `PeerRequest::Reaped`. Anybody may send that, so a voter takes no
//! list from a caller: it is told that there is news, and asks its leader.

use super::readmit::Removals;
use crate::cluster::addresses::lookup::PeerLookup;
use crate::cluster::formation::announce::saved_incarnation;
use crate::cluster::formation::join::{join_failure_text, join_through};
use crate::cluster::histories::neighbours::inquire_with_leaders;
use crate::cluster::runtime::step::{Context, Step, ask_all};
use crate::coordinator::messages::{PeerRequest, ReapedQuestion};
use ferrolite_base::record_field;
use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::sys::{durable, record};
use ferrolite_transport::net::call::{CallAnswer, JoinRequest};
use parking_lot::Mutex;
use raft::{Incarnation, Member, NodeId, Suffrage};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::cmp::Reverse;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

const FILE: &str = "reaped";
const FILE_BYTES_MAX: u64 = 4 << 20;
/// Beyond this many, the oldest removals are forgotten.
const RECORDS_MAX: usize = 1000;

const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// A voter that is down delays a removal by this time.
const SHARE_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two checks. It doubles while the node has no leader.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(8);

const TARGET: &str = "cluster-join";

record_field!(IncarnationField: Incarnation, |it| it.0.into(), |it| it.as_u64().map(Incarnation));

/// The last removal of a node for its silence.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Record {
    id: String,
    #[serde(with = "IncarnationField")]
    incarnation: Incarnation,
    address: String,
    voter: bool,
    /// The leader's commit index before the removal.
    index: u64,
    /// An operator has removed the node since.
    revoked: bool,
}

#[derive(Serialize, Deserialize)]
struct List {
    cluster: String,
    reaped: Vec<Record>,
}

/// Keeps the latest record of each node.
fn latest(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_by_key(|record| Reverse((record.index, record.revoked)));
    let mut seen = HashSet::new();
    records.retain(|record| seen.insert(record.id.clone()));
    records.truncate(RECORDS_MAX);
    records
}

/// This node's copy of the list.
#[derive(Default)]
pub(in crate::cluster) struct ReapedList {
    /// Held while the file is changed.
    saving: Mutex<()>,
}

impl ReapedList {
    /// Notes on all voters that this leader is about to remove a silent member.
    pub(in crate::cluster) fn record_reaping(&self, cx: &Context, id: &str) -> Step<()> {
        let member = cx.node().configuration().members.into_iter().find(|it| *it.id.0 == *id);
        let (Some(member), Some(watched)) = (member, cx.watched()) else { return Step::Done(()) };
        let record = Record {
            id: id.to_owned(),
            incarnation: member.incarnation,
            address: member.address.to_string(),
            voter: member.suffrage != Suffrage::NonVoter,
            index: watched.node.shared().raft_status().commit_index,
            revoked: false,
        };
        self.share_record(cx, record)
    }

    /// Whether this node is out for its silence, and no operator has removed it since.
    pub(super) fn may_return(&self, cx: &Context, id: &str) -> bool {
        saved_records(cx).iter().any(|record| record.id == id && !record.revoked)
    }

    /// An operator removes this node, which may be out for its silence already.
    pub(super) fn revoke_reaping(&self, cx: &Context, id: &NodeId) -> Step<()> {
        let record = saved_records(cx).into_iter().find(|record| *record.id == *id.0);
        let Some(record) = record else { return Step::Done(()) };
        self.share_record(cx, Record { revoked: true, ..record })
    }

    fn share_record(&self, cx: &Context, record: Record) -> Step<()> {
        let voters = voters_but(cx, &record.id);
        let news = ReapedQuestion { id: Some(record.id.clone()), news: true };
        self.save_records(cx, vec![record]);
        ask_for_records(cx, voters, news, SHARE_TIMEOUT).map(cx, |_, _| ())
    }

    pub(super) fn on_reaped(
        self: &Arc<Self>,
        cx: &Context,
        question: &ReapedQuestion,
    ) -> Step<CallAnswer> {
        let Some(node) = cx.control() else { return Step::Done(cx.not_leader()) };
        if question.news {
            let leader = Vec::from_iter(node.leader().map(|leader| leader.address));
            return self.copy_records(cx, leader).map(cx, |_, ()| CallAnswer::Done);
        }
        let mut records = saved_records(cx);
        if let Some(id) = question.id.as_deref() {
            records.retain(|record| record.id == id);
        }
        Step::Done(CallAnswer::History(json!(list_of(cx, records)).to_string()))
    }

    fn copy_records(self: &Arc<Self>, cx: &Context, from: Vec<String>) -> Step<()> {
        let this = Arc::clone(self);
        ask_for_records(cx, from, ReapedQuestion::default(), ASK_TIMEOUT)
            .map(cx, move |cx, it| this.save_records(cx, it))
    }

    fn save_records(&self, cx: &Context, more: Vec<Record>) {
        let _saving = self.saving.lock();
        let dir = &cx.settings.data_dir;
        let before = saved_records(cx);
        let all = latest([before.clone(), more].concat());
        if all != before
            && let Err(error) = durable::write_record(dir, FILE, &list_of(cx, all), &[])
        {
            log::warn!(target: "store", "{} cannot be written: {error}", dir.join(FILE).display());
        }
    }
}

/// The addresses of the other voters, without that of node `id`.
fn voters_but(cx: &Context, id: &str) -> Vec<String> {
    let mut members = cx.node().configuration().members;
    members.retain(|it| {
        it.suffrage != Suffrage::NonVoter && it.id != cx.settings.node && *it.id.0 != *id
    });
    members.iter().map(|member| member.address.to_string()).collect()
}

fn ask_for_records(
    cx: &Context,
    addresses: Vec<String>,
    question: ReapedQuestion,
    timeout: Duration,
) -> Step<Vec<Record>> {
    if addresses.is_empty() {
        return Step::Done(Vec::new());
    }
    let call = PeerRequest::Reaped(question).encode();
    let calls = addresses.into_iter().map(|address| (address, call.clone())).collect();
    ask_all(calls, timeout).map(cx, |cx, responses| {
        let lists = responses.iter().filter_map(|response| match response {
            Ok(CallAnswer::History(list)) => records_in(cx, record::parse(list.as_bytes())?),
            _ => None,
        });
        latest(lists.flatten().collect())
    })
}

fn list_of(cx: &Context, reaped: Vec<Record>) -> List {
    List { cluster: cx.node().cluster().to_string(), reaped }
}

/// `None`: the list is of another cluster.
fn records_in(cx: &Context, list: List) -> Option<Vec<Record>> {
    (list.cluster == cx.node().cluster().to_string()).then_some(list.reaped)
}

fn saved_records(cx: &Context) -> Vec<Record> {
    let stored = durable::read_record(&cx.settings.data_dir, FILE, FILE_BYTES_MAX).ok();
    stored.and_then(|it| records_in(cx, it.valid()?)).unwrap_or_default()
}

/// The machine that brings this node back.
pub(in crate::cluster) struct MembershipWatch {
    list: Arc<ReapedList>,
    lookup: Arc<PeerLookup>,
    removals: Arc<Removals>,
    /// The last committed configuration with this node. Earlier removals were undone.
    member_index: u64,
    /// The last term in which this node copied the lists of the other voters.
    copied_term: u64,
    /// Zero while this node is a member with a leader.
    pause: Duration,
    /// The last failure. Only changes are logged.
    logged: String,
}

impl MembershipWatch {
    pub(in crate::cluster) fn new(
        list: Arc<ReapedList>,
        lookup: Arc<PeerLookup>,
        removals: Arc<Removals>,
    ) -> MembershipWatch {
        MembershipWatch {
            list,
            lookup,
            removals,
            member_index: 0,
            copied_term: 0,
            pause: Duration::ZERO,
            logged: String::new(),
        }
    }

    pub(in crate::cluster) fn wait(self, cx: &Context) -> Step<()> {
        cx.after(self.pause.max(PAUSE_MIN), |cx| self.check(cx))
    }

    fn check(mut self, cx: &Context) -> Step<()> {
        let raft = cx.watched().expect("the node runs").node.shared().raft_status();
        let members = cx.node().configuration().members;
        let own = members.iter().find(|member| member.id == cx.settings.node);
        if own.is_some() && raft.configuration_index <= raft.commit_index {
            self.member_index = raft.configuration_index;
        }
        if let Some(own) = own
            && cx.node().leader().is_some()
        {
            self.pause = Duration::ZERO;
            return self.catch_up(cx, own, raft.term);
        }
        // An election is no reason to ask.
        let is_first = self.pause.is_zero();
        self.pause = doubled(self.pause, 1, PAUSE_MAX).max(PAUSE_MIN);
        // `-raft-remove-shutdown` makes every removal final.
        if is_first || self.removals.has_own() || raft.state == "Shutdown" {
            return self.wait(cx);
        }
        self.lookup
            .others(cx)
            .then(cx, |cx, others| inquire_with_leaders(cx, others, ASK_TIMEOUT))
            .then(cx, |cx, mut found| {
                found.retain(|it| it.info.cluster == Some(cx.node().cluster()));
                match found.iter().find(|it| it.info.is_leader && !it.lists(&cx.settings.node)) {
                    Some(leader) => {
                        let all = found.iter().map(|it| it.address.clone()).collect();
                        self.join_if_reaped(cx, leader.address.clone(), all)
                    }
                    None => self.wait(cx),
                }
            })
    }

    /// A voter may have been down at a removal, or have joined after it.
    fn catch_up(mut self, cx: &Context, own: &Member, term: u64) -> Step<()> {
        let is_new_term = self.copied_term != term;
        self.copied_term = term;
        if !is_new_term || !cx.settings.reaps() || own.suffrage == Suffrage::NonVoter {
            return self.wait(cx);
        }
        self.list.copy_records(cx, voters_but(cx, &own.id.0)).then(cx, |cx, ()| self.wait(cx))
    }

    fn join_if_reaped(self, cx: &Context, leader: String, members: Vec<String>) -> Step<()> {
        let Some(incarnation) = saved_incarnation(cx) else { return Step::Done(()) };
        let request = cx.settings.join_request(incarnation);
        let question = ReapedQuestion { id: Some(request.id.clone()), news: false };
        let records = ask_for_records(cx, members, question, ASK_TIMEOUT);
        records.then(cx, move |cx, records| {
            // At another address, this may be a clone of the node that was removed.
            let own = records.iter().find(|it| {
                (&it.id, &it.address) == (&request.id, &request.address)
                    && it.incarnation.matches(incarnation)
            });
            match own.filter(|it| !it.revoked && it.index >= self.member_index) {
                Some(&Record { voter, .. }) => {
                    self.join(cx, leader, &JoinRequest { voter, has_log: true, ..request })
                }
                None => self.wait(cx),
            }
        })
    }

    fn join(mut self, cx: &Context, leader: String, request: &JoinRequest) -> Step<()> {
        join_through(cx, &leader, request).then(cx, move |cx, joined| {
            let failure = joined.err().map(|why| join_failure_text(cx, &leader, &why));
            let what = "this node was removed while it could not be reached";
            match &failure {
                None => log::info!(target: TARGET, "{what}, and has joined again"),
                Some(why) if *why == self.logged => {}
                Some(why) => log::warn!(target: TARGET, "{what}, and keeps asking to join: {why}"),
            }
            self.logged = failure.unwrap_or_default();
            self.wait(cx)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ferrolite_base::sys::testing::records;

    const RELEASED: &str = concat!(
        r#"{"address":"b:1","id":"b","incarnation":18446744073709551615,"#,
        r#""index":7,"revoked":false,"voter":true}"#
    );

    #[test]
    fn the_released_list_is_read_and_written_unchanged() {
        let list = |item: &str| {
            format!(r#"{{"cluster":"00000000000000000000000000000005","reaped":[{item}]}}"#)
        };
        let read = |text: &str| record::parse::<List>(text.as_bytes());
        let found = read(&list(RELEASED)).unwrap();
        assert_eq!(found.reaped[0].incarnation, Incarnation(u64::MAX));
        assert_eq!(json!(found).to_string(), list(RELEASED));
        for (_, item) in records::spoiled(RELEASED) {
            assert!(read(&list(&format!("{RELEASED},{item}"))).is_none(), "{item}");
        }
        for (_, text) in records::spoiled(&list(RELEASED)) {
            assert!(read(&text).is_none(), "{text}");
        }
    }
}
