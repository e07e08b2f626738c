//! Finds what differs between two states. The earlier one is the schema `main` of the connection,
//! and the other one is attached as `later`.
//!
//! It compares states and does not watch statements, so it sees the effects of cascades and
//! triggers, dropped tables and virtual tables alike.

use super::schema::{Column, Object, Reference, Schema, Storage, Table};
use super::{Aside, Options, UndoError, list, same};
use crate::language::quote::identifier;
use crate::sqlite::{Connection, PreparedStatement, SqliteError};

pub(super) struct Plan {
    pub tables: Vec<Difference>,
    /// Tables, indexes, views and triggers, in the order of their creation.
    pub dropped: Vec<Object>,
    /// Full-text tables with external content whose index differs.
    pub indexes: Vec<String>,
    /// The foreign keys of the earlier state.
    pub references: Vec<Reference>,
}

/// How the rows of a table differ.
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
}

/// What has become of the definition of a table. Unless it is kept, all rows count as deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DefinitionChange {
    Kept,
    Dropped,
    Altered,
}

impl Plan {
    pub fn of(
        past: &Connection,
        options: &Options,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Plan, UndoError> {
        let (before, after) = (Schema::read(past)?, Schema::read_in(past, "later")?);
        let all = || before.0.iter().chain(&after.0);
        let is_known = |name: &&String| all().any(|it| it.name.eq_ignore_ascii_case(name));
        if let Some(name) = options.excepted.iter().find(|name| !is_known(name)) {
            return Err(UndoError::Refused(format!(
                "-except names {name}, but there is no such table"
            )));
        }
        let mut shadows = Vec::new();
        for owner in all().filter(|it| it.is_table() && it.storage() != Storage::Ordinary) {
            let is_own =
                |it: &&Object| it.name.rsplit_once('_').is_some_and(|(name, _)| name == owner.name);
            for table in all().filter(|it| it.is_table()).filter(is_own) {
                if past.protects(&table.name)? {
                    shadows.push((owner, table));
                }
            }
        }
        let counts = |object: &&Object| {
            let is_named = |name: &String| {
                [&object.name, &object.table].iter().any(|it| it.eq_ignore_ascii_case(name))
            };
            !options.excepted.iter().any(is_named)
                && !shadows.iter().any(|(_, it)| it.name == object.table)
        };
        let refuse = |what: String, name: &str| match options.aside {
            Aside::All => Ok(()),
            _ => Err(UndoError::Refused(format!(
                "{what}, which cannot be taken back. -except {name} leaves it out"
            ))),
        };
        for new in after.0.iter().filter(counts) {
            if before
                .counterpart(new)
                .is_none_or(|old| old != new && !(old.is_table() && new.is_table()))
            {
                refuse(
                    format!("the {} {} was created or replaced", new.kind, new.name),
                    &new.name,
                )?;
            }
        }

        let references = before.references(past)?;
        let mut plan =
            Plan { tables: Vec::new(), dropped: Vec::new(), indexes: Vec::new(), references };
        for old in before.0.iter().filter(counts) {
            let definition_change = match after.counterpart(old) {
                None => DefinitionChange::Dropped,
                Some(new) if new == old => DefinitionChange::Kept,
                Some(_) => DefinitionChange::Altered,
            };
            if definition_change == DefinitionChange::Dropped {
                plan.dropped.push(old.clone());
            }
            if !old.is_table() {
                continue;
            }
            progress(&format!("comparing {}", old.name));
            let storage = old.storage();
            if !matches!(storage, Storage::IndexOf(_) | Storage::Opaque) {
                let difference = Difference::of(past, old, definition_change)?;
                plan.tables.extend(Some(difference).filter(|it| it.rows() > 0));
                continue;
            }
            let mut differs = false;
            for (_, shadow) in
                shadows.iter().filter(|(owner, it)| *owner == old && before.0.contains(it))
            {
                differs = differs
                    || definition_change != DefinitionChange::Kept
                    || Difference::of(past, shadow, definition_change)?.rows() > 0;
            }
            match storage {
                Storage::Opaque if differs => {
                    refuse(format!("the virtual table {} has changed", old.name), &old.name)?
                }
                _ if differs => plan.indexes.push(old.name.clone()),
                _ => {}
            }
        }
        if plan.tables.is_empty() && plan.dropped.is_empty() && plan.indexes.is_empty() {
            return Err(UndoError::Refused(
                "no row was changed, so there is nothing to take back".into(),
            ));
        }
        Ok(plan)
    }
}

impl Difference {
    fn of(
        past: &Connection,
        object: &Object,
        definition_change: DefinitionChange,
    ) -> Result<Difference, UndoError> {
        let table = Table::read(past, object)?;
        let name = identifier(&table.name);
        if table.primary.is_empty() && !table.has_rowid {
            let name = &table.name;
            return Err(UndoError::Refused(format!(
                "the rows of {name} have no key. -except {name} leaves it out"
            )));
        }
        let number =
            |sql: String| Ok::<_, SqliteError>(past.query_integer(&sql)?.unwrap_or(0) as u64);
        let count = |schema: &str| number(format!("SELECT count(*) FROM {schema}.{name}"));
        let mut key = if table.primary.is_empty() { vec![0] } else { table.primary.clone() };
        let is_null = list(&key, " OR ", |at| table.columns[*at].of("o") + " IS NULL");
        for schema in ["main"]
            .into_iter()
            .chain((definition_change == DefinitionChange::Kept).then_some("later"))
        {
            // SQLite allows that in the primary key of a table with rowids.
            let has_null = format!("SELECT 1 FROM {schema}.{name} AS o WHERE {is_null}");
            if table.has_rowid && key != [0] && number(has_null)? > 0 {
                key = vec![0];
            }
        }
        let (mut kept, mut updated, mut inserted, mut changed) =
            (0, 0, 0, vec![false; table.columns.len()]);
        if definition_change == DefinitionChange::Kept {
            let pairs = pairs(&table, &key);
            kept = number(format!("SELECT count(*) FROM {pairs}"))?;
            inserted = count("later")? - kept;
            let updates = format!("{pairs} WHERE {}", is_updated(&table));
            updated = number(format!("SELECT count(*) FROM {updates}"))?;
            if updated > 0 {
                let differs = |it: &Column| format!("max(NOT {})", same(&it.of("o"), &it.of("n")));
                let sql = format!("SELECT {} FROM {updates}", list(&table.columns, ", ", differs));
                let read = |row: &PreparedStatement| {
                    Vec::from_iter(
                        (0..row.column_count()).map(|at| row.column_integer(at) == Some(1)),
                    )
                };
                changed = past.query_rows(&sql, read)?.concat();
            }
        }
        let deleted = count("main")? - kept;
        Ok(Difference { table, definition_change, deleted, inserted, updated, changed, key })
    }

