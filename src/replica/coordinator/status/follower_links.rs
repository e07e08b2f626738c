//! Raises an alarm if this follower cannot connect to another voter that runs. Thread `links`.
//!
//! Followers need each other only in an election, so a blocked link would first show when the
//! leader is lost. Each probe is a new connection, because a firewall may still pass old ones.
//! Every follower checks its own direction.

use crate::coordinator::messages::PeerRequest;
use crate::coordinator::messages::response::HistoryReport;
use crate::node::NodeHandle;
use ferrolite_base::sys::thread::{OnPanic, Periodic, Thread};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_transport::net::NetHandle;
use raft::{Member, Suffrage};
use std::io;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// A suspicious link is probed again after this time. A voter counts as running only if the leader
/// has heard it within this time, so that its last heartbeat does not count again and again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(3);
const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// A restart can look like a blocked link twice in a row: when the voter stops, and when it starts.
const FAILURES_MIN: u32 = 3;

struct Link {
    peer: Member,
    next_probe: Instant,
    /// So many probes in a row have failed while the peer was running.
    failures: u32,
}

struct Watch {
    node: NodeHandle,
    net: NetHandle,
    own_id: String,
}

/// Starts the thread, which ends with the node.
pub fn watch(node: NodeHandle, net: NetHandle, own_id: String) -> io::Result<()> {
    let watch = Watch { node, net, own_id };
    let thread = Thread::new("links", OnPanic::Alarm).stack_size(256 * 1024);
    let mut links = Vec::new();
    Periodic::start(thread, watch.node.shared().stopped.clone(), move |_| {
        watch.follow_membership(&mut links);
        for link in links.iter_mut().filter(|link| link.next_probe <= Instant::now()) {
            watch.probe(link);
        }
        POLL_INTERVAL
    })?;
    Ok(())
}

impl Watch {
    fn follow_membership(&self, links: &mut Vec<Link>) {
        // The alarms outlast the leader, because they explain why the election fails.
        let Some((leader, _)) = self.node.known_leader() else { return };
        let mut followers = self.node.members();
        followers.retain(|it| it.suffrage == Suffrage::Voter && *it.id.0 != *leader);
        let is_follower = followers.iter().any(|it| *it.id.0 == *self.own_id);
        followers.retain(|it| is_follower && *it.id.0 != *self.own_id);
        for gone in links.extract_if(.., |link| !followers.contains(&link.peer)) {
            self.node.shared().alarms.clear(Alarm::LinkBlocked, &gone.peer.id.0);
        }
        for peer in followers {
            if links.iter().all(|link| link.peer != peer) {
                links.push(Link { peer, next_probe: Instant::now(), failures: 0 });
            }
        }
    }

    fn probe(&self, link: &mut Link) {
        let Member { id, address, .. } = &link.peer;
        let alarms = &self.node.shared().alarms;
        if self.net.ask_profile(id, address, ASK_TIMEOUT).is_some() {
            link.failures = 0;
        } else if let Some(silence) = self.silence_at_leader(&link.peer) {
            link.failures = if silence < RECHECK_INTERVAL { link.failures + 1 } else { 0 };
        }
        let interval = if link.failures == 0 { PROBE_INTERVAL } else { RECHECK_INTERVAL };
        link.next_probe = Instant::now() + interval;
        if link.failures < FAILURES_MIN {
            return alarms.clear(Alarm::LinkBlocked, &id.0);
        }
        let text = format!(
            "node {} cannot connect to node {id} at {address}, although the leader can, so a \
             failover may fail: check the firewalls and routes between them",
            self.own_id
        );
        if alarms.raise(Alarm::LinkBlocked, &id.0, &text) {
            log::warn!(target: "cluster", "{text}");
        }
    }

    /// How long the leader has not heard the peer.
    fn silence_at_leader(&self, peer: &Member) -> Option<Duration> {
        let (_, leader) = self.node.known_leader()?;
        let response = self.net.call_wait(&leader, PeerRequest::Links, ASK_TIMEOUT);
        let report = HistoryReport::decode(response.as_ref().ok());
        report.silent_ms.get(&*peer.id.0).copied().map(Duration::from_millis)
    }
}
