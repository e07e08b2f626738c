//! Scripts that no dump program has written, and files that are easy to misread. PostgreSQL 18 and
//! MySQL store the values that are expected of `postgres-script.sql` and `mysql-script.sql`.

use super::dumps::assert_notes;
use super::import::content;
use crate::support::shell::Place;

#[test]
fn a_script_gets_the_meaning_that_it_has_in_its_database() {
    let place = Place::with_flags(&["-fk"]);
    for (file, sql, expected) in [
        ("nvarchar.sql", "SELECT typeof(name) FROM bands WHERE name = 'Oak'", "text\n"),
        ("block-comment.sql", "SELECT * FROM pets", "1\n"),
        ("adminer-postgres.sql", "SELECT * FROM pets", "1\n"),
        ("name-case.sql", "SELECT name, id FROM sqlite_schema, pets", "pets|1\n"),
        ("double-minus.sql", "SELECT count(*) FROM a, b", "4\n"),
        ("char-padding.sql", "SELECT count(*) FROM t WHERE code = 'ab'", "1\n"),
        ("begin-first.sql", "SELECT * FROM t", "1\n"),
        ("not-enforced.sql", "SELECT count(*) FROM pragma_foreign_key_list('audit')", "0\n"),
    ] {
        let report = place.import_dump("", &place.input(file));
        assert_eq!(place.list(sql), expected, "{file}");
        assert_eq!(report.to_string().contains("NOT ENFORCED"), file == "not-enforced.sql");
        for table in place.list("SELECT name FROM sqlite_schema").lines() {
            place.print(&[&format!("DROP TABLE {table}")], "");
        }
    }
}

#[test]
fn the_spellings_and_clauses_of_postgresql_are_read_or_noted() {
    let place = Place::new();
    assert_notes(
        &place.import_dump("leave_out=yes", &place.input("postgres-script.sql")),
        &[
            "CREATE DOMAIN Year",
            "types.list has the type integer ARRAY",
            "parent.during has the type int4range",
            "left out of parent: EXCLUDE USING gist",
            "left out of child: loose REFERENCES parent NOT ENFORCED",
            "left out of child: one NULLS NOT DISTINCT",
            "NOT NULL maybe NOT VALID",
            "the keys and defaults of LIKE spellings",
            "the limits of types",
        ],
    );
    assert_eq!(
        place.list("SELECT min(id), group_concat(t, '|') FROM spellings"),
        "100|é😀😀AA|data\\|a!|onetwo|Edinburgh|it's|a\\n|00011111|31|1000\n"
    );
    assert_eq!(
        place.list("SELECT c, v, b, d, ts, local, tz, hex(raw), y, n FROM types"),
        "a|a |1|1962-02-18|2021-01-01 00:00:00|2021-01-01 10:00:00|2021-01-01 04:30:00+00:00|\
         00FF|007|1.5\n"
    );
    assert_eq!(place.list("SELECT loose, added, twin.* FROM child, twin"), "9|x|1|a\n");
    let schema = place.list("SELECT sql FROM sqlite_schema WHERE tbl_name = 'child'");
    assert_eq!((schema.matches("REFERENCES").count(), schema.matches("INDEX").count()), (1, 2));
    assert!(schema.contains("DEFERRABLE INITIALLY DEFERRED"), "{schema}");
}

#[test]
fn the_spellings_and_clauses_of_mysql_are_read_or_noted() {
    let place = Place::new();
    assert_notes(
        &place.import_dump("leave_out=yes", &place.input("mysql-script.sql")),
        &[
            "types.e: \"2\" is stored as it is written",
            "types.p has the type POINT",
            "its foreign keys, which MyISAM ignores too",
            "the limits of types",
            "they do so for A to Z",
        ],
    );
    assert_eq!(
        place.list("SELECT max(id), group_concat(t, '|') FROM spellings"),
        "7|ab|é|A|q\"\\%|A|run|C:\\new\\\n"
    );
    assert_eq!(
        place.list("SELECT c, hex(v), quote(raw), quote(b), f, rowid, flag, d FROM types"),
        "a|6109|X'0ABC'|X'7A'|1.5|16|2|1962-02-18 00:00:00\n"
    );
}

