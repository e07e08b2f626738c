//! The options of PostgreSQL's `COPY ... FROM stdin`, and the rows in its text and CSV formats.

use super::charset;
use super::engine::Engine;
use super::lexer::{Kind, Lexer};
use super::reader::{Literal, Row};
use super::tokens::Words;
use super::value::boolean;
use crate::escape::unescape;
use crate::message::Message;
use crate::record::{RECORD_BYTES_MAX, too_large};
use encoding_rs::Encoding;
use std::ops::Range;

/// `None` stands for the default of the format.
#[derive(Default)]
pub struct CopyFormat {
    pub has_header: bool,
    pub encoding: Option<&'static Encoding>,
    is_csv: bool,
    delimiter: Option<u8>,
    quote: Option<u8>,
    escape: Option<u8>,
    null: Option<Vec<u8>>,
    default: Option<Vec<u8>>,
    /// The fields in which the text for NULL counts also in quotes, and in which it never does.
    force_null: Vec<Range<usize>>,
    force_not_null: Vec<Range<usize>>,
}

/// The positions of `*`, `(a, b)` or `a, b` among the columns.
fn positions(words: &mut Words, columns: &[String]) -> Option<Vec<Range<usize>>> {
    if words.symbol(b'*') {
        return Some(std::iter::once(0..usize::MAX).collect());
    }
    let mut group = words.group();
    let names = group.as_mut().unwrap_or(words);
    let mut found = Vec::new();
    while found.is_empty() || names.symbol(b',') {
        let name = names.identifier()?;
        found.push(columns.iter().position(|it| *it == name).map(|at| at..at + 1)?);
    }
    Some(found)
}

