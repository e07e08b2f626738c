//! Sends only the pages of a snapshot that the receiver lacks. No IO.
//!
//! The snapshot is compared in segments. For each, the sender sends a hash of every page, the
//! receiver responds with one bit for every page (1: needed, lowest bit first), and the needed
//! pages follow.
//!
//! The hashes are short, but keyed with the random id of the snapshot. If two pages collide, the
//! checksum of the whole snapshot fails, and the next snapshot has another key.

use super::reader::{READ_BYTES_MAX, SnapshotHeader};
use byteorder::{ByteOrder, LE};
use std::ops::Range;

pub const HASH_BYTES: usize = 8;
/// The receiver holds one segment in memory, and each costs a round trip.
const SEGMENT_BYTES: u64 = 16 * READ_BYTES_MAX as u64;

/// The pages of the segment that begins with page `first`, counted from 0.
pub fn segment_at(meta: &SnapshotHeader, first: u64) -> Range<u64> {
    first..meta.pages.min(first + SEGMENT_BYTES / u64::from(meta.page_bytes))
}

pub fn page_hash(meta: &SnapshotHeader, page: &[u8]) -> [u8; HASH_BYTES] {
    keyed_hash(meta.copy_id, page)
}

pub fn keyed_hash(id: u128, page: &[u8]) -> [u8; HASH_BYTES] {
    let mut key = [0; 32];
    LE::write_u128(&mut key[..16], id);
    *blake3::keyed_hash(&key, page).as_bytes().first_chunk().expect("a hash is longer")
}

/// Which pages of a segment the receiver needs.
pub struct Needed(Vec<u8>);

impl Needed {
    pub fn none(pages: usize) -> Needed {
        Needed(vec![0; pages.div_ceil(8)])
    }

    /// `None`: the bytes are not for so many pages.
    pub fn decode(bytes: Vec<u8>, pages: usize) -> Option<Needed> {
        (bytes.len() == pages.div_ceil(8)).then_some(Needed(bytes))
    }

    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub fn insert(&mut self, at: usize) {
        self.0[at / 8] |= 1 << (at % 8);
    }

    pub fn contains(&self, at: usize) -> bool {
        self.0[at / 8] & (1 << (at % 8)) != 0
    }
}
