//! Clusters that earlier releases have left behind start on this build, rise and serve.
//! `tests/fixtures/releases/README.md` describes the archives.

use super::frozen::{Frozen, list, text};
use crate::support::fault::make_deadly;
use crate::support::group::{
    Group, LIMIT, STEADY, execute_until_done, local_rows, status, verify_equal_among,
};
use crate::support::{Launch, Node, poll};
use ferrolite_base::command::FeatureLevel;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

const OF_0_1_0: &str = "mixed-3bd25ad";
const OF_0_3_0: &str = "unequal-05fca375";
const OF_0_6_0: &str = "unequal-ec1be476";
const UNEQUAL: [&str; 3] = [OF_0_1_0, OF_0_3_0, OF_0_6_0];
const ALL: [usize; 3] = [0, 1, 2];
/// Two nodes, and the third.
const PAIRS: [([usize; 2], usize); 3] = [([0, 1], 2), ([0, 2], 1), ([1, 2], 0)];
const SERVED: u64 = FeatureLevel::SERVED_MIN.0 as u64;
const CONTENT: &str = "acknowledged";

/// The nodes of an archive, at their recorded addresses. The fields are dropped in this order.
struct Released {
    group: Group,
    frozen: Frozen,
    /// Each archive has ports of its own, so only its own tests take turns, in all processes.
    _ports: File,
}

impl Released {
    fn unpack(archive: &str, flags: &[&str]) -> Released {
        let lock = format!("ferrolite-test-{archive}-{}", rustix::process::getuid().as_raw());
        let ports = File::create(std::env::temp_dir().join(lock)).unwrap();
        ports.lock().unwrap();
        let (mut group, frozen) = (Group::plan(archive), Frozen::unpack(archive));
        for (at, node) in list(&frozen.expected["nodes"]).iter().enumerate() {
            let (name, id) = (format!("n{}", at + 1), format!("-node-id=n{}", at + 1));
            let own: Vec<&str> = list(&node["flags"]).iter().map(text).collect();
            let mut launch = frozen.launch(&name, &[&[&*id][..], &own, &STEADY, flags].concat());
            launch.http_port = node["port"].as_u64().unwrap() as u16;
            launch.raft_port = launch.http_port + 1;
            group.launches.push(launch);
            group.nodes.push(None);
        }
        Released { group, frozen, _ports: ports }
    }

    fn spawn(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|at| self.group.spawn(*at));
    }

    /// Each running node has risen once it is ready, has every acknowledged write, and writes.
    fn assert_serves(&mut self) {
        self.group.nodes.iter_mut().flatten().for_each(Node::wait_ready);
        let nodes = || self.group.nodes.iter().flatten();
        for node in nodes() {
            assert!(level(node) >= SERVED, "{}", status(node, "upgrade"));
            self.frozen.assert_read(node, "level=linearizable&", CONTENT);
        }
        for node in nodes() {
            self.frozen.assert_keys_repeat(node, CONTENT);
            let row = format!("INSERT INTO unanswered VALUES ('through {}')", node.port());
            execute_until_done(node, &row);
            let rows = node.rows("SELECT what FROM unanswered ORDER BY rowid DESC LIMIT 1");
            assert_eq!(rows[0][0], format!("through {}", node.port()));
        }
        self.group.assert_equal_copies(&["unanswered", "seen", "child"]);
    }

    /// How often a write without an answer has taken effect.
    fn count(&self, statement: &str) -> i64 {
        let sql = format!("SELECT count(*) FROM unanswered WHERE what LIKE '{statement}%'");
        self.group.node(self.group.leader()).number(&sql)
    }
}

fn level(node: &Node) -> u64 {
    status(node, "upgrade.level").as_u64().unwrap()
}

/// A value of `/status`, or `None` while the node cannot tell it.
fn early_status(node: &Node, key: &str) -> Option<Value> {
    let reply = node.client().get(&format!("/status?key={key}")).ok()?;
    (reply.status == 200).then(|| reply.json())
}

