//! The thread `report`: whenever this node leads, it writes its name under the key of a key-value
//! service (`disco::registry`), where new nodes find it (`register`).

use crate::cluster::Cluster;
use crate::cluster::disco::registry::REPORT_INTERVAL;
use crate::cluster::runtime::control::NodeControl;
use ferrolite_base::sys::cancel::Cancel;
use std::time::{Duration, Instant};

const TARGET: &str = "disco";
/// Between two checks whether this node leads.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long a leader waits for a majority to confirm it. No log needs longer if it can be written.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(5);

impl Cluster {
    /// Keeps the key up to date until the process stops.
    pub(in crate::cluster) fn report_leader(&self) {
        let (Some(registry), Some(control)) = (self.discovery.registry(), self.state.control())
        else {
            return;
        };
        let lookup = &self.jobs.lookup;
        let mut reported: Option<Instant> = None;
        while !self.cancel.sleep(POLL_INTERVAL) {
            if !control.is_leader() {
                reported = None;
                lookup.replace_error(None);
                continue;
            }
            if reported.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
                continue;
            }
            match registry.report(&self.cancel, || leads(control, &self.cancel)) {
                Ok(true) => {
                    if reported.is_none() {
                        let url = registry.api_url();
                        log::info!(target: TARGET, "updated Leader API address to {url} due to leadership change");
                    }
                    reported = Some(Instant::now());
                    lookup.replace_error(None);
                }
                // Another node leads, or has just written. The next poll shows which.
                Ok(false) => {}
                Err(_) if self.cancel.is_cancelled() => {}
                Err(error) => {
                    let previous = lookup.replace_error(Some(error.clone()));
                    if previous.as_ref() != Some(&error) {
                        log::warn!(target: TARGET, "failed to update discovery service with Leader details: {error}");
                    }
                }
            }
        }
    }
}

/// Whether a majority confirms now that this node leads.
fn leads(control: &dyn NodeControl, cancel: &Cancel) -> bool {
    let (response_tx, response_rx) = crossbeam_channel::bounded(1);
    control.confirm_leadership(Box::new(move |leads| {
        // If the response is late, the receiver is gone.
        let _ = response_tx.send(leads);
    }));
    crossbeam_channel::select! {
        recv(response_rx) -> leads => leads == Ok(true),
        recv(cancel.closed()) -> _ => false,
        default(CONFIRM_TIME_MAX) => false,
    }
}
