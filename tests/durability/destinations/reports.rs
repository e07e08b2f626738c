//! `backups -json` and `verify -json`: one object on stdout, also if the command fails.

use crate::support::destinations::{
    LIMIT, Site, back_up, backups, continuous, periodic, wait_for_restore_test, with,
};
use crate::support::poll;
use serde_json::{Value, json};
use std::process::Command;

fn report(site: &Site, command: &str, source: &str) -> Value {
    let mut program = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    program.args([command, "-json", source]).current_dir(site.dir.path());
    let output = program.envs(site.environment.clone()).output().expect("the program runs");
    let report: Value = serde_json::from_slice(&output.stdout).expect("nothing but one object");
    assert_eq!(report["ok"], output.status.success(), "{report}");
    assert_eq!(report["error"].is_null(), output.status.success(), "{report}");
    report
}

#[test]
fn a_periodic_backup_is_listed_and_its_damage_reported() {
    let site = Site::new(&with(periodic(), "verify"));
    let mut node = site.launch("node").start();
    wait_for_restore_test(&node, back_up(&node, 1));
    node.kill9();
    let listed = report(&site, "backups", "backup.json");
    let bytes = std::fs::read(site.path("nas/db")).expect("the backup");
    assert_eq!(listed["newest"], json!({"backup": "db"}), "{listed}");
    assert_eq!(listed["periodic"][0]["bytes"], bytes.len());
    assert_eq!(listed["periodic"][0]["verified"], "yes");
    assert_eq!(report(&site, "verify", "backup.json")["periodic"][0]["verified"], "yes");

    std::fs::write(site.path("nas/db"), &bytes[..bytes.len() / 2]).expect("writable");
    let verified = report(&site, "verify", "backup.json");
    assert!(verified["ok"] == false && verified["problems"][0].is_string(), "{verified}");
    assert_eq!(verified["periodic"][0]["verified"], "damaged");
    assert_eq!(report(&site, "backups", "nowhere")["ok"], false);
}

#[test]
fn continuous_backups_are_listed_with_their_ranges() {
    let site = Site::new(&continuous());
    let mut node = site.launch("node").start();
    let index = back_up(&node, 1);
    poll("a base backup", LIMIT, || backups(&node)["verified"]["ok"].as_bool());
    node.kill9();
    for command in ["backups", "verify"] {
        let found = report(&site, command, "backup.json");
        let ranges = found["continuous"][0]["ranges"].as_array().expect("a list");
        let newest = ranges.last().expect("a range");
        assert!(newest["to_index"].as_u64() >= Some(index), "{found}");
        assert_eq!(newest["verified"], "yes", "{found}");
    }
}

#[test]
fn a_backup_without_a_restore_test_is_not_listed_as_verified() {
    for (mut keys, at) in [(periodic(), "/periodic/0"), (continuous(), "/continuous/0/ranges/0")] {
        keys["verify"] = json!(false);
        let site = Site::new(&keys);
        back_up(&site.launch("node").start(), 1);
        let listed = report(&site, "backups", "backup.json");
        assert_eq!(listed.pointer(at).expect("a backup")["verified"], "no", "{listed}");
    }
}

#[test]
fn a_restarted_leader_knows_the_time_of_the_newest_backup() {
    let site = Site::new(&periodic());
    let launch = site.launch("node");
    back_up(&launch.start(), 1);
    let node = launch.start();
    poll("the time", LIMIT, || backups(&node)["newest_backup_time"].as_str().map(drop));
    let shown = site.run(&["status", "-json", &format!("127.0.0.1:{}", node.port())]);
    let shown: Value = serde_json::from_str(&shown.unwrap_or_else(|text| text)).expect("JSON");
    assert_eq!(shown["backups"][0]["time"], backups(&node)["newest_backup_time"], "{shown}");
    assert_eq!(node.counter("uploader", "num_uploads_ok"), 0);
}

#[test]
fn maintenance_causes_no_backup_and_an_idle_archive_counts_as_a_success() {
    for keys in [periodic(), json!({"continuous": true, "lag": "100ms", "base_interval": "100ms"})]
    {
        let site = Site::new(&keys);
        let launch = site.launch("node").flag("-auto-optimize-int=100ms");
        let node = launch.flag("-auto-vacuum-int=100ms").start();
        let written = back_up(&node, 1);
        let newest = || ["copy_index", "last_index"].map(|key| backups(&node)[key].clone());
        poll("a base", LIMIT, || newest()[0].as_u64().is_none_or(|it| it >= written).then_some(()));
        let success = || {
            let metrics = node.client().get("/metrics").expect("an answer").text();
            let name = "ferrolite_archive_last_success_timestamp_seconds ";
            metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok())
        };
        let runs = || node.counter("store", "num_auto_vacuums");
        let before = (newest(), runs(), success());
        poll("maintenance", LIMIT, || (runs() > before.1 + 15).then_some(()));
        assert_eq!(newest(), before.0);
        let advances = keys["continuous"] == true;
        poll("the metric", LIMIT, || ((success() > before.2) == advances).then_some(()));
    }
}

#[test]
fn a_search_index_that_lacks_rows_of_its_table_fails_no_restore_test() {
    let site = Site::new(&continuous());
    let mut node = site.launch_with("node", &[]).start();
    node.execute(
        r#"["CREATE TABLE p AS SELECT 'draft' AS body",
            "CREATE VIRTUAL TABLE f USING fts4(body, content=p)"]"#,
    );
    node.terminate();
    wait_for_restore_test(&site.launch("node").start(), 0);
}
