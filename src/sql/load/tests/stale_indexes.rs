//! Loads files whose indexes hold what another version of SQLite has computed.

use super::*;

const ROWS: &str = "INSERT INTO t(x) VALUES(1), (2), (3), (4)";

/// The file of a SQLite that evaluates `ours` in `sql` as our version evaluates `theirs`.
fn foreign_file(sql: &str, ours: &str, theirs: &str) -> Vec<u8> {
    let mut file = mismatched_file(sql, ours, theirs);
    file[96..100].copy_from_slice(&3_040_001_u32.to_be_bytes());
    file
}

/// Like `foreign_file`, but the header names our version of SQLite.
fn mismatched_file(sql: &str, ours: &str, theirs: &str) -> Vec<u8> {
    file(&format!(
        "{}; PRAGMA writable_schema = ON;
         UPDATE sqlite_schema SET sql = replace(sql, '{theirs}', '{ours}')",
        sql.replace(ours, theirs)
    ))
}

fn loaded(file: &[u8]) -> Node {
    let mut node = Node::new();
    for action in entries_of(1, file) {
        assert_eq!(node.apply(action).request_error, None);
    }
    assert_eq!(node.texts("PRAGMA integrity_check"), ["ok"]);
    node
}

#[test]
fn every_kind_of_computed_index_is_rebuilt() {
    for (table, index, condition) in [
        ("(x)", "(x + 10)", "x + 10 > 12"),
        ("(x PRIMARY KEY) WITHOUT ROWID", "(x + 10)", "x + 10 > 12"),
        ("(x)", "(x) WHERE x + 10 > 12 -- a comment\n", "x + 10 > 12"),
        ("(x PRIMARY KEY, y) WITHOUT ROWID", "(y) WHERE t.x + 10 > 12", "x + 10 > 12"),
        ("(x, y AS (x + 10) UNIQUE)", "(y, x)", "y > 12"),
        ("(x, y AS (x + 10))", "(x) WHERE y > 12", "y > 12"),
    ] {
        // A partial index lacks an entry with the first, and has one too many with the second.
        for theirs in ["x + 9", "x + 11"] {
            let sql = format!("CREATE TABLE t{table}; {ROWS}; CREATE INDEX [an i] ON t{index}");
            let file = foreign_file(&sql, "x + 10", theirs);
            let query =
                format!("SELECT x || '' FROM t INDEXED BY [an i] WHERE {condition} ORDER BY x");
            assert_eq!(loaded(&file).texts(&query), ["3", "4"], "{sql}, {theirs}");
            assert!(entries_of(1, &file) == entries_of(1, &file), "a retry sends the same bytes");
        }
    }
}

#[test]
fn a_file_with_current_indexes_is_sent_as_it_is() {
    let file = file(&format!(
        "CREATE TABLE t(x); CREATE INDEX a ON t(-x); CREATE INDEX b ON t(x) WHERE x > 3 OR x = 1;
         CREATE INDEX c ON t(x) WHERE 0; CREATE INDEX d ON t(x) WHERE x IN (2) AND true; {ROWS}"
    ));
    let mut upload = Upload::check(LoadSource::Memory(file.clone())).unwrap();
    assert!(upload.next_chunk().unwrap() == Some(file));
}

#[test]
fn a_large_index_spills_and_the_users_file_stays_unchanged() {
    let sql = format!("{LARGE}; CREATE INDEX i ON large(hex(zeroblob(12000)) || x)");
    let original = foreign_file(&sql, "12000", "0 + 0");
    let scratch = Scratch::new();
    std::fs::write(scratch.file(), &original).unwrap();
    let file = std::fs::File::options().read(true).write(true).open(scratch.file()).unwrap();
    let upload = Upload::check(LoadSource::File { file, bytes: original.len() as u64 }).unwrap();
    assert!(upload.bytes() > 3000 * 25_000);
    assert!(std::fs::read(scratch.file()).unwrap() == original);
}

#[test]
fn a_restore_in_place_gets_the_rebuilt_index() {
    let sql = format!(
        "PRAGMA auto_vacuum = FULL; {LARGE}; CREATE VIEW v AS SELECT 1;
         CREATE VIRTUAL TABLE f USING fts5(x); CREATE INDEX i ON large(substr(x, 1, 555))"
    );
    // The file grows with the first, and shrinks with the second.
    for theirs in ["111", "999"] {
        let mut node = Node::new();
        let file = foreign_file(&sql, "555", theirs);
        std::fs::write(adopted_file(node.scratch.dir()), file).unwrap();
        let warnings = std::cell::RefCell::new(String::new());
        let (incoming, _) =
            node.writer().adopt(&|text| warnings.borrow_mut().push_str(text)).unwrap();
        assert!(warnings.take().ends_with("rebuilt: i"));
        let adopted = Connection::open(&incoming.path, Access::ReadWrite, None).unwrap();
        assert_eq!(adopted.query_texts("PRAGMA integrity_check").unwrap(), ["ok"]);
        assert_eq!(adopted.query_integer("SELECT count(*) FROM v, large").unwrap(), Some(3000));
    }
}

#[test]
fn duplicates_that_the_rebuild_reveals_are_refused() {
    let sql = format!("CREATE TABLE t(x); {ROWS}; CREATE UNIQUE INDEX i ON t(x % 2)");
    assert_eq!(
        refusal(foreign_file(&sql, "x % 2", "x % 9")),
        "its index i cannot be rebuilt for this version of SQLite: \
         UNIQUE constraint failed: index 'i'"
    );
}

#[test]
fn a_rebuild_hides_no_damage() {
    let sql = format!(
        "PRAGMA page_size = 512; CREATE TABLE t(x, y); {ROWS}; CREATE INDEX computed ON t(abs(y))"
    );
    let plain = foreign_file(&format!("{sql}; CREATE INDEX plain ON t(y)"), "(y)", "(x)");
    assert_eq!(refusal(plain), "the database is damaged: row 1 missing from index plain");
    // The third page is the computed index. Its header now counts one entry too few.
    let mut torn = foreign_file(&sql, "(y)", "(x)");
    torn[2 * 512 + 4] -= 1;
    let text = refusal(torn);
    assert!(text.starts_with("the database is damaged"), "{text}");
}

#[test]
fn a_mismatch_that_no_other_version_explains_is_damage() {
    let sql = |index| format!("CREATE TABLE t(x, y); {ROWS}; CREATE INDEX i ON t{index}");
    for file in [
        mismatched_file(&sql("(abs(y))"), "(y)", "(x)"),
        foreign_file(&sql("(y) WHERE y IS NULL AND (x > 0 OR x IN ('a', 2))"), "(y)", "(x)"),
    ] {
        assert_eq!(refusal(file), "the database is damaged: row 1 missing from index i");
    }
}

#[test]
fn surplus_entries_are_found_among_many_indexes_in_our_own_backup() {
    let sound = (0..510).map(|n| format!("CREATE INDEX i{n} ON t(x) WHERE abs(x) = {n}"));
    let sql = format!(
        "BEGIN; CREATE TABLE pragma_index_info(x); CREATE TABLE t(x); {ROWS}; {};
         CREATE INDEX stale ON t(x) WHERE abs(x) > 3; COMMIT",
        Vec::from_iter(sound).join(";")
    );
    let query = "SELECT x || '' FROM t INDEXED BY stale WHERE abs(x) > 3";
    assert_eq!(loaded(&mismatched_file(&sql, "> 3", "> 1")).texts(query), ["4"]);
}
