//! The text format: SQL that creates the database again, here or in SQLite itself.
//!
//! The order is: tables by name, each with its rows; `sqlite_sequence`; planner statistics; then
//! indexes, views and triggers in the order of their creation, so that no trigger fires while rows
//! are inserted. If the client chooses tables, the backup also contains what belongs to them alone:
//! their indexes and triggers, their rows of `sqlite_sequence`, and views that read no other table.
//!
//! A virtual table is written as by SQLite's own `.dump`: a row of the catalogue, and its shadow
//! tables. So the virtual table itself is never read. It may be broken, or its texts may be stored
//! elsewhere or nowhere, and it will be the same again afterwards.
//!
//! If something cannot be read, the rest is still written, but without a COMMIT. Then the stream is
//! cut off.

use super::rows::{Fault, Rows};
use super::{MayGoOn, view_dependencies};
use crate::fatal::Fatal;
use crate::language::quote::literal;
use crate::own_table;
use crate::policy::authorizer::{RESERVED_TABLE, belongs_to_sqlite};
use crate::policy::shadow::Names;
use ferrolite_base::command::ValueRef;
use ferrolite_base::text::quote;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError, Step};
use std::io::{self, Write};

/// Writes the text. `only` names the tables; if it is empty, all tables are written.
pub(super) fn write(
    connection: &Connection,
    only: &[String],
    may_go_on: &MayGoOn,
    out: &mut dyn Write,
) -> io::Result<()> {
    let names = Names::read(connection).map_err(|fatal| io::Error::other(fatal.text))?;
    let rows = Rows::new(connection, may_go_on, out).map_err(unreadable)?;
    let requote = connection.prepare_requoting().map_err(unreadable)?;
    let mut dump = Dump { connection, only, names, requote, rows, missing: Vec::new() };
    dump.all()?;
    dump.rows.out.flush()?;
    match dump.missing.as_slice() {
        [] => Ok(()),
        missing => Err(io::Error::other(format!("it is not complete: {}", missing.join("; ")))),
    }
}

/// The names of the chosen tables and views, as the catalogue spells them.
pub(super) fn resolve(connection: &Connection, chosen: &[String]) -> Result<Vec<String>, Fatal> {
    let resolve = |name: &String| {
        let sql = format!(
            "SELECT name FROM main.sqlite_schema WHERE type IN ('table', 'view') \
             AND name <> '{RESERVED_TABLE}' AND name = ?1 COLLATE NOCASE"
        );
        let mut found = own_table::prepare(connection, &sql)?;
        match found.bind(1, ValueRef::Text(name.as_bytes())).and_then(|()| found.step()) {
            Ok(Step::Row) => Ok(found.column_text(0)),
            Ok(_) => Err(Fatal::new(format!("no such table: {}", quote(name)))),
            Err(error) => Err(Fatal::new(unreadable(error).to_string())),
        }
    };
    chosen.iter().map(resolve).collect()
}

struct Dump<'a, 'o> {
    connection: &'a Connection,
    only: &'a [String],
    names: Names,
    /// Rewrites a definition with its strings in single quotes.
    requote: PreparedStatement,
    rows: Rows<'a, 'o>,
    /// What could not be read, and the reason.
    missing: Vec<String>,
}

/// A row of the catalogue.
struct CatalogueRow {
    kind: String,
    name: String,
    /// The table to which it belongs.
    table: String,
    sql: String,
}

