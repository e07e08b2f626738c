//! The path of a read, which the HTTP API enters at `permit_read`. A read first waits for a
//! permit, which says that its consistency level is met. Then its SQL runs on this node's replica,
//! or on the leader if this replica differs or is busy with a long write (`delegated_read`).
//!
//! `machine::read` decides what a read waits for, and `readiness` tells whether one would succeed.
//! With `min_index`, a client demands to see a log index, usually that of its last write. A restore
//! or recovery begins a new history of the log (an epoch), which may have lost that write.

pub(super) mod delegated_read;
pub mod readiness;

use super::machine::read::{Read, Step, check_fresh, check_not_lost, leader_level};
use super::request_options::NO_TIMEOUT;
use super::routing::leader::{Leader, Route};
use super::{Coordinator, CoordinatorSettings, Done, Error, ReadPurpose, RequestOptions, Written};
use crate::activity::Kind;
use crate::node::NodeHandle;
use crate::node::history::epoch::is_of_later_epoch;
use crate::node::repair::verify::Stamp;
use crate::node::state::shared::SharedState;
use delegated_read::Delegation;
use ferrolite_base::auth::Callers;
use ferrolite_base::command::{
    Action, Code, Request, Reservation, ResultSink, SqlError, Statement, StepResult,
};
use ferrolite_base::sys::{clock, oneshot};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::ReadError;
use ferrolite_transport::net::call::{Call, CallAnswer, CallWithCredentials, ReadLevel};
use raft::Index;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Longest wait of a read with `min_index`, whatever `timeout` says. The request keeps its memory
/// meanwhile, and the index may never come.
const MIN_INDEX_WAIT_MAX: Duration = Duration::from_secs(60);

/// The permission to call [`Coordinator::read`] now.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadPermit {
    /// For a strong read, the index of its log entry. For a read that the leader is to run, the
    /// index that it must see. Otherwise `None`.
    pub raft_index: Option<Index>,
    /// The Raft address of the leader that was asked; `None`: nobody was asked.
    pub served_by: Option<String>,
}

/// Called exactly once, on any thread, perhaps before the call that took it returns.
pub type PermitDone = Done<ReadPermit>;

impl Coordinator {
    /// Whether every statement of this `/db/request` only reads. Prepares them on a read-only
    /// connection.
    pub fn only_reads(&self, request: &Request) -> Result<bool, Error> {
        Self::check_statements(&request.statements)?;
        let readers = self.replica.node()?.readers();
        Ok(match self.replica.is_edge() {
            true => readers.only_reads_or_fails(request)?,
            false => readers.only_reads(request, None)?,
        })
    }

    /// Runs `done` when a local read of this level may run. That is at once for level none, and for
    /// level weak on a leader with a lease.
    ///
    /// A strong read takes a position in the log, and runs when that position is applied here. So
    /// it sees every write before it, but its SQL never runs on the applier.
    pub fn permit_read(&self, options: &RequestOptions, done: PermitDone) {
        self.permit(options, false, done);
    }

    /// Runs a read on this node's replica, all statements on one snapshot. Blocks the calling
    /// thread until the deadline at most.
    ///
    /// # Errors
    /// Those of the whole request (e.g. `context deadline exceeded`). SQL errors go to the sink.
    pub fn read(
        &self,
        permit: &ReadPermit,
        request: &Request,
        options: &RequestOptions,
        sink: &mut dyn ResultSink,
    ) -> Result<(), Error> {
        if let Some(index) = self.replica.leaves_to_leader(permit) {
            let delegation = Delegation { coordinator: self, index, options };
            if let Some(result) = delegation.read(request, sink) {
                return result;
            }
            let (done, applied) = oneshot::channel();
            self.await_own_replica(index, options, done);
            applied.recv().unwrap_or(Err(Error::StoreNotOpen))?;
            self.replica.readable_node()?;
        }
        // An edge replica may move to a history with lower indexes.
        debug_assert!(
            self.replica.is_edge()
                || permit.raft_index.is_none_or(|index| index <= self.replica.applied_index()),
            "a read is served only at or after its index"
        );
        self.read_here(request, options, sink)
    }
}

