//! Recognises the dumps of PostgreSQL and MySQL by their first lines.

use crate::coordinator::{is_encrypted, is_packed};
use crate::tabular::read::UNPACKED_BYTES_MAX;
use crate::text::file::utf16;
use crate::text::script::after_comments;
use flate2::read::MultiGzDecoder;
use std::io::{self, BufRead, BufReader, Read};

const START_BYTES: u64 = 16 * 1024;

/// The database that has written a dump. MariaDB counts as MySQL.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Engine {
    Postgres,
    Mysql,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Recognised {
    Dump(Engine),
    /// INSERTs in the spelling of mysqldump but without an escape, which SQLite reads alike.
    PortableInserts,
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

/// How the first statement of a dump without comments begins.
const STATEMENTS: [(&str, Engine); 23] = [
    ("\\restrict ", Engine::Postgres),
    ("\\connect ", Engine::Postgres),
    ("SET statement_timeout ", Engine::Postgres),
    ("SET client_encoding ", Engine::Postgres),
    ("SET standard_conforming_strings ", Engine::Postgres),
    ("SET session_replication_role ", Engine::Postgres),
    ("SET default_transaction_read_only ", Engine::Postgres),
    ("SELECT pg_catalog.", Engine::Postgres),
    ("CREATE TABLE public.", Engine::Postgres),
    ("INSERT INTO public.", Engine::Postgres),
    ("DROP TABLE IF EXISTS \"public\".", Engine::Postgres),
    ("CREATE TABLE \"public\".", Engine::Postgres),
    ("INSERT INTO \"public\".", Engine::Postgres),
    ("/*M!", Engine::Mysql),
    ("LOCK TABLES ", Engine::Mysql),
    ("SET NAMES ", Engine::Mysql),
    ("SET @", Engine::Mysql),
    ("SET FOREIGN_KEY_CHECKS", Engine::Mysql),
    ("SET SQL_MODE", Engine::Mysql),
    ("set autocommit=", Engine::Mysql),
    ("CREATE DATABASE /*!", Engine::Mysql),
    ("USE `", Engine::Mysql),
    ("INSERT  IGNORE INTO `", Engine::Mysql),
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

/// Reads only the first lines, unless they are INSERTs that could be of MySQL or of SQLite.
pub fn recognise(mut content: impl Read) -> io::Result<Option<Recognised>> {
    let mut start = Vec::new();
    content.by_ref().take(START_BYTES).read_to_end(&mut start)?;
    if start.starts_with(b"PGDMP") || start.starts_with(b"toc.dat\0") {
        return Ok(Some(Recognised::Archive));
    }
    let text = utf16(&start).unwrap_or(encoding_rs::UTF_8).decode(&start).0;
    let text =
        text.lines().filter(|line| !has_start(line, &CHATTER)).collect::<Vec<_>>().join("\n");
    let sql = after_comments(&text);
    let mut comments =
        text[..text.len() - sql.len()].lines().filter_map(|it| it.strip_prefix("--"));
    let named = comments.find_map(|comment| {
        let comment = comment.trim_start_matches(['-', ' ']);
        HEADERS.iter().find(|(header, _)| comment.starts_with(header))
    });
    if let Some(engine) = named.map(|(_, engine)| *engine).or_else(|| of_statement(sql)) {
        return Ok(Some(Recognised::Dump(engine)));
    }
    match has_start(sql, &INSERTS) {
        true => by_first_escape(BufReader::new(start.as_slice().chain(content))),
        false => Ok(None),
    }
}

fn has_start(text: &str, starts: &[&str]) -> bool {
    starts.iter().any(|start| text.starts_with(start))
}

fn of_statement(sql: &str) -> Option<Engine> {
    let line = sql.lines().next()?.trim_end();
    let has_blob = || [",0x", "(0x", "_binary '"].iter().any(|blob| sql.contains(blob));
    if has_start(line, &["DROP TABLE ", "CREATE TABLE "]) && sql.contains(") ENGINE=")
        || has_start(line, &INSERTS) && has_blob()
    {
        return Some(Engine::Mysql);
    }
    let version = line.strip_prefix("/*!");
    if version.is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit())) {
        return Some(Engine::Mysql);
    }
    if line.starts_with("COPY ") && line.ends_with(" FROM stdin;") {
        return Some(Engine::Postgres);
    }
    STATEMENTS.iter().find(|(start, _)| line.starts_with(start)).map(|(_, engine)| *engine)
}

/// mysqldump writes a backslash only before a few characters.
fn by_first_escape(mut content: impl BufRead) -> io::Result<Option<Recognised>> {
    content.skip_until(b'\\')?;
    Ok(match content.bytes().find(|byte| !matches!(byte, Ok(0))).transpose()? {
        None => Some(Recognised::PortableInserts),
        Some(byte) => b"0nrZ\\'\"".contains(&byte).then_some(Recognised::Dump(Engine::Mysql)),
    })
}

/// Why SQLite must not run this file, which may be gzipped: it is the dump of another database, or
/// it is encrypted.
pub fn refusal(content: impl Read) -> Option<String> {
    let mut content = BufReader::new(content);
    if is_encrypted(content.fill_buf().ok()?) {
        return Some("this file is encrypted with age, and was not loaded: decrypt it first, with age -d -i KEY FILE".to_owned());
    }
    let recognised = match is_packed(content.fill_buf().ok()?) {
        true => recognise(MultiGzDecoder::new(content).take(UNPACKED_BYTES_MAX)),
        false => recognise(content),
    };
    // The caller reads the file next, and reports why that fails.
    match recognised.ok()?? {
        Recognised::Archive => Some(TEXT_ARCHIVE.to_owned()),
        Recognised::PortableInserts => None,
        Recognised::Dump(engine) => Some(format!(
            "this is a dump of {}, and none of it was run: import it with POST /db/import, or \
             .import FILE in the shell. If it is converted to SQLite's SQL, begin it with SELECT 1;",
            engine.name()
        )),
    }
}
