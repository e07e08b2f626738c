//! Lends the space of a node's disk to jobs, and takes it back. Any thread.
//!
//! Whatever one job puts on the disk for a while is a [`Loan`]. A loan never makes the node short
//! of space. A node that is short anyway lends all but a quarter of `-disk-min-free`, so that
//! reads, backups and deletes still work there. A recalled loan fails its job. The free pages of
//! the database count as room: a loan that needs them waits until the node has punched holes.
//!
//! Nothing is refused or recalled on another disk, or in a process without a node.

use super::disk::free_bytes;
use crate::sys::thread::{OnPanic, Thread};
use parking_lot::{Mutex, RwLock};
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// The disk is asked once for so many bytes of all loans together.
const STEP_BYTES: u64 = 1 << 20;
const GRACE: Duration = Duration::from_secs(2);
/// A loan waits so long for the next holes.
const HOLES_TIME_MAX: Duration = Duration::from_secs(5);
const HOLES_POLL_INTERVAL: Duration = Duration::from_millis(10);
const FLAG: &str = "(-disk-min-free)";

static OF_NODE: RwLock<Option<Arc<Lender>>> = RwLock::new(None);

/// The node of this process keeps its data in `dir`, and is short below `min_bytes`. `wake` is
/// called when space is asked for while less than twice as much is free. It must not block.
pub fn protect(dir: &Path, min_bytes: u64, wake: Box<dyn Fn() + Send + Sync>) {
    *OF_NODE.write() = Some(Lender::new(dir, min_bytes, wake));
}

/// With less free space than this, caches are dropped. `min_bytes` is `-disk-min-free`.
pub fn ample(min_bytes: u64) -> u64 {
    min_bytes.saturating_mul(2)
}

/// The room that a disk needs so as not to be short. To avoid flapping, one that `is_short` needs
/// an eighth more than the minimum.
pub fn enough(min_bytes: u64, is_short: bool) -> u64 {
    min_bytes.saturating_add(if is_short { min_bytes / 8 } else { 0 })
}

/// What loans leave of a disk that is not short. Down to here they count as room, so that a node
/// just above its minimum still serves requests. It recalls those that stay.
pub fn floor(min_bytes: u64) -> u64 {
    min_bytes - min_bytes / 4
}

/// The node can drop so many bytes of caches. Call it at each poll.
pub fn set_cached(bytes: u64) {
    if let Some(lender) = of_node() {
        lender.cached.store(bytes, SeqCst);
        // A shortage begins and ends also while nobody borrows.
        lender.floor(lender.free());
    }
}

/// Holes can free so many bytes more. Gives the free bytes that loans have asked for since the last
/// call. Call it at each poll.
pub fn offer_holes(bytes: u64) -> u64 {
    of_node().map_or(0, |lender| lender.offer_holes(bytes))
}

/// What loans hold on the node's disk, including those that are recalled and not yet freed.
pub fn lent_bytes() -> u64 {
    of_node().map_or(0, |lender| lender.lent_bytes())
}

/// Like [`Lender::recall`]. Most jobs are short, so a young loan counts as if it were recalled.
pub fn recall(bytes: u64) {
    of_node().inspect(|lender| lender.recall(bytes, GRACE));
}

/// What a new loan in `dir` could take, once the caches are dropped.
pub fn room(dir: &Path) -> u64 {
    Lender::of(dir).map_or_else(|| free_bytes(dir).unwrap_or(u64::MAX), |it| it.room(it.free()))
}

/// The same for data, which may leave the node short.
pub fn room_for_data(dir: &Path) -> u64 {
    let of =
        |it: Arc<Lender>| (it.free() + it.cached.load(SeqCst)).saturating_sub(it.min_bytes / 4);
    Lender::of(dir).map_or_else(|| room(dir), of)
}

/// Fails if the loan of this file is recalled. See [`Loan::until_closed`].
pub fn check(file: &File) -> io::Result<()> {
    let Some(lender) = of_node() else { return Ok(()) };
    let is_this = |it: &&HandedOver| it.loan.is_recalled() && it.is(file.metadata());
    lender.handed_over.lock().iter().find(is_this).map_or(Ok(()), |it| it.loan.check())
}

/// Whether an error that is only known by its text comes from a loan.
pub fn is_cause_of(error: &str) -> bool {
    error.contains(FLAG)
}

fn of_node() -> Option<Arc<Lender>> {
    OF_NODE.read().clone()
}

fn device(dir: &Path) -> Option<u64> {
    dir.metadata().ok().map(|it| it.dev())
}

/// The disk of a node, with its loans.
pub struct Lender {
    dir: PathBuf,
    device: Option<u64>,
    min_bytes: u64,
    wake: Box<dyn Fn() + Send + Sync>,
    cached: AtomicU64,
    punchable: AtomicU64,
    /// The free bytes that holes should make.
    wanted: AtomicU64,
    /// What may be lent before the disk is asked again.
    unchecked: AtomicU64,
    /// Whether the node would be short without its loans.
    is_short: AtomicBool,
    loans: Mutex<Vec<Weak<Debt>>>,
    handed_over: Mutex<Vec<HandedOver>>,
}

