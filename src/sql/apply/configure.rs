//! Applies new settings of the cluster. The entry has its transaction to itself, and the writer
//! opens its connection anew afterwards.
//!
//! A level with another version of SQLite first rebuilds the indexes that are stale for it. If that
//! fails, the cluster gets the other settings at the old level, and the outcome says why. Rows and
//! definitions never change.

use crate::apply::applier::Applier;
use crate::apply::limits::supervision;
use crate::apply::rules::LAST_OF_OLD_SQLITE;
use crate::fatal::{Fatal, refusal};
use crate::own_table::{record, settings};
use crate::stale_indexes::{self, names};
use ferrolite_base::command::{FeatureLevel, Outcome, Settings};
use ferrolite_sqlite::quote::identifier;
use raft::LogId;

/// Whether the entry takes a database from the old results of SQLite to the present ones.
pub(crate) fn changes_sqlite(db: &Applier, wanted: &Settings) -> bool {
    !db.record.level.has_newest_sqlite() && wanted.level.has_newest_sqlite()
}

pub(super) fn apply(db: &mut Applier, id: LogId, wanted: &Settings) -> Result<Outcome, Fatal> {
    let before = db.record.level;
    if wanted.level < before {
        return Ok(Outcome::default());
    }
    let mut obstacle = None;
    if changes_sqlite(db, wanted) {
        obstacle = rebuild_indexes(db, id, wanted.level)?;
    } else if !before.logs_settings() && wanted.level == LAST_OF_OLD_SQLITE {
        // A restored database may come from a higher level. A failure stops nothing, as in 0.8.0.
        rebuild_indexes(db, id, wanted.level)?;
    }
    let level = if obstacle.is_some() { LAST_OF_OLD_SQLITE } else { wanted.level };
    let is_upgraded = changes_sqlite(db, wanted) && obstacle.is_none() && before.logs_settings();
    db.record.level = level;
    db.record.digest.begin_anew(id.index, level);
    db.with_foreign_keys_off(|db| {
        db.record.add_digest_row(&db.connection)?;
        if is_upgraded {
            record::write_sqlite_since(&db.connection, id.index)?;
        }
        settings::write(&db.connection, &Settings { level, ..wanted.clone() })
    })?;
    Ok(Outcome { request_error: obstacle, ..Outcome::default() })
}

/// Makes all indexes fit the SQLite of `level`, or changes nothing and says why.
fn rebuild_indexes(
    db: &mut Applier,
    id: LogId,
    level: FeatureLevel,
) -> Result<Option<String>, Fatal> {
    let failed = |error| Fatal::sqlite("checking indexes", &error);
    if db.connection.computed_indexes().map_err(failed)?.is_empty() {
        return Ok(None);
    }
    supervision::show("REINDEX");
    db.connection.use_old_results(!level.has_newest_sqlite());
    let rebuilt = rebuild_stale(db);
    db.connection.use_old_results(true);
    let obstacle = rebuilt?;
    if obstacle.is_some() {
        db.roll_back()?;
        db.begin()?;
        // What remains is small, and must not wait for room.
        db.large.join(id, true);
    }
    Ok(obstacle)
}

fn rebuild_stale(db: &mut Applier) -> Result<Option<String>, Fatal> {
    let failed = |error| Fatal::sqlite("checking indexes", &error);
    let stale = stale_indexes::find(&db.connection).map_err(failed)?;
    if db.large.refuses_entry() {
        return Ok(Some(format!("the disks have no room to rebuild {}", names(&stale))));
    }
    for index in stale.chunks(1) {
        log::info!(target: "store", "rebuilding {} for another version of SQLite", names(index));
        let sql = format!("REINDEX main.{}", identifier(&index[0].name));
        if let Some(error) = refusal("rebuilding an index", db.connection.execute(&sql))? {
            return Ok(Some(format!("{} cannot be rebuilt: {error}", names(index))));
        }
    }
    Ok(None)
}
