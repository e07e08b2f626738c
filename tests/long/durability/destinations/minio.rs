//! Backups to a real S3 server through outages, revoked keys, rivals and killed leaders.

use crate::support::destinations::{
    COUNT, LIMIT, Site, back_up, backed_up, backups, continuous, periodic, verified, with, write,
};
use crate::support::group::Group;
use crate::support::minio::{Minio, SECRET};
use crate::support::node::free_port;
use crate::support::secrets::{holds_secret, secrets};
use crate::support::{needs, poll};
use serde_json::json;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A bad link to `port`. It breaks each connection after 1 MB of answers, and swallows and counts
/// requests to delete objects.
fn bad_link(port: u16) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let (own, deletes) = (listener.local_addr().unwrap().port(), Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&deletes);
    std::thread::spawn(move || -> io::Result<()> {
        loop {
            let (mut client, mut server) =
                (listener.accept()?.0, TcpStream::connect(("127.0.0.1", port))?);
            let (mut to_client, answers) = (client.try_clone()?, server.try_clone()?);
            std::thread::spawn(move || {
                let _ = io::copy(&mut answers.take(1_000_000), &mut to_client);
                to_client.shutdown(Shutdown::Both)
            });
            let (deletes, mut chunk) = (Arc::clone(&counter), vec![0; 65536]);
            std::thread::spawn(move || {
                while let count @ 1.. = client.read(&mut chunk)? {
                    let sent = &chunk[..count];
                    if sent.starts_with(b"DELETE ") && !sent.contains(&b'?') {
                        deletes.fetch_add(1, Ordering::Relaxed);
                    } else {
                        server.write_all(sent)?;
                    }
                }
                server.shutdown(Shutdown::Both)
            });
        }
    });
    (own, deletes)
}

#[test]
fn backups_outlast_a_revoked_key_and_an_emptied_bucket() {
    needs!("minio", "curl");
    let minio = Minio::start();
    for keys in [verified(), continuous()] {
        let site = Site::at(minio.port, &keys);
        back_up(&site.launch("old").start(), 1);
        let launch = site.rebuild("new");
        back_up(&launch.start(), 2);
        assert_eq!(site.restore(&[]), Ok(2));

        site.set_profile("revoked", "");
        let node = launch.start();
        write(&node, 3);
        node.wait_for_alarms("SignatureDoesNotMatch");
        site.set_profile(SECRET, "");
        backed_up(&node);
        node.wait_for_alarms("no alarms");

        // An upload that is under way can make MinIO create the bucket again.
        poll("NoSuchBucket in the alarms", LIMIT, || {
            minio.try_call("DELETE", "", &["-H", "x-minio-force-delete: true"]);
            node.client().get("/readyz?alarms").ok()?.text().contains("NoSuchBucket").then_some(())
        });
        minio.call("PUT", "", &[]);
        node.wait_for_alarms("no alarms");
        assert_eq!(site.restore(&[]), Ok(3));
    }
}

