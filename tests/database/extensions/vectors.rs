//! A search for nearest neighbours with `sqlite-vec`, on three nodes.

use crate::support::extension::sqlite_vec;
use crate::support::group::{Group, LIMIT, applied, execute_until_done, local_rows, query, status};
use crate::support::{Node, Rng, needs, poll};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Lines, Write};
use std::net::TcpStream;
use std::time::Instant;

const VECTORS: usize = 10_000;
const DIMENSIONS: usize = 64;
const NEAREST: usize = 10;
/// Vectors in one request.
const BATCH: usize = 1000;

fn vector(rng: &mut Rng) -> Vec<f64> {
    // Thousandths are exact enough as text, and there are no ties.
    (0..DIMENSIONS).map(|_| (rng.below(2_000_001) as f64 - 1e6) / 1e6).collect()
}

fn distance(a: &[f64], b: &[f64]) -> f64 {
    a.iter().zip(b).map(|(a, b)| (a - b) * (a - b)).sum()
}

/// Follows the changes after this entry. `None`: the nodes do not keep them yet.
fn follow(node: &Node, since: u64) -> Option<Lines<BufReader<TcpStream>>> {
    let mut stream = TcpStream::connect(("127.0.0.1", node.port())).expect("it listens");
    stream.set_read_timeout(Some(LIMIT)).expect("a timeout");
    let request = format!("GET /db/changes?since={since} HTTP/1.0\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("it reads");
    let mut lines = BufReader::new(stream).lines();
    let status = lines.next()?.expect("it answers");
    status.contains(" 200 ").then_some(lines)
}

#[test]
fn three_nodes_find_the_nearest_of_ten_thousand_vectors() {
    needs!("pip3");
    let library = format!("-extensions-path={}", sqlite_vec().display());
    let group = Group::start("vectors", 3, &[&library, "-changes-size=64MB"]);
    let since = poll("the list of changes", LIMIT, || {
        let applied = applied(group.node(1));
        follow(group.node(1), applied).map(|_| applied)
    });
    let create = format!("CREATE VIRTUAL TABLE v USING vec0(e float[{DIMENSIONS}])");
    execute_until_done(group.node(0), &create);
    let mut rng = Rng::new(7);
    let vectors: Vec<_> = (0..VECTORS).map(|_| vector(&mut rng)).collect();
    let began = Instant::now();
    for (first, batch) in vectors.chunks(BATCH).enumerate() {
        let insert = |(at, vector): (usize, &Vec<f64>)| {
            json!([
                "INSERT INTO v(rowid, e) VALUES(?, ?)",
                first * BATCH + at + 1,
                json!(vector).to_string()
            ])
        };
        let body = Value::Array(batch.iter().enumerate().map(insert).collect()).to_string();
        let reply =
            group.node(0).client().post("/db/execute?transaction", &body).expect("it answers");
        assert!(reply.status == 200 && !reply.text().contains("error"), "{:.300}", reply.text());
    }
    println!("{VECTORS} vectors written in {:?}", began.elapsed());
    let wanted = vector(&mut rng);
    let mut expected: Vec<_> = (1..=VECTORS).collect();
    expected.sort_by(|a, b| {
        distance(&vectors[a - 1], &wanted).total_cmp(&distance(&vectors[b - 1], &wanted))
    });
    let expected: Vec<_> = expected[..NEAREST].iter().map(|id| json!([id])).collect();
    let search = format!(
        "SELECT rowid FROM v WHERE e MATCH '{}' AND k = {NEAREST} ORDER BY distance",
        json!(wanted)
    );
    for at in 0..3 {
        for level in ["none", "weak", "strong"] {
            poll("the node to have everything", LIMIT, || {
                let count = query(group.node(at), "level=none", "SELECT count(*) FROM v");
                (count["results"][0]["values"][0][0] == json!(VECTORS)).then_some(())
            });
            let began = Instant::now();
            let found = query(group.node(at), &format!("level={level}"), &search);
            println!("n{} with level={level}: {:?}", at + 1, began.elapsed());
            assert_eq!(found["results"][0]["values"], json!(expected), "n{}", at + 1);
        }
        assert_eq!(status(group.node(at), "extensions.names"), json!(["vec0.so"]));
    }
    group.assert_equal_copies(&["v_rowids", "v_chunks"]);
    // Who follows the changes learns which table to read again, and nothing of its own tables.
    let mut changes =
        follow(group.node(1), since).expect("they are kept").map(|line| line.expect("it goes on"));
    let first = changes.find(|line| line.contains(r#""op""#) && !line.contains("SCHEMA"));
    let first = first.expect("there are changes");
    assert!(first.contains(r#""op":"UNLISTED","table":"v""#), "{first:.500}");
    // Its own tables are not for clients.
    let write = r#"["DELETE FROM v_rowids"]"#;
    let answer = group.node(0).client().post("/db/execute", write).expect("it answers").text();
    assert!(answer.contains("may not be modified"), "{answer}");
    // A table-valued function has no mark that says that it is deterministic.
    let write = r#"["CREATE TABLE t AS SELECT value FROM vec_each('[1, 2]')"]"#;
    let answer = group.node(0).client().post("/db/execute", write).expect("it answers").text();
    assert!(answer.contains("-extensions-trust vec_each"), "{answer}");
    assert_eq!(local_rows(group.node(1), "vec_each('[1, 2]')")[1], json!([2]));
}

#[test]
fn a_table_of_vectors_is_backed_up_and_loaded() {
    needs!("pip3");
    let library = format!("-extensions-path={}", sqlite_vec().display());
    let mut group = Group::start("vector-backup", 1, &[&library]);
    execute_until_done(group.node(0), "CREATE VIRTUAL TABLE v USING vec0(e float[2])");
    execute_until_done(group.node(0), "INSERT INTO v VALUES(1, '[1, 2]'), (2, '[3, 4]')");
    let search = "SELECT rowid, distance FROM v WHERE e MATCH '[3, 4]' AND k = 1";
    for format in ["binary", "sql"] {
        let path = format!("/db/backup?fmt={format}");
        let backup = group.node(0).client().get(&path).expect("it answers");
        assert_eq!(backup.status, 200, "{}", backup.text());
        execute_until_done(group.node(0), "DROP TABLE v");
        let kind = if format == "sql" { "text/plain" } else { "application/octet-stream" };
        let headers = [("Content-Type", kind)];
        let mut client = group.node(0).client();
        let loaded = client.call("POST", "/db/load", &headers, &backup.body).expect("it answers");
        assert!(loaded.status == 200 && !loaded.text().contains("error"), "{}", loaded.text());
        execute_until_done(group.node(0), "INSERT INTO v(e) VALUES('[5, 6]')");
        for _ in 0..2 {
            let found = query(group.node(0), "", search);
            assert_eq!(found["results"][0]["values"], json!([[2, 0]]), "{format}: {found}");
            group.stop(0);
            group.restart(0);
        }
    }
}
