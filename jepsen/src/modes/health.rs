//! What the nodes themselves report at the end of a run: the divergence check through every node,
//! whether a node is or was in quarantine, and alarms that no fault of a run may cause.

use crate::check::Verdict;
use crate::cluster::{Cluster, wait};
use crate::http::{Client, Reply};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// The time for hashing the largest database of a run.
const VERIFY_LIMIT: Duration = Duration::from_secs(180);
/// Errors of the server that pass: its own check is running, as after each snapshot, or the leader
/// has changed.
const PASSING: [&str; 4] =
    ["another check is under way", "not leader", "leader not found", "leadership lost"];
/// How long an election may keep a node from being ready.
const ELECTION_LIMIT: Duration = Duration::from_secs(20);
/// Log texts that no fault of a run may cause: a database that differs, two leaders, a log that was
/// rolled back.
const ALARMS: [&str; 3] = [DIFFERS, "claims to lead term", "had acknowledged the log up to"];
const DIFFERS: &str = "differs from the majority";
/// An edge replica repairs itself, which would hide that it had diverged or was damaged.
const EDGE_REPAIRS: [&str; 3] =
    ["had other results here", "is repaired from the source", "its intact pages are reused"];

pub fn check(cluster: &Cluster) -> Verdict {
    check_allowing(cluster, false)
}

/// With `repairs`, a replica may have differed earlier in the run.
pub(super) fn check_allowing(cluster: &Cluster, repairs: bool) -> Verdict {
    let mut verdict =
        Verdict::new("the nodes' own view: copies equal, nobody in quarantine, no alarm");
    for at in cluster.awake() {
        let id = &cluster.members[at].id;
        match ask(([127, 0, 0, 1], cluster.members[at].http_port).into(), VERIFY_LIMIT) {
            Ok(report) => {
                verdict.checked += 1;
                judge(id, &report, cluster.awake().len(), &mut verdict);
            }
            Err(text) => verdict.violation(format!("POST /verify through {id}: {text}")),
        }
        for path in ["/status", "/readyz"] {
            let get = || Client::new(cluster.members[at].http_port).get(path);
            let is_electing =
                |reply: &Reply| reply.status == 503 && !reply.text().contains("quarantine");
            let settled = wait(ELECTION_LIMIT, || {
                Some(get()).filter(|reply| !reply.as_ref().is_ok_and(is_electing))
            });
            match settled.unwrap_or_else(get) {
                Ok(reply) if reply.status == 200 && !reply.text().contains("quarantine") => {}
                Ok(reply) => verdict.violation(format!(
                    "{path} of {id}: {} {:.2000}",
                    reply.status,
                    reply.text()
                )),
                Err(e) => verdict.violation(format!("{path} of {id}: {e}")),
            }
        }
    }
    for at in cluster.edges() {
        let alarms = cluster.status(at, "alarms").unwrap_or_default();
        if !alarms.as_array().is_some_and(Vec::is_empty) {
            verdict.violation(format!("the alarms of edge replica n{}: {alarms}", at + 1));
        }
        for line in lines_with(&cluster.log_path(at), &EDGE_REPAIRS) {
            verdict.violation(format!("n{}: {line}", at + 1));
        }
    }
    for (at, member) in cluster.members.iter().enumerate() {
        if member.dir.join("quarantine").exists() {
            verdict.violation(format!("{} is in quarantine", member.id));
        }
        // Also check nodes that have recovered or no longer run.
        alarms(&cluster.log_path(at))
            .into_iter()
            .filter(|line| !(repairs && line.contains(DIFFERS)))
            .for_each(|line| verdict.violation(format!("{}: {line}", member.id)));
    }
    verdict
}

/// Returns the report of the divergence check. Asks again if another check is running, or if the
/// leader changes.
///
/// # Errors
/// There is no report.
pub fn ask(node: SocketAddr, limit: Duration) -> Result<Value, String> {
    let mut client = Client::of(node).with_timeout(limit);
    let mut last = String::new();
    let path = format!("/verify?timeout={}s", limit.as_secs());
    let report = wait(limit, || match client.post(&path, "") {
        Ok(reply) if reply.status == 200 => Some(Ok(reply)),
        Ok(reply) if PASSING.iter().any(|text| reply.text().contains(text)) => {
            last = reply.text();
            std::thread::sleep(Duration::from_millis(100));
            None
        }
        Ok(reply) => Some(Err(format!("{} {}", reply.status, reply.text()))),
        Err(e) => Some(Err(e.to_string())),
    });
    let reply = report.unwrap_or(Err(last))?;
    serde_json::from_slice(&reply.body).map_err(|e| format!("{e}: {}", reply.text()))
}

/// Every node must have reported its hash, and all must be equal. A single node has no majority to
/// compare with.
fn judge(id: &str, report: &Value, nodes: usize, verdict: &mut Verdict) {
    let none = serde_json::Map::new();
    let hashes = report["nodes"].as_object().unwrap_or(&none);
    let told: Vec<&Value> = hashes.values().filter(|hash| hash.is_string()).collect();
    let equal = told.windows(2).all(|pair| pair[0] == pair[1]);
    let says_so = report["equal"] == true || nodes == 1;
    let nobody_differs = report["diverged"].as_array().is_some_and(Vec::is_empty);
    if !(equal && says_so && nobody_differs && told.len() == nodes && hashes.len() == nodes) {
        verdict.violation(format!("POST /verify through {id}: {report}"));
    }
}

/// The lines of a log that no fault of a run may cause.
pub fn alarms(log: &Path) -> Vec<String> {
    lines_with(log, &ALARMS)
}

fn lines_with(log: &Path, parts: &[&str]) -> Vec<String> {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    text.lines()
        .filter(|line| parts.iter().any(|part| line.contains(part)))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn holds(report: Value, nodes: usize) -> bool {
        let mut verdict = Verdict::new("t");
        judge("n1", &report, nodes, &mut verdict);
        verdict.holds()
    }

    #[test]
    fn only_equal_hashes_of_all_nodes_pass() {
        assert!(holds(
            json!({"equal": true, "diverged": [], "nodes": {"n1": "ab", "n2": "ab"}}),
            2
        ));
        assert!(holds(json!({"equal": null, "diverged": [], "nodes": {"n1": "ab"}}), 1));
        assert!(
            !holds(json!({"equal": true, "diverged": [], "nodes": {"n1": "ab", "n2": null}}), 2),
            "not told"
        );
        assert!(
            !holds(json!({"equal": true, "diverged": [], "nodes": {"n1": "ab"}}), 2),
            "not asked"
        );
        assert!(!holds(
            json!({"equal": true, "diverged": [], "nodes": {"n1": "ab", "n2": "ac"}}),
            2
        ));
        assert!(!holds(
            json!({"equal": false, "diverged": ["n2"], "nodes": {"n1": "ab", "n2": "ac"}}),
            2
        ));
        assert!(!holds(
            json!({"equal": null, "diverged": [], "nodes": {"n1": "ab", "n2": "ac"}}),
            2
        ));
        assert!(!holds(json!({"error": "leader not found"}), 1));
    }
}
