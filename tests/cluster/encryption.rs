//! Encrypted traffic between nodes: with a cluster key, and with certificates that the `openssl`
//! command makes, as operators do.

use crate::support::encryption::{assert_kept_out, assert_works, new_key, showing};
use crate::support::group::{FEW_JOINS, Group, LIMIT, execute_until_done, local_rows, status};
use crate::support::pki::{EC, Pair, Pki};
use crate::support::{Launch, TempDir, needs, poll};
use serde_json::json;
use std::os::unix::fs::MetadataExt;
use std::process::Command;

#[test]
fn a_file_that_gets_a_new_key_becomes_private() {
    let dir = TempDir::new("private-key");
    let mut shell = Command::new("sh");
    shell.args(["-c", "umask 022; $0 key > cluster.key", env!("CARGO_BIN_EXE_ferrolite")]);
    assert!(shell.current_dir(dir.path()).status().expect("it runs").success());
    let file = dir.path().join("cluster.key").metadata().expect("it is there");
    assert!(file.len() > 0 && file.mode() & 0o777 == 0o600, "{file:?}");
}

#[test]
fn one_key_file_is_enough_for_a_cluster() {
    let dir = TempDir::new("cluster-key");
    let path = |name: &str| dir.path().join(name).display().to_string();
    new_key(&dir.path().join("cluster.key"));
    new_key(&dir.path().join("other.key"));
    let own = format!("-cluster-key={}", path("cluster.key"));
    let group = Group::start("encrypted-by-key", 3, &[&own]);
    assert_works(&group);
    let protection = status(group.node(0), "mux.protection");
    assert_eq!(protection, json!({"by": "cluster key", "callers_checked": true}));
    group.node(0).wait_for_log("other users of this machine can read");
    let log = group.node(0).log();
    let key = std::fs::read_to_string(dir.path().join("cluster.key")).expect("readable");
    let secret = key.lines().last().expect("the key is the last line");
    assert!(!log.contains(secret) && !log.contains("not encrypted"), "{log}");

    assert_kept_out(&group, dir.path(), &[], "start this node with -cluster-key");
    let other = format!("-cluster-key={}", path("other.key"));
    assert_kept_out(&group, dir.path(), &[&other], "it has another cluster key");
}

#[test]
fn a_node_with_a_key_is_told_that_the_cluster_has_none() {
    let dir = TempDir::new("key-and-plain");
    new_key(&dir.path().join("key"));
    let group = Group::start("plain", 1, &[]);
    let key = format!("-cluster-key={}", dir.path().join("key").display());
    let join = format!("-join={}", group.raft_address(0));
    let flags = ["-node-id=stranger", FEW_JOINS[0], FEW_JOINS[1], &join, &key];
    let exit = Launch::new(&dir.path().join("stranger"), &flags).spawn().wait_exit();
    assert!(exit.log.contains("it does not encrypt the traffic between nodes"), "{}", exit.log);
    group.node(0).wait_for_log("127.0.0.1: connection closed: it encrypts the traffic");
}

#[test]
fn certificates_of_one_authority_let_nodes_in_and_others_do_not() {
    needs!("openssl");
    let (dir, pki, foreign) = (TempDir::new("mutual-tls"), Pki::new(), Pki::new());
    let flags = |pair: &Pair| {
        let mut flags = showing(pair).to_vec();
        flags.push(format!("-node-ca-cert={}", pki.path("ca.pem")));
        flags.push("-node-verify-client".to_owned());
        flags.push("-node-verify-common-name=node.example".to_owned());
        flags
    };
    let own = flags(&pki.server("node.example"));
    let own: Vec<&str> = own.iter().map(String::as_str).collect();
    let group = Group::start("mutual", 3, &own);
    assert_works(&group);
    let protection = status(group.node(0), "mux.protection");
    assert_eq!(protection["callers_checked"], json!(true), "{protection}");
    let days = protection["certificate_days_left"].as_i64();
    assert!(days.is_some_and(|days| (29..=30).contains(&days)), "{protection}");
    for (pair, advice) in [
        (pki.server("other.example"), "a certificate with another common name"),
        (foreign.server("node.example"), "it does not accept the certificate of this node"),
    ] {
        let flags = flags(&pair);
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        assert_kept_out(&group, dir.path(), &flags, advice);
    }
    assert_kept_out(&group, dir.path(), &[], "start this node with -cluster-key");
}

#[test]
fn a_node_with_a_certificate_is_told_that_the_cluster_has_a_key() {
    needs!("openssl");
    let (dir, pki) = (TempDir::new("certificate-and-key"), Pki::new());
    new_key(&dir.path().join("key"));
    let group =
        Group::start("keyed", 1, &[&format!("-cluster-key={}", dir.path().join("key").display())]);
    let [certificate, key] = showing(&pki.server("node"));
    let flags = [certificate.as_str(), &key, "-node-no-verify"];
    assert_kept_out(&group, dir.path(), &flags, "it wants a cluster key");
}

