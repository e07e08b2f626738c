//! Authentication: the format of a refusal, when it is sent, and which credentials the node
//! receives.

use super::TEXT;
use super::fake::{Answer, Node};
use super::loopback::{Client, start};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ferrolite_base::auth::{AccessControl, Credentials};

const JSON: Option<&str> = Some("application/json; charset=utf-8");

/// The password of each user is the user name.
fn node(users: &str) -> Node {
    let users: serde_json::Value = serde_json::from_str(users).expect("JSON");
    let user = |(name, perms): (&String, &serde_json::Value)| serde_json::json!({"username": name, "password": name, "perms": perms});
    let users: Vec<_> =
        users.as_object().expect("names and permissions").iter().map(user).collect();
    let file = ferrolite_base::auth::CredentialFile::parse(
        serde_json::json!(users).to_string().as_bytes(),
    );
    Node::start_for(AccessControl::of(&file.expect("valid")).expect("random"), &[])
}

fn basic(user: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{user}")))
}

fn call_as(node: &Node, user: &str, method: &str, target: &str, body: &str) -> Answer {
    node.call_with(method, target, &[("Authorization", &basic(user))], body.as_bytes())
}

fn credentials(user: &str) -> Credentials {
    Credentials::new(user.to_owned(), user.to_owned()).expect("short")
}

