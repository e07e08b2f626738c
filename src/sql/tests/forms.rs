//! Every form of statement that SQLite documents has the same effect here as in stock SQLite,
//! except for the documented differences. In particular, SQL that SQLite and its virtual tables run
//! internally must not be treated as SQL of the client.

use super::*;

/// Runs the statements one by one, here and in stock SQLite. The results and the content of the
/// database must be equal.
fn same_as_stock(statements: &[&str]) {
    let mut node = Node::new();
    let stock = ferrolite_sqlite::Connection::open(
        Path::new(":memory:"),
        ferrolite_sqlite::Access::ReadWrite,
        None,
    )
    .unwrap();
    let mut copied = false;
    for sql in statements {
        let expected = query_all(&stock, sql);
        let shown = show(&node.one(request(&[sql])));
        match expected {
            Ok(rows) => {
                assert!(!shown[0].starts_with("error"), "{sql}: {shown:?}");
                let expected = match shown[0].contains(": ") {
                    true => format!(": {}", rows.join(" ")),
                    false => format!("{}/{}", stock.last_insert_rowid(), stock.changes()),
                };
                // VACUUM and ANALYZE may change `last_insert_rowid()`. After them, only the number
                // of affected rows is compared.
                copied |= ["VACUUM", "ANALYZE"].iter().any(|word| sql.starts_with(word));
                let affected = format!("/{}", stock.changes());
                let is_same =
                    shown[0].ends_with(&expected) || copied && shown[0].ends_with(&affected);
                assert!(is_same, "{sql}: {shown:?}, {expected}");
            }
            Err(error) => assert_eq!(shown, [format!("error: {}", error.text)], "{sql}"),
        }
    }
    let schema = "SELECT coalesce(sql, name) FROM sqlite_schema WHERE name NOT LIKE 'sqlite_%' ORDER BY name";
    assert_eq!(
        node.writer.connection().query_texts(schema).unwrap(),
        stock.query_texts(schema).unwrap()
    );
    let check = "PRAGMA integrity_check";
    assert_eq!(
        node.writer.connection().query_texts(check).unwrap(),
        stock.query_texts(check).unwrap()
    );
    assert!(!show(&node.restart().one(request(&["SELECT 1"])))[0].starts_with("error"));
}

/// The rows of the last statement, one text for each row.
fn query_all(
    connection: &ferrolite_sqlite::Connection,
    sql: &str,
) -> Result<Vec<String>, ferrolite_sqlite::SqliteError> {
    let (mut rest, mut rows) = (sql, Vec::new());
    while !rest.is_empty() {
        let (statement, used) = connection.prepare(rest)?;
        rest = &rest[used..];
        let Some(mut statement) = statement else { continue };
        rows.clear();
        while statement.step()? == ferrolite_sqlite::Step::Row {
            let value = |at| match statement.column(at) {
                ferrolite_base::command::ValueRef::Null => "null".to_owned(),
                ferrolite_base::command::ValueRef::Integer(i) => i.to_string(),
                ferrolite_base::command::ValueRef::Real(r) => r.to_string(),
                ferrolite_base::command::ValueRef::Text(t) => {
                    String::from_utf8_lossy(t).into_owned()
                }
                ferrolite_base::command::ValueRef::Blob(b) => format!("{b:?}"),
            };
            rows.push((0..statement.column_count()).map(value).collect::<Vec<_>>().join(","));
        }
    }
    Ok(rows)
}

