//! The alarm for a write of a transaction that had another result on this replica than its client
//! has observed (`db::apply::commit_entry`). The applier raises it, and any thread may read it.

use parking_lot::Mutex;
use raft::Index;
use std::time::{Duration, Instant};

/// Equal replicas do not make right what a client has observed, so no check ends the alarm.
const ALARM_TIME: Duration = Duration::from_secs(24 * 3600);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct ResultMismatch {
    /// The entry that the alarm names, and when it was applied.
    last: Mutex<Option<(Index, Instant)>>,
}

impl ResultMismatch {
    pub(super) fn note(&self, index: Index, now: Instant) {
        let mut last = self.last.lock();
        if last.is_none_or(|(_, at)| now - at >= LOG_INTERVAL) {
            *last = Some((index, now));
            log::error!(target: "store", "{}", text(index));
        }
    }

    pub fn alarm(&self) -> Option<String> {
        self.last.lock().filter(|(_, at)| at.elapsed() < ALARM_TIME).map(|(index, _)| text(index))
    }
}

fn text(index: Index) -> String {
    format!(
        "a write of the transaction at index {index} had another result here than its client was \
         told, so replicas may have diverged. Compare them with POST /verify"
    )
}
