//! The file in which an edge replica puts a snapshot together. Runs on the thread `follow`.
//!
//! It may hold pages of any moment and of any source, also torn ones. The source names those that
//! differ from its snapshot, and a checksum proves the whole. So nothing else records the progress,
//! and any interrupted transfer goes on from what is there.

use super::pages::FRAME_BYTES_MAX;
use ferrolite_replica::node::startup::open::DATABASE_FILE;
use ferrolite_sql::delta;
use ferrolite_sql::transfer::writer::INCOMING_FILE;
use ferrolite_sql::{Incoming, SnapshotHeader, SnapshotReader, SnapshotWriter};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

pub(super) struct Download<'a> {
    dir: &'a Path,
    file: File,
    pub page_bytes: u32,
}

impl<'a> Download<'a> {
    /// It begins with the pages of this node's own database, because most may still be right.
    pub fn open(dir: &'a Path, page_bytes: u32, pages: u64) -> io::Result<Download<'a>> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let download = Download { dir, file: options.open(dir.join(INCOMING_FILE))?, page_bytes };
        let path = dir.join(DATABASE_FILE);
        if let Some(Ok(mut own)) = path.exists().then(|| SnapshotReader::open(&path))
            && own.meta().page_bytes == page_bytes
        {
            let mut page = Vec::new();
            for number in download.pages()?..own.meta().pages.min(pages) {
                page.clear();
                // A damaged page stays a hole.
                if own.read_page(number, &mut page).is_ok() {
                    download.write(number, &page)?;
                }
            }
        }
        Ok(download)
    }

    /// What a snapshot of so many bytes takes beyond what is stored of it.
    pub fn missing_bytes(dir: &Path, bytes: u64) -> u64 {
        bytes.saturating_sub(std::fs::metadata(dir.join(INCOMING_FILE)).map_or(0, |it| it.len()))
    }

    pub fn discard(dir: &Path) {
        let _ = std::fs::remove_file(dir.join(INCOMING_FILE));
    }

    pub fn pages(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len() / u64::from(self.page_bytes))
    }

    fn write(&self, number: u64, page: &[u8]) -> io::Result<()> {
        self.file.write_all_at(page, number * u64::from(self.page_bytes))
    }

    /// Stores the pages of a frame, and gives the number behind the last one.
    pub fn store(&self, frame: &[u8], pages_max: u64) -> io::Result<u64> {
        let pages = zstd::bulk::decompress(frame, FRAME_BYTES_MAX)?;
        let mut end = 0;
        for numbered in pages.chunks(4 + self.page_bytes as usize) {
            let fits = |(number, page): &(&[u8; 4], &[u8])| {
                page.len() == self.page_bytes as usize
                    && u64::from(u32::from_le_bytes(**number)) < pages_max
            };
            let invalid = || io::Error::other("the source has sent an invalid page");
            let (number, page) = numbered.split_first_chunk().filter(fits).ok_or_else(invalid)?;
            end = u64::from(u32::from_le_bytes(*number)) + 1;
            self.write(end - 1, page)?;
        }
        Ok(end)
    }

    /// The hashes of the first pages, at most `pages_max`.
    pub fn hashes(&self, key: u128, pages_max: u64) -> io::Result<Vec<u8>> {
        let mut hashes = Vec::new();
        let mut page = vec![0; self.page_bytes as usize];
        for number in 0..self.pages()?.min(pages_max) {
            self.file.read_exact_at(&mut page, number * u64::from(self.page_bytes))?;
            hashes.extend(delta::keyed_hash(key, &page));
        }
        Ok(hashes)
    }

    /// Verifies that the file is this snapshot, and makes it durable.
    pub fn finish(self, meta: &SnapshotHeader, checksum: [u8; 32]) -> Result<Incoming, String> {
        drop(self.file);
        SnapshotWriter::of_whole_file(self.dir, meta)
            .map_err(|it| it.to_string())?
            .finish(checksum)
            .map_err(|fatal| fatal.text)
    }
}
