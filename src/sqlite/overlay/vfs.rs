//! The VFS through which SQLite reaches overlays.
//!
//! It serves the database of an overlay, its rollback journal, and temporary files. All others
//! (such as the one that `VACUUM INTO` creates) go to the default VFS.

use super::content::{Content, FileId};
use crate::SqliteError;
use crate::files::vfs::{DefaultVfs, now_julian_ms, register_changed};
use crate::scoped::Scoped;
use parking_lot::Mutex;
use rusqlite::ffi;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::{CStr, c_char, c_int, c_void};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::{mem, ptr, slice};

const VFS_NAME: &CStr = c"ferrolite-overlay";
/// The names of overlays begin with this. No such path exists.
const NAME_PREFIX: &str = "/ferrolite-overlay-";

/// All existing overlays by number. A VFS can only find files by name.
static OPEN: Mutex<BTreeMap<u64, Arc<Mutex<Content>>>> = Mutex::new(BTreeMap::new());

thread_local! {
    /// The overlay that gets the files without a name. SQLite does not say whose they are.
    static OWNER: RefCell<Option<u64>> = const { RefCell::new(None) };
}

/// SQLite finds an overlay under it, until the overlay is dropped.
pub(super) struct Name(u64);

impl Name {
    pub fn register(content: &Arc<Mutex<Content>>) -> Name {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        OPEN.lock().insert(number, Arc::clone(content));
        Name(number)
    }

    pub fn path(&self) -> String {
        format!("{NAME_PREFIX}{}", self.0)
    }

    pub fn with_temporary_files<T>(&self, work: impl FnOnce() -> T) -> T {
        let _owner = Scoped::set(&OWNER, Some(self.0));
        work()
    }
}

impl Drop for super::Overlay {
    fn drop(&mut self) {
        let content = OPEN.lock().remove(&self.name.0);
        drop(content);
    }
}

/// The number of the overlay whose database, journal or WAL has this name.
///
/// # Safety
/// `name` ends with NUL.
unsafe fn number_of(name: *const c_char) -> Option<u64> {
    // SAFETY: see above.
    let name = unsafe { CStr::from_ptr(name) }.to_str().ok()?;
    name.strip_prefix(NAME_PREFIX)?.split('-').next()?.parse().ok()
}

/// What SQLite holds for an open file.
#[repr(C)]
struct File {
    /// SQLite needs this to be the first field.
    base: ffi::sqlite3_file,
    content: Arc<Mutex<Content>>,
    id: FileId,
}

static DEFAULT: OnceLock<DefaultVfs> = OnceLock::new();

/// Registers the VFS if that has not been done, and gives its name.
pub(super) fn register() -> &'static CStr {
    DEFAULT.get_or_init(|| {
        register_changed(None, VFS_NAME, |ours| {
            let knows_paths =
                ours.xFullPathname.is_some() && ours.xAccess.is_some() && ours.xDelete.is_some();
            assert!(knows_paths, "the default VFS knows paths");
            let bytes = c_int::try_from(mem::size_of::<File>()).expect("a few words");
            ours.szOsFile = ours.szOsFile.max(bytes);
            ours.xOpen = Some(open);
            ours.xAccess = Some(access);
            ours.xDelete = Some(delete);
            ours.xCurrentTimeInt64 = Some(current_time);
            ours.xFullPathname = Some(full_pathname);
        })
    });
    VFS_NAME
}

fn default_vfs() -> *mut ffi::sqlite3_vfs {
    DEFAULT.get().expect("it was found before ours was registered").0
}

/// The clock of the database, as on the connection that applies entries.
unsafe extern "C" fn current_time(_vfs: *mut ffi::sqlite3_vfs, out: *mut i64) -> c_int {
    // SAFETY: `out` can be written. The default VFS was found before ours was registered.
    unsafe {
        let Some(now) = now_julian_ms() else {
            let method = (*default_vfs()).xCurrentTimeInt64.expect("the default VFS has a clock");
            return method(default_vfs(), out);
        };
        *out = now;
    }
    ffi::SQLITE_OK
}

static METHODS: ffi::sqlite3_io_methods = ffi::sqlite3_io_methods {
    iVersion: 1,
    xClose: Some(close),
    xRead: Some(read),
    xWrite: Some(write),
    xTruncate: Some(truncate),
    xSync: Some(sync),
    xFileSize: Some(file_size),
    xLock: Some(lock),
    xUnlock: Some(lock),
    xCheckReservedLock: Some(check_reserved_lock),
    xFileControl: Some(file_control),
    xSectorSize: Some(sector_size),
    xDeviceCharacteristics: Some(device_characteristics),
    xShmMap: None,
    xShmLock: None,
    xShmBarrier: None,
    xShmUnmap: None,
    xFetch: None,
    xUnfetch: None,
};

