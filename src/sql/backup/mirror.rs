//! The text backup of a database that only queries can reach, as in an open transaction. They fill
//! a temporary database, which is then written like any other.

use super::{MayGoOn, text};
use crate::language::quote::{identifier, literal};
use crate::policy::authorizer::belongs_to_sqlite;
use crate::policy::shadow::Names;
use crate::{builtins, table_info};
use ferrolite_sqlite::{Access, Connection};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;

/// A result has a size limit, so rows come in pages of about this size.
const PAGE_BYTES: usize = 2 << 20;

/// Runs a query whose values are all text.
type Query<'a> = &'a mut dyn FnMut(&str) -> io::Result<Vec<Vec<String>>>;
type Copied = Result<(), Box<dyn std::error::Error + Send + Sync>>;

/// `only` names the tables; if it is empty, all tables are written.
pub fn dump_by_queries(query: Query, only: &[String], out: &mut dyn Write) -> io::Result<()> {
    // SQLite keeps a database without a name in a temporary file.
    let mirror =
        Connection::open(Path::new(""), Access::ReadWrite, None).map_err(io::Error::other)?;
    fill(&mirror, query, only).map_err(io::Error::other)?;
    text::write(&mirror, only, &(Arc::new(|| Ok(())) as MayGoOn), out)
}

fn fill(mirror: &Connection, query: Query, only: &[String]) -> Copied {
    mirror.harden(false)?;
    mirror.set_triggers(false)?;
    builtins::add_for_reads(mirror, &Default::default())?;
    mirror.allow_catalogue_writes(true)?;
    mirror.execute("PRAGMA ignore_check_constraints = ON; BEGIN")?;
    let sql = "SELECT type, name, sql FROM main.sqlite_schema WHERE sql NOT NULL ORDER BY rowid";
    let mut tables = Vec::new();
    for row in query(sql)? {
        let [kind, name, sql] = &row[..] else { return Err("the schema is unreadable".into()) };
        if sql.starts_with("CREATE VIRTUAL") {
            // Its data is in ordinary tables, and its module may be an extension.
            let name = literal(name);
            let sql = literal(sql);
            mirror.execute(&format!(
                "INSERT INTO sqlite_schema VALUES('table', {name}, {name}, 0, {sql});
                 PRAGMA writable_schema = RESET; PRAGMA writable_schema = ON"
            ))?;
            continue;
        }
        // AUTOINCREMENT may have created `sqlite_sequence` already.
        if !belongs_to_sqlite(name) || table_info::columns(mirror, name)?.is_empty() {
            mirror.execute(sql)?;
        }
        tables.extend((kind == "table").then(|| name.clone()));
    }
    let names = Names::read(mirror).map_err(|fatal| fatal.text)?;
    // Full-text tables write their pending changes at a savepoint.
    query("SAVEPOINT dump")?;
    query("RELEASE dump")?;
    tables.retain(|table| text::is_chosen(only, &names, table) || table == "sqlite_sequence");
    // The rows of the others change `sqlite_sequence`.
    tables.sort_by_key(|table| belongs_to_sqlite(table));
    tables.iter().try_for_each(|table| copy_rows(mirror, query, table))?;
    for pragma in ["user_version", "application_id"] {
        let number = query(&format!("PRAGMA {pragma}"))?.concat().concat();
        mirror.execute(&format!("PRAGMA {pragma} = {}", number.parse::<i64>()?))?;
    }
    Ok(())
}

fn copy_rows(mirror: &Connection, query: Query, table: &str) -> Copied {
    let all = table_info::columns(mirror, table)?;
    let mut columns =
        Vec::from_iter(all.iter().filter(|it| it.is_plain).map(|it| identifier(&it.name)));
    if table_info::has_rowids(mirror, table)? {
        columns.extend(table_info::rowid_name(all.iter().map(|it| &*it.name)).map(str::to_owned));
    }
    // `quote` ends a text at a NUL, and JSON cannot carry invalid UTF-8.
    let exact = |it| {
        format!("iif(typeof({it}) = 'text', 'CAST(x''' || hex({it}) || ''' AS TEXT)', quote({it}))")
    };
    let values = Vec::from_iter(columns.iter().map(exact)).join(",");
    let table = identifier(table);
    let columns = columns.join(",");
    mirror.execute(&format!("DELETE FROM {table}"))?;
    let mut done = 0;
    let mut count = 4;
    loop {
        let from = format!("main.{table} NOT INDEXED LIMIT {count} OFFSET {done}");
        let rows = query(&format!("SELECT {values} FROM {from}"))?;
        if rows.is_empty() {
            return Ok(());
        }
        let list = Vec::from_iter(rows.iter().map(|row| row.join(","))).join("),(");
        mirror.execute(&format!("INSERT INTO {table}({columns}) VALUES({list})"))?;
        done += rows.len();
        count = (PAGE_BYTES / list.len().div_ceil(rows.len())).clamp(1, count * 8);
    }
}
