//! The queue thread: collects requests into batches and writes one batch at a time. `shortage`
//! takes over when the disks have no room.

mod shortage;

use super::admission::Admission;
use super::{Company, QueueHandle, QueueOptions, Queued, Receipt};
use crate::coordinator::write::strict::make_strict;
use crate::coordinator::{Coordinator, Error, RequestOptions, Written};
use crossbeam_channel::{Receiver, Sender, bounded, never, select};
use ferrolite_base::auth::{Callers, Operation};
use ferrolite_base::command::outcome::is_foreign_key_failure;
use ferrolite_base::command::{Request, StatementResult, strict};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_base::telemetry::logging::Rarely;
use ferrolite_base::telemetry::vars;
use ferrolite_sql::language::tokens::mentions;
use ferrolite_sql::{NoSpace, announce_delete};
use shortage::Hold;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// Between two attempts to write a batch.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long one attempt to write a batch may take. An attempt has one request id, and a batch that
/// may have reached a log can only be sent again under that id. At the end of the attempt it is
/// lost. So an attempt must last longer than any outage.
const WRITE_TIME_MAX: Duration = Duration::from_secs(3600);

/// How often the thread looks for a stop while a batch is under way.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(200);

pub enum QueueInput {
    Push(Queued),
    /// Check whether the batch is due.
    Wake,
    Stop,
}

/// What the thread does with the current batch.
enum Stage {
    /// Requests are collected. The batch is written when it is full, or at the deadline.
    Collect { deadline: Option<Instant> },
    /// The batch is being written. The response will come.
    Writing,
    /// The batch is tried again at this time.
    Retry { at: Instant },
}

pub struct QueueThread {
    coordinator: Arc<Coordinator>,
    options: QueueOptions,
    inbox: Receiver<QueueInput>,
    /// It is notified when the inbox has capacity again.
    pub(super) admission: Weak<Admission>,
    written: Arc<AtomicU64>,
    response_tx: Sender<Result<Written, Error>>,
    response_rx: Receiver<Result<Written, Error>>,
    batch: Vec<Queued>,
    /// The number of requests at the front of the batch that are being written.
    under_way: usize,
    /// How many different callers may be written together. One, after the leader has refused a
    /// caller of this batch.
    callers_max: usize,
    /// How many requests may be written together. One, after the COMMIT of this batch has failed.
    requests_max: usize,
    stage: Stage,
    /// Whether the batch holds the last requests.
    is_last_batch: bool,
    failures_logged: Rarely,
    hold: Option<Hold>,
    held_logged: Rarely,
    /// A stop sets this deadline. It bypasses the inbox, which is not read while a batch is stuck.
    pub(super) stop_by: Arc<OnceLock<Instant>>,
}

impl QueueThread {
    pub fn new(
        coordinator: Arc<Coordinator>,
        options: QueueOptions,
        inbox: Receiver<QueueInput>,
        written: Arc<AtomicU64>,
    ) -> Self {
        let (response_tx, response_rx) = bounded(1);
        QueueThread {
            coordinator,
            options,
            inbox,
            admission: Weak::new(),
            written,
            response_tx,
            response_rx,
            batch: Vec::new(),
            under_way: 0,
            callers_max: Callers::MAX,
            requests_max: usize::MAX,
            stage: Stage::Collect { deadline: None },
            is_last_batch: false,
            failures_logged: Rarely::default(),
            hold: None,
            held_logged: Rarely::default(),
            stop_by: Arc::default(),
        }
    }

    pub fn run(mut self) {
        let shut = never();
        loop {
            if self.is_last_batch && self.batch.is_empty() || self.is_overdue() {
                return self.close();
            }
            // While a batch is written, the inbox fills up; then callers wait.
            let collecting = (matches!(self.stage, Stage::Collect { .. }) || self.seeks_deletes())
                && !self.is_last_batch;
            let inbox = if collecting { self.inbox.clone() } else { shut.clone() };
            let wait = self.next_wake().map(|at| at.saturating_duration_since(Instant::now()));
            select! {
                recv(inbox) -> input => match input {
                    Ok(QueueInput::Push(queued)) => self.collect(queued),
                    Ok(QueueInput::Wake) => {}
                    Ok(QueueInput::Stop) | Err(_) => self.begin_stop(),
                },
                recv(self.response_rx) -> response => {
                    self.settle(response.expect("this thread holds the sender"));
                }
                default(wait.unwrap_or(Duration::from_secs(3600))) => {}
            }
            if !self.is_last_batch
                && let Some(admission) = self.admission.upgrade()
            {
                admission.inbox_max.store(self.inbox_max(), Ordering::Relaxed);
                admission.admit();
            }
            self.shorten_pause();
            self.flush_if_due();
            self.hurry_at_stop();
        }
    }

