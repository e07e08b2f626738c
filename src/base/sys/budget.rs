//! The memory budget of the process (`-memory-budget`), divided into shares. Any thread.
//!
//! A share says when work spills to disk or waits. It differs between nodes, so it must never
//! decide the result of a write. Nothing is allocated in advance.
//!
//! The common and the large share form one pool, from which *lasting* memory is taken too: what
//! stays in use for as long as a client likes, such as the schema of an open transaction. The
//! three never wait for each other's limits, but each gets only what the other two have left.

use super::machine::headroom;
use super::machine::memory_limit::{self, Bound};
use super::reservations::Room;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

const MIB: usize = 1024 * 1024;

/// The least budget.
pub(crate) const BYTES_MIN: u64 = 64_000_000;
/// From this budget on, one request alone may be as large as the manual's tables say.
const STANDARD_BYTES: usize = 192 * MIB;
/// Code, stacks, the buffers of the log, and connections.
const PROGRAM_BYTES: usize = 24 * MIB;
/// The rest is divided into this many units, 8 MiB each for the standard budget.
const UNITS: usize = 21;
/// With this unit every single request fits, so more memory goes mainly to caches.
const UNIT_BYTES_MAX: usize = 48 * MIB;
/// A write gets so many of them: the longest row, as a literal, needs ten of the standard size.
const WRITE_UNITS: usize = 11;
/// No limit of a write is lower, so that the longest value can be stored as a parameter.
pub const WRITE_BYTES_MIN: usize = 36 * MIB;
/// So much lasting memory keeps out no work, and is always granted.
const LITTLE_LASTING_BYTES: usize = 12 * MIB;
/// A process of 32 bits has no addresses for more.
const BYTES_MAX: usize = usize::MAX / 3;

/// The shares of the memory budget, and the limits that follow from them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shares {
    pub total_bytes: usize,
    /// Where the total comes from: `flag`, `cgroup`, `machine` or `default`.
    pub source: &'static str,
    /// The page cache of the connection that applies the log.
    pub writer_cache_bytes: usize,
    /// The private page caches of all read connections.
    pub read_cache_bytes: usize,
    /// The page cache behind them, which reads and transactions share. It may borrow more: see
    /// [`Shares::page_cache_bytes_beside`].
    pub page_cache_bytes: usize,
    /// All open transactions together: changed pages, journals and page caches.
    pub transaction_bytes: usize,
    /// Queued writes.
    pub queue_bytes: usize,
    /// Buffers, requests in progress, small reads and cursors; see [`take_common`].
    pub common_bytes: usize,
    /// Large requests, reads and responses; see `admission`.
    pub large_bytes: usize,
    /// Most memory of one read with short SQL. It is a part of `large_bytes`.
    pub read_bytes_max: usize,
    /// The largest body that is handled in memory.
    pub body_bytes_max: u64,
}

impl Shares {
    const fn of(total_bytes: usize, source: &'static str) -> Shares {
        let rest = total_bytes - PROGRAM_BYTES;
        let unit = lesser(rest / UNITS, UNIT_BYTES_MAX);
        let eighth = (rest - UNITS * unit) / 8;
        let shares = Shares {
            total_bytes,
            source,
            writer_cache_bytes: unit + 2 * eighth,
            read_cache_bytes: unit / 2 + eighth / 8,
            page_cache_bytes: unit / 2 + eighth / 8 * 7,
            transaction_bytes: 2 * unit + 2 * eighth,
            // A batch of the queue must fit into a log entry.
            queue_bytes: lesser(unit, 16 * MIB),
            common_bytes: 6 * unit + eighth,
            large_bytes: 10 * unit + 2 * eighth,
            read_bytes_max: 8 * unit,
            body_bytes_max: (total_bytes / BODY_COPIES) as u64,
        };
        let caches = shares.writer_cache_bytes + shares.read_cache_bytes + shares.page_cache_bytes;
        let work = shares.transaction_bytes + shares.queue_bytes + shares.common_bytes;
        debug_assert!(caches + work + shares.large_bytes <= rest, "the shares fit into the budget");
        debug_assert!(
            shares.read_bytes_max <= shares.large_bytes,
            "a read fits into the large share"
        );
        shares
    }

    /// What one request may take if it runs alone.
    pub fn work_bytes(&self) -> usize {
        self.total_bytes - PROGRAM_BYTES
    }

    /// The memory that this node has for one statement that writes, in whole MiB. The cluster's
    /// limit is that of its smallest member.
    pub fn write_bytes_max(&self) -> usize {
        let bytes = self.work_bytes() / UNITS * WRITE_UNITS;
        bytes.clamp(WRITE_BYTES_MIN, 1024 * MIB) / MIB * MIB
    }

