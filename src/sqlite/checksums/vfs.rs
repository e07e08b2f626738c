//! The default VFS with page checksums. Readers use it as it is, and the writer's VFS builds on it.
//!
//! It acts only on connections that share the index of a WAL.

use super::cached_reads::{CacheUse, page_in_database};
use super::review::Trust;
use super::{Finding, PageChecksums, Place, Read, appends, wal_file};
use crate::files::vfs::{DefaultVfs, register_changed, write_through};
use crate::wal::index::{Block, Header, Index};
use parking_lot::Mutex;
use rusqlite::ffi::{self, sqlite3_file, sqlite3_io_methods};
use rustix::fd::BorrowedFd;
use rustix::fs::{Advice, fadvise};
use std::cell::{Cell, RefCell};
use std::ffi::{CStr, OsStr, c_char, c_int, c_void};
use std::num::NonZeroU64;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::ptr::NonNull;
use std::sync::{Arc, OnceLock};
use std::{ptr, slice};

const NAME: &CStr = c"ferrolite-checksums";
/// SQLite's locks in the index.
const WRITE_LOCK: c_int = 0;
const CHECKPOINT_LOCK: c_int = 1;
const RECOVERY_LOCK: c_int = 2;
const FIRST_READ_LOCK: c_int = 3;
/// For what the index has misled. It is no verdict on a page.
const BAD_INDEX: c_int = ffi::SQLITE_IOERR_SHMMAP;
const HAS_IT: &str = "the default VFS has this method";

static DEFAULT: OnceLock<DefaultVfs> = OnceLock::new();

/// Registers the VFS once, and gives its name.
pub fn checking_vfs() -> &'static CStr {
    DEFAULT.get_or_init(|| {
        register_changed(None, NAME, |vfs| {
            vfs.szOsFile = (handle_at(vfs.szOsFile) + size_of::<Handle>()) as c_int;
            vfs.xOpen = Some(open);
            vfs.xDelete = Some(delete);
        })
    });
    NAME
}

fn default_vfs() -> *mut ffi::sqlite3_vfs {
    // `wait` is a call even when the value is there.
    DEFAULT.get().unwrap_or_else(|| DEFAULT.wait()).0
}

/// Follows the default VFS's own bytes in an open database or WAL.
pub(crate) struct Handle {
    original: &'static sqlite3_io_methods,
    pub checksums: Arc<PageChecksums>,
    /// The database file of the same connection. SQLite closes it after the WAL.
    database: *mut sqlite3_file,
    /// SQLite's own. Closing a second one would drop all locks of the process on the file.
    pub descriptor: Option<c_int>,
    is_wal: bool,
    pager: *mut c_void,
    /// The first block of the index, once it is mapped.
    mapped: Cell<*const Block>,
    has_write_lock: Cell<bool>,
    /// The offset of the last read from the WAL. A checkpoint writes that page next.
    last_frame: Cell<u64>,
    /// SQLite reads frames to find out which are valid.
    is_recovering: Cell<bool>,
    /// The error of a read in the write transaction, which then must not commit, even if SQLite has
    /// passed over the error, as it does for statistics and in `integrity_check`.
    failure: Cell<Option<c_int>>,
    pub cache_use: CacheUse,
    appends: RefCell<appends::Appends>,
}

