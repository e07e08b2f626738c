//! Nothing temporary ends in silence while a later statement may rely on it.

use crate::support::hrana::{Server, Stream, await_level_4};
use serde_json::json;

const COPY: &str = "CREATE TEMP TABLE t AS SELECT * FROM main.t";

#[test]
fn a_temporary_table_that_hides_another_cannot_outlast_its_request() {
    let server = Server::start(&[]);
    await_level_4(&server.node);
    let names_the_cause = |text: &serde_json::Value| {
        assert!(text.as_str().is_some_and(|text| text.contains("table t hides main.t")), "{text}");
    };
    let mut stream = Stream::of(&server.node);
    stream.run("INSERT INTO t VALUES (1), (2)");
    names_the_cause(&stream.error(COPY)["message"]);

    stream.run("BEGIN");
    stream.run(COPY);
    assert_eq!(stream.run("DELETE FROM t")["result"]["affected_row_count"], 2);
    names_the_cause(&stream.error("COMMIT")["message"]);
    stream.run("DROP TABLE t");
    stream.run("COMMIT");

    let post = |path: &str, body: &[&str]| {
        server.node.client().post(path, &json!(body).to_string()).unwrap().json()
    };
    names_the_cause(&post("/db/execute", &[COPY, "DELETE FROM t"])["results"][1]["error"]);
    names_the_cause(&post("/db/execute?transaction", &[COPY, "DELETE FROM t"])["error"]);
    let dropped = post("/db/execute", &[COPY, "DELETE FROM t", "DROP TABLE t"]);
    assert_eq!(dropped["results"][1]["rows_affected"], 2, "{dropped}");
    assert_eq!(server.count(), 2);
}

#[test]
fn temporary_rows_and_triggers_must_be_dropped_from_level_9_on() {
    for (create, cause, drop) in [
        ("CREATE TEMP TABLE s AS SELECT * FROM t", "table s has rows", "DELETE FROM s"),
        ("CREATE TEMP TRIGGER g DELETE ON t BEGIN SELECT 1; END", "trigger g", "DROP TRIGGER g"),
    ] {
        let server = Server::start(&[]);
        let post = |server: &Server, path: &str, body: &[&str]| {
            server.node.client().post(path, &json!(body).to_string()).unwrap().text()
        };
        let mut stream = Stream::of(&server.node);
        stream.run("INSERT INTO t VALUES (1)");
        for (path, body) in [
            ("/db/execute?exact", &[create, "DELETE FROM t"][..]),
            ("/db/request?exact&transaction", &[create, "DELETE FROM t"]),
            ("/db/execute?exact&keep_going", &["BEGIN", create, "DELETE FROM t", "COMMIT"]),
            ("/db/transactions", &[create, "DELETE FROM t", "COMMIT"]),
        ] {
            let text = post(&server, path, body);
            assert!(text.contains(cause) && text.contains(r#""code":"REFUSED""#), "{path}: {text}");
            assert_eq!(server.count(), 1, "{path}");
        }
        for sql in ["BEGIN", create, "DELETE FROM t"] {
            stream.run(sql);
        }
        assert!(stream.error("COMMIT").to_string().contains(cause));
        stream.run(drop);
        stream.run("COMMIT");
        assert_eq!(server.count(), 0);

        let old = Server::start(&["-feature-level-max", "8"]);
        let text =
            post(&old, "/db/execute", &["INSERT INTO t VALUES (1)", create, "DELETE FROM t"]);
        assert!(!text.contains("error"), "{text}");
    }
}