#[test]
fn every_form_of_alter_table() {
    same_as_stock(&[
        "CREATE TABLE t(a INT, b TEXT)",
        "INSERT INTO t VALUES(1, 'x'), (2, NULL)",
        "CREATE TABLE s(a INT) STRICT",
        "INSERT INTO s VALUES(1)",
        "CREATE TABLE w(a INT PRIMARY KEY, b) WITHOUT ROWID",
        "INSERT INTO w VALUES(1, 2)",
        "CREATE VIEW v AS SELECT a, b FROM t",
        "CREATE INDEX i ON t(b) WHERE a > 0",
        "CREATE TRIGGER tr AFTER INSERT ON t BEGIN UPDATE t SET b = new.a WHERE a = new.a; END",
        // Adds columns, also such that SQLite must check with the existing rows.
        "ALTER TABLE s ADD COLUMN b INT",
        "ALTER TABLE s ADD COLUMN c INT DEFAULT 5",
        "ALTER TABLE s ADD COLUMN d INT DEFAULT 'text'",
        "ALTER TABLE t ADD COLUMN c INT CHECK (c > 0)",
        "ALTER TABLE t ADD COLUMN d INT DEFAULT 1 CHECK (d > 0)",
        "ALTER TABLE t ADD COLUMN e INT DEFAULT 1 CHECK (e > 1)",
        "ALTER TABLE t ADD COLUMN e INT AS (a + 1) NOT NULL",
        "ALTER TABLE t ADD COLUMN f INT GENERATED ALWAYS AS (b) VIRTUAL NOT NULL",
        "ALTER TABLE t ADD COLUMN f INT AS (a) STORED",
        "ALTER TABLE t ADD f INT NOT NULL",
        "ALTER TABLE t ADD f INT NOT NULL DEFAULT 7",
        "ALTER TABLE t ADD g TEXT COLLATE NOCASE DEFAULT 'g'",
        "ALTER TABLE t ADD h DEFAULT CURRENT_TIMESTAMP",
        "ALTER TABLE t ADD h REFERENCES w(a)",
        "ALTER TABLE t ADD k UNIQUE",
        "ALTER TABLE w ADD c INT CHECK (c IS NULL OR c > 0)",
        "ALTER TABLE main.w ADD d INT AS (a * 2) NOT NULL",
        "INSERT INTO s(a, b) VALUES(2, 'not a number')",
        "INSERT INTO t(a, c) VALUES(3, 0)",
        "INSERT INTO t(a, c) VALUES(3, 4)",
        "SELECT * FROM t ORDER BY a",
        // Renames columns, and then tables.
        "ALTER TABLE t RENAME COLUMN a TO aa",
        "ALTER TABLE t RENAME b TO \"b b\"",
        "ALTER TABLE t RENAME aa TO g",
        "ALTER TABLE t RENAME TO \"t t\"",
        "ALTER TABLE \"t t\" RENAME TO t",
        "ALTER TABLE w RENAME TO t",
        "ALTER TABLE v RENAME TO x",
        "SELECT * FROM v ORDER BY aa",
        // Drops columns.
        "ALTER TABLE t DROP COLUMN c",
        "ALTER TABLE t DROP g",
        "ALTER TABLE t DROP aa",
        "ALTER TABLE w DROP a",
        "ALTER TABLE w DROP COLUMN d",
        // Adds and drops constraints.
        "ALTER TABLE s ADD CONSTRAINT positive CHECK (a > 0)",
        "ALTER TABLE s ADD CONSTRAINT positive CHECK (a > -1)",
        "ALTER TABLE s ADD CONSTRAINT big CHECK (a > 100)",
        "ALTER TABLE s ADD CHECK (a < 1000)",
        "ALTER TABLE s ALTER COLUMN a SET NOT NULL",
        "ALTER TABLE s ALTER b SET NOT NULL",
        "INSERT INTO s(a) VALUES(-1)",
        "INSERT INTO s(a) VALUES(NULL)",
        "ALTER TABLE s DROP CONSTRAINT positive",
        "ALTER TABLE s DROP CONSTRAINT nope",
        "ALTER TABLE s ALTER a DROP NOT NULL",
        "INSERT INTO s(a) VALUES(-1), (NULL)",
        "SELECT * FROM s ORDER BY a",
        "SELECT * FROM w",
    ]);
}

