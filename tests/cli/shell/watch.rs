//! `.changes` shows what happens, in a terminal and in a pipe.

use crate::support::group::STEADY;
use crate::support::shell::Place;
use crate::support::terminal::Terminal;
use crate::support::{Node, poll};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const CTRL_C: &str = "\x03";
const LIST: &str = "-changes-size=64MB";

fn write(node: &Node, statement: &str) {
    let body = serde_json::json!([statement]).to_string();
    poll("a write", LIMIT, || {
        let reply = node.client().post("/db/execute", &body).ok()?;
        (reply.status == 200 && !reply.text().contains("\"error\"")).then_some(())
    });
}

#[test]
fn changes_are_shown_until_ctrl_c() {
    let place = Place::with_flags(&[LIST]);
    place.print(&["CREATE TABLE pets(id INTEGER PRIMARY KEY, name); CREATE TABLE cars(id)"], "");
    let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
    let mut terminal = Terminal::start(command.args(["shell", &place.url()]), 80);
    terminal.see("leader> ");
    terminal.keys(".changes petz\r");
    terminal.see("no such table: petz");
    terminal.see("leader> ");
    terminal.keys(".changes PETS\r");
    terminal.see("Ctrl-C ends it.");
    write(&place.node, "INSERT INTO cars VALUES(1)");
    write(&place.node, "INSERT INTO pets(name) VALUES('fiona')");
    write(&place.node, "UPDATE pets SET name = x'00ff'");
    let before = terminal.see("INSERT pets 1: id=1, name='fiona'");
    assert!(!before.contains("cars"), "{before}");
    terminal.see("UPDATE pets 1: name='fiona' -> X'00FF'");
    terminal.keys(CTRL_C);
    terminal.see("leader> ");
    terminal.keys("SELECT 4000 + 2 AS x;\r");
    terminal.see("4002");
}

#[test]
fn a_script_reads_changes_from_a_pipe() {
    let place = Place::with_flags(&[LIST]);
    place.print(&["CREATE TABLE t(x)"], "");
    let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
    command.args(["shell", &place.url(), ".mode json", ".changes"]);
    let piped = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = piped.spawn().expect("the program starts");
    let mut said = String::new();
    let mut errors = BufReader::new(child.stderr.take().expect("it is piped"));
    errors.read_line(&mut said).expect("a line");
    assert!(said.starts_with("Watching"), "{said}");
    write(&place.node, "INSERT INTO t VALUES(1)");
    let mut line = String::new();
    let mut output = BufReader::new(child.stdout.take().expect("it is piped"));
    output.read_line(&mut line).expect("a line");
    let change: serde_json::Value = serde_json::from_str(&line).expect("JSON");
    assert_eq!((&change["op"], &change["after"]["x"]), (&"INSERT".into(), &1.into()), "{line}");
    // The reader goes, and that ends the shell.
    drop(output);
    poll("the shell ends", LIMIT, || {
        write(&place.node, "INSERT INTO t VALUES(2)");
        child.try_wait().expect("a child")
    });
}

#[test]
fn without_a_list_the_shell_says_how_to_get_one() {
    let place = Place::new();
    let outcome = place.shell(&[".changes"], "");
    assert_eq!(outcome.status, 1);
    assert!(
        outcome.errors.contains("start each node with -changes-size 256MB"),
        "{}",
        outcome.errors
    );
}

#[test]
fn another_node_goes_on_without_a_gap_or_a_double() {
    let mut place = Place::with_flags(&[&[LIST][..], &STEADY].concat());
    let raft = format!("localhost:{}", place.node.launch().raft_port);
    let mut others = ["b", "c"].map(|id| {
        let flags = [LIST, "-node-id", id, "-join", &raft, "-join-interval", "100ms"];
        Node::start(&place.dir.path().join(id), &[&flags[..], &STEADY].concat())
    });
    write(&place.node, "CREATE TABLE t(x)");
    let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
    let mut terminal = Terminal::start(command.args(["shell", &place.url()]), 80);
    terminal.see("leader> ");
    terminal.keys(".changes t\r");
    terminal.see("Ctrl-C ends it.");
    // Its node goes before the first change. Then the next one goes as well.
    place.node.kill9();
    terminal.see("Continuing with ");
    let next = terminal.see("\n");
    for at in 0..30 {
        write(&others[at % 2], &format!("INSERT INTO t VALUES({})", 1000 + at));
    }
    place.node = place.node.launch().start();
    let is_next = |node: &Node| next.contains(&format!(":{}", node.port()));
    let at = others.iter().position(is_next).expect("it is one of the others");
    others[at].kill9();
    let mut shown = terminal.see("Continuing with ");
    for at in 30..60 {
        write(&place.node, &format!("INSERT INTO t VALUES({})", 1000 + at));
    }
    shown.push_str(&terminal.see("x=1059\r\n"));
    let number = |line: &str| line.split_once("x=")?.1.trim().parse().ok();
    let seen: Vec<u32> = shown.lines().filter_map(number).collect();
    assert_eq!(seen, (1000..1059).collect::<Vec<_>>());
    terminal.keys(CTRL_C);
    terminal.see("> ");
}

#[test]
fn a_gap_is_reported_and_the_changes_behind_it_follow() {
    let mut place = Place::new();
    // A copy has the cluster's ID. Its changes begin at a higher index than the first node reaches.
    place.node.kill9();
    let mut copy = place.command(Path::new("cp"));
    assert!(copy.args(["-a", "data", "other"]).status().expect("cp runs").success());
    place.node = Node::start(&place.dir.path().join("data"), &[LIST]);
    let mut other = Node::start(&place.dir.path().join("other"), &[]);
    (0..30).for_each(|at| write(&other, &format!("CREATE TABLE IF NOT EXISTS t{at}(x)")));
    other.kill9();
    let other = Node::start(&place.dir.path().join("other"), &[LIST]);
    let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
    let alternative = format!("localhost:{}", other.port());
    command.args(["shell", "-a", &alternative, &place.url(), ".changes"]);
    let mut terminal = Terminal::start(&mut command, 200);
    terminal.see("Ctrl-C ends it.");
    place.node.kill9();
    terminal.see("some changes are missing");
    write(&other, "INSERT INTO t0 VALUES(4002)");
    terminal.see("x=4002");
}
