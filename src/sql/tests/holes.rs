//! Holes over free pages cost no row of any state that can still be seen, and are no damage.

use super::checksums::{directory, found, image, outside, seeds};
use crate::integrity::checksums::scan_closed;
use crate::read::pool::{ReaderOptions, Readers};
use crate::rng::Rng;
use crate::tests::Node;
use crate::{DiskSpace, check_pages};
use ferrolite_sqlite::checksums::PageChecksums;
use ferrolite_sqlite::freelist::FreePages;
use ferrolite_sqlite::pages::PageReader;
use ferrolite_sqlite::wal::squash::Wal;
use ferrolite_sqlite::{Access, Connection, checking_vfs};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::sync::Arc;

const MIB: u64 = 1 << 20;

/// Tracks the disk space of the node, as if it were ample.
pub(crate) fn track(node: &mut Node, readers: &Arc<Readers>) -> Arc<DiskSpace> {
    let disk = Arc::new(DiskSpace::new(node.writer.path(), 1, crossbeam_channel::bounded(1).0));
    readers.use_disk_space(Arc::clone(&disk));
    node.writer.attach_readers(Arc::clone(readers));
    disk
}

fn tracked(mut node: Node) -> Node {
    let readers = Arc::new(Readers::open(node.writer.path(), ReaderOptions::default()));
    track(&mut node, &readers);
    node
}

fn insert(node: &mut Node, rows: u64, bytes: u64) {
    node.execute(&[&format!(
        "WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT {rows})
         INSERT INTO t(v) SELECT printf('%d%.*c', n, {bytes}, 'x') FROM s"
    )]);
}

/// Its rows have 4 kB each, and none is in the WAL.
fn filled(page_bytes: u32, rows: u64) -> Node {
    let scratch = crate::tests::Scratch::new();
    let sql = format!("PRAGMA page_size = {page_bytes}; PRAGMA journal_mode = WAL");
    outside(&scratch.file()).execute(&sql).unwrap();
    let mut node = tracked(Node::in_scratch(scratch));
    node.execute(&["CREATE TABLE t(id INTEGER PRIMARY KEY, v)"]);
    insert(&mut node, rows, 4000);
    assert!(node.writer.truncate_wal().unwrap() && found(node.writer.path()).is_empty());
    node
}

fn allocated(node: &Node) -> u64 {
    node.writer.path().metadata().unwrap().blocks() * 512
}

/// Punches about so many bytes, even just after an attempt has failed. Gives what that has freed.
fn punch(node: &mut Node, bytes: u64) -> u64 {
    node.writer.measure_free_pages().unwrap().free_pages.unblock();
    let before = allocated(node);
    node.writer.punch_holes(u64::MAX, bytes).unwrap();
    before.saturating_sub(allocated(node))
}

fn content(connection: &Connection) -> u32 {
    let rows = connection.query_texts("SELECT id || v FROM t").unwrap();
    rows.iter().fold(0, |crc, row| crc32c::crc32c_append(crc, row.as_bytes()))
}

/// Starts a copy of these files, and gives its content.
fn recovered(image: &[Vec<u8>; 3]) -> u32 {
    let scratch = directory(image);
    assert_eq!(scan_closed(&scratch.file()).unwrap(), [0; 0]);
    let node = Node::in_scratch(scratch);
    check_pages(node.writer.path()).unwrap();
    content(node.writer.connection())
}

#[test]
fn only_what_is_asked_for_is_punched_and_a_commit_allocates_it_again() {
    for page_bytes in [1024, 4096, 65_536] {
        let mut node = filled(page_bytes, 3000);
        node.execute(&["DELETE FROM t WHERE id <= 2500"]);
        let right = content(node.writer.connection());
        assert!((2 * MIB..4 * MIB).contains(&punch(&mut node, 2 * MIB)), "{page_bytes}");
        punch(&mut node, u64::MAX);
        let disk = node.writer.measure_free_pages().unwrap();
        assert!(allocated(&node) < 3 * MIB && disk.free_pages.reusable() < MIB, "{page_bytes}");
        assert_eq!((disk.free_pages.punchable(), punch(&mut node, u64::MAX)), (0, 0));
        assert_eq!(content(node.writer.connection()), right);

        // A new process finds the holes by itself, as in a sparse copy.
        let Node { writer, scratch, .. } = node;
        drop(writer);
        let mut node = tracked(Node::in_scratch(scratch));
        for sql in [None, Some("DELETE FROM t WHERE id <= 2600"), Some("VACUUM")] {
            match sql {
                Some(sql) => drop(node.execute(&[sql])),
                None => (0..3).for_each(|rows| insert(&mut node, 1 + rows * 200, 4000)),
            }
            let reserved = allocated(&node);
            node.writer.checkpoint().unwrap();
            assert!(allocated(&node) <= reserved + 16_384, "{page_bytes}: {sql:?} owes no blocks");
        }
        check_pages(node.writer.path()).unwrap();
    }
}

