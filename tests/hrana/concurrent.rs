//! Concurrent transactions that are open at the same time all commit unless they share rows.

use crate::support::Node;
use crate::support::group::Group;
use crate::support::hrana::{Server, Stream, alarms, create_table, integer};
use serde_json::{Value, json};

const CLIENTS: usize = 4;

fn run_script(node: &Node, sql: &str) {
    node.execute(&json!([sql]).to_string());
}

/// Opens transactions on the nodes in rotation.
fn begin(nodes: &[&Node]) -> Vec<Stream> {
    let open = |node: &&Node| {
        let mut stream = Stream::of(node);
        stream.run("BEGIN CONCURRENT");
        stream
    };
    nodes.iter().cycle().take(CLIENTS).map(open).collect()
}

/// Runs a statement in each transaction, with the client's number for `#`.
fn run_each(streams: &mut [Stream], sql: &str) -> Vec<Value> {
    let run = |(at, stream): (usize, &mut Stream)| stream.run(&sql.replace('#', &at.to_string()));
    streams.iter_mut().enumerate().map(run).collect()
}

/// The last one commits first, so that ids arrive out of order.
fn commit(streams: Vec<Stream>) {
    streams.into_iter().rev().for_each(|mut stream| drop(stream.run("COMMIT")));
}

fn rowid(response: &Value) -> i64 {
    let digits = response["result"]["last_insert_rowid"].as_str();
    digits.and_then(|digits| digits.parse().ok()).unwrap_or_else(|| panic!("no rowid: {response}"))
}

/// The new rowid, or 0 in a table without one.
fn plain_insert(node: &Node, sql: &str) -> i64 {
    node.execute(&json!([sql]).to_string())[0]["last_insert_id"].as_i64().unwrap_or(0)
}

fn assert_intact(node: &Node) {
    assert_eq!(node.rows("PRAGMA integrity_check"), [["ok"]]);
    assert_eq!(node.rows("PRAGMA foreign_key_check").len(), 0);
    assert_eq!(alarms(node), None);
}

/// For each kind of key: transactions and plain writes insert in turn, and all keep their rowids.
fn insert_side_by_side(nodes: &[&Node]) -> Vec<&'static str> {
    let tables = [
        ("implicit", "(name)"),
        ("integer_key", "(id INTEGER PRIMARY KEY, name)"),
        ("counted", "(id INTEGER PRIMARY KEY AUTOINCREMENT, name)"),
        ("text_key", "(name TEXT PRIMARY KEY)"),
        ("unique_index", "(id INTEGER PRIMARY KEY, name UNIQUE)"),
        ("no_rowid", "(name TEXT PRIMARY KEY) WITHOUT ROWID"),
    ];
    for (table, definition) in tables {
        run_script(nodes[0], &format!("CREATE TABLE {table} {definition}"));
        let insert = |name: &str| format!("INSERT INTO {table}(name) VALUES('{name}')");
        let plain = |name: &str| (name.to_owned(), plain_insert(nodes[0], &insert(name)));
        let mut given = vec![plain("before")];
        let mut streams = begin(nodes);
        for round in ["first", "second"] {
            let responses = run_each(&mut streams, &insert(&format!("{round} #")));
            given
                .extend((0..).zip(&responses).map(|(at, it)| (format!("{round} {at}"), rowid(it))));
            given.push(plain(round));
        }
        commit(streams);
        given.push(plain("after"));
        assert_eq!(nodes[0].number(&format!("SELECT count(*) FROM {table}")), given.len() as i64);
        if table != "no_rowid" {
            given.sort_by_key(|(_, id)| *id);
            let stored = nodes[0].rows(&format!("SELECT name, rowid FROM {table} ORDER BY 2"));
            assert_eq!(json!(stored), json!(given), "{table}");
            assert_eq!([&given[0].0, &given[given.len() - 1].0], ["before", "after"], "{table}");
        }
    }
    tables.map(|(table, _)| table).into()
}

#[test]
fn inserts_commit_beside_each_other_and_plain_writes_whatever_the_key() {
    let server = Server::start(&[]);
    insert_side_by_side(&[&server.node]);
    assert_intact(&server.node);
}

#[test]
fn they_do_so_on_followers_and_on_a_read_replica() {
    let mut group = Group::start("concurrent", 3, &[]);
    create_table(group.node(0));
    group.add(&["-raft-non-voter"]);
    let nodes = [0, 1, 2, 3].map(|at| group.node(at));
    group.assert_equal_copies(&insert_side_by_side(&nodes));
    let report = group.node(group.leader()).client().post("/verify", "").unwrap().json();
    assert_eq!(report["equal"], true, "{report}");
    nodes.iter().for_each(|node| assert_eq!(alarms(node), None));
}