#[test]
fn every_form_of_table_view_trigger_and_index() {
    same_as_stock(&[
        "CREATE TABLE IF NOT EXISTS t(id INTEGER PRIMARY KEY AUTOINCREMENT, a TEXT NOT NULL ON CONFLICT IGNORE, b INT DEFAULT (1 + 1),
            c AS (a || b) STORED, d GENERATED ALWAYS AS (b * 2), UNIQUE(a, b) ON CONFLICT REPLACE, CHECK (b < 100))",
        "CREATE TABLE u(x ANY, y REAL, z BLOB, PRIMARY KEY(x, y DESC)) STRICT, WITHOUT ROWID",
        "CREATE TABLE copy AS SELECT * FROM t",
        "CREATE TABLE k(t REFERENCES t(id) ON DELETE SET NULL ON UPDATE CASCADE MATCH FULL DEFERRABLE INITIALLY DEFERRED)",
        "INSERT INTO t(a) VALUES('a'), ('b'), (NULL)",
        "INSERT INTO t(a, b) VALUES('a', 2) RETURNING id, a, c, d",
        "INSERT OR FAIL INTO t(id, a) VALUES(9, 'i'), (9, 'j')",
        "INSERT INTO t(id, a) VALUES(9, 'k') ON CONFLICT(id) DO UPDATE SET a = excluded.a || t.a WHERE t.id = 9 RETURNING a",
        "INSERT INTO t(id, a) VALUES(9, 'k') ON CONFLICT DO NOTHING",
        "INSERT INTO t(id, a) SELECT 9, 'm' WHERE true ON CONFLICT(id) DO NOTHING ON CONFLICT DO UPDATE SET b = 7",
        "REPLACE INTO t(id, a) VALUES(9, 'n')",
        "INSERT INTO u DEFAULT VALUES",
        "INSERT INTO u VALUES(1, 2.5, x'00ff')",
        "UPDATE t SET (a, b) = (SELECT 'z', 5) WHERE id = 9",
        "UPDATE t SET b = u.y FROM u WHERE u.x = 1 AND t.id = 9 RETURNING b",
        "UPDATE OR IGNORE t SET id = 1",
        "CREATE INDEX i ON t(lower(a), b DESC) WHERE b IS NOT NULL",
        "CREATE UNIQUE INDEX IF NOT EXISTS j ON t(a COLLATE NOCASE)",
        "SELECT id FROM t INDEXED BY i WHERE lower(a) = 'z' AND b IS NOT NULL",
        "CREATE VIEW IF NOT EXISTS v(one, two) AS WITH w AS MATERIALIZED (SELECT a, b FROM t) SELECT * FROM w",
        "CREATE TRIGGER v1 INSTEAD OF INSERT ON v BEGIN INSERT INTO t(a, b) VALUES(new.one, new.two); END",
        "CREATE TRIGGER v2 INSTEAD OF UPDATE OF two ON v WHEN new.two > 3 BEGIN UPDATE t SET b = new.two WHERE a = old.one; END",
        "CREATE TRIGGER v3 INSTEAD OF DELETE ON v BEGIN DELETE FROM t WHERE a = old.one; SELECT RAISE(IGNORE); END",
        "CREATE TRIGGER t1 BEFORE DELETE ON t FOR EACH ROW WHEN old.id = 1 BEGIN SELECT RAISE(ABORT, 'the ' || 'first'); END",
        "CREATE TRIGGER t2 AFTER UPDATE OF a ON t BEGIN INSERT OR REPLACE INTO u VALUES(new.a, new.id, NULL); DELETE FROM k; END",
        "INSERT INTO v VALUES('via', 4)",
        "UPDATE v SET two = 9 WHERE one = 'via'",
        "DELETE FROM v WHERE one = 'z'",
        "DELETE FROM t WHERE id = 1",
        "UPDATE t SET a = a || '!'",
        "SELECT * FROM t ORDER BY id",
        "SELECT * FROM u ORDER BY x, y",
        "SELECT * FROM sqlite_sequence",
        "REINDEX",
        "REINDEX t",
        "REINDEX nocase",
        "DROP TRIGGER t2",
        "DROP VIEW v",
        "DROP INDEX IF EXISTS j",
        "DROP TABLE k",
        "EXPLAIN QUERY PLAN SELECT * FROM t WHERE id = 1",
        "ANALYZE",
        "ANALYZE main.t",
        "ANALYZE i",
        "VACUUM",
        "PRAGMA table_xinfo(t)",
        "PRAGMA index_xinfo(i)",
        "PRAGMA foreign_key_check",
        "PRAGMA quick_check(t)",
        "PRAGMA user_version(5)",
        "PRAGMA user_version",
        "PRAGMA incremental_vacuum(2)",
        "PRAGMA optimize",
    ]);
}

