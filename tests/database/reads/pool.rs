//! The pool of read connections: deadlines, waiting, closing, isolation between clients, many
//! threads.

use super::*;
use ferrolite_base::command::{Column, ResultSink, SinkFull, ValueRef};
use ferrolite_sql::ReadError;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

/// Calls a function for each row, and keeps the errors.
struct OnRow<F>(F, Vec<String>);

impl<F: FnMut()> ResultSink for OnRow<F> {
    fn begin_rows(&mut self, _: &[Column]) {}
    fn row(&mut self, _: &[ValueRef<'_>]) -> Result<(), SinkFull> {
        (self.0)();
        Ok(())
    }
    fn end_rows(&mut self, _: f64) {}
    fn write(&mut self, _: i64, _: i64, _: f64) {}
    fn error(&mut self, text: &str, _: bool) {
        self.1.push(text.to_owned());
    }
}

#[test]
fn a_deadline_ends_only_its_own_statement() {
    let database = Database::new("CREATE TABLE t (a)");
    let readers = database.readers_with(|options| {
        (options.connections_max, options.read_time_max) = (1, Duration::from_secs(3600));
    });
    let mut results = with_deadline(|deadline| {
        let mut results: Vec<StatementResult> = Vec::new();
        let statements = request(&["SELECT 1", ENDLESS, "SELECT 2"]);
        readers.query(&statements, Some(deadline), &mut results).ok()?;
        matches!(results[0], StatementResult::Rows { .. }).then_some(results)
    });
    for late in &results[1..] {
        assert_eq!(
            *late,
            StatementResult::Error { text: "query timeout".to_owned(), is_read: true }
        );
    }
    // The same connection still works like a new one.
    assert_eq!(
        answer(&readers, &["SELECT 3 AS a"]),
        r#"[{"columns":["a"],"types":["integer"],"values":[[3]]}]"#
    );
    assert_eq!(readers.status().open, 1);
    // Each row takes long, but only a few steps of SQLite's virtual machine.
    let slow_rows = "WITH RECURSIVE c(x) AS (SELECT 1 UNION ALL SELECT x+1 FROM c) SELECT length(hex(zeroblob(300000))) FROM c";
    with_deadline(|deadline| {
        let mut late_rows = 0;
        let mut sink = OnRow(|| late_rows += usize::from(Instant::now() > deadline), Vec::new());
        readers.query(&request(&[slow_rows]), Some(deadline), &mut sink).ok()?;
        assert_eq!(sink.1, ["query timeout"]);
        assert!(late_rows < 1000, "{late_rows} rows after the deadline");
        Some(())
    });
    // If the deadline has already passed, the whole request fails.
    let past = Some(Instant::now());
    assert_eq!(
        readers.query(&request(&["SELECT 1"]), past, &mut results),
        Err(ReadError::DeadlineExceeded)
    );
    // Without a deadline, the limit of the pool applies.
    let results = with_deadline(|deadline| {
        let time = deadline.saturating_duration_since(Instant::now());
        let impatient = database.readers_with(|options| options.read_time_max = time);
        let mut sink = OnRow(|| (), Vec::new());
        impatient.query(&request(&[ENDLESS]), None, &mut sink).ok().map(|()| sink.1)
    });
    assert_eq!(results, ["query timeout"]);
}

#[test]
fn a_read_waits_for_a_free_connection_until_its_deadline() {
    let database = Database::new("CREATE TABLE t (a)");
    let readers = database.readers_with(|options| options.connections_max = 2);
    let (one, release) = (request(&["SELECT 1"]), Barrier::new(3));
    // A read that begins too late does not wait. Only the count shows that all three have.
    wait_until(|| {
        let waits_before = readers.status().wait_count;
        let outcomes = std::thread::scope(|scope| {
            for _ in 0..2 {
                let mut holding = OnRow(|| _ = release.wait(), Vec::new());
                let (readers, one) = (&readers, &one);
                scope.spawn(move || readers.query(one, None, &mut holding).unwrap());
            }
            wait_until(|| readers.status().in_use == 2);
            // A read with more time gets the first connection that becomes free.
            scope.spawn(|| readers.query(&one, None, &mut Vec::new()).unwrap());
            let soon = || Some(Instant::now() + Duration::from_millis(20));
            let outcomes =
                (readers.query(&one, soon(), &mut Vec::new()), readers.only_reads(&one, soon()));
            release.wait();
            outcomes
        });
        assert_eq!(outcomes, (Err(ReadError::DeadlineExceeded), Err(ReadError::DeadlineExceeded)));
        readers.status().wait_count >= waits_before + 3
    });
    let status = readers.status();
    assert_eq!((status.open, status.in_use, status.idle), (2, 0, 2));
    assert!(status.wait_us > 0, "{status:?}");
}

#[test]
fn a_closed_pool_closes_the_file() {
    let database = Database::new("CREATE TABLE t (a); INSERT INTO t VALUES('old')");
    let readers = Arc::new(database.readers());
    answer(&readers, &["SELECT 1"]);
    let long = {
        let readers = Arc::clone(&readers);
        std::thread::spawn(move || {
            let mut results: Vec<StatementResult> = Vec::new();
            readers.query(&request(&[ENDLESS, ENDLESS]), None, &mut results).unwrap();
            results
        })
    };
    wait_until(|| readers.status().in_use == 1);
    readers.close(Duration::from_millis(20));
    assert_eq!(readers.status().open, 0);
    assert!(
        long.join()
            .unwrap()
            .iter()
            .all(|r| matches!(r, StatementResult::Error { text, .. } if text == "interrupted"))
    );
    assert_eq!(
        readers.query(&request(&["SELECT 1"]), None, &mut Vec::new()),
        Err(ReadError::Closed)
    );
    assert_eq!(readers.only_reads(&request(&["SELECT 1"]), None), Err(ReadError::Closed));
    readers.reopen();
    assert!(answer(&readers, &["SELECT a FROM t"]).contains("old"));
}

#[test]
fn a_missing_or_invalid_file_is_an_error_of_the_request() {
    let database = Database::new("CREATE TABLE t (a)");
    let missing = Readers::open(&database.dir.join("none.sqlite"), ReaderOptions::default());
    assert!(matches!(
        missing.query(&request(&["SELECT 1"]), None, &mut Vec::new()),
        Err(ReadError::Open(_))
    ));
    assert_eq!(missing.status().open, 0);
    let junk = database.dir.join("junk.sqlite");
    std::fs::write(&junk, [b'x'; 5000]).unwrap();
    let junk = Readers::open(&junk, ReaderOptions::default());
    let outcome = junk.query(&request(&["SELECT * FROM sqlite_schema"]), None, &mut Vec::new());
    assert!(matches!(outcome, Err(ReadError::Broken(_) | ReadError::Open(_))), "{outcome:?}");
    assert_eq!(junk.status().open, 0, "a connection to a damaged file must not be reused");
}

#[test]
fn sixty_four_threads_read_beside_a_writer() {
    let database = Database::new(
        "CREATE TABLE t (id INTEGER PRIMARY KEY, a INTEGER, b INTEGER); INSERT INTO t VALUES(1, 0, 0)",
    );
    let readers = Arc::new(database.readers_with(|options| options.connections_max = 16));
    let descriptors_before = open_descriptors(&database.dir);
    let stop = Arc::new(AtomicBool::new(false));
    let reads = Arc::new(AtomicU64::new(0));
    let threads: Vec<_> = (0..64)
        .map(|number| {
            let (readers, stop, reads) = (readers.clone(), stop.clone(), reads.clone());
            std::thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    let request = request(&[
                        "SELECT a FROM t",
                        "SELECT b FROM t WHERE id = 1",
                        "SELECT nope",
                        "SELECT random()",
                    ]);
                    let mut results: Vec<StatementResult> = Vec::new();
                    readers.query(&request, None, &mut results).unwrap();
                    let first = |at: usize| match &results[at] {
                        StatementResult::Rows { rows, .. } => rows[0][0].clone(),
                        other => panic!("{other:?}"),
                    };
                    assert_eq!(first(0), first(1), "both columns are written in one transaction");
                    reads.fetch_add(1, Ordering::Relaxed);
                    if number % 8 == 0 {
                        readers.query(&request, Some(Instant::now()), &mut Vec::new()).ok();
                    }
                }
            })
        })
        .collect();
    let mut writes = 0;
    while writes < 100 || reads.load(Ordering::Relaxed) < 2000 {
        assert!(!threads.iter().any(|thread| thread.is_finished()), "a reader has panicked");
        writes += 1;
        database.writer.execute("UPDATE t SET a = a + 1, b = b + 1").unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    threads.into_iter().for_each(|thread| thread.join().unwrap());
    let status = readers.status();
    assert!(status.open <= 16 && status.in_use == 0 && status.idle == status.open, "{status:?}");
    // SQLite keeps the descriptor of a closed connection while another connection (here the writer)
    // holds locks on the file, and reuses it for the next connection. So the number of descriptors
    // is limited by the highest number of connections that were open at once.
    let descriptors = open_descriptors(&database.dir);
    assert!(descriptors <= descriptors_before + 2 * status.open, "{descriptors}");
    for _ in 0..5 {
        readers.close(Duration::ZERO);
        readers.reopen();
        answer(&readers, &["SELECT 1"]);
        assert!(open_descriptors(&database.dir) <= descriptors);
    }
}

