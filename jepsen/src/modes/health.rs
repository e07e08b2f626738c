//! What the nodes themselves report at the end of a run: the divergence check through every node,
//! whether a node is or was in quarantine, and alarms that no fault of a run may cause.

use crate::check::Verdict;
use crate::cluster::{Cluster, wait};
use crate::http::{Client, Reply};
use crate::machine::Machine;
use serde_json::Value;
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
pub(crate) const ALARMS: [&str; 3] =
    [DIFFERS, "claims to lead term", "had acknowledged the log up to"];
const DIFFERS: &str = "differs from the majority";
/// An edge replica repairs itself, which would hide that it had diverged or was damaged.
pub(crate) const EDGE_REPAIRS: [&str; 3] =
    ["had other results here", "is repaired from the source", "its intact pages are reused"];

/// With `repairs`, a replica may have differed earlier in the run.
pub fn check(cluster: &Cluster, repairs: bool) -> Verdict {
    let mut verdict =
        Verdict::new("the nodes' own view: copies equal, nobody in quarantine, no alarm");
    for at in cluster.awake() {
        let id = &cluster.members[at].name;
        match ask(&cluster.members[at], VERIFY_LIMIT) {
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
        for line in cluster.members[at].logged(&EDGE_REPAIRS) {
            verdict.violation(format!("n{}: {line}", at + 1));
        }
    }
    for member in &cluster.members {
        if member.dir.join("quarantine").exists() {
            verdict.violation(format!("{} is in quarantine", member.name));
        }
        // Also check nodes that have recovered or no longer run.
        member
            .logged(&ALARMS)
            .into_iter()
            .filter(|line| !(repairs && line.contains(DIFFERS)))
            .for_each(|line| verdict.violation(format!("{}: {line}", member.name)));
    }
    verdict
}

/// Returns the report of the divergence check. Asks again if another check is running, or if the
/// leader changes.
///
/// # Errors
/// There is no report.
pub fn ask(machine: &Machine, limit: Duration) -> Result<Value, String> {
    let mut client = machine.client(limit);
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
    let says_so = report["equal"] == true || nodes == 1;
    let nobody_differs = report["diverged"].as_array().is_some_and(Vec::is_empty);
    if !(says_so && nobody_differs && equal_hashes(report) == Some((nodes, nodes))) {
        verdict.violation(format!("POST /verify through {id}: {report}"));
    }
}

/// How many nodes have told their hash, and how many were asked; `None` if two hashes differ.
pub(crate) fn equal_hashes(report: &Value) -> Option<(usize, usize)> {
    let hashes = report["nodes"].as_object()?;
    let told: Vec<&Value> = hashes.values().filter(|hash| hash.is_string()).collect();
    told.windows(2).all(|pair| pair[0] == pair[1]).then_some((told.len(), hashes.len()))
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
