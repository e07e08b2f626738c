//! A stream of JSON, with the number of each line. It allows what people and Python add to the
//! standard: comments, a comma behind the last item, `NaN` and `Infinity`.

use super::text::{Text, line_ends};
use crate::memory;
use crate::message::{Message, shown};
use crate::record::{Kind, RECORD_BYTES_MAX, too_large};
use serde::de::IgnoredAny;

const DEPTH_MAX: usize = 128;

pub struct Tokens<'a> {
    text: Text<'a>,
    pub line: u64,
}

impl<'a> Tokens<'a> {
    pub fn new(text: Text<'a>) -> Tokens<'a> {
        Tokens { text, line: 1 }
    }

    /// Reads on until `find` gives a position. `None`: the file ends before.
    fn seek(&mut self, find: impl Fn(&str) -> Option<usize>) -> Result<Option<usize>, Message> {
        loop {
            let found = find(self.text.rest());
            if found.is_none() && self.text.rest().len() > RECORD_BYTES_MAX {
                return Err(too_large(self.line));
            }
            if found.is_none() {
                memory::reserve_row(self.text.rest().len())?;
            }
            if found.is_some() || !self.text.extend()? {
                return Ok(found);
            }
        }
    }

    pub fn skip_line(&mut self) -> Result<(), Message> {
        let end = self.seek(|rest| rest.find(['\n', '\r']))?;
        self.text.advance(end.unwrap_or(self.text.rest().len()));
        Ok(())
    }

    /// The first byte of the next token.
    #[inline]
    pub fn peek(&mut self) -> Result<Option<u8>, Message> {
        let is_token = |byte: u8| byte.is_ascii_graphic() && !matches!(byte, b'/' | b'`');
        match *self.text.rest().as_bytes() {
            [first, _, ..] if is_token(first) => Ok(Some(first)),
            [b' ', first, _, ..] if is_token(first) => {
                self.text.advance(1);
                Ok(Some(first))
            }
            _ => self.peek_behind_space(),
        }
    }

    fn peek_behind_space(&mut self) -> Result<Option<u8>, Message> {
        loop {
            match self.text.rest().as_bytes() {
                [] | [_] if !self.text.is_complete => drop(self.text.extend()?),
                [b' ' | b'\t', ..] | [b'\r', b'\n', ..] => self.text.advance(1),
                [b'\n' | b'\r', ..] => {
                    self.text.advance(1);
                    self.line += 1;
                }
                // Decoding removes only the first byte order mark, and joined files have more.
                [0xef, 0xbb, 0xbf, ..] => self.text.advance(3),
                [b'/', b'/', ..] | [b'`', b'`', ..] => self.skip_line()?,
                [b'/', b'*', ..] => {
                    let end = self.seek(|rest| rest.find("*/"))?;
                    let end = end.ok_or_else(|| Message::at(self.line, "a comment has no end"))?;
                    self.line += line_ends(&self.text.rest()[..end]);
                    self.text.advance(end + 2);
                }
                rest => return Ok(rest.first().copied()),
            }
        }
    }

    /// Takes a punctuation mark if it comes next.
    #[inline]
    pub fn take(&mut self, byte: u8) -> Result<bool, Message> {
        let is_next = self.peek()? == Some(byte);
        self.text.advance(usize::from(is_next));
        Ok(is_next)
    }

    pub fn expected(&self, what: &str) -> Message {
        let found = self.text.rest().lines().next().map_or("the end of the file".to_owned(), shown);
        Message::at(self.line, format!("invalid JSON: expected {what}, but found {found}"))
    }

    /// Whether an open array or object has another item. `count` is that of its items so far.
    pub fn next_item(&mut self, close: u8, count: &mut usize) -> Result<bool, Message> {
        let is_separated = *count == 0 || self.take(b',')?;
        if self.take(close)? {
            return Ok(false);
        }
        if !is_separated {
            return Err(self.expected(&format!("a comma or {}", char::from(close))));
        }
        *count += 1;
        Ok(true)
    }

    /// Reads a key with its colon into `out`.
    pub fn key(&mut self, out: &mut String) -> Result<(), Message> {
        if self.peek()? != Some(b'"') {
            return Err(self.expected("a key in double quotes"));
        }
        self.value(out)?;
        if self.take(b':')? { Ok(()) } else { Err(self.expected("a colon")) }
    }

    /// Reads a value into `out`. Arrays and objects become JSON text, which SQLite can read.
    pub fn value(&mut self, out: &mut String) -> Result<Kind, Message> {
        out.clear();
        match self.peek()? {
            Some(b'"') => self.string(out),
            Some(b'[' | b'{') => self.copy(out, true, 0).map(|()| Kind::Text),
            _ => {
                self.word(out)?;
                let (kind, text) = match out.as_str() {
                    "null" | "NaN" => (Kind::Null, ""),
                    "true" => (Kind::Boolean, "1"),
                    "false" => (Kind::Boolean, "0"),
                    _ => return Ok(Kind::Number),
                };
                text.clone_into(out);
                Ok(kind)
            }
        }
    }

    /// Passes a value of any size.
    pub fn skip_value(&mut self) -> Result<(), Message> {
        self.copy(&mut String::new(), false, 0)
    }

    /// The bytes of the next string, with its quotes.
    fn string_bytes(&mut self) -> Result<usize, Message> {
        let end = self.seek(|rest| {
            let bytes = rest.as_bytes();
            let mut at = 1;
            loop {
                at += memchr::memchr3(b'"', b'\n', b'\\', bytes.get(at..)?)?;
                if bytes[at] != b'\\' {
                    return Some(at);
                }
                at += 2;
            }
        })?;
        let end = end.filter(|end| self.text.rest().as_bytes()[*end] == b'"');
        end.map(|end| end + 1)
            .ok_or_else(|| Message::at(self.line, "invalid JSON: a string has no end"))
    }

    fn string(&mut self, out: &mut String) -> Result<Kind, Message> {
        let bytes = self.string_bytes()?;
        let string = &self.text.rest()[..bytes];
        let kind = if string.contains('\\') {
            *out = serde_json::from_str(string).map_err(|_| self.expected("valid escapes"))?;
            Kind::Text
        } else {
            out.push_str(&string[1..bytes - 1]);
            Kind::String
        };
        self.text.advance(bytes);
        Ok(kind)
    }

    fn word(&mut self, out: &mut String) -> Result<(), Message> {
        let is_part = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'-' | b'.');
        let end = self.seek(|rest| rest.bytes().position(|byte| !is_part(byte)))?;
        let word = &self.text.rest()[..end.unwrap_or(self.text.rest().len())];
        let is_python = matches!(word, "NaN" | "Infinity" | "-Infinity");
        if !is_python && serde_json::from_str::<IgnoredAny>(word).is_err() {
            return Err(self.expected("a value"));
        }
        out.push_str(word);
        self.text.advance(word.len());
        Ok(())
    }