    /// Whether a request with so many parameters may take `bytes` of memory. Like the limit of a
    /// body, this does not apply if `-http-max-body-size` is given.
    pub fn fits_parameters(&self, count: usize, bytes: usize) -> bool {
        count <= ITEMS_MAX || bytes <= self.work_bytes() || self.body_bytes_max == u64::MAX
    }

    /// The size of the shared page cache while the rest of the process uses or has reserved
    /// `other_bytes`. An eighth of the budget stays free for allocations before it can shrink.
    pub fn page_cache_bytes_beside(&self, other_bytes: usize) -> usize {
        let free = (self.total_bytes / 8 * 7).saturating_sub(other_bytes);
        free.min(self.total_bytes / 2).max(self.page_cache_bytes)
    }

    /// What common, large and lasting memory have together.
    fn pool_bytes(&self) -> usize {
        self.common_bytes + self.large_bytes
    }

    /// The most lasting memory for the SQLite connections of open transactions. A follower must
    /// have room for the longest entry beside them.
    pub fn overlay_bytes(&self) -> usize {
        self.pool_bytes() / 8 * 5
    }

    /// The most lasting memory for the read connections.
    pub fn reader_bytes(&self) -> usize {
        self.pool_bytes() / 4
    }

    /// The most common memory while large and lasting memory take `other_bytes`. A quarter always
    /// remains, so that small requests go on.
    fn common_bytes_beside(&self, other_bytes: usize) -> usize {
        let left = self.pool_bytes().saturating_sub(other_bytes);
        left.clamp(self.common_bytes / 4, self.common_bytes)
    }

    /// What large work may reserve beside so much common and lasting memory. Of the latter,
    /// `own` bytes belong to that work.
    fn room_beside(&self, common_bytes: usize, lasting_bytes: usize, own: usize) -> Room {
        let alone = self.pool_bytes().saturating_sub(lasting_bytes);
        let first = alone.saturating_sub(common_bytes.max(self.common_bytes / 4));
        let of_others = lasting_bytes.saturating_sub(own);
        Room {
            share: first.min(self.large_bytes),
            first,
            alone: if of_others <= LITTLE_LASTING_BYTES { usize::MAX } else { alone },
        }
    }

    /// The most that one cache of prepared statements holds. A statement takes 2 to 10 kB.
    pub fn statement_cache_bytes(&self) -> usize {
        (self.total_bytes / 48).min(32 * MIB)
    }

    /// The default shares of a machine with so much memory.
    #[cfg(any(test, feature = "testing"))]
    pub fn for_memory(bytes: u64) -> Shares {
        Shares::of(default_for(bytes) as usize, "machine")
    }

