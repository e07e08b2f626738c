//! Writes, loads and snapshots that need more than a disk has. Prevents: a node that only a larger
//! disk can help; a refused write that some replica has applied; a transfer without end.

use crate::support::fault::SmallDisk;
use crate::support::group::{Group, LIMIT, applied, local_rows, status, verify_equal_among};
use crate::support::http::Reply;
use crate::support::space::{DISK_BYTES, FLAG, accepts, free_bytes, take, take_the_rest};
use crate::support::tools::MOUNT;
use crate::support::{Launch, Node, TempDir, needs, poll};
use serde_json::json;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

pub(super) const SMALL: &str = r#"["INSERT INTO t(kind, body) VALUES(1, 'small')"]"#;
/// Stands for the table where replicas are compared.
pub(super) const ROWS: &str = "(SELECT count(*), sum(id), sum(kind), sum(length(body)) FROM t)";
pub(super) const SCHEMA: &str = r#"["CREATE TABLE t(id INTEGER PRIMARY KEY, kind, body)"]"#;

/// Two rows fill a page.
pub(super) fn insert(mib: u64) -> String {
    format!(
        "INSERT INTO t(kind, body) WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s \
         LIMIT {}) SELECT i % 2, zeroblob(2000) FROM s",
        mib * 512
    )
}

pub(super) fn post(node: &Node, path: &str, sql: &[&str]) -> Reply {
    let mut client = node.client().with_timeout(LIMIT);
    client.post(path, &json!(sql).to_string()).expect("the node answers")
}

/// As `Node::number`. A leader whose disk has run low hands over, and refuses the read meanwhile.
pub(super) fn number(node: &Node, sql: &str) -> i64 {
    let errors = ["not leader", "leader not found", "leadership lost"];
    let has_leader = |reply: &Reply| !errors.iter().any(|error| reply.text().contains(error));
    let read = || Some(post(node, "/db/query?level=strong", &[sql])).filter(has_leader);
    let body = poll("a leader", LIMIT, read).json();
    body["results"][0]["values"][0][0].as_i64().unwrap_or_else(|| panic!("{sql}: {body}"))
}

/// While a large write runs and just after it, the disk may count as low. No write begins then.
fn admitted(mut send: impl FnMut() -> Reply) -> Reply {
    let is_admitted = |reply: &Reply| !reply.text().contains("only reads and deletes");
    poll("a disk that is not low", LIMIT, || Some(send()).filter(is_admitted))
}

pub(super) fn write(node: &Node, sql: &str) {
    assert_written(sql, &post(node, "/db/execute", &[sql]));
}

pub(super) fn write_when_admitted(node: &Node, sql: &str) {
    assert_written(sql, &admitted(|| post(node, "/db/execute", &[sql])));
}

fn assert_written(sql: &str, reply: &Reply) {
    assert!(reply.status == 200 && !reply.text().contains("error"), "{sql}: {}", reply.text());
}

pub(super) fn fill(node: &Node, mib: u64) {
    node.execute(SCHEMA);
    (0..mib / 5).for_each(|_| write_when_admitted(node, &insert(5)));
}

fn assert_refused(reply: &Reply) {
    assert!(reply.status == 507 && reply.text().contains("bytes"), "{}", reply.text());
}

/// Voters with these disks, of which 0 is a large one.
pub(super) fn cluster(name: &str, sizes: &[u64], flags: &[&str]) -> (Vec<SmallDisk>, Group) {
    let mut group = Group::plan(name);
    let small = sizes.iter().enumerate().filter(|(_, bytes)| **bytes > 0);
    let disks = small.map(|(at, bytes)| SmallDisk::mount_at(&group.data(at), *bytes)).collect();
    for _ in sizes {
        group.add(&[&[FLAG], flags].concat());
    }
    group.wait_voters(sizes.len());
    (disks, group)
}

/// Leaves so much free, as if the `-wal` file were empty.
pub(super) fn leave(disk: &Path, bytes: u64) {
    let wal = disk.join("db.sqlite-wal").metadata().map_or(0, |file| file.len());
    take(disk, (free_bytes(disk) + wal).saturating_sub(bytes));
}

fn wait_for_reports(leader: &Node) {
    let count = || status(leader, "disk.room_of_voters").as_object().map(|it| it.len());
    poll("the rooms of both followers", LIMIT, || (count() == Some(2)).then_some(()));
}

pub(super) fn edge(dir: &Path, source: &Node) -> Node {
    Node::start(dir, &[FLAG, &format!("-follow=http://127.0.0.1:{}", source.port())])
}

