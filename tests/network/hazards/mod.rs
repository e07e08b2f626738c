//! Failures between nodes, on real sockets: hostile bytes, dead and slow peers, restarts, floods
//! and stops. `src/transport/net/tests.rs` has the tests of two processes that claim to be
//! one node.

mod strangers;

use crate::support::Rng;
use crate::support::net_kit::*;
use ferrolite_base::auth::{Callers, Credentials};
use ferrolite_transport::net::call::{FailureKind, JoinRequest};
use ferrolite_transport::net::codec::encode_call;
use ferrolite_transport::net::frame::{self, FrameKind, FrameReader};
use ferrolite_transport::net::handshake::{Hello, Lane, Welcome};
use ferrolite_transport::net::{Call, CallAnswer, CallError, NetError, NetIdentity};
use raft::{ClusterId, Envelope, Incarnation, Message, NodeId};
use std::collections::{HashMap, HashSet};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

#[test]
fn messages_calls_and_snapshots_are_delivered() {
    let (mut a, mut b) = (TestNode::start("a"), TestNode::start("b"));
    a.handle.set_peers(&[a.peer(), b.peer()]);
    let payload: Arc<[u8]> = vec![7; 100_000].into();
    let sent = [heartbeat("a", "b", 1), append("a", "b", &payload), heartbeat("a", "b", 2)];
    sent.iter().for_each(|envelope| a.handle.send(envelope.clone()));
    until("three messages", || b.seen.messages.lock().expect("no panic").len() == 3);
    for envelope in &sent {
        assert!(b.seen.messages.lock().expect("no panic").contains(envelope));
    }

    assert_eq!(
        a.handle.call_wait(&b.address, read_index(), SOON),
        Ok(CallAnswer::Readable { term: raft::Term(1), index: raft::Index(7), logged: None })
    );
    let Ok(CallAnswer::Meta(meta)) = a.handle.call_wait(&b.address, Call::Meta, SOON) else {
        panic!()
    };
    assert_eq!(meta.id, "a");
    assert_eq!(*b.seen.callers.lock().expect("no panic"), Callers::default());
    let bob = Credentials::new("bob".to_owned(), "secret".to_owned()).expect("short");
    assert!(a.handle.call_wait(&b.address, read_index().in_name_of(bob.clone()), SOON).is_ok());
    assert_eq!(*b.seen.callers.lock().expect("no panic"), Callers::from(bob));
    let large = vec![9; 3 << 20];
    let Ok(CallAnswer::Written { outcome, .. }) =
        a.handle.call_wait(&b.address, write(&large), SOON)
    else {
        panic!()
    };
    assert!(outcome == large);
    let Ok(CallAnswer::Failed(failure)) =
        a.handle.call_wait(&b.address, Call::Remove { id: "x".to_owned() }, SOON)
    else {
        panic!()
    };
    assert_eq!(
        failure.kind,
        ferrolite_transport::net::call::FailureKind::Unknown,
        "dropped without an answer"
    );

    b.seen.resume_from.store(5, Ordering::SeqCst);
    let mut sender = a
        .handle
        .open_snapshot(&NodeId("b".into()), &b.address, b"header", 0)
        .expect("it is accepted");
    assert_eq!(sender.resume_from(), 5);
    let bytes: Vec<u8> = (0..20_000_000u32).map(|n| (n / 1000) as u8).collect();
    bytes.chunks(3_000_000).for_each(|chunk| sender.send(chunk).expect("it is accepted"));
    assert_eq!(sender.finish(), Ok(b"20000000 bytes from a".to_vec()));
    assert!(*b.seen.snapshot.lock().expect("no panic") == bytes);
    let refused = a.handle.open_snapshot(&NodeId("b".into()), &b.address, b"unwanted", 0).map(drop);
    assert_eq!(refused, Err(ferrolite_transport::net::NetError::Failed("not wanted".to_owned())));

    b.stop();
    assert!(matches!(
        a.handle.call_wait(&b.address, read_index(), SOON),
        Err(CallError::NotSent(_))
    ));
    a.stop();
    assert_eq!((a.handle.connections(), b.handle.connections()), (0, 0));
}

/// The feature bits of a peer that knows the newest level.
const FEATURES: u32 = (ferrolite_base::command::FeatureLevel::NEWEST.0 as u32) << 24;

