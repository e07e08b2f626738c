//! A request is atomic, and its answer is true. Prevents: a request is stored in part, a result
//! claims what was not stored, or a typing mistake passes in silence.

use crate::support::group::{Group, status};
use crate::support::node::program;
use crate::support::{Node, Reply, TempDir};
use serde_json::{Value, json};
use std::process::Command;

const FLAG: &str = "-strict-requests";
const LENIENT: &str = "-strict-requests=false";
const REASON: &str = "x-ferrolite-reason";
const WARNING: &str = "x-ferrolite-warning";
const SCHEMA: &str = r#"["CREATE TABLE t(a UNIQUE, b)", "INSERT INTO t(a) VALUES(0)",
    "CREATE TABLE child(a REFERENCES t(a) DEFERRABLE INITIALLY DEFERRED)"]"#;

fn start(flags: &[&str]) -> (Node, TempDir) {
    let dir = TempDir::new("strict");
    let node = Node::start(&dir.path().join("n1"), flags);
    node.execute(SCHEMA);
    (node, dir)
}

fn post(node: &Node, path: &str, body: &Value) -> Reply {
    node.client().post(path, &body.to_string()).expect("an answer")
}

fn insert(a: i64) -> String {
    format!("INSERT INTO t(a) VALUES({a})")
}

fn stored(node: &Node) -> Vec<i64> {
    node.rows("SELECT a + 0 FROM t ORDER BY 1").iter().map(|row| row[0].as_i64().unwrap()).collect()
}

/// The error of each result, which is empty after a success.
fn errors(reply: &Reply) -> Vec<String> {
    let json = reply.json();
    let results = json.get("results").unwrap_or(&json).as_array().expect("a list of results");
    results.iter().map(|it| it["error"].as_str().unwrap_or_default().to_owned()).collect()
}

fn misspelt(a: i64) -> Value {
    json!(["INSERT INTO t VALUES(:a, :name)", {"a": a, "nmae": "x"}])
}

/// Requests that fail after they have written the row `a`.
fn failing(a: i64) -> [Value; 9] {
    let (good, bad) = (insert(a), insert(0));
    [
        json!([good, bad]),
        json!([format!("{good}; {bad}")]),
        json!([good, "nonsense"]),
        json!(["BEGIN", good, bad, "COMMIT"]),
        json!(["BEGIN", good, "COMMIT", bad]),
        json!([good, "BEGIN"]),
        json!([format!("INSERT OR FAIL INTO t(a) VALUES({a}), (0)")]),
        json!([good, "INSERT INTO child VALUES(-1)"]),
        json!([good, misspelt(-a)]),
    ]
}

#[test]
fn any_error_rolls_back_the_whole_request() {
    let (node, _dir) = start(&["-fk"]);
    for path in ["/db/execute", "/db/request", "/db/execute?queue&wait"] {
        for body in failing(1) {
            let reply = post(&node, path, &body);
            let errors = errors(&reply);
            assert_eq!(
                (reply.status, errors.len()),
                (200, body.as_array().unwrap().len()),
                "{body}"
            );
            let cause = errors.iter().find(|it| !it.starts_with("not stored")).expect("a cause");
            assert!(!cause.is_empty(), "{path} {body}");
            assert!(errors.iter().all(|it| it.ends_with(cause)), "{path} {body}: {errors:?}");
            assert_eq!(stored(&node), [0], "{path} {body}");
        }
        for body in [
            json!(["VACUUM"]),
            json!(["", "/* all */ VACUUM; "]),
            json!(["PRAGMA optimize"]),
            json!(["BEGIN", insert(1), "COMMIT", "DELETE FROM t WHERE a = 1"]),
            json!([
                "CREATE TEMP TABLE c AS SELECT * FROM t",
                "UPDATE t SET b = (SELECT a FROM c)",
                "DROP TABLE c"
            ]),
            json!([
                "PRAGMA foreign_keys = OFF",
                "INSERT INTO child VALUES(9)",
                "DELETE FROM child"
            ]),
        ] {
            let text = post(&node, path, &body).text();
            assert!(!text.contains("error"), "{path} {body}: {text}");
        }
    }
    let results = post(&node, "/db/execute", &json!([insert(1), insert(2)])).json();
    assert_eq!(results["results"].as_array().map(Vec::len), Some(2));
    assert_eq!(stored(&node), [0, 1, 2]);
}

