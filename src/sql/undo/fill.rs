//! Copies the rows of a difference into their temporary tables, with what the history says of each.

use super::difference::Lookup;
use super::history::{Change, Fate, History, Writes, differing};
use super::schema::{Reference, Schema, Table};
use super::script::{Inserts, Script};
use super::staging::{
    DELETED, DISPLACED, INSERTED, INTERLEAVED, LATE, RESTORED, REUSED, REWRITTEN, SAVED, SURVIVOR,
    Staged, UPDATED,
};
use super::{UndoError, blind_spot, list};
use crate::apply::changes::row_journal::{Cell, Row};
use crate::language::quote::{identifier, literal};
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{Connection, Step};
use std::io;
use std::ops::RangeInclusive;

pub(super) struct Filler<'a> {
    staged: &'a Staged<'a>,
    past: &'a Connection,
    history: &'a History<'a>,
    writes: Writes<'a>,
    /// The fate of a deleted row that no known entry has put back.
    if_absent: Fate,
    /// Each foreign key, with its columns, and the writes to the parent.
    parents: Vec<(&'a Reference, Vec<usize>, Writes<'a>)>,
    /// The writes to children, by their reference, if the entries may have reused an id.
    children: Option<Vec<Writes<'a>>>,
    /// For each of `Difference::ids`: the column, the renumbered table, and the writes to that.
    ids: Vec<(usize, &'a Staged<'a>, Writes<'a>)>,
    /// The foreign keys of the newest state.
    references: &'a [Reference],
}

/// The statements that put rows into the temporary tables, each with the columns that it fills.
struct Batches(Vec<(Inserts, Vec<(char, usize)>)>);

/// The rowid that a foreign key with this value names.
fn as_rowid(cell: &Cell) -> Cell {
    let number = match cell.value() {
        ValueRef::Real(number) => number.to_string().parse().ok(),
        _ => cell.text().trim().parse().ok(),
    };
    number.map_or_else(|| cell.clone(), |it| Cell::of(ValueRef::Integer(it)))
}

impl<'a> Filler<'a> {
    pub fn new(
        staged: &'a Staged<'a>,
        all: &'a [Staged<'a>],
        (past, history): (&'a Connection, &'a History<'a>),
        (live, references): (&Connection, &'a [Reference]),
    ) -> Result<Filler<'a>, UndoError> {
        let schema = Schema::read(live)?;
        let mut parents = Vec::new();
        let mut ids = Vec::new();
        for it in references.iter().filter(|it| staged.is_whole() && staged.is(&it.child)) {
            let Some(parent) = schema.table(&it.parent) else { continue };
            let parent = Table::read(live, parent)?;
            let key = parent.positions(it.targets.iter().map(|it| &it.name));
            if let Some((key, columns)) = key.zip(staged.table.positions(&it.columns)) {
                parents.push((it, columns, history.of(&parent, &key, false)?));
            }
        }
        for (at, root) in staged.difference.ids.iter().map(|(at, root)| (*at, &all[*root])) {
            ids.push((at, root, history.of(root.table, &root.key, false)?));
        }
        let of_child = |it: &Reference| {
            let child = Table::read(live, schema.table(&it.child).expect("it has a reference"))?;
            let key = child.positions(&it.columns).unwrap_or_default();
            Ok::<_, UndoError>(history.of(&child, &key, false)?)
        };
        let children = references.iter().filter(|it| it.is_to_rowid && staged.is(&it.parent));
        let children = staged
            .difference
            .may_reuse_ids(history)
            .then(|| children.map(of_child).collect::<Result<_, _>>())
            .transpose()?;
        let writes = history.of(staged.table, &staged.key, true)?;
        // A row that gets such an id in the last moment is a new one, whatever its values.
        let is_sure = history.is_current
            && staged.table.is_rowid(&staged.key)
            && blind_spot(staged, history).is_none();
        let if_absent = if is_sure { Fate::Reused } else { Fate::Untouched };
        Ok(Filler { staged, past, history, writes, if_absent, parents, children, ids, references })
    }

