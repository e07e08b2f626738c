//! The applier's handling of a full disk. Without room for an entry it rolls back and *stalls*,
//! until space is freed or the leader refuses the entry on all replicas. Its `SpaceRequest` is
//! *open* while that decision is outstanding. The Raft log goes on meanwhile. If the node has
//! caches, it first has them dropped and tries again, without telling anybody.

use super::{ApplyMachine, Effect};
use crate::node::handle::{ApplyDone, NodeError};
use crate::node::repair::crash_note::blame_machine;
use ferrolite_base::command::{Outcome, StatementId};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::monitor::applying::{REMINDER_INTERVAL, SpaceRequest};
use ferrolite_sql::{Fatal, NoSpace, SpaceShortage};
use raft::Index;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The backoff between attempts. It doubles, because each attempt may fill the disk again.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// After this time the applier retries even if the free space seems too small.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The longest wait for the caches to be dropped.
const RECLAIM_TIME_MAX: Duration = Duration::from_secs(2);

pub(super) struct Stall {
    shortage: SpaceShortage,
    /// False while a retry is under way.
    is_waiting: bool,
    /// When the current wait began. `stays_stalled` sets it.
    since: Option<Instant>,
    pause: Duration,
    /// Whether the leader could still refuse the entry when the wait began.
    was_open: bool,
    remind_at: Option<Instant>,
    /// It only waits for the caches.
    is_quiet: bool,
}

impl ApplyMachine {
    pub fn is_stalled(&self) -> bool {
        self.stall.as_ref().is_some_and(|stall| stall.is_waiting)
    }

    /// Stalls at the first queued entry. `has_client`: a client awaits its result on this node.
    pub(super) fn begin_stall(&mut self, shortage: SpaceShortage, has_client: bool) {
        let SpaceShortage { entry, bytes, refusal, marked, is_large, is_queued, .. } = shortage;
        blame_machine();
        let before = self.stall.take().filter(|it| it.shortage.entry == entry);
        let mut stall = Stall {
            shortage,
            is_waiting: true,
            since: None,
            pause: before.as_ref().map_or(PAUSE_MIN, |it| PAUSE_MAX.min(2 * it.pause)),
            was_open: false,
            remind_at: None,
            is_quiet: before.is_none() && !shortage.is_elsewhere && self.has_caches(),
        };
        if stall.is_quiet {
            self.stall = Some(stall);
            return;
        }
        // A small write may be refused only if no other replica or client can have seen it succeed.
        let is_private = || {
            !is_queued && self.is_alone() && (has_client || !self.note.may_be_acknowledged(entry))
        };
        let refusal = refusal.filter(|_| is_large || is_private());
        let commit = StatementId { entry, number: u32::MAX };
        let applying = &self.state.applying;
        applying.open(SpaceRequest {
            commit,
            refusal,
            bytes,
            growth: 0,
            marked,
            is_large,
            is_short: true,
            is_vacuum: false,
        });
        stall.was_open = applying.open_space_request().is_some() || applying.is_stale();
        let text = format!("nothing is applied: {shortage}");
        if before.is_none_or(|it| it.is_quiet) {
            log::warn!(target: "store", "{text}");
        }
        self.state.space.set_stall((!stall.was_open).then(|| text.clone()));
        self.state.alarms.raise(Alarm::ApplierStopped, "", text);
        self.stall = Some(stall);
    }

    fn has_caches(&self) -> bool {
        self.state.space.room().is_some_and(|room| room.log_cache_bytes() > 0)
    }

    /// Whether the applier must wait further.
    pub(super) fn stays_stalled(&mut self, now: Instant) -> bool {
        let has_caches = self.is_stalled() && self.has_caches();
        let Some(stall) = self.stall.as_mut().filter(|it| it.is_waiting) else { return false };
        let since = *stall.since.get_or_insert(now);
        if stall.is_quiet {
            self.state.space.want_caches();
            stall.is_waiting = has_caches && now < since + RECLAIM_TIME_MAX;
            return stall.is_waiting;
        }
        let applying = &self.state.applying;
        let SpaceShortage { entry, bytes, is_elsewhere, is_large, .. } = stall.shortage;
        let is_open = applying.open_space_request().is_some();
        let has_room = || {
            is_elsewhere
                || self
                    .state
                    .space
                    .room()
                    .is_none_or(|it| it.spare() >= bytes + it.log_cache_bytes())
        };
        // A small transaction would commit without waiting for a refusal that is on its way.
        let may_retry = now >= since + stall.pause
            && (is_large || !is_open)
            && (now >= since + WAIT_MAX || has_room());
        if may_retry || stall.was_open && !is_open || applying.is_stale() {
            stall.is_waiting = false;
            return false;
        }
        if is_open && now >= stall.remind_at.unwrap_or(since + REMINDER_INTERVAL) {
            stall.remind_at = Some(now + REMINDER_INTERVAL);
            applying.send_reminder(entry);
        }
        if !is_open && !is_elsewhere {
            self.state.space.want_for_database(bytes);
        }
        if !is_open && !self.state.raft.is_leader.load(Ordering::Acquire) {
            // Do not keep clients waiting here: other nodes apply their writes much sooner.
            let response = |done: ApplyDone| {
                Effect::Respond(Box::new(|| done(Err(NodeError::LeadershipLost))))
            };
            self.effects.extend(self.schedule.take_clients().map(response));
        }
        true
    }

    pub(super) fn end_stall(&mut self) {
        if self.stall.take().is_some() {
            self.state.space.set_stall(None);
            self.state.alarms.clear(Alarm::ApplierStopped, "");
        }
    }

    /// Ends the stall if the entry that caused it is now applied.
    pub(super) fn note_progress(&mut self) {
        let applied = self.writer.applied().id.index;
        if self.stall.as_ref().is_some_and(|stall| stall.shortage.entry <= applied) {
            self.end_stall();
        }
    }

    /// Tells the client of a refused write how much it needs. Each node has its own number, so the
    /// stored outcome has none.
    pub(super) fn explain_refusal(&self, entry: Index, outcome: &mut Outcome) {
        if let Some(text) =
            outcome.request_error.as_mut().filter(|it| NoSpace::of(it) == Some(NoSpace::Stored))
            && let Some(bytes) = self.state.applying.needed_for(entry)
        {
            *text += &format!(": it needs at least {bytes} bytes");
        }
    }

    /// Resets the writer if a full disk caused the error. Returns whether the writer can go on.
    pub(super) fn recover_from_full_disk(&mut self, fatal: &Fatal) -> bool {
        let room = self.state.space.room().filter(|_| fatal.is_of_full_disk());
        let Some(room) = room else { return false };
        room.note_refusal();
        self.writer.start_over().is_ok()
    }
}
