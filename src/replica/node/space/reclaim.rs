//! Gives disk space back, by the clock: [`Space::poll`] measures the disks, and asks the owners of
//! caches and loans to drop them. That needs no entry, no leader and no free space. Thread `disk`.
//!
//! | what | class | who drops it |
//! |---|---|---|
//! | applied log that is archived, spare segments | cache | the raft thread, after the applier's sync |
//! | the `-wal` file, preallocation | cache | the applier |
//! | an abandoned incoming snapshot | cache | this thread (`snapshot_in`) |
//! | free pages of the database | cache, only on demand | the applier (`sql::space::holes`) |
//! | scratch files of jobs | loan | their owners (`sys::machine::loans`) |
//! | log for the receivers of snapshots | loan | the raft thread |
//! | unarchived log | loan | the raft thread, as the last step (`unarchived`) |

use super::restart::RESTART_FREES_LOG;
use super::room::{Deficit, Room};
use super::unarchived::{Need, Patience};
use super::{Disk, DiskState, Space};
use crate::node::state::shared::SharedState;
use ferrolite_base::sys::machine::loans;
use ferrolite_sql::{DiskSpace, Fatal, FileSpace, Readers, Writer};
use parking_lot::Mutex;
use raft::wal::SPARES_MAX;
use raft::{Index, Term};
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

/// Whoever waits for space asks again within this time.
const DEMAND_TIME: Duration = Duration::from_millis(1200);

/// Writes wait for holes, so these are punched in portions.
const PUNCHED_BYTES_MAX: u64 = 256 << 20;

/// Free space that something waits for.
#[derive(Default)]
struct Demand(Mutex<Option<(u64, Instant)>>);

impl Demand {
    /// False: so much was asked for already.
    fn raise(&self, bytes: u64) -> bool {
        let before = self.bytes();
        if bytes >= before {
            *self.0.lock() = Some((bytes, Instant::now()));
        }
        bytes > before
    }

    fn bytes(&self) -> u64 {
        self.0.lock().filter(|(_, at)| at.elapsed() < DEMAND_TIME).map_or(0, |(bytes, _)| bytes)
    }
}

/// What the thread `disk` and the other threads ask of each other.
#[derive(Default)]
pub(in crate::node) struct Reclaim {
    /// For a write that can still be refused. It may be a runaway, so it gets only the caches.
    of_caches: Demand,
    of_database: Demand,
    of_log: Demand,
    /// What the caches and loans on the log's disk had at the last poll.
    pub(super) for_log: AtomicU64,
    /// The first entry that the receivers of snapshots need; 0: there are none.
    pub needed_from: AtomicU64,
    /// The log may be dropped up to here, as soon as the database is durable.
    pub drop_to: AtomicU64,
    /// Holes should be punched until so many bytes are free.
    punch_to: AtomicU64,
    /// The applied index at the last count of the free pages; 0: they are not counted.
    counted_at: AtomicU64,
    pub is_for_raft: AtomicBool,
    pub is_for_applier: AtomicBool,
    pub wakes_applier: AtomicBool,
    /// The loans other than log at the last poll.
    lent: AtomicU64,
    patience: Mutex<(Patience, Option<Term>)>,
}

impl Reclaim {
    /// Whether something waits for space, so that even a short `-wal` file must go.
    pub fn is_awaited(&self) -> bool {
        self.of_caches.bytes() + self.of_database.bytes() + self.of_log.bytes() > 0
    }

    /// Punches the holes that the thread `disk` has asked for. Call it between transactions.
    pub fn punch(&self, state: &SharedState, writer: &mut Writer) -> Result<(), Fatal> {
        let goal = self.punch_to.swap(0, AcqRel);
        if goal == 0 || state.damage.is_proven() {
            return Ok(());
        }
        // With some more, so that a job which grows does not ask for each megabyte.
        writer.punch_holes(goal + state.space.disk.min_bytes / 8, PUNCHED_BYTES_MAX)
    }
}

/// The sealed segments that hold only applied entries, oldest first.
struct AppliedLog {
    segments: Vec<(Index, u64)>,
    /// The bytes of the first segments that are a cache, and of those that are archived.
    cache_bytes: u64,
    archived_bytes: u64,
    bytes: u64,
}

