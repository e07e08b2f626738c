//! The edge replicas that have followed this node since its start, as they have reported
//! themselves. Any thread.

use super::report::{self, Edge, FOLLOWERS_MAX, FOLLOWING, Report, STOPPED};
use parking_lot::Mutex;
use raft::{ClusterId, Index};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Beyond this, the one that was heard longest ago is forgotten.
const LISTED_MAX: usize = 10_000;
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30 * 24 * 3600);
/// Between two requests of a connected replica, there is a moment without any.
const GRACE: Duration = Duration::from_secs(2);
/// The most followers listed for all relays together. For a moment it may be twice as many.
const BELOW_LISTED_MAX: usize = 10_000;

struct Listed {
    /// As of its report.
    edge: Edge,
    heard: Instant,
    /// The number of its open response.
    open: Option<u64>,
    closed: Instant,
}

impl Listed {
    fn is_connected(&self) -> bool {
        self.open.is_some() || self.closed.elapsed() < GRACE
    }
}

/// User, id and name. Devices that were made from one disk image have the same id.
type Key = (String, String, String);
type List = Mutex<HashMap<Key, Listed>>;

pub(super) struct Fleet {
    node_id: String,
    list: Arc<List>,
    responses: AtomicU64,
}

/// An open response.
pub(super) struct OpenResponse {
    pub number: u64,
    key: Key,
    list: Arc<List>,
}

impl Drop for OpenResponse {
    fn drop(&mut self) {
        if let Some(listed) = self.list.lock().get_mut(&self.key)
            && listed.open == Some(self.number)
        {
            listed.open = None;
            listed.closed = Instant::now();
        }
    }
}

impl Fleet {
    pub fn new(node_id: &str) -> Fleet {
        Fleet { node_id: node_id.to_owned(), list: Arc::default(), responses: AtomicU64::new(0) }
    }

    /// `cluster` and `applied` are the source's.
    pub fn enter(&self, report: Report, cluster: ClusterId, applied: Index) -> OpenResponse {
        let mut edge = report.edge;
        let key = (edge.user.clone(), edge.id.clone(), edge.name.clone());
        let number = self.responses.fetch_add(1, Ordering::Relaxed);
        let now = Instant::now();
        edge.source.clone_from(&self.node_id);
        edge.lag_entries = applied.0.saturating_sub(edge.applied_index);
        if report.cluster != cluster && report.cluster != ClusterId::default() {
            edge.cluster = Some(report.cluster.to_string());
            edge.lag_entries = applied.0;
            // Release 0.4.0 reports no state.
            if edge.state == FOLLOWING {
                STOPPED.clone_into(&mut edge.state);
            }
        }
        let mut list = self.list.lock();
        if !edge.followers.is_empty() {
            list.remove(&key);
            let others = list.values().map(|it| it.edge.listed_below()).filter(|count| *count > 0);
            let (relays, taken) = others.fold((1, 0), |(relays, sum), it| (relays + 1, sum + it));
            let share = FOLLOWERS_MAX.min(BELOW_LISTED_MAX / relays);
            report::prune(
                &mut edge.followers,
                share.min((2 * BELOW_LISTED_MAX).saturating_sub(taken)),
            );
        }
        list.insert(key.clone(), Listed { edge, heard: now, open: Some(number), closed: now });
        if list.len() > LISTED_MAX {
            let oldest = list.iter().min_by_key(|(_, it)| it.heard).map(|(key, _)| key.clone());
            oldest.and_then(|key| list.remove(&key));
        }
        OpenResponse { number, key, list: Arc::clone(&self.list) }
    }

    /// The number of open responses.
    pub fn connected(&self) -> usize {
        Arc::strong_count(&self.list) - 1
    }

    /// How many edge replicas follow this node, also through others.
    pub fn below(&self) -> u64 {
        self.list.lock().values().filter(|it| it.is_connected()).map(|it| 1 + it.edge.below).sum()
    }

    pub fn edges(&self) -> Vec<Edge> {
        let mut list = self.list.lock();
        list.retain(|_, listed| listed.heard.elapsed() < FORGOTTEN_AFTER);
        let show = |listed: &Listed| {
            let connected = listed.is_connected();
            let seconds = listed.heard.elapsed().as_millis() as f64 / 1000.0;
            let mut edge = Edge { connected, last_contact_seconds: seconds, ..listed.edge.clone() };
            edge.age_followers(seconds);
            edge
        };
        list.values().map(show).collect()
    }

    pub fn list(&self) -> Vec<Value> {
        self.edges().iter().map(|edge| json!(edge)).collect()
    }

    pub fn summary(&self) -> Value {
        let list = self.list.lock();
        let connected = || list.values().filter(|listed| listed.is_connected());
        json!({
            "connected": connected().count(),
            "away": list.len().saturating_sub(connected().count()),
            "lag_entries_max": connected().map(|listed| listed.edge.lag_entries).max().unwrap_or(0),
            "last_contact_seconds_max": list.values().map(|it| it.heard.elapsed().as_secs()).max().unwrap_or(0),
        })
    }
}
