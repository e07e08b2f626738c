//! Makes the SQL that takes back the difference between two states of a database. Any thread.
//!
//! The script is one transaction, and checks for itself what later writes have done. Each of its
//! statements is rehearsed on the newest state before it is written.
//!
//! | module | what it does |
//! |---|---|
//! | `schema` | what the script must know of tables, unique indexes and foreign keys |
//! | `plan` | which tables and other objects differ |
//! | `staging` | puts the old and new values of the rows into temporary tables |
//! | `conflicts` | marks the rows that later writes keep from being restored |
//! | `changes` | restores the others |
//! | `script` | rehearses and writes statements, and has the guard that aborts |

mod changes;
mod conflicts;
mod plan;
mod schema;
mod script;
mod staging;

use crate::language::quote::{identifier, literal};
use crate::sqlite::{Access, Connection, SqliteError};
use crate::{AssignedRowids, extensions, limits};
use conflicts::Later;
use ferrolite_base::command::Extensions;
use plan::Plan;
use schema::Schema;
use script::Script;
use staging::{DELETED, INSERTED, Staged, UPDATED};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// So many conflicts are named.
const NAMED_MAX: usize = 10;
/// A round follows foreign keys one step further.
const ROUNDS_MAX: usize = 100;

/// A database file that nobody else uses.
pub struct State {
    pub path: PathBuf,
    pub extensions: Extensions,
    /// `-fk`.
    pub foreign_keys: bool,
}

/// What becomes of old rows that cannot be restored in place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Aside {
    /// Nothing is changed if there is one.
    #[default]
    Nothing,
    Conflicts,
    /// No row is restored in place.
    All,
}

