//! Page checksums. A VFS computes them when pages are written to the WAL, and verifies each read.
//! All connections of the process to one database share one [`PageChecksums`]. Any thread.
//!
//! `vfs` calls this file, `state` and `frames` hold the expected sums, `side_file` saves them
//! beside the database, and `cache` keeps verified pages. A *frame* is one version of a page in the
//! WAL. The *salt* changes whenever the WAL restarts. The *index* is SQLite's `-shm` file.
//!
//! Other programs may change the database, and that must never look like damage. In WAL mode they
//! can do so only through the WAL. So:
//! - The side file describes the database file as it was when the WAL got its salt. Pages that
//!   have changed since have frames, and get their sums from those. This also covers a checkpoint
//!   that a power cut has torn.
//! - With another salt or without a WAL, the sums are unknown, and reads learn them. Where SQLite
//!   would remove or truncate the WAL, a header stays, so that they survive a stop.
//! - While the database is open, the WAL's index shows the commits and checkpoints of others. It
//!   can be damaged too: see `review`.

pub(super) mod appends;
mod arena;
mod cache;
mod cached_reads;
mod frames;
mod holes;
mod lock;
mod review;
pub mod side_file;
mod state;
pub(super) mod vfs;
pub mod wal_file;

use super::wal::index::{Header, Index};
use crate::FRAME_HEADER_BYTES;
pub(super) use arena::checked_flag;
use cache::Cache;
pub use cached_reads::without_cache;
use lock::RwLock;
use parking_lot::Mutex;
use review::Trust;
use side_file::UNKNOWN;
use state::State;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use vfs::Handle;
use wal_file::{Salt, WalFile};

/// Appended to the database's name to name the side file.
pub const SUFFIX: &str = "-sums";
/// The size of a database that SQLite has just created.
const NEW_DATABASE_BYTES: u64 = 4096;

static OPEN: Mutex<Vec<Weak<PageChecksums>>> = Mutex::new(Vec::new());

thread_local! {
    /// The page that has last failed its checksum on this thread.
    pub static LAST_DAMAGED: Cell<Option<u32>> = const { Cell::new(None) };
    /// The checkpoint on this thread copies damaged frames too (`wal_damage`).
    pub static KEEPS_DAMAGED_FRAMES: Cell<bool> = const { Cell::new(false) };
}

/// The checksum of a page. It covers the page number, so that a misplaced page fails too.
pub fn sum_of(page: u32, content: &[u8]) -> u32 {
    with_number(page, crc_of(content))
}

fn crc_of(content: &[u8]) -> u32 {
    crc32c::crc32c(content)
}

fn with_number(page: u32, crc: u32) -> u32 {
    (crc ^ page).max(UNKNOWN + 1)
}

pub struct Paths {
    database: PathBuf,
    pub wal: PathBuf,
    pub side: PathBuf,
}

impl Paths {
    /// SQLite keeps its files beside the target of a link.
    pub fn of(database: &Path) -> Paths {
        let database = database.canonicalize().unwrap_or_else(|_| database.to_owned());
        let [wal, side] = ["-wal", SUFFIX].map(|suffix| {
            let mut path = database.clone();
            path.as_mut_os_string().push(suffix);
            path
        });
        Paths { database, wal, side }
    }

    fn is_new(&self) -> bool {
        self.database.metadata().is_ok_and(|file| file.len() <= NEW_DATABASE_BYTES)
    }

    fn inode(&self) -> Option<u64> {
        self.database.metadata().ok().map(|file| file.ino())
    }
}

#[derive(Default)]
struct Shared {
    state: State,
    trust: Trust,
    /// Identifies this load of `state` from disk, so that a reload can be detected.
    load: u64,
    /// Another process has committed while the database was open here.
    has_other_writer: bool,
    /// Pages without a sum are about to change, so none is learned (`holes`).
    is_punching: bool,
}

/// Where a connection reads.
#[derive(Clone, Copy)]
struct Place {
    is_wal: bool,
    offset: u64,
    /// The last commit that the connection sees, plus the frames that it has added since.
    snapshot: Header,
}

/// A page or frame that SQLite has read, and that is to be verified.
struct Read {
    place: Place,
    bytes: usize,
    crc: u32,
    /// The page that the frame's header names, if that was read too.
    page: Option<u32>,
}

