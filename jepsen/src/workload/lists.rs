//! Transactions that read a few shared lists and append unique elements to them.

use super::stream::{Stream, first_value};
use super::{WRITE, Worker};
use crate::client::Outcome;
use serde_json::{Value, json};
use std::fmt;

pub(crate) const TABLE: &str = "CREATE TABLE lists (k INTEGER PRIMARY KEY, v TEXT)";
const READ: &str = "SELECT v FROM lists WHERE k = ?";
const APPEND: &str =
    "INSERT INTO lists(k, v) VALUES(?, ?) ON CONFLICT(k) DO UPDATE SET v = v || ' ' || excluded.v";

/// How many lists are in use at a time.
const KEYS: u64 = 8;
/// How often the oldest list is replaced, which keeps lists short.
const NEW_KEY_US: u64 = 250_000;
/// An element is the number of its client times this, plus a counter.
const ELEMENTS_PER_CLIENT: u64 = 10_000_000;

/// Each step starts with the key of its list.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Read(u64, Vec<u64>),
    Append(u64, u64),
    /// An append that was rolled back to a savepoint.
    Undone(u64, u64),
}

#[derive(Clone, Debug)]
pub(crate) struct Transaction {
    /// The appends that were sent and the reads that were answered.
    pub(crate) steps: Vec<Step>,
    pub(crate) outcome: Outcome,
    pub(crate) began_us: u64,
    pub(crate) ended_us: u64,
}

impl Transaction {
    /// Each (key, element) that a commit stores.
    pub(crate) fn appends(&self) -> impl Iterator<Item = (u64, u64)> {
        self.steps.iter().filter_map(|step| match step {
            Step::Append(key, element) => Some((*key, *element)),
            _ => None,
        })
    }
}

impl fmt::Display for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{:?} from {} to {} us:", self.outcome, self.began_us, self.ended_us)?;
        self.steps.iter().try_for_each(|step| match step {
            Step::Read(key, list) if list.len() > 3 => {
                write!(f, " Read({key}, {} and {:?})", list.len() - 3, &list[list.len() - 3..])
            }
            _ => write!(f, " {step:?}"),
        })
    }
}

/// The elements of a stored list. What is no number becomes an element that nobody has sent.
pub(crate) fn parse(text: &str) -> Vec<u64> {
    text.split_whitespace().map(|word| word.parse().unwrap_or(u64::MAX)).collect()
}

pub(super) fn run(worker: &mut Worker) {
    let mut elements = worker.number * ELEMENTS_PER_CLIENT..;
    worker.repeat(|worker, _| {
        let began_us = worker.session.context.now_us();
        let is_batch = worker.session.chance(15);
        let rng = &mut worker.session.rng;
        let count = rng.between(2, 5) as usize;
        let step = |element| {
            let key = began_us / NEW_KEY_US + rng.below(KEYS);
            match rng.below(20) {
                0 if !is_batch => Step::Undone(key, element),
                0..10 => Step::Append(key, element),
                _ => Step::Read(key, Vec::new()),
            }
        };
        let plan: Vec<Step> = elements.by_ref().take(count).map(step).collect();
        let (outcome, steps) = match plan[0] {
            Step::Append(key, element) if worker.session.chance(20) => {
                plainly(worker, key, element)
            }
            _ if is_batch => as_batch(Stream::new(worker), plan),
            _ => interactively(Stream::new(worker), plan),
        };
        let ended_us = worker.session.context.now_us();
        let transaction = Transaction { steps, outcome, began_us, ended_us };
        if transaction.outcome == Outcome::Ok && transaction.appends().next().is_some() {
            worker.history.acks_us.push(ended_us);
        }
        worker.history.transactions.push(transaction);
    });
}

fn statement(step: &Step) -> (&'static str, Vec<i64>) {
    match *step {
        Step::Read(key, _) => (READ, vec![key as i64]),
        Step::Append(key, element) | Step::Undone(key, element) => {
            (APPEND, vec![key as i64, element as i64])
        }
    }
}

/// A step as the history has it; `None` for a read without a result.
fn recorded(step: Step, result: Option<&Value>) -> Option<Step> {
    match step {
        Step::Read(key, _) => Some(Step::Read(key, parse(first_value(result?).unwrap_or("")))),
        write => Some(write),
    }
}

/// One append outside any transaction.
fn plainly(worker: &mut Worker, key: u64, element: u64) -> (Outcome, Vec<Step>) {
    let (node, body) = (worker.session.any_node(), json!([[APPEND, key, element]]).to_string());
    let answer = worker.session.post("plain append", node, WRITE, &body, None);
    (answer.outcome, vec![Step::Append(key, element)])
}

fn as_batch(stream: Stream, plan: Vec<Step>) -> (Outcome, Vec<Step>) {
    let (outcome, results) = stream.batch(&plan.iter().map(statement).collect::<Vec<_>>());
    let step =
        |(step, result): (Step, Value)| recorded(step, result.is_object().then_some(&result));
    (outcome, plan.into_iter().zip(results).filter_map(step).collect())
}

fn interactively(mut stream: Stream, plan: Vec<Step>) -> (Outcome, Vec<Step>) {
    let mut steps = Vec::new();
    let mut work = stream.begin(plan.iter().any(|step| !matches!(step, Step::Read(..))));
    if work.is_ok() {
        let mut plan = plan.into_iter();
        work = plan.try_for_each(|step| play(&mut stream, step, &mut steps));
        // A careless client goes on after an error. These appends must not run in autocommit.
        for step in plan.filter(|step| matches!(step, Step::Append(..))) {
            if stream.is_open() {
                let _ = play(&mut stream, step, &mut steps);
            }
        }
    }
    (stream.end(work), steps)
}

fn play(stream: &mut Stream, step: Step, steps: &mut Vec<Step>) -> Result<(), String> {
    let is_undone = matches!(step, Step::Undone(..));
    if is_undone {
        stream.run("SAVEPOINT attempt", &[])?;
    }
    let (sql, args) = statement(&step);
    let result = stream.run(sql, &args);
    steps.extend(recorded(step, result.as_ref().ok()));
    result?;
    if is_undone {
        stream.run("ROLLBACK TO attempt", &[])?;
    }
    Ok(())
}
