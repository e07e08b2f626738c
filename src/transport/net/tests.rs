//! Two processes that claim to be one node, on real sockets. Every time in [`RivalTimes`] is either
//! zero or endless here, so the order of events alone decides.

use super::call::{Call, CallAnswer, CallWithCredentials, JoinRequest};
use super::frame::{self, FrameKind, FrameReader};
use super::handshake::{Hello, Lane};
use super::names::RivalTimes;
use super::shared::NetState;
use super::*;
use crate::client::testing::dead_port;
use ferrolite_base::auth::Callers;
use raft::{ClusterId, Envelope, Incarnation, Index, LogId, Message, NodeId, Term};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::{Duration, Instant};

const CLUSTER: ClusterId = ClusterId(7);
const IDENTITY: NetIdentity = NetIdentity { cluster: CLUSTER, incarnation: Incarnation(1) };
const SOON: Duration = Duration::from_secs(60);
const ENDLESS: Duration = Duration::from_secs(3600);
/// No process is replaced because it is slow or silent.
const NO_TIMEOUTS: RivalTimes = RivalTimes { probe: ENDLESS, silence: ENDLESS, wait: ENDLESS };

/// The highest round of the heartbeats that have arrived.
#[derive(Default)]
struct LastRound(AtomicU64);

impl Service for LastRound {
    fn message(&self, envelope: Envelope, _: &Arc<str>) {
        if let Message::Heartbeat { round, .. } = envelope.message {
            self.0.fetch_max(round, SeqCst);
        }
    }

    fn disconnected(&self, _: NodeId) {}

    fn call(&self, _: Option<NodeId>, _: CallWithCredentials, reply: AnswerSender) {
        reply.send(CallAnswer::Done);
    }

    fn snapshot(
        &self,
        _: NodeId,
        _: Vec<u8>,
        _: &mut dyn SnapshotSource,
    ) -> Result<Vec<u8>, String> {
        Err("not wanted".to_owned())
    }

    fn fetch(&self, _: NodeId, _: &Callers, _: &[u8], _: &mut dyn Feed) -> Result<(), String> {
        Err("not offered".to_owned())
    }
}

struct Process {
    net: Net,
    handle: NetHandle,
    peer: (NodeId, String),
    last_round: Arc<LastRound>,
}

impl Process {
    fn start(id: &str, times: RivalTimes) -> Process {
        Process::start_at(id, TcpListener::bind("127.0.0.1:0").expect("a port is free"), times)
    }

    fn start_at(id: &str, listener: TcpListener, times: RivalTimes) -> Process {
        let process = Process::starting(id, listener, times);
        process.handle.identify(IDENTITY);
        process
    }

    /// It has not opened its log yet.
    fn starting(id: &str, listener: TcpListener, times: RivalTimes) -> Process {
        let address = listener.local_addr().expect("it is bound").to_string();
        let options = NetOptions {
            connect_timeout: SOON,
            compress_snapshots: false,
            fingerprint: "test".to_owned(),
            advertised: address.clone(),
            node_id: id.to_owned(),
            tls: None,
        };
        let mut state = NetState::new(options).expect("valid options");
        state.rival_times = times;
        let last_round = Arc::new(LastRound::default());
        let net = Net::start_with(vec![listener], state, last_round.clone()).expect("it starts");
        let handle = net.handle();
        Process { net, handle, peer: (NodeId(id.into()), address), last_round }
    }

    fn last_round(&self) -> u64 {
        self.last_round.0.load(SeqCst)
    }

    /// Repeats a heartbeat, as Raft does, until `is_done`.
    fn send_until(&self, to: &Process, round: u64, is_done: impl Fn() -> bool) {
        self.handle.set_peers(std::slice::from_ref(&to.peer));
        until(|| {
            self.handle.send(heartbeat(&self.peer.0.0, round));
            is_done()
        });
    }

    fn is_heard_by(&self, to: &Process, round: u64) {
        self.send_until(to, round, || to.last_round() == round);
    }

    fn is_refused_by(&self, to: &Process, round: u64) {
        self.send_until(to, round, || {
            let mut errors = self.handle.status().into_iter().filter_map(|link| link.last_error);
            errors.any(|it| it.contains("two processes run as node a") && it.contains("Stop one"))
        });
        assert!(to.last_round() < round);
    }

    /// Connects as a process of node `id` at whose address nothing listens. The error is the text
    /// of the refusal.
    fn greet(&self, id: &str, incarnation: u64, run: u64) -> Result<TcpStream, String> {
        let hello = Hello {
            lane: Lane::Control,
            features: super::builds::LEVEL_BITS,
            incarnation: Incarnation(incarnation),
            run,
            node_id: NodeId(id.into()),
            address: format!("127.0.0.1:{}", dead_port()),
            expected: None,
            fingerprint: "test".to_owned(),
        };
        let mut stream = TcpStream::connect(&self.peer.1).expect("it listens");
        stream.set_read_timeout(Some(SOON)).expect("a timeout can be set");
        write_frame(&mut stream, FrameKind::Hello, |payload| hello.encode(payload));
        let mut reader = FrameReader::new(Arc::default());
        let response = reader.next(&stream, Instant::now() + SOON, |_| 10_000).expect("an answer");
        match response.kind {
            FrameKind::Welcome => Ok(stream),
            _ => Err(String::from_utf8_lossy(response.payload).into_owned()),
        }
    }
}

