//! Why the applier has refused to raise the level, and when the leader tries again. Each attempt
//! checks indexes, and holds up writes for that time. Belongs to the thread `upgrade`.

use crate::node::NodeHandle;
use ferrolite_base::command::Settings;
use ferrolite_base::telemetry::alarms::Alarm;
use std::time::{Duration, Instant};

/// The pause is this multiple of the time that the attempt took.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_secs(5);

pub(super) struct Obstacle {
    until: Instant,
}

impl Obstacle {
    /// Raises the alarm. `cause` names the index.
    pub fn new(node: &NodeHandle, cause: &str, took: Duration) -> Obstacle {
        let text = format!("the feature level stays at {}, because {cause}", node.level());
        if node.state.alarms.raise(Alarm::LevelHeld, "", &text) {
            log::warn!(target: "store", "{text}");
        }
        *node.state.upgrade.obstacle.lock() = Some(cause.to_owned());
        Obstacle { until: Instant::now() + PAUSE_MIN.max(PAUSE_FACTOR * took) }
    }

    pub fn clear(node: &NodeHandle) {
        node.state.alarms.clear(Alarm::LevelHeld, "");
        *node.state.upgrade.obstacle.lock() = None;
    }

    /// During the pause, only the other settings change.
    pub fn limit(&self, wanted: Settings, in_force: &Settings) -> Option<Settings> {
        let level = if Instant::now() < self.until { in_force.level } else { wanted.level };
        Some(Settings { level, ..wanted }).filter(|it| it != in_force)
    }
}
