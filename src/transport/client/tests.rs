//! Tests of the client against small servers on this machine.

use super::testing::{Reply, Server, dead_port, reply, start_proxy};
use super::*;
use ferrolite_base::tls::testing::Pki;
use ferrolite_base::tls::{ClientCheck, HttpsServer};
use std::io::{self, Read};
use std::net::TcpListener;
use std::time::Instant;

fn client() -> Client {
    with(|_| {})
}

fn with(change: impl FnOnce(&mut ClientSettings)) -> Client {
    let mut settings = ClientSettings { proxies: Proxies::none(), ..ClientSettings::default() };
    change(&mut settings);
    Client::new(settings).expect("valid settings")
}

fn kind(result: Result<Answer, Error>) -> ErrorKind {
    result.expect_err("it fails").kind()
}

#[test]
fn a_request_carries_its_headers_and_the_connection_is_used_again() {
    let server = Server::start(|_, _| reply("200 OK", "X-A: b\r\n", "hello"));
    let client = client();
    for _ in 0..2 {
        let url = server.url("/p?q=1").replace("//", "//us%40er:pass@");
        let response = client.get(&url).header("X-Token", "t").send().expect("it answers");
        assert_eq!((response.status(), response.header("x-a")), (200, Some("b")));
        assert_eq!(response.ok().and_then(Answer::text).expect("a text"), "hello");
    }
    let seen = server.seen();
    let head = seen[1].head.to_ascii_lowercase();
    assert!(head.starts_with("get /p?q=1 http/1.1\r\n"), "{head}");
    assert!(head.contains(&format!("host: 127.0.0.1:{}\r\n", server.port)), "{head}");
    assert!(head.contains("x-token: t\r\n") && !head.contains("expect"), "{head}");
    assert!(seen[1].head.contains("Basic dXNAZXI6cGFzcw==\r\n"), "{head}");
    assert_eq!(seen[1].connection, 0);
    client.post(&server.url("/")).send().expect("it answers");
    let last = server.seen().pop().expect("one more");
    assert!(last.head.to_ascii_lowercase().contains("content-length: 0\r\n"));
    assert_eq!(last.connection, 1, "a POST needs a connection that is certainly open");
}

#[test]
fn large_bodies_stream_in_both_directions() {
    const BYTES: usize = 3 << 20;
    let server = Server::start(|_, seen| {
        let body = if seen.body.is_empty() { vec![7; BYTES] } else { Vec::new() };
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
        Reply::Send([head.as_bytes(), &body].concat())
    });
    let client = client();
    let body = vec![9; BYTES];
    // Exactly the announced bytes are taken from a longer source.
    let mut source = io::repeat(9);
    client.put(&server.url("/")).stream(&mut source, Some(BYTES as u64)).send().expect("answers");
    client.put(&server.url("/")).body(&body).send().expect("answers");
    client.put(&server.url("/")).stream(&mut &body[..], None).send().expect("answers");
    let seen = server.seen();
    assert!(seen[0].body == body && seen[1].body == body);
    let bytes = seen[2].body.iter().filter(|&&byte| byte == 9).count();
    assert!(bytes == BYTES && seen[2].head.to_ascii_lowercase().contains("chunked"));
    let mut response = client.get(&server.url("/")).send().expect("answers");
    let count = io::copy(&mut response, &mut io::sink()).expect("everything arrives");
    assert_eq!(count, BYTES as u64);
    let limited = client.get(&server.url("/")).answer_bytes_max(BYTES as u64 - 1).send();
    let error = limited.and_then(Answer::bytes).expect_err("one byte too many");
    assert_eq!(error.kind(), ErrorKind::TooLarge);
}

