//! Concurrent transactions: rowids from a sequence, early conflicts, and starvation.

use super::kit::{cluster, is_conflict};
use crate::coordinator::Consistency;
use crate::sim::client::{Reply, Stream, integers, options};
use crate::sim::history::{Operation, Outcome, check_rowids};
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::command::StepResult;
use ferrolite_base::sys::mutant::CHOSEN;

const BEGIN: &str = "BEGIN CONCURRENT";
const INSERT: &str = "INSERT INTO t VALUES(0)";

impl World {
    /// Opens a concurrent transaction with one insert, and gives its last rowid.
    fn begin_with(&mut self, at: usize, insert: &str) -> (Stream, i64) {
        let stream = self.open_stream(at);
        self.run_all(stream, &[BEGIN]);
        (stream, self.run(stream, insert).unwrap().last_insert_rowid.unwrap())
    }

    fn insert(&mut self, at: usize, sql: &str) -> i64 {
        let reply = self.execute(at, &[sql], options(Consistency::Weak));
        self.rowid(reply)
    }

    /// Cuts `side` off. The others see their connections end, and so elect a successor before the
    /// leader misses its quorum.
    fn depose(&mut self, leader: usize, side: &[usize]) {
        self.isolate(side);
        for at in (0..self.hosts.len()).filter(|at| !side.contains(at)) {
            let id = self.member(leader).id;
            self.on(at, ms(2), move |world| world.node(at).unwrap().lost_contact(id));
        }
    }
}

/// As [`cluster`], with a leader that has the rowids of `t` from 36 to 67 in its cache.
fn busy_cluster(setup: Setup) -> (World, usize, usize) {
    let (mut world, leader, follower) = cluster(setup);
    world.write(leader, "CREATE TABLE other(n); CREATE TABLE fires(n)");
    world.write(leader, &format!("CREATE TRIGGER f AFTER INSERT ON fires BEGIN {INSERT}; END"));
    let (stream, _) = world.begin_with(leader, INSERT);
    world.run_all(stream, &[INSERT; 34]);
    world.run_all(stream, &["COMMIT"]);
    (world, leader, follower)
}

#[test]
fn inserts_into_every_kind_of_table_commit_in_any_order_with_their_rowids() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    for sql in [
        "CREATE TABLE auto(id INTEGER PRIMARY KEY AUTOINCREMENT, n)",
        "CREATE TABLE keyed(key TEXT PRIMARY KEY DEFAULT (hex(randomblob(8))), n)",
        "CREATE VIRTUAL TABLE five USING fts5(n)",
        "CREATE VIRTUAL TABLE bare USING fts5(n, content='')",
        "CREATE VIRTUAL TABLE four USING fts4(n)",
        "CREATE VIRTUAL TABLE tree USING rtree(id, n, m)",
        "CREATE TABLE parent(id INTEGER PRIMARY KEY, n)",
        "CREATE TRIGGER audit AFTER INSERT ON parent BEGIN INSERT INTO auto(n) VALUES(new.id); \
         INSERT INTO five(n) VALUES(new.id); END",
    ] {
        world.write(leader, sql);
    }
    for table in ["t", "auto", "keyed", "five", "bare", "four", "tree", "parent"] {
        let insert = format!("INSERT INTO {table}(n) VALUES(0), (0)");
        let (first, second) =
            (world.begin_with(leader, &insert), world.begin_with(follower, &insert));
        assert_eq!((first.1, second.1, world.insert(leader, &insert)), (2, 4, 6), "{table}");
        world.run_all(second.0, &["COMMIT"]);
        world.run_all(first.0, &["COMMIT"]);
        let rowids = format!("SELECT rowid FROM {table} ORDER BY 1");
        assert_eq!(
            world.read(follower, Consistency::Strong, &rowids),
            [1, 2, 3, 4, 5, 6],
            "{table}"
        );
    }
    let sequence = "SELECT seq - (SELECT max(id) FROM auto) FROM sqlite_sequence";
    assert_eq!(world.read(leader, Consistency::Strong, sequence), [0]);
    let sound = "SELECT integrity_check = 'ok' FROM pragma_integrity_check";
    assert_eq!(world.read(leader, Consistency::Strong, sound), [1]);
    world.assert_equal_replicas();
}

