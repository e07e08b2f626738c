//! How many transactions a node can hold, and which overlays it keeps for the next ones.

use super::*;
use ferrolite_base::sys::budget::Shares;
use ferrolite_sqlite::spill::Spill;

const MIB: u64 = 1 << 20;

/// On a machine with so much memory, with further tables beside `t`.
fn machine(memory_bytes: u64, tables: usize) -> (Db, Arc<Spill>) {
    let table = |n| format!("CREATE TABLE t{n}(id INTEGER PRIMARY KEY, a UNIQUE, b, c DEFAULT 0)");
    let tables: Vec<_> = (0..tables).map(table).collect();
    let mut schema = vec!["CREATE TABLE t(a)", "INSERT INTO t VALUES(0)"];
    schema.extend(tables.iter().map(String::as_str));
    let db = Db::new(&schema);
    let spill = Spill::of(Shares::for_memory(memory_bytes), db.readers.path().parent().unwrap());
    db.readers.overlays().use_spill(Arc::clone(&spill));
    (db, spill)
}

/// Begins transactions that read and write, until one is refused.
fn fill(db: &Db, user: &str) -> Vec<Open> {
    let work = |(mut open, number): (Open, usize)| {
        assert_eq!(open.ask("SELECT a FROM t"), "0");
        assert_eq!(open.ask(&format!("UPDATE t SET a = {number} RETURNING a")), number.to_string());
        open
    };
    std::iter::from_fn(|| db.try_begin(user).ok()).zip(0..).map(work).collect()
}

fn refusal(db: &Db, user: &str) -> String {
    let start = Start { state: state(), seed: 1, vm_steps_max: 0, time_us: 1, is_new: true };
    let error = OpenOverlay::begin(&db.readers, user, start).err().expect("it is refused");
    assert_eq!(error.code, Code::LIMIT);
    error.message
}

#[test]
fn one_user_can_have_a_thousand_transactions_on_a_machine_with_1_gb() {
    let (db, spill) = machine(1_000_000_000, 20);
    let mut all = fill(&db, "a");
    assert!(all.len() >= 1000 && !spill.overlays.is_full(), "{}", all.len());
    for (number, open) in all.iter_mut().enumerate() {
        assert_eq!(open.ask("SELECT a FROM t"), number.to_string());
    }
    assert_eq!(db.readers.status().open, 0, "they need no read connection");
}

#[test]
fn transactions_fit_into_their_share_and_one_user_leaves_a_quarter() {
    let (db, spill) = machine(80 * MIB, 500);
    let open = fill(&db, "");
    assert!((10..50).contains(&open.len()) && !spill.overlays.is_full(), "{}", open.len());

    let (db, _) = machine(80 * MIB, 0);
    let of_user = fill(&db, "a");
    // The limit follows the average size of an overlay, which changes below.
    let text = format!("{} open transactions on this node (-memory-budget)", of_user.len());
    assert!(refusal(&db, "a").ends_with(&text), "{}", refusal(&db, "a"));
    let others = fill(&db, "");
    let (own, all) = (of_user.len(), of_user.len() + others.len());
    assert!(all > 100 && own == all - all / 4, "{own} of {all}");
    assert!(refusal(&db, "b").ends_with(&format!("of {all} open transactions (-memory-budget)")));
    drop(others);
    assert!(refusal(&db, "a").contains("its user has the limit of"));
    assert!(db.try_begin("b").is_ok());
}

#[test]
fn schemas_and_prepared_statements_count_and_statements_give_way() {
    let bytes_of_one = |(db, spill): (Db, Arc<Spill>)| (db.begin(), spill.overlays.used()).1;
    let small = bytes_of_one(machine(80 * MIB, 0));
    assert!(bytes_of_one(machine(80 * MIB, 200)) > small + 100_000);

    let (db, spill) = machine(80 * MIB, 0);
    let growth = || {
        let mut open = db.begin();
        let before = spill.overlays.used();
        (0..100).for_each(|number| drop(open.ask(&format!("SELECT a + {number} FROM t"))));
        drop(open);
        spill.overlays.used().saturating_sub(before)
    };
    assert!(growth() > 100_000);
    let _many: Vec<_> = (0..100).map(|_| db.begin()).collect();
    assert_eq!(growth(), 0);
}

#[test]
fn an_overlay_that_has_spilled_serves_the_next_transaction_with_its_snapshot() {
    let (mut db, spill) = machine(80 * MIB, 0);
    let mut open = db.begin();
    open.run("INSERT INTO t VALUES(zeroblob(3000000))").unwrap();
    open.run("UPDATE t SET a = 5 WHERE a = 0").unwrap();
    drop(open);
    assert!(spill.overlays.used() > 0 && spill.held.used() == 0, "it is spare, without its pages");
    db.run(&["INSERT INTO t VALUES(zeroblob(10000))"]);
    let mut open = db.begin();
    assert_eq!(open.ask("SELECT length(a) FROM t"), "1 10000");
    assert_eq!(open.ask("SELECT min(a) FROM t"), "0");
    assert_eq!(open.ask("PRAGMA integrity_check"), "ok");
}

#[test]
fn spare_overlays_stay_for_minutes_in_a_quarter_of_their_account_and_hold_no_snapshot() {
    let (db, spill) = machine(80 * MIB, 0);
    let overlays = db.readers.overlays();
    drop([(); 100].map(|()| db.begin()));
    let (each, ended) = (spill.overlays.used() / 100, Instant::now());
    for seconds in [6, 200] {
        overlays.close_spares(ended + Duration::from_secs(seconds));
        assert_eq!(spill.overlays.used() / each, spill.overlays.max() / 4 / each);
    }
    assert_eq!(db.node.integer("PRAGMA wal_checkpoint(TRUNCATE)"), 0, "it is not busy");
    assert!(overlays.needs_watching());
    assert!(overlays.enforce_limits(ended + Duration::from_secs(200)));
    assert!(!overlays.enforce_limits(ended + Duration::from_secs(301)));
    assert_eq!(spill.overlays.used(), 0);
}

#[test]
fn an_overlay_knows_a_table_with_the_largest_rowid_under_its_new_name() {
    let (mut db, _) = machine(80 * MIB, 0);
    drop(db.begin());
    db.run(&["INSERT INTO t(rowid) VALUES(9223372036854775807)"]);
    assert!(db.begin().ask("INSERT INTO t VALUES(1)").contains("largest rowid"));
    db.run(&["ALTER TABLE t RENAME TO renamed"]);
    assert!(db.begin().ask("INSERT INTO renamed VALUES(1)").contains("largest rowid"));
}