#[test]
fn options_is_never_unauthorized_and_shows_readiness_only_with_the_permission() {
    let node = node(r#"{"q": ["query"], "r": ["ready"]}"#);
    node.backend.lose_leader();
    assert_eq!(node.call("OPTIONS", "/readyz", "").status, 200);
    for (user, statuses) in [("q", [401, 200]), ("nobody", [401, 200]), ("r", [503, 503])] {
        let status = |method| call_as(&node, user, method, "/readyz", "").status;
        assert_eq!(["HEAD", "OPTIONS"].map(status), statuses, "{user}");
    }
}

#[test]
fn every_response_asks_for_credentials_even_if_none_are_needed() {
    let node = node(r#"{"q": ["query"]}"#);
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
    assert!(node.backend.calls().is_empty(), "a refused request must not reach the node");
    let status = node_status(&super::auth::node(r#"{"*": ["status"]}"#));
    assert_eq!(status, "\"enabled\"");
}

#[test]
fn a_page_under_a_strange_name_gets_nothing_without_a_right_password() {
    let node = node(r#"{"*": ["execute", "ready"], "q": ["query"]}"#);
    let write = |host: &str, user: &str| {
        // The page counts as the node's own, so that it may also send passwords that it made up.
        let headers =
            [("Host", host), ("Sec-Fetch-Site", "same-origin"), ("Authorization", &basic(user))];
        let headers = if user.is_empty() { &headers[..2] } else { &headers };
        node.call_with("POST", "/db/execute", headers, br#"["DROP TABLE t"]"#).status
    };
    assert_eq!((write("rebound.example", ""), write("rebound.example", "made-up")), (401, 401));
    assert!(node.backend.calls().is_empty());
    assert_eq!((write("rebound.example", "q"), write("127.0.0.1:4001", "")), (200, 200));
    // Many monitors call themselves browsers. They may ask whether the node is ready.
    let monitor = [("Host", "db.example"), ("User-Agent", "Mozilla/5.0 (compatible; Monitor)")];
    assert_eq!(node.call_with("GET", "/readyz", &monitor, b"").status, 200);
}

#[test]
fn only_a_request_with_a_password_can_decline_the_challenge() {
    let node = node(r#"{"q": ["query"]}"#);
    let login = basic("q");
    let headers = [("X-Ferrolite-No-Challenge", "1"), ("Authorization", &login)];
    for (sent, is_challenged) in
        [(&headers[..], false), (&headers[..1], true), (&headers[1..], true)]
    {
        let answer = node.call_with("GET", "/status", sent, b"");
        assert_eq!(
            (answer.status, answer.header("Www-Authenticate").is_some()),
            (if is_challenged { 401 } else { 403 }, is_challenged)
        );
    }
}

#[test]
fn the_console_learns_a_name_and_its_permissions_only_with_the_right_password() {
    let node = node(r#"{"*": ["ui", "status"], "q": ["query", "backup"]}"#);
    let wrong = format!("Basic {}", STANDARD.encode("q:wrong"));
    for (login, name, held) in [(basic("q"), "q", "query status backup"), (wrong, "", "status")] {
        let answer = node.call_with("GET", "/console/", &[("Authorization", &login)], b"");
        assert_eq!(answer.header("X-Ferrolite-User"), Some(name));
        assert_eq!(answer.header("X-Ferrolite-Permissions"), Some(held));
    }
}

fn node_status(node: &Node) -> String {
    node.call("GET", "/status?key=http.auth", "").body
}

#[test]
fn the_node_receives_the_credentials_of_the_caller() {
    let node = node(r#"{"bob": ["all"]}"#);
    let (insert, select) = (r#"["INSERT INTO t VALUES(1)"]"#, r#"["SELECT 1"]"#);
    for (path, body, asked) in [
        ("/db/execute", insert, "execute"),
        ("/db/query", select, "read"),
        ("/db/request", insert, "request"),
        ("/db/request", select, "read"),
    ] {
        assert_eq!(call_as(&node, "bob", "POST", path, body).status, 200, "{path}");
        assert_eq!(node.backend.calls().last(), Some(&asked), "{path}");
        assert_eq!(node.backend.last_options().callers.as_slice(), [credentials("bob")], "{path}");
    }
    for (method, path, body, asked) in [
        ("POST", "/db/execute?queue", insert, "enqueue"),
        ("GET", "/db/backup", "", "backup"),
        ("POST", "/verify", "", "verify"),
        ("POST", "/leader", "", "step_down"),
        ("DELETE", "/remove", r#"{"id":"x"}"#, "remove_node"),
    ] {
        assert_eq!(call_as(&node, "bob", method, path, body).status, 200, "{path}");
        assert!(node.backend.calls().contains(&asked), "{path}");
        assert!(node.backend.last_caller() == credentials("bob"), "{path}");
    }
    // The credentials are also passed on if this node needs none, because the leader may need them.
    let open = Node::start(&[]);
    assert_eq!(call_as(&open, "bob", "POST", "/db/execute", insert).status, 200);
    assert_eq!(open.backend.last_options().callers.as_slice(), [credentials("bob")]);
    assert_eq!(open.call("POST", "/db/execute", insert).status, 200);
    assert!(open.backend.last_options().callers.as_slice().is_empty());
}

#[test]
fn a_read_carries_the_permission_it_needs() {
    use ferrolite_replica::coordinator::ReadPurpose;
    let node = Node::start(&[]);
    for (method, target, body, purpose) in [
        ("GET", "/db/query?q=x", "", ReadPurpose::Query),
        ("POST", "/db/request", r#"["SELECT 1"]"#, ReadPurpose::Request),
    ] {
        assert_eq!(node.call(method, target, body).status, 200);
        assert_eq!(node.backend.last_options().purpose, purpose, "{target}");
    }
}

#[test]
fn a_refusal_by_the_leader_is_one_line_of_text() {
    let node = Node::start(&[]);
    for (method, path, body, line) in [
        (
            "POST",
            "/db/execute?pretty",
            r#"["error unauthorized"]"#,
            "remote Execute not authorized",
        ),
        ("DELETE", "/remove", r#"{"id":"refusing"}"#, "remote remove node not authorized"),
    ] {
        super::assert_text(&node.call(method, path, body), 401, line);
    }
    let headers = [("Content-Type", "application/json"), ("Content-Length", "17")];
    let answer = node.call_with("POST", "/leader", &headers, br#"{"id":"refusing"}"#);
    super::assert_text(&answer, 401, "remote stepdown not authorized");
}

#[test]
fn a_body_is_not_read_from_a_client_without_permissions() {
    let node = node(r#"{"bob": ["load"], "ann": ["query"]}"#);
    let (engine, backend) = start(node);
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
        let (head, _) = Client::connect(&engine).call(&post("bob", length));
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
    let mut client = Client::connect(&engine);
    for _ in 0..2 {
        let (head, _) = client.call(&format!("{}[]", post("bob", "Content-Length: 2")));
        assert!(head.starts_with("http/1.1 401 ") && !head.contains("connection: close"), "{head}");
    }
    assert!(backend.calls().is_empty());
}
