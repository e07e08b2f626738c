//! The temporary table that holds the changed rows of one table.
//!
//! It has the old value of column N in `oN`, and the new one in `nN`. `why` is empty unless the row
//! cannot be restored. `marks` has what was known of the row beforehand, and `idN` the old id in a
//! column that may be renumbered.
//!
//! If that would make a row too wide or too large, the old and new values are in further tables,
//! under the same rowids. That is slower.

use super::difference::{DefinitionChange, Difference};
use super::schema::{Column, Reference, Schema, Storage, Table, Unique};
use super::script::Script;
use super::{Aside, Options, UndoError, list, same};
use crate::language::quote::{identifier, literal};
use crate::limits::VALUE_BYTES_MAX;
use ferrolite_sqlite::{Connection, SqliteError};

/// The values of `kind`.
pub(super) const DELETED: u8 = 1;
pub(super) const INSERTED: u8 = 2;
pub(super) const UPDATED: u8 = 3;

/// The parts of `marks`, beside those of foreign keys. The first four are a `history::Fate`.
pub(super) const RESTORED: &str = "<restored>";
pub(super) const SAVED: &str = "<saved>";
pub(super) const REWRITTEN: &str = "<rewritten>";
pub(super) const REUSED: &str = "<reused>";
/// Another entry has changed one of its wrong values between two listed entries.
pub(super) const INTERLEAVED: &str = "<interleaved>";
/// It was saved, rewritten or reused while the script was made.
pub(super) const LATE: &str = "<late>";
/// The entries have put a new row under its id, which was written or referred to since.
pub(super) const DISPLACED: &str = "<displaced>";
/// The entries have only deleted its parent.
pub(super) const SURVIVOR: &str = "<survivor>";

/// The old and new values of so many columns, or of so many bytes, easily fit into one row.
pub(super) const PART_COLUMNS: usize = 900;
const PART_BYTES: usize = VALUE_BYTES_MAX as usize / 4;

/// Whether the staged row `s` has this mark.
pub(super) fn has(mark: &str) -> String {
    format!("instr(s.marks, {})", literal(mark))
}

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
    /// The table's unique indexes in the newest state.
    pub uniques: Vec<Unique>,
    /// Updated rows are deleted and inserted, as their rowids or unique values have changed.
    pub reinserts: bool,
    /// Why no row can be restored in place.
    pub obstacle: Option<&'static str>,
    /// What `sqlite_sequence` had for it before the entries.
    pub sequence: Option<i64>,
    /// The values are in further tables.
    pub is_split: bool,
}

