//! The thread `archive`: uploads the log in *segments* (batches of entries), and now and then a
//! *base* backup (a snapshot), to the *destination* (a directory or bucket).
//!
//! The server calls `Archive::start` on every node, but only the leader uploads, resuming where the
//! last one stopped. Two leaders do no harm: they upload only committed entries, and objects of one
//! name have the same content. A clone of the cluster has another *history*: see `forks`.
//!
//! Only a full disk waits for this thread. While the destination does not respond, the log is kept
//! for it up to `ARCHIVE_LOG_BYTES_MAX`, or until the disk needs the space. Entries that this node
//! lacks come from another member. If none has them, a new base backup begins where the log ends.
//!
//! - `resume`: where the last leader has stopped
//! - `segments`: sends the log
//! - `source`: makes a segment from the log of any member
//! - `gaps`: finds and closes gaps between base backups
//! - `bases`: makes, sends and tests base backups
//! - `maintenance`: schedules retention, audits and the search for gaps
//! - `states`: whether the log can be restored, and whether a clone hides it

mod bases;
mod gaps;
mod maintenance;
mod resume;
mod segments;
mod source;
mod states;

pub(crate) use source::segment_after;
pub use source::serve_log;

use crate::backup::continuous::batch_size::BatchSize;
use crate::backup::continuous::calls::ReportingStorage;
use crate::backup::continuous::fingerprint::{Fingerprint, History};
use crate::backup::continuous::name::{BaseName, EntryHash, PROBE};
use crate::backup::continuous::report::{Report, State};
use crate::backup::continuous::retention::ExpiredObjects;
use crate::backup::continuous::settings::Settings;
use crate::backup::destination::{Destination, RestoreError};
use crate::backup::encryption::marker;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use crate::backup::history::LogPoint;
use crate::backup::last::LastBackup;
use crate::backup::lineage::{self, Running};
use crate::backup::periodic::settings::mount_guard;
use crate::backup::restore_test::RestoreTest;
use crate::backup::schedule::{Wait, backoff, leading_term};
use crate::backup::storage::{ASK_TIME_MAX, Kind, MountGuard};
use crate::backup::{task, work_dir};
use bases::BaseWork;
use crossbeam_channel::{Receiver, Sender, bounded, select};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::machine::threads;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::telemetry::metrics;
use ferrolite_base::telemetry::vars::archive as counters;
use ferrolite_base::text::time::utc_us;
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::coordinator::backup::backup_now::Demand;
use ferrolite_replica::node::NodeHandle;
use maintenance::Maintenance;
use parking_lot::Mutex;
use raft::{Index, LogId, Term};
use segments::SmallSegments;
use states::Chain;
use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The interval of the check whether this node leads.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A node with data polls more often for this long after its start, as it may have no backup yet.
const EAGER_TIME: Duration = Duration::from_secs(10);
/// The interval of the check whether more of a base backup is compressed.
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Pauses after failures: the first, and the longest.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// How often the warning about a failing destination is repeated.
const REMIND_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a stop waits for entries that the next leader could send too. If the cluster ends,
/// `LastBackup` waits longer.
const STOP_TIME_MAX: Duration = Duration::from_secs(3);
/// How long followers retain applied entries, which they may have to upload as the next leader.
const FOLLOWER_KEEPS: Duration = Duration::from_secs(3600);
const FOLLOWER_NOTE_INTERVAL: Duration = Duration::from_secs(10);

/// Continuous backups that are configured, but not begun.
pub struct Archive {
    settings: Settings,
    destination: Destination,
    report: Arc<Report>,
    guard: Arc<MountGuard>,
}

/// The running thread.
pub struct Archiving {
    /// Asks the thread to upload everything now. The thread drops the enclosed sender when it is
    /// done. Closing this channel stops the thread.
    send_tx: Sender<Sender<()>>,
    done_rx: Receiver<()>,
    cancel: Cancel,
}

