//! Nodes with different versions of SQLite, between which a difference was missed. No repair may
//! discard the results that a client was told.

use super::kit::cluster;
use crate::rng::Rng;
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::command::Action;

/// A node of the previous release stores 8.
const DIFFERING: &str = "INSERT INTO t VALUES(7)";

/// Three voters that a check has found equal, the leader first. Each letter is the engine of one:
/// `n` for this release, or `o` for the previous one, whose checks go by the majority.
fn mixed(engines: &str) -> (World, [usize; 3]) {
    let (mut world, leader, next) = cluster(Setup { verifies: true, ..Setup::voters(3) });
    let hosts = [leader, next, (next + 1) % 3];
    for (at, engine) in hosts.into_iter().zip(engines.chars()) {
        world.set_engine(at, engine);
        drop(world.introduce(at));
    }
    world.run_for(secs(3));
    assert!(hosts.iter().all(|at| world.was_checked(*at)));
    (world, hosts)
}

impl World {
    fn set_engine(&mut self, at: usize, engine: char) {
        let run = self.serial();
        let host = &mut self.hosts[at];
        host.mutant = (engine == 'o').then_some("previous_release");
        (host.profile.engine, host.profile.run) = (engine.to_string(), run);
        host.profile.has_new_engine = engine == 'n';
    }

    fn replace_release(&mut self, at: usize) {
        self.stop(at);
        self.set_engine(at, 'n');
        self.start_and_catch_up(at);
    }

    /// The node `at` keeps its rows for a minute, and `alarmed` says what to do.
    #[track_caller]
    fn assert_keeps(&mut self, at: usize, rows: &[i64], alarmed: usize) {
        self.run_for(secs(60));
        self.await_replicas();
        assert_eq!(self.local_rows(at), rows);
        assert!(
            self.has_alarm(alarmed, "upgrade_check") && self.has_alarm(alarmed, "replicas_differ")
        );
    }
}

#[test]
fn a_minority_that_has_acknowledged_wins_after_it_has_lost_the_leadership() {
    for (engines, is_upgraded) in [("onn", false), ("onn", true), ("ono", false)] {
        let (mut world, [first, second, _]) = mixed(engines);
        world.write(first, DIFFERING);
        world.make_leader(second);
        if is_upgraded {
            world.replace_release(first);
        }
        assert_eq!(world.healed_rows(), [8], "{engines} {is_upgraded}");
    }
}

#[test]
fn the_mutant_that_goes_by_the_majority_discards_an_acknowledged_write() {
    let (mut world, [first, second, third]) = mixed("onn");
    world.write(first, DIFFERING);
    world.await_replicas();
    for at in [second, third] {
        world.hosts[at].mutant = Some("previous_release");
        world.hosts[at].profile.has_new_engine = false;
        drop(world.introduce(at));
    }
    world.make_leader(second);
    assert_eq!(world.healed_rows(), [7]);
}

#[test]
fn equal_replicas_get_no_verdict_while_the_node_that_has_acknowledged_is_down() {
    let (mut world, [first, ..]) = mixed("onn");
    world.write(first, DIFFERING);
    world.kill(first);
    world.run_for(secs(60));
    world.start(first);
    assert_eq!(world.healed_rows(), [8]);
}

#[test]
fn nothing_is_discarded_if_both_sides_have_acknowledged_until_the_operator_chooses() {
    let (mut world, [first, second, third]) = mixed("onn");
    world.write(first, DIFFERING);
    world.make_leader(second);
    world.write(second, "INSERT INTO t SELECT n + 10 FROM t");
    world.assert_keeps(first, &[8, 18], second);
    // Neither later differences nor the end of the upgrade decide it.
    world.write(second, "UPDATE t SET n = n + 1");
    world.assert_keeps(first, &[9, 19], second);
    world.replace_release(first);
    world.replace_release(third);
    world.make_leader(third);
    world.assert_keeps(first, &[9, 19], third);
    assert_eq!((world.local_rows(second), world.snapshots), (vec![8, 18], 0));

    world.make_leader(first);
    for at in [second, third] {
        world.lose_disk(at);
        world.hosts[at].flags = vec![format!("-join={}", world.hosts[first].address)];
        world.set_engine(at, 'n');
        world.start_and_catch_up(at);
        world.await_complete();
    }
    assert_eq!(world.healed_rows(), [9, 19]);
}

