//! Which lines are data: ordinary files load, and each choice of a question gives its reading.

use crate::rng::Rng;
use crate::tests::{check, import};
use std::io::{Cursor, Write};

/// The file stores nothing, and its questions offer these choices, which give these tables.
fn asks(file: impl AsRef<[u8]>, choices: &[(&str, &str)]) {
    asks_with("", file, choices);
}

fn asks_with(options: &str, file: impl AsRef<[u8]>, choices: &[(&str, &str)]) {
    let file = file.as_ref();
    let (table, questions) = import(file, options);
    let name = String::from_utf8_lossy(&file[..file.len().min(60)]);
    assert_eq!(table, "", "{name:?}");
    for (choice, expected) in choices {
        assert!(choice.split('&').all(|it| questions.contains(it)), "{name:?}: {questions}");
        let (table, notes) = import(file, &format!("{options}&{choice}"));
        assert_eq!(table, *expected, "{name:?} {choice}: {notes}");
    }
}

fn zip(members: &[(&str, &str)]) -> Vec<u8> {
    let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in members {
        zip.start_file(*name, zip::write::SimpleFileOptions::default()).expect("it is in memory");
        zip.write_all(text.as_bytes()).expect("it is in memory");
    }
    zip.finish().expect("it is in memory").into_inner()
}

/// Each sheet has rows of cells, in which `=0` is a formula with the result 0, and a merged range.
fn workbook(sheets: &[(&str, &str)]) -> Vec<u8> {
    const TYPES: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
    let cell = |text: &str| match text.strip_prefix('=') {
        Some(result) => format!("<c><f>A1</f><v>{result}</v></c>"),
        None if text.bytes().all(|it| it.is_ascii_digit()) => format!("<c><v>{text}</v></c>"),
        None => format!("<c t='inlineStr'><is><t>{text}</t></is></c>"),
    };
    let link = |id: &str, kind: &str, to: &str| {
        format!("<Relationship Id='{id}' Type='{TYPES}/{kind}' Target='{to}'/>")
    };
    let (mut list, mut links, mut members) = (String::new(), String::new(), Vec::new());
    for (at, (rows, range)) in sheets.iter().enumerate() {
        let row = |row: &str| format!("<row>{}</row>", String::from_iter(row.split(',').map(cell)));
        let rows = String::from_iter(rows.lines().map(row));
        let merges = format!("<mergeCells><mergeCell ref='{range}'></mergeCell></mergeCells>");
        let sheet = format!("<worksheet><sheetData>{rows}</sheetData>{merges}</worksheet>");
        members.push((format!("xl/worksheets/{at}.xml"), sheet));
        list += &format!("<sheet name='S{at}' sheetId='{at}' r:id='r{at}'/>");
        links += &link(&format!("r{at}"), "worksheet", &format!("worksheets/{at}.xml"));
    }
    let book = format!("<workbook xmlns:r='{TYPES}'><sheets>{list}</sheets></workbook>");
    let root = link("r", "officeDocument", "xl/workbook.xml");
    members.push(("xl/workbook.xml".to_owned(), book));
    for (name, links) in [("_rels/.rels", root), ("xl/_rels/workbook.xml.rels", links)] {
        members.push((name.to_owned(), format!("<Relationships>{links}</Relationships>")));
    }
    zip(&Vec::from_iter(members.iter().map(|(name, text)| (&**name, &**text))))
}

