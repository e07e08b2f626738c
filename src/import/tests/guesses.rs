//! No guess is silent: headers, escapes, spellings that may not be numbers, and limits.

use crate::record::{FIELDS_MAX, RECORD_BYTES_MAX};
use crate::tests::{check, import};

#[test]
fn a_first_row_that_is_like_the_others_is_kept() {
    for file in [
        "x,1\ny,2\n",
        "1,Ann\n",
        "1,Ann\n1,Ann\n",
        "Ann,02134\nBob,10115\n",
        "Heroes,1977\nLow,1976\n",
        "Ann,1950,3.5\nBob,12,4\n",
        "a,1,2,3\nb,4,5,6\n",
        "Ann,NULL,1\nBob,5,2\n",
        "Ann\t\\N\nBob\tx\nCy\ty\n",
        "\\N\t\\N\n1\tx\n2\ty\n",
        "1,,\n2,Bob,5\n3,Cy,6\n",
        "Ann,,\nBob,x,5\nCy,y,6\n",
        "1,lost\n2,5\n3,6\n4,lost\n5,7\n",
        "Ann,3,4,5\nBob,4,1,2\n",
        ",3,7\n5,2,9\n",
        "Ann,NULL\nBob,x\nCy,NULL\n",
        "about 1,5\n2,6\n3,7\n",
        "Ann,t\nBob,f\n",
        "Ann,09:30\nBob,17:05\n",
        "Tea,$3.50\nCake,$12\n",
        "SKU-7,Tea\nSKU-12,Cake\n",
        "38259P508,1\n594918104,2\n",
        "Ann,ann@example.com\nBob,bob@example.org\n",
        "ffadbeef-aaaa-4bcd-8def-abcdefabcdef,x\n01234567-0000-4000-8000-0123456789ab,y\n",
    ] {
        let (table, notes) = import(file.as_bytes(), "");
        assert!(table.starts_with("column1,"), "{file:?}: {table}");
        assert_eq!(table.matches('(').count(), file.lines().count(), "{file:?}: {table}");
        assert!(notes.contains("no header was found") && notes.contains("header=1"), "{notes}");
    }
    check(&[
        ("Sales,,\n\n1,x,2\n2,y,3\n", "", "column1,column2,column3(1,'x',2)(2,'y',3)", "Sales"),
        (
            "1,x\n2,y\n3\n",
            "keep_going=yes",
            "column1,column2(1,'x')(2,'y')(3,NULL)",
            "3: the rows differ",
        ),
        ("x,1\ny,2\nTotal,3\n", "", "column1,column2('x',1)('y',2)", "3: the footer"),
        ("x,1\ny,2\n", "into=a TEXT&into=b INT", "a,b('x',1)('y',2)", ""),
    ]);
}

#[test]
fn a_header_stays_a_header() {
    for (file, is_ambiguous) in [
        ("name,city\nAnn,Rome\nBob,Oslo\n", false),
        ("c1,c2\nv1,v2\n", false),
        ("q1,q2\nq1,q2\nyes,no\n", false),
        ("t,f\n1,2\n", false),
        ("email,site\na@example.com,https://example.com\n", false),
        ("country,2019,2024\nx,1500,2700\ny,3,4\n", false),
        ("2022,2023,2024\n1,2,3\n", false),
        ("id,2024\n1,5\n", false),
        ("country,2024\nx,5\n", false),
        ("country,2022,2023,2024\nx,2010,1990,2000\n", false),
        ("region,2024-01-01,2024-02-01\nx,1,2\n", false),
        ("region,0-17,18-64\nx,1,2\n", false),
        ("region,2019-20\nx,12%\n", false),
        ("name,Q1 2024\nx,\n", false),
        ("name,1,2,3\nx,5,2,9\n", false),
        (",0,1\n0,0.5,0.25\n", false),
        ("\"name\",\"5\"\n\"x\",7\n", false),
        ("nm,400.5,410\n1,0.5,0.25\n", true),
        ("table,name\nusers,name\nusers,id\n", true),
    ] {
        let (table, notes) = import(file.as_bytes(), "");
        assert_eq!(table.is_empty(), is_ambiguous, "{file:?}: {notes}");
        let table = if is_ambiguous { import(file.as_bytes(), "header=1").0 } else { table };
        let last = file.lines().next().and_then(|line| line.rsplit(',').next()).expect("a name");
        assert!(table.contains(&format!(",{}(", last.trim_matches('"'))), "{file:?}: {table}");
        assert_eq!(notes.contains("header=0"), is_ambiguous, "{file:?}: {notes}");
    }
}

