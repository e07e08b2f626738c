//! Loads a backup into a new cluster (`-auto-restore`).
//!
//! Up to the end, nobody else reaches the node: it tells clients and other nodes that the store
//! is not open. So nobody can write to the empty database, and a node that could not be restored
//! never looks healthy. The leader loads the backup through the log, and the others wait for it.
//! A node that is alone adopts the file before it runs, which needs far less disk space.
//! After a crash, the next start begins again, unless the load was applied.

use super::settings::{IfMissing, RestoreSettings, read_keys};
use crate::backup::empty_start;
use crate::backup::encryption::Keys;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use crate::backup::history::apply_committed;
use crate::backup::lineage::{ORIGIN_FILE, Origin};
use crate::backup::restore_test::Fetched;
use crate::backup::schedule::retry;
use crate::backup::storage::{Location, Storage};
use crate::backup::task;
use ferrolite_base::auth::Callers;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::durable;
use ferrolite_base::sys::oneshot;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_base::telemetry::vars;
use ferrolite_base::text::duration;
use ferrolite_replica::coordinator::{
    Coordinator, LoadRequest, LoadSource, PACKED_START_BYTES, has_magic, is_sql,
};
use ferrolite_replica::node::history::epoch::{Cause, Epoch, Forks};
use ferrolite_replica::node::{NodeHandle, Store};
use ferrolite_sql::load;
use raft::ClusterId;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The poll interval of a wait.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long the leader may take to say whether it serves.
const LEADER_TIME_MAX: Duration = Duration::from_secs(1);
/// The limit for each step of the load that waits for other nodes.
const STEP_TIME_MAX: Duration = Duration::from_secs(30);
/// Without a limit by the operator. A silent connection ends much earlier.
pub(crate) const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(7 * 24 * 3600);
/// A download that cannot be resumed begins again.
pub(crate) const DOWNLOADS_MAX: u32 = 3;

const STOPPED: &str = "stopped before the auto-restore: the next start does it";

/// Makes a database file in a directory of the newest state at a location.
type Fetch = fn(&Location, &Keys, (&Path, Purpose), &Cancel) -> Result<Download, BackupError>;
type Download = (Fetched, Origin, Forks);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The file has no name.
    Load,
    /// It is the `adopted_file` of the directory.
    Adoption,
}

/// The `-auto-restore` of a starting node.
pub struct Restore {
    settings: RestoreSettings,
    if_missing: Option<IfMissing>,
    pub(crate) keys: Keys,
    fetch: Fetch,
}

enum Outcome {
    Restored,
    /// The cluster has got data from another leader meanwhile.
    Overtaken,
    /// There is none, and the operator permits that.
    NoBackup,
}

impl Restore {
    /// Reads the configuration file. Nothing is asked over the network.
    pub(crate) fn new(path: &Path, fetch: Fetch) -> Result<Restore, BackupError> {
        let settings = RestoreSettings::read(path).map_err(BackupError::other)?;
        let keys = read_keys("auto-restore", path).map_err(BackupError::other)?;
        Ok(Restore { settings, if_missing: IfMissing::read(path)?, keys, fetch })
    }

    /// Blocks until the cluster has its data, or does not need any. `dir` is the data directory.
    /// `coordinator` must be one that nobody else asks.
    ///
    /// # Errors
    /// The restore has failed, or `cancel` came first. The next start tries again.
    pub fn run(
        &self,
        dir: &Path,
        coordinator: &Coordinator,
        node: &NodeHandle,
        cancel: &Cancel,
    ) -> Result<(), String> {
        let applier = &node.shared().applier;
        let has_data = || applier.changed_index.load(Ordering::Acquire) > 0;
        if has_data() {
            log::info!(
                target: "rqlited",
                "auto-restore requested, but data already exists in {}, skipping", dir.display()
            );
            return Ok(());
        }
        // What another leader has committed when it served already. This node must have it too
        // before anybody reads here.
        let mut goal = None;
        let is_new =
            !dir.join(ORIGIN_FILE).exists() && applier.created_us.load(Ordering::Acquire) == 0;
        let may_stay_empty = self.settings.continue_on_failure || self.if_missing.is_some();
        // It is recorded in advance, because this node may end before it knows, and then be
        // started without the flag.
        empty_start::record(dir, true).context(dir.display())?;
        loop {
            let leads = node.is_leader() && applier.caught_up.load(Ordering::Acquire);
            if !leads && goal.is_none() {
                // Then that one has its data, or shall have none.
                goal = coordinator.other_leader_commit(LEADER_TIME_MAX);
            }
            // Only a leader that serves can tell whether the data are from the backup.
            let is_filled = has_data() && (leads || !may_stay_empty);
            if is_filled || goal.is_some_and(|goal| node.applied() >= goal) {
                vars::store::NUM_AUTO_RESTORES_SKIPPED.add(1);
                log::info!(
                    target: "store", "different node became leader, not performing auto-restore"
                );
                // This node may come to lead before the cluster has made its first backup.
                if is_new && has_data() && !may_stay_empty {
                    note(&Origin::default(), Forks::new(), dir, node.shared().facts.cluster)?;
                }
                if !may_stay_empty {
                    empty_start::record(dir, false).context(dir.display())?;
                } else if has_data() {
                    // The leader says in its handshake whether the cluster was restored.
                    coordinator.greet_leader(STEP_TIME_MAX);
                    let origin = Origin::read(dir, node.shared().facts.cluster);
                    empty_start::record(dir, origin.is_none()).context(dir.display())?;
                }
                return Ok(());
            }
            if leads {
                let opened = self.settings.location.open_directory(cancel);
                opened.context("failed to create storage client")?;
                match self.restore(dir, coordinator, node, cancel) {
                    Ok(Outcome::Overtaken) => continue,
                    Err(_) if cancel.is_cancelled() => {}
                    // Another node leads now, and restores.
                    Err(error) if !node.is_leader() => {
                        log::warn!(target: "store", "{error}");
                    }
                    outcome => return self.conclude(dir, outcome),
                }
            }
            if cancel.sleep(POLL_INTERVAL) {
                return Err(STOPPED.to_owned());
            }
        }
    }

