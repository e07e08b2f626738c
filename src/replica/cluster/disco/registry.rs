//! Two keys of a key-value service. One names the leader of a cluster: the first node that writes
//! it founds the cluster, and the others join the node that it names. In the other, members leave
//! their addresses, so that they can elect a leader after all of them have moved.
//!
//! Every write depends on what was read before. So a node that has slept, or whose request was
//! delayed, never replaces what somebody else has written meanwhile.

use super::discovery::Registration;
use super::dns::last_contact;
use super::lookup_thread::LookupThread;
use super::settings::Settings;
use super::{Discovery, DiscoveryError, consul, etcd};
use crate::node::Node;
use ferrolite_base::config::{Config, DiscoConfig, DiscoMode};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::text::json_config::SettingsError;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

/// How long one question to the service may take.
pub const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
/// How long the callers of this module wait for a response.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(15);
/// The shortest pause of a node that waits until there is a leader. A random time of up to the same
/// length is added.
pub const REGISTER_INTERVAL: Duration = Duration::from_secs(3);
/// The leader checks so often whether the key still names it.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The names of the keys, which follow `-disco-key`. The first is rqlite's.
const LEADER: &str = "leader";
const MEMBERS: &str = "members";
/// The key of the members keeps so many of the latest addresses.
const ADDRESSES_MAX: usize = 500;
/// Members that start together overwrite what the others have read.
const WRITE_ATTEMPTS: usize = 5;

/// A service that can write a key depending on what is there.
pub trait Store: Send + Sync + 'static {
    /// Blocks for at most [`REQUEST_TIME_MAX`], as `write` does.
    ///
    /// # Errors
    /// There is no usable response.
    fn read(&self, name: &str) -> Result<Option<Entry>, String>;

    /// Writes the value if the key has not changed since `seen` was read; `None` means that there
    /// was no key. Returns whether it was written.
    ///
    /// # Errors
    /// There is no usable response. The value may have been written or may still be.
    fn write(&self, name: &str, seen: Option<u64>, value: &str) -> Result<bool, String>;
}

pub(super) fn open_key(disco: &DiscoConfig) -> Result<Arc<dyn Store>, SettingsError> {
    let is_consul = matches!(disco.mode, DiscoMode::ConsulKv);
    let step = if is_consul { "create Consul config" } else { "create etcd config" };
    let settings = &Settings::read(disco).map_err(|error| SettingsError::within(step, error))?;
    Ok(match is_consul {
        true => Arc::new(consul::Consul::new(&disco.key, settings, |it| std::env::var(it).ok())?),
        false => Arc::new(etcd::Etcd::new(&disco.key, settings)?),
    })
}

/// A service whose files, such as certificates, could not be read when a member started.
struct Deferred {
    disco: DiscoConfig,
    opened: OnceLock<Arc<dyn Store>>,
}

impl Deferred {
    fn key(&self) -> Result<&Arc<dyn Store>, SettingsError> {
        match self.opened.get() {
            Some(key) => Ok(key),
            None => open_key(&self.disco).map(|key| self.opened.get_or_init(|| key)),
        }
    }
}

impl Store for Deferred {
    fn read(&self, name: &str) -> Result<Option<Entry>, String> {
        self.key()?.read(name)
    }

    fn write(&self, name: &str, seen: Option<u64>, value: &str) -> Result<bool, String> {
        self.key()?.write(name, seen, value)
    }
}

/// The contents of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub value: Vec<u8>,
    /// Changes with every write.
    pub version: u64,
}

/// The leader as the key names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub id: String,
    /// The URL of its HTTP API.
    pub api_url: String,
    /// Its Raft address, host:port.
    pub address: String,
    /// Only in the record of a node that wants to found a cluster: marks its directory. So the node
    /// recognises its own record when the response was lost or the process has ended, and does not
    /// mistake one from before it has lost its data.
    pub founder: Option<u64>,
}

