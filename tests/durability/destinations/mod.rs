//! The life of a backup destination: changed settings, restores, losses and wrong clocks.
//!
//! Prevents: a restore that silently gives older data, a node without alarms whose backups cannot
//! be restored, and a destination that takes the database down.

mod clocks;
mod damage;
mod encrypted;
mod journals;
mod lost_writes;
mod minio;
mod mounts;
mod reports;
mod sources;