#[test]
fn a_statement_that_runs_again_for_its_rowids_has_its_effects_once() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    world.write(node, "CREATE TABLE counter AS SELECT 0 AS n");
    world
        .write(node, "CREATE TRIGGER c BEFORE INSERT ON t BEGIN UPDATE counter SET n = n + 1; END");
    let many = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 500) \
                INSERT INTO t SELECT n FROM c";
    let before = world.last_log_index(node);
    let (stream, last) = world.begin_with(node, many);
    assert_eq!((last, world.last_log_index(node)), (500, before + 1));
    // One request reserves for its further inserts.
    let reply = world.pipeline(stream, &[INSERT; 100], options(Consistency::Weak));
    assert_eq!(world.wait(reply).pop().unwrap().unwrap().last_insert_rowid, Some(600));
    assert_eq!(world.last_log_index(node), before + 8);
    let total = world.run(stream, "SELECT total_changes()").unwrap().rows;
    assert_eq!(integers(&total, 0), [1200]);
    world.run_all(stream, &["COMMIT"]);
    assert_eq!(world.read(node, Consistency::Strong, "SELECT n FROM counter"), [600]);
}

#[test]
fn an_explicit_rowid_is_never_given_out_and_makes_its_reservation_conflict() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    let (stream, _) = world.begin_with(node, "INSERT INTO t(rowid) VALUES(100)");
    assert_eq!(world.run(stream, INSERT).unwrap().last_insert_rowid, Some(101));
    world.write(node, "INSERT INTO t(rowid, n) VALUES(101, 7)");
    assert!(is_conflict(&world.run(stream, "COMMIT").unwrap_err()));
    assert_eq!(world.read(node, Consistency::Strong, "SELECT n FROM t"), [7]);
    // So large a rowid leaves no mark that would fill the table.
    let (stream, _) = world.begin_with(node, "INSERT INTO t(rowid) VALUES(9223372036854775805)");
    world.run_all(stream, &[INSERT, "ROLLBACK"]);
    assert_eq!(world.insert(node, INSERT), 102);
}

#[test]
fn marks_survive_failover_and_a_rename_and_end_with_their_table() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let (open, id) = world.begin_with(follower, INSERT);
    world.stop(leader);
    let next = world.await_leader();
    assert_eq!((id, world.insert(next, INSERT)), (1, 2));
    world.run_all(open, &[INSERT, "COMMIT"]);
    world.start(leader);
    let (unused, id) = world.begin_with(next, INSERT);
    world.run_all(unused, &["ROLLBACK"]);
    world.run_all(unused, &["BEGIN", "DROP TABLE t", "ROLLBACK"]);
    world.write(next, "ALTER TABLE t RENAME TO u; CREATE TABLE t(n)");
    assert_eq!((id, world.insert(next, "INSERT INTO u VALUES(0)")), (4, 5));
    assert_eq!(world.insert(next, INSERT), 1);
    world.write(next, "DROP TABLE u; CREATE TABLE u(n)");
    assert_eq!(world.insert(next, "INSERT INTO u VALUES(0)"), 1);
    world.assert_equal_replicas();
}

#[test]
fn a_rowid_that_was_reserved_on_a_wrong_guess_does_no_harm() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    world.write(node, "CREATE TABLE source AS SELECT 0 AS n");
    let copy = "INSERT INTO t SELECT n + 1 FROM source";
    let stream = world.open_stream(node);
    // A change of the schema keeps the leader from reserving ahead, so only guesses leave gaps.
    let last_after = |world: &mut World, before: &str| {
        world.write(node, "CREATE TABLE other(n); DROP TABLE other");
        world.run_all(stream, &[BEGIN, before]);
        let last = world.run(stream, copy).unwrap().last_insert_rowid.unwrap();
        world.run_all(stream, &["COMMIT"]);
        last
    };
    assert!((1..=20).all(|id| last_after(&mut world, "SELECT 1") == id));
    assert_eq!(last_after(&mut world, "INSERT INTO t(rowid) VALUES(21), (50)"), 51);
    assert_eq!(last_after(&mut world, "INSERT INTO source VALUES(0), (0)"), 55);
    assert_eq!(last_after(&mut world, "DELETE FROM source WHERE rowid > 1"), 56);
    let rowids = world.read(node, Consistency::Strong, "SELECT rowid FROM t WHERE rowid > 19");
    assert_eq!(rowids, [20, 21, 50, 51, 53, 54, 55, 56]);
    assert!((57..=76).all(|id| last_after(&mut world, "SELECT 1") == id));
    world.write(node, "DROP TABLE t; CREATE TABLE t(n PRIMARY KEY) WITHOUT ROWID");
    world.run_all(stream, &[BEGIN, copy]);
    let began = world.now;
    world.write(node, "CREATE TABLE waits_for_no_lock(n)");
    assert!(world.now - began < secs(1));
    world.run_all(stream, &["COMMIT"]);
}

