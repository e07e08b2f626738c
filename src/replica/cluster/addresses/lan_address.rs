//! The address and the name that a node takes when its flags leave both to itself
//! (`-disco-mode=lan`).

use crate::cluster::disco::lan;
use crate::cluster::identity;
use crate::cluster::recovery::peers_json;
use crate::node::startup::inventory;
use crate::node::{Node, NodeHandle};
use ferrolite_base::config::address::{is_unspecified, split_host_port};
use ferrolite_base::config::{Config, DiscoMode};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::random;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Between two polls of the networks of this machine.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long another address must be the better one before the node takes it. A cable may be
/// unplugged for a moment, and DHCP may give the same address again.
const MOVE_DELAY: Duration = Duration::from_secs(5);
/// What is kept of the name of the machine.
const HOST_NAME_CHARS_MAX: usize = 32;

/// Returns the configuration with all addresses and the name of the node. Waits until the machine
/// has a network. `None`: it was cancelled.
///
/// # Errors
/// The name of the node cannot be read or drawn.
pub fn find(config: &Config, cancel: &Cancel) -> Result<Option<Config>, String> {
    Watch::before_start().find(config, cancel)
}

fn complete(config: &Config, proven: &[IpAddr], cancel: &Cancel) -> Result<Option<Config>, String> {
    let mut config = config.clone();
    if config.cluster.disco.as_ref().is_none_or(|disco| disco.mode != DiscoMode::Lan) {
        return Ok(Some(config));
    }
    if config.node_id.is_empty() {
        config.node_id =
            name(&config).map_err(|error| format!("no name for this node: {error}"))?;
    }
    if is_open(&config.raft.adv_addr) || is_open(&config.http.adv_addr) {
        let mut own = best_address(proven);
        if own.is_none() {
            log::warn!(target: "disco-lan", "this machine has no network yet: waiting for one");
        }
        while own.is_none() {
            if cancel.sleep(POLL_INTERVAL) {
                return Ok(None);
            }
            own = best_address(proven);
        }
        let own = own.expect("the loop ends with an address");
        for address in [&mut config.raft.adv_addr, &mut config.http.adv_addr] {
            put(address, own);
        }
    }
    log::info!(
        target: "disco-lan",
        "this node is {} at {} for other nodes and at {} for clients",
        config.node_id, config.raft.adv_addr, config.http.adv_addr
    );
    Ok(Some(config))
}

/// Prefers the first address that has worked to a guess from the routes.
fn best_address(proven: &[IpAddr]) -> Option<IpAddr> {
    let present = lan::addresses();
    proven.iter().copied().find(|address| present.contains(address)).or_else(lan::own_address)
}

fn host_of(address: &str) -> Option<IpAddr> {
    split_host_port(address)?.0.parse().ok()
}

/// Whether the host of an address is still to be found.
fn is_open(address: &str) -> bool {
    split_host_port(address).is_some_and(|(host, _)| host.is_empty() || is_unspecified(host))
}

fn put(address: &mut String, own: IpAddr) {
    if is_open(address) {
        let (_, port) = split_host_port(address).expect("the address was checked");
        *address = format!("{own}:{port}");
    }
}

/// The name that the directory has, or a new one: that of the machine with some random digits,
/// because machines that were installed from one image have the same name. It does not depend on
/// the address, which may change.
fn name(config: &Config) -> io::Result<String> {
    let known = identity::owner(&config.data_dir).map_err(io::Error::other)?;
    // The first boot of an image or a package leaves the same name on every machine.
    let inspect = || inventory::inspect(&config.data_dir, &Node::lock(&config.data_dir)?);
    let is_unused = || inspect().is_ok_and(|held| held.is_unused);
    let stays = config.cluster.bootstrap_expect == 1 || peers_json::is_there(&config.data_dir);
    if let Some(known) = known
        && (stays || !is_unused())
    {
        return Ok(known.to_string());
    }
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let host = host.trim().split('.').next().unwrap_or_default();
    let host: String = host.chars().take(HOST_NAME_CHARS_MAX).collect();
    let digits = random::u64()? as u32;
    Ok(if host.is_empty() { format!("node-{digits:08x}") } else { format!("{host}-{digits:08x}") })
}

/// Watches whether this machine has a better address than the one that `find` has taken. That one
/// may be gone, or may have been a stopgap while the network was down.
pub struct Watch {
    own: Option<IpAddr>,
    /// The cluster has reached this node at these addresses. The oldest comes first.
    proven: Vec<IpAddr>,
    outdated_since: Option<Instant>,
}

