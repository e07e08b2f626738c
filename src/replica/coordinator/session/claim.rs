//! A [`Claim`] is a transaction's hold on the cluster's write lock, or on the locks of its hot
//! (often conflicting) statements. It asks the leader for them, renews their lease as
//! `machine::lease` decides, and gives them back. Without its locks a transaction can still commit,
//! but may conflict. The timer renews the lease, so a busy node does not lose a lock.
//!
//! A client is silent if it sends no request for `-write-lock-idle`. Its transaction still keeps
//! the write lock until another write waits, and then yields: it gives the lock up and, ahead of
//! all waiting writes, reserves the rowids of its new rows so that none of those writes takes them.
//! It also yields to a new leader, which knows nothing of its lock.

use crate::coordinator::access::error_of;
use crate::coordinator::contention::statement_locks::Passed;
use crate::coordinator::machine::lease::{Lease, RENEW_INTERVAL};
use crate::coordinator::machine::lock_table::Pass;
use crate::coordinator::messages::response::LockDecision;
use crate::coordinator::routing::leader::Route;
use crate::coordinator::timer::TimerKey;
use crate::coordinator::write::submit::Submission;
use crate::coordinator::{Coordinator, Done, Error};
use crate::node::handle::ReadDone;
use crate::node::repair::verify::Stamp;
use ferrolite_base::auth::{Callers, Operation};
use ferrolite_base::command::{Action, RequestId, Reservation, RowidRange};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_base::sys::{admission, clock};
use ferrolite_transport::net::call::{
    ANY_LOCK_HOLDER, Call, CallAnswer, StatementLockStep, WriteLockStep,
};
use parking_lot::{Mutex, MutexGuard};
use raft::{Index, Term};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The timeout of a call whose response no client awaits.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Shorter than the retry interval of writes that wait for a new leader, so that the holder's
/// reservation reaches that leader first.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The leader does not know a request's timeout. So a waiter insists when it has this much left.
const INSIST_TIME: Duration = Duration::from_millis(1800);

/// Which locks a claim is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Locks {
    Write,
    /// The locks of all the transaction's hot statements.
    Statements,
}

/// The locks that a transaction holds or has asked for. Dropping the claim gives them back.
pub struct Claim(Arc<Shared>);

struct Shared {
    locks: Locks,
    coordinator: Arc<Coordinator>,
    id: u64,
    callers: Callers,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    lease: Lease,
    /// The next renewal. Set as long as the leader may list the transaction as holder or waiter.
    renewal: Option<TimerKey>,
    /// The log index of the transaction's commit, which this node may not have applied yet.
    committed: Index,
    /// By table, the largest rowid that the holder of the write lock has given to a new row.
    rowids: BTreeMap<String, i64>,
    has_yielded: bool,
    /// The term in which the write lock was granted.
    term: Option<Term>,
    /// The timer job of [`Shared::poll_leader`]. It stays set when the polling has ended.
    leader_poll: Option<TimerKey>,
    /// A write runs whose rowids are not noted yet.
    is_assigning: bool,
    yields_after_write: bool,
}

/// The leader's response to a request for the write lock.
struct LockResponse {
    /// This node must apply the log up to here before the transaction begins.
    index: Index,
    /// The leader's digest, which this replica must match.
    stamp: Option<Stamp>,
    /// The term of the grant. Without one, the transaction goes on without the lock.
    granted_in: Option<Term>,
}

/// A guard around a write. It postpones yielding until the write's rowids are noted.
pub struct Assigning(Arc<Shared>);

impl Drop for Assigning {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.is_assigning = false;
        if state.yields_after_write {
            self.0.yield_now(state);
        }
    }
}

impl Claim {
    pub fn new(locks: Locks, coordinator: Arc<Coordinator>, id: u64, callers: Callers) -> Claim {
        Claim(Arc::new(Shared { locks, coordinator, id, callers, state: Mutex::default() }))
    }

