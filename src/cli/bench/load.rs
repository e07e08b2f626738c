//! Sends the requests and takes their times: a few threads, each with many connections.
//!
//! Without a rate, each connection sends its next request when it has the response (a closed loop).
//! Such clients are patient: while the server hangs, they ask for nothing, and the times show one
//! slow request where many would have waited. With a rate, requests are due at fixed times (an open
//! loop). Their times count from there, also when no connection was free to send them.

use super::histogram::Histogram;
use super::sender::Sender;
use super::server::Server;
use super::workload::{READ, Requests, WRITE};
use anyhow::{Context, Result};
use crossbeam_channel::bounded;
use parking_lot::Mutex;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

/// How often the state is shown.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadSettings {
    pub connections: usize,
    pub keeps_connections: bool,
    /// Requests per second. `None`: as many as the server can handle.
    pub rate: Option<u32>,
    pub duration: Duration,
    /// A request without a response fails after this time.
    pub timeout: Duration,
    pub threads: usize,
}

impl Default for LoadSettings {
    fn default() -> LoadSettings {
        LoadSettings {
            connections: 16,
            keeps_connections: true,
            rate: None,
            duration: Duration::from_secs(10),
            timeout: Duration::from_secs(10),
            threads: 1,
        }
    }
}

/// What was measured for one kind of request.
#[derive(Clone, Debug, Default)]
pub struct Series {
    /// The times of all responses that report no error, and of requests without a response up to
    /// the moment when they were given up.
    pub times: Histogram,
    /// Responses without an error, before the end of the measurement.
    pub responses: u64,
    pub errors: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// Reads and writes.
    pub kinds: [Series; 2],
    pub first_error: Option<String>,
    /// Requests that were due and could not be sent, because no connection was free.
    pub unsent: u64,
    /// The time of the measurement.
    pub elapsed: Duration,
    /// Processor time of the threads that send.
    pub own_cpu: Duration,
}

impl Tally {
    pub fn all(&self) -> Series {
        let mut all = self.kinds[READ].clone();
        all.add(&self.kinds[WRITE]);
        all
    }

    /// Adds another measurement, or another thread of the same one.
    fn add(&mut self, other: &Tally) {
        for (series, other) in self.kinds.iter_mut().zip(&other.kinds) {
            series.add(other);
        }
        self.first_error = self.first_error.take().or_else(|| other.first_error.clone());
        self.unsent += other.unsent;
        self.own_cpu += other.own_cpu;
    }

    /// Adds a measurement that came after this one.
    pub fn add_round(&mut self, other: &Tally) {
        self.add(other);
        self.elapsed += other.elapsed;
    }
}

impl Series {
    fn add(&mut self, other: &Series) {
        self.times.merge(&other.times);
        self.responses += other.responses;
        self.errors += other.errors;
    }
}

/// One measurement.
pub struct Load<'a> {
    pub server: &'a Server,
    pub requests: &'a Requests,
    pub settings: &'a LoadSettings,
    /// Ends it early.
    pub stop: &'a AtomicBool,
}

impl Load<'_> {
    /// Makes the connections, and then sends requests for the time of the settings. `watch` gets
    /// the state from time to time.
    pub fn run(&self, watch: &mut dyn FnMut(&Tally)) -> Result<Tally> {
        let threads = self.settings.threads.min(self.settings.connections);
        let tallies: Vec<_> = (0..threads).map(|_| Mutex::new(Tally::default())).collect();
        let total = |elapsed| {
            let mut total = Tally { elapsed, ..Tally::default() };
            tallies.iter().for_each(|tally| total.add(&tally.lock()));
            total
        };
        thread::scope(|scope| {
            let (ready, all_ready) = bounded(threads);
            let (start, started) = bounded(threads);
            // Nothing is sent. It closes when the last thread has ended.
            let (running, ended) = bounded::<()>(0);
            for (number, tally) in tallies.iter().enumerate() {
                let ready = ready.clone();
                let started = started.clone();
                let running = running.clone();
                let run = move || {
                    let _running = running;
                    let sender = Sender::new(self, number, threads);
                    let sender = sender.map_err(|error| ready.send(Err(error)));
                    let Ok(mut sender) = sender else { return };
                    // If another thread has failed, nobody listens, and there is no start.
                    if ready.send(Ok(())).is_ok()
                        && let Ok(begin) = started.recv()
                    {
                        sender.run(begin, tally);
                    }
                };
                let thread = thread::Builder::new().name(format!("bench-{number}"));
                thread.spawn_scoped(scope, run)?;
            }
            drop((ready, running, started));
            let failed = "a thread has failed";
            for _ in 0..threads {
                all_ready.recv().ok().context(failed)??;
            }
            let begin = Instant::now();
            for _ in 0..threads {
                start.send(begin).ok().context(failed)?;
            }
            while ended.recv_timeout(WATCH_INTERVAL).is_err_and(|error| error.is_timeout()) {
                watch(&total(begin.elapsed()));
            }
            Ok(total(begin.elapsed().min(self.settings.duration)))
        })
    }
}
