//! The step from SQLite 3.54.1 to the linked version, at feature level 10.

use super::*;
use ferrolite_base::command::{FeatureLevel, Settings};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// SQLite 3.54.1 ignores this modifier.
const TOMORROW: &str = "date(day, '+24:00')";

fn configure(node: &mut Node, level: FeatureLevel) -> Option<String> {
    node.one(Action::Configure(Settings::new(level, false))).request_error
}

fn at_level_9(sql: &[&str]) -> Node {
    let mut node = Node::new();
    configure(&mut node, FeatureLevel::NINTH);
    write(&mut node, sql);
    node
}

fn write(node: &mut Node, sql: &[&str]) {
    let shown = node.execute(sql);
    assert!(!shown.iter().any(|it| it.starts_with("error")), "{shown:?}");
}

/// Returns when the indexes are checked.
fn readers(node: &mut Node) -> Arc<Readers> {
    let readers = Arc::new(Readers::open(&node.scratch.file(), ReaderOptions::default()));
    node.writer.attach_readers(Arc::clone(&readers));
    let deadline = Instant::now() + Duration::from_secs(60);
    while readers.index_trust().is_checking() {
        assert!(Instant::now() < deadline, "the check does not end");
        std::thread::sleep(Duration::from_millis(1));
    }
    readers
}

