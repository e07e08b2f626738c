//! Gathers the edge replicas that follow the members of the cluster. Any thread.

use crate::coordinator::Coordinator;
use crate::coordinator::activity::RESPONSE_TIME;
use crate::coordinator::messages::PeerRequest;
use ferrolite_transport::net::call::CallAnswer;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Lists the edge replicas that follow this node, and sends them the order to retry, if any.
pub(crate) type ListFleet = Box<dyn Fn(Option<&str>) -> Vec<Value> + Send + Sync>;

pub(in crate::coordinator) fn own(coordinator: &Coordinator, order: Option<&str>) -> Vec<Value> {
    coordinator.parts.fleet.get().map_or_else(Vec::new, |list| list(order))
}

impl Coordinator {
    /// The followers of all members. One that has changed its source is listed once.
    pub fn gather_fleet(&self, order: Option<&str>, done: Box<dyn FnOnce(Value) + Send>) {
        let edges = own(self, order);
        let collector =
            Arc::new(Mutex::new(Collector { edges, unreachable: Vec::new(), done: Some(done) }));
        let (Some(node), Some(calls)) = (self.replica.opened(), self.parts.calls.get()) else {
            return;
        };
        for member in node.members().into_iter().filter(|it| *it.id.0 != *self.settings.node_id) {
            let collector = Arc::clone(&collector);
            let id = member.id.0.to_string();
            let on_response = Box::new(move |response| {
                let edges = match response {
                    Ok(CallAnswer::Stream(json)) => {
                        serde_json::from_slice::<Vec<Value>>(&json).ok()
                    }
                    _ => None,
                };
                match edges {
                    Some(edges) => collector.lock().edges.extend(edges),
                    None => collector.lock().unreachable.push(id),
                }
            });
            let request = PeerRequest::Fleet(order.map(str::to_owned));
            calls.call(&member.address, request.into(), RESPONSE_TIME, on_response);
        }
    }
}

/// It responds when the last call drops it.
struct Collector {
    edges: Vec<Value>,
    unreachable: Vec<String>,
    done: Option<Box<dyn FnOnce(Value) + Send>>,
}

fn silence(edge: &Value) -> f64 {
    edge["last_contact_seconds"].as_f64().unwrap_or(f64::MAX)
}

/// Each relay has users of its own, so the user is no part of it.
fn device(edge: &Value) -> [String; 2] {
    ["name", "id"].map(|key| edge[key].to_string())
}

fn note_latest(edges: &[Value], latest: &mut BTreeMap<[String; 2], f64>) {
    for edge in edges {
        let known = latest.entry(device(edge)).or_insert(f64::MAX);
        *known = known.min(silence(edge));
        note_latest(edge["followers"].as_array().map_or(&[], Vec::as_slice), latest);
    }
}

/// Removes the entries of devices that have since reported to another relay.
fn remove_moved(edges: &mut Vec<Value>, latest: &BTreeMap<[String; 2], f64>) {
    edges.retain_mut(|edge| {
        let followers = edge.get_mut("followers").and_then(Value::as_array_mut);
        let has_followers = followers.is_some_and(|followers| {
            remove_moved(followers, latest);
            !followers.is_empty()
        });
        has_followers || edge["connected"] == true || silence(edge) <= latest[&device(edge)]
    });
}

impl Drop for Collector {
    fn drop(&mut self) {
        self.edges.sort_by(|a, b| silence(b).total_cmp(&silence(a)));
        let key = |edge: &Value| ["name", "user", "id"].map(|key| edge[key].to_string());
        let newest: BTreeMap<_, _> = self.edges.drain(..).map(|edge| (key(&edge), edge)).collect();
        let mut edges = Vec::from_iter(newest.into_values());
        let mut latest = BTreeMap::new();
        note_latest(&edges, &mut latest);
        remove_moved(&mut edges, &latest);
        self.unreachable.sort();
        if let Some(done) = self.done.take() {
            done(json!({"edges": edges, "unreachable": self.unreachable}));
        }
    }
}