impl Record {
    fn to_text(&self) -> String {
        let mut value = json!({"id": self.id, "api_addr": self.api_url, "addr": self.address});
        if let Some(founder) = self.founder {
            value["founder"] = json!(format!("{founder:016x}"));
        }
        value.to_string()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Record> {
        let value: Value = serde_json::from_slice(bytes).ok()?;
        let text = |name: &str| value[name].as_str().map(str::to_owned);
        let founder = value["founder"].as_str();
        Some(Record {
            id: text("id")?,
            api_url: text("api_addr").unwrap_or_default(),
            address: text("addr").filter(|address| !address.is_empty())?,
            founder: founder.and_then(|digits| u64::from_str_radix(digits, 16).ok()),
        })
    }
}

/// An item of the list in the key of the members. It is only a hint where to call.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Whereabouts {
    cluster: String,
    id: String,
    addr: String,
}

/// Reads and writes the keys of a cluster.
pub struct Registry {
    mode: DiscoMode,
    key: Arc<dyn Store>,
    me: Record,
    lookup_thread: LookupThread,
    responded_at: Mutex<Option<SystemTime>>,
}

impl Registry {
    /// # Errors
    /// The configuration of a new node is wrong.
    pub fn open(config: &Config, disco: &DiscoConfig) -> Result<Registry, String> {
        let key = match open_key(disco) {
            Err(error) if Node::exists(&config.data_dir).unwrap_or(false) => {
                log::error!(target: "disco", "{error}. This node serves, and keeps trying");
                Arc::new(Deferred { disco: disco.clone(), opened: OnceLock::new() })
            }
            key => key?,
        };
        let me = Record {
            id: config.node_id.clone(),
            api_url: config.http.url(),
            address: config.raft.adv_addr.clone(),
            founder: None,
        };
        Registry::with(disco.mode, key, me).map_err(|error| error.to_string())
    }

    fn with(mode: DiscoMode, key: Arc<dyn Store>, me: Record) -> std::io::Result<Registry> {
        let lookup_thread = LookupThread::start()?;
        Ok(Registry { mode, key, me, lookup_thread, responded_at: Mutex::default() })
    }

    /// The URL that others find under the key while this node leads.
    pub fn api_url(&self) -> &str {
        &self.me.api_url
    }

