//! Traffic on a port with TLS: hostile clients, slow ones, and large data in both directions.

use super::tool::{LIMIT, Patient, Server, client, get, settings};
use crate::support::pki::Pki;
use crate::support::{POLL_PAUSE, databases, needs, poll};
use std::io::{ErrorKind, Read, Write};
use std::net::Shutdown;
use std::process::{Command, Stdio};
use std::time::Instant;

/// OpenSSL does not return while such records arrive. A few of these clients held all workers.
#[test]
fn a_client_that_only_changes_its_keys_is_disconnected() {
    needs!("openssl");
    let pki = Pki::new();
    let client = client(&pki, None);
    let server = Server::start(&pki.server("server").flags(), &client);
    let address = server.url("").trim_start_matches("https://").trim_end_matches('/').to_owned();
    let mut hostile = Command::new("openssl")
        .args(["s_client", "-tls1_3", "-connect", &address])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("openssl is there");
    let mut input = hostile.stdin.take().expect("a pipe");
    let end = Instant::now() + LIMIT;
    // Each is an order to change the keys. It fails when the program has ended.
    while input.write_all(b"k\n").is_ok() {
        assert!(Instant::now() < end, "the client is still connected");
    }
    hostile.wait().expect("it has ended");
    get(&client, &server.url("/readyz"));
}

#[test]
fn whatever_is_not_tls_gets_an_answer_or_is_disconnected() {
    needs!("openssl");
    let pki = Pki::new();
    let client = client(&pki, None);
    let server = Server::start(&pki.server("server").flags(), &client);
    let before = server.counter(&client, "tls_handshakes_failed");
    for request in ["GET / HTTP/1.1\r\nHost: x\r\n\r\n", "POST /db/execute HTTP/1.0\r\n\r\n[]"] {
        let mut stream = server.connect();
        stream.write_all(request.as_bytes()).expect("open");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("an answer and the end");
        assert!(answer.starts_with("HTTP/1.1 400 Bad Request\r\n"), "{answer}");
        assert!(answer.contains("\r\nConnection: close\r\n"), "{answer}");
        assert!(answer.ends_with("\r\n\r\nthis port speaks HTTPS: begin the URL with https://\n"));
    }
    let fds = server.node.usage().fds;
    let garbage: [&[u8]; 7] = [
        b"\0",
        b"\x16",
        b"\x16\x03\x01\xff\xff\x01",
        &[22; 70_000],
        b"\x16\x03\x01\x00\x05\x01\x00\x00\x01\x00",
        b"\x80\x2e\x01\x00\x02",
        &[255; 100],
    ];
    for bytes in garbage.into_iter().cycle().take(140) {
        let mut stream = server.connect();
        // The node may disconnect before it has read everything. That is a reset.
        let _ = stream.write_all(bytes).and_then(|()| stream.shutdown(Shutdown::Write));
        stream.set_read_timeout(Some(LIMIT)).expect("a valid time");
        let ended = stream.read_to_end(&mut Vec::new()).map_err(|error| error.kind());
        assert!(matches!(ended, Ok(_) | Err(ErrorKind::ConnectionReset)), "{ended:?}");
    }
    let failed = server.counter(&client, "tls_handshakes_failed") - before;
    assert_eq!(failed, 2 + 140);
    assert!(server.counter(&client, "tls_cert_fetched") > 0);
    poll("all connections are closed", LIMIT, || (server.node.usage().fds <= fds).then_some(()));
    get(&client, &server.url("/readyz"));
}

