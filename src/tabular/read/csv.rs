//! Reads CSV. Unlike the usual libraries it tells `""` from an empty field, allows spaces around
//! quotes, and keeps quotes that do not enclose a field, as in `"Heroes" live`.

use super::text::{Text, line_ends};
use crate::tabular::message::Message;
use crate::tabular::options::Quote;
use crate::tabular::record::{FIELDS_MAX, Kind, RECORD_BYTES_MAX, Record, Visit, too_large};

#[derive(Clone, Copy, Debug, Default)]
pub struct Dialect {
    /// `None`: there is one column.
    pub separator: Option<u8>,
    pub quote: Quote,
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
    let (mut record, mut line) = (Record::default(), 1);
    if let Some((_, bytes)) = declared_separator(text.rest()) {
        text.advance(bytes);
        line += 1;
    }
    // Programs of DOS end a file with Ctrl-Z.
    while !(text.is_complete && matches!(text.rest(), "" | "\x1a")) {
        record.reset(line);
        match dialect.record(text.rest(), text.is_complete, &mut record)? {
            Some((bytes, lines)) => {
                text.advance(bytes);
                line += lines;
                if !visit(&record)? {
                    break;
                }
            }
            None if text.rest().len() > RECORD_BYTES_MAX => return Err(too_large(line)),
            None => drop(text.extend()?),
        }
    }
    Ok(())
}

impl Dialect {
    /// Reads the first record, and gives its bytes and lines. `None`: it needs more text.
    fn record(
        self,
        text: &str,
        is_all: bool,
        record: &mut Record,
    ) -> Result<Option<(usize, u64)>, Message> {
        let (bytes, separator) = (text.as_bytes(), self.separator.unwrap_or(b'\n'));
        let is_end = |byte: &u8| *byte == separator || *byte == b'\n' || *byte == b'\r';
        let behind_run =
            |at: usize| at + bytes[at..].iter().take_while(|byte| **byte == b' ').count();
        let behind_spaces = |at: usize| if separator == b' ' { at } else { behind_run(at) };
        let quote = if self.quote == Quote::Single { b'\'' } else { b'"' };
        let (mut at, mut lines) = (0, 1);
        while record.len() < FIELDS_MAX {
            if self.trims && separator == b' ' {
                at = behind_run(at);
            }
            let (open, mut end) = (behind_spaces(at), None);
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
                    None if separator == b'\t' => {}
                    None => {
                        let error = Message::at(record.line + lines - 1, "a quote has no end");
                        return Err(error.hint("quote", "none", "reads quotes as text"));
                    }
                }
                record.has_stray_quote |= end.is_none();
            }
            let end = end.unwrap_or_else(|| {
                let end = bytes[at..].iter().position(is_end).map_or(bytes.len(), |n| at + n);
                let field = if self.trims { text[at..end].trim() } else { &text[at..end] };
                match field.as_bytes() {
                    [] => record.push(Kind::Null, ""),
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
                // Python on Windows writes this, unless it is told not to.
                [b'\r', b'\r', b'\n', ..] => return Ok(Some((end + 3, lines))),
                [b'\r', b'\n', ..] => return Ok(Some((end + 2, lines))),
                [b'\r' | b'\n', ..] => return Ok(Some((end + 1, lines))),
                _ => at = end + 1,
            }
        }
        Err(too_large(record.line))
    }

    fn escape(self, quote: u8) -> u8 {
        if self.quote == Quote::Backslash { b'\\' } else { quote }
    }

    /// Where the quote at `open` is closed, and whether there are escapes before.
    fn closing(self, bytes: &[u8], open: usize) -> Option<(usize, bool)> {
        let (quote, mut at, mut has_escapes) = (bytes[open], open + 1, false);
        let escape = self.escape(quote);
        loop {
            at += memchr::memchr2(quote, escape, bytes.get(at..)?)?;
            if bytes[at] == quote && (escape != quote || bytes.get(at + 1) != Some(&quote)) {
                return Some((at, has_escapes));
            }
            (at, has_escapes) = (at + 2, true);
        }
    }

    fn unescaped(self, inner: &str, quote: u8) -> String {
        let (escape, quote) = (char::from(self.escape(quote)), char::from(quote));
        let (mut text, mut chars) = (String::with_capacity(inner.len()), inner.chars().peekable());
        while let Some(c) = chars.next() {
            text.push(
                chars.next_if(|next| c == escape && [escape, quote].contains(next)).unwrap_or(c),
            );
        }
        text
    }
}