pub(super) fn wait_equal(node: &Node, other: &Node) {
    let expected = local_rows(other, ROWS);
    poll("equal rows", LIMIT, || (local_rows(node, ROWS) == expected).then_some(()));
}

#[test]
fn writes_that_are_too_large_fail_and_change_nothing() {
    needs!(MOUNT);
    let (disks, mut group) = cluster("room-single", &[DISK_BYTES], &[]);
    let node = group.node(0);
    fill(node, 50);
    node.execute(r#"["CREATE VIRTUAL TABLE words USING fts5(text)"]"#);
    let edge = edge(&group.data(7), node);
    leave(disks[0].path(), 48 << 20);
    let post = |node: &Node, path: &str, sql: &[&str]| admitted(|| post(node, path, sql));
    let before = local_rows(node, ROWS);
    for sql in [
        &insert(60),
        "DELETE FROM t WHERE kind = 0",
        "UPDATE t SET kind = kind + 2",
        "CREATE INDEX by_body ON t(body)",
        "CREATE TABLE twin AS SELECT * FROM t",
        "INSERT INTO words SELECT printf('%.2000c', '.') FROM t",
        "VACUUM",
    ] {
        assert_refused(&post(node, "/db/execute", &[sql]));
        assert_eq!(local_rows(node, ROWS), before, "{sql}");
    }
    assert_eq!(
        node.number("SELECT count(*) FROM sqlite_schema WHERE name IN ('by_body', 'twin')"),
        0
    );
    poll("a small write", LIMIT, || accepts(node, SMALL).then_some(()));
    write(node, "DELETE FROM t WHERE kind = 0 AND id < 3000");

    let parts = ["CREATE TABLE first(x)", &insert(60), "CREATE TABLE last(x)"];
    assert_refused(&post(node, "/db/execute", &parts));
    // Of independent statements, what is committed stays, and what follows does not run.
    let results = &post(node, "/db/execute?keep_going", &parts).json()["results"];
    assert!(results[0]["error"].is_null() && results[2]["error"].is_string(), "{results}");
    assert!(results[1]["error"].as_str().is_some_and(|it| it.contains("no room")), "{results}");

    let reply =
        post(node, "/db/execute?queue&wait&keep_going", &["CREATE TABLE queued(x)", &insert(60)]);
    assert!(reply.status == 507 && reply.text().contains("committed before"), "{}", reply.text());
    assert_eq!(node.number("SELECT count(*) FROM queued"), 0);
    assert_eq!(post(node, "/db/execute?queue", &[&insert(60)]).status, 200);
    let after = post(node, "/db/execute?queue&wait", &["INSERT INTO t(kind) VALUES(7)"]);
    assert_eq!((after.status, node.number("SELECT count(*) FROM t WHERE kind = 7")), (200, 1));
    node.wait_raised("queue_dropped");

    // The key is not used up.
    let keyed = |node: &Node| {
        let body = json!([insert(60)]).to_string();
        let mut client = node.client().with_timeout(LIMIT);
        let headers = [("Idempotency-Key", "k"), ("Content-Type", "application/json")];
        admitted(|| {
            client.call("POST", "/db/execute", &headers, body.as_bytes()).expect("an answer")
        })
    };
    assert_refused(&keyed(node));
    wait_equal(&edge, node);
    group.kill(0);
    group.restart(0);
    let node = group.node(0);
    disks[0].resize(1 << 30);
    let rows = node.number("SELECT count(*) FROM t");
    assert_eq!((keyed(node).status, keyed(node).status), (200, 200));
    assert_eq!(node.number("SELECT count(*) FROM t"), rows + 60 * 512);
    wait_equal(&edge, node);
    assert_eq!(edge.has_alarm("quarantine"), Some(false));
}

#[test]
fn a_single_node_refuses_even_a_small_write_that_it_has_no_room_for() {
    needs!(MOUNT);
    let (disks, group) = cluster("room-small", &[DISK_BYTES], &[]);
    let node = group.node(0);
    fill(node, 20);
    let disk = disks[0].path();
    poll("a refused delete", LIMIT, || {
        leave(disk, 6 << 20);
        // Until the node has truncated this file, each delete fits into it, and uses up the rows.
        disk.join("db.sqlite-wal").metadata().ok().filter(|file| file.len() < 1 << 20)?;
        let before = local_rows(node, ROWS);
        let reply = post(
            node,
            "/db/execute",
            &["DELETE FROM t WHERE id IN (SELECT id FROM t WHERE kind = 0 LIMIT 1500)"],
        );
        (reply.status == 507).then(|| assert_eq!(local_rows(node, ROWS), before))
    });
    write(node, "DELETE FROM t WHERE id = 1");
}

#[test]
fn a_committed_write_gets_its_result_again_while_others_are_refused() {
    needs!(MOUNT);
    let (disks, group) = cluster("room-repeat", &[DISK_BYTES], &[]);
    let node = group.node(0);
    node.execute(SCHEMA);
    let send = |key| {
        let headers = [("Idempotency-Key", key), ("Content-Type", "application/json")];
        let mut client = node.client().with_timeout(LIMIT);
        let reply = client.call("POST", "/db/execute", &headers, SMALL.as_bytes());
        reply.map(|reply| (reply.status, reply.text().to_string())).expect("an answer")
    };
    let first = send("first");
    poll("a refusal", LIMIT, || {
        leave(disks[0].path(), 28 << 20);
        status(node, "disk.refuses").is_string().then_some(())
    });
    assert_eq!((send("first"), send("second").0), (first.clone(), 507));
    // Now the log has no room for the question either.
    leave(disks[0].path(), 10 << 20);
    assert_eq!((send("first"), send("second").0), (first, 507));
    disks[0].resize(1 << 30);
    poll("the unused key", LIMIT, || (send("second").0 == 200).then_some(()));
    assert_eq!(node.number("SELECT count(*) FROM t"), 2);
}

#[test]
fn a_sort_of_a_read_fails_before_the_disk_is_full() {
    needs!(MOUNT);
    let (disks, group) = cluster("room-sort", &[DISK_BYTES], &[]);
    let node = group.node(0);
    fill(node, 20);
    let sort =
        ["SELECT sum(length(body)) FROM (SELECT body FROM t ORDER BY -id LIMIT -1 OFFSET 1)"];
    let sorts = || !post(node, "/db/query?level=none", &sort).text().contains("disk is full");
    assert!(sorts());
    // That would be enough for the sort, but not for the log too.
    poll("a refused sort", LIMIT, || {
        take(disks[0].path(), free_bytes(disks[0].path()).saturating_sub(26 << 20));
        (!sorts()).then_some(())
    });
    write(node, "DELETE FROM t WHERE id = 1");
}

#[test]
fn growth_is_allocated_before_the_commit() {
    needs!(MOUNT);
    let (disks, mut group) = cluster("room-growth", &[1 << 30], &[]);
    fill(group.node(0), 10);
    let bytes = group.node(0).number("SELECT page_count * 4096 FROM pragma_page_count") as u64;
    let file = disks[0].path().join("db.sqlite").metadata().expect("it is there");
    assert!(file.len() < bytes && file.blocks() * 512 >= bytes, "{file:?} for {bytes}");
    // The last checkpoint needs no space.
    disks[0].resize(64 << 20);
    take_the_rest(disks[0].path());
    group.stop(0);
    assert_eq!(disks[0].path().join("db.sqlite").metadata().expect("it is there").len(), bytes);
}

#[test]
fn a_write_for_which_no_quorum_has_room_is_refused_everywhere() {
    needs!(MOUNT);
    let (_disks, group) = cluster("room-quorum", &[0, DISK_BYTES, DISK_BYTES], &[]);
    fill(group.node(0), 5);
    wait_for_reports(group.node(0));
    let before = local_rows(group.node(0), ROWS);
    for at in [0, 1] {
        assert_refused(&admitted(|| post(group.node(at), "/db/execute", &[&insert(70)])));
    }
    let file = group.data(7);
    let rows = "CREATE TABLE loaded AS SELECT zeroblob(10000000) FROM (VALUES(1), (2), (3))";
    rusqlite::Connection::open(&file).and_then(|it| it.execute_batch(rows)).expect("a database");
    let (headers, bytes) = ([("Content-Type", "application/octet-stream")], std::fs::read(file));
    let (mut client, bytes) = (group.node(0).client().with_timeout(LIMIT), bytes.expect("a file"));
    let load = || client.call("POST", "/db/load", &headers, &bytes).expect("an answer");
    assert_refused(&admitted(load));
    assert_eq!(local_rows(group.node(0), ROWS), before);
    poll("a small write", LIMIT, || accepts(group.node(2), SMALL).then_some(()));
    group.assert_equal_copies(&[ROWS]);
}

#[test]
fn a_leader_without_room_hands_over_and_catches_up_when_it_has_some() {
    needs!(MOUNT);
    let (disks, group) = cluster("room-leader", &[DISK_BYTES, 0, 0], &[]);
    fill(group.node(0), 5);
    wait_for_reports(group.node(0));
    // Not even a snapshot fits.
    write(group.node(1), &insert(115));
    assert_ne!(group.leader(), 0);
    group.node(0).wait_for_alarms("needs at least");
    group.node(1).execute(SMALL);
    let logged = |at| status(group.node(at), "store.raft.last_log_index").as_u64();
    poll("the log to be stored", LIMIT, || (logged(0) == logged(1)).then_some(()));
    // If the other follower leads now, this one may still be applying the large write.
    let is_behind = || applied(group.node(0)) < applied(group.node(1));
    poll("a follower with room to get ahead", LIMIT, || is_behind().then_some(()));
    disks[0].resize(1 << 30);
    group.assert_equal_copies(&[ROWS]);
    group.node(0).wait_cleared("applier_stopped");
    assert!(!group.node(0).log().contains("restarting"));
}

#[test]
fn an_edge_replica_without_room_says_how_much_it_needs() {
    needs!(MOUNT);
    let dir = TempDir::new("room-edge");
    let disk = SmallDisk::mount_at(&dir.path().join("edge"), 64 << 20);
    let source = Node::start(&dir.path().join("source"), &[]);
    fill(&source, 5);
    let edge = edge(disk.path(), &source);
    wait_equal(&edge, &source);
    let before = local_rows(&edge, ROWS);
    // Not even a snapshot fits.
    write(&source, &insert(60));
    edge.wait_for_alarms("needs at least");
    assert_eq!(local_rows(&edge, ROWS), before);
    disk.resize(1 << 30);
    wait_equal(&edge, &source);
    edge.wait_cleared("edge_stopped");
}

#[test]
fn an_edge_replica_without_room_for_any_entry_follows_once_the_data_is_gone() {
    needs!(MOUNT);
    let dir = TempDir::new("room-edge-emptied");
    let disk = SmallDisk::mount_at(&dir.path().join("edge"), 64 << 20);
    let source = Node::start(&dir.path().join("source"), &[]);
    fill(&source, 5);
    let edge = edge(disk.path(), &source);
    wait_equal(&edge, &source);
    write(&source, &insert(60));
    edge.wait_for_alarms("a snapshot cannot be stored");
    // Entries stop at an eighth of `FLAG`.
    leave(disk.path(), 4 << 20);
    write(&source, "DELETE FROM t");
    write(&source, "VACUUM");
    wait_equal(&edge, &source);
    edge.wait_cleared("edge_stopped");
}

#[test]
fn a_scheduled_vacuum_waits_for_room_with_an_alarm() {
    needs!(MOUNT);
    let (disks, mut group) = cluster("room-vacuum", &[DISK_BYTES], &[]);
    fill(group.node(0), 50);
    group.stop(0);
    group.replan(0, &[FLAG, "-auto-vacuum-int=1s"]);
    group.restart(0);
    let node = group.node(0);
    node.wait_raised("vacuum_skipped");
    node.wait_for_alarms("VACUUM needs");
    node.execute(SMALL);
    disks[0].resize(1 << 30);
    node.wait_for_log("database vacuumed");
    node.wait_cleared("vacuum_skipped");
}

#[test]
fn a_vacuum_needs_room_only_for_the_data_on_disks_that_were_full() {
    needs!(MOUNT);
    let (disks, group) = cluster("room-holes", &[DISK_BYTES; 2], &[]);
    let node = group.node(0);
    fill(node, 60);
    wait_equal(group.node(1), node);
    assert_refused(&post(node, "/db/execute", &["VACUUM"]));
    write(node, "DELETE FROM t WHERE rowid <= (SELECT max(rowid) * 3 / 4 FROM t)");
    wait_equal(group.node(1), node);
    disks.iter().for_each(|disk| leave(disk.path(), 16 << 20));
    poll("the VACUUM", LIMIT, || {
        (post(node, "/db/execute", &["VACUUM"]).status == 200).then_some(())
    });
    for member in 0..2 {
        let file_bytes = || group.data(member).join("db.sqlite").metadata().unwrap().len();
        poll("a short file", LIMIT, || (file_bytes() < 20 << 20).then_some(()));
    }
    write(node, &insert(1));
    wait_equal(group.node(1), node);
}

#[test]
fn temporary_files_that_fill_their_own_disk_fail_the_write() {
    needs!(MOUNT);
    let dir = TempDir::new("room-scratch");
    let disk = SmallDisk::mount_at(&dir.path().join("scratch"), 16 << 20);
    let node = Launch::new(&dir.path().join("n1"), &[]).env("SQLITE_TMPDIR", disk.path()).start();
    fill(&node, 25);
    for sql in ["CREATE INDEX by_body ON t(body)", "VACUUM"] {
        assert_refused(&post(&node, "/db/execute", &[sql]));
    }
    node.execute(SMALL);
    drop(node);
    disk.resize(4 << 20);
    let node = Launch::new(&dir.path().join("n1"), &[]).env("SQLITE_TMPDIR", disk.path()).start();
    write(&node, "CREATE INDEX by_body ON t(body)");
    assert!(node.log().contains("SQLITE_TMPDIR is ignored"), "{}", node.log());
}

#[test]
fn a_long_read_is_ended_before_its_wal_fills_the_disk() {
    needs!(MOUNT);
    let (_disks, group) = cluster("room-reader", &[DISK_BYTES], &[]);
    let node = group.node(0);
    fill(node, 5);
    let endless =
        "WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM s) SELECT count(*) FROM t, s";
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| post(node, "/db/query?db_timeout=80s&timeout=80s", &[endless]));
        let update = json!(["UPDATE t SET kind = kind + 1 WHERE id < 1500"]).to_string();
        poll("the read to be ended", LIMIT, || {
            accepts(node, &update);
            reader.is_finished().then_some(())
        });
    });
    node.wait_for_log("the disk needs the space of the -wal file");
    poll("a write", LIMIT, || accepts(node, SMALL).then_some(()));
}