impl Archive {
    /// Reads the configuration file. `None`: it does not ask for continuous backups. Nothing is
    /// asked over the network.
    ///
    /// # Errors
    /// The configuration is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Option<Archive>, String> {
        let Some(settings) = Settings::read(path)? else { return Ok(None) };
        let guard = Arc::new(mount_guard(path));
        let destination =
            Destination::deferred(settings.location.clone(), settings.keys.clone(), &guard);
        let report = Report::new(settings.location.to_string());
        Ok(Some(Archive { settings, destination, report, guard }))
    }

    /// Checks that the destination can be written to. A destination that cannot be reached now must
    /// not keep a node from its start.
    ///
    /// # Errors
    /// The configuration is wrong.
    pub fn check(&self) -> Result<(), String> {
        let Archive { settings, destination, report, .. } = self;
        let shown = &report.destination;
        if let Some(error) = report.access.check(destination, PROBE, settings.verify, shown)? {
            log::warn!(target: "archive", "{shown} cannot be reached now: {error}");
        }
        Ok(())
    }

    pub fn last_backup(&self) -> LastBackup {
        let destination = self.destination.clone();
        let stored = Box::new(move |cluster: &str| {
            let timelines = super::timeline::read(&destination, &[])?;
            Ok(timelines.iter().find(|it| it.cluster == cluster).map(|it| it.last_write))
        });
        LastBackup { stored, cancel: self.destination.cancel.clone(), is_continuous: true }
    }

    /// Starts the thread. `foreign_keys` is the value of `-fk`.
    ///
    /// # Errors
    /// The data directory cannot be written, or the thread cannot be spawned.
    pub fn start(
        self,
        coordinator: &Coordinator,
        running: Arc<dyn Running>,
        node: NodeHandle,
        dir: &Path,
        foreign_keys: bool,
    ) -> Result<Archiving, String> {
        let fingerprint = Fingerprint::now(foreign_keys)?;
        let applied = node.shared().facts.applied_at_start;
        let history = work_dir::clear(dir).and_then(|()| History::open(dir, &fingerprint, applied));
        let history = history.context(dir.display())?;
        self.guard.arm(dir);
        let (send_tx, send_rx) = bounded(1);
        let Destination { storage, cancel, .. } = self.destination.clone();
        let report = Arc::clone(&self.report);
        let lag = self.settings.lag;
        log::info!(target: "archive", "continuous backups go to {}, every {lag:?}", report.destination);
        let no_thread = |error| format!("cannot start the thread for continuous backups: {error}");
        let started = report.start(
            &self.destination,
            PROBE,
            &self.guard,
            coordinator,
            Alarm::ContinuousBackups,
        );
        started.map_err(no_thread)?;
        let calls = ReportingStorage {
            storage,
            report,
            batch_size: BatchSize::default(),
            node: Some(node.clone()),
        };
        let archiver = Archiver {
            archive: self,
            coordinator: coordinator.shared_self(),
            running,
            calls,
            node,
            dir: dir.to_owned(),
            history,
            state: None,
            admitted: None,
            noted_voters: None,
            started: Instant::now(),
            log_end_missing_since: None,
            restore_test: None,
            failures: 0,
            logged_failure: None,
            // What an earlier process has not sent may still be in the log.
            applied: VecDeque::from([(Instant::now(), Index(0))]),
        };
        let done_rx = task::spawn("archive", move || archiver.run(&send_rx));
        Ok(Archiving { send_tx, done_rx: done_rx.map_err(no_thread)?, cancel })
    }
}

impl Archiving {
    /// Sends the last entries if this node leads and the destination responds soon. Call it before
    /// a leadership transfer, because the next leader may be about to stop too.
    pub fn send_last(&self) {
        let (sent_tx, sent_rx) = bounded(0);
        if self.send_tx.try_send(sent_tx).is_ok() {
            let _ = sent_rx.recv_timeout(STOP_TIME_MAX);
        }
    }

    /// Sends what has come after [`Archiving::send_last`], and ends. Call it before the node stops.
    pub fn stop(self) {
        drop(self.send_tx);
        let _ = self.done_rx.recv_timeout(STOP_TIME_MAX);
        self.cancel.cancel();
        // A hung file system can block the thread for ever, so it is left behind.
        let _ = self.done_rx.recv_timeout(POLL_INTERVAL);
    }
}

/// The end of the log at the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Position {
    log_chain: Index,
    last: LogId,
    /// The hash of the entry `last`, if this node still has that entry.
    hash: Option<EntryHash>,
    time_us: i64,
}

