//! The thread `backup`, which uploads periodic backups to a *destination* (a directory or bucket).
//! The server starts it on every node with `Plan::start`, but only the leader uploads.
//!
//! A backup is due at each interval and on a *demand* (a request to back up now), if the database
//! has changed. Each backup records its last write's index, so a new leader can tell that too.
//!
//! - `upload`: makes and stores one backup
//! - `checks`: makes sure that a restore would yield that backup, and deletes older ones
//! - `ownership`: whether a backup may take the place of the one that is there
//! - `fork_detection`: finds backups of a clone, which has this cluster's ID but a diverging log
//! - `report`: `/status` and the alarms

mod checks;
mod fork_detection;
mod ownership;
mod report;
mod upload;

use super::listing::{BackupListing, PeriodicBackup};
use super::objects;
use super::settings::{BackupSettings, mount_guard};
use crate::backup::age::unix_us;
use crate::backup::destination::Destination;
use crate::backup::error::Context;
use crate::backup::last::LastBackup;
use crate::backup::lineage::{self, Replaced, Running};
use crate::backup::schedule::{Wait, backoff, leading_term, rest_of};
use crate::backup::storage::{Entry, Kind, MountGuard};
use crate::backup::task;
use crossbeam_channel::Receiver;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::telemetry::vars;
use ferrolite_base::text::duration;
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::node::NodeHandle;
use ferrolite_replica::node::history::epoch::Epoch;
use ferrolite_sql::LogicalHash;
use fork_detection::ForkDetector;
use raft::Term;
use report::{Report, State};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

/// The interval of the check whether this node leads.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest time between checks of the destination, however long the backup interval is.
const CHECK_INTERVAL: Duration = Duration::from_secs(900);
/// After a failure, the next attempt does not wait for a long interval.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(30);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(3600);
/// How long a stop waits for the thread to clean up a cancelled upload.
const STOP_TIME_MAX: Duration = Duration::from_secs(5);

/// Backups that are configured, but not begun.
pub struct Plan {
    settings: BackupSettings,
    destination: Destination,
    name: String,
    report: Arc<Report>,
    guard: Arc<MountGuard>,
}

/// The running thread.
pub struct Backups {
    cancel: Cancel,
    ended: Receiver<()>,
}

impl Plan {
    /// Reads the configuration file. Nothing is asked over the network.
    ///
    /// # Errors
    /// The configuration is unreadable or invalid.
    pub fn read(path: &Path) -> Result<Plan, String> {
        let (settings, keys) = BackupSettings::read_with_keys(path)?;
        let (directory, name) =
            settings.location.directory_and_name().context("failed to create storage client")?;
        let report = Report::new(settings.location.destination());
        report.state.lock().interval = settings.interval;
        let guard = Arc::new(mount_guard(path));
        let destination = Destination::deferred(directory, keys, &guard);
        Ok(Plan { settings, destination, name, report, guard })
    }

    /// Checks that the destination can be written to. A destination that cannot be reached now must
    /// not keep a node from its start.
    ///
    /// # Errors
    /// The configuration is wrong.
    pub fn check(&self) -> Result<(), String> {
        let Plan { settings, destination, name, report, .. } = self;
        let shown = &report.destination;
        let what = if settings.location.kind() == Kind::File { "directory" } else { shown };
        if let Some(error) = report.access.check(destination, name, settings.verify, what)? {
            log::warn!(target: "uploader", "{shown} cannot be reached now, backups begin when it can: {error}");
        }
        Ok(())
    }

    pub fn last_backup(&self) -> LastBackup {
        let storage = Arc::clone(&self.destination.storage);
        let name = self.name.clone();
        let stored = Box::new(move |cluster: &str| {
            let listing = BackupListing::take(&*storage, &name)?;
            Ok(listing.newest_of(cluster).and_then(|it| Some(it.id.as_ref()?.index)))
        });
        LastBackup { stored, cancel: self.destination.cancel.clone(), is_continuous: false }
    }

