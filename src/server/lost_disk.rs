//! Keeps a node that can know of data from beginning without it. An empty data directory looks the
//! same at the first start and after the loss of a disk. But after a loss, the other members still
//! call the node, and the destination holds backups.

use anyhow::{Context, Result, bail};
use ferrolite_base::config::{Config, DiscoMode};
use ferrolite_base::sys::cancel::Cancel;
use ferrolite_replica::cluster::Cluster;
use ferrolite_replica::cluster::open::knows_of_cluster;
use ferrolite_replica::cluster::recovery::{claimed, peers_json};
use ferrolite_replica::coordinator::Coordinator;
use ferrolite_replica::node::Node;
use ferrolite_services::backup::existing::would_be_left_behind;
use ferrolite_services::backup::rqlite::first_start;
use std::time::{Duration, Instant};

/// The pause between two questions to a destination that does not respond.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const REASON: &str = "this node has no data, but -auto-backup holds the backups of a cluster";
const ADVICE: &str = "If that cluster is lost, stop one node, empty its data directory, and run \
                      ferrolite restore into it; or give the nodes -auto-restore with that \
                      destination. To begin anew, choose another destination, or move the backups \
                      away";

/// Blocks until it is known whether the node may found a cluster. True: it must join the one that
/// its flags lead to. `listening`: since when other nodes can call it.
pub(super) fn only_joins(
    config: &Config,
    cluster: &Cluster,
    coordinator: &Coordinator,
    listening: Instant,
) -> Result<bool> {
    if !may_found(config) {
        return Ok(false);
    }
    coordinator.seeks_cluster();
    let is_claimed = |time| cluster.listen_for_claim(time).context("failed to wait for a cluster");
    let mut logged = None;
    loop {
        let has_backups = would_be_left_behind(config, &cluster.canceller());
        let time = match &has_backups {
            Err(_) => RETRY_PAUSE,
            Ok(_) if listens(config) => claimed::listen_time().saturating_sub(listening.elapsed()),
            Ok(_) => Duration::ZERO,
        };
        // The opener follows a claim by itself, and needs no destination for that.
        if (listens(config) || has_backups.is_err()) && is_claimed(time)? {
            return Ok(has_backups != Ok(false) && !knows_of_cluster(&config.data_dir));
        }
        let why = match &has_backups {
            Ok(false) => return Ok(false),
            Ok(true) if !has_peers(config) => bail!(refusal()),
            Ok(true) => format!("{REASON}, so it only joins. {ADVICE}"),
            Err(error) => uncertainty(error),
        };
        if logged.replace(why.clone()).as_ref() != Some(&why) {
            log::warn!(target: "rqlited", "{why}");
        }
        coordinator.explain_search(why);
        if has_backups.is_ok() || cluster.finds_member() {
            return Ok(true);
        }
    }
}

/// For `ferrolite check`: fails if the node would not start, unless a cluster calls it.
pub(super) fn check(config: &Config) -> Result<()> {
    if !may_found(config) {
        return Ok(());
    }
    match (would_be_left_behind(config, &Cancel::default()), has_peers(config)) {
        (Ok(false), _) => {}
        (Ok(true), false) => bail!(refusal()),
        (Ok(true), true) => log::warn!("{REASON}, so it only joins. {ADVICE}"),
        (Err(error), false) => bail!(uncertainty(&error)),
        (Err(error), true) => log::warn!("{}", uncertainty(&error)),
    }
    Ok(())
}

fn refusal() -> String {
    format!(
        "{REASON}, so it starts no second one. If that cluster has other nodes, start them, and \
         give this one -join, or its folder from the site again. {ADVICE}"
    )
}

fn uncertainty(error: &str) -> String {
    format!(
        "this node has no data, and forms no cluster until -auto-backup tells whether it has had \
         one: {error}. If it never has, you can start it once with -auto-backup=\"\""
    )
}

/// Whether the directory holds a database, or tells of the cluster that has it.
pub(super) fn has_data(config: &Config) -> bool {
    let dir = &config.data_dir;
    Node::exists(dir).unwrap_or(false)
        || dir.join(first_start::DATABASE_FILE).exists()
        || peers_json::is_there(dir)
        || knows_of_cluster(dir)
}

fn may_found(config: &Config) -> bool {
    let cluster = &config.cluster;
    (cluster.join.is_empty() || cluster.bootstrap_expect > 0)
        && !cluster.non_voter
        && config.follow.is_none()
        && !has_data(config)
}

fn has_peers(config: &Config) -> bool {
    let cluster = &config.cluster;
    cluster.disco.is_some() || cluster.join.iter().any(|it| *it != config.raft.adv_addr)
}

/// A node that needs others to form a cluster asks them for theirs, and a key-value service names
/// the leader. But an old folder lacks the hosts that came later.
fn listens(config: &Config) -> bool {
    let cluster = &config.cluster;
    let mode = cluster.disco.as_ref().map(|disco| disco.mode);
    let has_registry = matches!(mode, Some(DiscoMode::ConsulKv | DiscoMode::EtcdKv));
    !has_registry && (cluster.bootstrap_expect <= 1 || config.has_folder)
}
