//! What all threads of a run share: the clock, the addresses of the nodes, when to stop, and
//! when a write was last acknowledged.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::SeqCst};
use std::time::Instant;

/// The shared state of the clients. The cluster itself belongs to the thread that causes and
/// repairs the faults.
pub struct Context {
    /// All times in histories are microseconds since this.
    pub start: Instant,
    /// The HTTP ports of the nodes.
    pub ports: Vec<u16>,
    /// The members that clients may use, whether they respond or not.
    active: Vec<AtomicBool>,
    /// The edge replicas, which serve only local reads.
    pub(crate) edges: Vec<usize>,
    /// Rises when the directory of a node is wiped. After that, the node may know less than before.
    wipes: Vec<AtomicU32>,
    /// Start no new operations.
    stop: AtomicBool,
    /// Also give up running operations.
    quit: AtomicBool,
    /// When a write was last acknowledged.
    last_ack_us: AtomicU64,
    /// The longest pause of a client between two operations, in milliseconds.
    pub think_ms: u64,
    pub seed: u64,
}

impl Context {
    /// The first `count` nodes are members. The other ports are for nodes that may be added later.
    pub fn new(ports: Vec<u16>, count: usize, think_ms: u64, seed: u64) -> Context {
        Context {
            start: Instant::now(),
            active: (0..ports.len()).map(|node| AtomicBool::new(node < count)).collect(),
            edges: Vec::new(),
            wipes: ports.iter().map(|_| AtomicU32::new(0)).collect(),
            ports,
            stop: AtomicBool::new(false),
            quit: AtomicBool::new(false),
            last_ack_us: AtomicU64::new(0),
            think_ms,
            seed,
        }
    }

    pub fn now_us(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    pub fn active_nodes(&self) -> Vec<usize> {
        (0..self.ports.len()).filter(|node| self.active[*node].load(SeqCst)).collect()
    }

    pub fn set_active(&self, node: usize, active: bool) {
        self.active[node].store(active, SeqCst);
    }

    pub fn wipes(&self, node: usize) -> u32 {
        self.wipes[node].load(SeqCst)
    }

    pub fn new_life(&self, node: usize) {
        self.wipes[node].fetch_add(1, SeqCst);
    }

    pub fn stop(&self) {
        self.stop.store(true, SeqCst);
    }

    pub fn stopping(&self) -> bool {
        self.stop.load(SeqCst)
    }

    pub fn quit(&self) {
        self.quit.store(true, SeqCst);
    }

    pub fn quitting(&self) -> bool {
        self.quit.load(SeqCst)
    }

    /// Records that a write was acknowledged now.
    pub fn acknowledged(&self) {
        self.last_ack_us.fetch_max(self.now_us(), SeqCst);
    }

    pub fn last_ack_us(&self) -> u64 {
        self.last_ack_us.load(SeqCst)
    }
}