#[test]
fn ordinary_files_ask_nothing() {
    let trees = "into=tree TEXT&into=genus TEXT";
    check(&[
        ("Name,City\nAnn,Rome\n", "", "Name,City('Ann','Rome')", ""),
        ("Vorname;Ort\nAnn;Rom\n", "", "Vorname,Ort('Ann','Rom')", ""),
        (
            "Fruit,Taste\nfig,sweet\nlime,sour\n",
            "",
            "Fruit,Taste('fig','sweet')('lime','sour')",
            "",
        ),
        ("Full name\nAnn Lee\nBob Ray\n", "", "Full name('Ann Lee')('Bob Ray')", ""),
        ("a,b\nx,1\nTotal Recall,5\ny,2\n", "", "a,b('x',1)('Total Recall',5)('y',2)", ""),
        ("a,b,\nx,1\n", "", "a,b('x',1)", ""),
        ("a,b\n,[kg]\nx,1\n", "", "a,b('x',1)", "units"),
        ("a\n1\n2\n\n\n", "", "a(1)(2)", "2 empty rows"),
        (" a\n---\n 1\n 2\n(2 rows)\n\n", "", "a(1)(2)", "the footer"),
        ("# by: x\n# on: y\nName\nAnn\n", "", "Name('Ann')", "the title"),
        ("Our friends\n\nName\nAnn\n", "", "Name('Ann')", "the title"),
        ("a,b\nx,1\n\nExported by z,\n", "", "a,b('x',1)", "the footer"),
        ("item,qty\na,pending\nb,2\n", "type=qty:text", "item,qty('a','pending')('b','2')", ""),
        (",0\na,1.5\nb,2.5\n", "", "column1,0('a',1.5)('b',2.5)", ""),
        (
            "Account;Giro\nOwner;Ann\nFrom;1.1.2024\n\na;b;c\nx;y;1\n",
            "",
            "a,b,c('x','y',1)",
            "title",
        ),
        ("a,b\n0,0\n1,5\n2,0\n3,5\n", "", "a,b(0,0)(1,5)(2,0)(3,5)", ""),
        ("a,b\nx,1\ny,2\nz,3\n", "", "a,b('x',1)('y',2)('z',3)", ""),
        ("a,b\nx,1\ny,2\n\nz,4\n", "", "a,b('x',1)('y',2)('z',4)", ""),
        ("Park,North\n\nGenus,Tree\nAbies,Fir\n", trees, "genus,tree('Abies','Fir')", "the title"),
        ("tree,genus\n", trees, "tree,genus", ""),
    ]);
}

#[test]
fn a_doubtful_header_is_a_question() {
    let rows = "column1,column2('Oak','Quercus')('Ash','Fraxinus')";
    asks(
        "Oak,Quercus\nAsh,Fraxinus\n",
        &[("header=0", rows), ("header=1", "Oak,Quercus('Ash','Fraxinus')")],
    );
    asks("c,d\na,b\nx,1\n", &[("skip=1", "a,b('x',1)"), ("header=2", "c,d('x',1)")]);
    asks("Account,123\nitem,n\nx,1\ny,2\n", &[("skip=1", "item,n('x',1)('y',2)")]);
    asks("Sales\n\na\n1\n", &[("skip=2", "a(1)")]);
    asks("a,b\n,kg\nx,1\n", &[("header=2", "a,b('x',1)")]);
    asks("a,b\n,-\nx,1\n", &[("header=2", "a,b('x',1)")]);
    asks("Sales,,\n1,x,2\n2,y,3\n", &[("skip=1", "column1,column2,column3(1,'x',2)(2,'y',3)")]);
}

#[test]
fn a_line_that_may_be_no_row_is_a_question() {
    let rows = "a,b('x',1)('y',2)";
    asks("a,b\nx,1\ny,2\n,3\n", &[("footer=1", rows), ("footer=0", &format!("{rows}(NULL,3)"))]);
    asks("a,b\nx,1\ny,2\nExported by z,\n", &[("footer=1", rows)]);
    asks("a,b\nx,1\ny,2\n\nEnd,\n", &[("footer=1", rows)]);
    let total = format!("{rows}('Total',4)");
    asks("a,b\nx,1\ny,2\nTotal,4\n", &[("totals=no", rows), ("totals=yes", &total)]);
    asks("a,b\nx,1\nNorth Total,1\ny,2\nSouth Total,2\nTotal,3\n", &[("totals=no", rows)]);
    asks("a,b\nx,1\nSubtotal,1\ny,2\n", &[("totals=no", rows)]);
    asks("a\n1\n2\nTotal: 3\n", &[("totals=no", "a(1)(2)")]);
    asks("a\n1\n\n2\n", &[("empty_rows=no", "a(1)(2)"), ("empty_rows=yes", "a(1)(NULL)(2)")]);
    asks("name\nAnn\nname\nBob\n", &[("empty_rows=no", "name('Ann')('Bob')")]);
}

