//! Writes the rows of a table as INSERT statements, one for each line. Values have the form of
//! SQLite's `quote()`.
//!
//! Computed columns cannot be part of an INSERT. The rowid is written if SQLite would otherwise
//! choose another one: clients may use it to identify rows, and a full-text index may refer to it.

use super::{BUFFER_BYTES, MayGoOn};
use crate::language::quote::{Literals, identifier};
use crate::table_info;
use ferrolite_base::sys::budget::Lasting;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError, Step, code};
use std::io::{self, BufWriter, Write};

/// Why something could not be written completely.
#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// The stream to the client has failed.
    #[error(transparent)]
    Stream(#[from] io::Error),
    /// The database cannot be read.
    #[error(transparent)]
    Database(#[from] SqliteError),
}

pub(super) struct Rows<'a, 'o> {
    pub out: BufWriter<&'o mut (dyn Write + 'o)>,
    connection: &'a Connection,
    may_go_on: &'a MayGoOn,
    literals: Literals,
}

/// The first part of the INSERT statements for a table.
struct Heads {
    /// Without the rowid.
    plain: String,
    /// With the rowid as the first value. `None`: the rowid is one of the columns.
    with_rowid: Option<String>,
}

impl<'a, 'o> Rows<'a, 'o> {
    pub fn new(
        connection: &'a Connection,
        may_go_on: &'a MayGoOn,
        out: &'o mut (dyn Write + 'o),
    ) -> Result<Rows<'a, 'o>, SqliteError> {
        // A NUL would end the string, and sqlite3 omits a CR at the end of a line.
        let literals =
            Literals::new(connection, |text| memchr::memchr2(0, b'\r', text.as_bytes()).is_some())?;
        Ok(Rows {
            out: BufWriter::with_capacity(BUFFER_BYTES, out),
            connection,
            may_go_on,
            literals,
        })
    }

    /// Writes all rows of a table.
    ///
    /// # Errors
    /// Some rows cannot be read. All others are written.
    pub fn of_table(&mut self, table: &str) -> Result<(), Fault> {
        let name = identifier(table);
        let all = table_info::columns(self.connection, table)?;
        let given = all.iter().filter(|column| column.is_plain);
        let given: Vec<_> = given.map(|column| identifier(&column.name)).collect();
        let list = given.join(",");
        let named = if given.len() == all.len() { String::new() } else { format!("({list})") };
        let plain = format!("INSERT INTO {name}{named} VALUES(");
        // Read the table itself, and not an index that contains all columns. So the rows come in
        // the order of their keys.
        let from = format!("FROM main.{name} NOT INDEXED");
        // If columns use all names of the rowid, SQL cannot read it, nor if there is no capacity
        // for one more column in a result. A table WITHOUT ROWID has none.
        let alias = table_info::rowid_name(all.iter().map(|column| column.name.as_str()));
        let Some(alias) = alias.filter(|alias| {
            self.connection.prepare(&format!("SELECT {alias},{list} {from}")).is_ok()
        }) else {
            return self.each(&format!("SELECT {list} {from}"), &plain);
        };
        let has_key = all.iter().any(|column| column.key > 0);
        let is_key = has_key && !table_info::has_key_index(self.connection, table)?;
        let with_rowid = (!is_key).then(|| format!("INSERT INTO {name}({alias},{list}) VALUES("));
        self.by_rowid(&format!("SELECT {alias},{list} {from}"), alias, &Heads { plain, with_rowid })
    }

    /// Writes all rows of this query, for a table with exactly these columns.
    pub fn of_query(&mut self, table: &str, sql: &str) -> Result<(), Fault> {
        self.each(sql, &format!("INSERT INTO {} VALUES(", identifier(table)))
    }

    fn each(&mut self, sql: &str, head: &str) -> Result<(), Fault> {
        let mut rows = self.connection.prepare_internal(sql)?;
        while rows.step()? == Step::Row {
            self.row(head, &rows, 0)?;
        }
        Ok(())
    }

    /// Writes the rows of a query that returns the rowid first and is ordered by it.
    fn by_rowid(&mut self, sql: &str, alias: &str, heads: &Heads) -> Result<(), Fault> {
        let mut last = None;
        let written = self.write_rows_until(sql, heads, &mut last, None);
        if let Err(Fault::Database(error)) = &written
            && (error.primary() == code::SQLITE_CORRUPT || error.code == code::SQLITE_IOERR_DATA)
        {
            // Rows after the damaged part can perhaps be read from the other end.
            let upto = last;
            let behind = self.write_rows_until(
                &format!("{sql} ORDER BY {alias} DESC"),
                heads,
                &mut last,
                upto,
            );
            if let Err(Fault::Stream(error)) = behind {
                return Err(error.into());
            }
        }
        written
    }

    /// Stops before the row `upto`. `last` is the last row that was written.
    fn write_rows_until(
        &mut self,
        sql: &str,
        heads: &Heads,
        last: &mut Option<i64>,
        upto: Option<i64>,
    ) -> Result<(), Fault> {
        let mut rows = self.connection.prepare_internal(sql)?;
        while rows.step()? == Step::Row {
            let rowid = rows.column_integer(0);
            if upto.is_some() && rowid <= upto {
                break;
            }
            let automatic = last.map_or(Some(1), |last| last.checked_add(1));
            match &heads.with_rowid {
                Some(head) if rowid != automatic => self.row(head, &rows, 0)?,
                _ => self.row(&heads.plain, &rows, 1)?,
            }
            *last = rowid;
        }
        Ok(())
    }

    /// Writes one line with the values from column `first` on.
    fn row(&mut self, head: &str, row: &PreparedStatement, first: usize) -> io::Result<()> {
        (self.may_go_on)()?;
        self.out.write_all(head.as_bytes())?;
        // SQLite has loaded the row, and keeps it for as long as the client takes to read it.
        let (mut bytes, mut memory) = (0, Lasting::default());
        for column in first..row.column_count() {
            let value = row.column(column);
            bytes += value.response_bytes_min();
            if bytes > BUFFER_BYTES {
                memory.set(bytes);
            }
            if column > first {
                self.out.write_all(b",")?;
            }
            self.literals.write(&mut self.out, value)?;
        }
        self.out.write_all(b");\n")
    }
}
