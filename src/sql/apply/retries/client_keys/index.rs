//! The hash index of clients' idempotency keys, for `ClientKeys`. A *slot* maps 32 bits of a key's
//! digest to the number of its record. A *chunk* is a row with the slots of a range of hashes.
//!
//! An index that is updated in place would write a random page for each key. Here new slots wait in
//! memory, and a *sweep* moves through the hashes in a circle: each step rewrites a few adjacent
//! chunks, adds the slots that wait for them, and drops those of removed records. So a key costs
//! the same writes whatever the size of the index, and a lookup reads one chunk.
//!
//! The slots that wait are not stored: a start finds them in the records of the last round, which
//! are about a sixtieth of all. From feature level 9 on, where keys have no limit, the steps of a
//! very large index grow, so that fewer slots wait. What a step writes depends only on the log.
//!
//! Chunks divide the hashes by content, so keys with similar hashes do not make one of them large.
//! The rowid of a chunk is the first of its store plus the last hash that it covers. Its value is
//! the number of the next record when it was written, then its slots in ascending order (u64 each,
//! little-endian).

use super::unreadable;
use crate::fatal::Fatal;
use crate::own_table;
use crate::policy::authorizer::RESERVED_TABLE;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError, Step};
use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

/// How many rowids belong to chunks.
pub(super) const ROWS: i64 = 1 << 32;
/// The sweep takes one step for so many new keys.
pub(super) const STEP_KEYS: u64 = 128;
/// Chunks that one step rewrites. More would cost more writes, fewer more memory.
const STEP_CHUNKS: usize = 16;
/// A growing step has one chunk for so many slots. That keeps about 300,000 slots (5 MB) waiting.
const SLOTS_PER_STEP_CHUNK: u64 = 1 << 20;
/// The slots of a chunk: as many as fit into a page of 4 KiB.
const CHUNK_SLOTS: usize = 500;

/// A hash in the high half, and the low half of a record's number.
type Slot = u64;

fn hash_of(slot: Slot) -> u32 {
    (slot >> 32) as u32
}

fn slots_between(first: u32, last: u32) -> RangeInclusive<Slot> {
    u64::from(first) << 32..=u64::from(last) << 32 | u64::from(u32::MAX)
}

/// The number of a slot's record, if that is among the `kept`. Half of the number is enough, since
/// the slot of a removed record is dropped long before 2^32 further ones are added.
fn number_of(slot: Slot, kept: &Range<u64>) -> Option<u64> {
    let number = kept.start + u64::from((slot as u32).wrapping_sub(kept.start as u32));
    (number < kept.end).then_some(number)
}

/// How far the sweep has come. Part of the replicated state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sweep {
    /// The first hash of the next step.
    pub hash: u32,
    /// Slots in all chunks, with those of removed records.
    pub slots: u64,
}

pub(super) struct HashIndex {
    row_first: i64,
    /// See [`step_chunks`].
    pub has_growing_steps: bool,
    select: PreparedStatement,
    insert: PreparedStatement,
    delete: PreparedStatement,
    waiting: BTreeSet<Slot>,
    /// What the open transaction has put into `waiting`, and what it has taken out.
    added: Vec<Slot>,
    swept: Vec<Slot>,
}

impl HashIndex {
    pub fn prepare(connection: &Connection, row_first: i64) -> Result<HashIndex, Fatal> {
        let prepare = |sql: String| own_table::prepare(connection, &sql);
        let behind = row_first + ROWS;
        Ok(HashIndex {
            row_first,
            has_growing_steps: false,
            select: prepare(format!(
                "SELECT id, value FROM {RESERVED_TABLE} WHERE id >= ?1 AND id < {behind} ORDER BY id"
            ))?,
            insert: own_table::prepare_put(connection)?,
            delete: prepare(format!("DELETE FROM {RESERVED_TABLE} WHERE id >= ?1 AND id <= ?2"))?,
            waiting: BTreeSet::new(),
            added: Vec::new(),
            swept: Vec::new(),
        })
    }

