//! The outputs of the consensus machine. It does no I/O itself, so each *round* (one pass over its
//! inputs) leaves effects for its driver, `node::threads::raft_thread`.

use crate::node::applier::ApplierInput;
use crate::node::threads::validator::Group;
use crate::node::threads::wal_thread::WalInput;
use raft::{Contact, Envelope, NodeId};
use std::time::Instant;

/// An action for the driver, which must keep the order of the effects.
pub(crate) enum Effect {
    Log(WalInput),
    Apply(ApplierInput),
    /// The applier must not commit anything until this append is durable
    /// (`node::threads::early_apply`).
    CloseGate {
        append: u64,
    },
    /// Checks transactions for conflicts. `RaftInput::Validated` brings the results.
    Validate(Group),
    /// The nodes to which connections are kept from now on.
    Connect(Vec<Contact>),
    /// The connection that carries entries to this peer is to be replaced.
    Reconnect(NodeId),
    Send(Envelope),
    /// Completed by `RaftInput::CopyBegun` and `RaftInput::CopyEnded`.
    SendSnapshot {
        peer: NodeId,
        address: String,
    },
    /// Runs a caller's callback with its result.
    Respond(Box<dyn FnOnce() + Send>),
}

#[derive(Default)]
pub(crate) struct Effects(Vec<Effect>);

impl Effects {
    pub fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    pub fn respond<T: Send + 'static>(&mut self, done: Box<dyn FnOnce(T) + Send>, result: T) {
        self.push(Effect::Respond(Box::new(move || done(result))));
    }

    pub fn drain(&mut self) -> impl Iterator<Item = Effect> {
        self.0.drain(..)
    }
}

/// When the next round is due, if no input comes first.
pub(crate) struct Wait {
    pub until: Instant,
    /// Whether progress of the applier should also start a round.
    pub for_applied: bool,
    /// New proposals would only wait for the next batch, so they need no round of their own.
    pub gathers: bool,
}
