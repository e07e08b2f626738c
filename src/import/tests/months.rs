//! Files for a table that exists, in a real database: one column with each kind of doubt, and
//! random tables that arrive as two monthly files.

use crate::rng::Rng;
use crate::{Database, Input, Message, Options, Plan, Spelling, Sql, TableColumn, TableReader};
use crate::{Target, WriteResult, load};
use ferrolite_base::command::{Value, ValueRef};
use ferrolite_sqlite::{Access, Connection, SqliteError, Step};
use std::path::Path;

const SEEDS: u64 = 600;

pub struct Sqlite(Connection);

impl Sqlite {
    pub fn new(script: &str) -> Sqlite {
        let connection = Connection::open(Path::new(":memory:"), Access::ReadWrite, None).unwrap();
        connection.execute(script).unwrap();
        Sqlite(connection)
    }

    pub fn run(&self, sql: &str, values: &[Value]) -> Result<Vec<Vec<String>>, SqliteError> {
        let mut statement = self.0.prepare(sql)?.0.unwrap();
        for (at, value) in values.iter().enumerate() {
            statement.bind(at + 1, value.as_ref())?;
        }
        let mut rows = Vec::new();
        while statement.step()? == Step::Row {
            let row = (0..statement.column_count()).map(|at| match statement.column(at) {
                ValueRef::Text(text) => String::from_utf8_lossy(text).into_owned(),
                other => panic!("{other:?} is no text"),
            });
            rows.push(row.collect());
        }
        Ok(rows)
    }

    /// Imports into `t`, or gives the questions.
    fn import(&mut self, file: &str, given: &[(&str, String)]) -> Vec<Message> {
        let mut options = Options::default();
        given.iter().for_each(|(name, value)| assert!(options.set(name, value).unwrap()));
        let columns = self.run(TableColumn::QUERY, &[Value::Text("t".into())]).unwrap();
        let columns = TableColumn::sampled("t", columns, |sql| self.run(sql, &[]).ok());
        let mut reader = TableReader::open(Input::memory(file.into()), "", &options).unwrap();
        let mut plan = Plan::make(&mut reader, options, "t", &columns, &mut |_, _| Ok(())).unwrap();
        let before = self.0.total_changes();
        let error = load(&mut reader, &plan, self, &mut |_, _| Ok(())).error;
        plan.notes.retain(|note| note.is_question);
        assert_eq!(error.is_none(), plan.notes.is_empty(), "{file:?}: {error:?}");
        assert!(error.is_none() || self.0.total_changes() == before, "a question stores nothing");
        plan.notes
    }

    /// The values of a column as literals. Whole numbers look the same as INTEGER and as REAL.
    pub fn column(&self, name: &str) -> Vec<String> {
        let rows = self.run(&format!("SELECT quote({name}) FROM t"), &[]).unwrap().concat();
        rows.iter().map(|value| value.trim_end_matches(".0").to_owned()).collect()
    }
}

impl Target for Sqlite {
    type Request = Vec<(String, Vec<Value>)>;

    fn encode(statements: Vec<Sql>) -> Self::Request {
        statements
            .into_iter()
            .map(|sql| (sql.text, sql.values.into_iter().map(|it| it.to_owned()).collect()))
            .collect()
    }

    fn write(&mut self, request: Self::Request, _: bool) -> WriteResult {
        let run = |(sql, values): (String, Vec<Value>)| match self.run(&sql, &values) {
            Ok(_) => Ok(self.0.changes().unsigned_abs()),
            Err(error) => Err(Message::new(error.to_string())),
        };
        Ok(request.into_iter().map(run).collect())
    }
}

impl Database for Sqlite {
    fn query(&mut self, sql: &str) -> Result<Vec<Vec<String>>, Message> {
        self.run(sql, &[]).map_err(|error| Message::new(error.to_string()))
    }
}

