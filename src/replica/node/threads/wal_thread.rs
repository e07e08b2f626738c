//! The WAL thread owns the files of the Raft log (not SQLite's `-wal` file). It serves the raft
//! thread's requests, with one sync for all that wait. It reports what is durable as (term, index),
//! so that a late report never counts for entries that have replaced others.
//!
//! It never decides anything. A failed write or sync ends the process: the kernel may already have
//! dropped the pages, and a second sync would report success although they are lost.

use super::early_apply::Gate;
use super::inbox::{Inbox, InboxSender, Quiet};
use super::raft_thread::RaftInput;
use super::spawn::{stop_for_full_disk, stop_process};
use crate::node::history::log_read::{LogPiece, LogReadDone, LogReadError};
use crate::node::space::Space;
use crate::node::space::log_files::record_bytes;
use ferrolite_base::sys::clock;
use ferrolite_base::telemetry::metrics;
use raft::wal::{Batch, Wal, WalError};
use raft::{Append, Entry, Index, LogId, LogRange, LogRead};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The capacity of the inbox. The raft thread sends one append per round, and so rarely fills it
/// during one sync.
pub const WAL_INBOX_MAX: usize = 256;

/// How much of the log one read brings into memory, in bytes of payload.
pub const READ_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The limit of one read for the archive (continuous backups). It is small, because appends wait.
const ARCHIVE_READ_BYTES_MAX: u64 = 256 * 1024;

/// The size of the log on disk, apart from entries that the database does not hold durably yet. A
/// follower that needs older entries gets a snapshot of the database, which is quicker.
pub const LOG_BYTES_KEPT: u64 = 64 * 1024 * 1024;

/// The log is kept for continuous backups up to this size. If their destination cannot be reached
/// for longer, the oldest entries are dropped, and the backups begin again with a snapshot of the
/// database.
pub const ARCHIVE_LOG_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// After this long without an input the log is idle.
const IDLE_TIME: Duration = Duration::from_secs(1);
/// The least time between two durability marks (see `idle`). A mark after each write would triple
/// the disk traffic of a node that writes every few seconds.
const MARK_INTERVAL: Duration = Duration::from_secs(30);

pub enum WalInput {
    /// Write and sync; completed by `RaftInput::Durable` with the same sequence number.
    Append(Append),
    /// Read a non-empty prefix of the range for the applier; completed by `RaftInput::Entries`.
    Read(LogRange),
    /// Read entries for a peer; completed by `RaftInput::PeerEntries`.
    ReadForPeer(LogRead),
    /// Read applied entries, as for continuous backups; completed by the callback.
    ReadForArchive(LogRange, LogReadDone),
    /// Drop whole segments up to `kept_from`. While the log is larger than `bytes_kept`, also drop
    /// those up to `needless`. Entries after `archived` are kept even then, as long as the log is
    /// not larger than `ARCHIVE_LOG_BYTES_MAX`.
    Purge { kept_from: Index, needless: Index, archived: Index, bytes_kept: u64 },
    /// Finish what came before, then end.
    Stop,
}

/// What is written and not synced yet.
pub(crate) struct Unsynced {
    /// The sequence number and the last entry of the last append.
    last: Option<(u64, LogId)>,
    entries: u64,
    /// What that takes on the disk at most.
    bytes: u64,
    began: Instant,
    /// `Stop` has arrived, so the thread ends after this sync.
    pub is_last: bool,
}

#[cfg(test)]
impl Unsynced {
    pub(crate) fn needs_sync(&self) -> bool {
        self.last.is_some()
    }
}

/// The last large entry, for as long as another thread has it. The applier, peers, the archive and
/// edge replicas ask for it at about the same time, and a small node has room for only one copy.
#[derive(Default)]
pub(crate) struct LargeEntry(Option<Entry>);

impl LargeEntry {
    const RELEASE_INTERVAL: Duration = Duration::from_millis(100);

    fn note(&mut self, entries: &[Entry]) {
        if let Some(entry) = entries.iter().rfind(|it| it.payload.len() as u64 > READ_BYTES_MAX) {
            self.0 = Some(entry.clone());
        }
    }

    fn release_if_unused(&mut self) {
        self.0.take_if(|entry| Arc::strong_count(&entry.payload) == 1);
    }

    /// Reads from the log, unless the range begins with this entry.
    fn read(&mut self, wal: &mut Wal, range: LogRange, bytes_max: u64) -> Vec<Entry> {
        if let Some(entry) = self.0.as_ref().filter(|entry| entry.id.index == range.first) {
            return vec![entry.clone()];
        }
        self.release_if_unused();
        let entries =
            wal.read(range.first..range.last.next(), bytes_max).unwrap_or_else(unreadable);
        self.note(&entries);
        entries
    }
}

