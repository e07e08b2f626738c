//! The write-ahead log: entries, term and vote, in segment files of one directory.
//!
//! One thread owns it (the server's WAL thread, or the simulator). It calls `append` for each batch
//! in its inbox, then `sync` once, and reports the `Durable` that it gets. The log uses no threads,
//! channels or clocks. It never reports as durable what a power cut can undo, and it refuses all
//! calls after a fatal error.
//!
//! `raft/README.md` describes the format and what happens in a crash. `format.rs` defines the
//! bytes. Reading order: this file, `format`, `state`, `writer`, `append`, `pool`, `scan`,
//! `recover`, `read`, `space`.

mod append;
mod error;
mod format;
mod pool;
mod read;
mod recover;
mod scan;
mod space;
mod state;
mod writer;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use crate::disk::Disk;
use crate::{ClusterId, Entry, HardState, Index, LogId};

pub use error::WalError;
pub use format::{NODE_ID_BYTES_MAX, PAYLOAD_BYTES_MAX};
pub use recover::TornTail;

use append::{check_sizes, new_writer};
use format::{PAGE_BYTES, SegmentHeader, salt_of};
use pool::Pool;
use read::{Budget, SegmentReader};
use recover::{Found, recover};
use state::LogState;
use writer::SegmentWriter;

/// The default size of a segment file.
pub const SEGMENT_BYTES: u64 = 4 * 1024 * 1024;

/// The smallest segment: a header and one page of records.
pub const SEGMENT_BYTES_MIN: u64 = 2 * PAGE_BYTES;

/// The largest segment. Offsets fit into 32 bits, even in a segment that was enlarged for one
/// record.
pub const SEGMENT_BYTES_MAX: u64 = 1024 * 1024 * 1024;
const _: () = assert!(SEGMENT_BYTES_MAX + PAYLOAD_BYTES_MAX < u32::MAX as u64);

/// How many old segments are kept for reuse, by default.
pub const SPARES_MAX: usize = 2;

/// The options for opening a log.
#[derive(Clone, Debug)]
pub struct WalOptions {
    /// The cluster that the log must belong to. In an empty directory, a new log for this cluster
    /// is created; with `None`, opening fails with `NoLog`. Use `None` for a node that has run
    /// before. Otherwise, if its directory was emptied, it would start again without its votes.
    pub cluster_id: Option<ClusterId>,
    /// A number that no earlier start of this log has used. Draw it at random.
    pub boot_salt: u64,
    /// The size of new segments, a multiple of 4096. Existing segments may have another size.
    pub segment_bytes: u64,
    /// How many old segments are kept for reuse.
    pub spares_max: usize,
}

impl WalOptions {
    /// Options with default sizes.
    pub fn new(cluster_id: Option<ClusterId>, boot_salt: u64) -> WalOptions {
        WalOptions { cluster_id, boot_salt, segment_bytes: SEGMENT_BYTES, spares_max: SPARES_MAX }
    }
}

/// What was found when the log was opened. All of it is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredLog {
    /// The cluster that the log belongs to.
    pub cluster_id: ClusterId,
    /// The saved term and vote.
    pub hard_state: HardState,
    /// The entry before the oldest one in the log. All entries up to it were purged.
    pub first: LogId,
    /// The newest entry.
    pub last: LogId,
    /// The log did not exist before.
    pub created: bool,
    /// The unfinished write that was cut off, for the log file. This is not an error.
    pub torn: Option<TornTail>,
}

/// A change of the log: first the hard state, then the truncation, then the entries. A crash may
/// keep a prefix of it. The truncation and the first new entry are one atomic step.
#[derive(Clone, Copy, Debug, Default)]
pub struct Batch<'a> {
    /// Entries after this index are removed. It must lie between `first` and `last`.
    pub truncate_after: Option<Index>,
    /// New entries with consecutive indexes, starting after the end of the log.
    pub entries: &'a [Entry],
    /// Term and vote, if they have changed. The term must be at least that of every entry.
    pub hard_state: Option<&'a HardState>,
}

