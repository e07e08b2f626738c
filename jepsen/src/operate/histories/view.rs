//! What one node shows over HTTP and has set aside, and the one kind of write that sequences make.

use super::model::Rows;
use crate::client::{Outcome, ask};
use crate::http::Client;
use crate::machine::{Machine, Members, entries};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const ANSWER_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub(super) struct View {
    pub(super) is_ready: bool,
    /// Whether a read at the default level is served.
    pub(super) serves: bool,
    /// The answers of `/readyz` and of that read, if they fail.
    pub(super) refusal: String,
    /// The rows of its own replica.
    pub(super) rows: Option<Rows>,
    pub(super) alarms: String,
    pub(super) members: Members,
}

impl View {
    /// `None` if the node does not answer.
    pub(super) fn of(machine: &Machine) -> Option<View> {
        let client = &mut machine.client(ANSWER_LIMIT);
        let mut view = View::default();
        let ready = client.get("/readyz?timeout=2s").ok()?;
        view.is_ready = ready.status == 200;
        if !view.is_ready {
            view.refusal = ready.text().replace('\n', " ");
        }
        match read(client, "/db/query?timeout=2s") {
            Ok(_) => view.serves = true,
            Err(text) => view.refusal += &format!(" / {text}"),
        }
        view.rows = read(client, "/db/query?level=none&timeout=2s").ok();
        let alarms = client.get("/readyz?alarms").ok()?;
        if alarms.status != 200 {
            // `peer_set_back` lasts a day, and may not pass for an alarm that is owed later.
            let counts =
                |line: &&str| line.starts_with("[-]") && !line.contains("had acknowledged");
            view.alarms = alarms.text().lines().filter(counts).collect::<Vec<_>>().join("\n");
        }
        view.members = machine.members().unwrap_or_default();
        Some(view)
    }

    /// The ID of the member at the address of a machine, and whether it votes.
    pub(super) fn member_at(&self, machine: &Machine) -> Option<(&String, bool)> {
        let mut members = self.members.iter();
        let found = members.find(|(_, (address, _))| *address == machine.raft_address());
        found.map(|(id, (_, votes))| (id, *votes))
    }

    pub(super) fn says(&self, text: &str) -> bool {
        self.refusal.contains(text) || self.alarms.contains(text)
    }
}

pub(super) fn read(client: &mut Client, path: &str) -> Result<Rows, String> {
    match ask(client, path, &json!(["SELECT group_concat(key) FROM rows"]), None) {
        Ok(answer) => Ok(keys(&answer["results"][0])),
        // Nothing was written yet.
        Err(Outcome::Fail(text)) if text.contains("no such table") => Ok(Rows::new()),
        Err(outcome) => Err(format!("{outcome:?}")),
    }
}

fn keys(result: &Value) -> Rows {
    let text = result["values"][0][0].as_str().unwrap_or_default();
    text.split(',').filter_map(|key| key.parse().ok()).collect()
}

/// The text in a row, by which it is found in a file.
fn mark(key: u64) -> String {
    format!("<row {key}>")
}

/// Inserts a row, at most once. Returns all rows after that, and the log index.
pub(super) fn insert(machine: &Machine, key: u64) -> Result<(Rows, u64), String> {
    let statements = json!([
        "CREATE TABLE IF NOT EXISTS rows (key INTEGER PRIMARY KEY, mark TEXT)",
        format!("INSERT INTO rows VALUES({key}, '{}')", mark(key)),
        "SELECT group_concat(key) FROM rows",
    ]);
    let path = "/db/request?transaction&raft_index&timeout=5s";
    let answer = ask(&mut machine.client(ANSWER_LIMIT), path, &statements, Some(&key.to_string()))
        .map_err(|outcome| format!("{outcome:?}"))?;
    Ok((keys(&answer["results"][2]), answer["raft_index"].as_u64().unwrap_or(u64::MAX)))
}

/// The subdirectories that hold a database.
pub(super) fn set_aside(machine: &Machine) -> BTreeSet<PathBuf> {
    entries(&machine.dir).filter(|dir| dir.join("db.sqlite").exists()).collect()
}

/// Whether the name of a directory says that it may have writes that the cluster lacks.
pub(super) fn is_diverged(dir: &Path) -> bool {
    dir.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"diverged-"))
}

/// Whether a file at or below `path` has a row.
pub(super) fn holds(path: &Path, key: u64) -> bool {
    if path.is_dir() {
        // The database first: the log is much larger.
        let mut paths: Vec<PathBuf> = entries(path).collect();
        paths.sort_by_key(|path| path.is_dir());
        return paths.iter().any(|path| holds(path, key));
    }
    let mark = mark(key).into_bytes();
    fs::read(path).is_ok_and(|bytes| bytes.windows(mark.len()).any(|part| part == mark))
}
