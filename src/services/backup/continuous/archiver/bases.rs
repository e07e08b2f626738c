//! The leader makes base backups, sends them, and tests them. The thread `archive`
//! decides and sends. Base backups and restore tests have threads of their own, so that the log
//! goes on.

use super::segments::SmallSegments;
use super::states::Chain;
use super::{ArchiveState, Archiver, Position, RETRY_MIN};
use crate::backup::age;
use crate::backup::continuous::base::{self, BaseSnapshot, Next, PART_BYTES, Sending};
use crate::backup::continuous::name::{BaseName, SegmentName};
use crate::backup::continuous::timeline;
use crate::backup::destination::RestoreError;
use crate::backup::error::BackupError;
use crate::backup::history::{self, LogPoint};
use crate::backup::lineage;
use crate::backup::restore_test::{Depth, RestoreTest};
use crate::backup::room::Room;
use crate::backup::schedule::{Wait, backoff};
use crate::backup::task;
use crate::backup::write_once::stored_bytes;
use crossbeam_channel::{Receiver, TryRecvError};
use ferrolite_base::telemetry::vars::archive as counters;
use ferrolite_replica::node::history::epoch::Epoch;
use ferrolite_replica::node::threads::applier_thread::now_us;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The first and the longest pause after a base backup could not be made or tested.
const BASE_RETRY_MIN: Duration = Duration::from_secs(5);
const BASE_RETRY_MAX: Duration = Duration::from_secs(300);
/// A new base backup is due when this much of the log was sent since the last one, and
/// more than twice its size. A restore would take too long otherwise.
const LOG_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// After so many failures of the destination in a row, no snapshot waits for it any longer.
const HOLDING_FAILURES_MAX: u32 = 5;

pub(super) enum BaseWork {
    None,
    /// The thread `archive-base` reads the snapshot, and this one sends what it hands over.
    Sending(Box<Sending>),
    /// The thread `archive-test` tests the newest base.
    Testing(Receiver<Result<Depth, RestoreError>>),
}

impl Archiver {
    /// Takes one step with a base, if one is under way or due. Returns whether there may be more to
    /// do at once.
    pub(super) fn work_on_base(&mut self, state: &mut ArchiveState) -> Result<bool, BackupError> {
        match std::mem::replace(&mut state.work, BaseWork::None) {
            BaseWork::None => self.begin_work(state),
            BaseWork::Sending(mut sending) => {
                let next = sending.poll();
                let done = match next {
                    Ok(Next::Wait) => Ok(()),
                    Ok(Next::Part) => {
                        state.base_problem.take_if(|_| !sending.holds_up_snapshot());
                        self.send_part(&mut sending)
                    }
                    Ok(Next::Description) => match self.complete_base(state, &sending) {
                        Ok(()) => return Ok(true),
                        failed => failed,
                    },
                    Err(error) => {
                        state.fail_base(&sending, &error);
                        return Ok(false);
                    }
                };
                state.work = BaseWork::Sending(sending);
                done.map(|()| !matches!(next, Ok(Next::Wait)))
            }
            testing @ BaseWork::Testing(_) => {
                state.work = testing;
                self.work_on_test(state).map(|()| false)
            }
        }
    }

    /// Begins or ends a restore test. That needs no upload, and retention may wait for it.
    pub(super) fn work_on_test(&mut self, state: &mut ArchiveState) -> Result<(), BackupError> {
        match &state.work {
            BaseWork::None if let Some(name) = state.due_test() => {
                let destination = self.archive.destination.clone();
                let room = Room::of_node(&self.node, &self.dir);
                let test = move || base::test_on_node(&destination, &name, &room);
                state.work = BaseWork::Testing(task::spawn_in_background("archive-test", test)?);
            }
            BaseWork::Testing(tested_rx) => {
                let tested = match tested_rx.try_recv() {
                    Ok(tested) => tested,
                    Err(TryRecvError::Empty) => return Ok(()),
                    Err(_) => Err(RestoreError::Failed("the restore test was interrupted".into())),
                };
                state.work = BaseWork::None;
                self.end_restore_test(state, tested);
            }
            _ => {}
        }
        Ok(())
    }

    /// While the destination fails, the `-wal` file must not grow for a base that waits for it.
    pub(super) fn release_snapshot(&self, state: &mut ArchiveState) {
        if self.failures >= HOLDING_FAILURES_MAX
            && matches!(&state.work, BaseWork::Sending(it) if it.holds_up_snapshot())
            && let BaseWork::Sending(sending) = std::mem::replace(&mut state.work, BaseWork::None)
        {
            let why = BackupError::Failed("the destination does not take its parts".into());
            state.fail_base(&sending, &why);
            // That would wear the disk at each attempt.
            state.may_stage = false;
        }
    }

