//! Reads that the leader runs for a follower: [`Delegation`] is the follower's side, and [`serve`]
//! the leader's. `machine::read` delegates a `weak` read while the follower applies a long write,
//! and the stronger levels too while the follower's replica differs or is being repaired.
//!
//! The call names the index that the read must see, so its result is right whoever leads by then.
//! If the leader cannot serve it, the read waits for the follower's own replica after all, and
//! fails if that differs.

use crate::activity::Kind;
use crate::coordinator::activity::CancelTarget;
use crate::coordinator::routing::leader::Route;
use crate::coordinator::{Coordinator, Error, RequestOptions};
use crossbeam_channel::RecvTimeoutError;
use ferrolite_base::auth::Callers;
use ferrolite_base::command::{
    Action, BatchResult, Code, Column, Command, Outcome, Repeat, Request, ResultSink, SessionState,
    SinkFull, Statement, StatementResult, StepResult, ValueRef,
};
use ferrolite_base::sys::held;
use ferrolite_base::sys::{cancel, clock, oneshot, random};
use ferrolite_sql::TEXT_READ_CANCELLED;
use ferrolite_sql::limits::ROW_COPIES;
use ferrolite_transport::net::AnswerSender;
use ferrolite_transport::net::call::{Call, CallAnswer, ReadCall, not_ready};
use raft::Index;
use std::time::Duration;

/// The leader declines larger results, because it must hold them in memory.
const RESULT_BYTES_MAX: usize = 8 << 20;
const APPLY_WAIT_MAX: Duration = Duration::from_secs(1);
/// How often a waiting read checks whether its client is still there.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs work on a thread that may run SQL. It never blocks.
pub(crate) type Workers = Box<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

impl Coordinator {
    pub(in crate::coordinator) fn may_delegate(&self) -> bool {
        self.parts.workers.get().is_some()
    }
}

/// A read of this node's client that the leader is to run.
pub(in crate::coordinator) struct Delegation<'a> {
    pub coordinator: &'a Coordinator,
    /// The log index that the read must see.
    pub index: Index,
    pub options: &'a RequestOptions,
}

impl Delegation<'_> {
    /// Runs a request on the leader. Blocks. `None`: the caller must fall back to its own replica.
    pub fn read(&self, request: &Request, sink: &mut dyn ResultSink) -> Option<Result<(), Error>> {
        let outcome = self.call(request.clone(), false)?;
        for result in &outcome.results {
            if result.emit(sink).is_err() {
                sink.error("result too large", true);
            }
        }
        Some(outcome.request_error.map_or(Ok(()), |text| Err(Error::Request(text))))
    }

    /// As [`Delegation::read`], for one statement of a session.
    pub fn step(&self, statement: &Statement) -> Option<StepResult> {
        let request = Request { statements: vec![statement.clone()], ..Request::default() };
        // A result that is too large for the leader may still be within this node's own limit.
        let fits = |step: &StepResult| !step.as_ref().is_err_and(|it| it.code == Code::TOO_LARGE);
        match self.call(request, true)?.results.pop()? {
            StatementResult::Batch(mut result) => result.steps.pop()?.filter(fits),
            _ => None,
        }
    }

    fn call(&self, request: Request, is_step: bool) -> Option<Outcome> {
        let Delegation { coordinator, index, options } = *self;
        let route = coordinator.route().ok().filter(|_| coordinator.may_delegate());
        let Some(Route::Leader(leader)) = route else { return None };
        let index = index.max(Index(options.min_index));
        // The read gets a random key for its cancellation on the leader. With the client's key, a
        // late cancellation could hit the client's retry.
        let key: Box<[u8]> = hex::encode(random::bytes::<16>().ok()?).into_bytes().into();
        let sql = request.statements.iter().map(|statement| &*statement.sql);
        let node = coordinator.replica.node().ok()?;
        let activity = node.shared().activity.begin(Kind::Read, options.client(), sql);
        let _watching = activity.watch();
        let timeout =
            coordinator.settings.read_deadline(options).saturating_duration_since(clock::now());
        // It travels in milliseconds, and the leader would take 0 for no limit.
        let timeout = timeout.max(Duration::from_millis(1));
        let request = Command::encode_unstamped(&Action::Request(request), None);
        let call = Call::Read(ReadCall { index, is_step, timeout, key: key.to_vec(), request });
        let call = call.in_name_of(options.callers.clone());
        let (on_response, rx) = oneshot::channel();
        leader.call_while_it_leads(call, timeout.saturating_add(options.timeout), on_response);
        loop {
            match rx.recv_timeout(POLL_INTERVAL) {
                Ok(Ok(CallAnswer::Stream(outcome))) => return Outcome::decode(&outcome).ok(),
                Err(RecvTimeoutError::Timeout) if cancel::is_work_unwanted() => {
                    coordinator.cancel_activity(
                        CancelTarget::OwnKey(key),
                        options.callers.clone(),
                        drop,
                    );
                    return Some(Outcome::error(TEXT_READ_CANCELLED, Repeat::First));
                }
                Err(RecvTimeoutError::Timeout) => {}
                _ => return None,
            }
        }
    }
}

