//! Hrana (libSQL's protocol) over HTTP: `/v2/pipeline`, `/v3/pipeline`, `/v3/cursor`,
//! `/v1/execute`, `/v1/batch` and `POST /`. `Streams` calls `serve` on a worker.
//!
//! A *pipeline* is a list of requests that run in order on one *stream*, an SQL session. Each
//! response has a single-use *baton* that continues the stream. A stream with a transaction or
//! stored SQL is *held* by one node. Otherwise it is *free*: the baton has all its state.
//! `recovery` handles stale batons, and `cursor` sends large results.

mod cursor;
mod recovery;

use super::decode::{self, Request, Sql, SqlRequest};
use super::encode::{Encoder, JSON, write_optional};
use super::statements::plan;
use super::{HranaError, Shape, SqlStore, Task, ValueForm, first_state};
use crate::engine::Response;
use crate::streams::atomic::Plan;
use crate::streams::registry::{Lease, Refusal, Stream};
use crate::streams::ticket::{Kind, Ticket};
use crate::streams::{ReplyTo, StreamRequest, Streams, relay, when_done};
use crate::{headers, reply};
pub(in crate::streams) use cursor::Cursor;
use ferrolite_base::auth::Credentials;
use ferrolite_base::command::request_id::commit_key;
use ferrolite_base::command::{Code, StepRows};
use ferrolite_base::sys::{budget, held, random};
use ferrolite_replica::coordinator::{Answer, Progress, RequestOptions, Session};
use ferrolite_sql::language::split;
use ferrolite_sql::language::tokens::mentions;
use ferrolite_sql::session::kind;
use ferrolite_transport::net::CallError;
use std::sync::Arc;
use std::time::Duration;

const TEXT: &str = "text/plain";

/// What the path asks for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Pipeline,
    Cursor,
    /// Version 1: one request on a stream of its own.
    Single(Shape),
}

impl Form {
    /// The response around the results.
    fn envelope(self, baton: Option<&str>, is_plain: bool, mut results: Vec<u8>) -> Response {
        let mut body = Vec::with_capacity(160);
        let (content_type, before, after) = match self {
            Form::Single(Shape::Statements) => (JSON, "", ""),
            Form::Single(_) => (JSON, "{\"result\":", "}"),
            Form::Pipeline => (JSON, ",\"base_url\":null,\"results\":[", "]}"),
            Form::Cursor => (TEXT, ",\"base_url\":null}\n", ""),
        };
        if !matches!(self, Form::Single(_)) {
            body.extend_from_slice(b"{\"baton\":");
            write_optional(&mut body, baton);
        }
        let format = if is_plain { ",\"plain_values\":true" } else { "" };
        body.extend_from_slice(format.as_bytes());
        body.extend_from_slice(before.as_bytes());
        // In place, because the results may be large.
        let length = results.len();
        results.resize(body.len() + length, 0);
        results.copy_within(..length, body.len());
        results[..body.len()].copy_from_slice(&body);
        results.extend_from_slice(after.as_bytes());
        reply::body(200, content_type, results)
    }
}

