//! A database with nothing but this node's place in the log. It stands in for the real one while
//! the pages of that are patched into a snapshot, on a disk that has no room for both.

use crate::fatal::Fatal;
use crate::own_table::record::{self, EntryProgress, Record};
use crate::own_table::settings;
use crate::sqlite::{Access, Connection};
use crate::transfer::swap::{NEXT_SUFFIX, dir_of, remove_database, sync_dir, with_suffix};
use crate::transfer::writer::Incoming;
use crate::writer::Writer;

impl Writer {
    /// Makes the placeholder. From then on the exchange counts as made: the caller or the next
    /// start must complete it. The replica must be in quarantine.
    #[doc(hidden)]
    pub fn placeholder(&self) -> Result<Incoming, Fatal> {
        const DOING: &str = "making a placeholder for the database";
        let failed = |error| Fatal::sqlite(DOING, &error);
        let on_disk = |error: std::io::Error| Fatal::new(format!("{DOING}: {error}"));
        let old = self.connection();
        let draft = with_suffix(self.path(), ".placeholder");
        remove_database(&draft).map_err(on_disk)?;
        let new = Connection::open(&draft, Access::ReadWrite, None).map_err(failed)?;
        new.execute("PRAGMA synchronous = FULL").map_err(failed)?;
        Record { progress: EntryProgress::default(), ..self.applier.record.clone() }
            .create(&new)?;
        new.execute("BEGIN IMMEDIATE").map_err(failed)?;
        let membership = record::read_membership(old)?;
        record::write_membership(&new, record::read_membership_index(old)?, &membership)?;
        if let Some(installed) = record::read_installed(old)? {
            record::write_installed(&new, installed)?;
        }
        self.extensions().write(&new)?;
        settings::write(&new, self.settings())?;
        new.execute("COMMIT").map_err(failed)?;
        drop(new);
        let path = with_suffix(self.path(), NEXT_SUFFIX);
        std::fs::rename(&draft, &path).and_then(|()| sync_dir(dir_of(&path))).map_err(on_disk)?;
        Ok(Incoming { path, applied: self.applied().id })
    }
}
