//! The clients. Each stays with one node and ignores `/readyz`, like a proxy without health checks.
//! Each request has a connection of its own, so that none fails because an idle one was closed.

use crate::client::{Outcome, classify};
use crate::http::Client;
use crate::rng::Rng;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::thread::{JoinHandle, sleep, spawn};
use std::time::{Duration, Instant};

/// For so long a commit with an unknown outcome is repeated.
const COMMIT_LIMIT: Duration = Duration::from_secs(15);
const TICK: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    Queued,
    /// Recorded only if it fails.
    Begin,
    Commit,
}

/// The attempt to insert one row.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) id: u64,
    pub(super) kind: Kind,
    pub(super) node: usize,
    /// For a commit, when the client learned that its transaction was open.
    pub(super) opened: Duration,
    pub(super) sent: Duration,
    pub(super) answered: Duration,
    pub(super) outcome: Outcome,
    /// Whether any node has accepted a connection for it.
    pub(super) is_delivered: bool,
}

struct Shared {
    began: Instant,
    ports: Vec<u16>,
    is_over: AtomicBool,
    is_slow: AtomicBool,
    /// When each node got its first signal.
    signals: Vec<OnceLock<Instant>>,
    stall_ms: AtomicU64,
    writes: Mutex<Vec<Write>>,
}

/// The clients of one stop. Dropping it tells them to end.
pub(super) struct Load {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    /// With `long`, each node also has a transaction that commits so long after its signal.
    pub(super) fn start(ports: Vec<u16>, long: Option<Duration>) -> Load {
        let nodes = ports.len();
        let shared = Shared {
            began: Instant::now(),
            ports,
            is_over: AtomicBool::new(false),
            is_slow: AtomicBool::new(false),
            signals: vec![OnceLock::new(); nodes],
            stall_ms: AtomicU64::new(0),
            writes: Mutex::default(),
        };
        let mut load = Load { shared: Arc::new(shared), threads: Vec::new() };
        let shared = Arc::clone(&load.shared);
        load.threads.push(spawn(move || shared.measure_stalls()));
        // The cluster gets about the same load whatever its size.
        let pause_ms = 100 * nodes as u64;
        for node in 0..nodes {
            load.repeat(pause_ms, move |shared, _| shared.write(node, Kind::Plain, ""));
            load.repeat(pause_ms, move |shared, _| shared.write(node, Kind::Queued, "?queue"));
            for _ in 0..if nodes == 1 { 4 } else { 2 } {
                load.repeat(2 * pause_ms, move |shared, rng| {
                    let (mode, ms) =
                        if rng.one_in(4) { ("immediate", 60) } else { ("concurrent", 500) };
                    shared.transact(node, mode, || sleep(Duration::from_millis(rng.below(ms))));
                });
            }
            if let Some(long) = long {
                let shared = Arc::clone(&load.shared);
                load.threads.push(spawn(move || shared.transact_long(node, long)));
            }
        }
        load
    }

    fn repeat(&mut self, pause_ms: u64, work: impl Fn(&Shared, &mut Rng) + Send + 'static) {
        let (shared, mut rng) = (Arc::clone(&self.shared), Rng::new(next_id()));
        self.threads.push(spawn(move || {
            while !shared.is_over.load(SeqCst) {
                work(&shared, &mut rng);
                sleep(Duration::from_millis(rng.between(0, pause_ms)));
                for _ in 0..4 {
                    if shared.is_slow.load(SeqCst) {
                        sleep(Duration::from_millis(pause_ms));
                    }
                }
            }
        }));
    }

    /// The clock of all records.
    pub(super) fn now(&self) -> Duration {
        self.shared.began.elapsed()
    }

    /// Saves processor time while no node is stopping.
    pub(super) fn set_slow(&self, is_slow: bool) {
        self.shared.is_slow.store(is_slow, SeqCst);
    }

    pub(super) fn note_signal(&self, node: usize) {
        self.shared.signals[node].get_or_init(Instant::now);
    }

    /// Succeeds if each of these nodes has acknowledged each kind of write since then.
    pub(super) fn is_served(&self, nodes: &[usize], since: Duration) -> Result<(), String> {
        let writes = self.shared.writes();
        for node in nodes {
            let own = || writes.iter().filter(|it| it.node == *node && it.sent >= since);
            for kind in [Kind::Plain, Kind::Queued, Kind::Commit] {
                if !own().any(|it| it.kind == kind && it.outcome == Outcome::Ok) {
                    let last = own().rfind(|it| it.outcome != Outcome::Ok).map(|it| &it.outcome);
                    return Err(format!("no {kind:?} succeeds on n{}: {last:?}", node + 1));
                }
            }
        }
        Ok(())
    }

