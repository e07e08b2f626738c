//! Damage never gives a wrong value, and a sound database is never called damaged.

use crate::integrity::checksums::{damaged_pages, describe, has_unknown, scan_closed, scrub};
use crate::rng::Rng;
use crate::tests::{Node, Scratch};
use crate::transfer::swap::with_suffix;
use crate::transfer::testing::copied;
use crate::{SnapshotReader, Writer, WriterOptions, check_pages};
use ferrolite_sqlite::{Access, Connection, SqliteError, checking_vfs, code, pages};
use raft::ClusterId;
use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

const FILES: [&str; 3] = ["", "-wal", "-sums"];
const OPTIONS: WriterOptions = WriterOptions { foreign_keys: false, cluster: ClusterId(1) };

/// The bytes of [`FILES`].
type Image = [Vec<u8>; 3];

pub(super) fn image(path: &Path) -> Image {
    FILES.map(|suffix| fs::read(with_suffix(path, suffix)).unwrap_or_default())
}

pub(super) fn directory(image: &Image) -> Scratch {
    let scratch = Scratch::new();
    for (suffix, bytes) in FILES.iter().zip(image) {
        fs::write(with_suffix(&scratch.file(), suffix), bytes).unwrap();
    }
    scratch
}

pub(crate) fn seeds(usually: u64) -> std::ops::Range<u64> {
    0..std::env::var("FERROLITE_CASES").map_or(usually, |count| count.parse().unwrap())
}

/// All its rows are in the database file.
pub(crate) fn filled() -> Node {
    let mut node = Node::new();
    node.execute(&[
        "CREATE TABLE t(id INTEGER PRIMARY KEY, k, v)",
        "CREATE INDEX i ON t(upper(k))",
        "WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 300)
         INSERT INTO t SELECT n, printf('key%03d', n), printf('%0200d', n) FROM s",
        "INSERT INTO t VALUES(0, 'long', printf('%09000dtail', 0))",
    ]);
    node.restart()
}

fn stopped(node: Node) -> Scratch {
    node.scratch
}

pub(crate) fn change(node: &mut Node, rng: &mut Rng) {
    let (first, value) = (rng.index(300) + 1, rng.index(1 << 30));
    let rows = format!("id BETWEEN {first} AND {first} + 30");
    node.execute(&[&format!("UPDATE t SET v = printf('%0200d', {value}) WHERE {rows}")]);
}

fn content(path: &Path) -> Result<Vec<String>, SqliteError> {
    rows(&Connection::open(path, Access::ReadOnly, Some(checking_vfs()))?)
}

fn cached_content(path: &Path) -> Result<Vec<String>, SqliteError> {
    rows(&pages::open_cached(path)?)
}

pub(crate) fn rows(connection: &Connection) -> Result<Vec<String>, SqliteError> {
    connection.set_busy_timeout_ms(60_000);
    connection.query_texts("SELECT id || k || v FROM t INDEXED BY i ORDER BY upper(k)")
}

/// As another program opens it.
pub(crate) fn outside(path: &Path) -> Connection {
    Connection::open(path, Access::ReadWrite, None).unwrap()
}

/// Flips a bit in the last place that has this text, and gives its page.
fn flip(path: &Path, text: &str) -> u32 {
    let mut bytes = fs::read(path).unwrap();
    let at = memchr::memmem::rfind(&bytes, text.as_bytes()).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
    at as u32 / 4096 + 1
}

pub(crate) fn found(path: &Path) -> Vec<u32> {
    assert!(scrub(path, &mut |_| true).unwrap().is_complete);
    damaged_pages(path)
}

#[test]
fn a_bit_that_flips_after_a_stop_or_a_kill_fails_only_its_page() {
    for (text, owner) in [("key150", "table t"), ("KEY150", "index i"), ("tail", "table t")] {
        let mut node = filled();
        node.execute(&["CREATE TABLE other(x)"]);
        for scratch in [directory(&image(node.writer.path())), stopped(node)] {
            let path = scratch.file();
            let page = flip(&path, text);
            assert_eq!(scan_closed(&path).unwrap(), [page]);
            let mut node = Node::in_scratch(scratch);
            assert_eq!(content(&path).unwrap_err().code, code::SQLITE_IOERR_DATA);
            assert_eq!(describe(&path, page).unwrap(), owner);
            assert!(check_pages(&path).unwrap_err().is_damage());
            let sent = SnapshotReader::open(&path).unwrap().read(0, &mut Vec::new());
            assert!(sent.unwrap_err().is_bad_page());
            node.execute(&["INSERT INTO other VALUES(1)"]);
            let node = node.restart();
            assert_eq!(node.integer("SELECT x FROM other"), 1);
            assert_eq!(damaged_pages(&path), [page]);

            let scratch = stopped(node);
            fs::remove_file(with_suffix(&path, "-sums")).unwrap();
            let _node = Node::in_scratch(scratch);
            assert!(has_unknown(&path) && found(&path).is_empty() && !has_unknown(&path));
        }
    }
}

