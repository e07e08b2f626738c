//! The one interface for everything that must follow the transactions of the applying connection.
//!
//! Memory and counters outside of the database must match what is committed in it. So each of them
//! is an [`Observer`], and `applier` tells all of them about each event. Observers do not use each
//! other. A new one needs an `impl Observer` and a field in `observers`.

use crate::fatal::Fatal;
use crate::own_table::record::EntryProgress;
use ferrolite_base::command::{Command, FeatureLevel, Outcome, RequestId};
use ferrolite_sqlite::Connection;
use raft::{Index, LogId};

/// An entry whose statements are about to run.
pub struct EntryStart<'a> {
    pub index: Index,
    /// The time of the entry, microseconds since the Unix epoch.
    pub time_us: i64,
    pub command: &'a Command,
    /// What was committed of it before a crash. Empty for nearly all entries.
    pub progress: &'a EntryProgress,
    /// The entry has transactions of its own. Otherwise it shares one with other entries.
    pub is_alone: bool,
}

/// An entry that has been applied. The transaction that holds its last effects is still open.
pub struct EntryEnd<'a> {
    pub id: LogId,
    pub(crate) level: FeatureLevel,
    /// The time of the entry, microseconds since the Unix epoch.
    pub time_us: i64,
    /// `None`: the entry holds no command.
    pub command: Option<&'a Command>,
    pub outcome: &'a Outcome,
    /// The request id under which the outcome is to be kept.
    pub request: Option<&'a RequestId>,
    /// Some results are missing in `outcome`: they were too large to be kept across a crash.
    pub is_incomplete: bool,
    /// The nodes have skipped the entry.
    pub is_skipped: bool,
}

/// Reacts to entries and transactions. Every event has an empty default.
///
/// Each error is fatal for the process.
pub trait Observer {
    /// The statements of an entry are about to run. An entry may begin several times: its
    /// transaction may be rolled back, and the entry applied again.
    fn entry_began(&mut self, _: &Connection, _: &EntryStart<'_>) -> Result<(), Fatal> {
        Ok(())
    }

    /// An entry has been applied. What the observer writes now is committed with the entry.
    fn entry_ended(&mut self, _: &Connection, _: &EntryEnd<'_>) -> Result<(), Fatal> {
        Ok(())
    }

    /// The open transaction is about to be committed. This is the last moment to write in it.
    fn committing(&mut self, _: &Connection) -> Result<(), Fatal> {
        Ok(())
    }

    /// The transaction is committed. No other is open yet.
    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        Ok(())
    }

    /// The transaction is rolled back as a whole, by us or by SQLite. No other is open yet.
    fn rolled_back(&mut self, _: &Connection) -> Result<(), Fatal> {
        Ok(())
    }

    /// One more savepoint is set, inside all that are open.
    fn savepoint_set(&mut self) {}

    /// Everything since savepoint number `number` is undone. The savepoint stays open. Savepoints
    /// are counted from 0, the outermost.
    fn rolled_back_to(&mut self, _: &Connection, _number: usize) -> Result<(), Fatal> {
        Ok(())
    }

    /// Savepoint number `number` and all inside it are gone. Their changes stay.
    fn savepoint_released(&mut self, _number: usize) {}
}

/// A list that is undone with the transaction: what was added since a savepoint goes when the
/// connection is rolled back to that savepoint. Its owner passes the events on.
pub struct UndoableList<T> {
    items: Vec<T>,
    /// For each open savepoint, how many items there were when it was set.
    starts: Vec<usize>,
}

impl<T> Default for UndoableList<T> {
    fn default() -> Self {
        UndoableList { items: Vec::new(), starts: Vec::new() }
    }
}

impl<T> UndoableList<T> {
    pub fn push(&mut self, item: T) {
        self.items.push(item);
    }

    pub fn last(&self) -> Option<&T> {
        self.items.last()
    }

    /// Empties the list and gives what was in it.
    pub fn take(&mut self) -> Vec<T> {
        self.starts.fill(0);
        std::mem::take(&mut self.items)
    }

    /// After a commit or a rollback: no item and no savepoint is left.
    pub fn clear(&mut self) {
        self.items.clear();
        self.starts.clear();
    }

    pub fn savepoint_set(&mut self) {
        self.starts.push(self.items.len());
    }

    pub fn rolled_back_to(&mut self, number: usize) {
        self.starts.truncate(number + 1);
        self.items.truncate(self.starts[number]);
    }

    pub fn savepoint_released(&mut self, number: usize) {
        self.starts.truncate(number);
    }
}

#[cfg(test)]
mod tests {
    use super::UndoableList;

    #[test]
    fn a_rollback_to_a_savepoint_removes_later_items() {
        let mut list = UndoableList::default();
        list.push(1);
        list.savepoint_set();
        list.push(2);
        list.savepoint_set();
        list.push(3);
        list.rolled_back_to(1);
        list.push(4);
        list.savepoint_released(1);
        assert_eq!(list.items, [1, 2, 4], "released changes stay");
        list.savepoint_set();
        list.push(5);
        list.rolled_back_to(0);
        assert_eq!((list.items.as_slice(), list.starts.as_slice()), (&[1][..], &[1][..]));
        assert_eq!(list.take(), [1]);
        list.push(6);
        list.rolled_back_to(0);
        assert!(list.items.is_empty(), "it was added after the savepoint");
    }
}
