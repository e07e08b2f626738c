//! A script's transaction where sqlite3 is no guide: after `.bail off`, and at a node's limits.

use crate::support::shell::Place;

const GO_ON: &[&str] = &["-bail=false"];
const IMPORT: &str = ".import --csv rows.csv t";
/// With this budget, an interactive transaction has the lowest limit, 12 MiB.
const BUDGET: [&str; 2] = ["-memory-budget", "72MiB"];

impl Place {
    /// Runs each script on a table `t` with the row 1, and checks the status, a part of the
    /// messages, and the rows.
    fn check_scripts(&self, flags: &[&str], cases: &[(&str, i32, &str, &str)]) {
        self.write("rows.csv", "2,x\n3,y\n");
        for (script, status, message, rows) in cases {
            self.list("DROP TABLE IF EXISTS t; CREATE TABLE t(n INTEGER UNIQUE, s TEXT)");
            self.list("INSERT INTO t VALUES(1, '')");
            let outcome = self.shell(flags, &script.replace("IMPORT", &format!("\n{IMPORT}\n")));
            let text = outcome.out + &outcome.errors;
            let found = self.list("SELECT group_concat(n) FROM t NOT INDEXED WHERE n < 100");
            assert_eq!((outcome.status, found.trim()), (*status, *rows), "{script:.300}: {text}");
            assert!(text.contains(message), "{script:.300}: {text}");
        }
    }
}

#[test]
fn an_error_keeps_nothing_and_the_script_goes_on_after_the_transaction() {
    let place = Place::new();
    for error in ["SELECT x;", ".import no.csv t", ".read no.sql", ".once no/x"] {
        for before in ["", "IMPORT"] {
            let script = format!(
                "SAVEPOINT a; DELETE FROM t; {before}\n{error}\nIMPORT SAVEPOINT a; RELEASE a;
                 DELETE FROM t; RELEASE a; INSERT INTO t VALUES(9, '');"
            );
            place.check_scripts(GO_ON, &[(&script, 1, "nothing of the transaction", "1,9")]);
            place.check_scripts(&[], &[(&script, 1, "nothing of the transaction", "1")]);
        }
    }
    let refused_row = "BEGIN; UPDATE t SET n = 3; IMPORT COMMIT;";
    place.check_scripts(GO_ON, &[(refused_row, 1, "UNIQUE constraint failed", "1")]);
    place.check_scripts(
        &[],
        &[
            (
                ".output /dev/full\nBEGIN; SELECT * FROM t; DELETE FROM t; COMMIT;",
                1,
                "No space",
                "1",
            ),
            ("BEGIN; DELETE FROM t; IMPORT", 1, "no COMMIT", "1"),
            (refused_row, 1, "UNIQUE constraint failed", "1"),
            ("BEGIN; SELECT x;\n.bail off\nCOMMIT; DELETE FROM t;", 1, "no such column", "1"),
            ("BEGIN; DELETE FROM nope; ROLLBACK;", 1, "no such table", "1"),
        ],
    );
}

