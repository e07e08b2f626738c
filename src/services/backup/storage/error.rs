//! Why a call to a storage has failed. The texts hold no key and no signature.

use std::{fmt, io};

/// One line for an operator, which names the destination.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    kind: ErrorKind,
    text: String,
    is_denial: bool,
    is_incomplete: bool,
    is_key: bool,
    is_locked: bool,
    is_archived: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// There is no such object.
    NotFound,
    /// The destination does not permit it, or the configuration is wrong. An operator must act.
    Refused,
    /// The destination cannot be reached, is busy or full. It may work later.
    Temporary,
    /// The time is over.
    Timeout,
    /// The destination was cancelled.
    Cancelled,
    /// The content that was to be stored could not be read.
    Content,
}

impl Error {
    pub fn new(kind: ErrorKind, text: impl fmt::Display) -> Error {
        Error {
            kind,
            text: text.to_string(),
            is_denial: false,
            is_incomplete: false,
            is_key: false,
            is_locked: false,
            is_archived: false,
        }
    }

    pub(super) fn refused(text: impl fmt::Display) -> Error {
        Error::new(ErrorKind::Refused, text)
    }

    /// Credentials are configured but unusable, and no others are taken in their stead.
    pub(super) fn incomplete(text: impl fmt::Display) -> Error {
        Error { is_incomplete: true, ..Error::refused(text) }
    }

    /// Earlier releases went on with another identity, so a node must start nevertheless.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    /// The object is encrypted, and the keys at hand do not open it.
    pub(crate) fn key(text: impl fmt::Display) -> Error {
        Error { is_key: true, ..Error::refused(text) }
    }

    pub(crate) fn is_key(&self) -> bool {
        self.is_key
    }

    pub(super) fn within(self, context: &str) -> Error {
        Error { text: format!("{context}: {}", self.text), ..self }
    }

    pub(super) fn denial_if(self, is_denial: bool) -> Error {
        Error { is_denial, ..self }
    }

    /// The service knows the credentials, but does not permit this call.
    pub(crate) fn is_denial(&self) -> bool {
        self.is_denial
    }

    pub(super) fn locked_if(self, is_locked: bool) -> Error {
        Error { is_locked, ..self }
    }

    /// The service says that it protects the object for now.
    pub(crate) fn is_locked(&self) -> bool {
        self.is_locked
    }

    pub(super) fn archived_if(self, is_archived: bool) -> Error {
        Error { is_archived, ..self }
    }

    /// See `Storage::is_archived`.
    pub(crate) fn is_archived(&self) -> bool {
        self.is_archived
    }

    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether the same call may succeed later without an operator.
    pub fn may_pass(&self) -> bool {
        matches!(self.kind, ErrorKind::Temporary | ErrorKind::Timeout)
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        let kind = match error.kind {
            ErrorKind::NotFound => io::ErrorKind::NotFound,
            ErrorKind::Timeout => io::ErrorKind::TimedOut,
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}
