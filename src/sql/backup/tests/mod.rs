//! Backups of small databases: what they contain, what they do not contain, and what happens if one
//! must end early.

mod any_content;
mod deleted_rows;

use super::*;
use crate::integrity::dump::logical_dump;
use crate::policy::authorizer::RESERVED_TABLE;
use crate::tests::{Node, Scratch, show};
use ferrolite_base::command::{Action, Request, Statement};
use ferrolite_sqlite::{Access, Connection};
use std::io::Read;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

const BINARY: [Format; 3] = [Format::Wal, Format::Delete, Format::Vacuumed];

fn always() -> MayGoOn {
    Arc::new(|| Ok(()))
}

fn opened(node: &Node, format: Format) -> Backup {
    Backup::open(&node.scratch.file(), &BackupOptions { format, compress: false }, always())
        .unwrap()
}

fn bytes(backup: Backup) -> Vec<u8> {
    let mut out = Vec::new();
    backup.write_to(&mut out).unwrap();
    out
}

fn text(node: &Node, tables: &[&str]) -> String {
    let tables = tables.iter().map(|table| (*table).to_owned()).collect();
    String::from_utf8(bytes(opened(node, Format::Text { tables }))).unwrap()
}

/// Opens a binary backup as a database file, as a client would.
fn saved(scratch: &Scratch, bytes: &[u8]) -> (Connection, PathBuf) {
    let path = scratch.dir().join("saved");
    for suffix in ["", "-wal", "-shm", "-journal"] {
        let _ = std::fs::remove_file(scratch.dir().join(format!("saved{suffix}")));
    }
    std::fs::write(&path, bytes).unwrap();
    (Connection::open(&path, Access::ReadWrite, None).unwrap(), path)
}

fn texts(connection: &Connection, sql: &str) -> Vec<String> {
    connection.query_texts(sql).unwrap()
}

/// A node with every kind of object that a dump treats in its own way.
fn rich() -> Node {
    let mut node = Node::new();
    node.execute(&[
        "CREATE TABLE plain(a, b TEXT, c BLOB, d REAL)",
        "INSERT INTO plain VALUES(1, 'it''s', x'00ff', 0.1), (-9223372036854775808, '', x'', -1e300), (NULL, NULL, NULL, 9e999)",
        "INSERT INTO plain VALUES('zwei\nZeilen', CAST(x'610062' AS TEXT), CAST(x'ff' AS TEXT), 1.0)",
        "CREATE TABLE computed(a, b AS (a * 2), c AS (a + 1) STORED, \"d e\")",
        "INSERT INTO computed(a, \"d e\") VALUES(4, 'x')",
        "CREATE TABLE keyed(k TEXT PRIMARY KEY, v) WITHOUT ROWID",
        "INSERT INTO keyed VALUES('b', 2), ('a', 1)",
        "CREATE TABLE a_counted(id INTEGER PRIMARY KEY AUTOINCREMENT)",
        "INSERT INTO a_counted VALUES(41), (42)",
        "DELETE FROM a_counted WHERE id = 42",
        "CREATE TABLE \"quo\"\"ted\"(\"x\"\"y\")",
        "INSERT INTO \"quo\"\"ted\" VALUES(1)",
        "CREATE UNIQUE INDEX pi ON plain(a)",
        "CREATE INDEX all_of_it ON keyed(v, k)",
        "CREATE VIEW pv AS SELECT a FROM plain",
        "CREATE VIEW both AS SELECT pv.a FROM pv, keyed",
        "CREATE TRIGGER pt AFTER INSERT ON plain BEGIN DELETE FROM keyed; END",
        "CREATE TRIGGER vt INSTEAD OF INSERT ON pv BEGIN SELECT 1; END",
        "CREATE VIRTUAL TABLE words USING fts5(body)",
        "INSERT INTO words(rowid, body) VALUES(7, 'quick fox'), (9, 'lazy dog')",
        "CREATE VIRTUAL TABLE vocabulary USING fts5vocab(words, row)",
        "CREATE VIRTUAL TABLE boxes USING rtree(id, x0, x1)",
        "INSERT INTO boxes VALUES(3, 1.0, 2.0)",
        "ANALYZE",
    ]);
    node
}

