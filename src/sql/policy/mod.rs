//! What a client's SQL may do, and what keeps its results equal on all nodes.
//!
//! SQLite's callbacks run on the thread that steps a statement. So each module that has callbacks
//! keeps their state in a thread-local of its own, and the guards of an entry and of a statement
//! set and restore it (`scoped`).

pub mod authorizer;
pub mod callable;
pub mod captured_rows;
pub(crate) mod change_counts;
pub mod clock;
pub mod facts;
pub mod functions;
pub mod geopoly;
pub(crate) mod grants;
pub mod pragma;
pub mod random;
pub mod settings;
pub mod shadow;
pub mod work;
