//! What frees space on a full disk: queued deletes, those of an outbox, and the change history.
//! Prevents: a delete that waits for the space that it would free; an acknowledged write that is
//! dropped; a delete that takes the rows of a copy.

use super::space_writes::{ROWS, cluster, fill, full_cluster, leave, number, post};
use crate::support::group::{LIMIT, applied, status};
use crate::support::space::{FLAG, accepts};
use crate::support::tools::MOUNT;
use crate::support::{Node, needs, poll};
use serde_json::json;
use std::io::{Read, Write};
use std::net::TcpStream;

const ARCHIVE: &str = "CREATE TABLE archive(id, kind, body)";
const COPY: &str = "INSERT INTO archive SELECT * FROM t";
const OVERTAKEN: &str = "has overtaken";

/// Returns the sequence number. A follower takes the write, although the leader refuses it.
fn queue(node: &Node, params: &str, sql: &str) -> u64 {
    let reply = post(node, &format!("/db/execute?queue{params}"), &[sql]);
    assert!(reply.status == 200 && !reply.text().contains("error"), "{sql}: {}", reply.text());
    reply.json()["sequence_number"].as_u64().expect("a number")
}

#[test]
fn refused_writes_that_fit_with_a_delete_keep_their_order() {
    needs!(MOUNT);
    let (_disks, group) = full_cluster("queue-order", &[], &[ARCHIVE]);
    let node = group.node(group.follower());
    queue(node, "", &format!("{COPY} WHERE id <= 100"));
    queue(node, "&keep_going", "INSERT INTO t(id) VALUES(-1)");
    node.wait_raised("queue_held");
    queue(node, "&wait", "DELETE FROM t WHERE id <= 100");
    assert_eq!(number(node, "SELECT count(*) FROM archive"), 100);
    assert_eq!(number(node, "SELECT min(id) FROM t"), 101);
    node.wait_cleared("queue_held");
    assert!(!node.log().contains(OVERTAKEN), "{}", node.log());
}

#[test]
fn a_delete_gets_into_a_full_queue_and_overtakes_inserts_that_do_not_fit() {
    needs!(MOUNT);
    let flags = ["-write-queue-capacity=4", "-write-queue-batch-size=2"];
    let (_disks, group) = full_cluster("queue-full", &flags, &[ARCHIVE]);
    let node = group.node(group.follower());
    let insert = "INSERT INTO archive(body) VALUES(zeroblob(4000000))";
    queue(node, "", insert);
    node.wait_raised("queue_held");
    let is_taken = |_: &i64| post(node, "/db/execute?queue&timeout=2s", &[insert]).status == 200;
    let acknowledged = 1 + (0..12).take_while(is_taken).count() as i64;
    assert!((6..12).contains(&acknowledged), "{acknowledged}");

    let last = queue(node, "&wait&timeout=80s", "DELETE FROM t");
    assert_eq!(status(node, "http.queue._default.sequence_number"), last);
    assert_eq!(number(node, "SELECT count(*) FROM archive"), acknowledged);
    assert_eq!(number(node, "SELECT count(*) FROM t"), 0);
    assert!(node.log().contains(OVERTAKEN), "{}", node.log());
    assert_eq!(node.has_alarm("queue_dropped"), Some(false));
    group.assert_equal_copies(&[ROWS, "(SELECT count(*) FROM archive)"]);
}

#[test]
fn a_delete_never_overtakes_a_copy() {
    needs!(MOUNT);
    for params in ["", "&keep_going"] {
        let (disks, group) = cluster(
            "queue-copy",
            &[128 << 20],
            &["-write-queue-timeout=0", "-write-queue-batch-size=2"],
        );
        let node = group.node(0);
        fill(node, 50);
        node.execute(&json!([ARCHIVE]).to_string());
        leave(disks[0].path(), 48 << 20);
        let path = format!("/db/execute?queue{params}");
        poll("a queued copy", LIMIT, || (post(node, &path, &[COPY]).status == 200).then_some(()));
        queue(node, params, "DELETE FROM t");
        node.wait_for_alarms("a queued delete must wait for an earlier write: it reads a table");
        assert_eq!(number(node, "SELECT count(*) FROM t"), 50 * 512);
        assert_eq!(post(node, &path, &["INSERT INTO archive(id) VALUES(1)"]).status, 507);
        disks[0].resize(1 << 30);
        poll("the delete", LIMIT, || (number(node, "SELECT count(*) FROM t") == 0).then_some(()));
        assert_eq!(number(node, "SELECT count(*) FROM archive"), 50 * 512);
        node.wait_cleared("queue_held");
        assert_eq!(node.has_alarm("queue_dropped"), Some(false));
    }
}

