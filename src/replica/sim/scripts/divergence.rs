//! Replicas that compute other results: how soon that shows, who wins, and what is left if the
//! leader is lost meanwhile. Until the repair, no read that asks the leader sees the difference.

use super::kit::cluster;
use crate::coordinator::{Consistency, Error};
use crate::node::startup::open::DATABASE_FILE;
use crate::sim::client::{integers, options};
use crate::sim::files::Image;
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::command::{Action, Code};
use ferrolite_base::sys::mutant::CHOSEN;
use ferrolite_sqlite::{Access, Connection};
use raft::Index;
use std::sync::atomic::Ordering;

/// Changes one row on a sound replica, and two where [`World::falsify`] has been.
const REVEAL: &str = "UPDATE t SET n = n + 10 WHERE n < 10";

/// Three voters whose table has the row 1. The leader comes first.
fn trio() -> (World, [usize; 3]) {
    let (mut world, leader, next) = cluster(Setup { verifies: true, ..Setup::voters(3) });
    world.write(leader, "INSERT INTO t VALUES(1)");
    (world, [leader, next, (next + 1) % 3])
}

impl World {
    /// Adds the row 2 to a follower's database, as an operator's `sqlite3` would.
    fn falsify(&mut self, at: usize) {
        self.change_outside(at, "INSERT INTO t VALUES(2)");
    }

    fn change_outside(&mut self, at: usize, sql: &str) {
        self.await_replicas();
        self.stop(at);
        let dir = self.root.0.join(format!("outside-{at}"));
        self.hosts[at].files.write_to(&dir);
        let outside = Connection::open(&dir.join(DATABASE_FILE), Access::ReadWrite, None).unwrap();
        outside.set_checkpoint_on_close(true).unwrap();
        outside.execute(sql).unwrap();
        drop(outside);
        let disk = (self.hosts[at].log.fork(), Image::of(&dir));
        self.hosts[at].put_image(&disk);
        self.start_and_catch_up(at);
    }

    pub(super) fn start_and_catch_up(&mut self, at: usize) {
        self.start(at);
        self.until("its store to open", |world| world.node(at).map(drop));
        self.await_replicas();
    }

    pub(super) fn local_rows(&mut self, at: usize) -> Vec<i64> {
        self.read(at, Consistency::None, "SELECT n FROM t ORDER BY n")
    }

    pub(super) fn is_quarantined(&self, at: usize) -> bool {
        self.node(at).is_some_and(|node| node.is_quarantined())
    }

    pub(super) fn was_checked(&self, at: usize) -> bool {
        let Some(node) = self.node(at) else { return false };
        (1..=node.applied().0).any(|index| node.shared().copy.hashes.get(Index(index)).is_some())
    }

    pub(super) fn make_leader(&mut self, at: usize) {
        let (leader, target) = (self.await_leader(), self.hosts[at].id.clone());
        self.on(leader, ms(0), move |world| {
            world.node(leader).unwrap().transfer(Some(target), Box::new(drop));
        });
        self.until("the transfer", |world| (world.leader() == Some(at)).then_some(()));
        self.await_replicas();
    }

    /// Lets all repairs end, and gives the rows that all replicas have then.
    #[track_caller]
    pub(super) fn healed_rows(&mut self) -> Vec<i64> {
        self.run_for(secs(40));
        self.assert_equal_replicas();
        for at in 0..self.hosts.len() {
            assert!(!self.has_alarm(at, "replicas_differ"), "n{at}");
        }
        self.local_rows(0)
    }

    /// Sends a write until some node acknowledges it.
    pub(super) fn write_anywhere(&mut self, sql: &str) {
        let began = self.now;
        loop {
            assert!(self.now - began < secs(30), "the cluster takes no writes");
            if let Some(leader) = self.leader().filter(|at| !self.is_quarantined(*at)) {
                let reply = self.execute(leader, &[sql], options(Consistency::Weak));
                if self.wait(reply).is_ok() {
                    return;
                }
            }
            self.run_for(ms(200));
        }
    }
}

