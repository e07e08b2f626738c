//! Receives a snapshot. Runs on the connection's own thread. `snapshot_out` describes the frames.

use super::chunks::unpack;
use super::error::ConnectionError;
use super::frame::{FrameError, FrameKind, FrameReader};
use super::limits::{
    LINGER_MAX, SNAPSHOT_ACK_BYTES, SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_FRAME_BYTES_MAX,
    SNAPSHOT_HEADER_BYTES_MAX, SNAPSHOT_SILENCE_MAX, WRITE_STALL_MAX,
};
use super::pacer::receive;
use super::service::{Service, SnapshotSource};
use super::shared::NetState;
use super::stream::Stream;
use super::transfer;
use raft::{ClusterId, NodeId};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Keep-alive frames are sent at most this often.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);

struct IncomingChunks<'a> {
    shared: &'a NetState,
    cluster: ClusterId,
    stream: &'a Arc<Stream>,
    reader: &'a mut FrameReader,
    stage: Stage,
    data_bytes: u64,
    taken_bytes: u64,
    acknowledged_bytes: u64,
    kept_alive: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Opened,
    Accepted,
    Ended,
}

/// Receives one snapshot. Returns why the connection was closed, if that should be logged.
pub fn serve(
    shared: &NetState,
    service: &dyn Service,
    from: NodeId,
    stream: &Arc<Stream>,
    reader: &mut FrameReader,
) -> Result<(), ConnectionError> {
    let Some(cluster) = shared.cluster() else { return Ok(()) };
    let (data_bytes, header) =
        transfer::opening("snapshot", cluster, stream, reader, SNAPSHOT_SILENCE_MAX)?;
    let kept_alive = Instant::now();
    let mut chunks = IncomingChunks {
        shared,
        cluster,
        stream,
        reader,
        stage: Stage::Opened,
        data_bytes,
        taken_bytes: 0,
        acknowledged_bytes: 0,
        kept_alive,
    };
    let verdict = match service.snapshot(from, header, &mut chunks) {
        Ok(response) if response.len() > SNAPSHOT_HEADER_BYTES_MAX => {
            Err("the receiver's answer is too long".to_owned())
        }
        verdict => verdict,
    };
    let stage = chunks.stage;
    match &verdict {
        Ok(response) => drop(chunks.write(FrameKind::SnapshotDone, 0, response)),
        Err(text) => drop(chunks.write(FrameKind::SnapshotFailed, 0, transfer::failure(text))),
    }
    if stage != Stage::Ended {
        drain(stream, reader);
    }
    // The sender logs a refusal. It may repeat its offer for days.
    if stage == Stage::Opened {
        return Ok(());
    }
    verdict.map(drop).map_err(ConnectionError::NotInstalled)
}

/// Keeps reading for a moment. If the connection were closed with unread data, it would be reset,
/// and the sender might not get the error text.
fn drain(stream: &Arc<Stream>, reader: &mut FrameReader) {
    stream.shutdown_write();
    let deadline = Instant::now() + LINGER_MAX;
    while Instant::now() < deadline
        && reader.next(&**stream, deadline, |_| SNAPSHOT_FRAME_BYTES_MAX).is_ok()
    {}
}

impl IncomingChunks<'_> {
    fn write(&mut self, kind: FrameKind, tag: u64, payload: &[u8]) -> io::Result<()> {
        transfer::send(self.stream, self.cluster, (kind, tag, payload), WRITE_STALL_MAX)
    }
}

impl SnapshotSource for IncomingChunks<'_> {
    fn data_bytes(&self) -> Option<u64> {
        Some(self.data_bytes).filter(|bytes| *bytes > 0)
    }

    fn accept(&mut self, resume_from: u64) -> io::Result<()> {
        assert_eq!(self.stage, Stage::Opened, "a snapshot is accepted once");
        self.stage = Stage::Accepted;
        self.write(FrameKind::SnapshotResume, resume_from, &[])
    }

    fn read_chunk(&mut self) -> io::Result<Option<Vec<u8>>> {
        assert_ne!(self.stage, Stage::Opened, "a snapshot is accepted before it is read");
        if self.stage == Stage::Ended {
            return Ok(None);
        }
        let deadline = Instant::now() + SNAPSHOT_SILENCE_MAX;
        let next =
            receive(self.reader, self.stream, deadline, |_| SNAPSHOT_FRAME_BYTES_MAX, |_| true);
        let frame = next.map_err(|error| match error {
            FrameError::Io(error) => error,
            FrameError::Idle | FrameError::Stalled => {
                io::Error::new(io::ErrorKind::TimedOut, "the sender has stopped responding")
            }
            error => io::Error::new(io::ErrorKind::InvalidData, error),
        })?;
        if frame.kind == FrameKind::SnapshotEnd {
            self.stage = Stage::Ended;
            return Ok(None);
        }
        let chunk = unpack(&frame, SNAPSHOT_CHUNK_BYTES_MAX)?.into_owned();
        self.taken_bytes += chunk.len() as u64;
        if self.taken_bytes - self.acknowledged_bytes >= SNAPSHOT_ACK_BYTES {
            self.acknowledged_bytes = self.taken_bytes;
            self.write(FrameKind::SnapshotAck, self.taken_bytes, &[])?;
        }
        Ok(Some(chunk))
    }

    fn reply(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write(FrameKind::Answer, 0, bytes)
    }

    fn keep_alive(&mut self) {
        let now = Instant::now();
        if now.duration_since(self.kept_alive) >= KEEP_ALIVE_INTERVAL && !self.shared.is_stopping()
        {
            self.kept_alive = now;
            // If the connection is lost, the next read fails, or sending the result.
            let _ = self.write(FrameKind::KeepAlive, 0, &[]);
        }
    }
}
