//! Attacks and failures that the public port must survive, tested against a server in a separate
//! process. The hostile client gets an error status or loses its connection, a normal client is
//! served meanwhile, and afterwards no resource is leaked.

// tiny_http lacks the limits and deadlines that these tests need: see src/api/engine/tiny.rs.
#![cfg(not(feature = "tiny-http"))]

mod handshakes;
mod kit;

use crate::support::poll;
use kit::{Client, Honest, NEVER_MS, Server, WAIT_MAX, random_bytes, serve_if_asked};
use std::io::Write;
use std::time::Duration;

/// Not a test: this function runs the server process, see `hazards`.
#[test]
fn server_process() {
    serve_if_asked();
}

#[test]
fn plain_requests_are_answered() {
    let mut server = Server::start("linger_ms=500");
    let mut client = Client::connect(server.address);
    let first = client.get("/what?a=b");
    assert_eq!((first.status, first.text()), (200, "GET /what a=b 0"));
    assert!(first.header("date").unwrap().ends_with(" GMT"));
    assert_eq!(first.header("connection"), None);
    let posted = client.ask("POST /what HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello");
    assert_eq!(posted.text(), "POST /what  5");
    assert_eq!(client.get("/later").text(), "later");
    let options = client.ask("OPTIONS * HTTP/1.1\r\nHost: x\r\n\r\n");
    assert_eq!(options.status, 200);
    let any = client.ask("PATCH /what HTTP/1.1\r\nHost: x\r\n\r\n");
    assert_eq!(any.text(), "PATCH /what  0");
    let absolute = client.ask("GET http://elsewhere/what?q HTTP/1.1\r\nHost: x\r\n\r\n");
    assert_eq!(absolute.text(), "GET /what q 0");
    let empty = client.get("/empty");
    assert_eq!((empty.status, empty.header("content-length")), (204, None));
    let chunked = client.ask(
        "POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2;x=y\r\nde\r\n0\r\nTrailer: z\r\n\r\n",
    );
    assert_eq!(chunked.text(), "abcde");
    let streamed = client.get("/stream?123456");
    assert_eq!(
        (streamed.body.len(), streamed.header("transfer-encoding")),
        (123_456, Some("chunked"))
    );
    let large = client.get("/large?3000000");
    assert_eq!(large.body.len(), 3_000_000);
    let bad_path = client.get("/a%zz");
    assert_eq!((bad_path.status, bad_path.text()), (400, "400 Bad Request"));
    assert!(client.is_closed());
    server.check_nothing_left();
}

#[test]
fn head_is_answered_like_get_without_the_body() {
    let mut server = Server::start("");
    let mut client = Client::connect(server.address);
    for path in ["/", "/large?100000", "/stream?1000"] {
        client.say(format!("HEAD {path} HTTP/1.1\r\nHost: x\r\n\r\n"));
        let head = client.try_answer(false).unwrap();
        let get = client.get(path);
        assert_eq!(head.header("content-length"), get.header("content-length"));
        assert_eq!(head.header("transfer-encoding"), get.header("transfer-encoding"));
    }
    drop(client);
    server.check_nothing_left();
}

