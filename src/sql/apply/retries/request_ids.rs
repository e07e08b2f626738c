//! Deduplicates retries: stores the ids and outcomes of recent requests. `entry` calls
//! [`RequestIds::lookup`] first, so a repeated request gets its outcome and is not applied again.
//!
//! Applier thread only. This is part of the replicated state. A row is written in the transaction
//! of its entry, and how long it is kept depends only on log indexes and entry times (the leader's
//! timestamps in the log). So every node knows the same ids.
//!
//! How long ids are kept:
//! - Ids that nodes have chosen (for forwarded writes) are kept for [`SERVER_IDS_KEPT_ENTRIES`]
//!   entries of the log, and for at least [`SERVER_IDS_KEPT_US`] of entry time. There are at most
//!   [`SERVER_IDS_MAX`] of them. The id tells up to which index it cannot have been applied. If ids
//!   after that index were already removed, the request is refused.
//! - Ids that clients have chosen are kept for [`CLIENT_IDS_KEPT_US`] of entry time. There are at
//!   most [`CLIENT_IDS_MAX`] of them; from feature level 4 on, as many as the settings of the
//!   cluster say. From level 9 on, none goes early: `key_limit` refuses new ones instead. If a
//!   client does not say since when its key exists (`issued_after` 0), it is protected for that
//!   time only.
//! - Short-lived ids of clients (feature level 6) are kept for [`SHORT_LIVED_IDS_KEPT_US`], and for
//!   at least [`SERVER_IDS_KEPT_ENTRIES`] entries. Their number is not limited.
//! - From feature level 7 on, every id goes after a day, however few entries have followed.
//! - From feature level 2 on, an age that may come from a clock jump does not count. Such an id is
//!   kept for [`SERVER_IDS_KEPT_ENTRIES`] entries.
//! - Ids from the outboxes of edge replicas are the exception: `outbox` keeps them for ever.
//!
//! From feature level 4 on, new ids of clients go to `client_keys`, which has its index on disk.
//! Earlier ones stay here until their time is over, and do not count towards the limit. The ids
//! here have their index in memory.
//!
//! Rows of the reserved table: the rowid is the index of the entry plus [`ROW_FIRST`], and below
//! those of `client_keys`. The value is: version u8, outcome kept u8, key length u16 and bytes,
//! fingerprint u64, term u64, entry time i64, and the bytes of the outcome until the end (integers
//! little-endian). One more row, [`ROW_TRIMMED`], tells up to which index ids of either kind were
//! removed.

use crate::apply::observers::observer::{EntryEnd, Observer};
use crate::apply::retries::client_keys::{self, Budget, ClientKeys, KeyRetention, Store};
use crate::apply::retries::outbox::Streams;
use crate::fatal::Fatal;
use crate::own_table;
use crate::own_table::changes::ROW_CHUNK_FIRST;
use crate::own_table::record::{ROW_TRIMMED, TRIMMED_BYTES};
use crate::policy::authorizer::RESERVED_TABLE;
use crate::{ReadError, Readers};
use byteorder::{ByteOrder, LE};
use ferrolite_base::command::request_id::TEXT_EXPIRED;
use ferrolite_base::command::{
    Action, Commit, FeatureLevel, Outcome, Repeat, RequestId, ValueRef, time,
};
use ferrolite_sqlite::{Connection, PreparedStatement, Step};
use raft::bytes::Reader;
use raft::{Index, LogId, Term};
use std::collections::hash_map::{Entry, RandomState};
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasher;
use std::ops::Range;

/// For how many entries of the log an id of a node is kept. If they take less time than
/// [`SERVER_IDS_KEPT_US`], it is kept longer: a node that was disconnected asks again when it finds
/// the leader.
pub const SERVER_IDS_KEPT_ENTRIES: u64 = 65_536;
/// Least entry time for which a node's id is kept, in microseconds: half a minute.
pub const SERVER_IDS_KEPT_US: i64 = 30 * 1_000_000;
/// Most ids of nodes that are kept.
pub const SERVER_IDS_MAX: usize = 262_144;
/// Entry time for which a client's id is kept, microseconds: a day.
pub const CLIENT_IDS_KEPT_US: i64 = 24 * 60 * 60 * 1_000_000;
/// Entry time for which a client's short-lived id is kept: five minutes.
pub(in crate::apply) const SHORT_LIVED_IDS_KEPT_US: i64 = 5 * 60 * 1_000_000;
/// Most clients' ids that are kept below feature level 4.
pub const CLIENT_IDS_MAX: usize = 262_144;
/// Old ids are removed at every entry whose index is a multiple of this. From feature level 7 on,
/// a barrier removes them too, because a cluster that refuses writes would never get there.
const TRIM_INTERVAL: u64 = 256;
/// Most ids of a kind that one entry removes: more than can be added in between, but few enough to
/// be fast.
pub(in crate::apply) const TRIM_ROWS_MAX: usize = 1024;