impl Dump<'_, '_> {
    fn all(&mut self) -> io::Result<()> {
        self.rows.out.write_all(b"PRAGMA foreign_keys=OFF;\nBEGIN TRANSACTION;\n")?;
        let tables = self.catalogue("type = 'table' ORDER BY name")?;
        let chosen =
            |table: &&CatalogueRow| self.is_chosen(&table.name) && !belongs_to_sqlite(&table.name);
        let (virtual_tables, plain): (Vec<_>, Vec<_>) =
            tables.iter().filter(chosen).partition(|table| self.names.is_virtual(&table.name));
        for table in plain {
            self.statement(&table.sql)?;
            let written = self.rows.of_table(&table.name);
            self.record_missing(written, &table.name)?;
        }
        let has = |name: &str| tables.iter().any(|table| table.name == name);
        if has("sqlite_sequence") {
            let counts =
                |table: &CatalogueRow| table.sql.to_ascii_lowercase().contains("autoincrement");
            let written = self
                .sequence(tables.iter().any(|table| self.is_chosen(&table.name) && counts(table)));
            self.record_missing(written, "sqlite_sequence")?;
        }
        if has("sqlite_stat1") && self.is_chosen("sqlite_stat1") {
            self.rows.out.write_all(b"ANALYZE \"sqlite_master\";\n")?;
            let written = self.rows.of_query("sqlite_stat1", "SELECT * FROM main.sqlite_stat1");
            self.record_missing(written, "sqlite_stat1")?;
        }
        self.rest()?;
        if self.only.is_empty() {
            self.numbers()?;
        }
        self.virtual_tables(&virtual_tables)?;
        self.rows.out.write_all(match self.missing.is_empty() {
            true => b"COMMIT;\n",
            false => b"-- This backup is not complete. To load what there is, write COMMIT; behind this line.\n",
        })
    }

    /// Records what could not be read, so that the rest can still be written.
    fn record_missing(&mut self, written: Result<(), Fault>, table: &str) -> io::Result<()> {
        match written {
            Ok(()) => Ok(()),
            Err(Fault::Stream(error)) => Err(error),
            Err(Fault::Database(error)) => {
                let missing = format!("rows of table {table:?} are missing: {error}");
                writeln!(self.rows.out, "-- {}", missing.replace(char::is_control, " "))?;
                self.missing.push(missing);
                Ok(())
            }
        }
    }

    /// Writes a definition and its semicolon. The definition may end in a comment, which must not
    /// hide the semicolon.
    fn statement(&mut self, sql: &str) -> io::Result<()> {
        let end = ["", "\n", "*/"]
            .into_iter()
            .find(|end| ferrolite_sqlite::is_complete(&format!("{sql}{end};")));
        writeln!(self.rows.out, "{sql}{};", end.unwrap_or_default())
    }

    fn is_chosen(&self, name: &str) -> bool {
        is_chosen(self.only, &self.names, name)
    }

    fn catalogue(&mut self, which: &str) -> io::Result<Vec<CatalogueRow>> {
        let sql = format!(
            "SELECT type, name, tbl_name, sql FROM main.sqlite_schema WHERE sql NOT NULL AND {which}"
        );
        let mut statement = own_table::prepare(self.connection, &sql)
            .map_err(|fatal| io::Error::other(fatal.text))?;
        let mut made = Vec::new();
        while statement.step().map_err(unreadable)? == Step::Row {
            let text = |column| statement.column_text(column);
            let sql =
                if self.names.is_virtual(&text(1)) { text(3) } else { self.requoted(text(3)) };
            made.push(CatalogueRow { kind: text(0), name: text(1), table: text(2), sql });
        }
        Ok(made)
    }

    /// The definition with its strings in single quotes. If SQLite cannot rewrite it, it stays
    /// unchanged.
    fn requoted(&mut self, sql: String) -> String {
        if !sql.contains('"') {
            return sql;
        }
        // If an index contains only a string, single quotes would turn the string into a column.
        let requoted = self.requote(&sql).filter(|requoted| self.requote(requoted).is_some());
        requoted.unwrap_or(sql)
    }

    fn requote(&mut self, sql: &str) -> Option<String> {
        let bound = self.requote.bind(1, ValueRef::Text(sql.as_bytes()));
        let requoted = match bound.and_then(|()| self.requote.step()) {
            Ok(Step::Row) => {
                std::str::from_utf8(self.requote.column_bytes(0)).ok().map(str::to_owned)
            }
            _ => None,
        };
        self.requote.reset();
        requoted.filter(|requoted| !requoted.is_empty())
    }

