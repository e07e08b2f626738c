//! SQLite's allocator, with a memory budget for the statement that runs on a thread.
//!
//! It is installed once, before SQLite is used. SQLite calls it on each thread that runs SQL. It is
//! needed because a few views can make SQLite build an expression of gigabytes, if each view uses a
//! column of the previous one twice. Without a budget, such a statement would end the process, and
//! end it again at each start.

use rusqlite::ffi;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

/// The memory budget of a statement in the log, in bytes, while it is compiled and run. Ordinary
/// statements need far less. It is equal on all nodes, because the machine must not decide whether
/// a statement fails. Caches count too, so the number is not exact, but they are smaller than a
/// hundredth of it.
pub const STATEMENT_BYTES_MAX: i64 =
    if cfg!(test) { 128 * 1024 * 1024 } else { 1024 * 1024 * 1024 };

const MIB: i64 = 1024 * 1024;
/// The budget of a large read. Only one large read runs at a time. Long SQL gets more memory: a
/// list of numbers is compiled into about thirty times its length.
const LARGE_READ_BYTES: i64 = 64 * MIB;
const LARGE_READ_BYTES_PER_SQL_BYTE: i64 = 32;
/// The budget of every other read. (The page cache of its connection uses half of it.) If a read
/// needs more, it takes portions from a second budget that all of these reads share.
const SMALL_READ_BYTES: i64 = 2 * MIB;
const SHARED_BYTES: i64 = 16 * MIB;
const SHARED_PORTION_BYTES: i64 = MIB;
/// From this size on, a large read claims the shared budget. Both at their limits would be more
/// than a node may use.
const CLAIM_FROM_BYTES: i64 = LARGE_READ_BYTES - SHARED_BYTES;
/// A small read may run for long, and the large one does not wait for that.
const CLAIM_WAIT_MAX: Duration = Duration::from_secs(2);

/// What an allocation uses in addition to its size. This is counted only for reads, because most of
/// their allocations are tiny. For statements of the log, the way of counting must not change.
const OVERHEAD_BYTES: i64 = 24;

/// The unused part of `SHARED_BYTES`. Below zero while small reads hold what a large one claims.
static SHARED_LEFT: AtomicI64 = AtomicI64::new(SHARED_BYTES);

/// After a statement that has used this much, free memory remains in pieces between other
/// allocations. The C library would keep it: about 25 MB for each of its arenas after one statement
/// of a megabyte.
const LARGE_STATEMENT_BYTES: i64 = 8 * 1024 * 1024;
/// SQLite doubles its arrays. If the C library moves one for that, it may keep the old block, which
/// no budget counts. From this size on, the old block goes back to the system at once.
const LARGE_GROWTH_BYTES: i64 = 3 * MIB;

/// SQLite's own allocator.
struct Inner(ffi::sqlite3_mem_methods);

// SAFETY: any thread may call these functions. The pointer belongs to one of them, and nothing else
// uses it.
unsafe impl Send for Inner {}
// SAFETY: as above.
unsafe impl Sync for Inner {}

static INNER: OnceLock<Option<Inner>> = OnceLock::new();

thread_local! {
    /// The budget of the statement that runs on this thread.
    static ACCOUNT: Cell<Option<Account>> = const { Cell::new(None) };
    /// The last statement of this thread needed more than its budget.
    static IS_EXCEEDED: Cell<bool> = const { Cell::new(false) };
    /// The system has refused memory to this thread.
    static IS_REFUSED: Cell<bool> = const { Cell::new(false) };
    /// The statement of this thread has taken more than `LARGE_STATEMENT_BYTES` at some moment.
    static IS_LARGE: Cell<bool> = const { Cell::new(false) };
}

#[derive(Clone, Copy)]
struct Account {
    left: i64,
    most: i64,
    /// The part of `most` that was taken from `SHARED_LEFT`. `None`: that is not allowed.
    shared: Option<i64>,
    /// Bytes that are counted in addition for each allocation.
    overhead: i64,
    /// It is a large read that has not claimed the shared budget yet.
    may_claim: bool,
    has_claimed: bool,
}

impl Account {
    /// Takes this number of bytes from the budget that small reads share.
    fn extend(&mut self, bytes: i64) -> bool {
        let Some(shared) = &mut self.shared else { return false };
        let missing = (bytes - self.left + SHARED_PORTION_BYTES - 1) / SHARED_PORTION_BYTES
            * SHARED_PORTION_BYTES;
        let taken = SHARED_LEFT.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| {
            (left >= missing).then(|| left - missing)
        });
        if taken.is_err() {
            return false;
        }
        *shared += missing;
        self.left += missing;
        self.most += missing;
        true
    }
}

