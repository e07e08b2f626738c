//! A snapshot of the database, read page by page while writes continue.
//!
//! Runs on the thread that sends it. Nothing is written to disk, and memory use does not grow with
//! the database. While a snapshot exists, SQLite cannot reset the WAL. It must be dropped before
//! the database file is replaced.

use crate::fatal::Fatal;
use crate::integrity::hash::{self, LogicalHash, Pace};
use crate::own_table::{self, record};
use crate::snapshot::{self, SqlPages};
use ferrolite_base::sys::random;
use ferrolite_sqlite::Connection;
use ferrolite_sqlite::freelist::FreePages;
use raft::bytes::Reader;
use raft::{ClusterId, Index, LogId, Term};
use std::path::Path;

/// Most bytes that one read returns.
pub const READ_BYTES_MAX: usize = 256 * 1024;
/// The running checksum can be resumed at multiples of this.
pub const PIECE_BYTES: usize = 1024 * 1024;
/// SQLite's page sizes are powers of two from 512 to 65,536 bytes.
const PAGE_BYTES_MIN: u32 = 512;
const PAGE_BYTES_MAX: u32 = 65_536;
/// Longest membership that a snapshot may carry, in bytes.
const MEMBERSHIP_BYTES_MAX: usize = 1024 * 1024;

/// Describes a snapshot. Two snapshots are equal if all of this is equal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// A random number that the sender chooses for each snapshot, so that pages of different
    /// snapshots never mix.
    pub copy_id: u128,
    pub cluster: ClusterId,
    /// The last entry that the snapshot holds.
    pub applied: LogId,
    /// The membership in force there, as the log carries it; empty when there is none.
    pub membership: Vec<u8>,
    /// The index of the entry that holds the membership; 0: not known.
    pub membership_index: Index,
    pub page_bytes: u32,
    pub pages: u64,
}

impl SnapshotHeader {
    /// The size of the snapshot in bytes.
    pub fn bytes(&self) -> u64 {
        u64::from(self.page_bytes) * self.pages
    }

    /// The fields in the order of the struct, with fixed width and little-endian. The membership
    /// comes last.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(68 + self.membership.len());
        out.extend_from_slice(&self.copy_id.to_le_bytes());
        out.extend_from_slice(&self.cluster.0.to_le_bytes());
        out.extend_from_slice(&self.applied.index.0.to_le_bytes());
        out.extend_from_slice(&self.applied.term.0.to_le_bytes());
        out.extend_from_slice(&self.membership_index.0.to_le_bytes());
        out.extend_from_slice(&self.page_bytes.to_le_bytes());
        out.extend_from_slice(&self.pages.to_le_bytes());
        out.extend_from_slice(&self.membership);
        out
    }

    /// `None`: these bytes do not describe a snapshot.
    pub fn decode(bytes: &[u8]) -> Option<SnapshotHeader> {
        let mut input = Reader::<()>::new(bytes);
        let copy_id = u128::from_le_bytes(input.array().ok()?);
        let cluster = ClusterId(u128::from_le_bytes(input.array().ok()?));
        let applied = LogId { index: Index(input.u64().ok()?), term: Term(input.u64().ok()?) };
        let membership_index = Index(input.u64().ok()?);
        let page_bytes = input.u32().ok()?;
        let pages = input.u64().ok()?;
        let input = input.rest();
        let is_sane = page_bytes.is_power_of_two()
            && (PAGE_BYTES_MIN..=PAGE_BYTES_MAX).contains(&page_bytes)
            && (1..=u64::from(u32::MAX)).contains(&pages)
            && input.len() <= MEMBERSHIP_BYTES_MAX;
        let membership = input.to_vec();
        is_sane.then_some(SnapshotHeader {
            copy_id,
            cluster,
            applied,
            membership,
            membership_index,
            page_bytes,
            pages,
        })
    }
}

