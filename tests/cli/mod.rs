//! The command line: flags, the shell, and the import of an rqlite node.

mod check;
mod flags;
mod help;
mod import;
mod init;
mod logs;
mod next_steps;
mod settings;
mod shell;
mod site;
mod status;
mod systemd;
mod undo;
