//! What the outbox keeps in `outbox.sqlite`. Its format has version 1, in `user_version`.
//!
//! Writes have consecutive ids. Those up to `State::settled` are delivered or rejected, and the
//! others wait. So a missing row is noticed, and neither a start nor a count reads the backlog.
//!
//! A record is: checksum u32, secret, number u64, time i64 and body. Integers are little-endian.

use super::batch::{BODY_BYTES_MAX, Batch, RECORDS_MAX, Receipt, Record, Secret};
use super::file::{OutboxFile, first_integer, integer};
use super::{Counts, IdempotencyKey, OutboxError};
use crate::edge::running_clock::RunningClock;
use ferrolite_base::command::ValueRef::{Blob, Text};
use ferrolite_base::sys::random;
use ferrolite_sqlite::{SqliteError, code};
use raft::ClusterId;
use raft::bytes::Reader;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

const SCHEMA: [&str; 5] = [
    "CREATE TABLE state (id INTEGER PRIMARY KEY, record BLOB)",
    "CREATE TABLE waiting (id INTEGER PRIMARY KEY, record BLOB)",
    "CREATE TABLE rejected (id INTEGER PRIMARY KEY, record BLOB, error TEXT)",
    "CREATE TABLE keys (slot INTEGER PRIMARY KEY, name BLOB UNIQUE, request BLOB, id INTEGER)",
    "PRAGMA user_version = 1",
];
const KEYS_MAX: u64 = if cfg!(test) { 1000 } else { 100_000 };
/// While the disk is full, delivery goes on until so many errors are in memory.
const UNSAVED_ERRORS_MAX: usize = 10_000;
/// Free pages up to this size stay for new writes, so that a steady flow never shrinks the file.
const UNUSED_BYTES_MAX: u64 = 2 << 20;
const TEXT_DAMAGED: &str = "this write was damaged on the device's disk, and cannot be sent";

/// Each transaction writes it, as a checksum and JSON.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
struct State {
    last_id: u64,
    settled: u64,
    rejected: u64,
    /// The cluster for which the writes were accepted. `None` before the first snapshot.
    cluster: Option<u128>,
    /// The pages of the writes, and those of the idempotency keys.
    write_bytes: u64,
    key_bytes: u64,
    /// See [`Store::note_delivery`].
    #[serde(default)]
    delivered_us: Option<i64>,
}

/// A write that waits or was rejected.
pub struct StoredWrite {
    pub id: u64,
    pub time_us: i64,
    pub body: Vec<u8>,
    /// `None`: it waits.
    pub error: Option<String>,
    secret: Secret,
    /// Its place in its stream: the id with which it was first accepted.
    number: u64,
    is_intact: bool,
}

pub(super) struct Store {
    file: OutboxFile,
    /// Each start has a new stream, so that the clones of a disk never share one.
    secret: Secret,
    state: State,
    /// How far delivery has come. It is ahead of `state` while the disk is full.
    settled: u64,
    /// The rejections between those two positions, by id.
    unsaved_errors: BTreeMap<u64, String>,
    /// It runs on from the time of the newest write that waited at the start, or of its delivery.
    clock: Option<RunningClock>,
}

/// The checksum covers the id, so that a record is valid only in its own row.
fn checksum(id: u64, content: &[u8]) -> [u8; 4] {
    crc32c::crc32c_append(crc32c::crc32c(&id.to_le_bytes()), content).to_le_bytes()
}

fn with_checksum(id: u64, content: &[u8]) -> Vec<u8> {
    [&checksum(id, content), content].concat()
}

fn verified(id: u64, record: &[u8]) -> Option<&[u8]> {
    let (stored, content) = record.split_first_chunk()?;
    (*stored == checksum(id, content)).then_some(content)
}

/// Nobody knows how much time has passed since. A second keeps `CURRENT_TIMESTAMP` apart.
fn clock_after(time_us: i64) -> RunningClock {
    RunningClock::start(time_us.saturating_add(1_000_000))
}

/// The stream in which the rejected writes of a stream are retried. All clones of a disk derive the
/// same one, so a write runs once even if each of them retries it.
fn retry_secret(secret: &Secret) -> Secret {
    let key = blake3::derive_key("ferrolite outbox retry", secret);
    *key.first_chunk().expect("a key has 32 bytes")
}

