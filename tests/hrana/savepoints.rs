//! Prevents: an import that skips duplicates as SQLAlchemy does, without RELEASE, stores nothing.

use crate::support::Rng;
use crate::support::hrana::{Server, Stream, alarms, execute};
use serde_json::{Value, json};

/// Every second row is a duplicate, which leaves its savepoint open.
fn import(duplicates: usize, first: usize) -> Vec<String> {
    let pair = |n| {
        let insert = format!("INSERT INTO t VALUES({n})");
        let end = [format!("RELEASE new{n}"), format!("ROLLBACK TO old{n}")];
        let [release, roll_back] = end;
        let [new, old] = [format!("SAVEPOINT new{n}"), format!("SAVEPOINT old{n}")];
        [new, insert.clone(), release, old, insert, roll_back]
    };
    (first..first + duplicates).flat_map(pair).collect()
}

#[test]
fn an_import_may_skip_thousands_of_duplicates() {
    let server = Server::start(&[]);
    let mut stream = Stream::of(&server.node);
    for (round, (begin, count)) in [("BEGIN", 2000), ("BEGIN CONCURRENT", 300)].iter().enumerate() {
        stream.run(begin);
        stream.send(import(*count, round * 10_000).iter().map(|sql| execute(sql)).collect());
        stream.run("COMMIT");
    }
    assert_eq!(server.count(), 2300);
    let whole = [vec!["BEGIN".to_owned()], import(1000, 20_000), vec!["COMMIT".to_owned()]];
    let steps: Value = whole.concat().iter().map(|sql| json!({"stmt": {"sql": sql}})).collect();
    stream.send(json!([{"type": "batch", "batch": {"steps": steps}}]));
    assert_eq!((server.count(), alarms(&server.node)), (3300, None));
}

const SCHEMA: &str = "CREATE TABLE r(id INTEGER PRIMARY KEY, n DEFAULT 0, v)";
const FILL: &str = "INSERT INTO r(v) WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c
    WHERE n < 200) SELECT printf('%01000d', n) FROM c";
const CHECK: &str = "SELECT concat_ws(' ', count(*), sum(n * id), sum(length(v) * id)) FROM r";

/// The stack of savepoints grows and shrinks by more than the number that SQLite tracks.
fn random_script(seed: u64) -> Vec<String> {
    let mut random = Rng::new(seed);
    let mut below = |end: u64| random.below(end);
    let mut script = Vec::new();
    let mut open = 0;
    for _ in 0..2000 {
        let id = below(220);
        let sql = match below(200) {
            0 | 1 if open > 0 => {
                open -= below(open.min(90));
                script.push(format!("ROLLBACK TO s{}", open - 1));
                CHECK.to_owned()
            }
            2 if open > 0 => {
                open -= 1 + below(open.min(90));
                format!("RELEASE s{open}")
            }
            3..20 if open > 0 => {
                open -= 1;
                format!("RELEASE s{open}")
            }
            20..30 if open > 0 => format!("ROLLBACK TO s{}", open - 1),
            30..50 => format!("UPDATE r SET n = n + 1 WHERE id = {id}"),
            50..55 => format!("UPDATE r SET n = n + abs(1) WHERE id BETWEEN {id} AND {id} + 9"),
            55..60 => format!("DELETE FROM r WHERE id BETWEEN {id} AND {id} + 4"),
            60..70 => format!("REPLACE INTO r VALUES({id}, 1, zeroblob({}))", below(9000)),
            _ => {
                open += 1;
                format!("SAVEPOINT s{}", open - 1)
            }
        };
        script.push(sql);
    }
    while open > 0 {
        open -= 1 + below(open.min(70));
        script.extend([format!("ROLLBACK TO s{open}"), CHECK.to_owned()]);
    }
    script
}

#[test]
fn a_rollback_to_any_of_many_savepoints_does_what_sqlite_does() {
    let server = Server::start(&[]);
    server.node.execute(&json!([SCHEMA, FILL]).to_string());
    let sqlite = rusqlite::Connection::open_in_memory().unwrap();
    sqlite.execute_batch(&format!("{SCHEMA}; {FILL}")).unwrap();
    let mut stream = Stream::of(&server.node);
    for seed in 0..4 {
        let end = ["COMMIT", CHECK].map(str::to_owned);
        let script = [&["BEGIN".to_owned()], &random_script(seed)[..], &end].concat();
        let steps = Vec::from_iter(script.iter().map(|sql| json!({"stmt": {"sql": sql}})));
        // A whole transaction runs in the applier, and one in two parts on an overlay first.
        let (first, rest) = steps.split_at(seed as usize % 2);
        let batch = |steps: &[Value]| json!({"type": "batch", "batch": {"steps": steps}});
        let mut responses = stream.send(json!([batch(first), batch(rest)]));
        let results = responses[1]["response"]["result"]["step_results"].take();
        script[..first.len()].iter().for_each(|sql| sqlite.execute_batch(sql).unwrap());
        for (at, sql) in script[first.len()..].iter().enumerate() {
            assert!(results[at].is_object(), "seed {seed}: {sql} has failed");
            if sql != CHECK {
                sqlite.execute_batch(sql).unwrap();
                continue;
            }
            let expected: String = sqlite.query_row(sql, [], |row| row.get(0)).unwrap();
            assert_eq!(results[at]["rows"][0][0]["value"], expected, "seed {seed}, step {at}");
        }
    }
    assert_eq!(server.node.rows("PRAGMA integrity_check"), [["ok"]]);
    assert_eq!(alarms(&server.node), None);
}

#[test]
fn memory_limits_the_savepoints() {
    let server = Server::start(&["-memory-budget=64MB"]);
    let mut stream = Stream::of(&server.node);
    let open = |count| json!([{"type": "sequence", "sql": "SAVEPOINT s;".repeat(count)}]);
    stream.run("BEGIN");
    assert_eq!(stream.send(open(50_000))[0]["type"], "ok");
    let refusal = stream.send(open(20_000)).to_string();
    assert!(refusal.contains("savepoints need too much memory"), "{refusal}");
    stream.run("ROLLBACK");
    // The memory is free again.
    stream.run("BEGIN");
    assert_eq!(stream.send(open(255))[0]["type"], "ok");
}
