//! Shows each statement of the log while it runs, and ends a long one as the leader has decided
//! (`db::applying`). Statements of open transactions are not supervised.
//!
//! Replicas learn of a cancellation at different steps, some only when the statement has ended. So
//! each of them rolls back its whole SQLite transaction and sets all counters back.

use crate::command::{Action, Command, Ending, StatementId};
use crate::db::apply::applier::Applier;
use crate::db::apply::counters::Saved;
use crate::db::apply::result::Ran;
use crate::db::apply::run::Run;
use crate::db::apply::step_budget::STEPS_PER_PORTION;
use crate::db::applying::{Applying, LONG_STEPS};
use crate::db::fatal::Fatal;
use crate::db::sqlite::code;
use raft::LogId;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

const TEXT_CANCELLED: &str = "the statement was cancelled, and has changed nothing";
const TEXT_TIMED_OUT: &str =
    "execute timeout: the statement ran for longer than -db-write-timeout, and has changed nothing";

const PORTIONS_PER_POLL: u64 = 50;

thread_local! {
    static APPLYING: RefCell<Option<Arc<Applying>>> = const { RefCell::new(None) };
    /// The statement that runs on this thread, if it may become long.
    static WATCH: Cell<Option<Watch>> = const { Cell::new(None) };
}

#[derive(Clone, Copy)]
struct Watch {
    id: StatementId,
    own_steps: u64,
    /// Also those of inner statements, since it is long.
    portions: u64,
    /// It was stopped because no decision will come.
    is_abandoned: bool,
}

/// Entries that this thread applies are supervised until the value is dropped.
pub(crate) struct Supervised(());

impl Supervised {
    pub fn by(applying: &Arc<Applying>) -> Supervised {
        APPLYING.set(Some(Arc::clone(applying)));
        Supervised(())
    }
}

impl Drop for Supervised {
    fn drop(&mut self) {
        APPLYING.set(None);
        WATCH.set(None);
    }
}

fn with<T>(act: impl FnOnce(&Applying) -> T) -> Option<T> {
    APPLYING.with_borrow(|applying| applying.as_deref().map(act))
}

/// Whether clients wait for the entries that this thread applies.
pub fn has_clients() -> bool {
    with(|applying| !applying.is_replay()) == Some(true)
}

pub fn entry_begins(id: LogId, command: &Command) {
    // Like a load of a file, a load of SQL takes as long as it takes.
    let has_timeout = !matches!(command.action, Action::Script(_) | Action::LoadScript(_));
    with(|applying| applying.entry_begins(id, command.request.as_ref(), has_timeout));
}

/// Work begins that cannot be cancelled.
pub fn show(sql: &str, number: u64) {
    statement_begins(sql, number, false);
}

pub fn statement_begins(sql: &str, number: u64, may_be_long: bool) {
    let number = u32::try_from(number).unwrap_or(u32::MAX);
    let id = with(|applying| applying.statement_begins(sql, number)).filter(|_| may_be_long);
    WATCH.set(id.map(|id| Watch { id, own_steps: 0, portions: 0, is_abandoned: false }));
}

/// Counts a portion of steps. True ends the statement.
pub fn count(is_own: bool) -> bool {
    let Some(mut watch) = WATCH.get() else { return false };
    if watch.own_steps < LONG_STEPS {
        watch.own_steps += if is_own { STEPS_PER_PORTION } else { 0 };
        WATCH.set(Some(watch));
        if watch.own_steps >= LONG_STEPS {
            with(Applying::statement_is_long);
        }
        return false;
    }
    let is_due = watch.portions % PORTIONS_PER_POLL == 0;
    let polled = is_due.then(|| with(|applying| applying.poll(watch.id))).flatten();
    watch.portions += 1;
    watch.is_abandoned |= polled == Some(Err(true));
    WATCH.set(Some(watch));
    watch.is_abandoned || matches!(polled, Some(Ok(ending)) if ending != Ending::Done)
}

/// Waits for the decision about the statement that has just ended, if it needs one. `runs_again`:
/// its result will not be used.
///
/// # Errors
/// No decision will come, so the entry must be put down ([`Fatal::is_undecided`]).
pub fn statement_ended(runs_again: bool) -> Result<Ending, Fatal> {
    let Some(Watch { id, own_steps, is_abandoned, .. }) = WATCH.take() else {
        return Ok(Ending::Done);
    };
    // A restore may have a later release of SQLite, which needs fewer steps.
    if own_steps < LONG_STEPS && has_clients() {
        return Ok(Ending::Done);
    }
    let ending = match (is_abandoned, runs_again) {
        (true, _) => None,
        (false, true) => Some(Ending::Done),
        (false, false) => with(|applying| applying.await_ending(id)).flatten(),
    };
    ending.ok_or_else(|| {
        with(|applying| applying.suspend(id));
        Fatal::undecided()
    })
}

impl Applier {
    /// Removes every trace of a cancelled statement that depends on how far it came. The other
    /// statements of its request do not run.
    pub(super) fn undo_cancelled(
        &mut self,
        run: &mut Run<'_>,
        before: &Saved,
        is_read: bool,
    ) -> Result<Ran, Fatal> {
        let text = match std::mem::replace(&mut run.ending, Ending::Done) {
            Ending::TimedOut => TEXT_TIMED_OUT,
            _ => TEXT_CANCELLED,
        };
        self.roll_back()?;
        self.restore_counters(before);
        run.used.cancel();
        run.sqlite_code = Some(code::SQLITE_INTERRUPT);
        Ok(Ran::Failed { text: text.to_owned(), is_read, undo: true })
    }
}
