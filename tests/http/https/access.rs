//! Who reaches what: every endpoint, with every kind of client.

use super::tool::{LIMIT, Patient, Server, client, curl, get, settings};
use crate::support::group::STEADY;
use crate::support::pki::{EC, Pki};
use crate::support::{Launch, TempDir, needs, poll};
use ferrolite_transport::client::{Client, ErrorKind};
use std::io::{self, Read, Write};

/// Every endpoint with a method that it knows. Those that change the node come last, and with a
/// body that they refuse.
const ENDPOINTS: &[(&str, &str)] = &[
    ("GET", "/console/"),
    ("POST", "/db/execute"),
    ("POST", "/db/execute?queue"),
    ("GET", "/db/query?q=SELECT+1"),
    ("POST", "/db/query"),
    ("POST", "/db/request"),
    ("GET", "/db/backup"),
    ("GET", "/db/sql?q=SELECT+1"),
    ("GET", "/status"),
    ("GET", "/nodes"),
    ("GET", "/leader"),
    ("GET", "/readyz"),
    ("GET", "/licenses"),
    ("GET", "/debug/vars"),
    ("GET", "/debug/pprof/"),
    ("POST", "/db/load"),
    ("POST", "/boot"),
    ("POST", "/snapshot"),
    ("POST", "/reap"),
    ("POST", "/verify"),
    ("DELETE", "/remove"),
];

/// The status, or how the client failed.
fn status(
    client: &Client,
    method: &str,
    url: &str,
    user: Option<(&str, &str)>,
) -> Result<u16, ErrorKind> {
    let mut request = client.request(method, url).attempts(1);
    if method != "GET" {
        request = request.body(b"{");
    }
    if let Some((name, password)) = user {
        request = request.basic(name, password);
    }
    request.send().map(|answer| answer.status()).map_err(|error| error.kind())
}

#[test]
fn nothing_is_reached_without_certificate_and_permission() {
    needs!("openssl", "curl");
    let pki = Pki::new();
    let (server, right) = (pki.server("server"), pki.client("right"));
    let misnamed = pki.client("misnamed");
    pki.own_authority("other");
    let foreign = pki.issue("right2", "other", EC, 30, "extendedKeyUsage=clientAuth");
    let users = pki.path("users.json");
    let list = r#"[{"username": "ann", "password": "a", "perms": ["all"]}]"#;
    std::fs::write(&users, list).expect("writable");
    let ca = pki.path("ca.pem");
    let more = ["-auth", &users, "-http-ca-cert", &ca, "-http-verify-common-name", "right"];
    let server = Server::spawn(&[&server.flags()[..], &more].concat());
    let good = client(&pki, Some(&right));
    let ann = Some(("ann", "a"));
    poll("a node that is ready", LIMIT, || {
        (status(&good, "GET", &server.url("/readyz"), ann) == Ok(200)).then_some(())
    });

    let refused = [
        ("no certificate", client(&pki, None)),
        ("a foreign authority", client(&pki, Some(&foreign))),
        ("a wrong name", client(&pki, Some(&misnamed))),
    ];
    for (method, path) in ENDPOINTS {
        let url = server.url(path);
        for user in [ann, None, Some(("ann", "wrong"))] {
            for (what, client) in &refused {
                let answer = status(client, method, &url, user);
                assert!(answer.is_err(), "{what}, {user:?}, {method} {path}: {answer:?}");
            }
            let plain = status(&good, method, &url.replace("https:", "http:"), user);
            assert_eq!(plain, Ok(400), "without encryption, {user:?}, {method} {path}");
            let answer = status(&good, method, &url, user).expect("the certificate is right");
            // 429: too many wrong passwords.
            let is_refused = matches!(answer, 401 | 429);
            assert_eq!(is_refused, user != ann, "{user:?}, {method} {path}: {answer}");
        }
    }
    let line = "client did not provide any valid certificate that matches CN \"right\"";
    poll("a reason in the log", LIMIT, || {
        let _ = status(&refused[2].1, "GET", &server.url("/readyz"), None);
        server.node.log().contains(line).then_some(())
    });
    let settings =
        format!(", CA cert {ca}, mutual TLS enabled, required client common name \"right\"");
    server.node.wait_for_log(&settings);
    // The same with another client.
    let (url, right) = (server.url("/readyz"), [&right.certificate[..], &right.key]);
    let with = ["--cacert", &ca, "--cert", right[0], "--key", right[1], "-u", "ann:a", &url];
    assert_eq!(curl(&with).0, 0, "{:?}", curl(&with));
    assert_ne!(curl(&["--cacert", &ca, "-u", "ann:a", &url]).0, 0);
}

