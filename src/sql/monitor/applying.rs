//! The statement that the applier runs, and the leader's decisions about long statements. The
//! applier, the raft thread and the threads that show or cancel a write share this.
//!
//! From feature level 4 on, a statement is long once it has taken `long_steps` steps of its own,
//! which is the same on all replicas. It then commits only after the leader has logged that it is
//! done, and the leader may log that it is cancelled instead (`node::consensus::decisions`).
//! From level 5 on, inner steps count too, and so do some of an entry's short statements, which
//! serve as cancellation points. `apply::limits::supervision` is the applier's side, and has these
//! rules.
//!
//! From level 6 on, a large transaction also waits for a decision before it commits
//! (`apply::limits::large`). That is a case of its own: a statement that is done may still be
//! refused. From level 9 on, so may a statement that needs much memory
//! (`apply::limits::write_memory`).

use crate::monitor::slow::beginning;
use ferrolite_base::command::{Decision, Ending, RequestId, StatementId};
use ferrolite_base::sys::backoff::doubled;
use ferrolite_base::sys::{budget, clock};
use ferrolite_sqlite::files::disk_space;
use parking_lot::{Condvar, Mutex, MutexGuard};
use raft::{Index, LogId};
use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// About 20 ms of work, or 50,000 rows. A long statement costs one more round of replication.
/// The number is part of feature level 4.
pub(crate) fn long_steps() -> u64 {
    // The feature `testing` must not lower it: the program that tests start has that feature too.
    if cfg!(test) || clock::is_simulated() { 10_000 } else { 1_000_000 }
}

/// No more of a statement's SQL is shown.
const SQL_BYTES_MAX: usize = 1024;

/// Twice the highest limit of a write.
const LIFTED_BYTES_MAX: u64 = 2 << 30;

/// How often a replica reminds the leader that it waits for a decision.
pub const REMINDER_INTERVAL: Duration = Duration::from_secs(3);

/// A transaction may be just large here and just small on the leader, so the first reminder about
/// it comes early.
const FIRST_SPACE_REMINDER: Duration = Duration::from_millis(100);

/// What a request to cancel, or a timeout, refers to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    #[default]
    Statement,
    /// It takes effect at the entry's next statement that can be cancelled.
    Entry,
}

/// How an entry is supervised.
#[derive(Clone, Copy, Default)]
pub(crate) struct SupervisionRules {
    pub cancellation: Scope,
    pub timeout: Option<Scope>,
}

/// The statement that the applier runs.
#[derive(Clone, Debug)]
pub struct Running {
    pub entry: LogId,
    pub statement: u32,
    pub request: Option<RequestId>,
    pub since: Instant,
    /// When its entry began.
    pub entry_since: Instant,
    pub sql: String,
    /// The leader can cancel it, or its entry has cancellation points.
    pub is_cancellable: bool,
    pub cancellation: Scope,
}

/// A long statement that has no committed decision.
#[derive(Clone, Copy, Debug)]
pub struct UndecidedStatement {
    pub statement: StatementId,
    pub has_ended: bool,
    pub is_unwanted: bool,
    /// Its entry had used up `-db-write-timeout` before it began.
    pub is_late: bool,
    /// When `-db-write-timeout` is over.
    pub deadline: Option<Instant>,
}

/// A transaction that waits for the leader's word on disk space, or for space.
#[derive(Clone, Copy, Debug)]
pub struct SpaceRequest {
    /// The statement after it.
    pub commit: StatementId,
    /// The statement that a refusal would name. `None`: it cannot be refused.
    pub refusal: Option<StatementId>,
    /// It needs at least so much space.
    pub bytes: u64,
    /// The part of that which the database keeps.
    pub growth: u64,
    /// Where it begins, if only its mark lets the leader refuse it (`apply::limits::marks`).
    pub marked: Option<StatementId>,
    /// Every replica waits for the decision. Otherwise there must be no other replica.
    pub is_large: bool,
    /// It is rolled back, because this node has no room. Otherwise only its COMMIT is left.
    pub is_short: bool,
    /// It takes no free pages, so all of them are room for it.
    pub is_vacuum: bool,
}

