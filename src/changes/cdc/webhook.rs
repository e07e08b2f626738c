//! Posts messages to the receiver over HTTP, on one connection for as long as it stays open.

use crate::client::{Answer, Client, Error, ErrorKind, redirected};
use std::io;
use std::time::Duration;

/// Statuses that mean that the receiver has the message.
const STATUSES_OF_SUCCESS: [u16; 2] = [200, 202];
const REDIRECTS_MAX: usize = 10;
/// A longer answer is not read to its end, which costs the connection.
const ANSWER_BYTES_MAX: u64 = 64 << 10;

/// One message for the receiver.
pub(super) struct Post<'a> {
    pub client: &'a Client,
    pub cluster: &'a str,
    pub message: &'a [u8],
    pub timeout: Duration,
}

impl Post<'_> {
    /// # Errors
    /// Why the receiver may not have the message.
    pub fn deliver(&self, url: &str) -> Result<(), String> {
        let mut url = url.to_owned();
        for _ in 0..=REDIRECTS_MAX {
            let answer = match self.send(&url) {
                // The receiver may have closed the idle connection at this very moment.
                Err(error) if error.kind() == ErrorKind::Broken => self.send(&url),
                answer => answer,
            };
            let mut answer = answer.map_err(|error| error.to_string())?;
            // A connection is used again only if its answer was read.
            let _ = io::copy(&mut answer, &mut io::sink());
            url = match (answer.status(), answer.header("location")) {
                (status, _) if STATUSES_OF_SUCCESS.contains(&status) => return Ok(()),
                (307 | 308, Some(location)) => {
                    redirected(&url, location).map_err(|error| error.to_string())?
                }
                (status @ 301..=303, _) => {
                    return Err(format!(
                        "it redirects with status {status}, which turns a POST into a GET: name the new address in -cdc-config"
                    ));
                }
                (status, _) => {
                    return Err(format!("it answered with status {status}, not 200 or 202"));
                }
            };
        }
        Err(format!("it redirects more than {REDIRECTS_MAX} times"))
    }

    fn send(&self, url: &str) -> Result<Answer, Error> {
        self.client
            .post(url)
            .header("content-type", "application/json")
            .header("x-ferrolite-cluster", self.cluster)
            .body(self.message)
            .timeout(self.timeout)
            .answer_bytes_max(ANSWER_BYTES_MAX)
            .repeatable()
            .attempts(1)
            .send()
    }
}
