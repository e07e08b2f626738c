//! The clients and their history.
//!
//! Each client has one thread. Clients know nothing about leaders or faults: they use any member.
//! The history has only what a client can know.

pub mod append;
pub mod bank;
pub(crate) mod edge;
pub(crate) mod lists;
pub mod probe;
pub mod register;
pub mod rows;
pub mod session;
mod stream;
mod teller;
pub(crate) mod tickets;

use crate::client::{Answer, Outcome, Session, Tally};
use crate::cluster::wait;
use crate::context::Context;
use crate::rng::Rng;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

/// The path and the parameters of every write.
pub const WRITE: &str = "/db/execute?raft_index&timeout=5s";

/// The tables of all workloads. There are no unique keys on what clients insert, so that a row that
/// is applied twice is visible.
pub const SCHEMA: [&str; 8] = [
    "CREATE TABLE rows (client INT, seq INT, how TEXT, filler TEXT)",
    "CREATE TABLE bank (id INTEGER PRIMARY KEY, balance INT)",
    "CREATE TABLE transfers (client INT, seq INT, source INT REFERENCES bank, \
     target INT REFERENCES bank DEFERRABLE INITIALLY DEFERRED, amount INT)",
    "CREATE TABLE register (id INTEGER PRIMARY KEY, v INT)",
    "CREATE TABLE appends (k INT, client INT, seq INT)",
    "CREATE INDEX appends_k ON appends(k)",
    "CREATE TABLE mine (client INTEGER PRIMARY KEY, v INT)",
    "CREATE TABLE probe (at INT)",
];

/// A row that must exist exactly once, at most once, or never.
#[derive(Clone, Debug)]
pub struct Once {
    pub client: u64,
    pub seq: u64,
    pub verdict: Outcome,
    pub keyed: bool,
    /// `last_insert_id` in the acknowledgement.
    pub rowid: Option<i64>,
    /// How many requests were sent for it.
    pub tries: u32,
    pub began_us: u64,
    pub ended_us: u64,
}

/// A read of the bank.
#[derive(Clone, Debug)]
pub struct BankRead {
    pub node: usize,
    pub level: &'static str,
    pub total: i64,
    pub accounts: i64,
    pub began_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RegisterCall {
    /// The value that was read; `None` if there was no row.
    Read(Option<i64>),
    Write(i64),
    /// The old value, the new value, and whether the row was changed (`None`: unknown).
    Swap(i64, i64, Option<bool>),
}

#[derive(Clone, Debug)]
pub struct RegisterOp {
    pub key: u64,
    pub call: RegisterCall,
    pub known: bool,
    pub node: usize,
    pub began_us: u64,
    pub ended_us: u64,
}

#[derive(Clone, Debug)]
pub struct AppendOp {
    pub key: u64,
    pub value: (u64, u64),
    pub verdict: Outcome,
    pub began_us: u64,
    pub ended_us: u64,
}

#[derive(Clone, Debug)]
pub struct ListRead {
    pub key: u64,
    pub level: &'static str,
    pub reader: u64,
    pub node: usize,
    /// How often the node had been wiped before the read.
    pub wipes: u32,
    pub list: Vec<(u64, u64)>,
    pub began_us: u64,
    pub ended_us: u64,
}

/// A client has read its own row through some node.
#[derive(Clone, Debug)]
pub struct OwnRead {
    pub client: u64,
    pub node: usize,
    /// `None` for a read that must only not go back.
    pub min_index: Option<u64>,
    pub wipes: u32,
    pub value: i64,
    /// The last acknowledged value when the read started.
    pub floor: i64,
    /// The last value that was sent.
    pub ceiling: i64,
    pub began_us: u64,
}

/// The history of all clients.
#[derive(Clone, Debug, Default)]
pub struct History {
    pub rows: Vec<Once>,
    pub transfers: Vec<Once>,
    pub bank_reads: Vec<BankRead>,
    pub registers: Vec<RegisterOp>,
    pub appends: Vec<AppendOp>,
    pub list_reads: Vec<ListRead>,
    pub own_reads: Vec<OwnRead>,
    pub(crate) transactions: Vec<lists::Transaction>,
    pub(crate) tickets: Vec<tickets::Ticket>,
    pub(crate) edge_reads: Vec<edge::EdgeRead>,
    /// When writes of all kinds were acknowledged, in microseconds.
    pub acks_us: Vec<u64>,
    /// When writes of the probers were acknowledged, in microseconds.
    pub probes_us: Vec<u64>,
    pub tallies: BTreeMap<String, Tally>,
}

impl History {
    /// For a run with interactive transactions.
    pub(crate) fn require_commits(&self, report: &mut crate::report::Report) {
        if self.tallies.get("commit").is_none_or(|tally| tally.ok == 0) {
            report.fail("no transaction was committed, so the run proves nothing");
        }
    }