/// What is decided about the space for an entry when it begins.
#[derive(Default)]
pub(crate) struct Refusals {
    pub statements: Vec<u32>,
    pub fits_to: Option<StatementId>,
    /// `None`: the entry is not supervised.
    pub memory: Option<MemoryVerdicts>,
}

/// What is decided about the memory of an entry's statements when it begins.
pub(crate) struct MemoryVerdicts {
    pub refused: Vec<u32>,
    /// The leader has got past the statements before this one.
    pub approved_to: u32,
    /// What an approved statement may take if no snapshot can replace the entry.
    pub lifted_bytes: Option<usize>,
}

/// A statement that has needed more memory than it had here.
#[derive(Clone, Copy, Debug)]
pub struct MemoryRequest {
    pub statement: StatementId,
    /// It is too late to refuse it, so this node is too small for it.
    pub is_approved: bool,
    /// Even the machine is too small for it.
    pub was_lifted: bool,
}

/// What the applier does after it has put an entry down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Apply,
    /// The statement at which it stopped has no decision yet.
    Wait,
    /// It will get none: the node stops, or a snapshot follows.
    Discard,
}

/// What has come of a request to cancel a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cancellation {
    Committed,
    NotRunning,
    /// It is not long.
    TooFewSteps,
    Undecided,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// No steps are counted for it.
    Uncounted,
    Short,
    Long,
    /// It is long, and waits for its decision.
    Ended,
}

#[derive(Clone, Copy)]
struct Statement {
    id: StatementId,
    since: Instant,
    entry_since: Instant,
    phase: Phase,
    /// It is so long that every replica waits for its decision.
    is_cancellable: bool,
}

#[derive(Default)]
struct State {
    entry: LogId,
    request: Option<RequestId>,
    terms: SupervisionRules,
    entry_since: Option<Instant>,
    running: Option<Statement>,
    sql: String,
    /// The last long statement. It keeps its time if its entry is applied again, alone.
    last_long: Option<Statement>,
    unwanted: Option<StatementId>,
    /// The applier has put its entry down at this statement.
    suspended: Option<StatementId>,
    /// A replica waits for a decision about this entry, which is applied here.
    reminded: Option<Index>,
    timeout: Option<Duration>,
    /// Statements up to here are done, unless they are among the cancellations.
    decided_to: Option<StatementId>,
    /// They stay while their entries are in the log, for continuous backups.
    cancellations: Vec<Decision>,
    /// Entries up to here need not be applied any more.
    obsolete_to: Index,
    /// It stays so until a snapshot is installed, even if the decision comes after all.
    is_discarding: bool,
    /// Transactions that end before this statement may commit.
    fits_to: Option<StatementId>,
    space_request: Option<SpaceRequest>,
    /// The last case, for the response to its client.
    needed: (Index, u64),
    /// The first size of the database that was measured within this entry, or a smaller one since.
    size: (LogId, u64),
    /// The statement before which it was first measured. After a restart, that may be a later one.
    measured_at: StatementId,
    /// The last [`Ending::Exempt`] of each entry that is still in the log.
    exempt_to: BTreeMap<Index, u32>,
    memory_request: Option<MemoryRequest>,
    /// The approved statements of entries up to here may take `lifted_bytes` of memory.
    lifted_to: Index,
    lifted_bytes: usize,
    /// Something was refused that the applier may have run already. It must begin anew.
    is_stale: bool,
}

impl State {
    fn fits(&self, commit: StatementId) -> bool {
        Some(commit) <= self.fits_to
    }

    /// A replica that applies the entry in a group has only one transaction, so that never is.
    fn is_exempt(&self, begins: StatementId) -> bool {
        self.exempt_to.get(&begins.entry).is_some_and(|end| (1..*end).contains(&begins.number))
    }

    fn refusal(&self, case: SpaceRequest) -> Option<StatementId> {
        case.refusal.filter(|id| {
            self.fits_to <= Some(*id)
                && !self.cancellations.iter().any(|it| it.rules_out_refusal(*id))
                && !case.marked.is_some_and(|begins| self.is_exempt(begins))
        })
    }

    /// The case, if it needs a decision.
    fn open_space_request(&self) -> Option<SpaceRequest> {
        let case = self.space_request.filter(|it| !self.is_stale && !self.fits(it.commit))?;
        let refusal = self.refusal(case);
        (refusal.is_some() || !case.is_short).then_some(SpaceRequest { refusal, ..case })
    }

