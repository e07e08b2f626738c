//! Decides on the leader whether an interactive transaction commits; `proposals` calls it. To
//! *validate* a transaction is to run it again on the newest data. A *winner* gets the results that
//! its client saw, and a *loser* has a conflict.
//!
//! A commit names its base: the index against which its results are known to hold. If no write lies
//! behind that index in the log, it is proposed at once. All others are validated in groups:
//!
//! 1. A window opens, and other writes wait.
//! 2. When all proposed writes are applied, the validator runs the waiting transactions.
//! 3. The winners are proposed in that order, each naming the one before. The window closes.
//!
//! A reservation of rowids (`rowid_cache`) counts as a write only for transactions that do not
//! reserve theirs. For *concurrent* ones, which do, it neither causes a validation nor awaits one.
//!
//! A loser gets no entry, unless an earlier attempt of it may be in the log. Then only the log can
//! say that it is not committed, so it gets an entry without steps under its request id.

use super::proposals::Held;
use super::{Consensus, Effect, Effects};
use crate::node::handle::{AppliedEntry, ApplyDone, NodeError};
use ferrolite_base::command::{Action, Code, Command, Commit, Payload, RequestId, SqlError, codec};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_sql::session::validation::ValidationResult;
use raft::{Index, LogId};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

const TEXT_NO_WITNESS: &str = "database is locked: the leader that gave this transaction its \
                               rowids has failed. It is rolled back: run it again";

#[derive(Default)]
pub(super) struct Commits {
    has_validator: bool,
    /// The last write that this node has proposed, and the last reservation of rowids.
    last_write: LogId,
    last_reservation: LogId,
    /// Transactions that await validation, in order of arrival.
    waiting: VecDeque<Candidate>,
    window: Window,
}

/// A transaction that has no position in the log yet.
pub(super) struct Candidate {
    commit: Arc<Commit>,
    request: Option<RequestId>,
    done: ApplyDone,
    since: Instant,
}

#[derive(Default)]
enum Window {
    #[default]
    Closed,
    /// Proposed writes are not applied yet.
    Draining,
    /// The validator has this group, on a snapshot whose last write is `base`.
    Validating { base: LogId, group: Vec<Candidate> },
    /// The verdicts hold while `base` is the last write.
    Proposing { base: LogId, judged: VecDeque<(Candidate, ValidationResult)> },
}

impl Commits {
    /// Records that `payload` was appended to the log as entry `id`.
    pub(super) fn note_proposal(&mut self, id: LogId, payload: &[u8]) {
        debug_assert!(
            (id.term, id.index) > (self.last_write.term, self.last_write.index),
            "a proposal follows the last write"
        );
        if codec::is_reservation(payload) {
            self.last_reservation = id;
        } else if codec::is_write(payload) {
            self.last_write = id;
        }
    }

    /// Whether this proposal must wait for the end of the window.
    pub(super) fn holds_back(&self, payload: &[u8]) -> bool {
        // A skip must pass: the window may be waiting for the very entry that it skips.
        self.is_window_open()
            && codec::is_write(payload)
            && codec::skipped(payload).is_none()
            && (!codec::is_reservation(payload) || self.depend_on_reservations())
    }

    /// Whether a reservation could change the rowids of a transaction that has no entry yet.
    fn depend_on_reservations(&self) -> bool {
        let depends = |candidate: &Candidate| !candidate.commit.is_concurrent;
        self.waiting.iter().any(depends)
            || match &self.window {
                Window::Closed | Window::Draining => false,
                Window::Validating { group, .. } => group.iter().any(depends),
                Window::Proposing { judged, .. } => judged.iter().any(|it| depends(&it.0)),
            }
    }

    /// No transaction waits for its verdict or its position.
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && !self.is_window_open()
    }

    pub(super) fn is_window_open(&self) -> bool {
        !matches!(self.window, Window::Closed)
    }

    pub(super) fn waits_for_applied(&self) -> bool {
        matches!(self.window, Window::Draining | Window::Proposing { .. })
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Fails all unproposed transactions. A running validation keeps its window until it responds.
    pub(super) fn refuse_all(&mut self, error: &NodeError, effects: &mut Effects) {
        let mut refused: Vec<_> = self.waiting.drain(..).collect();
        match std::mem::take(&mut self.window) {
            Window::Closed | Window::Draining => {}
            Window::Validating { base, group } => {
                refused.extend(group);
                self.window = Window::Validating { base, group: Vec::new() };
            }
            Window::Proposing { judged, .. } => refused.extend(judged.into_iter().map(|it| it.0)),
        }
        for candidate in refused {
            effects.respond(candidate.done, Err(error.clone()));
        }
    }

    /// Takes the results for a prefix of the group. The rest waits for the next window.
    pub(super) fn take_verdicts(&mut self, verdicts: Vec<ValidationResult>) {
        let Window::Validating { base, mut group } = std::mem::take(&mut self.window) else {
            unreachable!("verdicts come only when asked for");
        };
        // `refuse_all` empties the group while the validator works on it.
        debug_assert!(
            group.is_empty() || verdicts.len() <= group.len(),
            "each verdict has its transaction"
        );
        self.wait_again(group.drain(verdicts.len().min(group.len())..));
        let judged = group.into_iter().zip(verdicts).collect();
        self.window = Window::Proposing { base, judged };
    }

    fn wait_again(&mut self, candidates: impl DoubleEndedIterator<Item = Candidate>) {
        candidates.rev().for_each(|candidate| self.waiting.push_front(candidate));
    }
}

