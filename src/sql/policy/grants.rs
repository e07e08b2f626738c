//! Judges the statements of a user who has grants on tables. Readers, overlays, the validator and
//! the applier all ask here, each time that a statement runs. The verdict depends only on the
//! grants, the schema and the text, so it is part of feature level 5.
//!
//! Whoever runs a client's SQL first puts its grants in force on that thread ([`Restriction`]).
//!
//! Beyond the obvious rights:
//!
//! - An upsert needs `read` if it names a conflict target or uses the old row.
//! - `OLD` and `NEW` need `read`, except in a trigger on `INSERT`. A foreign key's check needs
//!   nothing.
//! - A virtual table is judged by its own name. A full-text command also needs `delete`.
//! - Shadow tables, `sqlite_stat1`, `sqlite_stat4`, `sqlite_sequence`, `dbstat` and the
//!   table-valued functions of extensions need `read` on their names; `vector_top_k` on the table
//!   of its index.
//! - `EXPLAIN` needs the rights of its statement, and `PRAGMA integrity_check` and the like need
//!   `read` on `*`.

use crate::language::tokens::{self, Leading};
use crate::policy::pragma::{self, Rule};
use crate::policy::settings::PragmaSetting;
use crate::policy::{authorizer, callable};
use ferrolite_base::command::{Code, Grants, Right, SqlError};
use ferrolite_sqlite::scoped::Scoped;
use ferrolite_sqlite::{Connection, Object, PreparedStatement, SqliteError, Use, code};
use std::cell::RefCell;
use std::num::NonZeroU64;
use std::sync::Arc;

const DENIED: &str = "permission denied";

/// They show nothing but their arguments. `vector_top_k` asks for its table when it runs.
const FREE_TABLE_FUNCTIONS: [&str; 5] =
    ["json_each", "json_tree", "jsonb_each", "jsonb_tree", "vector_top_k"];

/// What they return depends on the content of any table.
const PRAGMAS_ON_CONTENT: [&str; 7] = [
    "data_version",
    "foreign_key_check",
    "freelist_count",
    "integrity_check",
    "page_count",
    "quick_check",
    "stats",
];

thread_local! {
    static IN_FORCE: RefCell<Option<Arc<Grants>>> = const { RefCell::new(None) };
}

/// Limits the SQL that this thread runs for clients, until it is dropped.
pub struct Restriction {
    _grants: Scoped<Option<Arc<Grants>>>,
}

impl Restriction {
    /// Without grants there is nothing to limit.
    pub fn to(grants: Option<&Arc<Grants>>) -> Option<Restriction> {
        grants.map(|grants| Restriction { _grants: scoped(Some(Arc::clone(grants))) })
    }
}

/// Puts exactly these grants in force. `None` lifts those that were.
pub(crate) fn scoped(grants: Option<Arc<Grants>>) -> Scoped<Option<Arc<Grants>>> {
    Scoped::set(&IN_FORCE, grants)
}

/// The grants under which a cached statement was last allowed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allowed(Option<NonZeroU64>);

pub(crate) fn in_force() -> Option<Arc<Grants>> {
    IN_FORCE.with_borrow(Clone::clone)
}

/// Whether this error is a refusal before its statement has run.
pub fn is_refusal(error: &SqlError) -> bool {
    error.code == Code(code::SQLITE_AUTH) && error.message.starts_with(DENIED)
}

fn refusal(text: &str) -> SqliteError {
    SqliteError { code: code::SQLITE_AUTH, ..SqliteError::in_sql(text) }
}

pub(crate) fn needs_execute(what: &str) -> SqliteError {
    refusal(&format!("{DENIED}: {what} needs the permission \"execute\""))
}

pub(crate) fn schema_refusal() -> SqliteError {
    needs_execute("a change of the schema or of the whole database")
}

pub(crate) fn require(grants: &Grants, table: &str, right: Right) -> Result<(), SqliteError> {
    let missing = || format!("{DENIED} for table {table}: the right {:?} is missing", right.name());
    if grants.allow(table, right) { Ok(()) } else { Err(refusal(&missing())) }
}

fn require_everywhere(grants: &Grants, what: &str, rights: &[Right]) -> Result<(), SqliteError> {
    rights.iter().find(|right| !grants.allow_everywhere(**right)).map_or(Ok(()), |right| {
        let right = right.name();
        Err(refusal(&format!("{DENIED} for {what}: the right {right:?} on all tables is missing")))
    })
}

