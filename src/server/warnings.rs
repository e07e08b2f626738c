//! Collects the warnings about a configuration, for a start and for `ferrolite check`.

use super::directory;
use ferrolite_base::config::address::split_host_port;
use ferrolite_base::config::warnings::of_join_address;
use ferrolite_base::config::{Config, NodeProtection};
use ferrolite_base::tls::warnings as certificates;
use ferrolite_replica::cluster::open::StartError;
use ferrolite_replica::cluster::recovery::peers_json;
use ferrolite_replica::cluster::{FormError, disco};
use ferrolite_replica::node::Node;
use ferrolite_services::changes::cdc;

/// Logs what is accepted, but probably wrong. Flags, users and backups have their own warnings.
pub(super) fn warn(config: &Config) {
    let mut warnings = Vec::from_iter(directory::warning(config));
    warnings.extend(config.cluster.disco.iter().flat_map(disco::warnings::find));
    warnings.extend(config.services.cdc.as_deref().into_iter().flat_map(cdc::warnings::find));
    if let Some(https) = &config.http.https {
        warnings.extend(certificates::too_early(&https.files.certificate));
    }
    if let NodeProtection::Certificates(settings) = &config.cluster.protection {
        warnings.extend(certificates::too_early(&settings.own.certificate));
        let (host, _) = split_host_port(&config.raft.adv_addr).unwrap_or_default();
        warnings.extend(certificates::of_node(settings, host));
    }
    for warning in warnings {
        log::warn!(target: "rqlited", "{warning}");
    }
}

/// Why these flags can never bring a new node into a cluster. A node with data does not need them.
pub(crate) fn misuse(config: &Config) -> Option<String> {
    let dir = &config.data_dir;
    let cluster = &config.cluster;
    // An unreadable directory may hold data, and has an error of its own.
    let is_new = !Node::exists(dir).unwrap_or_else(|it| it.kind() != std::io::ErrorKind::NotFound);
    if !is_new || peers_json::is_there(dir) {
        return None;
    }
    let is_alone = cluster.join.is_empty() && cluster.disco.is_none();
    let expected = cluster.bootstrap_expect;
    if expected > 0 {
        // Such a directory joins the cluster that it names, or has a more precise refusal.
        let is_empty = !super::lost_disk::has_data(config);
        return (is_alone && expected > 1 && is_empty).then(|| {
            format!(
                "-bootstrap-expect {expected} needs -join or -disco-mode, or this node cannot find \
                 the others. For a single node, leave it out"
            )
        });
    }
    if cluster.non_voter && is_alone {
        return Some(StartError::Cluster(FormError::NonVoterAlone).to_string());
    }
    let all: Option<Vec<String>> = cluster.join.iter().map(|it| of_join_address(it)).collect();
    all?.into_iter().next()
}