/// Checks that the transport still works for other nodes, whatever a hostile connection does.
fn assert_well(a: &TestNode, b: &TestNode) {
    assert!(a.handle.call_wait(&b.address, read_index(), SOON).is_ok());
}

/// The first frame of the transport, built by hand.
fn hello(change: impl FnOnce(&mut Hello)) -> Vec<u8> {
    hello_of(Some(CLUSTER), change)
}

fn hello_of(cluster: Option<ClusterId>, change: impl FnOnce(&mut Hello)) -> Vec<u8> {
    let mut hello = Hello {
        lane: Lane::Control,
        features: FEATURES,
        incarnation: Incarnation(1),
        run: 1,
        node_id: node_id("x"),
        address: "127.0.0.1:1".to_owned(),
        expected: None,
        fingerprint: FINGERPRINT.to_owned(),
    };
    change(&mut hello);
    let mut payload = Vec::new();
    hello.encode(&mut payload);
    let mut out = Vec::new();
    frame::put(&mut out, FrameKind::Hello, cluster, 0, &payload);
    out
}

/// Connects and sends these bytes.
fn intrude(node: &TestNode, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(&node.address).expect("it listens");
    stream.set_read_timeout(Some(SOON)).expect("a timeout can be set");
    // The peer may close the connection before it has read everything.
    let _ = stream.write_all(bytes);
    stream
}

/// Reads until the other end closes the connection. Returns the bytes read.
fn last_words(mut stream: TcpStream) -> Vec<u8> {
    let mut words = Vec::new();
    match stream.read_to_end(&mut words) {
        Ok(_) => words,
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => words,
        Err(error) => panic!("it does not close: {error}"),
    }
}

fn welcomed(stream: &mut impl Read) -> bool {
    let mut reader = FrameReader::new(Arc::default());
    let deadline = Instant::now() + SOON;
    reader.next(stream, deadline, |_| 10_000).is_ok_and(|frame| frame.kind == FrameKind::Welcome)
}

#[test]
fn an_invalid_handshake_closes_only_its_own_connection() {
    let (a, b) = (TestNode::start("a"), TestNode::start("b"));
    let mut lying = hello(|_| {});
    lying[8..12].copy_from_slice(&u32::MAX.to_le_bytes());
    let mut oversized = Vec::new();
    frame::put(&mut oversized, FrameKind::Hello, Some(CLUSTER), 0, &[0; 100_000]);
    let mut flipped = hello(|_| {});
    let at = flipped.len() - 1;
    flipped[at] ^= 4;
    let mut other_kind = Vec::new();
    frame::put(&mut other_kind, FrameKind::Message, Some(CLUSTER), 0, b"");
    let garbage: Vec<u8> = (0..1000u32).map(|n| (n * 37) as u8).collect();
    for bytes in [&garbage, &lying, &oversized, &flipped, &other_kind] {
        assert!(last_words(intrude(&b, bytes)).is_empty());
    }
    assert_well(&a, &b);
}

#[test]
fn slow_handshakes_and_incomplete_frames_time_out() {
    let (a, b) = (TestNode::start("a"), TestNode::start("b"));
    let greeting = hello(|_| {});
    // One client sends nothing, one stops in the middle of the handshake, one sends single bytes
    // slowly, and one stops in the middle of a message.
    let silent = intrude(&b, b"");
    let half = intrude(&b, &greeting[..30]);
    let mut trickle = intrude(&b, b"");
    let mut message = Vec::new();
    frame::put(&mut message, FrameKind::Message, Some(CLUSTER), 0, &[1; 5000]);
    let mut late = intrude(&b, &greeting);
    assert!(welcomed(&mut late));
    late.write_all(&message[..1000]).expect("it is connected");
    // Send the bytes of a header one by one, for longer than the timeout of a frame.
    let mut bytes = greeting.iter().take(43);
    until("the slow connection is closed", || {
        std::thread::sleep(Duration::from_millis(350));
        bytes.next().is_some_and(|byte| trickle.write_all(&[*byte]).is_err())
    });
    for stream in [silent, half, late] {
        assert!(last_words(stream).is_empty());
    }
    assert_well(&a, &b);
}