/// The checksum of a snapshot, computed while it is sent or received. It is a chain over pieces,
/// `state = BLAKE3(state, piece)`, that begins with the description of the snapshot. Between two
/// pieces, its whole state is 32 bytes.
#[derive(Clone)]
pub struct SnapshotChecksum {
    state: [u8; 32],
    piece: blake3::Hasher,
    piece_bytes: usize,
}

impl SnapshotChecksum {
    pub fn new(meta: &SnapshotHeader) -> SnapshotChecksum {
        SnapshotChecksum::resume(*blake3::hash(&meta.encode()).as_bytes())
    }

    /// Continues between two pieces.
    pub fn resume(state: [u8; 32]) -> SnapshotChecksum {
        let mut piece = blake3::Hasher::new();
        piece.update(&state);
        SnapshotChecksum { state, piece, piece_bytes: 0 }
    }

    pub fn add(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(PIECE_BYTES - self.piece_bytes));
            self.piece.update(now);
            self.piece_bytes += now.len();
            bytes = later;
            if self.piece_bytes == PIECE_BYTES {
                *self = SnapshotChecksum::resume(*self.piece.finalize().as_bytes());
            }
        }
    }

    /// The state, if the checksum is between two pieces.
    pub fn state(&self) -> Option<[u8; 32]> {
        (self.piece_bytes == 0).then_some(self.state)
    }

    /// The checksum of everything so far.
    pub fn checksum(&self) -> [u8; 32] {
        self.state().unwrap_or_else(|| *self.piece.finalize().as_bytes())
    }
}

/// The sending side of a snapshot transfer. Free pages read as zeros.
pub struct SnapshotReader {
    pages: SqlPages,
    free: Option<FreePages>,
    meta: SnapshotHeader,
    hash: SnapshotChecksum,
    /// Pages that the checksum covers.
    hashed: u64,
    is_half_applied: bool,
    time_us: i64,
    /// Holds the snapshot.
    connection: Connection,
}

impl SnapshotReader {
    /// Takes a snapshot of the whole database as it is now.
    pub fn open(path: &Path) -> Result<SnapshotReader, Fatal> {
        let (connection, record) = snapshot::pin(path)?;
        let copy_id = random::u128()
            .map_err(|error| Fatal::new(format!("cannot generate random numbers: {error}")))?;
        let number = |pragma: &str| own_table::number::<u64>(&connection, pragma);
        let page_bytes = u32::try_from(number("PRAGMA page_size")?)
            .map_err(|_| Fatal::new("the pages are too large"))?;
        let meta = SnapshotHeader {
            copy_id,
            cluster: record.cluster,
            applied: record.applied,
            membership: record::read_membership(&connection)?,
            membership_index: record::read_membership_index(&connection)?,
            page_bytes,
            pages: number("PRAGMA page_count")?,
        };
        let pages = SqlPages::new(&connection)?;
        let hash = SnapshotChecksum::new(&meta);
        let is_half_applied = record.progress.statements > 0;
        let time_us = record.time_us;
        Ok(SnapshotReader {
            pages,
            free: None,
            meta,
            hash,
            hashed: 0,
            is_half_applied,
            time_us,
            connection,
        })
    }

    pub fn meta(&self) -> &SnapshotHeader {
        &self.meta
    }

    /// The entry after the last one is half applied. Such a snapshot does not show a state that
    /// clients may see, but a node can go on with it.
    pub fn is_half_applied(&self) -> bool {
        self.is_half_applied
    }

    /// The highest time of the entries in the snapshot, microseconds since the Unix epoch.
    pub fn time_us(&self) -> i64 {
        self.time_us
    }