#[test]
fn commands_see_the_statements_before_them_or_fail() {
    let place = Place::with_flags(&["-fk"]);
    place.list("CREATE TABLE u(a REFERENCES t(n) DEFERRABLE INITIALLY DEFERRED)");
    place.write("five.sql", "INSERT INTO t VALUES(5, '');");
    place.write(
        "pg.sql",
        "CREATE TABLE public.p (id int PRIMARY KEY); CREATE TABLE public.c (p int REFERENCES p);
         INSERT INTO c VALUES (6), (7); INSERT INTO p VALUES (7);",
    );
    let off = "PRAGMA foreign_keys = OFF;";
    place.check_scripts(
        &["-list"],
        &[
            (
                "BEGIN; CREATE TABLE v(a);\n.tables\n.schema v\nROLLBACK;",
                0,
                "v\nCREATE TABLE v",
                "1",
            ),
            ("BEGIN; SELECT 1, 2;\n.mode csv\nSELECT 3, 4; COMMIT;", 0, "1|2\n3,4", "1"),
            ("BEGIN; DELETE FROM u;\n.dump t\nDELETE FROM t; COMMIT;", 0, "VALUES(1,'')", ""),
            ("BEGIN; UPDATE t SET n = 7;\n.dump t\nROLLBACK;", 0, "VALUES(7,'')", "1"),
            ("BEGIN; IMPORT.backup b.db\nCOMMIT;", 1, "put .backup behind COMMIT", "1"),
            ("BEGIN;\n.backup b.db\nDELETE FROM t; COMMIT;\n.restore b.db", 0, "", "1"),
            ("BEGIN; DELETE FROM t;\n.restore b.db\nCOMMIT;", 1, "Restore it before BEGIN", "1"),
            ("BEGIN;\n.boot b.db\nDELETE FROM t; COMMIT;", 1, "put it before BEGIN", "1"),
            ("BEGIN;\n.restore five.sql\nSELECT x; COMMIT;", 1, "no such column", "1"),
            ("BEGIN; DELETE FROM u;\n.restore five.sql\nCOMMIT;", 0, "", "1,5"),
            ("BEGIN; DELETE FROM t;\n.restore five.sql\nCOMMIT;", 0, "", "5"),
            ("BEGIN;\n.restore five.sql\nROLLBACK;", 0, "", "1"),
            ("BEGIN;\n.import pg.sql\nSELECT p FROM c; ROLLBACK;\n.tables", 0, "7\nt\nu\n", "1"),
            ("BEGIN;\n.import pg.sql\nCOMMIT;", 0, "c has 1 row without a parent in p", "1"),
            (
                ".bail off\nBEGIN; INSERT INTO u VALUES(9);\n.import --keep-going yes pg.sql p\nCOMMIT;",
                1,
                "FOREIGN KEY",
                "1",
            ),
            (&format!("BEGIN; {off} IMPORT INSERT INTO c VALUES(8); COMMIT;"), 0, "", "1,2,3"),
            (
                &format!("BEGIN; IMPORT {off} INSERT INTO c VALUES(8); COMMIT;"),
                1,
                "FOREIGN KEY",
                "1",
            ),
            (&format!("BEGIN; {off} INSERT INTO c VALUES(8); ROLLBACK;"), 0, "", "1"),
        ],
    );
}

#[test]
fn an_oversized_import_fails_its_transaction_and_says_how_to_split_it() {
    let place = Place::with_flags(&BUDGET);
    let row = |n| format!("{n},{}\n", "x".repeat(100_000));
    place.write("big.csv", String::from_iter((99..230).map(row)));
    let big = "\n.import --csv big.csv t\n";
    place.check_scripts(
        &[],
        &[
            (
                &format!("BEGIN; INSERT INTO t VALUES(4, ''); IMPORT{big}COMMIT;"),
                1,
                "into a spare table before BEGIN",
                "1",
            ),
            (&format!("BEGIN; DELETE FROM t;{big}COMMIT;"), 1, "12 MiB", "1"),
        ],
    );
}

#[test]
fn scripts_run_on_a_node_that_begins_no_interactive_transaction() {
    let rebuild =
        "CREATE TABLE u AS SELECT 2 AS n FROM t; DROP TABLE t; ALTER TABLE u RENAME TO t;";
    let export = "BEGIN;\n.once |cat\nSELECT n + 41 FROM t;";
    let place = Place::without_route("/db/transactions");
    place.check_scripts(
        &[],
        &[
            ("BEGIN; IMPORT DELETE FROM t WHERE n = 2; COMMIT;", 1, "spare table", "1"),
            ("BEGIN; DELETE FROM t;\n.tables\nCOMMIT;", 1, "behind COMMIT", "1"),
            ("BEGIN; DELETE FROM t;\n.dump t\nCOMMIT;", 1, "behind COMMIT", "1"),
            ("BEGIN; DELETE FROM t;\n.show\nCOMMIT;", 0, "mode: table", ""),
            (
                "BEGIN; WITH w AS (SELECT 1) UPDATE OR FAIL main.T SET n = 0; IMPORT END;",
                1,
                "spare table",
                "1",
            ),
            ("BEGIN; DELETE FROM t; ROLLBACK;", 0, "", "1"),
            (&format!("{export} SELECT n FROM t; COMMIT;"), 1, "export", "1"),
            (&format!("{export} COMMIT;"), 0, "42", "1"),
            (&format!("{export} DELETE FROM t; COMMIT;"), 1, "export", "1"),
            (&format!("BEGIN; {rebuild} COMMIT;"), 0, "", "2"),
        ],
    );
}

