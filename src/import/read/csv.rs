//! Reads CSV. Unlike the usual libraries it tells `""` from an empty field, allows spaces around
//! quotes, and keeps quotes that do not enclose a field, as in `"Heroes" live`.

use super::text::{Text, line_ends};
use crate::escape::decoded;
use crate::memory;
use crate::message::Message;
use crate::options::Quote;
use crate::record::{FIELDS_MAX, Kind, RECORD_BYTES_MAX, Record, Visit, too_large};

/// Remarks directly below a table are hardly longer.
const REMARKS_BYTES_MAX: usize = 512;

#[derive(Clone, Copy, Debug, Default)]
pub struct Dialect {
    /// `None`: there is one column.
    pub separator: Option<u8>,
    pub quote: Quote,
    /// A backslash starts an escape, and only `\N` is NULL.
    pub escapes: bool,
    /// The only escape is `\N`, so quotes are doubled as in any CSV.
    pub only_nulls: bool,
    /// A CR without an LF is part of a field, since MySQL does not escape it.
    pub keeps_cr: bool,
    /// Spaces around a field without quotes are no part of it.
    /// If spaces separate, several count as one.
    pub trims: bool,
    /// Even numbers have quotes, so `""` is the only way to write NULL.
    pub quotes_all: bool,
}

/// The separator that Excel names in a first line `sep=;`, and the bytes of that line.
pub fn declared_separator(text: &str) -> Option<(u8, usize)> {
    let end = text.find(['\r', '\n'])?;
    let line = text[..end].trim_matches('"').as_bytes();
    let (word, [separator, ..]) = line.split_at_checked(4)? else { return None };
    let bytes = end + 1 + usize::from(text[end..].starts_with("\r\n"));
    (word.eq_ignore_ascii_case(b"sep=") && separator.is_ascii()).then_some((*separator, bytes))
}

pub fn read(mut text: Text, dialect: Dialect, visit: &mut Visit) -> Result<(), Message> {
    let mut record = Record::default();
    let mut line = 1;
    if let Some((_, bytes)) = declared_separator(text.rest()) {
        text.advance(bytes);
        line += 1;
    }
    // Programs of DOS end a file with Ctrl-Z.
    while !(text.is_complete && matches!(text.rest(), "" | "\x1a")) {
        record.reset(line);
        match dialect.record(text.rest(), text.is_complete, &mut record)? {
            Some((bytes, _)) if bytes > RECORD_BYTES_MAX => return Err(too_large(line)),
            Some((bytes, lines)) => {
                // Older clients of PostgreSQL end the data with this line.
                let is_marker = dialect.escapes && text.rest()[..bytes].trim_end() == "\\.";
                text.advance(bytes);
                line += lines;
                let rest = text.rest().as_bytes();
                record.may_be_last = rest.len() <= REMARKS_BYTES_MAX
                    || rest[0] <= b'\r'
                    || Some(rest[0]) == dialect.separator;
                if !is_marker && !visit(&record)? {
                    break;
                }
            }
            None if text.rest().len() > RECORD_BYTES_MAX => return Err(too_large(line)),
            None => {
                memory::reserve_row(text.rest().len())?;
                text.extend()?;
            }
        }
    }
    Ok(())
}

fn push_decoded(record: &mut Record, field: &str) -> Result<(), Message> {
    let value = decoded(field).ok_or_else(|| {
        let error = Message::at(record.line, "the bytes of an escape are not UTF-8");
        error.hint("escapes", "no", "keeps all backslashes")
    })?;
    record.push(Kind::Quoted, &value);
    Ok(())
}

/// Whether the first lines are whole rows of tabs, and not the start of one huge field.
fn starts_with_rows(text: &str) -> bool {
    let mut tabs = text.lines().filter(|it| !it.is_empty()).map(|it| it.matches('\t').count());
    tabs.next().is_some_and(|first| first > 0 && tabs.next() == Some(first))
}

