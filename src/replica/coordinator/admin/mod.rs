//! Operators' requests, which come from the HTTP API. A snapshot is made on this
//! node. A leadership transfer or the removal of a node goes to the leader, and so does `verify`,
//! which compares the replicas.

pub mod verify;

use super::access::error_of;
use super::messages::PeerRequest;
use super::routing::leader::Route;
use super::{Coordinator, Done, Error};
use crate::node::NodeHandle;
use crossbeam_channel::RecvTimeoutError;
use ferrolite_base::auth::{Credentials, Operation};
use ferrolite_base::sys::oneshot;
use ferrolite_base::telemetry::vars;
use ferrolite_transport::net::CallError;
use ferrolite_transport::net::call::{Call, CallAnswer, FailureKind};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a snapshot may take. It waits until everything before it is applied.
const SNAPSHOT_TIME_MAX: Duration = Duration::from_secs(120);

/// How long a change of the members waits for a leader.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// How a request reaches the leader, which alone can serve it.
#[derive(Clone, Debug)]
pub struct AdminOptions {
    /// The timeout for calls to other nodes.
    pub timeout: Duration,
    /// Respond with the leader's URL instead of asking the leader.
    pub redirect: bool,
    /// The user to whom the leader must permit a forwarded request.
    pub caller: Credentials,
}

/// Called exactly once, on any thread. Gets the Raft address of the leader, if the leader was
/// asked.
pub type AdminDone = Done<Option<String>>;

impl Coordinator {
    /// `POST /snapshot`: makes everything applied durable in the database file and drops the log
    /// before it, except for `trailing_logs` entries (0 = the configured number). `Ok(false)`:
    /// there was nothing new. Blocks the calling worker, for two minutes at most.
    pub fn snapshot(&self, trailing_logs: u64) -> Result<bool, Error> {
        let outcome = self.replica.node().and_then(|node| make_snapshot(node, trailing_logs));
        match &outcome {
            Ok(_) => vars::store::NUM_USER_SNAPSHOTS.add(1),
            Err(_) => vars::store::NUM_USER_SNAPSHOTS_FAILED.add(1),
        }
        outcome
    }

    /// Hands leadership to `target`, or to any voter. Without `wait`, `done` runs as soon as the
    /// hand-over has begun.
    pub fn step_down(
        &self,
        target: Option<&str>,
        wait: bool,
        options: &AdminOptions,
        done: AdminDone,
    ) {
        let call = Call::StepDown { target: target.map(str::to_owned), wait };
        MembershipChange::new(self, call, Operation::StepDown, options).attempt(done);
    }

    /// Removes a node from the cluster, unless that would end the quorum.
    /// The error is [`Error::NodeNotFound`] if the cluster does not know the node.
    pub fn remove_node(&self, id: &str, options: &AdminOptions, done: AdminDone) {
        remove(self, id, Call::Remove { id: id.to_owned() }, options, done);
    }

    /// Removes a node even if that ends the quorum.
    pub fn force_removal(&self, id: &str, options: &AdminOptions, done: AdminDone) {
        remove(self, id, Call::ForceRemove { id: id.to_owned() }, options, done);
    }
}

/// The leader is asked first whether it knows the node. The removal itself cannot tell: it is
/// repeated after a lost response, and by a node that leaves, so it succeeds for any name.
fn remove(
    coordinator: &Coordinator,
    id: &str,
    removal: Call,
    options: &AdminOptions,
    done: AdminDone,
) {
    let question = PeerRequest::Removable(id.to_owned()).encode();
    let question = MembershipChange::new(coordinator, question, Operation::RemoveNode, options);
    let removal = MembershipChange { call: removal, ..question.clone() };
    question.attempt(Box::new(move |known| match known {
        Ok(_) => removal.attempt(done),
        Err(error) => done(Err(error)),
    }));
}

/// What the leader's response to a [`MembershipChange`] means. A question is refused only for a
/// node that the leader does not know.
fn verdict(response: CallAnswer, is_question: bool, operation: Operation) -> Result<(), Error> {
    match response {
        CallAnswer::Done => Ok(()),
        CallAnswer::Failed(it) if is_question && it.kind == FailureKind::Refused => {
            Err(Error::NodeNotFound)
        }
        response => Err(error_of(Ok(response), operation)),
    }
}

