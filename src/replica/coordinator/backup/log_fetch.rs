//! Carries log segments from a member to a leader that lacks their entries. `backup::continuous`
//! makes and reads them. Both ends block.

use crate::coordinator::messages::FetchRequest;
use crate::coordinator::{Coordinator, Error};
use crate::node::NodeHandle;
use ferrolite_base::auth::Callers;
use ferrolite_transport::net::Feed;
use std::io;
use std::time::Duration;

const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);

/// Responds to a request from the log of this node.
pub(crate) type LogServer = fn(&NodeHandle, &[u8]) -> Result<Vec<u8>, String>;

impl Coordinator {
    /// The Raft addresses of the other members. Voters come first: a read replica may be far away.
    pub fn log_sources(&self) -> Vec<String> {
        let members = self.replica.member().map(|node| node.shared().raft.members.lock().to_vec());
        let mut members = members.unwrap_or_default();
        members.retain(|member| *member.id.0 != *self.settings.node_id);
        members.sort_by_key(|member| member.suffrage == raft::Suffrage::NonVoter);
        members.iter().map(|member| member.address.to_string()).collect()
    }

    pub fn fetch_log(&self, address: &str, request: &[u8]) -> io::Result<Vec<u8>> {
        let net = self.parts.net.get().ok_or(io::ErrorKind::NotConnected)?;
        let request = FetchRequest::Log(request).encode();
        let mut response = Vec::new();
        let fetched = net.fetch(address, &Callers::default(), &request, CONNECT_TIME_MAX);
        fetched.map_err(io::Error::other)?.write_to(&mut response)?;
        Ok(response)
    }
}

pub(in crate::coordinator) fn serve(
    coordinator: &Coordinator,
    request: &[u8],
    feed: &mut dyn Feed,
) -> Result<(), String> {
    let (Some(node), Some(server)) =
        (coordinator.replica.member(), coordinator.parts.log_server.get())
    else {
        return Err(Error::StoreNotOpen.to_string());
    };
    // From here on, the leader waits only briefly for a node whose disk hangs.
    feed.begin().map_err(|error| error.to_string())?;
    feed.write_all(&server(node, request)?).map_err(|error| error.to_string())
}
