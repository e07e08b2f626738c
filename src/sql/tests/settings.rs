//! PRAGMAs that may change the effect of statements are in force until the end of the request.
//! Otherwise they fail with a reason.

use super::*;

/// What migration tools send to change a table.
const MIGRATION: [&str; 6] = [
    "PRAGMA foreign_keys=OFF",
    "CREATE TABLE o2(id INTEGER PRIMARY KEY)",
    "INSERT INTO o2 SELECT * FROM o",
    "DROP TABLE o",
    "ALTER TABLE o2 RENAME TO o",
    "PRAGMA foreign_keys=ON",
];

fn parent_and_child(foreign_keys: bool) -> Node {
    let mut node = Node::with_foreign_keys(foreign_keys);
    node.execute(&[
        "CREATE TABLE o(id INTEGER PRIMARY KEY)",
        "CREATE TABLE p(o REFERENCES o(id) ON DELETE CASCADE)",
        "INSERT INTO o VALUES(1)",
        "INSERT INTO p VALUES(1)",
    ]);
    node
}

fn has_error(results: &[String]) -> bool {
    results.iter().any(|r| r.starts_with("error") || r.starts_with("request"))
}

#[test]
fn a_migration_with_foreign_keys_off_loses_no_rows() {
    for foreign_keys in [true, false] {
        let text = MIGRATION.join("; ");
        for action in
            [execute(&MIGRATION), request(&MIGRATION), execute(&[&text]), transaction(&MIGRATION)]
        {
            let mut node = parent_and_child(foreign_keys);
            let outcomes = node.apply(vec![
                execute(&["INSERT INTO o VALUES(2)"]),
                action.clone(),
                execute(&["SELECT 1"]),
            ]);
            assert!(!has_error(&show(&outcomes[1])), "{action:?}: {outcomes:?}");
            assert_eq!(node.integer("SELECT count(*) FROM p"), 1, "{action:?}");
            assert_eq!(node.integer("PRAGMA foreign_keys"), i64::from(foreign_keys));
            assert_eq!(has_error(&node.execute(&["INSERT INTO p VALUES(99)"])), foreign_keys);
        }
    }
}

#[test]
fn foreign_keys_are_set_from_the_pragma_to_the_end_of_the_request() {
    let mut node = parent_and_child(false);
    let error = "error: FOREIGN KEY constraint failed";
    let shown = node.execute(&[
        "INSERT INTO p VALUES(7)",
        "PRAGMA foreign_keys=ON",
        "INSERT INTO p VALUES(8)",
    ]);
    assert_eq!(shown, ["2/1", "2/1", error]);
    assert_eq!(
        show(&node.one(transaction(&["PRAGMA foreign_keys=1", "INSERT INTO p VALUES(8)"])))[1],
        error
    );
    assert_eq!(node.execute(&["INSERT INTO p VALUES(9)"]), ["3/1"]);
    let shown = show(&node.one(request(&[
        "PRAGMA foreign_keys = yes",
        "DELETE FROM o",
        "PRAGMA foreign_keys",
    ])));
    assert_eq!(shown[2], "foreign_keys: 1");
    assert_eq!(node.integer("SELECT group_concat(o) = '7,9' FROM p"), 1, "the deletion cascades");
}

#[test]
fn a_request_with_only_the_pragma_succeeds_only_if_it_changes_nothing() {
    for foreign_keys in [true, false] {
        let mut node = parent_and_child(foreign_keys);
        for (value, on) in
            [("ON", true), ("OFF", false), ("0x1", true), ("'false'", false), ("256", false)]
        {
            let shown = node.execute(&[&format!("PRAGMA foreign_keys = {value}")]);
            assert_eq!(has_error(&shown), on != foreign_keys, "{value}: {shown:?}");
            assert!(
                on == foreign_keys
                    || shown[0].contains(if on { " with -fk" } else { " with -fk=false" }),
                "it says what to do: {shown:?}"
            );
        }
    }
}

#[test]
fn foreign_keys_do_not_change_within_a_transaction() {
    let mut node = parent_and_child(true);
    let within = [&["BEGIN"], &MIGRATION[..5], &["COMMIT"]].concat();
    for action in
        [execute(&within), transaction(&[&["INSERT INTO o VALUES(5)"], &MIGRATION[..5]].concat())]
    {
        let shown = show(&node.one(action));
        assert!(shown.iter().any(|r| r.contains("before the transaction begins")), "{shown:?}");
        assert_eq!(node.integer("SELECT count(*) FROM p"), 1);
        assert_eq!(node.integer("SELECT count(*) FROM o"), 1);
    }
    let shown = node.execute(&[
        "BEGIN",
        "PRAGMA foreign_keys=ON",
        "DELETE FROM o",
        "PRAGMA foreign_keys=OFF",
        "COMMIT",
    ]);
    assert!(!has_error(&shown), "what changes nothing is no harm: {shown:?}");
    assert_eq!(node.integer("SELECT count(*) FROM p"), 0);
}