    fn queue(&self, waits_until: Instant) -> Arc<Shared> {
        let mut state = self.0.state.lock();
        state.lease.wait(waits_until);
        self.0.renew_later(&mut state);
        Arc::clone(&self.0)
    }

    /// `passed` runs when this node has applied what the earlier holders of `key` have written. It
    /// may take `timeout` to get there. After `wait_max` the transaction goes on without locks.
    pub fn take_statement_lock(
        &self,
        key: u64,
        wait_max: Duration,
        timeout: Duration,
        passed: Passed,
    ) {
        let claim = self.queue(clock::now() + wait_max);
        let passed = Box::new(move |pass: Pass| {
            claim.state.lock().lease.resume();
            claim.coordinator.replica.when_applied(
                pass.index,
                timeout,
                Box::new(move |_| passed(pass)),
            );
        });
        self.0.lock_statement(StatementLockStep::Take { key }, wait_max, passed);
    }

    /// `done` runs when the transaction can begin: this node has applied everything before the
    /// lock, and is as fresh as for a linearizable read. It may take `timeout` to get there. At
    /// `waits_until` the transaction leaves the queue and begins without the lock.
    pub fn take_write_lock(&self, waits_until: Instant, timeout: Duration, done: Done<()>) {
        let claim = self.queue(waits_until);
        let granted = move |grant: Result<LockResponse, Error>| match grant {
            Ok(_) if mutant!("lock_before_the_node_has_applied") => {
                claim.state.lock().lease.resume();
                done(Ok(()));
            }
            Ok(LockResponse { index, stamp, granted_in }) => {
                claim.state.lock().lease.resume();
                // The transaction may have left the queue while the grant was on its way.
                let is_queued = claim.state.lock().renewal.is_some();
                match granted_in.filter(|_| is_queued) {
                    Some(term) => claim.state.lock().term = Some(term),
                    None => claim.forgo(),
                }
                let node = claim.coordinator.replica.reading_node().clone();
                let applied = Box::new(move |applied: Result<(), Error>| {
                    debug_assert!(
                        applied.is_err() || index <= node.applied(),
                        "the holder of the lock begins on the newest data"
                    );
                    match (applied, stamp) {
                        // Waiting for the replica to match, with the lock, would block all writes.
                        (Ok(()), Some(stamp)) if !node.shared().agrees_with(&stamp) => {
                            done(Err(Error::Quarantined));
                        }
                        (applied, _) => done(applied),
                    }
                });
                claim.coordinator.replica.when_applied(index, timeout, applied);
            }
            Err(error) => done(Err(error)),
        };
        match self.0.coordinator.route() {
            Err(error) => granted(Err(error)),
            Ok(Route::Here(node)) => {
                let id = self.0.id;
                let leader = node.clone();
                let response_at = move |index| {
                    let granted_in = leader.is_write_lock_of(id).then(|| leader.term());
                    LockResponse { index, stamp: None, granted_in }
                };
                let responded: ReadDone =
                    Box::new(|index| granted(index.map(response_at).map_err(Error::from)));
                node.acquire_write_lock(id, responded);
            }
            Ok(Route::Leader(leader)) => {
                let coordinator = Arc::clone(&self.0.coordinator);
                let on_response = Box::new(move |response| match Stamp::detach(response) {
                    (Ok(response), stamp) => {
                        let Some(decision) = LockDecision::decode(&response) else {
                            return granted(Err(error_of(Ok(response), Operation::Execute)));
                        };
                        let LockDecision { term, index, is_granted } = decision;
                        let index = stamp.map_or(index, |stamp| index.max(stamp.index()));
                        coordinator.replica.reading_node().hear_commit(term, index);
                        let granted_in = is_granted.then_some(term);
                        granted(Ok(LockResponse { index, stamp, granted_in }));
                    }
                    (Err(_), _) => granted(Err(Error::NotLeader)),
                });
                let call = Call::Turn { id: self.0.id, step: WriteLockStep::Take };
                let call = call.in_name_of(self.0.callers.clone());
                leader.call_while_it_leads(call, timeout, on_response);
            }
        }
    }

