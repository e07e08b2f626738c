//! The statements that mark staged rows which cannot be restored. Pure functions.
//!
//! They run inside the script, so no write after the rehearsal can defeat them. A marked row stays
//! as it is in its table, which may keep further rows from being restored.
//!
//! A row has a conflict if a column that the entry changed has changed again, if its key or a
//! unique value belongs to another row now, or if it would lose the row that it refers to. In a
//! table without a primary key the rowid is the key, so any change counts, and so may a `VACUUM`.
//!
//! A key that was deleted and reused is seen only in archived writes, and not if the application
//! chooses its keys. Foreign keys on generated columns are not checked.

use super::schema::{Column, Reference, Unique};
use super::staging::{DELETED, INSERTED, Staged, UPDATED};
use super::{list, same};
use crate::AssignedRowids;
use crate::language::quote::{identifier, literal};

/// The reason of a row that somebody has restored. It keeps no other row from being restored.
pub(super) const DONE: &str = "is already as it was";
/// The reason that the last round gives.
pub(super) const UNSETTLED: &str = "has a new conflict: run undo again";

/// What is known of the time after the difference.
pub(super) struct Later<'a> {
    pub references: &'a [Reference],
    pub assigned: &'a AssignedRowids,
}

impl Later<'_> {
    /// Whether a later insert into the table was given this rowid.
    fn has_assigned(&self, table: &str, value: &str) -> String {
        let is_within = |(first, last): &(i64, i64)| {
            format!(" OR CAST({value} AS INTEGER) BETWEEN {first} AND {last}")
        };
        format!("(0{})", list(self.assigned.of(table), "", is_within))
    }
}

/// The condition for old rows that would be lost.
pub(super) fn to_set_aside() -> String {
    format!("kind <> {INSERTED} AND why NOT IN ('', '{DONE}')")
}

/// Compares the staged rows with those in the table. Afterwards an updated row has the present
/// values in the columns that it has not changed.
pub(super) fn compare(staged: &Staged<'_>, later: &Later<'_>) -> Vec<String> {
    let Staged { target, staging, table, .. } = staged;
    if staged.obstacle.is_some() {
        return Vec::new();
    }
    // A rowid beside the primary key is not worth a conflict.
    let is_keyless = table.has_rowid && staged.key == [0];
    let values =
        || staged.columns.iter().copied().filter(|at| !table.has_rowid || is_keyless || *at > 0);
    let is_kept = |at| same(&format!("s.o{at}"), &format!("s.n{at}"));
    let has = |side: char, at| same(&staged.column(at).of("t"), &format!("s.{side}{at}"));
    // VACUUM may renumber rows without a key, so only all their values identify them.
    let is_as = |side| {
        list(values(), " AND ", |at| match is_keyless {
            true => has(side, at),
            false => format!("({} OR s.kind = {UPDATED} AND {})", has(side, at), is_kept(at)),
        })
    };
    let present = format!("FROM {target} AS t WHERE {}", staged.finds('n'));
    let mut all = Vec::new();
    if staged.difference.deleted < staged.difference.rows() {
        let is_reused = match table.is_keyed_by_rowid {
            true => later.has_assigned(&table.name, &format!("s.n{}", staged.key[0])),
            false => "0".to_owned(),
        };
        all.push(format!(
            "UPDATE {staging} AS s SET why = coalesce((SELECT CASE \
             WHEN {is_reused} THEN 'was deleted, and its key was reused' WHEN {} THEN '' \
             WHEN s.kind = {UPDATED} AND {} THEN '{DONE}' ELSE 'has changed again' END {present}), \
             iif(kind = {INSERTED}, '{DONE}', 'no longer exists')) WHERE kind <> {DELETED}",
            is_as('n'),
            is_as('o')
        ));
    }
    if staged.difference.updated > 0 {
        let names = list(values(), ", ", |at| format!("o{at}, n{at}"));
        let merged = list(values(), ", ", |at| {
            format!("iif({}, {1}, s.o{at}), {1}", is_kept(at), staged.column(at).of("t"))
        });
        all.push(format!(
            "UPDATE {staging} AS s SET ({names}) = (SELECT {merged} {present}) WHERE kind = {UPDATED} AND why = ''"
        ));
    }
    if staged.difference.deleted > 0 {
        all.push(format!(
            "UPDATE {staging} AS s SET why = '{DONE}' WHERE kind = {DELETED} AND EXISTS (SELECT 1 FROM {target} AS t \
             WHERE {} AND {} AND {})",
            staged.finds('o'),
            is_as('o'),
            stays(Some(staged), "t")
        ));
    }
    all
}

