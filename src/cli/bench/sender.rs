//! The thread that sends requests. It serves all its connections itself and waits only for the
//! poller, so that it needs little of a processor that it may share with the server.

use super::connection::{Connection, Job, Outcome};
use super::load::{Load, Tally};
use super::workload::{READ, WRITE};
use anyhow::{Result, bail};
use ferrolite_api::engine::Poller;
use ferrolite_base::sys::clock::thread_cpu_time;
use parking_lot::Mutex;
use rustix::thread::set_current_timer_slack;
use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How often timeouts are checked. After a failure, a connection pauses until then.
const SWEEP: Duration = Duration::from_millis(20);
/// Bytes that one call reads: more than most responses have.
const BUFFER_BYTES: usize = 32 * 1024;

pub struct Sender<'a> {
    load: &'a Load<'a>,
    poller: Poller,
    connections: Vec<Connection<'a>>,
    /// Connections without a request. The first is unused longest.
    free: VecDeque<usize>,
    /// Connections that have failed. They are free again after a pause.
    backing_off: Vec<usize>,
    pace: Pace,
    mix: Mix,
    end: Instant,
    buffer: Vec<u8>,
}

impl<'a> Sender<'a> {
    /// Makes the connections of thread `number` of `threads`.
    pub fn new(load: &'a Load<'a>, number: usize, threads: usize) -> Result<Sender<'a>> {
        let all = load.settings.connections;
        let own = all / threads + usize::from(number < all % threads);
        let is_kept = load.settings.keeps_connections;
        let connection = |at| Connection::new(load.server, at as u64, is_kept);
        let now = Instant::now();
        let mut sender = Sender {
            load,
            poller: Poller::new()?,
            connections: (0..own).map(connection).collect(),
            free: (0..own).collect(),
            backing_off: Vec::new(),
            pace: Pace::new(load.settings.rate, number, threads),
            mix: Mix::new(load.requests.reads_percent),
            end: now,
            buffer: vec![0; BUFFER_BYTES],
        };
        if is_kept {
            sender.open_all(now + load.settings.timeout)?;
        }
        Ok(sender)
    }

    /// Makes all connections before the clock starts.
    fn open_all(&mut self, until: Instant) -> Result<()> {
        let mut missing = 0;
        for connection in &mut self.connections {
            missing += usize::from(!connection.open(&self.poller)?);
        }
        let mut events = Vec::new();
        while missing > 0 {
            if Instant::now() > until || self.load.stop.load(Ordering::Relaxed) {
                let all = self.connections.len();
                bail!("only {} of {all} connections could be made", all - missing);
            }
            self.poller.wait_for_all(SWEEP, &mut events);
            for event in events.drain(..) {
                let connection = &mut self.connections[event.token as usize];
                if !connection.is_open() && connection.open(&self.poller)? {
                    missing -= 1;
                }
            }
        }
        Ok(())
    }

    /// Sends requests until the end of the measurement, and waits for the last responses.
    pub fn run(&mut self, begin: Instant, tally: &Mutex<Tally>) {
        // Otherwise the kernel may wake this thread 50 us too late. If it refuses, it does that.
        let _ = set_current_timer_slack(NonZeroU64::new(1));
        let cpu_before = thread_cpu_time();
        self.end = begin + self.load.settings.duration;
        self.pace.begin = begin;
        let mut events = Vec::new();
        let mut swept = begin;
        let mut checked = begin;
        let mut is_over = false;
        loop {
            let now = Instant::now();
            let is_stopped = self.load.stop.load(Ordering::Relaxed);
            if !is_over && (is_stopped || now >= self.end) {
                is_over = true;
                self.end = self.end.min(now);
                self.count_unsent(checked, &mut tally.lock());
            }
            let is_busy = self.free.len() + self.backing_off.len() < self.connections.len();
            if is_stopped || (is_over && !is_busy) {
                break;
            }
            {
                // One lock for many requests.
                let tally = &mut tally.lock();
                if now >= swept + SWEEP {
                    swept = now;
                    self.sweep(now, tally);
                }
                self.start_free(now, tally);
                checked = now;
            }
            self.poller.wait_for_all(self.pause(now), &mut events);
            let tally = &mut tally.lock();
            for event in events.drain(..) {
                self.proceed(event.token as usize, tally);
            }
        }
        tally.lock().own_cpu = thread_cpu_time().saturating_sub(cpu_before);
    }

    /// Counts the requests that were due when this thread last checked, but have found no
    /// free connection. Clients have waited for them too, at least until the end.
    fn count_unsent(&mut self, checked: Instant, tally: &mut Tally) {
        if self.pace.rate.is_none() {
            return;
        }
        while let Some(due) = self.pace.next(checked) {
            tally.unsent += 1;
            tally.kinds[self.mix.next()].times.add(nanoseconds(self.end - due));
        }
    }

    /// How long nothing is to be done unless the server responds.
    fn pause(&self, now: Instant) -> Duration {
        let due = self.pace.due().filter(|due| *due < self.end && !self.free.is_empty());
        due.map_or(SWEEP, |due| due.saturating_duration_since(now).min(SWEEP))
    }

    fn start_free(&mut self, now: Instant, tally: &mut Tally) {
        while let Some(at) = self.free.pop_front() {
            if !self.start_next(at, now, tally) {
                self.free.push_front(at);
                return;
            }
        }
    }

    /// Sends the next request on this connection, unless none is due.
    fn start_next(&mut self, at: usize, now: Instant, tally: &mut Tally) -> bool {
        let due = if now < self.end { self.pace.next(now) } else { None };
        let Some(due) = due else { return false };
        let kind = self.mix.next();
        let requests = &self.load.requests.kinds[kind];
        let request = &requests[self.mix.sent[kind] % requests.len()];
        let job = Job { request, kind, due, began: now };
        if let Some(outcome) = self.connections[at].start(job, &self.poller) {
            self.finish(at, &job, outcome, tally);
        }
        true
    }

    fn proceed(&mut self, at: usize, tally: &mut Tally) {
        let connection = &mut self.connections[at];
        let job = connection.job().copied();
        let outcome = connection.proceed(&self.poller, &mut self.buffer);
        if let (Some(job), Some(outcome)) = (job, outcome) {
            self.finish(at, &job, outcome, tally);
        }
    }

    /// Notes the end of a request, and sends the next one at once.
    fn finish(&mut self, at: usize, job: &Job, outcome: Outcome, tally: &mut Tally) {
        let now = Instant::now();
        let series = &mut tally.kinds[job.kind];
        let is_broken = outcome.is_err();
        let failure =
            outcome.map_or_else(|error| Some(error.to_string()), |response| response.failure());
        match failure {
            None => {
                series.times.add(nanoseconds(now - job.due));
                series.responses += u64::from(now <= self.end);
            }
            Some(text) => {
                series.errors += 1;
                tally.first_error.get_or_insert(text);
            }
        }
        if is_broken {
            self.backing_off.push(at);
        } else if !self.start_next(at, now, tally) {
            self.free.push_back(at);
        }
    }

    /// Gives up requests that wait too long, and uses connections again that have failed.
    fn sweep(&mut self, now: Instant, tally: &mut Tally) {
        self.free.extend(self.backing_off.drain(..));
        let timeout = self.load.settings.timeout;
        for at in 0..self.connections.len() {
            let job = self.connections[at].job().copied();
            if let Some(job) = job.filter(|job| now >= job.began + timeout) {
                let error = self.connections[at].fail(format_args!("no answer in {timeout:?}"));
                tally.kinds[job.kind].times.add(nanoseconds(now - job.due));
                self.finish(at, &job, Err(error), tally);
            }
        }
    }
}

