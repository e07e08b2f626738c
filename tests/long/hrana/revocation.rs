//! What a user has open when the users file takes the access away. Everything here would go on for
//! far longer than the tests wait.

use crate::support::group::Group;
use crate::support::hrana::{LIMIT, Socket, execute, integer, open_transactions};
use crate::support::{Node, Reply, TempDir, databases, poll};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

const ENDLESS: &str =
    "WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n FROM g) SELECT count(*) FROM g";

/// Nodes with the table `t`. `ann` and `bob` may do everything at first.
struct Cluster {
    group: Group,
    dir: TempDir,
}

fn ann(password: &str, perms: &[&str]) -> Value {
    json!({"username": "ann", "password": password, "perms": perms})
}

fn write_users(dir: &TempDir, third: &Value) {
    let bob = json!({"username": "bob", "password": "p", "perms": ["all"]});
    let [t, u] = ["t", "u"].map(|table| json!({"role": table, "tables": {table: ["read"]}}));
    let users = json!([{"username": "*", "perms": ["ready", "status", "join"]}, t, u, bob, third]);
    std::fs::write(dir.path().join("new"), users.to_string()).expect("writable");
    std::fs::rename(dir.path().join("new"), dir.path().join("users")).expect("writable");
}

impl Cluster {
    fn start(count: usize, flags: &[&str]) -> Cluster {
        let dir = TempDir::new("revocation-users");
        write_users(&dir, &ann("p", &["all"]));
        let auth = format!("-auth={}", dir.path().join("users").display());
        let unlimited = [auth.as_str(), "-write-steps-max=0", "-db-read-timeout=0"];
        let group = Group::start("revocation", count, &[&unlimited, flags].concat());
        let cluster = Cluster { group, dir };
        cluster.write("CREATE TABLE t(a)");
        cluster
    }

    fn node(&self) -> &Node {
        self.group.node(self.group.nodes.len() - 1)
    }

    /// Replaces the entry of `ann`, and waits until all nodes have read it.
    fn replace_ann(&self, entry: &Value) {
        let count = |node: &Node| node.log().matches("users read again").count();
        let nodes: Vec<_> = self.group.nodes.iter().flatten().map(|it| (it, count(it))).collect();
        write_users(&self.dir, entry);
        for (node, before) in nodes {
            poll("the new users", LIMIT, || (count(node) > before).then_some(()));
        }
    }

    fn remove_ann(&self) {
        self.replace_ann(&json!({"username": "cy", "password": "p", "perms": ["query"]}));
    }

    fn call(&self, user: &str, method: &str, path: &str, body: &str) -> Reply {
        let headers = [("Authorization", &*format!("Basic {}", token(user)))];
        let mut client = self.node().client().with_timeout(LIMIT);
        client.call(method, path, &headers, body.as_bytes()).expect("the node answers")
    }

    fn write(&self, sql: &str) {
        let reply = self.call("bob", "POST", "/db/execute?timeout=60s", &json!([sql]).to_string());
        assert!(reply.status == 200 && !reply.text().contains("error"), "{}", reply.text());
    }