fn has_risen(node: &Node) -> bool {
    early_status(node, "upgrade.level").and_then(|level| level.as_u64()) >= Some(SERVED)
}

fn wait_newest_level(group: &Group) {
    for node in group.nodes.iter().flatten() {
        let newest = status(node, "upgrade.level_newest");
        poll("the newest level", LIMIT, || (newest == level(node)).then_some(()));
    }
}

fn assert_opens(archive: &str) {
    let mut cluster = Released::unpack(archive, &[]);
    cluster.spawn(&ALL);
    cluster.assert_serves();
    // Its entry was committed.
    assert_eq!(cluster.count("the long statement"), 1);
    wait_newest_level(&cluster.group);
    verify_equal_among(&cluster.group, 3);
}

/// The absent node does not hold the others below the served level, and catches up later.
fn assert_opens_with_two(archive: &str, cases: &[([usize; 2], usize)]) {
    for &(pair, absent) in cases {
        let mut cluster = Released::unpack(archive, &[]);
        cluster.spawn(&pair);
        cluster.assert_serves();
        cluster.spawn(&[absent]);
        cluster.assert_serves();
        assert_eq!(cluster.count("the long statement"), 1);
        // Only n1 has this entry, so the other two overwrite it.
        assert!(cluster.count("the short statement") <= i64::from(absent != 0));
        wait_newest_level(&cluster.group);
        verify_equal_among(&cluster.group, 3);
    }
}

fn assert_opens_after_kills(archive: &str) {
    let mut cluster = Released::unpack(archive, &[]);
    let moments: [fn(&Node) -> bool; 4] = [
        |node| !node.log().is_empty(),
        |node| node.client().get("/readyz?noleader").is_ok(),
        |node| early_status(node, "store.raft.state").is_some_and(|state| state == "Leader"),
        has_risen,
    ];
    for has_come in moments {
        cluster.spawn(&ALL);
        let nodes = || cluster.group.nodes.iter().flatten();
        poll("the moment of the kill", LIMIT, || nodes().any(has_come).then_some(()));
        ALL.into_iter().for_each(|at| cluster.group.kill(at));
    }
    cluster.spawn(&ALL);
    cluster.assert_serves();
    assert_eq!(cluster.count("the long statement"), 1);
    verify_equal_among(&cluster.group, 3);
}

#[test]
fn a_cluster_of_0_1_0_with_different_flags_opens() {
    assert_opens(OF_0_1_0);
    assert_opens_after_kills(OF_0_1_0);
}

#[test]
fn a_cluster_of_0_3_0_with_an_undecided_statement_opens() {
    assert_opens(OF_0_3_0);
    assert_opens_after_kills(OF_0_3_0);
}

#[test]
fn a_cluster_of_0_6_0_opens() {
    assert_opens(OF_0_6_0);
    assert_opens_after_kills(OF_0_6_0);
}

#[test]
fn two_nodes_of_0_1_0_with_equal_flags_serve() {
    assert_opens_with_two(OF_0_1_0, &PAIRS[..1]);
}

