//! The temporary table that holds the changed rows of one table.
//!
//! It has the old value of column N in `oN`, and the new one in `nN`. `why` is empty unless the row
//! cannot be restored. `loose` marks foreign keys that were violated before, which is no conflict.

use super::plan::{DefinitionChange, Difference};
use super::schema::{Column, Reference, Schema, Storage, Table, Unique};
use super::script::Script;
use super::{Aside, Options, UndoError, list, same};
use crate::language::quote::{Literals, identifier, literal};
use crate::sqlite::{Connection, SqliteError, Step};

/// The values of `kind`.
pub(super) const DELETED: u8 = 1;
pub(super) const INSERTED: u8 = 2;
pub(super) const UPDATED: u8 = 3;

/// An INSERT ends after so many bytes.
const STATEMENT_BYTES: usize = 64 * 1024;

pub(super) struct Staged<'a> {
    pub difference: &'a Difference,
    pub table: &'a Table,
    /// The names of the table and of the temporary one, for SQL.
    pub target: String,
    pub staging: String,
    /// The columns by which a row is found.
    pub key: Vec<usize>,
    /// The columns that the temporary table has.
    pub columns: Vec<usize>,
    /// Those of the newest state.
    pub uniques: Vec<Unique>,
    /// Updated rows are deleted and inserted, as their rowids or unique values have changed.
    pub reinserts: bool,
    /// Why no row can be restored in place.
    pub obstacle: Option<&'static str>,
}

