//! The transport over a narrow link.

use crate::support::net_kit::*;
use crate::support::relay::{Relay, noise};
use ferrolite_transport::net::CallAnswer;
use raft::{Entry, EntryKind, Index, LogId, Message, Term};
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

fn linked(bytes_per_s: u64) -> (TestNode, TestNode, Relay) {
    let (a, b) = (TestNode::start("a"), TestNode::start("b"));
    let relay = Relay::to(&b.address);
    relay.link.bytes_per_s.store(bytes_per_s, SeqCst);
    relay.link.delay_ms.store(5, SeqCst);
    a.handle.set_peers(&[(b.id.clone(), relay.address.clone())]);
    (a, b, relay)
}

#[test]
fn a_large_entry_leaves_the_queue_of_the_link_short() {
    let (a, b, relay) = linked(100_000);
    let sent = append("a", "b", &noise(400_000).into());
    a.handle.send(sent.clone());
    until("the entry", || b.seen.messages.lock().expect("no panic").contains(&sent));
    // Without pacing it is 4 s.
    let wait_ms = relay.link.longest_wait_ms.load(SeqCst);
    assert!(wait_ms < 1500, "{wait_ms} ms");
}

#[test]
fn so_does_an_encrypted_one() {
    with_key(a_large_entry_leaves_the_queue_of_the_link_short);
}

#[test]
fn entries_of_all_sizes_arrive_compressed_and_in_order() {
    let (a, b, relay) = linked(0);
    let sizes = [0, 10, 61_376, 1, 61_440, 61_441, 500_000, 122_880, 30_000, 30_000, 30_000, 0];
    let entry = |(size, index)| Entry {
        id: LogId { term: Term(1), index: Index(index) },
        kind: EntryKind::Command,
        payload: vec![index as u8; size].into(),
    };
    let sent: Vec<Entry> = sizes.into_iter().zip(1..).map(entry).collect();
    let (term, prev, commit) = (Term(1), LogId::default(), Index(0));
    a.handle.send(envelope(
        "a",
        "b",
        Message::Append { term, prev, entries: sent.clone(), commit },
    ));
    let mut arrived: Vec<Entry> = Vec::new();
    until("all entries", || {
        for envelope in b.seen.messages.lock().expect("no panic").drain(..) {
            let Message::Append { prev, entries, .. } = envelope.message else { panic!() };
            assert_eq!(prev, arrived.last().map(|entry| entry.id).unwrap_or_default());
            arrived.extend(entries);
        }
        arrived.len() == sent.len()
    });
    assert!(arrived == sent);
    assert!(relay.take_bytes() < 10_000);
}

#[test]
fn a_forwarded_write_may_take_longer_than_its_timeout_while_it_moves() {
    let (a, b, relay) = linked(30_000);
    b.seen.hold_replies.store(true, SeqCst);
    let payload = [noise(150_000), vec![0; 1 << 20]].concat();
    std::thread::scope(|scope| {
        let call = scope
            .spawn(|| a.handle.call_wait(&relay.address, write(&payload), Duration::from_secs(4)));
        until("the call", || b.seen.held.lock().expect("no panic").len() == 1);
        b.seen.held.lock().expect("no panic").remove(0).send(CallAnswer::Done);
        assert_eq!(call.join().expect("no panic"), Ok(CallAnswer::Done));
    });
    assert!(relay.take_bytes() < 200_000);
}
