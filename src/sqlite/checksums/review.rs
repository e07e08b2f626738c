//! Keeps damage to the `-shm` file away from transactions. That file is SQLite's index of the WAL.
//! It is mapped, so the kernel may read it back from the disk, and other programs write to it.
//!
//! The index is believed only as far as our own record or the files confirm it:
//! - Its header and its count of checkpointed frames are reviewed before SQLite takes a snapshot,
//!   checkpoints, or starts the WAL again.
//! - Each page that is read must be the version that the record has for the snapshot.
//!
//! Otherwise SQLite has to rebuild the index from the WAL. That is no verdict, and harms no sound
//! database, so it also serves for what another program has done and the record cannot follow.

use super::cache::new_stamp;
use super::side_file::UNKNOWN;
use super::state::State;
use super::vfs::Handle;
use super::wal_file::WalFile;
use super::{PageChecksums, Paths, Shared, sum_of};
use crate::wal::index::{Header, Index};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Whether the index may be used.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Trust {
    #[default]
    Sound,
    /// Another thread or process is changing it at this moment.
    Changing,
    /// It must be rebuilt.
    Suspect,
    /// The rebuilt index lacks commits, so the WAL is damaged too. Only the Raft log has them.
    Lost,
}

impl PageChecksums {
    /// Accounts for the commits and checkpoints that the index shows.
    pub(super) fn review(&self, database: &Handle, index: &Index<'_>) -> Trust {
        let shared = self.shared.read();
        let state = &shared.state;
        let is_known = index.backfilled() <= state.checkpointed
            && state.commit.as_ref().is_some_and(|it| index.has(it));
        if is_known || shared.trust != Trust::Sound {
            return shared.trust;
        }
        drop(shared);
        self.catch_up(&mut self.shared.write(), database, index)
    }

    #[cold]
    pub(super) fn catch_up(
        &self,
        shared: &mut Shared,
        database: &Handle,
        index: &Index<'_>,
    ) -> Trust {
        if shared.trust != Trust::Sound {
            return shared.trust;
        }
        // A restart changes the header first, so an old header never comes with a new count.
        let backfilled = index.backfilled();
        let Some(header) = index.header() else {
            // It may be of another byte order, and then stays unreadable.
            return if shared.state.commit.is_some() { Trust::Changing } else { Trust::Sound };
        };
        if !self.has_writer.load(Relaxed) {
            self.follow_as_reader(shared, index, header, backfilled);
            return Trust::Sound;
        }
        let state = &mut shared.state;
        let is_confirmed = (state.adopt(header) || state.extend(&self.paths, index, header))
            && (header.frames() == 0
                || is_backfilled(state, &self.paths, database, header, backfilled));
        if is_confirmed {
            state.follow_checkpoints(header, backfilled);
        } else if index.has(&header) {
            self.mark_suspect(shared);
        } else {
            return Trust::Changing;
        }
        shared.trust
    }

    /// A process that only reads leaves the index to the one that writes. And it would have to read
    /// all that the other writes, so it verifies only until then.
    fn follow_as_reader(
        &self,
        shared: &mut Shared,
        index: &Index<'_>,
        header: Header,
        backfilled: u32,
    ) {
        if !shared.state.adopt(header) {
            shared.has_other_writer |= shared.state.commit.is_some();
            let state =
                if shared.has_other_writer { None } else { State::load(&self.paths, index, false) };
            self.replace(shared, state.unwrap_or_default());
        }
        if shared.state.commit == Some(header) {
            shared.state.follow_checkpoints(header, backfilled);
        }
    }

    #[cold]
    pub(super) fn mark_suspect(&self, shared: &mut Shared) {
        if shared.trust == Trust::Sound && self.has_writer.load(Relaxed) {
            shared.trust = Trust::Suspect;
            if shared.state.commit.is_some() {
                let file = self.paths.database.display();
                log::warn!(target: "store", "{file}-shm is rebuilt: it is damaged, or another program has written to the database");
            }
        }
    }

    pub(super) fn begin_recovery(&self) {
        let mut shared = self.shared.write();
        if shared.trust != Trust::Lost {
            shared.trust = Trust::Changing;
        }
    }

    /// The caller still has the write lock.
    #[cold]
    pub(super) fn end_recovery(&self, index: &Index<'_>) {
        let mut shared = self.shared.write();
        if shared.trust == Trust::Lost {
            return;
        }
        let has_writer = self.has_writer.load(Relaxed);
        let known = shared.state.commit;
        let rebuilt = index.header();
        if let (Some(known), Some(rebuilt)) = (known, rebuilt)
            && rebuilt.frames() == 0
        {
            // All empty WALs get the same header, and a connection that knows it keeps its cache.
            index.publish(rebuilt.after(&known));
        }
        let old = &shared.state;
        let new = State::load(&self.paths, index, true);
        shared.trust = match new {
            Some(new) if has_writer && new.salt == old.salt && new.committed < old.committed => {
                log::error!(target: "store", "{} has lost commits", self.paths.wal.display());
                Trust::Lost
            }
            None if has_writer && known.is_some() => Trust::Suspect,
            new => {
                self.replace(&mut shared, new.unwrap_or_default());
                Trust::Sound
            }
        };
    }

    fn replace(&self, shared: &mut Shared, mut state: State) {
        state.frames.cache = Some(Arc::clone(&self.cache));
        shared.state = state;
        shared.load = new_stamp();
    }
}

/// Whether the database file has the frames up to `end`. A checkpoint leaves out pages that have a
/// later frame, or that the database no longer has.
fn is_backfilled(
    state: &State,
    paths: &Paths,
    database: &Handle,
    header: Header,
    end: u32,
) -> bool {
    if end <= state.checkpointed || end > state.committed {
        return end <= state.committed;
    }
    let mut content = vec![0; header.page_bytes()];
    let mut due = state.frames.changed(state.checkpointed, state.committed);
    due.all(|(number, frame)| {
        let is_exempt = number > end || frame.page > header.database_pages();
        is_exempt
            || frame.is_copied
            || frame.sum == UNKNOWN
            || database.read_unverified(frame.page, &mut content)
                && (sum_of(frame.page, &content) == frame.sum || is_frame(paths, number, &content))
    })
}

/// Another program copies a damaged frame as it is. That damages its page, and not the index.
fn is_frame(paths: &Paths, number: u32, content: &[u8]) -> bool {
    WalFile::open(&paths.wal).is_some_and(|mut wal| {
        wal.skip(number - 1, [0; 2]);
        wal.advance() && wal.content() == content
    })
}