#[test]
fn rows_above_a_wider_table_are_no_title() {
    let wider = format!("Date,Amount,Status\n{}", "2024-02-01,2,ok\n".repeat(200));
    let rows = format!("Date,Amount,Status{}", "('2024-02-01',2,'ok')".repeat(200));
    for narrower in [
        format!("Date,Amount\n{}", "2024-01-10,1\n".repeat(45)),
        "2024-01-10,1\n".to_owned(),
        "item,qty\na,1\nb,2\n\n".to_owned(),
        "Date,Status\nsoon,open\n".to_owned(),
    ] {
        asks(narrower.clone() + &wider, &[(&format!("skip={}", narrower.lines().count()), &rows)]);
    }
}

#[test]
fn words_that_a_table_does_not_know_may_be_its_header() {
    asks_with(
        "into=tree TEXT&into=genus TEXT",
        "Baum,Gattung\nAsh,Fraxinus\nElm,Ulmus\n",
        &[
            ("skip=1", "tree,genus('Ash','Fraxinus')('Elm','Ulmus')"),
            ("header=0", "tree,genus('Baum','Gattung')('Ash','Fraxinus')('Elm','Ulmus')"),
        ],
    );
    asks_with("into=fruit TEXT", "Fruits\nApple\n", &[("skip=1", "fruit('Apple')")]);
}

#[test]
fn a_preamble_or_a_second_table_of_the_same_width_is_a_question() {
    let table = format!("Tag,Betrag\n{}", "2024-01-10,3.5\n".repeat(5));
    let rows = format!("Tag,Betrag{}", "('2024-01-10',3.5)".repeat(5));
    asks(format!("Account,Checking\nOwner,Ann Lee\n{table}"), &[("skip=2", &rows)]);
    asks(format!("Account,Checking\n{}\n{table}", "Bank,Big\n".repeat(6)), &[("skip=8", &rows)]);
    for count in [11, 300] {
        let file = format!("name,qty\n{}\nregion,n\nN,5\n", "a,1\n".repeat(count));
        let first = format!("name,qty{}", "('a',1)".repeat(count));
        asks(file, &[("footer=2", &first), (&format!("skip={}", count + 2), "region,n('N',5)")]);
    }
    let file = "a,b\nx,1\ny,2\n\nregion,n\nN,5\n\nTotal,5\n";
    asks(file, &[("footer=3", "a,b('x',1)('y',2)")]);
}

#[test]
fn a_total_or_a_balance_is_a_question_whatever_its_label() {
    let (lines, rows) = ("a,10\nb,20\nc,7\n", "Region,Sales('a',10)('b',20)('c',7)");
    asks(format!("Region,Sales\nGrand Total,37\n{lines}"), &[("totals=no", rows)]);
    asks(format!("Region,Sales\nAll,37\n{lines}"), &[("header=2", rows)]);
    let all = format!("{rows}('All',37)");
    asks(format!("Region,Sales\n{lines}All,37\n"), &[("footer=1", rows), ("footer=0", &all)]);
    asks(workbook(&[(&format!("Region,Sales\n{lines}All,=37"), "A1:B1")]), &[("footer=1", rows)]);
    let long = format!("a,b\n{}All,60000\n{}", "x,2\n".repeat(30_000), ",\n".repeat(999));
    asks(long, &[("footer=1", &format!("a,b{}", "('x',2)".repeat(30_000)))]);

    let rows = "a,b,c('2024-01-15','x',10)('2024-01-16','y',20)";
    for last in ["2024-01-31,Total,30", "Closing balance,,108.0"] {
        asks(format!("a,b,c\n2024-01-15,x,10\n2024-01-16,y,20\n{last}\n"), &[("footer=1", rows)]);
    }
    let lines = "15.01.2024;x;10\n16.01.2024;y;20\n";
    asks_with("null=a:Saldo", format!("a;b;c\n{lines}Saldo;;130\n"), &[("footer=1", rows)]);
    asks(format!("a;b;c\nAlt;;100\n{lines}Neu;;130\n"), &[("header=2&footer=1", rows)]);
}

