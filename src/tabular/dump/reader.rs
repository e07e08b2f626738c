//! Reads a dump statement by statement. The rows of `COPY` and `INSERT` come one at a time, so a
//! statement may be larger than the memory.

use super::charset;
use super::engine::Engine;
use super::lexer::{Kind, Lexer};
use super::tokens::{Name, Namespace, Token, Words};
use crate::tabular::escape::unescape;
use crate::tabular::message::{Message, shown};
use crate::tabular::record::{FIELDS_MAX, too_large};
use encoding_rs::{Encoding, UTF_8};
use std::borrow::Cow;
use std::io::{self, Read};

/// The tokens of a statement without rows that are kept, counted as in `Statement::bytes`.
const STATEMENT_BYTES_MAX: usize = 4 << 20;
const TOKEN_BYTES: usize = 32;

pub enum Item {
    Statement(Statement),
    /// `Reader::row` gives its rows.
    Rows(Head),
}

pub struct Statement {
    pub line: u64,
    pub tokens: Vec<Token>,
    /// The memory that all its tokens take.
    pub bytes: usize,
}

impl Statement {
    /// Otherwise, only the first tokens were kept.
    pub fn is_whole(&self) -> bool {
        self.bytes <= STATEMENT_BYTES_MAX
    }
}

/// The start of a `COPY` or an `INSERT`.
#[derive(PartialEq)]
pub struct Head {
    pub table: Name,
    pub columns: Option<Vec<String>>,
}

/// What the dump wants done with a row whose key exists.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum OnConflict {
    #[default]
    Fail,
    Ignore,
    Replace,
}

/// How a value is written. `COPY` has only `Null` and `Text`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Literal {
    Null,
    Default,
    Text,
    Number,
    Binary,
}

#[derive(Clone, Copy)]
pub struct Field<'a> {
    pub literal: Literal,
    pub bytes: &'a [u8],
    pub encoding: &'static Encoding,
}

impl<'a> Field<'a> {
    /// `None`: the bytes are no text in the encoding of the dump.
    #[inline]
    pub fn text(self) -> Option<Cow<'a, str>> {
        self.encoding.decode_without_bom_handling_and_without_replacement(self.bytes)
    }
}

/// The reader fills the same one again and again, so that a row costs no allocation.
pub struct Row {
    pub line: u64,
    bytes: Vec<u8>,
    /// Each field, and where it ends in `bytes`.
    ends: Vec<(Literal, usize)>,
    encoding: &'static Encoding,
}

impl Row {
    pub fn fields(&self) -> impl ExactSizeIterator<Item = Field<'_>> {
        let mut start = 0;
        self.ends.iter().map(move |&(literal, end)| {
            let bytes = &self.bytes[std::mem::replace(&mut start, end)..end];
            Field { literal, bytes, encoding: self.encoding }
        })
    }

    fn end_field(&mut self, literal: Literal) -> Result<(), Message> {
        self.ends.push((literal, self.bytes.len()));
        if self.ends.len() > FIELDS_MAX { Err(too_large(self.line)) } else { Ok(()) }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Position {
    BetweenStatements,
    InCopy,
    InValues,
}

pub struct Reader<'a> {
    lexer: Lexer<'a>,
    engine: Engine,
    position: Position,
    row: Row,
    /// A line of `COPY`.
    line: Vec<u8>,
    /// The user or a byte order mark has named the encoding, so the dump's own word is ignored.
    is_encoding_fixed: bool,
    pub namespace: Namespace,
    /// That of the last `INSERT`, once all its rows are read.
    pub on_conflict: OnConflict,
}

