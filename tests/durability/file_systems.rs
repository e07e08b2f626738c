//! File systems that report no size, or have no shared mappings. Prevents: an empty disk that
//! counts as full; an error that blames a healthy disk.

use crate::support::fault::{SmallDisk, unmappable};
use crate::support::group::{LIMIT, local_rows, status};
use crate::support::node::program;
use crate::support::tools::MOUNT;
use crate::support::{Launch, Node, TempDir, needs, poll};
use std::process::Command;

#[test]
fn a_file_system_without_a_size_is_not_full() {
    needs!(MOUNT);
    let disk = SmallDisk::mount("unsized", 0);
    let node = Launch::new(&disk.path().join("n1"), &[]).env("SQLITE_TMPDIR", disk.path()).start();
    node.execute(r#"["CREATE TABLE t AS SELECT zeroblob(15000000) AS x"]"#);
    node.execute(r#"["VACUUM"]"#);
    assert_eq!(node.client().get("/db/backup?vacuum").expect("an answer").status, 200);
    assert!(status(&node, "disk.state") == "ok" && status(&node, "disk.free").is_null());
    let metrics = node.client().get("/metrics").expect("an answer");
    assert!(!metrics.text().contains("ferrolite_disk_free_bytes"));
    assert!(!node.log().contains("is ignored"), "{}", node.log());

    let follow = format!("-follow=http://127.0.0.1:{}", node.port());
    let edge = Node::start(&disk.path().join("edge"), &[&follow]);
    let rows = "(SELECT length(x) FROM t)";
    poll("a copy", LIMIT, || (local_rows(&edge, rows) == local_rows(&node, rows)).then_some(()));
    assert_eq!(edge.has_alarm("disk_space"), Some(false));
}

#[test]
fn a_file_system_without_shared_mappings_is_named_as_the_cause() {
    let dir = TempDir::new("unmappable");
    let mut source = Node::start(&dir.path().join("source"), &[]);
    let follow = format!("-follow=http://127.0.0.1:{}", source.port());
    let data = dir.path().join("new");
    for flags in [&[][..], &[follow.as_str()]] {
        let exit = Launch::new(&data, flags).env("LD_PRELOAD", unmappable()).spawn().wait_exit();
        assert!(exit.code == Some(1) && exit.log.contains("no shared memory"), "{}", exit.log);
    }
    source.terminate();
    for data in [data, dir.path().join("source")] {
        let mut check = Command::new(program());
        let output = check.arg("check").arg(&data).env("LD_PRELOAD", unmappable()).output();
        let output = output.expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.code() == Some(1) && text.contains("no shared memory"), "{text}");
    }
}