    /// Creates the temporary tables, and adds the rows. `earlier`: the old foreign keys.
    pub fn fill(
        &self,
        earlier: &[Reference],
        script: &mut Script<'_>,
        progress: &mut dyn FnMut(&str),
    ) -> Result<(), UndoError> {
        let Staged { difference, columns, table, .. } = self.staged;
        self.staged.create(script)?;
        let loose = self.loose(earlier);
        let mut done = 0;
        for (kind, sides) in [(DELETED, "o"), (INSERTED, "n"), (UPDATED, "on")] {
            let mut batches = self.batches(sides, columns);
            difference.visit(
                (self.past, self.history),
                kind,
                columns,
                [&loose[0], &loose[1]],
                &mut |change, mut marks| {
                    marks += &self.marks(&change)?;
                    let ids = self.old_ids(&change, &mut marks, |_, _| Ok(true))?;
                    done += 1;
                    if done % 1024 == 0 {
                        progress(&format!("{}: {done} of {} rows", table.name, difference.rows()));
                    }
                    batches.add(script, (done, kind, &marks), ids, &change)
                },
            )?;
            batches.finish(script)?;
        }
        self.guard(script, done)
    }

    /// Adds the keys of the rows that still refer to a deleted row, as updates that change nothing.
    /// All tables must be filled.
    pub fn add_survivors(&self, script: &mut Script<'_>) -> Result<(), UndoError> {
        let Staged { difference, key, target, obstacle, .. } = self.staged;
        let ids = Vec::from_iter(self.ids.iter().filter(|it| difference.changed[it.0]));
        if ids.is_empty() || obstacle.is_some() {
            return Ok(());
        }
        let refers = list(&ids, " OR ", |(at, root, _)| {
            let column = self.staged.column(*at).of("t");
            let id = root.value('o', root.key[0]);
            format!("{column} IN (SELECT {id} FROM {} AS s WHERE kind = {DELETED})", root.staging)
        });
        let columns = Vec::from_iter(key.iter().copied().chain(ids.iter().map(|it| it.0)));
        let mut rows = script.live.prepare_internal(&format!(
            "SELECT {} FROM {target} AS t WHERE ({refers}) AND ({}) IS NOT TRUE",
            list(&columns, ", ", |at| self.staged.column(*at).of("t")),
            self.staged.is_among("t", &format!("kind <> {DELETED}"))
        ))?;
        // A table or a column that is younger than the entries has no old reference.
        let lookup = |it: &(usize, _, _)| Lookup::new(self.past, "later", difference, &[it.0]).ok();
        let mut lookups = Vec::from_iter(self.ids.iter().map(lookup));
        // Whatever else such a row lacks, it is better off with its own parent.
        let own = self.references.iter().filter(|it| self.staged.is(&it.child));
        let loose = list(own, "", |it| it.mark('o')) + SURVIVOR;
        let mut batches = self.batches("on", key);
        let mut done = difference.rows();
        while rows.step()? == Step::Row {
            let row = difference.row(&columns, &rows);
            let mut marks = loose.clone();
            let change = (Some(row.clone()), Some(row.clone()));
            let ids = self.old_ids(&change, &mut marks, |number, at| {
                let found = lookups[number].as_mut().map_or(Ok(None), |it| it.find(&row))?;
                Ok(found.is_some_and(|it| as_rowid(&it[at]) == as_rowid(&row[at])))
            })?;
            if ids.iter().any(|it| it.bytes() > 0) {
                done += 1;
                batches.add(script, (done, UPDATED, &marks), ids, &change)?;
            }
        }
        batches.finish(script)?;
        self.guard(script, done)
    }

    fn guard(&self, script: &mut Script<'_>, rows: u64) -> Result<(), UndoError> {
        let mut is_short = format!("({}) <> {rows}", self.staged.counts("1"));
        for (name, columns) in &self.staged.parts()[1..] {
            let missing = if columns[0].0 == 'o' { INSERTED } else { DELETED };
            let wanted = self.staged.counts(&format!("kind <> {missing}"));
            is_short += &format!(" OR (SELECT count(*) FROM {name}) <> ({wanted})");
        }
        script.fail_if(&is_short, "a part of the script has failed")
    }

