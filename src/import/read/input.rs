//! The bytes of a file, unpacked anew for each pass so that they need no disk space.

use super::Choice;
use crate::message::Message;
use flate2::read::MultiGzDecoder;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use zip::ZipArchive;

/// Most bytes of a compressed file after unpacking.
pub const UNPACKED_BYTES_MAX: u64 = 4 << 30;
/// JSON files with such names describe the data beside them.
const DESCRIPTIONS: [&str; 4] = ["datapackage", "manifest", "metadata", "schema"];

enum Bytes {
    Memory(Vec<u8>),
    File(File),
}

/// A reader of a file. Each clone has its own position.
#[derive(Clone)]
pub struct Input {
    bytes: Arc<Bytes>,
    size: u64,
    position: u64,
    /// Where any clone has read last.
    latest: Arc<AtomicU64>,
}

impl Input {
    fn new(size: u64, bytes: Bytes) -> Input {
        Input { bytes: Arc::new(bytes), size, position: 0, latest: Arc::default() }
    }

    pub fn memory(bytes: Vec<u8>) -> Input {
        Input::new(bytes.len() as u64, Bytes::Memory(bytes))
    }

    /// What is appended behind `size` later is not read, so all passes see the same.
    pub fn file(file: File, size: u64) -> Input {
        Input::new(size, Bytes::File(file))
    }

    /// The bytes that the current pass has read, and all bytes.
    pub fn progress(&self) -> (u64, u64) {
        (self.latest.load(Ordering::Relaxed), self.size)
    }
}

impl Read for Input {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let start = self.position.min(self.size);
        let wanted = (self.size - start).min(buffer.len() as u64) as usize;
        let count = match &*self.bytes {
            Bytes::Memory(bytes) => (&bytes[start as usize..]).read(buffer)?,
            Bytes::File(file) => {
                ferrolite_base::sys::machine::loans::check(file)?;
                file.read_at(&mut buffer[..wanted], start)?
            }
        };
        self.position += count as u64;
        self.latest.store(self.position, Ordering::Relaxed);
        Ok(count)
    }
}

impl Seek for Input {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(offset) => self.size.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

/// Where the content of a file is.
pub enum Content {
    Plain(Input),
    Gzip(Input),
    Member(ZipArchive<Input>, usize),
}

impl Content {
    pub fn open(&mut self) -> io::Result<Box<dyn Read + '_>> {
        Ok(match self {
            Content::Plain(input) => Box::new(input.clone()),
            Content::Gzip(input) => {
                Box::new(Unpacked::new(MultiGzDecoder::new(input.clone()), UNPACKED_BYTES_MAX))
            }
            Content::Member(archive, index) => Box::new(Unpacked::new(
                archive.by_index(*index).map_err(damaged)?,
                UNPACKED_BYTES_MAX,
            )),
        })
    }

    pub fn start(&mut self) -> io::Result<Vec<u8>> {
        let mut start = Vec::new();
        self.open()?.take(1024).read_to_end(&mut start)?;
        Ok(start)
    }
}

/// Counts what really comes out: the sizes that an archive declares may be wrong.
pub struct Unpacked<R> {
    packed: R,
    bytes: u64,
    limit: u64,
}

impl<R> Unpacked<R> {
    pub fn new(packed: R, limit: u64) -> Unpacked<R> {
        Unpacked { packed, bytes: 0, limit }
    }
}

impl<R: Read> Read for Unpacked<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.packed.read(buffer).map_err(damaged)?;
        self.bytes += count as u64;
        if self.bytes > self.limit {
            let limit = self.limit >> 20;
            return Err(io::Error::other(format!("unpacked, it exceeds the limit of {limit} MiB")));
        }
        Ok(count)
    }
}

pub fn damaged(error: impl Display) -> io::Error {
    io::Error::other(format!("the compressed file cannot be unpacked: {error}"))
}

/// Chooses the largest of the files that look most like data. Also gives its index.
pub fn choose_member(
    archive: &mut ZipArchive<Input>,
    wanted: Option<&str>,
) -> Result<(Choice, usize), Message> {
    let mut names = Vec::new();
    let mut ranks = Vec::new();
    for index in 0..archive.len() {
        let member = archive.by_index_raw(index).map_err(damaged)?;
        let name = member.name().map_err(damaged)?.into_owned();
        let base = name.rsplit('/').next().unwrap_or_default().to_lowercase();
        if member.is_dir() || base.starts_with('.') {
            continue;
        }
        let rank = match base.rsplit('.').next() {
            _ if base.starts_with("readme") || base.starts_with("licen") => 0,
            Some("json") if DESCRIPTIONS.iter().any(|word| base.contains(word)) => 1,
            Some("csv" | "tsv" | "tab" | "jsonl" | "ndjson") => 4,
            Some("json" | "xlsx") => 3,
            Some("txt" | "dat" | "sql") => 2,
            _ => 1,
        };
        ranks.push((rank, member.size(), index));
        names.push(name);
    }
    let best = (0..ranks.len()).rev().max_by_key(|at| (ranks[*at].0, ranks[*at].1));
    let endings: Vec<String> = names.iter().map(|name| super::ending(name, &[])).collect();
    let is_rival = |at: usize, best: usize| {
        ranks[at].0 >= 3 || ranks[at].0 == ranks[best].0 && endings[at] == endings[best]
    };
    let choice = Choice::new("member", names, wanted, best, is_rival)?;
    let index = ranks[choice.at].2;
    Ok((choice, index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unpacking_ends_at_the_limit() {
        let unpack = |bytes| {
            io::copy(&mut Unpacked::new(io::repeat(0).take(bytes), 1 << 20), &mut io::sink())
        };
        assert_eq!(unpack(1 << 20).ok(), Some(1 << 20));
        let error = unpack(u64::MAX).expect_err("it has no end");
        assert_eq!(error.to_string(), "unpacked, it exceeds the limit of 1 MiB");
    }
}