#[test]
fn unknown_nodes_are_refused_with_a_reason() {
    let b = TestNode::start("b");
    let says = |bytes: &[u8], words: &str| {
        let answer = last_words(intrude(&b, bytes));
        let text = String::from_utf8_lossy(&answer);
        assert!(text.contains(words), "{words}: {text}");
    };
    says(&hello_of(Some(ClusterId(1)), |_| {}), "belongs to cluster");
    says(&hello_of(None, |_| {}), "only from members");
    says(&hello(|hello| hello.expected = Some(node_id("c"))), "this is node b");
    says(&hello(|hello| hello.fingerprint = "newer".to_owned()), "another build");
    // Another version of the protocol: it is in the first two bytes of the handshake.
    let mut payload = vec![9, 9];
    payload.extend_from_slice(b"whatever that version says");
    let mut newer = Vec::new();
    frame::put(&mut newer, FrameKind::Hello, Some(CLUSTER), 0, &payload);
    says(&newer, "run one version on all nodes");
    // A node without a cluster accepts calls but no Raft messages.
    let unformed = TestNode::start_unformed("u");
    let answer = last_words(intrude(&unformed, &hello(|_| {})));
    assert!(String::from_utf8_lossy(&answer).contains("no cluster yet"));
    assert!(b.handle.call_wait(&unformed.address, Call::Meta, SOON).is_ok());
    let write_there = b.handle.call_wait(&unformed.address, write(b"x"), SOON);
    assert!(
        matches!(write_there, Ok(CallAnswer::Failed(failure)) if failure.kind == FailureKind::NotReady)
    );
    let write_here = unformed.handle.call_wait(&b.address, write(b"x"), SOON);
    assert!(
        matches!(write_here, Ok(CallAnswer::Failed(failure)) if failure.kind == FailureKind::Refused)
    );
    assert!(unformed.handle.call_wait(&b.address, Call::Meta, SOON).is_ok());
    assert_eq!(
        unformed.seen.writes.lock().expect("no panic").len()
            + b.seen.writes.lock().expect("no panic").len(),
        0
    );
}

/// A node asks its neighbours for their histories before it opens its store. If all members have
/// moved, their requests to join are all that tells the new addresses.
#[test]
fn a_member_is_recognised_on_a_connection_from_before_it_knew_its_cluster() {
    let (a, b, incarnation) = (TestNode::start_unformed("a"), TestNode::start("b"), Incarnation(7));
    assert!(a.handle.call_wait(&b.address, Call::Meta, SOON).is_ok());
    a.handle.identify(NetIdentity { cluster: CLUSTER, incarnation });
    let (id, address) = ("a".to_owned(), a.address.clone());
    let request = JoinRequest { id, address, voter: true, incarnation, has_log: true };
    assert!(a.handle.call_wait(&b.address, Call::Join(request), SOON).is_ok());
    assert_eq!(*b.seen.heard_of.lock().expect("no panic"), [(node_id("a"), incarnation)]);
}

#[test]
fn a_node_with_different_sql_results_is_refused_when_it_joins() {
    let b = TestNode::start("b");
    let other = TestNode::start_with("o", |options| options.fingerprint = "32-bit".to_owned());
    let request = JoinRequest {
        id: "o".to_owned(),
        address: other.address.clone(),
        voter: true,
        incarnation: Incarnation(1),
        has_log: false,
    };
    let answer = other.handle.call_wait(&b.address, Call::Join(request), SOON).expect("it answers");
    let CallAnswer::Failed(failure) = answer else { panic!("{answer:?}") };
    assert!(
        failure.kind == FailureKind::Refused && failure.text.contains("another build"),
        "{}",
        failure.text
    );
}

#[test]
fn messages_from_another_cluster_or_for_another_node_are_not_delivered() {
    let (a, b) = (TestNode::start("a"), TestNode::start("b"));
    let other = TestNode::start_unformed("o");
    other.handle.identify(NetIdentity { cluster: ClusterId(1), incarnation: Incarnation(1) });
    // Node "a" is told that "c" has the address of "b".
    other.handle.set_peers(&[b.peer()]);
    a.handle.set_peers(&[(node_id("c"), b.address.clone())]);
    let refused = |node: &TestNode, words: &str| {
        node.handle
            .status()
            .iter()
            .any(|link| link.last_error.as_ref().is_some_and(|error| error.contains(words)))
    };
    until("both refusals", || {
        other.handle.send(heartbeat("o", "b", 1));
        a.handle.send(heartbeat("a", "c", 1));
        refused(&other, "belongs to cluster") && refused(&a, "this is node b")
    });
    assert_eq!(b.seen.message_count.load(Ordering::SeqCst), 0);
    a.handle.set_peers(&[b.peer()]);
    a.handle.send(heartbeat("a", "b", 2));
    until("the right one", || b.seen.message_count.load(Ordering::SeqCst) == 1);
}

