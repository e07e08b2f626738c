//! What nodes tell each other about their builds when they meet. Any thread.
//!
//! The high byte of the feature bits holds the newest feature level of the sender, and a welcome
//! has a [`Profile`] as a second line of its fingerprint.

use super::error::Refusal;
use super::handshake::{Welcome, printable};
use ferrolite_base::command::{FeatureLevel, Settings};
use parking_lot::Mutex;
use raft::{ClusterId, NodeId};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::OnceLock;
use std::time::{Duration, Instant, UNIX_EPOCH};

const LEVEL_SHIFT: u32 = 24;
/// This build's newest feature level, as it is sent in the feature bits of a handshake.
pub(super) const LEVEL_BITS: u32 = (FeatureLevel::NEWEST.0 as u32) << LEVEL_SHIFT;

/// The build of one process, and those of its flags that concern the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    pub version: String,
    pub commit: String,
    /// See `sql::build_check::engine`.
    pub engine: String,
    pub level_newest: FeatureLevel,
    /// The newest level that `-feature-level-max` allows.
    pub level_allowed: FeatureLevel,
    /// `-fk`.
    pub foreign_keys: Option<bool>,
    /// `-fk` is not given, so the node asks for no change.
    pub lacks_fk_flag: bool,
    /// `-time-zone`, and the checksum of this node's rules for it.
    pub zone: Option<(String, u32)>,
    /// `-idempotency-keys-max`.
    pub keys_max: Option<u64>,
    /// `-auth`.
    pub has_users: Option<bool>,
    /// `-trust-network`.
    pub trusts_network: bool,
    /// Another engine has applied a part of the log that may still be replayed or compared.
    pub has_new_engine: bool,
    /// `-skip-entry`, which the other nodes may lack.
    pub skips_entry: bool,
    /// Differs for each process.
    pub run: u64,
    /// Its wall clock in microseconds since the Unix epoch, and when this node heard that.
    pub clock: Option<(i64, Instant)>,
    /// `-raft-leader-priority`.
    pub leader_priority: Option<u8>,
    pub fitness: Option<Fitness>,
    /// See `budget::commit_bytes_max`.
    pub commit_bytes_max: Option<u64>,
    /// See `Shares::write_bytes_max`.
    pub write_mib_max: Option<u16>,
}

/// Whether a node would be a good leader, as it judges itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fitness {
    Fit,
    /// Nothing is wrong with the node, but it must stay so for this much longer.
    Waiting(Duration),
    /// The text completes a sentence about the node, such as "is stopping".
    Unfit(String),
}

impl Default for Fitness {
    fn default() -> Fitness {
        Fitness::Unfit("is starting".to_owned())
    }
}

impl Fitness {
    pub fn after(wait: Duration) -> Fitness {
        if wait.is_zero() { Fitness::Fit } else { Fitness::Waiting(wait) }
    }

    fn of(reported: &Value) -> Option<Fitness> {
        match reported["unfit"].as_str() {
            Some(why) => Some(Fitness::Unfit(printable(why))),
            None => reported["fit_in_ms"].as_u64().map(Duration::from_millis).map(Fitness::after),
        }
    }

    fn add_to(self, reported: &mut Value) {
        match self {
            Fitness::Fit => reported["fit_in_ms"] = json!(0),
            Fitness::Waiting(wait) => reported["fit_in_ms"] = json!(wait.as_millis() as u64),
            Fitness::Unfit(why) => reported["unfit"] = json!(why),
        }
    }
}

impl Profile {
    /// Readers ignore keys that they do not know.
    pub fn to_json(&self) -> Value {
        json!({
            "version": self.version,
            "commit": self.commit,
            "engine": self.engine,
            "level_newest": self.level_newest.0,
            "level_allowed": self.level_allowed.0,
            "foreign_keys": self.foreign_keys,
            "lacks_fk_flag": self.lacks_fk_flag,
            "time_zone": self.zone.as_ref().map(|(name, _)| name),
            "time_zone_crc": self.zone.as_ref().map(|(_, checksum)| checksum),
            "idempotency_keys_max": self.keys_max.map(Settings::shown_keys_max),
            "has_users": self.has_users,
            "trusts_network": self.trusts_network,
            "new_engine": self.has_new_engine,
            "skips_entry": self.skips_entry,
        })
    }

