//! SQLite's allocator, with a memory budget for the statement that runs on a thread.
//!
//! It is installed once, before SQLite is used. SQLite calls it on each thread that runs SQL. It is
//! needed because a few views can make SQLite build an expression of gigabytes, if each view uses a
//! column of the previous one twice. Without a budget, such a statement would end the process, and
//! end it again at each start.

use super::SqliteError;
use ferrolite_base::sys::machine::headroom;
use ferrolite_base::sys::{admission, budget};
use rusqlite::ffi;
use std::cell::Cell;
use std::ffi::{c_int, c_void};
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;

/// The memory budget of a statement in a log that has no limit of its own (`write_memory`), while
/// it is compiled or run. Caches count too, so the number is not exact, but they are smaller than a
/// hundredth of it.
pub fn statement_bytes_max() -> i64 {
    #[cfg(feature = "testing")]
    if HAS_SMALL_STATEMENTS.load(std::sync::atomic::Ordering::Relaxed) {
        return 128 * MIB;
    }
    1024 * MIB
}

/// Unit tests set this, so that they reach that limit quickly.
#[cfg(feature = "testing")]
pub static HAS_SMALL_STATEMENTS: std::sync::atomic::AtomicBool =
    std::sync::atomic::AtomicBool::new(false);

const MIB: i64 = 1024 * 1024;
/// Long SQL gets more memory: a list of numbers is compiled into about thirty times its length.
const LARGE_READ_BYTES_PER_SQL_BYTE: usize = 32;
/// A small read has this much beside its page cache. If it needs more, it takes portions of this
/// size from the common share of the node's memory budget.
const PORTION_BYTES: i64 = MIB / 4;
/// A write has this much before it takes such portions. An open transaction's cache counts too.
const SMALL_WRITE_BYTES: i64 = MIB + PORTION_BYTES;
/// A large write looks at the machine's free memory after each step of this size.
const WRITE_STEP_BYTES: i64 = 4 * MIB;

/// What an allocation uses in addition to its size. Most allocations are tiny. Where the count
/// decides a result of the log, this is left out, and the way of counting must not change.
const OVERHEAD_BYTES: i64 = 24;

/// What all small reads have taken from the common share.
static SMALL_READS_USED: AtomicU64 = AtomicU64::new(0);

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
    /// A lower budget for writes. Only a thread that discards its results may set it.
    pub static WRITE_BYTES_MAX: Cell<Option<i64>> = const { Cell::new(None) };
    /// The system has refused memory to this thread.
    static IS_REFUSED: Cell<bool> = const { Cell::new(false) };
    /// The statement of this thread has taken more than `LARGE_STATEMENT_BYTES` at some moment.
    static IS_LARGE: Cell<bool> = const { Cell::new(false) };
}

#[derive(Clone, Copy)]
struct Account {
    left: i64,
    most: i64,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Write,
    /// A write within the cluster's limit. It grows like a small read, and then as a large write.
    Limited(Limited),
    /// With the part of `most` that is taken from the common share.
    SmallRead(usize),
    LargeRead,
    /// A large read that [`must_yield`] has ended.
    YieldedRead,
}

#[derive(Clone, Copy)]
struct Limited {
    bytes_max: i64,
    /// The part of `most` that is taken from the common share.
    taken: usize,
    origin: Origin,
    is_large: bool,
    peak: i64,
    excess: Option<Excess>,
}

/// Where a write comes from, which says what happens if the machine has no room for it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// It fails, because its node is busy.
    Transaction,
    /// Beyond the lowest limit of a write, it counts as over the limit.
    Log,
    /// It goes on, because neither a refusal nor a snapshot can replace its entry.
    Lifted,
    /// The check of a file. As `Log`, but it counts only what SQLite asks for.
    Check,
}

/// Why a write has found no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excess {
    OverLimit,
    /// Other large writes are running. A statement of the log never fails for that.
    Busy,
}

