//! Lets a node learn how far the log is archived, and asks for an upload when its disk needs the
//! space (`node::space::unarchived`). Thread `disk`.

use crate::coordinator::messages::{PeerRequest, response};
use crate::node::NodeHandle;
use crate::node::space::unarchived::ArchiveProgress;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::text::time::utc_us;
use ferrolite_transport::net::NetHandle;
use ferrolite_transport::net::call::CallAnswer;
use std::time::{Duration, Instant};

/// The pause between two questions, and the one while the disk needs the space.
const ASK_INTERVAL: Duration = Duration::from_secs(5);
const ASK_INTERVAL_TIGHT: Duration = Duration::from_millis(100);
const ASK_TIMEOUT: Duration = Duration::from_secs(2);
const ALARM_KEY: &str = "disk";

#[derive(Default)]
pub(super) struct ArchiveWatch {
    asked: Option<Instant>,
}

impl ArchiveWatch {
    pub fn poll(&mut self, node: &NodeHandle, net: &NetHandle) {
        warn_of_gap(node);
        let unarchived = &node.shared().space.unarchived;
        let (bytes, hurry) = *unarchived.held.lock();
        let interval = if hurry { ASK_INTERVAL_TIGHT } else { ASK_INTERVAL };
        if bytes == 0 || self.asked.is_some_and(|at| at.elapsed() < interval) {
            return;
        }
        self.asked = Some(Instant::now());
        if node.is_leader() {
            on_question(node, hurry);
        } else if let Some((_, leader)) = node.known_leader() {
            let node = node.clone();
            let learn = move |answer| {
                if let Ok(CallAnswer::Stream(text)) = answer
                    && let Ok(told) = serde_json::from_slice::<ArchiveProgress>(&text)
                    && !node.is_leader()
                {
                    let mut known = node.shared().space.unarchived.progress.lock();
                    *known = if told.index < known.index {
                        ArchiveProgress { moved: told.moved, ..*known }
                    } else {
                        told
                    };
                }
            };
            net.call(&leader, PeerRequest::Archived { hurry }, ASK_TIMEOUT, Box::new(learn));
        }
    }
}

pub(in crate::coordinator) fn on_question(node: &NodeHandle, hurry: bool) -> CallAnswer {
    let unarchived = &node.shared().space.unarchived;
    if hurry {
        unarchived.hurry();
    }
    response::json(&*unarchived.progress.lock())
}

/// The archiver reports a gap only once it reaches the destination again, which may take days.
fn warn_of_gap(node: &NodeHandle) {
    let state = node.shared();
    let time_us = state.space.unarchived.progress.lock().time_us;
    if !node.is_leader() || !state.space.unarchived.has_gap() {
        return state.alarms.clear(Alarm::ContinuousBackups, ALARM_KEY);
    }
    let last = if time_us > 0 { utc_us(time_us) } else { "the last upload".to_owned() };
    let text = format!(
        "the disk needed the space of log that was not archived. Unless another member still has \
         it, the archive has a gap: the times from {last} until the next base backup cannot be \
         restored, and that backup needs free space too"
    );
    if state.alarms.raise(Alarm::ContinuousBackups, ALARM_KEY, &text) {
        log::error!(target: "archive", "{text}");
    }
}
