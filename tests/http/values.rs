//! Values in responses, on every route that has rows. Prevents: a client gets another value than
//! the stored one, and no error.

use crate::support::changes::{Listener, wait_for_list};
use crate::support::group::Group;
use crate::support::hrana::{Socket, Stream};
use crate::support::node::program;
use crate::support::{Node, Reply};
use serde_json::{Value, json};
use std::process::Command;

const LATIN: &str = "CAST(X'4A6F73E9' AS TEXT)";
const STORED: &str = "whatever its request has committed is stored";
/// On a follower, some of these run on the leader.
const READS: [&str; 5] = [
    "/db/query?level=none",
    "/db/query?level=strong",
    "/db/request?level=weak",
    "/db/request?level=strong",
    "/db/transactions?mode=deferred",
];

fn post(node: &Node, path: &str, headers: &[(&str, &str)], body: &str) -> Reply {
    node.client().call("POST", path, headers, body.as_bytes()).expect("an answer")
}

fn result(node: &Node, path: &str, sql: &str) -> Value {
    post(node, path, &[], &json!([sql]).to_string()).json()["results"][0].take()
}

fn assert_names_remedies(error: &Value) {
    let text = error.as_str().unwrap_or_default();
    assert!(["\"v\"", "CAST", "exact"].iter().all(|it| text.contains(it)), "{error}");
}

fn with_latin_text(flags: &[&str]) -> Group {
    let group = Group::start("values", 1, flags);
    let insert = format!("INSERT INTO t VALUES('good'), ({LATIN})");
    group.node(0).execute(&json!(["CREATE TABLE t(v TEXT)", insert]).to_string());
    group
}

#[test]
fn a_value_is_returned_as_it_is_stored_or_is_an_error_on_every_node() {
    let group = Group::start("values", 2, &[]);
    group.node(0).execute(
        r#"["CREATE TABLE t(text TEXT, untyped, day DATE, flag BOOLEAN)",
            "INSERT INTO t VALUES(x'4869', x'ff00fe', 20200102, 2), ('a', 'b', '2020-01-02', 1)"]"#,
    );
    group.assert_equal_copies(&["t"]);
    for (node, path) in (0..2).flat_map(|at| READS.map(|path| (group.node(at), path))) {
        let found = result(node, path, "SELECT *, coalesce(untyped, 0) FROM t");
        assert_eq!(found["types"], json!(["text", "blob", "date", "boolean", "blob"]), "{path}");
        let rows = json!([
            ["SGk=", "/wD+", 20200102, 2, "/wD+"],
            ["a", "b", "2020-01-02T00:00:00Z", true, "b"]
        ]);
        assert_eq!(found["values"], rows, "{path}");

        let latin = format!("SELECT {LATIN} AS v");
        assert_names_remedies(&result(node, path, &latin)["error"]);
        assert_eq!(result(node, &format!("{path}&exact"), &latin)["values"], json!([[LATIN]]));

        let (path, twice) = (format!("{path}&associative"), "SELECT 1 AS id, 2 AS id");
        let refused = result(node, &path, twice);
        assert!(refused["error"].to_string().contains("two columns are named"), "{refused}");
        let lenient = post(node, &path, &[("X-Ferrolite-Lenient", "1")], &format!("[{twice:?}]"));
        assert_eq!(lenient.json()["results"][0]["rows"], json!([{"id": 2}]), "{path}");
    }
}

#[test]
fn an_error_about_the_rows_of_a_write_undoes_it() {
    let group = with_latin_text(&[]);
    let node = group.node(0);
    let insert = format!("INSERT INTO t VALUES({LATIN}) RETURNING v");
    let twice = "INSERT INTO t VALUES('a') RETURNING v, v";
    for error in [
        result(node, "/db/execute", &insert)["error"].take(),
        result(node, "/db/request", &insert)["error"].take(),
        result(node, "/db/request?associative", twice)["error"].take(),
        Stream::of(node).error(&insert)["message"].take(),
    ] {
        assert!(!error.as_str().expect("an error").contains(STORED), "{error}");
    }
    assert_eq!(node.number("SELECT count(*) FROM t"), 2);
    assert!(!result(node, "/db/query", "SELECT v FROM t").to_string().contains(STORED));
}

#[test]
fn no_commit_follows_the_error_for_invalid_text() {
    let group = with_latin_text(&[]);
    let node = group.node(0);
    let all = ["BEGIN", "INSERT INTO t VALUES('a')", "SELECT v FROM t", "COMMIT"];
    for (path, body, count) in [
        ("/db/request", json!(all), 2),
        ("/db/request?keep_going", json!(all), 2),
        ("/", json!({"statements": all}), 2),
        ("/db/transactions?mode=concurrent", json!(all[1..]), 2),
        ("/db/transactions?exact", json!(all[1..]), 3),
    ] {
        let answer = node.client().post(path, &body.to_string()).expect("an answer").text();
        assert_eq!(answer.contains("not valid UTF-8"), count == 2, "{path}: {answer}");
        assert_eq!(node.number("SELECT count(*) FROM t"), count, "{path}");
    }
}

