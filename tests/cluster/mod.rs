//! Tests of a cluster of several real processes, from the view of its users.
//!
//! Faults under load, network partitions and long runs are tested in `jepsen/`. What depends on
//! timing or on the order of events is tested in the simulator, `src/replica/sim`.

mod activity;
mod alarms;
mod any_moment;
mod audit;
mod auth;
mod backups;
mod cached_reads;
mod changes;
mod clocks;
mod divergence;
mod encryption;
mod first_settings;
mod forming;
mod histories;
mod idempotency;
mod leaving;
mod life;
mod maintenance;
mod monitoring;
mod new_sqlite;
mod old_objects;
mod panics;
mod probes;
mod recovery;
mod remote;
mod repairs;
mod required_users;
mod reserved;
mod roles;
mod serving;
mod snapshots;
mod space;
mod stalls;
mod successors;
mod twins;
mod unread;
mod upgrades;
mod users;
mod webhooks;
