//! A script that cannot be run as written fails, and has destroyed nothing.

use crate::support::poll;
use crate::support::shell::{Place, run};
use std::io::Write;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

const TABLE: &str =
    "CREATE TABLE t(id INTEGER PRIMARY KEY, v); INSERT INTO t VALUES(1, '+49 30 1');";

fn with_a_row(flags: &[&str]) -> Place {
    let place = Place::with_flags(flags);
    place.print(&[TABLE], "");
    place
}

#[track_caller]
fn keeps_the_row(place: &Place, script: &str, error: &str) {
    let outcome = place.shell(&[], script);
    assert!(outcome.status == 1 && outcome.errors.contains(error), "{script}: {}", outcome.errors);
    assert_eq!(place.node.number("SELECT count(*) FROM t"), 1, "{script}");
}

#[test]
fn a_write_commits_only_when_its_rows_are_delivered() {
    let place = with_a_row(&[]);
    for (target, error) in [
        (".once gone.csv", "formula"),
        (".once gone.json", "two columns"),
        (".mode json", "two columns"),
        (".once /dev/full", "No space"),
        (".once |false", "exit status: 1"),
        (".once |cat; exit 3", "exit status: 3"),
        (".output |cat", "use .once"),
    ] {
        keeps_the_row(&place, &format!("{target}\nDELETE FROM t RETURNING v, v;"), error);
    }
    place.print(&["-list"], ".once |cat > kept\nDELETE FROM t RETURNING v;");
    assert_eq!(place.read("kept"), "+49 30 1\n");
    assert_eq!(place.node.number("SELECT count(*) FROM t"), 0);
}

#[test]
fn a_commit_waits_for_the_program_that_has_its_rows() {
    let place = with_a_row(&[]);
    let script = |program: &str, export: &str, end: &str| {
        format!("BEGIN IMMEDIATE;\n.output |{program}\n{export}\nDELETE FROM t;\nCOMMIT;\n{end}")
    };
    for export in ["SELECT v FROM t;", ".dump"] {
        for (end, error) in
            [("", "status: 3"), (".output", "status: 3"), ("SELECT 1;", ".output before COMMIT")]
        {
            keeps_the_row(&place, &script("cat; exit 3", export, end), error);
        }
    }
    for end in ["", ".output\nSELECT 1;"] {
        place.print(&["-list"], &script("cat > kept", "SELECT v FROM t;", end));
        assert_eq!(place.read("kept"), "+49 30 1\n");
        place.print(&["INSERT INTO t VALUES(1, '+49 30 1')"], "");
    }
}

#[test]
fn a_file_that_is_read_at_the_prompt_discards_no_temporary_table() {
    let place = with_a_row(&[]);
    place.write("m.sql", "BEGIN; CREATE TEMP TABLE k AS SELECT * FROM t; DELETE FROM t; COMMIT;");
    let mut terminal = place.talk(200);
    terminal.keys(".read m.sql\r");
    terminal.see("temporary");
    assert_eq!(place.node.number("SELECT count(*) FROM t"), 1);
}

#[test]
fn a_load_loses_neither_child_rows_nor_temporary_ones() {
    let rebuild = "BEGIN; CREATE TABLE n(id INTEGER PRIMARY KEY); INSERT INTO n SELECT id FROM p;
                   DROP TABLE p; ALTER TABLE n RENAME TO p; COMMIT;";
    let (on, off) = ("PRAGMA foreign_keys = ON;", "PRAGMA foreign_keys = OFF;");
    for keys in ["-fk", "-fk=false"] {
        let place = Place::with_flags(&[keys]);
        let family = "CREATE TABLE p(id INTEGER PRIMARY KEY); INSERT INTO p VALUES(1);
                      CREATE TABLE t(p REFERENCES p ON DELETE CASCADE); INSERT INTO t VALUES(1);";
        place.print(&[family], "");
        place.write("f.sql", "CREATE TEMP TABLE k AS SELECT * FROM t; DELETE FROM t;");
        keeps_the_row(&place, ".restore f.sql", "temporary");
        for (before, after) in [(on, ""), (&format!("{off}{on}"), ""), (off, on)] {
            place.write("f.sql", format!("{before}{rebuild}{after}"));
            place.print(&[".restore f.sql"], "");
            assert_eq!(place.node.number("SELECT count(*) FROM t"), 1, "{keys}: {before}");
        }
    }
}

