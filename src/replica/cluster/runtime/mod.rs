//! Runs the state machines of `cluster`. `step` is the protocol between them and their driver.
//!
//! `state` is the little that all machines share, and `control` their view of the running node. All
//! other state belongs to one job each, and `jobs` connects those. `driver` runs a machine on the
//! calling thread and performs its effects. In tests, `tasks` does that in virtual time.

pub(super) mod admin_threads;
pub(super) mod ask;
pub(super) mod control;
pub(super) mod driver;
pub(super) mod jobs;
pub(super) mod state;
pub(super) mod step;
#[cfg(test)]
pub(crate) mod tasks;
