//! Transactions beyond the memory budget spill, and do the same as any other.

use super::*;
use crate::session::steps::KeptSteps;
use crate::session::validation::Validation;
use ferrolite_base::command::{Commit, CommitStep, FeatureLevel, Settings};
use ferrolite_base::sys::clock::simulated::{self, Time};
use ferrolite_sqlite::spill::Spill;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;

/// Rows of a kilobyte.
fn fill(table: &str, rows: usize) -> String {
    format!(
        "INSERT INTO {table}(v) WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c
         WHERE n < {rows}) SELECT printf('%01000d', n * 7919 % 10007) FROM c"
    )
}

const TABLE: &str = "CREATE TABLE t(id INTEGER PRIMARY KEY, n DEFAULT 0, v)";

fn with_budget(rows: usize, memory_bytes: usize, disk_min_free: u64) -> (Db, Arc<Spill>) {
    let mut db = Db::new(&[TABLE, &fill("t", rows)]);
    db.node.one(Action::Configure(Settings::new(FeatureLevel::FOURTH, false)));
    let spill =
        Spill::with_minimum(memory_bytes, db.node.writer.path().parent().unwrap(), disk_min_free).0;
    db.readers.overlays().use_spill(Arc::clone(&spill));
    (db, spill)
}

/// Runs the statements on an overlay, and gives their commit.
fn commit_of(db: &Db, script: &[&str]) -> Commit {
    let (seed, time_us, vm_steps_max) = (1, 1 << 50, 100_000_000);
    let start = Start { state: state(), seed, vm_steps_max, time_us, is_new: false };
    let mut overlay = OpenOverlay::begin(&db.readers, "", start).unwrap();
    let record = |sql: &&str| {
        let (result, step) = overlay.record(statement(sql)).unwrap();
        assert!(result.is_ok(), "{sql}: {result:?}");
        step
    };
    let steps = ["BEGIN"].iter().chain(script).chain(&["COMMIT"]).map(record).collect();
    Commit { seed, time_us, vm_steps_max, state: state(), steps, ..Commit::default() }
}

#[test]
fn a_transaction_that_spills_does_what_sqlite_does() {
    let (more, scratch) = (fill("t", 400), fill("scratch", 2500));
    let choices = [
        &more,
        &scratch,
        "UPDATE t SET n = n + # WHERE id % # = 0",
        "UPDATE t SET v = substr(v, #00) || zeroblob(#000) WHERE id % 7 = #",
        "UPDATE t SET n = n + 1, v = iif(id > 1#00, abs(-9223372036854775807 - 1), v)",
        "DELETE FROM t WHERE id % 9 = #",
        "CREATE INDEX i# ON t(v, n)",
        "DROP INDEX i#",
        "CREATE TEMP TABLE IF NOT EXISTS scratch(v)",
        "SELECT count(DISTINCT v), sum(length(v)) FROM scratch",
        "SELECT sum(id * r) FROM (SELECT id, row_number() OVER (ORDER BY v, id) r FROM t)",
        "SAVEPOINT s#",
        "SAVEPOINT s1",
        "ROLLBACK TO s#",
        "ROLLBACK TO s1",
        "RELEASE s#",
    ];
    let checks = ["SELECT count(*), sum(n * id), sum(length(v)) FROM t", "PRAGMA integrity_check"];
    for (seed, budget) in [0, 512 * KIB, 4 * MIB].into_iter().enumerate() {
        let mut random = Random::for_statement(seed as u64, 0, 0);
        let (db, spill) = with_budget(1500, budget, 0);
        let sqlite = Connection::open(":memory:".as_ref(), Access::ReadWrite, None).unwrap();
        sqlite.execute(&format!("{TABLE}; {}", fill("t", 1500))).unwrap();
        for _ in 0..3 {
            let mut open = db.begin();
            sqlite.execute("BEGIN").unwrap();
            let mut sqls = vec!["UPDATE t SET n = 1".to_owned()];
            (0..3).for_each(|_| sqls.extend(script(&mut random, &choices)));
            for sql in sqls.iter().map(String::as_str).chain(checks) {
                assert_eq!(open.ask(sql), ask_sqlite(&sqlite, sql), "{sql} of {sqls:#?}");
                assert!(spill.held.used() as usize <= budget / 2 + 16 * KIB, "{sql} of {sqls:#?}");
            }
            assert!(spill.disk_bytes().is_some());
            drop(open);
            sqlite.execute("ROLLBACK").unwrap();
            assert_eq!((spill.held.used(), spill.disk_bytes()), (0, None));
        }
    }
}

