//! Stores the idempotency keys of clients with their outcomes, from feature level 4 on, so that a
//! retry is not applied twice. `request_ids` calls [`ClientKeys`], and says how long keys are kept.
//! `index` finds a key on disk by its hash, and `retention` has the figures for monitoring.
//!
//! Applier thread only. Everything is part of the replicated state. Each [`Store`] has these rows
//! of the reserved table (integers little-endian):
//! - The [`State`]: version u8, then its fields as u64. It is missing before the first key.
//! - The chunks of the index.
//! - Behind those, one record for each key, numbered in log order: 16 bytes of the
//!   key's BLAKE3 hash, fingerprint u64, index u64, term u64, entry time i64, and the outcome until
//!   the end, which is empty if it is not kept. The digest stands for the key, so that a long key
//!   costs no more than a short one. From feature level 5 on, [`OWNER_FOLLOWS`] and a u64 that
//!   stands for the key's user may precede the outcome.

mod index;
mod retention;
#[cfg(test)]
mod tests;

pub use retention::KeyRetention;

use crate::apply::retries::outbox;
use crate::apply::retries::request_ids::{
    CLIENT_IDS_KEPT_US, Now, OUTCOME_BYTES_MAX, OUTCOMES_BYTES_MAX, SHORT_LIVED_IDS_KEPT_US,
    SHORT_OUTCOME_BYTES_MAX, TRIM_ROWS_MAX, has_lasted, is_past_retries, repeat_of,
};
use crate::fatal::Fatal;
use crate::own_table;
use crate::own_table::changes::ROW_CHUNK_FIRST;
use crate::policy::authorizer::RESERVED_TABLE;
use byteorder::{ByteOrder, LE};
use ferrolite_base::command::{Outcome, Repeat, RequestId, Settings, ValueRef};
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError, Step};
use index::{HashIndex, STEP_KEYS, Sweep};
use raft::bytes::Reader;
use raft::{Index, LogId, Term};
use std::ops::Range;

/// The rows of this module begin here, and end where those of changes begin. Those of `outbox` lie
/// between the two stores.
pub(in crate::apply) const ROW_FIRST: i64 = 1 << 52;

/// The keys of one lifetime. They expire in the order in which they came.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum Store {
    Daily,
    /// Exists from feature level 6 on. These keys expire by age only, however many there are.
    ShortLived,
}

impl Store {
    pub fn state_row(self) -> i64 {
        if self == Store::Daily { 11 } else { 15 }
    }

    fn first_row(self) -> i64 {
        if self == Store::Daily { ROW_FIRST } else { 1 << 60 }
    }

    /// Records lie behind the index, so that they are usually appended to the table.
    fn row_of(self, number: u64) -> i64 {
        let number = i64::try_from(number).expect("there are fewer keys than entries");
        self.first_row() + index::ROWS + number
    }

    pub fn record_rows(self) -> Range<i64> {
        match self {
            Store::Daily => self.row_of(0)..outbox::ROWS.start,
            Store::ShortLived => self.row_of(0)..ROW_CHUNK_FIRST,
        }
    }

    /// Whether the key of the entry with this index and time is no longer kept.
    pub fn has_expired(self, now: Now, index: Index, time_us: i64) -> bool {
        match self {
            Store::Daily => has_lasted(now, index, time_us, CLIENT_IDS_KEPT_US),
            Store::ShortLived => is_past_retries(now, index, time_us, SHORT_LIVED_IDS_KEPT_US),
        }
    }
}

/// What the settings of the cluster say about keys.
#[derive(Clone, Copy)]
pub(in crate::apply) struct Budget {
    /// `-idempotency-keys-max`.
    keys_max: u64,
    /// New keys are refused at the limit. Otherwise they evict the oldest.
    keeps_all: bool,
}

impl Budget {
    pub fn of(settings: &Settings) -> Budget {
        Budget { keys_max: settings.keys_max, keeps_all: settings.level.keeps_all_keys() }
    }

    /// The space for long outcomes in a store of so many keys.
    fn long_outcomes_bytes(self, count: u64) -> u64 {
        let keys = match self.keys_max {
            Settings::KEYS_UNLIMITED => count.max(Settings::KEYS_EVICTED_AFTER),
            keys_max => keys_max,
        };
        OUTCOMES_BYTES_MAX.max(keys * LONG_OUTCOME_BYTES_PER_KEY)
    }
}