#[test]
fn a_body_that_cannot_be_read_is_not_blamed_on_the_network() {
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("the disk is gone"))
        }
    }
    let server = Server::start(|_, _| reply("200 OK", "", ""));
    let url = server.url("/");
    let short = client().put(&url).stream(&mut &b"abc"[..], Some(5)).send().expect_err("too short");
    assert_eq!(short.kind(), ErrorKind::Body);
    assert!(short.to_string().contains("it ends 2 bytes too early"), "{short}");
    let broken = client().put(&url).stream(&mut Broken, None).send().expect_err("unreadable");
    assert!(broken.to_string().contains("the disk is gone"), "{broken}");
    assert_eq!(server.seen().len(), 0);
}

#[test]
fn only_what_is_safe_to_repeat_is_repeated() {
    // The first two attempts fail.
    fn failing(how: fn() -> Reply) -> Server {
        Server::start(move |number, _| if number < 2 { how() } else { reply("200 OK", "", "") })
    }
    let later = || reply("503 Later", "Retry-After: 0\r\n", "");
    let client = client();

    let server = failing(later);
    assert_eq!(client.get(&server.url("/")).send().expect("answers").status(), 200);
    let server = failing(|| Reply::Close);
    let response = client.put(&server.url("/")).body(b"abc").send().expect("answers");
    assert_eq!((response.status(), &server.seen()[2].body[..]), (200, &b"abc"[..]));
    let server = failing(later);
    assert_eq!(client.get(&server.url("/")).attempts(2).send().expect("answers").status(), 503);

    // The service may have done it, so that a POST is not repeated.
    let server = failing(later);
    assert_eq!(client.post(&server.url("/")).send().expect("answers").status(), 503);
    let server = failing(|| Reply::Close);
    assert_eq!(kind(client.post(&server.url("/")).send()), ErrorKind::Broken);
    assert_eq!(server.seen().len(), 1);
    // But it may be repeated if the caller says so, or if it was refused.
    let server = failing(later);
    assert_eq!(client.post(&server.url("/")).repeatable().send().expect("answers").status(), 200);
    let server = failing(|| reply("429 Slow", "", ""));
    assert_eq!(client.post(&server.url("/")).send().expect("answers").status(), 200);
    // A stream can be read only once.
    let server = failing(later);
    let response = client.put(&server.url("/")).stream(&mut &b"abc"[..], Some(3)).send();
    assert_eq!(response.expect("answers").status(), 503);

    // There is no time for the pause that the service wants.
    let server = Server::start(|_, _| reply("503 Later", "Retry-After: 3600\r\n", ""));
    assert_eq!(client.get(&server.url("/")).send().expect("answers").status(), 503);
    assert_eq!(server.seen().len(), 1);
}

#[test]
fn a_refusal_arrives_before_a_large_body_is_sent() {
    let server = Server::start(|_, _| reply("403 Forbidden", "Connection: close\r\n", "no"));
    let mut body = io::repeat(1);
    let response = client().put(&server.url("/refused")).stream(&mut body, Some(1 << 40)).send();
    let error = response.and_then(Answer::ok).expect_err("refused");
    assert_eq!(error.kind(), ErrorKind::Status(403));
    assert_eq!(error.to_string(), format!("{}: HTTP status 403: no", server.url("")));
}

