//! Asks other nodes which history they have, and responds to that question. `histories` judges the
//! responses.

use super::watch::{Suspects, own_history};
use crate::cluster::runtime::step::{Context, Step, ask_all, read_entry};
use crate::coordinator::messages::response::HistoryReport;
use crate::coordinator::messages::{HistoryQuestion, PeerRequest};
use crate::node::history::epoch::{Epoch, LogPoint, parse_cluster};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::integrity::checksums;
use ferrolite_transport::net::call::{Call, CallAnswer, NodeInfo};
use ferrolite_transport::net::handshake::{clone_text, printable};
use raft::{ClusterId, Index, Member, NodeId, Suffrage};
use std::collections::BTreeSet;
use std::time::Duration;

/// What another node says of itself.
#[derive(Clone, Debug, Default)]
pub(in crate::cluster) struct Neighbour {
    /// Where it has responded.
    pub address: String,
    pub info: NodeInfo,
    /// Its own idea of its address.
    pub advertised: Option<String>,
    /// The address of its leader.
    pub leader: Option<String>,
    /// As its directory has it, also while its store is closed.
    pub epoch: Option<Epoch>,
    /// The members of its cluster; learners count as voters. Empty while it starts or stops.
    pub voters: Vec<String>,
    pub replicas: Vec<String>,
    /// It would give up its unused cluster for one that it finds.
    pub seeks: bool,
    /// Its database holds no write yet.
    pub is_blank: bool,
    /// Its database is damaged, so it can send no snapshot.
    pub is_damaged: bool,
    /// The ancestors whose leader it has seen go on without it.
    pub outlived_by: Vec<ClusterId>,
    /// Its entry at the index in the question.
    pub entry: Option<LogPoint>,
}

impl Neighbour {
    fn new(address: String, info: NodeInfo, history: Option<&CallAnswer>) -> Neighbour {
        let report = HistoryReport::decode(history);
        let epoch = Epoch::from_json(&report.epoch);
        Neighbour {
            advertised: report.address.as_deref().map(printable),
            leader: report.leader.as_deref().map(printable),
            epoch: epoch.filter(|epoch| info.cluster.is_none_or(|it| it == epoch.cluster)),
            voters: report.voters,
            replicas: report.replicas,
            seeks: report.seeks,
            is_blank: report.blank,
            is_damaged: report.damaged,
            outlived_by: report.outlived_by.iter().filter_map(parse_cluster).collect(),
            entry: report.entry.as_deref().and_then(LogPoint::parse),
            address,
            info,
        }
    }

    pub fn lists(&self, node: &NodeId) -> bool {
        self.voters.iter().chain(&self.replicas).any(|id| **id == *node.0)
    }

    pub fn has_id(&self, node: &NodeId) -> bool {
        *self.info.id == *node.0
    }

    /// Whether it has both the id and the address of this member.
    pub fn responds_as(&self, member: &Member) -> bool {
        self.has_id(&member.id) && *member.address == *self.address
    }

    /// Whether it runs in a cluster that an operator has recovered or restored from `cluster`.
    pub fn succeeds(&self, cluster: ClusterId) -> bool {
        self.info.cluster.is_some_and(|it| it != cluster)
            && self.epoch.as_ref().is_some_and(|it| it.is_decided() && it.descends_from(cluster))
    }

    /// Its cluster, if that has a leader. Only a voter forgets a leader that has fallen silent.
    pub fn running_cluster(&self) -> Option<ClusterId> {
        let is_led = self.leader.is_some() && self.voters.contains(&self.info.id);
        self.info.cluster.filter(|_| self.info.is_leader || is_led)
    }