    fn collects(&self) -> bool {
        self.admission.upgrade().is_some_and(|it| it.collects.load(Ordering::Acquire))
            && !self.coordinator.restart.stopping.is_frozen()
    }

    /// Whether a stop gives up the batch. One that a leader has may only be slow.
    fn is_overdue(&self) -> bool {
        self.stop_by.get().is_some_and(|by| Instant::now() >= *by)
            && match self.stage {
                Stage::Collect { .. } => false,
                Stage::Writing => self.coordinator.leader().is_none(),
                Stage::Retry { .. } => true,
            }
    }

    fn hurry_at_stop(&self) {
        let (Stage::Writing, Some(first)) = (&self.stage, self.batch.first()) else { return };
        let stopping = &self.coordinator.restart.stopping;
        let takes_lock_at = *stopping.queue_takes_lock_at.lock();
        if takes_lock_at.is_some_and(|at| Instant::now() >= at) || stopping.is_frozen() {
            self.coordinator.release_writes(&first.caller.clone().into());
        }
    }

    fn collect(&mut self, queued: Queued) {
        debug_assert!(
            self.batch.last().is_none_or(|last| last.sequence < queued.sequence),
            "requests keep the order of their numbers"
        );
        if self.hold.is_some() {
            return self.collect_behind_refusal(queued);
        }
        debug_assert_eq!(self.under_way, 0, "a batch does not grow while it is written");
        if self.batch.is_empty() {
            let deadline =
                (!self.options.timeout.is_zero()).then(|| Instant::now() + self.options.timeout);
            self.stage = Stage::Collect { deadline };
        }
        self.batch.push(queued);
    }

    /// The requests in the inbox go into the last batch.
    fn begin_stop(&mut self) {
        self.stop_by.get_or_init(|| Instant::now() + QueueHandle::STOP_TIMEOUT);
        self.is_last_batch = true;
        while let Ok(input) = self.inbox.try_recv() {
            if let QueueInput::Push(queued) = input {
                self.batch.push(queued);
            }
        }
    }

    fn next_wake(&self) -> Option<Instant> {
        match self.stage {
            Stage::Collect { deadline } if !self.batch.is_empty() => deadline,
            Stage::Retry { at } => Some(at.min(Instant::now() + STOP_CHECK_INTERVAL)),
            Stage::Writing => Some(Instant::now() + STOP_CHECK_INTERVAL),
            Stage::Collect { .. } => None,
        }
    }

    fn flush_if_due(&mut self) {
        if self.batch.is_empty() {
            return;
        }
        let now = Instant::now();
        let due = match self.stage {
            Stage::Collect { deadline } => {
                let full = self.batch.len() >= self.options.batch_size.max(1);
                full || !self.collects() && self.inbox.is_empty()
                    || self.is_last_batch
                    || deadline.is_some_and(|at| now >= at)
            }
            Stage::Writing => false,
            Stage::Retry { at } => now >= at,
        };
        if due {
            self.flush();
        }
    }

    fn flush(&mut self) {
        if matches!(self.stage, Stage::Collect { deadline: Some(at) } if Instant::now() >= at) {
            vars::queue::NUM_TIMEOUT.add(1);
        }
        vars::queue::NUM_FLUSH.add(1);
        self.stage = Stage::Writing;
        let company = self.batch[0].company;
        let joins = |it: &&Queued| it.company == company && company != Company::Alone;
        let count = 1 + self.batch[1..].iter().take_while(joins).count();
        let front = &self.batch[..self.separable(count.min(self.requests_max))];
        let (under_way, callers) = callers_of(front, self.callers_max);
        self.under_way = under_way;
        if self.batch[..under_way].iter().all(|queued| queued.statements.is_empty()) {
            // All of them only wait for what is before them, and that is written.
            return self.finish();
        }
        if self.coordinator.permissions.has_revoked(&callers, Operation::Execute) {
            return self.settle(Err(Error::Unauthorized(Operation::Execute)));
        }
        let tells_of_delete = self.tells_of_delete();
        self.write(0..under_way, callers, tells_of_delete);
    }