#[test]
fn a_binary_backup_is_an_ordinary_database_without_our_table() {
    let node = rich();
    let dump = node.dump();
    for (format, journal) in BINARY.into_iter().zip([2, 1, 1]) {
        let file = bytes(opened(&node, format.clone()));
        assert_eq!(file[18..20], [journal, journal], "{format:?}");
        assert!(
            !file.windows(RESERVED_TABLE.len()).any(|at| at == RESERVED_TABLE.as_bytes()),
            "{format:?}"
        );
        let scratch = Scratch::new();
        let (connection, _) = saved(&scratch, &file);
        assert_eq!(texts(&connection, "PRAGMA integrity_check"), ["ok"], "{format:?}");
        assert_eq!(
            texts(
                &connection,
                "SELECT name FROM sqlite_schema WHERE name LIKE '%ferrolite%' OR name LIKE 'gone%'"
            ),
            [""; 0]
        );
        assert_eq!(logical_dump(&connection).unwrap(), dump, "{format:?}");
        assert_eq!(
            texts(&connection, "SELECT rowid || '' FROM words WHERE words MATCH 'dog'"),
            ["9"]
        );
        connection.execute("CREATE TABLE more(x); INSERT INTO more VALUES(1)").unwrap();
    }
}

#[test]
fn a_large_table_of_ours_leaves_only_empty_pages_behind() {
    let mut node = Node::new();
    node.execute(&["CREATE TABLE t(x)", "INSERT INTO t VALUES('kept')"]);
    let Node { writer, scratch, .. } = node;
    drop(writer);
    let plain = Connection::open(&scratch.file(), Access::ReadWrite, None).unwrap();
    let fill = format!(
        "INSERT INTO {RESERVED_TABLE} WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g LIMIT 30000)
         SELECT 5000 + n, CAST(printf('secret-%.1000c', 'x') AS BLOB) FROM g"
    );
    plain.execute(&fill).unwrap();
    drop(plain);
    let options = BackupOptions { format: Format::Wal, compress: false };
    let file = bytes(Backup::open(&scratch.file(), &options, always()).unwrap());
    assert!(!file.windows(7).any(|at| at == b"secret-"));
    let (connection, _) = saved(&scratch, &file);
    assert_eq!(texts(&connection, "PRAGMA integrity_check"), ["ok"]);
    assert_eq!(texts(&connection, "SELECT x FROM t"), ["kept"]);
    let small = bytes(
        Backup::open(
            &scratch.file(),
            &BackupOptions { format: Format::Vacuumed, ..options },
            always(),
        )
        .unwrap(),
    );
    assert!(small.len() < 100_000 && file.len() > 30_000_000, "{} {}", small.len(), file.len());
}