/// What a power cut can no longer undo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Durable {
    /// The last durable entry. It has a term, so that a late report cannot count for an entry that
    /// has replaced this one.
    pub last: LogId,
    /// The durable term and vote.
    pub hard_state: HardState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Segment {
    seq: u64,
    len_bytes: u64,
}

/// The log. One per directory.
///
/// ```
/// use std::sync::Arc;
/// use raft::disk::SimDisk;
/// use raft::wal::{Batch, Wal, WalOptions};
/// use raft::{ClusterId, Entry, EntryKind, HardState, Index, LogId, Term};
///
/// let disk = Arc::new(SimDisk::new());
/// let options = WalOptions::new(Some(ClusterId(7)), 1);
/// let (mut wal, recovered) = Wal::open(disk, &options)?;
/// assert!(recovered.created);
///
/// let id = LogId { term: Term(1), index: Index(1) };
/// let entries = [Entry { id, kind: EntryKind::Command, payload: Arc::from(&b"x"[..]) }];
/// let hard_state = HardState { term: Term(1), voted_for: None };
/// wal.append(&Batch { truncate_after: None, entries: &entries, hard_state: Some(&hard_state) })?;
/// assert_eq!(wal.durable().last, LogId::default());
/// assert_eq!(wal.sync()?.last, id);
/// assert_eq!(wal.read(Index(1)..Index(2), 1 << 20)?, entries);
/// # Ok::<(), raft::wal::WalError>(())
/// ```
pub struct Wal {
    pool: Pool,
    options: WalOptions,
    cluster_id: ClusterId,
    state: LogState,
    /// Oldest first. The writer writes to the last one.
    segments: VecDeque<Segment>,
    writer: SegmentWriter,
    /// The segment that was read last.
    reader: Option<SegmentReader>,
    /// The log was opened and nothing was appended yet. The first record must be a `Reopen`, which
    /// cuts off remains of a crash.
    reopened: bool,
    /// The last record proves that everything before it is durable.
    marked: bool,
    durable: Durable,
    failed: Option<WalError>,
}

impl Wal {
    /// Creates a new log in a directory that has none. After a crash there is a complete log or
    /// none.
    ///
    /// # Errors
    /// `Exists` if there is a log, or a fatal error of the disk.
    pub fn create(
        disk: Arc<dyn Disk>,
        cluster_id: ClusterId,
        options: &WalOptions,
    ) -> Result<(Wal, RecoveredLog), WalError> {
        options.check();
        let (pool, seqs) = Pool::open(disk, options.segment_bytes, options.spares_max)?;
        if !seqs.is_empty() {
            return Err(WalError::Exists);
        }
        Wal::create_in(pool, cluster_id, options)
    }

    /// Opens the log, or creates one if there is none and the options name a cluster. Reads the
    /// whole log and verifies every byte.
    ///
    /// # Errors
    /// `NoLog`, `ForeignCluster`, `Corrupt`, `Version`, or an error of the disk.
    pub fn open(
        disk: Arc<dyn Disk>,
        options: &WalOptions,
    ) -> Result<(Wal, RecoveredLog), WalError> {
        options.check();
        match (recover(disk, options)?, options.cluster_id) {
            (Ok(found), _) => Ok(Wal::from_found(found, options)),
            (Err(pool), Some(cluster_id)) => Wal::create_in(pool, cluster_id, options),
            (Err(_), None) => Err(WalError::NoLog),
        }
    }

    fn create_in(
        mut pool: Pool,
        cluster_id: ClusterId,
        options: &WalOptions,
    ) -> Result<(Wal, RecoveredLog), WalError> {
        let header = SegmentHeader {
            cluster_id,
            seq: 1,
            salt: salt_of(options.boot_salt, 1, 0),
            reset: false,
            base: LogId::default(),
            prev_end: 0,
            prev_chain: 0,
            hard_state: HardState::default(),
        };
        let writer = new_writer(&mut pool, &header, 0)?;
        let segment = Segment { seq: 1, len_bytes: writer.len_bytes() };
        let state = LogState::new(header.base, header.hard_state);
        let found = Found {
            pool,
            cluster_id,
            state,
            segments: vec![segment],
            writer,
            torn: None,
            marked: true,
        };
        let (mut wal, mut recovered) = Wal::from_found(found, options);
        wal.reopened = false;
        recovered.created = true;
        Ok((wal, recovered))
    }

