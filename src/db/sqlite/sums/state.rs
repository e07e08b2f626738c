//! The sum that each page of the database file and each frame of the WAL must have.

use super::side_file::{self, End, Table, UNKNOWN};
use super::wal_file::{FRAME_HEADER_BYTES, HEADER_BYTES, Salt, WalFile, word};
use super::{Paths, sum_of};
use crate::db::sqlite::wal_index::{Header, Index};
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

/// Sums that were learned are saved in runs of this many pages.
const RUN_PAGES: u32 = 64;

#[derive(Clone, Copy, Default)]
pub(super) struct Expected {
    pub page: u32,
    pub sum: u32,
}

#[derive(Default)]
pub(super) struct State {
    /// The last commit that is accounted for. `None`: nothing is loaded.
    pub commit: Option<Header>,
    /// `None`: the WAL has no header, so nothing can be saved yet.
    pub salt: Option<Salt>,
    /// The database file at the beginning of this generation of the WAL.
    pub table: Table,
    /// The pages that checkpoints have written since.
    moved: BTreeMap<u32, u32>,
    frames: Vec<Expected>,
    /// How many of the frames are committed, and how many are in `moved`.
    committed: usize,
    checkpointed: usize,
    /// Pages with a damaged frame. They are not saved, because the next start drops such frames.
    pub damaged_in_wal: BTreeSet<u32>,
    /// The first pages of the runs with sums that are not saved.
    learned: BTreeSet<u32>,
    /// `None`: the side file must be written anew.
    pub end: Option<End>,
}

impl State {
    /// Reads the side file and the WAL. `is_recovered`: SQLite has just validated the frames.
    pub fn load(paths: &Paths, index: &Index<'_>, is_recovered: bool) -> Option<State> {
        let header = index.header()?;
        // With another salt in the index, the frames in the file are no longer in use.
        let wal = WalFile::open(&paths.wal)
            .filter(|wal| wal.salt == index.progress().0 || wal.is_empty());
        let mut state = State { commit: Some(header), ..State::default() };
        if let Some(wal) = &wal {
            (state.table, state.end) = side_file::read(&paths.side, wal.salt).unwrap_or_default();
            (state.salt, state.table.page_bytes) = (Some(wal.salt), wal.page_bytes);
        }
        state.table.is_complete |= paths.is_new();
        let is_chain =
            header.frames() > 0 && state.read_frames(wal?, index, header, is_recovered)?;
        // A bad frame is damage only if nobody has changed the WAL meanwhile.
        (is_chain || index.header() == Some(header)).then_some(state)
    }

    /// Adds the commits that another process has appended. `None`: it has done more than that, and
    /// the state must be loaded anew.
    pub fn extend(&mut self, paths: &Paths, index: &Index<'_>, header: Header) -> Option<()> {
        let known = self.commit.filter(|_| self.committed > 0)?;
        let mut wal = WalFile::open(&paths.wal).filter(|wal| Some(wal.salt) == self.salt)?;
        wal.skip(self.committed, known.last_checksum());
        self.read_frames(wal, index, header, false)?.then_some(())
    }

    /// Reads the frames up to a commit. True: SQLite's checksums lead exactly to it.
    fn read_frames(
        &mut self,
        mut wal: WalFile,
        index: &Index<'_>,
        commit: Header,
        is_recovered: bool,
    ) -> Option<bool> {
        let mut is_chain = true;
        for frame in self.frames.len() as u32 + 1..=commit.frames() {
            let page = index.page_of(frame)?;
            let is_valid =
                wal.advance() && wal.page() == page && (is_recovered || wal.is_frame_valid());
            let crc = crc32c::crc32c(wal.content());
            self.frames
                .push(Expected { page, sum: sum_of(page, if is_valid { crc } else { !crc }) });
            self.table.damaged.remove(&page);
            is_chain &= is_valid;
        }
        (self.commit, self.committed) = (Some(commit), self.frames.len());
        Some(is_chain && wal.last_checksum() == commit.last_checksum())
    }

    /// Accounts for checkpoints, whichever process has made them.
    pub fn follow_checkpoints(&mut self, index: &Index<'_>) {
        let (salt, frames) = index.progress();
        self.move_frames(if Some(salt) == self.salt { frames as usize } else { self.committed });
    }

