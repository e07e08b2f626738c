//! `POST /db/transactions`, `/db/transactions/ID`, `.../commit` and `.../rollback`: a transaction
//! over several requests, with the statements and results of `/db/request`.
//!
//! `Streams` calls `serve` on a worker. The ID is a *ticket* that names the *holder*: the node
//! whose registry keeps the session between requests. Other nodes forward there. A commit's
//! *verdict* (its outcome) is replicated, so any node can answer a retry.

use super::atomic::{self, Brackets, Plan, in_transaction};
use super::hrana::SqlStore;
use super::registry::{Lease, Refusal, Stream};
use super::relay::RelayError;
use super::ticket::{Kind, Ticket};
use super::{ReplyTo, StreamRequest, Streams, relay, when_done};
use crate::engine::Response;
use crate::explain;
use crate::params::{self, Flag};
use crate::{headers, reply, router, statements};
use ferrolite_base::command::request_id::{Lifetime, commit_key};
use ferrolite_base::command::{
    Code, Condition, SessionState, SqlError, Statement, StatementResult, Step, StepResult, StepRows,
};
use ferrolite_base::sys::random;
use ferrolite_base::text::script;
use ferrolite_replica::coordinator::{Answer, RequestOptions, Session, split_statements};
use ferrolite_sql::json::{self, EncodeOptions, ResponseTail, ResultEncoder, refusal};
use ferrolite_sql::language::tokens;
use ferrolite_sql::policy::pragma;
use ferrolite_sql::policy::settings::{PragmaSetting, PragmaSettings};
use ferrolite_sql::session::kind::{self, Control};
use ferrolite_transport::net::CallError;
use std::sync::Arc;
use std::time::Instant;

/// An error undoes its request, and leaves the transaction open.
const SAVEPOINT: Brackets = Brackets {
    open: "SAVEPOINT ferrolite_request",
    close: "RELEASE ferrolite_request",
    undo: &["ROLLBACK TO ferrolite_request", "RELEASE ferrolite_request"],
};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Begin,
    Work,
    Commit,
    Rollback,
}

/// One request of a transaction, while it is served.
struct Exchange {
    streams: Arc<Streams>,
    asked: StreamRequest,
    verb: Verb,
    ticket: Ticket,
    started: Instant,
    /// `None`: the statements are independent.
    plan: Option<Plan>,
    /// For each string of the request, whether it has no statement, and so no step.
    empty: Vec<bool>,
    writes: bool,
    /// The positions of COMMIT among the other statements.
    commits: Vec<usize>,
}

/// Converts an SQL script (`text/plain`) into a JSON list of statements.
pub(super) fn of_script(mut body: Vec<u8>) -> Result<Vec<u8>, Response> {
    if body.trim_ascii().is_empty() {
        return Ok(body);
    }
    script::normalize_line_ends(&mut body);
    let script =
        statements::plain_statement(body).map_err(|error| reply::text_error(400, error))?;
    // One statement too many is enough for the refusal.
    let list = Vec::from_iter(split_statements(&script.sql).take(statements::ITEMS_MAX + 1));
    // Our own encoder takes six bytes for each `<`, `>` and `&`.
    serde_json::to_vec(&list).map_err(|error| reply::text_error(500, error))
}

pub(super) fn serve(streams: &Arc<Streams>, asked: StreamRequest, reply_to: ReplyTo) {
    let (verb, ticket) = match target(streams, &asked) {
        Ok(target) => target,
        Err(response) => return reply_to.send(response),
    };
    let started = Instant::now();
    let mut exchange = Exchange {
        streams: Arc::clone(streams),
        asked,
        verb,
        ticket,
        started,
        plan: None,
        empty: Vec::new(),
        writes: false,
        commits: Vec::new(),
    };
    let steps = match exchange.steps() {
        Ok(steps) => steps,
        Err(response) => return reply_to.send(response),
    };
    if verb == Verb::Begin {
        let is_overridable = is_overridable(&exchange.asked.query);
        let session = streams.session(exchange.ticket.state).using_transaction_mode(is_overridable);
        return exchange.run(session, None, steps, reply_to);
    }
    if streams.is_elsewhere(ticket.holder, &reply_to) {
        return exchange.forward(steps, reply_to);
    }
    continue_here(exchange, steps, reply_to);
}

