//! Large and long transactions: they commit, their client learns it, and memory does not grow.

use crate::support::fault::SmallDisk;
use crate::support::group::{Group, local_rows};
use crate::support::hrana::{
    LIMIT, Server, Socket, Stream, create_table, execute, integer, three_with_extension,
};
use crate::support::tools::{MOUNT, ROOT};
use crate::support::{Launch, Node, TempDir, needs, poll};
use serde_json::json;

const MIB: u64 = 1 << 20;

/// Rows of 4 KB, one for each page.
fn fill(table: &str, rows: u64) -> String {
    format!(
        "INSERT INTO {table}(v) WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c \
         WHERE n < {rows}) SELECT printf('%.*c', 4000, 'x') FROM c"
    )
}

fn with_table(node: &Node, rows: u64) {
    let mut stream = Stream::of(node);
    stream.run("CREATE TABLE big(id INTEGER PRIMARY KEY, n DEFAULT 0, v)");
    stream.run(&fill("big", rows));
}

/// Keeps the streams from expiring, however long their statements take together.
fn run_on_each(streams: &mut [Stream], sql: &str) {
    std::thread::scope(|scope| {
        for stream in streams {
            scope.spawn(|| stream.run(sql));
        }
    });
}

#[test]
fn large_transactions_and_many_savepoints_stay_within_the_budget() {
    let server = Server::start(&[]);
    let node = &server.node;
    with_table(node, 1280);
    let before = node.usage();
    let assert_is_small = |what: &str| {
        let now = node.usage();
        let growth = now.peak_rss_bytes.saturating_sub(before.peak_rss_bytes);
        println!("{what}: {} MiB more, at the most {} MiB", growth / MIB, now.peak_rss_bytes / MIB);
        assert!(growth < 64 * MIB, "{what}: {growth} bytes more");
    };

    let mut streams: Vec<_> = (0..4).map(|_| Stream::of(node)).collect();
    run_on_each(&mut streams, "BEGIN CONCURRENT");
    run_on_each(&mut streams, &fill("big", 49 * 256));
    assert_is_small("four transactions of 49 MiB");
    streams.iter_mut().for_each(|stream| drop(stream.attempt(json!([{"type": "close"}]))));

    // The commit repeats all the updates, which takes over a minute on a busy machine.
    let mut stream = Stream::of(node).with_timeout(5 * LIMIT);
    stream.run("BEGIN");
    for number in 1..=100 {
        stream.run(&format!("SAVEPOINT s{number}"));
        stream.run("UPDATE big SET n = n + 1");
    }
    stream.run("ROLLBACK TO s4");
    assert_eq!(integer(&stream.run("SELECT sum(n) FROM big")), 3 * 1280);
    stream.run("COMMIT");
    assert_is_small("100 savepoints on 5 MB");
    assert_eq!(node.number("SELECT sum(n) FROM big"), 3 * 1280);
}