#[test]
fn a_damaged_frame_closes_the_connection_and_is_not_delivered() {
    let b = TestNode::start("b");
    let mut stream = intrude(&b, &hello(|_| {}));
    assert!(welcomed(&mut stream));
    let mut out = Vec::new();
    for round in 0..3 {
        let mut payload = Vec::new();
        raft::wire::encode(&heartbeat("x", "b", round), &mut payload);
        frame::put(&mut out, FrameKind::Message, Some(CLUSTER), 0, &payload);
    }
    let frame_bytes = out.len() / 3;
    out[frame_bytes + 60] ^= 1;
    stream.write_all(&out).expect("it is connected");
    assert!(last_words(stream).is_empty());
    assert_eq!(
        b.seen.message_count.load(Ordering::SeqCst),
        1,
        "only the frame before the damage arrives"
    );
    // A message in the name of another node.
    let mut stream = intrude(&b, &hello(|_| {}));
    assert!(welcomed(&mut stream));
    let mut payload = Vec::new();
    raft::wire::encode(&heartbeat("a", "b", 7), &mut payload);
    out.clear();
    frame::put(&mut out, FrameKind::Message, Some(CLUSTER), 0, &payload);
    stream.write_all(&out).expect("it is connected");
    assert!(last_words(stream).is_empty());
    assert_eq!(b.seen.message_count.load(Ordering::SeqCst), 1);
}

/// In the error of a call that has ended at its own deadline.
const LATE: &str = " in time";

/// Accepts connections and answers the handshake as node `id`, then never reads again.
fn deaf_node(id: &'static str) -> (String, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let is_over = Arc::new(AtomicBool::new(false));
    let over = Arc::clone(&is_over);
    listener.set_nonblocking(true).expect("it can be set");
    std::thread::spawn(move || {
        let mut open = Vec::new();
        while !over.load(Ordering::SeqCst) {
            if let Ok((mut stream, _)) = listener.accept() {
                stream.set_nonblocking(false).expect("it can be set");
                let welcome = Welcome {
                    features: FEATURES,
                    incarnation: Incarnation(1),
                    run: 1,
                    node_id: node_id(id),
                    fingerprint: FINGERPRINT.to_owned(),
                };
                let mut payload = Vec::new();
                welcome.encode(&mut payload);
                let mut out = Vec::new();
                frame::put(&mut out, FrameKind::Welcome, Some(CLUSTER), 0, &payload);
                let _ = stream.write_all(&out);
                open.push(stream);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    });
    (address, is_over)
}

#[test]
fn a_peer_that_never_reads_delays_no_other_and_uses_little_memory() {
    let (a, b) = (TestNode::start("a"), TestNode::start("b"));
    let (deaf, is_over) = deaf_node("d");
    a.handle.set_peers(&[b.peer(), (node_id("d"), deaf.clone())]);
    let payload: Arc<[u8]> = vec![1; 1 << 20].into();
    for round in 0..3000 {
        a.handle.send(append("a", "d", &payload));
        a.handle.send(heartbeat("a", "d", round));
        a.handle.send(heartbeat("a", "b", round));
        if round % 100 == 99 {
            // The working peer gets its messages at once.
            until("heartbeats", || b.seen.heartbeat_count.load(Ordering::SeqCst) == round + 1);
        }
    }
    let link = |lane| {
        let links = a.handle.status();
        links
            .into_iter()
            .find(|link| link.id.as_deref() == Some("d") && link.lane == lane)
            .expect("it is a peer")
    };
    assert!(link("bulk").queued <= 64 && link("control").queued <= 1024);
    assert!(link("bulk").dropped > 2000, "sending drops messages instead of blocking");
    // Calls to the silent peer end at their deadline. Once one was written, its outcome is unknown.
    until("a call that was written", || {
        let error = a.handle.call_wait(&deaf, read_index(), Duration::from_millis(300));
        matches!(error.expect_err("nobody answers"), CallError::Unknown(why) if why.contains(LATE))
    });
    is_over.store(true, Ordering::SeqCst);
}

#[test]
fn calls_to_a_peer_that_accepts_but_never_answers_count_as_not_sent() {
    let a = TestNode::start("a");
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = silent.local_addr().expect("it is bound").to_string();
    let outcome = a.handle.call_wait(&address, read_index(), Duration::from_millis(200));
    assert!(matches!(&outcome, Err(CallError::NotSent(why)) if why.contains(LATE)), "{outcome:?}");
    // The same for a peer that answers with invalid bytes.
    let (listener, other) =
        (TcpListener::bind("127.0.0.1:0").expect("a port is free"), TestNode::start("o"));
    let nonsense = listener.local_addr().expect("it is bound").to_string();
    let speaker = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a peer connects");
        let _ = stream.write_all(&[b'x'; 100]);
        last_words(stream);
    });
    let outcome = a.handle.call_wait(&nonsense, read_index(), SOON);
    assert!(matches!(outcome, Err(CallError::NotSent(_))), "{outcome:?}");
    speaker.join().expect("no panic");
    assert_well(&a, &other);
}

