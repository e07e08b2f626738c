//! Keeps the results that clients were told while nodes have different engines (versions of
//! SQLite). A majority proves nothing then, and the leader that answered may lead no longer.
//!
//! A write is *open* until a later verdict confirms this replica. Two rules protect open writes:
//!
//! 1. A leader logs a verdict only for a hash that all leaders of open writes have ([`winner`]).
//!    A verdict also binds absent members, so it waits for those leaders even if the rest is equal.
//! 2. Release 0.8.0 lacks that rule. So an outvoted node that may have acknowledged an open write
//!    gives way only to a leader that has the same results for it (`repair`).

use super::report::majority;
use super::votes::Ballot;
use crate::node::repair::quarantine::Hash;
use parking_lot::Mutex;
use raft::{Index, LogId, Term};
use std::collections::VecDeque;

/// The writes of older terms count as those of an unknown leader.
const TERMS_MAX: usize = 4;

/// The applier writes it, and the thread `verify` reads it.
#[derive(Default)]
pub(crate) struct OpenWrites(Mutex<State>);

#[derive(Default)]
struct State {
    /// The last check whose verdict has confirmed this replica.
    confirmed: Index,
    /// Any node may have acknowledged the writes up to here.
    unknown: Index,
    /// The last write that this node has acknowledged, or may have.
    own: Index,
    /// The last write of each recent term.
    terms: VecDeque<LogId>,
}

impl OpenWrites {
    /// An earlier process may have acknowledged the entries up to `index`.
    pub fn start_after(&self, index: Index) {
        *self.0.lock() = State { unknown: index, own: index, ..State::default() };
    }

    /// A snapshot has replaced the database.
    pub fn replace(&self, index: Index) {
        *self.0.lock() = State { unknown: index, ..State::default() };
    }

    /// Takes applied writes, each with whether this node answers its client.
    pub fn extend(&self, writes: impl Iterator<Item = (LogId, bool)>) {
        let state = &mut *self.0.lock();
        for (id, is_own) in writes {
            if is_own {
                state.own = id.index;
            }
            match state.terms.back_mut() {
                Some(last) if last.term == id.term => *last = id,
                _ => state.terms.push_back(id),
            }
            if state.terms.len() > TERMS_MAX
                && let Some(oldest) = state.terms.pop_front()
            {
                state.unknown = state.unknown.max(oldest.index);
            }
        }
    }

    pub(super) fn note_verdict(&self, index: Index, is_right: bool) {
        let mut state = self.0.lock();
        if is_right {
            state.confirmed = state.confirmed.max(index);
        } else if index <= state.confirmed {
            // The verdict that has confirmed this replica is void.
            state.confirmed = Index(0);
        }
    }

    pub(super) fn confirmed(&self) -> Index {
        self.0.lock().confirmed
    }

    /// The last open write that this node may have acknowledged.
    pub(super) fn own(&self) -> Option<Index> {
        let state = self.0.lock();
        Some(state.own).filter(|own| *own > state.confirmed)
    }

    /// The leaders of the open writes. `None`: some are unknown.
    pub(super) fn leaders(&self, of: impl Fn(Term) -> Option<String>) -> Option<Vec<String>> {
        let state = self.0.lock();
        let open = state.terms.iter().filter(|last| last.index > state.confirmed);
        open.map(|last| of(last.term))
            .collect::<Option<_>>()
            .filter(|_| state.unknown <= state.confirmed)
    }
}

