//! `?fates` and `?stop_at_error`. Prevents: a statement is called stored although it was undone, or
//! the reverse. The rows that remain are the judge.

use crate::support::{Node, Reply, TempDir};
use serde_json::json;

const SCHEMA: &str = r#"["CREATE TABLE t(a UNIQUE)", "CREATE TABLE p(a PRIMARY KEY)",
    "CREATE TABLE child(a REFERENCES p DEFERRABLE INITIALLY DEFERRED)"]"#;

fn start(flags: &[&str]) -> (Node, TempDir) {
    let dir = TempDir::new("fates");
    let node = Node::start(&dir.path().join("n1"), flags);
    node.execute(SCHEMA);
    (node, dir)
}

/// In `script`, `+` inserts the number of its statement, and `!` fails after it has done so.
fn send(node: &Node, parameters: &str, script: &str) -> Reply {
    let statements = script.split("; ").enumerate().map(|(at, sql)| match sql {
        "+" => format!("INSERT INTO t VALUES({at})"),
        "!" => format!("INSERT OR FAIL INTO t VALUES({at}), ({at})"),
        _ => sql.to_owned(),
    });
    let body = json!(Vec::from_iter(statements)).to_string();
    node.client().post(&format!("/db/request?{parameters}"), &body).unwrap()
}

/// `expected` has the first letter of each fate.
fn check(node: &Node, parameters: &str, script: &str, expected: &str) {
    node.execute(r#"["DELETE FROM t"]"#);
    let answer = send(node, &format!("fates&{parameters}"), script).json();
    let fates = answer["fates"].as_array().unwrap_or_else(|| panic!("{script}: {answer}"));
    let letters = String::from_iter(fates.iter().map(|it| &it.as_str().unwrap()[..1]));
    assert_eq!(letters, expected, "{parameters}: {script}: {answer}");
    let is_stored = |(at, sql): &(usize, &str)| *sql == "+" && fates[*at] == "stored";
    let stored = script.split("; ").enumerate().filter(is_stored).map(|(at, _)| json!([at]));
    let rows = node.rows("SELECT a FROM t ORDER BY a");
    assert_eq!(json!(rows), json!(Vec::from_iter(stored)), "{parameters}: {script}");
}

#[test]
fn each_statement_has_the_fate_of_its_rows() {
    let (node, _dir) = start(&["-fk"]);
    for (script, whole, stopping) in [
        ("+; SELECT 1; !; +", "rdfn", "sdfn"),
        ("+; ; -- c; +", "sdds", "sdds"),
        ("+; nonsense; +", "rfn", "sfn"),
        ("+; INSERT OR ROLLBACK INTO t VALUES(0); +", "rfn", "sfn"),
        ("+; VACUUM; +", "rfn", "sss"),
        ("+; BEGIN; +; !; COMMIT; +", "rdrfnn", "srrfnn"),
        ("+; BEGIN; +; +", "rfrr", "sfrr"),
        ("BEGIN; +; COMMIT; BEGIN; +; ROLLBACK; +", "dsddrds", "dsddrds"),
        ("BEGIN; SAVEPOINT a; +; RELEASE a; ROLLBACK; +", "ddrdds", "ddrdds"),
        ("SAVEPOINT a; +; SAVEPOINT A; +; ROLLBACK TO a; +; END", "drdrdrf", "dsdrdsd"),
        (
            "SAVEPOINT a; +; SAVEPOINT a; RELEASE a; ROLLBACK TO 'a'; +; RELEASE a",
            "drdddsd",
            "drdddsd",
        ),
        ("+; SAVEPOINT a; +; ROLLBACK; +", "rdrfn", "sdrds"),
        ("+; SAVEPOINT a; +; BEGIN; +; ROLLBACK; RELEASE a", "sdsdrdd", "srrfnnn"),
        ("PRAGMA user_version = 1; DELETE FROM t RETURNING a; PRAGMA user_version", "ssd", "ssd"),
    ] {
        for parameters in ["", "transaction&exact", "pretty"] {
            check(&node, parameters, script, whole);
        }
        check(&node, "stop_at_error", script, stopping);
    }
    check(&node, "stop_at_error&exact", "+; INSERT INTO child VALUES(1); +", "sfn");
    check(&node, "stop_at_error", "+; BEGIN; +; INSERT INTO child VALUES(1); END; +", "srrrfn");
    // Other requests of this length let their statements share a commit.
    check(&node, "stop_at_error", &("+; ".repeat(100) + "!; +"), &("s".repeat(100) + "fn"));
}

#[test]
fn what_cannot_be_kept_is_refused() {
    let (node, _dir) = start(&[]);
    for (parameters, script, cause) in [
        ("stop_at_error&transaction", "+", "contradicts"),
        ("fates&keep_going", "+", "keep_going"),
        ("fates", "+; SELECT 1;SELECT 2", "one statement"),
    ] {
        let reply = send(&node, parameters, script);
        assert!(reply.status == 400 && reply.text().contains(cause), "{}", reply.text());
    }
    let reply = node.client().post("/db/execute?stop_at_error", r#"["DELETE FROM t"]"#).unwrap();
    assert!(reply.status == 400 && reply.text().contains("no URL parameter"), "{}", reply.text());
    assert!(node.rows("SELECT a FROM t").is_empty());
    check(&node, "transaction", "BEGIN; +; ROLLBACK; +", "drds");
}
