//! Replicas that compute other results: how soon that shows, who wins, and what is left if the
//! leader is lost meanwhile.

use super::kit::cluster;
use crate::coordinator::Consistency;
use crate::db::sqlite::{Access, Connection};
use crate::node::open::DATABASE_FILE;
use crate::sim::client::options;
use crate::sim::files::Image;
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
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
        self.await_replicas();
        self.stop(at);
        let dir = self.root.0.join(format!("outside-{at}"));
        self.hosts[at].files.write_to(&dir);
        let outside = Connection::open(&dir.join(DATABASE_FILE), Access::ReadWrite, None).unwrap();
        outside.set_checkpoint_on_close(true).unwrap();
        outside.execute("INSERT INTO t VALUES(2)").unwrap();
        drop(outside);
        let disk = (self.hosts[at].log.fork(), Image::of(&dir));
        self.hosts[at].put_image(&disk);
        self.start_and_catch_up(at);
    }

    fn start_and_catch_up(&mut self, at: usize) {
        self.start(at);
        self.until("its store to open", |world| world.node(at).map(drop));
        self.await_replicas();
    }

    fn local_rows(&mut self, at: usize) -> Vec<i64> {
        self.read(at, Consistency::None, "SELECT n FROM t ORDER BY n")
    }

    fn is_quarantined(&self, at: usize) -> bool {
        self.node(at).is_some_and(|node| node.is_quarantined())
    }

    fn was_checked(&self, at: usize) -> bool {
        let Some(node) = self.node(at) else { return false };
        (1..=node.applied().0).any(|index| node.shared().copy.hashes.get(Index(index)).is_some())
    }

    fn make_leader(&mut self, at: usize) {
        let (leader, target) = (self.await_leader(), self.hosts[at].id.clone());
        self.on(leader, ms(0), move |world| {
            world.node(leader).unwrap().transfer(Some(target), Box::new(drop));
        });
        self.until("the transfer", |world| (world.leader() == Some(at)).then_some(()));
        self.await_replicas();
    }

    /// Lets all repairs end, and gives the rows that all replicas have then.
    #[track_caller]
    fn healed_rows(&mut self) -> Vec<i64> {
        self.run_for(secs(40));
        self.assert_equal_replicas();
        for at in 0..self.hosts.len() {
            assert!(!self.has_alarm(at, "replicas_differ"), "n{at}");
        }
        self.local_rows(0)
    }

    /// Sends a write until some node acknowledges it.
    fn write_anywhere(&mut self, sql: &str) {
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
    assert!(!world.was_checked(leader), "the digest sees no values");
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
    // The mark outlives a restart, and so does the way out of it.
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
