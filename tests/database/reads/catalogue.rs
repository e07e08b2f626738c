//! Reads of the schema table give the same results as on a database without the internal table.

use super::{Database, ENDLESS, answer, request};
use ferrolite_base::command::StatementResult;
use ferrolite_sql::{ReadError, Readers};
use std::time::{Duration, Instant};

/// The internal table, as a node creates it.
const OWN_TABLE: &str = "PRAGMA writable_schema=ON; CREATE TABLE sqlite_ferrolite(id INTEGER PRIMARY KEY, value BLOB);
     UPDATE sqlite_schema SET rowid=0; PRAGMA writable_schema=OFF; INSERT INTO sqlite_ferrolite VALUES(1, x'00')";

const SCHEMA: &str = "CREATE TABLE t(a INTEGER PRIMARY KEY AUTOINCREMENT, b UNIQUE); INSERT INTO t VALUES(1, 7);
     CREATE INDEX i ON t(b, a); CREATE VIEW tables AS SELECT name FROM sqlite_master WHERE type = 'table';
     CREATE TRIGGER g AFTER INSERT ON t BEGIN SELECT 1; END; CREATE VIRTUAL TABLE f USING fts5(x); ANALYZE";

/// Two databases with the same data: one has the internal table, the other does not.
struct Twins {
    with: Database,
    without: Database,
    readers: [Readers; 2],
}

impl Twins {
    fn new(schema: &str) -> Twins {
        let (with, without) = (Database::new(OWN_TABLE), Database::new(""));
        let readers = [with.readers(), without.readers()];
        let twins = Twins { with, without, readers };
        twins.execute(schema);
        twins
    }

    fn execute(&self, sql: &str) {
        self.with.writer.execute(sql).unwrap();
        self.without.writer.execute(sql).unwrap();
    }

    fn compare(&self, statements: &[&str]) -> String {
        let [with, without] = self.readers.each_ref().map(|readers| answer(readers, statements));
        assert_eq!(with, without, "{statements:?}");
        assert!(!with.contains("ferrolite"), "{statements:?}: {with}");
        with
    }
}

#[test]
fn no_read_of_the_schema_shows_the_internal_table() {
    let twins = Twins::new(SCHEMA);
    let all = "type, name, tbl_name, sql";
    for sql in [
        format!("SELECT {all} FROM sqlite_master"),
        format!("SELECT {all} FROM \"SQLite_Schema\" ORDER BY name"),
        format!("SELECT rowid, {all} FROM main.sqlite_master ORDER BY rowid DESC"),
        format!("SELECT * FROM (SELECT {all} FROM 'main'.[sqlite_schema])"),
    ] {
        assert!(twins.compare(&[&sql]).contains("CREATE TABLE t("), "{sql}");
    }
    for sql in [
        "SELECT count(*) FROM sqlite_master",
        "SELECT 1 FROM sqlite_schema WHERE rowid = 0",
        "SELECT * FROM tables ORDER BY name",
        "SELECT min(name), EXISTS (SELECT 1 FROM sqlite_schema WHERE name LIKE 'sqlite_f%') FROM sqlite_master",
        "SELECT b FROM t LEFT JOIN sqlite_master m ON m.rootpage = 2 AND m.name LIKE 'sqlite_f%'",
        "WITH c AS (SELECT count(*) AS n FROM sqlite_master) SELECT n, b FROM c, t",
        "SELECT m.name, p.name FROM sqlite_master AS m, pragma_table_info(m.name) AS p ORDER BY 1, 2",
        "PRAGMA table_list",
        "PRAGMA table_list(sqlite_ferro)",
        "SELECT schema, name, type, ncol FROM pragma_table_list ORDER BY name",
        "SELECT name, count(*) FROM dbstat GROUP BY name ORDER BY name",
        "PRAGMA integrity_check",
        "SELECT 1; SELECT name FROM sqlite_master",
        "EXPLAIN QUERY PLAN SELECT name FROM sqlite_master",
    ] {
        twins.compare(&[sql]);
    }
    for pragma in ["table_info", "table_xinfo", "index_list", "foreign_key_list"] {
        twins.compare(&[&format!("SELECT count(*) FROM pragma_{pragma}('SQLITE_ferrolite')")]);
        let direct = answer(&twins.readers[0], &[&format!("PRAGMA {pragma}(sqlite_ferrolite)")]);
        assert_eq!(direct, "[{}]", "no rows");
    }
}

