//! This replica's content hashes, and what a verdict means for it. The thread `hash` computes them
//! while the applier goes on, so a verdict may come before the hash that it judges.

use crate::node::repair::quarantine::Hash;
use crate::node::repair::releases::who_replays;
use crate::node::snapshots::pins::Pin;
use crate::node::state::shared::SharedState;
use ferrolite_base::sys::thread::{OnPanic, Thread};
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::{Fatal, HashSource};
use parking_lot::Mutex;
use raft::Index;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Instant;

/// The number of hashes that are kept for other nodes.
const HASHES_MAX: usize = 16;

/// The hashes that this node has computed.
#[derive(Default)]
pub struct Hashes {
    state: Mutex<Computed>,
}

#[derive(Default)]
struct Computed {
    computed: VecDeque<(Index, Hash)>,
    /// Snapshots that are being read.
    computing: Vec<Index>,
    /// The index of the database when this process got it. No other hash up to here can follow.
    base: Index,
    /// The newest indexes whose hash could not be computed.
    failed: VecDeque<Index>,
    /// Verdicts that came before their hashes.
    verdicts: BTreeMap<Index, Hash>,
}

impl Computed {
    fn get(&self, index: Index) -> Option<Hash> {
        self.computed.iter().find(|(at, _)| *at == index).map(|(_, hash)| *hash)
    }

    fn will_never_come(&self, index: Index, applied: Index) -> bool {
        let is_over = index <= self.base || index < applied || self.failed.contains(&index);
        is_over && self.get(index).is_none() && !self.computing.contains(&index)
    }
}

impl Hashes {
    pub fn get(&self, index: Index) -> Option<Hash> {
        self.state.lock().get(index)
    }

    pub(in crate::node) fn newest(&self) -> Option<(Index, Hash)> {
        self.state.lock().computed.iter().max().copied()
    }

    /// Whether there will never be a hash for `index`: the node was restarted or got a new snapshot
    /// since, or the hash could not be computed.
    pub fn will_never_come(&self, index: Index, applied: Index) -> bool {
        self.state.lock().will_never_come(index, applied)
    }

    /// From now on there is another database, which holds everything up to `base`: it was opened at
    /// a start, or taken over from a peer. The hashes of the old database say nothing about it.
    pub fn begin_at(&self, base: Index) {
        let mut state = self.state.lock();
        state.base = base;
        state.computed.clear();
        state.verdicts.clear();
    }

    /// Adds a hash that an earlier process has computed for this replica.
    pub fn remember(&self, index: Index, hash: Hash) {
        self.state.lock().computed.push_back((index, hash));
    }

    /// The hash is being computed. Call it before anything after `index` is applied, and
    /// [`Hashes::end`] afterwards.
    pub fn begin(&self, index: Index) {
        self.state.lock().computing.push(index);
    }

    /// The hash is computed. `None`: it could not be.
    pub fn end(&self, index: Index, hash: Option<Hash>) {
        let mut state = self.state.lock();
        state.computing.retain(|at| *at != index);
        match hash {
            Some(hash) => state.computed.push_back((index, hash)),
            None => state.failed.push_back(index),
        }
        if state.computed.len() > HASHES_MAX {
            state.computed.pop_front();
        }
        if state.failed.len() > HASHES_MAX {
            state.failed.pop_front();
        }
    }
}

/// Hashes a snapshot on a thread of its own, so that the applier can go on. Call [`Hashes::begin`]
/// before.
pub(crate) fn spawn_hash(source: HashSource, pin: Pin, state: Arc<SharedState>) {
    let index = source.applied().index;
    let owner = Arc::clone(&state);
    let work = move || {
        ferrolite_base::sys::machine::threads::work_in_background();
        let hash = state.compute_hash(source, pin);
        state.finish_hash(index, hash);
    };
    if let Err(error) = Thread::new("hash", OnPanic::Alarm).spawn(work) {
        owner.finish_hash(index, None);
        log::warn!(target: "store", "the database cannot be hashed at index {index}: {error}");
    }
}