impl Handle {
    pub fn index(&self) -> Option<Index<'_>> {
        // SAFETY: the database is open, and has its index mapped if it says so.
        unsafe {
            let first = handle(self.database).mapped.get();
            (!first.is_null()).then(|| Index::of(self.database, first))
        }
    }

    pub fn snapshot(&self) -> Option<Header> {
        // SAFETY: the pager outlives its files, and only this thread uses it.
        unsafe { ferrolite_wal_header(self.pager).as_ref().copied() }
    }

    /// `None`: reads are not verified now.
    fn place(&self, offset: i64) -> Option<(Place, Index<'_>)> {
        // SAFETY: the database is open for as long as its WAL.
        let is_recovering = unsafe { handle(self.database) }.is_recovering.get();
        if is_recovering {
            return None;
        }
        let index = self.index()?;
        Some((
            Place { is_wal: self.is_wal, offset: offset as u64, snapshot: self.snapshot()? },
            index,
        ))
    }

    /// Reads a page of the database file. This must be its handle.
    pub(super) fn read_unverified(&self, page: u32, out: &mut [u8]) -> bool {
        let bytes = out.len() as c_int;
        let at = i64::from(page - 1) * out.len() as i64;
        let read = self.original.xRead.expect(HAS_IT);
        // SAFETY: the file is open, and the buffer has this size.
        unsafe { read(self.database, out.as_mut_ptr().cast(), bytes, at) == ffi::SQLITE_OK }
    }

    /// Whether the index may be used. This must be the handle of the database file.
    pub fn is_index_sound(&self) -> bool {
        self.review() == Trust::Sound
    }

    /// A suspect index is left so that SQLite rebuilds it when it next reads the header.
    fn review(&self) -> Trust {
        let Some(index) = self.index() else { return Trust::Sound };
        let trust = self.checksums.review(self, &index);
        let lock = |action| {
            let lock = self.original.xShmLock;
            let flags = action | ffi::SQLITE_SHM_EXCLUSIVE;
            // SAFETY: the file is open and has an index.
            unsafe { lock.expect(HAS_IT)(self.database, WRITE_LOCK, 1, flags) == ffi::SQLITE_OK }
        };
        if trust == Trust::Suspect && !self.has_write_lock.get() && lock(ffi::SQLITE_SHM_LOCK) {
            if self.checksums.review(self, &index) == Trust::Suspect {
                index.invalidate();
            }
            lock(ffi::SQLITE_SHM_UNLOCK);
        }
        trust
    }

    pub fn file(&self) -> Option<BorrowedFd<'_>> {
        // SAFETY: the file is open.
        self.descriptor.map(|descriptor| unsafe { BorrowedFd::borrow_raw(descriptor) })
    }

    /// Asks the kernel to read these bytes from the disk next time. 0 bytes: all that follow.
    pub fn evict(&self, offset: u64, bytes: u64) {
        if let Some(file) = self.file() {
            let _ = fadvise(file, offset, NonZeroU64::new(bytes), Advice::DontNeed);
        }
    }
}

// See `additions.c`.
unsafe extern "C" {
    fn ferrolite_descriptor(file: *mut sqlite3_file) -> c_int;
    fn ferrolite_pager_of(name: ffi::sqlite3_filename) -> *mut c_void;
    fn ferrolite_wal_header(pager: *mut c_void) -> *const Header;
}

fn handle_at(default_bytes: c_int) -> usize {
    (default_bytes as usize).next_multiple_of(align_of::<Handle>())
}

/// # Safety
/// SQLite has allocated `file` for this VFS, or for one that builds on it.
unsafe fn storage(file: *mut sqlite3_file) -> *mut Handle {
    // SAFETY: the VFS has asked for these bytes. SQLite aligns files to 8 bytes.
    unsafe { file.byte_add(handle_at((*default_vfs()).szOsFile)).cast() }
}

/// # Safety
/// `file` is a database or a WAL that this VFS has opened, and no other thread uses it.
pub(crate) unsafe fn handle<'a>(file: *mut sqlite3_file) -> &'a Handle {
    // SAFETY: `open` has stored it.
    unsafe { &*storage(file) }
}

