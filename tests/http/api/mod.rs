//! The HTTP API from the query string to the response: the exact status, headers and body.

mod auth;
mod backup;
mod bodies;
mod failures;
mod load;
mod loopback;
mod nodes;

use crate::support::group::{Group, LIMIT, status};
use crate::support::{Node, poll};
use nodes::{Answer, Calls, Single, address, pair, plain, raft_address};
use serde_json::json;

const JSON: Option<&str> = Some("application/json; charset=utf-8");
const TEXT: Option<&str> = Some("text/plain; charset=utf-8");

/// With this flag, a node ignores the URL parameters that it would otherwise refuse.
const LENIENT: &str = "-strict-requests=false";

const NOT_A_LIST: &str = "invalid JSON body\nthe body must be a JSON list such as [\"SELECT 1\"]. \
    /db/execute and /db/query also take plain SQL, with Content-Type: text/plain";

fn assert_text(answer: &Answer, status: u16, line: &str) {
    assert_eq!((answer.status, answer.body.as_str()), (status, format!("{line}\n").as_str()));
    assert_eq!(answer.header("Content-Type"), TEXT);
    assert_eq!(answer.header("X-Content-Type-Options"), Some("nosniff"));
    assert_eq!(answer.header("X-Rqlite-Served-By"), None);
}

#[test]
fn an_allowed_page_may_use_any_method_and_header() {
    let asked = [
        ("Access-Control-Request-Method", "DELETE"),
        ("Access-Control-Request-Headers", "content-type,idempotency-key"),
    ];
    for (origin, methods, headers) in [
        ("https://app.example.com", "OPTIONS, GET, POST, DELETE", "Content-Type, idempotency-key"),
        ("", "OPTIONS, GET, POST", "Content-Type"),
    ] {
        let node = Single::start(&["-http-allow-origin", origin]);
        let answer = node.call_with("OPTIONS", "/db/activity", &asked, b"");
        assert_eq!(answer.header("Access-Control-Allow-Methods"), Some(methods));
        assert_eq!(answer.header("Access-Control-Allow-Headers"), Some(headers));
        let exposed = answer.header("Access-Control-Expose-Headers").unwrap_or_default();
        assert_eq!(exposed.contains("Retry-After"), !origin.is_empty());
    }
}

#[test]
fn every_response_has_the_common_headers() {
    let node = Single::start(&["-http-allow-origin", "https://app.example.com"]);
    for (method, target) in [
        ("OPTIONS", "/anything?timeout=bad"),
        ("GET", "/nothing"),
        ("GET", "/db/query?timeout=x"),
        ("GET", "/db/execute"),
        ("GET", "/"),
        ("GET", "/status"),
        ("GET", "/db/query?q=SELECT+1"),
    ] {
        let answer = node.call(method, target, "");
        let versions =
            answer.reply.headers.iter().filter(|(name, _)| name == "x-rqlite-version").count();
        assert_eq!(versions, 1, "{target}");
        assert_eq!(answer.header("Access-Control-Allow-Methods"), Some("OPTIONS, GET, POST"));
        assert_eq!(answer.header("Access-Control-Allow-Headers"), Some("Content-Type"));
        assert_eq!(answer.header("Access-Control-Allow-Origin"), Some("https://app.example.com"));
        assert_eq!(answer.header("Access-Control-Allow-Credentials"), None);
        assert_eq!(answer.header("Www-Authenticate"), None);
    }
    assert_eq!(plain().call("GET", "/x", "").header("Access-Control-Allow-Origin"), None);
}

#[test]
fn the_query_string_is_checked_before_the_path_and_the_method() {
    let node = plain();
    assert_text(&node.call("GET", "/nothing?retries=x", ""), 400, "retries is not a valid integer");
    assert_text(&node.call("PUT", "/db/execute?q=", ""), 400, "query parameter not set");
    let options = node.call("OPTIONS", "/anything?timeout=bad", "");
    assert_eq!(
        (options.status, options.body.as_str(), options.header("Content-Type")),
        (200, "", None)
    );
}

