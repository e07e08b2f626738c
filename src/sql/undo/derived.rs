//! Refuses a script after which a table that follows another would disagree with the restored rows.
//!
//! Such a *derived* table is written by triggers, or is a full-text index with external content.
//! Triggers do not fire in the script, so it only takes back what the entries have done to that
//! table. That is right if it goes back whole and under the same ids, and if nothing has derived it
//! from the wrong rows since.

use super::conflicts::DONE;
use super::difference::{DefinitionChange, Difference};
use super::history::{History, Meeting};
use super::renumber::Renumbering;
use super::schema::{Object, Schema, Storage};
use super::script::Script;
use super::staging::{DELETED, INSERTED, SURVIVOR, Staged, UPDATED, has};
use super::{Comparison, UndoError, full_text, list, triggers};
use crate::apply::changes::row_journal::{Cell, Row};
use crate::language::quote::identifier;
use ferrolite_sqlite::{Connection, Step};
use std::io;

pub(super) struct Derived<'a> {
    comparison: &'a Comparison,
    tables: &'a [Staged<'a>],
    history: &'a History<'a>,
    before: Schema,
    live: Schema,
    /// The full-text tables that are left to their triggers.
    triggered: &'a [&'a str],
    indexes: Vec<Index>,
}

/// A full-text index with external content that the script does not write otherwise.
struct Index {
    object: Object,
    content: String,
    /// Whether it had exactly the rows of its table before the entries, and before the script.
    was_exact: bool,
    is_exact: bool,
}

fn is_exact(state: &Connection, index: &Object) -> bool {
    let name = identifier(&index.name);
    let (rank, with_content) =
        if index.module().as_deref() == Some("fts5") { (", rank", ", 1") } else { ("", "") };
    let check =
        format!("INSERT INTO main.{name}({name}{rank}) VALUES('integrity-check'{with_content})");
    state.execute(&check).is_ok()
}

/// The tables in which the journal shows that rows of this one were written.
pub(super) fn traces(table: &str) -> [String; 3] {
    ["", "_content", "_docsize"].map(|end| format!("{}{end}", table.to_ascii_lowercase()))
}

/// Whether the table has a staged row that is restored, and one that is not.
fn outcomes(staged: &Staged<'_>) -> [String; 2] {
    [format!("why = '' AND NOT {}", has(SURVIVOR)), format!("why NOT IN ('', '{DONE}')")]
        .map(|it| format!("EXISTS (SELECT 1 FROM {} AS s WHERE {it})", staged.staging))
}

