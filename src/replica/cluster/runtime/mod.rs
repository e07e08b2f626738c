//! Runs the state machines of `cluster`, such as joining or removing a node. A machine never waits:
//! it returns an *effect*, such as a call to a peer, and is resumed with the outcome. Begin with
//! `step`, which defines that. `driver` performs effects on a thread, and `tasks` in virtual time.
//!
//! Machines reach their node through `control`, and peers through `ask`. `state` has what all of
//! them share, and `jobs` the state of each duty, such as admitting or removing members.
//! `admin_threads` serves the requests that must wait.

pub(super) mod admin_threads;
pub(super) mod ask;
pub(super) mod control;
pub(super) mod driver;
pub(super) mod jobs;
pub(super) mod state;
pub(super) mod step;
#[cfg(test)]
pub(crate) mod tasks;