    fn add(&mut self, other: History) {
        self.rows.extend(other.rows);
        self.transfers.extend(other.transfers);
        self.bank_reads.extend(other.bank_reads);
        self.registers.extend(other.registers);
        self.appends.extend(other.appends);
        self.list_reads.extend(other.list_reads);
        self.own_reads.extend(other.own_reads);
        self.transactions.extend(other.transactions);
        self.tickets.extend(other.tickets);
        self.edge_reads.extend(other.edge_reads);
        self.acks_us.extend(other.acks_us);
        self.probes_us.extend(other.probes_us);
        for (kind, tally) in other.tallies {
            self.tallies.entry(kind).or_default().add(&tally);
        }
    }
}

/// A running client of one workload.
pub struct Worker {
    pub number: u64,
    pub session: Session,
    pub history: History,
}

impl Worker {
    pub fn running(&self) -> bool {
        !self.session.context.stopping()
    }

    /// Calls `operation` with a counter until the run is over, and thinks after each call.
    fn repeat(&mut self, mut operation: impl FnMut(&mut Worker, u64)) {
        let mut count = 0;
        while self.running() {
            operation(self, count);
            self.session.think();
            count += 1;
        }
    }

    /// Sends a read. One that fails is not a part of the history.
    fn read(&mut self, kind: &'static str, node: usize, path: &str, body: &str) -> Option<Answer> {
        Some(self.session.post(kind, node, path, body, None)).filter(|it| it.outcome == Outcome::Ok)
    }

    /// Sends a write without a key through any node.
    fn write(&mut self, kind: &'static str, body: &str) -> Answer {
        let node = self.session.any_node();
        let answer = self.session.post(kind, node, WRITE, body, None);
        if answer.outcome == Outcome::Ok {
            self.acked(&answer);
        }
        answer
    }

    pub fn acked(&mut self, answer: &Answer) {
        self.session.context.acknowledged();
        self.history.acks_us.push(answer.ended_us);
    }

