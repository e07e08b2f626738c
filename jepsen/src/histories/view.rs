//! What one node shows over HTTP, and the one kind of write that the sequences make.

use super::model::Rows;
use crate::client::{Outcome, classify};
use crate::http::Client;
use serde_json::{Value, json};
use std::collections::BTreeMap;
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
    /// The ID of each member and whether it votes, by address.
    pub(super) members: BTreeMap<String, (String, bool)>,
}

fn client(port: u16) -> Client {
    Client::new(port).with_timeout(ANSWER_LIMIT)
}

impl View {
    /// `None` if the node does not answer.
    pub(super) fn of(port: u16) -> Option<View> {
        let client = &mut client(port);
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
            view.alarms = alarms.text();
        }
        let member = |node: &Value| {
            let (address, id) = (node["addr"].as_str()?, node["id"].as_str()?);
            Some((address.to_owned(), (id.to_owned(), node["suffrage"] == "voter")))
        };
        let nodes = status(port, "store.nodes");
        view.members = nodes.as_array().into_iter().flatten().filter_map(member).collect();
        Some(view)
    }

    pub(super) fn says(&self, text: &str) -> bool {
        self.refusal.contains(text) || self.alarms.contains(text)
    }
}

pub(super) fn status(port: u16, key: &str) -> Value {
    crate::operate::world::status(([127, 0, 0, 1], port).into(), key).unwrap_or_default()
}

fn read(client: &mut Client, path: &str) -> Result<Rows, String> {
    let reply = client.post(path, r#"["SELECT group_concat(key) FROM rows"]"#);
    match classify(reply) {
        (Outcome::Ok, answer) => Ok(keys(&answer["results"][0])),
        // Nothing was written yet.
        (Outcome::Fail(text), _) if text.contains("no such table") => Ok(Rows::new()),
        (outcome, _) => Err(format!("{outcome:?}")),
    }
}

fn keys(result: &Value) -> Rows {
    let text = result["values"][0][0].as_str().unwrap_or_default();
    text.split(',').filter_map(|key| key.parse().ok()).collect()
}

/// The text in a row, by which it is found in a file.
pub(super) fn mark(key: u64) -> String {
    format!("<row {key}>")
}

/// Inserts a row, at most once. Returns all rows after that, and the log index.
pub(super) fn insert(port: u16, key: u64) -> Result<(Rows, u64), String> {
    let statements = json!([
        "CREATE TABLE IF NOT EXISTS rows (key INTEGER PRIMARY KEY, mark TEXT)",
        format!("INSERT INTO rows VALUES({key}, '{}')", mark(key)),
        "SELECT group_concat(key) FROM rows",
    ]);
    let (path, name) = ("/db/request?transaction&raft_index&timeout=5s", key.to_string());
    let headers = [("Idempotency-Key", name.as_str())];
    match classify(client(port).call("POST", path, &headers, statements.to_string().as_bytes())) {
        (Outcome::Ok, answer) => {
            Ok((keys(&answer["results"][2]), answer["raft_index"].as_u64().unwrap_or(u64::MAX)))
        }
        (outcome, _) => Err(format!("{outcome:?}")),
    }
}
