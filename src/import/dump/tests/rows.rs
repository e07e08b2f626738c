//! The values that the rows of scripts get: the options of `COPY`, the current time, and what is
//! skipped.

use crate::dump::Dump;
use crate::{Database, Input, Message, Options, Spelling, Sql, Target, WriteResult};
use ferrolite_base::command::Value;

/// An empty database that keeps the values that it gets.
struct Memory(Vec<String>);

impl Target for Memory {
    type Request = Vec<Vec<String>>;

    fn encode(statements: Vec<Sql>) -> Self::Request {
        let spelled = |value: &Value| match value {
            Value::Null => "NULL".to_owned(),
            Value::Integer(integer) => integer.to_string(),
            Value::Real(real) => real.to_string(),
            Value::Blob(bytes) => format!("x'{}'", hex::encode(bytes)),
            Value::Text(text) => format!("'{}'", String::from_utf8_lossy(text)),
        };
        statements
            .iter()
            .map(|sql| sql.values.iter().map(|it| spelled(&(*it).to_owned())).collect())
            .collect()
    }

    fn write(&mut self, request: Self::Request, _: bool) -> WriteResult {
        self.0.extend(request.concat());
        Ok(vec![Ok(0); request.len()])
    }
}

impl Database for Memory {
    fn query(&mut self, _: &str) -> Result<Vec<Vec<String>>, Message> {
        Ok(Vec::new())
    }
}

/// The values with spaces between them and the notes, or the error.
fn import(
    script: &(impl AsRef<[u8]> + ?Sized),
    query: &str,
) -> Result<(String, Vec<String>), String> {
    let (mut options, mut memory) = (Options::default(), Memory(Vec::new()));
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        options.set(name, value).expect("a valid value");
    }
    let spelled = |message: Message| message.spelled(Spelling::Parameter);
    let dump = Dump::open(&Input::memory(script.as_ref().into()), "", &options).map_err(spelled)?;
    let mut dump = dump.expect("it is SQL");
    let plan = dump.plan(None, &mut memory, &mut |_, _| Ok(())).map_err(spelled)?;
    dump.load(&plan, &mut memory, &mut |_, _| Ok(())).error.map_or(Ok(()), Err).map_err(spelled)?;
    Ok((memory.0.join(" "), plan.notes.into_iter().map(spelled).collect()))
}

fn values(script: &str, query: &str) -> String {
    import(script, query).unwrap_or_else(|error| panic!("{script}: {error}")).0
}