#[test]
fn a_queued_request_undoes_only_itself() {
    for shares_transaction in ["-write-queue-tx=false", "-write-queue-tx"] {
        let (node, _dir) = start(&["-fk", "-write-queue-timeout=1s", shares_transaction]);
        for (body, a) in failing(100).into_iter().chain([json!(["VACUUM"])]).zip(1..) {
            for body in [body, json!([insert(a)])] {
                assert_eq!(post(&node, "/db/execute?queue", &body).status, 200);
            }
        }
        assert!(!post(&node, "/db/execute?queue&wait", &json!([])).text().contains("error"));
        assert_eq!(stored(&node), Vec::from_iter(0..=10));
        assert!(status(&node, "alarms").to_string().contains("a queued write has failed"));
    }
}

#[test]
fn placeholders_and_values_must_match_in_both_modes() {
    let surplus =
        |want, got| Some(format!("too many args to execute query: want {want} got {got}"));
    let missing = |name| Some(format!("the placeholder {name} has no value"));
    for flag in [FLAG, LENIENT] {
        let (node, _dir) = start(&[flag]);
        for path in ["/db/execute", "/db/request", "/db/request?level=strong", "/db/query?exact"] {
            for (statement, expected) in [
                (json!(["SELECT :a, @b", {"a": 1, "c": 2}]), missing("@b")),
                (json!(["SELECT ?, ?", {"a": 1, "b": 2}]), missing("?1")),
                (json!(["SELECT ?; SELECT $b", 1, {"a": 2}]), missing("$b")),
                (json!(["SELECT ?", 1, 2]), surplus(1, 2)),
                (json!(["SELECT '?'", 1]), surplus(0, 1)),
                (json!(["", 1]), surplus(0, 1)),
                (json!(["SELECT ?; SELECT 1; SELECT ?; SELECT 2", 1, 2]), None),
                (json!(["SELECT :a, $b, :a", {"b": null, "a": 1, "unused": 2}]), None),
                (json!(["SELECT :a; SELECT :a", {"a": 1}]), None),
                (json!(["SELECT ?3, :a", 1, 2, 3, 4]), None),
            ] {
                let errors = errors(&post(&node, path, &json!([statement])));
                assert_eq!(errors, [expected.unwrap_or_default()], "{flag} {path} {statement}");
            }
        }
        for statement in [misspelt(1), json!(["INSERT INTO t(a) VALUES(?)", 1, 2])] {
            post(&node, "/db/execute", &json!([statement]));
            let reply = post(&node, "/db/transactions", &json!([statement, "COMMIT"]));
            assert!(errors(&reply).iter().all(|it| !it.is_empty()), "{}", reply.text());
            assert_eq!(stored(&node), [0], "{flag} {statement}");
            let id = reply.json()["transaction"].take();
            post(&node, &format!("/db/transactions/{}/rollback", id.as_str().unwrap()), &json!([]));
        }
    }
}

#[test]
fn a_lenient_request_has_independent_statements_but_commits_no_failed_transaction() {
    let (node, _dir) = start(&[LENIENT]);
    let unique = "UNIQUE constraint failed: t.a";
    let other = &*format!("not stored, because another statement failed: {unique}");
    for (path, a) in [("/db/execute", 1), ("/db/request", 11), ("/db/execute?queue&wait", 21)] {
        let body = json!([
            insert(a),
            "BEGIN",
            insert(a + 1),
            insert(0),
            insert(a + 2),
            "COMMIT",
            insert(0),
            insert(a + 3)
        ]);
        let reply = post(&node, path, &body);
        assert_eq!(errors(&reply), ["", other, other, unique, other, other, unique, ""], "{path}");
    }
    for query in ["atomic", "transaction", "queue&wait&transaction"] {
        post(&node, &format!("/db/execute?{query}"), &json!([insert(99), insert(0)]));
    }
    post(&node, "/db/execute?transaction=false", &json!([insert(30), insert(0)]));
    assert_eq!(stored(&node), [0, 1, 4, 11, 14, 21, 24, 30]);
}