    /// The first statement that can still be refused for its memory.
    fn approved_to(&self) -> StatementId {
        let after = |id: StatementId| StatementId { number: id.number.saturating_add(1), ..id };
        self.fits_to.max(self.decided_to.map(after)).unwrap_or_default()
    }

    /// The case, unless another attempt may get further.
    fn open_memory_request(&self) -> Option<MemoryRequest> {
        self.memory_request.filter(|it| match it.is_approved {
            _ if self.is_stale => false,
            true => it.was_lifted || it.statement.entry > self.lifted_to,
            false => it.statement >= self.approved_to(),
        })
    }

    fn ending(&self, id: StatementId) -> Option<Ending> {
        let cancellation = self.cancellations.iter().rev().find(|it| it.statement == id);
        cancellation.map(|it| it.ending).or((Some(id) <= self.decided_to).then_some(Ending::Done))
    }

    fn undecided(&self) -> Option<Statement> {
        let is_long = |it: &Statement| matches!(it.phase, Phase::Long | Phase::Ended);
        self.running.filter(|it| is_long(it) && self.ending(it.id).is_none())
    }

    /// The statements at which a request to cancel this one can take effect.
    fn reach(&self, id: StatementId) -> RangeInclusive<StatementId> {
        match self.terms.cancellation {
            Scope::Statement => id..=id,
            Scope::Entry => id..=StatementId { number: u32::MAX, ..id },
        }
    }

    fn has_cancelled(&self, reach: &RangeInclusive<StatementId>) -> bool {
        let stops_request = |it: &&Decision| it.ending != Ending::NoMemory;
        self.cancellations.iter().filter(stops_request).any(|it| reach.contains(&it.statement))
    }

    /// A request cancels one statement: the rest of an entry of queued writes belongs to others.
    fn is_unwanted(&self, id: StatementId) -> bool {
        let reach = self.unwanted.map(|unwanted| self.reach(unwanted));
        reach.is_some_and(|reach| reach.contains(&id) && !self.has_cancelled(&reach))
    }

    /// The last long statement, if it belongs to the current entry.
    fn long_of_entry(&self) -> Option<&Statement> {
        self.last_long.as_ref().filter(|it| it.id.entry == self.entry.index)
    }

    fn next(&mut self) -> Next {
        let prepared = self.open_space_request().filter(|it| !it.is_short).map(|it| it.commit);
        let undecided =
            self.suspended.filter(|id| !self.is_stale && self.ending(*id).is_none()).or(prepared);
        let undecided = undecided.or(self.open_memory_request().map(|it| it.statement));
        let stalled = self.space_request.filter(|it| it.is_short).map(|it| it.commit);
        self.is_discarding |= undecided.or(stalled).is_some_and(|id| id.entry <= self.obsolete_to);
        match undecided {
            _ if self.is_discarding => Next::Discard,
            Some(_) => Next::Wait,
            None => Next::Apply,
        }
    }
}

type Hook<T> = OnceLock<Box<dyn Fn(T) + Send + Sync>>;

/// Any thread may use it.
#[derive(Default)]
pub struct Applying {
    state: Mutex<State>,
    changed: Condvar,
    /// A statement is long or suspended, or a replica has sent a reminder. Otherwise the raft
    /// thread and the applier's schedule need not take the lock.
    is_eventful: AtomicBool,
    /// All decisions are known in advance, and no client waits.
    is_replay: bool,
    /// At this node's last decision, there was room for a further transaction that is not large. So
    /// marked entries may share one, and its decision.
    pub groups_marked: AtomicBool,
    /// Starts a round of the raft thread.
    pub wake_raft: Hook<()>,
    /// Tells the leader that this replica waits for a decision about an entry.
    pub remind_leader: Hook<Index>,
    /// So many polls do not see a decision, as if it were still on its way.
    #[cfg(any(test, feature = "testing"))]
    pub blind_polls: std::sync::atomic::AtomicU64,
}

/// The applier's side.
impl Applying {
    pub(crate) fn is_replay(&self) -> bool {
        self.is_replay
    }

    /// The applier begins anew from what is committed.
    pub(crate) fn attempt_begins(&self) {
        let mut state = self.state.lock();
        state.is_stale = false;
        state.suspended = None;
        state.space_request = None;
        state.memory_request = None;
    }

