//! Snapshots of the whole database, from one node to another.

pub(crate) mod delta;
mod progress;
pub mod source;
pub mod swap;
pub mod target;

#[cfg(test)]
pub mod tests;
