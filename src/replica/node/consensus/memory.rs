//! What a leader does about a statement that needs more memory than it has
//! (`sql::apply::limits::write_memory`).
//!
//! It refuses the statement. If it is too late for that, it hands over to a larger voter, which can
//! send it a snapshot. Without one it tries with the memory of its whole machine, and then waits
//! with an alarm, because it would be killed again at each start.

use super::Consensus;
use ferrolite_base::command::Ending;
use ferrolite_base::sys::budget;
use ferrolite_base::telemetry::alarms::Alarm;
use ferrolite_sql::monitor::applying::MemoryRequest;
use raft::{Index, NodeId, Term};
use std::time::{Duration, Instant};

/// A voter that is there answers the leader within this time.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(1);
const HAND_OVER_TIME_MAX: Duration = Duration::from_secs(5);
const ALARM_SUBJECT: &str = "memory";

/// An approved entry for which this node, as a leader, was too small.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shortage {
    entry: Index,
    term: Term,
    since: Instant,
    hand_over_at: Instant,
}

#[derive(Debug, PartialEq, Eq)]
enum Remedy {
    HandOver(NodeId),
    Wait,
    GoOnAlone,
}

impl Shortage {
    /// Only a larger voter gets the leadership, so it cannot go round in a circle.
    fn remedy(&mut self, now: Instant, larger: Option<NodeId>, is_sole_voter: bool) -> Remedy {
        let patience = match &larger {
            Some(_) => HAND_OVER_TIME_MAX,
            None if is_sole_voter => Duration::ZERO,
            None => ANSWER_TIME_MAX,
        };
        match larger {
            Some(voter) if now >= self.hand_over_at => {
                self.hand_over_at = now + 2 * HAND_OVER_TIME_MAX;
                Remedy::HandOver(voter)
            }
            _ if now < self.since + patience => Remedy::Wait,
            _ => Remedy::GoOnAlone,
        }
    }
}

impl Consensus {
    pub(super) fn decide_memory(&mut self, case: MemoryRequest) {
        let MemoryRequest { statement, is_approved, was_lifted } = case;
        if !is_approved {
            return self.log_decision(statement, Ending::NoMemory);
        }
        let (entry, term, now) = (statement.entry, self.replica.term(), self.now.at);
        let known = self.skips.decisions.shortage.filter(|it| (it.entry, it.term) == (entry, term));
        let mut shortage = known.unwrap_or(Shortage { entry, term, since: now, hand_over_at: now });
        let remedy = shortage.remedy(now, self.larger_voter(), self.is_sole_voter());
        self.skips.decisions.shortage = Some(shortage);
        match remedy {
            Remedy::HandOver(voter) => {
                log::warn!(target: "store", "node {voter} has more memory for log entry {entry}");
                self.transfer(Some(voter), Box::new(drop));
            }
            Remedy::Wait => {}
            Remedy::GoOnAlone if was_lifted => {
                let text = format!(
                    "nothing is applied: log entry {entry} needs more memory than there is"
                );
                if self.state.alarms.raise(Alarm::ApplierStopped, ALARM_SUBJECT, text.as_str()) {
                    log::error!(target: "store", "{text}");
                }
            }
            Remedy::GoOnAlone => {
                log::warn!(target: "store", "log entry {entry} needs more memory than -memory-budget allows");
                self.state.applying.lift_memory_limit(entry);
            }
        }
    }

    pub(super) fn end_shortage_of_memory(&mut self) {
        let applied = self.applied_seen;
        if self.skips.decisions.shortage.take_if(|it| it.entry <= applied).is_some() {
            self.state.alarms.clear(Alarm::ApplierStopped, ALARM_SUBJECT);
        }
    }

    /// The voter with the most memory, if it answers and has more than this node.
    fn larger_voter(&self) -> Option<NodeId> {
        let (_, membership) = self.replica.membership()?;
        let sizes = membership.voters().filter_map(|voter| {
            let delivery = self.replica.delivery(&voter.id)?;
            let answers = Duration::from_millis(delivery.silent_ms) < ANSWER_TIME_MAX;
            answers.then_some((delivery.entry_bytes_max?, &voter.id))
        });
        let (bytes, id) = sizes.max()?;
        (bytes > budget::get().write_bytes_max() as u64).then(|| id.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_that_is_too_small_goes_on_alone_only_if_no_larger_voter_takes_over() {
        let (since, voter) = (Instant::now(), NodeId("large".into()));
        let remedies = |has_larger: bool, is_sole_voter| {
            let mut shortage =
                Shortage { entry: Index(5), term: Term(1), since, hand_over_at: since };
            [0, 2, 6, 10].map(|seconds| {
                let now = since + Duration::from_secs(seconds);
                shortage.remedy(now, has_larger.then(|| voter.clone()), is_sole_voter)
            })
        };
        let hand_over = || Remedy::HandOver(voter.clone());
        let expected = [hand_over(), Remedy::Wait, Remedy::GoOnAlone, hand_over()];
        assert_eq!(remedies(true, false), expected);
        assert_eq!(remedies(false, false)[..2], [Remedy::Wait, Remedy::GoOnAlone]);
        assert_eq!(remedies(false, true)[0], Remedy::GoOnAlone);
    }
}