    /// `None`: the node has not opened its data directory yet.
    fn of(welcome: &Welcome) -> Option<Profile> {
        let level_newest = newest_level(welcome.features);
        let run = welcome.run;
        let reported = reported_in(welcome)?;
        let text = |key: &str| reported[key].as_str().map(printable);
        Some(Profile {
            version: text("version")?,
            commit: text("commit")?,
            engine: text("engine")?,
            level_newest,
            level_allowed: FeatureLevel(reported["level_allowed"].as_u64()?.try_into().ok()?),
            foreign_keys: reported["foreign_keys"].as_bool(),
            lacks_fk_flag: reported["lacks_fk_flag"] == true,
            zone: text("time_zone").zip(reported["time_zone_crc"].as_u64().map(|it| it as u32)),
            keys_max: match reported["idempotency_keys_max"].as_u64() {
                Some(0) => Some(Settings::KEYS_UNLIMITED),
                keys => keys.filter(|keys| Settings::KEYS_ALLOWED.contains(keys)),
            },
            has_users: reported["has_users"].as_bool(),
            trusts_network: reported["trusts_network"] == true,
            has_new_engine: reported["new_engine"] == true,
            skips_entry: reported["skips_entry"] == true,
            clock: reported["clock_us"].as_i64().map(|clock_us| (clock_us, Instant::now())),
            leader_priority: reported["leader_priority"].as_u64().and_then(|it| it.try_into().ok()),
            fitness: Fitness::of(&reported),
            commit_bytes_max: reported["commit_bytes_max"].as_u64(),
            write_mib_max: reported["write_mib_max"].as_u64().and_then(|it| it.try_into().ok()),
            run,
        })
    }
}

fn reported_in(welcome: &Welcome) -> Option<Value> {
    serde_json::from_str(welcome.fingerprint.split_once('\n')?.1).ok()
}

fn newest_level(features: u32) -> FeatureLevel {
    FeatureLevel((features >> LEVEL_SHIFT) as u8)
}

/// The profiles of this node and of the members that it has connected to.
#[derive(Default)]
pub struct Builds {
    own: Mutex<Option<Profile>>,
    fitness: OnceLock<Box<dyn Fn() -> Fitness + Send + Sync>>,
    others: Mutex<HashMap<NodeId, Profile>>,
    in_force: Mutex<FeatureLevel>,
    /// The cluster began with a restore.
    restored: Mutex<ClusterOrigin>,
    /// It began empty, although it had `-auto-restore`.
    started_empty: Mutex<ClusterOrigin>,
}

/// How this node's cluster began. Members tell each other, because any of them may make its first
/// backup.
#[derive(Default)]
enum ClusterOrigin {
    #[default]
    Unknown,
    /// Is called when a node says so of this cluster.
    Awaited(String, Box<dyn FnOnce() + Send>),
    Reported(String),
}

impl Builds {
    pub fn introduce(&self, own: Profile) {
        *self.own.lock() = Some(own);
    }

    /// Each welcome tells what `fitness` returns then. It must not block.
    pub fn tell_fitness(&self, fitness: impl Fn() -> Fitness + Send + Sync + 'static) {
        let _ = self.fitness.set(Box::new(fitness));
    }

    /// From now on, builds that do not know this level are refused.
    pub fn require(&self, level: FeatureLevel) {
        *self.in_force.lock() = level;
    }

    /// Tells other nodes that `cluster` began with a restore.
    pub fn tell_restored(&self, cluster: ClusterId) {
        *self.restored.lock() = ClusterOrigin::Reported(cluster.to_string());
    }

    /// Calls `learn` once, when another node tells that of `cluster`.
    pub fn when_restored(&self, cluster: ClusterId, learn: impl FnOnce() + Send + 'static) {
        *self.restored.lock() = ClusterOrigin::Awaited(cluster.to_string(), Box::new(learn));
    }

    /// Tells other nodes that `cluster` began empty in place of a restore.
    pub fn tell_started_empty(&self, cluster: ClusterId) {
        *self.started_empty.lock() = ClusterOrigin::Reported(cluster.to_string());
    }

    /// Calls `learn` once, when another node tells that of `cluster`.
    pub fn when_started_empty(&self, cluster: ClusterId, learn: impl FnOnce() + Send + 'static) {
        *self.started_empty.lock() = ClusterOrigin::Awaited(cluster.to_string(), Box::new(learn));
    }

    /// Each with its key in a welcome.
    fn facts(&self) -> [(&str, &Mutex<ClusterOrigin>); 2] {
        [("restored", &self.restored), ("started_empty", &self.started_empty)]
    }

    pub fn own(&self) -> Option<Profile> {
        self.own.lock().clone()
    }

    /// What the node said when this one last connected to it.
    pub fn of(&self, id: &NodeId) -> Option<Profile> {
        self.others.lock().get(id).cloned()
    }