    /// Replaces the content of `out` with pages from `from_page` on (counted from 0):
    /// `READ_BYTES_MAX`, or what is left, or nothing at the end. Returns the number of pages. The
    /// same page always gives the same bytes.
    pub fn read(&mut self, from_page: u64, out: &mut Vec<u8>) -> Result<usize, Fatal> {
        // The checksum must cover all pages, even if another node has sent the ones before.
        while self.hashed < from_page.min(self.meta.pages) {
            self.read_chunk(self.hashed, out)?;
        }
        self.read_chunk(from_page, out)
    }

    fn read_chunk(&mut self, from_page: u64, out: &mut Vec<u8>) -> Result<usize, Fatal> {
        debug_assert!(
            from_page.min(self.meta.pages) <= self.hashed,
            "the checksum leaves out no page"
        );
        out.clear();
        let page_bytes = self.meta.page_bytes as usize;
        let upto =
            self.meta.pages.min(from_page.saturating_add((READ_BYTES_MAX / page_bytes) as u64));
        for page in from_page..upto {
            self.read_page(page, out)?;
            if page == self.hashed {
                self.hash.add(&out[out.len() - page_bytes..]);
                self.hashed += 1;
            }
        }
        Ok(out.len() / page_bytes)
    }

    /// Appends one page to `out`. The checksum does not see it.
    pub fn read_page(&mut self, page: u64, out: &mut Vec<u8>) -> Result<(), Fatal> {
        let number = u32::try_from(page + 1).unwrap_or(0);
        let start = out.len();
        out.resize(start + self.meta.page_bytes as usize, 0);
        let (free, pages) = self.free_pages();
        let read = free.copy(number, &mut out[start..], &mut |page, out| pages.read(page, out));
        read.map_err(|error| {
            out.truncate(start);
            Fatal::sqlite("reading a page", &error)
        })
    }

    /// Fills `out` with a page as it is stored, even if it is free.
    pub fn read_stored_page(&mut self, page: u64, out: &mut [u8]) -> Result<(), Fatal> {
        let read = self.pages.read(u32::try_from(page + 1).unwrap_or(0), out);
        read.map_err(|error| Fatal::sqlite("reading a page", &error))
    }

    /// Ends the snapshot. The result tells which of its pages were zeros because they were free.
    pub fn into_free_pages(mut self) -> Box<dyn Fn(u64) -> bool + Send> {
        self.free_pages();
        let free = self.free.unwrap_or_default();
        Box::new(move |page| u32::try_from(page + 1).is_ok_and(|page| free.is_leaf(page)))
    }

    /// The room that a sparse copy needs: the size of the snapshot without its free pages.
    pub fn data_bytes(&mut self) -> u64 {
        self.meta.bytes() - self.free_pages().0.hole_bytes()
    }

    /// The list is read at its first use, so that opening a snapshot stays quick.
    fn free_pages(&mut self) -> (&FreePages, &mut SqlPages) {
        let SnapshotReader { free, pages, meta, .. } = self;
        let free = free.get_or_insert_with(|| {
            let source = &mut |page, out: &mut [u8]| pages.read(page, out);
            // A receiver reads its own database too, and goes on after a page that it cannot read.
            FreePages::for_copy(meta.page_bytes as usize, meta.pages as u32, source)
                .unwrap_or_default()
        });
        (free, pages)
    }

    /// The hash of the content, by which nodes compare their databases. SQLite reads everything
    /// once more for it, so it also tells of pages that were changed on their way into the
    /// snapshot. `None`: `may_go_on` has ended it.
    pub fn content(&self, may_go_on: &dyn Fn() -> bool) -> Result<Option<LogicalHash>, Fatal> {
        hash::of_snapshot(&self.connection, Pace::Background, may_go_on)
    }

    /// The checksum of the whole snapshot, after all of it was read.
    pub fn checksum(&self) -> Option<[u8; 32]> {
        (self.hashed == self.meta.pages).then(|| self.hash.checksum())
    }
}

/// It is opened on one thread and may be handed to another.
const _: fn() = || {
    fn is_send<T: Send>() {}
    is_send::<SnapshotReader>();
};
