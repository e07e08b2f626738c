//! The files of `tests/inputs`, through each way in. The console's turn is in `tests/console`.

use super::import::content;
use crate::support::poll;
use crate::support::shell::Place;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

impl Place {
    /// Copies a file into the directory, and gives its bytes.
    pub(super) fn input(&self, name: &str) -> Vec<u8> {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/inputs").join(name);
        let bytes = std::fs::read(path).expect("the file is part of the project");
        self.write(name, &bytes);
        bytes
    }

    fn post(&self, path: &str, body: &[u8]) -> String {
        let reply = self.node.client().call("POST", path, &[], body).expect("an answer");
        assert_eq!(reply.status, 200, "{path}: {}", reply.text());
        reply.text()
    }
}

#[test]
fn the_shell_and_the_endpoint_make_the_same_right_table() {
    let place = Place::new();
    let cases: BTreeMap<String, String> =
        serde_json::from_slice(&place.input("expected.json")).expect("JSON");
    for (file, expected) in cases {
        place.post("/db/import?table=posted", &place.input(&file));
        place.print(&[&format!(".import {file} t")], "");
        assert_eq!(content(&place, "t"), expected, "{file}");
        assert_eq!(content(&place, "posted"), expected, "{file}");
        place.node.execute(r#"["DROP TABLE t", "DROP TABLE posted"]"#);
    }
}

#[test]
fn the_shell_and_the_endpoint_name_each_guess() {
    let place = Place::new();
    for (file, note) in [
        ("no-header.csv", "no header was found"),
        ("no-header-null.tsv", "no header was found"),
        ("no-header-dates.csv", "no header was found"),
        ("copy-text.tsv", "backslashes are read as escapes"),
        ("codes.csv", "is written like a code"),
    ] {
        let report = place.post("/db/import?table=t&dry_run", &place.input(file));
        let errors = place.shell(&[&format!(".import --dry-run {file} t")], "").errors;
        assert!(report.contains(note) && errors.contains(note), "{report}\n{errors}");
    }
    place.print(&[".import --escapes no copy-text.tsv t"], "");
    assert_eq!(content(&place, "t"), r"id INTEGER,item TEXT(1,'two\nlines')(2,'C:\\temp')(3,'\N')");
}

#[test]
fn a_load_that_fails_names_the_line_and_what_was_kept() {
    let place = Place::new();
    let body = place.input("error-in-line-4.sql");
    let reply = place.node.client().call("POST", "/db/load", &[], &body).expect("an answer").text();
    assert!(reply.contains("line 4; nothing was kept"), "{reply}");
    assert_eq!(place.node.number("SELECT count(*) FROM sqlite_schema WHERE name = 't'"), 0);
}

#[test]
fn a_skipped_header_still_names_the_columns() {
    let place = Place::new();
    place.print(&["CREATE TABLE t(item TEXT, stock INTEGER, price REAL)"], "");
    for file in ["other-order.csv", "decimal-comma.csv"] {
        place.input(file);
        place.print(&[&format!(".import --skip 1 {file} t")], "");
    }
    let rows = "('Tea',4,NULL)('Tea',NULL,3.5)('Cake',NULL,12.75)('Jam',NULL,0.99)";
    assert_eq!(content(&place, "t"), format!("item TEXT,stock INTEGER,price REAL{rows}"));
}

#[test]
fn a_further_file_gets_the_form_that_the_table_holds() {
    let place = Place::new();
    // More rows than the sample takes from one end, and no rowid that leads to the other end.
    let script = "CREATE TABLE t(id INTEGER PRIMARY KEY, day TEXT, raw TEXT) WITHOUT ROWID;
        WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 300)
        INSERT INTO t SELECT -i, '2024-01-05', '05.01.2024' FROM n";
    place.print(&[script], "");
    let file = |id: u32| format!("id,day,raw\n{id},31.01.2024,31.01.2024\n");
    place.post("/db/import?table=t", file(1).as_bytes());
    place.write("2.csv", file(2));
    place.write("3.csv", file(3));
    place.print(
        &[],
        ".import 2.csv t\nBEGIN;\nDELETE FROM t WHERE id = -1;\n.import 3.csv t\nCOMMIT;",
    );
    let rows = place.print(&["-list", "SELECT day, raw FROM t WHERE id >= -1"], "");
    assert_eq!(rows, "2024-01-31|31.01.2024\n".repeat(3));
}

#[test]
fn a_value_that_is_too_big_names_the_limit() {
    let errors = Place::new().shell(&["SELECT zeroblob(20000000)"], "").errors;
    assert!(errors.contains("too big. The fixed limits are 16 MiB"), "{errors}");
}

#[test]
fn a_dry_run_shows_the_decisions_and_stores_nothing() {
    let place = Place::new();
    place.input("title-semicolon.csv");
    let outcome = place.shell(&["-csv", ".import --dry-run title-semicolon.csv t"], "");
    assert_eq!((outcome.status, &*outcome.out), (0, "item,stock\nTea,4\nCake,15\n"));
    for part in ["\"Sales 2024\"", "separator semicolon", "skip 1", "stock INTEGER"] {
        assert!(outcome.errors.contains(part), "{}", outcome.errors);
    }
    assert_eq!(place.print(&[".tables"], ""), "");
}

