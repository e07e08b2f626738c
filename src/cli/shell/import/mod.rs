//! The shell's `.import`: `run` parses the options, has [`ferrolite_import`] read the file, and
//! reports the outcome. `target` sends the rows as ordinary statements; `dump` handles SQL dumps.
//!
//! Within a script's transaction, earlier statements may be *held*: buffered until COMMIT. They are
//! run first. If the transaction grows too large, it fails.

mod dump;
mod target;

use super::errors::{NothingKept, RefusedRows};
use super::held::{Need, TEXT_SPLIT_IMPORT};
use super::results::{SqlError, Value as Cell};
use super::session::Session;
use anyhow::{Context, Result, anyhow, bail, ensure};
use ferrolite_base::command::Value;
use ferrolite_base::sys::user_file;
use ferrolite_import::{
    Dump, Input, Message, Options, Outcome, Plan, Spelling, TableColumn, TableReader,
};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use std::io;
use std::path::Path;
use std::time::Instant;

pub const USAGE: &str = "\
.import [OPTION ...] FILE [TABLE]

Loads CSV, TSV, JSON or xlsx; the first three also out of gzip or zip. A missing
table is made: the header names the columns, and the values decide the types. If
the table exists, a header is matched with its columns. Without TABLE, the name of
the file is that of the table. Where the file can be read in two ways, the import
stores nothing, and asks for an option.

A SQL dump of PostgreSQL or MySQL fills all its tables, or only TABLE, and makes
those that are missing. There, --type takes TABLE.COLUMN:TYPE or TABLE:skip.

  --dry-run               show the decisions and the first rows, and store nothing
  --csv, --json           the format; or --format postgresql|mysql
  --member, --sheet, --key NAME
                          the file of a zip, the sheet, the key of a JSON array
  --encoding NAME         such as windows-1251 or shift_jis
  --separator C           a character, tab, space or none
  --quote double|single|backslash|none
  --escapes yes|no        read \\N, \\n and \\\\ as COPY and INTO OUTFILE write them
  --trim yes|no           remove spaces around fields without quotes
  --skip N                lines to leave out at the start
  --header N              lines of the header: 0, 1, or more if units follow the names.
                          0 lets a dump without names fill a table by position
  --footer N              rows to leave out at the end
  --empty-rows yes|no     import empty lines and repeated headers
  --totals yes|no         import rows such as Total and Subtotal
  --repeat-numbers yes|no store a number in each row that it is merged over
  --trust-formulas yes    import a sheet whose formulas seem not to be computed
  --blobs yes|no          store a value such as x'00ff' as a BLOB
  --decimal [COLUMN:]point|comma
                          1,234.5 or 1.234,5
  --dates [COLUMN:]dmy|mdy|ymd|keep
                          with dmy1930 and the like, short years begin in 1930
  --null [COLUMN:]TEXT    TEXT means NULL. With \"\", NA and the like no longer do
  --type COLUMN:TYPE      INTEGER, REAL, TEXT, or skip to leave the column out
  --leave-out yes|no      import a dump without what cannot be translated
  --keep-going yes|no     go on after a bad row (default no)
";

/// Detected settings that are too common to mention in the summary.
const USUAL: [&str; 8] = [
    "encoding UTF-8",
    "quote double",
    "escapes no",
    "trim no",
    "skip 0",
    "header 1",
    "footer 0",
    "decimal point",
];

struct Arguments<'a> {
    file: &'a str,
    table: Option<&'a str>,
    options: Options,
    is_dry: bool,
}

