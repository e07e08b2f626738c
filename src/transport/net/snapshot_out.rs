//! Sends a snapshot on its own connection. One thread of the caller uses it and blocks.
//!
//! ```text
//! sender                          receiver
//! SnapshotOpen (header;   ->
//!   tag: bytes of data)
//!                         <-      SnapshotResume (tag: from which byte on), or SnapshotFailed
//! SnapshotChunk... (Zstd) ->
//!                         <-      SnapshotAck (tag: bytes taken of this connection), KeepAlive,
//!                                 `Answer` (which pages it needs)
//! SnapshotEnd             ->
//!                         <-      KeepAlive..., then SnapshotDone (result) or SnapshotFailed (text)
//! ```
//!
//! At most `SNAPSHOT_WINDOW_BYTES` are unacknowledged. So a receiver that hangs is noticed.

use super::chunks::ChunkSender;
use super::frame::{FrameError, FrameKind, FrameReader};
use super::handshake::{Lane, refusal};
use super::limits::{
    CHUNK_BYTES, SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_SILENCE_MAX, SNAPSHOT_WINDOW_BYTES,
};
use super::outgoing::Connected;
use super::service::NetError;
use super::shared::NetState;
use super::stream::Stream;
use super::transfer;
use ferrolite_base::sys::machine::sparse;
use raft::{ClusterId, NodeId};
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// A snapshot that is being sent. Dropping it ends the transfer; the receiver keeps what it has.
pub struct SnapshotSender {
    stream: Arc<Stream>,
    reader: FrameReader,
    cluster: ClusterId,
    resume_from: u64,
    sent_bytes: u64,
    acknowledged_bytes: u64,
    chunks: ChunkSender,
    compresses: bool,
}

impl Drop for SnapshotSender {
    fn drop(&mut self) {
        self.stream.shutdown();
    }
}

/// A frame of the receiver.
enum ReceiverFrame {
    Resume(u64),
    /// An acknowledgement, a receipt or a sign of life.
    Progress,
    Reply(Vec<u8>),
    Done(Vec<u8>),
}

pub fn open(
    shared: &NetState,
    peer_id: &NodeId,
    address: &str,
    header: &[u8],
    data_bytes: u64,
) -> Result<SnapshotSender, NetError> {
    let opening = ("the header of the snapshot", header);
    let timeout = shared.options.connect_timeout;
    let (connected, cluster) =
        transfer::dial(shared, address, Lane::Snapshot, Some(peer_id), opening, timeout)?;
    let Connected { stream, reader, .. } = connected;
    let chunks = ChunkSender::new(&stream, cluster, shared.options.compress_snapshots);
    let mut sender = SnapshotSender {
        stream,
        reader,
        cluster,
        resume_from: 0,
        sent_bytes: 0,
        acknowledged_bytes: 0,
        chunks,
        compresses: shared.options.compress_snapshots,
    };
    sender.write(FrameKind::SnapshotOpen, data_bytes, header)?;
    let ReceiverFrame::Resume(from) = sender.next_result()? else { return Err(unexpected_frame()) };
    sender.resume_from = from;
    Ok(sender)
}

fn unexpected_frame() -> NetError {
    NetError::Failed("unexpected response to a snapshot".to_owned())
}

impl SnapshotSender {
    /// How many bytes of the snapshot the receiver already has. The first chunk must start there.
    pub fn resume_from(&self) -> u64 {
        self.resume_from
    }