const VERSION: u8 = 1;
/// No outcome begins with this byte.
const OWNER_FOLLOWS: u8 = 0xff;
/// All of a record but its owner and its outcome.
const HEAD_BYTES: usize = 48;
/// What SQLite and the index add to each record, roughly.
const OVERHEAD_BYTES: u64 = 25;
/// The space for long outcomes is this many bytes for each key of the budget.
const LONG_OUTCOME_BYTES_PER_KEY: u64 = 100;

const TEXT_OTHER_USER: &str =
    "the idempotency key was used before, by another user: this request was not applied";

type Digest = [u8; 16];

fn digest_of(id: &RequestId) -> Digest {
    *blake3::hash(id.key()).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

fn hash_of(digest: &Digest) -> u32 {
    LE::read_u32(digest)
}

/// The totals of a store. They are saved, so that a starting node need not read every record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct State {
    /// The numbers of the records.
    kept: Range<u64>,
    /// The bytes of all outcomes, and of the long ones among them.
    outcomes_bytes: u64,
    long_outcomes_bytes: u64,
    /// Keys of entries up to this index may have been removed.
    trimmed_to: Index,
    /// How many keys the budget has removed before their time, and the entry time of the last one.
    evicted: u64,
    evicted_time_us: i64,
    /// The progress of the index's incremental cleanup.
    sweep: Sweep,
}

impl State {
    fn encode(&self) -> Vec<u8> {
        let fields = [
            self.kept.start,
            self.kept.end,
            self.outcomes_bytes,
            self.long_outcomes_bytes,
            self.trimmed_to.0,
            self.evicted,
            self.evicted_time_us.cast_unsigned(),
            u64::from(self.sweep.hash),
            self.sweep.slots,
        ];
        [VERSION].into_iter().chain(fields.into_iter().flat_map(u64::to_le_bytes)).collect()
    }

    fn decode(bytes: &[u8]) -> Option<State> {
        let (fields, []) = bytes.strip_prefix(&[VERSION])?.as_chunks() else { return None };
        let fields: [[u8; 8]; 9] = fields.try_into().ok()?;
        let [first, next, outcomes, long, trimmed_to, evicted, time_us, hash, slots] =
            fields.map(u64::from_le_bytes);
        (first <= next).then_some(State {
            kept: first..next,
            outcomes_bytes: outcomes,
            long_outcomes_bytes: long,
            trimmed_to: Index(trimmed_to),
            evicted,
            evicted_time_us: time_us.cast_signed(),
            sweep: Sweep { hash: hash.try_into().ok()?, slots },
        })
    }

    fn count(&self) -> u64 {
        self.kept.end - self.kept.start
    }
}

/// The value of a record, taken apart.
struct KeyRecord<'a> {
    digest: Digest,
    fingerprint: u64,
    entry: LogId,
    time_us: i64,
    owner: Option<u64>,
    outcome: &'a [u8],
}

impl<'a> KeyRecord<'a> {
    fn encode(&self) -> Vec<u8> {
        let mut value = Vec::with_capacity(HEAD_BYTES + self.outcome.len());
        value.extend_from_slice(&self.digest);
        value.extend_from_slice(&self.fingerprint.to_le_bytes());
        value.extend_from_slice(&self.entry.index.0.to_le_bytes());
        value.extend_from_slice(&self.entry.term.0.to_le_bytes());
        value.extend_from_slice(&self.time_us.to_le_bytes());
        if let Some(owner) = self.owner {
            value.push(OWNER_FOLLOWS);
            value.extend_from_slice(&owner.to_le_bytes());
        }
        value.extend_from_slice(self.outcome);
        value
    }

