//! The same log gives the same database, however its entries are grouped and whenever a node
//! restarts, also while the extensions change.
//!
//! `extensions::provide` changes what the whole process offers, so tests that call it run alone.

use crate::support::extension::compile;
use crate::support::{TempDir, is_alone};
use ferrolite_base::command::{Action, Command, Extensions, Outcome, Request, Statement};
use ferrolite_sql::integrity::dump;
use ferrolite_sql::{Item, Writer, WriterOptions, extensions};
use raft::{ClusterId, Index, LogId, Term};
use std::path::Path;

fn open(path: &Path) -> Writer {
    let options = WriterOptions { foreign_keys: false, cluster: ClusterId(1) };
    Writer::open(path, &options).expect("the file is sound")
}

fn entries(actions: Vec<Action>) -> Vec<(LogId, Item)> {
    let entry = |(action, index): (Action, u64)| {
        let (unix_time_us, seed) = (index as i64, index);
        let id = LogId { term: Term(1), index: Index(index) };
        (id, Item::Command(Command { unix_time_us, seed, action, request: None }))
    };
    actions.into_iter().zip(1..).map(entry).collect()
}

fn execute(sql: &str) -> Action {
    let statements = vec![Statement { sql: sql.to_owned(), parameters: Vec::new() }];
    Action::Execute(Request { statements, ..Request::default() })
}

/// An outcome without the time that its statements took.
fn shown(outcome: &Outcome) -> String {
    let bytes = outcome.encode_timeless(usize::MAX).expect("there is no limit");
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn the_place_in_the_log_decides_which_extensions_an_entry_uses() {
    if !is_alone() {
        return;
    }
    let dir = TempDir::new("extension-log");
    let edition = |number: &str| -> Extensions {
        let library =
            compile(&dir.path().join(number), "sample.so", &[&format!("EDITION={number}")]);
        let offered = extensions::provide(&dir.path().join("data"), &[library], &[]);
        (*offered.expect("it can be loaded")).clone()
    };
    let (first, second) = (edition("1"), edition("2"));
    assert_ne!(first, second);
    let write = || execute("INSERT INTO t SELECT count(*), edition(), rot13('a') FROM t");
    let log = entries(vec![
        execute("CREATE TABLE t(n, edition, x)"),
        write(),
        Action::UseExtensions(first),
        write(),
        execute("CREATE INDEX i ON t(rot13(x))"),
        Action::UseExtensions(second.clone()),
        write(),
        execute("INSERT INTO t VALUES(0, 0, place())"),
        Action::Vacuum,
        write(),
        Action::UseExtensions(Extensions::default()),
        execute("DELETE FROM t WHERE n = 0"),
        Action::UseExtensions(second),
        write(),
    ]);
    let mut dumps = Vec::new();
    for (name, size, restarts) in [("all", log.len(), false), ("one", 1, false), ("three", 3, true)]
    {
        let path = dir.path().join(name);
        let mut writer = open(&path);
        let mut outcomes = Vec::new();
        for batch in log.chunks(size) {
            outcomes.extend(writer.apply_batch(batch).expect("the machine works"));
            if restarts {
                drop(writer);
                writer = open(&path);
            }
        }
        let outcomes: Vec<_> = outcomes.iter().map(shown).collect();
        dumps.push((outcomes, dump::logical_dump(writer.connection()).expect("it can be read")));
    }
    assert_eq!(dumps[0], dumps[1]);
    assert_eq!(dumps[0], dumps[2]);
    let (outcomes, dump) = &dumps[0];
    assert!(outcomes[1].contains("no such function: edition"), "{}", outcomes[1]);
    assert!(outcomes[7].contains("deterministic"), "{}", outcomes[7]);
    assert!(dump.contains("i1|i2|t1:n|"), "{dump}");
}

#[test]
fn entries_are_not_applied_without_the_extensions_that_they_need() {
    let dir = TempDir::new("extension-lack");
    let library = ferrolite_base::command::Extension { name: "gone.so".to_owned(), hash: [7; 32] };
    let lost = Extensions { libraries: vec![library], trusted: Vec::new() };
    let log = entries(vec![
        execute("CREATE TABLE t(x)"),
        Action::UseExtensions(lost),
        Action::Barrier,
        execute("INSERT INTO t VALUES(1)"),
    ]);
    let path = dir.path().join("db.sqlite");
    let mut writer = open(&path);
    writer.apply_batch(&log[..3]).expect("these need no extension");
    for _ in 0..2 {
        let fatal = writer.apply_batch(&log[3..]).expect_err("it may need the extension");
        assert!(fatal.text.contains("missing here: gone.so (070707070707)"), "{fatal}");
        assert!(fatal.is_of_machine(), "the entry is not to blame");
        assert_eq!(writer.applied().id.index, Index(3));
        drop(writer);
        writer = open(&path);
    }
}

#[test]
fn writes_do_not_get_functions_that_depend_on_when_the_database_was_opened() {
    if !is_alone() {
        return;
    }
    let dir = TempDir::new("extension-remembers");
    let library = compile(dir.path(), "remembers.so", &["REMEMBERS"]);
    let offered = extensions::provide(&dir.path().join("data"), &[library], &[]);
    let log = entries(vec![
        Action::UseExtensions((*offered.expect("it can be loaded")).clone()),
        execute("CREATE TABLE remembered(x)"),
        execute("INSERT INTO remembered VALUES(remembered())"),
    ]);
    for restarts in [false, true] {
        let path = dir.path().join(format!("db-{restarts}"));
        let mut writer = open(&path);
        writer.apply_batch(&log[..2]).expect("the machine works");
        if restarts {
            drop(writer);
            writer = open(&path);
        }
        writer.apply_batch(&log[2..]).expect("the machine works");
        let dump = dump::logical_dump(writer.connection()).expect("it can be read");
        assert!(!dump.contains("i1"), "{restarts}: {dump}");
    }
}
