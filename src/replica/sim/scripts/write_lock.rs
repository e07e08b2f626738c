//! `BEGIN IMMEDIATE` keeps its write lock, and the writes that wait for it succeed.

use super::kit::{Client, cluster, run_clients, within};
use crate::coordinator::Consistency;
use crate::sim::client::{Stream, options};
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::config::WriteLockTimes;
use std::time::Duration;

const INSERT: [&str; 1] = ["INSERT INTO t VALUES(0)"];

/// Three voters with these values of `-write-lock-idle` and `-write-lock-wait`.
fn three(idle: Duration, wait: Duration) -> (World, usize, usize) {
    cluster(Setup { write_lock: WriteLockTimes { idle, wait }, ..Setup::voters(3) })
}

/// Begins a transaction that has seen rowid 1.
fn hold(world: &mut World, at: usize) -> Stream {
    let holder = world.open_stream(at);
    world.run_all(holder, &["BEGIN IMMEDIATE"]);
    assert_eq!(world.run(holder, INSERT[0]).unwrap().last_insert_rowid, Some(1));
    holder
}

#[test]
fn the_lock_outlasts_silences_that_are_longer_than_its_lease() {
    let (mut world, leader, follower) = three(secs(10), secs(25));
    let holder = hold(&mut world, follower);
    let plain = world.execute(leader, &INSERT, options(Consistency::Weak));
    for sql in ["SELECT 1", "COMMIT"] {
        world.run_for(secs(9));
        assert!(!plain.has_response());
        world.run_all(holder, &[sql]);
    }
    assert_eq!(world.rowid(plain), 2);
}

#[test]
fn a_silent_holder_loses_the_lock_after_five_seconds_and_keeps_its_rowids() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let holder = hold(&mut world, follower);
    let began = world.now;
    let plain = world.execute(leader, &INSERT, options(Consistency::Weak));
    let rowid = world.rowid(plain);
    assert!((ms(4950)..ms(5050)).contains(&(world.now - began)), "{:?}", world.now - began);
    assert_eq!(rowid, 2);
    world.run_all(holder, &["COMMIT"]);
}

#[test]
fn a_silent_holder_keeps_the_lock_until_somebody_waits() {
    for is_on_leader in [true, false] {
        let (mut world, leader, follower) = cluster(Setup::voters(3));
        let holder = hold(&mut world, if is_on_leader { leader } else { follower });
        world.run_for(secs(50));
        world.run_all(holder, &["SELECT count(*) FROM t"]);
        let plain = world.execute(leader, &INSERT, options(Consistency::Weak));
        world.run_for(secs(4));
        assert!(!plain.has_response());
        world.run_all(holder, &["COMMIT"]);
        assert_eq!(world.rowid(plain), 2);

        let (silent, next) = (world.open_stream(follower), world.open_stream(leader));
        world.run_all(silent, &["BEGIN IMMEDIATE", INSERT[0]]);
        world.run_for(secs(20));
        let began = world.now;
        world.run_all(next, &["BEGIN IMMEDIATE", INSERT[0], "COMMIT"]);
        assert!(world.now - began < secs(1), "{:?}", world.now - began);
        world.run_all(silent, &["COMMIT"]);
        assert_eq!(world.read(leader, Consistency::Strong, "SELECT rowid FROM t"), [1, 2, 3, 4]);
    }
}

#[test]
fn a_busy_holder_that_gives_way_before_its_first_insert_reserves_its_rowid() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    let holder = world.open_stream(follower);
    world.run_all(holder, &["BEGIN IMMEDIATE"]);
    let plain = world.execute(leader, &INSERT, within(secs(8), Consistency::Weak));
    while !plain.has_response() {
        world.run_all(holder, &["SELECT 1"]);
        world.run_for(ms(100));
    }
    assert_eq!(world.rowid(plain), 1);
    world.run_all(holder, &[INSERT[0], "COMMIT"]);
    assert_eq!(world.read(leader, Consistency::Strong, "SELECT rowid FROM t"), [1, 2]);
}

