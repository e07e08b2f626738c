//! The applier's reaction to a damaged frame in SQLite's `-wal` file, when no other voter can send
//! a snapshot. The frame fails every checkpoint, and a crash would lose all later commits.
//!
//! If the Raft log can replay those commits, the process restarts, as after a power cut. Otherwise
//! a checkpoint moves the damage into the database file, where only that page is lost.

use super::{ApplyMachine, publish::READERS_GRACE};
use crate::node::space;
use ferrolite_base::sys::durable;
use ferrolite_sql::Fatal;
use ferrolite_sql::transfer::swap::dir_of;
use raft::Index;
use std::sync::atomic::Ordering;

impl ApplyMachine {
    /// Repairs the `-wal` file, or restarts the process. `Ok(false)`: there was nothing to repair.
    pub(super) fn repair_wal(&mut self) -> Result<bool, Fatal> {
        if !self.state.damage.is_proven() {
            return Ok(false);
        }
        let pages = self.state.damage.pages();
        let is_news = pages != self.wal_checked_for;
        self.wal_checked_for = pages;
        if !is_news || !self.writer.is_wal_broken() {
            return Ok(false);
        }
        if self.writer.applied_before_break().is_some_and(|it| self.can_replay_after(it)) {
            self.restart_process();
            // The restart has failed. Give up no page that a manual restart could recover.
            let why = "the -wal file is damaged: close other programs that use the database, and restart this node";
            return Err(Fatal::damaged(why));
        }
        log::error!(target: "store", "the log cannot replace the damaged -wal file, so its damaged pages are lost");
        self.state.copy.pins.clear();
        self.readers.hold(READERS_GRACE);
        let emptied = self.writer.checkpoint_despite_damage();
        self.readers.reopen_if(true);
        self.state.copy.pins.allow();
        self.state.damage.ask_for_scrub();
        // An entry that has failed gets another try.
        self.wal_checked_for = Vec::new();
        self.unbatched_to = Index(0);
        emptied.map(|()| true)
    }

    /// At shutdown, handles a damaged `-wal` file and returns whether it is left for the next
    /// start. A normal checkpoint would stop at the damage, and mix pages of different commits.
    pub(super) fn leaves_broken_wal(&mut self) -> bool {
        if !self.writer.is_wal_broken() {
            return false;
        }
        let can_replay =
            self.writer.applied_before_break().is_some_and(|it| self.can_replay_after(it));
        let may_lose_page = !can_replay && !self.state.damage.is_halted();
        if may_lose_page && self.writer.checkpoint_despite_damage().is_ok() {
            log::error!(target: "store", "the log cannot replace the damaged -wal file, so its damaged pages are lost");
            return false;
        }
        log::error!(target: "store", "the -wal file is damaged: the next start rebuilds it from the log");
        let _ = self.writer.connection().set_checkpoint_on_close(false);
        self.keep_wal();
        self.note.may_set_back(self.writer.applied().id);
        true
    }

    fn keep_wal(&self) -> bool {
        let kept = dir_of(self.writer.file()).join(durable::damaged_name("db.sqlite-wal"));
        self.writer.keep_broken_wal(&kept)
    }

    /// Whether the log has all entries after `applied`, and a replay would run no skipped one.
    fn can_replay_after(&self, applied: Index) -> bool {
        applied.0 >= self.state.damage.log_kept_after.load(Ordering::Acquire)
            && self.state.applier.skipped.lock().iter().all(|id| id.index <= applied)
    }

    /// Restarts the process to replay the log. Returns only on failure.
    fn restart_process(&mut self) {
        // The crash note makes the next start replay up to here before it serves reads.
        if self.keep_wal() && self.note.may_set_back(self.writer.applied().id) {
            log::error!(target: "store", "the -wal file is damaged: restarting to rebuild it from the log");
            space::restart();
        }
    }
}