fn make_snapshot(node: &NodeHandle, trailing_logs: u64) -> Result<bool, Error> {
    let (done, done_rx) = oneshot::channel();
    node.snapshot((trailing_logs > 0).then_some(trailing_logs), done);
    match done_rx.recv_timeout(SNAPSHOT_TIME_MAX) {
        Ok(result) => result.map_err(Error::from),
        Err(RecvTimeoutError::Timeout) => {
            let text = format!(
                "the snapshot has not finished after {SNAPSHOT_TIME_MAX:?}; it continues in the background"
            );
            Err(Error::Request(text))
        }
        Err(RecvTimeoutError::Disconnected) => Err(Error::stopping()),
    }
}

/// A removal or leadership transfer on its way to the leader. It is retried until `deadline` if
/// there is no leader, for example because the last one has just stopped.
#[derive(Clone)]
struct MembershipChange {
    coordinator: Arc<Coordinator>,
    call: Call,
    operation: Operation,
    options: AdminOptions,
    deadline: Instant,
}

/// The result of one attempt at a [`MembershipChange`], unless it was refused.
enum Attempted {
    /// Holds the leader's Raft address, or `None` if this node leads.
    Changed(Option<String>),
    NoResponse(CallError),
}

impl MembershipChange {
    fn new(
        coordinator: &Coordinator,
        call: Call,
        operation: Operation,
        options: &AdminOptions,
    ) -> Self {
        let deadline = Instant::now() + options.timeout.min(LEADER_WAIT_MAX);
        let coordinator = coordinator.shared_self();
        let options = options.clone();
        MembershipChange { coordinator, call, operation, options, deadline }
    }

    fn attempt(self, done: AdminDone) {
        let MembershipChange { coordinator, call, operation, options, deadline } = self.clone();
        // A leader that has just died may take a call and not respond to it. To remove a node twice
        // does no harm.
        let is_repeatable = operation == Operation::RemoveNode;
        let is_question = matches!(call, Call::History(_));
        let done: Done<Attempted> = Box::new(move |outcome| {
            let is_temporary = match &outcome {
                Err(Error::NotLeader | Error::LeaderNotFound)
                | Ok(Attempted::NoResponse(CallError::NotSent(_))) => true,
                Ok(Attempted::NoResponse(CallError::Unknown(_))) => is_repeatable,
                _ => false,
            };
            let has_time = Instant::now() + RETRY_INTERVAL < deadline;
            if is_temporary && (has_time || self.coordinator.replica.expects_transfer()) {
                let timer = self.coordinator.timer().clone();
                timer.after(RETRY_INTERVAL, move || self.attempt(done));
                return;
            }
            done(outcome.and_then(|attempted| match attempted {
                Attempted::Changed(leader) => Ok(leader),
                Attempted::NoResponse(error) => Err(error_of(Err(error), operation)),
            }));
        });
        let redirect = options.redirect.then_some(options.timeout);
        let Some((route, done)) = coordinator.route_for_client(redirect, done) else { return };
        let leader = match route {
            Route::Leader(leader) => leader,
            Route::Here(_) => {
                // The store opens a moment before the service is attached.
                let Some(membership) = coordinator.parts.membership.get() else {
                    return done(Err(Error::StoreNotReady));
                };
                let on_response = Box::new(move |response| {
                    done(
                        verdict(response, is_question, operation)
                            .map(|()| Attempted::Changed(None)),
                    );
                });
                return membership.answer(call, on_response);
            }
        };
        match &call {
            Call::StepDown { .. } => vars::proxy::REMOTE_STEPDOWNS.add(1),
            _ if is_question => {}
            _ => vars::proxy::REMOTE_REMOVE_NODE.add(1),
        }
        let address = leader.address.clone();
        let on_response = Box::new(move |response| {
            done(match response {
                Ok(response) => verdict(response, is_question, operation)
                    .map(|()| Attempted::Changed(Some(address))),
                Err(error) => Ok(Attempted::NoResponse(error)),
            });
        });
        leader.call(call.in_name_of(options.caller), options.timeout, on_response);
    }
}