#[test]
fn triggers_foreign_keys_and_a_shared_counter_cause_no_conflict() {
    let server = Server::start(&[]);
    let node = &server.node;
    run_script(
        node,
        "CREATE TABLE orders(id INTEGER PRIMARY KEY, client UNIQUE);
         CREATE TABLE items(id INTEGER PRIMARY KEY AUTOINCREMENT, client,
             parent NOT NULL REFERENCES orders ON DELETE CASCADE);
         CREATE TABLE audit(item); CREATE TABLE total AS SELECT 0 AS n;
         CREATE TRIGGER audited AFTER INSERT ON items BEGIN
             INSERT INTO audit VALUES(new.id); UPDATE total SET n = n + 1; END",
    );
    let mut streams = begin(&[node]);
    let orders = run_each(&mut streams, "INSERT INTO orders(client) VALUES(#) RETURNING id");
    run_each(&mut streams, "INSERT INTO items(client, parent) VALUES(#, last_insert_rowid())");
    for (at, (stream, order)) in streams.iter_mut().zip(&orders).enumerate() {
        let order = integer(order);
        stream.run(&format!("INSERT INTO items(client, parent) VALUES({at}, {order})"));
        assert_eq!(
            integer(&stream.run(&format!("SELECT count(*) FROM items WHERE parent = {order}"))),
            2
        );
    }
    commit(streams);
    for sql in [
        "SELECT count(*) FROM audit JOIN items i ON i.id = item JOIN orders o ON o.id = parent
         WHERE o.client = i.client",
        "SELECT n FROM total",
    ] {
        assert_eq!(node.number(sql), 2 * CLIENTS as i64, "{sql}");
    }
    let mut streams = begin(&[node]);
    run_each(&mut streams, "DELETE FROM orders WHERE client = #");
    commit(streams);
    assert_eq!(node.number("SELECT count(*) FROM items"), 0);
    assert_intact(node);
}

#[test]
fn full_text_tables_cause_no_conflict() {
    let server = Server::start(&[]);
    let node = &server.node;
    run_script(
        node,
        "CREATE VIRTUAL TABLE notes USING fts5(body);
         CREATE TABLE posts(id INTEGER PRIMARY KEY, body);
         CREATE VIRTUAL TABLE search USING fts5(body, content=posts, content_rowid=id);
         CREATE TRIGGER indexed AFTER INSERT ON posts BEGIN
             INSERT INTO search(rowid, body) VALUES(new.id, new.body); END",
    );
    for (table, index) in [("notes", "notes"), ("posts", "search")] {
        let mut streams = begin(&[node]);
        let inserted =
            run_each(&mut streams, &format!("INSERT INTO {table}(body) VALUES('word# all')"));
        plain_insert(node, &format!("INSERT INTO {table}(body) VALUES('plain all')"));
        let find = format!("SELECT rowid FROM {index}('word#')");
        let found = run_each(&mut streams, &find);
        commit(streams);
        for (at, (inserted, found)) in inserted.iter().zip(&found).enumerate() {
            let stored = node.number(&find.replace('#', &at.to_string()));
            assert_eq!([integer(found), stored], [rowid(inserted); 2], "{table}");
        }
        assert_eq!(
            node.number(&format!("SELECT count(*) FROM {index}('all')")),
            CLIENTS as i64 + 1
        );
        run_script(
            node,
            &format!("INSERT INTO {index}({index}, rank) VALUES('integrity-check', 1)"),
        );
    }
    assert_intact(node);
}

#[test]
fn inserts_of_many_rows_and_undone_inserts_cause_no_conflict() {
    let server = Server::start(&[]);
    let node = &server.node;
    run_script(node, "CREATE TABLE many(id INTEGER PRIMARY KEY, client, n)");
    let mut streams = begin(&[node]);
    for sql in [
        "SAVEPOINT undone",
        "INSERT INTO many(client, n) VALUES(#, -1)",
        "ROLLBACK TO undone",
        "WITH c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 300)
         INSERT INTO many(client, n) SELECT #, n FROM c",
    ] {
        run_each(&mut streams, sql);
    }
    let sum = "SELECT sum(id * n) FROM many WHERE client = #";
    let seen = run_each(&mut streams, sum);
    commit(streams);
    for (at, seen) in seen.iter().enumerate() {
        assert_eq!(node.number(&sum.replace('#', &at.to_string())), integer(seen));
    }
    assert_eq!(node.number("SELECT count(*) FROM many"), 300 * CLIENTS as i64);
}

#[test]
fn of_two_that_really_conflict_only_the_first_commits() {
    let server = Server::start(&[]);
    let node = &server.node;
    run_script(node, "CREATE TABLE doctors AS SELECT 0 AS id, 1 AS on_call UNION SELECT 1, 1");
    for statements in [
        &["INSERT INTO t VALUES('the same')"][..],
        &["SELECT sum(on_call) FROM doctors", "UPDATE doctors SET on_call = 0 WHERE id = #"],
    ] {
        let mut streams = begin(&[node]);
        statements.iter().for_each(|sql| drop(run_each(&mut streams[..2], sql)));
        streams[1].run("COMMIT");
        assert_eq!(streams[0].error("COMMIT")["code"], "SQLITE_BUSY", "{statements:?}");
    }
    assert_eq!([server.count(), node.number("SELECT id FROM doctors WHERE on_call")], [1, 0]);
}

#[test]
fn an_explicit_insert_of_a_reserved_id_wins_and_the_transaction_conflicts() {
    let server = Server::start(&[]);
    let mut stream = Stream::of(&server.node);
    stream.run("BEGIN CONCURRENT");
    let id = rowid(&stream.run("INSERT INTO t VALUES('reserved')"));
    run_script(&server.node, &format!("INSERT INTO t(rowid, a) VALUES({id}, 'explicit')"));
    assert_eq!(stream.error("COMMIT")["code"], "SQLITE_BUSY");
    assert_eq!(json!(server.node.rows("SELECT rowid, a FROM t")), json!([[id, "explicit"]]));
    assert_intact(&server.node);
}

#[test]
fn a_reserved_id_is_not_given_again_after_a_crash() {
    let mut server = Server::start(&[]);
    let mut streams = begin(&[&server.node]);
    let reserved = run_each(&mut streams, "INSERT INTO t VALUES(#)").iter().map(rowid).max();
    server.node.kill9();
    server.node = server.node.launch().start();
    assert!(Some(plain_insert(&server.node, "INSERT INTO t VALUES('later')")) > reserved);
    assert_eq!(server.count(), 1);
}