#[test]
fn a_command_after_a_dropped_parent_does_not_decide_about_its_children() {
    let start = "DROP TABLE t; CREATE TABLE t(n REFERENCES p ON DELETE CASCADE);
                 CREATE TABLE p(id PRIMARY KEY); INSERT INTO p VALUES(1); INSERT INTO t VALUES(1);";
    let archive = "CREATE TABLE a AS SELECT * FROM p; DROP TABLE p;\n.import rows.csv u\n";
    let swap = "CREATE TABLE q(id PRIMARY KEY); INSERT INTO q VALUES(1); DROP TABLE p;
                .tables\nALTER TABLE q RENAME TO p;";
    let [archive, swap] = [archive, swap].map(|it| format!("{start} BEGIN; {it} COMMIT;"));
    Place::with_flags(&["-fk"]).check_scripts(&[], &[(&swap, 0, "", "1")]);
    Place::with_flags(&["-fk"]).check_scripts(&[], &[(&archive, 1, "would delete", "1")]);
}

#[test]
fn scripts_need_no_further_permissions() {
    let place = Place::with_auth(
        r#"[{"username": "*", "perms": ["ready"]}, {"role": "loader", "tables": {"t": ["read", "insert"]}},
            {"username": "r", "password": "x", "perms": ["query"]},
            {"username": "w", "password": "x", "perms": ["execute"]},
            {"username": "l", "password": "x", "roles": ["loader"]}]"#,
    );
    place.write("rows.csv", "2,x\n3,y\n");
    let script = ".forcewrites on\nBEGIN; CREATE TABLE t(n, s);\n.output w.txt\nCOMMIT;
                  BEGIN; DROP TABLE t; ROLLBACK;";
    place.print(&["-u", "w:x"], script);
    place.print(&["-u", "l:x"], &format!("BEGIN; INSERT INTO t VALUES(1, '');\n{IMPORT}\nCOMMIT;"));
    let script = "BEGIN IMMEDIATE;\n.once r.txt\nSELECT n FROM t;\n.tables\nCOMMIT;";
    place.print(&["-u", "r:x", "-list"], script);
    assert_eq!(place.read("r.txt"), "1\n2\n3\n");
}

#[test]
fn a_rebuild_may_be_large_and_may_drop_another_parent() {
    let place = Place::with_flags(&["-fk", BUDGET[0], BUDGET[1]]);
    let large = format!("UPDATE t SET s = length('{}');\n", "x".repeat(1 << 20)).repeat(13);
    let script = |more: &str| {
        format!(
            "CREATE TABLE old(id PRIMARY KEY); INSERT INTO old VALUES(1);
             CREATE TABLE c(n REFERENCES t(n) ON DELETE CASCADE, o REFERENCES old ON DELETE SET NULL);
             INSERT INTO c VALUES(1, 1);
             BEGIN; CREATE TABLE u(n UNIQUE, s); INSERT INTO u SELECT * FROM t; DROP TABLE t;
             .tables none
             ALTER TABLE u RENAME TO t; DELETE FROM old; DROP TABLE old; INSERT INTO t VALUES(2, ''); {more}
             SELECT 1.0, x'00', 'a'; COMMIT; SELECT * FROM c; DROP TABLE c;"
        )
    };
    let shown = "1.0|x'00'|a\n1|\n";
    place.check_scripts(
        &["-list"],
        &[
            (&script("").replace(".tables none", ""), 0, shown, "1,2"),
            (&script(""), 0, shown, "1,2"),
            (&script(&large), 0, shown, "1,2"),
            (&script(&(large + "DELETE FROM nope;")), 1, "line 19: no such table: nope", "1"),
        ],
    );
}