/// Whether the key of any staged row that meets the condition passes the test.
fn any_key(
    staged: &Staged<'_>,
    condition: &str,
    state: &Connection,
    mut test: impl FnMut(Row) -> io::Result<bool>,
) -> Result<bool, UndoError> {
    let key = list(&staged.key, ", ", |at| {
        format!("iif(kind = {DELETED}, {}, {})", staged.value('o', *at), staged.value('n', *at))
    });
    let sql = format!("SELECT {key} FROM {} AS s WHERE {condition}", staged.staging);
    let mut rows = state.prepare_internal(&sql)?;
    while rows.step()? == Step::Row {
        if test((0..staged.key.len()).map(|at| Cell::of(rows.column(at)).shortened()).collect())? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// An application may fill a full-text table itself, under the ids of another table. The condition
/// is that the entries have changed both under the same ids, but that they do not go back alike.
fn splits_mirror(index: &Staged<'_>, source: &Staged<'_>) -> Option<String> {
    let ids = |it: &Staged<'_>, is_renumbered: bool, condition: &str| {
        let at = it.key[0];
        let mut id =
            format!("iif(kind = {INSERTED}, {}, {})", it.value('n', at), it.value('o', at));
        if !is_renumbered && it.difference.ids.iter().any(|it| it.0 == at) {
            id = format!("coalesce(s.id{at}, {id})");
        }
        format!("SELECT {id} FROM {} AS s WHERE {condition}", it.staging)
    };
    (index.table.storage == Storage::FullText && source.table.is_keyed_by_rowid).then(|| {
        format!(
            "NOT EXISTS ({} EXCEPT {}) AND (EXISTS ({} EXCEPT {}) OR EXISTS ({} INTERSECT {}))",
            ids(index, false, "1"),
            ids(source, false, "1"),
            ids(index, true, "why = ''"),
            ids(source, true, &format!("why IN ('', '{DONE}')")),
            ids(index, false, &format!("why NOT IN ('', '{DONE}')")),
            ids(source, false, "why = ''")
        )
    })
}

impl<'a> Derived<'a> {
    /// Looks at the newest state, before any row is restored.
    pub fn new(
        comparison: &'a Comparison,
        (tables, triggered): (&'a [Staged<'a>], &'a [&'a str]),
        history: &'a History<'a>,
        state: &Connection,
    ) -> Result<Derived<'a>, UndoError> {
        let (before, live) = (Schema::read(&comparison.past)?, Schema::read(state)?);
        let indexes = Vec::new();
        let mut it = Derived { comparison, tables, history, before, live, triggered, indexes };
        for object in it.live.0.iter().filter(|it| it.is_table()) {
            let Storage::IndexOf(content) = object.storage() else { continue };
            let may_change = it.staged(&content).is_some() || it.live.table(&content).is_none();
            if may_change && !it.is_settled(object) {
                // Triggers may leave rows out of a younger index.
                let was_exact = match it.before.0.contains(object) {
                    true => is_exact(&comparison.past, object),
                    false => triggers::writers(&it.live, &object.name).next().is_none(),
                };
                let is_exact = is_exact(state, object);
                it.indexes.push(Index { object: object.clone(), content, was_exact, is_exact });
            }
        }
        Ok(it)
    }

    fn staged(&self, name: &str) -> Option<&'a Staged<'a>> {
        self.tables.iter().find(|it| it.is(name))
    }

    /// Whether the user, triggers or `full_text` see to this table.
    fn is_settled(&self, table: &Object) -> bool {
        let Comparison { plan, options, .. } = self.comparison;
        options.excepts(&table.name)
            || self.triggered.contains(&table.name.as_str())
            || plan.indexes.iter().any(|it| it.0 == table.name)
    }

    /// Checks the derived tables once the rows are restored. Gives lines for the summary.
    pub fn finish(
        &self,
        script: &mut Script<'_>,
        renumbering: &Renumbering<'_>,
    ) -> Result<Vec<String>, UndoError> {
        let mut summary = Vec::new();
        let mut exact = Vec::new();
        for index in &self.indexes {
            let is_right = is_exact(&script.live, &index.object);
            if is_right && index.is_exact {
                exact.push(&index.object);
            } else if is_right || index.was_exact && index.is_exact {
                // An index that still has the old rows may be rebuilt before the script runs.
                let (statements, line) = full_text::rebuild(&index.object);
                script.add_all(statements)?;
                summary.push(line);
                exact.push(&index.object);
            }
        }
        let owners = self.live.0.iter().filter(|it| it.is_table() || it.kind == "view");
        for table in owners.filter(|it| !self.is_settled(it) && !exact.contains(it)) {
            let name = &table.name;
            for source in self.tables {
                let (followed, except) = match source.is(name) {
                    true => ("its own rows", String::new()),
                    false => (
                        source.table.name.as_str(),
                        format!(" -except {name} leaves it as it is, for you to correct."),
                    ),
                };
                for (condition, cause) in self.risks(table, source, renumbering, &script.live)? {
                    let text = format!(
                        "{name} follows {followed}, and would disagree with the restored rows, because \
                         {cause}.{except} -aside-all puts all old rows into tables of their own"
                    );
                    script.refuse_if(&condition, &text)?;
                }
            }
        }
        Ok(summary)
    }

    /// The conditions under which `table` would disagree with `source`, each with its cause.
    fn risks(
        &self,
        table: &Object,
        source: &Staged<'_>,
        renumbering: &Renumbering<'_>,
        state: &Connection,
    ) -> Result<Vec<(String, &'static str)>, UndoError> {
        let Derived { before, live, history, .. } = self;
        let name = &table.name;
        let writers = || triggers::writers(before, name).chain(triggers::writers(live, name));
        let own = Vec::from_iter(writers().filter(|it| source.is(&it.table)));
        let [restores, leaves] = outcomes(source);
        if source.is(name) {
            if !own.iter().any(|it| triggers::writes_other_rows(it, source.table)) {
                return Ok(Vec::new());
            }
            return Ok(Vec::from_iter(
                self.miscount(table, source, state)?.map(|it| (restores, it)),
            ));
        }
        let index = self.indexes.iter().find(|it| it.object == *table && source.is(&it.content));
        let staged = self.staged(name);
        if own.is_empty() && index.is_none() {
            let split = staged
                .filter(|_| writers().next().is_none())
                .and_then(|it| splits_mirror(it, source));
            return Ok(Vec::from_iter(split.map(|it| (it, "their ids would no longer match"))));
        }
        let difference = source.difference;
        let mut risks = Vec::new();

        let events = [
            ("insert", difference.deleted),
            ("delete", difference.inserted),
            ("update", difference.updated),
        ];
        let would_fire = |it: &Object| {
            events.iter().any(|(event, rows)| *rows > 0 && triggers::fires_on(it, event))
        };
        if own.iter().any(|it| !before.0.contains(it) && would_fire(it)) {
            risks.push((restores.clone(), "a trigger that writes it is younger than the mistake"));
        }

        let on_update = Vec::from_iter(own.iter().filter(|it| triggers::fires_on(it, "update")));
        let is_read =
            Vec::from_iter((0..source.table.columns.len()).map(|at| {
                on_update.iter().any(|it| triggers::passes_on(it, &source.column(at).name))
            }));
        // A table to which the entries have only added rows is a record of what has happened.
        let is_record = staged.is_some_and(|it| it.difference.inserted == it.difference.rows())
            && triggers::only_append(before, name);
        if difference.updated > 0
            && !is_record
            && source.columns.iter().any(|at| difference.changed[*at] && is_read[*at])
            && self.has_fired(source, name, state)?
        {
            risks.push((restores.clone(), "a trigger has written it from the wrong values since"));
        }

        // The restored row keeps such a write, which the trigger has seen only with wrong values.
        let sees_damage = |it: Meeting| is_read[it.column];
        if difference.journal_bytes.is_some()
            && !is_record
            && history.of(source.table, &source.key, true)?.has_interleaved(&sees_damage)?
        {
            risks.push((restores.clone(), "one of them was also written between the entries"));
        }

        let is_written_since = |it: &String| history.has_written_without(false, it, &[]);
        if triggers::recompute(live, table, &source.table.name)
            && traces(name).iter().any(is_written_since)
        {
            risks.push((restores.clone(), "a trigger has computed it from the wrong rows since"));
        }

        // The entries have left it with the old rows, as DROP TABLE fires no trigger.
        let is_dropped =
            |it: &Staged<'_>| it.difference.definition_change != DefinitionChange::Kept;
        let has_old_rows = is_dropped(source) && !staged.is_some_and(is_dropped)
            || index.is_some_and(|it| it.was_exact);
        let mut sources = Vec::from_iter(writers().map(|it| it.table.as_str()));
        sources.push(&source.table.name);
        let is_written = |it: &String| history.has_written_without(false, it, &sources);
        if has_old_rows && (history.is_rebuilt(name) || traces(name).iter().any(is_written)) {
            risks.push((restores.clone(), "it was written since, perhaps from the wrong rows"));
        }

        let is_partial = "only a part of the rows can be restored";
        risks.extend(has_old_rows.then(|| (format!("{restores} AND {leaves}"), is_partial)));
        risks.extend(staged.map(outcomes).map(|[own_restores, own_leaves]| {
            (format!("{leaves} AND {own_restores} OR {restores} AND {own_leaves}"), is_partial)
        }));

        risks.extend(self.miscount(table, source, state)?.map(|it| (restores, it)));

        let gets_old_rows =
            staged.is_some_and(|it| it.difference.deleted + it.difference.updated > 0);
        for (at, root) in &difference.ids {
            let column = source.column(*at).name.as_str();
            let has_ids = index.is_some()
                || (has_old_rows || gets_old_rows)
                    && own
                        .iter()
                        .any(|it| [column, "rowid"].iter().any(|id| triggers::passes_on(it, id)));
            let follows = staged.is_some_and(|it| it.difference.ids.iter().any(|it| it.1 == *root));
            if has_ids && !follows {
                risks.push((
                    renumbering.has_new_ids(&self.tables[*root]),
                    "it would keep their old ids",
                ));
            }
        }
        Ok(risks)
    }

    /// Why a counter in `table` would be wrong, although its rows have no conflict.
    fn miscount(
        &self,
        table: &Object,
        source: &Staged<'_>,
        state: &Connection,
    ) -> Result<Option<&'static str>, UndoError> {
        let Derived { comparison, before, history, .. } = self;
        // The table need not be staged: a later entry can remove the row that the first has added.
        let is_ordinary = |it: &&Object| it.storage() == Storage::Ordinary;
        if let Some(old) = before.table(&table.name).filter(is_ordinary)
            && history.has_written(true, &old.name)
        {
            let Difference { table, key, .. } =
                Difference::empty(&comparison.past, old, &["main"])?;
            if history.of(&table, &key, true)?.has_interleaved(&|it| it.is_changed)? {
                return Ok(Some("it was also changed between the entries"));
            }
        }
        let Some(staged) = self.staged(&table.name) else { return Ok(None) };
        let is_back = format!("kind <> {INSERTED} AND why = '{DONE}'");
        if staged.count(state, &is_back)? == 0 {
            return Ok(None);
        }
        // A counter may have fallen and risen again. It is right if only repairs have moved it.
        let mut repaired = Vec::new();
        any_key(source, &format!("why = '{DONE}'"), state, |key| {
            repaired.push(key);
            Ok(false)
        })?;
        let repairs = history.of(source.table, &source.key, true)?.statements_within(&repaired);
        let writes = history.of(staged.table, &staged.key, true)?;
        let is_by_chance = any_key(staged, &is_back, state, |key| {
            writes.statements_since(&key).map(|it| it.is_empty() || !it.is_subset(&repairs))
        })?;
        Ok(is_by_chance.then_some("later writes have given it old values without those rows"))
    }

    /// Whether a later write to a row that is changed back has also written the table.
    fn has_fired(
        &self,
        source: &Staged<'_>,
        table: &str,
        state: &Connection,
    ) -> Result<bool, UndoError> {
        let writes = self.history.of(source.table, &source.key, true)?;
        let traces = traces(table);
        any_key(source, &format!("kind = {UPDATED} AND why = ''"), state, |key| {
            traces.iter().try_fold(false, |is, it| Ok(is || writes.is_written_with(&key, it)?))
        })
    }
}