impl AppliedLog {
    fn new(segments: Vec<(Index, u64)>, archived: Index, needless: Index) -> AppliedLog {
        let upto = |index| segments.iter().take_while(|it| it.0 <= index).map(|it| it.1).sum();
        let (cache_bytes, archived_bytes) = (upto(archived.min(needless)), upto(archived));
        AppliedLog { cache_bytes, archived_bytes, bytes: upto(Index(u64::MAX)), segments }
    }

    /// The last entry of the oldest segments that have so many bytes together.
    fn covering(&self, bytes: u64) -> Index {
        let mut left = bytes;
        let is_needed = |it: &&(Index, u64)| {
            let is_needed = left > 0;
            left = left.saturating_sub(it.1);
            is_needed
        };
        self.segments.iter().take_while(is_needed).last().map_or(Index(0), |it| it.0)
    }
}

/// What one poll has measured.
struct Survey {
    data: Room,
    /// The same as `data`, unless the log has a disk of its own.
    log_disk: Room,
    log: AppliedLog,
    /// The loans other than log.
    lent: u64,
    /// See [`Space::declined`].
    declined: u64,
}

impl Space {
    /// A write that can still be refused waits for all the caches.
    pub(in crate::node) fn want_caches(&self) {
        self.want(&self.reclaim.of_caches, u64::MAX);
    }

    /// A committed write or a snapshot waits until so many bytes are free.
    pub(in crate::node) fn want_for_database(&self, bytes: u64) {
        self.want(&self.reclaim.of_database, bytes);
    }

    pub(super) fn want_for_log(&self, bytes: u64) {
        self.want(&self.reclaim.of_log, bytes);
    }

    fn want(&self, demand: &Demand, bytes: u64) {
        if self.room().is_some() && demand.raise(bytes) {
            self.poll_soon();
        }
    }

    /// The space on the database's disk that a snapshot up to `last` can take from the log.
    pub(super) fn log_bytes_upto(&self, last: Index) -> u64 {
        let sealed = self.log.sealed.lock();
        self.if_shared(sealed.iter().filter(|it| it.0 <= last).map(|it| it.1).sum())
    }

    /// Measures the disks, sets the level, and has dropped what must go.
    pub(crate) fn poll(&self, state: &SharedState, readers: &Readers) -> DiskState {
        let Some(survey) = self.survey(state, readers) else { return self.level() };
        let level = self.publish_level(&survey);
        let Reclaim { of_caches, of_database, of_log, .. } = &self.reclaim;
        let for_log = of_log.bytes().max(survey.declined);
        let for_data = of_database.bytes().max(self.if_shared(for_log));
        self.room().inspect(|room| room.note_demand(for_data));
        let for_loans = loans::offer_holes(survey.data.punchable);
        let holes = survey.data.goal_of_holes(&self.disk, for_data).max(for_loans);
        self.reclaim.punch_to.fetch_max(holes, AcqRel);
        let mut data = survey.data.deficit(&self.disk, level, for_data);
        data.of_caches = data.of_caches.max(of_caches.bytes());
        let log = match &self.own_log_disk {
            Some(disk) => survey.log_disk.deficit(disk, level, for_log),
            None => data,
        };
        // Uploads free the unarchived log, so no job fails for it as long as they get on.
        let unarchived = survey.log.bytes - survey.log.archived_bytes;
        let gives_up = self.outwaits_uploads(state, unarchived, log);
        let uploading = if gives_up { 0 } else { self.if_shared(unarchived) };
        loans::recall(data.of_loans.saturating_sub(uploading));
        let log =
            Deficit { of_loans: log.of_loans.saturating_sub(self.if_shared(survey.lent)), ..log };
        // The last one lets votes and deletes into the log of a full disk.
        let spares = if log.of_caches == 0 { SPARES_MAX } else { 1 };
        self.ask_owners(
            state,
            self.log_to_drop(&survey, log, gives_up),
            spares,
            data.of_caches > 0,
        );
        level
    }

    /// These bytes of the log, if it shares the disk of the database.
    fn if_shared(&self, bytes: u64) -> u64 {
        if self.own_log_disk.is_none() { bytes } else { 0 }
    }

