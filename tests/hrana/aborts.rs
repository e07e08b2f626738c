//! Nothing between BEGIN and ROLLBACK is committed, whatever makes the node end the transaction.

use super::transactions::{begin, post};
use crate::support::hrana::{Server, Socket, Stream, execute};
use serde_json::json;

const CAUSES: [&str; 4] = [
    "INSERT INTO indexed VALUES(1) RETURNING zeroblob(9000000), zeroblob(9000000)",
    "INSERT INTO counted VALUES(9223372036854775807), (NULL)",
    "INSERT INTO t WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n FROM c) SELECT count(*) FROM c",
    "INSERT INTO t SELECT length(randomblob(900000000) || randomblob(900000000))",
];

fn server() -> Server {
    let server = Server::start(&["-write-steps-max=1000000"]);
    let schema = json!([
        "CREATE TABLE counted(id INTEGER PRIMARY KEY AUTOINCREMENT)",
        "CREATE TABLE indexed(a)",
        "CREATE VIRTUAL TABLE words USING fts5(a)",
        "CREATE TRIGGER copy AFTER INSERT ON indexed BEGIN INSERT INTO words VALUES(new.a); END",
    ]);
    server.node.execute(&schema.to_string());
    server
}

fn script<'a>(opener: &'a str, cause: &'a str) -> [&'a str; 5] {
    [opener, "INSERT INTO t VALUES(1)", cause, "INSERT INTO t VALUES(2)", "ROLLBACK"]
}

#[test]
fn no_row_outlives_the_rollback_of_an_open_transaction() {
    let server = server();
    let node = &server.node;
    for cause in CAUSES {
        for opener in ["BEGIN", "BEGIN CONCURRENT", "SAVEPOINT a"] {
            let results = Stream::of(node).send(json!(script(opener, cause).map(execute)));
            assert_eq!(results[4]["type"], "ok", "{opener}, {cause}: {results}");
        }
        let (mut socket, path) = (Socket::open(node.port()), begin(node, "", ""));
        for sql in script("BEGIN", cause) {
            socket.request(1, 0, json!({"type": "sequence", "sql": sql}));
            socket.next();
        }
        for sql in &script("", cause)[1..] {
            post(node, &path, &json!([sql]).to_string());
        }
        assert_eq!(server.count(), 0, "{cause}");
    }
}

#[test]
fn no_row_outlives_the_rollback_of_a_transaction_in_one_batch() {
    let server = server();
    for cause in CAUSES {
        let steps = script("BEGIN", cause).map(|sql| json!({"stmt": {"sql": sql}}));
        let results =
            Stream::of(&server.node).send(json!([{"type": "batch", "batch": {"steps": steps}}]));
        assert!(results[0]["response"]["result"]["step_errors"][2].is_object(), "{results}");
        assert_eq!(server.count(), 0, "{cause}");
    }
}
