//! Deletes old objects, audits the destination and closes gaps. Each has a thread of its own, so
//! that none holds up log shipping when it is slow or fails.

use super::bases::BaseWork;
use super::gaps::{Backfill, Remaining};
use super::segments::SmallSegments;
use super::source::Source;
use super::states::{Chain, ForkStep, Visibility};
use super::{ArchiveState, Archiver, retry_pause};
use crate::backup::continuous::audit::{Audit, Expected, log_chains};
use crate::backup::continuous::base::check_parts;
use crate::backup::continuous::catalog::BadObjects;
use crate::backup::continuous::fork_detection::{self, DetectedFork, ForkDetector};
use crate::backup::continuous::name::{BaseName, LOG};
use crate::backup::continuous::retention::{ExpiredObjects, Search};
use crate::backup::destination::RestoreError;
use crate::backup::error::BackupError;
use crate::backup::schedule::{Wait, backoff};
use crate::backup::storage::Error;
use crate::backup::{age, history, lineage, task};
use crossbeam_channel::{Receiver, TryRecvError};
use ferrolite_base::telemetry::vars::archive as counters;
use ferrolite_base::text::time::utc_us;
use ferrolite_replica::node::threads::applier_thread::now_us;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Audits are so many times `lag` apart, at least this pause, and at most `look_interval`.
const AUDIT_LAGS: u32 = 3;
const AUDIT_PAUSE_MIN: Duration = Duration::from_secs(1);
/// A file server that hangs can hold an audit for ever.
const AUDIT_TIME_USUAL: Duration = Duration::from_secs(900);
/// Between attempts to close gaps whose alarm has ended. A member that starts keeps its log longer.
const OLD_GAPS_PAUSE: Duration = Duration::from_secs(1800);
/// The pause between searches for expired objects that no new base backup has caused.
const SEARCHES_PER_KEEP: u32 = 10;
const SEARCH_PAUSE_MIN: Duration = Duration::from_secs(1);
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(3600);
/// More names do not wait in memory. Retention finds their objects again.
const UNDELETED_MAX: usize = 100_000;

/// The work of a thread that runs now and then.
struct BackgroundTask<T> {
    thread: Option<Receiver<T>>,
    /// When it is due; while it runs, when it began.
    next: Option<Instant>,
    problem: Option<String>,
}

impl<T> Default for BackgroundTask<T> {
    fn default() -> BackgroundTask<T> {
        BackgroundTask { thread: None, next: None, problem: None }
    }
}

impl<T: Send + 'static> BackgroundTask<T> {
    fn is_due(&self) -> bool {
        self.thread.is_none() && self.next.is_none_or(|next| Instant::now() >= next)
    }

    fn start(
        &mut self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(), BackupError> {
        let thread = task::spawn_in_background(name, work)?;
        self.thread = Some(thread);
        self.next = Some(Instant::now());
        Ok(())
    }

    fn result(&mut self) -> Option<T> {
        let result = self.thread.as_ref()?.try_recv();
        self.thread.take_if(|_| !matches!(result, Err(TryRecvError::Empty)));
        result.ok()
    }
}

#[derive(Default)]
pub(super) struct Maintenance {
    /// Names and sizes of the segments after the newest base backup.
    pub segments: BTreeMap<String, u64>,
    /// Gives what is left to do, and the base backups that stay.
    deleting: BackgroundTask<(ExpiredObjects, Vec<BaseName>, Result<(), Error>)>,
    failed_deletes: u32,
    next_search: Option<Wait>,
    /// The destination has refused to delete something since the last search began.
    has_leftovers: bool,
    /// It protects its young objects.
    is_locked: bool,
    /// Without `keep`, no search finds again what the destination has refused to delete.
    postponed: Vec<String>,
    /// The attempts to delete them since the last success, and the pause after the last one.
    retries: u32,
    next_retry: Option<Wait>,
    /// Objects were deleted, so a failed upload may fit now.
    pub has_freed: bool,
    auditing: BackgroundTask<(Audit, BaseName, Result<(), RestoreError>)>,
    audit: Audit,
    rivalry: Option<String>,
    /// The alarm for another history of this cluster.
    fork: Option<String>,
    visibility: Visibility,
    /// This history has a base backup that the leader of the other one will notice.
    is_announced: bool,
    /// What was lost, until an audit finds the next base backup complete.
    loss: Option<String>,
    backfilling: BackgroundTask<Result<Remaining, BackupError>>,
    /// Attempts in a row that have left a gap, or have failed.
    failed_backfills: u32,
    /// The base backups at the last attempt. Another is due when they change.
    backfilled: Vec<BaseName>,
    /// The segments that audits have found lost or damaged.
    damaged: BadObjects,
}

