//! How a new node forms a cluster or joins one. `form` is the way in.

pub(super) mod announce;
pub(super) mod bootstrap;
pub(super) mod bootstrap_state;
pub(super) mod form;
pub(super) mod join;
pub(super) mod register;
