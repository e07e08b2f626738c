//! Why certificates or keys cannot be used, and why a connection has failed.

use openssl::error::ErrorStack;
use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    /// The reason never repeats a part of the file.
    #[error("{}: {reason}", .path.display())]
    Content { path: PathBuf, reason: String },
    #[error(transparent)]
    Library(#[from] ErrorStack),
}

impl SetupError {
    pub(super) fn file<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> SetupError {
        move |cause| SetupError::File { path: path.to_owned(), cause: cause.into() }
    }

    pub(super) fn content(path: &Path, reason: impl Into<String>) -> SetupError {
        SetupError::Content { path: path.to_owned(), reason: reason.into() }
    }
}

/// For callers whose errors are texts.
impl From<SetupError> for String {
    fn from(error: SetupError) -> String {
        error.to_string()
    }
}

/// What the other end did wrong, or complains about. It is the cause in an `io::Error`.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub(super) struct ProtocolError {
    pub fault: Fault,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The peer does not speak TLS.
    Plaintext,
    /// The peer has sent the alert `handshake_failure`.
    HandshakeFailure,
    /// It has sent another alert.
    Alert,
    /// Its certificate lacks the name or address that was called.
    WrongName,
    NoCertificate,
    Other,
}
