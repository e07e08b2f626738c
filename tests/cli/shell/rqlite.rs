//! The shell under the name `rqlite`: every command and format that its scripts know.

use crate::support::shell::{Outcome, Place, run};
use std::path::PathBuf;

impl Place {
    fn rqlite(&self, arguments: &[&str], input: &str) -> Outcome {
        let link: PathBuf = self.dir.path().join("rqlite");
        // It may exist already.
        let _ = std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_ferrolite"), &link);
        run(self.command(&link).args(arguments), input)
    }

    /// What a line prints, without greeting and farewell.
    fn answer(&self, line: &str) -> String {
        let port = self.node.port().to_string();
        let outcome = self.rqlite(&["-H", "localhost", "--port", &port], &format!("{line}\n"));
        assert_eq!((outcome.status, outcome.errors.as_str()), (0, ""), "{line}");
        let greeting = format!(
            "Welcome to the rqlite CLI.\nEnter \".help\" for usage hints.\nConnected to http://localhost:{port} running version v10.3.0+ferrolite.{}\n",
            env!("CARGO_PKG_VERSION")
        );
        let rest = outcome.out.strip_prefix(&greeting);
        let rest = rest.unwrap_or_else(|| panic!("no greeting: {}", outcome.out));
        rest.strip_suffix("bye~\n").expect("a farewell").to_owned()
    }
}

#[test]
fn every_command_prints_what_scripts_expect() {
    let place = Place::new();
    let dump = "PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n\
        CREATE TABLE foo (id INTEGER NOT NULL PRIMARY KEY, name TEXT);\n\
        INSERT INTO \"foo\" VALUES(1,'fiona');\nCOMMIT;\n";
    place.write("dump.sql", dump);
    place.write(
        "read.sql",
        "-- a comment\n\nINSERT INTO foo(name) VALUES('x')\nSELECT COUNT(*) FROM foo\n",
    );
    let grid = "+----+-------+\n| id | name  |\n+----+-------+\n| 1  | fiona |\n+----+-------+\n";
    // Whole output, or with `...` a part of it.
    for (line, expected) in [
        (".help", "...Show"),
        (".ready", "ready\n"),
        (".consistency", "weak\n"),
        (".consistency strong\n.consistency", "strong\n"),
        (
            ".consistency x",
            "ERR! invalid consistency 'x'. Use 'none', 'weak', 'linearizable', or 'strong'\n",
        ),
        (".mode", "column\n"),
        (".mode x", "ERR! invalid mode 'x'. Use 'column', 'csv', 'json', or 'line'\n"),
        (".timer", "off\n"),
        (".timer on\n.timer", "on\n"),
        (".changes x", "ERR! invalid option 'x'. Use 'on' or 'off' (default)\n"),
        (
            ".show",
            "  blobarray: off\n  changes: off\n  consistency: weak\n  forcewrites: off\n  mode: column\n  output: stdout\n  timer: off\n",
        ),
        (".nodes", "...api_addr"),
        (".status", "...build:\n"),
        (".status store", "store:\n..."),
        (".expvar", "...cmdline"),
        (".expvar http", "http:\n..."),
        (".leader", "...leader: true"),
        (".extensions", ""),
        (".schema", "...sql"),
        (".indexes", "...sql"),
        (".restore dump.sql", "...Database restored successfully.\n"),
        (".tables", "+------+\n| name |\n+------+\n| foo  |\n+------+\n"),
        (".schema", "...CREATE TABLE foo (id INTEGER NOT NULL PRIMARY KEY, name TEXT)"),
        ("SELECT * FROM foo", grid),
        ("select * from foo;", grid),
        (".mode csv\nSELECT NULL AS a, 'x,y' AS b", "a,b\nNULL,\"x,y\"\n"),
        (".mode line\nSELECT 1 AS a, 2 AS bb", " a = 1\nbb = 2\n"),
        (".mode json\nSELECT 1 AS a", "[\n  {\n    \"a\": 1\n  }\n]\n"),
        (
            "SELECT NULL AS a, x'00ff' AS b FROM foo WHERE id = 5",
            "+---+---+\n| a | b |\n+---+---+\n",
        ),
        ("INSERT INTO foo(name) VALUES('declan')", "1 row affected\n"),
        ("UPDATE foo SET name = name", "2 rows affected\n"),
        ("DELETE FROM foo WHERE id = 9", "0 row affected\n"),
        (".changes on\nINSERT INTO foo(name) VALUES('a')", "1 row affected\nlast insert ID: 3\n"),
        (".timer on\nINSERT INTO foo(name) VALUES('b')", "1 row affected (0...."),
        ("PRAGMA foreign_keys=ON\nPRAGMA analysis_limit(9);", "0 row affected\n0 row affected\n"),
        (".changes on\nPRAGMA foreign_keys=OFF", "0 row affected\nlast insert ID: 0\n"),
        (".timer on\nSELECT 1", "...Run Time: 0...."),
        (".forcewrites on\nDELETE FROM foo WHERE id > 2", "2 rows affected\n"),
        ("SELECT * FROM nope", "Error: no such table: nope\n"),
        (".read read.sql", "1 row affected\n...3..."),
        (".read", "ERR! please specify an input file to read from\n"),
        (".backup copy.db", "backup file written successfully\n"),
        (".backup", "ERR! please specify an output file for the backup\n"),
        (".dump", "ERR! please specify an output file for the SQL text\n"),
        (".dump a.sql foo", "SQL text file written successfully\n"),
        (".restore", "ERR! please specify an input file to restore from\n"),
        (".boot", "ERR! please specify an input file to boot with\n"),
        (".boot dump.sql", "ERR! dump.sql is not a valid SQLite file\n"),
        (".boot copy.db", "Node booted successfully.\n"),
        (".restore copy.db", "Database restored successfully.\n"),
        (".remove nobody", "ERR! nobody is not a member..."),
        (".snapshot x", "ERR! invalid trailing logs value: x\n"),
        (".snapshot 5", ""),
        (".reap", "snapshots reaped: ..."),
        (".stepdown nobody", "ERR! server responded with: 500..."),
        (".sysdump", "ERR! please specify an output file for the sysdump\n"),
        (".sysdump sys.txt", ""),
        (".output a.txt\nSELECT 1 AS a\n.output stdout", ""),
        ("\n   \nquit", ""),
        ("EXIT", ""),
        (".nonsense", "ERR! unknown command: .nonsense..."),
    ] {
        let found = place.answer(line);
        let is_match = match expected.split_once("...") {
            None => found == expected,
            Some((begin, rest)) => {
                let rest = rest.trim_end_matches("...");
                found.starts_with(begin) && found[begin.len()..].contains(rest)
            }
        };
        assert!(is_match, "{line}\nexpected:\n{expected}\nfound:\n{found}");
    }
    assert_eq!(place.read("a.txt"), "+---+\n| a |\n+---+\n| 1 |\n+---+\n");
    assert!(place.read("a.sql").contains("INSERT INTO \"foo\" VALUES(1,'fiona');"));
    let sysdump = place.read("sys.txt");
    assert!(sysdump.contains(&"=".repeat(41)) && sysdump.contains("Status: 200"), "{sysdump}");
}