    /// Measures the disks, and tells those who take space how much the caches have.
    fn survey(&self, state: &SharedState, readers: &Readers) -> Option<Survey> {
        let disk_space = self.room().filter(|_| self.disk.free_bytes().is_some())?;
        disk_space.probe_quota();
        // The log is measured first. If a purge comes in between, no loan is recalled in vain.
        let log = self.applied_log(state);
        let declined = self.review_decline();
        disk_space.note_log(self.if_shared(log.cache_bytes), self.if_shared(declined) > 0);
        let lent = loans::lent_bytes();
        if lent < self.reclaim.lent.swap(lent, Relaxed) && self.level() >= DiskState::Low {
            disk_space.settle();
        }
        let free = disk_space.free();
        let file = self.file_space(state, readers, disk_space, free);
        let cached = disk_space.spare_without_holes().saturating_sub(free);
        let lent_log = log.bytes - log.cache_bytes;
        let data = Room {
            free: free.saturating_sub(file.owed),
            cached,
            held: disk_space.held_wal_bytes(),
            lent: lent + self.if_shared(lent_log),
            reusable: file.reusable,
            punchable: disk_space.free_pages.punchable(),
        };
        let of_own = |disk: &Disk| {
            let free = disk.free_bytes().unwrap_or(u64::MAX / 2);
            Room { free, cached: log.cache_bytes, lent: lent_log, ..Room::default() }
        };
        let log_disk = self.own_log_disk.as_ref().map_or(data, of_own);
        // Otherwise log that waits for its upload could keep every large request out for good.
        loans::set_cached(cached + data.held + self.if_shared(lent_log));
        self.reclaim.for_log.store(log_disk.cached + log_disk.punchable + log_disk.lent, Release);
        let may_go = log.bytes > 0 || self.is_installing.load(Acquire);
        RESTART_FREES_LOG.store(may_go && log_disk.free < self.log_disk().min_bytes / 8, Release);
        Some(Survey { data, log_disk, log, lent, declined })
    }

    /// Counts the free pages, unless the disk has room for any job without them.
    fn file_space(
        &self,
        state: &SharedState,
        readers: &Readers,
        disk_space: &DiskSpace,
        free: u64,
    ) -> FileSpace {
        if state.damage.is_proven() {
            disk_space.free_pages.note_blocked();
        }
        let counted_at = &self.reclaim.counted_at;
        let applied = state.applier.applied.get().0;
        let free = free.saturating_sub(disk_space.wal_bytes());
        if free < self.disk.ample_bytes() {
            return readers.file_space().unwrap_or_default();
        } else if free - self.disk.ample_bytes() >= 3 * disk_space.database_bytes() {
            counted_at.store(0, Relaxed);
            disk_space.free_pages.note(0, 0);
        } else if counted_at.load(Relaxed) != applied && readers.file_space().is_ok() {
            counted_at.store(applied, Relaxed);
        }
        FileSpace::default()
    }

    /// The last entry of the segments that must go.
    fn log_to_drop(&self, survey: &Survey, deficit: Deficit, with_unarchived: bool) -> Index {
        let log = &survey.log;
        let most = if with_unarchived { log.bytes } else { log.archived_bytes };
        if deficit.of_loans > 0 {
            let bytes = most.min(log.cache_bytes + deficit.of_loans);
            if bytes > log.archived_bytes {
                self.unarchived.dropped_to.fetch_max(log.covering(bytes).0, AcqRel);
            }
            return log.covering(bytes);
        }
        // One sealed segment stays for followers that lag a moment, unless the node is in need.
        let is_in_need =
            self.reclaim.is_awaited() || survey.log_disk.free < self.log_disk().enough_bytes();
        let stays = if is_in_need { 0 } else { self.log.segment_bytes.load(Acquire) };
        log.covering(deficit.of_caches.min(log.cache_bytes).min(log.bytes.saturating_sub(stays)))
    }

