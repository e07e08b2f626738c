//! Removes members that could not be reached for too long (`-raft-reap-node-timeout`). The thread
//! `reaper` acts only on the leader, because only the leader knows which members answer. It uses
//! only what it has seen since this node became leader.

use super::Cluster;
use super::admit::remove_member;
use super::control::{CONTACTS_AGE_MAX, NodeControl};
use crate::node::PeerContact;
use crate::telemetry::vars;
use raft::NodeId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The pause between two checks.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a removal may take.
const REAP_TIME_MAX: Duration = Duration::from_secs(5);
/// After a failed removal, the next attempt comes after this time.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// A member that has announced itself is not removed for this time. Its leader may reach it only
/// after the announcement, and the member announces itself only once.
const ANNOUNCED_TIME: Duration = Duration::from_secs(3);

/// How long members may be unreachable.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReapLimits {
    pub voters: Option<Duration>,
    pub read_only: Option<Duration>,
}

/// What the reaper knows since this node became leader.
#[derive(Debug, Default)]
pub(super) struct ReaperState {
    /// The term, and the time of the first check in it.
    since: Option<(u64, Instant)>,
    failed: BTreeMap<String, Instant>,
}

impl ReaperState {
    /// Returns the members that are overdue. A new leader does not know what was before, so the
    /// time starts at its first check.
    pub(super) fn overdue(
        &mut self,
        leading: Option<u64>,
        contacts: &[PeerContact],
        limits: ReapLimits,
        now: Instant,
    ) -> Vec<PeerContact> {
        let Some(term) = leading else {
            *self = ReaperState::default();
            return Vec::new();
        };
        let since = match self.since {
            Some((known, since)) if known == term => since,
            _ => {
                *self = ReaperState { since: Some((term, now)), failed: BTreeMap::new() };
                now
            }
        };
        let watched = now.saturating_duration_since(since);
        let is_overdue = |contact: &&PeerContact| {
            let limit = if contact.voter { limits.voters } else { limits.read_only };
            let silent = Duration::from_millis(contact.last_contact_ms).min(watched);
            let rests = self
                .failed
                .get(&contact.id)
                .is_some_and(|at| now.saturating_duration_since(*at) < RETRY_AFTER);
            limit.is_some_and(|limit| silent > limit) && !rests
        };
        contacts.iter().filter(is_overdue).cloned().collect()
    }

    fn failed(&mut self, id: &str, now: Instant) {
        self.failed.insert(id.to_owned(), now);
    }
}

/// The members that have announced themselves to this leader in the last `ANNOUNCED_TIME`.
#[derive(Debug, Default)]
pub(super) struct Announced(BTreeMap<String, Instant>);

impl Announced {
    pub(super) fn add(&mut self, id: &str) {
        self.0.retain(|_, at| at.elapsed() < ANNOUNCED_TIME);
        self.0.insert(id.to_owned(), Instant::now());
    }

    fn has(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(|at| at.elapsed() < ANNOUNCED_TIME)
    }
}

impl Cluster {
    /// Starts the thread, if any timeout is set.
    pub(super) fn watch(&self) {
        let limits = ReapLimits {
            voters: self.settings.reap_after,
            read_only: self.settings.reap_read_only_after,
        };
        if limits.voters.is_none() && limits.read_only.is_none() {
            return;
        }
        self.spawn("reaper", move |me| {
            let mut watch = ReaperState::default();
            while !me.cancel.sleep(LOOK_INTERVAL) {
                me.reap(&mut watch, limits);
            }
        });
    }

    fn reap(&self, watch: &mut ReaperState, limits: ReapLimits) {
        let Some(control) = self.control() else { return };
        let leading = control.is_leader().then(|| control.term());
        for contact in watch.overdue(leading, &control.contacts(), limits, Instant::now()) {
            let kind = if contact.voter { "voting" } else { "non-voting" };
            match self.reap_one(&**control, &contact) {
                Ok(()) => {
                    vars::store::NODES_REAPED_OK.add(1);
                    log::info!(target: "store", "successfully reaped {kind} node {}", contact.id);
                }
                Err(why) => {
                    vars::store::NODES_REAPED_FAILED.add(1);
                    log::warn!(target: "store", "failed to reap {kind} node {}: {why}", contact.id);
                    watch.failed(&contact.id, Instant::now());
                }
            }
        }
    }

