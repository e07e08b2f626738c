//! The shell in scripts: arguments, pipes, modes, and the exit status.

use crate::support::shell::{Place, run};
use std::net::TcpListener;
use std::path::Path;

#[test]
fn sql_comes_as_an_argument_or_through_a_pipe() {
    let place = Place::new();
    assert_eq!(place.print(&["-csv", "SELECT 1 AS a, NULL AS b, '' AS c"], ""), "a,b,c\n1,,\"\"\n");
    assert_eq!(place.print(&["-csv", "-noheader", "SELECT 1 AS a"], ""), "1\n");
    assert_eq!(place.print(&["-list", "SELECT 1 AS a, 'x'"], ""), "1|x\n");
    let script =
        "CREATE TABLE t(a, b);\nINSERT INTO t\n  VALUES(9007199254740993, '0;7');\n-- end\n";
    assert_eq!(place.print(&[], script), "");
    assert_eq!(
        place.print(&["-csv"], "select * from t;\n.quit\nSELECT x;"),
        "a,b\n9007199254740993,0;7\n"
    );

    // After `.bail off`, the rest of a script runs after an error, and the status tells of it.
    let outcome = place.shell(&["-csv"], ".bail off\nSELECT x;\nSELECT 2 AS a;\n");
    assert_eq!((outcome.status, outcome.out.as_str()), (1, "a\n2\n"));
    assert_eq!(outcome.errors, "Error near line 2: no such column: x\n");
    let outcome = place.shell(&["-csv"], "SELECT x;\nSELECT 2 AS a;\n");
    assert_eq!((outcome.status, outcome.out.as_str()), (1, ""));
    let outcome = place.shell(&["SELECT 'open"], "");
    assert!(outcome.status == 1 && outcome.errors.starts_with("Error: "), "{}", outcome.errors);
    assert_eq!(place.shell(&["--wrong"], "").status, 2);
}

#[test]
fn an_error_names_the_line_of_its_statement() {
    let place = Place::new();
    let script = "CREATE TABLE t(a);\n\n-- the next one\n-- is wrong\nSELECT\n  b FROM t;\nBEGIN;\n\
                  INSERT INTO t VALUES(1);\nINSERT INTO u VALUES(1);\nCOMMIT;\n.read s.sql\n";
    place.write("s.sql", "\nSELECT c;");
    let errors = place.shell(&["-bail=false"], script).errors;
    let expected = "Error near line 5: no such column: b\nError near line 9: no such table: u (nothing of the transaction was kept)\n\
                    Error near s.sql:2: no such column: c\n";
    assert_eq!(errors, expected);
}

#[test]
fn the_commands_of_other_shells_do_not_make_a_script_foreign() {
    let place = Place::new();
    place.print(&["CREATE TABLE t AS SELECT 7001 AS a"], "");
    place.write("a-b.sql", "SELECT 1;");
    for command in
        ["\\x", "\\x off;", " \\d t\r", "\\dt\n\\timing", "\\i './a-b.sql'", "describe t"]
    {
        let script = format!(
            "{command}\nUPDATE t SET a = a;\n{command}\n\
             CREATE TABLE IF NOT EXISTS u(a INT UNSIGNED);\nSELECT a FROM t;\n\\q"
        );
        place.write("s.sql", &script);
        for words in [&[][..], &[".read s.sql"]] {
            assert!(place.print(words, &script).contains("7001"), "{command}");
        }
    }
    place.write("s.sql", "DELETE FROM t;\n\\x\nSELECT 1;");
    for script in [
        "DELETE FROM t;\n\\connect shop\nSELECT 1;",
        "DELETE FROM t;\n\\x\nCREATE TABLE public.t (a int);",
        ".restore s.sql",
    ] {
        assert!(place.shell(&[], script).errors.contains("dump of PostgreSQL"), "{script}");
    }
    assert_eq!(place.node.number("SELECT a FROM t"), 7001);
}

