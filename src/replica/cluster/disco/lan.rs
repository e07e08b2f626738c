//! `-disco-mode=lan`: nodes with the same cluster key find each other on the local network, by
//! multicast DNS. No address is given anywhere.
//!
//! Each node announces a service with the public names of its keys and with its Raft address. That
//! proves nothing, so whoever is found must still prove the key when it is called (`tls`). Clusters
//! with other keys on the same network are not even called.

use super::dns::last_contact;
use super::{Discovery, list};
use ferrolite_base::config::address::split_host_port;
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::random;
use mdns_sd::{Receiver, ServiceDaemon, ServiceEvent, ServiceInfo};
use nix::ifaddrs::getifaddrs;
use nix::net::if_::{InterfaceFlags, if_nametoindex};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant, SystemTime};

const SERVICE: &str = "_ferrolite._tcp.local.";
const TARGET: &str = "disco-lan";
/// How long one lookup listens. Nodes respond within 0.1 seconds.
const LISTEN_TIME: Duration = Duration::from_secs(1);
/// How soon a cancelled lookup ends.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a stop waits until the others are notified.
const GOOD_BYE_TIME_MAX: Duration = Duration::from_millis(500);
/// New networks are noticed after so many seconds.
const NETWORK_CHECK_S: u32 = 2;
/// The keys of the announcement.
const CLUSTER: &str = "cluster";
const ADDRESS: &str = "raft";
/// An address for documentation. The system is only asked which way would lead there.
const FAR_AWAY: (Ipv4Addr, u16) = (Ipv4Addr::new(192, 0, 2, 1), 9);
/// Networks inside of this machine.
const INTERNAL: [&str; 3] = ["docker", "br-", "virbr"];

/// Announces this node and discovers others by multicast DNS.
pub struct Lan {
    daemon: ServiceDaemon,
    /// The public names of the cluster keys.
    keys: Mutex<Vec<String>>,
    /// The name of this process among those on the network.
    name: String,
    address: String,
    /// The events since the last lookup. The library remembers nodes only while somebody may hear
    /// of them. Each lookup gets what it remembers, and asks anew.
    listening: Mutex<Option<Receiver<ServiceEvent>>>,
    last: Mutex<(Option<SystemTime>, Vec<String>)>,
}

impl Lan {
    /// Announces this node until `stop`. `address` is its Raft address, host:port.
    ///
    /// # Errors
    /// Multicast DNS cannot be used on this machine.
    pub fn start(address: &str, keys: Vec<String>) -> Result<Lan, String> {
        let failed = |error: mdns_sd::Error| format!("multicast DNS does not work here: {error}");
        let daemon = ServiceDaemon::new().map_err(failed)?;
        daemon.set_ip_check_interval(NETWORK_CHECK_S).map_err(failed)?;
        // A node that is started again is another one for the others: they may still remember the
        // old address.
        let name = format!("{:016x}", random::u64().map_err(|error| error.to_string())?);
        let lan = Lan {
            daemon,
            keys: Mutex::default(),
            name,
            address: address.to_owned(),
            listening: Mutex::default(),
            last: Mutex::default(),
        };
        lan.set_keys(keys).map_err(failed)?;
        Ok(lan)
    }

    /// Announces this node with these names of keys, and looks for them from now on.
    ///
    /// # Errors
    /// Multicast DNS does not work any more.
    pub fn set_keys(&self, keys: Vec<String>) -> Result<(), mdns_sd::Error> {
        let Lan { name, address, .. } = self;
        let port = split_host_port(address).and_then(|(_, port)| port.parse().ok()).unwrap_or(0);
        let host = format!("ferrolite-{name}.local.");
        let facts = [(CLUSTER, keys.join(",")), (ADDRESS, address.clone())];
        let service = ServiceInfo::new(SERVICE, name, &host, (), port, &facts[..])?;
        *self.keys.lock() = keys;
        self.daemon.register(service.enable_addr_auto())
    }

    /// The address in an announcement of a node that has one of our keys.
    fn address_of(&self, fact: impl Fn(&str) -> Option<String>) -> Option<String> {
        let theirs = fact(CLUSTER)?;
        let keys = self.keys.lock();
        let is_ours = theirs.split(',').any(|name| keys.iter().any(|key| key == name));
        if !is_ours {
            return None;
        }
        fact(ADDRESS).filter(|address| split_host_port(address).is_some())
    }
}

impl Discovery for Lan {
    fn targets(&self, cancel: &Cancel) -> Result<Vec<String>, String> {
        let events = self.daemon.browse(SERVICE).map_err(|error| error.to_string())?;
        let until = Instant::now() + LISTEN_TIME;
        let mut found = BTreeMap::new();
        while Instant::now() < until && !cancel.is_cancelled() {
            match events.recv_timeout(POLL_INTERVAL) {
                Ok(ServiceEvent::ServiceResolved(node)) => {
                    let fact = |key: &str| {
                        node.txt_properties.get_property_val_str(key).map(str::to_owned)
                    };
                    if let Some(address) = self.address_of(fact) {
                        found.insert(node.fullname.clone(), address);
                    }
                }
                Ok(ServiceEvent::ServiceRemoved(_, name)) => {
                    found.remove(&name);
                }
                _ => {}
            }
        }
        *self.listening.lock() = Some(events);
        let mut found: Vec<String> = found.into_values().collect();
        found.sort();
        found.dedup();
        let mut last = self.last.lock();
        if last.1 != found {
            log::info!(target: TARGET, "nodes on this network: {}", list(&found));
        }
        *last = (Some(SystemTime::now()), found.clone());
        Ok(found)
    }

    /// Says good-bye, so that the others forget this node at once.
    fn stop(&self) {
        if let Ok(done) = self.daemon.shutdown() {
            // Without a response, they forget it after two minutes.
            let _ = done.recv_timeout(GOOD_BYE_TIME_MAX);
        }
    }

    fn status(&self) -> Option<Value> {
        let last = self.last.lock();
        Some(json!({
            "mode": "lan",
            "last_contact": last_contact(last.0),
            "last_addresses": last.1,
        }))
    }
}

/// The address of this machine that others on the local network can reach. `None`: there is no
/// network yet.
pub fn own_address() -> Option<IpAddr> {
    let all = addresses();
    // With several networks, the one that leads to all others is the best guess.
    routed_address().filter(|address| all.contains(address)).or_else(|| all.first().copied())
}

/// The address of the interface that has the default route.
pub(in crate::cluster) fn routed_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect(FAR_AWAY).ok()?;
    socket.local_addr().ok().map(|address| address.ip())
}

/// The IPv4 addresses of this machine that lead out of it. Those that the machine has given itself
/// (169.254.x.y) come last.
pub fn addresses() -> Vec<IpAddr> {
    let mut found = Vec::new();
    for entry in getifaddrs().into_iter().flatten() {
        let name = entry.interface_name.as_str();
        if let Some(address) = entry.address.as_ref().and_then(|it| it.as_sockaddr_in())
            && !address.ip().is_loopback()
            && !entry.flags.contains(InterfaceFlags::IFF_POINTOPOINT)
            && entry.flags.contains(InterfaceFlags::IFF_RUNNING)
            && !INTERNAL.iter().any(|start| name.starts_with(start))
        {
            found.push((address.ip(), if_nametoindex(name).ok()));
        }
    }
    found.sort_by_key(|(ip, index)| (ip.is_link_local(), *index));
    found.into_iter().map(|(ip, _)| IpAddr::V4(ip)).collect()
}
