//! Automatic backups to a directory, and restores from them, with real nodes.
//!
//! Prevents: a change without a backup, a backup without a change, a backup that cannot be
//! restored, and a node without data that looks healthy.

use crate::support::group::{LIMIT, STEADY};
use crate::support::node::free_port;
use crate::support::{Launch, Node, TempDir, databases, poll};
use ferrolite_sqlite::{Access, Connection};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

const CONTENT: &str = "CREATE TABLE t(x); INSERT INTO t VALUES(1), (2), (3)";

struct Place {
    dir: TempDir,
}

impl Place {
    fn new(name: &str) -> Place {
        Place { dir: TempDir::new(name) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Writes a configuration file and returns the flag that names it.
    fn configure(&self, flag: &str, keys: &Value) -> String {
        let path = self.path(&format!("{flag}.json"));
        let mut keys = keys.clone();
        keys["version"] = json!(1);
        keys["type"] = json!("file");
        keys["sub"] = json!({"dir": "${BACKUP_DIR}", "name": "db.sqlite.gz"});
        std::fs::write(&path, keys.to_string()).expect("a file");
        format!("-{flag}={}", path.display())
    }

    fn launch(&self, node: &str, flags: &[&str]) -> Launch {
        Launch::new(&self.path(node), flags).env("BACKUP_DIR", self.path("nas"))
    }

    /// The names of all backups.
    fn backups(&self) -> Vec<String> {
        let Ok(files) = std::fs::read_dir(self.path("nas")) else { return Vec::new() };
        let name = |file: std::io::Result<std::fs::DirEntry>| {
            file.expect("a file").file_name().into_string().expect("a text")
        };
        let mut names: Vec<_> = files.map(name).collect();
        names.retain(|name| name.ends_with("_db.sqlite.gz"));
        names.sort();
        names
    }
}

fn wait_for(node: &Node, name: &str, at_least: u64) {
    poll(&format!("{name} of {at_least}\n{}", node.log()), LIMIT, || {
        (node.counter("uploader", name) >= at_least).then_some(())
    });
}

fn alarms(node: &Node) -> (u16, String) {
    let reply = node.client().get("/readyz?alarms").expect("an answer");
    (reply.status, reply.text())
}

#[test]
fn each_change_is_backed_up_once_and_tried_out() {
    let place = Place::new("backups");
    let keys = json!({"interval": "200ms", "timestamp": true, "verify": true, "keep": 2});
    let flag = place.configure("auto-backup", &keys);
    let launch = place.launch("n1", &[&flag]);
    let mut node = launch.start();
    wait_for(&node, "num_uploads_skipped", 2);
    assert_eq!(place.backups(), [""; 0], "an empty database needs no backup");
    std::fs::write(place.path("nas/20200101000000_db.sqlite.gz"), "somebody else's").expect("it");
    node.execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES('a')"]"#);
    wait_for(&node, "num_verifies_ok", 1);
    let skipped = node.counter("uploader", "num_uploads_skipped");
    wait_for(&node, "num_uploads_skipped", skipped + 2);
    assert_eq!(node.counter("uploader", "num_uploads_ok"), 1);
    for count in 2..=4 {
        // The names have whole seconds.
        let second = || SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs();
        let last = second();
        poll("the next second", LIMIT, || (second() > last).then_some(()));
        node.execute(r#"["INSERT INTO t VALUES('b')"]"#);
        wait_for(&node, "num_verifies_ok", count);
    }
    let left = poll("old backups were deleted", LIMIT, || {
        Some(place.backups()).filter(|left| left.len() == 3)
    });
    assert_eq!(left[0], "20200101000000_db.sqlite.gz", "what others have made stays");
    let status = node.client().get("/status?key=auto_backups").expect("an answer").json();
    let nas = place.path("nas");
    let destination = format!("dir:{}, file:db.sqlite.gz", nas.display());
    assert_eq!(status["upload_destination"], json!(destination));
    assert_eq!(
        (&status["upload_interval"], &status["verified"]["ok"]),
        (&json!("200ms"), &json!(true))
    );
    let newest: Value =
        serde_json::from_slice(&std::fs::read(nas.join("METADATA.json")).expect("the description"))
            .expect("JSON");
    assert_eq!(newest["id"], status["last_index"]);
    assert_eq!(newest["name"], json!(nas.join(left.last().expect("a backup"))));
    assert_eq!(alarms(&node), (200, "[+]node ok\n[+]no alarms".to_owned()));

    // The next process finds out that there is nothing new.
    let exit = node.terminate();
    assert_eq!(exit.code, Some(0));
    for line in [
        &*format!("starting upload to {destination} every 200ms"),
        "completed auto upload of ",
        "upload service shutting down",
    ] {
        assert!(exit.log.contains(line), "{line}: {}", exit.log);
    }
    let node = launch.start();
    wait_for(&node, "num_uploads_skipped_id", 1);
    wait_for(&node, "num_uploads_skipped", 2);
    assert_eq!(node.counter("uploader", "num_uploads_ok"), 0);

    // A new cluster begins with the newest backup, and another start changes nothing.
    let flag = place.configure("auto-restore", &json!({}));
    let launch = place.launch("n2", &[&flag]);
    let mut copy = launch.start();
    assert_eq!(copy.number("SELECT count(*) FROM t"), 4);
    assert_eq!(copy.counter("store", "num_auto_restores"), 1);
    copy.execute(r#"["DELETE FROM t"]"#);
    copy.kill9();
    let copy = launch.start();
    assert_eq!(copy.number("SELECT count(*) FROM t"), 0);
    copy.wait_for_log("but data already exists in");
}

/// Scripts for rqlite open every file of the directory, apart from `METADATA.json`.
#[test]
fn a_directory_holds_only_backups_and_one_description() {
    for timestamp in [false, true] {
        let place = Place::new("backup-files");
        let flag =
            place.configure("auto-backup", &json!({"interval": "50ms", "timestamp": timestamp}));
        let mut node = place.launch("n1", &[&flag]).start();
        node.execute(r#"["CREATE TABLE t(x)"]"#);
        wait_for(&node, "num_uploads_ok", 1);
        let files = std::fs::read_dir(place.path("nas")).expect("a directory");
        let names = files.map(|file| file.expect("a file").file_name().into_string().expect("it"));
        let others: Vec<_> = names.filter(|name| !name.ends_with("db.sqlite.gz")).collect();
        assert_eq!(others, ["METADATA.json"]);
        // That is enough for the next process to see that there is nothing new.
        assert_eq!(node.terminate().code, Some(0));
        let node = node.launch().start();
        wait_for(&node, "num_uploads_skipped_id", 1);
        assert_eq!(node.counter("uploader", "num_uploads_ok"), 0);
    }
}

/// The process ends between a backup and its description.
#[test]
fn a_backup_without_its_description_keeps_its_index_and_is_made_again() {
    let place = Place::new("backup-undescribed");
    let flag = place.configure("auto-backup", &json!({"interval": "50ms"}));
    let mut node = place.launch("n1", &[&flag]).start();
    let description = place.path("nas/METADATA.json");
    std::fs::create_dir(&description).expect("the name is free");
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    wait_for(&node, "num_uploads_fail", 1);
    node.kill9();
    std::fs::remove_dir(&description).expect("it is empty");

    let [backup, new] = ["nas/db.sqlite.gz", "new"].map(|name| place.path(name));
    let (code, said) = run(&["restore", backup.to_str().unwrap(), new.to_str().unwrap()]);
    assert_eq!(code, Some(0), "{said}");
    let origin = std::fs::read_to_string(new.join("backup-origin")).expect("it is there");
    let origin: Value = origin.parse().expect("JSON");
    assert_eq!(origin["replaces"].as_object().map(|clusters| clusters.len()), Some(1), "{origin}");

    wait_for(&node.launch().start(), "num_uploads_ok", 1);
    assert!(description.is_file() && !place.path("nas/.db.sqlite.gz.meta").exists());
}

#[test]
fn a_backup_that_fails_raises_an_alarm_until_one_succeeds() {
    let place = Place::new("backup-alarm");
    let keys = json!({"interval": "100ms", "no_compress": true, "vacuum": true});
    let flag = place.configure("auto-backup", &keys);
    let node = place.launch("n1", &[&flag]).start();
    let target = place.path("nas/db.sqlite.gz");
    std::fs::create_dir(&target).expect("a directory in the place of the backup");
    node.execute(r#"["CREATE TABLE t(x)"]"#);
    wait_for(&node, "num_uploads_fail", 1);
    let (status, text) = poll("an alarm", LIMIT, || Some(alarms(&node)).filter(|(s, _)| *s == 503));
    assert!(text.contains("[-]auto_backups: no backup: "), "{status} {text}");
    assert_eq!(node.client().get("/readyz").expect("an answer").status, 200, "it still serves");
    std::fs::remove_dir(&target).expect("it is empty");
    wait_for(&node, "num_uploads_ok", 1);
    poll("no alarm", LIMIT, || (alarms(&node).0 == 200).then_some(()));
    let bytes = std::fs::read(&target).expect("the backup");
    assert!(bytes.starts_with(b"SQLite format 3\0"), "it is not compressed");
}

fn run(arguments: &[&str]) -> (Option<i32>, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_ferrolite")).args(arguments).output();
    let output = output.expect("the program runs");
    let text = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8(text).expect("the output is text"))
}

#[test]
fn the_commands_list_verify_and_restore_single_backups() {
    let place = Place::new("backup-commands");
    let keys = json!({"interval": "200ms", "timestamp": true, "verify": true, "no_compress": true});
    let flag = place.configure("auto-backup", &keys);
    let mut node = place.launch("n1", &[&flag]).start();
    node.execute(&json!([CONTENT]).to_string());
    wait_for(&node, "num_verifies_ok", 1);
    assert_eq!(node.terminate().code, Some(0));
    let backup = place.backups().pop().expect("there is one");
    let (nas, all) = (place.path("nas"), place.path("nas/db.sqlite.gz"));
    let (nas, all) = (nas.to_str().expect("a text"), all.to_str().expect("a text"));
    let (code, said) = run(&["backups", all]);
    assert!(code == Some(0) && said.contains(&backup), "{said}");
    let (code, said) = run(&["verify", all]);
    assert!(code == Some(0) && said.contains("yes"), "{said}");
    // The directory is not the name of the backup. The answer tells a name that works.
    let new = place.path("new");
    let new = new.to_str().expect("a text");
    let (code, said) = run(&["restore", nas, new]);
    let named = format!("such as {nas}/{backup}");
    assert!(code == Some(1) && said.contains(&named), "{said}");
    let (code, said) = run(&["restore", place.path("n1").to_str().expect("a text"), new]);
    assert!(code == Some(1) && said.contains("the data directory of a node"), "{said}");
    let (code, said) = run(&["restore", all, new]);
    assert!(code == Some(0) && said.contains(&backup), "{said}");
    assert_eq!(Node::start(&place.path("new"), &[]).number("SELECT count(*) FROM t"), 3);

    // A sound database with another content.
    let path = place.path("nas").join(&backup);
    let connection = Connection::open(&path, Access::ReadWrite, None).expect("a database");
    connection.execute("PRAGMA journal_mode = DELETE; UPDATE t SET x = 7").expect("it is sound");
    drop(connection);
    let (code, said) = run(&["verify", all]);
    assert!(code == Some(1) && said.contains("its content is not that"), "{said}");
}

/// The process that has made the backup died before it could try it out.
#[test]
fn the_next_process_tries_out_the_last_backup() {
    let place = Place::new("backup-untried");
    let flag = place.configure("auto-backup", &json!({"interval": "200ms", "verify": true}));
    let launch = place.launch("n1", &[&flag]);
    let mut node = launch.start();
    node.execute(&json!([CONTENT]).to_string());
    wait_for(&node, "num_uploads_ok", 1);
    node.kill9();
    let node = launch.start();
    wait_for(&node, "num_verifies_ok", 1);
    assert_eq!(node.counter("uploader", "num_uploads_ok"), 0, "it is the old backup");
}

fn fails_to_start(launch: &Launch, reason: &str) {
    let exit = launch.spawn().wait_exit();
    assert_eq!(exit.code, Some(1), "{}", exit.log);
    assert!(exit.log.contains(reason), "{}", exit.log);
}

#[test]
fn a_wrong_configuration_prevents_the_start() {
    let place = Place::new("backup-settings");
    let flag = place.configure("auto-backup", &json!({"interval": "1s", "keep": 3}));
    let launch = place.launch("n1", &[&flag]);
    fails_to_start(&launch, "failed to start auto-backups: failed to parse auto-backup file: ");
    let none = format!("-auto-backup={}", place.path("none").display());
    fails_to_start(&place.launch("n1", &[&none]), "failed to read auto-backup file: ");
    let flag = place.configure("auto-backup", &json!({"interval": "1s"}));
    std::fs::write(place.path("nas"), "not a directory").expect("a file");
    fails_to_start(&place.launch("n1", &[&flag]), "failed to test writing to directory");
    assert!(!place.path("n1/db").exists(), "the node has not begun");
}

#[test]
fn a_node_without_its_data_does_not_look_healthy() {
    let place = Place::new("restore-fails");
    let flag = place.configure("auto-restore", &json!({}));
    let launch = place.launch("n1", &[&flag]);
    fails_to_start(&launch, "failed to download auto-restore file: ");
    std::fs::create_dir(place.path("nas")).expect("a directory");
    let backup = place.path("nas/db.sqlite.gz");
    std::fs::write(&backup, "no database").expect("a file");
    fails_to_start(&launch, "is not a valid SQLite file");
    let flag = place.configure("auto-restore", &json!({"continue_on_failure": true}));
    let node = place.launch("n2", &[&flag]).start();
    node.wait_for_log("continuing with node startup anyway");
    assert_eq!(node.counter("store", "num_auto_restores_failed"), 1);
    // The backup arrives, and the first node can be started as before.
    std::fs::write(&backup, databases::made(CONTENT)).expect("a file");
    assert_eq!(launch.start().number("SELECT count(*) FROM t"), 3);
}

#[test]
fn a_new_cluster_begins_with_a_backup_in_sql() {
    let place = Place::new("restore-sql");
    std::fs::create_dir(place.path("nas")).expect("a directory");
    let launch = place.launch("n1", &[&place.configure("auto-restore", &json!({}))]);
    let write = |end: &str| {
        let sql = format!("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n{CONTENT};\n{end}");
        std::fs::write(place.path("nas/db.sqlite.gz"), sql).expect("a file");
    };
    write("");
    fails_to_start(&launch, "COMMIT is missing");
    write("COMMIT;\n");
    assert_eq!(launch.start().number("SELECT count(*) FROM t"), 3);
}

#[test]
fn one_node_of_a_new_cluster_restores_and_one_backs_up() {
    let place = Place::new("restore-cluster");
    std::fs::create_dir(place.path("nas")).expect("a directory");
    std::fs::write(place.path("nas/db.sqlite.gz"), databases::made(CONTENT)).expect("a file");
    let restore = place.configure("auto-restore", &json!({}));
    let backup = place.configure("auto-backup", &json!({"interval": "200ms"}));
    let ports = [free_port(), free_port(), free_port()];
    let join = format!("-join={}", ports.map(|port| format!("127.0.0.1:{port}")).join(","));
    let mut nodes = ports.map(|port| {
        let id = format!("-node-id=n{port}");
        let flags = [&*restore, &*backup, "-bootstrap-expect=3", &*join, &*id];
        let mut launch = place.launch(&format!("n{port}"), &[&flags[..], &STEADY].concat());
        launch.raft_port = port;
        launch.spawn()
    });
    nodes.iter_mut().for_each(Node::wait_ready);
    let sum = |group, name| nodes.iter().map(|node| node.counter(group, name)).sum::<u64>();
    assert_eq!(sum("store", "num_auto_restores"), 1);
    for node in &nodes {
        // A node that is ready has the data already.
        let reply = node.client().get("/db/query?level=none&q=SELECT%20count(*)%20FROM%20t");
        let reply = reply.expect("an answer").json();
        assert_eq!(reply["results"][0]["values"][0][0], json!(3), "{reply}");
    }
    poll("a backup", LIMIT, || (sum("uploader", "num_uploads_ok") == 1).then_some(()));
    nodes[1].execute(r#"["INSERT INTO t VALUES(4)"]"#);
    poll("another backup", LIMIT, || (sum("uploader", "num_uploads_ok") == 2).then_some(()));
    // The next leader finds out that there is nothing new.
    assert_eq!(nodes[0].client().post("/leader", "").expect("an answer").status, 200);
    poll("the next leader to look", LIMIT, || {
        (sum("uploader", "num_uploads_skipped_id") == 1).then_some(())
    });
    assert_eq!(sum("uploader", "num_uploads_ok"), 2);
}