#[test]
fn healthy_replicas_are_never_checked_whatever_restarts() {
    let (mut world, _) = trio();
    for round in 0..9 {
        world.write_anywhere("INSERT INTO t VALUES(random())");
        match round / 3 {
            0 => world.stop(round % 3),
            1 => world.kill(round % 3),
            _ => world.cut_power(round % 3),
        }
        world.write_anywhere("DELETE FROM t WHERE n % 2 = 0");
        world.start(round % 3);
        world.run_for(secs(3));
        for at in 0..3 {
            assert!(!world.has_alarm(at, "replicas_differ") && !world.was_checked(at));
        }
    }
    world.assert_equal_replicas();
}

#[test]
fn another_result_shows_in_seconds_and_is_repaired() {
    let (mut world, [leader, wrong, _]) = trio();
    world.falsify(wrong);
    world.run_for(secs(5));
    assert!(!world.was_checked(leader), "the digest sees only what is written");
    world.write(leader, REVEAL);
    let written = world.now;
    world.until_alarm_is(leader, "replicas_differ", true);
    assert!(world.now - written < secs(2));
    world.until("the repair", |world| (world.snapshots == 1).then_some(()));
    assert!(world.now - written < secs(5));
    assert_eq!((world.healed_rows(), world.snapshots), (vec![11], 1));
    assert!(world.node(leader).unwrap().shared().last_repair.outdates(Index(1)));
}

#[test]
fn a_read_replica_is_compared_less_often_and_least_on_a_metered_link() {
    for is_metered in [false, true] {
        let setup = Setup { verifies: true, replicas: 1, ..Setup::voters(1) };
        let (mut world, voter, replica) = cluster(setup);
        world.write(voter, "INSERT INTO t VALUES(1)");
        world.falsify(replica);
        world.node(replica).unwrap().shared().is_metered.store(is_metered, Ordering::Relaxed);
        world.write(voter, "CREATE TABLE u(n)");
        world.run_for(secs(6));
        world.write(voter, REVEAL);
        world.run_for(secs(10));
        assert_eq!(world.snapshots, u64::from(!is_metered));
        world.hosts[voter].clock.skip(secs(3600));
        assert_eq!((world.healed_rows(), world.snapshots), (vec![11], 1));
    }
}

#[test]
fn equal_content_clears_a_mismatch_without_a_repair() {
    let (mut world, [leader, wrong, _]) = trio();
    world.falsify(wrong);
    world.write(leader, "DELETE FROM t");
    // The count of the last write belongs to the content.
    world.write(leader, "DELETE FROM t");
    world.until_alarm_is(leader, "replicas_differ", true);
    assert_eq!((world.healed_rows(), world.snapshots), (vec![], 0));
    assert!(!world.node(leader).unwrap().shared().last_repair.outdates(Index(1)));
}

#[test]
fn what_clients_were_told_outranks_two_followers() {
    let (mut world, [leader, one, other]) = trio();
    world.falsify(one);
    world.falsify(other);
    world.write(leader, REVEAL);
    // The losers still acknowledge entries, so no write fails.
    for _ in 0..50 {
        world.write(leader, "UPDATE t SET n = n + 1 WHERE n = 0");
        world.run_for(ms(100));
    }
    assert_eq!((world.healed_rows(), world.leader()), (vec![11], Some(leader)));
}

#[test]
fn a_leader_that_has_inherited_the_mismatch_is_outvoted() {
    let (mut world, [leader, wrong, _]) = trio();
    world.falsify(wrong);
    world.write(leader, REVEAL);
    world.make_leader(wrong);
    assert!(!world.was_checked(leader));
    assert_eq!(world.healed_rows(), [11]);
    let leader = world.await_leader();
    assert!(leader != wrong && world.node(leader).unwrap().shared().last_repair.outdates(Index(1)));
}

/// While the check runs, the leader goes on comparing the digests, which have begun anew and agree.
#[test]
fn a_slow_check_does_not_blame_the_followers_for_an_inherited_mismatch() {
    let (mut world, [leader, wrong, _]) = trio();
    world.falsify(wrong);
    world.hosts.iter_mut().for_each(|host| host.hash_time = secs(3));
    world.write(leader, REVEAL);
    world.make_leader(wrong);
    assert_eq!(world.healed_rows(), [11]);
}

#[test]
fn what_a_new_leader_has_told_its_clients_outranks_two_followers_in_a_slow_check() {
    let (mut world, [one, leader, other]) = trio();
    world.make_leader(leader);
    world.falsify(one);
    world.falsify(other);
    world.hosts.iter_mut().for_each(|host| host.hash_time = secs(3));
    world.write(leader, REVEAL);
    assert_eq!(world.healed_rows(), [11]);
}

