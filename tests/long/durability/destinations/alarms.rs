//! What goes wrong at a destination raises an alarm and is repaired, while the node serves.

use crate::support::destinations::{
    LIMIT, Site, back_up, backed_up, continuous, periodic, verified, wait_for_alarm,
    wait_for_restore_test, write,
};
use crate::support::fault::hold_writes;
use crate::support::group::status;
use crate::support::node::free_port;
use crate::support::{Node, poll};
use serde_json::{Value, json};

/// Damages the destination under an idle node with three rows.
fn is_repaired(site: &Site, node: &Node, damage: impl FnOnce()) {
    // The alarm ends with the repair, so the repair must wait until the alarm was seen.
    std::fs::write(site.path("hold"), "").expect("a file");
    damage();
    node.wait_for_alarms("_backups: the ");
    node.wait_for_alarms("did not pass its restore test");
    std::fs::remove_file(site.path("hold")).expect("it is there");
    node.wait_for_alarms("no alarms");
    assert_eq!(site.restore(&[]), Ok(3));
}

fn damage_each_way(keys: &Value, is_victim: impl Fn(&str) -> bool) {
    let (site, is_continuous) = (Site::new(keys), keys["continuous"] == true);
    let repair_writes_to = if is_continuous { "/pages/" } else { "/nas/" };
    let node = hold_writes(site.launch("node"), repair_writes_to, &site.path("hold")).0.start();
    // A base backup from before the first write is replaced soon. Its loss would raise no alarm.
    let first = back_up(&node, 1);
    wait_for_restore_test(&node, first);
    for way in ["flip", "cut", "delete", "empty"] {
        let index = back_up(&node, 3);
        wait_for_restore_test(&node, if is_continuous { first } else { index });
        is_repaired(&site, &node, || {
            let path =
                site.path(site.files("nas").iter().rfind(|it| is_victim(it)).expect("an object"));
            let mut bytes = std::fs::read(&path).expect("it is there");
            bytes[20] ^= 1;
            let done = match way {
                "flip" => std::fs::write(&path, bytes),
                "cut" => std::fs::write(&path, &bytes[..10]),
                "delete" => std::fs::remove_file(&path),
                _ => std::fs::rename(site.path("nas"), site.path("gone"))
                    .and_then(|()| std::fs::create_dir(site.path("nas"))),
            };
            done.expect(way);
        });
    }
}

#[test]
fn a_lost_periodic_backup_is_replaced() {
    damage_each_way(&json!({"interval": "1s", "verify": true}), |name| name == "nas/db");
}

#[test]
fn a_lost_base_backup_is_replaced() {
    damage_each_way(&continuous(), |name| name.contains("/pages/"));
}

#[test]
fn a_lost_log_segment_is_replaced() {
    damage_each_way(&continuous(), |name| name.contains("/log/"));
}

#[test]
fn retention_that_cannot_delete_raises_an_alarm_until_it_can() {
    let by_count = json!({"interval": "200ms", "timestamp": true, "keep": 2});
    let by_age = json!({"continuous": true, "lag": "100ms", "base_interval": "1s", "keep": "1s"});
    for (keys, part, alarm) in
        [(by_count, "nas/2", "periodic_backups"), (by_age, "/pages/", "continuous_backups")]
    {
        let site = Site::new(&keys);
        let node = site.launch("node").start();
        back_up(&node, 1);
        // The metadata of an object are deleted with it, and not even root can unlink a directory.
        let mut obstacles = Vec::new();
        let has_alarm = || {
            back_up(&node, 1);
            let alarms = status(&node, "alarms").to_string();
            alarms.contains(alarm) && alarms.contains("cannot be deleted")
        };
        poll("the alarm", LIMIT, || {
            let mut objects = site.files("nas");
            objects.retain(|name| name.contains(part) && !name.contains("/."));
            // The newest may be written again.
            objects.pop();
            for (dir, name) in objects.iter().filter_map(|it| it.rsplit_once('/')) {
                let obstacle = site.path(&format!("{dir}/.{name}.next"));
                obstacles.extend(std::fs::create_dir(&obstacle).map(|()| obstacle));
            }
            has_alarm().then_some(())
        });
        obstacles.iter().for_each(|it| std::fs::remove_dir(it).expect("it is there"));
        poll("the alarm to end", LIMIT, || (!has_alarm()).then_some(()));
        node.wait_for_alarms("no alarms");
    }
}

