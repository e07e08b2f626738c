//! Gives new ids to deleted rows whose own are taken, and to the references to them.
//!
//! The script chooses the ids, so it also handles rows that are inserted after the rehearsal. It
//! changes only the staged values, which then pass the same checks as all others.

use super::conflicts::{DONE, is_back};
use super::difference::Difference;
use super::schema::{Reference, Schema, Storage};
use super::script::Script;
use super::staging::{DELETED, SURVIVOR, Staged, has};
use super::{Options, UndoError, list};
use crate::language::quote::{identifier, literal};
use ferrolite_sqlite::Connection;

/// The table that keeps the old and new ids.
pub(super) fn mapping_name(options: &Options) -> String {
    format!("undo_{}_ids", options.entries.first())
}

/// Sets `Difference::ids`, and adds the tables that differ only in that.
pub(super) fn find_ids<'r>(
    tables: &mut Vec<Difference>,
    live: &Connection,
    references: impl Iterator<Item = &'r Reference>,
    options: &Options,
) -> Result<(), UndoError> {
    let schema = Schema::read(live)?;
    let links = Vec::from_iter(
        references.flat_map(|it| it.columns.iter().zip(&it.targets).map(move |link| (it, link))),
    );
    let is = |table: &Difference, at: usize, name: &str, column: &str| {
        table.table.name.eq_ignore_ascii_case(name) && table.table.position(column) == Some(at)
    };
    let mut open = Vec::new();
    let is_alone = tables.len() == 1;
    for (number, it) in tables.iter_mut().enumerate() {
        // An id that is a reference can only follow its parent.
        let follows =
            links.iter().any(|(link, (column, _))| is(it, it.key[0], &link.child, column));
        // Otherwise the application may give a full-text table the ids of another one.
        let is_known = is_alone
            || links.iter().any(|(link, _)| link.child == it.table.name && link.is_to_rowid);
        if it.deleted > 0
            && (it.table.storage == Storage::Ordinary
                || it.table.storage == Storage::FullText && is_known)
            && it.table.is_rowid(&it.key)
            && !follows
        {
            it.ids.push((it.key[0], number));
            open.push((number, it.key[0], number));
        }
    }
    while let Some((parent, at, root)) = open.pop() {
        for (link, (column, target)) in &links {
            if options.excepts(&link.child) || !is(&tables[parent], at, &link.parent, &target.name)
            {
                continue;
            }
            let number = tables
                .iter()
                .position(|it| it.table.name.eq_ignore_ascii_case(&link.child))
                .unwrap_or(tables.len());
            if number == tables.len() {
                let Some(object) = schema.table(&link.child) else { continue };
                tables.push(Difference::empty(live, object, &["main"])?);
            }
            let child = &mut tables[number];
            if let Some(at) =
                child.table.position(column).filter(|at| child.ids.iter().all(|it| it.0 != *at))
            {
                child.ids.push((at, root));
                child.changed[at] = true;
                open.push((number, at, root));
            }
        }
    }
    Ok(())
}

pub(super) struct Renumbering<'a> {
    tables: &'a [Staged<'a>],
    mapping: String,
}