/// A request whose stored SQL is resolved.
pub(super) enum Action {
    Task(Task),
    /// Reports success for this many steps, which roll back a transaction that is already gone.
    ConfirmRollback(Shape, usize),
    GetAutocommit,
    Close,
    /// A request that `actions` has already carried out, with the type of its response.
    Settled(Result<&'static str, HranaError>),
}

/// An HTTP request while its actions run.
struct Pipeline {
    streams: Arc<Streams>,
    form: Form,
    values: ValueForm,
    caller: Credentials,
    options: RequestOptions,
    /// The baton that came with the request.
    ticket: Option<Ticket>,
    lease: Option<Lease>,
    texts: SqlStore,
    actions: std::vec::IntoIter<Action>,
    /// The number of tasks that have begun.
    tasks: usize,
    /// The results so far, with commas between them.
    results: Vec<u8>,
    /// The error of a request of version 1.
    fault: Option<HranaError>,
    /// The results of a cursor, if they are too large for `results`.
    cursor: Option<Cursor>,
    /// The request is an atomic one to `POST /`.
    plan: Option<Plan>,
}

fn read<'a>(path: &str, body: &'a [u8]) -> decode::Read<(Form, decode::Body<'a>)> {
    let (form, single) = match path {
        "/" => (Form::Single(Shape::Statements), Some(Shape::Statements)),
        "/v1/execute" => (Form::Single(Shape::Execute), Some(Shape::Execute)),
        "/v1/batch" => (Form::Single(Shape::Batch), Some(Shape::Batch)),
        "/v3/cursor" => (Form::Cursor, Some(Shape::Cursor)),
        _ => (Form::Pipeline, None),
    };
    let text = std::str::from_utf8(body).map_err(|_| decode::Unreadable::Json)?;
    Ok((form, decode::body(text, single)?))
}

/// Whether the body may contain a write. Stored SQL and unreadable bodies count as writes.
pub(crate) fn may_write(path: &str, body: &[u8]) -> bool {
    let writes = |sql: &str| split::each(sql).any(|sql| kind::Kind::of(sql).writes());
    let is_write = |request: &Request| match request {
        Request::SqlRequest(SqlRequest::Run(_, batch)) => {
            !batch.stored.is_empty() || batch.steps.iter().any(|it| writes(&it.statement.sql))
        }
        Request::SqlRequest(SqlRequest::Sequence(Sql::Text(sql))) => writes(sql),
        Request::SqlRequest(SqlRequest::Sequence(Sql::Stored(_))) => true,
        _ => false,
    };
    read(path, body).map_or(!body.is_empty(), |(_, body)| body.requests.iter().any(is_write))
}

pub(in crate::streams) fn serve(streams: &Arc<Streams>, asked: StreamRequest, reply_to: ReplyTo) {
    let (form, decode::Body { baton, mut requests, values }) = match read(&asked.path, &asked.body)
    {
        Ok(body) => body,
        Err(error) => {
            return reply_to.send(HranaError::protocol(error.to_string()).response(400));
        }
    };
    let plan = match &mut requests[..] {
        [Request::SqlRequest(SqlRequest::Run(Shape::Statements, batch))] => {
            match plan(&mut batch.steps, asked.params.is_atomic()) {
                Ok(plan) => plan,
                Err(fault) => return reply_to.send(fault.response(400)),
            }
        }
        _ => None,
    };
    let ticket = match baton.map(|baton| Ticket::decode(&baton, &asked.caller)) {
        None => None,
        Some(Some(ticket)) if ticket.kind != Kind::Transaction => Some(ticket),
        Some(_) => return reply_to.send(refused(Refusal::WrongPassword)),
    };
    let elsewhere = ticket
        .filter(|ticket| {
            ticket.kind == Kind::Held && streams.is_elsewhere(ticket.holder, &reply_to)
        })
        .map(|ticket| relay::Request::of(&asked, ticket));
    // The pipeline is boxed, because each step passes it on by value.
    let pipeline = Box::new(Pipeline {
        streams: Arc::clone(streams),
        form,
        values,
        options: asked.options(),
        caller: asked.caller,
        ticket,
        lease: None,
        texts: SqlStore::new(&streams.texts),
        actions: Vec::new().into_iter(),
        tasks: 0,
        results: Vec::with_capacity(512),
        fault: None,
        cursor: None,
        plan,
    });
    drop(asked.body);
    let Some(request) = elsewhere else { return pipeline.open(requests, reply_to) };
    relay::forward(streams, request, reply_to, move |why, reply_to| match why {
        relay::RelayError::Ended => pipeline.open(requests, reply_to),
        _ if pipeline.may_repeat_commit(&requests) => pipeline.inquire(requests, reply_to),
        relay::RelayError::Failed(CallError::NotSent(why)) => {
            let text = format!("The stream has expired: its node cannot be reached ({why})");
            pipeline.continue_lost(requests, text, reply_to);
        }
        relay::RelayError::Failed(CallError::Unknown(why)) => {
            let text = format!("the node of this stream gave no answer: {why} (outcome unknown)");
            reply_to.send(HranaError::new(Code::OUTCOME_UNKNOWN.name(), text).response(502));
        }
    });
}