    /// Sends these requests of the batch as one entry.
    fn write(&self, range: Range<usize>, callers: Callers, tells_of_delete: bool) {
        let part = &self.batch[range];
        let company = part[0].company;
        let requests = || part.iter().map(|queued| &queued.statements).filter(|s| !s.is_empty());
        let count = requests().map(Vec::len).sum::<usize>();
        vars::http::QUEUED_EXECUTIONS_NUM_STMTS_TX.add(count as u64);
        let statements = Request::join(requests());
        let transaction = self.options.transaction && company == Company::Lenient;
        // Temporary tables are refused in a transaction of queued writes.
        let queued = company != Company::Alone
            || !statements.iter().any(|string| mentions(&string.sql, "temp"));
        let mut request = Request { statements, transaction, queued, ..Request::default() };
        if company != Company::Lenient {
            make_strict(&mut request);
        }
        if tells_of_delete && queued {
            announce_delete(&mut request.statements);
        }
        let response_tx = self.response_tx.clone();
        let done = Box::new(move |response| {
            // This never blocks: the channel has capacity for one response, and one batch is
            // written.
            let _ = response_tx.send(response);
        });
        let options = RequestOptions {
            timeout: WRITE_TIME_MAX,
            once: true,
            callers,
            ..RequestOptions::default()
        };
        self.coordinator.execute(request, &options, done);
    }

    fn settle(&mut self, response: Result<Written, Error>) {
        if let Some(at) = self.take_overtaker() {
            return self.settle_overtaker(at, response);
        }
        debug_assert!(
            (1..=self.batch.len()).contains(&self.under_way),
            "each result belongs to requests that are being written"
        );
        match response {
            Ok(written) if written.results.iter().any(is_refusal) => {
                self.settle_refusals(&written.results);
            }
            Ok(written)
                if self.has_several_strict() && written.results.iter().any(may_be_of_other) =>
            {
                self.write_one_by_one();
            }
            Ok(written) => {
                if let Some(failed) = self.cause_of_rollback(&written.results) {
                    // It keeps its place, so that its client is answered in order.
                    failed.statements.clear();
                    self.stage = Stage::Retry { at: Instant::now() };
                    return;
                }
                self.note_failures(&written.results);
                vars::http::QUEUED_EXECUTIONS_OK.add(self.under_way as u64);
                self.finish();
            }
            Err(Error::NoSpace(why)) if shortage::has_run(&why) && self.under_way > 1 => {
                self.write_one_by_one();
            }
            Err(Error::NoSpace(why)) => {
                vars::http::QUEUED_EXECUTIONS_UNKNOWN_ERROR.add(1);
                self.hold_back(&why, shortage::has_run(&why));
            }
            Err(error) if may_pass(&error) => {
                count_failure(&error);
                log::warn!(target: "http", "queued writes: {error}, trying again in {RETRY_INTERVAL:?}");
                self.stage = Stage::Retry { at: Instant::now() + RETRY_INTERVAL };
            }
            Err(Error::Unauthorized(_)) if self.has_several_callers() => {
                self.callers_max = 1;
                self.stage = Stage::Retry { at: Instant::now() };
            }
            Err(Error::Request(text))
                if is_foreign_key_failure(&text) && self.is_transaction() && self.under_way > 1 =>
            {
                self.write_one_by_one();
            }
            Err(error) => self.drop_batch(&error),
        }
    }

    fn write_one_by_one(&mut self) {
        self.requests_max = 1;
        self.stage = Stage::Retry { at: Instant::now() };
    }

    /// Whether an error undoes all requests that are being written.
    fn is_transaction(&self) -> bool {
        self.options.transaction || self.batch[0].company != Company::Lenient
    }

    fn has_several_strict(&self) -> bool {
        self.batch[0].company == Company::Strict && self.under_way > 1
    }

