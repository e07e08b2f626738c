//! Which certificates work, and what a node says about those that do not.

use super::tool::{LIMIT, Server, client, curl, get, run};
use crate::support::pki::{EC, Pair, Pki, RSA};
use crate::support::{needs, poll};
use ferrolite_transport::client::{Client, ClientSettings, Proxies, TlsSettings};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

/// A client that accepts any certificate.
fn trusting() -> Client {
    let tls = TlsSettings { accepts_any: true, ..TlsSettings::default() };
    let settings = ClientSettings { tls, proxies: Proxies::none(), ..ClientSettings::default() };
    Client::new(settings).expect("valid settings")
}

#[test]
fn every_usual_kind_of_certificate_works() {
    needs!("openssl", "curl");
    let pki = Pki::new();
    let plain = pki.self_signed("plain", RSA, "");
    let no_authority = pki.self_signed("leaf", EC, "-addext basicConstraints=critical,CA:FALSE");
    // The two older forms of key files, as `openssl genrsa` and `openssl ecparam` made them.
    pki.openssl("rsa -in plain.key -traditional -out pkcs1.key");
    let pkcs1 = Pair { key: pki.path("pkcs1.key"), ..plain.clone() };
    pki.openssl("ec -in leaf.key -out sec1.key");
    let sec1 = Pair { key: pki.path("sec1.key"), ..no_authority.clone() };
    let is_authority = "basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign";
    pki.issue("between", "ca", EC, 30, is_authority);
    let mut chained = pki.issue("chained", "between", RSA, 30, "subjectAltName=DNS:localhost");
    let chain = [pki.read("chained.pem"), pki.read("between.pem")].concat();
    std::fs::write(pki.path("chain.pem"), chain).expect("writable");
    chained.certificate = pki.path("chain.pem");
    for (pair, trusted) in [
        (&plain, "plain.pem"),
        (&pkcs1, "plain.pem"),
        (&no_authority, "leaf.pem"),
        (&sec1, "leaf.pem"),
        (&chained, "ca.pem"),
    ] {
        let server = Server::start(&pair.flags(), &trusting());
        let (code, text) = curl(&["--cacert", &pki.path(trusted), &server.url("/readyz")]);
        assert_eq!(code, 0, "{pair:?}: {text}");
        let line = format!(
            "[http] secure HTTPS server enabled with cert {}, key {}, mutual TLS disabled",
            pair.certificate, pair.key
        );
        server.node.wait_for_log(line.split_once("] ").expect("a component").1);
        let port = server.node.port();
        server.node.wait_for_log(&format!("node HTTP API available at https://127.0.0.1:{port}"));
    }
}

#[test]
fn unusable_files_stop_the_start_and_are_named() {
    needs!("openssl");
    let pki = Pki::new();
    pki.server("good");
    let other = pki.server("other");
    pki.openssl("ec -in good.key -aes256 -passout pass:secret -out locked.key");
    std::fs::write(pki.path("empty.pem"), "").expect("writable");
    let with = |certificate: &str, key: &str| Pair {
        certificate: pki.path(certificate),
        key: pki.path(key),
    };
    for (pair, expected) in [
        (
            with("good.pem", "locked.key"),
            "locked.key: the private key is encrypted with a passphrase",
        ),
        (
            with("good.pem", "other.key"),
            "other.key: this private key does not belong to the certificate in",
        ),
        (with("none.pem", "good.key"), "none.pem: No such file or directory"),
        (with("empty.pem", "good.key"), "empty.pem: no certificate in PEM format"),
        (with("good.key", "good.pem"), "good.key: no certificate in PEM format"),
        (with("good.pem", "good.pem"), "good.pem: no private key in PEM format"),
    ] {
        let mut server = Server::spawn(&pair.flags());
        let exit = server.node.wait_exit();
        assert_eq!(exit.code, Some(1), "{pair:?}");
        let start = "failed to start HTTP server: ";
        assert!(exit.log.contains(start) && exit.log.contains(expected), "{}", exit.log);
        assert!(
            !exit.log.contains("listening") && !exit.log.contains("mux serving"),
            "{}",
            exit.log
        );
    }
    let missing = pki.path("none.pem");
    let flags = [&other.flags()[..], &["-http-ca-cert", &missing]].concat();
    let exit = Server::spawn(&flags).node.wait_exit();
    assert!(exit.log.contains("none.pem: No such file"), "{}", exit.log);
}

