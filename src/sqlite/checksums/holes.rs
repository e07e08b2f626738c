//! Lets free pages of the database file become holes without looking like damage (`space::holes`).
//!
//! Their sums are saved as unknown, the holes are made and synced, and then they get the sum of
//! zeros. So the side file is right wherever the power is cut, and it keeps its format.

use super::review::Trust;
use super::side_file::{self, UNKNOWN};
use super::state::State;
use super::wal_file::WalFile;
use super::{PageChecksums, crc_of, with_number};
use ferrolite_base::sys::machine::disk::is_full;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::sync::Arc;

impl PageChecksums {
    /// Whether every page has a sum and none has failed it, and no transaction sees a state from
    /// before the WAL. Only then is it certain which pages nobody needs.
    pub fn may_punch(&self) -> bool {
        let salt = WalFile::open(&self.paths.wal).map(|wal| wal.header.salt);
        let is_sound = self.damaged().is_empty() && self.paths.inode() == self.inode;
        let shared = self.shared.read();
        let state = &shared.state;
        is_sound
            && shared.trust == Trust::Sound
            && state.commit.is_some()
            && state.table.is_complete
            && salt.is_some_and(|salt| state.salt == Some(salt))
            && Arc::strong_count(&self.old_states) == 1
    }

    /// No hole is made while the result exists.
    pub fn keep_free_pages(&self) -> Arc<()> {
        Arc::clone(&self.old_states)
    }

    /// Whether the page was written since the WAL last started.
    pub fn has_frame(&self, page: u32) -> bool {
        self.shared.read().state.frames.versions(page).next().is_some()
    }

    /// The pages to which the open transaction has given their first frame since the time `seen`,
    /// which then advances. `last` is about to get the frame at this offset, which commits.
    pub fn first_written(&self, seen: &mut u64, last: Option<(u64, u32)>) -> Vec<u32> {
        let state = &self.shared.read().state;
        let end = last.and_then(|(offset, _)| state.frame_at(offset));
        let end = end.map_or(state.frames.count(), |(number, _)| number - 1);
        let mut pages = state.frames.first_written(state.committed, end, seen);
        let is_first = |page: &u32| state.frames.version(*page, end).is_none();
        pages.extend(last.map(|(_, page)| page).filter(is_first));
        pages
    }

    /// The pages of these runs that are not known to be zeros, with their sums.
    pub fn with_content(&self, runs: &[Range<u32>]) -> Vec<(u32, u32)> {
        let table = &self.shared.read().state.table;
        let zeros = crc_of(&vec![0; table.page_bytes as usize]);
        let sums = runs.iter().cloned().flatten().map(|page| (page, table.get(page)));
        sums.filter(|(page, sum)| *sum != with_number(*page, zeros)).collect()
    }

    /// Calls `punch` for each of these ascending runs of pages, and then `sync`. The caller has
    /// the locks of the writer and of checkpoints. False: not all have become holes.
    pub fn punch<E>(
        &self,
        runs: &[Range<u32>],
        mut punch: impl FnMut(&Range<u32>) -> bool,
        sync: impl FnOnce() -> Result<(), E>,
    ) -> Result<bool, E> {
        let before = self.with_content(runs);
        if before.is_empty() {
            return Ok(runs.iter().all(punch));
        }
        self.set_sums(before.iter().map(|(page, _)| (*page, UNKNOWN)), true);
        if self.save(None).or_else(|error| self.remove_side_file(error)).is_err() {
            self.set_sums(before.into_iter(), false);
            return Ok(false);
        }
        let failed = runs.iter().find(|run| !punch(run));
        sync()?;
        let zeros = crc_of(&vec![0; self.shared.read().state.table.page_bytes as usize]);
        let after = |(page, sum): (u32, u32)| match failed {
            Some(run) if page >= run.end => (page, sum),
            Some(run) if page >= run.start => (page, UNKNOWN),
            _ => (page, with_number(page, zeros)),
        };
        self.set_sums(before.into_iter().map(after), false);
        // After a failure the file says less, and the next save writes all of it.
        let _ = self.save(None);
        Ok(failed.is_none())
    }

    fn set_sums(&self, sums: impl Iterator<Item = (u32, u32)>, is_punching: bool) {
        let mut shared = self.shared.write();
        shared.is_punching = is_punching;
        let page_bytes = shared.state.table.page_bytes as usize;
        sums.for_each(|(page, sum)| shared.state.learn(page, sum, page_bytes));
    }

    /// A disk without any space cannot take a record, but the file may say nothing for a moment.
    fn remove_side_file(&self, cause: io::Error) -> io::Result<()> {
        if !is_full(&cause) {
            return Err(cause);
        }
        let _saving = self.saving.lock();
        self.shared.write().state.end = None;
        match std::fs::remove_file(&self.paths.side) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => File::open(self.paths.side.with_file_name("."))?.sync_all(),
        }
    }

    /// A process that only reads learns of holes from the side file, because they are no commit.
    pub(super) fn follow_holes(&self, state: &mut State) {
        let file = self.paths.side.metadata().ok();
        let version = file.and_then(|file| Some((file.len(), file.modified().ok()?)));
        if std::mem::replace(&mut state.side_version, version) != version
            && let Some((table, _)) =
                state.salt.and_then(|it| side_file::read(&self.paths.side, it))
            && table.is_complete
        {
            state.table.checksums = table.checksums;
        }
    }
}