/// Longest outcome that is kept, encoded, in bytes.
pub const OUTCOME_BYTES_MAX: usize = 64 * 1024;
/// While the outcomes that are kept take more than this together, only short ones are added.
pub(in crate::apply) const OUTCOMES_BYTES_MAX: u64 = 64 * 1024 * 1024;
pub(in crate::apply) const SHORT_OUTCOME_BYTES_MAX: usize = 256;

/// This module's rowids are `ROW_FIRST..ROW_BEHIND`. The others belong to other records.
const ROW_FIRST: i64 = 1024;
const ROW_BEHIND: i64 = client_keys::ROW_FIRST;

const VERSION: u8 = 1;
/// All of a row's value but key and outcome.
const HEAD_BYTES: usize = 28;

pub struct RequestIds {
    insert: PreparedStatement,
    select: PreparedStatement,
    delete: PreparedStatement,
    in_memory: MemoryIndex,
    /// The stores that the feature level has, [`Store::Daily`] first. The connection is opened anew
    /// when the settings change.
    on_disk: Vec<ClientKeys>,
    /// The ids of writes from the outboxes of edge replicas.
    streams: Streams,
    /// By [`Class`]: ids of entries up to this index may have been removed.
    trimmed_to: [Index; 2],
    /// What the open transaction changed, and the state of `trimmed_to` before it.
    undo: Vec<Undo>,
    trimmed_to_before: [Index; 2],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Server = 0,
    Client = 1,
}

impl Class {
    fn of(is_from_client: bool) -> Class {
        if is_from_client { Class::Client } else { Class::Server }
    }
}

/// The part of a kept id that is in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IndexedId {
    index: Index,
    time_us: i64,
    /// The hash of the key.
    hash: u64,
    outcome_bytes: u32,
}

enum Undo {
    Added(Class),
    Trimmed(Class, IndexedId),
}

/// Ids in memory. The keys themselves are only in the table: a hash leads to the row, and the row
/// decides.
#[derive(Default)]
struct MemoryIndex {
    /// Seeded anew in each process, so that no client can choose request keys with equal hashes.
    hasher: RandomState,
    by_hash: HashMap<u64, Index>,
    /// Ids whose hash already stands for another id in `by_hash`.
    collided: Vec<(u64, Index)>,
    /// The ids in log order, for each class.
    kept: [VecDeque<IndexedId>; 2],
    outcomes_bytes: u64,
}

impl MemoryIndex {
    fn push_back(&mut self, class: Class, kept: IndexedId) {
        self.insert(&kept);
        self.kept[class as usize].push_back(kept);
    }

    fn push_front(&mut self, class: Class, kept: IndexedId) {
        self.insert(&kept);
        self.kept[class as usize].push_front(kept);
    }

    fn pop_back(&mut self, class: Class) {
        let kept = self.kept[class as usize].pop_back().expect("what was added is there");
        self.remove(&kept);
    }

    fn pop_front(&mut self, class: Class) -> IndexedId {
        let kept = self.kept[class as usize].pop_front().expect("the caller has checked");
        self.remove(&kept);
        kept
    }

    fn insert(&mut self, kept: &IndexedId) {
        self.outcomes_bytes += u64::from(kept.outcome_bytes);
        match self.by_hash.entry(kept.hash) {
            Entry::Vacant(vacant) => {
                vacant.insert(kept.index);
            }
            Entry::Occupied(_) => self.collided.push((kept.hash, kept.index)),
        }
    }

