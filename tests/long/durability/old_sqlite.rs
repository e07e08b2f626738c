//! Writes of feature level 9 keep the results of SQLite 3.54.1. Each patch in
//! `src/sqlite/patches/3.54` has a file of SQL in `tests/fixtures/sqlite-3.54`, and beside it the
//! responses of release 0.8.0. A paragraph is a request, and a line is a statement.
//!
//! To record a new file, set `FERROLITE_RECORD=1` and name 0.8.0 in `FERROLITE_TEST_SERVER`.

use crate::support::hrana::{Stream, execute};
use crate::support::{Node, TempDir};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// These patches restore what no response at level 9 shows, such as steps, unused bytes, or the
/// behaviour of extensions. The files of all others must give other responses at the newest level.
const INVISIBLE: &[&str] = &[
    "expressions-schema-functions",
    "search-fts5-flushes",
    "statements-automatic-index-seeks",
    "statements-nested-schema-changes",
    "statements-new-virtual-tables",
    "statements-schema-resets",
    "statements-statement-ends",
    "statements-view-columns",
    "values-copied-rows",
    "values-journal-assertion",
    "values-recompiling",
    "values-unused-bytes",
];

fn fixtures() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/sqlite-3.54")
}

fn names(dir: &Path, ending: &str) -> BTreeSet<String> {
    let files = fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap());
    files.filter_map(|name| Some(name.strip_suffix(ending)?.to_owned())).collect()
}

/// A write in front sends the reads through the log too.
fn request(node: &Node, statements: &[&str]) -> Vec<Value> {
    let body = json!([&["PRAGMA user_version = 0"], statements].concat()).to_string();
    let reply = node.client().post("/db/request?keep_going", &body).unwrap();
    assert_eq!(reply.status, 200, "{body}: {}", reply.text());
    reply.json()["results"].as_array().unwrap()[1..].to_vec()
}

/// Only an interactive transaction goes on after an error, and shows what that has left.
fn session(node: &Node, statements: &[&str]) -> Vec<Value> {
    let mut stream = Stream::of(node);
    let mut run = |sql: &&str| {
        let result = stream.send(json!([execute(sql)]))[0].take();
        let rows = result["response"]["result"]["rows"].as_array().into_iter().flatten();
        let values =
            |row: &Value| row.as_array().unwrap().iter().map(|it| it["value"].clone()).collect();
        json!({"error": result["error"]["message"], "values": rows.map(values).collect::<Vec<Value>>()})
    };
    let results = statements.iter().map(&mut run).collect();
    stream.send(json!([{"type": "close"}]));
    results
}

/// One line for each statement.
fn responses(name: &str, flags: &[&str]) -> String {
    let dir = TempDir::new("old-sqlite");
    let node = Node::start(&dir.path().join("node"), &[&["-fk=false"], flags].concat());
    let mut lines = String::new();
    for paragraph in
        fs::read_to_string(fixtures().join(format!("{name}.sql"))).unwrap().split("\n\n")
    {
        let statements =
            Vec::from_iter(paragraph.lines().filter(|it| !it.is_empty() && !it.starts_with("--")));
        let send = if statements.contains(&"BEGIN") { session } else { request };
        for (sql, mut result) in statements.iter().zip(send(&node, &statements)) {
            // Operands hold addresses and the numbers of opcodes.
            if sql.starts_with("EXPLAIN")
                && !sql.starts_with("EXPLAIN QUERY PLAN")
                && let Some(rows) = result["values"].as_array()
            {
                result = rows.iter().map(|row| row[1].clone()).collect();
            }
            lines += &format!("{result}\n");
        }
    }
    lines
}

fn assert_recorded(area: &str) {
    for name in names(&fixtures(), ".sql").iter().filter(|name| name.starts_with(area)) {
        let old = responses(name, &["-feature-level-max=9"]);
        let file = fixtures().join(format!("{name}.jsonl"));
        if std::env::var_os("FERROLITE_RECORD").is_some() {
            if !file.exists() {
                fs::write(file, old).unwrap();
            }
            continue;
        }
        let recorded = fs::read_to_string(file).unwrap();
        assert_eq!(old.lines().collect::<Vec<_>>(), recorded.lines().collect::<Vec<_>>(), "{name}");
        let is_same = responses(name, &[]) == recorded;
        assert_eq!(is_same, INVISIBLE.contains(&name.as_str()), "{name} at the newest level");
    }
}

macro_rules! areas {
    ($($area:ident),+) => {
        const AREAS: &[&str] = &[$(stringify!($area)),+];
        $(#[test]
        fn $area() {
            assert_recorded(stringify!($area));
        })+
    };
}

areas!(expressions, planner, search, selects, statements, values);

#[test]
fn every_patch_has_a_recorded_test() {
    let patches = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/sqlite/patches/3.54");
    let mut patches = names(&patches, ".patch");
    assert!(patches.remove("00-switch"));
    assert_eq!(patches, names(&fixtures(), ".sql"));
    assert!(patches.iter().all(|name| AREAS.iter().any(|area| name.starts_with(area))));
}