    /// Takes the place of [`Restore::run`] for a new store that is the only member of its cluster.
    pub fn run_alone(&self, dir: &Path, store: &mut Store, cancel: &Cancel) -> Result<(), String> {
        empty_start::record(dir, true).context(dir.display())?;
        let opened = self.settings.location.open_directory(cancel);
        opened.context("failed to create storage client")?;
        let outcome = self.adopt(dir, store, cancel);
        load::discard(dir).context(dir.display())?;
        match outcome {
            Err(_) if cancel.is_cancelled() => Err(STOPPED.to_owned()),
            outcome => self.conclude(dir, outcome),
        }
    }

    fn adopt(
        &self,
        dir: &Path,
        store: &mut Store,
        cancel: &Cancel,
    ) -> Result<Outcome, BackupError> {
        let Some((_, origin, forks)) = self.download(dir, Purpose::Adoption, cancel)? else {
            return Ok(Outcome::NoBackup);
        };
        let cluster = store.cluster();
        self.install(dir, cluster, (origin, forks), || store.adopt().map_err(BackupError::other))
    }

    /// Whether the node may start after its own attempt.
    fn conclude(&self, dir: &Path, outcome: Result<Outcome, BackupError>) -> Result<(), String> {
        match outcome {
            Ok(Outcome::Restored) => vars::store::NUM_AUTO_RESTORES.add(1),
            Ok(Outcome::Overtaken) => {}
            Ok(Outcome::NoBackup) => {
                durable::remove(dir, ORIGIN_FILE).context(dir.display())?;
                let location = &self.settings.location;
                log::info!(target: "rqlited", "there is no backup at {location}, starting empty");
            }
            Err(error) => {
                vars::store::NUM_AUTO_RESTORES_FAILED.add(1);
                // With the right key or choice, the next start restores everything.
                if !self.settings.continue_on_failure || error.needs_operator() {
                    return Err(error.into());
                }
                // An empty cluster replaces nothing.
                durable::remove(dir, ORIGIN_FILE).map_err(|error| error.to_string())?;
                log::error!(target: "rqlited", "{error}, continuing with node startup anyway");
            }
        }
        Ok(())
    }

    /// `None`: there is no backup, and the operator permits that.
    fn download(
        &self,
        dir: &Path,
        purpose: Purpose,
        cancel: &Cancel,
    ) -> Result<Option<Download>, BackupError> {
        let location = &self.settings.location;
        log::info!(target: "rqlited", "auto-restore requested, initiating download");
        let began = Instant::now();
        let fetch = |location: &Location, end: &Cancel| {
            (self.fetch)(location, &self.keys, (dir, purpose), end)
        };
        let fetched = self.within(DOWNLOAD_TIME_MAX, cancel, fetch);
        if let (Err(error), Some(if_missing)) = (&fetched, &self.if_missing)
            && if_missing.permits(error)
        {
            return Ok(None);
        }
        let (fetched, origin, forks) = fetched
            .inspect_err(|_| vars::downloader::NUM_DOWNLOADS_FAIL.add(1))
            .context("failed to download auto-restore file")?;
        vars::downloader::NUM_DOWNLOADS_OK.add(1);
        vars::downloader::DOWNLOAD_BYTES.add(fetched.bytes);
        let took = duration::format(began.elapsed());
        log::info!(target: "rqlited", "auto-restore file downloaded in {took}");
        let mut start = vec![0; fetched.bytes.min(PACKED_START_BYTES as u64) as usize];
        if fetched.file.read_exact_at(&mut start, 0).is_err()
            || !(has_magic(&start) || is_sql(&start))
        {
            return Err(Failed(format!(
                "failed to preload auto-restore data: file {location} is not a valid SQLite file"
            )));
        }
        Ok(Some((fetched, origin, forks)))
    }

