//! One replica of the database, used by `coordinator` and `cluster`. It has two state machines:
//! `consensus` decides what is committed, and `applier` executes that in SQLite. The threads `raft`
//! and `applier` drive them, and the thread `wal` writes the Raft log.
//!
//! | module, in reading order | what it does |
//! |---|---|
//! | [`handle`] | the way in: proposals, read indexes and membership changes |
//! | [`state`] | the state that the threads share |
//! | `consensus`, `applier` | the two state machines |
//! | [`threads`], [`peers`] | their drivers, which talk through bounded channels, and the network |
//! | [`startup`] | opens the data directory, and starts and stops the threads |
//! | [`snapshots`] | holds, backs up and receives snapshots of the database |
//! | [`space`] | what a node does when its disk gets full |
//! | [`repair`] | damaged pages, replicas that differ, and entries that end the process |
//! | [`history`] | epochs, the time of entries, and reading the log back |
//! | [`upgrade`] | the feature level and the extensions on which the nodes agree |
//! | [`leadership`] | which voter should lead |
//! | [`edge`] | a read-only replica that is no member of the cluster, and has no log |
//! | [`database`], [`maintenance`], [`slow_log`] | the writer, scheduled VACUUM, slow SQL |
//!
//! # Channels
//!
//! | to | bound | when it is full |
//! |---|---|---|
//! | `raft` | `RAFT_INBOX_MAX` | senders block; proposals give up after `-raft-apply-timeout` |
//! | `wal`, `applier` | `WAL_INBOX_MAX`, `APPLIER_INBOX_MAX` | the rest stays in the backlog of `raft` |
//! | `validate` | one group of transactions | never full: `raft` awaits the group's results |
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

mod applier;
pub(crate) mod consensus;
pub mod database;
pub mod edge;
pub mod handle;
pub mod history;
pub mod leadership;
pub mod maintenance;
pub mod peers;
pub mod repair;
pub mod slow_log;
pub mod snapshots;
pub mod space;
pub mod startup;
pub mod state;
pub mod threads;
pub mod upgrade;

pub(crate) use consensus::CROWDED_WAIT_MAX;
pub use handle::{ApplyDone, NodeError, NodeHandle};
pub use maintenance::{Maintenance, MaintenanceOptions, ReceiverOfChanges};
pub use startup::open::{Node, NodeOptions, Origin};
pub use startup::recover::{OpenError, Store, known_incarnation, set_aside};
pub use state::status::{PeerContact, RaftStatus};
