//! Rowids that come from a sequence (feature level 4), so that concurrent transactions can insert
//! into the same table.
//!
//! A [`Reservation`] hands out rowids, and raises the table's high-water mark to the last of them.
//! The write that has asked for them takes them from its [`RowidPool`]. Every other insert gets a
//! rowid above both the mark and the largest rowid. A table without a mark behaves as in SQLite.

use crate::apply::applier::Applier;
use crate::apply::observers::observer::Observer;
use crate::apply::rowids::assigned_rowids::{are_recorded, record};
use crate::apply::rowids::reserved_rowids::{ROWID_MAX, RowidPool};
use crate::fatal::{ErrorCause, Fatal, error_cause};
use crate::language::quote::identifier;
use crate::language::tokens::{self, Token, Tokens};
use crate::own_table;
use crate::own_table::rowid_marks::HighWaterMarks;
use crate::table_info;
use ferrolite_base::command::{Outcome, Reservation, ValueRef};
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError, Step};
use std::cell::RefCell;
use std::collections::BTreeMap;

const QUERIES_MAX: usize = 512;

/// By table, the largest rowid of a row that was inserted or updated.
type LargestRowids = BTreeMap<String, i64>;

thread_local! {
    static LARGEST: RefCell<Option<LargestRowids>> = const { RefCell::new(None) };
}

/// Runs `work`. If `is_wanted`, also gives the largest rowid that it has written to each table,
/// even if rolled back. A change of the schema counts as a row of `sqlite_schema`.
pub fn noting_rowids<T>(is_wanted: bool, work: impl FnOnce() -> T) -> (T, LargestRowids) {
    let largest = Scoped::set(&LARGEST, is_wanted.then(LargestRowids::new));
    let result = work();
    (result, largest.take().unwrap_or_default())
}

/// The write hook from feature level 5 on.
pub(in crate::apply) fn note_rowid(table: &[u8], rowid: i64) {
    LARGEST.with_borrow_mut(|all| {
        let Some(all) = all else { return };
        let table = str::from_utf8(table).unwrap_or("");
        match all.get_mut(table) {
            Some(largest) => *largest = rowid.max(*largest),
            None => _ = all.insert(table.to_owned(), rowid),
        }
    });
}

/// The allocator of rowids. It reads and prepares nothing before it has to.
#[derive(Default)]
pub(crate) struct Sequences {
    marks: Option<HighWaterMarks>,
    /// The open transaction has changed a mark.
    is_changed: bool,
    /// The reserved rowids of the running statement, if it has a reservation.
    pub(in crate::apply) supply: Option<RowidPool>,
    read: Option<PreparedStatement>,
    put: Option<PreparedStatement>,
    /// By table, the query for the largest rowid that it has or has had.
    queries: BTreeMap<String, PreparedStatement>,
    places: Places,
}

/// The tables that have marks, by their rowids in the catalogue, which a RENAME keeps.
pub(in crate::apply) type TablesWithHighWater = BTreeMap<i64, String>;

fn failed(error: SqliteError) -> Fatal {
    Fatal::sqlite("reserving rowids", &error)
}

/// `only` is a further condition, or empty.
fn tables(connection: &Connection, only: &str) -> Result<BTreeMap<i64, String>, Fatal> {
    let sql = "SELECT rowid, name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0";
    let mut rows = own_table::prepare(connection, &format!("{sql} {only}"))?;
    let mut tables = BTreeMap::new();
    while rows.step().map_err(failed)? == Step::Row {
        let name = rows.column_text(1);
        tables.insert(rows.column_integer(0).unwrap_or_default(), name);
    }
    Ok(tables)
}

/// The rowids at which tables were last seen in the catalogue, which has no index. Only hints.
type Places = BTreeMap<String, i64>;

fn exists(connection: &Connection, places: &mut Places, table: &str) -> Result<bool, Fatal> {
    let there = places.get(table).map(|rowid| tables(connection, &format!("AND rowid = {rowid}")));
    if !there.transpose()?.is_some_and(|found| found.values().eq([table])) {
        *places = tables(connection, "")?.into_iter().map(|(rowid, name)| (name, rowid)).collect();
    }
    Ok(places.contains_key(table))
}