fn continue_here(exchange: Exchange, steps: Vec<Step>, reply_to: ReplyTo) {
    let Exchange { streams, ticket, verb, .. } = &exchange;
    match streams.registry.claim(ticket, &exchange.asked.caller) {
        Ok((stream, lease)) => exchange.run(stream.session, Some(lease), steps, reply_to),
        Err(Refusal::Gone) if *verb == Verb::Commit => exchange.inquire(steps, reply_to),
        Err(Refusal::Gone | Refusal::WrongPassword) => reply_to.send(not_open(streams)),
        Err(Refusal::Used) => {
            let text = "another request of this transaction is still running";
            reply_to.send(failure(423, "TRANSACTION_IN_USE", text));
        }
    }
}

/// Parses the path into the verb and the ticket. A new transaction gets a fresh ticket.
fn target(streams: &Streams, asked: &StreamRequest) -> Result<(Verb, Ticket), Response> {
    let rest = asked.path[router::TRANSACTIONS.len()..].trim_end_matches('/');
    if rest.is_empty() {
        let id = random::bytes().map_err(|error| reply::text_error(500, error))?;
        let kind = Kind::Transaction;
        let holder = streams.own;
        let state = initial_state(&asked.query)?;
        let began_after = streams.coordinator.replica.applied_index();
        let has_own_verdict = false;
        let ticket = Ticket {
            kind,
            holder,
            id,
            sequence: 0,
            state,
            is_query_only: false,
            began_after,
            has_own_verdict,
        };
        return Ok((Verb::Begin, ticket));
    }
    let rest = rest.strip_prefix('/').ok_or_else(explain::unknown_path)?;
    let (id, verb) = match rest.split_once('/') {
        None => (rest, Verb::Work),
        Some((id, "commit")) => (id, Verb::Commit),
        Some((id, "rollback")) => (id, Verb::Rollback),
        Some(_) => return Err(explain::unknown_path()),
    };
    let ticket =
        Ticket::decode(id, &asked.caller).filter(|ticket| ticket.kind == Kind::Transaction);
    let unknown = || failure(404, "TRANSACTION_UNKNOWN", "unknown transaction id");
    Ok((verb, ticket.ok_or_else(unknown)?))
}

impl Exchange {
    fn steps(&mut self) -> Result<Vec<Step>, Response> {
        let refusal = |error| explain::bad_list(bad_request(error), &self.asked.body);
        let mut statements = self.asked.statements().map_err(refusal)?;
        statements::prepare(&mut statements, self.asked.params.is_strict);
        let is_empty = |it: &Statement| it.parameters.is_empty() && !tokens::has_statement(&it.sql);
        self.empty = statements.iter().map(is_empty).collect();
        statements.retain(|it| !is_empty(it));
        let kinds = Vec::from_iter(statements.iter().map(|it| kind::Kind::of(&it.sql)));
        self.writes = kinds.iter().any(kind::Kind::writes);
        let is_commit = |at: &usize| kinds[*at] == kind::Kind::Control(Control::Commit);
        self.commits = (0..kinds.len()).filter(is_commit).collect();
        if self.verb == Verb::Begin {
            let state = &mut self.ticket.state;
            state.is_exact = self.asked.params.has(Flag::Exact);
            // After BEGIN it would do nothing, but the client has sent it first.
            if let Some((setting @ PragmaSetting::ForeignKeys, value)) =
                statements.first().and_then(|it| pragma::assignment(&it.sql))
            {
                state.pragmas = PragmaSettings::decode(state.pragmas).with(setting, value).encode();
            }
        }
        let first = match self.verb {
            Verb::Commit | Verb::Rollback if !statements.is_empty() => {
                let text = "commit and rollback take no statements: send them before";
                return Err(bad_request(text));
            }
            Verb::Begin => Some(begin(&self.asked.query)?),
            Verb::Work => None,
            Verb::Commit => Some("COMMIT"),
            Verb::Rollback => Some("ROLLBACK"),
        };
        let mut steps = Vec::from_iter(first.map(atomic::own).map(Step::new));
        if self.asked.params.is_atomic() {
            self.plan = Some(append_atomic(&mut steps, statements, &kinds));
        } else {
            append_independent(&mut steps, statements);
        }
        Ok(steps)
    }

