//! Scripted tests on the simulator, one module per topic, with shared helpers in `kit`. Each test
//! takes a cluster through a fixed scenario in virtual time, with the same result on every run.

mod alarms;
mod blockage;
mod clocks;
mod concurrent;
mod divergence;
mod engines;
mod failover;
mod freshness;
mod hand_over;
mod histories;
mod hot;
mod kit;
mod leadership;
mod lease;
mod long_writes;
mod membership;
mod priority;
mod readiness;
mod reads;
mod reaping;
mod recovery;
mod rising;
mod slow_disks;
mod space;
mod validation;
mod write_lock;
