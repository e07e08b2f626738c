//! Reads the `-wal` file without SQLite, and leaves an empty one. SQLite has no locks on this
//! file, so it may be opened and closed at any time.

use crate::wal::header::{WalHeader, frame_checksum};
use crate::{FRAME_HEADER_BYTES, WAL_HEADER_BYTES};
use byteorder::{BE, ByteOrder};
use rusqlite::ffi;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// See [`WalHeader::salt`].
pub(crate) type Salt = [u8; 8];

pub fn new_salt() -> Salt {
    let mut salt = [0; 8];
    // SAFETY: the buffer has this size.
    unsafe { ffi::sqlite3_randomness(8, salt.as_mut_ptr().cast()) };
    salt
}

pub(super) fn word(bytes: &[u8], number: usize) -> u32 {
    BE::read_u32(&bytes[4 * number..])
}

/// `None`: it is damaged, or of another byte order.
pub(super) fn parse_header(bytes: &[u8]) -> Option<WalHeader> {
    WalHeader::parse(bytes).filter(|header| header.is_native)
}

/// Leaves only a header. SQLite takes that for an empty WAL, and its first write replaces the salt.
pub fn write_empty(file: &File, salt: Salt, page_bytes: u32) -> io::Result<()> {
    file.write_all_at(&WalHeader::encode(salt, page_bytes), 0)?;
    // A power cut must not leave the old salt without its frames.
    file.sync_data()?;
    file.set_len(WAL_HEADER_BYTES)
}

/// A WAL with a valid header, which is read frame by frame.
pub struct WalFile {
    file: File,
    pub header: WalHeader,
    offset: u64,
    frame: Vec<u8>,
    /// SQLite's checksum up to the frame before this one, and up to this one.
    checksums: [[u32; 2]; 2],
}

impl WalFile {
    pub fn open(path: &Path) -> Option<WalFile> {
        let file = File::open(path).ok()?;
        let mut header = [0; WAL_HEADER_BYTES as usize];
        file.read_exact_at(&mut header, 0).ok()?;
        let header = parse_header(&header)?;
        let frame = vec![0; FRAME_HEADER_BYTES + header.page_bytes as usize];
        let checksums = [header.checksum; 2];
        Some(WalFile { file, header, offset: WAL_HEADER_BYTES, frame, checksums })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.file.metadata().is_ok_and(|file| file.len() == WAL_HEADER_BYTES)
    }

    /// Reads the next frame. False: there is none.
    pub(super) fn advance(&mut self) -> bool {
        let is_read = self.file.read_exact_at(&mut self.frame, self.offset).is_ok();
        self.offset += self.frame.len() as u64;
        self.checksums = [self.checksums[1], frame_checksum(&self.frame)];
        is_read
    }

    /// Passes over frames that end with this checksum.
    pub(super) fn skip(&mut self, frames: u32, checksum: [u32; 2]) {
        self.offset += u64::from(frames) * self.frame.len() as u64;
        self.checksums[1] = checksum;
    }

    pub(super) fn last_checksum(&self) -> [u32; 2] {
        self.checksums[1]
    }

    pub(super) fn page(&self) -> u32 {
        word(&self.frame, 0)
    }

    pub(super) fn content(&self) -> &[u8] {
        &self.frame[FRAME_HEADER_BYTES..]
    }

    pub(super) fn is_frame_valid(&self) -> bool {
        self.header.is_valid_frame(self.checksums[0], &self.frame)
    }

    /// The pages of the commits that SQLite would recover, and the size of the database after them.
    pub fn committed(mut self) -> (Vec<u32>, Option<u32>) {
        let mut pages = Vec::new();
        let mut frames = 0;
        let mut size = None;
        while self.advance() && self.is_frame_valid() {
            pages.push(self.page());
            if word(&self.frame, 1) > 0 {
                frames = pages.len();
                size = Some(word(&self.frame, 1));
            }
        }
        pages.truncate(frames);
        (pages, size)
    }
}