#[test]
fn a_script_from_windows_runs() {
    let place = Place::new();
    let script = "\u{feff}SELECT 'Müller' AS a;\r\n";
    place.write("utf8.sql", script);
    place.write("utf16.sql", script.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>());
    for read in [".read utf8.sql", ".read utf16.sql"] {
        assert_eq!(place.print(&["-csv", read], ""), "a\nMüller\n", "{read}");
    }
    // Nobody knows what the letters of a statement mean.
    place.write("latin.sql", b"SELECT 1 AS a;\nSELECT 'M\xfcller';\n");
    let outcome = place.shell(&["-csv", ".read latin.sql"], "");
    assert_eq!((outcome.status, outcome.out.as_str()), (1, "a\n1\n"));
    assert_eq!(outcome.errors, "Error: latin.sql: line 2 is not UTF-8. Save the file as UTF-8\n");
}

#[test]
fn a_transaction_runs_whole_or_not_at_all() {
    let place = Place::new();
    place.print(&["CREATE TABLE t(a UNIQUE)"], "");
    place.print(&[], "BEGIN; INSERT INTO t VALUES(1); INSERT INTO t VALUES(2); COMMIT;");
    let bad = "BEGIN; INSERT INTO t VALUES(3); INSERT INTO t VALUES(1); COMMIT;";
    assert_eq!(place.shell(&[], bad).status, 1);
    place.print(&[], "BEGIN; INSERT INTO t VALUES(4); ROLLBACK;");
    place.print(&[], "BEGIN; INSERT INTO t VALUES(4); /* back to the start */ ROLLBACK;");
    assert_eq!(place.shell(&[], "BEGIN; INSERT INTO t VALUES(5);").status, 1);
    assert_eq!(place.print(&["-csv", "SELECT count(*) AS n FROM t"], ""), "n\n2\n");
}

#[test]
fn a_statement_that_only_begins_like_one_about_the_transaction_is_an_error() {
    let place = Place::new();
    place.print(&["CREATE TABLE t(a)"], "");
    for script in [
        "BEGIN TRANSACTION\nINSERT INTO t VALUES(1);\nCOMMIT;",
        "BEGIN IMMEDIAT; COMMIT;",
        "BEGIN; INSERT INTO t VALUES(1); COMMIT\nINSERT INTO t VALUES(2);",
        "BEGIN; INSERT INTO t VALUES(1); END IF;",
        "BEGIN; SAVEPOINT s; INSERT INTO t VALUES(1); ROLLBACK s; INSERT INTO t VALUES(2); COMMIT;",
    ] {
        assert_eq!(place.shell(&[], script).status, 1, "{script}");
        assert_eq!(place.print(&["-csv", "SELECT count(*) AS n FROM t"], ""), "n\n0\n", "{script}");
    }
}

#[test]
fn a_transaction_may_be_spelled_as_in_other_databases() {
    let place = Place::new();
    place.print(&["CREATE TABLE t AS SELECT 0 AS a"], "");
    for (begin, end) in [
        ("BEGIN WORK", "WORK"),
        ("-- first\nbegin /* the */ work", "work and no chain no release"),
        ("BEGIN TRAN", "TRAN"),
        ("BEGIN TRAN mine", "TRAN mine"),
        ("BEGIN ISOLATION LEVEL REPEATABLE READ", ""),
        ("BEGIN TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ WRITE, NOT DEFERRABLE", ""),
        ("\u{a0}BEGIN\u{a0}IMMEDIATE", ""),
    ] {
        let script = format!(
            "UPDATE t SET a = 0;\n{begin};\nDELETE FROM t;\nROLLBACK {end};\n\
             {begin};\nUPDATE t SET a = 1;\nCOMMIT {end};\n\
             {begin};\nUPDATE t SET a = a + 2;\nSELECT a FROM t;\nROLLBACK {end};\nSELECT a FROM t;"
        );
        place.write("s.sql", &script);
        assert_eq!(place.print(&["-list"], &script), "3\n1\n", "{begin}");
        assert_eq!(place.print(&["-list", &script, ".read s.sql"], ""), "3\n1\n3\n1\n", "{begin}");
    }
}