#[test]
fn every_command_of_the_full_text_tables() {
    same_as_stock(&[
        "CREATE VIRTUAL TABLE f USING fts5(a, b UNINDEXED, c, prefix='2 3', tokenize=\"porter unicode61 remove_diacritics 2\")",
        "INSERT INTO f VALUES('running fox', 1, 'one'), ('lazy dogs', 2, 'two'), ('foxes run', 3, 'three')",
        "SELECT rowid, a, highlight(f, 0, '<', '>'), snippet(f, -1, '[', ']', '..', 3) FROM f WHERE f MATCH 'run* AND NOT two' ORDER BY rank",
        "SELECT rowid FROM f('fox') ORDER BY bm25(f, 10.0, 5.0)",
        "UPDATE f SET a = 'a sleeping cat' WHERE rowid = 2",
        "DELETE FROM f WHERE f MATCH 'cat'",
        "INSERT INTO f(f) VALUES('optimize')",
        "INSERT INTO f(f, rank) VALUES('merge', 500)",
        "INSERT INTO f(f, rank) VALUES('automerge', 8)",
        "INSERT INTO f(f, rank) VALUES('usermerge', 4)",
        "INSERT INTO f(f, rank) VALUES('crisismerge', 16)",
        "INSERT INTO f(f, rank) VALUES('pgsz', 4072)",
        "INSERT INTO f(f, rank) VALUES('rank', 'bm25(10.0, 5.0)')",
        "INSERT INTO f(f, rank) VALUES('secure-delete', 1)",
        "INSERT INTO f(f) VALUES('rebuild')",
        "INSERT INTO f(f) VALUES('integrity-check')",
        "INSERT INTO f(f, rank) VALUES('integrity-check', 1)",
        "INSERT INTO f(f) VALUES('flush')",
        "INSERT INTO f(f) VALUES('nonsense')",
        "CREATE VIRTUAL TABLE vocab USING fts5vocab(f, col)",
        "SELECT * FROM vocab",
        "CREATE VIRTUAL TABLE places USING fts5vocab('f', instance)",
        "SELECT * FROM places",
        "CREATE TABLE content(id INTEGER PRIMARY KEY, x, y)",
        "INSERT INTO content VALUES(1, 'some words', 'more words')",
        "CREATE VIRTUAL TABLE e USING fts5(x, y, content=content, content_rowid=id)",
        "INSERT INTO e(e) VALUES('rebuild')",
        "INSERT INTO e(e, rowid, x, y) VALUES('delete', 1, 'some words', 'more words')",
        "SELECT count(*) FROM e WHERE e MATCH 'words'",
        "CREATE VIRTUAL TABLE less USING fts5(x, content='', contentless_delete=1, columnsize=1, detail=column)",
        "INSERT INTO less(rowid, x) VALUES(4, 'nothing is kept')",
        "DELETE FROM less WHERE rowid = 4",
        "INSERT INTO less(less) VALUES('delete-all')",
        "CREATE VIRTUAL TABLE tri USING fts5(x, tokenize='trigram case_sensitive 1')",
        "INSERT INTO tri VALUES('substring')",
        "SELECT x FROM tri WHERE x GLOB '*bstr*'",
        "ALTER TABLE f RENAME TO g",
        "SELECT count(*) FROM g WHERE g MATCH 'fox'",
        "DROP TABLE g",
        "CREATE VIRTUAL TABLE h USING fts4(a, b, tokenize=porter, prefix='1', matchinfo=fts3, order=desc, notindexed=b, languageid=l)",
        "INSERT INTO h(a, b) VALUES('running fox', 'x'), ('lazy dogs', 'y')",
        "SELECT docid, offsets(h), snippet(h), hex(matchinfo(h)) FROM h WHERE h MATCH 'a:run* OR dogs'",
        "INSERT INTO h(h) VALUES('optimize')",
        "SELECT optimize(h) FROM h LIMIT 1",
        "INSERT INTO h(h) VALUES('rebuild')",
        "INSERT INTO h(h) VALUES('integrity-check')",
        "INSERT INTO h(h) VALUES('merge=20,4')",
        "INSERT INTO h(h) VALUES('automerge=4')",
        "CREATE VIRTUAL TABLE aux USING fts4aux(h)",
        "SELECT term, documents FROM aux WHERE col = '*'",
        "UPDATE h SET a = 'cat' WHERE docid = 2",
        "DELETE FROM h WHERE docid = 1",
        "ALTER TABLE h RENAME TO hh",
        "SELECT * FROM hh",
        "CREATE VIRTUAL TABLE f3 USING fts3(x TEXT, tokenize=unicode61)",
        "INSERT INTO f3(docid, x) VALUES(7, 'grün')",
        "SELECT docid FROM f3 WHERE x MATCH 'grun'",
        "CREATE VIRTUAL TABLE tok USING fts3tokenize(simple)",
        "SELECT token, start, end, position FROM tok WHERE input = 'This is'",
        "CREATE VIRTUAL TABLE ext USING fts4(content=content, x, y)",
        "INSERT INTO ext(ext) VALUES('rebuild')",
        "SELECT x FROM ext WHERE ext MATCH 'more'",
        "DROP TABLE hh",
        "DROP TABLE f3",
        "VACUUM",
        "SELECT count(*) FROM e WHERE e MATCH 'nothing'",
    ]);
}

