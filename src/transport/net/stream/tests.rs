//! Tests of encrypted connections on loopback. `tests/network/hazards/mod.rs` has those of whole
//! nodes.

use super::*;
use ferrolite_base::tls::testing::Pki;
use ferrolite_base::tls::{ClientCheck, ClusterKey, NodeCertificates};
use std::net::TcpListener;

const SOON: Duration = Duration::from_secs(20);

fn with_key() -> Arc<NodeTls> {
    let pki = Pki::create();
    let key = ClusterKey::generate().expect("the system has random numbers");
    std::fs::write(pki.dir().join("key"), key.to_line()).expect("writable");
    Arc::new(NodeTls::with_key_file(pki.dir().join("key")).expect("valid"))
}

/// A connection with its two ends, and whether the called end lets the caller in.
fn connect(
    caller: Arc<NodeTls>,
    called: Arc<NodeTls>,
) -> (Arc<Stream>, Arc<Stream>, Result<(), Unsecured>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let deadline = Instant::now() + SOON;
    let responses = std::thread::spawn(move || {
        let (socket, _) = listener.accept().expect("it is called");
        let stream = accept(&Arc::new(Streams::new(Some(called))), socket).expect("open");
        let verdict = stream.admit(deadline);
        (stream, verdict)
    });
    let streams = Arc::new(Streams::new(Some(caller)));
    let stream = dial(&streams, &address, deadline, &|| false).expect("it is answered");
    let (called, verdict) = responses.join().expect("no panic");
    (stream, called, verdict)
}

fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let deadline = Instant::now() + SOON;
    while !is_so() {
        assert!(Instant::now() < deadline, "{what}: not in {SOON:?}");
        std::thread::yield_now();
    }
}

fn has_input(stream: &Stream) -> bool {
    rustix::io::ioctl_fionread(stream.socket()).is_ok_and(|bytes| bytes > 0)
}

#[test]
fn unread_data_leaves_a_connection_open() {
    let tls = with_key();
    let (one, two, verdict) = connect(Arc::clone(&tls), tls);
    verdict.expect("the same key");
    assert!(one.is_open() && two.is_open());
    two.write_all(&[b"hello"], SOON).expect("open");
    until("the data", || has_input(&one));
    assert!(one.is_open());
    two.shutdown();
    until("the end behind the data", || !one.is_open());
}

/// In TLS 1.3 the caller has finished its handshake before the other end judges its certificate. It
/// must not take such a connection for a good one: a call on it would be lost.
#[test]
fn a_connection_with_an_alert_is_not_open() {
    let (ours, theirs) = (Pki::create(), Pki::create());
    let node = |pki: &Pki| {
        let settings = NodeCertificates {
            own: pki.issue("localhost"),
            authorities: Some(ours.authority()),
            callers: Some(ClientCheck { authorities: ours.authority(), common_name: None }),
            server_name: Some("localhost".to_owned()),
            verifies: true,
        };
        Arc::new(NodeTls::with_certificates(settings).expect("valid files"))
    };
    let (stranger, _called, verdict) = connect(node(&theirs), node(&ours));
    assert!(matches!(verdict, Err(Unsecured::Failed(_))), "{verdict:?}");
    until("the alert", || has_input(&stranger));
    assert!(!stranger.is_open());
    let error = (&*stranger).read(&mut [0; 100]).expect_err("refused");
    assert!(error.to_string().contains("does not accept the certificate"), "{error}");
}

/// A number of 0 means that some bytes are on their way, although none counts as written.
#[test]
fn bytes_arrive_once_after_a_write_of_which_none_was_taken() {
    let tls = with_key();
    let (one, two, verdict) = connect(Arc::clone(&tls), tls);
    verdict.expect("the same key");
    let sent: Vec<u8> = (0..16 << 20).map(|at: usize| (at / 251) as u8).collect();
    let (mut written, mut nothing_taken) = (0, 0);
    let (mut arrived, mut buffer) = (Vec::new(), vec![0; 1 << 20]);
    while arrived.len() < sent.len() {
        // One record at a time, until the kernel takes no more.
        while written < sent.len() {
            match one.write_some(&sent[written..sent.len().min(written + 10_000)]) {
                Ok(0) => {
                    nothing_taken += 1;
                    break;
                }
                Ok(count) => written += count,
                Err(error) => {
                    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
                    break;
                }
            }
        }
        assert_eq!(one.sent_bytes(), written as u64);
        while arrived.len() < written {
            let got = (&*two).read(&mut buffer).expect("what counts as written arrives");
            arrived.extend_from_slice(&buffer[..got]);
        }
    }
    assert!(arrived == sent, "every byte arrives once");
    assert!(nothing_taken > 0, "the kernel was full in the middle of a record");
}
