//! The load generator of `postgres.py`, for Ferrolite and PostgreSQL alike. It needs only the
//! standard library, so that `rustc` alone builds it.
//!
//! ```text
//! load protocol=http|hrana|postgres port=N workload=NAME clients=N warm_us=N measure_us=N
//!      [pause_us=N] [interval_us=N] [begin=SQL] [large_rows=N] [quiet_us=N]
//!      [beside=WORKLOAD:CLIENTS:INTERVAL_US,...]
//! load listen=N port=N delay_us=N
//! ```
//!
//! It prints an empty line when the measurement starts and another when it ends, and then the
//! figures of each workload as JSON. Its connections stay open until its input ends, so that they
//! can be weighed. The clients of a workload beside the first take turns, one in each interval.
//! With `quiet_us`, transactions are measured in bursts, each after so long a silence.

mod application;
mod client;
mod ferrolite;
mod postgres;
mod relay;
mod requests;
#[path = "../../support/rng.rs"]
mod rng;
mod tpcc;
mod transactions;

use client::Client;
use requests::Request;
use rng::Rng;
use std::collections::HashMap;
use std::ffi::{c_int, c_short, c_ulong};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::thread;
use std::time::{Duration, Instant};

type Fallible<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Single requests share these threads, which costs less than a thread for each connection.
const THREADS: usize = 2;
/// The mean of so many of the longest waits is the measure of pauses.
const LONGEST: usize = 5;
/// Quiet times divide a measurement into so many parts.
const BURSTS: u32 = 3;

#[macro_export]
macro_rules! ensure {
    ($condition:expr, $($message:tt)*) => {
        if !$condition {
            return Err(format!($($message)*).into());
        }
    };
}

#[macro_export]
macro_rules! put {
    ($bytes:expr, $($text:tt)*) => {
        std::io::Write::write_fmt($bytes.as_mut() as &mut Vec<u8>, format_args!($($text)*))
            .expect("a vector grows")
    };
}

/// Draws the signed numbers of SQL.
struct Random(Rng);

impl Random {
    /// With a new seed, so that no client and no run repeats the keys of another.
    fn new() -> Random {
        Random(Rng::new(RandomState::new().hash_one(0)))
    }

    fn between(&mut self, low: i64, high: i64) -> i64 {
        low + self.0.below((high - low + 1) as u64) as i64
    }
}

#[derive(Default)]
struct Tally {
    /// Also of those that were under way at the end, so that starvation shows.
    latencies: Vec<Duration>,
    completed: usize,
    retries: u32,
    /// Also before and after the measurement.
    added: i64,
}

impl Tally {
    fn of(threads: Vec<thread::ScopedJoinHandle<Tally>>) -> Fallible<Tally> {
        let mut all = Tally::default();
        for thread in threads {
            let tally = thread.join().map_err(|_| "a client has panicked")?;
            all.latencies.extend(tally.latencies);
            all.completed += tally.completed;
            all.retries += tally.retries;
            all.added += tally.added;
        }
        Ok(all)
    }

