//! Asks other nodes for their state, for `/nodes`, `/leader` and `/readyz`: which of them respond,
//! and how much the leader has committed.
//!
//! All nodes are asked at once, and no thread waits: continuations collect the responses on the
//! network's threads.

use super::leader::Route;
use crate::coordinator::read::readiness::{LeaderProbe, probe_applied};
use crate::coordinator::{Coordinator, Done, Error, NO_TIMEOUT};
use ferrolite_base::sys::oneshot;
use ferrolite_base::telemetry::vars;
use ferrolite_transport::net::CallError;
use ferrolite_transport::net::call::{Call, CallAnswer, NodeInfo};
use parking_lot::Mutex;
use raft::{Incarnation, Index, Member, NodeId, Suffrage};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A member and whether it responds, as `/nodes` and `/leader` show it. An empty text or a zero
/// time means that there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    pub id: String,
    /// The URL of the node's HTTP API.
    pub api_addr: String,
    /// Raft address.
    pub addr: String,
    /// Empty when the node did not respond.
    pub version: String,
    pub voter: bool,
    pub reachable: bool,
    pub leader: bool,
    /// How long the node took to respond.
    pub time: Duration,
    /// 0 when the node did not respond.
    pub commit_index: u64,
    pub error: String,
}

/// Called exactly once, on any thread. The reports are sorted by id.
pub type NodesDone = Done<Vec<NodeReport>>;
pub type NodeDone = Done<NodeReport>;
/// Called with a committed index.
pub type LeaderDone = Done<Index>;

/// Collects the responses of all nodes.
struct Collector {
    reports: Vec<Option<NodeReport>>,
    done: Option<NodesDone>,
}

impl Coordinator {
    /// Asks every member, all at once. Read replicas are asked only with `nonvoters`. A node that
    /// will become a voter is not a read replica.
    pub fn nodes(&self, nonvoters: bool, timeout: Duration, done: NodesDone) {
        let node = match self.replica.node() {
            Ok(node) => node,
            // This node has not found its cluster yet.
            Err(Error::LeaderNotFound) => return done(Ok(Vec::new())),
            Err(error) => return done(Err(error)),
        };
        let mut members = node.members();
        members.retain(|member| member.suffrage != Suffrage::NonVoter || nonvoters);
        if members.is_empty() {
            return done(Ok(Vec::new()));
        }
        let collector = Arc::new(Mutex::new(Collector {
            reports: vec![None; members.len()],
            done: Some(done),
        }));
        for (position, member) in members.into_iter().enumerate() {
            let collector = Arc::clone(&collector);
            ask_member(
                self,
                member,
                timeout,
                Box::new(move |report| Collector::take(&collector, position, report)),
            );
        }
    }

    /// Asks the leader who it is.
    pub fn leader_report(&self, timeout: Duration, done: NodeDone) {
        let done = self.retry_in_transfer(done, move |me, done| me.leader_report(timeout, done));
        let node = match self.replica.node() {
            Ok(node) => node,
            Err(error) => return done(Err(without_leader(error))),
        };
        let Some((id, addr)) = self.leader() else { return done(Err(Error::LeaderNotFound)) };
        let known = node.members().into_iter().find(|member| *member.id.0 == *id);
        let member = known.unwrap_or_else(|| Member {
            id: NodeId(id.into()),
            incarnation: Incarnation(0),
            suffrage: Suffrage::Voter,
            address: addr.into(),
        });
        ask_member(self, member, timeout, Box::new(move |report| done(Ok(report))));
    }

    /// Asks the leader for the committed index that a read must wait for: what it has applied. The
    /// error is `Error::LeaderNotFound`, or says why the leader does not serve reads.
    pub fn leader_commit(&self, timeout: Duration, done: LeaderDone) {
        let timeout = if timeout.is_zero() { NO_TIMEOUT } else { timeout };
        match self.replica.node() {
            Ok(node) if self.replica.is_edge() => done(Ok(node.applied())),
            Ok(_) => LeaderProbe::new(self.shared_self(), timeout).ask(done),
            Err(error) => done(Err(without_leader(error))),
        }
    }

    /// Runs `done` when this node has applied `index`, or with `Error::FsmTimeout` when `timeout`
    /// is over. A follower that is only busy with one long write passes at that time too.
    pub fn wait_synced(&self, index: Index, timeout: Duration, done: Done<()>) {
        probe_applied(self, index.max(Index(1)), timeout, done);
    }
}

/// While the store is not open, no leader is known. Only a store that stays closed says why.
fn without_leader(error: Error) -> Error {
    match error {
        Error::Barred(_) => error,
        _ => Error::LeaderNotFound,
    }
}

