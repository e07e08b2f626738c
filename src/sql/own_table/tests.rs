//! Clients' writes that read the catalogue find the same in it as in stock SQLite.

use crate::tests::{Node, Scratch, request, show, transaction};
use ferrolite_base::command::{Action, Request};
use ferrolite_sqlite::{Access, Connection};

/// All rows of a table, in the order in which SQLite returns them.
fn rows(connection: &Connection, table: &str) -> Vec<String> {
    let columns =
        connection.query_texts(&format!("SELECT name FROM pragma_table_info('{table}')")).unwrap();
    let list = columns
        .iter()
        .map(|name| format!("quote(\"{name}\")"))
        .collect::<Vec<_>>()
        .join(" || ' ' || ");
    connection.query_texts(&format!("SELECT {list} FROM {table} ORDER BY rowid")).unwrap()
}

/// Statements whose effects depend on the catalogue. They store what they find in the table `seen`.
const WRITES: [&str; 17] = [
    "CREATE TABLE seen(a, b, c, d)",
    "INSERT INTO seen SELECT rowid, type, name, sql FROM sqlite_master",
    "CREATE TABLE t(x INTEGER PRIMARY KEY AUTOINCREMENT, y UNIQUE)",
    "INSERT INTO t(y) VALUES(1), (2), (3)",
    "INSERT INTO seen(a, b) SELECT count(*), changes() FROM sqlite_schema",
    "INSERT INTO seen(a, b, c) VALUES(changes(), total_changes(), last_insert_rowid())",
    "CREATE TABLE copy AS SELECT rowid AS r, name, tbl_name FROM main.sqlite_master",
    "CREATE VIEW names AS SELECT group_concat(name) AS n FROM (SELECT name FROM sqlite_schema ORDER BY rowid)",
    "CREATE TRIGGER g AFTER INSERT ON t BEGIN INSERT INTO seen(a, b) SELECT changes(), n FROM names; END",
    "INSERT INTO t(y) VALUES(7), (8)",
    "UPDATE t SET y = -y WHERE x > (SELECT count(*) FROM sqlite_master WHERE name LIKE 'sqlite_f%')",
    "INSERT INTO seen(a, b) VALUES(changes(), total_changes())",
    "DELETE FROM t WHERE y = (SELECT count(*) + 100 FROM sqlite_master)",
    "INSERT INTO seen(a, b) VALUES(changes(), total_changes())",
    "ALTER TABLE t ADD COLUMN z DEFAULT 5",
    "DROP TABLE copy",
    "INSERT INTO seen SELECT rowid, type, name, sql FROM sqlite_master",
];

fn stock(scratch: &Scratch, sql: &[&str]) -> Connection {
    let connection =
        Connection::open(&scratch.dir().join("stock.sqlite"), Access::ReadWrite, None).unwrap();
    sql.iter().for_each(|sql| connection.execute(sql).unwrap());
    connection
}

fn compare(node: &Node, stock: &Connection) {
    for table in ["seen", "t"] {
        assert_eq!(rows(node.writer.connection(), table), rows(stock, table), "{table}");
    }
    assert_eq!(node.writer.connection().query_texts("PRAGMA integrity_check").unwrap(), ["ok"]);
    let first = "SELECT name FROM sqlite_schema ORDER BY rowid LIMIT 1";
    assert_eq!(node.writer.connection().query_texts(first).unwrap(), ["sqlite_ferrolite"]);
}

#[test]
fn a_write_reads_the_same_catalogue_as_in_sqlite() {
    // If each statement runs alone, `changes()` starts again at 0 for each of them.
    let separate = WRITES.map(|sql| sql.replace(" changes()", " 0").replace("(changes()", "(0"));
    let separate = separate.each_ref().map(String::as_str);
    for action in [
        crate::tests::execute(&separate),
        request(&separate),
        transaction(&separate),
        transaction(&WRITES),
    ] {
        let mut node = Node::new();
        let (Action::Execute(sent) | Action::Request(sent)) = &action else { unreachable!() };
        let sql: Vec<_> = sent.statements.iter().map(|statement| &*statement.sql).collect();
        let stock = stock(&node.scratch, &sql);
        for shown in show(&node.one(action)) {
            assert!(!shown.contains("error"), "{shown}");
        }
        compare(&node, &stock);
        // This connection still knows our own table, and so does the next one.
        let mut node = node.restart();
        node.execute(&["INSERT INTO seen(a) SELECT name FROM sqlite_master"]);
        stock.execute("INSERT INTO seen(a) SELECT name FROM sqlite_master").unwrap();
        compare(&node, &stock);
    }
}

