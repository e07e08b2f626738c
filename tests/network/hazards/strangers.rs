//! Whoever cannot prove that it belongs to the cluster reaches nothing on the port between nodes:
//! every kind of stranger, with every kind of message.
//!
//! The strangers know the protocol, the id of the cluster and the names of its nodes. They accept
//! any certificate, and send everything at once instead of waiting until they are let in.

use super::{hello, welcomed};
use crate::support::needs;
use crate::support::net_kit::{
    CLUSTER, SOON, TestNode, envelope, new_key, node_id, read_index, until, write,
};
use crate::support::pki::{Pair, Pki};
use ferrolite_base::auth::Callers;
use ferrolite_base::tls::{
    ClientCheck, ClientSettings, Connector, NodeCertificates, NodeTls, Session,
};
use ferrolite_transport::net::call::{Candidate, JoinRequest, Readmission};
use ferrolite_transport::net::codec::{encode_call, encode_fetch};
use ferrolite_transport::net::frame::{self, FrameKind, HEADER_BYTES};
use ferrolite_transport::net::handshake::Lane;
use ferrolite_transport::net::{Call, NetIdentity};
use raft::{ClusterId, Incarnation, Index, LogId, Member, Membership, Message, Suffrage, Term};
use std::io::{self, ErrorKind, Read, Write};
use std::iter::successors;
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

/// How someone connects.
enum Caller {
    Plain,
    Key(Arc<NodeTls>),
    Certificate(Connector),
}

enum Line {
    Plain(TcpStream),
    Encrypted(Session),
}

impl Caller {
    fn with_certificate(pair: Option<&Pair>) -> Caller {
        let certificate = pair.map(Pair::files);
        let settings =
            ClientSettings { certificate, accepts_any: true, ..ClientSettings::default() };
        Caller::Certificate(Connector::new(&settings).expect("valid files"))
    }

    fn connect(&self, node: &TestNode) -> io::Result<Line> {
        let socket = TcpStream::connect(&node.address)?;
        socket.set_nodelay(true)?;
        let mut session = match self {
            Caller::Plain => {
                socket.set_read_timeout(Some(SOON))?;
                return Ok(Line::Plain(socket));
            }
            Caller::Key(tls) => tls.connect(socket, "127.0.0.1", 0)?,
            Caller::Certificate(connector) => connector.connect(socket, "127.0.0.1")?,
        };
        patiently(|| session.handshake())?;
        Ok(Line::Encrypted(session))
    }
}

fn patiently<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let until = Instant::now() + SOON;
    loop {
        match call() {
            Err(error) if error.kind() == ErrorKind::WouldBlock && Instant::now() < until => {
                std::thread::sleep(Duration::from_micros(200));
            }
            done => return done,
        }
    }
}

impl Read for Line {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        match self {
            Line::Plain(socket) => socket.read(room),
            Line::Encrypted(session) => patiently(|| session.read(room)),
        }
    }
}

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Line::Plain(socket) => socket.write(bytes),
            Line::Encrypted(session) => patiently(|| session.write(bytes)),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// One message of each kind. A new kind does not compile before it has a place here.
fn messages() -> impl Iterator<Item = Message> {
    let (term, index, last) = (Term(1), Index(1), LogId::default());
    let next = move |before: &Message| {
        Some(match before {
            Message::PreVote { .. } => Message::PreVoteReply { term, granted: true },
            Message::PreVoteReply { .. } => Message::Vote { term, last, transfer: true },
            Message::Vote { .. } => Message::VoteReply { term, granted: true },
            Message::VoteReply { .. } => {
                Message::Append { term, prev: last, entries: Vec::new(), commit: index }
            }
            Message::Append { .. } => Message::AppendReply { term, matched: index },
            Message::AppendReply { .. } => Message::AppendReject { term, prev: last, hint: last },
            Message::AppendReject { .. } => {
                let (matched, commit) = (last, index);
                Message::Heartbeat { term, round: 1, matched, commit, membership: index }
            }
            Message::Heartbeat { .. } => {
                Message::HeartbeatReply { term, round: 1, accepted: index, matched: index }
            }
            Message::HeartbeatReply { .. } => Message::TimeoutNow { term },
            Message::TimeoutNow { .. } => {
                let (id, address) = (node_id("a"), "127.0.0.1:1".into());
                Message::Moved { term, id, incarnation: Incarnation(1), last, address }
            }
            Message::Moved { .. } => return None,
        })
    };
    successors(Some(Message::PreVote { term, last }), next)
}