#[test]
fn wrong_methods_and_unknown_paths_are_explained() {
    let node = plain();
    for (method, path) in [
        ("GET", "/db/execute"),
        ("PUT", "/db/execute"),
        ("DELETE", "/db/query"),
        ("HEAD", "/db/query"),
        ("GET", "/db/request"),
        ("DELETE", "/db/sql"),
        ("POST", "/status"),
        ("HEAD", "/statusXYZ"),
        ("POST", "/nodes"),
        ("DELETE", "/leader"),
        ("POST", "/licenses"),
        ("POST", "/db/backup"),
        ("GET", "/db/load"),
        ("GET", "/boot"),
        ("GET", "/snapshot"),
        ("GET", "/reap"),
        ("GET", "/remove"),
        ("POST", "/readyz"),
        ("POST", "/console/"),
    ] {
        let answer = node.call(method, path, "");
        assert_eq!((answer.status, answer.header("Content-Type")), (405, TEXT), "{method} {path}");
        // The response to HEAD has no body.
        let text = if method == "HEAD" {
            answer.header("X-Ferrolite-Reason")
        } else {
            Some(&*answer.body)
        };
        assert!(
            text.is_some_and(|it| it.starts_with("this path accepts only ")),
            "{method} {path}"
        );
        assert_eq!(answer.header("Allow"), None);
    }
    for path in
        ["/db/xxx", "/xxx", "/db", "/join", "/leader/", "/boot/", "/snapshot/", "/reap/x", "/debug"]
    {
        let answer = node.call("GET", path, "");
        assert_eq!((answer.status, answer.header("Content-Type")), (404, TEXT), "{path}");
        assert_eq!(answer.header("X-Ferrolite-Reason"), answer.body.strip_suffix('\n'), "{path}");
    }
    for path in
        ["/db/query/more?q=SELECT+1", "/db/%71uery?q=SELECT+1", "/readyzzz", "/nodes/", "/console/"]
    {
        assert_eq!(node.call("GET", path, "").status, 200, "{path}");
    }
}

