//! Tells SQL from other text, and the dialect of a script from its statements.
//!
//! A script is foreign only if a statement has a mark of another database and SQLite cannot run
//! it. So a valid script for SQLite is never foreign. One with a typing error next to such a mark
//! is, and therefore the refusal quotes SQLite's error.

use crate::db::syntax::SyntaxChecker;
use crate::db::tokens::{Token, pieces};
use crate::text::script::after_comments;
use std::collections::HashSet;
use std::io::{self, BufRead};

/// Only so much of each statement is examined.
const STATEMENT_BYTES_MAX: usize = 256 * 1024;
const OPENING_BYTES_MAX: usize = 4096;
const ERROR_CHARS_MAX: usize = 100;
/// So many lines show whether a text is a table.
const TABLE_LINES: usize = 20;
/// The rows of an INSERT are all spelled alike.
const INSERT_BYTES_MAX: usize = 1024;
/// Behind the first foreign statement, so many more may show the dialect.
const STATEMENTS_MAX: usize = 2000;
/// So many different marks of one dialect leave no doubt.
const MARKS_ENOUGH: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Dialect {
    Postgres,
    Mysql,
    SqlServer,
    Oracle,
    /// Several databases have it, but not SQLite.
    Standard,
}

/// Patterns for `shape`, with `|` between them. `^` is the start of a statement, and `?` a name.
const MARKS: [(Dialect, &str); 5] = [
    (
        Dialect::Postgres,
        "^ \\|^ COPY|FROM STDIN|^ DO|^ CREATE EXTENSION|^ CREATE DOMAIN|^ ALTER TABLE ONLY|\
         OWNER TO|AS ENUM|PUBLIC .|PG_CATALOG .|: :|$$|E '|SERIAL|BIGSERIAL|SMALLSERIAL|BYTEA|\
         JSONB|TIMESTAMPTZ|INT2|INT4|INT8|CHARACTER VARYING|WITHOUT TIME ZONE|NEXTVAL (|SETVAL (|\
         GEN_RANDOM_UUID (|UUID_GENERATE_V4 (|ARRAY [|USING GIN|USING GIST|USING BRIN|\
         PLPGSQL|INHERITS (|SEARCH_PATH|CLIENT_ENCODING|STATEMENT_TIMEOUT|CLIENT_MIN_MESSAGES|\
         STANDARD_CONFORMING_STRINGS|SESSION_REPLICATION_ROLE|DEFAULT_TRANSACTION_READ_ONLY",
    ),
    (
        Dialect::Mysql,
        "^ DELIMITER|^ USE|^ LOCK TABLES|^ UNLOCK TABLES|^ SET NAMES|^ SET @|^ SET AUTOCOMMIT|\
         ^ INSERT IGNORE|DATABASE `|EXISTS ` ;|FOREIGN_KEY_CHECKS|UNIQUE_CHECKS|SQL_MODE|\
         TIME_ZONE|AUTO_INCREMENT|ENGINE =|CHARSET|CHARACTER SET|UNSIGNED|ENUM ( '|COMMENT '|\
         UNIQUE KEY|, KEY `|, KEY ? ( ?|, KEY ( ?|, FULLTEXT KEY|\
         , INDEX|MEDIUMINT|TINYINT (|INT (|LONGTEXT|MEDIUMTEXT|LONGBLOB|\
         ON UPDATE CURRENT_TIMESTAMP|ON DUPLICATE KEY|_BINARY '|\\'",
    ),
    (
        Dialect::SqlServer,
        "^ GO|; GO|^ USE [|^ IF|^ EXEC|^ PRINT|DBO .|IDENTITY_INSERT|ANSI_NULLS|NOCOUNT|\
         QUOTED_IDENTIFIER|CLUSTERED|NONCLUSTERED|IDENTITY ( 0 ,|VARCHAR ( MAX|NVARCHAR ( MAX|\
         UNIQUEIDENTIFIER|DATETIME2|GETDATE (|INT IDENTITY|^ USE|GO CREATE|GO SET|GO INSERT|\
         GO ALTER|GO DROP|GO IF|GO USE",
    ),
    (
        Dialect::Oracle,
        "^ REM|^ PROMPT|^ CONN|^ SPOOL|^ WHENEVER|^ SET DEFINE|^ SET ECHO|^ SET FEEDBACK|\
         ^ ALTER SESSION|^ INSERT ALL|VARCHAR2|NVARCHAR2|NUMBER (|NUMBER NOT|NUMBER ,|SYSDATE ,|\
         CASCADE CONSTRAINTS|FROM DUAL|NOCACHE",
    ),
    (
        Dialect::Standard,
        "^ SET|^ GRANT|^ REVOKE|^ TRUNCATE|^ START TRANSACTION|^ COMMENT ON|^ LOCK|\
         ^ CREATE DATABASE|^ DROP DATABASE|^ ALTER DATABASE|^ CREATE SCHEMA|^ DROP SCHEMA|\
         ^ CREATE SEQUENCE|^ DROP SEQUENCE|^ ALTER SEQUENCE|^ CREATE TYPE|^ DROP TYPE|\
         ^ CREATE USER|^ DROP USER|^ CREATE ROLE|\
         ^ CREATE OR REPLACE|^ CREATE FUNCTION|^ CREATE PROCEDURE|CASCADE ;|\
         AS IDENTITY|N '|DATE '|TIMESTAMP '|DEFAULT ? (|USING BTREE|USING HASH|WITH TIME ZONE",
    ),
];

