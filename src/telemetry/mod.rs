//! What a node tells about itself: log lines, alarms, metrics, counters of `/debug/vars`.

pub(crate) mod alarms;
pub mod logging;
pub mod metrics;
pub mod vars;
