//! A tunnel whose old connections stay open but carry nothing.

use crate::support::group::LIMIT;
use crate::support::net_kit::*;
use crate::support::poll;
use crate::support::relay::Relay;
use ferrolite_base::auth::Callers;
use ferrolite_transport::net::CallAnswer;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

fn tunnelled() -> (TestNode, TestNode, Relay) {
    let (a, b) = (TestNode::start("a"), TestNode::start("b"));
    let relay = Relay::to(&b.address);
    a.handle.set_peers(&[(b.id.clone(), relay.address.clone())]);
    (a, b, relay)
}

#[test]
fn connections_for_heartbeats_entries_and_calls_are_replaced() {
    let (a, b, relay) = tunnelled();
    for round in 0..2 {
        let sent = [heartbeat("a", "b", round), append("a", "b", &[round as u8].into())];
        poll("all three to get through", LIMIT, || {
            sent.iter().for_each(|message| a.handle.send(message.clone()));
            a.handle.call_wait(&relay.address, read_index(), Duration::from_secs(1)).ok()?;
            let seen = b.seen.messages.lock().expect("no panic");
            sent.iter().all(|message| seen.contains(message)).then_some(())
        });
        relay.stall();
    }
}

#[test]
fn so_are_encrypted_ones() {
    with_key(connections_for_heartbeats_entries_and_calls_are_replaced);
}

#[test]
fn a_slow_answer_or_a_slow_link_ends_no_call() {
    let outlasts = |delay_ms| {
        let (a, b, relay) = tunnelled();
        b.seen.hold_replies.store(true, SeqCst);
        std::thread::scope(|scope| {
            let call = scope.spawn(|| a.handle.call_wait(&relay.address, write(b"x"), LIMIT));
            until("the call", || b.seen.held.lock().expect("no panic").len() == 1);
            relay.link.delay_ms.store(delay_ms, SeqCst);
            // Longer than a stalled connection lasts.
            std::thread::sleep(Duration::from_secs(24));
            relay.link.delay_ms.store(0, SeqCst);
            b.seen.held.lock().expect("no panic").remove(0).send(CallAnswer::Done);
            assert_eq!(call.join().expect("no panic"), Ok(CallAnswer::Done));
        });
    };
    std::thread::scope(|scope| {
        scope.spawn(|| outlasts(0));
        outlasts(9000);
    });
}

#[test]
fn a_fetch_waits_for_a_slow_sender_but_not_on_a_stalled_connection() {
    let (a, b, relay) = tunnelled();
    b.seen.install_ms.store(35_000, SeqCst);
    let fetch = |address| a.handle.fetch(address, &Callers::default(), b"", SOON);
    std::thread::scope(|scope| {
        let stalled = scope.spawn(|| fetch(&relay.address).is_err());
        until("the request", || b.seen.transfers.load(SeqCst) == 1);
        relay.stall();
        let mut bytes = Vec::new();
        fetch(&b.address).expect("it starts").write_to(&mut bytes).expect("it ends");
        assert_eq!(bytes, b"a stream");
        until("the stalled fetch to end", || stalled.is_finished());
        assert!(stalled.join().expect("no panic"));
    });
}