#[test]
fn http_1_0_is_understood() {
    let mut server = Server::start("");
    let mut client = Client::connect(server.address);
    let kept = client.ask("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n");
    assert_eq!((kept.status, kept.header("connection")), (200, Some("keep-alive")));
    let last = client.ask("GET / HTTP/1.0\r\n\r\n");
    assert_eq!((last.status, last.header("connection")), (200, Some("close")));
    assert!(client.is_closed());
    let mut client = Client::connect(server.address);
    let streamed = client.ask("GET /stream?50000 HTTP/1.0\r\nConnection: keep-alive\r\n\r\n");
    assert_eq!((streamed.body.len(), streamed.header("transfer-encoding")), (50_000, None));
    let mut client = Client::connect(server.address);
    let closed = client.ask("GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    assert_eq!((closed.status, closed.header("connection")), (200, Some("close")));
    assert!(client.is_closed());
    server.check_nothing_left();
}

#[test]
fn status_100_is_sent_only_for_bodies_that_are_accepted() {
    let mut server = Server::start("linger_ms=500");
    let expecting = |path: &str, length: &str| {
        format!(
            "POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\nExpect: 100-continue\r\n\r\n"
        )
    };
    for size in [5, 1_000_000] {
        let body = random_bytes(size);
        let mut client = Client::connect(server.address);
        assert_eq!(client.ask(expecting("/echo", &size.to_string())).status, 100);
        assert_eq!(client.ask(&body).body, body);
        // A client that does not wait may get an interim answer or none. Both are correct.
        client.say(expecting("/echo", &size.to_string()));
        client.say(&body);
        let mut answer = client.answer();
        if answer.status == 100 {
            answer = client.answer();
        }
        assert_eq!(answer.body, body);
    }
    for (path, length, status) in [("/", "10000000000000", 413), ("/refused", "5", 401)] {
        let mut client = Client::connect(server.address);
        assert_eq!(client.ask(expecting(path, length)).status, status);
        client.say("hello");
        assert!(client.is_closed());
    }
    let mut client = Client::connect(server.address);
    assert_eq!(
        client.ask("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\nExpect: x\r\n\r\n").status,
        417
    );
    server.check_nothing_left();
}

#[test]
fn refused_requests_get_a_status_and_the_connection_closes() {
    let mut server = Server::start("");
    let honest = Honest::start(server.address);
    let post = |lines: &str| format!("POST / HTTP/1.1\r\nHost: x\r\n{lines}\r\n\r\n");
    let chunked = |chunks: &str| format!("{}{chunks}", post("Transfer-Encoding: chunked"));
    let cases = [
        (post("Content-Length: 10000000000000"), 413),
        (post("Content-Length: 18446744073709551615"), 413),
        (post("Content-Length: -5"), 400),
        (post("Content-Length: +5"), 400),
        (post("Content-Length: 5, 6"), 400),
        (post("Content-Length: 5\r\nContent-Length: 6"), 400),
        (post("Content-Length: 5\r\nTransfer-Encoding: chunked"), 400),
        (post("Transfer-Encoding: gzip, chunked"), 501),
        (post("Transfer-Encoding: identity"), 501),
        ("POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n".to_owned(), 400),
        (chunked("10000000000000\r\nabc"), 400),
        (chunked("20000000\r\nabc"), 413),
        (chunked("xyz\r\nabc"), 400),
        (chunked("3\r\nabcdef\r\n"), 400),
        ("GET / HTTP/2.0\r\nHost: x\r\n\r\n".to_owned(), 505),
        ("complete garbage\r\n\r\n".to_owned(), 400),
        ("\u{16}\u{3}\u{1}".to_owned(), 400),
        ("GET / HTTP/1.1\nHost: x\n\n".to_owned(), 400),
        ("GET / HTTP/1.1\r\nHost: x\r\nA: b\r\n c\r\n\r\n".to_owned(), 400),
        ("GET / HTTP/1.1\r\nHost : x\r\n\r\n".to_owned(), 400),
        ("GET / HTTP/1.1\r\nHost: x\r\nA: \0\r\n\r\n".to_owned(), 400),
        ("GET / HTTP/1.1\r\n\r\n".to_owned(), 400),
        (format!("GET /{} HTTP/1.1\r\n", "a".repeat(100_000)), 431),
        (
            format!(
                "GET / HTTP/1.1\r\nHost: x\r\n{}",
                "Some-Header: with a value\r\n".repeat(10_000)
            ),
            431,
        ),
    ];
    for (request, status) in &cases {
        let mut client = Client::connect(server.address);
        let answer = client.ask(request);
        let start = &request[..request.len().min(60)];
        assert_eq!(answer.status, *status, "{start:?}");
        assert_eq!(answer.header("connection"), Some("close"), "{start:?}");
        assert!(client.is_closed(), "{start:?}");
    }
    honest.check("refused requests");
    server.wait_for("bad", |count| count == cases.len() as u64);
    server.check_nothing_left();
}

#[test]
fn a_client_that_sends_a_refused_body_still_gets_the_answer() {
    let mut server = Server::start("");
    let mut client = Client::connect(server.address);
    client.say("POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 300000000\r\n\r\n");
    // The server refuses a body of eight megabytes. A connection reset must not destroy the answer.
    client.say(vec![b'x'; 8_000_000]);
    assert_eq!(client.answer().status, 413);
    drop(client);
    server.check_nothing_left();
}

#[test]
fn truncated_bodies_never_reach_the_handler_as_complete() {
    let mut server = Server::start("");
    let head = "POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n";
    for rest in
        ["", "5", "5\r\n", "5\r\nhel", "5\r\nhello", "5\r\nhello\r\n", "5\r\nhello\r\n0\r\n"]
    {
        let mut client = Client::connect(server.address);
        client.say(format!("{head}{rest}"));
        client.say_no_more();
        assert_eq!(client.answer().status, 400, "{rest:?}");
        assert!(client.is_closed());
    }
    for rest in ["", "hell"] {
        let mut client = Client::connect(server.address);
        client.say(format!("POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\n{rest}"));
        client.say_no_more();
        assert_eq!(client.answer().status, 400, "{rest:?}");
        assert!(client.is_closed());
    }
    assert_eq!(server.counter("requests"), 0);
    server.check_nothing_left();
}

#[test]
fn a_half_closed_connection_still_gets_its_answer() {
    let mut server = Server::start("");
    for path in ["/", "/later", "/large?5000000", "/stream?5000000"] {
        let mut client = Client::connect(server.address);
        client.say(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n"));
        client.say_no_more();
        assert_eq!(client.answer().status, 200, "{path}");
        assert!(client.is_closed());
    }
    server.check_nothing_left();
}

#[test]
fn requests_split_at_any_byte_are_parsed_the_same() {
    let mut server = Server::start("");
    let text = "POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\nT: u\r\n\r\n\
        POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello";
    let mut client = Client::connect(server.address);
    for at in 0..=text.len() {
        client.say(&text[..at]);
        // Most splits lead to two reads, but the kernel joins some. The result must be the same.
        std::thread::yield_now();
        client.say(&text[at..]);
        assert_eq!(
            (client.answer().text(), client.answer().text()),
            ("abc", "hello"),
            "split at {at}"
        );
    }
    for byte in text.as_bytes().chunks(1) {
        client.say(byte);
    }
    assert_eq!((client.answer().text(), client.answer().text()), ("abc", "hello"));
    drop(client);
    server.check_nothing_left();
}

#[test]
fn large_bodies_are_spooled_to_a_file_and_read_back_complete() {
    let mut server = Server::start("");
    let honest = Honest::start(server.address);
    let body = random_bytes(20_000_000);
    let mut client = Client::connect(server.address);
    client.say(format!("POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n", body.len()));
    client.say(&body);
    let answer = client.answer();
    assert_eq!(answer.header("x-kind"), Some("file"));
    assert!(answer.body == body);
    client.say("POST /echo HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n");
    for piece in body[..3_000_000].chunks(70_001) {
        client.say(format!("{:x}\r\n", piece.len()));
        client.say(piece);
        client.say("\r\n");
    }
    client.say("0\r\n\r\n");
    assert!(client.answer().body == body[..3_000_000]);
    honest.check("large bodies");
    drop(client);
    server.check_nothing_left();
}

/// Connects so many clients. Each sends the text for its number.
fn crowd<T: AsRef<[u8]>>(server: &Server, count: usize, text: impl Fn(usize) -> T) -> Vec<Client> {
    let connect = |number| {
        let mut client = Client::connect(server.address);
        client.say(text(number));
        client
    };
    (0..count).map(connect).collect()
}

/// The clients send single bytes slowly, until the server has counted `late` missed deadlines.
fn trickle(server: &mut Server, clients: &mut [Client], late: u64) {
    poll("the deadlines", WAIT_MAX, || {
        clients.iter_mut().for_each(|client| client.say("b"));
        std::thread::sleep(Duration::from_millis(100));
        (server.counter("late") == late).then_some(())
    });
}

const HALF_A_HEAD: &str = "GET / HTTP/1.1\r\nHost: x\r\nA: ";

#[test]
fn incomplete_heads_occupy_no_worker() {
    let mut server = Server::start("workers_max=2");
    let honest = Honest::start(server.address);
    let clients = crowd(&server, 2_000, |_| HALF_A_HEAD);
    honest.check("half-sent heads");
    drop(clients);
    server.check_nothing_left();
}

#[test]
fn incomplete_heads_time_out() {
    let mut server = Server::start("head_ms=500 linger_ms=100");
    let honest = Honest::start(server.address);
    let mut clients = crowd(&server, 2_000, |_| HALF_A_HEAD);
    trickle(&mut server, &mut clients[..1_000], 2_000);
    for client in &mut clients {
        client.drain();
    }
    honest.check("late heads");
    server.check_nothing_left();
}

#[test]
fn large_incomplete_heads_use_bounded_memory() {
    let mut server = Server::start("");
    let honest = Honest::start(server.address);
    let mut clients: Vec<Client> = (0..1_000).map(|_| Client::connect(server.address)).collect();
    let head = format!("GET / HTTP/1.1\r\nHost: x\r\nA: {}", "b".repeat(60_000));
    for client in &mut clients {
        client.say(&head);
    }
    honest.check("large half-sent heads");
    let (now_kb, _) = server.resident_kb();
    assert!(now_kb < 100_000, "{now_kb} kB");
    drop(clients);
    server.check_nothing_left();
}

fn start_of_a_body(number: usize) -> String {
    let rest = ["Content-Length: 100000\r\n\r\n", "Transfer-Encoding: chunked\r\n\r\n186a0\r\n"];
    format!("POST /echo HTTP/1.1\r\nHost: x\r\n{}x", rest[number % 2])
}

#[test]
fn slow_bodies_occupy_no_worker() {
    let mut server = Server::start("workers_max=2");
    let honest = Honest::start(server.address);
    let clients = crowd(&server, 200, start_of_a_body);
    honest.check("slow bodies");
    drop(clients);
    server.check_nothing_left();
}

#[test]
fn slow_bodies_time_out() {
    let mut server = Server::start("window_ms=500");
    let honest = Honest::start(server.address);
    let mut clients = crowd(&server, 200, start_of_a_body);
    trickle(&mut server, &mut clients, 200);
    for mut client in clients {
        assert_eq!(client.answer().status, 408);
        client.drain();
    }
    honest.check("late bodies");
    server.check_nothing_left();
}

#[test]
fn slow_readers_time_out_and_use_bounded_memory() {
    // Each worker may hold one answer in memory, so the number of workers matters here.
    let mut server = Server::start("workers_max=6 window_ms=500");
    let honest = Honest::start(server.address);
    // A hundred clients do not read their answers of 6 MB. That would be 600 MB if they stayed in
    // memory.
    let mut clients = crowd(&server, 100, |_| "GET /large?6000000 HTTP/1.1\r\nHost: x\r\n\r\n");
    server.wait_for("cut", |count| count == 100);
    let total: usize = clients.iter_mut().map(Client::drain).sum();
    assert!(total < 100 * 6_000_000, "slow readers must be disconnected");
    honest.check("slow readers");
    assert!(server.counter("spooled") > 0);
    drop(clients);
    server.check_nothing_left();
}

#[test]
fn an_answer_that_takes_too_long_as_a_whole_is_cut() {
    for (settings, path) in [("answer_ms=300", "/large"), ("stream_ms=300", "/stream")] {
        let mut server = Server::start(settings);
        let mut slow = Client::connect(server.address);
        slow.say(format!("GET {path}?20000000 HTTP/1.1\r\nHost: x\r\n\r\n"));
        server.wait_for("cut", |count| count == 1);
        assert!(slow.drain() < 20_000_000);
        server.check_nothing_left();
    }
}

const LONG_STREAM: &str = "GET /stream?50000000 HTTP/1.1\r\nHost: x\r\n\r\n";

#[test]
fn slow_readers_of_streams_do_not_occupy_all_workers() {
    let mut server = Server::start("");
    let clients = crowd(&server, 40, |_| LONG_STREAM);
    server.wait_for("requests", |count| count == 40);
    let mut reader = Client::connect(server.address);
    reader.say("GET /stream?1000000 HTTP/1.1\r\nHost: x\r\n\r\n");
    Honest::start(server.address).check("slow readers of streams");
    // Streams that had to wait for the slow clients are served when those are gone.
    drop(clients);
    assert_eq!(reader.answer().body.len(), 1_000_000);
    drop(reader);
    server.check_nothing_left();
}

#[test]
fn slow_readers_of_streams_time_out() {
    // Eight streams run at a time, so the last one waits until another is cut.
    let mut server = Server::start("window_ms=300");
    let clients = crowd(&server, 8, |_| LONG_STREAM);
    server.wait_for("requests", |count| count == 8);
    assert_eq!(Client::connect(server.address).get("/stream?1000").body.len(), 1_000);
    server.wait_for("cut", |count| count == 8);
    drop(clients);
    server.check_nothing_left();
}

#[test]
fn clients_can_tell_a_failed_stream_from_a_complete_one() {
    let mut server = Server::start("");
    for path in ["/stream-fails", "/stream-panics"] {
        let mut client = Client::connect(server.address);
        client.say(format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n"));
        assert!(client.try_answer(true).is_err(), "{path}");
        // Without chunks, only a reset can show it.
        let mut client = Client::connect(server.address);
        client.say(format!("GET {path} HTTP/1.0\r\n\r\n"));
        let error = client.try_answer(true).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "{path}");
    }
    server.wait_for("cut", |count| count == 4);
    server.wait_for("panics", |count| count == 2);
    server.check_nothing_left();
}

#[test]
fn ten_thousand_pipelined_requests_are_answered_in_order() {
    let mut server = Server::start("");
    let honest = Honest::start(server.address);
    let mut client = Client::connect(server.address);
    let mut writer = client.stream.try_clone().unwrap();
    let thread = std::thread::spawn(move || {
        for number in 0..10_000 {
            let path = if number % 1_000 == 999 { "/later" } else { "/what" };
            writer
                .write_all(format!("GET {path}?{number} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes())
                .unwrap();
        }
    });
    for number in 0..10_000 {
        let answer = client.answer();
        if number % 1_000 == 999 {
            assert_eq!(answer.text(), "later");
        } else {
            assert_eq!(answer.text(), format!("GET /what {number} 0"));
        }
    }
    thread.join().unwrap();
    drop(client);
    honest.check("pipelining");
    server.check_nothing_left();
}

#[test]
fn a_client_that_pipelines_without_reading_is_throttled() {
    let mut server = Server::start("");
    let honest = Honest::start(server.address);
    let mut client = Client::connect(server.address);
    client.stream.set_write_timeout(Some(Duration::from_millis(200))).unwrap();
    let requests = "GET /large?10000 HTTP/1.1\r\nHost: x\r\n\r\n".repeat(1_000);
    let mut said = 0;
    // The kernel's buffers take some megabytes. Then the server must stop reading.
    while said < 200_000_000 {
        match client.stream.write(requests.as_bytes()) {
            Ok(count) => said += count,
            Err(_) => break,
        }
    }
    assert!(said < 200_000_000, "the server did not stop reading");
    let (now_kb, _) = server.resident_kb();
    assert!(now_kb < 60_000, "{now_kb} kB");
    honest.check("pipelining without reading");
    drop(client);
    server.check_nothing_left();
}

#[test]
fn the_server_survives_two_thousand_connection_resets() {
    let mut server = Server::start("");
    let honest = Honest::start(server.address);
    let clients: Vec<Client> = (0..2_000)
        .map(|number| {
            let mut client = Client::connect(server.address);
            client.say(
                [
                    "GET / HT",
                    "GET /later HTTP/1.1\r\nHost: x\r\n\r\n",
                    "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nabc",
                    "",
                ][number % 4],
            );
            client
        })
        .collect();
    for client in &clients {
        // Closing with a linger of zero sends a reset.
        rustix::net::sockopt::set_socket_linger(&client.stream, Some(Duration::ZERO)).unwrap();
    }
    drop(clients);
    honest.check("resets");
    server.check_nothing_left();
}

#[test]
fn the_server_survives_running_out_of_descriptors() {
    let mut server = Server::start("descriptors=64");
    // Open far more idle connections than the descriptor limit allows.
    let clients: Vec<Client> = (0..200).map(|_| Client::connect(server.address)).collect();
    let honest = Honest::start(server.address);
    let lost = honest.check_but_for_lost("descriptor limit", 200);
    assert!(lost < 20, "{lost} connections of the normal client were closed");
    drop(clients);
    // Afterwards the server works as before.
    assert_eq!(Client::connect(server.address).get("/").status, 200);
    server.check_nothing_left();
}

const BLOCK: &str = "GET /block HTTP/1.1\r\nHost: x\r\n\r\n";

#[test]
fn a_new_client_waits_until_busy_workers_have_closed_idle_connections() {
    let mut server = Server::start("descriptors=64 workers_max=2");
    let busy = crowd(&server, 2, |_| BLOCK);
    server.wait_for("requests", |count| count == 2);
    let idle: Vec<Client> = (0..64).map(|_| Client::connect(server.address)).collect();
    let mut new = Client::connect(server.address);
    new.say("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
    assert!(new.is_kept_waiting());
    server.release();
    assert_eq!(new.answer().status, 200);
    drop((busy, idle, new));
    server.check_nothing_left();
}

#[test]
fn probes_pass_busy_workers_and_all_other_requests_wait_for_them() {
    let mut server = Server::start("workers_max=2");
    let busy = crowd(&server, 2, |_| BLOCK);
    server.wait_for("requests", |count| count == 2);
    let body = "x".repeat(5000);
    let echo = format!("POST /echo HTTP/1.1\r\nHost: x\r\nContent-Length: 5000\r\n\r\n{body}");
    let mut waiting = crowd(&server, 100, |_| echo.clone());
    let mut probe = Client::connect(server.address);
    let answer = probe.get("/readyz").status;
    assert_eq!(probe.get("/readyz?again").status, answer);
    assert_eq!(server.counter("requests"), 4);
    probe.say(&echo);
    waiting.push(probe);
    server.release();
    for client in &mut waiting {
        assert_eq!(client.answer().body, body.as_bytes());
    }
    drop((busy, waiting));
    server.check_nothing_left();
}

#[test]
fn at_the_connection_limit_idle_connections_close_first_then_new_ones_are_refused() {
    let mut server = Server::start("connections_max=20 workers_max=24");
    // Twenty connections with a running request leave no room ...
    let mut busy = crowd(&server, 20, |_| BLOCK);
    server.wait_for("requests", |count| count == 20);
    server.wait_for("connections", |count| count == 20);
    let mut late = Client::connect(server.address);
    assert_eq!(late.answer().status, 503);
    assert!(late.is_closed());
    server.release();
    for client in &mut busy {
        assert_eq!(client.answer().status, 200);
    }
    // ... but twenty idle ones do.
    let mut next = Client::connect(server.address);
    assert_eq!(next.get("/").status, 200);
    // The worker that closes the idle connection may count it a moment later.
    server.wait_for("evicted", |count| count > 0);
    drop((busy, next, late));
    server.check_nothing_left();
}

#[test]
fn five_thousand_idle_connections_use_little_memory() {
    let mut server = Server::start("");
    let honest = Honest::start(server.address);
    let (before_kb, _) = server.resident_kb();
    let mut clients: Vec<Client> = Vec::new();
    for _ in 0..5_000 {
        let mut client = Client::connect(server.address);
        client.say("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
        clients.push(client);
    }
    for client in &mut clients {
        assert_eq!(client.answer().status, 200);
    }
    let (now_kb, _) = server.resident_kb();
    // The kernel may have reclaimed more pages of code than the connections take.
    let added_kb = now_kb.saturating_sub(before_kb);
    println!("{} bytes per idle connection", added_kb * 1024 / 5_000);
    assert!(added_kb < 5_000 * 6, "{added_kb} kB");
    assert_eq!(server.counter("connections") / 10, 500);
    honest.check("idle connections");
    drop(clients);
    server.check_nothing_left();
}

#[test]
fn idle_connections_are_closed_after_a_timeout() {
    let mut server = Server::start("idle_ms=300");
    let mut fresh = Client::connect(server.address);
    // On a slow machine, a connection may time out before its first request.
    let mut used = poll("an answer", WAIT_MAX, || {
        let mut client = Client::connect(server.address);
        client.say("GET / HTTP/1.1\r\nHost: x\r\n\r\n");
        assert_eq!(client.try_answer(true).ok()?.status, 200);
        Some(client)
    });
    assert!(fresh.is_closed() && used.is_closed());
    server.check_nothing_left();
}

#[test]
fn a_panic_in_a_handler_is_answered_and_counted() {
    let mut server = Server::start("");
    let mut client = Client::connect(server.address);
    for path in ["/panic", "/panic-later", "/drop"] {
        for _ in 0..10 {
            assert_eq!(client.get(path).status, 500, "{path}");
        }
    }
    assert_eq!(client.get("/").status, 200);
    server.wait_for("panics", |count| count == 20);
    server.wait_for("unanswered", |count| count == 20);
    drop(client);
    server.check_nothing_left();
}

#[test]
fn three_hundred_waiting_requests_do_not_delay_others() {
    let mut server = Server::start("");
    let mut clients = crowd(&server, 300, |_| "GET /parked HTTP/1.1\r\nHost: x\r\n\r\n");
    server.wait_for("requests", |count| count == 300);
    Honest::start(server.address).check("waiting requests");
    server.release();
    for _ in 0..10 {
        for client in &mut clients {
            assert_eq!(client.answer().text(), "later");
            client.say("GET /later HTTP/1.1\r\nHost: x\r\n\r\n");
        }
    }
    drop(clients);
    server.check_nothing_left();
}

#[test]
fn the_worker_pool_grows_up_to_its_limit_when_handlers_block() {
    let mut server = Server::start("workers_max=16");
    let mut clients = crowd(&server, 12, |_| BLOCK);
    server.wait_for("requests", |count| count == 12);
    Honest::start(server.address).check("blocked handlers");
    let workers = server.counter("workers");
    assert!((12..=16).contains(&workers), "{workers}");
    server.release();
    for client in &mut clients {
        assert_eq!(client.answer().text(), "blocked");
    }
    drop(clients);
    server.check_nothing_left();
}

#[test]
fn a_stop_lets_requests_finish() {
    let mut server = Server::start("");
    let mut idle = Client::connect(server.address);
    assert_eq!(idle.get("/").status, 200);
    let mut blocked = Client::connect(server.address);
    blocked.say(BLOCK);
    let mut waiting = Client::connect(server.address);
    waiting.say("GET /parked HTTP/1.1\r\nHost: x\r\n\r\n");
    server.wait_for("requests", |count| count == 3);
    server.begin_stop(NEVER_MS);
    assert!(idle.is_closed());
    server.release();
    let answer = blocked.answer();
    assert_eq!((answer.text(), answer.header("connection")), ("blocked", Some("close")));
    assert_eq!(waiting.answer().text(), "later");
    assert_eq!(server.wait_stopped(), 0);
}

#[test]
fn a_stop_cuts_off_requests_at_its_deadline() {
    let mut server = Server::start("");
    let mut clients = crowd(&server, 2, |number| [HALF_A_HEAD, BLOCK][number]);
    server.wait_for("requests", |count| count == 1);
    server.begin_stop(100);
    assert_eq!(server.wait_stopped(), 1);
    assert!(clients.iter_mut().all(Client::is_closed));
    assert!(Client::try_connect(server.address).is_err());
}
