//! The locks of hot statements: they prevent conflicts, and delay only those who would conflict.

use super::kit::{Client, cluster, is_conflict, run_clients};
use crate::coordinator::{Consistency, RequestOptions};
use crate::rng::Rng;
use crate::sim::client::{Reply, Stream, integers, options};
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::command::{FeatureLevel, StepResult};
use std::time::Duration;

const BEGIN: &str = "BEGIN CONCURRENT";
const READ: [&str; 2] = ["SELECT n FROM t WHERE rowid = 1", "SELECT n FROM t WHERE rowid = 2"];
const WRITE: [&str; 2] =
    ["UPDATE t SET n = $ + 1 WHERE rowid = 1", "UPDATE t SET n = $ + 1 WHERE rowid = 2"];
const BLIND: &str = "UPDATE t SET n = n + 1";
const PLAIN: &str = "INSERT INTO log VALUES(0)";

/// A cluster with two rows in `t`, and the table `log`.
fn two_rows(setup: Setup) -> (World, usize, usize) {
    let (mut world, leader, follower) = cluster(setup);
    world.write(leader, "INSERT INTO t VALUES(0), (0); CREATE TABLE log(n)");
    (world, leader, follower)
}

impl World {
    /// A transaction with these reads loses to a plain write.
    fn conflict(&mut self, at: usize, reads: &[&str]) {
        let stream = self.open_stream(at);
        self.run_all(stream, &[BEGIN]);
        self.run_all(stream, reads);
        self.write(at, BLIND);
        let lost = self.run(stream, BLIND).and_then(|_| self.run(stream, "COMMIT"));
        assert!(is_conflict(&lost.unwrap_err()));
    }

    /// Opens a transaction that has the lock of the first row, and has written.
    fn hold_row(&mut self, at: usize) -> Stream {
        self.conflict(at, &READ[..1]);
        let stream = self.open_stream(at);
        self.run_all(stream, &[BEGIN, READ[0], "UPDATE t SET n = 100 WHERE rowid = 1"]);
        stream
    }

    /// Opens a transaction that waits for the lock of the first row.
    fn wait_for_row(&mut self, at: usize) -> (Stream, Reply<Vec<StepResult>>) {
        let stream = self.open_stream(at);
        self.run_all(stream, &[BEGIN]);
        let read = self.pipeline(stream, &READ[..1], options(Consistency::Weak));
        self.run_for(ms(500));
        assert!(!read.has_response());
        (stream, read)
    }

    fn number(&mut self, read: Reply<Vec<StepResult>>) -> i64 {
        integers(&self.wait(read).remove(0).unwrap().rows, 0)[0]
    }

    fn time_of(&mut self, work: impl FnOnce(&mut World)) -> Duration {
        let began = self.now;
        work(self);
        self.now - began
    }
}

#[test]
fn clients_of_all_nodes_take_turns_on_one_row_and_none_starves() {
    for level in [FeatureLevel::SERVED_MIN, FeatureLevel::NEWEST] {
        let (mut world, _, follower) = two_rows(Setup { level, ..Setup::voters(3) });
        let transaction = [BEGIN, READ[0], WRITE[0], "COMMIT"];
        let client = |n: usize| Client::new(world.open_stream(n % 3), 20, &transaction);
        let mut clients: Vec<_> = (0..16).map(client).collect();
        run_clients(&mut world, &mut clients);
        assert_eq!(world.read(follower, Consistency::Strong, READ[0]), [16 * 20]);
        let conflicts: usize = clients.iter().map(|it| it.conflicts).sum();
        let losses_max = clients.iter().map(|it| it.losses_max).max();
        assert!(conflicts < 60 && losses_max <= Some(4), "{level}: {conflicts}, {losses_max:?}");
    }
}

