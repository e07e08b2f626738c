//! Reads: first the permission to read, which depends on the level, then the read itself. A node
//! always reads its own copy.
//!
//! A node that does not lead asks the leader for one number: the index that its copy must have
//! applied, so that the read keeps the promise of the level. Results never travel between nodes.

use super::leader::{Place, error_of};
use super::timer::TimerKey;
use super::{Coordinator, Done, Error, Level, ReadOptions, ReportStatus, access};
use crate::command::{Action, Request, ResultSink};
use crate::db::ReadError;
use crate::net::CallError;
use crate::net::call::{Call, CallAnswer, CallWithCredentials, FailureKind, ReadLevel};
use crate::node::applied::WaitKey;
use crate::node::{NodeError, NodeHandle};
use parking_lot::Mutex;
use raft::Index;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Between two questions to the leader.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Longest wait of a read with `min_index`, whatever `timeout` says. The request keeps its memory
/// meanwhile, and the index may never come.
const MIN_INDEX_WAIT_MAX: Duration = Duration::from_secs(60);

/// The permission to read the local copy now. The promise of the level already holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadPermit {
    /// The read's place in the log; only for reads that went through it.
    pub raft_index: Option<Index>,
    /// The Raft address of the leader that was asked; `None`: nobody was asked.
    pub served_by: Option<String>,
}

/// Called exactly once, on any thread, perhaps before the call that took it returns.
pub type PermitDone = Done<ReadPermit>;

/// What the HTTP API asks about reads.
pub trait ServeReads {
    /// Whether every statement of this `/db/request` only reads. Prepares them on a read-only
    /// connection.
    ///
    /// # Errors
    /// A statement is not allowed, or the store is not open.
    fn only_reads(&self, request: &Request) -> Result<bool, Error>;

    /// Runs `done` when a local read of this level may run. That is at once for level none, and for
    /// level weak on the leader.
    ///
    /// A strong read takes a place in the log, and runs when that place is applied here. So it sees
    /// every write before it, but its SQL never runs on the applier.
    fn permit_read(&self, options: &ReadOptions, done: PermitDone);

    /// Runs a read on this node's copy, all statements on one snapshot. Blocks the calling thread
    /// until the deadline at most.
    ///
    /// # Errors
    /// Those of the whole request (e.g. `context deadline exceeded`). SQL errors go to the sink.
    fn read(
        &self,
        permit: &ReadPermit,
        request: &Request,
        options: &ReadOptions,
        sink: &mut dyn ResultSink,
    ) -> Result<(), Error>;
}

impl ServeReads for Coordinator {
    fn only_reads(&self, request: &Request) -> Result<bool, Error> {
        Self::check_statements(&request.statements)?;
        self.node()?.readers().only_reads(request, None).map_err(Error::from)
    }

    fn permit_read(&self, options: &ReadOptions, done: PermitDone) {
        let done = self.behind_min_index(options, done);
        let node = match self.node() {
            Ok(node) => node,
            Err(error) => return done(Err(error)),
        };
        if node.is_quarantined() {
            return done(Err(Error::Quarantined));
        }
        let level = match options.level {
            Level::Auto if node.state().raft.status.lock().voter => ReadLevel::Weak,
            Level::None | Level::Auto => {
                if let Some(net) = self.net() {
                    net.note_freshness(options.freshness);
                }
                return done(check_fresh(node, options).map(|()| ReadPermit::default()));
            }
            Level::Weak => ReadLevel::Weak,
            Level::Linearizable => ReadLevel::Linearizable,
            Level::Strong => ReadLevel::Strong,
        };
        let redirect = options.redirect.then_some(options.timeout);
        let Some((place, done)) = self.place_for_client(redirect, done) else { return };
        match (place, level) {
            (Place::Leader(_), level) => self.ask_leader(level, options, done),
            (Place::Here(node), ReadLevel::Strong) => permit_strong(node, done),
            (Place::Here(node), level) => match check_ready(node) {
                Err(error) => done(Err(error)),
                Ok(()) if level == ReadLevel::Weak => self.permit_weak(node, options, done),
                Ok(()) => self.permit_linearizable(node, options, done),
            },
        }
    }

