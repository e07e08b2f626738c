//! Makes one backup and stores it.

use super::report::{Report, Upload};
use super::{LatestBackup, LeaderState, Plan, Uploader};
use crate::backup::destination::Destination;
use crate::backup::encryption::marker;
use crate::backup::error::BackupError;
use crate::backup::lineage::{self, REPLACED_MAX, Replaced};
use crate::backup::periodic::forks;
use crate::backup::periodic::listing::{
    OUTLIVES, PeriodicBackup, UNRESTORED, UNSTAMPED, VOTERS, as_metadata,
};
use crate::backup::periodic::objects::{self, Id, RECIPIENTS};
use crate::backup::periodic::pipe::pipe;
use crate::backup::schedule::retry;
use crate::backup::storage::{
    ASK_TIME_MAX, DESCRIPTION, Error, Kind, Metadata, TRANSFER_TIME_MAX, metadata_path,
};
use crate::backup::write_once::obstacle;
use crate::backup::{history, task};
use ferrolite_base::telemetry::{metrics, vars};
use ferrolite_base::text::{duration, size};
use ferrolite_replica::coordinator::LeaderBackup;
use ferrolite_replica::node::NodeHandle;
use ferrolite_sql::backup::{BackupOptions, Format};
use serde_json::{Value, json};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Attempts to take a snapshot, and the pause between them.
const SNAPSHOT_ATTEMPTS: u32 = 10;
const SNAPSHOT_PAUSE: Duration = Duration::from_millis(500);

impl Uploader {
    pub(super) fn upload(&mut self, outlives: Option<&Replaced>) -> Result<(), BackupError> {
        let Destination { storage, keys, cancel } = self.plan.destination.clone();
        self.await_owner()?;
        let was_encrypted =
            self.leader_state.listing.backups.last().and_then(PeriodicBackup::recipients).is_some();
        marker::admit(&*storage, &marker::beside(&self.plan.name), &keys, was_encrypted)?;
        let began = Instant::now();
        let time = SystemTime::now();
        if self.leader_state.detector.has_fork() {
            history::distinguish(&self.node);
        }
        let LeaderBackup { index, hash, stream } = self.snapshot()?;
        // After the snapshot, so that it stands for all that is in there.
        let entry = history::own_point(&self.node, self.node.applied());
        self.leader_state.detector.note_upload(entry);
        let pins = Arc::clone(&self.node.shared().copy.pins);
        // The node must not wait for the storage when it stops or gets another database.
        let must_end = move || pins.cancelled().load(Ordering::Acquire) || cancel.is_cancelled();
        let (mut writer, reader) = pipe(must_end);
        let report = Arc::clone(&self.report);
        let sum = hash.map(|_| blake3::Hasher::new());
        let mut reader = WhileLeading { content: reader, node: self.node.clone(), report, sum };
        let recipients = keys.label().map(|it| (RECIPIENTS.to_owned(), it.to_owned()));
        task::spawn_in_background("backup-read", move || {
            let made = keys.encrypt(&mut writer).and_then(|mut output| {
                stream(&mut output)?;
                output.finish().map(drop)
            });
            writer.end(made);
        })?;
        let name = self.next_name(time);
        let kind = self.plan.settings.location.kind();
        let mut metadata = Id { index, cluster: self.cluster() }.to_metadata(kind, hash);
        let replaced = self
            .leader_state
            .replaced
            .as_ref()
            .or(self.epoch.as_ref().map(|epoch| &epoch.ancestors));
        metadata.extend(self.leader_state.listing.metadata_of(self.node.term().0, replaced));
        let writer = history::writer(&self.node, &self.dir);
        metadata.extend(forks::metadata(entry, &self.leader_state.detector.excluded, writer));
        metadata.extend(recipients);
        metadata.extend(outlives.map(|it| (OUTLIVES.to_owned(), as_metadata(it))));
        let voters = lineage::voters(&self.node);
        metadata.extend((!voters.is_empty()).then(|| (VOTERS.to_owned(), voters.join("/"))));
        if self.is_name_taken() {
            metadata.insert(UNRESTORED.to_owned(), UNSTAMPED.to_owned());
        } else if let Some(unrestored) = self.unrestored() {
            metadata.insert(UNRESTORED.to_owned(), unrestored.label());
        }
        if self.leader_state.is_locked && !self.plan.settings.timestamp {
            metadata.insert(objects::DETOUR.to_owned(), "true".to_owned());
        }
        let bytes = storage.put(&name, &mut reader, None, &metadata, TRANSFER_TIME_MAX);
        *self.report.waiting.lock() = None;
        let sum = reader.sum.as_ref().map(blake3::Hasher::finalize);
        drop(reader);
        // A request that was repeated is refused if the first one has arrived.
        let has_arrived = |_: &u64| {
            let head = storage.head(&name, ASK_TIME_MAX).ok().flatten();
            let is_new =
                self.leader_state.listing.named(&name).is_none_or(|it| it.metadata != metadata);
            head.is_some_and(|it| it.metadata == metadata) && is_new
        };
        let bytes =
            bytes.or_else(|it| obstacle(&*storage, &name, &it).filter(has_arrived).ok_or(it));
        let bytes = match bytes {
            Err(error) if error.is_locked() && !self.leader_state.is_locked => {
                return self.upload_beside(&name, &error, outlives);
            }
            bytes => bytes?,
        };
        if kind == Kind::File {
            self.describe(&name, bytes, &metadata, index, time)?;
        }
        if let Some(path) = self.interim_metadata(&name) {
            // If it stays, the next leader makes one needless backup.
            let _ = std::fs::remove_file(path);
        }
        let took = began.elapsed();
        vars::uploader::NUM_UPLOADS_OK.add(1);
        let seconds = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        metrics::BACKUP_TIME.store(seconds, Ordering::Relaxed);
        vars::uploader::LAST_UPLOAD_BYTES.set(bytes);
        vars::uploader::TOTAL_UPLOAD_BYTES.add(bytes);
        let renamed = if name == self.plan.name { String::new() } else { format!(", as {name}") };
        log::info!(
            target: "uploader",
            "completed auto upload of {} to {} in {}{renamed}",
            size::friendly(bytes), self.report.destination, duration::format(took)
        );
        self.report.access.prove();
        self.report.state.lock().last = Some(Upload { time, took, index });
        self.leader_state.current = Some(LatestBackup {
            name,
            index,
            bytes,
            listed: None,
            untested: hash,
            passed: None,
            sum,
            has_older: true,
            voters,
        });
        Ok(())
    }

