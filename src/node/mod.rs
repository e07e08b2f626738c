//! One replica as threads: the raft thread decides what is committed, the WAL thread writes the log
//! to disk, the applier runs the entries in SQLite.
//!
//! Reading order: [`handle`] (the only way in), [`state`] (what the threads show), [`raft_thread`],
//! [`wal_thread`], [`applier_thread`], [`open`] (the start). The threads talk through bounded
//! channels. `docs/design.md` says which thread may wait for which.

pub mod applied;
pub mod applier_thread;
pub mod backup;
pub(crate) mod change_list;
pub mod clock;
pub mod crash_note;
pub mod database;
mod deviation;
pub(crate) mod diverged;
mod early;
pub mod extensions;
pub mod foreign;
pub mod handle;
pub mod inbox;
mod lag;
pub mod log_read;
pub mod maintenance;
pub mod net_peers;
pub mod open;
pub mod outbox;
pub mod pending;
pub mod pins;
pub mod quarantine;
mod raft_admin;
mod raft_commits;
pub mod raft_peers;
mod raft_proposals;
pub mod raft_thread;
#[cfg(test)]
mod raft_thread_tests;
mod raft_turns;
pub mod recover;
pub mod replay;
mod skips;
pub mod slow_log;
pub mod snapshot_in;
pub mod space;
pub mod spawn;
pub mod state;
pub mod status;
pub mod suspect;
pub(crate) mod upgrade;
mod validator;
pub mod verify;
pub mod wal_thread;

pub use handle::{ApplyDone, NodeError, NodeHandle};
pub use maintenance::{Maintenance, MaintenanceOptions, ReceiverOfChanges};
pub use open::{Node, NodeOptions, Origin};
pub(crate) use raft_proposals::CROWDED_WAIT_MAX;
pub use recover::{OpenError, Store, known_incarnation, set_aside};
pub use status::{PeerContact, RaftStatus};