/// Our methods for one of the few tables of methods that the default VFS has.
fn methods_for(original: &'static sqlite3_io_methods) -> &'static sqlite3_io_methods {
    static MADE: Mutex<Vec<[&sqlite3_io_methods; 2]>> = Mutex::new(Vec::new());
    let mut made = MADE.lock();
    if let Some([_, ours]) = made.iter().find(|[theirs, _]| ptr::eq(*theirs, original)) {
        return ours;
    }
    let ours = &*Box::leak(Box::new(sqlite3_io_methods {
        xClose: Some(close),
        xRead: Some(read),
        xWrite: Some(write),
        xTruncate: Some(truncate),
        xFileSize: Some(file_size),
        xFileControl: Some(control),
        xFetch: Some(fetch),
        xUnfetch: Some(unfetch),
        xDeviceCharacteristics: Some(characteristics),
        xShmMap: original.xShmMap.map(|_| shm_map as _),
        xShmLock: original.xShmLock.map(|_| shm_lock as _),
        xShmUnmap: original.xShmUnmap.map(|_| shm_unmap as _),
        ..*original
    }));
    made.push([original, ours]);
    ours
}

unsafe extern "C" fn open(
    _vfs: *mut ffi::sqlite3_vfs,
    name: ffi::sqlite3_filename,
    file: *mut sqlite3_file,
    flags: c_int,
    flags_out: *mut c_int,
) -> c_int {
    let default = default_vfs();
    let is_wal = flags & ffi::SQLITE_OPEN_WAL != 0;
    // SAFETY: the arguments come from SQLite, which opens a WAL with the VFS of its database. The
    // methods of the default VFS are static.
    unsafe {
        let rc = (*default).xOpen.expect(HAS_IT)(default, name, file, flags, flags_out);
        let is_checked = is_wal || flags & ffi::SQLITE_OPEN_MAIN_DB != 0;
        if rc != ffi::SQLITE_OK || name.is_null() || !is_checked {
            return rc;
        }
        let database = if is_wal { ffi::sqlite3_database_file_object(name) } else { file };
        let path = Path::new(OsStr::from_bytes(CStr::from_ptr(name).to_bytes()));
        let original = &*(*file).pMethods;
        storage(file).write(Handle {
            original,
            checksums: match is_wal {
                true => Arc::clone(&handle(database).checksums),
                false => PageChecksums::open(path, flags & ffi::SQLITE_OPEN_READWRITE != 0),
            },
            database,
            descriptor: Some(ferrolite_descriptor(file)).filter(|it| *it >= 0),
            is_wal,
            pager: ferrolite_pager_of(name),
            mapped: Cell::new(ptr::null()),
            has_write_lock: Cell::new(false),
            last_frame: Cell::new(0),
            is_recovering: Cell::new(false),
            failure: Cell::new(None),
            cache_use: CacheUse::default(),
            appends: RefCell::default(),
        });
        (*file).pMethods = methods_for(original);
        rc
    }
}

/// The last connection deletes the WAL, under an exclusive lock on the database.
unsafe extern "C" fn delete(
    _vfs: *mut ffi::sqlite3_vfs,
    name: *const c_char,
    sync: c_int,
) -> c_int {
    // SAFETY: SQLite passes a C string.
    let database = unsafe { CStr::from_ptr(name) }.to_bytes().strip_suffix(b"-wal");
    let checksums =
        database.and_then(|path| PageChecksums::find(Path::new(OsStr::from_bytes(path))));
    // With a suspect index, the last checkpoint may have left out frames.
    let is_kept = |checksums: Arc<PageChecksums>| {
        checksums.shared.read().trust != Trust::Sound || checksums.empty_wal().unwrap_or(false)
    };
    if checksums.is_some_and(is_kept) {
        return ffi::SQLITE_OK;
    }
    // SAFETY: the arguments come from SQLite.
    unsafe { (*default_vfs()).xDelete.expect(HAS_IT)(default_vfs(), name, sync) }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: SQLite closes a file once, and does not use it afterwards.
    unsafe { storage(file).read().original.xClose.expect(HAS_IT)(file) }
}

/// Lets `act` write the frames that are gathered for a WAL. They may be those of earlier
/// statements, so after a failure the transaction must not commit.
///
/// # Safety
/// `wal` is an open WAL of ours that no other thread uses.
unsafe fn with_appends(
    wal: *mut sqlite3_file,
    act: impl FnOnce(&mut appends::Appends, appends::Write) -> Result<(), c_int>,
) -> c_int {
    // SAFETY: see above. The database is open for as long as its WAL.
    let (this, database) = unsafe { (handle(wal), handle(handle(wal).database)) };
    // SAFETY: see above.
    let write = unsafe { write_through(this.original, wal) };
    let failure = act(&mut database.appends.borrow_mut(), &write).err();
    database.failure.set(database.failure.get().or(failure));
    failure.unwrap_or(ffi::SQLITE_OK)
}

unsafe extern "C" fn read(
    file: *mut sqlite3_file,
    data: *mut c_void,
    bytes: c_int,
    at: i64,
) -> c_int {
    // SAFETY: SQLite calls this on an open file of ours that no other thread uses.
    let (this, database) = unsafe { (handle(file), handle(handle(file).database)) };
    if this.is_wal && database.has_write_lock.get() {
        let end = at as u64 + bytes as u64;
        // SAFETY: as above.
        let rc = unsafe { with_appends(file, |appends, write| appends.flush_before(end, write)) };
        if rc != ffi::SQLITE_OK {
            return rc;
        }
    }
    // SAFETY: the arguments come from SQLite.
    let pass = || unsafe { this.original.xRead.expect(HAS_IT)(file, data, bytes, at) };
    let Some((place, index)) = this.place(at) else { return pass() };
    let user = &database.cache_use;
    let length = bytes as usize;
    if user.is_on()
        && let Some(page) = this.checksums.page_at(&place, length, &index)
        && let Some(content) = this.checksums.cached(page, length, || Some(place.snapshot), user)
    {
        // SAFETY: the page and the buffer have this size.
        unsafe { ptr::copy_nonoverlapping(content.as_ptr(), data.cast(), length) };
        user.unpin(content);
        return ffi::SQLITE_OK;
    }
    let mut is_repeated = false;
    let failure = loop {
        let rc = pass();
        if !matches!(rc, ffi::SQLITE_OK | ffi::SQLITE_IOERR_SHORT_READ) {
            return rc;
        }
        // SAFETY: the buffer has this size. A short read fills the rest with zeros.
        let content = unsafe { slice::from_raw_parts(data.cast(), bytes as usize) };
        let Some(read) = Read::of(place, content) else { return rc };
        match this.checksums.judge(&read, database, &index) {
            Finding::Accepted | Finding::Unknown(_) => {
                database.last_frame.set(if this.is_wal { at as u64 } else { 0 });
                if user.is_on() && rc == ffi::SQLITE_OK {
                    this.checksums.cache(&read, &index, content, user);
                }
                return rc;
            }
            Finding::Differs(_) if this.is_wal && super::KEEPS_DAMAGED_FRAMES.get() => {
                database.last_frame.set(at as u64);
                return rc;
            }
            _ if !is_repeated => this.evict(at as u64, bytes as u64),
            Finding::Misled => break BAD_INDEX,
            Finding::Differs(page) => {
                this.checksums.note_damage(page, this.is_wal);
                break ffi::SQLITE_IOERR_DATA;
            }
        }
        is_repeated = true;
    };
    database.failure.set(Some(failure));
    failure
}

/// SQLite's interface for mapped files lets it read a cached page without a copy. Our patch asks
/// for pages that are in the WAL too. If SQLite gets no address, it calls `read`.
unsafe extern "C" fn fetch(
    file: *mut sqlite3_file,
    at: i64,
    bytes: c_int,
    out: *mut *mut c_void,
) -> c_int {
    // SAFETY: as in `read`.
    let this = unsafe { handle(file) };
    let bytes = bytes as usize;
    let user = &this.cache_use;
    let page = page_in_database(at as u64, bytes);
    let snapshot = || Some(this.place(at)?.0.snapshot);
    let content =
        if user.is_on() { this.checksums.cached(page, bytes, snapshot, user) } else { None };
    // SAFETY: `out` can be written. SQLite never writes to a fetched page.
    unsafe { *out = content.map_or(ptr::null_mut(), |content| content.as_ptr().cast()) };
    ffi::SQLITE_OK
}

unsafe extern "C" fn unfetch(file: *mut sqlite3_file, _at: i64, address: *mut c_void) -> c_int {
    if let Some(content) = NonNull::new(address.cast()) {
        // SAFETY: as in `read`.
        unsafe { handle(file) }.cache_use.unpin(content);
    }
    ffi::SQLITE_OK
}

/// Where the cache would have a page, or NULL. `seeks.c` prefetches from there.
pub(crate) unsafe extern "C" fn guess_address(file: *mut sqlite3_file, page: u32) -> *const u8 {
    // SAFETY: as in `read`.
    unsafe { handle(file) }.checksums.cache.guess_address(page)
}

/// The file itself is never mapped, because its pages would not be verified.
unsafe extern "C" fn control(file: *mut sqlite3_file, what: c_int, argument: *mut c_void) -> c_int {
    // SAFETY: as in `read`. The argument of this operation is a size, which is also the result.
    unsafe {
        if what == ffi::SQLITE_FCNTL_MMAP_SIZE {
            argument.cast::<i64>().write(0);
            return ffi::SQLITE_OK;
        }
        handle(file).original.xFileControl.expect(HAS_IT)(file, what, argument)
    }
}

unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    data: *const c_void,
    bytes: c_int,
    at: i64,
) -> c_int {
    // SAFETY: as in `read`.
    let (this, content) =
        unsafe { (handle(file), slice::from_raw_parts(data.cast(), bytes as usize)) };
    // SAFETY: the database is open for as long as its WAL.
    let database = unsafe { handle(this.database) };
    if let Some(failure) = database.failure.get().filter(|_| this.is_wal) {
        return failure;
    }
    if this.is_wal && at == 0 {
        // A disk that fails or is full counts as for any file. Other errors only cost the sums.
        let header = wal_file::parse_header(content).map(|it| (it.salt, it.page_bytes));
        match this.checksums.save(header).map_err(|it| it.raw_os_error()) {
            Err(Some(libc::ENOSPC)) => return ffi::SQLITE_FULL,
            Err(Some(libc::EIO)) => return ffi::SQLITE_IOERR_WRITE,
            _ => {}
        }
    }
    if this.is_wal && !this.checksums.admit_write(at as u64, content, database) {
        return BAD_INDEX;
    }
    if this.is_wal && database.has_write_lock.get() {
        let page_bytes = this.snapshot().map_or(0, |header| header.page_bytes());
        // SAFETY: as in `read`.
        return unsafe {
            with_appends(file, |appends, write| {
                appends.write(at as u64, content, page_bytes, write)
            })
        };
    }
    // SAFETY: the arguments come from SQLite.
    let rc = unsafe { this.original.xWrite.expect(HAS_IT)(file, data, bytes, at) };
    if !this.is_wal && rc == ffi::SQLITE_OK && this.last_frame.get() > 0 {
        this.checksums.note_copy(this.last_frame.take(), (at / i64::from(bytes)) as u32 + 1);
    }
    rc
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, bytes: i64) -> c_int {
    // SAFETY: as in `read`.
    unsafe {
        let this = handle(file);
        if this.is_wal && bytes == 0 && this.checksums.empty_wal().unwrap_or(false) {
            return ffi::SQLITE_OK;
        }
        // A checkpoint takes the size from the index, at a close without any lock that is reviewed.
        if !this.is_wal && matches!(this.review(), Trust::Suspect | Trust::Lost) {
            return BAD_INDEX;
        }
        this.original.xTruncate.expect(HAS_IT)(file, bytes)
    }
}