#[test]
fn waiting_ends_with_the_time_the_silence_or_the_client() {
    let begin = "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nabc";
    let server = Server::start(move |_, seen| {
        Reply::Hang(if seen.head.contains("/b") { begin } else { "" })
    });
    let (head, body) = (server.url("/"), server.url("/b"));
    let (short, endless) = (Duration::from_secs(4), Duration::from_secs(3600));
    let patient = with(|settings| settings.silence_max = endless);
    let silent = with(|settings| settings.silence_max = short);
    std::thread::scope(|scope| {
        for (client, timeout) in [(&patient, short), (&silent, endless)] {
            let (head, body) = (&head, &body);
            scope.spawn(move || {
                let response = client.get(head).timeout(timeout).attempts(1).send();
                assert_eq!(kind(response), ErrorKind::Timeout);
            });
            scope.spawn(move || {
                let response = client.get(body).timeout(timeout).send().expect("a head");
                assert_eq!(response.bytes().expect_err("no end").kind(), ErrorKind::Timeout);
            });
        }
    });

    let cancel = Cancel::default();
    let stopped =
        with(|settings| (settings.cancel, settings.silence_max) = (cancel.clone(), endless));
    let response = stopped.get(&body).timeout(endless).send().expect("a head");
    let waiting = std::thread::spawn({
        let (stopped, head) = (stopped.clone(), head.clone());
        move || kind(stopped.get(&head).timeout(endless).send())
    });
    let deadline = Instant::now() + Duration::from_secs(60);
    while server.seen().len() < 6 {
        assert!(Instant::now() < deadline, "{} requests", server.seen().len());
        std::thread::sleep(Duration::from_millis(5));
    }
    cancel.cancel();
    assert_eq!(waiting.join().expect("no panic"), ErrorKind::Cancelled);
    assert_eq!(response.bytes().expect_err("no end").kind(), ErrorKind::Cancelled);
    assert_eq!(kind(stopped.get(&head).send()), ErrorKind::Cancelled);
}

/// Otherwise a query goes on for nobody: a client that closes its end may only be done with
/// sending.
#[test]
fn a_server_learns_at_once_that_nobody_waits_any_more() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let url = format!("http://{}/", listener.local_addr().expect("bound"));
    let short = Duration::from_secs(4);
    let waiting = std::thread::spawn(move || kind(client().get(&url).timeout(short).send()));
    let (mut socket, _) = listener.accept().expect("a client");
    let error = io::copy(&mut socket, &mut io::sink()).expect_err("no usual end");
    assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
    assert_eq!(waiting.join().expect("no panic"), ErrorKind::Timeout);
}

#[test]
fn a_service_that_cannot_be_reached_is_named() {
    let endpoint = format!("http://127.0.0.1:{}", dead_port());
    let error = client().post(&format!("{endpoint}/secret")).send().expect_err("nobody listens");
    assert_eq!(error.kind(), ErrorKind::Connect);
    let text = error.to_string();
    assert!(text.starts_with(&endpoint) && text.contains("refused"), "{text}");
    assert!(!text.contains("secret"), "{text}");
    let error = client().get("http://no-such-host.invalid/").attempts(1).send();
    assert_eq!(kind(error), ErrorKind::Connect);
}

#[test]
fn errors_repeat_nothing_secret() {
    let server = Server::start(|_, seen| reply("400 Bad", "", &seen.head[..seen.head.len() - 4]));
    let url = server.url("/a?sig=sesame1").replace("//", "//u:sesame2@");
    let client = client();
    let request = client.get(&url).header("X-Token", "sesame3");
    assert!(!format!("{request:?} {client:?}").contains("sesame"));
    let response = request.send().expect("answers");
    assert!(!format!("{response:?}").contains("sesame"));
    let error = response.ok().expect_err("status 400");
    let text = format!("{error} {error:?}");
    assert!(text.contains("HTTP status 400: GET") && !text.contains("sesame"), "{text}");
    let bad = client.get(&url).header("X-Token", "sesame\n").send().expect_err("a line break");
    assert!(bad.to_string().contains("X-Token") && !bad.to_string().contains("sesame"), "{bad}");
}

#[test]
fn redirects_are_left_to_the_caller() {
    let server = Server::start(|_, _| reply("307 Moved", "Location: /b\r\n", ""));
    let response = client().get(&server.url("/")).send().expect("answers");
    assert_eq!((response.status(), response.header("location")), (307, Some("/b")));
}