fn write_frame(stream: &mut TcpStream, kind: FrameKind, encode: impl FnOnce(&mut Vec<u8>)) {
    let (mut payload, mut out) = (Vec::new(), Vec::new());
    encode(&mut payload);
    frame::put(&mut out, kind, Some(CLUSTER), 0, &payload);
    stream.write_all(&out).expect("the connection is open");
}

fn heartbeat(from: &str, round: u64) -> Envelope {
    let (matched, commit, membership) = (LogId::default(), Index(0), Index(0));
    Envelope {
        from: NodeId(from.into()),
        from_incarnation: Incarnation(1),
        to: NodeId("b".into()),
        to_incarnation: Incarnation(1),
        message: Message::Heartbeat { term: Term(1), round, matched, commit, membership },
    }
}

#[track_caller]
fn until(mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + SOON;
    while !is_so() {
        assert!(Instant::now() < deadline, "not within {SOON:?}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

#[test]
fn with_two_clones_of_one_directory_only_the_first_process_is_accepted() {
    // Only its response to the probe protects the original.
    let b = Process::start("b", RivalTimes { silence: Duration::ZERO, ..NO_TIMEOUTS });
    let (original, clone) = (Process::start("a", NO_TIMEOUTS), Process::start("a", NO_TIMEOUTS));
    original.is_heard_by(&b, 1);
    clone.is_refused_by(&b, 3);
    let outcome = clone.handle.call_wait(&b.peer.1, Call::Meta, SOON);
    assert!(matches!(outcome, Err(CallError::NotSent(_))), "{outcome:?}");
    original.is_heard_by(&b, 2);
    // When the original has ended, another process may use the name.
    assert_eq!(original.net.stop(), 0);
    clone.is_heard_by(&b, 4);
}

#[test]
fn a_clone_that_connects_first_is_refused_while_the_original_responds_at_its_address() {
    let [b, original, clone] = ["b", "a", "a"].map(|id| Process::start(id, NO_TIMEOUTS));
    b.handle.set_peers(std::slice::from_ref(&original.peer));
    clone.is_refused_by(&b, 1);
    // Nothing listens at the old address any more: the node has moved.
    assert_eq!(original.net.stop(), 0);
    clone.is_heard_by(&b, 2);
}

#[test]
fn a_clone_cannot_move_its_member_over_a_connection_from_before_it_opened_its_log() {
    let [b, original] = ["b", "a"].map(|id| Process::start(id, NO_TIMEOUTS));
    b.handle.set_peers(std::slice::from_ref(&original.peer));
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let clone = Process::starting("a", listener, NO_TIMEOUTS);
    let ask = |call: Call| clone.handle.call_wait(&b.peer.1, call, SOON);
    assert_eq!(ask(Call::Meta), Ok(CallAnswer::Done));
    clone.handle.identify(IDENTITY);
    let (id, address, incarnation) = ("a".to_owned(), clone.peer.1.clone(), IDENTITY.incarnation);
    let join = Call::Join(JoinRequest { id, address, incarnation, voter: true, has_log: true });
    let response = format!("{:?}", ask(join.clone()));
    assert!(response.contains("two processes run as node a"), "{response}");
    assert_eq!(original.net.stop(), 0);
    assert_eq!(ask(join), Ok(CallAnswer::Done));
}

#[test]
fn a_killed_and_restarted_process_is_accepted_without_a_period_of_silence() {
    let b = Process::start("b", NO_TIMEOUTS);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    for round in 1..6 {
        let a = Process::start_at("a", listener.try_clone().expect("a descriptor"), NO_TIMEOUTS);
        a.is_heard_by(&b, round);
        assert_eq!(a.net.stop(), 0);
    }
}

/// Nothing listens at its address, and its connection was not closed, as after a power failure.
#[test]
fn a_silent_process_is_replaced() {
    let b = Process::start("b", RivalTimes { silence: Duration::ZERO, ..NO_TIMEOUTS });
    let mut gone = b.greet("x", 1, 1).expect("it is the first");
    b.greet("x", 1, 2).expect("the first process is silent");
    assert_eq!(gone.read(&mut [0]).expect("its connection is closed"), 0);
}

#[test]
fn an_active_process_is_not_replaced_although_nobody_can_connect_to_it() {
    // Each handshake checks once whether the first process has sent something since the last one.
    let b = Process::start(
        "b",
        RivalTimes { silence: Duration::ZERO, wait: Duration::ZERO, ..NO_TIMEOUTS },
    );
    let mut active = b.greet("x", 1, 1).expect("it is the first");
    for round in 1..4 {
        let message = heartbeat("x", round);
        write_frame(&mut active, FrameKind::Message, |out| raft::wire::encode(&message, out));
        until(|| b.last_round() == round);
        let refusal = b.greet("x", 1, 2).expect_err("the first process is active");
        assert!(refusal.contains("two processes run as node x"), "{refusal}");
    }
    b.greet("x", 1, 2).expect("now the first process was silent");
}

#[test]
fn only_another_process_of_the_same_incarnation_is_a_clone() {
    let b = Process::start("b", NO_TIMEOUTS);
    let _first = b.greet("x", 1, 1).expect("it is the first");
    b.greet("x", 1, 1).expect("one process may have many connections");
    b.greet("x", 2, 9).expect("this is another incarnation");
    let refusal = b.greet("b", 1, 9).expect_err("it is a clone of the very node that it calls");
    assert!(refusal.contains("two processes run as node b"), "{refusal}");
}
