//! The statements that mark staged rows which cannot be restored. Pure functions.
//!
//! They run inside the script, so no write after the rehearsal can defeat them. A marked row stays
//! as it is in its table, which may keep further rows from being restored.
//!
//! A row has a conflict if a column that the entry changed was written again, if its key or a
//! unique value belongs to another row now, or if it would lose the row that it refers to. In a
//! table without a primary key the rowid is the key, so any change counts, and so may a `VACUUM`.
//!
//! Values cannot show a reused key, or a write of an equal value. Those come from the marks, and so
//! only from archived writes. Foreign keys on generated columns are not checked.

use super::schema::{Column, Reference, Unique};
use super::staging::{
    DELETED, DISPLACED, INSERTED, INTERLEAVED, LATE, RESTORED, REUSED, REWRITTEN, SAVED, SURVIVOR,
    Staged, UPDATED, has, quote_start,
};
use super::{Options, list, same};
use crate::language::quote::{identifier, literal};

/// The reasons that `-overwrite` overrides.
pub(super) const OVERWRITABLE: [&str; 4] = [BETWEEN, DELETED_AGAIN, EQUAL, WHOLE];
const BETWEEN: &str = "was changed between the entries, perhaps from a wrong value";
const DELETED_AGAIN: &str = "was inserted and deleted again";
const WHOLE: &str = "was saved as a whole, which may have meant the wrong value";
const EQUAL: &str = "was written again, with an equal value";
/// The reason of a row that somebody has restored. It keeps no other row from being restored.
pub(super) const DONE: &str = "is already as it was";
/// The reason that the last round gives.
pub(super) const UNSETTLED: &str = "has a new conflict: run undo again";

pub(super) fn taken(terms: &str) -> String {
    format!("has a value of {terms} that another row has taken")
}

/// The condition for old rows that would be lost.
pub(super) fn to_set_aside() -> String {
    format!("kind <> {INSERTED} AND why NOT IN ('', '{DONE}')")
}

fn is_keyless(staged: &Staged<'_>) -> bool {
    staged.table.has_rowid && staged.key == [0]
}

/// A rowid beside the primary key is not worth a conflict.
fn compared<'a>(staged: &'a Staged<'_>) -> impl Iterator<Item = usize> + 'a {
    let first = usize::from(staged.table.has_rowid && !is_keyless(staged));
    staged.columns.iter().copied().filter(move |at| *at >= first)
}

fn is_kept(staged: &Staged<'_>, at: usize) -> String {
    same(&staged.value('o', at), &staged.value('n', at))
}

/// Whether the row `t` of the table has the values of this side.
fn is_as(staged: &Staged<'_>, side: char) -> String {
    list(compared(staged), " AND ", |at| {
        let has = same(&staged.column(at).of("t"), &staged.value(side, at));
        // VACUUM may renumber rows without a key, so only all their values identify them.
        match is_keyless(staged) || !staged.difference.has_updates() {
            true => has,
            false => format!("({has} OR s.kind = {UPDATED} AND {})", is_kept(staged, at)),
        }
    })
}

/// Whether somebody has put a deleted row back.
pub(super) fn is_back(staged: &Staged<'_>) -> String {
    format!(
        "NOT {} AND EXISTS (SELECT 1 FROM {} AS t WHERE {} AND ({} OR {}) AND {})",
        has(REUSED),
        staged.target,
        staged.finds('o'),
        has(RESTORED),
        is_as(staged, 'o'),
        stays(Some(staged), "t")
    )
}

