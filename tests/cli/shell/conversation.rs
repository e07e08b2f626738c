//! A person at a terminal: keys, completion, history, Ctrl-C, and other widths.

use crate::support::group::STEADY;
use crate::support::shell::Place;
use crate::support::terminal::Terminal;
use crate::support::{Node, poll};
use std::path::Path;
use std::time::Duration;

const TAB: &str = "\t";
const CTRL_C: &str = "\x03";
const CTRL_D: &str = "\x04";
const CTRL_R: &str = "\x12";
const UP: &str = "\x1b[A";

#[test]
fn keys_work_as_in_other_shells() {
    let place = Place::new();
    place.print(&["CREATE TABLE penguins(species, bill_length)"], "");
    let mut terminal = place.talk(80);
    // A statement over two lines, with completion.
    terminal.keys("INS\t INTO peng\t VALUES('gentoo',\r");
    terminal.keys("47.5);\r");
    terminal.see("1 row affected");
    terminal.see("leader> ");
    terminal.keys("SELECT bill\t FROM penguins;\r");
    terminal.see("47.5");
    terminal.see("leader> ");
    terminal.keys(&format!(".tab{TAB}\r"));
    terminal.see("penguins");
    terminal.see("leader> ");
    // History: the last command, and a search.
    terminal.keys(&format!("{UP}\r"));
    terminal.see("penguins");
    terminal.see("leader> ");
    terminal.keys(&format!("{CTRL_R}bill\r"));
    terminal.see("47.5");
    terminal.see("leader> ");
    // Ctrl-C forgets the line.
    terminal.keys(&format!("SELECT 'half{CTRL_C}"));
    terminal.see("leader> ");
    terminal.keys("SELECT 4000 + 2 AS x;\r");
    terminal.see("4002");
    terminal.see("leader> ");
    terminal.keys(CTRL_D);
    assert_eq!(terminal.end(), Some(0));
    assert!(place.read(".rqlite_history").contains("bill_length"));
}

#[test]
fn an_open_statement_has_a_continuation_prompt_and_is_one_entry_of_the_history() {
    let place = Place::new();
    let mut terminal = place.talk(80);
    terminal.keys("SELECT 4000 +\r");
    terminal.see("  ...> ");
    terminal.keys("2 FRO\t (SELECT 1);\r");
    terminal.see("4002");
    terminal.see("leader> ");
    terminal.keys(&format!("{UP}\r"));
    terminal.see("4002");
    terminal.see("leader> ");
    // Ctrl-C discards the earlier lines too.
    terminal.keys("SELECT 'half\r");
    terminal.see("still open");
    terminal.keys(CTRL_C);
    terminal.see("leader> ");
    terminal.keys("SELECT 4000 + 3;\r");
    terminal.see("4003");
    terminal.see("leader> ");
    terminal.keys(".nonsense\r");
    terminal.see("Error: unknown command");
}

#[test]
fn who_knows_other_shells_gets_along() {
    let place = Place::new();
    place.print(&["CREATE TABLE penguins(species, bill_length)"], "");
    let mut terminal = place.talk(80);
    for (keys, shown) in [
        ("SELECT 4000 + 2\r", "a semicolon ends the statement"),
        (";\r", "4002"),
        ("SELECT 'a\r", "a quote or a comment is still open"),
        ("';\r", "└"),
        ("/* .tables\r", "a quote or a comment is still open"),
        ("\\d\r*/ SELECT 4000 + 3;\r", "4003"),
        ("SHOW TABLES;\r", "penguins"),
        ("\\d penguins\r", "CREATE TABLE penguins"),
        ("\\nope\r", "unknown command: \\nope"),
        (".shcema\r", "Do you mean .schema?"),
        ("SELECT * FROM pengiuns;\r", "Do you mean penguins?"),
        ("SELECT bil_length FROM penguins;\r", "Do you mean bill_length?"),
        ("SELCT 1;\r", "Do you mean SELECT?"),
    ] {
        terminal.keys(keys);
        terminal.see(shown);
    }
}

#[test]
fn a_script_does_not_fill_the_screen_with_numbers_of_rows() {
    let place = Place::new();
    place.write("many.sql", "CREATE TABLE t(a);\nINSERT INTO t VALUES(1);\nSELECT 4000 + 2;\n");
    let mut terminal = place.talk(80);
    terminal.keys(".read many.sql\r");
    assert!(!terminal.see("4002").contains("affected"));
}

