//! Files of each kind, with the rows and the messages that they must give.

mod guesses;
pub mod months;
mod properties;
mod questions;

use super::*;
use ferrolite_base::command::Value;

/// Takes so many requests, and loses the response to the next one.
struct Memory {
    values: Vec<Value>,
    requests_left: usize,
}

impl Database for Memory {
    fn query(&mut self, _: &str) -> Result<Vec<Vec<String>>, Message> {
        Ok(Vec::new())
    }
}

impl Target for Memory {
    type Request = Vec<(u64, Vec<Value>)>;

    fn encode(statements: Vec<Sql>) -> Self::Request {
        let encode = |sql: Sql| {
            let values =
                sql.text.split('?').zip(sql.values).map(|(before, value)| match value.to_owned() {
                    Value::Blob(text) if before.ends_with("CAST(") => Value::Text(text),
                    value => value,
                });
            (sql.text.matches("),(").count() as u64 + 1, values.collect())
        };
        statements.into_iter().map(encode).collect()
    }

    fn write(&mut self, request: Self::Request, _: bool) -> WriteResult {
        let lost = WriteError { text: "timeout".to_owned(), may_have_run: true };
        self.requests_left = self.requests_left.checked_sub(1).ok_or(lost)?;
        let results = request.iter().map(|(rows, _)| Ok(*rows)).collect();
        self.values.extend(request.into_iter().flat_map(|(_, values)| values));
        Ok(results)
    }
}

/// `query` has options, and `into=NAME TYPE` for each column of a table that exists.
fn plan(bytes: &[u8], query: &str) -> Result<(TableReader, Plan), Message> {
    let (mut options, mut table) = (Options::default(), Vec::new());
    for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
        if !options.set(name, value).expect("a valid value") {
            table.extend(TableColumn::from_row(
                value.split(' ').chain(["0"]).take(3).map(String::from).collect(),
            ));
        }
    }
    Dump::open(&Input::memory(bytes.to_vec()), "", &options)?;
    let mut reader = TableReader::open(Input::memory(bytes.to_vec()), "", &options)?;
    let plan = Plan::make(&mut reader, options, "t", &table, &mut |_, _| Ok(()))?;
    Ok((reader, plan))
}

/// The table as `a,b(1,'x')(2,NULL)`, or nothing if it is refused; and all messages.
pub fn import(bytes: &[u8], query: &str) -> (String, String) {
    let reported = |message: &Message| {
        format!("{}: {}\n", message.line.unwrap_or(0), message.spelled(Spelling::Parameter))
    };
    let (mut reader, plan) = match plan(bytes, query) {
        Ok(planned) => planned,
        Err(error) => return (String::new(), reported(&error)),
    };
    let mut memory = Memory { values: Vec::new(), requests_left: usize::MAX };
    if let Some(error) = load(&mut reader, &plan, &mut memory, &mut |_, _| Ok(())).error {
        assert_eq!(memory.requests_left, usize::MAX, "a refused file writes nothing");
        let questions = plan.notes.iter().filter(|note| note.is_question);
        return (String::new(), questions.chain([&error]).map(reported).collect());
    }
    let mut table = plan.columns.iter().map(|column| &*column.name).collect::<Vec<_>>().join(",");
    for row in memory.values.chunks(plan.columns.len()) {
        let literals = row.iter().map(|value| match value {
            Value::Null => "NULL".to_owned(),
            Value::Integer(integer) => integer.to_string(),
            Value::Real(real) => real.to_string(),
            Value::Text(text) => format!("'{}'", String::from_utf8_lossy(text)),
            Value::Blob(bytes) => format!("{bytes:?}"),
        });
        table += &format!("({})", literals.collect::<Vec<_>>().join(","));
    }
    (table, plan.notes.iter().map(reported).collect())
}

