//! The edge replicas in the text of `ferrolite status`: those that need a person come first.

use ferrolite_base::text::{columns, escape_controls};
use serde_json::Value;
use std::fmt::{self, Write};

const ROWS_MAX: usize = 20;

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// With those that follow through relays.
fn flatten<'a>(edges: &'a [Value], all: &mut Vec<&'a Value>) {
    for edge in edges {
        all.push(edge);
        flatten(list(&edge["followers"]), all);
    }
}

fn text(value: &Value) -> String {
    escape_controls(value.as_str().unwrap_or("-"), &[]).into_owned()
}

pub(super) fn outbox_counts(outbox: &Value) -> String {
    format!("{} waiting, {} rejected", outbox["waiting"], outbox["rejected"])
}

pub(super) fn write(edges: &[Value], out: &mut String) -> fmt::Result {
    let mut all = Vec::new();
    flatten(edges, &mut all);
    if all.is_empty() {
        return Ok(());
    }
    let is_troubled =
        |edge: &Value| edge["state"] == "stopped" || !list(&edge["alarms"]).is_empty();
    all.sort_by_key(|edge| (!is_troubled(edge), edge["connected"] == true));
    let troubled = all.iter().filter(|edge| is_troubled(edge)).count();
    let connected = all.iter().filter(|edge| edge["connected"] == true).count();
    let away = all.len() - connected;
    writeln!(
        out,
        "\nEdge replicas: {connected} connected, {away} away; {troubled} stopped or with an alarm\n"
    )?;

    let shown = &all[..all.len().min(ROWS_MAX)];
    let row = |edge: &&Value| {
        let is_away = edge["connected"] != true && edge["state"] != "stopped";
        let state = if is_away { "away".to_owned() } else { text(&edge["state"]) };
        let silence = edge["last_contact_seconds"].as_f64().unwrap_or_default();
        // The indexes of another cluster cannot be compared.
        let lag = edge.get("cluster").map_or(edge["lag_entries"].to_string(), |_| "-".to_owned());
        let contact = format!("{silence:.0}s ago");
        let outbox = edge.get("outbox").map(outbox_counts).unwrap_or_default();
        [text(&edge["name"]), text(&edge["source"]), state, lag, contact, outbox]
    };
    let rows: Vec<_> = shown.iter().map(row).collect();
    let outbox = if shown.iter().any(|edge| edge.get("outbox").is_some()) { "outbox" } else { "" };
    let lines = columns::aligned(["name", "source", "state", "lag", "last contact", outbox], &rows);
    writeln!(out, "{}", lines.join("\n"))?;
    if all.len() > shown.len() {
        writeln!(out, "and {} more, which -json lists", all.len() - shown.len())?;
    }
    for edge in shown {
        for alarm in list(&edge["alarms"]) {
            let [name, alarm, detail] = [&edge["name"], &alarm["name"], &alarm["detail"]].map(text);
            writeln!(out, "{:<15}{name}: {alarm}: {detail}", "Edge alarm:")?;
        }
    }
    Ok(())
}