/// SQLite has none of these, but looks for the table before it finds that out.
const ALTERATIONS: &str = "ALTER TABLE ONLY|ALTER TABLE IF EXISTS|OWNER TO|ADD PRIMARY KEY|\
                           ADD UNIQUE|FOREIGN KEY|PRIMARY KEY (|UNIQUE (|ADD KEY `|TABLE ? MODIFY";

/// The first words of statements, in any dialect.
const OPENINGS: &str = "^ INSERT ALL INTO|^ LOAD DATA INFILE|^ LOAD DATA LOCAL|^ DELETE FROM|\
     ^ BEGIN TRANSACTION|^ BEGIN WORK|^ BEGIN IMMEDIATE|^ BEGIN EXCLUSIVE|\
     ^ START TRANSACTION|^ LOCK TABLES|^ TRUNCATE TABLE|^ COMMENT ON TABLE|^ IF EXISTS (|\
     ^ IF NOT EXISTS (|^ IF OBJECT_ID (|^ IF DB_ID (|^ USE [|^ USE `|^ SET ANSI_NULLS|\
     ^ SET NOCOUNT|^ SET IDENTITY_INSERT|^ SET QUOTED_IDENTIFIER|^ SET DEFINE|^ DO $$|^ INSERT [";
/// These begin a statement only if it ends with a semicolon, since a title may begin so too.
const VERBS: &str = "^ SET|^ USE|^ SELECT|^ UPDATE|^ PRAGMA|^ GRANT|^ REVOKE|^ COPY|^ WITH|\
                     ^ TRUNCATE|^ DELIMITER|^ ATTACH|^ DECLARE|^ BEGIN ;|^ COMMIT ;|\
                     ^ CALL ? (|^ INSERT INTO|^ INSERT OR|^ INSERT IGNORE|^ REPLACE INTO";
/// The starts of all statements of SQLite, and of the commands of its shell.
const NEXT: &str = "^ CREATE|^ DROP|^ ALTER|^ INSERT|^ REPLACE|^ UPDATE|^ DELETE|^ SELECT|^ WITH|\
                    ^ VALUES|^ PRAGMA|^ BEGIN|^ COMMIT|^ END|^ ROLLBACK|^ SAVEPOINT|^ RELEASE|\
                    ^ ANALYZE|^ VACUUM|^ REINDEX|^ EXPLAIN|^ ATTACH|^ DETACH|^ .";
const OBJECTS: &str = "TABLE|DATABASE|SCHEMA|SEQUENCE|INDEX|VIEW|TRIGGER|TYPE|DOMAIN|EXTENSION|\
                       FUNCTION|PROCEDURE|USER|ROLE|SESSION|OPERATOR|AGGREGATE|TABLESPACE";

/// The tokens with a space around each. Words are in capitals, numbers are `0`, and what is in
/// quotes is its first quote. The schemas `public` and `dbo` are words also in quotes.
fn shape(sql: &str) -> String {
    let mut shape = String::from(" ^ ");
    for (token, text) in pieces(sql) {
        match token {
            None => continue,
            Some(Token::Quoted(name @ ("public" | "dbo"))) => shape += &name.to_ascii_uppercase(),
            Some(Token::Quoted(inner)) if inner.ends_with('\\') => shape += "\\'",
            Some(Token::Quoted(_)) => shape += &text[..1],
            Some(Token::Word(_)) if text.starts_with('$') => shape += "$$",
            Some(Token::Word(_)) if text.as_bytes()[0].is_ascii_digit() => shape.push('0'),
            Some(_) => shape.extend(text.chars().map(|c| c.to_ascii_uppercase())),
        }
        shape.push(' ');
    }
    shape
}

