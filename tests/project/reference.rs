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

fn parameter_table<'a>(parameters: impl IntoIterator<Item = &'a Value>) -> String {
    let mut table = "| parameter | value | meaning |\n|---|---|---|\n".to_owned();
    for parameter in parameters {
        let schema = &parameter["schema"];
        let mut value = match text(&schema["type"]) {
            _ if parameter["in"] == "header" => "header".to_owned(),
            "boolean" => "switch".to_owned(),
            _ if schema["enum"].is_array() => quoted(items(&schema["enum"]).map(text)),
            _ if schema["format"] == "duration-go" => "duration".to_owned(),
            "array" => text(&schema["items"]["type"]).to_owned(),
            other => other.to_owned(),
        };
        if let Some(default) = schema["default"].as_str() {
            value += &format!("; default `{default}`");
        }
        if parameter["required"] == true {
            value += "; required";
        }
        let (name, meaning) = (text(&parameter["name"]), text(&parameter["description"]));
        table += &format!("| `{name}` | {value} | {meaning} |\n");
    }
    table
}

fn operation_section(api: &Value, method: &str, path: &str, operation: &Value) -> String {
    let mut out = format!("\n### `{method} {path}`\n\n{}\n\n", text(&operation["summary"]));
    let target = |value: &Value| {
        let pointer = value["$ref"].as_str()?.trim_start_matches('#');
        Some(api.pointer(pointer).unwrap_or_else(|| panic!("{path}: there is no {pointer}")))
    };
    let parameters = || items(&operation["parameters"]);
    let (shared, own): (Vec<_>, Vec<_>) = members(&operation["responses"])
        .filter(|(status, _)| *status != "default")
        .partition(|(_, response)| target(response).is_some());
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            out += &format!("- {name}: {value}\n");
        }
    };
    line("Permissions", &quoted(items(&operation["x-permissions"]).map(text)));
    line("Body", text(&operation["requestBody"]["description"]));
    line("Parameters", &quoted(parameters().filter_map(target).map(|it| text(&it["name"]))));
    for (status, response) in own {
        line(status, text(&response["description"]));
    }
    let shared: Vec<_> = shared.iter().map(|(status, _)| status.as_str()).collect();
    line("Other statuses", &shared.join(", "));
    let own: Vec<_> = parameters().filter(|it| target(it).is_none()).collect();
    if !own.is_empty() {
        out += &format!("\n{}", parameter_table(own));
    }
    out
}

#[test]
fn the_api_page_is_current() {
    let api = openapi();
    let components = &api["components"];
    let mut page = "## Status codes\n\n| status | meaning |\n|---|---|\n".to_owned();
    for (status, response) in members(&components["responses"]).filter(|it| it.0 != "default") {
        page += &format!("| {status} | {} |\n", text(&response["description"]));
    }
    page += "\n## Shared parameters\n\n";
    page += &parameter_table(members(&components["parameters"]).map(|(_, it)| it));
    page += "\n## Endpoints\n";
    for (method, path, operation) in operations(&api) {
        page += &operation_section(&api, &method, path, operation);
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
    check("docs/flags.md", &String::from_utf8_lossy(&output.stdout).replace("### ", "## "));
}

#[test]
fn the_alarms_page_is_current() {
    let mut page = "| name | line begins with | meaning | remedy |\n|---|---|---|---|\n".to_owned();
    let mut names = BTreeSet::new();
    for alarms::Row { name, part, lasts, meaning, remedy } in alarms::TABLE {
        assert!(names.insert(name), "two alarms are named {name}");
        let end = lasts.map(|time| match time.as_secs() / 60 {
            minutes @ ..60 => format!(" Ends after {minutes} min."),
            minutes => format!(" Ends after {} h.", minutes / 60),
        });
        let end = end.unwrap_or_default();
        page += &format!("| `{name}` | `{part}:` | {meaning}{end} | {remedy} |\n");
    }
    check("docs/alarms.md", &page);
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
    let group = Group::start("metrics-page", 2, &["-feature-level-max=1"]);
    let source = read("src/api/http/handlers/metrics.rs");
    let is_name = |word: &&str| word.starts_with("ferrolite_") || word.starts_with("process_");
    let names: Vec<&str> = source.split('"').filter(is_name).collect();
    let scrape = |at| group.node(at).client().get("/metrics").expect("an answer").text();
    let scraped = poll("every metric of the source to appear", LIMIT, || {
        let scraped = scrape(0) + &scrape(1);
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
    let mut page = "| metric | type | labels | meaning |\n|---|---|---|---|\n".to_owned();
    for (name, Metric { kind, help, labels }) in found {
        page += &format!("| `{name}` | {kind} | {} | {help} |\n", quoted(labels));
    }
    check("docs/metrics.md", &page);
}
