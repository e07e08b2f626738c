//! The first records of a file, and which of them looks like the header.

use crate::date::is_date;
use crate::literal::is_missing;
use crate::message::Message;
use crate::number::{is_number, small_integer};
use crate::read::TableReader;
use crate::record::{Kind, Record};

const RECORDS_MAX: usize = 120;
const BYTES_MAX: usize = 2 << 20;
/// Most records above a header that is found without help.
const TITLE_RECORDS_MAX: usize = 60;
/// So many rows show whether a column holds numbers or dates.
const TYPED_ROWS: usize = 10;
/// So many lines of several fields, one below the other, are more than a preamble has.
const TABLE_LINES_MIN: usize = 12;
const UNIT_CHARS_MAX: usize = 4;

#[derive(Default)]
pub struct Sample {
    /// The last of the skipped records that is not blank.
    pub skipped: Option<Record>,
    pub records: Vec<Record>,
    /// What has ended the sample early.
    pub error: Option<Message>,
}

pub fn is_typed(text: &str) -> bool {
    is_number(text) || is_date(text)
}

/// Whether this can be the name of a column. Years often are.
pub fn is_name(text: &str) -> bool {
    !is_typed(text) || small_integer(text).is_some_and(|year| (1900..=2100).contains(&year))
}

pub fn is_comment(record: &Record) -> bool {
    ["#", "//", "```"].iter().any(|start| record.label().starts_with(start))
}

impl Sample {
    pub fn of(reader: &mut TableReader, mut skip: usize) -> Sample {
        let mut sample = Sample::default();
        let mut bytes = 0;
        let read = reader.read(&mut |record| {
            if skip == 0 {
                bytes += record.bytes();
                sample.records.push(record.clone());
            } else if !record.is_blank() {
                sample.skipped = Some(record.clone());
            }
            skip = skip.saturating_sub(1);
            Ok(sample.records.len() < RECORDS_MAX && bytes < BYTES_MAX)
        });
        Sample { error: read.err(), ..sample }
    }

    /// The records from a position on that are neither blank nor rulers.
    pub fn from(&self, at: usize) -> impl Iterator<Item = &Record> {
        self.records.iter().skip(at).filter(|record| !record.is_blank() && !record.is_ruler())
    }

    pub fn first(&self) -> Option<usize> {
        self.records.iter().position(|record| !record.is_blank())
    }

    /// The position of the first record below any title.
    pub fn top(&self) -> Option<usize> {
        let first = self.first()?;
        let end = self.records.len().min(TITLE_RECORDS_MAX);
        let filled: Vec<usize> = self.records[..end].iter().map(|r| r.filled().count()).collect();
        (first + 1..end).rev().find(|at| self.is_below_title(*at, &filled)).or(Some(first))
    }

    /// `filled` has the number of values of each record.
    fn is_below_title(&self, at: usize, filled: &[usize]) -> bool {
        let header = &self.records[at];
        let width = filled[at];
        let above = || self.records[..at].iter().zip(filled).filter(|(_, count)| **count > 0);
        // In "Sales, 2024" a space follows the comma, and in the header none does.
        let is_tight = header.get(1).kind == Kind::Bare && !header.get(1).text.starts_with(' ');
        let is_prose = |record: &Record| {
            is_tight && record.get(1).text.starts_with(' ') && filled[at - 1] == 0
        };
        let is_remark = |record: &Record| {
            is_comment(record) || record.label().ends_with(':') || is_prose(record)
        };
        if width == 0
            || header.is_ruler()
            || self.records[..at].iter().any(|record| record.is_explicit)
            || above().any(|(record, count)| *count >= width && !is_remark(record))
        {
            return false;
        }
        let below = || self.from(at + 1);
        let names = header.filled().filter(|(_, text)| is_name(text)).count();
        let has_rows = 2 * below().filter(|row| 2 * row.len() > width).count() > below().count();
        let is_over_values = names == width
            && header.filled().any(|(column, text)| {
                !is_typed(text) && !is_missing(text) && self.is_typed_below(at, column)
            });
        let is_set_off = names == width && filled[at - 1] == 0;
        (has_rows || is_set_off)
            && above().all(|(record, &count)| {
                let is_alone = count == 1 && width > 1 && !record.get(0).is_blank();
                is_over_values
                    || is_set_off
                    || record.is_ruler()
                    || record.label().starts_with("```")
                    || is_comment(record) && count != width
                    || width == 1 && names == 1 && record.label().starts_with("# ")
                    || names == width && (is_alone || 2 * count < width)
                    || is_alone && width > 2 && names > 0
            })
    }

    /// Whether the lines above a header look like a table of their own, and not like a title.
    pub fn has_rows_above(&self, top: usize) -> bool {
        let header = &self.records[top];
        let is_remark = |it: &Record| it.is_blank() || is_comment(it) || it.label().ends_with(':');
        let is_wide = |it: &&Record| it.filled().count() > 1;
        let is_known = |(_, name): (usize, &str)| header.filled().any(|it| it.1 == name);
        self.records[..top].split(is_remark).any(|lines| {
            let [first, rest @ ..] = lines else { return false };
            let is_column = |(column, _): (usize, &str)| {
                let typed = rest.iter().filter(|it| is_typed(it.get(column).text.trim()));
                rest.len() > 1 && 4 * typed.count() > 3 * rest.len()
            };
            lines.iter().filter(is_wide).count() >= TABLE_LINES_MIN
                || lines.iter().filter(|it| is_typed(it.label())).count() > 1
                || lines.iter().filter(is_wide).any(|it| it.filled().all(|it| is_typed(it.1)))
                || first.filled().any(is_column)
                || !rest.is_empty() && first.filled().all(is_known)
        })
    }

    /// Whether a column has only numbers or dates in the rows below a position.
    pub fn is_typed_below(&self, at: usize, column: usize) -> bool {
        let texts = self.from(at + 1).take(TYPED_ROWS).map(|row| row.get(column).text.trim());
        let mut texts = texts.filter(|text| !text.is_empty() && !is_missing(text)).peekable();
        texts.peek().is_some() && texts.all(is_typed)
    }

    /// Whether a record has only names, also above each column of numbers or dates.
    pub fn has_names(&self, at: usize) -> bool {
        let Some(record) = self.records.get(at).filter(|record| !record.is_ruler()) else {
            return false;
        };
        let typed = (0..record.len()).filter(|column| self.is_typed_below(at, *column));
        let mut typed = typed.map(|column| record.get(column).text.trim()).peekable();
        record.filled().all(|(_, text)| !is_typed(text))
            && typed.peek().is_some()
            && typed.all(|text| text.starts_with(char::is_alphabetic) && !is_missing(text))
    }

    /// Whether a record has nothing but the units of the numbers below it.
    pub fn has_units(&self, at: usize) -> bool {
        let Some(record) = self.records.get(at) else { return false };
        let has_gap = record.cells().any(|cell| cell.is_blank());
        // A dash is the unit of a plain count.
        record.filled().any(|(_, text)| !is_missing(text) || text == "-")
            && record.filled().all(|(column, text)| {
                let is_short = has_gap && text.chars().count() <= UNIT_CHARS_MAX;
                (is_short || text.starts_with(['[', '(']))
                    && !text.contains(|c: char| c.is_ascii_digit())
                    && !is_typed(text)
                    && self.is_typed_below(at, column)
            })
    }
}
