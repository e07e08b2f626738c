//! Tests of incarnations. After a recovery by hand, the membership does not know those of its
//! members. The leader fills them in when it has heard from a member.

use crate::solo::{Solo, append, envelope, id, member, node_id, payload, test_config, vote};
use raft::*;

/// n0 after a recovery by hand. Its membership knows no incarnations.
fn recovered() -> Solo {
    Solo::of(&[1], 1, vec![member(0, 100, Suffrage::Voter), by_hand(1), by_hand(2)])
}

fn by_hand(at: usize) -> Member {
    member(at, 0, Suffrage::Voter)
}

fn incarnations(n: &Solo) -> Vec<u64> {
    let (_, membership) = n.replica.membership().unwrap();
    membership.members().iter().map(|m| m.incarnation.0).collect()
}

fn with_incarnation(incarnation: u64, mut envelope: Envelope) -> Envelope {
    envelope.from_incarnation = Incarnation(incarnation);
    envelope
}

/// n0 leads, and n1 has helped to commit its first entry. Nothing was filled in yet, because no
/// heartbeat was due.
fn leading() -> Solo {
    let mut n = recovered();
    n.lead();
    n.acknowledge(1, 2);
    n
}

/// Moves the time to the next heartbeat.
fn next_heartbeat(n: &mut Solo) {
    n.tick_to(1025);
}

#[test]
fn a_leader_fills_in_the_incarnations_that_it_has_heard_and_then_refuses_others() {
    let mut n = leading();
    assert_eq!(incarnations(&n), [100, 0, 0]);
    let voters = n.replica.membership().unwrap().1.voters().count();
    next_heartbeat(&mut n);
    assert_eq!(incarnations(&n), [100, 101, 0], "n2 has not been heard");
    assert_eq!(
        n.replica.membership().unwrap().1.voters().count(),
        voters,
        "who votes does not change"
    );
    // One change at a time: the incarnation of n2 must wait for the entry before.
    n.acknowledge(2, 2);
    n.tick_to(1050);
    assert_eq!(incarnations(&n), [100, 101, 0]);
    n.acknowledge(1, 3);
    n.tick_to(1075);
    assert_eq!(incarnations(&n), [100, 101, 102]);
    // Earlier acknowledgements still count.
    let term = n.replica.term();
    n.acknowledge(1, 4);
    assert_eq!(n.replica.commit(), Index(4));
    let stranger =
        with_incarnation(55, envelope(1, Message::AppendReply { term, matched: Index(4) }));
    assert_eq!(n.replica.step(stranger), Err(StepError::Stranger));
}

#[test]
fn incarnations_are_filled_in_after_an_entry_of_the_term_is_committed() {
    let mut n = recovered();
    n.lead();
    // n1 answers, but has not acknowledged the leader's first entry.
    n.acknowledge(1, 1);
    next_heartbeat(&mut n);
    assert_eq!(incarnations(&n), [100, 0, 0]);
    n.acknowledge(1, 2);
    n.tick_to(1050);
    assert_eq!(incarnations(&n), [100, 101, 0]);
}

#[test]
fn two_incarnations_never_count_together_in_one_term() {
    let mut n = Solo::of(
        &[1],
        1,
        vec![member(0, 100, Suffrage::Voter), by_hand(1), by_hand(2), by_hand(3), by_hand(4)],
    );
    let term = Term(2);
    n.replica.campaign();
    n.drive();
    for from in [1, 2] {
        n.hear(from, Message::PreVoteReply { term, granted: true });
    }
    for from in [1, 2] {
        n.hear(from, Message::VoteReply { term, granted: true });
    }
    assert!(n.replica.is_leader());
    n.acknowledge(1, 1);
    let other = with_incarnation(55, envelope(1, Message::AppendReply { term, matched: Index(2) }));
    assert_eq!(n.replica.step(other), Err(StepError::Stranger));
    n.acknowledge(2, 2);
    assert_eq!(n.replica.commit(), Index(0), "n0 and n2 alone are no majority of five");
    // From now on, messages are for the incarnation that was heard.
    let to = n.tick_to(1025).into_iter().find(|e| e.to == node_id(1)).unwrap();
    assert_eq!(to.to_incarnation, Incarnation(101));
}

