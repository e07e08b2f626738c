//! Cancels an activity, whichever node runs it. A read or a transaction ends on its node. For a
//! write, that node names the log entry, and the leader cancels it.
//!
//! Each cancellation has a short-lived thread (`cancel`), because all HTTP workers may be busy.
//!
//! A statement that writes can be cancelled once it has run a million steps of SQLite's virtual
//! machine. A request of many short statements is cancelled at its next cancellation point: on
//! average every ten million steps, 10,000 statements (100,000 in a load) or 25 changes of the
//! schema. The statements before that point may have to run once more.

use super::{APPLYING, ActivityRequest, applying_id, ask_node, id_prefix, node_prefix, refs_of};
use crate::activity::{Client, Found, Target, WriteRef};
use crate::coordinator::replica::LocalReplica;
use crate::coordinator::routing::leader::Route;
use crate::coordinator::{Coordinator, Error};
use crate::node::NodeHandle;
use crate::node::threads::raft_thread::RaftInput;
use crossbeam_channel::{RecvTimeoutError, bounded};
use ferrolite_base::auth::Callers;
use ferrolite_base::command::StatementId;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_base::sys::{clock, oneshot};
use ferrolite_sql::monitor::applying::{Cancellation, Running, Scope};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

const THREADS_MAX: usize = 32;
/// How long a write may take to reach the applier, before it counts as one that waits.
const START_WAIT_MAX: Duration = Duration::from_secs(3);
/// A long statement is undone with its batch and run again alone, with a gap in between.
const RESTART_WAIT_MAX: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long a node may take to cancel what it runs.
const CANCEL_TIME: Duration = Duration::from_secs(10);
/// How long the leader may take to commit a cancellation.
const COMMIT_TIME: Duration = Duration::from_secs(30);

/// How long a statement gets to become long, and its cancellation to be committed.
const STEPS_WAIT_MAX: Duration = Duration::from_secs(1);
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(10);

/// A write that has run for so long, and is at a short statement, is taken to consist of such.
/// Below feature level 5, it cannot be cancelled.
const SHORT_STATEMENTS_TIME: Duration = Duration::from_secs(2);

const TEXT_SHORT: &str = "the write cannot be cancelled: it is being applied, and consists of \
                          statements that end too quickly";
const TEXT_FEW_STEPS: &str = "the statement cannot be cancelled: that takes a million steps, and \
                              work such as VACUUM or the load of a database file counts none";
const TEXT_LEVEL: &str =
    "the write is replayed at a feature level below 4, and cannot be cancelled";