/// A single word at the start of an item of a list is the name of a column, and does not count.
fn has(shape: &str, pattern: &str) -> bool {
    let (pattern, tail) = pattern.split_at(pattern.find(" ?").unwrap_or(pattern.len()));
    shape.match_indices(pattern).any(|(at, _)| {
        let (before, behind) = (&shape[..at], &shape[at + pattern.len()..]);
        let is_name = (before.ends_with("( ") || before.ends_with(", "))
            && !pattern.ends_with(['\'', '.', '$', '[']);
        let mut next = behind.split(' ');
        let fits = |part| next.next().is_some_and(|it| it == part || part == "?" && is_word(it));
        before.ends_with(' ') && behind.starts_with(' ') && !is_name && tail.split(' ').all(fits)
    })
}

fn is_word(token: &str) -> bool {
    token.starts_with(|c: char| c.is_alphabetic() || "\"`[".contains(c))
}

fn has_any(shape: &str, patterns: &str) -> bool {
    patterns.split('|').any(|pattern| has(shape, pattern))
}

fn start(sql: &str) -> String {
    shape(&sql[..sql.floor_char_boundary(OPENING_BYTES_MAX)])
}

/// Whether the first statement has a verb that adds rows, a table, and a source of the rows.
fn adds_rows(shape: &str) -> bool {
    let first = shape.split(" ; ").next().unwrap_or_default();
    let words: Vec<&str> = first.split(' ').skip(2).take(8).collect();
    let is_source =
        |it: &&str| "( . VALUES SELECT SET DEFAULT USING WITH".split(' ').any(|s| s == *it);
    let has_target = words.iter().take(4).any(|it| *it == "INTO") && words.iter().any(is_source);
    matches!(words.first(), Some(&("INSERT" | "REPLACE" | "UPSERT" | "MERGE")))
        && (has_target || has(first, "VALUES ("))
}

/// Whether most of the first lines are no statements, and have as many fields as the first one.
fn is_table(text: &str) -> bool {
    let lines = text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with("--"));
    let lines = lines.map(|line| &line[..line.floor_char_boundary(OPENING_BYTES_MAX)]);
    let lines: Vec<&str> = lines.take(TABLE_LINES).collect();
    let Some((first, rows)) = lines.split_first() else { return false };
    [',', ';', '\t', '|'].into_iter().any(|separator| {
        let count = separators(first, separator);
        let is_row = |row: &str| {
            separators(row, separator) == count
                && separators(row.trim().trim_end_matches(separator), separator) > 0
                && !begins_with_statement(row)
        };
        2 * rows.iter().filter(|row| is_row(row)).count() > rows.len()
    })
}

/// Counts those outside of double quotes and parentheses.
fn separators(line: &str, separator: char) -> usize {
    let (mut depth, mut count) = (0_usize, 0);
    for c in line.split('"').step_by(2).flat_map(str::chars) {
        match c {
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ => count += usize::from(c == separator && depth == 0),
        }
    }
    count
}

/// Whether the text begins with a statement. It has no comments at its start.
fn begins_with_statement(sql: &str) -> bool {
    let (shape, line) = (start(sql), sql.lines().next().unwrap_or_default());
    // In `Create table,Owner` and `Insert into;Count`, a separator follows the words.
    let words: Vec<&str> = shape.split(' ').skip(2).take(8).collect();
    let count = words.iter().take_while(|word| is_word(word)).count();
    let has_end = || sql.lines().take(200).any(|line| line.trim_end().ends_with(';'));
    let is_definition = matches!(words[0], "CREATE" | "DROP" | "ALTER")
        && words[..count.saturating_sub(1)].iter().any(|it| OBJECTS.split('|').any(|o| o == *it))
        && (has_end() || matches!(words.get(count), Some(&("(" | "."))));
    // In `Update date;Name`, no statement follows the semicolon.
    let ends_in_line = line.split_once(';').is_some_and(|(before, behind)| {
        let next = start(behind);
        (before.contains(' ') || matches!(words[0], "BEGIN" | "COMMIT"))
            && (next == " ^ "
                || [OPENINGS, VERBS, "^ CREATE|^ DROP"].iter().any(|it| has_any(&next, it)))
    });
    let is_query = ["SELECT", "select", "WITH", "UPDATE"].iter().any(|verb| sql.starts_with(verb))
        && has_any(shape.split(" ; ").next().unwrap_or_default(), "FROM|SET")
        && has_end();
    is_definition
        || adds_rows(&shape)
        || has_any(&shape, OPENINGS)
        || has_any(&shape, VERBS) && (ends_in_line || is_query)
}

