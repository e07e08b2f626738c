//! The file `superseded`: this node has met the history that replaces its own. It stays until the
//! node has joined that one, or its own cluster proves to be alive, so that no mere restart brings
//! the old history back into service.

use super::Own;
use super::neighbours::Neighbour;
use crate::cluster::ClusterSettings;
use crate::cluster::open::StoreError;
use crate::node::history::epoch::{Epoch, parse_cluster};
use ferrolite_base::sys::durable;
use raft::ClusterId;
use serde_json::{Value, json};
use std::io;
use std::path::Path;

const FILE: &str = "superseded";
const FILE_BYTES_MAX: u64 = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cluster) struct Superseded {
    /// The cluster that this node had.
    pub cluster: ClusterId,
    /// The node with the other history, as messages name it, and its address.
    pub by: String,
    pub address: String,
    /// The epoch there, which says how much of this history it has.
    pub epoch: Option<Epoch>,
    /// This node joins without an operator's command.
    pub follows: bool,
    pub is_replica: bool,
}

impl Superseded {
    /// The node keeps its role, unless the new cluster lists it with another one.
    pub fn by(settings: &ClusterSettings, own: &Own, other: &Neighbour) -> Superseded {
        let is_replica = match other.lists(&settings.node) {
            true => other.replicas.iter().any(|id| **id == *settings.node.0),
            false => own.is_replica(settings),
        };
        Superseded {
            cluster: own.cluster,
            by: other.name(),
            address: other.address.clone(),
            epoch: other.epoch.clone(),
            follows: false,
            is_replica,
        }
    }

    pub fn followed(self) -> Superseded {
        Superseded { follows: true, ..self }
    }

    /// The leader of this node's own cluster has other entries than this node.
    pub fn by_leader(settings: &ClusterSettings, own: &Own, leader: &Neighbour) -> Superseded {
        log::error!(
            target: "cluster",
            "the leader, {}, has another history than this node: one of them was started from a clone or an old copy of its directory",
            leader.name()
        );
        Superseded::by(settings, own, leader).followed()
    }

    pub fn why_barred(&self, data_dir: &Path) -> String {
        let Superseded { by, address, .. } = self;
        format!(
            "{by} has another history of the database: it was recovered or restored from this \
             node's cluster, and continues without this node, which refuses all requests. To join \
             it, start this node with -rejoin -join {address} (only -rejoin with -disco-mode), \
             which sets its data aside. To continue with the old cluster instead, stop that node, \
             delete {}, and start this node again",
            data_dir.join(FILE).display()
        )
    }

    /// Durable on return.
    pub fn write(&self, data_dir: &Path) -> Result<(), StoreError> {
        let text = json!({
            "format": 1,
            "cluster": self.cluster.to_string(),
            "by": self.by,
            "address": self.address,
            "epoch": self.epoch.as_ref().map(Epoch::to_json),
            "follows": self.follows,
            "replica": self.is_replica,
        });
        durable::replace_checksummed(data_dir, FILE, &text.to_string()).map_err(named(data_dir))
    }

    pub fn read(data_dir: &Path) -> Result<Option<Superseded>, StoreError> {
        let text =
            durable::read_checksummed(data_dir, FILE, FILE_BYTES_MAX).map_err(named(data_dir))?;
        let parse = |text: String| {
            let value: Value = serde_json::from_str(&text).ok()?;
            Some(Superseded {
                cluster: parse_cluster(&value["cluster"])?,
                by: value["by"].as_str()?.to_owned(),
                address: value["address"].as_str()?.to_owned(),
                epoch: Epoch::from_json(&value["epoch"]),
                follows: value["follows"].as_bool()?,
                is_replica: value["replica"].as_bool()?,
            })
        };
        let damaged = || named(data_dir)(io::Error::other("the file is damaged: delete it"));
        text.map(|text| parse(text).ok_or_else(damaged)).transpose()
    }

    pub fn forget(data_dir: &Path) -> Result<(), StoreError> {
        durable::remove(data_dir, FILE).map_err(named(data_dir))
    }
}

fn named(data_dir: &Path) -> impl Fn(io::Error) -> StoreError + '_ {
    move |cause| StoreError::File { path: data_dir.join(FILE), cause }
}
