//! What an edge replica says of itself and of those that follow it. Nothing in it is trusted, so
//! all of it has a limit. No IO.

use super::outbox::Counts;
use ferrolite_base::text::percent;
use ferrolite_replica::node::history::epoch::LogPoint;
use raft::ClusterId;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io::Read;
use std::net::IpAddr;
use std::time::Duration;

const TEXT_CHARS_MAX: usize = 64;
/// The alarms are part of the URL, which proxies limit to 8 KiB.
const ALARMS_MAX: usize = 4;
const DETAIL_BYTES_MAX: usize = 400;
/// A relay reports so many of those below it, and so many levels of them.
pub(super) const FOLLOWERS_MAX: usize = 1000;
const DEPTH_MAX: u32 = 8;
const FOLLOWERS_BYTES_MAX: usize = 4 << 20;

/// A stopped replica pauses between its requests, so it counts as in contact for this long.
pub(super) const STOPPED_CONTACT: Duration = Duration::from_secs(60);

pub(super) const FOLLOWING: &str = "following";
pub(super) const STOPPED: &str = "stopped";
pub(super) const SNAPSHOT: &str = "snapshot";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct EdgeAlarm {
    pub name: String,
    pub detail: String,
}

/// One edge replica in `GET /edges`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Edge {
    /// Random, and kept in its directory. Names need not be unique.
    pub id: String,
    pub name: String,
    pub version: String,
    pub user: String,
    pub address: String,
    pub source: String,
    pub connected: bool,
    pub applied_index: u64,
    pub lag_entries: u64,
    pub last_contact_seconds: f64,
    /// How many edge replicas follow it, also through others.
    pub below: u64,
    pub state: String,
    pub alarms: Vec<EdgeAlarm>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outbox: Option<Counts>,
    /// Its cluster, if that is not its source's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub followers: Vec<Edge>,
}

fn shorten(text: &mut String, bytes_max: usize) {
    text.truncate(text.floor_char_boundary(bytes_max));
    text.shrink_to_fit();
}

impl Edge {
    fn limit_texts(&mut self) {
        let Edge { id, name, version, user, address, source, state, cluster, alarms, .. } = self;
        alarms.truncate(ALARMS_MAX);
        alarms.shrink_to_fit();
        alarms.iter_mut().for_each(|alarm| shorten(&mut alarm.detail, DETAIL_BYTES_MAX));
        let texts = [id, name, version, user, address, source, state].into_iter().chain(cluster);
        for text in texts.chain(alarms.iter_mut().map(|alarm| &mut alarm.name)) {
            *text = text.chars().take(TEXT_CHARS_MAX).collect();
        }
    }

    /// 0: it or one below it needs a person. 1: it is away. 2: all is well.
    fn health(&self) -> u8 {
        let own = if self.alarms.is_empty() && self.state != STOPPED { 1 } else { 0 };
        let own = own + u8::from(own > 0 && self.connected);
        self.followers.iter().map(Edge::health).fold(own, u8::min)
    }

    /// The edge replicas that are listed below it.
    pub fn listed_below(&self) -> usize {
        self.followers.iter().map(|it| 1 + it.listed_below()).sum()
    }

    /// What it has said of its followers is `seconds` old. They count as away while it is.
    pub fn age_followers(&mut self, seconds: f64) {
        for follower in &mut self.followers {
            follower.last_contact_seconds += seconds;
            follower.connected &= self.connected;
            follower.age_followers(seconds);
        }
    }
}

/// The names and outboxes of the edge replicas in a tree that are in contact with their source.
pub(super) fn outboxes(edges: &[Edge]) -> Vec<(&str, Counts)> {
    let of_tree = edges.iter().flat_map(|edge| {
        let is_recent = edge.last_contact_seconds < STOPPED_CONTACT.as_secs_f64();
        let own = edge.outbox.filter(|_| edge.connected || edge.state == STOPPED && is_recent);
        own.map(|counts| (&*edge.name, counts)).into_iter().chain(outboxes(&edge.followers))
    });
    of_tree.collect()
}

/// Keeps `room` edge replicas of a tree, those in trouble first.
pub(super) fn prune(edges: &mut Vec<Edge>, room: usize) {
    fn keep(edges: &mut Vec<Edge>, room: &mut usize, depth: u32) {
        edges.sort_by_cached_key(Edge::health);
        edges.retain_mut(|edge| {
            let Some(left) = room.checked_sub(1).filter(|_| depth < DEPTH_MAX) else {
                return false;
            };
            *room = left;
            edge.limit_texts();
            keep(&mut edge.followers, room, depth + 1);
            true
        });
        edges.shrink_to_fit();
    }
    keep(edges, &mut { room }, 0);
}

