//! The SQL texts that a client has stored under numbers (`store_sql`).

use super::decode::{Batch, Sql, SqlRequest};
use super::{HranaError, Shape, Task};
use ferrolite_base::command::Code;
use ferrolite_base::sys::admission::TEXT_REQUESTS_BUSY;
use ferrolite_base::sys::byte_budget::{ByteBudget, Charge};
use ferrolite_base::sys::held;
use ferrolite_replica::coordinator::script_steps;
use std::collections::HashMap;
use std::sync::Arc;

/// Most texts of a stream over HTTP, or of a WebSocket.
const TEXTS_MAX: usize = 1000;
/// Most bytes of a text. `@libsql/client` stores up to 5,000 UTF-16 units.
const TEXT_BYTES_MAX: usize = 64 << 10;
/// Most bytes of a stream's or a WebSocket's texts together.
const STORED_BYTES_MAX: u64 = 2 << 20;
/// What a text needs besides its bytes.
const ENTRY_BYTES: u64 = 64;
/// Most bytes of SQL that the numbers in one body or message may stand for.
const EXPANDED_BYTES_MAX: usize = 64 << 20;
/// What each statement of a script adds to those.
const STEP_BYTES: usize = 256;

/// SQL that was not in the request is in memory as statements and as a log entry.
fn reserve(bytes: usize) -> Result<(), HranaError> {
    held::reserve(2 * bytes)
        .then_some(())
        .ok_or_else(|| HranaError::new(Code::UNAVAILABLE.name(), TEXT_REQUESTS_BUSY))
}

pub(in crate::streams) struct SqlStore {
    texts: HashMap<i32, String>,
    bytes: u64,
    charge: Charge,
}

impl SqlStore {
    pub fn new(budget: &Arc<ByteBudget>) -> SqlStore {
        SqlStore { texts: HashMap::new(), bytes: 0, charge: Charge::none(budget) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    pub(super) fn has(&self, id: i32) -> bool {
        self.texts.contains_key(&id)
    }

    /// # Errors
    /// The number is in use, or a limit is reached.
    pub(super) fn store(&mut self, id: i32, sql: String) -> Result<(), HranaError> {
        if self.has(id) {
            return Err(HranaError::protocol(format!("sql_id {id} is in use")));
        }
        if sql.len() > TEXT_BYTES_MAX {
            let text = format!("a stored SQL text may have at most {TEXT_BYTES_MAX} bytes");
            return Err(HranaError::new("SQL_STORE_TOO_LARGE", text));
        }
        let bytes = self.bytes + ENTRY_BYTES + sql.len() as u64;
        if self.texts.len() >= TEXTS_MAX || bytes > STORED_BYTES_MAX {
            let text =
                format!("{TEXTS_MAX} SQL texts of {STORED_BYTES_MAX} bytes in all can be stored");
            return Err(HranaError::new("SQL_STORE_TOO_MANY", text));
        }
        if !self.charge.set(bytes) {
            return Err(HranaError::new(
                "SQL_STORE_TOO_MANY",
                "this node has no capacity for more SQL texts (-memory-budget)",
            ));
        }
        self.bytes = bytes;
        self.texts.insert(id, sql);
        Ok(())
    }

    pub(super) fn close(&mut self, id: i32) {
        if let Some(sql) = self.texts.remove(&id) {
            self.bytes -= ENTRY_BYTES + sql.len() as u64;
            let _ = self.charge.set(self.bytes);
        }
    }

    /// Replaces numbers by their texts, and adds the bytes of those to `expanded`.
    ///
    /// # Errors
    /// A number is unknown, or the texts are too much.
    pub(super) fn resolve(
        &self,
        order: SqlRequest,
        expanded: &mut usize,
    ) -> Result<Task, HranaError> {
        let mut text = |sql| match sql {
            Sql::Text(text) => Ok(text),
            Sql::Stored(id) => {
                let unknown =
                    || HranaError::protocol(format!("no SQL text is stored as sql_id {id}"));
                let text = self.texts.get(&id).ok_or_else(unknown)?;
                *expanded += text.len();
                if *expanded > EXPANDED_BYTES_MAX {
                    let text = format!("more than {EXPANDED_BYTES_MAX} bytes of SQL at once");
                    return Err(HranaError::protocol(text));
                }
                reserve(*expanded)?;
                Ok(text.clone())
            }
        };
        Ok(match order {
            SqlRequest::Run(shape, Batch { mut steps, stored, .. }) => {
                for (at, id) in stored {
                    steps[at].statement.sql = text(Sql::Stored(id))?;
                }
                Task::Run(shape, steps)
            }
            SqlRequest::Sequence(sql) => {
                let script = text(sql)?;
                let counted = script_steps(&script).map(|step| {
                    *expanded += STEP_BYTES;
                    if *expanded > EXPANDED_BYTES_MAX {
                        return Err(HranaError::protocol("too many statements at once"));
                    }
                    reserve(*expanded).map(|()| step)
                });
                Task::Run(Shape::Sequence, counted.collect::<Result<_, _>>()?)
            }
            SqlRequest::Describe(sql) => Task::Describe(text(sql)?),
        })
    }
}
