//! The log of a node: levels, `RUST_LOG` and `-log-format json`.

use crate::support::TempDir;
use crate::support::node::{Launch, free_port};
use serde_json::Value;
use std::process::Command;

/// Its flag causes a warning at the start.
fn launch(dir: &TempDir) -> Launch {
    Launch::new(&dir.path().join("data"), &["-raft-log-level=nonsense"]).env("RUST_LOG", "")
}

/// Everything on stdout and stderr, from the start to the end of the process.
fn output(launch: &Launch) -> String {
    launch.start().terminate().log
}

fn line_with<'a>(log: &'a str, text: &str) -> &'a str {
    log.lines().find(|line| line.contains(text)).unwrap_or_else(|| panic!("no {text}: {log}"))
}

fn objects(log: &str) -> Vec<Value> {
    let objects: Vec<Value> = log.lines().map(|it| serde_json::from_str(it).expect(it)).collect();
    for object in &objects {
        let keys = ["time", "level", "component", "message"];
        assert!(keys.iter().all(|key| object[key].is_string()), "{object}");
    }
    objects
}

#[test]
fn a_warning_says_that_it_is_one() {
    let log = output(&launch(&TempDir::new("log-levels")));
    let warning = line_with(&log, "is taken as INFO");
    assert!(warning.starts_with("[ferrolite] ") && warning.contains(" [WARN]  -raft"), "{warning}");
    assert_eq!(line_with(&log, "service listening on").matches('[').count(), 1, "{log}");
    assert!(!log.contains("[ERROR]"), "{log}");
}

#[test]
fn under_the_name_rqlited_only_json_shows_the_level() {
    let dir = TempDir::new("log-rqlited");
    let (program, file) = (dir.path().join("rqlited"), dir.path().join("file"));
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_ferrolite"), &program).unwrap();
    // A node cannot start on a file.
    std::fs::write(&file, "").unwrap();
    let log = |format| {
        let mut command = Command::new(&program);
        let addresses = ["http", "raft"].map(|it| format!("-{it}-addr=127.0.0.1:{}", free_port()));
        command.arg(format).args(addresses).arg(&file);
        String::from_utf8(command.output().unwrap().stderr).unwrap()
    };
    let (text, last) = (log("-log-format=text"), objects(&log("-log-format=json")).pop().unwrap());
    assert_eq!([&last["level"], &last["component"]], ["ERROR", "rqlited"]);
    let parts: Vec<&str> = text.lines().last().unwrap().splitn(4, ' ').collect();
    assert_eq!([parts[0], parts[3]], ["[rqlited]", last["message"].as_str().unwrap()]);
    assert!(text.contains("rqlited starting"), "{text}");
}

#[test]
fn with_json_every_line_is_an_object() {
    let dir = TempDir::new("log-json");
    let lines = objects(&output(&launch(&dir).flag("-log-format=json")));
    let level_of = |text| {
        let has_text = |line: &&Value| line["message"].as_str().unwrap().contains(text);
        &lines.iter().find(has_text).expect(text)["level"]
    };
    assert_eq!([level_of("is taken as INFO"), level_of("server stopped")], ["WARN", "INFO"]);
    // This is refused before the log starts.
    let refused = launch(&dir).flag("-log-format=json").flag("-http-adv-addr=nonsense");
    let lines = objects(&refused.spawn().wait_exit().log);
    assert!(lines.len() == 1 && lines[0]["level"] == "ERROR", "{lines:?}");
}

#[test]
fn rust_log_filters_the_lines() {
    let dir = TempDir::new("log-filter");
    let log = output(&launch(&dir).env("RUST_LOG", "warn,http=info"));
    assert!(log.contains("is taken as INFO") && log.contains("service listening on"), "{log}");
    assert!(!log.contains("launch command") && !log.contains("store closed"), "{log}");
    let log = output(&launch(&dir).env("RUST_LOG", "off,http=loud"));
    assert!(line_with(&log, "RUST_LOG is ignored").contains("loud"));
    assert!(log.contains("launch command"), "{log}");
}

#[test]
fn the_links_at_the_start_have_a_host_and_a_flag_for_the_port_is_suggested() {
    let dir = TempDir::new("log-links");
    let port = free_port();
    let node =
        Launch::new(&dir.path().join("data"), &[&format!("-http-addr=:{port}"), "-trust-network"])
            .spawn();
    node.wait_for_log(&format!("http://localhost:{port}/console/"));
    let wrong =
        Command::new(env!("CARGO_BIN_EXE_ferrolite")).args(["serve", "--port", "1"]).output();
    assert!(
        String::from_utf8_lossy(&wrong.expect("it runs").stderr)
            .contains("Did you mean -http-addr?")
    );
}