#[test]
fn of_two_voters_the_one_that_led_during_the_write_wins_after_a_change_of_leader() {
    for change in ["transfer", "the leader restarts", "the follower restarts"] {
        let (mut world, leader, wrong) = cluster(Setup { verifies: true, ..Setup::voters(2) });
        world.run_for(secs(3));
        CHOSEN.set("follower_alters_a_value");
        world.write(leader, "INSERT INTO t VALUES(7)");
        world.await_replicas();
        CHOSEN.set("");
        assert!(!world.was_checked(leader) && world.local_rows(wrong) == [8]);
        match change {
            "transfer" => world.make_leader(wrong),
            _ => {
                let at = if change == "the leader restarts" { leader } else { wrong };
                world.kill(at);
                world.run_for(secs(5));
                world.start(at);
            }
        }
        assert_eq!(world.healed_rows(), [7], "{change}");
    }
}

#[test]
fn a_verdict_binds_a_replica_whose_hash_is_late() {
    let (mut world, [leader, wrong, _]) = trio();
    world.falsify(wrong);
    world.hosts[wrong].hash_time = secs(20);
    world.write(leader, REVEAL);
    world.until("the check", |world| world.was_checked(leader).then_some(()));
    world.isolate(&[wrong]);
    world.run_for(secs(8));
    world.network.heal();
    world.await_replicas();
    assert_eq!(world.local_rows(wrong), [11, 12]);
    world.until("its hash", |world| world.was_checked(wrong).then_some(()));
    assert!(world.is_quarantined(wrong));
    world.hosts[wrong].hash_time = ms(50);
    assert_eq!(world.healed_rows(), [11]);
}

#[test]
fn a_snapshot_does_not_help_its_sender_to_outvote_a_healthy_replica() {
    let (mut world, [healthy, wrong, copy]) = trio();
    world.falsify(wrong);
    world.make_leader(wrong);
    world.on(copy, ms(0), move |world| world.node(copy).unwrap().distrust("it is replaced"));
    world.until_alarm_is(wrong, "replicas_differ", true);
    // It still knows its sender afterwards.
    world.stop(copy);
    world.start_and_catch_up(copy);
    world.make_leader(copy);
    world.run_for(secs(60));
    assert_eq!(
        (world.local_rows(healthy), world.local_rows(copy), world.snapshots),
        (vec![1], vec![1, 2], 1)
    );
    assert!(
        world.has_alarm(healthy, "replicas_differ") && world.has_alarm(copy, "replicas_differ")
    );
}

#[test]
fn losers_without_their_leader_void_the_verdict_and_serve() {
    let (mut world, [leader, one, other]) = trio();
    world.falsify(one);
    world.falsify(other);
    world.write(leader, REVEAL);
    let both = |world: &mut World| world.is_quarantined(one) && world.is_quarantined(other);
    world.until("the verdict", |world| both(world).then_some(()));
    world.cut_power(leader);
    // The marker outlives a restart, and so does the way out of it.
    world.kill(one);
    world.start(one);
    world.run_for(secs(5));
    assert!(both(&mut world) && world.leader().is_none());
    world.write_anywhere("INSERT INTO t VALUES(20)");
    let successor = world.await_leader();
    assert!(world.has_alarm(successor, "verdict_voided"));
    world.start(leader);
    assert_eq!(world.healed_rows(), [11, 12, 20]);
}

#[test]
fn a_loser_with_the_longest_log_hands_over_to_a_winner() {
    let (mut world, [leader, wrong, right]) = trio();
    world.falsify(wrong);
    world.write(leader, REVEAL);
    world.until("the verdict", |world| world.is_quarantined(wrong).then_some(()));
    world.isolate(&[right]);
    world.write(leader, "INSERT INTO t VALUES(20)");
    assert!(world.is_quarantined(wrong));
    world.cut_power(leader);
    world.network.heal();
    world.write_anywhere("INSERT INTO t VALUES(30)");
    assert!(world.leader() == Some(right) && !world.has_alarm(wrong, "verdict_voided"));
    world.start(leader);
    assert_eq!(world.healed_rows(), [11, 20, 30]);
}