#[test]
fn a_write_goes_through_the_log_and_returns_its_result() {
    let node = Single::start(&["-http-adv-addr", "localhost:4001"]);
    node.execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY)"]"#);
    let before = status(&node, "store.raft.last_log_index").as_u64().expect("a number");
    let body = r#"[["INSERT INTO t VALUES(?)",7],"","UPDATE t SET id = 8"]"#;
    let answer = node.call("POST", "/db/execute?transaction&raft_index", body);
    assert_eq!(answer.status, 200);
    assert_eq!(answer.header("Content-Type"), JSON);
    assert_eq!(answer.header("X-Rqlite-Served-By"), Some("localhost:4001"));
    let index = answer.reply.json()["raft_index"].as_u64().expect("a number");
    assert!(index > before, "{index} after {before}");
    let result = r#"{"last_insert_id":7,"rows_affected":1}"#;
    let expected =
        format!(r#"{{"results":[{result},{{}},{{"rows_affected":1}}],"raft_index":{index}}}"#);
    assert_eq!(answer.body, expected, "an empty statement keeps its place");
    node.call("POST", "/db/execute?transaction", r#"["DELETE FROM t","nonsense"]"#);
    assert_eq!(node.number("SELECT id FROM t"), 8, "the request is a transaction");
}

#[test]
fn query_parameters_choose_the_format_of_the_response() {
    let node = plain();
    node.execute(r#"["CREATE TABLE formats(id INTEGER PRIMARY KEY)"]"#);
    let body = r#"["REPLACE INTO formats VALUES(7)"]"#;
    for (query, expected) in [
        ("associative", r#"{"results":[{"last_insert_id":7,"rows_affected":1,"rows":null}]}"#),
        (
            "pretty",
            "{\n    \"results\": [\n        {\n            \"last_insert_id\": 7,\n            \"rows_affected\": 1\n        }\n    ]\n}",
        ),
    ] {
        assert_eq!(node.call("POST", &format!("/db/execute?{query}"), body).body, expected);
    }
    let timed = node.call("POST", "/db/execute?timings", body).body;
    assert!(
        timed.starts_with(r#"{"results":[{"last_insert_id":7,"rows_affected":1,"time":"#)
            && timed.contains(r#"}],"time":"#),
        "{timed}"
    );
}

#[test]
fn a_plain_text_body_is_one_statement_where_allowed() {
    let node = plain();
    node.execute(r#"["CREATE TABLE texts(x)"]"#);
    for (content_type, sum) in [("text/plain", 2), ("text/plain; charset=utf-8", 5)] {
        let answer = node.call_with(
            "POST",
            "/db/execute",
            &[("Content-Type", content_type)],
            b"INSERT INTO texts VALUES(1); UPDATE texts SET x = x + 1",
        );
        assert_eq!(answer.status, 200);
        assert_eq!(answer.reply.json()["results"].as_array().map(Vec::len), Some(1));
        assert_eq!(node.number("SELECT sum(x) FROM texts"), sum);
    }
    let headers = [("Content-Type", "text/plain")];
    assert_eq!(node.call_with("POST", "/db/query", &headers, b"").body, r#"{"results":[]}"#);
    assert_text(&node.call_with("POST", "/db/request", &headers, b"SELECT 1"), 400, NOT_A_LIST);
    assert_text(
        &node.call_with("POST", "/db/execute?queue", &headers, b"SELECT 1"),
        400,
        NOT_A_LIST,
    );
    assert_text(
        &node.call_with("POST", "/db/execute", &headers, b"SELECT '\xff'"),
        400,
        "body is not valid UTF-8",
    );
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    assert_eq!(
        node.call_with("POST", "/db/execute", &form, br#"["DELETE FROM texts"]"#).status,
        200
    );
}

#[test]
fn queries_use_the_requested_read_level() {
    let group = pair(&[LENIENT]);
    let (leader, node) = (group.node(0), group.node(1));
    leader.execute(r#"["CREATE TABLE t(a INTEGER)", "INSERT INTO t VALUES(1)"]"#);
    group.assert_equal_copies(&["t"]);
    let expected = r#"{"results":[{"columns":["a"],"types":["integer"],"values":[[1]]}]}"#;
    let read = |more: &str| node.call("GET", &format!("/db/query?q=SELECT+a+FROM+t&{more}"), "");
    let answer = read("level=none&freshness=1h&freshness_strict");
    assert_eq!((answer.body.as_str(), answer.header("Content-Type")), (expected, JSON));
    assert_eq!(answer.header("X-Rqlite-Served-By"), Some(&*address(node)));
    assert!(read("level=none&freshness=1ns").body.contains("stale read"));
    let posted = node.call("POST", "/db/query?q=SELECT+9", r#"["SELECT a FROM t"]"#);
    assert_eq!(posted.body, expected, "a POST ignores q");
    assert_eq!(node.call("GET", "/db/query", "").body, r#"{"results":[]}"#);
    let before = status(leader, "store.raft.last_log_index").as_u64().expect("a number");
    let strong = read("level=strong&raft_index");
    let index = strong.reply.json()["raft_index"].as_u64().expect("a number");
    assert!(index > before && strong.body.ends_with(&format!(r#""raft_index":{index}}}"#)));
}

#[test]
fn a_unified_request_without_writes_is_a_read() {
    let node = Single::start(&[]);
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    for (query, body, is_logged) in [
        ("", r#"["SELECT 1","SELECT 2"]"#, false),
        ("", r#"["SELECT 1","INSERT INTO t VALUES(1)"]"#, true),
        ("&level=strong", r#"["SELECT 1"]"#, true),
    ] {
        let answer =
            node.call("POST", &format!("/db/request?raft_index{query}"), body).reply.json();
        assert_eq!(answer["results"][0]["values"], json!([[1]]), "{body}");
        assert_eq!(answer.get("raft_index").is_some(), is_logged, "{body}");
    }
}

#[test]
fn errors_of_a_whole_request_have_the_documented_format() {
    let group = pair(&[]);
    let node = group.node(1);
    let (read, write) = (r#"["SELECT 1"]"#, r#"["CREATE TABLE t(x)"]"#);
    for (path, body, failing, text) in [
        ("/db/execute", write, r#"["PRAGMA journal_mode=DELETE"]"#, "disallowed pragma"),
        ("/db/query", read, read, "stale read"),
        ("/db/request", read, read, "stale read"),
    ] {
        let query = if failing == read { "?level=none&freshness=1ns" } else { "" };
        let api_error = node.call("POST", &format!("{path}{query}"), failing);
        assert_eq!((api_error.status, api_error.header("Content-Type")), (200, JSON));
        let expected = format!(r#"{{"results":[{{"error":"{text}"}}],"error":"{text}"}}"#);
        assert_eq!(api_error.body, expected);
        assert_eq!(api_error.header("X-Rqlite-Served-By"), None);
        let redirect = node.call("POST", &format!("{path}?redirect&level=%77eak"), body);
        assert_eq!((redirect.status, redirect.body.as_str()), (301, ""));
        let location = format!("http://{}{path}?redirect&level=%77eak", address(group.node(0)));
        assert_eq!(redirect.header("Location"), Some(location.as_str()));
        assert_eq!(redirect.header("Content-Type"), JSON);
        for (body, text) in [("", NOT_A_LIST), ("[]", "no statements"), ("[1]", "invalid request")]
        {
            assert_text(&node.call("POST", path, body), 400, text);
        }
    }
}

#[test]
fn queued_writes_return_a_sequence_number() {
    let node = Single::holdable();
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    let insert = r#"["INSERT INTO t VALUES(1)"]"#;
    let sequence =
        |answer: &Answer| answer.reply.json()["sequence_number"].as_u64().expect("a number");
    let queued = node.call("POST", "/db/execute?queue", r#"["DELETE FROM t","DELETE FROM t"]"#);
    let expected = format!(r#"{{"results":[],"sequence_number":{}}}"#, sequence(&queued));
    assert_eq!((queued.status, &queued.body), (200, &expected));
    assert_eq!(queued.header("X-Rqlite-Served-By"), None);
    assert_text(&node.call("POST", "/db/execute?queue", "[]"), 400, "no statements");
    assert_eq!(node.call("POST", "/db/execute?queue&wait", "[]").status, 200, "a barrier");
    assert_text(&node.call("POST", "/db/execute?queue&wait", "nonsense"), 400, NOT_A_LIST);
    let timed = node.call("POST", "/db/execute?queue&timings", insert);
    let last = sequence(&timed);
    assert!(
        timed.body.starts_with(r#"{"results":[],"time":"#)
            && timed.body.ends_with(&format!(r#","sequence_number":{last}}}"#)),
        "{}",
        timed.body
    );
    assert!(last > 1 << 53, "a double cannot hold {last}");
    poll("all digits in the status", LIMIT, || {
        let shown = node.call("GET", "/status?pretty&key=http.queue._default.sequence_number", "");
        (shown.body == last.to_string()).then_some(())
    });
    std::fs::write(node.hold(), "").expect("writable");
    let late = node.call("POST", "/db/execute?queue&wait&timeout=1ms", insert);
    assert_text(&late, 408, "queue wait timeout");
}

#[test]
fn the_sql_endpoint_analyses_statements_without_running_them() {
    let node = plain();
    let answer = node.call(
        "POST",
        "/db/sql",
        r#"["INSERT INTO foo(v) VALUES(RANDOM())","SLECT * FORM foo"]"#,
    );
    let json: serde_json::Value = serde_json::from_str(&answer.body).expect("JSON");
    let first = json["results"][0]["rewritten"].as_str().expect("a text");
    let digits =
        first.strip_prefix("INSERT INTO foo(v) VALUES(").and_then(|rest| rest.strip_suffix(')'));
    digits.expect("the rest stays").parse::<i64>().expect("a number");
    assert_eq!(json["results"][1]["original"], "SLECT * FORM foo");
    assert_eq!(json["results"][1]["error"], "1:1: near \"SLECT\": syntax error");
    assert!(json["results"][1].get("rewritten").is_none());
    let split = node
        .call(
            "POST",
            "/db/sql?split",
            r#"["DELETE FROM foo\nWHERE v = 5;\nSELECT ';'", "SELECT 1"]"#,
        )
        .body;
    let original = [r"DELETE FROM foo\nWHERE v = 5", "SELECT ';'", "SELECT 1"];
    let expected =
        original.map(|sql| format!(r#"{{"original":"{sql}","rewritten":"{sql}"}}"#)).join(",");
    assert_eq!(split, format!(r#"{{"results":[{expected}]}}"#));
    let kept = node.call("POST", "/db/sql?norwtime", r#"["SELECT datetime('now')"]"#).body;
    assert!(kept.contains("\"rewritten\":\"SELECT datetime('now')\""), "{kept}");
    let expected = r#"{"results":[{"original":"SELECT 1","rewritten":"SELECT 1"}]}"#;
    assert_eq!(node.call("GET", "/db/sql?q=SELECT%201", "").body, expected);
    assert_text(&node.call("GET", "/db/sql", ""), 400, "query not specified");
    assert_text(&node.call("POST", "/db/sql", "x"), 400, NOT_A_LIST);
    node.call("POST", "/db/sql", r#"["CREATE TABLE analysed(x)"]"#);
    assert_eq!(node.number("SELECT count(*) FROM sqlite_schema WHERE name = 'analysed'"), 0);
}

#[test]
fn readyz_lists_its_checks() {
    let node = Single::start(&[LENIENT]);
    let check = |node: &Node, target: &str, status: u16, body: &str| {
        let answer = node.call("GET", target, "");
        assert_eq!(
            (answer.status, answer.body.as_str(), answer.header("Content-Type")),
            (status, body, TEXT)
        );
    };
    check(&node, "/readyz", 200, "[+]node ok\n[+]leader ok\n[+]store ok\n[+]db ok");
    check(
        &node,
        "/readyz?sync",
        200,
        "[+]node ok\n[+]leader ok\n[+]store ok\n[+]sync ok\n[+]db ok",
    );
    check(&node, "/readyz?noleader&sync", 200, "[+]node ok");
}

#[test]
fn readyz_has_the_same_status_for_head_and_options() {
    let node = plain();
    let statuses = |target| ["GET", "HEAD", "OPTIONS"].map(|it| node.call(it, target, "").status);
    assert_eq!(statuses("/readyz"), [200; 3]);
    assert_eq!(statuses("/readyz?noleader"), [200; 3]);
    assert_eq!(statuses("/readyz?timeout=bad"), [400, 400, 200]);
}

#[test]
fn nodes_and_leader_show_this_node() {
    let node = Single::start(&["-node-id", "a<b", LENIENT]);
    let check = |body: &str| {
        let (api, raft) = (address(&node), raft_address(&node));
        let start =
            format!(r#"{{"id":"a\u003cb","api_addr":"http://{api}","addr":"{raft}","version":"v"#);
        let end = "\"voter\":true,\"reachable\":true,\"leader\":true,\"time\":";
        assert!(
            body.starts_with(&start) && body.contains(end) && body.contains(",\"time_s\":\""),
            "{body}"
        );
    };
    check(&node.call("GET", "/leader", "").body);
    let map = node.call("GET", "/nodes?ver=3", "").body;
    check(map.strip_prefix("{\"a\\u003cb\":").expect("keyed by id"));
    let list = node.call("GET", "/nodes?ver=2", "").body;
    check(list.strip_prefix("{\"nodes\":[").expect("a list"));
    assert!(
        node.call("GET", "/nodes?ver=2&pretty", "")
            .body
            .starts_with("{\n    \"nodes\": [\n        {\n")
    );
}

#[test]
fn leadership_transfer_and_node_removal() {
    let mut group = Group::start("api", 1, &[]);
    let node = group.node(0);
    let json = [("Content-Type", "application/json")];
    assert_text(&node.call("POST", "/leader?wait", ""), 500, "stepdown: cannot find peer");
    let to = |body: &str| node.call_with("POST", "/leader", &json, body.as_bytes());
    assert_text(&to(r#"{"id":"nobody"}"#), 500, "stepdown: node not found in cluster");
    for body in [r#"{"id": "node1""#, r#"{"id":5}"#, r#"{"node":"n2"}"#, "[]", "x"] {
        let answer = to(body);
        assert!(
            answer.status == 400 && answer.body.starts_with("invalid JSON: "),
            "{body}: {}",
            answer.body
        );
    }
    let untyped = node.call("POST", "/leader", r#"{"id":"nobody"}"#);
    assert_text(&untyped, 500, "stepdown: node not found in cluster");

    let last = node.call("DELETE", "/remove", r#"{"id":"n1"}"#);
    assert_text(&last, 500, "need at least one voter in configuration: {[]}");
    for body in ["", "n2", "[]", "{}", r#"{"addr":"x"}"#, r#"{"id":"a","b":"c"}"#, r#"{"id":7}"#] {
        let answer = node.call("DELETE", "/remove", body);
        assert_eq!(
            (answer.status, answer.body.as_str(), answer.header("Content-Type")),
            (400, "", None),
            "{body}"
        );
    }

    group.add(&[]);
    group.wait_voters(2);
    for body in ["", r#"{"id":""}"#, r#"{"id":null}"#] {
        let before = group.leader();
        let node = group.node(before);
        let done = node.call_with("POST", "/leader", &json, body.as_bytes());
        assert_eq!((done.status, done.body.as_str(), done.header("Content-Type")), (200, "", JSON));
        assert_eq!(done.header("X-Rqlite-Served-By"), Some(&*address(node)));
        poll("the other leader", LIMIT, || (group.leader() != before).then_some(()));
    }
    let node = group.node(group.leader());
    let other = json!({"id": format!("n{}", group.follower() + 1)}).to_string();
    let removed = node.call("DELETE", "/remove", &other);
    assert_eq!(
        (removed.status, removed.body.as_str(), removed.header("Content-Type")),
        (200, "", None)
    );
    assert_eq!(removed.header("X-Rqlite-Served-By"), Some(&*address(node)));
}

#[test]
fn forwarded_requests_name_the_leader_and_redirects_give_its_api_address() {
    let mut group = Group::start("api", 2, &[]);
    let replica = group.add(&["-raft-non-voter"]);
    group.kill(replica);
    for (method, path, content_type) in [("DELETE", "/remove", None), ("POST", "/leader", JSON)] {
        let (leader, node) = (group.node(group.leader()), group.node(group.follower()));
        let body = if method == "DELETE" { r#"{"id":"n3"}"# } else { "" };
        let target = format!("{path}?redirect&timeout=90s");
        let sent_on = node.call(method, &target, body);
        assert_eq!((sent_on.status, sent_on.body.as_str()), (301, ""), "{path}");
        let location = format!("http://{}{target}", address(leader));
        assert_eq!(sent_on.header("Location"), Some(location.as_str()));
        assert_eq!(
            (sent_on.header("Content-Type"), sent_on.header("X-Rqlite-Served-By")),
            (content_type, None)
        );
        let done = node.call(method, path, body);
        assert_eq!((done.status, done.body.as_str()), (200, ""), "{path}");
        assert_eq!(done.header("X-Rqlite-Served-By"), Some(&*raft_address(leader)));
        assert_eq!(done.header("Content-Type"), content_type);
    }
}

#[test]
fn nodes_lists_read_replicas_on_request_and_reports_unreachable_ones() {
    let group = pair(&[]);
    let node = group.node(0);
    assert!(!node.call("GET", "/nodes?ver=2", "").body.contains("\"n2\""));
    group.node(1).signal(libc::SIGSTOP);
    let silent = format!(
        "\"n2\":{{\"id\":\"n2\",\"addr\":\"{0}\",\"version\":\"\",\"voter\":false,\"reachable\":false,\
         \"leader\":false,\"error\":\"{0} did not answer in time\"}}",
        group.raft_address(1)
    );
    poll(&silent, LIMIT, || {
        node.call("GET", "/nodes?nonvoters&timeout=200ms", "").body.contains(&silent).then_some(())
    });
}

#[test]
fn status_has_the_fields_that_scripts_use() {
    let node = Single::start(&["-node-id", "n1", "-http-allow-origin", "*"]);
    let answer = node.call("GET", "/status", "");
    assert_eq!(answer.header("Content-Type"), JSON);
    let status: serde_json::Value = serde_json::from_str(&answer.body).expect("JSON");
    let members = format!("[{{Suffrage:Voter ID:n1 Address:{}}}]", raft_address(&node));
    for (pointer, value) in [
        ("/http/auth", "disabled"),
        ("/http/allow_origin", "*"),
        ("/http/tls/enabled", "false"),
        ("/http/queue/_default/timeout", "50ms"),
        ("/cluster/api_addr", &address(&node)),
        ("/store/node_id", "n1"),
        ("/store/raft/state", "Leader"),
        ("/store/leader/node_id", "n1"),
        ("/store/nodes/0/suffrage", "voter"),
        ("/store/apply_timeout", "10s"),
        ("/store/raft/latest_configuration", &members),
    ] {
        assert_eq!(status.pointer(pointer), Some(&serde_json::json!(value)), "{pointer}");
    }
    for pointer in [
        "/build/version",
        "/build/commit",
        "/build/build_time",
        "/node/start_time",
        "/node/uptime",
        "/os/pid",
        "/os/page_size",
        "/os/hostname",
        "/runtime/GOOS",
        "/network/interfaces/lo",
        "/extensions/names",
        "/mux/handlers",
        "/store/dir_size_friendly",
        "/store/leader_appended_at_time",
        "/store/sqlite3/mem_stats/page_count",
        "/store/snapshot_store/snapshots",
        "/store/sqlite3/conn_pool_stats/ro/open_connections",
        "/store/raft/config/LocalID",
        "/store/observer/dropped",
    ] {
        assert!(status.pointer(pointer).is_some(), "{pointer}");
    }
    let part = |key: &str| node.call("GET", &format!("/status?pretty&key={key}"), "").body;
    assert_eq!(part("store.snapshot_threshold"), "8192");
    assert_eq!(part("store.raft.last_contact"), "0");
    assert_eq!(part("store.raft.voter"), "true");
    assert_eq!(part("no.such"), "{}");
    assert!(
        node.call("GET", "/status?pretty", "")
            .body
            .starts_with("{\n    \"build\": {\n        \"build_time\": ")
    );
}

#[test]
fn counters_exist_from_the_start_and_count() {
    let node = plain();
    let get = || -> serde_json::Value {
        serde_json::from_str(&node.call("POST", "/debug/vars", "").body).expect("JSON")
    };
    let before = get();
    for pointer in [
        "/http/queued_executions_wait",
        "/db/executions",
        "/queue/num_flush",
        "/memstats/Alloc",
        "/cmdline/0",
    ] {
        assert!(before.pointer(pointer).is_some(), "{pointer}");
    }
    node.call("POST", "/db/execute", r#"["SELECT 1","SELECT 2"]"#);
    node.call("GET", "/db/execute", "");
    let after = get();
    // Other tests on this node also change the counters.
    let grown = |pointer: &str| {
        let number = |from: &serde_json::Value| {
            from.pointer(pointer).and_then(|n| n.as_u64()).expect("a number")
        };
        number(&after) - number(&before)
    };
    assert!(grown("/http/executions") >= 2, "a refused method is counted too");
    assert!(grown("/http/execute_stmts_rx") >= 2);
    assert_eq!(node.call("GET", "/debug/vars?key=nothing", "").body, "{\n\n}\n");
}

#[test]
fn the_other_endpoints() {
    let node = Single::start(&[]);
    let root = node.call("GET", "/", "");
    assert_eq!((root.status, root.header("Location")), (302, Some("/console/")));
    assert_eq!(root.body, "<a href=\"/console/\">Found</a>.\n\n");
    let console = node.call("POST", "/console", "");
    assert_eq!(
        (console.status, console.header("Location"), console.body.as_str()),
        (301, Some("/console/"), "")
    );
    let page = node.call("GET", "/console/", "");
    assert_eq!(page.header("Content-Type"), Some("text/html; charset=utf-8"));
    for line in page.body.lines().filter(|line| line.contains("static/")) {
        let path = line.split('"').find(|part| part.starts_with("static/")).expect("a path");
        assert_eq!(node.call("GET", &format!("/console/{path}"), "").status, 200, "{path}");
    }
    assert_text(&node.call("GET", "/console/nope", ""), 404, "404 page not found");
    assert_text(&node.call("GET", "/consolefoo", ""), 404, "404 page not found");
    let licenses = node.call("GET", "/licenses", "");
    assert!(licenses.body.contains("MIT License") && licenses.header("Content-Type") == TEXT);
    let snapshot = node.call("POST", "/snapshot?trailing_logs=100", "");
    assert_eq!(
        (snapshot.status, snapshot.body.as_str(), snapshot.header("Content-Type")),
        (200, "", None)
    );
    assert_eq!(node.call("POST", "/snapshot", "").status, 204, "nothing is new");
    let reap = node.call("POST", "/reap", "");
    assert_eq!(reap.body.trim_end(), r#"{"snapshots_reaped":0,"wals_checkpointed":0}"#);
}

#[test]
fn a_queued_write_with_an_idempotency_key_is_refused() {
    let node = plain();
    let key = [("Idempotency-Key", "order-1")];
    let answer = node.call_with("POST", "/db/execute?queue", &key, br#"["DELETE FROM t"]"#);
    assert_eq!(answer.status, 400, "{}", answer.body);
    assert!(answer.body.contains("cannot be used with queue"), "{}", answer.body);
}
