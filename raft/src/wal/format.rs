//! The bytes of the log: segment header and record header. `raft/README.md` has tables of them and
//! explains the design.
//!
//! Decoding never panics. It allocates at most the name in a vote.

use byteorder::{ByteOrder, LE};
use std::sync::Arc;

use crc32c::crc32c_append;

use crate::{ClusterId, EntryKind, HardState, Index, LogId, NodeId, Term};

/// The log is written in pages of this size. The segment header has one page.
pub(super) const PAGE_BYTES: u64 = 4096;

/// The largest payload of one record. It is larger than the largest request that the server
/// accepts.
pub const PAYLOAD_BYTES_MAX: u64 = 300 * 1024 * 1024;

/// The longest node id that fits into a vote.
pub const NODE_ID_BYTES_MAX: usize = 1024;

pub(super) const FORMAT_VERSION: u32 = 1;
pub(super) const RECORD_HEADER_BYTES: usize = 56;

/// Each record starts at a multiple of this.
pub(super) const RECORD_ALIGN_BYTES: u64 = 8;

const SEGMENT_MAGIC: [u8; 8] = *b"FERROWAL";
const RECORD_MAGIC: u32 = u32::from_le_bytes([0xF7, b'r', b'e', b'c']);
const SEGMENT_FLAG_RESET: u32 = 1;
const RECORD_FLAG_TRUNCATES: u8 = 1;

// Offsets in the segment header. The last four bytes are a CRC32C of all bytes before them.
const HEADER_VOTE_OFFSET: usize = 92;
const HEADER_CRC_OFFSET: usize = PAGE_BYTES as usize - 4;
const _: () = assert!(HEADER_VOTE_OFFSET + NODE_ID_BYTES_MAX <= HEADER_CRC_OFFSET);

/// The header of a segment. It has everything that is lost when the segments before it are removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SegmentHeader {
    pub cluster_id: ClusterId,
    /// The number of the segment in this log. It is never used twice.
    pub seq: u64,
    /// The start value of all checksums in the segment. So the old contents of a reused file are
    /// never taken for records.
    pub salt: u64,
    /// The log starts in this segment, after `base`. All earlier segments are void.
    pub reset: bool,
    /// The last entry before this segment.
    pub base: LogId,
    /// Where the records of the previous segment end.
    pub prev_end: u32,
    /// The chain value at that position.
    pub prev_chain: u32,
    pub hard_state: HardState,
}

pub(super) enum HeaderError {
    Damaged(&'static str),
    Version(u32),
}

impl SegmentHeader {
    pub fn encode(&self) -> Vec<u8> {
        let mut page = vec![0u8; PAGE_BYTES as usize];
        page[..8].copy_from_slice(&SEGMENT_MAGIC);
        LE::write_u32(&mut page[8..], FORMAT_VERSION);
        LE::write_u32(&mut page[12..], if self.reset { SEGMENT_FLAG_RESET } else { 0 });
        LE::write_u128(&mut page[16..], self.cluster_id.0);
        LE::write_u64(&mut page[32..], self.seq);
        LE::write_u64(&mut page[40..], self.salt);
        LE::write_u64(&mut page[48..], self.base.term.0);
        LE::write_u64(&mut page[56..], self.base.index.0);
        LE::write_u32(&mut page[64..], self.prev_end);
        LE::write_u32(&mut page[68..], self.prev_chain);
        LE::write_u64(&mut page[72..], self.hard_state.term.0);
        let vote = vote_bytes(&self.hard_state);
        let vote_len =
            u32::try_from(vote.len()).expect("a vote's name was checked against its limit");
        LE::write_u32(&mut page[80..], vote_len);
        page[HEADER_VOTE_OFFSET..][..vote.len()].copy_from_slice(vote);
        let crc = crc32c::crc32c(&page[..HEADER_CRC_OFFSET]);
        LE::write_u32(&mut page[HEADER_CRC_OFFSET..], crc);
        page
    }

    /// The start value of the chain of this segment's records.
    pub fn chain(&self) -> u32 {
        LE::read_u32(&self.encode()[HEADER_CRC_OFFSET..])
    }