#[test]
fn a_busy_table_needs_few_entries_for_its_rowids_which_rise_nevertheless() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let streams = [leader, follower].map(|at| world.begin_with(at, INSERT).0);
    let insert = |world: &mut World, n: usize| {
        world.run(streams[n % 2], INSERT).unwrap().last_insert_rowid.unwrap()
    };
    let before = world.last_log_index(leader);
    assert!((3..=200).all(|n| insert(&mut world, n) == n as i64));
    assert!(world.last_log_index(leader) < before + 20);
    let plain = world.insert(follower, INSERT);
    assert!((201..=400).contains(&plain), "{plain}");
    assert!((1..=40).all(|n| insert(&mut world, n) == plain + n as i64));

    // A leader that was replaced without knowing it gives out nothing of what it has left.
    world.run_for(ms(500));
    world.pause(leader, secs(5));
    world.run_for(secs(3));
    let above = insert(&mut world, 1);
    assert!(above > plain + 41 && insert(&mut world, 0) == above + 1, "{above}");
    streams.into_iter().for_each(|stream| world.run_all(stream, &["COMMIT"]));
    assert_eq!(world.read(follower, Consistency::Strong, "SELECT count(*) FROM t"), [243]);
    world.assert_equal_replicas();
}

#[test]
fn a_reservation_waits_for_the_write_lock_and_a_change_of_the_schema_takes_it() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let (holder, waiting) = (world.open_stream(leader), world.open_stream(follower));
    world.run_all(holder, &[BEGIN, INSERT, "CREATE INDEX i ON t(n)"]);
    world.run_all(waiting, &[BEGIN]);
    let insert = world.pipeline(waiting, &[INSERT], options(Consistency::Weak));
    // That is longer than a transaction may be idle.
    for _ in 0..4 {
        world.run_for(secs(3));
        world.run_all(holder, &[INSERT]);
    }
    assert!(!insert.has_response());
    world.run_all(holder, &["COMMIT"]);
    assert_eq!(world.wait(insert).remove(0).unwrap().last_insert_rowid, Some(6));
    world.run_all(waiting, &["COMMIT"]);
}

#[test]
fn a_transaction_that_has_lost_the_lock_does_not_commit_a_rowid_that_was_reserved_since() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let silent = world.open_stream(leader);
    world.run_all(silent, &["BEGIN IMMEDIATE", INSERT]);
    // It reserves its own rowid before it yields.
    let (concurrent, id) = world.begin_with(follower, INSERT);
    assert_eq!(id, 2);
    world.run_all(silent, &["COMMIT"]);
    world.run_all(concurrent, &["COMMIT"]);
}

#[test]
fn a_conflict_shows_at_the_first_write_if_it_is_known_by_then() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    let stream = world.open_stream(node);
    world.run_all(stream, &[BEGIN, "SELECT count(*) FROM t"]);
    world.write(node, INSERT);
    assert!(is_conflict(&world.run(stream, INSERT).unwrap_err()));
}

#[test]
fn a_count_of_a_table_that_plain_writes_keep_changing_commits_at_the_fifth_attempt() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let stream = world.open_stream(follower);
    let commits = [(); 5].map(|()| {
        world.run_all(stream, &[BEGIN, "SELECT count(*) FROM t", "DELETE FROM t WHERE n = 1"]);
        let write = world.execute(leader, &[INSERT], options(Consistency::Weak));
        world.run_for(secs(1));
        let commit = world.run(stream, "COMMIT");
        world.rowid(write);
        commit.is_ok()
    });
    assert_eq!(commits, [false, false, false, false, true]);
}

#[test]
fn a_transaction_that_has_written_lets_the_wal_restart_and_one_that_reads_keeps_its_snapshot() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    world.write(node, "CREATE TABLE big(b)");
    let wal = world.hosts[node].dir.join("db.sqlite-wal");
    let write_megabytes = |world: &mut World, times| {
        for _ in 0..times {
            world.write(node, "INSERT INTO big VALUES(zeroblob(10000000))");
        }
        std::fs::metadata(&wal).unwrap().len() / 1_000_000
    };
    let (stream, id) = world.begin_with(node, INSERT);
    assert!(write_megabytes(&mut world, 6) < 50);
    let own = world.run(stream, "SELECT rowid FROM t").unwrap().rows;
    assert_eq!(integers(&own, 0), [id]);
    world.run_all(stream, &["COMMIT", BEGIN, "SELECT count(*) FROM big"]);
    write_megabytes(&mut world, 4);
    assert_eq!(integers(&world.run(stream, "SELECT count(*) FROM big").unwrap().rows, 0), [6]);
    world.run_all(stream, &["COMMIT"]);
}

