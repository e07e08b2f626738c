//! The errors for rows that JSON cannot hold unchanged. Pure functions.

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

/// An error about rows that no logged `ResponseLimit` has refused before the commit, as below
/// feature level 9. The client must not take it for a failed write.
pub fn after_write(error: &str) -> String {
    format!("{error}. The statement has run, and whatever its request has committed is stored")
}
