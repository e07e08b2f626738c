//! Encrypted backups whose keys are rotated, wrong or missing.

use crate::support::destinations::{
    COUNT, LIMIT, Site, back_up, backed_up, backups, continuous, make_leader, periodic, stamped,
    verified, with,
};
use crate::support::group::{Group, status};
use crate::support::poll;
use crate::support::secrets::{back_up_secrets, fails_with, secrets, wait_until_verified};
use serde_json::{Value, json};

const WRONG_KEY: &str = "it is encrypted, and no key in";
const NO_KEY: &str = "it is encrypted, and no key is given";

#[test]
fn a_wrong_or_missing_key_is_named_and_changes_nothing() {
    for keys in [stamped(), continuous()] {
        let keys = with(keys, "continue_on_failure");
        let site = Site::new(&keys);
        // An older backup that could be read must not be taken instead.
        back_up(&site.launch("node").start(), 1);
        let right = site.new_key("key");
        site.encrypt(&keys, &right);
        let mut node = site.launch("node").start();
        back_up(&node, 2);
        node.terminate();
        let before = site.objects();
        let lost = json!({"identity_file": site.path("lost")});
        let wrong = site.new_key("other");
        for (encrypt, cause) in [(wrong, WRONG_KEY), (Value::Null, NO_KEY), (lost, "No such file")]
        {
            site.encrypt(&keys, &encrypt);
            fails_with(site.restore(&[]), cause);
            assert!(!site.path("restored").exists());
            let said = fails_with(site.run(&["verify", "backup.json"]), cause);
            assert!(said.contains("cannot be decrypted") && !said.contains("damaged"), "{said}");
            fails_with(site.check("-auto-restore"), cause);
            let exit = site.launch_with("new", &["-auto-restore"]).spawn().wait_exit();
            assert!(exit.code == Some(1) && exit.log.contains(cause), "{}", exit.log);
            site.run(&["backups", "backup.json"]).expect("a list needs no key");
        }
        assert!(site.objects() == before);
        assert_eq!(site.restore(&["-identity", "key"]), Ok(2));
        site.encrypt(&keys, &right);
        assert_eq!(site.launch_with("new", &["-auto-restore"]).start().number(COUNT), 2);
    }
}

#[test]
fn a_destination_is_switched_over_and_its_key_rotated_without_a_write() {
    for keys in [verified(), continuous()] {
        let site = Site::new(&keys);
        let mut node = site.launch("node").start();
        let index = back_up_secrets(&node, 2).to_string();
        node.terminate();
        let plain = match keys.get("continuous") {
            Some(_) => ["-to-index".to_owned(), index],
            None => {
                let name = site.files("nas").into_iter().find(|it| it.ends_with("_db"));
                ["-backup".to_owned(), name.expect("a backup").replace("nas/", "")]
            }
        };
        assert!(site.leaks(), "the search finds what is not encrypted");
        for name in ["first", "second"] {
            site.encrypt(&keys, &site.new_key(name));
            let mut node = site.launch("node").start();
            wait_until_verified(&node);
            node.wait_for_alarms("no alarms");
            node.terminate();
            assert_eq!(site.restore(&[]), Ok(2));
            fails_with(site.run(&["restore", "nas/db", "without"]), NO_KEY);
        }
        assert_eq!(site.restore(&[&plain[0], &plain[1]]), Ok(2));
        site.run(&["restore", &plain[0], &plain[1], "nas/db", "old"]).expect("it needs no key");
        fails_with(site.run(&["verify", "backup.json"]), WRONG_KEY);
        let both = ["first", "second"].map(|it| std::fs::read(site.path(it)).expect("a file"));
        std::fs::write(site.path("second"), both.concat()).expect("a file");
        site.run(&["verify", "backup.json"]).expect("all are good");
    }
}

