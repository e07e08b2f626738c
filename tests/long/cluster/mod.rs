//! Clusters with full disks, large loads, rotating keys and faults under load.

mod any_moment;
mod damage;
mod encryption;
mod loads;
mod rebuilt;
mod space;
mod space_bypass;
mod space_queue;
mod space_reclaim;
mod space_small_writes;
mod space_writes;
mod users;
