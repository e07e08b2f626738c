//! The header of SQLite's WAL, and the checksum that runs from there through all frames. See
//! sqlite.org/fileformat2.html, section 4. Pure.

use crate::{FRAME_HEADER_BYTES, WAL_HEADER_BYTES};
use byteorder::{BE, ByteOrder};

/// The last bit is set if the checksums are computed in big-endian order.
const MAGIC: u32 = 0x377f_0682;
const VERSION: u32 = 3_007_000;
const IS_BIG_ENDIAN: bool = cfg!(target_endian = "big");

/// A header with a valid checksum.
pub struct WalHeader {
    /// Names a generation of the WAL: the time between two starts from its beginning.
    pub salt: [u8; 8],
    pub page_bytes: u32,
    pub checksum: [u32; 2],
    /// The checksums are computed in the byte order of this machine.
    pub is_native: bool,
}

impl WalHeader {
    /// `None`: it is damaged.
    pub fn parse(bytes: &[u8]) -> Option<WalHeader> {
        let bytes: &[u8; WAL_HEADER_BYTES as usize] = bytes.try_into().ok()?;
        let [magic, page_bytes, first, second] =
            [0, 8, 24, 28].map(|at| BE::read_u32(&bytes[at..]));
        let header = WalHeader {
            salt: bytes.as_chunks().0[2],
            page_bytes,
            checksum: [first, second],
            is_native: (magic & 1 == 1) == IS_BIG_ENDIAN,
        };
        let is_valid = magic & !1 == MAGIC && header.add([0, 0], &bytes[..24]) == header.checksum;
        is_valid.then_some(header)
    }

    /// The bytes of a new header.
    pub fn encode(salt: [u8; 8], page_bytes: u32) -> Vec<u8> {
        let magic = MAGIC | u32::from(IS_BIG_ENDIAN);
        let mut bytes = [magic, VERSION, page_bytes, 0].map(u32::to_be_bytes).concat();
        bytes.extend(salt);
        bytes.extend(checksum([0, 0], &bytes).map(u32::to_be_bytes).concat());
        bytes
    }

    /// Whether the frame is of this generation, and its checksum continues `before`.
    pub fn is_valid_frame(&self, before: [u32; 2], frame: &[u8]) -> bool {
        let (head, page) = frame.split_at(FRAME_HEADER_BYTES);
        head[8..16] == self.salt
            && self.add(self.add(before, &head[..8]), page) == frame_checksum(head)
    }

    fn add(&self, before: [u32; 2], bytes: &[u8]) -> [u32; 2] {
        match self.is_native {
            true => checksum(before, bytes),
            false => checksum_of_words(before, bytes, |it| u32::from_ne_bytes(it).swap_bytes()),
        }
    }
}

/// The checksum that is stored in a frame.
pub fn frame_checksum(frame: &[u8]) -> [u32; 2] {
    [16, 20].map(|at| BE::read_u32(&frame[at..]))
}

/// Continues SQLite's checksum over `bytes`, in the byte order of this machine.
pub(crate) fn checksum(before: [u32; 2], bytes: &[u8]) -> [u32; 2] {
    checksum_of_words(before, bytes, u32::from_ne_bytes)
}

fn checksum_of_words(before: [u32; 2], bytes: &[u8], word: impl Fn([u8; 4]) -> u32) -> [u32; 2] {
    let [mut first, mut second] = before;
    for &[one, other] in bytes.as_chunks().0.as_chunks().0 {
        first = first.wrapping_add(word(one)).wrapping_add(second);
        second = second.wrapping_add(word(other)).wrapping_add(first);
    }
    [first, second]
}