    /// The shares by name, and their use where it is counted.
    pub fn list(&self, large_used: usize) -> [(&'static str, usize, Option<usize>); 9] {
        [
            ("program", PROGRAM_BYTES, None),
            ("writer_cache", self.writer_cache_bytes, None),
            ("read_caches", self.read_cache_bytes, None),
            ("page_cache", self.page_cache_bytes, Some(PAGE_CACHE_USED.load(Ordering::Relaxed))),
            ("transactions", self.transaction_bytes, None),
            ("queue", self.queue_bytes, None),
            ("common", self.common_bytes, Some(COMMON_USED.load(Ordering::Relaxed) as usize)),
            ("large", self.large_bytes, Some(large_used)),
            // It borrows from the two above.
            ("lasting", 0, Some(lasting_bytes())),
        ]
    }
}

/// A body is in memory as statements, as a log entry, and as SQLite's copy.
pub const BODY_COPIES: usize = 3;

/// What a statement or a parameter takes in addition, however short it is.
pub const ITEM_BYTES: usize = 100;

/// So many statements or parameters are never too many for one request.
pub const ITEMS_MAX: usize = 250_000;

pub const TEXT_PARAMETERS: &str = "the parameters need more memory than the node has for one \
    request: send smaller batches, or raise -memory-budget";

const fn lesser(a: usize, b: usize) -> usize {
    if a < b { a } else { b }
}

static SHARES: OnceLock<Shares> = OnceLock::new();
static COMMON_USED: AtomicU64 = AtomicU64::new(0);
static LASTING_USED: AtomicUsize = AtomicUsize::new(0);
/// What large work has reserved.
pub(super) static LARGE_USED: AtomicUsize = AtomicUsize::new(0);
/// The shared page cache counts its bytes here.
pub static PAGE_CACHE_USED: AtomicUsize = AtomicUsize::new(0);

/// The shares of this process. Those of the standard budget, unless a server has set another.
#[inline]
pub fn get() -> Shares {
    static STANDARD: Shares = Shares::of(STANDARD_BYTES, "default");
    *SHARES.get().unwrap_or(&STANDARD)
}

/// Sets the budget, before anything uses it. Without `bytes`, it follows the memory that the
/// process may use. `limits_bodies`: no flag has decided how large a body may be.
pub fn set(bytes: Option<u64>, limits_bodies: bool) {
    let (bytes, source) = match (bytes, memory_limit::memory()) {
        (Some(bytes), _) => (bytes, "flag"),
        (None, Some((memory, Bound::Cgroup))) => (default_for(memory), "cgroup"),
        (None, Some((memory, Bound::Machine))) => (default_for(memory), "machine"),
        (None, None) => (STANDARD_BYTES as u64, "default"),
    };
    let mut shares = Shares::of(bytes.clamp(BYTES_MIN, BYTES_MAX as u64) as usize, source);
    if !limits_bodies {
        shares.body_bytes_max = u64::MAX;
    }
    // Of several servers in one process, the first decides.
    let _ = SHARES.set(shares);
}

/// The longest log entry under this limit of a write. While a member of a cluster applies one, it
/// may be receiving two more. The longest statement always fits, and three of the longest rows do
/// from the standard budget on.
pub fn entry_bytes_max(limit: usize, is_alone: bool) -> usize {
    let least = (limit / WRITE_UNITS * 6).clamp(WRITE_BYTES_MIN, 48 * MIB);
    if is_alone { limit } else { least.max(limit / 3) }
}

/// What is left of the limit of a write beside its log entry, which each replica holds twice.
pub fn write_bytes_beside(limit: usize, entry_bytes: usize) -> usize {
    let left = (limit / WRITE_UNITS * UNITS).saturating_sub(entry_bytes.saturating_mul(2));
    left.min(limit).max(WRITE_BYTES_MIN)
}

/// The largest commit that fits into the memory that this process may use, whatever its budget.
/// There must be room for two, because a backup or a slow follower may keep another copy.
/// `None`: the system reports no limit.
pub fn commit_bytes_max() -> Option<u64> {
    /// The program and its caches keep this much meanwhile.
    const KEPT_BYTES: u64 = 40 << 20;
    /// Any transaction that was allowed below feature level 7 fits into this.
    const LEAST_BYTES: u64 = 24 << 20;
    let (memory, _) = memory_limit::memory()?;
    Some((memory.saturating_sub(KEPT_BYTES) / 2).max(LEAST_BYTES))
}

/// The kernel needs the rest for its page cache and for sockets.
fn default_for(memory: u64) -> u64 {
    // A machine of 256 MiB reports less than that, and must still get the standard budget.
    let of_tiny = (memory / 8 * 7).min(STANDARD_BYTES as u64);
    let of_small = (memory / 4 * 3).min(1 << 30);
    of_tiny.max(of_small).max(memory / 2)
}

/// Takes `bytes` of the common share for a consumer that has `used` of it and may have `bytes_max`.
/// The consumers' limits add up to more than the share. So that none of them starves, each always
/// gets a sixteenth of its limit.
#[must_use]
pub fn take_common(used: &AtomicU64, bytes: u64, bytes_max: u64) -> bool {
    let own = used.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
    let all = COMMON_USED.fetch_add(bytes, Ordering::Relaxed).saturating_add(bytes);
    let fits = own <= bytes_max / 16 || own <= bytes_max && all <= common_bytes_max();
    if !fits {
        return_common(used, bytes);
    }
    fits
}

/// Returns what [`take_common`] has granted.
pub fn return_common(used: &AtomicU64, bytes: u64) {
    used.fetch_sub(bytes, Ordering::Relaxed);
    COMMON_USED.fetch_sub(bytes, Ordering::Relaxed);
}

/// Whether half of the common share is in use, so that input which can wait should.
pub fn is_common_scarce() -> bool {
    COMMON_USED.load(Ordering::Relaxed) > common_bytes_max() / 2
}

fn common_bytes_max() -> u64 {
    get().common_bytes_beside(LARGE_USED.load(Ordering::Relaxed) + lasting_bytes()) as u64
}

/// What large work may reserve now.
fn room(own_lasting_bytes: usize) -> Room {
    get().room_beside(
        COMMON_USED.load(Ordering::Relaxed) as usize,
        lasting_bytes(),
        own_lasting_bytes,
    )
}

/// As [`room`]. Work that runs alone may exceed the budget, so lasting memory keeps it out only if
/// that fills the pool, or if the machine lacks the room. A large schema would do so for ever.
pub(super) fn room_for_claim(own_lasting_bytes: usize) -> Room {
    let (room, shares) = (room(own_lasting_bytes), get());
    if room.alone == usize::MAX || lasting_bytes() > shares.pool_bytes().max(WRITE_BYTES_MIN) {
        return room;
    }
    let borrowed = PAGE_CACHE_USED.load(Ordering::Relaxed).saturating_sub(shares.page_cache_bytes);
    let free = usize::try_from(headroom::bytes()).unwrap_or(usize::MAX);
    Room { alone: room.alone.max(free.saturating_add(borrowed)), ..room }
}

pub(super) fn lasting_bytes() -> usize {
    LASTING_USED.load(Ordering::Relaxed)
}

pub(super) fn is_lasting_little() -> bool {
    lasting_bytes() <= LITTLE_LASTING_BYTES
}

/// Whether the pool has room for `bytes` more of lasting memory.
pub fn fits_lasting(bytes: usize) -> bool {
    lasting_bytes() + bytes <= LITTLE_LASTING_BYTES
        || LARGE_USED.load(Ordering::Relaxed) + bytes <= room(0).first
}

/// As [`fits_lasting`], but for when large and common work have ended.
pub fn may_fit_lasting(bytes: usize) -> bool {
    bytes <= get().room_beside(0, lasting_bytes(), 0).first
}

/// Lasting memory that is in use already. It leaves less for new work until this is dropped.
#[derive(Debug, Default)]
pub struct Lasting(usize);

impl Lasting {
    pub fn of(bytes: usize) -> Lasting {
        let mut lasting = Lasting(0);
        lasting.set(bytes);
        lasting
    }