#[test]
fn each_statement_has_its_result_unless_the_caller_has_sent_transaction() {
    let (node, _dir) = start(&[]);
    for path in ["/db/execute", "/db/request", "/db/query", "/db/transactions?mode=deferred"] {
        let errors = errors(&post(&node, path, &json!(["", "-- none", "SELECT 1", "SELECT x"])));
        assert_eq!(errors, ["", "", "", "no such column: x"], "{path}");
    }
    let body = json!([insert(1), insert(0), insert(2)]);
    let errors_of = |query| errors(&post(&node, &format!("/db/execute?{query}"), &body));
    assert_eq!(errors_of("transaction"), ["", "UNIQUE constraint failed: t.a"]);
    assert_eq!(errors_of("keep_going"), ["", "UNIQUE constraint failed: t.a", ""]);
    let refused = post(&node, "/db/execute", &json!(["SELECT 1", "PRAGMA journal_mode = OFF"]));
    assert_eq!(errors(&refused), ["disallowed pragma"; 2]);
    assert_eq!(refused.json()["error"], "disallowed pragma");
    let vacuum = errors(&post(&node, "/db/execute", &json!(["DELETE FROM t", "VACUUM"])));
    assert!(vacuum[1].ends_with("send VACUUM alone"), "{vacuum:?}");
}

