//! Results that no cluster gives any more, and that the replay of an old log must still give.

use super::results::at_level;
use super::*;
use crate::testing::{request_of, show};
use ferrolite_base::command::{FeatureLevel, Reservation, RowidRange, Settings};

const TABLES: [&str; 3] =
    ["CREATE TABLE old(a)", "INSERT INTO old VALUES(1)", "CREATE TABLE new(a, b, c AS (1))"];
const COPY: &str = r#"INSERT INTO new(a, b) SELECT "a", "b" FROM old"#;

#[test]
fn at_level_6_a_copy_does_not_fill_a_column_with_its_own_name() {
    let mut db = at_level(FeatureLevel::SIXTH, &TABLES);
    for sql in [
        r#"INSERT INTO `new`("a", "b") SELECT "a", "b" FROM `old`;"#,
        r#"INSERT INTO new SELECT "a", "B" FROM old"#,
        r#"REPLACE INTO main.new AS n ([b], a) SELECT DISTINCT "b" AS "b", a * 2 FROM old"#,
        r#"INSERT INTO new(a, b) SELECT max(a, 2) * 3, coalesce("b", '') FROM old"#,
        r#"INSERT INTO new(a, b) SELECT 1, 2 UNION ALL SELECT a IS DISTINCT FROM 1, "b" FROM old"#,
        r#"INSERT INTO new(a, b) SELECT *, CAST("b" AS TEXT) FROM old"#,
        r#"WITH o AS (SELECT a FROM old) INSERT INTO new(a, b) SELECT "a", "b" FROM o"#,
    ] {
        let error = db.run(&[sql]).remove(0).to_lowercase();
        assert!(error.contains("no such column: b") && error.contains("own name"), "{sql}");
    }
    assert_eq!(db.node.integer("SELECT count(*) FROM new"), 0);
    for sql in [
        r#"INSERT INTO new("a") SELECT "a" FROM old"#,
        r#"INSERT INTO new(a, b) VALUES("a", "b")"#,
        r#"INSERT INTO new(a, b) SELECT '{"a":1}' ->> "a", "b" = a FROM old"#,
        r#"INSERT INTO new(a, b) SELECT max(iif(a = "a", 1, 2)), (SELECT 1 WHERE a <> "b") FROM old"#,
        r#"INSERT INTO new(a, b) SELECT "b", 'b' FROM old"#,
        r#"INSERT INTO new(b) SELECT a AS "b" FROM old WHERE a <> "b""#,
        r#"INSERT INTO new(a, b) SELECT "old"."a", "text" FROM old"#,
        r#"INSERT INTO new(b) SELECT 1 ON CONFLICT DO UPDATE SET b = "b" RETURNING "b""#,
        r#"UPDATE old SET a = "b""#,
        // Whether it is refused follows the schema, also for a statement that has run before.
        "ALTER TABLE old ADD b",
        COPY,
        "ALTER TABLE old DROP b",
    ] {
        assert!(matches!(db.apply(batch(&[sql])).steps[..], [Some(Ok(_))]), "{sql}");
    }
    assert!(db.run(&["BEGIN", COPY, "ROLLBACK"])[1].contains("own name"));
    let results = db.node.execute(&[COPY, "DROP TABLE old"]);
    assert!(results.len() == 2 && results.iter().all(|it| it.starts_with("error")), "{results:?}");
    assert_eq!(db.node.integer("SELECT count(*) FROM old"), 1);
}

#[test]
fn at_level_5_such_a_copy_runs() {
    let mut db = at_level(FeatureLevel::FIFTH, &TABLES);
    assert_eq!(db.run(&[COPY, "SELECT b FROM new"]), ["", "b"]);
}

#[test]
fn below_level_8_a_reset_of_the_counter_keeps_the_reserved_rowids() {
    for (level, next) in [(FeatureLevel::SEVENTH, 4), (FeatureLevel::EIGHTH, 1)] {
        let mut db = at_level(level, &["CREATE TABLE t(id INTEGER PRIMARY KEY AUTOINCREMENT)"]);
        let insert = "INSERT INTO t VALUES(NULL) RETURNING id";
        db.run(&[insert, "DELETE FROM t"]);
        let wanted = vec![RowidRange { table: "t".to_owned(), first: 2, count: 2 }];
        db.node.one(Action::Reserve(Reservation { wanted }));
        db.run(&["DELETE FROM sqlite_sequence"]);
        assert_eq!(db.run(&[insert]), [next.to_string()]);
    }
}

#[test]
fn below_level_8_a_child_in_a_load_needs_its_parent_at_once() {
    for (sql, error) in [
        (
            "BEGIN; CREATE TABLE o(u REFERENCES u); INSERT INTO o VALUES(1);
             CREATE TABLE u(id PRIMARY KEY); INSERT INTO u VALUES(1); COMMIT;",
            "no such table: main.u",
        ),
        (
            "CREATE TABLE u(k); CREATE TABLE o(k REFERENCES u(k)); INSERT INTO o VALUES(1);
             INSERT INTO u VALUES(1); CREATE UNIQUE INDEX i ON u(k);",
            "foreign key mismatch",
        ),
        (
            "CREATE TABLE u(id INTEGER PRIMARY KEY); CREATE TABLE o(u REFERENCES u);
             PRAGMA defer_foreign_keys=TRUE; INSERT INTO o VALUES(2); INSERT INTO u VALUES(2);",
            "FOREIGN KEY constraint failed",
        ),
    ] {
        let [old, new] = [FeatureLevel::SEVENTH, FeatureLevel::EIGHTH].map(|level| {
            let mut node = Node::new();
            node.one(Action::Configure(Settings::new(level, true)));
            show(&node.one(Action::Script(request_of(&[sql])))).concat()
        });
        assert!(old.contains(error) && !new.contains(':'), "{old} {new}");
    }
}
