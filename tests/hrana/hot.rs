//! The locks of hot statements, over real connections. `src/replica/sim/scripts/hot.rs` has the
//! rest.

use crate::support::group::Group;
use crate::support::hrana::{LIMIT, Stream, create_table, execute, integer};
use crate::support::{Node, poll};
use serde_json::{Value, json};
use std::thread;

const NEXT: &str = "UPDATE t SET a = a + 1 RETURNING a";

fn cluster(name: &str, flags: &[&str]) -> Group {
    let group = Group::start(name, 3, flags);
    create_table(group.node(0));
    group.node(0).execute(r#"["INSERT INTO t VALUES(0)"]"#);
    group
}

/// The response, or the error.
fn attempt(stream: &mut Stream, sql: &str) -> Result<Value, Value> {
    let mut result = stream.send(json!([execute(sql)]))[0].take();
    if result["type"] == "ok" { Ok(result["response"].take()) } else { Err(result["error"].take()) }
}

fn begin(node: &Node) -> Stream {
    let mut stream = Stream::of(node);
    stream.run("BEGIN CONCURRENT");
    stream
}

#[test]
fn clients_of_all_nodes_rewrite_one_row_without_losing_an_update_or_starving() {
    let group = cluster("hot-row", &[]);
    let rewrite = |node: &Node| {
        let mut stream = begin(node);
        let n = integer(&stream.run("SELECT a FROM t"));
        attempt(&mut stream, &format!("UPDATE t SET a = {}", n + 1))
            .and_then(|_| attempt(&mut stream, "COMMIT"))
            .inspect_err(|error| assert_eq!(error["code"], "SQLITE_BUSY"))
            .is_ok()
    };
    thread::scope(|scope| {
        for node in (0..6).map(|client| group.node(client % 3)) {
            // tests/outside/drivers/examples/retry.py has so many attempts.
            scope.spawn(move || assert!((0..15).all(|_| (0..40).any(|_| rewrite(node)))));
        }
    });
    assert_eq!(integer(&begin(group.node(1)).run("SELECT a FROM t")), 90);
}

#[test]
fn a_waiter_is_listed_holds_up_no_other_write_and_goes_on_when_the_holder_is_cancelled() {
    let group = cluster("hot-cancel", &["-write-lock-idle=10s"]);
    let node = group.node(group.follower());
    let id_in = |state: &str| {
        let activity = node.client().get("/db/activity").expect("the node answers").json();
        let row = activity["activity"].as_array()?.iter().find(|row| row["state"] == state)?;
        row["id"].as_str().map(str::to_owned)
    };
    // On a slow host the statement may cool before the waiter comes.
    poll("a transaction has waited", LIMIT, || {
        let mut loser = begin(node);
        loser.run(NEXT);
        node.execute(r#"["UPDATE t SET a = a + 10"]"#);
        assert_eq!(loser.error("COMMIT")["code"], "SQLITE_BUSY");
        let mut holder = begin(node);
        let held = integer(&holder.run(NEXT));
        let (has_waited, mut waiter) = thread::scope(|scope| {
            let waiter = scope.spawn(|| {
                let mut waiter = begin(node);
                assert_eq!(integer(&waiter.run(NEXT)), held);
                waiter
            });
            let has_waited = poll("the waiter waits or is done", LIMIT, || {
                let waits = id_in("waiting for statement lock").is_some();
                (waits || waiter.is_finished()).then_some(waits)
            });
            if has_waited {
                node.execute(r#"["CREATE TABLE IF NOT EXISTS other(n)"]"#);
                let path = format!("/db/activity/{}", id_in("idle in transaction").unwrap());
                assert_eq!(node.client().call("DELETE", &path, &[], b"").unwrap().status, 200);
            }
            (has_waited, waiter.join().unwrap())
        });
        holder.run("ROLLBACK");
        waiter.run("COMMIT");
        has_waited.then_some(())
    });
}