impl Watch {
    /// `asked` is the configuration from the flags, `found` the result of [`find`].
    pub fn new(asked: &Config, found: &Config) -> Watch {
        let own = host_of(&found.raft.adv_addr).filter(|_| is_open(&asked.raft.adv_addr));
        Watch { own, ..Watch::before_start() }
    }

    pub fn before_start() -> Watch {
        Watch { own: None, proven: Vec::new(), outdated_since: None }
    }

    /// As [`find`], with what this watch has learnt. It then watches the new address.
    pub fn find(&mut self, asked: &Config, cancel: &Cancel) -> Result<Option<Config>, String> {
        let Some(found) = complete(asked, &self.proven, cancel)? else { return Ok(None) };
        *self = Watch { proven: std::mem::take(&mut self.proven), ..Watch::new(asked, &found) };
        Ok(Some(found))
    }

    /// Whether there is anything to watch.
    pub fn is_needed(&self) -> bool {
        self.own.is_some()
    }

    /// Learns from the membership where the cluster reaches the node `id`, which is this one.
    pub fn observe(&mut self, node: &NodeHandle, id: &str) {
        let member = node.members().into_iter().find(|member| *member.id.0 == *id);
        let Some(listed) = member.and_then(|member| host_of(&member.address)) else { return };
        let is_proven = if self.own != Some(listed) {
            // The node was started during an outage. If the old address were still there, the
            // operator would have chosen the new one by the routes.
            !lan::addresses().contains(&listed)
        } else if node.members().len() == 1 {
            // No peer can confirm the address. A VPN or modem that comes up later must not move it.
            lan::routed_address() == self.own
        } else if node.is_leader() {
            node.shared().raft.peers.lock().iter().any(|peer| peer.matched.index.0 > 0)
        } else {
            node.known_leader().is_some()
        };
        if is_proven && !self.proven.contains(&listed) {
            self.proven.push(listed);
        }
    }

    /// Whether the node must take another address. To be called every `POLL_INTERVAL`.
    pub fn has_moved(&mut self) -> bool {
        let Some(own) = self.own else { return false };
        let Some(best) = best_address(&self.proven).filter(|best| *best != own) else {
            self.outdated_since = None;
            return false;
        };
        let since = *self.outdated_since.get_or_insert_with(Instant::now);
        let has_moved = since.elapsed() >= MOVE_DELAY;
        if has_moved {
            log::warn!(target: "disco-lan", "the networks of this machine have changed: restarting with the address {best} instead of {own}");
        }
        has_moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::TempDir;
    use raft::NodeId;

    fn config(dir: &str, flags: &[&str]) -> Result<Config, String> {
        let words: Vec<&str> = flags.iter().copied().chain([dir]).collect();
        Config::from_words(&words)
    }

    #[test]
    fn a_node_without_address_and_name_finds_both_and_keeps_its_name() {
        let dir = TempDir::new("lan-address");
        let path = dir.path().to_str().expect("the path is text");
        let lan = ["-disco-mode", "lan", "-cluster-key", "k", "-bootstrap-expect", "3"];
        let asked = config(path, &lan).expect("valid");
        assert_eq!((&*asked.http.addr, &*asked.raft.addr), ("0.0.0.0:4001", "0.0.0.0:4002"));
        let drawn = name(&asked).expect("a name");
        assert_ne!(drawn, name(&asked).expect("another name"), "machines may have equal names");
        identity::prepare(dir.path(), &NodeId(drawn.as_str().into())).expect("writable");
        assert_eq!(name(&asked).map_err(|it| it.to_string()), Ok(drawn));

        let mut address = asked.raft.adv_addr;
        put(&mut address, IpAddr::from([10, 0, 0, 7]));
        assert_eq!(address, "10.0.0.7:4002");
        put(&mut address, IpAddr::from([10, 0, 0, 8]));
        assert_eq!(address, "10.0.0.7:4002", "a known address stays");
    }

    #[test]
    fn other_nodes_keep_what_their_flags_say() {
        let asked = config("d", &["-raft-addr", "h:2", "-http-addr", "h:1"]).expect("valid");
        let found = find(&asked, &Cancel::default()).expect("it cannot fail").expect("no waiting");
        assert_eq!((&*found.node_id, &*found.raft.adv_addr), ("h:2", "h:2"));
        assert!(!Watch::new(&asked, &found).is_needed());
        let error =
            config("d", &["-disco-mode", "lan", "-bootstrap-expect", "3"]).expect_err("no key");
        assert!(error.contains("requires -cluster-key"), "{error}");
    }
}