/// What a follower says when it asks for the log or a snapshot. It travels as the query string, and
/// the followers of a relay as the body: JSON, compressed with zstd.
pub struct Report {
    /// 0 before its first snapshot.
    pub(super) cluster: ClusterId,
    pub(super) at: LogPoint,
    pub(super) is_metered: bool,
    /// The source adds what it knows better.
    pub(super) edge: Edge,
}

impl Report {
    pub(super) fn query(&mut self) -> String {
        self.edge.limit_texts();
        let Report {
            cluster, at, edge: Edge { id, name, version, below, state, alarms, .. }, ..
        } = self;
        let name = percent::encode(name, "");
        let version = percent::encode(version, "");
        let mut query = format!(
            "cluster={cluster}&after={at}&id={id}&name={name}&version={version}&below={below}"
        );
        if self.is_metered {
            query += "&metered";
        }
        if state != FOLLOWING {
            query += &format!("&state={state}");
        }
        if !alarms.is_empty() {
            let json = serde_json::to_string(alarms).expect("texts can be written");
            query += &format!("&alarms={}", percent::encode(&json, ""));
        }
        if let Some(Counts { waiting, rejected }) = self.edge.outbox {
            query += &format!("&outbox_waiting={waiting}&outbox_rejected={rejected}");
        }
        query
    }

    /// `None`: nobody follows it.
    pub(super) fn body(&mut self) -> Option<Vec<u8>> {
        prune(&mut self.edge.followers, FOLLOWERS_MAX);
        let followers = Some(&self.edge.followers).filter(|it| !it.is_empty())?;
        zstd::bulk::compress(&serde_json::to_vec(followers).ok()?, 1).ok()
    }

    /// `None`: `cluster` or `after` is missing or invalid.
    pub fn parse(query: &HashMap<String, String>, user: &str, address: IpAddr) -> Option<Report> {
        let text = |key: &str| query.get(key).cloned();
        let count = |key: &str| query.get(key)?.parse::<u64>().ok();
        let outbox = count("outbox_waiting").zip(count("outbox_rejected"));
        let at = LogPoint::parse(query.get("after")?)?;
        let mut edge = Edge {
            id: text("id").or_else(|| text("name")).unwrap_or_default(),
            name: text("name").unwrap_or_default(),
            version: text("version").unwrap_or_default(),
            user: user.to_owned(),
            address: address.to_string(),
            applied_index: at.id.index.0,
            below: text("below").and_then(|it| it.parse::<u32>().ok()).map_or(0, u64::from),
            state: text("state").unwrap_or_else(|| FOLLOWING.to_owned()),
            alarms: text("alarms")
                .and_then(|it| serde_json::from_str(&it).ok())
                .unwrap_or_default(),
            outbox: outbox.map(|(waiting, rejected)| Counts { waiting, rejected }),
            ..Edge::default()
        };
        edge.limit_texts();
        let cluster = ClusterId(u128::from_str_radix(query.get("cluster")?, 16).ok()?);
        Some(Report { cluster, at, is_metered: query.contains_key("metered"), edge })
    }

    /// A body that cannot be read lists nobody.
    pub fn read_followers(&mut self, body: &[u8]) {
        let read = || {
            let mut json = Vec::new();
            let decoder = zstd::Decoder::with_buffer(body).ok()?;
            decoder.take(FOLLOWERS_BYTES_MAX as u64).read_to_end(&mut json).ok()?;
            // Each `{` may become an `Edge`, which takes far more memory.
            let objects = json.iter().filter(|byte| **byte == b'{').count();
            if objects > 16 * FOLLOWERS_MAX {
                return None;
            }
            serde_json::from_slice(&json).ok()
        };
        if !body.is_empty() {
            self.edge.followers = read().unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edge(name: &str, state: &str, followers: Vec<Edge>) -> Edge {
        Edge {
            name: name.into(),
            state: state.into(),
            connected: true,
            followers,
            ..Edge::default()
        }
    }

    #[test]
    fn a_tree_that_is_too_large_keeps_those_in_trouble() {
        let relay = edge(
            "relay",
            FOLLOWING,
            vec![edge("a", FOLLOWING, vec![]), edge("b", STOPPED, vec![])],
        );
        let mut tree = vec![edge("c", FOLLOWING, vec![]), relay];
        prune(&mut tree, 2);
        assert_eq!(tree, [edge("relay", FOLLOWING, vec![edge("b", STOPPED, vec![])])]);
    }

    #[test]
    fn relays_that_follow_each_other_report_a_finite_tree() {
        let mut tree =
            (0..20).fold(Vec::new(), |below, _| vec![edge(&"x".repeat(99), FOLLOWING, below)]);
        prune(&mut tree, FOLLOWERS_MAX);
        assert_eq!((tree[0].listed_below(), tree[0].name.len()), (7, TEXT_CHARS_MAX));
    }
}