#[test]
fn status_shows_the_state_of_the_pool() {
    let database = Database::new("CREATE TABLE t (a); INSERT INTO t VALUES(zeroblob(100000))");
    let readers = database.readers();
    let status =
        readers.database_status(vec![("foreign_keys".to_owned(), "0".to_owned())]).unwrap();
    assert_eq!(status.path, database.path());
    assert_eq!(status.db_bytes, status.page_bytes * status.page_count);
    assert!(status.db_bytes > 100_000 && status.wal_bytes > 100_000 && status.last_modified_us > 0);
    assert!(status.compile_options.iter().any(|option| option == "ENABLE_FTS5"));
    let ro: Vec<_> =
        status.pragmas_ro.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    assert_eq!(
        ro,
        [
            ("busy_timeout", "5000"),
            ("foreign_keys", "0"),
            ("journal_mode", "wal"),
            ("synchronous", "0"),
            ("wal_autocheckpoint", "1000")
        ]
    );
    assert_eq!((status.readers_max, status.readers_open), (256, 1));
    assert_eq!(status.pragmas_rw.len(), 1);
}

#[test]
fn pragmas_of_one_client_do_not_affect_the_next() {
    let database = Database::new("CREATE TABLE t (a TEXT); INSERT INTO t VALUES('A'), ('b')");
    // The pool has one connection, so that the next client certainly gets the same one.
    let readers = database.readers_with(|options| options.connections_max = 1);
    let looks = [
        "PRAGMA foreign_keys",
        "PRAGMA case_sensitive_like",
        "PRAGMA cache_size",
        "PRAGMA busy_timeout",
        "PRAGMA reverse_unordered_selects",
        "PRAGMA recursive_triggers",
        "PRAGMA query_only",
        "PRAGMA locking_mode",
        "PRAGMA temp_store",
        "PRAGMA mmap_size",
        "PRAGMA trusted_schema",
        "PRAGMA writable_schema",
        "PRAGMA max_page_count",
        "PRAGMA full_column_names",
        "PRAGMA soft_heap_limit",
        "PRAGMA hard_heap_limit",
        "PRAGMA analysis_limit",
        "SELECT a FROM t WHERE a LIKE 'a'",
        "SELECT a FROM t",
    ];
    let before = answer(&readers, &looks);
    for pragma in [
        "PRAGMA foreign_keys=ON",
        "PRAGMA case_sensitive_like=ON",
        "PRAGMA cache_size=1",
        "PRAGMA busy_timeout=1",
        "PRAGMA reverse_unordered_selects=1",
        "PRAGMA recursive_triggers=1",
        "PRAGMA locking_mode=EXCLUSIVE",
        "PRAGMA temp_store=MEMORY",
        "PRAGMA mmap_size=100000",
        "PRAGMA trusted_schema=OFF",
        "PRAGMA main.writable_schema=ON",
        "PRAGMA max_page_count=5",
        "PRAGMA full_column_names=1",
        "PRAGMA soft_heap_limit=1000000",
        "PRAGMA hard_heap_limit=1000000",
        "PRAGMA analysis_limit=7",
        "PRAGMA shrink_memory",
        "PRAGMA defer_foreign_keys=1",
        "EXPLAIN PRAGMA cache_size=3",
    ] {
        answer(&readers, &[pragma]);
        answer(&readers, &[pragma, "SELECT 1"]);
    }
    assert_eq!(answer(&readers, &looks), before);
    assert_eq!(readers.status().open, 1);
}

fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "waited too long");
        std::thread::yield_now();
    }
}

/// Returns the files below `dir` that this process has open.
fn open_descriptors(dir: &Path) -> usize {
    let Ok(all) = std::fs::read_dir("/proc/self/fd") else { return 0 };
    all.flatten()
        .filter(|fd| std::fs::read_link(fd.path()).is_ok_and(|file| file.starts_with(dir)))
        .count()
}