impl Read {
    /// Returns `None` if `bytes` is too short for a page or a frame, as a header is.
    fn of(place: Place, bytes: &[u8]) -> Option<Read> {
        let is_frame = place.is_wal && !bytes.len().is_power_of_two();
        let content = bytes.get(if is_frame { FRAME_HEADER_BYTES } else { 0 }..)?;
        (content.len() >= 512).then(|| {
            let page = is_frame.then(|| wal_file::word(bytes, 0));
            Read { place, bytes: content.len(), crc: crc_of(content), page }
        })
    }

    fn sum(&self, page: u32) -> u32 {
        with_number(self.page.unwrap_or(page), self.crc)
    }

    fn judge(&self, state: &State, index: &Index<'_>) -> Finding {
        match state.commit {
            None => Finding::Accepted,
            Some(_) if self.place.is_wal => self.judge_frame(state, index),
            Some(_) => self.judge_page(state),
        }
    }

    fn judge_frame(&self, state: &State, index: &Index<'_>) -> Finding {
        let number = state.frame_at(self.place.offset).map_or(0, |(number, _)| number);
        let Some(frame) = state.frames.get(number) else { return Finding::Misled };
        // SQLite looks up pages in the index. Whole frames are read by their position.
        let is_wanted =
            self.page.is_some() || state.is_in_snapshot(number, &self.place.snapshot, index);
        let is_known = frame.sum != UNKNOWN && self.bytes == state.table.page_bytes as usize;
        if !is_wanted {
            Finding::Misled
        } else if is_known && frame.sum != self.sum(frame.page) {
            Finding::Differs(frame.page)
        } else {
            Finding::Accepted
        }
    }

    fn judge_page(&self, state: &State) -> Finding {
        let page = (self.place.offset / self.bytes as u64) as u32 + 1;
        let sum = self.sum(page);
        let end = state.end_of(&self.place.snapshot);
        let version = state.frames.version(page, end);
        let expected = version.map_or_else(|| state.table.get(page), |(_, frame)| frame.sum);
        let is_later = |(number, frame): (u32, &frames::Frame)| {
            // A page without a sum may simply have been written again with the same content.
            let is_proof = expected != UNKNOWN || frame.is_copied || number <= state.checkpointed;
            number > end && frame.sum == sum && is_proof
        };
        match version {
            _ if expected == sum => Finding::Accepted,
            // The page should have come from the WAL, or a checkpoint has overtaken the snapshot.
            Some((number, _)) if number > state.checkpointed => Finding::Misled,
            _ if state.frames.versions(page).any(is_later) => Finding::Misled,
            _ if expected != UNKNOWN => Finding::Differs(page),
            Some(_) => Finding::Accepted,
            None => Finding::Unknown(page),
        }
    }
}

#[derive(PartialEq, Eq)]
enum Finding {
    Accepted,
    /// The page has no sum yet.
    Unknown(u32),
    /// The page fails its checksum.
    Differs(u32),
    /// The index has led SQLite to another version of the page, or to another page.
    Misled,
}

/// The checksums of an open database.
pub struct PageChecksums {
    paths: Paths,
    inode: Option<u64>,
    shared: RwLock<Shared>,
    cache: Arc<Cache>,
    /// Held while the side file is written, so that reads need not wait. Lock it before `shared`.
    saving: Mutex<()>,
    /// A process that only reads leaves the side file alone.
    has_writer: AtomicBool,
    /// Each transaction that sees an older state than the one that it holds has a clone.
    old_states: Arc<()>,
}

impl PageChecksums {
    /// `None`: this process does not have the database open.
    pub fn find(database: &Path) -> Option<Arc<PageChecksums>> {
        let paths = Paths::of(database);
        let inode = paths.inode();
        PageChecksums::among(&OPEN.lock(), &paths, inode)
    }

    fn among(
        open: &[Weak<PageChecksums>],
        paths: &Paths,
        inode: Option<u64>,
    ) -> Option<Arc<PageChecksums>> {
        let mut open = open.iter().filter_map(Weak::upgrade);
        open.find(|checksums| {
            checksums.inode == inode && checksums.paths.database == paths.database
        })
    }

