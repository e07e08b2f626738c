//! One transaction over the Hrana pipeline, with a request for each statement.

use super::Worker;
use crate::client::{Answer, Outcome};
use serde_json::{Value, json};

const PATH: &str = "/v2/pipeline?timeout=5s";

pub(super) struct Stream<'a> {
    pub(super) worker: &'a mut Worker,
    /// `None`: any node for each request, as behind a load balancer.
    node: Option<usize>,
    pub(super) last_node: usize,
    baton: Value,
    /// Whether writers wait for this transaction.
    has_turn: bool,
    /// The name of the column in its queries. A statement that keeps losing takes the write lock, so
    /// most transactions have statements that no other has.
    alias: String,
}

impl<'a> Stream<'a> {
    pub(super) fn new(worker: &'a mut Worker) -> Stream<'a> {
        let node = worker.session.chance(60).then(|| worker.session.any_node());
        let is_unique = worker.session.chance(70);
        let alias = format!("c{}", if is_unique { worker.session.rng.next_u64() } else { 0 });
        Stream { worker, node, alias, last_node: 0, baton: Value::Null, has_turn: false }
    }

    /// Most transactions take no turn, so that only validation keeps them apart.
    pub(super) fn begin(&mut self, writes: bool) -> Result<(), String> {
        self.has_turn = writes && self.worker.session.chance(40);
        let sql = match (writes, self.has_turn) {
            (false, _) => "BEGIN TRANSACTION READONLY",
            (true, false) => "BEGIN CONCURRENT",
            (true, true) if self.worker.session.chance(50) => "BEGIN DEFERRED",
            (true, true) => "BEGIN IMMEDIATE",
        };
        self.send("begin", &[execute(sql, &[])]).map(drop)
    }

    /// Runs a statement and returns its result.
    pub(super) fn run(&mut self, sql: &str, args: &[i64]) -> Result<Value, String> {
        let sql = sql.replace(" FROM ", &format!(" AS {} FROM ", self.alias));
        self.send("statement", &[execute(&sql, args)])
    }

    /// Whether the next statement would be sent as a part of this stream.
    pub(super) fn is_open(&self) -> bool {
        !self.baton.is_null()
    }

    /// Ends the transaction. If its `work` has succeeded, that is mostly a commit.
    pub(super) fn end(mut self, work: Result<(), String>) -> Outcome {
        let close = json!({"type": "close"});
        // A client that vanishes with the write lock stops all writers for 5 s.
        let vanishes = self.worker.session.rng.below(if self.has_turn { 300 } else { 100 }) == 0;
        if work.is_err() || vanishes || self.worker.session.chance(5) {
            if self.is_open() && !vanishes {
                // The outcome does not depend on the answer: no COMMIT was sent.
                let _ = self.send("rollback", &[execute("ROLLBACK", &[]), close]);
            }
            return Outcome::Fail(work.err().unwrap_or_else(|| "given up".into()));
        }
        self.post("commit", &[execute("COMMIT", &[]), close]).outcome
    }

    /// Sends a whole transaction as one batch, as drivers do. Returns the result of each statement.
    pub(super) fn batch(mut self, statements: &[(&str, Vec<i64>)]) -> (Outcome, Vec<Value>) {
        let ok = |step: usize| json!({"type": "ok", "step": step});
        let mut steps = vec![json!({"stmt": statement("BEGIN IMMEDIATE", &[])})];
        for (sql, args) in statements.iter().chain([&("COMMIT", Vec::new())]) {
            steps.push(json!({"condition": ok(steps.len() - 1), "stmt": statement(sql, args)}));
        }
        let failed = json!({"type": "not", "cond": ok(steps.len() - 1)});
        steps.push(json!({"condition": failed, "stmt": statement("ROLLBACK", &[])}));
        let batch = json!({"type": "batch", "batch": {"steps": steps}});
        let answer = self.post("batch", &[batch, json!({"type": "close"})]);
        let results = &answer.json["results"][0]["response"]["result"]["step_results"];
        (answer.outcome, (1..=statements.len()).map(|step| results[step].clone()).collect())
    }

    fn send(&mut self, kind: &'static str, requests: &[Value]) -> Result<Value, String> {
        let mut answer = self.post(kind, requests);
        match answer.outcome {
            Outcome::Ok => Ok(answer.json["results"][0]["response"]["result"].take()),
            Outcome::Fail(text) | Outcome::Unknown(text) => Err(text),
        }
    }

    fn post(&mut self, kind: &'static str, requests: &[Value]) -> Answer {
        let session = &mut self.worker.session;
        let node = self.node.unwrap_or_else(|| session.any_node());
        self.last_node = node;
        let body = json!({"baton": self.baton, "requests": requests}).to_string();
        let answer = session.post(kind, node, PATH, &body, None);
        // After an HTTP error the old baton stays, as in libSQL's Rust client.
        if let Some(baton) = answer.json.get("baton") {
            self.baton = baton.clone();
        }
        answer
    }
}

fn statement(sql: &str, args: &[i64]) -> Value {
    let integer = |value: &i64| json!({"type": "integer", "value": value.to_string()});
    json!({"sql": sql, "args": args.iter().map(integer).collect::<Vec<_>>()})
}

fn execute(sql: &str, args: &[i64]) -> Value {
    json!({"type": "execute", "stmt": statement(sql, args)})
}

/// The first value of a result, if it is a text or an integer.
pub(super) fn first_value(result: &Value) -> Option<&str> {
    result["rows"][0][0]["value"].as_str()
}
