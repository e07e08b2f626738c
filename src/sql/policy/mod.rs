//! What a client's SQL may do, and what keeps its results equal on all nodes.
//!
//! - Permissions: `authorizer` is the way in. `callable`, `pragma`, `shadow` and `grants` have the
//!   rules for functions, PRAGMAs, the storage of virtual tables, and users. `stream_pragma` has
//!   the PRAGMAs of drivers that a node answers itself.
//! - Determinism: `clock`, `random`, `functions`, `geopoly`, `change_counts` and `settings`.
//! - Tracking a statement: its properties (`facts`), changed rows (`captured_rows`) and `work`.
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
pub mod stream_pragma;
pub mod work;
