//! Sets the thread-local state that SQLite's callbacks use during one statement of a client: the
//! step count, the captured rows and the watch for cancellation. `Core` holds the guard inside that
//! of the log entry (`apply::entry_guard`). Dropping it restores the earlier state.
//!
//! A statement is *long* once it has taken many VM steps. Every replica then waits for the leader's
//! decision whether it completes or is cancelled (`supervision`).

use super::Core;
use crate::apply::legacy::rowids;
use crate::apply::limits::step_budget::{Limit, Metered, Metering};
use crate::apply::limits::supervision::{self, Watch};
use crate::fatal::Fatal;
use crate::policy::captured_rows::{self, Captured};
use crate::policy::clock;
use crate::policy::random::{self, Random};
use ferrolite_base::command::Ending;
use ferrolite_sqlite::Connection;
use ferrolite_sqlite::scoped::Scoped;

#[derive(Default)]
pub(super) struct StatementInputs<'a> {
    pub sql: &'a str,
    /// The statement's position in the entry, by which the leader's decision names it.
    pub number: u64,
    pub may_be_long: bool,
    /// The position that seeds the statement's random numbers. `None`: they are not reseeded.
    pub random_position: Option<u64>,
    /// `None`: this guard counts no steps.
    pub limit: Option<Limit>,
}

/// What is known only when all work for the statement is done.
pub(super) struct StatementEffects {
    /// The leader's decision if the statement was long, and otherwise `Done`.
    pub ending: Ending,
    /// See [`rowids::scoped_digest`].
    pub rowid_digest: u64,
}

pub(super) struct StatementGuard {
    metering: Option<Metering>,
    watch: Scoped<Option<Watch>>,
    captured: Scoped<Captured>,
    rowid_digest: Scoped<u64>,
}

impl StatementGuard {
    pub fn enter(core: &Core<'_>, inputs: StatementInputs<'_>) -> StatementGuard {
        debug_assert!(clock::is_frozen(), "a statement runs under the guard of its entry");
        let Core { db, scope, .. } = core;
        if let Some(position) = inputs.random_position {
            random::restart(Random::for_statement(scope.index, scope.seed, position));
        }
        let is_load = scope.policy.is_script();
        let weight = db.rules.cancels_all_work.then(|| supervision::statement_steps(is_load));
        StatementGuard {
            metering: inputs.limit.map(|limit| core.begin_metering(limit)),
            watch: supervision::scoped(inputs.sql, inputs.number, inputs.may_be_long, weight),
            captured: captured_rows::scoped(db.observers.changes.capacity()),
            rowid_digest: rowids::scoped_digest(),
        }
    }

    /// Stops counting steps and capturing rows, because those that follow are not the client's.
    pub fn end_run(&mut self, connection: &Connection) -> (Metered, Captured) {
        let metered = self.metering.take().map(|metering| metering.end(connection));
        (metered.unwrap_or_default(), self.captured.take())
    }

    /// Waits for the leader's decision, if needed. `runs_again`: the result will be discarded.
    pub fn finish(self, runs_again: bool) -> Result<StatementEffects, Fatal> {
        let ending = supervision::statement_ended(self.watch.take(), runs_again)?;
        Ok(StatementEffects { ending, rowid_digest: self.rowid_digest.take() })
    }
}
