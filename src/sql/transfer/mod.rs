//! Copies a snapshot of the whole database to a node that cannot catch up from the log.
//!
//! `reader` produces the pages, with zeros for free ones, and `delta` skips those that the receiver
//! has. There, `writer` stores them sparse within their `room`, `progress` lets an interrupted
//! transfer resume, and `swap` installs the file. Without room for two databases, the old file is
//! patched in place, and an empty `placeholder` stands in for it meanwhile. The sockets are in
//! `transport`.

pub mod delta;
mod placeholder;
mod progress;
pub mod reader;
mod room;
pub mod swap;
pub mod writer;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
