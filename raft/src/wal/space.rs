//! What the log holds on the disk, and how it gives space back without a new entry.

use super::format::PAGE_BYTES;
use super::{Wal, WalError};
use crate::Index;

impl Wal {
    /// The size of a new segment, unless its first record is larger.
    pub fn segment_bytes(&self) -> u64 {
        self.options.segment_bytes
    }

    /// The last index and the size of each segment that can be dropped, oldest first.
    pub fn sealed_segments(&self) -> impl ExactSizeIterator<Item = (Index, u64)> {
        let sealed = self.segments.range(..self.segments.len() - 1);
        sealed.map(|segment| (self.state.last_within(segment.seq).index, segment.len_bytes))
    }

    /// The bytes that still fit into the newest segment, and those of the spare files.
    pub fn unused_bytes(&self) -> (u64, u64) {
        (self.writer.free_bytes(), self.pool.spare_count() as u64 * self.options.segment_bytes)
    }

    /// Whether the newest segment was enlarged for one record.
    pub fn is_newest_oversized(&self) -> bool {
        self.writer.len_bytes() > self.options.segment_bytes
    }

    /// Begins a new segment, so that the newest can be dropped. That one holds the term and the
    /// vote, so its successor is durable on return.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn seal_newest(&mut self) -> Result<(), WalError> {
        self.check_failed()?;
        let result = self.roll(self.state.last, false, 0);
        self.latch(result)
    }

    /// Removes all but so many spare files.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn drop_spares(&mut self, kept: usize) -> Result<(), WalError> {
        self.check_failed()?;
        let result = self.pool.drop_spares(kept);
        self.latch(result)
    }

    /// Cuts up to so many bytes off the newest segment, where it has no records. After a crash, an
    /// unfinished write may lie there, which nobody was told of.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn shorten_newest(&mut self, bytes: u64) -> Result<(), WalError> {
        self.check_failed()?;
        let wanted = self.writer.len_bytes().saturating_sub(bytes).max(self.writer.end());
        let len_bytes = wanted.next_multiple_of(PAGE_BYTES);
        self.segments.back_mut().expect("a log has a segment").len_bytes = len_bytes;
        let result = self.writer.shorten(len_bytes);
        self.latch(result)
    }
}