#[test]
fn a_snapshot_replaces_the_database_in_place_only_behind_a_quorum() {
    needs!(MOUNT);
    let (disks, mut group) = cluster("room-snapshot", &[0, 0, 1 << 30], &[]);
    fill(group.node(0), 50);
    group.assert_equal_copies(&[ROWS]);
    group.stop(2);
    disks[0].resize(DISK_BYTES);
    leave(disks[0].path(), 40 << 20);
    let filler = "x".repeat(300_000);
    (0..30).for_each(|_| {
        write(group.node(0), &format!("UPDATE t SET kind = kind + length('{filler}') WHERE id = 1"))
    });
    group.node(0).client().post("/snapshot?trailing_logs=1", "").expect("an answer");

    group.stop(1);
    // Without the second voter, the leader would hold the only database.
    group.spawn(2);
    group.node(2).wait_raised("snapshot_space");
    group.node(2).wait_for_alarms("needs at least");
    assert_eq!(group.node(2).has_alarm("quarantine"), Some(false));
    let file = || disks[0].path().join("db.sqlite").metadata().expect("it is there").ino();
    let old_file = file();

    group.restart(1);
    group.assert_equal_copies(&[ROWS]);
    group.node(2).wait_for_log("replacing this one in place");
    assert_eq!(file(), old_file);
    for alarm in ["quarantine", "snapshot_space", "repaired"] {
        group.node(2).wait_cleared(alarm);
    }
    group.node(2).execute(SMALL);
    group.stop(2);
    group.restart(2);
    group.assert_equal_copies(&[ROWS]);
}

