//! Receives Appends as chunks; `bulk_out` describes the frames. The start of a large entry outlives
//! its connection, so that any leader can send the rest.

use super::chunks::unpack;
use super::frame::{Frame, FrameKind};
use super::limits::{
    BATCH_BYTES_MAX, ENTRY_BYTES_MAX, PARTIAL_AGE_MAX, PARTIALS_MAX, WRITE_STALL_MAX,
};
use super::shared::NetState;
use super::stream::Stream;
use super::transfer;
use ferrolite_base::sys::long_writes::LONG_BYTES;
use ferrolite_base::sys::machine::{headroom, memory};
use parking_lot::Mutex;
use raft::{ClusterId, Entry, Envelope, LogId, Message};
use std::io;
use std::time::Instant;

/// Identifies the payload of a large entry.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Key {
    id: LogId,
    length: usize,
    crc: u32,
}

struct Partial {
    key: Key,
    bytes: Vec<u8>,
    expires: Instant,
}

/// The large entries that have begun to arrive at this node, oldest first.
#[derive(Default)]
pub(super) struct Partials(Mutex<Vec<Partial>>);

impl Partials {
    /// Returns how many bytes of the entry are here.
    fn open(&self, key: Key) -> usize {
        let mut partials = self.0.lock();
        let known = partials.iter().position(|partial| partial.key == key);
        let bytes = known.map(|at| partials.remove(at).bytes).unwrap_or_default();
        if partials.len() == PARTIALS_MAX {
            partials.remove(0);
        }
        let here = bytes.len();
        partials.push(Partial { key, bytes, expires: Instant::now() + PARTIAL_AGE_MAX });
        here
    }

    /// Returns the payload when it is complete. Chunks may come twice: an old connection may still
    /// deliver some.
    fn add(&self, key: Key, offset: u64, chunk: &[u8]) -> io::Result<Option<Vec<u8>>> {
        let mut partials = self.0.lock();
        let at = partials.iter().position(|partial| partial.key == key);
        let at = at.ok_or_else(|| io::Error::other("another connection has taken over"))?;
        let Partial { bytes, expires, .. } = &mut partials[at];
        if offset > bytes.len() as u64 || offset as usize + chunk.len() > key.length {
            return Err(io::Error::other("a chunk does not fit its entry"));
        }
        let new = chunk.get(bytes.len() - offset as usize..).unwrap_or_default();
        bytes.try_reserve(new.len())?;
        bytes.extend_from_slice(new);
        *expires = Instant::now() + PARTIAL_AGE_MAX;
        if bytes.len() < key.length {
            return Ok(None);
        }
        let payload = partials.remove(at).bytes;
        drop(partials);
        match crc32c::crc32c(&payload) == key.crc {
            true => Ok(Some(payload)),
            false => Err(io::Error::other("the checksum of an entry does not match")),
        }
    }

    /// Forgets what nobody has continued. Returns when to check again.
    pub(super) fn expire(&self, now: Instant) -> Option<Instant> {
        let mut partials = self.0.lock();
        partials.retain(|partial| partial.expires > now);
        partials.iter().map(|partial| partial.expires).min()
    }
}

/// The state for one connection.
#[derive(Default)]
pub(super) struct BulkReceiver {
    /// The large entry that is arriving, with its Append.
    large: Option<(Key, Envelope)>,
}

impl BulkReceiver {
    /// Returns the messages that this frame completes.
    pub(super) fn take(
        &mut self,
        shared: &NetState,
        stream: &Stream,
        cluster: ClusterId,
        frame: &Frame<'_>,
    ) -> io::Result<Vec<Envelope>> {
        if frame.kind == FrameKind::SnapshotOpen {
            let (key, head) = decode_opening(frame.payload)?;
            let here = shared.partials.open(key) as u64;
            shared.clock.notice(Instant::now() + PARTIAL_AGE_MAX);
            self.large = Some((key, head));
            if frame.tag != 0 {
                let resume = (FrameKind::SnapshotResume, here, &[][..]);
                transfer::send(stream, cluster, resume, WRITE_STALL_MAX)?;
            }
            if key.length > LONG_BYTES {
                wait_for_room(2 * key.length as u64 - here);
            }
            return Ok(Vec::new());
        }
        let chunk = unpack(frame, BATCH_BYTES_MAX)?;
        let Some((key, mut head)) = self.large.take() else { return decode_batch(&chunk) };
        let Some(payload) = shared.partials.add(key, frame.tag, &chunk)? else {
            self.large = Some((key, head));
            return Ok(Vec::new());
        };
        only_entry(&mut head)?.payload = memory::into_shared(payload);
        Ok(vec![head])
    }
}