/// Turns requests into actions. Stored SQL is resolved up front, as it depends on no result.
///
/// # Errors
/// The client has violated the protocol.
pub(super) fn actions(
    requests: Vec<Request>,
    texts: &mut SqlStore,
) -> Result<Vec<Action>, HranaError> {
    let mut expanded = 0;
    let action = |request| {
        Ok(match request {
            Request::SqlRequest(order) => Action::Task(texts.resolve(order, &mut expanded)?),
            Request::StoreSql(id, sql) => {
                let is_in_use = texts.has(id);
                match texts.store(id, sql) {
                    // The statements that follow would get the wrong text.
                    Err(fault) if is_in_use => return Err(fault),
                    stored => Action::Settled(stored.map(|()| "store_sql")),
                }
            }
            Request::CloseSql(id) => {
                texts.close(id);
                Action::Settled(Ok("close_sql"))
            }
            Request::GetAutocommit => Action::GetAutocommit,
            Request::Close => Action::Close,
            _ => return Err(HranaError::protocol("this type of request needs a WebSocket")),
        })
    };
    requests.into_iter().map(action).collect()
}

impl Pipeline {
    /// Finds the stream on this node, and runs the requests.
    fn open(mut self: Box<Self>, requests: Vec<Request>, reply_to: ReplyTo) {
        let registry = &self.streams.registry;
        let session = match self.ticket {
            None => Ok(self.streams.session(first_state())),
            Some(ticket) if ticket.kind == Kind::Free => {
                registry.spend(&ticket).map(|()| self.resumed(&ticket))
            }
            Some(ticket) => registry.claim(&ticket, &self.caller).map(|(stream, lease)| {
                self.texts = stream.texts;
                self.lease = Some(lease);
                stream.session
            }),
        };
        match session {
            Ok(session) => match actions(requests, &mut self.texts) {
                Ok(actions) => self.start(session, actions, reply_to),
                Err(fault) if held::was_refused() => reply_to.send(fault.response(503)),
                Err(fault) => reply_to.send(fault.response(400)),
            },
            Err(Refusal::Gone | Refusal::Used) if self.may_repeat_commit(&requests) => {
                self.inquire(requests, reply_to);
            }
            Err(Refusal::Gone) => {
                let text = "The stream has expired due to inactivity, or its node has restarted";
                self.continue_lost(requests, text.to_owned(), reply_to);
            }
            Err(Refusal::Used) => self.continue_used(requests, reply_to),
            Err(refusal) => reply_to.send(refused(refusal)),
        }
    }

    /// A new session with the settings that the baton carries.
    fn resumed(&self, ticket: &Ticket) -> Session {
        self.streams.session(ticket.state).with_query_only(ticket.is_query_only)
    }

    fn start(mut self: Box<Self>, mut session: Session, actions: Vec<Action>, reply_to: ReplyTo) {
        session.keep_alive();
        session.take_any_text(self.values.has_text_bytes);
        if let Some(ticket) = self.ticket.filter(|ticket| ticket.has_own_verdict)
            && let Some(key) = &mut self.options.idempotency_key
            && recovery::only_commits(&actions)
        {
            // The outcome is stored under the baton's name, so that a retry finds it on any node.
            *key = commit_key(key, &ticket.commit_name());
        }
        if self.form == Form::Cursor {
            session.spool_rows();
        }
        self.actions = actions.into_iter();
        self.advance(Some(session), reply_to);
    }

