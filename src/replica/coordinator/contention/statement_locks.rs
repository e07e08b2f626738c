//! Keeps the locks of hot statements (`machine::lock_table`). Any thread.
//!
//! The leader keeps those of all nodes. Below feature level 5 it may not know them, so each node
//! keeps those of its own transactions. Nothing is stored or replicated, and a new term begins
//! without locks.

use crate::coordinator::machine::lock_table::{LockTable, Pass};
use crate::coordinator::replica::LocalReplica;
use crate::coordinator::timer::TimerHandle;
use ferrolite_base::sys::clock;
use ferrolite_transport::net::call::StatementLockStep;
use parking_lot::Mutex;
use raft::{Index, Term};
use std::sync::Arc;
use std::time::Duration;

/// While there are locks, their leases and the term are checked so often.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Called exactly once, on any thread.
pub(in crate::coordinator) type Passed = Box<dyn FnOnce(Pass) + Send>;

pub(in crate::coordinator) struct StatementLocks {
    replica: Arc<LocalReplica>,
    timer: TimerHandle,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    table: LockTable<Passed>,
    term: Term,
    is_watched: bool,
}

impl StatementLocks {
    pub fn new(replica: Arc<LocalReplica>, timer: TimerHandle) -> Arc<StatementLocks> {
        Arc::new(StatementLocks { replica, timer, state: Mutex::default() })
    }

    /// Takes a step for the transaction `id`.
    pub fn step(self: &Arc<Self>, id: u64, step: StatementLockStep, passed: Passed) {
        match step {
            StatementLockStep::Take { key } => {
                return self.with_locks(|state| state.table.take(id, key, passed, clock::now()));
            }
            StatementLockStep::Renew => self.with_locks(|it| it.table.renew(id, clock::now())),
            StatementLockStep::End { index } => self.with_locks(|it| it.table.release(id, index)),
        }
        passed(Pass { index: Index(0), was_contended: false });
    }

    fn with_locks(self: &Arc<Self>, work: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let term = self.replica.node().map(|node| node.term()).unwrap_or_default();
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

    fn watch_locks(self: &Arc<Self>) {
        let locks = Arc::clone(self);
        self.timer.after(WATCH_INTERVAL, move || {
            locks.with_locks(|state| {
                state.is_watched = false;
                state.table.expire(clock::now(), locks.replica.applied_index());
            });
        });
    }
}
