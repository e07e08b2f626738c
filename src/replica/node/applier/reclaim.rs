//! The disk space that only the applier can give back (`node::space`): it syncs the database so
//! that the log can go, truncates the `-wal` file, punches holes, and vacates for a snapshot.

use super::{ApplyMachine, Effect};
use crate::node::consensus::{RaftInput, ReceivedSnapshot};
use ferrolite_sql::transfer::swap::dir_of;
use ferrolite_sql::transfer::writer::discard;
use ferrolite_sqlite::WAL_HEADER_BYTES;
use raft::Index;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The pause after reads have prevented a truncation, for which writes have waited.
const TRUNCATE_PAUSE: Duration = Duration::from_secs(1);

impl ApplyMachine {
    /// Does what the thread `disk` has asked for. Call it between transactions.
    pub(super) fn reclaim(&mut self, now: Instant) {
        let reclaim = &self.state.space.reclaim;
        if !reclaim.is_for_applier.load(Ordering::Acquire) {
            return;
        }
        reclaim.is_for_applier.store(false, Ordering::Release);
        let is_awaited = reclaim.is_awaited();
        if !self.schedule.is_durable_to(Index(reclaim.drop_to.load(Ordering::Acquire))) {
            self.make_durable(None, None);
        }
        let Some(room) = self.state.space.room() else { return };
        let is_wanted = room.wants_truncation()
            || room.has_freed_much()
            || is_awaited && room.wal_bytes() > WAL_HEADER_BYTES;
        if is_wanted
            && self.truncate_at.is_none_or(|at| now >= at)
            && !self.state.damage.is_proven()
        {
            self.state.end_transfers_for_space();
            let truncated = self.writer.truncate_wal();
            // A file system that counts more blocks than pages must not cause a loop either.
            let is_done = truncated == Ok(true)
                && self.state.space.room().is_none_or(|room| !room.wants_truncation());
            self.truncate_at = (!is_done).then(|| now + TRUNCATE_PAUSE);
            if let Err(fatal) = truncated {
                self.after_shrink_wal(Err(fatal));
            }
        }
        if let Err(fatal) = self.state.space.reclaim.punch(&self.state, &mut self.writer) {
            self.after_shrink_wal(Err(fatal));
        }
    }

    /// Installs a placeholder for a snapshot (`space::snapshot_space`). Its index is not published,
    /// because a read that waits for that must not go on.
    pub(super) fn vacate(&mut self, snapshot: ReceivedSnapshot) {
        let ReceivedSnapshot { meta, done, .. } = snapshot;
        let placeholder =
            self.writer.begin_vacating(&meta).unwrap_or_else(|fatal| self.stop(&fatal));
        self.exchange(placeholder);
        if !self.state.space.has_room_to_reset() {
            // The old pages would only have saved some of the transfer.
            let _ = discard(dir_of(self.writer.file()));
        }
        // Nobody may get a snapshot of the empty database.
        self.state.copy.pins.cancel();
        self.state.applying.snapshot_installed();
        log::info!(target: "store", "the database and the log up to {} have made room for a snapshot", meta.last);
        self.effects.push(Effect::Report(RaftInput::CopyInstalled(meta)));
        self.effects.push(Effect::Respond(Box::new(move || done(Ok(())))));
    }
}