    fn applied_log(&self, state: &SharedState) -> AppliedLog {
        let durable = Index(state.raft.status.lock().last_snapshot_index);
        // A damaged database cannot be synced, and a placeholder is durable but not published.
        let applied = if state.damage.is_halted() {
            durable
        } else {
            durable.max(state.applier.applied.get())
        };
        let sealed =
            self.log.sealed.lock().iter().copied().take_while(|it| it.0 <= applied).collect();
        let is_archived =
            state.archive_needs_from.load(Acquire) > 0 && !state.copy.quarantine.is_vacated();
        let archived = if is_archived { self.unarchived.archived() } else { applied };
        let needless = Index(self.reclaim.needed_from.load(Acquire).wrapping_sub(1));
        AppliedLog::new(sealed, archived, needless)
    }

    /// Whether the node has waited long enough for the upload of its unarchived log.
    fn outwaits_uploads(&self, state: &SharedState, bytes: u64, deficit: Deficit) -> bool {
        let need = match deficit {
            _ if deficit.of_caches == 0 || bytes == 0 => Need::None,
            Deficit { of_loans: lack @ 1.., is_blocking: true, .. } => Need::Now(lack),
            _ => Need::Soon,
        };
        *self.unarchived.held.lock() = (bytes, need != Need::None);
        let led_term =
            state.raft.leader.lock().is_some().then(|| Term(state.raft.term.load(Acquire)));
        let (patience, term) = &mut *self.reclaim.patience.lock();
        if led_term.is_some() && std::mem::replace(term, led_term) != led_term {
            // The uploads of a new leader get their full time.
            *patience = Patience::default();
        }
        patience.has_ended(Instant::now(), *self.unarchived.progress.lock(), need)
            || self.unarchived.has_gap()
    }

    pub(crate) fn ask_owners(
        &self,
        state: &SharedState,
        drop_to: Index,
        spares: usize,
        is_pressed: bool,
    ) {
        let Space { log, reclaim, .. } = self;
        log.spares_kept.store(spares, Release);
        reclaim.drop_to.store(drop_to.0, Release);
        let has_spares =
            log.spare_bytes.load(Acquire) > spares as u64 * log.segment_bytes.load(Acquire);
        let truncates = self.room().is_some_and(|room| {
            room.has_freed_much() || is_pressed && (reclaim.is_awaited() || room.wants_truncation())
        });
        let is_for_applier = truncates
            || reclaim.punch_to.load(Acquire) > 0
            || drop_to.0 > state.raft.status.lock().last_snapshot_index;
        // The raft thread wakes the applier, once for each request.
        let wakes = is_for_applier && !reclaim.is_for_applier.swap(true, AcqRel);
        reclaim.wakes_applier.fetch_or(wakes, AcqRel);
        if wakes || drop_to > Index(0) || has_spares {
            reclaim.is_for_raft.store(true, Release);
            state.applying.wake_raft.get().inspect(|wake| wake(()));
        }
    }

    fn publish_level(&self, survey: &Survey) -> DiskState {
        let (data, log) = (survey.data, survey.log_disk);
        let mut log_level = self.log_level.lock();
        let of_log = |disk| (log.level(disk, log_level.unwrap_or_default().0), log.free);
        *log_level = self.own_log_disk.as_ref().map(of_log);
        let level = match survey.declined {
            0 => data.level(&self.disk, self.level()),
            _ => DiskState::Full,
        };
        let level = level.max(log_level.unwrap_or_default().0);
        self.free_bytes.store(data.free, Relaxed);
        self.level.store(level as u8, Relaxed);
        level
    }

    /// The free bytes that the entries need which this follower has declined; 0: it has them now.
    fn review_decline(&self) -> u64 {
        let fits = |needed| self.log_disk().free_bytes() >= Some(needed);
        let review = |needed| fits(needed).then_some(0);
        self.declined.try_update(AcqRel, Acquire, review).map_or_else(|needed| needed, |_| 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_a_cache_up_to_what_is_archived_and_no_receiver_needs() {
        let segments = vec![(Index(10), 4), (Index(20), 30), (Index(30), 4)];
        let log = AppliedLog::new(segments, Index(29), Index(19));
        assert_eq!((log.cache_bytes, log.archived_bytes, log.bytes), (4, 34, 38));
        assert_eq!(
            [0, 1, 4, 5, 34, 99].map(|bytes| log.covering(bytes).0),
            [0, 10, 10, 20, 20, 30]
        );
    }
}
