//! A read through the shared page cache gives what a read of the files gives.

use crate::integrity::checksums::damaged_pages;
use crate::read::pool::{ReaderOptions, Readers};
use crate::rng::Rng;
use crate::session::overlays::{OpenOverlay, Start};
use crate::tests::Node;
use crate::tests::checksums::{OUTSIDE, change, filled, found, outside, rows, seeds};
use ferrolite_base::command::Statement;
use ferrolite_base::sys::testing::Scratch;
use ferrolite_sqlite::pages::open_cached;
use ferrolite_sqlite::{Access, Connection, Step, checksums, code};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Its own cache is so small that nearly every page comes from the shared one.
fn cached(path: &Path) -> Connection {
    let connection = open_cached(path).unwrap();
    connection.set_busy_timeout_ms(60_000);
    connection.execute("PRAGMA cache_size = 1").unwrap();
    connection
}

/// Flips a bit of the page that has this text, and gives the page.
fn rot(node: &Node, text: &str) -> u32 {
    let file = std::fs::File::options().write(true).open(node.scratch.file()).unwrap();
    let bytes = std::fs::read(node.scratch.file()).unwrap();
    let at = memchr::memmem::rfind(&bytes, text.as_bytes()).unwrap();
    file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
    at as u32 / 4096 + 1
}

#[test]
fn a_cached_page_outlives_commits_and_checkpoints_and_hides_no_damage_from_checks() {
    let mut node = filled();
    let path = node.scratch.file();
    node.execute(&["CREATE TABLE other(x)", "UPDATE t SET v = 'rewritten' WHERE id = 150"]);
    let right = rows(&cached(&path)).unwrap();
    for _ in 0..2 {
        node.writer.checkpoint().unwrap();
        node.execute(&["INSERT INTO other VALUES(1)"]);
    }
    // One page was cached from the database file, and one from the WAL.
    let pages = [rot(&node, "key010"), rot(&node, "rewritten")];
    assert_eq!(rows(&cached(&path)).unwrap(), right);
    assert!(damaged_pages(&path).is_empty());
    let uncached = checksums::without_cache(|| rows(&cached(&path)));
    assert_eq!(uncached.unwrap_err().code, code::SQLITE_IOERR_DATA);
    assert_eq!(found(&path), pages);
}

#[test]
fn a_damaged_page_is_never_cached() {
    let node = filled();
    rot(&node, "key010");
    for _ in 0..2 {
        assert_eq!(rows(&cached(&node.scratch.file())).unwrap_err().code, code::SQLITE_IOERR_DATA);
    }
}

#[test]
fn old_and_new_snapshots_are_right_across_squashes_checkpoints_and_other_programs() {
    for case in seeds(10) {
        let (mut node, rng) = (filled(), &mut Rng::new(case));
        let path = node.scratch.file();
        let (reader, mut held) = (cached(&path), Vec::new());
        for step in 0..150 {
            match rng.index(17) {
                0..=1 => outside(&path).execute(rng.pick(&OUTSIDE)).unwrap(),
                2..=3 if held.is_empty() => node.writer.checkpoint().unwrap(),
                4 => {
                    let old = cached(&path);
                    old.execute("BEGIN; SELECT 1 FROM t").unwrap();
                    held.push((old, rows(&outside(&path))));
                }
                5..=6 => held.clear(),
                7 => {
                    for _ in 0..40 {
                        change(&mut node, rng);
                        node.writer.squash_wal(|| true).unwrap();
                    }
                }
                8 => {
                    // A running statement holds pages of the cache.
                    let old = cached(&path);
                    let mut scan = old.prepare_internal("SELECT 1 FROM t NOT INDEXED").unwrap();
                    assert_eq!(scan.step(), Ok(Step::Row));
                    let right = rows(&outside(&path));
                    (0..5).for_each(|_| change(&mut node, rng));
                    assert!(rows(&reader) == rows(&outside(&path)), "case {case}, step {step}");
                    assert!(rows(&old) == right, "case {case}, step {step}");
                }
                _ => change(&mut node, rng),
            }
            if rng.index(3) > 0 {
                assert!(rows(&reader) == rows(&outside(&path)), "case {case}, step {step}");
                assert!(held.iter().all(|(old, right)| rows(old) == *right), "{case}, {step}");
            }
        }
        assert!(found(&path).is_empty());
    }
}

