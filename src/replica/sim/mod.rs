//! A simulator that runs clusters of real nodes on one thread, in virtual time: the state machines
//! of `node`, `coordinator` and `cluster`, the steps of their drivers, the log, and SQLite on real
//! files. It stands in for threads, clocks, sockets and HTTP. A run depends only on its seed.
//!
//! Reading order: `world` (the event queue), `host` and `process` (a machine and the node on it),
//! `joining` (finding the cluster), `network`, `client` (requests). `files`, `profiles` and
//! `snapshot` supply directories, handshakes and transfers. `scripts` are fixed scenarios.
//! `campaign` generates random runs from `workload` and `faults`, and `history` checks what clients
//! saw. `mutants` are deliberate bugs that it must catch. `CONTRIBUTING.md` has the commands.

mod campaign;
mod client;
mod faults;
mod files;
mod history;
mod host;
mod joining;
mod mutants;
mod network;
mod process;
mod profiles;
mod scripts;
mod snapshot;
mod workload;
mod world;

use std::time::Duration;

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

const fn us(microseconds: u64) -> Duration {
    Duration::from_micros(microseconds)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
