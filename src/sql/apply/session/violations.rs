//! Finds the violations of foreign keys that a transaction has caused since it dropped a parent.
//! `drop_table` uses it to check a table's rebuild, and `request::postponed_keys` to check a load.
//! An *orphan* is a child row without its parent.
//!
//! SQLite only counts violations. It did not count the rows that lost their parent with the table,
//! so each parent that comes back cancels some other violation. Therefore the keys of each table
//! are searched before the table or its parent is first written, and again for the COMMIT.

use crate::apply::applier::Applier;
use crate::apply::observers::schema::StatementInfo;
use crate::apply::statement::Core;
use crate::changes::tables::TableSet;
use crate::language::quote::{identifier, literal};
use crate::table_info::{self, ForeignKey};
use ferrolite_sqlite::{Connection, SqliteError};
use std::collections::{BTreeMap, BTreeSet};

/// For a hash of each rowid and key without a parent, the number of rows that have them.
type Orphans = BTreeMap<[u8; 16], u64>;

/// The violations that are older than the rebuild. They do not prevent it.
#[derive(Default)]
pub(crate) struct ExistingViolations {
    /// The orphans by the child table's rowid in `sqlite_schema`, and then in the order of its
    /// foreign keys. A RENAME changes neither.
    of_tables: BTreeMap<i64, Vec<Orphans>>,
    /// A write to these tables needs no further search.
    watched: TableSet,
    /// All tables were searched, so one that has got its first key since had no orphans.
    pub is_complete: bool,
}

impl ExistingViolations {
    /// Call it before the transaction's first write with foreign keys off.
    pub fn new(db: &Applier) -> Result<Self, SqliteError> {
        let mut existing = ExistingViolations::default();
        if db.violates_foreign_keys() {
            // The transaction has caused violations, and nothing tells which. So none may remain.
            let tables = children(&db.connection)?.into_iter();
            existing.of_tables = tables.map(|(rowid, _)| (rowid, Vec::new())).collect();
        }
        Ok(existing)
    }

    /// Call it before the transaction drops its first parent.
    pub fn before_drop(core: &mut Core<'_>, table: &str) -> Result<Self, SqliteError> {
        let mut existing = ExistingViolations::new(core.db)?;
        existing.search(core, TableSet::of(table))?;
        Ok(existing)
    }

    /// Whether `watch` has nothing to do.
    pub fn has_watched(&self, meta: &StatementInfo) -> bool {
        let mut watched = self.watched;
        watched.add(meta.facts.writes);
        watched == self.watched && !meta.ddl
    }

    /// Notes the orphans that a statement could affect. Call it before each write after the drop.
    pub fn watch(&mut self, core: &mut Core<'_>, meta: &StatementInfo) -> Result<(), SqliteError> {
        let mut watched = self.watched;
        watched.add(meta.facts.writes);
        if watched != self.watched {
            self.search(core, meta.facts.writes)?;
        }
        self.watched = if meta.ddl { TableSet::NONE } else { watched };
        Ok(())
    }

    /// Counts the orphans that a table has now as older than the rebuild.
    pub fn accept(&mut self, core: &mut Core<'_>, table: &str) -> Result<(), SqliteError> {
        for (rowid, child) in children(&core.db.connection)? {
            if child.eq_ignore_ascii_case(table) {
                self.of_tables.remove(&rowid);
            }
        }
        self.search(core, TableSet::of(table))
    }

    fn search(&mut self, core: &mut Core<'_>, written: TableSet) -> Result<(), SqliteError> {
        for (rowid, child) in children(&core.db.connection)? {
            if self.of_tables.contains_key(&rowid) {
                continue;
            }
            let references = references_of(&core.db.connection, &child)?;
            let is_affected = written.may_hold(&child)
                || references.iter().any(|it| written.may_hold(&it.parent));
            if is_affected {
                let orphans = references.iter().map(|reference| reference.find_orphans(core));
                self.of_tables.insert(rowid, orphans.collect::<Result<_, _>>()?);
            }
        }
        Ok(())
    }

