//! Logs the leader's *decisions*: entries that tell all replicas whether a long statement or a
//! large transaction of an earlier entry commits. Appliers wait for them in the middle of that
//! entry (`sql::monitor::applying`), so each round passes them on ahead of the log order.
//!
//! The leader logs "done" when the statement has ended in its own applier, and "cancelled" if that
//! is wanted before. It logs nothing about a statement that its log has decided already, so each
//! has one decision. A new leader meets the open cases when its applier reaches them.
//!
//! A large transaction fits if the leader has prepared it and a quorum has room for it. A leader
//! without room hands over if a quorum has more, and refuses it otherwise. It must also leave room
//! for the writes behind it in the log that cannot be refused. A small write can be refused only if
//! the leader has *marked* its entry (`sql::apply::limits::marks`).

use super::Consensus;
use super::memory::Shortage;
use ferrolite_base::command::{Action, Command, Decision, Ending, StatementId, codec};
use ferrolite_base::sys::mutant::mutant;
use ferrolite_sql::REFUSABLE_BYTES;
use ferrolite_sql::monitor::applying::{SpaceRequest, UndecidedStatement};
use raft::{Append, Entry, Index, NodeId, Term};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long a new leader awaits reports of free space. A voter with `-disk-min-free 0` sends none.
const REPORTS_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long a leader without room waits for its successor before it refuses the write.
const HAND_OVER_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
struct Logged {
    at: Index,
    /// The sequence number of the append that wrote the decision, or 0 if it predates this process.
    append: u64,
    decision: Decision,
}

/// The decisions in the log that are not final yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Decisions {
    in_log: Vec<Logged>,
    /// The writes without a mark that are not applied yet.
    unmarked: VecDeque<Index>,
    /// A term, and its deadline for the voters' reports of free space. `None`: the wait is over.
    awaits_reports: (Term, Option<Instant>),
    /// When the undecided statement times out.
    pub(super) due_at: Option<Instant>,
    /// The write for which this node has last tried to hand the leadership over, and when.
    handed_over: Option<(StatementId, Instant)>,
    pub(super) shortage: Option<Shortage>,
}

impl Decisions {
    pub(super) fn scan(&mut self, entry: &Entry, append: u64) {
        let at = entry.id.index;
        if codec::has_sql(&entry.payload) && !codec::is_marked(&entry.payload) {
            self.unmarked.push_back(at);
        }
        self.in_log.extend(codec::decision(entry).map(|decision| Logged { at, append, decision }));
    }

    pub(super) fn appended(&mut self, append: &Append) {
        if append.reset_to.is_some() {
            self.in_log.clear();
            self.unmarked.clear();
        }
        if let Some(after) = append.truncate_after {
            self.in_log.retain(|logged| logged.at <= after);
            self.unmarked.retain(|at| *at <= after);
        }
        append.entries.iter().for_each(|entry| self.scan(entry, append.seq));
    }

    pub fn all(&self) -> impl Iterator<Item = Decision> {
        self.in_log.iter().map(|logged| logged.decision)
    }
}

impl Consensus {
    /// Passes final decisions to the applier. They must be durable here too, because a replay of
    /// this node's log needs them. A decision about an applied entry was committed before.
    pub(super) fn settle_decisions(&mut self) {
        let Decisions { in_log, unmarked, .. } = &mut self.skips.decisions;
        while unmarked.pop_front_if(|at| *at <= self.replica.applied_index()).is_some() {}
        if in_log.is_empty() {
            return;
        }
        let commit = self.replica.commit();
        let applied = self.state.applier.applied.get();
        let is_final = |it: &mut Logged| {
            let is_committed = it.at <= commit || mutant!("decision_before_its_commit");
            (is_committed && it.append <= self.durable_last)
                || it.decision.statement.entry <= applied
        };
        self.state.applying.decided(in_log.extract_if(.., is_final).map(|it| it.decision));
    }

