//! All nodes of a cluster use the same extensions at the same place of the log, whatever operators
//! do to single nodes.

use crate::support::databases;
use crate::support::extension::compile;
use crate::support::group::{FEW_JOINS, Group, LIMIT, applied, execute_until_done, query, status};
use crate::support::{Launch, Node, TempDir, poll};
use serde_json::{Value, json};
use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;

fn flag(library: &Path) -> String {
    format!("-extensions-path={}", library.display())
}

/// Restarts a node with these flags, in a cluster that goes on.
fn restart(group: &mut Group, at: usize, flags: &[&str]) {
    group.stop(at);
    group.replan(at, flags);
    group.restart(at);
}

/// What a node answers to a write of `edition()`.
fn write_edition(node: &Node) -> Value {
    let sql = json!(["INSERT INTO t(x) VALUES(edition())"]).to_string();
    poll("an answer of the cluster", LIMIT, || {
        let reply = node.client().post("/db/execute", &sql).ok()?;
        (reply.status == 200).then(|| reply.json()["results"][0].clone())
    })
}

fn editions(node: &Node) -> Value {
    query(node, "level=strong", "SELECT group_concat(x) FROM t")["results"][0]["values"][0][0]
        .clone()
}

/// Waits until all nodes use a set of extensions that begins later than `after`.
fn wait_agreed(group: &Group, after: u64) -> u64 {
    let since = |at: usize| status(group.node(at), "extensions.since_index").as_u64();
    poll("all nodes to use the same extensions", LIMIT, || {
        let first = since(0).filter(|index| *index > after)?;
        (0..group.nodes.len()).all(|at| since(at) == Some(first)).then_some(first)
    })
}

#[test]
fn extensions_are_introduced_replaced_and_removed_node_by_node() {
    let dir = TempDir::new("editions");
    let old = flag(&compile(&dir.path().join("1"), "sample.so", &["EDITION=1"]));
    let new = flag(&compile(&dir.path().join("2"), "sample.so", &["EDITION=2"]));
    let mut group = Group::start("rolling", 3, &[]);
    execute_until_done(group.node(0), "CREATE TABLE t(id INTEGER PRIMARY KEY, x)");
    for at in 0..3 {
        let unknown = json!({"error": "no such function: edition"});
        assert_eq!(write_edition(group.node(at)), unknown, "{at} nodes have it");
        restart(&mut group, at, &[&old]);
        if at < 2 {
            let here = query(group.node(at), "level=none", "SELECT edition()");
            assert_eq!(here["results"][0]["values"], json!([[1]]), "reads need no agreement");
            // At first, the others may not have answered.
            let wait = poll("the difference to be noticed", LIMIT, || {
                let wait = status(group.node(at), "extensions.wait");
                wait.as_str().filter(|wait| wait.contains("has none")).map(str::to_owned)
            });
            assert!(wait.contains("different extensions"), "{wait}");
            group.node(at).wait_raised("extensions");
        }
    }
    let since = wait_agreed(&group, 0);
    (0..3).for_each(|at| group.node(at).wait_cleared("extensions"));
    for at in 0..3 {
        assert_eq!(write_edition(group.node(at))["rows_affected"], 1);
        // Also while the nodes have different files, all of them compute the same.
        restart(&mut group, at, &[&new]);
    }
    let since = wait_agreed(&group, since);
    assert_eq!(editions(group.node(0)), "1,1,1");
    assert_eq!(write_edition(group.node(0))["rows_affected"], 1);
    // A node that dies goes on from where its database was, with the extensions of that place.
    group.kill(1);
    assert_eq!(write_edition(group.node(0))["rows_affected"], 1);
    group.restart(1);
    assert_eq!(editions(group.node(1)), "1,1,1,2,2");
    group.assert_equal_copies(&["t"]);
    for at in 0..3 {
        restart(&mut group, at, &[]);
        if at < 2 {
            assert_eq!(write_edition(group.node(at))["rows_affected"], 1, "{at}");
        }
    }
    poll("all nodes to drop the extension", LIMIT, || {
        let is_gone = |at| status(group.node(at), "extensions.since_index") == json!(0);
        (0..3).all(is_gone).then_some(())
    });
    assert!(since > 0);
    assert_eq!(write_edition(group.node(2)), json!({"error": "no such function: edition"}));
    assert_eq!(editions(group.node(2)), "1,1,1,2,2,2,2");
    group.assert_equal_copies(&["t"]);
}

#[test]
fn nodes_that_form_a_cluster_have_the_extension_when_they_are_ready() {
    let dir = TempDir::new("formed");
    let library = flag(&compile(dir.path(), "sample.so", &[]));
    let mut launches: Vec<_> =
        (0..3).map(|at| Launch::new(&dir.path().join(format!("n{at}")), &[])).collect();
    let addresses = launches.iter().map(|launch| format!("127.0.0.1:{}", launch.raft_port));
    let join = format!("-join={}", addresses.collect::<Vec<_>>().join(","));
    for (at, launch) in launches.iter_mut().enumerate() {
        let id = format!("-node-id=n{at}");
        let ports = (launch.http_port, launch.raft_port);
        *launch = Launch::new(&launch.dir, &[&id, &join, "-bootstrap-expect=3", &library]);
        (launch.http_port, launch.raft_port) = ports;
    }
    let mut nodes: Vec<_> = launches.iter().map(Launch::spawn).collect();
    nodes[2].wait_ready();
    nodes[2].execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(edition())"]"#);
    nodes.iter_mut().for_each(Node::wait_ready);
    assert_eq!(editions(&nodes[0]), "1");
}

