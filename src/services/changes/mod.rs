//! Delivers row changes to subscribers, such as clients of `GET /db/changes` and the webhook of
//! [`cdc`]. A subscriber is a [`Follower`] (unrelated to Raft's), made by [`Hub::follow`].
//!
//! Applied entries leave a list of changes in the database (`sql::changes`). The thread `changes`
//! reads new ones once into a `cache` for all followers. A follower that is further behind reads
//! the database itself, so it delays no other.
//!
//! A *watcher* of a query needs no such list: it waits for a write to a table of its [`Basis`].
//!
//! Neither blocks a thread: each registers a [`Wake`] callback and returns.

mod cache;
pub mod cdc;
pub mod endings;
mod visible;

pub use visible::is_visible;

use cache::ChangeCache;
use crossbeam_channel::{Receiver, Sender, bounded};
use ferrolite_base::command::Request;
use ferrolite_base::sys::held;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::epoch;
use ferrolite_sql::changes::tables::TableSet;
use ferrolite_sql::changes::{self, ChangesFound, Cursor, ListedChange};
use ferrolite_sql::language::quote::literal;
use parking_lot::{Mutex, MutexGuard};
use raft::Index;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;

/// Bytes that are read from the database together.
const PAGE_BYTES: usize = 64 << 10;
/// Twice the processor time that it takes to send something to a follower.
const REST_PER_ROUND: Duration = Duration::from_micros(20);
const REST_PER_CHANGE: Duration = Duration::from_micros(8);
/// After an error, the thread tries again after this time.
const RETRY_TIME: Duration = Duration::from_millis(100);

/// How many entries a reader may be ahead of a replica's applied index.
const REPLICA_LAG_MAX: u64 = 1 << 24;

/// An edge replica without news of a leader for this long does not know where the log ends.
const EDGE_AGE_MAX: Duration = Duration::from_secs(60);

/// Whether `cursor` belongs to another cluster than the one whose leader has committed `commit`.
pub fn is_foreign(cursor: Cursor, commit: Index) -> bool {
    epoch::is_of_later_epoch(cursor.index, commit)
}

/// A callback that runs once when there may be something new. It must not block.
pub type Wake = Box<dyn FnOnce() + Send>;

/// What a follower gets.
pub enum Next {
    /// One or more changes after the cursor, in order.
    Changes(Vec<Arc<ListedChange>>),
    /// There is nothing new. The wake is called when there may be.
    Nothing,
    /// Some changes after the cursor were discarded. The retained ones begin after this entry.
    Gone(Index),
    /// The nodes keep no changes.
    Off,
    /// This node cannot read its database now, or has no memory for the changes.
    NotReady,
}

/// What a result depends on: the tables that were read, and when.
#[derive(Clone, Copy)]
pub struct Basis {
    tables: TableSet,
    time: u64,
}

impl Basis {
    /// Makes the result depend on every table, as an error may.
    pub fn on_all_tables(self) -> Basis {
        Basis { tables: TableSet::ALL, ..self }
    }
}

/// A subscription to the changes. Dropping it removes its callbacks.
pub struct Follower {
    hub: Arc<Hub>,
    number: u64,
    /// The position up to which changes were delivered.
    cursor: Cursor,
    /// The value of [`Hub::history`] when the subscription began.
    history: u64,
}

/// The state that the thread `changes` shares with all followers. Any thread may use it.
pub struct Hub {
    node: OnceLock<NodeHandle>,
    cache: Mutex<ChangeCache>,
    /// The number that the next follower gets.
    followers: AtomicU64,
    /// How many followers exist now.
    live: AtomicU32,
    /// Rises when an edge replica moves to a history (a log) that does not continue its last one.
    history: AtomicU64,
    is_on_edge: AtomicBool,
    /// Wakes the thread.
    notify_tx: Sender<()>,
    is_stopping: AtomicBool,
}

/// The running thread.
pub struct Following {
    hub: Arc<Hub>,
    join: JoinHandle<()>,
}

impl Following {
    /// Starts a hub. It returns [`Next::NotReady`] until it has a node.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start() -> io::Result<Following> {
        let (notify_tx, notify_rx) = bounded(1);
        let hub = Arc::new(Hub::new(notify_tx));
        let followed = Arc::clone(&hub);
        let join = Thread::new("changes", OnPanic::Alarm)
            .stack_size(256 * 1024)
            .spawn(move || followed.run(&notify_rx))?;
        Ok(Following { hub, join })
    }

    pub fn hub(&self) -> Arc<Hub> {
        Arc::clone(&self.hub)
    }

    pub fn stop(self) {
        self.hub.is_stopping.store(true, Ordering::Release);
        self.hub.notify();
        let _ = self.join.join();
    }
}

impl Follower {
    /// The position up to which changes were delivered.
    pub fn cursor(&self) -> Cursor {
        self.cursor
    }

    /// Returns the applied index if the replica has left the history that this follower was
    /// reading, so that its cursor is meaningless.
    pub fn is_abandoned(&self) -> Option<Index> {
        let is_left = self.hub.history.load(Ordering::Acquire) != self.history;
        self.hub.node.get().filter(|_| is_left).map(NodeHandle::applied)
    }