#[test]
fn a_malformed_version_of_a_checked_page_fails_every_transaction() {
    let (mut db, _) = with_budget(3, 16 * MIB, 0);
    db.node.one(Action::Configure(Settings::new(FeatureLevel::NEWEST, false)));
    let count = || db.begin().overlay.run(&statement("SELECT count(*) FROM t")).and_then(|it| it);
    assert_eq!([show(&count()), show(&count())], ["3", "3"]);
    // The first cell now begins in the header. The page has a valid checksum all the same.
    let damage = "UPDATE sqlite_dbpage
                  SET data = unhex(hex(substr(data, 1, 8)) || '0004' || hex(substr(data, 11)))
                  WHERE pgno = (SELECT rootpage FROM sqlite_schema WHERE name = 't')";
    db.node.writer.connection().allow_catalogue_writes(true).unwrap();
    db.node.writer.connection().execute(damage).unwrap();
    for result in [count(), count()] {
        assert!(show(&result).contains("malformed"), "{result:?}");
    }
}

#[test]
fn the_applier_needs_no_temporary_file_for_a_commit_of_a_hundred_pages() {
    let (mut db, _) = with_budget(400, 16 * MIB, 0);
    let commit = commit_of(&db, &["UPDATE t SET n = 1"]);
    let before = ferrolite_sqlite::bytes_written();
    assert!(Commit::has_succeeded(&db.node.one(Action::Commit(commit))));
    assert!(ferrolite_sqlite::bytes_written() - before < 120 * 4096, "only the WAL is written");
}

#[test]
fn small_transactions_need_no_file_beside_a_large_one_and_idle_caches_are_given_up() {
    let (db, spill) = with_budget(5000, 16 * MIB, 0);
    let small = |_| {
        let mut open = db.begin();
        open.run("UPDATE t SET n = 1 WHERE id = 77").unwrap();
        open
    };
    let mut open: Vec<_> = (0..100).map(small).collect();
    assert_eq!(spill.disk_bytes(), None);
    open[0].run("UPDATE t SET n = 2").unwrap();
    let spilled = spill.disk_bytes().unwrap();
    open.extend((0..20).map(small));
    assert_eq!(spill.disk_bytes(), Some(spilled));
    for open in &mut open[1..] {
        assert_eq!(open.ask("SELECT sum(n) FROM t WHERE id < 1500"), "1");
        assert!(spill.held.used() as usize <= 8 * MIB + 64 * KIB);
    }
}

#[test]
fn a_rebuild_is_validated_and_applied_however_much_it_writes() {
    let (mut db, spill) = with_budget(30_000, 4 * MIB, 0);
    // Together they write more than one request may in these tests.
    let commit = commit_of(
        &db,
        &[
            "CREATE TABLE new(id INTEGER PRIMARY KEY, a, b, c, d)",
            "INSERT INTO new SELECT id, v, v, v, v FROM t",
            "DROP TABLE t",
            "ALTER TABLE new RENAME TO t",
            "CREATE INDEX by_a ON t(a)",
        ],
    );
    assert!(matches!(Validation::new(&db.readers).judge(&commit), Some(Ok(_))));
    assert_eq!(spill.disk_bytes(), None);
    let outcome = db.node.one(Action::Commit(commit));
    assert!(Commit::has_succeeded(&outcome), "{outcome:?}");
    assert_eq!(db.node.writer.take_deviation(), None);
    assert_eq!(db.node.integer("SELECT count(*) FROM t INDEXED BY by_a WHERE a > ''"), 30_000);
}

