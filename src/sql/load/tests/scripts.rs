//! SQL loads from feature level 4 on, as one entry and in parts: their errors, and crashes in them.

use crate::Item;
use crate::apply::loads::load_parts::{ROW_PART_FIRST, TEXT_GIVEN_UP};
use crate::integrity::hash;
use crate::load::{LoadSource, Sections, Staging};
use crate::tests::{Node, Scratch, request_of, show};
use ferrolite_base::command::{
    Action, Command, Extensions, FeatureLevel, KeepChanges, LOAD_CHUNK_BYTES, RequestId, Settings,
};
use raft::{Index, LogId, Term};

fn node() -> Node {
    node_at(FeatureLevel::FOURTH)
}

fn node_at(level: FeatureLevel) -> Node {
    let mut node = Node::new();
    node.one(Action::Configure(Settings::new(level, true)));
    node.one(Action::KeepChanges(KeepChanges { bytes_max: 1 << 20, age_max: 0 }));
    node
}

/// Stores the parts, and returns the entry that runs them. `None`: it is one entry.
fn stage(node: &mut Node, sql: &str, section_bytes: Option<usize>) -> Action {
    let Some(section_bytes) = section_bytes else { return Action::Script(request_of(&[sql])) };
    let source = LoadSource::Memory(sql.into());
    let (mut sections, mut staging) =
        (Sections::new(&source).of_bytes(section_bytes), Staging::new(7));
    while let Some(section) = sections.next_section().unwrap() {
        node.apply(section.parts().map(|part| staging.chunk(part)).collect());
    }
    staging.script(1_000_000_000)
}

fn load(node: &mut Node, sql: &str, section_bytes: Option<usize>) -> String {
    let action = stage(node, sql, section_bytes);
    let shown = show(&node.one(action)).join("|");
    let parts = format!("SELECT count(*) FROM sqlite_ferrolite WHERE id >= {ROW_PART_FIRST}");
    assert_eq!(node.integer(&parts), 0);
    shown
}

const WAYS: [Option<usize>; 4] = [None, Some(1), Some(40), Some(1000)];

/// SQL, its result, and the rows that `t` has afterwards.
const CASES: [(&str, &str, Option<i64>); 9] = [
    (
        "CREATE TABLE t(a UNIQUE);\nINSERT INTO t VALUES(1);\nINSERT INTO t VALUES(2);\n\
         INSERT INTO t VALUES(2);\nINSERT INTO t VALUES(3);\n",
        "error: UNIQUE constraint failed: t.a (line 4; the 3 statements before it were kept)",
        Some(2),
    ),
    (
        "PRAGMA foreign_keys=OFF;\nCREATE TABLE t(a UNIQUE);\nINSERT INTO t VALUES('\n');\n\
         ; -- again\n\nINSERT INTO t\nVALUES('\n');\nSELECT 1;\nSELECT 2;\n",
        "error: UNIQUE constraint failed: t.a (line 7; the 3 statements before it were kept)",
        Some(1),
    ),
    (
        "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCREATE TABLE t(a);\n\
         INSERT INTO t VALUES(1);\nROLLBACK; -- due to errors\n",
        "error: the dump ends with ROLLBACK (line 5; nothing was kept)",
        None,
    ),
    (
        "BEGIN;\nCREATE TABLE t(a);\nROLLBACK; -- due to errors\nCREATE TABLE t(a);\nSELECT 1;\n",
        "error: the dump ends with ROLLBACK (line 3; nothing was kept)",
        None,
    ),
    (
        "CREATE TABLE t(a);\nBEGIN;\nINSERT INTO t VALUES(1);\nINSERT INTO t VALUES(2);\n\
         INSERT INTO t VALUES(3);\nnonsense;\nCOMMIT;\n",
        "error: near \"nonsense\": syntax error (line 6; its transaction was rolled back, and the \
         statement before line 2 was kept)",
        Some(0),
    ),
    (
        "BEGIN;\nCREATE TABLE t(a);\nINSERT INTO t VALUES(1);\nINSERT INTO t VALUES(2);\n",
        "error: the request ends within a transaction: COMMIT is missing, and nothing that follows \
         BEGIN was kept (line 4; nothing was kept)",
        None,
    ),
    (
        "BEGIN;\nCREATE TABLE u(a);\nROLLBACK;\nCREATE TABLE t(a);\nINSERT INTO t VALUES(1);\n",
        "1/1",
        Some(1),
    ),
    (
        "PRAGMA foreign_keys=OFF;\nBEGIN;\nCREATE TABLE t(a REFERENCES u);\n\
         INSERT INTO t VALUES(1), (2);\nINSERT INTO t VALUES(changes());\n\
         INSERT INTO t SELECT 1 WHERE total_changes() = 3;\nANALYZE;\nCOMMIT;\n\
         DELETE FROM t WHERE a = 2;\nINSERT INTO t VALUES(random());\n",
        "5/1",
        Some(3),
    ),
    (
        "CREATE TABLE t(a INTEGER PRIMARY KEY, b REFERENCES t DEFERRABLE INITIALLY DEFERRED);\n\
         BEGIN;\nINSERT INTO t VALUES(1, 5);\nINSERT INTO t VALUES(2, 1);\nCOMMIT;\n",
        "error: FOREIGN KEY constraint failed (line 5; its transaction was rolled back, and the \
         statement before line 2 was kept)",
        Some(0),
    ),
];