    fn remove(&mut self, kept: &IndexedId) {
        self.outcomes_bytes -= u64::from(kept.outcome_bytes);
        if self.by_hash.get(&kept.hash) == Some(&kept.index) {
            self.by_hash.remove(&kept.hash);
            if let Some(at) = self.collided.iter().position(|(hash, _)| *hash == kept.hash) {
                let (hash, index) = self.collided.swap_remove(at);
                self.by_hash.insert(hash, index);
            }
        } else {
            let at = self.collided.iter().position(|c| *c == (kept.hash, kept.index));
            self.collided.swap_remove(at.expect("an id that is kept can be found"));
        }
    }

    /// Entries whose key may be the one with this hash.
    fn candidates(&self, hash: u64) -> impl Iterator<Item = Index> {
        let collided =
            self.collided.iter().filter(move |(other, _)| *other == hash).map(|(_, index)| *index);
        self.by_hash.get(&hash).copied().into_iter().chain(collided)
    }
}

/// A row's value, taken apart.
struct Row<'a> {
    key: &'a [u8],
    fingerprint: u64,
    term: Term,
    time_us: i64,
    /// `None`: too large to be kept.
    outcome: Option<&'a [u8]>,
}

impl<'a> Row<'a> {
    fn decode(value: &'a [u8]) -> Option<Row<'a>> {
        let mut input = Reader::<()>::new(value);
        let [VERSION, is_kept] = input.array().ok()? else { return None };
        let key_bytes = usize::from(input.u16().ok()?);
        Some(Row {
            key: input.take(key_bytes).ok()?,
            fingerprint: input.u64().ok()?,
            term: Term(input.u64().ok()?),
            time_us: input.i64().ok()?,
            outcome: (is_kept == 1).then_some(input.rest()),
        })
    }

    fn encode(&self) -> Vec<u8> {
        let outcome = self.outcome.unwrap_or_default();
        let mut value = Vec::with_capacity(HEAD_BYTES + self.key.len() + outcome.len());
        value.extend_from_slice(&[VERSION, u8::from(self.outcome.is_some())]);
        value.extend_from_slice(
            &u16::try_from(self.key.len()).expect("a key is short").to_le_bytes(),
        );
        value.extend_from_slice(self.key);
        value.extend_from_slice(&self.fingerprint.to_le_bytes());
        value.extend_from_slice(&self.term.0.to_le_bytes());
        value.extend_from_slice(&self.time_us.to_le_bytes());
        value.extend_from_slice(outcome);
        value
    }

    fn outcome_bytes(&self) -> u32 {
        u32::try_from(self.outcome.map_or(0, <[u8]>::len)).expect("a blob in SQLite is shorter")
    }
}

impl RequestIds {
    /// Reads all ids that have their index in memory: their number is bounded.
    pub fn open(connection: &Connection) -> Result<RequestIds, Fatal> {
        let mut ids = RequestIds::unread(connection)?;
        ids.read_all(connection)?;
        if let Some(settings) = own_table::settings::read(connection)? {
            let open = |store| ClientKeys::open(connection, store, Budget::of(&settings));
            if settings.level.has_key_budget() {
                ids.on_disk.push(open(Store::Daily)?);
            }
            if settings.level.has_short_lived_keys() {
                ids.on_disk.push(open(Store::ShortLived)?);
            }
        }
        Ok(ids)
    }

    /// Prepares the statements but reads no ids, which suffices if no entries are applied.
    pub fn unread(connection: &Connection) -> Result<RequestIds, Fatal> {
        let prepare = |sql: String| own_table::prepare(connection, &sql);
        Ok(RequestIds {
            insert: own_table::prepare_insert(connection)?,
            select: prepare(format!("SELECT value FROM {RESERVED_TABLE} WHERE id = ?1"))?,
            delete: prepare(format!("DELETE FROM {RESERVED_TABLE} WHERE id = ?1"))?,
            in_memory: MemoryIndex::default(),
            on_disk: Vec::new(),
            streams: Streams::open(connection)?,
            trimmed_to: [Index(0); 2],
            undo: Vec::new(),
            trimmed_to_before: [Index(0); 2],
        })
    }

