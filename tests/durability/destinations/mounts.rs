//! A directory of backups that vanishes raises an alarm, and is not created again.

use super::*;

#[test]
fn a_vanished_directory_raises_an_alarm_until_it_is_back() {
    for keys in [periodic(), continuous()] {
        let site = Site::new(&keys);
        let rename = |from, to| std::fs::rename(site.path(from), site.path(to)).expect(from);
        let launch = site.launch("node");
        let mut node = launch.start();
        back_up(&node, 1);
        // At rest, so that no upload is about to create it.
        node.terminate();
        rename("nas", "away");
        let check = site.run(&["check", "-auto-backup", "backup.json", "node"]);
        assert!(check.expect_err("an error").contains("nas has vanished"));
        let node = launch.start();
        for rows in [2, 3] {
            write(&node, rows);
            node.wait_for_alarms("nas has vanished");
            assert!(!site.path("nas").exists());
            rename("away", "nas");
            backed_up(&node);
            node.wait_for_alarms("no alarms");
            assert_eq!(site.restore(&[]), Ok(rows));
            rename("nas", "away");
        }
    }
}

#[test]
fn another_directory_is_created_at_its_first_use() {
    let mut site = Site::new(&periodic());
    back_up(&site.launch("node").start(), 1);
    site.destination["sub"]["dir"] = json!(site.path("new/nas"));
    site.configure(&periodic());
    back_up(&site.launch("node").start(), 2);
    assert_eq!(site.restore(&[]), Ok(2));
}

#[test]
fn an_empty_mount_point_takes_no_backups() {
    let site = Site::new(&continuous());
    std::fs::create_dir(site.path("nas")).expect("a directory");
    let (launch, record) = (site.launch("node"), site.path("node/backup-directory"));
    back_up(&launch.start(), 1);
    // As if a file server had been mounted there, which needs root.
    let nas = site.path("nas");
    let seen = json!({"dir": nas, "mount": nas.canonicalize().expect("it is there")});
    std::fs::write(&record, seen.to_string()).expect("a file");
    std::fs::rename(site.path("nas/db"), site.path("away")).expect("it is there");
    let node = launch.start();
    write(&node, 2);
    node.wait_for_alarms("is no longer mounted");
    drop(node);
    assert_eq!(site.files("nas"), [""; 0]);
    std::fs::remove_file(record).expect("it is there");
    backed_up(&launch.start());
    assert_eq!(site.restore(&[]), Ok(2));
}
