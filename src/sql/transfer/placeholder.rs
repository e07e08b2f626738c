//! A database with nothing but a snapshot's place in the log. It stands in for the real one while
//! the pages of that are patched into the snapshot, on a disk that has no room for both.

use crate::fatal::Fatal;
use crate::own_table::record::{self, EntryProgress, Record};
use crate::own_table::settings;
use crate::transfer::swap::{NEXT_SUFFIX, dir_of, remove_database, sync_dir, with_suffix};
use crate::transfer::writer::Incoming;
use crate::writer::Writer;
use ferrolite_sqlite::{Access, Connection};
use raft::{Index, LogId};
use std::path::PathBuf;

impl Incoming {
    /// Asks for a placeholder that ends at this entry. [`Writer::placeholder`] makes its file.
    pub fn placeholder(applied: LogId) -> Incoming {
        Incoming { path: PathBuf::new(), applied }
    }

    pub fn is_placeholder(&self) -> bool {
        self.path.as_os_str().is_empty()
    }
}

impl Writer {
    /// Makes a placeholder that counts as an installed snapshot up to `applied`. From then on the
    /// exchange counts as made: the caller or the next start must complete it. The replica must be
    /// in quarantine.
    pub fn placeholder(
        &self,
        applied: LogId,
        (membership_index, membership): (Index, &[u8]),
    ) -> Result<Incoming, Fatal> {
        const DOING: &str = "making a placeholder for the database";
        let failed = |error| Fatal::sqlite(DOING, &error);
        let on_disk = |error: std::io::Error| Fatal::new(format!("{DOING}: {error}"));
        let draft = with_suffix(self.path(), ".placeholder");
        remove_database(&draft).map_err(on_disk)?;
        let new = Connection::open(&draft, Access::ReadWrite, None).map_err(failed)?;
        new.execute("PRAGMA synchronous = FULL").map_err(failed)?;
        Record { applied, progress: EntryProgress::default(), ..self.applier.record.clone() }
            .create(&new)?;
        new.execute("BEGIN IMMEDIATE").map_err(failed)?;
        record::write_membership(&new, membership_index, membership)?;
        record::write_installed(&new, applied)?;
        self.extensions().write(&new)?;
        settings::write(&new, &self.settings())?;
        new.execute("COMMIT").map_err(failed)?;
        drop(new);
        let path = with_suffix(self.path(), NEXT_SUFFIX);
        std::fs::rename(&draft, &path).and_then(|()| sync_dir(dir_of(&path))).map_err(on_disk)?;
        Ok(Incoming { path, applied })
    }
}