impl CopyFormat {
    /// Reads the words behind `stdin`, in the old syntax or in parentheses. An error has the words
    /// from the option on that is not supported.
    pub fn parse<'a>(mut words: Words<'a>, columns: &[String]) -> Result<CopyFormat, Words<'a>> {
        let mut format = CopyFormat::default();
        while !words.is_empty() {
            words.eat_any(&["with", "using"]);
            let before = words;
            for mut item in words.group().into_iter().flat_map(Words::list) {
                let whole = item;
                format
                    .option(&mut item, columns, true)
                    .filter(|()| item.is_empty())
                    .ok_or(whole)?;
            }
            if !words.is_empty() && words.0.len() == before.0.len() {
                format.option(&mut words, columns, false).ok_or(before)?;
            }
        }
        Ok(format)
    }

    fn option(&mut self, words: &mut Words, columns: &[String], is_listed: bool) -> Option<()> {
        let name = words.eat_any(&["force not null", "force null"]).map(|it| it.replace(' ', "_"));
        let name = name.or_else(|| words.identifier())?;
        words.eat("as");
        let mut value = || words.take().filter(|it| is_listed || it.kind == Kind::Text);
        let byte = |bytes: &[u8]| bytes.first().copied().filter(|_| bytes.len() == 1);
        match name.as_str() {
            "csv" => self.is_csv = true,
            "format" => self.is_csv = ["text", "csv"].iter().position(same(value()?.text()))? == 1,
            "delimiter" | "delimiters" => self.delimiter = Some(byte(&value()?.bytes)?),
            "quote" => self.quote = Some(byte(&value()?.bytes)?),
            "escape" => self.escape = Some(byte(&value()?.bytes)?),
            "null" => self.null = Some(value()?.bytes.clone()),
            "default" => self.default = Some(value()?.bytes.clone()),
            "encoding" => self.encoding = Some(charset::named(value()?.text())?),
            "header" => {
                let value = if is_listed { value() } else { None };
                self.has_header = match value {
                    Some(it) if !it.text().eq_ignore_ascii_case("match") => boolean(&it.bytes)?,
                    _ => true,
                };
            }
            "force_null" => self.force_null = positions(words, columns)?,
            "force_not_null" => self.force_not_null = positions(words, columns)?,
            "on_error" if same(value()?.text())(&"stop") => {}
            "freeze" | "log_verbosity" if is_listed => _ = value(),
            "freeze" | "log_verbosity" => {}
            _ => return None,
        }
        Some(())
    }

    /// Adds the fields of `line` to the row. In CSV, a field in quotes may take more lines.
    pub fn read(
        &self,
        line: &mut Vec<u8>,
        lexer: &mut Lexer,
        row: &mut Row,
    ) -> Result<(), Message> {
        let delimiter = self.delimiter.unwrap_or(if self.is_csv { b',' } else { b'\t' });
        let null = self.null.as_deref().unwrap_or(if self.is_csv { b"" } else { b"\\N" });
        let mut at = 0;
        let mut field = 0;
        while at <= line.len() {
            let from = at;
            let start = row.bytes.len();
            let mut is_quoted = false;
            at = match self.is_csv {
                true => self.csv_field(line, at, delimiter, lexer, row, &mut is_quoted)?,
                false => text_field(line, at, delimiter, &mut row.bytes),
            };
            let text = if self.is_csv { &row.bytes[start..] } else { &line[from..at] };
            let is_in = |fields: &[Range<usize>]| fields.iter().any(|it| it.contains(&field));
            let may_be_null =
                if is_quoted { is_in(&self.force_null) } else { !is_in(&self.force_not_null) };
            let literal = match text {
                _ if text == null && may_be_null => Literal::Null,
                _ if !is_quoted && self.default.as_deref() == Some(text) => Literal::Default,
                _ => Literal::Text,
            };
            if literal != Literal::Text {
                row.bytes.truncate(start);
            }
            row.end_field(literal)?;
            at += 1;
            field += 1;
        }
        Ok(())
    }

    /// Gives the end of the field. As in PostgreSQL, quotes may begin anywhere in it.
    fn csv_field(
        &self,
        line: &mut Vec<u8>,
        mut at: usize,
        delimiter: u8,
        lexer: &mut Lexer,
        row: &mut Row,
        is_quoted: &mut bool,
    ) -> Result<usize, Message> {
        let quote = self.quote.unwrap_or(b'"');
        let escape = self.escape.unwrap_or(quote);
        let mut is_inside = false;
        loop {
            match line[at..] {
                [] if is_inside => {
                    row.bytes.extend_from_slice(if lexer.has_read_cr { b"\r\n" } else { b"\n" });
                    if row.bytes.len() > RECORD_BYTES_MAX {
                        return Err(too_large(row.line));
                    }
                    if !lexer.rest_of_line(line)? {
                        return Err(Message::at(
                            row.line,
                            "a quote in this row of COPY has no end",
                        ));
                    }
                    at = 0;
                    continue;
                }
                [] => return Ok(at),
                [byte, ..] if byte == delimiter && !is_inside => return Ok(at),
                [byte, next, ..]
                    if is_inside && byte == escape && [escape, quote].contains(&next) =>
                {
                    row.bytes.push(next);
                    at += 1;
                }
                [byte, ..] if byte == quote => {
                    is_inside = !is_inside;
                    *is_quoted = true;
                }
                [byte, ..] => row.bytes.push(byte),
            }
            at += 1;
        }
    }
}

fn same(text: &str) -> impl Fn(&&str) -> bool {
    move |word| word.eq_ignore_ascii_case(text)
}

/// Appends the value that begins at a position, and gives its end.
#[inline]
fn text_field(line: &[u8], mut at: usize, delimiter: u8, out: &mut Vec<u8>) -> usize {
    loop {
        let end = memchr::memchr2(delimiter, b'\\', &line[at..]).map_or(line.len(), |it| at + it);
        out.extend_from_slice(&line[at..end]);
        if line.get(end) != Some(&b'\\') {
            return end;
        }
        at = end + 1 + unescape(Engine::Postgres, &line[end + 1..], out);
    }
}
