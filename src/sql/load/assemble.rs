//! Makes a file of the parts of a load that can replace the database (`transfer::swap`).
//!
//! Applier thread only. The old database is only read, so after a crash all of it is repeated.

use crate::apply::loads::load_parts;
use crate::apply::retries::request_ids;
use crate::fatal::Fatal;
use crate::integrity::digest::Digest;
use crate::own_table::record::{self, EntryProgress, Record};
use crate::transfer::swap::{dir_of, remove_database, settle, step};
use crate::transfer::writer::Incoming;
use crate::{Item, Writer, own_table};
use ferrolite_base::command::{Action, Command, LoadCommit, Outcome, time};
use ferrolite_sqlite::{Access, Connection};
use raft::LogId;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;

/// The name of the file, in the directory of the database.
pub(super) const FILE: &str = "db.sqlite.loaded";
/// Bytes between two syncs. The Raft log waits for the same disk, and must not wait until a large
/// file is written completely.
const SYNC_BYTES: usize = 8 * 1024 * 1024;

const ADVICE_FULL: &str =
    "free space on its disk, then start the node again: nothing that was acknowledged is lost";

/// Removes the files that a process has left in `dir` when it died during a load.
pub fn discard(dir: &Path) -> io::Result<()> {
    remove(dir, FILE)?;
    remove(dir, super::dump_file::FILE)
}

pub(super) fn remove(dir: &Path, name: &str) -> io::Result<()> {
    let path = dir.join(name);
    remove_database(&path).map_err(ferrolite_base::sys::access::naming(&path))
}

impl Writer {
    /// Must be called for each entry with [`Item::may_exchange`]. If the entry exchanges the
    /// database, makes the file that will replace it with [`Writer::replace_with`]. The entry is
    /// already applied in that file. `None`: the entry is applied like any other.
    ///
    /// # Errors
    /// The machine failed, or the entry does not follow; the process must stop.
    pub fn take_load(&mut self, id: LogId, item: &Item) -> Result<Option<Incoming>, Fatal> {
        let Item::Command(command) = item else { return Ok(None) };
        let Action::LoadCommit(commit) = &command.action else { return Ok(None) };
        self.applier.check_follows(id)?;
        if self.applier.outcome_of_repeat(command)?.is_some()
            || !self.applier.observers.load_parts.has(commit)
        {
            return Ok(None);
        }
        let incoming =
            self.assemble(id, command, commit).map_err(|fatal| fatal.at_entry(id.index))?;
        if incoming.is_none() {
            self.applier.observers.load_parts.damaged = Some(commit.load);
        }
        Ok(incoming)
    }

    fn assemble(
        &mut self,
        id: LogId,
        command: &Command,
        commit: &LoadCommit,
    ) -> Result<Option<Incoming>, Fatal> {
        let dir = dir_of(self.path()).to_owned();
        let path = dir.join(FILE);
        remove(&dir, FILE).map_err(|error| on_disk(&error))?;
        let mut file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .open(&path)
            .map_err(|error| on_disk(&error))?;
        let mut hasher = blake3::Hasher::new();
        let mut unsynced_bytes = 0;
        load_parts::for_each(self.connection(), |part| {
            hasher.update(part);
            file.write_all(part).map_err(|error| on_disk(&error))?;
            unsynced_bytes += part.len();
            if unsynced_bytes >= SYNC_BYTES {
                unsynced_bytes = 0;
                file.sync_data().map_err(|error| on_disk(&error))?;
            }
            Ok(())
        })?;
        // Closing this file later would drop SQLite's locks.
        drop(file);
        if hasher.finalize().as_bytes() != &commit.hash {
            remove(&dir, FILE).map_err(|error| on_disk(&error))?;
            return Ok(None);
        }
        step(&dir);
        self.add_own_table(&path, id, command)?;
        step(&dir);
        settle(&path).map_err(|error| on_disk(&error))?;
        step(&dir);
        Ok(Some(Incoming { path, applied: id }))
    }

    /// Adds our own table to the loaded database, with everything that does not belong to the
    /// replaced data.
    pub(super) fn add_own_table(
        &mut self,
        path: &Path,
        id: LogId,
        command: &Command,
    ) -> Result<(), Fatal> {
        let failed = |error| Fatal::sqlite("opening the loaded database", &error);
        // Our VFS writes in portions. The keys of clients may take a gigabyte, and one sync of that
        // would hold up the Raft log.
        let connection =
            Connection::open(path, Access::ReadWrite, Some(ferrolite_sqlite::vfs_name()))
                .map_err(failed)?;
        // Nothing else opens this file, so its WAL needs no index file. It is synced once at the
        // end, and made again after a crash.
        let settings = "PRAGMA locking_mode = EXCLUSIVE; PRAGMA synchronous = OFF; PRAGMA journal_mode = MEMORY; \
                        PRAGMA mmap_size = 0; PRAGMA cell_size_check = ON; PRAGMA foreign_keys = OFF";
        connection.execute(settings).map_err(failed)?;
        let before = &self.applier.record;
        let time_us = time::after_at(before.level, before.time_us, command.unix_time_us);
        let record = Record {
            applied: id,
            time_us,
            changed: id.index,
            last_insert_id: 0,
            rows_affected: 0,
            progress: EntryProgress::default(),
            digest: Digest::begin_at(id.index),
            ..self.applier.record.clone()
        };
        record.create(&connection)?;
        connection.execute("BEGIN IMMEDIATE").map_err(failed)?;
        let membership = record::read_membership(self.connection())?;
        record::write_membership(
            &connection,
            record::read_membership_index(self.connection())?,
            &membership,
        )?;
        request_ids::copy(self.connection(), &connection)?;
        if record.level.has_outboxes() {
            super::outbox_streams::import(&connection).map_err(failed)?;
        }
        self.applier.observers.changes.carry_over(
            self.connection(),
            &connection,
            id.index,
            time_us,
        )?;
        self.applier.extensions.in_force.write(&connection)?;
        own_table::settings::write(&connection, &self.settings())?;
        for skipped in record::read_skipped(self.connection())? {
            record::write_skipped(&connection, skipped, record.level)?;
        }
        if record.level.loads_keep_lost_indexes() {
            own_table::lost_indexes::add(&connection, &self.lost_indexes()?)?;
        }
        if let Some(request) = &command.request {
            self.applier.observers.request_ids.keep_elsewhere(
                &connection,
                request,
                id,
                time_us,
                &Outcome::default(),
            )?;
        }
        connection.execute("COMMIT").map_err(failed)?;
        if connection.query_texts("PRAGMA journal_mode = WAL").map_err(failed)? != ["wal"] {
            return Err(Fatal::new("the loaded database cannot be put into WAL mode"));
        }
        match connection.checkpoint_truncate().map_err(failed)? {
            true => Ok(()),
            false => Err(Fatal::new("the loaded database is in use")),
        }
    }
}

fn on_disk(error: &io::Error) -> Fatal {
    let fatal = Fatal::new(format!("making a file of the loaded database: {error}"));
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded | io::ErrorKind::FileTooLarge => {
            fatal.with_advice(ADVICE_FULL)
        }
        _ => fatal,
    }
}
