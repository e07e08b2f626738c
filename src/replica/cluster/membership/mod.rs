//! Adds and removes members. Calls from other nodes arrive in `service`. The leader adds a node in
//! `admit`, and removes one for an operator in `readmit` or for its silence in `reaper`; `reaped`
//! brings the latter back. `quorum` checks that a removal is safe, and `changes` runs one change at
//! a time. In `leave`, a node that stops asks for its own removal.

pub(super) mod admit;
pub(super) mod changes;
pub(super) mod leave;
pub(super) mod quorum;
pub(super) mod readmit;
pub(super) mod reaped;
pub(super) mod reaper;
pub(super) mod service;
