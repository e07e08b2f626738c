//! Whatever holds up writes can be seen, cancelled and timed out.

use crate::support::group::{Group, PATIENT};
use crate::support::hrana::{LIMIT, Stream, create_table, execute};
use crate::support::{Node, poll};
use serde_json::json;

/// It is endless once the tree has a cycle.
const CLIMB: &str = "SELECT count(*) FROM ancestors";
const INSERT: &str = "INSERT INTO t VALUES(NULL)";

/// Runs each kind of work that holds up writes. `meanwhile` gets its state in `/db/activity`.
fn block_writes(flags: &[&str], error: &str, meanwhile: impl Fn(&Node, &str)) {
    let flags = [flags, &["-write-steps-max=0", "-write-lock-idle=1s"], &PATIENT].concat();
    let group = Group::start("blockers", 2, &flags);
    let (leader, follower) = (group.node(group.leader()), group.node(group.follower()));
    create_table(follower);
    let write = |sql: &str| drop(Stream::of(leader).run(sql));
    write("CREATE TABLE tree AS SELECT 1 AS id, NULL AS up");
    write(
        "CREATE VIEW ancestors AS WITH RECURSIVE r(i) AS \
         (SELECT 1 UNION ALL SELECT up FROM tree, r WHERE id = i) SELECT i FROM r",
    );
    write("CREATE VIEW roots AS SELECT i, 'root' AS a FROM ancestors WHERE i IS NULL");
    write("CREATE VIRTUAL TABLE words USING fts5(a, content = roots, content_rowid = i)");
    let short = "INSERT INTO t SELECT max(NULL) FROM (SELECT i FROM ancestors LIMIT 20000);";
    let many = format!("BEGIN; {} COMMIT", short.repeat(20_000));
    for (before, sql, state) in [
        (&["BEGIN IMMEDIATE", CLIMB, INSERT][..], "COMMIT", "validating"),
        (&["BEGIN", CLIMB], INSERT, "holding write lock"),
        (&["BEGIN IMMEDIATE"], CLIMB, "holding write lock"),
        (&[], "INSERT INTO words(words) VALUES('rebuild')", "applying"),
        (&[], "INSERT INTO t SELECT a FROM words", "applying"),
        (&[], &many, "applying"),
    ] {
        let mut stream = Stream::of(follower);
        before.iter().for_each(|sql| drop(stream.run(sql)));
        write("UPDATE tree SET up = 1");
        let results = std::thread::scope(|scope| {
            let requests = json!([{"type": "sequence", "sql": sql}, execute("ROLLBACK")]);
            let blocker = scope.spawn(|| stream.send(requests));
            meanwhile(leader, state);
            blocker.join().expect("the node answers")
        });
        assert!(results[0].to_string().contains(error), "{sql:.60}: {results}");
        write("UPDATE tree SET up = NULL");
        group.assert_equal_copies(&["t", "tree"]);
        assert_eq!(leader.number("SELECT count(*) FROM t"), 0);
    }
}

#[test]
fn whatever_holds_up_writes_is_listed_once_and_can_be_cancelled() {
    block_writes(&[], "was cancelled", |node, state| {
        let id = poll(state, LIMIT, || {
            let list = node.client().get("/db/activity").ok()?.json();
            let [row] = &list["activity"].as_array()?[..] else { return None };
            let is_it = row["state"] == state && row["cancellable"] == true;
            row["id"].as_str().filter(|_| is_it).map(str::to_owned)
        });
        poll("the cancellation", LIMIT, || {
            let reply = node.client().call("DELETE", &format!("/db/activity/{id}"), &[], b"");
            (reply.ok()?.status == 200).then_some(())
        });
        let row = &node.client().get("/db/activity").expect("an answer").json()["activity"][0];
        assert!(row["state"] != "applying" || row["cancellable"] == false, "{row}");
    });
}

#[test]
fn whatever_holds_up_writes_times_out() {
    block_writes(&["-db-write-timeout=1s"], "-db-write-timeout", |_, _| {});
}
