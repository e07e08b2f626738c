//! A Raft replica without IO, and its write-ahead log.
//!
//! Reading order: [`types`] (terms, indexes, entries), [`message`] and [`effects`] (what goes in
//! and out), [`replica`] (the state machine and its invariants). Then by topic: `election`,
//! `follower`, `replication`, `reads`, `lease`, `transfer`, `change`, `snapshot`, `contacts`,
//! `bandwidth`. These use `role`, `progress`, `log`, `wal_progress`, `apply_progress`, `quorum` and
//! `clock`.
//!
//! Beside the replica: [`wire`] (the bytes of messages) and [`wal`] (the log on disk), which does
//! all its IO through [`disk`]. `sim` runs everything in a simulated cluster.
//!
//! The replica uses no threads, sockets, clocks, async code or hash maps. Its random numbers come
//! from a seed.

#![warn(missing_docs)]

#[macro_use]
mod mutant;

mod apply_progress;
mod bandwidth;
pub mod bytes;
mod change;
mod clock;
pub mod config;
mod contacts;
pub mod disk;
pub mod effects;
mod election;
mod follower;
mod lease;
mod log;
pub mod membership;
pub mod message;
mod progress;
mod quorum;
mod reads;
pub mod replica;
mod replication;
mod role;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
mod slow_disk;
mod snapshot;
mod transfer;
pub mod types;
mod view;
pub mod wal;
mod wal_progress;
pub mod wire;

pub use bandwidth::Delivery;
pub use change::{Change, ChangeError};
pub use config::{Config, ConfigError, Incarnation, Limits, Timing};
pub use contacts::{Contact, Roster, Standing};
pub use effects::{Alarm, Append, Effects, LogRange, LogRead, ReadToken, RoleChange, RoleKind};
pub use lease::PROMISE_MS;
pub use membership::{Member, Membership, MembershipError, Suffrage};
pub use message::{Envelope, Message};
pub use reads::ReadError;
pub use replica::{
    BootstrapError, PeerStatus, ProposeError, RecoverError, RecoveredState, Replica, Status,
    StepError,
};
pub use snapshot::{SnapshotError, SnapshotMeta};
pub use transfer::TransferError;
pub use types::*;
