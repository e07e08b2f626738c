//! The destination of either kind of backup. If it does not respond to a read, it is asked again
//! for a while.

use crate::backup::encryption::{KeyError, Keys};
use crate::backup::error::BackupError;
use crate::backup::schedule::retry;
use crate::backup::storage::{
    Deferred, Error, ErrorKind, Location, MountGuard, Storage, TRANSFER_TIME_MAX,
};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_sql::Fatal;
use std::fmt;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

/// A list of many objects takes many requests.
pub const LIST_TIME_MAX: Duration = Duration::from_secs(3600);
pub const ARCHIVED: &str = "it is in an archive storage class (InvalidObjectState), and cannot be read until it is restored there";
const ATTEMPTS_MAX: u32 = 5;
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 2 });

/// Why something cannot be restored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// An object is missing or damaged. Perhaps it can be done without it.
    #[error("{name}: {text}")]
    Bad { name: String, text: String },
    /// Like `Bad`, but an operator can make the object readable again.
    #[error("{name}: {ARCHIVED}")]
    Archived { name: String },
    /// An object is encrypted, and the keys do not open it. No other object is tried instead.
    #[error(transparent)]
    Key(KeyError),
    /// Anything else, for people.
    #[error("{0}")]
    Failed(String),
}

impl RestoreError {
    pub(super) fn bad(name: &str, why: impl fmt::Display) -> RestoreError {
        RestoreError::Bad { name: name.to_owned(), text: why.to_string() }
    }

    /// The object that cannot be used, and why.
    pub(super) fn object(&self) -> Option<(&str, &str)> {
        match self {
            RestoreError::Bad { name, text } => Some((name, text)),
            RestoreError::Archived { name } => Some((name, ARCHIVED)),
            RestoreError::Key(_) | RestoreError::Failed(_) => None,
        }
    }

    /// An error while the content of the object `name` was decrypted or decompressed.
    pub(super) fn unreadable(name: &str, error: io::Error) -> RestoreError {
        match KeyError::of(&error) {
            Some(error) => RestoreError::Key(error.within(name)),
            None => error.downcast().unwrap_or_else(|error| RestoreError::bad(name, error)),
        }
    }
}

impl From<RestoreError> for BackupError {
    fn from(error: RestoreError) -> BackupError {
        match error {
            RestoreError::Key(error) => BackupError::Key(error),
            error => BackupError::other(error),
        }
    }
}

pub(super) fn fatal(fatal: Fatal) -> RestoreError {
    RestoreError::Failed(format!("{fatal}; {}", fatal.advice()))
}

pub(super) fn on_disk(error: io::Error) -> RestoreError {
    RestoreError::Failed(format!("disk error: {error}"))
}

/// A storage with backups, the signal that cancels its calls, and its keys.
#[derive(Clone)]
pub struct Destination {
    pub storage: Arc<dyn Storage>,
    pub cancel: Cancel,
    pub keys: Keys,
}

impl Destination {
    /// The destination of a node that makes backups. Nothing is opened before the first call.
    pub(crate) fn deferred(
        directory: Location,
        keys: Keys,
        guard: &Arc<MountGuard>,
    ) -> Destination {
        let cancel = Cancel::default();
        let storage = Arc::new(Deferred::new(directory, &cancel, Arc::clone(guard)));
        Destination { storage, cancel, keys }
    }

    /// Reads an object without which backups can go on. `None`: it is missing, or the credentials
    /// cannot read.
    pub(super) fn read_if_permitted(
        &self,
        name: &str,
        bytes_max: u64,
    ) -> Result<Option<Vec<u8>>, Error> {
        let input = match self.storage.get(name, TRANSFER_TIME_MAX) {
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Refused) => {
                return Ok(None);
            }
            input => input?,
        };
        let mut content = Vec::new();
        let read = input.take(bytes_max).read_to_end(&mut content);
        read.map(|_| Some(content)).map_err(|error| Error::new(ErrorKind::Temporary, error))
    }

    /// Reads a whole object.
    ///
    /// # Errors
    /// It is missing or larger than `bytes_max`, or the destination does not respond.
    pub fn read(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, RestoreError> {
        let read = || -> io::Result<Vec<u8>> {
            let input = self.storage.get(name, TRANSFER_TIME_MAX)?;
            let mut content = Vec::new();
            input.take(bytes_max + 1).read_to_end(&mut content)?;
            Ok(content)
        };
        let may_retry = |it: &io::Error| {
            !is_missing(it) && !is_archived(it) && !self.cancel.sleep(ATTEMPT_INTERVAL)
        };
        let bad = |text| RestoreError::bad(name, text);
        match retry(ATTEMPTS_MAX, read, may_retry) {
            Ok(content) if content.len() as u64 > bytes_max => Err(bad("it is too large")),
            Ok(content) => Ok(content),
            Err(error) if is_missing(&error) => Err(bad("it is missing")),
            Err(error) if is_archived(&error) => Err(RestoreError::Archived { name: name.into() }),
            Err(error) => Err(RestoreError::Failed(format!("{name} cannot be read: {error}"))),
        }
    }
}

fn cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

fn is_missing(error: &io::Error) -> bool {
    cause(error).is_some_and(|error| error.kind() == ErrorKind::NotFound)
}

fn is_archived(error: &io::Error) -> bool {
    cause(error).is_some_and(Error::is_archived)
}
