//! The checks, computed columns, unique indexes and collations of a dump hold in SQLite, or the
//! import asks. `mariadb-dump.sql` is the output of `mariadb-dump` without any option.

use crate::support::shell::Place;
use serde_json::Value;

impl Place {
    /// The texts of the questions of a dump, which stores nothing.
    fn questions_of(&self, query: &str, dump: &str) -> String {
        let (status, text) = self.send(&format!("/db/import?{query}"), dump.as_bytes());
        assert_eq!(status, 400, "{dump}: {text}");
        let report: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(report["rows"], 0, "{text}");
        report["questions"].to_string()
    }

    fn accepts(&self, sql: &str) -> bool {
        let errors = self.shell(&[sql], "").errors;
        assert!(errors.is_empty() || errors.contains("constraint failed"), "{sql}: {errors}");
        errors.is_empty()
    }
}

#[test]
fn a_dump_of_mariadb_keeps_its_raw_blobs_and_all_its_constraints() {
    let place = Place::new();
    place.import_dump("", &place.input("mariadb-dump.sql"));
    assert_eq!(
        place.list("SELECT name, total, label, quote(pic), quote(tag) FROM users"),
        "Łódź|0.3|Ann@x.org 3|X'00FFE9275C0A0D1A80C3'|X'FF00'\n\
         René|8.05|bo@x.org 7|X'EFBBBFC3A9'|X'FF00'\n"
    );
    assert_eq!(place.list("SELECT id FROM users WHERE mail = 'ann@X.org' AND total = 0.3"), "1\n");
    for (column, value, is_accepted) in [
        ("mail", "'ANN@x.org'", false),
        ("mail", "'nobody'", false),
        ("token", "'a'", false),
        ("token", "'B'", true),
        ("doc", "'{'", false),
        ("bio", "'ABCxyz'", false),
        ("bio", "'abd'", true),
        ("qty", "101", false),
        ("state", "'NEW'", true),
        ("state", "'lost'", false),
    ] {
        let sql = format!("UPDATE users SET {column} = {value} WHERE id = 2");
        assert_eq!(place.accepts(&sql), is_accepted, "{sql}");
    }
    place.print(&["INSERT INTO users(mail) VALUES('c@x.org')"], "");
    assert_eq!(place.list("SELECT quote(tag) FROM users WHERE id = 3"), "X'FF00'\n");
}

const COLUMNS: &str = "n integer, p numeric(8,2), s character varying(9), c public.citext, \
                       ok boolean, d date, at timestamp with time zone, j jsonb";

/// The checks are spelled as pg_dump writes them.
#[test]
fn a_check_accepts_and_refuses_the_same_rows() {
    let place = Place::new();
    for (check, columns, good, bad) in [
        ("((n > '-1'::integer) AND ((n % 2) = 0))", "n", "2", "3"),
        ("((n / 2) = 1)", "n", "3", "4"),
        ("((p + 0.2) = 0.3)", "p", "0.1", "0.11"),
        ("((p * (n)::numeric) <= 0.3)", "p, n", "0.1, 3", "0.1, 4"),
        (
            "((s)::text = ANY ((ARRAY['a'::character varying, 'b'::character varying])::text[]))",
            "s",
            "'b'",
            "'B'",
        ),
        ("(n <> ALL (ARRAY[1, 2]))", "n", "3", "2"),
        ("((s)::text ~~ 'a\\_*%'::text)", "s", "'a_*b'", "'A_*b'"),
        ("((s)::text !~~* 'a_'::text)", "s", "'abc'", "'Ab'"),
        ("(length(TRIM(BOTH FROM s)) > 1)", "s", "'ab'", "' é '"),
        ("((s)::text = lower((s)::text))", "s", "'a'", "'A'"),
        ("(c = 'a'::public.citext)", "c", "'A'", "'b'"),
        ("((c)::text = 'a'::text)", "c", "'a'", "'A'"),
        ("((NOT ok) OR (j IS NOT NULL))", "ok, j", "1, '1'", "1, NULL"),
        ("(ok IS NOT FALSE)", "ok", "NULL", "0"),
        ("(num_nonnulls(n, s) = 1)", "n, s", "1, NULL", "1, 'a'"),
        ("(CASE WHEN ok THEN n ELSE 1 END IS DISTINCT FROM 0)", "ok, n", "0, 0", "1, 0"),
        ("(d >= '2020-01-01'::date)", "d", "'2020-01-01'", "'2019-12-31'"),
        (
            "(at < '2020-01-01 01:00:00+01'::timestamp with time zone)",
            "at",
            "'2019-12-31 23:59:59+00:00'",
            "'2020-01-01 00:30:00+00:00'",
        ),
    ] {
        let dump = format!("CREATE TABLE t ({COLUMNS}, CONSTRAINT k CHECK ({check}));\n");
        place.import_dump("format=postgresql", dump.as_bytes());
        let accepts = |values| place.accepts(&format!("INSERT INTO t({columns}) VALUES({values})"));
        assert_eq!((accepts(good), accepts(bad)), (true, false), "{check}");
        place.print(&["DROP TABLE t"], "");
    }
}

