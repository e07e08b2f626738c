//! Keeps the locks of hot statements (`machine::lock_table`), and finds the node that keeps them.
//! Any thread.
//!
//! That is the leader. Below feature level 5 it may not know them, so each node keeps those of its
//! own transactions. Nothing is stored or replicated, and a new term begins without locks.

use super::Coordinator;
use super::leader::{Leader, Route};
use super::machine::lock_table::{LockTable, Pass};
use crate::auth::Callers;
use crate::command::Level;
use crate::net::call::{Call, CallAnswer, StatementLockStep};
use crate::sys::clock;
use parking_lot::Mutex;
use raft::{Index, Term};
use std::time::Duration;

/// While there are locks, their leases and the term are checked so often.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Called exactly once, on any thread.
pub(super) type Passed = Box<dyn FnOnce(Pass) + Send>;

#[derive(Default)]
pub(super) struct StatementLocks(Mutex<State>);

#[derive(Default)]
struct State {
    table: LockTable<Passed>,
    term: Term,
    is_watched: bool,
}

impl Coordinator {
    /// The node that keeps the locks, unless that is this one.
    fn lock_keeper(&self) -> Option<Leader<'_>> {
        match self.route() {
            Ok(Route::Leader(leader)) if self.node().ok()?.level() >= Level::FIFTH => Some(leader),
            _ => None,
        }
    }

    /// Takes a step for the transaction `id`. If the leader does not answer within `timeout`, or
    /// is replaced, the transaction gets a pass without the lock.
    pub(super) fn lock_statement(
        &self,
        (id, step): (u64, StatementLockStep),
        callers: &Callers,
        timeout: Duration,
        passed: Passed,
    ) {
        let (Some(leader), Ok(node)) = (self.lock_keeper(), self.node().cloned()) else {
            return self.lock_statement_here(id, step, passed);
        };
        let answered = Box::new(move |answer| match answer {
            Ok(CallAnswer::StatementLock { term, index, was_contended }) => {
                node.hear_commit(term, index);
                passed(Pass { index, was_contended });
            }
            _ => passed(Pass::default()),
        });
        let call = Call::StatementLock { id, step }.in_name_of(callers.clone());
        leader.call_while_it_leads(call, timeout, answered);
    }

    pub(super) fn lock_statement_here(&self, id: u64, step: StatementLockStep, passed: Passed) {
        match step {
            StatementLockStep::Take { key } => {
                return self.with_locks(|state| state.table.take(id, key, passed, clock::now()));
            }
            StatementLockStep::Renew => self.with_locks(|it| it.table.renew(id, clock::now())),
            StatementLockStep::End { index } => self.with_locks(|it| it.table.release(id, index)),
        }
        passed(Pass { index: Index(0), was_contended: false });
    }

    fn with_locks(&self, work: impl FnOnce(&mut State)) {
        let mut state = self.statement_locks.0.lock();
        let term = self.node().map(|node| node.term()).unwrap_or_default();
        if std::mem::replace(&mut state.term, term) != term {
            state.table.clear();
        }
        work(&mut state);
        let must_watch = !state.table.is_empty() && !std::mem::replace(&mut state.is_watched, true);
        let passes = state.table.passes();
        drop(state);
        passes.into_iter().for_each(|(passed, pass)| passed(pass));
        if must_watch {
            self.watch_locks();
        }
    }

    fn watch_locks(&self) {
        let coordinator = self.shared_self();
        self.timer().after(WATCH_INTERVAL, move || {
            coordinator.with_locks(|state| {
                state.is_watched = false;
                state.table.expire(clock::now(), coordinator.applied_index());
            });
        });
    }
}
