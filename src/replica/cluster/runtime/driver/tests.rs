//! Tests of the driver, on real threads and with the real clock.

use super::super::ask::RequestError;
use super::*;
use crate::cluster::disco::Fixed;
use crate::cluster::testing::{FakeNode, FakePeers, Nowhere, TempDir, settings};
use crate::cluster::{FormError, identity};
use crate::node::Origin;
use ferrolite_transport::net::call::{JoinRequest, NodeInfo};
use raft::{Incarnation, NodeId, Suffrage};
use std::path::Path;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);

fn node_among(ask: Arc<dyn Ask>, dir: &Path, id: &str, flags: &[&str]) -> Arc<Cluster> {
    let settings = settings(id, dir, flags);
    let source = Arc::new(Fixed(settings.flags.join.clone()));
    Cluster::new(settings, ask, source)
}

fn node(dir: &Path, id: &str, flags: &[&str]) -> Arc<Cluster> {
    node_among(Arc::new(Nowhere), dir, id, flags)
}

fn form(cluster: &Cluster, exists: bool) -> Result<Formation, FormError> {
    cluster.run(|cx| cluster.jobs.bootstrapper.form(cx, exists))
}

fn handle_call(cluster: &Cluster, call: Call) -> CallAnswer {
    wait(Instant::now() + LIMIT, |done| cluster.answer(call, done)).expect("an answer")
}

#[test]
fn a_leader_handles_calls_on_its_admin_threads() {
    let (dir, fake_peers) = (TempDir::new("driver-leader"), Arc::new(FakePeers::default()));
    fake_peers.open("127.0.0.1:2", NodeInfo { id: "b".to_owned(), ..NodeInfo::default() });
    let fake = FakeNode::leading(&[("a", "127.0.0.1:1", 1)]);
    let cluster = node_among(fake_peers, dir.path(), "a", &[]);
    cluster
        .attach(Arc::clone(&fake) as _, &Formation { origin: Origin::Existing, incarnation: None });
    let (id, address) = ("b".to_owned(), "127.0.0.1:2".to_owned());
    let request =
        JoinRequest { id, address, voter: true, incarnation: Incarnation(2), has_log: false };
    let lost = JoinRequest { address: "no such host:1".to_owned(), ..request.clone() };
    let refusal = RequestError::from(Ok(handle_call(&cluster, Call::Join(lost)))).to_string();
    assert!(refusal.starts_with("failed to resolve no such host: "), "{refusal}");
    assert_eq!(
        handle_call(&cluster, Call::Join(request)),
        CallAnswer::Joined { cluster: fake.cluster() }
    );
    assert_eq!(fake.suffrage("b"), Some(Suffrage::Learner));
    assert_eq!(
        handle_call(&cluster, Call::StepDown { target: None, wait: true }),
        CallAnswer::Done
    );
    assert_eq!(handle_call(&cluster, Call::Remove { id: "b".to_owned() }), CallAnswer::Done);
    assert_eq!(fake.suffrage("b"), None);
}

#[test]
fn failures_have_the_expected_texts() {
    let dir = TempDir::new("form-texts");
    let text = |flags: &[&str]| {
        let cluster = node(dir.path(), "n1", flags);
        form(&cluster, false).expect_err("no cluster").to_string()
    };
    assert_eq!(
        text(&["-raft-non-voter"]),
        "cannot create a new non-voting node without joining it to an existing cluster"
    );
    let join = ["-join=127.0.0.1:9", "-join-attempts=2", "-join-interval=1ms"];
    assert_eq!(text(&join), "failed to join cluster: failed to join cluster");
    assert_eq!(
        text(&["-join=127.0.0.1:9", "-bootstrap-expect=2", "-bootstrap-expect-timeout=50ms"]),
        "boot timeout"
    );
    let http = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let serving = http.local_addr().expect("bound").to_string();
    let thread = std::thread::spawn(move || {
        use std::io::{Read, Write};
        let (mut stream, _) = http.accept().expect("the probe comes");
        let _ = stream.read(&mut [0; 64]);
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
    });
    let message = text(&[&format!("-join={serving}")]);
    assert_eq!(
        message,
        format!("join address {serving} appears to be serving HTTP when it should be Raft")
    );
    thread.join().expect("no panic");

    for (flags, message) in [
        (
            &["-join=127.0.0.1:9", "-join-interval=1h"][..],
            "failed to join cluster: join operation canceled",
        ),
        (&["-join=127.0.0.1:9", "-bootstrap-expect=2"], "boot canceled"),
    ] {
        let cluster = node(dir.path(), "n1", flags);
        let cancel = cluster.canceller();
        let waiting = Arc::clone(&cluster);
        let forming =
            std::thread::spawn(move || form(&waiting, false).expect_err("cancelled").to_string());
        let until = Instant::now() + LIMIT;
        while !cluster.jobs.bootstrapper.is_bootstrapping() && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(1));
        }
        cancel.cancel();
        assert_eq!(forming.join().expect("no panic"), message);
    }
}

#[test]
fn single_nodes_and_members_start_without_other_nodes() {
    let dir = TempDir::new("form-alone");
    let cluster = node(dir.path(), "n1", &[]);
    let formation = form(&cluster, false).expect("alone");
    let Origin::Formed { cluster: founded, membership } = &formation.origin else {
        panic!("{formation:?}")
    };
    assert_eq!((membership.members().len(), formation.incarnation.is_some()), (1, true));
    // A crash before the log was created, or before it had an entry.
    for exists in [false, true] {
        let again = form(&cluster, exists).expect("alone");
        assert!(
            matches!(&again.origin, Origin::Formed { cluster, .. } if cluster == founded),
            "{again:?}"
        );
    }
    identity::settle(dir.path(), &NodeId("n1".into()), *founded, None, false).expect("settles");
    assert!(matches!(form(&cluster, true).expect("has lived").origin, Origin::Existing));
    let stranger = node(dir.path(), "n2", &[]);
    assert!(
        form(&stranger, true)
            .expect_err("another's directory")
            .to_string()
            .contains("belongs to node n1")
    );
}

#[test]
fn an_interrupted_forming_continues_with_and_without_a_log() {
    let dir = TempDir::new("form-cut-short");
    let cluster = node(dir.path(), "n1", &["-join=127.0.0.1:9", "-bootstrap-expect=1"]);
    let Origin::Formed { cluster: first, membership } =
        form(&cluster, false).expect("alone").origin
    else {
        panic!("it is the founder");
    };
    for log_exists in [false, true] {
        let again = node(dir.path(), "n1", &["-join=127.0.0.1:9", "-bootstrap-expect=1"]);
        match form(&again, log_exists).expect("it has decided").origin {
            Origin::Formed { cluster, membership: kept } => {
                assert_eq!((cluster, kept), (first, membership.clone()))
            }
            other => panic!("{other:?}"),
        }
        // The log was created but has no entries.
        identity::settle(dir.path(), &NodeId("n1".into()), first, None, true).expect("settles");
    }
    identity::settle(dir.path(), &NodeId("n1".into()), first, None, false).expect("settles");
    assert!(matches!(form(&cluster, true).expect("it has lived").origin, Origin::Existing));
}
