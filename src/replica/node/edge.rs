//! The replica of an edge node: a database and its readers, without Raft and without a log. The
//! thread `follow` applies to it what a source has applied before.
//!
//! The layers above get an ordinary [`NodeHandle`], of a node that never has a leader. Each commit
//! is synced before readers see it, because no log could bring it back after a power cut.

use super::database::Database;
use super::handle::NodeHandle;
use super::repair::damage::scrub;
use super::repair::verify::spawn_hash;
use super::startup::open::{DATABASE_FILE, NodeOptions, open_readers, shared_state};
use super::threads::inbox::inbox;
use super::threads::spawn::{spawn_critical, stop_process};
use crate::node::repair::releases::who_replays;
use crate::node::space::snapshot_space::{RECLAIM_POLL_INTERVAL, RECLAIM_TIME_MAX};
use ferrolite_base::command::{Action, Decision, Extensions, FeatureLevel};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::clock;
use ferrolite_base::sys::machine::loans;
use ferrolite_base::sys::thread::{OnPanic, Periodic, Thread};
use ferrolite_sql::extensions;
use ferrolite_sql::integrity::checksums;
use ferrolite_sql::integrity::digest::{Digest, DigestAt};
use ferrolite_sql::monitor::applying::Applying;
use ferrolite_sql::transfer::swap;
use ferrolite_sql::transfer::writer::INCOMING_FILE;
use ferrolite_sql::{
    Fatal, Incoming, Item, SnapshotReader, SpaceShortage, Supervised, Writer, WriterOptions,
};
use raft::{ClusterId, Entry, LogId};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// After this time an entry is tried again even if the space on the disk seems too small.
const SHORTAGE_TIME_MAX: Duration = Duration::from_secs(60);

pub struct EdgeReplica {
    database: Database,
    handle: NodeHandle,
    level_max: FeatureLevel,
    scrub: JoinHandle<()>,
    disk: Periodic,
    /// Why the next entry could not be applied, and when.
    shortage: Option<(SpaceShortage, Instant)>,
    lacks_memory: bool,
}

/// Why no more entries were applied.
enum StopReason {
    /// This program, its flags or its disk cannot apply the next one.
    Unfit(String),
    NoMemory,
    Failed(Fatal),
}

impl From<Fatal> for StopReason {
    fn from(fatal: Fatal) -> StopReason {
        StopReason::Failed(fatal)
    }
}

pub fn check_level(level: FeatureLevel, level_max: FeatureLevel) -> Result<(), String> {
    match level <= level_max {
        true => Ok(()),
        false => Err(format!(
            "the cluster is at feature level {level}, and this node goes up to level {level_max}: upgrade it"
        )),
    }
}

pub fn check_extensions(in_force: &Extensions) -> Result<(), String> {
    extensions::lack(in_force).map_or(Ok(()), Err)
}

/// Makes a snapshot the database of a directory that has none.
pub fn place(incoming: Incoming, dir: &Path) -> io::Result<()> {
    let path = dir.join(DATABASE_FILE);
    swap::remove_database(&path)?;
    std::fs::rename(&incoming.path, &path)?;
    checksums::follow_rename(&incoming.path, &path);
    swap::sync_dir(dir)
}

/// Takes the closed database out of service, and keeps its pages for the next snapshot.
pub fn begin_snapshot_with_database(dir: &Path) -> Result<(), String> {
    let path = dir.join(DATABASE_FILE);
    std::fs::rename(&path, dir.join(INCOMING_FILE))
        .map_err(|it| format!("{}: {it}", path.display()))
}

fn open_database(options: &NodeOptions) -> Result<Database, Fatal> {
    let path = options.data_dir.join(DATABASE_FILE);
    let snapshot = SnapshotReader::open(&path).map_err(|fatal| fatal.or_bad_header(&path))?;
    let cluster = { snapshot }.meta().cluster;
    let writer_options = WriterOptions { foreign_keys: options.foreign_keys, cluster };
    let mut writer = Writer::open(&path, &writer_options)?;
    writer.check_writable()?;
    Ok(Database::new(writer, writer_options).of_edge_replica())
}

/// Starts the thread that recalls loans when the disk gets short.
fn watch_disk(node: NodeHandle) -> io::Result<Periodic> {
    node.state.space.lend();
    let heard_rx = node.state.space.heard_short().clone();
    let thread = Thread::new("disk", OnPanic::Abort).stack_size(256 * 1024);
    Periodic::start_with_wakeup(thread, Cancel::default(), heard_rx, move |_| {
        node.state.space.poll(&node.state, &node.readers).poll_interval()
    })
}

