//! Where a running node finds other nodes, and whether its discovery service works.

use crate::cluster::disco::DiscoveryError;
use crate::cluster::runtime::step::{Context, Step, exchange_addresses, look_up};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

/// The pause between two lookups while they fail.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Looks up other nodes, and keeps the last failure for the alarm.
#[derive(Default)]
pub(in crate::cluster) struct PeerLookup {
    /// Why the last request to the discovery service failed.
    error: Mutex<Option<String>>,
}

type Found = Result<Vec<String>, DiscoveryError>;

/// A registry names only the last leader, which is no help if all members have moved. The operator
/// may have permitted only that key, so a failure here hides nothing else.
fn with_registered(cx: &Context, found: Found) -> Step<Found> {
    let leader = match found {
        Ok(leader) if cx.has_registry => leader,
        found => return Step::Done(found),
    };
    exchange_addresses().map(cx, |_, members| {
        let members = members.unwrap_or_else(|error| {
            log::warn!(target: "disco", "failed to exchange addresses with the other members: {error}");
            Vec::new()
        });
        Ok([leader, members].concat())
    })
}

impl PeerLookup {
    pub(in crate::cluster) fn error(&self) -> Option<String> {
        self.error.lock().clone()
    }

    /// Records the result of a request to the discovery service. Returns the previous one.
    pub(super) fn replace_error(&self, error: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.error.lock(), error)
    }

    /// Where other nodes may be. The members that this node knows are among them, because the list
    /// of `-join` may be as old as the node. The node itself is not, though all nodes may have the
    /// same list.
    pub(in crate::cluster) fn others(self: &Arc<Self>, cx: &Context) -> Step<Vec<String>> {
        self.look_up(cx).then(cx, with_registered).map(cx, |cx, found| {
            let mut targets = found.unwrap_or_else(|error| {
                log::warn!(target: "cluster-join", "provider lookup failed {error}");
                Vec::new()
            });
            let members = cx.node().configuration().members;
            targets.extend(members.into_iter().map(|member| member.address.to_string()));
            let mut seen = HashSet::from([cx.settings.address.clone()]);
            targets.retain(|target| seen.insert(target.clone()));
            targets
        })
    }

    fn look_up(self: &Arc<Self>, cx: &Context) -> Step<Found> {
        let this = Arc::clone(self);
        look_up().map(cx, move |cx, found| {
            // The leader watches a registry, because only it writes there.
            if !cx.has_registry {
                *this.error.lock() = found.as_ref().err().map(ToString::to_string);
            }
            found
        })
    }

    /// Tries discovery once, and again for as long as it fails, so that the alarm is up to date.
    pub(in crate::cluster) fn retry_lookups(
        self: Arc<Self>,
        cx: &Context,
        is_first: bool,
    ) -> Step<()> {
        cx.after(RETRY_INTERVAL, move |cx| {
            let is_due = is_first || self.error.lock().is_some();
            match is_due {
                true => self.look_up(cx).then(cx, |cx, _| self.retry_lookups(cx, false)),
                false => self.retry_lookups(cx, false),
            }
        })
    }
}
