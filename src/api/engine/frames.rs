//! The frames of WebSocket (RFC 6455), without I/O. `tungstenite` checks and joins them. It gets
//! one frame at a time, so that its memory is known and can be freed after a large message.

use super::Headers;
use std::io::{self, Cursor, Read, Write};
use tungstenite::handshake::derive_accept_key;
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Control, Data, OpCode};
use tungstenite::protocol::{Role, WebSocketConfig, WebSocketContext};
use tungstenite::{Error, Message, Utf8Bytes};

/// The buffer of an idle connection.
const BUFFER_BYTES: usize = 4096;
/// A control frame has 125 bytes, and the code needs two.
const REASON_BYTES_MAX: usize = 123;

/// Why the server ends a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Closing {
    pub code: u16,
    pub reason: String,
}

impl Closing {
    pub const GOING_AWAY: u16 = 1001;
    pub const PROTOCOL: u16 = 1002;
    pub const UNSUPPORTED: u16 = 1003;
    pub const INVALID: u16 = 1007;
    pub const POLICY: u16 = 1008;
    pub const TOO_LARGE: u16 = 1009;
    pub const INTERNAL: u16 = 1011;
    pub const LATER: u16 = 1013;

    pub fn new(code: u16, reason: impl Into<String>) -> Closing {
        Closing { code, reason: reason.into() }
    }

    pub(super) fn write(&self, out: &mut Vec<u8>) {
        let mut end = self.reason.len().min(REASON_BYTES_MAX);
        while !self.reason.is_char_boundary(end) {
            end -= 1;
        }
        write_header(out, OpCode::Control(Control::Close), 2 + end);
        out.extend_from_slice(&self.code.to_be_bytes());
        out.extend_from_slice(&self.reason.as_bytes()[..end]);
    }
}

/// Whether a request asks for a WebSocket.
pub(crate) fn is_upgrade(headers: &Headers) -> bool {
    headers.get("upgrade").is_some_and(|name| name.eq_ignore_ascii_case("websocket"))
}

/// The headers of the response 101. `None`: the request is no handshake of version 13.
pub(crate) fn accept(headers: &Headers) -> Option<[(&'static str, String); 3]> {
    let key = headers.get("sec-websocket-key")?;
    (headers.get("sec-websocket-version")? == "13").then(|| {
        [
            ("Upgrade", "websocket".to_owned()),
            ("Connection", "Upgrade".to_owned()),
            ("Sec-WebSocket-Accept", derive_accept_key(key.as_bytes())),
        ]
    })
}

/// Appends a text message.
pub(crate) fn write_text(out: &mut Vec<u8>, text: &[u8]) {
    write_header(out, OpCode::Data(Data::Text), text.len());
    out.extend_from_slice(text);
}

pub(super) fn write_ping(out: &mut Vec<u8>) {
    write_header(out, OpCode::Control(Control::Ping), 0);
}

fn write_header(out: &mut Vec<u8>, opcode: OpCode, bytes: usize) {
    let header = FrameHeader { opcode, ..FrameHeader::default() };
    header.format(bytes as u64, out).expect("a vector takes everything");
}

/// What the client has sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Incoming {
    Text(Utf8Bytes),
    /// The input is used up, except perhaps for a part of a header.
    More,
    /// The client closes the connection. The reply is written.
    End,
}

pub(super) struct MessageReader {
    context: WebSocketContext,
    /// Bytes that the current frame still lacks.
    frame_left: u64,
    /// Bytes that have arrived of the current message.
    received: u64,
}

impl MessageReader {
    pub fn new() -> MessageReader {
        let config = WebSocketConfig::default()
            .read_buffer_size(BUFFER_BYTES)
            .write_buffer_size(0)
            .max_message_size(None)
            .max_frame_size(None);
        let context = WebSocketContext::new(Role::Server, Some(config));
        MessageReader { context, frame_left: 0, received: 0 }
    }

    /// The memory of a message that has arrived in part.
    pub fn held_bytes(&self) -> u64 {
        self.received
    }

    /// Takes bytes from `input` up to the end of a message. Replies to pings go to `out`.
    ///
    /// # Errors
    /// The client breaks the protocol, or its message is larger than `bytes_max`.
    pub fn next(
        &mut self,
        input: &mut &[u8],
        out: &mut Vec<u8>,
        bytes_max: u64,
    ) -> Result<Incoming, Closing> {
        loop {
            if self.frame_left == 0 {
                let parsed = FrameHeader::parse(&mut Cursor::new(*input)).map_err(closing)?;
                let Some((header, bytes)) = parsed else { return Ok(Incoming::More) };
                if self.received.saturating_add(bytes) > bytes_max {
                    let reason = format!(
                        "a message may have {bytes_max} bytes (24 MiB at most; \
                         -http-max-body-size, -memory-budget)"
                    );
                    return Err(Closing::new(Closing::TOO_LARGE, reason));
                }
                self.frame_left = header.len(bytes) as u64 + bytes;
                // The library takes a length in any of its forms, so the header may be longer.
                if !is_shortest(input[1], bytes) {
                    return Err(Closing::new(Closing::PROTOCOL, "a length has too many bytes"));
                }
            }
            let count = input.len().min(usize::try_from(self.frame_left).unwrap_or(usize::MAX));
            if count == 0 {
                return Ok(Incoming::More);
            }
            let (part, rest) = input.split_at(count);
            *input = rest;
            self.frame_left -= count as u64;
            self.received += count as u64;
            let mut pipe = Pipe { input: part, out: &mut *out };
            let control_bytes = match self.context.read(&mut pipe) {
                Ok(Message::Text(text)) => {
                    if std::mem::take(&mut self.received) > BUFFER_BYTES as u64 {
                        *self = MessageReader::new();
                    }
                    return Ok(Incoming::Text(text));
                }
                Ok(Message::Ping(payload) | Message::Pong(payload)) => payload.len(),
                Ok(Message::Close(_)) => {
                    // It reports that the connection is closed.
                    let _ = self.context.flush(&mut pipe);
                    return Ok(Incoming::End);
                }
                Ok(Message::Binary(_) | Message::Frame(_)) => {
                    return Err(Closing::new(Closing::UNSUPPORTED, "messages must be text"));
                }
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => continue,
                Err(error) => return Err(closing(error)),
            };
            // It is no part of a message. Its header has two bytes and the mask.
            self.received = self.received.saturating_sub(6 + control_bytes as u64);
            self.context.flush(&mut pipe).map_err(closing)?;
        }
    }
}

