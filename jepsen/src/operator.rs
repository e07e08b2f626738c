//! What several modes do as an operator would: run a command or a statement, ask what is backed
//! up, and rehearse a restore.

use crate::client::{ask, rows};
use crate::cluster::{Cluster, HEALTHY_LIMIT, Plan, retry};
use crate::consumer::Table;
use crate::http::Client;
use crate::machine::remove;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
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

/// Writes the configuration file for backups to the directory `bucket` beside it, and returns it.
pub(crate) fn configure_backups(file: PathBuf, mut keys: Value) -> PathBuf {
    (keys["version"], keys["type"]) = (json!(1), json!("file"));
    keys["sub"]["dir"] = json!(file.with_file_name("bucket"));
    // A node that starts may be reading it, and must not find it half written.
    let next = file.with_extension("next");
    std::fs::write(&next, keys.to_string())
        .and_then(|()| std::fs::rename(next, &file))
        .expect("the directory of the run is writable");
    file
}

/// Repeats a request until it succeeds. A write needs a key, or it may be applied twice.
pub(crate) fn request(
    port: u16,
    path: &str,
    key: Option<&str>,
    statements: &Value,
) -> Result<Value, String> {
    retry(HEALTHY_LIMIT, || ask(&mut Client::new(port), path, statements, key))
        .map_err(|outcome| format!("{:.200}: {outcome:?}", statements.to_string()))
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
    let reported = |at: usize| cluster.members[at].backed_up(continuous);
    cluster.awake().into_iter().filter_map(reported).max().unwrap_or(0)
}

/// Restores the newest backup beside its configuration file, and serves it on a node of its own.
pub(crate) fn rehearse(
    server: &Path,
    configuration: &Path,
    flags: &[String],
) -> Result<Cluster, String> {
    let dir = configuration.with_file_name("rehearsal");
    remove(&dir);
    run(Command::new(server).arg("restore").args(flags).arg(configuration).arg(dir.join("n1")))?;
    Cluster::form(Plan::new(server, &dir, 1, flags.into()), &Vec::new())
}