    /// Starts the thread.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(
        self,
        coordinator: &Arc<Coordinator>,
        running: Arc<dyn Running>,
        node: NodeHandle,
        dir: PathBuf,
    ) -> io::Result<Backups> {
        let cancel = self.destination.cancel.clone();
        let report = Arc::clone(&self.report);
        let epoch = Epoch::read(&dir, node.shared().facts.cluster);
        // Only a node without data runs `check`. Unless it was restored, its first backup can wait.
        let is_new = epoch.is_none() && report.access.is_proven();
        let first_wait = Wait::new(if is_new { self.settings.interval } else { Duration::ZERO });
        self.guard.arm(&dir);
        report.start(
            &self.destination,
            &self.name,
            &self.guard,
            coordinator,
            Alarm::PeriodicBackups,
        )?;
        let uploader = Uploader {
            plan: self,
            coordinator: Arc::clone(coordinator),
            running,
            node,
            dir,
            report,
            epoch,
            first_wait,
            leader_state: LeaderState::default(),
        };
        let ended = task::spawn_in_background("backup", move || uploader.run())?;
        Ok(Backups { cancel, ended })
    }
}

impl Backups {
    /// Ends an upload that is under way, and gives it a moment to clean up.
    pub fn stop(self) {
        self.cancel.cancel();
        // A hung file server can block the thread, which is then left behind.
        let _ = self.ended.recv_timeout(STOP_TIME_MAX);
    }
}

/// The newest backup of this cluster.
struct LatestBackup {
    name: String,
    index: u64,
    bytes: u64,
    /// The backup's entry in the destination's listing. `None`: it has not been listed yet.
    listed: Option<Entry>,
    /// The hash of its content, while its restore test is still to be done.
    untested: Option<LogicalHash>,
    /// When it has last passed that test.
    passed: Option<std::time::Instant>,
    /// The hash of its bytes, if this leader has uploaded them.
    sum: Option<blake3::Hash>,
    /// Whether retention has yet to delete the backups that this one supersedes.
    has_older: bool,
    /// The voters that it names, whom a restored cluster asks whether this one still runs.
    voters: Vec<String>,
}

/// What this node has found out as the leader of one term.
#[derive(Default)]
struct LeaderState {
    /// The newest backup. `None`: this cluster has none that can be restored.
    current: Option<LatestBackup>,
    listing: BackupListing,
    /// The last attempt to renew the listing has succeeded.
    is_listing_current: bool,
    /// It has failed, but a later one may succeed.
    is_listing_awaited: bool,
    replaced: Option<Replaced>,
    detector: ForkDetector,
    /// The next backup does not wait for the interval.
    is_urgent: bool,
    /// A lock has refused the first name of this round, so the backup gets one of its own.
    is_locked: bool,
}

impl LeaderState {
    /// Whether the backup predates a fork, and so belongs to both the cluster and its clone.
    fn is_shared(&self, name: &String) -> bool {
        let mut forks = self.listing.forks.values().flatten();
        forks.any(|it| it.backups.contains(name) && !it.own.contains(name))
    }
}

struct Uploader {
    plan: Plan,
    coordinator: Arc<Coordinator>,
    running: Arc<dyn Running>,
    node: NodeHandle,
    dir: PathBuf,
    report: Arc<Report>,
    /// The clusters that this one replaces, if it was restored from a backup.
    epoch: Option<Epoch>,
    /// The time until the first backup of a cluster is due.
    first_wait: Wait,
    leader_state: LeaderState,
}

impl Uploader {
    fn run(mut self) {
        let destination = &self.report.destination;
        let interval = self.plan.settings.interval;
        log::info!(
            target: "uploader", "starting upload to {destination} every {}", duration::format(interval)
        );
        loop {
            if let Some(term) = leading_term(&self.node) {
                self.lead(term);
                self.leader_state = LeaderState::default();
                *self.report.state.lock() = State { interval, ..State::default() };
            } else if !self.node.is_leader() {
                self.coordinator.demands.rx.try_iter().for_each(drop);
            }
            if self.plan.destination.cancel.sleep(POLL_INTERVAL.min(interval)) {
                break;
            }
        }
        log::info!(target: "uploader", "upload service shutting down");
    }

