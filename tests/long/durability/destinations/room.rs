//! Backups of a node that has no room for a second copy, and to a destination that is full.

use crate::support::destinations::{LIMIT, Site, backed_up, backups, wait_for_restore_test};
use crate::support::fault::SmallDisk;
use crate::support::space::{FLAG, accepts, free_bytes, take, take_the_rest};
use crate::support::tools::MOUNT;
use crate::support::{Node, needs, poll};
use serde_json::json;

const MIB: u64 = 1 << 20;

fn insert(node: &Node, mib: u32) {
    node.execute(r#"["CREATE TABLE IF NOT EXISTS t(x)"]"#);
    for _ in 0..mib {
        let sql = r#"["INSERT INTO t VALUES(randomblob(1 << 20))"]"#;
        poll("a write", LIMIT, || accepts(node, sql).then_some(()));
    }
}

#[test]
fn data_that_does_not_fit_twice_gets_verified_backups() {
    needs!(MOUNT);
    let periodic = json!({"interval": "1s", "verify": true, "vacuum": true, "no_compress": true});
    for keys in [json!({"continuous": true, "lag": "100ms"}), periodic] {
        let site = Site::new(&keys);
        std::fs::create_dir(site.path("node")).expect("a directory");
        let disk = SmallDisk::mount_at(&site.path("node"), 160 * MIB);
        let mut node = site.launch_with("node", &[]).flag(FLAG).start();
        insert(&node, 40);
        node.terminate();
        // A part of a base can be staged.
        take(disk.path(), free_bytes(disk.path()) - 46 * MIB);
        let node = site.launch("node").flag(FLAG).start();
        wait_for_restore_test(&node, backed_up(&node));
        assert_eq!(backups(&node)["verified"]["hashes_only"], true, "{keys}");
        assert!(!node.log().contains("ending a job"), "{}", node.log());
        poll("the list", LIMIT, || {
            site.run(&["backups", "backup.json"]).ok().filter(|it| it.contains("hashes"))
        });
        assert_eq!(site.restore(&[]), Ok(40), "{keys}");
    }
}

#[test]
fn a_full_destination_empties_itself() {
    needs!(MOUNT);
    let continuous = json!({"continuous": true, "lag": "100ms", "base_interval": "1s"});
    let periodic = json!({"interval": "1s", "timestamp": true, "verify": true});
    for (mut keys, part) in [(continuous, ".passed"), (periodic, "nas/2")] {
        keys["keep"] = json!("12s");
        let site = Site::new(&keys);
        std::fs::create_dir(site.path("nas")).expect("a directory");
        let disk = SmallDisk::mount_at(&site.path("nas"), 64 * MIB);
        let node = site.launch("node").start();
        insert(&node, 1);
        poll("several backups", LIMIT, || {
            node.execute(r#"["UPDATE t SET x = randomblob(1 << 20)"]"#);
            backed_up(&node);
            (site.files("nas").iter().filter(|it| it.contains(part)).count() > 3).then_some(())
        });
        take_the_rest(disk.path());
        insert(&node, 1);
        backed_up(&node);
        assert_eq!(site.restore(&[]), Ok(2), "{keys}");
    }
}