impl<'a> Renumbering<'a> {
    pub fn new(tables: &'a [Staged<'a>], options: &Options) -> Renumbering<'a> {
        Renumbering { tables, mapping: format!("main.{}", identifier(&mapping_name(options))) }
    }

    /// The columns that hold ids, each with the table that those belong to.
    fn columns(&self) -> impl Iterator<Item = (&'a Staged<'a>, usize, &'a Staged<'a>)> {
        let tables = self.tables;
        tables.iter().flat_map(move |it| {
            it.difference.ids.iter().map(move |(at, root)| (it, *at, &tables[*root]))
        })
    }

    fn roots(&self) -> impl Iterator<Item = &'a Staged<'a>> {
        self.columns().filter(|(it, at, _)| !it.difference.changed[*at]).map(|it| it.0)
    }

    fn rows_of(&self, root: &Staged<'_>) -> String {
        format!("FROM {} WHERE table_name = {}", self.mapping, literal(&root.table.name))
    }

    /// The new id for this column of the staged row `s`, or NULL.
    fn new_id(&self, at: usize, root: &Staged<'_>) -> String {
        format!("(SELECT new_id {} AND old_id = s.id{at})", self.rows_of(root))
    }

    /// Chooses ids above all that rows or references have or had.
    pub fn allocate(&self, script: &mut Script<'_>) -> Result<(), UndoError> {
        if self.roots().next().is_none() {
            return Ok(());
        }
        script.add(&format!(
            "CREATE TABLE {}(table_name TEXT, old_id INTEGER, new_id INTEGER NOT NULL, \
             PRIMARY KEY(table_name, old_id)) STRICT, WITHOUT ROWID",
            self.mapping
        ))?;
        let has_sequences =
            script.live.prepare_internal("SELECT 1 FROM main.sqlite_sequence").is_ok();
        for root in self.roots().filter(|it| it.obstacle.is_none()) {
            let name = literal(&root.table.name);
            let id = root.value('o', root.key[0]);
            let mut used = Vec::new();
            used.extend(
                has_sequences.then(|| {
                    ("seq".to_owned(), format!("main.sqlite_sequence WHERE name = {name}"))
                }),
            );
            for (it, at, _) in self.columns().filter(|it| it.2.is(&root.table.name)) {
                used.push((it.value('o', at), format!("{} AS s", it.staging)));
                used.extend(
                    it.obstacle
                        .is_none()
                        .then(|| (it.column(at).of("t"), format!("{} AS t", it.target))),
                );
            }
            let used = list(used, ", ", |(value, rows)| {
                format!("(SELECT coalesce(max(CAST({value} AS INTEGER)), 0) FROM {rows})")
            });
            let sql = format!(
                "INSERT INTO {} SELECT {name}, {id}, max({}, {used}) + row_number() OVER (ORDER BY {id}) FROM {} AS s \
                 WHERE kind = {DELETED} AND EXISTS (SELECT 1 FROM {} AS t WHERE {}) AND NOT ({})",
                self.mapping,
                root.sequence.unwrap_or(0),
                root.staging,
                root.target,
                root.finds('o'),
                is_back(root)
            );
            script.add(&sql).map_err(|error| {
                UndoError::Refused(format!("{} has no free ids: {error}", root.table.name))
            })?;
        }
        self.keep_survivors(script, |_, at, root| {
            format!("why = '' AND {} IS NOT NULL", self.new_id(at, root))
        })
    }

    /// Puts the new ids into the staged rows.
    pub fn apply(&self, script: &mut Script<'_>) -> Result<(), UndoError> {
        for (it, at, root) in self.columns() {
            let new = self.new_id(at, root);
            let moves = format!("{} = s.id{at} AND {new} IS NOT NULL", it.value('o', at));
            // What looks like it belongs to the row that has taken the id.
            script.add(&format!(
                "UPDATE {} AS s SET why = '' WHERE kind = {DELETED} AND why = '{DONE}' AND {moves}",
                it.staging
            ))?;
            script.add_all(it.assign(&[('o', at, new)], "", &moves))?;
        }
        Ok(())
    }

    /// A row that is set aside after all keeps its old id.
    pub fn settle(&self, script: &mut Script<'_>) -> Result<(), UndoError> {
        let failed = |root: &Staged<'_>| {
            format!("(SELECT id{} FROM {} WHERE why <> '')", root.key[0], root.staging)
        };
        let has_moved = |it: &Staged<'_>, at, root: &Staged<'_>| {
            format!("{} = {}", it.value('o', at), self.new_id(at, root))
        };
        for (it, at, root) in self.columns() {
            let condition = format!("s.id{at} IN {} AND {}", failed(root), has_moved(it, at, root));
            script.add_all(it.assign(&[('o', at, format!("s.id{at}"))], "", &condition))?;
        }
        script.add_all(
            self.roots()
                .map(|it| format!("DELETE {} AND old_id IN {}", self.rows_of(it), failed(it))),
        )?;
        self.keep_survivors(script, has_moved)
    }

    /// Removes the staged survivors, except those with a column that meets the condition.
    fn keep_survivors(
        &self,
        script: &mut Script<'_>,
        condition: impl Fn(&Staged<'_>, usize, &Staged<'_>) -> String,
    ) -> Result<(), UndoError> {
        for it in self.tables.iter().filter(|it| !it.difference.ids.is_empty()) {
            let moves = list(&it.difference.ids, " OR ", |(at, root)| {
                condition(it, *at, &self.tables[*root])
            });
            script.add(&format!(
                "DELETE FROM {} AS s WHERE {} AND ({moves}) IS NOT TRUE",
                it.staging,
                has(SURVIVOR)
            ))?;
        }
        Ok(())
    }

    /// The condition that rows of this table get new ids.
    pub fn has_new_ids(&self, root: &Staged<'_>) -> String {
        format!("EXISTS (SELECT 1 {})", self.rows_of(root))
    }

    /// How many rows of the table get a new id.
    pub fn count(&self, live: &Connection, table: &Staged<'_>) -> Result<u64, UndoError> {
        let Some(root) = self.roots().find(|it| it.is(&table.table.name)) else { return Ok(0) };
        Ok(live.query_integer(&format!("SELECT count(*) {}", self.rows_of(root)))?.unwrap_or(0)
            as u64)
    }
}
