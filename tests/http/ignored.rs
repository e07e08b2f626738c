//! Requests with a part that cannot be done. Prevents: a route ignores it, and reports success.

use crate::support::changes::{Listener, wait_for_list};
use crate::support::group::{Group, applied};
use crate::support::node::program;
use crate::support::{Node, Reply};
use std::process::Command;

fn call(node: &Node, target: &str, headers: &[(&str, &str)], body: &str) -> Reply {
    let (method, path) = target.split_once(' ').expect("a method and a path");
    node.client().call(method, path, headers, body.as_bytes()).expect("an answer")
}

#[test]
fn a_part_that_would_have_no_effect_is_refused_on_every_node() {
    let group = Group::start("ignored", 2, &["-changes-size", "32MB"]);
    group.node(0).execute(r#"["CREATE TABLE t(x)", "CREATE VIEW v AS SELECT 1"]"#);
    let leader = group.leader();
    for (target, body, status, text) in [
        ("DELETE /remove", r#"{"id":"n-2"}"#, 404, "\"n-2\" is no member"),
        ("DELETE /remove?force", r#"{"id":""}"#, 404, "is no member"),
        ("DELETE /remove?forse", r#"{"id":"n2"}"#, 400, "forse"),
        ("POST /leader", r#"{"id":"nobody"}"#, 500, "node not found"),
        ("POST /leader", r#"{"node":"n2"}"#, 400, "unknown member \"node\""),
        ("POST /leader", "id=n2", 400, "invalid JSON"),
        ("POST /leader?id=n2", "", 400, "no URL parameter \"id\""),
        ("GET /db/backup?tables=t", "", 400, "tables needs fmt=sql"),
        ("GET /db/backup?vacuum&tables=t", "", 400, "tables needs fmt=sql"),
        ("GET /db/backup?fmt=sql&tables=t,u", "", 500, "no such table: \"u\""),
        ("GET /db/backup?fmt=sql&tables=t&tables=u&noleader", "", 500, "no such table"),
        ("GET /db/backup?fmt=csv", "", 400, "fmt must be"),
        ("GET /db/backup?since=5", "", 400, "no URL parameter \"since\""),
        ("GET /db/backup?fmt=sql", r#"{"tables":["t"]}"#, 400, "takes no body"),
        ("GET /db/changes?tables=t,u", "", 400, "no such table: \"u\""),
        ("GET /db/changes?tables=v", "", 400, "no such table"),
        ("GET /db/changes?tables=t&q=SELECT+1", "", 400, "no URL parameter \"tables\""),
        ("GET /db/changes?interval=1s", "", 400, "no URL parameter \"interval\""),
        ("GET /db/changes?rows=id", "", 400, "rows must be ids"),
        ("GET /db/query", r#"["SELECT 1"]"#, 400, "takes no body"),
        ("POST /edges/retry", r#"{"name":"till"}"#, 400, "takes no body"),
        ("POST /snapshot", r#"{"trailing_logs":5}"#, 400, "takes no body"),
        ("POST /snapshot?trailing_logs=-1", "", 400, "negative"),
        ("POST /verify?tables=t", "", 400, "no URL parameter"),
        ("GET /nodes?ver=3", "", 400, "ver must be"),
        ("GET /readyz?noleader&alarms", "", 400, "different checks"),
    ] {
        for at in 0..2 {
            let reply = call(group.node(at), target, &[], body);
            let found = reply.text();
            assert!(reply.status == status && found.contains(text), "{target}: {found:.300}");
        }
    }
    assert_eq!(group.leader(), leader);
    group.wait_voters(2);
    let lenient = [("X-Ferrolite-Lenient", "1")];
    let warned = call(group.node(0), "GET /db/backup?fmt=csv", &lenient, "");
    assert!(warned.status == 200 && warned.header("x-ferrolite-warning").is_some());
    assert_eq!(call(group.node(0), "GET /db/backup?tables=t", &lenient, "").status, 400);
    assert_eq!(call(group.node(0), "POST /reap?pretty&timeout=5s", &[], "{}").status, 200);
}

#[test]
fn a_successor_is_read_from_any_content_type_and_a_member_is_removed_once() {
    let group = Group::start("successor", 3, &[]);
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    for _ in 0..3 {
        let next = (group.leader() + 2) % 3;
        let body = format!(r#"{{"id":"n{}"}}"#, next + 1);
        assert_eq!(call(group.node(0), "POST /leader?wait", &form, &body).status, 200);
        assert_eq!(group.leader(), next);
    }
    let removes = |id: String| {
        let address = format!("127.0.0.1:{}", group.node(group.leader()).port());
        let words = ["shell", &address, &format!(".remove {id}")];
        let output = Command::new(program()).env_clear().args(words).output().expect("it runs");
        let is_refused = String::from_utf8_lossy(&output.stderr).contains("is not a member");
        assert_eq!(output.status.success(), !is_refused, "{output:?}");
        !is_refused
    };
    let id = format!("n{}", group.follower() + 1);
    assert_eq!(["n-2".to_owned(), id.clone(), id].map(removes), [false, true, false]);
}

#[test]
fn the_changes_of_a_table_can_be_followed_as_soon_as_it_exists_and_after_it_is_dropped() {
    let group = Group::start("followed", 2, &["-changes-size", "32MB"]);
    let (leader, follower) = (group.node(group.leader()), group.node(group.follower()));
    wait_for_list(leader);
    wait_for_list(follower);
    for number in 0..10 {
        leader.execute(&format!(r#"["CREATE TABLE t{number}(x)"]"#));
        Listener::connect(follower, &format!("/db/changes?tables=T{number}")).expect("it exists");
    }
    let since = applied(leader);
    leader.execute(r#"["INSERT INTO t0 VALUES(1)", "DROP TABLE t0", "DROP TABLE t1"]"#);
    let follow = |tables| Listener::connect(leader, &format!("/db/changes?since={since}&{tables}"));
    let (_, change) = follow("tables=t0,t1").expect("they have changes").next().expect("a change");
    assert_eq!(change["after"]["x"], 1);
    assert_eq!(follow("tables=t0,t").err().map(|it| it.0), Some(400));
    let header = format!("Last-Event-ID: {}\r\n", applied(leader));
    let again = Listener::open(leader.port(), "/db/changes?tables=t0", &header);
    assert!(again.expect("it answers").is_ok());
}