const TEXT_UNDECIDED: &str = "outcome unknown: the cancellation is not committed yet; the cluster may lack a quorum, or the \
     write has not reached a point at which it can be cancelled";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CancelTarget {
    Id(String),
    /// The request that the caller has sent with this `Idempotency-Key`.
    OwnKey(Box<[u8]>),
    /// The same for a caller whose name proves nothing to other nodes.
    KeyOnThisNode(Box<[u8]>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CancelOutcome {
    Cancelled,
    NotRunning,
    /// A write that is not being applied. With the name of its entry, or empty if it has none.
    Waiting(String),
    /// It runs, and cannot be cancelled for this reason.
    Impossible(String),
    /// The reason why a node could not be asked, or why the outcome is unknown.
    Unavailable(String),
}

impl CancelOutcome {
    pub(super) fn encode(&self) -> Value {
        match self {
            CancelOutcome::Cancelled => json!(["cancelled", ""]),
            CancelOutcome::NotRunning => json!(["not running", ""]),
            CancelOutcome::Waiting(name) => json!(["waiting", name]),
            CancelOutcome::Impossible(why) => json!(["impossible", why]),
            CancelOutcome::Unavailable(why) => json!(["unavailable", why]),
        }
    }

    fn of_response(node: &str, response: Result<Value, super::NoReport>) -> CancelOutcome {
        let response = match response {
            Ok(response) => response,
            Err(why) => return CancelOutcome::Unavailable(format!("no answer from {node}: {why}")),
        };
        let text = response[1].as_str().unwrap_or_default().to_owned();
        match response[0].as_str() {
            Some("cancelled") => CancelOutcome::Cancelled,
            Some("not running") => CancelOutcome::NotRunning,
            Some("waiting") => CancelOutcome::Waiting(text),
            Some("impossible") => CancelOutcome::Impossible(text),
            _ => CancelOutcome::Unavailable(text),
        }
    }
}

/// On the leader: cancels a write that is being applied, or that waits for the write lock.
pub(super) fn cancel_write(node: &NodeHandle, name: &str) -> CancelOutcome {
    let verdict = cancel_applying(node, name);
    let lock = &node.shared().write_lock;
    if verdict != CancelOutcome::NotRunning || lock.holder.load(Ordering::Relaxed) == 0 {
        return verdict;
    }
    let (tx, cancelled) = bounded(1);
    lock.withdrawals.lock().push((name.to_owned(), tx));
    // This only wakes the raft thread.
    let _ = node.raft_tx.try_send(RaftInput::Applied);
    match cancelled.recv_timeout(COMMIT_WAIT_MAX) {
        Ok(()) => CancelOutcome::Cancelled,
        Err(RecvTimeoutError::Disconnected) => CancelOutcome::NotRunning,
        Err(RecvTimeoutError::Timeout) => CancelOutcome::Unavailable(TEXT_UNDECIDED.to_owned()),
    }
}

/// On the leader: cancels the statement that is being applied, if `name` is its id or names its
/// entry. Blocks until that is committed. `name` may also be that of a commit that is validated.
pub(super) fn cancel_applying(node: &NodeHandle, name: &str) -> CancelOutcome {
    let registry = &node.shared().activity;
    if let Some(validation) = registry.validation()
        && validation.write.is_some_and(|write| write.name() == name)
        && registry.cancel(Target::Serial(validation.serial)) == Found::Cancelled
    {
        return CancelOutcome::Cancelled;
    }
    let Some(running) = node.shared().applying.current() else { return CancelOutcome::NotRunning };
    let id = applying_id(node, &running);
    let names_entry = refs_of(&running).iter().any(|it| it.name() == name);
    let entry_of = |id: &str| id.rsplit_once('-').map(|(entry, _)| entry.to_owned());
    if running.cancellation == Scope::Entry && (names_entry || entry_of(&id) == entry_of(name)) {
        // The statement that was listed may have ended long ago.
        let listed = name.rsplit_once('-').and_then(|(_, number)| number.parse().ok());
        let statement = running.statement.min(listed.unwrap_or(u32::MAX));
        return cancel_on_all_replicas(node, &Running { statement, ..running });
    }
    let has_short_statements = !running.is_cancellable
        && clock::since(running.since) < POLL_INTERVAL
        && clock::since(running.entry_since) >= SHORT_STATEMENTS_TIME;
    if has_short_statements && (names_entry || entry_of(&id) == entry_of(name)) {
        return CancelOutcome::Impossible(TEXT_SHORT.to_owned());
    }
    if !names_entry && id != name {
        return CancelOutcome::NotRunning;
    }
    cancel_on_all_replicas(node, &running)
}

fn cancel_on_all_replicas(node: &NodeHandle, running: &Running) -> CancelOutcome {
    if !node.is_leader() {
        return CancelOutcome::Unavailable(Error::NotLeader.to_string());
    }
    if !node.level().logs_decisions() {
        return CancelOutcome::Impossible(TEXT_LEVEL.to_owned());
    }
    let id = StatementId { entry: running.entry.index, number: running.statement };
    match node.shared().applying.cancel(id, STEPS_WAIT_MAX, COMMIT_WAIT_MAX) {
        Cancellation::Committed => CancelOutcome::Cancelled,
        Cancellation::NotRunning => CancelOutcome::NotRunning,
        Cancellation::TooFewSteps => CancelOutcome::Impossible(TEXT_FEW_STEPS.to_owned()),
        Cancellation::Undecided => CancelOutcome::Unavailable(TEXT_UNDECIDED.to_owned()),
    }
}

impl Coordinator {
    /// `done` runs on another thread, or at once.
    pub fn cancel_activity(
        &self,
        wanted: CancelTarget,
        callers: Callers,
        done: impl FnOnce(CancelOutcome) + Send + 'static,
    ) {
        let coordinator = self.shared_self();
        let work = move |node: &NodeHandle| {
            Attempt { coordinator: &coordinator, node, wanted: &wanted, callers: &callers }
                .anywhere()
        };
        self.cancellers.run(work, done);
    }
}

/// The threads that cancel something.
pub(in crate::coordinator) struct Cancellers {
    replica: Arc<LocalReplica>,
    /// Each thread holds a clone, which a panic releases too.
    running: Arc<()>,
}

impl Cancellers {
    pub fn new(replica: Arc<LocalReplica>) -> Cancellers {
        Cancellers { replica, running: Arc::default() }
    }

    pub(super) fn run(
        &self,
        work: impl FnOnce(&NodeHandle) -> CancelOutcome + Send + 'static,
        done: impl FnOnce(CancelOutcome) + Send + 'static,
    ) {
        let running = Arc::clone(&self.running);
        let done = Arc::new(Mutex::new(Some(done)));
        let finish = move |verdict| {
            if let Some(done) = done.lock().take() {
                done(verdict);
            }
        };
        if Arc::strong_count(&running) > 1 + THREADS_MAX {
            return finish(CancelOutcome::Unavailable(
                "too many cancellations are in progress".into(),
            ));
        }
        let replica = Arc::clone(&self.replica);
        let at_end = finish.clone();
        let run = move || {
            let unavailable = |error: Error| CancelOutcome::Unavailable(error.to_string());
            let verdict = replica.node().map_or_else(unavailable, work);
            drop(running);
            at_end(verdict);
        };
        if let Err(error) = Thread::new("cancel", OnPanic::FailRequest).spawn(run) {
            finish(CancelOutcome::Unavailable(format!(
                "cannot start a thread for the cancellation: {error}"
            )));
        }
    }
}

/// An attempt of `callers` to cancel something.
pub(super) struct Attempt<'a> {
    pub coordinator: &'a Coordinator,
    pub node: &'a NodeHandle,
    pub wanted: &'a CancelTarget,
    pub callers: &'a Callers,
}

impl Attempt<'_> {
    fn anywhere(&self) -> CancelOutcome {
        let began = Instant::now();
        loop {
            let (verdict, wait_max) = match self.wanted {
                CancelTarget::Id(id) if id.starts_with(APPLYING) => {
                    (self.on_leader(id), RESTART_WAIT_MAX)
                }
                _ => match self.on_its_node() {
                    CancelOutcome::Waiting(name) => match self.on_leader(&name) {
                        CancelOutcome::NotRunning => (CancelOutcome::Waiting(name), START_WAIT_MAX),
                        verdict => return verdict,
                    },
                    verdict => return verdict,
                },
            };
            let may_start =
                matches!(verdict, CancelOutcome::NotRunning | CancelOutcome::Waiting(_));
            if !may_start || began.elapsed() >= wait_max {
                return verdict;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub(super) fn here(&self, is_vouched: bool) -> CancelOutcome {
        let Attempt { coordinator, node, wanted, callers } = *self;
        let target = match wanted {
            CancelTarget::Id(id) => {
                let serial = id.strip_prefix(&id_prefix(coordinator, node));
                serial.and_then(|serial| serial.parse().ok()).map(Target::Serial)
            }
            CancelTarget::OwnKey(key) | CancelTarget::KeyOnThisNode(key) => {
                let client = Client { callers, key: Some(key) };
                Some(if is_vouched {
                    Target::RequestByName(client)
                } else {
                    Target::RequestOf(client)
                })
            }
        };
        match target.map_or(Found::Nothing, |target| node.shared().activity.cancel(target)) {
            Found::Nothing => CancelOutcome::NotRunning,
            Found::Cancelled => CancelOutcome::Cancelled,
            Found::Write(write) => {
                CancelOutcome::Waiting(write.as_ref().map(WriteRef::name).unwrap_or_default())
            }
        }
    }

    /// Asks the nodes that may have it. The first one that has it decides.
    fn on_its_node(&self) -> CancelOutcome {
        let Attempt { coordinator, node, wanted, callers } = *self;
        let mut verdict = self.here(false);
        if verdict != CancelOutcome::NotRunning {
            return verdict;
        }
        let mut others = node.members();
        others.retain(|member| match wanted {
            _ if *member.id.0 == *coordinator.settings.node_id => false,
            CancelTarget::Id(id) => id.starts_with(&node_prefix(&member.id.0)),
            CancelTarget::OwnKey(_) => true,
            CancelTarget::KeyOnThisNode(_) => false,
        });
        let request = ActivityRequest::Cancel(wanted.clone());
        let (tx, responses) = bounded(others.len());
        for member in &others {
            let tx = tx.clone();
            let name = format!("node {}", member.id);
            let done = move |response| drop(tx.send(CancelOutcome::of_response(&name, response)));
            ask_node(coordinator, &member.address, (&request, callers), CANCEL_TIME, done);
        }
        drop(tx);
        for response in responses {
            match response {
                CancelOutcome::NotRunning => {}
                CancelOutcome::Unavailable(_) => verdict = response,
                _ => return response,
            }
        }
        verdict
    }

    fn on_leader(&self, name: &str) -> CancelOutcome {
        let Attempt { coordinator, callers, .. } = *self;
        let address = match coordinator.route() {
            Ok(Route::Here(node)) => return cancel_write(node, name),
            Ok(Route::Leader(leader)) => leader.address,
            Err(error) => return CancelOutcome::Unavailable(error.to_string()),
        };
        let request = ActivityRequest::CancelWrite(name.to_owned());
        let (done, response) = oneshot::channel();
        ask_node(coordinator, &address, (&request, callers), COMMIT_TIME, done);
        let response = response.recv().unwrap_or(Err(super::NoReport::Stopping));
        CancelOutcome::of_response("the leader", response)
    }
}