    fn lead(&mut self, term: Term) {
        let interval = self.plan.settings.interval;
        let mut failures = 0;
        let mut backup = self.take_over();
        let mut check = Wait::new(Duration::ZERO);
        let look_interval = lineage::look_interval(self.plan.settings.location.kind());
        let mut look = Wait::new(look_interval);
        let cancel = self.plan.destination.cancel.clone();
        while !cancel.sleep(backup.left().min(check.left()).min(POLL_INTERVAL))
            && leading_term(&self.node) == Some(term)
        {
            let demands: Vec<_> = self.coordinator.demands.rx.try_iter().collect();
            let is_urgent = std::mem::take(&mut self.leader_state.is_urgent) || !demands.is_empty();
            let is_due = is_urgent || backup.left().is_zero();
            // After a failure, it waits for the retry like any other backup.
            let is_due = is_due || failures == 0 && self.names_other_voters();
            let is_check_due = is_due || check.left().is_zero();
            if !is_check_due && !look.left().is_zero() {
                continue;
            }
            look = Wait::new(look_interval);
            if !is_check_due && !self.has_destination_changed() {
                continue;
            }
            let began = Wait::new(interval);
            let had_one = self.leader_state.current.is_some();
            self.check_destination();
            // The check may have found that the backup is lost, or must be replaced.
            let is_urgent = std::mem::take(&mut self.leader_state.is_urgent);
            let is_lost = had_one && self.leader_state.current.is_none();
            let is_due = is_due || is_urgent || is_lost || self.outlived().is_some();
            if is_due {
                // A full destination would fail the upload.
                self.delete_old();
                self.back_up();
            }
            for demand in demands {
                let _ = demand.done_tx.send(self.shortfall().map_or(Ok(()), Err));
            }
            self.test_restore();
            self.delete_old();
            let state = self.report.state.lock();
            failures = if state.needs_retry() { failures + 1 } else { 0 };
            let retry = match failures {
                0 => Duration::MAX,
                _ => backoff(failures, RETRY_PAUSE_MIN, RETRY_PAUSE_MAX),
            };
            check = began.with_length(CHECK_INTERVAL.min(retry));
            let is_missing = state.problem.is_some()
                || state.restore_test.is_some() && self.leader_state.current.is_none();
            backup = match (is_due, is_missing) {
                (true, true) => began.with_length(interval.min(retry)),
                (true, false) => began,
                (false, true) => Wait::new(backup.left().min(retry)),
                (false, false) => backup,
            };
        }
    }

    /// Resumes the schedule of the last process or leader. Returns the wait for the next backup.
    fn take_over(&mut self) -> Wait {
        self.check_destination();
        let cluster = self.cluster();
        let index = self.changed_index();
        let settings = &self.plan.settings;
        let listing = &self.leader_state.listing;
        let foreign = &self.leader_state.detector.foreign;
        if self.leader_state.is_urgent {
            return Wait::new(Duration::ZERO);
        }
        let is_displaced = !foreign.is_empty() || self.is_name_taken();
        let newest =
            listing.backups.iter().filter(|it| !foreign.contains(&it.entry.name)).rfind(|it| {
                it.is_of(&cluster)
                    && (it.stamp_us.is_some() == settings.timestamp
                        || is_displaced
                        || it.metadata.contains_key(objects::DETOUR))
            });
        let Some((newest, id)) = newest.and_then(|it| Some((it, it.id.as_ref()?))) else {
            return self.first_wait;
        };
        self.report.state.lock().inherited = Some(newest.entry.modified);
        if id.index > index {
            // The backup holds writes that a manual recovery has discarded.
            return Wait::new(Duration::ZERO);
        }
        if newest.recipients() != self.plan.destination.keys.label() {
            // New keys apply at once, also to a database that nobody writes to.
            return Wait::new(Duration::ZERO);
        }
        let interim = self.interim_metadata(&newest.entry.name);
        if interim.is_some_and(|path| path.exists() || path.with_extension("next").exists()) {
            // The uploading process ended before it had stored the backup's metadata.
            return Wait::new(Duration::ZERO);
        }
        if id.index == index {
            vars::uploader::NUM_UPLOADS_SKIPPED_ID.add(1);
        }
        self.leader_state.current = Some(LatestBackup {
            name: newest.entry.name.clone(),
            index: id.index,
            bytes: newest.entry.bytes,
            listed: None,
            // The uploading process may have ended before it had tested the backup.
            untested: objects::content(&newest.metadata).filter(|_| settings.verify),
            passed: None,
            sum: None,
            has_older: true,
            voters: newest.voters(),
        });
        Wait::new(time_to_next_backup(newest, settings.interval, unix_us(SystemTime::now())))
    }

