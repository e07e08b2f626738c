//! Owns the thread's state for one statement of a client, inside that of its entry
//! (`apply::entry_guard`). It begins anew from [`StatementInputs`], and is restored when the guard
//! is dropped.

use super::Core;
use crate::apply::rowids;
use crate::apply::step_budget::{Limit, Metered, Metering};
use crate::apply::supervision::{self, Watch};
use crate::fatal::Fatal;
use crate::policy::captured_rows::{self, Captured};
use crate::policy::clock;
use crate::policy::random::{self, Random};
use crate::scoped::Scoped;
use crate::sqlite::Connection;
use ferrolite_base::command::Ending;

#[derive(Default)]
pub(super) struct StatementInputs<'a> {
    pub sql: &'a str,
    /// Its position in the entry, by which the leader decides about it.
    pub number: u64,
    pub may_be_long: bool,
    /// The position that keys its random numbers. `None`: it has none of its own.
    pub random_position: Option<u64>,
    pub limit: Option<Limit>,
}

/// What is known only when all work for the statement is done.
pub(super) struct StatementEffects {
    /// The leader's decision, if it was long.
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

    /// SQLite has run the statement, so the steps and rows that follow are not the client's.
    pub fn end_run(&mut self, connection: &Connection) -> (Metered, Captured) {
        let metered = self.metering.take().map(|metering| metering.end(connection));
        (metered.unwrap_or_default(), self.captured.take())
    }

    /// Waits for the leader's decision: see [`supervision::statement_ended`].
    pub fn finish(self, runs_again: bool) -> Result<StatementEffects, Fatal> {
        let ending = supervision::statement_ended(self.watch.take(), runs_again)?;
        Ok(StatementEffects { ending, rowid_digest: self.rowid_digest.take() })
    }
}