#[test]
fn other_settings_are_in_force_until_the_end_of_the_request_too() {
    let mut node = Node::new();
    node.execute(&[
        "CREATE TABLE t(a CHECK (a <> 'x'))",
        "CREATE TABLE r(n INTEGER PRIMARY KEY)",
        "CREATE TRIGGER rt AFTER INSERT ON r WHEN new.n < 5 BEGIN INSERT INTO r VALUES(new.n + 1); END",
        "CREATE VIEW v AS SELECT a FROM t",
    ]);
    let bad = "INSERT INTO t VALUES('x')";
    assert_eq!(node.execute(&["PRAGMA ignore_check_constraints = ON", bad])[1], "1/1");
    assert!(has_error(&node.execute(&[bad])));
    assert_eq!(
        node.execute(&["BEGIN; PRAGMA recursive_triggers(true); INSERT INTO r VALUES(1); COMMIT"]),
        ["1/1"]
    );
    assert_eq!(node.integer("SELECT count(*) FROM r"), 5);
    node.execute(&["DELETE FROM r", "INSERT INTO r VALUES(1)"]);
    assert_eq!(node.integer("SELECT count(*) FROM r"), 2);
    let rename = ["PRAGMA legacy_alter_table = ON", "ALTER TABLE t RENAME TO u"];
    assert!(!has_error(&node.execute(&rename)));
    assert_eq!(node.integer("SELECT sql LIKE '%FROM t' FROM sqlite_schema WHERE name = 'v'"), 1);
    let all = [
        "PRAGMA reverse_unordered_selects = 1",
        "PRAGMA automatic_index = 0",
        "PRAGMA trusted_schema = 0",
        "PRAGMA analysis_limit = 300",
        "SELECT group_concat(n) AS n FROM (SELECT n FROM r)",
        "PRAGMA analysis_limit",
        "INSERT INTO r VALUES(9)",
    ];
    assert_eq!(show(&node.one(request(&all)))[4..6], ["n: 2,1", "analysis_limit: 300"]);
    for (name, usual) in
        [("reverse_unordered_selects", 0), ("automatic_index", 1), ("analysis_limit", 0)]
    {
        assert_eq!(node.integer(&format!("PRAGMA {name}")), usual, "{name}");
        let shown = node.execute(&[&format!("PRAGMA {name} = {}", 1 - usual)]);
        assert!(shown[0].contains("together with the statements"), "{name}: {shown:?}");
        assert!(!has_error(&node.execute(&[&format!("PRAGMA {name} = {usual}")])), "{name}");
    }
}

#[test]
fn a_pragma_with_an_unusual_value_fails_with_a_reason() {
    let mut node = Node::new();
    for (usual, other) in [
        ("auto_vacuum = NONE", "auto_vacuum = FULL"),
        ("locking_mode = normal", "locking_mode = exclusive"),
        ("secure_delete = OFF", "secure_delete = FAST"),
        ("case_sensitive_like(0)", "case_sensitive_like(1)"),
        ("count_changes = 0", "count_changes = 1"),
        ("writable_schema = off", "writable_schema = on"),
        ("max_page_count", "max_page_count = 9"),
        ("schema_version", "schema_version = 9"),
    ] {
        assert_eq!(node.execute(&[&format!("PRAGMA {usual}")]), ["0/0"], "{usual}");
        let shown = node.execute(&[&format!("PRAGMA {other}")]);
        assert!(
            shown[0].starts_with("error: disallowed pragma: ") && shown[0].len() > 50,
            "{shown:?}"
        );
    }
}

#[test]
fn explain_does_not_execute_a_pragma() {
    let mut node = parent_and_child(true);
    let sql = [
        "EXPLAIN PRAGMA foreign_keys=OFF",
        "EXPLAIN BEGIN",
        "EXPLAIN SAVEPOINT x",
        "INSERT INTO p VALUES(9)",
    ];
    let shown = node.execute(&sql);
    assert_eq!(shown[3], "error: FOREIGN KEY constraint failed");
    assert!(!has_error(&shown[..3]), "{shown:?}");
}

#[test]
fn pragmas_cannot_change_how_later_entries_run() {
    let mut node = Node::new();
    node.execute(&["CREATE TABLE t(a TEXT CHECK (a <> 'x'))"]);
    let refused = [
        "PRAGMA main.wal_autocheckpoint = 1",
        "/**/PRAGMA journal_mode=DELETE",
        "PRAGMA \"main\".journal_mode=DELETE",
        "PRAGMA synchronous(0)",
        "PRAGMA wal_checkpoint",
        "INSERT INTO t SELECT file FROM pragma_database_list",
        "INSERT INTO t SELECT count(*) FROM pragma_data_version",
        "INSERT INTO t SELECT page_count FROM Pragma_Page_Count",
        "INSERT INTO t SELECT name FROM pragma_table_list",
        "INSERT INTO t SELECT name FROM pragma_module_list",
        "INSERT INTO t SELECT \"table\" FROM pragma_foreign_key_check",
        "INSERT INTO t SELECT * FROM pragma_compile_options",
    ];
    for sql in refused {
        assert!(node.execute(&[sql])[0].starts_with("error: disallowed pragma"), "{sql}");
    }
    for sql in ["PRAGMA cache_size = 1", "PRAGMA busy_timeout = 1", "PRAGMA encoding = 'UTF-8'"] {
        assert_eq!(node.execute(&[sql]), ["0/0"], "{sql}");
    }
    assert_eq!(node.integer("PRAGMA cache_size"), -4096);
    assert_eq!(node.execute(&["PRAGMA user_version = 7", "PRAGMA optimize"]), ["0/0", "0/0"]);
    assert_eq!(node.integer("PRAGMA user_version"), 7);
    assert_eq!(
        show(&node.one(request(&[
            "PRAGMA journal_mode",
            "SELECT name FROM pragma_table_info('t')",
            "DELETE FROM t"
        ]))),
        ["journal_mode: wal", "name: a", "0/0"]
    );
}
