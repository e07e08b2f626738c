//! Helpers for tests that run real `ferrolite` processes on loopback.
//!
//! Test threads only. No helper may sleep for a fixed time and hope: it polls until a deadline and
//! then fails with the last observed state. Every process that a test starts is killed when its
//! `Node` goes out of scope.

#![allow(dead_code, reason = "each of the two test targets uses a part")]

pub mod bucket;
pub mod changes;
pub mod databases;
pub mod destinations;
pub mod encryption;
mod environment;
pub mod extension;
pub mod fault;
pub mod group;
pub mod hrana;
pub mod http;
pub mod ledger;
pub mod minio;
pub mod moments;
pub mod net_kit;
pub mod node;
pub mod pending;
pub mod pki;
pub mod procfs;
pub mod relay;
pub mod rng;
pub mod script;
pub mod secrets;
pub mod settings;
pub mod shell;
pub mod space;
pub mod tempdir;
pub mod terminal;
pub mod tools;
pub mod undo;

pub use http::{Client, Reply};
pub use node::{Launch, Node};
pub use rng::Rng;
pub use settings::Settings;
pub use tempdir::TempDir;
pub(crate) use tools::needs;

use std::time::{Duration, Instant};

/// Calls `probe` until it returns something.
///
/// # Panics
/// `probe` returned nothing within `limit`. The panic message contains `what`.
pub fn poll<T>(what: &str, limit: Duration, mut probe: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    repeat(what, limit, || {
        probe().or_else(|| {
            pause_since(began);
            None
        })
    })
}

/// Like [`poll`] without pauses, for a `step` that itself brings the goal nearer.
pub fn repeat<T>(what: &str, limit: Duration, mut step: impl FnMut() -> Option<T>) -> T {
    let end = Instant::now() + limit;
    loop {
        // A step that was itself held up beyond the limit does not count.
        let is_last = Instant::now() >= end;
        if let Some(found) = step() {
            return found;
        }
        assert!(!is_last, "{what}: not within {limit:?}");
    }
}

/// The shortest pause between two attempts of [`poll`].
pub const POLL_PAUSE: Duration = Duration::from_millis(2);

/// Pauses grow, so that a long wait leaves the processors to other tests.
fn pause_since(began: Instant) {
    std::thread::sleep((began.elapsed() / 8).clamp(POLL_PAUSE, 20 * POLL_PAUSE));
}

/// The seed for random choices in a test: `FERROLITE_TEST_SEED` if it is set, so that a failed run
/// can be repeated, else the given one. It is printed, so that a failure shows it.
pub fn seed(default: u64) -> u64 {
    let seed =
        std::env::var("FERROLITE_TEST_SEED").ok().and_then(|s| s.parse().ok()).unwrap_or(default);
    println!("seed {seed} (set FERROLITE_TEST_SEED to change it)");
    seed
}

/// The seeds of a test that tries several: `FERROLITE_SEEDS=100..200` if it is set, else these.
pub fn seeds(default: std::ops::Range<u64>) -> std::ops::Range<u64> {
    let Ok(seeds) = std::env::var("FERROLITE_SEEDS") else { return default };
    let (from, upto) = seeds.split_once("..").expect("FERROLITE_SEEDS is a range");
    let number = |text: &str| text.parse().expect("FERROLITE_SEEDS is a range of numbers");
    number(from)..number(upto)
}

/// Runs the calling test again in a process of its own, which shares no memory and no global state
/// with other tests. Returns true in that process.
pub fn is_alone() -> bool {
    const ALONE: &str = "FERROLITE_TEST_ALONE";
    if std::env::var_os(ALONE).is_some() {
        return true;
    }
    let thread = std::thread::current();
    let test = thread.name().expect("the thread of a test has its name");
    let output = std::process::Command::new(std::env::current_exe().expect("it has a path"))
        .args(["--exact", test, "--nocapture"])
        .env(ALONE, "1")
        .output()
        .expect("it starts");
    let text = String::from_utf8_lossy(&output.stdout);
    print!("{text}{}", String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success() && text.contains(" 1 passed"));
    false
}
