//! One connection for HTTP or a WebSocket. Unlike `http::Client`, it reads an answer that comes
//! before the end of the upload, can read slowly, and keeps only a digest of a large response.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// How long a slow client lets a response wait.
const PAUSE: Duration = Duration::from_secs(2);
const KEPT_BYTES: usize = 1024;
/// What precedes the text of an error, in rqlite's protocol and in Hrana.
const ERROR_MARKS: [&str; 2] = ["\"error\":\"", "\"message\":\""];
const CLOSE_FRAME: u8 = 8;
/// The status of a [`Digest`] of a frame that closes a WebSocket.
const CLOSED: u16 = 1000;

pub(super) struct Wire {
    stream: BufReader<TcpStream>,
    is_slow: bool,
    /// When the last upload ended.
    sent: Instant,
}

/// What is kept of a response.
#[derive(Default)]
pub(super) struct Digest {
    status: u16,
    head: Vec<u8>,
    tail: Vec<u8>,
    /// The bytes after the first mark of an error.
    error: Option<Vec<u8>>,
    /// From the end of the upload to the beginning of the response.
    pub(super) wait: Duration,
}

/// `memmem`, because gigabytes pass through here, also in a debug build.
fn after<'a>(bytes: &'a [u8], mark: &str) -> Option<&'a [u8]> {
    // SAFETY: both pointers are valid for their lengths.
    let found = unsafe {
        libc::memmem(bytes.as_ptr().cast(), bytes.len(), mark.as_ptr().cast(), mark.len())
    };
    (!found.is_null()).then(|| &bytes[found.addr() - bytes.as_ptr().addr() + mark.len()..])
}

/// The rest of a JSON string.
fn until_quote(bytes: &[u8]) -> String {
    let text = String::from_utf8_lossy(bytes).replace("\\\"", "'");
    text.split('"').next().unwrap_or_default().to_owned()
}

fn top_up(kept: &mut Vec<u8>, bytes: &[u8]) {
    kept.extend_from_slice(&bytes[..bytes.len().min(KEPT_BYTES - kept.len())]);
}

impl Write for Digest {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        top_up(&mut self.head, bytes);
        self.tail.extend_from_slice(bytes);
        if let Some(error) = &mut self.error {
            top_up(error, bytes);
        } else if let Some(rest) = ERROR_MARKS.iter().find_map(|mark| after(&self.tail, mark)) {
            top_up(self.error.insert(Vec::new()), rest);
        }
        self.tail.drain(..self.tail.len().saturating_sub(KEPT_BYTES));
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Digest {
    /// The first error, or the text of a response that is no success.
    pub(super) fn error(&self) -> Option<String> {
        let failed = || format!("{} {}", self.status, String::from_utf8_lossy(&self.head).trim());
        self.error.as_deref().map(until_quote).or_else(|| (self.status >= 300).then(failed))
    }

    /// A text near the beginning or the end of a JSON object.
    pub(super) fn field(&self, name: &str) -> Option<String> {
        let mark = format!("\"{name}\":\"");
        after(&self.head, &mark).or_else(|| after(&self.tail, &mark)).map(until_quote)
    }
}

impl Wire {
    /// `limit` is the longest wait for each read and write.
    pub(super) fn open(to: SocketAddr, limit: Duration, is_slow: bool) -> io::Result<Wire> {
        let stream = TcpStream::connect_timeout(&to, limit)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(limit))?;
        stream.set_write_timeout(Some(limit))?;
        let stream = BufReader::with_capacity(64 << 10, stream);
        Ok(Wire { stream, is_slow, sent: Instant::now() })
    }

    /// A node that refuses a body may close the connection, so only its answer tells what happened.
    pub(super) fn write(&mut self, bytes: &[u8]) {
        let _ = self.stream.get_mut().write_all(bytes);
        self.sent = Instant::now();
    }