impl StoredWrite {
    /// Reads as much as a damaged record still has, for the person who must judge it.
    fn decode(id: u64, record: &[u8]) -> StoredWrite {
        let mut input = Reader::<()>::new(record.get(size_of::<u32>()..).unwrap_or_default());
        StoredWrite {
            id,
            secret: input.array().unwrap_or_default(),
            number: input.u64().unwrap_or_default(),
            time_us: input.i64().unwrap_or_default(),
            body: input.rest().to_vec(),
            error: None,
            is_intact: verified(id, record).is_some(),
        }
    }
}

/// The record is empty if its row is missing or its page is damaged.
fn waiting_record(file: &mut OutboxFile, id: u64) -> Result<Vec<u8>, SqliteError> {
    let sql = "SELECT record FROM waiting WHERE id = ?";
    match file.row(sql, &[integer(id)], |row| row.column_bytes(0).to_vec()) {
        Err(error) if error.primary() == code::SQLITE_CORRUPT => Ok(Vec::new()),
        found => found.map(Option::unwrap_or_default),
    }
}

struct RejectedRow {
    id: u64,
    record: Vec<u8>,
    error: String,
}

/// An open transaction, with the state that it will commit.
struct Change<'a> {
    file: &'a mut OutboxFile,
    state: &'a mut State,
}

impl Change<'_> {
    fn append(
        &mut self,
        secret: &Secret,
        number: u64,
        time_us: i64,
        body: &[u8],
    ) -> Result<(), SqliteError> {
        self.state.last_id += 1;
        let id = self.state.last_id;
        let content = [&secret[..], &number.to_le_bytes(), &time_us.to_le_bytes(), body].concat();
        let record = with_checksum(id, &content);
        self.file.run("INSERT INTO waiting VALUES (?, ?)", &[integer(id), Blob(&record)]).map(drop)
    }

    /// Keys do not count for the limit: they outlive their writes, and would fill a small outbox.
    fn remember(&mut self, key: &IdempotencyKey) -> Result<(), SqliteError> {
        let other_bytes = self.file.used_bytes()?.saturating_sub(self.state.key_bytes);
        let values = [Blob(&key.name), Blob(&key.request), integer(self.state.last_id)];
        self.file.run("INSERT INTO keys VALUES (NULL, ?, ?, ?)", &values)?;
        let forget = "DELETE FROM keys WHERE slot = (SELECT max(slot) FROM keys) - ?";
        self.file.run(forget, &[integer(KEYS_MAX)])?;
        self.state.key_bytes = self.file.used_bytes()?.saturating_sub(other_bytes);
        Ok(())
    }

    fn settle(&mut self, through: u64, rejected: &[RejectedRow]) -> Result<(), SqliteError> {
        for RejectedRow { id, record, error } in rejected {
            let values = [integer(*id), Blob(record), Text(error.as_bytes())];
            self.state.rejected +=
                self.file.run("INSERT INTO rejected VALUES (?, ?, ?)", &values)?;
        }
        self.state.settled = through;
        Ok(())
    }

    fn delete_waiting(&mut self, first: u64, last: u64) -> Result<(), SqliteError> {
        let sql = "DELETE FROM waiting WHERE id BETWEEN ? AND ?";
        self.file.run(sql, &[integer(first), integer(last)]).map(drop)
    }

    fn delete_rejected(&mut self, id: u64) -> Result<(), SqliteError> {
        let deleted = self.file.run("DELETE FROM rejected WHERE id = ?", &[integer(id)])?;
        self.state.rejected = self.state.rejected.saturating_sub(deleted);
        Ok(())
    }
}

