//! Runs the state machines of `cluster`. `step` is the protocol between them and their driver.

pub(super) mod admin_threads;
pub(super) mod ask;
pub(super) mod control;
pub(super) mod driver;
pub(super) mod jobs;
pub(super) mod state;
pub(super) mod step;
#[cfg(test)]
pub(crate) mod tasks;
