//! The edge replicas that have followed this node since its start, as they have reported
//! themselves. Any thread.

use crate::node::epoch::Mark;
use crate::text::percent;
use parking_lot::Mutex;
use raft::{ClusterId, Index};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Beyond this, the one that was heard longest ago is forgotten.
const LISTED_MAX: usize = 10_000;
const FORGOTTEN_AFTER: Duration = Duration::from_secs(30 * 24 * 3600);
/// Between two requests of a connected replica, there is a moment without any.
const GRACE: Duration = Duration::from_secs(2);
const TEXT_CHARS_MAX: usize = 64;

/// What a follower says of itself when it asks for the log. It travels as the query string.
pub struct Report {
    pub(super) cluster: ClusterId,
    pub(super) at: Mark,
    /// Random, and kept in its directory. Names need not be unique.
    pub(super) id: String,
    pub(super) name: String,
    pub(super) version: String,
    pub(super) is_metered: bool,
    /// How many edge replicas follow it, also through others.
    pub(super) below: u64,
    /// The source adds these.
    pub(super) client: Option<(String, IpAddr)>,
}

impl Report {
    pub(super) fn query(&self) -> String {
        let Report { cluster, at, id, below, .. } = self;
        let (name, version) = (percent::encode(&self.name, ""), percent::encode(&self.version, ""));
        let metered = if self.is_metered { "&metered" } else { "" };
        format!(
            "cluster={cluster}&after={at}&id={id}&name={name}&version={version}&below={below}{metered}"
        )
    }

    /// `None`: `cluster` or `after` is missing or invalid.
    pub fn parse(query: &HashMap<String, String>, user: &str, address: IpAddr) -> Option<Report> {
        let short = |text: &str| text.chars().take(TEXT_CHARS_MAX).collect::<String>();
        let text = |key: &str| query.get(key).map(|text| short(text));
        Some(Report {
            cluster: ClusterId(u128::from_str_radix(query.get("cluster")?, 16).ok()?),
            at: Mark::parse(query.get("after")?)?,
            id: text("id").or_else(|| text("name")).unwrap_or_default(),
            name: text("name").unwrap_or_default(),
            version: text("version").unwrap_or_default(),
            is_metered: query.contains_key("metered"),
            below: text("below").and_then(|it| it.parse::<u32>().ok()).map_or(0, u64::from),
            client: Some((short(user), address)),
        })
    }
}

struct Listed {
    report: Report,
    /// How many entries it lacked at its report.
    lag: u64,
    heard: Instant,
    /// The number of its open answer.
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
    answers: AtomicU64,
}

/// An open answer.
pub(super) struct Presence {
    pub number: u64,
    key: Key,
    list: Arc<List>,
}

impl Drop for Presence {
    fn drop(&mut self) {
        if let Some(listed) = self.list.lock().get_mut(&self.key)
            && listed.open == Some(self.number)
        {
            (listed.open, listed.closed) = (None, Instant::now());
        }
    }
}

impl Fleet {
    pub fn new(node_id: &str) -> Fleet {
        Fleet { node_id: node_id.to_owned(), list: Arc::default(), answers: AtomicU64::new(0) }
    }

    pub fn enter(&self, report: Report, applied: Index) -> Presence {
        let user = report.client.as_ref().map(|(user, _)| user.clone()).unwrap_or_default();
        let (key, number) = (
            (user, report.id.clone(), report.name.clone()),
            self.answers.fetch_add(1, Ordering::Relaxed),
        );
        let (lag, now) = (applied.0.saturating_sub(report.at.id.index.0), Instant::now());
        let mut list = self.list.lock();
        list.insert(
            key.clone(),
            Listed { report, lag, heard: now, open: Some(number), closed: now },
        );
        if list.len() > LISTED_MAX {
            let oldest = list.iter().min_by_key(|(_, it)| it.heard).map(|(key, _)| key.clone());
            oldest.and_then(|key| list.remove(&key));
        }
        Presence { number, key, list: Arc::clone(&self.list) }
    }

    /// The number of open answers.
    pub fn connected(&self) -> usize {
        Arc::strong_count(&self.list) - 1
    }

    /// How many edge replicas follow this node, also through others.
    pub fn below(&self) -> u64 {
        self.list.lock().values().filter(|it| it.is_connected()).map(|it| 1 + it.report.below).sum()
    }

    pub fn list(&self) -> Vec<Value> {
        let mut list = self.list.lock();
        list.retain(|_, listed| listed.heard.elapsed() < FORGOTTEN_AFTER);
        let show = |((user, id, _), listed): (&Key, &Listed)| {
            let Report { name, version, at, below, client, .. } = &listed.report;
            json!({
                "id": id,
                "name": name,
                "version": version,
                "user": user,
                "address": client.as_ref().map(|(_, address)| address.to_string()),
                "source": self.node_id,
                "connected": listed.is_connected(),
                "applied_index": at.id.index.0,
                "lag_entries": listed.lag,
                "last_contact_seconds": listed.heard.elapsed().as_millis() as f64 / 1000.0,
                "below": below,
            })
        };
        list.iter().map(show).collect()
    }

    pub fn summary(&self) -> Value {
        let list = self.list.lock();
        let connected = || list.values().filter(|listed| listed.is_connected());
        json!({
            "connected": connected().count(),
            "away": list.len().saturating_sub(connected().count()),
            "lag_entries_max": connected().map(|listed| listed.lag).max().unwrap_or(0),
            "last_contact_seconds_max": list.values().map(|it| it.heard.elapsed().as_secs()).max().unwrap_or(0),
        })
    }
}
