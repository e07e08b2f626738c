//! One replica. Two state machines decide: `consensus` what is committed, and `applier` how it gets
//! into SQLite. Threads drive them, and a third writes the log to disk.
//!
//! Reading order: [`handle`] (the only way in), `shared` and [`state`] (what the parts show),
//! `consensus`, `applier`, [`open`] (the start). The drivers are [`raft_thread`], [`wal_thread`]
//! and [`applier_thread`]. They talk through bounded channels; `docs/design.md` says which thread
//! may wait for which.

pub mod applied;
mod applier;
pub mod applier_thread;
pub mod backup;
mod cancellations;
pub mod change_list;
pub mod clock;
pub(crate) mod consensus;
pub mod crash_note;
pub(crate) mod damage;
pub mod database;
pub(crate) mod disk_state;
pub(crate) mod diverged_database;
mod early_apply;
pub mod edge;
pub mod epoch;
pub mod extensions;
pub mod foreign;
mod freshness;
pub mod handle;
pub mod inbox;
pub mod inventory;
pub mod local_snapshot;
pub mod log_read;
pub mod maintenance;
pub mod net_peers;
pub mod open;
pub mod outbox;
pub mod pins;
pub mod quarantine;
pub mod raft_peers;
pub mod raft_thread;
#[cfg(test)]
mod raft_thread_tests;
pub mod recover;
mod replica_mismatch;
mod result_mismatch;
pub mod retire;
pub(crate) mod rooms;
pub(crate) mod shared;
pub mod slow_log;
pub mod snapshot_in;
pub(crate) mod snapshot_room;
pub mod space;
pub mod spawn;
pub mod state;
pub mod status;
pub mod suspect;
mod timetable;
pub mod upgrade;
pub(crate) mod validator;
pub mod verify;
pub mod wal_thread;

pub(crate) use consensus::CROWDED_WAIT_MAX;
pub use handle::{ApplyDone, NodeError, NodeHandle};
pub use maintenance::{Maintenance, MaintenanceOptions, ReceiverOfChanges};
pub use open::{Node, NodeOptions, Origin};
pub use recover::{OpenError, Store, known_incarnation, set_aside};
pub use status::{PeerContact, RaftStatus};

#[doc(hidden)]
pub use crate::released::node::{pending, replay};
