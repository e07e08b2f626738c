//! `plain_values` asks a pipeline or a cursor for rows without type tags.

use crate::support::group::Group;
use crate::support::hrana::{Server, Stream, create_table, execute};
use serde_json::{Value, json};

const VALUES: &str = r#"SELECT -9223372036854775807 - 1, 9223372036854775807, 1, 1.0, -0.0, 5e-324,
    9e999, -9e999, NULL, '1', 'a' || char(0), '{"base64":"AA"}', CAST(x'c3a9' AS TEXT), x'', x'00ff'"#;
const PLAIN: &str = concat!(
    r#"[-9223372036854775808,9223372036854775807,1,1.0,-0.0,5e-324,1e999,-1e999,null,"1","#,
    r#""a\u0000","{\"base64\":\"AA\"}","é",{"base64":""},{"base64":"AP8"}]"#
);

fn repeated(sql: &str, count: usize) -> String {
    format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT {count}) {sql} FROM n"
    )
}

/// Returns the response, and takes its baton.
fn ask(stream: &mut Stream, path: &str, sql: &str, choice: &Value) -> String {
    let batch = json!({"steps": [{"stmt": {"sql": sql}}]});
    let requests = json!([execute(sql), {"type": "batch", "batch": batch}]);
    let body = json!({
        "baton": stream.baton, "plain_values": choice, "batch": batch, "requests": requests,
    });
    let reply = stream.post(path, &body);
    let text = reply.text();
    assert_eq!(reply.status, 200, "{text}");
    stream.baton = text.split('"').nth(3).into();
    text
}

#[test]
fn plain_values_are_exact_on_every_node_and_the_response_names_them() {
    let group = Group::start("plain", 3, &[]);
    create_table(group.node(0));
    // In the transaction, the two other nodes forward. The large cursor comes in parts.
    let mut stream = Stream::over(&[0, 1, 2].map(|it| group.node(it).port()));
    let cases = [("/v3/pipeline", 1, 2), ("/v2/pipeline", 2, 4), ("/v3/cursor", 1, 1)];
    for begin in ["SELECT 1", "BEGIN"] {
        stream.run(begin);
        for (path, count, rows) in cases.into_iter().chain([("/v3/cursor", 2000, 2000)]) {
            for _ in 0..3 {
                let text = ask(&mut stream, path, &repeated(VALUES, count), &json!(true));
                let head = text.lines().next().unwrap();
                assert!(head.contains(r#","plain_values":true,"base_url":null"#), "{head:.300}");
                assert_eq!(text.matches(PLAIN).count(), rows, "{path}: {text:.999}");
            }
        }
    }
    // The choice does not stay with the stream.
    assert_eq!(stream.run("SELECT 1")["result"]["rows"][0][0]["type"], "integer");
}

#[test]
fn other_requests_get_tagged_values_and_no_new_member() {
    let server = Server::start(&[]);
    let others = [json!(false), json!(null), json!("true"), json!(1)];
    let paths = ["/v3/pipeline", "/v3/cursor"];
    let cases = paths.iter().flat_map(|path| others.iter().map(move |choice| (*path, choice)));
    for (path, choice) in cases.chain([("/v1/batch", &json!(true))]) {
        let text = ask(&mut Stream::of(&server.node), path, "SELECT 7", choice);
        assert!(text.contains(r#"[{"type":"integer","value":"7"}]"#), "{path}: {text}");
        assert!(!text.contains("plain_values"), "{path}: {text}");
    }
}

#[test]
fn the_size_limit_counts_the_bytes_that_are_sent() {
    let server = Server::start(&["-db-max-result-size=10000"]);
    for path in ["/v3/pipeline", "/v3/cursor"] {
        for (count, is_plain, fits) in [(90, false, false), (90, true, true), (900, true, false)] {
            let sql = repeated("SELECT 1, 2, 3, 4, 5, 6", count);
            let text = ask(&mut Stream::of(&server.node), path, &sql, &json!(is_plain));
            // A cursor of more than 64 KiB is streamed, and has no limit.
            let is_streamed = path == "/v3/cursor" && count == 900;
            let is_refused = text.contains("RESPONSE_TOO_LARGE");
            assert_eq!(is_refused, !fits && !is_streamed, "{path}, {count}: {text:.300}");
            assert!(is_streamed || text.len() < 10_000, "{path}, {count}: {}", text.len());
        }
    }
}

#[test]
fn text_that_is_not_utf8_comes_as_bytes_only_on_request() {
    const TEXT: &str = "CAST(x'4dfc' AS TEXT)";
    let server = Server::start(&[]);
    let mut stream = Stream::of(&server.node);
    let mut ask = |path: &str, sql: &str, has_bytes: bool| {
        let batch = json!({"steps": [{"stmt": {"sql": sql}}]});
        let body = json!({
            "baton": stream.baton, "text_bytes": has_bytes, "plain_values": true,
            "batch": batch, "requests": [execute(sql)],
        });
        let text = stream.post(path, &body).text();
        stream.baton = text.split('"').nth(3).into();
        text
    };
    let write = format!("INSERT INTO t VALUES(NULL) RETURNING 'é', {TEXT}");
    let read = |count| repeated(&format!("SELECT 'é', {TEXT}"), count);
    for has_bytes in [false, true, false] {
        for (begin, end) in [("SELECT 1", "SELECT 1"), ("BEGIN", "COMMIT")] {
            ask("/v3/pipeline", begin, has_bytes);
            for (path, sql, rows) in [
                ("/v3/pipeline", read(1), 1),
                ("/v3/pipeline", write.clone(), 1),
                ("/v3/cursor", read(5000), 5000),
            ] {
                let text = ask(path, &sql, has_bytes);
                let found = text.matches(r#"["é",{"type":"text","base64":"Tfw"}]"#).count();
                assert_eq!(found, if has_bytes { rows } else { 0 }, "{sql}: {text:.300}");
                assert_eq!(text.contains("not valid UTF-8"), !has_bytes, "{sql}: {text:.300}");
            }
            ask("/v3/pipeline", end, has_bytes);
        }
    }
    assert_eq!(server.count(), 2);
}
