//! `.import`: files as people and spreadsheets write them.

use crate::support::shell::Place;

/// Columns and rows of the table `t`, as SQL literals.
pub(super) fn content(place: &Place, table: &str) -> String {
    let sql = format!(
        "SELECT group_concat(name || ' ' || type, ',') AS c FROM pragma_table_info('{table}')"
    );
    let columns = place.print(&["-csv", ".headers off", &sql], "");
    let rows =
        place.print(&[&format!(".mode insert {table}"), &format!("SELECT * FROM \"{table}\"")], "");
    let begin = format!("INSERT INTO \"{table}\" VALUES");
    columns.trim().trim_matches('"').to_owned() + &rows.replace(&begin, "").replace(";\n", "")
}

#[test]
fn awkward_files_give_the_right_rows() {
    let place = Place::new();
    let plain = "id INTEGER,name TEXT(1,'a;b')(2,NULL)";
    let cases: [(&str, &[u8], &str); 23] = [
        ("comma.csv", b"id,name\n1,a;b\n2,\n", plain),
        ("crlf.csv", b"id,name\r\n1,a;b\r\n2,\r\n", plain),
        ("bom.csv", b"\xef\xbb\xbfid,name\n1,a;b\n2,", plain),
        ("semicolon.csv", b"id;name\n1;\"a;b\"\n2;\n", plain),
        ("tab.tsv", b"id\tname\n1\ta;b\n2\t\n", plain),
        ("capital.JSONL", b"{\"id\":1,\"name\":\"a;b\"}\n{\"id\":2}\n", plain),
        ("title.csv", b"Pets 2026\nid,name\n1,a;b\n2,\n", plain),
        ("infinite.csv", b"f\n1.5\n-inf\n", "f REAL(1.5)(-9e999)"),
        ("mac.csv", b"id,name\r1,a;b\r2,\r", plain),
        ("excel.csv", b"sep=;\r\nid;name\r\n1;\"a;b\"\r\n2;\r\n", plain),
        ("quoted.csv", b"\"id\",\"n\"\n\"1\",\"\"\n\"2\",\"5\"\n", "id INTEGER,n INTEGER(1,NULL)(2,5)"),
        ("blank.csv", b"id,name\n\n1,a;b\n2,\n\n", plain),
        ("lines.jsonl", b"{\"id\":1,\"name\":\"a;b\"}\n{\"name\":null,\"id\":2}\n", plain),
        ("array.json", b"[{\"id\":1,\"name\":\"a;b\"},\n {\"id\":2}]", plain),
        ("quotes.csv", b"a,b\n\"x\"\"y\nz\",\"\"\n", "a TEXT,b TEXT('x\"y\nz','')"),
        ("missing.csv", b"n,t\n1,NA\nNA,x\n", "n INTEGER,t TEXT(1,'NA')(NULL,'x')"),
        ("trailing.csv", b"a,b\n1,2,\n3,4,\n", "a INTEGER,b INTEGER(1,2)(3,4)"),
        (
            "types.csv",
            b"zip,big,price,version,blob\n007,9007199254740993,12.50,1.1,x'00ff'\n1,-1,3.00,1.10,\n",
            "zip TEXT,big INTEGER,price REAL,version TEXT,blob TEXT('007',9007199254740993,12.5,'1.1',x'00ff')('1',-1,3.0,'1.10',NULL)",
        ),
        (
            "pandas.csv",
            b"f\n0.30000000000000004\n-0.1234567890123456\n1e-05\n",
            "f REAL(0.30000000000000004)(-0.1234567890123456)(0.00001)",
        ),
        (
            "wide.csv",
            b"a\n9007199254740993\n1.5\n",
            "a TEXT('9007199254740993')('1.5')",
        ),
        (
            "unsigned.jsonl",
            b"{\"id\":18446744073709551614}\n{\"id\":18446744073709551615}\n{\"id\":0.30000000000000004}\n",
            "id TEXT('18446744073709551614')('18446744073709551615')('0.30000000000000004')",
        ),
        ("names.csv", b"a,A,,\"x y\"\n1,2,3,4\n", "a INTEGER,A_2 INTEGER,column3 INTEGER,x y INTEGER(1,2,3,4)"),
        ("typed.jsonl", b"{\"a\":\"5\",\"b\":true,\"c\":[1]}\n", "a TEXT,b INTEGER,c TEXT('5',1,'[1]')"),
    ];
    for (file, bytes, expected) in cases {
        place.write(file, bytes);
        let table = file.split('.').next().expect("a name");
        place.print(&[&format!(".import {file}")], "");
        assert_eq!(content(&place, table), expected, "{file}");
    }
}