    /// The object `name` is locked. The next round tries it again.
    fn upload_beside(
        &mut self,
        name: &str,
        refusal: &Error,
        outlives: Option<&Replaced>,
    ) -> Result<(), BackupError> {
        if !self.has_news() {
            return Ok(());
        }
        if !self.is_detoured() && !self.plan.settings.timestamp {
            log::warn!(target: "uploader", "{name} is locked, so backups get a time in their names until that ends: {refusal}");
        }
        self.leader_state.is_locked = true;
        let uploaded = self.upload(outlives);
        self.leader_state.is_locked = false;
        uploaded
    }

    /// The hidden file that identifies a backup after a crash, until the description names it.
    /// Scripts for rqlite expect no such files. `None`: `keep` or `verify` needs it, or it
    /// tells the backup from those of a fork or another cluster.
    pub(super) fn interim_metadata(&self, name: &str) -> Option<PathBuf> {
        let settings = &self.plan.settings;
        let location = &self.plan.settings.location;
        let cluster = self.cluster();
        let is_of_other =
            |it: &PeriodicBackup| it.id.is_some() && !it.is_of(&cluster) && it.entry.name != name;
        let is_needed = settings.keep.is_some()
            || settings.verify
            || self.leader_state.detector.has_fork()
            || self.leader_state.listing.backups.iter().any(is_of_other);
        (location.kind() == Kind::File && !is_needed)
            .then(|| metadata_path(&Path::new(&location.to_string()).with_file_name(name), "meta"))
    }