impl Coordinator {
    /// As [`Coordinator::permit_read`], for a read that only this node's replica can serve.
    pub(super) fn permit_here(&self, options: &RequestOptions, done: PermitDone) {
        self.permit(options, true, done);
    }

    /// The fallback if the leader declines a read: runs `done` when this replica can serve `index`.
    pub(crate) fn await_own_replica(&self, index: Index, options: &RequestOptions, done: Done<()>) {
        let me = self.shared_self();
        let again = RequestOptions { redirect: false, ..options.clone() };
        let applied = Box::new(move |applied: Result<(), Error>| match applied {
            Ok(()) if me.replica.is_unverified(index) => {
                me.permit_here(&again, Box::new(|permit| done(permit.map(drop))));
            }
            applied => done(applied),
        });
        self.replica.when_applied(index, options.linearizable_timeout, applied);
    }

    fn permit(&self, options: &RequestOptions, is_local_only: bool, done: PermitDone) {
        let done = self.behind_min_index(options, done);
        let node = match self.replica.readable_node() {
            // The leader can run the reads of a replica that is under repair.
            Err(_) if self.replica.is_under_repair() => self.replica.reading_node(),
            Ok(node) => node,
            Err(error) => return done(Err(error)),
        };
        let Some(level) = leader_level(options.level, node.shared()) else {
            if node.is_quarantined() {
                return done(Err(Error::Quarantined));
            }
            if let Some(net) = self.parts.net.get() {
                net.note_freshness(options.freshness);
            }
            return done(check_fresh(node.shared(), options).map(|()| ReadPermit::default()));
        };
        if let Some(refusal) = self.replica.edge_refusal(options.redirect) {
            return done(Err(refusal));
        }
        let now = clock::now();
        let mut read = Read::new(now, level, options, self.restart.election_wait());
        if is_local_only {
            read.bind_to_replica();
        }
        // Most reads get their permit at once, without allocating a `Reading`.
        match self.route_read(&mut read, now) {
            (Step::Finish(permit), _) => done(permit),
            (step, leader) => {
                if self.may_delegate() {
                    read.allow_delegation();
                }
                let callers = options.callers.clone();
                let purpose = options.purpose;
                let coordinator = self.shared_self();
                Box::new(Reading { coordinator, read, callers, purpose, done })
                    .carry_out(step, leader);
            }
        }
    }

    pub(super) fn read_here(
        &self,
        request: &Request,
        options: &RequestOptions,
        sink: &mut dyn ResultSink,
    ) -> Result<(), Error> {
        let deadline = self.settings.read_deadline(options);
        let node = self.replica.node()?;
        let _restriction = self.permissions.restrict_reads(&options.callers);
        let sql = request.statements.iter().map(|statement| statement.sql.as_str());
        let activity = node.shared().activity.begin(Kind::Read, options.client(), sql);
        let _watching = activity.watch();
        let read = node.readers().query(request, Some(deadline), sink);
        if let Err(ReadError::Broken(error)) = &read {
            let report = damage_report(node).filter(|_| !node.shared().damage.is_unguarded());
            if let Some(report) = report {
                return Err(Error::Request(report));
            }
            let text = format!("the database cannot be read: {error}");
            if node.shared().alarms.raise(Alarm::Damaged, "", text.clone()) {
                log::error!(target: "store", "{text}");
            }
            node.shared().damage.suspect();
        }
        read?;
        // An edge replica may have changed to another history since the permit.
        check_not_lost(node.shared(), Index(options.min_index))
    }

    /// Runs one read-only statement of a session. Without `response_bytes_max`, rows are discarded.
    pub(super) fn read_step_here(
        &self,
        step: &Statement,
        response_bytes_max: Option<usize>,
        options: &RequestOptions,
    ) -> StepResult {
        let node = self.replica.readable_node()?;
        let _restriction = self.permissions.restrict_reads(&options.callers);
        let activity = node.shared().activity.begin(Kind::Read, options.client(), [&*step.sql]);
        let _watching = activity.watch();
        let read =
            node.readers().step(step, response_bytes_max, self.settings.read_deadline(options));
        if let Err(ReadError::Broken(_)) = read {
            match damage_report(node) {
                Some(report) => return Err(SqlError::new(Code::UNAVAILABLE, report)),
                None => node.shared().damage.suspect(),
            }
        }
        read?
    }