    fn rows(&self) -> Value {
        let reply = self.call("bob", "POST", "/db/query", r#"["SELECT a FROM t"]"#);
        reply.json()["results"][0]["values"].take()
    }

    /// Waits until exactly these run, each as its user and its state.
    fn wait_for_activity(&self, expected: &[&str]) {
        poll(&format!("the activity {expected:?}"), LIMIT, || {
            let list = self.call("bob", "GET", "/db/activity", "").json();
            let brief =
                |row: &Value| Some(format!("{} {}", row["user"].as_str()?, row["state"].as_str()?));
            let mut found: Vec<_> = list["activity"].as_array()?.iter().filter_map(brief).collect();
            found.sort();
            (found == expected && list["missing"].is_null()).then_some(())
        });
    }

    /// Sends a request and leaves the answer unread. The body may be shorter than `bytes`.
    fn send_part(&self, user: &str, target: &str, body: &str, bytes: usize) -> TcpStream {
        let mut socket = TcpStream::connect(("127.0.0.1", self.node().port())).expect("it listens");
        socket.set_read_timeout(Some(LIMIT)).expect("a socket");
        let head = format!(
            "{target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\nAuthorization: Basic {}\r\n\
             Content-Length: {bytes}\r\n",
            token(user)
        );
        let expect = if bytes > body.len() { "Expect: 100-continue\r\n" } else { "" };
        socket.write_all(format!("{head}{expect}\r\n{body}").as_bytes()).expect("it is open");
        socket
    }

    fn send(&self, user: &str, target: &str, statements: &[&str]) -> TcpStream {
        let body = json!(statements).to_string();
        self.send_part(user, target, &body, body.len())
    }

    fn socket(&self, user: &str) -> Socket {
        let (mut socket, _) = Socket::connect(self.node().port(), Some("hrana3"));
        socket.send(&json!({"type": "hello", "jwt": token(user)}));
        assert_eq!(socket.next()["type"], "hello_ok");
        socket.ask(0, json!({"type": "open_stream"}));
        socket
    }
}

fn token(user: &str) -> String {
    STANDARD.encode(format!("{user}:p"))
}

/// What arrives until the node closes the connection.
fn rest(mut socket: TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let end = socket.read_to_end(&mut bytes).map(drop).map_err(|error| error.kind());
    assert!(matches!(end, Ok(()) | Err(ErrorKind::ConnectionReset)), "{end:?}");
    bytes
}

#[test]
fn the_sockets_reads_and_transactions_of_a_removed_user_end_and_those_of_others_go_on() {
    let cluster = Cluster::start(2, &[]);
    let (mut of_ann, mut of_bob) = (cluster.socket("ann"), cluster.socket("bob"));
    let batch = json!({"steps": [{"stmt": {"sql": "SELECT 1"}}]});
    of_ann.ask(0, json!({"type": "open_cursor", "cursor_id": 1, "batch": batch}));
    let reads = ["ann", "bob"].map(|user| cluster.send(user, "POST /db/query", &[ENDLESS]));
    let steps = ["INSERT INTO t VALUES('ann')", ENDLESS];
    let transaction = cluster.send("ann", "POST /db/transactions", &steps);
    cluster.wait_for_activity(&["ann holding write lock", "ann reading", "bob reading"]);

    cluster.remove_ann();
    assert_eq!(of_ann.close_code(), 1008);
    let [read, _of_bob] = reads;
    for ended in [read, transaction] {
        assert!(!String::from_utf8_lossy(&rest(ended)).contains("values"));
    }
    cluster.wait_for_activity(&["bob reading"]);
    poll("the rollback", LIMIT, || (open_transactions(cluster.node()) == 0).then_some(()));
    of_bob.ask(0, execute("INSERT INTO t VALUES('bob')"));
    assert_eq!(cluster.rows(), json!([["bob"]]));
}

#[test]
fn a_lost_permission_ends_only_what_needs_it_and_a_new_password_ends_the_rest() {
    let cluster = Cluster::start(1, &[]);
    let mut socket = cluster.socket("ann");
    socket.ask(1, json!({"type": "open_stream"}));
    socket.ask(1, execute("BEGIN"));
    socket.ask(1, execute("INSERT INTO t VALUES(1)"));
    socket.request(1, 1, execute(ENDLESS));
    let read = cluster.send("ann", "POST /db/query", &[ENDLESS]);
    cluster.wait_for_activity(&["ann holding write lock", "ann reading"]);

    cluster.replace_ann(&ann("p", &["query"]));
    let answer = socket.next();
    assert!(answer["error"].to_string().contains("cancelled"), "{answer}");
    assert_eq!(integer(&socket.ask(0, execute("SELECT count(*) FROM t"))), 0);
    cluster.wait_for_activity(&["ann reading"]);

    // Running into the rate limit does not keep anything open.
    cluster.replace_ann(&ann("new", &["query"]));
    // Names may share a limit by chance, and it spares only those who have logged in before.
    assert_eq!(cluster.call("bob", "GET", "/db/activity", "").status, 200);
    for guess in 0..20 {
        cluster.call(&format!("ann:{guess}"), "GET", "/db/query?q=SELECT+1", "");
    }
    assert_eq!(socket.close_code(), 1008);
    rest(read);
    cluster.wait_for_activity(&[]);
}

#[test]
fn a_socket_ends_when_its_user_has_expired() {
    let cluster = Cluster::start(1, &[]);
    let mut socket = cluster.socket("ann");
    let mut expired = ann("p", &["all"]);
    expired["expires"] = "2020-01-01".into();
    cluster.replace_ann(&expired);
    assert_eq!(socket.close_code(), 1008);
    assert_eq!(cluster.call("ann", "GET", "/db/backup", "").status, 401);
    cluster.node().wait_for_log(r#"user="ann" address=127.0.0.1 reason=expired"#);
}

#[test]
fn the_endless_write_of_a_removed_user_is_cancelled() {
    let cluster = Cluster::start(2, &[]);
    let sql = format!("INSERT INTO t {ENDLESS}");
    let _write = cluster.send("ann", "POST /db/execute?timeout=600s", &[&sql]);
    cluster.wait_for_activity(&["ann applying"]);
    cluster.remove_ann();
    cluster.write("INSERT INTO t VALUES('bob')");
    assert_eq!(cluster.rows(), json!([["bob"]]));
}

#[test]
fn the_load_of_a_removed_user_stops_between_its_parts() {
    let cluster = Cluster::start(1, &[]);
    cluster.write("INSERT INTO t VALUES('kept')");
    let sql = format!("INSERT INTO t {ENDLESS}");
    let _write = cluster.send("bob", "POST /db/execute?timeout=600s", &[&sql]);
    cluster.wait_for_activity(&["bob applying"]);
    let file = databases::made("CREATE TABLE t(a); INSERT INTO t VALUES('loaded')");
    let mut load = cluster.send_part("ann", "POST /db/load?timeout=600s", "", file.len());
    load.write_all(&file).expect("it is open");
    cluster.wait_for_activity(&["ann waiting", "bob applying"]);

    cluster.remove_ann();
    poll("the end of the write", LIMIT, || {
        let list = cluster.call("bob", "GET", "/db/activity", "").json();
        let path = format!("/db/activity/{}", list["activity"][0]["id"].as_str()?);
        (cluster.call("bob", "DELETE", &path, "").status == 200).then_some(())
    });
    cluster.node().wait_for_log(r#"event=load user="ann" address=127.0.0.1 status=401"#);
    assert_eq!(cluster.rows(), json!([["kept"]]));
}

#[test]
fn the_queued_writes_of_a_removed_user_are_dropped_and_those_of_others_are_written() {
    let cluster = Cluster::start(1, &["-write-queue-timeout=0", "-write-queue-batch-size=3"]);
    let queue = |user: &str, path: &str| {
        let body = json!([format!("INSERT INTO t VALUES('{user}')")]).to_string();
        assert_eq!(cluster.call(user, "POST", path, &body).status, 200);
    };
    queue("bob", "/db/execute?queue");
    queue("ann", "/db/execute?queue");
    cluster.remove_ann();
    queue("bob", "/db/execute?queue&wait&timeout=60s");
    assert_eq!(cluster.rows(), json!([["bob"], ["bob"]]));
    cluster.node().wait_raised("queue_dropped");
}

#[test]
fn the_backup_and_the_upload_of_a_removed_user_are_cut_off() {
    let cluster = Cluster::start(1, &[]);
    // As SQL it has twice these bytes, which is more than the buffers of a connection hold.
    const BYTES: usize = 16 << 20;
    (0..BYTES >> 20).for_each(|_| cluster.write("INSERT INTO t VALUES(zeroblob(1 << 20))"));
    let backups = ["ann", "bob"].map(|user| {
        let mut backup = cluster.send_part(user, "GET /db/backup?fmt=sql", "", 0);
        rustix::net::sockopt::set_socket_recv_buffer_size(&backup, 256 << 10).expect("a socket");
        backup.read_exact(&mut [0; 1]).expect("it begins");
        backup
    });
    let mut upload = cluster.send_part("ann", "POST /db/load", "", 1 << 20);
    let mut go_on = [0; 25];
    upload.read_exact(&mut go_on).expect("it is let in");
    assert_eq!(&go_on, b"HTTP/1.1 100 Continue\r\n\r\n");

    cluster.remove_ann();
    assert!(rest(upload).starts_with(b"HTTP/1.1 401"));
    cluster.node().wait_for_log("the node has closed the connection");
    let [of_ann, of_bob] = backups.map(rest);
    assert!(of_ann.len() < 2 * BYTES && !of_ann.ends_with(b"\r\n0\r\n\r\n"));
    assert!(of_bob.len() > 2 * BYTES && of_bob.ends_with(b"\r\n0\r\n\r\n"));
}

#[test]
fn cursors_and_streamed_rows_end_with_a_grant_and_outlast_a_new_one() {
    let cluster = Cluster::start(1, &[]);
    let grant = |roles: &[&str]| {
        cluster.replace_ann(&json!({"username": "ann", "password": "p", "roles": roles}));
    };
    cluster.write("INSERT INTO t VALUES(1), (2), (3), (4)");
    grant(&["t"]);
    let batch = |sql| json!({"steps": [{"stmt": {"sql": sql}}]});
    let mut socket = cluster.socket("ann");
    socket
        .ask(0, json!({"type": "open_cursor", "cursor_id": 1, "batch": batch("SELECT a FROM t")}));
    let large = "SELECT hex(zeroblob(100000)) FROM t, t, t, t";
    let requests = [
        ("POST /v3/cursor", json!({"batch": batch(large)})),
        ("POST /db/query?exact", json!([large])),
    ];
    let responses = requests.map(|(target, body)| {
        let body = body.to_string();
        let mut response = cluster.send_part("ann", target, &body, body.len());
        response.read_exact(&mut [0; 4096]).expect("the first rows");
        response
    });
    let fetch = json!({"type": "fetch_cursor", "cursor_id": 1, "max_count": 2});
    grant(&["t", "u"]);
    assert_eq!(socket.ask(0, fetch.clone())["entries"][1]["type"], "row");

    grant(&["u"]);
    socket.request(1, 0, fetch);
    assert!(socket.next()["error"].to_string().contains("revoked"));
    assert_eq!(integer(&socket.ask(0, execute("SELECT 1"))), 1);
    for mut response in responses {
        // Reading would let the response end by itself.
        poll("the cut", LIMIT, || response.write_all(b"\n").err());
        assert!(rest(response).len() < 256 * 200_000 - 4096);
    }
}
