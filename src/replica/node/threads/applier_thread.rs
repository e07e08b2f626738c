//! The thread that executes committed entries in SQLite. It feeds the raft thread's messages to the
//! state machine `node::applier`, runs its tasks, and carries out their effects. The server calls
//! `run`, and the simulator calls `step`.
//!
//! It waits only for its inbox, the disk, the log's sync (`early_apply`), the decision about a long
//! statement or a large write, and capacity in the inbox of the raft thread. The only foreign code
//! that it runs are short completions, which must return at once.

pub use crate::node::applier::{ApplierInput, Committed, CompactionPolicy};

use super::inbox::{Inbox, InboxSender, Quiet};
use super::spawn::stop_process;
use crate::node::applier::{ApplyMachine, Effect, Task, Work};
use crate::node::consensus::RaftInput;
use crate::node::database::Database;
use crate::node::repair::crash_note::CrashNote;
use crate::node::repair::verify;
use crate::node::snapshots::pins::Pin;
use crate::node::state::shared::SharedState;
use ferrolite_base::sys::clock;
use ferrolite_base::telemetry::{metrics, vars};
use ferrolite_sql::session::prefetch::Prefetch;
use ferrolite_sql::{HashSource, Readers};
use raft::LogId;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// Inputs from the raft thread that may wait here. The raft thread keeps the rest and goes on.
pub const APPLIER_INBOX_MAX: usize = 64;

/// How often the disk is checked while the applier waits for space.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub struct ApplierThread {
    applier: ApplyMachine,
    pub(crate) inbox: Inbox<ApplierInput>,
    raft_tx: InboxSender<RaftInput>,
    state: Arc<SharedState>,
    prefetch: Prefetch,
    /// Starts hashing a snapshot to compare replicas. The simulator replaces it to avoid a thread.
    pub(crate) hash: Hasher,
}

type Hasher = Box<dyn Fn(HashSource, Pin, Arc<SharedState>) + Send>;

impl ApplierThread {
    pub(crate) fn create(
        writer: Database,
        readers: Arc<Readers>,
        inbox: Inbox<ApplierInput>,
        raft_tx: InboxSender<RaftInput>,
        state: Arc<SharedState>,
        policy: CompactionPolicy,
        note: CrashNote,
    ) -> Self {
        let wake = raft_tx.clone();
        // If its inbox is full, the raft thread is about to run anyway.
        let wake = Box::new(move |()| drop(wake.try_send(RaftInput::Applied)));
        let _ = state.applying.wake_raft.set(wake);
        let prefetch = Prefetch::new(Arc::clone(&readers));
        let applier = ApplyMachine::new(writer, readers, Arc::clone(&state), policy, note);
        let hash: Hasher = Box::new(verify::spawn_hash);
        ApplierThread { applier, inbox, raft_tx, state, prefetch, hash }
    }

    /// Records that the database is already synced up to `durable`.
    pub fn is_durable_to(&mut self, durable: LogId) {
        self.applier.schedule.made_durable(durable.index);
    }

    /// Makes this entry fail instead of being applied.
    pub fn skip(&mut self, entry: LogId) {
        self.applier.schedule.skip(entry);
    }

    pub fn run(mut self) {
        let mut first = None;
        while let Some(wake) = self.step(first) {
            if self.applier.is_stalled() {
                // Leave the inbox alone: the stalled applier may have no room for an input.
                self.state.applying.await_change(STALL_POLL_INTERVAL);
                first = None;
                continue;
            }
            first = match self.inbox.recv_deadline(wake) {
                Ok(input) => Some(input),
                Err(Quiet::Timeout) => None,
                Err(Quiet::Disconnected) => break,
            };
        }
        self.close();
    }

