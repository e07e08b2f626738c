//! Checkpoints make neither writes nor short reads wait, and keep the WAL bounded.

use crate::tests::{Node, request_of};
use crate::{ReaderOptions, Readers};
use ferrolite_base::command::StatementResult;
use ferrolite_sqlite::wal::squash::Wal;
use ferrolite_sqlite::{Access, Connection, HAS_SYNCED};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::time::{Duration, Instant};

fn started() -> (Node, Arc<Readers>) {
    let mut node = Node::new();
    let readers = Arc::new(Readers::open(&node.scratch.file(), ReaderOptions::default()));
    node.writer.attach_readers(Arc::clone(&readers));
    node.execute(&["CREATE TABLE t(x)", "CREATE TABLE small AS SELECT 1"]);
    (node, readers)
}

fn frames(node: &Node) -> u32 {
    Wal::of(node.writer.connection()).unwrap().frames()
}

/// Writes about so many pages, and lets the other thread finish. Gives the number of pages that
/// the applier has copied itself.
fn write(node: &mut Node, pages: u32, is_pinned: bool) -> u32 {
    for _ in 0..pages.div_ceil(2000) {
        node.execute(&[&format!("INSERT INTO t VALUES(zeroblob({}))", pages.min(2000) * 4090)]);
    }
    let moved = |node: &Node| Wal::of(node.writer.connection()).unwrap().moved().frames;
    let before = moved(node);
    HAS_SYNCED.set(false);
    node.writer.tidy_up(is_pinned).unwrap();
    let copied = if HAS_SYNCED.get() { moved(node) - before } else { 0 };
    node.writer.applier.observers.checkpoints.background.finish().unwrap();
    copied
}

fn snapshot(node: &Node) -> Connection {
    let connection = Connection::open(&node.scratch.file(), Access::ReadOnly, None).unwrap();
    connection.execute("BEGIN; SELECT * FROM small").unwrap();
    connection
}

fn read(readers: &Readers, sql: &str) {
    let mut results: Vec<StatementResult> = Vec::new();
    readers.query(&request_of(&[sql]), None, &mut results).unwrap();
    assert!(matches!(results[..], [StatementResult::Rows { .. }]), "{results:?}");
}

/// Ends the threads of a test, also if that fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, SeqCst);
    }
}

#[test]
fn the_applier_never_copies_a_whole_checkpoint() {
    let (mut node, _readers) = started();
    for pages in [100; 90].into_iter().chain([14_000, 100]) {
        assert_eq!(write(&mut node, pages, false), 0);
    }
    assert!(frames(&node) < 200, "the WAL has started again");

    // Nor do writes wait for a snapshot that is under way, or for what has gathered behind it.
    let pin = snapshot(&node);
    for _ in 0..14 {
        assert_eq!(write(&mut node, 1000, true), 0);
    }
    assert!(frames(&node) > 14_000);
    drop(pin);
    for _ in 0..2 {
        assert_eq!(write(&mut node, 100, false), 0);
    }
    assert!(frames(&node) < 200);
}

#[test]
fn a_checkpoint_pauses_only_while_it_gains_on_the_writes() {
    let (mut node, _readers) = started();
    for _ in 0..3 {
        node.execute(&["INSERT INTO t VALUES(zeroblob(6000000))"]);
    }
    node.writer.tidy_up(false).unwrap();
    let background = &node.writer.applier.observers.checkpoints.background;
    let deadline = Instant::now() + Duration::from_secs(90);
    while background.is_running() {
        assert!(Instant::now() < deadline, "the checkpoint never ends");
        std::thread::sleep(Duration::from_millis(10));
    }
    let throttle = &background.throttle;
    assert_eq!(Arc::strong_count(throttle), 1, "the closed file has released it");
    throttle.note_growth(5_000_000);
    assert!(throttle.may_pause(), "it has copied 18 MB");
    background.finish().unwrap();
    throttle.note_growth(5_000_000);
    assert!(!throttle.may_pause(), "it never pauses once the applier waits for it");
}

#[test]
fn writes_wait_for_a_large_wal_from_before_the_start() {
    let mut node = Node::new();
    node.execute(&["CREATE TABLE t(x)", "CREATE TABLE small AS SELECT 1"]);
    let held = snapshot(&node);
    write(&mut node, 25_000, false);
    drop(held);
    let readers = Readers::open(&node.scratch.file(), ReaderOptions::default());
    node.writer.attach_readers(Arc::new(readers));
    node.writer.tidy_up(false).unwrap();
    assert_eq!(Wal::of(node.writer.connection()).unwrap().moved().frames, frames(&node));
}

