//! What a node reports to operators: [`logging`] and [`audit`] write log lines, [`alarms`] feeds
//! `/readyz?alarms`, [`metrics`] feeds `/metrics`, and [`vars`] has the counters of `/debug/vars`.

pub mod alarms;
pub mod audit;
pub mod logging;
pub mod metrics;
pub mod vars;
