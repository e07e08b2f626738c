//! Routes a request that needs the leader. This node serves it if it leads. Otherwise it calls the
//! leader, or redirects the client there if the client has asked for that. Writes, reads, loads,
//! backups and admin requests all begin with `Coordinator::route` or `route_for_client`.
//!
//! Responses of other nodes arrive on the network's threads.

use crate::coordinator::machine::{Destination, RETRY_INTERVAL};
use crate::coordinator::read::readiness::LeaderProbe;
use crate::coordinator::timer::pending::Pending;
use crate::coordinator::{Coordinator, Done, Error};
use crate::node::NodeHandle;
use ferrolite_base::sys::{clock, oneshot};
use ferrolite_transport::net::call::{Call, CallAnswer, CallWithCredentials};
use ferrolite_transport::net::{CallError, Calls, Continuation};
use std::sync::Arc;
use std::time::Duration;

/// How often a pending call checks whether the leader has changed. The interval is much shorter
/// than an election, because it adds to the delay of a failover.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Who serves a request that needs the leader.
pub(in crate::coordinator) enum Route<'a> {
    /// This node leads.
    Here(&'a NodeHandle),
    /// Another node leads, and this one asks it.
    Leader(Leader<'a>),
}

impl Route<'_> {
    pub(in crate::coordinator) fn destination(&self) -> Destination {
        match self {
            Route::Here(_) => Destination::Here,
            Route::Leader(_) => Destination::Leader,
        }
    }
}

/// The node that leads, as far as this one knows.
pub(in crate::coordinator) struct Leader<'a> {
    pub(in crate::coordinator) address: String,
    calls: &'a dyn Calls,
    coordinator: &'a Coordinator,
}

impl Coordinator {
    /// Finds out who serves a request that needs the leader.
    pub(in crate::coordinator) fn route(&self) -> Result<Route<'_>, Error> {
        let node = self.replica.node()?;
        if self.replica.is_fenced_off(node) {
            return Err(Error::NotLeader);
        }
        if node.is_leader() {
            return Ok(Route::Here(node));
        }
        match (self.leader(), self.parts.calls.get()) {
            (Some((_, address)), Some(calls)) => {
                Ok(Route::Leader(Leader { address, calls: &**calls, coordinator: self }))
            }
            _ => Err(self.replica.edge_refusal(false).unwrap_or(Error::LeaderNotFound)),
        }
    }

    /// As [`Coordinator::route`], for a client. `redirect` is set if the client wants a redirect,
    /// and is the timeout for asking the leader for its URL.
    ///
    /// `None`: nothing is left to do here. `done` gets the reason, which may be a redirect.
    pub(in crate::coordinator) fn route_for_client<T: 'static>(
        &self,
        redirect: Option<Duration>,
        done: Done<T>,
    ) -> Option<(Route<'_>, Done<T>)> {
        self.admit_client(self.route(), redirect, done)
    }

    /// The same for a `route` that the caller has already examined. The leader may be gone by the
    /// time of a second look.
    pub(in crate::coordinator) fn admit_client<'a, T: 'static>(
        &self,
        route: Result<Route<'a>, Error>,
        redirect: Option<Duration>,
        done: Done<T>,
    ) -> Option<(Route<'a>, Done<T>)> {
        match (route, redirect) {
            (Ok(Route::Leader(leader)), Some(timeout)) => leader.redirect(timeout, done),
            (Ok(route), _) => return Some((route, done)),
            (Err(Error::LeaderNotFound), Some(_)) => done(Err(Error::RedirectUnknown)),
            (Err(error), _) => {
                done(Err(self.replica.edge_refusal(redirect.is_some()).unwrap_or(error)))
            }
        }
        None
    }

    /// Wraps `done`, so that a request that finds no leader during a transfer begins `again`.
    pub(in crate::coordinator) fn retry_in_transfer<T: 'static>(
        &self,
        done: Done<T>,
        again: impl FnOnce(&Coordinator, Done<T>) + Send + 'static,
    ) -> Done<T> {
        let me = self.shared_self();
        Box::new(move |result| match result {
            Err(Error::LeaderNotFound | Error::RedirectUnknown)
                if me.replica.expects_transfer() =>
            {
                me.timer().clone().after(RETRY_INTERVAL, move || again(&me, done));
            }
            result => done(result),
        })
    }

    /// Repeats a harmless request that has failed, if the leader has changed meanwhile. Blocks.
    pub(in crate::coordinator) fn across_leaders<T>(
        &self,
        timeout: Duration,
        attempt: impl Fn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let began = clock::now();
        let leader = || (self.leader(), self.replica.opened().map(NodeHandle::term));
        loop {
            let asked = leader();
            let result = attempt();
            let time_left = timeout.saturating_sub(clock::since(began));
            if result.is_ok() || time_left.is_zero() {
                return result;
            }
            // The old leader may have refused before this node has heard of the next.
            let (done, probed) = oneshot::channel();
            LeaderProbe::new(self.shared_self(), time_left).ask(done);
            if !matches!(probed.recv(), Ok(Ok(_))) || leader() == asked {
                return result;
            }
        }
    }
}

impl Leader<'_> {
    /// Asks the leader. `on_response` runs when `timeout` is over at the latest.
    pub(in crate::coordinator) fn call(
        &self,
        call: impl Into<CallWithCredentials>,
        timeout: Duration,
        on_response: Continuation,
    ) {
        self.calls.call(&self.address, call.into(), timeout, on_response);
    }

    /// Asks the leader, and stops waiting as soon as this node knows another leader: `on_response`
    /// gets `CallError::Unknown` then. A leader that is frozen, or cut off while its connections
    /// stay open, would otherwise hold up the request for the whole `timeout`.
    pub(in crate::coordinator) fn call_while_it_leads(
        self,
        call: CallWithCredentials,
        timeout: Duration,
        on_response: Continuation,
    ) {
        let pending = Pending::new(self.coordinator.timer(), on_response);
        let at_response = Arc::clone(&pending);
        self.call(call, timeout, Box::new(move |response| at_response.finish(response)));
        poll_later(self.coordinator.shared_self(), &pending, self.address);
    }

    /// Asks the leader for the URL of its API, and sends the client there.
    pub(in crate::coordinator) fn redirect<T: 'static>(&self, timeout: Duration, done: Done<T>) {
        let on_response = Box::new(move |response| {
            done(Err(match response {
                Ok(CallAnswer::Meta(meta)) if !meta.api_url.is_empty() => {
                    Error::Redirect { leader_url: meta.api_url }
                }
                _ => Error::RedirectUnknown,
            }));
        });
        self.call(Call::Meta, timeout, on_response);
    }
}

/// Polls until the call has its response, and fails it if the leader is no longer at `address`.
fn poll_later(
    coordinator: Arc<Coordinator>,
    pending: &Arc<Pending<Result<CallAnswer, CallError>>>,
    address: String,
) {
    pending.after(POLL_INTERVAL, move |pending| {
        let other_leads = coordinator.leader().is_some_and(|(_, leader)| leader != address);
        if !other_leads {
            return poll_later(coordinator, &pending, address);
        }
        pending.finish(Err(CallError::Unknown(format!("{address} is no longer the leader"))));
    });
}
