//! Backup destinations through losses, outages and several generations of a cluster.

mod alarms;
mod buckets;
mod empty_start;
mod encrypted;
mod forks;
mod freeze;
mod gaps;
mod lost_disk;
mod minio;
mod on_demand;
mod order;
mod room;