#[test]
fn a_request_that_was_rolled_back_leaves_its_key_unused() {
    let (node, _dir) = start(&[]);
    let body = json!([insert(1), insert(0)]).to_string();
    let send = || {
        let key = [("Idempotency-Key", "once")];
        errors(&node.client().call("POST", "/db/execute", &key, body.as_bytes()).unwrap())
    };
    assert!(send().iter().all(|it| it.contains("UNIQUE")));
    node.execute(r#"["DELETE FROM t"]"#);
    assert_eq!([send(), send()], [["", ""]; 2]);
    assert_eq!(stored(&node), [0, 1]);
}

#[test]
fn the_counters_describe_their_own_statement() {
    let (node, _dir) = start(&[]);
    let cases = [
        ("INSERT INTO t(rowid, a) VALUES(7, 7)", (7, 1)),
        ("CREATE TABLE w(a PRIMARY KEY) WITHOUT ROWID", (0, 0)),
        ("INSERT INTO w VALUES(1)", (0, 1)),
        ("INSERT OR IGNORE INTO t(a) VALUES(7)", (0, 0)),
        ("INSERT INTO t(a) VALUES(7) ON CONFLICT DO UPDATE SET b = 1", (0, 1)),
        ("REPLACE INTO t(rowid, a) VALUES(7, 7)", (7, 1)),
        ("UPDATE t SET b = 2", (0, 2)),
        ("CREATE VIRTUAL TABLE f USING fts5(a)", (0, 0)),
        ("INSERT INTO f(rowid, a) VALUES(5, 'x')", (5, 1)),
        ("CREATE TRIGGER r AFTER INSERT ON w BEGIN INSERT INTO t(a) VALUES(new.a); END", (0, 0)),
        ("INSERT INTO w VALUES(2)", (0, 1)),
        ("DELETE FROM t WHERE a IN (2, 7)", (0, 2)),
        ("DROP TABLE f", (0, 0)),
        ("DROP TABLE w", (0, 0)),
    ];
    let counters = |reply: Reply| {
        let number = |result: &Value, name| result[name].as_i64().unwrap_or(0);
        let results = reply.json()["results"].take();
        let results = results.as_array().unwrap().iter();
        Vec::from_iter(
            results.map(|it| (number(it, "last_insert_id"), number(it, "rows_affected"))),
        )
    };
    let (texts, expected) = (cases.map(|it| it.0), cases.map(|it| it.1));
    let alone = texts.iter().flat_map(|sql| counters(post(&node, "/db/execute", &json!([sql]))));
    assert_eq!(Vec::from_iter(alone), expected);
    for path in ["/db/execute", "/db/request?keep_going", "/db/transactions"] {
        assert_eq!(counters(post(&node, path, &json!(texts))), expected, "{path}");
    }
}

#[test]
fn a_write_whose_rows_are_too_large_to_return_is_rolled_back_on_all_replicas() {
    let mut group = Group::start("strict", 1, &[]);
    group.add(&["-db-max-result-size=12000"]);
    group.wait_voters(2);
    let node = group.node(1);
    node.execute(SCHEMA);
    node.execute(r#"["UPDATE t SET b = zeroblob(5000)"]"#);
    let (read, delete) = ("UPDATE t SET a = a RETURNING b", "DELETE FROM t RETURNING b");
    for (query, body) in [
        ("", json!(["DELETE FROM t RETURNING b, b"])),
        ("blob_array&pretty", json!([delete])),
        ("transaction", json!([read, delete])),
        ("keep_going", json!([read, "CREATE TABLE alone(a)", delete])),
    ] {
        let errors = errors(&post(node, &format!("/db/execute?{query}"), &body));
        assert!(errors.last().unwrap().contains("has changed nothing"), "{query}: {errors:?}");
        assert_eq!(stored(node), [0], "{query}");
    }
    assert_eq!(errors(&post(node, "/db/execute", &json!([delete]))), [""]);
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_string_like_a_blob_is_text_unless_its_statement_uses_a_blob_column() {
    let (node, _dir) = start(&[]);
    node.execute(r#"["CREATE TABLE files(name TEXT, body BLOB)"]"#);
    let send = |path: &str, sql: &str| post(&node, path, &json!([[sql, "x'48'"]]));
    assert_eq!(errors(&send("/db/execute", "INSERT INTO files(name) VALUES(?)")), [""]);
    assert_eq!(node.rows("SELECT name, typeof(name) FROM files")[0], ["x'48'", "text"]);
    let found = send("/db/query", "SELECT count(*) FROM files WHERE name = ?").json();
    assert_eq!(found["results"][0]["values"], json!([[1]]));
    for (path, sql) in [
        ("/db/execute", "INSERT INTO files VALUES('a', ?)"),
        ("/db/execute?queue&wait", "UPDATE files SET body = ?"),
        ("/db/query", "SELECT name FROM files WHERE body = ?"),
        ("/db/transactions?mode=deferred", "SELECT name FROM files WHERE body = ?"),
    ] {
        let error = errors(&send(path, sql)).remove(0);
        let names = ["files.body", "[72]", "-strict-requests=false"];
        assert!(names.iter().all(|it| error.contains(it)), "{path} {sql}: {error}");
    }
    let body = json!([["UPDATE files SET body = ?", "x'48'"]]).to_string();
    let lenient = [("X-Ferrolite-Lenient", "1")];
    node.client().call("POST", "/db/execute", &lenient, body.as_bytes()).unwrap();
    assert_eq!(node.rows("SELECT hex(body), typeof(body) FROM files")[0], ["48", "blob"]);
}

#[test]
fn an_error_undoes_its_request_in_an_open_transaction_on_any_node() {
    let group = Group::start("strict", 2, &[]);
    let (holder, other) = (group.node(0), group.node(1));
    holder.execute(SCHEMA);
    let begun = post(holder, "/db/transactions", &json!([insert(1)])).json();
    let path = format!("/db/transactions/{}", begun["transaction"].as_str().unwrap());
    for node in [holder, other] {
        let errors =
            errors(&post(node, &path, &json!([insert(2), insert(0), insert(3), "COMMIT"])));
        assert!(errors.len() == 4 && errors.iter().all(|it| it.contains("UNIQUE")), "{errors:?}");
    }
    let body = json!([insert(4), insert(0), insert(5), "COMMIT"]).to_string();
    let lenient = [("X-Ferrolite-Lenient", "1")];
    let errors = errors(&other.client().call("POST", &path, &lenient, body.as_bytes()).unwrap());
    assert_eq!(errors[2..], ["", "not run: an earlier statement has failed"]);
    assert_eq!(stored(holder), [0]);
    assert_eq!(post(other, &format!("{path}/commit"), &json!([])).status, 200);
    assert_eq!(stored(holder), [0, 1, 4, 5]);
    let tried = post(holder, "/db/transactions", &json!([insert(6), insert(0), "ROLLBACK"]));
    assert!(tried.json().get("transaction").is_none(), "{}", tried.text());
}

#[test]
fn the_older_api_of_libsql_is_atomic_too() {
    let (node, _dir) = start(&[]);
    let send = |statements: Value| post(&node, "/", &json!({"statements": statements}));
    let (good, bad) = (insert(1), insert(0));
    for body in [
        json!([good, bad, insert(2)]),
        json!(["BEGIN", good, "COMMIT", bad]),
        json!(["INSERT OR FAIL INTO t(a) VALUES(1), (0)"]),
        json!([good, "INSERT INTO child VALUES(-1)"]),
        json!([good, {"q": "INSERT INTO t(a) VALUES(?)", "params": [2, 3]}]),
    ] {
        let errors = errors(&send(body.clone()));
        assert_eq!(errors.len(), body.as_array().unwrap().len());
        assert!(errors.iter().all(|it| !it.is_empty()), "{body}: {errors:?}");
        assert_eq!(stored(&node), [0], "{body}");
    }
    assert_eq!(send(json!([good, "PRAGMA foreign_keys = 0", insert(2)])).status, 400);
    for body in [
        json!(["VACUUM"]),
        json!(["PRAGMA foreign_keys = 0", "BEGIN", "INSERT INTO child VALUES(9)", "COMMIT"]),
        json!([good, "BEGIN", insert(2), "ROLLBACK", insert(3)]),
    ] {
        assert!(errors(&send(body.clone())).iter().all(String::is_empty), "{body}");
    }
    assert_eq!(stored(&node), [0, 1, 3]);
}

#[test]
fn an_unknown_parameter_or_level_is_an_error_with_the_flag_and_a_warning_without() {
    let of_rqlite = "pretty&timings&transaction&associative&blob_array&qualify_columns&level=WEAK&\
        freshness=1s&freshness_strict&linearizable_timeout=1s&timeout=9s&db_timeout=9s&retries=1&\
        redirect&wait&noleader&raft_index&norwrandom&norwtime&noparse&nonvoters&ver=2&key=a&sync&\
        trailing_logs=1&bypass&atomic&timing&strict_freshness&level=";
    for is_strict in [true, false] {
        let (node, _dir) = start(&[&format!("{FLAG}={is_strict}")]);
        let body = json!(["SELECT 1"]);
        for path in ["/db/execute", "/db/request", "/db/query"] {
            for (query, text) in [
                ("transactions", "\"transactions\": did you mean transaction?"),
                ("pretty&level=linearisable", "unknown level \"linearisable\""),
                ("a%0D%0Ab%FF=1", "unknown URL parameter"),
            ] {
                let reply = post(&node, &format!("{path}?{query}"), &body);
                assert_eq!(reply.status, if is_strict { 400 } else { 200 });
                let warning = reply.header(WARNING).unwrap_or_default().to_owned();
                let said = if is_strict { reply.text() } else { warning };
                assert!(said.contains(text), "{path}?{query}: {said}");
            }
            let reply = post(&node, &format!("{path}?{of_rqlite}&min_index=1&dry_run=0"), &body);
            assert_eq!((reply.status, reply.header(WARNING)), (200, None), "{}", reply.text());
        }
        post(&node, "/db/execute?transactions", &json!([insert(1), insert(0)]));
        assert_eq!(stored(&node).len(), if is_strict { 1 } else { 2 });
    }
}

#[test]
fn the_flag_of_the_receiving_node_applies_on_all_replicas() {
    let mut group = Group::start("strict", 1, &[LENIENT]);
    group.add(&[FLAG]);
    group.wait_voters(2);
    let (lenient, strict) = (group.node(0), group.node(1));
    lenient.execute(SCHEMA);
    for (node, a) in [(lenient, 1), (strict, 10)] {
        post(node, "/db/execute", &json!([insert(a), insert(0)]));
    }
    assert_eq!(stored(strict), [0, 1]);
    // A retry may reach a node with the other setting.
    let body = json!([insert(3), insert(4)]).to_string();
    let [first, second] = [strict, lenient].map(|node| {
        let key = [("Idempotency-Key", "once")];
        node.client().call("POST", "/db/execute", &key, body.as_bytes()).unwrap().text()
    });
    assert!(first == second && !first.contains("error"), "{first} {second}");
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_script_of_the_shell_goes_on_after_an_error_of_which_nothing_stays() {
    let (node, dir) = start(&[]);
    let address = format!("127.0.0.1:{}", node.port());
    let script = dir.path().join("script.sql");
    let inserts = [1, 0, 2].map(insert).join(";\n");
    let rest = "PRAGMA foreign_keys = ON;\nINSERT OR FAIL INTO t(a) VALUES(3), (0);\nVACUUM;";
    std::fs::write(&script, format!("{inserts};\n{rest}\n")).unwrap();
    let mut shell = Command::new(program());
    shell.args(["shell", "-bail=false", &address]).stdin(std::fs::File::open(script).unwrap());
    let said = String::from_utf8(shell.output().expect("the shell runs").stderr).unwrap();
    let is_plain = |line: &str| line.contains("UNIQUE") && !line.contains("not stored");
    assert!(said.lines().count() == 2 && said.lines().all(is_plain), "{said}");
    assert_eq!(stored(&node), [0, 1, 2]);
}

#[test]
fn refusals_explain_themselves_and_say_nothing_about_users() {
    for is_strict in [false, true] {
        let dir = TempDir::new("reasons");
        let users = dir.path().join("users.json");
        let all = json!([{"username": "*", "perms": ["query", "ready", "status"]},
            {"username": "bob", "password": "b", "perms": ["query"]}]);
        std::fs::write(&users, all.to_string()).unwrap();
        let flags = [format!("{FLAG}={is_strict}"), format!("-auth={}", users.display())];
        let node = Node::start(&dir.path().join("n1"), &[&flags[0], &flags[1]]);
        let large = " ".repeat(100_000);
        // The tokens are bob:b, bob:x and eve:x.
        for (method, path, token, body, status, usual, reason) in [
            ("POST", "/db/execute", "", "[]", 401, "", "send the name and password"),
            ("POST", "/db/execute", "Ym9iOmI=", "[]", 401, "", "wrong name or password, or"),
            ("POST", "/db/execute", "Ym9iOng=", "[]", 401, "", "wrong name or password, or"),
            ("POST", "/db/execute", "ZXZlOng=", &large, 401, "", "wrong name or password, or"),
            ("GET", "/query", "", "", 404, "", "no such path"),
            ("POST", "/db/transactions/a/b", "", "", 404, "", "no such path"),
            ("PUT", "/db/query", "", "", 405, "", "this path accepts only GET and POST"),
            ("POST", "/db/query", "", "SELECT 1", 400, "invalid JSON body\n", "text/plain"),
            ("POST", "/db/query", "", "\"SELECT 1\"", 400, "invalid request\n", "text/plain"),
        ] {
            let headers = [("Authorization", &*format!("Basic {token}"))];
            let reply = node.client().call(method, path, &headers, body.as_bytes()).unwrap();
            let said = reply.header(REASON).unwrap_or_default();
            assert!(reply.status == status && said.contains(reason), "{path}: {said}");
            assert_eq!(reply.text(), format!("{usual}{said}\n"), "{path}");
        }
        // A driver still gets its JSON.
        for (method, path) in [("GET", "/v2/pipeline"), ("POST", "/db/transactions/unknown")] {
            let reply = node.client().call(method, path, &[], b"").unwrap();
            assert!(reply.json()["error"].is_string() && reply.header(REASON) > Some(""));
        }
    }
}

#[test]
fn a_session_returns_the_rows_of_a_write_that_it_keeps() {
    let (node, _dir) = start(&["-db-max-result-size=2KB"]);
    let large = |a| insert(a) + " RETURNING zeroblob(5000)";
    for (path, body) in [
        ("/", json!({"statements": [large(1)]})),
        ("/db/transactions", json!([large(2), "COMMIT"])),
    ] {
        assert!(errors(&post(&node, path, &body)).concat().is_empty(), "{path}");
    }
    assert_eq!(stored(&node), [0, 1, 2]);
}

#[test]
fn independent_statements_claim_nothing_that_their_transaction_has_lost() {
    let (node, _dir) = start(&[LENIENT]);
    let ends = "INSERT OR ROLLBACK INTO t(a) VALUES(0)";
    for (path, body) in [
        ("/", json!({"statements": ["BEGIN", insert(1), insert(0), "COMMIT"]})),
        ("/db/transactions", json!([insert(1), ends])),
    ] {
        let errors = errors(&post(&node, path, &body));
        assert!(errors.iter().all(|it| it.contains("UNIQUE")), "{path}: {errors:?}");
    }
    post(&node, "/", &json!({"statements": [insert(1), insert(0), insert(2)]}));
    assert_eq!(stored(&node), [0, 1, 2]);
}

#[test]
fn a_route_for_statements_refuses_what_it_would_ignore() {
    let (node, _dir) = start(&[]);
    let delete = "DELETE FROM t";
    for (path, body) in [
        ("/db/load?tables=child", delete.to_owned()),
        ("/db/execute?q=SELECT+1", json!([delete]).to_string()),
        ("/db/request?pragma=foreign_keys:on", json!([delete]).to_string()),
        ("/", json!({"statements": [delete], "dry_run": true}).to_string()),
        ("/", json!({"statements": [{"q": delete, "args": [1]}]}).to_string()),
        ("/", json!({"statements": [delete, "COMMIT"]}).to_string()),
    ] {
        assert_eq!(
            node.client().post(path, &body).expect("an answer").status,
            400,
            "{path} {body}"
        );
    }
    assert_eq!(stored(&node), [0]);
}

#[test]
fn a_transaction_obeys_the_pragma_for_foreign_keys_at_its_start() {
    let (node, _dir) = start(&["-fk"]);
    let body = json!(["PRAGMA foreign_keys = OFF", "INSERT INTO child VALUES(7)", "COMMIT"]);
    assert_eq!(errors(&post(&node, "/db/transactions", &body)), ["", "", ""]);
    assert_eq!(node.number("SELECT count(*) FROM child"), 1);
}
