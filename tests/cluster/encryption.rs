//! Encrypted traffic between nodes: with a cluster key, and with certificates that the `openssl`
//! command makes, as operators do.

use crate::support::group::{
    FEW_JOINS, Group, LIMIT, execute_until_done, local_rows, query, status,
};
use crate::support::node::free_port;
use crate::support::pki::{EC, Pair, Pki};
use crate::support::{Launch, Node, TempDir, needs, poll};
use ferrolite::tls::NodeTls;
use serde_json::json;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Makes a key file with `ferrolite key`.
fn new_key(file: &Path) {
    let output = Command::new(env!("CARGO_BIN_EXE_ferrolite")).arg("key").output();
    let output = output.expect("the server binary runs");
    assert!(output.status.success(), "{output:?}");
    std::fs::write(file, output.stdout).expect("the directory is writable");
}

/// The flags of a node that shows this certificate.
fn showing(pair: &Pair) -> [String; 2] {
    [format!("-node-cert={}", pair.certificate), format!("-node-key={}", pair.key)]
}

/// Writes through one node and reads through another.
fn assert_works(group: &Group) {
    execute_until_done(group.node(1), "CREATE TABLE IF NOT EXISTS t (x)");
    execute_until_done(group.node(2), "INSERT INTO t VALUES (1)");
    assert_ne!(
        query(group.node(0), "level=strong", "SELECT * FROM t")["results"][0]["values"],
        json!(null)
    );
}

/// Checks that a node with these flags cannot join the group, and that its log tells what to do.
/// The log of the node that it calls must name its address.
fn assert_kept_out(group: &Group, dir: &Path, flags: &[&str], advice: &str) {
    let join = format!("-join={}", group.raft_address(0));
    let mut all = vec!["-node-id=stranger", FEW_JOINS[0], FEW_JOINS[1], &join];
    all.extend(flags);
    let exit = Launch::new(&dir.join("stranger"), &all).spawn().wait_exit();
    assert_eq!(exit.code, Some(1), "{flags:?}");
    assert!(exit.log.contains(advice), "{flags:?}: no {advice:?} in\n{}", exit.log);
    let nodes = status(group.node(0), "store.nodes");
    assert_eq!(nodes.as_array().map(Vec::len), Some(group.nodes.len()), "{flags:?}");
    group.node(0).wait_for_log("127.0.0.1: connection refused");
}

#[test]
fn one_key_file_is_enough_for_a_cluster() {
    let dir = TempDir::new("cluster-key");
    let path = |name: &str| dir.path().join(name).display().to_string();
    new_key(&dir.path().join("cluster.key"));
    new_key(&dir.path().join("other.key"));
    let own = format!("-cluster-key={}", path("cluster.key"));
    let group = Group::start("encrypted-by-key", 3, &[&own]);
    assert_works(&group);
    let protection = status(group.node(0), "mux.protection");
    assert_eq!(protection, json!({"by": "cluster key", "callers_checked": true}));
    group.node(0).wait_for_log("other users of this machine can read");
    let log = group.node(0).log();
    let key = std::fs::read_to_string(dir.path().join("cluster.key")).expect("readable");
    let secret = key.lines().last().expect("the key is the last line");
    assert!(!log.contains(secret) && !log.contains("not encrypted"), "{log}");

    assert_kept_out(&group, dir.path(), &[], "start this node with -cluster-key");
    let other = format!("-cluster-key={}", path("other.key"));
    assert_kept_out(&group, dir.path(), &[&other], "it has another cluster key");
}

#[test]
fn a_node_with_a_key_is_told_that_the_cluster_has_none() {
    let dir = TempDir::new("key-and-plain");
    new_key(&dir.path().join("key"));
    let group = Group::start("plain", 1, &[]);
    let key = format!("-cluster-key={}", dir.path().join("key").display());
    let join = format!("-join={}", group.raft_address(0));
    let flags = ["-node-id=stranger", FEW_JOINS[0], FEW_JOINS[1], &join, &key];
    let exit = Launch::new(&dir.path().join("stranger"), &flags).spawn().wait_exit();
    assert!(exit.log.contains("it does not encrypt the traffic between nodes"), "{}", exit.log);
    group.node(0).wait_for_log("127.0.0.1: connection closed: it encrypts the traffic");
}