    pub(crate) fn entry_begins(
        &self,
        id: LogId,
        request: Option<&RequestId>,
        terms: SupervisionRules,
    ) -> Refusals {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.entry, id) != id {
            state.entry_since = state.long_of_entry().map(|it| it.entry_since);
        }
        state.terms = terms;
        state.running = None;
        state.request = request.cloned();
        let refused = |ending| -> Vec<u32> {
            let all = state.cancellations.iter().filter(|it| it.ending == ending);
            all.filter(|it| it.statement.entry == id.index).map(|it| it.statement.number).collect()
        };
        let approved = state.approved_to();
        let approved_to = match approved.entry.cmp(&id.index) {
            std::cmp::Ordering::Less => 0,
            std::cmp::Ordering::Equal => approved.number,
            std::cmp::Ordering::Greater => u32::MAX,
        };
        let lifted_bytes = (id.index <= state.lifted_to).then_some(state.lifted_bytes);
        let memory =
            MemoryVerdicts { refused: refused(Ending::NoMemory), approved_to, lifted_bytes };
        Refusals {
            statements: refused(Ending::NoSpace),
            fits_to: state.fits_to,
            memory: Some(memory),
        }
    }

    /// Shows an entry whose work is no SQL, and cannot be cancelled.
    pub fn show(&self, id: LogId, request: Option<&RequestId>, work: &str) {
        self.entry_begins(id, request, SupervisionRules::default());
        self.statement_begins(work, 0, false);
    }

    pub(crate) fn statement_begins(&self, sql: &str, number: u32, is_counted: bool) -> StatementId {
        let mut state = self.state.lock();
        let id = StatementId { entry: state.entry.index, number };
        let earlier = state.last_long.filter(|it| it.id == id);
        let since = earlier.map_or_else(clock::now, |it| it.since);
        let entry_since = *state.entry_since.get_or_insert(since);
        let phase = if is_counted { Phase::Short } else { Phase::Uncounted };
        state.running = Some(Statement { id, since, entry_since, phase, is_cancellable: false });
        state.sql.clear();
        state.sql.push_str(beginning(sql, SQL_BYTES_MAX));
        id
    }

    pub(crate) fn statement_is_long(&self, is_cancellable: bool) {
        self.advance(|it| {
            it.phase = Phase::Long;
            it.is_cancellable = is_cancellable;
        });
    }

    fn advance(&self, change: impl FnMut(&mut Statement)) {
        let mut state = self.state.lock();
        state.running.iter_mut().for_each(change);
        state.last_long = state.running;
        self.is_eventful.store(true, Ordering::Release);
        drop(state);
        self.wake_raft.get().inspect(|wake| wake(()));
    }

    /// The decision about a long statement, or else whether its entry must be put down.
    pub(crate) fn poll(&self, id: StatementId) -> Result<Ending, bool> {
        #[cfg(any(test, feature = "testing"))]
        if self
            .blind_polls
            .try_update(Ordering::AcqRel, Ordering::Acquire, |n| n.checked_sub(1))
            .is_ok()
        {
            return Err(false);
        }
        let state = self.state.lock();
        if state.is_stale {
            return Err(true);
        }
        state.ending(id).ok_or(id.entry <= state.obsolete_to)
    }

    /// Waits for the decision about a long statement that has ended. `None`: none will come.
    pub(crate) fn await_ending(&self, id: StatementId) -> Option<Ending> {
        // The simulator has one thread. There the statement seems to run until `end_statement`.
        if self.is_replay || clock::is_simulated() {
            let state = self.state.lock();
            return if state.is_stale { None } else { state.ending(id) };
        }
        self.end_statement();
        self.await_decision(id.entry, REMINDER_INTERVAL, |state| state.ending(id))
    }

    fn await_decision<T>(
        &self,
        entry: Index,
        mut pause: Duration,
        decision: impl Fn(&State) -> Option<T>,
    ) -> Option<T> {
        loop {
            let mut state = self.state.lock();
            let is_open =
                |it: &mut State| !it.is_stale && decision(it).is_none() && entry > it.obsolete_to;
            self.changed.wait_while_for(&mut state, is_open, pause);
            if !is_open(&mut state) {
                return if state.is_stale { None } else { decision(&state) };
            }
            drop(state);
            if pause == REMINDER_INTERVAL && disk_space::starves_log() {
                return None;
            }
            self.send_reminder(entry);
            pause = doubled(pause, 1, REMINDER_INTERVAL);
        }
    }

    /// Waits until a large transaction may commit. False: it must not.
    pub(crate) fn await_fit(&self, case: SpaceRequest) -> bool {
        self.open(case);
        let fits = |state: &State| (state.fits(case.commit) && !state.is_stale).then_some(());
        if clock::is_simulated() {
            return fits(&self.state.lock()).is_some();
        }
        let fits = self.await_decision(case.commit.entry, FIRST_SPACE_REMINDER, fits).is_some();
        let mut state = self.state.lock();
        // If a snapshot has ended the wait, the entries are discarded from now on.
        state.next();
        state.space_request = None;
        fits
    }

    /// Waits until another attempt at the statement may get further, or none is needed.
    pub(crate) fn await_memory(&self, case: MemoryRequest) {
        self.state.lock().memory_request = Some(case);
        self.is_eventful.store(true, Ordering::Release);
        self.wake_raft.get().inspect(|wake| wake(()));
        if !self.is_replay && !clock::is_simulated() {
            let is_settled = |state: &State| state.open_memory_request().is_none().then_some(());
            let pause = if case.is_approved { REMINDER_INTERVAL } else { FIRST_SPACE_REMINDER };
            self.await_decision(case.statement.entry, pause, is_settled);
        }
    }

    /// The least and the most that the entry has added to the database, which now has `bytes`. A
    /// new attempt continues the count, but a restart loses it.
    pub(crate) fn growth(&self, id: LogId, bytes: u64, at: StatementId) -> Range<u64> {
        let mut state = self.state.lock();
        if state.size.0 != id {
            state.size = (id, bytes);
            state.measured_at = at;
        }
        state.size.1 = state.size.1.min(bytes);
        let growth = bytes - state.size.1;
        growth..if state.measured_at.number == 0 { growth } else { u64::MAX }
    }

    /// After a restart, an exemption may be known again before the decision that has shortened it.
    pub(crate) fn is_exempt(&self, begins: StatementId) -> bool {
        let state = self.state.lock();
        state.fits(state.measured_at) && state.is_exempt(begins)
    }

    pub(crate) fn may_refuse(&self, case: SpaceRequest) -> bool {
        self.state.lock().refusal(case).is_some()
    }

    /// Shows the case to the raft thread, until the applier begins anew.
    pub fn open(&self, case: SpaceRequest) {
        let mut state = self.state.lock();
        state.space_request = Some(case);
        state.needed = (case.commit.entry, case.bytes);
        self.is_eventful.store(true, Ordering::Release);
        drop(state);
        self.wake_raft.get().inspect(|wake| wake(()));
    }

    /// Whether an entry was refused since the applier has begun with it.
    pub fn is_stale(&self) -> bool {
        self.state.lock().is_stale
    }

    /// Waits for any decision, or for a snapshot or a stop.
    pub fn await_change(&self, timeout: Duration) {
        self.changed.wait_for(&mut self.state.lock(), timeout);
    }

    /// The space that this node has found the entry to need.
    pub fn needed_for(&self, entry: Index) -> Option<u64> {
        let (last, bytes) = self.state.lock().needed;
        (last == entry).then_some(bytes)
    }

    pub fn send_reminder(&self, entry: Index) {
        self.remind_leader.get().inspect(|remind| remind(entry));
    }

    pub fn end_statement(&self) {
        self.advance(|it| it.phase = Phase::Ended);
    }

    pub(crate) fn suspend(&self, id: StatementId) {
        self.state.lock().suspended = Some(id);
    }

    pub fn next(&self) -> Next {
        match self.is_eventful.load(Ordering::Acquire) {
            true => self.state.lock().next(),
            false => Next::Apply,
        }
    }

    /// The applier has finished a task. A suspended statement still counts as running.
    pub fn task_ended(&self) {
        let mut state = self.state.lock();
        if state.next() == Next::Apply {
            state.running = None;
            state.suspended = None;
            let is_eventful = state.reminded.is_some() || state.space_request.is_some();
            self.is_eventful.store(is_eventful, Ordering::Release);
        }
        if state.unwanted.is_some() {
            self.changed.notify_all();
        }
    }

    /// A snapshot has replaced the entries that were discarded.
    pub fn snapshot_installed(&self) {
        let mut state = self.state.lock();
        state.running = None;
        state.suspended = None;
        state.is_discarding = false;
        state.memory_request = None;
        state.space_request = None;
    }
}

