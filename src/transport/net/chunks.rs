//! Bulk data as chunks, for entries, snapshots and fetches. Chunks are paced, and compressed
//! unless the link is fast. Each is compressed by itself, and its size after unpacking is bounded.

use super::frame::{self, Frame, FrameError, FrameKind, FrameReader};
use super::limits::SNAPSHOT_HEADER_BYTES_MAX;
use super::pacer::Pacer;
use super::stream::Stream;
use raft::ClusterId;
use std::borrow::Cow;
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Instant;

/// The fastest level. Higher levels are slower than usual disks and networks.
const COMPRESSION_LEVEL: i32 = 1;
/// Replies that may arrive while chunks are written. A correct peer sends a few dozen.
const REPLIES_MAX: usize = 256;

/// `None`: compression does not make the bytes smaller.
pub(super) fn pack(bytes: &[u8]) -> Option<Vec<u8>> {
    zstd::bulk::compress(bytes, COMPRESSION_LEVEL).ok().filter(|packed| packed.len() < bytes.len())
}

/// The content of a chunk. Whatever a compressed one says, it gives at most `bytes_max`.
pub(super) fn unpack<'a>(frame: &Frame<'a>, bytes_max: usize) -> io::Result<Cow<'a, [u8]>> {
    match frame.kind {
        FrameKind::SnapshotChunk => Ok(frame.payload.into()),
        FrameKind::SnapshotChunkZstd => {
            Ok(zstd::bulk::decompress(frame.payload, bytes_max)?.into())
        }
        _ => {
            Err(io::Error::new(io::ErrorKind::InvalidData, "a frame of another kind among chunks"))
        }
    }
}

/// A frame from the receiver of chunks.
pub(super) struct Reply {
    pub(super) kind: FrameKind,
    pub(super) tag: u64,
    pub(super) payload: Vec<u8>,
}

/// The sending end. It also reads the connection, because receipts come between the replies.
pub(super) struct ChunkSender {
    stream: Arc<Stream>,
    cluster: ClusterId,
    always_compresses: bool,
    pacer: Pacer,
    frame: Vec<u8>,
    written: usize,
    replies: VecDeque<Reply>,
}

impl ChunkSender {
    pub(super) fn new(stream: &Arc<Stream>, cluster: ClusterId, always_compresses: bool) -> Self {
        ChunkSender {
            stream: Arc::clone(stream),
            cluster,
            always_compresses,
            pacer: Pacer::default(),
            frame: Vec::new(),
            written: 0,
            replies: VecDeque::new(),
        }
    }

    /// Whether the next chunks are compressed also on a fast link.
    pub(super) fn compress_always(&mut self, always: bool) {
        self.always_compresses = always;
    }

    pub(super) fn is_fast(&self) -> bool {
        self.pacer.is_fast(&self.stream)
    }

    /// Sends one chunk, however long that takes.
    pub(super) fn send(
        &mut self,
        reader: &mut FrameReader,
        tag: u64,
        chunk: &[u8],
    ) -> io::Result<()> {
        self.begin(tag, chunk);
        while self.is_busy() {
            self.advance(reader)?;
        }
        Ok(())
    }

    /// Takes a chunk. Nothing else may be written while `is_busy`.
    pub(super) fn begin(&mut self, tag: u64, chunk: &[u8]) {
        let pays = self.pacer.begin(&self.stream);
        let packed = if pays || self.always_compresses { pack(chunk) } else { None };
        let (kind, payload) = match &packed {
            Some(packed) => (FrameKind::SnapshotChunkZstd, &packed[..]),
            None => (FrameKind::SnapshotChunk, chunk),
        };
        self.frame.clear();
        self.written = 0;
        frame::put(&mut self.frame, kind, Some(self.cluster), tag, payload);
    }

    pub(super) fn is_busy(&self) -> bool {
        self.written < self.frame.len()
    }

    /// Writes some of the chunk, or waits a moment.
    pub(super) fn advance(&mut self, reader: &mut FrameReader) -> io::Result<()> {
        let stream = &*self.stream;
        let rest = &self.frame[self.written..];
        let replies = &mut self.replies;
        let mut receipts = |may_wait: bool| {
            while may_wait || reader.has_bytes() || stream.is_readable() {
                match read_reply(stream, reader, Instant::now()) {
                    Ok(reply) if reply.kind == FrameKind::KeepAlive => return Ok(Some(reply.tag)),
                    Ok(reply) => {
                        let goes_on = reply.kind == FrameKind::SnapshotAck;
                        replies.push_back(reply);
                        if !goes_on || replies.len() > REPLIES_MAX {
                            return Err(io::Error::other("the receiver has ended the transfer"));
                        }
                    }
                    Err(FrameError::Idle) => break,
                    Err(error) => return Err(io::Error::other(error)),
                }
            }
            Ok(None)
        };
        self.written += self.pacer.write(stream, rest, &mut receipts)?;
        Ok(())
    }

    /// Takes a receipt that was read elsewhere.
    pub(super) fn receipt(&mut self, position: u64) {
        self.pacer.receipt(&self.stream, position, false);
    }

    /// The next frame of the receiver. A receipt shows as a `KeepAlive`.
    pub(super) fn listen(
        &mut self,
        reader: &mut FrameReader,
        deadline: Instant,
    ) -> Result<Reply, FrameError> {
        if let Some(reply) = self.replies.pop_front() {
            return Ok(reply);
        }
        let reply = read_reply(&self.stream, reader, deadline)?;
        if reply.kind == FrameKind::KeepAlive {
            self.receipt(reply.tag);
        }
        Ok(reply)
    }
}

fn read_reply(
    stream: &Stream,
    reader: &mut FrameReader,
    deadline: Instant,
) -> Result<Reply, FrameError> {
    let frame = reader.next(stream, deadline, |header| match header.kind {
        FrameKind::KeepAlive | FrameKind::SnapshotAck => 0,
        _ => SNAPSHOT_HEADER_BYTES_MAX,
    })?;
    Ok(Reply { kind: frame.kind, tag: frame.tag, payload: frame.payload.to_vec() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_never_unpacks_beyond_its_limit() {
        let payload = &pack(&[7; 100_000]).expect("it repeats itself");
        let frame = Frame { kind: FrameKind::SnapshotChunkZstd, cluster: None, tag: 0, payload };
        assert_eq!(unpack(&frame, 100_000).expect("it fits").len(), 100_000);
        assert!(unpack(&frame, 99_999).is_err());
    }
}