#[test]
fn nothing_of_a_transaction_runs_after_its_begin_has_failed() {
    let place = Place::new();
    place.print(&["CREATE TABLE t AS SELECT 7 AS a"], "");
    for begin in [
        "BEGIN IMMEDIAT",
        "BEGIN\nDELETE FROM t",
        "BEGIN\nSELECT changes()",
        "START TRANSACTION",
        "SAVEPOINT my-point",
        "# a comment of MySQL\nBEGIN",
    ] {
        for end in ["COMMIT", "ROLLBACK WORK", "BEGIN; END"] {
            // The PRAGMA marks it as a script for SQLite, which is not refused as a whole.
            let script = format!(
                "PRAGMA user_version = 1; UPDATE t SET a = 7;\n{begin};\nDELETE FROM t;\n\
                 SAVEPOINT s; DELETE FROM t; RELEASE s;\n{end};\nSELECT a FROM t;"
            );
            place.write("s.sql", &script);
            for words in [&["-list"][..], &["-list", &script], &["-list", ".read s.sql"]] {
                let outcome = place.shell(&[&["-bail=false"], words].concat(), &script);
                assert_eq!((outcome.status, outcome.out.as_str()), (1, "7\n"), "{script}");
                assert!(outcome.errors.contains("failed to begin"), "{}", outcome.errors);
            }
        }
    }
    let mut terminal = place.talk(120);
    for (begin, result) in [("BEGIN IMMEDIAT", "failed to begin"), ("BEGIN WORK", "1 row affected")]
    {
        terminal.keys(&format!("{begin}; DELETE FROM t;\r"));
        terminal.see(result);
        terminal.see("leader*> ");
        terminal.keys("ROLLBACK WORK;\r");
        terminal.see("leader> ");
        assert_eq!(place.node.number("SELECT count(*) FROM t"), 1);
    }
}

#[test]
fn a_savepoint_begins_a_transaction_and_its_release_commits() {
    let place = Place::new();
    place.print(&["CREATE TABLE t(a)"], "");
    let stock = rusqlite::Connection::open_in_memory().expect("memory");
    stock.execute_batch("CREATE TABLE t(a)").expect("a table");
    for script in [
        "SAVEPOINT s; INSERT INTO t VALUES(1); RELEASE S;",
        "SAVEPOINT s; DELETE FROM t; ROLLBACK;",
        "SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; INSERT INTO t VALUES(2); RELEASE s;",
        "SAVEPOINT s; SAVEPOINT s; DELETE FROM t; RELEASE s; ROLLBACK TO s; RELEASE s;",
        "SAVEPOINT a; SAVEPOINT b; SAVEPOINT a; ROLLBACK TO b; INSERT INTO t VALUES(4); RELEASE a;",
        "SAVEPOINT s; INSERT INTO t VALUES(8); COMMIT; BEGIN; SAVEPOINT s; DELETE FROM t; RELEASE s; ROLLBACK;",
    ] {
        place.print(&[], script);
        stock.execute_batch(script).expect(script);
        let sum = "SELECT sum(a) AS n FROM t";
        let expected: i64 = stock.query_row(sum, [], |row| row.get(0)).expect("a sum");
        assert_eq!(place.print(&["-csv", sum], ""), format!("n\n{expected}\n"), "{script}");
    }
}

#[test]
fn a_transaction_that_is_rolled_back_shows_what_it_has_read() {
    let place = Place::new();
    let script = "CREATE TABLE t(a); BEGIN; INSERT INTO t VALUES(7); SELECT a FROM t; ROLLBACK;\
                  SELECT count(*) AS n FROM t;";
    assert_eq!(place.print(&["-csv"], script), "a\n7\nn\n0\n");
}

#[test]
fn a_transaction_that_is_too_long_for_a_request_says_what_to_do() {
    let long = format!("BEGIN;\n{}COMMIT;\n", "SELECT 1;\n".repeat(250_001));
    let errors = Place::new().shell(&[], &long).errors;
    assert!(errors.contains("near line 2: ") && errors.contains(".restore FILE"), "{errors}");
}

