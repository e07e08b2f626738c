//! Decides which full-text tables are left to their triggers.
//!
//! Only a trigger knows how to index a row under a new id, or with a text that has changed since.
//! But triggers may be incomplete, and the entries may have written such a table directly. So the
//! undo is first tried on the state right after the entries. A full-text table that does not return
//! to its old content there is restored from its own difference instead.

use super::history::History;
use super::schema::{Object, Schema, Storage};
use super::triggers::{Rowids, are_balanced, follows, misses_rows, repeated, rowids, writers};
use super::{Comparison, Journal, Occasion, Report, State, UndoError, open};
use crate::apply::changes::row_journal::Cell;
use crate::language::quote::{identifier, literal};
use ferrolite_sqlite::{Connection, SqliteError, Step};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::{fs, io};

impl Comparison {
    /// The full-text tables of this schema that are left to their triggers.
    pub(super) fn triggered<'a>(&self, schema: &'a Schema, history: &History<'_>) -> Vec<&'a str> {
        let indexes = schema.0.iter().filter(|it| it.is_full_text()).map(|it| it.name.as_str());
        let is_direct = |name: &str| self.direct.iter().any(|it| it.eq_ignore_ascii_case(name));
        indexes
            .filter(|it| {
                !is_direct(it) && !self.options.excepts(it) && writers(schema, it).next().is_some()
            })
            .filter(|it| self.options.renumbers || !self.may_spoil(it, schema, history))
            .collect()
    }

    /// Whether the triggers of an updated row, which may be deleted and inserted, could index it
    /// twice, or overwrite what something else has written to the full-text table since.
    fn may_spoil(&self, index: &str, schema: &Schema, history: &History<'_>) -> bool {
        let doubles = follows(schema, index, "insert") && !follows(schema, index, "delete");
        // A new table gets its first rows without a trigger.
        let is_old = !history.has_defined(false, &["create", "virtual", index]);
        let updated = self.plan.tables.iter().filter(|it| it.updated > 0).map(|it| &it.table.name);
        let mut sources = updated
            .filter(|name| writers(schema, index).any(|it| it.table.eq_ignore_ascii_case(name)));
        let content = format!("{index}_content");
        let overwrites =
            |it| history.has_written_without(false, &content, &repeated(schema, index, it));
        sources.any(|it| doubles || is_old && overwrites(it))
    }

