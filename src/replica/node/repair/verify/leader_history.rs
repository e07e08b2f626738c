//! Which node led before the present leader. Its results are those that clients were told.

use parking_lot::Mutex;
use raft::Term;

/// The last leaders that this node has known since its start, the newer first.
#[derive(Default)]
pub struct LeaderHistory(Mutex<[Option<(Term, String)>; 4]>);

impl LeaderHistory {
    pub(super) fn note(&self, term: Term, leader: String) {
        let mut leaders = self.0.lock();
        if leaders[0].as_ref().is_none_or(|(newest, _)| *newest < term) {
            leaders.rotate_right(1);
            leaders[0] = Some((term, leader));
        }
    }

    pub(super) fn of(&self, term: Term) -> Option<String> {
        self.0.lock().iter().flatten().find(|(led, _)| *led == term).map(|(_, id)| id.clone())
    }

    /// The last known leader of a term before this one.
    pub(super) fn before(&self, term: Term) -> Option<(Term, String)> {
        self.0.lock().iter().flatten().find(|(led, _)| *led < term).cloned()
    }
}
