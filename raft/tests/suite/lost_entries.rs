//! What a leader does about a peer that denies entries which it had acknowledged.

use crate::solo::{Solo, id, member, node_id, only, payload};
use raft::*;

/// n1 has acknowledged entry 2, and entry 3 is on its way.
fn leader_awaiting_the_next_entry() -> Solo {
    let mut n = Solo::new(&[1], 1);
    n.lead();
    n.acknowledge(1, 2);
    n.replica.propose(payload("x")).unwrap();
    n.drive();
    n
}

#[test]
fn many_late_rejections_are_not_taken_for_lost_entries() {
    let mut n = leader_awaiting_the_next_entry();
    let term = n.replica.term();
    let denial = Message::AppendReject { term, prev: id(term.0, 2), hint: id(1, 1) };
    for _ in 0..9 {
        n.hear(1, denial.clone());
    }
    assert_eq!((&n.alarms[..], n.replica.status().peers[0].matched), (&[][..], Index(2)));
    // A node whose data was rolled back keeps denying the entry, and does not find it when a
    // heartbeat names it.
    let lost = Message::HeartbeatReply { term, round: 0, accepted: Index(1), matched: Index(1) };
    for now_ms in [1070, 1140, 1210, 1280] {
        n.tick_to(now_ms);
        n.hear(1, lost.clone());
        n.hear(1, denial.clone());
    }
    let alarm = Alarm::PeerLostEntries { peer: node_id(1), acknowledged: Index(2), has: Index(1) };
    assert_eq!(n.alarms, [alarm]);
}

#[test]
fn a_peer_that_has_lost_entries_is_sent_them_again_and_does_not_count_for_them_meanwhile() {
    let voters = (0..5).map(|at| member(at, 100 + at as u64, Suffrage::Voter)).collect();
    let mut n = Solo::of(&[1], 1, voters);
    n.replica.campaign();
    n.drive();
    for from in [1, 2] {
        n.hear(from, Message::PreVoteReply { term: Term(2), granted: true });
    }
    let term = n.replica.term();
    for from in [1, 2] {
        n.hear(from, Message::VoteReply { term, granted: true });
    }
    n.acknowledge(1, 2);
    let lost = Message::HeartbeatReply { term, round: 0, accepted: Index(1), matched: Index(1) };
    let denial = Message::AppendReject { term, prev: id(term.0, 2), hint: id(1, 1) };
    n.replica.propose(payload("x")).unwrap();
    let mut sent = n.drive();
    for step in 1..10 {
        if !n.alarms.is_empty() {
            break;
        }
        n.tick_to(1000 + 70 * step);
        // The other voter of the leader's quorum is only slow.
        n.hear(2, lost.clone());
        n.hear(1, lost.clone());
        sent = n.hear(1, denial.clone());
    }
    let Message::Append { prev, entries, .. } = only(sent) else { panic!("nothing is sent again") };
    assert_eq!((prev, entries[0].id), (id(1, 1), id(term.0, 2)));
    n.acknowledge(2, 2);
    assert!(n.replica.status().commit < Index(2), "only two of five nodes hold the entry");
    n.acknowledge(1, 2);
    assert_eq!(n.replica.status().commit, Index(2));
}

#[test]
fn a_denied_entry_that_is_found_again_raises_no_alarm() {
    let mut n = leader_awaiting_the_next_entry();
    let term = n.replica.term();
    let found = Message::HeartbeatReply { term, round: 0, accepted: Index(2), matched: Index(2) };
    for now_ms in [1070, 1140, 1210, 1280, 1350, 1420] {
        n.tick_to(now_ms);
        n.hear(1, Message::AppendReject { term, prev: id(term.0, 2), hint: id(1, 1) });
        n.hear(1, found.clone());
    }
    assert_eq!(n.alarms, []);
}
