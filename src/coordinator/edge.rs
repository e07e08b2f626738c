//! What the coordinator does for edge replicas. On one, it refuses whatever needs a leader. On a
//! source, it gathers the followers of all members. Any thread.

use super::activity::ANSWER_TIME;
use super::{Coordinator, Error};
use crate::net::call::{Call, CallAnswer};
use crate::node::NodeHandle;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Travels as `Call::Activity`. Nodes trust each other with it, and an earlier release refuses it.
pub(super) const FLEET_QUESTION: &str = r#"["edges",""]"#;

/// What an edge replica tells its clients about itself.
pub(crate) trait EdgeView: Send + Sync {
    /// The URL of the source that it asks.
    fn source(&self) -> String;

    /// Why it has no database yet.
    fn first_snapshot(&self) -> String;
}

/// Lists the edge replicas that follow this node.
pub(crate) type ListFleet = Box<dyn Fn() -> Vec<Value> + Send + Sync>;

impl Coordinator {
    /// This node is an edge replica. Call it before the first request.
    pub(crate) fn attach_edge(&self, edge: Arc<dyn EdgeView>) {
        assert!(self.edge.set(edge).is_ok(), "it becomes an edge replica once");
    }

    pub(crate) fn attach_fleet(&self, list: ListFleet) {
        assert!(self.fleet.set(list).is_ok(), "a source is attached once");
    }

    pub(crate) fn is_edge(&self) -> bool {
        self.edge.get().is_some()
    }

    /// Whether this is an edge replica with a database that was not up to date within `span`.
    pub(crate) fn is_stale_edge(&self, span: Duration) -> bool {
        let age = |node: &NodeHandle| node.shared().leader_heard().map(Duration::from_millis);
        self.is_edge() && self.node.get().is_some_and(|node| age(node).is_none_or(|it| it > span))
    }

    /// On an edge replica, the answer to a request that needs the leader.
    pub(crate) fn edge_refusal(&self, redirect: bool) -> Option<Error> {
        let leader_url = self.edge.get()?.source();
        Some(match redirect {
            true => Error::Redirect { leader_url },
            false => Error::Request(format!(
                "this node is an edge replica and only serves local reads: send this request to {leader_url}"
            )),
        })
    }

    pub(super) fn own_fleet(&self) -> Vec<Value> {
        self.fleet.get().map_or_else(Vec::new, |list| list())
    }

    /// The followers of all members. One that has changed its source is listed once.
    pub(crate) fn gather_fleet(&self, done: Box<dyn FnOnce(Value) + Send>) {
        let (edges, unreachable) = (self.own_fleet(), Vec::new());
        let gathering = Arc::new(Mutex::new(Gathering { edges, unreachable, done: Some(done) }));
        let (Some(node), Some(calls)) = (self.node.get(), self.calls.get()) else { return };
        for member in node.members().into_iter().filter(|it| *it.id.0 != *self.settings.node_id) {
            let (gathering, id) = (Arc::clone(&gathering), member.id.0.to_string());
            let answered = Box::new(move |answer| {
                let edges = match answer {
                    Ok(CallAnswer::Stream(json)) => {
                        serde_json::from_slice::<Vec<Value>>(&json).ok()
                    }
                    _ => None,
                };
                match edges {
                    Some(edges) => gathering.lock().edges.extend(edges),
                    None => gathering.lock().unreachable.push(id),
                }
            });
            let question = Call::Activity(FLEET_QUESTION.to_owned());
            calls.call(&member.address, question.into(), ANSWER_TIME, answered);
        }
    }
}

/// It answers when the last call drops it.
struct Gathering {
    edges: Vec<Value>,
    unreachable: Vec<String>,
    done: Option<Box<dyn FnOnce(Value) + Send>>,
}

impl Drop for Gathering {
    fn drop(&mut self) {
        let silence = |edge: &Value| edge["last_contact_seconds"].as_f64().unwrap_or(f64::MAX);
        self.edges.sort_by(|a, b| silence(b).total_cmp(&silence(a)));
        let key = |edge: &Value| ["name", "user", "id"].map(|key| edge[key].to_string());
        let newest: BTreeMap<_, _> = self.edges.drain(..).map(|edge| (key(&edge), edge)).collect();
        let edges: Vec<Value> = newest.into_values().collect();
        self.unreachable.sort();
        if let Some(done) = self.done.take() {
            done(json!({"edges": edges, "unreachable": self.unreachable}));
        }
    }
}
