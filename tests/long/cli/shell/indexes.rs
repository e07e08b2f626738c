//! Imports into tables with indexes: builds after the rows, and joined batches.

use crate::support::fault::SmallDisk;
use crate::support::group::{Group, LIMIT, STEADY, applied, status};
use crate::support::shell::Place;
use crate::support::tools::MOUNT;
use crate::support::{Launch, Node, TempDir, needs, poll};
use std::path::Path;

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY, parent int REFERENCES t (id), code int);";
const INDEXES: &str =
    "CREATE INDEX t_parent ON t (parent DESC); CREATE UNIQUE INDEX t_code ON t (code);";
const DROP: &str = "DROP TABLE t";

/// Row `n` is in line `n + 3`. The row `bad` repeats the first code.
fn dump(rows: u64, bad: u64) -> String {
    let row = |n| format!("{n}\t{}\t{}\n", n * 7919 % rows + 1, if n == bad { 1 } else { n });
    let rows: String = (1..=rows).map(row).collect();
    format!("SET client_encoding = 'UTF8';\n{TABLE}\nCOPY t FROM stdin;\n{rows}\\.\n{INDEXES}\n")
}

/// The indexes that were built after the rows, whose pages come first. Both must exist.
fn deferred(node: &Node) -> Vec<String> {
    let rows = node.rows(
        "SELECT name, rootpage > 10 + (SELECT rootpage FROM sqlite_schema WHERE name = 't') \
         FROM sqlite_schema WHERE type = 'index' AND tbl_name = 't'",
    );
    assert_eq!(rows.len(), 2, "{rows:?}");
    let late = rows.iter().filter(|row| row[1] == 1);
    late.map(|row| row[0].as_str().expect("a name").to_owned()).collect()
}

impl Place {
    /// Imports a dump with the shell, and then with the endpoint.
    fn assert_defers(&self, rows: u64, expected: &[&str]) {
        let dump = dump(rows, 0);
        self.write("dump.sql", &dump);
        for is_shell in [true, false] {
            match is_shell {
                true => drop(self.print(&[".import dump.sql"], "")),
                false => drop(self.import_dump("", dump.as_bytes())),
            }
            assert_eq!(deferred(&self.node), expected, "{is_shell}");
            assert_eq!(self.node.number("SELECT count(*) FROM t"), rows as i64);
            self.print(&[DROP, "VACUUM"], "");
        }
    }
}