impl Lender {
    pub fn new(dir: &Path, min_bytes: u64, wake: Box<dyn Fn() + Send + Sync>) -> Arc<Lender> {
        Arc::new(Lender {
            dir: dir.to_owned(),
            device: device(dir),
            min_bytes,
            wake,
            cached: AtomicU64::new(0),
            punchable: AtomicU64::new(0),
            wanted: AtomicU64::new(0),
            unchecked: AtomicU64::new(0),
            is_short: AtomicBool::new(false),
            loans: Mutex::default(),
            handed_over: Mutex::default(),
        })
    }

    /// The node's, if it protects the disk of `dir`.
    pub fn of(dir: &Path) -> Option<Arc<Lender>> {
        of_node().filter(|it| it.min_bytes > 0 && device(dir) == it.device)
    }

    fn debts(&self) -> Vec<Arc<Debt>> {
        let is_open = |it: &HandedOver| it.is(it.descriptor.metadata());
        self.handed_over.lock().retain(is_open);
        self.loans.lock().iter().filter_map(Weak::upgrade).collect()
    }

    pub fn lent_bytes(&self) -> u64 {
        self.debts().iter().map(|it| it.bytes.load(SeqCst)).sum()
    }

    /// If the file system cannot tell, there is no limit.
    fn free(&self) -> u64 {
        free_bytes(&self.dir).unwrap_or(u64::MAX).min(u64::MAX / 2)
    }

    fn offer_holes(&self, bytes: u64) -> u64 {
        self.punchable.store(bytes, SeqCst);
        self.wanted.swap(0, SeqCst)
    }

    fn droppable(&self) -> u64 {
        self.cached.load(SeqCst) + self.punchable.load(SeqCst)
    }

    /// Asks for holes if so many bytes would leave less than the floor, and waits for them if they
    /// would leave less than a quarter of the minimum. Gives the free bytes.
    fn await_holes(&self, bytes: u64, mut free: u64) -> u64 {
        let wanted = bytes + floor(self.min_bytes);
        let mut deadline = Instant::now() + HOLES_TIME_MAX;
        while free < wanted && self.punchable.load(SeqCst) > 0 {
            self.wanted.fetch_max(wanted, SeqCst);
            (self.wake)();
            if free >= bytes + self.min_bytes / 4 || Instant::now() >= deadline {
                return free;
            }
            std::thread::sleep(HOLES_POLL_INTERVAL);
            let before = std::mem::replace(&mut free, self.free());
            if free > before + STEP_BYTES {
                deadline = Instant::now() + HOLES_TIME_MAX;
            }
        }
        // The last holes may have come after the last look.
        if free < wanted { self.free() } else { free }
    }

    /// What loans must leave.
    fn floor(&self, free: u64) -> u64 {
        let enough = enough(self.min_bytes, self.is_short.load(SeqCst));
        let is_short = free < enough && free + self.droppable() + self.lent_bytes() < enough;
        self.is_short.store(is_short, SeqCst);
        if is_short { self.min_bytes / 4 } else { floor(self.min_bytes) }
    }

    /// What loans may take of `free` bytes and the caches.
    fn room(&self, free: u64) -> u64 {
        if free < ample(self.min_bytes) {
            (self.wake)();
        }
        (free + self.droppable()).saturating_sub(self.floor(free))
    }

    /// Fails unless loans may grow by so many bytes now.
    pub fn admit(&self, bytes: u64) -> io::Result<()> {
        if self.unchecked.try_update(SeqCst, SeqCst, |left| left.checked_sub(bytes)).is_ok() {
            return Ok(());
        }
        let free = self.free();
        let room = self.room(free);
        let free = if bytes <= room { self.await_holes(bytes, free) } else { free };
        let room = room.min(free.saturating_sub(self.min_bytes / 4));
        // Half, because bytes that others were granted may not be written yet.
        self.unchecked.store((room.saturating_sub(bytes) / 2).min(STEP_BYTES), SeqCst);
        if bytes <= room { Ok(()) } else { Err(self.error("has no space to spare")) }
    }

    fn error(&self, what: &str) -> io::Error {
        let text = format!("the disk of {} {what} {FLAG}", self.dir.display());
        io::Error::new(ErrorKind::StorageFull, text)
    }

    /// Recalls loans, largest first, until so many bytes will come back. Those that are recalled
    /// already count, and so do those younger than `grace`. It does not wait for them.
    pub fn recall(&self, bytes: u64, grace: Duration) {
        let is_coming = |it: &Debt| it.is_recalled.load(SeqCst) || it.since.elapsed() < grace;
        let sized = |it: Arc<Debt>| (is_coming(&it), it.bytes.load(SeqCst), it);
        let mut debts = Vec::from_iter(self.debts().into_iter().map(sized));
        debts.sort_by_key(|(is_coming, held, _)| std::cmp::Reverse((*is_coming, *held)));
        let mut coming = 0;
        for (is_coming, held, debt) in debts.into_iter().filter(|it| it.1 > 0) {
            if !is_coming && coming < bytes {
                log::warn!(target: "disk", "ending a job whose temporary files take {held} bytes");
                debt.is_recalled.store(true, SeqCst);
                // To free a large file takes long. Without a thread, the owner frees it.
                if debt.free.lock().is_some() {
                    let _ = Thread::new("recall", OnPanic::Alarm).spawn(move || debt.free());
                }
            }
            coming += held;
        }
    }
}

