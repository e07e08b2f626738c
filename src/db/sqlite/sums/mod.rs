//! Page checksums. A VFS computes them when pages are written to the WAL, and verifies each read.
//! All connections of the process to one database share one [`Sums`]. Any thread.
//!
//! Other programs may change the database, and that must never look like damage. In WAL mode they
//! can do so only through the WAL. So:
//! - The side file describes the database file as it was when the WAL got its salt. Pages that
//!   have changed since have frames, and get their sums from those. This also covers a checkpoint
//!   that a power cut has torn.
//! - With another salt or without a WAL, the sums are unknown, and reads learn them. Where SQLite
//!   would remove or truncate the WAL, a header stays, so that they survive a stop.
//! - While the database is open, the WAL's index shows the commits and checkpoints of others.

pub(crate) mod side_file;
mod state;
pub(super) mod vfs;
pub(crate) mod wal_file;

use super::wal_index::Index;
use parking_lot::{Mutex, RwLock};
use side_file::UNKNOWN;
use state::State;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use wal_file::{FRAME_HEADER_BYTES, Salt, WalFile};

/// Of the side file.
pub(crate) const SUFFIX: &str = "-sums";
/// The size of a database that SQLite has just created.
const NEW_DATABASE_BYTES: u64 = 4096;

static OPEN: Mutex<Vec<Weak<Sums>>> = Mutex::new(Vec::new());

thread_local! {
    /// The page that has last failed its checksum on this thread.
    pub(crate) static LAST_DAMAGED: Cell<Option<u32>> = const { Cell::new(None) };
}

/// The sum of a page whose content has this CRC32C.
pub(crate) fn sum_of(page: u32, crc: u32) -> u32 {
    (crc ^ page).max(UNKNOWN + 1)
}

pub(crate) struct Paths {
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

/// What this process does with SQLite's write lock.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum WriteLock {
    #[default]
    Free,
    Writing,
    /// The index is being rebuilt from the WAL.
    Recovering,
}

#[derive(Default)]
struct Shared {
    state: State,
    lock: WriteLock,
    /// Names this load of the state within the process.
    load: u64,
    /// Another process has committed while the database was open here.
    has_other_writer: bool,
}

/// What a read has given.
struct Read {
    is_wal: bool,
    offset: u64,
    bytes: usize,
    crc: u32,
    /// The page that the frame's header names, if that was read too.
    page: Option<u32>,
}

impl Read {
    /// `None`: it is neither a page nor a frame.
    fn of(is_wal: bool, offset: u64, bytes: &[u8]) -> Option<Read> {
        let is_frame = is_wal && !bytes.len().is_power_of_two();
        let content = bytes.get(if is_frame { FRAME_HEADER_BYTES } else { 0 }..)?;
        (content.len() >= 512).then(|| {
            let page = is_frame.then(|| wal_file::word(bytes, 0));
            Read { is_wal, offset, bytes: content.len(), crc: crc32c::crc32c(content), page }
        })
    }

    fn sum(&self, page: u32) -> u32 {
        sum_of(self.page.unwrap_or(page), self.crc)
    }
}

enum Finding {
    Accepted,
    Differs(u32),
    /// Another process is changing the index at this moment.
    Undecided,
}

/// The checksums of an open database.
pub(crate) struct Sums {
    paths: Paths,
    inode: Option<u64>,
    shared: RwLock<Shared>,
    /// Held while the side file is written, so that reads need not wait. It is taken first.
    saving: Mutex<()>,
    /// A process that only reads leaves the side file alone.
    has_writer: AtomicBool,
}

impl Sums {
    /// `None`: this process does not have the database open.
    pub fn find(database: &Path) -> Option<Arc<Sums>> {
        let paths = Paths::of(database);
        let inode = paths.inode();
        Sums::among(&OPEN.lock(), &paths, inode)
    }

    fn among(open: &[Weak<Sums>], paths: &Paths, inode: Option<u64>) -> Option<Arc<Sums>> {
        let mut open = open.iter().filter_map(Weak::upgrade);
        open.find(|sums| sums.inode == inode && sums.paths.database == paths.database)
    }