    fn read_all(&mut self, connection: &Connection) -> Result<(), Fatal> {
        let failed = |error| Fatal::sqlite("reading the request ids", &error);
        self.select.bind(1, ValueRef::Integer(ROW_TRIMMED)).map_err(failed)?;
        if self.select.step().map_err(failed)? == Step::Row {
            let ([server, client], []) = self.select.column_bytes(0).as_chunks() else {
                return Err(unreadable());
            };
            self.trimmed_to = [server, client].map(|bytes| Index(u64::from_le_bytes(*bytes)));
        }
        self.select.reset();
        self.trimmed_to_before = self.trimmed_to;
        let mut rows = own_table::prepare(
            connection,
            &format!(
                "SELECT id, value FROM {RESERVED_TABLE} WHERE id >= {ROW_FIRST} AND id < {ROW_BEHIND} ORDER BY id"
            ),
        )?;
        while rows.step().map_err(failed)? == Step::Row {
            let id = rows.column_integer(0).ok_or_else(unreadable)?;
            let row = Row::decode(rows.column_bytes(1)).ok_or_else(unreadable)?;
            let class = Class::of(RequestId::is_client_key(row.key));
            let hash = self.in_memory.hasher.hash_one(row.key);
            let kept = IndexedId {
                index: index_of(id),
                time_us: row.time_us,
                hash,
                outcome_bytes: row.outcome_bytes(),
            };
            self.in_memory.push_back(class, kept);
        }
        Ok(())
    }

    /// How many keys of clients are kept, and for how long. Call it between transactions.
    pub(crate) fn retention(&self) -> KeyRetention {
        let earlier = &self.in_memory.kept[Class::Client as usize];
        if let Some(on_disk) = self.on_disk.first() {
            let retention = on_disk.retention();
            let bytes = self.on_disk.iter().map(|keys| keys.retention().bytes).sum();
            return KeyRetention {
                keys: retention.keys + earlier.len() as u64,
                bytes,
                short_lived_bytes: bytes - retention.bytes,
                ..retention
            };
        }
        // Levels below 4 do not record evictions, so the oldest id's time serves as an estimate.
        let is_full = earlier.len() >= CLIENT_IDS_MAX;
        KeyRetention {
            keys: earlier.len() as u64,
            keys_max: CLIENT_IDS_MAX as u64,
            is_full,
            evicted_time_us: earlier.front().filter(|_| is_full).map(|oldest| oldest.time_us),
            ..KeyRetention::default()
        }
    }

    /// The outcome of a repeated request. `None`: the request is new.
    pub fn lookup(&mut self, id: &RequestId) -> Result<Option<Outcome>, Fatal> {
        if let Some(id) = id.outbox() {
            return self.streams.lookup(&id);
        }
        // A commit can have two ids: that of its transaction, and the client's idempotency key.
        if let Some((transaction, of_client)) = id.split() {
            return match self.lookup(&transaction)? {
                None => self.lookup(&of_client),
                found => Ok(found),
            };
        }
        let hash = self.in_memory.hasher.hash_one(id.key());
        let candidates: Vec<_> = self.in_memory.candidates(hash).collect();
        for index in candidates {
            let result = self.lookup_at(index, id);
            self.select.reset();
            if let Some(outcome) = result? {
                return Ok(Some(outcome));
            }
        }
        let mut trimmed_to = self.trimmed_to[Class::of(id.is_from_client()) as usize];
        // Search both stores: a node that did not know the level yet has left the lifetime out.
        for on_disk in self.on_disk.iter_mut().filter(|_| id.is_from_client()) {
            if let Some(outcome) = on_disk.lookup(id)? {
                return Ok(Some(outcome));
            }
            if on_disk.store == Store::Daily || id.is_short_lived {
                trimmed_to = trimmed_to.max(on_disk.trimmed_to());
            }
        }
        let is_dated = id.issued_after > Index(0) || !id.is_from_client();
        if is_dated && id.issued_after < trimmed_to {
            return Ok(Some(Outcome::error(TEXT_EXPIRED, Repeat::Expired)));
        }
        Ok(None)
    }

    fn lookup_at(&mut self, index: Index, id: &RequestId) -> Result<Option<Outcome>, Fatal> {
        let failed = |error| Fatal::sqlite("reading a request id", &error);
        self.select.bind(1, ValueRef::Integer(rowid_of(index))).map_err(failed)?;
        if self.select.step().map_err(failed)? == Step::Done {
            return Err(Fatal::new(format!("the request id of entry {index} is missing")));
        }
        let row = Row::decode(self.select.column_bytes(0)).ok_or_else(unreadable)?;
        if row.key != id.key() {
            return Ok(None);
        }
        repeat_of(id, LogId { index, term: row.term }, row.fingerprint, row.outcome).map(Some)
    }

