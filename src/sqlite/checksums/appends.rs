//! Gathers the frames that a transaction appends to the WAL, and writes many with one call. SQLite
//! makes two calls for each: one for its header, and one for its page.
//!
//! The frame that commits is written at once, with all before it. So no other connection can miss
//! what is gathered, and what is left when the transaction ends was rolled back.

use super::wal_file::word;
pub(super) use crate::files::journal_window::Write;
use crate::{FRAME_HEADER_BYTES, WAL_HEADER_BYTES};
use std::ffi::c_int;

/// With one more frame of the largest size, it is still less than the 128 KiB that SQLite's VFS
/// takes at once.
pub(crate) const GATHERED_BYTES: usize = 60 * 1024;

/// The appends of one transaction to the WAL, gathered into larger writes.
#[derive(Default)]
pub(super) struct Appends {
    offset: u64,
    bytes: Vec<u8>,
    /// After the frame that commits, SQLite may write headers again, without their pages.
    is_committing: bool,
}

impl Appends {
    pub fn write(
        &mut self,
        offset: u64,
        bytes: &[u8],
        page_bytes: usize,
        write: Write,
    ) -> Result<(), c_int> {
        let frame_bytes = FRAME_HEADER_BYTES + page_bytes;
        let follows = offset == self.offset + self.bytes.len() as u64;
        if follows && bytes.len() == page_bytes && !self.bytes.len().is_multiple_of(frame_bytes) {
            self.bytes.extend_from_slice(bytes);
            let is_due = self.is_committing || self.bytes.len() >= GATHERED_BYTES;
            return if is_due { self.flush(write) } else { Ok(()) };
        }
        let begins_frame = bytes.len() == FRAME_HEADER_BYTES
            && page_bytes > 0
            && offset % frame_bytes as u64 == WAL_HEADER_BYTES
            && !self.is_committing;
        if !(begins_frame && follows) {
            self.flush(write)?;
            self.offset = offset;
        }
        if !begins_frame {
            self.is_committing |= bytes.len() == FRAME_HEADER_BYTES && word(bytes, 1) != 0;
            return write(offset, bytes);
        }
        self.bytes.extend_from_slice(bytes);
        self.is_committing = word(bytes, 1) != 0;
        Ok(())
    }

    /// Call it before the WAL is read up to `end`.
    pub fn flush_before(&mut self, end: u64, write: Write) -> Result<(), c_int> {
        if end > self.offset { self.flush(write) } else { Ok(()) }
    }

    fn flush(&mut self, write: Write) -> Result<(), c_int> {
        // After a failure they stay, so that no read finds what the file had there before.
        if !self.bytes.is_empty() {
            write(self.offset, &self.bytes)?;
        }
        self.offset += self.bytes.len() as u64;
        self.bytes.clear();
        Ok(())
    }

    pub fn end_transaction(&mut self) {
        self.bytes.clear();
        self.is_committing = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::RefCell;

    #[test]
    fn frames_are_written_together_and_before_anything_depends_on_them() {
        let calls = RefCell::new(Vec::new());
        let write: Write = &|offset, bytes| {
            calls.borrow_mut().push((offset, bytes.len()));
            Ok(())
        };
        let at = |frame: u64| 32 + frame * 4120;
        let append = |appends: &mut Appends, frames: std::ops::Range<u64>, commits: bool| {
            for frame in frames.clone() {
                let header = [u8::from(commits && frame == frames.end - 1); 24];
                appends.write(at(frame), &header, 4096, write).unwrap();
                appends.write(at(frame) + 24, &[7; 4096], 4096, write).unwrap();
            }
            calls.take()
        };
        let appends = &mut Appends::default();
        assert_eq!(append(appends, 0..20, true), [(at(0), 15 * 4120), (at(15), 5 * 4120)]);
        appends.write(at(3), &[0; 24], 4096, write).unwrap();
        assert_eq!(calls.take(), [(at(3), 24)], "a checksum is corrected");
        appends.end_transaction();

        assert_eq!(append(appends, 20..22, false), []);
        appends.flush_before(at(20), write).unwrap();
        appends.write(at(20) + 24, &[8; 4096], 4096, write).unwrap();
        assert_eq!(calls.take(), [(at(20), 2 * 4120), (at(20) + 24, 4096)], "a page spills again");
        append(appends, 22..23, false);
        appends.flush_before(at(23), write).unwrap();
        assert_eq!(calls.take(), [(at(22), 4120)]);
        append(appends, 23..25, false);
        appends.end_transaction();
        assert_eq!(append(appends, 20..21, true), [(at(20), 4120)], "after a rollback");
        appends.end_transaction();

        appends.write(32 + 65536, &[0; 24], 65536, write).unwrap();
        assert_eq!(calls.take(), [(32 + 65536, 24)], "the end of a squashed commit is no header");
    }
}
