//! Backup destinations through losses, outages and several generations of a cluster.

mod alarms;
mod buckets;
mod empty_start;
mod encrypted;
mod forks;
mod freeze;
mod gaps;
mod minio;
mod order;
mod room;
