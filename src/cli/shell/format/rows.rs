//! The modes that print each row when it arrives: CSV, JSON, lines, lists, Markdown and
//! INSERT statements.

use super::{FORMULA_STARTS, Format, Mode, Style, literal, without_controls};
use crate::cli::shell::results::Value;
use crate::cli::shell::sanitize::Guarded;
use ferrolite_import::is_blob;
use ferrolite_sql::language::quote::identifier;
use memchr::{memchr, memchr2, memchr3};
use serde_json::Value as Json;
use std::borrow::Cow;
use std::io::{self, Write};

pub struct Rows {
    style: Style,
    /// What stands before each column's value in JSON and in lines.
    labels: Vec<String>,
    count: u64,
}

impl Rows {
    pub fn new(style: Style) -> Rows {
        Rows { style, labels: Vec::new(), count: 0 }
    }

    fn csv(&self, out: &mut dyn Write, values: &[Value]) -> io::Result<()> {
        for (at, value) in values.iter().enumerate() {
            let text = self.style.text(value);
            let is_text = matches!(value, Value::Text(_));
            // Without the quotes, these texts would be read as NULL or as a BLOB.
            let is_quoted =
                is_text && (text.is_empty() || text == self.style.null_text() || is_blob(&text));
            let text = if is_text { self.escape_formula(&text) } else { Cow::Borrowed(&*text) };
            self.csv_field(out, at, &text, is_quoted)?;
        }
        writeln!(out)
    }

    /// A spreadsheet takes what follows an apostrophe for a text.
    fn escape_formula<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let is_formula =
            || text.starts_with(['\t', '\r']) || text.trim_start().starts_with(FORMULA_STARTS);
        match self.style.mode == Mode::Spreadsheet && is_formula() {
            true => Cow::Owned(format!("'{text}")),
            false => Cow::Borrowed(text),
        }
    }

    fn csv_field(
        &self,
        out: &mut dyn Write,
        at: usize,
        text: &str,
        is_quoted: bool,
    ) -> io::Result<()> {
        let separator = if self.style.mode == Mode::Tsv { b'\t' } else { b',' };
        if at > 0 {
            out.write_all(&[separator])?;
        }
        // In a build for size, `contains` with several characters is far slower.
        let bytes = text.as_bytes();
        let is_quoted = is_quoted
            || memchr(separator, bytes).or(memchr3(b'"', b'\n', b'\r', bytes)).is_some()
            // Spreadsheets of some countries would divide the field there.
            || self.style.mode == Mode::Spreadsheet && memchr2(b';', b'\t', bytes).is_some();
        match is_quoted || matches!(bytes, [b' ', ..]) {
            // CSV quotes as SQL does for a name.
            true => out.write_all(identifier(text).as_bytes()),
            false => out.write_all(bytes),
        }
    }

    fn json(&self, out: &mut dyn Write, values: &[Value]) -> io::Result<()> {
        write!(out, "{}  {{", if self.count == 0 { "[\n" } else { ",\n" })?;
        for (label, value) in self.labels.iter().zip(values) {
            out.write_all(label.as_bytes())?;
            match value {
                Value::Null => write!(out, "null")?,
                // JSON has no infinity, and many readers refuse numbers that are too large.
                Value::Number(digits) if digits.ends_with("e999") => write!(out, "\"{digits}\"")?,
                Value::Boolean(_) | Value::Number(_) => write!(out, "{}", self.style.text(value))?,
                Value::Blob(_) if self.style.blob_array => {
                    write!(out, "{}", self.style.text(value))?
                }
                // The same string for all readers of JSON, but `.import` takes it for no BLOB.
                Value::Text(text) if is_blob(text) => write!(
                    out,
                    "{}",
                    Json::from(text.as_str()).to_string().replace('\'', "\\u0027")
                )?,
                Value::Text(_) | Value::InvalidText(_) | Value::Blob(_) => {
                    write!(out, "{}", Json::from(self.style.text(value)))?
                }
            }
        }
        write!(out, "\n  }}")
    }

    fn line(&self, out: &mut dyn Write, values: &[Value]) -> io::Result<()> {
        if self.count > 0 {
            writeln!(out)?;
        }
        for (label, value) in self.labels.iter().zip(values) {
            let text = self.style.text(value);
            let text = if self.style.width.is_some() { without_controls(&text) } else { text };
            writeln!(out, "{label}{text}")?;
        }
        Ok(())
    }

    fn list(&self, out: &mut dyn Write, values: &[Value]) -> io::Result<()> {
        let values: Vec<_> = values.iter().map(|value| self.style.text(value)).collect();
        writeln!(out, "{}", values.join("|"))
    }

    fn insert(&self, out: &mut dyn Write, values: &[Value]) -> io::Result<()> {
        let values: Vec<_> = values.iter().map(literal).collect();
        writeln!(out, "INSERT INTO {} VALUES({});", identifier(&self.style.table), values.join(","))
    }
}

