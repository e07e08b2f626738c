//! Finds and repairs what is wrong with a replica: damaged pages (`damage`), data that differs from
//! that of other replicas (`verify`), and an entry that ends the process (`suspect`).

pub(super) mod check_schedule;
pub mod crash_note;
pub(crate) mod damage;
pub(crate) mod diverged_database;
pub mod quarantine;
pub(super) mod replica_mismatch;
pub(super) mod result_mismatch;
pub mod suspect;
pub mod verify;
