//! Node discovery. At startup, [`open`] picks the source of addresses that the flags name.
//! `cluster` then asks the nodes at those addresses for their cluster, and joins it or forms one
//! with them.
//!
//! Reading order: `discovery` (the interface), this file (the choice of a mode), `settings`
//! (`-disco-config`), `dns` (name servers) with `resolver` and `srv` (SRV records), `registry`
//! (keys that name the leader and the members) with `consul` and `etcd`, `lan` (the local network),
//! `lookup_thread` (nobody waits long for a server outside of the cluster), `warnings` (dubious
//! settings).

mod consul;
pub(crate) mod discovery;
mod dns;
mod etcd;
pub mod lan;
mod lookup_thread;
pub mod registry;
mod resolver;
mod settings;
mod srv;
pub mod warnings;

pub use discovery::Discovery;
pub(crate) use discovery::DiscoveryError;

use ferrolite_base::config::{Config, DiscoConfig, DiscoMode, NodeProtection};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_base::sys::reload::Reloader;
use ferrolite_base::text::json_config::SettingsError;
use ferrolite_base::tls::{ClusterKey, ClusterKeys};
use registry::Registry;
use settings::Settings;
use std::path::Path;
use std::sync::Arc;

/// The addresses of `-join`.
pub struct Fixed(pub Vec<String>);

impl Discovery for Fixed {
    fn targets(&self, _: &Cancel) -> Result<Vec<String>, String> {
        Ok(self.0.clone())
    }
}

/// Returns the discovery that the flags name. `reloader` keeps LAN discovery's keys up to date.
///
/// # Errors
/// The configuration is invalid, or the discovery cannot start. The text is for the operator.
pub fn open(config: &Config, reloader: &Reloader) -> Result<Arc<dyn Discovery>, String> {
    let Some(disco) = &config.cluster.disco else {
        return Ok(Arc::new(Fixed(config.cluster.join.clone())));
    };
    match disco.mode {
        DiscoMode::Dns | DiscoMode::DnsSrv => Ok(Arc::new(open_dns(config, disco)?)),
        DiscoMode::Lan => {
            let NodeProtection::Key(file) = &config.cluster.protection else {
                return Err("-disco-mode lan requires -cluster-key".to_owned());
            };
            let names = |file: &Path| {
                ClusterKeys::load(file)
                    .map(|keys| keys.all().iter().map(ClusterKey::name).collect())
            };
            let lan = Arc::new(lan::Lan::start(&config.raft.adv_addr, names(file)?)?);
            // New nodes may have only the newest key.
            let followed = Arc::clone(&lan);
            let path = file.clone();
            reloader.watch("names of the cluster keys", vec![file.clone()], move || {
                followed.set_keys(names(&path)?).map_err(|error| error.to_string())
            });
            Ok(lan)
        }
        DiscoMode::ConsulKv | DiscoMode::EtcdKv => {
            let bad = |error| format!("failed to start discovery service: {error}");
            Ok(Arc::new(Registry::open(config, disco).map_err(bad)?))
        }
    }
}

fn open_dns(config: &Config, disco: &DiscoConfig) -> Result<dns::Dns, SettingsError> {
    let dns =
        Settings::read(disco).and_then(|it| dns::Dns::new(disco.mode, &it, &config.raft.addr));
    dns.map_err(|it| {
        SettingsError::within("clustering failure: error reading DNS configuration", it)
    })
}

/// Reads the configuration as [`open`] does, but announces nothing.
pub fn check(config: &Config) -> Result<(), SettingsError> {
    let Some(disco) = &config.cluster.disco else { return Ok(()) };
    match disco.mode {
        DiscoMode::Dns | DiscoMode::DnsSrv => open_dns(config, disco).map(drop),
        DiscoMode::ConsulKv | DiscoMode::EtcdKv => registry::open_key(disco).map(drop),
        DiscoMode::Lan => Ok(()),
    }
}

/// A list in the format of the log lines.
pub(super) fn list(items: &[String]) -> String {
    format!("[{}]", items.join(" "))
}
