//! A snapshot of this node's replica that is held for long, and the reasons why it must end early.

use super::pins::Pin;
use crate::node::NodeHandle;
use ferrolite_base::sys::machine::threads::hurry;
use ferrolite_sql::backup::MayGoOn;
use ferrolite_sql::{Fatal, LongRead, SnapshotReader};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Why a snapshot was not taken.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("the database is being replaced")]
    Replacing,
    #[error("{0}")]
    Damaged(String),
    #[error(transparent)]
    Database(#[from] Fatal),
}

/// A snapshot of this node's replica with all that belongs to it, as another node would get it. The
/// order of the fields matters here too.
pub struct LocalSnapshot {
    pub source: SnapshotReader,
    /// `None`: no node uses the database.
    permit: Option<Permit>,
}

/// The right to hold a snapshot for long.
pub(in crate::node) struct Permit {
    pub may_go_on: MayGoOn,
    pub long_read: Arc<LongRead>,
    pub pin: Arc<Pin>,
}

impl NodeHandle {
    /// Takes a snapshot of everything. It must end early for the same reasons as a backup.
    pub fn open_snapshot(&self) -> Result<LocalSnapshot, SnapshotError> {
        if let Some(report) = self.state.damage_report() {
            return Err(SnapshotError::Damaged(report));
        }
        let permit = Some(self.permit_snapshot()?);
        let source = SnapshotReader::open(self.readers.path())?;
        Ok(LocalSnapshot { source, permit })
    }

    pub(in crate::node) fn permit_snapshot(&self) -> Result<Permit, SnapshotError> {
        let pin = self.state.copy.pins.take().ok_or(SnapshotError::Replacing)?;
        let pin = Arc::new(pin);
        let long_read = Arc::new(self.readers.register_long_read());
        let pins = Arc::clone(&self.state.copy.pins);
        let read = Arc::clone(&long_read);
        let readers = Arc::clone(&self.readers);
        let may_go_on = move || {
            if pins.cancelled().load(Ordering::Acquire) {
                return Err(io::Error::other(
                    "the node is stopping, or its database is being replaced",
                ));
            }
            if read.is_ended() {
                return Err(io::Error::other(
                    "it was ended to free disk space, because the -wal file has grown too large \
                     meanwhile: read faster, or with vacuum",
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

impl LocalSnapshot {
    /// # Errors
    /// The snapshot must be dropped now.
    pub fn check(&self) -> io::Result<()> {
        self.permit.as_ref().map_or(Ok(()), |permit| (permit.may_go_on)())
    }

    /// [`LocalSnapshot::check`] for one who waits while the source is borrowed.
    pub fn may_go_on(&self) -> MayGoOn {
        let always = || Arc::new(|| Ok(())) as MayGoOn;
        self.permit.as_ref().map_or_else(always, |permit| Arc::clone(&permit.may_go_on))
    }

    /// A snapshot of a database that no node uses.
    #[cfg(feature = "testing")]
    pub fn of_file(path: &std::path::Path) -> LocalSnapshot {
        LocalSnapshot { source: SnapshotReader::open(path).expect("a database"), permit: None }
    }
}