/// Whether this start of a file, behind its comments, is SQL. A few lines that no database knows
/// may come first, such as the commands of a client.
pub fn is_sql(mut sql: &str) -> bool {
    let is_command = |sql: &str| matches!(sql.as_bytes(), [b'\\' | b'.', b'a'..=b'z', ..]);
    while is_command(sql) {
        sql = after_comments(sql.split_once('\n').map_or("", |(_, rest)| rest));
    }
    if is_table(sql) {
        return adds_rows(&start(sql));
    }
    let first = sql.lines().next().unwrap_or_default();
    let may_be_table = first.trim_end_matches(';').contains(['\t', ',', ';', '|', '{', '"'])
        && !has_any(&shape(first), VERBS);
    let (mut at, mut is_line_start) = (0, false);
    let mut later = pieces(sql).take(2000).filter_map(|(token, text)| {
        let rest = (token.is_some() && is_line_start).then(|| &sql[at..]);
        (at, is_line_start) = (at + text.len(), token.is_none() && text.contains('\n'));
        rest
    });
    let stores = |rest: &str| {
        let start = shape(&rest[..rest.floor_char_boundary(64)]);
        // In a table, more fields would follow the statement.
        let line = rest.lines().next().unwrap_or_default().trim_end();
        has_any(&start, "^ CREATE TABLE|^ INSERT")
            && (!may_be_table || [");", "(", "VALUES"].iter().any(|end| line.ends_with(end)))
            && begins_with_statement(rest)
    };
    begins_with_statement(sql) || later.any(stores)
}

/// What the statements of a script show.
#[derive(Default)]
pub struct Findings {
    /// The line of the first foreign statement.
    pub foreign_line: Option<u64>,
    /// What SQLite says about that statement.
    pub error: Option<String>,
    marks: HashSet<(Dialect, &'static str)>,
    has_backticks: bool,
}

impl Findings {
    pub fn of(script: impl BufRead) -> io::Result<Findings> {
        let (mut found, checker) = (Findings::default(), SyntaxChecker::new());
        let (mut statements, mut left) = (Statements { script, line: 1 }, STATEMENTS_MAX);
        while let Some(statement) = statements.next()? {
            let sql = String::from_utf8_lossy(&statement.text);
            let is_insert = sql.get(..6).is_some_and(|verb| verb.eq_ignore_ascii_case("insert"));
            let end = if is_insert && !sql.contains("\\'") { INSERT_BYTES_MAX } else { sql.len() };
            let shape = shape(&sql[..sql.floor_char_boundary(end)]);
            let is_of_sqlite = shape.starts_with(" ^ PRAGMA ")
                || shape.starts_with(" ^ ATTACH ")
                || !is_insert && has(&shape, "AUTOINCREMENT");
            if is_of_sqlite && found.foreign_line.is_none() {
                return Ok(Findings::default());
            }
            let has_mark = found.add_marks(&shape, is_insert);
            if found.foreign_line.is_none() {
                let checker = checker.as_ref().filter(|_| has_mark);
                found.error = checker.and_then(|it| statement.error(it, &sql));
                // An extension may have this function, so it counts only behind another mark.
                let calls_now = is_insert && !found.marks.is_empty() && shape.contains(" NOW ( ) ");
                if found.error.is_some() || calls_now || is_impossible(&shape) {
                    found.foreign_line = Some(statement.line);
                }
            }
            left -= usize::from(found.foreign_line.is_some());
            // SQLite's rules cannot split what follows these.
            let is_last = !is_insert && has_any(&shape, "FROM STDIN|^ DELIMITER");
            let is_clear = || MARKS[..4].iter().any(|(it, _)| found.count(*it) >= MARKS_ENOUGH);
            if found.foreign_line.is_some() && (left == 0 || is_last || is_clear()) {
                break;
            }
        }
        Ok(found)
    }

