//! The queue from the consensus machine to the applier. It keeps the inputs in order while some
//! committed entries must first be read back from the log on disk.
//!
//! It must never hold much of the log in memory. So it asks for the next piece only when most of
//! the earlier ones are applied. This happens not only after a start: a node that applies slowly
//! drops committed entries from memory and reads them again later.

use super::{Effect, Effects};
use crate::node::applier::{ApplierInput, Committed};
use crate::node::handle::NodeError;
use crate::node::threads::wal_thread::{READ_BYTES_MAX, WalInput};
use raft::{Entry, Index, LogRange};
use std::collections::VecDeque;
use std::time::Instant;

/// No further piece of the log is asked for while this many bytes of earlier ones are not yet
/// applied.
const UNAPPLIED_BYTES_MAX: u64 = 8 * 1024 * 1024;

#[derive(Default)]
pub(crate) struct Replay {
    /// Either empty, or headed by a range of the log that holds up the later steps.
    queue: VecDeque<Step>,
    /// The beginning of the first range has been asked for.
    reading: bool,
    /// Pieces that were read and are not yet applied: the last index and the bytes of each.
    unapplied: VecDeque<(Index, u64)>,
    unapplied_bytes: u64,
}

enum Step {
    InLog(LogRange),
    Input(ApplierInput),
}

impl Replay {
    /// Passes `input` on, after everything before it.
    pub fn send(&mut self, input: ApplierInput, effects: &mut Effects) {
        if self.queue.is_empty() {
            effects.push(Effect::Apply(input));
        } else {
            self.queue.push_back(Step::Input(input));
        }
    }

    /// The entries of `range` come next. They are only in the log; [`Replay::go_on`] asks for them.
    pub fn read_back(&mut self, range: LogRange) {
        assert!(range.first <= range.last, "a range of the log holds something");
        self.queue.push_back(Step::InLog(range));
    }

    /// Passes on the entries that the Raft log's WAL thread has read from the start of the first
    /// range.
    pub fn took(&mut self, entries: Vec<Entry>, since: Instant, effects: &mut Effects) {
        assert!(self.reading, "entries come only when asked for");
        self.reading = false;
        let Some(Step::InLog(range)) = self.queue.front_mut() else {
            unreachable!("a range is being read")
        };
        let first = entries.first().map(|entry| entry.id.index);
        assert_eq!(first, Some(range.first), "the log answers from where it was asked");
        let last = entries.last().expect("there is a first").id.index;
        assert!(last <= range.last, "the log answers no more than was asked");
        debug_assert_eq!(entries.len() as u64, last.0 - range.first.0 + 1, "a piece has no gap");
        let bytes = entries.iter().map(|e| e.payload.len() as u64).sum();
        assert!(
            bytes <= READ_BYTES_MAX || entries.len() == 1,
            "a piece of the log is small, or a single entry"
        );
        self.unapplied.push_back((last, bytes));
        self.unapplied_bytes += bytes;
        if last < range.last {
            range.first = last.next();
        } else {
            self.queue.pop_front();
        }
        let committed =
            entries.into_iter().map(|entry| Committed { entry, done: None, since }).collect();
        effects.push(Effect::Apply(ApplierInput::Committed(committed)));
    }

    /// Everything up to `applied` is applied: passes on what can go now, and asks for the next
    /// piece if there is capacity.
    pub fn go_on(&mut self, applied: Index, effects: &mut Effects) {
        while let Some((_, bytes)) = self.unapplied.pop_front_if(|(last, _)| *last <= applied) {
            self.unapplied_bytes -= bytes;
        }
        debug_assert!(
            !self.unapplied.is_empty() || self.unapplied_bytes == 0,
            "only unapplied pieces count against the limit"
        );
        loop {
            match self.queue.front() {
                None => return,
                Some(Step::InLog(range)) => {
                    if !self.reading && self.unapplied_bytes < UNAPPLIED_BYTES_MAX {
                        self.reading = true;
                        effects.push(Effect::Log(WalInput::Read(*range)));
                    }
                    return;
                }
                Some(Step::Input(_)) => {}
            }
            if let Some(Step::Input(input)) = self.queue.pop_front() {
                effects.push(Effect::Apply(input));
            }
        }
    }

    /// The node stops. Responds to the clients that still wait here.
    pub fn refuse(&mut self, error: &NodeError, effects: &mut Effects) {
        for step in self.queue.drain(..) {
            if let Step::Input(input) = step {
                let error = error.clone();
                effects.push(Effect::Respond(Box::new(move || input.refuse(&error))));
            }
        }
    }

    /// Whether the next read of the log waits for the applier to advance.
    pub fn waits_for_applied(&self) -> bool {
        !self.queue.is_empty() && !self.reading
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::consensus::Effect;
    use raft::{EntryKind, LogId, Term};

    const ENTRY_BYTES: u64 = 100_000;

    fn entries(range: LogRange) -> Vec<Entry> {
        let count = (READ_BYTES_MAX / ENTRY_BYTES).min(range.last.0 - range.first.0 + 1);
        let entry = |index| Entry {
            id: LogId { term: Term(1), index: Index(index) },
            kind: EntryKind::Command,
            payload: vec![0; ENTRY_BYTES as usize].into(),
        };
        (range.first.0..range.first.0 + count).map(entry).collect()
    }

    #[test]
    fn a_large_log_is_replayed_piece_by_piece_in_order_and_never_all_in_memory() {
        let mut effects = Effects::default();
        let mut replay = Replay::default();
        // 120 MB, in two ranges with something between them and behind.
        replay.read_back(LogRange { first: Index(1), last: Index(1000) });
        replay.send(ApplierInput::CaughtUp, &mut effects);
        replay.read_back(LogRange { first: Index(1001), last: Index(1200) });
        replay.send(ApplierInput::CaughtUp, &mut effects);
        replay.go_on(Index(0), &mut effects);
        let (mut applied, mut most, mut held, mut marks) = (0, 0, VecDeque::new(), Vec::new());
        loop {
            let mut asked = None;
            for effect in effects.drain() {
                match effect {
                    Effect::Log(WalInput::Read(range)) => assert!(asked.replace(range).is_none()),
                    Effect::Apply(ApplierInput::Committed(piece)) => {
                        held.extend(piece.into_iter().map(|c| c.entry.id.index.0))
                    }
                    Effect::Apply(_) => marks.push(applied + held.len() as u64),
                    _ => panic!("it only reads and applies"),
                }
            }
            most = most.max(held.len() as u64 * ENTRY_BYTES);
            if let Some(range) = asked {
                replay.took(entries(range), Instant::now(), &mut effects);
                replay.go_on(Index(applied), &mut effects);
                continue;
            }
            // The applier moves only when nothing more is asked for: the worst case.
            let Some(index) = held.pop_front() else { break };
            assert_eq!(index, applied + 1, "in order, each once");
            applied = index;
            replay.go_on(Index(applied), &mut effects);
        }
        assert_eq!((applied, marks), (1200, vec![1000, 1200]));
        assert!(most <= UNAPPLIED_BYTES_MAX + READ_BYTES_MAX, "{most} bytes were in memory");
        assert!(!replay.waits_for_applied());
        replay.send(ApplierInput::CaughtUp, &mut effects);
        assert!(
            matches!(effects.drain().next(), Some(Effect::Apply(_))),
            "behind the replay everything goes straight on"
        );
    }
}
