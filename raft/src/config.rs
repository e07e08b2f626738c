//! The settings of a replica: its identity, its timing and its limits. `Config::validate` checks
//! them once.

use crate::{NodeId, Term};
use std::sync::Arc;

/// The most members that one cluster may have, of all kinds together.
pub const MEMBERS_MAX: usize = 64;
/// Longest node id, in bytes.
pub const NODE_ID_BYTES_MAX: usize = 512;
/// Longest address of a member, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 1024;
/// The memory that an entry needs besides its payload. It is counted, so that the limits also hold
/// for very many empty entries.
pub const ENTRY_OVERHEAD_BYTES: u64 = 64;
/// Messages with a higher term are refused. Otherwise one message could raise the term so far that
/// it cannot rise again.
pub const TERM_MAX: Term = Term(u64::MAX / 4);
/// Messages with a higher index are refused, for the same reason.
pub const INDEX_MAX: u64 = u64::MAX / 4;

/// Identifies one data directory of a node. It is drawn at random (never 0) when the directory is
/// created. A node whose directory was emptied gets a new incarnation, so it cannot vote or
/// acknowledge entries in the name of the data that it lost.
///
/// `Incarnation(0)` means "not known" and matches every incarnation. It occurs only in memberships
/// that an operator wrote by hand. The leader replaces it as soon as it has heard from that member
/// (`Replica::complete_members`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

impl Incarnation {
    /// Whether the two can be the same incarnation: they are equal, or one of them is not known.
    pub fn matches(self, other: Incarnation) -> bool {
        self.0 == 0 || other.0 == 0 || self == other || mutant!("incarnation_ignored")
    }
}

/// Timing in milliseconds of the monotonic clock that the caller passes to `Replica::tick`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timing {
    /// How often a leader sends heartbeats.
    pub heartbeat_interval_ms: u64,
    /// A follower that hears nothing for this long, plus a random part of it, starts an election.
    /// Until then it votes for no other candidate.
    pub election_timeout_ms: u64,
    /// A leader that hears from no quorum for this long steps down (check quorum).
    pub leader_lease_ms: u64,
    /// A leader whose disk has not finished a write for this long steps down, even if it can still
    /// send heartbeats. It stays if the disks of the other voters are slow too.
    pub disk_stall_ms: u64,
    /// How long a leader may wait before it tells followers of a new commit index, when it has
    /// nothing else to send to them.
    pub commit_notify_ms: u64,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing {
            heartbeat_interval_ms: 100,
            election_timeout_ms: 1000,
            leader_lease_ms: 500,
            disk_stall_ms: 1000,
            commit_notify_ms: 10,
        }
    }
}

/// Limits on memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The largest payload of one entry.
    pub entry_bytes_max: u64,
    /// The size of the entries in one Append message. A single larger entry still gets a message of
    /// its own.
    pub batch_bytes_max: u64,
    /// Entries that were sent to one peer and are not acknowledged yet.
    pub in_flight_bytes_max: u64,
    /// A leader refuses proposals (`ProposeError::Busy`) while this many bytes are not yet
    /// committed and handed over to the state machine.
    pub uncommitted_bytes_max: u64,
    /// Committed entries that were handed over and are not applied yet. This bounds the applier's
    /// inbox.
    pub unapplied_bytes_max: u64,
    /// Entries kept in memory for slow followers. Older ones are read back from the log.
    pub tail_bytes_max: u64,
    /// Linearizable reads that wait for a quorum.
    pub reads_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            entry_bytes_max: 300 << 20,
            batch_bytes_max: 1 << 20,
            in_flight_bytes_max: 4 << 20,
            uncommitted_bytes_max: 16 << 20,
            unapplied_bytes_max: 8 << 20,
            tail_bytes_max: 16 << 20,
            reads_max: 65_536,
        }
    }
}

/// The settings of one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node's id in the membership.
    pub id: NodeId,
    /// The incarnation of this node's data directory.
    pub incarnation: Incarnation,
    /// Seeds the random part of the election timeouts. Draw it at random at each start: nodes with
    /// equal seeds have equal timeouts and split the vote.
    pub seed: u64,
    /// The address where peers reach this node. If the membership has another address for it, the
    /// leader corrects that. Empty: the membership is left as it is.
    pub address: Arc<str>,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Limits on memory.
    pub limits: Limits,
}

impl Config {
    /// A configuration with default timing and limits.
    pub fn new(id: NodeId, incarnation: Incarnation, seed: u64) -> Config {
        Config {
            id,
            incarnation,
            seed,
            address: "".into(),
            timing: Timing::default(),
            limits: Limits::default(),
        }
    }

    /// Checks the relations between the settings that elections and replication depend on.
    ///
    /// # Errors
    /// The first relation that does not hold.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let t = &self.timing;
        let l = &self.limits;
        if self.id.0.is_empty() || self.id.0.len() > NODE_ID_BYTES_MAX {
            return Err(ConfigError("the node id must have between 1 and 512 bytes"));
        }
        if self.incarnation == Incarnation(0) {
            return Err(ConfigError("the incarnation must not be zero"));
        }
        if t.heartbeat_interval_ms == 0 || t.commit_notify_ms == 0 || t.disk_stall_ms == 0 {
            return Err(ConfigError("intervals must not be zero"));
        }
        // A follower must hear several heartbeats in one election timeout. Otherwise it deposes a
        // healthy leader again and again.
        if t.heartbeat_interval_ms * 2 > t.election_timeout_ms {
            return Err(ConfigError(
                "the election timeout must be at least two heartbeat intervals",
            ));
        }
        if t.leader_lease_ms > t.election_timeout_ms
            || t.leader_lease_ms < t.heartbeat_interval_ms * 2
        {
            return Err(ConfigError(
                "the leader lease must lie between two heartbeats and the election timeout",
            ));
        }
        if l.batch_bytes_max == 0 || l.in_flight_bytes_max < l.batch_bytes_max {
            return Err(ConfigError("in-flight bytes must hold at least one batch"));
        }
        if l.unapplied_bytes_max == 0 || l.uncommitted_bytes_max == 0 || l.reads_max == 0 {
            return Err(ConfigError("limits must not be zero"));
        }
        Ok(())
    }
}

/// A configuration that cannot work. The text names the broken relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub &'static str);