    fn batches(&self, sides: &str, wanted: &[usize]) -> Batches {
        let mut batches = Vec::new();
        for (name, mut columns) in self.staged.parts() {
            let first = match batches.is_empty() {
                true => {
                    "kind, marks".to_owned() + &list(&self.ids, "", |it| format!(", id{}", it.0))
                }
                false if sides.contains(columns[0].0) => "rowid".to_owned(),
                false => continue,
            };
            columns.retain(|(side, at)| sides.contains(*side) && wanted.contains(at));
            let names = list(&columns, "", |(side, at)| format!(", {side}{at}"));
            batches.push((Inserts::new(&format!("{name}({first}{names})")), columns));
        }
        Batches(batches)
    }

    /// The entries from this one on that the script knows, and those that it does not.
    fn spans(&self, first: u64) -> [RangeInclusive<u64>; 2] {
        [first..=self.history.known_until, self.history.known_until + 1..=u64::MAX]
    }

    fn marks(&self, (old, new): &Change) -> io::Result<String> {
        let Some(row) = old.as_ref().or(new.as_ref()) else { return Ok(String::new()) };
        let key = self.writes.key_of(row);
        let damaged = differing(old.as_ref(), new.as_ref(), row.len());
        let spans = self.spans(self.writes.damaged_at(&key));
        let fate = |span, if_absent| match new {
            Some(_) => self.writes.fate(&key, &damaged, span),
            None => self.writes.fate_of_deleted(&key, span, if_absent),
        };
        let known = fate(&spans[0], self.if_absent);
        let late = fate(&spans[1], Fate::Untouched);
        let mut marks = mark(known?, false).to_owned() + mark(late?, true);
        if self.writes.is_interleaved(&key, &|it| it.is_update && it.is_changed)? {
            marks += INTERLEAVED;
        }
        for (span, mark) in spans.iter().zip([DISPLACED, LATE]) {
            if old.is_some() && new.is_some() && self.is_displaced(&key, span)? {
                marks += mark;
            }
        }
        for (reference, columns, parent) in self.parents.iter().filter(|_| old.is_some()) {
            let value = |at: &usize| {
                if reference.is_to_rowid { as_rowid(&row[*at]) } else { row[*at].clone() }
            };
            let key = columns.iter().map(value).map(Cell::shortened).collect();
            for (span, side) in spans.iter().zip(['r', 'l']) {
                if columns.iter().any(|at| damaged[*at]) && parent.is_reused(&key, span)? {
                    // What was deleted under this key was the child of another row.
                    if new.is_none()
                        && !self.staged.table.is_keyed_by_rowid
                        && columns.iter().all(|at| self.staged.key.contains(at))
                    {
                        marks = marks.replace(mark(Fate::Rewritten, side == 'l'), "");
                    }
                    marks += &reference.mark(side);
                }
            }
        }
        Ok(marks)
    }

    /// Whether what looks like an updated row is a new one, which entries in the `span` have used.
    fn is_displaced(&self, key: &Row, span: &RangeInclusive<u64>) -> io::Result<bool> {
        let (Some(children), ValueRef::Integer(id)) = (&self.children, key[0].value()) else {
            return Ok(false);
        };
        let all = vec![true; self.staged.table.columns.len()];
        let mut is_used = self.writes.fate(key, &all, span)? > Fate::Untouched;
        let as_text = vec![Cell::of(ValueRef::Text(id.to_string().as_bytes()))];
        for child in children {
            is_used |= child.is_given(key, span)? || child.is_given(&as_text, span)?;
        }
        Ok(is_used && self.writes.is_renewed(key)?)
    }