impl Store {
    pub fn open(dir: &Path) -> Result<Store, OutboxError> {
        let mut store = Store {
            file: OutboxFile::open(dir)?,
            secret: random::bytes()?,
            state: State::default(),
            settled: 0,
            unsaved_errors: BTreeMap::new(),
            clock: None,
        };
        match store.file.pragma("PRAGMA user_version")? {
            0 => store.change(|change| {
                SCHEMA.into_iter().try_for_each(|sql| change.file.run(sql, &[]).map(drop))
            })?,
            1 => {}
            version => return Err(OutboxError::LaterFormat(version)),
        }
        let state = store.file.row("SELECT record FROM state", &[], |row| {
            serde_json::from_slice(verified(0, row.column_bytes(0))?).ok()
        })?;
        store.state = state.flatten().ok_or(OutboxError::Damaged)?;
        store.settled = store.state.settled;
        let newest = store.waiting(store.state.last_id).ok().filter(|it| it.is_intact);
        store.clock = newest.map(|it| it.time_us).or(store.state.delivered_us).map(clock_after);
        store.count_keys()?;
        Ok(store)
    }

    /// A rewrite of the file packs the keys, which must not count as room for writes.
    fn count_keys(&mut self) -> Result<(), SqliteError> {
        self.state.key_bytes = self.file.used_bytes()?.saturating_sub(self.state.write_bytes);
        Ok(())
    }

    /// Gives some of the space of delivered writes back. False: there was nothing to do.
    pub fn shrink(&mut self) -> Result<bool, OutboxError> {
        let unused = self.file.unused_bytes()?;
        // To move a backlog that is being delivered would wear the flash for nothing.
        let is_early = self.counts().waiting > 0 && unused < 4 * self.bytes();
        if unused <= UNUSED_BYTES_MAX || is_early {
            return Ok(false);
        }
        self.file.shrink()?;
        self.count_keys()?;
        Ok(self.file.unused_bytes()? < unused)
    }

