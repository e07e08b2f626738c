//! Dumps of PostgreSQL and MySQL. `tests/outside/dumps` takes them from real servers.

use super::import::content;
use crate::support::shell::Place;
use flate2::{Compression, write::GzEncoder};
use serde_json::{Value, json};
use std::io::Write;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packer = GzEncoder::new(Vec::new(), Compression::fast());
    packer.write_all(bytes).expect("it is in memory");
    packer.finish().expect("it is in memory")
}

/// Each note has one of the parts, and each part is in a note.
pub(super) fn assert_notes(report: &Value, parts: &[&str]) {
    let notes = report["notes"].as_array().expect("a list");
    let notes: Vec<&str> = notes.iter().filter_map(|note| note["text"].as_str()).collect();
    let is_missing = |part: &&&str| !notes.iter().any(|note| note.contains(**part));
    let is_surplus = |note: &&&str| !parts.iter().any(|part| note.contains(part));
    let missing: Vec<_> = parts.iter().filter(is_missing).collect();
    let surplus: Vec<_> = notes.iter().filter(is_surplus).collect();
    assert!(missing.is_empty() && surplus.is_empty(), "{missing:#?} {surplus:#?}");
}

#[test]
fn a_dump_of_postgresql_arrives_with_its_values_through_each_way() {
    let place = Place::new();
    let dump = place.input("postgres-dump.sql");
    let text = String::from_utf8(dump.clone()).expect("UTF-8").replace('\n', "\r\n");
    let of_powershell =
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for way in [None, Some(gzip(&dump)), Some(of_powershell), Some(dump)] {
        if let Some(body) = way {
            let report = place.import_dump("", &body);
            assert_eq!((&report["rows"], &report["tables"][1]["rows"]), (&json!(10), &json!(4)));
            assert_notes(
                &report,
                &[
                    "tags has the type text[]",
                    "owners and privileges (4 statements)",
                    "limits of types",
                ],
            );
        } else {
            place.print(&[".import postgres-dump.sql"], "");
        }
        let countries = "code TEXT,name TEXT('DE','Germany')('NA','Namibia')('FR','France')";
        assert_eq!(content(&place, "countries"), countries);
        let sql = "SELECT name, note, zip, active, datetime(seen), balance, quote(pic), meta ->> 'k' FROM customers";
        let expected = json!([
            [
                "Zoë O'Brien",
                "line one\nline two",
                "02134",
                1,
                "2024-01-05 10:00:00",
                1200.5,
                "X'00FF10'",
                "v \"q\""
            ],
            ["Bob", "C:\\temp\\new", "10115", 0, null, null, "NULL", null],
            ["Cy", null, null, null, "2024-06-30 23:59:59", -3, "X''", null],
            ["Di", "", "99999", 1, "2024-06-30 23:59:59", 0, "X'41'", null],
        ]);
        assert_eq!(json!(place.node.rows(sql)), expected);
        place.print(
            &["DELETE FROM orders WHERE id = 3", "INSERT INTO orders(item) VALUES('new')"],
            "",
        );
        assert_eq!(place.list("SELECT id, item FROM orders"), "1|tea\n2|tab\there\n4|new\n");
        place
            .node
            .execute(r#"["DROP TABLE orders", "DROP TABLE customers", "DROP TABLE countries"]"#);
    }
}

#[test]
fn a_dump_of_mysql_arrives_with_or_without_its_definitions() {
    let place = Place::new();
    let dump = String::from_utf8(place.input("mysql-dump.sql")).expect("UTF-8");
    let inserts: String =
        dump.split_inclusive('\n').filter(|it| it.starts_with("INSERT")).collect();
    place.write("inserts.sql", &inserts);
    for file in ["mysql-dump.sql", "--header 0 inserts.sql"] {
        place.print(&[&format!(".import {file}")], "");
        let customers =
            json!([["Zoë O'Brien", "line one\nline two"], ["Bob", "C:\\temp \"x\""], ["Cy", null]]);
        assert_eq!(json!(place.node.rows("SELECT name, note FROM customers")), customers);
        assert_eq!(place.list("SELECT quote(b) FROM notes"), "X'0102'\nNULL\nNULL\n");
        place.node.execute(r#"["DELETE FROM notes", "DELETE FROM customers"]"#);
    }
    assert_eq!(place.import_dump("table=Notes", dump.as_bytes())["rows"], 3);
    assert_eq!(place.node.number("SELECT count(*) FROM customers"), 0);
}

#[test]
fn keys_and_defaults_of_postgresql_follow_and_the_rest_is_reported() {
    let place = Place::with_flags(&["-fk"]);
    let report = place.import_dump("leave_out=yes", &place.input("postgres-schema.sql"));
    assert_notes(
        &report,
        &[
            "read as windows-1252",
            "left out: CREATE DOMAIN public.year",
            "left out: CREATE TYPE public.mood",
            "left out: the function public.f",
            "left out: the procedure public.p",
            "left out: the view public.v",
            "left out: CREATE RULE r",
            "left out: CREATE INDEX by_lower",
            "left out: owners and privileges (1 statement)",
            "left out of Parents: due DEFAULT",
            "left out of log: its partitioning",
            "the definition of public.log_1, whose rows go into public.log",
            "audit.kids becomes audit_kids",
            "left out: the limits of types",
            "Parents.big is TEXT, because 1234567890.0123456789 would lose digits",
            "Parents.due: \"infinity\" stays a text",
            "kids has 1 row without a parent in Parents",
        ],
    );
    let parent =
        "a|x\tyé|-5|sad|0|2023-12-31 19:00:00.5+00:00|infinity|-10|1234567890.0123456789\n";
    assert_eq!(place.list("SELECT * FROM Parents"), parent);
    assert_eq!(place.list("SELECT * FROM log, audit_kids"), "4|C:\\temp|3\n");
    place.print(
        &[
            "DELETE FROM Parents",
            "INSERT INTO Parents DEFAULT VALUES",
            "INSERT INTO kids DEFAULT VALUES",
        ],
        "",
    );
    assert_eq!(place.list("SELECT id FROM kids"), "2\n41\n");
    let sql = "SELECT id GLOB '????????-????-4???-[89ab]???-????????????', key, born, mood, ok, at > '2' FROM Parents";
    assert_eq!(place.list(sql), "1|it's|-1|ok|1|1\n");
    assert!(place.shell(&["INSERT INTO Parents DEFAULT VALUES"], "").errors.contains("UNIQUE"));
    assert_eq!(
        place.list("SELECT name, desc FROM pragma_index_xinfo('by_parent') WHERE key"),
        "parent|1\n"
    );
}

#[test]
fn keys_and_defaults_of_mysql_follow_and_the_rest_is_reported() {
    let place = Place::with_flags(&["-fk"]);
    let report = place.import_dump("leave_out=yes", &place.input("mysql-schema.sql"));
    assert_notes(
        &report,
        &[
            "left out of a: name COMMENT",
            "left out of a: at ON UPDATE",
            "left out of a: FULLTEXT KEY words",
            "left out of b: the foreign key (n) to a, because its columns there are not unique",
            "left out: the trigger t",
            "left out: the view v",
            "left out: the limits of types",
            "a.at: \"0000-00-00 00:00:00\" stays a text",
        ],
    );
    assert_eq!((&report["rows"], &report["ignored"]), (&json!(2), &json!(1)));
    place.print(&["INSERT INTO a DEFAULT VALUES"], "");
    let rows = "1|text|7827303027|0|-1|X'00FF'\n2|text|61001A6227|1|2|X''\n50|text||1|7|NULL\n";
    assert_eq!(place.list("SELECT id, typeof(name), hex(name), flag, n, quote(raw) FROM a"), rows);
    let names =
        place.list("SELECT name FROM sqlite_master WHERE tbl_name IN ('a', 'b', 'v') ORDER BY 1");
    assert_eq!(names, "a\na_n\na_name\nb\nb_n\n");
    assert_eq!(
        place.list("SELECT \"from\", on_delete FROM pragma_foreign_key_list('b')"),
        "a|SET NULL\n"
    );
}

const DATA_ONLY: &str = "SET client_encoding = 'UTF8';
COPY public.child (id, parent_id, ok, at, raw, code, sum, letter) FROM stdin;
1\t7\tt\t2024-01-05 11:00:00+01\t\\\\x00ff\t007\t0.1234567890123456789\tt
\\.
COPY public.parent (id, extra) FROM stdin;
7\t9007199254740993
\\.
SELECT pg_catalog.setval('public.parent_id_seq', 20, true);
";

#[test]
fn rows_go_into_the_tables_of_a_migration_in_any_order() {
    let place = Place::with_flags(&["-fk"]);
    place.print(
        &[
            "CREATE TABLE parent(id INTEGER PRIMARY KEY AUTOINCREMENT)",
            "CREATE TABLE child(letter TEXT, sum DECIMAL, code uuid, raw BLOB, at DATETIME, \
             ok integer, parentId INTEGER REFERENCES parent, id INTEGER PRIMARY KEY)",
        ],
        "",
    );
    let (status, text) = place.send("/db/import", DATA_ONLY.as_bytes());
    assert!(
        status == 400 && text.contains("parent has no column extra. type=parent.extra:skip"),
        "{text}"
    );
    assert_eq!(place.node.number("SELECT count(*) FROM child"), 0);

    let (status, text) = place.send("/db/import?type=parent.extra:skip", DATA_ONLY.as_bytes());
    assert!(status == 400 && text.contains("2 questions"), "{text}");
    let answers = "type=parent.extra:skip&type=child.code:REAL&type=child.sum:REAL";
    let report = place.import_dump(answers, DATA_ONLY.as_bytes());
    assert_notes(
        &report,
        &["child.code: \"007\" becomes a number", "\"0.1234567890123456789\" loses digits"],
    );
    let sql = "SELECT letter, quote(raw), at || '', ok, parentId FROM child";
    assert_eq!(place.list(sql), "t|X'00FF'|2024-01-05 10:00:00|1|7\n");
    place.print(&["INSERT INTO parent DEFAULT VALUES"], "");
    assert_eq!(place.list("SELECT id FROM parent"), "7\n21\n");
    assert!(
        place.shell(&["INSERT INTO child(parentId) VALUES(99)"], "").errors.contains("FOREIGN KEY")
    );

    // The second time, the keys exist.
    place.write("data.sql", DATA_ONLY);
    let outcome = place.shell(
        &[".import --type parent:skip --type child.code:skip --type child.sum:skip data.sql"],
        "",
    );
    assert!(
        outcome.status != 0 && outcome.errors.contains("data.sql:3: UNIQUE"),
        "{}",
        outcome.errors
    );
}

#[test]
fn a_dump_without_names_does_not_fill_a_table_by_position_unasked() {
    let place = Place::new();
    place.print(&["CREATE TABLE p(email, name)", "CREATE TABLE one(name)"], "");
    let dump = |rows: &str| format!("/*!40101 SET NAMES utf8 */;\nINSERT INTO {rows};\n");
    let swapped = dump("`p` VALUES ('Ann','a@x')");
    let (status, text) = place.send("/db/import", swapped.as_bytes());
    assert!(status == 400 && text.contains("p may have its columns in another order"), "{text}");
    assert_eq!(place.node.number("SELECT count(*) FROM p"), 0);

    place.import_dump("header=0", swapped.as_bytes());
    place.import_dump("", dump("`p` (`name`, `email`) VALUES ('Bo','b@x')").as_bytes());
    assert_eq!(place.send("/db/import", b"INSERT INTO `p` VALUES ('Cy','c@x');").0, 400);
    place.import_dump("format=mysql", b"INSERT INTO p VALUES ('c@x','Cy');");
    assert_eq!(place.list("SELECT email FROM p"), "Ann\nb@x\nc@x\n");
    assert_eq!(place.import_dump("", dump("`one` VALUES ('Ann')").as_bytes())["rows"], 1);
}

#[test]
fn rows_without_a_table_get_one_with_the_types_of_their_values() {
    let place = Place::new();
    let answers = "type=child.letter:TEXT&type=child.ok:INTEGER";
    let report = place.import_dump(&format!("dry_run&{answers}"), DATA_ONLY.as_bytes());
    assert_eq!((&report["rows_in_file"], place.list(".tables")), (&json!(2), String::new()));
    place.import_dump(answers, DATA_ONLY.as_bytes());
    let columns =
        "id INTEGER,parent_id INTEGER,ok INTEGER,at TEXT,raw BLOB,code TEXT,sum TEXT,letter TEXT";
    let row = "(1,7,1,'2024-01-05 10:00:00+00:00',x'00ff','007','0.1234567890123456789','t')";
    assert_eq!(content(&place, "child"), format!("{columns}{row}"));
    assert_eq!(content(&place, "parent"), "id INTEGER,extra INTEGER(7,9007199254740993)");
}

#[test]
fn what_could_mislead_an_application_is_noted() {
    let place = Place::new();
    let users = "CREATE TABLE users(id char(32), twice AS (id || id), n decimal)";
    place.print(&[users, "INSERT INTO users(id) VALUES('old')"], "");
    let dump = "CREATE TABLE public.nothing ();\nCOPY public.nothing  FROM stdin;\n\n\\.
COPY auth.users (id, twice, n) FROM stdin;
a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11\tx\t1152921504606846000.0\n\\.
CREATE TABLE public.sqlite_days (day date DEFAULT now(), mail public.citext,
    id integer GENERATED ALWAYS AS IDENTITY (INCREMENT BY 10) PRIMARY KEY);
CREATE INDEX i ON public.sqlite_days USING btree (mail text_pattern_ops);\n";
    assert_notes(
        &place.import_dump("type=users.n:REAL", dump.as_bytes()),
        &[
            "left out: the table public.nothing",
            "users has rows already",
            "the rows of auth.users go into users",
            "users.id gets its UUIDs without hyphens",
            "the values of users.twice, which SQLite computes",
            "\"1152921504606846000.0\" loses digits",
            "public.sqlite_days becomes public_sqlite_days",
            "they do so for A to Z",
            "INCREMENT BY 10",
            "the options of the index USING btree (mail text_pattern_ops)",
        ],
    );
    assert_eq!(place.list("SELECT id FROM users"), "old\na0eebc999c0b4ef8bb6d6bb9bd380a11\n");
    place.print(&["INSERT INTO public_sqlite_days DEFAULT VALUES"], "");
    assert_eq!(place.list("SELECT length(day) FROM public_sqlite_days"), "10\n");
}

#[test]
fn a_load_runs_nothing_of_a_dump_and_names_the_import() {
    let place = Place::new();
    place.print(&["CREATE TABLE notes(id, body)"], "");
    let late_escape =
        format!("INSERT INTO `notes` VALUES (1,'{}'),(2,'a\\nb');\n", "x".repeat(2 << 20));
    for (dump, expected) in [
        (place.input("postgres-dump.sql"), "dump of PostgreSQL, and none of it was run: import it"),
        (gzip(&place.input("mysql-dump.sql")), "dump of MySQL, and none of it was run: import it"),
        (late_escape.into_bytes(), "POST /db/import"),
        (
            b"PGDMP\x01\x0e\0\x04\x08\x01\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0".to_vec(),
            "pg_restore",
        ),
    ] {
        for path in ["/db/load", "/boot"] {
            let (status, text) = place.send(path, &dump);
            assert!(status == 400 && text.contains(expected), "{path}: {text}");
        }
        place.write("dump", &dump);
        for command in [".restore dump", ".read dump", ".boot dump"] {
            let outcome = place.shell(&[command], "");
            assert!(outcome.status != 0 && outcome.errors.contains(expected), "{}", outcome.errors);
        }
    }
    assert!(place.shell(&[".import dump"], "").errors.contains("pg_restore"));
    let piped = place.shell(&[], &place.read("mysql-dump.sql"));
    assert!(piped.status != 0 && piped.errors.contains("dump of MySQL"), "{}", piped.errors);
    assert_eq!(
        (place.list(".tables"), place.node.number("SELECT count(*) FROM notes")),
        ("notes\n".into(), 0)
    );
    // SQLite reads these alike.
    assert_eq!(place.send("/db/load", b"INSERT INTO `notes` VALUES (1,'a');").0, 200);
}

#[test]
fn a_damaged_dump_stores_nothing_and_names_the_cause() {
    let place = Place::new();
    let dump = String::from_utf8(place.input("postgres-dump.sql")).expect("UTF-8");
    let before = |text: &str| dump[..dump.find(text).expect("it is there")].to_owned();
    for (query, body, expected) in [
        ("", before("3\tCy"), "the dump is cut off"),
        ("", before("COPY public.orders"), "the dump is cut off"),
        ("", dump.replace("\tNamibia", ""), "a row of public.countries has 1 value for 2 columns"),
        ("", dump.replace('\n', ""), "no line ends"),
        ("", dump.replace("UTF8", "SJIS"), "make the dump in UTF-8"),
        (
            "",
            "SET NAMES utf8;\nINSERT INTO t VALUES (1),\n(rand());".into(),
            "line 3: this INSERT holds more",
        ),
        (
            "",
            dump.replace("COPY public.orders", "stray\nCOPY public.orders"),
            "damaged before some rows",
        ),
        ("table=t", "-- made by hand\nDROP TABLE t;\n".into(), "format=mysql or postgresql"),
        ("table=users", dump.clone(), "only countries, customers, orders"),
        ("type=orders.nope:TEXT", dump.clone(), "no such TABLE.COLUMN"),
        ("", "a,b\n1,2\n".into(), "the parameter table is missing"),
    ] {
        let (status, text) = place.send(&format!("/db/import?{query}"), body.as_bytes());
        assert!(status == 400 && text.contains(expected), "{expected}: {text}");
    }
    assert_eq!(place.list(".tables"), "");
}