#[test]
fn the_disk_of_the_log_is_watched_too() {
    needs!(MOUNT);
    let mut group = Group::plan("room-log");
    let disk = SmallDisk::mount_at(&group.data(0).join("raft-wal"), 64 << 20);
    group.add(&[FLAG]);
    let node = group.node(0);
    node.execute(SCHEMA);
    let row = format!("INSERT INTO t(body) VALUES('{}')", "x".repeat(900_000));
    assert_refused(&post(node, "/db/execute?transaction", &[row.as_str(); 70]));
    // More than the disk holds, so the log must be dropped in time.
    let long = json!([format!("INSERT INTO t(kind) VALUES(length('{}'))", "x".repeat(1 << 20))]);
    for _ in 0..80 {
        poll("a write", LIMIT, || accepts(node, &long.to_string()).then_some(()));
    }
    poll("the node to see it", LIMIT, || {
        take(disk.path(), free_bytes(disk.path()).saturating_sub(10 << 20));
        status(node, "disk.refuses").is_string().then_some(())
    });
    node.wait_for_alarms("the disk of the Raft log");
    assert_eq!(post(node, "/db/execute", &["INSERT INTO t(kind) VALUES(1)"]).status, 507);
    write(node, "DELETE FROM t WHERE id = 1");
    std::fs::remove_file(disk.path().join("of-another-program")).expect("it is there");
    poll("a write", LIMIT, || accepts(node, SMALL).then_some(()));
    assert!(!node.log().contains("cannot be written"), "{}", node.log());

    group.stop(0);
    let aside = ferrolite_replica::node::set_aside(&group.data(0), "damaged").expect("it is moved");
    let has_segments = |dir: &Path| {
        let mut files = std::fs::read_dir(dir).expect("a directory").flatten();
        files.any(|file| file.path().extension().is_some_and(|it| it == "wal"))
    };
    assert!(has_segments(&aside.join("raft-wal")) && !has_segments(disk.path()));
}

