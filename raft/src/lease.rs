//! The leader's lease (thesis, section 6.4.1): a time in which no other node can be elected, so
//! that the leader may serve reads without asking a quorum.
//!
//! A node that answers a heartbeat *promises* that no vote of its own will count for
//! [`PROMISE_MS`]. The leader has a lease while the promises of a quorum hold. It counts each from
//! the start of the heartbeat's round, and a tenth shorter, because clocks differ in speed.
//!
//! - A promise delays only the result of an election. The pre-vote and the syncs go on meanwhile.
//! - A restarted node does not know what it has promised, so it begins with a promise.
//! - A leader that names a successor drops its lease and releases the voters. If that message is
//!   lost, or the successor is late, the election waits for the promises as any other does.
//! - Only the voters of the configuration in force count. Once an entry of the term is committed,
//!   their quorums overlap with all that can still elect a leader.
//!
//! All this travels in the highest bits of a heartbeat's `round`. A node without leases returns
//! that number unchanged, which promises nothing.

use crate::Term;
use crate::config::MEMBERS_MAX;
use crate::message::Message;
use crate::quorum;
use crate::replica::{PeerIdentity, Replica};
use crate::role::Role;
use std::collections::VecDeque;

/// How long a promise holds. It is part of the protocol and no setting, because nodes may have
/// different settings, and may get others at a restart.
pub const PROMISE_MS: u64 = 250;
/// How long a leader relies on a promise.
const LEASE_MS: u64 = PROMISE_MS * 9 / 10;

/// In a heartbeat: the leader asks for a promise.
const ASKS: u64 = 1 << 63;
/// In a heartbeat: the leader relies on no promise of this round or an earlier one.
const RELEASES: u64 = 1 << 62;
/// In an answer: the promise is given.
const PROMISES: u64 = 1 << 61;

/// The number of a round, without the bits about promises.
pub(crate) fn round_number(round: u64) -> u64 {
    round & !(ASKS | RELEASES | PROMISES)
}

/// What this node has promised, and the clocks for leases.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    is_on: bool,
    uptime_ms: u64,
    received_ms: u64,
    /// The term and number of the newest round with a promise, and when that ends.
    round: (Term, u64),
    until_ms: u64,
    /// When all promises from before the start have ended. Nobody can release those.
    forgotten_until_ms: u64,
    /// A vote that is given, and will be sent when the promise has ended.
    withheld_vote: Option<(PeerIdentity, Term)>,
}

/// The leader's side.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    /// The first round of each recent millisecond of uptime.
    rounds: VecDeque<(u64, u64)>,
    /// The leader has named a successor, and asks for no promises.
    pub(crate) is_released: bool,
}

impl Replica {
    /// Makes this node give promises, and ask for them when it leads. Call it before the first
    /// `tick`, at every start.
    pub fn use_leases(&mut self) {
        self.promises.is_on = true;
    }

    /// Sets two more times for the next inputs and effects, so that no pause can extend a lease.
    ///
    /// - `uptime_ms` is of a clock that also runs while the machine is suspended.
    /// - `received_ms` is of the clock of `tick`, but was read after the inputs had arrived.
    pub fn set_lease_clocks(&mut self, uptime_ms: u64, received_ms: u64) {
        (self.promises.uptime_ms, self.promises.received_ms) = (uptime_ms, received_ms);
    }

    /// The uptime before which no other node can be elected; 0 if this node has no lease. Other
    /// threads must see the value before the messages of the same batch are sent.
    pub fn lease_until_ms(&self) -> u64 {
        let (Role::Leader(leader), Some(membership)) = (&self.role, self.memberships.current())
        else {
            return 0;
        };
        if self.commit < leader.term_start {
            return 0;
        }
        if self.is_sole_voter() {
            return u64::MAX;
        }
        let counted =
            leader.peers.iter().filter(|it| it.is_voter() || mutant!("lease_from_non_voters"));
        let promised = counted.map(|peer| peer.answers.lease_until_ms);
        let (mut ends, mut count) = ([0; MEMBERS_MAX], 0);
        for (end, until_ms) in
            ends.iter_mut().zip(promised.chain(self.is_voter().then_some(u64::MAX)))
        {
            (*end, count) = (until_ms, count + 1);
        }
        quorum::reached_by(&mut ends[..count], membership.quorum()).unwrap_or(0)
    }

    /// Starts a round of heartbeats whose answers renew the lease.
    pub(crate) fn start_lease_round(&mut self) {
        if let (Role::Leader(leader), true) = (&mut self.role, self.promises.is_on) {
            leader.reads.start_round();
            self.note_round();
        }
    }

    /// Notes when the newest round has started.
    pub(crate) fn note_round(&mut self) {
        let now_ms = self.promises.uptime_ms;
        let Role::Leader(leader) = &mut self.role else { return };
        let rounds = &mut leader.lease.rounds;
        while rounds.pop_front_if(|(_, began_ms)| *began_ms + LEASE_MS <= now_ms).is_some() {}
        if !leader.lease.is_released && rounds.back().is_none_or(|(_, ms)| *ms < now_ms) {
            rounds.push_back((leader.reads.highest_round(), now_ms));
        }
    }

