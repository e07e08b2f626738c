//! A refusal names its limit and its flag, and the memory budget can be seen and set.

use crate::support::{Node, TempDir};
use serde_json::json;

#[test]
fn errors_of_statements_name_their_limit_in_the_text_or_in_a_header() {
    let dir = TempDir::new("limits");
    let node = Node::start(
        &dir.path().join("data"),
        &["-db-max-result-size=100MB", "-write-steps-max=1000000"],
    );
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let send = |path: &str, sql: &str| {
        let reply = node.client().post(path, &json!([sql]).to_string()).expect("an answer");
        let error = reply.json()["results"][0]["error"].as_str().expect("an error").to_owned();
        (error, reply.header("x-ferrolite-reason").unwrap_or_default().to_owned())
    };
    let wide = format!("SELECT {}", ["zeroblob(9000000) || x'00'"; 9].join(", "));
    for (path, sql, limit) in [
        ("/db/query", &*wide, "64 MiB and 32 times its SQL (-memory-budget)"),
        (
            "/db/execute",
            "INSERT INTO t VALUES(1), (2) RETURNING zeroblob(9000000)",
            "limit is 16 MiB of rows",
        ),
    ] {
        let (error, _) = send(path, sql);
        assert!(error.contains(limit), "{sql}: {error}");
    }
    let endless = "INSERT INTO t WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n FROM c) \
                   SELECT sum(n) FROM c";
    let parameters = format!("SELECT 1 IN ({})", vec!["?"; 40_000].join(","));
    let columns = format!("SELECT {}", ["1"; 2001].join(","));
    for (path, sql, text, limit) in [
        ("/db/execute", endless, "execute timeout", "-write-steps-max"),
        (
            "/db/execute",
            "INSERT INTO t VALUES(zeroblob(17000000))",
            "string or blob too big",
            "16777216 bytes for a row",
        ),
        (
            "/db/query",
            "SELECT 'a' LIKE printf('%.6000c', 'a')",
            "LIKE or GLOB pattern too complex",
            "5000 bytes",
        ),
        ("/db/query", &parameters, "too many SQL variables", "32766"),
        ("/db/query", &columns, "too many columns in result set", "2000"),
    ] {
        let (error, reason) = send(path, sql);
        assert!(error == text && reason.contains(limit), "{error}; {reason}");
    }
}

#[test]
fn the_budget_is_shown_and_limits_bodies_unless_their_own_flag_is_given() {
    let dir = TempDir::new("budget");
    let body = format!(r#"["SELECT 1"]{}"#, " ".repeat(22_000_000));
    let small = "-memory-budget=64MB";
    let node = Node::start(&dir.path().join("small"), &[small]);
    let memory = node.client().get("/status?key=memory").expect("an answer").json();
    assert_eq!((&memory["budget_bytes"], &memory["source"]), (&json!(64_000_000), &json!("flag")));
    let metrics = node.client().get("/metrics").expect("an answer").text();
    assert!(metrics.contains("\nferrolite_memory_budget_bytes 64000000\n"));
    let refusal = node.client().post("/db/query", &body).expect("an answer");
    assert!(refusal.status == 413 && refusal.text().contains("a third of -memory-budget"));

    let node = Node::start(&dir.path().join("given"), &[small, "-http-max-body-size=268435456"]);
    assert_eq!(node.client().post("/db/query", &body).expect("an answer").status, 200);
}