    fn json(self) -> String {
        let Tally { mut latencies, completed, retries, added } = self;
        latencies.sort();
        let ms = |time: &Duration| time.as_secs_f64() * 1e3;
        let p99 = latencies.get(latencies.len() * 99 / 100).map_or(0.0, ms);
        let longest = latencies.iter().rev().take(LONGEST).map(ms).sum::<f64>() / LONGEST as f64;
        let counts = format!(r#""completed":{completed},"retries":{retries},"added":{added}"#);
        format!(r#"{{{counts},"p99_ms":{p99},"longest_ms":{longest}}}"#)
    }
}

struct Plan {
    start: Instant,
    end: Instant,
    large_rows: i64,
    /// The silence before each burst. Zero: the load is steady.
    quiet: Duration,
}

/// `struct pollfd`: the descriptor, the events to wait for, and those that have happened.
#[repr(C)]
struct Polled(c_int, c_short, c_short);
const POLLIN: c_short = 1;

unsafe extern "C" {
    fn poll(entries: *mut Polled, count: c_ulong, timeout_ms: c_int) -> c_int;
}

impl Plan {
    /// Returns whether the load goes on.
    fn count(&self, tally: &mut Tally, began: Instant, added: i64, retries: u32) -> bool {
        let now = Instant::now();
        tally.added += added;
        if now > self.start {
            tally.latencies.push(now - began);
            tally.completed += usize::from(now <= self.end);
            tally.retries += retries;
        }
        now < self.end
    }

    fn send(
        &self,
        name: &str,
        to: &mut Client,
        random: &mut Random,
    ) -> Fallible<(Request, Instant)> {
        let request = requests::next(name, self.large_rows, random)?;
        let statements: Vec<_> = request.statements.iter().map(|it| (it.0, &it.1[..])).collect();
        let began = Instant::now();
        to.send(&statements)?;
        Ok((request, began))
    }

    /// Keeps one request under way on each connection. With an `interval`, it sends no more often.
    fn requests(&self, name: &str, clients: &mut [Client], interval: Duration) -> Fallible<Tally> {
        let (mut tally, mut random, mut due) = (Tally::default(), Random::new(), Instant::now());
        let (mut sent, mut polled) = (Vec::new(), Vec::new());
        for client in clients.iter_mut() {
            sent.push(self.send(name, client, &mut random)?);
            polled.push(Polled(client.socket.get_ref().as_raw_fd(), POLLIN, POLLIN));
        }
        while polled.iter().any(|entry| entry.0 >= 0) {
            if polled.len() > 1 {
                // SAFETY: the pointer and the count are those of a vector.
                let ready = unsafe { poll(polled.as_mut_ptr(), polled.len() as c_ulong, 60_000) };
                ensure!(ready > 0, "no response: {}", io::Error::last_os_error());
            }
            for (at, entry) in polled.iter_mut().enumerate().filter(|(_, entry)| entry.2 != 0) {
                let (request, began) = &sent[at];
                (request.check)(clients[at].receive()?, request.key)?;
                if !self.count(&mut tally, *began, request.adds, 0) {
                    entry.0 = -1;
                    continue;
                }
                if !interval.is_zero() {
                    due += interval;
                    thread::sleep(due.saturating_duration_since(Instant::now()));
                }
                sent[at] = self.send(name, &mut clients[at], &mut random)?;
            }
        }
        Ok(tally)
    }

    fn bursts(&self) -> impl Iterator<Item = Plan> {
        let count = if self.quiet.is_zero() { 1 } else { BURSTS };
        let period = (self.end - self.start) / count;
        let starts = (0..count).map(move |number| self.start + period * number);
        starts.map(move |start| Plan { start: start + self.quiet, end: start + period, ..*self })
    }

    fn transactions(
        &self,
        name: &str,
        begin: &'static str,
        number: i64,
        client: &mut Client,
    ) -> Fallible<Tally> {
        let (mut tally, mut random) = (Tally::default(), Random::new());
        for burst in self.bursts() {
            if !self.quiet.is_zero() {
                thread::sleep(burst.start.saturating_duration_since(Instant::now()));
            }
            // Clients that begin together would stay in step.
            thread::sleep(client.pause * random.between(0, 500) as u32 / 100);
            while let Some(transaction) = transactions::next(name, number, &mut random) {
                let began = Instant::now();
                let (added, retries) = transaction.run(client, begin, &mut random)?;
                if !burst.count(&mut tally, began, added, retries) {
                    break;
                }
            }
        }
        Ok(tally)
    }
}

/// Runs every statement of the application, so that PostgreSQL prepares none in the measurement.
fn warm_up(begin: &'static str, number: i64, client: &mut Client) -> Fallible<Tally> {
    let mut tally = Tally::default();
    for kind in 0..application::KINDS {
        let transaction = application::transaction(kind, number + 1);
        tally.added += transaction.run(client, begin, &mut Random::new())?.0;
    }
    Ok(tally)
}

/// A client that has failed may hold locks for which the others would wait.
fn or_exit(outcome: Fallible<Tally>) -> Tally {
    outcome.unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "{error}");
        std::process::exit(1)
    })
}

