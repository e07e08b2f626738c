//! SQL loads under `-fk`.
//!
//! Prevents: a sound dump that is refused, an orphan that is accepted, and a lost cascade.

use crate::support::databases::load;
use crate::support::{Node, TempDir};
use serde_json::json;

/// A parent `p` with the row 1, and a child `c` with that parent and with the old orphan 9.
const FAMILY: &str =
    "PRAGMA foreign_keys=OFF; BEGIN; DROP TABLE IF EXISTS o; DROP TABLE IF EXISTS u;
    DROP TABLE IF EXISTS s; DROP TABLE IF EXISTS c; DROP TABLE IF EXISTS p;
    CREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(p REFERENCES p ON DELETE CASCADE);
    INSERT INTO p VALUES(1); INSERT INTO c VALUES(1), (9); COMMIT;";

/// Statements, a part of the error or nothing, and the rows of `c` afterwards.
const FAMILIES: [(&str, &str, &str); 16] = [
    // Python's `iterdump()`, and a dump whose parent key has an index of its own.
    (
        "BEGIN; CREATE TABLE o(u REFERENCES u); INSERT INTO o VALUES(1); CREATE TABLE u(id PRIMARY KEY); \
      INSERT INTO u VALUES(1); INSERT INTO c VALUES(1); COMMIT;",
        "",
        "1,9,1",
    ),
    (
        "CREATE TABLE u(k); CREATE TABLE o(k REFERENCES u(k)); INSERT INTO o VALUES(1); \
      INSERT INTO u VALUES(1); CREATE UNIQUE INDEX i ON u(k);",
        "",
        "1,9",
    ),
    // Cloudflare D1.
    (
        "PRAGMA defer_foreign_keys=TRUE; INSERT INTO c VALUES(2); INSERT INTO p VALUES(2);",
        "",
        "1,9,2",
    ),
    (
        "INSERT INTO c VALUES(1), (2); INSERT INTO p VALUES(2); VACUUM; INSERT INTO c VALUES(3); \
      INSERT INTO p VALUES(3); BEGIN; DELETE FROM p WHERE id = 1; COMMIT;",
        "",
        "9,2,3",
    ),
    ("BEGIN; INSERT INTO c VALUES(2); ROLLBACK; DELETE FROM p;", "", "9"),
    (
        "INSERT INTO c VALUES(2); INSERT INTO p VALUES(2); PRAGMA foreign_keys=OFF; DROP TABLE p;",
        "",
        "1,9,2",
    ),
    // What worked before.
    ("BEGIN; DELETE FROM p; COMMIT;", "", "9"),
    ("DROP TABLE p;", "DROP TABLE p would delete", "1,9"),
    ("PRAGMA foreign_keys=OFF; INSERT INTO c VALUES(2);", "", "1,9,2"),
    (
        "CREATE TABLE o(p REFERENCES p); INSERT INTO o VALUES(1); DELETE FROM p; INSERT INTO p VALUES(1);",
        "FOREIGN KEY constraint failed",
        "1,9",
    ),
    // Orphans.
    (
        "INSERT INTO c VALUES(1); INSERT INTO c VALUES(2); INSERT INTO c VALUES(3); INSERT INTO p VALUES(2);",
        "rows of c have no parent in p",
        "1,9",
    ),
    ("BEGIN; INSERT INTO c VALUES(9); COMMIT;", "no parent in p (line 3; nothing was kept)", "1,9"),
    ("CREATE TABLE o(u REFERENCES u); INSERT INTO o VALUES(1);", "o have no parent in u", "1,9"),
    (
        "CREATE TABLE o(a); INSERT INTO o VALUES(1); CREATE TABLE s(id PRIMARY KEY, boss REFERENCES s); \
      INSERT INTO s VALUES(1, 2); INSERT INTO s VALUES(2, 1); ALTER TABLE o ADD s REFERENCES s DEFAULT 7;",
        "o have no parent in s",
        "1,9",
    ),
    ("INSERT INTO c VALUES(2); INSERT INTO p VALUES(2); DROP TABLE p;", "c have no parent", "1,9"),
    (
        "INSERT INTO c VALUES(1); INSERT INTO nope VALUES(1);",
        "no such table: nope (line 2; nothing was kept)",
        "1,9",
    ),
];

/// Loads the SQL into a new `FAMILY`, and gives its error, or else the empty text.
fn error_of(node: &Node, sql: &str) -> String {
    assert!(!load(node, "", &[], FAMILY.as_bytes()).text().contains("error"));
    let reply = load(node, "", &[], sql.as_bytes()).json();
    assert!(reply["results"][0].is_object(), "{reply}");
    reply["results"][0]["error"].as_str().unwrap_or_default().to_owned()
}

fn check(node: &Node, (sql, error, children): (&str, &str, &str), separator: &str) {
    let found = error_of(node, &sql.replace("; ", separator));
    assert!(found.contains(error) && found.is_empty() == error.is_empty(), "{sql}: {found}");
    assert_eq!(node.rows("SELECT group_concat(p) FROM c"), [[json!(children)]], "{sql}");
}

#[test]
fn children_may_precede_their_parents_but_must_have_them() {
    let dir = TempDir::new("load-keys");
    let node = Node::start(&dir.path().join("data"), &["-fk"]);
    FAMILIES.into_iter().for_each(|case| check(&node, case, ";\n"));
    assert_eq!(error_of(&node, "INSERT INTO c VALUES(2)"), "FOREIGN KEY constraint failed");
    // So much SQL goes through the log in parts.
    let long = format!("; /* {} */\n", "x".repeat(1_500_000));
    [FAMILIES[3], FAMILIES[10]].into_iter().for_each(|case| check(&node, case, &long));
    // From the 64th on, statements share a commit.
    for before in [62, 63, 64, 65, 100] {
        let known = "INSERT INTO c VALUES(1);\n".repeat(before);
        let sql = format!("{known}INSERT INTO c VALUES(2);\n{known}INSERT INTO p VALUES(2);");
        assert_eq!(error_of(&node, &sql), "");
        assert_eq!(node.number("SELECT count(*) FROM c") as usize, 2 * before + 3);
    }
}
