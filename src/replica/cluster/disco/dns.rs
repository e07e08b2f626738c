//! `-disco-mode=dns`: all addresses of a name, with a fixed port. `-disco-mode=dns-srv`: hosts and
//! ports from SRV records.

use super::lookup_thread::LookupThread;
use super::resolver::{RESOLV_CONF, Resolver};
use super::settings::Settings;
use super::srv::Service;
use super::{Discovery, DiscoveryError, list};
use ferrolite_base::config::DiscoMode;
use ferrolite_base::config::address::split_host_port;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::text::json_config::{SettingsError, Text};
use ferrolite_base::text::time::{Digits, rfc3339_local};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use std::net::ToSocketAddrs;
use std::time::{Duration, SystemTime};

/// How long a pass waits for the name servers.
const LOOKUP_TIME_MAX: Duration = Duration::from_secs(15);
/// Replaces the lookup by a fixed list, host:port,host:port.
const HOSTS_VARIABLE: &str = "RQLITE_DISCO_DNS_HOSTS";
const DEFAULT_NAME: &str = "rqlite";

/// What is looked up.
#[derive(Clone)]
enum Query {
    Listed(Vec<String>),
    Addresses { name: String, port: u16 },
    Services { name: String, service: String },
}

/// Discovers nodes by the address or SRV records of a name.
pub struct Dns {
    query: Query,
    /// The value of [`HOSTS_VARIABLE`].
    listed: Option<String>,
    lookup_thread: LookupThread,
    last: Mutex<Last>,
}

/// The last lookups, for `/status`.
#[derive(Default)]
struct Last {
    responded_at: Option<SystemTime>,
    error: Option<String>,
    addresses: Vec<String>,
}

#[derive(Deserialize)]
struct Keys {
    name: Text,
    port: Option<Value>,
}

#[derive(Deserialize)]
struct SrvKeys {
    service: Text,
}

impl Dns {
    /// `own` is the Raft address of this node. The other nodes use the same port, if no other one
    /// is given.
    pub(super) fn new(
        mode: DiscoMode,
        settings: &Settings,
        own: &str,
    ) -> Result<Dns, SettingsError> {
        let or_default = |text: Text| text.0.unwrap_or_else(|| DEFAULT_NAME.to_owned());
        let Keys { name, port } = settings.keys()?;
        let name = or_default(name);
        let query = match mode {
            DiscoMode::DnsSrv => {
                Query::Services { name, service: or_default(settings.keys::<SrvKeys>()?.service) }
            }
            _ => {
                let own = split_host_port(own).and_then(|(_, port)| port.parse().ok());
                let port = match port {
                    Some(port) => u16::deserialize(&port).ok(),
                    None => own,
                };
                let wrong = || SettingsError::invalid("\"port\" must be a port number");
                Query::Addresses { name, port: port.filter(|port| *port > 0).ok_or_else(wrong)? }
            }
        };
        let lookup_thread =
            LookupThread::start().map_err(|it| SettingsError::invalid(it.to_string()))?;
        let listed = std::env::var(HOSTS_VARIABLE).ok().filter(|hosts| !hosts.is_empty());
        Ok(Dns { query, listed, lookup_thread, last: Mutex::default() })
    }

    fn log_target(&self) -> &'static str {
        match self.query {
            Query::Services { .. } => "disco-dnssrv",
            _ => "disco-dns",
        }
    }
}

impl Discovery for Dns {
    fn targets(&self, cancel: &Cancel) -> Result<Vec<String>, String> {
        let query = match (&self.query, &self.listed) {
            (Query::Addresses { .. }, Some(hosts)) => {
                Query::Listed(hosts.split(',').map(str::to_owned).collect())
            }
            (query, _) => query.clone(),
        };
        let found = self
            .lookup_thread
            .run(cancel, LOOKUP_TIME_MAX, move || query.look_up().map_err(String::from))
            .unwrap_or_else(|| Err("no answer from the name servers".to_owned()));
        let mut last = self.last.lock();
        match &found {
            Ok(addresses) => {
                last.responded_at = Some(SystemTime::now());
                last.error = None;
                if last.addresses != *addresses {
                    log::info!(target: self.log_target(), "resolved addresses: {}", list(addresses));
                    last.addresses.clone_from(addresses);
                }
            }
            Err(error) => last.error = Some(error.clone()),
        }
        found
    }