#[test]
fn a_cell_that_is_merged_over_columns_is_a_title_or_a_question() {
    let rows = "a,b,c('x',1,2)";
    assert_eq!(import(&workbook(&[("Sales,,\na,b,c\nx,1,2", "A1:C1")]), "").0, rows);
    assert_eq!(import(&workbook(&[("a,b,c\nx,1,2\nSource: z,,", "A3:C3")]), "").0, rows);
    asks(workbook(&[(",2024,\na,b,c\nx,1,2", "B1:C1")]), &[("skip=1", rows)]);
    asks(
        workbook(&[("a,b,c\nNorth,,\nx,1,2", "A2:C2")]),
        &[("empty_rows=no", rows), ("empty_rows=yes", "a,b,c('North',NULL,NULL)('x',1,2)")],
    );
}

#[test]
fn joined_files_with_byte_order_marks_give_their_rows() {
    for header in ["item,qty", "\"item\",\"qty\""] {
        let file = format!("\u{feff}{header}\nx,1\n\u{feff}{header}\ny,2\n");
        check(&[(&file, "", "item,qty('x',1)('y',2)", "repeated header")]);
    }
}

#[test]
fn rows_below_a_header_in_another_order_go_by_its_names() {
    let rows = "item,qty('x',1)('y',2)('z',3)";
    let long = format!("low,high\n{}high,low\n4,3\n", "1,2\n".repeat(500));
    check(&[
        ("item,qty\nx,1\nqty,item\n2,y\n3,z\n", "", rows, "3: the header is repeated in another"),
        ("item,qty\nx,1\n\n\u{feff}Qty,Item\n2,y\nitem,qty\nz,3\n", "", rows, "another order"),
        ("item,qty\nx,1\nITEM,QTY\ny,2\nz,3\n", "", rows, "repeated header"),
        ("item,qty\nx,1\nqty,item\n2,y\n3,z\n6,Total\n", "", rows, "the footer"),
        ("item,qty\nx,1\nqty,item\n2,y\n3,z\n", "into=qty INT&into=item TEXT", rows, "order"),
        (
            "name,city\nAnn,Rome\ncity,name\nOslo,Bo\n",
            "",
            "name,city('Ann','Rome')('Bo','Oslo')",
            "order",
        ),
        (&long, "", &format!("low,high{}(3,4)", "(1,2)".repeat(500)), "502: the header"),
        ("item,qty\nx,1\nqty,item\n2\n3,z\n", "", "", "fewer than 2 fields"),
        ("item,qty\nx,1\nqty,item\n2,y,?\n3,z\n", "", "", "more fields"),
        ("a,b\nx,y\nb,a\n", "empty_rows=yes", "a,b('x','y')('b','a')", ""),
        (
            "name,red,blue\nAnn,,blue\nBo,red,blue\n",
            "header=1",
            "name,red,blue('Ann',NULL,'blue')('Bo','red','blue')",
            "",
        ),
    ]);
    let sheet = workbook(&[("item,qty\nx,1\nqty,item\n2,y\n3,z", "A1:A1")]);
    assert_eq!(import(&sheet, "").0, rows);
}

