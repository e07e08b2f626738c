//! VACUUM and `PRAGMA optimize`, as entries of their own or as clients' statements.

use crate::apply::applier::Applier;
use crate::apply::limits::{large, supervision};
use crate::apply::observers::schema::StatementInfo;
use crate::changes::tables::TableSet;
use crate::fatal::{Fatal, refusal};
use crate::own_table::catalogue;
use ferrolite_base::command::Outcome;
use ferrolite_sqlite::schema_copies;

/// Runs `PRAGMA optimize` on all tables, not only on those that this connection happened to
/// use. Gives SQLite's message if the content is the reason for a failure (for example a value
/// that is too long for a sample). This happens on every node alike. What was done until then
/// must still be undone.
fn optimize(db: &mut Applier, mask: u32) -> Result<Option<String>, Fatal> {
    const DEBUG_MODE: u32 = 1;
    const ALL_TABLES: u32 = 0x10000;
    if mask & DEBUG_MODE != 0 {
        return Ok(None);
    }
    // A failure counts as done too. Otherwise the next attempt would follow at once, and not
    // after the interval.
    db.record.optimize_us = db.record.time_us;
    db.observers.written.add(TableSet::ALL);
    let sql = format!("PRAGMA optimize({})", mask | ALL_TABLES);
    refusal("optimizing", db.connection.execute(&sql))
}

/// Does the work of a client's statement if that is `PRAGMA optimize`.
pub(super) fn optimize_for(
    db: &mut Applier,
    meta: &StatementInfo,
) -> Result<Option<String>, Fatal> {
    meta.facts.optimize.map_or(Ok(None), |mask| optimize(db, mask))
}

/// Applies an `Optimize` entry, and undoes all of it after a failure. Leaves a transaction open.
pub(super) fn apply_optimize(db: &mut Applier, mask: u32) -> Result<Outcome, Fatal> {
    supervision::show("PRAGMA optimize");
    db.begin()?;
    if db.rules.preserves_statistics {
        db.connection.preserve_statistics(true);
        let outcome = optimize_or_undo(db, mask);
        db.connection.preserve_statistics(false);
        // Retry a failure with SQLite's bounded analysis: a value may be too long for a histogram.
        if !outcome.as_ref().is_ok_and(|it| it.request_error.is_some()) {
            return outcome;
        }
        db.connection.take_written();
    }
    optimize_or_undo(db, mask)
}

fn optimize_or_undo(db: &mut Applier, mask: u32) -> Result<Outcome, Fatal> {
    db.set_savepoint()?;
    let request_error = optimize(db, mask)?;
    if request_error.is_none() {
        db.record.digest.add_written(db.connection.take_written());
    }
    if db.connection.is_autocommit() {
        db.begin()?;
    } else {
        if request_error.is_some() {
            db.roll_back_to_savepoint()?;
        }
        db.release_savepoint()?;
    }
    db.observers.schema.note_new_statistics();
    Ok(Outcome { request_error, ..Outcome::default() })
}

/// Rebuilds the database file, and then leaves a transaction open. A second run changes nothing.
/// If the content makes it fail (a virtual table, for example), it does so on every node alike.
pub(super) fn apply_vacuum(db: &mut Applier) -> Result<Outcome, Fatal> {
    supervision::show("VACUUM");
    large::before_vacuum(db, u64::MAX)?;
    db.observers.written.add(TableSet::ALL);
    schema_copies::reserve_for_vacuum();
    let request_error = refusal("rebuilding the database", db.connection.execute("VACUUM"))?;
    if request_error.is_none() {
        db.record.vacuum_us = db.record.time_us;
    }
    db.observers.changes.add_schema("VACUUM");
    db.observers.journaling.note_vacuum();
    db.begin()?;
    catalogue::write(&db.connection, catalogue::move_to_front)?;
    Ok(Outcome { request_error, ..Outcome::default() })
}