#[test]
fn only_those_who_want_the_same_row_wait_and_they_see_the_commit_before_them() {
    let (mut world, leader, follower) = two_rows(Setup::voters(3));
    world.conflict(leader, &READ[..1]);
    let holder = world.hold_row(follower);
    let (first, first_read) = world.wait_for_row(leader);
    let (_, second_read) = world.wait_for_row(follower);
    let others = world.time_of(|world| {
        world.write(leader, PLAIN);
        let other = world.open_stream(follower);
        world
            .run_all(other, &[BEGIN, READ[1], PLAIN, "COMMIT", "BEGIN IMMEDIATE", PLAIN, "COMMIT"]);
    });
    assert!(others < ms(200), "{others:?}");
    world.run_all(holder, &["COMMIT"]);
    assert_eq!(world.number(first_read), 100);
    assert!(!second_read.has_response());
    world.run_all(first, &["UPDATE t SET n = 101 WHERE rowid = 1", "COMMIT"]);
    assert_eq!(world.number(second_read), 101);
}

#[test]
fn a_transaction_moves_to_the_commit_that_it_has_waited_for() {
    let (mut world, _, node) = two_rows(Setup::voters(3));
    let reads = ["SELECT count(*) FROM log", READ[0]];
    world.conflict(node, &reads);
    let [holder, waiter] = [(); 2].map(|()| world.open_stream(node));
    world.run_all(holder, &[BEGIN, reads[0], reads[1], "UPDATE t SET n = 100"]);
    world.run_all(waiter, &[BEGIN, reads[0], "UPDATE log SET n = 1"]);
    let read = world.pipeline(waiter, &READ[..1], options(Consistency::Weak));
    // That is longer than a transaction may be idle, and than a lease lasts.
    for _ in 0..4 {
        world.run_for(secs(3));
        world.run_all(holder, &["SELECT 1"]);
    }
    assert!(!read.has_response());
    world.run_all(holder, &["COMMIT"]);
    assert_eq!(world.number(read), 100);
    world.run_all(waiter, &[BLIND, "COMMIT"]);
}

#[test]
fn a_reader_keeps_its_snapshot_if_it_cannot_move() {
    // With the statement's lock, and with the write lock.
    for losses in [1, 4] {
        let (mut world, _, node) = two_rows(Setup::voters(3));
        let reads = ["SELECT count(*) FROM log", READ[0]];
        (0..losses).for_each(|_| world.conflict(node, &reads));
        let [reader, writer] = [(); 2].map(|()| world.open_stream(node));
        world.run_all(reader, &[BEGIN, reads[0]]);
        world.run_all(writer, &[BEGIN, reads[0], reads[1], BLIND, PLAIN, "COMMIT"]);
        assert_eq!(integers(&world.run(reader, READ[0]).unwrap().rows, 0), [losses]);
        let next =
            world.time_of(|world| world.run_all(writer, &[BEGIN, reads[0], reads[1], BLIND]));
        assert!(next < ms(50), "{next:?}");
        world.run_all(reader, &["COMMIT"]);
    }
}

#[test]
fn a_reader_stops_waiting_when_its_snapshot_keeps_the_wal_from_restarting() {
    let (mut world, node, _) = two_rows(Setup::voters(1));
    let reads = ["SELECT 1", READ[0]];
    world.conflict(node, &reads);
    let [holder, waiter] = [(); 2].map(|()| world.open_stream(node));
    world.run_all(holder, &[BEGIN, reads[0], reads[1], BLIND]);
    world.run_all(waiter, &[BEGIN, reads[0]]);
    let read = world.pipeline(waiter, &READ[..1], options(Consistency::Weak));
    world.run_for(ms(100));
    assert!(!read.has_response());
    let took = world.time_of(|world| {
        (0..4).for_each(|_| drop(world.write(node, "INSERT INTO log VALUES(zeroblob(10000000))")));
        assert_eq!(world.number(read), 1);
    });
    assert!(took < secs(4), "{took:?}");
    world.run_all(waiter, &["COMMIT"]);
    world.run_all(holder, &["COMMIT"]);
}

