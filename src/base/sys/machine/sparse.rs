//! Writes copies of the database, whose free pages are zeros, so that zeros take no space. Any
//! thread.
//!
//! The file reads the same on every file system. One without holes, such as FAT, stores the zeros.

use super::disk;
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

/// The usual block of a file system, and so the smallest hole.
pub const BLOCK_BYTES: usize = 4096;
static ZEROS: [u8; 16 * BLOCK_BYTES] = [0; 16 * BLOCK_BYTES];

pub fn is_zero(bytes: &[u8]) -> bool {
    bytes.chunks(ZEROS.len()).all(|part| *part == ZEROS[..part.len()])
}

/// Splits bytes for `offset` of a file into runs of blocks. `true`: the run has only zeros.
pub fn runs(mut bytes: &[u8], mut offset: u64) -> impl Iterator<Item = (bool, u64, &[u8])> {
    std::iter::from_fn(move || {
        let first = BLOCK_BYTES - (offset % BLOCK_BYTES as u64) as usize;
        let (first, later) = bytes.split_at(first.min(bytes.len()));
        let is_hole = is_zero(first);
        let alike = later.chunks(BLOCK_BYTES).take_while(|block| is_zero(block) == is_hole);
        let run = bytes.split_off(..first.len() + alike.map(<[u8]>::len).sum::<usize>())?;
        let start = offset;
        offset += run.len() as u64;
        (!run.is_empty()).then_some((is_hole, start, run))
    })
}

/// How many of these bytes [`write_at`] stores, on a file system with holes.
pub fn data_bytes(bytes: &[u8], offset: u64) -> u64 {
    runs(bytes, offset).filter(|run| !run.0).map(|run| run.2.len() as u64).sum()
}

/// Like `write_all_at`, but blocks of zeros become holes. Blocks that the file had there are given
/// back. Returns the [`data_bytes`].
pub fn write_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<u64> {
    let mut data = 0;
    for (is_hole, at, run) in runs(bytes, offset) {
        if is_hole {
            zero(file, at, run.len() as u64)?;
        } else {
            file.write_all_at(run, at)?;
            data += run.len() as u64;
        }
    }
    Ok(data)
}

/// Makes a part of the file read as zeros, and extends the file if necessary.
pub fn zero(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    let (length, end) = (file.metadata()?.len(), offset + bytes);
    if offset < length && punch(file, offset, end.min(length) - offset).is_err() {
        fill(file, offset, end.min(length))?;
    }
    // Some file systems cannot extend a file without writing.
    if end > length && file.set_len(end).is_err() {
        fill(file, length, end)?;
    }
    Ok(())
}

fn fill(file: &File, from: u64, to: u64) -> io::Result<()> {
    let part = |at: u64| &ZEROS[..(to - at).min(ZEROS.len() as u64) as usize];
    (from..to).step_by(ZEROS.len()).try_for_each(|at| file.write_all_at(part(at), at))
}

/// Gives back the blocks of a part of the file, which then reads as zeros.
///
/// # Errors
/// The file system has no holes, among others.
pub fn punch(file: impl rustix::fd::AsFd, offset: u64, bytes: u64) -> io::Result<()> {
    Ok(fallocate(file, FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE, offset, bytes)?)
}

/// The space that a file takes on its disk.
pub fn allocated_bytes(metadata: &std::fs::Metadata) -> u64 {
    metadata.blocks() * 512
}

/// Whether zeros take no space in this directory. It tries that with an empty file.
pub fn has_holes(dir: &Path) -> bool {
    // Old versions of NFS keep holes, but cannot punch them.
    let probe = |file: File| {
        let extended = || file.set_len(ZEROS.len() as u64).and_then(|()| file.metadata());
        punch(&file, 0, 1).is_ok()
            || extended().is_ok_and(|it| allocated_bytes(&it) < ZEROS.len() as u64)
    };
    disk::unnamed_file(dir).is_ok_and(probe)
}

/// The room that a copy needs in `dir`, if it has `bytes`, of which `data_bytes` are not zeros.
pub fn room_for(dir: &Path, bytes: u64, data_bytes: u64) -> u64 {
    // The file system needs a little to note where the holes are.
    let sparse = data_bytes.saturating_add(data_bytes / 128);
    if sparse < bytes && has_holes(dir) { sparse } else { bytes }
}

/// Writes a file from its start with [`write_at`]. Give it large pieces.
pub struct SparseWriter<'a> {
    file: &'a File,
    offset: u64,
}

impl SparseWriter<'_> {
    pub fn new(file: &File) -> SparseWriter<'_> {
        SparseWriter { file, offset: 0 }
    }
}

impl Write for SparseWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write_at(self.file, bytes, self.offset)?;
        self.offset += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zeros_take_no_space_whatever_was_there_and_however_they_are_cut() {
        let mut content = vec![0; 300 * BLOCK_BYTES];
        for at in [5, 100 * BLOCK_BYTES - 1, 100 * BLOCK_BYTES, 200 * BLOCK_BYTES + 7] {
            content[at] = 1;
        }
        assert_eq!(data_bytes(&content, 0), 4 * BLOCK_BYTES as u64);
        assert!(has_holes(&std::env::temp_dir()));
        for (old, piece) in [(0, 1000), (0, 70_000), (150, 65_536), (300, content.len())] {
            let file = disk::unnamed_file(&std::env::temp_dir()).expect("a file");
            file.write_all_at(&vec![9; old * BLOCK_BYTES], 0).expect("there is space");
            let mut writer = SparseWriter::new(&file);
            content.chunks(piece).for_each(|it| writer.write_all(it).expect("there is space"));
            let mut read = vec![7; content.len()];
            file.read_exact_at(&mut read, 0).expect("it has its whole length");
            assert!(read == content, "{old} old blocks, pieces of {piece}");
            let allocated = allocated_bytes(&file.metadata().expect("it is open"));
            assert!(allocated <= 8 * BLOCK_BYTES as u64, "{allocated}: {old}, {piece}");
        }
    }
}
