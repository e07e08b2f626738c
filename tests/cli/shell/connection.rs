//! What a connection of SQLite keeps between statements holds in the shell, or the shell says so.

use crate::support::shell::Place;
use serde_json::json;

fn family(flags: &[&str]) -> Place {
    let place = Place::with_flags(flags);
    place.print(
        &[],
        "CREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(p REFERENCES p CHECK (p > 0));",
    );
    place
}

#[test]
fn foreign_keys_hold_for_every_later_write() {
    let place = family(&[]);
    place.write("on.sql", "PRAGMA foreign_keys = ON;");
    place.write("orphan.sql", "INSERT INTO c VALUES(9);");
    place.write("orphan.csv", "p\n9\n");
    for write in [
        "INSERT INTO c VALUES(9);",
        "BEGIN; INSERT INTO p VALUES(1); INSERT INTO c VALUES(9); COMMIT;",
        "BEGIN; INSERT INTO c VALUES(9) RETURNING p; ROLLBACK;",
        "PRAGMA defer_foreign_keys = ON; BEGIN; COMMIT;
         BEGIN; INSERT INTO c VALUES(9); INSERT INTO p VALUES(9); COMMIT;",
        "BEGIN; CREATE TEMP TABLE t AS SELECT 9; INSERT INTO c SELECT * FROM t; COMMIT;",
        "BEGIN; PRAGMA foreign_keys = OFF; INSERT INTO c VALUES(9); COMMIT;",
        ".read orphan.sql",
        ".import orphan.csv c",
    ] {
        let outcome = place.shell(&[], &format!(".read on.sql\n{write}\n"));
        assert!(outcome.errors.contains("FOREIGN KEY"), "{write}: {}", outcome.errors);
        assert!(place.node.rows("SELECT * FROM c").is_empty(), "{write}");
    }
    let mut terminal = place.talk(120);
    terminal.keys(
        "PRAGMA foreign_keys = ON; BEGIN; PRAGMA foreign_keys = OFF; INSERT INTO c VALUES(9);\r",
    );
    terminal.see("no effect within a transaction");
    terminal.see("FOREIGN KEY");
}