/// Sends `last` behind statements that commit, with and without a key, and checks their results.
/// Gives the results from that of `last` on.
fn results_behind_commits(node: &Node, last: &[&str]) -> [Vec<serde_json::Value>; 2] {
    write_when_admitted(node, "CREATE TABLE IF NOT EXISTS marks(x UNIQUE)");
    let key = format!("key-{}", last.len());
    [&[][..], &[("Idempotency-Key", key.as_str())]].map(|key| {
        write(node, "DELETE FROM marks");
        let first = [
            "BEGIN",
            "INSERT INTO marks VALUES(1)",
            "COMMIT",
            "INSERT INTO marks VALUES(1)",
            // That is too long for a stored outcome.
            "SELECT hex(zeroblob(500000))",
            "INSERT INTO marks VALUES(2) RETURNING x",
        ];
        let body = json!([&first[..], last].concat()).to_string();
        let headers = [key, &[("Content-Type", "application/json")]].concat();
        let mut client = node.client().with_timeout(LIMIT);
        let mut send = || client.call("POST", "/db/request?keep_going", &headers, body.as_bytes());
        let answer = admitted(|| send().expect("an answer")).json();
        let results = answer["results"].as_array().expect("results");
        assert_eq!(results.len(), first.len() + last.len(), "{key:?}");
        assert!(results[3]["error"].as_str().is_some_and(|it| it.contains("UNIQUE")), "{key:?}");
        assert_eq!(results[4]["values"][0][0].as_str().map(str::len), Some(1_000_000), "{key:?}");
        assert_eq!(results[5]["values"], json!([[2]]), "{key:?}");
        results[first.len()..].to_vec()
    })
}

