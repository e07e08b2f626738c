//! Requests that belong together, against real nodes: Hrana over HTTP and WebSocket, and
//! `/db/transactions`.

mod aborts;
mod applications;
mod cluster;
mod concurrent;
mod cursors;
mod descriptors;
mod hot;
mod keys;
mod large_reads;
mod modes;
mod passwords;
mod pipelines;
mod plain;
mod pragmas;
mod rebuilds;
mod savepoints;
mod scripts;
mod sequences;
mod sessions;
mod sockets;
mod statements;
mod temporary;
mod transactions;
mod transfers;
mod users;
