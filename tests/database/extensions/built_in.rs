//! The built-in functions on real nodes: beside extensions of the same names, in transactions, and
//! through backups, loads and a replay of the log.

use crate::support::extension::compile;
use crate::support::group::{Group, LIMIT, applied, execute_until_done, query, status};
use crate::support::{Node, TempDir, poll};
use serde_json::{Value, json};
use std::process::Command;

const SCHEMA: [&str; 3] = [
    r"CREATE TABLE docs(id DEFAULT (uuid4()), body CHECK (body REGEXP '^\w+$'), e F32_BLOB(2), hash AS (sha256(body)))",
    "CREATE INDEX by_hash ON docs(hash)",
    "CREATE INDEX near ON docs(libsql_vector_idx(e, 'metric=l2'))",
];
const ROWS: &str = "INSERT INTO docs(body, e) VALUES('a', vector('[0,0]')), ('b', vector('[5,5]'))";
const SEARCH: &str =
    "SELECT body FROM vector_top_k('near', '[4,4]', 2) v JOIN docs ON docs.rowid = v.id";
const CONTENT: &str = "SELECT id, body, hex(e), hex(hash) FROM docs";

fn read(node: &Node, sql: &str) -> Value {
    query(node, "level=linearizable", sql)["results"][0].clone()
}

fn post(node: &Node, path: &str, body: &Value) -> Value {
    node.client().post(path, &body.to_string()).expect("the node answers").json()
}

fn assert_has_the_documents(node: &Node, content: &Value) {
    assert_eq!(&read(node, CONTENT), content);
    assert_eq!(read(node, SEARCH)["values"], json!([["b"], ["a"]]));
    assert_eq!(read(node, "PRAGMA integrity_check")["values"], json!([["ok"]]));
    let wrong = post(node, "/db/execute", &json!(["UPDATE docs SET e = vector('[1]')"]));
    assert!(wrong.to_string().contains("dimensions are different: 1 != 2"), "{wrong}");
}

