//! An open transaction: its steps (statements) so far, digests of their results, and the overlay
//! that they run on, which holds private changes over a snapshot. `job` calls `wanted_lock` and
//! `run` for each step. `commit` builds what the leader then validates, to find conflicts.
//!
//! A transaction gets its overlay at the first statement after BEGIN. If it takes the cluster's
//! write lock later, it moves to a new snapshot, and repeats its reads if anything was written in
//! between. So its writes cannot conflict. A concurrent transaction, which normally takes no write
//! lock, moves in the same way before its first write, so that a conflict shows early. It also
//! moves if the lock of a hot (often conflicting) statement had another holder since its snapshot.
//!
//! Until its first other write, a transaction that writes only temporary tables counts as a reader.
//!
//! The holder of the write lock notes the rowids of its new rows. If it yields the lock to other
//! writes, it reserves those rowids and all later ones, so that no other insert takes them. A
//! transaction that has waited for the lock in vain reserves them all.
//!
//! The rowids stay unreserved for rows that follow a schema change, if another write reaches a new
//! leader first, or if the waiting write cannot wait for half a second or for the holder's current
//! statement. Such a transaction may then conflict with an unrelated insert.

use super::claim::{Claim, Locks};
use super::hot::{HotLocks, WantedLock};
use super::rowids::Rowids;
use crate::activity::Activity;
use crate::coordinator::Coordinator;
use crate::coordinator::machine::lock_table::Pass;
use crate::coordinator::timer::TimerHandle;
use crate::node::NodeHandle;
use crate::node::threads::applier_thread::now_us;
use ferrolite_base::auth::Callers;
use ferrolite_base::command::{
    Action, Code, Commit, CommitStep, Observed, Rejection, SessionState, SqlError, Statement,
    StepResult, StepRows,
};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_base::sys::{cancel, clock, random};
use ferrolite_base::telemetry::metrics::{self, Ending, OpenTransaction};
use ferrolite_sql::language::target::Target;
use ferrolite_sql::language::tokens::{self, Leading};
use ferrolite_sql::session::kind::{Kind, Mode};
use ferrolite_sql::session::overlays::{Base, OpenOverlay, Start, cancelled, timed_out};
use ferrolite_sql::session::rowids_in_order;
use ferrolite_sql::session::statement::conflict;
use ferrolite_sql::session::steps::KeptSteps;
use raft::Index;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the limits of open transactions are checked.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The leader may run a transaction three times: to validate it, in a batch of entries, and alone.
/// It may also be slower than this node.
const COMMIT_TIME_PER_WORK: u32 = 10;
/// A commit must also reach the leader and the logs of a quorum.
const COMMIT_BYTES_PER_S_MIN: u64 = 1 << 20;

const SEQUENCES: &str = "sqlite_sequence";

/// A concurrent transaction whose statements took longer keeps its snapshot.
const MOVABLE_WORK_MAX: Duration = Duration::from_millis(50);

/// Lets `jepsen/` show that its checker finds anomalies.
#[cfg(feature = "testing")]
static VALIDATES: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| {
    const SWITCH: &str = "FERROLITE_UNSAFE_NO_VALIDATION";
    let is_off = std::env::var_os(SWITCH).is_some_and(|value| value == "corrupt-my-data");
    if is_off {
        log::error!(target: "store", "{SWITCH} is set: transactions are not serializable");
    }
    !is_off
});

pub struct Transaction {
    pub mode: Mode,
    start: Start,
    steps: KeptSteps,
    /// How long the steps have taken on this node.
    work: Duration,
    /// What remains of `-db-write-timeout`, once the transaction has asked for the write lock.
    time_left: Option<Duration>,
    commit_waits_since: Option<Instant>,
    pub rowids: Rowids,
    /// The first step under the write lock. Rowids from here on are reserved only after a yield.
    locked_from: usize,
    /// The transaction has changed only rows, and the rowids of all its new rows are known.
    can_keep_rowids: bool,
    /// A write has begun to run.
    has_tried_write: bool,
    /// Writes to temporary objects have run as reads.
    has_temporary: bool,
    /// The snapshot on which the steps have given their results.
    base: Base,
    /// The number of the next step, which selects its random numbers.
    number: u32,
    /// Hash of the rows that the steps have written on `base`.
    row_hash: Option<u64>,
    /// The applier may compute other results even on `base`, so the leader must always validate.
    needs_validation: bool,
    overlay: Overlay,
    /// Dropped before `write_lock`, whose next holder must see the statements that this suspends.
    pub hot: HotLocks,
    pub write_lock: Option<Claim>,
    /// The snapshot may lack what was written before the transaction got a lock.
    is_outdated: bool,
    /// This node has applied everything that the transaction must see.
    pub is_fresh: bool,
    pub ending: Ending,
    pub activity: Activity,
}

