//! What a node tells about itself: log and audit lines, alarms, metrics, counters of `/debug/vars`.

pub mod alarms;
pub mod audit;
pub mod logging;
pub mod metrics;
pub mod vars;
