//! Causes faults on a cluster of real `ferrolite` processes under load, and checks what the clients
//! have seen.
//!
//! Reading order: [`cluster`] (the processes) and [`proxy`] (the links between them), [`client`]
//! and [`workload`] (the requests and their history), [`nemesis`] (the faults), [`check`] (finds
//! violations in histories), [`modes`] (complete runs). [`operate`], `life` and `histories` are
//! separate: they test steps of operators instead of faults. Nothing here may repair, repeat or
//! excuse what the product does.

pub mod args;
mod bottleneck;
pub mod check;
pub mod client;
pub mod cluster;
mod consumer;
pub mod context;
mod edges;
mod histories;
mod life;
pub mod modes;
pub mod nemesis;
pub mod operate;
mod operator;
pub mod ports;
pub mod procnet;
pub mod proxy;
pub mod report;
pub mod shim;
pub mod workload;

// The HTTP client and the random numbers are those of the product's own tests. Like the files
// in `c/`, they are symbolic links, because a package holds only its own folder.
pub mod http;
pub mod rng;
