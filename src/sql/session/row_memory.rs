//! Reserves memory for the rows that a statement of an open transaction collects.

use crate::limits::{ENTRY_RESULT_BYTES_MAX, ROW_COPIES};
use ferrolite_base::sys::held;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowMemory {
    /// For the log and for validations, whose results the memory of one node must not decide.
    Uncounted,
    Reserved,
    /// The statement was ended, and its transaction must be rolled back.
    Refused,
}

impl RowMemory {
    /// Whether the statement may have `bytes` of rows. Those beyond the limit go to a spool.
    #[inline]
    pub fn reserve(&mut self, bytes: usize) -> bool {
        if *self == RowMemory::Reserved
            && !held::reserve(ROW_COPIES * bytes.min(ENTRY_RESULT_BYTES_MAX))
        {
            *self = RowMemory::Refused;
        }
        *self != RowMemory::Refused
    }
}