#[test]
fn a_short_read_never_waits_for_a_long_one() {
    let (mut node, readers) = started();
    let (is_over, reads) = (AtomicBool::new(false), AtomicU32::new(0));
    let (began_tx, began_rx) = crossbeam_channel::bounded(1);
    std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        scope.spawn(|| {
            let long_read = |connection: &Connection| {
                connection.execute("BEGIN; SELECT * FROM small")?;
                began_tx.send(()).unwrap();
                while !is_over.load(SeqCst) {
                    read(&readers, "SELECT * FROM small");
                    reads.fetch_add(1, SeqCst);
                }
                connection.execute("COMMIT")
            };
            readers.ask(long_read).unwrap();
        });
        began_rx.recv().unwrap();
        while frames(&node) < 14_000 || reads.load(SeqCst) < 100 {
            write(&mut node, 2000, false);
        }
    });
    assert_eq!(readers.status().wait_count, 0);
    let deadline = Instant::now() + Duration::from_secs(90);
    while frames(&node) >= 14_000 {
        assert!(Instant::now() < deadline, "the WAL never starts again");
        write(&mut node, 1, false);
    }
}

#[test]
fn reads_are_ended_at_the_limit_of_the_wal() {
    const ENDLESS: &str = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) \
                           SELECT sum(n) FROM c, small";
    let (mut node, readers) = started();
    let began = Instant::now();
    let deadline = began + Duration::from_secs(90);
    std::thread::scope(|scope| {
        let report = scope.spawn(|| {
            let mut results: Vec<StatementResult> = Vec::new();
            readers.query(&request_of(&[ENDLESS]), Some(deadline), &mut results).map(|_| results)
        });
        while readers.oldest_read().is_none_or(|age| age < Duration::from_millis(100)) {
            assert!(Instant::now() < deadline, "the read never begins");
            std::thread::sleep(Duration::from_millis(10));
        }
        write(&mut node, 6000, false);
        assert!(!report.is_finished(), "a read may go on below the limit");
        node.writer.applier.observers.checkpoints.limit_to(6000);
        write(&mut node, 1, false);
        let ended = format!("{:?}", report.join().unwrap());
        assert!(ended.contains("ended to free disk space"), "{ended}");
        assert!(began.elapsed() >= Duration::from_secs(10), "a shorter read is never ended");
    });
    while frames(&node) >= 6000 {
        assert!(Instant::now() < deadline, "the WAL never starts again");
        write(&mut node, 1, false);
    }
    read(&readers, "SELECT * FROM small");
}

#[test]
fn the_wal_starts_again_beside_reports_that_overlap() {
    const REPORT: &str = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 200000) \
                          SELECT sum(n) FROM c, small";
    let (mut node, readers) = started();
    let (is_over, reports) = (AtomicBool::new(false), [const { AtomicU32::new(0) }; 2]);
    std::thread::scope(|scope| {
        let _stop = Stop(&is_over);
        for count in &reports {
            scope.spawn(|| {
                while !is_over.load(SeqCst) {
                    read(&readers, REPORT);
                    count.fetch_add(1, SeqCst);
                }
            });
        }
        let mut restarts = 0;
        for round in 1.. {
            // The WAL must grow for as long as a report is starved.
            let deadline = Instant::now() + Duration::from_secs(90);
            while reports.iter().any(|count| count.load(SeqCst) < round / 20)
                || node.writer.applier.observers.checkpoints.background.is_running()
            {
                assert!(Instant::now() < deadline, "a report or a checkpoint does not end");
                std::thread::sleep(Duration::from_millis(1));
                // Reports are deferred only while the applier is active.
                node.writer.tidy_up(false).unwrap();
            }
            let before = frames(&node);
            node.execute(&["INSERT INTO t VALUES(zeroblob(100 * 4090))"]);
            node.writer.tidy_up(false).unwrap();
            assert!(frames(&node) < 30_000);
            restarts += u32::from(frames(&node) < before);
            if restarts == 2 {
                break;
            }
        }
    });
    assert_eq!(readers.status().wait_count, 0);
}