/// The side of the raft thread, and of the others.
impl Applying {
    /// For entries whose cancellations are all known. Every other statement is done.
    pub fn of_replay(cancellations: impl IntoIterator<Item = Decision>) -> Applying {
        let applying = Applying { is_replay: true, ..Applying::default() };
        let last = StatementId { entry: Index(u64::MAX), number: u32::MAX };
        applying.decided([Decision { statement: last, ending: Ending::Done }]);
        applying.decided(cancellations);
        applying.lift_memory_limit(Index(u64::MAX));
        applying
    }

    /// As [`Applying::of_replay`], for a replica that can take a snapshot instead.
    pub fn of_edge(cancellations: impl IntoIterator<Item = Decision>) -> Applying {
        let applying = Applying::of_replay(cancellations);
        applying.lift_to(Index(0), 0);
        applying
    }

    /// Lets the approved statements of entries up to here take the memory of the whole machine.
    pub fn lift_memory_limit(&self, upto: Index) {
        // The machine has room for two of the largest commit.
        let of_machine = budget::commit_bytes_max().map_or(u64::MAX, |it| 2 * it);
        self.lift_to(upto, of_machine.min(LIFTED_BYTES_MAX) as usize);
    }

    fn lift_to(&self, upto: Index, bytes: usize) {
        let mut state = self.state.lock();
        (state.lifted_to, state.lifted_bytes) = (upto, bytes);
        self.changed.notify_all();
    }

