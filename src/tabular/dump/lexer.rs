//! Splits a dump into tokens and the lines of `COPY`. It works on bytes, because the strings of
//! mysqldump also hold BLOBs.

use super::engine::{CHATTER, Engine, is_header, is_trailer};
use crate::tabular::escape::unescape;
use crate::tabular::message::Message;
use crate::tabular::record::{RECORD_BYTES_MAX, too_large};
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
    is_in_conditional: bool,
    pub line: u64,
    pub delimiter: Vec<u8>,
    /// A backslash begins an escape in ordinary strings.
    pub has_escapes: bool,
    /// The comment that begins a dump has not been followed by the one that ends it.
    pub lacks_trailer: bool,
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
            line: 1,
            delimiter: b";".to_vec(),
            has_escapes: engine == Engine::Mysql,
            lacks_trailer: false,
        };
        lexer.eat(b"\xef\xbb\xbf")?;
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
        self.line += passed.iter().filter(|byte| **byte == b'\n').count() as u64;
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
            let (found, has_ended) = (find(rest), rest.is_empty());
            let count = found.unwrap_or(rest.len());
            out.extend_from_slice(&rest[..count]);
            if out.len() > RECORD_BYTES_MAX {
                return Err(too_large(self.line));
            }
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
        out.pop_if(|last| *last == b'\r');
        Ok(is_whole)
    }

    /// Between statements, the next line if it is for psql or mysql and not for the server.
    pub fn client_command(&mut self) -> Result<Option<String>, Message> {
        self.skip_blanks()?;
        let rest = self.ahead(LOOKAHEAD_BYTES)?;
        let mut starts = ["\\", "DELIMITER ", "delimiter "].into_iter().chain(CHATTER);
        if !starts.any(|start| rest.starts_with(start.as_bytes())) {
            return Ok(None);
        }
        let mut line = Vec::new();
        self.rest_of_line(&mut line)?;
        Ok(Some(String::from_utf8_lossy(&line).into_owned()))
    }

    fn skip_blanks(&mut self) -> Result<(), Message> {
        let (is_mysql, mut is_inside) = (self.engine == Engine::Mysql, self.is_in_conditional);
        loop {
            match self.ahead(4)? {
                [byte, ..] if byte.is_ascii_whitespace() => self.advance(1),
                [b'-', b'-', ..] => self.line_comment()?,
                [b'#', ..] if is_mysql => self.line_comment()?,
                [b'*', b'/', ..] if is_inside => {
                    self.advance(2);
                    is_inside = false;
                }
                [b'/', b'*', ..] => {
                    self.advance(2);
                    let mut version = Vec::new();
                    if is_mysql && (self.eat(b"!")? || self.eat(b"M!")?) {
                        self.take_while(&mut version, |byte| byte.is_ascii_digit())?;
                    }
                    if version.is_empty() || version == NEVER {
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
        let mut line = Vec::new();
        self.rest_of_line(&mut line)?;
        let comment = String::from_utf8_lossy(&line[..line.len().min(LOOKAHEAD_BYTES)]);
        let comment = comment.trim_start_matches(['-', ' ']).trim_end();
        self.lacks_trailer = (self.lacks_trailer || is_header(comment)) && !is_trailer(comment);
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
        self.skip_blanks()?;
        self.ahead(LOOKAHEAD_BYTES)?;
        let (rest, is_mysql) = (&self.buffer[self.at..], self.engine == Engine::Mysql);
        if rest.first() == self.delimiter.first() && rest.starts_with(&self.delimiter) {
            self.advance(self.delimiter.len());
            return Ok(Kind::End);
        }
        let start = out.len();
        Ok(match *rest {
            [] => Kind::EndOfFile,
            [b'\'', ..] => self.quoted(out, self.has_escapes).map(|()| Kind::Text)?,
            [b'"', ..] => self.quoted(out, is_mysql).map(|()| Kind::Name)?,
            [b'`', ..] if is_mysql => self.quoted(out, false).map(|()| Kind::Name)?,
            [prefix @ (b'E' | b'e' | b'B' | b'b' | b'X' | b'x' | b'N'), b'\'', ..] => {
                self.advance(1);
                self.quoted(out, self.has_escapes || prefix.eq_ignore_ascii_case(&b'e'))?;
                match prefix.to_ascii_lowercase() {
                    b'x' if is_mysql => self.decode_hex(out, start)?,
                    b'b' if is_mysql => self.decode_bits(out, start)?,
                    _ => Kind::Text,
                }
            }
            [b'0', b'x', ..] if is_mysql => {
                self.advance(2);
                self.take_while(out, |byte| byte.is_ascii_hexdigit())?;
                self.decode_hex(out, start)?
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
        if let [e @ (b'e' | b'E'), next @ (b'+' | b'-' | b'0'..=b'9'), ..] = *self.ahead(2)? {
            out.extend([e, next]);
            self.advance(2);
            self.take_while(out, |byte| byte.is_ascii_digit())?;
        }
        Ok(Kind::Number)
    }

    fn quoted(&mut self, out: &mut Vec<u8>, has_escapes: bool) -> Result<(), Message> {
        let quote = self.byte()?;
        let escape = if has_escapes { b'\\' } else { quote };
        loop {
            self.take_until(out, |rest| memchr::memchr2(quote, escape, rest))?;
            if self.byte()? != quote {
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

    fn decode_hex(&self, out: &mut Vec<u8>, start: usize) -> Result<Kind, Message> {
        let bytes = hex::decode(&out[start..]);
        let bytes = bytes.map_err(|why| Message::at(self.line, format!("a bad BLOB: {why}")))?;
        out.splice(start.., bytes);
        Ok(Kind::Binary)
    }

    fn decode_bits(&self, out: &mut Vec<u8>, start: usize) -> Result<Kind, Message> {
        let digits = str::from_utf8(&out[start..]).ok();
        let bits = digits.and_then(|digits| u64::from_str_radix(digits, 2).ok());
        let bits = bits.ok_or_else(|| Message::at(self.line, "a bad string of bits"))?;
        let bytes = (out.len() - start).div_ceil(8).min(8);
        out.splice(start.., bits.to_be_bytes().into_iter().skip(8 - bytes));
        Ok(Kind::Binary)
    }
}