#[test]
fn exact_values_leave_and_come_back() {
    let place = Place::new();
    place.print(
        &[],
        "CREATE TABLE \"a \"\"b\"(i, d DATE, b BOOLEAN);
         INSERT INTO \"a \"\"b\" VALUES(9223372036854775807, '2024-02-14', 1), (1.0, 'x', 5),
             (x'00ff', '', NULL), ('007', 'it''s' || char(10) || 'two', 0), (9e999, char(0, 65), -1);
         CREATE TABLE other(x); INSERT INTO other VALUES(1);",
    );
    let table = "\"a \"\"b\"";
    let content = |sql: &str| {
        let database = rusqlite::Connection::open_in_memory().expect("memory");
        database.execute_batch(sql).expect("SQL");
        let mut all = Vec::new();
        let query = format!("SELECT quote(i)||'|'||quote(d)||'|'||quote(b) FROM {table}");
        let mut statement = database.prepare(&query).expect("the table is there");
        let mut rows = statement.query([]).expect("rows");
        while let Some(row) = rows.next().expect("a row") {
            all.push(row.get::<_, String>(0).expect("text"));
        }
        all
    };
    let dump = place.print(&[".dump"], "");
    let inserts = place.print(&[".mode insert 'a \"b'", &format!("SELECT * FROM {table}")], "");
    assert_eq!(content(&dump).len(), 5);
    assert_eq!(
        content(&format!("CREATE TABLE {table}(i, d DATE, b BOOLEAN);{inserts}")),
        content(&dump)
    );
    // One table, as in sqlite3, or into a file.
    let one = place.print(&[".dump other"], "");
    assert!(one.contains("INSERT INTO \"other\"") && !one.contains("2024"), "{one}");
    place.print(&[".dump all.sql"], "");
    assert_eq!(place.read("all.sql"), dump);
}

#[test]
fn a_text_keeps_its_line_ends_through_a_script() {
    let place = Place::new();
    place.print(&[], "CREATE TABLE t(a);\nINSERT INTO t VALUES('a\r\nb');\r\n");
    let dump = place.print(&[".dump"], "");
    let inserts = place.print(&[".mode insert t", "SELECT * FROM t"], "");
    // sqlite3 would omit it.
    assert!(!dump.contains('\r') && !inserts.contains('\r'), "{dump}{inserts}");
    place.print(&["DROP TABLE t"], "");
    place.print(&[], &(dump + &inserts));
    let rows = place.print(&["-list", "-noheader", "SELECT hex(a) FROM t"], "");
    assert_eq!(rows, "610D0A62\n610D0A62\n");
}

#[test]
fn a_commented_command_does_not_replace_the_database() {
    let place = Place::new();
    place.write("old.sql", "DROP TABLE t;");
    place.print(&["CREATE TABLE t(a)"], "");
    let script = "/* not any more:\n.restore old.sql\nexit\n*/\nSELECT count(*) FROM t;\n";
    assert_eq!(place.print(&["-list", "-noheader"], script), "0\n");
}

#[test]
fn a_dump_of_tables_does_not_write_a_file_with_their_name() {
    let place = Place::new();
    place.print(&["CREATE TABLE ex(a); CREATE TABLE t1(a); CREATE TABLE t2(a)"], "");
    for (command, expected) in
        [(".dump EX", &["ex"][..]), (".dump ex T2", &["ex", "t2"]), (".dump t1,ex", &["ex", "t1"])]
    {
        let shown = place.print(&[command], "");
        let made: Vec<_> = shown.lines().filter_map(|l| l.strip_prefix("CREATE TABLE ")).collect();
        let expected: Vec<_> = expected.iter().map(|name| format!("{name}(a);")).collect();
        assert_eq!(made, expected, "{command}");
    }
    assert!(place.shell(&[".dump ex t3"], "").errors.contains("no such table: t3"));
    place.print(&[".dump one.sql T1"], "");
    assert!(place.read("one.sql").contains("CREATE TABLE t1(a)"));
    let is_file = |name: &&str| place.dir.path().join(name).exists();
    assert_eq!(
        ["EX", "ex", "t1,ex", "one.sql"].iter().find(|name| is_file(name)),
        Some(&"one.sql")
    );
}

