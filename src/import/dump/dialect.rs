//! Finds the dialect of a script in its statements.
//!
//! A script is foreign if a statement has a mark of another database and SQLite cannot run it. So a
//! valid script for SQLite is never foreign. One with a typing error next to such a mark is, and
//! therefore the refusal quotes SQLite's error. Behind a `DROP TABLE` rows are at stake, so there a
//! `CREATE TABLE` that SQLite cannot parse needs no mark.

use super::shape::{has, has_any, shape};
use super::statements::{IsCommand, Statements};
use ferrolite_sqlite::syntax::SyntaxChecker;
use std::collections::HashSet;
use std::io::{self, BufRead};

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

/// Patterns for `shape`.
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
         ON UPDATE CURRENT_TIMESTAMP|ON DUPLICATE KEY|_BINARY '|\\'|#",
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
    pub fn of(script: impl BufRead, is_command: IsCommand) -> io::Result<Findings> {
        let mut found = Findings::default();
        let checker = SyntaxChecker::new();
        let mut statements = Statements::new(script, is_command);
        let mut left = STATEMENTS_MAX;
        let mut has_dropped = false;
        let mut head = None::<Vec<u8>>;
        while let Some(statement) = statements.next()? {
            // Most of a large script repeats the head of an INSERT, and adds nothing but values.
            let rows = head.as_deref().and_then(|head| statement.text.strip_prefix(head));
            if rows.is_some_and(are_plain) && statement.hash_line.is_none() {
                continue;
            }
            let sql = String::from_utf8_lossy(&statement.text);
            let is_insert = sql.get(..6).is_some_and(|verb| verb.eq_ignore_ascii_case("insert"));
            let end = if is_insert && !sql.contains("\\'") { INSERT_BYTES_MAX } else { sql.len() };
            let shape = shape(&sql[..sql.floor_char_boundary(end)]);
            if let Some(line) = statement.hash_line {
                found.marks.insert((Dialect::Mysql, "#"));
                if has_dropped && found.foreign_line.is_none() {
                    found.foreign_line = Some(line);
                    found.error = Some("# begins no comment in SQLite".to_owned());
                }
            }
            has_dropped |= shape.starts_with(" ^ DROP TABLE ");
            let is_of_sqlite = shape.starts_with(" ^ PRAGMA ")
                || shape.starts_with(" ^ ATTACH ")
                || !is_insert && has(&shape, "AUTOINCREMENT");
            if is_of_sqlite && found.foreign_line.is_none() {
                return Ok(Findings::default());
            }
            let has_mark = found.add_marks(&shape, is_insert);
            if found.foreign_line.is_none() {
                let is_replacement = has_dropped && shape.starts_with(" ^ CREATE TABLE ");
                let checker = checker.as_ref().filter(|_| has_mark || is_replacement);
                found.error = checker.and_then(|it| statement.error(it, &sql));
                // An extension may have this function, so it counts only behind another mark.
                let calls_now = is_insert && !found.marks.is_empty() && shape.contains(" NOW ( ) ");
                if found.error.is_some() || calls_now || is_impossible(&shape) {
                    found.foreign_line = Some(statement.line);
                }
            }
            let is_native = is_insert && found.foreign_line.is_none();
            head = head_of(&statement.text).filter(|_| is_native).map(<[u8]>::to_vec);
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

/// An INSERT up to its rows.
fn head_of(insert: &[u8]) -> Option<&[u8]> {
    let mut words = insert[..insert.len().min(INSERT_BYTES_MAX)].windows("values".len());
    Some(&insert[..words.position(|word| word.eq_ignore_ascii_case(b"values"))? + "values".len()])
}

/// Whether the first rows have only numbers, NULL, and strings that all databases read alike.
fn are_plain(rows: &[u8]) -> bool {
    let is_plain =
        |byte: &u8| matches!(byte, b'0'..=b'9' | ..=b' ') || b"(),;.+-NULXx".contains(byte);
    let mut unquoted =
        rows[..rows.len().min(INSERT_BYTES_MAX)].split(|byte| *byte == b'\'').step_by(2);
    unquoted.all(|part| part.iter().all(is_plain) && !part.ends_with(b"N"))
        && memchr::memchr_iter(b'\\', rows).all(|at| rows.get(at + 1) != Some(&b'\''))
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