#[test]
fn a_backup_has_the_state_at_its_start() {
    let mut node = Node::new();
    node.execute(&["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]);
    let before = node.dump();
    let formats = [Format::Wal, Format::Vacuumed, Format::Text { tables: Vec::new() }];
    let backups = formats.map(|format| opened(&node, format));
    let numbers = "WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g LIMIT 50)";
    node.execute(&[
        &format!("INSERT INTO t {numbers} SELECT randomblob(5000) FROM g"),
        "CREATE TABLE u(x)",
    ]);
    let [wal, vacuumed, text] = backups.map(bytes);
    for file in [wal, vacuumed] {
        let (connection, _) = saved(&node.scratch, &file);
        assert_eq!(logical_dump(&connection).unwrap(), before);
    }
    assert!(String::from_utf8(text).unwrap().ends_with("INSERT INTO \"t\" VALUES(1);\nCOMMIT;\n"));
}

#[test]
fn the_text_creates_the_same_database() {
    let node = rich();
    let sql = text(&node, &[]);
    assert!(!sql.contains(RESERVED_TABLE));
    let scratch = Scratch::new();
    let (connection, path) = saved(&scratch, b"");
    connection.execute(&sql).unwrap();
    assert_eq!(texts(&connection, "PRAGMA integrity_check"), ["ok"]);
    assert_eq!(texts(&connection, "SELECT rowid || '' FROM words WHERE words MATCH 'dog'"), ["9"]);
    assert_eq!(texts(&connection, "SELECT id || '' FROM boxes WHERE x0 < 1.5"), ["3"]);
    assert_eq!(texts(&connection, "SELECT seq || '' FROM sqlite_sequence"), ["42"]);
    let hex = "SELECT group_concat(hex(b) || typeof(c)) FROM plain";
    assert_eq!(texts(&connection, hex), texts(node.writer.connection(), hex));
    // The content of shadow tables depends on the order of writes. Everything else is equal.
    let of_clients = |dump: String| -> Vec<String> {
        let mut lines: Vec<String> = dump.lines().map(str::to_owned).collect();
        let shadow = lines
            .iter()
            .position(|line| line.starts_with("rows boxes_") || line.starts_with("rows words_"));
        lines.truncate(shadow.unwrap_or(lines.len()));
        lines
    };
    assert_eq!(of_clients(logical_dump(&connection).unwrap()), of_clients(node.dump()));
    drop(connection);
    assert!(std::fs::metadata(path).unwrap().len() > 0);
}

#[test]
fn the_text_has_the_usual_form() {
    let mut node = Node::new();
    node.execute(&[
        "CREATE TABLE foo (name text)",
        "INSERT INTO foo VALUES('it''s'), (NULL), (x'0aff')",
        "CREATE TABLE ai (id INTEGER PRIMARY KEY AUTOINCREMENT, r REAL)",
        "INSERT INTO ai VALUES(41, -2.5)",
    ]);
    assert_eq!(
        text(&node, &[]),
        "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n\
         CREATE TABLE ai (id INTEGER PRIMARY KEY AUTOINCREMENT, r REAL);\nINSERT INTO \"ai\" VALUES(41,-2.5);\n\
         CREATE TABLE foo (name text);\n\
         INSERT INTO \"foo\" VALUES('it''s');\nINSERT INTO \"foo\" VALUES(NULL);\nINSERT INTO \"foo\" VALUES(X'0AFF');\n\
         DELETE FROM \"sqlite_sequence\";\nINSERT INTO \"sqlite_sequence\" VALUES('ai',41);\nCOMMIT;\n"
    );
}

#[test]
fn a_backup_of_chosen_tables_contains_only_what_belongs_to_them() {
    let node = rich();
    let names = |sql: &str| -> Vec<String> {
        let made = sql.lines().filter_map(|line| line.strip_prefix("CREATE "));
        made.map(|line| line.split(['(', ' ']).take(3).collect::<Vec<_>>().join(" ")).collect()
    };
    let plain = text(&node, &["plain"]);
    assert_eq!(
        names(&plain),
        [
            "TABLE plain a,",
            "UNIQUE INDEX pi",
            "VIEW pv AS",
            "TRIGGER pt AFTER",
            "TRIGGER vt INSTEAD"
        ]
    );
    assert!(!plain.contains("sqlite_sequence") && !plain.contains("ANALYZE"));
    let both = names(&text(&node, &["plain", "keyed"]));
    assert!(
        both.contains(&"VIEW both AS".to_owned())
            && both.contains(&"INDEX all_of_it ON".to_owned()),
        "{both:?}"
    );
    let counted = text(&node, &["a_counted"]);
    let sequence = "DELETE FROM \"sqlite_sequence\" WHERE name IN ('a_counted');\n";
    assert!(counted.contains(sequence) && counted.contains("('a_counted',42);\n"), "{counted}");
    assert_eq!(text(&node, &["Plain"]), plain);
}

#[test]
fn a_compressed_backup_is_one_gzip_stream_with_the_same_content() {
    let node = rich();
    let plain = text(&node, &[]);
    let options = BackupOptions { format: Format::Text { tables: Vec::new() }, compress: true };
    let packed = bytes(Backup::open(&node.scratch.file(), &options, always()).unwrap());
    let mut unpacked = String::new();
    flate2::read::GzDecoder::new(&packed[..]).read_to_string(&mut unpacked).unwrap();
    assert_eq!(unpacked, plain);
}

/// Loads a text into a new node, like `/db/load`.
fn loaded(sql: &str) -> Node {
    let mut node = Node::new();
    let statements = vec![Statement { sql: sql.to_owned(), parameters: Vec::new() }];
    let result = show(&node.one(Action::Script(Request { statements, ..Request::default() })));
    assert!(result.len() == 1 && !result[0].contains("error"), "{result:?}");
    node
}

#[test]
fn a_table_with_the_most_columns_is_saved() {
    let columns: Vec<_> = (0..crate::limits::COLUMNS_MAX).map(|n| format!("c{n}")).collect();
    let mut node = Node::new();
    let create = format!("CREATE TABLE t({})", columns.join(", "));
    node.execute(&[&create, "INSERT INTO t(c7) VALUES(1)"]);
    assert_eq!(loaded(&text(&node, &[])).integer("SELECT sum(c7) FROM t"), 1);
}

#[test]
fn a_full_text_index_without_its_content_table_does_not_harm_the_rest() {
    let mut node = Node::new();
    node.execute(&[
        "CREATE TABLE c(t)",
        "INSERT INTO c VALUES('fox')",
        "CREATE VIRTUAL TABLE f USING fts5(t, content=c)",
        "INSERT INTO f(f) VALUES('rebuild')",
        "ALTER TABLE c RENAME TO c2",
    ]);
    let mut other = loaded(&text(&node, &[]));
    assert_eq!(other.integer("SELECT count(*) FROM c2"), 1);
    assert!(!other.execute(&["ALTER TABLE c2 RENAME TO c"])[0].contains("error"));
    assert_eq!(texts(other.writer.connection(), "SELECT t FROM f('fox')"), ["fox"]);
}

#[test]
fn a_restored_full_text_index_finds_the_same_rows() {
    let mut node = Node::new();
    node.execute(&[
        "CREATE TABLE n(id INTEGER PRIMARY KEY, b, gone)",
        "INSERT INTO n VALUES(1, 'a fox', 0), (2, 'the secret fox', 1)",
        "CREATE VIRTUAL TABLE nf USING fts5(b, content='n', content_rowid='id')",
        "INSERT INTO nf(rowid, b) SELECT id, b FROM n WHERE gone = 0",
        "CREATE VIRTUAL TABLE words USING fts5(x, content='')",
        "INSERT INTO words(rowid, x) VALUES(7, 'kept nowhere')",
    ]);
    let other = loaded(&text(&node, &[]));
    assert_eq!(texts(other.writer.connection(), "SELECT rowid || '' FROM nf('fox')"), ["1"]);
    assert_eq!(texts(other.writer.connection(), "SELECT rowid || '' FROM words('nowhere')"), ["7"]);
}

#[test]
fn strings_in_double_quotes_are_written_in_single_quotes() {
    let mut node = Node::new();
    node.execute(&[
        "CREATE TABLE t(a CHECK (a IN (\"x\", \"it's\")))",
        "CREATE INDEX i ON t(a || \"b\")",
    ]);
    node.execute(&["INSERT INTO t VALUES('x')", "CREATE TABLE u(c)"]);
    for sql in [
        "ALTER TABLE u RENAME COLUMN c TO d",
        "ALTER TABLE u ADD COLUMN e",
        "ALTER TABLE t RENAME TO v",
    ] {
        assert!(!node.execute(&[sql])[0].contains("error"), "{sql}");
    }
    let sql = text(&node, &[]);
    assert!(sql.contains("CHECK (a IN ('x', 'it''s'))") && sql.contains("a || 'b'"), "{sql}");
    assert_eq!(text(&loaded(&sql), &[]), sql);
}

#[test]
fn the_longest_rows_can_be_restored() {
    let mut node = Node::new();
    let quotes = "INSERT INTO t VALUES(replace(hex(zeroblob(8000000)), '0', ''''))";
    node.execute(&["CREATE TABLE t(x)", "INSERT INTO t VALUES(randomblob(16700000))", quotes]);
    let sql = text(&node, &[]);
    assert!(sql.len() > 65_000_000, "{}", sql.len());
    assert!(loaded(&sql).dump() == node.dump());
}

#[test]
fn damaged_rows_are_reported_and_all_others_are_written() {
    let mut node = Node::new();
    let rows = "WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g LIMIT 900)";
    node.execute(&[
        "CREATE TABLE a(x)",
        "CREATE TABLE b(id INTEGER PRIMARY KEY, x)",
        &format!("INSERT INTO b {rows} SELECT n, printf('row-%04d-%.100c', n, 'x') FROM g"),
        "CREATE TABLE c(x)",
        "INSERT INTO a VALUES('first')",
        "INSERT INTO c VALUES('last')",
    ]);
    let Node { writer, scratch, .. } = node;
    drop(writer);
    let mut file = std::fs::read(scratch.file()).unwrap();
    let at = file.windows(8).position(|at| at == b"row-0500").unwrap() / 4096 * 4096;
    file[at..at + 4096].fill(0xff);
    std::fs::write(scratch.file(), file).unwrap();
    for compress in [false, true] {
        let options = BackupOptions { format: Format::Text { tables: Vec::new() }, compress };
        let mut out = Vec::new();
        let written = Backup::open(&scratch.file(), &options, always()).unwrap().write_to(&mut out);
        let error = written.unwrap_err().to_string();
        assert!(error.contains("rows of table \"b\" are missing"), "{error}");
        let mut sql = Vec::new();
        match compress {
            true => assert!(flate2::read::GzDecoder::new(&out[..]).read_to_end(&mut sql).is_err()),
            false => sql = out,
        }
        let sql = String::from_utf8(sql).unwrap();
        let rows = sql.matches("row-0").count();
        assert!((850..900).contains(&rows), "{rows} rows");
        for part in
            ["'first'", "'last'", "row-0001", "row-0900", "\n-- rows of table \"b\" are missing"]
        {
            assert!(sql.contains(part), "{part}");
        }
        assert!(!sql.contains("COMMIT;\n"), "it is recognisably incomplete");
        assert_eq!(loaded(&format!("{sql}COMMIT;")).integer("SELECT count(*) FROM b"), rows as i64);
    }
}

#[test]
fn a_backup_that_must_end_fails_with_the_reason() {
    let node = rich();
    for format in [Format::Wal, Format::Text { tables: Vec::new() }] {
        let left = Arc::new(AtomicUsize::new(usize::MAX));
        let counter = Arc::clone(&left);
        let may_go_on: MayGoOn = Arc::new(move || match counter.fetch_sub(1, Ordering::SeqCst) {
            0 => Err(io::Error::other("the node is stopping")),
            _ => Ok(()),
        });
        let options = BackupOptions { format, compress: true };
        let backup = Backup::open(&node.scratch.file(), &options, may_go_on).unwrap();
        left.store(3, Ordering::SeqCst);
        let mut out = Vec::new();
        let error = backup.write_to(&mut out).unwrap_err().to_string();
        assert!(error.contains("the node is stopping"), "{error}");
        let mut unpacked = Vec::new();
        assert!(
            flate2::read::GzDecoder::new(&out[..]).read_to_end(&mut unpacked).is_err(),
            "it is recognisably incomplete"
        );
    }
    let never: MayGoOn = Arc::new(|| Err(io::Error::other("the database is being replaced")));
    let options = BackupOptions { format: Format::Vacuumed, compress: false };
    assert!(Backup::open(&node.scratch.file(), &options, never).is_err());
}

#[test]
fn a_backup_that_must_end_does_not_wait_for_its_client() {
    /// Takes a few bytes, and then nothing.
    struct Stalled(usize);
    impl Write for Stalled {
        fn write(&mut self, data: &[u8]) -> io::Result<usize> {
            let taken = data.len().min(self.0);
            self.0 -= taken;
            if taken == 0 { Err(io::ErrorKind::Interrupted.into()) } else { Ok(taken) }
        }
        fn flush(&mut self) -> io::Result<()> {
            unreachable!("it could wait for ever")
        }
    }
    let node = rich();
    for format in BINARY.into_iter().chain([Format::Text { tables: Vec::new() }]) {
        for compress in [false, true] {
            let asked = AtomicUsize::new(0);
            // The backup is waiting for its client by then.
            let may_go_on: MayGoOn = Arc::new(move || match asked.fetch_add(1, Ordering::SeqCst) {
                100_000.. => Err(io::Error::other("the node is stopping")),
                _ => Ok(()),
            });
            let options = BackupOptions { format: format.clone(), compress };
            let backup = Backup::open(&node.scratch.file(), &options, may_go_on).unwrap();
            let error = backup.write_to(&mut Stalled(100)).unwrap_err().to_string();
            assert!(error.contains("the node is stopping"), "{format:?}: {error}");
        }
    }
}

#[test]
fn files_of_vacuumed_backups_are_removed_at_once_or_at_the_next_start() {
    let node = rich();
    let files = |node: &Node| -> Vec<String> {
        let names =
            std::fs::read_dir(node.scratch.dir()).unwrap().map(|entry| entry.unwrap().file_name());
        let mut names: Vec<String> = names.map(|name| name.into_string().unwrap()).collect();
        names.sort();
        names
    };
    let before = files(&node);
    let backup = opened(&node, Format::Vacuumed);
    assert_eq!(files(&node), before, "even while it is being sent");
    drop(backup);
    std::fs::write(node.scratch.dir().join("db.sqlite.backup-7"), b"x").unwrap();
    discard(node.scratch.dir()).unwrap();
    assert_eq!(files(&node), before);
}