    /// Goes back to a position, to see what follows it again.
    pub fn go_back_to(&mut self, cursor: Cursor) {
        self.cursor = cursor;
    }

    /// The next changes. If there are none, `wake` is called later.
    pub fn next(&mut self, wake: Wake) -> Next {
        let next = self.hub.next(self.number, &mut self.cursor, wake);
        if let Next::Changes(changes) = &next {
            debug_assert!(
                changes.first().is_some_and(|first| first.place > self.cursor),
                "a follower gets no change twice"
            );
            debug_assert!(changes.is_sorted_by_key(|it| it.place), "changes come in order");
            self.cursor = changes.last().map_or(self.cursor, |last| last.place);
        }
        next
    }

    /// How long to pause after receiving this many changes. The pauses limit all followers together
    /// to about half a processor, so that thousands of them cannot starve the writers.
    pub fn rest_after(&self, changes: usize) -> Duration {
        let changes = u32::try_from(changes).unwrap_or(u32::MAX);
        let rest = REST_PER_ROUND.saturating_add(REST_PER_CHANGE.saturating_mul(changes));
        rest.saturating_mul(self.hub.live.load(Ordering::Relaxed))
    }

    /// Calls `wake` when a result with this basis may have changed.
    pub fn when_outdated(&self, basis: Basis, wake: Wake) {
        self.hub.cache.lock().watchers.insert(self.number, (basis, wake));
        self.hub.notify();
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let live = self.hub.live.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(live > 0, "every follower was counted");
        let mut cache = self.hub.cache.lock();
        let wakes = (cache.followers.remove(&self.number), cache.watchers.remove(&self.number));
        // The callbacks' destructors run outside the lock.
        drop(cache);
        drop(wakes);
    }
}

/// A hub that never has a node.
impl Default for Hub {
    fn default() -> Hub {
        Hub::new(bounded(1).0)
    }
}

impl Hub {
    fn new(notify_tx: Sender<()>) -> Hub {
        Hub {
            node: OnceLock::new(),
            cache: Mutex::default(),
            followers: AtomicU64::new(0),
            live: AtomicU32::new(0),
            history: AtomicU64::new(0),
            is_on_edge: AtomicBool::new(false),
            notify_tx,
            is_stopping: AtomicBool::new(false),
        }
    }

    /// Gives the hub the node whose database it reads.
    pub fn attach(&self, node: NodeHandle) {
        let _ = self.node.set(node);
        self.notify();
    }

    pub(crate) fn serve_edge_replica(&self) {
        self.is_on_edge.store(true, Ordering::Relaxed);
    }

    /// Notes that the edge replica has moved to another history, whose indexes may be lower.
    /// Cursors stay valid only if the new history `continues` the old one.
    pub(crate) fn change_history(&self, continues: bool) {
        if !continues {
            self.history.fetch_add(1, Ordering::AcqRel);
            let followers = self.cache.lock().forget();
            followers.into_iter().for_each(|wake| wake());
        }
        self.notify();
    }

    /// The applied index, if this is an edge replica with recent news of a leader.
    pub fn end_on_edge(&self) -> Option<Index> {
        let node = self.node.get().filter(|_| self.is_on_edge.load(Ordering::Relaxed))?;
        node.shared().leader_silence().filter(|it| *it < EDGE_AGE_MAX).map(|_| node.applied())
    }

    /// Subscribes to the changes after `cursor`, or from now on without one. Returns `None` if this
    /// node has no database yet.
    pub fn follow(self: &Arc<Self>, cursor: Option<Cursor>) -> Option<Follower> {
        let history = self.history.load(Ordering::Acquire);
        let cursor = cursor.unwrap_or(Cursor::behind(self.node.get()?.applied()));
        let number = self.followers.fetch_add(1, Ordering::Relaxed);
        self.live.fetch_add(1, Ordering::Relaxed);
        Some(Follower { hub: Arc::clone(self), number, cursor, history })
    }

    /// Whether `cursor` is so far ahead of the applied index that it may belong to another cluster.
    pub fn ends_long_before(&self, cursor: Cursor) -> bool {
        let Some(node) = self.node.get() else { return false };
        let applied = node.applied();
        let is_current = node.is_leader() && applied >= node.leads_from();
        let lag = if is_current { 0 } else { REPLICA_LAG_MAX };
        is_foreign(cursor, Index(applied.0 + lag))
    }

    /// The last entry that could change data.
    pub fn changed(&self) -> Index {
        let changed =
            |node: &NodeHandle| node.shared().applier.changed_index.load(Ordering::Acquire);
        Index(self.node.get().map_or(0, changed))
    }

    /// What the result of a request will depend on. To be called before the request runs.
    /// `None`: this node has no database yet.
    pub fn basis(&self, request: &Request) -> Option<Basis> {
        let readers = self.node.get()?.readers();
        let time = readers.written().now();
        Some(Basis { tables: readers.tables_read(request), time })
    }

