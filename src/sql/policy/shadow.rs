//! The tables in which virtual tables keep their data ("shadow tables").
//!
//! Applier thread only. SQLite refuses to write, alter or drop them, and to put triggers on them.
//! But it allows indexes and foreign keys. With those, SQLite sets a savepoint around each write.
//! FTS5 writes whenever a savepoint is set, so this would go on until the stack is used up.

use crate::changes::tables::TableSet;
use crate::fatal::{self, Fatal};
use crate::language::quote;
use crate::language::tokens::{self, Token, Tokens};
use crate::table_info;
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::{Connection, SqliteError};
use std::cell::RefCell;

pub const TEXT_SHADOW: &str =
    "indexes and foreign keys on tables that belong to virtual tables are not allowed";
pub const TEXT_TAMPERED: &str = "an index or a foreign key on a table that belongs to a virtual table stands against this: drop it first";

const OF_VIRTUAL: &str = "FROM sqlite_schema WHERE type = 'table' AND rootpage = 0 ORDER BY rowid";

/// Modules and the endings of their tables' names.
const MODULES: [(&[&str], &[&str]); 3] = [
    (&["fts5"], &["config", "content", "data", "docsize", "idx"]),
    (&["fts3", "fts4"], &["content", "docsize", "segdir", "segments", "stat"]),
    (&["rtree", "rtree_i32", "geopoly"], &["node", "parent", "rowid"]),
];

/// Names of the database's virtual tables, and of the tables that belong to them.
#[derive(Clone, Debug, Default)]
pub struct Names {
    pub virtual_tables: Vec<String>,
    pub shadow_tables: Vec<String>,
    /// A read may make FTS5 write the data that it has gathered: through `fts5vocab`, or in a
    /// table with `tokendata`.
    pub(crate) reads_may_flush: bool,
}

impl Names {
    pub const NONE: Names =
        Names { virtual_tables: Vec::new(), shadow_tables: Vec::new(), reads_may_flush: false };

    pub fn read(connection: &Connection) -> Result<Names, Fatal> {
        let failed = |error: SqliteError| Fatal::sqlite("looking for virtual tables", &error);
        let virtual_tables =
            connection.query_texts(&format!("SELECT name {OF_VIRTUAL}")).map_err(failed)?;
        let sql = connection.query_texts(&format!("SELECT sql {OF_VIRTUAL}")).map_err(failed)?;
        let mut shadow_tables = Vec::new();
        for (name, sql) in virtual_tables.iter().zip(&sql) {
            let module = module(sql);
            shadow_tables.extend(endings(module).iter().map(|ending| format!("{name}_{ending}")));
            if !is_of_sqlite(module) {
                shadow_tables.extend(of_extension(connection, name, module).map_err(failed)?);
            }
        }
        let flushes = |sql: &String| {
            module(sql).eq_ignore_ascii_case("fts5vocab") || tokens::mentions(sql, "tokendata")
        };
        Ok(Names { virtual_tables, shadow_tables, reads_may_flush: sql.iter().any(flushes) })
    }

    /// Whether the name is that of a virtual table with an underscore and something behind it, as
    /// the names of shadow tables are.
    pub fn has_prefix_of_virtual(&self, name: &str) -> bool {
        self.virtual_tables.iter().any(|table| begins_with(name, table))
    }

    pub fn is_virtual(&self, name: &str) -> bool {
        self.virtual_tables.iter().any(|table| table.eq_ignore_ascii_case(name))
    }

    pub fn is_shadow(&self, name: &str) -> bool {
        self.shadow_tables.iter().any(|table| table.eq_ignore_ascii_case(name))
    }

    /// What a write to this virtual table changes: the table and its shadow tables.
    pub fn written_with(&self, name: &str) -> TableSet {
        let belongs = |shadow: &&String| {
            self.owner(shadow).is_some_and(|owner| owner.eq_ignore_ascii_case(name))
        };
        let mut shadows = self.shadow_tables.iter().filter(belongs).peekable();
        if shadows.peek().is_none() {
            // The module is unknown, and may write anything.
            return TableSet::ALL;
        }
        shadows.fold(TableSet::of(name), |mut all, shadow| {
            all.add(TableSet::of(shadow));
            all
        })
    }

