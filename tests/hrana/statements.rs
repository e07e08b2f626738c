//! What libSQL's server has besides Hrana: `POST /` and `GET /version`, for DBeaver's driver.

use crate::support::Reply;
use crate::support::hrana::{Server, Stream, open_transactions, take_duration};
use serde_json::{Value, json};

fn post(server: &Server, statements: Value) -> Reply {
    Stream::of(&server.node).post("/", &json!({"statements": statements}))
}

#[test]
fn statements_take_plain_values_and_answer_them() {
    let server = Server::start(&[]);
    let values = json!([null, i64::MIN, 3.0, "é\"", {"base64": "//8"}]);
    let mut answer = post(
        &server,
        json!([
            "INSERT INTO t VALUES (1), (2);",
            {"q": "SELECT ?, ?, ?, ?, ?", "params": values},
            {"params": {"a": null, "@b": true}, "q": "SELECT :a AS a, @b AS b"},
        ]),
    )
    .json();
    for step in answer.as_array_mut().expect("a list") {
        take_duration(&mut step["results"]);
    }
    let result = |columns, rows, read, written| json!({"results": {"columns": columns, "rows": rows, "rows_read": read, "rows_written": written}});
    let expected = [
        result(vec![], json!([]), 0, 2),
        result(vec!["?"; 5], json!([values]), 1, 0),
        result(vec!["a", "b"], json!([[null, 1]]), 1, 0),
    ];
    assert_eq!(answer, json!(expected));
    assert_eq!(post(&server, json!([])).text(), "[]");
}

#[test]
fn an_error_ends_the_statements_and_undoes_their_transaction() {
    let server = Server::start(&[]);
    let insert = |value| format!("INSERT INTO t VALUES ({value})");
    let answer = post(&server, json!([insert(1), insert(1), insert(2)])).json();
    assert_eq!(answer[1]["error"], "SQLite error: UNIQUE constraint failed: t.a");
    let undone = "SQLite error: not stored, because another statement failed: UNIQUE constraint \
                  failed: t.a";
    assert_eq!([&answer[0]["error"], &answer[2]["error"]], [undone; 2]);
    assert_eq!(server.count(), 0);
    post(&server, json!([insert(1)]));
    let answer = post(&server, json!(["BEGIN", insert(2), insert(1), "COMMIT"])).json();
    assert_eq!(answer[2]["code"], "SQLITE_CONSTRAINT");
    assert_eq!((server.count(), open_transactions(&server.node)), (1, 0));
    post(&server, json!(["SAVEPOINT a", insert(2), "SAVEPOINT b", "ROLLBACK TO b", "RELEASE A"]));
    assert_eq!(server.count(), 2);
}

#[test]
fn a_bad_request_runs_nothing() {
    let server = Server::start(&[]);
    let with = |params| json!({"q": "SELECT ?", "params": params});
    for (last, error) in [
        (json!("BEGIN"), "must begin and end in one request"),
        (json!("SAVEPOINT a"), "must begin and end in one request"),
        (json!(7), "must be a string"),
        (json!({"params": []}), "q is missing"),
        (with(json!(1)), "must be a list"),
        (with(json!([[1]])), "a value that is not a scalar must be an object"),
        (with(json!([u64::MAX])), "64 bits"),
        (with(json!([{"base64": "!"}])), "not valid base64"),
    ] {
        let reply = post(&server, json!(["INSERT INTO t VALUES (1)", last]));
        assert_eq!(reply.status, 400, "{error}");
        assert!(
            reply.json()["error"].as_str().expect("a text").contains(error),
            "{}",
            reply.text()
        );
    }
    let body = br#"{"statements":["INSERT INTO t VALUES (1)"]}"#;
    let origin = [("Origin", "https://other.example")];
    let reply = server.node.client().call("POST", "/", &origin, body).expect("the node answers");
    assert_eq!((reply.status, server.count()), (403, 0));
}

#[test]
fn the_version_is_told_and_an_embedded_replica_is_refused() {
    let server = Server::start(&[]);
    let get = |path| server.node.client().get(path).expect("the node answers");
    assert_eq!(get("/version").text(), format!("ferrolite {} (SQLite)", env!("CARGO_PKG_VERSION")));
    assert_eq!(get("/").status, 302);
    assert_eq!(get("/info").json(), json!({"current_generation": 1}));
    for path in ["/export/1", "/sync/1/1/129"] {
        let reply = get(path);
        assert!(reply.status == 404 && reply.text().contains("embedded replicas"), "{path}");
    }
}
