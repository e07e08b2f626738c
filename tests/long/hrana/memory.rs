//! Prevents: a transaction is lost because other requests have the memory that it needs, and the
//! memory of a node grows with the number of its clients.

use crate::support::hrana::{LIMIT, Socket, Stream, create_table, execute};
use crate::support::{Node, TempDir, poll};
use serde_json::json;
use std::io::Write;

pub(super) fn bytes_used(node: &Node, share: &str) -> u64 {
    let metrics = node.client().get("/metrics").expect("an answer").text();
    let name = format!("used_bytes{{share=\"{share}\"}}");
    let mut lines = metrics.lines().filter(|line| line.contains(&name));
    lines.next().and_then(|line| line.rsplit(' ').next()?.parse().ok()).expect("the metric")
}

#[test]
fn the_holder_of_the_lock_passes_the_writes_that_wait_for_it() {
    let dir = TempDir::new("memory-holder");
    let flags = ["-memory-budget=64MB", "-write-lock-idle=10s"];
    let node = Node::start(&dir.path().join("data"), &flags);
    create_table(&node);
    let sql = format!("INSERT INTO t VALUES(length('{}') || random())", "x".repeat(1_000_000));
    let mut holder = Stream::of(&node);
    holder.run("BEGIN IMMEDIATE");
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| node.execute(&json!([sql]).to_string()));
        }
        poll("two writes fill the intake", LIMIT, || {
            holder.run("SELECT 1");
            (bytes_used(&node, "common") > 4_000_000).then_some(())
        });
        assert_eq!(holder.run(&sql)["result"]["last_insert_rowid"], "1");
        assert_eq!(node.number("SELECT count(*) FROM t"), 0);
        holder.run("COMMIT");
    });
    assert_eq!(node.number("SELECT count(*) FROM t"), 4);
}

/// The head of a text frame, with a mask of zeros, and so many spaces of its text.
fn start_of_frame(length: u64, spaces: usize) -> Vec<u8> {
    let size = match u16::try_from(length) {
        Ok(length) => [&[0xfe][..], &length.to_be_bytes()].concat(),
        Err(_) => [&[0xff][..], &length.to_be_bytes()].concat(),
    };
    [&[0x81][..], &size, &[0; 4], &vec![b' '; spaces]].concat()
}

#[test]
fn a_hello_waits_for_memory_too() {
    let dir = TempDir::new("memory-hello");
    let node = Node::start(&dir.path().join("data"), &["-memory-budget=64MB"]);
    let mut first = Socket::open(node.port());
    first.0.get_mut().write_all(&start_of_frame(7_390_000, 7_380_000)).expect("it is read");
    poll("the message arrives", LIMIT, || (bytes_used(&node, "common") >= 7_380_000).then_some(()));
    let (mut second, _) = Socket::connect(node.port(), Some("hrana3"));
    let hello = br#"{"type":"hello"}"#;
    let start = start_of_frame(30_000 + hello.len() as u64, 30_000);
    second.0.get_mut().write_all(&start).expect("it fits into the socket");
    // The node tries again several times in this pause.
    std::thread::sleep(std::time::Duration::from_millis(500));
    drop(first);
    second.0.get_mut().write_all(hello).expect("it is still open");
    assert_eq!(second.next()["type"], "hello_ok");
}

#[test]
fn a_message_waits_for_the_memory_of_another() {
    let dir = TempDir::new("memory-message");
    let node = Node::start(&dir.path().join("data"), &["-memory-budget=64MB"]);
    let (mut first, mut second) = (Socket::open(node.port()), Socket::open(node.port()));
    // Messages may have 7.4 MB together.
    first.0.get_mut().write_all(&start_of_frame(7_000_000, 6_000_000)).expect("it is read");
    let wait_for = |bytes| {
        poll("the messages arrive", LIMIT, || (bytes_used(&node, "common") > bytes).then_some(()));
    };
    wait_for(6_000_000);
    std::thread::scope(|scope| {
        let sql = format!("SELECT length('{}')", "x".repeat(2_000_000));
        scope.spawn(move || second.ask(0, execute(&sql)));
        wait_for(7_000_000);
        drop(first);
    });
}

