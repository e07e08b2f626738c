//! Checks the schema of a database that a client has sent. Clients must be able to create the same
//! schema through the API.
//!
//! Everything in it is created again, in an empty database in memory, under the policy for clients'
//! own statements: the authorizer, the limits, and the available modules and functions. What is
//! refused there is refused here. A catalogue that does not match its definitions is refused too.
//! Runs on the thread that checks the file.

use super::error::{LoadError, invalid};
use crate::apply::rules::Rules;
use crate::builtins;
use crate::extensions;
use crate::limits;
use crate::policy::authorizer::{
    self, Authority, AuthorityGuard, RESERVED_TABLE, belongs_to_sqlite, is_reserved,
};
use ferrolite_base::command::{Extensions, FeatureLevel};

use crate::language::quote::literal;
use crate::policy::functions;
use crate::policy::shadow::{self, Names};
use ferrolite_sqlite::{Connection, SqliteError, Step, code};

/// Tables that SQLite itself keeps in a database, and their definitions.
const OF_SQLITE: [(&str, &str); 5] = [
    ("sqlite_sequence", "CREATE TABLE sqlite_sequence(name,seq)"),
    ("sqlite_stat1", "CREATE TABLE sqlite_stat1(tbl,idx,stat)"),
    ("sqlite_stat2", "CREATE TABLE sqlite_stat2(tbl,idx,sampleno,sample)"),
    ("sqlite_stat3", "CREATE TABLE sqlite_stat3(tbl,idx,neq,nlt,ndlt,sample)"),
    ("sqlite_stat4", "CREATE TABLE sqlite_stat4(tbl,idx,neq,nlt,ndlt,sample)"),
];
const AUTOMATIC_INDEX: &str = "sqlite_autoindex_";

/// A row of the catalogue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Object {
    kind: String,
    name: String,
    table: String,
    /// `None`: an index that comes with its table.
    sql: Option<String>,
}

/// Whether it holds our own table, as a copy of a node's database file does. This also reads the
/// schema for the first time.
///
/// # Errors
/// The schema cannot be read; something else has that name.
pub(super) fn has_own_table(connection: &Connection) -> Result<bool, LoadError> {
    let objects = read(connection)?;
    let ours: Vec<_> =
        objects.iter().filter(|o| is_reserved(&o.name) || is_reserved(&o.table)).collect();
    match ours.as_slice() {
        [] => Ok(false),
        [only] if only.kind == "table" && only.name == RESERVED_TABLE => Ok(true),
        _ => invalid(format!("names that begin with {RESERVED_TABLE} are reserved")),
    }
}

/// Checks the whole schema, which may need `extensions`. Our own table must already be removed.
pub(super) fn check(connection: &Connection, extensions: &Extensions) -> Result<(), LoadError> {
    let objects = read(connection)?;
    let names = Names::read(connection)?;
    if shadow::is_tampered(connection, &names)? {
        return invalid(shadow::TEXT_SHADOW);
    }
    for object in &objects {
        let is_defined_so =
            |(name, sql): &(&str, &str)| object.name == *name && object.sql.as_deref() == Some(sql);
        let is_known = object.kind == "table" && OF_SQLITE.iter().any(is_defined_so)
            || object.kind == "index"
                && object.sql.is_none()
                && object.name.starts_with(AUTOMATIC_INDEX);
        if belongs_to_sqlite(&object.name) && !is_known {
            return invalid(format!("the name {} is reserved", object.name));
        }
    }
    let wanted: Vec<_> = objects
        .into_iter()
        .filter(|o| !belongs_to_sqlite(&o.name) && !names.is_shadow(&o.name))
        .collect();
    let made = {
        // Shadow tables are created with their virtual tables, and are checked above.
        let _names = shadow::scoped(Names::NONE);
        let _authorizer = authorizer::scoped();
        recreate(&wanted, &names, extensions)?
    };
    let listed = |objects: Vec<Object>| {
        let mut listed: Vec<_> = objects.into_iter().map(|o| (o.kind, o.name, o.table)).collect();
        listed.sort();
        listed
    };
    let made = made
        .into_iter()
        .filter(|o| !belongs_to_sqlite(&o.name) && !names.is_shadow(&o.name))
        .collect();
    let wanted = listed(wanted);
    let made = listed(made);
    match wanted.iter().find(|object| made.binary_search(object).is_err()) {
        Some((kind, name, _)) => invalid(format!(
            "the catalogue is damaged: its {kind} {name} is defined as something else"
        )),
        None if wanted.len() != made.len() => {
            invalid("the catalogue is damaged: something is missing in it")
        }
        None => Ok(()),
    }
}

