//! The frames in which all messages between nodes are sent. The threads of connections use this.
//!
//! Reading handles bytes from outside. It never panics, and it allocates memory for the bytes that
//! have arrived, not for the length in a header.
//!
//! ```text
//! frame  = header (44 bytes), payload
//! header = magic 4, version u8 = 1, kind u8, zero u16, length of payload u32,
//!          cluster id 16 (zero: of no cluster), tag u64,
//!          CRC32C of payload u32, CRC32C of the 40 bytes before u32
//! ```
//!
//! Integers are little-endian. The header has its own checksum, so a damaged length is never used.
//! The layout of the header is the same in all versions of the protocol. So a node can tell another
//! one that its version is too old.

use super::limits::{
    BUFFER_KEPT_BYTES, FRAME_BYTES_PER_S_MIN, FRAME_STALL_MAX, INCOMING_BYTES_MAX,
    LONG_CALL_WAIT_MAX, MEMBER_BYTES_PER_S_MIN, READ_BUFFER_BYTES,
};
use byteorder::{ByteOrder, LE};
use ferrolite_base::sys::byte_budget::Charge;
use ferrolite_base::sys::long_writes::{self, LONG_BYTES};
use raft::ClusterId;
use std::io::{self, Read};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

pub const HEADER_BYTES: usize = 44;
/// The first bytes of every frame.
pub const MAGIC: [u8; 4] = *b"\xf5FRL";
const VERSION: u8 = 1;
/// How a TLS connection begins: a record with a handshake.
const TLS: [u8; 2] = [22, 3];
/// The offset of the header's own checksum.
const CHECKED_BYTES: usize = HEADER_BYTES - 4;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    Hello,
    Welcome,
    Refusal,
    Message,
    Call,
    Answer,
    SnapshotOpen,
    SnapshotResume,
    SnapshotChunk,
    SnapshotChunkZstd,
    SnapshotAck,
    SnapshotEnd,
    SnapshotDone,
    SnapshotFailed,
    KeepAlive,
}

const KINDS: [FrameKind; 15] = [
    FrameKind::Hello,
    FrameKind::Welcome,
    FrameKind::Refusal,
    FrameKind::Message,
    FrameKind::Call,
    FrameKind::Answer,
    FrameKind::SnapshotOpen,
    FrameKind::SnapshotResume,
    FrameKind::SnapshotChunk,
    FrameKind::SnapshotChunkZstd,
    FrameKind::SnapshotAck,
    FrameKind::SnapshotEnd,
    FrameKind::SnapshotDone,
    FrameKind::SnapshotFailed,
    FrameKind::KeepAlive,
];

impl FrameKind {
    /// The byte in the frame: the position in `KINDS`, counted from 1.
    fn byte(self) -> u8 {
        self as u8 + 1
    }

    fn from_byte(byte: u8) -> Option<FrameKind> {
        KINDS.get(usize::from(byte).checked_sub(1)?).copied()
    }
}

/// A header with a valid checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub kind: FrameKind,
    /// The length of the payload in bytes.
    pub length: usize,
    /// The cluster that the sender belonged to.
    pub cluster: Option<ClusterId>,
    /// Its meaning depends on the kind: the number of a call, or an offset.
    pub tag: u64,
    payload_crc: u32,
}

/// A frame. The payload is in the reader's buffer.
#[derive(Debug)]
pub struct Frame<'a> {
    pub kind: FrameKind,
    pub cluster: Option<ClusterId>,
    pub tag: u64,
    pub payload: &'a [u8],
}

/// Why no frame could be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The other end closed the connection between two frames.
    #[error("the other end closed the connection")]
    Closed,
    /// It closed in the middle of a frame.
    #[error("the connection ended in the middle of a frame")]
    Cut,
    /// Nothing arrived before the deadline.
    #[error("timed out waiting for data")]
    Idle,
    /// A frame has started but did not continue in time.
    #[error("timed out in the middle of a frame")]
    Stalled,
    /// The other end does not use this protocol.
    #[error("the other end does not speak the protocol between nodes")]
    Foreign,
    /// The other end encrypts, and this node does not.
    #[error(
        "it encrypts the traffic between nodes, and this node does not: start all nodes with -cluster-key and a copy \
         of one key file, or all of them with -node-cert and -node-key"
    )]
    Encrypted,
    #[error("a frame has the unknown version {0}")]
    Version(u8),
    #[error("a frame has the unknown kind {0}")]
    Kind(u8),
    #[error("the header of a frame is damaged")]
    HeaderChecksum,
    #[error("the payload of a frame is damaged")]
    PayloadChecksum,
    #[error("a frame of {length} bytes, at most {max} are allowed")]
    TooLong { length: usize, max: usize },
    /// All frames that are being received need too much memory together.
    #[error("too much is being received at once")]
    NoRoom,
    /// A long call has found no memory, and was read without being kept. The next frame follows.
    #[error("the node is busy with other large requests (-memory-budget): try again")]
    Skipped { tag: u64 },
    #[error("{0}")]
    Io(io::Error),
}