    fn restore(
        &self,
        dir: &Path,
        coordinator: &Coordinator,
        node: &NodeHandle,
        cancel: &Cancel,
    ) -> Result<Outcome, BackupError> {
        let Some((fetched, origin, forks)) = self.download(dir, Purpose::Load, cancel)? else {
            return Ok(Outcome::NoBackup);
        };
        // Another node may have led during the download, and served. After this check, nobody has
        // written as long as the term lasts, and the load ends with the term.
        apply_committed(node)?;
        let loader = coordinator.private_for(node.clone());
        loader.only_in(node.term());
        apply_committed(node)?;
        if node.shared().applier.changed_index.load(Ordering::Acquire) > 0 {
            return Ok(Outcome::Overtaken);
        }
        let cluster = node.shared().facts.cluster;
        self.install(dir, cluster, (origin, forks), || load(&loader, fetched, cancel))
    }

    /// Records where the data come from, and lets `replace` put them in place.
    fn install(
        &self,
        dir: &Path,
        cluster: ClusterId,
        (mut origin, forks): (Origin, Forks),
        replace: impl FnOnce() -> Result<(), BackupError>,
    ) -> Result<Outcome, BackupError> {
        let location = &self.settings.location;
        log::info!(target: "store", "this node is now leader, auto-restoring from {location}");
        // A cluster that is still empty may find its own backups. It is not its own ancestor.
        let own = origin.clusters.remove(&cluster.to_string());
        let has_ancestor = own.is_none() || !origin.clusters.is_empty();
        if has_ancestor {
            note(&origin, forks, dir, cluster)?;
        }
        replace().context(format_args!("failed to auto-restore from {location}"))?;
        if has_ancestor {
            empty_start::record(dir, false).context(dir.display())?;
        }
        log::info!(target: "store", "node auto-restored successfully from {location}");
        Ok(Outcome::Restored)
    }

    /// Asks the destination within `limit` and the operator's `timeout`, however many requests it
    /// takes.
    pub(crate) fn within<T>(
        &self,
        limit: Duration,
        cancel: &Cancel,
        ask: impl FnOnce(&Location, &Cancel) -> Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        let timeout = self.settings.timeout.unwrap_or(limit).min(limit);
        let end = Cancel::default();
        let watch = || {
            crossbeam_channel::select! {
                recv(cancel.closed()) -> _ => {}
                recv(end.closed()) -> _ => {}
                default(timeout) => {}
            }
            end.cancel();
        };
        std::thread::scope(|scope| {
            Thread::new("restore", OnPanic::Alarm).spawn_scoped(scope, watch)?;
            let mut fetched = ask(&self.settings.location, &end);
            if end.is_cancelled() {
                let timeout = duration::format(timeout);
                fetched =
                    fetched.context(format!("it did not finish within the timeout of {timeout}"));
            }
            end.cancel();
            fetched
        })
    }
}

/// Fetches a periodic backup for a restore.
pub(crate) fn download(
    storage: &dyn Storage,
    keys: &Keys,
    name: &str,
    dir: &Path,
) -> Result<Fetched, BackupError> {
    let fetch = || super::fetch(storage, keys, name, dir, DOWNLOAD_TIME_MAX);
    retry(DOWNLOADS_MAX, fetch, |error| error.may_pass()).context(name)
}

fn note(origin: &Origin, forks: Forks, dir: &Path, cluster: ClusterId) -> Result<(), BackupError> {
    let epoch = origin.epoch(cluster, Cause::AutoRestore);
    let written = Epoch { forks, ..epoch }.write(dir);
    written.context(dir.join(ORIGIN_FILE).display())
}

fn load(coordinator: &Coordinator, fetched: Fetched, cancel: &Cancel) -> Result<(), BackupError> {
    let request = LoadRequest {
        source: LoadSource::File { file: fetched.file, bytes: fetched.bytes },
        redirect: false,
        callers: Callers::default(),
        timeout: STEP_TIME_MAX,
        idempotency_key: None,
        key_lifetime: Default::default(),
        is_first: true,
    };
    let (done, rx) = oneshot::channel();
    coordinator.load_file(request, done);
    let start = rx.recv().map_err(BackupError::other)?.map_err(BackupError::other)?;
    match task::wait(&task::spawn("restore", start)?, cancel) {
        Some(loaded) => loaded.map(drop).map_err(BackupError::other),
        None => Err(Failed("it was interrupted".into())),
    }
}
