//! The command line: flags, the shell, and the import of an rqlite node.

#[path = "../support/mod.rs"]
mod support;

mod check;
mod flags;
mod import;
mod logs;
mod shell;
mod systemd;