    /// Takes `first` and what else has arrived, and runs all tasks. Returns when the next step is
    /// due; `None`: the node stops.
    pub(crate) fn step(&mut self, mut first: Option<ApplierInput>) -> Option<Instant> {
        while self.applier.schedule.has_capacity()
            && let Some(input) = first.take().or_else(|| self.inbox.try_recv())
        {
            self.applier.schedule.push(input);
        }
        loop {
            let now = clock::now();
            let task = self.applier.next_task(now);
            self.carry_out(now);
            match task {
                Some(Task::Stop) => return None,
                Some(task) => {
                    if let Task::Apply(batch) = &task {
                        self.prefetch.begin(&batch.items);
                    }
                    self.applier.run(task, now, &|| self.state.gate.pass());
                    self.prefetch.end();
                }
                None => break,
            }
            self.carry_out(now);
        }
        self.state.is_applying.store(false, Ordering::Relaxed);
        // The raft thread may also wait for capacity in this inbox.
        wake_raft(&self.state, &self.raft_tx);
        Some(self.applier.schedule.due_at())
    }

    fn carry_out(&mut self, began: Instant) {
        if self.applier.effects.is_empty() {
            return;
        }
        let ended = clock::now();
        let durable_at = self.state.gate.opened_at();
        for effect in self.applier.effects.drain(..) {
            match effect {
                Effect::Publish(index) => {
                    debug_assert!(
                        index <= self.state.applier.applied.get() || self.state.gate.is_open(),
                        "nobody sees an entry before it is durable"
                    );
                    self.state.applier.applied_time_us.store(clock::wall_us(), Ordering::Relaxed);
                    self.state.applier.applied.publish(index);
                    wake_raft(&self.state, &self.raft_tx);
                }
                Effect::Installed => {
                    self.state.copy.taken_over.fetch_add(1, Ordering::Release);
                    self.state.copy.quarantine.end();
                }
                Effect::CaughtUp => self.state.applier.caught_up.store(true, Ordering::Release),
                Effect::Unusable(lack) => {
                    stop_process("the database of the cluster cannot be used", &lack)
                }
                Effect::Report(input) => drop(self.raft_tx.send(input)),
                Effect::Applied { done, applied, since } => {
                    debug_assert!(
                        applied.id.index <= self.state.applier.applied.get(),
                        "a write is acknowledged only after reads can see it"
                    );
                    // The wait for the log's sync does not count as time spent applying.
                    let since = durable_at.map_or(since, |at| at.max(since));
                    metrics::WRITE_APPLY.took(ended.saturating_duration_since(since));
                    done(Ok(applied));
                }
                Effect::Respond(respond) => respond(),
                Effect::Hash(source, pin) => (self.hash)(source, pin, Arc::clone(&self.state)),
                Effect::Free(items) => drop(items),
                Effect::Took(work) => report_time(&work, ended - began),
            }
        }
    }

    #[cfg(test)]
    pub(crate) fn has_rest(&self) -> bool {
        self.applier.schedule.has_rest()
    }

    pub(crate) fn close(self) {
        drop(self.prefetch);
        self.applier.close();
    }
}

/// Wakes the raft thread if it waits for what this thread has done.
fn wake_raft(state: &SharedState, raft_tx: &InboxSender<RaftInput>) {
    if state.signals.wants_applied.swap(false, Ordering::SeqCst) {
        let _ = raft_tx.send(RaftInput::Applied);
    }
}

fn report_time(work: &Work, time: Duration) {
    match work {
        Work::Batch => vars::store::FSM_APPLY_DURATION_US.set(time.as_micros() as u64),
        Work::Sync => vars::store::SNAPSHOT_CREATE_DURATION.set(time.as_millis() as u64),
        Work::Snapshot(last) => {
            log::info!(target: "store", "installed a snapshot of the leader's database up to {last} in {time:?}");
        }
        Work::Load(at) => {
            log::info!(target: "store", "the database was replaced by a loaded one at {at} in {time:?}");
        }
    }
}

/// This machine's wall clock, microseconds since the Unix epoch.
pub fn now_us() -> i64 {
    clock::wall_us()
}
