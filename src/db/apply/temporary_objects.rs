//! Keeps a session from leaving temporary objects behind on which its later statements would rely.
//!
//! They end with their log entry, while in SQLite they last as long as the connection. Most are
//! missed with "no such table". Two kinds would be missed silently, and so are refused: an object
//! that hides one of `main`, which the next statement would get instead, and a trigger on a table
//! of `main`, which would stop firing.

use crate::command::{Code, Level, SessionState, SqlError};
use crate::db::apply::applier::Applier;
use crate::db::fatal::Fatal;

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

/// What the temporary objects are about to end with.
#[derive(Clone, Copy)]
pub(super) enum Ending {
    /// The COMMIT of an interactive transaction, which stays open if it is refused.
    Commit,
    /// The last step of a batch, all of which is undone if it is refused.
    Batch,
}

impl Applier {
    /// The error if the temporary objects must not end now.
    pub(super) fn refuse_leftovers(
        &self,
        state: &SessionState,
        ending: Ending,
    ) -> Result<Option<SqlError>, Fatal> {
        if !self.observers.schema.has_temporary || self.record.level < Level::FOURTH {
            return Ok(None);
        }
        let find = |sql| {
            let found = self.connection.query_texts(sql);
            let found = found.map_err(|error| Fatal::sqlite("listing temporary tables", &error));
            found.map(|mut found| found.pop())
        };
        let (what, or) = match find(HIDES)? {
            Some(what) => (what, "give it another name"),
            // Our own API has no connection on which a trigger could be expected to go on firing.
            None if state.is_native => return Ok(None),
            None => match find(FIRES)? {
                Some(what) => (what, "create it without TEMP"),
                None => return Ok(None),
            },
        };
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
}