#[test]
fn every_form_of_the_spatial_tables_and_table_valued_functions() {
    same_as_stock(&[
        "CREATE VIRTUAL TABLE r USING rtree(id, x0, x1, y0, y1, +name TEXT, +note BLOB)",
        "INSERT INTO r VALUES(1, 0, 10, 0, 10, 'one', x'01'), (2, 5, 6, 5, 6, 'two', NULL)",
        "INSERT INTO r(id, x0, x1, y0, y1) VALUES(3, 9, 1, 0, 0)",
        "INSERT OR REPLACE INTO r VALUES(2, 20, 21, 5, 6, 'new', NULL)",
        "UPDATE r SET name = 'changed' WHERE id = 2",
        "SELECT id, name FROM r WHERE x1 >= 5 AND x0 <= 8",
        "SELECT rtreecheck('r')",
        "DELETE FROM r WHERE id = 1",
        "CREATE VIRTUAL TABLE ri USING rtree_i32(id, a, b)",
        "INSERT INTO ri VALUES(1, -5, 5)",
        "ALTER TABLE ri RENAME TO rj",
        "SELECT * FROM rj",
        "CREATE VIRTUAL TABLE g USING geopoly(a, b)",
        "INSERT INTO g(_shape, a) VALUES('[[0,0],[4,0],[4,3],[0,0]]', 1), (geopoly_regular(1, 1, 1, 6), 2)",
        "SELECT a, geopoly_area(_shape) > 2 FROM g WHERE geopoly_overlap(_shape, '[[0,0],[1,0],[1,1],[0,1],[0,0]]')",
        "SELECT a, geopoly_json(_shape) FROM g WHERE geopoly_within(_shape, geopoly_bbox('[[0,0],[9,0],[9,9],[0,0]]')) AND a = 1",
        "UPDATE g SET b = 3 WHERE rowid = 1",
        "DELETE FROM g",
        "DROP TABLE r",
        "DROP TABLE g",
        "CREATE TABLE j(doc)",
        "INSERT INTO j VALUES('{\"a\": [1, 2, {\"b\": 3}]}')",
        "SELECT key, value, type, fullkey FROM j, json_each(doc, '$.a')",
        "SELECT fullkey, atom FROM j, json_tree(j.doc) WHERE atom IS NOT NULL",
        "SELECT doc -> 'a', doc ->> '$.a[0]', hex(jsonb(doc)) FROM j",
        "CREATE TABLE names AS SELECT name FROM pragma_table_info('j')",
        "SELECT * FROM names",
        "CREATE TRIGGER jt AFTER INSERT ON j BEGIN INSERT INTO names SELECT name FROM pragma_index_list('j'); END",
        "INSERT INTO j VALUES(1)",
        "VACUUM",
    ]);
}

#[test]
fn a_trigger_that_could_never_run_is_refused() {
    let mut node = Node::new();
    node.execute(&[
        "CREATE TABLE t(a, b AS (a))",
        "CREATE TABLE log(x)",
        "CREATE VIEW lists AS SELECT name FROM pragma_table_list",
        "CREATE VIEW v AS SELECT a FROM t",
    ]);
    for (event, body) in [
        ("INSERT ON t", "INSERT INTO log SELECT name FROM pragma_table_list"),
        ("UPDATE OF a ON t", "INSERT INTO log SELECT * FROM lists"),
        ("INSERT ON t", "INSERT INTO log VALUES(fts5_locale('a', 'b'))"),
        (
            "INSERT ON t",
            "SELECT 1; DELETE FROM log WHERE x IN (SELECT file FROM pragma_database_list)",
        ),
    ] {
        let shown = node.execute(&[&format!("CREATE TRIGGER tr AFTER {event} BEGIN {body}; END")]);
        assert!(shown[0].starts_with("error"), "{body}");
    }
    let instead = "CREATE TRIGGER tr INSTEAD OF UPDATE ON v BEGIN INSERT INTO log SELECT name FROM pragma_module_list; END";
    assert!(node.execute(&[instead])[0].contains("differs between nodes"));
    let later = "CREATE TRIGGER later AFTER INSERT ON t BEGIN INSERT INTO nope SELECT name FROM pragma_table_info('t'); END";
    assert_eq!(
        node.execute(&[later, "CREATE TABLE nope(x)", "INSERT INTO t VALUES(1)"]),
        ["0/0", "0/0", "1/1"]
    );
    assert_eq!(node.integer("SELECT count(*) FROM nope"), 1);
    assert_eq!(node.integer("SELECT count(*) FROM sqlite_schema WHERE type = 'trigger'"), 1);
}