/// The hash that keeps all acknowledged results. `own` is this leader's ballot among `ballots`, and
/// `leaders` is from [`OpenWrites::leaders`].
///
/// # Errors
/// There is none, and these members may have acknowledged writes.
pub(super) fn winner<'a>(
    ballots: &'a [Ballot],
    own: &Ballot,
    leaders: Option<&[String]>,
) -> Result<Hash, Vec<&'a str>> {
    // This leader has the earlier results of a member that has parted from it only in its term.
    let claimants = || ballots.iter().filter(|it| !it.is_bystander && !it.parted_in_term);
    let has_led = |it: &&Ballot| match leaders {
        None => false,
        Some([]) => it.id == own.id,
        Some(leaders) => leaders.contains(&it.id),
    };
    let mut sides: Vec<_> = claimants().filter(has_led).collect();
    // The leaders are unknown or gone, so any voter may have their results.
    if sides.is_empty() {
        sides.extend(claimants().filter(|it| it.is_voter));
    }
    let hash = sides.first().and_then(|first| first.hash);
    // No engine explains a difference among these, so the leader's file may have been changed.
    let alike =
        ballots.iter().filter(|it| it.has_own_engine && !it.deviates && !it.differed_before);
    let is_doubtful = hash == own.hash
        && majority(alike.filter_map(|it| it.hash.as_ref())).is_some_and(|it| Some(it) != hash);
    hash.filter(|_| !is_doubtful && sides.iter().all(|it| it.hash == hash))
        .ok_or_else(|| sides.iter().map(|it| it.id.as_str()).collect())
}

/// What the operator can do when no replica may be replaced.
pub(super) const ADVICE: &str = "Nothing is discarded. Start members that are down, and \
    remove those that are lost. If the difference stays, compare /db/backup?noleader of the \
    nodes, make one with the right data the leader, move the directory of each wrong node away, \
    start it with -join, and run POST /verify";

#[cfg(test)]
mod tests {
    use super::*;

    /// One word for each member, the leader first: its hash (`?` for none), then `^` if it has led
    /// during an open write, `=` for the leader's engine, `/` if it has parted in this term, `~` if
    /// its digests differed before, `-` for a bystander, and `r` for a read replica.
    fn wins(members: &str, are_leaders_known: bool) -> Option<char> {
        let words = || members.split(' ').enumerate();
        let ballot = |(at, word): (usize, &str)| Ballot {
            id: at.to_string(),
            is_voter: !word.contains('r'),
            hash: word.bytes().next().filter(|it| *it != b'?').map(|it| [it; 32]),
            has_own_engine: at == 0 || word.contains('='),
            is_bystander: word.contains('-'),
            parted_in_term: word.contains('/'),
            differed_before: word.contains('~'),
            ..Ballot::default()
        };
        let ballots: Vec<_> = words().map(ballot).collect();
        let leaders = words().filter(|(_, word)| word.contains('^'));
        let leaders: Vec<_> = leaders.map(|(at, _)| at.to_string()).collect();
        let leaders = are_leaders_known.then_some(&leaders[..]);
        winner(&ballots, &ballots[0], leaders).ok().map(|hash| hash[0] as char)
    }

    #[test]
    fn the_results_that_clients_observed_outrank_a_majority_with_another_engine() {
        assert_eq!(wins("A^ B B", true), Some('A'));
        assert_eq!(wins("A^ ? B", true), Some('A'));
        assert_eq!(wins("A B^ A=", true), Some('B'), "another leader has answered");
        assert_eq!(wins("A^ A^ B", true), Some('A'));
        assert_eq!(wins("A^ B^/ B/", true), Some('A'), "the earlier results are equal");
        assert_eq!(wins("A^ B=~ B=~", true), Some('A'), "they had another engine then");
        assert_eq!(wins("A B B", true), Some('A'), "the last verdict still holds");
    }

    #[test]
    fn nothing_wins_while_another_side_may_have_acknowledged() {
        for members in ["A^ B^ A", "A^ ?^ A", "A ?^ A", "?^ A A", "A^ B= B= C", "A B A^-"] {
            assert_eq!(wins(members, true), None, "{members}");
        }
        for members in ["A B", "A A B", "A A ?"] {
            assert_eq!(wins(members, false), None, "{members}");
        }
        assert_eq!(wins("A A Br", false), Some('A'), "a read replica acknowledges nothing");
        assert_eq!(wins("A B- B-", false), Some('A'), "the others have joined again");
    }
}