impl Position {
    fn point(&self) -> LogPoint {
        LogPoint { id: self.last, hash: self.hash }
    }
}

struct Archiver {
    archive: Archive,
    coordinator: Arc<Coordinator>,
    running: Arc<dyn Running>,
    calls: ReportingStorage,
    node: NodeHandle,
    /// The data directory.
    dir: PathBuf,
    /// Which build and settings have applied which entries on this node.
    history: History,
    /// The leader's view of the destination. `None`: it has not been listed yet.
    state: Option<ArchiveState>,
    /// The term in which this node has last checked the marker of encryption.
    admitted: Option<Term>,
    /// The voters that this node has last made sure of in the timeline's record, and in which term.
    noted_voters: Option<(Term, Vec<String>)>,
    started: Instant,
    /// Since when this node has found no end of the log at the destination that it can continue.
    log_end_missing_since: Option<Instant>,
    /// The result of this leader's last trial restore of a base backup.
    restore_test: Option<RestoreTest>,
    failures: u32,
    /// The failure that was logged last, and when.
    logged_failure: Option<(String, Instant)>,
    /// A follower's samples of its applied index. It retains the log after the oldest one.
    applied: VecDeque<(Instant, Index)>,
}

/// What the destination has, and what is on its way there.
struct ArchiveState {
    /// `None`: the uploaded log cannot be continued, so a new base backup is needed.
    position: Option<Position>,
    /// The complete base backups, in log order.
    bases: Vec<BaseName>,
    /// The last one that was completed, even if it is lost, and the last that has passed its test.
    last_base: Option<BaseName>,
    passed: Option<BaseName>,
    /// See `Search::begun`.
    begun: Arc<Mutex<BTreeSet<u64>>>,
    /// The next base backup may use the disk.
    may_stage: bool,
    /// The time until the next base backup is due.
    base_wait: Wait,
    /// Why the last base backup failed.
    base_problem: Option<String>,
    /// Another history was moved out of the destination, so this state must be read again.
    is_outdated: bool,
    /// The newest base belongs to another history, whose leader has not been told of this one.
    owes_fork_notice: bool,
    maintenance: Maintenance,
    work: BaseWork,
    chain: Chain,
    /// A complete base that must still be tested.
    untested: Option<BaseName>,
    /// The log was sent as far as it was applied at this time.
    caught_up_us: i64,
    next_log: Instant,
    next_base: Instant,
    next_restore_test: Instant,
    /// Base backups and restore tests that have failed since the last good one.
    base_failures: u32,
    /// Sizes of the newest base and of the log since then.
    base_bytes: Option<u64>,
    log_bytes: u64,
    small: SmallSegments,
    old: ExpiredObjects,
}

impl Archiver {
    fn run(mut self, send_rx: &Receiver<Sender<()>>) {
        // A full disk would take a starved upload for a stalled one, and give up its log.
        threads::work_with_pauses();
        let mut due = Instant::now();
        let mut until = None;
        let mut send_last = |archiver: &mut Archiver| {
            archiver.send_last(*until.get_or_insert_with(|| Instant::now() + STOP_TIME_MAX));
        };
        let demands_rx = self.coordinator.demands.rx.clone();
        let wanted_rx = self.node.upload_wanted();
        let mut stepped = Instant::now();
        loop {
            let wait = select! {
                recv(send_rx) -> sent_tx => match sent_tx {
                    Ok(_sent_tx) => {
                        send_last(&mut self);
                        continue;
                    }
                    Err(_) => break,
                },
                recv(demands_rx) -> demand => {
                    if let Ok(demand) = demand {
                        self.serve_demand(&demand);
                    }
                    self.step()
                },
                recv(wanted_rx) -> _ => {
                    // A failing destination is not asked at each poll of a disk.
                    if self.failures > 0 && stepped.elapsed() < RETRY_MIN {
                        self.make_room();
                        continue;
                    }
                    if let Some(state) = &mut self.state {
                        state.next_log = Instant::now();
                    }
                    let failures = self.failures.max(1);
                    let wait = self.step();
                    // These extra attempts must not lengthen the backoff.
                    self.failures = self.failures.min(failures);
                    wait
                },
                default(due.saturating_duration_since(Instant::now()).min(POLL_INTERVAL)) => {
                    if Instant::now() < due && !self.make_room() {
                        continue;
                    }
                    self.step()
                },
            };
            due = Instant::now() + wait;
            stepped = Instant::now();
        }
        send_last(&mut self);
    }

