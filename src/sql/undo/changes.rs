//! The part of the script that changes the database, and the guards before it.

use super::conflicts::{UNSETTLED, to_set_aside};
use super::difference::Difference;
use super::history::History;
use super::plan::Plan;
use super::schema::{Object, Reference, Schema};
use super::script::Script;
use super::staging::{DELETED, INSERTED, Staged, UPDATED, sequence};
use super::triggers::{self, Rowids};
use super::{Aside, NAMED_MAX, Options, UndoError, full_text, list, renumber};
use crate::language::quote::{identifier, literal};
use crate::language::tokens::{self, Tokens};
use crate::limits::COLUMNS_MAX;
use crate::table_info;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::Connection;
use std::collections::BTreeSet;

pub(super) fn aside_name(table: &str, options: &Options) -> String {
    format!("{table}_undo_{}", options.entries.first())
}

/// The script holds for the definitions of the tables that it changes, and of their children.
pub(super) fn guard_schema(
    script: &mut Script<'_>,
    plan: &Plan,
    tables: &[Difference],
    options: &Options,
) -> Result<(), UndoError> {
    let tables = || tables.iter().map(|it| it.table.name.clone());
    let live = Schema::read(&script.live)?;
    let created =
        || tables().map(|it| aside_name(&it, options)).chain([renumber::mapping_name(options)]);
    if let Some(name) = created().find(|it| live.table(it).is_some()) {
        return Err(UndoError::Refused(format!(
            "it was taken back already: the table {name} exists"
        )));
    }
    let names = tables().chain(created());
    let names = names
        .chain(plan.dropped.iter().map(|it| it.table.clone()))
        .chain(plan.indexes.iter().map(|it| it.0.clone()));
    let names = list(names, ", ", |it| literal(&it));
    let is_parent =
        list(tables(), "", |it| format!(" OR instr(lower(sql), lower({}))", literal(&it)));
    let definitions = format!(
        "SELECT group_concat(sql, ';' ORDER BY type, name) FROM main.sqlite_schema WHERE tbl_name COLLATE NOCASE \
         IN ({names}) OR type = 'table' AND sql LIKE '%references%' AND (0{is_parent})"
    );
    let now = script.live.query_texts(&definitions)?.concat();
    let mut expected = Vec::new();
    script.literals.write(&mut expected, ValueRef::Text(now.as_bytes()))?;
    let differs =
        format!("coalesce(({definitions}), '') <> {}", String::from_utf8_lossy(&expected));
    script.fail_if(
        &differs,
        "the schema has changed since this script was made, or the script has run already",
    )
}

/// SQLite scans a table for each staged row if its statistics say that it has hardly any.
pub(super) fn refresh_statistics(
    script: &mut Script<'_>,
    tables: &[Difference],
    references: &[Reference],
) -> Result<(), UndoError> {
    let tiny = "SELECT DISTINCT tbl FROM main.sqlite_stat1 WHERE CAST(stat AS INTEGER) < 3";
    let is_changed = |name: &str| tables.iter().any(|it| it.table.name.eq_ignore_ascii_case(name));
    let is_used = |name: &String| {
        is_changed(name)
            || references
                .iter()
                .any(|it| it.parent.eq_ignore_ascii_case(name) && is_changed(&it.child))
    };
    let live = Schema::read(&script.live)?;
    let tables = script.live.query_texts(tiny).unwrap_or_default().into_iter().filter(is_used);
    let tables = tables.filter(|name| live.table(name).is_some());
    script.add_all(tables.map(|name| format!("ANALYZE main.{}", identifier(&name)))).map(drop)
}

/// Creates a dropped object again, unless its name is taken.
pub(super) fn create(
    script: &mut Script<'_>,
    object: &Object,
    live: &Schema,
) -> Result<Option<String>, UndoError> {
    if live.counterpart(object).is_some() {
        return Ok(None);
    }
    script.add(&object.sql).map_err(|error| {
        let Object { kind, name, .. } = object;
        UndoError::Refused(format!(
            "the {kind} {name} cannot be created again: {error}. -except {name} leaves it out"
        ))
    })?;
    Ok(Some(format!("{}: create the {} again", object.name, object.kind)))
}