impl EdgeReplica {
    /// `None`: there is no database, or it was too damaged to be opened.
    pub fn open(
        options: &NodeOptions,
        level_max: FeatureLevel,
    ) -> Result<Option<EdgeReplica>, String> {
        let path = options.data_dir.join(DATABASE_FILE);
        let text = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let mut database = match path.exists().then(|| open_database(options)) {
            None => return Ok(None),
            Some(Ok(database)) => database,
            Some(Err(fatal)) if fatal.is_damage() => {
                log::error!(target: "store", "{}: its intact pages are reused for a new snapshot", text(&fatal));
                return begin_snapshot_with_database(&options.data_dir).map(|()| None);
            }
            Some(Err(fatal)) => return Err(text(&fatal)),
        };
        let cluster = database.options().cluster;
        let applied = database.applied().id;
        let state = shared_state(&database, Vec::new(), options, (cluster, applied, applied.term));
        let state = Arc::new(state.map_err(|error| text(&error))?);
        let mut status = state.raft.status.lock();
        status.state = "Edge";
        status.voter = false;
        drop(status);
        state.applier.caught_up.store(true, Ordering::Release);
        state.copy.hashes.begin_at(applied.index);
        let readers = open_readers(&mut database, options, &state.space);
        // Nobody receives from this inbox, so whatever needs Raft fails at once.
        let (raft_tx, _) = inbox(1);
        let handle = NodeHandle { raft_tx, state, readers, apply_timeout: options.apply_timeout };
        let scrubbed = handle.clone();
        let scrub =
            spawn_critical("scrub", move || scrub::run(&scrubbed)).map_err(|it| text(&it))?;
        let disk = watch_disk(handle.clone()).map_err(|it| text(&it))?;
        log::info!(target: "store", "the database of this edge replica holds index {applied}");
        Ok(Some(EdgeReplica {
            database,
            handle,
            level_max,
            scrub,
            disk,
            shortage: None,
            lacks_memory: false,
        }))
    }

    pub fn handle(&self) -> &NodeHandle {
        &self.handle
    }

    pub fn cluster(&self) -> ClusterId {
        self.database.options().cluster
    }

    pub fn applied(&self) -> LogId {
        self.database.applied().id
    }

    /// The database has diverged or is damaged, so only a snapshot can go on.
    pub fn needs_repair(&self) -> bool {
        self.handle.is_quarantined() || self.handle.state.review_damage(self.database.file())
    }

    /// Truncates the `-wal` file and punches holes, if the thread `disk` asks. Call it regularly.
    pub fn reclaim(&mut self) {
        let state = &self.handle.state;
        if state.space.reclaim.is_for_applier.swap(false, Ordering::AcqRel)
            && !state.damage.is_proven()
        {
            state.end_transfers_for_space();
            let truncated = self.database.truncate_wal();
            if let Err(fatal) =
                truncated.and_then(|_| state.space.reclaim.punch(state, &mut self.database))
                && !fatal.is_damage()
            {
                self.stop(&fatal);
            }
        }
    }

    /// Has caches and loans dropped for a snapshot, and returns the bytes that it may take. It
    /// leaves half as much as entries do, so that a disk which they have filled takes a small one.
    pub fn make_room(&mut self, bytes: u64) -> u64 {
        let state = Arc::clone(&self.handle.state);
        let Some(room) = state.space.room() else {
            return state.space.disk().free_bytes().unwrap_or(u64::MAX);
        };
        let floor = room.min_bytes() / 16;
        let is_curable = || room.spare() + loans::lent_bytes() >= bytes + floor;
        let deadline = Instant::now() + RECLAIM_TIME_MAX;
        while room.free() < bytes + floor && is_curable() && Instant::now() < deadline {
            state.space.want_for_database(bytes + floor);
            std::thread::sleep(RECLAIM_POLL_INTERVAL);
            self.reclaim();
        }
        room.free().saturating_sub(floor)
    }

    /// Whether the last attempt has stopped at a write that only a snapshot gets this node past.
    pub fn take_lack_of_memory(&mut self) -> bool {
        std::mem::take(&mut self.lacks_memory)
    }