/// Prepares the query for a table's largest rowid. `None`: no such table has rowids that SQL can
/// name.
fn prepare_largest(
    connection: &Connection,
    places: &mut Places,
    table: &str,
) -> Result<Option<PreparedStatement>, Fatal> {
    if !exists(connection, places, table)? {
        return Ok(None);
    }
    let columns = table_info::columns(connection, table).map_err(failed)?;
    let Some(rowid) = table_info::rowid_name(columns.iter().map(|it| it.name.as_str())) else {
        return Ok(None);
    };
    let is_absent =
        table_info::columns(connection, "sqlite_sequence").is_ok_and(|it| it.is_empty());
    let ever = match !is_absent && exists(connection, places, "sqlite_sequence")? {
        true => "SELECT max(CAST(seq AS INTEGER)) FROM main.sqlite_sequence WHERE name = ?1",
        false => "SELECT 0 WHERE ?1",
    };
    let table = identifier(table);
    match connection.prepare(&format!("SELECT (SELECT max({rowid}) FROM main.{table}), ({ever})")) {
        Ok((query, _)) => Ok(query),
        Err(error) if error_cause(&error) == ErrorCause::Statement => Ok(None),
        Err(error) => Err(failed(error)),
    }
}

impl Sequences {
    fn marks(&mut self, connection: &Connection) -> Result<&mut HighWaterMarks, Fatal> {
        let marks = match (self.marks.take(), &mut self.read) {
            (Some(marks), _) => marks,
            (None, Some(read)) => HighWaterMarks::read(read)?,
            (None, read) => {
                HighWaterMarks::read(read.insert(HighWaterMarks::prepare_read(connection)?))?
            }
        };
        Ok(self.marks.insert(marks))
    }

    fn set_mark(
        &mut self,
        connection: &Connection,
        table: &str,
        mark: Option<i64>,
    ) -> Result<(), Fatal> {
        let mut put = self.put.take().map_or_else(|| own_table::prepare_put(connection), Ok)?;
        self.is_changed = true;
        self.marks(connection)?.set(&mut put, table, mark)?;
        self.put = Some(put);
        Ok(())
    }

    /// The first rowid that was never handed out or used. `None`: the table has no sequence.
    fn next_rowid(&mut self, connection: &Connection, table: &str) -> Result<Option<i64>, Fatal> {
        let mark = self.marks(connection)?.get(table).unwrap_or(0);
        if !self.queries.contains_key(table) {
            let Some(query) = prepare_largest(connection, &mut self.places, table)? else {
                return Ok(None);
            };
            if self.queries.len() == QUERIES_MAX {
                self.queries.pop_first();
            }
            self.queries.insert(table.to_owned(), query);
        }
        let query = self.queries.get_mut(table).expect("just made");
        let stepped = query.bind(1, ValueRef::Text(table.as_bytes())).and_then(|()| query.step());
        let largest = stepped.map(|_| [0, 1].map(|at| query.column_integer(at).unwrap_or(0)));
        query.reset();
        Ok(largest.map_err(failed)?.into_iter().fold(mark, i64::max).checked_add(1))
    }

    /// Call it before a client's statement that may write. If that changes the schema, give the
    /// result to [`follow_high_water`] afterwards.
    pub(in crate::apply) fn prepare(
        &mut self,
        connection: &Connection,
        is_ddl: bool,
    ) -> Result<TablesWithHighWater, Fatal> {
        if is_ddl {
            note_rowid(b"sqlite_schema", 0);
            self.queries.clear();
        } else if self.supply.is_some() {
            return Ok(TablesWithHighWater::new());
        }
        let marks = self.marks(connection)?;
        if !is_ddl || marks.is_empty() {
            return Ok(TablesWithHighWater::new());
        }
        let mut tables = tables(connection, "")?;
        tables.retain(|_, name| marks.get(name).is_some());
        Ok(tables)
    }

    /// Runs `step`, in which a client's statement may insert rows.
    pub(in crate::apply) fn choosing_rowids<T>(
        &mut self,
        connection: &Connection,
        step: impl FnOnce() -> T,
    ) -> T {
        match (&mut self.supply, &self.marks) {
            (Some(supply), _) => connection.choosing_rowids(
                &mut |table, natural| record(table, supply.take(table, natural)),
                step,
            ),
            (None, Some(marks)) if !marks.is_empty() => {
                let above = |mark: i64| mark.saturating_add(1);
                let mut choose = |table: &str, natural: i64| {
                    record(table, marks.get(table).map_or(natural, |mark| natural.max(above(mark))))
                };
                connection.choosing_rowids(&mut choose, step)
            }
            _ if are_recorded() => connection.choosing_rowids(&mut record, step),
            _ => step(),
        }
    }

    fn forget(&mut self) {
        self.marks = None;
        self.queries.clear();
    }
}

impl Observer for Sequences {
    fn committed(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.is_changed = false;
        Ok(())
    }

    /// An open transaction's connection also gets here when it leaves its snapshot.
    fn rolled_back(&mut self, _: &Connection) -> Result<(), Fatal> {
        self.is_changed = false;
        self.forget();
        Ok(())
    }

    fn rolled_back_to(&mut self, _: &Connection, _: usize) -> Result<(), Fatal> {
        if self.is_changed {
            self.forget();
        }
        Ok(())
    }
}

