//! Finds the tables on which a query's result depends, for `Readers::tables_read`. Its callers need
//! not run the query again until one of these tables is written.
//!
//! SQLite's authorizer names everything that a statement reads, also inside views. This module
//! resolves the names to stored tables. In doubt, the result is "all tables".

use crate::changes::tables::TableSet;
use crate::language::definition::Module;
use crate::language::quote::literal;
use crate::language::tokens::Token;
use crate::policy::shadow;
use crate::read::policy::{self, Dependencies};
use crate::statement_cache::{Script, StatementCache};
use crate::table_info;
use ferrolite_sqlite::{Connection, SqliteError};

/// The tables that the statements of a string read. The connection holds a snapshot.
pub fn tables_read(connection: &Connection, sql: &str) -> Result<TableSet, SqliteError> {
    let mut script = Script::new(sql);
    let (prepared, Dependencies { tables, is_unclear, .. }) = policy::noting_dependencies(|| {
        // Without a cache, because the authorizer is asked only when a statement is compiled.
        while StatementCache::new(0).next(connection, &mut script, |_| ())?.is_some() {}
        Ok(())
    });
    prepared?;
    if is_unclear {
        return Ok(TableSet::ALL);
    }
    let mut all = TableSet::NONE;
    for name in &tables {
        all.add(policy::without_client_policy(|| resolve(connection, name))?);
    }
    // A schema change counts as a write of all tables, but an empty set would miss even that.
    Ok(if all == TableSet::NONE { TableSet::of("sqlite_schema") } else { all })
}

/// The stored tables that a query reads through this name.
fn resolve(connection: &Connection, name: &str) -> Result<TableSet, SqliteError> {
    let is = |other: &str| name.eq_ignore_ascii_case(other);
    if is("sqlite_schema") || is("sqlite_master") {
        // Every change of the schema counts as a write of all tables.
        return Ok(TableSet::of("sqlite_schema"));
    }
    let begins =
        |start: &str| name.get(..start.len()).is_some_and(|s| s.eq_ignore_ascii_case(start));
    if begins("sqlite_") || begins("pragma_") {
        // SQLite writes its own tables without asking the authorizer.
        return Ok(TableSet::ALL);
    }
    if let Some(definition) = virtual_table(connection, name)? {
        return of_virtual_table(connection, name, &definition);
    }
    if is_there(connection, "table", name)? {
        return Ok(TableSet::of(name));
    }
    // The authorizer reports the tables inside a view or a WITH clause separately.
    let has_no_tables = is("json_each")
        || is("json_tree")
        || is_there(connection, "view", name)?
        || !table_info::is_module(connection, name)?;
    Ok(if has_no_tables { TableSet::NONE } else { TableSet::ALL })
}

/// Whether there is a `kind` (table or view) of this name.
fn is_there(connection: &Connection, kind: &str, name: &str) -> Result<bool, SqliteError> {
    let name = literal(name);
    let sql = format!(
        "SELECT 1 FROM sqlite_schema WHERE type = '{kind}' AND name = {name} COLLATE NOCASE"
    );
    Ok(connection.query_integer(&sql)?.is_some())
}

/// The CREATE statement of the virtual table `name`, or `None` if there is no such virtual table.
fn virtual_table(connection: &Connection, name: &str) -> Result<Option<String>, SqliteError> {
    let sql = format!(
        "SELECT sql FROM sqlite_schema WHERE type = 'table' AND rootpage = 0 AND name = {} COLLATE NOCASE",
        literal(name)
    );
    Ok(connection.query_texts(&sql)?.pop())
}

/// A full-text index may read another table (`content=`). Modules that we do not know may read
/// everything.
fn of_virtual_table(
    connection: &Connection,
    name: &str,
    definition: &str,
) -> Result<TableSet, SqliteError> {
    if !shadow::keeps_its_data(definition) {
        return Ok(TableSet::ALL);
    }
    let mut tables = TableSet::of(name);
    let module = Module::of(definition);
    tables.add(match module.as_ref().and_then(|it| it.option("content")) {
        None | Some([] | [Token::Quoted("")]) => TableSet::NONE,
        Some([content]) if is_ordinary(connection, &content.name())? => {
            resolve(connection, &content.name())?
        }
        Some(_) => TableSet::ALL,
    });
    Ok(tables)
}

fn is_ordinary(connection: &Connection, name: &str) -> Result<bool, SqliteError> {
    Ok(virtual_table(connection, name)?.is_none() && is_there(connection, "table", name)?)
}
