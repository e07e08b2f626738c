//! What a source sends to an edge replica: a sequence of frames. No IO of its own.
//!
//! A frame is: kind u8, length u32, payload (integers little-endian). A reader skips the kinds that
//! it does not know, and JSON keys too.

use ferrolite_base::command::{Extensions, FeatureLevel};
use ferrolite_base::sys::budget;
use ferrolite_base::sys::long_writes::LONG_BYTES;
use ferrolite_base::sys::machine::headroom;
use ferrolite_replica::node::history::epoch::{EntryHash, Epoch, parse_cluster};
use raft::bytes::Reader;
use raft::{ClusterId, Index};
use serde_json::{Value, json};
use std::io::{self, Read};
use std::time::Duration;

/// A log segment, as in continuous backups. It may begin before the requested entry.
pub(super) const SEGMENT: u8 = b'S';
/// A [`Heartbeat`].
pub(super) const HEARTBEAT: u8 = b'B';
/// The log does not go on from the requested entry: take a snapshot. If that is because the source
/// belongs to another cluster, the payload is its ID.
pub(super) const GONE: u8 = b'G';
/// The log has another entry at the requested index.
pub(super) const DIFFERS: u8 = b'X';
/// The clusters whose edge replicas this one adopts, 16 bytes each. It begins a response.
pub(super) const ADOPTED: u8 = b'A';
/// An order to retry rejected writes: a random word, and perhaps a space and one device's name.
pub(super) const RETRY: u8 = b'R';
/// A [`Description`].
pub(super) const DESCRIPTION: u8 = b'H';
/// Compressed with zstd: for each page, its number u32 from 0, and its bytes.
pub(super) const PAGES: u8 = b'P';
/// All differing pages of one snapshot were sent: its checksum of 32 bytes, and its header.
pub(super) const END: u8 = b'E';

pub(super) fn put_head(out: &mut Vec<u8>, kind: u8, bytes: usize) {
    out.push(kind);
    out.extend_from_slice(&u32::try_from(bytes).expect("no entry is so large").to_le_bytes());
}

pub(super) fn put(out: &mut Vec<u8>, kind: u8, payload: &[u8]) {
    put_head(out, kind, payload.len());
    out.extend_from_slice(payload);
}

/// The memory for a segment and its unpacked entries together. Decoding those takes half as much.
pub(super) fn bytes_max() -> u64 {
    let of_machine = budget::commit_bytes_max().unwrap_or(u64::MAX).min(headroom::bytes() / 3 * 2);
    of_machine.min(budget::get().write_bytes_max() as u64)
}

/// `None`: the input has ended between two frames. A long frame for which this node has no memory
/// stays unread, with the error `OutOfMemory`.
pub(super) fn read(input: &mut impl Read) -> io::Result<Option<(u8, Vec<u8>)>> {
    let mut kind = [0];
    let mut length = [0; 4];
    let mut payload = Vec::new();
    if input.read(&mut kind)? == 0 {
        return Ok(None);
    }
    input.read_exact(&mut length)?;
    let length = u64::from(u32::from_le_bytes(length));
    if length > crate::backup::continuous::SEGMENT_BYTES_MAX {
        return Err(io::Error::other("the answer is not that of a Ferrolite node"));
    }
    if length > LONG_BYTES as u64 && length > bytes_max() / 2 {
        return Err(io::ErrorKind::OutOfMemory.into());
    }
    if input.take(length).read_to_end(&mut payload)? as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some((kind[0], payload)))
}

pub(super) fn encode_clusters(clusters: &[ClusterId]) -> Vec<u8> {
    clusters.iter().flat_map(|cluster| cluster.0.to_le_bytes()).collect()
}

pub(super) fn decode_clusters(bytes: &[u8]) -> Vec<ClusterId> {
    bytes.as_chunks().0.iter().map(|it| ClusterId(u128::from_le_bytes(*it))).collect()
}

/// Says that the leader had committed nothing behind `index` at some moment. That moment is given
/// relative to the request, so that no delay on the way makes a replica seem fresher than it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Heartbeat {
    pub index: Index,
    /// When it was sent, after the request had arrived.
    pub sent_after: Duration,
    /// How old the knowledge was then. `None`: the source has never heard of a leader.
    pub age: Option<Duration>,
    /// A metered link lies between the source and the leader, so its knowledge is seldom renewed.
    pub is_metered: bool,
}

impl Heartbeat {
    /// Index u64, then both times in milliseconds as u32; the largest number stands for `None`. One
    /// more byte follows if it is metered.
    pub fn encode(self) -> Vec<u8> {
        let ms = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        let times = [ms(self.sent_after), self.age.map_or(u32::MAX, ms)].map(u32::to_le_bytes);
        let flag: &[u8] = if self.is_metered { &[1] } else { &[] };
        [&self.index.0.to_le_bytes(), times.as_flattened(), flag].concat()
    }