/// RFC 6455 section 5.2 demands the shortest form. `second` is the second byte of the header.
fn is_shortest(second: u8, bytes: u64) -> bool {
    match second & 0x7f {
        126 => bytes > 125,
        127 => bytes > u64::from(u16::MAX),
        _ => true,
    }
}

fn closing(error: Error) -> Closing {
    let code = if matches!(error, Error::Utf8(_)) { Closing::INVALID } else { Closing::PROTOCOL };
    Closing::new(code, error.to_string())
}

/// Stands in for the socket.
struct Pipe<'a> {
    input: &'a [u8],
    out: &'a mut Vec<u8>,
}

impl Read for Pipe<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.input.is_empty() {
            true => Err(io::ErrorKind::WouldBlock.into()),
            false => self.input.read(buffer),
        }
    }
}

impl Write for Pipe<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The messages in `bytes` if they arrive in pieces of this size, and how the connection ends.
fn read_in_pieces(bytes: &[u8], piece: usize) -> (Vec<String>, Vec<u8>, Option<u16>) {
    let mut reader = MessageReader::new();
    let mut texts = Vec::new();
    let mut out = Vec::new();
    let mut used = 0;
    for end in (1..=bytes.len().div_ceil(piece)).map(|count| (count * piece).min(bytes.len())) {
        loop {
            let mut input = &bytes[used..end];
            let next = reader.next(&mut input, &mut out, 100_000);
            used = end - input.len();
            match next {
                Ok(Incoming::Text(text)) => texts.push(text.as_str().to_owned()),
                Ok(Incoming::More) => break,
                Ok(Incoming::End) => return (texts, out, Some(1000)),
                Err(closing) => return (texts, out, Some(closing.code)),
            }
        }
    }
    (texts, out, None)
}

/// For `fuzz/`: frames mean the same however they are cut into pieces.
pub fn fuzz_websocket(bytes: &[u8]) {
    let whole = read_in_pieces(bytes, bytes.len().max(1));
    for piece in [1, 7] {
        assert_eq!(read_in_pieces(bytes, piece), whole, "in pieces of {piece}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With a mask of zeros.
    fn frame(opcode: u8, is_final: bool, payload: &[u8]) -> Vec<u8> {
        let (opcode, mask) = (OpCode::from(opcode), Some([0; 4]));
        let mut bytes = Vec::new();
        let header = FrameHeader { opcode, is_final, mask, ..FrameHeader::default() };
        header.format(payload.len() as u64, &mut bytes).unwrap();
        [bytes, payload.to_vec()].concat()
    }

    #[test]
    fn fragments_are_joined_and_pings_between_them_are_answered() {
        let large = "é".repeat(40_000);
        let bytes = [
            frame(1, false, b"a"),
            frame(9, true, b"hi"),
            frame(0, true, b"b"),
            frame(1, true, large.as_bytes()),
            frame(1, true, b""),
            frame(8, true, &[3, 232]),
        ]
        .concat();
        let texts = vec!["ab".to_owned(), large, String::new()];
        let replies = b"\x8a\x02hi\x88\x02\x03\xe8".to_vec();
        assert_eq!(read_in_pieces(&bytes, 1000), (texts, replies, Some(1000)));
        fuzz_websocket(&bytes);
    }

    #[test]
    fn each_fault_has_its_close_code() {
        let half = [b'x'; 60_000];
        for (bytes, code) in [
            (frame(2, true, b"a"), Closing::UNSUPPORTED),
            (frame(1, true, b"\xff"), Closing::INVALID),
            (frame(0, true, b"a"), Closing::PROTOCOL),
            (b"\x81\x01a".to_vec(), Closing::PROTOCOL),
            (b"\x81\xfe\x00\x01\0\0\0\0a".to_vec(), Closing::PROTOCOL),
            ([&b"\x81\xff"[..], &[0xff; 12]].concat(), Closing::TOO_LARGE),
            ([frame(1, false, &half), frame(0, true, &half)].concat(), Closing::TOO_LARGE),
        ] {
            assert_eq!(read_in_pieces(&bytes, 100).2, Some(code), "{:?}", &bytes[..3]);
            fuzz_websocket(&bytes);
        }
    }

    #[test]
    fn the_key_is_answered_as_in_the_rfc() {
        let headers =
            [("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ=="), ("Sec-WebSocket-Version", "13")];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()));
        assert_eq!(
            accept(&Headers(headers.to_vec())).unwrap()[2].1,
            "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="
        );
        assert_eq!(accept(&Headers(headers[..1].to_vec())), None);
    }
}
