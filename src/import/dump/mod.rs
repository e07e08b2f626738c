//! Imports plain dumps and scripts for PostgreSQL and MySQL. The shell and the HTTP API call
//! [`Dump::open`], [`Dump::plan`] and [`Dump::load`], in this order.
//!
//! None of their SQL is run. As for other files, a first pass sees every value and makes a plan,
//! and a second pass writes ordinary INSERTs. No SQL parser from a library is used, because those
//! hold a whole statement in memory and fail at the first one that they do not know.
//!
//! | part | what it does |
//! |---|---|
//! | `engine`, `sql_or_table`, `dialect`, `charset` | recognise a dump, its dialect and its encoding |
//! | `statements`, `shape` | split SQL and find the patterns by which it is recognised |
//! | `lexer`, `tokens`, `reader`, `copy` | turn a dump into statements and rows |
//! | `ddl`, `table_parser`, `column_default`, `schema` | find the tables in the statements |
//! | `value`, `time`, `column_stats`, `first_pass` | the types, and what the first pass learns from the values |
//! | `catalog`, `destination`, `create`, `plan` | decide which tables to create and where rows go |
//! | `expression`, `rules`, `time_form`, `losses` | keep constraints and the form of times, or ask |
//! | `load`, `indexes` | the second pass, and the indexes that are built after it |

mod catalog;
mod charset;
mod column_default;
mod column_stats;
mod copy;
mod create;
mod ddl;
mod destination;
mod dialect;
mod engine;
mod expression;
mod first_pass;
mod indexes;
mod lexer;
mod load;
mod losses;
mod plan;
mod reader;
mod rules;
mod schema;
mod shape;
mod sql_or_table;
mod statements;
mod table_parser;
#[cfg(test)]
mod tests;
mod time;
mod time_form;
mod tokens;
mod value;

pub use engine::{Engine, refusal, script_refusal};
pub use plan::DumpPlan;

use crate::batches::{Outcome, write_rows};
use crate::first_pass::Progress;
use crate::message::{Message, changes_first};
use crate::options::{Format, Named, Options};
use crate::read::{self, Choice, Content, Input, Text};
use crate::row_size::{self, LargeRows};
use crate::target::{Database, run_all};
use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use engine::{Recognised, TEXT_ARCHIVE, recognise, unsupported};
use reader::Reader;
use std::io::{self, BufRead, BufReader, Read};

pub struct Dump {
    engine: Engine,
    input: Input,
    content: Content,
    options: Options,
    /// The encoding if the file is UTF-16, as output redirected by PowerShell is.
    utf16: Option<&'static Encoding>,
    notes: Vec<Message>,
    /// The format was guessed from the statements alone, so errors suggest trying CSV.
    is_guessed: bool,
}

fn or_table(error: Message) -> Message {
    error.hint("format", "csv", "reads it as a table, if it is no SQL")
}

fn has_backslash(content: impl Read) -> io::Result<bool> {
    let mut content = BufReader::new(content);
    loop {
        let piece = content.fill_buf()?;
        if piece.is_empty() || piece.contains(&b'\\') {
            return Ok(!piece.is_empty());
        }
        let count = piece.len();
        content.consume(count);
    }
}

/// The bytes of a dump. Only UTF-16 is decoded as a whole, because the others may hold raw BLOBs.
fn bytes<'a>(
    content: &'a mut Content,
    utf16: Option<&'static Encoding>,
) -> io::Result<Box<dyn Read + 'a>> {
    match utf16 {
        Some(encoding) => Ok(Box::new(Decoded(Text::new(content, encoding)?, Vec::new()))),
        None => content.open(),
    }
}

impl Dump {
    /// Recognises a dump. Returns `None` if the file is not SQL, or the options name another
    /// format. `name` is the file's name, or empty.
    pub fn open(input: &Input, name: &str, options: &Options) -> Result<Option<Dump>, Message> {
        let named = match options.format {
            Some(Format::Postgres) => Some(Engine::Postgres),
            Some(Format::Mysql) => Some(Engine::Mysql),
            Some(_) => return Ok(None),
            None => None,
        };
        let mut choices = Vec::new();
        let Some(mut content) = read::unpack(input, options, &mut choices)? else {
            return Ok(None);
        };
        let mut notes: Vec<Message> = choices.iter().filter_map(Choice::note).collect();
        let start = content.start()?;
        let is_whole = content.open()?.read_exact(&mut vec![0; start.len() + 1]).is_err();
        let encoding = Encoding::for_bom(&start).map(|(marked, _)| marked).or(options.encoding);
        let utf16 = encoding.filter(|it| [UTF_16LE, UTF_16BE].contains(it));
        let start = utf16.unwrap_or(UTF_8).decode(&start).0;
        let ending = read::ending(name, &choices);
        if (named.is_some() || ending == "sql") && is_whole && start.trim().is_empty() {
            return Err(Message::new("the dump is empty"));
        }
        let is_named_table = match &*ending {
            "csv" | "tsv" => true,
            "sql" => false,
            _ => sql_or_table::has_header(&start),
        };
        // A dump in UTF-16 has no raw BLOBs, so all of it must be text.
        if utf16.is_some() || start.chars().take(4).any(|c| c == '\0') && ending == "sql" {
            read::encoding(&mut content, utf16, &mut Vec::new())?;
        }
        let recognised = recognise(bytes(&mut content, utf16)?, is_named_table)?;
        let is_guessed = named.is_none() && matches!(recognised, Some((_, Some(_))));
        // The author of a script in plain SQL has meant the positions of its values.
        let is_script =
            !matches!(recognised, Some((Recognised::Dump(_) | Recognised::Portable(_), _)));
        let header = options.header.or(is_script.then_some(0));
        let engine = match (recognised.map(|(kind, _)| kind), named) {
            (Some(Recognised::Archive), _) => return Err(Message::new(TEXT_ARCHIVE)),
            (_, Some(engine)) => engine,
            (Some(Recognised::Dump(engine) | Recognised::Portable(engine)), _) => engine,
            (Some(Recognised::Standard), _) => {
                let note = "the SQL does not show which database it is for, and is read as \
                            PostgreSQL's";
                notes.push(match has_backslash(bytes(&mut content, utf16)?)? {
                    false => Message::new(note),
                    true => Message::new(
                        "the SQL does not show which database it is for, so its backslashes may \
                         be escapes or plain characters",
                    )
                    .question()
                    .hint("format", "mysql", "reads them as escapes")
                    .hint("format", "postgresql", "keeps them"),
                });
                Engine::Postgres
            }
            (Some(Recognised::Unsupported(name)), _) => {
                return Err(or_table(Message::new(unsupported(name))));
            }
            (Some(Recognised::Sqlite), _) => return Err(read::sql_error()),
            (None, _) => return Ok(None),
        };
        if let Some(encoding) = encoding.filter(|it| utf16.is_none() && !charset::is_readable(it)) {
            let name = encoding.name();
            return Err(Message::new(format!("a dump in {name} cannot be read: make it in UTF-8")));
        }
        Ok(Some(Dump {
            engine,
            input: input.clone(),
            content,
            options: Options { header, ..options.clone() },
            utf16,
            notes,
            is_guessed,
        }))
    }

