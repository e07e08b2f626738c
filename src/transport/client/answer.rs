//! The response of a service.

use super::error::{Error, ErrorKind};
use std::fmt;
use std::io::{self, Read};
use ureq::http::HeaderMap;

/// How much of the body is part of the error for a status that is not 2xx.
const EXCERPT_BYTES_MAX: u64 = 300;

/// A response. Its body arrives while it is read; see [`Read`], [`Answer::text`] and
/// [`Answer::bytes`]. Dropping the response ends the transfer.
pub struct Answer {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: ureq::BodyReader<'static>,
    pub(super) endpoint: String,
    /// Parts of the request that must not be in an error, should the service repeat them.
    pub(super) secrets: Vec<String>,
}

impl Answer {
    pub fn status(&self) -> u16 {
        self.status
    }

    /// The first value of a header. `None` too if it is not plain text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// All headers that are plain text, with their names in small letters.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.headers.iter().filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)))
    }

    /// Demands a status of 2xx.
    ///
    /// # Errors
    /// Any other status, with the begin of the body, which usually says the reason.
    pub fn ok(mut self) -> Result<Answer, Error> {
        if (200..300).contains(&self.status) {
            return Ok(self);
        }
        let mut excerpt = Vec::new();
        // The status is more important than an error here.
        let _ = self.by_ref().take(EXCERPT_BYTES_MAX).read_to_end(&mut excerpt);
        let mut excerpt = String::from_utf8_lossy(&excerpt).into_owned();
        for secret in &self.secrets {
            excerpt = excerpt.replace(secret, "...");
        }
        let words: Vec<&str> = excerpt
            .split(|c: char| c.is_whitespace() || ferrolite_base::text::is_control(c))
            .collect();
        let words: Vec<&str> = words.into_iter().filter(|word| !word.is_empty()).collect();
        let text = format!("{}: HTTP status {}: {}", self.endpoint, self.status, words.join(" "));
        let text = text.trim_end_matches([':', ' ']);
        Err(Error::new(ErrorKind::Status(self.status), text))
    }

    /// Reads the whole body.
    ///
    /// # Errors
    /// The connection breaks, or the body is longer than the request allows.
    pub fn bytes(mut self) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        self.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads the whole body as text.
    ///
    /// # Errors
    /// As [`Answer::bytes`], or the body is not UTF-8.
    pub fn text(self) -> Result<String, Error> {
        let endpoint = self.endpoint.clone();
        String::from_utf8(self.bytes()?).map_err(|_| {
            Error::new(ErrorKind::Broken, "the answer is not UTF-8 text").at(&endpoint)
        })
    }
}

impl Read for Answer {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.body.read(buffer).map_err(|error| Error::from(error).at(&self.endpoint).into())
    }
}

impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answer")
            .field("endpoint", &self.endpoint)
            .field("status", &self.status)
            .finish_non_exhaustive()
    }
}
