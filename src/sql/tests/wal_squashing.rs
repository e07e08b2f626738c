//! Squashing SQLite's WAL changes no content, for any reader and after any crash.

use crate::rng::Rng;
use crate::tests::{Node, Scratch};
use ferrolite_sqlite::wal::squash::Wal;
use ferrolite_sqlite::{Access, Connection};
use std::path::PathBuf;

const TABLE: &str = "CREATE TABLE t (id INTEGER PRIMARY KEY, v)";
const INSERT: &str = "INSERT INTO t (v) VALUES (1)";
const COUNT: &str = "SELECT count(*) FROM t";

fn wal_path(scratch: &Scratch) -> PathBuf {
    scratch.dir().join("db.sqlite-wal")
}

fn wal_bytes(node: &Node) -> Vec<u8> {
    std::fs::read(wal_path(&node.scratch)).unwrap()
}

fn frames(node: &Node) -> u32 {
    Wal::of(node.writer.connection()).expect("the bundled SQLite has the known format").frames()
}

/// Whether the WAL has become shorter.
fn squash(node: &mut Node) -> bool {
    let before = frames(node);
    node.writer.squash_wal(|| true).unwrap();
    frames(node) < before
}

fn started() -> Node {
    let mut node = Node::new();
    node.execute(&[TABLE]);
    assert!(!squash(&mut node), "what was there at the start may be durable");
    node
}

fn insert(node: &mut Node, rows: i64) {
    (0..rows).for_each(|_| drop(node.execute(&[INSERT])));
}

/// What the next start finds, if the disk has this WAL.
fn after_crash(node: &Node, wal: &[u8]) -> Node {
    let scratch = Scratch::new();
    std::fs::copy(node.scratch.file(), scratch.file()).unwrap();
    std::fs::write(wal_path(&scratch), wal).unwrap();
    let found = Node::in_scratch(scratch);
    assert_eq!(found.writer.connection().query_texts("PRAGMA integrity_check").unwrap(), ["ok"]);
    found
}

fn reader(node: &Node) -> Connection {
    Connection::open(&node.scratch.file(), Access::ReadOnly, None).unwrap()
}

#[test]
fn small_commits_leave_a_small_wal() {
    let mut node = started();
    for _ in 0..2000 {
        insert(&mut node, 1);
        squash(&mut node);
    }
    assert!(wal_bytes(&node).len() < 2_000_000, "16 MB without squashing");
    assert_eq!(after_crash(&node, &wal_bytes(&node)).integer(COUNT), 2000);
}

#[test]
fn the_content_is_that_of_a_database_that_is_never_squashed() {
    let (mut node, mut twin, mut rng) = (started(), started(), Rng::new(1));
    let reader = reader(&node);
    let sum = "SELECT CAST(count(*) + total(length(v)) AS INTEGER) FROM t";
    let mut squashed = 0;
    for step in 0..6000 {
        let sql = match rng.below(2000) {
            0 => "VACUUM".to_owned(),
            1..10 => "DELETE FROM t WHERE id % 3 > 0".to_owned(),
            10..400 => format!("INSERT INTO t (v) VALUES (zeroblob({}))", rng.below(20_000)),
            400..800 => {
                format!("UPDATE t SET v = {step} WHERE id = {}", rng.below(step + 1))
            }
            _ => INSERT.to_owned(),
        };
        assert_eq!(node.execute(&[&sql]), twin.execute(&[&sql]));
        if squash(&mut node) {
            squashed += 1;
            assert_eq!(reader.query_integer(sum), Ok(Some(twin.integer(sum))), "step {step}");
        }
        if frames(&node) > 2000 {
            assert_eq!(after_crash(&node, &wal_bytes(&node)).dump(), twin.dump());
            node.writer.checkpoint().unwrap();
            twin.writer.checkpoint().unwrap();
        }
    }
    assert!(squashed > 20, "{squashed} times");
    assert_eq!(node.dump(), twin.dump());
}

