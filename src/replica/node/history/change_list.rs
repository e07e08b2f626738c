//! Keeps the change stream free of silent gaps where it begins, and where the history forks.
//!
//! A leader whose flags ask for a list or a receiver puts that into the log before any write.
//! Readers know a change by its log index, so a new epoch skips the indexes of the old one.

use super::epoch;
use crate::node::NodeHandle;
use crate::node::startup::recover::{OpenError, Store};
use crate::node::threads::applier_thread::now_us;
use ferrolite_base::command::KeepChanges;
use ferrolite_base::config::{CDC_OFF, ChangesConfig, Config};
use ferrolite_base::sys::random;
use ferrolite_sql::changes::{Delivery, ForkPoint, Wanted};
use parking_lot::Mutex;
use raft::wal::Batch;
use raft::{HardState, LogId, Term};
use std::sync::OnceLock;

/// How much is kept for a receiver if no flag says so.
pub const KEPT_BYTES: u64 = 256_000_000;
/// This age of 136 years marks a list that only a receiver has asked for. The flags cannot tell,
/// because `-changes-size` stays in force when it is dropped.
pub(in crate::node) const AGE_FOR_RECEIVER: u32 = u32::MAX - 1;

/// The part of the node's state that belongs to this module.
#[derive(Default)]
pub struct ChangeList {
    pub(in crate::node) wanted: OnceLock<Wanted>,
    /// At the applied index; `None`: there is no list. The applier writes it.
    pub delivery: Mutex<Option<Delivery>>,
}

impl ChangeList {
    pub fn new(delivery: Option<Delivery>) -> ChangeList {
        ChangeList { wanted: OnceLock::new(), delivery: Mutex::new(delivery) }
    }
}

fn has_receiver(config: &Config) -> bool {
    config.services.cdc.as_deref().is_some_and(|value| value != CDC_OFF)
}

/// How much the nodes shall keep. `None`: as much as now.
pub fn limits(config: &Config) -> Option<KeepChanges> {
    let Some(ChangesConfig { bytes_max, age_max }) = config.db.changes else {
        return has_receiver(config)
            .then_some(KeepChanges { bytes_max: KEPT_BYTES, age_max: AGE_FOR_RECEIVER });
    };
    let seconds = age_max.map_or(0, |age| u32::try_from(age.as_secs()).unwrap_or(u32::MAX));
    // Odd limits belong to `lowered_limit`.
    let limits = KeepChanges { bytes_max: bytes_max & !1, age_max: seconds };
    Some(if has_receiver(config) { for_receiver(limits) } else { limits })
}

/// Without a list, a receiver would lose its changes. The smallest one holds only what is not sent.
pub(in crate::node) fn for_receiver(limits: KeepChanges) -> KeepChanges {
    KeepChanges { bytes_max: limits.bytes_max.max(1), ..limits }
}

/// `None`: the flags ask for no list.
pub fn wanted(config: &Config) -> Option<Wanted> {
    let limits = limits(config).filter(|limits| limits.bytes_max > 0)?;
    Some(Wanted { limits, has_receiver: has_receiver(config) })
}

impl NodeHandle {
    /// Call it before anybody can write.
    pub fn require_changes(&self, wanted: Wanted) {
        let _ = self.state.change_list.wanted.set(wanted);
    }
}

impl Store {
    /// Skips all indexes that another history may have used. The whole log must be applied. Other
    /// members then need a snapshot of this store.
    pub fn start_history(
        &mut self,
        wanted: Option<Wanted>,
        fork: ForkPoint,
    ) -> Result<(), OpenError> {
        let last = self.writer.applied().id;
        let index = epoch::first_index(last.index, fork.used, now_us(), random::u64()?);
        let id = LogId { term: last.term.max(Term(1)), index };
        if self.found.hard_state.term < id.term {
            self.found.hard_state = HardState { term: id.term, voted_for: None };
            self.wal
                .append(&Batch { hard_state: Some(&self.found.hard_state), ..Batch::default() })?;
            self.wal.sync()?;
        }
        self.writer.skip_to(id, now_us(), wanted, fork)?;
        self.wal.reset_to(id)?;
        self.found.first = id;
        self.found.last = id;
        log::info!(target: "store", "the log continues at index {index}, so that no write has the index of an earlier one");
        Ok(())
    }
}
