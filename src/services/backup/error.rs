//! Why a backup, a restore or an import has failed.

use super::encryption::KeyError;
use super::history::Forked;
use super::storage;
use ferrolite_sql::Fatal;
use std::{fmt, io};

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error(transparent)]
    Storage(#[from] storage::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Database(#[from] Fatal),
    #[error(transparent)]
    Forked(#[from] Forked),
    #[error(transparent)]
    Key(#[from] KeyError),
    /// An error of a replay, the node, the cluster or the settings.
    #[error(transparent)]
    Other(Cause),
    /// A reason that has no cause.
    #[error("{0}")]
    Failed(String),
    /// There are backups, but an operator must say which of them are meant.
    #[error("{0}")]
    Undecided(String),
    /// The destination has responded, and holds nothing. Credentials for continuous backups may
    /// lack the right to list periodic ones.
    #[error("{text}")]
    NoBackup { text: String, lists_periodic: bool },
    /// `what` names the file, the object or the step.
    #[error("{what}: {cause}")]
    Context { what: String, cause: Cause },
    /// `advice` begins with its separator.
    #[error("{cause}{advice}")]
    Advised { cause: Cause, advice: String },
}

impl BackupError {
    pub fn other(cause: impl Into<Cause>) -> BackupError {
        BackupError::Other(cause.into())
    }

    /// Whether the cause is a wrong or missing key.
    pub fn is_key(&self) -> bool {
        is_key(self)
    }

    /// Whether the backups may be sound, and a restore only lacks a key or an operator's choice.
    pub fn needs_operator(&self) -> bool {
        match self {
            BackupError::Undecided(_) | BackupError::Forked(_) => true,
            BackupError::Context { cause, .. } | BackupError::Advised { cause, .. } => {
                cause.downcast_ref().map_or(self.is_key(), BackupError::needs_operator)
            }
            _ => self.is_key(),
        }
    }
}

fn is_key(error: &(dyn std::error::Error + 'static)) -> bool {
    match error.downcast_ref() {
        Some(BackupError::Key(_)) => true,
        Some(BackupError::Storage(cause)) => is_key(cause),
        Some(BackupError::Io(cause)) => is_key(cause),
        Some(BackupError::Context { cause, .. } | BackupError::Advised { cause, .. }) => {
            is_key(&**cause)
        }
        Some(_) => false,
        None => {
            error.downcast_ref().is_some_and(storage::Error::is_key)
                || error.downcast_ref().and_then(KeyError::of).is_some()
        }
    }
}

/// For callers whose errors are texts.
impl From<BackupError> for String {
    fn from(error: BackupError) -> String {
        error.to_string()
    }
}

/// Puts words before or after an error, and keeps it as the cause.
pub trait Context<T> {
    fn context(self, what: impl fmt::Display) -> Result<T, BackupError>;
    fn advise(self, advice: impl fmt::Display) -> Result<T, BackupError>;
}

impl<T, E: Into<Cause>> Context<T> for Result<T, E> {
    fn context(self, what: impl fmt::Display) -> Result<T, BackupError> {
        self.map_err(|cause| BackupError::Context { what: what.to_string(), cause: cause.into() })
    }

    fn advise(self, text: impl fmt::Display) -> Result<T, BackupError> {
        self.map_err(|cause| BackupError::Advised { cause: cause.into(), advice: text.to_string() })
    }
}
