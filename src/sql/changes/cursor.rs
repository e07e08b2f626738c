//! Positions in the list of changes.

use ferrolite_base::command::change::Change;
use raft::Index;

/// A position in the list: behind this change. Changes are numbered from 0 within their entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cursor {
    pub index: Index,
    pub number: u32,
}

impl Cursor {
    /// Behind all changes of an entry.
    pub fn behind(index: Index) -> Cursor {
        Cursor { index, number: u32::MAX }
    }
}

/// A change with its position.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedChange {
    pub place: Cursor,
    /// The time of the entry, microseconds since the Unix epoch.
    pub time_us: i64,
    pub change: Change,
}