fn parse(arguments: &[String]) -> Result<Arguments<'_>> {
    let mut rest = Vec::new();
    let mut words = arguments.iter();
    let mut is_dry = false;
    let mut options = Options::default();
    while let Some(word) = words.next() {
        let (name, value) = match word.trim_start_matches('-') {
            _ if !word.starts_with('-') => {
                rest.push(word.as_str());
                continue;
            }
            "dry-run" => {
                is_dry = true;
                continue;
            }
            format @ ("csv" | "json") => ("format", format),
            flag => (flag.split_once('='))
                .or_else(|| Some((flag, words.next()?.as_str())))
                .with_context(|| format!("{word} needs a value"))?,
        };
        let is_known = options.set(&name.replace('-', "_"), value);
        if !is_known.map_err(|why| anyhow!("--{name} {why}"))? {
            bail!("unknown option: {word}. \".help import\" explains them");
        }
    }
    let (file, table) = match rest[..] {
        [file] => (file, None),
        [file, table] => (file, Some(table)),
        _ => bail!("usage: .import FILE TABLE. \".help import\" explains it"),
    };
    Ok(Arguments { file, table, options, is_dry })
}

/// Opens the input. An import reads it more than once, so a pipe is copied to a temporary file.
fn open(path: &str) -> io::Result<Input> {
    let file = user_file::open(path)?;
    let size = file.metadata()?.len();
    Ok(Input::file(file, size))
}

fn columns_of(session: &mut Session, table: &str) -> Result<Vec<TableColumn>> {
    let rows = session.query(TableColumn::QUERY, &[table])?;
    let all = |rows: Vec<Vec<Cell>>| rows.into_iter().map(texts).collect();
    Ok(TableColumn::sampled(table, all(rows), |sql| session.query(sql, &[]).ok().map(all)))
}

fn texts(row: Vec<Cell>) -> Vec<String> {
    row.into_iter().filter_map(Cell::into_text).collect()
}

/// Draws a bar if stderr is a terminal, and ends the work at Ctrl-C.
fn progress(
    session: &Session,
    work: &'static str,
) -> impl FnMut(u64, u64) -> Result<(), Message> + use<> {
    let style = ProgressStyle::with_template("{msg} {bar:30} {percent} %, {eta} left");
    let bar = ProgressBar::new(1).with_style(style.expect("the template is valid"));
    let bar = bar.with_message(work).with_finish(ProgressFinish::AndClear);
    let cancel = session.nodes.cancel();
    move |done, all| {
        if done > 0 {
            bar.set_length(all);
            bar.set_position(done);
        }
        if cancel.is_cancelled() { Err(Message::new("interrupted")) } else { Ok(()) }
    }
}

fn located(file: &str, message: Message) -> String {
    let line = message.line.map(|line| format!(":{line}")).unwrap_or_default();
    format!("{file}{line}: {}", message.spelled(Spelling::Flag))
}

fn print_notes(session: &mut Session, file: &str, notes: &[Message]) {
    for note in notes {
        let mark = if note.is_question { "Question: " } else { "" };
        session.print_message(format_args!("{mark}{}", located(file, note.clone())));
    }
}

pub fn run(session: &mut Session, arguments: &[String]) -> Result<()> {
    let Arguments { file, is_dry, .. } = parse(arguments)?;
    let open = || open(file).with_context(|| file.to_owned());
    // A slow pipe is read before the held statements take the write lock. A file is opened again
    // afterwards, because a held query may have written to it.
    let input = open()?;
    session.catch_up(if is_dry { Need::Read } else { Need::Import(input.progress().1) })?;
    let input = if Path::new(file).is_file() { open()? } else { input };
    import(session, arguments, input)
}

