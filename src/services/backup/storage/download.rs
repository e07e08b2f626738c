//! A download that resumes where its connection broke.

use super::web::Retries;
use super::{Error, ErrorKind};
use ferrolite_transport::client::Answer;
use std::io::{self, Read};

/// The body of an object. `request` asks for the object again, with the value of a `Range` header.
pub struct Download<F> {
    response: Answer,
    request: F,
    /// Parts of two versions of an object must never be joined.
    version: Option<String>,
    /// Bytes that the reader has got.
    offset: u64,
    /// Bytes at the start of `response` that the reader has got already.
    repeated: u64,
    retries: Retries,
}

fn version(response: &Answer) -> Option<String> {
    response.header("x-goog-generation").or_else(|| response.header("etag")).map(str::to_owned)
}

/// The offset of the body in the object. A proxy may ignore `Range` and send everything.
fn start(response: &Answer) -> Option<u64> {
    if response.status() != 206 {
        return Some(0);
    }
    response.header("content-range")?.strip_prefix("bytes ")?.split_once('-')?.0.parse().ok()
}

impl<F: Fn(&str) -> Result<Answer, Error>> Download<F> {
    pub fn new(response: Answer, retries: Retries, request: F) -> Download<F> {
        Download { version: version(&response), response, request, offset: 0, repeated: 0, retries }
    }

    fn resume(&mut self) -> Result<(), Error> {
        // One byte is repeated: a range that begins at the end of the object would be refused.
        let response = (self.request)(&format!("bytes={}-", self.offset.saturating_sub(1)))?;
        let failed = |text| Error::new(ErrorKind::Temporary, text);
        if version(&response) != self.version {
            return Err(failed("the object was replaced during its download"));
        }
        let repeated = start(&response).and_then(|start| self.offset.checked_sub(start));
        self.repeated = repeated.ok_or_else(|| failed("the download resumed at a wrong offset"))?;
        self.response = response;
        Ok(())
    }

    fn read_new(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.repeated > 0 {
            let mut known = self.response.by_ref().take(self.repeated);
            if io::copy(&mut known, &mut io::sink())? < self.repeated {
                return Err(io::Error::other("the resumed download ends too early"));
            }
            self.repeated = 0;
        }
        self.response.read(buffer)
    }
}

impl<F: Fn(&str) -> Result<Answer, Error>> Read for Download<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.read_new(buffer) {
                Ok(count) => {
                    self.offset += count as u64;
                    // A bad link may break any number of times, as long as data arrive.
                    self.retries.reset();
                    return Ok(count);
                }
                Err(_) if self.version.is_some() && self.retries.wait() => self.resume()?,
                Err(error) => return Err(error),
            }
        }
    }
}