#[test]
fn results_go_into_files() {
    let place = Place::new();
    let script =
        ".once a.csv\nSELECT 1 AS a;\nSELECT 2 AS b;\n.output b.json\nSELECT 3 AS c;\n.output\n";
    let out = place.print(&[], script);
    assert!(out.contains(" b ") && !out.contains(" a "), "{out}");
    assert_eq!(place.read("a.csv"), "a\n1\n");
    assert_eq!(place.read("b.json"), "[\n  {\n    \"c\": 3\n  }\n]\n");
    // A chosen mode beats the name.
    place.print(&[], ".mode line\n.once c.csv\nSELECT 1 AS a;\n");
    assert_eq!(place.read("c.csv"), "a = 1\n");
    place.print(&[], ".once t.tsv\nSELECT 1 AS a, char(9) AS b, NULL AS c;\n");
    assert_eq!(place.read("t.tsv"), "a\tb\tc\n1\t\"\t\"\t\n");
    place.write("s.sql", "\u{feff}SELECT 4 AS d;\n.mode csv\nSELECT 5 AS e");
    assert!(place.print(&[".read s.sql"], "").ends_with("e\n5\n"));
    assert_eq!(place.shell(&[".read none.sql"], "").status, 1);
}

#[test]
fn results_go_to_programs() {
    let place = Place::new();
    let rows = "SELECT column1 AS n FROM (VALUES (1), (2), (3))";
    let script = format!(
        ".mode list\n.once |sort -r\n{rows};\nSELECT 'between';\n.output | tr 123 abc > p.txt\n{rows};\n{rows};\n"
    );
    assert_eq!(place.print(&[], &script), "3\n2\n1\nbetween\n");
    assert_eq!(place.read("p.txt"), "a\nb\nc\na\nb\nc\n");
    // A program that has read enough does not end the script.
    let many = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 99999) SELECT i FROM n";
    let script = format!(".mode list\n.once |head -n 1\n{many};\nSELECT 'end';\n");
    assert_eq!(place.print(&[], &script), "1\nend\n");
}

#[test]
fn a_full_disk_ends_the_script() {
    let outcome = Place::new()
        .shell(&["-list"], ".output /dev/full\nSELECT 1;\nSELECT 2;\n.output\nSELECT 3;\n");
    assert_eq!((outcome.status, outcome.out.as_str()), (1, ""));
    assert_eq!(outcome.errors, "Error: /dev/full: No space left on device (os error 28)\n");
}

#[test]
fn a_script_names_its_exit_status() {
    let outcome = Place::new().shell(&[], ".exit 3\nSELECT x;\n");
    assert_eq!((outcome.status, outcome.errors.as_str()), (3, ""));
}

#[test]
fn a_result_may_be_larger_than_an_answer_of_the_api() {
    let place = Place::new();
    let sql = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 20000)
               SELECT i, printf('%01000d', i) AS text FROM n";
    let out = place.print(&["-csv", sql], "");
    assert_eq!(out.lines().count(), 20_001);
    assert!(out.len() > 20_000_000 && out.ends_with("20000\n"));
    // `head` closes the pipe, and that is no error.
    let binary = env!("CARGO_BIN_EXE_ferrolite");
    let line = format!(
        "{binary} shell {} -csv \"{sql}\" | head -n 2; echo ${{PIPESTATUS[0]}}",
        place.url()
    );
    let mut command = place.command(Path::new("bash"));
    let outcome = run(command.args(["-c", &line]), "");
    assert!(
        outcome.out.starts_with("i,text\n1,") && outcome.out.ends_with("\n0\n"),
        "{}",
        outcome.errors
    );
}