#[test]
fn a_holder_that_has_given_way_commits_the_rows_from_before_and_after_with_their_rowids() {
    for is_silent in [true, false] {
        let (mut world, leader, follower) = cluster(Setup::voters(3));
        world.write(leader, "CREATE TABLE u(id INTEGER PRIMARY KEY AUTOINCREMENT, n UNIQUE)");
        world.write(
            leader,
            "CREATE TRIGGER copy AFTER INSERT ON u BEGIN INSERT INTO t VALUES(new.n); END",
        );
        let holder = world.open_stream(follower);
        world.run_all(holder, &["BEGIN", "INSERT OR IGNORE INTO u(n) VALUES(1), (1), (2)"]);
        let other = |world: &mut World, n| {
            let insert = format!("INSERT INTO u(n) VALUES({n})");
            world.execute(leader, &[&insert], within(secs(8), Consistency::Weak))
        };
        let plain = other(&mut world, 3);
        while !is_silent && !plain.has_response() {
            world.run_all(holder, &["SELECT 1"]);
            world.run_for(ms(100));
        }
        world.rowid(plain);
        world.run_all(holder, &["INSERT INTO u(n) VALUES(4)"]);
        let plain = other(&mut world, 5);
        world.rowid(plain);
        // A new table has no sequence yet.
        world.run_all(holder, &["CREATE TABLE v(n)", "INSERT INTO v VALUES(1)", "COMMIT"]);
        for sql in ["SELECT n FROM u ORDER BY id", "SELECT n FROM t ORDER BY rowid"] {
            assert_eq!(world.read(leader, Consistency::Strong, sql), [1, 2, 3, 4, 5]);
        }
    }
}

#[test]
fn workers_that_queue_behind_a_long_write_get_different_jobs() {
    let (mut world, leader, _) = three(secs(3), secs(25));
    world.write(leader, "INSERT INTO t VALUES(1), (2), (3), (4), (5), (6)");
    world.await_replicas();
    // Each applier needs longer for this write than a lease or a silence may last.
    world.hosts.iter_mut().for_each(|host| host.apply_time = secs(16));
    let long = world.execute(leader, &["CREATE TABLE slow(n)"], options(Consistency::Weak));
    world.run_for(ms(200));
    world.hosts.iter_mut().for_each(|host| host.apply_time = Duration::ZERO);
    assert!(!long.has_response());

    let work = ["BEGIN IMMEDIATE", "SELECT min(n) FROM t", "DELETE FROM t WHERE n = $", "COMMIT"];
    let mut workers = [0, 1, 2, 0, 1, 2].map(|at| Client::new(world.open_stream(at), 1, &work));
    run_clients(&mut world, &mut workers);
    let mut jobs: Vec<_> = workers.iter().flat_map(|worker| worker.numbers.clone()).collect();
    jobs.sort_unstable();
    assert_eq!(jobs, [1, 2, 3, 4, 5, 6]);
    assert!(world.wait(long).is_ok());
}

#[test]
fn the_holder_gives_way_before_a_waiting_write_times_out() {
    let (mut world, leader, follower) = three(secs(5), secs(300));
    world.write(leader, "CREATE TABLE mine AS SELECT 0 AS n");
    let holder = world.open_stream(leader);
    world.run_all(holder, &["BEGIN IMMEDIATE", "UPDATE mine SET n = n + 1"]);
    let began = world.now;
    let plain = world.execute(follower, &INSERT, within(secs(8), Consistency::Weak));
    while !plain.has_response() {
        world.run_all(holder, &["SELECT n FROM mine"]);
        world.run_for(ms(100));
    }
    assert_eq!(world.rowid(plain), 1);
    assert!((secs(6)..secs(8)).contains(&(world.now - began)), "{:?}", world.now - began);
    world.run_all(holder, &["COMMIT"]);
    assert_eq!(world.read(leader, Consistency::Strong, "SELECT n FROM mine"), [1]);
}

#[test]
fn the_lock_of_a_node_that_has_died_is_freed_when_its_lease_ends() {
    for end in [World::kill, World::cut_power] {
        let (mut world, leader, follower) = three(secs(10), secs(300));
        hold(&mut world, follower);
        end(&mut world, follower);
        let began = world.now;
        let plain = world.execute(leader, &INSERT, within(secs(3600), Consistency::Weak));
        assert_eq!(world.rowid(plain), 1);
        assert!(world.now - began < ms(3100), "{:?}", world.now - began);
    }
}

#[test]
fn the_waiters_of_a_node_that_has_died_get_no_new_lease() {
    let (mut world, leader, follower) = cluster(Setup::voters(3));
    hold(&mut world, follower);
    for _ in 0..3 {
        world.run_for(ms(100));
        let waiter = world.open_stream(follower);
        world.run_all(waiter, &["BEGIN"]);
        let _ = world.pipeline(waiter, &INSERT, options(Consistency::Weak));
    }
    world.run_for(ms(50));
    world.cut_power(follower);
    let began = world.now;
    hold(&mut world, leader);
    assert!(world.now - began < ms(4100), "{:?}", world.now - began);
}