    /// Writes `sqlite_sequence`. `is_made`: one of the tables before it makes SQLite create it.
    fn sequence(&mut self, is_made: bool) -> Result<(), Fault> {
        let mut which = String::new();
        if !self.is_chosen("sqlite_sequence") {
            let names: Vec<String> = self.only.iter().map(|name| literal(name)).collect();
            which = format!(" WHERE name IN ({})", names.join(","));
        }
        let sql = format!("SELECT * FROM main.sqlite_sequence{which}");
        if self.connection.query_integer(&format!("SELECT 1 FROM ({sql})"))?.is_none() {
            return Ok(());
        }
        if !is_made {
            let table = "\"makes sqlite_sequence\"";
            writeln!(
                self.rows.out,
                "CREATE TABLE {table}(id INTEGER PRIMARY KEY AUTOINCREMENT);\nDROP TABLE {table};"
            )?;
        }
        writeln!(self.rows.out, "DELETE FROM \"sqlite_sequence\"{which};")?;
        self.rows.of_query("sqlite_sequence", &sql)
    }

    /// Writes indexes, views and triggers.
    fn rest(&mut self) -> io::Result<()> {
        let made = self.catalogue("type IN ('index', 'trigger', 'view') ORDER BY rowid")?;
        let views: Vec<&str> =
            made.iter().filter(|made| made.kind == "view").map(|made| &*made.name).collect();
        let mut chosen_views = Vec::new();
        for view in &views {
            if self.is_chosen(view) || self.reads_chosen_only(view, &views) {
                chosen_views.push(*view);
            }
        }
        for made in &made {
            let belongs = match made.kind.as_str() {
                "view" => chosen_views.contains(&&*made.name),
                _ => chosen_views.contains(&&*made.table) || self.is_chosen(&made.table),
            };
            if belongs && made.table != RESERVED_TABLE && !self.names.is_shadow(&made.table) {
                self.statement(&made.sql)?;
            }
        }
        Ok(())
    }

    fn reads_chosen_only(&self, view: &str, views: &[&str]) -> bool {
        let Some(read) = view_dependencies::of_view(self.connection, view) else { return false };
        read.iter().all(|table| views.contains(&&**table) || self.is_chosen(table))
    }

    /// Writes the numbers that programs can store in the header of a database.
    fn numbers(&mut self) -> io::Result<()> {
        for pragma in ["user_version", "application_id"] {
            let number =
                self.connection.query_integer(&format!("PRAGMA {pragma}")).map_err(unreadable)?;
            if let Some(number) = number.filter(|number| *number != 0) {
                writeln!(self.rows.out, "PRAGMA {pragma}={number};")?;
            }
        }
        Ok(())
    }

    /// Writes the virtual tables. Their data was written with the other tables. They come last, so
    /// that SQLite does not know them before.
    fn virtual_tables(&mut self, tables: &[&CatalogueRow]) -> io::Result<()> {
        if tables.is_empty() {
            return Ok(());
        }
        self.rows.out.write_all(b"PRAGMA writable_schema=ON;\n")?;
        for table in tables {
            let name = literal(&table.name);
            let sql = literal(&table.sql);
            let columns = "type,name,tbl_name,rootpage,sql";
            writeln!(
                self.rows.out,
                "INSERT INTO sqlite_master({columns})VALUES('table',{name},{name},0,{sql});"
            )?;
        }
        // This also makes SQLite read the catalogue again. An older SQLite treats it as OFF.
        self.rows.out.write_all(b"PRAGMA writable_schema=RESET;\n")
    }
}

pub(super) fn is_chosen(only: &[String], names: &Names, name: &str) -> bool {
    let is_named = |name: &str| only.iter().any(|only| only == name);
    only.is_empty() || is_named(name) || names.owner(name).is_some_and(is_named)
}

fn unreadable(error: SqliteError) -> io::Error {
    io::Error::other(format!("reading the database: {error}"))
}