#[test]
fn an_extension_keeps_its_names_without_a_flag() {
    let dir = TempDir::new("namesakes");
    let library = compile(dir.path(), "sample.so", &["NAMESAKES", "EDITION=7"]);
    let flag = format!("-extensions-path={}", library.display());
    let node = Node::start(&dir.path().join("data"), &[&flag]);
    execute_until_done(&node, "CREATE TABLE IF NOT EXISTS t AS SELECT edition() x");
    let theirs =
        "SELECT 'a' REGEXP 'b', median(1), vector_distance_cos(1, 2), reverse('ab'), var_pop(1)";
    assert_eq!(read(&node, theirs)["values"], json!([[7, 7, 7, 7, 7]]));
    assert_eq!(node.rows(theirs), [[7, 7, 7, 7, 7]]);
    assert_eq!(node.number("SELECT bit_or(5)"), 5);
    assert_eq!(read(&node, "SELECT sha256('a'), uuid4()")["values"], json!([[7, 7]]));
    assert_eq!(read(&node, "SELECT vector('[1]')")["error"], "no such function: vector");

    // These two are not marked as deterministic.
    let refused = post(&node, "/db/execute", &json!(["INSERT INTO t VALUES(sha256('a'))"]));
    assert!(refused.to_string().contains("-extensions-trust sha256"), "{refused}");
    node.execute(r#"["UPDATE t SET x = uuid4()"]"#);
    assert_eq!(node.number("SELECT length(x) FROM t"), 36);
}

#[test]
fn a_transaction_searches_its_own_rows_and_all_replicas_store_the_same() {
    let group = Group::start("built-in", 3, &[]);
    let node = group.node(group.follower());
    poll("feature level 4", LIMIT, || {
        (status(node, "upgrade.level").as_u64() >= Some(4)).then_some(())
    });
    node.execute(&json!(SCHEMA).to_string());
    let steps =
        json!([ROWS, SEARCH, "UPDATE docs SET body = (SELECT median(rowid * 2) | 0 FROM docs)"]);
    let begun = post(node, "/db/transactions", &steps);
    assert_eq!(begun["results"][1]["values"], json!([["b"], ["a"]]), "{begun}");
    assert_eq!(read(node, SEARCH)["values"], Value::Null);
    let id = begun["transaction"].as_str().expect("it is open");
    let committed = post(node, &format!("/db/transactions/{id}/commit"), &json!([]));
    assert_eq!(committed, json!({"results": []}));
    assert_eq!(read(node, SEARCH)["values"], json!([[3], [3]]));
    group.assert_equal_copies(&["docs"]);
}

#[test]
fn every_kind_of_backup_keeps_the_functions_and_the_index() {
    let dir = TempDir::new("built-in-backups");
    let settings = dir.path().join("backup.json");
    let continuous = json!({
        "version": 1, "type": "file", "continuous": true, "lag": "100ms",
        "sub": {"dir": dir.path().join("archive")}
    });
    std::fs::write(&settings, continuous.to_string()).expect("the directory is writable");
    let flag = format!("-auto-backup={}", settings.display());
    let node = Node::start(&dir.path().join("data"), &[&flag]);
    let program = || Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    node.execute(&json!(SCHEMA).to_string());
    poll("a base backup", LIMIT, || {
        program().arg("backups").arg(&settings).output().ok()?.status.success().then_some(())
    });
    node.execute(&json!([ROWS]).to_string());
    let (content, written) = (read(&node, CONTENT), applied(&node));

    let other = Node::start(&dir.path().join("other"), &[]);
    for options in ["fmt=sql", "", "vacuum"] {
        let backup = node.client().get(&format!("/db/backup?{options}")).expect("an answer");
        let loaded = other.client().call("POST", "/db/load", &[], &backup.body).expect("an answer");
        assert!(loaded.status == 200 && !loaded.text().contains("error"), "{}", loaded.text());
        assert_has_the_documents(&other, &content);
        other.execute(r#"["DROP TABLE docs"]"#);
    }

    poll("the archived log", LIMIT, || {
        (status(&node, "continuous_backups.sent_index").as_u64()? >= written).then_some(())
    });
    let restored = dir.path().join("restored");
    let restore = program().arg("restore").args([&settings, &restored]).output().expect("it runs");
    assert!(restore.status.success(), "{restore:?}");
    assert_has_the_documents(&Node::start(&restored, &[]), &content);
}

#[test]
fn a_read_ends_at_its_deadline_although_its_calls_are_few() {
    let dir = TempDir::new("built-in-deadline");
    let node = Node::start(dir.path(), &[]);
    // Without the count of their work, SQLite would never look at the clock.
    let calls = ["zeroblob(100000) REGEXP '(?s).{5000}x'"; 50].join(", ");
    let answer = query(&node, "db_timeout=1ms", &format!("SELECT {calls}"));
    assert_eq!(answer["results"][0]["error"], "query timeout", "{answer}");
}

#[test]
fn a_search_that_outgrows_the_page_cache_finds_rows_all_over_the_table() {
    let dir = TempDir::new("built-in-scan");
    let node = Node::start(dir.path(), &[]);
    let rows =
        "INSERT INTO t WITH RECURSIVE c(n) AS (VALUES(1) UNION ALL SELECT n + 1 FROM c LIMIT 4000)
                SELECT zeroblob(3000), vector('[' || (n % 1000) || ']') FROM c";
    let index = "CREATE INDEX i ON t(libsql_vector_idx(e, 'metric=l2'))";
    node.execute(&json!(["CREATE TABLE t(padding, e F32_BLOB(1))", index, rows]).to_string());
    let search =
        "SELECT id, length(padding) FROM vector_top_k('i', '[7]', 4) JOIN t ON t.rowid = id";
    for _ in 0..2 {
        let expected = [7, 1007, 2007, 3007].map(|id| [id, 3000]);
        assert_eq!(read(&node, search)["values"], json!(expected));
    }
}
