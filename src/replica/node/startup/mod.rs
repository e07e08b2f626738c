//! Opens the data directory of a node, checks what it holds, and starts the threads.

pub mod foreign;
pub mod inventory;
pub mod open;
pub mod recover;
pub mod retire;