    /// Begins a base or a restore test, if one is due. A restore test comes before a base that only
    /// renews a usable one. Otherwise, where bases take longer than their interval, none would ever
    /// be tested, and so no old one deleted.
    fn begin_work(&mut self, state: &mut ArchiveState) -> Result<bool, BackupError> {
        let now = Instant::now();
        let restore_test = state.due_test();
        let fingerprint = self.history.now().digest();
        let last_repair = &self.node.shared().last_repair;
        // A restore should not depend on the results of an older SQLite.
        let sqlite_since = self.node.shared().upgrade.sqlite_since.load(Ordering::Acquire);
        let usable = state.bases.last().filter(|base| {
            !state.chain.is_broken()
                && base.rules == fingerprint
                && base.applied.index.0 >= sqlite_since
                && !last_repair.outdates(base.applied.index)
        });
        let is_due =
            usable.is_none_or(|base| restore_test.is_none() && self.is_outdated(base, state));
        if is_due && now >= state.next_base {
            state.next_base = now + RETRY_MIN;
            return self.begin_base(state);
        }
        self.work_on_test(state).map(|()| false)
    }

    fn is_outdated(&self, newest: &BaseName, state: &ArchiveState) -> bool {
        let changed = self.node.shared().applier.changed_index.load(Ordering::Acquire);
        let is_old = state.base_wait.left().is_zero();
        let is_far =
            state.base_bytes.is_some_and(|bytes| state.log_bytes > LOG_BYTES_MIN.max(2 * bytes));
        changed > newest.applied.index.0 && (is_old || is_far)
    }

    fn begin_base(&self, state: &mut ArchiveState) -> Result<bool, BackupError> {
        let node = &self.node;
        let snapshot = node.open_snapshot().map_err(BackupError::other)?;
        let begun = BaseSnapshot::begin(snapshot, self.history.now(), state.last_base.as_ref())?;
        let Some(mut base) = begun else { return Ok(false) };
        let BaseName { applied, time_us, .. } = base.name;
        let hash = history::own_point(node, applied.index).and_then(|point| point.hash);
        base.entry = hash;
        base.writer = Some(history::writer(node, &self.dir));
        if state.position.is_none() {
            let position = Position { log_chain: applied.index, last: applied, hash, time_us };
            state.position = Some(position);
            self.note_archived(position, position);
        }
        let room = state.may_stage.then(|| Room::of_node(node, &self.dir));
        let (sending, work) = base.split(room, self.archive.settings.keys.clone());
        task::spawn_in_background("archive-base", work)?;
        state.begun.lock().insert(sending.name.id);
        state.work = BaseWork::Sending(Box::new(sending));
        Ok(false)
    }

    fn send_part(&mut self, sending: &mut Sending) -> Result<(), BackupError> {
        if sending.is_untouched() {
            // The destination may have been emptied, or marked by another cluster.
            self.admitted = None;
            self.admit()?;
        }
        let name = sending.part_name();
        // Parts shrink after a failure, but one that has arrived nevertheless may be locked.
        let stored = || self.calls.report.watched(|| stored_bytes(&*self.calls.storage, &name));
        let stored = sending.is_retry.then(stored).flatten();
        let stored = stored.filter(|it| (1..=PART_BYTES as u64).contains(it));
        let part = sending.part(stored.unwrap_or(self.calls.batch_size.bytes() as u64))?;
        sending.is_retry = true;
        self.calls.put(&name, &part)?;
        sending.sent(&part);
        Ok(())
    }

    fn complete_base(
        &mut self,
        state: &mut ArchiveState,
        sending: &Sending,
    ) -> Result<(), BackupError> {
        let description = sending.description();
        // The next leader goes on after the newest base. So nothing before it may be missing.
        self.send_log(state)?;
        self.send_rival(&sending.name)?;
        let is_pending = self.send_timeline(&sending.name)?;
        self.calls.put(&sending.name.text(), &description.encode())?;
        if is_pending {
            self.send_timeline(&sending.name)?;
        }
        counters::NUM_BASES.add(1);
        let applied = sending.name.applied;
        log::info!(
            target: "archive",
            "a base backup up to {applied} is at {} ({} bytes)", self.calls.report.destination, description.bytes()
        );
        state.bases.push(sending.name.clone());
        state.last_base = Some(sending.name.clone());
        state.base_problem = None;
        state.may_stage = true;
        state.base_wait = Wait::new(self.time_to_next_base(&sending.name));
        state
            .maintenance
            .segments
            .retain(|name, _| SegmentName::parse(name).is_some_and(|it| it.last > applied));
        state.chain = Chain::after_base(state.position.is_some());
        state.base_bytes = Some(description.bytes());
        state.log_bytes = 0;
        if let Some(position) = &mut state.position {
            position.log_chain = applied.index;
            state.small = SmallSegments::default();
        }
        if self.archive.settings.verify {
            state.untested = Some(sending.name.clone());
        } else {
            state.base_failures = 0;
            state.old.is_search_due = true;
        }
        Ok(())
    }

