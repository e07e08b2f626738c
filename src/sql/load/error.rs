//! Why a file cannot be loaded. Clients are shown these messages.

use super::upload::CHECK_TIME_MAX;
use crate::Fatal;
use crate::space::disk::SpaceError;
use ferrolite_sqlite::{SqliteError, code};
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The content is damaged, or is something that clients may not create.
    #[error("{0}")]
    Invalid(String),
    #[error("checking the database took longer than {CHECK_TIME_MAX:?}")]
    Timeout,
    #[error("{}", .0.text)]
    Sqlite(SqliteError),
    #[error(transparent)]
    Database(#[from] Fatal),
    #[error(transparent)]
    Space(#[from] SpaceError),
    #[error("{}: {cause}", path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<SqliteError> for LoadError {
    fn from(error: SqliteError) -> LoadError {
        match error.primary() {
            code::SQLITE_INTERRUPT => LoadError::Timeout,
            _ => LoadError::Sqlite(error),
        }
    }
}

pub(super) fn invalid<T>(reason: impl Into<String>) -> Result<T, LoadError> {
    Err(LoadError::Invalid(reason.into()))
}