#[test]
fn drivers_get_an_error_for_invalid_text_and_go_on() {
    let group = with_latin_text(&[]);
    let node = group.node(0);
    let mut stream = Stream::of(node);
    assert_names_remedies(&stream.error("SELECT v FROM t")["message"]);
    stream.run("SELECT CAST(v AS BLOB) FROM t");
    let request = json!({"type": "execute", "stmt": {"sql": "SELECT v FROM t"}});
    let mut socket = Socket::open(node.port());
    socket.request(2, 0, request);
    assert_names_remedies(&socket.next()["error"]["message"]);
    let plain = post(node, "/", &[], r#"{"statements": ["SELECT v FROM t"]}"#);
    assert_names_remedies(&plain.json()[0]["error"]);
    // The larger result is sent in pieces, and has rows behind the invalid one.
    for count in [1, 50_000] {
        let sql = format!(
            "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {count}) \
             SELECT v FROM n CROSS JOIN t"
        );
        let steps = [sql.as_str(), "SELECT 'next'"].map(|sql| json!({"stmt": {"sql": sql}}));
        let text = stream.post("/v3/cursor", &json!({"batch": {"steps": steps}})).text();
        let lines = Vec::from_iter(text.lines().map(|it| it.parse::<Value>().expect("JSON")));
        let [.., failed, _, row, _] = &lines[..] else { panic!("{text}") };
        assert_names_remedies(&failed["error"]["message"]);
        assert_eq!((&failed["step"], &row["row"][0]["value"]), (&json!(0), &json!("next")));
    }
}

#[test]
fn half_a_surrogate_pair_is_refused_on_every_route() {
    let group = with_latin_text(&[]);
    let list = r#"[["INSERT INTO t VALUES(?)", "cut \ud83d"]]"#;
    let stmt = r#"{"sql":"INSERT INTO t VALUES(?)","args":[{"type":"text","value":"\ud83d"}]}"#;
    for (path, body) in [
        ("/db/execute", list),
        ("/db/execute?queue&wait", list),
        ("/db/request", r#"["INSERT INTO t VALUES('\ud83d')"]"#),
        ("/db/transactions", list),
        ("/v1/execute", &format!(r#"{{"stmt":{stmt}}}"#)),
        ("/", r#"{"statements":[{"q":"INSERT INTO t VALUES(?)","params":["\ud83d"]}]}"#),
    ] {
        let reply = post(group.node(0), path, &[], body);
        let text = reply.text();
        assert!(reply.status == 400 && text.contains("ud83d, which is half"), "{path}: {text}");
    }
    assert_eq!(group.node(0).number("SELECT count(*) FROM t"), 2);
}

#[test]
fn a_change_names_the_invalid_text_that_it_leaves_out() {
    let group = with_latin_text(&["-changes-size", "32MB"]);
    let node = group.node(0);
    wait_for_list(node);
    let [mut plain, mut exact] =
        ["/db/changes", "/db/changes?exact"].map(|it| Listener::connect(node, it).expect("on"));
    node.execute(r#"["UPDATE t SET v = 'José' WHERE rowid = 2"]"#);
    let (_, change) = plain.next().expect("a change");
    assert_eq!((&change["before"], &change["after"]), (&json!({}), &json!({"v": "José"})));
    assert_names_remedies(&change["error"]);
    assert_eq!(exact.next().expect("a change").1["before"]["v"], LATIN);
}

#[test]
fn the_shell_shows_invalid_text_as_sql_and_exports_it_exactly_or_not_at_all() {
    let group = with_latin_text(&[]);
    let address = format!("127.0.0.1:{}", group.node(0).port());
    for mode in ["table", "list", "insert", "csv", "json"] {
        let words = ["shell", &address, &format!(".mode {mode}"), "SELECT v FROM t"];
        let output = Command::new(program()).env_clear().args(words).output().expect("it runs");
        let has = |bytes: &[u8], text: &str| String::from_utf8_lossy(bytes).contains(text);
        let is_shown = has(&output.stdout, "CAST(x'4a6f73e9' AS TEXT)");
        let is_refused = ["list", "csv", "json"].contains(&mode);
        assert_eq!((output.status.success(), is_shown), (!is_refused, !is_refused), "{output:?}");
        assert_eq!(has(&output.stderr, "not valid UTF-8"), is_refused, "{output:?}");
    }
}