/// What a write has taken.
pub struct Used {
    pub held: i64,
    pub peak: i64,
    pub excess: Option<Excess>,
}

/// Takes portions of the common share for at least `bytes`, and returns their sum.
fn take_portions(taken: &mut usize, bytes: i64) -> Option<i64> {
    let missing = (bytes + PORTION_BYTES - 1) / PORTION_BYTES * PORTION_BYTES;
    let bytes_max = budget::get().common_bytes / 2;
    // Any read must fail at the limit of a large one, however large the share is.
    if *taken as i64 + missing > bytes_max.min(budget::get().read_bytes_max / 2) as i64
        || !budget::take_common(&SMALL_READS_USED, missing as u64, bytes_max as u64)
    {
        return None;
    }
    *taken += missing as usize;
    Some(missing)
}

impl Limited {
    /// How much an account of `most` bytes grows, if it lacks `missing` for a block of `bytes`.
    fn grow(&mut self, most: i64, missing: i64, bytes: i64) -> Option<i64> {
        let rest = self.bytes_max - most;
        if missing > rest {
            self.excess = Some(Excess::OverLimit);
        }
        if self.excess.is_some() {
            return None;
        }
        if !self.is_large {
            if let Some(portions) = take_portions(&mut self.taken, missing) {
                return Some(portions.min(rest));
            }
            let is_logged = self.origin != Origin::Transaction;
            let reserved = self.bytes_max.min(budget::get().write_bytes_max() as i64) as usize;
            self.is_large = admission::begin_large_write(reserved, is_logged) || is_logged;
        }
        let step = missing.max(WRITE_STEP_BYTES).min(rest);
        let has_room = || headroom::wait_for(bytes.max(WRITE_STEP_BYTES) as u64);
        self.excess = match self.origin {
            Origin::Transaction => (!self.is_large || !has_room()).then_some(Excess::Busy),
            // Other replicas may have committed a smaller statement without asking the leader.
            Origin::Log | Origin::Check if most + missing > budget::WRITE_BYTES_MIN as i64 => {
                (!has_room()).then_some(Excess::OverLimit)
            }
            Origin::Log | Origin::Check | Origin::Lifted => None,
        };
        self.excess.is_none().then_some(step)
    }
}

impl Account {
    fn has_portions(&self) -> bool {
        matches!(self.kind, Kind::SmallRead(1..) | Kind::Limited(Limited { taken: 1.., .. }))
    }

    /// Makes at least `bytes` available, if the statement may grow.
    #[cold]
    fn extend(&mut self, bytes: i64) -> bool {
        let missing = bytes - self.left;
        let growth = match &mut self.kind {
            Kind::SmallRead(taken) => take_portions(taken, missing),
            Kind::Limited(limited) => limited.grow(self.most, missing, bytes),
            Kind::Write | Kind::LargeRead | Kind::YieldedRead => None,
        };
        let Some(growth) = growth else { return false };
        self.left += growth;
        self.most += growth;
        true
    }
}

/// The budget of a large read with SQL of this length.
pub fn large_read_bytes(sql_bytes: usize) -> usize {
    let shares = budget::get();
    let for_sql = sql_bytes.saturating_mul(LARGE_READ_BYTES_PER_SQL_BYTE);
    // The request holds its SQL twice: as its body, and as a statement.
    let beside_sql = shares.work_bytes().saturating_sub(sql_bytes.saturating_mul(2));
    let bytes = shares.read_bytes_max.saturating_add(for_sql).min(beside_sql);
    bytes.max(shares.read_bytes_max).min(statement_bytes_max() as usize)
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
        let Some(inner) = inner.as_ref().filter(|_| super::page_cache::install()) else {
            return false;
        };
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

/// Whether this thread's large read must end, because a write that cannot wait needs its memory.
/// That counts as an exceeded budget.
pub fn must_yield() -> bool {
    let Some(Account { left, most, kind: Kind::LargeRead }) = ACCOUNT.get() else { return false };
    let bytes_max = admission::read_bytes_beside_write();
    let must = bytes_max.is_some_and(|it| most - left > LARGE_STATEMENT_BYTES.max(it as i64));
    if must {
        ACCOUNT.set(Some(Account { left: 0, most, kind: Kind::YieldedRead }));
        IS_EXCEEDED.set(true);
    }
    must
}

/// What the running statement has allocated and not freed.
pub fn held_bytes() -> i64 {
    ACCOUNT.get().map_or(0, |it| it.most - it.left)
}

/// Whether the running read has yielded, and so may fit if it runs again.
pub fn has_yielded() -> bool {
    matches!(ACCOUNT.get(), Some(Account { kind: Kind::YieldedRead, .. }))
}

/// What SQLite allocates and frees during `work` does not count for the running statement.
pub(crate) fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let account = ACCOUNT.take();
    let result = work();
    ACCOUNT.set(account);
    result
}

