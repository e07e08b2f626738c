//! Reads the pages of waiting writes in parallel, when the database is larger than the memory.
//!
//! The applier would wait for the disk once for each page. Only SQLite knows which pages a
//! statement needs, so other threads run the small writes of a batch on overlays (private views of
//! the database) and discard the results. That leaves the pages in the kernel's cache. Nothing here
//! changes a result, and no thread exists while the pages are in memory anyway.

use super::overlays::{OpenOverlay, SPARE_TIME, Start};
use crate::Item;
use crate::language::tokens::{self, Leading};
use crate::monitor::slow;
use crate::read::pool::Readers;
use crossbeam_channel::{Receiver, Sender, bounded};
use ferrolite_base::command::{Action, Command, SessionState, Statement};
use ferrolite_base::sys::clock;
use ferrolite_base::sys::machine::threads::disk_read_bytes;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_sqlite::memory::WRITE_BYTES_MAX;
use parking_lot::Mutex;
use raft::{Index, LogId};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

/// The most prefetch threads, and so the most disk reads in parallel.
const THREADS: usize = 8;
/// SQLite compiles deep expressions on the stack. Pages are touched only when used.
const STACK_BYTES: usize = 64 * 1024 * 1024;
/// Waking a thread and beginning an overlay cost more than trying an entry.
const ENTRIES_PER_THREAD: usize = 4;
/// Bounds the changed pages of an overlay, and the age of its snapshot.
const ENTRIES_PER_OVERLAY: usize = 16;

/// Larger writes are left to the applier: trying them would cost more than their reads.
const ENTRY_BYTES_MAX: usize = 16 * 1024;
const STEPS_MAX: u64 = 10_000;
const STATEMENT_BYTES_MAX: i64 = 512 * 1024;

/// After each sample of this many entries, prefetching is on if they have read at least
/// `ENTRY_READ_BYTES_MIN` from disk on average.
const SAMPLE_ENTRIES: u64 = 128;
const ENTRY_READ_BYTES_MIN: u64 = 2048;

type Payload = Arc<[u8]>;
type Waiting = Mutex<VecDeque<Payload>>;

/// The applier's handle, on which it calls `begin` and `end` around each batch.
pub struct Prefetch {
    readers: Arc<Readers>,
    waiting: Arc<Waiting>,
    /// Each message wakes a thread. The channel is created with the first thread.
    calls: Option<(Sender<()>, Receiver<()>)>,
    threads: Vec<JoinHandle<()>>,
    is_on: bool,
    /// The last index of the previous batch, whose remainder may be passed to `begin` again.
    seen: Index,
    sampled_entries: u64,
    /// The bytes that the prefetch threads have read from disk in this sample.
    read_bytes: Arc<AtomicU64>,
    /// The bytes that the applier had read from disk before this sample.
    own_read_bytes: u64,
}

impl Prefetch {
    pub fn new(readers: Arc<Readers>) -> Prefetch {
        Prefetch {
            readers,
            waiting: Arc::default(),
            calls: None,
            threads: Vec::new(),
            is_on: false,
            seen: Index(0),
            sampled_entries: 0,
            read_bytes: Arc::default(),
            own_read_bytes: 0,
        }
    }

    /// Starts prefetching for all entries but the first, which the applier is about to run.
    pub fn begin(&mut self, entries: &[(LogId, Item)]) {
        let [_, .., (last, _)] = entries else { return };
        let is_repeated = self.seen == last.index;
        self.seen = last.index;
        if is_repeated || clock::is_simulated() {
            return;
        }
        self.sample(entries.len() as u64);
        if self.is_on {
            self.try_ahead(&entries[1..]);
        }
    }

    /// Drops the entries that no thread has tried, because the applier has finished them.
    pub fn end(&self) {
        self.waiting.lock().clear();
    }

    fn sample(&mut self, entries: u64) {
        if self.sampled_entries >= SAMPLE_ENTRIES {
            let before = std::mem::replace(&mut self.own_read_bytes, disk_read_bytes());
            let bytes = self.own_read_bytes - before + self.read_bytes.swap(0, Ordering::Relaxed);
            self.is_on = bytes / self.sampled_entries >= ENTRY_READ_BYTES_MIN;
            self.sampled_entries = 0;
        }
        self.sampled_entries += entries;
    }

    fn try_ahead(&mut self, entries: &[(LogId, Item)]) {
        let small = entries.iter().filter_map(|(_, item)| match item {
            Item::Encoded(payload) if payload.len() <= ENTRY_BYTES_MAX => Some(Arc::clone(payload)),
            _ => None,
        });
        self.waiting.lock().extend(small);
        let wanted = self.waiting.lock().len().div_ceil(ENTRIES_PER_THREAD).min(THREADS);
        let (call, calls) = self.calls.get_or_insert_with(|| bounded(THREADS));
        self.threads.retain(|thread| !thread.is_finished());
        for _ in self.threads.len()..wanted {
            let readers = Arc::clone(&self.readers);
            let calls = calls.clone();
            let waiting = Arc::clone(&self.waiting);
            let read_bytes = Arc::clone(&self.read_bytes);
            let thread = Thread::new("prefetch", OnPanic::Alarm).stack_size(STACK_BYTES);
            let work = move || work(&readers, &calls, &waiting, &read_bytes);
            self.threads.extend(thread.spawn(work).ok());
        }
        for _ in calls.len()..wanted {
            let _ = call.try_send(());
        }
    }
}