#[test]
fn all_inserts_behind_a_long_transaction_commit_and_so_does_that_one() {
    // The leader ends the shorter wait, and the waiter's own node the longer.
    for (wait, changes_leader) in [(secs(3), false), (secs(300), false), (secs(25), true)] {
        let (mut world, leader, follower) = three(secs(5), wait);
        let holder = hold(&mut world, follower);
        let patient = || within(secs(30), Consistency::Weak);
        let waiters = [0, 1, 2, 3, 4, 5].map(|number| {
            let waiter = world.open_stream(number % 3);
            world.run_all(waiter, &[["BEGIN", "BEGIN IMMEDIATE"][number % 2]]);
            (waiter, world.pipeline(waiter, &INSERT, patient()))
        });
        world.run_for(ms(100));
        if changes_leader {
            world.node(leader).unwrap().transfer(None, Box::new(drop));
            world.run_for(secs(1));
        }
        while waiters.iter().any(|(_, insert)| !insert.has_response()) {
            world.run_all(holder, &["SELECT 1"]);
            world.run_for(ms(500));
        }
        let plain = world.execute(leader, &INSERT, patient());
        world.rowid(plain);
        world.run_all(holder, &INSERT);
        for (waiter, insert) in waiters {
            assert!(world.wait(insert)[0].is_ok());
            world.run_all(waiter, &["COMMIT"]);
        }
        world.run_all(holder, &["COMMIT"]);
        assert_eq!(world.read(leader, Consistency::Strong, "SELECT count(*) FROM t"), [9]);
    }
}

#[test]
fn transactions_behind_a_busy_holder_wait_once_and_keep_their_places() {
    // The flag ends the wait, the requests' timeout does, or both do as by default.
    for (wait, timeout, limit) in [(10, 30, 10), (300, 12, 11), (25, 30, 25)] {
        let (mut world, leader, follower) = three(secs(5), secs(wait));
        world.write(leader, "CREATE TABLE line(n)");
        let holder = hold(&mut world, follower);
        let began = world.now;
        let count = ["INSERT INTO line SELECT count(*) FROM line"];
        let waiters = [0, 1, 2, 3].map(|number| {
            let waiter = world.open_stream(number % 3);
            world.run_for(ms(30));
            world.run_all(waiter, &[["BEGIN", "BEGIN IMMEDIATE"][number % 2]]);
            (waiter, world.pipeline(waiter, &count, within(secs(timeout), Consistency::Weak)))
        });
        // A plain write that comes later displaces none of them.
        let plain = world.execute(leader, &INSERT, options(Consistency::Weak));
        while !waiters[0].1.has_response() {
            world.run_all(holder, &["SELECT 1"]);
            world.run_for(ms(100));
        }
        let waited = world.now - began;
        assert!((secs(limit - 2)..secs(limit)).contains(&waited), "{wait}: {waited:?}");
        for (place, (waiter, insert)) in (1..).zip(waiters) {
            assert_eq!(world.wait(insert).remove(0).unwrap().last_insert_rowid, Some(place));
            world.run_for(ms(200));
            world.run_all(waiter, &["COMMIT"]);
        }
        assert_eq!(world.rowid(plain), 2);
        world.run_all(holder, &[INSERT[0], "COMMIT"]);
        assert_eq!(world.read(leader, Consistency::Strong, "SELECT n FROM line"), [0, 1, 2, 3]);
    }
}

#[test]
fn a_waiter_keeps_its_place_when_a_plain_write_displaces_the_holder() {
    for offset in [0, 100, 200, 300] {
        let (mut world, leader, follower) = three(secs(60), secs(25));
        hold(&mut world, follower);
        world.run_for(ms(offset));
        let waiter = world.open_stream(follower);
        let begun =
            world.pipeline(waiter, &["BEGIN IMMEDIATE", "SELECT 1"], options(Consistency::Weak));
        let hasty = world.execute(leader, &INSERT, within(secs(4), Consistency::Weak));
        world.rowid(hasty);
        assert!(world.wait(begun).iter().all(Result::is_ok));
        let later = world.execute(leader, &INSERT, options(Consistency::Weak));
        world.run_for(secs(2));
        assert!(!later.has_response(), "the waiter holds the lock");
    }
}
