//! Reads a dump statement by statement. The rows of `COPY` and `INSERT` come one at a time, so a
//! statement may be larger than the memory.

use super::charset;
use super::column_default::DefaultValue;
use super::copy::CopyFormat;
use super::engine::{CHATTER, Engine};
use super::lexer::{Kind, Lexer};
use super::tokens::{Name, Namespace, Token, Words};
use super::value::Type;
use crate::message::{Message, shown};
use crate::read::undecodable;
use crate::record::{FIELDS_MAX, RECORD_BYTES_MAX, too_large};
use encoding_rs::{Encoding, UTF_8};
use jiff::Timestamp;
use std::borrow::Cow;
use std::io::{self, Read};

/// The tokens of a statement without rows that are kept, counted as in `Statement::bytes`.
const STATEMENT_BYTES_MAX: usize = 4 << 20;
const TOKEN_BYTES: usize = 32;
const CAST_TOKENS_MAX: usize = 16;
/// More than `DefaultValue::parse` examines.
const EXPRESSION_TOKENS_MAX: usize = 100;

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
    /// The statement names the schema or the database of the table.
    pub is_qualified: bool,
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

/// How a value is written. `COPY` has only the first three.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Literal {
    Null,
    Default,
    Text,
    Number,
    Binary,
    /// `now()` and the like. The bytes are as SQLite writes the date, the time or both.
    Now,
    /// The import cannot compute it, so its column or its table must be left out.
    Expression,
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

    /// The error for a field that has no `text`.
    pub fn undecodable(self, line: u64) -> Message {
        undecodable(line, self.encoding, self.bytes, Encoding::utf8_valid_up_to(self.bytes))
    }
}

/// The type that a value has before the column converts it. The import does not apply it.
pub struct Cast {
    pub field: usize,
    to: Type,
    /// The type has a length or a precision that the value may exceed.
    may_cut: bool,
}

impl Cast {
    pub fn matters_in(&self, column: Option<Type>) -> bool {
        self.may_cut || self.to != Type::Text && column.is_some_and(|column| column != self.to)
    }
}

/// The reader fills the same one again and again, so that a row costs no allocation.
pub struct Row {
    pub line: u64,
    pub casts: Vec<Cast>,
    pub(super) bytes: Vec<u8>,
    /// Each field, and where it ends in `bytes`.
    ends: Vec<(Literal, usize)>,
    encoding: &'static Encoding,
}

impl Row {
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    pub fn fields(&self) -> impl ExactSizeIterator<Item = Field<'_>> {
        let mut start = 0;
        self.ends.iter().map(move |&(literal, end)| {
            let bytes = &self.bytes[std::mem::replace(&mut start, end)..end];
            Field { literal, bytes, encoding: self.encoding }
        })
    }

    pub(super) fn end_field(&mut self, literal: Literal) -> Result<(), Message> {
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
    copy: CopyFormat,
    /// All rows get the same time, as in one transaction.
    now: Timestamp,
    /// The user or a byte order mark has named the encoding, so the dump's own word is ignored.
    is_encoding_fixed: bool,
    pub namespace: Namespace,
    /// The schema that comes back at the end of the transaction, after `SET LOCAL`.
    outer_schema: Option<String>,
    /// That of the last `INSERT`, once all its rows are read.
    pub on_conflict: OnConflict,
    /// Why the rows of the last `INSERT` or `COPY` cannot be imported, once all are read.
    pub fault: Option<Message>,
    /// The dump has named its encoding, or `is_encoding_fixed`.
    pub has_encoding: bool,
    /// An id of 0 does not ask MySQL for the next one.
    pub keeps_zeros: bool,
    /// mysqldump has saved a setting, which it restores at the end, also if it writes no comments.
    has_saved_setting: bool,
    /// A COMMIT or an UNLOCK TABLES is still to come.
    is_in_block: bool,
}

impl<'a> Reader<'a> {
    pub fn new(
        input: Box<dyn Read + 'a>,
        engine: Engine,
        encoding: Option<&'static Encoding>,
    ) -> io::Result<Reader<'a>> {
        let schema = if engine == Engine::Postgres { "public" } else { "" }.to_owned();

