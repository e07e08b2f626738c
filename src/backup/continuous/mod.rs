//! Continuous backups: the database of any moment.
//!
//! The state machine is deterministic. So a copy of the database (a *base*) and the entries of the
//! log after it give exactly the database that every node had at any later moment.
//!
//! - [`Archive`] starts the thread that sends both to a place (`backup::storage`).
//! - `list`, `verify` and `restore` do the work of the commands that read from there.
//!
//! Reading order: `name` (what lies at the place), `segment` and `base` (the objects), `archivist`
//! (how they get there), `audit` (whether they stay), `source` and `timeline` (which backup a
//! restore takes), `catalog` (which objects a moment needs), `recovery`, `replay` and `restored`
//! (the way back). `rules` says which build has applied an entry. `forks`, `dispute` and `aside`
//! find a second history of a cluster, raise the alarm, and move it away.

mod archivist;
mod aside;
mod audit;
mod auto_restore;
mod base;
mod calls;
pub mod catalog;
mod checks;
mod dispute;
mod forks;
mod list;
mod name;
mod old;
mod output;
mod pace;
mod place;
mod recovery;
pub mod replay;
mod report;
mod restore;
mod restored;
mod rules;
mod segment;
mod set_back;
mod settings;
mod single;
mod source;
mod table;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod timeline;
pub(crate) mod trial;
mod verify;

use crate::node::applier_thread::now_us;

pub use archivist::{Archive, Archiving};
pub(crate) use aside::set_aside;
pub(crate) use auto_restore::{auto_restore, last_index, restorable};
pub(crate) use list::list;
pub(crate) use name::parse_cluster;
pub use place::{Place, Trouble};
pub(crate) use restore::{Wish, restore};
pub use restored::refusal;
pub use rules::{History, Rules};
pub(crate) use settings::Settings;
pub(crate) use source::Wanted;
pub(crate) use verify::verify;

/// Clocks differ by less.
const CLOCK_ERROR_MAX_US: i64 = 600 * 1_000_000;

/// Whether the time of an entry is still to come: the clock of a leader was ahead.
fn is_to_come(time_us: i64) -> bool {
    time_us > now_us().saturating_add(CLOCK_ERROR_MAX_US)
}
