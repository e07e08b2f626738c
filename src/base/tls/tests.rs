//! Handshakes and data between two ends in one process.

use super::testing::{Pki, pair};
use super::*;
use rustix::event::{PollFd, PollFlags, poll};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Runs both handshakes. Returns the sessions, or the error of each end.
pub(super) fn shake(
    mut caller: Session,
    mut called: Session,
) -> Result<(Session, Session), [String; 2]> {
    for _ in 0..10_000 {
        let (one, two) = (caller.handshake(), called.handshake());
        let failed = |result: &io::Result<()>| {
            result.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::WouldBlock)
        };
        if one.is_ok() && two.is_ok() {
            return Ok((caller, called));
        }
        if failed(&one) || failed(&two) {
            // The other end hears the reason.
            let one = if failed(&one) { one } else { caller.handshake() };
            let two = if failed(&two) { two } else { called.handshake() };
            let text =
                |result: io::Result<()>| result.err().map_or(String::new(), |e| e.to_string());
            return Err([text(one), text(two)]);
        }
        std::thread::yield_now();
    }
    panic!("the handshake does not end");
}

fn key_file(dir: &std::path::Path, name: &str, keys: &[&ClusterKey]) -> PathBuf {
    let path = dir.join(name);
    let lines: Vec<String> = keys.iter().map(|key| key.to_line()).collect();
    std::fs::write(&path, lines.join("\n")).expect("writable");
    path
}

fn call(from: &NodeTls, to: &NodeTls, attempt: usize) -> Result<(Session, Session), [String; 2]> {
    let (one, two) = pair();
    shake(from.connect(one, "localhost", attempt).expect("memory"), to.accept(two).expect("memory"))
}

#[test]
fn only_nodes_with_the_same_key_understand_each_other() {
    let pki = Pki::create();
    let (old, new) =
        (ClusterKey::generate().expect("random"), ClusterKey::generate().expect("random"));
    let node = |name, keys: &[&ClusterKey]| {
        NodeTls::with_key_file(key_file(pki.dir(), name, keys)).expect("valid")
    };
    let (with_old, with_new) = (node("old", &[&old]), node("new", &[&new]));
    let with_both = node("both", &[&new, &old]);
    assert!(call(&with_old, &with_old, 0).is_ok());
    assert!(call(&with_old, &with_new, 0).is_err());
    // While the key is being changed, a node that knows both reaches all, and is reached by all.
    assert!(call(&with_old, &with_both, 0).is_ok() && call(&with_new, &with_both, 0).is_ok());
    assert_eq!(with_both.attempts(), 2);
    assert!(call(&with_both, &with_new, 0).is_ok());
    assert!(call(&with_both, &with_old, 0).is_err());
    assert!(call(&with_both, &with_old, 1).is_ok());
    // A node with a certificate is no member of a cluster with a key, and the other way round.
    let with_certificate = NodeTls::with_certificates(NodeCertificates {
        own: pki.issue("localhost"),
        authorities: Some(pki.authority()),
        callers: None,
        server_name: None,
        verifies: false,
    })
    .expect("valid");
    assert!(call(&with_certificate, &with_old, 0).is_err());
    assert!(call(&with_old, &with_certificate, 0).is_err());
}

#[test]
fn nodes_check_certificates_as_configured() {
    let pki = Pki::create();
    let other = Pki::create();
    let good = NodeCertificates {
        own: pki.issue("localhost"),
        authorities: Some(pki.authority()),
        callers: Some(ClientCheck {
            authorities: pki.authority(),
            common_name: Some("localhost".to_owned()),
        }),
        server_name: None,
        verifies: true,
    };
    let node = |settings: &NodeCertificates| {
        NodeTls::with_certificates(settings.clone()).expect("valid files")
    };
    let called = node(&good);
    let (mut one, mut two) = call(&node(&good), &called, 0).expect("both are right");
    assert_eq!(one.write(b"hello").expect("open"), 5);
    let mut buffer = [0; 16];
    let got = loop {
        match two.read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            got => break got.expect("open"),
        }
    };
    assert_eq!(&buffer[..got], b"hello");

    let foreign = NodeCertificates { own: other.issue("localhost"), ..good.clone() };
    let misnamed = NodeCertificates { own: pki.issue("elsewhere"), ..good.clone() };
    for (wrong, why) in [(&foreign, "signature failure"), (&misnamed, "certificate")] {
        // In TLS 1.3 the caller hears of it only after its own handshake.
        let refused = call(&node(wrong), &called, 0);
        let heard = match refused {
            Err(texts) => texts.join(" "),
            Ok(_) => panic!("accepted"),
        };
        assert!(heard.contains(why), "{heard}");
    }
    // The caller checks too, unless it is configured not to.
    let open = NodeCertificates { callers: None, ..good.clone() };
    let at_misnamed = node(&NodeCertificates { callers: None, ..misnamed.clone() });
    assert!(call(&node(&open), &at_misnamed, 0).is_err());
    let by_name = NodeCertificates { server_name: Some("elsewhere".to_owned()), ..good.clone() };
    assert!(call(&node(&by_name), &at_misnamed, 0).is_ok());
    let trusting = NodeCertificates { verifies: false, ..open };
    assert!(call(&node(&trusting), &at_misnamed, 0).is_ok());
}