#[test]
fn what_a_script_leaves_open_is_noted() {
    let place = Place::new();
    for (script, note) in [
        ("CREATE SCHEMA s;\nCREATE TABLE t (a int);", "does not show which database"),
        ("SET NAMES utf8;\nCREATE TABLE t (a WIDGET);", "t.a has the type WIDGET"),
        ("SET NAMES utf8;\nCREATE TABLE t (a int NULL SHINY);", "left out of t: a SHINY"),
        ("USE `s`;\nCREATE TABLE t (a int);\nsource rows.sql\n", "left out: source rows.sql"),
        ("CREATE TABLE public.t (a int);\n\\i rows.sql\n", "left out: \\\\i rows.sql"),
        ("CREATE TABLE public.t (a int);\nINSERT INTO t VALUES (1.5);", "stored as it is written"),
    ] {
        let report = place.import_dump("dry_run&leave_out=yes", script.as_bytes());
        let report = report["notes"].to_string();
        assert!(report.contains(note), "{script}: {report}");
    }
}

#[test]
fn a_statement_affects_only_the_rows_behind_it() {
    let place = Place::new();
    let serial = "CREATE TABLE t (id serial PRIMARY KEY, a text); INSERT INTO t (a) VALUES ('a');";
    let auto = serial.replace("serial", "int AUTO_INCREMENT");
    let counter = "SELECT id, seq FROM t, sqlite_sequence";
    let (all, other) = ("SELECT * FROM t", "CREATE TABLE t (a int); CREATE TABLE s.t (a int);");
    let one = "INSERT INTO t VALUES (1);";
    let mode = |value: &str| {
        format!("CREATE TABLE t (a text); SET {value}; INSERT INTO t VALUES ('a\\\\b');")
    };
    for (format, script, sql, expected, note) in [
        ("postgresql", format!("{serial} SELECT setval('t_id_seq', 50);"), counter, "1|50\n", ""),
        ("mysql", format!("{auto} ALTER TABLE t AUTO_INCREMENT=51;"), counter, "1|50\n", ""),
        (
            "mysql",
            format!("{auto} ALTER TABLE t AUTO_INCREMENT=51; INSERT INTO t (a) VALUES ('b');"),
            "SELECT min(id) FROM t",
            "1\n",
            "changes the counter between them",
        ),
        (
            "postgresql",
            format!("{serial} INSERT INTO t VALUES (9, 'b'), (DEFAULT, 'c');"),
            "SELECT min(id) FROM t",
            "1\n",
            "t.id: rows without an id may get other ids",
        ),
        (
            "postgresql",
            "CREATE TABLE t (a int, b int DEFAULT 5); INSERT INTO t (a) VALUES (3); \
             ALTER TABLE t ALTER b SET DEFAULT 9;"
                .to_owned(),
            all,
            "3|5\n",
            "left out of t: ALTER b SET DEFAULT 9",
        ),
        (
            "postgresql",
            "CREATE TABLE t (a \"char\", b text); INSERT INTO t VALUES (' ', 'abc'::varchar(2));"
                .to_owned(),
            "SELECT quote(a) FROM t",
            "' '\n",
            "left out of t: the casts of values for b",
        ),
        (
            "postgresql",
            format!("{other} SET search_path TO s; SET search_path TO DEFAULT; {one}"),
            all,
            "1\n",
            "",
        ),
        (
            "postgresql",
            format!("{other} SET LOCAL search_path TO s; COMMIT; {one}"),
            all,
            "1\n",
            "",
        ),
        ("mysql", format!("CREATE TABLE t (a int);\n-- WHERE: b='x\ry'\n{one}"), all, "1\n", ""),
        ("mysql", format!("-- old\rCREATE TABLE t (a int);\r-- rows\r{one}"), all, "1\n", ""),
        ("mysql", mode("GLOBAL sql_mode = 'NO_BACKSLASH_ESCAPES'"), all, "a\\b\n", ""),
        (
            "mysql",
            mode("sql_mode = REPLACE(@@sql_mode, 'NO_BACKSLASH_ESCAPES', '')"),
            all,
            "a\\b\n",
            "",
        ),
        (
            "mysql",
            mode("sql_mode = 'NO_BACKSLASH_ESCAPES', sql_mode = CONCAT(@@sql_mode, ',X')"),
            all,
            "a\\\\b\n",
            "",
        ),
    ] {
        let report =
            place.import_dump(&format!("format={format}&leave_out=yes"), script.as_bytes());
        assert_eq!(place.list(sql), expected, "{script}");
        assert!(report["notes"].to_string().contains(note), "{script}: {report}");
        place.print(&["DROP TABLE t", "DROP TABLE IF EXISTS s_t"], "");
    }
}

