//! What SQL can call beyond SQLite's own functions: ours, and those of extensions.

pub(super) mod calls;
pub(super) mod extension;
pub(super) mod math;
pub(super) mod table_function;