#[test]
fn a_damaged_frame_is_not_read_squashed_or_checkpointed_but_can_be_repaired() {
    let mut node = filled();
    let path = node.scratch.file();
    node.writer.commit_full().unwrap();
    node.execute(&["UPDATE t SET v = 'fresh' WHERE id = 150"]);
    for value in 0..150 {
        node.execute(&[&format!("UPDATE t SET v = {value} WHERE id = 1")]);
    }
    let (incoming, right) = (copied(&node, node.scratch.dir()), content(&path));
    flip(&with_suffix(&path, "-wal"), "fresh");
    assert_eq!(content(&path).unwrap_err().code, code::SQLITE_IOERR_DATA);
    assert!(node.writer.squash_wal(|| true).unwrap_err().is_bad_page());
    assert!(node.writer.checkpoint().unwrap_err().is_bad_page());
    assert_eq!(damaged_pages(&path).len(), 1);

    node.writer = node.writer.replace_with(incoming, &OPTIONS).unwrap();
    assert!(damaged_pages(&path).is_empty() && !has_unknown(&path));
    let killed = directory(&image(&path));
    assert_eq!(content(&path), right);
    let page = flip(&killed.file(), "fresh");
    assert_eq!(found(Node::in_scratch(killed).writer.path()), [page]);
}

#[test]
fn a_transaction_that_has_met_damage_does_not_commit() {
    let scratch = stopped(filled());
    flip(&scratch.file(), "key150");
    let writer =
        Connection::open(&scratch.file(), Access::ReadWrite, Some(checking_vfs())).unwrap();
    writer.execute("BEGIN; CREATE TABLE a(x); PRAGMA integrity_check(1)").unwrap();
    assert_eq!(writer.execute("COMMIT").unwrap_err().code, code::SQLITE_IOERR_DATA);
    writer.execute("CREATE TABLE a(x)").unwrap();
}

#[test]
fn a_database_without_sums_gets_them_from_a_scrub() {
    let [database, ..] = image(&stopped(filled()).file());
    let node = Node::in_scratch(directory(&[database, Vec::new(), Vec::new()]));
    assert!(scrub(node.writer.path(), &mut |_| true).unwrap().had_unknown);
    let scratch = stopped(node);
    let page = flip(&scratch.file(), "key150");
    assert_eq!(found(Node::in_scratch(scratch).writer.path()), [page]);
}

#[test]
fn a_snapshot_reads_a_page_without_a_sum_that_another_program_has_written_again() {
    let [database, ..] = image(&stopped(filled()).file());
    let mut node = Node::in_scratch(directory(&[database, Vec::new(), Vec::new()]));
    node.execute(&["CREATE TABLE other(x)"]);
    let path = node.scratch.file();
    let (held, right) = (pages::open_cached(&path).unwrap(), rows(&outside(&path)).unwrap());
    held.execute("BEGIN; SELECT 1 FROM other").unwrap();
    for first in ['x', '0'] {
        outside(&path).execute(&format!("UPDATE t SET v = '{first}' || substr(v, 2)")).unwrap();
    }
    assert_eq!(rows(&held).unwrap(), right);
}

/// A flipped bit; a zeroed, stale or misplaced block; or a truncation.
fn damage(bytes: &mut Vec<u8>, earlier: &[u8], kind: u64, rng: &mut Rng) {
    let size = [512, 4096][rng.index(2)].min(bytes.len() / 2);
    let [at, other] = [(); 2].map(|()| rng.index(bytes.len() / size) * size);
    match kind {
        0 => bytes[at + rng.index(size)] ^= 1 << rng.index(8),
        1 => bytes[at..at + size].fill(0),
        2 => (at..at + size).for_each(|at| bytes[at] = earlier.get(at).copied().unwrap_or(0)),
        3 => bytes.copy_within(other..other + size, at),
        _ => bytes.truncate(at + size / 2),
    }
}

