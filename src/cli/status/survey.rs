//! Asks a node, and then the other members, for the state of their cluster.

use crate::cli::access::{Access, Caller};
use anyhow::{Context, Result, ensure};
use ferrolite_transport::client::ClientSettings;
use serde_json::Value;
use std::time::Duration;

/// The whole document. Without a parameter, a user who lacks the permission gets a part of it.
const STATUS: &str = "/status?key=";

/// The responses, as they came.
pub(super) struct Survey {
    /// `/status` of the node that was named.
    pub own: Value,
    pub members: Vec<Member>,
    /// The list of `/edges`. Empty if the node gives none.
    pub edges: Vec<Value>,
}

pub(super) struct Member {
    /// Its entry in `/nodes`.
    pub entry: Value,
    /// Its `/status`, or why that is unknown. `None`: the cluster cannot reach it.
    pub status: Option<Result<Value, String>>,
}

struct NodeClient {
    caller: Caller,
    timeout: Duration,
}

pub(super) fn take(url: &str, access: Access, timeout: Duration) -> Result<Survey> {
    let settings = ClientSettings { connect_timeout: timeout, ..ClientSettings::default() };
    let (caller, base) = access.caller(url, settings)?;
    let asker = NodeClient { caller, timeout };

    let own = asker.get(&base, STATUS)?;
    ensure!(own["build"].is_object(), "{base} does not answer as a node does");
    let fleet = asker.get(&base, "/edges").unwrap_or_default();
    let edges = fleet["edges"].as_array().cloned().unwrap_or_default();
    if own["edge"].is_object() || own["store"]["open"] == false {
        return Ok(Survey { own, members: Vec::new(), edges });
    }
    // The node must give up on a member before this command gives up on the node.
    let wait_ms = timeout.as_millis() / 2;
    let nodes =
        asker.get(&base, &format!("/nodes?nonvoters&ver=2&raft_index&timeout={wait_ms}ms"))?;
    let status_of = |entry: &Value| match entry["api_addr"].as_str() {
        _ if entry["id"] == own["store"]["node_id"] => Some(Ok(own.clone())),
        Some(api) if entry["reachable"] == true => {
            Some(asker.ask_member(&base, api).and_then(|status| {
                // On this machine, the address may lead to another node, also of another cluster.
                let (ours, theirs) = (&own["lineage"]["cluster"], &status["lineage"]["cluster"]);
                let is_foreign = ours.is_string() && theirs.is_string() && ours != theirs;
                let is_member = status["store"]["node_id"] == entry["id"] && !is_foreign;
                is_member.then_some(status).ok_or_else(|| format!("another node answers at {api}"))
            }))
        }
        _ => None,
    };
    let entries = nodes["nodes"].as_array().map_or(&[][..], Vec::as_slice);
    let members = std::thread::scope(|scope| {
        let asking: Vec<_> = entries.iter().map(|it| scope.spawn(|| status_of(it))).collect();
        let statuses = asking.into_iter().map(|it| it.join().expect("a request does not panic"));
        entries
            .iter()
            .cloned()
            .zip(statuses)
            .map(|(entry, status)| Member { entry, status })
            .collect()
    });
    Ok(Survey { own, members, edges })
}

impl NodeClient {
    fn ask_member(&self, named: &str, api: &str) -> Result<Value, String> {
        // Behind a proxy that ends TLS, members advertise plain addresses.
        let has_password = self.caller.credentials.is_some();
        if has_password && named.starts_with("https:") && !api.starts_with("https:") {
            return Err(format!(
                "{api} was not asked, because the password would not be encrypted"
            ));
        }
        self.get(api, STATUS).map_err(|error| format!("{error:#}"))
    }

    fn get(&self, base: &str, path: &str) -> Result<Value> {
        let request = self.caller.request("GET", &format!("{base}{path}")).timeout(self.timeout);
        serde_json::from_str(&self.caller.text(request)?)
            .ok()
            .with_context(|| format!("{base} does not answer as a node does"))
    }
}