#[test]
fn a_new_node_needs_the_extensions_of_the_cluster_but_no_earlier_ones() {
    let dir = TempDir::new("joins");
    let old = flag(&compile(&dir.path().join("1"), "sample.so", &["EDITION=1"]));
    let new = flag(&compile(&dir.path().join("2"), "sample.so", &["EDITION=2"]));
    let mut group = Group::start("joiner", 1, &[&old]);
    execute_until_done(group.node(0), "CREATE TABLE t(id INTEGER PRIMARY KEY, x)");
    assert_eq!(write_edition(group.node(0))["rows_affected"], 1);
    restart(&mut group, 0, &[&new]);
    assert_eq!(write_edition(group.node(0))["rows_affected"], 1, "at once");
    let join = format!("-join={}", group.raft_address(0));
    let flags = [join.as_str(), FEW_JOINS[0], FEW_JOINS[1], "-node-id=other"];
    let exit = Launch::new(&dir.path().join("n"), &flags).spawn().wait_exit();
    assert_eq!(exit.code, Some(1));
    assert!(
        exit.log.contains("the cluster uses these extensions of SQLite: sample.so ("),
        "{}",
        exit.log
    );
    assert!(exit.log.contains("others: none"), "{}", exit.log);
    // The log still has the write with the first edition.
    group.add(&[&new]);
    group.wait_voters(2);
    assert_eq!(write_edition(group.node(1))["rows_affected"], 1);
    assert_eq!(editions(group.node(1)), "1,2,2");
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_node_without_the_extensions_of_its_log_stops_and_says_which() {
    let dir = TempDir::new("lost");
    let library = flag(&compile(dir.path(), "sample.so", &[]));
    let mut group = Group::start("lost-copy", 1, &[&library]);
    execute_until_done(group.node(0), "CREATE TABLE t(id INTEGER PRIMARY KEY, x)");
    write_edition(group.node(0));
    group.kill(0);
    group.replan(0, &[]);
    std::fs::remove_dir_all(group.data(0).join("extensions-kept")).expect("it was made");
    let exit = group.launches[0].spawn().wait_exit();
    assert_eq!(exit.code, Some(1));
    let text = "the log needs extensions of SQLite that are missing here: sample.so (";
    assert!(exit.log.contains(text) && exit.log.contains("-extensions-path"), "{}", exit.log);
    group.replan(0, &[&library]);
    group.restart(0);
    write_edition(group.node(0));
    assert_eq!(editions(group.node(0)), "1,1");
}

/// SQLite asks whether a client may call a function even if there is none of this name. The answer
/// must not depend on the libraries that a process has loaded.
#[test]
fn a_function_that_only_one_node_knows_makes_no_difference_in_definitions() {
    let dir = TempDir::new("one-knows");
    let library = flag(&compile(dir.path(), "sample.so", &[]));
    let mut group = Group::start("one-node-knows", 2, &[]);
    restart(&mut group, 0, &[&library]);
    for sql in [
        "CREATE TABLE t(x, y DEFAULT (edition()))",
        "INSERT INTO t VALUES(1, 2)",
        "ALTER TABLE t ADD COLUMN z",
        "ALTER TABLE t DROP COLUMN z",
    ] {
        execute_until_done(group.node(0), sql);
    }
    for at in 0..2 {
        assert_eq!(editions(group.node(at)), "1");
    }
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_database_that_only_one_node_could_use_is_not_loaded() {
    let dir = TempDir::new("one-could");
    let library = flag(&compile(dir.path(), "sample.so", &[]));
    let mut group = Group::start("one-node-could", 2, &[]);
    // SQLite itself would not make this table without the extension.
    let file = databases::made(
        "CREATE TABLE t(x CHECK(max(x, 1))); PRAGMA writable_schema = ON;
         UPDATE sqlite_schema SET sql = replace(sql, 'max(x, 1)', 'edition()')",
    );
    restart(&mut group, 0, &[&library]);
    let reply = databases::load(group.node(0), "", &[], &file);
    assert!(reply.text().contains("no such function: edition"), "{}", reply.text());
    restart(&mut group, 1, &[&library]);
    wait_agreed(&group, 0);
    let reply = databases::load(group.node(0), "", &[], &file);
    assert_eq!((reply.status, reply.text().as_str()), (200, r#"{"results":[]}"#));
}

#[test]
fn copies_of_the_extensions_in_force_are_kept_however_many_files_are_new() {
    let dir = TempDir::new("many");
    let library = compile(dir.path(), "sample.so", &[]);
    let mut group = Group::start("many-copies", 2, &[&flag(&library)]);
    execute_until_done(group.node(0), "CREATE TABLE t(id INTEGER PRIMARY KEY, x)");
    wait_agreed(&group, 0);
    let many = dir.path().join("many");
    std::fs::create_dir(&many).expect("it is writable");
    let bytes = std::fs::read(&library).expect("it is there");
    for number in 0..40 {
        // What follows the end of a library does not matter to it.
        let other = [&bytes[..], &[number]].concat();
        std::fs::write(many.join(format!("{number}.so")), other).expect("it is writable");
    }
    for _ in 0..2 {
        restart(&mut group, 1, &[&flag(&many)]);
        assert_eq!(write_edition(group.node(1))["rows_affected"], 1);
    }
    assert_eq!(editions(group.node(1)), "1,1");
    assert!(!group.node(1).log().contains("missing here"), "{}", group.node(1).log());
    group.assert_equal_copies(&["t"]);
}

#[test]
fn a_restore_replays_the_log_with_the_extensions_that_it_is_given() {
    let dir = TempDir::new("restored");
    let library = compile(dir.path(), "sample.so", &[]);
    let store = dir.path().join("backups");
    let config = dir.path().join("backup.json");
    let settings = json!({"version": 1, "type": "file", "continuous": true, "lag": "1s", "sub": {"dir": store}});
    std::fs::write(&config, settings.to_string()).expect("it is writable");
    let backup = format!("-auto-backup={}", config.display());
    // A base backup from before the first write could be replaced by one after `edition()`.
    let mut group = Group::start("archived", 1, &[&flag(&library)]);
    execute_until_done(group.node(0), "CREATE TABLE t(id INTEGER PRIMARY KEY, x)");
    restart(&mut group, 0, &[&flag(&library), &backup]);
    let run = |arguments: &[&OsStr]| {
        let server = env!("CARGO_BIN_EXE_ferrolite");
        let output = Command::new(server).args(arguments).output().expect("it runs");
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&text).into_owned())
    };
    poll("a first copy", LIMIT, || run(&["backups".as_ref(), store.as_ref()]).0.then_some(()));
    write_edition(group.node(0));
    // It is replaced by another version with the same name.
    let newer = compile(&dir.path().join("newer"), "sample.so", &["EDITION=2"]);
    restart(&mut group, 0, &[&flag(&newer), &backup]);
    write_edition(group.node(0));
    let last = applied(group.node(0)).to_string();
    poll("the last write to be sent", LIMIT, || {
        let (_, table) = run(&["backups".as_ref(), store.as_ref()]);
        table.split_whitespace().any(|word| word == last).then_some(())
    });
    group.stop(0);
    let both = format!("{},{}", flag(&library), newer.display());
    let (without, with, flag) = (dir.path().join("without"), dir.path().join("with"), flag(&newer));
    let (done, text) = run(&["restore".as_ref(), store.as_ref(), without.as_ref()]);
    assert!(
        !done && text.contains("needs extensions of SQLite that are missing here: sample.so"),
        "{text}"
    );
    let (done, text) = run(&["restore".as_ref(), flag.as_ref(), store.as_ref(), with.as_ref()]);
    assert!(!done, "it needs the older one, too: {text}");
    let (done, text) = run(&["restore".as_ref(), both.as_ref(), store.as_ref(), with.as_ref()]);
    assert!(done, "{text}");
    let node = Node::start(&with, &[&flag]);
    assert_eq!(write_edition(&node)["rows_affected"], 1);
    assert_eq!(editions(&node), "1,2,2");
}

#[test]
fn a_copy_whose_indexes_need_an_extension_is_verified_with_it() {
    let dir = TempDir::new("verified");
    let library = flag(&compile(dir.path(), "sample.so", &[]));
    let (store, config) = (dir.path().join("backups"), dir.path().join("backup.json"));
    let settings = json!({"version": 1, "type": "file", "continuous": true, "sub": {"dir": store}});
    std::fs::write(&config, settings.to_string()).expect("it is writable");
    let mut group = Group::start("verified-node", 1, &[&library]);
    execute_until_done(group.node(0), "CREATE TABLE t(id INTEGER PRIMARY KEY, x)");
    execute_until_done(group.node(0), "CREATE INDEX turned ON t(rot13(x))");
    execute_until_done(group.node(0), "INSERT INTO t(x) VALUES('tea')");
    restart(&mut group, 0, &[&library, &format!("-auto-backup={}", config.display())]);
    poll("a copy that the node has tried out", LIMIT, || {
        let is_good = status(group.node(0), "continuous_backups.verified.ok").as_bool();
        is_good.filter(|is_good| *is_good)
    });
    let verify = |flags: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_ferrolite"));
        let output = command.arg("verify").args(flags).arg(&store).output().expect("it runs");
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&text).into_owned())
    };
    let (done, text) = verify(&[]);
    assert!(!done && text.contains("rot13"), "{text}");
    let (done, text) = verify(&[&library]);
    assert!(done, "{text}");
}