#[test]
fn a_node_without_a_log_ignores_messages_to_an_unknown_incarnation() {
    let mut emptied = Replica::new(test_config(0, 5), RecoveredState::default()).unwrap();
    emptied.tick(1000);
    for message in [
        vote(7, id(1, 1)),
        Message::PreVote { term: Term(7), last: id(1, 1) },
        append(7, id(0, 0), vec![], 0),
        Message::Heartbeat {
            term: Term(7),
            round: 0,
            matched: id(0, 0),
            commit: Index(0),
            membership: Index(0),
        },
    ] {
        let mut meant_for_any = envelope(1, message.clone());
        meant_for_any.to_incarnation = Incarnation(0);
        assert_eq!(emptied.step(meant_for_any), Err(StepError::OtherIncarnation));
    }
    assert!(emptied.take_effects().messages.is_empty());
    assert_eq!(emptied.term(), Term(0), "it has promised nothing");
    // A leader that adds the node again uses its new incarnation.
    assert_eq!(emptied.step(envelope(1, vote(7, id(1, 1)))), Ok(()));
}

#[test]
fn a_recovered_node_answers_until_another_incarnation_is_filled_in() {
    let mut n = Solo::of(&[1], 1, vec![by_hand(0), by_hand(1), by_hand(2)]);
    let mut meant_for_any = envelope(1, vote(2, id(1, 1)));
    meant_for_any.to_incarnation = Incarnation(0);
    assert_eq!(n.replica.step(meant_for_any), Ok(()));
    // The leader fills in another incarnation for this id. This node then starts no elections and
    // does not count.
    let pinned =
        Membership::new(vec![member(0, 77, Suffrage::Voter), by_hand(1), by_hand(2)]).unwrap();
    let entry = Entry { id: id(2, 2), kind: EntryKind::Membership, payload: pinned.encode() };
    n.hear(1, append(2, id(1, 1), vec![entry], 0));
    n.hear(
        1,
        Message::Heartbeat {
            term: Term(2),
            round: 0,
            matched: id(2, 2),
            commit: Index(2),
            membership: Index(0),
        },
    );
    n.replica.campaign();
    assert!(!n.tick_to(9000).iter().any(|e| e.message.name() == "PreVote"));
}

#[test]
fn a_leader_fills_in_its_own_incarnation_and_the_next_leader_continues() {
    // A copy of the database from another recovered node does not know this node's incarnation.
    let mut n = Solo::of(&[1], 1, vec![by_hand(0)]);
    n.drive();
    assert!(n.replica.is_leader(), "a sole voter leads at once");
    next_heartbeat(&mut n);
    assert_eq!(incarnations(&n), [100]);
    // If the entry is overwritten, its incarnations are gone too.
    let mut n = leading();
    next_heartbeat(&mut n);
    assert_eq!(incarnations(&n), [100, 101, 0]);
    let noop = Entry { id: id(3, 3), kind: EntryKind::Noop, payload: payload("") };
    n.hear(2, append(3, id(2, 2), vec![noop], 2));
    assert_eq!(incarnations(&n), [100, 0, 0]);
}

#[test]
fn learners_and_non_voters_are_filled_in_too() {
    let members = vec![
        member(0, 100, Suffrage::Voter),
        member(1, 0, Suffrage::NonVoter),
        member(2, 0, Suffrage::Learner),
    ];
    let mut n = Solo::of(&[1], 1, members);
    n.drive();
    assert!(n.replica.is_leader());
    let term = n.replica.term();
    for from in [1, 2] {
        n.hear(
            from,
            Message::HeartbeatReply { term, round: 0, accepted: Index(0), matched: Index(0) },
        );
    }
    next_heartbeat(&mut n);
    assert_eq!(incarnations(&n), [100, 101, 102]);
}

#[test]
fn a_new_member_needs_an_incarnation() {
    let mut n = leading();
    let change = Change::Add(member(3, 0, Suffrage::Voter));
    assert!(matches!(n.replica.change_membership(change), Err(ChangeError::Invalid(_))));
}

#[test]
fn a_message_without_an_incarnation_is_malformed() {
    let mut n = recovered();
    let nobody = with_incarnation(0, envelope(1, vote(2, id(1, 1))));
    assert!(matches!(n.replica.step(nobody), Err(StepError::Malformed(_))));
}