    /// Calls `visit` with up to `count` chunks, from the one that covers `hash`: with the last hash
    /// of each, the number of the next record when it was written, and its slots.
    fn read(
        &mut self,
        hash: u32,
        count: usize,
        mut visit: impl FnMut(u32, u64, &[[u8; 8]]),
    ) -> Result<(), Fatal> {
        let failed = |error: SqliteError| Fatal::sqlite("reading the index of keys", &error);
        let mut read = || {
            self.select.bind(1, row_of(self.row_first, hash)).map_err(failed)?;
            for _ in 0..count {
                if self.select.step().map_err(failed)? == Step::Done {
                    break;
                }
                let row = self.select.column_integer(0).ok_or_else(unreadable)?;
                let ([written_at, slots @ ..], []) = self.select.column_bytes(1).as_chunks() else {
                    return Err(unreadable());
                };
                visit((row - self.row_first) as u32, u64::from_le_bytes(*written_at), slots);
            }
            Ok(())
        };
        let result = read();
        self.select.reset();
        result
    }

    /// All records before this number are in the chunks. The later ones must be added after a
    /// start; it does no harm that some of them are in the chunks too.
    pub fn complete_before(&mut self, sweep: Sweep) -> Result<u64, Fatal> {
        // The chunk that comes next has waited longest.
        let mut number = 0;
        self.read(sweep.hash, 1, |_, written_at, _| number = written_at)?;
        Ok(number)
    }

    pub fn add(&mut self, hash: u32, number: u64) {
        let slot = u64::from(hash) << 32 | u64::from(number as u32);
        self.waiting.insert(slot);
        self.added.push(slot);
    }

    /// The numbers of the `kept` records whose keys have this hash.
    pub fn find(&mut self, hash: u32, kept: &Range<u64>) -> Result<Vec<u64>, Fatal> {
        let wanted = slots_between(hash, hash);
        let mut found: Vec<Slot> = self.waiting.range(wanted.clone()).copied().collect();
        self.read(hash, 1, |_, _, slots| {
            let first = slots.partition_point(|slot| u64::from_le_bytes(*slot) < *wanted.start());
            let slots = slots[first..].iter().map(|slot| u64::from_le_bytes(*slot));
            found.extend(slots.take_while(|slot| wanted.contains(slot)));
        })?;
        Ok(found.into_iter().filter_map(|slot| number_of(slot, kept)).collect())
    }

    /// Takes one step of the sweep, inside the open transaction.
    pub fn step(&mut self, sweep: &mut Sweep, kept: &Range<u64>) -> Result<(), Fatal> {
        const DOING: &str = "writing the index of keys";
        let mut slots = Vec::new();
        let mut last_hash = u32::MAX;
        let chunks = if self.has_growing_steps { step_chunks(sweep.slots) } else { STEP_CHUNKS };
        self.read(sweep.hash, chunks, |hash, _, chunk| {
            last_hash = hash;
            slots.extend(chunk.iter().map(|slot| u64::from_le_bytes(*slot)));
        })?;
        sweep.slots = sweep.slots.checked_sub(slots.len() as u64).ok_or_else(unreadable)?;
        let stored = slots.len();
        slots.extend(self.waiting.range(slots_between(sweep.hash, last_hash)));
        for slot in &slots[stored..] {
            self.waiting.remove(slot);
            self.swept.push(*slot);
        }
        slots.retain(|slot| number_of(*slot, kept).is_some());
        // This sort only merges the two runs.
        slots.sort();
        slots.dedup();
        sweep.slots += slots.len() as u64;
        own_table::run_with(
            &mut self.delete,
            &[sweep.hash, last_hash].map(|hash| row_of(self.row_first, hash)),
            DOING,
        )?;
        for (hash, chunk) in divide(&slots, last_hash) {
            let mut value = Vec::with_capacity(8 + 8 * chunk.len());
            value.extend_from_slice(&kept.end.to_le_bytes());
            chunk.iter().for_each(|slot| value.extend_from_slice(&slot.to_le_bytes()));
            own_table::run_with(
                &mut self.insert,
                &[row_of(self.row_first, hash), ValueRef::Blob(&value)],
                DOING,
            )?;
        }
        sweep.hash = last_hash.wrapping_add(1);
        Ok(())
    }

    pub fn committed(&mut self) {
        self.added = Vec::new();
        self.swept = Vec::new();
    }