    /// The position in `on_disk` of the store that takes this id. `None`: `in_memory` does.
    fn store_of(&self, id: &RequestId) -> Option<usize> {
        let last = self.on_disk.len().checked_sub(1).filter(|_| id.is_from_client())?;
        Some(if id.is_short_lived { last } else { 0 })
    }

    /// Whether this new id would exceed the limit of keys.
    pub(in crate::apply) fn lacks_room(&mut self, id: &RequestId, now: Now) -> Result<bool, Fatal> {
        self.store_of(id).map_or(Ok(false), |at| self.on_disk[at].lacks_room(now))
    }

    /// Keeps the outcome of an entry inside its transaction. `outcome` is `None` if it is known to
    /// be too large. The connection's counters change.
    fn keep(
        &mut self,
        id: &RequestId,
        entry: LogId,
        time_us: i64,
        outcome: Option<&Outcome>,
    ) -> Result<(), Fatal> {
        if let Some(at) = self.store_of(id) {
            let on_disk = &mut self.on_disk[at];
            let Some((transaction, of_client)) = id.split() else {
                return on_disk.keep(id, entry, time_us, outcome);
            };
            // After a refusal, the client may run its transaction again under the same key.
            if outcome.is_some_and(Commit::has_succeeded) {
                on_disk.keep(&of_client, entry, time_us, outcome)?;
            }
            return on_disk.keep(&transaction, entry, time_us, outcome);
        }
        let (row, outcome_bytes) = self.row(id, entry, time_us, outcome);
        let rowid = rowid_of(entry.index);
        own_table::write_row(&mut self.insert, rowid, &row, "keeping a request id")?;
        let hash = self.in_memory.hasher.hash_one(id.key());
        let class = Class::of(id.is_from_client());
        self.in_memory
            .push_back(class, IndexedId { index: entry.index, time_us, hash, outcome_bytes });
        self.undo.push(Undo::Added(class));
        Ok(())
    }

    /// As [`RequestIds::keep`], in a database that will replace this one, after [`copy`].
    pub fn keep_elsewhere(
        &self,
        other: &Connection,
        id: &RequestId,
        entry: LogId,
        time_us: i64,
        outcome: &Outcome,
    ) -> Result<(), Fatal> {
        if let Some(on_disk) = self.store_of(id).map(|at| &self.on_disk[at]) {
            let mut copied = ClientKeys::open(other, on_disk.store, on_disk.budget)?;
            copied.keep(id, entry, time_us, Some(outcome))?;
            return copied.committing();
        }
        let (row, _) = self.row(id, entry, time_us, Some(outcome));
        let mut insert = own_table::prepare_insert(other)?;
        own_table::write_row(&mut insert, rowid_of(entry.index), &row, "keeping a request id")
    }

    /// A row's value, and how many bytes of it are the outcome's.
    fn row(
        &self,
        id: &RequestId,
        entry: LogId,
        time_us: i64,
        outcome: Option<&Outcome>,
    ) -> (Vec<u8>, u32) {
        let is_full = self.in_memory.outcomes_bytes > OUTCOMES_BYTES_MAX;
        let bytes_max = if is_full { SHORT_OUTCOME_BYTES_MAX } else { OUTCOME_BYTES_MAX };
        let outcome = outcome.and_then(|outcome| outcome.encode_timeless(bytes_max));
        let row = Row {
            key: id.key(),
            fingerprint: id.fingerprint,
            term: entry.term,
            time_us,
            outcome: outcome.as_deref(),
        };
        (row.encode(), row.outcome_bytes())
    }