fn main() -> Fallible<()> {
    let arguments: HashMap<_, _> =
        std::env::args().filter_map(|argument| argument.leak().split_once('=')).collect();
    let text = |name| arguments.get(name).copied().ok_or(format!("{name}= is missing"));
    let number = |name| arguments.get(name).map_or(Ok(0), |value| value.parse::<u64>());
    let time = |name| number(name).map(Duration::from_micros);
    let port = text("port")?.parse()?;
    if let Ok(listen) = text("listen") {
        return relay::run(listen.parse()?, port, time("delay_us")?);
    }
    let (name, protocol, pause) = (text("workload")?, text("protocol")?, time("pause_us")?);
    let open = |_| Client::open(protocol, port, pause);
    let mut clients = (0..text("clients")?.parse()?).map(open).collect::<Fallible<Vec<_>>>()?;
    let mut beside = Vec::new();
    for load in text("beside").unwrap_or_default().split_terminator(',') {
        let [name, count, interval] = load.split(':').collect::<Vec<_>>()[..] else {
            return Err(format!("{load} is not WORKLOAD:CLIENTS:INTERVAL_US").into());
        };
        let clients = (0..count.parse()?).map(open).collect::<Fallible<Vec<_>>>()?;
        beside.push((name, clients, Duration::from_micros(interval.parse()?)));
    }
    let mut added_before = 0;
    if name == "application" {
        let begin = text("begin")?;
        let tally = thread::scope(|scope| {
            let spawn = |(n, client)| scope.spawn(move || or_exit(warm_up(begin, n, client)));
            Tally::of((0..).zip(&mut clients).map(spawn).collect())
        });
        added_before = tally?.added;
    }
    let quiet = time("quiet_us")?;
    let start = Instant::now() + time("warm_us")?;
    let large_rows = number("large_rows")? as i64;
    let plan =
        &Plan { start, end: start + time("measure_us")? + quiet * BURSTS, large_rows, quiet };
    let mut tallies = thread::scope(|scope| -> Fallible<_> {
        let mut threads = Vec::new();
        if let Ok(begin) = text("begin") {
            for (n, client) in (0..).zip(&mut clients) {
                threads
                    .push(scope.spawn(move || or_exit(plan.transactions(name, begin, n, client))));
            }
        } else {
            let (each, interval) = (clients.len().div_ceil(THREADS).max(1), time("interval_us")?);
            for some in clients.chunks_mut(each) {
                threads.push(scope.spawn(move || or_exit(plan.requests(name, some, interval))));
            }
        }
        let mut workloads = vec![threads];
        for (name, clients, interval) in &mut beside {
            let (name, interval, count) = (*name, *interval, clients.len() as u32);
            let threads = (0..).zip(clients.chunks_mut(1)).map(|(n, client)| {
                scope.spawn(move || {
                    thread::sleep(interval * n);
                    or_exit(plan.requests(name, client, interval * count))
                })
            });
            workloads.push(threads.collect());
        }
        for moment in [plan.start, plan.end] {
            thread::sleep(moment.saturating_duration_since(Instant::now()));
            writeln!(io::stdout())?;
        }
        workloads.into_iter().map(Tally::of).collect::<Fallible<Vec<_>>>()
    })?;
    tallies[0].added += added_before;
    let tallies: Vec<_> = tallies.into_iter().map(Tally::json).collect();
    writeln!(io::stdout(), "[{}]", tallies.join(","))?;
    io::stdin().read_line(&mut String::new())?;
    Ok(())
}
