//! The shell asks files and nodes what they are, and an export is exact or fails.

use crate::support::shell::Place;
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

fn shop() -> Place {
    let place = Place::new();
    place.print(&["CREATE TABLE orders AS SELECT 'tea' AS item"], "");
    place
}

impl Place {
    fn refuses(&self, script: &str, cause: &str) {
        let outcome = self.shell(&["-bail"], script);
        assert!(
            outcome.status == 1 && outcome.errors.contains(cause),
            "{script}: {}",
            outcome.errors
        );
    }

    /// Runs a line of `sh`, in which `shell` is our shell on the node.
    fn sh(&self, line: &str) {
        let program = env!("CARGO_BIN_EXE_ferrolite");
        let line = format!("shell() {{ '{program}' shell {} \"$@\"; }}; {line}", self.url());
        let done = self.command(Path::new("sh")).args(["-ec", &line]).output().expect("sh runs");
        assert!(done.status.success(), "{line}: {done:?}");
    }
}

#[test]
fn a_program_that_fails_is_an_error_and_keeps_the_rows() {
    let place = shop();
    let query = "SELECT * FROM orders;";
    for export in [
        format!(".once |cat > missing/x\n{query}"),
        format!(".output |sleep 0.1; cat > missing/x\n{query}"),
        format!(".output |cat; exit 3\n{query}\n.output"),
        ".mode list\n.once |exit 3\nSELECT 1 WHERE 0;".to_owned(),
    ] {
        place
            .refuses(&format!("BEGIN;\n{export}\nDELETE FROM orders;\nCOMMIT;"), "has failed with");
        assert_eq!(place.node.number("SELECT count(*) FROM orders"), 1, "{export}");
    }
    place.refuses(&format!(".output |cat; exit 3\n{query}"), "exit status: 3");
}

#[test]
fn a_word_that_a_command_would_ignore_is_an_error() {
    let place = shop();
    for command in [
        ".dump --data-only",
        ".once --bom a.csv",
        ".output a.csv b.csv",
        ".mode box --wrap 60",
        ".backup --append a.db",
        ".backup |gzip",
        ".read a.sql b.sql",
        ".remove n1 froce",
        ".timer on off",
    ] {
        place.refuses(command, "unknown option or argument");
    }
    place.refuses(".backup other a.db", "unknown database: other");
    place.refuses(".dump order", "no such table: order");
    for name in ["--data-only", "--bom", "a.csv", "a.db", "|gzip", "order"] {
        assert!(!place.dir.path().join(name).exists(), "{name}");
    }
    assert_eq!(place.shell(&["-header=no", "SELECT 1"], "").status, 2);
    let script = ".mode list -- plain\n.nullvalue --\n.backup main a.db\nSELECT NULL;";
    assert_eq!(place.print(&[], script), "--\n");
}

#[test]
fn output_keeps_links_and_permissions() {
    let place = shop();
    let path = |name: &str| place.dir.path().join(name);
    let has_tea =
        |name| String::from_utf8_lossy(&fs::read(path(name)).expect(name)).contains("tea");
    for command in [".backup", ".dump"] {
        place.sh(
            "rm -rf nas *.out; mkdir nas; echo old > nas/a; echo old > nas/b; ln nas/b hard.out",
        );
        fs::set_permissions(path("nas/a"), Permissions::from_mode(0o640)).expect("it exists");
        symlink("nas/a", path("link.out")).expect("a new name");
        symlink("nas/c", path("dangling.out")).expect("a new name");
        for (name, target) in
            [("link.out", "nas/a"), ("hard.out", "nas/b"), ("dangling.out", "nas/c")]
        {
            place.print(&[&format!("{command} {name}")], "");
            assert!(has_tea(target), "{command} {name}");
        }
        assert_eq!(
            path("nas/a").metadata().expect("it exists").permissions().mode() & 0o777,
            0o640
        );
        assert_eq!(fs::read_dir(path("nas")).expect("a listing").count(), 3);
        place.sh(&format!(
            "mkfifo fifo.out; cat fifo.out > got.out & shell '{command} fifo.out'; wait"
        ));
        assert!(has_tea("got.out"), "{command}");
    }
    place.sh("ln -s /dev/fd/1 own; echo first > log; shell -list 'SELECT 1' '.once own' 'SELECT 2' '.dump ./own' >> log");
    assert!(place.read("log").starts_with("first\n1\n2\n") && has_tea("log"));
}

#[test]
fn input_may_be_a_pipe() {
    let place = shop();
    place.print(&[".backup a.db", ".dump a.sql"], "");
    for line in [
        "cat a.db | shell '.restore /dev/stdin'",
        "gzip < a.db | shell '.boot /dev/stdin'",
        "cat a.sql | shell '.restore /dev/stdin'",
        "cat a.sql | shell '.read /dev/stdin'",
    ] {
        place.print(&["DROP TABLE orders"], "");
        place.sh(line);
        assert_eq!(place.node.number("SELECT count(*) FROM orders"), 1, "{line}");
    }
    place.refuses(".read a.db", "this is a SQLite database");
    place.refuses(".restore data", "Is a directory");
}

#[test]
fn a_database_is_no_dump_whatever_text_it_holds() {
    let place = shop();
    let text =
        "char(10) || 'CREATE TABLE public.t (a serial);' || char(10) || 'COPY t FROM stdin;'";
    place.print(&[&format!("INSERT INTO orders VALUES({text})")], "");
    for count in 0..20 {
        let columns = "\n\tid INTEGER PRIMARY KEY,\n\ta VARCHAR(80),\n\tb DATETIME,\n\tc BOOLEAN\n";
        let create = format!("CREATE TABLE table_{count} ({columns})");
        place.print(&[&create, ".backup a.db", ".restore a.db"], "");
    }
    assert_eq!(place.node.number("SELECT count(*) FROM sqlite_schema"), 21);
}

#[test]
fn an_export_is_exact_or_fails() {
    let place = shop();
    place.refuses(".mode json\nSELECT 1 AS a, 2 AS a;", "two columns named a");
    let script = ".mode json\nBEGIN; SELECT item, item FROM orders; DELETE FROM orders; COMMIT;";
    place.refuses(script, "two columns named item");
    assert_eq!(place.node.number("SELECT count(*) FROM orders"), 1);
    for query in
        ["SELECT '=1+1' AS a", "SELECT ' @A1' AS a", "SELECT '-1+A1' AS a", "SELECT 1 AS \"=a\""]
    {
        place.refuses(
            &format!(".once a.csv\n{query};"),
            ".mode spreadsheet, which escapes it, or .mode csv",
        );
    }
    for (mode, values, expected) in [
        ("", "-1, '-1.5', '-', 'a=b'", "-1,-1.5,-,a=b\n"),
        (".mode csv", "'=1'", "=1\n"),
        (".mode spreadsheet", "'=1'", "\u{feff}'=1\n"),
        (".mode list", "'=1', 2", "=1|2\n"),
    ] {
        place.print(&["-noheader"], &format!("{mode}\n.once a.csv\nSELECT {values};"));
        assert_eq!(place.read("a.csv"), expected);
    }
}

#[test]
fn the_shell_stays_in_its_cluster() {
    let other = shop();
    let mut place =
        Place::with_flags(&["-http-adv-addr", &format!("localhost:{}", other.node.port())]);
    let mut terminal = place.talk(160);
    terminal.keys("SELECT 6 * 7;\r");
    terminal.see("42");
    place.node.kill9();
    terminal.keys("DELETE FROM orders;\r");
    terminal.see("Error");
    assert_eq!(other.node.number("SELECT count(*) FROM orders"), 1);
}