#[test]
fn commits_whose_statements_exceed_the_budget_together_all_succeed() {
    let server = Server::start(&["-memory-budget=64MB"]);
    server.node.execute(r#"["CREATE TABLE k(id TEXT PRIMARY KEY, v) WITHOUT ROWID"]"#);
    let value = json!({"type": "text", "value": "x".repeat(400_000)});
    std::thread::scope(|scope| {
        for client in 0..4 {
            let (node, value) = (&server.node, &value);
            scope.spawn(move || {
                let mut stream = Stream::of(node);
                stream.run("BEGIN CONCURRENT");
                for row in 0..5 {
                    let sql = format!("INSERT INTO k VALUES('{client} {row}', length(?))");
                    stream
                        .send(json!([{"type": "execute", "stmt": {"sql": sql, "args": [value]}}]));
                }
                stream.run("COMMIT");
            });
        }
    });
    assert_eq!(server.node.number("SELECT sum(v) FROM k"), 20 * 400_000);
}

#[test]
fn no_node_gets_a_commit_that_exceeds_the_memory_of_its_machine() {
    needs!(ROOT);
    // The large entry must stay in the log until the edge replica has asked for it.
    let group = Group::start("small-machine", 1, &["-memory-budget=1GB", "-raft-snap-wal-size=0"]);
    create_table(group.node(0));
    let meminfo = group.data(0).with_file_name("meminfo");
    std::fs::write(&meminfo, "MemTotal: 90112 kB\n").unwrap();
    let load = |node: &Node| {
        let mut stream = Stream::of(node);
        stream.run("BEGIN");
        for _ in 0..25 {
            let sql = "INSERT INTO t SELECT count(*) + length(?) FROM t";
            let args = [json!({"type": "text", "value": "x".repeat(MIB as usize)})];
            stream.send(json!([{"type": "execute", "stmt": {"sql": sql, "args": args}}]));
        }
        stream
    };

    let follow = format!("-follow=http://127.0.0.1:{}", group.node(0).port());
    let edge = Launch::new(&group.data(2), &[&follow]).seeing(&meminfo, "/proc/meminfo").start();
    load(group.node(0)).run("COMMIT");
    edge.wait_for_log("too large for this node's memory");
    poll("the rows", LIMIT, || {
        (local_rows(&edge, "t") == local_rows(group.node(0), "t")).then_some(())
    });

    let join = format!("-join={}", group.raft_address(0));
    let _member =
        group.launch(1, &[&join, "-raft-non-voter"]).seeing(&meminfo, "/proc/meminfo").start();
    let error = poll("the leader to know the new member", LIMIT, || {
        load(group.node(0)).send(json!([execute("COMMIT")]))[0].get("error").cloned()
    });
    assert_eq!(error["code"], "SQLITE_FULL");
    let limit = "the limit of 24 MiB that the memory of node n2 allows (split it";
    assert!(error["message"].as_str().unwrap().contains(limit), "{error}");
}

#[test]
fn a_small_leader_keeps_its_limit_and_validates_a_larger_commit_with_one_copy() {
    let mut group =
        Group::start("large-commit", 1, &["-memory-budget=64MB", "-write-lock-idle=1s"]);
    group.add(&["-memory-budget=1GB", "-write-lock-idle=1s", "-raft-non-voter"]);
    let [small, large] = [0, 1].map(|at| group.node(at));
    create_table(large);
    let value = json!({"type": "text", "value": "x".repeat(MIB as usize)});
    let load = |node: &Node| {
        let mut stream = Stream::of(node);
        stream.run("BEGIN");
        for row in 0..24 {
            for sql in [&format!("INSERT INTO t VALUES({row} + length(?))"), "SELECT length(?)"] {
                stream.send(json!([{"type": "execute", "stmt": {"sql": sql, "args": [value]}}]));
            }
        }
        stream
    };

    let mut stream = load(large);
    Stream::of(small).run("CREATE TABLE in_between(a)");
    let before = small.usage().peak_rss_bytes;
    stream.run("COMMIT");
    let growth = small.usage().peak_rss_bytes.saturating_sub(before);
    assert!(growth < 68 * MIB, "a commit of 48 MiB took {growth} bytes");
    assert_eq!(small.number("SELECT count(*) FROM t"), 24);
    group.assert_equal_copies(&["t"]);

    let error = load(small).error("COMMIT");
    assert_eq!(error["code"], "SQLITE_FULL");
    let end = "rolled back: it is over the limit of 12 MiB of SQL and parameters (split it into \
               smaller transactions, or raise -memory-budget)";
    assert!(error["message"].as_str().unwrap().ends_with(end), "{error}");
}

#[test]
fn open_transactions_take_no_descriptors() {
    let server = Server::start(&[]);
    let mut socket = Socket::open(server.node.port());
    let before = server.node.usage().fds;
    for stream in 1..=100 {
        socket.ask(stream, json!({"type": "open_stream"}));
        socket.ask(stream, execute("BEGIN"));
        assert_eq!(integer(&socket.ask(stream, execute("SELECT count(*) FROM t"))), 0);
    }
    let now = server.node.usage().fds;
    assert!(now < before + 30, "{before} before, {now} now");
}

#[test]
fn a_transaction_that_fills_the_disk_fails_and_the_node_goes_on() {
    needs!(MOUNT);
    let disk = SmallDisk::mount("migration-disk", 160 * MIB);
    let node = Node::start(&disk.path().join("data"), &[]);
    create_table(&node);
    with_table(&node, 1);
    let mut stream = Stream::of(&node);
    stream.run("BEGIN");
    let error = stream.error(&fill("big", 100_000));
    assert_eq!(error["code"], "SQLITE_FULL");
    assert!(error["message"].as_str().unwrap().contains("-disk-min-free"), "{error}");
    stream.run("ROLLBACK");
    // The node learns of the freed space at its next look at the disk.
    poll("a disk that is not low", LIMIT, || {
        let result = stream.send(json!([execute(&fill("big", 1))]))[0].take();
        let is_low = result.to_string().contains("only reads and deletes");
        assert!(is_low || result["type"] == "ok", "{result}");
        (!is_low).then_some(())
    });
    assert_eq!(node.number("SELECT count(*) FROM big"), 2);
}

#[test]
fn a_slow_rebuild_keeps_the_write_lock_and_outlasts_the_timeout_of_the_nodes_that_forward_it() {
    let dir = TempDir::new("migration-slow");
    let group = three_with_extension(&dir, &["-write-lock-wait=6s", "-write-lock-idle=10s"]);
    let (leader, holder) = (group.leader(), group.follower());
    let [leader, holder, other] = [leader, holder, 3 - leader - holder].map(|at| group.node(at));
    let mut stream = Stream::over(&[holder.port(), other.port()]);
    stream.run("INSERT INTO t VALUES('first')");
    stream.send(json!(["BEGIN IMMEDIATE", "SELECT count(*) FROM t"].map(execute)));
    let rebuild = [
        "CREATE TABLE new(a)",
        "INSERT INTO new SELECT a FROM t",
        "DROP TABLE t",
        "ALTER TABLE new RENAME TO t",
        "INSERT INTO t VALUES(pause(8500))",
        "COMMIT",
    ];
    let body = json!({"baton": stream.baton, "requests": rebuild.map(execute)});
    std::thread::scope(|scope| {
        // If it came first, the rebuild would copy one more row, and conflict.
        scope.spawn(|| Stream::of(leader).run("INSERT INTO t VALUES('second')"));
        let reply = stream.post("/v3/pipeline?timeout=8s", &body);
        assert_eq!(reply.status, 200, "{}", reply.text());
        assert_eq!(reply.json()["results"][5]["type"], "ok", "{}", reply.text());
    });
    assert_eq!(leader.number("SELECT rowid FROM t WHERE a = 'second'"), 3);
}
