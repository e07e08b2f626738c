//! The file `-sums` beside a database: a log of records, which is compacted when it has doubled.
//!
//! The records up to the last one with a salt describe the database file as it was when the WAL
//! with that salt began. So whatever happens to this file, it is right or it says nothing.
//!
//! All numbers are little-endian words of 32 bits. After `MAGIC`, each record has its length in
//! bytes, its body, and a CRC32C of the body that continues that of the record before. A body has
//! the salt, the page size, the number of pages, whether all sums are known, the number of damaged
//! pages, those pages, and then runs: a first page, a count, and so many sums.

use super::wal_file::Salt;
use raft::bytes::Reader;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

const MAGIC: &[u8] = b"FLSUMS\x01\0";
/// A smaller file is not worth compacting.
const COMPACT_BYTES_MIN: u64 = 64 * 1024;
/// In place of a sum.
pub const UNKNOWN: u32 = 0;

/// What is known of a database file.
#[derive(Default)]
pub struct Table {
    pub page_bytes: u32,
    /// The first is that of page 1.
    pub checksums: Vec<u32>,
    /// Every page has a sum, here or in the WAL.
    pub is_complete: bool,
    pub damaged: BTreeSet<u32>,
}

/// Where the next record goes.
#[derive(Clone, Copy, Default)]
pub struct End {
    bytes: u64,
    crc: u32,
}

impl End {
    pub(super) fn wants_compaction(self, table: &Table) -> bool {
        self.bytes > COMPACT_BYTES_MIN + 2 * size_of_val(table.checksums.as_slice()) as u64
    }
}

impl Table {
    pub fn get(&self, page: u32) -> u32 {
        self.checksums.get(page as usize - 1).copied().unwrap_or(UNKNOWN)
    }

    pub(super) fn set(&mut self, page: u32, sum: u32) {
        self.checksums.resize(self.checksums.len().max(page as usize), UNKNOWN);
        self.checksums[page as usize - 1] = sum;
    }

    /// The body of a record with all sums.
    pub fn full_record(&self, salt: Salt) -> Vec<u8> {
        self.record(salt, std::iter::once(1..u32::MAX))
    }

    /// The body of a record with the sums of these pages.
    pub(super) fn record(&self, salt: Salt, runs: impl Iterator<Item = Range<u32>>) -> Vec<u8> {
        let mut body = salt.to_vec();
        let mut put = |word: u32| body.extend_from_slice(&word.to_le_bytes());
        let pages = self.checksums.len() as u32;
        let head = [self.page_bytes, pages, self.is_complete.into(), self.damaged.len() as u32];
        head.iter().chain(&self.damaged).for_each(|word| put(*word));
        for run in runs.filter(|run| run.start <= pages) {
            let checksums =
                &self.checksums[run.start as usize - 1..pages.min(run.end - 1) as usize];
            [run.start, checksums.len() as u32].iter().chain(checksums).for_each(|word| put(*word));
        }
        body
    }

    fn apply(&mut self, body: &[u8]) -> Option<()> {
        let words = body.get(size_of::<Salt>()..)?.as_chunks().0;
        let mut words = words.iter().map(|word| u32::from_le_bytes(*word));
        self.page_bytes = words.next()?;
        self.checksums.resize(words.next()? as usize, UNKNOWN);
        self.is_complete = words.next()? == 1;
        self.damaged = (0..words.next()?).map(|_| words.next()).collect::<Option<_>>()?;
        while let Some(first) = words.next() {
            let from = self.checksums.get_mut(first.checked_sub(1)? as usize..)?;
            for sum in from.get_mut(..words.next()? as usize)? {
                *sum = words.next()?;
            }
        }
        Some(())
    }
}

/// The records before the first that is damaged.
fn records(bytes: &[u8]) -> impl Iterator<Item = (&[u8], End)> {
    let mut rest = bytes.strip_prefix(MAGIC).unwrap_or_default();
    let mut crc = 0;
    std::iter::from_fn(move || {
        let mut input = Reader::<()>::new(rest);
        let length = input.u32().ok()? as usize;
        let (body, after) = input.rest().split_at_checked(length)?;
        crc = crc32c::crc32c_append(crc, body);
        rest = after.strip_prefix(&crc.to_le_bytes())?;
        Some((body, End { bytes: (bytes.len() - rest.len()) as u64, crc }))
    })
}

/// The table for this salt, and the end of the file if nothing else follows.
pub fn read(path: &Path, salt: Salt) -> Option<(Table, Option<End>)> {
    let bytes = fs::read(path).ok()?;
    let records: Vec<_> = records(&bytes).collect();
    let last = records.iter().rposition(|(body, _)| body.starts_with(&salt))?;
    let mut table = Table::default();
    records[..=last].iter().try_for_each(|(body, _)| table.apply(body))?;
    Some((table, Some(records[last].1).filter(|end| end.bytes == bytes.len() as u64)))
}

/// The salt and the page size of the first record.
pub fn first(path: &Path) -> Option<(Salt, u32)> {
    let bytes = fs::read(path).ok()?;
    let mut body = Reader::<()>::new(records(&bytes).next()?.0);
    Some((body.array().ok()?, body.u32().ok()?))
}

/// Appends records durably. Without an end, it replaces the file.
pub fn write(path: &Path, after: Option<End>, bodies: &[Vec<u8>]) -> io::Result<End> {
    let End { bytes: offset, mut crc } = after.unwrap_or_default();
    let mut bytes = if after.is_some() { Vec::new() } else { MAGIC.to_vec() };
    for body in bodies {
        crc = crc32c::crc32c_append(crc, body);
        bytes.extend((body.len() as u32).to_le_bytes());
        bytes.extend_from_slice(body);
        bytes.extend(crc.to_le_bytes());
    }
    if after.is_some() {
        let file = File::options().write(true).open(path)?;
        file.write_all_at(&bytes, offset)?;
        file.sync_data()?;
    } else {
        let fresh = path.with_added_extension("tmp");
        replace(path, &fresh, &bytes).inspect_err(|_| drop(fs::remove_file(&fresh)))?;
    }
    Ok(End { bytes: offset + bytes.len() as u64, crc })
}

fn replace(path: &Path, fresh: &Path, bytes: &[u8]) -> io::Result<()> {
    use std::os::unix::fs::{MetadataExt, fchown};
    let dir = File::open(path.with_file_name("."))?;
    let mut file = File::create(fresh)?;
    // Root may run a command on the directory of a service. For other users it fails.
    let _ = dir.metadata().and_then(|dir| fchown(&file, Some(dir.uid()), Some(dir.gid())));
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(fresh, path)?;
    dir.sync_all()
}