    /// Returns the records, and the longest time for which the machine has not run a thread.
    pub(super) fn finish(mut self) -> (Vec<Write>, Duration) {
        self.shared.is_over.store(true, SeqCst);
        self.threads.drain(..).for_each(|thread| thread.join().expect("no client panics"));
        let writes = std::mem::take(&mut *self.shared.writes());
        (writes, Duration::from_millis(self.shared.stall_ms.load(SeqCst)))
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.shared.is_over.store(true, SeqCst);
    }
}

fn next_id() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, SeqCst)
}

impl Shared {
    fn writes(&self) -> MutexGuard<'_, Vec<Write>> {
        self.writes.lock().expect("nobody panics with the lock")
    }

    fn measure_stalls(&self) {
        while !self.is_over.load(SeqCst) {
            let due = Instant::now() + TICK;
            sleep(TICK);
            self.stall_ms.fetch_max(due.elapsed().as_millis() as u64, SeqCst);
        }
    }

    /// The status, the outcome and the answer, or `None` if the port is closed.
    fn post(&self, node: usize, path: &str, body: &str) -> Option<(u16, (Outcome, Value))> {
        match Client::new(self.ports[node]).post(path, body) {
            Err(error) if error.kind() == std::io::ErrorKind::NotConnected => None,
            reply => Some((reply.as_ref().map_or(0, |it| it.status), classify(reply))),
        }
    }

    fn insert(&self, node: usize, kind: Kind, path: &str) -> Option<(Write, Value)> {
        let (id, sent) = (next_id(), self.began.elapsed());
        let body = json!([["INSERT INTO rows VALUES(?, ?)", id, node + 1]]).to_string();
        let (_, (outcome, answer)) = self.post(node, path, &body)?;
        let answered = self.began.elapsed();
        let write =
            Write { id, kind, node, opened: answered, sent, answered, outcome, is_delivered: true };
        Some((write, answer))
    }

    fn write(&self, node: usize, kind: Kind, query: &str) {
        if let Some((write, _)) = self.insert(node, kind, &format!("/db/execute{query}")) {
            self.writes().push(write);
        }
    }

    fn transact(&self, node: usize, mode: &str, think: impl FnOnce()) {
        let path = format!("/db/transactions?mode={mode}");
        let Some((mut write, answer)) = self.insert(node, Kind::Begin, &path) else { return };
        if let Some(id) = answer["transaction"].as_str() {
            if write.outcome == Outcome::Ok {
                think();
                self.commit(&mut write, &format!("/db/transactions/{id}/commit"));
            } else {
                self.post(node, &format!("/db/transactions/{id}/rollback"), "");
            }
        }
        self.writes().push(write);
    }

    fn transact_long(&self, node: usize, long: Duration) {
        // It must not reach `-transaction-idle` while other nodes stop.
        let is_due = || match self.signals[node].get() {
            Some(signal) => signal.elapsed() >= long,
            None => self.is_over.load(SeqCst) || self.began.elapsed() > Duration::from_secs(30),
        };
        self.transact(node, "concurrent", || {
            while !is_due() {
                sleep(TICK);
            }
        });
    }

    /// Asks the transaction's own node first, and then all in turn until one knows the outcome.
    fn commit(&self, write: &mut Write, path: &str) {
        (write.kind, write.sent, write.is_delivered) = (Kind::Commit, self.began.elapsed(), false);
        write.outcome = Outcome::Fail("every port is closed".into());
        let (nodes, mut closed, mut story) = (self.ports.len(), 0, String::new());
        for node in (0..nodes).cycle().skip(write.node) {
            if closed == nodes || self.began.elapsed() > write.sent + COMMIT_LIMIT {
                break;
            }
            let Some((status, (outcome, _))) = self.post(node, path, "") else {
                closed += 1;
                continue;
            };
            (closed, write.is_delivered) = (0, true);
            let (Outcome::Fail(text) | Outcome::Unknown(text)) = outcome else {
                write.outcome = Outcome::Ok;
                break;
            };
            if !story.contains(&text) {
                story += &format!("[n{} at {:.2?}: {text}]", node + 1, self.began.elapsed());
            }
            if status == 409 {
                write.outcome = Outcome::Fail(story);
                break;
            }
            write.outcome = Outcome::Unknown(story.clone());
            sleep(TICK);
        }
        write.answered = self.began.elapsed();
    }
}
