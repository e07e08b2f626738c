//! Clusters with full disks, damage, large loads, rotating keys and faults under load.

mod any_moment;
mod damage;
mod deadly;
mod encryption;
mod flipped_bits;
mod gaps;
mod loads;
mod rebuilt;
mod rejoining;
mod space;
mod space_bypass;
mod space_loans;
mod space_queue;
mod space_reclaim;
mod space_small_writes;
mod space_writes;
mod stale_membership;
mod users;