    /// Returns the header and the start value of the chain of its records.
    pub fn decode(page: &[u8]) -> Result<(SegmentHeader, u32), HeaderError> {
        if page.len() != PAGE_BYTES as usize {
            return Err(HeaderError::Damaged("the file is too short for a segment header"));
        }
        if page[..8] != SEGMENT_MAGIC {
            return Err(HeaderError::Damaged("the segment header has no magic"));
        }
        let crc = LE::read_u32(&page[HEADER_CRC_OFFSET..]);
        let crc_good = crc == crc32c::crc32c(&page[..HEADER_CRC_OFFSET]);
        let version = LE::read_u32(&page[8..]);
        if !crc_good {
            return Err(HeaderError::Damaged("the segment header does not match its checksum"));
        }
        if version != FORMAT_VERSION {
            return Err(HeaderError::Version(version));
        }
        let vote_len = LE::read_u32(&page[80..]) as usize;
        if vote_len > NODE_ID_BYTES_MAX {
            return Err(HeaderError::Damaged("the vote in the segment header is too long"));
        }
        let vote = &page[HEADER_VOTE_OFFSET..HEADER_VOTE_OFFSET + vote_len];
        let Some(hard_state) = hard_state_of(LE::read_u64(&page[72..]), vote) else {
            return Err(HeaderError::Damaged("the vote in the segment header is not text"));
        };
        let header = SegmentHeader {
            cluster_id: ClusterId(LE::read_u128(&page[16..32])),
            seq: LE::read_u64(&page[32..]),
            salt: LE::read_u64(&page[40..]),
            reset: LE::read_u32(&page[12..]) & SEGMENT_FLAG_RESET != 0,
            base: LogId {
                term: Term(LE::read_u64(&page[48..])),
                index: Index(LE::read_u64(&page[56..])),
            },
            prev_end: LE::read_u32(&page[64..]),
            prev_chain: LE::read_u32(&page[68..]),
            hard_state,
        };
        Ok((header, crc))
    }
}

/// The kind of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordKind {
    Entry(EntryKind),
    /// A term and vote. `id.term` is the term, the payload is the node id in the vote (empty for
    /// none).
    HardState,
    /// Removes all entries after `id`.
    Truncate,
    /// The log was opened again here. `id.term` has a new salt. It changes the chain value, so that
    /// records behind this position, which a crash may have left, never continue the chain.
    Reopen,
    /// Says only that everything before it is durable (`synced_to`).
    Mark,
}

impl RecordKind {
    fn code(self) -> u8 {
        match self {
            RecordKind::Entry(EntryKind::Noop) => 1,
            RecordKind::Entry(EntryKind::Command) => 2,
            RecordKind::Entry(EntryKind::Membership) => 3,
            RecordKind::HardState => 4,
            RecordKind::Truncate => 5,
            RecordKind::Reopen => 6,
            RecordKind::Mark => 7,
        }
    }

    fn from_code(code: u8) -> Option<RecordKind> {
        Some(match code {
            1 => RecordKind::Entry(EntryKind::Noop),
            2 => RecordKind::Entry(EntryKind::Command),
            3 => RecordKind::Entry(EntryKind::Membership),
            4 => RecordKind::HardState,
            5 => RecordKind::Truncate,
            6 => RecordKind::Reopen,
            7 => RecordKind::Mark,
            _ => return None,
        })
    }
}

/// The header of a record. The payload follows it, with zeros up to the next multiple of
/// `RECORD_ALIGN_BYTES`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordHeader {
    pub kind: RecordKind,
    /// This entry replaces the entry at its index, and removes all after it, in one atomic step.
    pub truncates: bool,
    pub payload_bytes: u32,
    pub payload_crc: u32,
    pub id: LogId,
    /// The term of the entry before this one.
    pub prev_term: Term,
    /// Everything in the segment before this offset was durable when the record was written.
    pub synced_to: u32,
    /// The offset of the record in its segment. It detects misdirected writes.
    pub offset: u32,
    /// The chain value of the previous record.
    pub prev_chain: u32,
}

impl RecordHeader {
    /// The size of the record in the segment.
    pub fn record_bytes(&self) -> u64 {
        record_bytes(u64::from(self.payload_bytes))
    }

