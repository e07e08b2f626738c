//! The life of a backup destination: changed settings, restores, losses and wrong clocks.
//!
//! Prevents: a restore that silently gives older data, a node without alarms whose backups cannot
//! be restored, and a destination that takes the database down.

mod alarms;
mod clocks;
mod damage;
mod empty_start;
mod encrypted;
mod forks;
mod freeze;
mod gaps;
mod journals;
mod lost_writes;
mod minio;
mod mounts;
mod on_demand;
mod order;
mod reports;
mod sources;

use crate::support::group::{Group, status};
use crate::support::node::free_port;
use crate::support::{Launch, Node, TempDir, poll};
use ferrolite::db::sqlite::{Access, Connection};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);
const COUNT: &str = "SELECT count(*) FROM t";

fn periodic() -> Value {
    json!({"interval": "100ms"})
}

fn stamped() -> Value {
    json!({"interval": "100ms", "timestamp": true})
}

fn verified() -> Value {
    json!({"interval": "500ms", "timestamp": true, "verify": true})
}

fn continuous() -> Value {
    json!({"continuous": true, "lag": "100ms"})
}

fn with(mut keys: Value, key: &str) -> Value {
    keys[key] = json!(true);
    keys
}

/// Data directories that share a destination.
struct Site {
    dir: TempDir,
    /// `type` and `sub`.
    destination: Value,
    environment: Vec<(String, String)>,
}

impl Site {
    fn new(keys: &Value) -> Site {
        let dir = TempDir::new("destination");
        let destination =
            json!({"type": "file", "sub": {"dir": dir.path().join("nas"), "name": "db"}});
        let site = Site { dir, destination, environment: sealed() };
        site.configure(keys);
        site
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn configure(&self, keys: &Value) {
        let mut keys = keys.clone();
        for key in ["type", "sub"] {
            keys[key] = self.destination[key].clone();
        }
        std::fs::write(self.path("backup.json"), keys.to_string()).expect("a file");
    }

    /// Each of the flags gets the configuration file.
    fn launch_with(&self, name: &str, flags: &[&str]) -> Launch {
        let file = self.path("backup.json");
        let flags: Vec<_> = flags.iter().flat_map(|flag| [*flag, file.to_str().unwrap()]).collect();
        let launch = Launch::new(&self.path(name), &flags);
        self.environment.iter().fold(launch, |launch, (name, value)| launch.env(name, value))
    }

    fn launch(&self, name: &str) -> Launch {
        self.launch_with(name, &["-auto-backup"])
    }

    fn rebuild(&self, name: &str) -> Launch {
        self.launch_with(name, &["-auto-backup", "-auto-restore"])
    }

    fn flag(&self, name: &str) -> String {
        format!("{name}={}", self.path("backup.json").display())
    }

    fn refuses_to_rebuild(&self, name: &str, cause: &str) {
        let exit = self.rebuild(name).spawn().wait_exit();
        assert!(exit.code == Some(1) && exit.log.contains(cause), "{}", exit.log);
    }

    /// Runs a command in the directory of the site, and gives its output.
    fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
        command.args(arguments).current_dir(self.dir.path()).envs(self.environment.clone());
        let output = command.output().expect("the program runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Restores into the directory `name`, and counts the rows.
    fn restore_as(&self, name: &str, flags: &[&str]) -> Result<u32, String> {
        let _ = std::fs::remove_dir_all(self.path(name));
        self.run(&[&["restore"], flags, &["backup.json", name]].concat())?;
        let connection =
            Connection::open(&self.path(name).join("db.sqlite"), Access::ReadOnly, None);
        let count = connection.expect("a database").query_texts("SELECT count(*) || '' FROM t");
        Ok(count.expect("the table is there")[0].parse().expect("a number"))
    }

    fn restore(&self, flags: &[&str]) -> Result<u32, String> {
        self.restore_as("restored", flags)
    }

    /// All files below a directory, sorted.
    fn files(&self, dir: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.path(dir)).expect("a directory").flatten();
        let names = entries.map(|entry| format!("{dir}/{}", entry.file_name().display()));
        let mut files: Vec<_> = names
            .flat_map(|name| if self.path(&name).is_dir() { self.files(&name) } else { vec![name] })
            .collect();
        files.sort();
        files
    }
}

/// An environment that leads to no credentials of the host and to no address beyond loopback.
fn sealed() -> Vec<(String, String)> {
    let nobody = format!("http://127.0.0.1:{}", free_port());
    let inherited = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    let inherited =
        inherited.filter(|name| name.starts_with("AWS_") || name.starts_with("GOOGLE_"));
    let own = [
        ("AWS_CONFIG_FILE", "/dev/null"),
        ("AWS_SHARED_CREDENTIALS_FILE", "/dev/null"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &nobody),
        ("HTTPS_PROXY", &nobody),
        ("https_proxy", &nobody),
        ("NO_PROXY", "127.0.0.1"),
        ("no_proxy", "127.0.0.1"),
    ];
    let own = own.map(|(name, value)| (name.to_owned(), value.to_owned()));
    inherited.map(|name| (name, String::new())).chain(own).collect()
}

/// Makes the table hold so many rows.
fn write(node: &Node, rows: u32) {
    let fill = format!(
        "WITH n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n LIMIT {rows}) INSERT INTO t SELECT i FROM n"
    );
    node.execute(&json!(["CREATE TABLE IF NOT EXISTS t(x)", "DELETE FROM t", fill]).to_string());
}

/// The status of the kind of backup that the node makes.
fn backups(node: &Node) -> Value {
    let all = node.client().get("/status").expect("an answer").json();
    all.get("auto_backups").unwrap_or(&all["continuous_backups"]).clone()
}

/// Waits until the node reports its last write as backed up, and gives the index of that write.
fn backed_up(node: &Node) -> u64 {
    let index = status(node, "store.db_applied_index").as_u64().expect("a number");
    poll("a backup", LIMIT, || {
        let backups = backups(node);
        let sent =
            backups["sent_index"].as_u64().or_else(|| backups["last_index"].as_str()?.parse().ok());
        (sent? >= index).then_some(index)
    })
}

fn back_up(node: &Node, rows: u32) -> u64 {
    write(node, rows);
    backed_up(node)
}

fn make_leader(group: &Group, at: usize) -> &Node {
    let body = json!({"id": format!("n{}", at + 1)}).to_string();
    poll("the transfer", LIMIT, || {
        let leader = group.leader();
        if leader != at {
            let _ = group.node(leader).client().post("/leader?wait", &body);
        }
        (leader == at).then(|| group.node(at))
    })
}
