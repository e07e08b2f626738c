//! Requests a large stream from another node. It has its own connection, a thread `fetch` that
//! reads it, and a thread of the caller that passes the data on. `fetch_in` describes the frames.
//!
//! The thread `fetch` never waits for the other one: the channel between them has capacity for
//! everything that may be under way. So a slow final reader does not look like a dead node to the
//! sender's kernel.

use super::call::UNAUTHORIZED;
use super::chunks::unpack;
use super::frame::{Frame, FrameKind, FrameReader};
use super::handshake::{Lane, refusal};
use super::limits::{
    FETCH_CHUNK_BYTES, FETCH_PIECES_MAX, FETCH_PREPARE_MAX, FETCH_SILENCE_MAX, WRITE_STALL_MAX,
};
use super::outgoing::Connected;
use super::pacer::receive;
use super::service::NetError;
use super::shared::NetState;
use super::stream::Stream;
use super::transfer;
use crossbeam_channel::{Receiver, RecvTimeoutError, Sender, bounded};
use raft::ClusterId;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How much is passed on between two checks whether to acknowledge. It is small, so that the sender
/// also notices a slow final reader.
const SLICE_BYTES: usize = 16 * 1024;
/// While data is being passed on, an acknowledgement is sent at least this often.
const ACK_INTERVAL: Duration = Duration::from_secs(5);

/// A large stream from another node that has started. Dropping it ends it.
pub struct Fetched {
    connection: Connection,
    pieces_rx: Receiver<Result<Piece, NetError>>,
}

struct Connection {
    stream: Arc<Stream>,
    cluster: ClusterId,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.stream.shutdown();
    }
}

enum Piece {
    Started,
    Chunk(Vec<u8>),
    End,
}

/// Sends `request` to the node at `address` and waits until the stream starts.
pub fn open(
    shared: &Arc<NetState>,
    address: &str,
    request: &[u8],
    timeout: Duration,
) -> Result<Fetched, NetError> {
    let timeout = timeout.min(shared.options.connect_timeout);
    let opening = ("the request", request);
    let (connected, cluster) =
        transfer::dial(shared, address, Lane::Fetch, None, opening, timeout)?;
    let Connected { stream, reader, .. } = connected;
    let (pieces_tx, pieces_rx) = bounded(FETCH_PIECES_MAX);
    let connection = Connection { stream: Arc::clone(&stream), cluster };
    let spawned = shared.threads.spawn("fetch", move || read(&stream, reader, &pieces_tx));
    spawned.map_err(|error| NetError::Failed(format!("cannot start a thread: {error}")))?;
    connection
        .send(FrameKind::SnapshotOpen, 0, request)
        .map_err(|error| NetError::Lost(error.to_string()))?;
    match pieces_rx.recv_timeout(FETCH_PREPARE_MAX) {
        Ok(Ok(Piece::Started)) => Ok(Fetched { connection, pieces_rx }),
        Ok(Err(error)) => {
            // The sender waits for this before it closes the connection.
            let _ = connection.send(FrameKind::SnapshotDone, 0, &[]);
            Err(error)
        }
        Ok(Ok(_)) => Err(unexpected_frame()),
        Err(_) => Err(NetError::Silent),
    }
}

/// The thread `fetch`. It ends when the connection ends. `Fetched` closes the connection when it is
/// dropped.
fn read(
    stream: &Arc<Stream>,
    mut reader: FrameReader,
    pieces_tx: &Sender<Result<Piece, NetError>>,
) {
    reader.stall = FETCH_SILENCE_MAX;
    let mut wait_max = FETCH_SILENCE_MAX;
    loop {
        let deadline = Instant::now() + wait_max;
        let frame = receive(&mut reader, stream, deadline, |_| FETCH_CHUNK_BYTES, |_| true);
        if frame.as_ref().is_ok_and(|frame| frame.kind == FrameKind::KeepAlive) {
            continue;
        }
        // From now on this end may be the slow one. `write_to` notices a silent sender.
        wait_max = FETCH_PREPARE_MAX;
        let piece = frame.map_err(|error| NetError::Lost(error.to_string())).and_then(piece_of);
        let is_last = matches!(piece, Ok(Piece::End) | Err(_));
        // If the channel is full, the sender has ignored the window. Then this thread ends, and
        // `write_to` sees that the channel is closed.
        if pieces_tx.try_send(piece).is_err() || is_last {
            return;
        }
    }
}

fn piece_of(frame: Frame<'_>) -> Result<Piece, NetError> {
    match frame.kind {
        FrameKind::SnapshotResume => Ok(Piece::Started),
        FrameKind::SnapshotChunk | FrameKind::SnapshotChunkZstd => {
            let chunk = unpack(&frame, FETCH_CHUNK_BYTES);
            Ok(Piece::Chunk(chunk.map_err(|it| NetError::Failed(it.to_string()))?.into_owned()))
        }
        FrameKind::SnapshotEnd => Ok(Piece::End),
        // The frame has no code, and all releases send this text.
        FrameKind::SnapshotFailed if frame.payload == UNAUTHORIZED.as_bytes() => {
            Err(NetError::Unauthorized)
        }
        FrameKind::SnapshotFailed => Err(NetError::Failed(refusal(frame.payload))),
        _ => Err(unexpected_frame()),
    }
}

fn unexpected_frame() -> NetError {
    NetError::Failed("unexpected response to a fetch".to_owned())
}

impl Connection {
    fn send(&self, kind: FrameKind, tag: u64, payload: &[u8]) -> io::Result<()> {
        transfer::send(&self.stream, self.cluster, (kind, tag, payload), WRITE_STALL_MAX)
    }
}

impl Fetched {
    /// Passes the stream on to `out` while it arrives.
    ///
    /// # Errors
    /// An error of `out`, or the other node failed or became silent. `out` has then got only a
    /// part.
    pub fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        let mut taken_bytes = 0;
        let mut acknowledged = Instant::now();
        loop {
            let received = self.connection.stream.received_bytes();
            match self.pieces_rx.recv_timeout(FETCH_SILENCE_MAX) {
                Ok(Ok(Piece::Chunk(chunk))) => {
                    for slice in chunk.chunks(SLICE_BYTES) {
                        out.write_all(slice)?;
                        taken_bytes += slice.len() as u64;
                        if acknowledged.elapsed() > ACK_INTERVAL {
                            self.connection.send(FrameKind::SnapshotAck, taken_bytes, &[])?;
                            acknowledged = Instant::now();
                        }
                    }
                    self.connection.send(FrameKind::SnapshotAck, taken_bytes, &[])?;
                    acknowledged = Instant::now();
                }
                Ok(last @ (Ok(Piece::End) | Err(_))) => {
                    // The outcome is known, so it does not matter whether the sender learns this.
                    let _ = self.connection.send(FrameKind::SnapshotDone, taken_bytes, &[]);
                    return last.map(drop).map_err(io::Error::other);
                }
                // A chunk is still arriving.
                Err(RecvTimeoutError::Timeout)
                    if self.connection.stream.received_bytes() > received => {}
                Err(RecvTimeoutError::Timeout) => return Err(io::Error::other(NetError::Silent)),
                _ => return Err(io::Error::other(unexpected_frame())),
            }
        }
    }
}