#[test]
fn an_error_names_its_line_and_what_was_kept_wherever_the_sql_is_cut() {
    for (sql, expected, rows) in CASES {
        for way in WAYS {
            let mut node = node();
            assert_eq!(load(&mut node, sql, way), expected, "{way:?}");
            let found = node.writer.connection().query_integer("SELECT count(*) FROM t");
            assert_eq!(found.ok().flatten(), rows, "{sql} {way:?}");
            assert_eq!(node.integer("PRAGMA foreign_keys"), 1);
        }
    }
}

#[test]
fn an_error_misleads_neither_after_a_rollback_nor_at_a_nul() {
    let error = load(&mut node(), "BEGIN;\nCREATE TABLE t(a);\nROLLBACK;\nnonsense", None);
    assert!(error.ends_with("were kept, except for what ROLLBACK has undone)"), "{error}");
    let error = load(&mut node(), "SELECT 1;\nSELECT '\0';", None);
    assert!(error.ends_with("(line 2; nothing was kept)"), "{error}");
}

#[test]
fn single_lines_and_earlier_levels_keep_their_results() {
    let error = "error: near \"nonsense\": syntax error";
    assert_eq!(load(&mut node(), "SELECT 1; nonsense;\n", None), error);
    assert_eq!(load(&mut Node::new(), "SELECT 1;\nnonsense;\n", None), error);
    assert_eq!(load(&mut Node::new(), CASES[2].0, None), "1/1");
}

#[test]
fn a_crash_changes_neither_the_result_nor_the_database() {
    let cases = [CASES[1], CASES[4], CASES[7]].map(|(sql, expected, _)| (sql, expected));
    assert_crashes_change_nothing(FeatureLevel::FOURTH, &cases);
}

#[test]
fn a_crash_does_not_change_which_foreign_keys_are_postponed() {
    let tables = "CREATE TABLE p(id INTEGER PRIMARY KEY);\n\
        CREATE TABLE c(p REFERENCES p ON DELETE CASCADE);\nINSERT INTO c VALUES(2);\n";
    let sound = format!(
        "{tables}INSERT INTO p VALUES(2);\nBEGIN;\nDELETE FROM p;\nCOMMIT;\n\
         INSERT INTO c VALUES(3);\nINSERT INTO p VALUES(3);\n"
    );
    let orphan = format!("{tables}INSERT INTO p VALUES(1);\n");
    let error = "error: FOREIGN KEY constraint failed: rows of c have no parent in p (line 4; its \
        transaction was rolled back, and the 2 statements before line 3 were kept)";
    assert_crashes_change_nothing(FeatureLevel::EIGHTH, &[(&sound, "3/1"), (&orphan, error)]);
}

