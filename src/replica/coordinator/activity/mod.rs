//! The activities (running reads, writes and transactions) of the cluster, for `/db/activity`.
//! `list` gathers them from all nodes, `cancel` ends one, and `revoke` ends those of users who have
//! lost their permission. This file has their ids, and the calls between nodes. Nothing here needs
//! the database, the log or an HTTP worker, so it responds while those are busy.

mod cancel;
mod list;
mod revoke;

pub(super) use cancel::Cancellers;
pub use cancel::{CancelOutcome, CancelTarget};

use super::messages::{ActivityRequest, PeerRequest, response};
use super::routing::relay;
use super::{Coordinator, RequestOptions};
use crate::activity::{Activity, Client, Kind, WriteRef};
use crate::node::NodeHandle;
use ferrolite_base::auth::Callers;
use ferrolite_base::command::Action;
use ferrolite_sql::monitor::applying::Running;
use ferrolite_transport::net::call::{CallAnswer, CallFailure, FailureKind, not_ready};
use ferrolite_transport::net::{AnswerSender, CallError};
use serde::de::DeserializeOwned;
use std::time::Duration;

/// How long another node may take to say what it runs.
pub const RESPONSE_TIME: Duration = Duration::from_secs(2);

/// Begins the id of a statement that is being applied. No other id begins with it.
const APPLYING: char = 'w';

impl RequestOptions {
    pub(super) fn client(&self) -> Client<'_> {
        Client { callers: &self.callers, key: self.idempotency_key.as_deref() }
    }
}

/// Registers a write of a client.
pub(super) fn begin_write(node: &NodeHandle, client: Client<'_>, action: &Action) -> Activity {
    let registry = &node.shared().activity;
    match (action, action.request()) {
        (_, Some(request)) => {
            registry.begin(Kind::Write, client, request.statements.iter().map(|it| it.sql.as_str()))
        }
        (Action::Batch(batch), _) => {
            registry.begin(Kind::Write, client, batch.steps.iter().map(|step| &*step.statement.sql))
        }
        (Action::Commit(commit), _) => {
            let steps = commit.steps.view().texts().filter(|step| !step.is_read);
            registry.begin(Kind::Write, client, steps.map(|step| step.sql))
        }
        (Action::Reserve(_), _) => registry.begin(Kind::Write, client, ["-- reserving rowids"]),
        _ => registry.begin(Kind::Write, client, ["-- a part of a load"]),
    }
}

/// The id of a statement that is being applied. It is the same on all nodes of one history.
pub(super) fn applying_id(node: &NodeHandle, running: &Running) -> String {
    let cluster = node.shared().facts.cluster.0 as u32;
    let entry = running.entry;
    format!("{APPLYING}{cluster:08x}-{}-{}-{}", entry.term.0, entry.index.0, running.statement)
}

fn refs_of(running: &Running) -> Vec<WriteRef> {
    let request = running.request.clone().map(WriteRef::Request);
    request.into_iter().chain([WriteRef::Entry(running.entry)]).collect()
}

/// The start of a node's activity ids, so that a cancellation need not ask every node.
fn node_prefix(node_id: &str) -> String {
    hex::encode(&relay::node_tag(node_id)[..2])
}

/// Why another node has not reported on its activity.
#[derive(Debug, thiserror::Error)]
enum NoReport {
    #[error("the network is not open yet")]
    NetworkClosed,
    #[error("this node is stopping")]
    Stopping,
    #[error("no answer within {0:?}")]
    Timeout(Duration),
    #[error("it rejects the request: {0}")]
    Refused(String),
    #[error("{0}")]
    Failed(String),
    #[error("unexpected answer")]
    Unexpected,
    #[error(transparent)]
    Unreadable(#[from] serde_json::Error),
}

/// What stands before the serial number in the ids of this process.
fn id_prefix(coordinator: &Coordinator, node: &NodeHandle) -> String {
    let process = node.shared().activity.process() >> 16;
    format!("{}{process:012x}-", node_prefix(&coordinator.settings.node_id))
}

/// Asks the node at `address`. `done` gets its response, or the reason why there is none.
fn ask_node<T: DeserializeOwned>(
    coordinator: &Coordinator,
    address: &str,
    (request, callers): (&ActivityRequest, &Callers),
    timeout: Duration,
    done: impl FnOnce(Result<T, NoReport>) + Send + 'static,
) {
    let Some(calls) = coordinator.parts.calls.get() else {
        return done(Err(NoReport::NetworkClosed));
    };
    let on_response = Box::new(|response| {
        done(match response {
            Ok(CallAnswer::Stream(json)) => serde_json::from_slice(&json).map_err(Into::into),
            Ok(CallAnswer::Failed(CallFailure { kind: FailureKind::Refused, text })) => {
                Err(NoReport::Refused(text))
            }
            Ok(CallAnswer::Failed(failure)) => Err(NoReport::Failed(failure.text)),
            Ok(_) => Err(NoReport::Unexpected),
            Err(error) => Err(NoReport::Failed(CallError::into_text(error))),
        });
    });
    // Only the leader needs a client's password.
    let is_vouched = !matches!(request, ActivityRequest::CancelWrite(_));
    let callers = match callers.as_slice().first() {
        Some(caller) if is_vouched => caller.without_password().into(),
        _ => callers.clone(),
    };
    let call = PeerRequest::Activity { request: request.clone(), is_vouched }.encode();
    calls.call(address, call.in_name_of(callers), timeout, on_response);
}

/// Handles an [`ActivityRequest`] of another node.
pub(super) fn serve(
    coordinator: &Coordinator,
    callers: &Callers,
    request: ActivityRequest,
    is_vouched: bool,
    reply: AnswerSender,
) {
    let node = match coordinator.replica.node() {
        Ok(node) => node,
        Err(error) => return reply.send(not_ready(&error.to_string())),
    };
    match request {
        ActivityRequest::List => reply.send(response::json(&list::own(coordinator, node))),
        ActivityRequest::Cancel(wanted) => {
            let attempt = cancel::Attempt { coordinator, node, wanted: &wanted, callers };
            reply.send(response::json(&attempt.here(is_vouched).encode()));
        }
        ActivityRequest::CancelWrite(name) => coordinator.cancellers.run(
            move |node| cancel::cancel_write(node, &name),
            move |verdict| reply.send(response::json(&verdict.encode())),
        ),
    }
}
