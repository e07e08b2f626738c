//! Prevents: a reset of `sqlite_sequence` succeeds, but reserved rowids keep the ids high.

use crate::support::Node;
use crate::support::hrana::{Server, Stream, alarms};
use serde_json::json;

fn start(flags: &[&str]) -> Server {
    let server = Server::start(&[&["-transaction-mode=concurrent"], flags].concat());
    let table = |name| format!("CREATE TABLE {name}(id INTEGER PRIMARY KEY AUTOINCREMENT, n)");
    let trigger = "CREATE TRIGGER reset AFTER INSERT ON t BEGIN \
                   DELETE FROM sqlite_sequence WHERE name = new.a; END";
    server.node.execute(&json!([table("users"), table("others"), trigger]).to_string());
    server
}

fn transaction(node: &Node, script: &[&str], end: &str) {
    let mut stream = Stream::of(node);
    ["BEGIN"].iter().chain(script).chain([&end]).for_each(|sql| drop(stream.run(sql)));
}

const INSERT: &str = "INSERT INTO users(n) VALUES(0)";
const EMPTY: &str = "DELETE FROM users";

#[test]
fn ids_begin_anew_after_every_kind_of_reset() {
    let server = start(&[]);
    let node = &server.node;
    let last_id = || node.number("SELECT max(id) FROM users");
    for (reset, next) in [
        ("DELETE FROM sqlite_sequence WHERE name = 'users'", 1),
        ("DELETE FROM \"SQLITE_SEQUENCE\"", 1),
        ("UPDATE sqlite_sequence SET seq = 0 WHERE name LIKE 'u%'", 1),
        ("UPDATE main.sqlite_sequence SET seq = 7 WHERE name IN ('users')", 8),
    ] {
        // So many inserts also fill the leader's cache of rowids.
        transaction(node, &[INSERT; 40], "COMMIT");
        transaction(node, &[EMPTY, reset], "COMMIT");
        transaction(node, &[INSERT], "COMMIT");
        assert_eq!(last_id(), next, "{reset}");
        transaction(node, &[INSERT, EMPTY, reset, INSERT], "COMMIT");
        assert_eq!(last_id(), next, "in one transaction: {reset}");
        transaction(node, &[INSERT; 40], "COMMIT");
        node.execute(&json!([EMPTY, reset]).to_string());
        transaction(node, &[INSERT], "COMMIT");
        assert_eq!(last_id(), next, "in a request: {reset}");
    }
    transaction(node, &[INSERT; 40], "COMMIT");
    transaction(node, &[EMPTY, "INSERT INTO t VALUES('users')"], "COMMIT");
    transaction(node, &[INSERT], "COMMIT");
    assert_eq!(last_id(), 1, "by a trigger");
    assert_eq!(alarms(node), None);
}

#[test]
fn a_reset_counts_for_rows_that_were_rolled_back_and_spares_other_tables() {
    let server = start(&[]);
    let node = &server.node;
    transaction(node, &[INSERT; 3], "ROLLBACK");
    let mut open = Stream::of(node);
    open.run("BEGIN");
    open.run("INSERT INTO others(n) VALUES('early')");
    let reset = json!(["DELETE FROM sqlite_sequence WHERE name = ?", "users"]);
    node.execute(&json!([reset, INSERT, "INSERT INTO others(n) VALUES('late')"]).to_string());
    open.run("COMMIT");
    assert_eq!(node.rows("SELECT id FROM users"), [[1]]);
    assert_eq!(node.rows("SELECT n FROM others ORDER BY id"), [["early"], ["late"]]);
}

#[test]
fn a_reset_that_is_rolled_back_keeps_the_reserved_rowids() {
    let server = start(&[]);
    transaction(&server.node, &[INSERT; 3], "ROLLBACK");
    transaction(&server.node, &["DELETE FROM sqlite_sequence"], "ROLLBACK");
    assert_eq!(server.node.execute(&json!([INSERT]).to_string())[0]["last_insert_id"], 4);
}