#[test]
fn one_certificate_that_signs_itself_serves_all_nodes_if_it_is_trusted() {
    needs!("openssl");
    let (dir, pki) = (TempDir::new("shared-certificate"), Pki::new());
    pki.openssl(&format!(
        "req -x509 {EC} -nodes -days 10 -subj /CN=db -addext subjectAltName=DNS:db.example \
         -keyout db.key -out db.pem"
    ));
    let pair = showing(&pki.pair("db"));
    let authority = format!("-node-ca-cert={}", pki.path("db.pem"));
    let own = [&pair[0], &pair[1], &authority, "-node-verify-server-name=db.example"];
    let group = Group::start("shared", 3, &own);
    assert_works(&group);
    group.node(0).wait_for_log("db.pem expires in ");
    let vars = group.node(0).client().get("/debug/vars").expect("the node answers").json();
    assert!(vars["mux"]["num_tls_cert_fetched"].as_u64() > Some(0), "{vars}");
    // Without the authority, with another name, or without a name, the node trusts nobody.
    let join = format!("-join={}", group.raft_address(0));
    for wrong in [
        vec!["-node-verify-server-name=db.example"],
        vec![&authority, "-node-verify-server-name=bad.example"],
        vec![&authority],
    ] {
        let mut flags = vec!["-node-id=s", FEW_JOINS[0], FEW_JOINS[1], &join, &pair[0], &pair[1]];
        flags.extend(&wrong);
        let exit = Launch::new(&dir.path().join("s"), &flags).spawn().wait_exit();
        assert_eq!(exit.code, Some(1), "{wrong:?}");
        assert!(exit.log.contains("its certificate is not accepted"), "{}", exit.log);
        // So it is with `-disco-mode dns`, which finds addresses.
        if !wrong.contains(&"-node-verify-server-name=db.example") {
            assert!(
                exit.log.contains("start this node with -node-verify-server-name"),
                "{}",
                exit.log
            );
        }
    }
    assert_eq!(status(group.node(0), "mux.protection.callers_checked"), json!(true));
    let mut group = group;
    group.add(&[&pair[0], &pair[1], "-node-no-verify"]);
    group.wait_voters(4);
}

/// Takes away what the replica `n2` has, and checks that it gets and may do nothing more.
fn assert_cut_off(group: &Group, take_away: impl FnOnce()) {
    let (leader, replica) = (group.node(0), group.node(1));
    execute_until_done(replica, "CREATE TABLE t (x)");
    execute_until_done(replica, "INSERT INTO t VALUES ('before')");
    group.assert_equal_copies(&["t"]);
    let before = local_rows(replica, "t");
    take_away();
    leader.wait_for_log("its cluster key or its CA was removed");
    leader.execute(r#"["INSERT INTO t VALUES ('after')"]"#);
    poll("a refused read", LIMIT, || {
        let reply = replica.client().get("/db/query?timeout=1s&q=SELECT+1").expect("an answer");
        (!reply.text().contains("values")).then_some(())
    });
    assert_eq!(local_rows(replica, "t"), before);
}

#[test]
fn a_replica_with_only_a_removed_key_is_cut_off() {
    let dir = TempDir::new("key-removed");
    let (own, old) = (dir.path().join("own"), dir.path().join("old"));
    new_key(&old);
    std::fs::copy(&old, &own).expect("writable");
    let mut group = Group::start("key-removed", 1, &[&format!("-cluster-key={}", own.display())]);
    group.add(&[&format!("-cluster-key={}", old.display()), "-raft-non-voter"]);
    assert_cut_off(&group, || new_key(&own));
}

#[test]
fn a_replica_with_a_certificate_of_a_removed_ca_is_cut_off() {
    needs!("openssl");
    let pki = Pki::new();
    pki.own_authority("other");
    let both = [pki.read("ca.pem"), pki.read("other.pem")].concat();
    let mut group = Group::plan("ca-removed");
    for (name, authority, role) in [("a", "ca", "false"), ("b", "other", "true")] {
        let pair = pki.issue(name, authority, EC, 30, "subjectAltName=IP:127.0.0.1");
        let ([certificate, key], trusted) = (showing(&pair), pki.path(&format!("{name}.trusted")));
        std::fs::write(&trusted, &both).expect("writable");
        let more = [format!("-node-ca-cert={trusted}"), format!("-raft-non-voter={role}")];
        group.add(&[&certificate, &key, &more[0], &more[1], "-node-verify-client"]);
    }
    let remove = || std::fs::write(pki.path("a.trusted"), pki.read("ca.pem")).expect("writable");
    assert_cut_off(&group, remove);
}

#[test]
fn files_are_checked_before_a_port_is_opened() {
    let dir = TempDir::new("bad-key-files");
    std::fs::write(dir.path().join("bad"), "secret text").expect("writable");
    let bad = dir.path().join("bad").display().to_string();
    for (flags, text) in [
        (vec!["-cluster-key=/no/such/file".to_owned()], "/no/such/file: No such file"),
        (vec![format!("-cluster-key={bad}")], "make one with: ferrolite key"),
        (
            vec![format!("-node-cert={bad}"), format!("-node-key={bad}")],
            "no certificate in PEM format",
        ),
    ] {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let exit = Launch::new(&dir.path().join("n"), &flags).spawn().wait_exit();
        assert_eq!(exit.code, Some(1), "{flags:?}");
        assert!(exit.log.contains(text), "{}", exit.log);
        assert!(
            !exit.log.contains("secret text") && !exit.log.contains("listening"),
            "{}",
            exit.log
        );
    }
}
