//! Alarms from their cause to their end. Most are tested with their features, and the end of those
//! that last a day in `src/replica/sim/scripts/alarms.rs`.

use crate::support::group::{Group, LIMIT, status};
use crate::support::pki::{EC, Pki};
use crate::support::{needs, poll};

#[test]
fn a_replica_that_lacks_entries_is_stalled_until_it_is_back() {
    let mut group = Group::start("alarms-stalled", 1, &[]);
    group.add(&["-raft-non-voter"]);
    group.kill(1);
    group.node(0).execute(r#"["CREATE TABLE t(x)"]"#);
    poll("a minute", 2 * LIMIT, || group.node(0).has_alarm("peer_stalled").filter(|is_on| *is_on));
    group.restart(1);
    group.node(0).wait_cleared("peer_stalled");
}

#[test]
fn a_queued_write_that_cannot_commit_is_reported() {
    let group = Group::start("alarms-queue", 1, &["-fk", "-write-queue-tx"]);
    let node = group.node(0);
    node.execute(
        r#"["CREATE TABLE t(id PRIMARY KEY, up REFERENCES t DEFERRABLE INITIALLY DEFERRED)"]"#,
    );
    node.client()
        .post("/db/execute?queue", r#"["INSERT INTO t VALUES(1, 2)"]"#)
        .expect("an answer");
    node.wait_raised("queue_dropped");
}

#[test]
fn a_failed_request_takes_no_other_of_its_queued_transaction_with_it() {
    let flags = ["-fk", "-write-queue-tx", "-write-queue-batch-size=4", "-write-queue-timeout=1h"];
    let group = Group::start("queue-others", 1, &flags);
    let node = group.node(0);
    node.execute(
        r#"["CREATE TABLE t(id UNIQUE, up REFERENCES t(id) DEFERRABLE INITIALLY DEFERRED)"]"#,
    );
    let good = r#"["INSERT INTO t DEFAULT VALUES", "", "SELECT 1; SELECT 2", "-- nothing"]"#;
    for bad in ["INSERT INTO t(id) VALUES(1)", "SELEC", "BEGIN", "INSERT INTO t VALUES(2, 3)"] {
        let bad = format!(r#"["INSERT INTO t(id) VALUES(1)", "{bad}"]"#);
        for (wait, body) in [("", good), ("", &bad), ("", &bad), ("&wait", good)] {
            node.client().post(&format!("/db/execute?queue{wait}"), body).expect("an answer");
        }
        assert_eq!(node.number("SELECT count(*) + 10 * count(id) FROM t"), 2, "{bad}");
        node.execute(r#"["DELETE FROM t"]"#);
    }
}

#[test]
fn an_expired_ca_of_the_nodes_is_reported_until_it_is_renewed() {
    needs!("openssl");
    let pki = Pki::new();
    let (own, ca) = (pki.server("node"), pki.path("ca.pem"));
    let flags = ["-node-cert", &own.certificate, "-node-key", &own.key, "-node-ca-cert", &ca];
    let group = Group::start("alarms-ca", 1, &flags);
    let (node, valid) = (group.node(0), pki.read("ca.pem"));
    assert_eq!(node.has_alarm("certificate_expired"), Some(false));
    pki.openssl("x509 -in ca.pem -signkey ca.key -days -1 -out expired.pem");
    pki.self_signed("other", EC, "");
    std::fs::write(&ca, [pki.read("other.pem"), pki.read("expired.pem")].concat())
        .expect("writable");
    node.wait_raised("certificate_expired");
    assert!(status(node, "alarms").to_string().contains("ca.pem has expired"));
    let metrics = node.client().get("/metrics").expect("an answer").text();
    assert!(metrics.contains("ferrolite_certificate_remaining_seconds{port=\"node\"} -"));
    std::fs::write(&ca, [pki.read("expired.pem"), valid].concat()).expect("writable");
    node.wait_cleared("certificate_expired");
}

#[test]
fn a_missing_ca_of_the_collector_is_reported_until_it_is_there() {
    needs!("openssl");
    let (pki, mut group) = (Pki::new(), Group::start("alarms-otlp", 1, &[]));
    let collector = format!("-otlp-endpoint=127.0.0.1:{}", crate::support::node::free_port());
    group.stop(0);
    group.replan(0, &[&collector, "-otlp-ca-cert", &pki.path("later.pem")]);
    group.restart(0);
    group.node(0).wait_raised("otlp_start");
    pki.own_authority("later");
    group.node(0).wait_cleared("otlp_start");
}