    fn decode(value: &'a [u8]) -> Option<KeyRecord<'a>> {
        let mut input = Reader::<()>::new(value);
        Some(KeyRecord {
            digest: input.array().ok()?,
            fingerprint: input.u64().ok()?,
            entry: LogId { index: Index(input.u64().ok()?), term: Term(input.u64().ok()?) },
            time_us: input.i64().ok()?,
            owner: match value.get(HEAD_BYTES) {
                Some(&OWNER_FOLLOWS) => Some(input.u8().and_then(|_| input.u64()).ok()?),
                _ => None,
            },
            outcome: input.rest(),
        })
    }

    fn long_outcome_bytes(&self) -> u64 {
        if self.outcome.len() > SHORT_OUTCOME_BYTES_MAX { self.outcome.len() as u64 } else { 0 }
    }
}

/// The index and the time of the entry in the value of a record.
pub(in crate::apply) fn entry_of(record: &[u8]) -> Option<(Index, i64)> {
    KeyRecord::decode(record).map(|record| (record.entry.index, record.time_us))
}

/// Reads the records of a store in order.
struct Records {
    select: PreparedStatement,
    store: Store,
}

impl Records {
    /// Calls `visit` with each of these records and its number, as long as it returns true.
    fn read(
        &mut self,
        numbers: Range<u64>,
        mut visit: impl FnMut(u64, KeyRecord<'_>) -> Result<bool, Fatal>,
    ) -> Result<(), Fatal> {
        let failed = |error: SqliteError| Fatal::sqlite("reading the keys of clients", &error);
        let read = || {
            let first_row = self.store.row_of(numbers.start);
            self.select.bind(1, ValueRef::Integer(first_row)).map_err(failed)?;
            for number in numbers {
                if self.select.step().map_err(failed)? == Step::Done
                    || self.select.column_integer(0) != Some(self.store.row_of(number))
                {
                    return Err(Fatal::new(format!("the record of key {number} is missing")));
                }
                let value = self.select.column_bytes(1);
                let record = KeyRecord::decode(value).ok_or_else(unreadable)?;
                if !visit(number, record)? {
                    break;
                }
            }
            Ok(())
        };
        let result = read();
        self.select.reset();
        result
    }
}

pub(in crate::apply) struct ClientKeys {
    pub store: Store,
    pub budget: Budget,
    records: Records,
    put: PreparedStatement,
    delete: PreparedStatement,
    index: HashIndex,
    state: State,
    /// The state before the open transaction.
    committed: State,
}

impl ClientKeys {
    /// Opens a store. Reads only the newest records, which the index on disk may lack.
    pub fn open(
        connection: &Connection,
        store: Store,
        budget: Budget,
    ) -> Result<ClientKeys, Fatal> {
        let prepare = |sql: String| own_table::prepare(connection, &sql);
        let row =
            own_table::read_row(connection, store.state_row(), "reading the keys of clients")?;
        let state = match row {
            Some(bytes) => State::decode(&bytes).ok_or_else(unreadable)?,
            None => State::default(),
        };
        let select =
            prepare(format!("SELECT id, value FROM {RESERVED_TABLE} WHERE id >= ?1 ORDER BY id"))?;
        let mut records = Records { select, store };
        let mut index = HashIndex::prepare(connection, store.first_row())?;
        let first = index.complete_before(state.sweep)?.max(state.kept.start);
        records.read(first..state.kept.end, |number, record| {
            index.add(hash_of(&record.digest), number);
            Ok(true)
        })?;
        index.committed();
        index.has_growing_steps = budget.keeps_all;
        Ok(ClientKeys {
            store,
            budget,
            records,
            put: own_table::prepare_put(connection)?,
            delete: prepare(format!("DELETE FROM {RESERVED_TABLE} WHERE id >= ?1 AND id < ?2"))?,
            index,
            committed: state.clone(),
            state,
        })
    }

    /// Whether a new key would exceed the limit. Keys that only await their removal do not count.
    pub fn lacks_room(&mut self, now: Now) -> Result<bool, Fatal> {
        let Budget { keys_max, keeps_all } = self.budget;
        if !keeps_all || self.store == Store::ShortLived || self.state.count() < keys_max {
            return Ok(false);
        }
        let decisive = self.state.kept.end - keys_max;
        let mut has_expired = false;
        self.records.read(decisive..decisive + 1, |_, record| {
            has_expired = Store::Daily.has_expired(now, record.entry.index, record.time_us);
            Ok(false)
        })?;
        Ok(!has_expired)
    }

    /// Keys of entries up to this index may have been removed.
    pub fn trimmed_to(&self) -> Index {
        self.state.trimmed_to
    }

    pub fn retention(&self) -> KeyRetention {
        let state = &self.committed;
        let keys = self.committed.count();
        KeyRetention {
            keys,
            keys_max: Settings::shown_keys_max(self.budget.keys_max),
            is_full: keys >= self.budget.keys_max,
            bytes: keys * (HEAD_BYTES as u64 + OVERHEAD_BYTES) + state.outcomes_bytes,
            short_lived_bytes: 0,
            evicted: state.evicted,
            evicted_time_us: (state.evicted > 0).then_some(state.evicted_time_us),
        }
    }