    pub fn decode(bytes: &[u8]) -> Option<Heartbeat> {
        let mut input = Reader::<()>::new(bytes);
        let index = input.u64().ok()?;
        let sent_after = input.u32().ok()?;
        let age = input.u32().ok()?;
        let time = |ms| Duration::from_millis(u64::from(ms));
        let age = (age != u32::MAX).then(|| time(age));
        Some(Heartbeat {
            index: Index(index),
            sent_after: time(sent_after),
            age,
            is_metered: input.u8() == Ok(1),
        })
    }
}

/// What an edge replica must know of a database before it takes its pages. It travels as JSON.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Description {
    pub cluster: ClusterId,
    /// Set if the cluster was restored or recovered.
    pub epoch: Option<Epoch>,
    pub level: FeatureLevel,
    /// `None`: this build cannot read them.
    pub extensions: Option<Extensions>,
    pub index: Index,
    /// The hash of the entry at that index, if the source knows it.
    pub hash: Option<EntryHash>,
    pub page_bytes: u32,
    pub pages: u64,
    /// The size without free pages. For release 0.7.0, which sends those too, it is the whole size.
    pub data_bytes: u64,
    /// The number of voters. 0: the source does not tell.
    pub voters: u64,
    /// As [`Heartbeat::age`].
    pub leader_age: Option<Duration>,
    /// The clusters whose edge replicas it adopts.
    pub adopted: Vec<ClusterId>,
}

impl Description {
    pub fn bytes(&self) -> u64 {
        self.pages.saturating_mul(self.page_bytes.into())
    }

    /// Takes the epoch from `known` if it names no ancestors itself. A member that has just joined
    /// does not know them yet, and a relay that forgot them would pass for a stranger.
    pub fn keeping_ancestors(self, known: Option<Epoch>) -> Description {
        let names_ancestors = |it: &Epoch| it.cluster == self.cluster && !it.ancestors.is_empty();
        match known.filter(names_ancestors) {
            Some(epoch) if !self.epoch.as_ref().is_some_and(names_ancestors) => {
                Description { epoch: Some(epoch), ..self }
            }
            _ => self,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let value = json!({
            "cluster": self.cluster.to_string(),
            "epoch": self.epoch.as_ref().map(Epoch::to_json),
            "level": self.level.0,
            "extensions": self.extensions.as_ref().map(|it| hex::encode(it.encode())),
            "index": self.index.0,
            "hash": self.hash.map(EntryHash::text),
            "page_bytes": self.page_bytes,
            "pages": self.pages,
            "data_bytes": self.data_bytes,
            "voters": self.voters,
            "leader_age_us": self.leader_age.map(|age| age.as_micros() as u64),
            "adopted": Vec::from_iter(self.adopted.iter().map(ClusterId::to_string)),
        });
        value.to_string().into_bytes()
    }

    pub fn decode(bytes: &[u8]) -> Option<Description> {
        let value: Value = serde_json::from_slice(bytes).ok()?;
        let extensions = hex::decode(value["extensions"].as_str()?).ok()?;
        let page_bytes = value["page_bytes"].as_u64().filter(|it| (512..=65_536).contains(it))?;
        let pages = value["pages"].as_u64()?;
        let adopted = value["adopted"].as_array().into_iter().flatten();
        Some(Description {
            cluster: parse_cluster(&value["cluster"])?,
            epoch: Epoch::from_json(&value["epoch"]),
            level: FeatureLevel(value["level"].as_u64()?.try_into().ok()?),
            extensions: Extensions::decode(&extensions).ok(),
            index: Index(value["index"].as_u64()?),
            hash: value["hash"].as_str().and_then(EntryHash::parse),
            page_bytes: page_bytes.try_into().ok()?,
            pages,
            data_bytes: value["data_bytes"].as_u64().unwrap_or(pages.saturating_mul(page_bytes)),
            voters: value["voters"].as_u64().unwrap_or(0),
            leader_age: value["leader_age_us"].as_u64().map(Duration::from_micros),
            adopted: adopted.filter_map(parse_cluster).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_that_is_cut_off_is_an_error() {
        let beat = Heartbeat {
            index: Index(7),
            sent_after: Duration::from_millis(3),
            age: None,
            is_metered: true,
        };
        let mut bytes = Vec::new();
        put(&mut bytes, HEARTBEAT, &beat.encode());
        let (kind, payload) = read(&mut &bytes[..]).unwrap().unwrap();
        assert_eq!((kind, Heartbeat::decode(&payload)), (HEARTBEAT, Some(beat)));
        assert!(read(&mut &bytes[..0]).unwrap().is_none());
        assert!((1..bytes.len()).all(|end| read(&mut &bytes[..end]).is_err()));
        assert!(read(&mut &b"<!DOCTYPE html>"[..]).is_err());
    }

    #[test]
    fn a_segment_that_cannot_fit_is_not_downloaded() {
        let mut head = Vec::new();
        put_head(&mut head, SEGMENT, 60 << 20);
        assert_eq!(read(&mut &head[..]).unwrap_err().kind(), io::ErrorKind::OutOfMemory);
    }
}
