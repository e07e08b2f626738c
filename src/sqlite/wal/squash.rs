//! Squashes the last commits in SQLite's WAL into one, which has only the newest version of each
//! page. The file and its index keep their documented formats (sqlite.org/walformat.html), and are
//! changed under SQLite's own locks. So every SQLite can go on reading them.
//!
//! Only the connection that writes may do this, between two transactions. A crash in the middle
//! loses the commits that were being squashed, and nothing before them: their checksums no longer
//! form a chain, as after a power cut.

use super::header::checksum;
use super::index::{Header, Index};
use crate::checksums::PageChecksums;
use crate::checksums::vfs::handle;
use crate::error::checked;
use crate::files::vfs::written;
use crate::{Connection, FRAME_HEADER_BYTES, SqliteError, WAL_HEADER_BYTES};
use byteorder::{BE, ByteOrder};
use ferrolite_base::sys::machine::writeback::PORTION_BYTES;
use rusqlite::ffi;
use std::ffi::c_int;
use std::marker::PhantomData;

/// The locks of the writer and of checkpoints, and those of readers that use the WAL: the number
/// of the first, and how many. Readers with lock 3 use only the database file.
const WRITER_LOCKS: (c_int, c_int) = (0, 2);
const READER_LOCKS: (c_int, c_int) = (4, 4);

/// The end of a commit in the WAL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalPosition {
    /// It changes when the WAL starts again from its beginning.
    pub salt: [u8; 8],
    pub frames: u32,
}

/// The WAL of a connection.
pub struct Wal<'a> {
    database: *mut ffi::sqlite3_file,
    file: *mut ffi::sqlite3_file,
    index: Index<'a>,
    checksums: &'a PageChecksums,
    header: Header,
    _connection: PhantomData<&'a Connection>,
}

/// Commits at the end of the WAL.
pub struct Tail {
    /// The frames before them.
    after: u32,
    pub frames: u32,
    /// The newest frame of each page, the page, and its sum.
    newest: Vec<(u32, u32, u32)>,
}

impl Tail {
    /// The number of frames once it is squashed.
    pub fn pages(&self) -> u32 {
        self.newest.len() as u32
    }
}

/// A tail as one commit, in memory.
pub struct Squashed {
    after: u32,
    /// The page of each frame, and its sum.
    frames: Vec<(u32, u32)>,
    bytes: Vec<u8>,
    header: Header,
}