    pub(crate) fn bounds_memory(&self, entry: Index) -> bool {
        entry > self.state.lock().lifted_to
    }

    pub fn open_memory_request(&self) -> Option<MemoryRequest> {
        self.lock_if_eventful()?.open_memory_request()
    }

    /// Whether this node is too small for the entry that it must apply next.
    pub fn lacks_memory(&self) -> bool {
        self.open_memory_request().is_some_and(|it| it.is_approved)
    }

    pub fn current(&self) -> Option<Running> {
        let state = self.state.lock();
        let cancellation = state.terms.cancellation;
        let has_points = cancellation == Scope::Entry && state.long_of_entry().is_some();
        state.running.map(|running| Running {
            entry: state.entry,
            statement: running.id.number,
            request: state.request.clone(),
            since: running.since,
            entry_since: running.entry_since,
            sql: state.sql.clone(),
            is_cancellable: state.undecided().is_some_and(|it| it.is_cancellable)
                || has_points && running.phase != Phase::Uncounted
// A cancelled entry runs again, alone, up to its cancellation.
&& !state.has_cancelled(&state.reach(running.id)),
            cancellation,
        })
    }

    /// `-db-write-timeout`.
    pub fn set_timeout(&self, timeout: Option<Duration>) {
        self.state.lock().timeout = timeout;
    }

    pub fn timeout(&self) -> Option<Duration> {
        self.state.lock().timeout
    }

    pub fn undecided_statement(&self) -> Option<UndecidedStatement> {
        let state = self.lock_if_eventful()?;
        if state.is_stale {
            return None;
        }
        let running = state.undecided()?;
        let since =
            state.terms.timeout.filter(|_| running.is_cancellable).map(|scope| match scope {
                Scope::Statement => running.since,
                Scope::Entry => running.entry_since,
            });
        let deadline = since.and_then(|since| since.checked_add(state.timeout?));
        Some(UndecidedStatement {
            statement: running.id,
            has_ended: running.phase == Phase::Ended,
            is_unwanted: running.is_cancellable && state.is_unwanted(running.id),
            is_late: deadline.is_some_and(|deadline| deadline <= running.since),
            deadline,
        })
    }

    /// The statement at which the exemption of this entry ends; 0: it has none.
    pub fn exempt_to(&self, entry: Index) -> u32 {
        self.state.lock().exempt_to.get(&entry).copied().unwrap_or(0)
    }