#[test]
fn a_later_header_with_some_other_names_is_a_question() {
    let first = "id,item,qty\n1,x,5\n";
    for (second, row) in [
        ("id,item,count\n2,y,6\n", "(2,'y',6)"),
        ("count,id,item\n6,2,y\n", "(2,'y',6)"),
        ("qty,id\n6,2\n", "(2,NULL,6)"),
    ] {
        let rows = format!("id,item,qty(1,'x',5){row}");
        asks(format!("{first}{second}"), &[("empty_rows=no", &rows)]);
    }
}

#[test]
fn a_single_text_above_rows_without_a_header_may_be_a_title() {
    let rows = "column1,column2,column3(1,'Ann',NULL)(2,'Bob',5)";
    asks("Report\t\t\n\t\t\n1\tAnn\t\\N\n2\tBob\t5\n", &[("skip=1", rows)]);
}

#[test]
fn a_total_between_the_rows_is_a_question_whatever_its_label() {
    // The totals have a star.
    for file in [
        "a,b\nx,10\ny,20\nz,7\n*Yhteensä,37\nw,5\n",
        "a,b\nx,120\ny,235\n*Toplam,355\nw,5\n",
        "a,b\nx,10\ny,20\n*North,30\nz,5\nw,7\n*South,12\n",
        "a,b\nx,10\ny,20\n*North,30\nz,4\nw,4\n*South,8\nv,9\n*West,9\n*All,47\n",
        "a,b\nx,1\ny,2\nz,3\n*North,6\nv,4\nw,7\n*South,11\n*Total,17\n",
        "a;b\nx;1.000,10\ny;0,20\n*Összesen;1.000,30\nw;5,00\n",
        "a,b,c\nx,3,40\ny,4,50\n*소계,7,90\nw,1,1\n",
        "a,b,c\nx,p,30\ny,q,-8\n*x,,22\nw,r,1\n",
        "a,b\n2024-01-15,10\n2024-01-16,20\n*Leden,30\n2024-02-15,5\n",
        &format!("a,b\n{}*Jumlah,60000\ny,1\n", "x,2\n".repeat(30_000)),
    ] {
        let rows = String::from_iter(file.split_inclusive('\n').filter(|it| !it.starts_with('*')));
        let (rows, file) = (import(rows.as_bytes(), "totals=yes").0, file.replace('*', ""));
        let all = import(file.as_bytes(), "totals=yes").0;
        assert!(!rows.is_empty(), "{file}");
        asks(&file, &[("totals=no", &rows), ("totals=yes", &all)]);
    }
}

#[test]
fn sums_by_chance_ask_nothing() {
    let asks = |values: &[i64]| {
        let rows = values.iter().enumerate().map(|(at, value)| format!("item {at},{value}\n"));
        import(format!("name,qty\n{}", String::from_iter(rows)).as_bytes(), "").0.is_empty()
    };
    for values in [
        &[125, 250, 375, 500][..],
        &[1, 2, 3, 1, 2, 3, 1, 2, 3],
        &[1, 1, 2, 4, 8, 16, 32, 64, 1],
        &[1, 1, 2, 3, 5, 8, 13],
        &[50, 50, 50, 50, 50, 50],
        &[100, 50, 150, 70],
        &[120, -120, 75, -75, 255, 255, -510],
    ] {
        assert!(!asks(values), "{values:?}");
    }
    check(&[(
        "id,a,b\n1,x,p\n2,y,q\n3,z,\n4,w,r\n",
        "",
        "id,a,b(1,'x','p')(2,'y','q')(3,'z',NULL)(4,'w','r')",
        "",
    )]);
    let asked = [(0, 2), (1, 5), (1, 10), (1, 100), (-50, 100), (1, 10_000)].map(|(low, count)| {
        let files = (0..500)
            .map(Rng::new)
            .map(|mut dice| Vec::from_iter((0..40).map(|_| low + dice.index(count) as i64)));
        files.filter(|values| asks(values)).count()
    });
    println!("of 500 files each, these ask: {asked:?}");
    assert!(asked.iter().all(|count| *count <= 3), "{asked:?} of 500 files each");
}