/// Opens 600 silent connections, and more until the node is full: on a slow machine, the first ones
/// time out before the last ones arrive. The node keeps 16 of its 512 connections spare.
fn flood(node: &TestNode) -> Vec<TcpStream> {
    let (mut crowd, mut most) = (Vec::new(), 0);
    until("it is full", || {
        for _ in 0..if crowd.is_empty() { 600 } else { 1 } {
            crowd.push(TcpStream::connect(&node.address).expect("the kernel accepts it"));
            most = most.max(node.handle.connections());
        }
        most >= 490
    });
    assert!(most <= 520, "{most}");
    crowd
}

#[test]
fn peers_can_connect_despite_six_hundred_other_connections() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    // A client waits for a second whenever the kernel's queue is full.
    rustix::net::listen(&listener, 2048).expect("the queue can be longer");
    let (mut a, b) = (TestNode::start("a"), TestNode::start_at("b", listener, |_| {}));
    b.handle.identify(NetIdentity { cluster: CLUSTER, incarnation: Incarnation(1) });
    assert_well(&a, &b);
    a.handle.set_peers(&[b.peer()]);
    let crowd = flood(&b);
    assert_well(&a, &b);
    // A test in `src/transport/net/incoming.rs` shows that a new peer does not wait for their
    // timeout.
    until("the heartbeat", || {
        a.handle.send(heartbeat("a", "b", 1));
        b.seen.heartbeat_count.load(Ordering::SeqCst) > 0
    });
    // Connections that are closed for new ones count until they are gone.
    let second = flood(&b);
    drop((crowd, second));
    until("all other connections are closed", || b.handle.connections() < 10);
    a.stop();
}

#[test]
fn too_many_connections_of_one_node_close_its_oldest() {
    let b = TestNode::start("b");
    let mut streams: Vec<TcpStream> = Vec::new();
    for _ in 0..5 {
        let mut stream = intrude(&b, &hello(|_| {}));
        assert!(welcomed(&mut stream));
        streams.push(stream);
    }
    let newest = streams.split_off(3);
    for stream in streams {
        assert!(last_words(stream).is_empty());
    }
    until("only the two newest connections are left", || b.handle.connections() == 2);
    drop(newest);
}

#[test]
fn calls_not_yet_written_survive_a_restart_of_the_peer() {
    let a = TestNode::start("a");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    let before = ferrolite_base::telemetry::vars::cluster::NUM_CLIENT_FORCE_NEW_CONN.get();
    let mut b = TestNode::start_at("b", listener, |_| {});
    b.handle.identify(NetIdentity { cluster: CLUSTER, incarnation: Incarnation(1) });
    for _ in 0..5 {
        assert_well(&a, &b);
        b.stop();
        let listener = rebind(address);
        b = TestNode::start_at("b", listener, |_| {});
        b.handle.identify(NetIdentity { cluster: CLUSTER, incarnation: Incarnation(1) });
    }
    assert_well(&a, &b);
    assert!(
        ferrolite_base::telemetry::vars::cluster::NUM_CLIENT_FORCE_NEW_CONN.get() >= before + 5
    );
    // The same for the Raft lanes.
    a.handle.set_peers(&[b.peer()]);
    until("a heartbeat", || {
        a.handle.send(heartbeat("a", "b", 1));
        b.seen.heartbeat_count.load(Ordering::SeqCst) > 0
    });
    b.stop();
    let b = TestNode::start_at("b", rebind(address), |_| {});
    b.handle.identify(NetIdentity { cluster: CLUSTER, incarnation: Incarnation(1) });
    until("a heartbeat after the restart", || {
        a.handle.send(heartbeat("a", "b", 2));
        b.seen.heartbeat_count.load(Ordering::SeqCst) > 0
    });
}