/// Marks the rows that would violate a unique index or a foreign key, with `reason` if given.
pub(super) fn round(tables: &[Staged<'_>], later: &Later<'_>, reason: Option<&str>) -> Vec<String> {
    let find = |name: &str| {
        tables.iter().find(|it| it.is_whole() && it.table.name.eq_ignore_ascii_case(name))
    };
    let (references, mut all) = (later.references, Vec::new());
    for staged in tables.iter().filter(|it| it.obstacle.is_none() && it.is_whole()) {
        let mut mark = |why: String, condition: String| {
            let why = literal(reason.unwrap_or(&why));
            all.push(format!(
                "UPDATE {} AS s SET why = {why} WHERE why = '' AND {condition}",
                staged.staging
            ));
        };
        let (difference, name) = (staged.difference, &staged.table.name);
        let has_old = difference.inserted < difference.rows();
        if let Some(condition) = stays_under_another_key(staged) {
            mark("has got another key, under which it has a conflict".to_owned(), condition);
        }
        for unique in staged.uniques.iter().filter(|_| has_old) {
            let terms = list(&unique.terms, ", ", |(term, _)| term.trim_matches('"').to_owned());
            mark(
                format!("has a value of {terms} that another row has taken"),
                is_taken(staged, unique),
            );
        }
        for it in references.iter().filter(|it| has_old && it.child.eq_ignore_ascii_case(name)) {
            if let Some(condition) = loses_parent(staged, it, find(&it.parent), later) {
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
    match staged.filter(|it| it.obstacle.is_none() && it.difference.deleted < it.difference.rows())
    {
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
        list(staged.columns.iter().filter(is_value), ", ", |at| format!("quote({side}{at})"))
    };
    let (old, new) = (values('o'), values('n'));
    if staged.difference.deleted == 0 || staged.difference.inserted == 0 || old.is_empty() {
        return None;
    }
    let kept =
        format!("SELECT {new} FROM {} WHERE kind = {INSERTED} AND why <> ''", staged.staging);
    Some(format!("kind = {DELETED} AND ({old}) IN ({kept})"))
}

/// The terms of the index are computed for a subquery that looks like a row of the table.
fn is_taken(staged: &Staged<'_>, unique: &Unique) -> String {
    // It hides the staged row `s` from no subquery, even if the table has that name.
    let (name, filter) = (identifier(&staged.table.name), &unique.filter);
    let name = if staged.table.name.eq_ignore_ascii_case("s") { "t" } else { &name };
    let named = staged.columns.iter().filter(|at| unique.mentions(&staged.column(**at).name));
    let row =
        list(named, "", |at| format!(", s.o{at} AS {}", identifier(&staged.column(*at).name)));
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

fn positions<'a>(
    staged: &Staged<'_>,
    names: impl Iterator<Item = &'a String>,
) -> Option<Vec<usize>> {
    names.map(|name| staged.table.position(name)).collect()
}

/// Whether an old row of the parent that meets the condition has these values.
fn is_old_key(
    values: &[String],
    reference: &Reference,
    parent: &Staged<'_>,
    condition: &str,
) -> Option<String> {
    let key = positions(parent, reference.targets.iter().map(|it| &it.name))
        .filter(|it| !it.is_empty())?;
    let collated = |(column, value): (&Column, _)| column.collated(&format!("+{value}"));
    let values = list(reference.targets.iter().zip(values), ", ", collated);
    let key = list(key, ", ", |at| format!("o{at}"));
    Some(format!(
        "(({values}) IN (SELECT {key} FROM {} WHERE kind <> {INSERTED} AND {condition})) IS TRUE",
        parent.staging
    ))
}

/// An old row would have no parent, or one that has only reused the key of its own.
fn loses_parent(
    child: &Staged<'_>,
    reference: &Reference,
    parent: Option<&Staged<'_>>,
    later: &Later<'_>,
) -> Option<String> {
    let columns = positions(child, reference.columns.iter())?;
    let values = Vec::from_iter(columns.iter().map(|at| format!("s.o{at}")));
    let is_old = |condition: &str| {
        parent
            .and_then(|it| is_old_key(&values, reference, it, condition))
            .unwrap_or_else(|| "0".to_owned())
    };
    let key = parent
        .and_then(|it| positions(it, reference.targets.iter().map(|it| &it.name)))
        .unwrap_or_default();
    let has_key =
        list(key, "", |at| format!(" AND {}", same(&format!("o{at}"), &format!("n{at}"))));
    let mark = reference.mark('o');
    let is_reused = match reference.is_to_rowid {
        true => format!(
            "{} AND NOT {} AND NOT {}",
            later.has_assigned(&reference.parent, &values[0]),
            same(&values[0], &format!("s.n{}", columns[0])),
            is_old(&format!("kind = {DELETED}"))
        ),
        false => "0".to_owned(),
    };
    Some(format!(
        "kind <> {INSERTED} AND NOT instr(loose, {mark}) AND {} AND ({is_reused} OR {} OR NOT {} AND NOT {})",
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
    let key = positions(parent, reference.targets.iter().map(|it| &it.name))?;
    if parent.difference.inserted == 0 && !key.iter().any(|at| parent.difference.changed[*at]) {
        return None;
    }
    let (values, mark) =
        (Vec::from_iter(key.iter().map(|at| format!("s.n{at}"))), reference.mark('n'));
    Some(format!(
        "kind <> {DELETED} AND NOT instr(loose, {mark}) AND ({}) IN (SELECT {} FROM main.{} AS c WHERE {}) AND NOT {}",
        list(reference.targets.iter().zip(&values), ", ", |(column, value)| column.collated(value)),
        list(&reference.columns, ", ", |it| format!("+c.{}", identifier(it))),
        identifier(&reference.child),
        stays(child, "c"),
        is_old_key(&values, reference, parent, "why = ''")?
    ))
}
