//! Reads beside another process that has the same file open.

use super::*;
use crate::support::needs;
use std::process::Command;

fn sqlite3(database: &Database, sql: &str) -> String {
    let output = Command::new("sqlite3").arg(database.path()).arg(sql).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn another_process_reads_the_newest_rows_beside_kept_read_locks() {
    needs!("sqlite3");
    const CHECKPOINT: &str = "PRAGMA wal_checkpoint(TRUNCATE)";
    let database = Database::new("CREATE TABLE t (a)");
    let insert = || database.writer.execute("INSERT INTO t VALUES (1)").unwrap();
    let begin = || {
        insert();
        let reader = Connection::open(&database.path(), Access::ReadWrite, None).unwrap();
        reader.execute("BEGIN; SELECT count(*) FROM t").unwrap();
        reader
    };
    for round in 1..=3 {
        // Each has another snapshot, so together they use all read marks.
        drop([begin(), begin(), begin(), begin()]);
        let reader = begin();
        insert();
        assert_eq!(sqlite3(&database, "SELECT count(*) FROM t"), format!("{}\n", 6 * round));
        assert!(sqlite3(&database, CHECKPOINT).starts_with("1|"), "the reader is protected");
        assert_eq!(reader.query_integer("SELECT count(*) FROM t").unwrap(), Some(6 * round - 1));
        drop(reader);
        assert_eq!(database.writer.query_integer(CHECKPOINT).unwrap(), Some(0), "it is not busy");
    }
}
