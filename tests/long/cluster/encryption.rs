//! Encryption between nodes under load: rotations of keys and certificates, and hostile callers.

use crate::support::encryption::{assert_kept_out, assert_works, new_key, showing};
use crate::support::group::{Group, LIMIT, execute_until_done, status};
use crate::support::pki::{EC, Pair, Pki};
use crate::support::{Node, TempDir, needs, poll};
use ferrolite_base::tls::NodeTls;
use serde_json::json;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Writes through every node in turn, from its own thread, until it is told to stop. Every write
/// must succeed. Returns their number.
fn load(group: &Group, is_over: &AtomicBool) -> u64 {
    let mut clients: Vec<_> = group.nodes.iter().flatten().map(Node::client).collect();
    let mut written = 0;
    while !is_over.load(Ordering::Relaxed) {
        for client in &mut clients {
            let reply = client.post("/db/execute", r#"["INSERT INTO t VALUES (1)"]"#);
            let reply = reply.expect("the node answers");
            assert!(reply.status == 200 && !reply.text().contains("error"), "{}", reply.text());
            written += 1;
        }
    }
    written
}

/// Keeps a call between the followers under way that is not repeated if its connection is lost: a
/// statement for a transaction that the other one holds.
fn relay_statements(group: &Group, is_over: &AtomicBool) {
    let (mut holder, mut other) = (group.node(1).client(), group.node(2).client());
    let count = "WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g LIMIT 20000) SELECT max(n) FROM g";
    while !is_over.load(Ordering::Relaxed) {
        let begun = holder.post("/db/transactions?mode=deferred", "").expect("the node answers");
        let id = begun.json()["transaction"].as_str().expect("it is open").to_owned();
        for (path, body) in [(id.clone(), json!([count])), (id + "/rollback", json!([]))] {
            let reply = other.post(&format!("/db/transactions/{path}"), &body.to_string());
            let reply = reply.expect("the node answers");
            assert!(reply.status == 200 && !reply.text().contains("error"), "{}", reply.text());
        }
    }
}

/// Runs `work` under this load, which goes on until the connections of an old key would be cut.
fn under_load(group: &Group, work: impl FnOnce()) -> u64 {
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let load = scope.spawn(|| load(group, &is_over));
        let relayed = scope.spawn(|| relay_statements(group, &is_over));
        let done = catch_unwind(AssertUnwindSafe(|| {
            work();
            let end = Instant::now() + Duration::from_secs(4);
            poll("the end of the grace", LIMIT, || (Instant::now() >= end).then_some(()));
        }));
        is_over.store(true, Ordering::Relaxed);
        let written = load.join().expect("no write fails");
        relayed.join().expect("no statement fails");
        done.unwrap_or_else(|panic| resume_unwind(panic));
        written
    })
}

/// Replaces the files of one node after the other, under load.
fn change_all(group: &Group, part: &str, mut replace: impl FnMut(usize)) {
    for (at, node) in group.nodes.iter().flatten().enumerate() {
        let line = format!("{part} read again");
        let before = node.log().matches(&line).count();
        replace(at);
        node.signal(libc::SIGHUP);
        poll("the new files", LIMIT, || (node.log().matches(&line).count() > before).then_some(()));
        // A backup through a follower takes a new connection to the leader, which may have other
        // files by now.
        for node in group.nodes.iter().flatten() {
            let reply = node.client().get("/db/backup").expect("the node answers");
            assert_eq!(reply.status, 200, "{}", reply.text());
        }
    }
}

