//! Counters, temporary objects and reused overlays, mostly as feature level 4 has them.

use super::*;
use ferrolite_base::command::{FeatureLevel, Settings};

pub(super) fn at_level(level: FeatureLevel, schema: &[&str]) -> Db {
    let mut db = Db::new(schema);
    db.node.one(Action::Configure(Settings::new(level, false)));
    db
}

const INDEXED: [&str; 6] = [
    "CREATE TABLE t(id INTEGER PRIMARY KEY, a UNIQUE)",
    "CREATE TABLE log(what)",
    "CREATE INDEX by_what ON log(what)",
    "CREATE VIRTUAL TABLE words USING fts5(text)",
    "CREATE TRIGGER noted AFTER UPDATE ON t BEGIN INSERT INTO words VALUES (new.a); END",
    "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c')",
];
const COUNTERS: &str = "SELECT changes(), last_insert_rowid()";

/// The result of the last step: in a transaction, and in a batch without one.
fn last_results(level: FeatureLevel, script: &[&str]) -> [String; 2] {
    let mut db = at_level(level, &INDEXED);
    let mut open = db.begin();
    let observed = script.iter().map(|sql| open.ask(sql)).collect();
    [observed, db.run(script)].map(|mut results: Vec<_>| results.pop().unwrap())
}

#[test]
fn counters_are_those_of_the_last_write_from_level_4_on() {
    let (update, insert) = ("UPDATE t SET a = a || 'x'", "INSERT INTO log VALUES (1), (2)");
    let copy = "INSERT INTO log VALUES (changes()) RETURNING what";
    for (script, third, fourth) in [
        (&[update, COUNTERS][..], "1 0", "3 0"),
        (&[update, copy], "1", "3"),
        (&[insert, "INSERT INTO t VALUES (7, 'd'), (8, 'a')", COUNTERS], "2 2", "0 7"),
        (&[insert, "INSERT OR FAIL INTO t VALUES (7, 'd'), (8, 'a')", COUNTERS], "2 2", "1 7"),
        (&[insert, "INSERT INTO missing VALUES (1)", COUNTERS], "2 2", "2 2"),
    ] {
        assert_eq!(last_results(FeatureLevel::THIRD, script)[0], third, "{script:?}");
        assert_eq!(last_results(FeatureLevel::FOURTH, script), [fourth; 2], "{script:?}");
    }
}

#[test]
fn changes_stays_the_same_for_each_row_of_a_statement_with_triggers() {
    let mut db = at_level(FeatureLevel::FOURTH, &INDEXED);
    let trigger =
        "CREATE TRIGGER copy AFTER UPDATE ON log BEGIN DELETE FROM t WHERE id = new.rowid; END";
    let state = db.apply(batch(&[trigger, "INSERT INTO log VALUES (0), (0), (0)"])).state;
    db.node.execute(&["UPDATE t SET a = id WHERE id = 1"]);
    db.apply(Batch { state, ..batch(&["UPDATE log SET what = changes()"]) });
    assert_eq!(db.run(&["SELECT * FROM log"]), ["3 3 3"]);
}

#[test]
fn the_error_of_one_savepoint_too_many_keeps_its_text_at_level_4() {
    let script = [&["BEGIN"][..], &["SAVEPOINT s"; 256], &["ROLLBACK"]].concat();
    for (level, text) in [
        (FeatureLevel::FOURTH, "more than 256 savepoints are open"),
        (FeatureLevel::FIFTH, "too many savepoints: the limit is 256, and BEGIN counts as one"),
        (FeatureLevel::SEVENTH, "too many savepoints"),
    ] {
        let results = at_level(level, &INDEXED).run(&script);
        assert!(!results[255].contains("savepoints") && results[256].contains(text), "{results:?}");
    }
}

#[test]
fn a_statement_that_fails_in_autocommit_leaves_no_rows() {
    let script = ["INSERT OR REPLACE INTO t VALUES (7, 'd'), ('x', 'e')", "SELECT count(*) FROM t"];
    assert_eq!(at_level(FeatureLevel::FOURTH, &INDEXED).run(&script)[1], "3");
}