/// Installs the allocator, if that has not been done. False: SQLite was in use before, so there are
/// no budgets.
pub fn install() -> bool {
    let inner = INNER.get_or_init(|| {
        // SAFETY: all fields of the struct are optional functions and pointers, for which zeros are
        // valid.
        let mut inner: ffi::sqlite3_mem_methods = unsafe { std::mem::zeroed() };
        // SAFETY: this option takes a pointer to such a struct and fills it in. It fails if SQLite
        // is already initialised.
        let rc = unsafe {
            ffi::sqlite3_config(
                ffi::SQLITE_CONFIG_GETMALLOC,
                &mut inner as *mut ffi::sqlite3_mem_methods,
            )
        };
        let is_complete = inner.xMalloc.is_some()
            && inner.xRealloc.is_some()
            && inner.xSize.is_some()
            && inner.xFree.is_some();
        (rc == ffi::SQLITE_OK && is_complete).then_some(Inner(inner))
    });
    static INSTALLED: OnceLock<bool> = OnceLock::new();
    *INSTALLED.get_or_init(|| {
        let Some(inner) = inner else { return false };
        let mut ours = inner.0;
        ours.xMalloc = Some(malloc);
        ours.xRealloc = Some(realloc);
        ours.xFree = Some(free);
        // SAFETY: this option takes a pointer to such a struct and copies it. `INNER` is set before
        // SQLite calls any of our functions.
        unsafe {
            ffi::sqlite3_config(
                ffi::SQLITE_CONFIG_MALLOC,
                &mut ours as *mut ffi::sqlite3_mem_methods,
            ) == ffi::SQLITE_OK
        }
    })
}

/// Whether the system has refused memory to SQLite on this thread since [`forget_refusal`]. Only
/// then does `SQLITE_NOMEM` mean a failure of the machine. SQLite also gives this code if a budget
/// is used up, and for a size that it never allocates.
pub fn is_refused() -> bool {
    IS_REFUSED.get()
}

/// Resets [`is_refused`].
pub fn forget_refusal() {
    IS_REFUSED.set(false);
}

fn record_refusal(allocated: *mut c_void) -> *mut c_void {
    if allocated.is_null() {
        IS_REFUSED.set(true);
    }
    allocated
}

/// Whether the last statement with a [`Budget`] on this thread needed more than its budget.
pub fn is_budget_exceeded() -> bool {
    IS_EXCEEDED.get()
}

/// Limits the memory that SQLite may allocate on this thread, until this value is dropped.
pub struct Budget(());

impl Budget {
    /// Begins the budget of a statement of the log.
    pub fn begin() -> Budget {
        Budget::of(STATEMENT_BYTES_MAX, None, 0)
    }

    /// Begins the budget of a small read. If it is exceeded, either the read needs more than small
    /// reads get, or other reads are using the shared part.
    pub fn begin_small_read() -> Budget {
        Budget::of(SMALL_READ_BYTES, Some(0), OVERHEAD_BYTES)
    }

    /// Begins the budget of a large read. Only one may run at a time.
    pub fn begin_large_read(sql_bytes: usize) -> Budget {
        let for_sql = i64::try_from(sql_bytes)
            .unwrap_or(i64::MAX)
            .saturating_mul(LARGE_READ_BYTES_PER_SQL_BYTE);
        let bytes = LARGE_READ_BYTES.saturating_add(for_sql).min(STATEMENT_BYTES_MAX);
        let budget = Budget::of(bytes, None, OVERHEAD_BYTES);
        ACCOUNT.set(ACCOUNT.get().map(|account| Account { may_claim: true, ..account }));
        budget
    }

    fn of(bytes: i64, shared: Option<i64>, overhead: i64) -> Budget {
        IS_EXCEEDED.set(false);
        IS_LARGE.set(false);
        let (left, most, may_claim, has_claimed) = (bytes, bytes, false, false);
        ACCOUNT.set(Some(Account { left, most, shared, overhead, may_claim, has_claimed }));
        Budget(())
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        let account = ACCOUNT.take();
        // First, so that the next read does not add to memory that the system has not got back.
        if IS_LARGE.get() {
            crate::sys::machine::memory::release();
        }
        let held = account.and_then(|it| it.shared.or(it.has_claimed.then_some(SHARED_BYTES)));
        if let Some(bytes) = held {
            SHARED_LEFT.fetch_add(bytes, Ordering::Relaxed);
        }
    }
}

