//! `ferrolite status` on real nodes.

use crate::support::group::Group;
use crate::support::node::free_port;
use crate::support::{Launch, Node, TempDir, poll};
use serde_json::{Value, json};
use std::process::Command;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

/// The exit status, stdout and stderr.
fn status(port: u16, flags: &[&str]) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    command.env_clear().arg("status").args(flags).arg(format!("127.0.0.1:{port}"));
    let output = command.output().expect("the program runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (output.status.code().expect("no signal"), text(output.stdout), text(output.stderr))
}

/// Waits for a report that fits. The exit status must agree with each one.
fn wait_for(port: u16, what: &str, fits: impl Fn(&Value) -> bool) -> Value {
    poll(what, LIMIT, || {
        let (code, out, _) = status(port, &["-json"]);
        let report: Value = serde_json::from_str(&out).expect("nothing but one object");
        assert_eq!(code, i32::from(report["ok"] == false), "{report}");
        fits(&report).then_some(report)
    })
}

fn has_alarm(report: &Value, node: Option<&str>, name: &str) -> bool {
    let mut alarms = report["alarms"].as_array().into_iter().flatten();
    alarms.any(|it| it["name"] == name && node.is_none_or(|node| it["node"] == node))
}

#[test]
fn it_shows_the_members_and_fails_when_a_voter_or_the_quorum_is_lost() {
    let mut group = Group::start("status", 3, &[]);
    let port = group.node(0).port();
    let is_current = |report: &Value| (0..3).all(|at| report["members"][at]["lag_entries"] == 0);
    let report = wait_for(port, "a healthy cluster", |it| it["ok"] == true && is_current(it));
    assert_eq!(report["members"][2]["version"], env!("CARGO_PKG_VERSION"));
    let text = poll("the same as text", LIMIT, || Some(status(port, &[])).filter(|it| it.0 == 0)).1;
    assert!(["n1", "n2", "n3", "leader", "follower"].iter().all(|it| text.contains(it)), "{text}");

    group.kill(2);
    wait_for(port, "the lost voter", |it| has_alarm(it, Some("n3"), "unreachable"));
    group.kill(1);
    let report = wait_for(port, "the lost quorum", |it| has_alarm(it, None, "no_leader"));
    assert_eq!(report["ok"], false);
}

