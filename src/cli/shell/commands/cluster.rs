//! The commands about nodes: their state, who leads, and who is a member.

use super::write;
use crate::cli::access::reason;
use crate::cli::shell::nodes::{Call, refusal};
use crate::cli::shell::results::Value as Cell;
use crate::cli::shell::session::{Flavor, Session};
use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::sys::user_file;
use ferrolite_transport::client::Answer;
use serde_json::{Value, json};
use std::fmt::Write as _;

/// The state of a document as lines `key: value`, sorted and indented by two spaces.
fn outline(value: &Value, depth: usize, out: &mut String) {
    let indent = "  ".repeat(depth);
    let members: Vec<(String, &Value)> = match value {
        Value::Object(members) => members.iter().map(|(key, v)| (key.clone(), v)).collect(),
        Value::Array(items) => {
            items.iter().enumerate().map(|(at, item)| (at.to_string(), item)).collect()
        }
        _ => return,
    };
    for (key, value) in members {
        let line = match value {
            Value::Object(_) | Value::Array(_) => format!("{indent}{key}:"),
            Value::String(text) => format!("{indent}{key}: {text}"),
            other => format!("{indent}{key}: {other}"),
        };
        out.push_str(&line);
        out.push('\n');
        outline(value, depth + 1, out);
    }
}

fn print_outline(session: &mut Session, value: &Value) -> Result<()> {
    let mut text = String::new();
    outline(value, 0, &mut text);
    write(session, text.trim_end())
}

fn print_document(session: &mut Session, path: &str, key: Option<&String>) -> Result<()> {
    let mut document = session.nodes.json(path)?;
    if let Some(key) = key {
        let part = document.get_mut(key).map(Value::take);
        document = json!({ key: part.with_context(|| format!("there is no key {key}"))? });
    }
    print_outline(session, &document)
}

pub fn status(session: &mut Session, arguments: &[String]) -> Result<()> {
    print_document(session, "status", arguments.first())
}

pub fn expvar(session: &mut Session, arguments: &[String]) -> Result<()> {
    print_document(session, "debug/vars", arguments.first())
}

pub fn extensions(session: &mut Session, _: &[String]) -> Result<()> {
    let names = session.nodes.json("status?key=extensions.names")?;
    for name in names.as_array().into_iter().flatten().filter_map(Value::as_str) {
        write(session, name)?;
    }
    Ok(())
}

fn members(session: &mut Session) -> Result<Vec<Value>> {
    if session.nodes.is_edge_replica() {
        bail!("an edge replica does not know the members: .status edge shows its source");
    }
    session.nodes.learn_cluster();
    let mut response = session.nodes.json("nodes?nonvoters&ver=2&timeout=5s")?;
    match response["nodes"].take() {
        Value::Array(nodes) => Ok(nodes),
        _ => bail!("this node does not know the others yet"),
    }
}

/// Lists all nodes. The lag is the number of entries of the log that the leader has committed and
/// the node has not applied.
pub fn nodes(session: &mut Session, _: &[String]) -> Result<()> {
    let members = members(session)?;
    let nodes = &session.nodes;
    let raft = |node: &Value| nodes.json_of(node["api_addr"].as_str()?, "status?key=store.raft");
    let leader = members.iter().find(|node| node["leader"] == true).and_then(raft);
    let committed = leader.and_then(|raft| raft["commit_index"].as_u64());
    // They are asked at the same time: one that hangs must not hold up the others.
    let applied: Vec<Option<u64>> = std::thread::scope(|scope| {
        let ask = |node| scope.spawn(move || raft(node)?["applied_index"].as_u64());
        let asked: Vec<_> = members.iter().map(ask).collect();
        asked.into_iter().map(|thread| thread.join().ok().flatten()).collect()
    });
    let text = |value: &Value| Cell::Text(value.as_str().unwrap_or_default().to_owned());
    let rows = members.iter().zip(applied).map(|(node, applied)| {
        let role = match node {
            node if node["reachable"] == false => "away",
            node if node["leader"] == true => "leader",
            node if node["voter"] == true => "follower",
            _ => "read-only",
        };
        let lag = committed.zip(applied).map(|(all, applied)| all.saturating_sub(applied));
        let lag = lag.map_or(Cell::Null, |lag| Cell::Number(lag.to_string()));
        let role = Cell::Text(role.to_owned());
        vec![
            text(&node["id"]),
            role,
            lag,
            text(&node["version"]),
            text(&node["api_addr"]),
            text(&node["addr"]),
        ]
    });
    let rows = rows.collect();
    session.print(&["id", "role", "lag", "version", "api_addr", "raft_addr"], rows)
}

pub fn leader(session: &mut Session, _: &[String]) -> Result<()> {
    let members = members(session)?;
    let leader = members.iter().find(|node| node["leader"] == true).context("no leader found")?;
    print_outline(session, leader)
}

pub fn ready(session: &mut Session, _: &[String]) -> Result<()> {
    let response = session.nodes.ask(&Call::get("readyz"))?;
    ensure!(response.status() != 401, refusal(response));
    write(session, if response.status() == 200 { "ready" } else { "not ready" })
}

/// Sends a command. `None`: there was nothing to do.
fn send_command(session: &mut Session, call: &Call) -> Result<Option<String>> {
    command_result(session.nodes.ask(call)?)
}

