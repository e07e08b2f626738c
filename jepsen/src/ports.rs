//! Free loopback ports. Any thread.

use crate::rng::Rng;
use std::collections::VecDeque;
use std::fs::File;
use std::net::TcpListener;
use std::os::fd::AsRawFd;
use std::sync::{LazyLock, Mutex};

/// Below the range for outgoing connections, so that the kernel never uses the port of a node that
/// is down.
const RANGE: (u64, u64) = (15_000, 31_999);
/// Far more than are in use at a time, and few enough to leave ports for other runs.
const REMEMBERED: usize = 4000;
const TRIES_MAX: u32 = 1000;

/// A port on which no process listens, and which no other run has reserved. It is none of the last
/// 4000 ones.
pub fn free_port() -> u16 {
    static USED: Mutex<Option<(VecDeque<u16>, Rng)>> = Mutex::new(None);
    let mut used = USED.lock().expect("nobody panics while holding the lock");
    let (used, rng) = used.get_or_insert_with(|| (VecDeque::new(), Rng::new(seed())));
    for _ in 0..TRIES_MAX {
        let port = rng.between(RANGE.0, RANGE.1) as u16;
        if !used.contains(&port)
            && set_lock(port, libc::F_WRLCK)
            && TcpListener::bind(("127.0.0.1", port)).is_ok()
        {
            used.push_front(port);
            for old in used.drain(used.len().min(REMEMBERED)..) {
                set_lock(old, libc::F_UNLCK);
            }
            return port;
        }
    }
    panic!("no free loopback port in {TRIES_MAX} tries");
}

/// A lock on byte N of a file reserves port N, also while its node is down.
/// `tests/support/pynode.py` uses the same file.
fn set_lock(port: u16, kind: libc::c_int) -> bool {
    static FILE: LazyLock<File> = LazyLock::new(|| {
        // SAFETY: a plain system call.
        let name = format!("ferrolite-test-ports-{}", unsafe { libc::getuid() });
        let file = File::options().create(true).append(true).open(std::env::temp_dir().join(name));
        file.expect("the temporary directory is writable")
    });
    // SAFETY: zero is valid for every field.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_start, lock.l_len) = (kind as libc::c_short, port.into(), 1);
    // SAFETY: the file is open, and the pointer is to a value on this stack.
    unsafe { libc::fcntl(FILE.as_raw_fd(), libc::F_SETLK, &raw const lock) == 0 }
}

/// Different for each process, so that parallel runs rarely try the same ports.
fn seed() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    u64::from(std::process::id()) << 32 ^ now.map_or(0, |t| t.as_nanos() as u64)
}
