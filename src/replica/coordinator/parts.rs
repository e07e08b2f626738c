//! The parts of a node that start later than its coordinator, and are attached to it then.

use super::Membership;
use super::backup::log_fetch::LogServer;
use super::read::delegated_read::Workers;
use super::routing::relay::RelayReceiver;
use super::status::fleet::ListFleet;
use crate::node::repair::verify::VerifierHandle;
use ferrolite_transport::net::{Calls, NetHandle};
use std::sync::{Arc, OnceLock};

#[derive(Default)]
pub struct Parts {
    pub net: Part<NetHandle>,
    /// The part of the network that writes and reads need.
    pub calls: Part<Box<dyn Calls>>,
    pub verifier: Part<VerifierHandle>,
    pub membership: Part<Arc<dyn Membership>>,
    pub log_server: Part<LogServer>,
    /// Responds to the requests that other nodes have forwarded.
    pub relay: Part<RelayReceiver>,
    /// With them this node runs reads for others, and has the leader run its own.
    pub workers: Part<Workers>,
    pub fleet: Part<ListFleet>,
}

pub struct Part<T>(OnceLock<T>);

impl<T> Default for Part<T> {
    fn default() -> Self {
        Part(OnceLock::new())
    }
}

impl<T> Part<T> {
    #[track_caller]
    pub fn attach(&self, part: T) {
        assert!(self.0.set(part).is_ok(), "a part is attached once");
    }

    pub fn get(&self) -> Option<&T> {
        self.0.get()
    }
}