#[test]
fn an_insert_on_an_old_snapshot_gets_a_rowid_above_one_that_another_client_has_chosen() {
    for distance in [1, 5000] {
        let (mut world, node, _) = cluster(Setup::voters(1));
        let mut last = 0;
        for _ in 0..110 {
            let stream;
            (stream, last) = world.begin_with(node, INSERT);
            world.run_all(stream, &["COMMIT"]);
        }
        let old = world.open_stream(node);
        world.run_all(old, &["BEGIN CONCURRENT", "SELECT 1"]);
        let explicit = format!("INSERT INTO t(rowid) VALUES({})", last + distance);
        let (stream, chosen) = world.begin_with(node, &explicit);
        world.run_all(stream, &["COMMIT"]);
        assert!(world.run(old, INSERT).unwrap().last_insert_rowid > Some(chosen));
        world.run_all(old, &["COMMIT"]);
    }
}

#[test]
fn an_insert_waits_for_no_quorum() {
    let (mut world, leader, follower) = busy_cluster(Setup::voters(3));
    (0..3).for_each(|at| world.set_link(at, (at + 1) % 3, None, ms(100)));
    let round_trips = [leader, follower].map(|at| {
        let stream = world.open_stream(at);
        world.run_all(stream, &[BEGIN]);
        ["SELECT 1", INSERT, INSERT, "COMMIT"].map(|sql| {
            let began = world.now;
            world.run_all(stream, &[sql]);
            (world.now - began).as_millis() / 200
        })
    });
    assert_eq!(round_trips, [[1, 0, 0, 1], [2, 1, 1, 2]]);
}

#[test]
fn a_plain_write_costs_a_log_entry_for_rowids_only_if_it_overtakes_the_cache() {
    for (write, rowid, entries) in [
        ("INSERT INTO other(rowid) VALUES(500)", 36, 0),
        ("UPDATE t SET n = 1", 36, 0),
        (INSERT, 69, 1),
        ("INSERT INTO t(rowid) VALUES(40)", 68, 1),
        ("UPDATE t SET rowid = 500 WHERE rowid = 1", 501, 1),
        ("INSERT INTO other VALUES(0); INSERT INTO t SELECT * FROM other", 69, 1),
        ("DROP TABLE t; CREATE TABLE t(n)", 36, 1),
        ("INSERT INTO fires VALUES(0)", 69, 1),
        ("ALTER TABLE other RENAME TO renamed", 68, 1),
    ] {
        let (mut world, leader, follower) = busy_cluster(Setup::voters(3));
        // It has written, so it keeps its snapshot, and only the leader knows of the plain write.
        let old = world.open_stream(follower);
        world.run_all(old, &[BEGIN, "DELETE FROM other"]);
        let before = world.write(leader, write).raft_index.0;
        let got = world.run(old, "INSERT INTO t VALUES(1)").unwrap().last_insert_rowid.unwrap();
        assert_eq!((got, world.last_log_index(leader) - before), (rowid, entries), "{write}");
    }
}

#[test]
fn the_cache_has_no_rowid_below_those_of_a_holder_of_the_write_lock() {
    let (mut world, leader, follower) = busy_cluster(Setup::voters(3));
    let silent = world.open_stream(follower);
    world.run_all(silent, &["BEGIN IMMEDIATE", INSERT]);
    assert_eq!(world.begin_with(leader, INSERT).1, 69);
    world.run_all(silent, &["COMMIT"]);
}

#[test]
fn a_transfer_of_the_leadership_keeps_cached_rowids_valid() {
    let (mut world, leader, follower) = busy_cluster(Setup::voters(3));
    let streams = [follower, leader].map(|at| world.begin_with(at, INSERT).0);
    world
        .on(leader, ms(0), move |world| world.node(leader).unwrap().transfer(None, Box::new(drop)));
    world.until("a successor", |world| world.leader().filter(|it| *it != leader));
    streams.into_iter().for_each(|stream| world.run_all(stream, &[INSERT, "COMMIT"]));
}

