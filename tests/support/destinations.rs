//! A backup destination with its configuration file, and the commands that use it.

use crate::support::group::{Group, status};
use crate::support::node::free_port;
use crate::support::{Launch, Node, TempDir, poll};
use ferrolite_base::text::time::utc_us;
use ferrolite_sqlite::{Access, Connection};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

pub const LIMIT: Duration = Duration::from_secs(60);
pub const COUNT: &str = "SELECT count(*) FROM t";

pub fn periodic() -> Value {
    json!({"interval": "100ms"})
}

pub fn stamped() -> Value {
    json!({"interval": "100ms", "timestamp": true})
}

pub fn verified() -> Value {
    json!({"interval": "500ms", "timestamp": true, "verify": true})
}

pub fn continuous() -> Value {
    json!({"continuous": true, "lag": "100ms"})
}

pub fn with(mut keys: Value, key: &str) -> Value {
    keys[key] = json!(true);
    keys
}

/// Data directories that share a destination.
pub struct Site {
    pub dir: TempDir,
    /// `type` and `sub`.
    pub destination: Value,
    pub environment: Vec<(String, String)>,
}

impl Site {
    pub fn new(keys: &Value) -> Site {
        let dir = TempDir::new("destination");
        let destination =
            json!({"type": "file", "sub": {"dir": dir.path().join("nas"), "name": "db"}});
        let site = Site { dir, destination, environment: sealed() };
        site.configure(keys);
        site
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn configure(&self, keys: &Value) {
        let mut keys = keys.clone();
        for key in ["type", "sub"] {
            keys[key] = self.destination[key].clone();
        }
        std::fs::write(self.path("backup.json"), keys.to_string()).expect("a file");
    }

    /// Each of the flags gets the configuration file.
    pub fn launch_with(&self, name: &str, flags: &[&str]) -> Launch {
        let file = self.path("backup.json");
        let flags: Vec<_> = flags.iter().flat_map(|flag| [*flag, file.to_str().unwrap()]).collect();
        let launch = Launch::new(&self.path(name), &flags);
        self.environment.iter().fold(launch, |launch, (name, value)| launch.env(name, value))
    }

    pub fn launch(&self, name: &str) -> Launch {
        self.launch_with(name, &["-auto-backup"])
    }

    /// A cluster that has begun without the destination, so that it ignores the backups there.
    pub fn stranger(&self, name: &str) -> Launch {
        self.launch_with(name, &[]).start().terminate();
        self.launch(name)
    }

    pub fn rebuild(&self, name: &str) -> Launch {
        self.launch_with(name, &["-auto-backup", "-auto-restore"])
    }

    pub fn flag(&self, name: &str) -> String {
        format!("{name}={}", self.path("backup.json").display())
    }

    pub fn refuses_to_rebuild(&self, name: &str, cause: &str) {
        let exit = self.rebuild(name).spawn().wait_exit();
        assert!(exit.code == Some(1) && exit.log.contains(cause), "{}", exit.log);
    }

    /// Runs a command in the directory of the site, and gives its output.
    pub fn run(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
        command.args(arguments).current_dir(self.dir.path()).envs(self.environment.clone());
        let output = command.output().expect("the program runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Restores into the directory `name`, and counts the rows.
    pub fn restore_as(&self, name: &str, flags: &[&str]) -> Result<u32, String> {
        let _ = std::fs::remove_dir_all(self.path(name));
        self.run(&[&["restore"], flags, &["backup.json", name]].concat())?;
        let connection =
            Connection::open(&self.path(name).join("db.sqlite"), Access::ReadOnly, None);
        let count = connection.expect("a database").query_texts("SELECT count(*) || '' FROM t");
        Ok(count.expect("the table is there")[0].parse().expect("a number"))
    }

    pub fn restore(&self, flags: &[&str]) -> Result<u32, String> {
        self.restore_as("restored", flags)
    }

    /// All files below a directory, sorted.
    pub fn files(&self, dir: &str) -> Vec<String> {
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
pub fn sealed() -> Vec<(String, String)> {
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
pub fn write(node: &Node, rows: u32) {
    let fill = format!(
        "WITH n(i) AS (VALUES(1) UNION ALL SELECT i + 1 FROM n LIMIT {rows}) INSERT INTO t SELECT i FROM n"
    );
    node.execute(&json!(["CREATE TABLE IF NOT EXISTS t(x)", "DELETE FROM t", fill]).to_string());
}

/// The status of the kind of backup that the node makes.
pub fn backups(node: &Node) -> Value {
    let all = node.client().get("/status").expect("an answer").json();
    all.get("auto_backups").unwrap_or(&all["continuous_backups"]).clone()
}

/// Waits until the node reports its last write as backed up, and gives the index of that write.
pub fn backed_up(node: &Node) -> u64 {
    let index = status(node, "store.db_applied_index").as_u64().expect("a number");
    poll("a backup", LIMIT, || {
        let backups = backups(node);
        let sent =
            backups["sent_index"].as_u64().or_else(|| backups["last_index"].as_str()?.parse().ok());
        (sent? >= index).then_some(index)
    })
}

pub fn back_up(node: &Node, rows: u32) -> u64 {
    write(node, rows);
    backed_up(node)
}

pub fn make_leader(group: &Group, at: usize) -> &Node {
    let body = json!({"id": format!("n{}", at + 1)}).to_string();
    poll("the transfer", LIMIT, || {
        let leader = group.leader();
        if leader != at {
            let _ = group.node(leader).client().post("/leader?wait", &body);
        }
        (leader == at).then(|| group.node(at))
    })
}

pub fn both_kinds() -> [Value; 2] {
    [json!({"interval": "24h", "timestamp": true}), json!({"continuous": true, "lag": "1h"})]
}

pub fn wait_for_restore_test(node: &Node, upto: u64) {
    poll("a restore test", LIMIT, || {
        let Value::Object(verified) = &backups(node)["verified"] else { return None };
        let index = verified["index"].as_u64().or_else(|| verified["index"].as_str()?.parse().ok());
        (verified["ok"] == true && index? >= upto).then_some(())
    });
}

/// Waits for an alarm by its name in the table, and by a part of its text.
pub fn wait_for_alarm(node: &Node, name: &str, text: &str) {
    poll(&format!("the alarm {name}: {text}"), LIMIT, || {
        let is_it = |it: &Value| it["name"] == name && it.to_string().contains(text);
        status(node, "alarms").as_array()?.iter().any(is_it).then_some(())
    });
}

pub fn now_us() -> i64 {
    UNIX_EPOCH.elapsed().expect("a clock").as_micros() as i64
}

pub fn now() -> String {
    utc_us(now_us())
}