    fn move_frames(&mut self, end: usize) {
        for frame in self.frames.iter().take(end).skip(self.checkpointed) {
            if frame.page > 0 {
                self.moved.insert(frame.page, frame.sum);
            }
            self.table.damaged.remove(&frame.page);
            self.damaged_in_wal.remove(&frame.page);
            self.checkpointed += 1;
        }
    }

    /// This process has committed or rolled back.
    pub fn end_write(&mut self, header: Header, salt: Salt) {
        self.commit = Some(header);
        if Some(salt) == self.salt {
            self.committed = header.frames() as usize;
        }
        self.frames.truncate(self.committed);
    }

    /// The number of the frame at an offset of the WAL, counted from 0, and the offset in it.
    fn frame_at(&self, offset: u64) -> Option<(usize, usize)> {
        let frame_bytes = FRAME_HEADER_BYTES as u64 + u64::from(self.table.page_bytes);
        let offset = offset.checked_sub(HEADER_BYTES).filter(|_| self.salt.is_some())?;
        Some(((offset / frame_bytes) as usize, (offset % frame_bytes) as usize))
    }

    /// SQLite writes the header of a frame and then its page, and may repeat either.
    pub fn wrote(&mut self, offset: u64, bytes: &[u8]) {
        let Some((number, within)) = self.frame_at(offset) else { return };
        self.frames.resize(self.frames.len().max(number + 1), Expected::default());
        let frame = &mut self.frames[number];
        match (within, bytes.len()) {
            (0, FRAME_HEADER_BYTES) => frame.page = word(bytes, 0),
            (FRAME_HEADER_BYTES, length) if length == self.table.page_bytes as usize => {
                frame.sum = sum_of(frame.page, crc32c::crc32c(bytes));
            }
            _ => frame.sum = UNKNOWN,
        }
    }

    /// What a read of a page at this offset must give. `None`: nothing can be said or learned.
    pub fn expected(&self, is_wal: bool, offset: u64, bytes: usize) -> Option<Expected> {
        self.commit?;
        if is_wal {
            let frame = self.frames.get(self.frame_at(offset)?.0)?;
            let is_known = frame.page > 0 && frame.sum != UNKNOWN;
            return (is_known && bytes == self.table.page_bytes as usize).then_some(*frame);
        }
        let page = (offset / bytes as u64) as u32 + 1;
        let sum = self.moved.get(&page).copied().unwrap_or_else(|| self.table.get(page));
        Some(Expected { page, sum })
    }

    /// Whether a checkpoint may have written this. A rebuilt index has forgotten how far they came.
    pub fn is_pending(&self, page: u32, sum: u32) -> bool {
        self.frames.iter().skip(self.checkpointed).any(|it| (it.page, it.sum) == (page, sum))
    }

    pub fn learn(&mut self, page: u32, sum: u32, page_bytes: usize) {
        if self.table.page_bytes == 0 {
            self.table.page_bytes = page_bytes as u32;
        }
        if let Some(moved) = self.moved.get_mut(&page) {
            *moved = sum;
        } else {
            self.table.set(page, sum);
            self.learned.insert(page - (page - 1) % RUN_PAGES);
        }
    }

    /// A record of what the side file lacks, and where it goes.
    pub fn unsaved(&mut self) -> (Option<End>, Vec<u8>) {
        let end = self.end.take().filter(|end| !end.wants_compaction(&self.table));
        let (salt, learned) = (self.salt.unwrap_or_default(), mem::take(&mut self.learned));
        let runs = learned.into_iter().map(|first| first..first.saturating_add(RUN_PAGES));
        (end, end.map_or_else(|| self.table.full_record(salt), |_| self.table.record(salt, runs)))
    }

    /// All commits are in the database file, and the WAL starts again. Gives the record for that.
    pub fn begin_generation(&mut self, salt: Salt, page_bytes: u32) -> Vec<u8> {
        self.move_frames(self.committed);
        let moved = mem::take(&mut self.moved);
        if let Some(commit) = self.commit.filter(|_| self.committed > 0) {
            let pages = commit.database_pages();
            moved.range(..=pages).for_each(|(page, sum)| self.table.set(*page, *sum));
            self.table.sums.truncate(pages as usize);
            self.table.damaged.retain(|page| *page <= pages);
        }
        (self.salt, self.table.page_bytes) = (Some(salt), page_bytes);
        (self.frames, self.committed, self.checkpointed) = (Vec::new(), 0, 0);
        self.damaged_in_wal.clear();
        self.table.record(salt, moved.into_keys().map(|page| page..page + 1))
    }
}