    fn ask<T: Send + 'static>(
        &self,
        cancel: &Cancel,
        question: impl FnOnce(&dyn Store) -> Result<T, String> + Send + 'static,
    ) -> Result<T, DiscoveryError> {
        let key = Arc::clone(&self.key);
        let response = self.lookup_thread.run(cancel, RESPONSE_TIME_MAX, move || question(&*key));
        let response = response.unwrap_or_else(|| Err("no answer in time".to_owned()))?;
        *self.responded_at.lock() = Some(SystemTime::now());
        Ok(response)
    }

    fn read(&self, cancel: &Cancel) -> Result<Option<(Record, u64)>, DiscoveryError> {
        let Some(entry) = self.ask(cancel, |key| key.read(LEADER))? else { return Ok(None) };
        let unusable =
            || "the key does not name a node: delete it, or use another -disco-key".into();
        let record = Record::from_bytes(&entry.value)
            .ok_or_else(|| DiscoveryError::NoResponse(unusable()))?;
        Ok(Some((record, entry.version)))
    }

    /// Finds the role of a node that has no cluster. A voter writes the key if there is none.
    /// `founder` marks the node's directory. May be called again after an error.
    ///
    /// # Errors
    /// The text for the log.
    pub fn register(
        &self,
        founder: u64,
        is_voter: bool,
        cancel: &Cancel,
    ) -> Result<Registration, String> {
        // Twice, because another node may write the key in between.
        for _ in 0..2 {
            let read =
                self.read(cancel).map_err(|error| format!("failed to get leader: {error}"))?;
            match read {
                Some((record, _)) if record.founder == Some(founder) => {
                    return Ok(Registration::Founder);
                }
                Some((record, _))
                    if record.address == self.me.address || record.id == self.me.id =>
                {
                    return Err(format!(
                        "failed to get leader: the service names this node ({}), which has lost its data. It waits until another node leads; \
                         if there is none, delete the key",
                        record.address
                    ));
                }
                Some((record, _)) => return Ok(Registration::Member(record.address)),
                None if !is_voter => return Ok(Registration::Nowhere),
                None => {}
            }
            let record = Record { founder: Some(founder), ..self.me.clone() };
            if self
                .ask(cancel, move |key| key.write(LEADER, None, &record.to_text()))
                .map_err(|error| format!("failed to initialize as Leader: {error}"))?
            {
                return Ok(Registration::Founder);
            }
        }
        Ok(Registration::Nowhere)
    }

    /// Lets the key name this node. `leads` must find out whether this node leads now; it is asked
    /// after the key was read. So if a later leader has written the key before that, this node does
    /// not lead any more; and if it writes afterwards, this write fails. Returns whether the key
    /// names this node.
    ///
    /// # Errors
    /// There is no response from the service.
    pub fn report(&self, cancel: &Cancel, leads: impl FnOnce() -> bool) -> Result<bool, String> {
        let entry = self.ask(cancel, |key| key.read(LEADER))?;
        let text = self.me.to_text();
        if !leads() {
            return Ok(false);
        }
        if entry.as_ref().is_some_and(|entry| entry.value == text.as_bytes()) {
            return Ok(true);
        }
        Ok(self
            .ask(cancel, move |key| key.write(LEADER, entry.map(|entry| entry.version), &text))?)
    }

    /// Leaves the address of this member of `cluster`, and returns those that the others with these
    /// `ids` have left. No new node reads them, so they never decide who founds or joins a cluster.
    ///
    /// # Errors
    /// There is no usable response from the service.
    pub fn exchange_addresses(
        &self,
        cluster: &str,
        ids: &[String],
        cancel: &Cancel,
    ) -> Result<Vec<String>, DiscoveryError> {
        let (id, addr) = (self.me.id.clone(), self.me.address.clone());
        let own = Whereabouts { cluster: cluster.to_owned(), id, addr };
        let mut others = Vec::new();
        for _ in 0..WRITE_ATTEMPTS {
            let entry = self.ask(cancel, |key| key.read(MEMBERS))?;
            let listed = entry.as_ref().map(|it| serde_json::from_slice(&it.value)).transpose();
            let unusable = |_| format!("the key {MEMBERS} holds no addresses: delete it");
            let mut listed: Vec<Whereabouts> = listed.map_err(unusable)?.unwrap_or_default();
            let is_listed = listed.contains(&own);
            listed.retain(|it| it.cluster != own.cluster || it.id != own.id);
            let members = listed.iter().filter(|it| it.cluster == cluster && ids.contains(&it.id));
            others = members.map(|it| it.addr.clone()).collect();
            if is_listed {
                break;
            }
            listed.insert(0, own.clone());
            listed.truncate(ADDRESSES_MAX);
            let (seen, text) = (entry.map(|it| it.version), json!(listed).to_string());
            if self.ask(cancel, move |key| key.write(MEMBERS, seen, &text))? {
                break;
            }
        }
        Ok(others)
    }
}

impl Discovery for Registry {
    fn targets(&self, cancel: &Cancel) -> Result<Vec<String>, String> {
        Ok(self.read(cancel)?.into_iter().map(|(record, _)| record.address).collect())
    }

    fn status(&self) -> Option<Value> {
        let ns = |time: Duration| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Some(json!({
            "mode": match self.mode {
                DiscoMode::ConsulKv => "consul-kv",
                _ => "etcd-kv",
            },
            "register_interval": ns(REGISTER_INTERVAL),
            "report_interval": ns(REPORT_INTERVAL),
            "last_contact": last_contact(*self.responded_at.lock()),
        }))
    }

    fn registry(&self) -> Option<&Registry> {
        Some(self)
    }
}

#[cfg(test)]
pub mod testing {
    //! A key-value service in memory, for the tests of other modules too.

    use super::*;
    use std::collections::BTreeMap;

    /// Responses can get lost.
    #[derive(Default)]
    pub struct Memory {
        entries: Mutex<BTreeMap<String, Entry>>,
        /// The next write happens, and its response is lost.
        pub loses_response: Mutex<bool>,
    }

    impl Store for Memory {
        fn read(&self, name: &str) -> Result<Option<Entry>, String> {
            Ok(self.entries.lock().get(name).cloned())
        }

        fn write(&self, name: &str, seen: Option<u64>, value: &str) -> Result<bool, String> {
            let mut entries = self.entries.lock();
            if entries.get(name).map(|entry| entry.version) != seen {
                return Ok(false);
            }
            let version = seen.unwrap_or(10) + 1;
            entries.insert(name.to_owned(), Entry { value: value.as_bytes().to_vec(), version });
            match std::mem::take(&mut *self.loses_response.lock()) {
                true => Err("timeout".to_owned()),
                false => Ok(true),
            }
        }
    }

