//! Which hash wins a divergence check. Pure.
//!
//! 1. Clients were told the leader's results. So a hash cannot win if a replica that has it has
//!    computed other results in the leader's term. If no voter has a third hash, the leader wins.
//! 2. Otherwise the majority of the voters that responded wins. A replica that is an unconfirmed
//!    snapshot of another shares that one's vote.
//! 3. One replica alone proves nothing. Nor does one vote while a voter has not responded, because
//!    the verdict binds that voter too.
//! 4. If all voters have responded without a majority, and other results were computed before the
//!    leader's term, the leader before it wins. Clients were told its results.

use crate::node::repair::quarantine::Hash;
use raft::Term;
use std::collections::BTreeMap;

/// What a check has learned about one member.
#[derive(Clone, Debug, Default)]
pub(super) struct Ballot {
    pub id: String,
    pub is_voter: bool,
    /// `None`: it has not responded, or is damaged.
    pub hash: Option<Hash>,
    /// See [`super::Origin`].
    pub sender: Option<String>,
    /// Its result digest agreed with the leader's earlier in this term, and differs now.
    pub deviates: bool,
    /// Its result digest differs from the leader's, and that has not arisen in this term.
    pub differed_before: bool,
    /// Its results equalled the leader's when this term began, and differ at this check.
    pub parted_in_term: bool,
    /// It says that it has acknowledged no open write, as a member does that has just joined.
    pub is_bystander: bool,
    /// It has the leader's version of SQLite.
    pub has_own_engine: bool,
    /// The leader before the present one, as far as this member knows.
    pub predecessor: Option<(Term, String)>,
}

/// `own` is the leader's hash. `None`: a tie.
pub(super) fn winner(ballots: &[Ballot], own: Option<Hash>) -> Option<Hash> {
    by_votes(ballots, own).or_else(|| of_predecessor(ballots, own?))
}

fn of_predecessor(ballots: &[Ballot], own: Hash) -> Option<Hash> {
    let is_complete = ballots.iter().all(|it| it.hash.is_some() || !it.is_voter);
    let is_inherited = ballots.iter().any(|it| it.differed_before && it.hash != Some(own));
    if !is_complete || !is_inherited {
        return None;
    }
    let (_, id) = ballots.iter().filter_map(|it| it.predecessor.as_ref()).max()?;
    ballots.iter().find(|it| it.id == *id)?.hash
}

fn by_votes(ballots: &[Ballot], own: Option<Hash>) -> Option<Hash> {
    let is_refuted = |hash: Option<Hash>| {
        own.is_some() && hash != own && ballots.iter().any(|it| it.deviates && it.hash == hash)
    };
    let voters = || ballots.iter().filter(|it| it.is_voter);
    let counted = || voters().filter(|it| it.hash.is_some() && !is_refuted(it.hash));
    if ballots.iter().any(|it| it.hash.is_some() && is_refuted(it.hash))
        && counted().all(|it| it.hash == own)
    {
        return own;
    }
    let mut families: BTreeMap<&str, Vec<Hash>> = BTreeMap::new();
    for ballot in counted() {
        families.entry(source(ballots, &ballot.id)).or_default().extend(ballot.hash);
    }
    let votes: Vec<Hash> = families.values().filter_map(|it| more_than_half(it)).collect();
    let hash = more_than_half(&votes)?;
    let replicas = ballots.iter().filter(|it| it.hash == Some(hash)).count();
    let is_complete = voters().all(|it| it.hash.is_some());
    (replicas >= 2 && (is_complete || votes.len() >= 2)).then_some(hash)
}

/// The replica from which this one descends. Of two that have sent each other snapshots, the first.
fn source<'a>(ballots: &'a [Ballot], id: &'a str) -> &'a str {
    let sender = |id: &&'a str| ballots.iter().find(|it| it.id == *id)?.sender.as_deref();
    let line: Vec<_> = std::iter::successors(Some(id), sender).take(2 * ballots.len()).collect();
    line[ballots.len().min(line.len() - 1)..].iter().min().expect("the line has an end")
}

fn more_than_half(hashes: &[Hash]) -> Option<Hash> {
    let count = |hash: &Hash| hashes.iter().filter(|it| *it == hash).count();
    hashes.iter().find(|hash| 2 * count(hash) > hashes.len()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One word for each member, the leader first: its hash (`?` for none), then `r` for a read
    /// replica, `!` if it deviates, `~` if it differed before, `^` if it led before, and the
    /// position of its sender.
    fn wins(members: &str) -> Option<char> {
        let ballot = |(at, word): (usize, &str)| Ballot {
            id: at.to_string(),
            is_voter: !word.contains('r'),
            hash: word.bytes().next().filter(|it| *it != b'?').map(|it| [it; 32]),
            sender: word.chars().find(char::is_ascii_digit).map(String::from),
            deviates: word.contains('!'),
            differed_before: word.contains('~'),
            predecessor: word.contains('^').then(|| (Term(1), at.to_string())),
            ..Ballot::default()
        };
        let ballots: Vec<_> = members.split(' ').enumerate().map(ballot).collect();
        winner(&ballots, ballots[0].hash).map(|hash| hash[0] as char)
    }

    #[test]
    fn the_results_that_clients_were_told_outrank_a_majority() {
        assert_eq!(wins("A B! B!"), Some('A'));
        assert_eq!(wins("A B! B"), Some('A'), "one of them has restarted since");
        assert_eq!(wins("A B! ?"), Some('A'));
        assert_eq!(wins("A B!"), Some('A'));
        assert_eq!(wins("A Br! Br!"), Some('A'));
        assert_eq!(wins("A B B C!"), Some('B'), "the digests say nothing against B");
        assert_eq!(wins("A B C!"), None);
        assert_eq!(wins("? B! B!"), Some('B'), "a damaged leader has no vote");
        assert_eq!(wins("A A! ?!"), Some('A'));
        assert_eq!(wins("A ?!"), None);
    }

    #[test]
    fn otherwise_the_voters_decide() {
        assert_eq!(wins("A B B"), Some('B'));
        assert_eq!(wins("A A ?"), Some('A'));
        assert_eq!(wins("A A B Br Br"), Some('A'));
        assert_eq!(wins("A Ar Br"), Some('A'));
        for tie in ["A", "A B", "A B ?", "A B C", "A B Ar", "A Br Br", "A A B B", "A ? ? Ar"] {
            assert_eq!(wins(tie), None, "{tie}");
        }
    }

    #[test]
    fn the_previous_leader_breaks_a_tie_between_computed_results() {
        assert_eq!(wins("A B~^"), Some('B'));
        assert_eq!(wins("A^ B~"), Some('A'));
        assert_eq!(wins("A B~ C~^"), Some('C'));
        assert_eq!(wins("A A B~^"), Some('A'), "a majority comes first");
        for tie in ["A B~", "A B^", "A B~^ ?", "? B~^", "A^ A~0 B"] {
            assert_eq!(wins(tie), None, "{tie}");
        }
    }

    #[test]
    fn a_snapshot_shares_the_vote_of_its_sender() {
        for tie in ["A A0 B", "A A0 ?", "A1 A0 B", "A9 A9 B", "A A0 A1 B"] {
            assert_eq!(wins(tie), None, "{tie}");
        }
        assert_eq!(wins("A A0 A0 B B"), Some('B'));
        assert_eq!(wins("A A0 A0"), Some('A'), "all voters have answered");
        assert_eq!(wins("A A0 B0"), Some('A'), "B has changed since it was sent");
        assert_eq!(wins("A B0 A"), Some('A'));
    }
}