#[test]
fn escapes_are_read_where_the_file_shows_them() {
    let read = "escapes=no";
    check(&[
        (
            "a\tb\n\\N\t\n\"x\"\t\\b\\f\\v\\r\\t\n",
            "",
            "a,b(NULL,'')('\"x\"','\x08\x0c\x0b\r\t')",
            read,
        ),
        ("a\tb\nx\\ny\tC:\\\\temp\\\\\n", "", "a,b('x\ny','C:\\temp\\')", read),
        ("a\tb\n\\N\t\\N\n\\\\N\t1\n\\.\n", "", "a,b(NULL,NULL)('\\N',1)", read),
        ("a\n1\n\\N\n", "", "a(1)(NULL)", read),
        ("a\tb\r\nx\t\\N\r\n", "", "a,b('x',NULL)", read),
        ("a\tb\rx\t\\N\r", "", "a,b('x',NULL)", read),
        // MySQL escapes the characters themselves, but no CR.
        ("a\tb\nx\\\ny\t1\nu\\\tv\t2\n", "", "a,b('x\ny',1)('u\tv',2)", read),
        ("a\tb\nx\r\\\ny\\012\t\\N\n", "", "a,b('x\r\ny\x0012',NULL)", read),
        ("a,b\n\"x\\\"\\\ny\",\\N\n", "", "a,b('x\"\ny',NULL)", read),
        ("\"a\"\t\"b\"\n\"x\"\t\\N\n", "", "a,b('x',NULL)", read),
        ("a|b\n\"x\\|y|\\N\n", "", "a,b('\"x|y',NULL)", read),
        ("a,b\n5\" x,\\N\n\"z\\,y,1\n", "", "a,b('5\" x',NULL)('\"z,y',1)", read),
        ("a\n\\101\\x42\\303\\251\\Z\\q\n", "escapes=yes", "a('ABé\x1aq')", ""),
        ("a\n\\377\n", "escapes=yes", "", "2: the bytes of an escape"),
        ("a\tb\n\\\\x00ff\t\\N\n", "into=a BLOB&into=b INT", "a,b([0, 255],NULL)", read),
        ("a\tb\nx\\ny\t\\N\n", "escapes=no", "a,b('x\\ny','\\N')", ""),
    ]);
}

