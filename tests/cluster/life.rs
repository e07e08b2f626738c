//! The life of a database on three nodes: the small form of `tests/bench/life.py`.

use crate::support::changes::Listener;
use crate::support::databases::load;
use crate::support::group::{Group, LIMIT, applied};
use crate::support::moments as any_moment;
use crate::support::moments::Seen;
use crate::support::{Node, TempDir, poll};
use serde_json::{Value, json};

const ROWS: u64 = 3000;
const INDEX: &str = "CREATE INDEX by_amount ON t(amount)";
const CONTENT: &str = "SELECT count(*), sum(amount), sum(cents), sum(length(note)) FROM t";

/// Over a megabyte, also after the deletion, so that it has several parts.
fn dump() -> String {
    let row = |n: u64| {
        let key = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        format!("INSERT INTO t VALUES('{key:016x}',{n},'{}');\n", "ä".repeat(300))
    };
    let rows: String = (0..ROWS).map(row).collect();
    format!("BEGIN;\nCREATE TABLE t(id TEXT PRIMARY KEY, amount, note);\n{rows}COMMIT;\n")
}

fn post(node: &Node, path: &str, body: &Value) -> Value {
    let reply = node.client().with_timeout(LIMIT).post(path, &body.to_string()).expect("an answer");
    assert!(reply.status == 200 && !reply.text().contains("error"), "{path}: {}", reply.text());
    reply.json()
}

fn load_well(node: &Node, body: &[u8]) {
    let reply = load(node, "", &[], body);
    assert!(reply.status == 200 && !reply.text().contains("error"), "{}", reply.text());
}

#[test]
fn a_database_is_loaded_migrated_and_comes_back_from_every_kind_of_backup() {
    // The limit of a body does not hold for loads, and larger SQL is staged.
    let group = Group::start("cluster-life", 3, &["-http-max-body-size=100000"]);
    let node = group.node(group.follower());
    let failed = load(node, "", &[], dump().replace("COMMIT", "ROLLBACK").as_bytes());
    let error = format!("the dump ends with ROLLBACK (line {}; nothing was kept)", ROWS + 3);
    assert_eq!(failed.json(), json!({"results": [{"error": error}]}));
    load_well(node, dump().as_bytes());
    let migration = json!([
        INDEX,
        "ALTER TABLE t ADD COLUMN cents",
        "UPDATE t SET cents = amount % 100",
        "CREATE TABLE rebuilt(id TEXT PRIMARY KEY, amount, note, cents NOT NULL)",
        "INSERT INTO rebuilt SELECT * FROM t",
        "DROP TABLE t",
        "ALTER TABLE rebuilt RENAME TO t",
        INDEX,
    ]);
    let begun = post(node, "/db/transactions", &migration);
    let id = begun["transaction"].as_str().expect("an id");
    post(node, &format!("/db/transactions/{id}/commit"), &json!([]));
    node.execute(r#"["DELETE FROM t WHERE amount % 3 = 0"]"#);
    node.execute(r#"["VACUUM"]"#);
    let content = node.rows(CONTENT);
    assert_eq!(content[0][0], json!(ROWS / 3 * 2));
    for format in ["fmt=binary", "vacuum", "fmt=delete", "fmt=sql"] {
        for compress in ["", "&compress"] {
            let backup = node.client().get(&format!("/db/backup?{format}{compress}"));
            node.execute(r#"["DROP TABLE t"]"#);
            load_well(node, &backup.expect("a complete answer").body);
            assert_eq!(node.rows(CONTENT), content, "{format}{compress}");
        }
    }
    let goal = applied(group.node(group.leader()));
    poll("all nodes", LIMIT, || (0..3).all(|at| applied(group.node(at)) >= goal).then_some(()));
    crate::support::group::verify_equal_among(&group, 3);
}

#[test]
fn staged_sql_reaches_the_change_stream_and_continuous_backups() {
    let scratch = TempDir::new("staged-backups");
    let (backups, dir) = any_moment::configure(scratch.path(), &json!({}));
    let flags = [&*backups, "-http-max-body-size=100000", "-changes-size=64MB"];
    let group = Group::start("staged-backups-node", 1, &flags);
    let node = group.node(0);
    node.execute(r#"["CREATE TABLE first(x)"]"#);
    let first = any_moment::applied(&group);
    any_moment::wait_until_sent(&group, first);
    let mut listener = poll("the stream", LIMIT, || Listener::connect(node, "/db/changes").ok());
    listener.wait_for_place();
    load_well(node, dump().as_bytes());
    node.execute(r#"["INSERT INTO first VALUES(1)"]"#);
    let changes = std::iter::from_fn(|| listener.next()).map(|(_, change)| change);
    let loaded = changes.take_while(|change| change["table"] != "first");
    let inserted = loaded.filter(|change| change["op"] == "INSERT");
    let amounts: Vec<_> = inserted.filter_map(|it| it["after"]["amount"].as_u64()).collect();
    assert!(amounts.iter().copied().eq(0..ROWS), "{} rows", amounts.len());
    let mut seen = Seen::new();
    any_moment::look(&group.data(0), &mut seen);
    any_moment::wait_until_sent(&group, any_moment::applied(&group));
    assert_eq!(any_moment::compare(&dir, &seen, first), 1);
}