#[test]
fn the_counters_are_right_after_a_line_of_several_statements() {
    let place = Place::new();
    place.list("CREATE TABLE t(a)");
    let line = "INSERT INTO t VALUES(1), (2); UPDATE t SET a = 0 WHERE a = 1";
    let out = place.answer(&format!("{line}\nSELECT last_insert_rowid() || '/' || changes()"));
    assert!(out.contains("2/1"), "{out}");
}

#[test]
fn flags_and_variables_name_the_node() {
    let place = Place::new();
    let url = place.url();
    let outcome = place.rqlite(&["--version"], "");
    assert!(outcome.out.starts_with("Version v10") && outcome.out.contains(", commit "));
    assert!(place.rqlite(&["--help"], "").out.contains("--alternatives"));
    assert_eq!(place.rqlite(&["--nonsense"], "").status, 1);
    let link = place.dir.path().join("rqlite");
    let outcome = run(place.command(&link).env("RQLITE_HOST", &url), "SELECT 1");
    assert!(outcome.out.contains("| 1 |"), "{}", outcome.out);
    let host = url.trim_start_matches("http://");
    assert_eq!(run(place.command(&link).env("RQLITE_HOST", host), "").status, 1);
    // Nobody listens there.
    assert_eq!(place.rqlite(&["-p", "1"], "SELECT 1").status, 1);
}