/// The advice in the log of the caller, and in that of the called node.
fn advice(mut ends: [Session; 2], nodes: [&NodeTls; 2]) -> [String; 2] {
    let (mut texts, end) = ([None, None], Instant::now() + Duration::from_secs(60));
    while texts.contains(&None) {
        assert!(Instant::now() < end, "the handshake does not fail: {texts:?}");
        for at in 0..2 {
            if texts[at].is_none()
                && let Err(error) = ends[at].read(&mut [0])
                && error.kind() != io::ErrorKind::WouldBlock
            {
                texts[at] = Some(nodes[at].explain(at == 0, error).to_string());
            }
        }
        std::thread::yield_now();
    }
    texts.map(Option::unwrap_or_default)
}

#[test]
fn the_codes_of_openssl_lead_to_the_right_advice() {
    let pki = Pki::create();
    let node = |name| {
        let (own, authorities) = (pki.issue(name), Some(pki.authority()));
        let callers = Some(ClientCheck { authorities: pki.authority(), common_name: None });
        let settings =
            NodeCertificates { own, authorities, callers, server_name: None, verifies: true };
        NodeTls::with_certificates(settings).expect("valid files")
    };
    let between = |from: &NodeTls, host, to: &NodeTls| {
        let (one, two) = pair();
        let ends = [from.connect(one, host, 0), to.accept(two)];
        advice(ends.map(|end| end.expect("memory")), [from, to])
    };
    let (good, misnamed) = (node("localhost"), node("elsewhere"));
    for host in ["localhost", "192.0.2.1"] {
        let [caller, called] = between(&good, host, &misnamed);
        assert!(caller.contains("-node-verify-server-name"), "{caller}");
        assert!(called.starts_with("it does not accept the certificate of this node"), "{called}");
    }
    let key = ClusterKey::generate().expect("random");
    let keyed = NodeTls::with_key_file(key_file(pki.dir(), "key", &[&key])).expect("valid");
    let [caller, _] = between(&good, "localhost", &keyed);
    assert!(caller.starts_with("it wants a cluster key"), "{caller}");
    let anonymous = Connector::new(&ClientSettings { accepts_any: true, ..Default::default() });
    let (one, two) = pair();
    let ends = [anonymous.expect("valid").connect(one, "localhost"), good.accept(two)];
    let [_, called] = advice(ends.map(|end| end.expect("memory")), [&good, &good]);
    assert!(called.starts_with("it presents no certificate"), "{called}");
}

#[test]
fn what_is_written_was_taken_by_the_kernel() {
    let pki = Pki::create();
    let key = ClusterKey::generate().expect("random");
    let node = NodeTls::with_key_file(key_file(pki.dir(), "key", &[&key])).expect("valid");
    let (mut one, mut two) = call(&node, &node, 0).expect("the same key");
    let sent: Vec<u8> = (0..8 << 20).map(|at: usize| (at / 251) as u8).collect();
    let (mut written, mut arrived, mut buffer) = (0, Vec::new(), vec![0; 100_000]);
    let mut stops = 0;
    while arrived.len() < sent.len() {
        // Write until the kernel takes nothing more, in pieces of changing length.
        loop {
            let piece = &sent[written..sent.len().min(written + 40_000 + written % 7_919)];
            match one.write(piece) {
                Ok(0) => break,
                Ok(count) => written += count,
                Err(error) => {
                    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
                    stops += 1;
                    break;
                }
            }
        }
        // Everything that counts as written arrives without a further write.
        while arrived.len() < written {
            match two.read(&mut buffer) {
                Ok(got) => arrived.extend_from_slice(&buffer[..got]),
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
            }
        }
    }
    assert!(arrived == sent, "the bytes are the same");
    assert!(stops > 0, "the socket was full at least once");
}

/// Two open connections, each with its two ends.
fn two_calls(pki: &Pki) -> [(Session, Session); 2] {
    let key = ClusterKey::generate().expect("random");
    let node = NodeTls::with_key_file(key_file(pki.dir(), "key", &[&key])).expect("valid");
    [(); 2].map(|()| call(&node, &node, 0).expect("the same key"))
}

/// Waits until so many bytes have arrived, and nobody has read them.
fn wait_for_bytes(session: &Session, bytes: usize) {
    let end = Instant::now() + Duration::from_secs(20);
    while rustix::io::ioctl_fionread(session.socket()).expect("open") < bytes as u64 {
        assert!(Instant::now() < end, "the bytes do not arrive");
        std::thread::yield_now();
    }
}