/// Starts a frame at the end of `out`. Append the payload, then call `finish` with the returned
/// position.
pub fn begin(out: &mut Vec<u8>) -> usize {
    let at = out.len();
    out.resize(at + HEADER_BYTES, 0);
    at
}

/// Writes the header of the frame that starts at `at` and ends at the end of `out`.
pub fn finish(out: &mut [u8], at: usize, kind: FrameKind, cluster: Option<ClusterId>, tag: u64) {
    let (header, payload) = out[at..].split_at_mut(HEADER_BYTES);
    let crc = crc32c::crc32c(payload);
    write_header(header, kind, payload.len(), cluster, tag, crc);
}

fn write_header(
    out: &mut [u8],
    kind: FrameKind,
    length: usize,
    cluster: Option<ClusterId>,
    tag: u64,
    payload_crc: u32,
) {
    let length = u32::try_from(length).expect("every kind of frame is bounded far below 4 GiB");
    out[0..4].copy_from_slice(&MAGIC);
    out[4] = VERSION;
    out[5] = kind.byte();
    out[6..8].copy_from_slice(&[0; 2]);
    LE::write_u32(&mut out[8..12], length);
    LE::write_u128(&mut out[12..28], cluster.map_or(0, |id| id.0));
    LE::write_u64(&mut out[28..36], tag);
    LE::write_u32(&mut out[36..40], payload_crc);
    let crc = crc32c::crc32c(&out[..CHECKED_BYTES]);
    LE::write_u32(&mut out[40..44], crc);
}

/// Appends a complete frame to `out`.
pub fn put(
    out: &mut Vec<u8>,
    kind: FrameKind,
    cluster: Option<ClusterId>,
    tag: u64,
    payload: &[u8],
) {
    let at = begin(out);
    out.extend_from_slice(payload);
    finish(out, at, kind, cluster, tag);
}

/// The header for a payload that is written separately. The payload consists of `parts`.
pub fn header_of(
    kind: FrameKind,
    cluster: Option<ClusterId>,
    tag: u64,
    parts: &[&[u8]],
) -> [u8; HEADER_BYTES] {
    let mut header = [0; HEADER_BYTES];
    let crc = parts.iter().fold(0, |crc, part| crc32c::crc32c_append(crc, part));
    write_header(&mut header, kind, parts.iter().map(|part| part.len()).sum(), cluster, tag, crc);
    header
}

/// Decodes a header.
///
/// # Errors
/// The bytes are not a valid header of this version.
pub fn parse_header(bytes: &[u8; HEADER_BYTES]) -> Result<Header, FrameError> {
    if bytes.starts_with(&TLS) {
        return Err(FrameError::Encrypted);
    }
    if bytes[0..4] != MAGIC {
        return Err(FrameError::Foreign);
    }
    if LE::read_u32(&bytes[40..44]) != crc32c::crc32c(&bytes[..CHECKED_BYTES]) {
        return Err(FrameError::HeaderChecksum);
    }
    if bytes[4] != VERSION || bytes[6..8] != [0; 2] {
        return Err(FrameError::Version(bytes[4]));
    }
    let kind = FrameKind::from_byte(bytes[5]).ok_or(FrameError::Kind(bytes[5]))?;
    let length = usize::try_from(LE::read_u32(&bytes[8..12]))
        .map_err(|_| FrameError::TooLong { length: usize::MAX, max: 0 })?;
    let cluster = LE::read_u128(&bytes[12..28]);
    let tag = LE::read_u64(&bytes[28..36]);
    let cluster = (cluster != 0).then_some(ClusterId(cluster));
    Ok(Header { kind, length, cluster, tag, payload_crc: LE::read_u32(&bytes[36..40]) })
}