    pub fn registry(key: &Arc<Memory>, id: &str, address: &str) -> Registry {
        let me = Record {
            id: id.to_owned(),
            api_url: format!("http://{id}:4001"),
            address: address.to_owned(),
            founder: None,
        };
        Registry::with(DiscoMode::EtcdKv, Arc::clone(key) as _, me).expect("a thread")
    }
}

#[cfg(test)]
mod tests {
    use super::testing::{Memory, registry};
    use super::*;

    fn address(host_port: &str) -> Registration {
        Registration::Member(host_port.to_owned())
    }

    #[test]
    fn exactly_one_node_founds_the_cluster_even_if_its_response_is_lost() {
        let (key, cancel) = (Arc::new(Memory::default()), Cancel::default());
        let (a, b) = (registry(&key, "a", "a:2"), registry(&key, "b", "b:2"));
        assert_eq!(b.register(2, false, &cancel), Ok(Registration::Nowhere), "a read replica");
        *key.loses_response.lock() = true;
        let error = a.register(1, true, &cancel).expect_err("the answer is lost");
        assert_eq!(error, "failed to initialize as Leader: timeout");
        assert_eq!(b.register(2, true, &cancel), Ok(address("a:2")));
        assert_eq!(a.register(1, true, &cancel), Ok(Registration::Founder));
        assert_eq!(a.register(1, true, &cancel), Ok(Registration::Founder), "after a crash");
        // The same node on another directory has lost its data.
        assert!(a.register(3, true, &cancel).is_err_and(|error| error.contains("delete the key")));
    }

    #[test]
    fn members_learn_the_latest_addresses_of_their_own_cluster_and_new_nodes_none() {
        let (key, cancel) = (Arc::new(Memory::default()), Cancel::default());
        let ids = ["a", "b", "c"].map(str::to_owned);
        let exchange = |cluster, id, address| {
            registry(&key, id, address).exchange_addresses(cluster, &ids, &cancel).unwrap()
        };
        assert!(exchange("x", "a", "a:2").is_empty());
        assert!(exchange("y", "b", "stranger:2").is_empty());
        assert_eq!(exchange("x", "removed", "r:2"), ["a:2"]);
        assert_eq!(exchange("x", "b", "b:2"), ["a:2"]);
        assert_eq!(exchange("x", "a", "a:3"), ["b:2"]);
        let before = key.read(MEMBERS);
        assert_eq!(exchange("x", "b", "b:2"), ["a:3"]);
        assert_eq!(key.read(MEMBERS), before, "nothing new is not written");
        assert_eq!(registry(&key, "d", "d:2").targets(&cancel), Ok(Vec::new()));
    }

    #[test]
    fn only_a_leader_names_itself_and_never_over_a_later_one() {
        let (key, cancel) = (Arc::new(Memory::default()), Cancel::default());
        let (a, b) = (registry(&key, "a", "a:2"), registry(&key, "b", "b:2"));
        assert_eq!(a.register(1, true, &cancel), Ok(Registration::Founder));
        assert_eq!(a.report(&cancel, || true), Ok(true));
        let entry = key.read(LEADER).expect("it answers").expect("it is there");
        let text = r#"{"id":"a","api_addr":"http://a:4001","addr":"a:2"}"#;
        let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).expect("valid");
        assert_eq!(json(&entry.value), json(text.as_bytes()));
        assert_eq!(a.report(&cancel, || true), Ok(true));
        assert_eq!(key.read(LEADER), Ok(Some(entry)), "nothing new is not written");

        assert_eq!(b.report(&cancel, || false), Ok(false));
        assert_eq!(a.targets(&cancel), Ok(vec!["a:2".to_owned()]));
        // `a` has believed too long that it leads: `b` writes in between.
        let is_late = a.report(&cancel, || b.report(&cancel, || true) == Ok(true));
        assert_eq!(is_late, Ok(true), "a finds its own name there");
        assert_eq!(a.targets(&cancel), Ok(vec!["b:2".to_owned()]));
        let other = registry(&key, "c", "c:2");
        let is_late = other.report(&cancel, || a.report(&cancel, || true) == Ok(true));
        assert_eq!((is_late, a.targets(&cancel)), (Ok(false), Ok(vec!["a:2".to_owned()])));
    }
}