fn read(readers: &Readers, sql: &str) -> String {
    let statement = Statement { sql: sql.to_owned(), parameters: Vec::new() };
    let deadline = Instant::now() + Duration::from_secs(60);
    let rows = readers.step(&statement, Some(usize::MAX), deadline).unwrap().unwrap().rows;
    let show = |value: &Value| match value {
        Value::Text(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        other => format!("{other:?}"),
    };
    rows.iter().flatten().map(show).collect()
}

fn uses_index(readers: &Readers, sql: &str) -> bool {
    read(readers, &format!("EXPLAIN QUERY PLAN {sql}")).contains("INDEX")
}

fn is_sound(node: &Node) -> bool {
    check_integrity(node.writer.path()).is_ok()
}

/// The columns, a row, an index that it makes stale, and a condition that it meets.
const CASES: &[[&str; 4]] = &[
    [
        "(day)",
        "('2020-01-01')",
        "i ON t(date(day, '+24:00'))",
        "date(day, '+24:00') = '2020-01-02'",
    ],
    ["(a, b AS (log(0.5, a)))", "(4)", "i ON t(b)", "b IN (SELECT -2.0)"],
    ["(a)", "(x'')", "i ON t(a) WHERE substr(a, 1) NOTNULL", "a = x'' AND substr(a, 1) NOTNULL"],
    ["(a TEXT)", "('Inf')", "i ON t(a + 0)", "a + 0 > 1"],
    [
        "(a)",
        "('[[0,0],[0.1,0],[0,0.1],[0,0]]')",
        "i ON t(length(geopoly_json(a)))",
        "length(geopoly_json(a)) > 50",
    ],
];

#[test]
fn no_read_uses_an_index_that_a_write_of_level_9_has_made_stale() {
    for [columns, row, index, condition] in CASES {
        let mut node = at_level_9(&[&format!("CREATE TABLE t{columns}; CREATE INDEX {index}")]);
        let query = format!("SELECT count(*) FROM t INDEXED BY i WHERE {condition}");
        let running = readers(&mut node);
        let one = read(&running, "SELECT 1");
        assert!(uses_index(&running, &query), "{index}");
        assert_ne!(read(&running, &query), one, "{index}");
        write(&mut node, &[&format!("INSERT INTO t VALUES {row}")]);
        assert_eq!(read(&running, &query), one, "{index}");
        assert!(is_sound(&node), "{index}");
        drop(running);

        let mut node = node.restart();
        let restarted = readers(&mut node);
        assert_eq!(read(&restarted, &query), one, "{index}");
        assert_eq!(configure(&mut node, FeatureLevel::TENTH), None);
        assert!(uses_index(&restarted, &query) && is_sound(&node), "{index}");
        assert_eq!(read(&restarted, &query), one, "{index}");
    }
}

#[test]
fn an_index_on_a_default_that_is_read_differently_is_stale_too() {
    let mut node = at_level_9(&["CREATE TABLE t(a); INSERT INTO t VALUES (1)"]);
    let readers = readers(&mut node);
    write(&mut node, &["ALTER TABLE t ADD b TEXT DEFAULT 2.50", "CREATE UNIQUE INDEX i ON t(b)"]);
    let query = "SELECT a FROM t WHERE b = '2.5'";
    assert_eq!(read(&readers, query), read(&readers, "SELECT 1"));
    assert_eq!(configure(&mut node, FeatureLevel::TENTH), None);
    assert!(uses_index(&readers, query));
    assert_eq!(read(&readers, query), read(&readers, "SELECT 1"));
}

#[test]
fn reads_keep_using_indexes_that_both_versions_compute_alike() {
    let mut node = at_level_9(&[
        "CREATE TABLE t(doc, day); CREATE INDEX i ON t(doc ->> 'a', date(day, '+1 day'))",
        r#"INSERT INTO t VALUES ('{"a":1}', '2020-01-01')"#,
    ]);
    let readers = readers(&mut node);
    write(&mut node, &[r#"INSERT INTO t VALUES ('{"a":2}', '2020-01-02')"#]);
    write(&mut node, &[&format!("UPDATE t SET day = {TOMORROW}")]);
    assert!(uses_index(&readers, "SELECT day FROM t WHERE doc ->> 'a' = 2"));
}

#[test]
fn a_unique_index_that_cannot_be_rebuilt_holds_the_level_and_loses_nothing() {
    let mut node = at_level_9(&[
        &format!("CREATE TABLE s(day); CREATE INDEX earlier ON s({TOMORROW})"),
        "INSERT INTO s VALUES ('2020-01-01')",
        "CREATE TABLE t(day, shift); CREATE UNIQUE INDEX once ON t(date(day, shift))",
        "INSERT INTO t VALUES ('2020-01-01', '+24:00'), ('2020-01-02', '+00:00')",
    ]);
    let before = node.dump();
    let settings = Settings::new(FeatureLevel::TENTH, true);
    let error = node.one(Action::Configure(settings)).request_error.unwrap();
    assert!(error.contains("\"once\"") && error.contains("UNIQUE"), "{error}");
    let mut node = node.restart();
    assert_eq!(node.writer.settings(), Settings::new(FeatureLevel::NINTH, true));
    assert!(node.dump() == before && is_sound(&node));

    write(&mut node, &["UPDATE t SET day = '2020-01-03' WHERE shift = '+00:00'"]);
    assert_eq!(configure(&mut node, FeatureLevel::TENTH), None);
    assert_eq!(node.writer.sqlite_since(), node.writer.applied().id.index);
    assert!(node.writer.settings().level == FeatureLevel::TENTH && is_sound(&node));
}

#[test]
fn rows_that_the_old_faults_have_left_stop_nothing() {
    let mut node = at_level_9(&[
        "CREATE TABLE parent(id PRIMARY KEY)",
        "CREATE TABLE u(x, y AS (log(2, x)) NOT NULL); INSERT INTO u VALUES ('8 bits')",
        &format!("CREATE TABLE t(day CHECK ({TOMORROW} = day), parent REFERENCES parent)"),
        &format!("CREATE INDEX i ON t({TOMORROW}); INSERT INTO t VALUES ('2020-01-01', 7)"),
    ]);
    let settings = Settings::new(FeatureLevel::TENTH, true);
    assert_eq!(node.one(Action::Configure(settings)).request_error, None);
    assert!(node.integer("SELECT count(*) FROM t") == 1 && is_sound(&node));
    node.writer.checkpoint().unwrap();
    for level in [None, Some(FeatureLevel::TENTH)] {
        let file = load::LoadSource::Memory(std::fs::read(node.scratch.file()).unwrap());
        assert_eq!(load::Upload::check_with(file, Arc::default(), level).err(), None);
    }
}

#[test]
fn a_vacuum_of_the_temporary_schema_writes_no_file() {
    let mut node = Node::new();
    configure(&mut node, FeatureLevel::TENTH);
    let outside = node.scratch.dir().join("outside.db");
    let shown = node.execute(&[&format!("VACUUM temp INTO '{}'", outside.display())]);
    assert!(shown[0].starts_with("error") && !outside.exists(), "{shown:?}");
}
