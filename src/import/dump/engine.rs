//! Recognises SQL, and the database that it is written for.
//!
//! The importer refuses SQL that SQLite can run, unless `format` is given, it has `SERIAL` or
//! `AUTO_INCREMENT`, or it is MySQL's INSERTs. Standard SQL that SQLite cannot run is read as
//! PostgreSQL's. The search for foreign syntax ends at the first `PRAGMA`, `ATTACH` or
//! `AUTOINCREMENT`. A converted dump that has kept its header loads if it begins with `SELECT 1;`.

use super::dialect::{Dialect, Findings};
use super::sql_or_table::{has_cr_lines, is_sql};
use super::statements::IsCommand;
use crate::read::UNPACKED_BYTES_MAX;
use ferrolite_base::text::script::after_comments;
use ferrolite_sql::load::{has_magic, is_encrypted, is_packed};
use flate2::read::MultiGzDecoder;
use std::io::{self, BufRead, BufReader, Read};

/// The comments at the top of a script may hold a whole licence.
const START_BYTES: u64 = 1 << 20;

/// The database that has written a dump. MariaDB counts as MySQL.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Engine {
    Postgres,
    Mysql,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Recognised {
    Dump(Engine),
    /// SQLite runs it too, but it is written for this engine.
    Portable(Engine),
    /// SQLite cannot run it, and nothing shows which database can.
    Standard,
    /// It is written for the database of this name, which the import does not read.
    Unsupported(&'static str),
    /// Nothing shows that SQLite cannot run it.
    Sqlite,
    /// The custom, directory or tar format of pg_dump.
    Archive,
}

pub const TEXT_ARCHIVE: &str = "this is an archive of pg_dump, and not plain SQL: convert it with \
                                pg_restore -f dump.sql FILE, and import dump.sql";

/// How the comment at the top of a dump begins.
const HEADERS: [(&str, Engine); 5] = [
    ("PostgreSQL database dump", Engine::Postgres),
    ("PostgreSQL database cluster dump", Engine::Postgres),
    ("MySQL dump 1", Engine::Mysql),
    ("MariaDB dump 1", Engine::Mysql),
    ("phpMyAdmin SQL Dump", Engine::Mysql),
];

/// SQLite reads these too.
const INSERTS: [&str; 2] = ["INSERT INTO `", "REPLACE INTO `"];

/// The starts of lines that the dump programs print on stderr, which a terminal mixes into a dump.
pub const CHATTER: [&str; 6] = [
    "mysqldump: ",
    "mariadb-dump: ",
    "pg_dump: ",
    "Warning: ",
    "In order to ensure ",
    "Enter password: ",
];

impl Engine {
    pub fn name(self) -> &'static str {
        match self {
            Engine::Postgres => "PostgreSQL",
            Engine::Mysql => "MySQL",
        }
    }
}

/// Whether the dump programs end a dump that has this comment with a comment of their own.
pub fn is_header(comment: &str) -> bool {
    HEADERS[..4].iter().any(|(header, _)| comment.starts_with(header)) && !is_trailer(comment)
}

pub fn is_trailer(comment: &str) -> bool {
    comment.starts_with("Dump completed")
        || comment.starts_with("PostgreSQL database") && comment.ends_with("dump complete")
}

/// `None`: it is no SQL. Also names the first statement that SQLite cannot run, if that has
/// decided. A script that SQLite can run may be read to its end. `is_named_table`: the file is
/// called `.csv` or `.tsv`, or names its columns.
pub fn recognise(
    content: impl Read,
    is_named_table: bool,
) -> io::Result<Option<(Recognised, Option<String>)>> {
    recognise_script(content, is_named_table, |_| false)
}