#[test]
fn sql_that_is_restored_in_a_transaction_keeps_its_place() {
    let place = Place::with_flags(&["-fk"]);
    let dump =
        |sql: &str| format!("PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n{sql}\nCOMMIT;\n");
    let five = "INSERT INTO t VALUES(5, '');";
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut packed, dump(five).as_bytes()).unwrap();
    place.write("five.gz", packed.finish().unwrap());
    place.write("twice.sql", dump(&format!("{five}\n{five}")));
    place.write("cut.sql", dump(five).replace("COMMIT;", ""));
    place.write("broken.sql", dump(five).replace("COMMIT;", "ROLLBACK; -- due to errors"));
    place.write("command.sql", format!("{five}\n.output x\n"));
    place.write("swap.sql", dump("DELETE FROM t; INSERT INTO t VALUES(1, ''), (6, '');"));
    place.write("child.sql", dump(&format!("INSERT INTO c VALUES(5); {five}")));
    place.write("vacuum.sql", "UPDATE t SET n = n + 10; VACUUM;");
    place.list("CREATE TABLE log(n); CREATE TABLE c(n REFERENCES t(n) ON DELETE CASCADE)");
    place.list("CREATE TABLE seen(n); CREATE VIEW v AS SELECT n FROM t");
    place.write("lines.sql", format!("INSERT INTO log VALUES('two\nlines'); {five}"));
    place.write("view.sql", "INSERT INTO seen SELECT n FROM (SELECT 1), v;");
    place.write("abort.sql", "UPDATE OR ABORT t SET n = n + 10;");
    let pruned = |file: &str| format!("BEGIN; DELETE FROM t;\n.restore {file}\nCOMMIT;");
    let read = "BEGIN; INSERT INTO log SELECT n FROM t;\n.restore five.gz\nCOMMIT;
                DELETE FROM t WHERE n IN log;";
    place.check_scripts(
        &[],
        &[
            (&pruned("five.gz"), 0, "", "5"),
            (&pruned("five.gz").replace("COMMIT", "ROLLBACK"), 0, "", "1"),
            (&(pruned("child.sql") + " DELETE FROM c;"), 0, "", "5"),
            (&pruned("twice.sql"), 1, "near twice.sql:4: UNIQUE", "1"),
            (&pruned("cut.sql"), 1, "its COMMIT is missing", "1"),
            (&pruned("broken.sql"), 1, "see its line 4", "1"),
            (&pruned("command.sql"), 1, "a dot command", "1"),
            // Its DELETE must not cascade, but would in the transaction.
            (&pruned("swap.sql"), 1, "needs its PRAGMA foreign_keys", "1"),
            (&format!("PRAGMA foreign_keys = OFF; {}", pruned("swap.sql")), 0, "", "1,6"),
            (read, 0, "", "5"),
            (&pruned("lines.sql"), 0, "", "5"),
            (
                &pruned("view.sql")
                    .replace("COMMIT", "INSERT INTO t SELECT n, '' FROM seen; COMMIT"),
                0,
                "",
                "",
            ),
            (&format!("BEGIN; {five}\n.restore abort.sql\nCOMMIT;"), 0, "", "11,15"),
            (&format!("BEGIN; {five}\n.restore vacuum.sql\nCOMMIT;"), 1, "before BEGIN", "1"),
        ],
    );
}

#[test]
fn only_the_node_limits_the_size_of_a_transaction() {
    let large = format!("UPDATE t SET s = length('{}');\n", "x".repeat(1 << 20)).repeat(13);
    let replace = format!("BEGIN; DELETE FROM t; {large} IMPORT COMMIT;");
    Place::with_flags(&["-memory-budget", "256MiB"])
        .check_scripts(&[], &[(&replace, 0, "", "2,3")]);
    let export = format!("BEGIN;\n.output x.txt\nSELECT n FROM t; {large} DELETE FROM t; COMMIT;");
    let place = Place::with_flags(&BUDGET);
    place.check_scripts(
        &["-list"],
        &[(&replace, 1, "12 MiB", "1"), (&export, 1, "spare table", "1")],
    );
}