    fn snapshot(&self) -> Result<LeaderBackup, BackupError> {
        let settings = &self.plan.settings;
        let vacuums = settings.vacuum && self.has_room_for_copy();
        if settings.vacuum && !vacuums {
            log::warn!(target: "uploader", "the disk has no room for a vacuumed copy, so this backup is not vacuumed");
        }
        let format = if vacuums { Format::Vacuumed } else { Format::Wal };
        let options = BackupOptions { format, compress: settings.compress };
        let snapshot = || self.coordinator.backup_as_leader(&options, settings.verify);
        let cancel = &self.plan.destination.cancel;
        let made = retry(SNAPSHOT_ATTEMPTS, snapshot, |_| !cancel.sleep(SNAPSHOT_PAUSE));
        made.map_err(BackupError::other)
    }

    /// Writes the file beside the backups that names the newest one, as scripts for rqlite know it.
    fn describe(
        &self,
        name: &str,
        bytes: u64,
        metadata: &Metadata,
        index: u64,
        time: SystemTime,
    ) -> Result<(), BackupError> {
        let location = self.plan.settings.location.to_string();
        let dir = Path::new(&location).parent().unwrap_or(Path::new("/"));
        let unix_ms = time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let text = json!({
            "id": index.to_string(), "timestamp": unix_ms, "name": dir.join(name).to_string_lossy(),
            "bytes": bytes, "metadata": metadata, "earlier": self.earlier(name),
        });
        let text = text.to_string();
        let storage = &self.plan.destination.storage;
        storage.put(DESCRIPTION, &mut text.as_bytes(), None, &Metadata::new(), ASK_TIME_MAX)?;
        Ok(())
    }

    /// What ordering needs to know of older backups: the last of each other cluster or history,
    /// and the one without a time in its name. They may have no metadata of their own.
    fn earlier(&self, name: &str) -> Vec<Value> {
        let listing = &self.leader_state.listing;
        let cluster = self.cluster();
        let others = listing.timelines.iter().rev().filter(|it| it.cluster != cluster);
        let last = others.take(REPLACED_MAX).filter_map(|it| listing.newest_of(&it.cluster));
        let is_rival = |it: &&PeriodicBackup| {
            it.identity().is_some_and(|it| self.leader_state.detector.excluded.contains(&it))
        };
        last.chain(listing.backups.iter().filter(is_rival))
            .chain(listing.named(&self.plan.name))
            .filter(|it| it.id.is_some() && it.entry.name != name)
            .map(|it| json!({"name": it.entry.name, "bytes": it.entry.bytes, "metadata": it.metadata}))
            .collect()
    }

    /// The backup of another cluster or history is never overwritten. Without `timestamp`, this one
    /// then keeps its one backup under a name with a time.
    fn next_name(&self, time: SystemTime) -> String {
        let Plan { settings, name, .. } = &self.plan;
        let leader_state = &self.leader_state;
        match &leader_state.current {
            _ if settings.timestamp || leader_state.is_locked => self.free_name(time),
            _ if !leader_state.detector.foreign.contains(name) && !self.is_name_taken() => {
                name.clone()
            }
            Some(current) if current.name != *name && !leader_state.is_shared(&current.name) => {
                current.name.clone()
            }
            _ => self.free_name(time),
        }
    }

    /// A clock that was set back must not overwrite an older backup.
    fn free_name(&self, mut time: SystemTime) -> String {
        let LeaderState { listing, current, is_locked, .. } = &self.leader_state;
        loop {
            let name = objects::stamped(&self.plan.name, time);
            // Within one second, a backup replaces the one before it.
            let is_own = current.as_ref().is_some_and(|it| it.name == name);
            let is_free = listing.named(&name).is_none() && !is_own;
            if is_free || is_own && !is_locked && !self.leader_state.is_shared(&name) {
                return name;
            }
            time += Duration::from_secs(1);
        }
    }
}

/// Ends with an error when this node does not lead any more. Otherwise an old backup could replace
/// a newer one of the next leader.
struct WhileLeading<R> {
    content: R,
    node: NodeHandle,
    report: Arc<Report>,
    /// With `verify`: the hash of what has been read.
    sum: Option<blake3::Hasher>,
}

impl<R: Read> Read for WhileLeading<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(buffer)?;
        if let Some(sum) = &mut self.sum {
            sum.update(&buffer[..count]);
        }
        *self.report.waiting.lock() = Some(Instant::now());
        match self.node.is_leader() {
            true => Ok(count),
            false => Err(io::Error::other("this node is no longer the leader")),
        }
    }
}