    /// The virtual table that this table belongs to.
    pub fn owner(&self, shadow: &str) -> Option<&str> {
        if !self.is_shadow(shadow) {
            return None;
        }
        let owners = self.virtual_tables.iter().filter(|name| begins_with(shadow, name));
        owners.map(|name| &**name).max_by_key(|name| name.len())
    }
}

thread_local! {
    /// The names in the database to which this thread applies a batch. Otherwise there are none.
    static NAMES: RefCell<Names> = const { RefCell::new(Names::NONE) };
}

/// Puts these names in force on this thread.
pub(crate) fn scoped(names: Names) -> Scoped<Names> {
    Scoped::set(&NAMES, names)
}

/// The schema has changed, and now has these names.
pub(crate) fn replace_names(names: Names) {
    NAMES.set(names);
}

/// Reads the names that are in force.
pub(crate) fn with_names<T>(read: impl FnOnce(&Names) -> T) -> T {
    NAMES.with_borrow(read)
}

/// Whether this is a shadow table, by the names that are in force.
pub fn is_shadow(name: &str) -> bool {
    with_names(|names| names.is_shadow(name))
}

/// What a write to this table changes, if it is a virtual table.
pub(super) fn written_with_virtual(name: &str) -> Option<TableSet> {
    with_names(|names| names.is_virtual(name).then(|| names.written_with(name)))
}

/// Whether a virtual table with this definition keeps its data in its shadow tables.
pub fn keeps_its_data(definition: &str) -> bool {
    !endings(module(definition)).is_empty()
}

fn begins_with(name: &str, table: &str) -> bool {
    let is_same = name.get(..table.len()).is_some_and(|start| start.eq_ignore_ascii_case(table));
    is_same && name.as_bytes().get(table.len()) == Some(&b'_')
}

/// Only the module of an extension knows the names of its shadow tables, and SQLite asks it.
fn of_extension(
    connection: &Connection,
    table: &str,
    module: &str,
) -> Result<Vec<String>, SqliteError> {
    let tables = connection
        .query_texts("SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0")?;
    let mut found = Vec::new();
    for name in tables.into_iter().filter(|name| begins_with(name, table)) {
        let ending = name[table.len() + 1..].trim_end_matches(|c: char| c.is_ascii_digit());
        let is_forgotten = FORGOTTEN.iter().any(|(forgetful, forgotten)| {
            forgetful.eq_ignore_ascii_case(module) && forgotten.eq_ignore_ascii_case(ending)
        });
        if is_forgotten || connection.protects(&name)? {
            found.push(name);
        }
    }
    Ok(found)
}

/// Modules of extensions that do not name all of their tables, and how the names of the others end
/// before a number. The largest tables of sqlite-vec are among them.
const FORGOTTEN: [(&str, &str); 1] = [("vec0", "vector_chunks")];

/// The module in the text of a CREATE VIRTUAL TABLE as SQLite keeps it.
fn module(sql: &str) -> &str {
    // CREATE VIRTUAL TABLE name USING module: the name may itself be "using".
    let mut tokens = Tokens::new(sql).skip(4);
    tokens.find(|token| token.is("using"));
    match tokens.next() {
        Some(Token::Word(module) | Token::Quoted(module)) => module,
        _ => "",
    }
}

fn endings(module: &str) -> &'static [&'static str] {
    let known =
        MODULES.iter().find(|(modules, _)| modules.iter().any(|m| m.eq_ignore_ascii_case(module)));
    known.map_or(&[], |(_, endings)| endings)
}

/// Modules of SQLite that have no shadow tables.
const WITHOUT_SHADOW: [&str; 5] =
    ["fts5vocab", "fts4aux", "fts3tokenize", "dbstat", "sqlite_dbpage"];

fn is_of_sqlite(module: &str) -> bool {
    !endings(module).is_empty() || WITHOUT_SHADOW.iter().any(|m| m.eq_ignore_ascii_case(module))
}

/// Whether the statement may set an option of a full-text table: `INSERT INTO t(t, rank)` with
/// FTS5, the command `automerge=` with FTS4.
pub(crate) fn may_set_option(sql: &str) -> bool {
    if !tokens::mentions(sql, "rank") {
        return tokens::mentions(sql, "automerge=");
    }
    let head: Vec<_> = Tokens::new(sql).take(16).map(|it| it.name().to_lowercase()).collect();
    head.windows(6).any(|words| match words {
        [table, open, first, _, second, close] if open == "(" && close == ")" => {
            first == table && second == "rank" || first == "rank" && second == table
        }
        _ => false,
    })
}