#[test]
fn a_reader_from_before_the_delete_keeps_its_rows_and_a_later_one_holds_nothing_up() {
    let mut node = filled(4096, 3000);
    let reader = outside(node.writer.path());
    reader.execute("BEGIN; SELECT 1 FROM t LIMIT 1").unwrap();
    let right = content(node.writer.connection());
    node.execute(&["DELETE FROM t WHERE id <= 2500"]);
    assert_eq!((punch(&mut node, u64::MAX), content(&reader)), (0, right));
    reader.execute("COMMIT").unwrap();
    assert!(node.writer.truncate_wal().unwrap());
    insert(&mut node, 1, 4000);
    reader.execute("BEGIN; SELECT 1 FROM t LIMIT 1").unwrap();
    insert(&mut node, 1, 4000);
    assert!(punch(&mut node, u64::MAX) > 7 * MIB, "all but the leaves of the first trunk");
    assert_eq!(reader.query_texts("PRAGMA integrity_check").unwrap(), ["ok"]);
}

#[test]
fn a_damaged_freelist_is_not_punched() {
    for keeps_sums in [true, false] {
        let mut node = filled(4096, 1000);
        node.execute(&["DELETE FROM t WHERE id <= 800"]);
        node.writer.checkpoint_for_stop().unwrap();
        let mut files = image(node.writer.path());
        let trunk = u32::from_be_bytes(files[0][32..36].try_into().unwrap()) as usize;
        // Its first leaf is now a page with rows.
        files[0][(trunk - 1) * 4096 + 8..][..4].copy_from_slice(&950_u32.to_be_bytes());
        files[2].retain(|_| keeps_sums);
        let mut node = tracked(Node::in_scratch(directory(&files)));
        assert_eq!(punch(&mut node, u64::MAX), 0);
        assert_eq!(found(node.writer.path()).len(), usize::from(keeps_sums));
        assert_eq!(punch(&mut node, u64::MAX), 0);
    }
}

#[test]
fn a_power_cut_or_a_failure_at_any_step_leaves_no_damage() {
    let mut node = filled(4096, 300);
    node.execute(&["DELETE FROM t WHERE id % 100 < 80"]);
    assert!(node.writer.truncate_wal().unwrap());
    let (path, right) = (node.scratch.file(), content(node.writer.connection()));
    let (mut reader, snapshot) = PageReader::open(&path).unwrap();
    let free = FreePages::read(4096, snapshot.pages, &mut |page, out| reader.read(page, out));
    let runs: Vec<_> = free.unwrap().leaves().collect();
    assert!(runs.len() >= 3);
    let file = std::fs::File::options().write(true).open(&path).unwrap();
    for fails_at in [runs[1].start, 0] {
        let mut images = Vec::new();
        let zero = |run: &std::ops::Range<u32>| {
            // A scrub must not learn what is about to change.
            assert!(found(&path).is_empty());
            images.push(image(&path));
            let bytes = if run.start == fails_at { 5000 } else { run.len() * 4096 };
            file.write_all_at(&vec![0; bytes], u64::from(run.start - 1) * 4096).unwrap();
            images.push(image(&path));
            run.start != fails_at
        };
        let punched = PageChecksums::find(&path).unwrap().punch(&runs, zero, || Ok::<_, ()>(()));
        assert_eq!((punched, found(&path)), (Ok(fails_at == 0), vec![]));
        images.push(image(&path));
        assert!(images.iter().all(|image| recovered(image) == right));
    }
}

#[test]
fn no_history_of_writes_readers_holes_and_power_cuts_loses_a_row() {
    let mut freed = 0;
    for seed in seeds(6) {
        let rng = &mut Rng::new(seed);
        let mut node = filled([512, 1024, 4096][seed as usize % 3], 400);
        let path = node.scratch.file();
        let mut readers: Vec<(Connection, u32)> = Vec::new();
        let mut states = vec![content(node.writer.connection())];
        for step in 0..50 {
            match rng.below(9) {
                0 => insert(&mut node, rng.between(1, 100), rng.between(1, 6000)),
                1 | 2 => {
                    let (first, rows) = (rng.below(300), rng.between(1, 120));
                    let ids = format!("SELECT id FROM t LIMIT {rows} OFFSET {first}");
                    node.execute(&[&format!("DELETE FROM t WHERE id IN ({ids})")]);
                }
                3 => {
                    let vfs = (rng.below(2) == 0).then(checking_vfs);
                    let reader = Connection::open(&path, Access::ReadOnly, vfs).unwrap();
                    reader.execute("PRAGMA cache_size = 1; BEGIN").unwrap();
                    let seen = content(&reader);
                    readers.push((reader, seen));
                }
                4 => readers.clear(),
                5 if rng.below(2) == 0 => node.writer.checkpoint().unwrap(),
                5 => node.writer.squash_wal(|| true).unwrap(),
                _ => {
                    freed += punch(&mut node, rng.between(1, MIB));
                    let mut files = image(&path);
                    // Any end of the WAL may be lost, unless a checkpoint has synced it.
                    let wal = Wal::of(node.writer.connection());
                    if wal.unwrap().moved().frames == 0 {
                        let kept = rng.between(32, files[1].len() as u64);
                        files[1].truncate(kept as usize);
                    }
                    assert!(states.contains(&recovered(&files)), "{seed}");
                }
            }
            states.push(content(node.writer.connection()));
            assert!(readers.iter().all(|(it, seen)| content(it) == *seen), "{seed}: {step}");
        }
        check_pages(&path).unwrap();
    }
    assert!(freed > 2 * MIB, "{freed}");
}
