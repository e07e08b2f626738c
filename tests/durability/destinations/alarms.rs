//! What goes wrong at a destination raises an alarm and is repaired, while the node serves.

use super::*;

/// Damages the destination under an idle node with three rows.
fn is_repaired(site: &Site, node: &Node, damage: impl FnOnce()) {
    poll("a restore test", LIMIT, || (backups(node)["verified"]["ok"] == true).then_some(()));
    damage();
    wait_for_alarms(node, "_backups: the ");
    wait_for_alarms(node, "no alarms");
    assert_eq!(site.restore(&[]), Ok(3));
}

fn damage_each_way(keys: &Value, is_victim: impl Fn(&str) -> bool) {
    let site = Site::new(keys);
    let node = site.launch("node").start();
    let first = back_up(&node, 1);
    // A base backup from before the first write is replaced soon. Its loss would raise no alarm.
    poll("a restore test of the first write", LIMIT, || {
        let index = &backups(&node)["verified"]["index"];
        (index.as_u64().or_else(|| index.as_str()?.parse().ok())? >= first).then_some(())
    });
    for way in ["flip", "cut", "delete", "empty"] {
        back_up(&node, 3);
        is_repaired(&site, &node, || {
            let path =
                site.path(site.files("nas").iter().rfind(|it| is_victim(it)).expect("an object"));
            let mut bytes = std::fs::read(&path).expect("it is there");
            bytes[20] ^= 1;
            let done = match way {
                "flip" => std::fs::write(&path, bytes),
                "cut" => std::fs::write(&path, &bytes[..10]),
                "delete" => std::fs::remove_file(&path),
                _ => std::fs::rename(site.path("nas"), site.path("gone")),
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
fn a_node_with_data_serves_without_its_destination() {
    for keys in [json!({"interval": "1s"}), continuous()] {
        let mut site = Site::new(&keys);
        back_up(&site.launch("node").start(), 1);
        std::fs::remove_dir_all(site.path("nas")).expect("it is there");
        std::fs::write(site.path("nas"), "no directory").expect("a file");
        let launch = site.rebuild("node");
        let node = launch.start();
        write(&node, 2);
        wait_for_alarms(&node, "cannot write to the destination");
        std::fs::remove_file(site.path("nas")).expect("it is there");
        wait_for_alarms(&node, "no alarms");
        backed_up(&node);
        drop(node);
        assert_eq!(site.restore(&[]), Ok(2));

        let (endpoint, key) = (format!("http://127.0.0.1:{}", free_port()), site.path("no-key"));
        site.destination = json!({"type": "gcs", "sub": {
            "endpoint": endpoint, "bucket": "b", "name": "db", "credentials_path": key,
        }});
        site.configure(&keys);
        wait_for_alarms(&launch.start(), "no-key");
    }
}
