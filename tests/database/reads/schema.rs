//! Pooled connections use the schema of the snapshot that they read, even if it changed since their
//! last read.

use super::*;
use ferrolite_sql::Readers;

/// Makes a pool with one connection, which reads the database before the schema changes.
fn one_reader(database: &Database, first: &str) -> Readers {
    let readers = database.readers_with(|options| options.connections_max = 1);
    assert!(!answer(&readers, &[first]).contains("error"), "{first}");
    readers
}

fn values(readers: &Readers, sql: &str) -> String {
    let shown = answer(readers, &[sql]);
    let values = shown.split_once("\"values\":").and_then(|(_, values)| values.strip_suffix("}]"));
    values.unwrap_or(&shown).to_owned()
}

#[test]
fn reads_of_the_schema_use_the_newest_one() {
    let database = Database::new("CREATE TABLE u(a, b)");
    let readers = one_reader(&database, "SELECT * FROM u");
    let changes = [
        ("DROP TABLE u; CREATE TABLE u(x)", "SELECT 1 IN u", "[[0]]"),
        ("CREATE INDEX i ON u(x)", "PRAGMA index_info(i)", "[[0,0,\"x\"]]"),
        (
            "CREATE INDEX j ON u(x DESC)",
            "PRAGMA index_list(u)",
            "[[0,\"j\",0,\"c\",0],[1,\"i\",0,\"c\",0]]",
        ),
        (
            "CREATE TABLE v(y REFERENCES u)",
            "PRAGMA foreign_key_list(v)",
            "[[0,0,\"u\",\"y\",null,\"NO ACTION\",\"NO ACTION\",\"NONE\"]]",
        ),
        (
            "ALTER TABLE v ADD COLUMN z INT",
            "SELECT group_concat(name) FROM pragma_table_info('v')",
            "[[\"y,z\"]]",
        ),
        (
            "ALTER TABLE v RENAME TO w",
            "PRAGMA table_info(w)",
            "[[0,\"y\",\"\",0,null,0],[1,\"z\",\"INT\",0,null,0]]",
        ),
        ("DROP TABLE w", "SELECT count(*) FROM pragma_table_info('w')", "[[0]]"),
        (
            "CREATE VIRTUAL TABLE f USING fts5(t); INSERT INTO f VALUES('a word')",
            "SELECT t FROM f('word')",
            "[[\"a word\"]]",
        ),
        ("CREATE VIEW s AS SELECT 7 AS n", "SELECT 7 IN s", "[[1]]"),
    ];
    for (change, sql, expected) in changes {
        // The cache may contain a statement with the same text but another meaning.
        answer(&readers, &[sql]);
        database.writer.execute(change).unwrap();
        assert_eq!(values(&readers, sql), expected, "{sql}");
    }
}

#[test]
fn the_newest_schema_decides_whether_a_request_only_reads() {
    let database = Database::new("CREATE TABLE t(a)");
    let readers = one_reader(&database, "SELECT * FROM t");
    database.writer.execute("CREATE TABLE u(a)").unwrap();
    assert!(readers.only_reads(&request(&["SELECT * FROM u"]), None).unwrap());
    database.writer.execute("DROP TABLE u").unwrap();
    assert!(!readers.only_reads(&request(&["SELECT * FROM u"]), None).unwrap());
}

/// SQLite runs a cached EXPLAIN again without compiling it, although it points to a schema that was
/// freed.
#[test]
fn a_repeated_explain_shows_the_current_tables() {
    let database = Database::new("CREATE TABLE t1(a, b); CREATE TABLE t2(a, b)");
    let readers = one_reader(&database, "SELECT 1");
    for round in 0..30 {
        let explain = "EXPLAIN INSERT INTO t1 SELECT * FROM t2";
        let shown = answer(&readers, &[explain]);
        assert!(shown.contains("OpenWrite") && !shown.contains("\\u"), "{round}: {shown}");
        let plan = answer(&readers, &["EXPLAIN QUERY PLAN SELECT * FROM t1"]);
        assert!(plan.contains("SCAN t1"), "{round}: {plan}");
        let columns: Vec<_> = (0..10).map(|n| format!("some_long_column_{round}_{n}")).collect();
        database
            .writer
            .execute(&format!("CREATE TABLE other_{round}({})", columns.join(",")))
            .unwrap();
        assert_eq!(values(&readers, "SELECT count(*) FROM t1"), "[[0]]");
    }
}

#[test]
fn a_full_text_table_passes_its_check_after_later_writes() {
    for module in ["fts5(x)", "fts4(x)"] {
        let database = Database::new(&format!(
            "CREATE VIRTUAL TABLE ft USING {module}; INSERT INTO ft VALUES('one')"
        ));
        let readers = one_reader(&database, "SELECT * FROM ft WHERE ft MATCH 'one'");
        for round in 0..20 {
            for sql in [
                "PRAGMA integrity_check(ft)",
                "PRAGMA quick_check",
                "SELECT integrity_check FROM PRAGMA_integrity_check('ft')",
            ] {
                database
                    .writer
                    .execute("INSERT INTO ft VALUES('two'), ('three'); INSERT INTO ft(ft) VALUES('optimize')")
                    .unwrap();
                answer(&readers, &["SELECT * FROM ft WHERE ft MATCH 'two'"]);
                database.writer.execute("INSERT INTO ft VALUES('four')").unwrap();
                assert_eq!(values(&readers, sql), "[[\"ok\"]]", "{module}, round {round}: {sql}");
            }
        }
    }
}

#[test]
fn clients_cannot_pass_a_pointer_to_the_node() {
    let database =
        Database::new("CREATE VIRTUAL TABLE f USING fts3(x); INSERT INTO f VALUES('word')");
    let readers = one_reader(&database, "SELECT 1");
    let address = Value::Blob(vec![65; 8]);
    let name = Value::Text(b"simple".to_vec());
    for (sql, parameters) in [
        ("SELECT fts3_tokenizer(?, ?)", vec![(None, name.clone()), (None, address)]),
        ("SELECT hex(fts3_tokenizer(?))", vec![(None, name)]),
    ] {
        let shown =
            answer_with(&readers, &with_parameters(sql, &parameters), EncodeOptions::default());
        assert_eq!(shown, error("no such function: fts3_tokenizer"), "{sql}");
    }
    for call in [
        "fts5(NULL)",
        "rtreenode(2, x'0000000100')",
        "rtreedepth(x'0001')",
        "geopoly_debug(1)",
        "sqlite_log(1, 'x')",
    ] {
        let shown = answer(&readers, &[&format!("SELECT {call}")]);
        assert!(shown.contains("not authorized to use function"), "{call}: {shown}");
    }
    assert_eq!(values(&readers, "SELECT * FROM f WHERE f MATCH 'word'"), "[[\"word\"]]");
}
