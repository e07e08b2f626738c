//! The edge replicas that have followed this node since its start, as they have reported
//! themselves. Any thread.

use super::report::{self, Edge, FOLLOWERS_MAX, Report, STOPPED, STOPPED_CONTACT};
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
/// An order is remembered for longer than its way through any chain of relays takes.
const ORDER_MEMORY: Duration = Duration::from_secs(3600);

struct Listed {
    /// As of its report.
    edge: Edge,
    heard: Instant,
    /// The number of its open response.
    open: Option<u64>,
    closed: Instant,
    /// The orders to retry that it has not been sent yet.
    orders: Vec<String>,
}

impl Listed {
    fn is_connected(&self) -> bool {
        self.open.is_some() || self.closed.elapsed() < GRACE
    }

    fn is_in_contact(&self) -> bool {
        self.is_connected() || self.edge.state == STOPPED && self.heard.elapsed() < STOPPED_CONTACT
    }
}

/// User, id and name. Devices that were made from one disk image have the same id.
type Key = (String, String, String);
type List = Mutex<HashMap<Key, Listed>>;

#[derive(Default)]
pub(super) struct Fleet {
    node_id: String,
    list: Arc<List>,
    responses: AtomicU64,
    orders: Mutex<HashMap<String, Instant>>,
    /// The writes of outboxes that this member has reported as rejected.
    pub rejections: AtomicU64,
}

/// An open response.
pub(super) struct OpenResponse {
    pub number: u64,
    key: Key,
    list: Arc<List>,
}

impl OpenResponse {
    pub fn take_orders(&self) -> Vec<String> {
        let mut list = self.list.lock();
        let listed = list.get_mut(&self.key).filter(|it| it.open == Some(self.number));
        listed.map(|it| std::mem::take(&mut it.orders)).unwrap_or_default()
    }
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
        Fleet { node_id: node_id.to_owned(), ..Fleet::default() }
    }

    /// Queues an order for all followers, because any may be a relay. False: it has come before.
    pub fn order(&self, order: &str) -> bool {
        let mut orders = self.orders.lock();
        orders.retain(|_, came| came.elapsed() < ORDER_MEMORY);
        let is_new = orders.insert(order.to_owned(), Instant::now()).is_none();
        for listed in self.list.lock().values_mut().filter(|it| is_new && it.is_in_contact()) {
            listed.orders.push(order.to_owned());
        }
        is_new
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
        }
        let mut list = self.list.lock();
        let earlier = list.remove(&key).filter(Listed::is_in_contact);
        let orders = earlier.map(|it| it.orders).unwrap_or_default();
        if !edge.followers.is_empty() {
            let others = list.values().map(|it| it.edge.listed_below()).filter(|count| *count > 0);
            let (relays, taken) = others.fold((1, 0), |(relays, sum), it| (relays + 1, sum + it));
            let share = FOLLOWERS_MAX.min(BELOW_LISTED_MAX / relays);
            report::prune(
                &mut edge.followers,
                share.min((2 * BELOW_LISTED_MAX).saturating_sub(taken)),
            );
        }
        let listed = Listed { edge, heard: now, open: Some(number), closed: now, orders };
        list.insert(key.clone(), listed);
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
        let edges = self.edges();
        let rejected = report::outboxes(&edges).into_iter().map(|(_, counts)| counts.rejected);
        let list = self.list.lock();
        let connected = || list.values().filter(|listed| listed.is_connected());
        json!({
            "connected": connected().count(),
            "away": list.len().saturating_sub(connected().count()),
            "rejected_writes": rejected.fold(0, u64::saturating_add),
            "rejections": self.rejections.load(Ordering::Relaxed),
            "lag_entries_max": connected().map(|listed| listed.edge.lag_entries).max().unwrap_or(0),
            "last_contact_seconds_max": list.values().map(|it| it.heard.elapsed().as_secs()).max().unwrap_or(0),
        })
    }
}