    /// Runs actions until one has to wait. Without a session, the stream is closed.
    fn advance(mut self: Box<Self>, mut stream: Option<Session>, reply_to: ReplyTo) {
        while let Some(action) = self.actions.next() {
            let Some(session) = stream.take() else {
                self.record(|_| Err(HranaError::protocol("the stream is closed")));
                continue;
            };
            let bytes_max = self.streams.result_bytes_max;
            match action {
                // The results of a batch that writes are never cut, so none starts past the size
                // limit.
                Action::Task(Task::Run(Shape::Batch, _)) if self.results.len() > bytes_max => {
                    let text = format!(
                        "the batch has not run: the answer is already larger than {bytes_max} bytes \
                         (-db-max-result-size)"
                    );
                    self.record(|_| Err(HranaError::new(Code::TOO_LARGE.name(), text)));
                }
                // Nor are the rows of a write, so they would pile up without a bound.
                Action::Task(Task::Run(_, steps))
                    if self.results.len() > bytes_max.max(budget::get().large_bytes / 2)
                        && steps.iter().any(|it| mentions(&it.statement.sql, "returning")) =>
                {
                    let text = "the statement has not run: the answer has no memory for further \
                                rows (-memory-budget)";
                    self.record(|_| Err(HranaError::new(Code::TOO_LARGE.name(), text)));
                }
                Action::Task(task) => {
                    match task.start(session, self.next_options()) {
                        (shape, Progress::Done(mut session, result)) => {
                            self.record_run(shape, result, &mut session);
                            stream = Some(session);
                        }
                        (shape, waits) => {
                            return when_done(
                                waits,
                                reply_to,
                                move |mut session, result, reply_to| {
                                    self.record_run(shape, result, &mut session);
                                    self.advance(Some(session), reply_to);
                                },
                            );
                        }
                    }
                    continue;
                }
                Action::Close => {
                    self.record_plain(Ok("close"));
                    continue;
                }
                Action::ConfirmRollback(shape, count) => {
                    let results = vec![Some(Ok(StepRows::default())); count];
                    let result = Answer::Steps { results, has_written: false };
                    self.record_result(shape, result, &vec![Duration::ZERO; count]);
                }
                Action::GetAutocommit => self.record(|encoder| {
                    encoder.autocommit(session.is_autocommit());
                    Ok(())
                }),
                Action::Settled(settled) => self.record_plain(settled),
            }
            stream = Some(session);
        }
        let Some(cursor) = self.cursor.take() else { return reply_to.send(self.finish(stream)) };
        let streams = Arc::clone(&self.streams);
        match self.finish(stream) {
            head if head.status == 200 => cursor.send_behind(head, &streams, reply_to),
            refusal => reply_to.send(refusal),
        }
    }

    /// The options of the next task. Each gets an idempotency key of its own, or the second would
    /// be taken for a retry of the first.
    fn next_options(&mut self) -> RequestOptions {
        self.tasks += 1;
        match self.tasks {
            1 => self.options.clone(),
            number => self.options.of_part("request", number),
        }
    }

    fn record_plain(&mut self, kind: Result<&str, HranaError>) {
        self.record(|encoder| kind.map(|kind| encoder.plain(kind)));
    }

    fn record_run(&mut self, shape: Shape, mut result: Answer, session: &mut Session) {
        let mut durations = session.take_durations();
        if let (Some(plan), Answer::Steps { results, .. }) = (&self.plan, &mut result) {
            plan.remove_own(&mut durations);
            *results = plan.results(std::mem::take(results));
        }
        match (session.take_spool(), result) {
            (Some(spool), Answer::Steps { results, has_written }) => {
                self.cursor =
                    Some(Cursor::new(results, durations, spool, self.values, has_written));
            }
            (_, result) => self.record_result(shape, result, &durations),
        }
    }

    fn record_result(&mut self, shape: Shape, result: Answer, durations: &[Duration]) {
        if self.form == Form::Pipeline {
            return self.record(|encoder| encoder.response(shape, result, durations));
        }
        self.fault = self.encoder().result(shape, result, durations).err();
    }