#[test]
fn too_large_a_result_undoes_only_its_statement() {
    let db = at_level(FeatureLevel::FOURTH, &INDEXED);
    let mut open = db.begin();
    open.run("INSERT INTO words VALUES ('kept')").unwrap();
    let large = "INSERT INTO log VALUES (1), (2), (3) RETURNING zeroblob(6000000)";
    assert_eq!(open.run(large).unwrap_err().code, Code::TOO_LARGE);
    let left = "SELECT changes(), (SELECT count(*) FROM log), count(*) FROM words('kept')";
    assert_eq!(open.ask(left), "0 0 1");
}

#[test]
fn writes_give_the_same_results_without_the_reads_between_them() {
    const READS: [&str; 10] = [
        "SELECT * FROM words('word')",
        "SELECT count(*) FROM terms",
        "SELECT * FROM tokens('word')",
        "SELECT * FROM old WHERE old MATCH 'word'",
        "SELECT * FROM sqlite_master",
        "SELECT changes(), missing",
        "PRAGMA integrity_check",
        "PRAGMA journal_mode",
        "EXPLAIN PRAGMA optimize(0xffff0002)",
        "EXPLAIN CREATE INDEX by_id ON t(id)",
    ];
    const WRITES: [&str; 9] = [
        "INSERT INTO words VALUES ('word #')",
        "INSERT INTO tokens VALUES ('word #')",
        "INSERT INTO old VALUES ('word #')",
        "DELETE FROM words WHERE rowid = #",
        "UPDATE t SET a = a || '#'",
        "INSERT INTO t VALUES (1#, #), (#, 0)",
        "SAVEPOINT s",
        "ROLLBACK TO s",
        "INSERT INTO words VALUES (changes() || ' ' || total_changes())",
    ];
    let seen = "INSERT INTO log SELECT printf('%d %d %d %d %d %d', changes(), total_changes(),
        last_insert_rowid(), (SELECT count(*) FROM words_data), (SELECT count(*) FROM old_segdir),
        (SELECT count(*) FROM sqlite_master)) RETURNING what";
    for more in [
        "CREATE VIRTUAL TABLE old2 USING fts3(text)",
        "CREATE VIRTUAL TABLE terms USING fts5vocab(words, row)",
        "CREATE VIRTUAL TABLE tokens USING fts5(text, tokendata=1)",
    ] {
        let schema = [&INDEXED[..], &[more, "CREATE VIRTUAL TABLE old USING fts4(text)"]].concat();
        let db = at_level(FeatureLevel::FOURTH, &schema);
        let mut random = Random::for_statement(1, 0, 0);
        for _ in 0..30 {
            let (mut with, mut without) = (db.begin(), db.begin());
            let writes = script(&mut random, &WRITES);
            for sql in writes.iter().map(String::as_str).chain([seen]) {
                script(&mut random, &READS).iter().for_each(|read| drop(with.run(read)));
                assert_eq!(with.run(sql), without.run(sql), "{:#?}", with.entry.steps);
            }
        }
    }
}

#[test]
fn replicas_agree_on_counters_however_they_apply_the_log() {
    let more = [
        "INSERT INTO log VALUES (printf('%d %d %d', changes(), total_changes(), last_insert_rowid()))",
        "UPDATE parent SET n = changes()",
        "INSERT OR REPLACE INTO parent(id) VALUES (1#), ('x')",
        "CREATE TEMP TABLE log(what)",
        "COMMIT",
    ];
    let choices = [&STATEMENTS[..], &more, &more, &more].concat();
    let mut random = Random::for_statement(4, 0, 0);
    let mut db = at_level(FeatureLevel::FOURTH, &SCHEMA);
    let mut replica = at_level(FeatureLevel::FOURTH, &SCHEMA).node;
    for _ in 0..30 {
        let (mut entries, mut results, mut state) = (Vec::new(), Vec::new(), state());
        for _ in 0..5 {
            let script = script(&mut random, &choices);
            let steps: Vec<_> = script.iter().map(String::as_str).collect();
            let entry = Batch { state, ..batch(&steps) };
            let result = db.apply(entry.clone());
            state = result.state;
            entries.push(Action::Batch(entry));
            results.push(result);
        }
        replica = replica.restart();
        assert_eq!(replica.apply(entries).into_iter().map(result_of).collect::<Vec<_>>(), results);
    }
    let hash_of = |node: &Node| hash::of_connection(node.writer.connection()).unwrap();
    assert_eq!(hash_of(&replica), hash_of(&db.node));
}

