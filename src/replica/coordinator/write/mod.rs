//! The path of a write, which the HTTP API enters at `execute`. The write is proposed to
//! the Raft log here or forwarded to the leader, and gets its response once it is applied.
//!
//! A write that may be sent twice gets a request id, by which replicas apply it only once, and
//! `submit` retries it. `outbox` takes the writes of edge replicas. `idempotency` reports how long
//! ids are kept, and `decision_requests` asks the leader whether a long statement commits. `strict`
//! prepares a write under `-strict-requests`, `spill` keeps a long one on disk, and `returned` its
//! rows.

pub(super) mod decision_requests;
pub mod idempotency;
pub mod outbox;
pub(super) mod returned;
mod spill;
pub mod strict;
pub(super) mod submit;

use super::machine::write::{lock_wait_max, written};
use super::routing::leader::Route;
use super::{Coordinator, CoordinatorSettings, Done, Error, RequestOptions, Session, activity};
use crate::activity::Activity;
use crate::legacy::temporary_tables;
use crate::node::NodeHandle;
use crate::node::handle::ApplyDone;
use ferrolite_base::auth::{AccessControl, Callers};
use ferrolite_base::command::request_id::{KeyError, Lifetime};
use ferrolite_base::command::{Action, Request, RequestId, SessionState, StatementResult};
use raft::Index;
use std::sync::Arc;
use std::time::Duration;
use submit::{Submission, random_id};

impl Coordinator {
    /// Keeps the rows of a write until a worker encodes them. It never waits for memory.
    pub fn keep_rows(&self, written: &mut Written) -> returned::Returned {
        returned::Returned::keep(&self.settings.data_dir, &mut written.results)
    }
}

/// The result of a write, or of a request that went through the log.
pub struct Written {
    pub results: Vec<StatementResult>,
    pub raft_index: Index,
    /// The Raft address of the leader that this node asked; `None`: this node leads.
    pub served_by: Option<String>,
    /// The results are the stored ones of an earlier request with the same id.
    pub is_repeat: bool,
}

/// Called exactly once, on any thread.
pub type WriteDone = Done<Written>;

/// Where a write goes. The callback is handed back unless routing has used it.
enum WriteRoute<'a> {
    Known(Route<'a>, WriteDone),
    /// The write is to wait for the next leader.
    AwaitsLeader(WriteDone),
    /// The client gets an error or a redirect.
    Declined,
}

/// A client's `db_timeout` becomes a number of steps of SQLite's virtual machine before the write
/// is logged: this many for each millisecond. Every replica then stops at the same step, whatever
/// its clock says. A small machine runs about this many; a fast one runs more.
const VM_STEPS_PER_MS: u64 = 20_000;

impl Coordinator {
    /// `/db/execute`: through the log.
    pub fn execute(&self, request: Request, options: &RequestOptions, done: WriteDone) {
        self.write(request, options, Action::Execute, done);
    }

    /// `/db/request` with a write in it, or at level strong: through the log.
    pub fn request(&self, request: Request, options: &RequestOptions, done: WriteDone) {
        self.write(request, options, Action::Request, done);
    }

    /// `/db/load` with SQL text: through the log as one string, in which transactions may begin and
    /// end.
    pub fn load_text(&self, request: Request, options: &RequestOptions, done: WriteDone) {
        self.write(request, options, Action::Script, done);
    }

    /// Opens a session (one client connection, with its transactions) that starts in this state and
    /// checks its callers against `access`.
    pub fn open_session(&self, access: &Arc<AccessControl>, state: SessionState) -> Session {
        Session::new(self.shared_self(), Arc::clone(access), state)
    }
}

impl Coordinator {
    fn write(
        &self,
        mut request: Request,
        options: &RequestOptions,
        action: fn(Request) -> Action,
        done: WriteDone,
    ) {
        if let Err(error) = Self::check_statements(&request.statements) {
            return done(Err(error));
        }
        request.vm_steps_max = self.settings.vm_steps_max(options);
        let action = action(request);
        match temporary_tables::as_batch(&action) {
            Some((batch, plan)) => {
                temporary_tables::write(self, action, batch, plan, options, done)
            }
            None => self.write_action(action, options, options.once, done),
        }
    }

    pub(crate) fn write_with_id(
        &self,
        action: Action,
        id: Result<RequestId, KeyError>,
        options: &RequestOptions,
        done: WriteDone,
    ) {
        let id = match id {
            Ok(id) => id,
            Err(error) => return done(Err(Error::invalid_key(error))),
        };
        let done = match self.route_for_write(options, done) {
            WriteRoute::Known(_, done) | WriteRoute::AwaitsLeader(done) => done,
            WriteRoute::Declined => return,
        };
        let callers = options.callers.clone();
        let id = match self.permissions.own_sender(&action, &callers, id.is_from_client()) {
            Ok(sender) => id.sent_by(sender),
            Err(error) => return done(Err(error)),
        };
        Submission::new(self.shared_self(), action, id, callers, options.timeout, done).attempt();
    }