#[test]
fn certificates_of_one_authority_let_nodes_in_and_others_do_not() {
    needs!("openssl");
    let (dir, pki, foreign) = (TempDir::new("mutual-tls"), Pki::new(), Pki::new());
    let flags = |pair: &Pair| {
        let mut flags = showing(pair).to_vec();
        flags.push(format!("-node-ca-cert={}", pki.path("ca.pem")));
        flags.push("-node-verify-client".to_owned());
        flags.push("-node-verify-common-name=node.example".to_owned());
        flags
    };
    let own = flags(&pki.server("node.example"));
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    let group = Group::start("mutual", 3, &own);
    assert_works(&group);
    let protection = status(group.node(0), "mux.protection");
    assert_eq!(protection["callers_checked"], json!(true), "{protection}");
    let days = protection["certificate_days_left"].as_i64();
    assert!(days.is_some_and(|days| (29..=30).contains(&days)), "{protection}");
    for (pair, advice) in [
        (pki.server("other.example"), "a certificate with another common name"),
        (foreign.server("node.example"), "it does not accept the certificate of this node"),
    ] {
        let flags = flags(&pair);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        assert_kept_out(&group, dir.path(), &flags, advice);
    }
    assert_kept_out(&group, dir.path(), &[], "start this node with -cluster-key");
}

#[test]
fn a_node_with_a_certificate_is_told_that_the_cluster_has_a_key() {
    needs!("openssl");
    let (dir, pki) = (TempDir::new("certificate-and-key"), Pki::new());
    new_key(&dir.path().join("key"));
    let group =
        Group::start("keyed", 1, &[&format!("-cluster-key={}", dir.path().join("key").display())]);
    let [certificate, key] = showing(&pki.server("node"));
    let flags = [certificate.as_str(), &key, "-node-no-verify"];
    assert_kept_out(&group, dir.path(), &flags, "it wants a cluster key");
}

#[test]
fn one_certificate_that_signs_itself_serves_all_nodes_if_it_is_trusted() {
    needs!("openssl");
    let (dir, pki) = (TempDir::new("shared-certificate"), Pki::new());
    pki.openssl(&format!(
        "req -x509 {EC} -nodes -days 10 -subj /CN=db -addext subjectAltName=DNS:db.example \
         -keyout db.key -out db.pem"
    ));
    let pair = showing(&pki.pair("db"));
    let authority = format!("-node-ca-cert={}", pki.path("db.pem"));
    let own = [&pair[0], &pair[1], &authority, "-node-verify-server-name=db.example"];
    let group = Group::start("shared", 3, &own);
    assert_works(&group);
    group.node(0).wait_for_log("db.pem expires in ");
    let vars = group.node(0).client().get("/debug/vars").expect("the node answers").json();
    assert!(vars["mux"]["num_tls_cert_fetched"].as_u64() > Some(0), "{vars}");
    // Without the authority, with another name, or without a name, the node trusts nobody.
    let join = format!("-join={}", group.raft_address(0));
    for wrong in [
        vec!["-node-verify-server-name=db.example"],
        vec![&authority, "-node-verify-server-name=bad.example"],
        vec![&authority],
    ] {
        let mut flags = vec!["-node-id=s", FEW_JOINS[0], FEW_JOINS[1], &join, &pair[0], &pair[1]];
        flags.extend(&wrong);
        let exit = Launch::new(&dir.path().join("s"), &flags).spawn().wait_exit();
        assert_eq!(exit.code, Some(1), "{wrong:?}");
        assert!(exit.log.contains("its certificate is not accepted"), "{}", exit.log);
        // So it is with `-disco-mode dns`, which finds addresses.
        if !wrong.contains(&"-node-verify-server-name=db.example") {
            assert!(
                exit.log.contains("start this node with -node-verify-server-name"),
                "{}",
                exit.log
            );
        }
    }
    let mut group = group;
    group.add(&[&pair[0], &pair[1], "-node-no-verify"]);
    group.wait_voters(4);
}

