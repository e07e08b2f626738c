//! Foreign keys on every route: rebuilds of a parent, and a cluster without a choice of `-fk`.
//!
//! Prevents: child rows that a rebuild deletes, and orphans or cascades that nobody has chosen.

use crate::support::databases::load;
use crate::support::{Node, TempDir};
use serde_json::{Value, json};

const FAMILY: &str = r#"["CREATE TABLE p(id INTEGER PRIMARY KEY)", "INSERT INTO p VALUES(1), (2)",
    "CREATE TABLE c(p REFERENCES p ON DELETE CASCADE)", "INSERT INTO c VALUES(1), (2)"]"#;
const REBUILD: [&str; 4] = [
    "CREATE TABLE copy(id INTEGER PRIMARY KEY)",
    "INSERT INTO copy SELECT id FROM p",
    "DROP TABLE p",
    "ALTER TABLE copy RENAME TO p",
];
const ROUTES: [&str; 6] = [
    "/db/execute",
    "/db/execute?transaction",
    "/db/execute?queue&wait",
    "/db/request",
    "/db/load",
    "/db/transactions",
];

/// Sends the statements as one transaction, and gives the last response.
fn send(node: &Node, route: &str, statements: &[&str]) -> String {
    let post = |path: &str, body: &str| node.client().post(path, body).expect("an answer");
    if route == "/db/load" {
        let reply = load(node, "", &[], statements.join(";\n").as_bytes());
        assert_eq!(reply.status, if reply.text().contains("error") { 400 } else { 200 });
        return reply.text();
    }
    let reply = post(route, &json!(statements).to_string());
    let Value::String(id) = &reply.json()["transaction"] else { return reply.text() };
    let end = if reply.text().contains("error") { "rollback" } else { "commit" };
    reply.text() + &post(&format!("{route}/{id}/{end}"), "").text()
}

#[test]
fn a_rebuild_keeps_the_children_on_every_route() {
    for flags in [&["-fk"][..], &[]] {
        let dir = TempDir::new("rebuild");
        let node = Node::start(&dir.path().join("data"), flags);
        node.execute(FAMILY);
        let recipe = [
            &["PRAGMA foreign_keys=OFF", "BEGIN"][..],
            &REBUILD,
            &["COMMIT", "PRAGMA foreign_keys=ON"],
        ];
        for route in ROUTES {
            let response = send(&node, route, &REBUILD);
            assert!(!response.contains("error"), "{route}: {response}");
            let response = send(&node, route, &REBUILD[..3]);
            assert!(response.contains("rows of c have no parent in p"), "{route}: {response}");
            if route != "/db/transactions" {
                let response = send(&node, route, &recipe.concat());
                assert!(!response.contains("error"), "{route}: {response}");
            }
            assert_eq!(node.number("SELECT count(*) FROM c JOIN p ON p = id"), 2, "{route}");
        }
    }
}

#[test]
fn a_new_cluster_asks_on_every_route_but_those_of_drivers() {
    let dir = TempDir::new("asks");
    let data = dir.path().join("data");
    let mut node = Node::start(&data, &[]);
    node.execute(FAMILY);
    for route in ROUTES {
        for sql in ["DELETE FROM p", "REPLACE INTO p VALUES(1)", "INSERT INTO c VALUES(9)"] {
            let response = send(&node, route, &["INSERT INTO p VALUES(3)", sql]);
            assert!(response.contains("-fk to") && response.contains("-fk=false"), "{response}");
            assert_eq!(node.number("SELECT count(*) FROM p, c"), 4, "{route} {sql}");
        }
    }
    let delete = json!({"stmt": {"sql": "DELETE FROM p WHERE id = 1"}}).to_string();
    assert_eq!(node.client().post("/v1/execute", &delete).expect("an answer").status, 200);
    assert_eq!(node.rows("SELECT p FROM c"), [[json!(2)]]);
    node.terminate();
    let node = Node::start(&data, &["-fk=false"]);
    node.execute(r#"["DELETE FROM p"]"#);
    assert_eq!(node.rows("SELECT p FROM c"), [[json!(2)]]);
}

#[test]
fn a_load_that_fails_or_is_empty_has_an_error_status() {
    let dir = TempDir::new("failed-load");
    let node = Node::start(&dir.path().join("data"), &[]);
    // So much SQL goes through the log in parts.
    for padding in [String::new(), format!("/* {} */", "x".repeat(4_200_000))] {
        node.execute(r#"["CREATE TABLE IF NOT EXISTS t(v)", "INSERT INTO t VALUES('old')"]"#);
        let sql = format!(
            "DROP TABLE t;\nCREATE TABLE t(v NOT NULL);{padding}\nINSERT INTO t VALUES(NULL);"
        );
        for (sql, error) in [(&sql, "nothing was kept"), (&padding, "nothing was loaded")] {
            let reply = load(&node, "", &[], sql.as_bytes());
            let text = reply.json()["results"][0]["error"].to_string();
            assert!(reply.status == 400 && text.contains(error), "{}", reply.text());
        }
        assert_eq!(node.number("SELECT count(*) > 0 FROM t"), 1);
    }
}

#[test]
fn statements_after_a_dump_can_use_its_virtual_tables() {
    let dir = TempDir::new("dump-and-more");
    let node = Node::start(&dir.path().join("data"), &[]);
    node.execute(r#"["CREATE VIRTUAL TABLE f USING fts5(a)", "INSERT INTO f VALUES('one')"]"#);
    let dump = node.client().get("/db/backup?fmt=sql").expect("an answer").text();
    let sql = format!("DROP TABLE f;\n{dump}INSERT INTO f VALUES('two');\n");
    for (more, status, rows) in [("DELETE FROM f_data;", 400, 1), ("", 200, 2)] {
        let reply = load(&node, "", &[], format!("{sql}{more}").as_bytes());
        assert_eq!(reply.status, status, "{}", reply.text());
        assert_eq!(node.number("SELECT count(*) FROM f('one OR two')"), rows);
    }
    node.execute(r#"["INSERT INTO f(f) VALUES('integrity-check')"]"#);
}
