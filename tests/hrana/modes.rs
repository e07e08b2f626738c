//! `-transaction-mode`, a user's `transaction_mode`, and the `mode` of `/db/transactions`.

use super::transactions::{begin, post};
use crate::support::group::Group;
use crate::support::hrana::{LIMIT, Server, Socket, Stream, create_table, execute};
use crate::support::{Node, TempDir, poll};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

const READ: &str = "SELECT count(*) FROM t";
const WRITE: &str = "DELETE FROM t";

fn is_lock_asked_for(node: &Node) -> bool {
    let activity = node.client().get("/db/activity").expect("the node answers").json();
    let list = activity["activity"].as_array().expect("a list");
    let states = ["waiting for write lock", "holding write lock"];
    list.iter().any(|item| states.iter().any(|state| item["state"] == *state))
}

/// Runs a read and a write in an open transaction, and tells its mode from when it takes the lock.
fn observe(node: &Node, mut run: impl FnMut(&str)) -> &'static str {
    let locked = [READ, WRITE].map(|sql| {
        run(sql);
        is_lock_asked_for(node)
    });
    run("ROLLBACK");
    poll("the transaction has ended", LIMIT, || (!is_lock_asked_for(node)).then_some(()));
    match locked {
        [true, _] => "immediate",
        [false, true] => "deferred",
        [false, false] => "concurrent",
    }
}

fn of_stream(node: &Node, stream: &mut Stream, opener: &str) -> &'static str {
    stream.run(opener);
    observe(node, |sql| drop(stream.run(sql)))
}

fn of_query(node: &Node, query: &str) -> &'static str {
    let path = begin(node, query, "");
    observe(node, |sql| assert_eq!(post(node, &path, &json!([sql]).to_string()).status, 200))
}

#[test]
fn the_flag_decides_what_the_client_leaves_open() {
    for (flags, plain, immediate) in [
        (&[][..], "deferred", "immediate"),
        (&["-transaction-mode=concurrent"], "concurrent", "concurrent"),
        (&["-transaction-mode=exclusive"], "immediate", "immediate"),
    ] {
        let server = Server::start(flags);
        let node = &server.node;
        for (opener, mode) in [
            ("BEGIN", plain),
            ("SAVEPOINT a", plain),
            ("BEGIN IMMEDIATE", immediate),
            ("BEGIN EXCLUSIVE", "immediate"),
            ("BEGIN READONLY", "deferred"),
        ] {
            assert_eq!(of_stream(node, &mut Stream::of(node), opener), mode, "{flags:?} {opener}");
        }
        for (query, mode) in [
            ("", immediate),
            ("?mode=concurrent", "concurrent"),
            ("?mode=deferred", "deferred"),
            ("?mode=immediate", "immediate"),
            ("?mode=deferred&overridable", plain),
            ("?overridable&mode=immediate", immediate),
        ] {
            assert_eq!(of_query(node, query), mode, "{flags:?} {query}");
        }
    }
}

#[test]
fn the_mode_of_a_user_holds_through_another_node_and_a_socket_and_is_reloaded() {
    let dir = TempDir::new("modes-users");
    let path = dir.path().join("users.json");
    let write_users = |mode: &str| {
        let ann = json!({"username": "ann", "password": "a", "transaction_mode": mode});
        let users = json!([{"username": "*", "perms": ["all"]}, ann]);
        std::fs::write(&path, users.to_string()).expect("writable");
    };
    write_users("concurrent");
    let auth = format!("-auth={}", path.display());
    let group = Group::start("modes", 2, &[&auth, "-transaction-mode=exclusive"]);
    let (node, other) = (group.node(0), group.node(1));
    create_table(node);
    assert_eq!(of_stream(node, &mut Stream::of(node), "BEGIN"), "immediate");

    let token = STANDARD.encode("ann:a");
    let mut socket = Socket::connect(node.port(), Some("hrana3")).0;
    socket.send(&json!({"type": "hello", "jwt": token}));
    assert_eq!(socket.next(), json!({"type": "hello_ok"}));
    socket.ask(0, json!({"type": "open_stream"}));
    socket.ask(0, execute("BEGIN"));
    assert_eq!(observe(node, |sql| drop(socket.ask(0, execute(sql)))), "concurrent");

    // The stored SQL keeps the stream on the first node, so the other one relays the BEGIN.
    let relayed = || {
        let mut stream = Stream::over(&[node.port(), other.port()]);
        stream.authorization = Some(format!("Bearer {token}"));
        stream.send(json!([{"type": "store_sql", "sql_id": 1, "sql": READ}]));
        of_stream(node, &mut stream, "BEGIN")
    };
    assert_eq!(relayed(), "concurrent");
    write_users("standard");
    node.signal(libc::SIGHUP);
    poll("the file is reloaded", LIMIT, || (relayed() == "deferred").then_some(()));
}

#[test]
fn a_pragma_about_writes_leaves_reads_as_they_are() {
    let server = Server::start(&[]);
    let mut stream = Stream::of(&server.node);
    stream.run("INSERT INTO t VALUES(1), (2)");
    let mut rows = |sql: &str| stream.run(sql)["result"]["rows"].take();
    let reads = [
        "SELECT a FROM t",
        "SELECT rootpage FROM sqlite_master",
        "SELECT name FROM pragma_table_list ORDER BY 1",
        "SELECT count(*) FROM dbstat WHERE name = 't'",
    ];
    let usual = reads.map(&mut rows);
    for pragma in ["recursive_triggers", "analysis_limit", "ignore_check_constraints"] {
        rows(&format!("PRAGMA {pragma} = 1"));
        assert_eq!(reads.map(&mut rows), usual, "{pragma}");
    }
    rows("PRAGMA reverse_unordered_selects = 1");
    assert_eq!(rows(reads[0]), json!([usual[0][1], usual[0][0]]));
}