fn recognise_script(
    mut content: impl Read,
    is_named_table: bool,
    is_command: IsCommand,
) -> io::Result<Option<(Recognised, Option<String>)>> {
    let mut start = Vec::new();
    content.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    if has_magic(&start) {
        return Ok(None);
    }
    if start.starts_with(b"PGDMP") || start.starts_with(b"toc.dat\0") {
        return Ok(Some((Recognised::Archive, None)));
    }
    let (decoded, encoding, _) = encoding_rs::UTF_8.decode(&start);
    let has_cr_lines = has_cr_lines(&decoded);
    let lines = decoded.split(|c| c == '\n' || c == '\r' && has_cr_lines);
    let lines = lines.map(|line| line.trim_end_matches('\r')).filter(|it| !has_start(it, &CHATTER));
    let text = lines.collect::<Vec<_>>().join("\n").replace('\u{a0}', " ");
    let sql = after_comments(&text);
    let comments = &text[..text.len() - sql.len()];
    if let Some(engine) = by_first_lines(comments, sql) {
        return Ok(Some((Recognised::Dump(engine), None)));
    }
    if !is_sql(sql, is_named_table) {
        return Ok(None);
    }
    // Of UTF-16 and of lines that end with CR alone, only the start is examined.
    let content = match (encoding == encoding_rs::UTF_8, has_cr_lines) {
        (_, true) => text.as_bytes().chain(content.take(0)),
        (false, _) => decoded.as_bytes().chain(content.take(0)),
        (true, _) => start.as_slice().chain(content.take(u64::MAX)),
    };
    let mut escape = FirstEscape { content, next: Escape::None };
    let found = Findings::of(BufReader::new(&mut escape), is_command)?;
    let recognised = match (found.foreign_line, found.dialect(comments)) {
        (Some(_), Dialect::Postgres) => Recognised::Dump(Engine::Postgres),
        (Some(_), Dialect::Mysql) => Recognised::Dump(Engine::Mysql),
        (Some(_), Dialect::SqlServer) => Recognised::Unsupported("SQL Server"),
        (Some(_), Dialect::Oracle) => Recognised::Unsupported("Oracle"),
        (Some(_), Dialect::Standard) => Recognised::Standard,
        (None, _) if has_start(sql, &INSERTS) => match escape.next {
            Escape::None | Escape::Begun => Recognised::Portable(Engine::Mysql),
            // mysqldump writes a backslash only before these.
            Escape::Of(byte) if b"0nrZ\\'\"".contains(&byte) => Recognised::Dump(Engine::Mysql),
            Escape::Of(_) => Recognised::Sqlite,
        },
        (None, Dialect::Postgres) if found.has_foreign_numbering() => {
            Recognised::Portable(Engine::Postgres)
        }
        (None, Dialect::Mysql) if found.has_foreign_numbering() => {
            Recognised::Portable(Engine::Mysql)
        }
        (None, _) => Recognised::Sqlite,
    };
    let error = found.error.map(|error| format!(": {error}")).unwrap_or_default();
    let reason = |line| format!("SQLite cannot run the statement in line {line}{error}");
    Ok(Some((recognised, found.foreign_line.map(reason))))
}

fn has_start(text: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| text.starts_with(start))
}

/// Finds the dumps that SQLite may run without an error, but with other values.
fn by_first_lines(comments: &str, sql: &str) -> Option<Engine> {
    let named = comments.lines().filter_map(|it| it.strip_prefix("--")).find_map(|comment| {
        let comment = comment.trim_start_matches(['-', ' ']);
        HEADERS.iter().find(|(header, _)| comment.starts_with(header))
    });
    let first = &sql[..sql.floor_char_boundary(16 * 1024)];
    let has_blob = || [",0x", "(0x", "_binary '"].iter().any(|blob| first.contains(blob));
    let version = sql.strip_prefix("/*!");
    let is_mysql = version.is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
        || sql.starts_with("/*M!")
        || has_start(sql, &INSERTS) && has_blob();
    named.map(|(_, engine)| *engine).or(is_mysql.then_some(Engine::Mysql))
}

#[derive(Clone, Copy)]
enum Escape {
    None,
    Begun,
    Of(u8),
}

/// Notes the byte behind the first backslash that is read.
struct FirstEscape<R> {
    content: R,
    next: Escape,
}

impl<R: Read> Read for FirstEscape<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.content.read(buffer)?;
        let mut rest = &buffer[..count];
        if let (Escape::None, Some(at)) = (self.next, memchr::memchr(b'\\', rest)) {
            self.next = Escape::Begun;
            rest = &rest[at + 1..];
        }
        if let (Escape::Begun, [byte, ..]) = (self.next, rest) {
            self.next = Escape::Of(*byte);
        }
        Ok(count)
    }
}

pub fn unsupported(database: &str) -> String {
    format!(
        "this is a script for {database}, which can be neither loaded nor imported: export each \
         table as CSV, and import those files"
    )
}

/// Why SQLite must not run this file, which may be gzipped: it is the dump of another database, or
/// it is encrypted.
pub fn refusal(content: impl Read) -> Option<String> {
    script_refusal(content, |_| false)
}

/// Like `refusal`, for a client that runs some lines itself, which therefore show no dialect.
pub fn script_refusal(content: impl Read, is_command: IsCommand) -> Option<String> {
    let mut content = BufReader::new(content);
    if is_encrypted(content.fill_buf().ok()?) {
        return Some("this file is encrypted with age, and was not loaded: decrypt it first, with age -d -i KEY FILE".to_owned());
    }
    let recognised = match is_packed(content.fill_buf().ok()?) {
        true => recognise_script(
            MultiGzDecoder::new(content).take(UNPACKED_BYTES_MAX),
            false,
            is_command,
        ),
        false => recognise_script(content, false, is_command),
    };
    // The caller reads the file next, and reports why that fails.
    let (recognised, reason) = recognised.ok()??;
    let advice = "If it is converted to SQLite's SQL, begin it with SELECT 1;";
    let reason = reason.as_deref().unwrap_or(advice);
    let what = match recognised {
        Recognised::Portable(_) | Recognised::Sqlite => return None,
        Recognised::Archive => return Some(TEXT_ARCHIVE.to_owned()),
        Recognised::Unsupported(database) => {
            return Some(format!("{}. {reason}", unsupported(database)));
        }
        Recognised::Dump(engine) => engine.name(),
        Recognised::Standard => {
            return Some(format!(
                "none of this script was run. If it is a dump of another database, import it with \
                 POST /db/import, or .import FILE in the shell. {reason}"
            ));
        }
    };
    Some(format!(
        "this is a dump of {what}, and none of it was run: import it with POST /db/import, or \
         .import FILE in the shell. {reason}"
    ))
}