unsafe extern "C" fn open(
    _vfs: *mut ffi::sqlite3_vfs,
    name: ffi::sqlite3_filename,
    file: *mut ffi::sqlite3_file,
    flags: c_int,
    flags_out: *mut c_int,
) -> c_int {
    // SAFETY: the arguments come from SQLite: a name that is NULL or ends with NUL, and `szOsFile`
    // bytes for the file. The default VFS was found and has the method (checked at registration).
    unsafe {
        let number =
            if name.is_null() { OWNER.with_borrow(|owner| *owner) } else { number_of(name) };
        let Some(content) = number.and_then(|number| OPEN.lock().get(&number).cloned()) else {
            let method = (*default_vfs()).xOpen.expect("asserted at registration");
            return method(default_vfs(), name, file, flags, flags_out);
        };
        let is_database = !name.is_null() && flags & ffi::SQLITE_OPEN_MAIN_DB != 0;
        let is_main_journal = flags & ffi::SQLITE_OPEN_MAIN_JOURNAL != 0;
        let id = match is_database {
            true => FileId::Database,
            false => content.lock().open_temporary(is_main_journal),
        };
        let base = ffi::sqlite3_file { pMethods: &METHODS };
        file.cast::<File>().write(File { base, content, id });
        if !flags_out.is_null() {
            *flags_out = flags;
        }
        ffi::SQLITE_OK
    }
}

/// SQLite asks whether a journal was left behind. Ours end when they are closed.
unsafe extern "C" fn access(
    _vfs: *mut ffi::sqlite3_vfs,
    name: *const c_char,
    flags: c_int,
    out: *mut c_int,
) -> c_int {
    // SAFETY: `name` ends with NUL, and `out` can be written. The default VFS has the method.
    unsafe {
        if number_of(name).is_none() {
            let method = (*default_vfs()).xAccess.expect("asserted at registration");
            return method(default_vfs(), name, flags, out);
        }
        *out = 0;
    }
    ffi::SQLITE_OK
}

unsafe extern "C" fn delete(
    _vfs: *mut ffi::sqlite3_vfs,
    name: *const c_char,
    syncs_dir: c_int,
) -> c_int {
    // SAFETY: `name` ends with NUL. The default VFS has the method.
    unsafe {
        if number_of(name).is_some() {
            return ffi::SQLITE_OK;
        }
        (*default_vfs()).xDelete.expect("asserted at registration")(default_vfs(), name, syncs_dir)
    }
}

unsafe extern "C" fn full_pathname(
    _vfs: *mut ffi::sqlite3_vfs,
    name: *const c_char,
    out_bytes: c_int,
    out: *mut c_char,
) -> c_int {
    // SAFETY: `name` ends with NUL, and `out` has `out_bytes`. The default VFS has the method.
    unsafe {
        if number_of(name).is_none() {
            let method = (*default_vfs()).xFullPathname.expect("asserted at registration");
            return method(default_vfs(), name, out_bytes, out);
        }
        let bytes = CStr::from_ptr(name).to_bytes_with_nul();
        if bytes.len() > usize::try_from(out_bytes).unwrap_or(0) {
            return ffi::SQLITE_CANTOPEN;
        }
        ptr::copy_nonoverlapping(bytes.as_ptr(), out.cast(), bytes.len());
        ffi::SQLITE_OK
    }
}

/// Runs an operation on a file, and gives its result code. `failed` is the code of an I/O error.
///
/// # Safety
/// [`open`] has opened `file`, and it is not closed.
unsafe fn operate(
    file: *mut ffi::sqlite3_file,
    failed: c_int,
    operation: impl FnOnce(&mut Content, FileId) -> Result<c_int, SqliteError>,
) -> c_int {
    // SAFETY: see above.
    let file = unsafe { &*file.cast::<File>() };
    let mut content = file.content.lock();
    if content.is_discarded {
        return failed;
    }
    match operation(&mut content, file.id) {
        Ok(code) => code,
        Err(error) if error.code == ffi::SQLITE_FULL => error.code,
        Err(_) => failed,
    }
}