#[test]
fn a_foreign_script_drops_no_table_and_never_becomes_rows() {
    let place = Place::new();
    place.print(&["CREATE TABLE pets(id)", "INSERT INTO pets VALUES(7)"], "");
    let of_server = b"DROP TABLE pets;\nGO\nCREATE TABLE [dbo].[pets] ([id] INT);\n";
    for (path, body, expected) in [
        ("/db/load", &place.input("adminer-postgres.sql")[..], "dump of PostgreSQL"),
        ("/db/load", b"DROP TABLE pets;\n# new\nCREATE TABLE pets (id int);", "line 2: # begins"),
        ("/db/load", b"DROP TABLE pets;\nCREATE TABLE pets (id int) PCTFREE 5;", "none of this"),
        ("/db/import?table=t", b"VACUUM;\n", "this is SQL"),
        ("/db/import?table=t&name=a.csv", b"SELECT a, b\nFROM t\n", "this is SQL"),
        ("/db/load", of_server, "script for SQL Server"),
        ("/db/import?table=t", of_server, "script for SQL Server"),
        ("/db/import", b"/* a, b */\ncreate table t(a);\n", "this is SQL"),
        ("/db/import?table=t&name=a.sql", b"VACUUM;\nANALYZE;\n", "this is SQL"),
    ] {
        let (status, text) = place.send(path, body);
        assert!(status == 400 && text.contains(expected), "{path}: {text}");
    }
    assert_eq!(place.list("SELECT name, id FROM sqlite_schema, pets"), "pets|7\n");
}

#[test]
fn a_table_keeps_its_rows_and_each_guess_is_noted() {
    let place = Place::new();
    place.print(&["CREATE TABLE t(id INTEGER, qty INTEGER NOT NULL DEFAULT 0)"], "");
    let (status, text) = place.send("/db/import?table=t", &place.input("marker.csv"));
    assert!(status == 400 && text.contains("the column is NOT NULL"), "{text}");
    let report = place.import_dump("table=t&keep_going=yes", &place.input("marker.csv"));
    assert!(report["rows"] == 1 && report["refusals"][0]["line"] == 3, "{report}");

    let (status, text) = place.send("/db/import?table=trees", &place.input("only-words.csv"));
    assert!(status == 400 && text.contains("the name of a column or a value"), "{text}");

    assert_notes(&place.import_dump("table=events", &place.input("json-column.tsv")), &[]);
    assert_eq!(place.list("SELECT count(kind), sum(id = props ->> 'a') FROM events"), "6|6\n");

    let queries = format!("query\n{}", "INSERT INTO t VALUES (1);\n".repeat(2));
    assert_eq!(place.import_dump("table=log&name=log.CSV", queries.as_bytes())["rows"], 2);

    let titles = place.input("literal-quotes.tsv");
    assert_notes(&place.import_dump("table=titles", &titles), &["all quotes are text"]);
    let rows = r#"n INTEGER,title TEXT(1,'"Hi"')(2,'"Hi"_again')(3,'plain')"#;
    assert_eq!(content(&place, "titles"), rows);
    let late = format!("n\ttitle\n{}2\t\"Hi\"_again\n", "1\t\"Hi\"\n".repeat(500));
    place.import_dump("table=late", late.as_bytes());
    assert_eq!(place.node.number("SELECT count(*) FROM late WHERE title LIKE '\"Hi\"%'"), 501);
}

