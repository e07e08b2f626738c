//! Sets the thread-local state that SQLite's callbacks read, such as the clock and random numbers.
//! `entry` holds an [`EntryGuard`] while it applies a log entry. An overlay (the private view on
//! which an open transaction runs) holds one for each statement.
//!
//! Replicas restart at different entries, and an overlay moves between threads. So all of this
//! state begins anew from [`EntryInputs`], and is restored when the guard is dropped. What lasts
//! for only one statement belongs to `statement::guard`.

use crate::apply::limits::disk_limit::{self, Usage};
use crate::apply::limits::large;
use crate::own_table::record::Record;
use crate::policy::authorizer::{self, Authorizer};
use crate::policy::change_counts::{self, Corrections};
use crate::policy::random::{self, Random};
use crate::policy::{clock, grants};
use ferrolite_base::command::{Action, Batch, Command, Grants, time};
use ferrolite_sqlite::scoped::Scoped;
use std::sync::Arc;

pub(crate) struct EntryInputs {
    /// What SQL sees as `now`, in microseconds since the Unix epoch.
    pub time_us: i64,
    /// The log index. Together with `seed`, it determines the entry's random numbers.
    pub index: u64,
    pub seed: u64,
    /// What the user may read and write. `None`: no grants restrict the entry.
    pub grants: Option<Arc<Grants>>,
    /// The entry shares a transaction with earlier ones, and must leave if that gets large.
    pub may_split: bool,
}

impl EntryInputs {
    /// The inputs of the entry that follows the applied one and holds `command`.
    pub(super) fn of(record: &Record, command: Option<&Command>) -> EntryInputs {
        let time_us = command.map_or(record.time_us, |command| match &command.action {
            // A transaction keeps the time that its client has seen.
            Action::Commit(commit) => commit.time_us,
            Action::Batch(Batch { told: Some(observed), .. }) => observed.time_us,
            _ => time::after_at(record.level, record.time_us, command.unix_time_us),
        });
        // A write that an edge replica has queued keeps its own time, unless that is in the future.
        let accepted_us = command.and_then(Command::outbox).map(|id| id.time_us.max(0));
        EntryInputs {
            time_us: accepted_us.map_or(time_us, |accepted_us| accepted_us.min(time_us)),
            index: record.applied.index.next().0,
            seed: command.map_or(0, |command| command.seed),
            grants: command.and_then(Command::grants).cloned(),
            may_split: false,
        }
    }
}

pub(crate) struct EntryGuard {
    _clock: Scoped<Option<i64>>,
    _grants: Scoped<Option<Arc<Grants>>>,
    /// Each statement reseeds this generator. What SQLite writes later for that statement, such as
    /// statistics, continues its sequence.
    _random: Scoped<Random>,
    /// Carries what the authorizer found while a statement compiled to its run and its error.
    _authorizer: Scoped<Authorizer>,
    _change_counts: Scoped<Corrections>,
    _disk_usage: Scoped<Usage>,
    _may_split: Scoped<bool>,
}

impl EntryGuard {
    pub fn enter(inputs: EntryInputs) -> EntryGuard {
        EntryGuard {
            _clock: clock::scoped(inputs.time_us),
            _grants: grants::scoped(inputs.grants),
            _random: random::scoped(inputs.index, inputs.seed),
            _authorizer: authorizer::scoped(),
            _change_counts: change_counts::scoped(),
            _disk_usage: disk_limit::scoped(),
            _may_split: large::scoped(inputs.may_split),
        }
    }

    /// Whether the entry has made the transaction of its group too large.
    pub(super) fn has_outgrown_group(&self) -> bool {
        disk_limit::was_passed() || large::must_split()
    }
}
