//! The page cache of the connection that applies the log. Its size differs between nodes, so
//! nothing that decides a write may notice it.
//!
//! - It is enlarged behind SQLite's back. `PRAGMA cache_size` stays the same on all nodes, and with
//!   it the memory of sorts and of VACUUM.
//! - Its pages do not count for the memory budget of a statement.
//! - [`changed_pages_exceed`] gives the same result whether pages have spilled or not.
//!
//! The same wrapper lets a long scan of a read bypass its cache: see `scanning`.

use super::files::vfs;
use super::{Connection, SqliteError, memory};
use rusqlite::ffi;
use std::cell::Cell;
use std::ffi::{c_int, c_uint};
use std::ptr;
use std::sync::OnceLock;

/// What SQLite allocates for a page besides its content, rounded up.
const PAGE_OVERHEAD_BYTES: usize = 288;

/// A scan that reads more pages than this fits into no cache of a reader.
const SCAN_PAGES_KEPT: u32 = 2048;

type Unpin = unsafe extern "C" fn(*mut ffi::sqlite3_pcache, *mut ffi::sqlite3_pcache_page, c_int);
type Resize = unsafe extern "C" fn(*mut ffi::sqlite3_pcache, c_int);
type Fetch =
    unsafe extern "C" fn(*mut ffi::sqlite3_pcache, c_uint, c_int) -> *mut ffi::sqlite3_pcache_page;

/// The methods of SQLite's own cache that ours call.
static INNER: OnceLock<(Resize, Fetch, Unpin)> = OnceLock::new();

thread_local! {
    /// The cache whose size SQLite has last set on this thread.
    static RESIZED: Cell<*mut ffi::sqlite3_pcache> = const { Cell::new(ptr::null_mut()) };
    /// How many more pages the scan on this thread may add to its cache.
    static SCAN: Cell<Option<u32>> = const { Cell::new(None) };
    static ENTERED: Cell<Option<PageCache>> = const { Cell::new(None) };
}

/// Wraps SQLite's page cache. To be called once, before SQLite is used. False: it was too late.
pub(crate) fn install() -> bool {
    // SAFETY: zeros are valid for all fields. The first option fills in such a struct, and the
    // second copies it. `INNER` is set before SQLite calls our functions.
    unsafe {
        let mut methods: ffi::sqlite3_pcache_methods2 = std::mem::zeroed();
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_GETPCACHE2, &raw mut methods);
        let (Some(a), Some(b), Some(c)) = (methods.xCachesize, methods.xFetch, methods.xUnpin)
        else {
            return false;
        };
        INNER.get_or_init(|| (a, b, c));
        methods.xUnpin = Some(unpin);
        methods.xCachesize = Some(resize);
        methods.xFetch = Some(fetch);
        ffi::sqlite3_config(ffi::SQLITE_CONFIG_PCACHE2, &raw mut methods) == ffi::SQLITE_OK
    }
}

fn inner() -> (Resize, Fetch, Unpin) {
    *INNER.get().expect("set at installation")
}

unsafe extern "C" fn resize(cache: *mut ffi::sqlite3_pcache, pages: c_int) {
    RESIZED.set(cache);
    // SAFETY: the call is passed on as SQLite made it.
    unsafe { inner().0(cache, pages) }
}

unsafe extern "C" fn fetch(
    cache: *mut ffi::sqlite3_pcache,
    page: c_uint,
    create: c_int,
) -> *mut ffi::sqlite3_pcache_page {
    let (_, inner, _) = inner();
    // SAFETY: as above. With 0, it only searches.
    unsafe {
        match inner(cache, page, 0) {
            found if !found.is_null() || create == 0 => found,
            _ if ENTERED.get().is_some_and(|entered| entered.cache == cache) => {
                memory::uncounted(|| inner(cache, page, create))
            }
            _ => {
                SCAN.set(SCAN.get().map(|left| left.saturating_sub(1)));
                inner(cache, page, create)
            }
        }
    }
}

