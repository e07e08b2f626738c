//! Disks that fill up under a load of writes, and the recovery afterwards.

use crate::support::fault::SmallDisk;
use crate::support::group::{Group, LIMIT, execute_until_done, status};
use crate::support::ledger::{Load, Round, SCHEMA};
use crate::support::space::{
    DELETE, DISK_BYTES, FLAG, INSERT, accepts, free_bytes, take, take_the_rest,
};
use crate::support::tools::MOUNT;
use crate::support::{Node, Rng, needs, poll, seed};

/// Half of that.
const HALF_BYTES: u64 = 16 << 20;

/// So the load has no queued writes, which wait for room.
const WRITERS: u64 = 3;
const FILLER_BYTES: usize = 20_000;

/// Stands for the table where replicas are compared.
const LEDGER: &str = "(SELECT rowid, round, writer, seq, part, length(filler) FROM ledger)";

/// Writes until the node refuses, and still does when the writers have stopped. A shortage can pass
/// by itself, as when the node drops its caches; the writers then begin again.
fn fill(node: &Node, first_round: u64) -> Round {
    let is_refused =
        || node.client().post("/db/execute", INSERT).expect("the node answers").status == 507;
    let mut acknowledged = 0;
    for number in (first_round..).step_by(100).take(20) {
        let mut rng = Rng::new(seed(number));
        let load = Load::start(node.port(), number, WRITERS, FILLER_BYTES, &mut rng);
        load.until("the disk to be short", || {
            (load.have_all_writers_ended() || is_refused()).then_some(())
        });
        let round = load.finish(number);
        for refusal in &round.refusals {
            assert!(refusal.contains("507") && refusal.contains("is nearly full"), "{refusal}");
        }
        acknowledged += round.acknowledged();
        if is_refused() {
            assert!(acknowledged > 50, "filled too early: {acknowledged} writes");
            return round;
        }
        round.check(node);
    }
    panic!("the disk is never short for long");
}

#[test]
fn a_full_node_takes_reads_and_deletes_and_recovers_by_itself() {
    needs!(MOUNT);
    let mut group = Group::plan("space-single");
    let disk = SmallDisk::mount_at(&group.data(0), DISK_BYTES);
    group.add(&[FLAG]);
    let node = group.node(0);
    node.execute(SCHEMA);
    let round = fill(node, 1);
    let ready = node.client().get("/readyz").expect("an answer");
    assert!(ready.status == 200 && ready.text().contains("[-]disk: "), "{}", ready.text());
    assert_eq!(node.client().get("/readyz?alarms").expect("an answer").status, 503);
    assert_eq!(status(node, "disk.state"), "low");
    node.wait_raised("disk_space");
    round.check(node);

    // The space of deleted rows is used again, although the file does not get smaller.
    node.execute(DELETE);
    poll("room after a delete", LIMIT, || accepts(node, INSERT).then_some(()));

    // Another program takes all but half of the minimum.
    let round = fill(node, 2);
    take(disk.path(), free_bytes(disk.path()).saturating_sub(HALF_BYTES));
    round.check(node);
    // A delete needs no more than that.
    node.execute(DELETE);

    // It goes on to the last byte. The node polls its disk, so it notices that a little later.
    poll("the node to see a full disk", LIMIT, || {
        take_the_rest(disk.path());
        let is_full = status(node, "disk.state") == "full";
        (is_full && status(node, "disk.refuses").is_string()).then_some(())
    });
    assert!(!accepts(node, INSERT));

    // A start on this disk must not end in a loop.
    group.kill(0);
    group.spawn(0);
    std::fs::remove_file(disk.path().join("of-another-program")).expect("it is there");
    poll("room after the other program", LIMIT, || accepts(group.node(0), INSERT).then_some(()));
    disk.resize(1 << 30);
    group.node(0).wait_cleared("disk_space");
    assert!(group.nodes[0].as_mut().expect("it runs").try_exit().is_none());
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_catches_up_later() {
    needs!(MOUNT);
    let mut group = Group::plan("space-leader");
    let disk = SmallDisk::mount_at(&group.data(0), DISK_BYTES);
    for _ in 0..3 {
        group.add(&[FLAG]);
    }
    group.wait_voters(3);
    assert_eq!(group.leader(), 0);
    group.node(0).execute(SCHEMA);
    let load = Load::start(group.node(1).port(), 1, WRITERS, FILLER_BYTES, &mut Rng::new(seed(1)));
    load.until("another leader", || (group.leader() != 0).then_some(()));
    let first = load.finish(1);
    // The others go on until the small disk can take no more, and after it.
    let load = Load::start(group.node(1).port(), 2, WRITERS, FILLER_BYTES, &mut Rng::new(seed(2)));
    load.until("the small disk to be full", || {
        (status(group.node(0), "disk.state") == "full").then_some(())
    });
    let second = load.finish(2);
    assert!(second.refusals.is_empty(), "{:?}", second.refusals);
    execute_until_done(group.node(1), "INSERT INTO ledger(round) VALUES(3)");
    assert!(group.nodes[0].as_mut().expect("it runs").try_exit().is_none(), "it must not end");

    disk.resize(1 << 30);
    poll("the node to catch up", LIMIT, || {
        (status(group.node(0), "disk.state") == "ok").then_some(())
    });
    group.assert_equal_copies(&[LEDGER]);
    first.check(group.node(1));
    second.check(group.node(0));
}

#[test]
fn two_full_disks_of_three_refuse_growth_until_rows_are_deleted() {
    needs!(MOUNT);
    let mut group = Group::plan("space-followers");
    let _disks = [1, 2].map(|at| SmallDisk::mount_at(&group.data(at), DISK_BYTES));
    for _ in 0..3 {
        group.add(&[FLAG]);
    }
    group.wait_voters(3);
    group.node(0).execute(SCHEMA);
    let round = fill(group.node(0), 1);
    // Every node tells its clients why.
    let reply = group.node(1).client().post("/db/execute", INSERT).expect("an answer");
    assert!(reply.status == 507 && reply.text().contains("is nearly full"), "{}", reply.text());
    round.check(group.node(0));
    group.node(2).execute(DELETE);
    poll("room after a delete", LIMIT, || accepts(group.node(0), INSERT).then_some(()));
    group.assert_equal_copies(&[LEDGER]);
}
