//! Alarms that need virtual time or a forged message, from their cause to their end. The others
//! are tested with their features.

use super::kit::cluster;
use crate::coordinator::Consistency;
use crate::sim::client::options;
use crate::sim::host::Host;
use crate::sim::secs;
use crate::sim::world::{Setup, World};
use ferrolite_base::telemetry::alarms::{Alarm, TABLE};
use raft::{Envelope, Index, LogId, Message, Term};

impl World {
    pub(super) fn has_alarm(&mut self, at: usize, name: &str) -> bool {
        self.show_clock(at);
        self.process(at).coordinator.raised().iter().any(|it| it.alarm.row().name == name)
    }

    #[track_caller]
    pub(super) fn until_alarm_is(&mut self, at: usize, name: &str, is_on: bool) {
        self.until(name, |world| (world.has_alarm(at, name) == is_on).then_some(()));
    }
}

#[test]
fn disk_stalled_lasts_until_the_sync_returns() {
    let (mut world, leader, _) = cluster(Setup::voters(3));
    world.hosts[leader].sync_time = secs(50);
    let _write = world.execute(leader, &["INSERT INTO t VALUES(1)"], options(Consistency::Weak));
    world.until_alarm_is(leader, "disk_stalled", true);
    world.hosts[leader].sync_time = Host::SYNC_TIME;
    world.until_alarm_is(leader, "disk_stalled", false);
}

#[test]
fn peer_set_back_outlasts_the_repair_which_needs_no_election() {
    let with_replica = || Setup { replicas: 1, ..Setup::voters(1) };
    for is_idle in [false, true] {
        for setup in [Setup::voters(3), Setup::voters(2), with_replica()] {
            let (mut world, _, victim) = cluster(setup);
            world.stop(victim);
            let old = world.hosts[victim].image();
            world.start(victim);
            world.run_for(secs(5));
            let leader = world.await_leader();
            world.write(leader, "INSERT INTO t VALUES(1)");
            world.await_replicas();
            world.run_for(secs(5));
            assert!(!world.has_alarm(leader, "peer_set_back"));
            let term = |world: &World| world.node(leader).unwrap().shared().raft_status().term;
            let before = term(&world);
            world.kill(victim);
            world.hosts[victim].put_image(&old);
            world.start(victim);
            let insert = ["INSERT INTO t VALUES(2)"];
            let write =
                (!is_idle).then(|| world.execute(leader, &insert, options(Consistency::Weak)));
            world.until_alarm_is(leader, "peer_set_back", true);
            if let Some(write) = write {
                world.wait(write).unwrap();
            }
            world.assert_equal_replicas();
            assert_eq!(term(&world), before);
            world.run_for(secs(90));
            assert!(world.has_alarm(leader, "peer_set_back"));
        }
    }
}

#[test]
fn two_leaders_lasts_a_day() {
    let (mut world, leader, other) = cluster(Setup::voters(3));
    let (from, to, node) = (world.member(other), world.member(leader), world.node(leader).unwrap());
    let message = Message::Append {
        term: Term(node.shared().raft_status().term),
        prev: LogId::default(),
        entries: Vec::new(),
        commit: Index(0),
    };
    let envelope = Envelope {
        from: from.id,
        from_incarnation: from.incarnation,
        to: to.id,
        to_incarnation: to.incarnation,
        message,
    };
    node.message(envelope, from.address);
    world.until_alarm_is(leader, "two_leaders", true);
    world.hosts[leader].clock.skip(secs(24 * 3600));
    assert!(!world.has_alarm(leader, "two_leaders"));
}

#[test]
fn alarms_about_events_end_after_their_time() {
    use Alarm::{
        ChangesLost, CopiedName, Deviation, EntrySkipped, PeerSetBack, QueueDropped, SnapshotSpace,
        TwoLeaders, TwoProcesses, UpgradeCheck, VerdictVoided, WriteLockQueue,
    };
    let all = [
        ChangesLost,
        CopiedName,
        Deviation,
        EntrySkipped,
        PeerSetBack,
        QueueDropped,
        SnapshotSpace,
        TwoLeaders,
        TwoProcesses,
        UpgradeCheck,
        VerdictVoided,
        WriteLockQueue,
    ];
    assert_eq!(all.len(), TABLE.iter().filter(|row| row.lasts.is_some()).count());
    let (mut world, at, _) = cluster(Setup::voters(1));
    for alarm in all {
        let (row, state) = (alarm.row(), world.node(at).unwrap().shared());
        world.show_clock(at);
        match alarm {
            Deviation => state.result_mismatch.note(
                Index(1),
                world.setup.level,
                ferrolite_base::sys::clock::now(),
            ),
            _ => assert!(state.alarms.raise(alarm, "", "it has happened")),
        }
        for (time, is_on) in [(row.lasts.unwrap() - secs(1), true), (secs(1), false)] {
            world.hosts[at].clock.skip(time);
            assert_eq!(world.has_alarm(at, row.name), is_on, "{}", row.name);
        }
    }
}