#[test]
fn a_reader_keeps_no_lock_for_longer_than_a_writer_would_need() {
    for losses in [1, 4] {
        let (mut world, _, node) = two_rows(Setup::voters(3));
        (0..losses).for_each(|_| world.conflict(node, &READ[..1]));
        let [reader, writer] = [(); 2].map(|()| world.open_stream(node));
        world.run_all(reader, &[BEGIN, READ[0]]);
        let took = world.time_of(|world| world.run_all(writer, &[BEGIN, READ[0], BLIND, "COMMIT"]));
        assert!(took < ms(300), "{took:?}");
        assert_eq!(integers(&world.run(reader, READ[0]).unwrap().rows, 0), [losses]);
        world.run_all(reader, &["COMMIT"]);
    }
}

#[test]
fn a_queue_of_readers_holds_a_writer_up_only_once() {
    for (losses, first_ends) in [(1, false), (4, false), (1, true), (4, true)] {
        let (mut world, _, node) = two_rows(Setup::voters(3));
        (0..losses).for_each(|_| world.conflict(node, &READ[..1]));
        let readers = [(); 12].map(|()| world.open_stream(node));
        let reads =
            readers.map(|it| world.pipeline(it, &[BEGIN, READ[0]], options(Consistency::Weak)));
        let took = world.time_of(|world| {
            for (at, read) in reads.into_iter().enumerate() {
                assert!(world.wait(read).iter().all(Result::is_ok));
                if first_ends && at == 0 {
                    world.run_all(readers[0], &["COMMIT"]);
                }
            }
            let writer = world.open_stream(node);
            world.run_all(writer, &[BEGIN, READ[0], BLIND, "COMMIT"]);
        });
        assert!(took < ms(600), "each grace has 100 ms; {losses} losses: {took:?}");
    }
}

#[test]
fn further_locks_give_a_reader_no_more_time() {
    let (mut world, node, _) = two_rows(Setup::voters(1));
    let read = |id: u32| format!("SELECT n FROM t WHERE rowid IN (1, {id})");
    (1..=3).for_each(|id| world.conflict(node, &[&read(id)]));
    let [reader, writer] = [(); 2].map(|()| world.open_stream(node));
    world.run_all(reader, &[BEGIN, &read(1)]);
    let waiting = world.pipeline(writer, &[BEGIN, &read(1)], options(Consistency::Weak));
    for id in 2..8 {
        world.run_for(ms(50));
        world.run_all(reader, &[&read(id)]);
    }
    assert!(waiting.has_response());
}

#[test]
fn a_reader_that_begins_unlike_the_writers_waits_for_nobody() {
    let (mut world, node, _) = two_rows(Setup::voters(1));
    world.hold_row(node);
    let reader = world.open_stream(node);
    let took =
        world.time_of(|world| world.run_all(reader, &[BEGIN, "SELECT 1", READ[0], "COMMIT"]));
    assert!(took < ms(50), "{took:?}");
}

#[test]
fn a_reader_with_another_name_than_the_writers_waits_for_nobody() {
    // With the statement's lock, and with the write lock.
    for losses in [1, 4] {
        let (mut world, node, _) = two_rows(Setup::voters(1));
        (0..losses).for_each(|_| world.conflict(node, &READ[..1]));
        let [holder, reader] = [(); 2].map(|()| world.open_stream(node));
        world.run_all(holder, &[BEGIN, READ[0], BLIND]);
        let named = "BEGIN CONCURRENT TRANSACTION \"GET /\"";
        let took = world.time_of(|world| world.run_all(reader, &[named, READ[0], "COMMIT"]));
        assert!(took < ms(50), "{took:?}");
        // Nor has it suspended the lock.
        let (_, read) = world.wait_for_row(node);
        world.run_all(holder, &["COMMIT"]);
        assert_eq!(world.number(read), losses + 1);
    }
}

