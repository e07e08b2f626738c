//! Authentication: the format of a refusal, when it is sent, and which credentials the leader
//! receives.

use super::loopback::Client;
use super::nodes::{Answer, Calls, Single, lose_leader};
use super::{JSON, TEXT, assert_text};
use crate::support::group::{Group, LIMIT};
use crate::support::{Node, TempDir, poll};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::path::Path;

/// Writes a file of users, and returns its flag. The password of each user is the user name.
fn auth_flag(file: &Path, users: &str) -> String {
    let users: Value = serde_json::from_str(users).expect("JSON");
    let user = |(name, perms)| json!({"username": name, "password": name, "perms": perms});
    let users =
        Value::from_iter(users.as_object().expect("names and permissions").iter().map(user));
    std::fs::write(file, users.to_string()).expect("writable");
    format!("-auth={}", file.display())
}

/// Waits for a node that may not show its readiness to everybody.
fn await_ready(node: &Node) {
    poll("readiness", LIMIT, || {
        let reply = node.client().call("GET", "/readyz", &[("Authorization", &basic("r"))], b"");
        reply.ok().filter(|it| it.status == 200)
    });
}

/// `users` must let `r` ask for readiness.
fn node(users: &str) -> Single {
    let node = Single::spawn(|dir| auth_flag(&dir.join("users.json"), users));
    await_ready(&node);
    node
}

/// A leader and a read replica, each with users of its own. `r` must be able to join too.
fn pair(dir: &TempDir, users: [&str; 2]) -> Group {
    let mut group = Group::plan("api");
    for (at, users) in users.into_iter().enumerate() {
        let mut launch = group.launch(at, &[&auth_flag(&dir.path().join(at.to_string()), users)]);
        if at > 0 {
            let join = format!("-join={}", group.raft_address(0));
            launch = launch.flag(&join).flag("-join-as=r").flag("-raft-non-voter");
        }
        group.nodes.push(Some(launch.spawn()));
        group.launches.push(launch);
        await_ready(group.node(at));
    }
    group
}

fn basic(user: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{user}")))
}

fn call_as(node: &Node, user: &str, method: &str, target: &str, body: &str) -> Answer {
    node.call_with(method, target, &[("Authorization", &basic(user))], body.as_bytes())
}

#[test]
fn options_is_never_unauthorized_and_shows_readiness_only_with_the_permission() {
    let dir = TempDir::new("api-users");
    let users = r#"{"*": ["leader-ops"], "q": ["query"], "r": ["ready", "join-read-only"]}"#;
    let mut group = pair(&dir, [users; 2]);
    let node = lose_leader(&mut group);
    assert_eq!(node.call("OPTIONS", "/readyz", "").status, 200);
    for (user, statuses) in [("q", [401, 200]), ("nobody", [401, 200]), ("r", [503, 503])] {
        let status = |method| call_as(node, user, method, "/readyz", "").status;
        assert_eq!(["HEAD", "OPTIONS"].map(status), statuses, "{user}");
    }
}

