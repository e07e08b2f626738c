//! How the rows of one table differ between the states `main` and `later`.
//!
//! If entries between the listed ones have written the table too, the states cannot tell whose
//! change is which. Then the rows come from the journal.

use super::history::{Change, History, differing};
use super::schema::{Column, Object, Schema, Storage, Table};
use super::staging::{DELETED, INSERTED, PART_COLUMNS, UPDATED};
use super::{UndoError, list, same};
use crate::apply::changes::row_journal::{Cell, Row};
use crate::language::quote::{identifier, literal};
use crate::language::tokens::Tokens;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError, Step};

#[derive(Clone)]
pub(super) struct Difference {
    /// As it was.
    pub table: Table,
    pub definition_change: DefinitionChange,
    pub deleted: u64,
    pub inserted: u64,
    pub updated: u64,
    /// For each column, whether an update has changed it.
    pub changed: Vec<bool>,
    /// The columns that identify a row: the primary key, or else the rowid.
    pub key: Vec<usize>,
    /// The columns that may hold a renumbered id, each with the position of that id's table.
    pub ids: Vec<(usize, usize)>,
    /// `Some`: the rows come from the journal, and none is larger than this.
    pub journal_bytes: Option<usize>,
}

/// What has become of the definition of a table. Unless it is kept, all rows count as deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DefinitionChange {
    Kept,
    Dropped,
    Altered,
}

pub(super) fn entangled(name: &str) -> UndoError {
    UndoError::Refused(format!(
        "what these entries have done to {name} cannot be told from what those between them have \
         done. Take them back one by one, beginning with the last"
    ))
}

fn kind_of(change: &Change) -> u8 {
    match change {
        (_, None) => DELETED,
        (None, _) => INSERTED,
        _ => UPDATED,
    }
}

impl Difference {
    /// No row differs yet. Its key identifies the rows in these schemas.
    pub fn empty(
        connection: &Connection,
        object: &Object,
        schemas: &[&str],
    ) -> Result<Difference, UndoError> {
        let table = Table::read(connection, object)?;
        let name = &object.name;
        if table.primary.is_empty() && !table.has_rowid {
            return Err(UndoError::Refused(format!(
                "the rows of {name} have no key. -except {name} leaves it out"
            )));
        }
        let mut key = if table.primary.is_empty() { vec![0] } else { table.primary.clone() };
        let is_null = list(&key, " OR ", |at| table.columns[*at].of("o") + " IS NULL");
        for schema in schemas {
            // SQLite allows that in the primary key of a table with rowids.
            let has_null =
                format!("SELECT 1 FROM {schema}.{} AS o WHERE {is_null}", identifier(name));
            if table.has_rowid && key != [0] && connection.query_integer(&has_null)?.is_some() {
                key = vec![0];
            }
        }
        Ok(Difference {
            changed: vec![false; table.columns.len()],
            table,
            definition_change: DefinitionChange::Kept,
            deleted: 0,
            inserted: 0,
            updated: 0,
            key,
            ids: Vec::new(),
            journal_bytes: None,
        })
    }

    /// `shared`: entries between the listed ones have written the table.
    pub fn of(
        past: &Connection,
        object: &Object,
        definition_change: DefinitionChange,
        shared: Option<&History<'_>>,
    ) -> Result<Difference, UndoError> {
        let is_kept = definition_change == DefinitionChange::Kept;
        let schemas = if is_kept { &["main", "later"][..] } else { &["main"] };
        let mut it = Difference { definition_change, ..Difference::empty(past, object, schemas)? };
        match shared {
            None => it.compare(past)?,
            Some(history)
                if is_kept && it.table.storage != Storage::RTree && it.count(history)? => {}
            Some(_) => return Err(entangled(&object.name)),
        }
        Ok(it)
    }

    fn compare(&mut self, past: &Connection) -> Result<(), SqliteError> {
        let count = |rows: &str| {
            past.query_integer(&format!("SELECT count(*) FROM {rows}"))
                .map(|it| it.unwrap_or(0) as u64)
        };
        let name = identifier(&self.table.name);
        let updates = self.source(UPDATED);
        self.deleted = count(&format!("main.{name}"))?;
        if self.definition_change == DefinitionChange::Kept {
            let kept = count(&self.pairs())?;
            self.deleted -= kept;
            self.inserted = count(&format!("later.{name}"))? - kept;
            self.updated = count(&updates)?;
        }
        let parts =
            self.table.columns.chunks(PART_COLUMNS).zip(self.changed.chunks_mut(PART_COLUMNS));
        for (columns, changed) in parts.filter(|_| self.updated > 0) {
            let differs = |it: &Column| format!("max(NOT {})", same(&it.of("o"), &it.of("n")));
            let mut row = past.prepare_internal(&format!(
                "SELECT {} FROM {updates}",
                list(columns, ", ", differs)
            ))?;
            row.step()?;
            changed
                .iter_mut()
                .enumerate()
                .for_each(|(at, it)| *it = row.column_integer(at) == Some(1));
        }
        Ok(())
    }