#[test]
fn one_read_gets_all_that_has_arrived() {
    /// What TLS 1.3 adds to each record: a header, the kind and a sum.
    const OVERHEAD_BYTES: usize = 5 + 1 + 16;
    let [(mut one, mut two), _] = two_calls(&Pki::create());
    let sent: Vec<u8> = (0..100_000_usize).map(|at| (at / 251) as u8).collect();
    // Many small records, more than one system call gets.
    for piece in sent.chunks(1_000) {
        assert_eq!(one.write(piece).expect("open"), piece.len());
    }
    wait_for_bytes(&two, 100 * (1_000 + OVERHEAD_BYTES));
    let mut buffer = vec![0; 200_000];
    assert_eq!(two.read(&mut buffer).expect("open"), sent.len());
    assert!(buffer.starts_with(&sent) && !two.is_ended());
    let nothing = two.read(&mut buffer).expect_err("all is read");
    assert_eq!(nothing.kind(), io::ErrorKind::WouldBlock);
    // The end may come together with data. No event tells of it later.
    assert_eq!(one.write(b"last").expect("open"), 4);
    one.close_write();
    wait_for_bytes(&two, 4 + 2 + 2 * OVERHEAD_BYTES);
    assert_eq!(two.read(&mut buffer).expect("open"), 4);
    assert!(two.is_ended());
    assert_eq!(two.read(&mut buffer).expect("ended"), 0);
}

#[test]
fn one_read_finds_the_end_behind_half_a_record() {
    let [(one, mut two), _] = two_calls(&Pki::create());
    io::Write::write_all(&mut one.socket(), &[23, 3, 3, 0, 100, 1, 2, 3]).expect("open");
    one.socket().shutdown(std::net::Shutdown::Write).expect("open");
    let ended = PollFlags::RDHUP;
    assert_eq!(poll(&mut [PollFd::new(two.socket(), ended)], None).expect("open"), 1);
    // No further event would tell of the end.
    let got = two.read(&mut [0; 100]);
    assert!(!got.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock));
}

#[test]
fn sessions_of_one_thread_do_not_mix_their_input() {
    let mut calls = two_calls(&Pki::create());
    let sent = [vec![1_u8; 50_000], vec![2_u8; 50_000]];
    for ((one, _), bytes) in calls.iter_mut().zip(&sent) {
        for piece in bytes.chunks(700) {
            assert_eq!(one.write(piece).expect("open"), piece.len());
        }
    }
    // A small buffer, so that each call leaves encrypted bytes for the next one.
    let mut arrived = [Vec::new(), Vec::new()];
    while arrived.iter().any(|bytes| bytes.len() < 50_000) {
        for ((_, two), bytes) in calls.iter_mut().zip(&mut arrived) {
            let mut buffer = [0; 333];
            match two.read(&mut buffer) {
                Ok(got) => bytes.extend_from_slice(&buffer[..got]),
                Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
            }
        }
    }
    assert!(arrived == sent);
}

#[test]
fn a_new_certificate_is_used_and_a_bad_one_is_not() {
    let pki = Pki::create();
    let files = pki.issue("localhost");
    let server = HttpsServer::new(files.clone(), None).expect("valid");
    assert!(server.days_left() > 300);
    std::fs::write(&files.certificate, "no certificate").expect("writable");
    let error = server.reload().expect_err("refused");
    assert!(error.contains("no certificate in PEM format"), "{error}");
    let settings = ClientSettings {
        authorities_pem: Some(std::fs::read(pki.authority()).expect("readable")),
        ..ClientSettings::default()
    };
    let client = Connector::new(&settings).expect("valid");
    let (one, two) = pair();
    let shaken = shake(
        client.connect(one, "localhost").expect("memory"),
        server.accept(two).expect("memory"),
    );
    assert!(shaken.is_ok(), "the old certificate is still in use");
    let other = pki.issue("localhost");
    std::fs::copy(&other.certificate, &files.certificate).expect("writable");
    let error = server.reload().expect_err("half of a change");
    assert!(error.contains("does not belong to the certificate"), "{error}");
    std::fs::copy(&other.key, &files.key).expect("writable");
    server.reload().expect("both files are new");
}

#[test]
fn a_certificate_that_an_editor_of_windows_has_saved_is_read() {
    let pki = Pki::create();
    let files = pki.issue("localhost");
    let end = Certificate::load(&files).expect("valid").end;
    for path in [&files.certificate, &files.key] {
        let text = std::fs::read_to_string(path).expect("readable");
        std::fs::write(path, format!("\u{feff}{text}")).expect("writable");
    }
    // Without the first certificate, the key would not belong to the chain.
    let found = Certificate::load(&files).map_err(String::from).map(|found| found.end);
    assert_eq!(found, Ok(end));
}

#[test]
fn garbage_on_an_encrypted_port_is_an_error() {
    let pki = Pki::create();
    let server = HttpsServer::new(pki.issue("localhost"), None).expect("valid");
    for garbage in [&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], &[0; 100], &[22, 3, 1, 255, 255, 1]]
    {
        let (mut one, two) = pair();
        let mut session = server.accept(two).expect("memory");
        io::Write::write_all(&mut one, garbage).expect("open");
        drop(one);
        let error = loop {
            match session.handshake() {
                Ok(()) => panic!("accepted"),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => break error,
            }
        };
        assert!(!error.to_string().is_empty());
    }
}
