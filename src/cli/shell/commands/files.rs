//! The commands that back up and restore the database, and `.read`.

use super::sql_file;
use crate::cli::access::{load_error, reason};
use crate::cli::shell::errors::OfSqlite;
use crate::cli::shell::held::Need;
use crate::cli::shell::nodes::{Call, Refused};
use crate::cli::shell::results::Value as Cell;
use crate::cli::shell::script::{Script, is_command};
use crate::cli::shell::session::{Flavor, Session};
use anyhow::{Context, Result, anyhow, bail, ensure};
use ferrolite_base::sys::machine::disk::unnamed_file;
use ferrolite_base::sys::user_file;
use ferrolite_base::text::file::{not_utf8, utf16};
use ferrolite_base::text::quote;
use ferrolite_base::text::script::{decode, has_cr_lines};
use ferrolite_import::{dump_refusal, script_refusal};
use ferrolite_services::backup::journals;
use ferrolite_sql::backup::dump_by_queries;
use ferrolite_sql::load::{PACKED_START_BYTES, has_magic, is_packed, is_sql};
use serde_json::Value;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::path::Path;

/// A script may read other scripts, but not itself for ever.
const DEPTH_MAX: usize = 16;

/// As in sqlite3, the name of the database may stand before the file.
fn file_of(arguments: &[String]) -> Result<Option<&String>> {
    ensure!(arguments.len() < 2 || arguments[0] == "main", "unknown database: {}", arguments[0]);
    Ok(arguments.last())
}

pub fn backup(session: &mut Session, arguments: &[String]) -> Result<()> {
    let name = file_of(arguments)?.context("please specify an output file for the backup")?;
    if let Some(journal) = fs::canonicalize(name)
        .ok()
        .and_then(|path| journals::beside(&path))
        .or_else(|| journals::beside(Path::new(name)))
    {
        bail!("SQLite would apply {} to the backup: choose another name", journal.display());
    }
    ensure!(!session.has_writes(), "a backup has only committed data: put .backup behind COMMIT");
    user_file::save(session.nodes.send(&Call::get("db/backup").bulk())?, name)
        .context(name.clone())?;
    session.print_message("backup file written successfully");
    Ok(())
}

pub fn dump(session: &mut Session, arguments: &[String]) -> Result<()> {
    let is_rqlite = session.flavor == Flavor::Rqlite;
    let (file, tables) = match arguments {
        [] if is_rqlite => bail!("please specify an output file for the SQL text"),
        [] => (None, arguments),
        // In sqlite3, every word is a table. Only a dot or a slash makes it a file.
        [word, ..] if !is_rqlite && (!word.contains(['.', '/']) || is_table(session, word)?) => {
            (None, arguments)
        }
        [name, tables @ ..] => (Some(name), tables),
    };
    let mut names = Vec::new();
    for name in tables.iter().flat_map(|word| word.split(',')) {
        names.push(match is_rqlite {
            true => name.to_owned(),
            // The node would leave out what it does not find.
            false => find_table(session, name)?.context(format!("no such table: {name}"))?,
        });
    }
    session.catch_up(Need::Dump)?;
    let text: Box<dyn Read> =
        match session.open.is_some().then(|| dump_of_transaction(session, &names)) {
            Some(Ok(text)) => Box::new(text),
            Some(Err(why)) => {
                bail!("the transaction cannot be read: {why}. Put .dump behind its end")
            }
            None => {
                let path = match names.as_slice() {
                    [] => "db/backup?fmt=sql".to_owned(),
                    names => format!("db/backup?fmt=sql&tables={}", encode(&names.join(","))),
                };
                Box::new(session.nodes.send(&Call::get(path).bulk())?)
            }
        };
    let Some(name) = file else { return copy_lines(BufReader::new(text), session.out.guarded()) };
    user_file::save(text, name).context(name.clone())?;
    session.print_message("SQL text file written successfully");
    Ok(())
}

/// What the open transaction sees. A node dumps only committed data.
fn dump_of_transaction(session: &mut Session, tables: &[String]) -> io::Result<File> {
    let text = |cell| if let Cell::Number(digits) = cell { Some(digits) } else { cell.into_text() };
    let mut query = |sql: &str| {
        let rows = session.ask(&[sql], "").map_err(io::Error::other)?;
        Ok(rows.into_iter().map(|row| row.into_iter().filter_map(text).collect()).collect())
    };
    let mut file = unnamed_file(&std::env::temp_dir())?;
    dump_by_queries(&mut query, tables, &mut file)?;
    file.rewind().map(|()| file)
}

/// Never cuts a character in two.
fn copy_lines(mut from: impl BufRead, mut to: impl Write) -> Result<()> {
    let mut line = Vec::new();
    while from.read_until(b'\n', &mut line)? > 0 {
        to.write_all(&line)?;
        line.clear();
    }
    Ok(())
}

/// Whether this is a table, or a list of tables with commas.
fn is_table(session: &mut Session, word: &str) -> Result<bool> {
    let first = word.split(',').next().unwrap_or(word);
    Ok(find_table(session, first)?.is_some())
}

/// The name of a table or view as it was created. SQLite does not distinguish capital letters, but
/// the node does when it chooses tables.
fn find_table(session: &mut Session, name: &str) -> Result<Option<String>> {
    let sql = "SELECT name FROM sqlite_master
               WHERE type IN ('table', 'view') AND name = ? COLLATE NOCASE";
    let found = session.query(sql, &[name])?;
    Ok(found.into_iter().flatten().find_map(Cell::into_text))
}