    /// Returns the bytes and the new chain value. The chain value covers the payload and all
    /// records before it.
    pub fn encode(&self, seal: Seal) -> ([u8; RECORD_HEADER_BYTES], u32) {
        let mut bytes = [0u8; RECORD_HEADER_BYTES];
        LE::write_u32(&mut bytes, RECORD_MAGIC);
        bytes[4] = self.kind.code();
        bytes[5] = if self.truncates { RECORD_FLAG_TRUNCATES } else { 0 };
        LE::write_u16(&mut bytes[6..], seal.seq_low);
        LE::write_u32(&mut bytes[8..], self.payload_bytes);
        LE::write_u32(&mut bytes[12..], self.payload_crc);
        LE::write_u64(&mut bytes[16..], self.id.term.0);
        LE::write_u64(&mut bytes[24..], self.id.index.0);
        LE::write_u64(&mut bytes[32..], self.prev_term.0);
        LE::write_u32(&mut bytes[40..], self.synced_to);
        LE::write_u32(&mut bytes[44..], self.offset);
        LE::write_u32(&mut bytes[48..], self.prev_chain);
        let chain = crc32c_append(seal.seed, &bytes[..RECORD_HEADER_BYTES - 4]);
        LE::write_u32(&mut bytes[RECORD_HEADER_BYTES - 4..], chain);
        (bytes, chain)
    }

    /// Decodes a record header of the segment with this seal, which was written at `offset`.
    /// Returns `None` for anything else. Does not check the payload or the records before it.
    pub fn decode(bytes: &[u8], seal: Seal, offset: u64) -> Option<(RecordHeader, u32)> {
        if bytes.len() < RECORD_HEADER_BYTES || LE::read_u32(bytes) != RECORD_MAGIC {
            return None;
        }
        let chain = LE::read_u32(&bytes[RECORD_HEADER_BYTES - 4..]);
        if chain != crc32c_append(seal.seed, &bytes[..RECORD_HEADER_BYTES - 4])
            || LE::read_u16(&bytes[6..]) != seal.seq_low
            || u64::from(LE::read_u32(&bytes[44..])) != offset
            || u64::from(LE::read_u32(&bytes[8..])) > PAYLOAD_BYTES_MAX
        {
            return None;
        }
        let header = RecordHeader {
            kind: RecordKind::from_code(bytes[4])?,
            truncates: bytes[5] & RECORD_FLAG_TRUNCATES != 0,
            payload_bytes: LE::read_u32(&bytes[8..]),
            payload_crc: LE::read_u32(&bytes[12..]),
            id: LogId {
                term: Term(LE::read_u64(&bytes[16..])),
                index: Index(LE::read_u64(&bytes[24..])),
            },
            prev_term: Term(LE::read_u64(&bytes[32..])),
            synced_to: LE::read_u32(&bytes[40..]),
            offset: LE::read_u32(&bytes[44..]),
            prev_chain: LE::read_u32(&bytes[48..]),
        };
        Some((header, chain))
    }
}

/// The values that bind a record to its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seal {
    /// The start value of the checksums.
    pub seed: u32,
    seq_low: u16,
}

impl Seal {
    pub fn new(header: &SegmentHeader) -> Seal {
        Seal { seed: (header.salt ^ (header.salt >> 32)) as u32, seq_low: header.seq as u16 }
    }

    pub fn payload_crc(self, payload: &[u8]) -> u32 {
        crc32c_append(self.seed, payload)
    }
}

/// The size of a record with this payload size in the segment.
pub(super) fn record_bytes(payload_bytes: u64) -> u64 {
    (RECORD_HEADER_BYTES as u64 + payload_bytes).next_multiple_of(RECORD_ALIGN_BYTES)
}

pub(super) fn vote_bytes(hard_state: &HardState) -> &[u8] {
    hard_state.voted_for.as_ref().map_or(&[], |node| node.0.as_bytes())
}

/// Returns `None` if the vote is not UTF-8.
pub(super) fn hard_state_of(term: u64, vote: &[u8]) -> Option<HardState> {
    let vote = std::str::from_utf8(vote).ok()?;
    let voted_for = (!vote.is_empty()).then(|| NodeId(Arc::from(vote)));
    Some(HardState { term: Term(term), voted_for })
}

/// The salt of a new segment. It differs from all others in this log if `boot_salt` or `seq` does.
pub(super) fn salt_of(boot_salt: u64, seq: u64, chain: u32) -> u64 {
    // The finalizer of splitmix64 (Steele, Lea, Flood: Fast splittable pseudorandom number
    // generators, 2014).
    let mut x = boot_salt ^ seq.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ (u64::from(chain) << 16);
    x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    x ^ (x >> 31)
}