    pub fn rows(&self) -> u64 {
        self.deleted + self.inserted + self.updated
    }

    /// The FROM and WHERE clauses for the deleted rows `o`, the inserted rows `n`, and the updated
    /// rows with both.
    pub fn sources(&self) -> [String; 3] {
        let (name, is_pair) = (identifier(&self.table.name), is_pair(&self.table, &self.key));
        let (old, new) = (format!("main.{name} AS o"), format!("later.{name} AS n"));
        let only =
            |one, other| format!("{one} WHERE NOT EXISTS (SELECT 1 FROM {other} WHERE {is_pair})");
        [
            if self.definition_change == DefinitionChange::Kept {
                only(&old, &new)
            } else {
                old.clone()
            },
            only(&new, &old),
            format!("{} WHERE {}", pairs(&self.table, &self.key), is_updated(&self.table)),
        ]
    }
}

/// A row with another key counts as deleted and inserted.
fn is_pair(table: &Table, key: &[usize]) -> String {
    list(key, " AND ", |at| {
        let column = &table.columns[*at];
        let (old, new) = (column.of("o"), column.of("n"));
        format!("{new} = {} AND {}", column.collated(&old), same(&old, &new))
    })
}

fn pairs(table: &Table, key: &[usize]) -> String {
    let name = identifier(&table.name);
    format!("main.{name} AS o CROSS JOIN later.{name} AS n ON {}", is_pair(table, key))
}

fn is_updated(table: &Table) -> String {
    format!("NOT ({})", list(&table.columns, " AND ", |it| same(&it.of("o"), &it.of("n"))))
}
