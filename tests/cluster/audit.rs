//! What the log and the monitoring endpoints tell: who has done what, but no secret and no value.

use crate::support::group::{Group, LIMIT};
use crate::support::{Node, Reply, TempDir, poll};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::net::TcpListener;

fn call(node: &Node, credentials: &str, target: &str, body: &str) -> Reply {
    let (method, path) = target.split_once(' ').expect("a method and a path");
    let headers = [("Authorization", &*format!("Basic {}", STANDARD.encode(credentials)))];
    node.client().call(method, path, &headers, body.as_bytes()).expect("the node answers")
}

fn auth_flag(dir: &TempDir, everybody: &[&str]) -> String {
    let users = json!([
        {"username": "*", "perms": everybody},
        {"username": "ann", "password": "secret-a", "perms": ["all"]},
        {"username": "bob", "password": "secret-b", "perms": ["query"]},
    ]);
    std::fs::write(dir.path().join("users"), users.to_string()).expect("writable");
    format!("-auth={}", dir.path().join("users").display())
}

#[test]
fn audit_lines_name_the_user_and_the_address() {
    let dir = TempDir::new("audit-users");
    let auth = auth_flag(&dir, &["ready", "status", "backup"]);
    let mut group = Group::start("audit", 1, &[&auth]);
    group.add(&[&auth, "-join-as=ann", "-raft-non-voter"]);
    let node = group.node(0);
    node.wait_for_log(r#"event=join user="ann" address=127.0.0.1 via=node node="n2" status=done"#);
    let forged = "DELETE /db/activity/x%22%0A%5Baudit%5D";
    for (credentials, target, body, event, user, rest) in [
        ("ann:secret-a", "GET /db/backup", "", "backup", r#""ann""#, "status=200"),
        // Everybody may, so the name proves nothing.
        ("ann:secret-x", "GET /db/backup", "", "backup", "unknown", "status=200"),
        (":", "GET /db/backup", "", "backup", "anonymous", "status=200"),
        ("ann:secret-a", "POST /db/load", "CREATE TABLE t(x)", "load", r#""ann""#, "status=200"),
        ("ann:secret-a", "POST /boot", "", "load", r#""ann""#, "status=400"),
        ("ann:secret-a", forged, "", "cancel", r#""ann""#, r#"id="x\"\n[audit]" status=404"#),
        ("bob:secret-x", "POST /db/query", "", "login-refused", r#""bob""#, "reason=credentials"),
        ("bob:secret-b", "POST /db/load", "", "login-refused", r#""bob""#, "reason=permission"),
        ("secret-b:bob", "POST /db/query", "", "login-refused", "unknown", "reason=credentials"),
        (
            "ann:secret-a",
            "DELETE /remove",
            r#"{"id":"n2"}"#,
            "remove",
            r#""ann""#,
            r#"node="n2" status=200"#,
        ),
    ] {
        call(node, credentials, target, body);
        node.wait_for_log(&format!(" event={event} user={user} address=127.0.0.1 {rest}\n"));
    }
    for guess in 0..500 {
        call(node, &format!("bob:secret-{guess}"), "POST /db/query", "");
    }
    node.wait_for_log(r#"event=login-refused user="bob" address=127.0.0.1 reason=rate-limit"#);
    call(node, "ann:secret-a", "DELETE /db/activity/last", "");
    node.wait_for_log(r#"id="last""#);
    let log = node.log();
    assert!(log.matches("login-refused").count() < 20 && !log.contains("secret-"), "{log}");
}

#[test]
fn wrong_passwords_that_come_through_another_node_are_rate_limited() {
    let dir = TempDir::new("audit-users");
    let auth = auth_flag(&dir, &["ready", "status", "join-read-only"]);
    let mut group = Group::start("guesses", 1, &[&auth, "-trust-network"]);
    // It has no users, so only the leader checks.
    group.add(&["-raft-non-voter"]);
    let (leader, other) = (group.node(0), group.node(1));
    let backup = |node, credentials: &str| call(node, credentials, "GET /db/backup", "").status;
    let read =
        |credentials: &str| call(other, credentials, "POST /db/query", r#"["SELECT 1"]"#).status;
    assert_eq!(backup(other, "ann:secret-a"), 200);
    let mut guesses = 0..;
    poll("the rate limit", LIMIT, || {
        assert_eq!(read(&format!("ann:guess-{:?}", guesses.next())), 401);
        leader
            .log()
            .contains(r#"user="ann" address=127.0.0.1 via=node reason=rate-limit"#)
            .then_some(())
    });
    // Neither a user who is known through that node nor the leader's own clients are locked out.
    assert_eq!((read("ann:secret-a"), backup(leader, "ann:secret-a")), (200, 200));
    assert_eq!(backup(leader, "ann:guess"), 401);
}

#[test]
fn the_details_of_alarms_need_the_permission_status() {
    let dir = TempDir::new("audit-users");
    let node = Node::start(&dir.path().join("data"), &[&auth_flag(&dir, &["ready"])]);
    std::fs::write(dir.path().join("users"), r#"[{"username": "cy", "password": 7}]"#)
        .expect("writable");
    let alarms = |credentials| call(&node, credentials, "GET /readyz?alarms", "");
    poll("the alarm", LIMIT, || {
        alarms("ann:secret-a").text().contains(r#"user "cy""#).then_some(())
    });
    for credentials in [":", "bob:secret-b", "ann:wrong"] {
        let reply = alarms(credentials);
        let expected = "[+]node ok\n[-]reload: alarm reload; details need the permission status";
        assert_eq!((reply.status, &*reply.text()), (503, expected));
    }
}

#[test]
fn monitoring_shows_no_value_of_a_conflict_and_no_path_of_a_webhook() {
    let dir = TempDir::new("audit-values");
    // It never answers.
    let receiver = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let host = receiver.local_addr().expect("it is bound");
    let node = Node::start(dir.path(), &[&format!("-cdc-config=http://{host}/hooks/secret-path")]);
    node.execute(
        r#"["CREATE TABLE t(mail, n)", "INSERT INTO t VALUES('secret-1', 0), ('secret-2', 0)"]"#,
    );
    for mail in ["secret-1", "secret-2"] {
        let read = format!(r#"SELECT "n" FROM "t" WHERE mail = "{mail}""#);
        let body = json!([read, "UPDATE t SET n = -1"]).to_string();
        let begun = call(&node, ":", "POST /db/transactions?mode=concurrent", &body).json();
        node.execute(r#"["UPDATE t SET n = n + 1"]"#);
        let id = begun["transaction"].as_str().expect("it is open");
        assert_eq!(call(&node, ":", &format!("POST /db/transactions/{id}/commit"), "").status, 409);
    }
    let get = |path| node.client().get(path).expect("the node answers").text();
    let sample = r#"conflicts_total{statement="SELECT \"n\" FROM \"t\" WHERE mail = ?"} 2"#;
    assert!(get("/metrics").contains(sample), "{}", get("/metrics"));
    let sink = format!("http://{host}/<hidden>");
    poll("the webhook", LIMIT, || {
        (node.client().get("/status?key=cdc").ok().filter(|it| it.status == 200)?.json()["sink"]
            == sink)
            .then_some(())
    });
    let shown = ["/metrics", "/status", "/debug/vars", "/debug/pprof/cmdline", "/readyz?alarms"];
    for text in shown.map(get).into_iter().chain([node.log()]) {
        assert!(!text.contains("secret-"), "{text}");
    }
}
