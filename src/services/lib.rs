//! The services that copy a replica's data elsewhere: backups, the stream of row changes, and edge
//! replicas, which follow a cluster over HTTP without taking part in Raft.
//!
//! This crate is internal, and may change in any release. Programs use `ferrolite`.
//!
//! # The way in
//!
//! [`backup::periodic`] and [`backup::continuous`] write and restore backups, [`changes::Hub`]
//! hands out changes, and [`edge`] has both ends of an edge replica's link.
//!
//! | module, from the highest | what it does |
//! |---|---|
//! | [`edge`] | edge replicas: what a source serves to them, and the thread that follows one |
//! | [`changes`] | the change stream, for clients and for a webhook (`cdc`) |
//! | [`backup`] | periodic and continuous backups, their destinations, restores, point-in-time recovery; `lineage` chooses a backup |
//!
//! # Invariants
//!
//! - Only committed entries leave the node.
//! - A backup or an edge replica's directory of any release opens in every later one.
//! - This crate serves no HTTP itself: the handlers of `ferrolite-api` call it.
//!
//! # Formats
//!
//! JSON formats may only gain keys.
//!
//! - A periodic backup is a SQLite file, with or without gzip, and if encrypted inside an age v1
//!   file. Its object metadata (`ferrolite-*`) has no version, and each item may be missing. Of the
//!   marker `encryption-required`, only the name counts.
//! - `backup::continuous`: `base`, `timeline` and `segment` have version 1, an encrypted segment
//!   version 2. The keys `cancelled`, `digests`, `trail`, `writer` and `entry` are optional. A
//!   segment lists its skipped entries and cancelled statements, because the entry that decides
//!   about them may come later. A change of the `fingerprint` triggers a base backup.
//! - The request for a segment that the leader lacks is JSON.
//! - The configuration of `-auto-backup` and `-auto-restore` has version 1.
//! - In the data directory, `edge-replica` and each line of `archive-rules` have version 1.
//!   `edge-position`, `backup-directory` and `started-empty` have none.
//! - `edge::outbox`: `outbox.sqlite` has version 1, and a batch version 2.
//!
//! Backups of release 0.1.0 do not record from which cluster theirs was restored. In those up to
//! 0.2.0, the diverging logs of a cluster and its clone are detected only if their segments
//! (batches of entries) overlap, or if a periodic backup has an earlier term than the one before
//! it.

#![forbid(unsafe_code)]

pub mod backup;
pub mod changes;
pub mod edge;
#[cfg(test)]
#[path = "../../tests/support/rng.rs"]
mod rng;
