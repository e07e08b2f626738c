//! Snapshots of the whole database, from one node to another.

pub mod delta;
mod placeholder;
mod progress;
pub mod reader;
pub mod swap;
pub mod writer;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