fn inner() -> &'static ffi::sqlite3_mem_methods {
    &INNER.get().and_then(Option::as_ref).expect("ours is installed only with an inner one").0
}

fn overhead() -> i64 {
    ACCOUNT.get().map_or(0, |account| account.overhead)
}

/// Takes `bytes` from the budget. False: not enough is left. Without a budget, it always succeeds.
fn take(bytes: i64) -> bool {
    let Some(mut account) = ACCOUNT.get() else { return true };
    if bytes > account.left && !account.extend(bytes) {
        IS_EXCEEDED.set(true);
        return false;
    }
    account.left -= bytes;
    ACCOUNT.set(Some(account));
    if account.most - account.left > LARGE_STATEMENT_BYTES {
        IS_LARGE.set(true);
        if account.may_claim && account.most - account.left > CLAIM_FROM_BYTES {
            claim_shared();
            ACCOUNT.set(Some(Account { may_claim: false, has_claimed: true, ..account }));
        }
    }
    true
}

/// The memory is free only when the small reads that hold it have ended, and the C library has
/// given it back.
fn claim_shared() {
    SHARED_LEFT.fetch_sub(SHARED_BYTES, Ordering::Relaxed);
    let began = Instant::now();
    while SHARED_LEFT.load(Ordering::Relaxed) < 0 && began.elapsed() < CLAIM_WAIT_MAX {
        std::thread::sleep(Duration::from_millis(1));
    }
    crate::sys::machine::memory::release();
}

fn give_back(bytes: i64) {
    if let Some(mut account) = ACCOUNT.get() {
        // Memory from before the statement may be freed now. It must not make the budget larger.
        account.left = (account.left + bytes).min(account.most);
        ACCOUNT.set(Some(account));
    }
}

unsafe extern "C" fn malloc(bytes: c_int) -> *mut c_void {
    if !take(i64::from(bytes) + overhead()) {
        return std::ptr::null_mut();
    }
    // SAFETY: the call is passed on as SQLite made it. The installation has checked that all
    // functions exist.
    record_refusal(unsafe { inner().xMalloc.expect("checked at installation")(bytes) })
}

unsafe extern "C" fn realloc(old: *mut c_void, bytes: c_int) -> *mut c_void {
    // SAFETY: as above; `old` is a valid allocation of the inner allocator.
    let before = i64::from(unsafe { inner().xSize.expect("checked at installation")(old) });
    let growth = i64::from(bytes) - before;
    if !take(growth) {
        return std::ptr::null_mut();
    }
    // SAFETY: as above.
    let new = unsafe { inner().xRealloc.expect("checked at installation")(old, bytes) };
    // Not for a block that grows in small steps: there are too many of them.
    if new != old && before.min(growth) >= LARGE_GROWTH_BYTES {
        crate::sys::machine::memory::release();
    }
    record_refusal(new)
}

unsafe extern "C" fn free(old: *mut c_void) {
    // SAFETY: as above.
    unsafe {
        if ACCOUNT.get().is_some() {
            give_back(i64::from(inner().xSize.expect("checked at installation")(old)) + overhead());
        }
        inner().xFree.expect("checked at installation")(old);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_reads_do_not_grow_beside_a_large_read_that_is_near_its_limit() {
        let _large = Budget::begin_large_read(0);
        // A small read still holds a part of the shared budget.
        SHARED_LEFT.fetch_sub(SHARED_PORTION_BYTES, Ordering::Relaxed);
        let (began, pause) = (Instant::now(), Duration::from_millis(20));
        let holder = std::thread::spawn(move || {
            std::thread::sleep(pause);
            SHARED_LEFT.fetch_add(SHARED_PORTION_BYTES, Ordering::Relaxed);
        });
        assert!(take(CLAIM_FROM_BYTES + 1));
        assert!(began.elapsed() >= pause, "the large read waits for it");
        holder.join().unwrap();
        let small = std::thread::spawn(|| {
            let _small = Budget::begin_small_read();
            (take(SMALL_READ_BYTES), take(1))
        });
        assert_eq!(small.join().unwrap(), (true, false));
        assert!(take(SHARED_BYTES - 1), "the large read keeps its whole budget");
    }
}