/// The overlays must be closed before the database is.
impl Drop for Prefetch {
    fn drop(&mut self) {
        self.end();
        self.calls = None;
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

fn work(readers: &Arc<Readers>, calls: &Receiver<()>, waiting: &Waiting, read_bytes: &AtomicU64) {
    WRITE_BYTES_MAX.set(Some(STATEMENT_BYTES_MAX));
    slow::IS_MUTED.set(true);
    let mut counted = 0;
    let next = || waiting.lock().pop_front();
    while calls.recv_timeout(SPARE_TIME).is_ok() {
        while try_entries(readers, std::iter::from_fn(next).take(ENTRIES_PER_OVERLAY)).is_some() {}
        let before = std::mem::replace(&mut counted, disk_read_bytes());
        read_bytes.fetch_add(counted - before, Ordering::Relaxed);
    }
    readers.overlays().close_spares(clock::now());
}

/// Runs entries on one overlay, so that they share the upper pages of the B-trees. Returns how many
/// statements succeeded, or `None` if there was no entry.
fn try_entries(readers: &Arc<Readers>, payloads: impl Iterator<Item = Payload>) -> Option<usize> {
    let mut overlay = None;
    let mut count = None;
    for payload in payloads {
        *count.get_or_insert(0) += try_entry(readers, &mut overlay, &payload);
    }
    count
}

fn try_entry(readers: &Arc<Readers>, overlay: &mut Option<OpenOverlay>, payload: &[u8]) -> usize {
    let Ok(Command { action, seed, unix_time_us, .. }) = Command::decode(payload) else { return 0 };
    let statements: Vec<Statement> = match action {
        Action::Execute(request) | Action::Request(request) => request.statements,
        Action::Batch(batch) => batch.steps.into_iter().map(|step| step.statement).collect(),
        Action::Commit(commit) => commit.steps.iter().map(|step| step.statement).collect(),
        _ => return 0,
    };
    let state = SessionState { is_native: true, ..SessionState::default() };
    let start =
        Start { state, seed, vm_steps_max: STEPS_MAX, time_us: unix_time_us, is_new: false };
    let is_reused = overlay.as_mut().is_some_and(|overlay| overlay.begin_next(start, true));
    if !is_reused {
        *overlay = OpenOverlay::begin_validation(readers, start).ok();
    }
    let Some(overlay) = overlay else { return 0 };
    let writes = statements.iter().filter(|it| tokens::leading(&it.sql) == Leading::Dml);
    writes.map_while(|statement| overlay.run(statement).ok()).filter(Result::is_ok).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReaderOptions;
    use crate::tests::{Node, execute};
    use ferrolite_base::command::{FeatureLevel, Settings};
    use raft::Term;

    fn node() -> (Node, Arc<Readers>) {
        let mut node = Node::new();
        node.one(Action::Configure(Settings::new(FeatureLevel::FOURTH, false)));
        node.execute(&["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]);
        let readers = Arc::new(Readers::open(&node.scratch.file(), ReaderOptions::default()));
        node.writer.attach_readers(Arc::clone(&readers));
        (node, readers)
    }

    fn payload(sql: &[&str]) -> Arc<[u8]> {
        Command::encode_unstamped(&execute(sql), None).into()
    }

    #[test]
    fn only_small_changes_of_rows_are_tried() {
        let (node, readers) = node();
        WRITE_BYTES_MAX.set(Some(STATEMENT_BYTES_MAX));
        let tried = |sql: &[&str]| try_entry(&readers, &mut None, &payload(sql));
        assert_eq!(tried(&["INSERT INTO t VALUES(1, 1)", "DROP TABLE t", "UPDATE t SET x = 2"]), 2);
        assert_eq!(tried(&["INSERT INTO t VALUES(1, hex(zeroblob(4000000)))"]), 0);
        let endless = "INSERT INTO t(x) WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n FROM c) SELECT n FROM c";
        assert_eq!(tried(&[endless]), 0);
        assert_eq!(node.integer("SELECT count(*) FROM t"), 0);
    }

    #[test]
    fn entries_share_an_overlay_also_after_a_failure() {
        let (node, readers) = node();
        let sql = ["(1, 1)", "(1, 2)", "(2, 3)"].map(|row| format!("INSERT INTO t VALUES{row}"));
        assert_eq!(try_entries(&readers, sql.iter().map(|sql| payload(&[sql]))), Some(2));
        assert_eq!(try_entries(&readers, std::iter::empty()), None);
        assert_eq!(node.integer("SELECT count(*) FROM t"), 0);
    }

    #[test]
    fn writes_that_were_tried_ahead_are_applied_once() {
        let (mut node, readers) = node();
        let mut prefetch = Prefetch::new(readers);
        for _ in 0..20 {
            let first = node.writer.applied().id.index.0 + 1;
            let entry = |index| {
                let id = LogId { term: Term(1), index: Index(index) };
                (id, Item::Encoded(payload(&["INSERT INTO t(x) VALUES(1)"])))
            };
            let entries: Vec<_> = (first..first + 40).map(entry).collect();
            prefetch.try_ahead(&entries);
            node.writer.apply_batch(&entries).unwrap();
            prefetch.end();
        }
        assert_eq!(prefetch.threads.len(), THREADS);
        drop(prefetch);
        assert_eq!(node.integer("SELECT count(*) + max(id) FROM t"), 1600);
    }

    #[test]
    fn it_is_on_only_while_entries_read_from_the_disk() {
        let (_node, readers) = node();
        let mut prefetch = Prefetch::new(readers);
        for (bytes, is_on) in [(1 << 40, true), (0, false)] {
            prefetch.sample(1 << 20);
            prefetch.read_bytes.store(bytes, Ordering::Relaxed);
            prefetch.sample(0);
            assert_eq!(prefetch.is_on, is_on);
        }
    }
}