#[test]
fn a_request_that_runs_out_of_room_keeps_its_earlier_results() {
    needs!(MOUNT);
    let (_disks, group) = cluster("room-results", &[68 << 20], &[]);
    let node = group.node(0);
    fill(node, 15);
    for results in results_behind_commits(node, &[&insert(60), "DELETE FROM marks"]) {
        assert!(results[0]["error"].as_str().is_some_and(|it| it.contains("no room")));
        assert!(results[1]["error"].is_string(), "{results:?}");
    }
    // Each fits only into a `-wal` file that the earlier ones have left.
    for results in results_behind_commits(node, &["UPDATE t SET kind = kind + 2"; 4]) {
        assert!(results.iter().all(|it| it["rows_affected"] == 15 * 512), "{results:?}");
    }
}

#[test]
fn a_request_that_times_out_keeps_its_earlier_results() {
    let dir = TempDir::new("room-timeout");
    let node = Node::start(dir.path(), &["-db-write-timeout=1s"]);
    let endless = "INSERT INTO marks WITH RECURSIVE s(i) AS (SELECT 1 UNION ALL SELECT i + 1 \
                   FROM s) SELECT count(*) FROM s";
    for results in results_behind_commits(&node, &[endless]) {
        assert!(results[0]["error"].is_string(), "{results:?}");
    }
}

#[test]
fn concurrent_writes_of_a_medium_size_leave_room_for_a_delete() {
    needs!(MOUNT);
    let (_disks, group) = cluster("room-crowd", &[96 << 20; 3], &[]);
    let node = group.node(0);
    fill(node, 5);
    let statuses: Vec<_> = std::thread::scope(|scope| {
        let send = || post(node, "/db/execute?timeout=80s", &[&insert(4)]).status;
        let clients: Vec<_> = (0..30).map(|_| scope.spawn(send)).collect();
        clients.into_iter().map(|client| client.join().expect("an answer")).collect()
    });
    assert!(statuses.contains(&200) && statuses.contains(&507), "{statuses:?}");
    let delete = r#"["DELETE FROM t WHERE id = 1"]"#;
    poll("a delete", LIMIT, || accepts(node, delete).then_some(()));
    group.assert_equal_copies(&[ROWS]);
}