#[test]
fn a_stop_gives_up_only_a_refused_write_and_the_deletes_that_need_it() {
    needs!(MOUNT);
    let flags = ["-write-queue-timeout=0", "-write-queue-batch-size=3"];
    let (disks, mut group) = cluster("queue-stop", &[128 << 20], &flags);
    let node = group.node(0);
    fill(node, 50);
    node.execute(&json!([ARCHIVE]).to_string());
    leave(disks[0].path(), 48 << 20);
    let path = "/db/execute?queue&keep_going";
    let update = "UPDATE t SET kind = 9, body = randomblob(2100)";
    poll("a queued update", LIMIT, || (post(node, path, &[update]).status == 200).then_some(()));
    let mixed = ["DELETE FROM t WHERE kind <> 9 AND id < 9", "INSERT INTO archive(id) VALUES(1)"];
    assert_eq!(post(node, path, &mixed).status, 200);
    queue(node, "&keep_going", "INSERT INTO archive(id) VALUES(2)");
    node.wait_for_alarms("a queued delete must wait for an earlier write");
    group.stop(0);
    group.restart(0);
    let node = group.node(0);
    assert_eq!(number(node, "SELECT count(*) FROM t WHERE kind <> 9"), 50 * 512);
    assert_eq!(number(node, "SELECT sum(id) FROM archive"), 2);
}

#[test]
fn a_delete_that_is_too_large_is_told_to_use_batches_and_holds_up_none() {
    needs!(MOUNT);
    let (_disks, group) = full_cluster("queue-batches", &[], &[]);
    let node = group.node(group.follower());
    let all = "DELETE FROM t WHERE kind = 0";
    for path in ["/db/execute", "/db/execute?queue&wait"] {
        let reply = post(node, path, &[all]);
        assert!(reply.status == 507 && reply.text().contains("batches"), "{}", reply.text());
    }
    queue(node, "", all);
    node.wait_for_alarms("smaller batches");
    queue(node, "", "DELETE FROM t WHERE id <= 100");
    poll("the delete", LIMIT, || (number(node, "SELECT min(id) FROM t") == 101).then_some(()));
}

#[test]
fn an_outbox_delivers_a_delete_behind_refused_inserts() {
    needs!(MOUNT);
    let (_disks, group) = full_cluster("queue-outbox", &[], &[]);
    let node = group.node(group.leader());
    let follow = format!("-follow=http://127.0.0.1:{}", node.port());
    let edge = Node::start(&group.data(7), &[FLAG, &follow, "-outbox=1MB"]);
    for sql in ["INSERT INTO t(id) VALUES(-1), (1000000)", "DELETE FROM t WHERE id <= 100"] {
        assert_eq!(post(&edge, "/db/outbox", &[sql]).status, 202);
    }
    poll("the delete", LIMIT, || (number(node, "SELECT min(id) FROM t") == 101).then_some(()));
    assert_eq!(number(node, "SELECT max(id) FROM t"), 1_000_000);
}

#[test]
fn the_change_history_is_shortened_until_the_shortage_ends() {
    needs!(MOUNT);
    let (disks, group) = cluster("queue-history", &[256 << 20], &["-changes-size=256MB"]);
    let node = group.node(0);
    fill(node, 40);
    let recent = applied(node);
    super::space_writes::write(node, "INSERT INTO t(kind) VALUES(7)");
    poll("a refusal", LIMIT, || {
        leave(disks[0].path(), 28 << 20);
        status(node, "disk.refuses").is_string().then_some(())
    });
    node.wait_for_log("the change stream keeps only");
    poll("a write", LIMIT, || accepts(node, super::space_writes::SMALL).then_some(()));
    let since = |index: u64| {
        let mut stream = TcpStream::connect(("127.0.0.1", node.port())).expect("it listens");
        write!(stream, "GET /db/changes?since={index} HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .expect("sent");
        let mut head = [0; 12];
        stream.read_exact(&mut head).expect("an answer");
        String::from_utf8_lossy(&head[9..]).into_owned()
    };
    assert_eq!([since(5), since(recent)], ["410", "200"]);
    assert_eq!(number(node, "SELECT count(*) FROM t"), 40 * 512 + 2);
}
