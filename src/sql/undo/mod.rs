//! Generates the SQL script that reverts some log entries while keeping later writes. Any thread.
//!
//! `backup::continuous::undo` passes the states before and after the entries to [`Comparison::of`],
//! with a [`Journal`] of the rows that were written, and then calls [`Comparison::write_script`].
//!
//! The script is one transaction. It stages rows in temporary tables, whose column `why` names a
//! row's conflict with a later write, or is empty. Each statement is *rehearsed*: it runs on a copy
//! of the newest state before it is written.
//!
//! | module | what it does |
//! |---|---|
//! | `schema` | what the script must know of tables, unique indexes and foreign keys |
//! | `plan` | which tables and other objects differ |
//! | `difference` | which rows of a table differ |
//! | `history` | what other entries have done to a row |
//! | `staging`, `fill` | the temporary tables for the old and new values, and how they get there |
//! | `renumber` | gives new ids to deleted rows whose ids have been reused |
//! | `conflicts` | marks the rows that later writes keep from being restored |
//! | `unchanged` | makes the script fail if its rows have changed since the rehearsal |
//! | `changes` | restores the rows without conflicts |
//! | `triggers`, `full_text` | keep full-text tables in step, through their triggers or directly |
//! | `trial` | chooses between these two ways |
//! | `derived` | refuses if a table that follows the restored rows would disagree with them |
//! | `script` | rehearses and writes statements, and has the guard that aborts |

mod changes;
mod conflicts;
mod derived;
mod difference;
mod entries;
mod fill;
mod full_text;
mod history;
mod plan;
mod renumber;
mod schema;
mod script;
mod staging;
mod trial;
mod triggers;
mod unchanged;

pub use crate::apply::changes::row_journal::Journal;
pub use entries::Entries;
pub use unchanged::OUTDATED;

use crate::language::quote::{identifier, literal};
use crate::{extensions, limits};
use derived::Derived;
use ferrolite_base::command::Extensions;
use ferrolite_sqlite::{Access, Connection, SqliteError};
use fill::Filler;
use history::History;
use plan::Plan;
use renumber::Renumbering;
use schema::{Reference, Schema, Storage};
use script::Script;
use staging::{DELETED, INSERTED, SURVIVOR, Staged, UPDATED, has};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The most conflicts that an error lists.
const NAMED_MAX: usize = 10;
/// The most rounds of spreading conflicts. Each follows foreign keys one step further.
const ROUNDS_MAX: usize = 100;
const GAP: &str = "a part of the later log is missing, or a load has replaced the database";
/// The way to go on where later writes cannot be traced.
pub const BY_VALUES: &str = "-by-values goes on and compares only the values that were wrong, so it may \
     overwrite a new row that has an old key, or a later write of an equal value";

/// A database file that nobody else uses.
pub struct State {
    pub path: PathBuf,
    pub extensions: Extensions,
    /// Whether foreign keys are enforced (`-fk`).
    pub foreign_keys: bool,
}

/// Which old rows go into separate tables instead of being restored in place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Aside {
    /// No row is set aside, so any conflict refuses the whole undo.
    #[default]
    Nothing,
    Conflicts,
    /// No row is restored in place.
    All,
}

#[derive(Clone, Debug)]
pub struct Options {
    pub entries: Entries,
    pub aside: Aside,
    /// Tables and other objects that stay as they are.
    pub excepted: Vec<String>,
    /// A later write of an equal value is no conflict, nor is the save of a whole row or a write
    /// between the entries.
    pub overwrites: bool,
    /// A deleted row whose id is taken gets a new one.
    pub renumbers: bool,
    /// Where later writes cannot be traced, the damaged values alone decide.
    pub trusts_values: bool,
}

/// When a script will run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// Never: it only shows what triggers do.
    Trial,
    /// After writes of which nothing is known.
    Later,
    /// Right after the known entries. If the rows have changed before an earlier script could run,
    /// `busy_since` is the last entry that the first one knew.
    Now { busy_since: Option<u64> },
}

impl Options {
    fn excepts(&self, name: &str) -> bool {
        self.excepted.iter().any(|it| it.eq_ignore_ascii_case(name))
    }
}

