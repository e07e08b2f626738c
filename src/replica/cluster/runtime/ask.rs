//! How this module calls other nodes. Tests replace it, so they need no sockets. It is also the
//! only code that knows the user for this node's own calls (`-join-as`).

use ferrolite_base::auth::OwnUser;
use ferrolite_transport::net::call::{Call, CallAnswer, CallFailure, CallWithCredentials};
use ferrolite_transport::net::{CallError, NetHandle};
use std::time::{Duration, Instant};

/// Takes the response to a call, or the reason why there is none. Called exactly once, on any
/// thread.
pub type Asked = Box<dyn FnOnce(Result<CallAnswer, CallError>) + Send>;

const THREAD_DELAY_MAX: Duration = Duration::from_millis(100);

/// Calls other nodes.
pub trait Ask: Send + Sync + 'static {
    /// Calls the node at a Raft address and waits for its response, for at most `timeout`.
    fn ask(&self, address: &str, call: Call, timeout: Duration) -> Result<CallAnswer, CallError>;

    /// As `ask`, but does not wait: `done` gets the response.
    fn ask_then(&self, address: &str, call: Call, timeout: Duration, done: Asked);

    /// Whether the calls have no credentials.
    fn is_anonymous(&self) -> bool {
        true
    }
}

/// Calls over the network, with the credentials of this node.
pub struct NetAsk {
    net: NetHandle,
    user: OwnUser,
}

impl NetAsk {
    pub fn new(net: NetHandle, user: OwnUser) -> NetAsk {
        NetAsk { net, user }
    }

    /// Sends the password only with calls for which it is checked.
    fn with_credentials(&self, call: Call) -> CallWithCredentials {
        match call {
            Call::Join(_)
            | Call::Notify(_)
            | Call::Promise { .. }
            | Call::Formed { .. }
            | Call::Remove { .. } => call.in_name_of(self.user.get()),
            _ => call.into(),
        }
    }
}

impl Ask for NetAsk {
    fn ask(&self, address: &str, call: Call, timeout: Duration) -> Result<CallAnswer, CallError> {
        self.net.call_wait(address, self.with_credentials(call), timeout)
    }

    fn ask_then(&self, address: &str, call: Call, timeout: Duration, done: Asked) {
        self.net.call(address, self.with_credentials(call), timeout, done);
    }

    fn is_anonymous(&self) -> bool {
        self.user.get().is_anonymous()
    }
}

/// Calls several nodes at the same time and waits for all responses, for at most `timeout`. The
/// responses are in the order of the questions.
pub fn ask_all(
    ask: &dyn Ask,
    questions: Vec<(String, Call)>,
    timeout: Duration,
) -> Vec<Result<CallAnswer, CallError>> {
    let (response_tx, response_rx) = crossbeam_channel::bounded(questions.len());
    let mut responses: Vec<Result<CallAnswer, CallError>> = questions
        .iter()
        .map(|_| Err(CallError::Unknown("timeout waiting for node to respond".to_owned())))
        .collect();
    for (position, (address, call)) in questions.into_iter().enumerate() {
        let response_tx = response_tx.clone();
        let done = Box::new(move |response| {
            // If the response is late, the receiver is gone.
            let _ = response_tx.send((position, response));
        });
        ask.ask_then(&address, call, timeout, done);
    }
    drop(response_tx);
    // The network ends every call by its timeout. The extra time is for passing the response
    // between threads.
    let until = Instant::now() + timeout + THREAD_DELAY_MAX;
    while let Ok((position, response)) = response_rx.recv_deadline(until) {
        responses[position] = response;
    }
    responses
}

/// Why another node has not done what it was asked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("{}", .0.clone().into_text())]
    NoResponse(CallError),
    #[error("{}", .0.text)]
    Failed(CallFailure),
    #[error("{0}")]
    NoLeader(&'static str),
    #[error("unexpected answer")]
    Unexpected,
}

/// The error for a response that is not the expected one.
impl From<Result<CallAnswer, CallError>> for RequestError {
    fn from(response: Result<CallAnswer, CallError>) -> RequestError {
        match response {
            Err(error) => RequestError::NoResponse(error),
            Ok(CallAnswer::Failed(failure)) => RequestError::Failed(failure),
            Ok(CallAnswer::NotLeader { .. }) => RequestError::NoLeader("not leader"),
            Ok(_) => RequestError::Unexpected,
        }
    }
}
