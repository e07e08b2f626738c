//! Publishes the running statement of the log to `monitor::applying`, and lets the leader cancel
//! it. After enough VM steps a statement is *long*: each replica then waits for the leader's
//! decision whether it completes. Statements of open transactions are not supervised.
//!
//! Replicas learn of a cancellation at different steps, some only when the statement has ended. So
//! each of them rolls back its whole SQLite transaction and sets all counters back.
//!
//! A statement may be cancelled only if every replica waits for the decision about it. So where
//! counts can differ between replicas, a statement is long well before it is cancellable.

use crate::apply::limits::step_budget::STEPS_PER_PORTION;
use crate::apply::rules::Rules;
use crate::fatal::Fatal;
use crate::monitor::applying::{
    Applying, MemoryRequest, Refusals, Scope, SpaceRequest, SupervisionRules, long_steps,
};
use ferrolite_base::command::{Action, Command, Ending, StatementId};
use ferrolite_sqlite::files::disk_space;
use ferrolite_sqlite::scoped::Scoped;
use raft::{Index, LogId};
use std::cell::RefCell;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const PORTIONS_PER_POLL: u64 = 50;

/// Short statements reach a cancellation point after about so many steps together. Like the next
/// three numbers, it is part of feature level 5.
fn point_distance() -> u64 {
    5 * long_steps()
}

/// What a statement counts for besides its steps. In a load it is a tenth, because each
/// cancellation point costs a round of replication.
pub(in crate::apply) fn statement_steps(is_load: bool) -> u64 {
    let steps = long_steps() / 2000;
    if is_load { steps.div_ceil(10) } else { steps }
}

/// Inner steps depend on what virtual tables have cached (`step_budget`). So it takes this many
/// times more of them to be cancellable than to be long, and never only a few.
const INNER_MARGIN: u64 = 10;

fn inner_steps_min() -> u64 {
    long_steps() / 50
}

thread_local! {
    static APPLYING: RefCell<Option<Arc<Applying>>> = const { RefCell::new(None) };
    /// The statement that runs on this thread, if it may become long.
    static WATCH: RefCell<Option<Watch>> = const { RefCell::new(None) };
}

/// The steps left until a threshold: the statement's own, or those that virtual tables run in it.
#[derive(Clone, Copy)]
struct Countdown {
    own: u64,
    inner: u64,
}

impl Countdown {
    fn is_over(self) -> bool {
        self.own == 0 || self.inner == 0
    }

    /// Counts a portion of steps. True if that reaches the threshold.
    fn count(&mut self, is_own: bool) -> bool {
        if self.is_over() {
            return false;
        }
        let left = if is_own { &mut self.own } else { &mut self.inner };
        *left = left.saturating_sub(STEPS_PER_PORTION);
        *left == 0
    }
}

pub(in crate::apply) struct Watch {
    id: StatementId,
    to_long: Countdown,
    to_cancellable: Countdown,
    /// The portions of steps, own and inner, since the statement became long.
    portions: u64,
    /// The statement was stopped because no decision will come.
    is_abandoned: bool,
}

impl Watch {
    fn new(id: StatementId, weight: Option<u64>) -> Watch {
        let [to_long, to_cancellable] = match weight {
            None => [Countdown { own: long_steps(), inner: u64::MAX }; 2],
            Some(weight) => {
                let long = steps_to_point(id.number).saturating_sub(weight);
                // Another release of SQLite may take fewer steps.
                let cancellable = if long == 0 { 0 } else { 2 * (long + STEPS_PER_PORTION) };
                let inner = long.clamp(inner_steps_min(), long_steps());
                [
                    Countdown { own: long.min(long_steps()), inner: inner / INNER_MARGIN },
                    Countdown { own: cancellable.min(long_steps()), inner },
                ]
            }
        };
        Watch { id, to_long, to_cancellable, portions: 0, is_abandoned: false }
    }

    fn announce(&self) {
        with(|applying| applying.statement_is_long(self.to_cancellable.is_over()));
    }

    fn count(&mut self, is_own: bool) -> bool {
        let became_long = self.to_long.count(is_own);
        let became_cancellable = self.to_cancellable.count(is_own);
        if became_long || became_cancellable {
            self.announce();
            return false;
        }
        if !self.to_long.is_over() {
            return false;
        }
        let is_due = self.portions.is_multiple_of(PORTIONS_PER_POLL);
        let polled = if is_due { with(|applying| applying.poll(self.id)) } else { None };
        self.portions += 1;
        self.is_abandoned |= polled == Some(Err(true));
        self.is_abandoned || matches!(polled, Some(Ok(ending)) if ending != Ending::Done)
    }
}

/// With so many steps, the statement of this number is a cancellation point: it counts as long.
///
/// These thresholds are spread evenly up to [`point_distance`], so statements are
/// chosen in proportion to their steps. A running sum would do the same, but a replica that resumes
/// the entry after a crash would have lost it.
fn steps_to_point(number: u32) -> u64 {
    spread(number, point_distance())
}

/// A value below `end`, by Fibonacci hashing.
pub(in crate::apply) fn spread(number: u32, end: u64) -> u64 {
    let fraction = number.wrapping_add(1).wrapping_mul(0x9e37_79b9);
    (u64::from(fraction) * end) >> 32
}

/// Entries that this thread applies are supervised until the value is dropped.
pub struct Supervised {
    _applying: Scoped<Option<Arc<Applying>>>,
}