/// How each call ended, by its number. Every call must end exactly once.
type Ends = HashMap<u64, Vec<Result<CallAnswer, CallError>>>;

fn rebind(address: SocketAddr) -> TcpListener {
    let mut listener = None;
    until("the port is free again", || {
        listener = TcpListener::bind(address).ok();
        listener.is_some()
    });
    listener.expect("it was bound")
}

#[test]
fn each_call_ends_once_with_a_true_outcome_while_the_peer_is_killed_repeatedly() {
    const ROUNDS: usize = 8;
    const CALLS: u64 = 400;
    let a = TestNode::start("a");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    let mut next = Some(listener);
    let ends: Arc<Mutex<Ends>> = Arc::default();
    let mut arrived: HashSet<u64> = HashSet::new();
    let mut number = 0u64;
    for _ in 0..ROUNDS {
        let mut b = TestNode::start_at("b", next.take().expect("it was bound"), |_| {});
        b.handle.identify(NetIdentity { cluster: CLUSTER, incarnation: Incarnation(1) });
        let last = number + CALLS;
        while number < last {
            number += 1;
            let (mine, ends) = (number, Arc::clone(&ends));
            let done = move |outcome| {
                ends.lock().expect("no panic").entry(mine).or_default().push(outcome)
            };
            a.handle.call(
                &b.address,
                write(&mine.to_le_bytes()),
                Duration::from_secs(2),
                Box::new(done),
            );
        }
        // Kill the peer while some calls are answered and others are on their way.
        b.stop();
        for payload in b.seen.writes.lock().expect("no panic").drain(..) {
            let mine = u64::from_le_bytes(payload[..].try_into().expect("eight bytes were sent"));
            assert!(arrived.insert(mine), "call {mine} arrived twice");
        }
        next = Some(rebind(address));
    }
    until("all have ended", || ends.lock().expect("no panic").len() as u64 == number);
    for (mine, ends) in ends.lock().expect("no panic").iter() {
        match &ends[..] {
            [Ok(CallAnswer::Written { .. })] => assert!(arrived.contains(mine)),
            [Err(CallError::NotSent(_))] => {
                assert!(
                    !arrived.contains(mine),
                    "call {mine} arrived although it was reported as not sent"
                )
            }
            [Err(CallError::Unknown(_))] => {}
            other => panic!("call {mine}: {other:?}"),
        }
    }
}

/// The sending thread writes small messages itself. The thread of the lane writes the bytes that
/// the kernel does not accept, and everything after them. Here both take turns, because the
/// receiver stops reading again and again.
#[test]
fn messages_keep_their_order_whichever_thread_writes_them() {
    const BURSTS: u64 = 20;
    const BURST: u64 = 200;
    let (a, b) = (TestNode::start("a"), TestNode::start("b"));
    a.handle.set_peers(&[b.peer()]);
    let numbered = |number: u64| {
        let mut payload = vec![7; 60_000];
        payload[..8].copy_from_slice(&number.to_le_bytes());
        append("a", "b", &payload.into())
    };
    let number_of = |envelope: &Envelope| match &envelope.message {
        Message::Append { entries, .. } => {
            u64::from_le_bytes(entries[0].payload[..8].try_into().expect("it has more"))
        }
        message => panic!("{message:?}"),
    };
    for burst in 0..BURSTS {
        let held = b.seen.messages.lock().expect("no panic");
        (0..BURST).for_each(|n| a.handle.send(numbered(burst * BURST + n)));
        drop(held);
        let last = burst * BURST + BURST - 1;
        until("the last of the burst", || {
            b.seen
                .messages
                .lock()
                .expect("no panic")
                .last()
                .is_some_and(|envelope| number_of(envelope) == last)
        });
    }
    let numbers: Vec<u64> =
        b.seen.messages.lock().expect("no panic").iter().map(number_of).collect();
    assert_eq!(
        numbers.windows(2).find(|pair| pair[1] != pair[0] + 1),
        None,
        "every message arrives once and in order"
    );
    assert_eq!((numbers.first(), numbers.len() as u64), (Some(&0), BURSTS * BURST));
}

