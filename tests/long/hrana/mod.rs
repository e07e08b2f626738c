//! Large, generated and abandoned transactions, and those that meet restarts or a lack of memory.

mod blockers;
mod crowds;
mod differential;
mod leaks;
mod locks;
mod memory;
mod migrations;
mod restarts;
mod revocation;
mod verdicts;
mod write_memory;
