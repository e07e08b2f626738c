//! `.tables`, `.indexes` and `.schema`.

use super::write;
use crate::cli::shell::format::Mode;
use crate::cli::shell::results::Value;
use crate::cli::shell::session::{Flavor, Session};
use anyhow::{Result, ensure};

/// In other shells, a star stands for anything.
fn pattern(arguments: &[String]) -> String {
    arguments.first().map_or("%".to_owned(), |pattern| pattern.replace('*', "%"))
}

pub fn tables(session: &mut Session, arguments: &[String]) -> Result<()> {
    let sql = match session.flavor {
        Flavor::Rqlite => {
            "SELECT name FROM sqlite_master WHERE type = 'table' AND name LIKE ? ORDER BY name ASC"
        }
        Flavor::Ferrolite => {
            "SELECT name FROM sqlite_master WHERE type IN ('table', 'view') \
             AND name NOT LIKE 'sqlite\\_%' ESCAPE '\\' AND name LIKE ? ORDER BY name ASC"
        }
    };
    let rows = session.query(sql, &[&pattern(arguments)])?;
    print(session, "name", rows)
}

pub fn indexes(session: &mut Session, arguments: &[String]) -> Result<()> {
    let sql = "SELECT sql FROM sqlite_master WHERE type = 'index' AND tbl_name LIKE ?";
    let rows = session.query(sql, &[&pattern(arguments)])?;
    print(session, "sql", rows)
}

pub fn schema(session: &mut Session, arguments: &[String]) -> Result<()> {
    let pattern = pattern(arguments);
    let sql = "SELECT sql FROM sqlite_master WHERE sql IS NOT NULL AND tbl_name LIKE ? ORDER BY rowid ASC";
    let rows = session.query(sql, &[&pattern])?;
    ensure!(!rows.is_empty() || arguments.is_empty(), "no such table: {pattern}");
    print(session, "sql", rows)
}

/// Names and SQL are easier to read, and to copy, without the frame of a table.
fn print(session: &mut Session, column: &str, rows: Vec<Vec<Value>>) -> Result<()> {
    if session.flavor == Flavor::Rqlite || session.settings.mode != Mode::Table {
        return session.print(&[column], rows);
    }
    for row in rows {
        match &row[..] {
            [Value::Text(text)] if column == "sql" => write(session, &format!("{text};"))?,
            [Value::Text(text)] => write(session, text)?,
            // The index of a UNIQUE column has no SQL.
            _ => {}
        }
    }
    Ok(())
}