/// SQL, its result, and the values of `t` afterwards. Before, it has the value 0.
const WHOLE: [(&str, &str, &str); 14] = [
    (
        "DROP TABLE t;\nCREATE TABLE t(a NOT NULL);\nINSERT INTO t VALUES(NULL);\n",
        "error: NOT NULL constraint failed: t.a (line 3; nothing was kept)",
        "0",
    ),
    (
        "BEGIN;\nDELETE FROM t;\nCOMMIT;\nBEGIN;\nINSERT INTO t VALUES(1);\nEND;\nnonsense;\n",
        "error: near \"nonsense\": syntax error (line 7; nothing was kept)",
        "0",
    ),
    (
        "DELETE FROM t;\nBEGIN;\nINSERT INTO t VALUES(1);\n",
        "error: the request ends within a transaction: COMMIT is missing, and nothing that follows \
         BEGIN was kept (line 3; nothing was kept)",
        "0",
    ),
    (
        "DELETE FROM t;\nBEGIN;\nINSERT INTO t VALUES(1);\nROLLBACK;\n",
        "error: the dump ends with ROLLBACK (line 4; nothing was kept)",
        "0",
    ),
    (
        "BEGIN;\nDELETE FROM t;\nROLLBACK;\nINSERT INTO t VALUES(1);\nCOMMIT;\n",
        "error: cannot commit - no transaction is active (line 5; nothing was kept)",
        "0",
    ),
    (
        "DELETE FROM t;\nSAVEPOINT a;\nBEGIN;\nCOMMIT;\n",
        "error: cannot start a transaction within a transaction (line 3; nothing was kept)",
        "0",
    ),
    (
        "DELETE FROM t;\nVACUUM;\nINSERT INTO nope VALUES(1);\nVACUUM;\n",
        "error: no such table: nope (line 3; nothing was kept)",
        "0",
    ),
    ("DELETE FROM t;\nVACUUM;\nINSERT INTO t VALUES(1);\nVACUUM;\n", "", "1"),
    ("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nCOMMIT;\n", "", "0"),
    ("BEGIN;\nDELETE FROM t;\nROLLBACK;\nINSERT INTO t VALUES(1);\n", "", "0,1"),
    (
        "INSERT INTO t VALUES(1);\nBEGIN;\nDELETE FROM t;\nROLLBACK;\nSAVEPOINT a;\n\
         INSERT INTO t VALUES(2);\nSAVEPOINT b;\nDELETE FROM t;\nROLLBACK TO b;\nRELEASE a;\n\
         SAVEPOINT c;\nINSERT INTO t VALUES(3);\nCOMMIT;\n",
        "",
        "0,1,2,3",
    ),
    (
        "CREATE TABLE c(a REFERENCES nope);\nPRAGMA foreign_keys=OFF;\nBEGIN;\n\
         INSERT INTO c VALUES(1);\nCOMMIT;\nPRAGMA foreign_keys=ON;\nINSERT INTO t SELECT a FROM c;\n",
        "",
        "0,1",
    ),
    (
        "CREATE TEMP TABLE x AS SELECT 4;\nBEGIN;\nINSERT INTO t SELECT * FROM x;\nCOMMIT;\nDROP TABLE x;",
        "",
        "0,4",
    ),
    (
        "CREATE TABLE c(a REFERENCES t(a));\nPRAGMA defer_foreign_keys=ON;\n\
         INSERT INTO c VALUES(7);\nPRAGMA defer_foreign_keys=OFF;\nDELETE FROM t;\n",
        "error: FOREIGN KEY constraint failed: rows of c have no parent in t (line 4; nothing was kept)",
        "0",
    ),
];

#[test]
fn from_level_9_on_a_load_is_kept_as_a_whole_or_not_at_all() {
    for (sql, error, values) in WHOLE {
        for way in [None, Some(1)] {
            let mut node = node_at(FeatureLevel::NINTH);
            node.execute(&["CREATE TABLE t(a UNIQUE)", "INSERT INTO t VALUES(0)"]);
            let before = node.dump();
            let shown = load(&mut node, sql, way);
            assert_eq!(if shown.contains(':') { &shown } else { "" }, error, "{sql} {way:?}");
            assert!(error.is_empty() || node.dump() == before, "{sql} {way:?}");
            let found = node.writer.connection().query_texts("SELECT group_concat(a) FROM t");
            assert_eq!(found.unwrap(), [values], "{sql} {way:?}");
            assert_eq!(node.integer("PRAGMA foreign_keys"), 1);
        }
    }
}