#[test]
fn another_node_is_asked_if_the_first_is_away() {
    let place = Place::new();
    let dead = crate::support::node::free_port().to_string();
    let binary = Path::new(env!("CARGO_BIN_EXE_ferrolite"));
    let alternative = format!("localhost:{}", place.node.port());
    let words = ["shell", "-H", "localhost", "-p", &dead, "-csv", "SELECT 1 AS a"];
    let outcome = run(place.command(binary).args(words), "");
    assert!(outcome.status == 1 && outcome.errors.contains("refused"), "{}", outcome.errors);
    let outcome = run(place.command(binary).args(words).args(["-a", &alternative]), "");
    assert_eq!((outcome.status, outcome.out.as_str()), (0, "a\n1\n"), "{}", outcome.errors);
}

#[test]
fn a_node_that_hangs_is_left_and_nothing_runs_twice() {
    let place = Place::new();
    // The system accepts its connections, and nobody answers.
    let hung = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = hung.local_addr().expect("it is bound").port();
    let words = ["shell", "-H", "127.0.0.1", "-t", "3s", "-list", "-noheader"];
    let shell = |port: u16, alternative: u16, script| {
        let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
        let alternative = format!("127.0.0.1:{alternative}");
        run(command.args(words).args(["-p", &port.to_string(), "-a", &alternative]), script)
    };
    let script = "CREATE TABLE t(a); INSERT INTO t VALUES(5); SELECT count(*) FROM t;";
    let outcome = shell(port, place.node.port(), script);
    assert_eq!((outcome.status, outcome.out.as_str()), (0, "1\n"), "{}", outcome.errors);

    // A slow statement would be slow everywhere.
    hung.set_nonblocking(true).expect("a socket");
    while hung.accept().is_ok() {}
    let slow =
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT max(i) FROM n;";
    let outcome = shell(place.node.port(), port, slow);
    assert!(outcome.status == 1 && outcome.errors.contains("silent"), "{}", outcome.errors);
    assert!(hung.accept().is_err(), "no other node is asked");
}

#[test]
fn a_user_may_do_what_the_permissions_say() {
    let users = r#"[{"username": "*", "perms": ["ready"]}, {"username": "bob", "password": "se:cret", "perms": ["all"]},
        {"username": "eve", "password": "x", "perms": ["query"]}]"#;
    let place = Place::with_auth(users);
    assert_eq!(place.print(&["-u", "bob:se:cret", "CREATE TABLE t(a)"], ""), "");
    assert_eq!(place.print(&["-csv", "-u", "eve:x", "SELECT 1 AS a"], ""), "a\n1\n");
    for (words, reason) in [
        (["-u", "eve:x", "DROP TABLE t"], "lacks the permission query and execute\n"),
        (["-u", "eve:x", ".backup a.db"], "lacks the permission backup\n"),
        (["-u", "eve:x", "SELEC 1"], "syntax error"),
        (["-u", "bob:no", "SELECT 1"], "Error: unauthorized: wrong name or password"),
        (["-i", "-csv", "SELECT 1"], "Error: unauthorized: "),
    ] {
        let outcome = place.shell(&words, "");
        assert!(outcome.status == 1 && outcome.errors.contains(reason), "{}", outcome.errors);
    }
}