#[test]
fn with_incomplete_credentials_only_a_node_with_data_serves_and_none_signs() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.set_nonblocking(true).expect("a socket");
    let endpoint = format!("http://{}", listener.local_addr().expect("an address"));
    let s3 = json!({"type": "s3", "sub": {
        "endpoint": endpoint, "bucket": "b", "path": "db",
        "access_key_id": "id", "secret_access_key": "$NO_SUCH_SECRET",
    }});
    let gcs = json!({"type": "gcs", "sub": {"endpoint": endpoint, "bucket": "b", "name": "db"}});
    for (keys, destination, cause) in
        [(periodic(), s3, "secret_access_key is missing"), (continuous(), gcs, "no-key")]
    {
        let site = Site { destination, ..Site::new(&keys) };
        site.configure(&keys);
        let launch = site.launch("node").env("GOOGLE_APPLICATION_CREDENTIALS", site.path("no-key"));
        let launch = launch.env("AWS_ACCESS_KEY_ID", "a").env("AWS_SECRET_ACCESS_KEY", "b");
        let new = launch.spawn();
        new.wait_for_log("forms no cluster until -auto-backup tells");
        new.wait_for_log(cause);
        drop(new);
        site.stranger("node");
        let node = launch.start();
        node.wait_for_alarms(cause);
        match keys == periodic() {
            true => node.wait_for_log("$NO_SUCH_SECRET is not set"),
            false => assert!(!node.log().contains("$NO_SUCH_SECRET is not set")),
        }
    }
    assert!(listener.accept().is_err(), "a request was sent");
}

#[test]
fn a_node_with_data_serves_without_its_destination() {
    for keys in [json!({"interval": "1s"}), continuous()] {
        let mut site = Site::new(&keys);
        back_up(&site.launch("node").start(), 1);
        std::fs::remove_dir_all(site.path("nas")).expect("it is there");
        std::fs::write(site.path("nas"), "no directory").expect("a file");
        let launch = site.rebuild("node");
        let node = launch.start();
        write(&node, 2);
        node.wait_for_alarms("cannot write to the destination");
        std::fs::remove_file(site.path("nas")).expect("it is there");
        std::fs::create_dir(site.path("nas")).expect("a directory");
        node.wait_for_alarms("no alarms");
        backed_up(&node);
        drop(node);
        assert_eq!(site.restore(&[]), Ok(2));

        let (endpoint, key) = (format!("http://127.0.0.1:{}", free_port()), site.path("no-key"));
        site.destination = json!({"type": "gcs", "sub": {
            "endpoint": endpoint, "bucket": "b", "name": "db", "credentials_path": key,
        }});
        site.configure(&keys);
        launch.start().wait_for_alarms("no-key");
    }
}

#[test]
fn the_backups_of_another_cluster_raise_an_alarm_until_they_are_gone() {
    for (keys, alarm) in [(verified(), "periodic_backups"), (continuous(), "continuous_backups")] {
        let site = Site::new(&keys);
        back_up(&site.launch("other").start(), 1);
        let others = site.files("nas");
        let node = site.stranger("node").start();
        back_up(&node, 2);
        wait_for_alarm(&node, alarm, "would not choose this cluster");
        others.iter().for_each(|name| std::fs::remove_file(site.path(name)).expect(name));
        node.wait_for_alarms("no alarms");
        assert_eq!(site.restore(&[]), Ok(2));
    }
}