    pub fn rolled_back(&mut self) {
        self.waiting.extend(self.swept.drain(..));
        for slot in self.added.drain(..) {
            self.waiting.remove(&slot);
        }
    }

    #[cfg(test)]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }
}

/// The chunks of a growing step. It writes at most a page for each key, as an index in place would.
fn step_chunks(slots: u64) -> usize {
    (slots / SLOTS_PER_STEP_CHUNK).clamp(STEP_CHUNKS as u64, STEP_KEYS) as usize
}

fn row_of(row_first: i64, hash: u32) -> ValueRef<'static> {
    ValueRef::Integer(row_first + i64::from(hash))
}

/// Divides sorted slots into chunks of about equal size, each with the last hash that it covers.
/// The last chunk ends at `last_hash`, also if it is empty. Equal hashes stay together.
fn divide(mut slots: &[Slot], last_hash: u32) -> Vec<(u32, &[Slot])> {
    let size = slots.len().div_ceil(slots.len().div_ceil(CHUNK_SLOTS).max(1));
    let mut chunks = Vec::new();
    while slots.len() > size {
        let hash = hash_of(slots[size - 1]);
        let (chunk, rest) = slots.split_at(slots.partition_point(|slot| hash_of(*slot) <= hash));
        if rest.is_empty() {
            break;
        }
        chunks.push((hash, chunk));
        slots = rest;
    }
    chunks.push((last_hash, slots));
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Node;

    /// The index claims a size that no test could fill, which changes nothing but its steps.
    #[test]
    fn the_steps_of_a_very_large_index_leave_fewer_slots_in_memory() {
        let [usual, grown] = [false, true].map(|has_growing_steps| {
            let node = Node::new();
            let connection = node.writer.connection();
            connection.execute("BEGIN").unwrap();
            let mut index = HashIndex::prepare(connection, super::super::ROW_FIRST).unwrap();
            index.has_growing_steps = has_growing_steps;
            let mut sweep = Sweep { hash: 0, slots: 64 * SLOTS_PER_STEP_CHUNK };
            let hash = |number: u64| (number as u32).wrapping_mul(0x9e37_79b1);
            let kept = 0..110_000;
            for number in kept.clone() {
                index.add(hash(number), number);
                if number >= 100_000 && number.is_multiple_of(STEP_KEYS) {
                    index.step(&mut sweep, &(0..number + 1)).unwrap();
                }
            }
            assert!(
                kept.clone().step_by(97).all(|it| index.find(hash(it), &kept).unwrap() == [it])
            );
            index.waiting()
        });
        assert!(2 * grown < usual, "{grown} and {usual}");
    }

    /// As if a client had chosen its keys for their hashes.
    #[test]
    fn close_and_equal_hashes_are_found_also_when_the_numbers_pass_32_bits() {
        let node = Node::new();
        let connection = node.writer.connection();
        let (mut index, mut sweep) =
            (HashIndex::prepare(connection, super::super::ROW_FIRST).unwrap(), Sweep::default());
        let first = (1 << 32) - 10_000;
        let hash = |number: u64| match number % 20 {
            0 => 77,
            1 => u32::MAX - (number % 3) as u32,
            _ => (number * 7919 % 30_011) as u32 + 100,
        };
        for number in first..first + 20_000 {
            index.add(hash(number), number);
            if number.is_multiple_of(STEP_KEYS) {
                index.step(&mut sweep, &(first..number + 1)).unwrap();
            }
        }
        let kept = first + 5_000..first + 20_000;
        for number in (first..kept.end).step_by(7) {
            let found = index.find(hash(number), &kept).unwrap();
            assert_eq!(found.contains(&number), kept.contains(&number), "{number}");
            assert!(found.iter().all(|other| hash(*other) == hash(number)));
        }
        let mut chunks = 0;
        let check = |_, _, slots: &[[u8; 8]]| {
            chunks += 1;
            let beyond = slots.iter().skip(CHUNK_SLOTS - 1);
            let hashes: BTreeSet<_> = beyond.map(|it| hash_of(u64::from_le_bytes(*it))).collect();
            assert!(hashes.len() <= 1, "only equal hashes make a chunk larger");
        };
        index.read(0, usize::MAX, check).unwrap();
        assert!(chunks > 30, "{chunks}");
    }
}
