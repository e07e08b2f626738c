//! A light load during the steps: writes with an `Idempotency-Key`, repeated until they are
//! acknowledged, and reads that must see them. Its threads know only the addresses of the nodes.

use crate::client::{self, rows};
use crate::http::Client;
use crate::rng::Rng;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, RwLock, RwLockWriteGuard};
use std::thread::JoinHandle;
use std::time::Duration;

pub const SCHEMA: &str = "CREATE TABLE IF NOT EXISTS done (k INTEGER, filler TEXT)";
const WRITERS: u64 = 2;
/// The longest wait for a response before another node is tried.
pub const ANSWER_LIMIT: Duration = Duration::from_secs(3);
const LINEARIZABLE: &str = "/db/query?level=linearizable&linearizable_timeout=2s&timeout=2s";
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// What the writers and `judge` share.
#[derive(Default)]
pub struct Book {
    /// The members that clients use.
    pub nodes: Mutex<Vec<SocketAddr>>,
    acknowledged: Mutex<Vec<u64>>,
    next: AtomicU64,
    stop: AtomicBool,
    /// Each writer holds this while it works on a row.
    gate: RwLock<()>,
    /// Reads that did not see an acknowledged row.
    pub blind: Mutex<Vec<String>>,
}

/// The running writers. They end when this is dropped.
pub struct Load {
    book: Arc<Book>,
    threads: Vec<JoinHandle<()>>,
}

impl Load {
    pub fn start(book: &Arc<Book>, rng: &mut Rng) -> Load {
        let spawn = |_| {
            let (book, rng) = (Arc::clone(book), Rng::new(rng.next_u64()));
            std::thread::spawn(move || Writer { book, rng }.run())
        };
        Load { book: Arc::clone(book), threads: (0..WRITERS).map(spawn).collect() }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.book.stop.store(true, SeqCst);
        for thread in self.threads.drain(..) {
            thread.join().expect("a writer does not panic");
        }
    }
}

impl Book {
    /// The rows that were acknowledged so far.
    pub fn acknowledged(&self) -> Vec<u64> {
        self.acknowledged.lock().expect("nobody panics with the lock").clone()
    }

    /// Stops the writers between two rows. Use it only while the cluster accepts writes, because
    /// each writer first finishes its row.
    pub fn pause(&self) -> RwLockWriteGuard<'_, ()> {
        self.gate.write().expect("nobody panics with the lock")
    }

    fn is_over(&self) -> bool {
        self.stop.load(SeqCst)
    }
}

struct Writer {
    book: Arc<Book>,
    rng: Rng,
}

impl Writer {
    fn run(&mut self) {
        while !self.book.is_over() {
            let book = Arc::clone(&self.book);
            let gate = book.gate.read().expect("nobody panics with the lock");
            let key = book.next.fetch_add(1, SeqCst);
            if self.write(key) {
                book.acknowledged.lock().expect("nobody panics with the lock").push(key);
                if self.rng.below(4) == 0 {
                    self.read_back(key);
                }
            }
            drop(gate);
            std::thread::sleep(Duration::from_millis(self.rng.between(2, 15)));
        }
    }

    fn node(&mut self) -> Option<SocketAddr> {
        let nodes = self.book.nodes.lock().expect("nobody panics with the lock");
        (!nodes.is_empty()).then(|| nodes[self.rng.below(nodes.len() as u64) as usize])
    }

    fn write(&mut self, key: u64) -> bool {
        let insert =
            json!([["INSERT INTO done(k, filler) VALUES(?, 'some text that fills the row')", key]]);
        let name = format!("row-{key}");
        while !self.book.is_over() {
            if let Some(node) = self.node() {
                let client = &mut Client::of(node).with_timeout(ANSWER_LIMIT);
                if client::ask(client, "/db/execute?timeout=2s", &insert, Some(&name)).is_ok() {
                    return true;
                }
            }
            std::thread::sleep(RETRY_PAUSE);
        }
        false
    }

    fn read_back(&mut self, key: u64) {
        let Some(node) = self.node() else { return };
        if let Some(count) = read(node, &format!("SELECT count(*) FROM done WHERE k = {key}"))
            && count[0] != 1
        {
            let text = format!(
                "row {key} was acknowledged; a linearizable read through {node} then found {} of it",
                count[0]
            );
            self.book.blind.lock().expect("nobody panics with the lock").push(text);
        }
    }
}

/// The first row of a linearizable read; `None` if the node returns none.
pub fn read(node: SocketAddr, sql: &str) -> Option<Vec<Value>> {
    let client = &mut Client::of(node).with_timeout(ANSWER_LIMIT);
    rows(&client::ask(client, LINEARIZABLE, &json!([sql]), None).ok()?).into_iter().next()
}