    fn status(&self) -> Option<Value> {
        let last = self.last.lock();
        let mut status = json!({
            "last_contact": last_contact(last.responded_at),
            "last_addresses": last.addresses,
        });
        let mut put = |key: &str, value: Value| status[key] = value;
        if let Some(error) = &last.error {
            put("last_error", json!(error));
        }
        let asked = match &self.query {
            Query::Services { name, service } => {
                put("mode", json!("dns-srv"));
                put("name", json!(name));
                put("service", json!(service));
                service_name(name, service)
            }
            Query::Addresses { name, port } => {
                put("mode", json!("dns"));
                put("name", json!(name));
                put("port", json!(port));
                name.clone()
            }
            Query::Listed(_) => return None,
        };
        put("dns_name", json!(asked));
        // rqlite's key has this colon, and scripts may read it.
        put("dns_name:", json!(asked));
        Some(status)
    }
}

/// The time of the last response. Go prints the first moment of the year 1 if there was none.
pub(super) fn last_contact(time: Option<SystemTime>) -> String {
    match time {
        Some(time) => rfc3339_local(time, Digits::Nanos),
        None => "0001-01-01T00:00:00Z".to_owned(),
    }
}

fn service_name(name: &str, service: &str) -> String {
    format!("_{service}._tcp.{name}")
}

impl Query {
    /// Returns host:port texts, sorted and without repetitions. Blocks as long as the name servers
    /// take.
    fn look_up(&self) -> Result<Vec<String>, DiscoveryError> {
        let mut found = match self {
            Query::Listed(hosts) => hosts.clone(),
            Query::Addresses { name, port } => addresses(name, *port)?,
            Query::Services { name, service } => {
                let resolver = Resolver::read(RESOLV_CONF)
                    .map_err(|cause| DiscoveryError::File { path: RESOLV_CONF.into(), cause })?;
                addresses_of(&resolver.services(&service_name(name, service))?)?
            }
        };
        found.sort();
        found.dedup();
        Ok(found)
    }
}

fn addresses(host: &str, port: u16) -> Result<Vec<String>, DiscoveryError> {
    let failed = |cause| DiscoveryError::Lookup { name: host.to_owned(), cause };
    Ok((host, port).to_socket_addrs().map_err(failed)?.map(|address| address.to_string()).collect())
}

/// A host without an address does not hide the others.
fn addresses_of(services: &[Service]) -> Result<Vec<String>, DiscoveryError> {
    let mut found = Vec::new();
    let mut failure = None;
    for (host, port) in services {
        match addresses(host, *port) {
            Ok(addresses) => found.extend(addresses),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        Some(error) if found.is_empty() => Err(error),
        _ => Ok(found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dns(mode: DiscoMode, text: &str) -> Result<Dns, SettingsError> {
        Dns::new(mode, &Settings::parse(text).expect("valid JSON"), "0.0.0.0:4012")
            .map(|dns| Dns { listed: None, ..dns })
    }

    #[test]
    fn names_are_resolved_and_shown() {
        let dns = dns(DiscoMode::Dns, r#"{"name":"127.0.0.7"}"#).expect("valid");
        let status = dns.status().expect("it has a status");
        assert_eq!(status["last_contact"], "0001-01-01T00:00:00Z");
        assert_eq!(dns.targets(&Cancel::default()).expect("it is an address"), ["127.0.0.7:4012"]);
        let status = dns.status().expect("it has a status");
        assert_eq!((&status["mode"], &status["port"]), (&json!("dns"), &json!(4012)));
        assert_eq!(status["last_addresses"], json!(["127.0.0.7:4012"]));
        assert!(status["last_contact"].as_str().is_some_and(|time| time.starts_with("20")));
        assert_eq!(status.get("last_error"), None);

        let cancel = Cancel::default();
        cancel.cancel();
        assert!(dns.targets(&cancel).is_err());
        assert!(dns.status().expect("it has a status")["last_error"].is_string());
    }

    #[test]
    fn defaults_are_those_of_rqlite_and_wrong_values_are_refused() {
        let status = dns(DiscoMode::DnsSrv, "{}").expect("valid").status().expect("a status");
        assert_eq!(status["dns_name:"], "_rqlite._tcp.rqlite");
        assert_eq!((&status["service"], &status["mode"]), (&json!("rqlite"), &json!("dns-srv")));
        let status = dns(DiscoMode::Dns, r#"{"port":9}"#).expect("valid").status().expect("one");
        assert_eq!((&status["name"], &status["port"]), (&json!("rqlite"), &json!(9)));
        for text in [r#"{"name":5}"#, r#"{"port":0}"#, r#"{"port":65536}"#] {
            assert!(dns(DiscoMode::Dns, text).is_err(), "{text}");
        }
    }

    #[test]
    fn one_service_without_an_address_does_not_hide_the_others() {
        let service = |host: &str| (host.to_owned(), 5);
        let both = [service("no-such-host.invalid"), service("127.0.0.9")];
        assert_eq!(addresses_of(&both).expect("one is there"), ["127.0.0.9:5"]);
        assert!(addresses_of(&both[..1]).is_err());
    }
}