/// Compares the staged rows with those in the table.
pub(super) fn compare(staged: &Staged<'_>, options: &Options) -> Vec<String> {
    let Staged { target, staging, difference, .. } = staged;
    let mut all = Vec::new();
    if difference.has_new() {
        let if_equal = match options.overwrites {
            true => "''".to_owned(),
            false => format!("iif({}, '{EQUAL}', '')", has(REWRITTEN)),
        };
        all.push(format!(
            "UPDATE {staging} AS s SET why = coalesce((SELECT CASE WHEN {} THEN '' \
             WHEN {} OR {} THEN 'was deleted, and its key was reused' WHEN {} THEN {if_equal} \
             WHEN s.kind = {UPDATED} AND {} THEN '{DONE}' ELSE 'has changed again' END FROM {target} AS t WHERE {}), \
             iif(kind = {INSERTED}, '{DONE}', 'no longer exists')) WHERE kind <> {DELETED}",
            has(SURVIVOR), has(REUSED), has(DISPLACED), is_as(staged, 'n'), is_as(staged, 'o'), staged.finds('n')
        ));
    }
    if difference.deleted > 0 && !options.overwrites && !staged.table.is_rowid(&staged.key) {
        all.push(format!(
            "UPDATE {staging} AS s SET why = '{DELETED_AGAIN}' WHERE kind = {DELETED} AND {}",
            has(REWRITTEN)
        ));
    }
    if difference.deleted > 0 {
        all.push(format!(
            "UPDATE {staging} AS s SET why = '{DONE}' WHERE kind = {DELETED} AND {}",
            is_back(staged)
        ));
    }
    all
}

/// Gives an updated row the present values in the columns that it has not changed.
pub(super) fn merge(staged: &Staged<'_>) -> Vec<String> {
    let columns = staged
        .columns
        .iter()
        .filter(|at| staged.difference.has_updates() && !staged.key.contains(at));
    let values = Vec::from_iter(columns.flat_map(|&at| {
        let now = staged.column(at).of("t");
        let old = format!("iif({}, {now}, {})", is_kept(staged, at), staged.value('o', at));
        [('o', at, old), ('n', at, now)]
    }));
    let present = format!("FROM {} AS t WHERE {}", staged.target, staged.finds('n'));
    staged.assign(&values, &present, &format!("kind = {UPDATED} AND why = ''"))
}

/// Nobody can tell whether the save of a whole row has meant the wrong value in it, or whether a
/// write between the entries has replaced a wrong value or added to it.
pub(super) fn mark_doubtful(staged: &Staged<'_>) -> impl Iterator<Item = String> {
    let Staged { staging, difference, .. } = staged;
    let doubts = [
        (difference.has_new(), SAVED, WHOLE),
        (difference.journal_bytes.is_some(), INTERLEAVED, BETWEEN),
    ];
    doubts.into_iter().filter(|it| it.0).map(move |(_, mark, why)| {
        format!("UPDATE {staging} AS s SET why = '{why}' WHERE why = '' AND {}", has(mark))
    })
}

fn find<'a>(tables: &'a [Staged<'a>], name: &str) -> Option<&'a Staged<'a>> {
    tables.iter().find(|it| it.is_whole() && it.is(name))
}