#[test]
fn the_key_of_a_running_cluster_is_changed_without_a_failed_request() {
    let dir = TempDir::new("key-change");
    let path = |name: &str| dir.path().join(name);
    let line = |name: &str| {
        new_key(&path(name));
        std::fs::read_to_string(path(name)).expect("it was written")
    };
    let (old, new) = (line("old"), line("new"));
    let mut group = Group::plan("key-changes");
    for at in 0..3 {
        std::fs::write(path(&format!("key{at}")), &old).expect("writable");
        group.add(&[&format!("-cluster-key={}", path(&format!("key{at}")).display())]);
    }
    group.wait_voters(3);
    execute_until_done(group.node(0), "CREATE TABLE t (x)");
    let written = under_load(&group, || {
        for text in [format!("{new}{old}"), new.clone()] {
            change_all(&group, "cluster key", |at| {
                std::fs::write(path(&format!("key{at}")), &text).expect("writable");
            });
        }
    });
    assert_eq!(group.node(0).number("SELECT count(*) FROM t") as u64, written);
    let with_old = format!("-cluster-key={}", path("old").display());
    assert_kept_out(&group, dir.path(), &[&with_old], "it has another cluster key");
    group.add(&[&format!("-cluster-key={}", path("new").display())]);
    group.wait_voters(4);
}

#[test]
fn certificates_of_a_running_cluster_are_changed_without_a_failed_request() {
    needs!("openssl");
    let pki = Pki::new();
    let mut group = Group::plan("certificate-changes");
    for at in 0..3 {
        let [certificate, key] = showing(&pki.server(&format!("n{at}")));
        let authority = format!("-node-ca-cert={}", pki.path("ca.pem"));
        group.add(&[&certificate, &key, &authority, "-node-verify-client"]);
    }
    group.wait_voters(3);
    execute_until_done(group.node(0), "CREATE TABLE t (x)");
    let written = under_load(&group, || {
        change_all(&group, "node certificates", |at| {
            pki.server(&format!("n{at}"));
        });
    });
    assert!(written > 0);
    let line = format!("reloading certificate at {} and key at ", pki.path("n0.pem"));
    group.node(0).wait_for_log(&line);
    // A file that cannot be used changes nothing, and is reported.
    std::fs::write(pki.path("n0.pem"), "no certificate").expect("writable");
    group.node(0).signal(libc::SIGHUP);
    poll("the alarm", LIMIT, || {
        let state = status(group.node(0), "reload")["node certificates"].clone();
        state.as_str().is_some_and(|text| text.contains("no certificate")).then_some(())
    });
    assert_works(&group);
}

/// What a node with this key sends first.
fn greeting(key: &Path) -> Vec<u8> {
    let nobody = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let socket = TcpStream::connect(nobody.local_addr().expect("it is bound")).expect("it listens");
    let tls = NodeTls::with_key_file(key.to_owned()).expect("valid");
    let mut session = tls.connect(socket, "127.0.0.1", 0).expect("memory");
    let begun = session.handshake().map_err(|error| error.kind());
    assert_eq!(begun, Err(ErrorKind::WouldBlock));
    drop(session);
    let mut bytes = Vec::new();
    nobody.accept().expect("called").0.read_to_end(&mut bytes).expect("it was closed");
    bytes
}

/// Handshakes that begin with one of these greetings and do not go on.
fn half_made(count: usize, address: &str, greetings: &[Vec<u8>]) -> Vec<TcpStream> {
    let begin = |greeting: &Vec<u8>| {
        let mut socket = TcpStream::connect(address).expect("it listens");
        socket.write_all(greeting).expect("open");
        socket
    };
    greetings.iter().cycle().take(count).map(begin).collect()
}

/// Sends what is no handshake, and waits until the node closes the connection.
fn send_garbage(count: usize, address: &str) {
    let garbage: [&[u8]; 6] = [
        b"\x16",
        b"\x16\x03\x01\xff\xff\x01",
        b"\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00",
        b"GET / HTTP/1.1\r\n\r\n",
        b"\xf5FRL no frame",
        &[0x16; 70_000],
    ];
    for bytes in garbage.into_iter().cycle().take(count) {
        let mut socket = TcpStream::connect(address).expect("it listens");
        socket.set_read_timeout(Some(LIMIT)).expect("a valid time");
        // The node may close the connection before it has read everything. That is a reset.
        let _ = socket.write_all(bytes).and_then(|()| socket.shutdown(Shutdown::Write));
        let ended = socket.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert!(matches!(ended, Ok(_) | Err(ErrorKind::ConnectionReset)), "{ended:?}");
    }
}