#[test]
fn sql_below_a_header_is_the_text_of_cells() {
    let place = Place::new();
    let insert = "INSERT INTO t VALUES (1);";
    let (mysql, long) = ("CREATE TABLE t (a int) ENGINE=InnoDB;", format!("-\n'\n{insert}\nEND;"));
    for (file, cells) in [
        (format!("query\n{insert}\n"), &[insert][..]),
        (format!("\u{feff}\"query\"\r\n{insert}\r\n{insert}\r\n"), &[insert, insert]),
        (format!("query\n{mysql}\n{insert}\n"), &[mysql, insert]),
        (format!("sent by,query\nO'Neil,\"{long}\"\n"), &[&long]),
    ] {
        place.import_dump("table=log", file.as_bytes());
        assert_eq!(place.node.rows("SELECT query FROM log").concat(), cells, "{file}");
        place.print(&["DROP TABLE log"], "");
    }
    for first in ["BEGIN", "Made by hand", "// generated, do not edit", "Dumping, please wait\n--"]
    {
        let script = format!("{first}\n{insert}\n{insert}\n");
        let (status, text) = place.send("/db/import?table=log", script.as_bytes());
        assert!(status == 400 && text.contains("this is SQL"), "{first}: {text}");
    }
}

#[test]
fn a_cr_in_the_first_comment_of_mysql_ends_it_only_before_a_statement() {
    let place = Place::new();
    for start in [
        "-- WHERE: b='x\ry'\n",
        "-- MySQL dump 10.13\rof shop\r\n",
        "# a\rb\n",
        "-- a\rHost: b; Database: c\n",
        "-- a\rupdate of monday\n",
        "-- a\r",
    ] {
        let dump =
            format!("{start}CREATE TABLE t (\na int) ENGINE=InnoDB;\nINSERT INTO t VALUES (1);");
        place.import_dump("", format!("{dump}\n-- Dump completed").as_bytes());
        assert_eq!(place.list("SELECT a FROM t"), "1\n", "{start:?}");
        place.print(&["DROP TABLE t"], "");
    }
}

#[test]
fn a_dry_run_refuses_what_the_import_would() {
    let place = Place::new();
    let copy = |of: &str, value: &str| {
        format!("CREATE TABLE public.t (a {of});\nCOPY t FROM stdin;\n\\\\x41\n{value}\n\\.\n")
    };
    let large = "a".repeat(17 << 20);
    let columns: Vec<String> = (0..2001).map(|at| format!("c{at} int")).collect();
    for (body, expected) in [
        (copy("text", &large), "line 4: the row exceeds the database's limit of 16 MiB"),
        (copy("text NOT NULL", "\\N"), "line 4: t.a is NOT NULL"),
        (format!("CREATE TABLE public.t ({});\n", columns.join(",")), "limit of 2000 columns"),
    ] {
        let (status, text) = place.send("/db/import?dry_run", body.as_bytes());
        assert!(status == 400 && text.contains(expected), "{text:.500}");
    }
    assert_eq!(place.send("/db/import", copy("text NOT NULL", "\\N").as_bytes()).0, 400);
    place.write("null.sql", copy("text NOT NULL", "\\N"));
    let outcome = place.shell(&[".import --dry-run --keep-going yes null.sql"], "");
    assert!(outcome.status != 0 && outcome.errors.contains("would be refused"));
    assert_eq!(place.list(".tables"), "");
    // Two digits are one byte.
    place.import_dump("dry_run", copy("bytea", &format!("\\\\x{large}")).as_bytes());
}

#[test]
fn a_seed_script_gets_the_current_time_and_its_defaults() {
    let place = Place::new();
    let script = "CREATE TABLE t (id serial PRIMARY KEY, a text DEFAULT 'x', at timestamp DEFAULT now());\n\
                  INSERT INTO t VALUES (DEFAULT, 'y', current_timestamp), (DEFAULT, DEFAULT, DEFAULT);\n";
    assert_notes(&place.import_dump("", script.as_bytes()), &["the current time"]);
    assert_eq!(place.list("SELECT id, a, at = datetime(at) FROM t"), "1|y|1\n2|x|1\n");
}
