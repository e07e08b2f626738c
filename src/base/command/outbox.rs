//! What the log says about a write from the outbox of an edge replica (feature level 7).

use raft::bytes::Reader;

/// The hash of a stream's secret. Every device reads the log, so the secret must stay out of it.
pub type StreamId = [u8; 16];

/// The place of a write in its stream. It is the key of the third kind of request id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutboxId {
    pub stream: StreamId,
    pub number: u64,
    /// The write runs only once the stream has reached this number. So a member can propose several
    /// writes at a time, and none overtakes one that was refused or lost.
    pub after: u64,
    /// When the device accepted the write, in microseconds since the Unix epoch.
    pub time_us: i64,
}

pub fn stream_id(secret: &[u8]) -> StreamId {
    *blake3::hash(secret).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

impl OutboxId {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.stream);
        out.extend_from_slice(&self.number.to_le_bytes());
        out.extend_from_slice(&self.after.to_le_bytes());
        out.extend_from_slice(&self.time_us.to_le_bytes());
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<OutboxId> {
        let mut input = Reader::<()>::new(bytes);
        let id = OutboxId {
            stream: input.array().ok()?,
            number: input.u64().ok()?,
            after: input.u64().ok()?,
            time_us: input.i64().ok()?,
        };
        input.end().ok().map(|()| id)
    }
}
