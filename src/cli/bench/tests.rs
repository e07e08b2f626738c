//! Measures small servers that are fast, slow, silent or wrong on purpose.

use super::*;
use ferrolite_base::tls::testing::Pki;
use ferrolite_base::tls::{ClientSettings, HttpsServer};
use ferrolite_transport::client::testing::{Reply, Seen, Server as Fake, dead_port, reply};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Runs the command with these flags. Returns its JSON.
fn bench(line: &str) -> Result<Value, String> {
    bench_until(line, &AtomicBool::new(false))
}

fn bench_until(line: &str, stop: &AtomicBool) -> Result<Value, String> {
    let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
    let options = Options::new(&super::COMMAND.read(&words)).expect(line);
    let text = measure(&Options { is_json: true, ..options }, stop)
        .map_err(|error| format!("{error:#}"))?;
    Ok(serde_json::from_str(&text).expect("JSON"))
}

/// Ends a measurement when its server has got enough requests, however slow the machine is.
#[derive(Clone, Default)]
struct Ending(Arc<AtomicBool>);

impl Ending {
    /// Wraps the responses of a server. The request with the number `last` ends the measurement.
    fn at<F: Fn(usize, &Seen) -> Reply>(
        &self,
        last: usize,
        respond: F,
    ) -> impl Fn(usize, &Seen) -> Reply + use<F> {
        let stop = Arc::clone(&self.0);
        move |number, seen| {
            stop.fetch_or(number == last, Ordering::Relaxed);
            respond(number, seen)
        }
    }

    fn bench(&self, line: &str) -> Result<Value, String> {
        bench_until(&format!("{line} -duration 1m"), &self.0)
    }
}

fn good() -> Reply {
    reply("200 OK", "", "{\"results\":[{}]}")
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("{value} is no number"))
}

#[test]
fn a_stall_delays_all_requests_that_were_due_meanwhile() {
    const STALL: Duration = Duration::from_secs(2);
    fn stalls_once(number: usize, _: &Seen) -> Reply {
        if number == 20 {
            sleep(STALL);
        }
        good()
    }
    // One in a few hundred: patient clients hardly notice.
    let (flags, ending) = ("-get / -connections 1", Ending::default());
    let server = Fake::start(ending.at(300, stalls_once));
    let closed = ending.bench(&format!("{} {flags}", server.url(""))).expect("answers");
    assert!(number(&closed["all"]["p90_ms"]) < 1000.0, "{closed}");
    assert!(number(&closed["all"]["max_ms"]) >= 2000.0, "{closed}");
    // Half of the requests were due during the stall, and the first of them waited longest.
    let (ending, began) = (Ending::default(), Instant::now());
    let server = Fake::start(ending.at(100, stalls_once));
    let open = ending.bench(&format!("{} {flags} -rate 25", server.url(""))).expect("answers");
    assert!(number(&open["all"]["p90_ms"]) > 1000.0, "{open}");
    let all = number(&open["all"]["requests"]) + number(&open["unsent"]);
    assert!((95.0..=1.0 + 25.0 * began.elapsed().as_secs_f64()).contains(&all), "{open}");
}

#[test]
fn requests_that_could_not_be_sent_are_counted_with_their_waiting_time() {
    // Twenty responses take three seconds, in which 500 requests are due.
    let ending = Ending::default();
    let slow = Fake::start(ending.at(20, |_, _| {
        sleep(Duration::from_millis(300));
        good()
    }));
    let line = format!("{} -get / -connections 2 -rate 167", slow.url(""));
    let result = ending.bench(&line).expect("answers");
    assert!(number(&result["unsent"]) > 400.0, "{result}");
    assert!(number(&result["all"]["p50_ms"]) > 900.0, "{result}");
}