    /// A linearizable permit for the snapshot of a client who may write, but not read. The leader
    /// would refuse that client a read index, but an empty rowid reservation gives the same one.
    pub(super) fn permit_writer(&self, options: &RequestOptions, done: PermitDone) {
        let me = self.shared_self();
        let timeout = options.linearizable_timeout;
        let reserved = Box::new(move |written: Result<Written, Error>| match written {
            Ok(Written { raft_index, .. }) => {
                let permitted =
                    |applied: Result<_, _>| done(applied.map(|()| ReadPermit::default()));
                me.replica.when_applied(raft_index, timeout, Box::new(permitted));
            }
            // An empty reservation changes nothing, so the client may safely retry.
            Err(Error::OutcomeUnknown { .. } | Error::LeadershipLost) => {
                done(Err(Error::NotLeader))
            }
            Err(error) => done(Err(error)),
        });
        let options = RequestOptions { idempotency_key: None, ..options.clone() };
        self.write_action(Action::Reserve(Reservation::default()), &options, false, reserved);
    }

    /// With `min_index`, a read of any level also waits until this node has applied so much. The
    /// leader is asked for its commit index, because it announces commits only a little later.
    fn behind_min_index(&self, options: &RequestOptions, done: PermitDone) -> PermitDone {
        let min_index = Index(options.min_index);
        let timeout = match options.timeout {
            NO_TIMEOUT => Duration::ZERO,
            timeout => timeout.min(MIN_INDEX_WAIT_MAX),
        };
        if min_index == Index(0) {
            return done;
        }
        let coordinator = self.shared_self();
        let request = Call::ReadIndex { level: ReadLevel::Weak, purpose: options.purpose };
        let request = request.in_name_of(options.callers.clone());
        // The check for a lost write comes after the wait, which may end in another epoch.
        let me = self.shared_self();
        let done = move |permit: Result<ReadPermit, Error>| {
            let check =
                |permit| check_not_lost(me.replica.node()?.shared(), min_index).map(|()| permit);
            done(permit.and_then(check));
        };
        // A permit's index can replace the wait, unless it is in an epoch that this replica has not
        // reached: the replica does not know yet which writes that epoch has lost.
        let is_covered = move |index: Index, applied: Index| {
            index >= min_index && !is_of_later_epoch(index, applied.max(min_index))
        };
        Box::new(move |permit| {
            let permit = match permit {
                Ok(permit) => permit,
                Err(error) => return done(Err(error)),
            };
            let replica = &coordinator.replica;
            if permit.raft_index.is_some_and(|index| is_covered(index, replica.applied_index())) {
                return done(Ok(permit));
            }
            coordinator.ask_commit_index(min_index, timeout, request);
            let on_applied: Done<()> = Box::new(move |applied| done(applied.map(|()| permit)));
            replica.when_applied(min_index, timeout, on_applied);
        })
    }

    /// A follower that has not applied `wanted` asks the leader how much is committed. Nobody waits
    /// for the response.
    fn ask_commit_index(&self, wanted: Index, timeout: Duration, request: CallWithCredentials) {
        let (Ok(node), Ok(Route::Leader(leader))) = (self.replica.node(), self.route()) else {
            return;
        };
        if node.applied() >= wanted {
            return;
        }
        let node = node.clone();
        let on_response = Box::new(move |response| {
            if let Ok(CallAnswer::Readable { term, index, .. }) = Stamp::detach(response).0 {
                node.hear_commit(term, index);
            }
        });
        leader.call(request, timeout, on_response);
    }