    fn send_last(&mut self, until: Instant) {
        // The link may have slowed down, and an upload that is cut off saves nothing.
        self.calls.batch_size = BatchSize::SMALLEST;
        if let Some(Err(why)) = self.send_until(until) {
            log::warn!(
                target: "archive",
                "the last writes are not in the continuous backups yet, the next leader or the next start sends them: {why}"
            );
        }
    }

    /// Between failed uploads, retention and audits go on, and the restore test.
    /// Returns whether an upload is worth another attempt.
    fn make_room(&mut self) -> bool {
        if self.failures == 0 || !self.leads() {
            return self.failures > 0;
        }
        let Some(mut state) = self.state.take() else { return false };
        // They fail only for lack of threads, which the next step reports.
        let _ = self.work_on_test(&mut state).and_then(|()| self.delete_old(&mut state));
        let _ = self.audit(&mut state);
        self.release_snapshot(&mut state);
        let has_freed = std::mem::take(&mut state.maintenance.has_freed);
        self.state = Some(state);
        self.publish(true);
        has_freed
    }

    /// Serves a request to back up now. A node that does not lead drops it without a response.
    fn serve_demand(&mut self, demand: &Demand) {
        self.replace_archived();
        if let Some(sent) = self.send_until(demand.until) {
            self.publish(true);
            let mut checked =
                sent.and_then(|()| self.check_newest_objects()).and_then(|()| self.note_voters());
            if checked.is_ok() {
                let cluster = self.node.shared().facts.cluster.to_string();
                let outlive = || super::timeline::outlive(&self.archive.destination, &cluster);
                checked = self.calls.report.watched(outlive).map(drop).map_err(BackupError::from);
            }
            let _ = demand.done_tx.send(checked.map_err(String::from));
        }
    }

    /// A demand must not succeed with backups that have been archived since the last audit.
    fn replace_archived(&mut self) {
        let Some(mut state) = self.state.take_if(|it| !it.chain.is_broken()) else { return };
        let base = state.bases.last().into_iter().flat_map(|it| [it.page(0), it.text()]);
        let oldest_segment = state.maintenance.segments.keys().next().cloned();
        let has_classes = self.archive.settings.location.kind() == Kind::S3 && self.failures == 0;
        let archived = base.chain(oldest_segment).filter(|_| has_classes).find(|name| {
            self.calls.head(name).ok().flatten().is_some_and(|it| it.may_be_archived)
                && self.calls.is_archived(name).unwrap_or(false)
        });
        if let Some(name) = archived {
            self.repair(&mut state, &RestoreError::Archived { name });
        }
        self.state = Some(state);
    }