/// Either variant counts the transaction as open in the metrics.
#[expect(clippy::large_enum_variant, reason = "the transaction is boxed, and mostly open")]
enum Overlay {
    Open(OpenOverlay),
    Closed { _counted: OpenTransaction },
}

impl Overlay {
    fn closed() -> Overlay {
        Overlay::Closed { _counted: OpenTransaction::begin() }
    }
}

/// What became of a step that [`Transaction::run`] was given.
pub enum StepRun<'a> {
    /// The step's result, and the overlay as the step has left it.
    Ran(StepResult, &'a OpenOverlay),
    /// The step must run again after [`Rowids::reservation`].
    NeedsRowids,
}

/// Whether a write leaves the schema, the statistics, the counters of AUTOINCREMENT and the file's
/// settings to SQLite.
fn changes_only_rows(sql: &str) -> bool {
    matches!(tokens::leading(sql), Leading::Dml | Leading::With)
        && !(tokens::mentions(sql, SEQUENCES)
            && tokens::Tokens::new(sql).any(|token| token.name().eq_ignore_ascii_case(SEQUENCES)))
}

/// The parameters for a new overlay, with a fresh random seed and the current time.
pub fn start(state: SessionState, vm_steps_max: u64) -> Result<Start, SqlError> {
    let no_seed = |error| {
        SqlError::new(Code::UNAVAILABLE, format!("cannot generate random numbers: {error}"))
    };
    let seed = random::u64().map_err(no_seed)?;
    Ok(Start { state, seed, vm_steps_max, time_us: now_us(), is_new: true })
}

impl Transaction {
    /// `opener` is BEGIN or SAVEPOINT.
    pub fn new(
        opener: Statement,
        mode: Mode,
        start: Start,
        activity: Activity,
    ) -> Box<Transaction> {
        let hot = HotLocks::new(&opener);
        Box::new(Transaction {
            mode,
            start,
            steps: KeptSteps::new(CommitStep {
                statement: opener,
                number: 0,
                digest: Observed::digest(&Ok(StepRows::default())),
                is_read: false,
                has_failed: false,
                ignores_rows: false,
                rowids: None,
            }),
            work: Duration::ZERO,
            time_left: None,
            commit_waits_since: None,
            rowids: Rowids::default(),
            locked_from: usize::MAX,
            can_keep_rowids: true,
            has_tried_write: false,
            has_temporary: false,
            base: Base::default(),
            number: 0,
            row_hash: None,
            needs_validation: false,
            overlay: Overlay::closed(),
            write_lock: None,
            hot,
            is_outdated: false,
            is_fresh: false,
            ending: Ending::RolledBack,
            activity,
        })
    }

    /// Whether nothing has run since BEGIN or SAVEPOINT.
    pub fn is_empty(&self) -> bool {
        self.steps.has_only_opener()
    }

    /// `None`: there is no overlay, or its snapshot was taken away during a [`Transaction::pause`].
    pub fn overlay(&mut self) -> Option<&mut OpenOverlay> {
        if let Overlay::Open(overlay) = &mut self.overlay
            && !overlay.claim_snapshot()
        {
            self.overlay = Overlay::closed();
        }
        let Overlay::Open(overlay) = &mut self.overlay else { return None };
        Some(overlay)
    }