impl<'a> Reader<'a> {
    pub fn new(
        input: Box<dyn Read + 'a>,
        engine: Engine,
        encoding: Option<&'static Encoding>,
    ) -> io::Result<Reader<'a>> {
        let schema = if engine == Engine::Postgres { "public" } else { "" }.to_owned();
        let (bytes, ends) = Default::default();
        Ok(Reader {
            lexer: Lexer::new(input, engine)?,
            engine,
            position: Position::BetweenStatements,
            row: Row { line: 0, bytes, ends, encoding: encoding.unwrap_or(UTF_8) },
            line: Vec::new(),
            is_encoding_fixed: encoding.is_some(),
            namespace: Namespace { database: String::new(), schema },
            on_conflict: OnConflict::Fail,
        })
    }

    pub fn line(&self) -> u64 {
        self.lexer.line
    }

    pub fn is_in_copy(&self) -> bool {
        self.position == Position::InCopy
    }

    pub fn lacks_trailer(&self) -> bool {
        self.lexer.lacks_trailer
    }

    pub fn encoding(&self) -> &'static Encoding {
        self.row.encoding
    }

    /// The next statement. Rows of the last one that were not read are skipped.
    pub fn item(&mut self) -> Result<Option<Item>, Message> {
        while self.row()?.is_some() {}
        while let Some(command) = self.lexer.client_command()? {
            self.follow_command(&command);
        }
        let Some(statement) = self.statement(true)? else { return Ok(None) };
        let mut words = Words(&statement.tokens);
        let unreadable = || {
            let sql = Words(&statement.tokens);
            Message::at(statement.line, format!("the rows of this statement cannot be read: {sql}"))
        };
        let Some(verb) = words.eat_any(&["insert", "replace", "copy"]) else {
            self.follow_setting(&statement)?;
            return Ok(Some(Item::Statement(statement)));
        };
        words.eat_any(&["delayed", "low_priority"]);
        self.on_conflict = match verb {
            "replace" => OnConflict::Replace,
            "insert" if words.eat("ignore") => OnConflict::Ignore,
            _ => OnConflict::Fail,
        };
        words.eat("into");
        let table = words.name(&self.namespace).ok_or_else(unreadable)?;
        let columns = words.columns();
        words.eat("overriding system value");
        let ending = if verb == "copy" { "from stdin" } else { "values" };
        if words.eat("default values") {
            self.statement(false)?;
            return Ok(Some(Item::Statement(statement)));
        }
        if !(words.eat(ending) && words.is_empty() && statement.is_whole()) {
            return Err(unreadable());
        }
        self.position = if verb == "copy" { Position::InCopy } else { Position::InValues };
        if verb == "copy" {
            self.lexer.rest_of_line(&mut self.line)?;
        }
        Ok(Some(Item::Rows(Head { table, columns })))
    }

    /// The tokens up to the delimiter. With `stops_at_rows`, an INSERT ends behind `VALUES`.
    fn statement(&mut self, stops_at_rows: bool) -> Result<Option<Statement>, Message> {
        let mut statement = Statement { line: self.lexer.line, tokens: Vec::new(), bytes: 0 };
        // The rules and functions of PostgreSQL have semicolons inside of parentheses and blocks.
        let (mut parentheses, mut blocks, mut is_after_begin) = (0usize, 0usize, false);
        loop {
            let token = self.token()?;
            let is_nested = self.engine == Engine::Postgres && parentheses + blocks > 0;
            match token.kind {
                Kind::EndOfFile if statement.bytes == 0 && stops_at_rows => return Ok(None),
                Kind::EndOfFile => return Err(self.lexer.cut_off()),
                Kind::End if !is_nested => return Ok(Some(statement)),
                Kind::Symbol(b'(') => parentheses += 1,
                Kind::Symbol(b')') => parentheses = parentheses.saturating_sub(1),
                _ if is_after_begin && token.is("atomic") => blocks += 1,
                _ if blocks > 0 && token.is("case") => blocks += 1,
                _ if blocks > 0 && token.is("end") => blocks -= 1,
                _ => {}
            }
            is_after_begin = token.is("begin");
            let first = statement.tokens.first();
            let has_rows = token.is("values")
                && parentheses == 0
                && first.is_some_and(|first| first.is("insert") || first.is("replace"));
            statement.bytes = statement.bytes.saturating_add(TOKEN_BYTES + token.bytes.len());
            if statement.is_whole() {
                statement.tokens.push(token);
            }
            if has_rows && stops_at_rows {
                return Ok(Some(statement));
            }
        }
    }

    fn token(&mut self) -> Result<Token, Message> {
        let mut bytes = Vec::new();
        let kind = self.lexer.token(&mut bytes)?;
        // mysqldump writes definitions in UTF-8, whatever the encoding of the rows is.
        if kind != Kind::Binary && str::from_utf8(&bytes).is_err() {
            bytes = self.row.encoding.decode_without_bom_handling(&bytes).0.into_owned().into();
        }
        Ok(Token { kind, bytes })
    }

    fn follow_command(&mut self, command: &str) {
        match command.split_once(' ').map(|(verb, rest)| (verb, rest.trim())) {
            Some(("DELIMITER" | "delimiter", delimiter)) if (1..=16).contains(&delimiter.len()) => {
                self.lexer.delimiter = delimiter.into();
            }
            Some(("\\connect", target)) => {
                let name = target.rsplit_once("dbname=").map_or(target, |(_, name)| name);
                self.namespace.database = name.trim_matches(['"', '\'']).to_owned();
            }
            _ => {}
        }
    }

    /// Some statements change how the later ones are read.
    fn follow_setting(&mut self, statement: &Statement) -> Result<(), Message> {
        let mut words = Words(&statement.tokens);
        let Some(setting) = words.eat_any(&[
            "use",
            "set names",
            "set client_encoding",
            "set search_path",
            "set standard_conforming_strings",
        ]) else {
            return Ok(());
        };
        let _ = words.symbol(b'=') || words.eat("to");
        let value = words.take().map_or("", Token::text);
        match setting {
            "use" => self.namespace.database = value.to_owned(),
            "set search_path" if !value.is_empty() => self.namespace.schema = value.to_owned(),
            "set standard_conforming_strings" => self.lexer.has_escapes = value == "off",
            "set names" | "set client_encoding" if !self.is_encoding_fixed => {
                self.row.encoding = charset::named(value).ok_or_else(|| {
                    let text = format!("the encoding {} cannot be read", shown(value));
                    Message::at(statement.line, text + ": make the dump in UTF-8")
                })?;
            }
            _ => {}
        }
        Ok(())
    }

    /// The next row of the current statement.
    pub fn row(&mut self) -> Result<Option<&Row>, Message> {
        self.row.bytes.clear();
        self.row.ends.clear();
        let has_row = match self.position {
            Position::BetweenStatements => false,
            Position::InCopy => self.copy_row()?,
            Position::InValues => self.values_row().map(|()| true)?,
        };
        Ok(has_row.then_some(&self.row))
    }

    fn copy_row(&mut self) -> Result<bool, Message> {
        self.row.line = self.lexer.line;
        let is_whole = self.lexer.rest_of_line(&mut self.line)?;
        if self.line == b"\\." {
            self.position = Position::BetweenStatements;
            return Ok(false);
        }
        if !is_whole {
            return Err(self.lexer.cut_off());
        }
        for mut rest in self.line.split(|byte| *byte == b'\t') {
            if rest == b"\\N" {
                self.row.end_field(Literal::Null)?;
                continue;
            }
            while let Some(at) = memchr::memchr(b'\\', rest) {
                self.row.bytes.extend_from_slice(&rest[..at]);
                rest = &rest[at + 1..];
                rest = &rest[unescape(Engine::Postgres, rest, &mut self.row.bytes)..];
            }
            self.row.bytes.extend_from_slice(rest);
            self.row.end_field(Literal::Text)?;
        }
        Ok(true)
    }

    fn values_row(&mut self) -> Result<(), Message> {
        let mut next = self.lexer.token(&mut self.row.bytes)?;
        self.row.line = self.lexer.line;
        if next != Kind::Symbol(b'(') {
            return Err(self.unexpected(next));
        }
        while next != Kind::Symbol(b')') {
            let literal = self.literal()?;
            self.row.end_field(literal)?;
            next = self.lexer.token(&mut self.row.bytes)?;
            if !matches!(next, Kind::Symbol(b',' | b')')) {
                return Err(self.unexpected(next));
            }
        }
        let after = self.token()?;
        match after.kind {
            Kind::Symbol(b',') => return Ok(()),
            Kind::End => {}
            Kind::Word if after.is("on") => {
                let tokens = self.statement(false)?.map(|it| it.tokens).unwrap_or_default();
                if !Words(&tokens).starts("conflict do nothing") {
                    return Err(self.unexpected(after.kind));
                }
                self.on_conflict = OnConflict::Ignore;
            }
            kind => return Err(self.unexpected(kind)),
        }
        self.position = Position::BetweenStatements;
        Ok(())
    }

    /// Appends the next value to the row.
    fn literal(&mut self) -> Result<Literal, Message> {
        let bytes = &mut self.row.bytes;
        let start = bytes.len();
        let mut kind = self.lexer.token(bytes)?;
        match kind {
            Kind::Text => return Ok(Literal::Text),
            Kind::Name if self.engine == Engine::Mysql => return Ok(Literal::Text),
            Kind::Number => return Ok(Literal::Number),
            Kind::Binary => return Ok(Literal::Binary),
            Kind::Symbol(b'-') => {
                bytes.push(b'-');
                kind = self.lexer.token(bytes)?;
                if kind == Kind::Number {
                    return Ok(Literal::Number);
                }
            }
            Kind::Word => {
                bytes[start..].make_ascii_lowercase();
                let (literal, digit) = match &bytes[start..] {
                    b"null" => (Literal::Null, None),
                    b"default" => (Literal::Default, None),
                    b"true" => (Literal::Number, Some(b'1')),
                    b"false" => (Literal::Number, Some(b'0')),
                    b"_binary" => (Literal::Binary, None),
                    _ => return Err(self.unexpected(kind)),
                };
                bytes.truncate(start);
                bytes.extend(digit);
                if literal != Literal::Binary {
                    return Ok(literal);
                }
                kind = self.lexer.token(bytes)?;
                if matches!(kind, Kind::Text | Kind::Binary) {
                    return Ok(literal);
                }
            }
            _ => {}
        }
        Err(self.unexpected(kind))
    }

    fn unexpected(&mut self, kind: Kind) -> Message {
        let line = self.lexer.line;
        // A dump that is cut off can end with half of a word.
        if kind == Kind::EndOfFile || self.token().is_ok_and(|it| it.kind == Kind::EndOfFile) {
            return self.lexer.cut_off();
        }
        let engine = self.engine.name();
        Message::at(
            line,
            format!("this INSERT holds more than the plain values of a {engine} dump"),
        )
    }
}