    fn read(
        &self,
        _permit: &ReadPermit,
        request: &Request,
        options: &ReadOptions,
        sink: &mut dyn ResultSink,
    ) -> Result<(), Error> {
        let deadline = self.read_deadline(options);
        self.node()?.readers().query(request, Some(deadline), sink).map_err(Error::from)
    }
}

impl Coordinator {
    /// The end of a read that begins now.
    pub(super) fn read_deadline(&self, options: &ReadOptions) -> Instant {
        let limit = match options.db_timeout.is_zero() {
            true => self.settings.read_timeout,
            false => options.db_timeout.min(self.settings.read_timeout),
        };
        Instant::now() + limit
    }

    /// With `min_index`, a read of any level also waits until this node has applied so much. The
    /// leader is asked for its commit index, because it announces commits only a little later.
    fn behind_min_index(&self, options: &ReadOptions, done: PermitDone) -> PermitDone {
        let (min_index, timeout) =
            (Index(options.min_index), options.timeout.min(MIN_INDEX_WAIT_MAX));
        if min_index == Index(0) {
            return done;
        }
        let coordinator = self.shared_self();
        let question = Call::ReadIndex { level: ReadLevel::Weak, purpose: options.purpose };
        let question = question.in_name_of(options.callers.clone());
        Box::new(move |permit| match permit {
            Ok(permit) => {
                coordinator.ask_commit_index(min_index, timeout, question);
                coordinator.when_applied(
                    min_index,
                    timeout,
                    Box::new(move |applied| done(applied.map(|()| permit))),
                )
            }
            Err(error) => done(Err(error)),
        })
    }

    /// A follower that has not applied `wanted` asks the leader how much is committed. Nobody waits
    /// for the answer.
    fn ask_commit_index(&self, wanted: Index, timeout: Duration, question: CallWithCredentials) {
        let (Ok(node), Ok(Place::Leader(leader))) = (self.node(), self.place()) else { return };
        if node.applied() >= wanted {
            return;
        }
        let node = node.clone();
        let answered = Box::new(move |answer| {
            if let Ok(CallAnswer::Readable { term, index, .. }) = answer {
                node.hear_commit(term, index);
            }
        });
        leader.call(question, timeout, answered);
    }

    /// Runs `done` when this node has applied `index`, or with `Error::FsmTimeout` when `timeout`
    /// is over. On any thread.
    pub(super) fn when_applied(&self, index: Index, timeout: Duration, done: Done<()>) {
        let node = match self.node() {
            Ok(node) => node,
            Err(error) => return done(Err(error)),
        };
        if node.applied() >= index {
            return done(Ok(()));
        }
        let wait = Arc::new(Mutex::new(Wait { done: Some(done), timer: None, key: None }));
        // The one that comes first cancels the other, so that nothing is left behind.
        let (reached, late) = (Arc::clone(&wait), Arc::clone(&wait));
        let (timer, waiting_node) = (self.timer().clone(), node.clone());
        let key = node.state().applier.applied.when(
            index,
            Box::new(move || {
                let (done, timer_key) = {
                    let mut wait = reached.lock();
                    (wait.done.take(), wait.timer.take())
                };
                if let Some(timer_key) = timer_key {
                    timer.cancel(timer_key);
                }
                if let Some(done) = done {
                    done(Ok(()));
                }
            }),
        );
        // `None`: `done` has run already.
        let Some(key) = key else { return };
        wait.lock().key = Some(key);
        let timer_key = self.timer().after(timeout, move || {
            let (done, key) = {
                let mut wait = late.lock();
                (wait.done.take(), wait.key.take())
            };
            if let Some(key) = key {
                waiting_node.state().applier.applied.forget(key);
            }
            if let Some(done) = done {
                done(Err(Error::FsmTimeout { index: index.0 }));
            }
        });
        let mut wait = wait.lock();
        match wait.done.is_some() {
            true => wait.timer = Some(timer_key),
            false => {
                drop(wait);
                self.timer().cancel(timer_key);
            }
        }
    }