    /// Call it when the transaction waits for its client, or for the cluster for up to `timeout`.
    pub fn pause(&mut self, timeout: Option<Duration>) {
        // A transaction that only reads must never conflict, so it keeps its snapshot.
        let is_movable = self.has_tried_write && self.is_movable();
        if let Overlay::Open(overlay) = &mut self.overlay {
            if let Some(timeout) = timeout {
                overlay.wait_for(timeout);
            }
            if is_movable {
                overlay.offer_snapshot();
            }
        }
    }

    /// Whether the steps may run again on a newer snapshot, as they will in the validation anyway.
    fn is_movable(&self) -> bool {
        self.reserves_rowids() && self.work <= MOVABLE_WORK_MAX
    }

    /// Why the node has rolled the transaction back, if it has.
    pub fn ended(&self) -> Option<SqlError> {
        match &self.overlay {
            _ if self.activity.is_cancelled() => Some(cancelled()),
            Overlay::Open(overlay) => overlay.ended(),
            Overlay::Closed { .. } => None,
        }
    }

    /// Gives the snapshot up, before the transaction waits.
    pub fn leave_overlay(&mut self) {
        self.overlay = Overlay::closed();
        self.is_fresh = false;
    }

    /// Whether the transaction is concurrent and has not written. Then it must never conflict.
    fn is_reader(&self) -> bool {
        self.mode == Mode::Concurrent && !self.has_tried_write
    }

    pub fn claims(&self) -> impl Iterator<Item = &Claim> {
        self.write_lock.iter().chain(&self.hot.claim)
    }

    /// The last log entry that the transaction sees. `None`: it has no snapshot yet.
    pub fn snapshot_index(&self) -> Option<Index> {
        (!self.is_empty()).then_some(self.base.index)
    }

    /// Whether this write needs no lock, because it goes to a temporary object. It then runs as a
    /// read does. A function may still write elsewhere, which the COMMIT notices and validates.
    pub fn takes_as_temporary(&mut self, sql: &str) -> bool {
        if !self.has_temporary && !tokens::begins_with(sql, &["create"])
            || self.has_tried_write
            || self.write_lock.is_some()
        {
            return false;
        }
        let is_temporary = match Target::of(sql) {
            Target::Temporary => true,
            Target::Named(name) => {
                self.has_temporary && self.overlay().is_some_and(|it| it.has_temporary(&name))
            }
            Target::Other => false,
        };
        self.has_temporary |= is_temporary;
        self.can_keep_rowids &= !is_temporary;
        is_temporary
    }

    /// Whether it has writes, and [`Transaction::takes_as_temporary`] has taken them all.
    pub fn has_only_temporary(&self) -> bool {
        self.has_temporary && !self.has_tried_write
    }

    /// The lock that the transaction must ask for before it runs this step.
    pub fn wanted_lock(
        &mut self,
        coordinator: &Coordinator,
        statement: &Statement,
        kind: &Kind,
        may_write: bool,
    ) -> Option<WantedLock> {
        if self.write_lock.is_some() {
            return None;
        }
        if self.mode == Mode::Concurrent && self.is_empty() {
            self.hot.begin_with(coordinator, statement);
        }
        let needs_write_lock = match self.mode {
            Mode::Immediate => true,
            Mode::Deferred => kind.writes(),
            Mode::Concurrent => {
                // Rowids are reserved by a table's name, which a temporary table may have too.
                *kind == Kind::Write && (self.has_temporary || !changes_only_rows(&statement.sql))
                    || self.rowids.are_unobtainable()
            }
        };
        if !may_write {
            return None;
        }
        match self.mode {
            _ if needs_write_lock => Some(WantedLock::WriteLock),
            Mode::Concurrent => self.hot.wanted(coordinator, statement),
            Mode::Immediate | Mode::Deferred => None,
        }
    }