    pub(super) fn write_bytes_max(&self, id: &NodeId) -> Option<u64> {
        self.others.lock().get(id)?.write_mib_max.map(|mib| u64::from(mib) << 20)
    }

    pub fn retain(&self, is_member: impl Fn(&NodeId) -> bool) {
        self.others.lock().retain(|id, _| is_member(id));
    }

    /// The fingerprint for a welcome.
    pub(super) fn present(&self, fingerprint: &str) -> String {
        match self.own() {
            Some(own) => {
                let mut reported = own.to_json();
                reported["leader_priority"] = json!(own.leader_priority);
                reported["commit_bytes_max"] = json!(own.commit_bytes_max);
                reported["write_mib_max"] = json!(own.write_mib_max);
                self.fitness.get().map(|tell| tell()).unwrap_or_default().add_to(&mut reported);
                reported["clock_us"] =
                    json!(UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as i64);
                for (key, origin) in self.facts() {
                    if let ClusterOrigin::Reported(cluster) = &*origin.lock() {
                        reported[key] = json!(cluster);
                    }
                }
                format!("{fingerprint}\n{reported}")
            }
            None => fingerprint.to_owned(),
        }
    }

    pub(super) fn hear(&self, welcome: &Welcome) {
        match Profile::of(welcome) {
            Some(profile) => self.others.lock().insert(welcome.node_id.clone(), profile),
            None => self.others.lock().remove(&welcome.node_id),
        };
        let reported = reported_in(welcome).unwrap_or_default();
        for (key, origin) in self.facts() {
            let Some(reported) = reported[key].as_str() else { continue };
            let mut origin = origin.lock();
            if matches!(&*origin, ClusterOrigin::Awaited(cluster, _) if cluster == reported)
                && let ClusterOrigin::Awaited(_, learn) =
                    std::mem::replace(&mut *origin, ClusterOrigin::Reported(reported.to_owned()))
            {
                // Under the lock, so that no other handshake ends before the fact is recorded.
                learn();
            }
        }
    }

    /// Refuses a release before the previous one, and a member that could not apply the log.
    pub(super) fn judge(&self, id: &NodeId, features: u32, as_member: bool) -> Result<(), Refusal> {
        let known = newest_level(features);
        if !known.is_served() {
            return Err(Refusal::OldRelease { node: printable(&id.0) });
        }
        let in_force = *self.in_force.lock();
        if known >= in_force || !as_member {
            return Ok(());
        }
        Err(Refusal::OldBuild { node: printable(&id.0), known, in_force })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Incarnation;

    fn heard(features: u32, fingerprint: String) -> Option<Profile> {
        let (incarnation, node_id) = (Incarnation(1), NodeId("a".into()));
        Profile::of(&Welcome { features, incarnation, run: 0, node_id, fingerprint })
    }

    #[test]
    fn profiles_are_read() {
        let new = Profile {
            level_newest: FeatureLevel::NEWEST,
            foreign_keys: Some(true),
            keys_max: Some(5000),
            ..Profile::default()
        };
        assert_eq!(heard(LEVEL_BITS, format!("x\n{}", new.to_json())), Some(new.clone()));
        let (zone, keys_max) = (Some(("JST-9".to_owned(), 7)), Some(Settings::KEYS_UNLIMITED));
        let new = Profile { lacks_fk_flag: true, zone, keys_max, ..new };
        assert_eq!(heard(LEVEL_BITS, format!("x\n{}", new.to_json())), Some(new));
        for starting_or_broken in ["x", "x\n[1]", "x\n{"] {
            assert_eq!(heard(LEVEL_BITS, starting_or_broken.to_owned()), None);
        }
    }

    #[test]
    fn an_old_build_is_refused_once_the_level_has_risen() {
        let (builds, id) = (Builds::default(), NodeId("a".into()));
        let judge = |level: u32, as_member| {
            builds.judge(&id, level << LEVEL_SHIFT, as_member).map_err(|it| it.to_string())
        };
        let served = u32::from(FeatureLevel::SERVED_MIN.0);
        for (level, as_member) in [(0, true), (0, false), (served - 1, true), (served - 1, false)] {
            assert!(judge(level, as_member).unwrap_err().contains("replace them together"));
        }
        assert_eq!(judge(served, true), Ok(()));
        builds.require(FeatureLevel(FeatureLevel::SERVED_MIN.0 + 1));
        assert!(judge(served, true).unwrap_err().contains("upgrade that node"));
        assert_eq!((judge(served, false), judge(served + 1, true)), (Ok(()), Ok(())));
    }
}
