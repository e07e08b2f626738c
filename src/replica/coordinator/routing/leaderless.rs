//! Why this node has no leader, in words for operators. Clients only read `leader not found`.
//!
//! The timer's thread polls while the node runs. It writes a line to the log when the leader is
//! missing for longer than an election takes, and again when the reason changes.

use crate::coordinator::Coordinator;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_transport::net::PeerLink;
use raft::{Member, Suffrage};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A poll that finds a leader is cheap, so polling never stops.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Polls in a row without a leader before a warning is logged. An election takes about a second.
const POLLS_MIN: u32 = 2;
/// Polls before the alarm. After half a minute the cluster is unlikely to recover by itself.
const POLLS_ALARM: u32 = 15;

/// How many polls in a row have found no leader, and the reason that was logged last.
#[derive(Default)]
pub(in crate::coordinator) struct Watch {
    polls: u32,
    reported: String,
}

impl Watch {
    /// Polls until the coordinator is gone.
    pub fn poll_later(mut self, coordinator: &Coordinator) {
        let weak = coordinator.me.clone();
        coordinator.timer().after(POLL_INTERVAL, move || {
            let Some(coordinator) = weak.upgrade() else { return };
            self.poll(&coordinator);
            self.poll_later(&coordinator);
        });
    }

    fn poll(&mut self, coordinator: &Coordinator) {
        let Some(why) = coordinator.why_no_leader() else {
            coordinator.is_cut_off.store(false, Ordering::Relaxed);
            coordinator.alarm_registry().clear(Alarm::NoLeader, "");
            *self = Watch::default();
            return;
        };
        if POLL_INTERVAL * self.polls >= coordinator.settings.election_wait {
            let members = coordinator.replica.opened().map(|node| node.members());
            let is_read_replica = members.iter().flatten().any(|member| {
                *member.id.0 == *coordinator.settings.node_id
                    && member.suffrage == Suffrage::NonVoter
            });
            coordinator.is_cut_off.store(!is_read_replica, Ordering::Relaxed);
        }
        self.polls += 1;
        if self.polls >= POLLS_ALARM {
            coordinator.alarm_registry().raise(Alarm::NoLeader, "", format!("no leader: {why}"));
        }
        // A node that seeks its cluster logs the reasons itself.
        if self.polls >= POLLS_MIN && coordinator.replica.opened().is_some() && why != self.reported
        {
            log::warn!(target: "store", "no leader: {why}");
            self.reported = why;
        }
    }
}

/// Explains why there is no leader, from the known `members` and this node's `links` to them.
pub(in crate::coordinator) fn reason(
    own_id: &str,
    members: &[Member],
    links: &[PeerLink],
) -> String {
    if !members.iter().any(|member| *member.id.0 == *own_id) {
        return "this node is not in the cluster's membership: it was removed, or has not been \
                added yet. To add it, start it with -join and the address of a member"
            .to_owned();
    }
    let voters: Vec<&Member> =
        members.iter().filter(|member| member.suffrage == Suffrage::Voter).collect();
    let others = voters.iter().filter(|voter| *voter.id.0 != *own_id);
    let missing: Vec<String> = others.filter_map(|voter| why_out_of_reach(voter, links)).collect();
    let reached = voters.len() - missing.len();
    let needed = voters.len() / 2 + 1;
    if reached >= needed {
        return format!(
            "{reached} of {} voters are connected, which is enough: they are electing one, unless \
             some have stopped responding",
            voters.len()
        );
    }
    format!(
        "there is no quorum. {reached} of {} voters can be reached from here, {needed} are needed. \
         Unreachable: {}",
        voters.len(),
        missing.join("; ")
    )
}

/// `None`: there is a connection to the voter.
fn why_out_of_reach(voter: &Member, links: &[PeerLink]) -> Option<String> {
    let is_to_it = |link: &&PeerLink| link.id.as_deref() == Some(&*voter.id.0);
    let link = links.iter().find(|link| link.lane == "control" && is_to_it(link));
    if link.is_some_and(|link| link.connected) {
        return None;
    }
    // The error text begins with the address.
    let why =
        link.and_then(|link| link.last_error.clone()).unwrap_or_else(|| voter.address.to_string());
    Some(format!("node {} ({why})", voter.id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{Incarnation, NodeId};

    fn member(id: &str, votes: bool) -> Member {
        Member {
            id: NodeId(id.into()),
            incarnation: Incarnation(0),
            suffrage: if votes { Suffrage::Voter } else { Suffrage::NonVoter },
            address: format!("{id}:4002").into(),
        }
    }

    fn link(id: &str, connected: bool) -> PeerLink {
        PeerLink {
            id: Some(id.to_owned()),
            address: format!("{id}:4002"),
            lane: "control",
            connected,
            sent_bytes: 0,
            received_bytes: 0,
            queued: 0,
            dropped: 0,
            last_error: (!connected).then(|| format!("{id}:4002: Connection refused")),
        }
    }

    #[test]
    fn it_is_said_what_is_missing_and_who_is_out_of_reach() {
        let three =
            [member("n1", true), member("n2", true), member("n3", true), member("r", false)];
        let reported =
            reason("n1", &three, &[link("n2", false), link("n3", false), link("r", true)]);
        assert_eq!(
            reported,
            "there is no quorum. 1 of 3 voters can be reached from here, 2 are needed. Unreachable: \
             node n2 (n2:4002: Connection refused); node n3 (n3:4002: Connection refused)"
        );
        let reported = reason("n1", &three[..2], &[]);
        assert!(
            reported.contains("1 of 2 voters") && reported.ends_with("node n2 (n2:4002)"),
            "{reported}"
        );
        assert!(reason("n1", &three, &[link("n2", true)]).contains("electing"));
        assert!(reason("n4", &three, &[]).contains("-join"));
    }
}