    fn from_found(found: Found, options: &WalOptions) -> (Wal, RecoveredLog) {
        let Found { pool, cluster_id, state, segments, writer, torn, marked } = found;
        let hard_state = state.hard_state.clone();
        let recovered = RecoveredLog {
            cluster_id,
            hard_state: hard_state.clone(),
            first: state.first,
            last: state.last,
            created: false,
            torn,
        };
        let wal = Wal {
            pool,
            options: options.clone(),
            cluster_id,
            durable: Durable { last: state.last, hard_state },
            state,
            segments: segments.into(),
            writer,
            reader: None,
            reopened: true,
            marked,
            failed: None,
        };
        (wal, recovered)
    }

    /// The cluster that the log belongs to.
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id
    }

    /// Gives the log, with its entries and its hard state, to another cluster. This is one atomic
    /// step, and it is durable on return.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn set_cluster(&mut self, cluster_id: ClusterId) -> Result<(), WalError> {
        self.check_failed()?;
        self.cluster_id = cluster_id;
        let result = self.roll(self.state.last, false, 0);
        self.latch(result)
    }

    /// The entry before the oldest one in the log.
    pub fn first(&self) -> LogId {
        self.state.first
    }

    /// The newest entry, durable or not.
    pub fn last(&self) -> LogId {
        self.state.last
    }

    /// What the last `sync` (or opening the log) has made durable.
    pub fn durable(&self) -> &Durable {
        &self.durable
    }

    /// The number of the segment that is being written.
    #[cfg(any(test, feature = "sim"))]
    pub(crate) fn newest_segment(&self) -> u64 {
        self.writer.seq()
    }

    /// The size of all segments in bytes, without spare files.
    pub fn segments_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.len_bytes).sum()
    }

    /// Appends a batch. It can be read at once, and is durable after the next `sync`.
    ///
    /// # Errors
    /// `TooLarge`, and then nothing was written. All other errors are fatal.
    ///
    /// # Panics
    /// The batch breaks a rule of Raft: a gap between indexes, a falling term, or a second vote in
    /// one term.
    pub fn append(&mut self, batch: &Batch<'_>) -> Result<(), WalError> {
        self.check_failed()?;
        check_sizes(batch)?;
        let result = self.append_all(batch);
        self.latch(result)
    }

    /// Makes everything that was appended durable. Needs one `fdatasync`, or none if nothing is
    /// new.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn sync(&mut self) -> Result<&Durable, WalError> {
        self.check_failed()?;
        let result = self.writer.sync();
        self.latch(result)?;
        self.note_durable();
        Ok(&self.durable)
    }

    /// Reads entries from `range.start` on: at least one if the range has any, then as many as need
    /// at most `bytes_max` bytes in the log together. Stops at the end of the log.
    ///
    /// # Errors
    /// `Purged` if `range.start` is no longer in the log, or a fatal error.
    pub fn read(&mut self, range: Range<Index>, bytes_max: u64) -> Result<Vec<Entry>, WalError> {
        self.check_failed()?;
        if range.start <= self.state.first.index {
            return Err(WalError::Purged { first: self.state.first });
        }
        let mut entries = Vec::new();
        let mut budget = Budget { bytes: 0, bytes_max };
        let mut next = range.start;
        let end = range.end.min(self.state.last.index.next());
        while next < end {
            let result = self.read_run(next..end, &mut budget, &mut entries);
            let full = self.latch(result)?;
            next = entries.last().map_or(next, |entry| entry.id.index.next());
            if full {
                break;
            }
        }
        Ok(entries)
    }

    /// The id of the entry at `index`, or `None` outside of the log. Also knows the entry before
    /// the oldest one. Reads no file.
    ///
    /// # Errors
    /// The log has failed before.
    pub fn id_at(&mut self, index: Index) -> Result<Option<LogId>, WalError> {
        self.check_failed()?;
        Ok(self.state.id_at(index))
    }

    /// Removes the segments whose entries all have an index of at most `index`. The state machine
    /// must have applied these entries durably. The newest segment always stays.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn purge_to(&mut self, index: Index) -> Result<(), WalError> {
        self.check_failed()?;
        let beyond = if mutant!("log_purged_too_far") { 40 } else { 0 };
        while self.oldest_ends_by(Index(index.0 + beyond)) {
            self.drop_oldest()?;
        }
        Ok(())
    }

    /// As `purge_to`, but only while the log needs more than `bytes_max` bytes on disk.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn purge_beyond(&mut self, bytes_max: u64, index: Index) -> Result<(), WalError> {
        self.check_failed()?;
        while self.segments_bytes() > bytes_max && self.oldest_ends_by(index) {
            self.drop_oldest()?;
        }
        Ok(())
    }

    fn oldest_ends_by(&self, index: Index) -> bool {
        self.segments.len() > 1 && self.state.last_within(self.segments[0].seq).index <= index
    }

    fn drop_oldest(&mut self) -> Result<(), WalError> {
        let oldest = self.segments.pop_front().expect("there are several");
        self.state.drop_segments_to(oldest.seq);
        self.forget_reader(oldest.seq);
        let result = self.pool.retire(oldest.seq, oldest.len_bytes);
        self.latch(result)
    }

    /// Empties the log, which then starts after `base` (for an installed snapshot). This is one
    /// atomic step, and it is durable on return. The hard state stays.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn reset_to(&mut self, base: LogId) -> Result<(), WalError> {
        self.check_failed()?;
        let result = self.reset_all(base);
        self.latch(result)
    }

    /// Prepares a spare file if the next segment will need one. It may write a whole segment, so
    /// call it when idle. Returns whether it has created a file.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn prepare_spare(&mut self) -> Result<bool, WalError> {
        self.check_failed()?;
        if self.pool.spare_count() > 0 || self.writer.free_bytes() > self.options.segment_bytes / 2
        {
            return Ok(false);
        }
        let result = self.pool.prepare_spare();
        self.latch(result).map(|()| true)
    }

    /// Writes a record which says that everything before it is durable. It is not synced. Without
    /// such a record, damage in the last batch looks like an unfinished write and is cut off. Needs
    /// up to two pages. Call it after a long idle time and at the end.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn mark_durable(&mut self) -> Result<(), WalError> {
        self.check_failed()?;
        if self.marked || self.writer.synced_to() != self.writer.end() {
            return Ok(());
        }
        let result = self.push_marks().and_then(|()| self.writer.flush());
        self.marked = true;
        self.latch(result)
    }

    /// Syncs the log and marks its end, so that the next start can detect any damage.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn close(mut self) -> Result<(), WalError> {
        self.sync()?;
        self.mark_durable()?;
        self.sync()?;
        Ok(())
    }
}

impl Wal {
    fn check_failed(&self) -> Result<(), WalError> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Stores the first fatal error, which then answers all later calls. After an error, the state
    /// in memory and the disk may differ. And a failed sync must never be repeated, because the
    /// kernel forgets which pages were not written.
    fn latch<T>(&mut self, result: Result<T, WalError>) -> Result<T, WalError> {
        if let Err(error) = &result {
            assert!(error.is_fatal(), "only fatal errors come from the disk");
            self.failed = Some(error.clone());
        }
        result
    }

    fn note_durable(&mut self) {
        self.durable = Durable { last: self.state.last, hard_state: self.state.hard_state.clone() };
    }
}

impl WalOptions {
    fn check(&self) {
        assert!(self.segment_bytes.is_multiple_of(PAGE_BYTES), "a segment is made of pages");
        assert!(
            (SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&self.segment_bytes),
            "the size of a segment is within its limits"
        );
    }
}