#[test]
fn heartbeats_are_not_delayed_by_a_large_append() {
    const BYTES: usize = 200 << 20;
    let (a, b) = (TestNode::start("a"), TestNode::start("b"));
    a.handle.set_peers(&[b.peer()]);
    let entry_bytes = || b.seen.entry_bytes.load(Ordering::SeqCst) as usize;
    let bulk_bytes = || {
        let mut links = a.handle.status().into_iter();
        links.find(|link| link.lane == "bulk").expect("it is a peer").sent_bytes
    };
    let large = append("a", "b", &vec![1; BYTES].into());
    // The service counts a small append and then blocks, so the large one is stuck on its way.
    let held = b.seen.messages.lock().expect("no panic");
    a.handle.send(append("a", "b", &vec![1].into()));
    until("the small append", || entry_bytes() == 1);
    let before = bulk_bytes();
    a.handle.send(large);
    until("the start of the large append", || bulk_bytes() > before);
    a.handle.send(heartbeat("a", "b", 1));
    until("the heartbeat", || b.seen.heartbeat_count.load(Ordering::SeqCst) == 1);
    assert_well(&a, &b);
    assert_eq!(entry_bytes(), 1);
    drop(held);
    until("the large append", || entry_bytes() == 1 + BYTES);
}

#[test]
fn a_caller_that_does_not_read_its_answers_is_disconnected() {
    let b = TestNode::start("b");
    let mut stream = intrude(&b, &hello(|hello| hello.lane = Lane::Calls));
    assert!(welcomed(&mut stream));
    let mut payload = Vec::new();
    encode_call(&write(&vec![3; 1 << 20]).into(), &mut payload).expect("it is short");
    let mut out = Vec::new();
    frame::put(&mut out, FrameKind::Call, Some(CLUSTER), 1, &payload);
    stream.set_write_timeout(Some(SOON)).expect("a timeout can be set");
    let mut sent = 0;
    while stream.write_all(&out).is_ok() {
        sent += 1;
        assert!(sent < 1000, "the connection is never closed");
    }
    until("it is gone", || b.handle.connections() == 0);
}

#[test]
fn snapshots_are_compressed_and_failures_are_reported() {
    let a = TestNode::start_with("a", |options| options.compress_snapshots = true);
    a.handle.identify(NetIdentity { cluster: CLUSTER, incarnation: Incarnation(1) });
    let b = TestNode::start("b");
    // Some parts can be compressed and some cannot.
    let mut rng = Rng::new(1);
    let mut bytes = vec![0u8; 5 << 20];
    bytes[2 << 20..4 << 20].fill_with(|| rng.next_u64() as u8);
    let mut sender = a.handle.open_snapshot(&b.id, &b.address, b"", 0).expect("it is accepted");
    bytes.chunks(77_777).for_each(|chunk| sender.send(chunk).expect("it is accepted"));
    sender.send(&[]).expect("an empty write sends no chunk");
    sender.finish().expect("it is installed");
    assert!(*b.seen.snapshot.lock().expect("no panic") == bytes);

    // The receiver works for longer than the idle timeout. Only its keep-alive messages keep the
    // connection open.
    b.seen.install_ms.store(5000, Ordering::SeqCst);
    let mut sender = a.handle.open_snapshot(&b.id, &b.address, b"", 0).expect("it is accepted");
    sender.send(b"abc").expect("it is accepted");
    assert!(sender.finish().is_ok());

    b.seen.snapshot_fails_at.store(3 << 20, Ordering::SeqCst);
    let mut sender = a.handle.open_snapshot(&b.id, &b.address, b"", 0).expect("it is accepted");
    let mut outcome = Ok(());
    for _ in 0..100 {
        outcome = sender.send(&bytes);
        if outcome.is_err() {
            break;
        }
    }
    assert_eq!(outcome, Err(NetError::Failed("disk full".to_owned())));
    let wrong = a.handle.open_snapshot(&node_id("c"), &b.address, b"", 0).map(drop);
    assert!(matches!(wrong, Err(NetError::Refused(_))), "{wrong:?}");
}