#[test]
fn a_rowid_of_a_deposed_leader_is_committed_only_by_a_mutant() {
    for (mutant, expected) in [("", &[36, 68][..]), ("rowids_without_a_witness", &[36, 37, 38, 68])]
    {
        CHOSEN.set(mutant);
        let (mut world, leader, follower) = busy_cluster(Setup::voters(5));
        let (earlier, _) = world.begin_with(follower, INSERT);
        let late = [leader, follower].map(|at| world.open_stream(at));
        late.into_iter().for_each(|stream| world.run_all(stream, &[BEGIN, "SELECT 1"]));
        world.run_for(ms(500));
        world.depose(leader, &[leader, follower]);
        let next = world.until("a successor", |world| world.leader().filter(|it| *it != leader));
        assert_eq!(world.insert(next, INSERT), 68);
        let rowids = late.map(|stream| world.run(stream, INSERT).unwrap().last_insert_rowid);
        assert_eq!(rowids, [Some(37), Some(38)]);
        world.network.heal();
        world.run_for(secs(2));
        let commits = [late[0], late[1], earlier]
            .map(|stream| world.pipeline(stream, &["COMMIT"], options(Consistency::Weak)));
        for commit in commits {
            assert!(world.wait(commit)[0].as_ref().err().is_none_or(is_conflict));
        }
        let stored = world.read(next, Consistency::Strong, "SELECT rowid FROM t WHERE rowid > 35");
        CHOSEN.set("");
        assert_eq!(stored, expected);
    }
}

/// Inserts overlap on all nodes while leaders are deposed. Each statement is an operation.
fn check_inserts_in_failovers(seed: u64) -> Result<(), String> {
    const STEPS: [&str; 5] = [BEGIN, "SELECT 1", INSERT, "COMMIT", "ROLLBACK"];
    #[derive(Default)]
    struct Inserter {
        step: usize,
        reply: Option<Reply<Vec<StepResult>>>,
        insert: Operation,
    }
    let mut world = World::new(seed, Setup::voters(3));
    let first = world.await_leader();
    world.write(first, "CREATE TABLE t(n)");
    world.await_replicas();
    let mut clients: Vec<_> =
        (0..36).map(|n| (world.open_stream(n % 3), Inserter::default())).collect();
    let mut history = Vec::new();
    for tick in 1..2000 {
        match (tick % 1000, world.leader()) {
            (400, Some(leader)) => world.depose(leader, &[leader]),
            (700, _) => world.network.heal(),
            (150, Some(leader)) => _ = world.execute(leader, &[INSERT], options(Consistency::Weak)),
            _ => {}
        }
        world.run_for(ms(3));
        for (stream, client) in &mut clients {
            let Some(reply) = &client.reply else {
                if world.rng.percent(2) {
                    let sql = STEPS[client.step];
                    if sql == INSERT {
                        client.insert = Operation { began: world.serial(), ..Operation::default() };
                    }
                    client.reply =
                        Some(world.pipeline(*stream, &[sql], options(Consistency::Weak)));
                }
                continue;
            };
            let Some(results) = reply.take(&world) else { continue };
            match (STEPS[client.step], results.unwrap().remove(0)) {
                (INSERT, Ok(rows)) => {
                    client.insert.ended = world.serial();
                    client.insert.ids.push((rows.last_insert_rowid.unwrap(), 0));
                }
                ("COMMIT", Ok(_)) => {
                    history.push(Operation { outcome: Outcome::Succeeded, ..client.insert.clone() })
                }
                _ => {}
            }
            client.reply = None;
            client.step = (client.step + 1) % STEPS.len();
        }
    }
    assert!(history.len() > 100, "only {} commits", history.len());
    let stored = world.read(first, Consistency::Strong, "SELECT rowid FROM t");
    check_rowids(&history, &Vec::from_iter(stored.into_iter().map(|rowid| (rowid, 0))))
}

#[test]
fn rowids_rise_in_random_failovers_but_not_without_witnesses() {
    CHOSEN.set("rowids_without_a_witness");
    let found = (0..8).find_map(|seed| Some((seed, check_inserts_in_failovers(seed).err()?)));
    CHOSEN.set("");
    let (seed, violation) = found.expect("a seed finds the mutant");
    assert!(violation.starts_with("rowids: an id is below"), "{violation}");
    assert_eq!(check_inserts_in_failovers(seed), Ok(()));
}