#[test]
fn a_crash_after_the_commit_of_a_whole_load_does_not_repeat_it() {
    let sql = "CREATE TABLE t(a);\nBEGIN;\nINSERT INTO t VALUES(1);\nCOMMIT;\nDELETE FROM t;\n";
    let vacuumed = format!("{sql}VACUUM;\n");
    assert_crashes_change_nothing(FeatureLevel::NINTH, &[(sql, "0/1"), (&vacuumed, "0/1")]);
}

fn assert_crashes_change_nothing(level: FeatureLevel, cases: &[(&str, &str)]) {
    for &(sql, expected) in cases {
        for way in [None, Some(1)] {
            let (mut hashes, mut crashes) = (Vec::new(), 0);
            for after in 0..11 {
                let mut node = node_at(level);
                let action = stage(&mut node, sql, way);
                let request = Some(RequestId::from_client(b"key", Index(0), &action).unwrap());
                let id = LogId { term: Term(1), index: node.writer.applied().id.index.next() };
                let unix_time_us = 1_700_000_000_001_000;
                let entry =
                    [(id, Item::Command(Command { unix_time_us, seed: 1, action, request }))];
                let mut outcomes = node.crash_after(after, &entry);
                if outcomes.is_err() {
                    (node, crashes) = (node.restart(), crashes + 1);
                    outcomes = node.writer.apply_batch(&entry);
                }
                assert_eq!(show(&outcomes.unwrap()[0]), [expected], "{way:?} {after}");
                hashes.push(hash::of_connection(node.writer.connection()).unwrap());
            }
            assert!(crashes > 0 && hashes.iter().all(|hash| *hash == hashes[0]), "{sql} {way:?}");
        }
    }
}

#[test]
fn long_statements_span_parts_and_rows_use_the_pages_of_parts_that_have_run() {
    let insert = format!("INSERT INTO t VALUES('{}');\n", "ä".repeat(LOAD_CHUNK_BYTES * 3 / 5));
    let sql = format!("BEGIN;\nCREATE TABLE t(x);\n{}COMMIT;\n", insert.repeat(8));
    let mut node = node();
    node.one(Action::KeepChanges(KeepChanges::default()));
    assert_eq!(load(&mut node, &sql, Some(LOAD_CHUNK_BYTES)), "8/1");
    let characters = node.integer("SELECT sum(length(x)) FROM t");
    assert_eq!(characters as usize, LOAD_CHUNK_BYTES * 3 / 5 * 8);
    let bytes = node.integer("PRAGMA page_count") as usize * 4096;
    assert!(bytes < sql.len() * 7 / 4, "{bytes}");
}

#[test]
fn sql_whose_parts_another_load_has_replaced_does_not_run() {
    let mut node = node();
    let action = stage(&mut node, CASES[0].0, Some(1));
    node.one(Staging::new(8).chunk(vec![1]));
    assert_eq!(node.one(action).request_error.as_deref(), Some(TEXT_GIVEN_UP));
}

#[test]
fn only_a_whole_dump_becomes_a_database_file() {
    let scratch = Scratch::new();
    let made = |sql: &str| {
        LoadSource::Memory(sql.into()).into_database(
            scratch.dir(),
            &Extensions::default(),
            &Default::default(),
        )
    };
    let error = made(CASES[2].0).err().unwrap().to_string();
    assert!(error.ends_with("ends with ROLLBACK (line 5; nothing was kept)"), "{error}");
    let source = made(&CASES[2].0.replace("ROLLBACK", "COMMIT")).unwrap();
    let mut bytes = vec![0; source.bytes() as usize];
    source.read_at(0, &mut bytes).unwrap();
    assert_eq!(std::fs::read_dir(scratch.dir()).unwrap().count(), 0);
    let mut node = super::Node::new();
    for action in super::entries_if_fit(1, &bytes).unwrap() {
        node.apply(action);
    }
    assert_eq!(node.writer().connection().query_integer("SELECT a FROM t").unwrap(), Some(1));
}