    /// For messages.
    pub fn name(&self) -> String {
        format!("node {} at {}", printable(&self.info.id), self.address)
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::cluster) struct HistoryRequest {
    pub entry: Option<Index>,
    /// The caller has found another history there, and wants that node to check it too.
    pub is_conflict: bool,
    /// The caller has found that it is a clone of a running member.
    pub is_clone: bool,
}

/// Returns the nodes that respond at these addresses.
pub(in crate::cluster) fn inquire(
    cx: &Context,
    addresses: Vec<String>,
    request: HistoryRequest,
    timeout: Duration,
) -> Step<Vec<Neighbour>> {
    if addresses.is_empty() {
        return Step::Done(Vec::new());
    }
    let own_address = || cx.settings.address.clone();
    let question = HistoryQuestion {
        entry: request.entry.map(|index| index.0),
        conflict: request.is_conflict.then(own_address),
        clone: request.is_clone.then(|| (cx.settings.node.0.to_string(), own_address())),
    };
    let history = PeerRequest::History(question).encode();
    let calls = addresses
        .iter()
        .flat_map(|address| [Call::Meta, history.clone()].map(|call| (address.clone(), call)));
    ask_all(calls.collect(), timeout).map(cx, |_, responses| {
        let neighbour = |(address, responses): (String, &[_])| {
            let Ok(CallAnswer::Meta(info)) = &responses[0] else { return None };
            Some(Neighbour::new(address, info.clone(), responses[1].as_ref().ok()))
        };
        addresses.into_iter().zip(responses.chunks(2)).filter_map(neighbour).collect()
    })
}

/// As `inquire`, and also asks the leaders that those nodes name.
pub(in crate::cluster) fn inquire_with_leaders(
    cx: &Context,
    addresses: Vec<String>,
    timeout: Duration,
) -> Step<Vec<Neighbour>> {
    let mut asked = BTreeSet::from_iter(addresses);
    asked.remove(&cx.settings.address);
    let first = inquire(cx, asked.iter().cloned().collect(), HistoryRequest::default(), timeout);
    first.then(cx, move |cx, first| {
        let mut leaders: BTreeSet<_> = first.iter().filter_map(|it| it.leader.clone()).collect();
        leaders.retain(|it| !asked.contains(it) && *it != cx.settings.address);
        let more = inquire(cx, Vec::from_iter(leaders), HistoryRequest::default(), timeout);
        more.map(cx, move |cx, mut all| {
            all.splice(..0, first);
            // This node may be among the targets, under another name of its address.
            all.retain(|it| it.advertised.as_ref() != Some(&cx.settings.address));
            all
        })
    })
}

pub(in crate::cluster) fn on_history(
    cx: &Context,
    suspects: &Suspects,
    question: &HistoryQuestion,
) -> Step<CallAnswer> {
    if let Some(address) = &question.conflict {
        suspects.insert(printable(address));
    }
    let epoch = Epoch::read_any(&cx.settings.data_dir).map(|it| it.to_json()).unwrap_or_default();
    let Some(own) = own_history(cx) else {
        return Step::Done(HistoryReport::encode_closed(
            &cx.settings.address,
            &epoch,
            cx.settings.restores,
        ));
    };
    if let Some((id, address)) = &question.clone
        && let Some(original) = own.members.iter().find(|it| *it.id.0 == **id)
    {
        let text = clone_text(&original.id, address, &original.address);
        let node = &cx.watched().expect("the node runs").node;
        if node.shared().alarms.raise(Alarm::TwoProcesses, "", &text) {
            log::error!(target: "cluster", "{text}");
        }
    }
    let (replicas, voters): (Vec<_>, Vec<_>) =
        own.members.iter().partition(|member| member.suffrage == Suffrage::NonVoter);
    // A new leader counts silence from its election, also for voters that it has never heard.
    let heard = cx.node().contacts().into_iter().filter(|it| it.voter && it.matched.index.0 > 0);
    let ancestors = own.rivals.iter().filter(|it| own.descends_from(**it));
    let mut report = HistoryReport {
        address: Some(cx.settings.address.clone()),
        epoch,
        leader: own.leader.clone(),
        voters: voters.iter().map(|member| member.id.0.to_string()).collect(),
        replicas: replicas.iter().map(|member| member.id.0.to_string()).collect(),
        seeks: own.seeks(&cx.settings),
        blank: !cx.holds_writes(),
        outlived_by: ancestors.map(|cluster| cluster.to_string().into()).collect(),
        silent_ms: heard.map(|contact| (contact.id, contact.last_contact_ms)).collect(),
        ..HistoryReport::default()
    };
    if let Some(node) = cx.watched().map(|watched| &watched.node) {
        let has_bad_pages = !checksums::damaged_pages(node.readers().path()).is_empty();
        report.damaged = has_bad_pages || node.shared().damage.is_proven();
        report.blocked = node.shared().alarms.subjects(Alarm::LinkBlocked);
    }
    let entry = question.entry.map_or(Step::Done(None), |index| read_entry(Index(index)));
    entry.map(cx, move |_, entry| {
        report.entry = entry.map(|entry| entry.to_string());
        report.encode()
    })
}