#[test]
fn a_write_that_looks_like_a_read_is_refused() {
    let db = at_level(FeatureLevel::FOURTH, &INDEXED);
    let mut open = db.begin();
    // For SQLite, a parameter's name may end with anything in parentheses.
    let sql = "WITH a AS (SELECT $b(()) DELETE FROM t";
    let parameters = vec![Parameter { name: None, value: Value::Null }];
    let result = open.overlay.run(&Statement { parameters, ..statement(sql) }).unwrap();
    assert!(show(&result).ends_with("is not supported"), "{result:?}");
    assert_eq!(open.ask("SELECT count(*) FROM t"), "3");
}

#[test]
fn a_reused_overlay_sees_virtual_tables_as_they_are_now() {
    let mut db = Db::new(&[
        "CREATE VIRTUAL TABLE words USING fts5(text)",
        "CREATE VIRTUAL TABLE bare USING fts5(text, content='', columnsize=0)",
        "CREATE VIRTUAL TABLE old USING fts4(text)",
        "CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)",
    ]);
    let count = "SELECT (SELECT count(*) FROM words('word')), (SELECT count(*) FROM bare('word')),
        (SELECT count(*) FROM old WHERE old MATCH 'word'), count(*) FROM boxes WHERE high > 0";
    for round in 0..20 {
        let mut open = db.begin();
        assert_eq!(
            open.ask(["PRAGMA integrity_check", "PRAGMA main.quick_check"][round % 2]),
            "ok"
        );
        assert_eq!(open.ask(count), vec![round.to_string(); 4].join(" "));
        drop(open);
        db.run(&[
            "INSERT INTO words VALUES ('word')",
            &format!("INSERT INTO bare(rowid, text) VALUES ({round}, 'word')"),
            "INSERT INTO old VALUES ('word')",
            "INSERT INTO boxes VALUES (NULL, 1, 2)",
        ]);
    }
}

#[test]
fn an_option_of_a_full_text_table_ends_with_its_rollback() {
    let mut db = at_level(FeatureLevel::FOURTH, &INDEXED);
    let rank = "SELECT rank FROM words('word')";
    let usual = db.run(&["INSERT INTO words VALUES ('word')", rank]).remove(1);
    let set = "INSERT INTO main.words(\"Words\", rank) VALUES ('rank', 'bm25(9)')";
    let mut open = db.begin();
    open.run(set).unwrap();
    assert_ne!(open.ask(rank), usual);
    drop(open);
    assert_eq!(db.begin().ask(rank), usual);
    db.run(&["BEGIN", set, "ROLLBACK"]);
    assert_eq!(db.run(&[rank]), [usual.as_str()]);
    db.node.one(crate::tests::transaction(&[set, "DELETE FROM missing"]));
    assert_eq!(db.run(&[rank]), [usual.as_str()]);
    db.node.execute(&[set, set]);
    assert_ne!(db.begin().ask(rank), usual);
}

#[test]
fn a_reused_overlay_knows_that_the_largest_rowid_is_taken() {
    let mut db = Db::new(&INDEXED);
    drop(db.begin());
    db.run(&["INSERT INTO log(rowid) VALUES (9223372036854775807)"]);
    let observed = db.begin().ask("INSERT INTO log VALUES (1)");
    assert!(observed.contains("the largest rowid"), "{observed}");
}