#[test]
fn reads_and_writes_are_mixed_and_the_table_goes_away() {
    let ending = Ending::default();
    let server = Fake::start(ending.at(500, |_, _| good()));
    let flags = "-reads 75 -level none -queue -batch 2 -connections 2";
    let result = ending.bench(&format!("{} {flags}", server.url(""))).expect("answers");
    let [reads, writes] = ["reads", "writes"].map(|kind| number(&result[kind]["requests"]));
    // Two writes may be unanswered at the end.
    assert!((reads - 3.0 * writes).abs() <= 6.0 && writes > 0.0, "{result}");
    assert_eq!(number(&result["all"]["errors"]), 0.0);
    let seen = server.seen();
    let body = |seen: &Seen| String::from_utf8(seen.body.clone()).expect("text");
    let first = body(&seen[0]);
    let name = first.split([' ', '(']).find(|word| word.starts_with("ferrolite_bench_"));
    let name = name.expect("the table has a name of its own");
    // The server may read the unanswered request of each connection after it.
    let last: Vec<_> = seen.iter().rev().take(3).map(body).collect();
    assert!(last.contains(&format!("[\"DROP TABLE IF EXISTS {name}\"]")), "{last:?}");
    let read = seen.iter().find(|seen| seen.head.starts_with("POST /db/query?level=none "));
    assert!(body(read.expect("a read")).contains(name));
    let write = seen.iter().find(|seen| seen.head.starts_with("POST /db/execute?queue "));
    assert_eq!(body(write.expect("a write")).matches("INSERT INTO").count(), 2);
}

#[test]
fn a_follower_is_measured_when_it_has_the_table() {
    let ending = Ending::default();
    let server = Fake::start(ending.at(20, |number, _| match number {
        // The table is made with the first request.
        1..4 => reply("200 OK", "", "{\"results\":[{\"error\":\"no such table: x\"}]}"),
        _ => good(),
    }));
    let line = format!("{} -reads 100 -level none -connections 1", server.url(""));
    let result = ending.bench(&line).expect("answers");
    assert_eq!(number(&result["all"]["errors"]), 0.0, "{result}");
}

#[test]
fn statements_of_the_user_need_no_table_and_may_change() {
    const EARLY_READ: &[u8] = b"[\"SELECT 7920\"]";
    let (ending, has_read) = (Ending::default(), AtomicBool::new(false));
    let stop = Arc::clone(&ending.0);
    // Any number of requests on other connections may overtake that read.
    let server = Fake::start(move |number, seen| {
        let has_read = has_read.fetch_or(seen.body == EARLY_READ, Ordering::Relaxed);
        stop.fetch_or(number >= 500 && has_read, Ordering::Relaxed);
        good()
    });
    let words = ["-read", "SELECT {n}", "-write", "DELETE FROM t WHERE id={n}", "-duration", "1m"];
    let words = words.map(str::to_owned);
    let words = [vec![server.url("")], words.to_vec()].concat();
    let options = Options::new(&super::COMMAND.read(&words));
    let options = options.expect("valid");
    measure(&options, &ending.0).expect("answers");
    let seen = server.seen();
    let bodies: BTreeSet<_> = seen.iter().map(|seen| &seen.body[..]).collect();
    assert!(bodies.len() > seen.len().min(900) / 2, "{} of {}", bodies.len(), seen.len());
    assert!(bodies.contains(EARLY_READ));
    let is_known =
        |body: &&[u8]| body.starts_with(b"[\"SELECT ") || body.starts_with(b"[\"DELETE ");
    assert!(bodies.iter().all(is_known));
}

#[test]
fn connections_are_kept_or_not() {
    for (flags, keeps) in [("", true), ("-new-connections", false)] {
        let (ending, used) = (Ending::default(), Mutex::new(BTreeSet::new()));
        let stop = Arc::clone(&ending.0);
        let server = Fake::start(move |number, seen| {
            let mut used = used.lock();
            used.insert(seen.connection);
            stop.fetch_or(number >= 100 && used.len() >= 3, Ordering::Relaxed);
            match seen.head.contains("Connection: close") {
                true => reply("200 OK", "Connection: close\r\n", ""),
                false => good(),
            }
        });
        let line = format!("{} -get /x -connections 3 {flags}", server.url("/base"));
        ending.bench(&line).expect("answers");
        let seen = server.seen();
        let connections: BTreeSet<_> = seen.iter().map(|seen| seen.connection).collect();
        assert_eq!(connections.len(), if keeps { 3 } else { seen.len() });
        assert!(seen.len() > 3 && seen[0].head.starts_with("GET /base/x HTTP/1.1\r\n"));
    }
}