/// Either replica may lack acknowledged effects, so a guess could lose them.
#[test]
fn two_nodes_of_0_1_0_with_different_flags_wait_for_the_third_or_its_removal() {
    for (pair, absent) in PAIRS.into_iter().skip(1) {
        let mut cluster = Released::unpack(OF_0_1_0, &[]);
        cluster.spawn(&pair);
        let (id, node) = (format!("n{}", absent + 1), cluster.group.node(pair[0]));
        poll("the alarm", LIMIT, || {
            let alarms = early_status(node, "alarms")?.to_string();
            alarms.contains(&format!("that of node {id} decides")).then_some(())
        });
        let write = node.client().post("/db/execute?timeout=3s", r#"["CREATE TABLE late(x)"]"#);
        assert_eq!((write.unwrap().status, level(node)), (503, 1));
        // With the longest log, n1 leads, and its flag is that of the old leader.
        if pair.contains(&0) {
            let body = json!({"id": id}).to_string();
            poll("the removal", LIMIT, || {
                let reply = node.client().call("DELETE", "/remove", &[], body.as_bytes()).ok()?;
                (reply.status == 200).then_some(())
            });
        } else {
            cluster.spawn(&[absent]);
        }
        cluster.assert_serves();
    }
}

#[test]
fn any_two_nodes_of_0_3_0_serve() {
    assert_opens_with_two(OF_0_3_0, &PAIRS);
}

#[test]
fn any_two_nodes_of_0_6_0_serve() {
    assert_opens_with_two(OF_0_6_0, &PAIRS);
}

#[test]
fn a_new_node_does_not_keep_what_it_replayed_at_level_1_with_another_flag() {
    let mut cluster = Released::unpack(OF_0_1_0, &[]);
    cluster.spawn(&[0, 1]);
    cluster.assert_serves();
    let join = format!("-join={}", cluster.group.raft_address(0));
    let flags = [&["-node-id=n4", "-raft-non-voter", &join][..], &STEADY].concat();
    cluster.group.nodes.push(Some(cluster.frozen.launch("n4", &flags).spawn()));
    cluster.assert_serves();
}

#[test]
fn a_node_without_a_quorum_reads_backs_up_and_recovers() {
    const SURVIVOR: usize = 1;
    for archive in UNEQUAL {
        let mut cluster = Released::unpack(archive, &[]);
        cluster.spawn(&[SURVIVOR]);
        let (frozen, node) = (&cluster.frozen, cluster.group.node(SURVIVOR));
        poll("a read", LIMIT, || {
            let read = node.client().get("/db/query?level=none&q=SELECT+*+FROM+unanswered").ok()?;
            read.text().contains("columns").then_some(())
        });
        frozen.assert_read(node, "level=none&", CONTENT);
        assert_eq!(frozen.expected["level"], level(node));
        let backup = node.client().get("/db/backup?noleader").unwrap();
        assert_eq!(backup.status, 200, "{archive}: {}", backup.text());
        fs::write(frozen.path("backup.sqlite"), backup.body).unwrap();
        frozen.succeed(&["restore", "backup.sqlite", "restored"]);
        frozen.assert_content(&frozen.launch("restored", &[]).start(), CONTENT);

        cluster.group.stop(SURVIVOR);
        cluster.frozen.succeed(&["recover", "n2"]);
        cluster.spawn(&[SURVIVOR]);
        cluster.assert_serves();
    }
}

#[test]
fn skip_entry_lets_a_stuck_cluster_rise() {
    let mut cluster = Released::unpack("stuck-3bd25ad", &[]);
    let plain = cluster.group.launches.clone();
    let skip = format!("-skip-entry={}", cluster.frozen.expected["entry"]);
    cluster.group.launches = plain.iter().map(|launch| launch.clone().flag(&skip)).collect();
    for launches in [cluster.group.launches.clone(), plain] {
        cluster.group.launches = launches;
        cluster.spawn(&ALL);
        cluster.assert_serves();
        assert_eq!(cluster.count("the long statement"), 0);
        assert_eq!(cluster.count("the short statement"), 1);
        ALL.into_iter().for_each(|at| cluster.group.kill(at));
    }
}

/// The decision to skip is an entry too, which the wait for the served level must let pass.
#[test]
fn an_old_entry_that_crashes_the_nodes_is_skipped_before_the_cluster_rises() {
    let mut cluster = Released::unpack(OF_0_3_0, &[]);
    let plain = cluster.group.launches.clone();
    let deadly = |launch: &Launch| make_deadly(launch.clone(), "the long statement");
    cluster.group.launches = plain.iter().map(deadly).collect();
    cluster.spawn(&ALL);
    let group = &mut cluster.group;
    poll("the rise", 3 * LIMIT, || {
        for at in ALL {
            if group.nodes[at].as_mut()?.try_exit().is_some() {
                group.spawn(at);
            }
        }
        group.nodes.iter().flatten().all(has_risen).then_some(())
    });
    for node in group.nodes.iter().flatten() {
        assert!(!local_rows(node, "unanswered").to_string().contains("the long statement"));
    }
    execute_until_done(group.node(0), "INSERT INTO unanswered VALUES ('after the skip')");
    cluster.frozen.assert_content(group.node(0), CONTENT);
}

/// The content of each file below a directory.
fn files(dir: &Path) -> BTreeMap<PathBuf, blake3::Hash> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            found.append(&mut files(&path));
        } else {
            found.insert(path.clone(), blake3::hash(&fs::read(path).unwrap()));
        }
    }
    found
}