/// SQLite takes a file without bytes for an empty database, and would read no page of it.
unsafe extern "C" fn file_size(file: *mut sqlite3_file, bytes: *mut i64) -> c_int {
    // SAFETY: as in `read`. On success the method has stored the size.
    unsafe {
        let this = handle(file);
        let rc = this.original.xFileSize.expect(HAS_IT)(file, bytes);
        if rc == ffi::SQLITE_OK && *bytes == 0 && !this.is_wal && this.checksums.is_loaded() {
            this.checksums.note_damage(1, false);
            return ffi::SQLITE_IOERR_DATA;
        }
        rc
    }
}

/// Only whole pages can be verified.
unsafe extern "C" fn characteristics(file: *mut sqlite3_file) -> c_int {
    // SAFETY: as in `read`.
    let all = unsafe { handle(file).original.xDeviceCharacteristics.expect(HAS_IT)(file) };
    all & !ffi::SQLITE_IOCAP_SUBPAGE_READ
}

unsafe extern "C" fn shm_map(
    file: *mut sqlite3_file,
    region: c_int,
    bytes: c_int,
    extend: c_int,
    memory: *mut *mut c_void,
) -> c_int {
    // SAFETY: as in `read`. The method has stored an address or NULL.
    unsafe {
        let rc = handle(file).original.xShmMap.expect(HAS_IT)(file, region, bytes, extend, memory);
        if rc == ffi::SQLITE_OK && region == 0 {
            handle(file).mapped.set((*memory).cast());
        }
        rc
    }
}