/// A long entry is held twice while it is decoded. It cannot be refused, but the applier may soon
/// free the one before it.
fn wait_for_room(bytes: u64) {
    let deadline = Instant::now() + WRITE_STALL_MAX / 2;
    while !headroom::wait_for(bytes) && Instant::now() < deadline {}
}

fn decode_opening(mut bytes: &[u8]) -> io::Result<(Key, Envelope)> {
    let length = take_u32(&mut bytes)? as usize;
    let crc = take_u32(&mut bytes)?;
    if length > ENTRY_BYTES_MAX {
        return Err(io::Error::other("an entry is too large"));
    }
    let mut head = raft::wire::decode(bytes).map_err(io::Error::other)?;
    Ok((Key { id: only_entry(&mut head)?.id, length, crc }, head))
}

fn only_entry(head: &mut Envelope) -> io::Result<&mut Entry> {
    match &mut head.message {
        Message::Append { entries, .. } if entries.len() == 1 => Ok(&mut entries[0]),
        _ => Err(io::Error::other("a large entry is not alone in its message")),
    }
}

fn decode_batch(mut bytes: &[u8]) -> io::Result<Vec<Envelope>> {
    let mut messages = Vec::new();
    while !bytes.is_empty() {
        let length = take_u32(&mut bytes)? as usize;
        let message = bytes.split_off(..length).ok_or(io::ErrorKind::UnexpectedEof)?;
        messages.push(raft::wire::decode(message).map_err(io::Error::other)?);
    }
    Ok(messages)
}

fn take_u32(bytes: &mut &[u8]) -> io::Result<u32> {
    let (number, rest) = bytes.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
    *bytes = rest;
    Ok(u32::from_le_bytes(*number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(payload: &[u8]) -> Key {
        Key { id: LogId::default(), length: payload.len(), crc: crc32c::crc32c(payload) }
    }

    #[test]
    fn an_entry_goes_on_where_it_stopped_and_takes_no_wrong_chunk() {
        let (partials, right, other) = (Partials::default(), key(b"abcdef"), key(b"uvwxyz"));
        assert_eq!(partials.open(right), 0);
        assert_eq!(partials.add(right, 0, b"abc").unwrap(), None);
        assert_eq!((partials.open(other), partials.open(right)), (0, 3));
        assert_eq!(partials.add(right, 0, b"ab").unwrap(), None);
        for (offset, chunk) in [(4, "ef"), (3, "defg"), (u64::MAX, "d")] {
            assert!(partials.add(right, offset, chunk.as_bytes()).is_err());
        }
        assert_eq!(partials.add(right, 2, b"cdef").unwrap().unwrap(), b"abcdef");
        assert!(partials.add(other, 0, b"abcdef").is_err());
    }

    #[test]
    fn unfinished_entries_are_few_and_expire() {
        let partials = Partials::default();
        for byte in 0..10 {
            partials.open(key(&[byte]));
        }
        assert_eq!(partials.0.lock().len(), PARTIALS_MAX);
        assert!(partials.expire(Instant::now()).is_some());
        assert!(partials.expire(Instant::now() + PARTIAL_AGE_MAX).is_none());
    }

    #[test]
    fn wrong_lengths_are_refused() {
        for bytes in [&[1, 0][..], &[0; 8], &[255; 9], &[1, 0, 0, 0, 2]] {
            assert!(decode_batch(bytes).is_err() && decode_opening(bytes).is_err());
        }
    }
}
