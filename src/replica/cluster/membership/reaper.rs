//! Removes members that could not be reached for too long (`-raft-reap-node-timeout`). Only the
//! leader does this, because only it knows which members respond. It uses only what it has seen
//! since it became leader.

use super::changes::remove_member;
use super::reaped::ReapedList;
use crate::cluster::ClusterSettings;
use crate::cluster::runtime::control::CONTACTS_AGE_MAX;
use crate::cluster::runtime::step::{Context, Step, sleep};
use crate::node::PeerContact;
use crate::node::handle::AdminError;
use ferrolite_base::telemetry::vars;
use parking_lot::Mutex;
use raft::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::vec::IntoIter;

/// The pause between two checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a removal may take.
const REAP_TIME_MAX: Duration = Duration::from_secs(5);
/// After a failed removal, the next attempt comes after this time.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// A member that has announced itself is not removed for this time. Its leader may reach it only
/// after the announcement, and the member announces itself only once.
const ANNOUNCED_TIME: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
enum ReapError {
    #[error("{0}")]
    Postponed(&'static str),
    #[error(transparent)]
    Failed(#[from] AdminError),
}

/// How long members may be unreachable.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct ReapLimits {
    pub voters: Option<Duration>,
    pub read_only: Option<Duration>,
}

/// What the reaper knows since this node became leader.
#[derive(Debug, Default)]
pub(in crate::cluster) struct ReaperState {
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
pub(in crate::cluster) struct Announced(BTreeMap<String, Instant>);

impl Announced {
    pub(in crate::cluster) fn add(&mut self, id: &str, now: Instant) {
        self.0.retain(|_, at| now.duration_since(*at) < ANNOUNCED_TIME);
        self.0.insert(id.to_owned(), now);
    }

    fn has(&self, id: &str, now: Instant) -> bool {
        self.0.get(id).is_some_and(|at| now.duration_since(*at) < ANNOUNCED_TIME)
    }
}

impl ClusterSettings {
    pub(in crate::cluster) fn reaps(&self) -> bool {
        self.reap_after.or(self.reap_read_only_after).is_some()
    }
}

/// The machine that removes dead members.
pub(in crate::cluster) struct Reaper {
    state: ReaperState,
    announced: Arc<Mutex<Announced>>,
    reaped: Arc<ReapedList>,
}

impl Reaper {
    pub(in crate::cluster) fn new(
        announced: Arc<Mutex<Announced>>,
        reaped: Arc<ReapedList>,
    ) -> Reaper {
        Reaper { state: ReaperState::default(), announced, reaped }
    }

    pub(in crate::cluster) fn check_members(mut self, cx: &Context) -> Step<()> {
        cx.after(CHECK_INTERVAL, |cx| {
            let voters = cx.settings.reap_after;
            let read_only = cx.settings.reap_read_only_after;
            let leading = if cx.is_leader() { Some(cx.node().term()) } else { None };
            let contacts = cx.node().contacts();
            let overdue =
                self.state.overdue(leading, &contacts, ReapLimits { voters, read_only }, cx.now);
            self.reap(cx, overdue.into_iter())
        })
    }

    fn reap(mut self, cx: &Context, mut overdue: IntoIter<PeerContact>) -> Step<()> {
        let Some(contact) = overdue.next() else { return self.check_members(cx) };
        self.reap_one(cx, contact.clone()).then(cx, move |cx, reaped| {
            let kind = if contact.voter { "voting" } else { "non-voting" };
            match reaped {
                Ok(()) => {
                    vars::store::NODES_REAPED_OK.add(1);
                    log::info!(target: "store", "successfully reaped {kind} node {}", contact.id);
                }
                Err(why) => {
                    vars::store::NODES_REAPED_FAILED.add(1);
                    log::warn!(target: "store", "failed to reap {kind} node {}: {why}", contact.id);
                    self.state.failed(&contact.id, cx.now);
                }
            }
            self.reap(cx, overdue)
        })
    }

    fn reap_one(&self, cx: &Context, contact: PeerContact) -> Step<Result<(), ReapError>> {
        let deadline = cx.now + REAP_TIME_MAX;
        let announced = Arc::clone(&self.announced);
        let reaped = Arc::clone(&self.reaped);
        // The member may have come back during the wait for the lock, and `contacts` may be out of
        // date. While the lock is held no node is added, so the result after this pause is about
        // the same member.
        let body = move |cx: &Context| {
            reaped
                .record_reaping(cx, &contact.id)
                .then(cx, |_, ()| sleep(CONTACTS_AGE_MAX))
                .then(cx, move |cx, ()| remove_if_silent(cx, &announced, &contact, deadline))
        };
        cx.exclusively(deadline, body).map(cx, |_, it| {
            it.unwrap_or(Err(ReapError::Postponed("another membership change is in progress")))
        })
    }
}

fn remove_if_silent(
    cx: &Context,
    announced: &Mutex<Announced>,
    contact: &PeerContact,
    deadline: Instant,
) -> Step<Result<(), ReapError>> {
    if cx.is_cancelled {
        return Step::Done(Err(ReapError::Postponed("the node is stopping")));
    }
    let still = cx.node().contacts().into_iter().find(|known| known.id == contact.id);
    if still.is_none_or(|still| still.last_contact_ms < contact.last_contact_ms) {
        return Step::Done(Err(ReapError::Postponed("it answers again")));
    }
    if announced.lock().has(&contact.id, cx.now) {
        return Step::Done(Err(ReapError::Postponed("it has just started")));
    }
    remove_member(cx, NodeId(contact.id.as_str().into()), deadline)
        .map(cx, |_, removed| Ok(removed?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::{FakeNode, TempDir, cluster_of};
    use ferrolite_transport::net::call::{CallAnswer, JoinRequest};
    use raft::{Incarnation, LogId};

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
        assert!(overdue(Some(1), 100, limits).is_empty(), "its first check");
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
                let response = cluster.admit(&request);
                assert!(matches!(response, CallAnswer::Joined { .. }), "{response:?}");
            }
            assert_eq!(
                cluster.run(|cx, jobs| jobs.reaper().reap_one(cx, contact("b", true, 0))).is_err(),
                announces
            );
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