#[test]
fn an_upgraded_node_keeps_what_it_has_acknowledged_against_a_leader_of_the_previous_release() {
    for restarts in [false, true] {
        let (mut world, [first, second, _]) = mixed("noo");
        world.write(first, DIFFERING);
        world.make_leader(second);
        if restarts {
            world.replace_release(first);
        }
        world.until("the verdict", |world| world.is_quarantined(first).then_some(()));
        world.assert_keeps(first, &[7], first);
        world.write(second, "INSERT INTO t VALUES(20)");
        world.assert_keeps(first, &[7, 20], first);
        assert_eq!(world.snapshots, 0);
    }
}

#[test]
fn a_node_that_has_refused_a_verdict_wins_when_it_leads_again() {
    let (mut world, [first, second, _]) = mixed("noo");
    world.write(first, DIFFERING);
    world.make_leader(second);
    world.assert_keeps(first, &[7], first);
    world.make_leader(first);
    assert_eq!(world.healed_rows(), [7]);
}

#[test]
fn a_follower_that_was_just_upgraded_gives_way() {
    let (mut world, [leader, follower, _]) = mixed("oon");
    world.write(leader, "INSERT INTO t VALUES(1)");
    world.stop(follower);
    world.write(leader, DIFFERING);
    world.set_engine(follower, 'n');
    // With the other one, the previous release has the majority.
    let other = 3 - leader - follower;
    world.until("a repair", |world| {
        (world.snapshots == 1 && !world.is_quarantined(other)).then_some(())
    });
    world.start(follower);
    assert_eq!(world.healed_rows(), [1, 8]);
}

#[test]
fn an_earlier_leader_gives_way_if_only_a_later_write_differs() {
    for (engines, stored) in [("noo", 8), ("ono", 7)] {
        let (mut world, [first, second, _]) = mixed(engines);
        world.write(first, "INSERT INTO t VALUES(1)");
        world.make_leader(second);
        world.write(second, DIFFERING);
        assert_eq!(world.healed_rows(), [1, stored], "{engines}");
    }
}

#[test]
fn losers_that_serve_without_their_leader_do_not_overwrite_it() {
    let (mut world, [leader, one, other]) = mixed("onn");
    world.hosts[leader].mutant = None;
    for at in [one, other] {
        world.hosts[at].mutant = Some("follower_alters_a_value");
    }
    world.write(leader, DIFFERING);
    let both = |world: &mut World| world.is_quarantined(one) && world.is_quarantined(other);
    world.until("the verdict", |world| both(world).then_some(()));
    world.kill(leader);
    world.write_anywhere("INSERT INTO t VALUES(20)");
    let successor = world.await_leader();
    world.run_for(secs(30));
    world.start(leader);
    world.assert_keeps(leader, &[7, 20], successor);
}

#[test]
fn a_node_that_replays_its_own_log_with_other_results_says_so() {
    let mut alarms = 0;
    for round in 0..4 {
        let (mut world, at, _) = cluster(Setup { verifies: true, ..Setup::voters(1) });
        world.hosts[at].mutant = Some("previous_release");
        world.write(at, DIFFERING);
        world.log(at, Action::Hash);
        world.run_for(ms(100));
        world.rng = Rng::new(round);
        world.cut_power(at);
        world.hosts[at].mutant = None;
        world.start_and_catch_up(at);
        world.run_for(secs(2));
        let is_replayed = world.local_rows(at) == [7];
        assert_eq!(world.has_alarm(at, "upgrade_check"), is_replayed);
        alarms += u32::from(is_replayed);
    }
    assert!(alarms > 0, "some power cuts set the database back");
}
