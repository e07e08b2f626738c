//! Long and generated scripts and histories.

mod shell;
mod undo;
