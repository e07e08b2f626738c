//! Splits a dump into tokens and the lines of `COPY`. It works on bytes, because the strings of
//! mysqldump also hold BLOBs.

use super::engine::{CHATTER, Engine, is_header, is_trailer};
use super::sql_or_table::has_cr_lines;
use crate::escape::unescape;
use crate::memory;
use crate::message::Message;
use crate::record::{RECORD_BYTES_MAX, too_large};
use encoding_rs::{Encoding, UTF_8};
use std::io::{self, Read};

const PIECE_BYTES: usize = 64 * 1024;
/// The longest tag of a string in dollar quotes, and the part of a comment that is examined.
const LOOKAHEAD_BYTES: usize = 80;
/// MariaDB writes commands for its own client into comments of this version, which no server runs.
const NEVER: &[u8] = b"999999";

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Word,
    /// In the quotes of an identifier.
    Name,
    Text,
    Binary,
    Number,
    Symbol(u8),
    /// The delimiter of statements.
    End,
    EndOfFile,
}

pub struct Lexer<'a> {
    input: Box<dyn Read + 'a>,
    buffer: Vec<u8>,
    at: usize,
    engine: Engine,
    /// Inside of `/*!50003 ... */`, whose content MySQL runs.
    pub is_in_conditional: bool,
    /// A CR ends a comment. In MySQL it does not, unless an editor has ended all lines so.
    ends_at_cr: bool,
    pub line: u64,
    pub delimiter: Vec<u8>,
    /// A backslash begins an escape in ordinary strings.
    pub has_escapes: bool,
    /// That of strings, for the characters that an escape gives by their number.
    pub encoding: &'static Encoding,
    /// The dump begins with the byte order mark of UTF-8.
    pub has_mark: bool,
    /// The comments that begin a dump, and have not been followed by the one that ends it.
    /// pg_dumpall nests them.
    pub open_headers: usize,
    pub has_trailer: bool,
    /// The last line that `rest_of_line` has read ends with a CR.
    pub has_read_cr: bool,
}

fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$' || byte >= 0x80
}

impl<'a> Lexer<'a> {
    pub fn new(input: Box<dyn Read + 'a>, engine: Engine) -> io::Result<Lexer<'a>> {
        let mut lexer = Lexer {
            input,
            buffer: Vec::new(),
            at: 0,
            engine,
            is_in_conditional: false,
            ends_at_cr: true,
            line: 1,
            delimiter: b";".to_vec(),
            has_escapes: engine == Engine::Mysql,
            encoding: UTF_8,
            has_mark: false,
            open_headers: 0,
            has_trailer: false,
            has_read_cr: false,
        };
        let mark = Encoding::for_bom(lexer.ahead(3)?);
        lexer.has_mark = mark.is_some();
        lexer.advance(mark.map_or(0, |(_, length)| length));
        lexer.ends_at_cr =
            engine == Engine::Postgres || has_cr_lines(&String::from_utf8_lossy(&lexer.buffer));
        Ok(lexer)
    }

    /// The next bytes: at least `count`, unless the file ends.
    #[inline]
    fn ahead(&mut self, count: usize) -> io::Result<&[u8]> {
        if self.buffer.len() - self.at < count {
            self.buffer.drain(..self.at);
            self.at = 0;
            self.input.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut self.buffer)?;
        }
        Ok(&self.buffer[self.at..])
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        let passed = &self.buffer[self.at..self.at + count];
        self.line += memchr::memchr_iter(b'\n', passed).count() as u64;
        self.at += count;
    }

    fn eat(&mut self, bytes: &[u8]) -> io::Result<bool> {
        let is_next = self.ahead(bytes.len())?.starts_with(bytes);
        self.advance(if is_next { bytes.len() } else { 0 });
        Ok(is_next)
    }

    fn byte(&mut self) -> Result<u8, Message> {
        let byte = self.ahead(1)?.first().copied().ok_or_else(|| self.cut_off())?;
        self.advance(1);
        Ok(byte)
    }

