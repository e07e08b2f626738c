//! A read is never staler than it asked for: `freshness`, `freshness_strict` and `min_index`.

use super::kit::{cluster, within};
use crate::coordinator::{Consistency, Error, RequestOptions};
use crate::node::space::DiskState;
use crate::sim::client::integers;
use crate::sim::world::{Setup, World};
use crate::sim::{ms, secs};
use ferrolite_base::config::SnapshotConfig;

const INSERT: &str = "INSERT INTO t VALUES(1)";
const STALE: Result<i64, Error> = Err(Error::StaleRead);

fn count(world: &mut World, at: usize, options: RequestOptions) -> Result<i64, Error> {
    let read = world.query(at, "SELECT count(*) FROM t", options);
    world.wait(read).map(|rows| integers(&rows, 0)[0])
}

fn fresh(seconds: u64) -> RequestOptions {
    RequestOptions { freshness: secs(seconds), ..within(secs(2), Consistency::None) }
}

fn strict(seconds: u64) -> RequestOptions {
    RequestOptions { freshness_strict: true, ..fresh(seconds) }
}

fn after(min_index: u64) -> RequestOptions {
    RequestOptions { min_index, ..within(secs(2), Consistency::None) }
}

/// Runs a story for a voter, and for a read replica.
fn for_each_follower(setup: Setup, story: impl Fn(&mut World, usize, usize)) {
    for is_voter in [true, false] {
        let (mut world, leader, _) = cluster(Setup { replicas: 1, ..setup.clone() });
        story(&mut world, leader, if is_voter { (leader + 1) % 3 } else { 3 });
    }
}

/// The follower hears the leader, but lacks its only row.
#[track_caller]
fn assert_only_strict_fails(world: &mut World, follower: usize) {
    world.run_for(ms(1500));
    assert_eq!(count(world, follower, fresh(1)), Ok(0));
    assert_eq!(count(world, follower, strict(1)), STALE);
}

#[track_caller]
fn assert_catches_up(world: &mut World, follower: usize) {
    world.network.heal();
    world.await_replicas();
    world.run_for(ms(1200));
    assert_eq!(count(world, follower, strict(1)), Ok(1));
}

#[test]
fn strict_freshness_holds_while_idle_under_load_and_after_the_leader_is_gone() {
    for_each_follower(Setup::voters(3), |world, leader, follower| {
        world.run_for(secs(30));
        for _ in 0..100 {
            assert!(count(world, follower, strict(1)).is_ok());
            world.write(leader, INSERT);
            world.run_for(ms(20));
        }
        world.run_for(secs(1));
        world.isolate(&[follower]);
        world.run_for(secs(5));
        assert_eq!(count(world, follower, strict(10)), Ok(100));
        assert_eq!(count(world, follower, strict(4)), STALE);
    });
}

#[test]
fn strict_freshness_fails_behind_a_stalled_applier() {
    for_each_follower(Setup::voters(3), |world, leader, follower| {
        world.hosts[follower].apply_time = secs(20);
        world.write(leader, INSERT);
        assert_only_strict_fails(world, follower);
        assert_eq!(count(world, follower, strict(3)), Ok(0));
        assert_catches_up(world, follower);
    });
}

#[test]
fn strict_freshness_fails_on_a_full_disk() {
    for_each_follower(Setup::voters(3), |world, leader, follower| {
        let node = world.node(follower).unwrap().clone();
        node.shared().space.set_level(DiskState::Full);
        world.write(leader, INSERT);
        assert_only_strict_fails(world, follower);
        node.shared().space.set_level(DiskState::Ample);
        assert_catches_up(world, follower);
    });
}

#[test]
fn strict_freshness_fails_while_an_entry_crosses_a_slow_link() {
    for_each_follower(Setup::voters(3), |world, leader, follower| {
        world.network.link(leader, follower).bytes_per_second = Some(10_000);
        world.write(leader, &format!("INSERT INTO t VALUES('{}')", "x".repeat(100_000)));
        assert_only_strict_fails(world, follower);
        assert_catches_up(world, follower);
    });
}

#[test]
fn strict_freshness_fails_while_a_snapshot_is_under_way() {
    let snapshot = SnapshotConfig { entries: 4, wal_bytes: None, interval: secs(1) };
    for_each_follower(Setup { snapshot, ..Setup::voters(3) }, |world, leader, follower| {
        world.stop(follower);
        world.write(leader, "INSERT INTO t VALUES(zeroblob(800000))");
        for _ in 0..40 {
            world.write(leader, &format!("UPDATE t SET n = n WHERE n = '{}'", "x".repeat(20_000)));
            world.run_for(ms(200));
        }
        world.network.link(leader, follower).bytes_per_second = Some(10_000);
        world.start(follower);
        assert_only_strict_fails(world, follower);
        assert_catches_up(world, follower);
        assert!(world.snapshots > 0);
    });
}

#[test]
fn strict_freshness_fails_on_a_new_leader_that_is_behind() {
    let (mut world, leader, late) = cluster(Setup::voters(3));
    world.hosts[late].apply_time = secs(20);
    world.write(leader, INSERT);
    let (node, target) = (world.node(leader).unwrap().clone(), world.hosts[late].id.clone());
    let transfer = world.request(leader, move |_, done| node.transfer(Some(target), done));
    assert!(world.wait(transfer).is_ok());
    assert_eq!(world.await_leader(), late);
    assert_only_strict_fails(&mut world, late);
    assert_catches_up(&mut world, late);
}