/// Whenever it is lost, the others take writes, and all three end up equal.
#[test]
fn the_leader_is_lost_at_any_moment_of_the_repair() {
    let mut endings = std::collections::BTreeSet::new();
    for (losers, delay) in [1, 2].into_iter().flat_map(|it| (0..12).map(move |at| (it, at))) {
        let (mut world, [leader, one, other]) = trio();
        [one, other][..losers].iter().for_each(|at| world.falsify(*at));
        world.write(leader, REVEAL);
        world.until_alarm_is(leader, "replicas_differ", true);
        // The check begins with the next round, and the repair one round after its verdict.
        world.run_for(ms(
            [0, 500, 985, 1000, 1020, 1060, 1100, 1200, 1500, 2000, 2200, 3000][delay]
        ));
        world.cut_power(leader);
        world.write_anywhere("INSERT OR REPLACE INTO t(rowid, n) VALUES(20, 20)");
        world.run_for(secs(15));
        world.start(leader);
        println!("{losers} losers, moment {delay}");
        let rows = world.healed_rows();
        assert!(rows == [11, 20] || losers == 2 && rows == [11, 12, 20], "{delay}: {rows:?}");
        endings.insert((losers, rows));
    }
    assert_eq!(endings.len(), 3, "the moments cover both outcomes: {endings:?}");
}

const ROWS: &str = "SELECT n FROM t ORDER BY n";
const LEVELS: [Consistency; 3] =
    [Consistency::Weak, Consistency::Linearizable, Consistency::Strong];

impl World {
    /// Reads at every level for this time. Each read must give these rows.
    #[track_caller]
    fn reads_give(&mut self, at: usize, rows: &[i64], time: std::time::Duration) {
        let until = self.now + time;
        while self.now < until {
            for level in LEVELS {
                assert_eq!(self.read(at, level, ROWS), rows, "{level:?} at {:?}", self.now);
            }
            self.run_for(ms(100));
        }
    }

    #[track_caller]
    fn reads_are_local(&mut self, at: usize, rows: &[i64]) {
        let forwarded = self.forwarded;
        self.reads_give(at, rows, ms(300));
        assert_eq!(self.forwarded, forwarded);
    }

    /// Logs an entry that no checker follows up.
    pub(super) fn log(&mut self, leader: usize, action: Action) {
        let logged = self.request(leader, move |process, respond| {
            process.node.propose(action, Box::new(move |it| respond(it.is_ok())));
        });
        assert!(self.wait(logged));
    }
}

#[test]
fn no_read_sees_another_value_and_one_write_is_enough_for_the_repair() {
    for (voters, replicas) in [(3, 0), (2, 0), (1, 1), (3, 1)] {
        let setup = Setup { verifies: true, replicas, ..Setup::voters(voters) };
        let (mut world, leader, next) = cluster(setup);
        let wrong = if replicas > 0 { voters } else { next };
        world.write(leader, "INSERT INTO t VALUES(1)");
        world.change_outside(wrong, "UPDATE t SET n = 2");
        assert_eq!(world.leader(), Some(leader));
        world.write(leader, REVEAL);
        world.reads_give(wrong, &[11], ms(1));
        assert_eq!((world.forwarded, world.local_rows(wrong)), (3, vec![12]));
        assert!(world.has_alarm(wrong, "replicas_differ"));
        world.reads_give(wrong, &[11], secs(6));
        assert_eq!(world.snapshots, 1, "{voters} and {replicas}");
        world.reads_are_local(wrong, &[11]);
        assert_eq!(world.healed_rows(), [11]);
    }
}

/// With more than one follower, the leader is the odd one.
#[test]
fn the_mutant_that_alters_a_value_is_repaired_without_any_read() {
    for (voters, replicas) in [(2, 0), (1, 1), (3, 0)] {
        let setup = Setup { verifies: true, replicas, ..Setup::voters(voters) };
        let (mut world, leader, wrong) = cluster(setup);
        CHOSEN.set("follower_alters_a_value");
        world.write(leader, "INSERT INTO t VALUES(7)");
        world.await_replicas();
        CHOSEN.set("");
        let written = world.now;
        assert_eq!(world.local_rows(wrong), [8]);
        world.until_alarm_is(leader, "replicas_differ", true);
        assert!(world.now - written < secs(7));
        assert_eq!((world.healed_rows(), world.leader()), (vec![7], Some(leader)));
        assert!(world.node(leader).unwrap().shared().last_repair.outdates(Index(1)));
    }
}