#[test]
fn half_made_handshakes_and_garbage_cost_the_cluster_nothing() {
    let dir = TempDir::new("noise");
    let (own, other) = (dir.path().join("own"), dir.path().join("other"));
    new_key(&own);
    new_key(&other);
    let group = Group::start("noisy", 3, &[&format!("-cluster-key={}", own.display())]);
    execute_until_done(group.node(0), "CREATE TABLE t (x)");
    let leader = group.leader();
    let (node, address) = (group.node(leader), group.raft_address(leader));
    let before = node.usage();
    let greetings = [greeting(&own), greeting(&other)];
    let mut rss_bytes = Vec::new();
    let term = status(node, "store.raft.term").as_u64().expect("a number");
    let written = under_load(&group, || {
        for _ in 0..3 {
            let held = half_made(500, &address, &greetings);
            send_garbage(120, &address);
            node.execute(r#"["INSERT INTO t VALUES (1)"]"#);
            drop(held);
            // The connections of its own cluster may change by a few.
            poll("all strangers to be gone", LIMIT, || {
                let now = node.usage();
                (now.fds <= before.fds + 6 && now.threads <= before.threads + 6).then_some(())
            });
            rss_bytes.push(node.usage().rss_bytes);
        }
    });
    println!("{written} writes; resident bytes: {rss_bytes:?}");
    assert_eq!(status(node, "store.raft.term"), term, "the leader was held up");
    assert_eq!(group.node(0).number("SELECT count(*) FROM t") as u64, written + 3);
    // The allocator may keep what the first round needed.
    assert!(rss_bytes[2] < rss_bytes[0] + (32 << 20), "{rss_bytes:?}");
}

/// The steps of `docs/security.md`.
#[test]
fn a_shared_certificate_is_rotated_through_a_bundle_without_a_failed_request() {
    needs!("openssl");
    let pki = Pki::new();
    for name in ["old", "new"] {
        pki.openssl(&format!(
            "req -x509 {EC} -nodes -days 365 -subj /CN=my-nodes -addext subjectAltName=DNS:my-nodes \
             -keyout {name}.key -out {name}.pem"
        ));
    }
    // The key is that of the first certificate.
    let install = |at: usize, bundle: &[&str]| {
        let pair = pki.pair(&format!("n{at}"));
        let pem = bundle.iter().flat_map(|name| pki.read(&format!("{name}.pem")));
        std::fs::write(&pair.certificate, pem.collect::<Vec<u8>>()).expect("writable");
        std::fs::write(&pair.key, pki.read(&format!("{}.key", bundle[0]))).expect("writable");
        pair
    };
    let add = |group: &mut Group, pair: Pair| {
        let [certificate, key] = showing(&pair);
        let authority = format!("-node-ca-cert={}", pair.certificate);
        let name = "-node-verify-server-name=my-nodes";
        group.add(&[&certificate, &key, &authority, "-node-verify-client", name]);
    };
    let mut group = Group::plan("shared-rotation");
    (0..3).for_each(|at| add(&mut group, install(at, &["old"])));
    group.wait_voters(3);
    execute_until_done(group.node(0), "CREATE TABLE t (x)");
    let written = under_load(&group, || {
        for bundle in [&["old", "new"][..], &["new", "old"], &["new"]] {
            change_all(&group, "node certificates", |at| drop(install(at, bundle)));
        }
    });
    assert_eq!(group.node(0).number("SELECT count(*) FROM t") as u64, written);
    add(&mut group, install(3, &["new"]));
    group.wait_voters(4);
}