#[test]
fn every_response_asks_for_credentials_even_if_none_are_needed() {
    let node = node(r#"{"q": ["query"], "r": ["ready"]}"#);
    for (user, method, target, status, content_type) in [
        ("", "OPTIONS", "/db/execute?timeout=bad", 200, None),
        ("", "GET", "/nothing", 404, TEXT),
        ("", "HEAD", "/", 302, Some("text/html; charset=utf-8")),
        ("", "GET", "/db/query?timeout=x", 400, TEXT),
        ("", "GET", "/db/query?q=x", 401, TEXT),
        ("q", "GET", "/db/query?q=x", 200, JSON),
        // The permission is checked before the method.
        ("q", "DELETE", "/db/query", 405, TEXT),
        ("", "DELETE", "/db/query", 401, TEXT),
        ("q", "GET", "/snapshot", 401, TEXT),
        ("q", "POST", "/db/request", 401, TEXT),
        ("q", "GET", "/licenses", 401, TEXT),
    ] {
        let answer = match user {
            "" => node.call(method, target, ""),
            user => call_as(&node, user, method, target, ""),
        };
        assert_eq!(
            (answer.status, answer.header("Content-Type")),
            (status, content_type),
            "{user} {method} {target}"
        );
        assert_eq!(answer.header("Www-Authenticate"), Some("Basic realm=\"rqlite\""), "{target}");
        assert_eq!(
            answer.header("Access-Control-Allow-Headers"),
            Some("Content-Type, Authorization"),
            "{target}"
        );
        assert_eq!(answer.header("Access-Control-Allow-Credentials"), Some("true"), "{target}");
        assert!(
            !matches!(status, 401 | 405)
                || answer.header("X-Ferrolite-Reason") == answer.body.strip_suffix('\n'),
            "{target}: {}",
            answer.body
        );
    }
    assert_eq!(call_as(&node, "q", "POST", "/db/request", r#"["CREATE TABLE t(x)"]"#).status, 401);
    let read = call_as(&node, "q", "GET", "/db/query?q=SELECT+*+FROM+t", "").body;
    assert!(read.contains("no such table"), "a refused request must not run: {read}");
    let status = node_status(&super::auth::node(r#"{"*": ["status", "ready"]}"#));
    assert_eq!(status, "\"enabled\"");
}

#[test]
fn a_page_under_a_strange_name_gets_nothing_without_a_right_password() {
    let node = node(r#"{"*": ["execute", "ready"], "q": ["query"]}"#);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let status = |request: &str| Client::connect(&node).call(request).0[9..12].parse().unwrap_or(0);
    let write = |host: &str, user: &str| {
        let login = if user.is_empty() {
            String::new()
        } else {
            format!("Authorization: {}\r\n", basic(user))
        };
        // The page counts as the node's own, so that it may also send passwords that it made up.
        status(&format!(
            "POST /db/execute HTTP/1.1\r\nHost: {host}\r\nSec-Fetch-Site: same-origin\r\n{login}\
             Content-Length: 16\r\n\r\n[\"DROP TABLE t\"]"
        ))
    };
    assert_eq!((write("rebound.example", ""), write("rebound.example", "made-up")), (401, 401));
    node.execute(r#"["INSERT INTO t VALUES('the table is still there')"]"#);
    assert_eq!((write("rebound.example", "q"), write("127.0.0.1:4001", "")), (200, 200));
    // Many monitors call themselves browsers. They may ask whether the node is ready.
    let monitor = "Host: db.example\r\nUser-Agent: Mozilla/5.0 (compatible; Monitor)";
    assert_eq!(status(&format!("GET /readyz HTTP/1.1\r\n{monitor}\r\n\r\n")), 200);
}

#[test]
fn only_a_request_with_a_password_can_decline_the_challenge() {
    let node = node(r#"{"q": ["query"], "r": ["ready"]}"#);
    let login = basic("q");
    let headers = [("X-Ferrolite-No-Challenge", "1"), ("Authorization", &login)];
    for (sent, is_challenged) in
        [(&headers[..], false), (&headers[..1], true), (&headers[1..], true)]
    {
        let answer = node.call_with("GET", "/metrics", sent, b"");
        assert_eq!(
            (answer.status, answer.header("Www-Authenticate").is_some()),
            (if is_challenged { 401 } else { 403 }, is_challenged)
        );
    }
}

#[test]
fn the_console_learns_a_name_and_its_permissions_only_with_the_right_password() {
    let node = node(r#"{"*": ["ui", "status"], "q": ["query", "backup"], "r": ["ready"]}"#);
    let wrong = format!("Basic {}", STANDARD.encode("q:wrong"));
    for (login, name, held) in [(basic("q"), "q", "query status backup"), (wrong, "", "status")] {
        let answer = node.call_with("GET", "/console/", &[("Authorization", &login)], b"");
        assert_eq!(answer.header("X-Ferrolite-User"), Some(name));
        assert_eq!(answer.header("X-Ferrolite-Permissions"), Some(held));
    }
}

/// gorqlite sends these two requests when it connects.
#[test]
fn a_user_who_may_run_sql_finds_the_nodes_and_learns_no_more() {
    let node = node(
        r#"{"*": ["ready"], "q": ["query"], "e": ["execute"], "b": ["backup"], "s": ["status"]}"#,
    );
    let get = |user: &str, path: &str| call_as(&node, user, "GET", path, "");
    let id = get("s", "/status").reply.json()["store"]["leader"]["node_id"].clone();
    let name = id.as_str().expect("the whole document");
    let url = get("s", "/nodes").reply.json()[name]["api_addr"].clone();
    assert!(!name.is_empty() && url.is_string());
    for user in ["q", "e"] {
        let note = "the rest needs the permission status";
        let status = json!({"note": note, "store": {"leader": {"node_id": id}}});
        assert_eq!(get(user, "/status").reply.json(), status);
        let nodes = json!({name: {"api_addr": url, "leader": true, "reachable": true}});
        assert_eq!(get(user, "/nodes").reply.json(), nodes);
        for path in ["/status?key=os", "/status?key=", "/status/x", "/nodes?ver=2", "/edges"] {
            assert_eq!(get(user, path).status, 401, "{path}");
        }
    }
    let open = super::auth::node(r#"{"*": ["ready", "query"]}"#);
    for path in ["/status", "/nodes"] {
        assert_eq!(get("b", path).status, 401);
        assert_eq!(open.call("GET", path, "").status, 401);
        assert_eq!(call_as(&open, "made-up", "GET", path, "").status, 401);
    }
}

fn node_status(node: &Node) -> String {
    node.call("GET", "/status?key=http.auth", "").body
}

#[test]
fn the_leader_checks_the_callers_credentials_and_refuses_with_one_line_of_text() {
    let dir = TempDir::new("api-users");
    // The credentials are passed on although the read replica needs none.
    let of_leader = r#"{"bob": ["all"], "q": ["query"], "r": ["ready", "join-read-only"]}"#;
    let of_replica = r#"{"*": ["all"], "r": ["ready"]}"#;
    let group = pair(&dir, [of_leader, of_replica]);
    let node = group.node(1);
    let (write, select) = (r#"["CREATE TABLE IF NOT EXISTS t(x)"]"#, r#"["SELECT 1"]"#);
    for (method, path, body, operation, status) in [
        ("POST", "/db/execute?pretty", write, "Execute", 200),
        ("POST", "/db/query", select, "query", 200),
        ("POST", "/db/request", write, "Request", 200),
        ("POST", "/db/request", select, "Request", 200),
        ("GET", "/db/backup", "", "backup", 200),
        ("POST", "/verify", "", "verify", 200),
        ("POST", "/leader?wait", "", "stepdown", 500),
        ("DELETE", "/remove", r#"{"id":"x"}"#, "remove node", 404),
    ] {
        let refusal = format!("remote {operation} not authorized");
        assert_text(&node.call(method, path, body), 401, &refusal);
        assert_text(&call_as(node, "r", method, path, body), 401, &refusal);
        let answer = call_as(node, "bob", method, path, body);
        assert_eq!(answer.status, status, "{path}: {}", answer.body);
    }
    // A read carries the permission that it needs.
    assert_eq!(call_as(node, "q", "POST", "/db/query", select).status, 200);
    let unified = call_as(node, "q", "POST", "/db/request", select);
    assert_text(&unified, 401, "remote Request not authorized");

    let queued =
        call_as(node, "bob", "POST", "/db/execute?queue&wait", r#"["INSERT INTO t VALUES(7)"]"#);
    assert_eq!(queued.status, 200, "{}", queued.body);
    let read = call_as(node, "bob", "POST", "/db/query", r#"["SELECT x FROM t"]"#).reply.json();
    assert_eq!(read["results"][0]["values"], json!([[7]]));
}

#[test]
fn a_body_is_not_read_from_a_client_without_permissions() {
    let node = node(r#"{"bob": ["load"], "ann": ["query"], "r": ["ready", "status"]}"#);
    let post = |user: &str, length: &str| {
        format!(
            "POST /db/execute HTTP/1.1\r\nHost: h\r\nAuthorization: {}\r\n{length}\r\n\r\n",
            basic(user)
        )
    };
    for length in [
        "Content-Length: 100000000",
        "Content-Length: 70000\r\nExpect: 100-continue",
        "Transfer-Encoding: chunked",
    ] {
        // The client sends nothing of the body and still gets an answer.
        let (head, _) = Client::connect(&node).call(&post("bob", length));
        assert!(
            head.starts_with("http/1.1 401 ") && head.contains("\r\nconnection: close\r\n"),
            "{length}: {head}"
        );
        assert!(
            head.contains("\r\nwww-authenticate: basic realm=\"rqlite\"\r\n"),
            "{length}: {head}"
        );
    }
    // The server discards a small body, and the client keeps the connection.
    let mut client = Client::connect(&node);
    for _ in 0..2 {
        let (head, _) = client.call(&format!("{}[]", post("bob", "Content-Length: 2")));
        assert!(head.starts_with("http/1.1 401 ") && !head.contains("connection: close"), "{head}");
    }
    let vars = call_as(&node, "r", "GET", "/debug/vars?key=http", "").reply.json();
    assert_eq!(vars["http"]["execute_stmts_rx"], 0);
}
