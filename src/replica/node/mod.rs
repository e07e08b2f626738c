//! One replica. Two state machines decide: `consensus` what is committed, and `applier` how it gets
//! into SQLite. Threads drive them, and a third writes the log to disk.
//!
//! Reading order: [`handle`] (the only way in), `shared` and [`state`] (what the parts show),
//! `consensus`, `applier`, [`open`] (the start). The drivers are [`raft_thread`], [`wal_thread`]
//! and [`applier_thread`]. They talk through bounded channels.
//!
//! # Channels
//!
//! | to | bound | when it is full |
//! |---|---|---|
//! | `raft` | `RAFT_INBOX_MAX` | senders block; proposals give up after `-raft-apply-timeout` |
//! | `wal`, `applier` | `WAL_INBOX_MAX`, `APPLIER_INBOX_MAX` | the rest stays in the outbox of `raft` |
//! | `validate` | one group | cannot be full: `raft` sends the next after the verdicts |
//! | `verify` | one request | further requests are refused |
//! | `queue` | `-write-queue-capacity` | requests wait for their `timeout`, without a worker |
//! | `timer` | one job for each waiting request | adding a job never blocks |
//! | Raft messages | `net::limits` | the control lane drops the oldest, the bulk lane the newest |
//! | calls to nodes | `net::limits` | the call is not sent |
//! | responses to nodes | `net::limits` | the connection is closed |
//!
//! # Deadlock freedom
//!
//! No threads can wait for each other in a circle. If you add a wait, check that this stays true.
//!
//! - Other threads may wait for `raft`. It waits for none, except in its last act at a stop.
//! - `applier` may wait for `wal` and `checkpoint`, which never wait for it. It may also wait for
//!   the decision about a long statement, which is committed without the applier.
//! - Before the database is replaced, `applier` rolls back open transactions and waits until nobody
//!   uses a snapshot. So a thread that holds one for long must check often whether it has to stop,
//!   or register it with `pins`.
//! - Nobody waits for `archive`, except that a stop gives it 3 seconds. Nobody waits for `log`,
//!   except for a moment when the process ends.
//!
//! A panic on `raft`, `wal`, `applier`, `validate` or `queue` aborts the process. A failed write or
//! sync of the log or the database ends it with a message, unless the disk is full (`space`).

pub mod applied;
mod applier;
pub mod applier_thread;
pub mod backup;
mod cancellations;
pub mod change_list;
mod check_schedule;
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
pub(crate) mod free_space;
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
pub(crate) mod shared;
pub mod slow_log;
pub mod snapshot_in;
pub(crate) mod snapshot_space;
pub mod space;
pub mod spawn;
pub mod state;
pub mod status;
pub mod suspect;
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
