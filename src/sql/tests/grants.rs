//! Which rights a statement needs. SQLite's reports differ between its versions, and the verdicts
//! are part of feature level 5, so they are pinned here.

use crate::tests::{Node, execute, request, show};
use crate::{Item, Restriction};
use crate::{ReaderOptions, Readers};
use ferrolite_base::command::{
    Action, Command, FeatureLevel, Grants, Outcome, RequestId, Sender, Settings,
};
use raft::{Index, LogId, Term};

const SCHEMA: &str = "
    CREATE TABLE open(id INTEGER PRIMARY KEY, v);
    CREATE TABLE secret(id INTEGER PRIMARY KEY, v);
    CREATE TABLE replacing(k UNIQUE ON CONFLICT REPLACE);
    CREATE TABLE keyed(k PRIMARY KEY, v) WITHOUT ROWID;
    CREATE TABLE parent(id INTEGER PRIMARY KEY);
    CREATE TABLE child(parent REFERENCES parent ON DELETE CASCADE);
    CREATE TABLE watched(v);
    CREATE TRIGGER added AFTER INSERT ON watched BEGIN INSERT INTO open(v) VALUES(NEW.v); END;
    CREATE TRIGGER gone AFTER DELETE ON watched BEGIN INSERT INTO open(v) VALUES(OLD.v); END;
    CREATE VIEW window AS SELECT * FROM secret;
    CREATE TRIGGER through INSTEAD OF INSERT ON window BEGIN DELETE FROM secret; END;
    CREATE VIRTUAL TABLE words USING fts5(v, content = secret, content_rowid = id);
    CREATE VIRTUAL TABLE boxes USING rtree(id, low, high);
    CREATE TABLE json_tree(v);
    CREATE TABLE counted(id INTEGER PRIMARY KEY AUTOINCREMENT);
    CREATE TABLE vectors(v F32_BLOB(1));
    CREATE INDEX near ON vectors(libsql_vector_idx(v));
    INSERT INTO parent VALUES(1);
    ANALYZE";

/// Each statement with exactly the rights that it needs.
const NEEDS: &[(&str, &str)] = &[
    ("SELECT 1, * FROM json_each('[1]'), pragma_table_info('secret'), sqlite_schema", ""),
    ("PRAGMA index_list(secret)", ""),
    ("WITH secret AS MATERIALIZED (SELECT 1) SELECT count(*) FROM secret", ""),
    ("SELECT count(*) FROM SECRET", "read:secret"),
    ("SELECT 1 FROM open JOIN secret USING (v)", "read:open read:secret"),
    ("SELECT open.v FROM open NATURAL LEFT JOIN secret", "read:open read:secret"),
    ("SELECT 1 WHERE (1, 2) IN secret", "read:secret"),
    ("SELECT v FROM window", "read:secret"),
    ("WITH window AS (SELECT * FROM secret) SELECT 1 FROM window", "read:secret"),
    ("WITH open AS (SELECT v FROM secret) SELECT v FROM open", "read:secret"),
    ("EXPLAIN QUERY PLAN SELECT v FROM secret", "read:secret"),
    ("SELECT * FROM json_tree", "read:json_tree"),
    ("SELECT * FROM words('a')", "read:words"),
    ("SELECT * FROM words_data", "read:words_data"),
    ("SELECT * FROM sqlite_stat4", "read:sqlite_stat4"),
    ("SELECT * FROM sqlite_sequence", "read:sqlite_sequence"),
    ("SELECT id FROM vector_top_k('ne' || 'ar', '[1]', 1)", "read:vectors"),
    ("INSERT INTO open(v) VALUES(1)", "insert:open"),
    ("INSERT INTO counted DEFAULT VALUES", "insert:counted"),
    ("INSERT INTO open SELECT * FROM secret", "insert:open read:secret"),
    ("INSERT INTO open(v) VALUES(1) RETURNING *", "insert:open read:open"),
    ("DELETE FROM secret RETURNING v", "delete:secret read:secret"),
    ("WITH w AS (SELECT 1) UPDATE secret SET v = 1 RETURNING id", "update:secret read:secret"),
    ("UPDATE open SET v = 1", "update:open"),
    ("UPDATE open SET v = v + 1", "update:open read:open"),
    ("UPDATE OR REPLACE open SET id = 1", "update:open delete:open"),
    ("DELETE FROM open", "delete:open"),
    ("DELETE FROM open WHERE rowid = 1", "delete:open read:open"),
    ("REPLACE INTO open VALUES(1, 1)", "insert:open delete:open"),
    ("REPLACE INTO keyed VALUES(1, 1)", "insert:keyed delete:keyed"),
    ("REPLACE INTO open SELECT * FROM secret", "insert:open delete:open read:secret"),
    ("INSERT INTO replacing VALUES(1)", "insert:replacing delete:replacing"),
    ("INSERT OR IGNORE INTO replacing VALUES(1)", "insert:replacing"),
    ("INSERT INTO open VALUES(1, 1) ON CONFLICT DO UPDATE SET v = 2", "insert:open update:open"),
    ("INSERT INTO child VALUES(1)", "insert:child"),
    ("DELETE FROM parent", "delete:parent delete:child"),
    ("INSERT INTO watched VALUES(1)", "insert:watched insert:open"),
    ("DELETE FROM watched", "delete:watched read:watched insert:open"),
    ("INSERT INTO window VALUES(1, 1)", "delete:secret"),
    ("INSERT INTO words(rowid, v) VALUES(7, 'a')", "insert:words"),
    ("INSERT INTO words(words) VALUES('delete-all')", "insert:words delete:words"),
    ("REPLACE INTO boxes VALUES(1, 0, 1)", "insert:boxes delete:boxes"),
];

