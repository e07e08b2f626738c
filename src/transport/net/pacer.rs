//! Writes large frames only as fast as the peer confirms them (see `window`).
//!
//! While a paced frame arrives, the receiver sends *receipts*: `KeepAlive` frames whose tag counts
//! all bytes that the connection has brought. They come from the node and not from its kernel, so
//! they also work through tunnels and proxies.

use super::features::{DIRECT, METERED};
use super::frame::{self, Frame, FrameError, FrameKind, FrameReader, Header};
use super::limits::{PACED_CALL_BYTES, RECEIPT_WAIT_MAX, WRITE_STALL_MAX};
use super::stream::Stream;
use super::window::Window;
use std::cell::Cell;
use std::io::{self, Read};
use std::time::{Duration, Instant, UNIX_EPOCH};

/// Windows recalibrate at multiples of this on the wall clock. All do it at the same moment, or
/// each would take the queue of the others for the empty link.
const RECALIBRATION_S: u64 = 10;
/// A receipt that is found this soon after the last poll has just arrived.
const FRESH: Duration = Duration::from_millis(5);

/// If the kernels see a shorter round trip, the link has no queue, however late a receipt is.
const LOCAL: Duration = Duration::from_millis(10);

/// Returns the next receipt, if there is one. With `true`, it may wait for about `IO_TICK`.
pub(super) type Receipts<'a> = dyn FnMut(bool) -> io::Result<Option<u64>> + 'a;

/// The sending end of one connection.
#[derive(Default)]
pub(super) struct Pacer {
    window: Window,
    period: u64,
    checked: Option<Instant>,
    waits_since: Option<Instant>,
}

impl Pacer {
    /// Call it before each frame. Returns whether compression pays.
    pub(super) fn begin(&mut self, stream: &Stream) -> bool {
        self.window.wake(Instant::now());
        !self.is_fast(stream)
    }

    pub(super) fn is_fast(&self, stream: &Stream) -> bool {
        self.window.is_fast() && !stream.has(METERED)
    }

    /// Writes the start of `bytes`, or waits a moment for capacity. Returns how much was written.
    ///
    /// # Errors
    /// The connection is lost or stands still. The last of `bytes` was not written.
    pub(super) fn write(
        &mut self,
        stream: &Stream,
        bytes: &[u8],
        receipts: &mut Receipts<'_>,
    ) -> io::Result<usize> {
        let is_fresh = self.checked.is_some_and(|checked| checked.elapsed() < FRESH);
        while let Some(position) = receipts(false)? {
            self.receipt(stream, position, is_fresh);
        }
        let period = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() / RECALIBRATION_S;
        if std::mem::replace(&mut self.period, period) != period {
            self.window.recalibrate();
        }
        let count = self.window.capacity().min(bytes.len());
        let now = Instant::now();
        if count > 0 {
            stream.write_all(&[&bytes[..count]], RECEIPT_WAIT_MAX).map_err(|(_, error)| error)?;
            self.window.sent(count, stream.sent_bytes(), now);
        } else if let Some(position) = receipts(true)? {
            self.receipt(stream, position, true);
        } else if self.waits_since.get_or_insert(now).elapsed() > RECEIPT_WAIT_MAX {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the peer has stopped reading"));
        }
        self.checked = Some(Instant::now());
        Ok(count)
    }

    pub(super) fn receipt(&mut self, stream: &Stream, position: u64, is_fresh: bool) {
        self.waits_since = None;
        // A busy node must not pass for a narrow link: compression would make it busier still.
        let kernel = if stream.has(DIRECT) { stream.kernel_round_trip() } else { None };
        let at_most = kernel.filter(|time| *time < LOCAL).unwrap_or(Duration::MAX);
        self.window.receipt(position, is_fresh, at_most, Instant::now());
        stream.count_receipt();
    }
}

/// Reads a frame, and sends receipts if it is paced. A frame for which `is_member` holds may be
/// very slow.
pub(super) fn receive<'a>(
    reader: &'a mut FrameReader,
    stream: &Stream,
    deadline: Instant,
    max: impl Fn(&Header) -> usize,
    is_member: impl Fn(&Header) -> bool,
) -> Result<Frame<'a>, FrameError> {
    let input = Confirming { stream, is_paced: Cell::new(false), confirmed: Cell::new(0) };
    let seen = |header: &Header| {
        let is_large = match header.kind {
            FrameKind::SnapshotChunk | FrameKind::SnapshotChunkZstd => true,
            FrameKind::Call => header.length >= PACED_CALL_BYTES,
            _ => false,
        };
        input.is_paced.set(is_large);
        max(header)
    };
    let frame = reader.next_on_slow_link(&input, deadline, seen, is_member);
    if let Ok(_) | Err(FrameError::Skipped { .. }) = frame {
        input.confirm();
    }
    frame
}

/// Sends a receipt before it waits for more of a paced frame.
struct Confirming<'a> {
    stream: &'a Stream,
    is_paced: Cell<bool>,
    confirmed: Cell<u64>,
}

impl Confirming<'_> {
    fn confirm(&self) {
        let position = self.stream.received_bytes();
        if self.is_paced.get() && self.confirmed.replace(position) != position {
            if let Some(traffic) = self.stream.traffic() {
                *traffic.bulk_heard.lock() = Some(Instant::now());
            }
            let receipt = frame::header_of(FrameKind::KeepAlive, None, position, &[]);
            if self.stream.write_all(&[&receipt], WRITE_STALL_MAX).is_err() {
                self.stream.shutdown();
            }
        }
    }
}

impl Read for &Confirming<'_> {
    fn read(&mut self, capacity: &mut [u8]) -> io::Result<usize> {
        self.confirm();
        { self.stream }.read(capacity)
    }
}