/// Runs a read for another node.
pub(in crate::coordinator) fn serve(
    coordinator: &Coordinator,
    call: ReadCall,
    callers: Callers,
    reply: AnswerSender,
) {
    let declined = || not_ready("this node does not serve the read");
    let Some(workers) = coordinator.parts.workers.get() else { return reply.send(declined()) };
    let coordinator = coordinator.shared_self();
    workers(Box::new(move || {
        let mut collected = Collected::default();
        let outcome = run(&coordinator, call, callers, &mut collected);
        reply.send(outcome.map_or_else(declined, |it| CallAnswer::Stream(it.encode())));
    }));
}

/// `None`: this node declines, for example because it is behind or the result is too large.
fn run(
    coordinator: &Coordinator,
    call: ReadCall,
    callers: Callers,
    collected: &mut Collected,
) -> Option<Outcome> {
    // The index of a linearizable read is committed, but may not be applied yet.
    let (done, applied) = oneshot::channel();
    coordinator.replica.when_applied(call.index, APPLY_WAIT_MAX, done);
    applied.recv().ok()?.ok()?;
    coordinator.replica.readable_node().ok()?;
    let Action::Request(request) = Command::decode(&call.request).ok()?.action else {
        return None;
    };
    let db_timeout = call.timeout;
    let idempotency_key = Some(call.key.into());
    let options = RequestOptions { db_timeout, callers, idempotency_key, ..Default::default() };
    if call.is_step {
        let result = coordinator.read_step_here(
            request.statements.first()?,
            Some(RESULT_BYTES_MAX),
            &options,
        );
        collected.count(result.as_ref().map_or(0, |rows| rows.bytes())).ok()?;
        let result = BatchResult { steps: vec![Some(result)], state: SessionState::default() };
        collected.results.push(StatementResult::Batch(Box::new(result)));
    } else if let Err(error) = coordinator.read_here(&request, &options, collected) {
        return Some(Outcome::error(error.to_string(), Repeat::First));
    }
    let results = std::mem::take(&mut collected.results);
    (!collected.is_full).then(|| Outcome { results, ..Outcome::default() })
}

/// Collects results in memory. They are reserved first.
#[derive(Default)]
struct Collected {
    results: Vec<StatementResult>,
    bytes: usize,
    is_full: bool,
}

impl Collected {
    fn count(&mut self, bytes: usize) -> Result<(), SinkFull> {
        self.bytes += bytes;
        self.is_full = self.is_full
            || self.bytes > RESULT_BYTES_MAX
            || !held::reserve(ROW_COPIES * self.bytes);
        if self.is_full { Err(SinkFull) } else { Ok(()) }
    }
}

impl ResultSink for Collected {
    fn begin_rows(&mut self, columns: &[Column]) {
        let bytes = columns.iter().map(|it| size_of_val(it) + it.name.len() + it.decl_type.len());
        if self.count(bytes.sum()).is_ok() {
            self.results.begin_rows(columns);
        }
    }

    fn row(&mut self, values: &[ValueRef<'_>]) -> Result<(), SinkFull> {
        self.count(ValueRef::counted_bytes(values))?;
        self.results.row(values)
    }

    fn end_rows(&mut self, time: f64) {
        if !self.is_full {
            self.results.end_rows(time);
        }
    }

    fn write(&mut self, last_insert_id: i64, rows_affected: i64, time: f64) {
        ResultSink::write(&mut self.results, last_insert_id, rows_affected, time);
    }

    fn error(&mut self, text: &str, is_read: bool) {
        if self.count(text.len()).is_ok() {
            self.results.error(text, is_read);
        }
    }
}