/// Whether the script has treated a row wrongly, because it did not know a later write.
pub(super) fn is_overtaken(
    staged: &Staged<'_>,
    tables: &[Staged<'_>],
    references: &[Reference],
) -> String {
    let own = references.iter().filter(|it| staged.is_whole() && staged.is(&it.child));
    let strangers = own.filter_map(|it| has_stranger(staged, it, find(tables, &it.parent), 'l'));
    let strangers = list(strangers, "", |it| format!(" OR why = '' AND {it}"));
    let if_deleted = if staged.table.is_rowid(&staged.key) { DONE } else { "" };
    // Another undo has put the row back, and this one has added it under a new id.
    let is_doubled = format!("why = '' AND {} AND {}", has(REUSED), has(RESTORED));
    format!(
        "{} AND why = iif(kind = {DELETED}, '{if_deleted}', '') OR {is_doubled}{strangers}",
        has(LATE)
    )
}

/// HighWaterMarks the rows that would violate a unique index or a foreign key, with `reason` if
/// given.
pub(super) fn round(
    tables: &[Staged<'_>],
    references: &[Reference],
    reason: Option<&str>,
) -> Vec<String> {
    let find = |name: &str| find(tables, name);
    let mut all = Vec::new();
    for staged in tables.iter().filter(|it| it.obstacle.is_none() && it.is_whole()) {
        let mut mark = |why: String, condition: String| {
            let why = literal(reason.unwrap_or(&why));
            all.push(format!(
                "UPDATE {} AS s SET why = {why} WHERE why = '' AND {condition}",
                staged.staging
            ));
        };
        let difference = staged.difference;
        let name = &staged.table.name;
        let has_old = difference.deleted > 0 || difference.has_updates();
        if let Some(condition) = stays_under_another_key(staged) {
            mark("has got another key, under which it has a conflict".to_owned(), condition);
        }
        for unique in staged.uniques.iter().filter(|_| has_old) {
            let terms = list(&unique.terms, ", ", |(term, _)| term.trim_matches('"').to_owned());
            mark(taken(&terms), is_taken(staged, unique));
        }
        for it in references.iter().filter(|it| has_old && it.child.eq_ignore_ascii_case(name)) {
            if let Some(condition) = loses_parent(staged, it, find(&it.parent)) {
                // What looks like a deleted row may be the child of another parent.
                let condition =
                    format!("{condition} OR why = '{DONE}' AND kind = {DELETED} AND {condition}");
                mark(
                    format!("refers to a row of {} that is gone or cannot be restored", it.parent),
                    condition,
                );
            }
        }
        for it in references.iter().filter(|it| it.parent.eq_ignore_ascii_case(name)) {
            if let Some(condition) = leaves_orphans(staged, it, find(&it.child)) {
                mark(format!("is referred to by a row of {}", it.child), condition);
            }
        }
    }
    all
}

/// Whether this row of the table is neither removed nor replaced by a staged one.
fn stays(staged: Option<&Staged<'_>>, row: &str) -> String {
    match staged.filter(|it| it.obstacle.is_none() && it.difference.has_new()) {
        Some(it) => format!(
            "({}) IS NOT TRUE",
            it.is_among(row, &format!("kind <> {DELETED} AND why = ''"))
        ),
        None => "1".to_owned(),
    }
}

/// A deleted row has the values of an inserted one that cannot be removed. So the entry has only
/// changed its key, and the row must not come back beside or after that one.
fn stays_under_another_key(staged: &Staged<'_>) -> Option<String> {
    let is_value = |at: &&usize| !staged.key.contains(at) && (**at > 0 || !staged.table.has_rowid);
    let values = |side| {
        list(staged.columns.iter().filter(is_value), ", ", |at| match staged.is_split {
            true => quote_start(&staged.value(side, *at), 1000),
            false => format!("quote({})", staged.value(side, *at)),
        })
    };
    let old = values('o');
    let new = values('n');
    if staged.difference.deleted == 0 || staged.difference.inserted == 0 || old.is_empty() {
        return None;
    }
    let kept =
        format!("SELECT {new} FROM {} AS s WHERE kind = {INSERTED} AND why <> ''", staged.staging);
    Some(format!("kind = {DELETED} AND ({old}) IN ({kept})"))
}

/// The terms of the index are computed for a subquery that looks like a row of the table.
fn is_taken(staged: &Staged<'_>, unique: &Unique) -> String {
    // It hides the staged row `s` from no subquery, even if the table has that name.
    let name = identifier(&staged.table.name);
    let filter = &unique.filter;
    let name = if staged.table.name.eq_ignore_ascii_case("s") { "t" } else { &name };
    let named = staged.columns.iter().filter(|at| unique.mentions(&staged.column(**at).name));
    let row = list(named, "", |at| {
        format!(", {} AS {}", staged.value('o', *at), identifier(&staged.column(*at).name))
    });
    let equal = list(&unique.terms, " AND ", |(term, collation)| {
        let old = format!("SELECT {term} FROM (SELECT 1{row}) AS {name} WHERE {filter}");
        format!("({term}) COLLATE {} = ({old})", identifier(collation))
    });
    let stays = stays(Some(staged), name);
    format!(
        "kind <> {INSERTED} AND EXISTS (SELECT 1 FROM {} AS {name} WHERE ({filter}) AND {equal} AND {stays})",
        staged.target
    )
}

/// Whether an old row of the parent that meets the condition has these values.
fn is_old_key(
    values: &[String],
    reference: &Reference,
    parent: &Staged<'_>,
    condition: &str,
) -> Option<String> {
    let key = parent
        .table
        .positions(reference.targets.iter().map(|it| &it.name))
        .filter(|it| !it.is_empty())?;
    let collated = |(column, value): (&Column, _)| column.collated(&format!("+{value}"));
    let values = list(reference.targets.iter().zip(values), ", ", collated);
    let key = list(key, ", ", |at| parent.value('o', at));
    Some(format!(
        "(({values}) IN (SELECT {key} FROM {} AS s WHERE kind <> {INSERTED} AND {condition})) IS TRUE",
        parent.staging
    ))
}

fn old_values(child: &Staged<'_>, reference: &Reference) -> Option<Vec<String>> {
    Some(
        child.table.positions(&reference.columns)?.iter().map(|at| child.value('o', *at)).collect(),
    )
}

/// By this mark another row has had the key of an old row's parent, which is not restored either.
fn has_stranger(
    child: &Staged<'_>,
    reference: &Reference,
    parent: Option<&Staged<'_>>,
    side: char,
) -> Option<String> {
    let values = old_values(child, reference)?;
    let is_staged =
        parent.and_then(|it| is_old_key(&values, reference, it, &format!("kind = {DELETED}")));
    Some(format!("{} AND NOT {}", has(&reference.mark(side)), is_staged.as_deref().unwrap_or("0")))
}

/// An old row would have no parent, or one that has only reused the key of its own.
fn loses_parent(
    child: &Staged<'_>,
    reference: &Reference,
    parent: Option<&Staged<'_>>,
) -> Option<String> {
    let values = old_values(child, reference)?;
    let is_old = |condition: &str| {
        parent
            .and_then(|it| is_old_key(&values, reference, it, condition))
            .unwrap_or_else(|| "0".to_owned())
    };
    let has_key = parent.and_then(|it| {
        let key = it.table.positions(reference.targets.iter().map(|it| &it.name))?;
        Some(
            list(key, "", |at| format!(" AND {}", is_kept(it, at))) + " AND NOT " + &has(DISPLACED),
        )
    });
    let has_key = has_key.unwrap_or_default();
    let is_loose = has(&reference.mark('o'));
    let is_reused = has_stranger(child, reference, parent, 'r')?;
    Some(format!(
        "kind <> {INSERTED} AND NOT {is_loose} AND {} AND ({is_reused} OR {} OR NOT {} AND NOT {})",
        list(&values, " AND ", |it| format!("{it} IS NOT NULL")),
        is_old(&format!("why NOT IN ('', '{DONE}') AND NOT (kind = {UPDATED}{has_key})")),
        is_old("why = ''"),
        reference.has_parent(&values, &stays(parent, "p"))
    ))
}

/// A new row would go, or lose its key, although rows that stay refer to it.
fn leaves_orphans(
    parent: &Staged<'_>,
    reference: &Reference,
    child: Option<&Staged<'_>>,
) -> Option<String> {
    let key = parent.table.positions(reference.targets.iter().map(|it| &it.name))?;
    if parent.difference.inserted == 0 && !key.iter().any(|at| parent.difference.changed[*at]) {
        return None;
    }
    let values = Vec::from_iter(key.iter().map(|at| parent.value('n', *at)));
    let is_loose = has(&reference.mark('n'));
    Some(format!(
        "kind <> {DELETED} AND NOT {is_loose} AND ({}) IN (SELECT {} FROM main.{} AS c WHERE {}) AND NOT {}",
        list(reference.targets.iter().zip(&values), ", ", |(column, value)| column.collated(value)),
        list(&reference.columns, ", ", |it| format!("+c.{}", identifier(it))),
        identifier(&reference.child),
        stays(child, "c"),
        is_old_key(&values, reference, parent, "why = ''")?
    ))
}