    /// Appends a value without its white space.
    fn copy(&mut self, out: &mut String, is_kept: bool, depth: usize) -> Result<(), Message> {
        if !is_kept {
            out.clear();
        }
        if out.len() > RECORD_BYTES_MAX {
            return Err(too_large(self.line));
        }
        let (open, close) = match self.peek()? {
            Some(b'[' | b'{') if depth == DEPTH_MAX => {
                return Err(self.expected(&format!("at most {DEPTH_MAX} levels")));
            }
            Some(b'[') => (b'[', b']'),
            Some(b'{') => (b'{', b'}'),
            Some(b'"') => {
                let bytes = self.string_bytes()?;
                out.push_str(&self.text.rest()[..bytes]);
                self.text.advance(bytes);
                return Ok(());
            }
            _ => return self.word(out),
        };
        self.take(open)?;
        out.push(char::from(open));
        let mut count = 0;
        let mut key = String::new();
        while self.next_item(close, &mut count)? {
            if count > 1 {
                out.push(',');
            }
            if open == b'{' {
                self.key(&mut key)?;
                if is_kept {
                    *out += &format!("{}:", serde_json::Value::from(key.as_str()));
                }
            }
            self.copy(out, is_kept, depth + 1)?;
        }
        out.push(char::from(close));
        Ok(())
    }
}