/// What a follower that differs returns, before and after each way to begin the digest anew.
fn reads_without_a_verdict(mutant: &'static str) -> Vec<Vec<i64>> {
    let (mut world, leader, wrong) = cluster(Setup::voters(3));
    world.write(leader, "INSERT INTO t VALUES(1)");
    world.falsify(wrong);
    world.write(leader, REVEAL);
    CHOSEN.set(mutant);
    let mut reads = vec![world.read(wrong, Consistency::Weak, ROWS)];
    for _ in 0..2 {
        world.configure();
        world.await_replicas();
        world.stop(wrong);
        world.start_and_catch_up(wrong);
        reads.push(world.read(wrong, Consistency::Weak, ROWS));
    }
    CHOSEN.set("");
    reads
}

#[test]
fn the_mutants_that_compare_less_are_found() {
    let (right, wrong): (&[i64], &[i64]) = (&[11], &[11, 12]);
    assert_eq!(reads_without_a_verdict(""), [right, right, right]);
    assert_eq!(reads_without_a_verdict("read_without_comparison"), [wrong, wrong, wrong]);
    assert_eq!(reads_without_a_verdict("check_hides_a_difference"), [right, wrong, wrong]);
}

#[test]
fn a_restart_that_cuts_the_hash_short_hides_nothing() {
    for voters in [2, 3] {
        let (mut world, leader, wrong) = cluster(Setup { verifies: true, ..Setup::voters(voters) });
        world.write(leader, "INSERT INTO t VALUES(1)");
        world.falsify(wrong);
        world.hosts[wrong].hash_time = secs(20);
        world.write(leader, REVEAL);
        world.until("the check", |world| world.was_checked(leader).then_some(()));
        world.reads_give(wrong, &[11], secs(1));
        world.stop(wrong);
        // The simulator has computed it at once.
        world.hosts[wrong].files.0.remove(std::ffi::OsStr::new("database-hash")).unwrap();
        world.start_and_catch_up(wrong);
        world.hosts[wrong].hash_time = secs(2);
        world.reads_give(wrong, &[11], secs(30));
        assert_eq!(world.healed_rows(), [11], "{voters}");
    }
}

#[test]
fn a_difference_just_before_or_during_a_check_is_repaired() {
    for is_before in [true, false] {
        let (mut world, leader, wrong) = cluster(Setup { verifies: true, ..Setup::voters(2) });
        world.run_for(secs(3));
        if !is_before {
            world.hosts[wrong].hash_time = secs(4);
            world
                .node(leader)
                .unwrap()
                .shared()
                .signals
                .verify_wanted
                .store(true, Ordering::Release);
            world.until("the check", |world| world.was_checked(leader).then_some(()));
        }
        CHOSEN.set("follower_alters_a_value");
        world.write(leader, "INSERT INTO t VALUES(7)");
        if is_before {
            world.log(leader, Action::Hash);
        }
        world.await_replicas();
        CHOSEN.set("");
        assert_eq!(world.healed_rows(), [7], "{is_before}");
    }
}

#[test]
fn a_tie_hides_nothing_and_a_replica_that_knew_does_not_win_alone() {
    let (mut world, leader, wrong) = cluster(Setup { verifies: true, ..Setup::voters(2) });
    world.write(leader, "INSERT INTO t VALUES(1)");
    world.falsify(wrong);
    // Only the content hashes differ.
    world.node(leader).unwrap().shared().signals.verify_wanted.store(true, Ordering::Release);
    world.until_alarm_is(leader, "replicas_differ", true);
    world.reads_give(wrong, &[1], secs(1));
    world.hosts[wrong].hash_time = secs(3);
    world.log(leader, Action::Hash);
    world.reads_give(wrong, &[1], secs(5));
    world.run_for(secs(4));
    world.make_leader(wrong);
    world.write(wrong, REVEAL);
    world.run_for(secs(60));
    assert_eq!((world.local_rows(leader), world.snapshots), (vec![11], 0));
    assert!(world.has_alarm(wrong, "replicas_differ"));
}

