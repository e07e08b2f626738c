//! Sends the pages of the database to a follower. Runs on HTTP workers.
//!
//! No read transaction waits for a follower, so a snapshot takes two kinds of request. The first
//! sends the pages that the follower lacks, each piece as it is at its moment. The second takes the
//! hashes of all its pages, and finds those that differ in one snapshot. They wait in a file.
//! Free pages count as zeros, so the first request leaves them out.

use super::Report;
use super::fleet::OpenResponse;
use super::frame::{self, Description};
use super::scans::ScanPermit;
use super::segment_cache;
use super::source::{Frames, PIECE_BYTES, Source, Step, Unavailable};
use crate::changes::Wake;
use ferrolite_base::sys::machine::loans;
use ferrolite_base::sys::machine::unnamed::ScratchFile;
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::epoch::Epoch;
use ferrolite_replica::node::snapshots::local_snapshot::LocalSnapshot;
use ferrolite_sql::delta::{self, HASH_BYTES};
use ferrolite_sql::{SnapshotHeader, SnapshotReader};
use raft::{Membership, Suffrage};
use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The size of the pages in one frame, before they are compressed. One page may come on top.
const FRAME_BYTES: usize = 64 * 1024;
pub(super) const FRAME_BYTES_MAX: usize = 3 * FRAME_BYTES;
/// The zstd level. Compression is half of a pass over the database, for which other followers wait.
const LEVEL: i32 = 3;
const SCAN_LEVEL: i32 = 1;
/// All waiting pages may take a quarter of the size of the database, or this much.
const STAGED_BYTES_MIN: u64 = 64 << 20;

fn unavailable(error: impl ToString) -> Unavailable {
    Unavailable(error.to_string())
}

fn busy() -> Unavailable {
    unavailable("busy with the snapshots of other edge replicas")
}

/// Collects pages for a frame.
struct Batch {
    pages: Vec<u8>,
    compressor: zstd::bulk::Compressor<'static>,
}

impl Batch {
    fn new(level: i32) -> Result<Batch, Unavailable> {
        let compressor = zstd::bulk::Compressor::new(level).map_err(unavailable)?;
        Ok(Batch { pages: Vec::new(), compressor })
    }

    fn add(&mut self, number: u64, page: &[u8]) {
        self.pages.extend_from_slice(&(number as u32).to_le_bytes());
        self.pages.extend_from_slice(page);
    }

    fn is_full(&self) -> bool {
        self.pages.len() >= FRAME_BYTES
    }

    fn put(&mut self, out: &mut Vec<u8>) -> Result<(), Unavailable> {
        if !self.pages.is_empty() {
            frame::put(
                out,
                frame::PAGES,
                &self.compressor.compress(&self.pages).map_err(unavailable)?,
            );
            self.pages.clear();
        }
        Ok(())
    }
}

impl Source {
    fn snapshot(&self) -> Result<LocalSnapshot, Unavailable> {
        self.node()?.open_snapshot().map_err(unavailable)
    }

    fn describe(self: &Arc<Self>, node: &NodeHandle, snapshot: &mut SnapshotReader) -> Vec<u8> {
        let data_bytes = snapshot.data_bytes();
        let meta = snapshot.meta();
        let voters = |all: Membership| {
            all.members().iter().filter(|it| it.suffrage == Suffrage::Voter).count()
        };
        self.keep_segments(node);
        let last = match self.has_log {
            true => segment_cache::point_at(node, meta.applied.index),
            false => self.segment_cache.end().filter(|end| end.id == meta.applied),
        };
        self.page_bytes.store(meta.page_bytes, Ordering::Relaxed);
        // A relay may have moved since the snapshot was taken, and knows only of its new leader.
        let age = self.contact.newest(node, self.has_log).1;
        let description = Description {
            cluster: meta.cluster,
            epoch: Epoch::read(&self.dir, meta.cluster),
            level: node.level(),
            extensions: Some(node.shared().applier.extensions.lock().extensions.clone()),
            index: meta.applied.index,
            hash: last.and_then(|last| last.hash),
            page_bytes: meta.page_bytes,
            pages: meta.pages,
            data_bytes,
            voters: Membership::decode(&meta.membership).map_or(0, voters) as u64,
            leader_age: age.filter(|_| self.cluster() == meta.cluster),
            adopted: self.adopted(),
        };
        let mut out = Vec::new();
        frame::put(&mut out, frame::DESCRIPTION, &description.encode());
        out
    }

    /// Describes the database, and sends its pages from page `from` on.
    pub fn pages(
        self: &Arc<Self>,
        from: u64,
        report: Option<Report>,
    ) -> Result<Box<dyn Frames>, Unavailable> {
        let applied = self.node()?.applied();
        let _open_response = report.map(|it| self.fleet.enter(it, self.cluster(), applied));
        let mut snapshot = self.snapshot()?;
        let meta = snapshot.source.meta().clone();
        let description = self.describe(self.node()?, &mut snapshot.source);
        Ok(Box::new(RemainingPages {
            source: Arc::clone(self),
            description,
            meta,
            was_free: snapshot.source.into_free_pages(),
            next: from,
            _open_response,
        }))
    }