/// The catalogue in its own order.
fn read(connection: &Connection) -> Result<Vec<Object>, LoadError> {
    let sql = "SELECT type, name, tbl_name, sql FROM sqlite_schema ORDER BY rowid";
    let mut rows = connection.prepare_internal(sql)?;
    let mut objects = Vec::new();
    while rows.step()? == Step::Row {
        let text = |column| match std::str::from_utf8(rows.column_bytes(column)) {
            Ok(text) => Ok(text.to_owned()),
            Err(_) => invalid("a name or a definition in the database is not UTF-8"),
        };
        let sql = text(3)?;
        objects.push(Object {
            kind: text(0)?,
            name: text(1)?,
            table: text(2)?,
            sql: (!sql.is_empty()).then_some(sql),
        });
    }
    Ok(objects)
}

/// The order of creation: first what other objects may depend on.
fn rank(object: &Object, names: &Names) -> u8 {
    match object.kind.as_str() {
        "table" if names.is_virtual(&object.name) => 1,
        "table" if names.has_prefix_of_virtual(&object.name) => 2,
        "table" => 0,
        "index" => 3,
        "view" => 4,
        _ => 5,
    }
}

fn recreate(
    objects: &[Object],
    names: &Names,
    extensions: &Extensions,
) -> Result<Vec<Object>, LoadError> {
    let empty = Connection::in_memory()?;
    limits::set_all(&empty, 0);
    empty.harden(false)?;
    let refused = extensions::add_for_writes(&empty, extensions)?;
    builtins::add_for_writes(&empty, extensions, &refused, Rules::of(FeatureLevel::NEWEST))?;
    functions::install(&empty)?;
    empty.set_authorizer(authorizer::authorize_write);
    let mut ordered: Vec<_> = objects.iter().collect();
    ordered.sort_by_key(|object| rank(object, names));
    for object in ordered {
        let Object { kind, name, sql, .. } = object;
        let Some(sql) = sql else {
            return invalid(format!(
                "the catalogue is damaged: its {kind} {name} has no definition"
            ));
        };
        // A virtual table of an extension has made the tables for its data.
        if kind == "table" && names.has_prefix_of_virtual(name) && exists(&empty, name)? {
            continue;
        }
        make(&empty, sql)
            .map_err(|error| extensions::explain(error.to_string(), &refused))
            .or_else(|text| invalid(format!("its {kind} {name}: {text}")))?;
    }
    read(&empty)
}

fn exists(connection: &Connection, name: &str) -> Result<bool, LoadError> {
    let sql = format!("SELECT 1 FROM sqlite_schema WHERE name = {}", literal(name));
    Ok(connection.query_integer(&sql)?.is_some())
}

fn make(empty: &Connection, sql: &str) -> Result<(), LoadError> {
    let begins = sql.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("create"));
    if !begins {
        return invalid("its definition makes nothing");
    }
    if let Some(refusal) = authorizer::ddl_refusal(sql) {
        return invalid(refusal);
    }
    let _guard = AuthorityGuard::new(Authority::Client);
    authorizer::clear_refusal();
    let (statement, used) = empty.prepare(sql).map_err(refused)?;
    if !sql[used..].bytes().all(|byte| byte == b';' || byte.is_ascii_whitespace()) {
        return invalid("its definition has something behind it");
    }
    let Some(mut statement) = statement else { return invalid("its definition is empty") };
    while statement.step().map_err(refused)? == Step::Row {}
    Ok(())
}

/// The authorizer's own text, if it has refused.
fn refused(error: SqliteError) -> LoadError {
    let refusal = authorizer::take_refusal();
    match refusal {
        Some(refusal) if error.primary() == code::SQLITE_AUTH => {
            LoadError::Invalid(refusal.to_owned())
        }
        _ => error.into(),
    }
}
