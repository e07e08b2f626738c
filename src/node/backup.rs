//! A backup of this node's replica: it takes the snapshot, and decides when it must
//! end early. Runs on the thread that sends it, which may block.

use super::NodeHandle;
use super::pins::Pin;
use crate::db::backup::{Backup, BackupOptions, MayGoOn};
use crate::db::{LogicalHash, LongRead, SnapshotReader};
use crate::sys::machine::threads::hurry;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A backup that is ready to be written. The order of the fields matters: the snapshot must be
/// dropped first.
pub struct OwnBackup {
    backup: Backup,
    /// While it exists, the backup counts as a read, and SQLite cannot reset its WAL.
    _long_read: Arc<LongRead>,
    _pin: Arc<Pin>,
}

/// A snapshot of this node's replica with all that belongs to it, as another node would get it. The
/// order of the fields matters here too.
pub struct OwnCopy {
    pub source: SnapshotReader,
    /// `None`: no node uses the database.
    permit: Option<Permit>,
}

/// The right to hold a snapshot for long.
struct Permit {
    may_go_on: MayGoOn,
    long_read: Arc<LongRead>,
    pin: Arc<Pin>,
}

impl NodeHandle {
    /// Takes the snapshot.
    ///
    /// A backup is treated like any long read (see `db::apply::checkpoints`): it must end when the
    /// WAL has grown too large meanwhile. Before that, it leaves out its pauses. It also ends when
    /// the node stops or gets another database.
    ///
    /// # Errors
    /// Why there is no backup, for the client.
    pub fn backup(&self, wish: &BackupOptions) -> Result<OwnBackup, String> {
        let Permit { may_go_on, long_read, pin } = self.permit_snapshot()?;
        let backup = Backup::open(self.readers.path(), wish, may_go_on)
            .map_err(|error| error.to_string())?;
        Ok(OwnBackup { backup, _long_read: long_read, _pin: pin })
    }

    /// Takes a snapshot of everything. It must end early for the same reasons as a backup.
    ///
    /// # Errors
    /// Why there is none.
    pub fn copy(&self) -> Result<OwnCopy, String> {
        let permit = Some(self.permit_snapshot()?);
        let source =
            SnapshotReader::open(self.readers.path()).map_err(|error| error.to_string())?;
        Ok(OwnCopy { source, permit })
    }

    fn permit_snapshot(&self) -> Result<Permit, String> {
        let Some(pin) = self.state.copy.pins.take() else {
            return Err("the database is being replaced".to_owned());
        };
        let (pin, long_read) = (Arc::new(pin), Arc::new(self.readers.register_long_read()));
        let (pins, read) = (Arc::clone(&self.state.copy.pins), Arc::clone(&long_read));
        let readers = Arc::clone(&self.readers);
        let may_go_on = move || {
            if pins.cancelled().load(Ordering::Acquire) {
                return Err(io::Error::other("the node is stopping, or gets another database"));
            }
            if read.is_ended() {
                return Err(io::Error::other(
                    "the -wal file has grown too large meanwhile: read faster, or with vacuum",
                ));
            }
            if readers.is_wal_large() {
                hurry();
            }
            Ok(())
        };
        Ok(Permit { may_go_on: Arc::new(may_go_on), long_read, pin })
    }
}

impl OwnCopy {
    /// # Errors
    /// The snapshot must be dropped now.
    pub fn check(&self) -> io::Result<()> {
        self.permit.as_ref().map_or(Ok(()), |permit| (permit.may_go_on)())
    }

    /// Of a database that no node uses.
    #[cfg(test)]
    pub fn of_file(path: &std::path::Path) -> OwnCopy {
        OwnCopy { source: SnapshotReader::open(path).expect("a database"), permit: None }
    }
}

impl OwnBackup {
    /// The hash of the content; see [`Backup::hash`].
    ///
    /// # Errors
    /// The database cannot be read, or the backup must end early.
    pub fn hash(&self) -> Result<LogicalHash, String> {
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