    /// Sends what differs from pages with these hashes. `key` is that of the hashes.
    pub fn differences(
        self: &Arc<Self>,
        permit: Option<ScanPermit>,
        key: u128,
        hashes: &mut dyn Read,
    ) -> Result<Box<dyn Frames>, Unavailable> {
        let node = self.node()?;
        let _permit = permit.ok_or_else(busy)?;
        let mut snapshot = self.snapshot()?;
        if snapshot.source.is_half_applied() {
            return Err(unavailable("a request is half applied"));
        }
        let meta = snapshot.source.meta().clone();
        let bytes_max = self.staging_room(&meta)?;
        let file = ScratchFile::new(&self.dir).map_err(unavailable)?;
        let mut staged = Staged { source: Arc::clone(self), file, bytes: 0, sent: 0 };
        let mut out = self.describe(node, &mut snapshot.source);
        let mut batch = Batch::new(SCAN_LEVEL)?;
        let mut number = 0;
        let mut pages = Vec::new();
        while number < meta.pages && staged.bytes < bytes_max {
            snapshot.check().map_err(unavailable)?;
            snapshot.source.read(number, &mut pages).map_err(unavailable)?;
            for page in pages.chunks(meta.page_bytes as usize) {
                let mut hash = [0; HASH_BYTES];
                if hashes.read_exact(&mut hash).is_err() || hash != delta::keyed_hash(key, page) {
                    batch.add(number, page);
                }
                if batch.is_full() {
                    batch.put(&mut out)?;
                }
                number += 1;
            }
            staged.append(&mut out)?;
        }
        batch.put(&mut out)?;
        if let Some(checksum) = snapshot.source.checksum() {
            frame::put(&mut out, frame::END, &[&checksum[..], &meta.encode()].concat());
        }
        staged.append(&mut out)?;
        Ok(Box::new(staged))
    }

    /// Half of what is left, so that no follower takes all.
    fn staging_room(&self, meta: &SnapshotHeader) -> Result<u64, Unavailable> {
        let spare = loans::room(&self.dir);
        let allowed = STAGED_BYTES_MIN.max(meta.bytes() / 4);
        let left = allowed.saturating_sub(self.staged_bytes.load(Ordering::Relaxed));
        match (spare / 2, left / 2) {
            (spare, _) if spare < FRAME_BYTES as u64 => {
                Err(unavailable("the disk of the source is nearly full (-disk-min-free)"))
            }
            (_, left) if left < FRAME_BYTES as u64 => Err(busy()),
            (spare, left) => Ok(spare.min(left)),
        }
    }
}

/// The pages from some page on. They belong to no single snapshot.
struct RemainingPages {
    source: Arc<Source>,
    description: Vec<u8>,
    meta: SnapshotHeader,
    /// By the first snapshot. To read the list again for each frame would take too long.
    was_free: Box<dyn Fn(u64) -> bool + Send>,
    next: u64,
    _open_response: Option<OpenResponse>,
}

impl RemainingPages {
    fn put_pages(&mut self, out: &mut Vec<u8>) -> Result<(), Unavailable> {
        let mut snapshot = self.source.snapshot()?;
        let now = snapshot.source.meta();
        if (now.cluster, now.page_bytes) != (self.meta.cluster, self.meta.page_bytes) {
            return Err(unavailable("the database was replaced"));
        }
        let mut batch = Batch::new(LEVEL)?;
        let mut page = vec![0; self.meta.page_bytes as usize];
        while !batch.is_full() && self.next < self.meta.pages {
            if !(self.was_free)(self.next) {
                snapshot.source.read_stored_page(self.next, &mut page).map_err(unavailable)?;
                batch.add(self.next, &page);
            } else if self.next + 1 == self.meta.pages {
                // It gives the follower's file its length.
                page.fill(0);
                batch.add(self.next, &page);
            }
            self.next += 1;
        }
        batch.put(out)
    }
}

impl Frames for RemainingPages {
    fn next(&mut self, out: &mut Vec<u8>, _: &dyn Fn() -> Wake) -> Step {
        out.append(&mut self.description);
        if self.next >= self.meta.pages {
            return Step::End;
        }
        let source = Arc::clone(&self.source);
        let Some(_turn) = source.turn.try_lock() else { return Step::later() };
        // The follower notices what is missing when it compares.
        self.put_pages(out).map_or(Step::End, |()| Step::More)
    }
}

/// Frames that wait in a file without a name.
struct Staged {
    source: Arc<Source>,
    file: ScratchFile,
    bytes: u64,
    sent: u64,
}

impl Staged {
    fn append(&mut self, frames: &mut Vec<u8>) -> Result<(), Unavailable> {
        self.bytes += frames.len() as u64;
        self.source.staged_bytes.fetch_add(frames.len() as u64, Ordering::Relaxed);
        self.file.write_all(&std::mem::take(frames)).map_err(unavailable)
    }
}

impl Frames for Staged {
    fn next(&mut self, out: &mut Vec<u8>, _: &dyn Fn() -> Wake) -> Step {
        let start = out.len();
        let count = (self.bytes - self.sent).min(PIECE_BYTES as u64);
        out.resize(start + count as usize, 0);
        if self.file.read_exact_at(&mut out[start..], self.sent).is_err() {
            out.truncate(start);
            return Step::End;
        }
        self.sent += count;
        if self.sent < self.bytes { Step::More } else { Step::End }
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        self.source.staged_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
