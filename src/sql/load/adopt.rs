//! Makes a file the database where it lies, for a restore that no other replica has to repeat. It
//! gets the checks of a load, but is not copied: so the disk needs little more than its size.

use super::assemble::{FILE, remove};
use super::error::LoadError;
use super::{LoadSource, Upload, dump_file, outbox_streams};
use crate::transfer::swap::{dir_of, settle};
use crate::transfer::writer::Incoming;
use crate::{Writer, extensions, own_table};
use ferrolite_base::command::{Action, Command, Settings};
use ferrolite_base::sys::clock;
use ferrolite_sqlite::{Access, Connection};
use raft::{LogId, Term};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Where [`Writer::adopt`] takes its file from, for a database in `dir`. A start removes it.
pub fn adopted_file(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

impl Writer {
    /// Prepares the [`adopted_file`], a database or a dump, for [`Writer::replace_with`]. It
    /// becomes a snapshot at the index after the applied one. `warn` is told of rebuilt indexes.
    /// Also returns the settings that the file records.
    ///
    /// # Errors
    /// The file is no sound database, or the machine failed. It is removed then.
    pub fn adopt(
        &mut self,
        warn: &dyn Fn(&str),
    ) -> Result<(Incoming, Option<Settings>), LoadError> {
        let dir = dir_of(self.path()).to_owned();
        self.prepare_adoption(&dir, warn).inspect_err(|_| drop(remove(&dir, FILE)))
    }

    fn prepare_adoption(
        &mut self,
        dir: &Path,
        warn: &dyn Fn(&str),
    ) -> Result<(Incoming, Option<Settings>), LoadError> {
        let path = adopted_file(dir);
        dump_file::convert(&path, &extensions::offered())?;
        let source = check_in_place(&path, warn)?;
        let last = self.applied().id;
        let id = LogId { term: last.term.max(Term(1)), index: last.index.next() };
        let unix_time_us = clock::wall_us();
        let action = Action::Barrier;
        self.add_own_table(&path, id, &Command { unix_time_us, seed: 0, action, request: None })?;
        let connection = Connection::open(&path, Access::ReadWrite, None)?;
        // The log does not have this entry.
        own_table::record::write_installed(&connection, id)?;
        // A load carries them over only from feature level 6 on.
        if !self.settings().level.loads_keep_lost_indexes() {
            own_table::lost_indexes::add(&connection, &self.lost_indexes()?)?;
        }
        // A new store has not reached the feature level at which a load does this.
        outbox_streams::import(&connection)?;
        connection.checkpoint_truncate()?;
        drop(connection);
        settle(&path)?;
        Ok((Incoming { path, applied: id }, source))
    }
}

/// Checks the file, and writes back the pages that a load would send differently. Returns
/// [`Upload::settings`].
fn check_in_place(path: &Path, warn: &dyn Fn(&str)) -> Result<Option<Settings>, LoadError> {
    let file = File::options().read(true).write(true).open(path)?;
    let source = LoadSource::File { file: file.try_clone()?, bytes: file.metadata()?.len() };
    let mut upload = Upload::check(source).map_err(LoadError::Invalid)?;
    if let Some(warning) = &upload.warning {
        warn(&format!("Warning: {warning}"));
    }
    let mut offset = 0;
    let mut found = Vec::new();
    while let Some(chunk) = upload.next_chunk().map_err(LoadError::Invalid)? {
        found.resize(chunk.len(), 0);
        if file.read_exact_at(&mut found, offset).is_err() || found != chunk {
            file.write_all_at(&chunk, offset)?;
        }
        offset += chunk.len() as u64;
    }
    file.set_len(offset)?;
    Ok(upload.settings.take())
}
