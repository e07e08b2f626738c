//! Tells a header from a first row, by comparing each of its cells with the column below.
//!
//! The first line is the header if it has a word above numbers or dates, years or dates above other
//! numbers, or numbered columns. It is a row if it has a value like those below. Words above words
//! are a header if they are usual names of columns, or are written in another case than the values.

use crate::date::is_date;
use crate::literal::is_missing;
use crate::names::is_usual_name;
use crate::number::{is_number, small_integer};
use crate::record::{Cell, Kind, Record};
use crate::repeats::Names;
use crate::sample::{Sample, is_comment, is_name, is_typed};

/// A year is a value if most numbers below it are this close.
const YEAR_DISTANCE_MAX: u64 = 150;
/// So many hexadecimal digits are a hash or a UUID.
const HASH_BYTES_MIN: usize = 16;
/// So many rows of numbers or dates show that a table begins amid lines of words.
const ROWS_MIN: usize = 3;

/// What a value looks like. Unlike a type, it includes values that are stored as text.
#[derive(Clone, Copy, PartialEq)]
enum Class {
    Number,
    Date,
    Boolean,
    /// Mostly digits: a time, an amount, a telephone number, an identifier. The bits are its signs,
    /// which tell the season `2019-20` from `12%`.
    Code(u128),
    /// An email address, a URL or JSON.
    Structured,
    Text,
}

impl Class {
    fn of(text: &str) -> Class {
        let digits = text.bytes().filter(u8::is_ascii_digit).count();
        let is_hash = text.len() >= HASH_BYTES_MIN
            && text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        let is_email =
            text.split_once('@').is_some_and(|(_, host)| host.contains('.')) && !text.contains(' ');
        let booleans = ["true", "false", "t", "f", "yes", "no"];
        if digits == text.len() || is_number(text) {
            Class::Number
        } else if is_date(text) {
            Class::Date
        } else if booleans.iter().any(|word| word.eq_ignore_ascii_case(text)) {
            Class::Boolean
        } else if is_email || ["http://", "https://", "{\""].iter().any(|it| text.starts_with(it)) {
            Class::Structured
        } else if is_hash || digits > text.chars().filter(|c| c.is_alphabetic()).count() {
            let signs = text.chars().filter(|c| !c.is_alphanumeric() && !"., ".contains(*c));
            Class::Code(signs.fold(0, |bits, sign| bits | 1 << u32::from(sign).min(127)))
        } else {
            Class::Text
        }
    }
}

/// What one cell of the first record says about that record.
#[derive(Clone, Copy, PartialEq)]
enum Vote {
    /// A word above values.
    Name,
    /// A value above values of another class, such as a date above numbers.
    Label,
    /// A year above numbers that are no years.
    Year,
    /// It is like the values below.
    Value,
    /// A word that the column has again, or a value above words.
    Suspect,
    Neutral,
}

fn is_present(text: &str) -> bool {
    !text.is_empty() && !is_missing(text)
}

fn has_digit(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_digit())
}

/// The parts between the digits: `SKU-7` and `SKU-12` have the same.
fn pattern(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| c.is_ascii_digit()).filter(|part| !part.is_empty())
}

fn vote(text: &str, column: usize, rows: &[&Record]) -> Vote {
    let below = rows.iter().map(|row| row.get(column).text.trim());
    let below: Vec<&str> = below.filter(|text| is_present(text)).collect();
    let count = |test: &dyn Fn(&str) -> bool| below.iter().filter(|text| test(text)).count();
    let is_usual = |test: &dyn Fn(&str) -> bool| 2 * count(test) > below.len();
    let class = Class::of(text);
    if let Some(year) = small_integer(text).filter(|_| is_name(text)) {
        let is_near = |text: &str| {
            small_integer(text).is_some_and(|other| other.abs_diff(year) <= YEAR_DISTANCE_MAX)
        };
        return if is_usual(&is_near) { Vote::Value } else { Vote::Year };
    }
    if below.is_empty() {
        let is_word = matches!(class, Class::Text | Class::Boolean) || !has_digit(text);
        return if is_word || !rows.is_empty() { Vote::Neutral } else { Vote::Value };
    }
    if has_digit(text) && is_usual(&|other| has_digit(other) && pattern(other).eq(pattern(text))) {
        return Vote::Value;
    }
    let is_over_values = is_usual(&|other| Class::of(other) != Class::Text);
    match class {
        Class::Text if below.contains(&text) => Vote::Suspect,
        Class::Text if !is_over_values => Vote::Neutral,
        // Among identifiers, some have more letters than others.
        Class::Text if has_digit(text) && count(&|it| Class::of(it) == Class::Text) > 0 => {
            Vote::Neutral
        }
        Class::Text => Vote::Name,
        _ if 2 * count(&|other| Class::of(other) == class) >= below.len() => Vote::Value,
        Class::Boolean if is_over_values => Vote::Name,
        Class::Boolean => Vote::Neutral,
        _ if is_over_values => Vote::Label,
        _ => Vote::Suspect,
    }
}

