//! SQLite's run-time limits. All nodes share these constants: if a limit fails a statement while an
//! entry is applied, it must fail it on every node.

use ferrolite_sqlite::{Connection, Limit};

/// Longest text, blob or row, in bytes. This also limits the time of one uninterruptible opcode
/// (`hex(zeroblob(N))`) and its memory: an expression may hold several such values at a time.
pub const VALUE_BYTES_MAX: i32 = 16 * 1024 * 1024;
/// Longest single SQL statement, in bytes: an INSERT of the longest row, each byte of which may
/// take two in SQL, and its names.
pub const SQL_BYTES_MAX: i32 = 2 * VALUE_BYTES_MAX + 1024 * 1024;
/// Columns of a table, index, view or result; SQLite's default.
pub const COLUMNS_MAX: i32 = 2000;
/// Depth of an expression's parse tree; SQLite's default.
pub const EXPR_DEPTH_MAX: i32 = 1000;
/// Terms of a compound SELECT; SQLite's default.
pub const COMPOUND_SELECT_MAX: i32 = 500;
/// Opcodes of a prepared statement.
pub const VDBE_OPS_MAX: i32 = 25_000_000;
/// Arguments of a function; as in SQLite before 3.48. JSON builders take many.
pub const FUNCTION_ARGS_MAX: i32 = 1000;
/// Length of a LIKE or GLOB pattern in bytes. Longer ones can take quadratic time, and each `%` in
/// one is a call on the stack that matches it.
pub const LIKE_PATTERN_BYTES_MAX: i32 = 5_000;
/// The largest parameter number; SQLite's default.
pub const VARIABLES_MAX: i32 = 32_766;
/// Recursion of triggers, and how many may be nested while they are compiled, which is done on the
/// stack; SQLite's default.
pub const TRIGGER_DEPTH_MAX: i32 = 1000;

/// The stack on which the deepest SQL within these limits is applied. Pages are touched only when
/// used.
pub const APPLIER_STACK_BYTES: usize = 64 * 1024 * 1024;
/// The stack for reads and for the writes of open transactions: the same, where addresses suffice.
pub const WORKER_STACK_BYTES: usize =
    if cfg!(target_pointer_width = "64") { APPLIER_STACK_BYTES } else { 8 * 1024 * 1024 };

/// Most bytes of rows that one log entry may return; they are held in memory until the client has
/// them.
pub const ENTRY_RESULT_BYTES_MAX: usize = ferrolite_base::command::outcome::VALUES_BYTES_MAX;

/// Errors may quote long values. Where the results are full, they keep only so many bytes.
pub(crate) const SHORT_ERROR_BYTES: usize = 128;

pub(crate) fn shortened_error(text: &str) -> String {
    format!("{}...", &text[..text.floor_char_boundary(SHORT_ERROR_BYTES)])
}

/// Collected rows are in memory as values and as their response.
pub const ROW_COPIES: usize = 2;

pub(crate) fn result_too_large(limit: usize) -> String {
    format!(
        "result larger than {limit} bytes (-db-max-result-size): select fewer rows or columns, or \
         page with LIMIT"
    )
}

/// The error of a logged statement, so the text belongs to feature level 9.
pub(crate) fn response_too_large(limit: u64) -> String {
    format!(
        "result larger than {limit} bytes (-db-max-result-size): the statement has changed nothing, \
         so return fewer rows or columns"
    )
}

/// Whether a result was over [`ENTRY_RESULT_BYTES_MAX`] or over the node's limit. Every error about
/// the latter names its flag.
pub fn is_result_too_large(error: &str) -> bool {
    error.contains("the result is larger than") || error.contains("(-db-max-result-size)")
}

/// Sets every limit. `attached` is 1 only where VACUUM has to run, which attaches its scratch file.
pub fn set_all(connection: &Connection, attached: i32) {
    let limits = [
        (Limit::Length, VALUE_BYTES_MAX),
        (Limit::SqlLength, SQL_BYTES_MAX),
        (Limit::Column, COLUMNS_MAX),
        (Limit::ExprDepth, EXPR_DEPTH_MAX),
        (Limit::CompoundSelect, COMPOUND_SELECT_MAX),
        (Limit::VdbeOp, VDBE_OPS_MAX),
        (Limit::FunctionArg, FUNCTION_ARGS_MAX),
        (Limit::Attached, attached),
        (Limit::LikePatternLength, LIKE_PATTERN_BYTES_MAX),
        (Limit::VariableNumber, VARIABLES_MAX),
        (Limit::TriggerDepth, TRIGGER_DEPTH_MAX),
        (Limit::WorkerThreads, 0),
    ];
    for (limit, value) in limits {
        connection.set_limit(limit, value);
    }
}