    /// The values of `idN`. A reference counts if it predates the deletion of its parent, and has
    /// not been written since. `was_there` gets the number of the id and its column.
    fn old_ids(
        &self,
        (old, new): &Change,
        marks: &mut String,
        mut was_there: impl FnMut(usize, usize) -> Result<bool, UndoError>,
    ) -> Result<Row, UndoError> {
        let mut ids = vec![Cell::default(); self.ids.len()];
        let Some(old) = old else { return Ok(ids) };
        for (number, (at, _, root)) in self.ids.iter().enumerate() {
            let key = self.writes.key_of(old);
            let id = as_rowid(&old[*at]);
            let [mut known, late] = self.spans(root.damaged_at(&vec![id.clone()]));
            let survives = new.as_ref().is_some_and(|new| new[*at] == old[*at]);
            if !survives {
                known = *known.start()..=self.writes.damaged_at(&key).saturating_sub(1);
            }
            let damaged = Vec::from_iter((0..old.len()).map(|it| it == *at));
            let fate = self.writes.fate(&key, &damaged, &known)?;
            if fate <= Fate::Saved && was_there(number, *at)? {
                ids[number] = id;
                if marks.contains(SURVIVOR) {
                    marks.extend([
                        mark(fate, false),
                        mark(self.writes.fate(&key, &damaged, &late)?, true),
                    ]);
                }
            }
        }
        Ok(ids)
    }

    /// The marks of the foreign keys by which the row `o` had no parent, and of those by which rows
    /// referred to the row `n` before it existed.
    fn loose(&self, references: &[Reference]) -> [String; 2] {
        let [mut old, mut new] = ["''"; 2].map(str::to_owned);
        for reference in references.iter().filter(|_| self.staged.is_whole()) {
            let of = |row: &str| {
                Vec::from_iter(
                    reference.columns.iter().map(|it| format!("{row}.{}", identifier(it))),
                )
            };
            if self.staged.is(&reference.child) {
                let is_set = list(of("o"), " AND ", |it| it + " IS NOT NULL");
                let has_parent = reference.has_parent(&of("o"), "1");
                let mark = literal(&reference.mark('o'));
                old += &format!(" || iif({is_set} AND NOT {has_parent}, {mark}, '')");
            }
            if self.staged.is(&reference.parent) {
                let key = Vec::from_iter(reference.targets.iter().map(|it| it.of("n")));
                let children = list(of("c"), ", ", |it| format!("+{it}"));
                let child = identifier(&reference.child);
                let is_named =
                    format!("({}) IN (SELECT {children} FROM main.{child} AS c)", key.join(", "));
                let has_parent = reference.has_parent(&key, "1");
                let mark = literal(&reference.mark('n'));
                new += &format!(" || iif(NOT {has_parent} AND {is_named}, {mark}, '')");
            }
        }
        [old, new]
    }
}

fn mark(fate: Fate, is_late: bool) -> &'static str {
    match fate {
        Fate::Untouched => "",
        Fate::Restored => RESTORED,
        _ if is_late => LATE,
        Fate::Saved => SAVED,
        Fate::Rewritten => REWRITTEN,
        Fate::Reused => REUSED,
    }
}

impl Batches {
    fn add(
        &mut self,
        script: &mut Script<'_>,
        (rowid, kind, marks): (u64, u8, &str),
        ids: Row,
        (old, new): &Change,
    ) -> Result<(), UndoError> {
        let mut first = vec![ValueRef::Integer(kind.into()), ValueRef::Text(marks.as_bytes())];
        first.extend(ids.iter().map(Cell::value));
        for (inserts, columns) in &mut self.0 {
            let value = |(side, at): &(char, usize)| {
                Some(if *side == 'o' { old } else { new }.as_ref()?[*at].value())
            };
            inserts.add(script, first.drain(..).chain(columns.iter().filter_map(value)))?;
            first.push(ValueRef::Integer(rowid as i64));
        }
        Ok(())
    }

    fn finish(mut self, script: &mut Script<'_>) -> Result<(), UndoError> {
        self.0.iter_mut().try_for_each(|(inserts, _)| inserts.flush(script))
    }
}
