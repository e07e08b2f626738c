//! Finds the end of a request's head and parses it. Pure functions.
//!
//! `httparse` parses the grammar. This file also refuses what `httparse` accepts but RFC 9112
//! forbids (bare line feeds, HTTP/2.0, folded lines), and it decides where the body ends. The rules
//! are strict: a head that a proxy could understand differently is refused, because such a
//! difference lets an attacker smuggle requests.

use super::config::{HEAD_BYTES_MAX, HEADERS_MAX};
use super::{Headers, percent};
use std::mem::MaybeUninit;

/// A request is refused with this status, and the connection is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal(pub u16);

const BAD: Refusal = Refusal(400);

/// How the length of the body is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Framing {
    None,
    Length(u64),
    Chunked,
}

/// The head of an accepted request.
#[derive(Clone, Debug)]
pub struct Head {
    pub method: String,
    pub path: String,
    pub query: String,
    pub headers: Headers,
    pub framing: Framing,
    /// HTTP/1.0 has no chunked responses, and the connection stays open only if the client asks for
    /// it.
    pub is_http_1_0: bool,
    pub keep_alive: bool,
    /// The client waits for `100 Continue` before it sends the body.
    pub expects_continue: bool,
}

/// Searches for the end of a head while its bytes arrive. It reads each byte only once.
#[derive(Clone, Copy, Debug, Default)]
pub struct HeadScan {
    /// Number of bytes already checked.
    at: usize,
    /// Where the current line starts.
    line: usize,
    /// Number of empty lines before the request line. RFC 9112 section 2.2 says to ignore one.
    blank: usize,
}

/// Most empty lines that are ignored before a request line.
const BLANK_LINES_MAX: usize = 2;

impl HeadScan {
    /// Checks the bytes that arrived since the last call. `bytes` must always start at the start of
    /// the head. Returns `Some((start, end))` if the head is complete: its range in `bytes`,
    /// without empty lines before it, but with the empty line at its end.
    ///
    /// # Errors
    /// 400 for control characters, a CR or LF alone, and folded lines; 431 if the head does not end
    /// within `HEAD_BYTES_MAX`.
    pub fn advance(&mut self, bytes: &[u8]) -> Result<Option<(usize, usize)>, Refusal> {
        while self.at < bytes.len() {
            let byte = bytes[self.at];
            let rest = &bytes[self.at..];
            let after_cr = self.at > 0 && bytes[self.at - 1] == b'\r';
            if !byte.is_ascii_control() {
                if after_cr || byte == b' ' && self.at == self.line {
                    return Err(BAD);
                }
                self.at += rest.iter().position(u8::is_ascii_control).unwrap_or(rest.len());
                continue;
            }
            match byte {
                b'\n' if after_cr => {
                    let empty = self.at - 1 == self.line;
                    let start = self.blank * 2;
                    self.at += 1;
                    if empty && self.line == start {
                        self.blank += 1;
                        if self.blank > BLANK_LINES_MAX {
                            return Err(BAD);
                        }
                    } else if empty {
                        return Ok(Some((start, self.at)));
                    }
                    self.line = self.at;
                }
                b'\r' if !after_cr => self.at += 1,
                b'\t' if !after_cr && self.at != self.line => self.at += 1,
                _ => return Err(BAD),
            }
            if self.at >= HEAD_BYTES_MAX {
                break;
            }
        }
        if bytes.len() >= HEAD_BYTES_MAX { Err(Refusal(431)) } else { Ok(None) }
    }
}

/// Parses a complete head (`start..end` of [`HeadScan::advance`]).
///
/// # Errors
/// 400, 413, 417, 431, 501 or 505 for what RFC 9112 forbids or this server does not support.
pub fn parse(bytes: &[u8], body_bytes_max: u64) -> Result<Head, Refusal> {
    let is_http_1_0 = version(bytes)?;
    let mut buffer = [const { MaybeUninit::uninit() }; HEADERS_MAX];
    let mut parsed = httparse::Request::new(&mut []);
    match parsed.parse_with_uninit_headers(bytes, &mut buffer) {
        Ok(httparse::Status::Complete(used)) if used == bytes.len() => {}
        Ok(_) => return Err(BAD),
        Err(httparse::Error::TooManyHeaders) => return Err(Refusal(431)),
        Err(_) => return Err(BAD),
    }
    let method = parsed.method.ok_or(BAD)?;
    let (path, query) = target(method, parsed.path.ok_or(BAD)?)?;
    let summary = HeaderSummary::gather(parsed.headers)?;
    if summary.hosts > 1 || (summary.hosts == 0 && !is_http_1_0) {
        return Err(BAD);
    }
    let framing = summary.framing(is_http_1_0)?;
    if matches!(framing, Framing::Length(length) if length > body_bytes_max) {
        return Err(Refusal(413));
    }
    let expects_continue = match summary.expect {
        Expect::Nothing => false,
        Expect::Continue => !is_http_1_0 && framing != Framing::None,
        Expect::Unknown => return Err(Refusal(417)),
    };
    let headers = parsed.headers.iter().map(|h| (h.name.to_owned(), h.value.to_vec())).collect();
    Ok(Head {
        method: method.to_owned(),
        path: path.to_owned(),
        query: query.to_owned(),
        headers: Headers(headers),
        framing,
        is_http_1_0,
        keep_alive: if is_http_1_0 { summary.keep_alive && !summary.close } else { !summary.close },
        expects_continue,
    })
}