    fn count(&mut self, history: &History<'_>) -> Result<bool, UndoError> {
        history.of(&self.table, &self.key, true)?.changes(&mut |change| {
            let rows = change.0.iter().chain(&change.1);
            self.journal_bytes =
                self.journal_bytes.max(rows.map(|it| it.iter().map(Cell::bytes).sum()).max());
            match kind_of(&change) {
                DELETED => self.deleted += 1,
                INSERTED => self.inserted += 1,
                _ => {
                    self.updated += 1;
                    let changed =
                        differing(change.0.as_ref(), change.1.as_ref(), self.changed.len());
                    self.changed.iter_mut().zip(changed).for_each(|(all, it)| *all |= it);
                }
            }
            Ok(())
        })
    }

    /// Adds the columns that the table has gained since to both states, as if it had always had
    /// them. If their defaults are of no use for old rows, the table counts as altered.
    pub fn widen(&mut self, past: &Connection, live: &Connection) -> Result<(), SqliteError> {
        let name = &self.table.name;
        let now = Schema::read(live)?.table(name).map(|it| Table::read(live, it)).transpose()?;
        let Some(now) = now.filter(|it| it.storage == Storage::Ordinary && it.extends(&self.table))
        else {
            return Ok(());
        };
        let declared = live
            .query_rows(&format!("PRAGMA table_info({})", literal(name)), |row| {
                ([1, 2, 4].map(|at| row.column_text(at)), row.column_integer(3) == Some(1))
            })?;
        let added = &now.columns[self.changed.len()..];
        let mut defaults = Row::new();
        for ([column, kind, default], is_required) in &declared[declared.len() - added.len()..] {
            let default = if default.is_empty() { "NULL" } else { default };
            let of = |sql: &str| {
                past.query_rows(&format!("SELECT {sql}"), |row| Cell::of(row.column(0)))
            };
            // A name, as in `DEFAULT draft`, stands for its text.
            let value =
                of(default).or_else(|error| match Vec::from_iter(Tokens::new(default))[..] {
                    [name] => of(&literal(&name.name())),
                    _ => Err(error),
                });
            let Some(value) = value.ok().and_then(|mut it| it.pop()) else { return Ok(()) };
            let is_unique = now.uniques.iter().any(|it| it.mentions(column));
            let is_useless =
                if value.bytes() == 0 { *is_required } else { is_unique && self.deleted > 1 };
            let states = if self.definition_change == DefinitionChange::Kept { 2 } else { 1 };
            // An earlier rehearsal may have added it. SQLite refuses it without a constant default.
            let add = |state: &&str| {
                let table = format!("{state}.{}", identifier(name));
                let column = identifier(column);
                past.prepare_internal(&format!("SELECT t.{column} FROM {table} AS t")).is_ok()
                    || past
                        .execute(&format!(
                            "ALTER TABLE {table} ADD {column} {kind} DEFAULT {default}"
                        ))
                        .is_ok()
            };
            if is_useless && self.deleted > 0 || !["main", "later"][..states].iter().all(add) {
                return Ok(());
            }
            defaults.push(value);
        }
        self.table.columns.extend_from_slice(added);
        self.table.added = defaults;
        self.table.generated = now.generated;
        self.changed.resize(self.table.columns.len(), false);
        Ok(())
    }

    pub fn rows(&self) -> u64 {
        self.deleted + self.inserted + self.updated
    }

    /// Whether an updated row may really be a new one, with the id of a deleted one.
    pub fn may_reuse_ids(&self, history: &History<'_>) -> bool {
        self.updated > 0
            && self.table.is_keyed_by_rowid
            && history.has_written(true, &self.table.name)
    }

    /// Whether the script may update rows. A renumbering does that to children.
    pub fn has_updates(&self) -> bool {
        self.updated > 0 || self.changed.contains(&true)
    }

    /// Whether the script may remove or update rows.
    pub fn has_new(&self) -> bool {
        self.inserted > 0 || self.has_updates()
    }