    pub fn cut_off(&self) -> Message {
        Message::at(self.line, "the dump is cut off: it ends within a statement or its rows")
    }

    /// Appends the bytes before the position that `find` gives. `false`: the file has ended.
    #[inline]
    fn take_until(
        &mut self,
        out: &mut Vec<u8>,
        find: impl Fn(&[u8]) -> Option<usize>,
    ) -> Result<bool, Message> {
        loop {
            let rest = self.ahead(1)?;
            let found = find(rest);
            let has_ended = rest.is_empty();
            let count = found.unwrap_or(rest.len());
            out.extend_from_slice(&rest[..count]);
            if out.len() > RECORD_BYTES_MAX {
                return Err(too_large(self.line));
            }
            memory::reserve_row(out.len())?;
            self.advance(count);
            if found.is_some() || has_ended {
                return Ok(!has_ended);
            }
        }
    }

    fn take_while(&mut self, out: &mut Vec<u8>, keep: impl Fn(u8) -> bool) -> Result<(), Message> {
        self.take_until(out, |rest| rest.iter().position(|byte| !keep(*byte))).map(drop)
    }

    /// Replaces `out` with the rest of the line, without its end. `false`: the file has ended.
    pub fn rest_of_line(&mut self, out: &mut Vec<u8>) -> Result<bool, Message> {
        out.clear();
        let is_whole = self.take_until(out, |rest| memchr::memchr(b'\n', rest))?;
        self.advance(usize::from(is_whole));
        self.has_read_cr = out.pop_if(|last| *last == b'\r').is_some();
        Ok(is_whole)
    }

