//! The change stream has no silent gap where it begins, nor when its cluster is rebuilt.

use crate::support::changes::{Listener, read_head};
use crate::support::fault::shift_clock;
use crate::support::group::{Group, LIMIT, applied, execute_until_done, status};
use crate::support::{Launch, Node, TempDir, poll};
use serde_json::{Value, json};
use std::io::{self, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

const CREATE: &str = r#"["CREATE TABLE t(n INTEGER PRIMARY KEY)"]"#;
/// Stands for an event that says to read everything again.
const GAP: i64 = -1;

#[derive(Default)]
struct Received {
    last_index: u64,
    rows: Vec<i64>,
    connections: usize,
    is_down: bool,
}

/// A receiver behind a redirect. It drops every index up to the highest that it has seen.
struct Hook {
    flag: String,
    received: Arc<Mutex<Received>>,
}

impl Hook {
    fn start() -> Hook {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let flag = format!("-cdc-config=http://{}/old", listener.local_addr().expect("bound"));
        let hook = Hook { flag, received: Arc::default() };
        let received = Arc::clone(&hook.received);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let received = Arc::clone(&received);
                std::thread::spawn(move || serve(BufReader::new(stream), &received));
            }
        });
        hook
    }

    fn expect(&self, rows: impl IntoIterator<Item = i64>) {
        let rows: Vec<i64> = rows.into_iter().collect();
        let found = poll("the last row", LIMIT, || {
            let found = &mut self.received.lock().expect("no panic").rows;
            (found.last() == rows.last()).then(|| std::mem::take(found))
        });
        assert_eq!(found, rows);
    }
}

fn serve(mut stream: BufReader<TcpStream>, received: &Mutex<Received>) -> io::Result<()> {
    received.lock().expect("no panic").connections += 1;
    loop {
        let head = read_head(&mut stream)?.to_ascii_lowercase();
        let length = head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.expect("a length")];
        stream.read_exact(&mut body)?;
        let mut status = "307 Moved\r\nLocation: /new";
        if received.lock().expect("no panic").is_down {
            status = "500 Down";
        } else if head.starts_with("post /new ") {
            status = "200 OK";
            let message: Value = serde_json::from_slice(&body)?;
            let mut received = received.lock().expect("no panic");
            for entry in message["payload"].as_array().expect("a list") {
                let index = entry["index"].as_u64().expect("an index");
                if index > received.last_index {
                    received.last_index = index;
                    let events = entry["events"].as_array().expect("a list").iter();
                    received.rows.extend(events.map(|it| it["after"]["n"].as_i64().unwrap_or(GAP)));
                }
            }
        }
        let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 2\r\n\r\nok");
        stream.get_mut().write_all(answer.as_bytes())?;
    }
}

fn insert(node: &Node, rows: Range<i64>) {
    rows.for_each(|n| execute_until_done(node, &format!("INSERT OR IGNORE INTO t VALUES({n})")));
}

/// Both kinds of readers hear of the new history, and the receiver gets its rows.
fn assert_told(node: &Node, hook: &Hook, old_index: u64) {
    let first = node.number("SELECT 100 + ifnull(max(n), 0) FROM t");
    insert(node, first..first + 30);
    hook.expect([GAP].into_iter().chain(first..first + 30));
    match Listener::connect(node, &format!("/db/changes?since={old_index}-0")) {
        Ok(mut listener) => assert_eq!(listener.next().expect("an event").1["op"], "REPLACED"),
        Err((status, text)) => assert_eq!(status, 410, "{text}"),
    }
}

