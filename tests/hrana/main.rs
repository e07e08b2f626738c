//! Requests that belong together, against real nodes: Hrana over HTTP and WebSocket, and
//! `/db/transactions`.

#[path = "../support/mod.rs"]
mod support;

mod aborts;
mod blockers;
mod cluster;
mod concurrent;
mod descriptors;
mod differential;
mod hot;
mod kit;
mod large_reads;
mod leaks;
mod locks;
mod memory;
mod migrations;
mod modes;
mod passwords;
mod pipelines;
mod restarts;
mod revocation;
mod scripts;
mod sessions;
mod sockets;
mod statements;
mod temporary;
mod transactions;
mod users;
mod verdicts;