impl Dialect {
    /// Reads the first record, and gives its bytes and lines. `None`: it needs more text.
    fn record(
        self,
        text: &str,
        is_all: bool,
        record: &mut Record,
    ) -> Result<Option<(usize, u64)>, Message> {
        let bytes = text.as_bytes();
        let separator = self.separator.unwrap_or(b'\n');
        let is_end = |byte: &u8| *byte == separator || *byte == b'\n' || *byte == b'\r';
        let behind_run =
            |at: usize| at + bytes[at..].iter().take_while(|byte| **byte == b' ').count();
        let behind_spaces = |at: usize| if separator == b' ' { at } else { behind_run(at) };
        let quote = if self.quote == Quote::Single { b'\'' } else { b'"' };
        let mut at = 0;
        let mut lines = 1;
        while record.len() < FIELDS_MAX {
            if self.trims && separator == b' ' {
                at = behind_run(at);
            }
            let open = behind_spaces(at);
            let mut end = None;
            if bytes.get(open) == Some(&quote) && self.quote != Quote::None {
                match self.closing(bytes, open) {
                    Some((close, has_escapes)) => {
                        end = Some(behind_spaces(close + 1))
                            .filter(|end| bytes.get(*end).is_none_or(is_end));
                        if end.is_some() {
                            let inner = &text[open + 1..close];
                            lines += line_ends(inner);
                            record.has_padded_quote |= open > at;
                            match has_escapes {
                                true if self.decodes() => push_decoded(record, inner)?,
                                true => record.push(Kind::Quoted, &self.unescaped(inner, quote)),
                                false if self.quotes_all && inner.is_empty() => {
                                    record.push(Kind::Null, "")
                                }
                                false => record.push(Kind::Quoted, inner),
                            }
                        }
                    }
                    None if !is_all && text.len() <= RECORD_BYTES_MAX => return Ok(None),
                    // Most programs that write tabs know no quoting.
                    None if separator == b'\t' && (is_all || starts_with_rows(text)) => {}
                    None if !is_all => {
                        let effect = "reads quotes as text, if this one has no end";
                        return Err(too_large(record.line).hint("quote", "none", effect));
                    }
                    None => {
                        let error = Message::at(record.line + lines - 1, "a quote has no end");
                        return Err(error.hint("quote", "none", "reads quotes as text"));
                    }
                }
                record.has_stray_quote |= end.is_none();
            }
            if end.is_none() && self.escapes {
                let stop = self.escaped_end(bytes, at);
                if stop == bytes.len() && !is_all {
                    return Ok(None);
                }
                lines += memchr::memchr_iter(b'\n', &bytes[at..stop]).count() as u64;
                let field = if self.trims { text[at..stop].trim() } else { &text[at..stop] };
                record.is_explicit |= field == "\\N";
                match field {
                    "\\N" => record.push(Kind::Null, ""),
                    _ if field.is_empty() || self.decodes() && field.contains('\\') => {
                        push_decoded(record, field)?
                    }
                    _ => record.push(Kind::Bare, field),
                }
                end = Some(stop);
            }
            let end = end.unwrap_or_else(|| {
                let end = memchr::memchr3(separator, b'\n', b'\r', &bytes[at..]);
                let end = end.map_or(bytes.len(), |n| at + n);
                let field = if self.trims { text[at..end].trim() } else { &text[at..end] };
                match field.as_bytes() {
                    [] => {
                        record.has_bare_null = true;
                        record.push(Kind::Null, "");
                    }
                    // Exports for Excel protect leading zeros in this way.
                    [b'=', b'"', digits @ .., b'"']
                        if self.quote != Quote::None
                            && digits.iter().all(u8::is_ascii_alphanumeric) =>
                    {
                        record.push(Kind::Text, &field[2..field.len() - 1]);
                    }
                    _ => record.push(Kind::Bare, field),
                }
                end
            });
            match bytes[end..] {
                [] | [b'\r'] | [b'\r', b'\r'] if !is_all => return Ok(None),
                [] => return Ok(Some((end, lines))),
                // Python on Windows writes this, by default.
                [b'\r', b'\r', b'\n', ..] => return Ok(Some((end + 3, lines))),
                [b'\r', b'\n', ..] => return Ok(Some((end + 2, lines))),
                [b'\r' | b'\n', ..] => return Ok(Some((end + 1, lines))),
                _ => at = end + 1,
            }
        }
        Err(too_large(record.line))
    }

    /// The end of a field without quotes that may have escapes.
    fn escaped_end(self, bytes: &[u8], mut at: usize) -> usize {
        loop {
            at += match bytes[at..] {
                [b'\\', b'\r', b'\n', ..] if self.decodes() => 3,
                [b'\\', _, ..] if self.decodes() => 2,
                [b'\r', next, ..] if self.keeps_cr && next != b'\n' => 1,
                [] | [b'\r' | b'\n', ..] => return at,
                [byte, ..] if Some(byte) == self.separator => return at,
                _ => 1,
            };
        }
    }

    fn decodes(self) -> bool {
        self.escapes && !self.only_nulls
    }

    fn escape(self, quote: u8) -> u8 {
        if self.quote == Quote::Backslash || self.decodes() { b'\\' } else { quote }
    }

    /// Where the quote at `open` is closed, and whether there are escapes before.
    fn closing(self, bytes: &[u8], open: usize) -> Option<(usize, bool)> {
        let quote = bytes[open];
        let mut at = open + 1;
        let mut has_escapes = false;
        let escape = self.escape(quote);
        loop {
            at += memchr::memchr2(quote, escape, bytes.get(at..)?)?;
            if bytes[at] == quote && (escape != quote || bytes.get(at + 1) != Some(&quote)) {
                return Some((at, has_escapes));
            }
            at += 2;
            has_escapes = true;
        }
    }

    fn unescaped(self, inner: &str, quote: u8) -> String {
        let escape = char::from(self.escape(quote));
        let quote = char::from(quote);
        let mut text = String::with_capacity(inner.len());
        let mut chars = inner.chars().peekable();
        while let Some(c) = chars.next() {
            text.push(
                chars.next_if(|next| c == escape && [escape, quote].contains(next)).unwrap_or(c),
            );
        }
        text
    }
}