/// Excel writes Windows-1252 or UTF-16, and may name the separator in the first line.
#[test]
fn a_file_of_a_spreadsheet_keeps_its_letters() {
    let place = Place::new();
    let text = "sep=;\r\nname;price, €\r\nMüller;1,5\r\n";
    let marked = format!("\u{feff}{text}");
    let utf16 =
        |bytes: fn(u16) -> [u8; 2]| marked.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let windows: Vec<u8> = text
        .chars()
        .map(|c| match c {
            '€' => 0x80,
            c => u8::try_from(u32::from(c)).expect("Latin-1"),
        })
        .collect();
    for (name, bytes, note) in [
        ("bom", marked.clone().into_bytes(), ""),
        ("little", utf16(u16::to_le_bytes), "little.csv: it is read as UTF-16LE\n"),
        ("big", utf16(u16::to_be_bytes), "big.csv: it is read as UTF-16BE\n"),
        ("windows", windows, "windows.csv: it is read as windows-1252\n"),
    ] {
        let file = format!("{name}.csv");
        place.write(&file, bytes);
        let option = if name == "windows" { "--encoding windows-1252" } else { "" };
        let outcome = place.shell(&[&format!(".import {option} {file}")], "");
        assert_eq!(content(&place, name), "name TEXT,price, € REAL('Müller',1.5)");
        assert!(outcome.status == 0 && outcome.errors.starts_with(note), "{}", outcome.errors);
        assert_eq!(outcome.errors.lines().count(), if note.is_empty() { 1 } else { 2 });
    }
    place.write("russian.csv", b"a\n\xcc\xe8\xf0\n");
    place.print(&[".import --encoding windows-1251 russian.csv"], "");
    assert_eq!(content(&place, "russian"), "a TEXT('Мир')");
}

#[test]
fn a_byte_that_is_no_text_stores_nothing() {
    let place = Place::new();
    place.write("broken.csv", b"id,name\n1,M\xc3\xbcller\n2,Caf\xe9\n");
    let errors = place.shell(&[".import broken.csv"], "").errors;
    for part in ["line 3 is not UTF-8", "\"2,Café\"", "mix two", "--encoding windows-1252"] {
        assert!(errors.contains(part), "{errors}");
    }
    assert_eq!(place.list(".tables"), "");
}

#[test]
fn a_title_above_the_names_is_left_out() {
    let place = Place::new();
    place.write("t.csv", "Pets 2026\nid;name\n1;a\n");
    place.print(&[".import --skip 1 t.csv"], "");
    assert_eq!(content(&place, "t"), "id INTEGER,name TEXT(1,'a')");
}

#[test]
fn a_file_that_does_not_fit_stores_nothing_until_an_option_decides() {
    let place = Place::new();
    for (columns, text, option, expected) in [
        ("a", "Smith, John\nDoe, Jane\n", "--separator none", "a('Smith, John')('Doe, Jane')"),
        ("a", "x,y\nz,w\n", "--keep-going yes", "a('x')('z')"),
        ("a, b", "x;y;z\np;q;r\n", "--keep-going yes", "a ,b ('x','y')('p','q')"),
        ("a, b", "a,b\nx\ny,z,w\n", "--keep-going yes", "a ,b ('x',NULL)('y','z')"),
        ("a, b", "a,b\nx,y\nz", "--footer 1", "a ,b ('x','y')"),
        ("a, b", "Name,City\nAnn,Rome\n", "--skip 1", "a ,b ('Ann','Rome')"),
    ] {
        place.write("t.txt", text);
        place.print(&[&format!("DROP TABLE IF EXISTS t; CREATE TABLE t({columns})")], "");
        for command in [".import --dry-run t.txt t", ".import t.txt t"] {
            let outcome = place.shell(&[command], "");
            assert!(outcome.status == 1 && outcome.errors.contains(option), "{}", outcome.errors);
        }
        let has_header = text.starts_with("a,b") || text.starts_with("Name");
        let header = if has_header { "" } else { "--header 0" };
        place.print(&[&format!(".import {header} {option} t.txt t")], "");
        assert_eq!(content(&place, "t"), expected, "{text}");
    }
}

