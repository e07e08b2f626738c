//! What the leader knows of the space on the disks of the voters
//! (`coordinator::space::free_space`). Any thread.
//!
//! A voter that has not reported counts as having space.

use crate::node::NodeHandle;
use crate::node::state::shared::SharedState;
use ferrolite_base::command::{RequestId, codec};
use ferrolite_base::sys::clock;
use ferrolite_sql::{DiskSpace, REFUSABLE_BYTES, REFUSABLE_JOURNAL_BYTES};
use parking_lot::Mutex;
use raft::NodeId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const REPORT_VALID: Duration = Duration::from_secs(30);
/// A voter that has been silent for longer applies nothing, whatever space it has.
const CONTACT_MS_MAX: u64 = 3000;
/// Only a voter with so much more space is worth a transfer of the leadership.
const ADVANTAGE_BYTES_MIN: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceReport {
    /// See [`DiskSpace::bytes`](ferrolite_sql::DiskSpace::bytes).
    pub bytes: u64,
    /// The room for the node's log, which may have a disk of its own.
    pub log_bytes: u64,
    /// The room for a VACUUM, which includes the free pages.
    pub vacuum_bytes: u64,
    /// The size of its database at that time.
    pub database_bytes: u64,
    /// Its applier waits for space.
    pub is_stalled: bool,
    /// See [`DiskSpace::reuses_wal`](ferrolite_sql::DiskSpace::reuses_wal).
    pub reuses_wal: bool,
}

impl SpaceReport {
    /// What will be left when the voter has caught up with a database of this size.
    fn at_size(self, database_bytes: u64) -> SpaceReport {
        let growth = database_bytes.saturating_sub(self.database_bytes);
        let [bytes, vacuum_bytes] =
            [self.bytes, self.vacuum_bytes].map(|it| it.saturating_sub(growth));
        SpaceReport { bytes, vacuum_bytes, ..self }
    }

    fn for_database(self) -> u64 {
        if self.is_stalled { 0 } else { self.bytes }
    }

    /// The room for the rows of small writes. Each also passes the `-wal` file, whose space the
    /// next one can usually take again.
    fn for_small_writes(self) -> u64 {
        let bytes = self.for_database().saturating_sub(REFUSABLE_JOURNAL_BYTES);
        if self.reuses_wal { bytes.saturating_sub(REFUSABLE_BYTES) } else { bytes / 2 }
    }

    fn for_vacuum(self) -> u64 {
        if self.is_stalled { 0 } else { self.vacuum_bytes }
    }

    fn for_log(self) -> u64 {
        self.log_bytes
    }
}

/// Picks one of the numbers of a report.
type Measure = fn(SpaceReport) -> u64;

#[derive(Default)]
pub struct VoterSpace(Mutex<BTreeMap<String, (SpaceReport, Instant)>>);

impl VoterSpace {
    /// True: there was no valid report of this voter.
    fn hear(&self, id: &str, report: SpaceReport) -> bool {
        let mut reports = self.0.lock();
        reports.retain(|_, (_, at)| clock::since(*at) < REPORT_VALID);
        reports.insert(id.to_owned(), (report, clock::now())).is_none()
    }

    pub fn of(&self, id: &str) -> Option<SpaceReport> {
        let (report, at) = *self.0.lock().get(id)?;
        (clock::since(at) < REPORT_VALID).then_some(report)
    }
}

/// Another voter.
struct Voter {
    id: String,
    room: Option<u64>,
    is_in_contact: bool,
}

/// The voters that lack the bytes, if there is no quorum without them. The leader has the space.
fn lacking(others: &[Voter], bytes: u64) -> Vec<&Voter> {
    let lacks = |voter: &&Voter| voter.room.is_some_and(|room| room < bytes);
    let able = others.iter().filter(|it| it.is_in_contact && !lacks(it)).count();
    let has_quorum = 2 * (able + 1) > others.len() + 1;
    others.iter().filter(|it| !has_quorum && lacks(it)).collect()
}