    /// A request of the client has begun.
    pub fn begin_request(&self) {
        self.0.state.lock().lease.resume();
    }

    /// Runs and times a write of the transaction. The applier will need about as long for it.
    pub fn timing<T>(&self, follows_schema_change: bool, write: impl FnOnce() -> T) -> T {
        self.0.state.lock().lease.begin_write(clock::now(), follows_schema_change);
        let result = write();
        self.0.state.lock().lease.end_write(clock::now());
        result
    }

    /// The request is answered, and the client's silence begins.
    pub fn end_request(&self) {
        let Ok(node) = self.0.coordinator.replica.node() else { return };
        let until = clock::now() + node.shared().write_lock.times.lock().idle;
        self.0.state.lock().lease.pause(until, admission::overloads());
    }

    /// Begins a write that may insert rows. Call it before asking [`Claim::has_yielded`].
    pub fn assigning(&self) -> Assigning {
        let state = self.0.state.lock();
        match self.0.has_new_leader(&state) {
            true => self.0.yield_now(state),
            false => drop(state),
        }
        self.0.state.lock().is_assigning = true;
        Assigning(Arc::clone(&self.0))
    }

    /// Notes rowids to reserve when yielding. The first call starts the polling for a new leader.
    pub fn note_rowids(&self, assigned: &[RowidRange]) {
        let mut state = self.0.state.lock();
        if state.leader_poll.is_none() {
            state.leader_poll = Some(self.0.after(LEADER_POLL_INTERVAL, Shared::poll_leader));
        }
        for range in assigned {
            let largest = state.rowids.entry(range.table.clone()).or_insert(i64::MIN);
            *largest = (range.end() - 1).max(*largest);
        }
    }

    /// Whether the transaction has yielded or never got the write lock, and so reserves its rowids.
    pub fn has_yielded(&self) -> bool {
        self.0.state.lock().has_yielded
    }

    /// As [`Claim::has_yielded`], but forgets the rowids, so no reservation overtakes the commit.
    pub fn has_yielded_before_commit(&self) -> bool {
        let mut state = self.0.state.lock();
        state.rowids.clear();
        state.has_yielded
    }

    pub fn note_commit(&self, index: Index) {
        self.0.state.lock().committed = index;
    }

    /// The transaction has not got the write lock, so it must reserve all its rowids.
    pub fn forgo(&self) {
        self.0.forgo();
    }

    /// The transaction goes on without the locks.
    pub fn give_back(&self) {
        self.0.give_back();
    }

    /// A callback that does [`Claim::give_back`] later, on any thread.
    pub fn releaser(&self) -> impl FnOnce() + Send + use<> {
        let claim = Arc::downgrade(&self.0);
        move || {
            if let Some(claim) = claim.upgrade() {
                claim.give_back();
            }
        }
    }

    /// Ends the claim without telling the leader, which frees the write lock itself at a COMMIT.
    /// Returns false if the claim had ended already.
    pub fn stop_renewing(&self) -> bool {
        self.0.stop_renewing()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.give_back();
        if let Some(poll) = self.0.state.lock().leader_poll.take() {
            self.0.coordinator.timer().cancel(poll);
        }
    }
}

impl Shared {
    fn forgo(&self) {
        self.state.lock().has_yielded = true;
        self.give_back();
    }

    fn give_back(&self) {
        if self.stop_renewing() {
            self.end();
        }
    }

    fn stop_renewing(&self) -> bool {
        let Some(renewal) = self.state.lock().renewal.take() else { return false };
        self.coordinator.timer().cancel(renewal);
        true
    }

    fn renew_later(self: &Arc<Self>, state: &mut State) {
        let now = clock::now();
        let wait = state.lease.due_at(now).saturating_duration_since(now);
        let renewal = self.after(wait, Shared::renew);
        let earlier = state.renewal.replace(renewal);
        if let Some(earlier) = earlier {
            self.coordinator.timer().cancel(earlier);
        }
    }

