//! What has been compiled stays for as long as it is right.

use super::*;
use ferrolite_base::command::{FeatureLevel, Settings};

fn at_level(level: FeatureLevel) -> Db {
    let mut db = Db::new(&SCHEMA);
    db.node.one(Action::Configure(Settings::new(level, false)));
    db
}

/// How many statements the applier prepares for `work`. `None`: all of its statements expire.
fn compilations(db: &mut Db, work: impl FnOnce(&mut Db)) -> Option<usize> {
    let witness = db.node.writer.connection().prepare_internal("DELETE FROM log").unwrap();
    let before = db.node.writer.connection().prepared.get();
    work(db);
    (!witness.is_expired()).then(|| db.node.writer.connection().prepared.get() - before)
}

#[test]
fn hundreds_of_writes_stay_compiled_while_foreign_keys_go_on_and_off() {
    let mut db = at_level(FeatureLevel::SEVENTH);
    let round = |db: &mut Db| {
        for sql in (100..400).map(|id| format!("INSERT INTO child(parent) VALUES({id})")) {
            assert!(db.node.execute(&[&sql])[0].ends_with("/1"));
            assert!(db.run(&[&sql])[0].contains("FOREIGN KEY"));
        }
    };
    round(&mut db);
    round(&mut db);
    assert_eq!(compilations(&mut db, round), Some(0));
    let orphan = "INSERT INTO child(parent) VALUES(100)";
    assert_eq!(db.run(&["PRAGMA foreign_keys = OFF", orphan])[1], "");
    assert!(db.node.execute(&["PRAGMA foreign_keys = ON", orphan])[1].contains("FOREIGN KEY"));
}

#[test]
fn ddl_that_changes_nothing_does_not_reload_the_schema_from_level_7() {
    let script = [
        "CREATE TABLE IF NOT EXISTS a(x UNIQUE REFERENCES parent CHECK (x > 0))",
        "CREATE TABLE IF NOT EXISTS b AS SELECT * FROM parent",
        "CREATE VIRTUAL TABLE IF NOT EXISTS c USING fts5(x)",
        "CREATE UNIQUE INDEX IF NOT EXISTS d ON parent(n)",
        "CREATE VIEW IF NOT EXISTS e AS SELECT 1",
        "CREATE TRIGGER IF NOT EXISTS f AFTER INSERT ON a BEGIN DELETE FROM b; END",
        "DROP TRIGGER IF EXISTS f",
        "DROP VIEW IF EXISTS e",
        "DROP INDEX IF EXISTS d",
        "DROP TABLE IF EXISTS c",
    ];
    for (level, reloads) in [(FeatureLevel::SIXTH, true), (FeatureLevel::SEVENTH, false)] {
        let mut db = at_level(level);
        db.run(&["ANALYZE"]);
        for sql in script {
            assert_eq!(compilations(&mut db, |db| assert_eq!(db.run(&[sql, sql]), ["", ""])), None);
            let again = compilations(&mut db, |db| {
                assert!(!db.node.execute(&[sql])[0].starts_with("error"));
                let mut open = db.begin();
                open.run(sql).unwrap();
                assert_eq!(open.overlay.has_changed_schema, reloads, "{sql}");
                assert_eq!(db.run(&["BEGIN", sql, "COMMIT"]), ["", "", ""]);
            });
            assert_eq!(again.is_none(), reloads, "{sql}");
        }
        let tainted = ["BEGIN", "EXPLAIN CREATE INDEX g ON parent(n)", script[0], "COMMIT"];
        assert_eq!(compilations(&mut db, |db| drop(db.node.execute(&tainted))), None);
    }
}

#[test]
fn a_backfill_after_ddl_without_effect_is_a_migration() {
    let db = at_level(FeatureLevel::SEVENTH);
    for ddl in ["CREATE TABLE IF NOT EXISTS parent(n)", "/* again */ DROP TABLE IF EXISTS old"] {
        let mut open = db.begin();
        let backfill = "UPDATE parent SET n = 1";
        for (sql, is_migration) in [(backfill, false), (ddl, true), (backfill, true)] {
            open.run(sql).unwrap();
            assert_eq!(open.overlay.is_migration, is_migration, "{sql}");
        }
    }
}
