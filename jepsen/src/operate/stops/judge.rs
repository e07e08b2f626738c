//! What one stop has promised, derived from the times of its signals and of the clients' requests.
//! A client that was late, for example on a busy machine, has no claim.

use super::load::{Kind, Write};
use crate::client::Outcome;
use crate::consumer::Table;
use crate::operate::{Failure, failure};
use std::fmt;
use std::time::Duration;

/// What open transactions get without a delay.
const GRACE: Duration = Duration::from_secs(3);
/// What they get after a delay: the default of `-http-shutdown-timeout`.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A commit must be sent so long before its transaction's time is over.
const COMMIT_TIME: Duration = Duration::from_secs(1);
/// A node may need so long to act on a signal.
const NOTICE_TIME: Duration = Duration::from_millis(100);

/// What happened to one node. Signals without a pause between them have the same time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    pub(super) signal: Option<Duration>,
    pub(super) second_signal: Option<Duration>,
    pub(super) exit: Option<Duration>,
}

/// The record of one stop.
#[derive(Clone, Default)]
pub(super) struct Stop {
    pub(super) voters: usize,
    pub(super) delay: Duration,
    pub(super) steps_down: bool,
    /// Some members run an older program, which promises less when several nodes stop.
    pub(super) is_mixed: bool,
    /// The voters come first.
    pub(super) nodes: Vec<Times>,
    /// When the stopped nodes were started again.
    pub(super) restart: Duration,
    pub(super) writes: Vec<Write>,
    /// The rows that earlier stops have left.
    pub(super) earlier: Table,
}

impl Stop {
    /// When the delays of too many voters were over. Until then, the quorum must exist.
    pub(super) fn quorum_end(&self) -> Option<Duration> {
        let end = |it: &Times| {
            Some((it.signal? + self.delay).min(it.second_signal.unwrap_or(Duration::MAX)))
        };
        let mut ends = Vec::from_iter(self.nodes[..self.voters].iter().filter_map(end));
        ends.sort();
        ends.get((self.voters - 1) / 2).copied()
    }

    fn stopped(&self) -> usize {
        self.nodes.iter().filter(|it| it.signal.is_some()).count()
    }

    /// Whether the node could count on a quorum for its queue and its transactions. The exits do
    /// not show that, because a node decides to go some time before it ends. A later write
    /// through a node that was already stopping does.
    fn has_quorum(&self, node: usize) -> bool {
        let Some(end) = self.quorum_end() else { return true };
        let Some(signal) = self.nodes[node].signal.filter(|_| !self.is_mixed) else { return false };
        let is_proof = |it: &Write| {
            it.kind != Kind::Queued
                && it.outcome == Outcome::Ok
                && it.sent > signal + NOTICE_TIME
                && it.answered < self.restart
                && self.nodes[it.node].signal.is_some_and(|other| other < signal)
        };
        signal + NOTICE_TIME.min(self.delay) <= end || self.writes.iter().any(is_proof)
    }

    /// The acknowledged writes that must survive. Only a queued one can be excused.
    pub(super) fn owed(&self) -> impl Iterator<Item = &Write> {
        let has_quorum = Vec::from_iter((0..self.nodes.len()).map(|node| self.has_quorum(node)));
        let acknowledged = self.writes.iter().filter(|it| it.outcome == Outcome::Ok);
        acknowledged.filter(move |it| it.kind != Kind::Queued || has_quorum[it.node])
    }

    /// The table must have all that was owed until then.
    fn check_rows(
        &self,
        kind: &'static str,
        table: &Table,
        until: Duration,
    ) -> Result<(), Failure> {
        if let Some(id) = self.earlier.keys().find(|id| !table.contains_key(id)) {
            return failure(kind, format!("row {id} of an earlier stop"));
        }
        none(kind, self.owed().filter(|it| it.answered < until && !it.is_in(table)))
    }

    pub(super) fn check_table(&self, table: &Table) -> Result<(), Failure> {
        self.check_rows("an acknowledged write is lost", table, Duration::MAX)?;
        let refused = self.writes.iter().filter(|it| matches!(it.outcome, Outcome::Fail(_)));
        none("a refused write is stored", refused.filter(|it| it.is_in(table)))
    }

    pub(super) fn check_backup(&self, table: &Table) -> Result<(), Failure> {
        self.check_rows("the last backup lacks a write", table, self.restart)
    }

    fn failed(&self) -> impl Iterator<Item = &Write> {
        self.writes.iter().filter(|it| it.outcome != Outcome::Ok)
    }

    pub(super) fn check_transactions(&self) -> Result<(), Failure> {
        let cut = || self.failed().filter(|it| it.kind == Kind::Commit && self.is_in_time(it));
        none("a transaction is cut", cut().filter(|it| !self.is_stranded(it)))?;
        none("a late transaction finds every port closed", cut())
    }

    fn is_in_time(&self, commit: &Write) -> bool {
        let Some(signal) = self.nodes[commit.node].signal else { return false };
        let promised = if self.delay.is_zero() { GRACE } else { self.delay + TIMEOUT };
        // A node that skips its waits may take the leadership or the quorum with it.
        let is_skipped = |it: &Times| it.second_signal.is_some_and(|at| at < commit.answered);
        self.has_quorum(commit.node)
            && commit.opened < self.restart
            && commit.sent + COMMIT_TIME <= signal + promised
            && !self.nodes.iter().any(is_skipped)
    }

