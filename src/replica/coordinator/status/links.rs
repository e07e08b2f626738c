//! The links to the other members, for `/status`, `/metrics` and the alarms.

use super::Service;
use crate::node::NodeHandle;
use ferrolite_transport::net::NetHandle;
use serde_json::{Map, Value, json};

pub(in crate::coordinator) struct Links {
    pub node: NodeHandle,
    pub net: NetHandle,
}

impl Service for Links {
    fn name(&self) -> &'static str {
        "links"
    }

    fn status(&self) -> Value {
        let raft = &self.node.shared().raft;
        let last = raft.status.lock().last_log_index;
        let contacts = raft.peers.lock().clone();
        let mut links = Map::new();
        for member in self.node.members() {
            let Some(figures) = self.net.figures(&member.id) else { continue };
            let mut link = json!({
                "sent_bytes": figures.sent_bytes,
                "received_bytes": figures.received_bytes,
                "round_trip_seconds": figures.round_trip.map(|time| time.as_secs_f64()),
            });
            // Only the leader knows these.
            if let Some(contact) = contacts.iter().find(|contact| *contact.id == *member.id.0) {
                link["lag_entries"] = last.saturating_sub(contact.matched.index.0).into();
                link["lag_seconds"] = (contact.behind_ms as f64 / 1e3).into();
                link["stalled"] = self.node.shared().stalled.lock().contains(&member.id).into();
            }
            links.insert(member.id.to_string(), link);
        }
        links.into()
    }

    fn alarms(&self) -> Vec<String> {
        let text = |id| {
            format!(
                "node {id} lacks entries and has not advanced for a minute: check that it runs, its link and its disk"
            )
        };
        self.node.shared().stalled.lock().clone().into_iter().map(text).collect()
    }
}