    fn open(database: &Path, is_writer: bool) -> Arc<PageChecksums> {
        let paths = Paths::of(database);
        let inode = paths.inode();
        let mut open = OPEN.lock();
        open.retain(|checksums| checksums.strong_count() > 0);
        let checksums = PageChecksums::among(&open, &paths, inode).unwrap_or_else(|| {
            let checksums = Arc::new(PageChecksums {
                paths,
                inode,
                shared: Default::default(),
                cache: Default::default(),
                saving: Default::default(),
                has_writer: Default::default(),
                old_states: Default::default(),
            });
            open.push(Arc::downgrade(&checksums));
            checksums
        });
        checksums.has_writer.fetch_or(is_writer, Relaxed);
        checksums
    }

    pub fn damaged(&self) -> BTreeSet<u32> {
        let state = &self.shared.read().state;
        &state.table.damaged | &state.damaged_in_wal
    }

    /// The database was seen in WAL mode, so its file has had a first page.
    fn is_loaded(&self) -> bool {
        self.shared.read().state.commit.is_some()
    }

    pub fn is_complete(&self) -> bool {
        self.shared.read().state.table.is_complete
    }

    /// A number that changes whenever sums may have been forgotten.
    pub fn load_id(&self) -> u64 {
        self.shared.read().load
    }

    /// Records that every page was read since `load_id` returned `load`. The pages in `sound` were
    /// damaged before, and are intact now.
    pub fn scrubbed(&self, load: u64, sound: &BTreeSet<u32>) {
        let mut shared = self.shared.write();
        if shared.load != load {
            return;
        }
        let state = &mut shared.state;
        let is_news = !state.table.is_complete || !sound.is_empty();
        state.table.is_complete = true;
        state.table.damaged.retain(|page| !sound.contains(page));
        state.damaged_in_wal.retain(|page| !sound.contains(page));
        let salt = state.salt;
        let end = state.end;
        drop(shared);
        // The side file may be damaged too, so it is read back and rewritten if necessary.
        let saved = salt.and_then(|salt| side_file::read(&self.paths.side, salt)?.1);
        if is_news || saved.and(end).is_none() {
            self.shared.write().state.end = None;
            let _ = self.save(None);
        }
    }

    fn end_write(&self, database: &Handle, index: &Index<'_>) {
        let mut shared = self.shared.write();
        // The commit is recorded even while the index is suspect, so that a rebuild must reach it.
        let is_adopted = index.header().is_some_and(|header| shared.state.adopt(header));
        if !is_adopted {
            self.catch_up(&mut shared, database, index);
        }
        shared.state.end_write();
    }

    /// Records a write to the WAL. Returns false to refuse one that a damaged index has
    /// misdirected.
    fn admit_write(&self, offset: u64, bytes: &[u8], database: &Handle) -> bool {
        let mut shared = self.shared.write();
        let state = &mut shared.state;
        let Some((number, within)) = state.frame_at(offset) else { return true };
        // A transaction overwrites its own frames, which it looks up in the index.
        let is_wanted = |frame: &frames::Frame| {
            database.snapshot().is_none_or(|snapshot| number > snapshot.frames())
                || database.index().is_none_or(|index| index.page_of(number) == Some(frame.page))
        };
        let is_admitted =
            number > state.committed && state.frames.get(number).is_none_or(is_wanted);
        match is_admitted {
            true => state.write(number, within, bytes),
            false => self.mark_suspect(&mut shared),
        }
        is_admitted
    }

    /// Records that a checkpoint has copied the frame at WAL offset `from` to the database file.
    fn note_copy(&self, from: u64, page: u32) {
        let state = &mut self.shared.write().state;
        let frame = state.frame_at(from).and_then(|(number, _)| state.frames.get_mut(number));
        if let Some(frame) = frame {
            frame.is_copied |= frame.page == page;
        }
    }

    /// Returns (newest frame, page, sum) for each page that has changed after the frame `after`.
    /// `None`: `header` is not the last known commit, or a checkpoint has passed `after`.
    pub(super) fn tail(&self, header: Header, after: u32) -> Option<Vec<(u32, u32, u32)>> {
        let state = &self.shared.read().state;
        let changed = state.frames.changed(after, state.committed);
        (state.commit == Some(header) && state.checkpointed <= after)
            .then(|| changed.map(|(number, frame)| (number, frame.page, frame.sum)).collect())
    }