impl SharedState {
    /// Reads the whole snapshot. `None`: this replica has no vote in the check.
    pub(crate) fn compute_hash(&self, source: HashSource, pin: Pin) -> Option<Hash> {
        let index = source.applied().index;
        let began = Instant::now();
        let hash = source.hash(self.copy.pins.cancelled());
        drop(pin);
        self.damage.ask_for_scrub();
        if self.damage.is_proven() || hash.as_ref().is_err_and(Fatal::is_bad_page) {
            return None;
        }
        if let Err(error) = &hash {
            let text = format!("the database cannot be hashed at index {index}: {error}");
            log::warn!(target: "store", "{text}");
            self.alarms.raise(Alarm::Damaged, "", text);
            self.damage.suspect();
        }
        let hash = hash.ok().flatten()?;
        self.alarms.clear(Alarm::Damaged, "");
        log::info!(target: "store", "database hash at index {index} computed in {:?}", began.elapsed());
        // A power cut has set the database back, and this process has applied the entries again.
        if self.copy.hashes.get(index).is_some_and(|earlier| earlier != hash) {
            let text = format!(
                "this node has replayed its log with other results than before, up to entry {index}. {}",
                who_replays(self.upgrade.level())
            );
            log::error!(target: "store", "{text}");
            self.alarms.raise(Alarm::UpgradeCheck, "replay", text);
        }
        // Write it down before other nodes can ask for it: this node must still know the hash when
        // it reads the verdict, also after a restart.
        if let Err(error) = self.copy.quarantine.keep_hash(index, hash) {
            log::warn!(target: "store", "the database hash at index {index} cannot be saved: {error}");
            return None;
        }
        Some(hash)
    }

    pub(crate) fn finish_hash(&self, index: Index, hash: Option<Hash>) {
        self.copy.hashes.end(index, hash);
        let verdict = self.copy.hashes.state.lock().verdicts.remove(&index);
        if let Some((own, verdict)) = hash.zip(verdict) {
            self.apply_verdict(index, own == verdict);
        }
    }

    /// Call it before the verdict is applied: if the process ends in between, it reads the verdict
    /// again. The raft thread must look at the quarantine afterwards.
    pub(in crate::node) fn on_verdict(&self, index: Index, verdict: Hash) {
        self.replica_mismatch.settle(index);
        let mut hashes = self.copy.hashes.state.lock();
        if hashes.computing.contains(&index) {
            hashes.verdicts.insert(index, verdict);
        } else if let Some(own) = hashes.get(index) {
            drop(hashes);
            self.apply_verdict(index, own == verdict);
        }
    }

    fn apply_verdict(&self, index: Index, is_right: bool) {
        let quarantine = &self.copy.quarantine;
        self.open_writes.note_verdict(index, is_right);
        if is_right {
            self.origin.confirm();
            self.agreement.confirm(index);
            if quarantine.outvoted_at() == Some(index) {
                self.end_quarantine();
            }
        } else if !quarantine.has_marker() || quarantine.outvoted_at().is_some() {
            quarantine.outvote(index);
            // No other node may get a snapshot of this database, and its hashes are useless.
            self.copy.pins.cancel();
        }
    }

    /// The verdict against this replica is void.
    pub(super) fn end_quarantine(&self) {
        self.copy.pins.allow();
        self.copy.quarantine.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_waits_for_a_hash_that_will_never_come() {
        let hashes = Hashes::default();
        let never = |index, applied| hashes.will_never_come(Index(index), Index(applied));
        hashes.begin_at(Index(10));
        assert!(never(10, 10), "it was applied by another process");
        assert!(!never(12, 11), "it is not applied yet");
        assert!(!never(12, 12), "it is applied, and not yet hashed");
        hashes.begin(Index(12));
        assert!(!never(12, 50), "it is being computed");
        hashes.end(Index(12), Some([1; 32]));
        assert!(!never(12, 50) && hashes.get(Index(12)) == Some([1; 32]));
        hashes.begin(Index(13));
        hashes.end(Index(13), None);
        assert!(never(13, 13), "it failed");
        assert!(never(14, 15), "nobody hashed it");
        hashes.begin_at(Index(100));
        assert!(never(60, 100) && never(12, 100), "a snapshot was installed");
        hashes.remember(Index(90), [3; 32]);
        assert_eq!(hashes.get(Index(90)), Some([3; 32]));
    }
}