/// How a temporary object is made, what would go wrong without it, and how it is dropped.
const LEFTOVERS: [(&str, &str, &str); 6] = [
    ("CREATE TEMP TABLE T AS SELECT * FROM main.t", "table T hides main.t", "DROP TABLE t"),
    ("CREATE TEMP VIEW log AS SELECT 1", "view log hides main.log", "DROP VIEW log"),
    ("CREATE TABLE temp.words(a)", "table words hides main.words", "DROP TABLE words"),
    ("CREATE INDEX temp.by_what ON s(a)", "index by_what hides main.by_what", "DROP TABLE s"),
    (
        "CREATE TEMP TRIGGER noted AFTER INSERT ON s BEGIN SELECT 1; END",
        "trigger noted hides main.noted",
        "DROP TRIGGER noted",
    ),
    (
        "CREATE TRIGGER temp.guard BEFORE DELETE ON t BEGIN SELECT raise(IGNORE); END",
        "trigger guard fires on main.t",
        "DROP TRIGGER guard",
    ),
];
const SCRATCH: &str = "CREATE TEMP TABLE s(a INTEGER PRIMARY KEY AUTOINCREMENT)";

#[test]
fn a_batch_that_leaves_a_temporary_object_on_which_others_rely_writes_nothing() {
    let mut db = at_level(FeatureLevel::FOURTH, &INDEXED);
    let before = db.node.dump();
    let fails = "INSERT OR ROLLBACK INTO main.t VALUES (1, 1)";
    for (create, cause, drop) in LEFTOVERS {
        for script in [
            &["INSERT INTO log VALUES (1)", SCRATCH, create, "DELETE FROM t"][..],
            &["BEGIN", SCRATCH, create, "COMMIT"],
            // Both would end the entry early.
            &[SCRATCH, create, fails, "DELETE FROM t", drop],
            &[SCRATCH, create, "BEGIN", drop],
        ] {
            let observed = db.run(script);
            assert_eq!(observed.len(), script.len());
            assert!(
                observed.iter().all(|observed| observed.contains(cause)),
                "{script:?}: {observed:?}"
            );
            assert_eq!(db.node.dump(), before, "{script:?}");
        }
        assert_eq!(db.run(&["BEGIN", SCRATCH, create, "COMMIT", drop]), [""; 5]);
        assert_eq!(at_level(FeatureLevel::THIRD, &INDEXED).run(&[SCRATCH, create]), [""; 2]);
    }
    let later = db.run(&[SCRATCH, "CREATE TABLE s(a)"]);
    assert!(later[1].contains("table s hides main.s"), "{later:?}");
}

#[test]
fn a_transaction_commits_once_it_has_dropped_such_an_object() {
    let db = at_level(FeatureLevel::FOURTH, &INDEXED);
    for (create, cause, drop) in LEFTOVERS {
        let mut open = db.begin();
        assert_eq!([SCRATCH, create].map(|sql| open.ask(sql)), [""; 2]);
        let observed = open.ask("COMMIT");
        assert!(observed.contains(cause) && !open.overlay.is_autocommit, "{observed}");
        assert_eq!([drop, "COMMIT"].map(|sql| open.ask(sql)), [""; 2]);
    }
}

#[test]
fn temporary_objects_that_nobody_can_miss_silently_may_stay() {
    let mut db = at_level(FeatureLevel::FOURTH, &SCHEMA);
    let own = "CREATE TEMP TRIGGER own AFTER INSERT ON S BEGIN DELETE FROM log; END";
    assert_eq!(db.run(&[SCRATCH, own, "CREATE TEMP VIEW noted AS SELECT 1"]), [""; 3]);
    assert!(db.run(&["DELETE FROM s"])[0].ends_with("no such table: s"));
    let on_main = batch(&["CREATE TEMP TRIGGER other AFTER INSERT ON log BEGIN SELECT 1; END"]);
    let native = db.apply(Batch { state: SessionState::native(), ..on_main });
    assert!(matches!(native.steps[..], [Some(Ok(_))]), "{native:?}");
}

#[test]
fn a_read_of_the_catalogue_is_no_write() {
    let db = at_level(FeatureLevel::FIFTH, &["CREATE TABLE t(v)"]);
    let mut open = db.begin();
    assert_eq!(open.ask("SELECT name FROM sqlite_master"), "t");
    assert!(!open.overlay.has_written);
}