#[test]
fn certificates_are_checked_and_shown() {
    let (pki, other) = (Pki::create(), Pki::create());
    let check = ClientCheck { authorities: pki.authority(), common_name: None };
    let server = |check| {
        let tls = HttpsServer::new(pki.issue("localhost"), check).expect("valid files");
        Server::start_https(tls, |_, _| reply("200 OK", "", "secure"))
    };
    let open = server(None);
    let url = format!("https://localhost:{}/", open.port);
    let pem = |pki: &Pki| Some(std::fs::read(pki.authority()).expect("a file"));
    let trusting = with(|settings| settings.tls.authorities_pem = pem(&pki));
    for _ in 0..2 {
        let response = trusting.get(&url).send().and_then(Answer::text);
        assert_eq!(response.expect("it is trusted"), "secure");
    }
    assert_eq!(open.seen()[1].connection, 0, "the connection is used again");

    assert_eq!(kind(client().get(&url).send()), ErrorKind::Tls);
    let wrong = with(|settings| settings.tls.authorities_pem = pem(&other));
    let error = wrong.get(&url).send().expect_err("an unknown authority");
    assert!(error.to_string().contains("certificate is not accepted"), "{error}");
    let by_address = format!("https://127.0.0.1:{}/", open.port);
    assert_eq!(kind(trusting.get(&by_address).send()), ErrorKind::Tls);
    let named = with(|settings| {
        settings.tls.authorities_pem = pem(&pki);
        settings.tls.server_name = Some("localhost".to_owned());
    });
    named.get(&by_address).send().expect("the name is given");
    let careless = with(|settings| settings.tls.accepts_any = true);
    careless.get(&by_address).send().expect("anything is accepted");

    let strict = server(Some(check));
    let url = format!("https://localhost:{}/", strict.port);
    trusting.get(&url).attempts(1).send().expect_err("it shows no certificate");
    let known = with(|settings| {
        settings.tls.authorities_pem = pem(&pki);
        settings.tls.certificate = Some(pki.issue("me"));
    });
    known.get(&url).send().expect("it shows one");
}

#[test]
fn a_proxy_gets_whole_urls_or_makes_a_tunnel() {
    let plain = Server::start(|_, _| reply("200 OK", "", "plain"));
    let (port, heads) = start_proxy(plain.port);
    let through = |port: u16| {
        Proxies::read(move |name| {
            (name == "all_proxy").then(|| format!("http://u:sesame@127.0.0.1:{port}"))
        })
    };
    let client = with(|settings| settings.proxies = through(port));
    for path in ["/a?b", "/c"] {
        let response = client.get(&format!("http://far.test{path}")).send().and_then(Answer::text);
        assert_eq!(response.expect("through the proxy"), "plain");
    }
    let head = heads.lock().expect("no panic")[1].to_ascii_lowercase();
    assert!(head.starts_with("get http://far.test/c http/1.1\r\n"), "{head}");
    assert!(head.contains("proxy-authorization: basic ") && head.contains("host: far.test\r\n"));

    let pki = Pki::create();
    let tls = HttpsServer::new(pki.issue("far.test"), None).expect("valid files");
    let secure = Server::start_https(tls, |_, _| reply("200 OK", "", "secure"));
    let (port, heads) = start_proxy(secure.port);
    let client = with(|settings| {
        settings.proxies = through(port);
        settings.tls.authorities_pem = Some(std::fs::read(pki.authority()).expect("a file"));
    });
    let response = client.get("https://far.test/").send().and_then(Answer::text);
    assert_eq!(response.expect("through the tunnel"), "secure");
    let head = heads.lock().expect("no panic")[0].to_ascii_lowercase();
    assert!(head.starts_with("connect far.test:443 http/1.1\r\n"), "{head}");
    assert!(head.contains("proxy-authorization: basic "), "{head}");
    let head = secure.seen()[0].head.to_ascii_lowercase();
    assert!(!head.contains("proxy-authorization"), "{head}");

    let refusing = Server::start(|_, _| reply("407 Who", "", ""));
    let client = with(|settings| settings.proxies = through(refusing.port));
    let error = client.get("https://far.test/").attempts(1).send().expect_err("refused");
    let text = error.to_string();
    assert!(text.contains("the proxy 127.0.0.1") && text.contains("407 Who"), "{text}");
    assert!(!text.contains("sesame"), "{text}");
}
