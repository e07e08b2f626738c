//! The reference pages say what the program does. Everything below the marker of a page is
//! generated: `FERROLITE_REGENERATE=1 cargo test --test suite project::reference` rewrites it.

use crate::support::group::{Group, LIMIT};
use crate::support::{Node, TempDir, poll};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

#[path = "../../src/base/telemetry/alarms/table.rs"]
#[allow(dead_code, reason = "the page needs only the rows")]
mod alarms;

const REGENERATE: &str = "FERROLITE_REGENERATE=1 cargo test --test suite project::reference";

/// The sections of `api.md`, each with the beginnings of its paths.
const API_SUBJECTS: &[(&str, &str)] = &[
    ("Statements", "/db/execute /db/query /db/request /db/sql /db/changes"),
    ("Transactions", "/db/transactions"),
    ("Backups and imports", "/db/backup /backups /db/load /boot /db/import"),
    ("The cluster", "/nodes /leader /remove /verify /snapshot /reap"),
    ("Monitoring", "/readyz /status /metrics /db/activity /debug /console /openapi /licenses"),
    ("Edge replicas", "/edges /db/outbox"),
    (FOR_PROGRAMS, "/v1 /v2 /v3 /version /info /export /sync /db/edge/"),
];
const FOR_PROGRAMS: &str = "Endpoints for drivers and replicas";
/// The introduction of `api.md` describes this body.
const USUAL_BODY: &str = "A JSON array of statements, or SQL as `text/plain`.";
/// The sections of `metrics.md`, each with the beginnings of its names.
const METRIC_SUBJECTS: &[(&str, &str)] = &[
    ("Health", "ready alarm certificate"),
    ("Requests", "http auth statement write transaction queued idempotency"),
    ("Replication", "raft peer apply"),
    ("Storage", "database disk log"),
    ("Backups", "archive backup"),
    ("Edge replicas and outboxes", "edge outbox"),
    ("The process", "memory client process"),
    ("Versions", "build member feature"),
];

/// The number of a name's section, and its rank there.
fn place(subjects: &[(&str, &str)], name: &str) -> (usize, usize) {
    let rank = |starts: &str| starts.split(' ').position(|start| name.starts_with(start));
    let found = subjects.iter().enumerate().find_map(|(at, it)| Some((at, rank(it.1)?)));
    found.unwrap_or_else(|| panic!("{name} belongs to no section: add it to one"))
}

fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(file)
}

fn read(file: &str) -> String {
    fs::read_to_string(path(file)).expect("it is part of the project")
}

fn check(page: &str, generated: &str) {
    let marker = format!("<!-- The rest is generated: {REGENERATE} -->\n");
    let text = read(page);
    let (intro, _) = text.split_once(&marker).expect("the page has the marker");
    let current = format!("{intro}{marker}\n{}\n", generated.trim());
    if std::env::var_os("FERROLITE_REGENERATE").is_some() {
        fs::write(path(page), current).expect("the checkout is writable");
    } else {
        let lacking: Vec<_> = current.lines().filter(|line| !text.contains(line)).collect();
        assert!(text == current, "{page} is stale: run `{REGENERATE}`. It lacks {lacking:#?}");
    }
}