    pub fn bytes(&self) -> usize {
        self.0
    }

    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.0, bytes);
        if bytes != before {
            LASTING_USED.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        }
    }
}

impl Drop for Lasting {
    #[inline]
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_fit_into_the_budget_and_grow_with_it() {
        let mut before = Shares::of(BYTES_MIN as usize, "flag").list(0);
        for total in (64..1300).step_by(7).map(|mib| mib * MIB).chain([BYTES_MAX]) {
            let shares = Shares::of(total, "flag");
            let list = shares.list(0);
            assert!(list.iter().map(|share| share.1).sum::<usize>() <= total, "{shares:?}");
            assert!(shares.read_bytes_max <= shares.large_bytes);
            let cache = [0, total].map(|other| shares.page_cache_bytes_beside(other));
            assert_eq!(cache, [total / 2, shares.page_cache_bytes]);
            // Rounding may take a few bytes.
            assert!(list.iter().zip(before).all(|(now, was)| now.1 + 64 >= was.1), "{shares:?}");
            before = list;
        }
    }

    #[test]
    fn a_cluster_of_machines_with_256_mib_takes_a_request_of_50_megabytes() {
        let longest =
            |mib: u64| entry_bytes_max(Shares::for_memory(mib << 20).write_bytes_max(), false);
        assert_eq!([128, 256].map(longest), [36 * MIB, 48 * MIB]);
    }

    #[test]
    fn common_large_and_lasting_memory_stay_in_their_pool_in_any_order() {
        for shares in [256, 1024].map(|mib| Shares::for_memory(mib << 20)) {
            let pool = shares.pool_bytes();
            assert!(shares.overlay_bytes() + shares.reader_bytes() <= pool);
            for lasting in (0..=shares.overlay_bytes()).step_by(MIB) {
                let large = shares.room_beside(0, lasting, 0).first;
                assert!(lasting + large + shares.common_bytes_beside(lasting + large) <= pool);
                let common = shares.common_bytes_beside(lasting);
                assert!(lasting + common + shares.room_beside(common, lasting, 0).first <= pool);
            }
        }
    }

    #[test]
    fn a_machine_of_256_mib_keeps_the_limit_of_a_read_and_a_server_gets_large_caches() {
        let budget = |mib: u64| default_for(mib << 20) >> 20;
        assert_eq!(
            [128, 228, 256, 512, 2048, 65536].map(budget),
            [112, 192, 192, 384, 1024, 32768]
        );
        assert_eq!(Shares::of(STANDARD_BYTES, "flag").read_bytes_max, 64 * MIB);
        assert!(Shares::of(2000 * MIB, "flag").writer_cache_bytes > 256 * MIB);
    }
}