    fn change(
        &mut self,
        work: impl FnOnce(&mut Change<'_>) -> Result<(), SqliteError>,
    ) -> Result<(), OutboxError> {
        let mut state = self.state;
        self.file.transaction(|file| {
            work(&mut Change { file, state: &mut state })?;
            state.write_bytes = file.used_bytes()?.saturating_sub(state.key_bytes);
            let json = serde_json::to_vec(&state).expect("numbers can be encoded");
            let record = with_checksum(0, &json);
            file.run("REPLACE INTO state VALUES (0, ?)", &[Blob(&record)]).map(drop)
        })?;
        self.state = state;
        Ok(())
    }

    pub fn counts(&self) -> Counts {
        let rejected = self.state.rejected + self.unsaved_errors.len() as u64;
        Counts { waiting: self.state.last_id - self.settled, rejected }
    }

    pub fn bytes(&self) -> u64 {
        self.state.write_bytes
    }

    pub fn settled(&self) -> u64 {
        self.settled
    }

    /// The time that continues those of the earlier writes, or 0.
    pub fn continued_us(&self) -> i64 {
        self.clock.map_or(0, RunningClock::now_us)
    }

    /// Once all writes are delivered, later times continue from the member's clock, since the
    /// device's own may have been ahead. `None`: the replica follows, so the log tells that time.
    pub fn note_delivery(&mut self, member_us: Option<i64>) {
        if self.counts().waiting == 0 {
            self.state.delivered_us = member_us;
            self.clock = member_us.map(clock_after);
        }
    }

    /// Makes `cluster` the destination, unless writes are kept for one that it does not succeed.
    pub fn bind(
        &mut self,
        cluster: ClusterId,
        succeeds: impl FnOnce(ClusterId) -> bool,
    ) -> Result<(), OutboxError> {
        match self.state.cluster.map(ClusterId) {
            Some(bound) if bound == cluster => {}
            Some(bound) if self.counts() != Counts::default() && !succeeds(bound) => {
                return Err(OutboxError::OtherCluster(bound));
            }
            _ => {
                self.state.cluster = Some(cluster.0);
                // If the disk is full, the next transaction saves it.
                let _ = self.change(|_| Ok(()));
            }
        }
        Ok(())
    }

    /// The id of the write that was accepted with this key.
    pub fn find(&mut self, key: &IdempotencyKey) -> Result<Option<u64>, OutboxError> {
        let sql = "SELECT id, request FROM keys WHERE name = ?";
        let found = self.file.row(sql, &[Blob(&key.name)], |row| {
            let is_same = row.column_bytes(1) == key.request;
            if is_same { Ok(first_integer(row)) } else { Err(OutboxError::KeyReused) }
        })?;
        found.transpose()
    }

    /// Returns the id of the write.
    pub fn append(
        &mut self,
        time_us: i64,
        body: &[u8],
        key: Option<&IdempotencyKey>,
    ) -> Result<u64, OutboxError> {
        let secret = self.secret;
        self.change(|change| {
            change.append(&secret, change.state.last_id + 1, time_us, body)?;
            key.map_or(Ok(()), |key| change.remember(key))
        })?;
        Ok(self.state.last_id)
    }

    fn waiting(&mut self, id: u64) -> Result<StoredWrite, SqliteError> {
        Ok(StoredWrite::decode(id, &waiting_record(&mut self.file, id)?))
    }

    /// The oldest waiting writes of one stream. It rejects the damaged ones before them.
    pub fn next_batch(
        &mut self,
        cluster: ClusterId,
        records_max: usize,
    ) -> Result<Option<Batch>, OutboxError> {
        if self.unsaved_errors.len() >= UNSAVED_ERRORS_MAX {
            self.save()?;
        }
        let mut batch = Batch { cluster, secret: self.secret, records: Vec::new() };
        let mut bytes = 0;
        for id in (self.settled + 1..=self.state.last_id).take(records_max) {
            let write = self.waiting(id)?;
            if batch.records.is_empty() && !write.is_intact {
                self.unsaved_errors.insert(id, TEXT_DAMAGED.to_owned());
                self.settled = id;
                continue;
            }
            bytes += write.body.len();
            let StoredWrite { secret, number, time_us, body, is_intact, .. } = write;
            let follows =
                |last: &Record| is_intact && secret == batch.secret && number > last.number;
            if batch.records.last().is_some_and(|last| !follows(last) || bytes > BODY_BYTES_MAX) {
                break;
            }
            batch.secret = secret;
            batch.records.push(Record { number, time_us, body });
        }
        Ok(Some(batch).filter(|batch| !batch.records.is_empty()))
    }

    /// Notes the receipt of the last batch in memory. [`Store::save`] makes it last.
    pub fn settle(&mut self, batch: &Batch, receipt: &Receipt) {
        for record in batch.records.iter().take_while(|it| it.number <= receipt.through) {
            self.settled += 1;
            if let Some(rejection) = receipt.rejected.iter().find(|it| it.number == record.number) {
                self.unsaved_errors.insert(self.settled, rejection.error.clone());
            }
        }
    }

    /// Deletes the delivered writes, and sets the rejected ones aside. If a crash comes first, they
    /// are sent again, and get the same receipt.
    pub fn save(&mut self) -> Result<(), OutboxError> {
        while self.state.settled < self.settled {
            let first = self.state.settled + 1;
            let mut through = self.settled.min(self.state.settled + RECORDS_MAX as u64);
            // The records are read first: a transaction that meets a damaged page cannot commit.
            let mut rejected = Vec::new();
            let mut bytes = 0;
            for (&id, error) in self.unsaved_errors.range(..=through) {
                let record = waiting_record(&mut self.file, id)?;
                bytes += record.len();
                rejected.push(RejectedRow { id, record, error: error.clone() });
                if bytes > BODY_BYTES_MAX {
                    through = id;
                    break;
                }
            }
            let saved = self.change(|change| {
                change.settle(through, &rejected)?;
                change.delete_waiting(first, through)
            });
            match saved {
                Err(OutboxError::Damaged) => {
                    self.change(|change| change.settle(through, &rejected))?;
                    // Rows on or beside the damaged page stay, and are never read again. The others
                    // must go, or they could fill the outbox for ever.
                    for id in first..=through {
                        let _ = self.change(|change| change.delete_waiting(id, id));
                    }
                }
                saved => saved?,
            }
            self.unsaved_errors = self.unsaved_errors.split_off(&(through + 1));
        }
        Ok(())
    }

    /// Every rejected write has a lower id than those that wait.
    fn write_after(&mut self, after: u64) -> Result<Option<StoredWrite>, SqliteError> {
        if after >= self.state.last_id {
            return Ok(None);
        }
        let sql = "SELECT id, record, error FROM rejected WHERE id > ? ORDER BY id";
        let rejected = self.file.row(sql, &[integer(after)], |row| StoredWrite {
            error: Some(String::from_utf8_lossy(row.column_bytes(2)).into_owned()),
            ..StoredWrite::decode(first_integer(row), row.column_bytes(1))
        })?;
        if rejected.is_some() {
            return Ok(rejected);
        }
        if let Some((&id, error)) = self.unsaved_errors.range(after + 1..).next() {
            let error = Some(error.clone());
            return Ok(Some(StoredWrite { error, ..self.waiting(id)? }));
        }
        let id = after.max(self.settled) + 1;
        (id <= self.state.last_id).then(|| self.waiting(id)).transpose()
    }

    /// The next writes by id, about as many as a batch has.
    pub fn list(&mut self, mut after: u64) -> Result<Vec<StoredWrite>, OutboxError> {
        let mut writes = Vec::new();
        let mut bytes = 0;
        while writes.len() < RECORDS_MAX && bytes < BODY_BYTES_MAX {
            let Some(write) = self.write_after(after)? else { break };
            after = write.id;
            bytes += write.body.len();
            writes.push(write);
        }
        Ok(writes)
    }

    /// Appends rejected writes anew, except for damaged ones. Returns how many.
    pub fn requeue(&mut self, rejected: &[StoredWrite]) -> Result<u64, OutboxError> {
        self.save()?;
        let last_id = self.state.last_id;
        self.change(|change| {
            for write in rejected.iter().filter(|write| write.is_intact) {
                change.delete_rejected(write.id)?;
                let secret = retry_secret(&write.secret);
                change.append(&secret, write.number, write.time_us, &write.body)?;
            }
            Ok(())
        })?;
        Ok(self.state.last_id - last_id)
    }

    pub fn delete(&mut self, id: u64) -> Result<(), OutboxError> {
        let write = self.write_after(id.saturating_sub(1))?.filter(|write| write.id == id);
        if write.ok_or(OutboxError::NoSuchWrite)?.error.is_none() {
            return Err(OutboxError::StillWaiting);
        }
        self.save()?;
        self.change(|change| change.delete_rejected(id))
    }
}

#[cfg(test)]
mod tests {
    use super::super::batch::Rejection;
    use super::super::file::FILE;
    use super::*;
    use ferrolite_base::sys::testing::Scratch;
    use ferrolite_sqlite::{Access, Connection};