    /// On the leader, logs the decisions that its own applier or a follower's is waiting for.
    pub(super) fn decide(&mut self) {
        self.end_shortage_of_memory();
        let applying = &self.state.applying;
        let case = applying.undecided_statement();
        let reminder = applying.take_reminder();
        self.skips.decisions.due_at = None;
        // Let a pending refusal or exemption settle first: either changes what is left to decide.
        let changes_cases = |it: Decision| it.ending.restarts() || it.ending == Ending::Exempt;
        if !self.replica.is_leader() || self.skips.decisions.all().any(changes_cases) {
            return;
        }
        if let Some(case) = applying.open_memory_request() {
            return self.decide_memory(case);
        }
        if let Some(case) = applying.open_space_request()
            && self.knows_room()
        {
            self.decide_space(case);
        }
        // On a replica with another release of SQLite, a statement may be long that was short here.
        if let Some(entry) = reminder {
            self.log_decision(StatementId { entry, number: u32::MAX }, Ending::Done);
        }
        let Some(UndecidedStatement { statement, has_ended, is_unwanted, is_late, deadline }) =
            case
        else {
            return;
        };
        if is_unwanted {
            self.log_decision(statement, Ending::Cancelled);
        } else if has_ended && !is_late {
            self.log_decision(statement, Ending::Done);
        } else if is_late || deadline.is_some_and(|deadline| deadline <= self.now.at) {
            self.log_decision(statement, Ending::TimedOut);
        } else {
            self.skips.decisions.due_at = deadline;
        }
    }

    /// Whether a quorum has reported its free space, or the wait for that is over. A new leader
    /// with a large disk could otherwise fill the disks of all followers.
    pub(super) fn knows_room(&mut self) -> bool {
        let (term, until) = &mut self.skips.decisions.awaits_reports;
        if *term != self.replica.term() {
            *term = self.replica.term();
            let has_marks = self.state.upgrade.level().marks_writes();
            *until = (has_marks && self.state.space.room().is_some())
                .then(|| self.now.at + REPORTS_WAIT_MAX);
        }
        let Some(deadline) = *until else { return true };
        let quorum = self.replica.membership().map_or(1, |(_, it)| it.quorum());
        if self.state.space_of_voters().len() + 1 >= quorum || self.now.at >= deadline {
            *until = None;
            self.state.space.note_free_space(self.applied_seen, self.state.small_writes_after(0));
            self.read_measurement();
            return true;
        }
        false
    }

    /// Logs whether a transaction fits on the disks, unless this leader must wait or hand over.
    fn decide_space(&mut self, case: SpaceRequest) {
        let SpaceRequest { commit, refusal, bytes, is_large, is_short, .. } = case;
        let decisions = &self.skips.decisions;
        if decisions.all().any(|it| it.fits_to() >= Some(commit)) {
            return;
        }
        let further = self.state.small_writes_after(bytes + self.promised_after(commit.entry));
        self.state.applying.groups_marked.store(further > 0, Ordering::Relaxed);
        let is_alone = self.replica.membership().is_some_and(|(_, it)| it.members().len() == 1);
        let refusal = refusal.filter(|id| !decisions.all().any(|it| it.rules_out_refusal(*id)));
        let (statement, lack) = match refusal {
            // Only a single node may refuse this write, and another has joined meanwhile.
            Some(_) if !is_large && !is_alone => (commit, None),
            Some(id) if is_short && self.hands_over(id, bytes) => return,
            Some(id) if is_short => (id, Some("this node has no room for it".to_owned())),
            None if is_short => return,
            Some(id) => self.lack_for(case).map_or((commit, None), |it| (id, Some(it))),
            None => (commit, None),
        };
        let ending = if lack.is_some() { Ending::NoSpace } else { Ending::Fits };
        if ending == Ending::Fits {
            self.exempt_after(SpaceRequest { refusal, ..case });
        }
        let is_proposed = self.propose_decision(Decision { statement, ending });
        if is_proposed && let Some(lack) = lack {
            let entry = statement.entry;
            log::warn!(target: "store", "the write of log entry {entry} is refused: it needs at least {bytes} bytes of disk space, and {lack}");
        }
    }

