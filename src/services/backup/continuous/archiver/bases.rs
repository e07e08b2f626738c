//! The leader makes base backups, sends them, and tests them. The thread `archive`
//! decides and sends. Base backups and restore tests have threads of their own, so that the log
//! goes on.

use super::segments::SmallSegments;
use super::states::Chain;
use super::{ArchiveState, Archiver, Position, RETRY_MIN};
use crate::backup::age;
use crate::backup::continuous::base::{self, BaseSnapshot, Pace, Sending};
use crate::backup::continuous::name::{BaseName, SegmentName};
use crate::backup::continuous::timeline;
use crate::backup::destination::RestoreError;
use crate::backup::error::BackupError;
use crate::backup::history::{self, LogPoint};
use crate::backup::lineage;
use crate::backup::restore_test::RestoreTest;
use crate::backup::schedule::{Wait, backoff};
use crate::backup::task;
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

pub(super) enum BaseWork {
    None,
    /// The thread `archive-base` writes the pages to a file. It holds a snapshot, for whose end
    /// others may have to wait, so it never waits for the destination.
    Compressing(Receiver<Result<Sending, BackupError>>),
    Sending(Box<Sending>),
    /// The thread `archive-test` tests the newest base.
    Testing(Receiver<Result<(), RestoreError>>),
}

impl Archiver {
    /// Takes one step with a base, if one is under way or due. Returns whether there may be more to
    /// do at once.
    pub(super) fn work_on_base(&mut self, state: &mut ArchiveState) -> Result<bool, BackupError> {
        match std::mem::replace(&mut state.work, BaseWork::None) {
            BaseWork::None => self.begin_work(state),
            BaseWork::Compressing(compressed_rx) => match compressed_rx.try_recv() {
                Ok(Ok(sending)) => {
                    state.base_problem = None;
                    // The destination may have been emptied, or marked by another cluster.
                    self.admitted = None;
                    state.work = BaseWork::Sending(Box::new(sending));
                    Ok(true)
                }
                Err(TryRecvError::Empty) => {
                    state.work = BaseWork::Compressing(compressed_rx);
                    Ok(false)
                }
                failed => {
                    let why = failed.ok().and_then(Result::err).map(String::from);
                    state.fail_base(&why.unwrap_or_default());
                    Ok(false)
                }
            },
            BaseWork::Sending(sending) if let Err(why) = sending.check() => {
                state.fail_base(&why.to_string());
                Ok(false)
            }
            BaseWork::Sending(mut sending) => {
                let sent = self.send_base(state, &mut sending);
                if !matches!(sent, Ok(false)) {
                    state.work = BaseWork::Sending(sending);
                }
                sent.map(|_| true)
            }
            BaseWork::Testing(tested_rx) => {
                match tested_rx.try_recv() {
                    Err(TryRecvError::Empty) => state.work = BaseWork::Testing(tested_rx),
                    tested => {
                        let died =
                            || Err(RestoreError::Failed("the restore test was interrupted".into()));
                        self.end_restore_test(state, tested.unwrap_or_else(|_| died()));
                    }
                }
                Ok(false)
            }
        }
    }

    /// Begins a base or a restore test, if one is due. A restore test comes before a base that only
    /// renews a usable one. Otherwise, where bases take longer than their interval, none would ever
    /// be tested, and so no old one deleted.
    fn begin_work(&self, state: &mut ArchiveState) -> Result<bool, BackupError> {
        let now = Instant::now();
        let restore_test = state.untested.clone().filter(|_| now >= state.next_restore_test);
        let fingerprint = self.history.now().digest();
        let last_repair = &self.node.shared().last_repair;
        let usable = state.bases.last().filter(|base| {
            !state.chain.is_broken()
                && base.rules == fingerprint
                && !last_repair.outdates(base.applied.index)
        });
        let is_due =
            usable.is_none_or(|base| restore_test.is_none() && self.is_outdated(base, state));
        if is_due && now >= state.next_base {
            state.next_base = now + RETRY_MIN;
            return self.begin_base(state);
        }
        if let Some(name) = restore_test {
            let destination = self.archive.destination.clone();
            let dir = self.dir.clone();
            let test =
                move || base::test_restore(&destination, &name, &dir, Pace::Background).map(drop);
            state.work = BaseWork::Testing(task::spawn_in_background("archive-test", test)?);
        }
        Ok(false)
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
        let begun = BaseSnapshot::begin(snapshot, self.history.now())?;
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
        let dir = self.dir.clone();
        let keys = self.archive.settings.keys.clone();
        let compressed_rx =
            task::spawn_in_background("archive-base", move || base.run(&dir, &keys))?;
        state.work = BaseWork::Compressing(compressed_rx);
        Ok(false)
    }