struct Debt {
    since: Instant,
    bytes: AtomicU64,
    is_recalled: AtomicBool,
    free: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Debt {
    fn free(&self) {
        // The lock is held meanwhile, for `Loan::free_by_owner`.
        let mut locked = self.free.lock();
        if let Some(free) = locked.take() {
            free();
            self.bytes.store(0, SeqCst);
        }
    }
}

/// The disk space of one job. It ends when the last clone is dropped.
#[derive(Clone)]
pub struct Loan {
    lender: Option<Arc<Lender>>,
    debt: Arc<Debt>,
    allowance: u64,
}

impl Loan {
    /// A loan of no bytes yet, on the disk of `dir`. Its owner must call [`Loan::check`] several
    /// times a second, or use [`Loan::on_recall`].
    pub fn new(dir: &Path) -> Loan {
        Loan::of(Lender::of(dir))
    }

    pub fn of(lender: Option<Arc<Lender>>) -> Loan {
        let debt = Arc::new(Debt {
            since: Instant::now(),
            bytes: AtomicU64::new(0),
            is_recalled: AtomicBool::new(false),
            free: Mutex::new(None),
        });
        if let Some(lender) = &lender {
            let mut loans = lender.loans.lock();
            if loans.len() == loans.capacity() {
                loans.retain(|it| it.strong_count() > 0);
            }
            loans.push(Arc::downgrade(&debt));
        }
        Loan { lender, debt, allowance: 0 }
    }

    /// So many bytes are never refused, although they can be recalled.
    pub fn with_allowance(self, allowance: u64) -> Loan {
        Loan { allowance, ..self }
    }

    /// For an owner that may wait for others: after a recall, `free` frees all bytes on another
    /// thread. So the owner may trust what it has read only if [`Loan::check`] succeeds afterwards.
    pub fn on_recall(&self, free: impl FnOnce() + Send + 'static) {
        *self.debt.free.lock() = Some(Box::new(free));
    }

    /// Undoes [`Loan::on_recall`]. If it succeeds, the bytes are intact and stay so.
    pub fn free_by_owner(&self) -> io::Result<()> {
        self.debt.free.lock().take();
        self.check()
    }

    /// The loan lasts until this descriptor of a complete file is closed. This is for types that
    /// hold a plain `File`. Whoever reads it for long must call [`check`].
    pub fn until_closed(self, file: &File) -> io::Result<()> {
        let Some(lender) = self.lender.clone() else { return Ok(()) };
        let status = file.metadata()?;
        self.debt.bytes.store(status.len(), SeqCst);
        self.check()?;
        let descriptor = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
        let mut files = lender.handed_over.lock();
        // An earlier file had this descriptor, and may have had the same inode.
        files.retain(|it| it.descriptor != descriptor);
        files.push(HandedOver { loan: self, descriptor, status });
        Ok(())
    }

    pub fn bytes(&self) -> u64 {
        self.debt.bytes.load(SeqCst)
    }

    /// Call it before the job's files grow to so many bytes. Fails if the loan is recalled, or the
    /// disk cannot spare them.
    pub fn grow_to(&self, bytes: u64) -> io::Result<()> {
        self.check()?;
        let granted = self.bytes().max(self.allowance);
        if let (Some(lender), more @ 1..) = (&self.lender, bytes.saturating_sub(granted)) {
            lender.admit(more)?;
        }
        self.debt.bytes.fetch_max(bytes, SeqCst);
        Ok(())
    }

    /// The job has freed all but so many bytes.
    pub fn shrink_to(&self, bytes: u64) {
        self.debt.bytes.fetch_min(bytes, SeqCst);
    }

    /// Set once the loan is recalled.
    pub fn recalled(&self) -> &AtomicBool {
        &self.debt.is_recalled
    }

    pub fn is_recalled(&self) -> bool {
        self.recalled().load(SeqCst)
    }

    /// Fails if the loan is recalled.
    pub fn check(&self) -> io::Result<()> {
        let lender = self.lender.as_ref().filter(|_| self.is_recalled());
        lender.map_or(Ok(()), |it| Err(it.error("ran short, so temporary files were given up")))
    }
}

struct HandedOver {
    loan: Loan,
    descriptor: PathBuf,
    status: Metadata,
}

impl HandedOver {
    fn is(&self, file: io::Result<Metadata>) -> bool {
        let identity = |it: &Metadata| (it.dev(), it.ino(), it.len());
        file.is_ok_and(|it| identity(&it) == identity(&self.status))
    }
}

#[cfg(test)]
mod tests;