    fn encoder(&mut self) -> Encoder<'_> {
        let bytes_max = self.streams.result_bytes_max;
        Encoder { out: &mut self.results, bytes_max, values: self.values, has_written: false }
    }

    /// Adds one result of a pipeline.
    fn record(&mut self, write: impl FnOnce(&mut Encoder<'_>) -> Result<(), HranaError>) {
        let mut encoder = self.encoder();
        encoder.put(if encoder.out.is_empty() { "" } else { "," });
        let start = encoder.out.len();
        encoder.put("{\"type\":\"ok\",\"response\":");
        if let Err(fault) = write(&mut encoder) {
            encoder.out.truncate(start);
            encoder.put("{\"type\":\"error\",\"error\":");
            fault.write(encoder.out);
        }
        encoder.put("}");
    }

    fn finish(mut self, stream: Option<Session>) -> Response {
        if let Some(fault) = &self.fault {
            // Clients send a request again after 503, so it must not have had any effect.
            let is = |code: &Code| code.name() == fault.code;
            return fault.response(if is(&Code::OUTCOME_UNKNOWN) {
                502
            } else if [Code::BUSY, Code::UNAVAILABLE, Code::LIMIT].iter().any(is) {
                503
            } else {
                400
            });
        }
        let (form, is_plain) = (self.form, self.values.is_plain);
        let results = std::mem::take(&mut self.results);
        let stream = stream.filter(|_| !matches!(form, Form::Single(_)));
        let member = self.streams.coordinator.replica.member();
        let role = member.map(|node| if node.is_leader() { "leader" } else { "follower" });
        let mut response = match stream.map(|session| self.keep(session)).transpose() {
            Ok(baton) => form.envelope(baton.as_deref(), is_plain, results),
            Err(fault) => fault.response(502),
        };
        response.headers.extend(role.map(|role| (headers::ROLE, role.to_owned())));
        response
    }

    /// Holds the stream if it has a transaction or stored SQL, and returns the next baton.
    fn keep(self, session: Session) -> Result<String, HranaError> {
        // The requests have run, and some may have written.
        let failed = |why: &str| {
            let text = format!("{why}: the stream is closed and rolled back (outcome unknown)");
            HranaError::new(Code::OUTCOME_UNKNOWN.name(), text)
        };
        let is_free = session.is_autocommit() && self.texts.is_empty();
        // After a lost response, another node may go on with a free baton. So a stream that is
        // held from now on needs an id of its own.
        let last = self.ticket.filter(|last| is_free || last.kind == Kind::Held);
        let next = last.and_then(|last| Some((last.id, last.sequence.checked_add(1)?)));
        let (id, sequence, lease) = match next {
            Some((id, sequence)) => (id, sequence, self.lease),
            None => (random::bytes().map_err(|error| failed(&error.to_string()))?, 0, None),
        };
        let kind = if is_free { Kind::Free } else { Kind::Held };
        let holder = self.streams.own;
        let (state, is_query_only) = (session.state(), session.is_query_only());
        let has_own_verdict = !session.is_autocommit();
        let applied = has_own_verdict.then(|| self.streams.coordinator.replica.applied_index());
        let began_after = applied.unwrap_or_default();
        let ticket = Ticket {
            kind,
            holder,
            id,
            sequence,
            state,
            is_query_only,
            began_after,
            has_own_verdict,
        };
        if !is_free {
            let stream = Stream { session, texts: self.texts };
            let held = self.streams.registry.hold(&ticket, &self.caller, stream, lease);
            held.map_err(|full| failed(&full.text()))?;
        }
        Ok(ticket.encode(&self.caller))
    }
}

fn refused(refusal: Refusal) -> Response {
    let text = match refusal {
        Refusal::Used => "Received a baton that has already been used",
        Refusal::WrongPassword | Refusal::Gone => "Received an invalid baton",
    };
    reply::body(400, TEXT, text)
}