/// Whether a statement may run that was compiled for the present schema.
pub(crate) fn judge(
    grants: &Grants,
    connection: &Connection,
    statement: &PreparedStatement,
    allowed: &mut Allowed,
) -> Result<(), SqliteError> {
    if allowed.0 == Some(grants.digest()) {
        return Ok(());
    }
    let leading = tokens::leading(statement.sql());
    let has_rows = statement.column_count() > 0;
    // SQLite does not call `PRAGMA journal_mode` read-only.
    let writes = !(statement.is_readonly() || statement.is_explain() || leading == Leading::Pragma);
    let is_dml = matches!(leading, Leading::Dml | Leading::With);
    let is_free = match writes || !has_rows {
        true if has_rows && is_dml && grants.guards_returning() => false,
        true => grants.writes_freely(),
        false => grants.reads_freely() && leading != Leading::Pragma,
    };
    if !is_free {
        if writes && !is_dml {
            return Err(schema_refusal());
        }
        let uses = connection.inspect(statement.sql())?;
        uses.iter().try_for_each(|it| judge_use(grants, it))?;
        // The authorizer does not hear of every column that RETURNING reads.
        let is_write = |it: &&Use| right_of(it).is_some_and(|right| right != Right::Read);
        let returned = uses.iter().find(is_write).filter(|_| writes && has_rows);
        returned.map_or(Ok(()), |target| judge_table(grants, target, Right::Read))?;
    }
    *allowed = Allowed(Some(grants.digest()));
    Ok(())
}

fn right_of(used: &Use) -> Option<Right> {
    Some(match used.action {
        code::SQLITE_READ => Right::Read,
        code::SQLITE_INSERT => Right::Insert,
        code::SQLITE_UPDATE => Right::Update,
        code::SQLITE_DELETE => Right::Delete,
        _ => return None,
    })
}

/// What is not known here is refused.
fn judge_use(grants: &Grants, used: &Use) -> Result<(), SqliteError> {
    let name = &used.name;
    match (right_of(used), used.action) {
        (Some(right), _) => judge_table(grants, used, right),
        (_, code::SQLITE_PRAGMA) => judge_pragma(grants, name, used.value.as_deref()),
        // It may run any SQL.
        (_, code::SQLITE_FUNCTION)
            if used.object == Object::UnsafeFunction && callable::may_read_tables(name) =>
        {
            require_everywhere(grants, &format!("function {name}"), &Right::ALL)
        }
        (
            _,
            code::SQLITE_FUNCTION
            | code::SQLITE_SELECT
            | code::SQLITE_RECURSIVE
            | code::SQLITE_TRANSACTION
            | code::SQLITE_SAVEPOINT,
        ) => Ok(()),
        _ => Err(schema_refusal()),
    }
}

fn judge_table(grants: &Grants, used: &Use, right: Right) -> Result<(), SqliteError> {
    let name = used.name.to_ascii_lowercase();
    match (used.object, name.strip_prefix("pragma_")) {
        // The tables behind a view are reported too.
        (Object::Other, _) => Ok(()),
        _ if right != Right::Read && authorizer::belongs_to_sqlite(&name) => Err(schema_refusal()),
        (Object::Table, _) if name == "sqlite_master" || name == "sqlite_schema" => Ok(()),
        (Object::TableFunction, Some(pragma)) => judge_pragma(grants, pragma, None),
        (Object::TableFunction, _) if FREE_TABLE_FUNCTIONS.contains(&&*name) => Ok(()),
        _ => require(grants, &used.name, right),
    }
}

fn judge_pragma(grants: &Grants, name: &str, value: Option<&str>) -> Result<(), SqliteError> {
    let name = name.to_ascii_lowercase();
    let what = format!("PRAGMA {name}");
    if PRAGMAS_ON_CONTENT.contains(&&*name) {
        return require_everywhere(grants, &what, &[Right::Read]);
    }
    let changes_something = match (pragma::rule(&name), value) {
        (Rule::Optimize, _) | (Rule::Data, Some(_)) => true,
        (Rule::Data, None) => name == "incremental_vacuum",
        // Drivers switch these on. Switching the second off forgets the deferred violations.
        (
            Rule::Holds(keys @ (PragmaSetting::ForeignKeys | PragmaSetting::DeferForeignKeys)),
            Some(on),
        ) => pragma::value(keys, on) == 0,
        (Rule::Holds(_), Some(_)) => true,
        _ => false,
    };
    if changes_something && !grants.writes_freely() { Err(needs_execute(&what)) } else { Ok(()) }
}
