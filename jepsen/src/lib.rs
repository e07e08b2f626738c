//! Causes faults on a cluster of real `ferrolite` processes under load, and checks what the clients
//! have seen.
//!
//! Reading order: `machine` and [`cluster`] (the processes), [`proxy`] (the links between them),
//! [`client`] and [`workload`] (the requests and their history), [`nemesis`] (the faults),
//! [`check`] (finds violations in histories), [`modes`] (complete runs). `operate` is separate: it
//! tests steps of operators instead of faults. Nothing here may repair, repeat or excuse what the
//! product does.
//!
//! The crate is not published. Its interface is the command line, and its Rust items may change.

pub mod args;
mod bottleneck;
pub mod check;
pub mod client;
pub mod cluster;
mod consumer;
pub mod context;
mod edges;
mod machine;
pub mod modes;
mod names;
pub mod nemesis;
mod operate;
mod operator;
pub mod ports;
pub mod procnet;
pub mod proxy;
pub mod report;
pub mod shim;
pub mod workload;

// The HTTP client, the random numbers and the settings are those of the product's own tests. Like
// the files in `c/`, they are symbolic links, because a package holds only its own folder.
pub mod http;
pub mod rng;
pub mod settings;
