//! The interface of every discovery mode, and the result of registering with a key-value service.

use super::registry::Registry;
use ferrolite_base::sys::cancel::Cancel;
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// Where other nodes may be.
pub trait Discovery: Send + Sync + 'static {
    /// Returns Raft addresses (host:port). This node's own may be among them. Every call asks
    /// anew. It may take some seconds, and ends at once if it is cancelled.
    ///
    /// # Errors
    /// Why nothing is known now. It may be different a moment later.
    fn targets(&self, cancel: &Cancel) -> Result<Vec<String>, String>;

    /// The key that names the leader, if this is a key-value service.
    fn registry(&self) -> Option<&Registry> {
        None
    }

    /// The node stops. It may have announced its address.
    fn stop(&self) {}

    /// What `/status` shows under `disco`. `None`: nothing.
    fn status(&self) -> Option<Value> {
        None
    }
}

/// What a node without a cluster has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Registration {
    /// The key names this node: it founds the cluster.
    Founder,
    /// The node joins the one at this Raft address.
    Member(String),
    /// There is no leader yet.
    Nowhere,
}

/// Why discovery knows nothing now.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: io::Error },
    #[error("lookup {name}: {cause}")]
    Lookup { name: String, cause: io::Error },
    #[error("lookup {name}: name server {server}: {cause}")]
    NameServer { name: String, server: SocketAddr, cause: io::Error },
    /// There is no usable response. The traits `Discovery` and `Store` give only such a text.
    #[error("{0}")]
    NoResponse(String),
}

impl From<String> for DiscoveryError {
    fn from(text: String) -> DiscoveryError {
        DiscoveryError::NoResponse(text)
    }
}

impl From<DiscoveryError> for String {
    fn from(error: DiscoveryError) -> String {
        error.to_string()
    }
}
