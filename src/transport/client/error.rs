//! Why a request has failed. The texts hold nothing secret.

use std::{fmt, io};

/// A failed request, as one line for an operator: `http://host:8500: connection refused`.
#[derive(Debug, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    kind: ErrorKind,
    text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is not valid, and no attempt was made.
    Invalid,
    /// No connection to the service or the proxy. Nothing was sent.
    Connect,
    /// A certificate is not accepted, or a TLS setting is wrong. Nothing was sent.
    Tls,
    /// The time is over. The service may have done what was asked.
    Timeout,
    /// The client was cancelled.
    Cancelled,
    /// The connection broke, or the response is not HTTP. The service may have done what was asked.
    Broken,
    /// The body of the request could not be read.
    Body,
    /// The response has more bytes than the request allows.
    TooLarge,
    /// The service has responded with this status, which is not 2xx.
    Status(u16),
}

impl Error {
    pub(super) fn new(kind: ErrorKind, text: impl fmt::Display) -> Error {
        Error { kind, text: text.to_string() }
    }

    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    pub(super) fn at(self, endpoint: &str) -> Error {
        Error { kind: self.kind, text: format!("{endpoint}: {}", self.text) }
    }

    /// Whether the service has certainly received nothing.
    pub(super) fn was_not_sent(&self) -> bool {
        matches!(self.kind, ErrorKind::Connect)
    }

    /// Whether another attempt may succeed.
    pub(super) fn may_pass(&self) -> bool {
        matches!(self.kind, ErrorKind::Connect | ErrorKind::Timeout | ErrorKind::Broken)
    }
}

/// Our own errors travel through the library inside of an [`io::Error`].
impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        let kind = match error.kind {
            ErrorKind::Timeout => io::ErrorKind::TimedOut,
            _ => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        if error.get_ref().is_some_and(|inner| inner.is::<Error>()) {
            let inner = error.into_inner().and_then(|inner| inner.downcast().ok());
            return *inner.expect("the type was checked");
        }
        if error.get_ref().is_some_and(|inner| inner.is::<ureq::Error>()) {
            let inner = error.into_inner().and_then(|inner| inner.downcast::<ureq::Error>().ok());
            return Error::from(*inner.expect("the type was checked"));
        }
        match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                Error::new(ErrorKind::Broken, "the connection was closed before the answer's end")
            }
            _ => Error::new(ErrorKind::Broken, error),
        }
    }
}

impl From<ureq::Error> for Error {
    fn from(error: ureq::Error) -> Error {
        match error {
            ureq::Error::Io(error) => Error::from(error),
            ureq::Error::Timeout(_) => Error::new(ErrorKind::Timeout, "no complete answer in time"),
            ureq::Error::BodyExceedsLimit(limit) => Error::new(
                ErrorKind::TooLarge,
                format_args!("the answer has more than {limit} bytes"),
            ),
            // These texts would repeat the URL.
            ureq::Error::Http(_) | ureq::Error::BadUri(_) => {
                Error::new(ErrorKind::Invalid, "the request is not valid")
            }
            other => Error::new(ErrorKind::Broken, other),
        }
    }
}
