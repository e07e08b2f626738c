//! Puts the database of a moment together: a base, and the entries of the log after it, applied as
//! every node has applied them.
//!
//! What is applied is checked twice: by the hashes of the objects, and by the position of each
//! entry in the log (index, term, and the hash of the entry before it).

use super::base::{self, Description, Pace};
use super::catalog::{self, Moment, Plan};
use super::checks::{Checks, foreign_engine};
use super::name::EntryHash;
use super::segment::{OBJECT_BYTES_MAX, Segment, Stored, time_after};
use super::unpack::{free_bytes, lack_of_space};
use crate::backup::destination::{Destination, RestoreError, fatal, on_disk};
use ferrolite_base::command::{Action, codec};
use ferrolite_replica::node::database::Database;
use ferrolite_replica::node::startup::open::DATABASE_FILE;
use ferrolite_sql::monitor::applying::Applying;
use ferrolite_sql::transfer::swap::{dir_of, with_suffix};
use ferrolite_sql::{Item, LogicalHash, Supervised, Writer, WriterOptions};
use raft::{Entry, EntryKind, LogId};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// One transaction takes at most this many entries, and at most this many bytes.
const BATCH_ENTRIES_MAX: usize = 1024;
const BATCH_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A short entry may write much, and the `-wal` file holds a whole batch. So a batch has one entry
/// for so much free space.
const FREE_BYTES_PER_ENTRY: u64 = 64 * 1024 * 1024;
/// With less than that, a `-wal` file of this size is emptied.
const TIGHT_WAL_BYTES: u64 = 2 * 1024 * 1024;

/// Hears how many bytes of the objects have been read.
pub type Progress<'a> = &'a mut dyn FnMut(u64);

/// A database that is being put together.
pub struct Replay {
    pub database: Database,
    pub(crate) checks: Checks,
    /// The last entry in it, and its hash if that is known.
    at: LogId,
    hash: Option<EntryHash>,
    /// The highest entry time so far.
    pub time_us: i64,
    batch: Vec<(LogId, Item)>,
    batch_bytes: usize,
}

/// Restores a moment into the directory `dir`, as `db.sqlite`. It still belongs to the old cluster.
/// `hashes`: the content after some entries, as it is known from elsewhere.
///
/// # Errors
/// An object is bad, or something else prevents it. What is in the directory then is useless.
pub fn run(
    destination: &Destination,
    plan: &Plan,
    moment: Moment,
    hashes: BTreeMap<LogId, LogicalHash>,
    dir: &Path,
    progress: Progress<'_>,
) -> Result<Replay, RestoreError> {
    let mut replay = Replay::begin(destination, plan, dir, progress)?;
    replay.advance(destination, &plan.segments, moment, &hashes, progress)?;
    Ok(replay)
}

impl Replay {
    /// Makes the database of the base.
    fn begin(
        destination: &Destination,
        plan: &Plan,
        dir: &Path,
        progress: Progress<'_>,
    ) -> Result<Replay, RestoreError> {
        let name = &plan.base.name;
        let description = Description::fetch(destination, name)?;
        let compressed = description.bytes();
        let all = description.meta.bytes().max(1);
        let mut reported = 0;
        let free = free_bytes(dir);
        // It becomes the database, so it is no loan.
        let loan = &ferrolite_base::sys::machine::loans::Loan::of(None);
        let incoming =
            base::restore(destination, name, &description, dir, Pace::Full, loan, |bytes| {
                let done = u128::from(compressed) * u128::from(bytes) / u128::from(all);
                let done = u64::try_from(done).unwrap_or(compressed);
                progress(done - reported);
                reported = done;
            });
        // Not beforehand: the file system may compress.
        let incoming = incoming.map_err(|error| {
            match (error, lack_of_space(description.room_in(dir), free)) {
                (RestoreError::Failed(_), Some(text)) => RestoreError::Failed(text),
                (error, _) => error,
            }
        })?;
        let path = dir.join(DATABASE_FILE);
        std::fs::rename(&incoming.path, &path).map_err(on_disk)?;
        ferrolite_sql::integrity::checksums::follow_rename(&incoming.path, &path);
        let options = WriterOptions {
            foreign_keys: description.fingerprint.foreign_keys,
            cluster: name.cluster,
        };
        let writer = Writer::open(&path, &options).map_err(fatal)?;
        let mut checks = Checks::from_base(name.applied.index, writer.settings().level);
        checks.begin_with(writer.digests());
        // With the same SQLite, the checksum of the pages says as much.
        if foreign_engine(&description.fingerprint).is_some() {
            checks.compute(&writer).map_err(fatal)?;
            checks.compare(name.applied.index, &description.content);
        }
        Ok(Replay {
            checks,
            at: writer.applied().id,
            time_us: writer.applied().time_us,
            database: Database::new(writer, options),
            hash: description.entry,
            batch: Vec::new(),
            batch_bytes: 0,
        })
    }

    /// Applies what the segments have after the last entry in the database, up to the moment.
    pub fn advance(
        &mut self,
        destination: &Destination,
        segments: &[catalog::Segment],
        moment: Moment,
        hashes: &BTreeMap<LogId, LogicalHash>,
        progress: Progress<'_>,
    ) -> Result<(), RestoreError> {
        let applying = Arc::new(Applying::of_replay([]));
        let _supervised = Supervised::by(&applying);
        for segment in segments {
            let object = destination.read(&segment.name.text(), OBJECT_BYTES_MAX)?;
            progress(object.len() as u64);
            let segment = Stored::open(&segment.name, object)?.decrypt(&destination.keys)?;
            applying.decided(segment.head.cancelled.iter().copied());
            self.checks.expect(&segment.head.digests);
            self.checks.expect_trail(segment.head.name.last.index, &segment.head.trail);
            self.set_foreign_keys(segment.head.fingerprint.foreign_keys)?;
            if self.apply(&segment, moment, hashes)? {
                break;
            }
        }
        self.flush()
    }