impl Maintenance {
    pub fn alarms(&self) -> impl Iterator<Item = String> {
        let running = self.auditing.thread.as_ref().and(self.auditing.next);
        let hanging = running.filter(|since| since.elapsed() > AUDIT_TIME_USUAL);
        let hanging = hanging.map(|_| "the check of the backups does not finish".to_owned());
        let problems = [
            &self.fork,
            &self.loss,
            &self.auditing.problem,
            &self.rivalry,
            &self.deleting.problem,
            &self.backfilling.problem,
        ];
        problems.into_iter().flatten().cloned().chain(hanging)
    }

    pub fn finds_nothing_lost(&self) -> bool {
        self.loss.is_none() && self.auditing.problem.is_none()
    }

    /// With `keep`, small segments that are locked stay until they expire.
    pub fn can_delete_joined(&self, has_keep: bool) -> bool {
        !self.is_locked || !has_keep && self.postponed.len() < UNDELETED_MAX
    }

    /// The postponed names, if another attempt is due.
    fn take_postponed(&mut self) -> Vec<String> {
        if self.postponed.is_empty() || self.next_retry.is_some_and(|it| !it.left().is_zero()) {
            return Vec::new();
        }
        self.retries = self.retries.saturating_add(1);
        self.next_retry =
            Some(Wait::new(backoff(self.retries, SEARCH_PAUSE_MIN, SEARCH_PAUSE_MAX)));
        std::mem::take(&mut self.postponed)
    }

    pub fn is_busy(&self) -> bool {
        self.auditing.thread.is_some()
            || self.deleting.thread.is_some()
            || self.backfilling.thread.is_some()
    }

    /// Raises the alarm at once. The search for gaps follows the next base backup.
    pub fn report_gap(&mut self, why: &str, last_us: i64) {
        let last = utc_us(last_us);
        let why = format!(
            "{why}, so the times from {last} until the next base backup cannot be restored"
        );
        counters::NUM_BREAKS.add(1);
        log::warn!(
            target: "archive",
            "the continuous backups have a gap and begin again with a new base backup: {why}"
        );
        let problem = Some(format!("the archive has a gap: {why}"));
        self.backfilling = BackgroundTask { problem, ..BackgroundTask::default() };
    }

    fn end_backfill(&mut self) {
        let Some(result) = self.backfilling.result() else { return };
        self.failed_backfills += 1;
        let mut pause = retry_pause(self.failed_backfills);
        match result {
            Ok(Remaining { count: 0, .. }) => {
                self.failed_backfills = 0;
                self.backfilling.problem = None;
                self.damaged.clear();
            }
            Ok(Remaining { alarm: None, count }) => {
                if self.failed_backfills == 1 {
                    log::warn!(target: "archive", "older gaps in the archive: {count}; ferrolite verify lists them");
                }
                pause = OLD_GAPS_PAUSE;
                self.backfilling.problem = None;
            }
            Ok(Remaining { alarm: Some(alarm), .. }) => {
                if self.backfilling.problem.as_ref() != Some(&alarm) {
                    log::error!(target: "archive", "{alarm}");
                }
                self.backfilling.problem = Some(alarm);
            }
            Err(error) => {
                counters::NUM_FAILURES.add(1);
                self.backfilling
                    .problem
                    .get_or_insert(format!("the archive cannot be searched for gaps: {error}"));
            }
        }
        self.backfilling.next = Some(Instant::now() + pause);
    }