    fn ask_leader(&self, level: ReadLevel, options: &ReadOptions, done: PermitDone) {
        let deadline = Instant::now() + options.timeout;
        let coordinator = self.shared_self();
        // Only these options still matter after the leader's answer. `done` takes care of
        // `min_index`.
        let options = ReadOptions {
            linearizable_timeout: options.linearizable_timeout,
            callers: options.callers.clone(),
            purpose: options.purpose,
            ..ReadOptions::default()
        };
        Question { coordinator, level, deadline, options, attempts: 0, lost_at: None, done }.ask();
    }

    /// A new leader may not have applied yet what the one before it has acknowledged.
    fn permit_weak(&self, node: &NodeHandle, options: &ReadOptions, done: PermitDone) {
        let leads_from = node.leads_from();
        if node.applied() >= leads_from {
            return done(Ok(ReadPermit::default()));
        }
        let (timeout, deadline) = (options.timeout, Instant::now() + options.timeout);
        let (coordinator, options) = (self.shared_self(), options.clone());
        let applied = Box::new(move |applied| match applied {
            Ok(()) => {
                // Another node may lead by now. `done` takes care of `min_index`.
                let timeout = deadline.saturating_duration_since(Instant::now());
                coordinator.permit_read(&ReadOptions { timeout, min_index: 0, ..options }, done);
            }
            Err(error) => done(Err(error)),
        });
        self.when_applied(leads_from, timeout, applied);
    }

    /// Asks a majority whether this node still leads.
    fn permit_linearizable(&self, node: &NodeHandle, options: &ReadOptions, done: PermitDone) {
        let (coordinator, options) = (self.shared_self(), options.clone());
        node.read_index(Box::new(move |index| match index {
            Ok(index) => {
                let done = Box::new(move |applied: Result<(), Error>| {
                    done(applied.map(|()| ReadPermit::default()));
                });
                coordinator.when_applied(index, options.linearizable_timeout, done);
            }
            Err(NodeError::NotLeader) if coordinator.leader().is_none() => {
                done(Err(Error::LeaderNotFound))
            }
            // Another node leads now, and can be asked.
            Err(NodeError::NotLeader) if !options.redirect => {
                coordinator.ask_leader(ReadLevel::Linearizable, &options, done);
            }
            Err(error) => done(Err(error.into())),
        }));
    }
}

/// Somebody waits for an index. The keys are needed to cancel what is left.
struct Wait {
    done: Option<Done<()>>,
    timer: Option<TimerKey>,
    key: Option<WaitKey>,
}

/// A read that waits for the leader's answer. The leader may be asked any number of times.
struct Question {
    coordinator: Arc<Coordinator>,
    level: ReadLevel,
    deadline: Instant,
    /// How long this node may take to apply the index (`linearizable_timeout`), who reads, and what
    /// for.
    options: ReadOptions,
    attempts: u32,
    /// Since when no leader is known.
    lost_at: Option<Instant>,
    done: PermitDone,
}

impl Question {
    fn ask(mut self) {
        self.attempts += 1;
        let coordinator = Arc::clone(&self.coordinator);
        let left = self.deadline.saturating_duration_since(Instant::now());
        let leader = match coordinator.place() {
            Ok(Place::Leader(leader)) => leader,
            Ok(Place::Here(_)) => return self.permit_here(left),
            // An election is under way. The first attempt does not wait for it.
            Err(error) if self.attempts == 1 => return (self.done)(Err(error)),
            Err(error) if coordinator.awaits_leader(&mut self.lost_at) => return self.later(error),
            Err(error) => return self.fail(error),
        };
        self.lost_at = None;
        let call = Call::ReadIndex { level: self.level, purpose: self.options.purpose };
        let call = call.in_name_of(self.options.callers.clone());
        if self.attempts == 1 {
            access::count_remote(self.options.purpose.into(), false);
        }
        let address = leader.address.clone();
        let answered = Box::new(move |answer| self.answered(answer, address));
        leader.call_while_it_leads(call, left, answered);
    }

    /// This node was elected meanwhile.
    fn permit_here(self, timeout: Duration) {
        let level = match self.level {
            ReadLevel::Weak => Level::Weak,
            ReadLevel::Linearizable => Level::Linearizable,
            ReadLevel::Strong => Level::Strong,
        };
        let options = ReadOptions { level, timeout, ..self.options };
        self.coordinator.permit_read(&options, self.done);
    }

