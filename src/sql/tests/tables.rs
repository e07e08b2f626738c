//! A query that is watched misses no change: compared with running it after every write.

use crate::changes::tables::TableSet;
use crate::rng::Rng;
use crate::tests::{Node, execute, request_of, transaction};
use crate::{ReaderOptions, Readers};
use ferrolite_base::command::{Action, FeatureLevel, Settings, StatementResult};
use std::sync::Arc;

struct Watched {
    sql: &'static str,
    tables: TableSet,
    time: u64,
    result: String,
}

fn result_of(readers: &Readers, sql: &str) -> String {
    let mut results: Vec<StatementResult> = Vec::new();
    readers.query(&request_of(&[sql]), None, &mut results).expect("the node can read");
    match &results[0] {
        StatementResult::Rows { rows, .. } => format!("{rows:?}"),
        other => format!("{other:?}"),
    }
}

fn watch(readers: &Readers, sql: &'static str) -> Watched {
    let time = readers.written().now();
    let tables = readers.tables_read(&request_of(&[sql]));
    Watched { sql, tables, time, result: result_of(readers, sql) }
}

fn is_outdated(readers: &Readers, watched: &Watched) -> bool {
    readers.written().is_written_since(watched.tables, watched.time)
}

/// Tables that change each other, and views, indexes and virtual tables on them.
const SCHEMA: &[&str] = &[
    "CREATE TABLE a(id INTEGER PRIMARY KEY, x)",
    "CREATE TABLE child(id INTEGER PRIMARY KEY, a REFERENCES a ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE nulled(id INTEGER PRIMARY KEY, a REFERENCES a ON DELETE SET NULL)",
    "CREATE TABLE grandchild(c REFERENCES child ON DELETE CASCADE)",
    "CREATE TABLE b(id INTEGER PRIMARY KEY AUTOINCREMENT, x UNIQUE)",
    "CREATE TABLE logged(what)",
    "CREATE TABLE keyed(k PRIMARY KEY, x) WITHOUT ROWID",
    "CREATE TABLE alone(x)",
    "CREATE TRIGGER b_added AFTER INSERT ON b BEGIN INSERT INTO logged VALUES(new.x); END",
    "CREATE TRIGGER logged_added AFTER INSERT ON logged WHEN new.what % 2
     BEGIN REPLACE INTO keyed VALUES(new.what % 7, new.what); END",
    "CREATE VIEW seen AS SELECT a.x, child.id FROM a LEFT JOIN child ON child.a = a.id",
    "CREATE VIEW writable AS SELECT x FROM alone",
    "CREATE TRIGGER writable_added INSTEAD OF INSERT ON writable
     BEGIN INSERT INTO alone VALUES(new.x); END",
    "CREATE TABLE docs(id INTEGER PRIMARY KEY, body)",
    "CREATE VIRTUAL TABLE found USING fts5(body, content=docs, content_rowid=id)",
    "CREATE TRIGGER docs_added AFTER INSERT ON docs
     BEGIN INSERT INTO found(rowid, body) VALUES(new.id, new.body); END",
    "CREATE VIRTUAL TABLE words USING fts5(body, content)",
    "CREATE VIRTUAL TABLE old_words USING fts4(body)",
    "CREATE VIRTUAL TABLE vocabulary USING fts5vocab(words, row)",
    "CREATE VIRTUAL TABLE boxes USING rtree(id, low, high)",
];

const WATCHED: &[&str] = &[
    "SELECT * FROM a",
    "SELECT count(*) FROM A",
    "SELECT 1 FROM child LIMIT 3",
    "SELECT count(*) FROM a, alone",
    "SELECT rowid FROM nulled WHERE a IS NULL",
    "SELECT count(*) FROM grandchild",
    "SELECT max(x) FROM b",
    "SELECT x IN (SELECT x FROM b) FROM a",
    "SELECT x IN alone FROM a",
    "SELECT EXISTS (SELECT 1 FROM keyed WHERE k = 3)",
    "SELECT * FROM sqlite_sequence",
    "SELECT * FROM seen",
    "SELECT count(*) FROM seen",
    "SELECT count(*) FROM writable",
    "SELECT count(*) FROM (SELECT 1 FROM logged)",
    "WITH c AS (SELECT * FROM logged) SELECT count(*) FROM c",
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n, alone WHERE i < 3) SELECT * FROM n",
    "SELECT x FROM a UNION ALL SELECT what FROM logged ORDER BY 1",
    "SELECT (SELECT max(x) FROM keyed) AS m, (SELECT count(*) FROM keyed) FROM json_each('[1]')",
    "SELECT * FROM alone AS a, json_each('[1,2]') AS j",
    "SELECT body FROM found WHERE found MATCH 'w1'",
    "SELECT body FROM found",
    "SELECT count(*) FROM words('w2')",
    "SELECT snippet(words, 0, '', '', '', 3) FROM words WHERE words MATCH 'w1 OR w2'",
    "SELECT count(*) FROM words_content",
    "SELECT id FROM words_docsize",
    "SELECT count(*) FROM old_words WHERE old_words MATCH 'w1'",
    "SELECT * FROM vocabulary",
    "SELECT id FROM boxes WHERE low > 3",
    "SELECT count(*) FROM boxes_rowid",
    "SELECT name FROM sqlite_schema ORDER BY name",
    "SELECT name FROM pragma_table_info('alone')",
    "PRAGMA user_version",
    "SELECT rtreecheck('boxes')",
    "SELECT * FROM later",
    "SELECT 1; SELECT count(*) FROM alone",
    "SELECT 1",
];