    /// In a transaction: the request whose SQL error has also undone all the others.
    fn cause_of_rollback(&mut self, results: &[StatementResult]) -> Option<&mut Queued> {
        if !self.is_transaction() {
            return None;
        }
        let failed = results.iter().position(StatementResult::is_error)?;
        let mut seen = 0;
        let cause = self.batch[..self.under_way].iter_mut().find(|queued| {
            seen += result_count(queued);
            seen > failed
        })?;
        let count = result_count(cause);
        cause.failure = results[seen - count..=failed].to_vec();
        strict::fail_all(&mut cause.failure, count);
        Some(cause)
    }

    /// Outside of a transaction: keeps the results of each request that has an SQL error.
    fn note_failures(&mut self, mut results: &[StatementResult]) {
        for queued in &mut self.batch[..self.under_way] {
            let Some((own, rest)) = results.split_at_checked(result_count(queued)) else { return };
            if own.iter().any(StatementResult::is_error) {
                queued.failure = own.to_vec();
            }
            results = rest;
        }
    }

    fn has_several_callers(&self) -> bool {
        self.batch[..self.under_way].iter().any(|queued| queued.caller != self.batch[0].caller)
    }

    fn finish(&mut self) {
        vars::queue::OBJECTS_TX.add(self.under_way as u64);
        if let Some(last) = self.batch[..self.under_way].last() {
            let before = self.written.swap(last.sequence, Ordering::Release);
            debug_assert!(before < last.sequence, "requests are written in order, each once");
        }
        for queued in self.batch.drain(..self.under_way) {
            let text =
                strict::cause(&queued.failure).map(|it| format!("a queued write has failed: {it}"));
            let receipt = Receipt { sequence: queued.sequence, results: queued.failure };
            let is_told = queued.waiter.is_some_and(|waiter| waiter.respond(Ok(receipt)));
            if let Some(text) = text.filter(|_| !is_told) {
                if self.failures_logged.may(1) {
                    log::error!(target: "http", "{text}");
                }
                self.coordinator.alarm_registry().raise(Alarm::QueueDropped, "", text);
            }
        }
        self.go_on();
    }

    /// Writes the rest of the batch at once, or begins the next one.
    fn go_on(&mut self) {
        self.under_way = 0;
        self.relax_hold();
        self.stage = match self.batch.is_empty() {
            true => {
                self.callers_max = Callers::MAX;
                self.requests_max = usize::MAX;
                Stage::Collect { deadline: None }
            }
            false => Stage::Retry { at: Instant::now() },
        };
    }

    /// Gives up the requests that were being written: they can never be written (their COMMIT
    /// fails), or nobody knows whether they were. They must not hold up the others for ever, and
    /// must not be sent twice.
    fn drop_batch(&mut self, error: &Error) {
        vars::http::QUEUED_EXECUTIONS_FAILED.add(1);
        let text = format!("queued writes dropped, because they cannot be written: {error}");
        log::error!(target: "http", "{text}");
        let mut is_unnoticed = false;
        for queued in self.batch.drain(..self.under_way) {
            // A client that waits learns of it in its response.
            is_unnoticed |= !queued.waiter.is_some_and(|waiter| waiter.respond(Err(error.clone())));
        }
        if is_unnoticed {
            self.coordinator.alarm_registry().raise(Alarm::QueueDropped, "", text);
        }
        self.go_on();
    }

    fn close(mut self) {
        // The requests behind a stuck batch are given up with it.
        self.begin_stop();
        if !self.batch.is_empty() {
            let error = Error::QueueClosed;
            log::error!(target: "http", "{} queued requests could not be written before shutdown", self.batch.len());
            if matches!(self.stage, Stage::Writing) {
                log::error!(target: "http", "the first {} of them may still take effect", self.under_way);
            }
            self.under_way = self.batch.len();
            self.drop_batch(&error);
        }
        drop(self.inbox);
        if let Some(admission) = self.admission.upgrade() {
            admission.inbox_max.store(usize::MAX, Ordering::Relaxed);
            admission.admit();
        }
    }
}

fn is_refusal(result: &StatementResult) -> bool {
    matches!(result, StatementResult::Error { text, .. } if NoSpace::of(text) == Some(NoSpace::Stored))
}

/// Whether an earlier request of the transaction may have caused this error.
fn may_be_of_other(result: &StatementResult) -> bool {
    matches!(result, StatementResult::Error { text, .. } if is_foreign_key_failure(text))
}