#[test]
fn neither_a_pause_nor_the_heartbeats_that_waited_meanwhile_are_contact() {
    for pause in [World::suspend, World::pause] {
        for_each_follower(Setup::voters(3), |world, leader, follower| {
            pause(world, follower, secs(12));
            world.run_for(secs(1));
            world.isolate(&[follower]);
            world.write(leader, INSERT);
            world.run_for(secs(11));
            for _ in 0..20 {
                assert_eq!(count(world, follower, fresh(8)), STALE);
                assert_eq!(count(world, follower, strict(8)), STALE);
                assert_eq!(count(world, follower, strict(60)), Ok(0));
                world.run_for(ms(100));
            }
            assert_catches_up(world, follower);
        });
    }
}

#[test]
fn a_leader_that_was_replaced_during_a_pause_serves_no_old_rows() {
    for pause in [World::suspend, World::pause] {
        let (mut world, old, _) = cluster(Setup::voters(3));
        pause(&mut world, old, secs(12));
        world.isolate(&[old]);
        let new = world.until("a successor", |world| world.leader().filter(|it| *it != old));
        world.write(new, INSERT);
        let reads = [fresh(8), strict(8), within(secs(2), Consistency::Weak)]
            .map(|options| world.query(old, "SELECT count(*) FROM t", options));
        for read in reads {
            assert!(world.wait(read).is_err());
        }
    }
}

#[test]
fn a_leader_that_still_leads_after_a_suspend_serves_again() {
    for voters in [1, 3] {
        let (mut world, leader, _) = cluster(Setup::voters(voters));
        let term = world.node(leader).unwrap().term();
        (0..voters).for_each(|at| world.suspend(at, secs(12)));
        assert_eq!(count(&mut world, leader, within(secs(2), Consistency::Weak)), Ok(0));
        world.run_for(ms(200));
        assert_eq!(count(&mut world, leader, strict(1)), Ok(0));
        let node = world.node(leader).unwrap();
        assert_eq!((node.term(), node.is_leader()), (term, true));
    }
}

#[track_caller]
fn assert_lost(world: &mut World, at: usize, index: u64) {
    let error = count(world, at, after(index)).expect_err("the write is lost").to_string();
    assert!(error.contains("lost in a recovery"), "n{at}: {error}");
}

#[test]
fn min_index_tells_the_histories_of_a_recovery_apart() {
    for survivors in [&[4][..], &[3, 4]] {
        let mut world = World::new(1, Setup::voters(5));
        world.write(0, "CREATE TABLE t(n)");
        let kept = world.write(0, INSERT).raft_index.0;
        world.await_replicas();
        survivors.iter().for_each(|at| world.kill(*at));
        world.run_for(secs(5));
        let lost = (0..20).map(|_| world.write(0, INSERT).raft_index.0).min().unwrap();
        world.isolate(survivors);
        for &at in survivors {
            world.put_peers_file(at, survivors);
            world.hosts[at].flags.clear();
            world.start(at);
        }
        world.run_for(secs(10));
        let new = world.write(4, INSERT).raft_index.0;
        assert!(new < 1 << 53);
        assert_eq!(count(&mut world, 0, after(new)), Err(Error::FsmTimeout { index: new }));

        (0..3).for_each(|at| world.lose_disk(at));
        world.network.heal();
        world.hosts[0].flags = vec!["-join=n4:4002".to_owned(), "-raft-non-voter".to_owned()];
        world.start(0);
        world.restart(4);
        world.run_for(secs(10));
        for &at in [0].iter().chain(survivors) {
            assert_eq!(count(&mut world, at, after(new)), Ok(2));
            assert_eq!(count(&mut world, at, after(kept)), Ok(2));
            assert_lost(&mut world, at, lost);
        }
    }
}

#[test]
fn min_index_fails_for_a_write_that_an_old_copy_of_the_only_voter_lacks() {
    let (mut world, node, _) = cluster(Setup::voters(1));
    world.stop(node);
    let copy = world.hosts[node].image();
    world.start(node);
    world.await_leader();
    let lost = world.write(node, INSERT).raft_index.0;
    world.stop(node);
    world.hosts[node].put_image(&copy);
    for rows in [10, 20] {
        world.put_peers_file(node, &[node]);
        world.start(node);
        world.await_leader();
        let new = (0..10).map(|_| world.write(node, INSERT).raft_index.0).max().unwrap();
        assert_eq!(count(&mut world, node, after(new)), Ok(rows));
        assert_lost(&mut world, node, lost);
        world.stop(node);
    }
}

#[test]
fn a_recovery_by_a_majority_loses_nothing_and_skips_nothing() {
    let (mut world, leader, _) = cluster(Setup::voters(3));
    let kept = world.write(leader, INSERT).raft_index.0;
    world.await_replicas();
    world.lose_volumes(&[2]);
    (0..3).for_each(|at| world.start(at));
    world.await_complete();
    let new = world.write(0, INSERT).raft_index.0;
    assert!(new < kept + 100);
    assert_eq!(count(&mut world, 0, after(new)), Ok(2));
    assert_eq!(count(&mut world, 0, after(kept)), Ok(2));
}
