//! Free loopback ports. Any thread.

use crate::rng::Rng;
use std::collections::VecDeque;
use std::net::TcpListener;
use std::sync::Mutex;

/// Below the range for outgoing connections, so that the kernel never uses the port of a node that
/// is down.
const RANGE: (u64, u64) = (15_000, 31_999);
/// Far more than are in use at a time, and few enough that a long run finds new ones.
const REMEMBERED: usize = 8000;
const TRIES_MAX: u32 = 1000;

/// A port on which no process listens. It is none of the last 8000 ones.
pub fn free_port() -> u16 {
    static USED: Mutex<Option<(VecDeque<u16>, Rng)>> = Mutex::new(None);
    let mut used = USED.lock().expect("nobody panics while holding the lock");
    let (used, rng) = used.get_or_insert_with(|| (VecDeque::new(), Rng::new(seed())));
    for _ in 0..TRIES_MAX {
        let port = rng.between(RANGE.0, RANGE.1) as u16;
        if !used.contains(&port) && TcpListener::bind(("127.0.0.1", port)).is_ok() {
            used.push_front(port);
            used.truncate(REMEMBERED);
            return port;
        }
    }
    panic!("no free loopback port in {TRIES_MAX} tries");
}

/// Different for each process, so that parallel runs rarely try the same ports.
fn seed() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    u64::from(std::process::id()) << 32 ^ now.map_or(0, |t| t.as_nanos() as u64)
}