/// The voter with the most space, if a quorum has the bytes and clearly more than `own`.
fn most_free(others: &[Voter], own: u64, bytes: u64) -> Option<&Voter> {
    let least = Some(bytes.max(own + ADVANTAGE_BYTES_MIN.max(own / 4)));
    let able = || others.iter().filter(|it| it.is_in_contact && it.room >= least);
    able().max_by_key(|it| it.room).filter(|_| 2 * able().count() > others.len() + 1)
}

impl SharedState {
    fn other_voters(&self, measure: Measure) -> Vec<Voter> {
        let size = self.space.room().map_or(0, |room| room.database_bytes());
        let peers = self.raft.peers.lock();
        let voters = peers.iter().filter(|peer| peer.voter).map(|peer| {
            let room = self.free_space.of(&peer.id).map(|report| measure(report.at_size(size)));
            // A new leader counts the silence only from its election.
            let was_heard = room.is_some() || peer.matched.index.0 > 0;
            let is_in_contact = was_heard && peer.last_contact_ms < CONTACT_MS_MAX;
            Voter { id: peer.id.clone(), room, is_in_contact }
        });
        voters.collect()
    }

    pub(crate) fn hear_space(&self, id: &str, report: SpaceReport) {
        if self.free_space.hear(id, report) {
            self.space.poll_soon();
            self.applying.wake_raft.get().inspect(|wake| wake(()));
        }
    }

    /// As they have told this leader.
    pub(crate) fn space_of_voters(&self) -> BTreeMap<String, u64> {
        let voters = self.other_voters(SpaceReport::for_database);
        voters.into_iter().filter_map(|it| Some((it.id, it.room?))).collect()
    }

    /// The space that this leader and a quorum have at least, as far as they have reported it.
    pub(crate) fn space_of_quorum(&self) -> u64 {
        let own = self.space.room().map_or(u64::MAX, |room| room.bytes());
        own.min(self.space_of_others(SpaceReport::for_database))
    }

    fn space_of_others(&self, measure: Measure) -> u64 {
        let voters = self.other_voters(measure);
        let mut free_space: Vec<u64> =
            voters.iter().filter(|it| it.is_in_contact).filter_map(|it| it.room).collect();
        free_space.sort_unstable();
        free_space.into_iter().rev().take(voters.len().div_ceil(2)).fold(u64::MAX, u64::min)
    }

    /// Why this leader refuses the encoded command, and the command's id.
    pub(in crate::node) fn refusal_of(
        &self,
        payload: &[u8],
    ) -> Option<(String, Option<RequestId>)> {
        let why = self.space.refusal()?;
        self.space.measured().refuses(payload).then(|| (why, codec::request_id(payload)))
    }

    /// How many writes that are too small to be refused fit at their largest, after so many bytes.
    pub(crate) fn small_writes_after(&self, bytes: u64) -> u64 {
        let elsewhere = self.space.room().and_then(|room| room.free_elsewhere());
        if elsewhere.is_some_and(|free| free < REFUSABLE_JOURNAL_BYTES + REFUSABLE_BYTES) {
            return 0;
        }
        let of_own = |room: &Arc<DiskSpace>| {
            let (bytes, reuses_wal) = (room.bytes(), room.reuses_wal());
            SpaceReport { bytes, reuses_wal, ..SpaceReport::default() }.for_small_writes()
        };
        let own = self.space.room().map_or(u64::MAX, of_own);
        let room = own.min(self.space_of_others(SpaceReport::for_small_writes));
        room.saturating_sub(bytes) / REFUSABLE_BYTES
    }

    /// Which other voters keep a quorum from having space for so many bytes. `None`: it has.
    pub(in crate::node) fn lack_of_quorum(&self, bytes: u64) -> Option<String> {
        self.lack_by(SpaceReport::for_database, bytes)
    }

    /// The same for a VACUUM.
    pub(in crate::node) fn lack_for_vacuum(&self, bytes: u64) -> Option<String> {
        self.lack_by(SpaceReport::for_vacuum, bytes)
    }