/// Each case has the type of the column `v`, a value that it holds, the values of a file, the
/// option that answers the question if there is to be one, and the values that are then stored.
fn check(cases: &[(&str, &str, &str, &str, &str)]) {
    let mut wrong = String::new();
    for &(kind, held, values, answer, expected) in cases {
        let mut script = format!("CREATE TABLE t(item TEXT, v {kind});");
        if !held.is_empty() {
            script += &format!("INSERT INTO t VALUES('old', {held})");
        }
        let mut database = Sqlite::new(&script);
        let quoted = |it: &str| if it.contains(',') { format!("\"{it}\"") } else { it.to_owned() };
        let rows = String::from_iter(values.split('|').map(|it| format!("Tea,{}\n", quoted(it))));
        let file = format!("item,v\n{rows}");
        let mut questions = database.import(&file, &[]);
        let asked = String::from_iter(questions.iter().map(|it| it.spelled(Spelling::Parameter)));
        if let Some((option, value)) = answer.split_once('=') {
            questions = database.import(&file, &[(option, value.to_owned())]);
        }
        let found = database.column("v")[usize::from(!held.is_empty())..].join(" ");
        if found != expected || !questions.is_empty() || !asked.contains(answer) {
            wrong += &format!("{kind} {held} {values}: {found}\n  {asked}\n  {questions:?}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn a_column_of_numbers_gets_numbers_that_lose_nothing() {
    check(&[
        ("REAL", "", "$3.50|-$1,200.00|4", "", "3.5 -1200 4"),
        ("DECIMAL(9,2)", "", "3,50 €|2,5 €", "", "3.5 2.5"),
        ("REAL", "", "12%|3%", "type=v:INTEGER", "12 3"),
        ("INTEGER", "", "5k|7", "type=v:INTEGER", "5 7"),
        ("REAL", "'$1.00'", "$3.50", "type=v:TEXT", "'$3.50'"),
        ("BOOLEAN", "", "TRUE|f|1|No|", "", "1 0 1 0 NULL"),
        ("INTEGER", "", "true|false", "", "1 0"),
        ("INTEGER", "", "5|n", "null=v:n", "5 NULL"),
        ("BOOLEAN", "", "yes|maybe|no", "null=v:maybe", "1 NULL 0"),
        ("INTEGER", "", "1|NA|1,200", "", "1 NULL 1200"),
        ("INTEGER", "", "2024-01-31", "type=v:TEXT", "'2024-01-31'"),
        ("INTEGER", "10115", "01067|20095", "type=v:INTEGER", "1067 20095"),
        ("INTEGER", "", "+4930123456", "type=v:INTEGER", "4930123456"),
        ("INTEGER", "", "7|12E3", "type=v:REAL", "7 12000"),
        ("INTEGER", "7", "2,2|4,10", "type=v:TEXT", "'2,2' '4,10'"),
        ("INTEGER", "7", "101,102,103", "type=v:TEXT", "'101,102,103'"),
        ("INTEGER", "7", "1.200", "decimal=v:comma", "1200"),
        ("REAL", "", "0.50000000000000000001", "type=v:REAL", "0.5"),
        ("REAL", "", "9007199254740993", "type=v:REAL", "9007199254740992"),
        ("STRING", "", "a|007", "type=v:TEXT", "'a' 7"),
        ("UUID", "", "a-1|1,5", "", "'a-1' '1,5'"),
        ("INTEGER NOT NULL DEFAULT 0", "", "1|", "type=v:TEXT", "1 ''"),
        ("INTEGER PRIMARY KEY NOT NULL", "", "5|", "", "5 6"),
        ("TEXT NOT NULL", "", "a|", "", "'a' ''"),
        ("TEXT", "'NA'", "3.5", "type=v:TEXT", "'3.5'"),
        ("", "", "1|007", "", "'1' '007'"),
        ("", "1", "2|3.5", "", "2 3.5"),
        ("", "1", "007", "type=v:TEXT", "'007'"),
        ("", "NULL", "2|3.5", "", "2 3.5"),
    ]);
}

#[test]
fn dates_get_the_form_that_the_column_has() {
    let (iso, both) = ("'2024-01-05'", "'2024-01-31' '2024-02-15'");
    check(&[
        ("DATE", "", "1/31/2024|2/15/2024", "", both),
        ("DATE", "", "1/31/24|2/15/24", "dates=v:mdy", both),
        ("DATE", iso, "1/31/24|2/15/24", "", both),
        ("DATE", iso, "5/17/45", "dates=v:mdy1900", "'1945-05-17'"),
        ("DATE", "", "03/04/2024", "dates=v:mdy", "'2024-03-04'"),
        ("DATE", "", "2024-01-31|open", "null=v:open", "'2024-01-31' NULL"),
        ("DATE", iso, "45322", "dates=v:keep", "45322"),
        ("DATE", "'05.01.2024'", "31.01.2024", "dates=v:dmy", "'2024-01-31'"),
        ("DATE", "", "45322", "dates=v:keep", "45322"),
        ("DATE", "", "20240131|20240215", "dates=v:ymd", both),
        ("INTEGER", "", "20240131", "", "20240131"),
        ("TIMESTAMP", "", "1706659200", "", "1706659200"),
        ("TIMESTAMP", "1706659200", "2024-01-31", "dates=v:keep", "'2024-01-31'"),
        ("TEXT", "", "01/31/2024", "dates=v:keep", "'01/31/2024'"),
        ("TEXT", "", "2024-01-31|2024-02-15", "", both),
        ("TEXT", iso, "31.01.2024|15.02.2024", "", both),
        ("TEXT", "'01/05/2024'", "01/31/2024", "", "'01/31/2024'"),
        ("TEXT", "'25/01/2024'", "01/31/2024", "dates=v:keep", "'01/31/2024'"),
        ("TEXT", "'01/05/2024'", "2024-01-31", "dates=v:keep", "'2024-01-31'"),
        ("TEXT", "'soon'", "01/31/2024", "", "'01/31/2024'"),
        ("TEXT", "'2024-01-05T10:00'", "2024-01-31 09:30", "", "'2024-01-31T09:30'"),
    ]);
}

#[test]
fn the_strings_of_json_get_the_form_of_an_existing_column() {
    let iso = "'2024-01-05'";
    // Without an expected value, it is a question.
    for (kind, held, value, expected) in [
        ("DATE", "NULL", r#""31.01.2024""#, "'2024-01-31'"),
        ("DATE", iso, r#""1/31/2024""#, "'2024-01-31'"),
        ("TEXT", iso, r#""31.01.2024""#, "'2024-01-31'"),
        ("DATETIME", "'2024-01-05 10:00'", r#""2024-01-31T09:30""#, "'2024-01-31 09:30'"),
        ("DATE", iso, r#""03/04/2024""#, ""),
        ("DATE", iso, "1706659200", ""),
        ("TIMESTAMP", "1706659200", r#""2024-01-31""#, ""),
        ("REAL", "1.5", r#""1,200.50""#, "1200.5"),
        ("REAL", "1.5", r#""3,50""#, "3.5"),
        ("REAL", "1.5", r#""""#, "NULL"),
        ("", "1", r#""2""#, "2"),
        ("BOOLEAN", "1", r#""false""#, "0"),
        ("INTEGER", "1", r#""007""#, ""),
        ("INTEGER", "1", r#""many""#, ""),
    ] {
        let script = format!("CREATE TABLE t(v {kind}); INSERT INTO t VALUES({held})");
        let mut database = Sqlite::new(&script);
        let questions = database.import(&format!(r#"[{{"v":{value}}}]"#), &[]);
        assert_eq!(database.column("v")[1..].concat(), expected, "{kind} {value}: {questions:?}");
    }
    let mut database = Sqlite::new("");
    assert!(database.import(r#"[{"d":"31.01.2024","n":"2"}]"#, &[]).is_empty());
    assert_eq!([database.column("d"), database.column("n")].concat(), ["'31.01.2024'", "'2'"]);
}

#[test]
fn the_last_rows_of_a_large_table_show_its_form_too() {
    let mut database = Sqlite::new(
        "CREATE TABLE t(item TEXT, v TEXT);
         WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 2000)
         INSERT INTO t SELECT CAST(x'e9' AS TEXT), iif(i > 1990, '2024-01-05', NULL) FROM n",
    );
    assert!(database.import("item,v\nTea,31.01.2024\n", &[]).is_empty());
    assert_eq!(database.column("v").pop().unwrap(), "'2024-01-31'");
}

#[test]
fn a_column_that_is_empty_at_both_ends_is_sampled_further() {
    for (table, gap) in [("", "NULL"), ("", "'NA'"), ("", "''"), ("WITHOUT ROWID", "NULL")] {
        let mut database = Sqlite::new(&format!(
            "CREATE TABLE t(item TEXT PRIMARY KEY, v TEXT) {table};
             WITH RECURSIVE n(i) AS (SELECT 1000 UNION ALL SELECT i + 1 FROM n WHERE i < 3000)
             INSERT INTO t SELECT 'A' || i, iif(i BETWEEN 1100 AND 1110, '2024-01-05', {gap}) FROM n"
        ));
        assert!(database.import("item,v\nTea,31.01.2024\n", &[]).is_empty());
        assert_eq!(database.column("v").pop().unwrap(), "'2024-01-31'", "{table} {gap}");
    }
}

#[derive(Clone, Copy)]
enum Content {
    Counts,
    /// With so many decimals, and perhaps without the zeros at the end.
    Amounts(usize, bool),
    /// With the spelling, in which letters stand for the parts.
    Dates(&'static str),
    Codes,
    Lists,
}

impl Content {
    fn random(dice: &mut Rng, separator: &str) -> Content {
        let dates = ["Y-M-D", "D.M.Y", "D/M/Y", "M/D/Y", "Y/M/D", "M/D/y", "D.M.y", "D-M-Y"];
        match dice.index(8) {
            0 | 1 => Content::Counts,
            2 | 3 => Content::Amounts(1 + dice.index(3), dice.one_in(2)),
            4 | 5 => Content::Dates(dice.pick(&dates)),
            // Between semicolons, `1,2` is the clean form of a fraction.
            6 if separator != ";" => Content::Lists,
            _ => Content::Codes,
        }
    }

    /// A value as it is written, and as it must be stored.
    fn value(self, (mark, grouping): (&str, &str), dice: &mut Rng) -> (String, String) {
        let (sign, bound) = (dice.pick(&["", "", "", "-"]), dice.pick(&[100, 9000, 9_000_000]));
        let whole = (1 + dice.index(bound)).to_string();
        let groups = whole.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy);
        let grouped = groups.collect::<Vec<_>>().join(grouping);
        let text = |text: String| (text.clone(), format!("'{text}'"));
        match self {
            Content::Counts => (format!("{sign}{grouped}"), format!("{sign}{whole}")),
            Content::Amounts(decimals, is_short) => {
                let digits = format!("{:03}", dice.pick(&[0, 50, 125, 250, 500, 990]));
                let digits = &digits[..decimals];
                let short = digits.trim_end_matches('0');
                let join = |whole: &str, mark: &str, part: &str| {
                    format!("{sign}{whole}{}{part}", if part.is_empty() { "" } else { mark })
                };
                let written = join(&grouped, mark, if is_short { short } else { digits });
                (written, join(&whole, ".", short))
            }
            Content::Dates(spelling) => {
                let (month, day) = (1 + dice.index(12), 1 + dice.index(28));
                let (month, day) = (format!("{month:02}"), format!("{day:02}"));
                let written = spelling.replace('M', &month).replace('D', &day);
                (written.replace('Y', "2024").replace('y', "24"), format!("'2024-{month}-{day}'"))
            }
            Content::Codes => text(format!("0{whole}")),
            Content::Lists => {
                let items = (0..2 + dice.index(5) / 4).map(|_| (1 + dice.index(30)).to_string());
                text(Vec::from_iter(items).join(","))
            }
        }
    }

    /// The value of the option that says the truth about such a column.
    fn truth(self, mark: &str) -> &'static str {
        match self {
            Content::Counts | Content::Amounts(..) if mark == "." => "point",
            Content::Counts | Content::Amounts(..) => "comma",
            Content::Dates(spelling) if spelling.starts_with('M') => "mdy",
            Content::Dates(spelling) if spelling.starts_with('D') => "dmy",
            Content::Dates(_) => "ymd",
            Content::Codes | Content::Lists => "TEXT",
        }
    }
}

/// Imports two random files into one table. Gives the number of those that ask.
fn two_months(dice: &mut Rng) -> Result<u64, String> {
    let locale = dice.pick(&[(".", ""), (".", ","), (".", "'"), (",", ""), (",", "."), (",", " ")]);
    // Between commas, 1.234 is the clean form of a fraction.
    let separator =
        if locale.1 == "." { dice.pick(&[";", "\t"]) } else { dice.pick(&[",", ";", "\t"]) };
    let contents = Vec::from_iter((0..=dice.index(4)).map(|_| Content::random(dice, separator)));
    let names = &["a", "b", "c", "d"][..contents.len()];
    let truths =
        names.iter().zip(&contents).map(|(name, it)| format!("{name}:{}", it.truth(locale.0)));
    let truths = Vec::from_iter(truths);
    let mut database = Sqlite::new("");
    let mut expected = vec![Vec::new(); contents.len()];
    let (mut story, mut asking) = (String::new(), 0);
    for _ in 0..2 {
        let mut file = format!("item{separator}{}\n", names.join(separator));
        let rows = dice.pick(&[3, 10, 40]);
        for _ in 0..=dice.index(rows) {
            file += dice.pick(&["Tea", "Cake"]);
            for (content, column) in contents.iter().zip(&mut expected) {
                let (written, stored) = match dice.one_in(8) {
                    true => (String::new(), "NULL".to_owned()),
                    false => content.value(locale, dice),
                };
                let quote = if written.contains(separator) { "\"" } else { "" };
                file += &format!("{separator}{quote}{written}{quote}");
                column.push(stored);
            }
            file.push('\n');
        }
        story += &file;
        let mut answers = Vec::new();
        loop {
            let questions = database.import(&file, &answers);
            if questions.is_empty() {
                break;
            }
            let known = answers.clone();
            for question in questions {
                let right = question.hints.iter().find(|hint| truths.contains(&hint.value));
                let right = right.map(|hint| (hint.option, hint.value.clone()));
                let right = right.filter(|it| question.line.is_some() && !known.contains(it));
                answers.push(right.ok_or_else(|| format!("{story}{known:?} {question:?}"))?);
            }
        }
        asking += u64::from(!answers.is_empty());
    }
    let found = Vec::from_iter(names.iter().map(|name| database.column(name)));
    match found.iter().zip(&expected).find(|(found, expected)| found != expected) {
        Some((found, expected)) => Err(format!("{story}found {found:?}\nright {expected:?}")),
        None => Ok(asking),
    }
}

#[test]
fn two_monthly_files_give_their_table_or_questions_whose_answers_do() {
    let (mut asking, mut wrong) = (0, String::new());
    for seed in 0..SEEDS {
        match two_months(&mut Rng::new(seed)) {
            Ok(files) => asking += files,
            Err(story) => wrong += &format!("seed {seed}:\n{story}\n\n"),
        }
    }
    assert!(wrong.is_empty(), "{wrong:.6000}");
    println!("{asking} of {} files ask", 2 * SEEDS);
    // Most of the files are tiny, and have a spelling that is hard to read.
    assert!(asking < 2 * SEEDS / 5, "{asking} files ask");
}
