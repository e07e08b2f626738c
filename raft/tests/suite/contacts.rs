//! Tests of `src/contacts.rs`: which nodes a replica keeps connections to, and at which addresses.

use crate::solo::*;
use raft::*;

fn heartbeat(term: u64, matched: LogId, commit: u64, membership: u64) -> Message {
    Message::Heartbeat {
        term: Term(term),
        round: 0,
        matched,
        commit: Index(commit),
        membership: Index(membership),
    }
}

fn pre_vote(term: u64, last: LogId) -> Message {
    Message::PreVote { term: Term(term), last }
}

/// An entry with a configuration of these members.
fn membership(term: u64, index: u64, members: &[usize]) -> Entry {
    let members = members.iter().map(|at| member(*at, 100 + *at as u64, Suffrage::Voter)).collect();
    let payload = Membership::new(members).unwrap().encode();
    Entry { id: id(term, index), kind: EntryKind::Membership, payload }
}

#[test]
fn a_node_that_catches_up_keeps_its_leader_as_a_contact() {
    let mut n = Solo::new(&[1], 1);
    n.hear_at(1, "n1:4002", append(2, id(1, 1), vec![membership(2, 2, &[2])], 1));
    assert_eq!(
        n.contacts,
        ["n1 n1:4002", "n2 n2:4002"],
        "the log is at a time when the leader was no member"
    );
    n.hear_at(1, "n1:4002", append(2, id(2, 2), vec![membership(2, 3, &[0, 1])], 1));
    assert_eq!(n.contacts, ["n1 n1:4002"]);
}

#[test]
fn a_node_believes_its_removal_when_the_leader_has_no_newer_configuration() {
    let mut n = Solo::new(&[1], 1);
    n.hear(1, append(2, id(1, 1), vec![membership(2, 2, &[1, 2])], 2));
    assert_eq!((n.replica.commit(), n.replica.standing()), (Index(2), Standing::Unknown));
    // The node was added again meanwhile.
    n.hear(1, heartbeat(2, id(2, 2), 2, 5));
    assert_eq!(n.replica.standing(), Standing::Unknown);
    n.hear(1, append(2, id(2, 2), vec![entry(2, 3), entry(2, 4), membership(2, 5, &[0, 1, 2])], 4));
    n.hear(1, heartbeat(2, id(2, 5), 4, 5));
    assert_eq!(n.replica.standing(), Standing::Member(Suffrage::Voter));
    n.hear(1, append(2, id(2, 5), vec![membership(2, 6, &[1, 2])], 5));
    n.hear(1, heartbeat(2, id(2, 6), 5, 6));
    assert_eq!(n.replica.standing(), Standing::Member(Suffrage::Voter), "it is not committed");
    n.hear(1, heartbeat(2, id(2, 6), 6, 6));
    assert_eq!(n.replica.standing(), Standing::Removed(Index(6)));
}

#[test]
fn a_new_address_is_used_without_a_leader_and_ignored_with_one() {
    let mut n = Solo::new(&[1], 1);
    n.hear_at(1, "moved:1", pre_vote(2, id(1, 1)));
    assert_eq!(n.contacts, ["n1 moved:1", "n2 n2:4002"]);
    n.hear_at(2, "moved:2", heartbeat(2, id(1, 1), 0, 0));
    assert_eq!(n.contacts, ["n1 moved:1", "n2 moved:2"], "a leader lives where it speaks from");
    let sent = n.hear_at(1, "copy:1", pre_vote(3, id(1, 1)));
    assert_eq!(n.contacts, ["n1 moved:1", "n2 moved:2"], "that is for the leader to find out");
    assert_eq!(names(&sent), [("n1", "PreVoteReply"), ("n2", "Moved")]);
    n.replica.tick(9000);
    n.hear_at(1, "moved:3", pre_vote(3, id(1, 1)));
    assert_eq!(n.contacts, ["n1 moved:3", "n2 moved:2"]);
}

#[test]
fn a_leader_records_a_new_address_when_the_node_answers_but_not_for_an_older_copy() {
    let mut n = Solo::new(&[1], 1);
    n.lead();
    n.acknowledge(1, 2);
    let addresses = |n: &Solo| {
        let members = n.replica.membership().unwrap().1.members().to_vec();
        members.iter().map(|m| m.address.to_string()).collect::<Vec<_>>()
    };
    n.hear_at(1, "copy:1", pre_vote(3, id(1, 1)));
    assert_eq!(n.contacts, ["n1 n1:4002", "n2 n2:4002"], "it lacks what n1 has acknowledged");
    n.hear_at(1, "moved:1", pre_vote(3, id(2, 2)));
    assert_eq!(n.contacts, ["n1 moved:1", "n2 n2:4002"]);
    let (id, incarnation) = (node_id(2), Incarnation(102));
    let told = Message::Moved {
        term: Term(2),
        id,
        incarnation,
        last: LogId::default(),
        address: "moved:2".into(),
    };
    n.hear(1, told);
    assert_eq!(n.contacts, ["n1 moved:1", "n2 moved:2"], "another member has heard it");
    n.tick_to(1030);
    assert_eq!(
        addresses(&n),
        ["n0:4002", "n1:4002", "n2:4002"],
        "perhaps it cannot be reached there"
    );
    n.hear_at(1, "moved:1", Message::AppendReply { term: Term(2), matched: Index(2) });
    n.tick_to(1060);
    assert_eq!(addresses(&n), ["n0:4002", "moved:1", "n2:4002"]);
}

#[test]
fn a_leader_corrects_its_own_address() {
    let config = Config { address: "moved:0".into(), ..config() };
    let mut n = Solo::with(config, &[1], 1, vec![member(0, 100, Suffrage::Voter)]);
    n.drive();
    n.drive();
    let (_, membership) = n.replica.membership().unwrap();
    assert_eq!(&*membership.get(&node_id(0)).unwrap().address, "moved:0");
}

#[test]
fn non_members_are_answered_and_forgotten_and_their_number_is_bounded() {
    let mut n = Solo::new(&[1], 1);
    for at in 10..200 {
        n.hear_at(at, "stranger:1", pre_vote(2, id(1, 1)));
        assert!(n.contacts.len() <= 2 + config::MEMBERS_MAX);
        assert!(n.contacts.contains(&format!("n{at} stranger:1")));
    }
    n.tick_to(1_000_000);
    assert_eq!(n.contacts, ["n1 n1:4002", "n2 n2:4002"]);
}

#[test]
fn a_member_that_is_added_again_is_reached_at_its_new_address() {
    let mut n = Solo::new(&[1], 1);
    n.lead();
    n.acknowledge(1, 2);
    n.hear_at(3, "before:3", pre_vote(3, id(1, 1)));
    assert_eq!(n.contacts, ["n1 n1:4002", "n2 n2:4002", "n3 before:3"]);
    n.replica.change_membership(Change::Add(member(3, 103, Suffrage::Voter))).unwrap();
    n.drive();
    assert_eq!(n.contacts, ["n1 n1:4002", "n2 n2:4002", "n3 n3:4002"]);
}