#[test]
fn a_bad_link_costs_no_restore_and_holds_up_no_log() {
    needs!("minio", "curl");
    let minio = Minio::start();
    let (port, deletes) = bad_link(minio.port);
    let keys = json!({"interval": "1s", "no_compress": true, "continue_on_failure": true});
    let site = Site::at(port, &keys);
    let node = site.launch("old").start();
    node.execute(r#"["CREATE TABLE t AS SELECT randomblob(9000000) AS x"]"#);
    backed_up(&node);
    let copy = site.launch_with("new", &["-auto-restore"]).start();
    let digest = "SELECT length(x), hex(substr(x, 8000000, 16)) FROM t";
    assert_eq!(copy.rows(digest), node.rows(digest));

    let keys = json!({"continuous": true, "lag": "100ms", "base_interval": "1s", "keep": "1s"});
    let site = Site::at(port, &keys);
    let node = site.launch("node").start();
    poll("retention", LIMIT, || {
        back_up(&node, 1);
        (deletes.load(Ordering::Relaxed) > 0).then_some(())
    });
    back_up(&node, 2);
    assert_eq!(deletes.load(Ordering::Relaxed), 1, "the first DELETE still waits for its answer");
}

#[test]
fn only_an_empty_bucket_lets_a_service_without_a_volume_start_empty() {
    needs!("minio", "curl");
    let minio = Minio::start();
    for keys in [periodic(), continuous()] {
        let mut site = Site::at(minio.port, &with(keys, "continue_if_missing"));
        back_up(&site.rebuild("first").start(), 3);
        let refuses = |site: &Site, name, cause| {
            let exit = site.launch_with(name, &["-auto-restore"]).spawn().wait_exit();
            assert!(exit.code == Some(1) && exit.log.contains(cause), "{}", exit.log);
        };
        site.set_profile("revoked", "");
        refuses(&site, "second", "SignatureDoesNotMatch");
        site.set_profile(SECRET, "");
        let nobody = format!("http://127.0.0.1:{}", free_port());
        site.environment.push(("AWS_ENDPOINT_URL".into(), nobody));
        site.refuses_to_rebuild("second", "failed to download");
        site.environment.pop();
        assert_eq!(site.rebuild("second").start().number(COUNT), 3);
        minio.call("DELETE", "", &["-H", "x-minio-force-delete: true"]);
        refuses(&site, "third", "NoSuchBucket");
        minio.call("PUT", "", &[]);
    }
}

#[test]
fn an_empty_start_during_an_outage_overwrites_no_object() {
    needs!("minio", "curl");
    let minio = Minio::start();
    let site = Site::at(minio.port, &with(periodic(), "continue_on_failure"));
    back_up(&site.rebuild("first").start(), 3);
    let nobody = format!("http://127.0.0.1:{}", free_port());
    write(&site.rebuild("second").env("AWS_ENDPOINT_URL", nobody).start(), 1);
    backed_up(&site.launch("second").start());
    let said = site.restore(&[]).expect_err("there are two clusters");
    assert_eq!(said.matches("  -backup ").count(), 2, "{said}");
    assert_eq!(site.restore(&["-backup", "a+ü.db"]), Ok(3));
}

/// Names and contents of all objects in the bucket.
fn objects(minio: &Minio, site: &Site) -> Vec<(String, Vec<u8>)> {
    let get = |query: &str| {
        minio.call("GET", query, &["-o", site.path("object").to_str().expect("a text")]);
        std::fs::read(site.path("object")).expect("curl has written it")
    };
    let list = String::from_utf8(get("?list-type=2")).expect("a text");
    assert!(list.contains("<IsTruncated>false"), "{list}");
    let names = list.split("<Key>").skip(1).filter_map(|rest| Some(rest.split_once('<')?.0));
    names.map(|name| (name.to_owned(), get(&format!("/{name}")))).collect()
}

#[test]
fn no_encrypted_object_holds_a_value_and_every_moment_restores_after_leaders_are_killed() {
    needs!("minio", "curl");
    let minio = Minio::start();
    let continuous = json!({"continuous": true, "lag": "100ms", "base_interval": "1s"});
    for (path, keys) in [("periodic", verified()), ("continuous", continuous)] {
        let mut site = Site::at(minio.port, &keys);
        site.destination["sub"]["path"] = json!(path);
        site.encrypt(&keys, &site.new_key("key"));
        let mut group = Group::plan_for_failover("encrypted");
        for at in 0..3 {
            let flag = site.flag("-auto-backup");
            let join = (at > 0).then(|| format!("-join={}", group.raft_address(0)));
            let flags: Vec<_> = join.iter().chain([&flag]).map(String::as_str).collect();
            let launch = site
                .environment
                .iter()
                .fold(group.launch(at, &flags), |it, (name, value)| it.env(name, value));
            group.nodes.push(Some(launch.start()));
            group.launches.push(launch);
        }
        group.wait_voters(3);
        // Gives an index at which the table has so many rows. An election may come at any time.
        let write = |group: &Group, rows| {
            poll("a write", LIMIT, || {
                let path = "/db/execute?transaction&raft_index";
                let reply = group.node(group.leader()).client().post(path, &secrets(rows)).ok()?;
                Some(reply).filter(|it| it.status == 200)?.json()["raft_index"].as_u64()
            })
        };
        let wait_for = |group: &Group, index| {
            poll("the backup", LIMIT, || {
                let status = backups(group.node(group.leader()));
                let last = status["last_index"].as_str().and_then(|it| it.parse().ok());
                let is_sent = status["sent_index"].as_u64().or(last) >= Some(index);
                // A new leader reports no upload of its predecessor, but tests it.
                let tested = status["verified"]["index"].as_str().and_then(|it| it.parse().ok());
                (is_sent || tested >= Some(index)).then_some(())
            })
        };
        // No moment before the first base backup can be restored.
        wait_for(&group, 0);
        let mut moments = Vec::new();
        for rows in 1..=8 {
            let index = write(&group, rows);
            moments.push((index, rows));
            if rows % 3 == 0 {
                let leader = group.leader();
                group.kill(leader);
                group.restart(leader);
            } else {
                wait_for(&group, index);
            }
        }
        // Dropping the group would first remove the directory of a running restore test.
        (0..3).for_each(|at| group.kill(at));
        assert_eq!(site.restore(&[]), Ok(8));
        for (index, rows) in moments.iter().filter(|_| path == "continuous") {
            assert_eq!(site.restore(&["-to-index", &index.to_string()]), Ok(*rows));
        }
        site.run(&["verify", "backup.json"]).expect("all are good");
        let objects = objects(&minio, &site);
        assert!(objects.iter().filter(|(name, _)| name.contains(path)).count() > 1);
        for (name, object) in objects {
            assert!(!holds_secret(&object), "{name}");
        }
    }
}

#[test]
fn a_growing_archive_is_rarely_listed_and_still_notices_a_rival() {
    needs!("minio", "curl");
    let minio = Minio::start();
    let site = Site::at(minio.port, &continuous());
    let node = site.launch("node").start();
    let (lists, now) = (|| node.counter("archive", "num_lists"), std::time::Instant::now);
    let mut since = (lists(), now());
    poll("five seconds of writes without a list", LIMIT, || {
        back_up(&node, 1);
        since = if lists() == since.0 { since } else { (lists(), now()) };
        (since.1.elapsed() > Duration::from_secs(5)).then_some(())
    });
    back_up(&site.stranger("rival").start(), 2);
    poll("the rival", 2 * LIMIT, || {
        back_up(&node, 1);
        backups(&node)["error"].as_str()?.contains("cluster").then_some(())
    });
}

#[test]
fn an_idle_archive_is_rarely_listed_and_still_notices_a_loss_and_a_rival() {
    needs!("minio", "curl");
    let minio = Minio::start();
    let keys = json!({"continuous": true, "lag": "100ms"});
    let mut site = Site::at(minio.port, &keys);
    site.destination["sub"]["path"] = json!("idle");
    site.configure(&keys);
    let node = site.launch("node").start();
    back_up(&node, 1);
    let count = |name| node.counter("archive", name);
    // An audit asks for two objects at most, so these are five audits without a list.
    let wait_until_idle = || {
        let mut since = (count("num_lists"), count("num_requests"));
        poll("audits without a list", LIMIT, || {
            let now = (count("num_lists"), count("num_requests"));
            since = if now.0 == since.0 { since } else { now };
            (now.1 >= since.1 + 10).then_some(())
        });
    };
    wait_until_idle();
    let (began, before) = (std::time::Instant::now(), count("num_lists"));
    poll("two lists", LIMIT, || (count("num_lists") >= before + 2).then_some(()));
    assert!(began.elapsed() >= Duration::from_secs(15), "more than four lists a minute");

    // Only a list shows that a part of the base backup is gone.
    let objects = minio.dir.path().join("data/backups");
    let bases = std::fs::read_dir(objects.join("idle/pages")).expect("parts").flatten();
    let bases = bases.flat_map(|cluster| std::fs::read_dir(cluster.path()).expect("bases"));
    let newest = bases.flatten().map(|it| it.path()).max().expect("a base backup");
    let name = newest.strip_prefix(&objects).expect("it is inside").display();
    minio.call("DELETE", &format!("/{name}/000000"), &[]);
    let wait = |what, is_done: &dyn Fn() -> bool| poll(what, 2 * LIMIT, || is_done().then_some(()));
    // The loss is logged before its alarm is raised.
    wait("the loss and a new base backup", &|| {
        let log = node.log();
        log.split_once("the destination has lost")
            .is_some_and(|(_, later)| later.contains("a base backup up to"))
    });
    node.wait_for_alarms("no alarms");
    assert_eq!(site.restore(&[]), Ok(1));

    wait_until_idle();
    back_up(&site.stranger("rival").start(), 2);
    wait("the rival", &|| node.log().contains("would not choose this cluster"));
}
