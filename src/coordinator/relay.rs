//! Brings a request to the node that holds its transaction, so that a load balancer may send each
//! request to any node. What the bytes mean is known only to the front that made them.

use super::Coordinator;
use crate::auth::Credentials;
use crate::net::call::{Call, CallAnswer, CallFailure, FailureKind};
use crate::net::{AnswerSender, CallError};
use std::time::Duration;

/// Answers with [`CallAnswer::Stream`]. It runs on a thread of the network and must not block.
pub(crate) type RelayReceiver = Box<dyn Fn(Credentials, Vec<u8>, AnswerSender) + Send + Sync>;

/// A short name of a node, for tokens that clients hold.
pub(crate) type NodeTag = [u8; 8];

pub(crate) fn node_tag(id: &str) -> NodeTag {
    *blake3::hash(id.as_bytes()).as_bytes().first_chunk().expect("a hash has 32 bytes")
}

impl Coordinator {
    /// From now on, requests that other nodes have forwarded are answered.
    pub(crate) fn attach_relay(&self, receiver: RelayReceiver) {
        assert!(self.relay.set(receiver).is_ok(), "a receiver is attached once");
    }

    /// Sends `request` to the member `holder`. `done` runs on a thread of the network.
    pub(crate) fn relay(
        &self,
        holder: NodeTag,
        caller: Credentials,
        request: Vec<u8>,
        timeout: Duration,
        done: impl FnOnce(Result<Vec<u8>, CallError>) + Send + 'static,
    ) {
        let members = self.member().map(|node| node.members()).unwrap_or_default();
        let member = members.iter().find(|member| node_tag(&member.id.0) == holder);
        let Some((member, net)) = member.zip(self.net()) else {
            return done(Err(CallError::NotSent("it is no member of the cluster".to_owned())));
        };
        let answered = Box::new(move |answer| {
            done(match answer {
                Ok(CallAnswer::Stream(answer)) => Ok(answer),
                Ok(CallAnswer::Failed(failure)) if failure.kind != FailureKind::Unknown => {
                    Err(CallError::NotSent(failure.text))
                }
                Ok(CallAnswer::Failed(failure)) => Err(CallError::Unknown(failure.text)),
                Ok(_) => Err(CallError::Unknown("unexpected answer".to_owned())),
                Err(error) => Err(error),
            });
        });
        net.call(&member.address, Call::Stream(request).in_name_of(caller), timeout, answered);
    }

    pub(super) fn stream_for_peer(
        &self,
        callers: &[Credentials],
        call: Vec<u8>,
        reply: AnswerSender,
    ) {
        match self.relay.get() {
            Some(receiver) => receiver(callers.first().cloned().unwrap_or_default(), call, reply),
            None => {
                let text = "store not open".to_owned();
                reply.send(CallAnswer::Failed(CallFailure { kind: FailureKind::NotReady, text }));
            }
        }
    }
}