#[test]
fn a_full_disk_ends_only_the_transaction_that_needs_it() {
    let (db, spill) = with_budget(3000, 4 * MIB, u64::MAX);
    let mut small = db.begin();
    small.run("UPDATE t SET n = 5 WHERE id = 1").unwrap();
    for sql in [
        "UPDATE t SET n = 1",
        "CREATE INDEX i ON t(v)",
        "CREATE TEMP TABLE scratch AS SELECT v, v FROM t",
        "SELECT count(*) FROM (SELECT v FROM t GROUP BY v, n)",
    ] {
        let mut open = db.begin();
        let error = open.overlay.run(&statement(sql)).unwrap_err();
        assert!(error.code == Code::FULL && error.message.contains("-disk-min-free"), "{error}");
        assert_eq!(open.overlay.run(&statement("COMMIT")), Err(error));
        assert_eq!(spill.disk_bytes(), None);
    }
    assert_eq!(small.ask("SELECT sum(n) FROM t"), "5");
    small.run("COMMIT").unwrap();
}

#[test]
fn a_commit_that_the_disk_cannot_take_is_refused_before_it_is_sent() {
    let (db, _) = with_budget(1, 256 * MIB, u64::MAX);
    let mut open = db.begin();
    open.run(&fill("t", 7000)).unwrap();
    let error = open.overlay.run(&statement("COMMIT")).unwrap_err();
    assert!(error.code == Code::FULL && error.message.contains("-disk-min-free"), "{error}");
}

#[test]
fn kept_steps_spill_and_large_commits_run_one_at_a_time() {
    let scratch = Scratch::new();
    let spill = Spill::on_disk(MIB, scratch.dir());
    let step = |number: u32| {
        let value = Value::Blob(vec![number as u8; number as usize % 7 * 2000]);
        let parameters = vec![Parameter { name: None, value }];
        let statement = Statement { parameters, ..statement("SELECT ?") };
        let (digest, is_read) = (number.into(), number.is_multiple_of(2));
        CommitStep {
            statement,
            number,
            digest,
            is_read,
            has_failed: number.is_multiple_of(3),
            ignores_rows: number.is_multiple_of(5),
            rowids: None,
        }
    };
    let [mut small, mut first, mut second] = [2, 500, 500].map(|count| {
        let mut steps = KeptSteps::new(step(0));
        (1..count).for_each(|number| steps.push(step(number), &spill).unwrap());
        assert!(steps.load(0).unwrap().iter().eq((0..count).map(step)));
        steps
    });
    assert!(spill.held.used() as usize <= MIB / 2);
    assert!(first.reserve_for_commit() && first.reserve_for_commit());
    assert!(small.reserve_for_commit() && !second.reserve_for_commit());
    drop(first);
    assert!(second.reserve_for_commit());
}

#[test]
fn the_error_at_the_limit_of_steps_names_its_flag() {
    let db = Db::new(&[TABLE]);
    let start = Start { state: state(), seed: 1, vm_steps_max: 5000, time_us: 1, is_new: true };
    let mut overlay = OpenOverlay::begin(&db.readers, "", start).unwrap();
    let error = overlay.run(&statement(&fill("t", 5000))).unwrap_err();
    assert!(error.code == Code::INTERRUPT && error.message.contains("-write-steps-max"), "{error}");
}

#[test]
fn only_the_time_between_statements_counts_towards_the_duration() {
    let db = Db::new(&[TABLE]);
    let (mut open, later) = (db.begin(), || Instant::now() + Duration::from_secs(3600));
    open.overlay.while_running(|| assert!(db.readers.overlays().enforce_limits(later())));
    assert_eq!(open.ask("SELECT 1"), "1");
    open.overlay.while_running(|| {
        db.readers.interrupt_older_than(Duration::ZERO);
        db.readers.overlays().enforce_limits(later());
    });
    assert!(open.overlay.ended().unwrap().message.contains("-wal file"));
}

#[test]
fn short_pauses_do_not_count_towards_the_duration() {
    for (pause_ms, lasts) in [(200, true), (1000, false)] {
        let mut db = Db::new(&[TABLE]);
        db.node.one(Action::Configure(Settings::new(FeatureLevel::SERVED_MIN, false)));
        let mut open = db.begin();
        let mut now = Instant::now();
        for _ in 0..310_000 / pause_ms {
            now += Duration::from_millis(pause_ms);
            simulated::set(Some(Time { now, wall_us: 1, step: Duration::ZERO }));
            assert_eq!(open.ask("SELECT 1"), "1");
        }
        simulated::set(None);
        db.readers.overlays().enforce_limits(now);
        assert_eq!(open.overlay.ended().is_none(), lasts, "{pause_ms} ms");
    }
}