unsafe extern "C" fn close(file: *mut ffi::sqlite3_file) -> c_int {
    // SAFETY: `open` has written it, and SQLite closes a file once.
    let File { content, id, .. } = unsafe { file.cast::<File>().read() };
    content.lock().close(id);
    ffi::SQLITE_OK
}

unsafe extern "C" fn read(
    file: *mut ffi::sqlite3_file,
    out: *mut c_void,
    bytes: c_int,
    offset: i64,
) -> c_int {
    let length = usize::try_from(bytes).expect("SQLite reads no negative number of bytes");
    let offset = u64::try_from(offset).expect("SQLite reads at no negative offset");
    // SAFETY: this is one of our files, and `out` has this number of bytes.
    unsafe {
        let out = slice::from_raw_parts_mut(out.cast::<u8>(), length);
        operate(file, ffi::SQLITE_IOERR_READ, |content, id| {
            content.read(id, offset, out)?;
            let is_short = offset + length as u64 > content.len(id);
            Ok(if is_short { ffi::SQLITE_IOERR_SHORT_READ } else { ffi::SQLITE_OK })
        })
    }
}

unsafe extern "C" fn write(
    file: *mut ffi::sqlite3_file,
    data: *const c_void,
    bytes: c_int,
    offset: i64,
) -> c_int {
    let length = usize::try_from(bytes).expect("SQLite writes no negative number of bytes");
    let offset = u64::try_from(offset).expect("SQLite writes at no negative offset");
    // SAFETY: this is one of our files, and `data` has this number of bytes.
    unsafe {
        let data = slice::from_raw_parts(data.cast::<u8>(), length);
        operate(file, ffi::SQLITE_IOERR_WRITE, |content, id| {
            content.write(id, offset, data).map(|()| ffi::SQLITE_OK)
        })
    }
}

unsafe extern "C" fn truncate(file: *mut ffi::sqlite3_file, bytes: i64) -> c_int {
    // SAFETY: this is one of our files.
    unsafe {
        operate(file, ffi::SQLITE_IOERR_TRUNCATE, |content, id| {
            content.truncate(id, u64::try_from(bytes).unwrap_or(0)).map(|()| ffi::SQLITE_OK)
        })
    }
}

unsafe extern "C" fn file_size(file: *mut ffi::sqlite3_file, out: *mut i64) -> c_int {
    // SAFETY: this is one of our files, and `out` can be written.
    unsafe {
        operate(file, ffi::SQLITE_IOERR_FSTAT, |content, id| {
            *out = content.len(id).cast_signed();
            Ok(ffi::SQLITE_OK)
        })
    }
}

unsafe extern "C" fn sync(_file: *mut ffi::sqlite3_file, _flags: c_int) -> c_int {
    ffi::SQLITE_OK
}

/// Locks are not needed: no other connection uses the file.
unsafe extern "C" fn lock(_file: *mut ffi::sqlite3_file, _level: c_int) -> c_int {
    ffi::SQLITE_OK
}

unsafe extern "C" fn check_reserved_lock(_file: *mut ffi::sqlite3_file, out: *mut c_int) -> c_int {
    // SAFETY: `out` is valid for writing.
    unsafe { *out = 0 };
    ffi::SQLITE_OK
}

/// With this file control, a rollback asks for a page of the source. See `transactions.c`.
const READ_ORIGINAL: c_int = 1000;

#[repr(C)]
struct ReadOriginal {
    page: u32,
    out: *mut u8,
    bytes: usize,
}

unsafe extern "C" fn file_control(
    file: *mut ffi::sqlite3_file,
    operation: c_int,
    argument: *mut c_void,
) -> c_int {
    if operation != READ_ORIGINAL {
        return ffi::SQLITE_NOTFOUND;
    }
    // SAFETY: this is one of our files. The operation has this argument, with a valid buffer.
    unsafe {
        let ReadOriginal { page, out, bytes } = argument.cast::<ReadOriginal>().read();
        operate(file, ffi::SQLITE_IOERR_READ, |content, _| {
            let read = content.read_original(page, slice::from_raw_parts_mut(out, bytes));
            // Nothing may go on after half of a rollback.
            content.is_discarded = read.is_err();
            read.map(|()| ffi::SQLITE_OK)
        })
    }
}

/// The header of a journal takes one sector.
unsafe extern "C" fn sector_size(_file: *mut ffi::sqlite3_file) -> c_int {
    512
}

unsafe extern "C" fn device_characteristics(_file: *mut ffi::sqlite3_file) -> c_int {
    0
}
