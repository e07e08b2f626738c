//! Keeps the full-text tables that are not left to their triggers in step with the restored rows.
//!
//! An index with external content may hold only some rows of its table, which a rebuild would
//! ignore. Its shadow table `_docsize` shows which. So only rows whose text or membership changes
//! are indexed again.

use super::difference::DefinitionChange;
use super::history::History;
use super::plan::Plan;
use super::schema::{Column, Object, Reference, Schema, Storage, Table};
use super::script::{Inserts, Script};
use super::staging::{DELETED, INSERTED, Staged, UPDATED};
use super::{UndoError, list, same, triggers};
use crate::language::quote::identifier;
use crate::table_info;
use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::Connection;

/// For each such table with its own content, the column that has the ids of the rows whose triggers
/// fill it, as a foreign key. That is the first one in which most values were such ids.
pub(super) fn references(
    live: &Schema,
    triggered: &[&str],
    past: &Connection,
) -> Result<Vec<Reference>, UndoError> {
    let mut found = Vec::new();
    let before = Schema::read(past)?;
    let indexes = before.0.iter().filter(|it| it.storage() == Storage::FullText);
    for index in indexes.filter(|it| !triggered.contains(&it.name.as_str())) {
        let own = Table::read(past, index)?;
        let child = identifier(&index.name);
        // Where triggers have recorded the rowid, a new one would be unknown there.
        let is_recorded = triggers::writers(live, &index.name)
            .any(|it| triggers::names(&it.sql, "last_insert_rowid"));
        let rowid = own.columns.first().filter(|_| !is_recorded);
        let mut links = Vec::new();
        for parent in triggers::writers(live, &index.name).filter_map(|it| before.table(&it.table))
        {
            let parent = Table::read(past, parent)?;
            let Some(id) = parent.primary.first().filter(|_| parent.is_keyed_by_rowid) else {
                continue;
            };
            let id = &parent.columns[*id];
            let has_ids = |it: &&Column| {
                let sql = format!(
                    "SELECT 2 * count(DISTINCT {0}) > count(*) FROM main.{child} AS c LEFT JOIN main.{1} AS p ON {0} = {2}",
                    id.of("p"),
                    identifier(&parent.name),
                    it.of("c")
                );
                past.query_integer(&sql).is_ok_and(|it| it == Some(1))
            };
            // The rowid comes last, because one that SQLite has assigned often looks like the id.
            links.extend(own.columns[1..].iter().chain(rowid).find(has_ids).map(|it| Reference {
                child: index.name.clone(),
                columns: vec![it.name.clone()],
                parent: parent.name.clone(),
                targets: vec![id.clone()],
                is_to_rowid: true,
            }));
        }
        // An index of several tables has ids of each.
        found.extend(links.pop().filter(|last| links.iter().all(|it| it.parent == last.parent)));
    }
    Ok(found)
}

/// What is left to do when the rows are restored, and the line for the summary.
pub(super) type Rest = (Vec<String>, String);

pub(super) fn rebuild(index: &Object) -> Rest {
    let sql = format!("INSERT INTO main.{0}({0}) VALUES('rebuild')", identifier(&index.name));
    (vec![sql], format!("{}: rebuild the full-text index", index.name))
}