fn result_count(queued: &Queued) -> usize {
    queued.statements.iter().filter(|it| !it.sql.is_empty()).count()
}

/// How many requests at the front of a batch are written together, and in whose name. They have at
/// most `max` different callers.
fn callers_of(batch: &[Queued], max: usize) -> (usize, Callers) {
    let mut callers = Callers::default();
    for (before, queued) in batch.iter().enumerate() {
        if !callers.add(&queued.caller, max) {
            return (before, callers);
        }
    }
    (batch.len(), callers)
}

/// Whether the batch may succeed later.
fn may_pass(error: &Error) -> bool {
    matches!(
        error,
        Error::LeaderNotFound
            | Error::NotLeader
            | Error::StoreNotOpen
            | Error::Rising(_)
            | Error::StoreNotReady
            | Error::Quarantined
            | Error::EnqueueTimeout
            | Error::DeadlineExceeded
            | Error::NoSpace(_)
    )
}

fn count_failure(error: &Error) {
    match error {
        Error::LeaderNotFound => vars::http::QUEUED_EXECUTIONS_NO_LEADER.add(1),
        Error::NotLeader => vars::http::QUEUED_EXECUTIONS_NOT_LEADER.add(1),
        Error::LeadershipLost => vars::http::QUEUED_EXECUTIONS_LEADERSHIP_LOST.add(1),
        _ => vars::http::QUEUED_EXECUTIONS_UNKNOWN_ERROR.add(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::CoordinatorSettings;
    use crate::coordinator::timer::Timer;
    use ferrolite_base::auth::Credentials;
    use ferrolite_base::sys::admission::Capacity;
    use std::path::PathBuf;

    fn batch(callers: impl IntoIterator<Item = String>) -> Vec<Queued> {
        let capacity = Arc::new(Capacity::default());
        let queued = |(n, name): (usize, String)| Queued {
            sequence: n as u64,
            caller: Credentials::new(name, "p".to_owned()).expect("short"),
            statements: Vec::new(),
            company: Company::Lenient,
            frees_space: false,
            is_too_large: false,
            failure: Vec::new(),
            waiter: None,
            _capacity: capacity.take(1, 1000, Instant::now()).expect("there is capacity"),
        };
        callers.into_iter().enumerate().map(queued).collect()
    }

    #[test]
    fn a_batch_stays_in_the_queue_while_the_replica_of_the_leader_is_replaced() {
        let timer = Timer::start().expect("a thread");
        let settings = CoordinatorSettings {
            election_wait: Duration::ZERO,
            data_dir: PathBuf::new(),
            read_timeout: Duration::ZERO,
            write_steps_max: None,
            api_url: String::new(),
            node_id: String::new(),
            version: String::new(),
        };
        let options = QueueOptions {
            capacity: 1,
            batch_size: 1,
            timeout: Duration::ZERO,
            transaction: false,
        };
        let coordinator = Coordinator::new(settings, timer.handle());
        let mut queue = QueueThread::new(coordinator, options, never(), Arc::default());
        queue.batch = batch(["a".to_owned()]);
        queue.under_way = 1;
        queue.settle(Err(Error::Quarantined));
        assert!(queue.batch.len() == 1 && matches!(queue.stage, Stage::Retry { .. }));
        timer.stop();
    }

    #[test]
    fn so_many_go_together_as_one_call_has_capacity_for_their_callers() {
        let few = batch(["a", "b", "a", "", "b"].map(str::to_owned));
        let (count, callers) = callers_of(&few, Callers::MAX);
        let names: Vec<&str> = callers.as_slice().iter().map(Credentials::username).collect();
        assert_eq!((count, names), (5, vec!["a", "b", ""]));
        for (from, alone) in [(0, 1), (1, 1), (2, 1), (3, 1), (4, 1)] {
            assert_eq!(callers_of(&few[from..], 1).0, alone);
        }
        assert_eq!(callers_of(&batch(["a", "a", "b"].map(str::to_owned)), 1).0, 2);
        let many = batch((0..Callers::MAX + 5).map(|n| n.to_string()));
        assert_eq!(callers_of(&many, Callers::MAX).0, Callers::MAX);
        assert_eq!(callers_of(&many[Callers::MAX..], Callers::MAX).0, 5);
        assert_eq!(callers_of(&[], 1).0, 0);
    }
}