/// The memory for large frames that are being received, in bytes, for all connections together.
#[derive(Debug, Default)]
pub struct IncomingBytes(AtomicUsize);

impl IncomingBytes {
    fn take(&self, bytes: usize) -> bool {
        let before = self.0.fetch_add(bytes, Ordering::Relaxed);
        let fits = before + bytes <= INCOMING_BYTES_MAX;
        if !fits {
            self.0.fetch_sub(bytes, Ordering::Relaxed);
        }
        fits
    }
}

/// Reads the frames of one connection.
pub struct FrameReader {
    buffer: Box<[u8]>,
    start: usize,
    end: usize,
    /// The payload of a frame that does not fit into `buffer`.
    large: Vec<u8>,
    large_counted: usize,
    /// Counts a long call until the next frame, by when it is in the log or refused.
    long: Option<Charge>,
    incoming: Arc<IncomingBytes>,
    /// The longest pause within a frame.
    pub(super) stall: Duration,
}

impl Drop for FrameReader {
    fn drop(&mut self) {
        self.forget_large();
    }
}

impl FrameReader {
    pub fn new(incoming: Arc<IncomingBytes>) -> FrameReader {
        let buffer = vec![0; READ_BUFFER_BYTES].into_boxed_slice();
        FrameReader {
            buffer,
            start: 0,
            end: 0,
            large: Vec::new(),
            large_counted: 0,
            long: None,
            incoming,
            stall: FRAME_STALL_MAX,
        }
    }