    /// Sends the head of a request such as `GET /status`.
    pub(super) fn announce(&mut self, target: &str, length: usize) {
        let is_json = !target.contains("/db/load") && !target.contains("/db/import");
        let kind = if is_json { "application/json" } else { "application/octet-stream" };
        let headers =
            format!("Host: localhost\r\nContent-Type: {kind}\r\nContent-Length: {length}");
        self.write(format!("{target} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes());
    }

    pub(super) fn send(&mut self, target: &str, body: &str) {
        self.announce(target, body.len());
        self.write(body.as_bytes());
    }

    pub(super) fn call(&mut self, target: &str, body: &str) -> io::Result<Digest> {
        self.send(target, body);
        self.response()
    }

    /// Waits for the first byte of an answer.
    fn begin(&mut self) -> io::Result<Digest> {
        self.stream.fill_buf()?;
        Ok(Digest { wait: self.sent.elapsed(), ..Digest::default() })
    }

    /// Whether an answer begins, and has no status of an error. The rest stays unread.
    pub(super) fn accepts(&mut self) -> io::Result<bool> {
        let start = self.stream.fill_buf()?;
        Ok(!start.is_empty() && after(start, "HTTP/1.1 ").is_none_or(|it| it.starts_with(b"200")))
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        match self.stream.read_line(&mut line)? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(line.trim_end().to_ascii_lowercase()),
        }
    }

    fn copy(&mut self, length: u64, digest: &mut Digest) -> io::Result<()> {
        if std::mem::take(&mut self.is_slow) {
            std::thread::sleep(PAUSE);
        }
        match io::copy(&mut self.stream.by_ref().take(length), digest)? == length {
            true => Ok(()),
            false => Err(io::ErrorKind::UnexpectedEof.into()),
        }
    }

    fn response(&mut self) -> io::Result<Digest> {
        let mut digest = self.begin()?;
        let status = self.line()?;
        digest.status = status.get(9..12).unwrap_or_default().parse().map_err(io::Error::other)?;
        let (mut length, mut is_chunked) = (0, false);
        while let Some((name, value)) = self.line()?.split_once(": ") {
            match name {
                "content-length" => length = value.parse().map_err(io::Error::other)?,
                "transfer-encoding" => is_chunked = true,
                _ => {}
            }
        }
        self.copy(length, &mut digest)?;
        while is_chunked {
            length = u64::from_str_radix(&self.line()?, 16).map_err(io::Error::other)?;
            self.copy(length, &mut digest)?;
            self.line()?;
            is_chunked = length > 0;
        }
        Ok(digest)
    }

    /// Makes it a WebSocket of Hrana with an open stream 1. Returns the last response.
    pub(super) fn upgrade(&mut self, path: &str) -> io::Result<Digest> {
        let is_slow = std::mem::take(&mut self.is_slow);
        let head = format!(
            "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\n\
             Upgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Protocol: hrana3\r\n\
             Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
        );
        self.write(head.as_bytes());
        let mut digest = self.response()?;
        let open = socket_request(r#"{"type":"open_stream","stream_id":1}"#);
        for message in [r#"{"type":"hello","jwt":null}"#, &open] {
            if digest.error().is_none() {
                digest = self.exchange(message)?;
            }
        }
        self.is_slow = is_slow;
        Ok(digest)
    }

    /// Sends the head of a text frame. Its mask is zero, so the text follows as it is.
    pub(super) fn announce_frame(&mut self, length: usize) {
        let size = match u16::try_from(length) {
            Ok(short @ ..126) => vec![0x80 | short as u8],
            Ok(medium) => [&[0xfe][..], &medium.to_be_bytes()].concat(),
            Err(_) => [&[0xff][..], &(length as u64).to_be_bytes()].concat(),
        };
        self.write(&[&[0x81], &size[..], &[0; 4]].concat());
    }

    pub(super) fn send_frame(&mut self, message: &str) {
        self.announce_frame(message.len());
        self.write(message.as_bytes());
    }

    fn integer(&mut self, bytes: usize) -> io::Result<u64> {
        let mut all = [0; 8];
        self.stream.read_exact(&mut all[8 - bytes..])?;
        Ok(u64::from_be_bytes(all))
    }

    /// Sends a message, and reads the next one.
    pub(super) fn exchange(&mut self, message: &str) -> io::Result<Digest> {
        self.send_frame(message);
        let mut digest = Digest::default();
        loop {
            let wait = self.begin()?.wait;
            let first = self.integer(1)? as u8;
            let length = match self.integer(1)? {
                126 => self.integer(2)?,
                127 => self.integer(8)?,
                short => short,
            };
            match first & 15 {
                // A ping, which gets its pong.
                9 => {
                    let mut pong = vec![0x8a, 0x80 | length as u8, 0, 0, 0, 0];
                    self.stream.by_ref().take(length).read_to_end(&mut pong)?;
                    self.stream.get_mut().write_all(&pong)?;
                    continue;
                }
                CLOSE_FRAME => digest = Digest { status: CLOSED, wait, ..Digest::default() },
                0 => {}
                _ => digest.wait = wait,
            }
            self.copy(length, &mut digest)?;
            if first & 0x80 != 0 {
                return Ok(digest);
            }
        }
    }
}

pub(super) fn socket_request(request: &str) -> String {
    format!(r#"{{"type":"request","request_id":1,"request":{request}}}"#)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_found_wherever_a_long_response_is_cut() {
        let rows = "[1],".repeat(600);
        let text = format!(r#"{{"baton":"b",{rows}"error":"no \"x\"",{rows}"transaction":"t"}}"#);
        for size in [1, 7, 1024, text.len()] {
            let mut digest = Digest::default();
            text.as_bytes().chunks(size).for_each(|part| digest.write_all(part).expect("memory"));
            assert_eq!(digest.error().as_deref(), Some("no 'x'"));
            assert_eq!(digest.field("baton").as_deref(), Some("b"));
            assert_eq!(digest.field("transaction").as_deref(), Some("t"));
        }
    }
}
