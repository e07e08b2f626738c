//! Snapshots of the whole database, from one node to another.

pub(crate) mod delta;
mod progress;
pub mod reader;
pub mod swap;
pub mod writer;

#[cfg(test)]
pub mod tests;