#[test]
fn texts_are_decoded_as_declared_and_binary_values_never() {
    let table = "CREATE TABLE t (a text, b blob DEFAULT '".bytes().chain(*b"\xff');\n");
    let table: Vec<u8> = table.collect();
    let latin = b"INSERT INTO t VALUES ('Ren\xe9', '\xe9\\0\xff');\n";
    let read = |parts: &[&[u8]], query: &str| {
        import(&parts.concat(), &format!("format=mysql&{query}")).map(|it| it.0)
    };
    let right = Ok("'René' x'e900ff'".to_owned());
    assert_eq!(read(&[b"SET NAMES latin1;", &table, latin], ""), right);
    assert_eq!(read(&[&table, latin], "encoding=windows-1252"), right);
    let utf8 = b"INSERT INTO t VALUES ('Ren\xc3\xa9', '\xe9\\0\xff');\n";
    assert_eq!(read(&[&table, utf8], ""), right);
    assert_eq!(read(&[b"\xef\xbb\xbfSET NAMES latin1;", &table, utf8], ""), right);
    assert_eq!(read(&[b"SET NAMES utf8mb4;", utf8], ""), right);
    for dump in [&[&table[..], latin][..], &[b"\n", latin], &[b"\nCREATE TABLE Ren\xe9 (a int);"]] {
        let error = read(dump, "").unwrap_err();
        let parts = ["line 2 is not UTF-8", "René", "encoding=windows-1252"];
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
    let wide = "INSERT INTO t VALUES ('é');\n".encode_utf16().flat_map(u16::to_be_bytes);
    assert_eq!(read(&[&wide.collect::<Vec<_>>()], "encoding=utf-16be"), Ok("'é'".to_owned()));
    assert_eq!(read(&[b" \n"], ""), Err("the dump is empty".to_owned()));
}

#[test]
fn copy_takes_its_options_in_both_syntaxes() {
    let script = |copy: &str, rows: &str| {
        format!(
            "CREATE TABLE t (a text, b text);\n{copy}\n{rows}\n\\.\nINSERT INTO t VALUES (1, 2);\n"
        )
    };
    for (options, rows, expected) in [
        ("", "x\\ty\t\\N\n\t\\\\N", "'x\ty' NULL '' '\\N'"),
        ("DELIMITER '|'", "x\\|y|\\N", "'x|y' NULL"),
        ("USING DELIMITERS ';' WITH NULL AS ''", "x;", "'x' NULL"),
        ("WITH DELIMITER AS E'\\t' NULL 'nil'", "nil\t\\N", "NULL 'N'"),
        ("CSV", "\"x,\"\"y\"\"\n\\.\r\nz\",\nC:\\n,\"\"", "'x,\"y\"\n\\.\r\nz' NULL 'C:\\n' ''"),
        ("WITH CSV HEADER QUOTE AS '''' ESCAPE '\\'", "a,b\n'x\\'\\y',\"", "'x'\\y' '\"'"),
        ("CSV FORCE NOT NULL a, b HEADER", "a,b\n,", "'' ''"),
        ("(FORMAT csv, HEADER, DELIMITER ';', NULL 'NA')", "a;b\nNA;\"NA\"", "NULL 'NA'"),
        ("WITH (format 'csv', header false, force_null (b), freeze)", "\"\",\"\"", "'' NULL"),
        ("WITH (FORMAT TEXT, HEADER MATCH, ENCODING 'UTF8')", "a\tb\né\t", "'é' ''"),
        ("(DEFAULT '\\D', ON_ERROR stop)", "\\D\tx", "'x'"),
    ] {
        for copy in ["COPY t (a, b) FROM stdin #;", "\\copy t (a, b) from STDIN #"] {
            let script = script(&copy.replace('#', options), rows);
            assert_eq!(values(&script, ""), format!("{expected} '1' '2'"), "{script}");
        }
    }
    for option in
        ["BINARY", "(FORMAT binary)", "WHERE a > 1", "DELIMITER '||'", "(ON_ERROR ignore)"]
    {
        let error =
            import(&script(&format!("COPY t FROM stdin {option};"), "1\t2"), "").unwrap_err();
        let named = format!("COPY is not supported: {}", option.trim_matches(['(', ')']));
        assert!(error.contains(&named), "{error}");
    }
}

#[test]
fn what_cannot_be_read_matters_only_where_it_is_imported() {
    let script = |middle: &str| {
        format!(
            "CREATE TABLE s (a int, b text);\nCREATE TABLE t (a int);\n{middle}\nINSERT INTO t VALUES (7);\n"
        )
    };
    let expressions = [
        "ST_GeomFromText('POINT(1 2)', 4326)",
        "ARRAY[[1, 2], [3, 4]]",
        "'a' || ')'",
        "1::int",
        "'a'::text || 'b'",
        "-f(1, 2)",
        "(SELECT max(a), 1 FROM t)",
        "date(now())",
        "decode('AA==', 'base64')",
        "now() - interval '1 day'",
        "now() AT TIME ZONE 'CET'",
        "gen_random_uuid()",
    ];
    for expression in expressions {
        let script = script(&format!("INSERT INTO s (b, a) VALUES ({expression}, 1), ('x', 2);"));
        assert_eq!(values(&script, "format=postgresql&type=s:skip"), "7");
        assert_eq!(values(&script, "format=postgresql&type=s.b:skip"), "1 2 7");
        let error = import(&script, "format=postgresql").unwrap_err();
        assert!(error.contains("more than plain values") && error.contains("s.b:skip"), "{error}");
    }
    for (format, middle) in [
        ("mysql", "INSERT INTO s VALUES (1, 'a') ON DUPLICATE KEY UPDATE b = VALUES(b);"),
        ("mysql", "INSERT INTO s SET a = 1 ON DUPLICATE KEY UPDATE b = VALUES(b);"),
        ("mysql", "INSERT INTO s VALUES ROW(1, 'a');"),
        ("mysql", "INSERT INTO s VALUES ();"),
        ("mysql", "ALTER TABLE s ADD c int FIRST; INSERT INTO s VALUES (1, 2, 3);"),
        ("mysql", "DROP TABLE s; CREATE TABLE s (c int); INSERT INTO s VALUES (1);"),
        ("postgresql", "INSERT INTO s SELECT 1, 'a';"),
        ("postgresql", "INSERT INTO s (SELECT 1, 'a');"),
        ("postgresql", "INSERT INTO s VALUES (1, 'a') RETURNING a;"),
        ("postgresql", "WITH x AS (SELECT 1) INSERT INTO s SELECT * FROM x;"),
        ("postgresql", "COPY s FROM '/tmp/s.csv';"),
        ("postgresql", "COPY s FROM stdin WHERE a > 1;\n1\t'\n\\."),
        ("postgresql", "COPY s FROM stdin;\n1\n1\t2\t3\n\\."),
    ] {
        assert_eq!(values(&script(middle), &format!("format={format}&type=s:skip")), "7");
        let error = import(&script(middle), &format!("format={format}")).expect_err(middle);
        assert!(error.contains("type=s:skip"), "{error}");
    }
    // Such damage would take the rows of another table with it.
    for middle in
        ["INSERT INTO s VALUES (1, 'a')", "COPY s FROM stdin;\nCOPY t FROM stdin;\n1\n\\."]
    {
        assert!(import(&script(middle), "format=postgresql&type=s:skip").is_err(), "{middle}");
    }
}

#[test]
fn the_current_time_has_the_form_of_its_column() {
    for (format, declared, expression, form) in [
        ("postgresql", "timestamp", "current_timestamp", "%F %T"),
        ("postgresql", "timestamp", "now() AT TIME ZONE 'utc'", "%F %T"),
        ("postgresql", "timestamp", "LOCALTIMESTAMP(0)", "%F %T"),
        ("postgresql", "timestamp", "now()::date", "%F 00:00:00"),
        ("postgresql", "timestamptz", "(pg_catalog.now())", "%F %T+00:00"),
        ("postgresql", "timestamptz", "CURRENT_DATE", "%F 00:00:00+00:00"),
        ("postgresql", "date", "now()", "%F"),
        ("postgresql", "time", "CURRENT_TIME", "%T"),
        ("mysql", "datetime", "NOW(6)", "%F %T"),
        ("mysql", "datetime", "LOCALTIME", "%F %T"),
        ("mysql", "time", "sysdate()", "%T"),
        ("mysql", "varchar(20)", "CURDATE()", "%F"),
    ] {
        let script =
            format!("CREATE TABLE t (a {declared});\nINSERT INTO t VALUES ({expression});\n");
        let before = jiff::Timestamp::now().as_second();
        let (stored, notes) = import(&script, &format!("format={format}")).expect(expression);
        let is_at = |second| {
            stored == format!("'{}'", jiff::Timestamp::from_second(second).unwrap().strftime(form))
        };
        assert!((before..=jiff::Timestamp::now().as_second()).any(is_at), "{script}: {stored}");
        assert!(notes[0].contains("the current time is that of the import"), "{notes:?}");
    }
}

#[test]
fn the_notes_on_changed_data_come_first() {
    let script = "CREATE TABLE t (a int, b numeric);\nGRANT ALL ON t TO app;\n\
                  INSERT INTO t VALUES (1, 0.12345678901234567890);\nUPDATE t SET a = 2;\n";
    let notes = import(script, "format=postgresql&leave_out=yes").unwrap().1;
    let parts = ["would lose digits", "UPDATE t", "privileges"];
    assert!(
        notes.len() == 3 && notes.iter().zip(parts).all(|(it, part)| it.contains(part)),
        "{notes:?}"
    );
}