/// One call of each kind, as above.
fn calls() -> impl Iterator<Item = Call> {
    let (id, address, incarnation) = ("x".to_owned(), "127.0.0.1:1".to_owned(), Incarnation(1));
    let (suffrage, cluster) = (Suffrage::Voter, ClusterId(7));
    let member =
        Member { id: node_id("x"), incarnation, suffrage, address: address.as_str().into() };
    let membership = Membership::new(vec![member]).expect("valid");
    let next = move |before: &Call| {
        let (id, address, membership) = (id.clone(), address.clone(), membership.clone());
        Some(match before {
            Call::Meta => {
                Call::Join(JoinRequest { id, address, voter: true, incarnation, has_log: true })
            }
            Call::Join(_) => {
                Call::Notify(Candidate { id, address, incarnation, refused: Vec::new() })
            }
            Call::Notify(_) => Call::Promise { founder: node_id("x"), cluster, membership },
            Call::Promise { .. } => Call::Formed { cluster, membership },
            Call::Formed { .. } => Call::Remove { id },
            Call::Remove { .. } => Call::ForceRemove { id },
            Call::ForceRemove { .. } => {
                let id = node_id("b");
                Call::Readmit(Readmission { id, cluster: CLUSTER, incarnation, removed: true })
            }
            Call::Readmit(_) => Call::StepDown { target: None, wait: false },
            Call::StepDown { .. } => write(b"a command"),
            Call::Write(_) => read_index(),
            Call::ReadIndex { .. } => Call::SendCopy { id },
            Call::SendCopy { .. } => Call::Verify { timeout: SOON },
            Call::Verify { .. } => Call::Hash { index: Index(1) },
            Call::Hash { .. } => Call::Digests { since: Index(1), index: Index(2) },
            Call::Digests { .. } => Call::Outvoted { index: Index(1) },
            Call::Outvoted { .. } => Call::Fate { entry: Index(1) },
            Call::Fate { .. } => Call::Remind { entry: Index(1) },
            Call::Remind { .. } => Call::ShortOfSpace,
            Call::ShortOfSpace => {
                Call::Turn { id: 1, step: ferrolite_transport::net::call::WriteLockStep::End }
            }
            Call::Turn { .. } => Call::HoldWriteLock { id: 1 },
            Call::HoldWriteLock { .. } => Call::StatementLock { id: 1, step: Default::default() },
            Call::StatementLock { .. } => Call::Stream(b"a request".to_vec()),
            Call::Stream(_) => Call::Extensions,
            Call::Extensions => Call::History("{}".to_owned()),
            Call::History(_) => Call::Activity("[]".to_owned()),
            Call::Activity(_) => Call::Read(Default::default()),
            Call::Read(_) => return None,
        })
    };
    successors(Some(Call::Meta), next)
}

/// Everything that one can send to a node: what it is, the bytes of a whole connection, and whether
/// they reach more than the transport.
fn letters() -> Vec<(String, Vec<u8>, bool)> {
    let letter = |what: String, lane: Lane, kind: FrameKind, payload: &[u8]| {
        let mut bytes = hello(|hello| hello.lane = lane);
        frame::put(&mut bytes, kind, Some(CLUSTER), 1, payload);
        (what, bytes, true)
    };
    let mut letters = vec![("a look".to_owned(), hello(|hello| hello.lane = Lane::Probe), false)];
    for message in messages() {
        let (what, mut payload) = (message.name().to_owned(), Vec::new());
        raft::wire::encode(&envelope("x", "b", message), &mut payload);
        for lane in [Lane::Control, Lane::Bulk] {
            letters.push(letter(what.clone(), lane, FrameKind::Message, &payload));
        }
    }
    for call in calls() {
        let (what, mut payload) = (format!("{call:?}"), Vec::new());
        encode_call(&call.into(), &mut payload).expect("it is short");
        letters.push(letter(what, Lane::Calls, FrameKind::Call, &payload));
    }
    let open = FrameKind::SnapshotOpen;
    letters.push(letter("a snapshot".to_owned(), Lane::Snapshot, open, b"unwanted"));
    let fetch = encode_fetch(&Callers::default(), b"a backup").expect("it is short");
    letters.push(letter("a fetch".to_owned(), Lane::Fetch, open, &fetch));
    letters
}