    fn reap_one(&self, control: &dyn NodeControl, contact: &PeerContact) -> Result<(), String> {
        let deadline = Instant::now() + REAP_TIME_MAX;
        let Some(_turn) = self.changes.try_lock_until(deadline) else {
            return Err("another change is under way".into());
        };
        // The member may have come back while this thread was waiting for the lock, and `contacts`
        // may be out of date. While the lock is held no node is added, so the result after this
        // pause is about the same member.
        if self.cancel.sleep(CONTACTS_AGE_MAX) {
            return Err("the node is stopping".into());
        }
        let still = control.contacts().into_iter().find(|known| known.id == contact.id);
        if still.is_none_or(|still| still.last_contact_ms < contact.last_contact_ms) {
            return Err("it answers again".into());
        }
        if self.announced.lock().has(&contact.id) {
            return Err("it has just started".into());
        }
        remove_member(control, &NodeId(contact.id.as_str().into()), deadline)
            .map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{FakeNode, TempDir, cluster_of};
    use super::*;
    use crate::net::call::{CallAnswer, JoinRequest};
    use raft::{Incarnation, LogId};
    use std::sync::Arc;

    fn contact(id: &str, voter: bool, last_contact_ms: u64) -> PeerContact {
        PeerContact {
            id: id.to_owned(),
            voter,
            last_contact_ms,
            matched: LogId::default(),
            behind_ms: 0,
        }
    }

    #[test]
    fn only_a_leader_removes_members_and_only_after_its_own_observation() {
        let second = Duration::from_secs(1);
        let limits = ReapLimits { voters: Some(10 * second), read_only: Some(5 * second) };
        let begin = Instant::now();
        let silent = [
            contact("v", true, 3_600_000),
            contact("r", false, 3_600_000),
            contact("near", true, 10),
        ];
        let mut watch = ReaperState::default();
        let mut overdue = |term: Option<u64>, at_s: u32, limits: ReapLimits| -> Vec<String> {
            let now = begin + at_s * second;
            watch
                .overdue(term, &silent, limits, now)
                .into_iter()
                .map(|contact| contact.id)
                .collect()
        };
        assert!(overdue(None, 0, limits).is_empty());
        assert!(overdue(Some(1), 100, limits).is_empty(), "its first look");
        assert!(overdue(Some(1), 105, limits).is_empty());
        assert_eq!(overdue(Some(1), 106, limits), ["r"]);
        assert_eq!(overdue(Some(1), 111, limits), ["v", "r"]);
        assert!(overdue(Some(2), 112, limits).is_empty(), "a new leadership begins anew");
        assert!(overdue(None, 113, limits).is_empty());
        assert!(overdue(Some(2), 200, limits).is_empty(), "the time between is not counted");
        assert_eq!(
            overdue(Some(2), 300, ReapLimits { voters: None, read_only: Some(second) }),
            ["r"]
        );
        assert_eq!(
            overdue(Some(2), 300, ReapLimits { voters: Some(second), read_only: None }),
            ["v"]
        );
    }

    #[test]
    fn a_member_that_has_just_announced_itself_is_not_removed() {
        let dir = TempDir::new("reaper-announced");
        for announces in [true, false] {
            let node = FakeNode::leading(&[("a", "127.0.0.1:1", 1), ("b", "127.0.0.1:2", 2)]);
            node.set_matched("b", 0);
            let cluster = cluster_of("a", dir.path(), Some(Arc::clone(&node)));
            let request = JoinRequest {
                id: "b".to_owned(),
                address: "127.0.0.1:2".to_owned(),
                voter: true,
                incarnation: Incarnation(2),
                has_log: true,
            };
            if announces {
                let answer = cluster.admit(&request, Instant::now() + REAP_TIME_MAX);
                assert!(matches!(answer, CallAnswer::Joined { .. }), "{answer:?}");
            }
            assert_eq!(cluster.reap_one(&*node, &contact("b", true, 0)).is_err(), announces);
            assert_eq!(node.suffrage("b").is_some(), announces);
        }
    }

    #[test]
    fn a_failed_removal_is_repeated_after_a_pause() {
        let limits = ReapLimits { voters: Some(Duration::ZERO), read_only: None };
        let begin = Instant::now();
        let silent = [contact("v", true, 1000)];
        let mut watch = ReaperState::default();
        assert!(watch.overdue(Some(1), &silent, limits, begin).is_empty());
        let later = begin + Duration::from_secs(1);
        assert_eq!(watch.overdue(Some(1), &silent, limits, later).len(), 1);
        watch.failed("v", later);
        assert!(watch.overdue(Some(1), &silent, limits, later + RETRY_AFTER / 2).is_empty());
        assert_eq!(watch.overdue(Some(1), &silent, limits, later + RETRY_AFTER).len(), 1);
    }
}
