//! A cluster whose leader stands under a key in a key-value service (`disco::registry`). A node
//! without a cluster founds it or joins its leader. `report` keeps the key up to date.

use super::form::{FormError, Formed, found_alone, join};
use super::join::{JoinError, Joiner};
use crate::cluster::disco::discovery::Registration;
use crate::cluster::disco::registry::REGISTER_INTERVAL;
use crate::cluster::runtime::step::{Context, Step, check, jitter, random, register, sleep};
use raft::Incarnation;
use std::time::Duration;

const TARGET: &str = "disco";
/// The pause after a leader has not let this node in.
const JOIN_PAUSE: Duration = Duration::from_secs(1);

/// Founds the cluster or joins it, however long that takes. A failure of the service is retried.
pub(super) fn found_or_join(cx: &Context, me: Incarnation) -> Step<Formed> {
    log::info!(target: TARGET, "no preexisting nodes, registering with discovery service");
    ask_registry(cx, me, String::new())
}

/// `logged` is the last error, which is not logged again.
fn ask_registry(cx: &Context, me: Incarnation, mut logged: String) -> Step<Formed> {
    register(me.0, !cx.settings.flags.non_voter).then(cx, move |cx, registered| {
        if cx.is_cancelled {
            return Step::Done(Err(FormError::Join(JoinError::Cancelled)));
        }
        match registered {
            Ok(Registration::Founder) => {
                log::info!(target: TARGET, "node registered as leader using discovery service");
                return found_alone(cx);
            }
            Ok(Registration::Member(address)) => {
                return join_registered(cx, me, address, logged);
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
                .then(cx, move |cx, ()| ask_registry(cx, me, logged))
        })
    })
}

fn join_registered(cx: &Context, me: Incarnation, address: String, logged: String) -> Step<Formed> {
    log::info!(target: TARGET, "discovery service returned {address} as join address");
    join(cx, Joiner::new(&cx.settings, me, vec![address.clone()])).then(cx, move |cx, formed| {
        let Err(FormError::Join(error @ JoinError::Failed)) = formed else {
            return Step::Done(formed);
        };
        log::warn!(target: TARGET, "failed to join cluster at {address}: {error}");
        sleep(JOIN_PAUSE).then(cx, move |cx, ()| ask_registry(cx, me, logged))
    })
}