/// How much has reached the service behind the transport.
fn delivered(node: &TestNode) -> u64 {
    [&node.seen.message_count, &node.seen.calls, &node.seen.transfers]
        .map(|count| count.load(SeqCst))
        .iter()
        .sum()
}

/// Everything that the node says to this caller before it closes the connection.
fn answer(caller: &Caller, node: &TestNode, bytes: &[u8]) -> Vec<u8> {
    let mut words = Vec::new();
    let ended = caller.connect(node).and_then(|mut line| {
        // The node may have closed the connection already.
        let _ = line.write_all(bytes);
        line.read_to_end(&mut words)
    });
    let kind = ended.err().map(|error| error.kind());
    assert!(!matches!(kind, Some(ErrorKind::WouldBlock | ErrorKind::TimedOut)), "it stays open");
    words
}

/// Whether the words tell nothing but that the port is encrypted.
fn tell_nothing(words: &[u8]) -> bool {
    let Some((header, text)) = words.split_first_chunk::<HEADER_BYTES>() else {
        return words.is_empty();
    };
    let header = frame::parse_header(header).expect("a node without encryption understands it");
    header.kind == FrameKind::Refusal
        && header.cluster.is_none()
        && text.starts_with(b"it encrypts the traffic between nodes")
}

fn assert_closed_to(strangers: &[(&str, Caller)], member: &Caller, tls: Arc<NodeTls>) {
    let node = TestNode::start_with("b", |options| options.tls = Some(tls));
    node.handle.identify(NetIdentity { cluster: CLUSTER, incarnation: Incarnation(1) });
    for (what, bytes, _) in letters() {
        for (who, stranger) in strangers {
            let words = answer(stranger, &node, &bytes);
            let text = String::from_utf8_lossy(&words);
            assert!(tell_nothing(&words), "{what} from someone with {who}: {text}");
        }
    }
    until("all strangers are gone", || node.handle.connections() == 0);
    assert_eq!(delivered(&node), 0);
    // From a member, the same bytes arrive.
    let mut expected = 0;
    for (what, bytes, reaches_service) in letters() {
        let mut line = member.connect(&node).expect("it is let in");
        line.write_all(&bytes).expect("open");
        assert!(welcomed(&mut line), "{what}");
        expected += u64::from(reaches_service);
        until(&what, || delivered(&node) == expected);
    }
}

#[test]
fn a_cluster_with_a_key_hears_only_those_who_have_it() {
    needs!("openssl");
    let (pki, key) = (Pki::new(), new_key());
    let strangers = [
        ("no encryption", Caller::Plain),
        ("another key", Caller::Key(new_key())),
        ("no certificate", Caller::with_certificate(None)),
        ("a certificate", Caller::with_certificate(Some(&pki.server("node")))),
    ];
    assert_closed_to(&strangers, &Caller::Key(Arc::clone(&key)), key);
}

#[test]
fn a_cluster_with_certificates_hears_only_its_own() {
    needs!("openssl");
    let (pki, foreign) = (Pki::new(), Pki::new());
    let (own, authority) = (pki.server("node"), Some(pki.path("ca.pem").into()));
    let check = ClientCheck {
        authorities: pki.path("ca.pem").into(),
        common_name: Some("node".to_owned()),
    };
    let tls = NodeTls::with_certificates(NodeCertificates {
        own: own.files(),
        authorities: authority,
        callers: Some(check),
        server_name: None,
        verifies: true,
    });
    let strangers = [
        ("no encryption", Caller::Plain),
        ("a key", Caller::Key(new_key())),
        ("no certificate", Caller::with_certificate(None)),
        ("a foreign authority", Caller::with_certificate(Some(&foreign.server("node")))),
        ("another name", Caller::with_certificate(Some(&pki.server("client")))),
    ];
    let member = Caller::with_certificate(Some(&own));
    assert_closed_to(&strangers, &member, Arc::new(tls.expect("valid files")));
}