    /// Returns the numbers in each batch.
    fn drain(store: &mut Store) -> Vec<Vec<u64>> {
        let mut batches = Vec::new();
        while store.counts().waiting > 0 {
            if let Some(batch) = store.next_batch(ClusterId(1), RECORDS_MAX).unwrap() {
                let numbers: Vec<_> = batch.records.iter().map(|it| it.number).collect();
                let through = *numbers.last().unwrap();
                store.settle(&batch, &Receipt { through, rejected: Vec::new() });
                batches.push(numbers);
            }
            store.save().unwrap();
        }
        batches
    }

    #[test]
    fn a_batch_has_one_stream_and_a_bounded_size() {
        let scratch = Scratch::new();
        Store::open(scratch.dir()).unwrap().append(0, b"first start", None).unwrap();
        let mut store = Store::open(scratch.dir()).unwrap();
        for bytes in [1, BODY_BYTES_MAX - 1, 1, BODY_BYTES_MAX] {
            store.append(0, &vec![b'x'; bytes], None).unwrap();
        }
        assert_eq!(drain(&mut store), [vec![1], vec![2, 3], vec![4], vec![5]]);
        drop(store);
        assert_eq!(Store::open(scratch.dir()).unwrap().append(0, b"later", None).unwrap(), 6);
    }

    #[test]
    fn the_last_keys_are_remembered_and_take_no_room_from_writes() {
        let scratch = Scratch::new();
        let mut store = Store::open(scratch.dir()).unwrap();
        let empty_bytes = store.bytes();
        let key = |id: u64| IdempotencyKey::new(&id.to_string(), None, b"body");
        for id in 1..=KEYS_MAX + 1 {
            store.append(0, b"body", Some(&key(id))).unwrap();
        }
        drain(&mut store);
        assert_eq!([1, 2].map(|id| store.find(&key(id)).unwrap()), [None, Some(2)]);
        assert_eq!(store.bytes(), empty_bytes);
    }