    fn answered(self, answer: Result<CallAnswer, CallError>, leader: String) {
        match answer {
            Ok(CallAnswer::Readable { term, index, logged }) => {
                if let Ok(node) = self.coordinator.node() {
                    node.hear_commit(term, index);
                }
                let permit = ReadPermit { raft_index: logged, served_by: Some(leader) };
                let done = self.done;
                let applied =
                    Box::new(move |applied: Result<(), Error>| done(applied.map(|()| permit)));
                self.coordinator.when_applied(index, self.options.linearizable_timeout, applied);
            }
            Ok(CallAnswer::NotLeader { .. }) => self.later(Error::NotLeader),
            Ok(CallAnswer::Failed(failure)) => match failure.kind {
                FailureKind::Refused | FailureKind::Unauthorized | FailureKind::NoSpace => {
                    (self.done)(Err(access::failed(failure, self.options.purpose.into())));
                }
                FailureKind::Unknown | FailureKind::NotReady => {
                    self.later(Error::Request(failure.text))
                }
            },
            Ok(answer) => (self.done)(Err(error_of(Ok(answer), self.options.purpose.into()))),
            Err(error) => self.later(Error::Request(error.into_text())),
        }
    }

    /// Asks again soon. If no time is left, fails with `why`.
    fn later(self, why: Error) {
        if Instant::now() + RETRY_INTERVAL >= self.deadline {
            return self.fail(why);
        }
        let timer = self.coordinator.timer().clone();
        timer.after(RETRY_INTERVAL, move || self.ask());
    }

    fn fail(self, why: Error) {
        access::count_remote(self.options.purpose.into(), true);
        (self.done)(Err(why));
    }
}

/// After a start, the log that was there must be applied first: reads would show the past before
/// that.
///
/// # Errors
/// `Error::StoreNotReady`: it is not applied yet.
pub(super) fn check_ready(node: &NodeHandle) -> Result<(), Error> {
    match node.state().applier.caught_up.load(Ordering::Acquire) {
        true => Ok(()),
        false => Err(Error::StoreNotReady),
    }
}

/// A read of level none may set a limit to the age of the copy.
fn check_fresh(node: &NodeHandle, options: &ReadOptions) -> Result<(), Error> {
    if node.state().added().is_set_back.load(Ordering::Relaxed) {
        check_ready(node)?;
    }
    if options.freshness.is_zero() || node.is_leader() {
        return Ok(());
    }
    let state = node.state();
    let heard_ago = match state.raft.leader_heard_ms.load(Ordering::Relaxed) {
        0 => Duration::MAX,
        heard_ms => state.facts.started.elapsed().saturating_sub(Duration::from_millis(heard_ms)),
    };
    if heard_ago > options.freshness {
        return Err(Error::StaleRead);
    }
    if !options.freshness_strict {
        return Ok(());
    }
    let applied = node.applied().0;
    let is_behind = applied > 0 && applied < state.raft.status.lock().last_log_index;
    let lag_us = state.applier.applied_time_us.load(Ordering::Relaxed)
        - state.applier.last_entry_time_us.load(Ordering::Relaxed);
    let lag = Duration::from_micros(u64::try_from(lag_us).unwrap_or(0));
    if is_behind && lag > options.freshness { Err(Error::StaleRead) } else { Ok(()) }
}

fn permit_strong(node: &NodeHandle, done: PermitDone) {
    let at_end = node.clone();
    node.propose(
        Action::Barrier,
        Box::new(move |applied| {
            done(applied.map_err(Error::from).map(|applied| {
                let term = applied.id.term.0;
                at_end.state().callers.strong_read_term.store(term, Ordering::Relaxed);
                ReadPermit { raft_index: Some(applied.id.index), served_by: None }
            }));
        }),
    );
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::DeadlineExceeded => Error::DeadlineExceeded,
            ReadError::DisallowedPragma => Error::DisallowedPragma,
            other => Error::Request(other.to_string()),
        }
    }
}