#[test]
fn a_follower_that_knows_that_it_differs_is_not_elected_first() {
    for moment in 0..8 {
        let (mut world, [leader, wrong, right]) = trio();
        world.falsify(wrong);
        world.write(leader, REVEAL);
        assert_eq!(world.read(wrong, Consistency::Weak, ROWS), [11]);
        world.run_for(ms(10 * moment));
        if moment % 2 == 0 {
            world.kill(leader)
        } else {
            world.cut_power(leader)
        }
        assert_eq!(world.await_leader(), right, "{moment}");
        world.start(leader);
        assert_eq!(world.healed_rows(), [11]);
    }
}

#[test]
fn a_follower_that_differs_is_elected_if_no_other_can_be() {
    let (mut world, leader, wrong) = cluster(Setup::voters(3));
    world.write(leader, "INSERT INTO t VALUES(1)");
    world.falsify(wrong);
    world.isolate(&[3 - leader - wrong]);
    world.write(leader, REVEAL);
    assert_eq!(world.read(wrong, Consistency::Weak, ROWS), [11]);
    world.kill(leader);
    world.network.heal();
    assert_eq!(world.await_leader(), wrong);
}

#[test]
fn equal_content_brings_reads_back_and_keeps_them_through_the_next_check() {
    let (mut world, [leader, wrong, _]) = trio();
    world.falsify(wrong);
    world.write(leader, "DELETE FROM t");
    world.write(leader, "INSERT INTO t VALUES(5)");
    world.reads_give(wrong, &[5], secs(3));
    assert!(world.forwarded > 0);
    world.reads_are_local(wrong, &[5]);
    world.stop(wrong);
    world.start_and_catch_up(wrong);
    world.reads_are_local(wrong, &[5]);
    world.hosts[wrong].hash_time = secs(5);
    world.node(leader).unwrap().shared().signals.verify_wanted.store(true, Ordering::Release);
    for _ in 0..20 {
        world.reads_are_local(wrong, &[5]);
        assert!((0..3).all(|at| !world.has_alarm(at, "replicas_differ")));
    }
    assert_eq!((world.healed_rows(), world.snapshots), (vec![5], 0));
}

#[test]
fn a_healthy_follower_serves_its_reads_itself() {
    let (mut world, [leader, follower, _]) = trio();
    // It is ahead of the leader's applier.
    let apply_time = std::mem::replace(&mut world.hosts[leader].apply_time, secs(2));
    let write = world.execute(leader, &[REVEAL], options(Consistency::Weak));
    world.run_for(ms(200));
    assert!(world.node(follower).unwrap().applied() > world.node(leader).unwrap().applied());
    assert_eq!(world.read(follower, Consistency::Weak, ROWS), [11]);
    assert_eq!(world.read(follower, Consistency::Linearizable, ROWS), [11]);
    world.wait(write).unwrap();
    world.hosts[leader].apply_time = apply_time;
    world.kill(follower);
    world.start_and_catch_up(follower);
    world.reads_give(follower, &[11], ms(300));
    assert_eq!(world.forwarded, 0);
    // A snapshot, and the check that follows it.
    world.on(follower, ms(0), move |world| world.node(follower).unwrap().distrust("a test"));
    world.until("the snapshot", |world| (world.snapshots == 1).then_some(()));
    world.await_replicas();
    world.hosts[follower].hash_time = secs(2);
    world.reads_give(follower, &[11], secs(5));
    assert!(world.forwarded == 0 && world.was_checked(follower));
}

#[test]
fn a_transaction_fails_rather_than_read_a_replica_that_differs() {
    let (mut world, leader, wrong) = cluster(Setup::voters(3));
    world.write(leader, "INSERT INTO t VALUES(1)");
    world.falsify(wrong);
    world.write(leader, REVEAL);
    for begin in ["BEGIN IMMEDIATE", "BEGIN", "BEGIN CONCURRENT"] {
        let stream = world.open_stream(wrong);
        world.run_all(stream, &[begin]);
        let error = world.run(stream, ROWS).unwrap_err();
        assert_eq!(
            (error.code, error.message),
            (Code::UNAVAILABLE, Error::Quarantined.to_string())
        );
    }
    // No simulated leader runs a step for a follower.
    let stream = world.open_stream(wrong);
    assert_eq!(world.run(stream, ROWS).unwrap_err().code, Code::UNAVAILABLE);
    let stream = world.open_stream(3 - leader - wrong);
    world.run_all(stream, &["BEGIN IMMEDIATE"]);
    assert_eq!(integers(&world.run(stream, ROWS).unwrap().rows, 0), [11]);
}