const ALL_RIGHTS: &str = "read:* insert:* update:* delete:*";

fn node() -> Node {
    let mut node = Node::new();
    node.one(Action::Configure(Settings::new(FeatureLevel::FIFTH, true)));
    assert!(!node.execute(&[SCHEMA])[0].starts_with("error"));
    node
}

/// The entry goes through its bytes, as in the log.
fn apply(node: &mut Node, key: &[u8], sender: Sender, action: Action) -> Outcome {
    let index = Index(node.writer.applied().id.index.0 + 1);
    let request = Some(RequestId::from_client(key, Index(0), &action).unwrap().sent_by(sender));
    let command = Command { unix_time_us: 1_700_000_000_000_000, seed: 1, action, request };
    let item = Item::Encoded(command.encode().into());
    node.writer.apply_batch(&[(LogId { term: Term(1), index }, item)]).unwrap().remove(0)
}

fn run(node: &mut Node, rights: &str, sql: &str) -> String {
    let sender = Sender { owner: None, grants: Some(Grants::of(rights)) };
    let key = node.writer.applied().id.index.0.to_le_bytes();
    show(&apply(node, &key, sender, request(&[sql]))).remove(0)
}

/// Runs each statement with its rights, so that it is cached, and then without each of them.
fn check_needs<'a>(
    needs: impl Iterator<Item = &'a (&'a str, &'a str)>,
    mut run: impl FnMut(&str, &str) -> String,
) {
    let mut wrong = Vec::new();
    for (sql, rights) in needs {
        let result = run(rights, sql);
        wrong.extend(result.starts_with("error").then(|| format!("{sql}: {result}")));
        for missing in rights.split_terminator(' ') {
            let (right, table) = missing.split_once(':').unwrap();
            let others: Vec<_> = rights.split(' ').filter(|it| *it != missing).collect();
            let result = run(&others.join(" "), sql);
            let expected =
                format!("permission denied for table {table}: the right {right:?} is missing");
            wrong.extend(
                (!result.ends_with(&expected))
                    .then(|| format!("{sql} without {missing}: {result}")),
            );
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_logged_statement_needs_exactly_its_rights() {
    let mut node = node();
    check_needs(NEEDS.iter(), |rights, sql| {
        let before = node.dump();
        let result = run(&mut node, rights, sql);
        assert!(!result.starts_with("error") || node.dump() == before, "{sql}");
        result
    });
}

#[test]
fn a_read_needs_exactly_its_rights() {
    let node = node();
    let readers = Readers::open(&node.scratch.file(), ReaderOptions::default());
    let is_read = |sql: &str| readers.only_reads(&crate::tests::request_of(&[sql]), None).unwrap();
    let physical = [("SELECT * FROM temp.dbstat", "read:dbstat")];
    check_needs(NEEDS.iter().filter(|(sql, _)| is_read(sql)).chain(&physical), |rights, sql| {
        let (_restriction, mut results) = (Restriction::to(Some(&Grants::of(rights))), Vec::new());
        readers.query(&crate::tests::request_of(&[sql]), None, &mut results).unwrap();
        show(&Outcome { results, ..Outcome::default() }).remove(0)
    });
}

#[test]
fn grants_change_nothing_but_rows() {
    let mut node = node();
    let before = node.dump();
    for sql in [
        "CREATE TABLE more(v)",
        "CREATE TABLE IF NOT EXISTS open(v)",
        "CREATE TEMP TABLE more(v); SELECT 1",
        "DROP TABLE open",
        "ALTER TABLE open ADD COLUMN w",
        "VACUUM",
        "ANALYZE",
        "REINDEX",
        "DELETE FROM sqlite_stat1",
        "UPDATE sqlite_sequence SET seq = 0",
        "PRAGMA user_version = 7",
        "PRAGMA optimize",
        "PRAGMA foreign_keys = off",
        "PRAGMA ignore_check_constraints = on",
    ] {
        let result = run(&mut node, &format!("{ALL_RIGHTS} query"), sql);
        assert!(result.starts_with("error: permission denied"), "{sql}: {result}");
    }
    assert_eq!(node.dump(), before);
    for sql in ["PRAGMA foreign_key_check", "SELECT rtreecheck('boxes')", "PRAGMA page_count"] {
        assert!(run(&mut node, "read:open", sql).ends_with("on all tables is missing"), "{sql}");
        assert!(!run(&mut node, ALL_RIGHTS, sql).starts_with("error"), "{sql}");
    }
    assert!(!run(&mut node, "execute", "DROP TABLE open").starts_with("error"));
    assert!(run(&mut node, "execute", "SELECT * FROM secret").starts_with("error: permission"));
}

#[test]
fn a_restricted_user_does_not_learn_the_count_of_the_write_before() {
    let mut node = node();
    node.execute(&["INSERT INTO secret(v) VALUES(1), (2), (3)"]);
    let sender = Sender { owner: None, grants: Some(Grants::of("")) };
    assert_eq!(show(&apply(&mut node, b"k", sender, execute(&["SELECT 1"]))), ["0/0"]);
}

#[test]
fn only_the_user_of_a_key_gets_its_outcome_and_nothing_runs_twice() {
    let mut node = node();
    let send = |node: &mut Node, key: &[u8], owner| {
        let insert = execute(&["INSERT INTO open(v) VALUES('mine') RETURNING v"]);
        show(&apply(node, key, Sender { owner, grants: None }, insert)).remove(0)
    };
    assert_eq!(send(&mut node, b"new", Some(1)), "v: mine");
    assert_eq!(send(&mut node, b"old", None), "v: mine");
    let mut node = node.restart();
    assert!(send(&mut node, b"new", Some(2)).contains("by another user"));
    assert_eq!(send(&mut node, b"new", Some(1)), "v: mine");
    assert_eq!(send(&mut node, b"old", Some(2)), "v: mine", "a key of an earlier level");
    assert_eq!(node.integer("SELECT count(*) FROM open"), 2);
}