/// How many checkouts fail if six shoppers buy `rounds` times. As in django-oscar, each addition to
/// the basket, each page and each checkout reads the stock through its own basket.
fn failed_checkouts(
    rounds: usize,
    additions: usize,
    pages: usize,
    tick: Duration,
    seed: u64,
) -> usize {
    let (mut world, node, _) = two_rows(Setup::voters(1));
    let shoppers = [(); 6].map(|()| world.open_stream(node));
    let mut basket = 0;
    let mut visits = shoppers.map(|_| {
        let mut visit = Vec::new();
        for _ in 0..rounds {
            basket += 1;
            let read = format!("SELECT n FROM t WHERE rowid = 1 AND {basket}");
            let addition = [BEGIN, "SELECT 1, 2", &read, PLAIN, "COMMIT"];
            let page = [BEGIN, "SELECT 1", &read, "SELECT 2", "COMMIT"];
            let checkout = [&[BEGIN, "SELECT 1", &read, BLIND][..], &["SELECT 2"; 12], &["COMMIT"]];
            let requests = [addition.repeat(additions), page.repeat(pages), checkout.concat()];
            visit.extend(requests.concat().into_iter().map(str::to_owned));
        }
        visit.into_iter()
    });
    let mut replies = shoppers.map(|_| None::<Reply<Vec<StepResult>>>);
    let mut rng = Rng::new(seed);
    // Nobody repeats a checkout, and each pauses at random before a statement.
    while replies.iter().any(Option::is_some) || visits.iter().any(|it| it.len() > 0) {
        world.run_for(tick);
        let at = rng.below(shoppers.len() as u64) as usize;
        if replies[at].as_ref().is_none_or(Reply::has_response) {
            let send =
                |sql: String| world.pipeline(shoppers[at], &[&sql], options(Consistency::Weak));
            replies[at] = visits[at].next().map(send);
        }
    }
    shoppers.len() * rounds - world.read(node, Consistency::Strong, READ[0])[0] as usize
}

#[test]
fn writers_that_reach_one_row_by_different_values_take_turns_among_readers_that_begin_alike() {
    for pages in [0, 3] {
        let failed = failed_checkouts(60, 0, pages, ms(1), 1);
        assert!(failed < 30, "{failed} checkouts have failed, with {pages} pages before each");
    }
}

#[test]
fn checkouts_soon_take_turns_and_go_on_doing_so_although_other_writers_mostly_win() {
    let failed = [1, 2, 3, 4].map(|seed| failed_checkouts(18, 6, 3, ms(4), seed));
    assert!(failed.iter().sum::<usize>() < 4 * 108 / 10, "of 108 checkouts each: {failed:?}");
}

/// As with the districts of TPC-C, where each of several rows has its own queue.
#[test]
fn a_burst_of_conflicts_over_rows_that_the_values_name_does_not_make_all_take_turns() {
    for nodes in [1, 3] {
        let (mut world, node, _) = two_rows(Setup::voters(nodes));
        world.write(node, "INSERT INTO t SELECT 0 FROM t, t, t");
        let client = |n: usize| {
            let [read, write] = [READ[0], WRITE[0]]
                .map(|sql| &*sql.replace("rowid = 1", &format!("rowid = {}", n % 10 + 1)).leak());
            Client::new(
                world.open_stream(n % 3 % world.hosts.len()),
                5,
                &[BEGIN, read, write, "COMMIT"],
            )
        };
        let mut clients: Vec<_> = (0..32).map(client).collect();
        run_clients(&mut world, &mut clients);
        assert!(clients.iter().any(|it| it.conflicts > 0));
        for at in 0..world.hosts.len() {
            let [holder, other] = [(); 2].map(|()| world.open_stream(at));
            world.run_all(holder, &[BEGIN, READ[0], PLAIN]);
            let took =
                world.time_of(|world| world.run_all(other, &[BEGIN, READ[1], PLAIN, "COMMIT"]));
            assert!(took < ms(200), "{nodes} nodes: {took:?}");
            world.run_all(holder, &["COMMIT"]);
        }
    }
}

