//! Nothing reads the log output of the nodes. This happens when a container's log driver hangs or a
//! terminal is paused with Ctrl-S.

use crate::support::group::{Group, execute_until_done, local_rows};
use serde_json::json;
use std::fs::File;
use std::io::{self, PipeReader, Write};
use std::os::fd::{AsRawFd, OwnedFd};

/// Returns both ends of a full pipe. Nothing reads from it.
fn full_pipe() -> (PipeReader, OwnedFd) {
    let (reader, writer) = io::pipe().expect("a pipe can be made");
    let set_flags = |flags: libc::c_int| {
        // SAFETY: a plain system call on an open descriptor.
        assert_eq!(unsafe { libc::fcntl(writer.as_raw_fd(), libc::F_SETFL, flags) }, 0);
    };
    set_flags(libc::O_NONBLOCK);
    let mut file = File::from(OwnedFd::from(writer.try_clone().expect("a descriptor is free")));
    for size in [4096, 1] {
        while file.write(&vec![b'.'; size]).is_ok() {}
    }
    set_flags(0);
    (reader, writer.into())
}

#[test]
fn a_cluster_works_when_nothing_reads_its_log_output() {
    let mut group = Group::start("cluster-unread", 3, &["-raft-log-level=DEBUG"]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(1)"]"#);
    let mut readers = Vec::new();
    for at in 0..3 {
        let (reader, writer) = full_pipe();
        readers.push(reader);
        group.stop(at);
        group.launches[at] = group.launches[at].clone().output(writer);
        group.restart(at);
    }
    let first = group.leader();
    group.kill(first);
    let second = group.leader();
    execute_until_done(
        group.node(second),
        "INSERT INTO t SELECT 2 WHERE NOT EXISTS (SELECT 1 FROM t WHERE x = 2)",
    );
    group.restart(first);
    group.assert_equal_copies(&["t"]);
    assert_eq!(local_rows(group.node(first), "t"), json!([[1], [2]]));
    // The stop gives up on the last log lines.
    group.stop(second);
}