    /// Runs `job` after `wait`, unless the claim is gone by then.
    fn after(self: &Arc<Self>, wait: Duration, job: fn(&Arc<Self>)) -> TimerKey {
        let claim = Arc::downgrade(self);
        self.coordinator.timer().after(wait, move || {
            if let Some(claim) = claim.upgrade() {
                job(&claim);
            }
        })
    }

    /// Whether the write lock was granted in an earlier term, and the current leader is known.
    fn has_new_leader(&self, state: &State) -> bool {
        let term = self.coordinator.replica.reading_node().term();
        state.term.is_some_and(|granted| granted < term) && self.coordinator.route().is_ok()
    }

    /// A timer job that repeats until there is a new leader, and then yields. That leader does not
    /// know of the lock, and would give this transaction's rowids to other inserts.
    fn poll_leader(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let has_rowids_to_reserve = !state.rowids.is_empty();
        let holds_lock = state.renewal.is_some();
        if !has_rowids_to_reserve || !holds_lock {
            return;
        }
        if self.has_new_leader(&state) {
            return self.yield_within(state, RENEW_INTERVAL);
        }
        state.leader_poll = Some(self.after(LEADER_POLL_INTERVAL, Shared::poll_leader));
    }

    /// A timer job that renews the lease, or gives the locks up if their time is over.
    fn renew(self: &Arc<Self>) {
        let mut state = self.state.lock();
        let renewal = state.renewal.take();
        if renewal.is_none() {
            return;
        }
        // How long applying the commit may take. `None`: the time for the lock is over.
        let needed = state.lease.renew(clock::now(), admission::overloads());
        let is_silent = state.lease.is_silent(clock::now());
        let can_yield = self.locks == Locks::Write;
        if needed.is_none() && !(is_silent && can_yield) {
            drop(state);
            return self.end();
        }
        self.renew_later(&mut state);
        let is_migration = !is_silent && state.lease.is_migration(clock::now());
        let wait_left = state.lease.wait_left(clock::now());
        let insists = wait_left.map_or(is_migration, |left| left < INSIST_TIME);
        drop(state);
        if self.locks == Locks::Statements {
            return self.notify(StatementLockStep::Renew);
        }
        if insists {
            return self.hold();
        }
        let claim = Arc::clone(self);
        self.coordinator.notify_leader(self.id, WriteLockStep::Renew, &self.callers, move |left| {
            // Only the holder gives way. A waiter keeps its place.
            if wait_left.is_some() {
                return;
            }
            let needed = needed.unwrap_or_default();
            // A reservation needs some time to get ahead of the waiting write.
            if can_yield && left >= RENEW_INTERVAL / 2 {
                claim.yield_if_due(left, needed);
            } else if left < needed {
                claim.end();
            }
        });
    }

    /// Yields if the client is silent, or if a waiting write has too little time `left` for this
    /// transaction's commit, which takes `needed`.
    fn yield_if_due(self: &Arc<Self>, left: Duration, needed: Duration) {
        let state = self.state.lock();
        // Yield before the leader takes the lock away, because then no rowids would be reserved.
        if left < needed + 2 * RENEW_INTERVAL || state.lease.is_silent(clock::now()) {
            self.yield_within(state, left.saturating_sub(RENEW_INTERVAL / 2));
        }
    }

    /// Yields when the current write has ended, or after `wait_max`.
    fn yield_within(self: &Arc<Self>, mut state: MutexGuard<'_, State>, wait_max: Duration) {
        if !state.is_assigning {
            return self.yield_now(state);
        }
        state.yields_after_write = true;
        self.after(wait_max, |claim| claim.yield_now(claim.state.lock()));
    }

