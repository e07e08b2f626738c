//! Crashes that take commits from SQLite's WAL, which the Raft log still has.
//!
//! Prevents: a read at `level=none` that shows older data than a read before the crash.

use crate::support::fault::{kill_while_squashing, make_deadly};
use crate::support::{Launch, Node, TempDir, poll, repeat};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);
const ROW: &str = "the text of every row";

fn count(node: &Node) -> Option<u64> {
    let reply = node.client().post("/db/query?level=none", r#"["SELECT count(*) FROM t"]"#);
    let answer = reply.ok().filter(|it| it.status == 200)?.json();
    // The table itself may be lost.
    answer["error"].is_null().then(|| answer["results"][0]["values"][0][0].as_u64().unwrap_or(0))
}

/// A read replica in `n2` that was killed in the middle of a squash, and whose leader is gone.
/// Returns how it is started, and how many rows it has shown.
fn killed_in_a_squash(dir: &TempDir, truncates_wal: bool) -> (Launch, u64) {
    let mut leader = Node::start(&dir.path().join("n1"), &[]);
    leader.execute(r#"["CREATE TABLE t(x)"]"#);
    let join = format!("-join=127.0.0.1:{}", leader.launch().raft_port);
    let launch = Launch::new(&dir.path().join("n2"), &["-node-id=n2", "-raft-non-voter", &join]);
    let doomed = launch.clone().env("DEADLY_TRUNCATE", if truncates_wal { "1" } else { "0" });
    let (mut replica, mut seen) = (kill_while_squashing(doomed).start(), 0);
    repeat("the replica to be killed", LIMIT, || {
        leader.execute(&format!(r#"["INSERT INTO t VALUES('{ROW}')"]"#));
        seen = seen.max(count(&replica).unwrap_or(0));
        replica.try_exit()
    });
    leader.kill9();
    assert!(seen > 0);
    (launch, seen)
}

fn assert_replays(launch: &Launch, seen: u64) {
    let replica = launch.spawn();
    let first = poll("a read", LIMIT, || count(&replica));
    assert!(first >= seen, "{first} rows after {seen}");
    replica.wait_for_log("applying the entries after");
}

#[test]
fn reads_do_not_go_back_after_a_kill_in_the_middle_of_a_squash() {
    let dir = TempDir::new("squash");
    let (launch, seen) = killed_in_a_squash(&dir, false);
    assert_replays(&launch, seen);
}

#[test]
fn reads_do_not_go_back_after_further_kills_during_the_replay() {
    let dir = TempDir::new("squash-replay");
    // A replay may write the very frames that the squash has torn. That would make all later ones
    // valid again, and leave nothing to replay.
    let (launch, seen) = killed_in_a_squash(&dir, true);
    // More often than an entry may crash a node before it is held back.
    for kills in 0..8 {
        let mut replica = make_deadly(launch.clone(), ROW).spawn();
        poll("a kill during the replay", LIMIT, || {
            assert_eq!(count(&replica), None, "{seen} rows were shown before {kills} more kills");
            replica.try_exit()
        });
    }
    assert_replays(&launch, seen);
}

#[test]
fn reads_do_not_go_back_if_the_machine_restarts_after_a_kill_in_a_squash() {
    let dir = TempDir::new("squash-reboot");
    let (launch, seen) = killed_in_a_squash(&dir, false);
    // The crash note gets another boot id, and the checksum for it.
    let path = dir.path().join("n2/applying");
    let mut note = std::fs::read(&path).expect("a kill leaves it");
    note[32] ^= 1;
    let checksum = u64::from(crc32c::crc32c(&note[..48]));
    note[48..].copy_from_slice(&checksum.to_le_bytes());
    std::fs::write(&path, note).expect("it can be written");
    assert_replays(&launch, seen);
}

#[test]
fn reads_of_a_single_node_do_not_go_back_after_a_power_cut() {
    let dir = TempDir::new("power-cut");
    let data = dir.path().join("data");
    let launch = Launch::new(&data, &[]);
    let mut node = launch.start();
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    assert_eq!(node.terminate().code, Some(0));
    let mut node = launch.start();
    // It is slow, so that a read arrives while it is applied again.
    node.execute(
        r#"["INSERT INTO t WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g LIMIT 2000000) SELECT max(n) FROM g"]"#,
    );
    assert_eq!(count(&node), Some(1));
    node.kill9();
    // Nothing that was not synced has reached the disk.
    for name in ["db.sqlite-wal", "db.sqlite-shm", "applying"] {
        std::fs::write(data.join(name), "").expect("it can be written");
    }
    let node = launch.spawn();
    assert_eq!(poll("a read", LIMIT, || count(&node)), 1);
}
