//! What our C code adds to SQLite. `build.rs` compiles `c/additions.c`, which includes the other C
//! files, behind the patched amalgamation. A module here wraps the C file of its name.

pub(super) mod definitions;
pub(super) mod inspection;
pub(super) mod key_questions;
pub(super) mod old_results;
pub(super) mod own_effects;
pub(super) mod patched;
pub(super) mod resets;
pub(super) mod row_watch;
pub(super) mod rowid_hook;
mod time_zone;
pub(super) mod transactions;
pub(super) mod written;
