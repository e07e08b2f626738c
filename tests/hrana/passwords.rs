//! Which nodes get to see a client's password.

use crate::support::group::{Group, PATIENT};
use crate::support::hrana::{LIMIT, Stream, execute};
use crate::support::node::free_port;
use crate::support::relay::Relay;
use crate::support::{Node, Reply, TempDir, poll};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

const PASSWORD: &str = "the-password-of-ann";

fn authorization(password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("ann:{password}")))
}

fn call(node: &Node, password: &str, target: &str, body: &str) -> Reply {
    let (method, path) = target.split_once(' ').expect("a method and a path");
    let headers = [("Authorization", &*authorization(password)), ("Idempotency-Key", target)];
    let mut client = node.client().with_timeout(LIMIT);
    client.call(method, path, &headers, body.as_bytes()).expect("the node answers")
}

/// Uses every request that involves the third node through the second.
#[test]
fn no_node_but_the_leader_is_sent_a_password() {
    let dir = TempDir::new("passwords-users");
    let users = json!([
        {"username": "*", "perms": ["ready", "status", "join", "join-read-only", "query", "execute"]},
        {"username": "ann", "password": PASSWORD, "perms": ["activity"]},
    ]);
    std::fs::write(dir.path().join("users"), users.to_string()).expect("writable");
    let auth = format!("-auth={}", dir.path().join("users").display());
    let flags = [&[auth.as_str()], &PATIENT[..]].concat();
    let mut group = Group::start("passwords", 1, &flags);
    let replica = [&flags[..], &["-raft-non-voter"]].concat();
    group.add(&replica);
    let port = free_port();
    let relay = Relay::to(&format!("127.0.0.1:{port}"));
    relay.record();
    let more =
        [format!("-join={}", group.raft_address(0)), format!("-raft-adv-addr={}", relay.address)];
    let mut launch = group.launch(2, &[&replica[..], &[&more[0], &more[1]]].concat());
    launch.raft_port = port;
    let (second, third) = (group.node(1), &launch.start());
    call(second, PASSWORD, "POST /db/execute", r#"["CREATE TABLE t(a)"]"#);
    // The second node has applied the feature level, and knows the third.
    call(second, PASSWORD, "POST /db/query?level=strong", r#"["SELECT * FROM t"]"#);

    let begin = |path: &str| {
        let begun = call(third, PASSWORD, path, r#"["INSERT INTO t VALUES(1)"]"#).json();
        format!("POST /db/transactions/{}", begun["transaction"].as_str().expect("it is open"))
    };
    let id = begin("POST /db/transactions");
    // Everybody may write, so only the holder can tell a wrong password.
    assert_eq!(call(second, "wrong", &id, r#"["DELETE FROM t"]"#).status, 404);
    assert_eq!(call(second, PASSWORD, &id, r#"["INSERT INTO t VALUES(2)"]"#).status, 200);
    // The second commit finds no transaction there, and asks the leader.
    for _ in 0..2 {
        let reply = call(second, PASSWORD, &format!("{id}/commit"), "");
        assert_eq!(reply.status, 200, "{}", reply.text());
    }
    assert_eq!(call(second, PASSWORD, &id, r#"["SELECT 1"]"#).status, 404);
    assert_eq!(second.number("SELECT count(*) FROM t"), 2);

    // The requests go to the third and the second node in turn.
    let mut stream = Stream::over(&[third.port(), second.port()]);
    stream.authorization = Some(authorization(PASSWORD));
    for sql in ["BEGIN", "DELETE FROM t", "SELECT 1"] {
        stream.run(sql);
    }
    assert_eq!(stream.attempt(json!([execute("COMMIT")])).status, 200);
    let used = [(); 2].map(|()| stream.attempt(json!([execute("SELECT 1")])).text());
    assert_eq!(used[0], used[1]);
    // A driver that has missed the answer gets a new stream.
    stream.attempt(json!([execute("SELECT 1")]));
    stream.run("ROLLBACK");

    let endless =
        r#"["WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n FROM g) SELECT max(n) FROM g"]"#;
    for by_id in [true, false] {
        std::thread::scope(|scope| {
            let headers = [
                ("Authorization", &*authorization(PASSWORD)),
                ("Idempotency-Key", "DELETE /db/activity"),
            ]
            .map(|(name, value)| (name, value.to_owned()));
            let mut client = third.client().with_timeout(LIMIT);
            let read = scope.spawn(move || {
                let headers = headers.each_ref().map(|(name, value)| (*name, value.as_str()));
                client.call("POST", "/db/query?level=none", &headers, endless.as_bytes())
            });
            let id = poll("the read", LIMIT, || {
                let list = call(second, PASSWORD, "GET /db/activity", "").json();
                let row =
                    list["activity"].as_array()?.iter().find(|it| it["state"] == "reading")?;
                Some(row["id"].as_str()?.to_owned())
            });
            assert_eq!(call(second, "wrong", "DELETE /db/activity", "").status, 404);
            let target = if by_id {
                format!("DELETE /db/activity/{id}")
            } else {
                "DELETE /db/activity".to_owned()
            };
            assert_eq!(call(second, PASSWORD, &target, "").status, 200);
            assert!(
                read.join().expect("no panic").expect("an answer").text().contains("cancelled")
            );
        });
    }
    assert!(relay.has_carried(b"/db/transactions/") && relay.has_carried(b"[\"list\""));
    assert!(!relay.has_carried(PASSWORD.as_bytes()));
}