#[test]
fn a_script_does_not_go_on_in_another_cluster_at_the_same_address() {
    let mut place = with_a_row(&[]);
    let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
    command.args(["shell", &place.url()]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut shell = command.spawn().expect("it starts");
    let mut stdin = shell.stdin.take().expect("it is piped");
    stdin.write_all(b"SELECT 1;\n.backup done\n").expect("it reads");
    let done = place.dir.path().join("done");
    poll("the first lines", Duration::from_secs(60), || done.exists().then_some(()));
    place.node.kill9();
    std::fs::remove_dir_all(place.dir.path().join("data")).expect("it exists");
    place.node = place.node.launch().start();
    place.print(&[TABLE], "");
    stdin.write_all(b"DELETE FROM t;\n").expect("it reads");
    drop(stdin);
    let errors = String::from_utf8(shell.wait_with_output().expect("it ends").stderr);
    assert!(errors.expect("UTF-8").contains("is not in the cluster"));
    assert_eq!(place.node.number("SELECT count(*) FROM t"), 1);
}

#[test]
fn the_counters_are_unknown_after_a_failed_write() {
    let place = with_a_row(&[]);
    for call in ["last_insert_rowid()", "changes()"] {
        let script =
            format!(".bail off\nINSERT OR FAIL INTO t VALUES(NULL, 0), (1, 0); SELECT {call};");
        let errors = place.shell(&[], &script).errors;
        assert!(errors.contains(&format!("{call} cannot see")), "{errors}");
    }
}

#[test]
fn a_script_that_loses_its_reader_fails_unless_it_ends_there() {
    let place = with_a_row(&[]);
    let many = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 200000) SELECT i FROM n";
    for (rest, status) in [("'DELETE FROM t'", 1), (".quit", 0), ("", 0)] {
        let (binary, url) = (env!("CARGO_BIN_EXE_ferrolite"), place.url());
        let line = format!("set -o pipefail; {binary} shell {url} -csv '{many}' {rest} | head -1");
        let outcome = run(place.command(Path::new("bash")).args(["-c", &line]), "");
        assert_eq!(outcome.status, status, "{rest}: {}", outcome.errors);
    }
}

#[test]
fn the_last_commit_drops_temporary_tables_in_any_order() {
    let place = with_a_row(&["-fk"]);
    for body in [
        "CREATE TEMP TABLE b(p REFERENCES a); CREATE TEMP TABLE a(id INTEGER PRIMARY KEY);
         INSERT INTO a VALUES(1); INSERT INTO b VALUES(1);",
        "CREATE TEMP TABLE k AS SELECT 1; SAVEPOINT s; DROP TABLE k; ROLLBACK TO s;",
        "CREATE TEMP TABLE k AS SELECT 1; SAVEPOINT s; ALTER TABLE k RENAME TO l; ROLLBACK TO s;",
    ] {
        place.print(&[], &format!("BEGIN; {body} INSERT INTO t(v) VALUES(0); COMMIT;"));
    }
    assert_eq!(place.node.number("SELECT count(*) FROM t"), 4);
}

#[test]
fn a_file_that_cannot_join_a_transaction_says_where_it_belongs() {
    let place = with_a_row(&[]);
    for file in ["PRAGMA writable_schema=ON;", "VACUUM;"] {
        place.write("f.sql", file);
        keeps_the_row(&place, "BEGIN; DELETE FROM t;\n.restore f.sql\nCOMMIT;", "before BEGIN");
    }
}

#[test]
fn a_script_ignores_foreign_keys_within_a_transaction_as_sqlite_does() {
    let script =
        "PRAGMA foreign_keys = ON; BEGIN; PRAGMA foreign_keys = OFF; PRAGMA foreign_keys; END;";
    let outcome = Place::new().shell(&["-list"], script);
    assert_eq!((outcome.status, &*outcome.out, &*outcome.errors), (0, "1\n", ""));
}