/// Whether the version is HTTP/1.0 and not HTTP/1.1. Checked first, because an unknown version must
/// get 505, even if the rest of the head is not valid either.
fn version(bytes: &[u8]) -> Result<bool, Refusal> {
    let end = memchr::memchr(b'\r', bytes).ok_or(BAD)?;
    let line = &bytes[..end];
    let at = line.iter().rposition(|&b| b == b' ').ok_or(BAD)?;
    match &line[at + 1..] {
        b"HTTP/1.1" => Ok(false),
        b"HTTP/1.0" => Ok(true),
        [b'H', b'T', b'T', b'P', b'/', major, b'.', minor]
            if major.is_ascii_digit() && minor.is_ascii_digit() =>
        {
            Err(Refusal(505))
        }
        _ => Err(BAD),
    }
}

/// Splits a request target into path and query. It may have any of the four forms of RFC 9112
/// section 3.2.
pub(super) fn target<'a>(method: &str, target: &'a str) -> Result<(&'a str, &'a str), Refusal> {
    if method == "CONNECT" || (target == "*" && method == "OPTIONS") {
        return Ok((target, ""));
    }
    let local = if target.starts_with('/') {
        target
    } else {
        let scheme = target.find("://").ok_or(BAD)?;
        if !target[..scheme].eq_ignore_ascii_case("http")
            && !target[..scheme].eq_ignore_ascii_case("https")
        {
            return Err(BAD);
        }
        let rest = &target[scheme + 3..];
        let authority = rest.find(['/', '?']).unwrap_or(rest.len());
        if authority == 0 {
            return Err(BAD);
        }
        &rest[authority..]
    };
    let (path, query) = local.split_once('?').unwrap_or((local, ""));
    if percent::decode(path, false).is_err() {
        return Err(BAD);
    }
    Ok((if path.is_empty() { "/" } else { path }, query))
}

#[derive(PartialEq)]
enum Expect {
    Nothing,
    Continue,
    Unknown,
}

/// What the engine needs to know from all header lines together.
struct HeaderSummary {
    hosts: usize,
    length: Option<u64>,
    length_too_large: bool,
    transfer_encodings: usize,
    chunked: bool,
    close: bool,
    keep_alive: bool,
    expect: Expect,
}

impl HeaderSummary {
    fn gather(headers: &[httparse::Header<'_>]) -> Result<HeaderSummary, Refusal> {
        let mut summary = HeaderSummary {
            hosts: 0,
            length: None,
            length_too_large: false,
            transfer_encodings: 0,
            chunked: false,
            close: false,
            keep_alive: false,
            expect: Expect::Nothing,
        };
        for header in headers {
            summary.take(header)?;
        }
        Ok(summary)
    }

    fn take(&mut self, header: &httparse::Header<'_>) -> Result<(), Refusal> {
        // Most names differ in length from these, so that few comparisons are needed.
        let name = header.name;
        match name.len() {
            4 if name.eq_ignore_ascii_case("host") => {
                self.hosts += 1;
                if !header.value.iter().all(|&b| host_byte(b)) {
                    return Err(BAD);
                }
            }
            6 if name.eq_ignore_ascii_case("expect") => {
                let known = header.value.eq_ignore_ascii_case(b"100-continue");
                self.expect = if known && self.expect != Expect::Unknown {
                    Expect::Continue
                } else {
                    Expect::Unknown
                };
            }
            10 if name.eq_ignore_ascii_case("connection") => {
                for token in header.value.split(|&b| b == b',') {
                    let token = token.trim_ascii();
                    self.close |= token.eq_ignore_ascii_case(b"close");
                    self.keep_alive |= token.eq_ignore_ascii_case(b"keep-alive");
                }
            }
            14 if name.eq_ignore_ascii_case("content-length") => self.take_length(header.value)?,
            17 if name.eq_ignore_ascii_case("transfer-encoding") => {
                self.transfer_encodings += 1;
                self.chunked = header.value.eq_ignore_ascii_case(b"chunked");
            }
            _ => {}
        }
        Ok(())
    }

    /// A length has only digits, and repeated lines must have the same length (RFC 9110 section
    /// 8.6).
    fn take_length(&mut self, value: &[u8]) -> Result<(), Refusal> {
        if value.is_empty() || !value.iter().all(u8::is_ascii_digit) {
            return Err(BAD);
        }
        let mut length: u64 = 0;
        for digit in value {
            let next = length.checked_mul(10).and_then(|l| l.checked_add(u64::from(digit - b'0')));
            self.length_too_large |= next.is_none();
            length = next.unwrap_or(u64::MAX);
        }
        if self.length.is_some_and(|earlier| earlier != length) {
            return Err(BAD);
        }
        self.length = Some(length);
        Ok(())
    }

    /// RFC 9112 section 6. A request with both a length and a transfer encoding, or with a transfer
    /// encoding in HTTP/1.0, is refused: attackers use them to smuggle requests through a proxy.
    fn framing(&self, is_http_1_0: bool) -> Result<Framing, Refusal> {
        if self.transfer_encodings > 0 {
            if self.length.is_some() || is_http_1_0 || self.transfer_encodings > 1 {
                return Err(BAD);
            }
            return if self.chunked { Ok(Framing::Chunked) } else { Err(Refusal(501)) };
        }
        if self.length_too_large {
            return Err(Refusal(413));
        }
        Ok(match self.length {
            None | Some(0) => Framing::None,
            Some(length) => Framing::Length(length),
        })
    }
}

/// Whether a Host header may contain this byte (RFC 3986 section 3.2.2, and the port).
fn host_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=:[]%".contains(&byte)
}