    /// Sets `direct`, by a trial on a copy of the state `after` the entries.
    pub(super) fn try_triggers(
        &mut self,
        after: &State,
        (journal, history): (&Journal, &History<'_>),
        progress: &mut dyn FnMut(&str),
    ) -> Result<(), UndoError> {
        let Comparison { past, plan, options, .. } = &*self;
        let [before, later] = ["main", "later"].map(|it| Schema::read_in(past, it));
        let (before, later) = (before?, later?);
        let is_restored =
            |name: &str| plan.tables.iter().any(|it| it.table.name.eq_ignore_ascii_case(name));
        let has_triggers = |schema: &Schema, index: &Object| {
            writers(schema, &index.name).any(|it| is_restored(&it.table))
        };
        let may_restore = |index: &Object| match rowids(&later, index) {
            Rowids::Assigned => false,
            Rowids::Set => has_triggers(&later, index),
            // Even an update to the same values moves rows, and that needs no undo.
            Rowids::Ignored => {
                has_triggers(&later, index)
                    || is_restored(&index.name) && writers(&later, &index.name).next().is_some()
            }
        };
        let indexes = before.0.iter().filter(|it| it.is_full_text() && !options.excepts(&it.name));
        let (tried, mut direct): (Vec<&Object>, Vec<&Object>) = indexes.partition(|it| {
            // Without its own content, the trial would not show that a row is indexed twice.
            let [adds, removes] =
                ["insert", "delete"].map(|event| follows(&later, &it.name, event));
            let is_visible = removes || !adds || it.storage() == Storage::FullText;
            later.0.contains(it) && may_restore(it) && is_visible
        });
        // An update to the same values writes other pages, but changes no search.
        let is_same = |index: &Object| {
            let [old, new] = ["main", "later"].map(|it| fingerprint(past, it, index, true).ok());
            old.is_some() && old == new
        };
        let has_changed = |index: &Object| match index.storage() {
            Storage::IndexOf(content) if is_restored(&content) => true,
            _ => !is_same(index),
        };
        // The others are no concern of the entries.
        direct.retain(|it| {
            has_triggers(&before, it)
                || is_restored(&it.name)
                || plan.indexes.iter().any(|own| own.0 == it.name) && has_changed(it)
        });
        let last = options.entries.last();
        self.direct = direct.iter().map(|it| it.name.clone()).collect();
        if tried.is_empty() {
            return Ok(());
        }
        let path = after.path.with_extension("trial");
        fs::copy(&after.path, &path)?;
        let trial = State { path, extensions: after.extensions.clone(), foreign_keys: false };
        let report =
            self.write_script(&trial, (journal, last, Occasion::Trial), &mut io::sink(), progress);
        let undone = report.ok().zip(open(&trial.path, &trial.extensions).ok());
        for index in tried {
            let is_back = |it| self.is_back((index, &later), it, history).unwrap_or(false);
            if !undone.as_ref().is_some_and(is_back) {
                self.direct.push(index.name.clone());
            }
        }
        Ok(fs::remove_file(&trial.path)?)
    }

    /// Whether the trial has given a full-text table its old content.
    fn is_back(
        &self,
        (index, schema): (&Object, &Schema),
        (report, undone): &(Report, Connection),
        history: &History<'_>,
    ) -> Result<bool, SqliteError> {
        let Comparison { past, plan, .. } = self;
        let name = &index.name;
        let with_rowids = rowids(schema, index) != Rowids::Ignored;
        let content = |state, schema| fingerprint(state, schema, index, with_rowids);
        let sources = Vec::from_iter(writers(schema, name).map(|it| it.table.as_str()));
        let shadows = ["content", "docsize"].map(|it| format!("{name}_{it}"));
        let mut tables = shadows.iter().map(String::as_str).chain(sources.iter().copied());
        if !tables.any(|it| history.has_written(false, it)) {
            return Ok(content(undone, "main")? == content(past, "main")?);
        }
        // What the entries between the listed ones have written stays, so the right content is
        // unknown. Triggers are trusted only if they see all that the undo changes.
        if shadows.iter().any(|it| history.has_written_without(true, it, &sources))
            || misses_rows(schema, name, &plan.tables)
        {
            return Ok(false);
        }
        // Those entries may have changed whether a row belongs in the table, as only triggers know.
        if follows(schema, name, "update") && are_balanced(schema, name) {
            return Ok(true);
        }
        // Otherwise the number of rows must fit, unless there was a conflict.
        let members = plan.indexes.iter().find(|it| it.0 == *name).and_then(|it| it.1.as_ref());
        let rows = members.or(plan.tables.iter().find(|it| it.table.name == *name));
        let (deleted, inserted) = rows.map_or((0, 0), |it| (it.deleted, it.inserted));
        Ok(report.is_partial
            || content(undone, "main")?.0 + inserted == content(past, "later")?.0 + deleted)
    }
}

/// The number of rows of a full-text table, and a hash of what a search can find in it.
fn fingerprint(
    state: &Connection,
    schema: &str,
    index: &Object,
    with_rowids: bool,
) -> Result<(u64, u64), SqliteError> {
    let hash = |table: &str| {
        let mut rows = state.prepare_internal(&format!("SELECT * FROM {table}"))?;
        let (mut count, mut sum) = (0, 0_u64);
        while rows.step()? == Step::Row {
            let mut hasher = DefaultHasher::new();
            (0..rows.column_count()).for_each(|at| Cell::of(rows.column(at)).hash(&mut hasher));
            count += 1;
            sum = sum.wrapping_add(hasher.finish());
        }
        Ok::<_, SqliteError>((count, sum))
    };
    if index.storage() == Storage::FullText {
        let rowid = if with_rowids { "rowid," } else { "" };
        return hash(&format!("(SELECT {rowid} * FROM {schema}.{})", identifier(&index.name)));
    }
    let name = literal(&index.name);
    let module = match index.module().as_deref() {
        Some("fts5") => format!("fts5vocab({schema}, {name}, col)"),
        _ => format!("fts4aux({schema}, {name})"),
    };
    let terms = "temp.\"undo terms\"";
    state.execute(&format!(
        "DROP TABLE IF EXISTS {terms}; CREATE VIRTUAL TABLE {terms} USING {module}"
    ))?;
    // The option `columnsize=0` leaves this table out.
    let sizes = identifier(&format!("{}_docsize", index.name));
    let (count, rowids) =
        hash(&format!("(SELECT rowid FROM {schema}.{sizes})")).unwrap_or_default();
    Ok((count, rowids ^ hash(terms)?.1))
}