    #[test]
    fn a_delivered_backlog_gives_its_space_back_and_the_rest_stays() {
        let key = |id: u64| IdempotencyKey::new(&id.to_string(), None, b"body");
        for is_of_0_6_0 in [false, true] {
            let scratch = Scratch::new();
            let path = scratch.dir().join(FILE);
            if is_of_0_6_0 {
                let old = Connection::open(&path, Access::ReadWrite, None).unwrap();
                old.execute("PRAGMA page_size = 1024; PRAGMA journal_mode = WAL").unwrap();
            }
            let mut store = Store::open(scratch.dir()).unwrap();
            assert_eq!(store.file.pragma("PRAGMA auto_vacuum").unwrap() == 0, is_of_0_6_0);
            let empty_bytes = store.bytes();
            for id in 1..=200 {
                store.append(0, &vec![id as u8; 50_000], Some(&key(id))).unwrap();
            }
            let mut through = 0;
            while through < 199 {
                assert!(through > 100 || !store.shrink().unwrap(), "a backlog is not moved");
                let batch = store.next_batch(ClusterId(1), 1).unwrap().unwrap();
                through += 1;
                let rejection = Rejection { number: through, error: "no".into() };
                let rejected = Vec::from_iter((through == 190).then_some(rejection));
                store.settle(&batch, &Receipt { through, rejected });
                store.save().unwrap();
            }
            while store.shrink().unwrap() {}
            let files = scratch.dir().read_dir().unwrap();
            let bytes: u64 = files.map(|it| it.unwrap().metadata().unwrap().len()).sum();
            assert!(bytes < 3 << 20, "{bytes}");
            assert_eq!(store.file.pragma("PRAGMA auto_vacuum").unwrap(), 2);

            drop(store);
            let mut store = Store::open(scratch.dir()).unwrap();
            assert!((1..=200).all(|id| store.find(&key(id)).unwrap() == Some(id)));
            let kept = store.list(0).unwrap().into_iter().map(|it| (it.id, it.is_intact, it.error));
            assert_eq!(Vec::from_iter(kept), [(190, true, Some("no".into())), (200, true, None)]);
            assert_eq!(drain(&mut store), [[200]]);
            store.delete(190).unwrap();
            assert!(store.bytes().abs_diff(empty_bytes) <= 2048, "{}", store.bytes());
            assert_eq!(store.append(0, b"later", None).unwrap(), 201);
        }
    }

    #[test]
    fn unsaved_rejections_are_listed_and_wait_again_after_a_crash() {
        let scratch = Scratch::new();
        let mut store = Store::open(scratch.dir()).unwrap();
        for _ in 0..4 {
            store.append(0, b"body", None).unwrap();
        }
        let rejected = vec![Rejection { number: 2, error: "no".into() }];
        let batch = store.next_batch(ClusterId(1), RECORDS_MAX).unwrap().unwrap();
        store.settle(&batch, &Receipt { through: 3, rejected });
        let listed = store.list(0).unwrap().into_iter().map(|it| (it.id, it.error));
        assert_eq!(Vec::from_iter(listed), [(2, Some("no".into())), (4, None)]);
        drop(store);
        assert_eq!(drain(&mut Store::open(scratch.dir()).unwrap()), [[1, 2, 3, 4]]);
    }

    #[test]
    fn a_destroyed_page_costs_only_its_own_writes() {
        let scratch = Scratch::new();
        let mut store = Store::open(scratch.dir()).unwrap();
        for id in 1..=100 {
            store.append(0, format!("write {id:<200}").as_bytes(), None).unwrap();
        }
        drop(store);
        let mut bytes = std::fs::read(scratch.dir().join(FILE)).unwrap();
        let page = memchr::memmem::find(&bytes, b"write 50").unwrap() / 1024;
        bytes[page * 1024..][..1024].fill(0);
        std::fs::write(scratch.dir().join(FILE), bytes).unwrap();

        let mut store = Store::open(scratch.dir()).unwrap();
        assert_eq!(drain(&mut store).concat(), Vec::from_iter((1..49).chain(53..=100)));
        store.append(0, b"later", None).unwrap();
        assert_eq!(drain(&mut store), [[101]]);
        let rejected = store.list(0).unwrap().into_iter().map(|it| it.id);
        assert_eq!(Vec::from_iter(rejected), [49, 50, 51, 52]);
    }
}