pub struct WalThread {
    pub wal: Wal,
    pub inbox: Inbox<WalInput>,
    pub raft_tx: InboxSender<RaftInput>,
}

impl WalThread {
    /// Runs until the node stops. Each sync opens `gate`, where the applier may wait to commit.
    pub(crate) fn serve(mut self, gate: &Gate, space: &Space) {
        space.tidy_log(&mut self.wal).unwrap_or_else(unwritable);
        let mut next_mark = Instant::now();
        let mut large = LargeEntry::default();
        loop {
            large.release_if_unused();
            let deadline = match large.0 {
                Some(_) => Instant::now() + LargeEntry::RELEASE_INTERVAL,
                None => next_mark.max(Instant::now() + IDLE_TIME),
            };
            let first = match self.inbox.recv_deadline(deadline) {
                Ok(input) => input,
                Err(Quiet::Timeout) if large.0.is_some() => continue,
                Err(Quiet::Timeout) => {
                    self.idle(space);
                    next_mark = Instant::now() + MARK_INTERVAL;
                    match self.inbox.recv() {
                        Some(input) => input,
                        None => break,
                    }
                }
                Err(Quiet::Disconnected) => break,
            };
            let written = self.write(first, &mut large);
            // Before the report of the sync, after which the raft thread counts on these figures.
            space.tidy_log(&mut self.wal).unwrap_or_else(unwritable);
            space.settle_log(written.bytes);
            self.sync(&written, gate);
            if written.is_last {
                break;
            }
        }
        self.close();
    }

    /// Handles `first` and everything else that waits, so that all of it shares one sync.
    pub(crate) fn write(&mut self, first: WalInput, large: &mut LargeEntry) -> Unsynced {
        let mut written =
            Unsynced { last: None, entries: 0, bytes: 0, began: clock::now(), is_last: false };
        let mut next = Some(first);
        while let Some(input) = next {
            match input {
                WalInput::Append(append) => {
                    debug_assert!(
                        written.last.is_none_or(|(seq, _)| seq < append.seq),
                        "the report of a sync covers all earlier appends"
                    );
                    written.last = Some((append.seq, append.last));
                    written.entries += append.entries.len() as u64;
                    let records = append.entries.iter().map(|it| record_bytes(&it.payload));
                    // The last page is written again.
                    written.bytes += records.sum::<u64>() + 4096;
                    self.append(&append).unwrap_or_else(unwritable);
                    if append.truncate_after.is_some() || append.reset_to.is_some() {
                        large.0 = None;
                    }
                    large.note(&append.entries);
                }
                WalInput::Read(range) => self.read(range, large),
                WalInput::ReadForPeer(read) => self.read_for_peer(read, large),
                WalInput::ReadForArchive(range, done) => done(self.read_for_archive(range, large)),
                WalInput::Purge { kept_from, needless, archived, bytes_kept } => {
                    self.purge(kept_from, needless, archived, bytes_kept)
                }
                WalInput::Stop => return Unsynced { is_last: true, ..written },
            }
            next = self.inbox.try_recv();
        }
        written
    }

    /// Does work that nobody waits for: it creates the file of the next segment, and writes a mark.
    /// With the mark, the next start can distinguish damage in the last batch from a torn write.
    pub(crate) fn idle(&mut self, space: &Space) {
        let mut done = self.wal.mark_durable();
        if done.is_ok() && space.has_room_for_spare() {
            done = self.wal.prepare_spare().map(drop);
        }
        done.and_then(|()| space.tidy_log(&mut self.wal)).unwrap_or_else(unwritable);
    }

    fn append(&mut self, append: &Append) -> Result<(), WalError> {
        let mut hard_state = append.hard_state.as_ref();
        if let Some(base) = append.reset_to {
            // The database holds all that, and a full disk may need its space for the new segment.
            self.wal.purge_to(base.index)?;
            // Term and vote first: a log must never hold an entry of a term that the hard state has
            // not reached.
            self.wal.append(&Batch { hard_state: hard_state.take(), ..Batch::default() })?;
            self.wal.reset_to(base)?;
        }
        self.wal.append(&Batch {
            truncate_after: append.truncate_after,
            entries: &append.entries,
            hard_state,
        })
    }

    pub(crate) fn sync(&mut self, written: &Unsynced, gate: &Gate) {
        let Some((seq, last)) = written.last else { return };
        match self.wal.sync() {
            Ok(durable) => assert_eq!(durable.last, last, "the log holds what the replica gave it"),
            Err(error) => stop("the raft log cannot be made durable", &error),
        }
        let durable = RaftInput::Durable { seq, last, log_bytes: self.wal.segments_bytes() };
        // The report comes first. So the raft thread knows of the commit before any read that
        // follows the response to the write.
        let _ = self.raft_tx.send_before(durable, || gate.synced(seq));
        metrics::LOG_SYNC.took(clock::since(written.began));
        metrics::LOG_ENTRIES.record(written.entries);
    }

