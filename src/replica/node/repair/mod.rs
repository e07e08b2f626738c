//! Finds and repairs three kinds of fault in a replica. `damage` handles corrupt pages. `verify`
//! finds data that differs between replicas. `suspect` has the nodes agree to skip an entry that
//! crashes them, which `crash_note` identifies.
//!
//! A wrong replica is in `quarantine`: it serves nothing until a snapshot replaces its database,
//! which `diverged_database` keeps. `replica_mismatch` and `result_mismatch` raise alarms,
//! `releases` says which release can replay an entry, and `check_schedule` remembers when the
//! periodic checks last ran.

pub(super) mod check_schedule;
pub mod crash_note;
pub(crate) mod damage;
pub(crate) mod diverged_database;
pub mod quarantine;
pub mod releases;
pub(super) mod replica_mismatch;
pub(super) mod result_mismatch;
pub mod suspect;
pub mod verify;