/// When the requests of one thread are due.
struct Pace {
    /// Requests per second of all threads. `None`: one is always due.
    rate: Option<f64>,
    begin: Instant,
    /// The number of the next request among those of all threads.
    next: u64,
    threads: u64,
}

impl Pace {
    fn new(rate: Option<u32>, number: usize, threads: usize) -> Pace {
        let next = number as u64;
        let threads = threads as u64;
        Pace { rate: rate.map(f64::from), begin: Instant::now(), next, threads }
    }

    /// When the next request is due; `None` if there are no fixed times.
    fn due(&self) -> Option<Instant> {
        self.rate.map(|rate| self.begin + Duration::from_secs_f64(self.next as f64 / rate))
    }

    /// Takes the next request if it is due.
    fn next(&mut self, now: Instant) -> Option<Instant> {
        let due = self.due().unwrap_or(now);
        if due > now {
            return None;
        }
        self.next += self.threads;
        Some(due)
    }
}

/// Spreads reads and writes evenly.
struct Mix {
    reads_percent: u32,
    balance: u32,
    /// Requests of each kind so far.
    sent: [usize; 2],
}

impl Mix {
    fn new(reads_percent: u32) -> Mix {
        Mix { reads_percent, balance: 0, sent: [0; 2] }
    }

    /// The kind of the next request.
    fn next(&mut self) -> usize {
        self.balance += self.reads_percent;
        let kind = if self.balance >= 100 { READ } else { WRITE };
        self.balance %= 100;
        self.sent[kind] += 1;
        kind
    }
}

fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
