//! The errors for rows that JSON cannot hold unchanged. Pure functions.

use ferrolite_base::command::{Code, SqlError, StatementResult};
use ferrolite_base::text::quote;

/// The error for a value of this column.
pub fn invalid_text(column: &str) -> String {
    format!(
        "column {} holds text that is not valid UTF-8: select it with CAST(... AS BLOB), or ask \
         /db/query with the parameter exact",
        quote(column)
    )
}

pub(crate) fn repeated_name(column: &str) -> String {
    format!(
        "two columns are named {}, and an object can hold only one of them: rename one with AS, \
         or leave out associative",
        quote(column)
    )
}

/// Replaces the rows among these results of a stored write, because the node cannot keep them.
pub fn drop_rows(results: &mut [StatementResult]) {
    let text = after_write(
        "the rows were dropped: too many writes return large results at once (-memory-budget)",
    );
    for result in results.iter_mut().filter(|result| result.row_bytes() > 0) {
        let StatementResult::Batch(batch) = result else {
            *result = StatementResult::Error { text: text.clone(), is_read: false };
            continue;
        };
        for step in batch.steps.iter_mut().flatten() {
            if step.as_ref().is_ok_and(|it| !it.rows.is_empty()) {
                *step = Err(SqlError::new(Code::TOO_LARGE, text.clone()));
            }
        }
    }
}

/// An error about rows that no logged `ResponseLimit` has refused before the commit, as below
/// feature level 9. The client must not take it for a failed write.
pub fn after_write(error: &str) -> String {
    format!("{error}. The statement has run, and whatever its request has committed is stored")
}
