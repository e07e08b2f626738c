//! Sends Appends as chunks. Runs on the thread of the bulk lane.
//!
//! ```text
//! batch       = one chunk: (length u32, message)...
//! large entry = SnapshotOpen: length u32 and CRC32C u32 of the payload, its Append without the payload
//!               <- SnapshotResume (tag: bytes that are there already), only if the tag of SnapshotOpen is 1
//!               chunks of the payload (tag: offset)
//! ```
//!
//! A long Append is split into short ones, so a cut loses at most one chunk. The payload of a large
//! entry is never copied as a whole, however many peers get it.

use super::chunks::ChunkSender;
use super::frame::FrameKind;
use super::limits::{CHUNK_BYTES, RECEIPT_WAIT_MAX};
use super::outgoing::Connected;
use super::transfer;
use byteorder::{ByteOrder, LE};
use raft::config::ENTRY_OVERHEAD_BYTES;
use raft::{ClusterId, Entry, Envelope, Index, Message};
use std::io;
use std::time::Instant;

/// The state for one connection.
pub(super) struct BulkSender {
    cluster: ClusterId,
    chunks: ChunkSender,
    batch: Vec<u8>,
    /// The last large entry. The peer is not asked whether it has a part of a later one.
    newest_large: Option<Index>,
}

impl BulkSender {
    pub(super) fn new(to: &Connected, cluster: ClusterId) -> BulkSender {
        let chunks = ChunkSender::new(&to.stream, cluster, false);
        BulkSender { cluster, chunks, batch: Vec::new(), newest_large: None }
    }

    pub(super) fn is_fast(&self) -> bool {
        self.chunks.is_fast()
    }

    pub(super) fn receipt(&mut self, position: u64) {
        self.chunks.receipt(position);
    }

    /// Sends an Append. Its end may wait for `flush`.
    pub(super) fn send(&mut self, to: &mut Connected, mut envelope: Envelope) -> io::Result<()> {
        let Message::Append { term, mut prev, entries, commit } = envelope.message else {
            unreachable!("the bulk lane carries only Appends")
        };
        let mut rest = &entries[..];
        loop {
            let (part, later) = rest.split_at(count_in_chunk(rest));
            match part {
                [large] if large.payload.len() > CHUNK_BYTES => {
                    let entries = vec![Entry { payload: [].into(), ..large.clone() }];
                    envelope.message = Message::Append { term, prev, entries, commit };
                    self.send_large(to, &envelope, large)?;
                }
                _ => {
                    envelope.message =
                        Message::Append { term, prev, entries: part.to_vec(), commit };
                    self.add(to, &envelope)?;
                }
            }
            let Some(last) = part.last().filter(|_| !later.is_empty()) else { return Ok(()) };
            prev = last.id;
            rest = later;
        }
    }

    pub(super) fn flush(&mut self, to: &mut Connected) -> io::Result<()> {
        if !self.batch.is_empty() {
            self.chunks.send(&mut to.reader, 0, &self.batch)?;
            self.batch.clear();
        }
        Ok(())
    }

    fn add(&mut self, to: &mut Connected, envelope: &Envelope) -> io::Result<()> {
        let start = self.batch.len() + 4;
        self.batch.resize(start, 0);
        raft::wire::encode(envelope, &mut self.batch);
        let length = (self.batch.len() - start) as u32;
        LE::write_u32(&mut self.batch[start - 4..start], length);
        if self.batch.len() >= CHUNK_BYTES / 2 { self.flush(to) } else { Ok(()) }
    }

    fn send_large(&mut self, to: &mut Connected, head: &Envelope, entry: &Entry) -> io::Result<()> {
        self.flush(to)?;
        let index = entry.id.index;
        let payload = &entry.payload;
        let asks = self.newest_large.is_none_or(|newest| index <= newest);
        self.newest_large = self.newest_large.max(Some(index));
        let mut opening =
            [payload.len() as u32, crc32c::crc32c(payload)].map(u32::to_le_bytes).concat();
        raft::wire::encode(head, &mut opening);
        let frame = (FrameKind::SnapshotOpen, u64::from(asks), &opening[..]);
        transfer::send(&to.stream, self.cluster, frame, RECEIPT_WAIT_MAX)?;
        let start = if asks { self.bytes_there(to, payload.len())? } else { 0 };
        for (at, chunk) in payload[start..].chunks(CHUNK_BYTES).enumerate() {
            self.chunks.send(&mut to.reader, (start + at * CHUNK_BYTES) as u64, chunk)?;
        }
        Ok(())
    }

    fn bytes_there(&mut self, to: &mut Connected, length: usize) -> io::Result<usize> {
        loop {
            let deadline = Instant::now() + RECEIPT_WAIT_MAX;
            let reply = self.chunks.listen(&mut to.reader, deadline).map_err(io::Error::other)?;
            match reply.kind {
                FrameKind::KeepAlive => {}
                FrameKind::SnapshotResume if reply.tag < length as u64 => {
                    return Ok(reply.tag as usize);
                }
                _ => {
                    return Err(io::Error::other(
                        "the peer sent no offset at which to resume an entry",
                    ));
                }
            }
        }
    }
}

/// How many of the first entries share a chunk. At least one, if there is one.
fn count_in_chunk(entries: &[Entry]) -> usize {
    let mut bytes = 0;
    let beyond = entries.iter().position(|entry| {
        bytes += entry.payload.len() + ENTRY_OVERHEAD_BYTES as usize;
        bytes > CHUNK_BYTES
    });
    beyond.map_or(entries.len(), |count| count.max(1))
}