    /// Call it before the transaction asks for a lock, for a step of this kind.
    pub fn queue(
        &mut self,
        coordinator: &Arc<Coordinator>,
        callers: &Callers,
        wanted: WantedLock,
        kind: &Kind,
    ) {
        let id = self.start.seed;
        self.hot.begin_wait();
        if wanted != WantedLock::WriteLock {
            let claim = self.hot.claim(coordinator, id, callers);
            return self.activity.locks_statement(claim.releaser());
        }
        self.is_outdated = true;
        if !self.is_reader() || kind.writes() {
            self.leave_overlay();
        }
        let write_lock = Claim::new(Locks::Write, Arc::clone(coordinator), id, callers.clone());
        self.activity.locks(id, write_lock.releaser());
        self.write_lock = Some(write_lock);
        self.locked_from = self.steps.len();
        self.time_left =
            coordinator.replica.node().ok().and_then(|node| node.shared().applying.timeout());
    }

    /// Lets a checkpoint end a reader's wait for a statement lock. Call it after asking for one.
    pub fn yield_to_checkpoints(&mut self) {
        if self.is_reader()
            && let (Overlay::Open(overlay), Some(give_way)) =
                (&mut self.overlay, self.hot.yield_callback())
        {
            overlay.when_snapshot_is_wanted(give_way);
        }
    }

    /// Ends the wait for a lock. `passed` is the key and pass if that was a statement lock.
    pub fn end_wait(&mut self, coordinator: &Coordinator, passed: Option<(u64, Pass)>) {
        if let Some((key, pass)) = passed {
            self.hot.note_pass(key, pass);
            // A new snapshot would wait for the applier, which waits for the old one.
            let can_move = !self.is_reader() || !self.hot.has_yielded();
            self.is_outdated |= can_move && pass.index > self.base.index;
        }
        if self.is_reader() {
            self.hot.limit_reader(coordinator, self.write_lock.as_ref());
        }
    }

    /// Whether new rows get reserved rowids. The holder of the write lock needs none.
    fn reserves_rowids(&self) -> bool {
        self.mode == Mode::Concurrent && self.write_lock.is_none()
    }