#[test]
fn an_old_certificate_is_served_with_an_alarm() {
    needs!("openssl", "curl");
    let pki = Pki::new();
    let names = "subjectAltName=DNS:localhost";
    let soon = pki.issue("soon", "ca", EC, 13, names);
    let expired = pki.issue("expired", "ca", EC, -1, names);
    let misnamed = pki.issue("misnamed", "ca", EC, 30, "subjectAltName=DNS:elsewhere");
    for (pair, code, days, line) in [
        (&soon, 0, 12, "days: replace the file"),
        (&expired, 60, -2, "expired.pem has expired, clients refuse it: replace the file"),
        (&misnamed, 60, 29, "mutual TLS disabled"),
    ] {
        let server = Server::start(&pair.flags(), &trusting());
        let answer = curl(&["--cacert", &pki.path("ca.pem"), &server.url("/readyz")]);
        assert_eq!(answer.0, code, "{answer:?}");
        server.node.wait_for_log(line);
        let alarms = get(&trusting(), &server.url("/status?key=alarms"));
        assert_eq!(alarms.contains("certificate_expired"), days < 0, "{alarms}");
        let status = get(&trusting(), &server.url("/status?key=http.tls"));
        let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
        let left = status["cert_days_left"].as_i64().expect("a number");
        assert!(left == days || left == days + 1, "{status}");
        assert_eq!(status["enabled"], "true");
        assert_eq!(status["cert_file"], pair.certificate);
    }
}

/// The fatal alert that answers a ClientHello with this minor version and one cipher suite (RFC
/// 5246, 7.4.1.2). The host's `openssl` may be unable to offer what is obsolete.
fn alert(address: &str, minor: u8, suite: [u8; 2]) -> u8 {
    let (record, handshake) = ([22, 3, 1, 0, 55], [1, 0, 0, 51, 3, minor]);
    let signs_with_rsa_sha256 = [0, 8, 0, 13, 0, 4, 0, 2, 4, 1];
    let hello =
        [&record[..], &handshake, &[7; 32], &[0, 0, 2], &suite, &[1, 0], &signs_with_rsa_sha256];
    let mut stream = TcpStream::connect(address).expect("the node listens");
    stream.set_read_timeout(Some(LIMIT)).expect("the socket is open");
    stream.write_all(&hello.concat()).expect("the node reads");
    let mut answer = [0; 7];
    stream.read_exact(&mut answer).expect("the node answers");
    let [21, 3, _, 0, 2, 2, description] = answer else { panic!("no fatal alert: {answer:?}") };
    description
}

#[test]
fn versions_protocols_and_resumption_are_those_of_today() {
    needs!("openssl");
    let pki = Pki::new();
    let server = Server::start(&pki.server("server").flags(), &client(&pki, None));
    let address = format!("localhost:{}", server.node.port());
    let (ca, session) = (pki.path("ca.pem"), pki.path("session"));
    let call = |more: &[&str]| {
        let words = ["s_client", "-connect", &address, "-CAfile", &ca, "-servername", "localhost"];
        run("openssl", &[&words, more].concat())
    };
    for version in ["-tls1_2", "-tls1_3"] {
        let (code, text) = call(&[version, "-alpn", "h2,http/1.1"]);
        assert!(code == 0 && text.contains("ALPN protocol: http/1.1"), "{text}");
        assert!(text.contains("Verify return code: 0 (ok)"), "{text}");
    }
    let (tls_1_1, ecdhe_ecdsa_aes128_sha, protocol_version) = (2, [0xc0, 0x09], 70);
    assert_eq!(alert(&address, tls_1_1, ecdhe_ecdsa_aes128_sha), protocol_version);
    let (tls_1_2, dhe_rsa_aes128_gcm_sha256, handshake_failure) = (3, [0x00, 0x9e], 40);
    assert_eq!(alert(&address, tls_1_2, dhe_rsa_aes128_gcm_sha256), handshake_failure);
    // With TLS 1.2, -reconnect uses the session again five times.
    let (_, text) = call(&["-tls1_2", "-reconnect"]);
    assert_eq!(text.matches("\nReused, TLSv1.2").count(), 5, "{text}");
    // With TLS 1.3, the ticket comes after the handshake, so that there must be some traffic.
    let request = pki.path("request");
    let text = "GET /readyz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
    std::fs::write(&request, text).expect("writable");
    let talk = |more: &str| {
        let line = format!(
            "openssl s_client -connect {address} -CAfile {ca} -tls1_3 -ign_eof {more} < {request} 2>&1"
        );
        run("sh", &["-c", &line]).1
    };
    let text = talk(&format!("-sess_out {session}"));
    assert!(text.contains("HTTP/1.1 200 OK") && text.contains("\nNew, TLSv1.3"), "{text}");
    let text = talk(&format!("-sess_in {session}"));
    assert!(text.contains("HTTP/1.1 200 OK") && text.contains("\nReused, TLSv1.3"), "{text}");
}