    /// The destination is back after an outage, so what an audit said meanwhile is outdated.
    pub fn audit_anew(&mut self) {
        self.auditing = BackgroundTask::default();
        self.backfilled.clear();
        self.deleting.next = None;
    }
}

impl Archiver {
    pub(super) fn backfill(&self, state: &mut ArchiveState) -> Result<(), BackupError> {
        let ArchiveState { maintenance, bases, chain, .. } = state;
        maintenance.end_backfill();
        let is_due = maintenance.backfilled != *bases
            || maintenance.failed_backfills > 0 && maintenance.backfilling.is_due();
        if !is_due || chain.is_broken() || maintenance.backfilling.thread.is_some() {
            return Ok(());
        }
        maintenance.backfilled.clone_from(bases);
        if bases.len() < 2 {
            maintenance.backfilling.problem = None;
            return Ok(());
        }
        let backfill = Backfill {
            node: self.node.clone(),
            source: Source::new(&self.node, &self.coordinator),
            calls: self.calls.for_another_thread(),
            destination: self.archive.destination.clone(),
            history: self.history.clone(),
            writer: history::writer(&self.node, &self.dir),
            damaged: maintenance.damaged.clone(),
        };
        maintenance.backfilling.start("archive-gaps", || backfill.run())
    }

    pub(super) fn delete_old(&self, state: &mut ArchiveState) -> Result<(), BackupError> {
        let settings = &self.archive.settings;
        state.end_deleting(settings.keep.is_some());
        if state.maintenance.deleting.is_due() {
            // The oldest go first, because a lock ends for them first.
            for name in state.maintenance.take_postponed().into_iter().rev() {
                state.old.names.push_front(name);
            }
        }
        let keep = settings.keep.filter(|keep| {
            !self.node.shared().damage.is_proven() && state.is_search_due(*keep, self.failures > 0)
        });
        if !state.maintenance.deleting.is_due() || keep.is_none() && state.old.names.is_empty() {
            return Ok(());
        }
        let search = keep.map(|keep| {
            let pause = (keep / SEARCHES_PER_KEEP).clamp(SEARCH_PAUSE_MIN, SEARCH_PAUSE_MAX);
            state.maintenance.next_search = Some(Wait::new(pause));
            state.maintenance.has_leftovers = false;
            let (destination, verify) = (self.archive.destination.clone(), settings.verify);
            Search {
                cluster: self.node.shared().facts.cluster,
                keep,
                verify,
                passed: state.passed.clone(),
                begun: Arc::clone(&state.begun),
                check: Box::new(move |base, parts| check_parts(&destination, base, parts, verify)),
            }
        });
        let mut old = std::mem::take(&mut state.old);
        let mut bases = state.bases.clone();
        let calls = self.calls.for_another_thread();
        let destination = self.archive.destination.clone();
        let node = self.node.clone();
        state.maintenance.deleting.start("archive-delete", move || {
            let mut work = || {
                // Another history may need what this one does not, even a segment that was joined.
                let mut detector = ForkDetector::default();
                match keep {
                    Some(_) => detector.fork = fork_detection::examine(&destination, &node)?,
                    None => detector.round(&calls, &destination, &node, &log_chains(&old.names))?,
                }
                if detector.fork.is_some() {
                    old = ExpiredObjects::default();
                    return Ok(());
                }
                if let Some(search) = &search {
                    old.find(&calls, search, &mut bases)?;
                    old.is_search_due = false;
                }
                old.delete(&calls)
            };
            let result = work();
            (old, bases, result)
        })
    }