    /// The request's options, always with an idempotency key, so that any commit can be retried.
    fn options(&self) -> RequestOptions {
        let mut options = self.asked.options();
        if options.idempotency_key.is_none() {
            options.key_lifetime = Lifetime::Short;
        }
        if self.ticket.has_own_verdict {
            let of_client = options.idempotency_key.unwrap_or_default();
            options.idempotency_key = Some(commit_key(&of_client, &self.ticket.id));
        }
        let key = || format!("transaction-{:032x}", u128::from_be_bytes(self.ticket.id));
        options.idempotency_key.get_or_insert_with(|| key().into_bytes().into());
        options
    }

    fn forward(self, steps: Vec<Step>, reply_to: ReplyTo) {
        let streams = Arc::clone(&self.streams);
        let request = relay::Request::of(&self.asked, self.ticket);
        relay::forward(&streams, request, reply_to, move |why, reply_to| match why {
            RelayError::Ended => continue_here(self, steps, reply_to),
            _ if self.verb == Verb::Commit => self.inquire(steps, reply_to),
            RelayError::Failed(CallError::NotSent(why)) => {
                let text = format!("the node of this transaction cannot be reached: {why}");
                reply_to.send(failure(503, Code::UNAVAILABLE.name(), &text));
            }
            RelayError::Failed(CallError::Unknown(why)) => {
                let text =
                    format!("the node of this transaction gave no answer: {why} (outcome unknown)");
                reply_to.send(failure(502, Code::OUTCOME_UNKNOWN.name(), &text));
            }
        });
    }

    /// Answers a COMMIT whose session is gone or unreachable, by looking up its outcome in the log.
    fn inquire(mut self, steps: Vec<Step>, reply_to: ReplyTo) {
        if self.ticket.has_own_verdict {
            // The first attempt may have had no key. Its verdict must not be taken for one that
            // lasts a day, or an expired one would read as "not committed".
            // The client's key is dropped in any case, because another request may have used it.
            self.asked.key = None;
            self.asked.lifetime = Lifetime::Short;
        }
        let session = self.streams.session(self.ticket.state).asking_since(self.ticket.began_after);
        self.run(session, None, steps, reply_to);
    }

    fn run(self, session: Session, lease: Option<Lease>, steps: Vec<Step>, reply_to: ReplyTo) {
        let progress = session.run(steps, self.options());
        when_done(progress, reply_to, move |session, result, reply_to| {
            let Answer::Steps { results, has_written } = result else {
                unreachable!("steps were run")
            };
            reply_to.send(self.finish(session, lease, results, has_written));
        });
    }

    fn finish(
        mut self,
        session: Session,
        lease: Option<Lease>,
        results: Vec<Option<StepResult>>,
        has_written: bool,
    ) -> Response {
        let mut results = results.into_iter();
        // The first result is that of BEGIN, COMMIT or ROLLBACK, and is reported only as an error.
        let control = if self.verb == Verb::Work { None } else { results.next().flatten() };
        if let Some(Err(error)) = control {
            return failure(status(&error), error.code.name(), &error.message);
        }
        let raft_index = session.raft_index().filter(|_| self.asked.params.has(Flag::RaftIndex));
        let is_open = !session.is_autocommit();
        let level = (self.verb == Verb::Begin).then(|| session.level());
        if is_open {
            // Not earlier, because the retry of a first request that commits has another ticket.
            self.ticket.has_own_verdict |= self.verb == Verb::Begin;
            let stream = Stream { session, texts: SqlStore::new(&self.streams.texts) };
            let held = self.streams.registry.hold(&self.ticket, &self.asked.caller, stream, lease);
            if let Err(full) = held {
                return failure(503, Code::LIMIT.name(), &full.text());
            }
        }
        let mut results = match &self.plan {
            Some(plan) => plan.results(results.collect()),
            None => results.collect(),
        };
        let has_committed = |at: &usize| matches!(results.get(*at), Some(Some(Ok(_))));
        if !is_open && !self.commits.iter().any(has_committed) {
            atomic::fail_undone(&mut results);
        }
        let mut results = results.into_iter();
        let result = |is_empty: &bool| match is_empty {
            true => Some(Ok(StepRows::default())),
            false => results.next().flatten(),
        };
        let results = self.empty.iter().map(result);
        let raft_index = raft_index.map_or(0, |index| index.0);
        let mut response = self.results_response(results, raft_index, is_open, has_written);
        response.headers.extend(level.map(|it| (headers::FEATURE_LEVEL, it.to_string())));
        response
    }