    fn open(database: &Path, is_writer: bool) -> Arc<Sums> {
        let paths = Paths::of(database);
        let (inode, mut open) = (paths.inode(), OPEN.lock());
        open.retain(|sums| sums.strong_count() > 0);
        let sums = Sums::among(&open, &paths, inode).unwrap_or_else(|| {
            let (shared, saving, has_writer) = Default::default();
            let sums = Arc::new(Sums { paths, inode, shared, saving, has_writer });
            open.push(Arc::downgrade(&sums));
            sums
        });
        sums.has_writer.fetch_or(is_writer, Relaxed);
        sums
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

    /// It changes whenever sums may have been forgotten.
    pub fn load_id(&self) -> u64 {
        self.shared.read().load
    }

    /// Every page was read since `load`. The `sound` ones were damaged before, and are not now.
    pub fn scrubbed(&self, load: u64, sound: &BTreeSet<u32>) {
        let mut shared = self.shared.write();
        if shared.load != load {
            return;
        }
        let state = &mut shared.state;
        let is_news = !std::mem::replace(&mut state.table.is_complete, true) || !sound.is_empty();
        state.table.damaged.retain(|page| !sound.contains(page));
        state.damaged_in_wal.retain(|page| !sound.contains(page));
        let (salt, end) = (state.salt, state.end);
        drop(shared);
        // The side file can rot too.
        let saved = salt.and_then(|salt| side_file::read(&self.paths.side, salt)?.1);
        if is_news || saved.and(end).is_none() {
            self.shared.write().state.end = None;
            let _ = self.save(None);
        }
    }

    /// A process that only reads beside one that writes would have to read all that it writes.
    fn verifies(&self, shared: &Shared) -> bool {
        !shared.has_other_writer || self.has_writer.load(Relaxed)
    }

    fn load(&self, shared: &mut Shared, index: &Index<'_>, is_recovered: bool) {
        static LOADS: AtomicU64 = AtomicU64::new(1);
        let state = self.verifies(shared).then(|| State::load(&self.paths, index, is_recovered));
        shared.state = state.flatten().unwrap_or_default();
        shared.load = LOADS.fetch_add(1, Relaxed);
    }

    /// Accounts for what other processes have done. False: the index cannot be read now.
    fn catch_up(&self, shared: &mut Shared, index: &Index<'_>) -> bool {
        let known = shared.state.commit;
        if shared.lock != WriteLock::Writing {
            let Some(header) = index.header() else { return false };
            if !known.is_some_and(|known| known.is_same_commit(&header)) {
                shared.has_other_writer |= known.is_some();
                if !self.verifies(shared)
                    || shared.state.extend(&self.paths, index, header).is_none()
                {
                    self.load(shared, index, false);
                }
            }
        }
        shared.state.follow_checkpoints(index);
        true
    }

    fn refresh(&self, index: &Index<'_>) {
        self.catch_up(&mut self.shared.write(), index);
    }

    fn begin_write(&self, index: &Index<'_>) {
        let mut shared = self.shared.write();
        let is_known = self.catch_up(&mut shared, index) && shared.state.commit.is_some();
        shared.lock = if is_known { WriteLock::Writing } else { WriteLock::Recovering };
    }

    fn begin_recovery(&self) {
        self.shared.write().lock = WriteLock::Recovering;
    }

    fn end_write(&self, index: &Index<'_>) {
        let mut shared = self.shared.write();
        match (std::mem::take(&mut shared.lock), index.header()) {
            (WriteLock::Writing, Some(header)) => {
                shared.state.end_write(header, index.progress().0)
            }
            (lock, _) => self.load(&mut shared, index, lock == WriteLock::Recovering),
        }
    }

    /// See [`State::wrote`].
    pub(super) fn wrote(&self, offset: u64, bytes: &[u8]) {
        self.shared.write().state.wrote(offset, bytes);
    }

    /// The caller has a lock of SQLite under which nobody may change what it has read.
    fn judge(&self, read: &Read, index: &Index<'_>) -> Finding {
        let expected =
            |shared: &Shared| shared.state.expected(read.is_wal, read.offset, read.bytes);
        if expected(&self.shared.read()).is_some_and(|it| it.sum == read.sum(it.page)) {
            return Finding::Accepted;
        }
        let mut shared = self.shared.write();
        let is_current = self.catch_up(&mut shared, index);
        match expected(&shared) {
            None => Finding::Accepted,
            Some(_) if !is_current => Finding::Undecided,
            Some(it) if it.sum == UNKNOWN => {
                shared.state.learn(it.page, read.sum(it.page), read.bytes);
                Finding::Accepted
            }
            Some(it) if it.sum == read.sum(it.page) => Finding::Accepted,
            Some(it) if !read.is_wal && shared.state.is_pending(it.page, read.sum(it.page)) => {
                Finding::Accepted
            }
            Some(it) => Finding::Differs(it.page),
        }
    }

    fn note_damage(&self, page: u32, is_wal: bool) {
        LAST_DAMAGED.set(Some(page));
        let mut shared = self.shared.write();
        let (pages, file) = match is_wal {
            true => (&mut shared.state.damaged_in_wal, &self.paths.wal),
            false => (&mut shared.state.table.damaged, &self.paths.database),
        };
        // A failing disk may have thousands. The next record has them all.
        let is_told = pages.insert(page) && pages.len().is_power_of_two();
        drop(shared);
        if is_told && self.has_writer.load(Relaxed) {
            log::error!(target: "store", "{}: page {page} fails its checksum", file.display());
            let _ = self.save(None);
        }
    }

    /// Brings the side file up to date. `next`: the salt and the page size with which the WAL is
    /// about to start again. A failure is logged. The file then lacks that salt, which is safe.
    fn save(&self, next: Option<(Salt, u32)>) -> io::Result<()> {
        let _saving = self.saving.lock();
        let mut shared = self.shared.write();
        let (load, state) = (shared.load, &mut shared.state);
        let has_salt = state.salt.is_some() || next.is_some();
        if state.commit.is_none() || !has_salt || !self.has_writer.load(Relaxed) {
            return Ok(());
        }
        let (end, record) = state.unsaved();
        let mut records = vec![record];
        records.extend(next.map(|(salt, page_bytes)| state.begin_generation(salt, page_bytes)));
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
        shared.state.end = Some(end).filter(|_| shared.load == load);
        Ok(())
    }

    /// Empties a WAL that is checkpointed, but for a header. False: there are no sums to keep.
    fn empty_wal(&self) -> io::Result<bool> {
        let shared = self.shared.read();
        let (salt, table) = (shared.state.salt, &shared.state.table);
        let page_bytes = table.page_bytes;
        if page_bytes == 0 || salt.is_none() && !table.is_complete {
            return Ok(false);
        }
        drop(shared);
        let wal = WalFile::open(&self.paths.wal);
        if !wal.is_some_and(|wal| wal.is_empty() && Some(wal.salt) == salt) {
            let salt = wal_file::new_salt();
            self.save(Some((salt, page_bytes)))?;
            let file = File::options().write(true).open(&self.paths.wal)?;
            wal_file::write_empty(&file, salt, page_bytes)?;
        }
        Ok(true)
    }
}