    /// Whether the transaction began after the delay, and so depended on the ports of other nodes.
    fn is_stranded(&self, commit: &Write) -> bool {
        let is_late = |signal| commit.opened > signal + self.delay;
        self.nodes.len() > 1
            && !commit.is_delivered
            && self.nodes[commit.node].signal.is_some_and(is_late)
    }

    /// No request may fail while one node restarts in the way that the manual describes.
    pub(super) fn check_requests(&self) -> Result<(), Failure> {
        let is_hurried = !self.steps_down || self.nodes.iter().any(|it| it.second_signal.is_some());
        if self.stopped() > 1 || self.quorum_end().is_some() || is_hurried {
            return Ok(());
        }
        // Without a delay, clients must know all nodes, and go to another one if they are refused.
        let is_excused = |it: &Write| {
            let is_refused = self.delay.is_zero() && matches!(it.outcome, Outcome::Fail(_));
            self.nodes[it.node].signal.is_some_and(|signal| signal < it.answered)
                && (is_refused || it.kind == Kind::Commit && it.opened < self.restart)
        };
        none("a restart fails a request", self.failed().filter(|it| !is_excused(it)))
    }
}

fn none<'a>(kind: &'static str, mut wrong: impl Iterator<Item = &'a Write>) -> Result<(), Failure> {
    let Some(first) = wrong.next() else { return Ok(()) };
    failure(kind, format!("{first}, and {} more", wrong.count()))
}

impl Write {
    fn is_in(&self, table: &Table) -> bool {
        table.contains_key(&(self.id as i64))
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Write { id, kind, node, opened, sent, answered, outcome, .. } = self;
        write!(f, "row {id}, {kind:?} on n{}", node + 1)?;
        if *kind == Kind::Commit {
            write!(f, ", open since {opened:.3?}")?;
        }
        write!(f, ", sent at {sent:.3?}, {outcome:?} at {answered:.3?}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn write(kind: Kind, node: usize, sent: u64, outcome: Outcome) -> Write {
        let (opened, sent, answered) = (ms(0), ms(sent), ms(sent + 10));
        Write { id: 1, kind, node, opened, sent, answered, outcome, is_delivered: true }
    }

    /// Three voters, of which the first ones get a signal at these times.
    fn stop(delay: u64, signals: &[u64], write: Write) -> Stop {
        let times = |at| Times { signal: signals.get(at).copied().map(ms), ..Times::default() };
        let (nodes, writes) = ((0..3usize).map(times).collect(), vec![write]);
        let (delay, restart) = (ms(delay), ms(60_000));
        Stop { voters: 3, delay, steps_down: true, nodes, restart, writes, ..Stop::default() }
    }

    #[test]
    fn only_the_queue_of_a_node_that_is_signalled_too_late_may_be_lost() {
        for (delay, signals, kind, may_be_lost) in [
            (0, &[100, 100, 100][..], Kind::Queued, false),
            (0, &[100], Kind::Queued, false),
            (2000, &[100, 100, 1100], Kind::Queued, false),
            (0, &[100, 100, 1100], Kind::Queued, true),
            (0, &[100, 100, 1100], Kind::Plain, false),
            (0, &[100, 100, 1100], Kind::Commit, false),
        ] {
            let stop = stop(delay, signals, write(kind, 2, 50, Outcome::Ok));
            assert_eq!(stop.check_table(&Table::new()).is_ok(), may_be_lost, "{signals:?}");
            assert_eq!(stop.check_backup(&Table::new()).is_ok(), may_be_lost, "{signals:?}");
            assert_eq!(stop.check_table(&Table::from([(1, 3)])), Ok(()));
        }
    }

    #[test]
    fn a_later_write_shows_that_the_quorum_had_not_ended() {
        assert!(stop(0, &[100, 100, 900], write(Kind::Commit, 0, 1500, Outcome::Ok)).has_quorum(2));
    }

    #[test]
    fn a_transaction_has_its_time_unless_a_second_signal_comes() {
        let cut = |delay, sent| {
            stop(delay, &[100; 3], write(Kind::Commit, 0, sent, Outcome::Fail("gone".into())))
        };
        assert!(cut(0, 1500).check_transactions().is_err());
        assert!(cut(0, 4000).check_transactions().is_ok());
        let mut stop = cut(1000, 4000);
        assert!(stop.check_transactions().is_err());
        stop.nodes[0].second_signal = Some(ms(500));
        assert!(stop.check_transactions().is_ok());
    }

    #[test]
    fn only_the_restarting_node_may_refuse_and_only_without_a_delay() {
        let passes = |delay, node, outcome: fn(String) -> Outcome| {
            let write = write(Kind::Plain, node, 200, outcome("stopping".into()));
            stop(delay, &[100], write).check_requests().is_ok()
        };
        assert!(passes(0, 0, Outcome::Fail));
        assert!(!passes(0, 0, Outcome::Unknown));
        assert!(!passes(0, 1, Outcome::Fail));
        assert!(!passes(1000, 0, Outcome::Fail));
    }
}