impl Supervised {
    pub fn by(applying: &Arc<Applying>) -> Supervised {
        applying.attempt_begins();
        Supervised { _applying: Scoped::set(&APPLYING, Some(Arc::clone(applying))) }
    }
}

fn with<T>(act: impl FnOnce(&Applying) -> T) -> Option<T> {
    APPLYING.with_borrow(|applying| applying.as_deref().map(act))
}

/// Whether clients wait for the entries that this thread applies.
pub fn has_clients() -> bool {
    with(|applying| !applying.is_replay()) == Some(true)
}

pub(in crate::apply) fn entry_begins(id: LogId, command: &Command, rules: Rules) -> Refusals {
    let is_load = matches!(command.action, Action::Script(_) | Action::LoadScript(_));
    let cancellation = if rules.cancels_all_work { Scope::Entry } else { Scope::Statement };
    let timeout = match command.action.request() {
        // Like a load of a file, a load of SQL takes as long as it takes.
        _ if is_load => None,
        // An acknowledged write must not be dropped for the time that others have taken.
        Some(request) if request.queued => Some(Scope::Statement),
        _ => Some(cancellation),
    };
    let terms = SupervisionRules { cancellation, timeout };
    with(|applying| applying.entry_begins(id, command.request.as_ref(), terms)).unwrap_or_default()
}

/// Waits until a large transaction may commit. False: the entry must be rolled back.
pub(in crate::apply) fn await_fit(case: SpaceRequest) -> bool {
    with(|applying| applying.await_fit(case)) != Some(false)
}

/// See [`Applying::await_memory`].
pub(in crate::apply) fn await_memory(case: MemoryRequest) {
    with(|applying| applying.await_memory(case));
}

/// Whether a snapshot could replace the entry if this node is too small for it.
pub(in crate::apply) fn bounds_memory(entry: Index) -> bool {
    with(|applying| applying.bounds_memory(entry)) == Some(true)
}

/// Whether this node is too small for the entry that this thread has put down.
pub fn lacks_memory() -> bool {
    with(Applying::lacks_memory) == Some(true)
}

/// See [`Applying::growth`].
pub(in crate::apply) fn growth(id: LogId, bytes: u64, at: StatementId) -> Range<u64> {
    with(|applying| applying.growth(id, bytes, at)).unwrap_or_default()
}

/// Whether a small transaction that begins here needs no decision.
pub(in crate::apply) fn is_exempt(begins: StatementId) -> bool {
    with(|applying| applying.is_exempt(begins)) != Some(false)
}

/// See [`Applying::groups_marked`].
pub(in crate::apply) fn groups_marked() -> bool {
    with(|applying| applying.groups_marked.load(Ordering::Relaxed)) == Some(true)
}

/// Whether no known decision rules out the refusal that the case names.
pub(in crate::apply) fn may_refuse(case: SpaceRequest) -> bool {
    with(|applying| applying.may_refuse(case)) == Some(true)
}

/// Publishes work of our own as the running statement. It cannot be cancelled.
pub fn show(sql: &str) {
    with(|applying| applying.statement_begins(sql, 0, false));
}

/// Publishes a statement, and watches it if it may be long. `weight` is its [`statement_steps`], or
/// `None` below feature level 5.
pub(in crate::apply) fn scoped(
    sql: &str,
    number: u64,
    may_be_long: bool,
    weight: Option<u64>,
) -> Scoped<Option<Watch>> {
    let number = u32::try_from(number).unwrap_or(u32::MAX);
    let id = with(|applying| applying.statement_begins(sql, number, may_be_long));
    let watch = id.filter(|_| may_be_long).map(|id| Watch::new(id, weight));
    watch.iter().filter(|watch| watch.to_long.is_over()).for_each(Watch::announce);
    Scoped::set(&WATCH, watch)
}

/// Counts so many steps of the statement itself. True ends it.
pub(in crate::apply) fn count_steps(steps: u64) -> bool {
    (0..steps / STEPS_PER_PORTION).any(|_| count(true))
}

/// Counts a portion of steps. True ends the statement.
pub fn count(is_own: bool) -> bool {
    WATCH.with_borrow_mut(|watch| watch.as_mut().is_some_and(|watch| watch.count(is_own)))
}

/// Waits for the decision about the statement that has just ended, if it needs one. `runs_again`:
/// its result will not be used.
///
/// # Errors
/// No decision will come, so the entry must be rolled back ([`Fatal::is_undecided`]).
pub(in crate::apply) fn statement_ended(
    watch: Option<Watch>,
    runs_again: bool,
) -> Result<Ending, Fatal> {
    let Some(Watch { id, to_long, is_abandoned, .. }) = watch else {
        return Ok(Ending::Done);
    };
    // A restore may have a later release of SQLite, which needs fewer steps.
    if !to_long.is_over() && has_clients() {
        return Ok(Ending::Done);
    }
    let ending = match (is_abandoned, runs_again) {
        _ if disk_space::shortfall().is_some() => None,
        (true, _) => None,
        (false, true) => Some(Ending::Done),
        (false, false) => with(|applying| applying.await_ending(id)).flatten(),
    };
    ending.ok_or_else(|| {
        if disk_space::shortfall().is_none() {
            with(|applying| applying.suspend(id));
        }
        Fatal::undecided()
    })
}