    /// Sends the next part. `false`: the base is complete.
    fn send_base(
        &mut self,
        state: &mut ArchiveState,
        sending: &mut Sending,
    ) -> Result<bool, BackupError> {
        if let Some((name, part)) = sending.next(self.calls.batch_size.bytes())? {
            self.calls.put(&name, &part)?;
            sending.sent(&part);
            return Ok(true);
        }
        // The next leader goes on after the newest base. So nothing before it may be missing.
        self.send_log(state)?;
        self.send_rival(&sending.name)?;
        let is_pending = self.send_timeline(&sending.name)?;
        self.calls.put(&sending.name.text(), &sending.description())?;
        if is_pending {
            self.send_timeline(&sending.name)?;
        }
        counters::NUM_BASES.add(1);
        let applied = sending.name.applied;
        log::info!(
            target: "archive",
            "a base backup up to {applied} is at {} ({} bytes)", self.calls.report.destination, sending.bytes
        );
        state.bases.push(sending.name.clone());
        state.base_wait = Wait::new(self.time_to_next_base(&sending.name));
        state
            .maintenance
            .segments
            .retain(|name, _| SegmentName::parse(name).is_some_and(|it| it.last > applied));
        state.chain = Chain::after_base(state.position.is_some());
        state.base_bytes = Some(sending.bytes);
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
        Ok(false)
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
        self.calls.put(&timeline::name(base.cluster), record.as_bytes())?;
        Ok(is_pending)
    }

    /// What is left of `base_interval`, counted from the last write in this base backup.
    pub(super) fn time_to_next_base(&self, base: &BaseName) -> Duration {
        // The clock may have been ahead when it was made.
        let age_us = u64::try_from(now_us().saturating_sub(base.time_us)).unwrap_or(0);
        self.archive.settings.base_interval.saturating_sub(Duration::from_micros(age_us))
    }

    fn end_restore_test(&mut self, state: &mut ArchiveState, tested: Result<(), RestoreError>) {
        let Some(name) = state.untested.take() else { return };
        let index = name.applied.index;
        let problem = tested.as_ref().err().map(RestoreError::to_string);
        let backup = format!("the base backup up to entry {index}");
        self.restore_test = Some(RestoreTest::ended("archive", &backup, index, problem));
        match tested {
            Ok(()) => {
                counters::NUM_VERIFIES_OK.add(1);
                state.base_failures = 0;
                // If this fails, the next leader tests it once more.
                let _ = self.calls.put(&name.passed(), b"");
                // Older ones stay as long as no newer one is known to be good.
                state.old.is_search_due = true;
            }
            Err(error) => {
                counters::NUM_VERIFIES_FAIL.add(1);
                let next = Instant::now() + state.base_retry();
                if matches!(error, RestoreError::Bad { .. }) {
                    // A destination that spoils everything must not be flooded with base backups.
                    state.next_base = next;
                    state.bases.retain(|base| *base != name);
                    state.chain = Chain::Broken;
                    // The next leader must not rely on it.
                    state.old.names.push_back(name.text());
                } else {
                    state.next_restore_test = next;
                    state.untested = Some(name);
                }
            }
        }
    }
}

impl ArchiveState {
    fn fail_base(&mut self, why: &str) {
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
