//! The choice of `-fk` and the time zone: what a new cluster begins with, and that an existing or
//! restored one keeps them.

use crate::support::destinations::{Site, back_up, continuous, periodic};
use crate::support::group::{Group, LIMIT, execute_until_done, status};
use crate::support::node::free_port;
use crate::support::{Launch, Node, TempDir, poll};
use serde_json::{Value, json};

const TOKYO: &str = "JST-9";
const LIMA: &str = "PET5";
const MIDNIGHT: &str = "time('2020-01-01 00:00', 'localtime')";

/// `foreign_keys` is `None` for a cluster that asks.
fn wait_for_settings(node: &Node, foreign_keys: Option<bool>, zone: &str) {
    let wanted = json!([foreign_keys == Some(true), foreign_keys.is_none(), zone, true]);
    poll(&format!("the settings {wanted}"), LIMIT, || {
        let it = status(node, "upgrade");
        let is_newest = it["level"] == it["level_newest"];
        let found =
            json!([it["foreign_keys"], it["asks_about_foreign_keys"], it["time_zone"], is_newest]);
        (found == wanted).then_some(())
    });
}

/// Runs the query on the node's own copy.
fn wait_for_rows(node: &Node, sql: &str, wanted: &Value) {
    poll(&format!("{sql} to give {wanted}"), LIMIT, || {
        let reply = node.client().post("/db/query?level=none", &json!([sql]).to_string()).ok()?;
        (reply.status == 200 && reply.json()["results"][0]["values"] == *wanted).then_some(())
    });
}

#[test]
fn a_new_cluster_asks_until_a_flag_is_given_and_then_keeps_the_choice() {
    let dir = TempDir::new("first-settings");
    for (flags, machine, foreign_keys, zone) in [
        (&[][..], TOKYO, None, TOKYO),
        (&[], LIMA, None, TOKYO),
        (&["-fk=false"], LIMA, Some(false), TOKYO),
        (&[], LIMA, Some(false), TOKYO),
        (&["-fk", "-time-zone=UTC"], LIMA, Some(true), "UTC"),
        (&[], LIMA, Some(true), "UTC"),
    ] {
        let mut node = Launch::new(dir.path(), flags).env("TZ", machine).start();
        wait_for_settings(&node, foreign_keys, zone);
        node.terminate();
    }
}

#[test]
fn members_and_edge_replicas_use_the_zone_of_the_first_leader() {
    let dir = TempDir::new("cluster-zone");
    let launch = |name, flags: &[&str], zone| {
        let id = format!("-node-id={name}");
        Launch::new(&dir.path().join(name), flags).flag(&id).env("TZ", zone)
    };
    let first = launch("first", &[], TOKYO).start();
    let join = format!("-join=127.0.0.1:{}", first.launch().raft_port);
    let second = launch("second", &[&join], LIMA).start();
    let follow = format!("-follow=http://127.0.0.1:{}", first.port());
    let edge = launch("edge", &[&follow], LIMA).start();
    execute_until_done(&second, &format!("CREATE TABLE t AS SELECT {MIDNIGHT} AS at"));
    let both = format!("SELECT at, {MIDNIGHT} FROM t");
    for node in [&first, &second, &edge] {
        wait_for_rows(node, &both, &json!([["09:00:00", "09:00:00"]]));
    }
    assert_eq!(status(&edge, "edge.time_zone"), TOKYO);
    let begun = second.client().post("/db/transactions?mode=deferred", &json!([both]).to_string());
    let begun = begun.expect("an answer").json();
    assert_eq!(begun["results"][0]["values"][0][1], "09:00:00", "{begun}");
    let [second, first] = [second, first].map(|mut node| {
        node.terminate();
        node.launch().clone().flag("-time-zone").flag(LIMA).start()
    });
    for node in [&first, &second, &edge] {
        wait_for_rows(node, &both, &json!([["09:00:00", "19:00:00"]]));
    }
}

#[test]
fn a_restored_cluster_keeps_the_settings_that_its_source_records() {
    let site = Site::new(&continuous());
    let mut node = site.launch("old").flag("-fk").env("TZ", TOKYO).start();
    back_up(&node, 1);
    node.execute(&json!([format!("CREATE TABLE times AS SELECT {MIDNIGHT}")]).to_string());
    back_up(&node, 1);
    node.terminate();
    site.restore_as("replayed", &[]).expect("a restore");
    let [file, copied] = ["old/db.sqlite", "copied"].map(|it| site.path(it).display().to_string());
    site.run(&["restore", &file, &copied]).expect("a restore");
    let automatic = site.flag("-auto-restore");
    for (name, flags) in [("replayed", &[][..]), ("copied", &[]), ("automatic", &[&*automatic])] {
        let node = Launch::new(&site.path(name), flags).env("TZ", LIMA).start();
        wait_for_settings(&node, Some(true), TOKYO);
        wait_for_rows(&node, "SELECT * FROM times", &json!([["09:00:00"]]));
    }

    // Nodes that form a cluster together load the backup through their log.
    let mut group = Group::plan("restored-together");
    let ports = [free_port(), free_port()];
    let join = format!("-join={}", ports.map(|port| format!("127.0.0.1:{port}")).join(","));
    for (at, port) in ports.into_iter().enumerate() {
        let mut launch = group.launch(at, &[&automatic, &join, "-bootstrap-expect=2"]);
        launch.raft_port = port;
        group.nodes.push(Some(launch.env("TZ", LIMA).spawn()));
    }
    for node in group.nodes.iter_mut().flatten() {
        node.wait_ready();
        wait_for_settings(node, Some(true), TOKYO);
    }
}

#[test]
fn a_cluster_that_is_restored_from_a_plain_file_begins_as_a_new_one() {
    let site = Site::new(&periodic());
    let mut node = site.launch("old").flag("-fk").env("TZ", TOKYO).start();
    back_up(&node, 1);
    node.terminate();
    site.restore_as("restored", &[]).expect("a restore");
    let automatic = site.flag("-auto-restore");
    for (name, flags) in [("restored", &[][..]), ("automatic", &[&*automatic])] {
        let node = Launch::new(&site.path(name), flags).env("TZ", LIMA).start();
        wait_for_settings(&node, None, LIMA);
    }
}
