//! The sum that each page of the database file and each frame of the WAL must have.

use super::frames::Frames;
use super::side_file::{self, End, Table, UNKNOWN};
use super::wal_file::{Salt, WalFile, word};
use super::{Paths, sum_of};
use crate::wal::index::{Header, Index};
use crate::{FRAME_HEADER_BYTES, WAL_HEADER_BYTES};
use std::collections::BTreeSet;
use std::mem;
use std::ops::Range;
use std::time::SystemTime;

/// Sums that were learned are saved in runs of this many pages.
const RUN_PAGES: u32 = 64;

#[derive(Default)]
pub(super) struct State {
    /// The last commit that is accounted for. `None`: nothing is loaded.
    pub commit: Option<Header>,
    /// `None`: the WAL has no header, so nothing can be saved yet.
    pub salt: Option<Salt>,
    /// The database file at the beginning of this generation of the WAL.
    pub table: Table,
    pub frames: Frames,
    /// How many of the frames are committed, and how many have been checkpointed.
    pub committed: u32,
    pub checkpointed: u32,
    /// SQLite's checksum of the last frame that the running transaction has written.
    last_written: Option<[u32; 2]>,
    /// Pages with a damaged frame. They are not saved, because the next start drops such frames.
    pub damaged_in_wal: BTreeSet<u32>,
    /// The first pages of the runs with sums that are not saved.
    learned: BTreeSet<u32>,
    /// `None`: the side file must be written anew.
    pub end: Option<End>,
    /// The size and the time of the side file, when a process that only reads last looked.
    pub side_version: Option<(u64, SystemTime)>,
}

impl State {
    /// Reads the side file and the WAL. `is_recovered`: SQLite has just validated the frames.
    pub fn load(paths: &Paths, index: &Index<'_>, is_recovered: bool) -> Option<State> {
        let header = index.header()?;
        // With another salt in the index, the frames in the file are no longer in use.
        let wal = WalFile::open(&paths.wal)
            .filter(|wal| wal.header.salt == header.salt() || wal.is_empty());
        let mut state = State { commit: Some(header), ..State::default() };
        if let Some(wal) = &wal {
            (state.table, state.end) =
                side_file::read(&paths.side, wal.header.salt).unwrap_or_default();
            state.salt = Some(wal.header.salt);
            state.table.page_bytes = wal.header.page_bytes;
        }
        state.table.is_complete |= paths.is_new();
        let is_chain =
            header.frames() > 0 && state.read_frames(wal?, index, header, is_recovered)?;
        // A bad frame is damage only if nobody has changed the WAL meanwhile.
        (is_chain || index.header() == Some(header)).then_some(state)
    }

    /// Takes a header that follows from the record: that of the last commit, of a restart of the
    /// WAL after it, or of the commit that this process is making. False: it is another.
    pub fn adopt(&mut self, header: Header) -> bool {
        let Some(known) = self.commit else { return false };
        if Some(header.last_checksum()) == self.last_written && Some(header.salt()) == self.salt {
            self.committed = header.frames();
        } else if header != known && !(header.frames() == 0 && header.is_same_commit(&known)) {
            return false;
        }
        self.commit = Some(header);
        true
    }

    /// Adds the commits that another process has appended. False: the WAL does not lead from the
    /// last commit to this header.
    pub fn extend(&mut self, paths: &Paths, index: &Index<'_>, header: Header) -> bool {
        let before = self.commit;
        let committed = self.committed;
        let follows = |known: &Header| {
            known.salt() == header.salt() && (1..=header.frames()).contains(&known.frames())
        };
        let Some(known) = before.filter(follows) else { return false };
        if self.frames.count() != committed {
            return false;
        }
        let wal = WalFile::open(&paths.wal).filter(|wal| Some(wal.header.salt) == self.salt);
        let is_chain = wal.and_then(|mut wal| {
            wal.skip(committed, known.last_checksum());
            self.read_frames(wal, index, header, false)
        });
        if is_chain != Some(true) {
            self.commit = before;
            self.committed = committed;
            self.frames.truncate(committed);
        }
        is_chain == Some(true)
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
        for frame in self.frames.count() + 1..=commit.frames() {
            let page = index.page_of(frame)?;
            let is_valid =
                wal.advance() && wal.page() == page && (is_recovered || wal.is_frame_valid());
            let sum = sum_of(page, wal.content());
            self.frames.push(page, if is_valid { sum } else { (!sum).max(UNKNOWN + 1) });
            self.table.damaged.remove(&page);
            is_chain &= is_valid;
        }
        self.commit = Some(commit);
        self.committed = self.frames.count();
        Some(is_chain && wal.last_checksum() == commit.last_checksum())
    }

    /// Accounts for checkpoints, whichever process has made them.
    pub fn follow_checkpoints(&mut self, header: Header, backfilled: u32) {
        let end = if header.frames() == 0 { self.committed } else { backfilled };
        self.checkpoint_to(end.min(self.committed));
    }