/// Applies a reservation inside the open transaction. The outcome has each range's first rowid.
pub(in crate::apply) fn reserve(
    db: &mut Applier,
    reservation: &Reservation,
) -> Result<Outcome, Fatal> {
    db.with_foreign_keys_off(|Applier { observers, connection, .. }| {
        let mut firsts = Vec::with_capacity(reservation.wanted.len());
        for wanted in &reservation.wanted {
            let next = observers.sequences.next_rowid(connection, &wanted.table)?;
            let Some(first) = next.map(|next| next.max(wanted.first)).filter(|it| *it <= ROWID_MAX)
            else {
                return Ok(Reservation::outcome([]));
            };
            let last = first + i64::from(wanted.count) - 1;
            observers.sequences.set_mark(connection, &wanted.table, Some(last))?;
            firsts.push(first);
        }
        Ok(Reservation::outcome(firsts))
    })
}

/// HighWaterMarks follow a RENAME, and end with a DROP.
pub(in crate::apply) fn follow_high_water(
    db: &mut Applier,
    before: TablesWithHighWater,
) -> Result<(), Fatal> {
    if before.is_empty() {
        return Ok(());
    }
    let now = tables(&db.connection, "")?;
    for (rowid, old) in before.iter().filter(|(rowid, old)| now.get(rowid) != Some(old)) {
        db.unobserved(|Applier { observers, connection, .. }| {
            let sequences = &mut observers.sequences;
            let mark = sequences.marks(connection)?.get(old);
            sequences.set_mark(connection, old, None)?;
            now.get(rowid).map_or(Ok(()), |new| sequences.set_mark(connection, new, mark))
        })?;
    }
    Ok(())
}

/// The counters in `sqlite_sequence` of the tables that have marks.
pub(in crate::apply) type CountersWithHighWater = BTreeMap<String, Option<i64>>;

/// Call it before a client's statement that writes `sqlite_sequence`, for [`follow_resets`].
pub(in crate::apply) fn counters_with_high_water(
    db: &mut Applier,
) -> Result<CountersWithHighWater, Fatal> {
    let marked = db.observers.sequences.marks(&db.connection)?.tables();
    let mut counters: CountersWithHighWater =
        marked.map(|table| (table.to_owned(), None)).collect();
    let sql = "SELECT CAST(name AS TEXT), CAST(seq AS INTEGER) FROM main.sqlite_sequence";
    let mut rows = own_table::prepare(&db.connection, sql)?;
    while rows.step().map_err(failed)? == Step::Row {
        if let Some(counter) = counters.get_mut(&rows.column_text(0)) {
            *counter = rows.column_integer(1).max(*counter);
        }
    }
    Ok(counters)
}

/// Ends the marks of the tables whose counters the statement `sql` has lowered or was meant for.
/// A counter may be low already, because only committed rows raise it.
pub(in crate::apply) fn follow_resets(
    db: &mut Applier,
    before: CountersWithHighWater,
    sql: &str,
) -> Result<(), Fatal> {
    // The leader's cache of reserved rowids must hear of deleted rows too.
    note_rowid(b"sqlite_sequence", 0);
    let now = counters_with_high_water(db)?;
    let is_direct = tokens::mentions(sql, "sqlite_sequence");
    let is_for_all = tokens::begins_with(sql, &["delete", "update"])
        && !Tokens::new(sql).any(|token| token.is("where"));
    for (table, counter) in before {
        let is_it = |token: Token<'_>| matches!(token, Token::Quoted(_)) && token.name() == table;
        if now[&table] < counter || is_direct && (is_for_all || Tokens::new(sql).any(is_it)) {
            db.unobserved(|db| db.observers.sequences.set_mark(&db.connection, &table, None))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_catalogue_is_scanned_only_for_a_table_that_is_not_in_its_place() {
        let connection = Connection::in_memory().unwrap();
        let mut places = Places::new();
        for (change, table, is_there, known) in [
            ("CREATE TABLE a(x); CREATE TABLE b(x)", "a", true, "ab"),
            ("CREATE TABLE c(x)", "b", true, "ab"),
            ("SELECT 1", "c", true, "abc"),
            ("DROP TABLE c; CREATE VIEW c AS SELECT 1", "c", false, "ab"),
            ("ALTER TABLE b RENAME TO d", "b", false, "ad"),
            ("DROP TABLE a; CREATE TABLE e(x); CREATE TABLE a(x)", "a", true, "ade"),
            ("SELECT 1", "A", false, "ade"),
        ] {
            connection.execute(change).unwrap();
            assert_eq!(exists(&connection, &mut places, table).unwrap(), is_there, "{change}");
            assert_eq!(String::from_iter(places.keys().cloned()), known, "{change}");
        }
    }
}