        let mut lexer = Lexer::new(input, engine)?;
        let encoding = if lexer.has_mark { Some(UTF_8) } else { encoding };
        lexer.encoding = encoding.unwrap_or(UTF_8);
        Ok(Reader {
            lexer,
            engine,
            position: Position::BetweenStatements,
            row: Row {
                line: 0,
                casts: Vec::new(),
                bytes: Vec::new(),
                ends: Vec::new(),
                encoding: encoding.unwrap_or(UTF_8),
            },
            line: Vec::new(),
            copy: CopyFormat::default(),
            now: Timestamp::now(),
            is_encoding_fixed: encoding.is_some(),
            namespace: Namespace { database: String::new(), schema },
            outer_schema: None,
            on_conflict: OnConflict::Fail,
            fault: None,
            has_encoding: encoding.is_some(),
            keeps_zeros: false,
            has_saved_setting: false,
            is_in_block: false,
        })
    }

    pub fn line(&self) -> u64 {
        self.lexer.line
    }

    pub fn is_in_copy(&self) -> bool {
        self.position == Position::InCopy
    }

    /// At the end of the file: fails if the dump has announced more than it has.
    pub fn check_end(&self) -> Result<(), Message> {
        let lacks = match () {
            () if self.lexer.open_headers > 0 => "the comment that ends a complete one",
            () if self.lexer.has_trailer => return Ok(()),
            () if self.is_in_block => "its last COMMIT or UNLOCK TABLES",
            () if self.has_saved_setting => "the statements that restore its settings",
            () => return Ok(()),
        };
        let text = format!("the dump is cut off: it lacks {lacks}. Make it again");
        Err(Message::at(self.line(), text))
    }

    pub fn encoding(&self) -> &'static Encoding {
        self.row.encoding
    }

    /// The next statement. Rows of the last one that were not read are skipped.
    pub fn item(&mut self) -> Result<Option<Item>, Message> {
        while self.row()?.is_some() {}
        self.fault = None;
        while let Some(command) = self.lexer.client_command()? {
            let line = self.lexer.line;
            if command.get(..6).is_some_and(|verb| verb.eq_ignore_ascii_case("\\copy ")) {
                let sql = format!("{}\n;", &command[1..]);
                let copy =
                    Reader::new(Box::new(sql.as_bytes()), self.engine, None)?.statement(true);
                if let Some(copy) =
                    copy.ok().flatten().filter(|it| Words(&it.tokens).has("from stdin"))
                {
                    return self.item_of(Statement { line, ..copy }).map(Some);
                }
            }
            if !self.follow_command(&command, line)? {
                let token = Token { kind: Kind::Name, bytes: command.into(), is_folded: false };
                return Ok(Some(Item::Statement(Statement {
                    line,
                    tokens: vec![token],
                    bytes: 0,
                })));
            }
        }
        self.statement(true)?.map(|statement| self.item_of(statement)).transpose()
    }

    fn item_of(&mut self, statement: Statement) -> Result<Item, Message> {
        let mut words = Words(&statement.tokens);
        let unreadable = || {
            let sql = Words(&statement.tokens);
            Message::at(statement.line, format!("the rows of this statement cannot be read: {sql}"))
        };
        let Some(verb) = words.eat_any(&["insert", "replace", "copy"]) else {
            self.follow_setting(&statement)?;
            return Ok(Item::Statement(statement));
        };
        words.eat_any(&["delayed", "low_priority", "high_priority"]);
        self.on_conflict = match verb {
            "replace" => OnConflict::Replace,
            "insert" if words.eat("ignore") => OnConflict::Ignore,
            _ => OnConflict::Fail,
        };
        words.eat("into");
        let path = words.path();
        let is_qualified = path.len() > 1;
        let table = Name::new(path, &self.namespace).ok_or_else(unreadable)?;
        let has_list = { words }.symbol(b'(');
        let columns = if has_list { words.columns() } else { None };
        words.eat("overriding system value");
        if words.eat("default values") {
            self.statement(false)?;
            return Ok(Item::Statement(statement));
        }
        if !statement.is_whole() {
            return Err(unreadable());
        }
        let is_value =
            |it: &Token| it.is("values") || self.engine == Engine::Mysql && it.is("value");
        if verb == "copy" && words.has("from stdin") {
            let options = if words.eat("from stdin") {
                CopyFormat::parse(words, columns.as_deref().unwrap_or_default())
            } else {
                Err(words)
            };
            self.start_copy(options, statement.line)?;
        } else if verb != "copy" && statement.tokens.last().is_some_and(is_value) {
            self.position = Position::InValues;
            if words.0.len() != 1 {
                self.give_up(Kind::Word, unreadable())?;
            }
        } else {
            self.fault = Some(unreadable());
        }
        if has_list && columns.is_none() {
            self.fault = Some(unreadable());
        }
        Ok(Item::Rows(Head { table, is_qualified, columns }))
    }

    fn start_copy(&mut self, options: Result<CopyFormat, Words>, line: u64) -> Result<(), Message> {
        self.copy = options.unwrap_or_else(|option| {
            let advice =
                match option.0.iter().any(|it| it.text().to_lowercase().starts_with("force")) {
                    true => "Name the columns behind the table",
                    false => "Run the script in PostgreSQL, and import a dump of the result",
                };
            let text = format!("this option of COPY is not supported: {option}. {advice}");
            self.fault = Some(Message::at(line, text));
            CopyFormat::default()
        });
        self.position = Position::InCopy;
        if let Some(encoding) = self.copy.encoding
            && !self.is_encoding_fixed
        {
            self.row.encoding = encoding;
        }
        self.lexer.rest_of_line(&mut self.line)?;
        if self.copy.has_header {
            self.row()?;
        }
        Ok(())
    }

    /// Goes behind a statement whose rows cannot be imported. `last` is the token just read.
    fn give_up(&mut self, last: Kind, fault: Message) -> Result<(), Message> {
        let rest = if last == Kind::End { None } else { self.statement(false)? };
        self.end_with(&rest.map(|it| it.tokens).unwrap_or_default(), fault)
    }

    fn end_with(&mut self, rest: &[Token], fault: Message) -> Result<(), Message> {
        // Without its semicolon, a statement takes the next one with it.
        if ["into", "table", "stdin"].iter().any(|word| Words(rest).has(word)) {
            return Err(fault);
        }
        self.position = Position::BetweenStatements;
        self.fault = Some(fault);
        Ok(())
    }

    /// The tokens up to the delimiter. With `stops_at_rows`, an INSERT ends behind `VALUES`.
    fn statement(&mut self, stops_at_rows: bool) -> Result<Option<Statement>, Message> {
        let mut statement = Statement { line: self.lexer.line, tokens: Vec::new(), bytes: 0 };
        // The rules and functions of PostgreSQL have semicolons inside of parentheses and blocks.
        let mut parentheses = 0usize;
        let mut blocks = 0usize;
        let mut is_after_begin = false;
        loop {
            let line = self.lexer.line;
            let token = self.token()?;
            let is_nested = self.engine == Engine::Postgres && parentheses + blocks > 0;
            match token.kind {
                Kind::EndOfFile if statement.bytes == 0 && stops_at_rows => return Ok(None),
                Kind::EndOfFile if parentheses + blocks == 0 && may_be_whole(&statement.tokens) => {
                    let mut words = Words(&statement.tokens);
                    if words.eat_any(&["commit", "unlock tables"]).is_none() {
                        self.end_without_semicolon(line)?;
                    }
                    return Ok(Some(statement));
                }
                Kind::EndOfFile => return Err(self.lexer.cut_off()),
                Kind::End if !is_nested => return Ok(Some(statement)),
                Kind::Symbol(b'(') => parentheses += 1,
                Kind::Symbol(b')') => parentheses = parentheses.saturating_sub(1),
                _ if is_after_begin && token.is("atomic") => blocks += 1,
                _ if blocks > 0 && token.is("case") => blocks += 1,
                _ if blocks > 0 && token.is("end") => blocks -= 1,
                _ => {}
            }
            if statement.tokens.is_empty() {
                self.is_in_block |= ["begin", "start", "lock"].iter().any(|it| token.is(it));
                self.is_in_block &=
                    !["commit", "end", "rollback", "unlock"].iter().any(|it| token.is(it));
            }
            is_after_begin = token.is("begin");
            let first = statement.tokens.first();
            let is_name = |last: &Token| last.is("into") || last.kind == Kind::Symbol(b'.');
            let is_synonym = self.engine == Engine::Mysql
                && token.is("value")
                && !statement.tokens.last().is_some_and(is_name);
            let has_rows = (token.is("values") || is_synonym)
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

    /// mysql and psql run a last statement without its semicolon, but a cut between two rows looks
    /// the same. A cut leaves no line end there, though. `line` is that of the last token.
    fn end_without_semicolon(&self, line: u64) -> Result<(), Message> {
        let lexer = &self.lexer;
        if lexer.line == line || lexer.is_in_conditional || lexer.delimiter != b";" {
            let text = lexer.cut_off().text + ". If it is complete, end it with a semicolon";
            return Err(Message::at(line, text));
        }
        Ok(())
    }

    fn token(&mut self) -> Result<Token, Message> {
        let mut bytes = Vec::new();
        let mut kind = self.lexer.token(&mut bytes)?;
        let is_mysql = self.engine == Engine::Mysql;
        // mysqldump writes definitions in UTF-8, whatever the encoding of the rows is.
        let is_utf8 = bytes.is_ascii() || is_mysql && str::from_utf8(&bytes).is_ok();
        if kind != Kind::Binary && !is_utf8 {
            let field = Field { literal: Literal::Text, bytes: &bytes, encoding: self.encoding() };
            match field.text().map(Cow::into_owned) {
                Some(text) => bytes = text.into_bytes(),
                // Such as the default of a VARBINARY.
                None if is_mysql && kind == Kind::Text => kind = Kind::Binary,
                None => return Err(field.undecodable(self.lexer.line)),
            }
        }
        Ok(Token { kind, bytes, is_folded: kind == Kind::Word && self.engine == Engine::Postgres })
    }

    /// `false`: the command may do something that the import leaves out.
    fn follow_command(&mut self, command: &str, line: u64) -> Result<bool, Message> {
        let (verb, rest) = command.split_once(' ').unwrap_or((command, ""));
        let rest = rest.trim();
        // In psql, SQL may follow a command behind two backslashes.
        if verb.starts_with('\\') && rest.contains("\\\\") {
            return Ok(false);
        }
        match verb.to_ascii_lowercase().as_str() {
            "delimiter" if (1..=16).contains(&rest.len()) => self.lexer.delimiter = rest.into(),
            "\\connect" | "\\c" => {
                let name = rest.rsplit_once("dbname=").map_or(rest, |(_, name)| name);
                self.namespace.database = name.trim_matches(['"', '\'', ';']).to_owned();
            }
            "\\encoding" => self.set_encoding(rest.trim_matches(['\'', ';']), line)?,
            "\\restrict" | "\\unrestrict" | "\\echo" | "\\set" | "\\pset" | "\\timing" => {}
            _ => return Ok(CHATTER.iter().any(|start| command.starts_with(start))),
        }
        Ok(true)
    }

    fn set_encoding(&mut self, name: &str, line: u64) -> Result<(), Message> {
        if !self.is_encoding_fixed {
            self.row.encoding = charset::named(name).ok_or_else(|| {
                let text = format!("the encoding {} cannot be read", shown(name));
                Message::at(line, text + ": make the dump in UTF-8")
            })?;
            self.lexer.encoding = self.row.encoding;
            self.has_encoding = true;
        }
        Ok(())
    }

    fn set_schema(&mut self, schema: String, is_local: bool) {
        let before = std::mem::replace(&mut self.namespace.schema, schema);
        if is_local {
            self.outer_schema.get_or_insert(before);
        } else {
            self.outer_schema = None;
        }
    }

    /// Some statements change how the later ones are read.
    fn follow_setting(&mut self, statement: &Statement) -> Result<(), Message> {
        let mut words = Words(&statement.tokens);
        if words.eat("use") {
            self.namespace.database = words.identifier().unwrap_or_default();
        }
        if words.eat_any(&["commit", "end", "rollback"]).is_some()
            && let Some(schema) = self.outer_schema.take()
        {
            self.namespace.schema = schema;
        }
        let resets = ["reset search_path", "reset all", "discard all"];
        if self.engine == Engine::Postgres && words.eat_any(&resets).is_some() {
            self.set_schema("public".to_owned(), false);
        }
        if !words.eat("set") {
            return Ok(());
        }
        if words.has("old_sql_notes") || words.has("old_note_verbosity") {
            self.has_saved_setting = { words }.symbol(b'@');
        }
        let is_local = words.eat_any(&["session", "local"]) == Some("local");
        for mut assignment in words.list() {
            let is_of_server = ["global", "persist", "persist_only"]
                .iter()
                .any(|scope| { assignment }.until(|mut rest| rest.symbol(b'=')).has(scope));
            if !is_of_server && assignment.seek("sql_mode") && assignment.symbol(b'=') {
                let keeps = |it: &Token| it.text().to_uppercase().contains("NO_AUTO_VALUE_ON_ZERO");
                self.keeps_zeros |= assignment.0.iter().any(keeps);
                let is_off = |it: &Token| it.text().to_uppercase().contains("NO_BACKSLASH_ESCAPES");
                self.lexer.has_escapes = match assignment.0.iter().any(is_off) {
                    true => assignment.starts("replace"),
                    // A mode that is made from the present one keeps what it does not name.
                    false => self.lexer.has_escapes || !assignment.has("sql_mode"),
                };
            }
        }
        let setting = words.eat_any(&[
            "names",
            "character set",
            "client_encoding",
            "search_path",
            "schema",
            "standard_conforming_strings",
        ]);
        let _ = words.symbol(b'=') || words.eat("to");
        if setting == Some("search_path") && words.starts("default") {
            self.set_schema("public".to_owned(), is_local);
        }
        let mut values = words.list().filter_map(|mut item| {
            item.identifier().or_else(|| Some(item.take()?.text().to_owned()))
        });
        let value = values.find(|it| !["", "$user", "default"].contains(&&*it.to_lowercase()));
        match setting.zip(value) {
            Some(("search_path" | "schema", schema)) => self.set_schema(schema, is_local),
            Some(("standard_conforming_strings", value)) => {
                self.lexer.has_escapes = matches!(&*value, "off" | "false" | "no" | "0");
            }
            Some((_, encoding)) => self.set_encoding(&encoding, statement.line)?,
            None => {}
        }
        Ok(())
    }

    /// The next row of the current statement.
    pub fn row(&mut self) -> Result<Option<&Row>, Message> {
        self.row.bytes.clear();
        self.row.ends.clear();
        self.row.casts.clear();
        let has_row = match self.position {
            Position::BetweenStatements => false,
            Position::InCopy => self.copy_row()?,
            Position::InValues => self.values_row()?,
        };
        Ok(has_row.then_some(&self.row))
    }

    fn copy_row(&mut self) -> Result<bool, Message> {
        self.row.line = self.lexer.line;
        let is_whole = self.lexer.rest_of_line(&mut self.line)?;
        if self.line == b"\\." {
            self.position = Position::BetweenStatements;
            self.row.encoding = self.lexer.encoding;
            return Ok(false);
        }
        if !is_whole {
            return Err(self.lexer.cut_off());
        }
        self.copy.read(&mut self.line, &mut self.lexer, &mut self.row).map(|()| true)
    }

    fn values_row(&mut self) -> Result<bool, Message> {
        let mut next = self.next()?;
        self.row.line = self.lexer.line;
        if next != Kind::Symbol(b'(') {
            return self.give_up(next, not_plain(self.engine, self.row.line)).map(|()| false);
        }
        while next != Kind::Symbol(b')') {
            let literal;
            (literal, next) = self.literal()?;
            self.row.end_field(literal)?;
            if next == Kind::Symbol(b':') && matches!(literal, Literal::Text | Literal::Null) {
                next = self.skip_cast()?;
            }
            if literal == Literal::Expression || !matches!(next, Kind::Symbol(b',' | b')')) {
                next =
                    self.expression(Token { kind: next, bytes: Vec::new(), is_folded: false })?.1;
                self.row.ends.pop();
                self.row.end_field(Literal::Expression)?;
            }
        }
        let line = self.lexer.line;
        let after = self.token()?;
        match after.kind {
            Kind::Symbol(b',') => return Ok(true),
            Kind::End => {}
            Kind::EndOfFile => self.end_without_semicolon(line)?,
            _ => {
                let fault = not_plain(self.engine, self.lexer.line);
                let tokens = self.statement(false)?.map(|it| it.tokens).unwrap_or_default();
                let mut clause = Words(&tokens);
                match after.is("on") && clause.eat("conflict") && clause.has("do nothing") {
                    true => self.on_conflict = OnConflict::Ignore,
                    false => self.end_with(&tokens, fault)?,
                }
            }
        }
        self.position = Position::BetweenStatements;
        Ok(true)
    }

    /// Appends the content of the next token to the row.
    #[inline]
    fn next(&mut self) -> Result<Kind, Message> {
        self.lexer.token(&mut self.row.bytes)
    }

    /// Goes behind the type in `'{}'::jsonb`, and gives the next token. The column converts.
    fn skip_cast(&mut self) -> Result<Kind, Message> {
        let mut is_in_size = false;
        let mut tokens = Vec::new();
        let next = loop {
            let token = self.token()?;
            match token.kind {
                Kind::Symbol(b':') => continue,
                Kind::Word | Kind::Name | Kind::Symbol(b'.' | b'[' | b']') => {}
                Kind::Symbol(b'(') => is_in_size = true,
                Kind::Number | Kind::Symbol(b',') if is_in_size => {}
                Kind::Symbol(b')') if is_in_size => is_in_size = false,
                kind => break kind,
            }
            if tokens.len() < CAST_TOKENS_MAX {
                tokens.push(token);
            }
        };
        let size = tokens.iter().find_map(|it| it.text().parse::<usize>().ok());
        let field = self.row.ends.len() - 1;
        let last = self.row.fields().last();
        let length = last.filter(|it| it.literal == Literal::Text).map(|it| it.bytes.len());
        if let Some((to, length)) = Type::declared(self.engine, Words(&tokens)).zip(length) {
            let is_text = matches!(to, Type::Text | Type::Padded);
            let may_cut = size.is_some_and(|size| !is_text || size < length);
            self.row.casts.push(Cast { field, to, may_cut });
        }
        Ok(next)
    }

    /// Appends the next value to the row, and gives the token behind what it has read.
    fn literal(&mut self) -> Result<(Literal, Kind), Message> {
        let start = self.row.bytes.len();
        let literal = match self.next()? {
            Kind::Text => Literal::Text,
            Kind::Name if self.engine == Engine::Mysql => Literal::Text,
            Kind::Number => Literal::Number,
            Kind::Binary => Literal::Binary,
            Kind::Symbol(sign @ (b'-' | b'+')) => {
                if sign == b'-' {
                    self.row.bytes.push(sign);
                }
                match self.next()? {
                    Kind::Number => Literal::Number,
                    kind => return Ok((Literal::Expression, kind)),
                }
            }
            Kind::Word if self.row.bytes[start..].eq_ignore_ascii_case(b"null") => {
                self.row.bytes.truncate(start);
                Literal::Null
            }
            kind @ (Kind::Word | Kind::Symbol(b'(')) => {
                let bytes = self.row.bytes.split_off(start).to_ascii_lowercase();
                return self.literal_behind(Token { kind, bytes, is_folded: false });
            }
            kind => return Ok((Literal::Expression, kind)),
        };
        Ok((literal, self.next()?))
    }

    /// Like `literal`, for the value that begins with this word or parenthesis.
    fn literal_behind(&mut self, first: Token) -> Result<(Literal, Kind), Message> {
        let literal = match &first.bytes[..] {
            b"default" => return Ok((Literal::Default, self.next()?)),
            word @ (b"true" | b"false") => {
                if self.engine == Engine::Postgres {
                    let field = self.row.ends.len();
                    self.row.casts.push(Cast { field, to: Type::Boolean, may_cut: false });
                }
                self.row.bytes.push(if word == b"true" { b'1' } else { b'0' });
                return Ok((Literal::Number, self.next()?));
            }
            b"_binary" => Literal::Binary,
            b"date" | b"time" | b"timestamp" | b"timestamptz" | b"interval" => Literal::Text,
            // MySQL's `_utf8mb4'text'` names the encoding of one string.
            [b'_', name @ ..] if self.is_encoding(name) => Literal::Text,
            _ => {
                let (tokens, next) = self.expression(first)?;
                return Ok((self.call(Words(&tokens)).unwrap_or(Literal::Expression), next));
            }
        };
        match self.next()? {
            Kind::Text | Kind::Binary => Ok((literal, self.next()?)),
            kind => Ok((Literal::Expression, kind)),
        }
    }

    /// The first tokens of a value from this one on, and the comma or parenthesis behind it.
    fn expression(&mut self, mut token: Token) -> Result<(Vec<Token>, Kind), Message> {
        let mut tokens = Vec::new();
        let mut depth = 0usize;
        let mut bytes = 0usize;
        loop {
            match token.kind {
                Kind::Symbol(b',' | b')') if depth == 0 => return Ok((tokens, token.kind)),
                Kind::Symbol(b'(' | b'[') => depth += 1,
                Kind::Symbol(b')' | b']') => depth = depth.saturating_sub(1),
                Kind::End | Kind::EndOfFile => return Err(self.unexpected(token.kind)),
                _ => {}
            }
            bytes += token.bytes.len();
            if bytes > 2 * RECORD_BYTES_MAX {
                return Err(too_large(self.row.line));
            }
            if tokens.len() < EXPRESSION_TOKENS_MAX {
                tokens.push(token);
            }
            token = self.token()?;
        }
    }

    fn is_encoding(&self, name: &[u8]) -> bool {
        charset::named(&String::from_utf8_lossy(name)) == Some(self.row.encoding)
    }

    /// Appends the current time, or the bytes of `decode('00ff', 'hex')` or `unhex('00ff')`, as
    /// desktop tools write them.
    fn call(&mut self, mut words: Words) -> Option<Literal> {
        if words.eat_any(&["decode", "unhex"]).is_none() {
            let format = DefaultValue::clock(self.engine, words)?;
            self.row.bytes.extend(self.now.strftime(format).to_string().bytes());
            return Some(Literal::Now);
        }
        let mut arguments = words.group().filter(|_| words.is_empty())?;
        let digits = arguments.of_kind(Kind::Text)?;
        let is_hex =
            !arguments.symbol(b',') || arguments.take()?.text().eq_ignore_ascii_case("hex");
        self.row
            .bytes
            .extend(hex::decode(&digits.bytes).ok().filter(|_| is_hex && arguments.is_empty())?);
        Some(Literal::Binary)
    }

    fn unexpected(&mut self, kind: Kind) -> Message {
        let line = self.lexer.line;
        // A dump that is cut off can end with half of a word.
        if kind == Kind::EndOfFile || self.token().is_ok_and(|it| it.kind == Kind::EndOfFile) {
            return self.lexer.cut_off();
        }
        not_plain(self.engine, line)
    }
}

/// False for what can only be the beginning of a statement.
fn may_be_whole(tokens: &[Token]) -> bool {
    match tokens {
        [] => false,
        [only] => only.is("commit"),
        [first, .., last] => {
            !["insert", "replace", "copy"].iter().any(|verb| first.is(verb))
                && !matches!(last.kind, Kind::Symbol(symbol) if symbol != b')')
        }
    }
}

pub fn not_plain(engine: Engine, line: u64) -> Message {
    let text = format!(
        "this INSERT holds more than plain values, and the import computes no expression. Run the \
         script in {}, and import a dump of the result",
        engine.name()
    );
    Message::at(line, text)
}
