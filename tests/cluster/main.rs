//! Tests of a cluster of several real processes, from the view of its users.
//!
//! Faults under load, network partitions and long runs are tested in `jepsen/`. What depends on
//! timing or on the order of events is tested in the simulator, `src/sim`.

#[path = "../support/mod.rs"]
mod support;

mod activity;
mod any_moment;
mod auth;
mod backups;
mod changes;
mod clocks;
mod copies;
mod deadly;
mod encryption;
mod forming;
mod gaps;
mod histories;
mod idempotency;
mod leaving;
mod life;
mod loads;
mod monitoring;
mod old_objects;
mod places;
mod probes;
mod rebuilt;
mod recovery;
mod remote;
mod repairs;
mod reserved;
mod serving;
mod space;
mod successors;
mod twins;
mod unread;
mod upgrades;
mod upkeep;
mod users;
