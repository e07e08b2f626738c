//! Asks whether the first or the last row is a total or a balance, and whether another table
//! follows. It compares a few records with what their columns hold.

use crate::column_stats::ColumnStats;
use crate::layout::Layout;
use crate::literal::is_missing;
use crate::message::{Message, shown};
use crate::options::{FOOTER_ROWS_MAX, Options};
use crate::record::Record;
use crate::sample::{is_name, is_typed};
use crate::totals::{RARE_SUM_MIN, SUMMANDS_MIN, amounts, is_plain_total, is_sum};

/// So many rows at the start are kept, unless they are longer than this.
const HEAD_ROWS: u64 = 16;
const HEAD_ROW_BYTES_MAX: usize = 1 << 16;

#[derive(Default)]
pub struct Edges {
    head: Vec<Record>,
    /// The latest row that may be the last.
    last: Option<Record>,
    /// The line of the first row, and the records above it.
    pub start: (u64, u64),
    /// What may be the header of another table, with the records and the empty ones above it.
    second: Option<(Record, u64, u64)>,
}

impl Edges {
    /// `rows` counts this row too. A row without a label may be the last above any remarks.
    #[inline]
    pub fn take(&mut self, record: &Record, rows: u64) {
        if rows <= HEAD_ROWS && record.bytes() <= HEAD_ROW_BYTES_MAX {
            self.head.push(record.clone());
        }
        if record.may_be_last || record.get(0).text.is_empty() {
            self.last = Some(record.clone());
        }
    }

    /// Takes a row below an empty line. `above` has the records before it, and the empty ones.
    pub fn take_set_off(
        &mut self,
        record: &Record,
        above: (u64, u64),
        columns: &[ColumnStats],
        options: &Options,
    ) {
        let is_below_values = |(at, text): (usize, &str)| {
            columns.get(at).is_some_and(|it| it.values > 1 && 10 * it.texts.count < it.values)
                && text.starts_with(char::is_alphabetic)
                && !(is_typed(text) || is_missing(text) || options.is_null_somewhere(text))
        };
        if self.second.is_none()
            && record.filled().any(is_below_values)
            && record.filled().count() > 1
            && record.filled().all(|(_, text)| is_name(text))
        {
            self.second = Some((record.clone(), above.0, above.1));
        }
    }

    /// `all` has the records of the file, and the empty ones. `footer` counts the lines that are
    /// left out below the last row.
    pub fn second_table(&self, all: (u64, u64), last_line: u64, footer: usize) -> Option<Message> {
        let (header, records, empty) = self.second.as_ref().filter(|it| it.0.line <= last_line)?;
        let text = format!("{} may be in a row or begin another table", shown(header.label()));
        let mut question = Message::at(header.line, text).question();
        let lines = ((all.0 - records) - (all.1 - empty)) as usize;
        if lines <= FOOTER_ROWS_MAX {
            question = question.hint("footer", lines, "imports the table above");
        }
        let question = question.hint("skip", records, "imports the table below");
        Some(question.hint("footer", footer, "imports all as one"))
    }

    pub fn first_row(&self, columns: &[ColumnStats], layout: &Layout) -> Option<Message> {
        let (line, above) = self.start;
        let first = self.head.first().filter(|it| it.line == line && self.head.len() > 1)?;
        let question = Message::at(line, self.doubt(first, columns)?).question();
        let question = match layout.header {
            0 => question.hint("skip", above + 1, "leaves it out"),
            _ => question.hint("header", above + 1 - layout.skip as u64, "leaves it out"),
        };
        Some(question.hint("totals", "yes", "imports it"))
    }

    /// Why the last row, which is in this line, may be none.
    pub fn last_row(&self, line: u64, columns: &[ColumnStats]) -> Option<String> {
        let last = self.last.as_ref().filter(|it| it.line == line && line != self.start.0)?;
        self.doubt(last, columns)
    }

    fn doubt(&self, record: &Record, columns: &[ColumnStats]) -> Option<String> {
        if let Some(sum) = self.sum(record, columns) {
            let sum = shown(sum);
            return Some(format!(
                "{sum} is the sum of the others, so this may be a total or a row"
            ));
        }
        let is_unique = |at: usize, text: &str| {
            self.head.iter().all(|row| row.line == record.line || row.get(at).text.trim() != text)
        };
        let (at, label) = record.filled().next()?;
        let rest = || record.filled().skip(1);
        let has_digit = |(_, text): (usize, &str)| text.contains(|c: char| c.is_ascii_digit());
        if let Some((_, word)) = rest().find(|it| is_plain_total(it.1) && is_unique(it.0, it.1))
            && rest().any(has_digit)
        {
            return Some(format!("{} may be in a total or in a row", shown(word)));
        }
        // A statement may have a balance at both ends.
        let column = columns.get(at)?;
        let is_balance = column.dates.count + column.iso_dates >= column.texts.count.max(1)
            && column.texts.count <= 2
            && label.starts_with(char::is_alphabetic)
            && !(is_typed(label) || is_missing(label))
            && rest().any(has_digit);
        is_balance
            .then(|| format!("{} is no date, so this may be a balance or a row", shown(label)))
    }

    /// A value of a row that is the sum of the others in its column, and hardly by chance.
    fn sum<'a>(&self, record: &'a Record, columns: &[ColumnStats]) -> Option<&'a str> {
        let has_label = !record.get(0).is_blank();
        let size = |text: &str| amounts(text).into_iter().flatten().next().map(f64::abs);
        let is_total = |(at, text): &(usize, &str)| {
            let Some(column) = columns.get(*at) else { return false };
            let zeros = self.head.iter().filter(|row| size(row.get(*at).text.trim()) == Some(0.0));
            let others = column.numbers().saturating_sub(zeros.count() as u64 + 1);
            let is_telling = match has_label {
                // In a column of flags, 1 is often the sum of the others.
                true => others >= SUMMANDS_MIN && !matches!(*text, "1" | "2"),
                false => column.numbers() > 2,
            };
            is_telling && is_sum(column, text, 2.0, [0.0; 2])
        };
        let numbers = Vec::from_iter(record.filled().filter(|(_, text)| size(text).is_some()));
        let sums = Vec::from_iter(numbers.iter().copied().filter(is_total).map(|(_, text)| text));
        let is_proven = !has_label || 2 * sums.len() >= numbers.len();
        sums.into_iter().find(|sum| is_proven || size(sum) >= Some(RARE_SUM_MIN))
    }
}
