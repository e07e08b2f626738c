//! Makes the script fail if a row on which it relies has changed since the rehearsal.
//!
//! The history ends there, and by the damaged columns alone a new row under an old key may look
//! like the old row. So the script carries the values of the rows that it changes back, and of the
//! parents to which it returns rows. `conflicts` sees to rows that are gone.

use super::history::History;
use super::schema::{Reference, Schema, Table};
use super::script::{Inserts, Script};
use super::staging::{DELETED, Staged, UPDATED, quote_start};
use super::{UndoError, list, same};
use crate::language::quote::identifier;
use ferrolite_sqlite::Step;

/// By this text a client knows that a new script may succeed.
pub const OUTDATED: &str = "has changed since this script was made, and may be another row now";
const SEEN: &str = "temp.\"undo seen\"";
/// Of a longer value, only this many characters and the length count.
const VALUE_CHARS: usize = 64;

/// The columns that entries after `busy_since` have updated do not count, or else no script would
/// ever be new enough for a busy table.
pub(super) fn guard(
    script: &mut Script<'_>,
    (tables, references): (&[Staged<'_>], &[Reference]),
    history: &History<'_>,
    busy_since: Option<u64>,
) -> Result<(), UndoError> {
    let schema = Schema::read(&script.live)?;
    let mut watched = Vec::new();
    for staged in tables.iter().filter(|it| it.obstacle.is_none()) {
        if staged.difference.has_updates() {
            let rows = staged.is_among("t", &format!("kind = {UPDATED}"));
            watched.push((staged.table.clone(), rows));
        }
        for reference in references.iter().filter(|it| staged.is_whole() && staged.is(&it.child)) {
            let parent = schema.table(&reference.parent);
            if let Some((parent, rows)) = parent.zip(parents(staged, reference, tables)) {
                watched.push((Table::read(&script.live, parent)?, rows));
            }
        }
    }
    if !watched.is_empty() {
        script.comment("The rows on which this script relies must still be the same.")?;
        script.create(SEEN, "text")?;
    }
    for (table, rows) in watched {
        let mut is_busy = vec![false; table.columns.len()];
        if let Some(since) = busy_since {
            let key = if table.primary.is_empty() { &[0][..] } else { &table.primary };
            is_busy = history.of(&table, key, true)?.updated_after(since)?;
        }
        let columns = table.columns.iter().zip(is_busy).filter(|it| !it.1).map(|it| it.0.of("t"));
        let text = list(columns, " || ", |it| {
            let start = quote_start(&it, VALUE_CHARS);
            format!("concat({start}, ' ', nullif(max(octet_length({it}) - {VALUE_CHARS}, 0), 0))")
        });
        let query =
            format!("SELECT {text} FROM main.{} AS t WHERE {rows}", identifier(&table.name));
        expect(script, &query, &table.name)?;
    }
    Ok(())
}

/// The condition for the rows `t` of the parent to which rows of `child` return.
fn parents(child: &Staged<'_>, reference: &Reference, tables: &[Staged<'_>]) -> Option<String> {
    let columns = child.table.positions(&reference.columns)?;
    let is_kept =
        list(&columns, " AND ", |at| same(&child.value('o', *at), &child.value('n', *at)));
    let mut rows = format!(
        "({}) IN (SELECT {} FROM {} AS s WHERE kind = {DELETED} OR kind = {UPDATED} AND NOT ({is_kept}))",
        list(&reference.targets, ", ", |it| it.of("t")),
        list(&columns, ", ", |at| format!("+{}", child.value('o', *at))),
        child.staging
    );
    // A row under the key of a deleted one is a conflict of that one.
    if let Some(parent) = tables.iter().find(|it| it.obstacle.is_none() && it.is(&reference.parent))
    {
        rows += &format!(
            " AND (({}) IN (SELECT {} FROM {} AS s WHERE kind = {DELETED})) IS NOT TRUE",
            list(&parent.key, ", ", |at| parent.column(*at).of("t")),
            list(&parent.key, ", ", |at| parent.value('o', *at)),
            parent.staging
        );
    }
    Some(rows)
}

/// The script fails if the query gives a row that it does not give now.
fn expect(script: &mut Script<'_>, query: &str, table: &str) -> Result<(), UndoError> {
    let mut inserts = Inserts::new(SEEN);
    let mut rows = script.live.prepare_internal(query)?;
    while rows.step()? == Step::Row {
        inserts.add(script, [rows.column(0)].into_iter())?;
    }
    drop(rows);
    inserts.flush(script)?;
    // The check leaves a sign of success, because a shell may go on if the query itself fails.
    script.add(&format!(
        "INSERT INTO {SEEN} SELECT NULL WHERE NOT EXISTS ({query} EXCEPT SELECT text FROM {SEEN})"
    ))?;
    script.fail_if(
        &format!("NOT EXISTS (SELECT 1 FROM {SEEN} WHERE text IS NULL)"),
        &format!(
            "a row of {table} {OUTDATED}. Run undo again with -apply. With -by-values it compares only \
             the values that were wrong"
        ),
    )?;
    script.add(&format!("DELETE FROM {SEEN}"))
}