#[test]
fn an_existing_table_gets_the_rows_without_the_header() {
    let place = Place::new();
    place.print(&["CREATE TABLE t(id INTEGER PRIMARY KEY, name TEXT NOT NULL, n)"], "");
    place.write("t.csv", "id,name,n\n1,,007\n");
    for command in [".import --skip 1 t.csv t", ".import t.csv t"] {
        assert_eq!(
            place.print(&["DELETE FROM t", command, ".mode insert t", "SELECT * FROM t"], ""),
            "INSERT INTO \"t\" VALUES(1,'','007');\n"
        );
    }
    place.write("u.csv", "2,b,\n1,again,\n3,c,\n");
    for (option, state, rows) in
        [("", "Nothing was imported", 1), ("--keep-going yes", "2 rows", 3)]
    {
        let outcome = place.shell(&[&format!(".import {option} u.csv t")], "");
        assert_eq!(outcome.status, 1);
        for part in ["u.csv:2: UNIQUE constraint failed: t.id", state] {
            assert!(outcome.errors.contains(part), "{}", outcome.errors);
        }
        assert_eq!(place.node.number("SELECT count(*) FROM t"), rows);
    }
}

#[test]
fn a_pipe_gives_all_its_rows() {
    let place = Place::new();
    place.print(&[".import /dev/stdin t"], "a,b\n1,x\n2,y\n");
    assert_eq!(content(&place, "t"), "a INTEGER,b TEXT(1,'x')(2,'y')");
}

#[test]
fn an_unreadable_file_is_refused_with_its_line() {
    let place = Place::new();
    for (file, bytes, expected) in [
        ("quote.csv", &b"a\n\"b\n"[..], "quote.csv:2: a quote has no end"),
        ("title.csv", b"Pets,of 2026\n1,a,b\n2,c,d\n", "--skip 1"),
        ("zip.csv", b"PK\x03\x04", "compressed"),
        ("empty.csv", b"", "the file is empty"),
        ("bad.jsonl", b"{\"a\":1}\n{\"a\":}\n", "bad.jsonl:2: "),
    ] {
        place.write(file, bytes);
        let outcome = place.shell(&[&format!(".import {file} t")], "");
        assert!(
            outcome.status == 1 && outcome.errors.contains(expected),
            "{file}: {}",
            outcome.errors
        );
    }
    assert_eq!(place.print(&[".tables"], ""), "", "a bad file makes no table");
}

#[test]
fn an_export_can_be_imported_again() {
    let place = Place::new();
    place.print(
        &["CREATE TABLE a(i INTEGER, r REAL, t TEXT, b BLOB);
           INSERT INTO a VALUES(9007199254740993, 0.1, '007', x'00'), (NULL, 2.0, '', NULL), (-1, 1e-7, '1.10,\"', x'')"],
        "",
    );
    place.print(&[".once b.csv", "SELECT * FROM a", ".import b.csv"], "");
    place.print(&[".once c.json", "SELECT * FROM a", ".import c.json"], "");
    let rows = |table: &str| content(&place, table).split_once('(').expect("rows").1.to_owned();
    assert_eq!(rows("b"), rows("a"));
    assert_eq!(rows("c"), rows("a"));
}

#[test]
fn many_rows_arrive_in_batches() {
    let place = Place::new();
    let lines: String = (0..25_200).map(|n| format!("{n},name {n}\n")).collect();
    place.write("many.csv", format!("id,name\n{lines}"));
    let outcome = place.shell(&[".import many.csv"], "");
    assert!(
        outcome.status == 0 && outcome.errors.contains("25200 rows into many"),
        "{}",
        outcome.errors
    );
    let sql = "SELECT count(*) AS n, sum(id) AS s FROM many";
    assert_eq!(place.print(&["-csv", sql], ""), "n,s\n25200,317507400\n");
}

#[test]
fn a_batch_that_fails_a_deferred_foreign_key_is_known_not_to_be_stored() {
    let place = Place::with_flags(&["-fk"]);
    let child = "CREATE TABLE child(x REFERENCES parent DEFERRABLE INITIALLY DEFERRED)";
    place.print(&["CREATE TABLE parent(id INTEGER PRIMARY KEY)", child], "");
    place.write("orphans.csv", "1\n2\n");
    let errors = place.shell(&[".import orphans.csv child"], "").errors;
    assert!(errors.ends_with("FOREIGN KEY constraint failed. Nothing was imported\n"), "{errors}");
}
