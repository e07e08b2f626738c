//! Prevents: a URL parameter means one thing on the leader, and another on a follower.

use crate::support::group::Group;
use crate::support::hrana::{create_table, execute};
use serde_json::json;

#[test]
fn a_value_of_zero_works_on_a_follower_as_on_the_leader() {
    let group = Group::start("zero", 2, &[]);
    let (leader, follower) = (group.node(group.leader()), group.node(group.follower()));
    create_table(leader);
    let insert = "INSERT INTO t VALUES(random())";
    let write = json!([insert]).to_string();
    let transaction = ["BEGIN IMMEDIATE", insert, "COMMIT", "BEGIN CONCURRENT", insert, "COMMIT"];
    let pipeline = json!({"requests": transaction.map(execute)}).to_string();
    let calls = [
        ("POST", "/db/execute?", write.as_str()),
        ("POST", "/db/request?", &write),
        ("POST", "/db/load?", insert),
        ("POST", "/v2/pipeline?", &pipeline),
        ("GET", "/db/query?q=SELECT+1&", ""),
        ("GET", "/db/query?q=SELECT+1&level=linearizable&", ""),
        ("GET", "/db/query?q=SELECT+1&level=strong&", ""),
        ("GET", "/db/backup?fmt=sql&", ""),
        ("GET", "/leader?", ""),
        ("DELETE", "/remove?", r#"{"id": "nobody"}"#),
    ];
    let zeros = ["timeout=0", "timeout=-1s", "db_timeout=0&linearizable_timeout=0&freshness=0"];
    for zero in zeros {
        for node in [leader, follower] {
            for (method, path, body) in calls {
                let path = format!("{path}{zero}&retries=0&min_index=0");
                let reply = node.client().call(method, &path, &[], body.as_bytes()).unwrap();
                let text = reply.text();
                let status = if method == "DELETE" { 404 } else { 200 };
                assert!(reply.status == status && !text.contains("\"error\""), "{path}: {text}");
            }
        }
    }
    assert_eq!(leader.number("SELECT count(*) FROM t"), 3 * 2 * 5);
    let redirected = follower.client().post("/db/execute?redirect&timeout=0", &write).unwrap();
    assert_eq!(redirected.status, 301);
    for node in [leader, follower] {
        let reply = node.client().get("/db/query?q=SELECT+1&min_index=999999&timeout=0").unwrap();
        assert!(reply.text().contains("timeout waiting for fsm"), "{}", reply.text());
    }
}
