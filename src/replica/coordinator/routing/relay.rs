//! Brings a request to the holder, the node on which its transaction is open, so that a load
//! balancer may send each request to any node. Only the HTTP API knows what the relayed bytes mean.

use crate::coordinator::Coordinator;
use crate::coordinator::timer::pending::Pending;
use ferrolite_base::auth::Credentials;
use ferrolite_transport::net::call::{Call, CallAnswer, FailureKind};
use ferrolite_transport::net::limits::CALL_TIMEOUT_MAX;
use ferrolite_transport::net::{AnswerSender, CallError, NetHandle};
use std::sync::Arc;
use std::time::Duration;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A thread of the network responds to a probe, so even a busy node needs far less time.
const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(4);

/// Handles a relayed request on the holder, and responds with [`CallAnswer::Stream`]. It runs on a
/// thread of the network and must not block.
pub(crate) type RelayReceiver = Box<dyn Fn(Credentials, Vec<u8>, AnswerSender) + Send + Sync>;

/// A short name of a node, for tokens that clients hold.
pub type NodeTag = [u8; 8];

pub fn node_tag(id: &str) -> NodeTag {
    *blake3::hash(id.as_bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

impl Coordinator {
    /// Sends `request` to the member `holder`. `done` runs on a thread of the network. A statement
    /// may run for long, so `timeout` limits only the probes that check that the holder is alive.
    pub fn relay(
        &self,
        holder: NodeTag,
        caller: Credentials,
        request: Vec<u8>,
        timeout: Duration,
        done: impl FnOnce(Result<Vec<u8>, CallError>) + Send + 'static,
    ) {
        let members = self.replica.member().map(|node| node.members()).unwrap_or_default();
        let member = members.iter().find(|member| node_tag(&member.id.0) == holder);
        let Some((member, net)) = member.zip(self.parts.net.get()) else {
            return done(Err(CallError::NotSent("it is not a member of the cluster".to_owned())));
        };
        let pending = Pending::new(self.timer(), Box::new(done));
        let timeout = timeout.clamp(PROBE_INTERVAL, PROBE_TIMEOUT_MAX);
        Probe { net: net.clone(), address: Arc::clone(&member.address), timeout }.later(&pending);
        let on_response = Box::new(move |response| {
            let result = match response {
                Ok(CallAnswer::Stream(response)) => Ok(response),
                Ok(CallAnswer::Failed(failure)) if failure.kind != FailureKind::Unknown => {
                    Err(CallError::NotSent(failure.text))
                }
                Ok(CallAnswer::Failed(failure)) => Err(CallError::Unknown(failure.text)),
                Ok(_) => Err(CallError::Unknown("unexpected answer".to_owned())),
                Err(error) => Err(error),
            };
            pending.finish(result);
        });
        let call = Call::Stream(request).in_name_of(caller);
        net.call(&member.address, call, CALL_TIMEOUT_MAX, on_response);
    }
}

/// Checks periodically that the holder is alive, and fails the relayed request if it is not.
struct Probe {
    net: NetHandle,
    address: Arc<str>,
    timeout: Duration,
}

impl Probe {
    fn received_bytes(&self) -> u64 {
        let links = self.net.status().into_iter().filter(|link| *link.address == *self.address);
        links.map(|link| link.received_bytes).sum()
    }

    fn later(self, request: &Arc<Pending<Result<Vec<u8>, CallError>>>) {
        request.after(PROBE_INTERVAL, move |request| {
            let net = self.net.clone();
            let address = Arc::clone(&self.address);
            let timeout = self.timeout;
            let received_bytes = self.received_bytes();
            let on_response = Box::new(move |response: Result<_, CallError>| match response {
                Ok(_) => self.later(&request),
                // On a slow link, the response to the probe may wait behind a large one.
                Err(_) if self.received_bytes() > received_bytes => self.later(&request),
                Err(error) => request.finish(Err(CallError::Unknown(error.into_text()))),
            });
            net.call(&address, Call::Meta, timeout, on_response);
        });
    }
}
