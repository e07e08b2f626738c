//! Transactions that wait for their clients keep their view, and do not keep the WAL.

use super::*;
use ferrolite_sqlite::wal::squash::Wal;

const SUM: &str = "SELECT count(*), sum(n), sum(length(body)) FROM t";

fn filled() -> Db {
    Db::new(&[
        "CREATE TABLE churn(body)",
        "CREATE TABLE own(n)",
        "CREATE TABLE t(id INTEGER PRIMARY KEY, n, body)",
        "INSERT INTO t WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 400)
         SELECT n, 0, zeroblob(3000) FROM c",
    ])
}

fn frames(db: &Db) -> u32 {
    Wal::of(db.node.writer.connection()).unwrap().frames()
}

/// Rewrites the same few pages until the WAL starts again.
fn restart_wal(db: &mut Db) {
    loop {
        let before = frames(db);
        assert!(before < 30_000, "the transactions hold the WAL");
        db.node.execute(&["REPLACE INTO churn(rowid, body) VALUES (1, randomblob(1000000))"]);
        if frames(db) < before {
            return;
        }
        db.node.writer.tidy_up(false).unwrap();
    }
}

#[test]
fn the_wal_starts_again_beside_abandoned_transactions() {
    let mut db = filled();
    let mut open = Vec::new();
    for _ in 0..3 {
        open.push(db.begin());
        db.node.execute(&["UPDATE t SET n = n + 1"]);
        restart_wal(&mut db);
    }
    for (round, mut open) in open.into_iter().enumerate() {
        assert_eq!(open.ask(SUM), format!("400 {} 1200000", round * 400));
        assert_eq!(open.ask("PRAGMA integrity_check"), "ok");
    }
    assert_eq!(db.begin().ask(SUM), "400 1200 1200000", "no copy reaches the next transaction");
}

#[test]
fn an_advanced_transaction_keeps_its_changes_savepoints_and_conflicts() {
    let mut db = filled();
    let (mut unrelated, mut conflicting) = (db.begin(), db.begin());
    unrelated.ask("INSERT INTO own VALUES (7)");
    conflicting.ask("SAVEPOINT s");
    conflicting.ask("UPDATE t SET n = 5");
    db.node.execute(&["UPDATE t SET n = 1"]);
    restart_wal(&mut db);
    assert_eq!(conflicting.ask(SUM), "400 2000 1200000");
    conflicting.ask("ROLLBACK TO s");
    assert_eq!(conflicting.ask(SUM), "400 0 1200000");
    assert_eq!(db.commit(conflicting), Err(Code::BUSY));
    assert_eq!(db.commit(unrelated), Ok(()));
    assert_eq!(db.run(&["SELECT n FROM own"]), ["7"]);
}

#[test]
fn an_advanced_transaction_keeps_the_pages_that_a_vacuum_cuts_off() {
    let mut db = filled();
    let mut open = db.begin();
    db.node.execute(&["DROP TABLE t"]);
    db.node.execute(&["VACUUM"]);
    let wal = Wal::of(db.node.writer.connection()).unwrap();
    assert!(wal.database_pages() < 100);
    let advance = |pages_max| db.readers.overlays().advance(&wal, Duration::ZERO, pages_max);
    assert!(!advance(100), "the copies are limited");
    assert!(advance(500));
    restart_wal(&mut db);
    assert_eq!(open.ask(SUM), "400 0 1200000");
}

#[test]
fn no_holes_are_punched_under_an_advanced_transaction() {
    let mut db = filled();
    let disk = crate::tests::holes::track(&mut db.node, &db.readers);
    let mut open = db.begin();
    db.node.execute(&["DROP TABLE t"]);
    let wal = Wal::of(db.node.writer.connection()).unwrap();
    assert!(db.readers.overlays().advance(&wal, Duration::ZERO, 500));
    restart_wal(&mut db);
    db.node.execute(&["DROP TABLE churn"]);
    let punches = |db: &mut Db| {
        disk.free_pages.unblock();
        db.node.writer.truncate_wal().unwrap();
        let before = disk.free_pages.allocated();
        db.node.writer.punch_holes(u64::MAX, u64::MAX).unwrap();
        disk.free_pages.allocated() < before
    };
    assert!(!punches(&mut db));
    assert_eq!(open.ask(SUM), "400 0 1200000");
    drop(open);
    assert!(punches(&mut db));
}