#[test]
fn a_script_ends_at_any_error_and_after_bail_off_at_a_refusal() {
    let place = Place::new();
    place.list("CREATE TABLE u(n NOT NULL)");
    place.list("CREATE TRIGGER g BEFORE INSERT ON u WHEN new.n = 0 BEGIN SELECT RAISE(ABORT, 'it''s 0'); END");
    place.list("CREATE TABLE p(id PRIMARY KEY); CREATE TABLE c(p REFERENCES p DEFERRABLE INITIALLY DEFERRED)");
    let script = |first: &str| format!("{first}\nUPDATE t SET n = 2;");
    for refused in [
        "CREATE TEMP TABLE x AS SELECT * FROM t;",
        "CREATE TEMP VIEW x AS SELECT * FROM t;",
        "BEGIN; CREATE TEMP TABLE x AS SELECT * FROM t; COMMIT;",
        "BEGIN; CREATE TEMP TABLE x AS SELECT * FROM t;\n.tables\nCOMMIT;",
        "BEGIN; CREATE TEMP TABLE x(n); DELETE FROM x; COMMIT; INSERT INTO x SELECT n FROM t;",
        "ATTACH 'other.db' AS other;",
        "BEGIN; ATTACH 'other.db' AS other; COMMIT;",
        "VACUUM INTO 'other.db';",
        "PRAGMA query_only = ON;",
        "INSERT INTO u VALUES(1); SELECT total_changes();",
        "INSERT INTO u VALUES(zeroblob(900000000));",
        "INSERT INTO u SELECT n FROM t, generate_series(1, 2);",
        "INSERT INTO c VALUES(1);",
        ".separator ,",
        ".once /dev/full\nSELECT 1;",
    ] {
        place.check_scripts(GO_ON, &[(&script(refused), 1, "The script ends here", "1")]);
    }
    for failed in [
        "INSERT INTO u VALUES(NULL);",
        "INSERT INTO u VALUES(0) RETURNING n;",
        "CREATE TABLE u(n);",
        "ALTER TABLE u ADD n;",
        "DELETE FROM sqlite_sequence;",
        "DELET FROM t;",
        "SELECT nope();",
        "COMMIT;",
        ".import nope.csv t",
        ".mode nope",
        ".nope",
        "BEGIN; INSERT INTO u VALUES(1); INSERT INTO u VALUES(0);\n.tables\nCOMMIT;",
        "BEGIN; INSERT INTO u VALUES(1); INSERT INTO u VALUES(0); ROLLBACK;",
        "PRAGMA foreign_keys = ON; BEGIN; INSERT INTO c VALUES(1); COMMIT;",
        "PRAGMA foreign_keys = ON; BEGIN; INSERT INTO c VALUES(1);\n.tables\nCOMMIT;",
    ] {
        place.check_scripts(GO_ON, &[(&script(failed), 1, "", "2")]);
        place.check_scripts(&[], &[(&script(failed), 1, "", "1")]);
    }
    assert_eq!(place.shell(&["SELECT nope; DELETE FROM t"], "").status, 1);
    place.write("bad.sql", "BEGIN; DELETE FROM t;\n.read nope.sql\nCOMMIT; DELETE FROM t;");
    let mut terminal = place.talk(300);
    terminal.keys(".read bad.sql\r");
    terminal.see("nothing of the transaction was kept");
    terminal.see("leader> ");
    terminal.keys("SELECT 7000 + count(*) FROM t;\r");
    terminal.see("7001");
}

#[test]
fn nothing_temporary_vanishes_unless_the_script_ends() {
    let copy = "BEGIN; CREATE TEMP TABLE x AS SELECT * FROM t; DELETE FROM t;";
    let trigger = "BEGIN; CREATE TEMP TRIGGER g DELETE ON t BEGIN SELECT 1; END; DELETE FROM t;";
    let back = "INSERT INTO t SELECT n + 1, s FROM x;";
    Place::new().check_scripts(
        &[],
        &[
            (&format!("{copy} COMMIT; {back}"), 1, "temporary table x", "1"),
            (&format!("{copy} IMPORT COMMIT;\n.tables"), 1, "temporary table x", "1"),
            (&format!("{copy} ALTER TABLE x RENAME TO y; END; SELECT 1;"), 1, "table y", "1"),
            (
                &format!("{copy} SAVEPOINT s; DROP TABLE x; ROLLBACK TO s; END; {back}"),
                1,
                "temporary table x",
                "1",
            ),
            (&format!("{trigger} COMMIT; SELECT 1;"), 1, "temporary trigger g", "1"),
            (&format!("{trigger} COMMIT;"), 0, "", ""),
            (&format!("{copy} {back} COMMIT;\n.output stdout\n.quit"), 0, "", "2"),
            (&format!("{copy} {back} ALTER TABLE x RENAME TO y; IMPORT END;"), 1, "", "1"),
            (&format!("{copy} ALTER TABLE x RENAME TO y; IMPORT END;"), 0, "", "2,3"),
            (&format!("{copy} {back} DROP TABLE x; COMMIT; SELECT 1;"), 0, "", "2"),
            (&format!("{copy} {back} DELETE FROM x; COMMIT; SELECT 1;"), 0, "", "2"),
            (&format!("{copy} ROLLBACK; DELETE FROM t;"), 0, "", ""),
        ],
    );
    let place = Place::new();
    let mut terminal = place.talk(300);
    terminal.keys("BEGIN; CREATE TEMP TABLE x AS SELECT 7000 AS n; COMMIT;\r");
    terminal.see("Drop it before COMMIT");
    terminal
        .keys("CREATE TABLE t AS SELECT n + 1 FROM x; DROP TABLE x; COMMIT; SELECT * FROM t;\r");
    terminal.see("7001");
}