unsafe extern "C" fn shm_unmap(file: *mut sqlite3_file, delete: c_int) -> c_int {
    // SAFETY: as in `read`.
    let this = unsafe { handle(file) };
    if let Some(index) = this.index().filter(|_| delete != 0) {
        this.checksums.review(this, &index);
    }
    this.mapped.set(ptr::null());
    // SAFETY: the arguments come from SQLite.
    unsafe { this.original.xShmUnmap.expect(HAS_IT)(file, delete) }
}

unsafe extern "C" fn shm_lock(
    file: *mut sqlite3_file,
    first: c_int,
    count: c_int,
    flags: c_int,
) -> c_int {
    // SAFETY: as in `read`.
    let this = unsafe { handle(file) };
    // SAFETY: the arguments come from SQLite.
    let pass = || unsafe { this.original.xShmLock.expect(HAS_IT)(file, first, count, flags) };
    let is_exclusive = flags & ffi::SQLITE_SHM_EXCLUSIVE != 0;
    if flags & ffi::SQLITE_SHM_UNLOCK != 0 && !is_exclusive {
        this.cache_use.end_snapshot();
        return pass();
    }
    let Some(index) = this.index() else { return pass() };
    let exclusive = if is_exclusive { ((1 << count) - 1) << first } else { 0 };
    let has = |lock: c_int| exclusive & (1_u32 << lock) != 0;
    if flags & ffi::SQLITE_SHM_UNLOCK != 0 {
        if has(RECOVERY_LOCK) {
            this.is_recovering.set(false);
            this.checksums.end_recovery(&index);
        } else if has(WRITE_LOCK) {
            this.checksums.end_write(this, &index);
            this.has_write_lock.set(false);
            this.appends.borrow_mut().end_transaction();
        } else if has(CHECKPOINT_LOCK) {
            this.checksums.review(this, &index);
        }
        return pass();
    }
    // SQLite needs a reader's lock for a snapshot, a checkpoint and a restart of the WAL. It has
    // read the header by then, and begins anew if the lock is busy.
    if first >= FIRST_READ_LOCK && !this.is_recovering.get() {
        this.cache_use.begin_snapshot();
        match this.review() {
            Trust::Sound => {}
            Trust::Lost => return BAD_INDEX,
            // A writer cannot begin anew.
            _ if this.has_write_lock.get() && !is_exclusive => return BAD_INDEX,
            _ => return ffi::SQLITE_BUSY,
        }
    } else if (first, count) == (CHECKPOINT_LOCK, 1) {
        this.review();
    }
    let rc = pass();
    if rc == ffi::SQLITE_OK && has(WRITE_LOCK) {
        this.has_write_lock.set(true);
        this.failure.set(None);
    } else if rc == ffi::SQLITE_OK && has(RECOVERY_LOCK) {
        this.is_recovering.set(true);
        this.checksums.begin_recovery();
    }
    rc
}