    pub fn open_space_request(&self) -> Option<SpaceRequest> {
        self.lock_if_eventful()?.open_space_request()
    }

    /// Usually there is nothing to see, and then no lock is taken.
    fn lock_if_eventful(&self) -> Option<MutexGuard<'_, State>> {
        if self.is_eventful.load(Ordering::Acquire) { Some(self.state.lock()) } else { None }
    }

    /// These decisions are final.
    pub fn decided(&self, decisions: impl IntoIterator<Item = Decision>) {
        let mut state = self.state.lock();
        for decision in decisions {
            let Decision { statement, ending } = decision;
            state.fits_to = state.fits_to.max(decision.fits_to());
            if ending == Ending::Exempt {
                state.exempt_to.insert(statement.entry, statement.number);
            } else if ending != Ending::Fits {
                state.decided_to = state.decided_to.max(Some(statement));
            }
            if ending.cancels() && !state.cancellations.contains(&decision) {
                state.is_stale |= ending.restarts() && statement.entry <= state.entry.index;
                state.cancellations.push(decision);
            }
        }
        self.changed.notify_all();
    }

    /// The known cancellations of these entries.
    pub fn cancellations(&self, entries: RangeInclusive<Index>) -> Vec<Decision> {
        let state = self.state.lock();
        state
            .cancellations
            .iter()
            .filter(|it| entries.contains(&it.statement.entry))
            .copied()
            .collect()
    }

    /// The log has dropped the entries up to here, all of which are applied.
    pub fn purged(&self, upto: Index) {
        let mut state = self.state.lock();
        state.cancellations.retain(|it| it.statement.entry > upto);
        state.exempt_to.retain(|entry, _| *entry > upto);
    }

    /// The applier must not wait for decisions about entries up to here.
    pub fn give_up(&self, upto: Index) {
        let mut state = self.state.lock();
        state.obsolete_to = state.obsolete_to.max(upto);
        self.changed.notify_all();
    }

    /// A replica waits for a decision about an entry that this node has applied.
    pub fn remind(&self, entry: Index) {
        let mut state = self.state.lock();
        state.reminded = state.reminded.max(Some(entry));
        self.is_eventful.store(true, Ordering::Release);
        drop(state);
        self.wake_raft.get().inspect(|wake| wake(()));
    }

    pub fn take_reminder(&self) -> Option<Index> {
        self.lock_if_eventful()?.reminded.take()
    }

    /// Asks the leader's raft thread to cancel the statement as soon as it can.
    pub fn ask_to_cancel(&self, id: StatementId) {
        let mut state = self.state.lock();
        let reach = state.reach(id);
        if state.running.is_some_and(|it| reach.contains(&it.id)) && !state.has_cancelled(&reach) {
            state.unwanted = Some(id);
            self.wake_raft.get().inspect(|wake| wake(()));
        }
    }

    /// Asks to cancel, and waits for the result: up to `wait_max` while one statement stays short,
    /// and up to `timeout` in all. After [`Cancellation::Undecided`] the request stands.
    pub fn cancel(&self, id: StatementId, wait_max: Duration, timeout: Duration) -> Cancellation {
        self.ask_to_cancel(id);
        let began = Instant::now();
        let mut state = self.state.lock();
        let reach = state.reach(id);
        loop {
            if state.has_cancelled(&reach) {
                return Cancellation::Committed;
            }
            if state.ending(*reach.end()).is_some() {
                return Cancellation::NotRunning;
            }
            let is_open = |it: Statement| reach.contains(&it.id) && state.ending(it.id).is_none();
            let is_asked = state.unwanted.is_some_and(|it| state.reach(it).end() == reach.end());
            match state.running {
                _ if state.last_long.is_some_and(is_open) => {}
                // Statements before it run again if its entry is applied alone.
                Some(running) if is_asked && running.id <= *reach.end() => {
                    if began.max(running.since).elapsed() >= wait_max {
                        state.unwanted = None;
                        return Cancellation::TooFewSteps;
                    }
                }
                _ => return Cancellation::NotRunning,
            }
            if began.elapsed() >= timeout {
                return Cancellation::Undecided;
            }
            self.changed.wait_for(&mut state, wait_max / 10);
        }
    }
}