#[test]
fn a_unique_index_may_be_partial_or_on_expressions() {
    let place = Place::new();
    let dump =
        "CREATE TABLE t (mail text, n integer, twice integer GENERATED ALWAYS AS ((n * 2)) STORED);
        INSERT INTO t VALUES ('Ann', 1, DEFAULT), ('Bo', 9, DEFAULT);
        CREATE UNIQUE INDEX a ON public.t USING btree (lower(mail) text_pattern_ops);
        CREATE UNIQUE INDEX b ON public.t USING btree (twice DESC) WHERE (n > 5);\n";
    place.import_dump("format=postgresql", dump.as_bytes());
    let rows = ["'ANN', 2", "'Cy', 9", "'Cy', 1"];
    let accepted = rows.map(|row| place.accepts(&format!("INSERT INTO t VALUES({row})")));
    assert_eq!(accepted, [false, false, true]);
    assert_eq!(place.list("SELECT twice FROM t ORDER BY rowid"), "2\n18\n2\n");
}

#[test]
fn what_would_mean_something_else_is_a_question_with_one_option() {
    let place = Place::new();
    let check = |check: &str| ("postgresql", format!("ALTER TABLE t ADD CHECK {check}"));
    let deep = format!("{}n > 0{}", "(".repeat(3000), ")".repeat(3000));
    for (format, statement) in [
        check("(s < 'b')"),
        check("(s ~ '^a')"),
        check("((10 / n) > 1)"),
        check("((p / 3) > 0)"),
        check("(d < CURRENT_DATE)"),
        check("(j <> '{}'::jsonb)"),
        check("(s = lower(s))"),
        check("(n > 5) NOT VALID"),
        check(&deep),
        ("postgresql", "CREATE UNIQUE INDEX i ON t (md5(s))".into()),
        ("postgresql", "CREATE UNIQUE INDEX i ON t (lower(s))".into()),
        ("postgresql", "CREATE UNIQUE INDEX i ON t (n) NULLS NOT DISTINCT".into()),
        ("postgresql", "CREATE TABLE u (a int, b text GENERATED ALWAYS AS (md5(a)) STORED)".into()),
        ("postgresql", "CREATE DOMAIN plus AS integer CHECK (VALUE > 0)".into()),
        ("postgresql", "ALTER TABLE t ADD FOREIGN KEY (n) REFERENCES missing (id)".into()),
        ("postgresql", "UPDATE t SET n = 2".into()),
        ("mysql", "ALTER TABLE t ADD CHECK (n / 2 > 0)".into()),
        ("mysql", "ALTER TABLE t ADD UNIQUE KEY k (s)".into()),
    ] {
        let dump = format!(
            "CREATE TABLE t ({COLUMNS});\nINSERT INTO t (n, s) VALUES (1, 'é');\n{statement};\n"
        );
        let questions = place.questions_of(&format!("format={format}"), &dump);
        assert!(questions.contains("leave_out"), "{statement}: {questions}");
        assert_eq!(place.list(".tables"), "");
        place.write("dump.sql", &dump);
        let import = format!(".import --format {format} --leave-out yes dump.sql");
        let outcome = place.shell(&[&import], "");
        assert!(outcome.status == 0 && outcome.errors.contains("left out"), "{}", outcome.errors);
        assert_eq!(place.list("SELECT n, s FROM t"), "1|é\n");
        place.print(&["DROP TABLE t", "DROP TABLE IF EXISTS u"], "");
    }
}

#[test]
fn times_get_the_form_of_an_existing_column() {
    let place = Place::new();
    let dump = "CREATE TABLE public.t (at timestamp with time zone);
        INSERT INTO t VALUES ('2024-01-05 11:00:00+01'), ('2024-01-05 10:00:00.5+00');\n";
    for (old, expected) in [
        ("NULL", "2024-01-05 10:00:00\n2024-01-05 10:00:00.500000\n"),
        ("'2020-01-01T00:00:00.120Z'", "2024-01-05T10:00:00.000Z\n2024-01-05T10:00:00.500Z\n"),
        ("1577836800", ""),
    ] {
        place.print(&["CREATE TABLE t(at datetime)", &format!("INSERT INTO t VALUES({old})")], "");
        match expected {
            "" => assert!(place.questions_of("", dump).contains("holds times as numbers")),
            _ => drop(place.import_dump("", dump.as_bytes())),
        }
        assert_eq!(place.list("SELECT at || '' FROM t WHERE rowid > 1"), expected);
        place.print(&["DROP TABLE t"], "");
    }
}
