//! `-raft-leader-priority`: the best voter leads, unless that would do harm.

use super::kit::{Client, cluster, run_clients};
use crate::coordinator::Consistency;
use crate::node::space::DiskState;
use crate::sim::host::Host;
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_sql::load::Staging;
use raft::{Change, Incarnation, Member, Suffrage};
use std::sync::atomic::Ordering;
use std::time::Duration;

const INSERT: &str = "INSERT INTO t VALUES(1)";

/// Three fit voters with the table `t`, of which a best one leads.
pub fn with_priorities(priorities: [u8; 3]) -> World {
    let (mut world, ..) = cluster(Setup::voters(3));
    for (at, priority) in priorities.into_iter().enumerate() {
        world.hosts[at].profile.leader_priority = Some(priority);
        world.introduce(at);
    }
    world.settle_leadership();
    world
}

/// The operator has just moved the leadership from the favourite `n0` to `n1`.
fn deposed() -> World {
    let mut world = with_priorities([100, 50, 0]);
    world.move_leader(1);
    world
}

impl World {
    fn move_leader(&mut self, to: usize) {
        let leader = self.await_leader();
        let target = Some(self.hosts[to].id.clone());
        let moved = self.request(leader, |process, done| process.node.transfer(target, done));
        self.wait(moved).unwrap();
    }

    #[track_caller]
    fn time_until_leads(&mut self, at: usize) -> Duration {
        let began = self.now;
        self.until("the handover", |world| world.leader().filter(|it| *it == at));
        self.now - began
    }
}

#[test]
fn equal_priorities_move_nothing_and_ask_nobody() {
    let mut world = with_priorities([50; 3]);
    world.assert_leader_stays(secs(60));
    assert_eq!(world.handshakes.lock().count, 0);
}

#[test]
fn a_distant_third_leads_for_three_seconds_at_most() {
    let mut world = with_priorities([60, 50, 0]);
    (0..2).for_each(|server| world.set_link(server, 2, None, ms(30)));
    let mut wins = 0;
    for _ in 0..20 {
        world.cut_power(0);
        wins += usize::from(world.await_leader() == 2);
        assert!(world.time_until_leads(1) < secs(3));
        world.start(0);
        assert!((30..34).contains(&world.time_until_leads(0).as_secs()));
        world.await_replicas();
    }
    assert!(wins > 0, "the third must win an election");
}

#[test]
fn the_third_leads_if_only_it_has_the_last_entry() {
    let mut world = with_priorities([100, 50, 0]);
    world.stop(1);
    world.write(0, INSERT);
    world.kill(0);
    world.start(1);
    assert!(world.time_until_leads(2) < secs(5));
    world.time_until_leads(1);
    assert_eq!(world.read(1, Consistency::Strong, "SELECT n FROM t"), [1]);
}

#[test]
fn the_wait_doubles_when_the_favourite_loses_the_leadership_again() {
    let mut world = deposed();
    assert!((29..32).contains(&world.time_until_leads(0).as_secs()));
    world.await_replicas();
    world.isolate(&[0]);
    world.time_until_leads(1);
    world.network.heal();
    assert!((55..62).contains(&world.time_until_leads(0).as_secs()));
}

#[test]
fn a_favourite_that_crashes_again_and_again_does_not_lead() {
    let mut world = with_priorities([50, 10, 0]);
    for _ in 0..5 {
        world.kill(0);
        world.time_until_leads(1);
        world.assert_leader_stays(secs(4));
        world.start(0);
        world.assert_leader_stays(secs(20));
    }
    world.time_until_leads(0);
}

#[test]
fn the_leader_stays_and_says_why() {
    type Cause = fn(&mut World);
    let cases: [(&str, Cause); 8] = [
        ("short of disk space", |it| it.node(0).unwrap().shared().space.set_level(DiskState::Low)),
        ("replica that differs", |it| it.node(0).unwrap().distrust("a test")),
        ("is stopping", |it| it.process(0).cluster.is_cancelled = true),
        ("is catching up", |it| {
            it.hosts[0].apply_time = secs(60);
            it.write(1, INSERT);
        }),
        ("a long write", |it| {
            drop(it.begin_long_write(1));
            it.run_for(secs(1));
            // The favourite has not noticed yet that it is falling behind.
            it.hosts[0].profile.fitness = Some(ferrolite_transport::net::Fitness::Fit);
        }),
        ("a load", |it| {
            let part = Staging::new(1).chunk(vec![0]);
            drop(it.request(1, |process, done| process.node.propose(part, done)));
        }),
        ("membership is changing", |it| {
            let absent = Host::new(3).member(Suffrage::Voter);
            let add = Change::Add(Member { incarnation: Incarnation(7), ..absent });
            drop(it.request(1, |process, done| process.node.change_membership(add, done)));
        }),
        ("versions of SQLite", |it| it.hosts[2].profile.engine = "another".to_owned()),
    ];
    for (text, cause) in cases {
        let mut world = deposed();
        world.run_for(secs(26));
        cause(&mut world);
        (0..3).for_each(|at| drop(world.introduce(at)));
        world.assert_leader_stays(secs(8));
        let reason = world.node(1).unwrap().shared().leadership.reason.lock().clone();
        assert!(reason.as_ref().is_some_and(|it| it.contains(text)), "{text}: {reason:?}");
    }
}

#[test]
fn the_leader_backs_off_after_a_failed_transfer() {
    let mut world = deposed();
    let leadership = world.node(1).unwrap().shared().leadership.clone();
    world.until("the transfer", |_| leadership.is_yielding.load(Ordering::Acquire).then_some(()));
    world.network.link(1, 0).is_up = false;
    world.after(ms(100), |world| world.network.heal());
    world.assert_leader_stays(secs(29));
    world.time_until_leads(0);
}

#[test]
fn a_handover_waits_for_the_write_lock_and_fails_no_transaction() {
    let mut world = deposed();
    let holder = world.open_stream(2);
    world.run_all(holder, &[INSERT, "BEGIN IMMEDIATE", "UPDATE t SET n = 0"]);
    world.assert_leader_stays(secs(45));
    world.run_all(holder, &["COMMIT"]);
    let increment = ["BEGIN IMMEDIATE", "SELECT n FROM t", "UPDATE t SET n = $ + 1", "COMMIT"];
    world.hosts.iter_mut().for_each(|host| host.sync_time = ms(50));
    let mut clients = [0, 1, 2].map(|at| Client::new(world.open_stream(at), 30, &increment));
    run_clients(&mut world, &mut clients);
    assert_eq!((world.leader(), clients.map(|it| it.conflicts)), (Some(0), [0; 3]));
    assert_eq!(world.read(0, Consistency::Strong, "SELECT n FROM t"), [90]);
}

#[test]
fn the_favourite_does_not_lead_while_a_link_to_another_voter_is_blocked() {
    for (from, to) in [(0, 2), (2, 0)] {
        let mut world = deposed();
        // No alarm could tell of the link before the handover is due.
        world.run_for(secs(28));
        world.network.link(from, to).is_up = false;
        world.assert_leader_stays(secs(40));
        let reason = world.node(1).unwrap().shared().leadership.reason.lock().clone();
        assert!(reason.as_ref().is_some_and(|it| it.contains("cannot connect")), "{reason:?}");
        world.write(2, INSERT);
        world.network.heal();
        assert!(world.time_until_leads(0) < secs(4));
    }
}

#[test]
fn a_voter_that_nobody_reaches_does_not_keep_the_favourite_from_leading() {
    let mut world = deposed();
    world.cut_power(2);
    assert!(world.time_until_leads(0) < secs(32));
}
