//! A temporary file whose blocks stay in memory while the budget allows. One thread at a time.
//!
//! Until it spills, it makes no system call. Its index has one entry for each extent, so a gigabyte
//! on disk needs about 200 KB of memory.

use super::extents::{EXTENT_BYTES, Share};
use super::{Spill, SpillError};
use ferrolite_base::sys::byte_budget::Charge;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// A larger file spills when half of the account is used. The other half is for small files.
const SMALL_BYTES: usize = 128 * 1024;
/// About what an entry of either map takes.
const ENTRY_BYTES: usize = 48;

/// A temporary file, partly in memory. What was never written reads as zeros.
pub struct SpillFile {
    spill: Arc<Spill>,
    block_bytes: usize,
    len: u64,
    /// Blocks by number. They are newer than those on disk.
    memory: BTreeMap<u64, Box<[u8]>>,
    groups: BTreeMap<u64, Group>,
    /// Set while a group has an extent.
    disk: Option<Share>,
    charge: Charge,
}

/// Consecutive blocks that share an extent, with one bit for each.
#[derive(Clone, Copy, Default)]
struct Group {
    /// A block that is written, but neither in memory nor on disk, is all zeros.
    written: u64,
    on_disk: u64,
    /// Those that take space on the disk, also if they are outdated there.
    allocated: u64,
    extent: Option<u32>,
}

impl SpillFile {
    /// `block_bytes` is a power of two, up to the largest page of SQLite.
    pub fn new(spill: &Arc<Spill>, block_bytes: usize) -> SpillFile {
        SpillFile {
            spill: Arc::clone(spill),
            block_bytes,
            len: 0,
            memory: BTreeMap::new(),
            groups: BTreeMap::new(),
            disk: None,
            charge: Charge::none(&spill.held),
        }
    }

    #[allow(clippy::len_without_is_empty, reason = "it is the size of a file")]
    pub fn len(&self) -> u64 {
        self.len
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory.len() * self.block_bytes
    }

    pub fn is_written(&self, block: u64) -> bool {
        let (group, at) = self.locate(block);
        self.groups.get(&group).is_some_and(|group| group.written >> at & 1 != 0)
    }