    pub(super) fn audit(&mut self, state: &mut ArchiveState) -> Result<(), BackupError> {
        if let Some((audit, base, result)) = state.maintenance.auditing.result() {
            if let (None, Some(rivalry)) = (&state.maintenance.rivalry, &audit.rivalry) {
                log::warn!(target: "archive", "{rivalry}");
            }
            let fork = audit.detector.fork.clone();
            state.maintenance.rivalry = audit.rivalry.clone();
            state.maintenance.audit = audit;
            self.handle_fork(state, fork);
            self.end_audit(state, &base, result);
        }
        let ArchiveState { maintenance, bases, chain, .. } = state;
        let Some(base) =
            bases.last().filter(|_| !chain.is_broken() && maintenance.auditing.is_due())
        else {
            return Ok(());
        };
        let verify = self.archive.settings.verify;
        let expected = Expected {
            base: base.clone(),
            segments: maintenance.segments.clone(),
            verify,
            kind: self.archive.settings.location.kind(),
        };
        let calls = self.calls.for_another_thread();
        let destination = self.archive.destination.clone();
        let mut audit = std::mem::take(&mut maintenance.audit);
        let node = self.node.clone();
        maintenance.auditing.start("archive-audit", move || {
            let result = audit.round(&calls, &destination, &node, &expected);
            (audit, expected.base, result)
        })
    }

    /// Raises the alarm, and sees to it that a restore finds both histories.
    fn handle_fork(&self, state: &mut ArchiveState, fork: Option<DetectedFork>) {
        let maintenance = &mut state.maintenance;
        let Some(DetectedFork { alarm, tips }) = fork else {
            state.is_outdated |= maintenance.fork.take().is_some();
            maintenance.is_announced = false;
            return;
        };
        if maintenance.fork.is_none() {
            log::error!(target: "archive", "{alarm}");
        }
        maintenance.fork = Some(alarm);
        let step;
        (maintenance.visibility, step) = maintenance.visibility.after_audit(tips.is_empty());
        match step {
            ForkStep::LogEntry => {
                history::distinguish(&self.node);
                state.next_log = Instant::now();
            }
            ForkStep::MakeBase => state.chain = Chain::Broken,
            ForkStep::Announce if !std::mem::replace(&mut maintenance.is_announced, true) => {
                let newest = state.bases.last().map(|base| base.applied.index);
                if newest < Some(self.node.applied()) {
                    state.chain = Chain::Broken;
                }
            }
            ForkStep::Announce | ForkStep::Wait => {}
        }
    }

    fn end_audit(
        &mut self,
        state: &mut ArchiveState,
        base: &BaseName,
        result: Result<(), RestoreError>,
    ) {
        let maintenance = &mut state.maintenance;
        let pause = self.archive.settings.lag * AUDIT_LAGS;
        let pause_max = lineage::look_interval(self.archive.settings.location.kind());
        maintenance.auditing.next = Some(Instant::now() + pause.clamp(AUDIT_PAUSE_MIN, pause_max));
        let was_failing = maintenance.auditing.problem.take().is_some();
        match result {
            Ok(()) => maintenance.loss = None,
            Err(why @ (RestoreError::Failed(_) | RestoreError::Key(_))) => {
                counters::NUM_FAILURES.add(1);
                let problem = format!("the backups cannot be checked: {why}");
                if !was_failing {
                    log::warn!(target: "archive", "{problem}");
                }
                maintenance.auditing.problem = Some(problem);
            }
            // Meanwhile a newer base backup or a joined segment may have made it needless.
            Err(error) => {
                let is_needed =
                    |name: &str| !name.starts_with(LOG) || maintenance.segments.contains_key(name);
                if error.object().is_some_and(|it| is_needed(it.0))
                    && state.bases.last() == Some(base)
                {
                    self.repair(state, &error);
                }
            }
        }
    }