    fn results_response(
        &self,
        results: impl ExactSizeIterator<Item = Option<StepResult>>,
        raft_index: u64,
        is_open: bool,
        has_written: bool,
    ) -> Response {
        let params = &self.asked.params;
        let time = params.has(Flag::Timings).then(|| self.started.elapsed().as_secs_f64());
        let mut encoder = ResultEncoder::for_client(EncodeOptions {
            associative: params.has(Flag::Associative),
            is_strict: params.is_strict,
            // Only the request as a whole is timed.
            timings: time.is_some() && results.len() == 1,
            blob_array: params.has(Flag::BlobArray),
            exact: params.has(Flag::Exact),
            pretty: false,
            // An error would say that a write is undone. The session has limited the rows.
            bytes_max: if has_written || self.writes {
                usize::MAX
            } else {
                self.streams.result_bytes_max
            },
        });
        encoder.mark_refusals();
        if has_written {
            encoder.after_write();
        }
        for result in results {
            encoder.push(&statement_result(result, time.unwrap_or_default(), is_open));
        }
        let mut body =
            encoder.finish(&ResponseTail { time, raft_index, ..ResponseTail::default() });
        if is_open {
            body.pop();
            body.extend_from_slice(b",\"transaction\":");
            json::write_string(&mut body, self.ticket.encode(&self.asked.caller).as_bytes());
            body.push(b'}');
        }
        reply::json(if params.has(Flag::Pretty) { json::indent(&body) } else { body })
    }
}

// A statement can end the transaction. Those after it must not run on their own, so each of these
// two functions gives all steps the condition that it is open.

/// The statements end at an error, except for ROLLBACK. Those before the first one that controls
/// the transaction are undone then.
fn append_atomic(steps: &mut Vec<Step>, statements: Vec<Statement>, kinds: &[kind::Kind]) -> Plan {
    let count = kinds.iter().take_while(|it| !matches!(it, kind::Kind::Control(_))).count();
    let has_undo = kinds[..count].iter().rev().skip(1).any(kind::Kind::writes);
    let inside = if has_undo { 0..count } else { 0..0 };
    Plan::append(steps, statements, inside, &SAVEPOINT, |statement, before| {
        let is_rollback =
            || kind::Kind::of(&statement.sql) == kind::Kind::Control(Control::Rollback);
        Some(match before.filter(|_| !is_rollback()) {
            Some(before) => Condition::And(vec![Condition::Ok(before), in_transaction()]),
            None => in_transaction(),
        })
    })
}

/// The statements go on after an error, except for COMMIT.
fn append_independent(steps: &mut Vec<Step>, statements: Vec<Statement>) {
    let mut unchecked = 0;
    for statement in statements {
        let mut condition = in_transaction();
        if kind::Kind::of(&statement.sql) == kind::Kind::Control(Control::Commit) {
            let count = atomic::last(steps).map_or(0, |last| last + 1);
            condition =
                Condition::And((unchecked..count).map(Condition::Ok).chain([condition]).collect());
            unchecked = count;
        }
        steps.push(Step { condition: Some(condition), statement });
    }
}