/// Aborts at conflicts, or else sets their rows aside. `has_aside`: the rehearsal has such rows.
pub(super) fn guard_conflicts(
    script: &mut Script<'_>,
    staged: &Staged<'_>,
    has_aside: bool,
    options: &Options,
) -> Result<(), UndoError> {
    let is_fatal = match options.aside {
        Aside::Nothing => "why <> ''".to_owned(),
        _ if has_aside => format!("why = '{UNSETTLED}'"),
        _ => format!("why = '{UNSETTLED}' OR {}", to_set_aside()),
    };
    let named = format!("{} LIMIT {NAMED_MAX}", staged.name_rows(&is_fatal));
    script.guard(&format!("SELECT group_concat(text, '; ') FROM ({named}) HAVING count(*) > 0"))?;
    if !has_aside {
        return Ok(());
    }
    let name = format!("main.{}", identifier(&aside_name(&staged.table.name, options)));
    let first =
        usize::from(staged.table.has_rowid && staged.key != [0]).max(first_insertable(staged));
    let columns = || (first..staged.table.columns.len()).map(|at| (at, staged.column(at)));
    let definition =
        list(columns(), ", ", |(_, it)| format!("{} {}", identifier(&it.name), it.affinity));
    script.add(&format!("CREATE TABLE {name}({definition})"))?;
    let values = list(columns(), ", ", |(at, _)| staged.value('o', at));
    let condition = to_set_aside();
    let insert = format!(
        "INSERT INTO {name} SELECT {values} FROM {} AS s WHERE {condition}",
        staged.staging
    );
    change(script, staged, &insert, &condition)
}

/// The widest table leaves no room for the rowid in a result.
fn first_insertable(staged: &Staged<'_>) -> usize {
    usize::from(staged.table.columns.len() > COLUMNS_MAX as usize)
}