impl<'a> Staged<'a> {
    pub fn new(
        number: usize,
        difference: &'a Difference,
        (past, live): (&Connection, &Connection),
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
                    || !(now.extends(table) && table.extends(now)) =>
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
            || !difference.ids.is_empty()
            || reinserts
            || references.iter().any(is_related);
        let columns = Vec::from_iter(
            (0..changed.len()).filter(|at| needs_all || changed[*at] || key.contains(at)),
        );
        let bytes = list(&columns, " + ", |at| {
            format!("coalesce(octet_length({}), 0)", table.columns[*at].of("t"))
        });
        // A state may lack the table.
        let is_large = |(state, schema): (&Connection, &str)| {
            let sql = format!(
                "SELECT 1 FROM {schema}.{} AS t WHERE {bytes} > {PART_BYTES}",
                identifier(&table.name)
            );
            state.query_integer(&sql).is_ok_and(|it| it.is_some())
        };
        let is_split = columns.len() > PART_COLUMNS
            || difference.journal_bytes > Some(PART_BYTES)
            || [(past, "main"), (past, "later"), (live, "main")].into_iter().any(is_large);
        // UPDATE ... FROM would put the key and the values into one row.
        let (columns, reinserts) =
            if is_split { ((0..changed.len()).collect(), true) } else { (columns, reinserts) };
        let target = format!("main.{}", identifier(&table.name));
        let staging = format!("temp.\"undo {number}\"");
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
            sequence: sequence(past, &table.name),
            is_split,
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

    pub fn is(&self, name: &str) -> bool {
        self.table.name.eq_ignore_ascii_case(name)
    }

    /// The further table that has this value. A rowid is in none, as it adds to no row's size.
    fn part(&self, side: char, at: usize) -> Option<String> {
        let is_rowid =
            self.table.has_rowid && at == 0 || self.table.is_keyed_by_rowid && self.key == [at];
        let name =
            || format!("{} {side}{}\"", self.staging.trim_end_matches('"'), at / PART_COLUMNS);
        (self.is_split && !is_rowid).then(name)
    }

    /// The temporary tables and their values. `staging` is first, then the old, then the new.
    pub fn parts(&self) -> Vec<(String, Vec<(char, usize)>)> {
        let mut parts = vec![(self.staging.clone(), Vec::new())];
        for (side, at) in
            "on".chars().flat_map(|side| self.columns.iter().map(move |at| (side, *at)))
        {
            let name = self.part(side, at).unwrap_or_else(|| self.staging.clone());
            match parts.iter_mut().find(|it| it.0 == name) {
                Some(part) => part.1.push((side, at)),
                None => parts.push((name, vec![(side, at)])),
            }
        }
        parts
    }

    /// The old or new value of a column in the staged row `s`.
    pub fn value(&self, side: char, at: usize) -> String {
        match self.part(side, at) {
            Some(part) => format!("(SELECT {side}{at} FROM {part} WHERE rowid = s.rowid)"),
            None => format!("s.{side}{at}"),
        }
    }

    /// Sets values of the staged rows `s` that meet the condition. `source` has the FROM and WHERE
    /// clauses for the values, if they need any.
    pub fn assign(
        &self,
        values: &[(char, usize, String)],
        source: &str,
        condition: &str,
    ) -> Vec<String> {
        let staging = &self.staging;
        let update = |(part, columns): (String, Vec<(char, usize)>)| {
            let own = Vec::from_iter(values.iter().filter(|it| columns.contains(&(it.0, it.1))));
            let names = list(&own, ", ", |(side, at, _)| format!("{side}{at}"));
            let values = list(&own, ", ", |it| it.2.clone());
            (!own.is_empty()).then(|| match (part == *staging, source.strip_prefix("FROM")) {
                (true, _) => format!("UPDATE {part} AS s SET ({names}) = (SELECT {values} {source}) WHERE {condition}"),
                (false, source) => format!(
                    "UPDATE {part} AS x SET ({names}) = (SELECT {values} FROM {staging} AS s {} s.rowid = x.rowid) \
                     WHERE rowid IN (SELECT rowid FROM {staging} AS s WHERE {condition})",
                    source.map_or("WHERE".to_owned(), |it| format!("CROSS JOIN{it} AND"))
                ),
            })
        };
        self.parts().into_iter().filter_map(update).collect()
    }

    /// Whether the row `t` of the table is the one whose key the row `s` has on this side.
    pub fn finds(&self, side: char) -> String {
        list(&self.key, " AND ", |at| {
            let column = self.column(*at);
            let value = self.value(side, *at);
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
        let staged = list(&self.key, ", ", |at| self.value('n', *at));
        format!("({key}) IN (SELECT {staged} FROM {} AS s WHERE {condition})", self.staging)
    }

    pub fn count(&self, live: &Connection, condition: &str) -> Result<u64, SqliteError> {
        Ok(live.query_integer(&self.counts(condition))?.unwrap_or(0) as u64)
    }

    pub fn counts(&self, condition: &str) -> String {
        format!("SELECT count(*) FROM {} AS s WHERE {condition}", self.staging)
    }

    /// A query whose column `text` names rows and their conflicts.
    pub fn name_rows(&self, condition: &str) -> String {
        let key = list(&self.key, " || ',' || ", |at| {
            let name = literal(&format!(" {} = ", self.column(*at).name));
            let value = format!(
                "iif(kind = {INSERTED}, {}, {})",
                self.value('n', *at),
                self.value('o', *at)
            );
            let is_id = self.difference.ids.iter().any(|it| it.0 == *at);
            let value = if is_id { format!("coalesce(s.id{at}, {value})") } else { value };
            format!("{name} || {}", quote_start(&value, 100))
        });
        let table = literal(&format!("{}: the row with", self.table.name));
        format!(
            "SELECT {table} || {key} || rtrim(' ' || why) AS text FROM {} AS s WHERE {condition}",
            self.staging
        )
    }

    pub fn create(&self, script: &mut Script<'_>) -> Result<(), UndoError> {
        let names = list(&self.columns, ", ", |at| format!("{at} {:?}", self.column(*at).name));
        let kinds = format!("{DELETED} deleted, {INSERTED} inserted, {UPDATED} updated");
        script.comment(&format!(
            "Old and new rows of {:?}. Kinds: {kinds}. Columns: {names}.",
            self.table.name
        ))?;
        let mut columns = vec![format!(
            "kind, marks, why DEFAULT {}",
            literal(self.obstacle.unwrap_or_default())
        )];
        columns.extend(self.difference.ids.iter().map(|it| format!("id{} INTEGER", it.0)));
        for (name, values) in self.parts() {
            columns.extend(
                values.iter().map(|(side, at)| format!("{side}{at} {}", self.column(*at).affinity)),
            );
            script.create(&name, &std::mem::take(&mut columns).join(", "))?;
        }
        Ok(())
    }
}

/// `quote()` of a whole value may be too large.
pub(super) fn quote_start(value: &str, length: usize) -> String {
    format!("quote(iif(octet_length({value}) > {length}, substr({value}, 1, {length}), {value}))")
}

pub(super) fn sequence(past: &Connection, table: &str) -> Option<i64> {
    past.query_integer(&format!(
        "SELECT seq FROM main.sqlite_sequence WHERE name = {}",
        literal(table)
    ))
    .ok()?
}