#[test]
fn large_data_travels_in_both_directions() {
    needs!("openssl");
    let pki = Pki::new();
    let client = client(&pki, None);
    let server = Server::start(&pki.server("server").flags(), &client);
    // 20 MB up, in a scratch file of the node.
    let database = databases::made(
        "CREATE TABLE large(id INTEGER PRIMARY KEY, x);
         INSERT INTO large(x) WITH RECURSIVE g(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM g LIMIT 10000)
         SELECT printf('%02000d', n) FROM g",
    );
    let answer = client.post(&server.url("/db/load")).body(&database).send().expect("an answer");
    assert_eq!(answer.status(), 200);
    // Down as a stream, and as one answer of some megabytes.
    let backup = client.get(&server.url("/db/backup")).answer_bytes_max(1 << 30).send();
    let backup = backup.expect("an answer").bytes().expect("complete");
    assert!(backup.starts_with(b"SQLite format 3\0") && backup.len() >= database.len());
    let sql = server.url("/db/query?q=SELECT+x+FROM+large+LIMIT+4000");
    let rows = client.get(&sql).answer_bytes_max(1 << 30).send().expect("an answer");
    let rows = rows.text().expect("complete");
    assert!(rows.len() > 8_000_000 && rows.ends_with("4000\"]]}]}"));
    // A client that reads slowly gets everything, and others do not wait for it.
    let mut slow = Patient::connect(&server, &settings(&pki, None).tls).expect("accepted");
    let request = "GET /db/query?q=SELECT+x+FROM+large+LIMIT+4000 HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    slow.write_all(request.as_bytes()).expect("open");
    let (mut got, mut room) = (Vec::new(), vec![0; 100_000]);
    loop {
        if got.len() < 1_000_000 {
            std::thread::sleep(POLL_PAUSE);
            get(&client, &server.url("/readyz"));
        }
        match slow.read(&mut room) {
            Ok(0) => break,
            Ok(count) => got.extend_from_slice(&room[..count]),
            Err(error) => panic!("after {} bytes: {error}", got.len()),
        }
    }
    assert!(slow.0.is_ended(), "the end is announced, so that a cut is noticed");
    assert!(got.ends_with(rows.as_bytes()));
}

#[test]
fn requests_that_come_together_are_all_answered() {
    needs!("openssl");
    let pki = Pki::new();
    let server = Server::start(&pki.server("server").flags(), &client(&pki, None));
    let mut connection = Patient::connect(&server, &settings(&pki, None).tls).expect("accepted");
    // More than one record, and more than one read of the engine.
    let request =
        format!("GET /readyz HTTP/1.1\r\nHost: x\r\nX-Fill: {}\r\n\r\n", "x".repeat(3_000));
    const COUNT: usize = 60;
    let all = request.repeat(COUNT);
    let (mut sent, mut answers, mut room) = (0, Vec::new(), [0; 10_000]);
    let until = Instant::now() + LIMIT;
    // A read may end inside the last response, which is as long as the first.
    let are_complete = |answers: &str| {
        let lengths: Vec<_> = answers.split("HTTP/1.1 200 OK").skip(1).map(str::len).collect();
        lengths.len() == COUNT && lengths.first() == lengths.last()
    };
    while !are_complete(&String::from_utf8_lossy(&answers)) {
        assert!(Instant::now() < until, "{} bytes sent, {} received", sent, answers.len());
        for result in [
            connection.0.write(&all.as_bytes()[sent..]).map(|count| sent += count),
            connection.0.read(&mut room).map(|count| answers.extend_from_slice(&room[..count])),
        ] {
            assert!(!result.is_err_and(|error| error.kind() != ErrorKind::WouldBlock));
        }
    }
    // The client ends the encryption but not the connection. The node must not wait for more.
    connection.0.close_write();
    assert_eq!(connection.read(&mut room).expect("the end"), 0);
}

#[test]
fn a_websocket_works_over_tls() {
    needs!("openssl");
    let pki = Pki::new();
    let server = Server::start(&pki.server("node").flags(), &client(&pki, None));
    let stream = Patient::connect(&server, &settings(&pki, None).tls).expect("a handshake");
    let (mut socket, _) = tungstenite::client("wss://localhost/", stream).expect("an upgrade");
    let request = |request| format!(r#"{{"type":"request","request_id":1,"request":{request}}}"#);
    let mut ask = |text: String| {
        socket.send(tungstenite::Message::text(text)).expect("it is open");
        socket.read().expect("an answer").into_text().expect("a text")
    };
    ask(r#"{"type":"hello"}"#.to_owned());
    ask(request(r#"{"type":"open_stream","stream_id":0}"#));
    // More than the socket takes at once.
    let large = r#"{"type":"execute","stream_id":0,"stmt":{"sql":"SELECT zeroblob(6000000)"}}"#;
    assert!(ask(request(large)).contains(&"A".repeat(8_000_000)));
}