fn command_result(response: Answer) -> Result<Option<String>> {
    match response.status() {
        200 => Ok(Some(response.text().unwrap_or_default())),
        204 => Ok(None),
        401 => Err(refusal(response)),
        status => {
            bail!("server responded with: {}", format!("{status} {}", reason(response)).trim())
        }
    }
}

/// Scripts for rqlite's shell expect no output here.
fn say_unchanged(session: &mut Session, why: &str) {
    if session.flavor != Flavor::Rqlite {
        session.print_message(format_args!("Nothing was changed: {why}."));
    }
}

pub fn activity(session: &mut Session, _: &[String]) -> Result<()> {
    const COLUMNS: [&str; 6] = ["id", "node", "user", "state", "seconds", "sql"];
    let document = session.nodes.json("db/activity")?;
    let list = |key: &str| document[key].as_array().into_iter().flatten();
    let cell = |value: &Value| match value.as_str() {
        Some(text) => Cell::Text(text.to_owned()),
        None => Cell::Number(value.to_string()),
    };
    let rows = list("activity").map(|row| COLUMNS.iter().map(|key| cell(&row[key])).collect());
    session.print(&COLUMNS, rows.collect())?;
    if let Some(count) = document["omitted"].as_u64() {
        session.print_message(format_args!("{count} more are not listed."));
    }
    let missing = list("missing").map(|it| format!("{} ({})", it["node"], it["error"]));
    let missing = Vec::from_iter(missing).join(", ");
    ensure!(missing.is_empty(), "these nodes are not listed: {missing}");
    Ok(())
}

pub fn cancel(session: &mut Session, arguments: &[String]) -> Result<()> {
    let id = arguments.first().context("please specify an ID: .activity lists them")?;
    let path = format!("db/activity/{}", super::encode(id));
    send_command(session, &Call::delete(path, String::new())).map(drop)
}

pub fn remove(session: &mut Session, arguments: &[String]) -> Result<()> {
    let id = arguments.first().context("please specify the ID of the node: .nodes lists them")?;
    let path = if arguments.len() > 1 { "remove?force" } else { "remove" };
    // The user may not be allowed to ask.
    let members = session.nodes.json("status?key=store.nodes").unwrap_or_default();
    let was_member = members.as_array().is_some_and(|all| all.iter().any(|it| it["id"] == **id));
    let response = session.nodes.ask(&Call::delete(path, json!({ "id": id }).to_string()))?;
    match response.status() {
        // The request may have been repeated after a lost response.
        404 if was_member => Ok(()),
        404 => bail!("{id} is not a member, and .nodes lists the IDs"),
        _ => command_result(response).map(drop),
    }
}

pub fn snapshot(session: &mut Session, arguments: &[String]) -> Result<()> {
    let path = match arguments.first() {
        None => "snapshot".to_owned(),
        Some(count) => {
            let count: u64 = count
                .parse()
                .ok()
                .with_context(|| format!("invalid trailing logs value: {count}"))?;
            format!("snapshot?trailing_logs={count}")
        }
    };
    if send_command(session, &Call::post(path, String::new()))?.is_none() {
        say_unchanged(session, "the log has no new entries since the last snapshot");
    }
    Ok(())
}

pub fn reap(session: &mut Session, _: &[String]) -> Result<()> {
    let text = send_command(session, &Call::post("reap", String::new()))?.unwrap_or_default();
    let response: Value = serde_json::from_str(&text).unwrap_or_default();
    let count = |key: &str| response[key].as_u64().unwrap_or(0);
    let snapshots = count("snapshots_reaped");
    let wals = count("wals_checkpointed");
    write(session, &format!("snapshots reaped: {snapshots}, WALs checkpointed: {wals}"))
}

pub fn step_down(session: &mut Session, arguments: &[String]) -> Result<()> {
    let body = arguments.first().map_or(String::new(), |id| json!({ "id": id }).to_string());
    send_command(session, &Call::post("leader?wait=true", body)).map(drop)
}

pub fn sysdump(session: &mut Session, arguments: &[String]) -> Result<()> {
    let name = arguments.first().context("please specify an output file for the sysdump")?;
    let mut text = String::new();
    let addresses: Vec<String> = if session.nodes.is_edge_replica() {
        vec![session.nodes.url().to_owned()]
    } else {
        let voters = members(session)?.into_iter().filter(|node| node["voter"] == true);
        voters.filter_map(|node| node["api_addr"].as_str().map(str::to_owned)).collect()
    };
    for address in &addresses {
        for path in ["status?pretty", "nodes?pretty", "readyz", "debug/vars"] {
            match session.nodes.text_of(address, path) {
                Ok((status, body)) => {
                    let rule = "=".repeat(41);
                    writeln!(text, "{rule}\nURL: {address}/{path}\nStatus: {status}\n\n{body}")
                }
                Err(error) => writeln!(text, "Error sysdumping {address}: {error:#}"),
            }?;
        }
    }
    user_file::save(text.as_bytes(), name).context(name.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_shown_as_sorted_indented_lines() {
        let mut text = String::new();
        outline(&json!({"b": {"d": [1, "x"], "c": null}, "a": "y"}), 0, &mut text);
        assert_eq!(text, "a: y\nb:\n  c: null\n  d:\n    0: 1\n    1: x\n");
    }
}
