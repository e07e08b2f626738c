//! A backup of this node's replica. Runs on the thread that sends it, which may block.

use super::local_snapshot::Permit;
use super::pins::Pin;
use crate::node::NodeHandle;
use ferrolite_sql::backup::{Backup, BackupOptions, Format};
use ferrolite_sql::{LogicalHash, LongRead};
use ferrolite_sqlite::schema_copies;
use std::io::{self, Write};
use std::sync::Arc;

/// A backup that is ready to be written. The order of the fields matters: the snapshot must be
/// dropped first.
pub struct OwnBackup {
    backup: Backup,
    /// While it exists, the backup counts as a read, and SQLite cannot reset its WAL.
    _long_read: Arc<LongRead>,
    _pin: Arc<Pin>,
}

impl NodeHandle {
    /// Takes the snapshot.
    ///
    /// A backup is treated like any long read (see `sql::apply::checkpoints`): it must end when the
    /// WAL has grown too large meanwhile. Before that, it leaves out its pauses. It also ends when
    /// the node stops or gets another database.
    ///
    /// # Errors
    /// Why there is no backup, for the client.
    pub fn backup(&self, options: &BackupOptions) -> Result<OwnBackup, String> {
        // These formats read only what is in use, and fail if that is damaged.
        let may_salvage = match options.format {
            Format::Text { .. } => true,
            Format::Vacuumed => !self.state.damage.is_unguarded(),
            Format::Wal | Format::Delete => false,
        };
        if let Some(report) = self.state.damage_report().filter(|_| !may_salvage) {
            return Err(report);
        }
        // The connection that holds the snapshot counts its own copy afterwards.
        let make_room = || self.readers.renew_connections();
        let _memory = schema_copies::reserve(options.format.schema_copies(), make_room)?;
        let Permit { may_go_on, long_read, pin } =
            self.permit_snapshot().map_err(|error| error.to_string())?;
        let backup = Backup::open(self.readers.path(), options, may_go_on)
            .map_err(|error| error.to_string())?;
        Ok(OwnBackup { backup, _long_read: long_read, _pin: pin })
    }
}

impl OwnBackup {
    /// The hash of the content; see [`Backup::hash`].
    ///
    /// # Errors
    /// The database cannot be read, or the backup must end early.
    pub fn hash(&self) -> Result<LogicalHash, String> {
        let _memory = schema_copies::reserve(1, || ())?;
        self.backup.hash().map_err(|error| error.to_string())
    }

    /// Writes all of it; see [`Backup::write_to`].
    ///
    /// # Errors
    /// `out` fails, or the backup must end early.
    pub fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        self.backup.write_to(out)
    }
}