#[test]
fn the_schema_and_the_data_are_read_from_one_snapshot() {
    let twins = Twins::new(SCHEMA);
    let read = [
        "SELECT count(*) FROM t",
        "SELECT count(*), (SELECT count(*) FROM t) FROM sqlite_master",
        "PRAGMA table_list",
    ];
    twins.compare(&read);
    for round in 0..20 {
        twins.execute("INSERT INTO t(b) SELECT max(b) + 1 FROM t");
        twins.compare(&read);
        // Create enough tables for a schema table of many pages, which then shrinks again.
        let columns = "a_column_with_a_rather_long_name_".repeat(20);
        let mut schema = String::new();
        for table in 0..20 {
            match round < 10 {
                true => schema += &format!("CREATE TABLE x{round}_{table}({columns});"),
                false => schema += &format!("DROP TABLE x{}_{table};", round - 10),
            }
        }
        twins.execute(&schema);
        twins.compare(&read);
        twins.compare(&[
            "SELECT rowid, type, name, sql FROM sqlite_master",
            "SELECT name FROM tables",
        ]);
    }
    twins.execute("VACUUM");
    twins.compare(&["SELECT type, name, sql FROM sqlite_master"]);
}

#[test]
fn a_view_that_is_changed_to_read_the_schema_is_detected() {
    let twins = Twins::new(
        "CREATE TABLE t(name); INSERT INTO t VALUES('x'); CREATE VIEW v AS SELECT name FROM t",
    );
    assert!(twins.compare(&["SELECT * FROM v"]).contains("[[\"x\"]]"));
    twins.execute("DROP VIEW v; CREATE VIEW v AS SELECT name FROM sqlite_master");
    assert!(twins.compare(&["SELECT * FROM v"]).contains("[[\"t\"],[\"v\"]]"));
}

#[test]
fn a_deadline_during_any_step_of_a_schema_read_is_a_timeout() {
    let database = Database::new(&format!("{OWN_TABLE};{SCHEMA}"));
    let readers = database.readers();
    let (mut answered, mut late, mut time_us) = (0, 0, 0);
    for round in 0..100_000 {
        // The time grows until it is enough on this machine, and then begins again.
        time_us += 10 + time_us / 8;
        // Each read finds a changed schema and must process all of it again.
        database.writer.execute("CREATE TABLE x(a); DROP TABLE x").unwrap();
        let mut results: Vec<StatementResult> = Vec::new();
        let deadline = Some(Instant::now() + Duration::from_micros(time_us));
        match readers.query(
            &request(&["SELECT count(*) FROM sqlite_master"]),
            deadline,
            &mut results,
        ) {
            Err(ReadError::DeadlineExceeded) => continue,
            outcome => outcome.unwrap(),
        }
        match &results[..] {
            [StatementResult::Rows { .. }] => (answered, time_us) = (answered + 1, round % 50),
            [StatementResult::Error { text, .. }] if text == "query timeout" => late += 1,
            other => panic!("{other:?}"),
        }
        if answered >= 20 && late >= 20 {
            return;
        }
    }
    panic!("{answered} were in time and {late} were not: too few to tell");
}

#[test]
fn a_long_schema_read_ends_at_its_deadline_or_when_the_pool_closes() {
    let database = Database::new(OWN_TABLE);
    let readers = database.readers();
    let endless = format!("SELECT name FROM sqlite_master UNION ALL {ENDLESS}");
    let endless = endless.replace("UNION ALL WITH", "UNION ALL SELECT * FROM (WITH") + ")";
    let results = super::with_deadline(|deadline| {
        let mut results: Vec<StatementResult> = Vec::new();
        let statements = request(&[&endless, "SELECT count(*) FROM sqlite_master"]);
        readers.query(&statements, Some(deadline), &mut results).ok().map(|()| results)
    });
    assert!(
        matches!(&results[0], StatementResult::Error { text, .. } if text == "query timeout"),
        "{results:?}"
    );
    assert_eq!(
        answer(&readers, &["SELECT count(*) AS n FROM sqlite_master"]),
        answer(&readers, &["SELECT 0 AS n"])
    );
    std::thread::scope(|scope| {
        let reading = scope.spawn(|| answer(&readers, &[&endless]));
        while readers.status().in_use == 0 {
            std::thread::yield_now();
        }
        readers.close(Duration::from_millis(50));
        assert_eq!(reading.join().unwrap(), super::error("interrupted"));
    });
}