impl Format for Rows {
    fn begin(&mut self, out: &mut dyn Write, columns: Vec<String>) -> io::Result<()> {
        let out = &mut Guarded { out, is_screen: self.style.width.is_some() };
        let width = columns.iter().map(|name| name.chars().count()).max().unwrap_or(0);
        let label = |(at, name): (usize, &String)| match self.style.mode {
            Mode::Json => {
                format!("{}\n    {}: ", if at > 0 { "," } else { "" }, Json::from(&**name))
            }
            Mode::Line => " ".repeat(width - name.chars().count()) + name + " = ",
            _ => String::new(),
        };
        self.labels = columns.iter().enumerate().map(label).collect();
        if self.style.mode == Mode::Spreadsheet && !out.is_screen {
            // Without this mark, Excel does not read UTF-8.
            write!(out, "\u{feff}")?;
        }
        if !self.style.with_header {
            return Ok(());
        }
        let names = columns.iter();
        match self.style.mode {
            Mode::Csv | Mode::Tsv | Mode::Spreadsheet => {
                names.enumerate().try_for_each(|(at, name)| {
                    self.csv_field(out, at, &self.escape_formula(name), false)
                })?;
                writeln!(out)
            }
            Mode::Markdown => {
                let names: Vec<_> = names.map(|name| markdown(name)).collect();
                writeln!(out, "| {} |\n|{}", names.join(" | "), "---|".repeat(names.len()))
            }
            _ => Ok(()),
        }
    }

    fn row(&mut self, out: &mut dyn Write, values: Vec<Value>) -> io::Result<()> {
        let out = &mut Guarded { out, is_screen: self.style.width.is_some() };
        match self.style.mode {
            Mode::Csv | Mode::Tsv | Mode::Spreadsheet => self.csv(out, &values)?,
            Mode::Json => self.json(out, &values)?,
            Mode::Line => self.line(out, &values)?,
            Mode::List => self.list(out, &values)?,
            Mode::Insert => self.insert(out, &values)?,
            _ => {
                let cells: Vec<_> = values.iter().map(|v| markdown(&self.style.text(v))).collect();
                writeln!(out, "| {} |", cells.join(" | "))?;
            }
        }
        self.count += 1;
        Ok(())
    }

    fn end(&mut self, out: &mut dyn Write) -> io::Result<()> {
        match (self.style.mode, self.count) {
            (Mode::Json, 0) => writeln!(out, "[]"),
            (Mode::Json, _) => writeln!(out, "\n]"),
            _ => Ok(()),
        }
    }
}

/// A cell that is rendered as the text itself: nothing in it is HTML, a link or emphasis.
fn markdown(text: &str) -> String {
    if !text.bytes().any(|byte| {
        matches!(byte, b'\n' | b'\r' | b'$' | b'&' | b'*' | b'<' | b'>' | b'['..=b'`' | b'|' | b'~')
    }) {
        return text.to_owned();
    }
    let text = text.replace("\r\n", "\n");
    let has_formula = text.matches('$').count() > 1;
    let has_link = text.contains(']');
    let mut cell = String::with_capacity(text.len());
    for (at, c) in text.char_indices() {
        let is_in_word = || {
            text[..at].ends_with(char::is_alphanumeric)
                && text[at + 1..].starts_with(char::is_alphanumeric)
        };
        match c {
            '&' => cell.push_str("&amp;"),
            '<' => cell.push_str("&lt;"),
            '>' => cell.push_str("&gt;"),
            '\n' | '\r' => cell.push_str("<br>"),
            '_' if is_in_word() => cell.push(c),
            '[' if !has_link => cell.push(c),
            '$' if !has_formula => cell.push(c),
            '\\' | '|' | '*' | '_' | '`' | '~' | '[' | '$' => cell.extend(['\\', c]),
            _ => cell.push(c),
        }
    }
    cell
}
