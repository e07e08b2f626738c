//! The callbacks of entries that this node has proposed and that are not committed yet. Each goes
//! to the applier with its entry, or fails: with `Overwritten` if the entry will never be applied,
//! and with `LeadershipLost` if its outcome is unknown.

use super::Effects;
use crate::node::handle::{ApplyDone, NodeError};
use ferrolite_base::telemetry::metrics;
use raft::{Index, LogId};
use std::collections::VecDeque;
use std::time::Instant;

#[derive(Default)]
pub(crate) struct Pending {
    /// In log order: the entry, its callback, and when it was appended.
    waiting: VecDeque<(LogId, ApplyDone, Instant)>,
    /// Set when this node does not lead any more. At this time the clients hear that the outcome is
    /// unknown.
    until: Option<Instant>,
}

impl Pending {
    pub fn push(&mut self, id: LogId, done: ApplyDone, now: Instant, effects: &mut Effects) {
        self.until = None;
        while let Some((last, done, _)) = self.waiting.pop_back_if(|it| it.0.index >= id.index) {
            assert!(
                last.term < id.term,
                "proposals of one term come in log order: {last} then {id}"
            );
            // Another leader has removed the entry from this log. Another log may still hold it.
            effects.respond(done, Err(NodeError::LeadershipLost));
        }
        self.waiting.push_back((id, done, now));
    }

    /// The client that waits for this committed entry, if it was proposed here. Indexes come in
    /// order. If the term differs, another entry has replaced it, and the client's entry is
    /// never applied.
    pub fn take(
        &mut self,
        committed: LogId,
        now: Instant,
        effects: &mut Effects,
    ) -> Option<ApplyDone> {
        while let Some((id, done, since)) =
            self.waiting.pop_front_if(|(id, ..)| id.index <= committed.index)
        {
            if id == committed {
                metrics::WRITE_LOG.took(now.saturating_duration_since(since));
                return Some(done);
            }
            effects.respond(done, Err(NodeError::Overwritten));
        }
        None
    }

    /// Takes the callback of an entry that is applied before its commit, and leaves a no-op.
    pub(super) fn take_early(&mut self, id: LogId) -> Option<ApplyDone> {
        let at = self.waiting.binary_search_by_key(&id.index, |(id, ..)| id.index).ok()?;
        let (proposed, done, _) = &mut self.waiting[at];
        (*proposed == id).then(|| std::mem::replace(done, Box::new(|_| {})))
    }

    /// Everything up to `index` is or will be applied without passing through [`Pending::take`]: it
    /// came in a snapshot of the database, or is read back from the log. The clients that wait for
    /// these entries hear that the outcome is unknown.
    pub fn pass(&mut self, index: Index, effects: &mut Effects) {
        while let Some((_, done, _)) = self.waiting.pop_front_if(|(id, ..)| id.index <= index) {
            effects.respond(done, Err(NodeError::LeadershipLost));
        }
    }

    /// After a loss of the leadership, sets how long clients wait for the next leader to commit or
    /// replace their entries.
    pub fn give_until(&mut self, deadline: Instant) {
        if !self.waiting.is_empty() {
            self.until.get_or_insert(deadline);
        }
    }

    pub fn expire(&mut self, now: Instant, effects: &mut Effects) {
        if self.until.is_some_and(|until| now >= until) {
            self.until = None;
            self.fail_all(&NodeError::LeadershipLost, effects);
        }
    }

    /// Responds to all clients with `error`.
    pub fn fail_all(&mut self, error: &NodeError, effects: &mut Effects) {
        for (_, done, _) in self.waiting.drain(..) {
            effects.respond(done, Err(error.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::consensus::Effect;
    use crossbeam_channel::{Receiver, unbounded};
    use raft::Term;

    fn id(term: u64, index: u64) -> LogId {
        LogId { term: Term(term), index: Index(index) }
    }

    fn responding<T>(work: impl FnOnce(&mut Effects) -> T) -> T {
        let mut effects = Effects::default();
        let result = work(&mut effects);
        for effect in effects.drain() {
            let Effect::Respond(respond) = effect else { panic!("it only responds") };
            respond();
        }
        result
    }

    fn waiting(ids: &[LogId]) -> (Pending, Receiver<(LogId, NodeError)>) {
        let (tx, rx) = unbounded();
        let mut pending = Pending::default();
        for id in ids.iter().copied() {
            let tx = tx.clone();
            let done: ApplyDone = Box::new(move |applied| {
                let error = applied.err().expect("these tests apply nothing");
                tx.send((id, error)).expect("the test listens");
            });
            responding(|effects| pending.push(id, done, Instant::now(), effects));
        }
        (pending, rx)
    }

    #[test]
    fn only_what_another_entry_has_replaced_is_said_to_be_overwritten() {
        let (mut pending, responses) = waiting(&[id(2, 10), id(2, 11)]);
        assert!(responding(|it| pending.take(id(3, 10), Instant::now(), it)).is_none());
        assert_eq!(responses.try_recv(), Ok((id(2, 10), NodeError::Overwritten)));
        assert!(responding(|it| pending.take(id(2, 11), Instant::now(), it)).is_some());
    }

    #[test]
    fn an_entry_that_came_in_a_snapshot_of_the_database_is_not_said_to_be_overwritten() {
        let (mut pending, responses) = waiting(&[id(2, 10), id(2, 11), id(2, 12)]);
        responding(|effects| pending.pass(Index(11), effects));
        assert!(responding(|it| pending.take(id(2, 12), Instant::now(), it)).is_some());
        let responses: Vec<_> = responses.try_iter().collect();
        assert_eq!(
            responses,
            [(id(2, 10), NodeError::LeadershipLost), (id(2, 11), NodeError::LeadershipLost)]
        );
    }
}