/// Removes the rows that will change from the index, while their table still has the indexed text.
pub(super) fn begin(
    script: &mut Script<'_>,
    index: &Object,
    tables: &[&Staged<'_>],
    (plan, live): (&Plan, &Schema),
    (past, history): (&Connection, &History<'_>),
) -> Result<Option<Rest>, UndoError> {
    let Some((_, members)) = plan.indexes.iter().find(|it| it.0 == index.name) else {
        return Ok(None);
    };
    let Storage::IndexOf(content) = index.storage() else {
        return Err(UndoError::Refused(format!(
            "the virtual table {0} has changed, which cannot be taken back. -except {0} leaves it out",
            index.name
        )));
    };
    let name = identifier(&index.name);
    let staged = tables.iter().find(|it| it.is(&content));
    let follows_updates = triggers::follows(live, &index.name, "update")
        || triggers::writers(live, &index.name).next().is_none();
    let id = index.option("content_rowid").unwrap_or_else(|| "rowid".to_owned());
    let columns = table_info::columns(&script.live, &index.name)?.into_iter();
    let columns = Vec::from_iter(
        columns.filter(|it| it.is_plain).map(|it| it.name).chain(index.option("languageid")),
    );
    let id_at = staged.and_then(|it| {
        it.table.position(&id).or(it.table.primary.first().copied().filter(|_| id == "rowid"))
    });
    // The conditions under which an updated row is indexed differently.
    let mut differs = Vec::new();
    if let Some(staged) = staged.filter(|_| follows_updates) {
        for at in columns.iter().map(|it| staged.table.position(it)).chain([id_at]) {
            match at {
                Some(at) if !staged.difference.changed[at] => {}
                Some(at) => differs
                    .push(format!("NOT {}", same(&staged.value('o', at), &staged.value('n', at)))),
                None => differs.push("1".to_owned()),
            }
        }
    }

    let sizes = format!("{}_docsize", index.name);
    let source = format!("main.{} AS t", identifier(&content));
    let id = format!("t.{}", identifier(&id));
    let is_member = |id: &str| format!("{id} IN (SELECT rowid FROM main.{})", identifier(&sizes));
    let was_complete = || {
        past.query_integer(&format!("SELECT 1 FROM {source} WHERE NOT {}", is_member(&id)))
            .is_ok_and(|it| it.is_none())
    };
    let is_dropped =
        members.as_ref().is_some_and(|it| it.definition_change != DefinitionChange::Kept);
    // A view chooses its rows itself.
    if live.table(&sizes).and(live.table(&content)).is_none()
        || staged.is_some() && id_at.is_none()
        || is_dropped && was_complete()
    {
        return Ok(Some(rebuild(index)));
    }

    // `staged` is the rowid of a staged row, and `now` its id in the table.
    let rows = format!("temp.{}", identifier(&format!("undo index {}", index.name)));
    script.create(&rows, "id INTEGER UNIQUE, wanted, staged, now")?;
    let mut inserts = Inserts::new(&format!("{rows}(id, wanted)"));
    for (members, kind) in members.iter().flat_map(|it| [(it, DELETED), (it, INSERTED)]) {
        members.visit((past, history), kind, &[0], ["''"; 2], &mut |(old, new), _| {
            let ids = old.iter().chain(&new).map(|it| it[0].value());
            inserts.add(script, ids.chain([ValueRef::Integer((kind == DELETED).into())]))
        })?;
    }
    inserts.flush(script)?;
    // The entries may have spoiled any text, but the rows that others have left out stay out.
    if staged.is_none() && was_complete() {
        // The table keeps the rows that the entries have added.
        script.add(&format!("DELETE FROM {rows} WHERE NOT wanted"))?;
        script.add(&format!(
            "INSERT OR IGNORE INTO {rows}(id, wanted) SELECT {id}, 0 FROM {source} WHERE NOT {}",
            is_member(&id)
        ))?;
        let unwanted =
            format!("SELECT id FROM {rows} AS r WHERE NOT wanted AND {}", is_member("r.id"));
        let mut rest = rebuild(index);
        rest.0.push(format!("DELETE FROM main.{name} WHERE rowid IN ({unwanted})"));
        return Ok(Some(rest));
    }
    let mut sources = vec![format!("{source} WHERE {id} = r.id")];
    if let Some((staged, at)) = staged.zip(id_at) {
        let staging = &staged.staging;
        let now = format!("(SELECT {id} FROM {source} WHERE {})", staged.finds('n'));
        let [mut old, new] = ['o', 'n'].map(|side| {
            if staged.columns.contains(&at) { staged.value(side, at) } else { now.clone() }
        });
        if staged.difference.ids.iter().any(|it| it.0 == at) {
            old = format!("coalesce(s.id{at}, {old})");
        }
        let was = format!("(SELECT wanted FROM {rows} WHERE id = {old})");
        differs.extend([format!("kind <> {UPDATED}"), format!("{was} IS NOT NULL")]);
        script.add(&format!(
            "INSERT INTO {rows} SELECT NULL, coalesce({was}, kind <> {DELETED} AND {}), s.rowid, {now} \
             FROM {staging} AS s WHERE why = '' AND ({})",
            is_member(&now),
            list(differs, " OR ", |it| it)
        ))?;
        script.add_all([old, new].map(|id| {
            format!("DELETE FROM {rows} WHERE id IN (SELECT {id} FROM {staging} AS s)")
        }))?;
        sources.push(format!(
            "{staging} AS s CROSS JOIN {source} WHERE s.rowid = r.staged AND {}",
            staged.finds('o')
        ));
    }
    let outdated = format!(
        "SELECT {id} FROM {rows} AS r CROSS JOIN {source} WHERE {id} = coalesce(r.now, r.id) AND {}",
        is_member(&id)
    );
    script.add(&format!("DELETE FROM main.{name} WHERE rowid IN ({outdated})"))?;
    script.fail_if(
        &format!("EXISTS ({outdated})"),
        &format!("a change of {} has failed", index.name),
    )?;
    let [names, values] =
        ["", "t."].map(|row| list(&columns, ", ", |it| format!("{row}{}", identifier(it))));
    let rest = sources.iter().map(|source| {
        format!(
            "INSERT INTO main.{name}(rowid, {names}) SELECT {id}, {values} FROM {rows} AS r CROSS JOIN {source} \
             AND r.wanted AND NOT {}",
            is_member(&id)
        )
    });
    Ok(Some((rest.collect(), format!("{}: update the full-text index", index.name))))
}