#[test]
fn the_read_cache_borrows_free_memory_and_gives_it_back_to_a_large_transaction() {
    const MB: u64 = 1_000_000;
    let dir = TempDir::new("memory-borrowed");
    let flags = ["-memory-budget=200MB", "-write-lock-idle=10s"];
    let node = Node::start(&dir.path().join("data"), &flags);
    create_table(&node);
    let rows = "WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 10000)";
    let fill = format!("CREATE TABLE wide AS {rows} SELECT n, zeroblob(3000) AS v FROM s");
    node.execute(&json!([fill]).to_string());
    // Its own share is 4 MB, and the table has 41.
    let borrow = || {
        poll("the table is cached", LIMIT, || {
            assert_eq!(node.number("SELECT sum(n) FROM wide"), 50_005_000);
            (bytes_used(&node, "page_cache") > 40 * MB).then_some(())
        });
    };
    borrow();
    let mut holder = Stream::of(&node);
    holder.run("BEGIN IMMEDIATE");
    std::thread::scope(|scope| {
        // It has its memory for as long as it waits for the lock.
        let insert = json!(["INSERT INTO t VALUES(length(?) || random())", "x".repeat(14_000_000)]);
        let (node, body) = (&node, json!([insert, insert, insert]).to_string());
        scope.spawn(move || node.execute(&body));
        poll("the memory is given back", LIMIT, || {
            holder.run("SELECT 1");
            (bytes_used(node, "page_cache") < 5 * MB).then_some(())
        });
        holder.run("COMMIT");
    });
    assert_eq!(node.number("SELECT count(*) FROM t"), 3);
    borrow();
}

#[test]
fn very_many_parameters_run_if_they_fit_and_are_refused_otherwise() {
    let dir = TempDir::new("memory-parameters");
    let node = Node::start(&dir.path().join("data"), &["-memory-budget=100MB"]);
    create_table(&node);
    let sql = format!(
        "INSERT INTO t SELECT count(*) + random() FROM (SELECT 1 WHERE 1 IN ({}1))",
        "?,".repeat(1000)
    );
    let statement = json!({"q": sql, "params": vec![0; 1000]}).to_string();
    for (count, is_refused) in [(300, false), (1000, true), (10_000, true)] {
        let body = format!(r#"{{"statements": [{}]}}"#, vec![statement.as_str(); count].join(","));
        let body = if count > 1000 { body.replace("?,", "") } else { body };
        let text = node.client().with_timeout(LIMIT).post("/", &body).expect("an answer").text();
        assert_eq!(text.contains("parameters need more memory"), is_refused, "{text:.300}");
        assert_eq!(node.number("SELECT count(*) FROM t"), 300);
    }
    // Ten million parameters take 560 MB.
    assert!(node.usage().peak_rss_bytes < 250 << 20);
}

#[test]
fn a_read_whose_parameter_outgrows_the_small_budget_runs_as_a_large_one() {
    let dir = TempDir::new("memory-long-parameter");
    let node = Node::start(&dir.path().join("data"), &["-memory-budget=64MB"]);
    let value = json!({"type": "text", "value": "x".repeat(12_000_000)});
    let request = json!({"type": "execute", "stmt": {"sql": "SELECT typeof(?)", "args": [value]}});
    let body = json!({ "requests": [request] }).to_string();
    let answer = node.client().with_timeout(LIMIT).post("/v2/pipeline", &body).expect("an answer");
    assert!(answer.text().contains(r#""value":"text""#), "{}", answer.text());
}

/// Sends statements as one pipeline that leaves its stream open, and returns the response.
pub(super) fn pipeline(node: &Node, statements: &[&str]) -> String {
    let requests = Vec::from_iter(statements.iter().map(|sql| execute(sql)));
    let body = json!({ "requests": requests }).to_string();
    node.client().with_timeout(LIMIT).post("/v2/pipeline", &body).expect("an answer").text()
}

/// Asserts that all of `clients` at once are served or told why not, and returns how many are.
pub(super) fn served(clients: usize, ask: impl Fn() -> String + Sync) -> usize {
    std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..clients).map(|_| scope.spawn(&ask)));
        let texts = threads.into_iter().map(|thread| thread.join().expect("no panic"));
        let refusals = texts.filter(|text| text.contains("\"error\""));
        let named = |text: &String| assert!(text.contains("(-memory-budget)"), "{text:.500}");
        clients - refusals.inspect(named).count()
    })
}

