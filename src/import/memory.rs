//! Reserves the memory for the large parts of a file, if a node imports it for a client. They show
//! in the first pass, so a refusal comes before anything is written.

use crate::message::Message;
use ferrolite_base::sys::held;

const TEXT_NO_MEMORY: &str =
    "the node is busy with other large requests (-memory-budget): try again";

/// A row is in memory as text, as values, and as a log entry.
const ROW_COPIES: usize = 3;

/// Fails if any reservation has failed. A guess about the file may have taken that for a fault of
/// the file, so nothing may be built on it.
pub fn check() -> Result<(), Message> {
    if held::was_refused() { Err(Message::new(TEXT_NO_MEMORY)) } else { Ok(()) }
}

#[inline]
pub(crate) fn reserve(bytes: usize) -> Result<(), Message> {
    if held::reserve_lasting(bytes) { Ok(()) } else { Err(Message::new(TEXT_NO_MEMORY)) }
}

#[inline]
pub(crate) fn reserve_row(bytes: usize) -> Result<(), Message> {
    reserve(ROW_COPIES * bytes)
}