#[test]
fn a_leader_without_the_setting_uploads_nothing() {
    for keys in [periodic(), continuous()] {
        let (site, _) = Site::encrypted(&keys);
        std::fs::rename(site.path("backup.json"), site.path("encrypted.json")).expect("a file");
        site.configure(&keys);
        let flag = format!("-auto-backup={}", site.path("encrypted.json").display());
        let mut group = Group::start("unencrypted-leader", 1, &[&flag]);
        back_up_secrets(group.node(0), 1);
        group.add(&[&site.flag("-auto-backup")]);
        group.wait_voters(2);
        let leader = make_leader(&group, 1);
        leader.execute(&secrets(2));
        leader.wait_for_alarms("takes only encrypted backups");
        fails_with(site.check("-auto-backup"), "takes only encrypted backups");
        // The next leader that encrypts sends what is missing.
        let leader = make_leader(&group, 0);
        poll("the write", LIMIT, || (leader.number(COUNT) == 2).then_some(()));
        backed_up(leader);
        (0..2).for_each(|at| group.kill(at));
        assert!(!site.leaks(), "{keys}");
        assert_eq!(site.restore(&["-identity", "key"]), Ok(2));

        let marker = site.files("nas").into_iter().find(|it| it.ends_with("encryption-required"));
        std::fs::remove_file(site.path(&marker.expect("it is marked"))).expect("a file");
        back_up(&site.launch("restored").start(), 3);
        assert_eq!(site.restore(&[]), Ok(3), "the operator has allowed plain backups");
    }
}

#[test]
fn a_node_with_only_a_public_key_keeps_its_backups_in_order() {
    let periodic = json!({"interval": "100ms", "timestamp": true, "keep": 1});
    let continuous =
        json!({"continuous": true, "lag": "100ms", "base_interval": "200ms", "keep": "1ms"});
    for keys in [periodic, continuous] {
        let site = Site::new(&keys);
        let public = json!({"recipients": site.new_key("key")["recipients"]});
        site.encrypt(&with(keys.clone(), "verify"), &public);
        fails_with(site.check("-auto-backup"), "\"verify\" needs \"identity_file\"");
        site.encrypt(&keys, &public);
        let mut node = site.launch("node").start();
        back_up(&node, 1);
        let first = poll("a list", LIMIT, || {
            let mut names = std::fs::read_dir(site.path("nas")).ok()?.flatten();
            let single = names.find(|it| it.file_name().to_string_lossy().ends_with("_db"));
            let bases = || std::fs::read_dir(site.path("nas/db/bases")).ok()?.flatten().next();
            let base = || std::fs::read_dir(bases()?.path()).ok()?.flatten().next();
            single.or_else(base).filter(|it| !it.file_name().to_string_lossy().starts_with('.'))
        });
        poll("retention", LIMIT, || {
            back_up(&node, 2);
            (!first.path().exists()).then_some(())
        });
        // Otherwise its next start makes one, and deletes the log that shows it to be idle.
        let index = backed_up(&node);
        let has_base = || backups(&node)["copy_index"].as_u64().is_none_or(|base| base >= index);
        poll("a base backup", LIMIT, || has_base().then_some(()));
        node.terminate();
        // The old cluster stores an election after the restore, but no write.
        assert_eq!(site.restore_as("next", &["-identity", "key"]), Ok(2));
        let mut node = site.launch("node").start();
        if keys.get("continuous").is_some() {
            let applied = status(&node, "store.raft.applied_index").as_u64();
            poll("the log", LIMIT, || {
                (backups(&node)["sent_index"].as_u64() >= applied).then_some(())
            });
        }
        node.terminate();
        back_up(&site.launch("next").start(), 3);
        let list = site.run(&["backups", "backup.json"]).expect("a list needs no key");
        assert!(!list.contains("not clear"), "{list}");
        assert_eq!(site.restore(&["-identity", "key"]), Ok(3));
    }
}

#[test]
fn a_lost_identity_file_stops_only_the_restore_tests() {
    for keys in [verified(), continuous()] {
        let (site, _) = Site::encrypted(&keys);
        let launch = site.launch("node");
        launch.start().terminate();
        std::fs::remove_dir_all(site.path("nas")).expect("it is there");
        std::fs::create_dir(site.path("nas")).expect("a directory");
        std::fs::rename(site.path("key"), site.path("aside")).expect("it is there");
        fails_with(site.check("-auto-backup"), "restore tests cannot run");
        let exit = site.launch("new").spawn().wait_exit();
        assert!(exit.code == Some(1) && exit.log.contains("the identity file"), "{}", exit.log);
        let node = launch.start();
        back_up(&node, 1);
        node.wait_for_alarms("the identity file");
        assert_eq!(site.restore(&["-identity", "aside"]), Ok(1));
        std::fs::rename(site.path("aside"), site.path("key")).expect("it is there");
        wait_until_verified(&node);
        node.wait_for_alarms("no alarms");
    }
}
