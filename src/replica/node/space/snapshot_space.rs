//! Makes space for an incoming snapshot, or refuses it before a page is sent.
//!
//! If the disk can hold the snapshot but not a second database, the snapshot is received in place:
//! the replica goes into quarantine, a placeholder takes over for its database, and the old file
//! becomes the incoming one, of which only the pages that differ are sent. Raft stays safe, because
//! the node keeps its log, term and vote, and cannot be elected. No data is at risk, because a
//! quorum of other voters has confirmed that it has all that the snapshot holds.

use crate::node::NodeHandle;
use crate::node::repair::quarantine::VACATED;
use crate::node::startup::open::DATABASE_FILE;
use crossbeam_channel::RecvTimeoutError;
use ferrolite_base::sys::mutant::mutant;
use ferrolite_base::sys::oneshot;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::SnapshotHeader;
use ferrolite_sql::transfer::writer::INCOMING_FILE;
use ferrolite_transport::net::SnapshotSource;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

/// The beginning of a refusal. The sender does not resume such a snapshot.
pub(in crate::node) const TEXT_NO_SPACE: &str = "the disk has no room for a snapshot";

/// The applier may be busy with a long write. The next snapshot finds the task done.
const SPACE_TASK_SECONDS_MAX: u32 = 10;

/// Tells whether a quorum of other voters is healthy and has the snapshot's index.
pub(crate) type Confirm<'a> = &'a dyn Fn(&SnapshotHeader, &mut dyn SnapshotSource) -> bool;

/// The ways to free space that only the applier has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SpaceTask {
    TruncateWal,
    Vacate,
}

/// # Errors
/// The text for the sender.
pub(in crate::node) fn make_room(
    node: &NodeHandle,
    dir: &Path,
    meta: &SnapshotHeader,
    source: &mut dyn SnapshotSource,
    confirm: Confirm<'_>,
) -> Result<(), String> {
    let state = node.shared();
    let (Some(room), disk) = (state.space.room(), state.space.disk()) else { return Ok(()) };
    let allocated = |name| dir.join(name).metadata().map_or(0, |file| file.blocks() * 512);
    // With the page checksums, and something for the log.
    let whole = meta.bytes() + meta.bytes() / 512 + disk.min_bytes() / 8;
    let needed = || whole.saturating_sub(allocated(INCOMING_FILE));
    let bypass_from = *state.space.bypass_from.lock();
    if let Some(least) = bypass_from {
        if meta.applied.index < least {
            return Err(format!("{TEXT_NO_SPACE} that ends before entry {least}"));
        }
        // Afterwards the node must have the room to take entries again.
        let all = room.spare() + disk.reserve_bytes() + allocated(DATABASE_FILE);
        if let lacks @ 1.. = (needed() + disk.min_bytes() / 4).saturating_sub(all) {
            return Err(refuse(node, meta, lacks, ", even in place of the database"));
        }
    }
    let lacks = needed().saturating_sub(room.spare() + disk.reserve_bytes());
    if lacks > 0 {
        let lacks_in_place = lacks.saturating_sub(allocated(DATABASE_FILE));
        let quarantine = &state.copy.quarantine;
        let is_sound =
            (!quarantine.is_on() || quarantine.is_vacated()) && !state.damage.is_proven();
        if !is_sound || node.is_leader() || meta.applied.index < node.applied() {
            return Err(refuse(node, meta, lacks, ""));
        }
        if lacks_in_place > 0 {
            return Err(refuse(node, meta, lacks_in_place, ", even in place of the database"));
        }
        if !confirm(meta, source) {
            let or = ", or a quorum of other healthy voters, so that it can replace the database in place";
            return Err(refuse(node, meta, lacks, or));
        }
        disk.release_reserve();
        if !mutant!("patch_without_quarantine") {
            node.distrust(VACATED);
        }
        // The applier may be waiting for space, or for a decision.
        state.applying.give_up(meta.applied.index);
        run(node, SpaceTask::Vacate, source)?;
    } else if room.free() < needed() {
        if room.spare() < needed() {
            disk.release_reserve();
        }
        if room.free() < needed() {
            run(node, SpaceTask::TruncateWal, source)?;
        }
    }
    state.alarms.clear(Alarm::SnapshotSpace, "");
    Ok(())
}

fn refuse(node: &NodeHandle, meta: &SnapshotHeader, lacks: u64, more: &str) -> String {
    let text = format!(
        "{TEXT_NO_SPACE} of {} bytes: it needs at least {lacks} bytes more{more}",
        meta.bytes()
    );
    node.shared().alarms.raise(Alarm::SnapshotSpace, "", &text);
    text
}

fn run(
    node: &NodeHandle,
    space_task: SpaceTask,
    source: &mut dyn SnapshotSource,
) -> Result<(), String> {
    let (done, done_rx) = oneshot::channel();
    *node.shared().space_task.lock() = Some(space_task);
    node.snapshot(None, done);
    for _ in 0..SPACE_TASK_SECONDS_MAX {
        match done_rx.recv_timeout(Duration::from_secs(1)) {
            Ok(Ok(_)) => return Ok(()),
            Err(RecvTimeoutError::Timeout) => source.keep_alive(),
            Ok(Err(_)) | Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    Err("the node is still making room for the snapshot".to_owned())
}