#[test]
fn a_rebuild_keeps_the_child_rows_as_at_the_prompt() {
    let place = Place::with_flags(&["-fk"]);
    place.node.execute(
        r#"["CREATE TABLE orders(id INTEGER PRIMARY KEY, note)", "INSERT INTO orders VALUES(1, 'a'), (2, 'b')",
            "CREATE TABLE items(o REFERENCES orders ON DELETE CASCADE)", "INSERT INTO items VALUES(1), (2), (2)"]"#,
    );
    let rebuild = |rows: &str, more: &str| {
        let script = format!(
            "BEGIN;\nCREATE TABLE fresh(id INTEGER PRIMARY KEY, note NOT NULL);\nINSERT INTO fresh SELECT * FROM {rows};\n\
             DROP TABLE orders;\nALTER TABLE fresh RENAME TO orders;\n{more}\nCOMMIT;\n"
        );
        place.shell(&[], &script)
    };
    let is_rebuilt = || {
        place.node.number("SELECT sql LIKE '%NOT NULL%' FROM sqlite_schema WHERE name = 'orders'")
    };
    for (rows, more, error) in
        [("orders WHERE id = 1", "", "no parent"), ("orders", "DELETE FROM nothing;", "line 6")]
    {
        let outcome = rebuild(rows, more);
        assert!(outcome.status == 1 && outcome.errors.contains(error), "{}", outcome.errors);
        assert_eq!(is_rebuilt(), 0);
    }
    assert_eq!(rebuild("orders", "SELECT 'done';").out.matches("done").count(), 2);
    assert_eq!((is_rebuilt(), place.node.number("SELECT count(*) FROM items")), (1, 3));
    for script in ["DROP TABLE orders;", "ALTER TABLE orders RENAME TO old; DROP TABLE old;"] {
        let outcome = place.shell(&[], &format!("BEGIN; {script} COMMIT;"));
        assert!(outcome.errors.contains("would delete or change"), "{}", outcome.errors);
        assert_eq!(place.node.number("SELECT count(*) FROM items"), 3);
    }
    place.print(&[], "BEGIN; DELETE FROM orders; DROP TABLE orders; COMMIT;");
    assert_eq!(place.node.number("SELECT count(*) FROM items"), 0);
}

#[test]
fn an_alteration_does_not_print_the_query_that_checks_it() {
    let script = "CREATE TABLE t(a);\nALTER TABLE t ALTER COLUMN a SET NOT NULL;\nALTER TABLE t ADD CONSTRAINT c CHECK(a > 0);\n";
    assert_eq!(Place::new().print(&["-csv"], script), "");
}

#[test]
fn every_command_asks_for_a_missing_password() {
    let place = Place::with_auth(
        r#"[{"username": "*", "perms": ["ready"]}, {"username": "bob", "password": "s3: cret", "perms": ["all"]}]"#,
    );
    let url = place.url();
    for (words, answer) in [
        (&["shell", "-u", "bob", &url, "SELECT 6 * 7"][..], "42"),
        (&["status", "-u", "bob", &url], "leader"),
        (&["backup-now", "-user", "bob", &url], "-auto-backup"),
    ] {
        let mut command = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
        let mut terminal = crate::support::terminal::Terminal::start(command.args(words), 100);
        terminal.see("Password for bob: ");
        terminal.keys("s3: cret\n");
        assert!(!terminal.see(answer).contains("cret"));
        let mut terminal = crate::support::terminal::Terminal::start(&mut command, 100);
        terminal.see("Password for bob: ");
        terminal.keys("s\x03");
        assert_eq!(terminal.end(), Some(130));
    }
}

#[test]
fn hash_password_hides_the_password_and_restores_the_echo() {
    // The shell outlives Ctrl-C, and then reads a line that the terminal must show.
    let script = r#"trap : INT; "$0" hash-password; echo "status $?"; read line; echo end"#;
    for (second, answer, status) in [
        ("s3cret\n", "$argon2", "status 0"),
        ("s3crets\n", "do not match", "status 1"),
        ("s3cret\x03", "", "status 130"),
    ] {
        let mut command = std::process::Command::new("sh");
        command.args(["-c", script, env!("CARGO_BIN_EXE_ferrolite")]);
        let mut terminal = crate::support::terminal::Terminal::start(&mut command, 100);
        terminal.see("Password: ");
        terminal.keys("s3cret\n");
        let mut shown = terminal.see("Repeat the password: ");
        terminal.keys(second);
        shown += &terminal.see(status);
        assert!(shown.contains(answer) && !shown.contains("s3cret"), "{shown}");
        terminal.keys("visible\n");
        assert!(terminal.see("end").contains("visible"));
    }
}
