//! The rule that a port beyond loopback checks its callers. It binds nothing.

use ferrolite_base::config::{Config, NodeProtection};

/// A port that other machines can reach, and that lets everybody in.
struct OpenPort {
    /// Its flag and address.
    name: String,
    lack: &'static str,
    remedy: &'static str,
}

/// Why the node must not start. With `-trust-network`, it only logs the open ports.
pub(super) fn refusal(config: &Config) -> Option<String> {
    let open = Vec::from_iter([api(config), raft(config)].into_iter().flatten());
    if config.auth.trusts_network {
        for OpenPort { name, lack, .. } in open {
            log::warn!(target: "rqlited", "whoever reaches {name} gets all data, because {lack} (-trust-network)");
        }
        return None;
    }
    let describe = |OpenPort { name, lack, remedy }: &OpenPort| {
        format!("other machines can reach {name}, and {lack}: {remedy}. ")
    };
    (!open.is_empty()).then(|| {
        String::from_iter(open.iter().map(describe))
            + "\"ferrolite init\" sets up a secure cluster. If everybody on the network may read \
               and change all data, set -trust-network"
    })
}

fn api(config: &Config) -> Option<OpenPort> {
    let http = &config.http;
    let checks_callers =
        config.auth.file.is_some() || http.https.as_ref().is_some_and(|it| it.clients.is_some());
    (!checks_callers && is_reachable(&http.addr)).then(|| OpenPort {
        name: format!("-http-addr {}", http.addr),
        lack: "it has no users",
        remedy: "set -auth",
    })
}

fn raft(config: &Config) -> Option<OpenPort> {
    let (lack, remedy) = match &config.cluster.protection {
        // An edge replica has no such port.
        _ if config.follow.is_some() => return None,
        NodeProtection::None => {
            ("it has no key", "give every node -cluster-key with a file from \"ferrolite key\"")
        }
        NodeProtection::Certificates(settings) if settings.callers.is_none() => {
            ("its callers need no certificate", "set -node-ca-cert and -node-verify-client")
        }
        _ => return None,
    };
    let address = &config.raft.addr;
    is_reachable(address).then(|| OpenPort { name: format!("-raft-addr {address}"), lack, remedy })
}

/// An address that cannot be resolved is an error of its own.
pub(super) fn is_reachable(address: &str) -> bool {
    let found = super::look_up(address).unwrap_or_default();
    found.iter().any(|address| !address.ip().to_canonical().is_loopback())
}