#[test]
fn a_script_of_medium_transactions_leaves_room_for_a_delete() {
    needs!(MOUNT);
    let (_disks, group) = cluster("room-script", &[96 << 20; 3], &[]);
    let (node, part) = (group.node(0), insert(1));
    node.execute(SCHEMA);
    wait_for_reports(node);
    let reply =
        post(node, "/db/execute?timeout=80s&keep_going", &["BEGIN", &part, "COMMIT"].repeat(100));
    assert!(reply.text().contains("no room"), "{}", reply.text());
    let done = reply.text().split("no room").next().expect("a text").matches("512}").count();
    assert!(done > 10, "{}", reply.text());
    let delete = r#"["DELETE FROM t WHERE id = 1"]"#;
    poll("a delete", LIMIT, || accepts(node, delete).then_some(()));
    assert_eq!((number(node, "SELECT count(*) FROM t") + 1) % 512, 0, "whole transactions");
    group.assert_equal_copies(&[ROWS]);
}

/// Three voters that refuse inserts, with 30 MiB of rows of which a delete frees no page.
pub(super) fn full_cluster(name: &str, flags: &[&str], schema: &[&str]) -> (Vec<SmallDisk>, Group) {
    let (disks, group) = cluster(name, &[1 << 30; 3], flags);
    let node = group.node(0);
    fill(node, 60);
    schema.iter().for_each(|sql| write(node, sql));
    group.assert_equal_copies(&[ROWS]);
    for (at, disk) in disks.iter().enumerate() {
        let used = (1 << 30) - free_bytes(disk.path());
        let wal = || disk.path().join("db.sqlite-wal").metadata().map_or(0, |file| file.len());
        let tight = 48 << 20;
        disk.resize((used + tight).next_multiple_of(1 << 20));
        poll("a truncated -wal file", LIMIT, || {
            // What the node gives back would make the disk ample again.
            take(disk.path(), free_bytes(disk.path()).saturating_sub(tight));
            (wal() <= 4 << 20 && status(group.node(at), "disk.state") == "tight").then_some(())
        });
    }
    poll("a refusal", LIMIT, || {
        disks.iter().for_each(|disk| leave(disk.path(), 28 << 20));
        status(group.node(group.leader()), "disk.refuses").is_string().then_some(())
    });
    (disks, group)
}