    /// Gives the write lock up, and reserves the noted rowids if there are any.
    fn yield_now(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        let Some(renewal) = state.renewal.take() else { return };
        state.has_yielded = true;
        let range = |(table, first)| RowidRange { table, first, count: 1 };
        let wanted: Vec<_> = std::mem::take(&mut state.rowids).into_iter().map(range).collect();
        drop(state);
        self.coordinator.timer().cancel(renewal);
        if wanted.is_empty() {
            return self.end();
        }
        let coordinator = Arc::clone(&self.coordinator);
        let claim = Arc::clone(self);
        let action = Action::Reserve(Reservation { wanted });
        let key = u128::from(self.id).to_le_bytes();
        let applied = coordinator.replica.applied_index();
        let id = RequestId::from_server(key, applied);
        // The reservation ends the lock, unless it is refused.
        let done = Box::new(move |_| claim.end());
        Submission::new(coordinator, action, id, self.callers.clone(), CALL_TIMEOUT, done)
            .attempt_without_waiting();
    }

    /// Renews and insists: a migration keeps the lock, and a waiter has the holder give way.
    fn hold(&self) {
        match self.coordinator.route() {
            Ok(Route::Here(node)) => node.hold_write_lock(self.id),
            Ok(Route::Leader(leader)) => {
                let call = Call::HoldWriteLock { id: self.id }.in_name_of(self.callers.clone());
                leader.call(call, CALL_TIMEOUT, Box::new(drop));
            }
            Err(_) => {}
        }
    }

    /// Renews or releases the statement locks. If the message is lost, the lease runs out.
    fn notify(&self, step: StatementLockStep) {
        self.lock_statement(step, CALL_TIMEOUT, Box::new(drop));
    }

    /// Takes a step on the node that keeps the locks of statements. If the leader does not respond
    /// within `timeout`, or is replaced, the transaction gets a pass without the lock.
    fn lock_statement(&self, step: StatementLockStep, timeout: Duration, passed: Passed) {
        let coordinator = &self.coordinator;
        let id = self.id;
        let (leader, node) = match (coordinator.route(), coordinator.replica.node()) {
            (Ok(Route::Leader(leader)), Ok(node)) => (leader, node.clone()),
            _ => return coordinator.contention.statement_locks.step(id, step, passed),
        };
        let on_response = Box::new(move |response| match response {
            Ok(CallAnswer::StatementLock { term, index, was_contended }) => {
                node.hear_commit(term, index);
                passed(Pass { index, was_contended });
            }
            _ => passed(Pass::default()),
        });
        let call = Call::StatementLock { id, step }.in_name_of(self.callers.clone());
        leader.call_while_it_leads(call, timeout, on_response);
    }

    /// Tells the node that keeps the locks to release them.
    fn end(&self) {
        if self.locks == Locks::Statements {
            let index = self.coordinator.replica.applied_index().max(self.state.lock().committed);
            return self.notify(StatementLockStep::End { index });
        }
        self.coordinator.notify_leader(self.id, WriteLockStep::End, &self.callers, |_| {});
    }
}

impl Coordinator {
    /// Has the holder of the write lock yield to the writes that wait for it. Never blocks.
    pub(in crate::coordinator) fn release_writes(&self, callers: &Callers) {
        self.notify_leader(ANY_LOCK_HOLDER, WriteLockStep::End, callers, |_| {});
    }

    /// Renews the write lock or ends it. If the message is lost, the lease runs out. If writes wait
    /// for the lock, `writes_wait` learns how much longer they can.
    fn notify_leader(
        &self,
        id: u64,
        step: WriteLockStep,
        callers: &Callers,
        writes_wait: impl FnOnce(Duration) + Send + 'static,
    ) {
        match self.route() {
            Ok(Route::Here(node)) => {
                node.keep_write_lock(id, step == WriteLockStep::Renew);
                if let Some(left) = node.writes_can_wait() {
                    writes_wait(left);
                }
            }
            Ok(Route::Leader(leader)) => {
                let on_response = Box::new(|response| {
                    if let Ok(CallAnswer::WritesWait { left }) = response {
                        writes_wait(left);
                    }
                });
                let call = Call::Turn { id, step }.in_name_of(callers.clone());
                leader.call(call, CALL_TIMEOUT, on_response);
            }
            Err(_) => {}
        }
    }
}