    /// Finds a foreign key with a violation that did not exist before.
    pub fn find_new(&self, core: &mut Core<'_>) -> Result<Option<Reference>, SqliteError> {
        for (rowid, child) in children(&core.db.connection)? {
            let existing = self.of_tables.get(&rowid).map(Vec::as_slice);
            let Some(existing) = existing.or(self.is_complete.then_some(&[][..])) else { continue };
            for (at, reference) in
                references_of(&core.db.connection, &child)?.into_iter().enumerate()
            {
                let mut left = existing.get(at).cloned().unwrap_or_default();
                let mut is_new = false;
                reference.visit_orphans(core, |value| {
                    match left.get_mut(&value) {
                        Some(rows @ 1..) => *rows -= 1,
                        _ => is_new = true,
                    }
                    !is_new
                })?;
                if is_new {
                    return Ok(Some(reference));
                }
            }
        }
        Ok(None)
    }
}

/// A foreign key between two tables.
pub(crate) struct Reference {
    pub child: String,
    pub parent: String,
    pub key: ForeignKey,
}

impl Reference {
    /// The rows whose key is set, as the end of a query to which conditions can be added.
    pub fn rows(&self) -> String {
        let is_set = |column: &String| format!("child.{} IS NOT NULL", identifier(column));
        let are_set: Vec<_> = self.key.columns.iter().map(is_set).collect();
        format!("FROM main.{} AS child WHERE {}", identifier(&self.child), are_set.join(" AND "))
    }

    /// Like `rows`, for the rows that find no parent: all, if its table or key does not exist.
    /// Unlike `PRAGMA foreign_key_check`, it does not fail over another, malformed key of the
    /// child.
    pub fn orphans(&self, connection: &Connection) -> Result<String, SqliteError> {
        let table = &self.parent;
        let mut columns = match has_table(connection, "main", table)? {
            true => table_info::columns(connection, table)?,
            false => Vec::new(),
        };
        columns.sort_by_key(|column| column.key);
        let key = &self.key;
        let targets: Vec<_> = match key.parent_columns.is_empty() {
            true => columns.iter().filter(|it| it.key > 0).map(|it| &it.name).collect(),
            false => key.parent_columns.iter().filter(|it| has_column(&columns, it)).collect(),
        };
        let mut rows = self.rows();
        if targets.len() == key.columns.len() {
            // As in a foreign key, the parent's affinity and collation decide.
            let equals = |(target, column): (&String, &String)| {
                format!("parent.{} = +child.{}", identifier(target), identifier(column))
            };
            let equal: Vec<_> = targets.into_iter().zip(&key.columns).map(equals).collect();
            rows += &format!(
                " AND NOT EXISTS (SELECT 1 FROM main.{} AS parent WHERE {})",
                identifier(table),
                equal.join(" AND ")
            );
        }
        Ok(rows)
    }

    fn find_orphans(&self, core: &mut Core<'_>) -> Result<Orphans, SqliteError> {
        let mut orphans = Orphans::new();
        self.visit_orphans(core, |value| {
            *orphans.entry(value).or_default() += 1;
            true
        })?;
        Ok(orphans)
    }

    /// Hands `visit` the hash of each orphan's rowid and key, as long as it returns true.
    fn visit_orphans(
        &self,
        core: &mut Core<'_>,
        visit: impl FnMut([u8; 16]) -> bool,
    ) -> Result<(), SqliteError> {
        let quoted = |column: &String| format!("quote(child.{})", identifier(column));
        let mut values: Vec<_> = self.key.columns.iter().map(quoted).collect();
        if table_info::has_rowids(&core.db.connection, &self.child)? {
            let columns = table_info::columns(&core.db.connection, &self.child)?;
            let rowid = table_info::rowid_name(columns.iter().map(|it| it.name.as_str()));
            values.extend(rowid.map(|rowid| format!("child.{rowid}")));
        }
        self.visit_values(core, &values, visit)
    }