/// Whether a client's read runs on this thread.
pub(crate) fn is_read_running() -> bool {
    ACCOUNT.get().is_some_and(|account| {
        matches!(account.kind, Kind::SmallRead(_) | Kind::LargeRead | Kind::YieldedRead)
    })
}

/// Limits the memory that SQLite may allocate on this thread, until this value is dropped.
pub struct Budget {
    /// It is a part of a write that has its budget already.
    is_inner: bool,
}

impl Budget {
    /// Begins the fixed budget of a statement of the log, unless it has the cluster's.
    pub fn begin() -> Budget {
        match ACCOUNT.get() {
            Some(_) => Budget { is_inner: true },
            None => {
                Budget::of(WRITE_BYTES_MAX.get().unwrap_or_else(statement_bytes_max), Kind::Write)
            }
        }
    }

    /// Runs the check of a database that a client has sent, which takes its memory as a write does.
    /// Also returns its limit, if it has found no memory.
    pub fn for_check<T>(check: impl FnOnce() -> T) -> (T, Option<i64>) {
        let (shares, fixed) =
            (budget::get(), WRITE_BYTES_MAX.get().unwrap_or_else(statement_bytes_max));
        // Outside a node, nothing is known of the memory.
        let own = (shares.source != "default").then(|| shares.write_bytes_max() as i64);
        let budget = own.and_then(|bytes| Budget::begin_write(bytes, 0, Origin::Check));
        let budget = budget.unwrap_or_else(Budget::begin);
        IS_EXCEEDED.set(false);
        let checked = check();
        drop(budget);
        admission::end_large_write();
        (checked, IS_EXCEEDED.get().then_some(own.unwrap_or(fixed)))
    }

    /// Begins a phase of a write that holds `held` bytes. `None`: one is running already.
    pub fn begin_write(bytes_max: i64, held: i64, origin: Origin) -> Option<Budget> {
        if ACCOUNT.get().is_some() {
            return None;
        }
        let bytes_max = WRITE_BYTES_MAX.get().unwrap_or(bytes_max);
        let most = SMALL_WRITE_BYTES.min(bytes_max);
        let limited =
            Limited { bytes_max, taken: 0, origin, is_large: false, peak: 0, excess: None };
        IS_LARGE.set(false);
        ACCOUNT.set(Some(Account { left: most - held, most, kind: Kind::Limited(limited) }));
        Some(Budget { is_inner: false })
    }

    /// Ends what [`Budget::begin_write`] has begun.
    pub fn end(self) -> Used {
        let Some(Account { left, most, kind: Kind::Limited(limited) }) = ACCOUNT.get() else {
            unreachable!("the budget is that of a write")
        };
        Used { held: most - left, peak: limited.peak, excess: limited.excess }
    }

    /// Begins the budget of a small read. If it is exceeded, either the read needs more than small
    /// reads get, or other work is using the common share.
    /// The page cache of its connection may grow to `cache_kib`.
    pub fn begin_small_read(cache_kib: u32) -> Budget {
        Budget::of(i64::from(cache_kib) * 1024 + PORTION_BYTES, Kind::SmallRead(0))
    }

