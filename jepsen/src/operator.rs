//! What several modes do as an operator would: run a command or a statement, ask what is backed
//! up, and rehearse a restore.

use crate::client::{Outcome, classify, rows};
use crate::cluster::{Cluster, HEALTHY_LIMIT, Plan, retry};
use crate::consumer::Table;
use crate::http::Client;
use serde_json::{Value, json};
use std::path::Path;
use std::process::Command;

/// Runs a command to its end, and returns its output.
pub(crate) fn run(command: &mut Command) -> Result<Vec<u8>, String> {
    let output = command.output().map_err(|e| format!("{command:?}: {e}"))?;
    if output.status.success() {
        return Ok(output.stdout);
    }
    let text = [output.stdout, output.stderr].concat();
    Err(format!("{command:?}: {}: {}", output.status, String::from_utf8_lossy(&text).trim()))
}

/// Writes a file, and returns the flag that names it.
pub(crate) fn file_flag(flag: &str, path: &Path, content: impl AsRef<[u8]>) -> String {
    std::fs::write(path, content).expect("the directory of the run is writable");
    format!("{flag}={}", path.display())
}

/// Repeats a request until it succeeds. A write needs a key, or it may be applied twice.
pub(crate) fn request(
    port: u16,
    path: &str,
    key: Option<&str>,
    statements: &Value,
) -> Result<Value, String> {
    let headers = Vec::from_iter(key.map(|key| ("Idempotency-Key", key)));
    let body = statements.to_string();
    retry(HEALTHY_LIMIT, || {
        match classify(Client::new(port).call("POST", path, &headers, body.as_bytes())) {
            (Outcome::Ok, answer) => Ok(answer),
            (outcome, _) => Err(format!("{body:.200}: {outcome:?}")),
        }
    })
}

pub(crate) fn table(port: u16) -> Result<Table, String> {
    let answer = request(
        port,
        "/db/query?level=linearizable",
        None,
        &json!(["SELECT rowid, seq FROM rows"]),
    )?;
    Ok(rows(&answer).iter().filter_map(|row| row[0].as_i64().zip(row[1].as_i64())).collect())
}

/// The lines of `/readyz?alarms` of all running nodes that have alarms.
pub(crate) fn alarms(cluster: &Cluster) -> String {
    let ask = |at: usize| Client::new(cluster.members[at].http_port).get("/readyz?alarms").ok();
    cluster
        .awake()
        .into_iter()
        .filter_map(ask)
        .filter(|reply| reply.status != 200)
        .map(|reply| reply.text() + "\n")
        .collect()
}

/// The highest log index that a node reports as backed up.
pub(crate) fn backed_up(cluster: &Cluster, continuous: bool) -> u64 {
    let reported = |at| match continuous {
        true => {
            let status = cluster.status(at, "continuous_backups")?;
            status["copy_index"].as_u64().and(status["sent_index"].as_u64())
        }
        false => cluster.status(at, "auto_backups.last_index")?.as_str()?.parse().ok(),
    };
    cluster.awake().into_iter().filter_map(reported).max().unwrap_or(0)
}

/// Restores the newest backup beside its configuration file, and serves it on a node of its own.
pub(crate) fn rehearse(
    server: &Path,
    configuration: &Path,
    flags: &[String],
) -> Result<Cluster, String> {
    let dir = configuration.with_file_name("rehearsal");
    // It is there only after an earlier rehearsal.
    let _ = std::fs::remove_dir_all(&dir);
    run(Command::new(server).arg("restore").args(flags).arg(configuration).arg(dir.join("n1")))?;
    Cluster::form(Plan {
        server: server.into(),
        dir,
        nodes: 1,
        spares: 0,
        proxied: false,
        flags: flags.into(),
    })
}
