//! How feature level 4 checks the rebuild of a parent table. It compares only the number of
//! *orphans*, child rows without a parent, so a new one passes if an old one has gone.

use crate::apply::session::drop_table::Dropped;
use crate::apply::session::violations::{Reference, references_to};
use crate::apply::statement::Core;
use ferrolite_sqlite::SqliteError;

pub(in crate::apply) fn count_orphans(
    core: &mut Core<'_>,
    reference: &Reference,
) -> Result<u64, SqliteError> {
    let orphans = reference.orphans(&core.db.connection)?;
    let count = core.run_part(&format!("SELECT CAST(count(*) AS TEXT) {orphans}"))?;
    Ok(count.and_then(|digits| digits.parse().ok()).expect("count() gives one number"))
}

/// The key with the most orphans, if a table has more of them than when it was dropped.
pub(in crate::apply) fn find_more_orphans(
    core: &mut Core<'_>,
    dropped: &[Dropped],
) -> Result<Option<Reference>, SqliteError> {
    for Dropped { table, orphans, .. } in dropped {
        let mut counts = Vec::new();
        for reference in references_to(&core.db.connection, table)? {
            counts.push((count_orphans(core, &reference)?, reference));
        }
        if counts.iter().map(|(count, _)| count).sum::<u64>() > *orphans {
            return Ok(counts.into_iter().max_by_key(|(count, _)| *count).map(|(_, most)| most));
        }
    }
    Ok(None)
}