    /// Begins the budget of a large read. The caller has reserved its memory.
    pub fn begin_large_read(sql_bytes: usize) -> Budget {
        Budget::of(large_read_bytes(sql_bytes) as i64, Kind::LargeRead)
    }

    fn of(bytes: i64, kind: Kind) -> Budget {
        IS_EXCEEDED.set(false);
        IS_LARGE.set(false);
        ACCOUNT.set(Some(Account { left: bytes, most: bytes, kind }));
        Budget { is_inner: false }
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        if self.is_inner {
            return;
        }
        let account = ACCOUNT.take();
        // Only a statement that has taken much can have gone deep: each level allocates.
        if IS_LARGE.get() || account.is_some_and(|it| it.has_portions()) {
            ferrolite_base::sys::machine::memory::release_stack();
        }
        // First, so that the next read does not add to memory that the system has not got back.
        if IS_LARGE.get() {
            ferrolite_base::sys::machine::memory::release();
        }
        if let Some(
            Kind::SmallRead(taken @ 1..) | Kind::Limited(Limited { taken: taken @ 1.., .. }),
        ) = account.map(|it| it.kind)
        {
            budget::return_common(&SMALL_READS_USED, taken as u64);
        }
    }
}

/// Memory that a function of ours holds outside of SQLite. It counts for the budget of the running
/// statement until this value is dropped.
#[derive(Default)]
pub struct MemoryCharge(i64);

impl MemoryCharge {
    /// Counts so many bytes more.
    ///
    /// # Errors
    /// `SQLITE_NOMEM` if the budget does not have them.
    pub fn add(&mut self, bytes: usize) -> Result<(), SqliteError> {
        if !take(bytes as i64) {
            return Err(SqliteError::from_code(ffi::SQLITE_NOMEM));
        }
        self.0 += bytes as i64;
        Ok(())
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        give_back(self.0);
    }
}

fn inner() -> &'static ffi::sqlite3_mem_methods {
    &INNER.get().and_then(Option::as_ref).expect("ours is installed only with an inner one").0
}

fn overhead() -> i64 {
    match ACCOUNT.get() {
        None | Some(Account { kind: Kind::Write, .. }) => 0,
        Some(Account { kind: Kind::Limited(Limited { origin: Origin::Check, .. }), .. }) => 0,
        Some(_) => OVERHEAD_BYTES,
    }
}

/// Takes `bytes` from the budget. False: not enough is left. Without a budget, it always succeeds.
fn take(bytes: i64) -> bool {
    let Some(mut account) = ACCOUNT.get() else { return true };
    if matches!(account.kind, Kind::LargeRead) && bytes > 0 && must_yield() {
        return false;
    }
    if bytes > account.left && !account.extend(bytes) {
        IS_EXCEEDED.set(true);
        ACCOUNT.set(Some(account));
        return false;
    }
    account.left -= bytes;
    if let Kind::Limited(limited) = &mut account.kind {
        limited.peak = limited.peak.max(account.most - account.left);
    }
    ACCOUNT.set(Some(account));
    if account.most - account.left > LARGE_STATEMENT_BYTES {
        IS_LARGE.set(true);
    }
    true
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
        ferrolite_base::sys::machine::memory::release();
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
    fn a_small_read_ends_at_its_share_and_a_large_one_at_its_limit() {
        let shares = budget::get();
        let small = Budget::begin_small_read(100);
        assert!(take(100 * 1024 + PORTION_BYTES));
        assert!(!take(shares.common_bytes as i64 / 2 + 1) && is_budget_exceeded());
        drop(small);
        let _large = Budget::begin_large_read(10);
        assert!(take(shares.read_bytes_max as i64 + 320) && !take(1));
    }

    #[test]
    fn a_large_read_leaves_room_for_its_own_sql() {
        assert_eq!(large_read_bytes(34 << 20), 100 << 20);
        assert_eq!(large_read_bytes(60 << 20), 64 << 20);
    }
}
