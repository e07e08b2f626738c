//! The last changes in memory, and who waits for the next ones.

use super::{Basis, Wake};
use ferrolite_base::command::change::Change;
use ferrolite_sql::changes::{Cursor, ListedChange};
use raft::Index;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

/// Changes that are kept in memory, and about how many bytes they may need.
const CHANGES_MAX: usize = 4096;
const BYTES_MAX: usize = 4 << 20;
/// Changes that a follower gets together.
const PORTION_MAX: usize = 64;

/// All changes between two positions. At first there is no such range.
#[derive(Default)]
pub struct ChangeCache {
    range: Option<(Cursor, Cursor)>,
    changes: VecDeque<(Arc<ListedChange>, usize)>,
    bytes: usize,
    /// Rises when a snapshot replaces the database that the changes were read from.
    generation: u64,
    /// The subscribers that wait for the next change, by their numbers.
    pub followers: HashMap<u64, Wake>,
    /// The subscribers that wait until a result is outdated.
    pub watchers: HashMap<u64, (Basis, Wake)>,
}

impl ChangeCache {
    /// Forgets the changes of a database that was replaced and was perhaps wrong. Who has
    /// seen them goes on behind them.
    pub fn belongs_to(&mut self, generation: u64) {
        if self.generation != generation {
            self.generation = generation;
            self.changes.clear();
            self.bytes = 0;
            self.range = self.range.map(|(_, end)| (end, end));
        }
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Whether all changes behind this position are here, or will be.
    pub fn reaches_back_to(&self, cursor: Cursor) -> bool {
        self.range.is_some_and(|(start, _)| start <= cursor)
    }

    /// All changes up to this position were read.
    pub fn end(&self) -> Cursor {
        self.range.map_or(Cursor::behind(Index(0)), |(_, end)| end)
    }

    pub fn after(&self, cursor: Cursor) -> Vec<Arc<ListedChange>> {
        let at = self.changes.partition_point(|(change, _)| change.place <= cursor);
        let mut bytes = 0;
        let has_room = |(_, more): &&(Arc<ListedChange>, usize)| {
            let before = bytes;
            bytes += more;
            before < super::PAGE_BYTES
        };
        let portion = self.changes.range(at..).take(PORTION_MAX).take_while(has_room);
        portion.map(|(change, _)| Arc::clone(change)).collect()
    }

    /// A follower has seen everything up to this position. If nobody else waits, the range begins
    /// there: nothing before it need be read.
    pub fn begin_at(&mut self, cursor: Cursor) {
        if self.range.is_none() || self.followers.is_empty() && self.end() < cursor {
            self.changes.clear();
            self.range = Some((cursor, cursor));
            self.bytes = 0;
        }
    }

    /// Adds changes behind the end. Gives those who waited for them, if there are any changes.
    pub fn add(&mut self, found: Vec<ListedChange>, end: Option<Cursor>) -> Vec<Wake> {
        let Some((start, before)) = self.range else { return Vec::new() };
        let mut range = (start, before);
        let is_new = !found.is_empty();
        for change in found {
            debug_assert!(
                self.changes.back().is_none_or(|(last, _)| last.place <= change.place),
                "the changes stay sorted for the binary search"
            );
            let bytes = bytes_of(&change);
            range.1 = change.place;
            self.bytes += bytes;
            self.changes.push_back((Arc::new(change), bytes));
        }
        range.1 = end.map_or(range.1, |end| end.max(range.1));
        while self.changes.len() > CHANGES_MAX || self.bytes > BYTES_MAX {
            let Some((oldest, bytes)) = self.changes.pop_front() else { break };
            self.bytes -= bytes;
            range.0 = oldest.place;
        }
        debug_assert!(!self.changes.is_empty() || self.bytes == 0, "only kept changes count");
        self.range = Some(range);
        if is_new { self.take_followers() } else { Vec::new() }
    }

    /// The list has ended, or is not complete any more.
    pub fn forget(&mut self) -> Vec<Wake> {
        self.changes.clear();
        self.range = None;
        self.bytes = 0;
        self.take_followers()
    }

    fn take_followers(&mut self) -> Vec<Wake> {
        self.followers.drain().map(|(_, wake)| wake).collect()
    }

    pub fn take_watchers(&mut self, is_outdated: impl Fn(&Basis) -> bool) -> Vec<Wake> {
        let due = self.watchers.extract_if(|_, (basis, _)| is_outdated(basis));
        due.map(|(_, (_, wake))| wake).collect()
    }

    pub fn is_awaited(&self) -> bool {
        !self.followers.is_empty() || !self.watchers.is_empty()
    }
}

/// About how much memory a change needs.
pub fn bytes_of(record: &ListedChange) -> usize {
    const FIXED_BYTES: usize = 128;
    FIXED_BYTES
        + match &record.change {
            Change::Row(row) => [&row.before, &row.after]
                .into_iter()
                .flatten()
                .flat_map(|state| &state.values)
                .map(ferrolite_base::command::Value::bytes)
                .sum(),
            Change::Schema(text) | Change::Unlisted(text) => text.len(),
            Change::Replaced => 0,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(index: u64) -> ListedChange {
        let place = Cursor { index: Index(index), number: 0 };
        ListedChange { place, time_us: 0, change: Change::Unlisted("t".repeat(100)) }
    }

    #[test]
    fn followers_get_what_is_behind_their_cursor_and_the_oldest_changes_go() {
        let mut cache = ChangeCache::default();
        let behind = |index| Cursor::behind(Index(index));
        assert!(!cache.reaches_back_to(behind(9)));
        cache.begin_at(behind(10));
        assert!(cache.reaches_back_to(behind(10)) && !cache.reaches_back_to(behind(9)));
        let (wake_tx, woken_rx) = std::sync::mpsc::channel();
        cache.followers.insert(1, Box::new(move || wake_tx.send(()).expect("the test listens")));
        assert!(cache.add(Vec::new(), Some(behind(12))).is_empty(), "nothing has changed");
        cache.begin_at(behind(20));
        assert_eq!(cache.end(), behind(12), "somebody waits for what comes after 12");
        let woken = cache.add((13..16).map(change).collect(), Some(behind(16)));
        woken.into_iter().for_each(|wake| wake());
        assert_eq!((woken_rx.try_iter().count(), cache.end()), (1, behind(16)));
        let cursors: Vec<u64> =
            cache.after(behind(13)).iter().map(|record| record.place.index.0).collect();
        assert_eq!(cursors, [14, 15]);
        cache.belongs_to(1);
        assert!(!cache.reaches_back_to(behind(15)) && cache.reaches_back_to(behind(16)));
        let many = CHANGES_MAX as u64 + 100;
        cache.add((17..many).map(change).collect(), None);
        assert_eq!(cache.changes.len(), CHANGES_MAX);
        assert!(!cache.reaches_back_to(behind(20)) && cache.reaches_back_to(behind(99)));
        assert_eq!(cache.after(behind(99)).len(), PORTION_MAX);
    }
}
