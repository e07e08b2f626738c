//! Backups that no schedule has asked for. The schedules here never come round.

use super::*;

fn both_kinds() -> [Value; 2] {
    [json!({"interval": "24h", "timestamp": true}), json!({"continuous": true, "lag": "1h"})]
}

fn cluster(site: &Site) -> Group {
    Group::start("on-demand", 3, &[&site.flag("-auto-backup")])
}

fn back_up_now(site: &Site, node: &Node) -> Result<String, String> {
    site.run(&["backup-now", &format!("127.0.0.1:{}", node.port())])
}

#[test]
fn a_backup_on_command_holds_every_write_through_any_node() {
    for keys in both_kinds() {
        let site = Site::new(&keys);
        let group = cluster(&site);
        for at in 0..3 {
            let rows = at as u32 + 1;
            write(group.node(group.leader()), rows);
            back_up_now(&site, group.node(at)).expect("a backup");
            assert_eq!(site.restore(&[]), Ok(rows));
        }
        let follower = group.node(group.follower());
        let index = status(group.node(group.leader()), "store.db_applied_index");
        let answer = follower.client().post("/backups", "").expect("an answer").json();
        assert_eq!(answer, json!({"index": index}));

        // Although nothing has to be sent.
        std::fs::rename(site.path("nas"), site.path("away")).expect("it is there");
        let error = back_up_now(&site, follower).expect_err("no backup");
        assert!(error.contains("status 500") && error.contains("has vanished"), "{error}");
    }
}

#[test]
fn a_backup_on_command_needs_its_permission_and_a_destination() {
    let site = Site::new(&periodic());
    let users = json!([
        {"username": "*", "perms": ["ready", "status"]},
        {"username": "cron", "password": "x", "perms": ["backup"]},
    ]);
    std::fs::write(site.path("users.json"), users.to_string()).expect("a file");
    let auth = format!("-auth={}", site.path("users.json").display());
    let node = site.launch_with("node", &[]).flag(&auth).start();
    assert!(back_up_now(&site, &node).expect_err("refused").contains("status 401"));
    let error = site.run(&["backup-now", &format!("cron:x@127.0.0.1:{}", node.port())]);
    assert!(error.expect_err("no destination").contains("has no -auto-backup"));
}