    /// Between statements, the next line if it is for psql or mysql and not for the server.
    pub fn client_command(&mut self) -> Result<Option<String>, Message> {
        self.skip_blanks(true)?;
        let rest = self.ahead(LOOKAHEAD_BYTES)?;
        let has = |start: &str| {
            rest.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start.as_bytes()))
        };
        if !["\\", "delimiter ", "source "].into_iter().chain(CHATTER).any(has) {
            return Ok(None);
        }
        Ok(Some(String::from_utf8_lossy(&self.line_of_text()?).into_owned()))
    }

    /// The bytes before the end of the line.
    fn line_of_text(&mut self) -> Result<Vec<u8>, Message> {
        let mut line = Vec::new();
        let end = if self.ends_at_cr { b'\r' } else { b'\n' };
        self.take_until(&mut line, |rest| memchr::memchr2(b'\n', end, rest))?;
        line.pop_if(|last| *last == b'\r');
        Ok(line)
    }

    /// Within a statement of MySQL, `--` begins a comment only before white space.
    fn skip_blanks(&mut self, is_between_statements: bool) -> Result<(), Message> {
        let is_mysql = self.engine == Engine::Mysql;
        let mut is_inside = self.is_in_conditional;
        loop {
            match self.ahead(4)? {
                [byte, ..] if byte.is_ascii_whitespace() => self.advance(1),
                [b'-', b'-', b'!'..=b'~' | 0x80.., ..] if is_mysql && !is_between_statements => {
                    break;
                }
                [b'-', b'-', ..] => self.line_comment()?,
                [b'#', ..] if is_mysql => self.line_comment()?,
                [b'*', b'/', ..] if is_inside => {
                    self.advance(2);
                    is_inside = false;
                }
                [b'/', b'*', ..] => {
                    self.advance(2);
                    let mut version = Vec::new();
                    let is_run = is_mysql && (self.eat(b"!")? || self.eat(b"M!")?);
                    if is_run {
                        self.take_while(&mut version, |byte| byte.is_ascii_digit())?;
                    }
                    if !is_run || version == NEVER {
                        self.block_comment(!is_mysql)?;
                    } else {
                        is_inside = true;
                    }
                }
                _ => break,
            }
        }
        self.is_in_conditional = is_inside;
        Ok(())
    }

    fn line_comment(&mut self) -> Result<(), Message> {
        let line = self.line_of_text()?;
        let comment = String::from_utf8_lossy(&line[..line.len().min(LOOKAHEAD_BYTES)]);
        let comment = comment.trim_start_matches(['-', ' ']).trim_end();
        self.open_headers += usize::from(is_header(comment));
        if is_trailer(comment) {
            self.open_headers = self.open_headers.saturating_sub(1);
            self.has_trailer = true;
        }
        Ok(())
    }

    fn block_comment(&mut self, nests: bool) -> Result<(), Message> {
        let mut depth = 1u64;
        while depth > 0 {
            if self.eat(b"*/")? {
                depth -= 1;
            } else if nests && self.eat(b"/*")? {
                depth += 1;
            } else {
                self.byte()?;
            }
        }
        Ok(())
    }

    /// The next token. Its content, without quotes and escapes, is appended to `out`.
    pub fn token(&mut self, out: &mut Vec<u8>) -> Result<Kind, Message> {
        self.skip_blanks(false)?;
        self.ahead(LOOKAHEAD_BYTES)?;
        let rest = &self.buffer[self.at..];
        let is_mysql = self.engine == Engine::Mysql;
        if rest.first() == self.delimiter.first() && rest.starts_with(&self.delimiter) {
            self.advance(self.delimiter.len());
            return Ok(Kind::End);
        }
        let start = out.len();
        Ok(match *rest {
            [] => Kind::EndOfFile,
            [b'\'', ..] => self.string(out, self.has_escapes).map(|()| Kind::Text)?,
            [b'"', ..] => self.quoted(out, is_mysql && self.has_escapes).map(|()| Kind::Name)?,
            [b'`', ..] if is_mysql => self.quoted(out, false).map(|()| Kind::Name)?,
            [prefix @ (b'E' | b'e' | b'B' | b'b' | b'X' | b'x' | b'N' | b'n'), b'\'', ..] => {
                self.advance(1);
                self.string(out, self.has_escapes || prefix.eq_ignore_ascii_case(&b'e'))?;
                match (prefix.to_ascii_lowercase(), is_mysql) {
                    (b'x', true) => self.decode_digits(out, start, 4)?,
                    (b'b', true) => self.decode_digits(out, start, 1)?,
                    (b'x', false) => self.spell_bits(out, start)?,
                    // Its type is `character`, which loses its padding in any other type.
                    (b'n', false) => {
                        out.truncate(start + without_padding(&out[start..]).len());
                        Kind::Text
                    }
                    _ => Kind::Text,
                }
            }
            [b'U' | b'u', b'&', quote @ (b'\'' | b'"'), ..] if !is_mysql => {
                self.advance(2);
                self.unicode_quoted(out)?;
                if quote == b'"' { Kind::Name } else { Kind::Text }
            }
            [b'0', base @ (b'x' | b'b'), digit, ..] if is_mysql && digit.is_ascii_hexdigit() => {
                self.advance(2);
                self.take_while(out, |byte| byte.is_ascii_hexdigit())?;
                self.decode_digits(out, start, if base == b'x' { 4 } else { 1 })?
            }
            // Some tools write an empty BLOB so.
            [b'0', b'x', ..] if is_mysql => {
                self.advance(2);
                Kind::Binary
            }
            [b'0', base @ (b'x' | b'X' | b'o' | b'O' | b'b' | b'B'), ..] if !is_mysql => {
                self.advance(2);
                self.based_integer(out, base)?
            }
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => self.number(out)?,
            [b'$', ..] if !is_mysql => self.dollar_quoted(out)?,
            [byte, ..] if is_word_byte(byte) => {
                // `END$$` ends a routine whose delimiter is `$$`.
                let end = self.delimiter[0];
                self.take_while(out, |next| is_word_byte(next) && (next != end || byte == end))?;
                Kind::Word
            }
            [byte, ..] => {
                self.advance(1);
                Kind::Symbol(byte)
            }
        })
    }

    fn number(&mut self, out: &mut Vec<u8>) -> Result<Kind, Message> {
        self.take_while(out, |byte| byte.is_ascii_digit() || byte == b'.')?;
        while self.engine == Engine::Postgres && self.eat(b"_")? {
            self.take_while(out, |byte| byte.is_ascii_digit() || byte == b'.')?;
        }
        if let [e @ (b'e' | b'E'), next @ (b'+' | b'-' | b'0'..=b'9'), ..] = *self.ahead(2)? {
            out.extend([e, next]);
            self.advance(2);
            self.take_while(out, |byte| byte.is_ascii_digit())?;
        }
        Ok(Kind::Number)
    }

    /// Reads the digits behind PostgreSQL's `0x`, `0o` or `0b`, and appends decimal ones.
    fn based_integer(&mut self, out: &mut Vec<u8>, base: u8) -> Result<Kind, Message> {
        let mut digits = Vec::new();
        self.take_while(&mut digits, is_word_byte)?;
        let radix = match base.to_ascii_lowercase() {
            b'x' => 16,
            b'o' => 8,
            _ => 2,
        };
        let value = u128::from_str_radix(&String::from_utf8_lossy(&digits).replace('_', ""), radix);
        out.extend(value.map_err(|_| self.invalid("number"))?.to_string().bytes());
        Ok(Kind::Number)
    }

    /// Strings with only white space between them are one.
    fn string(&mut self, out: &mut Vec<u8>, has_escapes: bool) -> Result<(), Message> {
        loop {
            self.quoted(out, has_escapes)?;
            let is_mysql = self.engine == Engine::Mysql;
            let rest = self.ahead(LOOKAHEAD_BYTES)?;
            let gap =
                rest.iter().take(LOOKAHEAD_BYTES - 1).take_while(|it| it.is_ascii_whitespace());
            let gap = gap.count();
            if rest.get(gap) != Some(&b'\'') || !is_mysql && !rest[..gap].contains(&b'\n') {
                return Ok(());
            }
            self.advance(gap);
        }
    }

    /// `U&'d\0061t\+000061'`, perhaps with `UESCAPE '!'` behind it.
    fn unicode_quoted(&mut self, out: &mut Vec<u8>) -> Result<(), Message> {
        let mut text = Vec::new();
        let mut escape = Vec::new();
        self.quoted(&mut text, false)?;
        self.skip_blanks(false)?;
        if self.ahead(7)?.get(..7).is_some_and(|it| it.eq_ignore_ascii_case(b"uescape")) {
            self.advance(7);
            self.skip_blanks(false)?;
            self.quoted(&mut escape, false)?;
        }
        let escape = escape.first().copied().unwrap_or(b'\\');
        let mut rest = &text[..];
        while let Some(at) = memchr::memchr(escape, rest) {
            out.extend(&rest[..at]);
            rest = &rest[at..];
            if rest.get(1) == Some(&escape) {
                out.push(escape);
                rest = &rest[2..];
            } else {
                let found = code_point(rest, &[(&[escape, b'+'], 6), (&[escape], 4)]);
                rest = &rest[self.push_character(found, out)?..];
            }
        }
        out.extend(rest);
        Ok(())
    }

    /// Takes the result of `code_point`, and gives its length.
    fn push_character(
        &self,
        found: Option<(char, usize)>,
        out: &mut Vec<u8>,
    ) -> Result<usize, Message> {
        let (character, count) = found.ok_or_else(|| self.invalid("Unicode escape"))?;
        match self.encoding.encode(character.encode_utf8(&mut [0; 4])) {
            (bytes, _, false) => out.extend(bytes.iter()),
            _ => return Err(self.invalid(&format!("character for {}", self.encoding.name()))),
        }
        Ok(count)
    }

    fn invalid(&self, what: &str) -> Message {
        Message::at(self.line, format!("invalid {what}"))
    }

    fn quoted(&mut self, out: &mut Vec<u8>, has_escapes: bool) -> Result<(), Message> {
        let quote = self.byte()?;
        let escape = if has_escapes { b'\\' } else { quote };
        loop {
            self.take_until(out, |rest| memchr::memchr2(quote, escape, rest))?;
            let is_unicode = self.engine == Engine::Postgres
                && matches!(self.ahead(LOOKAHEAD_BYTES)?, [b'\\', b'u' | b'U', ..]);
            if is_unicode {
                let found = code_point(&self.buffer[self.at..], &[(b"\\u", 4), (b"\\U", 8)]);
                let count = self.push_character(found, out)?;
                self.advance(count);
            } else if self.byte()? != quote {
                let engine = self.engine;
                let count = unescape(engine, self.ahead(4)?, out);
                self.advance(count);
            } else if self.eat(&[quote])? {
                out.push(quote);
            } else {
                return Ok(());
            }
        }
    }

    /// `$body$ ... $body$`, or a lone `$` as in `$1`.
    fn dollar_quoted(&mut self, out: &mut Vec<u8>) -> Result<Kind, Message> {
        let rest = &self.buffer[self.at..];
        let is_tag = |byte: &&u8| **byte != b'$' && is_word_byte(**byte);
        let end = 1 + rest[1..].iter().take(LOOKAHEAD_BYTES - 2).take_while(is_tag).count();
        if rest.get(end) != Some(&b'$') || rest[1].is_ascii_digit() {
            self.advance(1);
            return Ok(Kind::Symbol(b'$'));
        }
        let tag = rest[..=end].to_vec();
        self.advance(tag.len());
        loop {
            self.take_until(out, |rest| memchr::memchr(b'$', rest))?;
            if self.eat(&tag)? {
                return Ok(Kind::Text);
            }
            out.push(self.byte()?);
        }
    }

    /// Makes bytes of digits that have so many `bits` each. The first byte may lack some.
    fn decode_digits(&self, out: &mut Vec<u8>, start: usize, bits: u32) -> Result<Kind, Message> {
        let byte = |digits: &[u8]| {
            let add = |sum: u32, it: &u8| Some(sum << bits | char::from(*it).to_digit(1 << bits)?);
            digits.iter().try_fold(0, add).map(|sum| sum as u8)
        };
        let bytes: Option<Vec<u8>> =
            out[start..].rchunks(8 / bits as usize).rev().map(byte).collect();
        out.splice(start.., bytes.ok_or_else(|| self.invalid("digit in a binary string"))?);
        Ok(Kind::Binary)
    }

    /// In PostgreSQL, `X'1F'` is the bit string `00011111`.
    fn spell_bits(&self, out: &mut Vec<u8>, start: usize) -> Result<Kind, Message> {
        let spelled = |digit: &u8| Some(format!("{:04b}", char::from(*digit).to_digit(16)?));
        let bits: Option<String> = out[start..].iter().map(spelled).collect();
        out.splice(start.., bits.ok_or_else(|| self.invalid("digit in a bit string"))?.bytes());
        Ok(Kind::Text)
    }
}

pub fn without_padding(text: &[u8]) -> &[u8] {
    &text[..text.iter().rposition(|byte| *byte != b' ').map_or(0, |last| last + 1)]
}

/// The character of the escape that `text` begins with, or of a surrogate pair, and the bytes that
/// spell it. Each of the `forms` is a prefix and a count of hexadecimal digits.
fn code_point(text: &[u8], forms: &[(&[u8], usize)]) -> Option<(char, usize)> {
    let unit = |text: &[u8]| {
        let (prefix, count) = forms.iter().find(|(prefix, _)| text.starts_with(prefix))?;
        let digits = str::from_utf8(text[prefix.len()..].get(..*count)?).ok()?;
        Some((u32::from_str_radix(digits, 16).ok()?, prefix.len() + count))
    };
    let (first, length) = unit(text)?;
    char::from_u32(first).map(|character| (character, length)).or_else(|| {
        let (second, more) = unit(&text[length..])?;
        let pair = [u16::try_from(first).ok()?, u16::try_from(second).ok()?];
        Some((char::decode_utf16(pair).next()?.ok()?, length + more))
    })
}
