//! The thread `scout` of an edge replica: asks the sources which history they have, while the
//! thread `follow` listens to one of them. So a source that does not respond delays no write.

use super::SNAPSHOT_PATH;
use super::frame::{self, Description};
use super::progress::Progress;
use super::rivals::{RivalStatus, Rivals};
use super::upstream::Upstream;
use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::sys::{clock, random};
use raft::ClusterId;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two rounds doubles from the first of these. While the own leader is silent or
/// a rival is known, it stays below the second, and otherwise below the third.
const PAUSES: [u64; 3] = [500, 10_000, 600_000];
const METERED_PAUSES: [u64; 3] = [10_000, 600_000, 24 * 3_600_000];

pub(super) struct Scout {
    pub upstream: Upstream,
    pub rivals: Arc<Rivals>,
    pub progress: Arc<Progress>,
    pub is_metered: bool,
}

impl Scout {
    pub fn run(mut self) {
        let pauses = if self.is_metered { METERED_PAUSES } else { PAUSES };
        let [shortest, in_unrest, longest] = pauses.map(Duration::from_millis);
        let mut pause = in_unrest;
        let mut last = clock::boot_now();
        let mut known = (0, true);
        while !self.upstream.cancel.sleep(shortest) {
            let now = clock::boot_now();
            let unrest @ (events, is_restless) = self.rivals.unrest(now);
            if events != known.0 || is_restless && !known.1 {
                pause = shortest;
            }
            known = unrest;
            // Without a connection, the other thread asks one source after the other.
            if now >= last + pause && self.progress.0.lock().is_connected {
                self.visit_sources(is_restless);
                // Threads that are in step would each get the same source from a load balancer.
                last = clock::boot_now()
                    + pause.mul_f64((random::u64().unwrap_or(0) % 100) as f64 / 200.0);
                pause = doubled(pause, 1, if is_restless { in_unrest } else { longest });
            }
        }
    }

    /// With `is_restless` it asks each URL twice, because that may be a load balancer. Otherwise it
    /// leaves out the one that is followed.
    fn visit_sources(&mut self, is_restless: bool) {
        for at in 0..self.upstream.sources() {
            self.upstream.switch_to(at);
            let is_followed = self.progress.0.lock().source == self.upstream.url();
            for _ in 0..if is_restless { 2 } else { u8::from(!is_followed) } {
                self.upstream.reconnect();
                let Some(better) = self.better_history() else { continue };
                self.progress.0.lock().better_source = Some((at, better));
            }
        }
        // It keeps no connection.
        self.upstream.reconnect();
    }

    fn better_history(&mut self) -> Option<ClusterId> {
        let own = self.rivals.with_own(|own| own.cluster)?;
        let asked = clock::boot_now();
        let (kind, payload) = frame::read(&mut self.upstream.get(SNAPSHOT_PATH).ok()?).ok()??;
        let found = Description::decode(&payload).filter(|_| kind == frame::DESCRIPTION)?;
        let verdict = self.rivals.judge(&found, self.upstream.url(), asked);
        (verdict == RivalStatus::Follow && found.cluster != own).then_some(found.cluster)
    }
}