    fn read(&mut self, range: LogRange, large: &mut LargeEntry) {
        let entries = large.read(&mut self.wal, range, READ_BYTES_MAX);
        self.report(RaftInput::Entries(entries));
    }

    fn read_for_peer(
        &mut self,
        LogRead { peer, range, bytes_max }: LogRead,
        large: &mut LargeEntry,
    ) {
        // An empty list says that the entries were dropped meanwhile.
        let entries = match range.first > self.wal.first().index {
            true => large.read(&mut self.wal, range, bytes_max.min(READ_BYTES_MAX)),
            false => Vec::new(),
        };
        self.report(RaftInput::PeerEntries { peer, entries });
    }

    fn read_for_archive(
        &mut self,
        range: LogRange,
        large: &mut LargeEntry,
    ) -> Result<LogPiece, LogReadError> {
        let first = self.wal.first();
        if range.first <= first.index {
            return Err(LogReadError::Dropped(first));
        }
        let before = self.wal.id_at(Index(range.first.0 - 1)).unwrap_or_else(unreadable);
        let entries = large.read(&mut self.wal, range, ARCHIVE_READ_BYTES_MAX);
        debug_assert!(
            entries.last().is_none_or(|it| it.id.index <= range.last),
            "no entry beyond the applied range leaves the node"
        );
        match before {
            Some(before) if !entries.is_empty() => Ok(LogPiece { before, entries }),
            // A snapshot was just installed, and the log is about to be reset to its end.
            _ => Err(LogReadError::Dropped(first)),
        }
    }

    fn purge(&mut self, kept_from: Index, needless: Index, archived: Index, bytes_kept: u64) {
        let droppable = self.wal.first().index.max(kept_from).max(needless);
        let purged = self
            .wal
            .purge_to(kept_from.min(archived))
            .and_then(|()| self.wal.purge_beyond(bytes_kept, needless.min(archived)))
            .and_then(|()| self.wal.purge_beyond(ARCHIVE_LOG_BYTES_MAX, needless));
        if let Err(error) = purged {
            stop("old raft log segments cannot be dropped", &error);
        }
        debug_assert!(self.wal.first().index <= droppable, "the log keeps what is still needed");
        self.report(RaftInput::Purged {
            purged_to: self.wal.first(),
            log_bytes: self.wal.segments_bytes(),
        });
    }

    /// The raft thread is gone only when the node stops; then nobody waits for a report.
    fn report(&self, input: RaftInput) {
        let _ = self.raft_tx.send(input);
    }

    pub(crate) fn close(self) {
        if let Err(error) = self.wal.close() {
            stop("the raft log cannot be closed", &error);
        }
    }
}

fn stop(what: &str, error: &WalError) -> ! {
    match error {
        WalError::DiskFull { .. } => stop_for_full_disk(what, error),
        _ => stop_process(what, error),
    }
}

fn unreadable<T>(error: WalError) -> T {
    stop("the raft log cannot be read", &error)
}

fn unwritable(error: WalError) {
    stop("the raft log cannot be written", &error)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::threads::inbox::inbox;
    use raft::wal::WalOptions;
    use raft::{ClusterId, EntryKind, HardState, Term};

    #[test]
    fn a_large_entry_is_shared_until_another_replaces_it() {
        let options = WalOptions::new(Some(ClusterId(7)), 1);
        let (wal, _) = Wal::open(Arc::new(raft::disk::SimDisk::new()), &options).unwrap();
        let mut thread = WalThread { wal, inbox: inbox(1).1, raft_tx: inbox(1).0 };
        let mut large = LargeEntry::default();
        for (seq, bytes, truncate_after) in [(1, 5 << 20, None), (2, 1, Some(Index(0)))] {
            let id = LogId { term: Term(seq), index: Index(1) };
            let entry = Entry { id, kind: EntryKind::Command, payload: vec![0; bytes].into() };
            let hard_state = Some(HardState { term: id.term, voted_for: None });
            let entries = vec![entry.clone()];
            let append =
                Append { seq, hard_state, reset_to: None, truncate_after, entries, last: id };
            thread.write(WalInput::Append(append), &mut large);
            let read = large.read(&mut thread.wal, LogRange { first: id.index, last: id.index }, 1);
            assert_eq!(read[0].id, id);
            assert_eq!(Arc::ptr_eq(&read[0].payload, &entry.payload), seq == 1);
        }
    }
}