    /// As [`Coordinator::route_for_client`], but waits for a leader that is expected soon.
    fn route_for_write(&self, options: &RequestOptions, done: WriteDone) -> WriteRoute<'_> {
        let route = self.route();
        if route.is_err() && !options.redirect && self.restart.expects_leader() {
            return WriteRoute::AwaitsLeader(done);
        }
        let redirect = options.redirect.then_some(options.timeout);
        match self.admit_client(route, redirect, done) {
            Some((route, done)) => WriteRoute::Known(route, done),
            None => WriteRoute::Declined,
        }
    }

    /// With `once`, the action gets a request id even if this node leads.
    pub(crate) fn write_action(
        &self,
        action: Action,
        options: &RequestOptions,
        once: bool,
        done: WriteDone,
    ) {
        let (route, done) = match self.route_for_write(options, done) {
            WriteRoute::Known(route, done) => (Some(route), done),
            WriteRoute::AwaitsLeader(done) => (None, done),
            WriteRoute::Declined => return,
        };
        if let Some(Route::Here(node)) = route {
            if node.is_quarantined() {
                // A quarantined replica applies nothing until it is repaired: the write would hang.
                return done(Err(Error::Quarantined));
            }
            // In the common case the write is never resent, and needs no request id. It needs one
            // if leadership may move first: in a transfer or a stop, or while the write waits.
            let _ahead_of_transfer = node.shared().leadership.unrepeatable_writes.read();
            let may_move = node.shared().expects_transfer()
                || self.restart.is_draining()
                || self.restart.stopping.is_frozen()
                || node.is_write_lock_taken()
                || node.shared().upgrade.is_rising();
            // A user's grants travel in the request id, so they need one too.
            let is_plain = !self.permissions.may_have_grants(&options.callers)
                && self.permissions.guard_of(&action, &options.callers).is_none();
            if options.idempotency_key.is_none() && !once && is_plain && !may_move {
                if let Err(error) = check_texts(node, &action) {
                    return done(Err(error));
                }
                let activity = activity::begin_write(node, options.client(), &action);
                let wait_max = lock_wait_max(options.timeout);
                let label = activity.label();
                return node.propose_within(action, wait_max, label, apply_done(activity, done));
            }
        }
        let callers = options.callers.clone();
        let key = options.idempotency_key.as_deref().map(|key| (key, options.key_lifetime));
        self.submit(action, callers, key, options.timeout, done);
    }

    /// Applies an action exactly once, even if the leader changes. The request id is made from the
    /// client's `key`, or is random. The leader must permit the action to `callers`.
    pub(super) fn submit(
        &self,
        action: Action,
        callers: Callers,
        key: Option<(&[u8], Lifetime)>,
        timeout: Duration,
        done: WriteDone,
    ) {
        let node = match self.replica.node() {
            Ok(node) => node,
            Err(error) => return done(Err(error)),
        };
        let id = match key {
            Some((key, lifetime)) => RequestId::from_client(key, Index(0), &action)
                .map(|id| id.kept_for(lifetime))
                .map_err(Error::invalid_key),
            // The id is new, so no entry up to the applied one can carry it.
            None => random_id().map(|id| RequestId::from_server(id, node.applied())),
        };
        let id = id.and_then(|id| {
            let sender = self.permissions.own_sender(&action, &callers, key.is_some())?;
            Ok(id.sent_by(sender))
        });
        match id {
            Ok(id) => {
                Submission::new(self.shared_self(), action, id, callers, timeout, done).attempt()
            }
            Err(error) => done(Err(error)),
        }
    }
}

impl CoordinatorSettings {
    pub(super) fn vm_steps_max(&self, options: &RequestOptions) -> u64 {
        vm_steps(options.db_timeout, self.write_steps_max)
    }
}

/// Keeps a request out of the log that every replica would have to refuse. The batch of a queue
/// was checked in its parts.
fn check_texts(node: &NodeHandle, action: &Action) -> Result<(), Error> {
    let request = action.request().filter(|it| !it.queued);
    request.map_or(Ok(()), |it| node.check_texts(&it.statements)).map_err(Error::Request)
}

/// Turns the node's result into the coordinator's.
fn apply_done(activity: Activity, done: WriteDone) -> ApplyDone {
    Box::new(move |applied| {
        drop(activity);
        done(applied.map_err(Error::from).and_then(|entry| written(entry.id, entry.outcome)));
    })
}

/// The limit that goes into the log entry: the client's, but never more than the server's. 0: there
/// is no limit. A `db_timeout` of zero means that the client has none.
fn vm_steps(db_timeout: Duration, steps_max: Option<u64>) -> u64 {
    if db_timeout.is_zero() {
        return steps_max.unwrap_or(0);
    }
    let steps = db_timeout.as_micros() * u128::from(VM_STEPS_PER_MS) / 1000;
    u64::try_from(steps).unwrap_or(u64::MAX).clamp(1, steps_max.unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_write_has_a_limit_and_a_clients_own_never_exceeds_it() {
        const MAX: u64 = 1_000_000;
        let ms = Duration::from_millis;
        assert_eq!(vm_steps(Duration::ZERO, Some(MAX)), MAX);
        assert_eq!(vm_steps(ms(1), Some(MAX)), VM_STEPS_PER_MS);
        assert_eq!(vm_steps(ms(3_600_000), Some(MAX)), MAX);
        assert_eq!(vm_steps(Duration::MAX, Some(MAX)), MAX);
        assert_eq!(vm_steps(Duration::from_nanos(1), Some(MAX)), 1);
        assert_eq!(vm_steps(Duration::ZERO, None), 0);
        assert_eq!(vm_steps(ms(2), None), 2 * VM_STEPS_PER_MS);
    }
}