/// The first block of the WAL's index ends with frame 4062.
#[test]
fn squashed_commits_may_begin_and_end_in_any_block_of_the_index() {
    for kept in [4000, 4058, 4060, 4062, 4064] {
        let mut node = started();
        node.execute(&["CREATE TABLE filler AS SELECT zeroblob(15500000)"]);
        while frames(&node) < kept {
            insert(&mut node, 1);
        }
        node.writer.commit_full().unwrap();
        let (reader, rows) = (reader(&node), node.integer(COUNT));
        for round in 1..=3 {
            insert(&mut node, 150);
            assert!(squash(&mut node));
            assert_eq!(reader.query_integer(COUNT), Ok(Some(rows + 150 * round)), "{kept}");
        }
        node.writer.checkpoint().unwrap();
        assert_eq!(after_crash(&node, &[]).integer(COUNT), rows + 450, "{kept}");
    }
}

#[test]
fn a_crash_in_the_middle_leaves_a_commit_from_after_the_last_durable_one() {
    let mut node = started();
    insert(&mut node, 50);
    let durable = node.writer.commit_full().unwrap().index;
    insert(&mut node, 150);
    let before = wal_bytes(&node);
    assert!(squash(&mut node));
    insert(&mut node, 10);
    let (after, mut rng) = (wal_bytes(&node), Rng::new(2));
    let sectors = || before.chunks(512).zip(after.chunks(512));
    let changed: Vec<_> = (0..).zip(sectors()).filter(|(_, (old, new))| old != new).collect();
    let mut counts = std::collections::BTreeSet::new();
    for round in 0..60 {
        // A process that ends has written in order. After a power cut, any sector may be old.
        let cut = changed[rng.index(changed.len())].0;
        let mixed = (0..).zip(sectors()).flat_map(|(sector, (old, new))| match round % 3 {
            0 if sector < cut => new,
            1 if sector >= cut => new,
            2 if rng.below(50) > 0 => new,
            _ => old,
        });
        let found = after_crash(&node, &mixed.copied().collect::<Vec<u8>>());
        let applied = found.writer.applied().id.index;
        assert!(applied >= durable, "round {round}");
        assert_eq!(found.integer(COUNT), applied.0 as i64 - 1, "round {round}");
        counts.insert(applied);
    }
    assert!(counts.contains(&durable) && counts.len() > 3, "{counts:?}");
}

#[test]
fn a_snapshot_that_is_held_prevents_it() {
    let mut node = started();
    insert(&mut node, 100);
    let reader = reader(&node);
    reader.execute("BEGIN").unwrap();
    reader.query_integer("SELECT count(*) FROM sqlite_schema").unwrap();
    insert(&mut node, 100);
    assert!(!squash(&mut node));
    assert_eq!(reader.query_integer(COUNT), Ok(Some(100)));
    reader.execute("COMMIT").unwrap();
    insert(&mut node, 150);
    assert!(squash(&mut node));
    assert_eq!(reader.query_integer(COUNT), Ok(Some(350)));
}

#[test]
fn frames_that_a_checkpoint_has_reached_stay() {
    let mut node = started();
    insert(&mut node, 100);
    let reader = reader(&node);
    reader.execute("BEGIN").unwrap();
    reader.query_integer(COUNT).unwrap();
    node.writer.checkpoint().unwrap();
    let reached = wal_bytes(&node);
    insert(&mut node, 100);
    reader.execute("COMMIT").unwrap();
    assert!(squash(&mut node));
    assert!(wal_bytes(&node).starts_with(&reached));
    assert_eq!(reader.query_integer(COUNT), Ok(Some(200)));
}

#[test]
fn readers_on_other_threads_never_fail_or_go_back() {
    let mut node = started();
    let (done, stop) = crossbeam_channel::bounded::<()>(0);
    let file = node.scratch.file();
    let reads = std::thread::spawn(move || {
        // Without a busy timeout, as another program may have it.
        let reader = Connection::open(&file, Access::ReadOnly, None).unwrap();
        let mut last = 0;
        while stop.recv_timeout(std::time::Duration::from_micros(50)).is_err_and(|e| e.is_timeout())
        {
            let count = reader.query_integer("SELECT count(*) FROM t HAVING count(*) = total(v)");
            let count = count.unwrap().unwrap();
            assert!(count >= last);
            last = count;
        }
    });
    let mut squashed = 0;
    for _ in 0..200_000 {
        insert(&mut node, 1);
        squashed += u32::from(squash(&mut node));
        if squashed == 10 {
            break;
        }
    }
    drop(done);
    reads.join().unwrap();
    assert_eq!(squashed, 10);
}