    /// The bits that this leader adds to the round in a heartbeat.
    pub(crate) fn lease_bits(&self) -> u64 {
        match &self.role {
            Role::Leader(leader) if leader.lease.is_released => RELEASES,
            _ if self.promises.is_on => ASKS,
            _ => 0,
        }
    }

    /// Extends the lease by the answer to a heartbeat, if that has a promise.
    pub(crate) fn count_promise(&mut self, sender: &PeerIdentity, round: u64) {
        let Role::Leader(leader) = &mut self.role else { return };
        let is_promise = round & PROMISES != 0 || mutant!("echo_taken_for_a_promise");
        let rounds = &leader.lease.rounds;
        let later = rounds.partition_point(|(first, _)| *first <= round_number(round));
        if is_promise
            && let Some(began_ms) = later.checked_sub(1).map(|at| rounds[at].1)
            && let Ok(peer) = leader.peer(sender)
        {
            peer.answers.lease_until_ms = peer.answers.lease_until_ms.max(began_ms + LEASE_MS);
        }
    }

    /// Drops the lease and tells the voters, so that a successor need not wait for it.
    pub(crate) fn release_voters(&mut self) {
        let (Role::Leader(leader), true) = (&mut self.role, self.promises.is_on) else { return };
        leader.reads.start_round();
        leader.lease.is_released = true;
        if !mutant!("lease_kept_in_a_transfer") {
            leader.lease.rounds.clear();
            leader.peers.iter_mut().for_each(|peer| peer.answers.lease_until_ms = 0);
        }
        self.heartbeat_voters();
    }

    /// Gives the promise that a heartbeat of the current leader asks for. Returns the round for the
    /// answer.
    pub(crate) fn promise(&mut self, round: u64) -> u64 {
        let promises = &mut self.promises;
        if !promises.is_on || round & ASKS == 0 {
            return round;
        }
        promises.round = promises.round.max((self.hard.term, round_number(round)));
        // The election that a withheld vote was for is over.
        promises.withheld_vote = None;
        promises.until_ms = self.clock.now_ms.max(promises.received_ms) + PROMISE_MS;
        round_number(round) | PROMISES
    }

    /// Ends the promise if a heartbeat releases it. The heartbeat may be of an earlier term,
    /// because the successor's request for a vote can overtake it.
    pub(crate) fn hear_release(&mut self, term: Term, round: u64) {
        if round & RELEASES != 0 && (term, round_number(round)) >= self.promises.round {
            self.promises.until_ms = 0;
            self.count_withheld_vote();
        }
    }

    /// At the start: assumes that the last act of the process before was a promise.
    pub(crate) fn assume_promise(&mut self) {
        // The first leader has term 2, and the only voter has no other leader.
        let (id, incarnation) = (&self.config.id, self.config.incarnation);
        let may_have_promised =
            self.hard.term > Term(1) && self.memberships.any(|m| !m.is_sole_voter(id, incarnation));
        if self.promises.is_on && may_have_promised && !mutant!("promise_lost_in_a_restart") {
            self.promises.forgotten_until_ms = self.clock.now_ms + PROMISE_MS;
        }
    }

    /// When this node's vote may count again; `None`: it may now.
    pub(crate) fn promised_until_ms(&self) -> Option<u64> {
        let until_ms = self.promises.until_ms.max(self.promises.forgotten_until_ms);
        (self.clock.now_ms < until_ms && !mutant!("vote_despite_a_promise")).then_some(until_ms)
    }

    /// When `count_withheld_vote` has something to do.
    pub(crate) fn withheld_vote_due_ms(&self) -> u64 {
        let waits =
            self.promises.withheld_vote.is_some() || matches!(self.role, Role::Candidate(_));
        self.promised_until_ms().filter(|_| waits).unwrap_or(u64::MAX)
    }

    /// Gives an election in which this node has voted the time to wait for its promise.
    pub(crate) fn allow_for_promise(&mut self) {
        if let Some(until_ms) = self.promised_until_ms() {
            self.clock.put_off_election(until_ms, &self.config.timing);
        }
    }

    /// Sends the vote of this term to its candidate, as soon as no promise holds.
    pub(crate) fn send_vote(&mut self, candidate: &PeerIdentity) {
        self.promises.withheld_vote = Some((candidate.clone(), self.hard.term));
        self.allow_for_promise();
        self.count_withheld_vote();
    }

    /// Lets this node's vote count, for itself or for another, if its promise has ended.
    pub(crate) fn count_withheld_vote(&mut self) {
        if self.promised_until_ms().is_some() {
            return;
        }
        if let Some((candidate, term)) = self.promises.withheld_vote.take()
            && term == self.hard.term
        {
            self.send(&candidate, Message::VoteReply { term, granted: true });
        }
        if matches!(self.role, Role::Candidate(_)) {
            self.count_votes();
        }
    }
}