#[test]
fn a_row_behind_the_sample_is_read_as_it_is_quoted() {
    for (header, early, late, expected) in [
        ("a,b", r#""x",\N"#, r#""The ""Old"" Mill",1"#, r#"('x',NULL)('The "Old" Mill',1)"#),
        ("a,b", r#""x",\N"#, r#""""x"", y",1"#, r#"('x',NULL)('"x", y',1)"#),
        ("a,b", r#""x",\N"#, r#""""a\n""",1"#, r#"('x',NULL)('"a\n"',1)"#),
        ("a,b", r#""x",\N"#, r#""\"a\"",1"#, r#"('x',NULL)('"a"',1)"#),
        ("a|b", r"x|\N", r#""a ""b"""|1"#, r#"('x',NULL)('a "b"',1)"#),
        ("a|b", r"x|\N", r#""a|b"|1"#, "('x',NULL)('a|b',1)"),
        ("a\tb", "x\t\\N", "\"a\"\t1", r#"('x',NULL)('"a"',1)"#),
        ("a,b", r#""x",1"#, r#""a \"b\", c",2"#, r#"('x',1)('a "b", c',2)"#),
        ("a,b", r#""x",1"#, r#""5\"",2"#, r#"('x',1)('5"',2)"#),
        ("a,b", r#""x",1"#, r#""C:\",2"#, r"('x',1)('C:\',2)"),
        ("a\tb", "x\t1", "\"y\t2\n12\"\t3", r#"('x',1)('"y',2)('12"',3)"#),
        ("a\tb", "x\t1", "\"y\nz\"\t3", "('x',1)('y\nz',3)"),
        (r#""a","b""#, r#""x","1""#, "\"\",\"2\"\n,\"3\"", "('x',1)('',2)(NULL,3)"),
    ] {
        let file = format!("{header}\n{}{late}\n", format!("{early}\n").repeat(400));
        let (table, notes) = import(file.as_bytes(), "");
        assert!(
            table.ends_with(expected),
            "{late}: {} {notes}",
            &table[table.len().saturating_sub(60)..]
        );
    }
    check(&[("a,b\n\"\"\"x\"\"\",\\N\ny,1\n", "", "a,b('\"x\"',NULL)('y',1)", "escapes=no")]);
}

#[test]
fn a_list_or_a_version_does_not_decide_the_decimal_mark_of_another_column() {
    let asks = "decimal=b:comma";
    check(&[
        ("a,b\n3,1.250\n\"4,10\",2\n\"4,1\",1.500\n", "", "", asks),
        ("a,b\n\"1,2\",1.250\n\"3,4\",2.375\n", "", "", asks),
        (
            "a,b\n\"4,10\",1.250\n\"7,12\",2.375\n",
            "type=a:text",
            "a,b('4,10',1.25)('7,12',2.375)",
            "",
        ),
        ("a\tb\n1,2\t1,250\n3\t2,375\n", "", "", asks),
        ("a;b\n4,10;1.250\n4,1;2.375\n", "", "", asks),
        ("a;b\n4.10;1,250\n4.1;2,375\n", "", "", asks),
        (
            "a,b\n\"4,10\",1.250\n\"4,1\",2.375\n",
            "decimal=point",
            "a,b('4,10',1.25)('4,1',2.375)",
            "TEXT",
        ),
        (
            "a,b\n\"1,2\",1.250\n\"3,4\",2.375\n\"1,2,3\",1.500\n",
            "",
            "a,b('1,2',1.25)('3,4',2.375)('1,2,3',1.5)",
            "TEXT",
        ),
        ("a,b\n\"0,1\",1.250\n\"4,10\",2.375\n", "", "", "or a list"),
        // Amounts decide only together with another sign.
        ("a,b\n\"0,5\",1.200\n", "", "", asks),
        ("a;b\n2,5;1.200\n", "", "", asks),
        ("a,b\n\"0,5\",1.200\n3,15\n", "", "a,b(0.5,1200)(3,15)", ""),
        ("a;b\n2,5;2.345\n3;15\n", "", "a,b(2.5,2345)(3,15)", ""),
    ]);
}

#[test]
fn measurements_are_no_lists_and_decide_the_decimal_mark_of_another_column() {
    for (values, decides) in [
        ("-3,5 -1,2", true),
        ("52,5231 13,41953", true),
        ("9,5 10,1 11 11,2 12,3 10,8 13,4", true),
        ("1,25 2,50 3,75 4,20 5,99 6,10 7,45 8,80 9,95 12,30", true),
        ("21,5 22 19,8", false),
        ("5,5 6,1 7,3 8,4", false),
        ("1,2 2,5 3 3,4 4,1 5,8 6,4 7,5 8,1 9,3 2,7", false),
        ("12,3 4,17 11,2 5,6", false),
    ] {
        let rows = String::from_iter(values.split(' ').map(|it| format!("{it}\t3,301\n")));
        let (table, notes) = import(format!("a\tb\n{rows}").as_bytes(), "");
        let asks = notes.contains("or a list") && notes.contains("decimal=b:comma");
        assert_eq!((table.contains(",3.301)"), asks), (decides, !decides), "{values}: {notes}");
    }
}

#[test]
fn the_notes_on_changed_values_come_first() {
    let notes = import(b"a,b,c\n x,$1,31.01.2024\ny,$2,NA\n", "").1;
    let places = ["is stored as 2024", "means no value", "keeps the spaces", "has a unit"];
    let places = places.map(|part| notes.find(part).expect(part));
    assert!(places.is_sorted(), "{notes}");
}

#[test]
fn other_backslashes_stay() {
    for (value, note) in [
        (r"C:\Users\new", ""),
        (r"C:\temp\new", ""),
        (r"C:\temp\", ""),
        (r"bin\", "escapes=yes"),
        (r"\\server\temp", ""),
        (r"two\nlines", "escapes=yes"),
        (r"\d+\\", ""),
        (r#"{"a":"b\\c\n\"d\""}"#, ""),
    ] {
        let (file, table) = (format!("a\tb\n{value}\tx\n"), format!("a,b('{value}','x')"));
        let table_if_unasked = if note.is_empty() { &*table } else { "" };
        check(&[(&file, "", table_if_unasked, note), (&file, "escapes=no", &table, "")]);
    }
    check(&[
        ("a\tb\nC:\\temp\t\\N\n", "", "", "null=\\N"),
        ("a\tb\nC:\\temp\t\\N\n", "null=\\N", "a,b('C:\\temp',NULL)", ""),
        ("a,b\n\"\"\"x\\n\"\"\",\\N\n", "", "", "null=\\N"),
    ]);
}

#[test]
fn an_escape_may_cross_the_end_of_a_piece_anywhere() {
    for length in (65_440..65_460).chain(65_520..65_540) {
        let long = "x".repeat(length);
        let (table, _) = import(format!("a\tb\n{long}\\\\é\r\\\n\t\\N\n").as_bytes(), "");
        assert!(table == format!("a,b('{long}\\é\r\n',NULL)"), "{length}");
    }
}

#[test]
fn a_file_without_quoting_keeps_its_quotes_and_all_its_rows() {
    check(&[
        ("a\tb\n1\t\"x\"\n2\ta \"y\"\n", "", "a,b(1,'\"x\"')(2,'a \"y\"')", "3: a quote here"),
        ("a\tb\n1\t\"x\"\n2\t5\" y\n", "quote=double", "a,b(1,'x')(2,'5\" y')", ""),
        ("a\tb\n1\t\"x\"\n2\t5\" x 3\"\n", "", "", "quote=none"),
        ("a\tb\n1\t\"x\ty\"\n2\t5\" y\n", "", "a,b(1,'x\ty')(2,'5\" y')", ""),
        (
            "a|b\n1|x\n2|y \"z\", u\n3|y \"z\", v\n",
            "",
            "a,b(1,'x')(2,'y \"z\", u')(3,'y \"z\", v')",
            "",
        ),
        ("a\n1\nlost\n", "into=a INT 1&null=lost", "", "3: column \"a\": \"lost\""),
    ]);
}

#[test]
fn a_stray_quote_does_not_outvote_quoted_columns() {
    for (file, table) in [
        ("a|b\n\"Al\"|\"5\"\n\"Bo\"|\"6\"\n5\" x|\"7\"\n", "a,b('Al',5)('Bo',6)('5\" x',7)"),
        ("a\tb\n1\t\"a \"\"b\"\"\"\n2\t5\" x\n3\ty\n", "a,b(1,'a \"b\"')(2,'5\" x')(3,'y')"),
        ("a\tb\tc\n1\t\"Al\"\t{\"a\":1}\n", "a,b,c(1,'Al','{\"a\":1}')"),
    ] {
        assert_eq!(import(file.as_bytes(), "").0, table);
    }
}

#[test]
fn a_title_may_be_the_name_of_the_only_column() {
    check(&[
        ("name\nSmith, John\nDoe, Jane\n", "", "name('Smith, John')('Doe, Jane')", ""),
        ("who\nSmith, John\nDoe, Jane\n", "", "", "separator=none"),
        ("who\nx,y\nz;w\n", "into=who TEXT", "who('x,y')('z;w')", ""),
    ]);
}

#[test]
fn a_small_schema_in_a_zip_does_not_hide_the_rows() {
    use std::io::{Cursor, Write};
    let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
    let rows = format!("a\tb\n{}", "1\t2\n".repeat(50));
    for (name, text) in [("data.txt", &*rows), ("schema.sql", "CREATE TABLE t (a, b);")] {
        zip.start_file(name, zip::write::SimpleFileOptions::default()).expect("it is in memory");
        zip.write_all(text.as_bytes()).expect("it is in memory");
    }
    let file = zip.finish().expect("it is in memory").into_inner();
    assert_eq!(import(&file, "").0, format!("a,b{}", "(1,2)".repeat(50)));
}

#[test]
fn single_quotes_are_removed_only_where_they_enclose_fields() {
    check(&[
        ("a,b\n'x, y',1\nz,2\n", "", "a,b('x, y',1)('z',2)", "quote=double"),
        ("a,b\n'it\\'s','1'\nz,2\n", "", "a,b('it's',1)('z',2)", "escapes=no"),
        ("a,b\n'x',1\n'tis,2\n", "", "a,b(''x'',1)(''tis',2)", ""),
        ("a,b\n'x',1\ny,2\n", "", "a,b(''x'',1)('y',2)", ""),
    ]);
}

#[test]
fn a_value_that_may_be_no_number_stays_or_is_named() {
    for value in ["92343E102", "1e5", "10-", "(1)", "3.", "10.100.100.200"] {
        let (file, table) =
            (format!("a;b\n7;x\n{value};y\n"), format!("a,b('7','x')('{value}','y')"));
        check(&[(&file, "", &table, "3: column \"a\"")]);
    }
    for (other, value, number) in [
        ("7", "+49", "49"),
        ("7", "inf", "inf"),
        ("7", "12E-3", "0.012"),
        ("7", "1,102,103", "1102103"),
        ("7.5", "1e3", "1000"),
        ("7.5", "10-", "-10"),
        ("7.5", "(2.25)", "-2.25"),
    ] {
        let (file, table) =
            (format!("a;b\n{other};x\n{value};y\n"), format!("a,b({other},'x')({number},'y')"));
        check(&[(&file, "", &table, "is read as the number")]);
    }
    check(&[
        ("a,b\n7,1.5\n(10),(2.5)\n", "", "a,b(7,1.5)(-10,-2.5)", "\"(10)\" is read as"),
        ("a;b\n7;x\n555 123 456;y\n", "", "", "may be the number 555123456 or a code"),
        ("a;b\n7;x\n101,102,103;y\n", "", "", "may be the number 101102103 or a list"),
        ("a\n0.5\n1e-05\n", "", "a(0.5)(0.00001)", ""),
        ("a;b\n(1,2);x\n(3,4);y\n", "", "a,b('(1,2)','x')('(3,4)','y')", "type=a:REAL"),
        ("a\n7\n10-\n", "type=a:integer", "a(7)(-10)", ""),
        ("a\n7\n10-\n", "into=a INT", "a(7)(-10)", "3: column \"a\": \"10-\" is read as"),
        ("a\n12E3\n", "into=a STRING", "", "may be the number 12000.0 or a text"),
        ("a\n9007199254740993\n", "into=a DOUBLE", "", "may be the number 9007199254740992"),
        ("a\nx'00'\n", "type=a:text", "a('x'00'')", ""),
        (r#"[{"a":true},{"a":"maybe"}]"#, "", "a('true')('maybe')", "the column is TEXT"),
        (r#"[{"a":true},{"a":5}]"#, "", "a(1)(5)", "\"true\" is stored as 1"),
        (r#"[{"a":true},{"a":false}]"#, "", "a(1)(0)", ""),
        (r#"[{"a":null}]"#, "into=a INT 1", "", "the column is NOT NULL"),
        (r#"[{"a":null}]"#, "into=a TEXT 1", "a('')", "is stored as text"),
    ]);
}

#[test]
fn a_file_past_a_limit_is_refused() {
    let wide = "1,".repeat(FIELDS_MAX + 1);
    for file in [
        format!("{wide}\n{wide}\n"),
        format!("Title\n{wide}\n{wide}\n"),
        format!("a,b\n{wide}\n"),
        format!("a;{wide}\n{wide}\n"),
        format!("{{\"{}\":[{{\"a\":1}}]}}", "k".repeat(2000)),
    ] {
        let (table, notes) = import(file.as_bytes(), "");
        assert!(table.is_empty() && notes.contains("exceeds the limit"), "{file:.20}: {notes}");
    }
    assert!(import(format!("a\tb\n1\t{wide}\n").as_bytes(), "").0 == format!("a,b(1,'{wide}')"));
}

#[test]
fn a_row_that_is_too_large_for_the_database_is_found_before_any_write() {
    let half = "x".repeat(9 << 20);
    let file = format!("a,b\n1,2\n{half},{half}\n");
    let (table, notes) = import(file.as_bytes(), "separator=comma&escapes=no&header=1");
    assert!(table.is_empty() && notes.contains("3: the row exceeds the database's"), "{notes}");
}

#[test]
fn a_huge_field_in_quotes_is_not_divided_into_rows() {
    let field = format!("{}\n", "x".repeat(1 << 20)).repeat((RECORD_BYTES_MAX >> 20) * 3 / 2);
    let file = format!("a\tb\n1\t\"{field}\"\n");
    let (table, notes) = import(file.as_bytes(), "separator=tab&escapes=no");
    assert!(table.is_empty() && notes.contains("2: the row exceeds the limit"), "{notes}");
}

#[test]
fn an_array_is_found_behind_many_others_and_deep_down() {
    let others: String = (0..150).map(|at| format!("\"k{at}\":[{{\"b\":{at}}}],")).collect();
    let file = format!("{{{others}\"rows\":[{{\"a\":1}},{{\"a\":2}}]}}");
    let deep = format!("{}[{{\"a\":1}}]{}", "{\"k\":".repeat(6), "}".repeat(6));
    check(&[
        (&file, "key=rows", "a(1)(2)", ""),
        (&file, "key=k140", "b(140)", ""),
        (&deep, "", "a(1)", "k.k.k.k.k.k"),
    ]);
}