#[test]
fn seeded_damage_never_gives_a_wrong_value() {
    let (start, mut refused) = (image(&stopped(filled()).file()), [0; 3]);
    for case in seeds(90) {
        let (file, kind, moment) = (case as usize % 3, case / 3 % 5, case / 15 % 3);
        let (mut node, rng) = (Node::in_scratch(directory(&start)), &mut Rng::new(case));
        let (path, mut states) = (node.scratch.file(), Vec::new());
        (0..8).for_each(|_| change(&mut node, rng));
        let earlier = image(&path);
        node.writer.checkpoint().unwrap();
        for _ in 0..4 {
            states.push((node.writer.applied().id, content(&path)));
            change(&mut node, rng);
        }
        states.push((node.writer.applied().id, content(&path)));
        let (running, scratch) = match moment {
            0 => (Some(node.writer), node.scratch),
            1 => (None, directory(&image(&path))),
            _ => (None, stopped(node)),
        };
        let path = scratch.file();
        let mut bytes = image(&path)[file].clone();
        damage(&mut bytes, &earlier[file], kind, rng);
        fs::write(with_suffix(&path, FILES[file]), bytes).unwrap();
        let writer = running.map_or_else(|| Writer::open(&path, &OPTIONS), Ok);
        let (Ok(writer), read @ Ok(_)) = (&writer, content(&path)) else {
            refused[file] += 1;
            continue;
        };
        // Commits that the WAL has lost are applied again from the log.
        let allowed = if (file, moment) == (1, 1) { &states } else { &states[4..] };
        assert!(allowed.contains(&(writer.applied().id, read)), "case {case}");
        assert!(file != 2 || found(&path).is_empty(), "case {case}");
    }
    assert!(refused[0] > 0 && refused[1] > 0 && refused[2] == 0, "{refused:?}");
}

#[test]
fn a_power_cut_in_a_checkpoint_or_a_restart_of_the_wal_keeps_all_sums() {
    let (mut node, rng) = (filled(), &mut Rng::new(1));
    let path = node.scratch.file();
    for _ in 0..5 {
        (0..4).for_each(|_| change(&mut node, rng));
        let ([mut torn, wal, checksums], right) = (image(&path), content(&path));
        node.writer.checkpoint().unwrap();
        change(&mut node, rng);
        let [database, next_wal, next_sums] = image(&path);
        for (old, new) in torn.chunks_mut(512).zip(database.chunks(512)) {
            if rng.index(2) == 0 {
                old.copy_from_slice(new);
            }
        }
        for left in [
            [torn.clone(), wal.clone(), checksums],
            // A copy that has taken the side file later.
            [torn, wal.clone(), next_sums.clone()],
            [database.clone(), wal.clone(), next_sums[..next_sums.len() - 9].to_vec()],
            [database, [&next_wal[..32], &wal[32..]].concat(), next_sums],
        ] {
            let node = Node::in_scratch(directory(&left));
            let path = node.writer.path();
            assert!(!has_unknown(path) && found(path).is_empty() && content(path) == right);
        }
    }
}

pub(crate) const OUTSIDE: [&str; 8] = [
    "SELECT count(*) FROM t",
    "PRAGMA wal_checkpoint",
    "PRAGMA wal_checkpoint(RESTART)",
    "PRAGMA wal_checkpoint(TRUNCATE)",
    "PRAGMA cache_size = 2; BEGIN; UPDATE t SET v = v || v; ROLLBACK",
    "VACUUM",
    "UPDATE t SET v = v || 'x' WHERE id > 200; PRAGMA wal_checkpoint",
    "DELETE FROM t WHERE id < (SELECT min(id) + 20 FROM t); VACUUM; PRAGMA wal_checkpoint(TRUNCATE)",
];

#[test]
fn other_programs_stops_and_kills_never_look_like_damage() {
    let start = image(&stopped(filled()).file());
    for case in seeds(12) {
        let (mut node, rng) = (Node::in_scratch(directory(&start)), &mut Rng::new(case));
        let mut held = None;
        for step in 0..40 {
            let (path, sql) = (node.scratch.file(), rng.pick(&OUTSIDE));
            match rng.index(12) {
                0..=2 => outside(&path).execute(sql).unwrap(),
                3 => node.writer.checkpoint().unwrap(),
                4 => {
                    held = Some(outside(&path))
                        .filter(|it| it.execute("BEGIN; SELECT 1 FROM t").is_ok())
                }
                5 => drop(held.take()),
                end @ 6..=7 => {
                    let scratch = if end == 6 { directory(&image(&path)) } else { stopped(node) };
                    let other = outside(&scratch.file());
                    // Without it, this is like an earlier release that is killed.
                    other.set_checkpoint_on_close(rng.index(3) == 0).unwrap();
                    other.execute(sql).unwrap();
                    let _open = (rng.index(2) == 0).then_some(other);
                    assert!(scan_closed(&scratch.file()).unwrap().is_empty(), "{case}, {step}");
                    node = Node::in_scratch(scratch);
                }
                _ => change(&mut node, rng),
            }
            if rng.index(2) == 0 {
                assert!(found(node.writer.path()).is_empty(), "case {case}, step {step}");
            }
        }
    }
}