fn import(session: &mut Session, arguments: &[String], input: Input) -> Result<()> {
    let began = Instant::now();
    let Arguments { file, table, options, is_dry } = parse(arguments)?;
    let locate = |message| anyhow!(located(file, message));
    if let Some(dump) = Dump::open(&input, file, &options).map_err(locate)? {
        return dump::run(session, dump, file, table, is_dry);
    }
    let stem = || Path::new(file).file_name()?.to_str()?.split('.').next();
    let table = table.or_else(stem).unwrap_or("data");
    let mut reader = TableReader::open(input, file, &options).map_err(locate)?;
    if !is_dry {
        session.note_import();
    }
    let existing = columns_of(session, table)?;
    let plan =
        Plan::make(&mut reader, options, table, &existing, &mut progress(session, "reading"));
    let plan = plan.map_err(locate)?;
    print_notes(session, file, &plan.notes);
    if is_dry {
        session.print_message(format_args!(
            "{} rows would go into {table}: {}",
            plan.rows,
            summary(&plan, &[])
        ));
        let rows = plan.preview(&mut reader).map_err(locate)?;
        let names: Vec<&str> = plan.columns.iter().map(|column| column.name.as_str()).collect();
        session.print(
            &names,
            rows.into_iter().map(|row| row.into_iter().map(cell).collect()).collect(),
        )?;
        return finish_dry_run(file, plan.check(), plan.refused);
    }

    session.schema_is_old |= plan.is_new;
    let mut bar = progress(session, "writing");
    let mut target = target::Destination::new(session.pragmas.prelude(), session);
    let outcome = ferrolite_import::load(&mut reader, &plan, &mut target, &mut bar);
    drop(bar);
    let summary = summary(&plan, &USUAL);
    finish(
        session,
        outcome,
        file,
        Some(table),
        &format!("({:.1} s): {summary}", began.elapsed().as_secs_f64()),
    )
}

/// Fails if the real import would fail or refuse rows.
fn finish_dry_run(file: &str, check: Result<(), Message>, refused: u64) -> Result<()> {
    check.map_err(|error| anyhow!(located(file, error)))?;
    ensure!(refused == 0, "{refused} rows would be refused");
    Ok(())
}

/// Reports how many rows were stored, ignored and refused. `table` is `None` for a dump.
fn finish(
    session: &mut Session,
    outcome: Outcome,
    file: &str,
    table: Option<&str>,
    details: &str,
) -> Result<()> {
    if let Some(error) = outcome.error.as_ref().filter(|_| session.held.is_some()) {
        let text = located(file, error.clone());
        ensure!(SqlError::is_limit(&text), NothingKept(anyhow!(text)));
        bail!(NothingKept(anyhow!("{text}. {TEXT_SPLIT_IMPORT}")));
    }
    let state = outcome.state(table);
    let Outcome { stored, ignored, refused, refusals, notes, error, .. } = outcome;
    refusals
        .into_iter()
        .chain(notes)
        .for_each(|message| session.print_message(located(file, message)));
    if let Some(error) = error {
        bail!("{}. {state}", located(file, error));
    }
    let table = table.unwrap_or("the database");
    if ignored > 0 {
        session.print_message(format_args!(
            "{ignored} rows went to a conflict clause or a trigger of {table}"
        ));
    }
    session.print_message(format_args!("{stored} rows into {table} {details}"));
    ensure!(refused == 0, RefusedRows(refused));
    Ok(())
}

/// Describes a plan, as in `format csv, separator tab; item TEXT, stock INTEGER`.
fn summary(plan: &Plan, left_out: &[&str]) -> String {
    let decisions = plan.decisions.iter().map(|(option, value)| format!("{option} {value}"));
    let decisions: Vec<_> = decisions.filter(|text| !left_out.contains(&text.as_str())).collect();
    let columns = plan.columns.iter().map(|column| format!("{} {}", column.name, column.type_name));
    let columns: Vec<_> = columns.map(|text| text.trim_end().to_owned()).collect();
    format!("{}; {}", decisions.join(", "), columns.join(", "))
}

fn cell(value: Value) -> Cell {
    match value {
        Value::Null => Cell::Null,
        Value::Integer(integer) => Cell::Number(integer.to_string()),
        Value::Real(real) => Cell::Number(format!("{real:?}").replace("inf", "9e999")),
        Value::Text(text) => Cell::Text(String::from_utf8_lossy(&text).into_owned()),
        Value::Blob(bytes) => Cell::Blob(bytes),
    }
}