#[test]
fn ctrl_c_ends_the_query_and_not_the_shell() {
    let place = Place::new();
    let mut terminal = place.talk(80);
    terminal.keys(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n;\r",
    );
    // The node says when the query runs.
    poll("the query runs", Duration::from_secs(60), || {
        let status = place.node.client().get("/status?key=store.sqlite3.conn_pool_stats.ro.in_use");
        (status.ok()?.text() != "0").then_some(())
    });
    terminal.keys(CTRL_C);
    terminal.see("interrupted");
    terminal.see("leader> ");
    terminal.keys("SELECT 4000 + 2 AS x;\r");
    terminal.see("4002");
    poll("the query ends on the node, too", Duration::from_secs(60), || {
        let status = place.node.client().get("/status?key=store.sqlite3.conn_pool_stats.ro.in_use");
        (status.ok()?.text() == "0").then_some(())
    });
}

#[test]
fn ctrl_c_cancels_a_write_also_in_a_script_and_cancel_does_it_for_another() {
    let place = Place::with_flags(&["-write-steps-max=0"]);
    place.print(&["CREATE TABLE t(x)"], "");
    let endless = "INSERT INTO t WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT max(i) FROM n;";
    let long_write = || {
        poll("a long write", Duration::from_secs(60), || {
            let list = place.node.client().get("/db/activity").ok()?.json();
            let row = Some(&list["activity"][0]).filter(|row| row["state"] == "applying")?;
            row["id"].as_str().filter(|_| row["cancellable"] == true).map(str::to_owned)
        })
    };
    let mut terminal = place.talk(120);
    terminal.keys(&format!("{endless}\r"));
    long_write();
    terminal.keys(CTRL_C);
    terminal.see("interrupted: the statement was cancelled");
    terminal.see("leader> ");
    terminal.keys(&format!("{endless}\r"));
    let id = long_write();
    assert!(place.print(&[".mode csv", ".activity"], "").contains(&id));
    place.print(&[&format!(".cancel {id}")], "");
    terminal.see("cancelled");
    terminal.see("leader> ");
    terminal.keys(&format!("BEGIN; INSERT INTO t VALUES(4); {endless}\r"));
    poll("the statement of the transaction", Duration::from_secs(60), || {
        place.node.client().get("/db/activity").ok()?.text().contains("RECURSIVE").then_some(())
    });
    terminal.keys(CTRL_C);
    terminal.see("the transaction is rolled back");
    terminal.see("leader*> ");
    terminal.keys("COMMIT;\r");
    terminal.see("Error");

    let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
    let arguments = ["shell", &place.url(), endless, "INSERT INTO t VALUES(1)"];
    let mut script = Terminal::start(command.args(arguments), 120);
    long_write();
    script.keys(CTRL_C);
    script.see("the statement was cancelled");
    assert_eq!(script.end(), None, "the signal ends it");
    place.node.execute(r#"["INSERT INTO t VALUES(2)"]"#);
    assert_eq!(place.node.number("SELECT sum(x) FROM t"), 2);
}

#[test]
fn ctrl_c_cancels_whatever_waits_for_the_write_lock() {
    let place = Place::with_flags(&["-write-lock-idle=20s"]);
    place.write("a.csv", "x\n100\n");
    place.write("a.sql", "DELETE FROM t;");
    place.print(&["CREATE TABLE t(x)", ".backup a.db"], "");
    let post = |path: &str, body| place.node.client().post(path, body).expect("an answer");
    let lines = [
        "DELETE FROM t",
        "BEGIN; DELETE FROM t; COMMIT;",
        ".import a.csv t",
        ".restore a.sql",
        ".restore a.db",
    ];
    for (line, sum) in lines.into_iter().zip(1..) {
        let held = post("/db/transactions", r#"["INSERT INTO t VALUES(1)"]"#).json();
        let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
        let mut script = Terminal::start(command.args(["shell", &place.url(), line]), 120);
        poll("the write to wait", Duration::from_secs(60), || {
            // The parts of a load pass the lock, and are listed only briefly.
            let waits = |row: &serde_json::Value| {
                row["state"] == "waiting" && row["seconds"].as_f64() > Some(1.0)
            };
            let list = place.node.client().get("/db/activity").ok()?.json();
            list["activity"].as_array()?.iter().any(waits).then_some(())
        });
        script.keys(CTRL_C);
        script.see("interrupted");
        script.end();
        let id = held["transaction"].as_str().expect("an id");
        post(&format!("/db/transactions/{id}/commit"), "");
        place.node.execute(r#"["INSERT INTO t VALUES(0)"]"#);
        assert_eq!(place.node.number("SELECT sum(x) FROM t"), sum, "{line}");
    }
}

#[test]
fn tables_follow_the_width_and_long_ones_are_cut() {
    let place = Place::new();
    place.print(
        &["CREATE TABLE t AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 500)
           SELECT i, 'word word word word word' AS a, 'word word word' AS b, 'word word' AS c FROM n"],
        "",
    );
    let mut terminal = place.talk(40);
    terminal.keys("SELECT * FROM t;\r");
    terminal.see("40 of 500 rows, 2 of 4 columns");
    terminal.see("leader> ");
    terminal.resize(120);
    terminal.keys("SELECT * FROM t LIMIT 2;\r");
    let shown = terminal.see("└");
    assert!(shown.contains("word word word word word"), "{shown}");
    terminal.see("leader> ");
    terminal.keys(".maxrows 500\rSELECT i FROM t;\r");
    terminal.see(" 500 ");
}

#[test]
fn no_color_means_no_colours() {
    let place = Place::new();
    for (name, with_colours) in [("OTHER", true), ("NO_COLOR", false)] {
        let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
        command.env(name, "1").args(["shell", &place.url()]);
        let mut terminal = Terminal::start(&mut command, 80);
        terminal.see("leader> ");
        terminal.keys("SELECT 4000 + 2 AS x;\rSELECT y;\r");
        let shown = terminal.see("no such column");
        assert_eq!(
            shown.contains("\x1b[1;36m") && shown.contains("\x1b[31m"),
            with_colours,
            "{shown}"
        );
    }
}

#[test]
fn a_pasted_script_runs_as_a_whole() {
    let place = Place::new();
    let mut terminal = place.talk(100);
    terminal.keys("\x1b[200~CREATE TABLE t(a);\n.headers on\nINSERT INTO t VALUES(4000 + 2),\n  (1);\nSELECT a FROM t;\x1b[201~\r");
    terminal.see("2 rows affected");
    terminal.see("4002");
}

#[test]
fn the_shell_goes_to_another_node_when_its_own_has_gone() {
    let mut place = Place::with_flags(&STEADY);
    let raft = format!("localhost:{}", place.node.launch().raft_port);
    let others = ["b", "c"].map(|id| {
        let flags = ["-node-id", id, "-join", &raft, "-join-interval", "100ms"];
        Node::start(&place.dir.path().join(id), &[&flags[..], &STEADY].concat())
    });
    place.print(&["CREATE TABLE t(a)"], "");
    let mut terminal = place.talk(160);
    terminal.keys(".nodes\r");
    let shown = terminal.see("└");
    assert!(shown.contains("leader") && shown.matches("follower").count() == 2, "{shown}");
    terminal.see("leader> ");
    place.node.kill9();
    terminal.keys("INSERT INTO t VALUES(5);\r");
    terminal.see("1 row affected");
    let prompt = terminal.see("> ");
    let is_other = |node: &Node| prompt.contains(&format!(":{} ", node.port()));
    assert!(others.iter().any(is_other), "{prompt}");
}

#[test]
fn a_savepoint_at_the_prompt_holds_until_its_release() {
    let place = Place::new();
    place.print(&["CREATE TABLE t(a)"], "");
    let committed = || place.print(&["-csv", "SELECT count(*) AS n FROM t"], "");
    let mut terminal = place.talk(80);
    for (keys, result) in [
        ("SAVEPOINT s; INSERT INTO t VALUES(1);\r", "1 row affected"),
        ("COMMIT now;\r", "syntax error"),
    ] {
        terminal.keys(keys);
        terminal.see(result);
        terminal.see("leader*> ");
        assert_eq!(committed(), "n\n0\n");
    }
    terminal.keys("RELEASE s;\r");
    terminal.see("leader> ");
    assert_eq!(committed(), "n\n1\n");
}

#[test]
fn begin_at_the_prompt_holds_until_commit() {
    let place = Place::with_flags(&["-transaction-idle=10s"]);
    place.print(&["CREATE TABLE t(a)"], "");
    let committed = || place.print(&["-csv", "SELECT total(a) AS n FROM t"], "");
    let mut terminal = place.talk(80);
    terminal.keys("BEGIN; INSERT INTO t VALUES(4000); CREATE TABLE penguins(a);\r");
    terminal.see("1 row affected");
    terminal.see("leader*> ");
    assert_eq!(committed(), "n\n0.0\n");
    // A person thinks for longer than a node waits for a silent client.
    std::thread::sleep(Duration::from_secs(12));
    for (keys, result) in [("SELECT b;\r", "no such column"), ("SELECT a + 2 FROM t;\r", "4002")] {
        terminal.keys(keys);
        terminal.see(result);
        terminal.see("leader*> ");
    }
    terminal.keys(".tables\r");
    terminal.see("penguins");
    terminal.see("leader*> ");
    terminal.keys("COMMIT;\r");
    terminal.see("leader> ");
    assert_eq!(committed(), "n\n4000.0\n");
    for end in ["ROLLBACK;\r", CTRL_D] {
        terminal.keys("BEGIN IMMEDIATE; DELETE FROM t;\r");
        terminal.see("1 row affected");
        terminal.see("leader*> ");
        terminal.keys(end);
        terminal.see(if end == CTRL_D { "was rolled back" } else { "leader> " });
        assert_eq!(committed(), "n\n4000.0\n");
    }
}
