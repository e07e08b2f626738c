//! `/db/import`, and the texts of refusals at a limit.

use crate::support::group::{Group, LIMIT, STEADY, status};
use crate::support::{Node, TempDir, poll};
use serde_json::{Value, json};

fn import(node: &Node, query: &str, body: &str) -> (u16, Value) {
    let reply = node.client().post(&format!("/db/import?{query}"), body).expect("an answer");
    (reply.status, reply.json())
}

#[test]
fn a_follower_imports_and_reports_its_progress() {
    let group = Group::start("import", 2, &STEADY);
    let rows: String = (0..20_000).map(|n| format!("{n};name number {n}\n")).collect();
    let mut client = group.node(group.follower()).client();
    let text = client
        .post("/db/import?table=t&progress", &format!("id;name\n{rows}"))
        .expect("an answer")
        .text();
    let lines: Vec<Value> = text.lines().map(|line| line.parse().expect("JSON")).collect();
    assert!(lines.contains(&json!({ "phase": "writing", "done": 0, "total": 20_000 })), "{text}");
    assert_eq!(lines.last().expect("a report")["rows"], 20_000, "{text}");
    let leader = group.node(group.leader());
    assert_eq!(leader.number("SELECT count(*) FROM t WHERE id + 1 = rowid"), 20_000);
}

#[test]
fn an_import_waits_for_the_end_of_an_election() {
    let mut group = Group::start("import-election", 2, &[]);
    group.kill(1);
    let node = group.node(0);
    poll("no leader", LIMIT, || (status(node, "store.leader.node_id") == "").then_some(()));
    let mut client = node.client();
    // At this level the import begins without a leader.
    let importing =
        std::thread::spawn(move || client.post("/db/import?table=t&level=none", "id\n1\n2\n"));
    group.restart(1);
    let report = importing.join().expect("no panic").expect("an answer").json();
    assert_eq!(report["rows"], 2, "{report}");
}

#[test]
fn a_bad_row_is_named_with_what_is_stored() {
    let dir = TempDir::new("import");
    let node = Node::start(dir.path(), &[]);
    node.execute(r#"["CREATE TABLE t(id INTEGER PRIMARY KEY)", "CREATE TABLE u(id INTEGER UNIQUE ON CONFLICT IGNORE)"]"#);
    let file = format!("ID\n{}", (0..5003).map(|n| format!("{}\n", n % 5002)).collect::<String>());
    let (status, report) = import(&node, "table=t", &file);
    assert_eq!((status, &report["cause"]["line"]), (400, &json!(5004)), "{report}");
    assert_eq!(report["state"], "t has got 5000 rows, up to line 5001");
    assert_eq!(node.number("SELECT count(*) FROM t"), 5000);
    let (status, report) = import(&node, "table=t&keep_going=yes", "id\n1\n-1\n");
    assert_eq!(json!([status, report["rows"], report["refusals"][0]["line"]]), json!([200, 1, 2]));
    let (_, report) = import(&node, "table=u", &file);
    assert_eq!(json!([report["rows"], report["ignored"]]), json!([5002, 1]));
}

#[test]
fn a_dry_run_and_a_mistake_store_nothing() {
    let dir = TempDir::new("import");
    let node = Node::start(dir.path(), &[]);
    let file = "a;b\nx;1.200\n";
    let (_, report) = import(&node, "table=t&dry_run&decimal=comma", file);
    assert_eq!(report["preview"], json!([["'x'", "1200"]]));
    assert_eq!(report["decisions"]["separator"], "semicolon");
    for (query, body, expected) in [
        ("table=t", file, "question is open"),
        ("", file, "table is missing"),
        ("table=t&dryrun", file, "unknown parameter \"dryrun\""),
        ("table=t&skip=x", file, "skip needs a number"),
        ("table=t", "a,b1,23,4", "--data-binary"),
        ("table=t", "", "the file is empty"),
    ] {
        let reply = node.client().post(&format!("/db/import?{query}"), body).expect("an answer");
        assert!(reply.status == 400 && reply.text().contains(expected), "{}", reply.text());
    }
    assert_eq!(node.number("SELECT count(*) FROM sqlite_schema"), 0);
}

#[test]
fn all_questions_come_at_once_and_store_nothing() {
    let dir = TempDir::new("import");
    let node = Node::start(dir.path(), &[]);
    let file = "Oak,Quercus\nAsh\nElm,Ulmus\nFir,Abies\n";
    for query in ["table=t", "table=t&dry_run"] {
        let (status, report) = import(&node, query, file);
        let questions = report["questions"].as_array().expect("a list").iter();
        let asked = questions.map(|it| json!([it["line"], it["hints"][0]["option"]]));
        assert_eq!(asked.collect::<Value>(), json!([[1, "header"], [2, "keep_going"]]), "{report}");
        assert_eq!((status, &report["rows"]), (400, &json!(0)));
    }
    assert_eq!(node.number("SELECT count(*) FROM sqlite_schema"), 0);
    assert_eq!(import(&node, "table=t&header=0&keep_going=yes", file).1["rows"], 4);
}

#[test]
fn an_import_needs_the_permissions_to_read_and_to_write() {
    let dir = TempDir::new("import");
    let users = json!([
        { "username": "*", "perms": ["ready", "status"] },
        { "username": "r", "password": "p", "perms": ["query"] },
        { "username": "w", "password": "p", "perms": ["query", "execute"] },
    ]);
    let path = dir.path().join("auth.json");
    std::fs::write(&path, users.to_string()).expect("the directory is writable");
    let node = Node::start(&dir.path().join("data"), &["-auth", path.to_str().expect("UTF-8")]);
    // r:p and w:p
    for (user, status) in [("Basic cjpw", 401), ("Basic dzpw", 200)] {
        let reply =
            node.client().call("POST", "/db/import?table=t", &[("Authorization", user)], b"a\n1\n");
        assert_eq!(reply.expect("an answer").status, status);
    }
}

#[test]
fn a_refusal_names_its_limit() {
    let dir = TempDir::new("limits");
    let flags = ["-http-max-body-size=2000", "-db-max-result-size=3000"];
    let node = Node::start(dir.path(), &flags);
    let (long, huge) = (" ".repeat(2001), format!("/{}", "a".repeat(70_000)));
    for (path, body, expected) in [
        ("/db/execute", &*long, "2000 bytes (-http-max-body-size)"),
        ("/db/query", r#"["SELECT zeroblob(9000)"]"#, "3000 bytes (-db-max-result-size)"),
        (&*huge, "", "65536 bytes"),
    ] {
        let text = node.client().post(path, body).expect("an answer").text();
        assert!(text.contains(expected), "{text}");
    }
}