#[test]
fn a_transaction_over_several_lines_runs_whole_or_not_at_all() {
    let place = Place::new();
    place.print(&["CREATE TABLE t AS SELECT 0 AS a"], "");
    place.write("five.sql", "UPDATE t SET a = 5;");
    place.write("seven.csv", "7\n");
    for (script, results, errors, value) in [
        ("BEGIN\nDELETE FROM t\nROLLBACK", 3, 0, 0),
        ("BEGIN WORK;\nDELETE FROM t;\nROLLBACK WORK;", 3, 0, 0),
        ("BEGIN; DELETE FROM t\nDELETE FROM t; ROLLBACK", 4, 0, 0),
        ("BEGIN IMMEDIAT\nDELETE FROM t\nCOMMIT", 0, 3, 0),
        ("BEGIN; UPDATE t SET a = 1; COMMIT;", 1, 0, 1),
        ("BEGIN; DELETE FROM nope; COMMIT\nUPDATE t SET a = 2", 1, 1, 2),
        ("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\nUPDATE t SET a = 3;\nCOMMIT;", 4, 0, 3),
        ("SAVEPOINT s\nUPDATE t SET a = 4\nRELEASE s", 3, 0, 4),
        ("BEGIN\nDELETE FROM nope; COMMIT; DELETE FROM t", 1, 1, 4),
        ("DELETE FROM nope; DELETE FROM t; BEGIN\nCOMMIT", 0, 2, 4),
        ("BEGIN\nUPDATE t SET a = 0\n.restore five.sql\nCOMMIT", 5, 0, 5),
        ("UPDATE t SET a = 4\nBEGIN IMMEDIAT\n.restore five.sql\nROLLBACK", 2, 1, 4),
        ("CREATE TABLE c(\nbegin_at TEXT,\nstart TEXT)\nUPDATE t SET a = 6", 1, 3, 6),
        ("BEGIN\nDELETE FROM t\n.import seven.csv t\nUPDATE t SET a = a + 1\nCOMMIT", 4, 0, 8),
    ] {
        let out = place.answer(script);
        let found = ["affected", "Error"].map(|word| out.matches(word).count());
        assert_eq!(found, [results, errors], "{script}: {out}");
        assert_eq!(place.node.number("SELECT a FROM t"), value, "{script}");
    }
}

#[test]
fn an_oversized_import_ends_the_script_and_keeps_nothing() {
    // With this budget, an interactive transaction has the lowest limit, 12 MiB.
    let place = Place::with_flags(&["-memory-budget", "72MiB"]);
    place.list("CREATE TABLE t(n INTEGER, s TEXT); INSERT INTO t VALUES(1000, '')");
    place.write("big.csv", format!("1,{}\n", "x".repeat(100_000)).repeat(130));
    place.write("one.csv", "5,x\n");
    let script = "BEGIN\nDELETE FROM t\n.import --csv one.csv t\nUPDATE t SET n = 2 * n
.import --csv big.csv t\n.once sum.txt\nSELECT sum(n) FROM t\nDELETE FROM t WHERE n = 10\nCOMMIT";
    let outcome = place.rqlite(&["-p", &place.node.port().to_string()], script);
    assert!(outcome.out.contains("into a spare table"), "{}{}", outcome.out, outcome.errors);
    assert_eq!(place.node.number("SELECT sum(n) FROM t"), 1000);
}

#[test]
fn a_script_goes_on_after_the_errors_of_sqlite_but_not_after_a_refusal() {
    let place = Place::new();
    place.list("CREATE TABLE t AS SELECT 0 AS a");
    let copy = "CREATE TEMP TABLE x AS SELECT 1; SELECT 2";
    for (first, value) in [
        ("SELECT nope", 1),
        ("ATTACH '' AS other", 1),
        (copy, 1),
        (&format!("BEGIN; {copy}; COMMIT"), 1),
        (&format!("{copy}; DROP TABLE x"), 2),
    ] {
        let script = format!("{first}\nUPDATE t SET a = a + 1");
        let before = place.node.number("SELECT a FROM t");
        let Outcome { status, out, .. } =
            place.rqlite(&["-p", &place.node.port().to_string()], &script);
        assert_eq!(status, i32::from(value == before), "{first}: {out}");
        assert_eq!(place.node.number("SELECT a FROM t"), value, "{first}: {out}");
    }
}