#[test]
fn pragmas_give_the_results_of_sqlite() {
    let place = family(&["-fk"]);
    for (script, expected) in [
        ("PRAGMA foreign_keys = OFF; INSERT INTO c VALUES(9); PRAGMA foreign_keys;", "foreign_keys 0"),
        ("PRAGMA foreign_keys = OFF; BEGIN; PRAGMA foreign_keys; COMMIT;", "foreign_keys 0"),
        ("PRAGMA foreign_keys = OFF; PRAGMA user_version = 3; VACUUM; PRAGMA user_version;", "user_version 3"),
        ("PRAGMA defer_foreign_keys = ON; BEGIN; INSERT INTO c VALUES(1); INSERT INTO p VALUES(1), (-1);
          COMMIT; PRAGMA defer_foreign_keys;", "defer_foreign_keys 0"),
        ("PRAGMA reverse_unordered_selects = 1; SELECT * FROM p;", "id 1 -1"),
        ("BEGIN; PRAGMA ignore_check_constraints = 1; COMMIT; INSERT INTO c VALUES(-1) RETURNING p;", "p -1"),
        ("BEGIN; PRAGMA recursive_triggers = 1; ROLLBACK; PRAGMA recursive_triggers;", "recursive_triggers 1"),
        ("PRAGMA analysis_limit = 400; PRAGMA optimize; PRAGMA analysis_limit;", "analysis_limit 400"),
    ] {
        let outcome = place.shell(&["-csv"], script);
        let printed = outcome.out.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!((&*printed, &*outcome.errors), (expected, ""), "{script}");
    }
    let reply = place.node.client().post("/db/transactions?pragma=cache_size:1", "");
    assert_eq!(reply.expect("an answer").status, 400);
}

#[test]
fn what_does_not_last_is_an_error() {
    let place = family(&[]);
    place.write("rows.csv", "1\n");
    for (script, report) in [
        ("DELETE FROM p; BEGIN; SELECT total_changes(); COMMIT;", "total_changes() cannot see"),
        (".import rows.csv p\nSELECT changes();", "changes() cannot see"),
        ("CREATE TEMP TABLE t(x);", "create and use it between BEGIN and COMMIT"),
        ("SAVEPOINT a;", "transaction"),
    ] {
        let outcome = place.shell(&[], script);
        assert!(
            outcome.status == 1 && outcome.errors.contains(report),
            "{script}: {}",
            outcome.errors
        );
    }
}

#[test]
fn the_counters_carry_over_as_in_sqlite() {
    let steps = [
        "INSERT INTO p VALUES(5), (7);",
        "INSERT INTO c VALUES(last_insert_rowid());",
        "UPDATE p SET id = id + 10;",
        "CREATE TABLE w(a PRIMARY KEY) WITHOUT ROWID; CREATE VIEW v AS SELECT changes();",
        "INSERT OR IGNORE INTO p VALUES(15);",
        "INSERT INTO p VALUES(20), (21), (22) RETURNING 0;",
        "INSERT INTO p VALUES(20) ON CONFLICT DO UPDATE SET id = 20;",
        "BEGIN; INSERT INTO w VALUES(1); INSERT INTO c VALUES(last_insert_rowid()); COMMIT;",
        "BEGIN; INSERT INTO p VALUES(30), (31); COMMIT;",
        "BEGIN; INSERT INTO p VALUES(40); ROLLBACK;",
        "BEGIN; DELETE FROM p WHERE id < last_insert_rowid(); ROLLBACK;",
        "DELETE FROM p WHERE id < 21 RETURNING 0;",
    ];
    let query = "SELECT 'is ' || last_insert_rowid() || ' ' || changes();";
    let stock = rusqlite::Connection::open_in_memory().expect("memory");
    stock
        .execute_batch("CREATE TABLE p(id INTEGER PRIMARY KEY); CREATE TABLE c(p)")
        .expect("tables");
    let expected = steps.map(|step| {
        for sql in step.split_inclusive(';') {
            let mut statement = stock.prepare(sql).expect(sql);
            assert!(statement.query_map([], |_| Ok(())).expect(sql).all(|row| row.is_ok()));
        }
        stock.query_row(query, [], |row| row.get::<_, String>(0)).expect("a row")
    });
    let place = family(&["-fk"]);
    let script = format!("PRAGMA foreign_keys = OFF; {}{query}", steps.join(query));
    let out = place.print(&["-list"], &script);
    assert_eq!(Vec::from_iter(out.lines().filter(|it| it.starts_with("is"))), expected);
    assert_eq!(json!(place.node.rows("SELECT * FROM c")), json!([[7], [22]]));
}

#[test]
fn a_table_may_have_the_name_of_a_counter() {
    let place = family(&[]);
    place.print(
        &[],
        "INSERT INTO p VALUES(1); CREATE TABLE changes(a); INSERT INTO changes(a) VALUES(7);",
    );
    assert_eq!(place.node.number("SELECT a FROM changes"), 7);
}

#[test]
fn an_insert_may_return_its_own_rowid() {
    let place = family(&[]);
    let own = "RETURNING last_insert_rowid();";
    let script = format!(
        "INSERT INTO p VALUES(1); INSERT INTO p VALUES(2) {own} REPLACE INTO p VALUES(3) {own}
         WITH n AS (SELECT 4) INSERT INTO p SELECT * FROM n {own}
         BEGIN; INSERT INTO p VALUES(5) {own} COMMIT;"
    );
    let outcome = place.shell(&["-list"], &script);
    assert_eq!((&*outcome.out, &*outcome.errors), ("2\n3\n4\n5\n", ""));
}