    /// The entry for which the disk had no room at the last attempt.
    pub fn stalled_at(&self) -> Option<raft::Index> {
        self.shortage.map(|(shortage, _)| shortage.entry)
    }

    /// The leader had nothing that this replica lacks at this moment of [`clock::boot_now`].
    /// `freshness` counts from it.
    pub fn note_fresh_at(&self, moment: Instant) {
        let state = &self.handle.state;
        // A moment before the start cannot be stored, and counts as never.
        state.raft.leader_heard_ms.fetch_max(state.boot_ms(moment), Ordering::Relaxed);
    }

    /// Applies the entries that follow the applied one, with what the source knows of them.
    /// `skipped` says how many statements it has kept of each entry that it has skipped.
    ///
    /// # Errors
    /// Why the rest of them cannot be applied until a person helps. Reads go on.
    pub fn apply(
        &mut self,
        entries: &[Entry],
        skipped: &[(LogId, u64)],
        cancelled: &[Decision],
        digests: &[DigestAt],
    ) -> Result<(), String> {
        let applying = Arc::new(Applying::of_edge(cancelled.iter().copied()));
        let supervised = Supervised::by(&applying);
        self.handle.readers.expected_digests().set(digests);
        let applied = self.apply_all(entries, skipped);
        drop(supervised);
        // After a failure, the digest in memory may include half an entry.
        if !self.check_digests(std::iter::empty()) {
            self.database.start_over().unwrap_or_else(|fatal| self.stop(&fatal));
            return Ok(());
        }
        self.handle.readers.expected_digests().set(&[]);
        match applied {
            Ok(()) => Ok(()),
            Err(StopReason::Unfit(why)) => Err(why),
            Err(StopReason::NoMemory) => {
                self.lacks_memory = true;
                Ok(())
            }
            Err(StopReason::Failed(fatal)) if fatal.is_damage() => {
                log::error!(target: "store", "{fatal}: the database is repaired from the source");
                self.database.abandon_transaction();
                self.handle.state.damage.halt(fatal.text);
                Ok(())
            }
            Err(StopReason::Failed(fatal)) => {
                // A failed sync is never tried again.
                let is_lasting = fatal.is_of_machine() && !fatal.is_of_full_disk();
                if is_lasting || self.database.start_over().is_err() {
                    self.stop(&fatal);
                }
                self.publish();
                Err(format!("an entry cannot be applied: {fatal}"))
            }
        }
    }

    fn apply_all(&mut self, entries: &[Entry], skipped: &[(LogId, u64)]) -> Result<(), StopReason> {
        if let Some((shortage, since)) = self.shortage {
            self.handle.state.space.want_for_database(shortage.bytes);
            self.handle.state.end_transfers_for_space();
            self.database.truncate_wal()?;
            let lacks =
                self.handle.state.space.room().is_some_and(|it| it.spare() < shortage.bytes);
            // An attempt would only fill the disk again.
            if lacks && !shortage.is_elsewhere && clock::since(since) < SHORTAGE_TIME_MAX {
                return Err(StopReason::Unfit(shortage.to_string()));
            }
        }
        let mut batch = Vec::new();
        for entry in entries {
            let item = self.decode(entry).map_err(StopReason::Unfit);
            let kept = skipped.iter().find(|(id, _)| *id == entry.id).map(|(_, kept)| *kept);
            if kept.is_some() || item.as_ref().map_or(true, Item::may_exchange) {
                self.commit(&mut batch)?;
            }
            if let Some(kept) = kept {
                self.database.sync_commits()?;
                self.database.skip_after(entry.id, Item::decode(entry).ok().as_ref(), kept)?;
                self.publish();
                continue;
            }
            let item = item?;
            self.database.has_space_for(entry.id.index, &item)?;
            self.check_space()?;
            if let Some(incoming) = self.database.take_load(entry.id, &item)? {
                self.exchange(incoming);
                continue;
            }
            let ends_batch = item.ends_batch();
            let action = item.command().map(|it| &it.action);
            let is_hashed = matches!(action, Some(Action::Hash));
            if let Some(Action::Verdict { index, hash }) = action {
                self.handle.state.on_verdict(*index, *hash);
            }
            batch.push((entry.id, item.unpacked()));
            if ends_batch {
                self.commit(&mut batch)?;
            }
            if is_hashed && let Some((source, pin)) = self.handle.state.begin_hash(&self.database) {
                spawn_hash(source, pin, Arc::clone(&self.handle.state));
            }
        }
        self.commit(&mut batch)
    }