impl<'a> Staged<'a> {
    pub fn new(
        number: usize,
        difference: &'a Difference,
        live: &Connection,
        references: &[Reference],
        options: &Options,
    ) -> Result<Staged<'a>, SqliteError> {
        let Difference { table, changed, .. } = difference;
        let now =
            Schema::read(live)?.table(&table.name).map(|it| Table::read(live, it)).transpose()?;
        let obstacle = match &now {
            _ if options.aside == Aside::All => Some("is set aside"),
            None => Some("belongs to a table that no longer exists"),
            Some(now)
                if difference.definition_change == DefinitionChange::Altered
                    || !now.is_like(table) =>
            {
                Some("belongs to a table whose definition has changed")
            }
            Some(_) => None,
        };
        let mut uniques = now.map(|it| it.uniques).unwrap_or_default();
        let is_changed = |name: &str| table.position(name).is_some_and(|at| changed[at]);
        let is_generated = |it: &Unique| table.generated.iter().any(|name| it.mentions(name));
        let may_change = |it: &Unique| {
            is_generated(it)
                || table.columns.iter().any(|c| is_changed(&c.name) && it.mentions(&c.name))
        };
        let reinserts = table.storage != Storage::Ordinary
            || table.has_rowid && changed[0]
            || uniques.iter().any(may_change);
        // The values of generated columns are not known beforehand. A violation aborts the script.
        uniques.retain(|it| !is_generated(it));
        let is_related = |it: &Reference| {
            it.child.eq_ignore_ascii_case(&table.name) && it.columns.iter().any(|it| is_changed(it))
                || it.parent.eq_ignore_ascii_case(&table.name)
                    && it.targets.iter().any(|it| is_changed(&it.name))
        };
        let key = difference.key.clone();
        let has_key = !table.has_rowid || key != [0];
        let needs_all = difference.updated < difference.rows()
            || options.aside != Aside::Nothing
            || !has_key
            || reinserts
            || references.iter().any(is_related);
        let columns =
            (0..changed.len()).filter(|at| needs_all || changed[*at] || key.contains(at)).collect();
        let (target, staging) =
            (format!("main.{}", identifier(&table.name)), format!("temp.\"undo {number}\""));
        Ok(Staged {
            difference,
            table,
            target,
            staging,
            key,
            columns,
            uniques,
            reinserts,
            obstacle,
        })
    }

    /// Whether it has every column. Otherwise it has only updates, which concern no unique index
    /// and no foreign key.
    pub fn is_whole(&self) -> bool {
        self.columns.len() == self.table.columns.len()
    }

    pub fn column(&self, at: usize) -> &'a Column {
        &self.table.columns[at]
    }

    /// Whether the row `t` of the table is the one whose key the row `s` has on this side.
    pub fn finds(&self, side: char) -> String {
        list(&self.key, " AND ", |at| {
            let (column, value) = (self.column(*at), format!("s.{side}{at}"));
            format!(
                "{} = {} AND {}",
                column.of("t"),
                column.collated(&value),
                same(&column.of("t"), &value)
            )
        })
    }

    /// Whether this row of the table is among the staged ones that meet the condition.
    pub fn is_among(&self, row: &str, condition: &str) -> String {
        let key = list(&self.key, ", ", |at| self.column(*at).collated(&self.column(*at).of(row)));
        let staged = list(&self.key, ", ", |at| format!("n{at}"));
        format!("({key}) IN (SELECT {staged} FROM {} WHERE {condition})", self.staging)
    }

    pub fn count(&self, live: &Connection, condition: &str) -> Result<u64, SqliteError> {
        Ok(live.query_integer(&self.counts(condition))?.unwrap_or(0) as u64)
    }

    pub fn counts(&self, condition: &str) -> String {
        format!("SELECT count(*) FROM {} WHERE {condition}", self.staging)
    }

    /// A query whose column `text` names rows and their conflicts.
    pub fn name_rows(&self, condition: &str, limit: usize) -> String {
        let key = list(&self.key, " || ',' || ", |at| {
            let name = literal(&format!(" {} = ", self.column(*at).name));
            format!("{name} || substr(quote(iif(kind = {INSERTED}, n{at}, o{at})), 1, 100)")
        });
        let table = literal(&format!("{}: the row with", self.table.name));
        format!(
            "SELECT {table} || {key} || ' ' || why AS text FROM {} WHERE {condition} LIMIT {limit}",
            self.staging
        )
    }

    /// Creates the temporary table, and copies the rows of the difference into it.
    pub fn fill(
        &self,
        past: &Connection,
        references: &[Reference],
        script: &mut Script<'_>,
        progress: &mut dyn FnMut(&str),
    ) -> Result<(), UndoError> {
        let Difference { deleted, inserted, updated, .. } = *self.difference;
        let names = list(&self.columns, ", ", |at| format!("{at} {:?}", self.column(*at).name));
        let kinds = format!("{DELETED} deleted, {INSERTED} inserted, {UPDATED} updated");
        script.comment(&format!(
            "Old and new rows of {:?}. Kinds: {kinds}. Columns: {names}.",
            self.table.name
        ))?;
        let columns = list(&self.columns, ", ", |at| {
            format!("o{at} {0}, n{at} {0}", self.column(*at).affinity)
        });
        let why = literal(self.obstacle.unwrap_or_default());
        script.add(&format!(
            "CREATE TABLE {}(kind, loose, why DEFAULT {why}, {columns})",
            self.staging
        ))?;

        let (mut literals, mut done) = (Literals::new(past, b"\0\r\n")?, 0);
        let kinds = [(DELETED, deleted, "o"), (INSERTED, inserted, "n"), (UPDATED, updated, "on")];
        for ((kind, _, sides), source) in
            kinds.into_iter().zip(self.difference.sources()).filter(|(it, _)| it.1 > 0)
        {
            let all =
                || sides.chars().flat_map(|side| self.columns.iter().map(move |at| (side, *at)));
            let values = list(all(), ", ", |(side, at)| self.column(at).of(&side.to_string()));
            let loose = self.loose(references, sides);
            let mut rows =
                past.prepare_internal(&format!("SELECT {kind}, {loose}, {values} FROM {source}"))?;
            let names = list(all(), ", ", |(side, at)| format!("{side}{at}"));
            let head = format!("INSERT INTO {}(kind, loose, {names}) VALUES", self.staging);
            let mut step = rows.step()?;
            while step == Step::Row {
                let mut sql = head.clone().into_bytes();
                while step == Step::Row && (sql.len() == head.len() || sql.len() < STATEMENT_BYTES)
                {
                    for at in 0..rows.column_count() {
                        sql.push(if at == 0 { b'(' } else { b',' });
                        literals.write(&mut sql, rows.column(at))?;
                    }
                    sql.extend_from_slice(b"),");
                    (step, done) = (rows.step()?, done + 1);
                }
                sql.pop();
                script.add(&String::from_utf8_lossy(&sql))?;
                progress(&format!(
                    "{}: {done} of {} rows",
                    self.table.name,
                    self.difference.rows()
                ));
            }
        }
        script.fail_if(
            &format!("({}) <> {done}", self.counts("1")),
            "a part of the script has failed",
        )
    }

    /// The value of `loose`: the foreign keys by which the row `o` had no parent, and those by
    /// which rows referred to the row `n` before it existed.
    fn loose(&self, references: &[Reference], sides: &str) -> String {
        let mut marks = vec!["''".to_owned()];
        for reference in references.iter().filter(|_| self.is_whole()) {
            let of = |row: &str| {
                Vec::from_iter(
                    reference.columns.iter().map(|it| format!("{row}.{}", identifier(it))),
                )
            };
            if sides.contains('o') && reference.child.eq_ignore_ascii_case(&self.table.name) {
                let is_set = list(of("o"), " AND ", |it| it + " IS NOT NULL");
                let (has_parent, mark) = (reference.has_parent(&of("o"), "1"), reference.mark('o'));
                marks.push(format!("iif({is_set} AND NOT {has_parent}, {mark}, '')"));
            }
            if sides.contains('n') && reference.parent.eq_ignore_ascii_case(&self.table.name) {
                let key = Vec::from_iter(reference.targets.iter().map(|it| it.of("n")));
                let (children, child) =
                    (list(of("c"), ", ", |it| format!("+{it}")), identifier(&reference.child));
                let is_named =
                    format!("({}) IN (SELECT {children} FROM main.{child} AS c)", key.join(", "));
                let (has_parent, mark) = (reference.has_parent(&key, "1"), reference.mark('n'));
                marks.push(format!("iif(NOT {has_parent} AND {is_named}, {mark}, '')"));
            }
        }
        marks.join(" || ")
    }
}
