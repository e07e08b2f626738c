//! Tests of the modes.

use super::*;

fn style(mode: Mode) -> Style {
    Style {
        mode,
        refuses_formulas: false,
        with_header: true,
        null: None,
        blob_array: false,
        table: "t".to_owned(),
        width: None,
        rows_max: 40,
        with_colours: false,
    }
}

fn printed(style: &Style, columns: &[&str], rows: &[Vec<Value>]) -> String {
    let (mut out, mut format) = (Vec::new(), style.format());
    format.begin(&mut out, columns.iter().map(ToString::to_string).collect()).expect("memory");
    for row in rows {
        format.row(&mut out, row.clone()).expect("memory");
    }
    format.end(&mut out).expect("memory");
    String::from_utf8(out).expect("UTF-8")
}

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

fn number(digits: &str) -> Value {
    Value::Number(digits.to_owned())
}

fn awkward() -> Vec<Vec<Value>> {
    vec![
        vec![number("9007199254740993"), text("it's, \"so\"\n|x")],
        vec![Value::Null, text("")],
        vec![Value::Blob(vec![0, 255]), text("007")],
    ]
}

#[test]
fn markdown_renders_a_value_as_it_is() {
    for (value, cell) in [
        ("2*3*4", r"2\*3\*4"),
        ("__init__.py", r"\_\_init\_\_.py"),
        ("unit_price $3", "unit_price $3"),
        ("`a` ~~b~~ ![c](d) $e$", r"\`a\` \~\~b\~\~ !\[c](d) \$e\$"),
        (r"\* &lt;", r"\\\* &amp;lt;"),
    ] {
        let expected = format!("| {cell} |\n|---|\n| {cell} |\n");
        assert_eq!(printed(&style(Mode::Markdown), &[value], &[vec![text(value)]]), expected);
    }
}

#[test]
fn no_mode_lets_a_value_reverse_the_text_on_a_screen() {
    let rows = [vec![text("a\u{202e}b\u{2067}")]];
    for mode in [Mode::Table, Mode::Csv, Mode::Json, Mode::Line, Mode::Markdown, Mode::Insert] {
        let shown = printed(&Style { width: Some(80), ..style(mode) }, &["\u{202e}"], &rows);
        assert!(!shown.contains(['\u{202e}', '\u{2067}']), "{mode:?}: {shown}");
    }
    assert_eq!(printed(&style(Mode::List), &["a"], &rows), "a\u{202e}b\u{2067}\n");
}

#[test]
fn every_mode_tells_null_from_an_empty_text() {
    for (mode, expected) in [
        (Mode::Csv, "a,b\n9007199254740993,\"it's, \"\"so\"\"\n|x\"\n,\"\"\nx'00ff',007\n"),
        (
            Mode::Insert,
            "INSERT INTO \"t\" VALUES(9007199254740993,'it''s, \"so\"\n|x');\n\
             INSERT INTO \"t\" VALUES(NULL,'');\nINSERT INTO \"t\" VALUES(x'00ff','007');\n",
        ),
        (
            Mode::Line,
            "a = 9007199254740993\nb = it's, \"so\"\n|x\n\na = NULL\nb = \n\na = x'00ff'\nb = 007\n",
        ),
        (Mode::List, "9007199254740993|it's, \"so\"\n|x\n|\nx'00ff'|007\n"),
        (
            Mode::Markdown,
            "| a | b |\n|---|---|\n| 9007199254740993 | it's, \"so\"<br>\\|x |\n| NULL |  |\n\
             | x'00ff' | 007 |\n",
        ),
        (
            Mode::Json,
            "[\n  {\n    \"a\": 9007199254740993,\n    \"b\": \"it's, \\\"so\\\"\\n|x\"\n  },\n  {\n    \
             \"a\": null,\n    \"b\": \"\"\n  },\n  {\n    \"a\": \"x'00ff'\",\n    \"b\": \"007\"\n  }\n]\n",
        ),
    ] {
        assert_eq!(printed(&style(mode), &["a", "b"], &awkward()), expected, "{mode:?}");
    }
    assert_eq!(printed(&style(Mode::Json), &["a"], &[]), "[]\n");
}

#[test]
fn column_is_the_grid_that_scripts_know() {
    let rows = [vec![number("1"), text("fiona")], vec![number("20"), Value::Null]];
    assert_eq!(
        printed(&style(Mode::Column), &["id", "name"], &rows),
        "+----+-------+\n| id | name  |\n+----+-------+\n| 1  | fiona |\n+----+-------+\n\
         | 20 | <nil> |\n+----+-------+\n"
    );
}