    fn add_marks(&mut self, shape: &str, is_insert: bool) -> bool {
        self.has_backticks |= shape.contains('`');
        // Most of a large script is INSERTs with nothing but values.
        let values = shape.split_once(" VALUES ").filter(|_| is_insert);
        if values.is_some_and(|(head, values)| {
            let is_plain = |word| matches!(word, "" | "NULL" | "X") || "0'(),;.+-".contains(word);
            head.starts_with(" ^ INSERT INTO ")
                && !head.contains('.')
                && values.split(' ').all(is_plain)
        }) {
            return false;
        }
        let all = MARKS.iter().flat_map(|(dialect, it)| it.split('|').map(|it| (*dialect, it)));
        let marks: Vec<_> = all.filter(|(_, pattern)| has(shape, pattern)).collect();
        self.marks.extend(&marks);
        !marks.is_empty()
    }

    fn count(&self, dialect: Dialect) -> usize {
        self.marks.iter().filter(|(of, _)| *of == dialect).count()
    }

    /// The one with the most marks. In a tie, the `comments` at the top of the script may name it.
    pub fn dialect(&self, comments: &str) -> Dialect {
        let comments = comments.to_lowercase().replace(' ', "");
        let named = [
            (Dialect::Oracle, &["oracle"][..]),
            (Dialect::SqlServer, &["sqlserver", "mssql"]),
            (Dialect::Mysql, &["mysql", "mariadb"]),
            (Dialect::Postgres, &["postgres"]),
        ];
        let scores = named.map(|(dialect, names)| {
            let quotes = usize::from(dialect == Dialect::Mysql && self.has_backticks);
            let is_named = names.iter().any(|name| comments.contains(name));
            (dialect, 2 * (self.count(dialect) + quotes) + usize::from(is_named))
        });
        let best = scores.into_iter().filter(|(_, score)| *score > 0).max_by_key(|it| it.1);
        best.map_or(Dialect::Standard, |(dialect, _)| dialect)
    }

    /// SQLite takes these words for the name of a type, and numbers no row.
    pub fn has_foreign_numbering(&self) -> bool {
        let words = ["SERIAL", "BIGSERIAL", "AUTO_INCREMENT"];
        self.marks.iter().any(|(_, mark)| words.contains(mark))
    }
}

/// Whether SQLite cannot run the statement, although a check of its syntax may not say so.
fn is_impossible(shape: &str) -> bool {
    // A script without semicolons goes on with other statements.
    let shape = &shape[..shape[3..].find(" CREATE ").map_or(shape.len(), |at| at + 4)];
    // A table may have the name `only`.
    let shape = &["ADD", "DROP", "ALTER"].iter().fold(shape.to_owned(), |shape, verb| {
        shape.replacen(
            &format!("^ ALTER TABLE ONLY {verb} "),
            &format!("^ ALTER TABLE T {verb} "),
            1,
        )
    });
    let verbs = ["INSERT INTO ", "CREATE TABLE IF NOT EXISTS ", "CREATE TABLE "];
    let name = verbs.iter().find_map(|verb| shape[3..].strip_prefix(verb));
    let schema = name.and_then(|it| it.split_once(' ')).filter(|(_, rest)| rest.starts_with('.'));
    // A schema in quotes may be `main`.
    schema.is_some_and(|(schema, _)| !matches!(schema, "MAIN" | "TEMP" | "\"" | "`" | "[" | "'"))
        || shape.starts_with(" ^ ALTER TABLE ")
            && has_any(shape, ALTERATIONS)
            && !has(shape, "RENAME")
        || ["\\ ", "GO ", "COPY ", "SET ", "USE "].iter().any(|it| shape[3..].starts_with(it))
            && shape.len() > 8
}

struct Statement {
    line: u64,
    /// From its first token on.
    text: Vec<u8>,
    /// The text reaches to its semicolon.
    is_whole: bool,
}

impl Statement {
    fn error(&self, checker: &SyntaxChecker, sql: &str) -> Option<String> {
        // The last token may be cut off. SQLite reports a missing end at the first position.
        let cut = if self.is_whole { None } else { pieces(sql).last() };
        let checked = checker.check(&sql[..sql.len() - cut.map_or(0, |(_, text)| text.len())]);
        let error = checked.err().filter(|it| self.is_whole || (it.line, it.column) != (1, 1))?;
        // rqlite's shell takes a line without a semicolon for a statement. SQLite may read the
        // next verb as a name, and stumble only over a later token.
        let starts = sql.match_indices('\n').map(|(at, _)| at + 1).take(error.line - 1);
        let mut nearest = starts.skip(error.line.saturating_sub(3));
        let follows_whole = nearest
            .any(|at| has_any(&start(&sql[at..]), NEXT) && checker.check(&sql[..at]).is_ok());
        (!follows_whole).then(|| error.message.chars().take(ERROR_CHARS_MAX).collect())
    }
}

/// Splits a script as SQLite does, in constant memory.
struct Statements<R> {
    script: R,
    line: u64,
}

impl<R: BufRead> Statements<R> {
    fn peek(&mut self) -> io::Result<Option<u8>> {
        Ok(self.script.fill_buf()?.first().copied())
    }