/// Each case has a file, options, the table, and a part of the messages if there are some.
pub fn check(cases: &[(&str, &str, &str, &str)]) {
    let wrong = cases.iter().filter_map(|(file, query, expected, note)| {
        let (table, reported) = import(file.as_bytes(), query);
        let is_right =
            table == *expected && reported.contains(note) && reported.is_empty() == note.is_empty();
        (!is_right).then(|| format!("{file:?} {query}\n  {table}\n  {reported}\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn a_type_is_chosen_only_if_no_value_loses_anything() {
    for (values, expected) in [
        (&["1", "-5", "9007199254740993"][..], "INTEGER"),
        (&["1", "007"], "TEXT"),
        (&["9223372036854775808"], "TEXT"),
        (&["1.5", "2", "3.0"], "REAL"),
        (&["12.50", "3.00"], "REAL"),
        (&["1.5e-05", "2.0"], "REAL"),
        (&["12e5"], "TEXT"),
        (&["+1"], "TEXT"),
        (&["+1", "-2"], "INTEGER"),
        (&["+4930123456", "110"], "TEXT"),
        (&["192.168.100.200"], "TEXT"),
        (&["0.12345678901234567890"], "TEXT"),
        // As pandas writes floats.
        (&["0.30000000000000004", "-0.1234567890123456", "1.7976931348623157e+308"], "REAL"),
        (&["0.5", "9007199254740992"], "REAL"),
        (&["0.5", "9007199254740993"], "TEXT"),
        (&["1e-400"], "TEXT"),
        (&["1", "1e400"], "TEXT"),
        (&["1", "NA"], "INTEGER"),
        (&["NA"], "TEXT"),
        (&["", " 1"], "INTEGER"),
        (&["N1", "NA"], "TEXT"),
        (&[], "TEXT"),
    ] {
        let (_, plan) = plan(format!("a\n{}", values.join("\n")).as_bytes(), "").expect("valid");
        assert_eq!(plan.columns[0].type_name, expected, "{values:?}");
    }
}

#[test]
fn quotes_line_ends_and_separators_are_understood() {
    check(&[
        ("a,b\r\nx,\"\"\r,y", "", "a,b('x','')(NULL,'y')", ""),
        ("a;b\n\"x;\"\"y\"\"\nz\";5\" pipe\n", "", "a,b('x;\"y\"\nz','5\" pipe')", ""),
        ("\"a,b\"\tc\n", "header=1", "a,b,c", ""),
        ("a,b\n\n1\n", "keep_going=yes", "a,b(1,NULL)", "3: expected 2 columns"),
        ("a,b\n1,2\n3,4,5\n", "", "", "3: the row has more fields"),
        ("a\n\"b\nc", "", "", "2: a quote has no end"),
        ("a,b\n\"x \\\"y\\\", z\",1\n", "", "a,b('x \"y\", z',1)", ""),
        ("a,b\n\"C:\\\",1\n", "", "a,b('C:\\',1)", ""),
        ("'a','b'\n'x, y',1\n", "", "a,b('x, y',1)", ""),
        ("a\tb\n\"x\t1\n12\"\t2\n", "", "a,b('\"x',1)('12\"',2)", ""),
        ("a  | b\nxy | z\n", "", "a,b('xy','z')", ""),
        ("a,b\n x ,1\n", "", "a,b(' x ',1)", "trim=yes"),
        ("a,b\n1,x;y;z\n2,u;v;w\n", "", "a,b(1,'x;y;z')(2,'u;v;w')", ""),
        ("a;b, c, d\nx;e, f, g\n", "header=1", "a,b, c, d('x','e, f, g')", ""),
        ("a\nx\ny, z\nw\n", "", "a('x')('y, z')('w')", ""),
        ("a\0,\0b\0\n\0x\0,\0y\0", "", "", "encoding=utf-16le"),
        ("a\0,\0b\0\n\0x\0,\0\x31\0", "encoding=utf-16le", "a,b('x',1)", "UTF-16LE"),
        ("a\nx'00ff'\n\"x'00ff'\"\n", "blobs=yes", "a([0, 255])('x'00ff'')", "as a BLOB"),
        ("<!DOCTYPE html>\n", "", "", "a web page"),
    ]);
}

#[test]
fn what_surrounds_a_table_is_left_out_with_a_note() {
    check(&[
        ("Sales, 2024\n\na;b\nx;3,50\n", "", "a,b('x',3.5)", "skip=0"),
        ("Sales, 2024\n\na,b\nx,3\n", "", "a,b('x',3)", "skip=0"),
        ("Account;123\nOwner;X\na;b;c\nx;y;1\n", "", "a,b,c('x','y',1)", "2 lines"),
        ("# from: x, y\na,b\nx,1\n", "", "a,b('x',1)", "1 line"),
        ("Sales\na,b\nx,y\n", "", "a,b('x','y')", "Sales"),
        ("Sales,,\n,a,b\n,x,1\n", "", "a,b('x',1)", "Sales"),
        (",a,b\nx,y,z\nu,v,w\n", "", "column1,a,b('x','y','z')('u','v','w')", ""),
        ("#a,b\nx,y\nu,v\n", "header=1", "#a,b('x','y')('u','v')", ""),
        ("a,2023,2024\nx,1,2\n", "", "a,2023,2024('x',1,2)", ""),
        ("1;2\n3;4\n", "", "column1,column2(1,2)(3,4)", "header=1"),
        ("x,1\ny,2\n", "header=1", "x,1('y',2)", ""),
        ("a,b\nx,1\ny,2\nTotal,3\n\nSource: z\n", "", "a,b('x',1)('y',2)", "4: the footer"),
        ("a,b\nx,1\ny,z\n", "footer=1", "a,b('x',1)", ""),
        ("a,b\n,\nx,1\n", "empty_rows=yes", "a,b(NULL,NULL)('x',1)", ""),
    ]);
}

#[test]
fn lines_between_the_rows_are_left_out_with_a_note() {
    let rows = "a,b('x',1)('y',2)";
    check(&[
        ("a,b\nx,1\n\u{feff}a,b\ny,2\n", "", rows, "3: \"\\u{feff}a\" is left out"),
        ("a,b\nx,y\na,b\n", "empty_rows=yes", "a,b('x','y')('a','b')", ""),
        ("a,b\nx,1\n# later\ny,2\n", "", rows, "empty_rows=yes"),
        ("| a | b |\n|---|--:|\n| x | 1 |\n| y | 2 |\n", "header=1", rows, "ruler"),
        (" a | b\n---+---\n x | 1\n y | 2\n(2 rows)\n", "", rows, "ruler"),
        ("+---+---+\n| a | b |\n+---+---+\n| x | 1 |\n| y | 2 |\n+---+---+\n", "", rows, "ruler"),
        ("a,b\n----,-\nx,1\ny,2\n\n(2 rows affected)\n", "", rows, "6: the footer"),
        ("a,b\nx,1\ny,2\n---,---\nall,3\n", "footer=2", rows, "ruler"),
        ("a,b\nx,1\n---,\n-,-\n", "", "a,b('x',1)('---',NULL)('-',NULL)", "no value"),
        ("a,b\nx,1\ny,2\nTotal sales,3\n", "", rows, "4: the footer"),
        ("a,b\nx,$1\ny,$2\nTotal,$3\n", "type=b:integer", rows, "4: the footer"),
    ]);
}

#[test]
fn what_may_not_be_a_row_is_named() {
    check(&[
        ("Sales\n\na\n1\n", "skip=2", "a(1)", ""),
        ("\n<table><tr>", "", "", "a web page"),
        ("CREATE TABLE t(a);\n", "", "", "/db/load"),
        ("Create table now\n1\n", "format=csv", "Create table now(1)", ""),
        (r#"{"a":{"0":1,"1":2}}"#, "", r#"a('{"0":1,"1":2}')"#, "one row"),
    ]);
}

#[test]
fn habits_of_exporters_do_not_change_the_table() {
    check(&[
        ("a\r\r\n1\r\r\n2\r\r\n", "", "a(1)(2)", ""),
        ("a,b\n=\"007\",=1+1\n", "", "a,b('007','=1+1')", ""),
        ("a\u{200b},b\nx,1\n", "", "a,b('x',1)", ""),
        ("\"a\",\"b\"\n\"\",\"1\"\n", "", "a,b(NULL,1)", ""),
        ("\"a\",\"b\"\n\"\",\"1\"\n", "null=", "a,b('',1)", ""),
        ("\"a\",\"b\"\n\"\",1\n", "", "a,b('',1)", ""),
        ("a    b\nx    1\n yy 22 \n", "separator=space", "a,b('x',1)('yy',22)", ""),
        ("a b c\nx  1\n", "separator=space", "a,b,c('x',NULL,1)", ""),
    ]);
}

#[test]
fn a_legacy_encoding_must_be_named() {
    for (label, name, text) in [
        ("windows-1251", "название", "Чёрный чай с лимоном"),
        ("shift_jis", "名前", "お茶とケーキ"),
        ("gbk", "名称", "北京市的绿茶和蛋糕"),
        ("euc-kr", "이름", "녹차와 케이크"),
        ("windows-1250", "název", "Příliš žluťoučký kůň"),
        ("windows-1252", "Größe", "Crème brûlée à 3 €, süß, São João"),
        ("windows-1252", "a", "£3.50 £4 £5 £6 £7 £8 £9 £10 £11"),
        ("windows-1252", "a", "5 µg/m³ ±2 ©2024 ® ¥300"),
    ] {
        let encoding = encoding_rs::Encoding::for_label(label.as_bytes()).expect("known");
        let bytes = encoding.encode(&format!("{name};n\n{text};1\n")).0.into_owned();
        let (table, reported) = import(&bytes, "");
        let parts = ["is not UTF-8", "encoding=windows-1252", "\"CSV UTF-8\""];
        assert!(table.is_empty() && parts.iter().all(|it| reported.contains(it)), "{reported}");
        let (table, reported) = import(&bytes, &format!("encoding={label}"));
        assert_eq!(table, format!("{name},n('{text}',1)"), "{reported}");
    }
}

#[test]
fn dates_are_read_in_many_spellings() {
    for (written, stored) in [
        ("Tuesday, March 5, 2024", "2024-03-05"),
        ("Tue, 05 Mar 2024 10:00:00 +0130", "2024-03-05 10:00:00+01:30"),
        ("2024-03-05 10:00:00.5-01", "2024-03-05 10:00:00.5-01:00"),
        ("2024-03-05 10:00:00 UTC", "2024-03-05 10:00:00Z"),
        ("2024-03-05T10:00:00.123+01:00", "2024-03-05T10:00:00.123+01:00"),
        ("May 5, 2024 at 2:30 p.m.", "2024-05-05 14:30"),
        ("5. März 2024", "2024-03-05"),
        ("1er juil. 2024", "2024-07-01"),
        ("5 de enero de 2024", "2024-01-05"),
        ("2024年3月5日", "2024-03-05"),
        ("2024. 03. 05.", "2024-03-05"),
        ("5 jui 2024", "5 jui 2024"),
    ] {
        let (table, _) = import(format!("a;b\nx;{written}\n").as_bytes(), "");
        assert_eq!(table, format!("a,b('x','{stored}')"));
    }
    check(&[("a\n2024-03-05\nNA\n", "", "a('2024-03-05')(NULL)", "means no value")]);
}

#[test]
fn a_sheet_keeps_leading_zeros_and_names_what_is_missing() {
    let book = include_bytes!("../../../tests/inputs/formats.xlsx");
    let (table, reported) = import(book, "");
    assert!(table.is_empty() && reported.contains("2: this formula has no saved"), "{reported}");
    assert_eq!(
        import(book, "trust_formulas=yes").0,
        "region,zip,2024-01-01,twice('North','00501',1,NULL)('North','12345',2,NULL)"
    );
}

#[test]
fn numbers_are_read_or_named() {
    check(&[
        ("a;b\nx;1.200\ny;15\n", "", "", "2: column \"b\": \"1.200\" may be 1.2 or 1200"),
        ("a;b\nx;1.200\n", "decimal=comma", "a,b('x',1200)", ""),
        ("a;b\n0.5;1.200\n", "", "a,b(0.5,1.2)", ""),
        ("a,b\nx,1.234\n", "", "a,b('x',1.234)", ""),
        ("a,b\nx,\"1,234\"\n", "", "", "decimal=b:point"),
        ("a,b\n0.5,\"1,234\"\n", "", "a,b(0.5,1234)", ""),
        ("a,b\nx,\"1,200\"\ny,15\n", "", "a,b('x',1200)('y',15)", ""),
        ("a;b\n1.200;1.200\n", "decimal=comma&decimal=B:point", "a,b(1200,1.2)", ""),
        ("a\n1\n", "decimal=b:point", "", "no such column"),
        ("a\n1.1\n1.10\n", "", "", "may be the number 1.1 or a version"),
        ("a\n1.1\n1.10\n", "type=a:TEXT", "a('1.1')('1.10')", ""),
        ("a,b\n-1,-1\n2,0.5\n", "null=a:-1", "a,b(NULL,-1)(2,0.5)", ""),
        ("a,b\n1,00:00\n2,09:30\n", "null=00:00", "a,b(1,NULL)(2,'09:30')", ""),
        ("a\tb\nx\t1.200\ny\t15\n", "", "", "decimal=b:comma"),
        ("a|b\nx|1.200\ny|2.345\n", "", "", "decimal=b:comma"),
        ("a,b\nx,1.234\ny,980\n", "", "", "decimal=b:comma"),
        ("a\n3,50\n12,75\n", "", "", "may be the number 3.5 or a list"),
        ("a\n3,50\n12,05\n", "", "a(3.5)(12.05)", ""),
        ("a;b\n1\u{a0}234,5;1'000\n(2,5);−3\n", "", "a,b(1234.5,1000)(-2.5,-3)", "number -2.5"),
        ("a;b\nx;1,5\ny;2.5\n", "", "a,b('x','1,5')('y','2.5')", "another decimal mark"),
        ("a\n$3.50\n-$2\n", "", "a('$3.50')('-$2')", "type=a:REAL"),
        ("a\n$3.50\n-$2\n€1\n", "type=a:real", "", "4: column"),
        ("a\n$3.50\n-$2\n", "type=a:real", "a(3.5)(-2)", ""),
        ("a\n1\n2\nlost\n", "", "a('1')('2')('lost')", "null=a:lost"),
        ("a\n1\nlost\n", "null=lost", "a(1)(NULL)", ""),
        ("version\n1.30\n1.31\n", "", "version('1.30')('1.31')", "would lose its last zero"),
        ("a\n1\n", "type=b:text", "", "no such column"),
    ]);
}

#[test]
fn dates_become_iso_unless_they_are_ambiguous() {
    check(&[
        ("a\n01/02/2024\n13/02/2024\n", "", "a('2024-02-01')('2024-02-13')", "dates=a:keep"),
        ("a,b\n1/2/2024,1/13/2024 12:05 AM\n", "", "", "dates=a:mdy"),
        (
            "a,b\n1/2/2024,1/13/2024 12:05 AM\n",
            "dates=a:dmy",
            "a,b('2024-02-01','2024-01-13 00:05')",
            "keep",
        ),
        ("a,b\n1/2/2024,1/13/2024\n", "dates=dmy", "", "does not fit the given order. dates=b:mdy"),
        ("a\n1/2/29\n1/2/30\n", "dates=mdy1930", "a('2029-01-02')('1930-01-02')", ""),
        ("a\n1.2.2024\n", "", "a('2024-02-01')", "keep"),
        ("a;b\nMarch 2nd, 2024;2-Mar-2024\n", "", "a,b('2024-03-02','2024-03-02')", "keep"),
        ("a\n01/02/2024\n", "", "", "may be 2024-02-01 or 2024-01-02"),
        ("a\n01/02/24\n", "dates=mdy", "a('2024-01-02')", ""),
        ("a\n31/01/24\n", "", "", "may be 2024-01-31 or 1924-01-31"),
        ("a\n13/01/2024\n01/13/2024\n", "", "", "no order in common"),
        ("a\n28.02.2023\n29.02.2023\n", "", "", "is not a date"),
        ("a\n31.01.2024\n", "dates=keep", "a('31.01.2024')", ""),
        ("a\n1.2.24\n", "", "a('1.2.24')", ""),
    ]);
}

#[test]
fn json_has_rows_in_many_shapes() {
    let two = r#"{"e":[{"b":0}],"r":{"d":[{"a":1},{"a":2}]},"n":2}"#;
    check(&[
        ("// c\n[{\"a\":1e3,},\r{\"A\":NaN},]", "", "a(1000)(NULL)", ""),
        (two, "key=r.d", "a(1)(2)", ""),
        (two, "key=e", "b(0)", ""),
        (two, "key=x", "", "no key \"x\""),
        ("{\"a\":[{\"b\": 1}]}\n{\"a\":[]}", "", "a('[{\"b\":1}]')('[]')", ""),
        (r#"[["a","b"],[1,"x"]]"#, "", "a,b(1,'x')", ""),
        ("[\"a\",\"b\"]\n[1,2]\n", "", "a,b(1,2)", ""),
        (r#"["x","y"]"#, "", "column1('x')('y')", ""),
        (r#"{"a":"x'00'","b":"\u0078'00'"}"#, "", "a,b([0],'x'00'')", "as a BLOB"),
        ("[{\"a\":1},\n{\"a\":1,\"a\":2}]", "", "", "2: an object has the key"),
        ("[{\"a\":1},\n{\"a\":2}", "", "", "2: invalid JSON"),
        (&"[".repeat(1000), "", "", "128 levels"),
        ("[a],[b]\n1,2\n", "", "[a],[b](1,2)", ""),
    ]);
}

#[test]
fn columns_of_a_table_are_found_by_name() {
    let into = "into=item TEXT&into=unit_price DECIMAL";
    let skipping = format!("{into}&skip=1");
    check(&[
        ("Unit Price;ITEM\n3,50;1,0\n", into, "unit_price,item(3.5,'1,0')", ""),
        ("item\nx\n", into, "item('x')", "default values: unit_price"),
        ("item,more\nx,1\n", into, "", "type=more:skip"),
        ("a,b\nx,1\n", &skipping, "item,unit_price('x',1)", ""),
        ("cost,item\n1,x\n", &skipping, "", "header=0 fills the columns by position"),
        (r#"{"Item":1.10,"unitPrice":"2"}"#, into, "item,unit_price('1.10',2)", ""),
    ]);
}

#[test]
fn a_workbook_gives_the_sheet_that_has_a_table() {
    let book = include_bytes!("../../../tests/inputs/sheets.xlsx");
    let (table, reported) = import(book, "");
    assert_eq!(
        table,
        "zip,price,day,at,time,paid('007',1.234,'2024-02-29','2024-03-02 00:00:00','09:30:00',1)\
         ('12',2,'1999-12-31','2024-03-02 23:59:59','17:05:01',0)"
    );
    assert!(reported.contains("sheet=Notes") && reported.contains("6: the footer"), "{reported}");
    assert_eq!(import(book, "sheet=1&header=1").0, "About('Prices in EUR')");
}

#[test]
fn a_record_may_cross_the_end_of_a_piece_anywhere() {
    for length in 65_500..65_540 {
        let long = "x".repeat(length);
        let expected = format!("a,b('{long}',1)('é\"\r\n',22)");
        let csv = format!("a,b\r\n{long},1\r\n\"é\"\"\r\n\" ,22\r\n");
        let json = format!("{{\"a\":\"{long}\",\"b\":1}}\r\n{{\"a\":\"é\\\"\\r\\n\",\"b\":22}}");
        assert!(import(csv.as_bytes(), "separator=,").0 == expected, "{length}");
        assert!(import(json.as_bytes(), "").0 == expected, "{length}");
    }
}

#[test]
fn a_failed_import_says_what_is_stored() {
    let (mut reader, plan) =
        plan(format!("a\n{}", "1\n".repeat(12_000)).as_bytes(), "").expect("valid");
    let mut memory = Memory { values: Vec::new(), requests_left: 2 };
    let outcome = load(&mut reader, &plan, &mut memory, &mut |_, _| Ok(()));
    assert_eq!(memory.values.len(), 5000);
    assert_eq!(
        outcome.state(Some("t")),
        "t has got 5000 rows, up to line 5001. Whether lines 5002 to 10001 are stored is unknown"
    );
}