    pub fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), SpillError> {
        self.disk.as_ref().map_or(Ok(()), Share::check)?;
        pieces(self.block_bytes, offset, out.len())
            .try_for_each(|(block, from, piece)| self.read_block(block, from, &mut out[piece]))
    }

    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), SpillError> {
        self.disk.as_ref().map_or(Ok(()), Share::check)?;
        for (block, from, piece) in pieces(self.block_bytes, offset, bytes.len()) {
            self.len = self.len.max(offset + piece.end as u64);
            self.write_block(block, from, &bytes[piece])?;
        }
        Ok(())
    }

    /// Makes the file shorter, or leaves it as it is.
    pub fn truncate(&mut self, len: u64) -> Result<(), SpillError> {
        let block_bytes = self.block_bytes as u64;
        let kept = len.div_ceil(block_bytes);
        let tail = (len % block_bytes) as usize;
        if len >= self.len {
            return Ok(());
        }
        if tail > 0 && self.is_written(kept - 1) {
            self.write_block(kept - 1, tail, &vec![0; self.block_bytes - tail])?;
        }
        self.len = len;
        self.memory.split_off(&kept);
        let (last, at) = self.locate(kept);
        let cut = self.groups.split_off(&(last + u64::from(at > 0)));
        if let Some(group) = self.groups.get_mut(&last) {
            group.written &= (1 << at) - 1;
            group.on_disk &= (1 << at) - 1;
        }
        self.release(&cut);
        self.count();
        Ok(())
    }

    /// Moves all blocks to disk.
    pub fn spill(&mut self) -> Result<(), SpillError> {
        while let Some(&block) = self.memory.keys().next() {
            self.evict(block)?;
        }
        Ok(())
    }

    /// The group of a block, and its position there.
    fn locate(&self, block: u64) -> (u64, u64) {
        let blocks = (EXTENT_BYTES / self.block_bytes as u64).min(u64::BITS.into());
        (block / blocks, block % blocks)
    }

    fn disk_offset(&self, extent: u32, at: u64) -> u64 {
        u64::from(extent) * EXTENT_BYTES + at * self.block_bytes as u64
    }

    fn read_block(&self, block: u64, from: usize, out: &mut [u8]) -> Result<(), SpillError> {
        if let Some(bytes) = self.memory.get(&block) {
            out.copy_from_slice(&bytes[from..from + out.len()]);
            return Ok(());
        }
        let (group, at) = self.locate(block);
        let group = self.groups.get(&group).filter(|group| group.on_disk >> at & 1 != 0);
        debug_assert!(
            group.is_none_or(|group| group.extent.is_some() && self.disk.is_some()),
            "a spilled block never reads as zeros"
        );
        match group.and_then(|group| group.extent).zip(self.disk.as_ref()) {
            Some((extent, disk)) => {
                disk.read(self.disk_offset(extent, at) + from as u64, out)?;
            }
            None => out.fill(0),
        }
        Ok(())
    }

    fn write_block(&mut self, block: u64, from: usize, piece: &[u8]) -> Result<(), SpillError> {
        let is_whole = piece.len() == self.block_bytes;
        let is_zeros = is_whole && piece.iter().all(|byte| *byte == 0);
        if is_zeros {
            self.memory.remove(&block);
        } else if let Some(bytes) = self.memory.get_mut(&block) {
            bytes[from..from + piece.len()].copy_from_slice(piece);
            return Ok(());
        } else if is_whole {
            self.memory.insert(block, piece.into());
        } else {
            let mut bytes = vec![0; self.block_bytes].into_boxed_slice();
            if self.is_written(block) {
                self.read_block(block, 0, &mut bytes)?;
            }
            bytes[from..from + piece.len()].copy_from_slice(piece);
            self.memory.insert(block, bytes);
        }
        let (group, at) = self.locate(block);
        let group = self.groups.entry(group).or_default();
        group.written |= 1 << at;
        group.on_disk &= !(1 << at);
        self.count();
        // This block stays, because a journal is appended to in small pieces.
        while self.must_spill()
            && let Some(&other) = self.memory.keys().find(|other| **other != block)
        {
            match self.evict(other) {
                // A node that is short of space must still take reads and deletes.
                Err(SpillError::DiskFull(_)) if !self.spill.held.is_full() => break,
                evicted => evicted?,
            }
        }
        Ok(())
    }

    fn must_spill(&self) -> bool {
        let Spill { held, file_bytes_max, .. } = &*self.spill;
        match self.memory_bytes() {
            ..=SMALL_BYTES => held.is_full(),
            bytes => bytes > *file_bytes_max || held.is_half_full(),
        }
    }

    fn evict(&mut self, block: u64) -> Result<(), SpillError> {
        let extents = self.spill.extents()?;
        let (number, at) = self.locate(block);
        let mut group = self.groups[&number];
        debug_assert_eq!(
            (group.written >> at & 1, group.on_disk >> at & 1),
            (1, 0),
            "a block in memory is newer than the disk"
        );
        if group.extent.is_none() {
            group.extent = Some(extents.allocate(&mut self.disk)?);
            self.groups.insert(number, group);
        }
        let (extent, disk) = group.extent.zip(self.disk.as_ref()).expect("it has an extent");
        let is_new = group.allocated >> at & 1 == 0;
        disk.write(self.disk_offset(extent, at), &self.memory[&block], is_new)?;
        group.on_disk |= 1 << at;
        group.allocated |= 1 << at;
        self.groups.insert(number, group);
        self.memory.remove(&block);
        self.count();
        Ok(())
    }

    fn count(&mut self) {
        let entries = self.memory.len() + self.groups.len();
        self.charge.record(self.memory_bytes() + entries * ENTRY_BYTES);
    }

    /// Gives back the extents of groups that the file no longer has.
    fn release(&mut self, groups: &BTreeMap<u64, Group>) {
        let (Some(disk), Ok(extents)) = (&self.disk, self.spill.extents()) else { return };
        extents.release(disk, groups.values().filter_map(|group| group.extent).collect());
        let blocks: u32 = self.groups.values().map(|group| group.allocated.count_ones()).sum();
        disk.loan.shrink_to(u64::from(blocks) * self.block_bytes as u64);
        if self.groups.values().all(|group| group.extent.is_none()) {
            self.disk = None;
        }
    }
}

impl Drop for SpillFile {
    fn drop(&mut self) {
        let groups = std::mem::take(&mut self.groups);
        self.release(&groups);
    }
}

/// Cuts `len` bytes from `offset` on at the ends of blocks. Gives the block of each piece, its
/// offset in the block, and its range among the bytes.
pub fn pieces(
    block_bytes: usize,
    offset: u64,
    len: usize,
) -> impl Iterator<Item = (u64, usize, Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let at = offset + done as u64;
        let block = at / block_bytes as u64;
        let from = (at % block_bytes as u64) as usize;
        let piece = done..len.min(done + block_bytes - from);
        done = piece.end;
        (!piece.is_empty()).then_some((block, from, piece))
    })
}