fn write(random: &mut impl FnMut(u64) -> u64) -> String {
    let (n, m) = (random(12), random(12));
    let form = [
        "INSERT OR IGNORE INTO a VALUES(@n, @m)",
        "INSERT OR IGNORE INTO child VALUES(@n, @m)",
        "INSERT OR IGNORE INTO nulled VALUES(@n, @m)",
        "INSERT INTO grandchild SELECT id FROM child WHERE id = @n",
        "DELETE FROM a WHERE id = @n",
        "DELETE FROM a",
        "UPDATE OR IGNORE a SET id = @n WHERE id = @m",
        "UPDATE a SET x = x + 1 WHERE id = @n",
        "INSERT INTO b(x) VALUES(@n) ON CONFLICT(x) DO UPDATE SET x = x + 100",
        "REPLACE INTO b(x) VALUES(@n)",
        "DELETE FROM b",
        "DELETE FROM logged",
        "REPLACE INTO keyed VALUES(@n, @m)",
        "DELETE FROM keyed WHERE k = @n",
        "INSERT INTO writable VALUES(@n)",
        "DELETE FROM alone WHERE x = @n",
        "INSERT INTO docs(body) VALUES('w@n w@m')",
        "UPDATE docs SET body = 'w@m' WHERE id = @n",
        "INSERT INTO words VALUES('w@n', 'w@m')",
        "DELETE FROM words WHERE rowid = @n",
        "INSERT INTO old_words VALUES('w@n')",
        "REPLACE INTO boxes VALUES(@n, @m, @m + 1)",
        "DELETE FROM boxes WHERE id = @n",
        "INSERT INTO alone VALUES(@n); INSERT INTO keyed VALUES(@n, 'fails perhaps')",
        "BEGIN; INSERT INTO alone VALUES(@n); COMMIT",
        "BEGIN; INSERT INTO alone VALUES(@n); ROLLBACK",
        "CREATE TABLE later AS SELECT @n AS x",
        "DROP TABLE IF EXISTS later",
        "PRAGMA user_version = @n",
        "VACUUM",
        "PRAGMA optimize",
    ];
    form[random(form.len() as u64) as usize]
        .replace("@n", &n.to_string())
        .replace("@m", &m.to_string())
}

#[test]
fn no_change_of_a_result_is_missed() {
    let mut node = Node::with_foreign_keys(true);
    let readers = Arc::new(Readers::open(&node.scratch.file(), ReaderOptions::default()));
    node.writer.attach_readers(Arc::clone(&readers));
    assert!(node.execute(SCHEMA).iter().all(|result| !result.contains("error")));
    let mut rng = Rng::new(1);
    let mut random = |bound: u64| rng.below(bound);
    let mut watched: Vec<Watched> = WATCHED.iter().map(|sql| watch(&readers, sql)).collect();
    let (mut changed, mut reruns, mut asked) = (0, 0, 0);
    for _ in 0..600 {
        // Several entries in one commit, and several statements in one entry.
        let actions: Vec<Action> = (0..1 + random(3))
            .map(|_| {
                let texts: Vec<String> = (0..1 + random(2)).map(|_| write(&mut random)).collect();
                let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
                if random(4) == 0 { transaction(&texts) } else { execute(&texts) }
            })
            .collect();
        let shown = format!("{actions:?}");
        node.apply(actions);
        for one in &mut watched {
            asked += 1;
            let now = result_of(&readers, one.sql);
            let is_outdated = is_outdated(&readers, one);
            assert!(is_outdated || now == one.result, "{}: missed {shown}", one.sql);
            changed += u32::from(now != one.result);
            if is_outdated {
                reruns += 1;
                *one = watch(&readers, one.sql);
            }
        }
    }
    assert!(changed > 1000 && reruns < asked * 2 / 3, "{changed} {reruns} {asked}");
}