/// Builds the session's settings and counters from the parameters `pragma=NAME:VALUE`.
fn initial_state(query: &str) -> Result<SessionState, Response> {
    let mut state = SessionState::native();
    for given in query.split('&').filter_map(|pair| pair.strip_prefix("pragma=")) {
        let text = params::decode_path(given).unwrap_or_default().to_ascii_lowercase();
        let pair = text.split_once(':');
        match pair.map(|(name, value)| (name, value.parse())) {
            Some(("last_insert_rowid", Ok(rowid))) => {
                state.last_insert_rowid = rowid;
                continue;
            }
            Some(("changes", Ok(changes @ 0..))) => {
                state.changes = changes;
                continue;
            }
            _ => {}
        }
        let known = pair.and_then(|(name, value)| Some((PragmaSetting::named(name)?, value)));
        let (setting, value) = known.ok_or_else(|| {
            bad_request(format!("pragma must be a setting such as foreign_keys:on, not {given}"))
        })?;
        let value = pragma::value(setting, value);
        match setting {
            PragmaSetting::DeferForeignKeys => state.defers_foreign_keys = value != 0,
            _ => {
                state.pragmas = PragmaSettings::decode(state.pragmas).with(setting, value).encode()
            }
        }
    }
    Ok(state)
}

fn mode(query: &str) -> Option<&str> {
    query.split('&').find_map(|pair| pair.strip_prefix("mode="))
}

/// Whether `-transaction-mode` may override the mode.
fn is_overridable(query: &str) -> bool {
    mode(query).is_none() || params::is_on(query, "overridable")
}

fn bad_request(why: impl ToString) -> Response {
    failure(400, "BAD_REQUEST", &why.to_string())
}

fn begin(query: &str) -> Result<&'static str, Response> {
    match mode(query) {
        Some("concurrent") => Ok("BEGIN CONCURRENT"),
        Some("deferred") => Ok("BEGIN DEFERRED"),
        None | Some("immediate") => Ok("BEGIN IMMEDIATE"),
        Some(other) => {
            Err(bad_request(format!("mode must be concurrent, deferred or immediate, not {other}")))
        }
    }
}

fn statement_result(result: Option<StepResult>, time: f64, is_open: bool) -> StatementResult {
    match result {
        Some(Ok(rows)) if rows.columns.is_empty() => StatementResult::Write {
            last_insert_id: rows.last_insert_rowid.unwrap_or(0),
            rows_affected: rows.rows_affected.unwrap_or(0).cast_signed(),
            time,
        },
        Some(Ok(mut rows)) => {
            rows.columns.iter_mut().for_each(|column| column.decl_type.make_ascii_lowercase());
            StatementResult::Rows { columns: rows.columns, rows: rows.rows, time }
        }
        Some(Err(error)) => StatementResult::Error { text: error.message, is_read: false },
        None => {
            let why = if is_open {
                "an earlier statement has failed"
            } else {
                "the transaction has ended"
            };
            StatementResult::Error { text: format!("not run: {why}"), is_read: false }
        }
    }
}

/// The status if BEGIN, COMMIT or ROLLBACK fails.
fn status(error: &SqlError) -> u16 {
    match error.code {
        Code::UNAUTHORIZED => 401,
        Code::FORGOTTEN => 410,
        Code::UNAVAILABLE | Code::OUTCOME_UNKNOWN | Code::LIMIT => 503,
        _ => 409,
    }
}

fn not_open(streams: &Streams) -> Response {
    let text = format!(
        "this transaction is not open: it has ended, was idle for {} s (-transaction-idle), or its node has restarted",
        streams.registry.silence_max.as_secs_f64()
    );
    failure(404, "TRANSACTION_UNKNOWN", &text)
}

fn failure(status: u16, code: &str, text: &str) -> Response {
    let mark = if refusal::is_own_at_end(text) { refusal::MEMBER } else { "" };
    let text = serde_json::Value::from(text);
    let body =
        format!(r#"{{"results":[{{"error":{text}{mark}}}],"error":{text},"code":"{code}"}}"#);
    reply::body(status, headers::JSON, body)
}
