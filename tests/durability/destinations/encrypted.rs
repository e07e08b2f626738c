//! Encrypted backups. `minio` has the test with a bucket and a killed leader.
//!
//! Prevents: data in the clear at the destination, and a wrong key that costs a backup.

use crate::support::databases::load;
use crate::support::destinations::{
    COUNT, LIMIT, Site, back_up, backups, continuous, periodic, verified, with,
};
use crate::support::secrets::{SECRET_VALUE, back_up_secrets, fails_with, wait_until_verified};
use crate::support::{needs, poll};
use ferrolite_sqlite::{Access, Connection};
use serde_json::json;
use std::io::Read;
use std::path::PathBuf;
use std::process::Command;

const AGE: &[u8] = b"age-encryption.org/v1\n";

#[test]
fn every_kind_of_backup_is_encrypted_and_restores() {
    let plain_file = with(with(verified(), "no_compress"), "vacuum");
    for keys in [verified(), plain_file, continuous()] {
        let (site, _) = Site::encrypted(&keys);
        site.check("-auto-backup").expect("it is valid");
        let mut node = site.launch("node").start();
        back_up_secrets(&node, 2);
        back_up_secrets(&node, 3);
        wait_until_verified(&node);
        node.wait_for_alarms("no alarms");
        node.terminate();
        assert!(!site.leaks(), "{keys}");
        assert_eq!(site.restore(&[]), Ok(3));
        site.run(&["verify", "backup.json"]).expect("all are good");
        site.run(&["verify", "-identity", "key", "nas/db"]).expect("all are good");
        site.run(&["backups", "nas/db"]).expect("a list needs no key");
        site.check("-auto-restore").expect("the key fits");
        assert_eq!(site.rebuild("new").start().number(COUNT), 3);
    }
}

#[test]
fn the_stock_age_makes_the_keys_and_opens_a_periodic_backup() {
    needs!("age", "age-keygen");
    for keys in [continuous(), verified()] {
        let site = Site::new(&keys);
        let run = |program: &str, arguments: &[&str]| {
            let output =
                Command::new(program).args(arguments).current_dir(site.dir.path()).output();
            let output = output.expect("it runs");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            output.stdout
        };
        let recipients = ["key", "offline"].map(|name| {
            run("age-keygen", &["-o", name]);
            String::from_utf8(run("age-keygen", &["-y", name])).expect("a text").trim().to_owned()
        });
        site.encrypt(&keys, &json!({"recipients": recipients, "identity_file": site.path("key")}));
        let mut node = site.launch("node").start();
        back_up_secrets(&node, 2);
        wait_until_verified(&node);
        node.terminate();
        assert!(!site.leaks(), "{keys}");
        assert_eq!(site.restore(&["-identity", "offline"]), Ok(2));
        let Some(backup) = site.files("nas").into_iter().rfind(|it| it.ends_with("_db")) else {
            assert_eq!(keys, continuous());
            continue;
        };
        let (packed, mut file) = (run("age", &["-d", "-i", "offline", &backup]), Vec::new());
        flate2::read::GzDecoder::new(&packed[..]).read_to_end(&mut file).expect("it is gzip");
        std::fs::write(site.path("opened"), file).expect("a file");
        let opened = Connection::open(&site.path("opened"), Access::ReadWrite, None);
        let values = opened.expect("a database").query_texts("SELECT x FROM t");
        assert_eq!(values.expect("the table is there"), [SECRET_VALUE; 2]);
        // The other way round.
        run("age", &["-r", &recipients[0], "-o", "by-hand.age", "opened"]);
        site.run(&["restore", "-identity", "key", "by-hand.age", "by-hand"]).expect("it opens");
    }
}

#[test]
fn a_periodic_backup_that_is_cut_off_is_damaged_and_no_endpoint_loads_one() {
    let (site, _) = Site::encrypted(&with(periodic(), "no_compress"));
    back_up(&site.launch("node").start(), 30_000);
    let backup = std::fs::read(site.path("nas/db")).expect("a backup");
    assert!(backup.starts_with(AGE));
    let node = site.launch_with("other", &[]).start();
    let boot = node.client().call("POST", "/boot", &[], &backup).expect("an answer");
    for reply in [load(&node, "", &[], &backup), boot] {
        assert!(reply.status == 400 && reply.text().contains("age -d"), "{}", reply.text());
    }
    std::fs::write(site.path("nas/db"), &backup[..backup.len() - 1]).expect("a file");
    fails_with(site.restore(&[]), "damaged or cut off");
    fails_with(site.run(&["verify", "backup.json"]), "damaged or cut off");
}

/// A deposed leader may store a segment late, and encryption gives it other bytes.
#[test]
fn a_segment_with_other_bytes_is_no_loss_but_a_damaged_one_is() {
    let (site, _) = Site::encrypted(&json!({"continuous": true, "lag": "100ms", "verify": false}));
    let node = site.launch("node").start();
    let index = back_up(&node, 1);
    poll("a base backup", LIMIT, || {
        (backups(&node)["copy_index"].as_u64()? >= index).then_some(())
    });
    let last_segment = |rows| {
        let index = back_up(&node, rows);
        let segments = site.files("nas/db/log").into_iter().filter(|it| !it.contains("/."));
        (index, site.path(&segments.max().expect("a segment")))
    };
    let (_, rewritten) = last_segment(2);
    let object = std::fs::read(&rewritten).expect("a segment");
    let mut other = [b" ", &object[..object.len() - 32]].concat();
    other.extend(blake3::hash(&other).as_bytes());
    std::fs::write(site.path("other"), other).expect("a file");
    std::fs::rename(site.path("other"), &rewritten).expect("it is replaced at once");
    // An audit reports the first segment that is bad.
    let (index, damaged) = last_segment(3);
    std::fs::write(&damaged, "damaged").expect("a file");
    node.wait_for_log("the destination has lost");
    let name = |path: &PathBuf| path.file_name().expect("a name").display().to_string();
    assert!(node.log().contains(&name(&damaged)) && !node.log().contains(&name(&rewritten)));
    node.wait_for_log("are archived now");
    assert_eq!(site.restore(&["-to-index", &index.to_string()]), Ok(3));
}