#[derive(Clone, Debug, Default)]
pub struct Options {
    pub aside: Aside,
    /// Tables and other objects that stay as they are.
    pub excepted: Vec<String>,
    /// The log index in the names of the tables for rows that are set aside.
    pub index: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum UndoError {
    #[error("{0}")]
    Refused(String),
    #[error("the rehearsal has failed: {0}")]
    Database(#[from] SqliteError),
    #[error("the script cannot be written: {0}")]
    Script(#[from] io::Error),
}

/// Writes the script, and gives a line for each thing that it does. `newest` is changed.
/// `assigned`: by the writes between the last two states.
///
/// # Errors
/// What was written to `out` is of no use then.
pub fn write_script(
    [before, after, newest]: [&State; 3],
    assigned: &AssignedRowids,
    options: &Options,
    out: &mut dyn Write,
    progress: &mut dyn FnMut(&str),
) -> Result<Vec<String>, UndoError> {
    let past = open(&before.path, &before.extensions)?;
    past.execute(&format!("ATTACH {} AS later", literal(&after.path.to_string_lossy())))?;
    for schema in ["main", "later"] {
        // Without statistics, SQLite always finds a row by its key. Most databases have none.
        let _ = past.execute(&format!("DELETE FROM {schema}.sqlite_stat1"));
    }
    past.forget_schema()?;
    let plan = Plan::of(&past, options, progress)?;
    let mut script = Script::begin(open(&newest.path, &newest.extensions)?, out)?;
    let (mut summary, mut tables) = (Vec::new(), Vec::new());
    let live = Schema::read(&script.live)?;
    changes::guard_schema(&mut script, &plan, options)?;
    let in_place = options.aside != Aside::All;
    for table in plan.dropped.iter().filter(|it| in_place && it.is_table()) {
        summary.extend(changes::create(&mut script, table, &live)?);
    }
    let references = Schema::read(&script.live)?.references(&script.live)?;
    changes::refresh_statistics(&mut script, &plan, &references)?;
    for (number, difference) in plan.tables.iter().enumerate() {
        let staged = Staged::new(number + 1, difference, &script.live, &references, options)?;
        staged.fill(&past, &plan.references, &mut script, progress)?;
        tables.push(staged);
    }

    progress("looking for conflicts");
    mark(&mut script, &tables, &Later { references: &references, assigned }, options)?;
    let mut is_effective = !summary.is_empty();
    for table in &tables {
        let restored = table.count(&script.live, "why = ''")?;
        let aside = table.count(&script.live, &conflicts::to_set_aside())?;
        is_effective |= restored + aside > 0;
        summary.push(describe(table, &script.live, aside, options)?);
        changes::guard_conflicts(&mut script, table, aside > 0, options)?;
    }

    progress("rehearsing the changes");
    let others = changes::restore(&mut script, &tables, &plan, &past, options)?;
    if !is_effective && others.is_empty() {
        return Err(UndoError::Refused("nothing is left that can be taken back".to_owned()));
    }
    script.commit(tables.iter().map(|it| &it.staging), newest.foreign_keys)?;
    Ok([summary, others].concat())
}

fn open(path: &Path, extensions: &Extensions) -> Result<Connection, SqliteError> {
    let connection = Connection::open(path, Access::ReadWrite, None)?;
    // After an error, the file is thrown away.
    connection.execute("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
    connection.execute("PRAGMA cache_size = -16384")?;
    connection.harden(false)?;
    limits::set_all(&connection, 1);
    extensions::add_for_reads(&connection, extensions)?;
    Ok(connection)
}

/// Marks conflicts until no further one follows from them.
fn mark(
    script: &mut Script<'_>,
    tables: &[Staged<'_>],
    later: &Later<'_>,
    options: &Options,
) -> Result<(), UndoError> {
    script.comment("Rows that later writes keep from being restored get a reason in \"why\".")?;
    script.add_all(tables.iter().flat_map(|it| conflicts::compare(it, later)))?;
    for _ in 0..ROUNDS_MAX {
        let marked = script.add_all(conflicts::round(tables, later, None))?;
        if options.aside == Aside::Nothing {
            return refuse_conflicts(&script.live, tables);
        }
        if marked == 0 {
            // Writes since the rehearsal may need a round more than it did.
            let last = conflicts::round(tables, later, Some(conflicts::UNSETTLED));
            return script.add_all(last).map(drop);
        }
    }
    Err(UndoError::Refused(format!(
        "conflicts spread over more than {ROUNDS_MAX} levels of foreign keys. -aside-all puts all \
         old rows into tables of their own"
    )))
}

fn refuse_conflicts(live: &Connection, tables: &[Staged<'_>]) -> Result<(), UndoError> {
    let (mut named, mut count, mut open) = (Vec::new(), 0, 0);
    for table in tables {
        named.extend(live.query_texts(&table.name_rows("why <> ''", NAMED_MAX))?);
        count += table.count(live, "why <> ''")?;
        open += table.count(live, &format!("why <> '{}'", conflicts::DONE))?;
    }
    if count == 0 {
        return Ok(());
    }
    named.truncate(NAMED_MAX);
    let more = count - named.len() as u64;
    if more > 0 {
        named.push(format!("and {more} more"));
    }
    Err(UndoError::Refused(match open {
        0 => "it was taken back already: every row is as it was before".to_owned(),
        _ => format!(
            "later writes conflict with {}:\n  {}\n-aside restores the other rows, and puts these \
             into tables of their own. -except leaves a table out",
            rows(count),
            named.join("\n  ")
        ),
    }))
}

fn describe(
    table: &Staged<'_>,
    live: &Connection,
    aside: u64,
    options: &Options,
) -> Result<String, SqliteError> {
    let mut parts = Vec::new();
    for (kind, verb) in [(DELETED, "restore"), (UPDATED, "change back"), (INSERTED, "remove")] {
        let count = table.count(live, &format!("kind = {kind} AND why = ''"))?;
        if count > 0 {
            parts.push(format!("{verb} {}", rows(count)));
        }
    }
    let name = identifier(&changes::aside_name(&table.table.name, options));
    if aside > 0 {
        parts.push(format!("put {} into {name}", rows(aside)));
    }
    let left = table.count(live, "why <> ''")? - aside;
    if left > 0 {
        parts.push(format!("leave {} unchanged", rows(left)));
    }
    Ok(format!("{}: {}", table.table.name, parts.join(", ")))
}

fn rows(count: u64) -> String {
    format!("{count} row{}", if count == 1 { "" } else { "s" })
}

/// The items as SQL, with a separator.
fn list<T>(
    items: impl IntoIterator<Item = T>,
    separator: &str,
    sql: impl FnMut(T) -> String,
) -> String {
    const GROUP_MAX: usize = 50;
    let parts = Vec::from_iter(items.into_iter().map(sql));
    // A long chain of operators would exceed SQLite's limit for the depth of an expression.
    match parts.len() > GROUP_MAX && [" AND ", " OR "].contains(&separator) {
        true => {
            Vec::from_iter(parts.chunks(GROUP_MAX).map(|it| format!("({})", it.join(separator))))
                .join(separator)
        }
        false => parts.join(separator),
    }
}

/// Whether two values have the same type and bytes, whatever their affinity and collation.
fn same(one: &str, other: &str) -> String {
    format!("(+{one} IS +{other} COLLATE BINARY AND typeof({one}) = typeof({other}))")
}