    /// Those of the names that are no table on this replica. `None`: it cannot be read now.
    pub fn missing_tables(&self, names: &[String]) -> Option<Vec<String>> {
        let missing = self.node.get()?.readers().ask(|connection| {
            let mut missing = Vec::new();
            for name in names {
                let sql = format!(
                    "SELECT 1 FROM main.sqlite_schema WHERE type = 'table' AND name = {} COLLATE NOCASE",
                    literal(&name.replace('\0', "\\0"))
                );
                if connection.query_integer(&sql)?.is_none() {
                    missing.push(name.clone());
                }
            }
            Ok(missing)
        });
        missing.ok()
    }

    /// Whether a table of `basis` has been written since the basis was taken.
    pub fn is_outdated(&self, basis: &Basis) -> bool {
        self.node
            .get()
            .is_some_and(|node| node.readers().written().is_written_since(basis.tables, basis.time))
    }

    /// Locks the cache. `None`: this replica has diverged, so its changes must not be served.
    fn cache(&self, node: &NodeHandle) -> Option<MutexGuard<'_, ChangeCache>> {
        let mut cache = self.cache.lock();
        let copy = &node.shared().copy;
        cache.belongs_to(copy.taken_over.load(Ordering::Acquire));
        (!copy.quarantine.is_on()).then_some(cache)
    }

    fn next(&self, number: u64, cursor: &mut Cursor, wake: Wake) -> Next {
        let Some(node) = self.node.get() else { return Next::NotReady };
        loop {
            let Some(mut cache) = self.cache(node) else { return Next::NotReady };
            if cache.reaches_back_to(*cursor) {
                let found = cache.after(*cursor);
                if !found.is_empty() {
                    drop(cache);
                    let bytes: usize = found.iter().map(|it| cache::bytes_of(it)).sum();
                    let is_held = held::reserve(changes::CHANGE_COPIES * bytes);
                    return if is_held { Next::Changes(found) } else { Next::NotReady };
                }
                *cursor = cache.end().max(*cursor);
                cache.followers.insert(number, wake);
                drop(cache);
                self.notify();
                return Next::Nothing;
            }
            drop(cache);
            match changes::read(node.readers(), *cursor, PAGE_BYTES) {
                Err(_) => return Next::NotReady,
                Ok(ChangesFound::Off) => return Next::Off,
                Ok(ChangesFound::Gone(after)) => return Next::Gone(after),
                Ok(ChangesFound::Next(found, _)) if !found.is_empty() => {
                    return Next::Changes(found.into_iter().map(Arc::new).collect());
                }
                Ok(ChangesFound::Next(_, applied)) => {
                    let applied = applied.expect("without changes, the list was read to its end");
                    // The cursor may come from a node that is ahead, and must not move back.
                    *cursor = Cursor::behind(applied).max(*cursor);
                    self.cache.lock().begin_at(Cursor::behind(applied));
                }
            }
        }
    }

    fn notify(&self) {
        // If the channel is full, a wake-up is already pending.
        let _ = self.notify_tx.try_send(());
    }

    fn run(&self, notify_rx: &Receiver<()>) {
        let mut waits = None;
        while notify_rx.recv().is_ok() && !self.is_stopping.load(Ordering::Acquire) {
            let Some(node) = self.node.get() else { continue };
            let applied = node.applied();
            self.call_watchers();
            if !self.read_new(node) {
                std::thread::sleep(RETRY_TIME);
                self.notify();
                continue;
            }
            let index = &node.shared().applier.applied;
            if let Some(key) = waits.take() {
                index.forget(key);
            }
            if self.cache.lock().is_awaited() {
                let notify_tx = self.notify_tx.clone();
                let again = move || {
                    let _ = notify_tx.try_send(());
                };
                waits = index.when(applied.next(), Box::new(again));
            }
        }
    }

    fn call_watchers(&self) {
        let due = self.cache.lock().take_watchers(|basis| self.is_outdated(basis));
        due.into_iter().for_each(|wake| wake());
    }

    /// Caches new changes and wakes their followers. Returns false if the database is unreadable.
    fn read_new(&self, node: &NodeHandle) -> bool {
        loop {
            let (from, generation) = {
                let Some(cache) = self.cache(node) else { return false };
                if cache.followers.is_empty() {
                    return true;
                }
                (cache.end(), cache.generation())
            };
            let followers = match changes::read(node.readers(), from, PAGE_BYTES) {
                Err(_) => return false,
                Ok(ChangesFound::Next(found, applied)) => {
                    let is_all = applied.is_some();
                    let end = applied.map(Cursor::behind);
                    let Some(mut cache) = self.cache(node) else { return false };
                    if cache.generation() != generation {
                        continue;
                    }
                    let followers = cache.add(found, end);
                    drop(cache);
                    if is_all && followers.is_empty() {
                        return true;
                    }
                    followers
                }
                // The woken followers read the database, and get the same result there.
                Ok(ChangesFound::Off | ChangesFound::Gone(_)) => self.cache.lock().forget(),
            };
            followers.into_iter().for_each(|wake| wake());
        }
    }
}