    /// Goes on with a new base backup, because an object is lost or archived.
    pub(super) fn repair(&mut self, state: &mut ArchiveState, error: &RestoreError) {
        let Some((name, why)) = error.object() else { return };
        // An operator can still use what is archived, so it is neither deleted nor sent again.
        let is_bad = matches!(error, RestoreError::Bad { .. });
        let loss = format!("the destination has lost {name}: {why}");
        log::error!(target: "archive", "{loss}. Making a new base backup");
        counters::NUM_FAILURES.add(1);
        counters::NUM_BREAKS.add(1);
        if let Some(restore_test) = &mut self.restore_test {
            restore_test.problem = Some(loss.clone());
        }
        if state.maintenance.loss.replace(loss).is_some() {
            // A destination that loses everything must not be flooded.
            state.next_base = Instant::now() + state.base_retry();
        }
        if !name.starts_with(LOG) {
            if let Some(base) = state.bases.pop().filter(|_| is_bad) {
                state.begun.lock().remove(&base.id);
                state.old.names.push_back(base.text());
            }
        } else if is_bad {
            state.maintenance.damaged.insert(name.to_owned());
            // An attempt that is under way does not know of it.
            state.maintenance.backfilling.thread = None;
        }
        // A base backup that is under way may have lost parts too.
        if let BaseWork::Sending(sending) = std::mem::replace(&mut state.work, BaseWork::None) {
            state.begun.lock().remove(&sending.name.id);
        }
        state.untested = None;
        state.small = SmallSegments::default();
        state.chain = Chain::Broken;
        state.maintenance.segments.clear();
    }
}

impl ArchiveState {
    /// A search lists the whole log, so the clock causes one only if it may find something.
    fn is_search_due(&self, keep: Duration, is_failing: bool) -> bool {
        let Maintenance { next_search, has_leftovers, .. } = &self.maintenance;
        let has_aged = |base: &BaseName| base.time_us <= now_us().saturating_sub(age::micros(keep));
        let may_find = is_failing || *has_leftovers || self.bases.get(1).is_some_and(has_aged);
        self.old.is_search_due || may_find && next_search.is_none_or(|it| it.left().is_zero())
    }

    fn end_deleting(&mut self, has_keep: bool) {
        let maintenance = &mut self.maintenance;
        let Some((mut old, staying, result)) = maintenance.deleting.result() else { return };
        let first = self.bases.iter().position(|base| staying.first() == Some(base));
        self.bases.drain(..first.unwrap_or(0));
        old.names.append(&mut self.old.names);
        old.names.truncate(UNDELETED_MAX);
        old.is_search_due |= self.old.is_search_due;
        maintenance.postponed.extend(old.left.drain(..).filter(|_| !has_keep));
        maintenance.postponed.truncate(UNDELETED_MAX);
        if old.has_deleted {
            maintenance.retries = 0;
        }
        maintenance.has_freed |= std::mem::take(&mut old.has_deleted);
        let is_locked = std::mem::take(&mut old.is_locked);
        maintenance.has_leftovers |= is_locked || old.refused.is_some() || old.has_replaced;
        old.is_search_due |= result.is_err();
        if is_locked && !std::mem::replace(&mut maintenance.is_locked, true) {
            log::info!(target: "archive", "the destination locks its objects, so they stay until their locks end");
        }
        // Also without `keep`, small segments must go. Otherwise there are soon too many to list.
        let why = result.err().map(|error| error.to_string()).or(old.refused.take());
        maintenance.deleting.problem =
            why.map(|why| format!("old objects cannot be deleted: {why}"));
        self.old = old;
        let Some(problem) = &maintenance.deleting.problem else {
            maintenance.failed_deletes = 0;
            return;
        };
        if maintenance.failed_deletes == 0 {
            log::warn!(target: "archive", "{problem}");
        }
        counters::NUM_FAILURES.add(1);
        maintenance.failed_deletes += 1;
        maintenance.deleting.next = Some(Instant::now() + retry_pause(maintenance.failed_deletes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audit_that_hangs_raises_an_alarm_until_the_destination_is_back() {
        let (mut maintenance, (_end_tx, end_rx)) =
            (Maintenance::default(), crossbeam_channel::bounded::<()>(0));
        let base = BaseName::parse(&format!("bases/{:032}/1-1-0-00000000-1.json", 1)).unwrap();
        let audit = move || {
            let _ = end_rx.recv();
            (Audit::default(), base, Ok(()))
        };
        maintenance.auditing.start("archive-audit", audit).unwrap();
        assert_eq!(maintenance.alarms().count(), 0);
        maintenance.auditing.next = Instant::now().checked_sub(2 * AUDIT_TIME_USUAL);
        assert_eq!(maintenance.alarms().count(), 1);
        maintenance.audit_anew();
        assert_eq!(maintenance.alarms().count(), 0);
    }
}
