//! The three reactions to a thread's panic: the process ends, an alarm is raised, or one request
//! fails. The mutant `panic_in_NAME` makes each thread of that name panic.

use crate::support::group::status;
use crate::support::node::{Launch, Node};
use crate::support::tempdir::TempDir;

fn with_panic_in(thread: &str, dir: &TempDir) -> Launch {
    Launch::new(&dir.path().join("data"), &[]).env("FERROLITE_MUTANT", format!("panic_in_{thread}"))
}

#[test]
fn a_panic_in_a_thread_that_the_node_needs_ends_the_process() {
    let dir = TempDir::new("panic-abort");
    let (data, users) = (dir.path().join("data"), dir.path().join("users.json"));
    std::fs::write(&users, r#"[{"username": "*", "perms": ["all"]}]"#).expect("writable");
    let mut node = Node::start(&data, &[]);
    node.execute(r#"["CREATE TABLE t AS SELECT 7 AS x"]"#);
    node.kill9();
    let auth = format!("-auth={}", users.display());
    for thread in ["timer", "revoke", "disk", "upgrade", "http-accept"] {
        let launch = with_panic_in(thread, &dir).flag(&auth);
        let mut node = launch.spawn();
        assert_eq!(node.wait_exit().signal, Some(libc::SIGABRT), "{}", node.log());
        node.wait_for_log(&format!("thread '{thread}' panicked"));
    }
    assert_eq!(Node::start(&data, &[&auth]).number("SELECT x FROM t"), 7);
}

#[test]
fn a_panic_in_a_background_thread_is_an_alarm_until_the_restart() {
    let dir = TempDir::new("panic-alarm");
    for thread in ["clock", "links", "maintenance", "verify"] {
        let mut node = with_panic_in(thread, &dir).start();
        node.wait_raised("thread_failed");
        assert!(status(&node, "alarms").to_string().contains(&format!("the thread {thread} ")));
        node.execute(&format!(r#"["CREATE TABLE {thread} AS SELECT 7 AS x"]"#));
        assert_eq!(node.number(&format!("SELECT x FROM {thread}")), 7);
        assert_eq!(node.terminate().code, Some(0), "{}", node.log());
    }
    let node = Node::start(&dir.path().join("data"), &[]);
    assert_eq!(node.has_alarm("thread_failed"), Some(false));
}

#[test]
fn a_panic_in_the_thread_of_a_request_fails_only_that_request() {
    let dir = TempDir::new("panic-request");
    let mut node = with_panic_in("cancel", &dir).start();
    // More than may run at once, so each must have given its place back.
    for _ in 0..40 {
        let response = node.client().call("DELETE", "/db/activity/a-1", &[], b"");
        assert_eq!(response.expect("a response").status, 500);
    }
    node.wait_for_log("thread 'cancel' panicked");
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    assert_eq!(node.has_alarm("thread_failed"), Some(false));
    assert_eq!(node.terminate().code, Some(0), "{}", node.log());
}
