//! Distinguishes the escapes of PostgreSQL's `COPY` and MySQL's `INTO OUTFILE` from the backslashes
//! of Windows paths.
//!
//! Escapes are assumed if every backslash is one that these servers write, and one of these holds:
//!
//! - A field is `\N`.
//! - The separator is a tab, and the file has both `\\` and an escaped tab, line end or separator.
//! - All rows have the same number of fields only if the escapes are decoded.
//!
//! An ambiguous file is a question.

use super::text::Text;
use std::io;

const DELIMITERS: &[u8] = b"\t\n\r,;|";
/// So many bytes on each side of a backslash show what it is.
const CONTEXT_BYTES: usize = 80;

/// The kinds of backslashes that a file has.
#[derive(Default)]
pub struct Backslashes {
    /// A field is `\N`.
    pub nulls: bool,
    /// As in `C:\\temp`, or in the bytes `\\x00`.
    pub doubled: bool,
    /// `\n`, `\r` or `\t`.
    pub letters: bool,
    /// Before a separator or the end of a line.
    pub delimiters: bool,
    pub quotes: bool,
    /// As in `C:\temp` or `\\server\temp`. An escaped text may have them by chance.
    pub paths: bool,
    /// Neither server writes such a one.
    pub foreign: bool,
    pub any: bool,
    /// Not all of them are those of `\N`.
    pub others: bool,
    /// The lines do not end with a bare CR.
    pub has_line_feeds: bool,
}

impl Backslashes {
    /// Reads the whole file, because the first backslash may be in its last line.
    pub fn of(mut text: Text) -> io::Result<Backslashes> {
        let mut seen = Backslashes::default();
        let mut at = 0;
        loop {
            let rest = text.rest();
            let bytes = rest.as_bytes();
            seen.has_line_feeds = seen.has_line_feeds || bytes.contains(&b'\n');
            let margin = if text.is_complete { 0 } else { CONTEXT_BYTES };
            let end = bytes.len().saturating_sub(margin);
            while let Some(found) = bytes.get(at..end).and_then(|it| memchr::memchr(b'\\', it)) {
                seen.take(&bytes[..at + found], &bytes[at + found + 1..]);
                at += found + 2;
            }
            let done = rest.floor_char_boundary(end.saturating_sub(CONTEXT_BYTES));
            at = at.max(end) - done;
            text.advance(done);
            if !text.extend()? {
                return Ok(seen);
            }
        }
    }

    fn take(&mut self, before: &[u8], behind: &[u8]) {
        let is_edge = |byte: Option<&u8>| byte.is_none_or(|byte| DELIMITERS.contains(byte));
        let is_word = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
        let is_drive = matches!(before, [start @ .., letter, b':']
            if letter.is_ascii_alphabetic() && !is_word(start.last()));
        self.any = true;
        self.paths |= is_drive && behind.first() != Some(&b'\\');
        match behind {
            [b'N', rest @ ..] if is_edge(before.last()) && is_edge(rest.first()) => {
                self.nulls = true;
                return;
            }
            [b'\\', b'x', a, b, ..] if a.is_ascii_hexdigit() && b.is_ascii_hexdigit() => {
                self.doubled = true;
            }
            [b'\\', ..] if is_drive || is_word(before.last()) => self.doubled = true,
            [b'\\', rest @ ..] => {
                let is_host = |byte: &&u8| byte.is_ascii_alphanumeric() || b".-_$".contains(byte);
                let host = rest.iter().take_while(is_host).count();
                self.paths |=
                    host > 0 && matches!(rest[host..], [b'\\', next, ..] if next != b'\\');
            }
            [b'n' | b'r' | b't', ..] => self.letters = true,
            [b'b' | b'f' | b'v' | b'0', ..] => {}
            [b'.', rest @ ..] if before.ends_with(b"\n") && is_edge(rest.first()) => return,
            [b'"' | b'\'', ..] => self.quotes = true,
            [byte, ..] if DELIMITERS.contains(byte) => self.delimiters = true,
            _ => self.foreign = true,
        }
        self.others = true;
    }
}