/// Makes each FTS5 table notice that the database has changed below its connection. It checks when
/// a cursor is opened or a write begins, but not before `PRAGMA integrity_check`.
pub(crate) fn refresh_full_text(connection: &Connection) -> Result<(), Fatal> {
    let failed = |error: SqliteError| Fatal::sqlite("looking for full-text tables", &error);
    let texts = |column| connection.query_texts(&format!("SELECT {column} {OF_VIRTUAL}"));
    for (name, sql) in texts("name").map_err(failed)?.iter().zip(texts("sql").map_err(failed)?) {
        if module(&sql).eq_ignore_ascii_case("fts5") {
            let open = format!("SELECT 1 FROM main.{} WHERE rowid = 0", quote::identifier(name));
            // A table that cannot be read is for the check to report.
            fatal::refusal("opening a full-text table", connection.execute(&open))?;
        }
    }
    Ok(())
}

/// The parents of all foreign keys in the database.
fn parents(connection: &Connection) -> Result<Vec<String>, Fatal> {
    let failed = |error| Fatal::sqlite("looking for foreign keys", &error);
    let children =
        "SELECT name FROM sqlite_schema WHERE type = 'table' AND sql LIKE '%references%'";
    let mut parents = Vec::new();
    for table in connection.query_texts(children).map_err(failed)? {
        parents.extend(table_info::parents(connection, &table).map_err(failed)?);
    }
    Ok(parents)
}

/// Whether this CREATE VIRTUAL TABLE, or this ALTER TABLE of a virtual table, would create a shadow
/// table that existing foreign keys already name as their parent.
pub fn takes_parents(connection: &Connection, sql: &str) -> Result<bool, Fatal> {
    let parents = parents(connection)?;
    if parents.is_empty() {
        return Ok(false);
    }
    let names = Tokens::new(sql).filter(|token| !matches!(token, Token::Symbol(_)));
    let names: Vec<_> = names.map(|token| token.name()).collect();
    for parent in parents {
        let Some((name, ending)) = parent.rsplit_once('_') else { continue };
        let is_ending =
            MODULES.iter().any(|(_, known)| known.iter().any(|e| e.eq_ignore_ascii_case(ending)));
        if is_ending && names.iter().any(|n| n.eq_ignore_ascii_case(name)) {
            let exists = format!(
                "SELECT 1 FROM sqlite_schema WHERE name = {} COLLATE NOCASE",
                quote::literal(&parent)
            );
            let exists = connection.query_integer(&exists);
            if exists.map_err(|error| Fatal::sqlite("looking for a table", &error))?.is_none() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether the database holds an index or a foreign key on a shadow table. Clients can no longer
/// make them.
pub fn is_tampered(connection: &Connection, names: &Names) -> Result<bool, Fatal> {
    if names.shadow_tables.is_empty() {
        return Ok(false);
    }
    let indexed = "SELECT tbl_name FROM sqlite_schema WHERE type = 'index' AND sql IS NOT NULL";
    let indexed = connection
        .query_texts(indexed)
        .map_err(|error| Fatal::sqlite("looking for indexes", &error))?;
    Ok(indexed.iter().chain(&parents(connection)?).any(|name| names.is_shadow(name)))
}

/// Whether there is a trigger on a shadow table. SQLite refuses to make them.
pub fn has_triggers(connection: &Connection, names: &Names) -> Result<bool, Fatal> {
    let tables =
        connection.query_texts("SELECT tbl_name FROM sqlite_schema WHERE type = 'trigger'");
    let tables = tables.map_err(|error| Fatal::sqlite("looking for triggers", &error))?;
    Ok(tables.iter().any(|name| names.is_shadow(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_module_is_found_behind_any_name() {
        for (sql, expected) in [
            ("CREATE VIRTUAL TABLE ft USING fts5(a)", "fts5"),
            ("CREATE VIRTUAL TABLE \"using\" USING rtree(a, b, c)", "rtree"),
            ("CREATE VIRTUAL TABLE using/*using*/ USING \"FTS4\"", "FTS4"),
            ("CREATE VIRTUAL TABLE x", ""),
        ] {
            assert_eq!(module(sql), expected, "{sql}");
        }
        assert_eq!(endings("RTREE_i32").len(), 3);
        assert!(endings("fts5vocab").is_empty());
    }
}
