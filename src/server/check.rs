//! `ferrolite check`: the steps of a start that only read, and what the others would need.

use super::{directory, open_ports, warnings};
use anyhow::{Context, Error, Result, bail, ensure};
use ferrolite_base::config::Config;
use ferrolite_base::sys::machine::in_use;
use ferrolite_base::sys::reload::Reloader;
use ferrolite_replica::cluster::recovery::peers_json;
use ferrolite_replica::cluster::{disco, identity};
use ferrolite_replica::node::Node;
use ferrolite_replica::node::startup::open::{DATABASE_FILE, WAL_DIR};
use ferrolite_replica::node::upgrade::LACKS_USERS;
use ferrolite_services::backup::work_dir::WorkDir;
use ferrolite_services::edge::{self, Upstream};
use ferrolite_sql::integrity::checksums;
use ferrolite_sql::transfer::swap::is_interrupted;
use ferrolite_sql::{extensions, peek_settings};
use ferrolite_transport::client::{Client, ClientSettings};
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use raft::NodeId;
use std::net::{IpAddr, SocketAddr};

/// Logs every error and every warning.
pub(crate) fn run(config: &Config) {
    let report = |outcome: Result<()>| {
        if let Err(error) = outcome {
            log::error!("{error:#}");
        }
    };
    // It has no thread, so it follows no file.
    let reloader = Reloader::default();
    let services = &config.services;
    warnings::warn(config);
    report(super::credentials(config, &reloader).map(drop));
    report(super::https(config, &reloader).map(drop));
    report(super::protect(config, &reloader).map(drop));
    let refusal = edge::refusal(&config.data_dir, config.follow.is_some());
    report(
        refusal
            .or_else(|| directory::refusal(config))
            .map_or_else(|| owner(config), |why| bail!(why)),
    );
    report(open_ports::refusal(config).map_or(Ok(()), |why| bail!(why)));
    report(users(config));
    report(addresses(config, &config.http.addr, "http").map(drop));
    warn_of_plain_http(config);
    report(match &config.follow {
        Some(follow) => Upstream::new(follow, config.metered_link).map(drop).map_err(Error::msg),
        None => addresses(config, &config.raft.addr, "raft").map(drop),
    });
    report(disco::check(config).map_err(Error::msg));
    if let Some(value) = super::start::cdc_config(config) {
        report(super::read_cdc(value).map(drop));
    }
    if let Some(otlp) = &services.otlp {
        let client = super::otlp_tls(otlp).and_then(|tls| {
            let settings = ClientSettings { tls, ..ClientSettings::default() };
            Ok(Client::new(settings).map(drop)?)
        });
        report(client.context("failed to start OTLP metrics reporting"));
    }
    report(load_extensions(config));
    report(scan(config));
    report(super::lost_disk::check(config));
    let backups = ferrolite_services::backup::check::check(config);
    backups.warnings.iter().for_each(|warning| log::warn!("{warning}"));
    backups.errors.iter().for_each(|error| log::error!("{error}"));
}

/// With `-trust-network`, this start may be a step of turning the users off.
fn users(config: &Config) -> Result<()> {
    let is_member = config.follow.is_none();
    if is_member && config.auth.file.is_none() && !config.auth.trusts_network {
        let settings = peek_settings(&config.data_dir.join(DATABASE_FILE));
        ensure!(!settings.is_some_and(|it| it.requires_users), LACKS_USERS);
    }
    Ok(())
}

fn warn_of_plain_http(config: &Config) {
    let address = &config.http.addr;
    if config.http.https.is_none() && open_ports::is_reachable(address) {
        log::warn!(
            "other machines can reach -http-addr {address}, and it has no HTTPS: set -http-cert, or use ferrolite init"
        );
    }
}

fn is_running(config: &Config) -> bool {
    in_use::is_locked(&config.data_dir.join(WAL_DIR).join(directory::LOCK_FILE))
}

/// Verifies the pages of a stopped node. A running one does that itself.
fn scan(config: &Config) -> Result<()> {
    let path = config.data_dir.join(DATABASE_FILE);
    if !path.is_file() || is_running(config) || is_interrupted(&path) {
        return Ok(());
    }
    let shown = path.display();
    let modified = || path.metadata().and_then(|it| it.modified()).ok();
    if checksums::has_unknown(&path) {
        log::warn!(
            "{shown} has pages without a checksum, which are not verified: the node computes them when it runs"
        );
    }
    let before = modified();
    let damaged = checksums::scan_closed(&path).context(shown.to_string())?;
    if is_running(config) || modified() != before {
        log::warn!("{shown} is not verified, because another process has begun to use it");
    } else if let Some(found) = checksums::report(&path, &damaged) {
        bail!(
            "{shown} is damaged: {found}. A member of a cluster gets an intact copy from the \
             others; restore a single node from a backup"
        );
    }
    Ok(())
}

/// A start unpacks them in the data directory; this does it in a temporary one.
fn load_extensions(config: &Config) -> Result<()> {
    let wanted = &config.db.extensions;
    if wanted.paths.is_empty() {
        return Ok(());
    }
    extensions::check_paths(&config.data_dir, &wanted.paths)?;
    let temporary = std::env::temp_dir();
    let work = WorkDir::create(&temporary).context(temporary.display().to_string())?;
    extensions::offer(&work.path, wanted).map_err(Error::msg)
}

/// Whether the directory is that of this node.
fn owner(config: &Config) -> Result<()> {
    let dir = &config.data_dir;
    let name = NodeId(config.node_id.as_str().into());
    // A recovery may rename the node.
    if peers_json::is_there(dir) {
        return Ok(peers_json::find(dir).map(drop)?);
    }
    let known = match Node::exists(dir).unwrap_or(false) {
        // With `-disco-mode lan`, the node takes the name that the directory has.
        _ if config.node_id.is_empty() => identity::owner(dir).map(drop),
        true => identity::read(dir, &name).map(drop),
        false => identity::draft(dir, &name).map(drop),
    };
    Ok(known?)
}

/// The addresses on which the node could listen. Binds nothing.
fn addresses(config: &Config, addr: &str, flags: &str) -> Result<Vec<SocketAddr>> {
    let mut found = super::resolve(addr, flags)?;
    found.retain(|address| may_bind(address.ip()));
    if found.is_empty() {
        bail!("-{flags}-addr {addr} is not an address of this machine");
    }
    if !is_running(config) && found.iter().any(in_use::has_listener) {
        log::warn!("-{flags}-addr {addr} is in use, and no node runs on this data directory");
    }
    Ok(found)
}

fn may_bind(ip: IpAddr) -> bool {
    let family = if ip.is_ipv4() { "ipv4" } else { "ipv6" };
    let nonlocal = std::fs::read_to_string(format!("/proc/sys/net/{family}/ip_nonlocal_bind"));
    let is_same = |own: SockaddrStorage| match ip.to_canonical() {
        IpAddr::V4(ip) => own.as_sockaddr_in().is_some_and(|own| own.ip() == ip),
        IpAddr::V6(ip) => own.as_sockaddr_in6().is_some_and(|own| own.ip() == ip),
    };
    ip.is_unspecified()
        || ip.is_loopback()
        || nonlocal.is_ok_and(|setting| setting.trim() == "1")
        || getifaddrs().map_or(true, |all| all.filter_map(|entry| entry.address).any(is_same))
}