    /// Removes old ids inside the entry's transaction. The connection's counters change.
    fn trim(&mut self, connection: &Connection, entry: &EntryEnd<'_>) -> Result<(), Fatal> {
        let is_asked = entry.level.trims_ids_when_idle()
            && entry.command.is_some_and(|it| matches!(it.action, Action::Barrier));
        if !is_asked && !entry.id.index.0.is_multiple_of(TRIM_INTERVAL) {
            return Ok(());
        }
        let now = Now { index: entry.id.index, level: entry.level, time_us: entry.time_us };
        self.on_disk.iter_mut().try_for_each(|keys| keys.trim(now))?;
        let has_lasted =
            |kept: &IndexedId, kept_us| has_lasted(now, kept.index, kept.time_us, kept_us);
        let is_old_server =
            |kept: &IndexedId| is_past_retries(now, kept.index, kept.time_us, SERVER_IDS_KEPT_US);
        let mut any = false;
        for class in [Class::Server, Class::Client] {
            for _ in 0..TRIM_ROWS_MAX {
                let queue = &self.in_memory.kept[class as usize];
                let Some(oldest) = queue.front() else { break };
                let is_old = match class {
                    Class::Server => is_old_server(oldest) || queue.len() > SERVER_IDS_MAX,
                    Class::Client => {
                        has_lasted(oldest, CLIENT_IDS_KEPT_US) || queue.len() > CLIENT_IDS_MAX
                    }
                };
                if !is_old {
                    break;
                }
                let kept = self.in_memory.pop_front(class);
                own_table::run_with(
                    &mut self.delete,
                    &[ValueRef::Integer(rowid_of(kept.index))],
                    "deleting a request id",
                )?;
                self.trimmed_to[class as usize] = kept.index;
                self.undo.push(Undo::Trimmed(class, kept));
                any = true;
            }
        }
        if any {
            let mut bytes = [0; TRIMMED_BYTES];
            LE::write_u64(&mut bytes[..8], self.trimmed_to[0].0);
            LE::write_u64(&mut bytes[8..], self.trimmed_to[1].0);
            connection
                .overwrite_blob(c"sqlite_ferrolite", c"value", ROW_TRIMMED, &bytes)
                .map_err(|error| Fatal::sqlite("deleting request ids", &error))?;
        }
        Ok(())
    }
}

impl Observer for RequestIds {
    fn entry_ended(&mut self, connection: &Connection, entry: &EntryEnd<'_>) -> Result<(), Fatal> {
        if let Some(request) = entry.request
            && entry.outcome.repeat == Repeat::First
        {
            let outcome = (!entry.is_incomplete).then_some(entry.outcome);
            match request.outbox() {
                Some(id) => self.streams.keep(&id, entry.outcome)?,
                None => self.keep(request, entry.id, entry.time_us, outcome)?,
            }
        }
        self.trim(connection, entry)
    }

    fn committing(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.on_disk.iter_mut().try_for_each(ClientKeys::committing)
    }

    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.on_disk.iter_mut().for_each(ClientKeys::committed);
        self.undo.clear();
        self.trimmed_to_before = self.trimmed_to;
        Ok(())
    }

    fn rolled_back(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.on_disk.iter_mut().for_each(ClientKeys::rolled_back);
        while let Some(undo) = self.undo.pop() {
            match undo {
                Undo::Added(class) => self.in_memory.pop_back(class),
                Undo::Trimmed(class, kept) => self.in_memory.push_front(class, kept),
            }
        }
        self.trimmed_to = self.trimmed_to_before;
        Ok(())
    }
}

/// The response to `id`, whose key the entry `first` has used. `fingerprint` (the hash of the
/// request) and `outcome` are those of `first`. `outcome` is `None` if it was not kept.
pub(in crate::apply) fn repeat_of(
    id: &RequestId,
    first: LogId,
    fingerprint: u64,
    outcome: Option<&[u8]>,
) -> Result<Outcome, Fatal> {
    if fingerprint != id.fingerprint && id.fingerprint != RequestId::ASKS {
        let text =
            "the idempotency key was used before, for another request: this one was not applied";
        return Ok(Outcome::error(text, Repeat::OtherRequest(first)));
    }
    let Some(bytes) = outcome else {
        let text = "the request was applied before, once; its result was too large to be repeated, or described a node";
        return Ok(Outcome::error(text, Repeat::ResultNotKept(first)));
    };
    let outcome = Outcome::decode(bytes).map_err(|_| unreadable())?;
    Ok(Outcome { repeat: Repeat::Of(first), ..outcome })
}

/// The entry at which the age of an id is judged.
#[derive(Clone, Copy)]
pub(in crate::apply) struct Now {
    pub index: Index,
    pub level: FeatureLevel,
    pub time_us: i64,
}