#[test]
fn a_rebuild_keeps_its_children_however_it_arrives() {
    let rebuild = "CREATE TABLE q(id PRIMARY KEY); INSERT INTO q SELECT * FROM p; DROP TABLE p;
                   ALTER TABLE q RENAME TO p;";
    let start = "DROP TABLE t; DROP TABLE IF EXISTS p; DROP TABLE IF EXISTS q;
                 CREATE TABLE t(n REFERENCES p ON DELETE CASCADE);
                 CREATE TABLE p(id PRIMARY KEY); INSERT INTO p VALUES(1); INSERT INTO t VALUES(1);";
    let place = Place::with_flags(&["-fk"]);
    place.write("rebuild.sql", format!("BEGIN; {rebuild} COMMIT;"));
    place.check_scripts(
        &[],
        &[
            (&format!("{start} {rebuild}"), 1, "would delete", "1"),
            (&format!("{start}\n.restore rebuild.sql"), 0, "", "1"),
            (&format!("{start} BEGIN;\n.restore rebuild.sql\nCOMMIT;"), 0, "", "1"),
            (&format!("{start}\n.read rebuild.sql"), 0, "", "1"),
        ],
    );
}

#[test]
fn tuning_pragmas_are_ignored_in_scripts_and_loads() {
    let place = Place::new();
    let sql = "PRAGMA journal_mode = WAL;\nPRAGMA main.synchronous(NORMAL);
               PRAGMA wal_autocheckpoint = 9; BEGIN; INSERT INTO t VALUES(5, ''); COMMIT;";
    place.write("tuned.sql", sql);
    place.write("bad.sql", "-- fast\nPRAGMA\nsynchronous = 0;\nDELETE FROM nope;");
    place.write("delete.sql", sql.replace("WAL", "DELETE"));
    place.check_scripts(
        &["-bail"],
        &[
            (sql, 0, "wal", "1,5"),
            ("BEGIN; DELETE FROM t; PRAGMA synchronous = OFF; COMMIT;", 0, "", ""),
            (".read delete.sql", 0, "wal", "1,5"),
            (".restore tuned.sql", 0, "restored", "1,5"),
            (".restore bad.sql", 1, "line 4", "1"),
            (".restore delete.sql", 1, "disallowed pragma", "1"),
            ("PRAGMA query_only = ON; DELETE FROM t;", 1, "disallowed pragma", "1"),
        ],
    );
}

#[test]
fn a_dump_within_a_transaction_equals_one_after_its_commit() {
    let place = Place::new();
    let script = "BEGIN;
CREATE TABLE a(id INTEGER PRIMARY KEY AUTOINCREMENT, v, twice AS (id * 2), CHECK(id REGEXP '.'));
CREATE TABLE \"b c\"(v); CREATE TABLE w(k PRIMARY KEY) WITHOUT ROWID; CREATE INDEX i ON a(v);
CREATE TRIGGER g AFTER INSERT ON a BEGIN INSERT INTO \"b c\" VALUES(new.v); END;
CREATE VIEW s AS SELECT v FROM a; CREATE VIRTUAL TABLE f USING fts5(x); INSERT INTO f VALUES('tea');
INSERT INTO a(v) VALUES(1), (0.1 + 0.2), (NULL), (x'00'), (CAST(x'6100ff' AS TEXT)), ('it''s'), (7);
INSERT INTO w WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 500) SELECT i FROM n;
DELETE FROM a WHERE v = 7; DELETE FROM \"b c\" WHERE v = 1; ANALYZE a; PRAGMA user_version = 3;
INSERT INTO f VALUES('milk');
.dump all.sql
.dump some.sql a,f
COMMIT;";
    place.print(&["-bail"], script);
    assert_eq!(place.read("all.sql"), place.print(&[".dump"], ""));
    assert_eq!(place.read("some.sql"), place.print(&[".dump a f"], ""));
}
