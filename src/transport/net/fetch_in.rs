//! Sends a large stream that another node has requested, while it is being produced. Runs on the
//! connection's own thread.
//!
//! ```text
//! requester                       sender
//! SnapshotOpen (request)  ->
//!                         <-      KeepAlive... while it prepares the stream
//!                         <-      SnapshotResume when it starts, or SnapshotFailed (text)
//!                         <-      SnapshotChunk...
//! SnapshotAck (tag: bytes taken) ->
//!                         <-      SnapshotEnd, or SnapshotFailed (text)
//! SnapshotDone            ->
//! ```
//!
//! The frames are those of a snapshot, but in the opposite direction. At most `FETCH_WINDOW_BYTES`
//! are unacknowledged. The requester acknowledges only what it has passed on. So the stream is as
//! fast as the final reader, and neither node buffers more than this window.

use super::chunks::ChunkSender;
use super::codec::decode_fetch;
use super::error::ConnectionError;
use super::frame::{FrameError, FrameKind, FrameReader};
use super::limits::{
    FETCH_ACK_WAIT_MAX, FETCH_CHUNK_BYTES, FETCH_WINDOW_BYTES, HANDSHAKE_MAX, IO_TICK,
    WRITE_STALL_MAX,
};
use super::liveness::{PING_INTERVAL, ping};
use super::service::{Feed, Service};
use super::shared::NetState;
use super::stream::Stream;
use super::transfer;
use crossbeam_channel::{RecvTimeoutError, Sender, bounded};
use raft::{ClusterId, NodeId};
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Instant;

struct Feeder<'a> {
    cluster: ClusterId,
    stream: &'a Arc<Stream>,
    reader: &'a mut FrameReader,
    chunks: ChunkSender,
    chunk: Vec<u8>,
    sent_bytes: u64,
    acknowledged_bytes: u64,
    /// Since when this node waits for a frame; `None`: it does not.
    waits_since: Option<Instant>,
    /// Stops the pings before the first frame.
    stop_pings: Option<Sender<()>>,
}

/// Shows the requester that the connection works, until the channel is used or dropped. It has no
/// capacity, so no ping is written after a send has returned.
fn start_pings(shared: &NetState, stream: &Arc<Stream>) -> Option<Sender<()>> {
    let (stop_tx, stop_rx) = bounded(0);
    let stream = Arc::clone(stream);
    let started = shared.threads.spawn("fetch", move || {
        while stop_rx.recv_timeout(PING_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            ping(&stream);
        }
    });
    started.ok().map(|()| stop_tx)
}

/// Serves one fetch. Returns why it failed, if that should be logged.
pub fn serve(
    shared: &NetState,
    service: &dyn Service,
    from: NodeId,
    stream: &Arc<Stream>,
    reader: &mut FrameReader,
) -> Result<(), ConnectionError> {
    let Some(cluster) = shared.cluster() else { return Ok(()) };
    let (_, request) = transfer::opening("fetch", cluster, stream, reader, HANDSHAKE_MAX)?;
    let chunk = Vec::with_capacity(FETCH_CHUNK_BYTES);
    let chunks = ChunkSender::new(stream, cluster, false);
    let mut feeder = Feeder {
        cluster,
        stream,
        reader,
        chunks,
        chunk,
        sent_bytes: 0,
        acknowledged_bytes: 0,
        waits_since: None,
        stop_pings: start_pings(shared, stream),
    };
    let asked =
        decode_fetch(&request).map_err(|error| format!("the request cannot be decoded: {error}"));
    let given = asked
        .and_then(|(callers, wanted)| service.fetch(from, &callers, wanted, &mut feeder))
        .and_then(|()| {
            let ended = feeder.flush().and_then(|()| feeder.frame(FrameKind::SnapshotEnd, &[]));
            ended.map_err(|error| error.to_string())
        });
    match given {
        // Wait for the requester. If the connection were closed before it has read everything, the
        // rest could be lost.
        Ok(()) => feeder.wait_for_done().map_err(ConnectionError::Unconfirmed),
        Err(text) => {
            // No frame can follow half a chunk.
            if !feeder.chunks.is_busy() {
                drop(feeder.frame(FrameKind::SnapshotFailed, transfer::failure(&text)));
                drop(feeder.wait_for_done());
            }
            Err(ConnectionError::BrokenOff("fetch", text.into()))
        }
    }
}

impl Feeder<'_> {
    fn frame(&mut self, kind: FrameKind, payload: &[u8]) -> io::Result<()> {
        if let Some(stop) = self.stop_pings.take() {
            let _ = stop.send(());
        }
        transfer::send(self.stream, self.cluster, (kind, self.sent_bytes, payload), WRITE_STALL_MAX)
    }

    /// Waits for the next frame of the requester. Returns whether it was the last one.
    ///
    /// # Errors
    /// `Interrupted`: nothing has come for `IO_TICK`. Call it again.
    fn listen(&mut self) -> io::Result<bool> {
        let waits_since = *self.waits_since.get_or_insert_with(Instant::now);
        let frame = match self.chunks.listen(self.reader, Instant::now()) {
            Err(FrameError::Idle) if waits_since.elapsed() < FETCH_ACK_WAIT_MAX => {
                return Err(io::ErrorKind::Interrupted.into());
            }
            frame => frame.map_err(io::Error::other)?,
        };
        self.waits_since = None;
        match frame.kind {
            FrameKind::SnapshotAck if frame.tag <= self.sent_bytes => {
                self.acknowledged_bytes = self.acknowledged_bytes.max(frame.tag);
                Ok(false)
            }
            FrameKind::KeepAlive => Ok(false),
            FrameKind::SnapshotDone => Ok(true),
            _ => Err(io::Error::other("unexpected response from the requesting node")),
        }
    }

    fn wait_for_done(&mut self) -> io::Result<()> {
        while !retrying(|| self.listen())? {}
        Ok(())
    }

    fn send_chunk(&mut self) -> io::Result<()> {
        let end = self.sent_bytes + self.chunk.len() as u64;
        while end - self.acknowledged_bytes > FETCH_WINDOW_BYTES {
            if self.listen()? {
                return Err(io::Error::other("the requesting node has cancelled the transfer"));
            }
        }
        if !self.chunks.is_busy() {
            self.chunks.begin(self.sent_bytes, &self.chunk);
        }
        let began = Instant::now();
        while self.chunks.is_busy() {
            if began.elapsed() > IO_TICK / 2 {
                return Err(io::ErrorKind::Interrupted.into());
            }
            self.chunks.advance(self.reader)?;
        }
        self.sent_bytes = end;
        self.chunk.clear();
        Ok(())
    }
}

impl Feed for Feeder<'_> {
    fn begin(&mut self) -> io::Result<()> {
        self.frame(FrameKind::SnapshotResume, &[])
    }
}

impl Write for Feeder<'_> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.chunk.len() == FETCH_CHUNK_BYTES {
            self.send_chunk()?;
        }
        let take = data.len().min(FETCH_CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&data[..take]);
        Ok(take)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.chunk.is_empty() { Ok(()) } else { retrying(|| self.send_chunk()) }
    }
}

/// Repeats what is interrupted.
fn retrying<T>(mut act: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match act() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}
