//! Which tables a statement reads, and when they were last written. So a query that is watched is
//! run again only after a write that can change its result.
//!
//! # The invariant
//!
//! Somebody reads [`TableClock::now`], and after that the database. If a later commit changes what
//! was read, [`TableClock::is_written_since`] is true for that time as soon as the commit is
//! noted, and it stays true. It may also be true without a change: that only costs a rerun.
//!
//! Writers note each commit, whether anybody watches or not. So a set of tables is 256 bits, and a
//! table is one of them. Two tables with the same bit count as written together.

use std::sync::atomic::{AtomicU64, Ordering};

const WORDS: usize = 4;
const BITS: usize = 64 * WORDS;

/// A set of tables. It may seem to hold tables that were never added to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableSet([u64; WORDS]);

impl TableSet {
    pub const NONE: TableSet = TableSet([0; WORDS]);
    pub const ALL: TableSet = TableSet([u64::MAX; WORDS]);

    /// The set of one table. Capitals make no difference, as in SQLite.
    pub fn of(name: &str) -> TableSet {
        // Short names must differ, too. So each byte changes the high bits, and these count.
        let hash = name.bytes().fold(0, |hash: u64, byte| {
            let mixed = hash.rotate_left(5) ^ u64::from(byte.to_ascii_lowercase());
            mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15)
        });
        let bit = (hash >> (u64::BITS - BITS.ilog2())) as usize;
        let mut set = TableSet::NONE;
        set.0[bit / 64] = 1 << (bit % 64);
        set
    }

    pub fn add(&mut self, other: TableSet) {
        self.0.iter_mut().zip(other.0).for_each(|(word, other)| *word |= other);
    }

    pub(crate) fn may_hold(self, name: &str) -> bool {
        self.0.into_iter().zip(TableSet::of(name).0).any(|(word, other)| word & other != 0)
    }

    fn bits(self) -> impl Iterator<Item = usize> {
        self.0.into_iter().enumerate().flat_map(|(word, mut left)| {
            std::iter::from_fn(move || {
                if left == 0 {
                    return None;
                }
                let bit = left.trailing_zeros() as usize;
                left &= left - 1;
                Some(word * 64 + bit)
            })
        })
    }
}

/// Counts the commits, and remembers for each table the last one that has written it. Any thread.
pub struct TableClock {
    now: AtomicU64,
    written: [AtomicU64; BITS],
}

impl Default for TableClock {
    fn default() -> TableClock {
        TableClock { now: AtomicU64::new(0), written: [const { AtomicU64::new(0) }; BITS] }
    }
}

impl TableClock {
    /// Readers can see a commit that has written these tables.
    pub fn note(&self, tables: TableSet) {
        if tables == TableSet::NONE {
            return;
        }
        let now = self.now.fetch_add(1, Ordering::AcqRel) + 1;
        for bit in tables.bits() {
            self.written[bit].fetch_max(now, Ordering::AcqRel);
        }
    }

    pub fn now(&self) -> u64 {
        self.now.load(Ordering::Acquire)
    }

    /// Whether a commit that was noted after this time has written one of the tables.
    pub fn is_written_since(&self, tables: TableSet, time: u64) -> bool {
        tables.bits().any(|bit| self.written[bit].load(Ordering::Acquire) > time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_names_share_a_bit() {
        let numbered = (0..40).map(|n| format!("t{n}"));
        let names = numbered.chain(('a'..='z').map(String::from));
        let sets: std::collections::HashSet<_> = names.map(|name| TableSet::of(&name).0).collect();
        // 66 names that are spread at random have about 58 bits.
        assert!(sets.len() > 50, "{}", sets.len());
    }

    #[test]
    fn only_the_tables_that_were_written_count() {
        let (clock, mut both) = (TableClock::default(), TableSet::of("pets"));
        both.add(TableSet::of("cars"));
        let start = clock.now();
        assert!(!clock.is_written_since(TableSet::ALL, start));
        clock.note(TableSet::of("Cars"));
        assert!(clock.is_written_since(both, start) && !clock.is_written_since(both, clock.now()));
        assert!(!clock.is_written_since(TableSet::of("pets"), start));
        clock.note(TableSet::NONE);
        clock.note(TableSet::ALL);
        assert!(clock.is_written_since(TableSet::of("pets"), start) && clock.now() == start + 2);
        assert!(!clock.is_written_since(TableSet::NONE, start));
    }
}
