//! Splits a script into statements as SQLite does, in constant memory.

use super::shape::{has, has_any, shape, start};
use ferrolite_sql::language::tokens::pieces;
use ferrolite_sqlite::syntax::SyntaxChecker;
use std::io::{self, BufRead};

/// Only so much of each statement is examined.
const STATEMENT_BYTES_MAX: usize = 256 * 1024;
const ERROR_CHARS_MAX: usize = 100;
/// The starts of all statements of SQLite, and of the commands of its shell.
pub(super) const NEXT: &str = "^ CREATE|^ DROP|^ ALTER|^ INSERT|^ REPLACE|^ UPDATE|^ DELETE|\
     ^ SELECT|^ WITH|^ VALUES|^ PRAGMA|^ BEGIN|^ COMMIT|^ END|^ ROLLBACK|^ SAVEPOINT|^ RELEASE|\
     ^ ANALYZE|^ VACUUM|^ REINDEX|^ EXPLAIN|^ ATTACH|^ DETACH|^ .";

pub struct Statement {
    pub line: u64,
    /// From its first token on.
    pub text: Vec<u8>,
    /// The text reaches to its semicolon.
    pub is_whole: bool,
    /// The line of the first comment before it that begins with `#`, as in MySQL.
    pub hash_line: Option<u64>,
}

impl Statement {
    /// The syntax error that SQLite finds in `sql`, which is the text.
    pub fn error(&self, checker: &SyntaxChecker, sql: &str) -> Option<String> {
        // The last token may be cut off. SQLite reports a missing end at the first position.
        let cut = if self.is_whole { None } else { pieces(sql).last() };
        // Behind MySQL's `'5\''`, SQLite takes the rest of the script for a string.
        let cut =
            cut.filter(|(_, text)| !(text.contains("\\'") && text.trim_end().ends_with(");")));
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

/// Whether a line is a command of the client that runs the script. It gets the line up to its first
/// quote, semicolon, dash or slash.
pub(super) type IsCommand = fn(&str) -> bool;

pub struct Statements<R> {
    script: R,
    line: u64,
    is_command: IsCommand,
}

impl<R: BufRead> Statements<R> {
    pub fn new(script: R, is_command: IsCommand) -> Statements<R> {
        Statements { script, line: 1, is_command }
    }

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
            let count = passed.len();
            let last = passed.last().copied();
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

    pub fn next(&mut self) -> io::Result<Option<Statement>> {
        let mut text = Vec::new();
        let mut hash_line = None;
        let is_start = |byte: &u8| byte.is_ascii_graphic() && *byte != b';';
        let is_special = |byte: &u8| b";'\"`[-/".contains(byte);
        let ends_head = |byte: &u8| is_special(byte) || *byte == b'\n';
        let (line, mut next) = loop {
            match self.pass(&mut text, |rest| rest.iter().position(is_start))? {
                None => return Ok(None),
                // A command of the shell.
                Some(b'.') => drop(self.pass_byte(&mut text, b'\n')?),
                Some(b'#') => {
                    hash_line.get_or_insert(self.line);
                    self.pass_byte(&mut text, b'\n')?;
                }
                Some(first) if !self.pass_comment(&mut text, first)? => {
                    let line = self.line;
                    text = vec![first];
                    let end = self.pass(&mut text, |rest| rest.iter().position(ends_head))?;
                    if !str::from_utf8(&text).is_ok_and(self.is_command) {
                        break (line, end);
                    }
                    if end != Some(b'\n') {
                        self.pass_byte(&mut text, b'\n')?;
                    }
                }
                Some(_) => {}
            }
        };
        let mut last_end = 0;
        while let Some(byte) = next {
            match byte {
                b'\n' => {}
                b';' if is_in_trigger(&text, last_end) => last_end = text.len(),
                b';' => {
                    let is_whole = text.len() < STATEMENT_BYTES_MAX;
                    return Ok(Some(Statement { line, text, is_whole, hash_line }));
                }
                b'-' | b'/' => drop(self.pass_comment(&mut text, byte)?),
                quote => drop(self.pass_byte(&mut text, if quote == b'[' { b']' } else { quote })?),
            }
            next = self.pass(&mut text, |rest| rest.iter().position(is_special))?;
        }
        Ok(Some(Statement { line, text, is_whole: false, hash_line }))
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
