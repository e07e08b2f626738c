//! The commands of the program, except `serve`.

pub mod bench;
pub mod shell;