#[test]
fn an_encrypted_server_is_measured_with_its_authority_and_a_password() {
    let pki = Pki::create();
    fn respond(_: usize, seen: &Seen) -> Reply {
        // The base64 of `bob:secret`.
        match seen.head.contains("Authorization: Basic Ym9iOnNlY3JldA==\r\n") {
            true => good(),
            false => reply("401 Unauthorized", "", "no"),
        }
    }
    let line = |flags: &str| {
        let tls = HttpsServer::new(pki.issue("localhost"), None).expect("valid");
        let ending = Ending::default();
        let server = Fake::start_https(tls, ending.at(40, respond));
        ending.bench(&format!("https://localhost:{} -get / -user bob:secret {flags}", server.port))
    };
    let authority = format!("-ca-cert {}", pki.authority().display());
    for flags in [authority.as_str(), "-insecure", "-insecure -new-connections"] {
        let result = line(flags).expect("answers");
        let is_good = number(&result["all"]["max_ms"]) > 0.0 && result["first_error"].is_null();
        assert!(is_good, "{flags}: {result}");
    }
    let error = line("").expect_err("the authority is unknown");
    assert!(error.contains("certificate"), "{error}");
    assert_eq!(ClientSettings::default(), crate::cli::access::Access::default().tls);
}

#[test]
fn two_servers_are_measured_alternately() {
    static ROUNDS: AtomicUsize = AtomicUsize::new(0);
    let server = |number: usize, pause_ms| {
        Fake::start(move |_, _| {
            // Two bits for each round.
            let rounds = ROUNDS.load(Ordering::SeqCst);
            if rounds % 4 != number {
                ROUNDS.store(rounds * 4 + number, Ordering::SeqCst);
            }
            sleep(Duration::from_millis(pause_ms));
            good()
        })
    };
    let (fast, slow) = (server(1, 2), server(2, 100));
    let flags = "-get / -connections 1 -duration 3s -rounds 2";
    let result = bench(&format!("{} -compare {} {flags}", fast.url(""), slow.url("")));
    let result = result.expect("both answer");
    assert_eq!(ROUNDS.load(Ordering::SeqCst), 0b01_10_01_10);
    assert!(number(&result["ratio"]["min"]) > 1.5, "{result}");
    assert_eq!(result["servers"][1]["url"], slow.url(""));
}

#[test]
fn what_is_wrong_is_said_before_anything_is_measured() {
    let refuses = Fake::start(|_, _| reply("401 Unauthorized", "", "Unauthorized"));
    let other = Fake::start(|_, _| reply("200 OK", "", "<html>"));
    let fails =
        Fake::start(|_, _| reply("200 OK", "", "{\"results\":[{\"error\":\"read-only\"}]}"));
    let (dead, endpoint) = (dead_port(), |server: &Fake| server.url(""));
    for (line, expected) in [
        (format!("localhost:{dead}"), "refused"),
        ("ftp://localhost".to_owned(), "it must begin with http:// or https://"),
        (endpoint(&refuses), "it wants a name and a password: see -user"),
        (format!("{} -user a:b", endpoint(&refuses)), "the name or the password is wrong"),
        (endpoint(&other), "is this the address of a node?"),
        (endpoint(&fails), "read-only"),
    ] {
        let error = bench(&line).expect_err(&line);
        assert!(error.contains(expected), "{line}: {error}");
    }
    let ending = Ending::default();
    let refuses = Fake::start(ending.at(5, |_, _| reply("401 Unauthorized", "", "Unauthorized")));
    let error =
        ending.bench(&format!("{} -get / -connections 1", refuses.url(""))).expect_err("401");
    assert!(error.contains("no request was successful: HTTP status 401"), "{error}");
}

#[test]
fn a_server_that_falls_silent_or_closes_gives_errors() {
    for (is_silent, expected) in [(true, "no answer in 3s"), (false, "closed the connection")] {
        let ending = Ending::default();
        let server = Fake::start(ending.at(7, move |number, _| match number {
            0..5 => good(),
            _ if is_silent => Reply::Hang(""),
            _ => Reply::Close,
        }));
        let flags = "-get / -connections 1 -timeout 3s";
        let result = ending.bench(&format!("{} {flags}", server.url(""))).expect("some answers");
        assert_eq!(number(&result["all"]["requests"]), 5.0);
        assert!(number(&result["all"]["errors"]) >= 2.0, "{result}");
        let error = result["first_error"].as_str().expect("a text");
        assert!(error.contains(expected), "{error}");
    }
}
