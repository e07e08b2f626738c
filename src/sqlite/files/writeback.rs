//! Starts to write SQLite's data to the disk early, in portions. The VFS calls it on the thread
//! that writes.
//!
//! A checkpoint must sync the WAL first and the database file at its end. Without help, the kernel
//! keeps all pages in memory until then. Then it writes megabytes at once, and every other sync
//! waits. A hint after each portion spreads these writes. It guarantees nothing: SQLite's own sync
//! is still needed.
//!
//! A thread that writes much, and for which no client waits, can also be slowed down with [`pace`].
//! It waits until the disk has each portion. Then it pauses for longer than the write took, so that
//! others can use the disk. A [`Throttle`] does the same to a checkpoint while that has time.

use super::journal_window::Window;
use crate::Connection;
use crate::checksums::appends::GATHERED_BYTES;
use crate::wal::checkpoint_throttle::Throttle;
use ferrolite_base::sys::machine::writeback::{PORTION_BYTES, begin, rest};
use rusqlite::ffi;
use std::cell::Cell;
use std::ffi::c_int;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// If a portion takes longer than this (less than 16 MiB/s), the thread is slow enough already.
const PORTION_TIME: Duration = Duration::from_millis(4);

thread_local! {
    static PACED: Cell<bool> = const { Cell::new(false) };
    static LAST_PORTION: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Turns the slower pace for this thread on or off.
pub fn pace(is_paced: bool) {
    PACED.set(is_paced);
}

pub fn is_paced() -> bool {
    PACED.get()
}

impl Connection {
    /// Slows down the writes to the database file. The connection must use our VFS.
    pub fn throttle_checkpoints(&self, throttle: Arc<Throttle>) {
        if let Some(file) = self.file(ffi::SQLITE_FCNTL_FILE_POINTER) {
            // SAFETY: our VFS has opened the file, and only this thread uses it.
            unsafe { super::vfs::written(file) }.throttle = Some(throttle);
        }
    }
}

/// What was written to an open file since the last hint.
#[derive(Debug)]
pub(crate) struct FileWrites {
    /// None: no hints for this file.
    pub descriptor: Option<c_int>,
    /// The database file itself, into which pages come from the WAL.
    pub is_database: bool,
    /// A temporary file, such as that of a large sort.
    pub is_temporary: bool,
    /// The journal of savepoints. Pages that spill enter it, so its size depends on the cache.
    pub is_subjournal: bool,
    /// What that file does not have yet.
    pub window: Window,
    /// The size of a temporary file.
    pub temporary_bytes: u64,
    /// The bytes that the database has on the disk, and `disk_space::TRUNCATIONS` at that time.
    pub allocated: (u64, u64),
    /// The size of the database after the last commit. 0: there was none.
    pub committed: u64,
    throttle: Option<Arc<Throttle>>,
    first: i64,
    end: i64,
    /// Below 0 while hints are delayed.
    bytes: i64,
}

impl FileWrites {
    /// For files that need no hints.
    pub const UNWATCHED: FileWrites = FileWrites {
        descriptor: None,
        is_database: false,
        is_temporary: false,
        is_subjournal: false,
        window: Window::EMPTY,
        temporary_bytes: 0,
        allocated: (0, 0),
        committed: 0,
        throttle: None,
        first: i64::MAX,
        end: 0,
        bytes: 0,
    };

    /// Call it after `bytes` bytes were written at `offset`.
    ///
    /// # Errors
    /// The disk has refused written data. The file's next sync would not report it any more,
    /// because the kernel reports each failure only once.
    pub fn add(&mut self, offset: i64, bytes: c_int) -> io::Result<()> {
        let Some(descriptor) = self.descriptor else { return Ok(()) };
        self.first = self.first.min(offset);
        self.end = self.end.max(offset + i64::from(bytes));
        self.bytes += i64::from(bytes);
        if self.bytes < i64::from(PORTION_BYTES) {
            return Ok(());
        }
        debug_assert!(!self.is_subjournal, "its window would be lost");
        let FileWrites { first, end, is_database, .. } = *self;
        let throttle = self.throttle.take();
        if let Some(throttle) = &throttle {
            throttle.note_copied(self.bytes.unsigned_abs());
        }
        let has_time = throttle.as_deref().is_some_and(Throttle::may_pause);
        *self = FileWrites {
            descriptor: self.descriptor,
            is_database,
            throttle,
            ..FileWrites::UNWATCHED
        };
        // The last frames of the portion before may not have been in the file at its hint.
        let first = if is_database { first } else { (first - GATHERED_BYTES as i64).max(0) };
        hand_over(descriptor, first, end - first, has_time)
    }

    /// What was written after `end` is not needed any more. The next `bytes` bytes get no hint.
    ///
    /// # Errors
    /// As for [`FileWrites::add`].
    pub fn delay_after(&mut self, end: i64, bytes: u32) -> io::Result<()> {
        self.end = self.end.min(end);
        self.bytes = self.end.saturating_sub(self.first).max(0);
        if self.bytes > 0 {
            self.add(self.end, 0)?;
        }
        self.bytes -= i64::from(bytes);
        Ok(())
    }
}

fn hand_over(descriptor: c_int, offset: i64, bytes: i64, has_time: bool) -> io::Result<()> {
    let now = Instant::now();
    let since = LAST_PORTION.replace(Some(now)).map(|last| now - last);
    let waits = has_time || PACED.get() && since.is_some_and(|since| since < PORTION_TIME);
    begin(descriptor, offset, bytes, waits)?;
    if waits {
        rest(now.elapsed());
        LAST_PORTION.set(Some(Instant::now()));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Access, Connection, register_clock_vfs, vfs_name};
    use ferrolite_base::sys::testing::Scratch;

    #[test]
    fn written_bytes_are_counted_until_a_portion_is_full() {
        let mut written = FileWrites { descriptor: Some(-1), ..FileWrites::UNWATCHED };
        written.add(4096, 1000).unwrap();
        written.add(0, 100).unwrap();
        assert_eq!((written.first, written.end, written.bytes), (0, 5096, 1100));
        written.add(8192, PORTION_BYTES as c_int).unwrap();
        assert_eq!(
            format!("{written:?}"),
            format!("{:?}", FileWrites { descriptor: Some(-1), ..FileWrites::UNWATCHED }),
            "a hint that cannot be given means nothing"
        );
        let mut written = FileWrites::UNWATCHED;
        written.add(0, 100).unwrap();
        assert_eq!(format!("{written:?}"), format!("{:?}", FileWrites::UNWATCHED));
    }

    #[test]
    fn a_checkpoint_that_is_behind_catches_up_before_it_pauses() {
        let throttle = Arc::new(Throttle::default());
        let mut written = FileWrites { descriptor: Some(-1), ..FileWrites::UNWATCHED };
        written.throttle = Some(Arc::clone(&throttle));
        throttle.note_growth(PORTION_BYTES.into());
        for pauses in [false, false, false, true] {
            written.add(0, PORTION_BYTES as c_int).unwrap();
            assert_eq!(throttle.may_pause(), pauses);
        }
    }

    #[test]
    fn the_descriptors_of_database_and_wal_are_found() {
        register_clock_vfs(|| None);
        let scratch = Scratch::new();
        let connection =
            Connection::open(&scratch.file(), Access::ReadWrite, Some(vfs_name())).unwrap();
        assert_eq!(connection.query_texts("PRAGMA journal_mode = WAL").unwrap(), ["wal"]);
        connection.execute("CREATE TABLE t (x)").unwrap();
        for control in [ffi::SQLITE_FCNTL_FILE_POINTER, ffi::SQLITE_FCNTL_JOURNAL_POINTER] {
            let mut file: *mut ffi::sqlite3_file = std::ptr::null_mut();
            // SAFETY: the connection is open, and only this test uses it. These controls store a
            // pointer to a file of its VFS.
            let descriptor = unsafe {
                let rc = ffi::sqlite3_file_control(
                    connection.db,
                    c"main".as_ptr(),
                    control,
                    (&raw mut file).cast(),
                );
                assert_eq!(rc, ffi::SQLITE_OK);
                super::super::vfs::written(file).descriptor
            };
            assert!(descriptor.is_some_and(|descriptor| descriptor > 2), "{control}");
        }
    }
}