#[test]
fn changed_files_are_used_without_a_failed_request() {
    needs!("openssl");
    let pki = Pki::new();
    let used = pki.server("used");
    let next = pki.server("next");
    let server = Server::start(&used.flags(), &client(&pki, None));
    let serial = || {
        let line = format!(
            "openssl s_client -connect localhost:{} </dev/null 2>/dev/null | openssl x509 -noout -serial",
            server.node.port()
        );
        run("sh", &["-c", &line]).1
    };
    let before = serial();
    let (stop, count) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let load = scope.spawn(|| {
            while !stop.load(Relaxed) {
                // Each client makes a handshake, and then uses the connection again.
                let client = client(&pki, None);
                for _ in 0..3 {
                    get(&client, &server.url("/readyz"));
                    count.fetch_add(1, Relaxed);
                }
            }
        });
        // Half of a change is an error, and the old pair stays in use.
        std::fs::copy(&next.certificate, &used.certificate).expect("writable");
        server.node.signal(libc::SIGHUP);
        let problem = poll("an alarm in /status", LIMIT, || {
            let text = get(&client(&pki, None), &server.url("/status?key=reload"));
            text.contains("does not belong to the certificate").then_some(text)
        });
        assert!(problem.contains("used.key"), "{problem}");
        server.node.wait_for_log("does not belong to the certificate");
        assert_eq!(serial(), before);
        // The other half is found without a signal.
        std::fs::copy(&next.key, &used.key).expect("writable");
        poll("the new certificate", LIMIT, || (serial() != before).then_some(()));
        poll("no alarm any more", LIMIT, || {
            let text = get(&client(&pki, None), &server.url("/status?key=reload"));
            (!text.contains("does not belong")).then_some(())
        });
        let goal = count.load(Relaxed) + 10;
        poll("more requests", LIMIT, || {
            (count.load(Relaxed) > goal || load.is_finished()).then_some(())
        });
        stop.store(true, Relaxed);
        load.join().expect("no request failed")
    });
    server.node.wait_for_log("reloading certificate at");
}

#[test]
fn an_expired_ca_of_clients_raises_the_alarm_until_it_is_renewed() {
    needs!("openssl");
    let pki = Pki::new();
    let (own, file) = (pki.server("own"), pki.path("clients.pem"));
    pki.openssl("x509 -in ca.pem -signkey ca.key -days -1 -out expired.pem");
    std::fs::write(&file, pki.read("ca.pem")).expect("writable");
    let flags = [&own.flags()[..], &["-http-ca-cert", &file, "-http-verify-client"]].concat();
    // Its connection is from before the expiry.
    let client = client(&pki, Some(&pki.client("monitor")));
    let server = Server::start(&flags, &client);
    for (ca, is_on) in [("ca.pem", false), ("expired.pem", true), ("ca.pem", false)] {
        std::fs::write(&file, pki.read(ca)).expect("writable");
        poll(ca, LIMIT, || {
            let alarms = get(&client, &server.url("/status?key=alarms"));
            (alarms.contains("clients.pem has expired") == is_on).then_some(())
        });
    }
}
