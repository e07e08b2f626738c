//! A log segment on its way to followers. Any thread.
//!
//! A slow follower holds its segment for long. Beyond a limit, segments therefore wait in files, so
//! that it neither takes memory nor holds up the others.

use super::segment_cache::kept_bytes_max;
use crate::backup::continuous::{self, SegmentName};
use ferrolite_base::sys::machine::unnamed::ScratchFile;
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::epoch::LogPoint;
use ferrolite_sql::skipped_max;
use ferrolite_sql::transfer::swap::dir_of;
use raft::Index;
use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The size limit of a segment's entries before compression. One entry may be larger.
const SEGMENT_BYTES: usize = 256 * 1024;
/// A smaller segment is not worth a file descriptor.
const SPILLED_BYTES_MIN: usize = 16 * 1024;

static BYTES_IN_MEMORY: AtomicUsize = AtomicUsize::new(0);

pub(super) struct Encoded {
    pub before: Index,
    pub last: LogPoint,
    pub len: usize,
    /// Empty if there is a file.
    bytes: Box<[u8]>,
    file: Option<ScratchFile>,
}

fn spill(node: &NodeHandle, bytes: &[u8]) -> Option<ScratchFile> {
    let mut file = ScratchFile::new(dir_of(node.readers().path())).ok()?;
    file.write_all(bytes).ok().map(|()| file)
}

impl Encoded {
    pub fn new(node: &NodeHandle, name: &SegmentName, bytes: Vec<u8>) -> Arc<Encoded> {
        let len = bytes.len();
        let last = LogPoint { id: name.last, hash: Some(name.hash) };
        let is_full = BYTES_IN_MEMORY.load(Ordering::Relaxed) + len > 2 * kept_bytes_max();
        let file = if is_full && len >= SPILLED_BYTES_MIN { spill(node, &bytes) } else { None };
        let bytes: Box<[u8]> = if file.is_some() { Box::default() } else { bytes.into() };
        BYTES_IN_MEMORY.fetch_add(bytes.len(), Ordering::Relaxed);
        Arc::new(Encoded { before: name.before.index, last, len, bytes, file })
    }

    /// `None`: the log of this member does not go on from there.
    pub fn cut(node: &NodeHandle, after: LogPoint, upto: Index) -> Option<Arc<Encoded>> {
        // A follower would apply an entry that was skipped here and is no longer listed.
        let skipped = node.shared().applier.skipped.lock();
        if skipped.len() >= skipped_max(node.level()) && after.id.index.next() < skipped[0].index {
            return None;
        }
        drop(skipped);
        let (name, bytes) = continuous::segment_after(node, after, upto, SEGMENT_BYTES)?;
        Some(Encoded::new(node, &name, bytes))
    }

    pub fn is_recalled(&self) -> bool {
        self.file.as_ref().is_some_and(|file| file.check().is_err())
    }

    pub fn append_to(&self, out: &mut Vec<u8>, range: Range<usize>) -> io::Result<()> {
        let Some(file) = &self.file else { return out.write_all(&self.bytes[range]) };
        let mut piece = vec![0; range.len()];
        file.read_exact_at(&mut piece, range.start as u64)?;
        out.write_all(&piece)
    }
}

impl Drop for Encoded {
    fn drop(&mut self) {
        let counted = BYTES_IN_MEMORY.fetch_sub(self.bytes.len(), Ordering::Relaxed);
        debug_assert!(counted >= self.bytes.len(), "the count never goes below zero");
    }
}