#[test]
fn a_stop_during_transfers_leaves_no_thread_or_descriptor() {
    let (mut a, mut b) = (TestNode::start("a"), TestNode::start("b"));
    let (deaf, is_over) = deaf_node("d");
    let nobody = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let silent = nobody.local_addr().expect("it is bound").to_string();
    a.handle.set_peers(&[b.peer(), (node_id("d"), deaf.clone()), (node_id("s"), silent.clone())]);
    b.seen.hold_replies.store(true, Ordering::SeqCst);
    let ended = Arc::new(AtomicU64::new(0));
    let payload: Arc<[u8]> = vec![1; 30 << 20].into();
    for _ in 0..20 {
        for to in ["b", "d", "s"] {
            a.handle.send(append("a", to, &payload));
            a.handle.send(heartbeat("a", to, 1));
        }
        for address in [&b.address, &deaf, &silent] {
            let ended = Arc::clone(&ended);
            let done = move |_| {
                ended.fetch_add(1, Ordering::SeqCst);
            };
            a.handle.call(
                address,
                write(&payload[..1000]),
                Duration::from_secs(60),
                Box::new(done),
            );
        }
    }
    let handle = a.handle.clone();
    let (id, address) = (b.id.clone(), b.address.clone());
    let snapshot = std::thread::spawn(move || {
        let mut sender = handle.open_snapshot(&id, &address, b"", 0)?;
        loop {
            sender.send(&[1; 100_000])?;
        }
        #[allow(unreachable_code)]
        Ok::<(), NetError>(())
    });
    until("calls are held", || b.seen.held.lock().expect("no panic").len() == 20);
    until("the snapshot runs", || !b.seen.snapshot.lock().expect("no panic").is_empty());
    // It fails if a thread is left, such as one that waits for the timeout of a write.
    a.stop();
    assert!(snapshot.join().expect("no panic").is_err());
    assert_eq!(ended.load(Ordering::SeqCst), 60, "all calls have ended");
    assert_eq!(a.handle.connections(), 0);
    b.seen.held.lock().expect("no panic").clear();
    b.stop();
    assert_eq!(b.handle.connections(), 0);
    // Every call after the stop ends at once.
    let outcome = a.handle.call_wait(&b.address, read_index(), SOON);
    assert!(matches!(outcome, Err(CallError::NotSent(_))));
    a.handle.set_peers(&[b.peer()]);
    a.handle.send(heartbeat("a", "b", 1));
    assert!(a.handle.open_snapshot(&b.id, &b.address, b"", 0).is_err());
    is_over.store(true, Ordering::SeqCst);
}

/// The same with a cluster key: encryption must not change what is known about a message.
mod encrypted {
    use crate::support::net_kit::with_key;

    #[test]
    fn messages_calls_and_snapshots_are_delivered() {
        with_key(super::messages_calls_and_snapshots_are_delivered);
    }

    #[test]
    fn calls_to_a_peer_that_accepts_but_never_answers_count_as_not_sent() {
        with_key(super::calls_to_a_peer_that_accepts_but_never_answers_count_as_not_sent);
    }

    #[test]
    fn peers_can_connect_despite_six_hundred_other_connections() {
        with_key(super::peers_can_connect_despite_six_hundred_other_connections);
    }

    #[test]
    fn calls_not_yet_written_survive_a_restart_of_the_peer() {
        with_key(super::calls_not_yet_written_survive_a_restart_of_the_peer);
    }

    #[test]
    fn each_call_ends_once_with_a_true_outcome_while_the_peer_is_killed_repeatedly() {
        with_key(
            super::each_call_ends_once_with_a_true_outcome_while_the_peer_is_killed_repeatedly,
        );
    }

    #[test]
    fn messages_keep_their_order_whichever_thread_writes_them() {
        with_key(super::messages_keep_their_order_whichever_thread_writes_them);
    }

    #[test]
    fn heartbeats_are_not_delayed_by_a_large_append() {
        with_key(super::heartbeats_are_not_delayed_by_a_large_append);
    }

    #[test]
    fn snapshots_are_compressed_and_failures_are_reported() {
        with_key(super::snapshots_are_compressed_and_failures_are_reported);
    }

    #[test]
    fn a_stop_during_transfers_leaves_no_thread_or_descriptor() {
        with_key(super::a_stop_during_transfers_leaves_no_thread_or_descriptor);
    }
}