#[test]
fn a_vacuum_gives_the_catalogue_the_same_rowids_as_in_sqlite() {
    let mut node = Node::new();
    let sql = [
        "CREATE TABLE a(x)",
        "CREATE TABLE seen(a, b, c, d)",
        "CREATE TABLE t(x UNIQUE)",
        "DROP TABLE a",
        "VACUUM",
        "CREATE VIEW v AS SELECT 1",
        "INSERT INTO seen SELECT rowid, type, name, sql FROM sqlite_master",
    ];
    let stock = stock(&node.scratch, &sql);
    node.execute(&sql);
    compare(&node, &stock);
    node.one(Action::Vacuum);
    stock.execute("VACUUM").unwrap();
    let read = "INSERT INTO seen(a, b) SELECT rowid, name FROM sqlite_master";
    stock.execute(read).unwrap();
    node.execute(&[read]);
    compare(&node, &stock);
}

#[test]
fn our_table_is_moved_to_its_position_when_a_database_is_opened() {
    let sql = ["CREATE TABLE seen(a, b, c, d)", "CREATE TABLE t(x)"];
    let mut node = Node::new();
    node.execute(&sql);
    let stock = stock(&node.scratch, &sql);
    let Node { writer, scratch, .. } = node;
    drop(writer);
    let outside = Connection::open(&scratch.file(), Access::ReadWrite, None).unwrap();
    outside
        .execute("PRAGMA writable_schema = ON; UPDATE sqlite_schema SET rowid = rowid + 10; UPDATE sqlite_schema SET rowid = rowid - 9")
        .unwrap();
    drop(outside);
    let mut node = Node::in_scratch(scratch);
    let read = "INSERT INTO seen SELECT rowid, type, name, sql FROM sqlite_master";
    node.execute(&[read]);
    stock.execute(read).unwrap();
    compare(&node, &stock);
}

#[test]
fn our_table_stays_in_the_catalogue_after_a_failed_statement() {
    let mut node = Node::new();
    node.execute(&["CREATE TABLE seen(a UNIQUE, b, c, d)", "CREATE TABLE t(x)"]);
    let twice = "INTO seen(a) SELECT 1 FROM sqlite_master";
    for mode in [request as fn(&[&str]) -> Action, transaction] {
        for how in ["INSERT", "INSERT OR FAIL", "INSERT OR ROLLBACK", "INSERT OR ABORT"] {
            let shown = show(
                &node.one(mode(&[&format!("{how} {twice}"), "SELECT count(*) FROM sqlite_master"])),
            );
            assert!(shown[0].contains("UNIQUE constraint failed"), "{how}: {shown:?}");
            node.execute(&["DELETE FROM seen"]);
        }
    }
    let before = node.writer.applied().id;
    let request = Request {
        transaction: true,
        ..crate::tests::request_of(&["SELECT name FROM sqlite_master; SELECT abs(name)"])
    };
    node.one(Action::Request(request));
    assert!(node.writer.applied().id > before);
    let node = node.restart();
    assert_eq!(
        node.integer(
            "SELECT count(*) FROM sqlite_schema WHERE name = 'sqlite_ferrolite' AND rowid = 0"
        ),
        1
    );
}

#[test]
fn a_request_that_also_writes_reads_a_catalogue_without_our_table() {
    let mut node = Node::new();
    let read = [
        "CREATE TABLE t(x)",
        "SELECT name FROM sqlite_master",
        "SELECT count(*) FROM main.sqlite_schema",
    ];
    let shown = show(&node.one(request(&read)));
    assert_eq!(shown[1..], ["name: t", "count(*): 1"].map(str::to_owned), "{shown:?}");
    let shown = show(&node.one(request(&[
        "CREATE TABLE u(x)",
        "PRAGMA table_list",
        "PRAGMA table_info(sqlite_ferrolite)",
    ])));
    assert!(shown[1].contains("sqlite_schema") && !shown[1].contains("ferrolite"), "{shown:?}");
    assert!(!shown[2].contains("value"), "{shown:?}");
}