#[test]
fn scripts_and_bodies_are_read_as_editors_save_them() {
    let place = Place::new();
    for file in ["mac-lines.sql", "utf16.sql"] {
        let bytes = place.input(file);
        for way in [".read", ".restore", "/db/load"] {
            match way.starts_with('.') {
                true => place.print(&[&format!("{way} {file}")], ""),
                false => place.post(way, &bytes),
            };
            assert_eq!(
                place.print(&["-list", "SELECT * FROM t", "DROP TABLE t"], ""),
                "1\n",
                "{way}"
            );
        }
    }
    let marked = String::from_utf8(place.input("bom-body.json")).expect("UTF-8");
    for body in [marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), marked.into_bytes()] {
        assert!(place.post("/db/query", &body).contains(r#""values":[[1]]"#));
    }
}

#[test]
fn exported_text_stays_text() {
    let place = Place::new();
    place.input("texts.sql");
    place.print(&[".read texts.sql", "INSERT INTO t VALUES(x'00ff')"], "");
    for (mode, table) in [("csv", "a"), ("json", "b"), ("tsv", "c")] {
        let file = format!("{table}.{mode}");
        place.print(&[&format!("-{mode}"), &format!(".once {file}"), "SELECT * FROM t"], "");
        place.print(&[&format!(".import --blobs yes {file}")], "");
        assert_eq!(content(&place, table), content(&place, "t"), "{file}");
    }
    assert!(
        place.print(&["-markdown", "SELECT * FROM t"], "").contains("| &lt;b&gt;x&lt;/b&gt; |")
    );
    let sql = "SELECT v AS \"@v\", -1 AS n, 'a;=1' AS s FROM t LIMIT 1";
    place.print(&["-spreadsheet", ".once sheet.csv", sql], "");
    assert_eq!(place.read("sheet.csv"), "\u{feff}'@v,n,s\n'=1+1,-1,\"a;=1\"\n");
    assert_eq!(place.print(&["-csv", sql], ""), "@v,n,s\n=1+1,-1,a;=1\n");
}

#[test]
fn no_escape_reaches_the_terminal_or_the_log() {
    let place = Place::with_flags(&["-slow-ms", "1"]);
    for file in ["texts.sql", "escape-in-name.sql"] {
        place.input(file);
        place.print(&[&format!(".read {file}")], "");
    }
    let mut terminal = place.talk(80);
    let mut shows = |command: &str, text: &str| {
        terminal.keys(&format!("{command}\r"));
        terminal.see(text);
        terminal.see("leader> ");
    };
    for command in [".tables", ".schema", ".dump"] {
        shows(command, "a\\x1b[32mb");
    }
    shows("SELECT * FROM t;", "\\x1b[31mred");
    for mode in ["list", "csv", "tsv", "markdown"] {
        place.write("mode.sql", format!(".mode {mode}\nSELECT * FROM t;"));
        shows(".read mode.sql", "\\x1b[31mred");
    }
    assert!(place.shell(&["SELECT * FROM \"\x1b\""], "").errors.contains("table: \\x1b"));
    let slow = "WITH n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 200000)
                SELECT sum(i + x) FROM n, \"a\x1b[32mb\"";
    // The slow query log drops lines when there are many.
    let is_logged = || {
        place.print(&[slow], "");
        place.node.log().contains("SCAN a\\x1b[32mb").then_some(())
    };
    poll("the plan in the log", Duration::from_secs(60), is_logged);
    assert!(!place.node.log().contains('\x1b'));
}

#[test]
fn a_restore_that_fails_names_the_line_and_what_was_kept() {
    let place = Place::new();
    for (file, expected) in [
        ("rolled-back.sql", "the dump ends with ROLLBACK (line 5; nothing was kept)"),
        ("error-in-line-4.sql", "t.a (line 4; nothing was kept)"),
    ] {
        place.input(file);
        let outcome = place.shell(&[&format!(".restore {file}")], "");
        assert!(outcome.status != 0 && outcome.errors.contains(expected), "{}", outcome.errors);
    }
    assert_eq!(place.node.number("SELECT count(*) FROM sqlite_schema WHERE name = 't'"), 0);
}

#[test]
fn a_backup_in_sql_is_restored_and_booted_compressed_or_not() {
    let place = Place::new();
    place.node.execute(r#"["CREATE TABLE t(x)", "INSERT INTO t VALUES(7)"]"#);
    for compress in ["", "&compress"] {
        let backup = place.node.client().get(&format!("/db/backup?fmt=sql{compress}"));
        place.write("backup", backup.expect("an answer").body);
        place.print(&["DROP TABLE t", ".restore backup", "INSERT INTO t VALUES(1)"], "");
        assert_eq!(place.node.number("SELECT sum(x) FROM t"), 8);
        place.print(&[".boot backup"], "");
        assert_eq!(place.node.number("SELECT sum(x) FROM t"), 7);
    }
}