    /// Goes behind the next of the bytes that `find` finds, and gives it.
    fn pass(
        &mut self,
        text: &mut Vec<u8>,
        find: impl Fn(&[u8]) -> Option<usize>,
    ) -> io::Result<Option<u8>> {
        loop {
            let rest = self.script.fill_buf()?;
            let found = find(rest);
            let passed = &rest[..found.map_or(rest.len(), |at| at + 1)];
            let (count, last) = (passed.len(), passed.last().copied());
            text.extend(&passed[..count.min(STATEMENT_BYTES_MAX.saturating_sub(text.len()))]);
            self.line += memchr::memchr_iter(b'\n', passed).count() as u64;
            self.script.consume(count);
            if found.is_some() || count == 0 {
                return Ok(last);
            }
        }
    }

    fn pass_byte(&mut self, text: &mut Vec<u8>, byte: u8) -> io::Result<bool> {
        Ok(self.pass(text, |rest| memchr::memchr(byte, rest))?.is_some())
    }

    /// Goes behind the comment that `first` begins. `false`: it begins none.
    fn pass_comment(&mut self, text: &mut Vec<u8>, first: u8) -> io::Result<bool> {
        match (first, self.peek()?) {
            (b'-', Some(b'-')) => drop(self.pass_byte(text, b'\n')?),
            (b'/', Some(b'*')) => {
                self.pass_byte(text, b'*')?;
                while self.pass_byte(text, b'*')? && self.peek()? != Some(b'/') {}
                self.pass_byte(text, b'/')?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn next(&mut self) -> io::Result<Option<Statement>> {
        let mut text = Vec::new();
        let is_start = |byte: &u8| byte.is_ascii_graphic() && *byte != b';';
        let first = loop {
            match self.pass(&mut text, |rest| rest.iter().position(is_start))? {
                None => return Ok(None),
                // A command of the shell, or a comment of MySQL.
                Some(b'.' | b'#') => drop(self.pass_byte(&mut text, b'\n')?),
                Some(first) if !self.pass_comment(&mut text, first)? => break first,
                Some(_) => {}
            }
        };
        let (line, mut text, mut last_end) = (self.line, vec![first], 0);
        let is_special = |byte: &u8| b";'\"`[-/".contains(byte);
        while let Some(byte) = self.pass(&mut text, |rest| rest.iter().position(is_special))? {
            match byte {
                b';' if is_in_trigger(&text, last_end) => last_end = text.len(),
                b';' => {
                    let is_whole = text.len() < STATEMENT_BYTES_MAX;
                    return Ok(Some(Statement { line, text, is_whole }));
                }
                b'-' | b'/' => drop(self.pass_comment(&mut text, byte)?),
                quote => drop(self.pass_byte(&mut text, if quote == b'[' { b']' } else { quote })?),
            }
        }
        Ok(Some(Statement { line, text, is_whole: false }))
    }
}

/// Whether the semicolon at the end of `text` is within the body of a trigger. `last_end` is the
/// position behind the semicolon before it, or 0.
fn is_in_trigger(text: &[u8], last_end: usize) -> bool {
    let shape = || shape(&String::from_utf8_lossy(&text[last_end..]));
    if last_end > 0 {
        return text.len() < STATEMENT_BYTES_MAX && shape() != " ^ END ; ";
    }
    let triggers = "^ CREATE TRIGGER|^ CREATE TEMP TRIGGER|^ CREATE TEMPORARY TRIGGER";
    text[0].eq_ignore_ascii_case(&b'c')
        && Some(shape()).is_some_and(|shape| has_any(&shape, triggers) && has(&shape, "BEGIN"))
}