    /// Runs a step, the first of `steps_left` in its request. An error ends the transaction.
    pub fn run(
        &mut self,
        coordinator: &Coordinator,
        callers: &Callers,
        statement: Statement,
        kind: &Kind,
        ignores_rows: bool,
        steps_left: usize,
    ) -> Result<StepRun<'_>, SqlError> {
        let time_left = self.time_left.filter(|_| !self.is_reader() || kind.writes());
        let deadline = time_left.and_then(|left| clock::now().checked_add(left));
        let _watching = self.activity.watch().until(deadline);
        let ran =
            self.run_on_overlay(coordinator, callers, statement, kind, ignores_rows, steps_left);
        if let Some(deadline) = deadline {
            self.time_left = Some(deadline.saturating_duration_since(clock::now()));
        }
        if cancel::is_late() {
            self.leave_overlay();
            return Err(timed_out());
        }
        let Some(result) = ran? else { return Ok(StepRun::NeedsRowids) };
        let Overlay::Open(overlay) = &self.overlay else { unreachable!("the step has run on it") };
        Ok(StepRun::Ran(result, overlay))
    }

    /// Opens the overlay for a step of this kind, or moves it to a newer snapshot if necessary.
    fn prepare_overlay(
        &mut self,
        coordinator: &Coordinator,
        callers: &Callers,
        kind: &Kind,
    ) -> Result<(), SqlError> {
        let is_outdated =
            self.is_outdated || kind.writes() && self.may_have_outdated_reads(coordinator);
        self.is_outdated = false;
        if kind.writes() {
            self.has_tried_write = true;
            self.hot.note_write();
        }
        if is_outdated && self.is_reader() && self.overlay().is_some() {
            match self.catch_up(coordinator, callers) {
                Ok(overlay) => self.overlay = Overlay::Open(overlay),
                // A reader can stay on its old snapshot, but no lock would let it commit a write.
                Err(_) => self.claims().for_each(Claim::give_back),
            }
        } else if is_outdated || self.overlay().is_none() {
            self.overlay = Overlay::closed();
            self.overlay = Overlay::Open(self.catch_up(coordinator, callers)?);
        }
        Ok(())
    }

    /// Whether the transaction has yielded the write lock, and so needs reserved rowids.
    fn reserves_after_yield(&self) -> bool {
        self.write_lock.as_ref().is_some_and(Claim::has_yielded) && !self.rowids.are_unobtainable()
    }

    /// Runs a step and records it for the commit. `None`: the step lacks rowids.
    fn run_on_overlay(
        &mut self,
        coordinator: &Coordinator,
        callers: &Callers,
        statement: Statement,
        kind: &Kind,
        ignores_rows: bool,
        steps_left: usize,
    ) -> Result<Option<StepResult>, SqlError> {
        self.prepare_overlay(coordinator, callers, kind)?;
        self.can_keep_rowids &= !kind.writes() || changes_only_rows(&statement.sql);
        let keeps_rowids = *kind == Kind::Write && self.can_keep_rowids;
        let _assigning = self.write_lock.as_ref().filter(|_| keeps_rowids).map(Claim::assigning);
        // A supply is the pool of reserved rowids from which the step takes those of new rows.
        let needs_supply = *kind == Kind::Write && self.reserves_rowids()
            || keeps_rowids && self.reserves_after_yield();
        if needs_supply
            && let Some(table) = coordinator.contention.single_inserts.table_of(&statement.sql)
            && self.rowids.guess(table, steps_left)
        {
            return Ok(None);
        }
        let supply = needs_supply.then(|| self.rowids.supply());
        let Overlay::Open(overlay) = &mut self.overlay else { unreachable!("it was just opened") };
        overlay.supply = supply;
        overlay.ignores_rows = ignores_rows;
        let began = clock::now();
        let mut assigned = None;
        let (result, mut step) = match self.write_lock.as_ref().filter(|_| kind.writes()) {
            Some(write_lock) => write_lock.timing(overlay.is_migration, || {
                if !keeps_rowids || needs_supply {
                    return overlay.record(statement);
                }
                let (recorded, rowids) = rowids_in_order(|| overlay.record(statement));
                self.can_keep_rowids = rowids.is_some();
                assigned = rowids.filter(|it| !it.is_empty());
                if let Some(assigned) = &assigned {
                    write_lock.note_rowids(assigned);
                }
                recorded
            })?,
            None => overlay.record(statement)?,
        };
        step.rowids = match overlay.supply.take() {
            Some(supply) if !supply.missing.is_empty() && !overlay.is_autocommit => {
                self.rowids.want(supply, steps_left);
                return Ok(None);
            }
            Some(supply) => Some(self.rowids.settle(supply)),
            None => None,
        };
        if let Some(used) = &step.rowids {
            coordinator.contention.single_inserts.note(&step.statement.sql, used);
        }
        step.rowids = step.rowids.or(assigned);
        #[cfg(feature = "testing")]
        if !*VALIDATES {
            step.digest = Observed::ANY;
        }
        self.number = overlay.number;
        self.row_hash = overlay.row_hash;
        self.needs_validation = overlay.is_autocommit && !overlay.is_like_applier();
        self.work += clock::since(began);
        // A refused statement has not run, and must not run under the grants of a later time.
        if !result.as_ref().is_err_and(ferrolite_sql::is_refusal) {
            self.steps.push(step, overlay.spill())?;
        }
        Ok(Some(result))
    }

    /// Whether a concurrent transaction has only read so far, and that data may have changed since.
    fn may_have_outdated_reads(&self, coordinator: &Coordinator) -> bool {
        self.is_movable()
            && !self.is_empty()
            && !self.has_tried_write
            && coordinator.replica.applied_index() > self.base.index
            && !coordinator.contention.conflicts.are_rare()
    }

    /// The leader has rejected the transaction over this step. If that is its COMMIT, no statement
    /// is known to be the cause, and the next attempt takes the write lock from the start.
    pub fn note_conflict(&self, coordinator: &Coordinator, step: usize) {
        let needs_lock = step + 1 == self.steps.len() || step == Rejection::STEP_MAX;
        let blamed = if needs_lock { 1 } else { step };
        let mut at = 0;
        let _ = self.steps.try_for_each(|step| {
            if at == blamed {
                let attempt = self.hot.attempt();
                coordinator.contention.conflicts.lose(&step.statement, needs_lock, &attempt);
            }
            at += 1;
            Ok(())
        });
    }

    pub fn note_commit(&self, coordinator: &Coordinator) {
        if self.reserves_rowids() {
            self.hot.note_commit(coordinator);
        }
    }

    /// Opens an overlay on a new snapshot, and replays the steps. A changed result is a conflict.
    fn catch_up(
        &mut self,
        coordinator: &Coordinator,
        callers: &Callers,
    ) -> Result<OpenOverlay, SqlError> {
        if self.start.is_new {
            self.start.time_us = now_us();
        }
        let mut overlay = open_overlay(coordinator, callers, self.start)?;
        self.start.time_us = overlay.time_us;
        self.start.is_new = false;
        let reads_hold = overlay.base.reads_like(&self.base);
        self.steps.try_for_each(|step| {
            // Checked here because a short statement ends before it polls for cancellation.
            if cancel::is_cancelled() || cancel::is_late() {
                return Err(cancelled());
            }
            if step.is_read && reads_hold {
                overlay.pass_over(step);
                return Ok(());
            }
            let has_same_result = overlay.repeat(step)?;
            if has_same_result && !overlay.is_autocommit {
                return Ok(());
            }
            if self.has_tried_write {
                coordinator.contention.conflicts.lose(&step.statement, false, &self.hot.attempt());
            }
            Err(conflict())
        })?;
        self.base = overlay.base;
        overlay.number = self.number;
        Ok(overlay)
    }

    /// False: the commit must wait for memory that other commits have. Those may be waiting for
    /// the write lock, so a transaction that has asked for it goes on. So does one that has waited
    /// for `timeout`, because smaller commits could keep it waiting for ever.
    pub fn may_send_commit(&mut self, timeout: Duration) -> bool {
        let has_memory = self.steps.reserve_for_commit();
        if has_memory || self.write_lock.is_some() {
            return true;
        }
        let waits_since = *self.commit_waits_since.get_or_insert_with(clock::now);
        clock::since(waits_since) >= timeout
    }

    pub fn spilled_bytes(&self) -> u64 {
        self.steps.spilled_bytes()
    }

    /// How much longer than an ordinary write the commit may take.
    pub fn commit_time(&self) -> Duration {
        let transfer = Duration::from_secs(self.steps.spilled_bytes() / COMMIT_BYTES_PER_S_MIN);
        self.work * COMMIT_TIME_PER_WORK + transfer
    }

    /// What is sent to the leader, after the COMMIT has run on the overlay.
    pub fn commit(&self) -> Result<Action, SqlError> {
        let has_yielded = self.write_lock.as_ref().is_some_and(Claim::has_yielded_before_commit);
        let steps = self.steps.load(if has_yielded { usize::MAX } else { self.locked_from })?;
        let Start { state, seed, vm_steps_max, time_us, .. } = self.start;
        Ok(Action::Commit(Commit {
            seed,
            time_us,
            base: if self.needs_validation || has_yielded { Index(0) } else { self.base.index },
            has_asked_for_lock: self.write_lock.is_some(),
            is_concurrent: self.reserves_rowids(),
            row_hash: self.row_hash.filter(|_| !mutant!("commit_without_any_check")),
            witnesses: self.rowids.witnesses.clone(),
            state,
            vm_steps_max,
            steps,
            ..Commit::default()
        }))
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        let is_aborted = self.ended().is_some();
        metrics::count_transaction(if is_aborted { Ending::Aborted } else { self.ending });
    }
}

pub fn open_overlay(
    coordinator: &Coordinator,
    callers: &Callers,
    start: Start,
) -> Result<OpenOverlay, SqlError> {
    let node = coordinator.replica.readable_node()?;
    let user = callers.as_slice().first().map_or("", |caller| caller.username());
    let overlay = OpenOverlay::begin(node.shared_readers(), user, start)?;
    if node.readers().overlays().needs_watching() {
        watch_overlays(coordinator.timer(), node.clone());
    }
    Ok(overlay)
}

fn watch_overlays(timer: &TimerHandle, node: NodeHandle) {
    let later = timer.clone();
    timer.after(WATCH_INTERVAL, move || {
        if node.readers().overlays().enforce_limits(clock::now()) {
            watch_overlays(&later, node);
        }
    });
}
