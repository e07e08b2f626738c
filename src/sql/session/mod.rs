//! The database side of interactive transactions. A *session* is a client's stateful connection,
//! and a *step* is one of its statements.
//!
//! The way in is [`overlays::OpenOverlay`], on which `coordinator::session` runs a transaction
//! privately. At COMMIT the recorded steps go to the leader, which validates them if other writes
//! have come between, and logs them for every replica to apply.
//!
//! | module | what it does |
//! |---|---|
//! | `kind` | tells from its text how a step must be served |
//! | `nesting` | tells from their text whether statements leave a transaction open |
//! | `statement` | parameters, descriptions and digests of steps |
//! | `overlay` | a private, writable view of a snapshot, on which an open transaction runs |
//! | `source` | the snapshot below an overlay, which can leave the WAL without changing |
//! | `overlays` | the overlays of a node, and their limits |
//! | `steps` | the steps that a transaction keeps for its commit |
//! | `row_memory` | the memory for the rows of a step |
//! | `size` | the limit on the statements of a transaction |
//! | `spool` | the rows of a cursor, which wait in a file for their client |
//! | `prefetch` | tries waiting writes on overlays, so that their pages are read in parallel |
//! | `validation` | runs transactions again on the leader, to decide whether they commit |
//!
//! `apply::session` runs the steps, on an overlay and in the applier alike.

pub use crate::apply::rowids::assigned_rowids::rowids_in_order;
pub use crate::apply::rowids::reserved_rowids::RowidPool;
pub use crate::apply::rowids::sequences::noting_rowids;

pub mod kind;
pub mod nesting;
mod overlay;
pub mod overlays;
pub mod prefetch;
pub(crate) mod row_memory;
pub mod size;
pub mod spool;
pub mod statement;
pub mod steps;
#[cfg(test)]
mod tests;
pub mod validation;