#[test]
fn flags_that_would_leave_the_api_open_are_refused() {
    for (flags, text) in [
        (&["-http-verify-client"][..], "-http-verify-client requires -http-cert and -http-key"),
        (&["-http-ca-cert", "ca.pem"], "-http-ca-cert requires -http-cert and -http-key"),
        (&["-http-cert", "c.pem"], "either both -http-cert and -http-key must be set, or neither"),
        (
            &["-http-cert", "c", "-http-key", "k", "-http-verify-common-name", "x"],
            "-http-verify-common-name requires -http-verify-client",
        ),
        (
            &["-http-cert=c", "-http-key=k", "-http-verify-client"],
            "-http-verify-client requires -http-ca-cert",
        ),
        (
            &["-node-cert=c", "-node-key=k", "-node-verify-client"],
            "-node-verify-client requires -node-ca-cert",
        ),
        (
            &["-http-cert=c", "-http-key=k", "-http-ca-cert=a", "-http-verify-client=false"],
            "-http-ca-cert only verifies clients",
        ),
    ] {
        let exit = Server::spawn(flags).node.wait_exit();
        assert_eq!(exit.code, Some(2));
        assert!(exit.log.contains(&format!("fatal: {text}")), "{}", exit.log);
    }
}

#[test]
fn other_nodes_and_clients_learn_the_right_url() {
    needs!("openssl");
    let pki = Pki::new();
    let pair = pki.server("server");
    let client = client(&pki, None);
    let leader = Server::start(&[&pair.flags()[..], &STEADY].concat(), &client);
    let dir = TempDir::new("plain");
    let join = format!("-join=127.0.0.1:{}", leader.node.launch().raft_port);
    let plain =
        Launch::new(&dir.path().join("data"), &[&["-node-id=n2", &join][..], &STEADY].concat())
            .start();
    let secure = format!("https://127.0.0.1:{}", leader.node.port());
    let open = format!("http://127.0.0.1:{}", plain.port());
    for nodes in [get(&client, &leader.url("/nodes")), get(&client, &format!("{open}/nodes"))] {
        assert!(nodes.contains(&format!("\"{secure}\"")), "{nodes}");
        assert!(nodes.contains(&format!("\"{open}\"")), "{nodes}");
    }
    let asked = plain.client().get("/db/query?redirect&level=strong&q=SELECT+1").expect("open");
    let place = asked.header("location").expect("a redirect");
    assert!(place.starts_with(&format!("{secure}/db/query?")), "{place}");
    let leader_url = get(&client, &format!("{open}/leader"));
    assert!(leader_url.contains(&secure), "{leader_url}");
    assert_eq!(get(&client, &leader.url("/status?key=cluster.https")), "\"true\"");
    // A node that is told to join the HTTPS port says what is wrong.
    let dir = TempDir::new("mistaken");
    let join = format!("-join=127.0.0.1:{}", leader.node.port());
    let exit = Launch::new(&dir.path().join("data"), &["-node-id=n3", &join]).spawn().wait_exit();
    assert!(exit.log.contains("appears to be serving HTTP when it should be Raft"), "{}", exit.log);
}

#[test]
fn the_connections_of_a_removed_ca_end_and_the_others_stay() {
    needs!("openssl");
    let pki = Pki::new();
    pki.own_authority("other");
    pki.issue("middle", "ca", EC, 30, "basicConstraints=critical,CA:TRUE");
    let kept = pki.issue("kept", "middle", EC, 30, "extendedKeyUsage=clientAuth");
    let chain = [pki.read("kept.pem"), pki.read("middle.pem")].concat();
    std::fs::write(&kept.certificate, chain).expect("writable");
    let removed = pki.issue("removed", "other", EC, 30, "extendedKeyUsage=clientAuth");
    let (own, trusted) = (pki.server("server"), pki.path("trusted.pem"));
    std::fs::write(&trusted, [pki.read("ca.pem"), pki.read("other.pem")].concat())
        .expect("writable");
    let flags = [&own.flags()[..], &["-http-verify-client", "-http-ca-cert", &trusted]].concat();
    let monitor = client(&pki, Some(&kept));
    let server = Server::start(&flags, &monitor);
    let ask = |connection: &mut Patient| {
        connection.write_all(b"HEAD /console/ HTTP/1.1\r\nHost: x\r\n\r\n").expect("it is open");
        let mut answer = [0; 4096];
        assert!(connection.read(&mut answer).expect("an answer") > 0);
        assert!(answer.starts_with(b"HTTP/1.1 200"));
    };
    let [mut staying, idle, mut busy] = [&kept, &removed, &removed].map(|pair| {
        let mut connection =
            Patient::connect(&server, &settings(&pki, Some(pair)).tls).expect("in");
        ask(&mut connection);
        connection
    });
    let endless =
        "WITH+RECURSIVE+g(n)+AS+(SELECT+1+UNION+ALL+SELECT+n+FROM+g)+SELECT+max(n)+FROM+g";
    write!(busy, "GET /db/query?q={endless} HTTP/1.1\r\nHost: x\r\n\r\n").expect("it is open");
    let reads = || get(&monitor, &server.url("/db/activity")).contains("reading");
    poll("the read", LIMIT, || reads().then_some(()));

    std::fs::write(&trusted, pki.read("ca.pem")).expect("writable");
    server.node.wait_for_log("closed 2 connections of clients whose CA was removed");
    for mut connection in [idle, busy] {
        let end = connection.read(&mut [0; 100]).map_err(|error| error.kind());
        assert!(!matches!(end, Ok(1..) | Err(io::ErrorKind::TimedOut)), "{end:?}");
    }
    poll("the end of the read", LIMIT, || (!reads()).then_some(()));
    ask(&mut staying);
}
