//! A cluster whose leader stands under a key in a key-value service (`disco::registry`). A node
//! without a cluster founds it or joins its leader. `report` keeps the key up to date.

use super::form::{FormError, Formed};
use super::identity;
use super::join::JoinError;
use super::step::{Context, Step, check, jitter, random, register, sleep};
use crate::cluster::disco::discovery::Registration;
use crate::cluster::disco::registry::REGISTER_INTERVAL;
use raft::Incarnation;
use std::time::Duration;

const TARGET: &str = "disco";
/// The pause after a leader has not let this node in.
const JOIN_PAUSE: Duration = Duration::from_secs(1);

impl Context<'_> {
    /// Founds the cluster or joins it, however long that takes. No answer of the service is an
    /// error.
    pub(super) fn register(&self) -> Step<Formed> {
        let identity = check!(identity::prepare(&self.settings.data_dir, &self.settings.node));
        self.begin_bootstrap(&identity);
        log::info!(target: TARGET, "no preexisting nodes, registering with discovery service");
        self.ask_registry(identity.incarnation, String::new())
    }

    /// `logged` is the last error, which is not logged again.
    fn ask_registry(&self, me: Incarnation, mut logged: String) -> Step<Formed> {
        register(me.0, !self.settings.flags.non_voter).then(self, move |cx, registered| {
            if cx.is_cancelled {
                return Step::Done(Err(FormError::Join(JoinError::Cancelled)));
            }
            match registered {
                Ok(Registration::Founder) => {
                    log::info!(target: TARGET, "node registered as leader using discovery service");
                    return cx.found_alone();
                }
                Ok(Registration::Member(address)) => {
                    return cx.join_registered(me, address, logged);
                }
                Ok(Registration::Nowhere) => logged.clear(),
                Err(error) if error.to_string() == logged => {}
                Err(error) => {
                    log::warn!(target: TARGET, "{error}");
                    logged = error.to_string();
                }
            }
            random().then(cx, move |cx, drawn| {
                sleep(jitter(REGISTER_INTERVAL, check!(drawn.map_err(FormError::Random))))
                    .then(cx, move |cx, ()| cx.ask_registry(me, logged))
            })
        })
    }

    fn join_registered(&self, me: Incarnation, address: String, logged: String) -> Step<Formed> {
        log::info!(target: TARGET, "discovery service returned {address} as join address");
        self.join(self.joiner(me, vec![address.clone()])).then(self, move |cx, formed| {
            let Err(FormError::Join(error @ JoinError::Failed)) = formed else {
                return Step::Done(formed);
            };
            log::warn!(target: TARGET, "failed to join cluster at {address}: {error}");
            sleep(JOIN_PAUSE).then(cx, move |cx, ()| cx.ask_registry(me, logged))
        })
    }
}