fn openapi() -> Value {
    serde_json::from_str(&read("docs/openapi.json")).expect("it is JSON")
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Method, path and description of each operation, those of `/db/` first.
fn operations(api: &Value) -> Vec<(String, &str, &Value)> {
    let mut all = Vec::new();
    for (path, methods) in members(&api["paths"]) {
        all.extend(members(methods).map(|(method, it)| (method.to_uppercase(), path.as_str(), it)));
    }
    all.sort_by_key(|(_, path, _)| !path.starts_with("/db/"));
    all
}

fn quoted<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn parameter_item(parameter: &Value) -> String {
    let schema = &parameter["schema"];
    let mut notes = Vec::new();
    if parameter["in"] == "header" {
        notes.push("header".to_owned());
    } else if schema["type"] == "boolean" {
        notes.push("switch".to_owned());
    } else if schema["enum"].is_array() {
        notes.push(quoted(items(&schema["enum"]).map(text)));
    } else if schema["format"] == "duration-go" {
        notes.push("duration".to_owned());
    }
    if let Some(default) = schema["default"].as_str() {
        notes.push(format!("default `{default}`"));
    }
    if parameter["required"] == true {
        notes.push("required".to_owned());
    }
    let notes = if notes.is_empty() { String::new() } else { format!(" ({})", notes.join("; ")) };
    format!("- `{}`{notes}: {}\n", text(&parameter["name"]), text(&parameter["description"]))
}

/// What an operation does, and the parameters and errors that it shares with no other.
fn operation_section(api: &Value, path: &str, operation: &Value) -> String {
    let all = items(&operation["parameters"]);
    let all = all.chain(members(&operation["responses"]).map(|(_, response)| response));
    for pointer in all.filter_map(|value| value["$ref"].as_str()) {
        let target = api.pointer(pointer.trim_start_matches('#'));
        assert!(target.is_some(), "{path}: there is no {pointer}");
    }
    let mut out = text(&operation["summary"]).to_owned();
    let permissions = quoted(items(&operation["x-permissions"]).map(text));
    if !permissions.is_empty() {
        out += &format!(" Needs {permissions}.");
    }
    let mut details = String::new();
    let body = operation["requestBody"]["description"].as_str();
    if let Some(body) = body.filter(|body| *body != USUAL_BODY) {
        details += &format!("- Body: {body}\n");
    }
    let own =
        items(&operation["parameters"]).filter(|it| it["in"] == "query" || it["in"] == "header");
    // Parameters with the same `x-see` share one item, which only names them.
    for group in
        Vec::from_iter(own).chunk_by(|a, b| a["x-see"].is_string() && a["x-see"] == b["x-see"])
    {
        details += &match group[0]["x-see"].as_str() {
            Some(place) => {
                format!("- {}: See {place}.\n", quoted(group.iter().map(|it| text(&it["name"]))))
            }
            None => parameter_item(group[0]),
        };
    }
    for (status, response) in members(&operation["responses"]) {
        if status.starts_with(['4', '5']) && response["description"].is_string() {
            details += &format!("- {status}: {}\n", text(&response["description"]));
        }
    }
    if details.is_empty() { format!("{out}\n") } else { format!("{out}\n\n{details}") }
}

#[test]
fn the_api_page_is_current() {
    let api = openapi();
    let components = &api["components"];
    // The root is where drivers open a WebSocket.
    let place = |path| place(API_SUBJECTS, if path == "/" { "/v1" } else { path });
    let mut all = operations(&api);
    all.sort_by_key(|(method, path, _)| (place(path), *path, method == "DELETE"));
    let mut page = String::new();
    for group in all.chunk_by(|a, b| place(a.1).0 == place(b.1).0) {
        let (subject, _) = API_SUBJECTS[place(group[0].1).0];
        page += &format!("\n## {subject}\n");
        let sections = Vec::from_iter(group.iter().map(|(method, path, operation)| {
            (format!("`{method} {path}`"), operation_section(&api, path, operation))
        }));
        if subject == FOR_PROGRAMS {
            let names = Vec::from_iter(sections.into_iter().map(|(name, _)| name)).join(", ");
            page += "\n[Drivers](drivers.md) and edge replicas call these for you. ";
            page += &format!("[OpenAPI](openapi.json) describes them.\n\n{names}\n");
        } else {
            page.extend(sections.iter().map(|(name, text)| format!("\n### {name}\n\n{text}")));
        }
    }
    page += "\n## Shared parameters\n\n";
    page.extend(members(&components["parameters"]).map(|(_, it)| parameter_item(it)));
    page += "\n## Status codes\n\n";
    for (status, response) in members(&components["responses"]).filter(|it| it.0 != "default") {
        page += &format!("- {status}: {}\n", text(&response["description"]));
    }
    check("docs/api.md", &page);
}

/// The router's own test compares its table with the same file.
#[test]
fn a_node_serves_the_openapi_file_and_answers_as_it_says() {
    let api = openapi();
    assert_eq!(api["info"]["version"], env!("CARGO_PKG_VERSION"));
    let dir = TempDir::new("openapi");
    let node = Node::start(&dir.path().join("data"), &[]);
    assert_eq!(node.client().get("/openapi.json").expect("an answer").json(), api);
    for (method, path, operation) in operations(&api) {
        let status = node.client().call(&method, path, &[], b"").expect("an answer").status;
        // Many operations need a body or a parameter.
        let is_listed = operation["responses"].get(status.to_string()).is_some();
        assert!(is_listed || status == 400, "{method} {path}: {status} is not documented");
    }
}

#[test]
fn the_security_page_lists_every_endpoint_under_its_permission() {
    let (api, page) = (openapi(), read("docs/security.md"));
    for (_, path, operation) in operations(&api) {
        let Some(permission) = items(&operation["x-permissions"]).last() else { continue };
        let row = page.lines().find(|row| row.starts_with(&format!("| `{}` |", text(permission))));
        assert!(row.is_some_and(|row| row.contains(&format!("`{path}`"))), "{path}: {permission}");
    }
}

#[test]
#[cfg(not(feature = "tiny-http"))] // That build marks the HTTPS flags as refused.
fn the_flags_page_is_current() {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    let output = command.args(["help", "-markdown"]).output().expect("it runs");
    let all = String::from_utf8_lossy(&output.stdout).replace("### ", "## ");
    // The rest repeats `ferrolite help COMMAND`.
    let (page, _) = all.split_once("\n## ferrolite ").expect("the other commands follow");
    check("docs/flags.md", page);
}

#[test]
fn the_alarms_page_is_current() {
    let mut items = BTreeMap::new();
    for alarms::Row { name, lasts, meaning, remedy, .. } in alarms::TABLE {
        let end = lasts.map(|time| match time.as_secs() / 60 {
            0 => format!(" (lasts {} s)", time.as_secs()),
            minutes @ 1..60 => format!(" (lasts {minutes} min)"),
            minutes => format!(" (lasts {} h)", minutes / 60),
        });
        let end = end.unwrap_or_default();
        let item = format!("- **`{name}`**{end}: {meaning} {remedy}\n");
        assert!(items.insert(name, item).is_none(), "two alarms are named {name}");
    }
    check("docs/alarms.md", &String::from_iter(items.into_values()));
}

#[derive(Default)]
struct Metric<'a> {
    kind: &'a str,
    help: &'a str,
    labels: BTreeSet<&'a str>,
}