    /// Hands `visit` the hash of these expressions for each orphan, as long as it returns true.
    fn visit_values(
        &self,
        core: &mut Core<'_>,
        values: &[String],
        mut visit: impl FnMut([u8; 16]) -> bool,
    ) -> Result<(), SqliteError> {
        let rows = self.orphans(&core.db.connection)?;
        core.scan_part(&format!("SELECT {} {rows}", values.join(" || ',' || ")), |row| {
            let hash = blake3::hash(row.column_bytes(0));
            visit(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
        })
    }
}

/// The orphans of a table by their parent table and key. A rebuild may change their rowids, and
/// the types of their values.
pub(super) fn orphaned_keys(core: &mut Core<'_>, table: &str) -> Result<Orphans, SqliteError> {
    let mut orphans = Orphans::new();
    for reference in references_of(&core.db.connection, table)? {
        let as_text = |column: &String| format!("hex(child.{})", identifier(column));
        let mut values: Vec<_> = reference.key.columns.iter().map(as_text).collect();
        values.push(literal(&reference.parent.to_ascii_lowercase()));
        reference.visit_values(core, &values, |value| {
            *orphans.entry(value).or_default() += 1;
            true
        })?;
    }
    Ok(orphans)
}

/// The tables that may have foreign keys, with their rowids in the catalogue.
fn children(connection: &Connection) -> Result<Vec<(i64, String)>, SqliteError> {
    let sql = "SELECT rowid, name FROM main.sqlite_schema \
               WHERE type = 'table' AND rootpage > 0 AND sql LIKE '%references%'";
    connection
        .query_rows(sql, |row| (row.column_integer(0).unwrap_or_default(), row.column_text(1)))
}

/// The keys of a table. SQLite lists the newest first, and here they come last.
fn references_of(connection: &Connection, child: &str) -> Result<Vec<Reference>, SqliteError> {
    let mut references = Vec::new();
    let mut seen = BTreeSet::new();
    for parent in table_info::parents(connection, child)?.into_iter().rev() {
        if seen.insert(parent.to_ascii_lowercase()) {
            let keys = table_info::foreign_keys(connection, child, &parent)?.into_iter().rev();
            let with = |key| Reference { child: child.to_owned(), parent: parent.clone(), key };
            references.extend(keys.map(with));
        }
    }
    Ok(references)
}

pub(in crate::apply) fn references_to(
    connection: &Connection,
    table: &str,
) -> Result<Vec<Reference>, SqliteError> {
    let mut references = Vec::new();
    for (_, child) in children(connection)? {
        let keys = table_info::foreign_keys(connection, &child, table)?;
        references.extend(keys.into_iter().map(|key| Reference {
            child: child.clone(),
            parent: table.to_owned(),
            key,
        }));
    }
    Ok(references)
}

/// The tables whose rows ON DELETE actions may change when `table` loses one, in lower case.
pub(in crate::apply) fn reached_by_deletes(
    connection: &Connection,
    table: &str,
) -> Result<BTreeSet<String>, SqliteError> {
    let mut reached = BTreeSet::new();
    let mut parents = vec![table.to_owned()];
    while let Some(parent) = parents.pop() {
        for Reference { child, key, .. } in references_to(connection, &parent)? {
            if key.has_delete_action && reached.insert(child.to_ascii_lowercase()) {
                parents.push(child);
            }
        }
    }
    Ok(reached)
}

/// Whether `schema` has an ordinary table of this name. Virtual tables do not count.
pub(super) fn has_table(
    connection: &Connection,
    schema: &str,
    name: &str,
) -> Result<bool, SqliteError> {
    let sql = format!(
        "SELECT 1 FROM {schema}.sqlite_schema WHERE type = 'table' AND rootpage > 0 AND name = {} COLLATE NOCASE",
        literal(name)
    );
    Ok(connection.query_integer(&sql)?.is_some())
}

pub(super) fn has_column(columns: &[table_info::Column], name: &str) -> bool {
    columns.iter().any(|column| column.name.eq_ignore_ascii_case(name))
}