/// Whether the numbers of a record count from 0 or 1, or are years in equal steps.
fn is_series(record: &Record) -> bool {
    let numbers = record.filled().filter(|(_, text)| is_typed(text));
    let numbers: Option<Vec<i64>> = numbers.map(|(_, text)| small_integer(text)).collect();
    match numbers.as_deref() {
        // As pandas names one or two columns.
        Some([0]) => record.len() == 2 && record.get(0).is_blank(),
        Some([0, 1]) => record.get(0).is_blank(),
        Some([0, 1, ..] | [1, 2, ..] | [1500..=2100, ..]) => is_even(record),
        _ => false,
    }
}

/// Whether the numbers of a record rise in equal steps.
fn is_even(record: &Record) -> bool {
    let numbers: Vec<i64> = record.filled().filter_map(|(_, text)| small_integer(text)).collect();
    numbers.len() > 2
        && numbers.windows(3).all(|it| it[0] < it[1] && it[2] - it[1] == it[1] - it[0])
}

/// Whether the columns are numbered, as in `name,1,2,3`, or only the first record has quotes.
fn has_numbers_as_names(record: &Record, rows: &[&Record]) -> bool {
    let is_numbered = is_name(record.get(0).text.trim())
        && is_series(record)
        && 2 * rows.iter().filter(|row| is_even(row)).count() < rows.len();
    let is_string = |cell: Cell| matches!(cell.kind, Kind::Quoted | Kind::String);
    let is_bare_below =
        |column| !rows.is_empty() && rows.iter().all(|row| !is_string(row.get(column)));
    is_numbered
        || record.cells().all(is_string)
            && record.filled().any(|(column, text)| is_number(text) && is_bare_below(column))
}

/// The records below a position, without its repetitions, up to one in another order.
fn rows_below(sample: &Sample, at: usize) -> Vec<&Record> {
    let names = Names::of(&sample.records[at], sample, at + 1);
    let keeps_order = |row: &&Record| names.repeat(row).is_none_or(|it| it.order.is_empty());
    let rows = sample.from(at + 1).filter(|row| !row.repeats(&sample.records[at]));
    rows.take_while(keeps_order).collect()
}

fn votes<'a>(record: &'a Record, rows: &[&Record]) -> Vec<(Vote, &'a str)> {
    let cells = record.filled().filter(|(_, text)| is_present(text));
    cells.map(|(column, text)| (vote(text, column, rows), text)).collect()
}

/// What a record is, judged by the records below it.
#[derive(Clone, Copy, PartialEq)]
pub enum Verdict {
    Header,
    Row,
    /// Words above words, with no sign of being names.
    Words,
    /// It has signs of both.
    Mixed,
}

pub fn judge(sample: &Sample, top: usize) -> Verdict {
    let record = &sample.records[top];
    let rows = rows_below(sample, top);
    let votes = votes(record, &rows);
    let count = |wanted| votes.iter().filter(|(vote, _)| *vote == wanted).count();
    let names = count(Vote::Name);
    let labels = count(Vote::Label);
    let years = count(Vote::Year);
    // No program writes NULL for a name.
    let nulls = record.cells().enumerate().filter(|(column, cell)| {
        cell.kind == Kind::Null && record.is_explicit
            || cell.text == "\\N"
            || cell.text == "NULL" && rows.iter().any(|row| row.get(*column).text == "NULL")
    });
    let values = count(Vote::Value) + nulls.count();
    // A word with digits may be a value with a typo. Any other settles the question.
    let has_name = votes.iter().any(|(vote, text)| *vote == Vote::Name && !has_digit(text));
    let is_row = values >= (names + labels).max(years).max(1)
        || names + labels + years == 0 && record.filled().all(|(_, text)| is_typed(text));
    let is_named = has_usual_name(record, &rows);
    if is_row && !has_name && !has_numbers_as_names(record, &rows) {
        let has_years = record.filled().any(|(_, text)| is_typed(text))
            && record.filled().all(|(_, text)| is_name(text));
        return if is_named && has_years { Verdict::Mixed } else { Verdict::Row };
    }
    // One year may be an amount. Several hardly are.
    let is_ambiguous = |vote: Vote| match vote {
        Vote::Value => true,
        Vote::Suspect | Vote::Label => names == 0,
        Vote::Year => names == 0 && years == 1,
        Vote::Name | Vote::Neutral => false,
    };
    let is_plain = names + labels + years == 0;
    if is_plain && count(Vote::Suspect) > 0 {
        Verdict::Words
    } else if is_named || labels > 1 || record.get(0).is_blank() && is_series(record) {
        Verdict::Header
    } else if votes.iter().any(|(vote, _)| is_ambiguous(*vote)) {
        Verdict::Mixed
    } else if is_plain && !has_other_case(record, &rows) {
        Verdict::Words
    } else {
        Verdict::Header
    }
}