#[test]
fn rows_that_many_transactions_read_reserve_their_memory() {
    let dir = TempDir::new("memory-rows");
    let node = Node::start(&dir.path().join("data"), &[]);
    let rows = "WITH s(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM s LIMIT 2000)";
    let fill = format!("CREATE TABLE wide AS {rows} SELECT n, hex(zeroblob(2000)) AS v FROM s");
    node.execute(&json!([fill]).to_string());
    // Together they have 320 MB of rows. They take turns.
    assert!(served(40, || pipeline(&node, &["BEGIN", "SELECT * FROM wide", "COMMIT"])) >= 30);
    assert!(node.usage().peak_rss_bytes < 220 << 20);
    poll("the memory is free", LIMIT, || (bytes_used(&node, "large") == 0).then_some(()));
}

#[test]
fn rows_stay_counted_while_their_request_waits_for_the_write_lock() {
    let dir = TempDir::new("memory-parked");
    let node = Node::start(&dir.path().join("data"), &["-write-lock-idle=60s"]);
    create_table(&node);
    let large = "SELECT hex(zeroblob(2000000))";
    let mut holder = Stream::of(&node);
    holder.run("BEGIN IMMEDIATE");
    holder.run("INSERT INTO t VALUES(0)");
    std::thread::scope(|scope| {
        let ask = || pipeline(&node, &[large, "INSERT INTO t VALUES(random())"]);
        let waiters = [(); 3].map(|()| scope.spawn(ask));
        poll("three results wait", LIMIT, || {
            holder.run("SELECT 1");
            (bytes_used(&node, "lasting") > 24_000_000).then_some(())
        });
        // They have left the gate, at which there is room for two.
        assert!(holder.run(large).to_string().len() > 4_000_000);
        holder.run("COMMIT");
        for waiter in waiters {
            assert!(!waiter.join().expect("no panic").contains("\"error\""));
        }
    });
    assert_eq!(node.number("SELECT count(*) FROM t"), 4);
    assert!(bytes_used(&node, "lasting") < 8_000_000);
}

#[test]
fn a_large_schema_allows_fewer_open_transactions() {
    let dir = TempDir::new("memory-schema");
    let node = Node::start(&dir.path().join("data"), &["-memory-budget=64MB"]);
    let columns = Vec::from_iter((0..200).map(|n| format!("c{n} TEXT DEFAULT ''"))).join(",");
    let tables = Vec::from_iter((0..40).map(|n| format!("CREATE TABLE t{n}({columns})")));
    node.execute(&json!(tables).to_string());
    let opened = served(60, || pipeline(&node, &["BEGIN", "SELECT count(*) FROM t1"]));
    assert!((2..30).contains(&opened), "{opened}");
    assert!(bytes_used(&node, "lasting") < 24_000_000);
    assert_eq!(node.number("SELECT count(*) FROM t1"), 0);
}

#[test]
fn stored_sql_reserves_the_memory_of_its_copies() {
    let dir = TempDir::new("memory-stored");
    let node = Node::start(&dir.path().join("data"), &[]);
    let sql = format!("SELECT 1 /* {} */", "x".repeat(60_000));
    let step = json!({"condition": {"type": "ok", "step": 0}, "stmt": {"sql_id": 1}});
    let mut steps = vec![json!({"stmt": {"sql": "SELECT 1"}})];
    steps.resize(200, step);
    let store = json!({"type": "store_sql", "sql_id": 1, "sql": sql});
    let batch = json!({"type": "batch", "batch": {"steps": steps}});
    let body = json!({"requests": [store, batch, {"type": "close"}]}).to_string();
    // Each body of 70 kB stands for 12 MB.
    let ask = || node.client().with_timeout(LIMIT).post("/v2/pipeline", &body);
    assert!(served(40, || ask().expect("an answer").text()) >= 2);
    assert!(node.usage().peak_rss_bytes < 160 << 20);
}
