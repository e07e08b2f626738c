//! The network as the raft thread sees it.

use crate::node::consensus::Links;
use ferrolite_transport::net::LinkFigures;
use raft::{Contact, Envelope, NodeId};
use std::io;
use std::time::Duration;

/// What the raft thread asks of the network. Never blocks.
pub trait PeerNetwork: Send {
    /// The nodes to which connections are kept from now on. `send` reaches no other node.
    fn set_contacts(&self, contacts: &[Contact]);
    fn send(&self, envelope: Envelope);
    /// Sends a snapshot of the database to a peer, on a thread of its own. `RaftInput::CopyBegun`
    /// tells what the snapshot contains, and `RaftInput::CopyEnded` its end.
    ///
    /// # Errors
    /// There is no thread for it. Then neither input follows.
    fn send_copy(&self, peer: NodeId, address: String) -> io::Result<()>;
    /// Replaces the connection that carries entries to a peer.
    fn reconnect(&self, _peer: &NodeId) {}
    /// What is known of the link to a peer.
    fn figures(&self, _peer: &NodeId) -> LinkFigures {
        LinkFigures::default()
    }
    /// The pause between heartbeats that this node asks for while it is a read replica.
    fn heartbeat_pause(&self) -> Duration {
        Duration::ZERO
    }
}

impl Links for Box<dyn PeerNetwork> {
    fn figures(&self, peer: &NodeId) -> LinkFigures {
        (**self).figures(peer)
    }

    fn heartbeat_pause(&self) -> Duration {
        (**self).heartbeat_pause()
    }
}

/// What the raft thread is given about its peers.
pub struct PeerNotes {
    pub(in crate::node) peers: Box<dyn PeerNetwork>,
    pub(in crate::node) retires_when_removed: bool,
}

impl PeerNotes {
    /// With `retires_when_removed`, a removed node says that it is shut down. No member calls it
    /// any more, unless it joins again.
    pub fn new(peers: Box<dyn PeerNetwork>, retires_when_removed: bool) -> Self {
        PeerNotes { peers, retires_when_removed }
    }
}