#[test]
fn a_new_leader_hears_the_other_disks_before_it_hands_over() {
    needs!(MOUNT);
    let (_disks, mut group) = full_cluster("room-elected", &[], &[]);
    let at = (group.leader() + 1) % 3;
    // It forgets what it has heard in an earlier term.
    group.kill(at);
    group.restart(at);
    let next = group.node(at);
    next.wait_for_alarms("nearly full");
    let transfers = || next.log().matches("nearly full: transferring leadership").count();
    let (before, began) = (transfers(), Instant::now());
    let transfer = format!(r#"{{"id": {}}}"#, status(next, "store.node_id"));
    poll("a leader that knows both followers to be short", LIMIT, || {
        if status(next, "store.raft.state") != "Leader" {
            let _ = next.client().post("/leader?wait=true", &transfer);
        }
        // On a slow machine the reports may come later than that.
        assert!(transfers() == before || began.elapsed() > Duration::from_secs(2), "at once");
        status(next, "disk.refuses").as_str().filter(|it| it.contains(" and node ")).map(drop)
    });
}

/// Deletes every other row of the 0.8 MB with this number.
pub(super) fn scattered_delete(part: u64) -> String {
    format!("DELETE FROM t WHERE kind = 0 AND id BETWEEN {} AND {}", part * 400, part * 400 + 399)
}

#[test]
fn deletes_do_not_fill_the_disks_with_the_change_stream() {
    needs!(MOUNT);
    let (_disks, group) = full_cluster("room-changes", &["-changes-size=256MB"], &[]);
    for part in 0..77 {
        let delete = json!([scattered_delete(part)]).to_string();
        poll("a delete", LIMIT, || accepts(group.node(0), &delete).then_some(()));
    }
    assert_eq!(number(group.node(0), "SELECT count(*) FROM t WHERE kind = 0"), 0);
    group.assert_equal_copies(&[ROWS]);
}

#[test]
fn deletes_are_refused_before_the_backlog_of_a_webhook_stops_the_log() {
    needs!(MOUNT);
    // It never answers.
    let receiver = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let flag = format!("-cdc-config=http://{}/", receiver.local_addr().expect("an address"));
    let (_disks, group) = full_cluster("room-backlog", &[&flag], &[]);
    // A new leader may be comparing the replicas. Until that ends, their -wal files only grow.
    verify_equal_among(&group, 3);
    let mut replies =
        (0..77).map(|part| post(group.node(0), "/db/execute", &[&scattered_delete(part)]));
    let refusal = replies.find(|reply| reply.status == 507).expect("a refusal");
    assert!(refusal.text().contains("webhook"), "{}", refusal.text());
    let read = post(group.node(0), "/db/query?level=strong", &["SELECT count(*) FROM t"]);
    assert!(read.status == 200 && !read.text().contains("error"), "{}", read.text());
    let takes_entries = |at| status(group.node(at), "disk.state") != "full";
    poll("room for the logs", LIMIT, || (0..3).all(takes_entries).then_some(()));
}

#[test]
fn a_backup_on_command_needs_no_room_for_its_base() {
    needs!(MOUNT);
    let dir = TempDir::new("room-backup");
    let (config, store) = (dir.path().join("backup.json"), dir.path().join("store"));
    let settings = json!({"version": 1, "type": "file", "continuous": true, "sub": {"dir": store}});
    std::fs::write(&config, settings.to_string()).expect("it is written");
    let flag = format!("-auto-backup={}", config.display());
    let (disks, mut group) = cluster("room-base", &[2 * DISK_BYTES], &[]);
    group.node(0).execute(SCHEMA);
    // A short node still lends its space, so the base must be larger than what is free.
    let noise = insert(5).replace("zeroblob", "randomblob");
    (0..8).for_each(|_| write_when_admitted(group.node(0), &noise));
    poll("a shortage", LIMIT, || {
        take(disks[0].path(), free_bytes(disks[0].path()).saturating_sub(20 << 20));
        (!accepts(group.node(0), SMALL)).then_some(())
    });
    group.stop(0);
    group.replan(0, &[FLAG, &flag]);
    group.restart(0);
    let mut client = group.node(0).client().with_timeout(LIMIT);
    let reply = client.post("/backups?timeout=1h", "").expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(group.node(0).has_alarm("disk_space"), Some(true));
}

#[test]
fn a_vacuum_on_a_tight_disk_gives_its_space_back() {
    needs!(MOUNT);
    let (disks, group) = cluster("room-shrink", &[DISK_BYTES], &[]);
    let node = group.node(0);
    fill(node, 30);
    write(node, "DELETE FROM t");
    let size = |name: &str| disks[0].path().join(name).metadata().expect("it is there").len();
    poll("a short -wal file", LIMIT, || (size("db.sqlite-wal") <= 4 << 20).then_some(()));
    assert!(size("db.sqlite") > 20 << 20);
    write(node, "VACUUM");
    poll("a small file", LIMIT, || (size("db.sqlite") < 1 << 20).then_some(()));
}

#[test]
fn a_long_request_is_refused_before_it_fills_the_log() {
    needs!(MOUNT);
    let (disks, group) = cluster("room-body", &[0, 48 << 20, 48 << 20], &[]);
    let node = group.node(0);
    node.execute(SCHEMA);
    wait_for_reports(node);
    let row = format!("INSERT INTO t(body) VALUES('{}')", "x".repeat(900_000));
    assert_refused(&post(node, "/db/execute?transaction", &[row.as_str(); 45]));
    node.execute(SMALL);
    // This one fits only into the logs, which must give its space back.
    assert_refused(&post(node, "/db/execute?transaction", &[row.as_str(); 20]));
    poll("a small write", LIMIT, || accepts(node, SMALL).then_some(()));
    // This one needs no more than its place in the logs.
    let delete = format!("DELETE FROM t WHERE body = '{}'", "x".repeat(900_000));
    poll("a long delete", LIMIT, || {
        (post(node, "/db/execute?transaction", &[delete.as_str(); 14]).status == 200).then_some(())
    });
    for disk in &disks {
        poll("the space of the entry", LIMIT, || {
            (free_bytes(disk.path()) > 36 << 20).then_some(())
        });
    }
    poll("a small write", LIMIT, || accepts(node, SMALL).then_some(()));
    group.assert_equal_copies(&[ROWS]);
}