    fn lack_by(&self, measure: Measure, bytes: u64) -> Option<String> {
        let others = self.other_voters(measure);
        let text = |it: &&Voter| format!("node {} has room for {}", it.id, it.room.unwrap_or(0));
        let lacks: Vec<_> = lacking(&others, bytes).iter().map(text).collect();
        (!lacks.is_empty()).then(|| lacks.join(" and "))
    }

    /// The other voters that have been silent for a while.
    pub(crate) fn silent_voters(&self) -> Vec<NodeId> {
        let peers = self.raft.peers.lock();
        let silent = peers.iter().filter(|it| it.voter && it.last_contact_ms >= CONTACT_MS_MAX);
        silent.map(|it| NodeId(it.id.as_str().into())).collect()
    }

    /// Who should lead, if this leader has no space for so many bytes.
    pub(in crate::node) fn voter_with_more_space(&self, bytes: u64) -> Option<String> {
        let own = self.space.room()?.bytes();
        let others = self.other_voters(SpaceReport::for_database);
        most_free(&others, own, bytes).map(|voter| voter.id.clone())
    }
}

impl NodeHandle {
    /// Fails unless this leader and a quorum have space for so many bytes. `what` needs them.
    pub(crate) fn check_space(&self, what: &str, bytes: u64) -> Result<(), String> {
        self.check_by(SpaceReport::for_database, what, bytes)
    }

    /// The same for a log entry.
    pub(in crate::node) fn check_space_for_entry(&self, bytes: u64) -> Result<(), String> {
        self.check_by(SpaceReport::for_log, "the log entry of the write", bytes)
    }

    fn check_by(&self, measure: Measure, what: &str, bytes: u64) -> Result<(), String> {
        let own = self.state.space.report().map(measure).filter(|own| *own < bytes);
        let own = own.map(|own| format!("the leader has room for {own}"));
        match own.or_else(|| self.state.lack_by(measure, bytes)) {
            Some(lack) => Err(format!("{what} needs {bytes} bytes of disk space, and {lack}")),
            None => Ok(()),
        }
    }

    /// Like `check_space`, for a VACUUM. Blocks for a connection.
    pub(in crate::node) fn check_space_for_vacuum(&self) -> Result<(), String> {
        let Some(room) = self.state.space.room().filter(|_| self.is_leader()) else {
            return Ok(());
        };
        let used = self.readers.file_space().map_or(0, |file| file.used);
        self.check_by(SpaceReport::for_vacuum, "VACUUM", room.needed_for_vacuum(used))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A value of 0 stands for no report, and one of 1 for a voter that is silent.
    fn voters(free_space: &[u64]) -> Vec<Voter> {
        let voter = |room: &u64| Voter {
            id: room.to_string(),
            room: (*room > 1).then_some(room * MIB),
            is_in_contact: *room != 1,
        };
        free_space.iter().map(voter).collect()
    }

    #[test]
    fn a_write_is_refused_only_if_the_reported_space_leaves_no_quorum() {
        let count = |free_space: &[u64]| lacking(&voters(free_space), 50 * MIB).len();
        assert_eq!([count(&[]), count(&[40, 60]), count(&[40, 0]), count(&[1, 1])], [0; 4]);
        assert_eq!([count(&[40]), count(&[40, 30]), count(&[40, 1])], [1, 2, 1]);
    }

    #[test]
    fn a_leader_hands_over_only_to_a_quorum_with_clearly_more_room() {
        let next = |free_space: &[u64]| {
            most_free(&voters(free_space), 100 * MIB, 110 * MIB).map(|it| it.id.clone())
        };
        assert_eq!(next(&[200, 300]).as_deref(), Some("300"));
        for free_space in [&[][..], &[300], &[300, 120], &[300, 0], &[300, 1]] {
            assert_eq!(next(free_space), None, "{free_space:?}");
        }
    }
}
