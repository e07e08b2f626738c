//! A leader that hangs while its connections stay open. This is the hardest failure to detect,
//! because no connection reports an error.

use crate::support::group::{Group, LIMIT, local_rows};
use crate::support::poll;
use serde_json::json;

/// A process that is stopped (SIGSTOP) until this value is dropped.
pub struct Frozen<'a>(&'a crate::support::Node);

impl<'a> Frozen<'a> {
    pub fn new(node: &'a crate::support::Node) -> Frozen<'a> {
        node.signal(libc::SIGSTOP);
        Frozen(node)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.0.signal(libc::SIGCONT);
    }
}

#[test]
fn requests_sent_to_a_frozen_leader_run_once_on_the_next_leader() {
    let group = Group::for_failover("cluster-frozen", 3, &[]);
    group.node(0).execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, x)"]"#);
    let leader = group.leader();
    let other = group.follower();
    // Now the connection between the two nodes exists.
    group.node(other).execute(r#"["INSERT INTO t(x) VALUES('before')"]"#);
    let frozen = Frozen::new(group.node(leader));
    // The followers do not know of the failure yet, so both requests go to the old leader. They
    // must not wait for their timeouts.
    let answers: Vec<_> = std::thread::scope(|scope| {
        let write = scope.spawn(|| {
            let client = group.node(other).client();
            client
                .with_timeout(LIMIT)
                .post("/db/execute?timeout=1h", r#"["INSERT INTO t(x) VALUES('during')"]"#)
        });
        let read = scope.spawn(|| {
            let client = group.node(other).client();
            client.with_timeout(LIMIT).post(
                "/db/query?level=linearizable&timeout=1h",
                r#"["SELECT x FROM t WHERE id = 1"]"#,
            )
        });
        [write, read]
            .into_iter()
            .map(|thread| thread.join().expect("no panic").expect("an answer"))
            .collect()
    });
    assert_eq!(answers[0].json()["results"][0]["last_insert_id"], 2, "{}", answers[0].text());
    assert_eq!(
        answers[1].json()["results"][0]["values"],
        json!([["before"]]),
        "{}",
        answers[1].text()
    );
    drop(frozen);
    group.assert_equal_copies(&["t"]);
    assert_eq!(local_rows(group.node(leader), "t"), json!([[1, "before"], [2, "during"]]));
}

#[test]
fn reads_that_time_out_free_their_memory() {
    let group = Group::start("cluster-waits", 1, &[]);
    let node = group.node(0);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let ask = |count: usize| {
        let mut client = node.client();
        for _ in 0..count {
            let url = "/db/query?level=none&timeout=1ns&min_index=1000000000000000000";
            let reply = client.post(url, r#"["SELECT 1"]"#).expect("an answer");
            assert!(reply.text().contains("timeout waiting for fsm"), "{}", reply.text());
        }
    };
    ask(2000);
    let before = node.usage().rss_bytes;
    ask(20_000);
    let grown = poll("the memory to be freed", LIMIT, || {
        let grown = node.usage().rss_bytes.saturating_sub(before);
        (grown < 2 << 20).then_some(grown)
    });
    println!("{grown} bytes more");
}