#[test]
fn the_only_array_of_an_error_or_of_one_record_is_a_question() {
    for (file, key) in [
        (r#"{"errors":[{"a":1}]}"#, "errors"),
        (r#"{"data":null,"error":{"code":4,"causes":[{"a":1}]}}"#, "error.causes"),
        (r#"{"name":"x","links":[{"a":1}]}"#, "links"),
        (r#"{"country":"x","cities":[{"a":1}]}"#, "cities"),
        (r#"{"id":7,"total":3,"items":[{"a":1}]}"#, "items"),
    ] {
        let whole = import(file.as_bytes(), "key=.").0;
        assert!(whole.contains(r#"[{"a":1}]"#), "{whole}");
        asks(file, &[(&format!("key={key}"), "a(1)"), ("key=.", &whole)]);
    }
    check(&[
        (r#"{"data":[{"a":1}],"count":3}"#, "", "a(1)", "data"),
        (r#"{"type":"x","features":[{"a":1}],"meta":{"id":1}}"#, "", "a(1)", "features"),
        (r#"{"users":[{"a":1}],"totalCount":1,"has_more":false,"x":null}"#, "", "a(1)", "users"),
    ]);
}

#[test]
fn a_doubtful_separator_is_a_question() {
    asks("a b\n1 2\n", &[("separator=space", "a,b(1,2)"), ("separator=none", "a b('1 2')")]);
    asks("a:b\nx:y\n", &[("separator=:", "a,b('x','y')")]);
    asks("\"a,b\"\n\"x,y\"\n", &[("separator=none&header=1", "a,b('x,y')")]);
    check(&[("a,b;;\nx,y;;\n", "", "", "separator=comma")]);
}

#[test]
fn several_tables_in_a_file_are_a_question() {
    asks(r#"{"u":[{"a":1}],"v":[{"b":2}]}"#, &[("key=u", "a(1)"), ("key=v", "b(2)")]);
    asks(r#"{"u":[[1],[2]]}"#, &[("key=u", "column1(1)(2)"), ("key=.", "u('[[1],[2]]')")]);
    let archive = zip(&[("u.csv", "a\n1\n"), ("v.csv", "b\n2\n")]);
    asks(archive, &[("member=u.csv", "a(1)"), ("member=v.csv", "b(2)")]);
    let book = workbook(&[("a,b\nx,1", "A1:B1"), ("c,d\ny,2", "A1:B1")]);
    asks(book, &[("sheet=S0", "a,b('x',1)"), ("sheet=S1", "c,d('y',2)")]);
    assert_eq!(import(&zip(&[("u.csv", "a\n1\n"), ("datapackage.json", "{}")]), "").0, "a(1)");
}

#[test]
fn an_array_without_objects_may_be_the_table_unless_the_keys_say_otherwise() {
    let empty = r#"{"orders":[],"warnings":[{"msg":"none"}]}"#;
    asks(empty, &[("key=warnings", "msg('none')"), ("key=orders", &import(b"[]", "").0)]);
    assert_eq!(import(empty.as_bytes(), "key=orders"), import(b"[]", ""));
    asks(
        r#"{"values":[1,2,3],"links":[{"rel":"self"}]}"#,
        &[("key=values", "column1(1)(2)(3)"), ("key=links", "rel('self')")],
    );
    asks(r#"{"orders":[],"refunds":[{"a":1}]}"#, &[("key=refunds", "a(1)")]);
    asks(r#"{"orders":[],"count":0}"#, &[("key=.", "orders,count('[]',0)")]);
    check(&[
        (r#"{"data":[{"a":1}],"errors":[],"ids":[1]}"#, "", "a(1)", "the key \"data\""),
        (r#"{"orders":[{"a":1}],"errors":[],"meta":{"sort":["a"]}}"#, "", "a(1)", "orders"),
        (r#"{"a":1,"sizes":[2],"tags":[]}"#, "", "a,sizes,tags(1,'[2]','[]')", "one row"),
    ]);
}

#[test]
fn a_month_with_its_year_is_not_taken_for_a_number() {
    asks(
        "name;d\na;10.2020\nb;11.2020\n",
        &[
            ("type=d:TEXT", "name,d('a','10.2020')('b','11.2020')"),
            ("type=d:REAL", "name,d('a',10.202)('b',11.202)"),
        ],
    );
    asks(
        "name,d\na,2020.09\nb,2020.10\n",
        &[("type=d:TEXT", "name,d('a','2020.09')('b','2020.10')")],
    );
    check(&[
        ("name,d\na,10.2020\nb,11.4711\n", "", "name,d('a',10.202)('b',11.4711)", ""),
        ("name,d\na,10.2020\n", "into=name TEXT&into=d REAL", "name,d('a',10.202)", ""),
        ("name,d\na,10.2020\n", "into=name TEXT&into=d DATE", "", "the number 10.202 or a text"),
        ("d;n\n10.2020;1.200\n", "type=d:TEXT", "", "may be 1.2 or 1200"),
    ]);
}

#[test]
fn the_spelling_of_a_blob_is_a_question_beside_other_values() {
    let (bytes, texts) = ("s([0])('a')", "s('x'00'')('a')");
    let answers = [("blobs=yes", bytes), ("type=s:TEXT", texts)];
    let file = br#"[{"s":"x'00'"},{"s":"a"}]"#;
    asks(file, &answers);
    assert_eq!(import(file, "blobs=no").0, texts);
}

#[test]
fn a_sheet_repeats_merged_labels_and_needs_computed_formulas() {
    assert_eq!(import(&workbook(&[("a,b\nx,1\n,2", "A2:A3")]), "").0, "a,b('x',1)('x',2)");
    asks(
        workbook(&[("a,b\nx,5\ny,", "B2:B3")]),
        &[
            ("repeat_numbers=yes", "a,b('x',5)('y',5)"),
            ("repeat_numbers=no", "a,b('x',5)('y',NULL)"),
        ],
    );
    let sheet = |rows| workbook(&[(rows, "A1:B1")]);
    assert_eq!(import(&sheet("a,b\nx,=0\ny,=2"), "").0, "a,b('x',0)('y',2)");
    asks(sheet("a,b\nx,=0\ny,=0"), &[("trust_formulas=yes", "a,b('x',0)('y',0)")]);
    asks(sheet("a,b\nx,=2\ny,="), &[("trust_formulas=yes", "a,b('x',2)('y',NULL)")]);
}

#[test]
fn a_file_that_is_empty_or_cut_off_stores_nothing() {
    let stores_nothing = |file: &[u8], options: &str| {
        let table = import(file, &format!("into=a TEXT&into=b INT&{options}")).0;
        assert_eq!(table, "", "{:?} {options}", String::from_utf8_lossy(file));
    };
    for options in ["", "header=0", "header=1", "skip=1", "format=json", "keep_going=yes"] {
        ["", "\n", " \r\n\r\n", "\u{feff}"]
            .iter()
            .for_each(|it| stores_nothing(it.as_bytes(), options));
    }
    stores_nothing(&workbook(&[("", "A1:B1")]), "");
    for file in ["a,b\nx,1\ny", "a,b\nx,1\n\"y,", "[{\"a\":1},", "{\"a\":1}\n{\"a\":"] {
        stores_nothing(file.as_bytes(), "");
    }
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    let gzip = gzip.write_all(b"a,b\nx,1\n").and_then(|()| gzip.finish()).expect("it is in memory");
    for file in [gzip, zip(&[("u.csv", "a,b\nx,1\n")]), workbook(&[("a,b\nx,1", "A1:B1")])] {
        (4..file.len()).step_by(3).for_each(|end| stores_nothing(&file[..end], ""));
    }
}
