//! Keeps a client from leaving temporary objects behind on which its later statements would rely.
//!
//! Such objects end with their log entry, while in SQLite they last as long as the connection. Most
//! are missed with "no such table". Two kinds would be missed silently, and so are refused: an
//! object that hides one of `main`, which the next statement would get instead, and a trigger on a
//! table of `main`, which would stop firing. From feature level 9 on, so are all triggers, and a
//! table with rows: it may be the only copy of them, and its client would miss it too late.

use crate::apply::applier::Applier;
use crate::fatal::Fatal;
use crate::language::quote::identifier;
use ferrolite_base::command::{Code, SessionState, SqlError};
use ferrolite_sqlite::{SqliteError, code};

pub(in crate::apply) const TEXT_UNUSED: &str = "temporary tables, indexes, triggers and views are not allowed \
    in the last statement of a request, because they end with it";

/// Tables and views share their names. SQLite's own tables cannot be dropped.
const HIDES: &str = "
    SELECT t.type || ' ' || t.name || ' hides main.' || m.name
    FROM temp.sqlite_schema t, main.sqlite_schema m
    WHERE t.name = m.name COLLATE NOCASE AND t.name NOT LIKE 'sqlite\\_%' ESCAPE '\\'
        AND replace(t.type, 'view', 'table') = replace(m.type, 'view', 'table')
    ORDER BY 1 LIMIT 1";

const FIRES: &str = "
    SELECT 'trigger ' || name || ' fires on main.' || tbl_name FROM temp.sqlite_schema
    WHERE type = 'trigger' AND tbl_name COLLATE NOCASE NOT IN
        (SELECT name FROM temp.sqlite_schema WHERE type IN ('table', 'view'))
    ORDER BY 1 LIMIT 1";

const TRIGGER: &str =
    "SELECT 'trigger ' || name FROM temp.sqlite_schema WHERE type = 'trigger' ORDER BY 1 LIMIT 1";

const TABLES: &str = "
    SELECT name FROM temp.sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*'
    ORDER BY 1";

/// What the temporary objects are about to end with.
#[derive(Clone, Copy)]
pub(in crate::apply) enum Ending {
    /// The COMMIT of an interactive transaction, which stays open if it is refused.
    Commit,
    /// The last step of a batch, all of which is undone if it is refused.
    Batch,
}

/// The error if the temporary objects must not end now.
pub(in crate::apply) fn refuse_leftovers(
    db: &Applier,
    state: &SessionState,
    ending: Ending,
) -> Result<Option<SqlError>, Fatal> {
    if !db.observers.schema.has_temporary || !db.rules.refuses_leftovers {
        return Ok(None);
    }
    // Our own API has no connection on which a trigger could be expected to go on firing.
    let Some((what, or)) = leftover(db, !state.is_native)? else { return Ok(None) };
    let text = match ending {
        Ending::Commit => format!(
            "cannot commit: the temporary {what}, and would end with this transaction. \
                 Drop it before COMMIT, or {or}"
        ),
        Ending::Batch => format!(
            "nothing was written: the temporary {what}, and would end with this request. \
                 Create, use and drop it in one request or transaction, or {or}"
        ),
    };
    Ok(Some(SqlError::new(Code::ERROR, text)))
}

/// Like [`refuse_leftovers`], for a request. The error fails its last statement or transaction.
pub(in crate::apply) fn refuse_at_end_of_request(db: &Applier) -> Result<Option<String>, Fatal> {
    if !db.observers.schema.has_temporary {
        return Ok(None);
    }
    // The shell sends a transaction as a request.
    let when = if db.rules.protects_temporary { "first" } else { "in the same request" };
    Ok(leftover(db, false)?.map(|(what, or)| {
        format!("the temporary {what}, and would end with this request. Drop it {when}, or {or}")
    }))
}

/// The first object that must not end, and the remedy besides dropping it.
fn leftover(db: &Applier, minds_firing: bool) -> Result<Option<(String, &'static str)>, Fatal> {
    const KEEP: &str = "create it without TEMP";
    if let Some(what) = find(db, HIDES)? {
        return Ok(Some((what, "give it another name")));
    }
    if minds_firing && let Some(what) = find(db, FIRES)? {
        return Ok(Some((what, KEEP)));
    }
    if !db.rules.protects_temporary {
        return Ok(None);
    }
    if let Some(trigger) = find(db, TRIGGER)? {
        return Ok(Some((format!("{trigger} still exists"), KEEP)));
    }
    for table in db.connection.query_texts(TABLES).map_err(listing)? {
        let any = format!("SELECT 1 FROM temp.{} NOT INDEXED LIMIT 1", identifier(&table));
        let has_rows = match db.connection.query_integer(&any) {
            // No definition of a client may stop the node.
            Err(error) if error.primary() == code::SQLITE_ERROR => true,
            found => found.map_err(listing)?.is_some(),
        };
        if has_rows {
            return Ok(Some((format!("table {table} has rows"), KEEP)));
        }
    }
    Ok(None)
}

/// Whether the client has any temporary objects.
pub(in crate::apply) fn exist(db: &Applier) -> Result<bool, Fatal> {
    let any = "SELECT name FROM temp.sqlite_schema WHERE name NOT GLOB 'sqlite_*' LIMIT 1";
    Ok(db.observers.schema.has_temporary && find(db, any)?.is_some())
}

fn find(db: &Applier, sql: &str) -> Result<Option<String>, Fatal> {
    Ok(db.connection.query_texts(sql).map_err(listing)?.pop())
}

fn listing(error: SqliteError) -> Fatal {
    Fatal::sqlite("listing temporary tables", &error)
}
