//! A cluster whose leader stands under a key in a key-value service (`disco::registry`). A node
//! without a cluster founds it or joins its leader; this runs on the main thread. Later, on a
//! thread of its own, each node writes its name under the key whenever it leads.

use super::control::NodeControl;
use super::form::{FormError, Formation};
use super::join::JoinError;
use super::{Cluster, identity};
use crate::cluster::disco::registry::{Place, REGISTER_INTERVAL, REPORT_INTERVAL, Registry};
use crate::node::Origin;
use crate::sys::cancel::Cancel;
use crate::sys::random;
use std::time::{Duration, Instant};

const TARGET: &str = "disco";
/// The pause after a leader has not let this node in.
const JOIN_PAUSE: Duration = Duration::from_secs(1);
/// Between two looks whether this node leads.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How long a leader waits for a majority to confirm it. No log needs longer if it can be written.
const CONFIRM_TIME_MAX: Duration = Duration::from_secs(5);

impl Cluster {
    /// Founds the cluster or joins it, however long that takes.
    ///
    /// # Errors
    /// See [`FormError`]. No answer of the service is an error.
    pub(super) fn register(&self, registry: &Registry) -> Result<Formation, FormError> {
        let settings = &self.settings;
        let identity = identity::prepare(&settings.data_dir, &settings.node)?;
        self.open_lobby(&identity);
        log::info!(target: TARGET, "no preexisting nodes, registering with discovery service");
        let mut told = String::new();
        loop {
            let founder = identity.incarnation.0;
            let place = registry.register(founder, !settings.flags.non_voter, &self.cancel);
            if self.cancel.is_cancelled() {
                return Err(FormError::Join(JoinError::Cancelled));
            }
            match place {
                Ok(Place::Founder) => {
                    log::info!(target: TARGET, "node registered as leader using discovery service");
                    return self.found_alone();
                }
                Ok(Place::Member(address)) => {
                    log::info!(target: TARGET, "discovery service returned {address} as join address");
                    let joiner = self.joiner(identity.incarnation, vec![address.clone()]);
                    match joiner.run(&*self.ask, &self.cancel) {
                        Ok(cluster) => {
                            let incarnation = Some(identity.incarnation);
                            return Ok(Formation {
                                origin: Origin::Joined { cluster },
                                incarnation,
                            });
                        }
                        Err(JoinError::Failed) => {}
                        Err(error) => return Err(FormError::Join(error)),
                    }
                    log::warn!(target: TARGET, "failed to join cluster at {address}: {}", JoinError::Failed);
                    self.cancel.sleep(JOIN_PAUSE);
                    continue;
                }
                Ok(Place::Nowhere) => told.clear(),
                Err(error) if error == told => {}
                Err(error) => {
                    log::warn!(target: TARGET, "{error}");
                    told = error;
                }
            }
            let interval_ms = REGISTER_INTERVAL.as_millis() as u64;
            let chance_ms = random::u64().map_err(FormError::Random)? % interval_ms;
            self.cancel.sleep(REGISTER_INTERVAL + Duration::from_millis(chance_ms));
        }
    }

    /// Keeps the key up to date until the process stops.
    pub(super) fn report_leader(&self) {
        let (Some(registry), Some(control)) = (self.source.registry(), self.control()) else {
            return;
        };
        let mut reported: Option<Instant> = None;
        while !self.cancel.sleep(LOOK_INTERVAL) {
            if !control.is_leader() {
                (reported, *self.source_error.lock()) = (None, None);
                continue;
            }
            if reported.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
                continue;
            }
            match registry.report(&self.cancel, || leads(&**control, &self.cancel)) {
                Ok(true) => {
                    if reported.is_none() {
                        let url = registry.api_url();
                        log::info!(target: TARGET, "updated Leader API address to {url} due to leadership change");
                    }
                    (reported, *self.source_error.lock()) = (Some(Instant::now()), None);
                }
                // Another node leads, or has just written. The next look shows which.
                Ok(false) => {}
                Err(_) if self.cancel.is_cancelled() => {}
                Err(error) => {
                    if self.source_error.lock().replace(error.clone()).as_ref() != Some(&error) {
                        log::warn!(target: TARGET, "failed to update discovery service with Leader details: {error}");
                    }
                }
            }
        }
    }
}

/// Whether a majority confirms now that this node leads.
fn leads(control: &dyn NodeControl, cancel: &Cancel) -> bool {
    let (answer_tx, answer_rx) = crossbeam_channel::bounded(1);
    control.confirm_leadership(Box::new(move |leads| {
        // If the answer is late, the receiver is gone.
        let _ = answer_tx.send(leads);
    }));
    crossbeam_channel::select! {
        recv(answer_rx) -> leads => leads == Ok(true),
        recv(cancel.closed()) -> _ => false,
        default(CONFIRM_TIME_MAX) => false,
    }
}
