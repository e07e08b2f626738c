//! Makes space for an incoming snapshot, or refuses it before a page is sent.
//!
//! If the disk can hold the snapshot only in place of the database and of the log that the snapshot
//! covers, the node *vacates*. It goes into quarantine and installs a placeholder as if that were
//! the snapshot, so Raft drops the log as it does for any other. The old database becomes the
//! incoming file, of which only the pages that differ are sent.
//!
//! No acknowledged write is at risk. A quorum of other voters has confirmed that it holds the
//! snapshot and the node's whole log, and the node takes no further write until it is repaired. It
//! keeps its term, its vote and all matching later entries, so its vote never becomes more lenient.
//! It cannot be elected, but it can elect any of those voters. At least two other members have
//! confirmed, so the loss of one machine during the transfer does not lose all data.

use crate::node::NodeHandle;
use crate::node::consensus::ReceivedSnapshot;
use crate::node::repair::quarantine::VACATED;
use crate::node::snapshots::snapshot_in::{self, Taken};
use crate::node::startup::open::DATABASE_FILE;
use ferrolite_base::sys::machine::{loans, sparse};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::transfer::writer::{INCOMING_FILE, discard};
use ferrolite_sql::{DiskSpace, Incoming, SnapshotHeader};
use ferrolite_transport::net::SnapshotSource;
use raft::{Index, SnapshotMeta};
use rustix::fs::{FallocateFlags, fallocate};
use std::fs::File;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The beginning of a refusal. The sender does not resume such a snapshot.
const TEXT_NO_ROOM: &str = "the disk has no room for a snapshot";

pub(in crate::node) fn is_lack_of_room(text: &str) -> bool {
    text.contains(TEXT_NO_ROOM)
}

/// The applier may be busy with a long write. The next snapshot finds the space free.
pub(in crate::node) const RECLAIM_TIME_MAX: Duration = Duration::from_secs(10);
pub(in crate::node) const RECLAIM_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// What the mark of the quarantine and the placeholder need.
const PLACEHOLDER_BYTES: u64 = 256 << 10;
/// Holds that space while the node waits for a snapshot.
const ROOM_FILE: &str = "db.sqlite.incoming-room";

/// The other members that are healthy and have the entries up to an index.
#[derive(Clone, Copy, Default)]
pub(crate) struct Others {
    /// Whether a quorum of the voters is among them.
    pub are_quorum: bool,
    pub count: usize,
}

/// So many other copies must be up to date before a node gives up its own.
pub(crate) const COPIES_MIN: usize = 2;

pub(crate) type Confirm<'a> = &'a dyn Fn(&SnapshotHeader, Index, &mut dyn SnapshotSource) -> Others;

/// `bytes`: what the snapshot's file takes on this disk.
///
/// # Errors
/// The text for the sender.
pub(in crate::node) fn make_room(
    node: &NodeHandle,
    dir: &Path,
    (header, meta, bytes): (&SnapshotHeader, &SnapshotMeta, u64),
    source: &mut dyn SnapshotSource,
    confirm: Confirm<'_>,
) -> Result<(), String> {
    let state = node.shared();
    let (Some(room), disk) = (state.space.room(), state.space.disk()) else { return Ok(()) };
    let last = meta.last.index;
    let bypass_from = *state.space.bypass_from.lock();
    if let Some(least) = bypass_from.filter(|least| last < *least) {
        return Err(format!("{TEXT_NO_ROOM} that ends before entry {least}"));
    }
    let allocated = |name| dir.join(name).metadata().map_or(0, |it| sparse::allocated_bytes(&it));
    // With the page checksums, and something for the log.
    let whole = bytes + header.bytes() / 512 + disk.min_bytes() / 8;
    let needed = || whole.saturating_sub(allocated(INCOMING_FILE));
    let beside = room.spare() + loans::lent_bytes();
    let log = state.space.log_bytes_upto(last).saturating_sub(room.log_cache_bytes());
    let in_place =
        room.spare_without_holes() + loans::lent_bytes() + log + allocated(DATABASE_FILE);
    // After a bypass, the node must have the room to take entries again.
    let afterwards = bypass_from.map_or(0, |_| disk.min_bytes() / 4);
    let lacks = needed().saturating_sub(beside);
    let quarantine = &state.copy.quarantine;
    let is_sound = (!quarantine.is_on() || quarantine.is_vacated()) && !state.damage.is_proven();
    if lacks > 0 && (!is_sound || node.is_leader() || last < node.applied()) {
        return Err(refuse(node, bytes, lacks, ""));
    }
    if let lacks @ 1.. = (needed() + afterwards).saturating_sub(in_place) {
        return Err(refuse(node, bytes, lacks, ", even in place of the database"));
    }
    if lacks > 0 {
        let consent = Consent::given(node, last, |index| confirm(header, index, source));
        let consent = consent.map_err(|lacking| {
            let or = format!(", or {lacking}, so that it can replace the database in place");
            refuse(node, bytes, lacks, &or)
        })?;
        release_placeholder_room(dir);
        await_room(node, || PLACEHOLDER_BYTES, source)
            .map_err(|lacks| refuse(node, bytes, lacks, ""))?;
        snapshot_in::await_taken(source, |done| consent.vacate(meta.clone(), done))?;
    }
    // The old database may be longer than the snapshot.
    if let Ok(file) = File::options().write(true).open(dir.join(INCOMING_FILE))
        && file.metadata().is_ok_and(|it| it.len() > header.bytes())
    {
        file.set_len(header.bytes()).map_err(|error| error.to_string())?;
    }
    await_room(node, || needed() + checkpoint_bytes(room), source)
        .map_err(|lacks| refuse(node, bytes, lacks, ", which the node has not freed yet"))?;
    state.alarms.clear(Alarm::SnapshotSpace, "");
    Ok(())
}