#[test]
fn a_node_warns_if_a_certificate_of_any_public_authority_lets_callers_in() {
    needs!("openssl");
    let (dir, pki) = (TempDir::new("public-authorities"), Pki::new());
    let pair = pki.server("node");
    let [certificate, key] = showing(&pair);
    let https = [
        format!("-http-cert={}", pair.certificate),
        format!("-http-key={}", pair.key),
        "-http-verify-client".to_owned(),
    ];
    // Nobody else reaches a node that listens only on 127.0.0.1.
    let port = free_port();
    let (everywhere, here) =
        (format!("-raft-addr=0.0.0.0:{port}"), format!("-raft-adv-addr=127.0.0.1:{port}"));
    let mut flags = vec![&*certificate, &key, "-node-verify-client", &everywhere, &here];
    flags.extend(https.iter().map(String::as_str));
    let node = Launch::new(&dir.path().join("data"), &flags).spawn();
    for line in ["with -node-ca-cert", "with -http-ca-cert"] {
        node.wait_for_log(line);
    }
}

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

/// Takes away what the replica `n2` has, and checks that it gets and may do nothing more.
fn assert_cut_off(group: &Group, take_away: impl FnOnce()) {
    let (leader, replica) = (group.node(0), group.node(1));
    execute_until_done(replica, "CREATE TABLE t (x)");
    execute_until_done(replica, "INSERT INTO t VALUES ('before')");
    group.assert_equal_copies(&["t"]);
    let before = local_rows(replica, "t");
    take_away();
    leader.wait_for_log("its cluster key or its CA was removed");
    leader.execute(r#"["INSERT INTO t VALUES ('after')"]"#);
    poll("a refused read", LIMIT, || {
        let reply = replica.client().get("/db/query?timeout=1s&q=SELECT+1").expect("an answer");
        (!reply.text().contains("values")).then_some(())
    });
    assert_eq!(local_rows(replica, "t"), before);
}

#[test]
fn a_replica_with_only_a_removed_key_is_cut_off() {
    let dir = TempDir::new("key-removed");
    let (own, old) = (dir.path().join("own"), dir.path().join("old"));
    new_key(&old);
    std::fs::copy(&old, &own).expect("writable");
    let mut group = Group::start("key-removed", 1, &[&format!("-cluster-key={}", own.display())]);
    group.add(&[&format!("-cluster-key={}", old.display()), "-raft-non-voter"]);
    assert_cut_off(&group, || new_key(&own));
}

#[test]
fn a_replica_with_a_certificate_of_a_removed_ca_is_cut_off() {
    needs!("openssl");
    let pki = Pki::new();
    pki.own_authority("other");
    let both = [pki.read("ca.pem"), pki.read("other.pem")].concat();
    let mut group = Group::plan("ca-removed");
    for (name, authority, role) in [("a", "ca", "false"), ("b", "other", "true")] {
        let pair = pki.issue(name, authority, EC, 30, "subjectAltName=IP:127.0.0.1");
        let ([certificate, key], trusted) = (showing(&pair), pki.path(&format!("{name}.trusted")));
        std::fs::write(&trusted, &both).expect("writable");
        let more = [format!("-node-ca-cert={trusted}"), format!("-raft-non-voter={role}")];
        group.add(&[&certificate, &key, &more[0], &more[1], "-node-verify-client"]);
    }
    let remove = || std::fs::write(pki.path("a.trusted"), pki.read("ca.pem")).expect("writable");
    assert_cut_off(&group, remove);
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

#[test]
fn files_are_checked_before_a_port_is_opened() {
    let dir = TempDir::new("bad-key-files");
    std::fs::write(dir.path().join("bad"), "secret text").expect("writable");
    let bad = dir.path().join("bad").display().to_string();
    for (flags, text) in [
        (vec!["-cluster-key=/no/such/file".to_owned()], "/no/such/file: No such file"),
        (vec![format!("-cluster-key={bad}")], "make one with: ferrolite key"),
        (
            vec![format!("-node-cert={bad}"), format!("-node-key={bad}")],
            "no certificate in PEM format",
        ),
    ] {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let exit = Launch::new(&dir.path().join("n"), &flags).spawn().wait_exit();
        assert_eq!(exit.code, Some(1), "{flags:?}");
        assert!(exit.log.contains(text), "{}", exit.log);
        assert!(
            !exit.log.contains("secret text") && !exit.log.contains("listening"),
            "{}",
            exit.log
        );
    }
}
