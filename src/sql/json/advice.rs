//! Names the limit behind the error of a statement. Pure functions.
//!
//! The texts come from SQLite, or are part of an entry's outcome, which never changes. So the
//! advice is added when the response is written. It is only for people: nothing depends on it.

use crate::limits::{
    COLUMNS_MAX, COMPOUND_SELECT_MAX, ENTRY_RESULT_BYTES_MAX, LIKE_PATTERN_BYTES_MAX,
    SQL_BYTES_MAX, TRIGGER_DEPTH_MAX, VALUE_BYTES_MAX, VARIABLES_MAX,
};
use crate::{TEXT_MEMORY, TEXT_READ_MEMORY, TEXT_TOO_LARGE};
use ferrolite_base::command::value::VALUE_BYTES;
use ferrolite_base::sys::budget;
use ferrolite_sqlite::memory::statement_bytes_max;
use std::borrow::Cow;

/// The error, followed by its limit if that is one of Ferrolite's own.
pub fn with_limit(error: &str) -> Cow<'_, str> {
    let limit = match error {
        TEXT_MEMORY => {
            format!("limit is {} MiB on every node", statement_bytes_max() >> 20)
        }
        "result too large" | TEXT_TOO_LARGE => {
            format!(
                "limit is {} MiB of rows in a write or a transaction, counting {VALUE_BYTES} bytes \
                 for each value besides its text or blob: return fewer",
                ENTRY_RESULT_BYTES_MAX >> 20
            )
        }
        TEXT_READ_MEMORY => {
            let mib = budget::get().read_bytes_max >> 20;
            let limit = format!("{mib} MiB and 32 times its SQL (-memory-budget)");
            return Cow::Owned(format!("{error}. The limit of a read is {limit}"));
        }
        _ => return Cow::Borrowed(error),
    };
    Cow::Owned(format!("{error}. The fixed {limit}"))
}

/// The limit behind an error that rqlite or SQLite gives too, so that clients may compare its text.
pub(super) fn limit_behind(error: &str) -> Option<String> {
    let fixed = |count: i32, what: &str| format!("the fixed limit is {count} {what}");
    Some(match error {
        "query timeout" => "the read has passed db_timeout or -db-read-timeout".to_owned(),
        "execute timeout" => "the write has passed db_timeout or -write-steps-max".to_owned(),
        "string or blob too big" => fixed(VALUE_BYTES_MAX, "bytes for a row"),
        "statement too long" => fixed(SQL_BYTES_MAX, "bytes for a statement"),
        "LIKE or GLOB pattern too complex" => fixed(LIKE_PATTERN_BYTES_MAX, "bytes"),
        "too many SQL variables" => fixed(VARIABLES_MAX, "parameters"),
        "too many terms in compound SELECT" => fixed(COMPOUND_SELECT_MAX, "terms"),
        "too many levels of trigger recursion" | "triggers nested too deep" => {
            fixed(TRIGGER_DEPTH_MAX, "nested triggers")
        }
        _ if error.starts_with("too many columns in ")
            || error.starts_with("too many columns on ") =>
        {
            fixed(COLUMNS_MAX, "columns")
        }
        _ => return None,
    })
}