/// The flag promises a rollback, which the rise would end.
#[test]
fn a_hold_below_the_served_level_is_refused_and_nothing_is_written() {
    for archive in UNEQUAL {
        let cluster = Released::unpack(archive, &[&format!("-feature-level-max={}", SERVED - 1)]);
        let launch = &cluster.group.launches[0];
        let before = files(&launch.dir);
        let exit = launch.spawn().wait_exit();
        assert!(exit.code.is_some_and(|code| code != 0), "{exit:?}");
        assert!(exit.log.contains("-feature-level-max"), "{}", exit.log);
        assert_eq!(files(&launch.dir), before, "{archive}");
    }
}

#[test]
fn a_hold_at_the_served_level_lets_an_older_cluster_rise_that_far() {
    let mut cluster = Released::unpack(OF_0_6_0, &[&format!("-feature-level-max={SERVED}")]);
    cluster.spawn(&ALL);
    cluster.assert_serves();
    assert!(cluster.group.nodes.iter().flatten().all(|node| level(node) == SERVED));
}

/// The commands accept any certificate, because the recorded ones expire.
fn assert_site_starts(archive: &str) {
    let mut cluster = Released::unpack(archive, &[]);
    let frozen = &cluster.frozen;
    for (at, node) in list(&frozen.expected["nodes"]).iter().enumerate() {
        // The script takes the program from the usual command line, and drops the flags.
        let script = r#"cd "$0" && exec "$3" serve -config "$1" "$2""#;
        let root = frozen.path("").display().to_string();
        let words = ["sh", "-c", script, &root, text(&node["folder"]), &format!("n{}", at + 1)];
        cluster.group.nodes[at] = Some(cluster.group.launches[at].clone().starter(words).spawn());
    }
    let run = |user: &str, words: &[&str]| {
        let mut command = Command::new("sh");
        command.args(["-c", r#". "$0" && exec "$@""#]).arg(frozen.path(user));
        command.arg(env!("CARGO_BIN_EXE_ferrolite")).args(words);
        let output = command.env("FERROLITE_CA_CERT", "").output().unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let shell = |sql| run("site/app.env", &["shell", "-i", "-json", sql]);
    poll("the cluster", LIMIT, || {
        let report = run("site/monitor.env", &["status", "-insecure"]);
        (report.matches(" follower ").count() == 2 && shell("SELECT 7 * 6").contains("42"))
            .then_some(())
    });
    shell("CREATE TABLE pets (id INTEGER PRIMARY KEY, mother REFERENCES pets)");
    shell("INSERT INTO pets VALUES (1, NULL)");
    let refusal = shell("INSERT INTO pets VALUES (2, 99)");
    assert!(refusal.contains("FOREIGN KEY"), "{refusal}");
    let rows = shell("SELECT id FROM pets");
    assert_eq!(serde_json::from_str(&rows).ok(), Some(json!([{"id": 1}])), "{rows}");
    poll("a backup", LIMIT, || fs::read_dir(frozen.path("backups")).ok()?.next()?.ok());
}

#[test]
fn folders_from_init_of_0_6_0_start_as_they_are() {
    assert_site_starts("site-ec1be476");
}

#[test]
fn folders_from_init_of_0_7_0_start_as_they_are() {
    assert_site_starts("site-bae9ac86");
}

#[test]
fn folders_from_init_of_0_8_0_start_as_they_are() {
    ["site-level-9", "site-13643cef"].into_iter().for_each(assert_site_starts);
}