    /// Runs `write`, which replaces the commits after the frame `after` with a single commit.
    /// `frames` holds that commit's (page, sum) pairs.
    pub(super) fn replace_tail<E>(
        &self,
        after: u32,
        frames: &[(u32, u32)],
        header: Header,
        write: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let mut shared = self.shared.write();
        shared.state.committed = after;
        shared.state.end_write();
        drop(shared);
        write()?;
        self.shared.write().state.replace_tail(after, frames, header);
        Ok(())
    }

    /// Verifies a read. The caller holds a SQLite lock that keeps the page from changing.
    fn judge(&self, read: &Read, database: &Handle, index: &Index<'_>) -> Finding {
        if read.judge(&self.shared.read().state, index) == Finding::Accepted {
            return Finding::Accepted;
        }
        let mut shared = self.shared.write();
        let is_current = self.catch_up(&mut shared, database, index) != Trust::Changing;
        let mut finding = read.judge(&shared.state, index);
        if matches!(finding, Finding::Differs(_)) && !self.has_writer.load(Relaxed) {
            self.follow_holes(&mut shared.state);
            finding = read.judge(&shared.state, index);
        }
        match finding {
            Finding::Unknown(_) if shared.is_punching => {}
            Finding::Unknown(page) => shared.state.learn(page, read.sum(page), read.bytes),
            Finding::Misled if is_current => self.mark_suspect(&mut shared),
            _ => {}
        }
        finding
    }

    fn note_damage(&self, page: u32, is_wal: bool) {
        LAST_DAMAGED.set(Some(page));
        let mut shared = self.shared.write();
        let (pages, file) = match is_wal {
            true => (&mut shared.state.damaged_in_wal, &self.paths.wal),
            false => (&mut shared.state.table.damaged, &self.paths.database),
        };
        // A failing disk may damage thousands of pages, so they are logged and saved ever more
        // rarely.
        let is_new = pages.insert(page);
        let should_report = is_new && pages.len().is_power_of_two();
        drop(shared);
        if should_report && self.has_writer.load(Relaxed) {
            log::error!(target: "store", "{}: page {page} fails its checksum", file.display());
            let _ = self.save(None);
        }
    }

    /// Brings the side file up to date. `next`: the salt and the page size with which the WAL is
    /// about to start again. A failure is logged. The file then lacks that salt, which is safe.
    fn save(&self, next: Option<(Salt, u32)>) -> io::Result<()> {
        let _saving = self.saving.lock();
        let mut shared = self.shared.write();
        let load = shared.load;
        let state = &mut shared.state;
        let has_salt = state.salt.is_some() || next.is_some();
        if state.commit.is_none() || !has_salt || !self.has_writer.load(Relaxed) {
            return Ok(());
        }
        let (end, record) = state.unsaved();
        let mut records = vec![record];
        if let Some((salt, page_bytes)) = next {
            records.push(state.begin_generation(salt, page_bytes));
        }
        drop(shared);
        // The name belongs to another database once this one is replaced.
        if self.paths.inode() != self.inode {
            return Ok(());
        }
        let end = side_file::write(&self.paths.side, end, &records).inspect_err(|error| {
            let file = self.paths.side.with_added_extension(if end.is_some() { "" } else { "tmp" });
            log::warn!(target: "store", "{} cannot be written: {error}", file.display());
        })?;
        let mut shared = self.shared.write();
        shared.state.end = (shared.load == load).then_some(end);
        Ok(())
    }

    /// Truncates a checkpointed WAL to a header, whose salt keeps the sums valid. Returns false,
    /// and does nothing, if there are no sums to keep.
    fn empty_wal(&self) -> io::Result<bool> {
        let shared = self.shared.read();
        let salt = shared.state.salt;
        let table = &shared.state.table;
        let page_bytes = table.page_bytes;
        if page_bytes == 0 || salt.is_none() && !table.is_complete {
            return Ok(false);
        }
        drop(shared);
        let wal = WalFile::open(&self.paths.wal);
        if !wal.is_some_and(|wal| wal.is_empty() && Some(wal.header.salt) == salt) {
            let salt = wal_file::new_salt();
            self.save(Some((salt, page_bytes)))?;
            let file = File::options().write(true).open(&self.paths.wal)?;
            wal_file::write_empty(&file, salt, page_bytes)?;
        }
        Ok(true)
    }
}