/// Percent-encodes everything that could have a meaning in a URL.
pub fn encode(text: &str) -> String {
    ferrolite_base::text::percent::encode(text, ",")
}

/// Opens a file that is to be loaded, with its `-wal` or `-journal` file, and reads its start.
fn open_load(name: &str) -> Result<(File, Vec<u8>)> {
    let mut file = user_file::open(name)?;
    let mut start = Vec::new();
    (&file).take(PACKED_START_BYTES as u64).read_to_end(&mut start)?;
    file.rewind()?;
    dump_refusal(&file).map_or(Ok(()), |text| Err(anyhow!(text)))?;
    if has_magic(&start)
        && let Some(merged) =
            journals::merge_file(Path::new(name), &std::env::temp_dir(), &Default::default())?
    {
        file = merged.into_file()?;
    }
    Ok((file, start))
}

pub fn restore(session: &mut Session, arguments: &[String]) -> Result<()> {
    let name = file_of(arguments)?.context("please specify an input file to restore from")?;
    let (file, start) = open_load(name).context(name.clone())?;
    let is_binary = has_magic(&start) || is_packed(&start);
    ensure!(!start.is_empty(), "nothing was loaded: {name} is empty");
    if session.held.is_some() {
        return sql_file::join(session, name, &file);
    }
    session.forget_counters();
    let content_type = if is_binary { "application/octet-stream" } else { "text/plain" };
    session.schema_is_old = true;
    let call = Call::upload("db/load", &file, content_type);
    let response = session.nodes.send(&call).map_err(|error| {
        let cause = error.downcast_ref().and_then(|Refused(_, body)| load_error(body));
        cause.map_or(error, anyhow::Error::msg)
    });
    let text = response?.text()?;
    if let Some(error) = load_error(&text) {
        bail!("{error}");
    }
    let response: Value = serde_json::from_str(&text).unwrap_or_default();
    let result = &response["results"][0];
    if result.is_object() {
        for (label, key) in
            [("last inserted ID", "last_insert_id"), ("rows affected", "rows_affected")]
        {
            session.print_message(format_args!("{label}: {}", result[key].as_i64().unwrap_or(0)));
        }
    }
    session.print_message("Database restored successfully.");
    Ok(())
}

pub fn boot(session: &mut Session, arguments: &[String]) -> Result<()> {
    let name = arguments.first().context("please specify an input file to boot with")?;
    let (file, start) = open_load(name).context(name.clone())?;
    let is_sql = is_sql(&start) && session.flavor != Flavor::Rqlite;
    if !has_magic(&start) && !is_packed(&start) && !is_sql {
        bail!(OfSqlite(format!("{name} is not a valid SQLite file")));
    }
    ensure!(session.held.is_none(), ".boot cannot be a part of a transaction: put it before BEGIN");
    session.schema_is_old = true;
    let response = session.nodes.ask(&Call::upload("boot", &file, "application/octet-stream"))?;
    let status = response.status();
    ensure!(status == 200, "boot failed, status code: {status}, {}", reason(response));
    session.print_message("Node booted successfully.");
    Ok(())
}

pub fn read(session: &mut Session, arguments: &[String]) -> Result<()> {
    let name = arguments.first().context("please specify an input file to read from")?;
    let mut file = File::open(name).context(name.to_owned())?;
    // A pipe runs while it arrives, so `run_lines` examines only its start.
    if file.metadata()?.is_file() {
        script_refusal(&file, is_command).map_or(Ok(()), |text| Err(anyhow!("{name}: {text}")))?;
        file.rewind()?;
    }
    ensure!(session.depth != DEPTH_MAX, "{} reads itself recursively", quote(name));
    session.depth += 1;
    let before = session.script.replace(format!("{name}:"));
    let done = run_lines(session, BufReader::new(file));
    session.script = before;
    session.depth -= 1;
    done.context(name.to_owned())
}

/// Runs a script to its end, or to `.quit`.
///
/// # Errors
/// It cannot be read, is neither UTF-8 nor UTF-16, or is the dump of another database.
pub fn run_lines(session: &mut Session, mut lines: impl BufRead) -> io::Result<()> {
    let first = lines.fill_buf()?;
    if first.is_empty() {
        return Ok(());
    }
    if has_magic(first) {
        return Err(io::Error::other("this is a SQLite database: load it with .restore"));
    }
    if let Some(text) = script_refusal(first, is_command) {
        return Err(io::Error::other(text));
    }
    session.nodes.learn_cluster();
    let mut start = Vec::new();
    lines.read_until(b'\n', &mut start)?;
    let is_converted = utf16(&start).is_some() || has_cr_lines(&start);
    if is_converted {
        lines.read_to_end(&mut start)?;
        start = decode(start)?.into_bytes();
    }
    // A terminal tells the end of its input only once.
    let has_ended = is_converted || !start.ends_with(b"\n");
    let mut lines = start.chain(lines.take(if has_ended { 0 } else { u64::MAX }));
    let mut script = Script::new(session.flavor == Flavor::Rqlite);
    let mut line = Vec::new();
    let mut number = 0;
    while lines.read_until(b'\n', &mut line)? > 0 {
        number += 1;
        let text = str::from_utf8(&line).map_err(|_| not_utf8(number))?;
        let is_comment = text.trim().starts_with("--");
        if session.flavor != Flavor::Rqlite || session.depth == 0 || !is_comment {
            session.run(script.lines(text));
        }
        if session.must_stop() {
            return Ok(());
        }
        line.clear();
    }
    session.run(script.end());
    Ok(())
}
