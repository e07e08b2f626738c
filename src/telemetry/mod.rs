//! What a node tells about itself: log and audit lines, alarms, metrics, counters of `/debug/vars`.

pub(crate) mod alarms;
pub(crate) mod audit;
pub mod logging;
pub mod metrics;
pub mod vars;