/// Restores the rows without a conflict, and the other objects. Gives a line for each of those.
/// `triggered`: the full-text tables that are left to their triggers.
pub(super) fn restore(
    script: &mut Script<'_>,
    (tables, triggered): (&[Staged<'_>], &[&str]),
    plan: &Plan,
    (past, history): (&Connection, &History<'_>),
    options: &Options,
) -> Result<Vec<String>, UndoError> {
    if options.aside == Aside::All {
        return Ok(Vec::new());
    }
    let live = Schema::read(&script.live)?;
    let mut summary = Vec::new();
    let tables = Vec::from_iter(tables.iter().filter(|it| it.obstacle.is_none()));
    let is_restored = |name: &str| tables.iter().any(|it| it.table.name.eq_ignore_ascii_case(name));
    let triggers =
        Vec::from_iter(live.0.iter().filter(|it| it.kind == "trigger" && is_restored(&it.table)));
    let drop = |it: &Object| format!("DROP TRIGGER main.{}", identifier(&it.name));
    let mut aligned = Vec::from_iter(triggered.iter().filter_map(|it| live.table(it)));
    aligned.retain(|it| triggers::rowids(&live, it) == Rowids::Ignored);
    let mut fired = Vec::new();
    for trigger in &triggers {
        let has_rowids = table_info::has_rowids(&script.live, &trigger.table)?;
        let sql = triggers::reduced(trigger, triggered, if has_rowids { &aligned } else { &[] });
        fired.extend(sql.map(|sql| (*trigger, sql)));
    }
    script
        .comment("The rows above include the effects of triggers, except on full-text tables.")?;
    script.add_all(triggers.iter().map(|it| drop(it)))?;
    script.add_all(fired.iter().map(|it| it.1.clone()))?;
    let mut indexes = Vec::new();
    for index in live.0.iter().filter(|it| it.is_table() && !options.excepts(&it.name)) {
        if !triggered.contains(&index.name.as_str()) {
            indexes.extend(full_text::begin(
                script,
                index,
                &tables,
                (plan, &live),
                (past, history),
            )?);
        } else if triggers::writers(&live, &index.name).any(|it| is_restored(&it.table)) {
            summary.push(format!("{}: update the full-text index", index.name));
        }
    }
    tables.iter().try_for_each(|staged| restore_rows(script, staged, &live))?;
    script.add_all(fired.iter().map(|it| drop(it.0)))?;
    script.add_all(triggers.iter().map(|it| it.sql.clone()))?;

    let dropped = plan.dropped.iter().filter(|it| it.is_table()).map(|it| &it.name);
    for name in BTreeSet::from_iter(dropped.chain(tables.iter().map(|it| &it.table.name))) {
        live.table(name).map(|table| restore_sequence(script, table, past)).transpose()?;
    }
    let before = Schema::read(past)?;
    for object in plan.dropped.iter().filter(|it| !it.is_table()) {
        // An index or a trigger may not fit another table of the same name.
        let now = Schema::read(&script.live)?;
        let owner = before
            .0
            .iter()
            .find(|it| it.kind != "trigger" && it.name.eq_ignore_ascii_case(&object.table));
        if object.kind == "view"
            || is_restored(&object.table)
            || owner.is_some_and(|it| now.0.contains(it))
        {
            summary.extend(create(script, object, &now)?);
        }
    }
    for (rest, line) in indexes {
        script.add_all(rest)?;
        summary.push(line);
    }
    for (name, old, new) in &plan.versions {
        let now = script.live.query_integer(&format!("PRAGMA {name}"))?;
        if now == Some(*new) && !history.has_defined(false, &[name]) {
            script.fail_if(
                &format!("(SELECT * FROM pragma_{name}) <> {new}"),
                &format!("{name} has changed again"),
            )?;
            script.add(&format!("PRAGMA {name} = {old}"))?;
            summary.push(format!("{name}: change back to {old}"));
        }
    }
    Ok(summary)
}

fn restore_rows(
    script: &mut Script<'_>,
    staged: &Staged<'_>,
    live: &Schema,
) -> Result<(), UndoError> {
    let Staged { target, staging, difference, .. } = staged;
    // A table's `ON CONFLICT REPLACE` would destroy later rows. But this also overrides the
    // `OR REPLACE` of a trigger.
    let has_clause = |it: &Object| Tokens::new(&it.sql).any(|it| it.is("conflict"));
    let or_abort =
        if live.table(&staged.table.name).is_some_and(has_clause) { " OR ABORT" } else { "" };
    let reinserts = staged.reinserts && difference.has_updates();
    let of_kind = |kind| match reinserts {
        true => format!("kind IN ({kind}, {UPDATED}) AND why = ''"),
        false => format!("kind = {kind} AND why = ''"),
    };
    if difference.inserted > 0 || reinserts {
        let condition = of_kind(INSERTED);
        let delete =
            format!("DELETE FROM {target} AS t WHERE {}", staged.is_among("t", &condition));
        change(script, staged, &delete, &condition)?;
    }
    if difference.has_updates() && !reinserts {
        let changed = staged.columns.iter().filter(|at| difference.changed[**at]);
        let values = list(changed, ", ", |at| {
            format!("{} = {}", identifier(&staged.column(*at).name), staged.value('o', *at))
        });
        let rows = format!("s.kind = {UPDATED} AND s.why = '' AND {}", staged.finds('n'));
        let update =
            format!("UPDATE{or_abort} {target} AS t SET {values} FROM {staging} AS s WHERE {rows}");
        change(script, staged, &update, &of_kind(UPDATED))?;
    }
    if difference.deleted == 0 && !reinserts {
        return Ok(());
    }
    let mut conditions = vec![of_kind(DELETED)];
    if staged.table.has_rowid && staged.key != [0] {
        // A row with a primary key gets a new rowid if its own is taken, after all others.
        let is_taken =
            format!("SELECT 1 FROM {target} AS t WHERE {} = s.o0", staged.column(0).of("t"));
        script.add(&format!("UPDATE {staging} AS s SET o0 = NULL WHERE EXISTS ({is_taken})"))?;
        conditions =
            ["NOT NULL", "NULL"].map(|it| format!("{} AND o0 IS {it}", conditions[0])).into();
    }
    let columns = &staged.columns[first_insertable(staged)..];
    let names = list(columns, ", ", |at| identifier(&staged.column(*at).name));
    let values = list(columns, ", ", |at| staged.value('o', *at));
    conditions.iter().try_for_each(|condition| {
        let insert = format!("INSERT{or_abort} INTO {target}({names}) SELECT {values} FROM {staging} AS s WHERE {condition}");
        change(script, staged, &insert, condition)
    })
}

/// Adds a statement that must change one row for each staged row that meets the condition.
fn change(
    script: &mut Script<'_>,
    staged: &Staged<'_>,
    sql: &str,
    condition: &str,
) -> Result<(), UndoError> {
    script.add(sql).map_err(|error| match error {
        UndoError::Database(error) => UndoError::Refused(format!(
            "the rows of {} cannot be restored: {error}. -aside-all puts all old rows into tables of their own",
            staged.table.name
        )),
        other => other,
    })?;
    let text = format!("a change of {} has failed", staged.table.name);
    script.expect_changes(&staged.counts(condition), &text)
}

/// `AUTOINCREMENT` must not give out a key again.
fn restore_sequence(
    script: &mut Script<'_>,
    table: &Object,
    past: &Connection,
) -> Result<(), UndoError> {
    if !tokens::mentions(&table.sql, "autoincrement") {
        return Ok(());
    }
    let name = literal(&table.name);
    let own = format!("main.sqlite_sequence WHERE name = {name}");
    let Some(last) = sequence(past, &table.name) else {
        return Ok(());
    };
    script.add(&format!("DELETE FROM {own} AND seq < {last}"))?;
    script.add(&format!("INSERT INTO main.sqlite_sequence SELECT {name}, {last} WHERE NOT EXISTS (SELECT 1 FROM {own})"))
}
