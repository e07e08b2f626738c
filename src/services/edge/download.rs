//! The file in which an edge replica puts a snapshot together. Runs on the thread `follow`.
//!
//! It may hold pages of any moment and of any source, also torn ones. The source names those that
//! differ from its snapshot, and a checksum proves the whole. So nothing else records the progress,
//! and any interrupted transfer goes on from what is there. Free pages are holes in it.

use super::pages::FRAME_BYTES_MAX;
use ferrolite_base::sys::machine::sparse;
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
    /// What the file may take on the disk.
    room: u64,
}

fn own_database(dir: &Path) -> Option<SnapshotReader> {
    let path = dir.join(DATABASE_FILE);
    path.exists().then(|| SnapshotReader::open(&path).ok())?
}

impl<'a> Download<'a> {
    pub fn open(dir: &'a Path, page_bytes: u32, room: u64) -> io::Result<Download<'a>> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        Ok(Download { dir, file: options.open(dir.join(INCOMING_FILE))?, page_bytes, room })
    }

    /// Begins with the pages of this node's own database, because most may still be right.
    pub fn copy_own_pages(&self, pages: u64) -> io::Result<()> {
        if let Some(mut own) = own_database(self.dir)
            && own.meta().page_bytes == self.page_bytes
        {
            let mut page = Vec::new();
            for number in self.pages()?..own.meta().pages.min(pages) {
                page.clear();
                // A damaged page stays a hole.
                if own.read_page(number, &mut page).is_ok() {
                    self.write(number, &page)?;
                }
            }
        }
        Ok(())
    }

    /// The room that [`Download::copy_own_pages`] takes at most.
    pub fn own_bytes(dir: &Path) -> u64 {
        own_database(dir).map_or(0, |mut own| own.data_bytes())
    }

    /// What the file takes on the disk so far.
    pub fn stored_bytes(dir: &Path) -> u64 {
        dir.join(INCOMING_FILE).metadata().map_or(0, |it| sparse::allocated_bytes(&it))
    }

    pub fn discard(dir: &Path) {
        let _ = std::fs::remove_file(dir.join(INCOMING_FILE));
    }

    pub fn pages(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len() / u64::from(self.page_bytes))
    }

    fn write(&self, number: u64, pages: &[u8]) -> io::Result<()> {
        sparse::write_at(&self.file, pages, number * u64::from(self.page_bytes)).map(drop)
    }

    /// Stores the pages of a frame, and gives the number behind the last one.
    pub fn store(&self, frame: &[u8], pages_max: u64) -> io::Result<u64> {
        let pages = zstd::bulk::decompress(frame, FRAME_BYTES_MAX)?;
        // Adjacent pages are written together, because a small one cannot free its block alone.
        let (mut first, mut end, mut run) = (0, 0, Vec::new());
        for numbered in pages.chunks(4 + self.page_bytes as usize) {
            let fits = |(number, page): &(&[u8; 4], &[u8])| {
                page.len() == self.page_bytes as usize
                    && u64::from(u32::from_le_bytes(**number)) < pages_max
            };
            let invalid = || io::Error::other("the source has sent an invalid page");
            let (number, page) = numbered.split_first_chunk().filter(fits).ok_or_else(invalid)?;
            let number = u64::from(u32::from_le_bytes(*number));
            if number != end {
                self.write(first, &std::mem::take(&mut run))?;
                first = number;
            }
            run.extend_from_slice(page);
            end = number + 1;
        }
        self.write(first, &run)?;
        // Pages of an earlier attempt may lie where this snapshot has holes, or its data has grown.
        if sparse::allocated_bytes(&self.file.metadata()?) > self.room {
            Download::discard(self.dir);
            return Err(io::Error::other("it has outgrown the free space, and begins again"));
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