impl Coordinator {
    /// The leader's commit index, if another node leads and serves. Blocks for `timeout` at most.
    pub fn other_leader_commit(&self, timeout: Duration) -> Option<Index> {
        let Ok(Route::Leader(leader)) = self.route() else { return None };
        let (on_response, rx) = oneshot::channel();
        leader.call(Call::Meta, timeout, on_response);
        match rx.recv() {
            // A node that does not serve yet, which may be this one, does not say that it leads.
            Ok(Ok(CallAnswer::Meta(meta))) if meta.is_leader => Some(meta.commit_index),
            _ => None,
        }
    }

    /// Connects to the leader anew, because the handshake tells its current build. Blocks.
    pub fn greet_leader(&self, timeout: Duration) {
        if let (Some(net), Some((id, address))) = (self.parts.net.get(), self.leader())
            && id != self.settings.node_id
        {
            net.ask_profile(&raft::NodeId(id.as_str().into()), &address, timeout);
        }
    }
}

fn ask_member(
    coordinator: &Coordinator,
    member: Member,
    timeout: Duration,
    done: Box<dyn FnOnce(NodeReport) + Send>,
) {
    let leads = coordinator.leader().is_some_and(|(id, _)| *id == *member.id.0);
    let started = Instant::now();
    if *member.id.0 == *coordinator.settings.node_id {
        vars::cluster::NUM_GET_NODE_API_REQ_LOCAL.add(1);
        return done(reachable(&member, leads, coordinator.meta(), started.elapsed()));
    }
    let Some(calls) = coordinator.parts.calls.get() else {
        return done(unreachable(&member, "the network is not open yet".to_owned()));
    };
    let Ok(own_cluster) = coordinator.replica.node().map(|node| node.shared().facts.cluster) else {
        return done(unreachable(&member, "the store is not open yet".to_owned()));
    };
    let address = Arc::clone(&member.address);
    let on_response = Box::new(move |response| {
        done(match response {
            Ok(CallAnswer::Meta(meta)) if *meta.id != *member.id.0 => {
                unreachable(&member, format!("another node answers at this address: {}", meta.id))
            }
            Ok(CallAnswer::Meta(meta)) => match meta.cluster {
                Some(cluster) if cluster == own_cluster => {
                    reachable(&member, leads, meta, started.elapsed())
                }
                Some(cluster) => {
                    unreachable(&member, format!("it belongs to another cluster: {cluster}"))
                }
                None => unreachable(&member, "its store is not open".to_owned()),
            },
            Ok(_) => unreachable(&member, "unexpected answer".to_owned()),
            Err(error) => unreachable(&member, CallError::into_text(error)),
        });
    });
    calls.call(&address, Call::Meta.into(), timeout, on_response);
}

impl Collector {
    /// Stores one report. The call that stores the last one passes all of them to `done`.
    fn take(collector: &Mutex<Collector>, position: usize, report: NodeReport) {
        let mut state = collector.lock();
        state.reports[position] = Some(report);
        if state.reports.iter().any(Option::is_none) {
            return;
        }
        let reports = std::mem::take(&mut state.reports).into_iter().flatten().collect();
        let done = state.done.take().expect("every node reports once");
        drop(state);
        done(Ok(reports));
    }
}

fn reachable(member: &Member, leader: bool, meta: NodeInfo, time: Duration) -> NodeReport {
    NodeReport {
        api_addr: meta.api_url,
        version: if meta.version.is_empty() { "unknown".to_owned() } else { meta.version },
        reachable: true,
        leader,
        // The API leaves out a time of zero.
        time: time.max(Duration::from_nanos(1)),
        commit_index: meta.commit_index.0,
        ..unreachable(member, String::new())
    }
}

fn unreachable(member: &Member, error: String) -> NodeReport {
    NodeReport {
        id: member.id.to_string(),
        addr: member.address.to_string(),
        voter: member.suffrage == Suffrage::Voter,
        error,
        ..NodeReport::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_reports_are_delivered_once_and_in_order() {
        let (tx, rx) = crossbeam_channel::bounded(2);
        let done: NodesDone =
            Box::new(move |reports| tx.send(reports.expect("no error")).expect("the test listens"));
        let collector = Mutex::new(Collector { reports: vec![None; 3], done: Some(done) });
        let member = |id: &str| Member {
            id: NodeId(id.into()),
            incarnation: Incarnation(0),
            suffrage: Suffrage::Voter,
            address: "".into(),
        };
        for (position, id) in [(2, "c"), (0, "a"), (1, "b")] {
            assert!(rx.is_empty());
            Collector::take(&collector, position, unreachable(&member(id), "x".to_owned()));
        }
        let ids: Vec<_> = rx.recv().expect("sent").into_iter().map(|report| report.id).collect();
        assert_eq!(ids, ["a", "b", "c"]);
        let report = reachable(&member("a"), true, NodeInfo::default(), Duration::ZERO);
        assert_eq!((report.version.as_str(), report.time), ("unknown", Duration::from_nanos(1)));
        assert!(report.reachable && report.error.is_empty());
    }
}