fn is_far(now: Now, index: Index) -> bool {
    now.index.0.saturating_sub(index.0) >= SERVER_IDS_KEPT_ENTRIES
}

/// Whether the id of the entry with this index and time has been kept for `kept_us`.
pub(in crate::apply) fn has_lasted(now: Now, index: Index, time_us: i64, kept_us: i64) -> bool {
    if now.level.lets_time_go_back() && now.time_us.abs_diff(time_us) > time::JUMP_US {
        return is_far(now, index);
    }
    now.time_us.saturating_sub(time_us) >= kept_us
}

/// Like [`has_lasted`], for an id that is needed only briefly. Many entries must have followed too,
/// because the clock of a new leader may be hours ahead, just when requests are retried.
pub(in crate::apply) fn is_past_retries(
    now: Now,
    index: Index,
    time_us: i64,
    kept_us: i64,
) -> bool {
    let has_lasted = |kept_us| has_lasted(now, index, time_us, kept_us);
    is_far(now, index) && has_lasted(kept_us)
        || now.level.trims_ids_when_idle() && has_lasted(CLIENT_IDS_KEPT_US)
}

/// Whether barriers (empty commands) at the time `now_us` would remove ids at feature level 7: at
/// once, or after `SERVER_IDS_KEPT_ENTRIES` of them if the clock may have jumped. Any thread.
pub fn has_expired_ids(readers: &Readers, applied: Index, now_us: i64) -> Result<bool, ReadError> {
    let now = Now { index: applied, level: FeatureLevel::NEWEST, time_us: now_us };
    let kept_ages = -time::JUMP_US.cast_signed()..CLIENT_IDS_KEPT_US;
    let is_old = |time_us| !kept_ages.contains(&now_us.saturating_sub(time_us));
    readers.ask(|connection| {
        let oldest = |rows: Range<i64>, has_expired: &dyn Fn(&[u8]) -> bool| {
            let mut row = connection.prepare_internal(&format!(
                "SELECT value FROM {RESERVED_TABLE} WHERE id >= {} AND id < {} ORDER BY id",
                rows.start, rows.end
            ))?;
            row.step().map(|step| step == Step::Row && has_expired(row.column_bytes(0)))
        };
        let of_store = |store: Store| {
            oldest(store.record_rows(), &|value| {
                client_keys::entry_of(value).is_some_and(|(index, time_us)| {
                    is_old(time_us) || store.has_expired(now, index, time_us)
                })
            })
        };
        let is_old_row = |value: &[u8]| Row::decode(value).is_some_and(|row| is_old(row.time_us));
        Ok(oldest(ROW_FIRST..ROW_BEHIND, &is_old_row)?
            || of_store(Store::Daily)?
            || of_store(Store::ShortLived)?)
    })
}

/// Copies all rows that are kept, inside the open transaction of `to`, which has none yet.
pub fn copy(from: &Connection, to: &Connection) -> Result<(), Fatal> {
    const DOING: &str = "copying the request ids";
    let mut put = own_table::prepare_put(to)?;
    // With OR, SQLite might sort all rows.
    for which in [
        format!(
            "id IN ({ROW_TRIMMED}, {}, {})",
            Store::Daily.state_row(),
            Store::ShortLived.state_row()
        ),
        format!("id >= {ROW_FIRST} AND id < {ROW_CHUNK_FIRST}"),
    ] {
        let mut rows = own_table::prepare(
            from,
            &format!("SELECT id, value FROM {RESERVED_TABLE} WHERE {which} ORDER BY id"),
        )?;
        while rows.step().map_err(|error| Fatal::sqlite(DOING, &error))? == Step::Row {
            own_table::run_with(&mut put, &[rows.column(0), rows.column(1)], DOING)?;
        }
    }
    Ok(())
}

fn rowid_of(index: Index) -> i64 {
    let rowid = i64::try_from(index.0).ok().and_then(|index| index.checked_add(ROW_FIRST));
    rowid.filter(|rowid| *rowid < ROW_BEHIND).expect("a log is shorter than 2^52")
}

fn index_of(rowid: i64) -> Index {
    Index(u64::try_from(rowid - ROW_FIRST).expect("the query asked for no others"))
}

fn unreadable() -> Fatal {
    Fatal::new("a row of request ids cannot be read")
}