#[test]
fn readers_beside_writes_squashes_and_checkpoints_find_nothing() {
    let (mut node, rng, is_done) = (filled(), &mut Rng::new(1), AtomicBool::new(false));
    let path = node.scratch.file();
    let repeat = |work: &dyn Fn(usize)| {
        for round in (0..100_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
            work(round);
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| repeat(&|_| assert_eq!(content(&path).unwrap().len(), 301)));
        scope.spawn(|| repeat(&|round| drop(outside(&path).execute(OUTSIDE[round / 10 % 4]))));
        for _ in seeds(1500) {
            change(&mut node, rng);
            node.writer.squash_wal(|| true).unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
    });
    assert!(!has_unknown(&path) && damaged_pages(&path).is_empty() && found(&path).is_empty());
}

/// In place, because closing the file would release this process's locks, and truncating it would
/// end the process.
fn overwrite_index(path: &Path, bytes: &[u8]) {
    let mut dd = std::process::Command::new("dd");
    let source = with_suffix(path, "-damage");
    fs::write(&source, bytes).unwrap();
    dd.arg(format!("if={}", source.display())).arg(format!("of={}-shm", path.display()));
    assert!(dd.arg("conv=notrunc").output().unwrap().status.success());
}

fn index_bytes(path: &Path) -> Vec<u8> {
    std::process::Command::new("cat").arg(with_suffix(path, "-shm")).output().unwrap().stdout
}

#[test]
fn a_stale_index_is_rebuilt_before_anybody_uses_it() {
    for restart in ["SELECT 1", "PRAGMA wal_checkpoint", "PRAGMA wal_checkpoint(TRUNCATE)"] {
        for (is_read_first, earlier_changes) in [(true, 0), (true, 3), (false, 3)] {
            let (mut node, rng) = (filled(), &mut Rng::new(1));
            let path = node.scratch.file();
            (0..earlier_changes).for_each(|_| change(&mut node, rng));
            // It still has the pages of that moment in its cache.
            let reader = Connection::open(&path, Access::ReadOnly, Some(checking_vfs())).unwrap();
            let read = || reader.query_texts("SELECT v FROM t WHERE id = 0").unwrap();
            assert_ne!(read(), ["new"]);
            let earlier = index_bytes(&path);
            outside(&path).execute(restart).unwrap();
            node.execute(&["UPDATE t SET v = 'new' WHERE id = 0"]);
            outside(&path).execute(restart).unwrap();
            overwrite_index(&path, &earlier[..4096]);
            if !is_read_first {
                node.execute(&["UPDATE t SET k = v WHERE id = 0"]);
                assert_eq!(node.integer("SELECT k = 'new' FROM t WHERE id = 0"), 1);
            }
            assert_eq!(read(), ["new"], "{restart}");
            assert!(found(&path).is_empty());
        }
    }
}

/// Whoever comes first after the damage may fail. Nothing is lost, and no page is blamed.
#[test]
fn seeded_damage_to_the_index_never_gives_a_wrong_value() {
    let (start, mut failures) = (image(&stopped(filled()).file()), 0);
    for case in seeds(100) {
        let (mut node, rng) = (Node::in_scratch(directory(&start)), &mut Rng::new(case));
        let path = node.scratch.file();
        (0..4).for_each(|_| change(&mut node, rng));
        let earlier = index_bytes(&path);
        if rng.index(2) == 0 {
            node.writer.checkpoint().unwrap();
        }
        (0..4).for_each(|_| change(&mut node, rng));
        // In every second case the shared cache has all pages, so that no file is read.
        let content = if case % 2 == 0 { content } else { cached_content };
        let (right, mut bytes) = (content(&path), index_bytes(&path));
        let frames = bytes[16..20].to_vec();
        match case % 5 {
            // The count of checkpointed frames, and the page of a frame.
            0 => bytes[96..100].copy_from_slice(&frames),
            1 => bytes[136 + 4 * rng.index(frames[0].max(frames[3]).into())] ^= 1,
            // The hash table, and any block.
            2 => bytes[16_384..].copy_from_slice(&earlier[16_384..]),
            3 => bytes[16_384 + 4096 * rng.index(4)..][..4096].fill(0),
            _ => damage(&mut bytes, &earlier, rng.index(4) as u64, rng),
        }
        overwrite_index(&path, &bytes);
        let failure = match case / 5 % 4 {
            0 => content(&path).map(|read| assert!(Ok(read) == right, "case {case}")).err(),
            1 => {
                let writer = Connection::open(&path, Access::ReadWrite, Some(checking_vfs()));
                writer
                    .unwrap()
                    .execute("UPDATE t SET v = v || 'x'; UPDATE t SET v = rtrim(v, 'x')")
                    .err()
            }
            2 => node
                .writer
                .checkpoint()
                .err()
                .map(|it| SqliteError::from_code(it.sqlite_code.unwrap())),
            _ => {
                node = node.restart();
                None
            }
        };
        failures += usize::from(failure.is_some());
        assert!(failure.is_none_or(|it| it.code != code::SQLITE_IOERR_DATA), "case {case}");
        assert!(content(&path).or_else(|_| content(&path)) == right, "case {case}");
        let _node = node.restart();
        assert!(content(&path) == right && !has_unknown(&path), "case {case}");
        assert!(found(&path).is_empty(), "case {case}");
    }
    assert!(failures > 0);
}