    /// The next step of a read that must know who leads, and the leader if that is another node.
    fn route_read(&self, read: &mut Read, now: Instant) -> (Step, Option<Leader<'_>>) {
        let route = self.route();
        let destination = route.as_ref().map(Route::destination).map_err(Error::clone);
        let step = read.routed(now, destination, self.replica.reading_node().shared());
        (step, if let Ok(Route::Leader(leader)) = route { Some(leader) } else { None })
    }
}

impl CoordinatorSettings {
    /// The deadline of a read that begins now.
    pub(super) fn read_deadline(&self, options: &RequestOptions) -> Instant {
        let limit = match options.db_timeout.is_zero() {
            true => self.read_timeout,
            false => options.db_timeout.min(self.read_timeout),
        };
        clock::now() + limit
    }
}

/// Drives a [`Read`] that has to wait.
struct Reading {
    coordinator: Arc<Coordinator>,
    read: Read,
    callers: Callers,
    purpose: ReadPurpose,
    done: PermitDone,
}

impl Reading {
    fn route(mut self: Box<Self>) {
        let coordinator = Arc::clone(&self.coordinator);
        let (step, leader) = coordinator.route_read(&mut self.read, clock::now());
        self.carry_out(step, leader);
    }

    /// Passes an event to the state machine, and carries out the step that it returns.
    fn advance(mut self: Box<Self>, event: impl FnOnce(&mut Read, &SharedState) -> Step) {
        let step = event(&mut self.read, self.coordinator.replica.reading_node().shared());
        self.carry_out(step, None);
    }

    fn carry_out(self: Box<Self>, step: Step, leader: Option<Leader<'_>>) {
        let coordinator = Arc::clone(&self.coordinator);
        let node = coordinator.replica.reading_node();
        let leader = || leader.expect("only a read that was routed to the leader goes there");
        match step {
            Step::Route => self.route(),
            Step::RouteAt(at) => drop(coordinator.timer().at(at, || self.route())),
            Step::Redirect { timeout } => leader().redirect(timeout, self.done),
            Step::Confirm => node.read_index(Box::new(|index| {
                self.advance(|read, node| read.confirmed(clock::now(), index, node));
            })),
            Step::Barrier => {
                let passed = Box::new(|permit| {
                    self.advance(|read, node| read.barrier_passed(clock::now(), permit, node))
                });
                permit_strong(node, passed);
            }
            Step::Ask { level, timeout } => {
                let leader = leader();
                let call = Call::ReadIndex { level, purpose: self.purpose };
                let address = leader.address.clone();
                let call = call.in_name_of(self.callers.clone());
                let on_response = Box::new(|response| {
                    self.advance(|read, node| {
                        read.on_response(clock::now(), response, address, node)
                    });
                });
                leader.call_while_it_leads(call, timeout, on_response);
            }
            Step::Await { index, term, timeout } => {
                if let Some(term) = term {
                    node.hear_commit(term, index);
                    // Only a weak read's index shows lag: others may not be applied anywhere yet.
                    if self.read.is_weak() {
                        coordinator.lag.note(node, index);
                    }
                }
                let applied = Box::new(move |applied: Result<(), Error>| {
                    self.advance(|read, node| {
                        debug_assert!(
                            applied.is_err() || index <= node.applier.applied.get(),
                            "a read goes on only when its index is applied"
                        );
                        read.applied(clock::now(), applied, node)
                    })
                });
                coordinator.replica.when_applied(index, timeout, applied);
            }
            Step::Finish(permit) => (self.done)(permit),
        }
    }
}

/// Why a read has failed, if the database is proven to be damaged.
fn damage_report(node: &NodeHandle) -> Option<String> {
    node.shared().review_damage(node.readers().path());
    node.shared().damage_report()
}

fn permit_strong(node: &NodeHandle, done: PermitDone) {
    let at_end = node.clone();
    node.barrier(move |entry| {
        if let Ok(Some(id)) = entry {
            at_end.shared().callers.strong_read_term.store(id.term.0, Ordering::Relaxed);
        }
        let raft_index = entry.map(|id| id.map(|id| id.index)).map_err(Error::from);
        done(raft_index.map(|raft_index| ReadPermit { raft_index, served_by: None }));
    });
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