impl Candidate {
    fn of(Held { payload, done, since, .. }: Held) -> Candidate {
        let Ok(Command { action: Action::Commit(commit), request, .. }) =
            Command::from_payload(Payload::Owned(payload))
        else {
            unreachable!("this node has encoded the commit, or has checked it on arrival");
        };
        Candidate { commit: Arc::new(commit), request, done, since }
    }
}

impl Consensus {
    /// Declares that the driver supports [`Effect::Validate`]. Commits that need it fail otherwise.
    pub fn enable_validation(&mut self) {
        self.commits.has_validator = true;
    }

    /// The last entry of the log that may change what a transaction reads. A new leader counts its
    /// whole log as written.
    fn last_write(&self) -> LogId {
        let term = self.replica.term();
        let own = self.commits.last_write;
        let first = LogId { term, index: self.replica.term_start().unwrap_or_default() };
        if own.term == term { own } else { first }
    }

    /// The index that a snapshot must have, so that no later entry changes a transaction's results.
    fn base_needed(&self, depends_on_reservations: bool) -> Index {
        let write = self.last_write();
        let reservation = self.commits.last_reservation;
        let counts = depends_on_reservations && reservation.term == write.term;
        if counts { write.index.max(reservation.index) } else { write.index }
    }

    /// On the leader: proposes a commit, or queues it for validation.
    pub(super) fn take_commit(&mut self, held: Held) {
        let candidate = Candidate::of(held);
        let current = self.base_needed(!candidate.commit.is_concurrent)..=self.replica.last().index;
        // A restricted user's grants may have changed since the statements ran, so always validate.
        let is_restricted = candidate.request.as_ref().is_some_and(|id| id.sender.grants.is_some());
        let holds = current.contains(&candidate.commit.base) && !is_restricted
            || mutant!("commit_without_validation")
            || mutant!("commit_without_any_check");
        if self.commits.is_window_open() || !holds || !self.has_witnesses(&candidate.commit) {
            return self.commits.waiting.push_back(candidate);
        }
        self.propose_commit(candidate, |commit| commit.into_logged(None));
    }

    /// Proposes what is validated. Call it before other proposals.
    pub(super) fn finish_validation(&mut self) {
        if !self.replica.is_leader() && !self.commits.is_empty() {
            self.commits.refuse_all(&NodeError::NotLeader, &mut self.effects);
            self.proposals.release_from_window();
        }
        if !matches!(self.commits.window, Window::Proposing { .. }) {
            return;
        }
        let Window::Proposing { mut base, mut judged } = std::mem::take(&mut self.commits.window)
        else {
            unreachable!("just checked");
        };
        let mut follows = None;
        while base == self.last_write()
            && let Some((candidate, mut verdict)) = judged.pop_front()
        {
            if verdict.is_ok() && !self.has_witnesses(&candidate.commit) {
                verdict = Err(SqlError::new(Code::BUSY, TEXT_NO_WITNESS).into());
                // The later transactions were validated on top of this one's writes.
                self.commits.wait_again(judged.drain(..).map(|(candidate, _)| candidate));
            }
            if let (Err(rejection), false) = (&verdict, candidate.commit.is_resent) {
                let lost = AppliedEntry { id: base, outcome: rejection.clone().outcome() };
                self.effects.respond(candidate.done, Ok(lost));
                continue;
            }
            let entry = |commit: Commit| match verdict {
                Ok(row_hash) => Commit { row_hash, ..commit.into_logged(follows) },
                Err(_) => Commit::default(),
            };
            let Some(index) = self.propose_commit(candidate, entry) else { break };
            base = self.last_write();
            debug_assert!(follows < Some(index), "winners are logged in the order of validation");
            if verdict.is_ok() {
                follows = Some(index);
            }
        }
        // The remaining results assumed another order of writes, so validate those again.
        self.commits.wait_again(judged.into_iter().map(|(candidate, _)| candidate));
        self.proposals.release_from_window();
    }

    /// Opens a window for the transactions that wait, and has them validated when it is time. Call
    /// it after other proposals, so that none of them waits for more than one window.
    pub(super) fn begin_validation(&mut self) {
        if self.commits.waiting.is_empty()
            || !matches!(self.commits.window, Window::Closed | Window::Draining)
        {
            return;
        }
        let base = self.last_write();
        let needed = self.base_needed(self.commits.depend_on_reservations());
        debug_assert!(
            needed <= self.replica.last().index,
            "validation waits only for logged writes"
        );
        let commits = &mut self.commits;
        commits.window = Window::Draining;
        if self.state.applier.applied.get() < needed {
            return;
        }
        // The verdicts of a database that has diverged would be worthless.
        if commits.has_validator && !self.state.copy.quarantine.is_on() {
            let member = |it: &Candidate| (Arc::clone(&it.commit), it.request.clone());
            let group = commits.waiting.iter().map(member).collect();
            self.effects.push(Effect::Validate(group));
            commits.window =
                Window::Validating { base, group: commits.waiting.drain(..).collect() };
        } else {
            commits.refuse_all(&NodeError::NotLeader, &mut self.effects);
            self.proposals.release_from_window();
        }
    }

    /// Proposes the entry of a winner, or one without steps for a loser.
    /// `None`: the proposal was refused.
    fn propose_commit(
        &mut self,
        candidate: Candidate,
        entry: impl FnOnce(Commit) -> Commit,
    ) -> Option<Index> {
        let Candidate { commit, request, done, since } = candidate;
        let action = Action::Commit(entry(Arc::unwrap_or_clone(commit)));
        let payload = Command { unix_time_us: 0, seed: 0, action, request }.into_payload();
        self.try_propose(Held::new(payload, done, since)).ok()
    }
}
