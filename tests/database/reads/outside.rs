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
    let count = "SELECT count(*) FROM t";
    let reader = Connection::open(&database.path(), Access::ReadWrite, None).unwrap();
    for round in 1..=3 {
        insert();
        // The transaction uses the lock that the read before it has left.
        reader.execute(&format!("{count}; BEGIN; {count}")).unwrap();
        insert();
        assert_eq!(sqlite3(&database, count), format!("{}\n", 3 * round - 1));
        assert!(sqlite3(&database, CHECKPOINT).starts_with("1|"), "the reader is protected");
        assert_eq!(reader.query_integer(count).unwrap(), Some(3 * round - 2));
        reader.execute(&format!("COMMIT; {count}")).unwrap();
        insert();
        assert!(sqlite3(&database, CHECKPOINT).starts_with("0|"), "a write ends the kept locks");
    }
}
