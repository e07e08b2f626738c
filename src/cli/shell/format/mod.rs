//! The shell's output modes. `Style::format` makes the printer of one result: `table` collects some
//! rows to find the column widths, and `rows` prints each row as it arrives.

mod rows;
mod table;
#[cfg(test)]
mod tests;

use super::results::Value;
use super::sanitize::for_terminal;
use ferrolite_sql::language::quote;
use std::borrow::Cow;
use std::collections::HashSet;
use std::io::{self, Write};

const FORMULA_STARTS: [char; 4] = ['=', '+', '-', '@'];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Table,
    Column,
    Csv,
    /// CSV with tabs.
    Tsv,
    /// CSV with text escaped so that a spreadsheet does not run it as a formula.
    Spreadsheet,
    Json,
    Line,
    /// The values alone, with `|` between them.
    List,
    Markdown,
    Insert,
}

impl Mode {
    pub const ALL: [Mode; 10] = [
        Mode::Table,
        Mode::Column,
        Mode::Csv,
        Mode::Tsv,
        Mode::Spreadsheet,
        Mode::Json,
        Mode::Line,
        Mode::List,
        Mode::Markdown,
        Mode::Insert,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Mode::Table => "table",
            Mode::Column => "column",
            Mode::Csv => "csv",
            Mode::Tsv => "tsv",
            Mode::Spreadsheet => "spreadsheet",
            Mode::Json => "json",
            Mode::Line => "line",
            Mode::List => "list",
            Mode::Markdown => "markdown",
            Mode::Insert => "insert",
        }
    }

    pub fn named(name: &str) -> Option<Mode> {
        let name = match name {
            // These are the names that other shells use.
            "box" | "duckbox" => "table",
            "columns" => "column",
            "lines" => "line",
            "tabs" => "tsv",
            name => name,
        };
        Mode::ALL.into_iter().find(|mode| mode.name() == name)
    }
}

/// Everything that decides how a result looks.
#[derive(Clone, Debug, PartialEq)]
pub struct Style {
    pub mode: Mode,
    /// Only a file's name has chosen the mode, so a spreadsheet may be its reader.
    pub refuses_formulas: bool,
    /// Whether CSV, tables and Markdown begin with the column names.
    pub with_header: bool,
    /// The text for NULL. `None` selects the mode's default.
    pub null: Option<String>,
    /// Whether BLOBs are printed as `[0,255]` instead of `x'00ff'`.
    pub blob_array: bool,
    /// The table that mode `insert` names.
    pub table: String,
    /// The terminal's width in characters. `None`: there is no terminal, so nothing is truncated.
    pub width: Option<usize>,
    /// The most rows that a table shows on a terminal.
    pub rows_max: usize,
    pub with_colours: bool,
}

/// Prints one result. The calls are `begin`, any number of `row`, then `end`.
pub trait Format {
    fn begin(&mut self, out: &mut dyn Write, columns: Vec<String>) -> io::Result<()>;
    fn row(&mut self, out: &mut dyn Write, values: Vec<Value>) -> io::Result<()>;
    fn end(&mut self, out: &mut dyn Write) -> io::Result<()>;
}

impl Style {
    pub fn format(&self) -> Box<dyn Format> {
        match self.mode {
            Mode::Table | Mode::Column => Box::new(table::Table::new(self.clone())),
            _ => Box::new(rows::Rows::new(self.clone())),
        }
    }

    /// Whether a program reads the output, so that a row can have an `obstacle`.
    pub fn is_exact(&self) -> bool {
        matches!(self.mode, Mode::Csv | Mode::Tsv | Mode::Spreadsheet | Mode::Json)
            || self.mode == Mode::List && self.width.is_none()
    }