/// SQLite itself discards the index only if no other program has the database open.
#[test]
fn a_start_does_not_use_the_index_that_it_finds() {
    let start = image(&stopped(filled()).file());
    for case in seeds(20) {
        let (mut node, rng) = (Node::in_scratch(directory(&start)), &mut Rng::new(case));
        let (path, kind) = (node.scratch.file(), case % 5);
        change(&mut node, rng);
        let earlier = index_bytes(&path);
        (0..4).for_each(|_| change(&mut node, rng));
        let (right, mut bytes) = (content(&path), index_bytes(&path));
        let killed = directory(&image(&path));
        let path = killed.file();
        match kind {
            2 => bytes[..4096].copy_from_slice(&earlier[..4096]),
            _ => damage(&mut bytes, &earlier, kind, rng),
        }
        let other = (case / 5 % 2 == 1).then(|| outside(&path));
        other.iter().for_each(|other| other.execute(OUTSIDE[0]).unwrap());
        overwrite_index(&path, &bytes);
        let _node = Node::in_scratch(killed);
        assert!(content(&path) == right && !has_unknown(&path), "case {case}");
        assert!(found(&path).is_empty(), "case {case}");
    }
}

#[test]
fn a_rebuilt_index_that_lacks_commits_is_not_used() {
    let mut node = filled();
    let path = node.scratch.file();
    node.execute(&["UPDATE t SET v = 'fresh' WHERE id = 150"]);
    flip(&with_suffix(&path, "-wal"), "fresh");
    overwrite_index(&path, &[0; 4096]);
    assert_eq!(content(&path).unwrap_err().primary(), code::SQLITE_IOERR);
}

#[test]
fn frames_that_were_rolled_back_do_not_count() {
    let node = filled();
    let (path, right) = (node.scratch.file(), content(&node.scratch.file()));
    let writer = Connection::open(&path, Access::ReadWrite, Some(checking_vfs())).unwrap();
    let undone = "SAVEPOINT s; UPDATE t SET v = v || v; UPDATE t SET v = 1; ROLLBACK TO s";
    let kept = "UPDATE t SET v = v || 'x'; UPDATE t SET v = rtrim(v, 'x')";
    let sql = format!("PRAGMA cache_size = 2; BEGIN; {undone}; {kept}; {undone}; {kept}; COMMIT");
    writer.execute(&sql).unwrap();
    assert!(content(&path) == right && found(&path).is_empty());
}

#[test]
fn the_side_file_is_compacted() {
    let (mut node, rng) = (filled(), &mut Rng::new(1));
    let (side, mut before) = (with_suffix(node.writer.path(), "-sums"), 0);
    while let Some(bytes) = Some(side.metadata().unwrap().len()).filter(|bytes| *bytes > before) {
        assert!(bytes < 70_000);
        before = bytes;
        node.execute(&[&format!("UPDATE t SET v = printf('%0200d', {})", rng.index(1 << 30))]);
        node.writer.checkpoint().unwrap();
    }
    let node = node.restart();
    assert!(before > 60_000 && !has_unknown(node.writer.path()));
    assert!(found(node.writer.path()).is_empty());
}

#[test]
fn a_file_that_loses_all_its_bytes_is_no_empty_database() {
    let node = filled();
    let path = node.writer.path();
    fs::write(path, "").unwrap();
    assert_eq!(content(path).unwrap_err().code, code::SQLITE_IOERR_DATA);
    assert_eq!(damaged_pages(path), [1]);
}