#[test]
fn a_write_to_another_table_costs_no_rerun() {
    let mut node = Node::with_foreign_keys(true);
    let readers = Arc::new(Readers::open(&node.scratch.file(), ReaderOptions::default()));
    node.writer.attach_readers(Arc::clone(&readers));
    node.execute(SCHEMA);
    node.execute(&["INSERT INTO a VALUES(1, 1)", "INSERT INTO child VALUES(1, 1)"]);
    for (sql, others, own) in [
        ("SELECT * FROM alone", "INSERT INTO a VALUES(2, 2)", "INSERT INTO writable VALUES(1)"),
        ("SELECT count(*) FROM child", "DELETE FROM b", "DELETE FROM a WHERE id = 1"),
        ("SELECT * FROM keyed", "INSERT INTO docs VALUES(1, 'x')", "INSERT INTO b(x) VALUES(1)"),
        ("SELECT * FROM found('x')", "INSERT INTO words VALUES(1, 2)", "DELETE FROM docs"),
        ("SELECT * FROM words", "INSERT INTO docs VALUES(3, 'x')", "DELETE FROM words"),
        ("WITH c AS (SELECT 1 FROM b) SELECT count(*) FROM c", "DELETE FROM a", "DELETE FROM b"),
        ("SELECT name FROM sqlite_schema", "DELETE FROM b", "CREATE TABLE later(x)"),
    ] {
        let one = watch(&readers, sql);
        node.execute(&[others]);
        assert!(!is_outdated(&readers, &one), "{sql}: {others}");
        node.execute(&[own]);
        assert!(is_outdated(&readers, &one), "{sql}: {own}");
    }
}

/// One write for each query, so that no other write hides a miss.
#[test]
fn indirect_dependencies_are_followed() {
    const ADD: &str = "INSERT INTO b(x) VALUES(random())";
    let mut missed = Vec::new();
    for (setup, sql, write) in [
        ("CREATE VIEW v AS SELECT 1", "SELECT * FROM v", "DROP VIEW v"),
        ("", "SELECT value FROM json_each('[1]')", "CREATE TABLE json_each(x)"),
        ("CREATE VIRTUAL TABLE v USING fts5(x, cont=b)", "SELECT * FROM v", ADD),
        ("CREATE VIRTUAL TABLE v USING fts5(seq, content=sqlite_sequence)", "SELECT * FROM v", ADD),
        (
            "CREATE TABLE [a-b](x); CREATE VIRTUAL TABLE v USING fts4(x, content=a-b)",
            "SELECT * FROM v",
            "INSERT INTO [a-b] VALUES(1)",
        ),
        (
            "CREATE VIRTUAL TABLE v USING fts5(x, content=writable, content_rowid=x)",
            "SELECT * FROM v",
            "INSERT INTO alone VALUES(1)",
        ),
        (
            "CREATE VIRTUAL TABLE v USING fts4aux(old_words)",
            "SELECT * FROM v",
            "INSERT INTO old_words VALUES('w')",
        ),
        (
            "INSERT INTO old_words VALUES('w'); INSERT INTO old_words VALUES('v')",
            "SELECT * FROM old_words_segdir",
            "SELECT optimize(old_words) FROM old_words LIMIT 1",
        ),
        (
            "CREATE TABLE v(e F32_BLOB(1)); CREATE INDEX i ON v(libsql_vector_idx(e))",
            "SELECT count(*) FROM vector_top_k('i', '[1]', 1)",
            "INSERT INTO v VALUES(vector('[1]'))",
        ),
        ("ANALYZE; INSERT INTO b(x) VALUES(1)", "SELECT * FROM sqlite_stat1", "ANALYZE"),
        ("", "SELECT * FROM pragma_user_version", "PRAGMA user_version = 1"),
        ("", "PRAGMA application_id", "PRAGMA application_id = 1"),
        ("", "SELECT count(*) FROM pragma_foreign_key_check", "INSERT INTO child VALUES(1, 9)"),
        ("", "SELECT sum(ncell) FROM dbstat WHERE name = 'b'", ADD),
        ("INSERT INTO a VALUES(1, 1)", "SELECT x FROM a WHERE EXISTS (SELECT 1 FROM b)", ADD),
        ("", "SELECT count(*) FROM (SELECT 1 FROM a UNION ALL SELECT 1 FROM b)", ADD),
        ("", "SELECT count(*) FROM (a FULL JOIN (b LEFT JOIN alone))", ADD),
        ("", "SELECT row_number() OVER () FROM b", ADD),
        ("", "WITH b AS MATERIALIZED (SELECT 1 FROM main.b) SELECT 1 FROM b", ADD),
        ("", "SELECT 1 LIMIT (SELECT count(*) FROM b)", ADD),
        (
            "INSERT INTO b(x) VALUES(1)",
            "SELECT * FROM alone",
            "INSERT INTO alone SELECT * FROM logged",
        ),
        (
            "INSERT INTO a VALUES(1, 1); INSERT INTO child VALUES(1, 1)",
            "SELECT * FROM child",
            "PRAGMA foreign_keys = ON; REPLACE INTO a VALUES(1, 2)",
        ),
    ] {
        let mut node = Node::new();
        node.one(Action::Configure(Settings::new(FeatureLevel::NEWEST, false)));
        let readers = Arc::new(Readers::open(&node.scratch.file(), ReaderOptions::default()));
        node.writer.attach_readers(Arc::clone(&readers));
        node.execute(SCHEMA);
        node.execute(&[setup]);
        let one = watch(&readers, sql);
        node.execute(&[write]);
        assert_ne!(result_of(&readers, sql), one.result, "{setup}: {sql}");
        missed.extend((!is_outdated(&readers, &one)).then_some((setup, sql)));
    }
    assert_eq!(missed, []);
}