impl<'a> Wal<'a> {
    /// `None`: there is no WAL, or it is not in the form that this module knows. The connection
    /// must use our VFS, and no transaction may begin while the result exists.
    pub fn of(connection: &'a Connection) -> Option<Wal<'a>> {
        assert!(!connection.has_snapshot(), "the WAL is changed between transactions");
        let database = connection.file(ffi::SQLITE_FCNTL_FILE_POINTER)?;
        let file = connection.file(ffi::SQLITE_FCNTL_JOURNAL_POINTER)?;
        // SAFETY: our VFS has opened the file, and only this thread uses it.
        let handle = unsafe { handle(database) };
        let index = handle.index()?;
        let header = index.header().filter(|_| handle.is_index_sound())?;
        Some(Wal {
            database,
            file,
            index,
            checksums: &handle.checksums,
            header,
            _connection: PhantomData,
        })
    }

    pub fn end(&self) -> WalPosition {
        WalPosition { salt: self.header.salt(), frames: self.header.frames() }
    }

    pub fn frames(&self) -> u32 {
        self.header.frames()
    }

    pub fn database_pages(&self) -> u32 {
        self.header.database_pages()
    }

    /// The last frame that is in the database file.
    pub fn moved(&self) -> WalPosition {
        WalPosition { salt: self.header.salt(), frames: self.index.backfilled() }
    }

    pub fn frame_bytes(&self) -> usize {
        FRAME_HEADER_BYTES + self.header.page_bytes()
    }

    /// The pages of the frames behind this one.
    pub fn pages_after(&self, frame: u32) -> Option<Vec<u32>> {
        (frame + 1..=self.frames()).map(|frame| self.index.page_of(frame)).collect()
    }

    /// The commits after `kept` that no checkpoint has reached. `None`: there are none, or they
    /// have more than `frames_max` frames.
    pub fn tail(&self, kept: WalPosition, frames_max: u32) -> Option<Tail> {
        let kept = if kept.salt == self.header.salt() { kept.frames } else { 0 };
        let after = kept.max(self.index.checkpointed());
        let last = self.header.frames();
        let frames = last.checked_sub(after).filter(|frames| (1..=frames_max).contains(frames))?;
        let mut newest = self.checksums.tail(self.header, after)?;
        // The database may have shrunk.
        newest.retain(|(_, page, _)| *page <= self.header.database_pages());
        (!newest.is_empty()).then_some(Tail { after, frames, newest })
    }

    /// Makes one commit of the tail. It changes nothing yet, so readers need not wait.
    /// `None`: another process is in the way. Without the locks, it could truncate the file.
    pub fn squash(&self, tail: &Tail) -> Result<Option<Squashed>, SqliteError> {
        self.frozen(|| self.read_tail(tail)).transpose()
    }

    /// Runs `work` while no process can commit or checkpoint. `None`: another one is in the way.
    pub fn frozen<T>(&self, work: impl FnOnce() -> T) -> Option<T> {
        if !self.lock(WRITER_LOCKS, ffi::SQLITE_SHM_LOCK) {
            return None;
        }
        let result = (self.index.header() == Some(self.header)).then(work);
        self.lock(WRITER_LOCKS, ffi::SQLITE_SHM_UNLOCK);
        result
    }

    fn read_tail(&self, tail: &Tail) -> Result<Squashed, SqliteError> {
        // The checksum of the file's header, or of the frame before.
        let mut before = [0; 8];
        let before_at = match tail.after {
            0 => WAL_HEADER_BYTES - 8,
            frame => self.offset(frame) + FRAME_HEADER_BYTES as u64 - 8,
        };
        self.read(&mut before, before_at)?;
        let mut sum = [BE::read_u32(&before[..4]), BE::read_u32(&before[4..])];
        let mut bytes = vec![0; tail.newest.len() * self.frame_bytes()];
        let frames = bytes.chunks_exact_mut(self.frame_bytes()).zip(&tail.newest);
        for (number, (frame, (from, page, _))) in (1..).zip(frames) {
            self.read(frame, self.offset(*from))?;
            if frame[..4] != page.to_be_bytes() {
                return Err(SqliteError::from_code(ffi::SQLITE_CORRUPT));
            }
            let commit = if number == tail.pages() { self.header.database_pages() } else { 0 };
            BE::write_u32(&mut frame[4..8], commit);
            sum = checksum(checksum(sum, &frame[..8]), &frame[FRAME_HEADER_BYTES..]);
            BE::write_u32_into(&sum, &mut frame[16..FRAME_HEADER_BYTES]);
        }
        let header = self.header.with_end(tail.after + tail.pages(), sum);
        let frames = tail.newest.iter().map(|(_, page, sum)| (*page, *sum)).collect();
        Ok(Squashed { after: tail.after, frames, bytes, header })
    }

    /// Replaces the tail with it. False: somebody reads or checkpoints the WAL, and nothing
    /// was changed.
    ///
    /// # Errors
    /// A write failed, and the process must stop. The locks stay until then, so that nobody reads
    /// the database without its last commits.
    pub fn replace_tail(&mut self, squashed: &Squashed) -> Result<bool, SqliteError> {
        debug_assert!(
            squashed.header.frames() <= self.header.frames(),
            "squashing never adds frames"
        );
        debug_assert_eq!(
            squashed.bytes.len(),
            squashed.frames.len() * self.frame_bytes(),
            "the index gets exactly the frames that are written"
        );
        if !self.lock(WRITER_LOCKS, ffi::SQLITE_SHM_LOCK) {
            return Ok(false);
        }
        let is_unchanged =
            self.index.header() == Some(self.header) && self.index.checkpointed() <= squashed.after;
        let is_free = is_unchanged && self.lock(READER_LOCKS, ffi::SQLITE_SHM_LOCK);
        if is_free {
            // If this process ends now, the next reader rebuilds the index from the file.
            self.index.invalidate();
            self.checksums.replace_tail(
                squashed.after,
                &squashed.frames,
                squashed.header,
                || {
                    let offsets =
                        (self.offset(squashed.after + 1)..).step_by(PORTION_BYTES as usize);
                    let mut parts = squashed.bytes.chunks(PORTION_BYTES as usize).zip(offsets);
                    parts.try_for_each(|(part, offset)| self.write(part, offset))
                },
            )?;
            let pages = squashed.frames.iter().map(|(page, _)| *page);
            self.index.replace(squashed.after, pages, squashed.header);
            self.header = squashed.header;
            self.lock(READER_LOCKS, ffi::SQLITE_SHM_UNLOCK);
        }
        self.lock(WRITER_LOCKS, ffi::SQLITE_SHM_UNLOCK);
        Ok(is_free)
    }

    /// What is in the WAL now may go to the disk. The next `bytes` bytes should not yet, because
    /// they will be squashed.
    pub fn delay_writeback(&self, bytes: u32) -> Result<(), SqliteError> {
        let end = self.offset(self.header.frames() + 1).cast_signed();
        // SAFETY: our VFS has opened the file, and only this thread uses it.
        let delayed = unsafe { written(self.file) }.delay_after(end, bytes);
        delayed.map_err(|_| SqliteError::from_code(ffi::SQLITE_IOERR_WRITE))
    }

    /// Makes all commits durable. Unlike a commit, that needs no space.
    pub fn sync(&self) -> Result<(), SqliteError> {
        // SAFETY: the file is open, and only this thread uses it.
        checked(unsafe {
            let sync = (*(*self.file).pMethods).xSync.expect("every file can be synced");
            sync(self.file, ffi::SQLITE_SYNC_NORMAL)
        })
    }

    /// Frames count from 1.
    fn offset(&self, frame: u32) -> u64 {
        WAL_HEADER_BYTES + u64::from(frame - 1) * self.frame_bytes() as u64
    }

    fn read(&self, bytes: &mut [u8], offset: u64) -> Result<(), SqliteError> {
        // SAFETY: the file is open, and the buffer has this size, which is that of a frame at most.
        checked(unsafe {
            let read = (*(*self.file).pMethods).xRead.expect("every file has it");
            read(self.file, bytes.as_mut_ptr().cast(), bytes.len() as c_int, offset.cast_signed())
        })
    }

    /// SQLite's VFS takes less than 128 KiB at once.
    fn write(&self, bytes: &[u8], offset: u64) -> Result<(), SqliteError> {
        // SAFETY: the file is open, and the buffer has this size.
        checked(unsafe {
            let write = (*(*self.file).pMethods).xWrite.expect("every file has it");
            write(self.file, bytes.as_ptr().cast(), bytes.len() as c_int, offset.cast_signed())
        })
    }

    /// Takes or releases exclusive locks. It never waits.
    fn lock(&self, (first, count): (c_int, c_int), action: c_int) -> bool {
        // SAFETY: the file is open and has an index. Between transactions, SQLite holds none of
        // these locks for this connection.
        unsafe {
            let lock = (*(*self.database).pMethods).xShmLock.expect("a file with a WAL has it");
            lock(self.database, first, count, action | ffi::SQLITE_SHM_EXCLUSIVE) == ffi::SQLITE_OK
        }
    }
}
