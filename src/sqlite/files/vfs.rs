//! The VFS of `checksums` with another clock. It also records failures of the disk, and counts and
//! limits what is written (`disk_space`). And the `localtime` of the whole process.
//!
//! Registered once for the process. SQLite calls it on each thread that runs SQL.

use super::disk_space;
use super::journal_window::{Window, Write};
use super::writeback::FileWrites;
use crate::FRAME_HEADER_BYTES;
use ferrolite_base::sys::machine::disk::is_full;
use parking_lot::Mutex;
use rusqlite::ffi;
use std::cell::Cell;
use std::ffi::{CStr, c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::Ordering;
use std::{io, mem, ptr, slice};

/// The Julian day number of the Unix epoch, in milliseconds. SQLite's clock counts Julian days.
const UNIX_EPOCH_JULIAN_MS: i64 = 210_866_760_000_000;
const MS_PER_DAY: f64 = 86_400_000.0;

/// The clock that the VFS uses: microseconds since the Unix epoch. `None`: the time of the machine.
type Clock = fn() -> Option<i64>;

static REGISTERED: OnceLock<(Clock, DefaultVfs)> = OnceLock::new();

/// The VFS that does the real work.
pub(crate) struct DefaultVfs(pub(crate) *mut ffi::sqlite3_vfs);

// SAFETY: SQLite's built-in VFS objects are static and thread-safe.
unsafe impl Send for DefaultVfs {}
// SAFETY: as above.
unsafe impl Sync for DefaultVfs {}

/// Registers the VFS under the name `ferrolite` (not as the default). Later calls do nothing.
pub fn register_clock_vfs(clock: Clock) {
    REGISTERED.get_or_init(|| {
        let default = register_changed(Some(crate::checking_vfs()), crate::vfs_name(), |shim| {
            assert!(shim.iVersion >= 2, "the default VFS has xCurrentTimeInt64");
            shim.xOpen = Some(open);
            shim.szOsFile = c_int::try_from(written_at(shim.szOsFile) + size_of::<FileWrites>())
                .expect("a small struct");
            shim.xCurrentTime = Some(current_time);
            shim.xCurrentTimeInt64 = Some(current_time_int64);
        });
        (clock, default)
    });
}

/// Registers a copy of the VFS `base`, or of the default one, under `name`, after `change` has
/// modified it. Call it once for each name.
pub(crate) fn register_changed(
    base: Option<&CStr>,
    name: &'static CStr,
    change: impl FnOnce(&mut ffi::sqlite3_vfs),
) -> DefaultVfs {
    crate::memory::install();
    // SAFETY: the search for the default VFS initialises SQLite. The copy uses the methods and the
    // private data of the default VFS, and is never freed.
    unsafe {
        let default = ffi::sqlite3_vfs_find(base.map_or(ptr::null(), CStr::as_ptr));
        assert!(!default.is_null(), "SQLite has a default VFS");
        let mut ours = Box::new(ptr::read(default));
        assert!(ours.xOpen.is_some(), "the default VFS opens files");
        ours.zName = name.as_ptr();
        ours.pNext = ptr::null_mut();
        change(&mut ours);
        let rc = ffi::sqlite3_vfs_register(Box::into_raw(ours), 0);
        assert_eq!(rc, ffi::SQLITE_OK, "a VFS can be registered");
        DefaultVfs(default)
    }
}

fn default_vfs() -> *mut ffi::sqlite3_vfs {
    REGISTERED.get().map_or(ptr::null_mut(), |(_, default)| default.0)
}

thread_local! {
    static DISK_FAILED: Cell<bool> = const { Cell::new(false) };
    static TEMPORARY_FULL: Cell<bool> = const { Cell::new(false) };
    static LOCK_REFUSED: Cell<bool> = const { Cell::new(false) };
    /// Tells the simulator what a power cut cannot take back.
    #[cfg(any(test, feature = "testing"))]
    pub static HAS_SYNCED: Cell<bool> = const { Cell::new(false) };
    static BYTES_WRITTEN: Cell<u64> = const { Cell::new(0) };
    static OCCUPIED: Cell<Occupied> = const { Cell::new(Occupied::NOTHING) };
}

/// The disk space that this thread has taken since [`forget_occupied`].
#[derive(Clone, Copy)]
pub struct Occupied {
    /// The range of the WAL that was written. A transaction overwrites its own pages in place.
    wal_first: u64,
    pub(crate) wal_end: u64,
    /// The size of the temporary files that are still open, without the journal of savepoints.
    pub temporary_bytes: u64,
}

impl Occupied {
    const NOTHING: Occupied = Occupied { wal_first: u64::MAX, wal_end: 0, temporary_bytes: 0 };

    pub fn wal_bytes(self) -> u64 {
        self.wal_end.saturating_sub(self.wal_first)
    }
}

/// See [`Occupied`].
pub fn occupied() -> Occupied {
    OCCUPIED.get()
}

/// Resets [`occupied`].
pub fn forget_occupied() {
    OCCUPIED.set(Occupied::NOTHING);
}

/// How much of a write to the WAL brings the next early writeback closer.
///
/// A large transaction overwrites its pages in place each time that they spill, and the disk would
/// get every version. But its commit then rewrites the header of each frame, in order.
fn bytes_for_writeback(offset: u64, bytes: c_int) -> Option<c_int> {
    const USUAL_PAGE_BYTES: c_int = 4096;
    let Occupied { wal_first, wal_end, .. } = OCCUPIED.get();
    match (wal_first..wal_end).contains(&offset) {
        false => Some(bytes),
        true => (bytes == FRAME_HEADER_BYTES as c_int).then_some(USUAL_PAGE_BYTES),
    }
}

/// Counts a write to a file that is not the database.
fn count_write(file: &mut FileWrites, offset: u64, bytes: u64) {
    BYTES_WRITTEN.set(BYTES_WRITTEN.get() + bytes);
    if file.is_temporary {
        return resize_temporary(file, file.temporary_bytes.max(offset + bytes));
    }
    let before = OCCUPIED.get();
    let wal_first = before.wal_first.min(offset);
    let wal_end = before.wal_end.max(offset + bytes);
    OCCUPIED.set(Occupied { wal_first, wal_end, ..before });
}

fn resize_temporary(file: &mut FileWrites, bytes: u64) {
    let before = OCCUPIED.get();
    let file_before = mem::replace(&mut file.temporary_bytes, bytes);
    if bytes == file_before {
        return;
    }
    disk_space::note_resize(file.is_subjournal, file_before, bytes);
    if !file.is_subjournal {
        let temporary_bytes = (before.temporary_bytes + bytes).saturating_sub(file_before);
        OCCUPIED.set(Occupied { temporary_bytes, ..before });
    }
}

/// The number of bytes that this thread has written to WALs and temporary files since it began.
pub fn bytes_written() -> u64 {
    BYTES_WRITTEN.get()
}

/// Whether any operation on a file of this VFS has failed on this thread since
/// [`forget_disk_failure`]. SQLite's codes do not show this: SQLite also gives `SQLITE_FULL` if
/// rowids are used up, and virtual tables replace codes with others.
pub fn disk_failed() -> bool {
    DISK_FAILED.get()
}

/// Whether the disk had no space for a temporary file of this thread since [`forget_disk_failure`].
pub fn temporary_files_fill_disk() -> bool {
    TEMPORARY_FULL.get()
}

/// Whether the last lock that this thread has asked for was refused. Earlier ones do not count:
/// SQLite often tries a lock that it can do without.
pub fn is_lock_refused() -> bool {
    LOCK_REFUSED.get()
}

fn record_lock(rc: c_int) -> c_int {
    LOCK_REFUSED.set(rc & 0xff == ffi::SQLITE_BUSY);
    rc
}

/// Resets [`disk_failed`] and [`temporary_files_fill_disk`].
pub fn forget_disk_failure() {
    DISK_FAILED.set(false);
    TEMPORARY_FULL.set(false);
}

/// Records a failure. Two results do not count: a file that ends early, and a lock that another
/// connection holds. The allocator records failures of memory.
fn record_failure(rc: c_int) -> c_int {
    let failed = match rc & 0xff {
        ffi::SQLITE_IOERR => rc != ffi::SQLITE_IOERR_SHORT_READ && rc != ffi::SQLITE_IOERR_NOMEM,
        ffi::SQLITE_FULL
        | ffi::SQLITE_CANTOPEN
        | ffi::SQLITE_PERM
        | ffi::SQLITE_READONLY
        | ffi::SQLITE_NOLFS
        | ffi::SQLITE_PROTOCOL => true,
        _ => false,
    };
    if failed {
        DISK_FAILED.set(true);
    }
    // These codes do not name the cause. Under copy-on-write, even a truncation needs space.
    let may_lack_space = matches!(
        rc,
        ffi::SQLITE_IOERR_SHMOPEN | ffi::SQLITE_IOERR_SHMSIZE | ffi::SQLITE_IOERR_TRUNCATE
    );
    if rc == ffi::SQLITE_FULL || may_lack_space && is_full(&io::Error::last_os_error()) {
        disk_space::note_refusal(false);
        return ffi::SQLITE_FULL;
    }
    rc
}

/// The methods of a kind of file. Methods that can fail because of the machine are replaced by
/// ours. The others stay those of the default VFS.
#[repr(C)]
struct Watched {
    /// The first field, so that a file's pointer to its methods also points to this struct.
    methods: ffi::sqlite3_io_methods,
    original: &'static ffi::sqlite3_io_methods,
}

/// One for each table of methods that the default VFS has (about five, one per kind of lock). It is
/// made when the first such file is opened.
static WATCHED: Mutex<Vec<&'static Watched>> = Mutex::new(Vec::new());

fn watched(original: &'static ffi::sqlite3_io_methods) -> &'static Watched {
    let mut all = WATCHED.lock();
    if let Some(known) = all.iter().find(|w| ptr::eq(w.original, original)) {
        return known;
    }
    let mut methods = *original;
    methods.xClose = original.xClose.map(|_| close as _);
    methods.xRead = original.xRead.map(|_| read as _);
    methods.xWrite = original.xWrite.map(|_| write as _);
    methods.xTruncate = original.xTruncate.map(|_| truncate as _);
    methods.xSync = original.xSync.map(|_| sync as _);
    methods.xFileSize = original.xFileSize.map(|_| file_size as _);
    methods.xLock = original.xLock.map(|_| lock as _);
    methods.xFileControl = original.xFileControl.map(|_| file_control as _);
    methods.xShmMap = original.xShmMap.map(|_| shm_map as _);
    methods.xShmLock = original.xShmLock.map(|_| shm_lock as _);
    let made: &'static Watched = Box::leak(Box::new(Watched { methods, original }));
    all.push(made);
    made
}

/// The offset of a file's [`FileWrites`]: after the bytes that the default VFS needs.
fn written_at(default_bytes: c_int) -> usize {
    usize::try_from(default_bytes).expect("a size").next_multiple_of(align_of::<FileWrites>())
}

/// # Safety
/// [`open`] has opened `file`, and nothing else uses it now.
pub(crate) unsafe fn written<'a>(file: *mut ffi::sqlite3_file) -> &'a mut FileWrites {
    // SAFETY: `open` stored it there. SQLite has reserved the bytes, because the VFS asked for
    // them. SQLite aligns files to 8 bytes.
    unsafe {
        &mut *file.cast::<u8>().add(written_at((*default_vfs()).szOsFile)).cast::<FileWrites>()
    }
}

/// # Safety
/// [`open`] has opened `file`.
unsafe fn original(file: *mut ffi::sqlite3_file) -> &'static ffi::sqlite3_io_methods {
    // SAFETY: `open` gave the file a `Watched`, which begins with the methods and is never freed.
    unsafe { (*(*file).pMethods.cast::<Watched>()).original }
}

unsafe extern "C" fn open(
    _vfs: *mut ffi::sqlite3_vfs,
    name: ffi::sqlite3_filename,
    file: *mut ffi::sqlite3_file,
    flags: c_int,
    flags_out: *mut c_int,
) -> c_int {
    let default = default_vfs();
    // SAFETY: the arguments come from SQLite. The default VFS was found and has the method (checked
    // at registration). The methods of a file that it opened are static. It is the checking VFS,
    // which gives each named database and WAL a handle.
    unsafe {
        let method = (*default).xOpen.expect("asserted at registration");
        let rc = method(default, name, file, flags, flags_out);
        if let Some(methods) = (*file).pMethods.as_ref() {
            (*file).pMethods = &watched(methods).methods;
            let storage =
                file.cast::<u8>().add(written_at((*default).szOsFile)).cast::<FileWrites>();
            let is_database = flags & ffi::SQLITE_OPEN_MAIN_DB != 0;
            let is_wal = flags & ffi::SQLITE_OPEN_WAL != 0;
            let mut written = FileWrites::UNWATCHED;
            if rc == ffi::SQLITE_OK && !name.is_null() && (is_database || is_wal) {
                written.descriptor = crate::checksums::vfs::handle(file).descriptor;
            }
            written.is_database = is_database;
            // SQLite names only the files that it will open again.
            written.is_temporary = name.is_null();
            written.is_subjournal = flags & ffi::SQLITE_OPEN_SUBJOURNAL != 0;
            storage.write(written);
        }
        record_failure(rc)
    }
}

unsafe extern "C" fn close(file: *mut ffi::sqlite3_file) -> c_int {
    // SAFETY: as in `write`.
    unsafe {
        resize_temporary(written(file), 0);
        let is_temporary = mem::replace(written(file), FileWrites::UNWATCHED).is_temporary;
        let rc = original(file).xClose.expect("it was replaced")(file);
        if is_temporary {
            disk_space::note_close();
        }
        rc
    }
}

/// A function that writes bytes at an offset of `file`. Its error is SQLite's code.
///
/// # Safety
/// `methods` are those that `file` was opened with, and it stays open while the function is used.
pub(crate) unsafe fn write_through(
    methods: &'static ffi::sqlite3_io_methods,
    file: *mut ffi::sqlite3_file,
) -> impl Fn(u64, &[u8]) -> Result<(), c_int> {
    move |offset, bytes| {
        let write = methods.xWrite.expect("every file has this method");
        // SAFETY: the file is open, and the buffer has this size.
        match unsafe { write(file, bytes.as_ptr().cast(), bytes.len() as c_int, offset as i64) } {
            ffi::SQLITE_OK => Ok(()),
            rc => Err(rc),
        }
    }
}

/// Gives SQLite's code for what `act` does with the window of a file.
///
/// # Safety
/// [`open`] has opened `file`, and nothing else uses it now.
unsafe fn with_window(
    file: *mut ffi::sqlite3_file,
    act: impl FnOnce(&mut Window, Write) -> Result<(), c_int>,
) -> c_int {
    // SAFETY: see above.
    let write = unsafe { write_through(original(file), file) };
    // SAFETY: see above.
    act(&mut unsafe { written(file) }.window, &write).err().unwrap_or(ffi::SQLITE_OK)
}

unsafe extern "C" fn read(
    file: *mut ffi::sqlite3_file,
    data: *mut c_void,
    bytes: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: as in `write`. The buffer has this size.
    record_failure(unsafe {
        let pass = || original(file).xRead.expect("it was replaced")(file, data, bytes, offset);
        if !written(file).is_subjournal {
            return record_failure(pass());
        }
        let mut is_done = false;
        let rc = with_window(file, |window, write| {
            if let Some(found) = window.read(offset as u64, bytes as usize, write)? {
                ptr::copy_nonoverlapping(found.as_ptr(), data.cast(), found.len());
                is_done = true;
            }
            Ok(())
        });
        if is_done || rc != ffi::SQLITE_OK { rc } else { pass() }
    })
}

unsafe extern "C" fn write(
    file: *mut ffi::sqlite3_file,
    data: *const c_void,
    bytes: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: SQLite calls this on an open file of ours that no other thread uses. `watched` has
    // only replaced methods that existed.
    unsafe {
        let content = slice::from_raw_parts(data.cast(), bytes as usize);
        let mut due = Some(bytes);
        if !written(file).is_database {
            due = bytes_for_writeback(offset as u64, bytes);
            count_write(written(file), offset as u64, bytes as u64);
            if !disk_space::admit_write(written(file), offset as u64, content) {
                return record_failure(ffi::SQLITE_FULL);
            }
        }
        let rc = match written(file).is_subjournal {
            true => with_window(file, |window, write| window.write(offset as u64, content, write)),
            false => original(file).xWrite.expect("it was replaced")(file, data, bytes, offset),
        };
        if rc == ffi::SQLITE_FULL && written(file).is_temporary {
            TEMPORARY_FULL.set(true);
            disk_space::note_refusal(true);
        }
        let is_refused = |bytes| written(file).add(offset, bytes).is_err();
        record_failure(match rc == ffi::SQLITE_OK && due.is_some_and(is_refused) {
            true => ffi::SQLITE_IOERR_WRITE,
            false => rc,
        })
    }
}

unsafe extern "C" fn truncate(file: *mut ffi::sqlite3_file, bytes: i64) -> c_int {
    // SAFETY: as in `write`.
    unsafe {
        if let rc @ 1.. = with_window(file, Window::flush) {
            return record_failure(rc);
        }
        let written = written(file);
        resize_temporary(written, written.temporary_bytes.min(bytes as u64));
        let is_database = written.is_database;
        let rc = original(file).xTruncate.expect("it was replaced")(file, bytes);
        if is_database {
            disk_space::TRUNCATIONS.fetch_add(1, Ordering::Relaxed);
        }
        record_failure(rc)
    }
}

unsafe extern "C" fn sync(file: *mut ffi::sqlite3_file, flags: c_int) -> c_int {
    #[cfg(any(test, feature = "testing"))]
    HAS_SYNCED.set(true);
    // SAFETY: as in `write`.
    record_failure(unsafe { original(file).xSync.expect("it was replaced")(file, flags) })
}

unsafe extern "C" fn file_size(file: *mut ffi::sqlite3_file, bytes: *mut i64) -> c_int {
    // SAFETY: as in `write`.
    record_failure(unsafe {
        match with_window(file, Window::flush) {
            ffi::SQLITE_OK => original(file).xFileSize.expect("it was replaced")(file, bytes),
            rc => rc,
        }
    })
}

unsafe extern "C" fn lock(file: *mut ffi::sqlite3_file, level: c_int) -> c_int {
    // SAFETY: as in `write`.
    let rc = unsafe { original(file).xLock.expect("it was replaced")(file, level) };
    record_failure(record_lock(rc))
}

unsafe extern "C" fn shm_map(
    file: *mut ffi::sqlite3_file,
    region: c_int,
    bytes: c_int,
    extend: c_int,
    memory: *mut *mut c_void,
) -> c_int {
    // SAFETY: as in `write`.
    record_failure(unsafe {
        original(file).xShmMap.expect("it was replaced")(file, region, bytes, extend, memory)
    })
}

unsafe extern "C" fn shm_lock(
    file: *mut ffi::sqlite3_file,
    offset: c_int,
    count: c_int,
    flags: c_int,
) -> c_int {
    // SAFETY: as in `write`.
    let rc =
        unsafe { original(file).xShmLock.expect("it was replaced")(file, offset, count, flags) };
    record_failure(if flags & ffi::SQLITE_SHM_LOCK != 0 { record_lock(rc) } else { rc })
}

/// This may enlarge the file, because SQLite announces its size here.
unsafe extern "C" fn file_control(
    file: *mut ffi::sqlite3_file,
    operation: c_int,
    argument: *mut c_void,
) -> c_int {
    // SAFETY: as in `write`.
    record_failure(unsafe {
        original(file).xFileControl.expect("it was replaced")(file, operation, argument)
    })
}

pub(crate) fn now_julian_ms() -> Option<i64> {
    let (clock, _) = REGISTERED.get()?;
    clock().map(|us| us.div_euclid(1000).saturating_add(UNIX_EPOCH_JULIAN_MS))
}

unsafe extern "C" fn current_time_int64(_vfs: *mut ffi::sqlite3_vfs, out: *mut i64) -> c_int {
    // SAFETY: `out` can be written. The default VFS has this method (checked at registration).
    unsafe {
        if let Some(now) = now_julian_ms() {
            *out = now;
            return ffi::SQLITE_OK;
        }
        let default = default_vfs();
        let method = (*default).xCurrentTimeInt64.expect("asserted at registration");
        method(default, out)
    }
}

unsafe extern "C" fn current_time(_vfs: *mut ffi::sqlite3_vfs, out: *mut f64) -> c_int {
    let mut ms = 0;
    // SAFETY: both pointers can be written.
    unsafe {
        let rc = current_time_int64(ptr::null_mut(), &mut ms);
        *out = ms as f64 / MS_PER_DAY;
        rc
    }
}

/// Hides the time zone of the machine from SQLite, because it must not influence the data. The
/// modifier `localtime` then means UTC, unless the connection has a zone of its own.
pub fn localtime_is_utc() {
    type LocalTime = unsafe extern "C" fn(*const c_void, *mut c_void) -> c_int;
    const USE_ALTERNATIVE: c_int = 2;
    // SAFETY: this control takes an int and a function of this type, and stores both.
    unsafe {
        ffi::sqlite3_test_control(
            ffi::SQLITE_TESTCTRL_LOCALTIME_FAULT,
            USE_ALTERNATIVE,
            utc as LocalTime,
        );
    }
}

unsafe extern "C" fn utc(time: *const c_void, broken_down: *mut c_void) -> c_int {
    unsafe extern "C" {
        // From the C library. Both arguments are passed on as SQLite made them (time_t, struct tm).
        fn gmtime_r(time: *const c_void, broken_down: *mut c_void) -> *mut c_void;
    }
    // SAFETY: SQLite passes a valid time_t and a struct tm to fill.
    c_int::from(unsafe { gmtime_r(time, broken_down) }.is_null())
}

const _: () = assert!(mem::size_of::<fn()>() == mem::size_of::<*mut c_void>());

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_that_spills_again_is_written_back_with_its_commit() {
        let mut wal = FileWrites::UNWATCHED;
        forget_occupied();
        assert_eq!(bytes_for_writeback(32, 24), Some(24));
        count_write(&mut wal, 32, 24);
        assert_eq!(bytes_for_writeback(56, 4096), Some(4096));
        count_write(&mut wal, 56, 4096);
        assert_eq!(bytes_for_writeback(56, 4096), None);
        assert_eq!(bytes_for_writeback(32, 24), Some(4096));
    }

    /// Every write to `/dev/full` fails with ENOSPC.
    #[test]
    fn only_failures_of_the_disk_are_recorded() {
        register_clock_vfs(|| None);
        forget_disk_failure();
        // SAFETY: the VFS is registered. The buffer has the size and the alignment that the VFS
        // needs. The file is closed at the end.
        unsafe {
            let vfs = ffi::sqlite3_vfs_find(crate::vfs_name().as_ptr());
            let mut storage = vec![0u64; (*vfs).szOsFile as usize / 8 + 1];
            let file = storage.as_mut_ptr().cast::<ffi::sqlite3_file>();
            let flags = ffi::SQLITE_OPEN_READWRITE | ffi::SQLITE_OPEN_TEMP_DB;
            assert_eq!(
                (*vfs).xOpen.unwrap()(vfs, c"/dev/full".as_ptr(), file, flags, ptr::null_mut()),
                ffi::SQLITE_OK
            );
            let methods = *(*file).pMethods;
            assert!(methods.iVersion >= 3 && methods.xFetch.is_some(), "nothing is lost");
            assert_eq!(
                methods.xFileControl.unwrap()(file, 12345, ptr::null_mut()),
                ffi::SQLITE_NOTFOUND
            );
            assert!(!disk_failed());
            assert_eq!(methods.xWrite.unwrap()(file, c"x".as_ptr().cast(), 1, 0), ffi::SQLITE_FULL);
            assert!(disk_failed());
            assert_eq!(methods.xClose.unwrap()(file), ffi::SQLITE_OK);
        }
        forget_disk_failure();
        assert!(!disk_failed());
    }
}
