//! What only entries up to feature level 4 need. Old logs replay by it, so it must not change.

pub(super) mod rebuilds;
pub mod rowids;
pub(super) mod statement;
pub(super) mod transactions;
