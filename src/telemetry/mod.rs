//! What a node tells about itself: log lines, histograms for `/metrics`, counters of `/debug/vars`.

pub mod logging;
pub mod metrics;
pub mod vars;