#[test]
fn concurrent_readers_see_whole_commits_and_never_go_back() {
    let (mut node, is_done) = (filled(), AtomicBool::new(false));
    let path = node.scratch.file();
    let set = |round: u64| format!("UPDATE t SET v = printf('%0200d', {round}) WHERE id % 40 = 1");
    node.execute(&[&set(0)]);
    let read = || {
        let (reader, mut last) = (cached(&path), String::new());
        while !is_done.load(Ordering::Relaxed) {
            let values = reader.query_texts("SELECT DISTINCT v FROM t WHERE id % 40 = 1").unwrap();
            assert!(values.len() == 1 && values[0] >= last, "{values:?} after {last}");
            last.clone_from(&values[0]);
            std::thread::sleep(std::time::Duration::from_micros(300));
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(read);
        scope.spawn(read);
        for round in seeds(1500) {
            node.execute(&[&set(round)]);
            node.writer.squash_wal(|| true).unwrap();
            if round % 100 == 0 {
                node.writer.checkpoint().unwrap();
            }
        }
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn a_check_in_a_transaction_reads_the_file() {
    let node = filled();
    let readers = Arc::new(Readers::open(&node.scratch.file(), ReaderOptions::default()));
    rows(&cached(readers.path())).unwrap();
    rot(&node, "key010");
    let start =
        Start { state: Default::default(), seed: 0, vm_steps_max: 0, time_us: 0, is_new: true };
    let mut overlay = OpenOverlay::begin(&readers, "", start).unwrap();
    let mut run =
        |sql: &str| overlay.run(&Statement { sql: sql.to_owned(), parameters: Vec::new() });
    run("SELECT v FROM t WHERE id = 200").unwrap().unwrap();
    drop(run("PRAGMA quick_check"));
    assert_eq!(damaged_pages(readers.path()).len(), 1);
}

/// A table of four levels, whose rowids are dense, thinned out, clustered, growing fast or random.
fn with_rowids(path: &Path, rng: &mut Rng) -> Vec<i64> {
    let mut rowids = vec![i64::MIN, i64::MIN + 1, 0, i64::MAX - 1, i64::MAX];
    while rowids.len() < 6000 {
        let (mut rowid, kind) = (rng.next_u64() as i64 >> rng.index(64), rng.index(5));
        for n in 0..rng.below(1000) {
            let gap = [1, rng.below(4), rng.below(50) / 49 * 9999 + 1, n.pow(5), rng.next_u64()];
            rowid = rowid.wrapping_add_unsigned(gap[kind]);
            rowids.push(rowid);
        }
    }
    let sql = format!(
        "PRAGMA page_size = 512; PRAGMA synchronous = OFF;
         CREATE TABLE t(id INTEGER PRIMARY KEY, k, v); CREATE INDEX i ON t(k);
         INSERT OR IGNORE INTO t SELECT value, key * 7919 % 97, zeroblob(key % 200) FROM json_each('{rowids:?}');
         PRAGMA journal_mode = WAL"
    );
    Connection::open(path, Access::ReadWrite, None).unwrap().execute(&sql).unwrap();
    rowids
}

fn seek(rowids: &[i64], rng: &mut Rng) -> String {
    let rowid = rowids[rng.index(rowids.len())].wrapping_add(rng.below(3) as i64 - 1);
    let rest = match rng.index(6) {
        0 => format!("id = {rowid}"),
        1 => format!("id >= {rowid} LIMIT 2"),
        2 => format!("id > {rowid} LIMIT 2"),
        3 => format!("id < {rowid} ORDER BY id DESC LIMIT 2"),
        4 => format!("k = {}", rng.index(97)),
        _ => format!("k <= {} ORDER BY k DESC LIMIT 70", rng.index(97)),
    };
    format!("SELECT id || ' ' || length(v) FROM t WHERE {rest}")
}

#[test]
fn seeks_find_what_stock_sqlite_finds_however_uneven_the_rowids_are() {
    for case in seeds(10) {
        let (scratch, rng) = (Scratch::new(), &mut Rng::new(case));
        let rowids = with_rowids(&scratch.file(), rng);
        let (stock, reader) = (outside(&scratch.file()), cached(&scratch.file()));
        for sql in (0..1000).map(|_| seek(&rowids, rng)) {
            assert_eq!(
                reader.query_texts(&sql).unwrap(),
                stock.query_texts(&sql).unwrap(),
                "{sql}"
            );
        }
    }
}

#[test]
fn seeks_in_malformed_pages_end_with_rows_or_an_error() {
    for case in seeds(10) {
        let (scratch, rng) = (Scratch::new(), &mut Rng::new(case));
        let rowids = with_rowids(&scratch.file(), rng);
        let mut bytes = std::fs::read(scratch.file()).unwrap();
        for _ in 0..1000 {
            // Headers and cell pointers are at the start of a page.
            let (page, within) = (rng.index(bytes.len() / 512 - 3) + 3, rng.pick(&[40, 512]));
            bytes[page * 512 + rng.index(within)] = rng.next_u64() as u8;
        }
        std::fs::write(scratch.file(), bytes).unwrap();
        let reader = cached(&scratch.file());
        let errors = (0..1000).filter_map(|_| reader.query_texts(&seek(&rowids, rng)).err());
        let codes: Vec<_> = errors.map(|error| error.code & 0xff).collect();
        assert!(
            !codes.is_empty() && codes.iter().all(|it| *it == code::SQLITE_CORRUPT),
            "{codes:?}"
        );
    }
}