    fn checkpoint_to(&mut self, end: u32) {
        for frame in (self.checkpointed + 1..=end).filter_map(|number| self.frames.get(number)) {
            self.table.damaged.remove(&frame.page);
            self.damaged_in_wal.remove(&frame.page);
        }
        self.checkpointed = self.checkpointed.max(end);
    }

    /// This process has committed or rolled back.
    pub fn end_write(&mut self) {
        self.last_written = None;
        self.frames.truncate(self.committed);
    }

    /// The number of the frame at an offset of the WAL, and the offset in it.
    pub fn frame_at(&self, offset: u64) -> Option<(u32, usize)> {
        let frame_bytes = FRAME_HEADER_BYTES as u64 + u64::from(self.table.page_bytes);
        let offset = offset.checked_sub(WAL_HEADER_BYTES).filter(|_| self.salt.is_some())?;
        Some(((offset / frame_bytes) as u32 + 1, (offset % frame_bytes) as usize))
    }

    /// SQLite writes the header of a frame and then its page, and may repeat either.
    pub fn write(&mut self, number: u32, within: usize, bytes: &[u8]) {
        if (within, bytes.len()) == (0, FRAME_HEADER_BYTES) {
            self.frames.begin(number, word(bytes, 0));
            self.last_written = Some([word(bytes, 4), word(bytes, 5)]);
        } else if let Some(frame) = self.frames.get_mut(number) {
            let is_page =
                (within, bytes.len()) == (FRAME_HEADER_BYTES, self.table.page_bytes as usize);
            frame.sum = if is_page { sum_of(frame.page, bytes) } else { UNKNOWN };
        }
    }

    /// Frames with these pages and sums now follow the frame `after`, and end in this header.
    pub fn replace_tail(&mut self, after: u32, frames: &[(u32, u32)], header: Header) {
        self.frames.truncate(after);
        frames.iter().for_each(|(page, sum)| self.frames.push(*page, *sum));
        self.commit = Some(header);
        self.committed = header.frames();
    }

    /// The last frame of the record that belongs to a connection's snapshot.
    pub fn end_of(&self, snapshot: &Header) -> u32 {
        let is_restart = |commit: Header| commit.last_checksum() == snapshot.last_checksum();
        match snapshot.frames() {
            frames if Some(snapshot.salt()) == self.salt => frames,
            // The WAL has started again, but the record has not yet.
            0 if self.commit.is_some_and(is_restart) => self.committed,
            // It is from before the WAL's start, and keeps checkpoints from the database file.
            _ => 0,
        }
    }

    /// Whether the index has the right page for a frame, and the snapshot no later frame of it.
    pub fn is_in_snapshot(&self, number: u32, snapshot: &Header, index: &Index<'_>) -> bool {
        self.frames.get(number).is_some_and(|frame| {
            let version = self.frames.version(frame.page, self.end_of(snapshot));
            version.is_some_and(|it| it.0 == number) && index.page_of(number) == Some(frame.page)
        })
    }

    pub fn learn(&mut self, page: u32, sum: u32, page_bytes: usize) {
        if self.table.page_bytes == 0 {
            self.table.page_bytes = page_bytes as u32;
        }
        self.table.set(page, sum);
        self.learned.insert(page - (page - 1) % RUN_PAGES);
    }

    /// A record of what the side file lacks, and where it goes.
    pub fn unsaved(&mut self) -> (Option<End>, Vec<u8>) {
        let end = self.end.take().filter(|end| !end.wants_compaction(&self.table));
        let salt = self.salt.unwrap_or_default();
        let learned = mem::take(&mut self.learned);
        let runs = learned.into_iter().map(|first| first..first.saturating_add(RUN_PAGES));
        (end, end.map_or_else(|| self.table.full_record(salt), |_| self.table.record(salt, runs)))
    }

    /// All commits are in the database file, and the WAL starts again. Gives the record for that.
    pub fn begin_generation(&mut self, salt: Salt, page_bytes: u32) -> Vec<u8> {
        self.checkpoint_to(self.committed);
        let frames = self.frames.restart(self.committed);
        let mut runs: Vec<Range<u32>> = Vec::new();
        if let Some(commit) = self.commit.filter(|_| self.committed > 0) {
            let pages = commit.database_pages();
            let changed = frames.changed(0, self.committed);
            for (_, frame) in changed.filter(|it| it.1.page <= pages) {
                self.table.set(frame.page, frame.sum);
                match runs.last_mut() {
                    Some(run) if run.end == frame.page => run.end += 1,
                    _ => runs.push(frame.page..frame.page + 1),
                }
            }
            self.table.checksums.truncate(pages as usize);
            self.table.damaged.retain(|page| *page <= pages);
        }
        self.salt = Some(salt);
        self.table.page_bytes = page_bytes;
        self.committed = 0;
        self.checkpointed = 0;
        self.last_written = None;
        self.damaged_in_wal.clear();
        self.table.record(salt, runs.into_iter())
    }
}