/// The columns in which the record has a usual name, and the rows mostly have none.
fn usual_names(record: &Record, rows: &[&Record]) -> impl Iterator<Item = usize> {
    let half = rows.len().div_ceil(2);
    let is_rare = move |column: &usize| {
        let others = rows.iter().filter(|row| !is_usual_name(row.get(*column).text.trim()));
        others.take(half).count() == half
    };
    record.filled().filter(|(_, text)| is_usual_name(text)).map(|it| it.0).filter(is_rare)
}

/// Whether the record has a usual name, single letters above words, or counts as `c1,c2` does.
fn has_usual_name(record: &Record, rows: &[&Record]) -> bool {
    let stem = record.label().strip_suffix('1').filter(|it| it.ends_with(char::is_alphabetic));
    let is_nth = |text: &str, at: usize| match stem {
        Some(stem) => text.strip_prefix(stem) == Some(&(at + 1).to_string()),
        None => matches!(text.as_bytes(), [it] if usize::from(it | 0x20) == usize::from(b'a') + at),
    };
    let count = record.filled().count();
    let is_letter = |text: &str| matches!(text.as_bytes(), [b'a'..=b'z']);
    record.filled().enumerate().all(|(at, (_, text))| is_nth(text, at))
        && rows.first().is_none_or(|row| !is_nth(row.label(), count))
        || record.filled().all(|(_, text)| is_letter(text))
            && !rows.is_empty()
            && rows.iter().all(|row| row.label().len() > 1)
        || usual_names(record, rows).next().is_some()
}

/// Whether a record below the first has names in most columns, or above all numbers and dates.
pub fn is_second_header(sample: &Sample, top: usize, at: usize) -> bool {
    let (first, record) = (&sample.records[top], &sample.records[at]);
    let is_set_off = sample.records[at - 1].is_blank();
    let is_apart = is_set_off || at == top + 1;
    if record.is_blank() || record.repeats(first) || record.filled().any(|it| is_typed(it.1)) {
        return false;
    }
    let has_names = sample.has_names(at);
    if !has_names && !is_apart {
        return false;
    }
    let rows = rows_below(sample, at);
    let above = |column: usize| {
        let texts = sample.records[top + 1..at].iter().map(move |row| row.get(column).text.trim());
        texts.filter(|text| is_present(text))
    };
    // The first pass asks about a table below another one, since it may be anywhere.
    let is_table = |(column, _)| above(column).count() > 1 && above(column).all(is_typed);
    if rows.is_empty() || is_set_off && record.filled().count() > 1 && record.filled().any(is_table)
    {
        return false;
    }
    let usual = usual_names(record, &rows).count();
    if 2 * usual > record.len() || !has_names {
        return 2 * usual > record.len();
    }
    let typed = Vec::from_iter(record.filled().filter(|it| sample.is_typed_below(at, it.0)));
    let begins_values = |(column, name): &(usize, &str)| {
        above(*column).all(|text| !is_typed(text) && text != *name)
    };
    match typed[..] {
        _ if is_set_off => true,
        // One word among the numbers below `qty` is a value.
        [(column, _)] if usual == 0 && is_usual_name(first.get(column).name()) => false,
        _ => is_apart || rows.len() >= ROWS_MIN && typed.iter().any(begins_values),
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Case {
    Lower,
    Capitalised,
    Upper,
}

impl Case {
    fn of(text: &str) -> Option<Case> {
        let capitals = text.chars().filter(|c| c.is_uppercase()).count();
        match text.chars().next()? {
            first if first.is_lowercase() => (capitals == 0).then_some(Case::Lower),
            first if !first.is_uppercase() => None,
            _ if capitals > 1 && !text.contains(char::is_lowercase) => Some(Case::Upper),
            _ => Some(Case::Capitalised),
        }
    }
}

/// Whether the record is written in one case, and all values of some column in another.
fn has_other_case(record: &Record, rows: &[&Record]) -> bool {
    let Some(case) = Case::of(record.label()) else { return false };
    let differs = |column: usize| {
        let below = rows.iter().map(|row| row.get(column).text.trim());
        let below: Vec<&str> = below.filter(|text| is_present(text)).collect();
        // A value begins with a capital more often than a name does not, so that needs more proof.
        (case == Case::Lower && !below.is_empty() || below.len() > 1 && record.len() > 1)
            && below.iter().all(|text| Case::of(text).is_some_and(|it| it != case))
    };
    record.filled().all(|(_, text)| Case::of(text) == Some(case))
        && record.filled().any(|(column, _)| differs(column))
}

/// Where a table without a header starts: a first row with few values is no title.
pub fn first_row(sample: &Sample, top: usize, is_padded: bool) -> usize {
    let rows: Vec<&Record> = sample.from(top).collect();
    let is_row = |record: &&Record| {
        !(record.is_blank() || record.is_ruler() || is_comment(record))
            && (!is_padded || record.len() == sample.records[top].len())
            && votes(record, &rows).iter().all(|(vote, _)| *vote != Vote::Name)
    };
    top - sample.records[..top].iter().rev().take_while(is_row).count()
}