#[test]
fn the_lock_ends_with_its_stream_its_client_or_its_node() {
    type End = fn(&mut World, Stream, usize);
    let ends: [(End, Duration); 4] = [
        (|world, holder, _| world.run_all(holder, &["ROLLBACK"]), ms(50)),
        (|world, holder, _| world.close_stream(holder), ms(50)),
        (|_, _, _| {}, secs(5)),
        (|world, _, at| world.cut_power(at), ms(3300)),
    ];
    for (end, time_max) in ends {
        let (mut world, leader, follower) = two_rows(Setup::voters(3));
        world.conflict(leader, &READ[..1]);
        let holder = world.hold_row(follower);
        let (waiter, read) = world.wait_for_row(leader);
        end(&mut world, holder, follower);
        let took = world.time_of(|world| assert_eq!(world.number(read), 2));
        assert!(took < time_max, "{took:?}");
        world.run_all(waiter, &[BLIND, "COMMIT"]);
    }
}

#[test]
fn a_reader_waits_for_a_silent_leader_no_longer_than_its_timeout() {
    let (mut world, leader, follower) = two_rows(Setup::voters(2));
    world.conflict(follower, &[READ[1], READ[0]]);
    let reader = world.open_stream(follower);
    world.run_all(reader, &[BEGIN, READ[1]]);
    world.pause(leader, secs(60));
    let options = RequestOptions { timeout: ms(500), ..options(Consistency::Weak) };
    let read = world.pipeline(reader, &READ[..1], options);
    let took = world.time_of(|world| assert_eq!(world.number(read), 1));
    assert!(took < ms(600), "{took:?}");
}

#[test]
fn a_new_leader_has_no_locks_and_validation_decides() {
    for is_killed in [true, false] {
        let (mut world, leader, follower) = two_rows(Setup::voters(3));
        world.conflict(leader, &READ[..1]);
        let holder = world.hold_row(follower);
        let (waiter, read) = world.wait_for_row(follower);
        let on_leader = world.wait_for_row(leader).1;
        if is_killed {
            world.kill(leader);
        } else {
            world.pause(leader, secs(3));
            assert_eq!(world.number(on_leader), 2);
        }
        assert_eq!(world.number(read), 2);
        world.run_all(holder, &["COMMIT"]);
        let lost = world.run(waiter, BLIND).and_then(|_| world.run(waiter, "COMMIT"));
        assert!(is_conflict(&lost.unwrap_err()));
        world.run_all(holder, &[BEGIN, READ[0], BLIND]);
        let read = world.wait_for_row(follower).1;
        world.run_all(holder, &["COMMIT"]);
        assert_eq!(world.number(read), 101);
    }
}

#[test]
fn clients_that_lock_rows_in_opposite_orders_or_take_the_write_lock_never_wait_for_a_lease() {
    let (mut world, _, follower) = two_rows(Setup::voters(3));
    let transactions = [
        [BEGIN, READ[0], WRITE[0], READ[1], WRITE[1], "COMMIT"],
        [BEGIN, READ[1], WRITE[1], READ[0], WRITE[0], "COMMIT"],
        [BEGIN, READ[0], WRITE[0], "CREATE TABLE IF NOT EXISTS log(n)", READ[1], "COMMIT"],
        ["BEGIN IMMEDIATE", READ[1], WRITE[1], READ[0], PLAIN, "COMMIT"],
    ];
    let client = |n: usize| Client::new(world.open_stream(n % 3), 5, &transactions[n % 4]);
    let mut clients: Vec<_> = (0..8).map(client).collect();
    let took = world.time_of(|world| run_clients(world, &mut clients));
    assert!(took < secs(3), "{took:?}");
    assert_eq!(world.read(follower, Consistency::Strong, "SELECT n FROM t"), [30, 30]);
    world.assert_equal_replicas();
}

#[test]
fn a_lasting_queue_for_the_write_lock_raises_an_alarm_and_one_for_a_row_does_not() {
    for (begin, is_raised) in [("BEGIN IMMEDIATE", true), (BEGIN, false)] {
        let (mut world, node, _) = two_rows(Setup::voters(1));
        world.hosts[node].sync_time = ms(200);
        let transaction = [begin, READ[0], WRITE[0], "COMMIT"];
        let mut clients = [(); 8].map(|()| Client::new(world.open_stream(node), 12, &transaction));
        run_clients(&mut world, &mut clients);
        assert_eq!(world.has_alarm(node, "write_lock_queue"), is_raised);
    }
}