#[test]
fn a_table_fits_the_terminal_and_says_what_is_missing() {
    let rows: Vec<_> = (0..50).map(|n| vec![number(&n.to_string()); 30]).collect();
    let names = vec!["column"; 30];
    let narrow = Style { width: Some(60), ..style(Mode::Table) };
    let shown = printed(&narrow, &names, &rows);
    assert!(shown.lines().all(|line| line.chars().count() <= 90), "{shown}");
    assert!(shown.lines().rev().skip(1).all(|line| line.chars().count() <= 60), "{shown}");
    assert!(shown.contains("40 of 50 rows, 6 of 30 columns"), "{shown}");
    let whole = printed(&style(Mode::Table), &names, &rows);
    assert!(whole.contains(" 49 ") && !whole.contains(" of "), "{whole}");
    let long = [vec![number("1"), text(&"word ".repeat(1000))]];
    let shown = printed(&narrow, &["id", "text"], &long);
    assert!(shown.lines().count() < 12 && shown.contains('…'), "{shown}");
}

#[test]
fn a_long_table_looks_like_a_short_one() {
    // The widest text is in the first row.
    let rows: Vec<_> =
        (0..2500).rev().map(|n| vec![number(&format!("{}", 4_u64.pow(n / 100)))]).collect();
    for (mode, rules) in [(Mode::Table, 3), (Mode::Column, 2502)] {
        let shown = printed(&style(mode), &["a\nb"], &rows);
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(lines.len(), 2502 + rules, "{mode:?}");
        let widths = lines.iter().map(|line| line.chars().count());
        assert_eq!(widths.clone().min(), widths.max(), "{mode:?}");
    }
}

#[test]
fn a_long_table_is_printed_while_it_arrives_and_widens_for_a_later_value() {
    let wide = "a late value that is much wider than all before it";
    for mode in [Mode::Table, Mode::Column] {
        let (mut out, mut format) = (Vec::new(), style(mode).format());
        format.begin(&mut out, vec!["a".to_owned()]).expect("memory");
        for n in 0..3500 {
            let value = if n == 1500 { text(wide) } else { text(&format!("<{n:04}>")) };
            format.row(&mut out, vec![value]).expect("memory");
        }
        assert!(String::from_utf8_lossy(&out).contains("<2999>"), "{mode:?}");
        format.end(&mut out).expect("memory");
        let shown = String::from_utf8(out).expect("UTF-8");
        assert_eq!(shown.matches('<').count(), 3499);
        let width = |part| shown.lines().find(|it| it.contains(part)).expect(part).chars().count();
        assert_eq!([width("<0000>"), width(wide), width("<3499>")], [10, 54, 54], "{mode:?}");
        assert!(!shown.contains(" rows"), "nothing is missing");
    }
}

#[test]
fn one_very_wide_value_ends_the_piece_that_it_would_widen() {
    let (mut out, mut format) = (Vec::new(), style(Mode::Table).format());
    format.begin(&mut out, vec!["a".to_owned()]).expect("memory");
    for _ in 0..900 {
        format.row(&mut out, vec![text("narrow")]).expect("memory");
    }
    format.row(&mut out, vec![text(&"x".repeat(60_000))]).expect("memory");
    assert_eq!(String::from_utf8_lossy(&out).matches(" narrow ").count(), 900);
    assert!(out.len() < 100_000, "{}", out.len());
}

#[test]
fn data_cannot_command_the_terminal() {
    let rows = [vec![text("\x1b[2Jgone\u{9b}")]];
    for mode in Mode::ALL {
        let shown = printed(&Style { width: Some(80), ..style(mode) }, &["\x1ba"], &rows);
        let word = if mode == Mode::Insert { "676f6e65" } else { "gone" };
        assert!(!shown.contains(['\x1b', '\u{9b}']) && shown.contains(word), "{shown}");
    }
}

#[test]
fn each_mode_quotes_or_escapes_exactly_its_own_characters() {
    for (mode, special) in [
        (Mode::Csv, ",\"\n\r"),
        (Mode::Tsv, "\t\"\n\r"),
        (Mode::Spreadsheet, ",;\t\"\n\r"),
        (Mode::Markdown, "&<>\n\r_\\|*`~"),
    ] {
        let style = Style { with_header: false, ..style(mode) };
        let plain = printed(&style, &["a"], &[vec![text("?")]]);
        for c in ('\0'..='\u{17f}').chain(['😀']) {
            for value in [format!("a{c}"), format!("{}{c} {}", "é".repeat(40), "b".repeat(40))] {
                let is_plain =
                    printed(&style, &["a"], &[vec![text(&value)]]) == plain.replace('?', &value);
                assert_eq!(is_plain, !special.contains(c), "{mode:?}: {value:?}");
            }
        }
    }
}
