//! One connection with at most one request on its way. It never waits.

use super::response::{Response, ResponseReader};
use super::server::Server;
use super::stream::Stream;
use ferrolite_api::engine::Poller;
use std::fmt::Display;
use std::io;
use std::time::Instant;

const TEXT_CLOSED: &str = "the server closed the connection without an answer";

/// A request on its way.
#[derive(Clone, Copy, Debug)]
pub struct Job<'a> {
    pub request: &'a [u8],
    /// Its kind, as an index.
    pub kind: usize,
    /// When it should have been sent. Its time counts from here.
    pub due: Instant,
    /// When it was sent.
    pub began: Instant,
}

/// The end of a request: a response, or why there is none.
pub type Outcome = io::Result<Response>;

pub struct Connection<'a> {
    server: &'a Server,
    /// Under this number the poller reports it.
    token: u64,
    /// `None` before the first request and after an error.
    stream: Option<Stream>,
    is_open: bool,
    /// Used for more than one request.
    is_kept: bool,
    job: Option<Job<'a>>,
    /// Bytes of the request that are sent.
    sent: usize,
    reader: ResponseReader,
}

impl<'a> Connection<'a> {
    pub fn new(server: &'a Server, token: u64, is_kept: bool) -> Connection<'a> {
        Connection {
            server,
            token,
            stream: None,
            is_open: false,
            is_kept,
            job: None,
            sent: 0,
            reader: ResponseReader::default(),
        }
    }

    pub fn job(&self) -> Option<&Job<'a>> {
        self.job.as_ref()
    }

    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Makes the connection, without a request. To be called again after each event until it
    /// returns true.
    pub fn open(&mut self, poller: &Poller) -> io::Result<bool> {
        match self.try_open(poller) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(false),
            Err(error) => Err(self.fail(error)),
        }
    }

    fn try_open(&mut self, poller: &Poller) -> io::Result<()> {
        if self.is_open {
            return Ok(());
        }
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => {
                let stream = self.server.open()?;
                poller.add_outgoing(stream.socket(), self.token)?;
                self.stream.insert(stream)
            }
        };
        stream.finish_opening()?;
        self.is_open = true;
        Ok(())
    }

    /// Sends a request. The connection must have none. Returns the outcome if it fails at once.
    pub fn start(&mut self, job: Job<'a>, poller: &Poller) -> Option<Outcome> {
        self.job = Some(job);
        self.sent = 0;
        self.send(poller)
    }

    /// To be called after an event. `buffer` is memory for what arrives.
    pub fn proceed(&mut self, poller: &Poller, buffer: &mut [u8]) -> Option<Outcome> {
        if self.job.is_none() {
            // Nobody has asked for anything. It is the end of the connection, or only a message of
            // TLS.
            let read = self.stream.as_mut()?.read(buffer);
            if !read.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                self.drop_stream();
            }
            return None;
        }
        self.send(poller).or_else(|| self.receive(buffer))
    }

    fn send(&mut self, poller: &Poller) -> Option<Outcome> {
        let request = self.job?.request;
        while self.sent < request.len() {
            let sent = self.try_open(poller).and_then(|()| match &mut self.stream {
                Some(stream) => stream.write(&request[self.sent..]),
                None => Err(io::ErrorKind::NotConnected.into()),
            });
            match sent {
                Ok(count) => self.sent += count,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
                Err(error) => return Some(Err(self.fail(error))),
            }
        }
        None
    }

    fn receive(&mut self, buffer: &mut [u8]) -> Option<Outcome> {
        loop {
            let read = self.stream.as_mut()?.read(buffer);
            let response = match read {
                Ok(0) => match self.reader.close() {
                    Some(response) => Ok(Some(response)),
                    None => Err(io::Error::other(TEXT_CLOSED)),
                },
                Ok(count) => self.reader.read(&buffer[..count]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
                Err(error) => Err(error),
            };
            match response {
                Ok(None) => {}
                Ok(Some(response)) => {
                    self.job = None;
                    if response.closes || !self.is_kept {
                        self.drop_stream();
                    }
                    return Some(Ok(response));
                }
                Err(error) => return Some(Err(self.fail(error))),
            }
        }
    }

    /// Gives the request up and closes the connection. The error names the server.
    pub fn fail(&mut self, cause: impl Display) -> io::Error {
        self.job = None;
        self.drop_stream();
        io::Error::other(format!("{}: {cause}", self.server.endpoint))
    }

    fn drop_stream(&mut self) {
        self.stream = None;
        self.is_open = false;
        self.reader = ResponseReader::default();
    }
}