#[test]
fn only_the_plain_indexes_of_a_large_new_table_follow_its_rows() {
    let place = Place::with_flags(&["-fk"]);
    place.assert_defers(9_999, &[]);
    place.assert_defers(10_000, &["t_parent"]);
    let report = place.import_dump("dry_run", dump(10_000, 0).as_bytes());
    assert_eq!(report["statements"][1], r#"CREATE INDEX "t_parent" ON "t"("parent" DESC)"#);
    assert_eq!(place.list(".tables"), "");

    let rows: Vec<_> = (0..10_000).map(|n| format!("({n},{n})")).collect();
    let table = "CREATE TABLE `t` (a int, b int, KEY a (a), UNIQUE KEY b (b)) ENGINE=InnoDB;";
    let mysql = format!("{table}\nINSERT INTO `t` VALUES {};\n", rows.join(","));
    place.import_dump("", mysql.as_bytes());
    assert_eq!(deferred(&place.node), ["t_a"]);
}

#[test]
fn an_import_that_fails_builds_its_indexes_and_names_the_bad_row() {
    let place = Place::new();
    let dump = dump(12_000, 11_000);
    let (status, text) = place.send("/db/import", dump.as_bytes());
    assert!(status == 400 && text.contains("line 11003: UNIQUE"), "{text}");
    assert_eq!(deferred(&place.node), ["t_parent"]);
    place.write("dump.sql", dump);
    let outcome = place.shell(&[DROP, "VACUUM", ".import --keep-going no dump.sql"], "");
    assert!(outcome.errors.contains("dump.sql:11003: UNIQUE"), "{}", outcome.errors);
    assert_eq!(deferred(&place.node), ["t_parent"]);
    assert_eq!(place.node.number("SELECT count(*) FROM t"), 9960);
}

#[test]
fn a_build_is_deferred_only_within_the_limits_of_a_write() {
    // The least limit that allows it, and one that suffices for a batch but not for the build.
    Place::with_flags(&["-write-steps-max=280000", "-fk=false"])
        .assert_defers(20_000, &["t_parent"]);
    Place::with_flags(&["-write-steps-max=150000", "-fk=false"]).assert_defers(20_000, &[]);
    Place::with_flags(&["-db-write-timeout=10m"]).assert_defers(10_000, &[]);

    let place = Place::new();
    place.import_dump("db_timeout=10m", dump(10_000, 0).as_bytes());
    assert!(deferred(&place.node).is_empty());
    place.write("dump.sql", dump(10_000, 0));
    place.print(&[DROP, "VACUUM"], "");
    place.print(&[], "BEGIN;\n.import dump.sql\nCOMMIT;\n");
    assert!(deferred(&place.node).is_empty());
}

#[test]
fn a_build_is_deferred_only_with_room_on_both_disks() {
    needs!(MOUNT);
    for is_temporary in [false, true] {
        let dir = TempDir::new("import-room");
        let disk = SmallDisk::mount("import-disk", if is_temporary { 12 << 20 } else { 64 << 20 });
        let flags = ["-disk-min-free=32MiB"];
        let node = match is_temporary {
            true => Launch::new(&dir.path().join("data"), &flags).env("SQLITE_TMPDIR", disk.path()),
            false => Launch::new(disk.path(), &flags),
        };
        let place = Place { node: node.start(), dir, relay: None };
        // One long value makes the estimate large.
        let long = format!("\n1\t{}\t", "x".repeat(1500));
        let dump = dump(10_000, 0).replacen("\n1\t7920\t", &long, 1);
        place.import_dump("leave_out=yes", dump.as_bytes());
        assert!(deferred(&place.node).is_empty(), "{is_temporary}");
        place.print(&[DROP, "VACUUM"], "");
        place.assert_defers(10_000, &["t_parent"]);
    }
}

#[test]
fn a_follower_states_the_timeout_of_its_leader() {
    let flags = [&STEADY[..], &["-db-write-timeout=10m"]].concat();
    let mut group = Group::start("import-limits", 1, &flags);
    let follower = group.add(&STEADY);
    let timeout = || status(group.node(follower), "write_limits")["timeout_seconds"].as_f64();
    assert_eq!(poll("the leader's limits", LIMIT, timeout), 600.0);
}

#[test]
fn a_long_default_counts_for_the_size_of_an_index() {
    let place = Place::new();
    // The estimate is over the limit, although only one row has the default.
    let table = format!("CREATE TABLE t (n int UNIQUE, c text DEFAULT '{}');", "y".repeat(40_000));
    let rows: String = (1..=10_000).map(|n| format!("{n}\tx\n")).collect();
    let rest = "INSERT INTO t (n) VALUES (0); CREATE INDEX t_c ON t (c);";
    place.import_dump("", format!("{table}\nCOPY t FROM stdin;\n{rows}\\.\n{rest}\n").as_bytes());
    // The definition takes ten pages, and the rows over fifty.
    assert!(place.node.number("SELECT rootpage FROM sqlite_schema WHERE name = 't_c'") < 30);
}

#[test]
fn the_sql_of_a_missing_index_names_a_renamed_column() {
    let place = Place::new();
    let table = "CREATE TABLE t (\"Name\" int, name int); CREATE INDEX i ON t (name);";
    let rows = "1\t2\n".repeat(10_000);
    place.write("dump.sql", format!("{table}\nCOPY t FROM stdin;\n{rows}\\.\n"));
    place.print(&[".import dump.sql"], "");
    let said = || {
        let outcome = place.shell(&[".import --dry-run dump.sql"], "");
        outcome.out + &outcome.errors
    };
    assert!(!said().contains("missing"));
    place.print(&["DROP INDEX i"], "");
    assert!(said().contains(r#"run: CREATE INDEX "i" ON "t"("name_2");"#), "{}", said());
}

#[test]
fn a_user_who_may_not_read_the_status_gets_the_indexes_first() {
    let place = Place::with_auth(r#"[{"username": "*", "perms": ["ready", "query", "execute"]}]"#);
    place.write("dump.sql", dump(10_000, 0));
    place.print(&[".import dump.sql"], "");
    assert!(deferred(&place.node).is_empty());
}

#[test]
fn a_repeated_import_prints_the_sql_of_a_missing_index_and_drops_none() {
    // Without its index, a check of the foreign key would scan the table for each deleted row.
    let place = Place::with_flags(&["-fk=false"]);
    place.write("dump.sql", dump(10_000, 0));
    place.print(&[".import dump.sql"], "");
    let said = |commands: &[&str]| {
        let outcome = place.shell(commands, "");
        assert_eq!(outcome.status, 0, "{}", outcome.errors);
        outcome.out + &outcome.errors
    };
    let sql = r#"CREATE INDEX "t_parent" ON "t"("parent" DESC);"#;
    let again = ["DELETE FROM t", ".import dump.sql"];
    let roots = || place.list("SELECT name, rootpage FROM sqlite_schema");
    let before = roots();
    assert!(!said(&again).contains("missing"));
    assert_eq!(roots(), before);
    // This is what a kill leaves.
    place.print(&["DROP INDEX t_parent"], "");
    for text in [said(&[".import --dry-run dump.sql"]), said(&again)] {
        assert!(text.contains(&format!("is missing. To create it, run: {sql}\n")), "{text}");
    }
    assert!(!said(&[sql, ".import --dry-run dump.sql"]).contains("missing"));
}

#[test]
fn every_route_joins_batches_and_still_names_a_bad_row() {
    let place = Place::with_flags(&["-fk=false"]);
    let dump = dump(80_000, 0);
    let csv = dump.lines().filter(|it| it.contains('\t')).collect::<Vec<_>>().join("\n");
    place.write("dump.sql", &dump);
    place.write("rows.tsv", &csv);
    place.print(&[TABLE, INDEXES], "");
    for command in [Some(".import dump.sql"), Some(".import rows.tsv t"), None] {
        let before = applied(&place.node);
        match command {
            Some(command) => drop(place.print(&[command], "")),
            None => drop(place.import_dump("", dump.as_bytes())),
        }
        let entries = applied(&place.node) - before;
        assert!(entries < 16, "{command:?}: {entries} entries for 16 batches");
        assert_eq!(place.node.number("SELECT count(*) FROM t"), 80_000);
        place.print(&["DELETE FROM t"], "");
    }
    place.write("dump.sql", self::dump(50_000, 42_000));
    let outcome = place.shell(&[".import --keep-going yes dump.sql"], "");
    assert!(outcome.errors.contains("dump.sql:42003: UNIQUE"), "{}", outcome.errors);
    assert_eq!(place.node.number("SELECT count(*) FROM t"), 49_999);
}

#[test]
fn joined_batches_that_exceed_a_limit_are_sent_one_by_one() {
    for limit in ["-http-max-body-size=200000", "-write-steps-max=150000"] {
        let place = Place::with_flags(&[limit]);
        place.write("dump.sql", dump(45_000, 0));
        place.print(&[TABLE, INDEXES, ".import dump.sql"], "");
        assert_eq!(place.node.number("SELECT count(*) FROM t"), 45_000, "{limit}");
    }
}

#[test]
fn a_change_of_leader_neither_repeats_a_row_nor_loses_an_index() {
    let group = Group::start("import-leader", 3, &STEADY);
    let place = Place::new();
    // No key would refuse a repeated row, and the unique index makes the batches join.
    let rows = "\\N\t1\n".repeat(80_000);
    let table = "CREATE TABLE t (code int UNIQUE, n int); CREATE INDEX t_n ON t (n);";
    place.write("dump.sql", format!("{table}\nCOPY t FROM stdin;\n{rows}\\.\n"));
    let node = group.node(group.follower());
    let mut shell = place.command(Path::new(env!("CARGO_BIN_EXE_ferrolite")));
    poll("the leader's limits", LIMIT, || status(node, "write_limits")["disk_bytes"].as_u64());
    let url = format!("http://localhost:{}", node.port());
    let mut shell = shell.args(["shell", &url, ".import dump.sql"]).spawn().expect("it starts");
    let began = applied(node);
    poll("joined batches", LIMIT, || (applied(node) >= began + 4).then_some(()));
    let reply = group.node(group.leader()).client().post("/leader?wait", "").expect("an answer");
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert!(shell.wait().expect("it ends").success());
    assert_eq!(node.number("SELECT count(*) FROM t"), 80_000);
    assert_eq!(deferred(node), ["t_n"]);
}
