//! How results are printed: one file for tables, which need all rows to know their widths, and one
//! for the modes that print each row when it arrives.

mod rows;
mod table;
#[cfg(test)]
mod tests;

use super::results::Value;
use super::sanitize::for_terminal;
use ferrolite_sql::language::quote;
use std::borrow::Cow;
use std::io::{self, Write};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    Table,
    Column,
    Csv,
    /// CSV with tabs.
    Tsv,
    /// CSV in which no text is a formula.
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
            // As other shells call them.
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
    /// For CSV, tables and Markdown.
    pub with_header: bool,
    /// Shown for NULL; `None`: what is usual in the mode.
    pub null: Option<String>,
    /// BLOBs as a list of bytes, and not as `x'00ff'`.
    pub blob_array: bool,
    /// The table that mode `insert` names.
    pub table: String,
    /// Columns of characters; `None` if it is no terminal, and everything is printed whole.
    pub width: Option<usize>,
    /// Most rows of a table on a terminal.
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

    /// A value for people.
    fn text<'a>(&self, value: &'a Value) -> Cow<'a, str> {
        match value {
            Value::Null => Cow::Owned(self.null_text().to_owned()),
            Value::Boolean(value) => Cow::Borrowed(if *value { "true" } else { "false" }),
            Value::Number(digits) => Cow::Borrowed(digits),
            Value::Text(text) => Cow::Borrowed(text),
            Value::Blob(bytes) if self.blob_array => Cow::Owned(list(bytes)),
            Value::Blob(bytes) => Cow::Owned(hexadecimal(bytes)),
        }
    }

    fn null_text(&self) -> &str {
        match (&self.null, self.mode) {
            (Some(text), _) => text,
            // An empty text has quotes there, so that the two differ.
            (None, Mode::Csv | Mode::Tsv | Mode::Spreadsheet | Mode::List) => "",
            (None, _) => "NULL",
        }
    }
}

/// `[0,255]`.
fn list(bytes: &[u8]) -> String {
    let bytes: Vec<String> = bytes.iter().map(ToString::to_string).collect();
    format!("[{}]", bytes.join(","))
}

/// `x'00ff'`, as SQL and the HTTP API read it.
pub fn hexadecimal(bytes: &[u8]) -> String {
    format!("x'{}'", hex::encode(bytes))
}

/// Control characters of the data must not command the terminal.
pub fn without_controls(text: &str) -> Cow<'_, str> {
    match text.contains('\t') {
        true => Cow::Owned(for_terminal(text).replace('\t', "    ")),
        false => for_terminal(text),
    }
}

/// A value as SQL that gives exactly this value.
pub fn literal(value: &Value) -> Cow<'_, str> {
    match value {
        Value::Null => Cow::Borrowed("NULL"),
        Value::Boolean(value) => Cow::Borrowed(if *value { "1" } else { "0" }),
        Value::Number(digits) => Cow::Borrowed(digits),
        // SQL text would end at a NUL, sqlite3 omits a CR at the end of a line, and a terminal
        // would not show the others.
        Value::Text(text) if for_terminal(text) != text.as_str() => {
            Cow::Owned(format!("CAST({} AS TEXT)", hexadecimal(text.as_bytes())))
        }
        Value::Text(text) => Cow::Owned(quote::literal(text)),
        Value::Blob(bytes) => Cow::Owned(hexadecimal(bytes)),
    }
}