    /// Checks that the newest base and segment still exist, as a demand may have uploaded nothing.
    fn check_newest_objects(&self) -> Result<(), BackupError> {
        let Some(state) = &self.state else { return Ok(()) };
        let segment = state.maintenance.segments.keys().next_back().cloned();
        for name in state.bases.last().map(BaseName::text).into_iter().chain(segment) {
            match self.calls.report.watched(|| self.calls.storage.head(&name, ASK_TIME_MAX)) {
                Ok(None) => return Err(Failed(format!("the destination has lost {name}"))),
                // The credentials may lack the right to read.
                Err(error) if !error.is_denial() => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends what is missing. Tries it once at least, and waits for nothing after `until`. `None`:
    /// this node does not lead, or stops.
    fn send_until(&mut self, until: Instant) -> Option<Result<(), BackupError>> {
        // The cause may be gone, so a missing base backup is tried again at once.
        if let Some(state) = self.state.as_mut().filter(|state| state.chain.is_broken())
            && state.base_problem.is_some()
        {
            state.base_problem = None;
            state.next_base = Instant::now();
        }
        while self.node.is_leader() {
            let sent = if self.leads() { self.send_all() } else { Ok(false) };
            if !matches!(sent, Ok(false)) {
                return Some(sent.map(drop));
            }
            let broken = self.state.as_ref().filter(|state| state.chain.is_broken());
            let problem = broken.and_then(|state| state.base_problem.clone());
            if problem.is_some() || Instant::now() >= until {
                let why =
                    problem.unwrap_or("there is no base backup yet to which they belong".into());
                return Some(Err(Failed(why)));
            }
            if self.archive.destination.cancel.sleep(BUSY_POLL_INTERVAL) {
                break;
            }
            self.publish(true);
        }
        None
    }

    /// Uploads what is missing. Returns false if more calls are needed to make it restorable.
    fn send_all(&mut self) -> Result<bool, BackupError> {
        self.admit()?;
        if self.state.is_none() {
            self.begin()?;
        }
        let Some(mut state) = self.state.take() else { return Ok(false) };
        let sent = self.send_log(&mut state).and_then(|()| match state.chain.is_broken() {
            // Without a base backup before it, nobody can restore what was sent.
            true => self.work_on_base(&mut state).map(|_| !state.chain.is_broken()),
            false => Ok(true),
        });
        self.state = Some(state);
        sent
    }

    /// Marks the destination as encrypted, or fails if it is marked and this node does not encrypt.
    fn admit(&mut self) -> Result<(), BackupError> {
        let term = Some(self.node.term());
        if self.admitted != term {
            let Destination { storage, keys, .. } = &self.archive.destination;
            counters::NUM_REQUESTS.add(1);
            self.calls.report.watched(|| marker::admit(&**storage, marker::NAME, keys, false))?;
            self.admitted = term;
        }
        Ok(())
    }

    /// A restored cluster asks these voters whether this one still runs.
    fn note_voters(&mut self) -> Result<(), BackupError> {
        let now = (self.node.term(), lineage::voters(&self.node));
        if self.noted_voters.as_ref() != Some(&now) {
            let (destination, cluster) =
                (&self.archive.destination, self.node.shared().facts.cluster);
            self.calls
                .report
                .watched(|| super::timeline::note_voters(destination, cluster, &now.1))?;
            self.noted_voters = Some(now);
        }
        Ok(())
    }

    fn leads(&self) -> bool {
        leading_term(&self.node).is_some() && !self.node.is_quarantined()
    }

    /// Does what is due, and returns the time until something may be due again.
    fn step(&mut self) -> Duration {
        if !self.leads() {
            self.follow();
            let has_data = self.node.shared().applier.changed_index.load(Ordering::Acquire) > 0;
            return match has_data && self.started.elapsed() < EAGER_TIME {
                true => BUSY_POLL_INTERVAL,
                false => POLL_INTERVAL.min(self.archive.settings.lag),
            };
        }
        let done = self.admit().and_then(|()| match self.state.take() {
            Some(mut state) => {
                let done = self.lead(&mut state);
                self.state = Some(state).filter(|state| !state.is_outdated);
                done.and_then(|wait| self.note_voters().map(|()| wait))
            }
            None => self.begin(),
        });
        if self.state.is_none()
            && let Some((_, oldest)) = self.applied.front().copied()
        {
            // What the destination has is unknown. Renew the oldest sample, so that the retained
            // log survives even if this node loses the leadership.
            self.applied = VecDeque::from([(Instant::now(), oldest)]);
        }
        let wait = match done {
            Ok(wait) => {
                self.note_success();
                wait.min(POLL_INTERVAL)
            }
            Err(error) => self.note_failure(error.to_string()),
        };
        self.publish(true);
        wait
    }

    /// On a follower: drops the leader's state, and retains the log of the last `FOLLOWER_KEEPS`.
    fn follow(&mut self) {
        let now = Instant::now();
        if let Some(position) = self.state.take().and_then(|state| state.position) {
            self.applied.push_back((now, position.last.index));
        }
        if self.applied.back().is_none_or(|(at, _)| now - *at >= FOLLOWER_NOTE_INTERVAL) {
            self.applied.push_back((now, self.node.applied()));
        }
        while self.applied.get(1).is_some_and(|(at, _)| now - *at >= FOLLOWER_KEEPS) {
            self.applied.pop_front();
        }
        let oldest = self.applied.front().map(|(_, index)| *index);
        self.node.keep_log_after(oldest);
        self.logged_failure = None;
        self.failures = 0;
        self.restore_test = None;
        self.log_end_missing_since = None;
        self.publish(false);
    }

    fn note_success(&mut self) {
        self.failures = 0;
        if self.logged_failure.take().is_some() {
            log::info!(target: "archive", "continuous backups have resumed");
            if let Some(state) = &mut self.state {
                state.maintenance.audit_anew();
                state.next_restore_test = Instant::now();
            }
        }
    }

    /// Returns the pause before the retry.
    fn note_failure(&mut self, text: String) -> Duration {
        counters::NUM_FAILURES.add(1);
        self.failures += 1;
        // Bad credentials may have hidden the marker of encryption, so it is checked again.
        self.admitted = None;
        if self.logged_failure.as_ref().is_none_or(|(_, at)| at.elapsed() >= REMIND_INTERVAL) {
            log::warn!(
                target: "archive",
                "continuous backups are failing, and the log is retained until they resume: {text}"
            );
            self.logged_failure = Some((text, Instant::now()));
        } else if let Some((logged_failure, _)) = &mut self.logged_failure {
            *logged_failure = text;
        }
        retry_pause(self.failures)
    }

    /// The destination has the log up to `position`. That after `needed` stays if there is room.
    fn note_archived(&self, position: Position, needed: Position) {
        self.node.note_archived(position.last.index, position.time_us);
        self.node.keep_log_after(Some(needed.last.index));
    }

    /// Publishes the state for `/status`, the metrics and the alarms.
    fn publish(&self, is_active: bool) {
        let state = self.state.as_ref();
        // Without a base before it, nobody can restore what was sent.
        let whole = state.filter(|state| !state.chain.is_broken());
        let position = whole.and_then(|state| state.position);
        let sound = whole.filter(|state| state.maintenance.finds_nothing_lost());
        let complete_us = sound.map(|state| state.caught_up_us).filter(|it| *it > 0);
        if let Some(time_us) = complete_us {
            metrics::ARCHIVE_TIME.store(time_us.cast_unsigned() / 1_000_000, Ordering::Relaxed);
        }
        let complete_us = complete_us.or(self.calls.report.state.lock().complete_us);
        let restore_test = self.restore_test.as_ref().and_then(|test| test.alarm("base backup"));
        let ahead = position.map(|it| it.time_us).filter(|it| super::is_in_future(*it));
        let ahead = ahead.map(|time_us| {
            format!("a clock was ahead, and a write has the time {}: until then, restore with -to-index and not with -to-time", utc_us(time_us))
        });
        let failure = self.logged_failure.as_ref().map(|(text, _)| text.clone());
        *self.calls.report.state.lock() = State {
            is_active,
            complete_us: complete_us.filter(|_| is_active),
            sent: position.map(|position| (position.last.index, position.time_us)),
            base: state.and_then(|state| state.bases.last()).map(|base| base.applied.index),
            failures: [failure, restore_test, ahead]
                .into_iter()
                .flatten()
                .chain(state.into_iter().flat_map(ArchiveState::alarms))
                .collect(),
            restore_test: self.restore_test.clone(),
        };
    }

    fn lead(&mut self, state: &mut ArchiveState) -> Result<Duration, BackupError> {
        // It comes before the uploads, which a full destination fails.
        self.delete_old(state)?;
        state.maintenance.has_freed = false;
        if Instant::now() >= state.next_log || self.has_many_skips_after(state.position) {
            let next_log = Instant::now() + self.archive.settings.lag;
            self.send_log(state)?;
            self.join_small(state)?;
            state.next_log = next_log;
        }
        self.audit(state)?;
        let has_more = self.work_on_base(state)?;
        self.backfill(state)?;
        if has_more {
            return Ok(Duration::ZERO);
        }
        let wait = state.next_log.saturating_duration_since(Instant::now());
        Ok(match state.work {
            BaseWork::Sending(_) => wait.min(BUSY_POLL_INTERVAL),
            _ if state.maintenance.is_busy() => wait.min(BUSY_POLL_INTERVAL),
            _ => wait,
        })
    }
}

impl ArchiveState {
    fn alarms(&self) -> impl Iterator<Item = String> {
        self.maintenance.alarms().chain(self.base_problem.clone())
    }
}

fn retry_pause(failures: u32) -> Duration {
    backoff(failures, RETRY_MIN, RETRY_MAX)
}