#[test]
fn it_shows_the_alarm_of_another_member() {
    let mut group = Group::start("status-alarm", 1, &[]);
    let dir = TempDir::new("status-users");
    let file = dir.path().join("users.json");
    std::fs::write(&file, r#"[{"username": "*", "perms": ["all"]}]"#).expect("writable");
    group.add(&["-raft-non-voter", &format!("-auth={}", file.display())]);
    std::fs::write(&file, "[").expect("writable");
    group.node(1).signal(libc::SIGHUP);
    wait_for(group.node(0).port(), "the alarm", |it| has_alarm(it, Some("n2"), "reload"));
}

#[test]
fn it_warns_of_an_ignored_role_flag_until_its_advice_is_followed() {
    let mut group = Group::start("status-role", 1, &[]);
    group.add(&["-raft-non-voter"]);
    let port = group.node(0).port();
    let join = format!("-join={}", group.raft_address(0));
    for (flag, warning, voters) in [
        ("-raft-non-voter=false", "this node stays a read replica", 2),
        ("-raft-non-voter", "this node stays a voter", 1),
    ] {
        group.stop(1);
        group.replan(1, &[flag]);
        group.restart(1);
        group.node(1).wait_for_log(warning);
        poll("the warning and a success", LIMIT, || {
            let (code, text, _) = status(port, &[]);
            (code == 0 && text.contains(&format!("n2: {warning}"))).then_some(())
        });
        let removal = group.node(0).client().call("DELETE", "/remove", &[], br#"{"id":"n2"}"#);
        assert_eq!(removal.expect("an answer").status, 200);
        group.stop(1);
        group.replan(1, &[flag, &join]);
        group.restart(1);
        group.wait_voters(voters);
        wait_for(port, "no warning", |it| {
            it["members"][1]["lag_entries"] == 0 && it["warnings"].is_null()
        });
    }
}

#[test]
fn it_logs_in_and_says_why_it_has_no_answer() {
    let dir = TempDir::new("status-login");
    let file = dir.path().join("users.json");
    let users = json!([
        {"username": "*", "perms": ["ready"]},
        {"username": "ann", "password": "secret", "perms": ["status"]},
        {"username": "app", "password": "secret", "perms": ["query"], "transaction_mode": "exclusive"},
    ]);
    std::fs::write(&file, users.to_string()).expect("writable");
    let auth = format!("-auth={}", file.display());
    let node = Node::start(&dir.path().join("n1"), &[&auth, "-fk", "-transaction-mode=concurrent"]);
    for (flags, advice) in [
        (&[][..], "-user"),
        (&["-user", "ann:x"], "the password is wrong"),
        (&["-user", "app:secret"], "permission"),
    ] {
        let (code, _, error) = status(node.port(), flags);
        assert!(code == 1 && error.contains(advice), "{error}");
    }
    let (_, out, error) = status(node.port(), &["-user", "ann:secret"]);
    assert!(out.contains("leader"), "{out}{error}");
    let settings = "Transactions:  concurrent, exclusive for 1 user\nForeign keys:  on\n";
    assert!(out.contains(settings), "{out}");
    let report = wait_for(free_port(), "a report", |_| true);
    assert!(report["ok"] == false && report["error"].is_string(), "{report}");
}

#[test]
fn it_says_why_a_better_voter_does_not_lead_and_a_stop_prefers_that_voter() {
    // A stopping leader waits for the best voter for half of this time.
    let patient = ["-raft-heartbeat-timeout=8s", "-raft-election-timeout=8s"];
    let with = |flag| [&patient[..], &[flag]].concat();
    let mut group = Group::start("status-priority", 1, &with("-raft-leader-priority=10"));
    group.add(&patient);
    group.add(&with("-raft-leader-priority=0"));
    group.wait_voters(3);
    let priorities = crate::support::group::status(group.node(0), "leadership.priorities");
    assert_eq!(priorities, json!({"n1": 10, "n2": 50, "n3": 0}));
    poll("the reason", LIMIT, || {
        // On a slow machine the wait may be over. It begins anew when the operator steps in.
        group.node(0).client().post("/leader?wait", r#"{"id":"n1"}"#).ok()?;
        let (code, text, _) = status(group.node(0).port(), &[]);
        (code == 0 && text.contains("node n2 must stay fit for another")).then_some(())
    });
    group.stop(0);
    assert_eq!(group.leader(), 1);
    // A rolling restart stops the next server as soon as the last one is ready.
    for back in [0, 1, 0, 1] {
        group.restart(back);
        group.stop(1 - back);
        assert_eq!(group.leader(), back);
    }
}

fn wait_for_reason(port: u16, parts: &[&str]) {
    wait_for(port, parts[0], |report| {
        let mut alarms = report["alarms"].as_array().into_iter().flatten();
        let detail = alarms.find(|it| it["name"] == "no_leader").map(|it| it["detail"].to_string());
        detail.is_some_and(|detail| parts.iter().all(|part| detail.contains(part)))
    });
}

#[test]
fn it_says_why_a_node_has_no_cluster() {
    let dir = TempDir::new("status-seeking");
    let nobody = format!("127.0.0.1:{}", free_port());
    for (name, flag, reason) in [
        ("joins", "-join-attempts=1000", "failed to join via node"),
        ("forms", "-bootstrap-expect=3", "it waits for 3 voters"),
    ] {
        let node = Launch::new(&dir.path().join(name), &["-join", &nobody, flag]).spawn();
        wait_for_reason(node.port(), &[reason, &nobody]);
    }
    let mut group = Group::start("status-quorum", 2, &[]);
    group.kill(1);
    wait_for_reason(group.node(0).port(), &["there is no quorum", "n2"]);
}

#[test]
fn the_last_backup_is_when_the_destination_last_had_all_writes() {
    let dir = TempDir::new("status-backup");
    let url = format!("file://{}/nas?lag=100ms", dir.path().display());
    let node = Node::start(&dir.path().join("n1"), &["-auto-backup", &url]);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let written_us = std::time::UNIX_EPOCH.elapsed().expect("a clock").as_micros() as i64;
    wait_for(node.port(), "a time after the last write", |report| {
        report["backups"][0]["time"].as_str().and_then(ferrolite_base::text::time::parse_us)
            > Some(written_us)
    });
}

#[test]
fn a_command_of_the_shell_says_that_it_has_changed_nothing() {
    let group = Group::start("status-unchanged", 1, &[]);
    let run = |line: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
        command.env_clear().args(["shell", &format!("127.0.0.1:{}", group.node(0).port()), line]);
        command.output().expect("the program runs")
    };
    let says_so = |line: &str| {
        let output = run(line);
        assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
        String::from_utf8_lossy(&output.stderr).contains("Nothing was changed")
    };
    let dir = TempDir::new("status-changed");
    let file = dir.path().join("backup.sql");
    let restore = format!(".restore '{}'", file.display());
    std::fs::write(&file, "").expect("writable");
    let empty = run(&restore);
    let is_explained = String::from_utf8_lossy(&empty.stderr).contains("nothing was loaded");
    assert!(is_explained && !empty.status.success(), "{empty:?}");
    std::fs::write(&file, "CREATE TABLE t(x);").expect("writable");
    assert!(!says_so(&restore));
    assert!(!says_so(".snapshot"));
    poll("a snapshot without new entries", LIMIT, || says_so(".snapshot").then_some(()));
}