/// What a script does. The texts may have control characters.
#[derive(Default)]
pub struct Report {
    pub summary: Vec<String>,
    /// The rows that the script would have spared if it had known all later writes.
    pub overtaken: Vec<String>,
    /// Some rows have a conflict, and stay as they are.
    is_partial: bool,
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

/// The difference that is to be taken back.
pub struct Comparison {
    past: Connection,
    plan: Plan,
    options: Options,
    /// The full-text tables that their triggers would not restore.
    direct: Vec<String>,
}

impl Comparison {
    /// Finds what differs between the two states. If the entries to revert are not consecutive,
    /// `journal` must cover everything between the states.
    pub fn of(
        [before, after]: [&State; 2],
        journal: &Journal,
        wanted: &Options,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Comparison, UndoError> {
        let past = open(&before.path, &before.extensions)?;
        past.execute(&format!("ATTACH {} AS later", literal(&after.path.to_string_lossy())))?;
        for schema in ["main", "later"] {
            // Without statistics, SQLite always finds a row by its key. Most databases have none.
            let _ = past.execute(&format!("DELETE FROM {schema}.sqlite_stat1"));
        }
        past.forget_schema()?;
        let history = History::read(journal, &wanted.entries, (0, false))?;
        let mut options = wanted.clone();
        let plan = Plan::of(&past, &history, &mut options, progress)?;
        let may_reuse_ids = plan.tables.iter().any(|it| it.may_reuse_ids(&history));
        journal.ignore(plan.unrelated(&past, options.renumbers || may_reuse_ids)?);
        let mut comparison = Comparison { past, plan, options, direct: Vec::new() };
        if comparison.options.aside != Aside::All {
            comparison.try_triggers(after, (journal, &history), progress)?;
        }
        Ok(comparison)
    }

    /// Writes the script, taking the journal into account up to the entry `known_until`, and
    /// rehearses it on `newest`, which is changed.
    ///
    /// # Errors
    /// After any error, discard what was written to `out`.
    pub fn write_script(
        &self,
        newest: &State,
        (journal, known_until, occasion): (&Journal, u64, Occasion),
        out: &mut dyn Write,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Report, UndoError> {
        let Comparison { past, plan, options, .. } = self;
        let (is_current, busy_since) = match occasion {
            Occasion::Now { busy_since } => (true, busy_since),
            _ => (false, None),
        };
        let is_real = occasion != Occasion::Trial;
        let history = History::read(journal, &options.entries, (known_until, is_current))?;
        let live = open(&newest.path, &newest.extensions)?;
        let schema = Schema::read(&live)?;
        if is_real {
            plan.check_excepted(&schema)?;
        }
        let mut differences = plan.tables.clone();
        let in_place = options.aside != Aside::All;
        let triggered = if in_place { self.triggered(&schema, &history) } else { Vec::new() };
        differences
            .retain(|it| !triggered.iter().any(|name| name.eq_ignore_ascii_case(&it.table.name)));
        if in_place {
            differences.iter_mut().try_for_each(|it| it.widen(past, &live))?;
        }
        if in_place && options.renumbers {
            let mut now = schema.references(&live)?;
            now.extend(full_text::references(&schema, &triggered, past)?);
            let dropped = plan.references.iter().filter(|it| schema.table(&it.child).is_none());
            renumber::find_ids(&mut differences, &live, now.iter().chain(dropped), options)?;
        }
        let mut script = Script::begin(live, &options.entries, out)?;
        let mut report = Report::default();
        changes::guard_schema(&mut script, plan, &differences, options)?;
        for table in plan.dropped.iter().filter(|it| in_place && it.is_table()) {
            report.summary.extend(changes::create(&mut script, table, &schema)?);
        }
        let references = Schema::read(&script.live)?.references(&script.live)?;
        changes::refresh_statistics(&mut script, &differences, &references)?;
        let stage =
            |(it, number)| Staged::new(number, it, (past, &script.live), &references, options);
        let tables = differences.iter().zip(1..).map(stage).collect::<Result<Vec<_>, _>>()?;
        let filler = |it| Filler::new(it, &tables, (past, &history), (&script.live, &references));
        let fillers = tables.iter().map(filler).collect::<Result<Vec<_>, _>>()?;
        fillers.iter().try_for_each(|it| it.fill(&plan.references, &mut script, progress))?;
        fillers.into_iter().try_for_each(|it| it.add_survivors(&mut script))?;
        if is_real && !options.trusts_values {
            unchanged::guard(&mut script, (&tables, &references), &history, busy_since)?;
        }

        progress("looking for conflicts");
        let renumbering = Renumbering::new(&tables, options);
        let comparable = || tables.iter().filter(|it| it.obstacle.is_none());
        script
            .comment("Rows that later writes keep from being restored get a reason in \"why\".")?;
        script.add_all(comparable().flat_map(|it| conflicts::compare(it, options)))?;
        renumbering.allocate(&mut script)?;
        script.add_all(comparable().flat_map(conflicts::merge))?;
        if !options.overwrites {
            script.add_all(comparable().flat_map(conflicts::mark_doubtful))?;
        }
        renumbering.apply(&mut script)?;
        spread_conflicts(&mut script, &tables, &references, options)?;
        renumbering.settle(&mut script)?;
        let mut is_effective = !report.summary.is_empty();
        for table in &tables {
            let live = &script.live;
            let aside = table.count(live, &conflicts::to_set_aside())?;
            is_effective |= table.count(live, "why = ''")? + aside > 0;
            report.is_partial |= table.count(live, "why <> ''")? > 0;
            let renumbered = renumbering.count(live, table)?;
            report.summary.extend(describe(table, live, renumbered, aside, options)?);
            let overtaken = conflicts::is_overtaken(table, &tables, &references);
            report.overtaken.extend(live.query_texts(&table.name_rows(&overtaken))?);
            changes::guard_conflicts(&mut script, table, aside > 0, options)?;
        }
        if is_real && in_place && !options.trusts_values {
            if history.has_gap {
                let text = format!("later writes cannot be traced, because {GAP}. {BY_VALUES}");
                return Err(UndoError::Refused(text));
            }
            // Values alone show whether the key of a deleted row is free.
            let mut risky = comparable().filter(|it| it.difference.has_new());
            risky.try_for_each(|it| refuse_blind_spot(&mut script, it, &history))?;
        }

        progress("rehearsing the changes");
        let derived = (is_real && in_place)
            .then(|| Derived::new(self, (&tables, &triggered), &history, &script.live))
            .transpose()?;
        let mut others =
            changes::restore(&mut script, (&tables, &triggered), plan, (past, &history), options)?;
        if let Some(derived) = derived {
            others.extend(derived.finish(&mut script, &renumbering)?);
        }
        // Rebuilding an index does not count as an effect, because it only follows its table.
        let only_rows_differ =
            !tables.is_empty() && plan.dropped.is_empty() && plan.versions.is_empty();
        if !is_effective && (others.is_empty() || only_rows_differ) {
            return Err(UndoError::Refused("nothing is left that can be taken back".to_owned()));
        }
        script.commit(newest.foreign_keys)?;
        report.summary.extend(others);
        let versions = plan.versions.iter().filter(|it| history.has_defined(false, &[it.0]));
        report.summary.extend(versions.map(|it| format!("{}: keep its later value", it.0)));
        Ok(report)
    }
}

/// Why the history cannot follow the rows of this table.
fn blind_spot(staged: &Staged<'_>, history: &History<'_>) -> Option<&'static str> {
    let table = staged.table;
    let name = &staged.table.name;
    if history.has_gap {
        Some(GAP)
    } else if history.is_rebuilt(name) {
        Some("it was rebuilt since")
    } else if table.has_rowid
        && staged.key == [0]
        && history.has_defined(false, &["vacuum"])
        && history.has_written(false, name)
    {
        Some("a VACUUM may have changed its rowids")
    } else if table.storage == Storage::RTree
        && history.has_written(false, &format!("{name}_rowid"))
    {
        Some("it is an R-tree that was written since")
    } else {
        None
    }
}

fn refuse_blind_spot(
    script: &mut Script<'_>,
    staged: &Staged<'_>,
    history: &History<'_>,
) -> Result<(), UndoError> {
    let Some(cause) = blind_spot(staged, history) else { return Ok(()) };
    let is_child = staged.difference.ids.iter().any(|it| staged.difference.changed[it.0]);
    let more = if is_child { ". Its rows may also not follow a renumbered parent" } else { "" };
    // The survivors that the history has missed are not staged.
    let condition = format!("{is_child} OR ({}) > 0", staged.counts("why = ''"));
    let name = &staged.table.name;
    script.refuse_if(
        &condition,
        &format!("the later writes to {name} cannot be traced, because {cause}. {BY_VALUES}{more}"),
    )
}

fn open(path: &Path, extensions: &Extensions) -> Result<Connection, SqliteError> {
    let connection = Connection::open(path, Access::ReadWrite, None)?;
    // After an error, the file is thrown away.
    connection.execute("PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF")?;
    connection.execute("PRAGMA cache_size = -16384")?;
    connection.harden(false)?;
    // Views and triggers may use the time zone. A state without our table has UTC.
    if let Ok(Some(settings)) = crate::own_table::settings::read(&connection) {
        connection.set_time_zone(&settings.zone)?;
        connection.use_old_results(!settings.level.has_newest_sqlite());
    }
    limits::set_all(&connection, 1);
    extensions::add_for_reads(&connection, extensions)?;
    Ok(connection)
}

/// HighWaterMarks conflicts until no further one follows from them.
fn spread_conflicts(
    script: &mut Script<'_>,
    tables: &[Staged<'_>],
    references: &[Reference],
    options: &Options,
) -> Result<(), UndoError> {
    for _ in 0..ROUNDS_MAX {
        let marked = script.add_all(conflicts::round(tables, references, None))?;
        if options.aside == Aside::Nothing {
            return refuse_conflicts(&script.live, tables, options);
        }
        if marked == 0 {
            // Writes since the rehearsal may need a round more than it did.
            let last = conflicts::round(tables, references, Some(conflicts::UNSETTLED));
            return script.add_all(last).map(drop);
        }
    }
    Err(UndoError::Refused(format!(
        "conflicts spread over more than {ROUNDS_MAX} levels of foreign keys. -aside-all puts all \
         old rows into tables of their own"
    )))
}

/// Fails if any row has a conflict, and names the flags that would help.
fn refuse_conflicts(
    live: &Connection,
    tables: &[Staged<'_>],
    options: &Options,
) -> Result<(), UndoError> {
    let mut named = Vec::new();
    let mut count = 0;
    let mut open = 0;
    let mut taken = 0;
    let mut equal = 0;
    for table in tables {
        named.extend(live.query_texts(&table.name_rows(&format!("why <> '' LIMIT {NAMED_MAX}")))?);
        equal += table
            .count(live, &format!("why IN ({})", list(conflicts::OVERWRITABLE, ", ", literal)))?;
        if table.table.is_rowid(&table.key)
            && table.table.storage == Storage::Ordinary
            && !options.renumbers
        {
            let why = conflicts::taken(&table.column(table.key[0]).name);
            taken += table.count(live, &format!("why = {}", literal(&why)))?;
        }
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
    let remedies = [
        (
            taken,
            "-renumber restores rows whose ids are taken under new ids, with their children.\n",
        ),
        (
            equal,
            "-overwrite also changes back the rows that were written with an equal value, saved as a whole, changed between the entries, or deleted again.\n",
        ),
    ];
    let remedies = list(remedies.iter().filter(|it| it.0 > 0), "", |it| it.1.to_owned());
    Err(UndoError::Refused(match open {
        0 => "it was taken back already: every row is as it was before".to_owned(),
        _ => format!(
            "later writes conflict with {}:\n  {}\n{remedies}-aside restores the other rows, and puts these \
             into tables of their own. -except leaves a table out",
            rows(count),
            named.join("\n  ")
        ),
    }))
}

/// The summary line for a table, or `None` if there is nothing to report.
fn describe(
    table: &Staged<'_>,
    live: &Connection,
    renumbered: u64,
    aside: u64,
    options: &Options,
) -> Result<Option<String>, SqliteError> {
    let mut parts = Vec::new();
    let survives = has(SURVIVOR);
    for (condition, verb) in [
        (format!("kind = {DELETED}"), "restore"),
        (format!("kind = {UPDATED} AND NOT {survives}"), "change back"),
        (format!("kind = {INSERTED}"), "remove"),
        (survives, "renumber the references of"),
    ] {
        let count = table.count(live, &format!("{condition} AND why = ''"))?;
        if count > 0 {
            parts.push(format!("{verb} {}", rows(count)));
        }
    }
    if renumbered > 0 {
        parts[0] += &format!(" ({renumbered} renumbered, see {})", renumber::mapping_name(options));
    }
    let is_restored = format!("kind = {DELETED} AND why = ''");
    if !table.table.added.is_empty() && table.count(live, &is_restored)? > 0 {
        parts[0] += " with their defaults in the columns that were added since";
    }
    let name = identifier(&changes::aside_name(&table.table.name, options));
    if aside > 0 {
        parts.push(format!("put {} into {name}", rows(aside)));
    }
    let left = table.count(live, "why <> ''")? - aside;
    if left > 0 {
        parts.push(format!("leave {} unchanged", rows(left)));
    }
    Ok((!parts.is_empty()).then(|| format!("{}: {}", table.table.name, parts.join(", "))))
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
    match parts.len() > GROUP_MAX && [" AND ", " OR ", " + ", " || "].contains(&separator) {
        true => {
            Vec::from_iter(parts.chunks(GROUP_MAX).map(|it| format!("({})", it.join(separator))))
                .join(separator)
        }
        false => parts.join(separator),
    }
}

/// SQL that tests two values for the same type and bytes, whatever their affinity and collation.
fn same(one: &str, other: &str) -> String {
    format!("(+{one} IS +{other} COLLATE BINARY AND typeof({one}) = typeof({other}))")
}