    /// An old copy of a data directory must not pass for an ancestor of what the destination holds.
    fn send_rival(&mut self, base: &BaseName) -> Result<(), BackupError> {
        let found = self.calls.list(&BaseName::prefix(base.cluster))?;
        let newest = found.iter().filter_map(|it| BaseName::parse(&it.name));
        let rival = newest.max_by_key(|it| it.applied).filter(|it| {
            it.applied > base.applied
                && history::owns(&self.node, LogPoint::unhashed(it.applied)) == Some(false)
        });
        Ok(rival.map_or(Ok(()), |rival| self.calls.put(&base.rival(&rival), b""))?)
    }

    /// Comes before the description, so that no base backup is ever without its ancestry.
    /// True: the record is pending, and must be sent again after the description.
    fn send_timeline(&mut self, base: &BaseName) -> Result<bool, BackupError> {
        let destination = &self.archive.destination;
        let epoch = Epoch::read(&self.dir, base.cluster);
        let voters = lineage::voters(&self.node);
        let is_empty = self.node.shared().applier.changed_index.load(Ordering::Acquire) == 0;
        let empty_at = is_empty.then_some(base.applied.index);
        let since_us = now_us() - age::micros(self.started.elapsed());
        let record = || {
            let peers = (&voters[..], &*self.running);
            timeline::record(destination, base.cluster, epoch.as_ref(), peers, since_us, empty_at)
        };
        let (record, is_pending) = self.calls.report.watched(record)?;
        self.calls
            .report
            .watched(|| timeline::put(destination, &timeline::name(base.cluster), &record))?;
        Ok(is_pending)
    }

    /// What is left of `base_interval`, counted from the last write in this base backup.
    pub(super) fn time_to_next_base(&self, base: &BaseName) -> Duration {
        // The clock may have been ahead when it was made.
        let age_us = u64::try_from(now_us().saturating_sub(base.time_us)).unwrap_or(0);
        self.archive.settings.base_interval.saturating_sub(Duration::from_micros(age_us))
    }

    fn end_restore_test(&mut self, state: &mut ArchiveState, tested: Result<Depth, RestoreError>) {
        let Some(name) = state.untested.take() else { return };
        let index = name.applied.index;
        let outcome = tested.as_ref().copied().map_err(RestoreError::to_string);
        let backup = format!("the base backup up to entry {index}");
        self.restore_test = Some(RestoreTest::ended("archive", &backup, index, outcome));
        match tested {
            Ok(depth) => {
                counters::NUM_VERIFIES_OK.add(1);
                state.base_failures = 0;
                // If this fails, the next leader tests it once more.
                let _ = self.calls.put(&name.passed(depth), b"");
                state.passed = Some(name);
                // Older ones stay as long as no newer one is known to be good.
                state.old.is_search_due = true;
            }
            Err(error) => {
                counters::NUM_VERIFIES_FAIL.add(1);
                let next = Instant::now() + state.base_retry();
                if error.object().is_some() {
                    // A destination that spoils everything must not be flooded with base backups.
                    state.next_base = next;
                    state.bases.retain(|base| *base != name);
                    state.begun.lock().remove(&name.id);
                    state.chain = Chain::Broken;
                    // The next leader must not rely on it.
                    let is_bad = matches!(error, RestoreError::Bad { .. });
                    state.old.names.extend(is_bad.then(|| name.text()));
                } else {
                    state.next_restore_test = next;
                    state.untested = Some(name);
                }
            }
        }
    }
}

impl ArchiveState {
    fn due_test(&self) -> Option<BaseName> {
        self.untested.clone().filter(|_| Instant::now() >= self.next_restore_test)
    }

    fn fail_base(&mut self, sending: &Sending, why: &BackupError) {
        // Its parts would only fill the destination.
        self.begun.lock().remove(&sending.name.id);
        self.old.names.extend(sending.part_names());
        // If the node has needed the room, the next attempt takes none.
        self.may_stage = !matches!(why, BackupError::Io(error) if Room::is_lacking(error));
        let pause = self.base_retry();
        log::warn!(
            target: "archive",
            "no base backup could be made for continuous backups, next attempt in {pause:?}: {why}"
        );
        counters::NUM_FAILURES.add(1);
        self.base_problem = Some(format!("no base backup can be made: {why}"));
        self.next_base = Instant::now() + pause;
    }

    /// The pause after one more failure.
    pub(super) fn base_retry(&mut self) -> Duration {
        self.base_failures += 1;
        backoff(self.base_failures, BASE_RETRY_MIN, BASE_RETRY_MAX)
    }
}