    /// The value of the option `format`.
    pub fn format(&self) -> &'static str {
        match self.engine {
            Engine::Postgres => Format::Postgres.name(),
            Engine::Mysql => Format::Mysql.name(),
        }
    }

    fn reader(&mut self) -> io::Result<Reader<'_>> {
        let encoding = self.utf16.map(|_| UTF_8).or(self.options.encoding);
        Reader::new(bytes(&mut self.content, self.utf16)?, self.engine, encoding)
    }

    /// The first pass: reads the whole dump and writes nothing. `only` selects a single table.
    pub fn plan(
        &mut self,
        only: Option<&str>,
        database: &mut impl Database,
        progress: &mut Progress,
    ) -> Result<DumpPlan, Message> {
        let engine = self.engine;
        let input = self.input.clone();
        let mut notes = self.notes.clone();
        let is_guessed = self.is_guessed;
        let mut reader = self.reader()?;
        let explained = |error: Message| {
            if is_guessed && error.line.is_some() { or_table(error) } else { error }
        };
        let found = first_pass::scan(engine, &mut reader, &mut || {
            let (done, total) = input.progress();
            progress(done, total)
        })
        .map_err(explained)?;
        if reader.encoding() != UTF_8 {
            notes.push(Message::new(format!("it is read as {}", reader.encoding().name())));
        }
        drop(reader);
        let has_long_row = row_size::may_exceed(found.longest_row);
        let mut plan =
            DumpPlan::make(engine, found, &self.options, only, database).map_err(explained)?;
        plan.notes.splice(..0, notes);
        if has_long_row && plan.obstacle.is_none() {
            let mut large = LargeRows::default();
            load::read_rows(engine, &mut self.reader()?, &plan, false, |_, line, values| {
                large.add(line, values);
                true
            })?;
            plan.refused += large.count();
            large.report(&self.options, &mut plan.notes, &mut plan.obstacle);
        }
        changes_first(&mut plan.notes);
        Ok(plan)
    }

    /// Creates the missing tables, and writes the rows. `progress` counts rows.
    pub fn load<D: Database>(
        &mut self,
        plan: &DumpPlan,
        database: &mut D,
        progress: &mut Progress,
    ) -> Outcome {
        let mut outcome = Outcome::default();
        let engine = self.engine;
        let keeps_going = self.options.keeps_going;
        let mut builds = Vec::new();
        let mut work = || {
            plan.check()?;
            let (before, after) = indexes::divide(plan, database);
            run_all(database, before)?;
            builds = after;
            outcome.has_created = plan.tables().any(|(_, table)| table.is_new());
            write_rows(database, &mut outcome, plan.rows, progress, |batcher| {
                let reader = &mut self.reader()?;
                load::read_rows(engine, reader, plan, keeps_going, |insert, line, values| {
                    batcher.push(insert, line, values)
                })
            })
        };
        outcome.error = work().err();
        if outcome.error.is_none() && !plan.closing.is_empty() {
            outcome.error = run_all(database, plan.closing.clone()).err();
        }
        indexes::build(&builds, database, &mut outcome);
        if outcome.error.is_none() {
            outcome.notes = load::check_foreign_keys(plan, database);
        }
        outcome
    }
}

/// Reads a text as UTF-8. The vector holds the bytes that are decoded but not yet read.
struct Decoded<'a>(Text<'a>, Vec<u8>);

impl Read for Decoded<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let Decoded(text, waiting) = self;
        while waiting.is_empty() && (!text.rest().is_empty() || text.extend()?) {
            waiting.extend_from_slice(text.rest().as_bytes());
            text.advance(waiting.len());
        }
        let count = waiting.as_slice().read(buffer)?;
        waiting.drain(..count);
        Ok(count)
    }
}