    fn cluster(&self) -> String {
        self.node.shared().facts.cluster.to_string()
    }

    fn changed_index(&self) -> u64 {
        self.node.shared().applier.changed_index.load(Ordering::Relaxed)
    }

    /// Says why the destination may still lack a write after [`Uploader::back_up`], if it may.
    fn shortfall(&self) -> Option<String> {
        if self.plan.destination.cancel.is_cancelled() {
            return Some("the leader is stopping".to_owned());
        }
        let LeaderState { current, listing, is_listing_current, .. } = &self.leader_state;
        let cluster = self.cluster();
        let found = current.as_ref().and_then(|current| listing.named(&current.name));
        let is_unsure = !is_listing_current || found.is_some_and(|it| !it.is_of(&cluster));
        let state = self.report.state.lock();
        let loss = state.loss.as_ref().filter(|_| current.is_none());
        let risk = state.restore_risk.as_ref().filter(|_| is_unsure);
        state.problem.as_ref().or(loss).or(risk).cloned()
    }

    /// The successors that a restore would prefer to this cluster, although it still runs.
    fn outlived(&self) -> Option<Replaced> {
        let outlived = lineage::outlived(&self.leader_state.listing.timelines, &self.cluster());
        outlived.filter(|_| self.changed_index() > 0)
    }

    /// Whether the newest backup names a node that is no voter, or lacks one.
    fn names_other_voters(&self) -> bool {
        let current = self.leader_state.current.as_ref();
        current.is_some_and(|it| it.voters != lineage::voters(&self.node))
    }

    fn has_news(&self) -> bool {
        // An empty database needs no backup.
        self.changed_index() > self.leader_state.current.as_ref().map_or(0, |it| it.index)
            || self.outlived().is_some()
            || self.names_other_voters()
    }

    /// Whether the newest backup has another name than it should, because that was locked.
    fn is_detoured(&self) -> bool {
        let LeaderState { current, listing, .. } = &self.leader_state;
        let listed = current.as_ref().and_then(|it| listing.named(&it.name));
        !self.plan.settings.timestamp
            && listed.is_some_and(|it| it.metadata.contains_key(objects::DETOUR))
    }

    /// Makes a backup if there is something new, or the plain name has older data.
    fn back_up(&mut self) {
        let outlives = self.outlived();
        if !self.has_news() && !self.is_detoured() {
            vars::uploader::NUM_UPLOADS_SKIPPED.add(1);
            self.report.state.lock().problem = None;
            return;
        }
        let problem = self.upload(outlives.as_ref()).err().map(String::from);
        let problem = problem.filter(|_| !self.plan.destination.cancel.is_cancelled());
        self.report.state.lock().problem.clone_from(&problem);
        match problem {
            None => self.check_destination(),
            Some(problem) => {
                vars::uploader::NUM_UPLOADS_FAIL.add(1);
                log::error!(target: "uploader", "failed to upload to {}: {problem}", self.report.destination);
            }
        }
    }
}

/// The rest of the interval, counted from the earlier of the backup's upload and its timestamp.
fn time_to_next_backup(backup: &PeriodicBackup, interval: Duration, now_us: i64) -> Duration {
    let rest = |since_us| rest_of(interval, since_us, now_us);
    rest(backup.stored_us()).min(backup.stamp_us.map_or(interval, rest))
}