    /// Sends one write. With a key, repeats it through any node until it is acknowledged or the run
    /// is over.
    pub fn write_once(
        &mut self,
        kind: &'static str,
        seq: u64,
        path: &str,
        body: &str,
        keyed: bool,
    ) -> Once {
        let key =
            keyed.then(|| format!("{kind}-{}-{seq}-{:x}", self.number, self.session.context.seed));
        let began_us = self.session.context.now_us();
        let mut verdict: Option<Outcome> = None;
        let mut tries = 0;
        loop {
            let node = self.session.any_node();
            tries += 1;
            // Sometimes a client stops waiting and uses another node while the first request is
            // still running.
            let answer = match keyed && self.session.chance(3) {
                true => {
                    let limit = Duration::from_millis(self.session.rng.between(1, 30));
                    self.session.post_with_limit(kind, node, path, body, key.as_deref(), limit)
                }
                false => self.session.post(kind, node, path, body, key.as_deref()),
            };
            let done = answer.outcome == Outcome::Ok;
            // If the outcome was unknown once, only an acknowledgement makes it known.
            verdict = match verdict.take() {
                Some(open @ Outcome::Unknown(_)) if !done => Some(open),
                _ => Some(answer.outcome.clone()),
            };
            let ended_us = answer.ended_us;
            let rowid = answer.json["results"][0]["last_insert_id"].as_i64().filter(|_| done);
            if done {
                self.acked(&answer);
            }
            if done || !keyed || self.session.context.quitting() {
                let verdict = verdict.expect("at least one request was sent");
                return Once {
                    client: self.number,
                    seq,
                    verdict,
                    keyed,
                    rowid,
                    tries,
                    began_us,
                    ended_us,
                };
            }
        }
    }
}

/// All clients of a run.
pub struct Clients {
    context: Arc<Context>,
    threads: Vec<JoinHandle<History>>,
}

/// What one client does until the run is over.
pub type Work = fn(&mut Worker);

/// The eight kinds of clients, in turn.
const KINDS: [Work; 8] = [
    rows::keyed,
    rows::plain,
    register::run,
    rows::keyed,
    bank::run,
    append::run,
    session::run,
    rows::queued,
];

/// Interactive transactions, beside single requests that use the same tables.
const TRANSACTION_KINDS: [Work; 8] = [
    lists::run,
    teller::run,
    tickets::run,
    lists::run,
    bank::run,
    tickets::run,
    lists::run,
    teller::run,
];

impl Clients {
    /// Starts clients of all workloads, and a prober for each node.
    pub fn start(context: &Arc<Context>, clients: u64, rng: &mut Rng) -> Clients {
        Clients::start_kinds(context, clients, rng, &KINDS)
    }

    /// Starts clients with interactive transactions, and a prober for each node.
    pub(crate) fn start_transactions(
        context: &Arc<Context>,
        clients: u64,
        rng: &mut Rng,
    ) -> Clients {
        Clients::start_kinds(context, clients, rng, &TRANSACTION_KINDS)
    }

    fn start_kinds(context: &Arc<Context>, clients: u64, rng: &mut Rng, kinds: &[Work]) -> Clients {
        let mut crowd = Clients::start_only(context, clients, rng, kinds);
        (0..context.ports.len()).for_each(|node| crowd.add(node as u64, rng, probe::run));
        context.edges.iter().for_each(|node| crowd.add(*node as u64, rng, edge::run));
        if !context.edges.is_empty() {
            // The checks of edge replicas need these two, whatever the other clients do.
            crowd.add(clients, rng, append::run);
            crowd.add(clients + 1, rng, session::run);
        }
        crowd
    }

    /// Starts clients of these workloads in turn, and no others.
    pub fn start_only(
        context: &Arc<Context>,
        clients: u64,
        rng: &mut Rng,
        kinds: &[Work],
    ) -> Clients {
        let mut crowd = Clients { context: Arc::clone(context), threads: Vec::new() };
        (0..clients).zip(kinds.iter().cycle()).for_each(|(at, work)| crowd.add(at, rng, *work));
        crowd
    }

    fn add(&mut self, number: u64, rng: &mut Rng, work: Work) {
        let session = Session::new(&self.context, Rng::new(rng.next_u64()));
        let run = move || {
            let mut worker = Worker { number, session, history: History::default() };
            work(&mut worker);
            let tallies = std::mem::take(&mut worker.session.tallies);
            worker.history.tallies =
                tallies.into_iter().map(|(kind, tally)| (kind.to_owned(), tally)).collect();
            worker.history
        };
        let thread = std::thread::Builder::new().name(format!("client-{number}")).spawn(run);
        self.threads.push(thread.expect("a thread can be started"));
    }

    /// Stops the clients. Running writes with a key continue until they are acknowledged or the
    /// limit is reached.
    pub fn finish(self, limit: Duration) -> History {
        self.context.stop();
        wait(limit, || self.threads.iter().all(JoinHandle::is_finished).then_some(()));
        self.context.quit();
        let mut all = History::default();
        for thread in self.threads {
            all.add(thread.join().expect("a client does not panic"));
        }
        all.acks_us.sort_unstable();
        all.probes_us.sort_unstable();
        all
    }
}
