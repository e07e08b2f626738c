//! A new table means in SQLite what it meant in the dump, or the import asks.

use crate::dump::Dump;
use crate::tests::months::Sqlite;
use crate::{Input, Options, Spelling};

/// Gives the notes, or the questions as an error.
fn import(database: &mut Sqlite, script: &str, query: &str) -> Result<String, String> {
    let mut options = Options::default();
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        options.set(name, value).expect("a valid value");
    }
    let mut dump = Dump::open(&Input::memory(script.into()), "", &options).unwrap().unwrap();
    let plan = dump.plan(None, database, &mut |_, _| Ok(())).unwrap();
    let notes = plan.notes.iter().map(|note| note.spelled(Spelling::Parameter) + "\n").collect();
    if plan.check().is_err() {
        return Err(notes);
    }
    let error = dump.load(&plan, database, &mut |_, _| Ok(())).error;
    assert!(error.is_none(), "{script}: {error:?}");
    Ok(notes)
}

/// The column `c` of a new table.
fn stored(script: &str, query: &str) -> Result<String, String> {
    let mut database = Sqlite::new("");
    import(&mut database, script, query).map(|_| database.column("c").join(" "))
}

#[test]
fn one_letter_alone_does_not_show_a_boolean() {
    let dump = |rows: &str| format!("COPY t (c) FROM stdin;\n{rows}\n\\.\n");
    let question = stored(&dump("f\nf"), "").unwrap_err();
    for (answer, expected) in [("type=t.c:TEXT", "'f' 'f'"), ("type=t.c:INTEGER", "0 0")] {
        assert!(question.contains(answer), "{question}");
        assert_eq!(stored(&dump("f\nf"), answer).unwrap(), expected);
    }
    assert_eq!(stored(&dump("t\nf"), "").unwrap(), "1 0");
    for (kind, expected) in [("boolean", "0"), ("int", "0"), ("text", "'f'"), ("", "")] {
        let mut database = Sqlite::new(&format!("CREATE TABLE t(c {kind})"));
        assert_eq!(import(&mut database, &dump("f"), "").is_err(), expected.is_empty(), "{kind}");
        assert_eq!(database.column("c").concat(), expected, "{kind}");
    }
}

#[test]
fn a_note_names_each_expression_that_knows_only_a_to_z() {
    let dump = "CREATE TABLE public.t (a text, c text GENERATED ALWAYS AS (upper(a)) STORED,
        CONSTRAINT k CHECK (a = lower(a)), CONSTRAINT other CHECK (a <> ''));\n";
    let notes = import(&mut Sqlite::new(""), dump, "").unwrap();
    assert!(notes.contains("t: SQLite enforces CONSTRAINT k CHECK"), "{notes}");
    assert!(notes.contains("SQLite computes t.c only for A to Z"), "{notes}");
    assert_eq!(notes.matches("only for A to Z").count(), 2, "{notes}");
}

fn computed(of: &str, result: &str, expression: &str, rows: &str) -> String {
    format!(
        "CREATE TABLE public.t (a {of}, b {of}, c {result} GENERATED ALWAYS AS ({expression}) \
         STORED);\nINSERT INTO t (a, b) VALUES {rows};\n"
    )
}

#[test]
fn a_computed_decimal_is_rounded_as_in_the_source() {
    let decimal = |cents: i64| format!("{:.2}", cents as f64 / 100.0);
    let pairs = (-300..300).chain(99_999_000..99_999_300).flat_map(|a| [(a, 50), (a, 119), (a, 5)]);
    let rows = pairs.clone().map(|(a, b)| format!("({}, {})", decimal(a), decimal(b)));
    let dump = computed("numeric(10,2)", "numeric(10,2)", "a * b", &Vec::from_iter(rows).join(","));
    let values = stored(&dump, "").unwrap();
    let expected = pairs.map(|(a, b)| decimal((a * b + 50 * a.signum()) / 100).parse::<f64>());
    assert_eq!(Vec::from_iter(values.split(' ').map(str::parse::<f64>)), Vec::from_iter(expected));
    for (of, result) in [("numeric(10,2)", "numeric(20,2)"), ("numeric", "numeric(10,2)")] {
        assert!(stored(&computed(of, result, "a * b", "(1, 2)"), "").is_err(), "{of} {result}");
    }
}

#[test]
fn a_computed_quotient_has_its_fraction_and_refuses_zero() {
    let quotient = "(a)::double precision / (b)::double precision";
    let dump = |of, expression| computed(of, "double precision", expression, "(7, 2), (NULL, 0)");
    let mut database = Sqlite::new("");
    import(&mut database, &dump("int", quotient), "").unwrap();
    assert_eq!(database.column("c"), ["3.5", "NULL"]);
    let error = database.run("INSERT INTO t(a, b) VALUES(1, 0)", &[]).unwrap_err();
    assert!(error.to_string().contains("CHECK"), "{error}");
    let guarded = "(a)::double precision / (NULLIF(b, 0))::double precision";
    let guarded = computed("int", "double precision", guarded, "(7, 2), (1, 0)");
    assert_eq!(stored(&guarded, "").unwrap(), "3.5 NULL");
    let lazy = format!("CASE WHEN b <> 0 THEN {quotient} END");
    for script in [dump("real", quotient), dump("int", &lazy), dump("numeric", "a / b")] {
        assert!(stored(&script, "").is_err_and(|it| it.contains("leave_out")), "{script}");
    }
}

#[test]
fn references_in_a_column_of_mysql_is_a_question() {
    let keys = |child: &str, query: &str| {
        let script = format!("CREATE TABLE p (id int PRIMARY KEY);\nCREATE TABLE t ({child});\n");
        let mut database = Sqlite::new("");
        import(&mut database, &script, query).map(|_| {
            database.run("SELECT 'key' FROM pragma_foreign_key_list('t')", &[]).unwrap().len()
        })
    };
    let inline = "c int REFERENCES p (id)";
    assert!(keys(inline, "format=mysql").is_err_and(|it| it.contains("FOREIGN KEY clause")));
    assert_eq!(keys(inline, "format=mysql&leave_out=yes"), Ok(0));
    assert_eq!(keys(inline, "format=postgresql"), Ok(1));
    assert_eq!(keys("c int, FOREIGN KEY (c) REFERENCES p (id)", "format=mysql"), Ok(1));
}
