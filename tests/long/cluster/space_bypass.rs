//! Replicas with smaller disks than their leader's, and VACUUM. Prevents: a replica that tries one
//! entry for ever although its result would fit; the refusal of a VACUUM that fits.

use super::space_writes::{
    ROWS, SMALL, cluster, edge, fill, insert, leave, wait_equal, write_when_admitted as write,
};
use crate::support::fault::SmallDisk;
use crate::support::group::{LIMIT, local_rows, status};
use crate::support::space::{DISK_BYTES, FLAG};
use crate::support::tools::MOUNT;
use crate::support::{Node, needs, poll};

#[test]
fn replicas_without_room_for_a_write_keep_their_data_until_a_snapshot_fits() {
    needs!(MOUNT);
    let (_disks, group) = cluster("bypass", &[0, 0, 56 << 20], &[]);
    let (hub, disk) = (group.node(0), SmallDisk::mount_at(&group.data(7), 56 << 20));
    fill(hub, 5);
    let edges = [edge(disk.path(), hub), edge(&group.data(8), hub)];
    let (small, healthy) = ([group.node(2), &edges[0]], [group.node(1), &edges[1]]);
    small.iter().chain(&healthy).for_each(|node| wait_equal(node, hub));
    let snapshots = |node: &Node| node.log().matches("ing a snapshot of").count();
    let (rows, taken) = (local_rows(hub, ROWS), healthy.map(snapshots));

    write(hub, &insert(55));
    small[0].wait_raised("snapshot_space");
    small[1].wait_for_alarms("a snapshot cannot be stored");
    small.iter().for_each(|node| assert_eq!(local_rows(node, ROWS), rows));

    write(hub, "DELETE FROM t WHERE id > 10");
    write(hub, "VACUUM");
    small.iter().chain(&healthy).for_each(|node| wait_equal(node, hub));
    for alarm in ["applier_stopped", "snapshot_space", "edge_stopped"] {
        small.iter().for_each(|node| node.wait_cleared(alarm));
    }
    assert_eq!(healthy.map(snapshots), taken);
}

#[test]
fn a_snapshot_takes_a_member_past_a_vacuum_while_writes_go_on() {
    needs!(MOUNT);
    let (_disks, group) = cluster("bypass-busy", &[0, 0, 72 << 20], &[]);
    let (hub, small) = (group.node(0), group.node(2));
    fill(hub, 30);
    write(hub, "VACUUM");
    write(hub, "CREATE TABLE later(x)");
    poll("the table after the VACUUM", LIMIT, || {
        hub.execute(SMALL);
        let reply = small.client().post("/db/query?level=none", r#"["SELECT * FROM later"]"#);
        reply.ok().filter(|it| it.text().contains("columns"))
    });
    small.wait_for_log("receiving a snapshot");
    group.assert_equal_copies(&[ROWS]);
}

#[test]
fn a_vacuum_of_nearly_empty_pages_needs_room_only_for_its_result() {
    needs!(MOUNT);
    let (disks, group) = cluster("vacuum-sparse", &[DISK_BYTES], &[]);
    let node = group.node(0);
    fill(node, 50);
    (0..10).for_each(|at| write(node, &format!("UPDATE t SET body = NULL WHERE id / 2561 = {at}")));
    assert!(node.number("PRAGMA freelist_count") < 100);
    poll("a refusal of growth", LIMIT, || {
        leave(disks[0].path(), 31 << 20);
        status(node, "disk.refuses").is_string().then_some(())
    });
    write(node, "VACUUM");
    assert!(node.number("PRAGMA page_count") < 200);
    write(node, &insert(1));
}

#[test]
fn replicas_need_room_for_the_data_and_wait_for_it_quietly() {
    needs!(MOUNT);
    let (_disks, group) = cluster("bypass-sparse", &[0, 0, 56 << 20], &[]);
    let (hub, disk) = (group.node(0), SmallDisk::mount_at(&group.data(7), 56 << 20));
    fill(hub, 5);
    let edge = edge(disk.path(), hub);
    let small = [group.node(2), &edge];
    small.iter().for_each(|node| wait_equal(node, hub));

    write(hub, &insert(80));
    small[0].wait_raised("snapshot_space");
    edge.wait_for_alarms("a snapshot cannot be stored");
    // Each offer renews the alarm, and the size in it follows the data.
    let alarms = || small[0].client().get("/readyz?alarms").expect("an answer").text().to_owned();
    let size = || alarms().split_once("a snapshot of ")?.1.split(' ').next().map(str::to_owned);
    for last in [42_000, 40_000] {
        let before = size();
        write(hub, &format!("DELETE FROM t WHERE id > {last}"));
        poll("another offer", LIMIT, || size().filter(|it| Some(it) != before.as_ref()));
    }
    assert_eq!(hub.log().matches("the disk has no room for a snapshot").count(), 1);
    assert_eq!(small[0].log().matches("the disk has no room for a snapshot").count(), 1);

    // The file keeps its size, which is more than these disks have.
    write(hub, "DELETE FROM t WHERE id < 38000");
    small.iter().for_each(|node| wait_equal(node, hub));
    assert!(disk.path().join("db.sqlite").metadata().expect("it is there").len() > 80 << 20);
}

#[test]
fn a_read_replica_gives_up_its_database_only_beside_two_other_copies() {
    needs!(MOUNT);
    let (_none, mut group) = cluster("standby", &[0], &[]);
    let disk = SmallDisk::mount_at(&group.data(1), 1 << 30);
    group.add(&[FLAG, "-raft-non-voter"]);
    fill(group.node(0), 50);
    wait_equal(group.node(1), group.node(0));
    let rows = local_rows(group.node(1), ROWS);
    group.stop(1);
    disk.resize(DISK_BYTES);
    leave(disk.path(), 40 << 20);
    let filler = "x".repeat(300_000);
    let update = format!("UPDATE t SET kind = kind + length('{filler}') WHERE id = 1");
    (0..30).for_each(|_| write(group.node(0), &update));
    group.node(0).client().post("/snapshot?trailing_logs=1", "").expect("an answer");

    group.spawn(1);
    group.node(1).wait_raised("snapshot_space");
    group.node(1).wait_for_alarms("a second other member");
    assert_eq!(local_rows(group.node(1), ROWS), rows);

    group.add(&[FLAG, "-raft-non-voter"]);
    group.node(1).wait_for_log("replacing this one in place");
    wait_equal(group.node(1), group.node(0));
}
