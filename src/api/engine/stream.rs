//! Writes a streamed response: in chunks, or for HTTP/1.0 until the connection is closed. It blocks
//! the worker while the client is slow, but only up to the deadlines. `EngineShared::streams`
//! limits the number of streams at the same time.
//!
//! What is sent often comes from a snapshot of the database, which must end when others need it.
//! So a write that has waited for a moment returns `Interrupted`, and its caller can check whether
//! to go on. `write_all` goes on without a check.

use super::config::Deadlines;
use super::shared::EngineShared;
use super::slots::{CUT, Slot};
use super::socket::Socket;
use std::io::{self, Write};

/// Bytes of a full chunk.
const CHUNK_BYTES: usize = 32 * 1024;
/// Bytes of the line with a chunk's size, before its data.
const SIZE_LINE_BYTES: usize = 8;
/// How long a write waits before it returns `Interrupted`. The deadlines are checked as often.
const POLL_INTERVAL_MS: u32 = 200;

pub struct StreamWriter<'a> {
    socket: &'a mut Socket,
    shared: &'a EngineShared,
    slot: &'a Slot,
    chunked: bool,
    /// A chunk that is not sent completely. At first the head of the response is before it.
    pending: Vec<u8>,
    /// Where the chunk starts in `pending`, with the line for its size.
    chunk: usize,
    /// The chunk is complete, and nothing is added to it.
    closed: bool,
    /// The number of bytes at the front of `pending` that are sent.
    sent: usize,
    moved: u64,
    window_ends_ms: u64,
    window_start_moved: u64,
    total_ends_ms: u64,
    /// An earlier write failed. Bytes are missing, so that the response must not get its normal
    /// end.
    failed: bool,
}

impl<'a> StreamWriter<'a> {
    pub fn new(
        socket: &'a mut Socket,
        shared: &'a EngineShared,
        slot: &'a Slot,
        chunked: bool,
        head: &[u8],
    ) -> StreamWriter<'a> {
        let Deadlines { window_ms, stream_ms, .. } = shared.config.deadlines;
        let now = shared.now_ms();
        let mut pending = Vec::with_capacity(head.len() + SIZE_LINE_BYTES + CHUNK_BYTES + 2);
        pending.extend_from_slice(head);
        let mut writer = StreamWriter {
            socket,
            shared,
            slot,
            chunked,
            chunk: 0,
            closed: false,
            sent: 0,
            pending,
            moved: 0,
            window_ends_ms: now + window_ms,
            window_start_moved: 0,
            total_ends_ms: now + stream_ms,
            failed: false,
        };
        writer.open_chunk();
        writer
    }

    fn open_chunk(&mut self) {
        self.chunk = self.pending.len();
        self.closed = false;
        self.sent = 0;
        if self.chunked {
            self.pending.resize(self.chunk + SIZE_LINE_BYTES, 0);
        }
    }

    fn collected(&self) -> usize {
        self.pending.len() - self.chunk - if self.chunked { SIZE_LINE_BYTES } else { 0 }
    }

    /// Writes the size of the chunk before its data and a line end after it.
    fn close_chunk(&mut self) {
        if std::mem::replace(&mut self.closed, true) {
            return;
        }
        let bytes = self.collected();
        if self.chunked && bytes == 0 {
            self.pending.truncate(self.chunk);
        } else if self.chunked {
            // With leading zeros (allowed by RFC 9112 section 7.1) this line always has the same
            // length.
            let line = format!("{bytes:06x}\r\n");
            self.pending[self.chunk..self.chunk + SIZE_LINE_BYTES].copy_from_slice(line.as_bytes());
            self.pending.extend_from_slice(b"\r\n");
        }
    }

    /// `false`: the client takes nothing now. Call it again.
    fn send_chunk(&mut self) -> io::Result<bool> {
        self.close_chunk();
        if !self.write_out()? {
            return Ok(false);
        }
        self.pending.clear();
        self.open_chunk();
        Ok(true)
    }

    /// As [`StreamWriter::send_chunk`].
    fn write_out(&mut self) -> io::Result<bool> {
        if self.failed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        self.failed = true;
        if self.slot.has(CUT) {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the node has closed the connection",
            ));
        }
        while self.sent < self.pending.len() {
            match self.socket.write(&self.pending[self.sent..], &[]) {
                Ok(count) => {
                    self.sent += count;
                    self.moved += count as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.check_deadlines()?;
                    self.socket.wait_writable(POLL_INTERVAL_MS);
                    self.failed = false;
                    return Ok(false);
                }
                Err(error) => return Err(error),
            }
        }
        self.failed = false;
        Ok(true)
    }

    fn check_deadlines(&mut self) -> io::Result<()> {
        let now = self.shared.now_ms();
        let deadlines = &self.shared.config.deadlines;
        let stalled = now >= self.window_ends_ms
            && self.moved - self.window_start_moved < deadlines.window_bytes;
        if stalled || now >= self.total_ends_ms || self.shared.is_cutting() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        if now >= self.window_ends_ms {
            self.window_ends_ms = now + deadlines.window_ms;
            self.window_start_moved = self.moved;
        }
        Ok(())
    }

    /// Sends the end of the response. To be called only if the body is complete.
    ///
    /// # Errors
    /// The connection is broken, or the client is too slow.
    pub fn finish(mut self) -> io::Result<()> {
        self.close_chunk();
        if self.chunked {
            self.pending.extend_from_slice(b"0\r\n\r\n");
        }
        while !self.write_out()? {}
        Ok(())
    }
}

impl Write for StreamWriter<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.failed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if self.collected() >= CHUNK_BYTES && !self.send_chunk()? {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let take = data.len().min(CHUNK_BYTES - self.collected());
        self.pending.extend_from_slice(&data[..take]);
        Ok(take)
    }

    fn flush(&mut self) -> io::Result<()> {
        while !self.send_chunk()? {}
        Ok(())
    }
}