    /// Reads the next frame. Waits until `deadline` for its first byte; after that, the frame must
    /// arrive without a long pause. `max` returns the largest allowed payload for a header. A read
    /// of `input` may time out (`WouldBlock`), so that deadlines can be checked.
    ///
    /// # Errors
    /// After any error except `Idle` and `Skipped`, the connection cannot be used any more.
    pub fn next(
        &mut self,
        input: impl Read,
        deadline: Instant,
        max: impl Fn(&Header) -> usize,
    ) -> Result<Frame<'_>, FrameError> {
        self.next_on_slow_link(input, deadline, max, |_| false)
    }

    /// Takes the payload of the last frame, which must be larger than `READ_BUFFER_BYTES`.
    pub(super) fn take_large(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.large)
    }

    /// Whether the next frame has begun to arrive.
    pub(super) fn has_bytes(&self) -> bool {
        self.start < self.end
    }

    /// As `next`, but a frame for which `is_member` holds may come over a very narrow link.
    pub(super) fn next_on_slow_link(
        &mut self,
        mut input: impl Read,
        deadline: Instant,
        max: impl Fn(&Header) -> usize,
        is_member: impl Fn(&Header) -> bool,
    ) -> Result<Frame<'_>, FrameError> {
        self.forget_large();
        if self.start == self.end {
            self.start = 0;
            self.end = 0;
            self.end = read_until(&mut input, &mut self.buffer, deadline, false)?;
        }
        let stalled = Instant::now() + self.stall;
        self.fill(&mut input, HEADER_BYTES, stalled)?;
        let bytes = &self.buffer[self.start..self.start + HEADER_BYTES];
        let header = parse_header(bytes.try_into().expect("a header's bytes were filled in"))?;
        let max = max(&header);
        if header.length > max {
            return Err(FrameError::TooLong { length: header.length, max });
        }
        let rate = if is_member(&header) { MEMBER_BYTES_PER_S_MIN } else { FRAME_BYTES_PER_S_MIN };
        let whole_by = stalled + Duration::from_secs(header.length as u64 / rate);
        let whole = HEADER_BYTES + header.length;
        if header.kind == FrameKind::Call && header.length > LONG_BYTES {
            self.long = long_writes::admit(header.length, LONG_CALL_WAIT_MAX);
            if self.long.is_none() {
                self.skip(&mut input, whole, whole_by)?;
                return Err(FrameError::Skipped { tag: header.tag });
            }
        }
        let payload = if whole <= self.buffer.len() {
            self.fill(&mut input, whole, whole_by)?;
            let payload = self.start + HEADER_BYTES..self.start + whole;
            self.start += whole;
            &self.buffer[payload]
        } else {
            self.fill_large(&mut input, header.length, whole_by)?;
            &self.large[..]
        };
        debug_assert_eq!(payload.len(), header.length, "a frame is read to its end and no further");
        if crc32c::crc32c(payload) != header.payload_crc {
            return Err(FrameError::PayloadChecksum);
        }
        Ok(Frame { kind: header.kind, cluster: header.cluster, tag: header.tag, payload })
    }

    /// Reads until there are at least `wanted` bytes in the buffer.
    fn fill(
        &mut self,
        input: &mut impl Read,
        wanted: usize,
        deadline: Instant,
    ) -> Result<(), FrameError> {
        debug_assert!(wanted <= self.buffer.len(), "a larger frame gets counted memory");
        if self.start + wanted > self.buffer.len() {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        while self.end - self.start < wanted {
            let stalled = deadline.min(Instant::now() + self.stall);
            self.end += read_until(input, &mut self.buffer[self.end..], stalled, true)?;
            // Check the deadline here too. If single bytes keep arriving, no read ever times out.
            if self.end - self.start < wanted && Instant::now() >= deadline {
                return Err(FrameError::Stalled);
            }
        }
        Ok(())
    }

    fn skip(
        &mut self,
        input: &mut impl Read,
        mut bytes: usize,
        deadline: Instant,
    ) -> Result<(), FrameError> {
        while bytes > 0 {
            let part = bytes.min(self.buffer.len());
            self.fill(input, part, deadline)?;
            self.start += part;
            bytes -= part;
        }
        Ok(())
    }

    /// Reads a long payload. The memory for it grows with what has arrived: at most twice as much,
    /// plus one step.
    fn fill_large(
        &mut self,
        input: &mut impl Read,
        length: usize,
        whole_by: Instant,
    ) -> Result<(), FrameError> {
        let from = self.start + HEADER_BYTES;
        let mut filled = self.end - from;
        self.grow_large(length.min(filled + READ_BUFFER_BYTES))?;
        self.large[..filled].copy_from_slice(&self.buffer[from..self.end]);
        self.start = 0;
        self.end = 0;
        let slow_from = Instant::now() + LONG_CALL_WAIT_MAX;
        while filled < length {
            if filled == self.large.len() {
                self.grow_large(length.min(2 * filled))?;
            }
            // A call on a narrow link must not keep out the others with bytes that are not here.
            if let Some(long) = self.long.as_mut().filter(|_| Instant::now() >= slow_from) {
                long.record(self.large.len());
            }
            let deadline = whole_by.min(Instant::now() + self.stall);
            filled += read_until(input, &mut self.large[filled..], deadline, true)?;
            if filled < length && Instant::now() >= whole_by {
                return Err(FrameError::Stalled);
            }
        }
        Ok(())
    }

    fn grow_large(&mut self, bytes: usize) -> Result<(), FrameError> {
        let more = bytes - self.large.len();
        if !self.incoming.take(more) {
            return Err(FrameError::NoRoom);
        }
        self.large_counted += more;
        self.large.try_reserve_exact(more).map_err(|_| FrameError::NoRoom)?;
        self.large.resize(bytes, 0);
        debug_assert_eq!(self.large_counted, bytes, "all memory for a large frame is counted");
        Ok(())
    }

    fn forget_large(&mut self) {
        self.long = None;
        if self.large.capacity() > BUFFER_KEPT_BYTES {
            self.large = Vec::new();
        }
        self.large.clear();
        let counted = self.incoming.0.fetch_sub(self.large_counted, Ordering::Relaxed);
        debug_assert!(counted >= self.large_counted, "the budget never goes below zero");
        self.large_counted = 0;
    }
}

/// Reads until some bytes arrive. `has_begun`: they continue a frame.
fn read_until(
    input: &mut impl Read,
    buffer: &mut [u8],
    deadline: Instant,
    has_begun: bool,
) -> Result<usize, FrameError> {
    loop {
        match input.read(buffer) {
            Ok(0) => return Err(if has_begun { FrameError::Cut } else { FrameError::Closed }),
            Ok(got) => return Ok(got),
            Err(error) => match error.kind() {
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut
                    if Instant::now() < deadline => {}
                io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                    return Err(if has_begun { FrameError::Stalled } else { FrameError::Idle });
                }
                io::ErrorKind::Interrupted => {}
                _ => return Err(FrameError::Io(error)),
            },
        }
    }
}

#[cfg(test)]
mod tests;