    /// Sends a part of the snapshot. Blocks while too much is unacknowledged.
    ///
    /// # Errors
    /// The connection is lost, the receiver has failed, or it accepts nothing for
    /// `SNAPSHOT_SILENCE_MAX`.
    pub fn send(&mut self, chunk: &[u8]) -> Result<(), NetError> {
        // Free pages are zeros, which are always worth compressing.
        let data_bytes = sparse::data_bytes(chunk, 0) as usize;
        self.chunks.compress_always(self.compresses || data_bytes < chunk.len() / 8 * 7);
        let part_bytes = if self.chunks.is_fast() || data_bytes == 0 {
            SNAPSHOT_CHUNK_BYTES_MAX
        } else {
            CHUNK_BYTES
        };
        for part in chunk.chunks(part_bytes) {
            while self.sent_bytes + part.len() as u64 - self.acknowledged_bytes
                > SNAPSHOT_WINDOW_BYTES
            {
                let ReceiverFrame::Progress = self.listen()? else {
                    return Err(unexpected_frame());
                };
            }
            self.chunks
                .send(&mut self.reader, self.sent_bytes, part)
                .map_err(|error| self.reason(&error))?;
            self.sent_bytes += part.len() as u64;
            debug_assert!(
                self.sent_bytes - self.acknowledged_bytes <= SNAPSHOT_WINDOW_BYTES,
                "the sender stays within its window"
            );
        }
        Ok(())
    }

    /// Ends the snapshot and waits for the receiver's response.
    ///
    /// # Errors
    /// The connection is lost, the receiver has failed, or it sends nothing for
    /// `SNAPSHOT_SILENCE_MAX`.
    pub fn finish(mut self) -> Result<Vec<u8>, NetError> {
        self.write(FrameKind::SnapshotEnd, self.sent_bytes, &[])?;
        let ReceiverFrame::Done(response) = self.next_result()? else {
            return Err(unexpected_frame());
        };
        Ok(response)
    }

    /// Waits for what the receiver passes to `SnapshotSource::reply`.
    pub fn reply(&mut self) -> Result<Vec<u8>, NetError> {
        let ReceiverFrame::Reply(bytes) = self.next_result()? else {
            return Err(unexpected_frame());
        };
        Ok(bytes)
    }

    /// Skips the frames that only show progress.
    fn next_result(&mut self) -> Result<ReceiverFrame, NetError> {
        loop {
            match self.listen()? {
                ReceiverFrame::Progress => {}
                frame => return Ok(frame),
            }
        }
    }

    fn write(&mut self, kind: FrameKind, tag: u64, payload: &[u8]) -> Result<(), NetError> {
        let frame = (kind, tag, payload);
        transfer::send(&self.stream, self.cluster, frame, SNAPSHOT_SILENCE_MAX)
            .map_err(|error| self.reason(&error))
    }

    /// The receiver may have sent the reason before it closed the connection.
    fn reason(&mut self, error: &io::Error) -> NetError {
        let give_up = Instant::now() + SNAPSHOT_SILENCE_MAX;
        while error.kind() != io::ErrorKind::TimedOut && Instant::now() < give_up {
            match self.listen() {
                Ok(_) => {}
                Err(failed @ NetError::Failed(_)) => return failed,
                Err(_) => break,
            }
        }
        NetError::Lost(error.to_string())
    }

    fn listen(&mut self) -> Result<ReceiverFrame, NetError> {
        let deadline = Instant::now() + SNAPSHOT_SILENCE_MAX;
        let frame = self.chunks.listen(&mut self.reader, deadline);
        let frame = frame.map_err(|error| match error {
            FrameError::Idle | FrameError::Stalled => NetError::Silent,
            error => NetError::Lost(error.to_string()),
        })?;
        match frame.kind {
            FrameKind::SnapshotResume => Ok(ReceiverFrame::Resume(frame.tag)),
            FrameKind::SnapshotAck if frame.tag <= self.sent_bytes => {
                self.acknowledged_bytes = self.acknowledged_bytes.max(frame.tag);
                Ok(ReceiverFrame::Progress)
            }
            FrameKind::Answer => Ok(ReceiverFrame::Reply(frame.payload)),
            FrameKind::KeepAlive => Ok(ReceiverFrame::Progress),
            FrameKind::SnapshotDone => Ok(ReceiverFrame::Done(frame.payload)),
            FrameKind::SnapshotFailed => Err(NetError::Failed(refusal(&frame.payload))),
            _ => Err(unexpected_frame()),
        }
    }
}
