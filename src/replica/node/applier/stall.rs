//! The applier's handling of a full disk. Without room for an entry it rolls back and *stalls*,
//! until space is freed or the leader refuses the entry on all replicas. Its `SpaceRequest` is
//! *open* while that decision is outstanding. The Raft log goes on meanwhile.

use super::{Applier, Effect};
use crate::node::handle::{ApplyDone, NodeError};
use crate::node::repair::crash_note::blame_machine;
use crate::node::space::snapshot_space::SpaceTask;
use ferrolite_base::command::{Outcome, StatementId};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::monitor::applying::{REMINDER_INTERVAL, SpaceRequest};
use ferrolite_sql::sqlite::WAL_HEADER_BYTES;
use ferrolite_sql::{Fatal, SpaceShortage, TEXT_NO_SPACE};
use raft::Index;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The backoff between attempts. It doubles, because each attempt may fill the disk again.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// After this time the applier retries even if the free space seems too small.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The time between checks of a long `-wal` file.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);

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
    is_durable: bool,
}

impl Applier {
    pub fn is_stalled(&self) -> bool {
        self.stall.as_ref().is_some_and(|stall| stall.is_waiting)
    }

    /// Stalls at the first queued entry. `has_client`: a client awaits its result on this node.
    pub(super) fn begin_stall(&mut self, shortage: SpaceShortage, has_client: bool) {
        let SpaceShortage { entry, bytes, refusal, marked, is_large, is_queued, .. } = shortage;
        blame_machine();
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
        });
        let was_open = applying.open_space_request().is_some() || applying.is_stale();
        let text = format!("nothing is applied: {shortage}");
        let before = self.stall.take().filter(|it| it.shortage.entry == entry);
        if before.is_none() {
            log::warn!(target: "store", "{text}");
        }
        self.state.space.set_stall((!was_open).then(|| text.clone()));
        self.state.alarms.raise(Alarm::ApplierStopped, "", text);
        self.stall = Some(Stall {
            shortage,
            is_waiting: true,
            since: None,
            pause: before.map_or(PAUSE_MIN, |it| PAUSE_MAX.min(2 * it.pause)),
            was_open,
            remind_at: None,
            is_durable: was_open,
        });
    }

    /// Whether the applier must wait further.
    pub(super) fn stays_stalled(&mut self, now: Instant) -> bool {
        let Some(stall) = self.stall.as_mut().filter(|it| it.is_waiting) else { return false };
        let since = *stall.since.get_or_insert(now);
        let applying = &self.state.applying;
        let SpaceShortage { entry, bytes, is_elsewhere, is_large, .. } = stall.shortage;
        let is_open = applying.open_space_request().is_some();
        let has_room =
            || is_elsewhere || self.state.space.room().is_none_or(|it| it.spare() >= bytes);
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
        if !stall.is_durable {
            stall.is_durable = true;
            // Sync once per wait, so that old log segments can be dropped to free space.
            self.make_durable(None, None);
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
        if let Some(text) = outcome.request_error.as_mut().filter(|it| *it == TEXT_NO_SPACE)
            && let Some(bytes) = self.state.applying.needed_for(entry)
        {
            *text += &format!(": it needs at least {bytes} bytes");
        }
    }

    /// Truncates a long `-wal` file on a nearly full disk, even while nothing is written. Returns
    /// the time of the next check, if one is needed.
    pub fn watch_wal(&mut self, now: Instant) -> Option<Instant> {
        let room = self.state.space.room()?.clone();
        if self.trim_at.is_some_and(|at| now >= at) && !self.state.damage.is_proven() {
            self.state.end_transfers_for_space();
            // After a VACUUM, only a checkpoint shrinks the database file.
            let vacuum_us = self.writer.applied().vacuum_us;
            let must_shrink = vacuum_us != self.shrunk_us && room.free() / 4 < room.min_bytes();
            if must_shrink || (self.is_stalled() && room.wal_bytes() > WAL_HEADER_BYTES) {
                match self.writer.truncate_wal() {
                    Ok(true) => self.shrunk_us = vacuum_us,
                    Ok(false) => {}
                    Err(fatal) => self.after_shrink_wal(Err(fatal)),
                }
            } else if let Err(fatal) = self.writer.trim_wal() {
                self.after_shrink_wal(Err(fatal));
            }
            let is_left = must_shrink && vacuum_us != self.shrunk_us;
            let must_look_again = is_left || self.is_stalled() || room.has_long_wal();
            self.trim_at = must_look_again.then(|| now + TRIM_INTERVAL);
        }
        self.trim_at.filter(|at| *at > now)
    }

    /// Schedules a check of the `-wal` file, which may have grown.
    pub(super) fn schedule_wal_check(&mut self, now: Instant) {
        self.trim_at.get_or_insert(now + TRIM_INTERVAL);
    }

    /// Resets the writer if a full disk caused the error. Returns whether the writer can go on.
    pub(super) fn recover_from_full_disk(&mut self, fatal: &Fatal) -> bool {
        let room = self.state.space.room().filter(|_| fatal.is_of_full_disk());
        let Some(room) = room else { return false };
        room.note_refusal();
        self.writer.start_over().is_ok()
    }

    /// Frees disk space for an incoming snapshot, if `space::snapshot_space` has asked for that.
    pub(super) fn run_space_task(&mut self) {
        let space_task = self.state.space_task.lock().take();
        let may_vacate =
            self.state.copy.quarantine.is_vacated() || mutant!("patch_without_quarantine");
        match space_task {
            Some(SpaceTask::TruncateWal) if !self.state.damage.is_proven() => {
                let truncated = self.writer.truncate_wal().map(drop);
                truncated.unwrap_or_else(|fatal| self.halt_or_stop(&fatal));
            }
            Some(SpaceTask::Vacate) if may_vacate => match self.writer.begin_vacating() {
                Ok(placeholder) => {
                    self.exchange(placeholder);
                    // Nobody may get a snapshot of the empty stand-in database.
                    self.state.copy.pins.cancel();
                }
                Err(fatal) => log::error!(target: "store", "{fatal}"),
            },
            _ => {}
        }
    }
}