fn metrics(scraped: &str) -> BTreeMap<&str, Metric<'_>> {
    let mut found: BTreeMap<&str, Metric> = BTreeMap::new();
    let mut family = "";
    for line in scraped.lines() {
        match line.splitn(4, ' ').collect::<Vec<_>>()[..] {
            ["#", "HELP", name, help] => {
                (family, found.entry(name).or_default().help) = (name, help)
            }
            ["#", "TYPE", name, kind] => found.entry(name).or_default().kind = kind,
            _ => {
                let labels = line.split_once('{').map_or("", |(_, labels)| labels).split("\",");
                let names = labels.filter_map(|label| Some(label.split_once('=')?.0));
                found.entry(family).or_default().labels.extend(names.filter(|name| *name != "le"));
            }
        }
    }
    found
}

#[test]
fn the_metrics_page_is_current() {
    // Some metrics exist only on a leader, on a follower, or while the feature level is held.
    let hold = format!("-feature-level-max={}", ferrolite_base::command::FeatureLevel::SERVED_MIN);
    let group = Group::start("metrics-page", 2, &[&hold]);
    // Others exist only on an edge replica with an outbox.
    let dir = TempDir::new("metrics-page-edge");
    let hub = Node::start(&dir.path().join("hub"), &[]);
    let follow = format!("-follow=http://127.0.0.1:{}", hub.port());
    let edge = Node::start(&dir.path().join("edge"), &[&follow, "-outbox=1MiB"]);
    let files = ["metrics", "edge", "outbox/device"];
    let source = files.map(|name| read(&format!("src/api/handlers/{name}.rs"))).concat();
    let is_name = |word: &&str| word.starts_with("ferrolite_") || word.starts_with("process_");
    let names: Vec<&str> = source.split('"').filter(is_name).collect();
    let scrape = |node: &Node| node.client().get("/metrics").expect("an answer").text();
    let scraped = poll("every metric of the source to appear", LIMIT, || {
        let scraped = [&edge, group.node(0), group.node(1)].map(scrape).concat();
        let found = metrics(&scraped);
        let late = ["ferrolite_peer_round_trip_seconds", "ferrolite_feature_level_held"];
        let is_complete = names.iter().all(|name| found.contains_key(name))
            && late.iter().all(|name| !found[name].labels.is_empty());
        is_complete.then_some(scraped)
    });
    let mut found = metrics(&scraped);
    // These have samples only with TLS, or after a conflict.
    for (name, label) in [
        ("ferrolite_certificate_remaining_seconds", "port"),
        ("ferrolite_transaction_conflicts_total", "statement"),
    ] {
        assert!(source.contains(&format!("(\"{label}\", ")), "{name} has lost its label {label}");
        found.get_mut(name).expect("every node describes it").labels.insert(label);
    }
    let mut lines = Vec::new();
    for (name, Metric { kind, help, labels }) in found {
        assert_eq!(kind == "counter", name.ends_with("_total"), "{name} is a {kind}");
        let mark = if kind == "histogram" { " (histogram)" } else { "" };
        let labels = Vec::from_iter(labels).join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        let (subject, rank) = place(METRIC_SUBJECTS, name.trim_start_matches("ferrolite_"));
        lines.push((subject, rank, format!("- `{name}{labels}`{mark}: {help}\n")));
    }
    lines.sort();
    let mut page = String::new();
    for section in lines.chunk_by(|a, b| a.0 == b.0) {
        page += &format!("\n## {}\n\n", METRIC_SUBJECTS[section[0].0].0);
        page.extend(section.iter().map(|(_, _, line)| line.as_str()));
    }
    check("docs/metrics.md", &page);
}
