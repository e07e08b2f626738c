//! Encrypted backups. `minio` has the test with a bucket and a killed leader.
//!
//! Prevents: data in the clear at the destination, and a wrong key that costs a backup.

use super::*;
use crate::support::databases::load;
use crate::support::needs;
use age::secrecy::ExposeSecret;
use std::io::Read;

/// A value that no object may hold.
const SECRET_VALUE: &str = "account-7731-0042-of-fiona";
const AGE: &[u8] = b"age-encryption.org/v1\n";
const WRONG_KEY: &str = "it is encrypted, and no key in";
const NO_KEY: &str = "it is encrypted, and no key is given";

impl Site {
    /// Writes the identity file `name`, and gives the value of `encrypt` for it.
    pub(super) fn new_key(&self, name: &str) -> Value {
        let identity = age::pq::Identity::generate();
        let text = format!("{}\n", identity.to_string().expose_secret());
        std::fs::write(self.path(name), text).expect("a file");
        json!({"recipients": [identity.to_public().to_string()], "identity_file": self.path(name)})
    }

    pub(super) fn encrypt(&self, keys: &Value, encrypt: &Value) {
        let mut keys = keys.clone();
        keys["encrypt"] = encrypt.clone();
        self.configure(&keys);
    }

    /// With the identity file `key`.
    pub(super) fn encrypted(keys: &Value) -> (Site, Value) {
        let site = Site::new(keys);
        let encrypt = site.new_key("key");
        site.encrypt(keys, &encrypt);
        (site, encrypt)
    }

    /// The files at the destination, with their content. No node may be writing there.
    fn objects(&self) -> Vec<(String, Vec<u8>)> {
        let read = |name: String| (name.clone(), std::fs::read(self.path(&name)).expect("a file"));
        self.files("nas").into_iter().map(read).collect()
    }

    fn leaks(&self) -> bool {
        self.objects().iter().any(|(_, object)| holds_secret(object))
    }

    fn check(&self, flag: &str) -> Result<String, String> {
        self.run(&["check", flag, "backup.json", "unused"])
    }
}

/// Looks at the bytes, and into every gzip or zstd stream that begins anywhere in them.
pub fn holds_secret(object: &[u8]) -> bool {
    let holds = |bytes: &[u8]| memchr::memmem::find(bytes, SECRET_VALUE.as_bytes()).is_some();
    let inflated = |at: usize| {
        let (rest, mut content) = (&object[at..], Vec::new());
        // What comes before an error counts too.
        let _ = match rest {
            [0x1f, 0x8b, ..] => flate2::read::GzDecoder::new(rest).read_to_end(&mut content),
            [0x28, 0xb5, 0x2f, 0xfd, ..] => {
                zstd::Decoder::new(rest).and_then(|mut it| it.read_to_end(&mut content))
            }
            _ => Ok(0),
        };
        content
    };
    holds(object) || (0..object.len()).any(|at| holds(&inflated(at)))
}

/// Makes the table hold so many rows with the secret value, and waits for their backup.
fn back_up_secrets(node: &Node, rows: u32) -> u64 {
    node.execute(&secrets(rows));
    backed_up(node)
}

pub fn secrets(rows: u32) -> String {
    let values = vec![format!("('{SECRET_VALUE}')"); rows as usize].join(",");
    let fill = format!("INSERT INTO t VALUES {values}");
    json!(["CREATE TABLE IF NOT EXISTS t(x)", "DELETE FROM t", fill]).to_string()
}

fn wait_until_verified(node: &Node) {
    poll("a restore test", LIMIT, || (backups(node)["verified"]["ok"] == true).then_some(()));
}

#[track_caller]
fn fails_with<T: std::fmt::Debug>(result: Result<T, String>, cause: &str) -> String {
    let said = result.expect_err(cause);
    assert!(said.contains(cause), "{said}");
    said
}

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
        let next = site.launch("next").start();
        back_up(&next, 3);
        drop(next);
        let mut node = site.launch("node").start();
        if keys.get("continuous").is_some() {
            let applied = status(&node, "store.raft.applied_index").as_u64();
            poll("the log", LIMIT, || {
                (backups(&node)["sent_index"].as_u64() >= applied).then_some(())
            });
        }
        node.terminate();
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
