//! Feature levels and cluster-wide settings. `jepsen/` mixes this build with a released one,
//! and `tests/long/durability/released_clusters.rs` starts the clusters of older releases.

use crate::support::group::{Group, LIMIT, execute_until_done, query, status};
use crate::support::node::free_port;
use crate::support::{Launch, Node, TempDir, poll};
use ferrolite_base::command::FeatureLevel;
use serde_json::{Value, json};

fn get(node: &Node, path: &str) -> String {
    node.client().get(path).expect("an answer").text()
}

fn wait_status(node: &Node, key: &str, wanted: Value) {
    poll(&format!("{key} to be {wanted}"), LIMIT, || (status(node, key) == wanted).then_some(()));
}

fn restart_with(group: &mut Group, at: usize, flags: &[&str]) {
    group.stop(at);
    group.replan(at, flags);
    group.restart(at);
}

/// Leaves no child if foreign keys are enforced, and two if not.
fn write_family(node: &Node) {
    execute_until_done(node, "DROP TABLE IF EXISTS child");
    let statements = json!([
        "CREATE TABLE IF NOT EXISTS parent(id INTEGER PRIMARY KEY)",
        "CREATE TABLE child(parent REFERENCES parent ON DELETE CASCADE)",
        "INSERT INTO parent VALUES(1)",
        "INSERT INTO child VALUES(1)",
        "INSERT INTO child VALUES(99)",
        "DELETE FROM parent",
    ]);
    let reply =
        node.client().post("/db/execute?keep_going", &statements.to_string()).expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
}

fn number(node: &Node, sql: &str) -> Value {
    query(node, "level=linearizable", sql)["results"][0]["values"][0][0].take()
}

fn assert_enforced(group: &Group, is_enforced: bool) {
    write_family(group.node(group.leader()));
    for node in group.nodes.iter().flatten() {
        assert_eq!(number(node, "SELECT count(*) FROM child"), if is_enforced { 0 } else { 2 });
        assert_eq!(number(node, "PRAGMA foreign_keys"), u8::from(is_enforced));
        assert_eq!(status(node, "store.db_conf.fk_constraints"), is_enforced);
    }
}

#[test]
fn a_node_with_another_flag_follows_the_cluster_until_all_have_changed() {
    let mut group = Group::start("upgrade-fk", 2, &["-fk"]);
    group.add(&["-fk=false"]);
    group.wait_voters(3);
    assert_enforced(&group, true);
    group.node(2).wait_for_alarms("-fk=false");
    restart_with(&mut group, 1, &["-fk=false"]);
    assert_enforced(&group, true);
    restart_with(&mut group, 0, &["-fk=false"]);
    wait_status(group.node(0), "upgrade.foreign_keys", json!(false));
    assert_enforced(&group, false);
    group.node(2).wait_for_alarms("no alarms");
}

#[test]
fn nodes_that_form_a_cluster_together_begin_at_the_newest_level() {
    let mut group = Group::plan("upgrade-founding");
    let ports = [free_port(), free_port(), free_port()];
    let join = format!("-join={}", ports.map(|port| format!("127.0.0.1:{port}")).join(","));
    for (at, port) in ports.into_iter().enumerate() {
        let fk = format!("-fk={}", at > 0);
        let mut launch = group.launch(at, &[&fk, &join, "-bootstrap-expect=3"]);
        launch.raft_port = port;
        group.nodes.push(Some(launch.spawn()));
    }
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
        wait_status(node, "upgrade.level", status(node, "upgrade.level_newest"));
    }
    assert_enforced(&group, true);
}

#[test]
fn the_level_rises_when_no_member_holds_it_or_is_away() {
    let level = FeatureLevel::SERVED_MIN;
    let hold = format!("-feature-level-max={level}");
    let reason = format!("node n1 has -feature-level-max {level}");
    let mut group = Group::start("upgrade-hold", 1, &[&hold]);
    group.add(&[]);
    group.add(&[]);
    let replica = group.add(&["-raft-non-voter"]);
    group.wait_voters(3);
    wait_status(group.node(1), "upgrade.nodes.n4.version", json!(env!("CARGO_PKG_VERSION")));
    wait_status(group.node(1), "upgrade.held_by", json!([reason]));
    let metrics = get(group.node(1), "/metrics");
    assert!(metrics.contains(&format!("\nferrolite_feature_level {level}\n")), "{metrics}");
    assert!(metrics.contains(&format!("_held{{reason=\"{reason}\"}} 1")), "{metrics}");
    group.stop(replica);
    restart_with(&mut group, 0, &[]);
    wait_status(group.node(group.leader()), "upgrade.held_by", json!(["node n4 has not answered"]));
    group.restart(replica);
    let newest = status(group.node(0), "upgrade.level_newest");
    wait_status(group.node(0), "upgrade.level", newest.clone());
    restart_with(&mut group, 0, &[&hold]);
    assert_eq!(status(group.node(0), "upgrade.level"), newest);
}

#[test]
fn a_single_node_takes_its_flag_at_the_start_and_keeps_it_through_a_load() {
    let mut group = Group::start("upgrade-single", 1, &["-fk=false"]);
    assert_enforced(&group, false);
    restart_with(&mut group, 0, &["-fk"]);
    assert_enforced(&group, true);
    group.add(&[]);
    let backup = group.node(0).client().get("/db/backup").expect("an answer");
    assert_eq!(crate::support::databases::load(group.node(0), "", &[], &backup.body).status, 200);
    assert_enforced(&group, true);
}

#[test]
fn a_directory_of_a_later_level_is_refused_untouched() {
    let dir = TempDir::new("upgrade-too-old");
    let data = dir.path().join("data");
    std::fs::create_dir(&data).unwrap();
    std::fs::write(data.join("last-build"), r#"{"format":7,"level":200,"version":"9.1.0"}"#)
        .unwrap();
    let exit = Launch::new(&data, &[]).spawn().wait_exit();
    assert_eq!(exit.code, Some(1));
    assert!(exit.log.contains("level 200") && exit.log.contains("Ferrolite 9.1.0"), "{}", exit.log);
    assert_eq!(std::fs::read_dir(&data).unwrap().count(), 1);
}
