//! Serves the locks of hot statements, which are those that recently caused conflicts. It adds a
//! mutex and a timer to `machine::lock_table`. Sessions and other nodes call `step`, on any thread.
//!
//! The leader keeps the locks for all nodes. Nothing is stored or replicated: a new term has no
//! locks.

use crate::coordinator::machine::lock_table::{LockTable, Pass};
use crate::coordinator::replica::LocalReplica;
use crate::coordinator::timer::TimerHandle;
use ferrolite_base::sys::clock;
use ferrolite_transport::net::call::StatementLockStep;
use parking_lot::Mutex;
use raft::{Index, Term};
use std::sync::Arc;
use std::time::Duration;

/// How often the leases and the term are checked while there are locks.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Lets a transaction proceed, with the lock or without. Called exactly once, on any thread.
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

    /// Takes a lock for the transaction `id`, or renews or releases its locks. Only taking waits.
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

    /// Runs `work` under the mutex, and afterwards wakes the transactions that may proceed.
    fn with_locks(self: &Arc<Self>, work: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        let term = self.replica.node().map(|node| node.term()).unwrap_or_default();
        if state.term != term {
            state.term = term;
            state.table.clear();
        }
        work(&mut state);
        let must_watch = !state.table.is_empty() && !state.is_watched;
        state.is_watched |= must_watch;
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
