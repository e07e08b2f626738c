//! How this module calls other nodes. Tests replace it, so they need no sockets. It is also the
//! only code that knows the user for this node's own calls (`-join-as`).

use crate::auth::OwnUser;
use crate::net::call::{Call, CallAnswer, CallFailure, CallWithCredentials};
use crate::net::{CallError, NetHandle};
use std::time::{Duration, Instant};

/// Takes the answer to a call, or the reason why there is none. Called exactly once, on any thread.
pub type Asked = Box<dyn FnOnce(Result<CallAnswer, CallError>) + Send>;

const THREAD_DELAY_MAX: Duration = Duration::from_millis(100);

/// Calls other nodes.
pub trait Ask: Send + Sync + 'static {
    /// Calls the node at a Raft address and waits for its answer, for at most `timeout`.
    fn ask(&self, address: &str, call: Call, timeout: Duration) -> Result<CallAnswer, CallError>;

    /// As `ask`, but does not wait: `done` gets the answer.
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

/// Calls several nodes at the same time and waits for all answers, for at most `timeout`. The
/// answers are in the order of the questions.
pub fn ask_all(
    ask: &dyn Ask,
    questions: Vec<(String, Call)>,
    timeout: Duration,
) -> Vec<Result<CallAnswer, CallError>> {
    let (answer_tx, answer_rx) = crossbeam_channel::bounded(questions.len());
    let mut answers: Vec<Result<CallAnswer, CallError>> = questions
        .iter()
        .map(|_| Err(CallError::Unknown("timeout waiting for node to respond".to_owned())))
        .collect();
    for (position, (address, call)) in questions.into_iter().enumerate() {
        let answer_tx = answer_tx.clone();
        let done = Box::new(move |answer| {
            // If the answer is late, the receiver is gone.
            let _ = answer_tx.send((position, answer));
        });
        ask.ask_then(&address, call, timeout, done);
    }
    drop(answer_tx);
    // The network ends every call by its timeout. The extra time is for passing the answer between
    // threads.
    let until = Instant::now() + timeout + THREAD_DELAY_MAX;
    while let Ok((position, answer)) = answer_rx.recv_deadline(until) {
        answers[position] = answer;
    }
    answers
}

/// Why another node has not done what it was asked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("{}", .0.clone().into_text())]
    NoAnswer(CallError),
    #[error("{}", .0.text)]
    Failed(CallFailure),
    #[error("{0}")]
    NoLeader(&'static str),
    #[error("unexpected answer")]
    Unexpected,
}

/// For an answer that is not the expected one.
impl From<Result<CallAnswer, CallError>> for RequestError {
    fn from(answer: Result<CallAnswer, CallError>) -> RequestError {
        match answer {
            Err(error) => RequestError::NoAnswer(error),
            Ok(CallAnswer::Failed(failure)) => RequestError::Failed(failure),
            Ok(CallAnswer::NotLeader { .. }) => RequestError::NoLeader("not leader"),
            Ok(_) => RequestError::Unexpected,
        }
    }
}
