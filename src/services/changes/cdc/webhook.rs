//! Posts messages to the receiver over HTTP, on one connection for as long as it stays open.
//!
//! Redirects with 307 or 308 are followed on the same host, but not from HTTPS to HTTP.

use ferrolite_transport::client::{Answer, Client, Error, ErrorKind, redirected};
use std::io;
use std::time::Duration;

/// Statuses that mean that the receiver has the message.
const STATUSES_OF_SUCCESS: [u16; 2] = [200, 202];
const REDIRECTS_MAX: usize = 10;
/// A longer response is not read to its end, which costs the connection.
const RESPONSE_BYTES_MAX: u64 = 64 << 10;

/// A shorter message is sent whole before the receiver can break it off.
const BUFFERED_BYTES: usize = 64 << 10;

/// Why the receiver may not have a message.
#[derive(Debug, thiserror::Error)]
pub(super) enum DeliveryError {
    #[error(transparent)]
    Request(#[from] Error),
    #[error(transparent)]
    Stdout(#[from] io::Error),
    #[error("it answered with status {0}, not 200 or 202")]
    Status(u16),
    #[error(
        "it redirects with status {0}, which turns a POST into a GET: name the new address in -cdc-config"
    )]
    RedirectToGet(u16),
    #[error("it redirects more than {REDIRECTS_MAX} times")]
    RedirectLoop,
}

impl DeliveryError {
    pub fn is_too_large(&self) -> bool {
        matches!(self, DeliveryError::Status(413))
    }

    /// Some receivers close the connection before they have read a message that is too large.
    pub fn may_be_too_large(&self, bytes: usize) -> bool {
        let is_broken =
            matches!(self, DeliveryError::Request(it) if it.kind() == ErrorKind::Broken);
        self.is_too_large() || is_broken && bytes > BUFFERED_BYTES
    }
}

/// One message for the receiver.
pub(super) struct Post<'a> {
    pub client: &'a Client,
    pub cluster: &'a str,
    pub message: &'a [u8],
    pub timeout: Duration,
}

impl Post<'_> {
    pub fn deliver(&self, url: &str) -> Result<(), DeliveryError> {
        let mut url = url.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let mut response = match self.send(&url) {
                // The receiver may have closed the idle connection at this very moment.
                Err(error) if error.kind() == ErrorKind::Broken => self.send(&url),
                response => response,
            }?;
            // A connection is used again only if its response was read.
            let _ = io::copy(&mut response, &mut io::sink());
            url = match (response.status(), response.header("location")) {
                (status, _) if STATUSES_OF_SUCCESS.contains(&status) => return Ok(()),
                (307 | 308, Some(location)) => redirected(&url, location)?,
                (status @ 301..=303, _) => return Err(DeliveryError::RedirectToGet(status)),
                (status, _) => return Err(DeliveryError::Status(status)),
            };
        }
        Err(DeliveryError::RedirectLoop)
    }

    fn send(&self, url: &str) -> Result<Answer, Error> {
        self.client
            .post(url)
            .header("content-type", "application/json")
            .header("x-ferrolite-cluster", self.cluster)
            .body(self.message)
            .timeout(self.timeout)
            .answer_bytes_max(RESPONSE_BYTES_MAX)
            .repeatable()
            .attempts(1)
            .send()
    }
}