/// What the checkpoint takes with which the old database is closed.
fn checkpoint_bytes(room: &DiskSpace) -> u64 {
    if room.copies_on_write() { room.wal_bytes() } else { 0 }
}

/// Drops a received snapshot if another program has taken the room to install it meanwhile. The
/// next one may then replace the database in place.
pub(in crate::node) fn check_room_to_install(node: &NodeHandle, dir: &Path) -> Result<(), String> {
    let state = node.shared();
    let Some(room) = state.space.room().filter(|it| it.copies_on_write()) else { return Ok(()) };
    room.settle();
    if state.copy.quarantine.is_vacated()
        || room.free() >= checkpoint_bytes(room) + PLACEHOLDER_BYTES
    {
        return Ok(());
    }
    let _ = discard(dir);
    room.settle();
    Err(format!("{TEXT_NO_ROOM} any more"))
}

/// Keeps room for a placeholder, so that a node whose log fills the disk can always vacate.
pub(super) fn keep_placeholder_room(dir: &Path) {
    if let Ok(file) = File::create_new(dir.join(ROOM_FILE))
        && fallocate(&file, FallocateFlags::empty(), 0, 2 * PLACEHOLDER_BYTES).is_err()
    {
        release_placeholder_room(dir);
    }
}

pub(super) fn release_placeholder_room(dir: &Path) {
    let _ = std::fs::remove_file(dir.join(ROOM_FILE));
}

/// A quorum of other voters holds a snapshot and this node's log, which takes no writes meanwhile.
pub(crate) struct Consent<'a>(&'a NodeHandle);

impl<'a> Consent<'a> {
    /// `confirm` tells who has the entries up to an index. The error says what is lacking.
    pub fn given(
        node: &'a NodeHandle,
        snapshot: Index,
        confirm: impl FnOnce(Index) -> Others,
    ) -> Result<Self, &'static str> {
        node.shared().space.is_vacating.store(true, Ordering::SeqCst);
        let consent = Consent(node);
        let end = || snapshot.max(Index(node.shared().raft.status.lock().last_log_index));
        let asked = end();
        if mutant!("vacated_without_quorum") {
            return Ok(consent);
        }
        let others = confirm(asked);
        // The raft thread may have been taking entries when the flag was set.
        if !others.are_quorum || end() > asked {
            return Err("a quorum of other healthy voters");
        }
        // A placeholder is no copy that could be lost.
        if others.count < COPIES_MIN && !node.shared().copy.quarantine.is_vacated() {
            return Err("a second other member that is up to date");
        }
        Ok(consent)
    }

    /// Gives up the database, and the log up to the snapshot.
    pub fn vacate(self, meta: SnapshotMeta, done: Taken) {
        if !mutant!("patch_without_quarantine") {
            self.0.distrust(VACATED);
        }
        let incoming = Incoming::placeholder(meta.last);
        self.0.snapshot_arrived(ReceivedSnapshot { meta, incoming, done });
    }
}

impl Drop for Consent<'_> {
    fn drop(&mut self) {
        self.0.shared().space.is_vacating.store(false, Ordering::SeqCst);
    }
}

fn refuse(node: &NodeHandle, bytes: u64, lacks: u64, more: &str) -> String {
    let text =
        format!("{TEXT_NO_ROOM} of {bytes} bytes: it needs at least {lacks} bytes more{more}");
    let alarms = &node.shared().alarms;
    if alarms.subjects(Alarm::SnapshotSpace).is_empty() {
        log::warn!(target: "store", "{text}");
    }
    alarms.raise(Alarm::SnapshotSpace, "", &text);
    text
}

/// Has caches and loans dropped until so many bytes are free. The error is what still lacks.
fn await_room(
    node: &NodeHandle,
    bytes: impl Fn() -> u64,
    source: &mut dyn SnapshotSource,
) -> Result<(), u64> {
    let space = &node.shared().space;
    let deadline = Instant::now() + RECLAIM_TIME_MAX;
    while let Some(lacks @ 1..) = space.room().map(|room| bytes().saturating_sub(room.free())) {
        if Instant::now() >= deadline || node.shared().is_stopping() {
            return Err(lacks);
        }
        space.want_for_database(bytes());
        source.keep_alive();
        std::thread::sleep(RECLAIM_POLL_INTERVAL);
    }
    Ok(())
}