    /// The outcome of a repeated request. `None`: its key is not kept.
    pub fn lookup(&mut self, id: &RequestId) -> Result<Option<Outcome>, Fatal> {
        if self.state.kept.is_empty() {
            return Ok(None);
        }
        let digest = digest_of(id);
        let mut result = None;
        for number in self.index.find(hash_of(&digest), &self.state.kept)? {
            self.records.read(number..number + 1, |_, record| {
                let owners = record.owner.zip(id.sender.owner);
                if record.digest == digest && owners.is_some_and(|(first, now)| first != now) {
                    result =
                        Some(Outcome::error(TEXT_OTHER_USER, Repeat::OtherRequest(record.entry)));
                } else if record.digest == digest {
                    let outcome = Some(record.outcome).filter(|bytes| !bytes.is_empty());
                    result = Some(repeat_of(id, record.entry, record.fingerprint, outcome)?);
                }
                Ok(false)
            })?;
        }
        Ok(result)
    }

    /// Keeps the outcome of an entry inside its transaction. `outcome` is `None` if it is known to
    /// be too large.
    pub fn keep(
        &mut self,
        id: &RequestId,
        entry: LogId,
        time_us: i64,
        outcome: Option<&Outcome>,
    ) -> Result<(), Fatal> {
        let state = &mut self.state;
        let is_full = state.long_outcomes_bytes > self.budget.long_outcomes_bytes(state.count());
        let bytes_max = if is_full { SHORT_OUTCOME_BYTES_MAX } else { OUTCOME_BYTES_MAX };
        let outcome = outcome.and_then(|it| it.encode_timeless(bytes_max)).unwrap_or_default();
        let digest = digest_of(id);
        let fingerprint = id.fingerprint;
        let owner = id.sender.owner;
        let record = KeyRecord { digest, fingerprint, entry, time_us, owner, outcome: &outcome };
        let number = state.kept.end;
        let value = record.encode();
        own_table::write_row(
            &mut self.put,
            self.store.row_of(number),
            &value,
            "keeping the key of a client",
        )?;
        state.kept.end += 1;
        state.outcomes_bytes += outcome.len() as u64;
        state.long_outcomes_bytes += record.long_outcome_bytes();
        self.index.add(hash_of(&digest), number);
        if state.kept.end.is_multiple_of(STEP_KEYS) {
            self.index.step(&mut state.sweep, &state.kept)?;
        }
        Ok(())
    }

    /// Removes the oldest keys inside the entry's transaction: those whose time is over, and below
    /// feature level 9 those beyond the budget.
    pub fn trim(&mut self, now: Now) -> Result<(), Fatal> {
        let state = &mut self.state;
        let store = self.store;
        let Budget { keys_max, keeps_all } = self.budget;
        let first = state.kept.start;
        let oldest = first..state.kept.end.min(first + TRIM_ROWS_MAX as u64);
        self.records.read(oldest, |_, record| {
            if !store.has_expired(now, record.entry.index, record.time_us) {
                if keeps_all || store == Store::ShortLived || state.count() <= keys_max {
                    return Ok(false);
                }
                state.evicted += 1;
                state.evicted_time_us = record.time_us;
            }
            state.kept.start += 1;
            state.outcomes_bytes -= record.outcome.len() as u64;
            state.long_outcomes_bytes -= record.long_outcome_bytes();
            state.trimmed_to = record.entry.index;
            Ok(true)
        })?;
        if state.kept.start > first {
            let rows =
                [first, state.kept.start].map(|number| ValueRef::Integer(store.row_of(number)));
            own_table::run_with(&mut self.delete, &rows, "removing keys of clients")?;
        }
        // New keys drive the sweep. The index must shrink without them too.
        if state.sweep.slots > 2 * state.count() {
            self.index.step(&mut state.sweep, &state.kept)?;
        }
        Ok(())
    }

    /// Must be called before the open transaction is committed.
    pub fn committing(&mut self) -> Result<(), Fatal> {
        if self.state == self.committed {
            return Ok(());
        }
        let value = self.state.encode();
        own_table::write_row(
            &mut self.put,
            self.store.state_row(),
            &value,
            "counting the keys of clients",
        )
    }

    pub fn committed(&mut self) {
        self.committed = self.state.clone();
        self.index.committed();
    }

    pub fn rolled_back(&mut self) {
        self.state = self.committed.clone();
        self.index.rolled_back();
    }
}

fn unreadable() -> Fatal {
    Fatal::new("a row of clients' keys cannot be read")
}
