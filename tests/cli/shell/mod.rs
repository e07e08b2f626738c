//! `ferrolite shell` against real nodes: as a script, as rqlite's shell, and in a terminal.

mod addresses;
mod connection;
mod conversation;
mod dump_constraints;
mod dumps;
mod files;
mod foreign_scripts;
mod import;
mod inputs;
mod losses;
mod old_nodes;
mod rqlite;
mod script;
mod watch;
