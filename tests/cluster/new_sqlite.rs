//! A cluster reaches feature level 10, whose SQLite computes some indexes differently.

use crate::support::destinations::{Site, continuous};
use crate::support::fault::SmallDisk;
use crate::support::group::{
    Group, LIMIT, applied, execute_until_done, status, verify_equal_among,
};
use crate::support::space::{FLAG, free_bytes, take};
use crate::support::tools::MOUNT;
use crate::support::{Node, TempDir, needs, poll};
use serde_json::json;

const HOLD: &str = "-feature-level-max=9";
/// SQLite 3.54.1 ignores the shift `+24:00`.
const TABLE: &str = r#"["CREATE TABLE t(day, shift)", "CREATE UNIQUE INDEX once ON t(date(day, shift))",
    "INSERT INTO t VALUES ('2020-01-01', '+24:00')"]"#;
const SECOND_DAY: &str = "SELECT count(*) FROM t WHERE date(day, shift) = '2020-01-02'";

fn wait_for_level_10(node: &Node) {
    poll("level 10", LIMIT, || (status(node, "upgrade.level") == 10).then_some(()));
}

#[test]
fn a_unique_index_holds_the_level_until_its_rows_are_corrected() {
    let mut group = Group::start("new-sqlite", 1, &[HOLD]);
    group.add(&[]);
    group.add(&[]);
    group.wait_voters(3);
    group.node(0).execute(TABLE);
    group.node(0).execute(r#"["INSERT INTO t VALUES ('2020-01-02', '+00:00')"]"#);
    group.stop(0);
    group.replan(0, &[]);
    group.restart(0);
    let leader = group.node(group.leader());
    leader.wait_for_alarms("\"once\" cannot be rebuilt");
    for node in group.nodes.iter().flatten() {
        assert_eq!((status(node, "upgrade.level"), node.number(SECOND_DAY)), (json!(9), 2));
    }
    execute_until_done(leader, "UPDATE t SET day = '2020-01-03' WHERE shift = '+00:00'");
    for node in group.nodes.iter().flatten() {
        wait_for_level_10(node);
        node.wait_cleared("level_held");
        assert_eq!(node.number(SECOND_DAY), 1);
        assert_eq!(node.rows("PRAGMA integrity_check"), [["ok"]]);
    }
    verify_equal_among(&group, 3);
}

#[test]
fn a_rebuild_that_does_not_fit_the_disk_holds_the_level_until_there_is_room() {
    needs!(MOUNT);
    let dir = TempDir::new("new-sqlite-disk");
    let data = dir.path().join("node");
    let _disk = SmallDisk::mount_at(&data, 192 << 20);
    let mut node = Node::start(&data, &[HOLD, FLAG]);
    node.execute(
        r#"["CREATE TABLE t(day)", "CREATE INDEX wide ON t(date(day, '+24:00'), zeroblob(900))",
        "INSERT INTO t WITH s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s LIMIT 24000) SELECT '2020-01-01' FROM s"]"#,
    );
    node.terminate();
    take(&data, free_bytes(&data) - (40 << 20));
    let node = Node::start(&data, &[FLAG]);
    node.wait_for_alarms("no room to rebuild the index \"wide\"");
    let count = "SELECT count(*) FROM t WHERE date(day, '+24:00') = '2020-01-02'";
    assert_eq!((status(&node, "upgrade.level"), node.number(count)), (json!(9), 24000));
    std::fs::remove_file(data.join("of-another-program")).unwrap();
    wait_for_level_10(&node);
    assert_eq!(node.number(count), 24000);
    assert_eq!(node.rows("PRAGMA integrity_check"), [["ok"]]);
}

#[test]
fn the_new_level_gets_a_new_base_backup() {
    let site = Site::new(&continuous());
    let base = |node: &Node| status(node, "continuous_backups.copy_index").as_u64();
    let mut node = site.launch("node").flag(HOLD).start();
    node.execute(TABLE);
    poll("the first base backup", LIMIT, || base(&node));
    let at_level_9 = applied(&node);
    node.terminate();
    let node = site.launch("node").start();
    wait_for_level_10(&node);
    poll("a new base backup", LIMIT, || base(&node).filter(|index| *index > at_level_9));
}

#[test]
fn a_loaded_file_gets_the_indexes_of_its_new_cluster() {
    let dir = TempDir::new("new-sqlite-load");
    let old = Node::start(&dir.path().join("old"), &[HOLD]);
    let new = Node::start(&dir.path().join("new"), &[]);
    old.execute(TABLE);
    for (from, to) in [(&old, &new), (&new, &old)] {
        let file = from.client().get("/db/backup").unwrap().body;
        let reply = to.client().call("POST", "/db/load", &[], &file).unwrap();
        assert!(reply.status == 200 && !reply.text().contains("\"error\""), "{}", reply.text());
        assert_eq!(to.number(SECOND_DAY), 1);
    }
    for node in [old, new] {
        assert_eq!(node.execute(r#"["DELETE FROM t"]"#)[0]["rows_affected"], 1);
    }
}