unsafe extern "C" fn unpin(
    cache: *mut ffi::sqlite3_pcache,
    page: *mut ffi::sqlite3_pcache_page,
    discard: c_int,
) {
    // SAFETY: SQLite unpins only pages that it can read again, and a cache may always drop those.
    unsafe { inner().2(cache, page, discard | c_int::from(SCAN.get() == Some(0))) }
}

/// Runs work that reads each page once. If it is a client's read and outgrows the cache, each
/// further page is dropped after use. The next one then takes its memory, which the processor
/// still has in its own cache.
pub(crate) fn scanning<T>(work: impl FnOnce() -> T) -> T {
    SCAN.set(memory::is_read_running().then_some(SCAN_PAGES_KEPT));
    let result = work();
    SCAN.set(None);
    result
}

/// The cache of a connection's main database. It must be kept together with that connection.
#[derive(Clone, Copy)]
pub struct PageCache {
    db: *mut ffi::sqlite3,
    /// Only compared.
    cache: *mut ffi::sqlite3_pcache,
    bytes: u64,
}

// SAFETY: it moves between threads together with its connection.
unsafe impl Send for PageCache {}

impl PageCache {
    /// Gives the cache `bytes` bytes, while SQLite takes it for one of `nominal_kib`.
    pub fn resize(
        connection: &Connection,
        nominal_kib: u32,
        bytes: usize,
    ) -> Result<PageCache, SqliteError> {
        let page_bytes = connection.query_integer("PRAGMA page_size")?.unwrap_or_default();
        let pages = bytes / (page_bytes as usize + PAGE_OVERHEAD_BYTES);
        RESIZED.set(ptr::null_mut());
        connection.execute(&format!("PRAGMA main.cache_size = -{nominal_kib}"))?;
        let cache = RESIZED.get();
        assert!(!cache.is_null(), "the PRAGMA sets the size of the cache");
        // SAFETY: SQLite has just used this cache, and the connection is idle.
        unsafe { inner().0(cache, c_int::try_from(pages).unwrap_or(c_int::MAX)) };
        Ok(PageCache { db: connection.db, cache, bytes: bytes as u64 })
    }

    /// Makes it the cache of this thread. The connection must outlive the result.
    pub fn enter(self) -> PageCacheGuard {
        ENTERED.set(Some(self));
        PageCacheGuard(())
    }

    fn used_bytes(self) -> u64 {
        let mut used = 0;
        let mut unused = 0;
        // SAFETY: the connection is open and belongs to this thread.
        unsafe {
            let what = ffi::SQLITE_DBSTATUS_CACHE_USED;
            ffi::sqlite3_db_status64(self.db, what, &raw mut used, &raw mut unused, 0);
        }
        used.cast_unsigned()
    }
}

/// See [`PageCache::enter`].
pub struct PageCacheGuard(());

impl Drop for PageCacheGuard {
    fn drop(&mut self) {
        ENTERED.set(None);
    }
}

/// Whether this thread has entered a cache.
pub fn is_entered() -> bool {
    ENTERED.get().is_some()
}

/// Whether the pages that the open transaction has changed take more than `bytes_max` in the WAL.
/// If that depends on the pages in the cache, they are written first. Only the few that a running
/// statement is using cannot be.
pub fn changed_pages_exceed(bytes_max: u64) -> bool {
    let Some(cache) = ENTERED.get() else { return false };
    let Some(left) = bytes_max.checked_sub(vfs::occupied().wal_bytes()) else { return true };
    if cache.bytes > left && cache.used_bytes() > left {
        // SAFETY: the connection is open and belongs to this thread. Both calls touch only pages
        // that nothing refers to, as SQLite may whenever it needs a page. It keeps a failure for
        // the running statement.
        memory::uncounted(|| unsafe {
            ffi::sqlite3_db_cacheflush(cache.db);
            ffi::sqlite3_db_release_memory(cache.db);
        });
    }
    vfs::occupied().wal_bytes() > bytes_max
}