    /// Why a row cannot be exported in this style. `names`: those of the columns, at the first row.
    pub fn obstacle(&self, names: &[String], values: &[Value]) -> Option<String> {
        let mode = self.mode.name();
        if self.is_exact() && values.iter().any(|it| matches!(it, Value::InvalidText(_))) {
            return Some(
                "this mode cannot hold one of its texts, which is not valid UTF-8: select \
                it with CAST(... AS BLOB), or use .mode insert, which is exact"
                    .to_owned(),
            );
        }
        let mut seen = HashSet::new();
        if self.mode == Mode::Json
            && let Some(name) = names.iter().find(|name| !seen.insert(*name))
        {
            return Some(format!("JSON cannot hold two columns named {name}: rename one with AS"));
        }
        let texts = values
            .iter()
            .filter_map(|it| if let Value::Text(text) = it { Some(text) } else { None });
        let texts = names.iter().filter(|_| self.with_header).chain(texts);
        let formula = texts.take_while(|_| self.refuses_formulas).find(|it| is_formula(it))?;
        Some(format!(
            "a spreadsheet would run the text {} as a formula: choose .mode spreadsheet, which \
             escapes it, or .mode {mode} for the exact text",
            quote::literal(&format!("{formula:.40}"))
        ))
    }

    /// Formats a value for display, without quotes.
    fn text<'a>(&self, value: &'a Value) -> Cow<'a, str> {
        match value {
            Value::Null => Cow::Owned(self.null_text().to_owned()),
            Value::Boolean(value) => Cow::Borrowed(if *value { "true" } else { "false" }),
            Value::Number(digits) => Cow::Borrowed(digits),
            Value::Text(text) => Cow::Borrowed(text),
            Value::InvalidText(_) => literal(value),
            Value::Blob(bytes) if self.blob_array => Cow::Owned(list(bytes)),
            Value::Blob(bytes) => Cow::Owned(hexadecimal(bytes)),
        }
    }

    fn null_text(&self) -> &str {
        match (&self.null, self.mode) {
            (Some(text), _) => text,
            // These modes quote an empty string, so it differs from NULL.
            (None, Mode::Csv | Mode::Tsv | Mode::Spreadsheet | Mode::List) => "",
            (None, _) => "NULL",
        }
    }
}

/// A sign before digits makes a number. Spreadsheets of some countries divide a field at `;`.
fn is_formula(text: &str) -> bool {
    let is_number = |rest: &str| rest.chars().all(|c| c.is_ascii_digit() || ".,".contains(c));
    let rest = text.trim().strip_prefix(FORMULA_STARTS).unwrap_or_default();
    !rest.is_empty() && (text.contains(['=', '@']) || !is_number(rest)) || text.contains(";=")
}

/// Formats bytes as `[0,255]`.
fn list(bytes: &[u8]) -> String {
    let bytes: Vec<String> = bytes.iter().map(ToString::to_string).collect();
    format!("[{}]", bytes.join(","))
}

/// Formats bytes as `x'00ff'`, which SQL accepts.
fn hexadecimal(bytes: &[u8]) -> String {
    format!("x'{}'", hex::encode(bytes))
}

/// Replaces control characters, so that data cannot send commands to the terminal.
pub fn without_controls(text: &str) -> Cow<'_, str> {
    match text.contains('\t') {
        true => Cow::Owned(for_terminal(text).replace('\t', "    ")),
        false => for_terminal(text),
    }
}

/// A value as SQL that gives exactly this value.
pub fn literal(value: &Value) -> Cow<'_, str> {
    let cast = |bytes| Cow::Owned(format!("CAST({} AS TEXT)", hexadecimal(bytes)));
    match value {
        Value::Null => Cow::Borrowed("NULL"),
        Value::Boolean(value) => Cow::Borrowed(if *value { "1" } else { "0" }),
        Value::Number(digits) => Cow::Borrowed(digits),
        // SQL text would end at a NUL, sqlite3 omits a CR at the end of a line, and a terminal
        // would not show other control characters.
        Value::Text(text) if for_terminal(text) != text.as_str() => cast(text.as_bytes()),
        Value::InvalidText(bytes) => cast(bytes),
        Value::Text(text) => Cow::Owned(quote::literal(text)),
        Value::Blob(bytes) => Cow::Owned(hexadecimal(bytes)),
    }
}