    /// Visits the rows of one kind, which have at least these columns. Each comes with the text of
    /// an expression: of the first for the old row `o`, and of the second for the new row `n`.
    pub fn visit(
        &self,
        (past, history): (&Connection, &History<'_>),
        kind: u8,
        columns: &[usize],
        [of_old, of_new]: [&str; 2],
        visit: &mut dyn FnMut(Change, String) -> Result<(), UndoError>,
    ) -> Result<(), UndoError> {
        let (count, side, text) = match kind {
            DELETED => (self.deleted, "o", of_old.to_owned()),
            INSERTED => (self.inserted, "n", of_new.to_owned()),
            _ => (self.updated, "o", format!("{of_old} || {of_new}")),
        };
        if count == 0 {
            return Ok(());
        }
        if self.journal_bytes.is_some() {
            let mut texts = Lookup::of(past, "main", self, &[(0, of_old.to_owned())])?;
            let mut visit = |change: Change| {
                if kind_of(&change) != kind {
                    return Ok(());
                }
                let text = change.0.as_ref().map(|old| texts.find(old)).transpose()?.flatten();
                visit(change, text.map(|it| it[0].text()).unwrap_or_default())
            };
            return history.of(&self.table, &self.key, true)?.changes(&mut visit).map(drop);
        }
        let lookup = |schema, missing| {
            (kind != missing).then(|| Lookup::new(past, schema, self, columns)).transpose()
        };
        let mut lookups = [lookup("main", INSERTED)?, lookup("later", DELETED)?];
        let key = list(&self.key, ", ", |at| self.table.columns[*at].of(side));
        let mut rows =
            past.prepare_internal(&format!("SELECT {key}, {text} FROM {}", self.source(kind)))?;
        while rows.step()? == Step::Row {
            let row = self.row(&self.key, &rows);
            let [old, new] =
                lookups.each_mut().map(|it| it.as_mut().map_or(Ok(None), |it| it.find(&row)));
            visit((old?, new?), rows.column_text(self.key.len()))?;
        }
        Ok(())
    }

    /// A row of the table, from a result that begins with these columns.
    pub fn row(&self, columns: &[usize], result: &PreparedStatement) -> Row {
        let mut row = vec![Cell::default(); self.changed.len()];
        columns.iter().enumerate().for_each(|(from, at)| row[*at] = Cell::of(result.column(from)));
        row
    }

    /// The FROM and WHERE clauses for the deleted rows `o`, the inserted rows `n`, or the updated
    /// rows with both.
    fn source(&self, kind: u8) -> String {
        let name = identifier(&self.table.name);
        let old = format!("main.{name} AS o");
        let new = format!("later.{name} AS n");
        let only = |one, other| {
            format!("{one} WHERE NOT EXISTS (SELECT 1 FROM {other} WHERE {})", self.is_pair())
        };
        match kind {
            DELETED if self.definition_change != DefinitionChange::Kept => old,
            DELETED => only(old, new),
            INSERTED => only(new, old),
            _ => {
                let is_same =
                    list(&self.table.columns, " AND ", |it| same(&it.of("o"), &it.of("n")));
                format!("{} WHERE NOT ({is_same})", self.pairs())
            }
        }
    }

    /// A row with another key counts as deleted and inserted.
    fn is_pair(&self) -> String {
        list(&self.key, " AND ", |at| {
            let column = &self.table.columns[*at];
            let old = column.of("o");
            let new = column.of("n");
            format!("{new} = {} AND {}", column.collated(&old), same(&old, &new))
        })
    }

    fn pairs(&self) -> String {
        let name = identifier(&self.table.name);
        format!("main.{name} AS o CROSS JOIN later.{name} AS n ON {}", self.is_pair())
    }
}

/// Reads rows by their keys, in parts, because a result has no more columns than a table.
pub(super) struct Lookup<'a> {
    key: &'a [usize],
    parts: Vec<(PreparedStatement, Vec<usize>)>,
}

impl<'a> Lookup<'a> {
    pub fn new(
        past: &Connection,
        schema: &str,
        of: &'a Difference,
        columns: &[usize],
    ) -> Result<Lookup<'a>, SqliteError> {
        let values = Vec::from_iter(columns.iter().map(|at| (*at, of.table.columns[*at].of("o"))));
        Lookup::of(past, schema, of, &values)
    }

    fn of(
        past: &Connection,
        schema: &str,
        of: &'a Difference,
        values: &[(usize, String)],
    ) -> Result<Lookup<'a>, SqliteError> {
        let name = identifier(&of.table.name);
        let columns = &of.table.columns;
        let has_key = list(&of.key, " AND ", |at| {
            format!("{} = {}", columns[*at].of("o"), columns[*at].collated("?"))
        });
        let parts = values.chunks(PART_COLUMNS).map(|part| {
            let values = list(part, ", ", |it| it.1.clone());
            let query = past.prepare_internal(&format!(
                "SELECT {values} FROM {schema}.{name} AS o WHERE {has_key}"
            ))?;
            Ok((query, part.iter().map(|it| it.0).collect()))
        });
        Ok(Lookup { key: &of.key, parts: parts.collect::<Result<_, SqliteError>>()? })
    }

    /// The row that has the key of this one.
    pub fn find(&mut self, like: &Row) -> Result<Option<Row>, SqliteError> {
        let mut row = vec![Cell::default(); like.len()];
        for (query, columns) in &mut self.parts {
            query.reset();
            self.key
                .iter()
                .zip(1..)
                .try_for_each(|(at, number)| query.bind(number, like[*at].value()))?;
            if query.step()? != Step::Row {
                return Ok(None);
            }
            columns
                .iter()
                .enumerate()
                .for_each(|(from, at)| row[*at] = Cell::of(query.column(from)));
        }
        Ok(Some(row))
    }
}
