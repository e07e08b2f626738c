//! A line of CSV, an object of JSON or a row of a sheet.

use crate::memory;
use crate::message::Message;

/// The longest row that the database takes, in hexadecimal digits.
pub const RECORD_BYTES_MAX: usize = 33 << 20;
/// As many as a sheet has. Spreadsheets write empty fields up to there.
pub const FIELDS_MAX: usize = 16_384;

/// What the format itself says about a value.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Kind {
    #[default]
    Null,
    /// CSV without quotes.
    Bare,
    /// CSV in quotes, or a text of a sheet. It may be a number, but no BLOB.
    Quoted,
    /// A string of JSON. It may be a BLOB.
    String,
    /// A string of JSON with an escape, nested JSON, or `="007"` in CSV.
    Text,
    /// Spelled as in JSON.
    Number,
    /// Spelled as `1` or `0`.
    Boolean,
    /// A date of a sheet in ISO 8601, always with a time.
    Timestamp,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Cell<'a> {
    pub kind: Kind,
    pub text: &'a str,
}

impl<'a> Cell<'a> {
    pub fn is_blank(self) -> bool {
        self.text.trim_start().is_empty()
    }

    /// The name in a cell, without the invisible characters that nobody could type in a query.
    #[inline]
    pub fn name(self) -> &'a str {
        if self.kind != Kind::Timestamp && has_plain_ends(self.text) {
            return self.text;
        }
        let is_invisible = |c: char| c.is_whitespace() || matches!(c, '\u{200b}'..='\u{200f}');
        // Decoding removes only the first byte order mark. Where files were joined, another one
        // stands before each repeated header, and before its quotes.
        let text = self.text.strip_prefix('\u{feff}').map_or(self.text, |it| it.trim_matches('"'));
        match self.kind {
            Kind::Timestamp => text.trim_end_matches(" 00:00:00"),
            _ => text.trim_matches(is_invisible),
        }
    }
}

/// Whether there is certainly nothing to trim. Each row is asked several times, and this is quick.
#[inline]
fn has_plain_ends(text: &str) -> bool {
    let ends = [text.as_bytes().first(), text.as_bytes().last()];
    ends.iter().all(|end| end.is_some_and(u8::is_ascii_graphic))
}

/// Readers fill the same one again and again, so that a record costs no allocation.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// The line where it starts.
    pub line: u64,
    /// A field starts with a quote that does not enclose it.
    pub has_stray_quote: bool,
    /// There are spaces before a field in quotes.
    pub has_padded_quote: bool,
    /// A field of CSV is empty, and has no quotes.
    pub has_bare_null: bool,
    /// A field is `\N`, so the record is a row even if it has no text.
    pub is_explicit: bool,
    /// A cell of a sheet is merged over columns.
    pub has_span: bool,
    /// The table may end here. Only such rows are worth a copy, to be compared with the others.
    pub may_be_last: bool,
    /// It was put in order, and had fewer fields than its own header.
    pub is_short: bool,
    text: String,
    cells: Vec<(Kind, usize, usize)>,
}

/// Takes a record, and says whether it wants more.
pub type Visit<'a> = dyn FnMut(&Record) -> Result<bool, Message> + 'a;

impl Record {
    pub fn reset(&mut self, line: u64) {
        self.line = line;
        self.has_stray_quote = false;
        self.has_padded_quote = false;
        self.is_explicit = false;
        self.has_span = false;
        self.has_bare_null = false;
        self.text.clear();
        self.cells.clear();
    }

    #[inline]
    pub fn push(&mut self, kind: Kind, text: &str) {
        self.cells.push((kind, self.text.len(), self.text.len() + text.len()));
        self.text.push_str(text);
    }

    /// Sets a cell, in any order.
    pub fn put(&mut self, at: usize, kind: Kind, text: &str) -> Result<(), Message> {
        if at >= FIELDS_MAX || self.text.len() + text.len() > RECORD_BYTES_MAX {
            return Err(too_large(self.line));
        }
        memory::reserve_row(self.text.len() + text.len())?;
        self.cells.resize(self.len().max(at + 1), Default::default());
        self.cells[at] = (kind, self.text.len(), self.text.len() + text.len());
        self.text.push_str(text);
        Ok(())
    }

    /// A copy with each field in the column that `order` has for it. Surplus ones follow `width`.
    pub fn reordered(&self, order: &[usize], width: usize) -> Record {
        let is_short = self.len() < order.len();
        let end = order.iter().take(self.len()).map(|to| to + 1).max().unwrap_or(0);
        let mut cells = vec![Default::default(); if is_short { end } else { end.max(width) }];
        order.iter().zip(&self.cells).for_each(|(to, cell)| cells[*to] = *cell);
        cells.extend(self.cells.iter().skip(order.len()));
        Record { cells, is_short, text: self.text.clone(), ..*self }
    }

    pub fn len(&self) -> usize {
        self.cells.len()
    }

    /// The memory that a copy takes.
    pub fn bytes(&self) -> usize {
        self.text.len() + size_of_val(&self.cells[..])
    }

    /// NULL behind the last cell.
    #[inline]
    pub fn get(&self, at: usize) -> Cell<'_> {
        let (kind, start, end) = self.cells.get(at).copied().unwrap_or_default();
        Cell { kind, text: &self.text[start..end] }
    }

    pub fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        (0..self.len()).map(|at| self.get(at))
    }

    /// The cells that are not blank, with their positions and without spaces around them.
    pub fn filled(&self) -> impl Iterator<Item = (usize, &str)> {
        self.cells().map(|cell| cell.text.trim()).enumerate().filter(|(_, text)| !text.is_empty())
    }

    /// Whether it has the same names as a header.
    pub fn repeats(&self, header: &Record) -> bool {
        (0..self.len().max(header.len())).all(|at| self.get(at).name() == header.get(at).name())
    }

    fn has_quote(&self) -> bool {
        memchr::memchr(b'"', self.text.as_bytes()).is_some()
    }

    /// Whether a field that is not in quotes has one.
    pub fn has_bare_quote(&self) -> bool {
        self.has_quote() && self.cells().any(|it| it.kind == Kind::Bare && it.text.contains('"'))
    }

    /// Whether such a quote begins a quotation, unlike the inch mark in `5" nail`.
    pub fn has_bare_quotation(&self) -> bool {
        let opens = |text: &str| {
            text.match_indices('"').any(|(at, _)| !text[..at].ends_with(char::is_alphanumeric))
        };
        self.has_quote() && self.cells().any(|it| it.kind == Kind::Bare && opens(it.text))
    }

    /// The first text.
    pub fn label(&self) -> &str {
        match self.get(0).text {
            text if has_plain_ends(text) => text,
            _ => self.filled().next().map_or("", |(_, text)| text),
        }
    }

    pub fn is_blank(&self) -> bool {
        !self.is_explicit && self.text.trim_start().is_empty()
    }

    /// A line that Markdown and SQL shells draw, such as `---+---`.
    pub fn is_ruler(&self) -> bool {
        self.text.bytes().all(|byte| b"-=+:| ".contains(&byte))
            && self.cells().any(|cell| cell.text.contains("---") || cell.text.contains("==="))
            && (self.len() == 1 || self.filled().count() > 1)
    }
}

pub fn too_large(line: u64) -> Message {
    let limit = RECORD_BYTES_MAX >> 20;
    let text = format!("the row exceeds the limit of {limit} MiB or {FIELDS_MAX} fields");
    Message { is_limit: true, ..Message::at(line, text) }
}