    /// Fails for an entry that this node cannot apply, or after which it could apply no other.
    fn decode(&self, entry: &Entry) -> Result<Item, String> {
        let item = Item::decode(entry).map_err(|error| {
            format!("entry {} is of a later feature level ({error}): upgrade this node", entry.id)
        })?;
        match item.command().map(|command| &command.action) {
            Some(Action::Configure(settings)) => check_level(settings.level, self.level_max)?,
            Some(Action::UseExtensions(in_force)) => check_extensions(in_force)?,
            _ => {}
        }
        Ok(item)
    }

    fn commit(&mut self, batch: &mut Vec<(LogId, Item)>) -> Result<(), StopReason> {
        if let Some(lack) = self.database.lack_for(batch) {
            return Err(StopReason::Unfit(lack.to_owned()));
        }
        while !batch.is_empty() {
            self.database.sync_commits()?;
            let applied = self.database.apply_batch(batch)?.len();
            batch.drain(..applied);
            self.check_digests(self.database.digests());
            self.publish();
            self.check_space()?;
            if ferrolite_sql::lacks_memory() {
                return Err(StopReason::NoMemory);
            }
            self.database.tidy_up(self.handle.state.copy.pins.is_any())?;
        }
        Ok(())
    }

    fn check_space(&mut self) -> Result<(), StopReason> {
        self.shortage = self.database.take_shortage().map(|shortage| (shortage, clock::now()));
        self.shortage.map_or(Ok(()), |(shortage, _)| Err(StopReason::Unfit(shortage.to_string())))
    }

    /// If a digest has differed from that of the source, begins the quarantine and returns false.
    fn check_digests(&self, own: impl Iterator<Item = (LogId, Digest)>) -> bool {
        let difference = self.handle.readers.expected_digests().difference(own);
        if let Some(id) = difference.filter(|_| !self.handle.is_quarantined()) {
            let why = format!(
                "writes up to entry {id} had other results here than at the source. {}",
                who_replays(self.database.settings().level)
            );
            self.handle.state.copy.quarantine.begin(&why);
        }
        difference.is_none()
    }

    /// Replaces the database with a snapshot of this cluster, which may be of another history.
    pub fn install(&mut self, incoming: Incoming, cluster: ClusterId) {
        if cluster != self.cluster() || incoming.applied().index < self.applied().index {
            self.handle.state.applier.applied.begin_again(incoming.applied().index);
            self.handle.state.raft.leader_heard_ms.store(0, Ordering::Relaxed);
        }
        self.database.expect_cluster(cluster);
        self.exchange(incoming);
        let state = &self.handle.state;
        state.copy.hashes.begin_at(self.applied().index);
        state.copy.taken_over.fetch_add(1, Ordering::Release);
        self.handle.readers.expected_digests().set(&[]);
        state.copy.quarantine.end();
    }

    fn exchange(&mut self, incoming: Incoming) {
        self.shortage = None;
        let NodeHandle { state, readers, .. } = &self.handle;
        if let Err(fatal) = state.exchange(&mut self.database, readers, incoming) {
            self.stop(&fatal);
        }
        self.handle.state.digests.clear();
        self.publish();
    }

    fn publish(&self) {
        let state = &self.handle.state;
        let applied = self.applied();
        state.publish_setup(&self.database);
        state.publish_applied(&self.database);
        state.raft.term.store(applied.term.0, Ordering::Release);
        state.applier.applied_time_us.store(clock::wall_us(), Ordering::Relaxed);
        state.applier.applied.publish(applied.index);
    }

    fn stop(&self, fatal: &Fatal) -> ! {
        stop_process(
            &format!("the database {} cannot be maintained", self.database.file().display()),
            fatal,
        )
    }

    pub fn close(mut self) {
        self.disk.stop();
        let state = &self.handle.state;
        state.signals.stopping.store(true, Ordering::Release);
        state.stopped.cancel();
        state.copy.pins.cancel();
        self.scrub.thread().unpark();
        let _ = self.scrub.join();
        if !state.damage.is_proven()
            && let Err(fatal) = self.database.checkpoint_for_stop()
        {
            log::warn!(target: "store", "the last checkpoint has failed: {fatal}");
        }
    }
}
