//! The lease of a leader, and the promises that it rests on.

use crate::solo::*;
use raft::*;

const LEASE_MS: u64 = 225;

/// Node n0 of so many voters and one non-voter, which starts at 1000 ms with the default timing.
fn started(voters: usize, term: u64) -> Solo {
    let suffrage = |it| if it < voters { Suffrage::Voter } else { Suffrage::NonVoter };
    let members = (0..=voters).map(|it| member(it, 100 + it as u64, suffrage(it))).collect();
    let config = Config { timing: Timing::default(), ..config() };
    let mut n = Solo::unstarted(config, &[1], term, members);
    n.replica.use_leases();
    tick(&mut n, 1000);
    n
}

fn tick(n: &mut Solo, now_ms: u64) -> Vec<Envelope> {
    n.replica.set_lease_clocks(now_ms, now_ms);
    n.tick_to(now_ms)
}

/// The leader of term 2 among three voters, whose first entry is committed.
fn leader() -> Solo {
    let mut n = started(3, 1);
    n.lead();
    n.acknowledge(1, 2);
    n
}

fn heartbeat(sent: Vec<Envelope>) -> Message {
    let mut messages = sent.into_iter().map(|it| it.message);
    messages.find(|it| it.name() == "Heartbeat").expect("a heartbeat")
}

/// What a follower answers to it.
fn answer(heartbeat: &Message) -> Message {
    only(started(3, 1).hear(1, heartbeat.clone()))
}

/// A follower in term 2 that has promised at 1000 ms, and has then lost its connection to n1.
fn bound_follower() -> Solo {
    let mut n = started(3, 1);
    n.hear(1, heartbeat(tick(&mut leader(), 1000)));
    n.replica.lost_contact(&node_id(1));
    n
}

fn granted(term: u64) -> Message {
    Message::VoteReply { term: Term(term), granted: true }
}

#[test]
fn a_lease_counts_from_the_start_of_the_round_and_needs_a_quorum_of_voters() {
    let mut n = leader();
    let promise = answer(&heartbeat(tick(&mut n, 1000)));
    tick(&mut n, 1150);
    n.hear(3, promise.clone());
    assert_eq!(n.replica.lease_until_ms(), 0, "n3 does not vote");
    n.hear(1, promise.clone());
    assert_eq!(n.replica.lease_until_ms(), 1000 + LEASE_MS);
    tick(&mut n, 1400);
    n.hear(2, promise);
    assert_eq!(n.replica.lease_until_ms(), 1000 + LEASE_MS, "a late answer renews nothing");
}

#[test]
fn a_leader_has_no_lease_before_an_entry_of_its_term_is_committed() {
    let mut n = started(3, 1);
    n.lead();
    let promise = answer(&heartbeat(tick(&mut n, 1000)));
    n.hear(1, promise);
    assert_eq!(n.replica.lease_until_ms(), 0);
    n.acknowledge(1, 2);
    assert_eq!(n.replica.lease_until_ms(), 1000 + LEASE_MS);
}

#[test]
fn a_node_without_leases_confirms_reads_but_promises_nothing() {
    let mut n = leader();
    n.replica.read_index(ReadToken(7)).unwrap();
    let asking = heartbeat(n.drive());
    n.hear(1, only(Solo::new(&[1], 1).hear(1, asking)));
    assert_eq!((n.replica.lease_until_ms(), n.readable.len()), (0, 1));
}

#[test]
fn a_leader_without_leases_gets_its_round_back_unchanged() {
    let (mut old, mut n) = (Solo::new(&[1], 1), started(3, 1));
    old.lead();
    let reply = only(n.hear(1, heartbeat(old.tick_to(1000))));
    assert!(matches!(reply, Message::HeartbeatReply { round: 0, .. }), "{reply:?}");
}