    /// At feature level 1 a node decides this at its start. Later the database says it.
    fn set_foreign_keys(&mut self, foreign_keys: bool) -> Result<(), RestoreError> {
        if self.database.options().foreign_keys == foreign_keys {
            return Ok(());
        }
        self.flush()?;
        self.database.reopen(foreign_keys).map_err(fatal)
    }

    /// Applies what follows in this object, up to the moment. True: the moment is reached.
    fn apply(
        &mut self,
        segment: &Segment,
        moment: Moment,
        hashes: &BTreeMap<LogId, LogicalHash>,
    ) -> Result<bool, RestoreError> {
        let head = &segment.head;
        let foreign = foreign_engine(&head.fingerprint);
        let differs = |at: LogId| {
            let text = format!("it does not continue the log after entry {at}");
            Err(RestoreError::Bad { name: head.name.text(), text })
        };
        if head.name.before.index == self.at.index {
            let same = |before: EntryHash| self.hash.is_none_or(|hash| hash == before);
            if head.name.before != self.at || !head.before_hash.is_none_or(same) {
                return differs(self.at);
            }
        }
        for entry in segment.entries()? {
            let entry = entry?;
            if entry.id.index <= self.at.index {
                let hash = EntryHash::of(&entry);
                if entry.id.index == self.at.index
                    && (entry.id != self.at || self.hash.is_some_and(|known| known != hash))
                {
                    return differs(self.at);
                }
                continue;
            }
            let time_us = time_after(self.time_us, &entry);
            let is_behind = match moment {
                Moment::Index(index) => entry.id.index > index,
                Moment::Time(limit_us) => time_us > limit_us,
                Moment::Newest => false,
            };
            if is_behind {
                return Ok(true);
            }
            self.time_us = time_us;
            self.at = entry.id;
            self.hash = Some(EntryHash::of(&entry));
            if let Some(engine) = foreign
                .filter(|_| entry.kind == EntryKind::Command && codec::has_sql(&entry.payload))
            {
                self.checks.note_foreign(entry.id.index, engine);
            }
            self.add(&entry, head.skips().iter().find(|it| it.0 == entry.id).map(|it| it.1))?;
            if let Some(hash) = hashes.get(&entry.id) {
                self.flush()?;
                self.checks.compute(&self.database).map_err(fatal)?;
                self.checks.compare(entry.id.index, hash);
            }
        }
        Ok(false)
    }

    /// `kept`: the entry was skipped after so many statements.
    fn add(&mut self, entry: &Entry, kept: Option<u64>) -> Result<(), RestoreError> {
        if let Some(kept) = kept {
            self.flush()?;
            let item = Item::decode(entry).ok();
            self.database.skip_after(entry.id, item.as_ref(), kept).map_err(fatal)?;
            self.checks.note_skipped(entry.id.index);
            self.checks.compare_digests(self.database.digests());
            return Ok(());
        }
        let item = Item::decode(entry).map_err(|error| {
            RestoreError::Failed(format!("log entry {} cannot be read: {error}. Restore with the release that made the backup, or a later one", entry.id))
        })?;
        if item.may_exchange() {
            self.flush()?;
            self.database.apply(entry.id, item).map_err(fatal)?;
            return self.check_memory();
        }
        // It runs alone, because the new connection would not know the digests of earlier entries.
        if item.reconnects() {
            self.flush()?;
            self.batch.push((entry.id, item));
            self.flush()?;
            self.checks.note_level(entry.id.index, self.database.settings().level);
            return Ok(());
        }
        let action = item.command().map(|command| &command.action);
        if let Some(Action::Verdict { index, hash }) = action {
            self.checks.compare(*index, hash);
        }
        let is_hashed = matches!(action, Some(Action::Hash));
        self.batch.push((entry.id, item.unpacked()));
        if is_hashed {
            self.flush()?;
            return self.checks.compute(&self.database).map_err(fatal);
        }
        self.batch_bytes += entry.payload.len();
        if self.batch.len() >= BATCH_ENTRIES_MAX || self.batch_bytes >= BATCH_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), RestoreError> {
        self.batch_bytes = 0;
        let batch = std::mem::take(&mut self.batch);
        let mut rest = &batch[..];
        let wal = with_suffix(self.database.path(), "-wal");
        while !rest.is_empty() {
            let fitting = free_bytes(dir_of(&wal)) / FREE_BYTES_PER_ENTRY;
            if fitting == 0 && wal.metadata().is_ok_and(|file| file.len() >= TIGHT_WAL_BYTES) {
                self.database.checkpoint_for_stop().map_err(fatal)?;
            }
            let part;
            (part, rest) = rest.split_at(fitting.clamp(1, rest.len() as u64) as usize);
            self.database.apply_batch(part).map_err(fatal)?;
            self.check_memory()?;
            self.checks.compare_digests(self.database.digests());
            self.database.tidy_up(false).map_err(fatal)?;
        }
        Ok(())
    }

    /// Fails if an entry was put down, because the system would have ended the process.
    fn check_memory(&self) -> Result<(), RestoreError> {
        if !ferrolite_sql::lacks_memory() {
            return Ok(());
        }
        Err(RestoreError::Failed(format!(
            "log entry {} needs more memory than this machine has: restore on a larger one",
            self.applied().index.next()
        )))
    }

    /// The last entry in the database.
    pub fn applied(&self) -> LogId {
        self.database.applied().id
    }
}