#[test]
fn the_first_writes_are_sent_and_all_on_one_connection() {
    for before in [None, Some(&[][..]), Some(&["-changes-size=32MB"])] {
        let (dir, hook) = (TempDir::new("gaps-first"), Hook::start());
        let data = dir.path().join("n1");
        if let Some(flags) = before {
            Node::start(&data, flags)
                .execute(r#"["CREATE TABLE u(n)", "INSERT INTO u VALUES(7)"]"#);
        }
        let node = Node::start(&data, &[&hook.flag]);
        node.execute(CREATE);
        insert(&node, 0..300);
        hook.expect(0..300);
        assert_eq!(hook.received.lock().expect("no panic").connections, 1);
    }
}

#[test]
fn a_receiver_that_was_turned_off_gets_what_it_has_missed_or_hears_of_the_gap() {
    let (dir, hook) = (TempDir::new("gaps-off"), Hook::start());
    let start = |flags: &[&str]| Node::start(&dir.path().join("n1"), flags);
    start(&[&hook.flag]).execute(CREATE);
    insert(&start(&["-cdc-config=off"]), 0..30);
    let node = start(&[&hook.flag]);
    hook.expect(0..30);
    drop(node);
    let node = start(&["-cdc-config=off", "-changes-size=32MB", "-changes-age=1s"]);
    let place = format!("/db/changes?since={}", applied(&node));
    insert(&node, 30..31);
    poll("the change to be removed", LIMIT, || {
        node.number("SELECT 1");
        matches!(Listener::connect(&node, &place), Err((410, _))).then_some(())
    });
    drop(node);
    let node = start(&[&hook.flag]);
    insert(&node, 31..32);
    hook.expect([GAP, 31]);
}

#[test]
fn each_restore_to_an_earlier_index_is_announced() {
    let (dir, hook) = (TempDir::new("gaps-restore"), Hook::start());
    let [config, place, data] = ["backup.json", "place", "n1"].map(|name| dir.path().join(name));
    let settings = json!({
        "version": 1, "type": "file", "continuous": true, "lag": "100ms", "sub": {"dir": place}
    });
    std::fs::write(&config, settings.to_string()).expect("writable");
    let mut node = Node::start(&data, &[&hook.flag, &format!("-auto-backup={}", config.display())]);
    node.execute(CREATE);
    poll("a base", LIMIT, || status(&node, "continuous_backups")["copy_index"].as_u64());
    let moment = applied(&node);
    poll("the log", LIMIT, || {
        status(&node, "continuous_backups")["sent_index"].as_u64().filter(|sent| *sent >= moment)
    });
    insert(&node, 0..20);
    hook.expect(0..20);
    for name in ["first", "second"] {
        let (old_index, data) = (applied(&node), dir.path().join(name));
        node.terminate();
        let mut restore = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
        restore.args(["restore", "-to-index", &moment.to_string()]).args([&place, &data]);
        let output = restore.output().expect("it runs");
        assert!(output.status.success(), "{output:?}");
        node = Node::start(&data, &[&hook.flag]);
        assert_told(&node, &hook, old_index);
    }
}

#[test]
fn a_cluster_that_is_rebuilt_from_a_backup_file_is_announced() {
    let (old, hook) = (TempDir::new("gaps-old"), Hook::start());
    let node = Node::start(&old.path().join("n1"), &[&hook.flag]);
    node.execute(CREATE);
    let backup = node.client().get("/db/backup").expect("an answer").body;
    std::fs::write(old.path().join("backup"), backup).expect("writable");
    insert(&node, 0..20);
    hook.expect(0..20);
    let config = old.path().join("restore.json");
    let settings =
        json!({"version": 1, "type": "file", "sub": {"dir": old.path(), "name": "backup"}});
    std::fs::write(&config, settings.to_string()).expect("writable");
    let mut group = Group::plan("gaps-rebuilt");
    group.launches = (0..3).map(|at| Launch::new(&group.data(at), &[])).collect();
    let join = format!("-join={}", [0, 1, 2].map(|at| group.raft_address(at)).join(","));
    let restore = format!("-auto-restore={}", config.display());
    for at in 0..3 {
        group.replan(at, &[&hook.flag, &join, &restore, "-bootstrap-expect=3"]);
        group.nodes.push(Some(group.launches[at].spawn()));
    }
    group.nodes.iter_mut().flatten().for_each(|node| node.wait_ready());
    assert_told(group.node(group.leader()), &hook, applied(&node));
    group.assert_equal_copies(&["t"]);
    let foreign = format!("/db/changes?since={}", applied(&node) + (1 << 30));
    assert!(matches!(Listener::connect(&node, &foreign), Err((410, _))));
}

#[test]
fn a_recovery_with_lost_nodes_is_announced() {
    let hook = Hook::start();
    let mut group = Group::start("gaps-recovery", 3, &[&hook.flag]);
    group.node(0).execute(CREATE);
    // First a survivor that lacks the last writes, then two that have them.
    for lost in [&[0, 1][..], &[1]] {
        group.assert_equal_copies(&["t"]);
        if lost.len() == 2 {
            group.kill(2);
        }
        insert(group.node(0), 0..20);
        hook.expect(0..20);
        group.assert_equal_copies(&["t"]);
        let old_index = applied(group.node(0));
        group.lose_volumes(lost);
        (0..3).for_each(|at| group.spawn(at));
        group.nodes.iter_mut().flatten().for_each(|node| node.wait_ready());
        group.wait_voters(3);
        assert_told(group.node(group.leader()), &hook, old_index);
    }
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_replica_that_lacks_the_new_history_does_not_call_its_ids_foreign() {
    let flags = ["-changes-size=32MB"];
    let mut group = Group::start("gaps-behind", 2, &flags);
    group.add(&[flags[0], "-raft-non-voter"]);
    group.node(0).execute(CREATE);
    group.assert_equal_copies(&["t"]);
    [2, 1, 0].into_iter().for_each(|at| group.kill(at));
    // A day later the cluster is recovered without its second voter. The replica misses that.
    let peers = json!([
        {"id": "n1", "address": group.raft_address(0)},
        {"id": "n3", "address": group.raft_address(2), "non_voter": true}
    ]);
    std::fs::create_dir_all(group.data(0).join("raft")).expect("writable");
    std::fs::write(group.data(0).join("raft/peers.json"), peers.to_string()).expect("writable");
    let mut leader = shift_clock(group.launches[0].clone(), 24 * 3600).start();
    insert(&leader, 0..1);
    let index = applied(&leader);
    insert(&leader, 1..2);
    leader.terminate();

    let [valid, foreign] = [index, index + (1 << 30)].map(|at| format!("/db/changes?since={at}"));
    group.spawn(2);
    let port = group.node(2).port();
    poll("the replica to say that it is behind", LIMIT, || {
        let (status, text) = Listener::open(port, &valid, "").ok()?.err().expect("a refusal");
        assert_eq!(status, 503, "{text}");
        text.contains("far behind").then_some(())
    });
    group.restart(0);
    let answer = |target| {
        // The replica closes its port for a moment when it joins the recovered cluster.
        poll("a verdict", LIMIT, || match Listener::open(port, target, "").ok()? {
            Err((503, _)) => None,
            verdict => Some(verdict),
        })
    };
    let mut listener = answer(&valid).expect("a stream");
    assert_eq!(listener.next().expect("an event").1["after"], json!({"n": 1}));
    assert!(matches!(answer(&foreign), Err((410, _))));
}

/// Loses a node that has sent rows to `hook`, and gives the flags with which the directory `new`
/// begins with its periodic backup.
fn rebuilt(dir: &TempDir, hook: &Hook, shift_s: i64, at_start: bool) -> Vec<String> {
    let config = dir.path().join("backup.json");
    let settings = json!({
        "type": "file", "interval": "100ms", "sub": {"dir": dir.path(), "name": "backup"}
    });
    std::fs::write(&config, settings.to_string()).expect("writable");
    let flags = [&hook.flag[..], &format!("-auto-backup={}", config.display())];
    let node = shift_clock(Launch::new(&dir.path().join("old"), &flags), shift_s).start();
    node.execute(CREATE);
    insert(&node, 0..20);
    hook.expect(0..20);
    poll("a backup", LIMIT, || (status(&node, "auto_backups.last_index") != "0").then_some(()));
    drop(node);
    if at_start {
        return vec![format!("-auto-restore={}", config.display())];
    }
    let mut restore = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
    let output = restore.arg("restore").args([config, dir.path().join("new")]).output();
    assert!(output.as_ref().is_ok_and(|it| it.status.success()), "{output:?}");
    Vec::new()
}

#[test]
fn a_rebuilt_cluster_has_higher_indexes_whatever_the_clocks_say() {
    let to_1970_s = 60 - UNIX_EPOCH.elapsed().expect("a clock").as_secs().cast_signed();
    for (old_s, new_s) in [(3650 * 24 * 3600, 0), (0, to_1970_s)] {
        for at_start in [false, true] {
            let (dir, hook) = (TempDir::new("gaps-clocks"), Hook::start());
            let flags = rebuilt(&dir, &hook, old_s, at_start);
            let flags: Vec<_> = flags.iter().chain([&hook.flag]).map(String::as_str).collect();
            let old_index = hook.received.lock().expect("no panic").last_index;
            let node = shift_clock(Launch::new(&dir.path().join("new"), &flags), new_s).start();
            assert_told(&node, &hook, old_index);
        }
    }
}

#[test]
fn a_rebuilt_cluster_may_get_its_receiver_later() {
    for at_start in [false, true] {
        let (dir, hook) = (TempDir::new("gaps-later"), Hook::start());
        let (flags, data) = (rebuilt(&dir, &hook, 0, at_start), dir.path().join("new"));
        let place = format!("/db/changes?since={}", hook.received.lock().unwrap().last_index);
        drop(Node::start(&data, &flags.iter().map(String::as_str).collect::<Vec<_>>()));
        let node = Node::start(&data, &[&hook.flag]);
        insert(&node, 100..130);
        hook.expect(100..130);
        assert!(matches!(Listener::connect(&node, &place), Err((410, _))));
    }
}

#[test]
fn a_message_that_was_given_up_is_announced() {
    let (dir, hook) = (TempDir::new("gaps-dropped"), Hook::start());
    let (config, url) = (dir.path().join("cdc.json"), &hook.flag["-cdc-config=".len()..]);
    let settings = json!({"endpoint": url, "transmit_max_retries": 1, "transmit_timeout": "1m"});
    std::fs::write(&config, settings.to_string()).expect("writable");
    let node = Node::start(&dir.path().join("n1"), &[&format!("-cdc-config={}", config.display())]);
    node.execute(CREATE);
    hook.received.lock().expect("no panic").is_down = true;
    insert(&node, 0..1);
    poll("it to give up", LIMIT, || status(&node, "cdc")["error"].as_str().map(drop));
    node.wait_raised("cdc_delivery");
    node.wait_raised("changes_lost");
    hook.received.lock().expect("no panic").is_down = false;
    insert(&node, 1..2);
    hook.expect([GAP, 1]);
    node.wait_cleared("cdc_delivery");
}

#[test]
fn a_node_with_data_serves_without_the_files_of_outside_services() {
    let (dir, hook) = (TempDir::new("gaps-files"), Hook::start());
    let (data, missing) = (dir.path().join("n1"), dir.path().join("missing"));
    Node::start(&data, &[]).execute(CREATE);
    let names = ["cdc-config", "auto-restore", "otlp-ca-cert", "disco-config"];
    let flags = names.map(|name| format!("-{name}={}{name}", missing.display()));
    let collector = format!("-otlp-endpoint=127.0.0.1:{}", crate::support::node::free_port());
    let flags: Vec<_> = flags.iter().chain([&collector]).map(String::as_str).collect();
    let node = Node::start(&data, &[&flags[..], &["-disco-mode=consul-kv"]].concat());
    insert(&node, 0..30);
    let alarms = || node.client().get("/readyz?alarms").expect("an answer").text().to_owned();
    for name in ["missingcdc-config", "missingotlp-ca-cert", "missingdisco-config"] {
        poll(name, LIMIT, || alarms().contains(name).then_some(()));
    }
    let settings = json!({"endpoint": hook.flag["-cdc-config=".len()..]});
    std::fs::write(dir.path().join("missingcdc-config"), settings.to_string()).expect("writable");
    hook.expect(0..30);
    poll("the alarm to end", LIMIT, || (!alarms().contains("cdc-config")).then_some(()));
}

#[test]
fn a_list_of_size_zero_costs_the_receiver_nothing() {
    let (dir, hook) = (TempDir::new("gaps-zero"), Hook::start());
    let start = |flags: &[&str]| Node::start(&dir.path().join("n1"), flags);
    let mut node = start(&[&hook.flag, "-changes-size=0"]);
    node.execute(CREATE);
    insert(&node, 0..30);
    hook.expect(0..30);
    node.terminate();
    let node = start(&["-changes-size=0"]);
    poll("an alarm", LIMIT, || {
        node.client().get("/readyz?alarms").ok().filter(|it| it.text().contains("changes wait"))
    });
    insert(&node, 30..60);
    drop(node);
    let _node = start(&[&hook.flag]);
    hook.expect(30..60);
}