#[test]
fn the_promise_of_a_removed_voter_does_not_count() {
    let mut n = leader();
    let promise = answer(&heartbeat(tick(&mut n, 1000)));
    n.hear(1, promise);
    n.replica.change_membership(Change::Remove(node_id(1))).unwrap();
    assert_eq!(n.replica.lease_until_ms(), 0);
}

#[test]
fn a_vote_is_sent_when_the_promise_has_ended() {
    let mut n = bound_follower();
    assert!(n.hear(2, vote(3, id(2, 2))).is_empty());
    assert_eq!(n.replica.next_deadline_ms(), 1000 + PROMISE_MS);
    assert!(tick(&mut n, 999 + PROMISE_MS).is_empty());
    assert_eq!(only(tick(&mut n, 1000 + PROMISE_MS)), granted(3));
}

#[test]
fn a_candidate_leads_when_its_own_promise_has_ended() {
    let mut n = bound_follower();
    n.replica.campaign();
    n.hear(2, Message::PreVoteReply { term: Term(3), granted: true });
    n.hear(2, granted(3));
    tick(&mut n, 999 + PROMISE_MS);
    assert_eq!(n.replica.role(), RoleKind::Candidate);
    assert_eq!(n.replica.next_deadline_ms(), 1000 + PROMISE_MS);
    tick(&mut n, 1000 + PROMISE_MS);
    assert!(n.replica.is_leader());
}

#[test]
fn a_promise_counts_from_the_arrival_of_a_heartbeat_during_a_pause() {
    let mut n = started(3, 1);
    n.replica.set_lease_clocks(1000, 1600);
    n.hear(1, heartbeat(tick(&mut leader(), 1000)));
    n.replica.lost_contact(&node_id(1));
    assert!(n.hear(2, vote(3, id(2, 2))).is_empty());
    assert_eq!(n.replica.next_deadline_ms(), 1600 + PROMISE_MS);
}

#[test]
fn a_restarted_voter_keeps_a_promise_that_it_may_have_given() {
    let mut n = started(3, 2);
    assert!(n.hear(2, vote(3, id(2, 2))).is_empty());
    assert_eq!(only(tick(&mut n, 1000 + PROMISE_MS)), granted(3));
    assert_eq!(only(started(3, 1).hear(2, vote(2, id(1, 1)))), granted(2), "a new cluster");
    assert_eq!(started(1, 2).replica.lease_until_ms(), u64::MAX, "the only voter");
}

#[test]
fn a_transfer_ends_the_lease_and_frees_the_voters_until_it_fails() {
    let mut n = leader();
    let asking = heartbeat(tick(&mut n, 1000));
    n.hear(1, answer(&asking));
    n.replica.transfer(Some(&node_id(1))).unwrap();
    let sent = n.drive();
    assert_eq!(names(&sent), [("n1", "Heartbeat"), ("n2", "Heartbeat"), ("n1", "TimeoutNow")]);
    let releasing = heartbeat(sent);
    n.hear(2, answer(&asking));
    assert_eq!(n.replica.lease_until_ms(), 0, "not even by an answer that was under way");

    // The successor's request overtakes the release.
    let request = Message::Vote { term: Term(3), last: id(2, 2), transfer: true };
    let mut voter = bound_follower();
    assert!(voter.hear(2, request.clone()).is_empty());
    assert_eq!(voter.hear(1, releasing.clone())[0].message, granted(3));

    for now_ms in [1400, 1800] {
        let reply = answer(&heartbeat(tick(&mut n, now_ms)));
        n.hear(2, reply);
        assert_eq!(n.replica.lease_until_ms(), 0);
    }
    let asking = heartbeat(tick(&mut n, 2000));
    n.hear(2, answer(&asking));
    assert_eq!(n.replica.lease_until_ms(), 2000 + LEASE_MS);

    // Neither the old release nor the late successor frees a voter from its new promise.
    let mut voter = started(3, 1);
    voter.hear(1, asking);
    voter.hear(1, releasing);
    assert!(voter.hear(2, request).is_empty());
}
