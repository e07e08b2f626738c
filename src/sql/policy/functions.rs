//! SQL functions of the applier's connection whose built-in versions depend on the machine or on
//! earlier entries.
//!
//! They run on the applier thread inside a step.

use crate::policy::{change_counts, geopoly, random};
use ferrolite_sqlite::{Arguments, Connection, SqliteError, Volatility};

/// The connection's `last_insert_rowid` is set to this when an entry begins. It means "nothing
/// inserted yet". Clients do not choose this rowid; an insert with exactly this rowid reads as 0.
pub const NO_ROWID: i64 = i64::MIN + 0x5eed_f00d;

/// Registers all of them.
pub fn install(connection: &Connection) -> Result<(), SqliteError> {
    geopoly::install(connection)?;
    connection.create_function(c"random", 0, Volatility::PerRow, random)?;
    connection.create_function(c"randomblob", 1, Volatility::PerRow, randomblob)?;
    connection.create_function(c"last_insert_rowid", 0, Volatility::PerRow, last_insert_rowid)?;
    connection.create_function(c"changes", 0, Volatility::PerRow, changes)?;
    connection.create_function(c"total_changes", 0, Volatility::PerRow, total_changes)
}

fn random(arguments: &Arguments<'_>) {
    let value = random::draw() as i64;
    // As in SQLite: never the one value whose abs() overflows.
    arguments.return_integer(if value < 0 { -(value & i64::MAX) } else { value });
}

fn randomblob(arguments: &Arguments<'_>) {
    let length = arguments.integer(0).max(1);
    if length > arguments.length_max() {
        return arguments.return_too_big();
    }
    let mut bytes = vec![0; usize::try_from(length).expect("bounded by a positive i32")];
    random::fill(&mut bytes);
    arguments.return_blob(&bytes);
}

/// The rowid of the last insert of this entry (or of the running trigger); 0 if there was none.
fn last_insert_rowid(arguments: &Arguments<'_>) {
    let rowid = arguments.last_insert_rowid();
    arguments.return_integer(if rowid == NO_ROWID { 0 } else { rowid });
}

/// Rows changed by the last statement (or by the last one of the running trigger).
fn changes(arguments: &Arguments<'_>) {
    arguments
        .return_integer(change_counts::changes(arguments.total_changes(), arguments.changes()));
}

/// Rows changed since the entry began.
fn total_changes(arguments: &Arguments<'_>) {
    arguments.return_integer(change_counts::total(arguments.total_changes()));
}