    /// The most bytes that the unmarked writes after `entry` may add to the database.
    fn promised_after(&self, entry: Index) -> u64 {
        let unmarked = &self.skips.decisions.unmarked;
        (unmarked.len() - unmarked.partition_point(|at| *at <= entry)) as u64 * REFUSABLE_BYTES
    }

    /// Why a transaction that this node has prepared does not fit on a quorum. `None`: it fits.
    fn lack_for(&self, case: SpaceRequest) -> Option<String> {
        let SpaceRequest { commit, bytes, growth, marked, .. } = case;
        if case.is_vacuum && marked.is_none() {
            return self.state.lack_for_vacuum(bytes);
        } else if growth == 0 {
            // A small delete may borrow from the space that growth must leave.
            let lent = marked.map_or(0, |_| self.state.space.disk().min_bytes() / 4);
            return self.state.lack_of_quorum(bytes.saturating_sub(lent));
        }
        self.state.lack_of_quorum(bytes).or_else(|| {
            let promised = self.promised_after(commit.entry);
            (promised > self.state.space_of_quorum().saturating_sub(growth))
                .then(|| format!("the writes behind it may need {promised}"))
        })
    }

    /// Lets as many of the entry's next small transactions as fit commit without a decision.
    fn exempt_after(&mut self, case: SpaceRequest) {
        let SpaceRequest { commit, refusal, growth, .. } = case;
        if commit.number == u32::MAX || !self.state.upgrade.level().marks_writes() {
            return;
        }
        let count = self.state.small_writes_after(growth + self.promised_after(commit.entry));
        let number = u32::try_from(u64::from(commit.number) + count).unwrap_or(u32::MAX);
        let before = self.state.applying.exempt_to(commit.entry).max(commit.number);
        // An exemption may shrink only while every replica waits, so that none has used the rest.
        if number > before || number < before && refusal.is_some() {
            let statement = StatementId { number, ..commit };
            self.propose_decision(Decision { statement, ending: Ending::Exempt });
        }
    }

    /// Hands the leadership to a voter with more space. Returns whether to wait for that transfer.
    fn hands_over(&mut self, id: StatementId, bytes: u64) -> bool {
        let now = self.now.at;
        if let Some((_, since)) = self.skips.decisions.handed_over.filter(|it| it.0 == id) {
            return now < since + HAND_OVER_TIME_MAX;
        }
        let Some(next) = self.state.voter_with_more_space(bytes) else { return false };
        log::warn!(target: "store", "node {next} has more room on its disk for log entry {}", id.entry);
        self.skips.decisions.handed_over = Some((id, now));
        self.transfer(Some(NodeId(next.as_str().into())), Box::new(drop));
        true
    }

    /// Logs a decision unless the statement has one. It bypasses the queued writes, which depend on
    /// it. During a leadership transfer the proposal fails, and a later round retries.
    pub(super) fn log_decision(&mut self, statement: StatementId, ending: Ending) {
        if self.skips.decisions.all().any(|it| it.statement >= statement) {
            return;
        }
        let is_proposed = self.propose_decision(Decision { statement, ending });
        if is_proposed && ending != Ending::Done {
            let StatementId { entry, number } = statement;
            let why = match ending {
                Ending::TimedOut => "-db-write-timeout",
                Ending::NoMemory => "the memory limit of a write",
                _ => "a request",
            };
            log::warn!(target: "store", "{why} cancels statement {number} of log entry {entry}");
        }
    }

    fn propose_decision(&mut self, decision: Decision) -> bool {
        let mut payload = Command::encode_unstamped(&Action::Decide(decision), None);
        self.stamp(&mut payload);
        self.replica.propose_reserved(payload.into()).is_ok()
    }
}
