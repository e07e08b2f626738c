//! Keeps full-text indexes with external content in step with the restored rows.
//!
//! Such an index may hold only some rows of its table, which a rebuild would ignore. Its shadow
//! table `_docsize` shows which. So only rows whose text or membership changes are indexed again.

use super::difference::DefinitionChange;
use super::history::History;
use super::plan::Plan;
use super::schema::{Object, Reference, Schema, Storage, Table};
use super::script::{Inserts, Script};
use super::staging::{DELETED, INSERTED, Staged, UPDATED};
use super::{UndoError, list, same};
use crate::language::quote::identifier;
use crate::language::tokens::{Token, Tokens};
use crate::sqlite::Connection;
use crate::table_info;
use ferrolite_base::command::ValueRef;

/// The columns that triggers copy into full-text tables with their own content, as foreign keys.
pub(super) fn references(schema: &Schema, live: &Connection) -> Result<Vec<Reference>, UndoError> {
    let mut found = Vec::new();
    for index in schema.0.iter().filter(|it| it.storage() == Storage::FullText) {
        let triggers = schema.0.iter().filter(|it| it.kind == "trigger");
        let mut sources =
            triggers.filter_map(|it| schema.table(&it.table).zip(copied(&it.sql, &index.name)));
        // An index of several tables has ids of each.
        let only = sources.next().filter(|first| sources.all(|it| it.0 == first.0));
        let Some((parent, copied)) = only else { continue };
        let parent = Table::read(live, parent)?;
        for (column, source) in copied {
            let id =
                parent.primary.first().copied().filter(|_| source.eq_ignore_ascii_case("rowid"));
            found.extend(parent.position(&source).or(id).map(|at| Reference {
                child: index.name.clone(),
                columns: vec![if column.eq_ignore_ascii_case("docid") {
                    "rowid".into()
                } else {
                    column
                }],
                parent: parent.name.clone(),
                targets: vec![parent.columns[at].clone()],
                is_to_rowid: parent.is_rowid(&[at]),
            }));
        }
    }
    Ok(found)
}

/// The pairs `a`, `b` of `INTO table(a, ...) VALUES(new.b, ...)`, up to the first other expression.
fn copied(trigger: &str, table: &str) -> Option<Vec<(String, String)>> {
    let tokens = Vec::from_iter(Tokens::new(trigger));
    let at = tokens
        .windows(2)
        .position(|it| it[0].is("into") && it[1].name().eq_ignore_ascii_case(table))?;
    let mut lists =
        tokens[at..].split(|it| matches!(it, Token::Symbol('(' | ')'))).skip(1).step_by(2);
    let [columns, values] =
        [(); 2].map(|()| lists.next().unwrap_or_default().split(|it| *it == Token::Symbol(',')));
    let pairs = columns.zip(values).map_while(|pair| match pair {
        ([column], [row, _, source]) if row.is("new") => Some((column.name(), source.name())),
        _ => None,
    });
    Some(pairs.collect())
}

/// What is left to do when the rows are restored, and the line for the summary.
pub(super) type Rest = (Vec<String>, String);

/// Removes the rows that will change from the index, while their table still has the indexed text.
pub(super) fn begin(
    script: &mut Script<'_>,
    index: &Object,
    tables: &[&Staged<'_>],
    (plan, live): (&Plan, &Schema),
    (past, history): (&Connection, &History<'_>),
) -> Result<Option<Rest>, UndoError> {
    let Storage::IndexOf(content) = index.storage() else { return Ok(None) };
    let name = identifier(&index.name);
    let staged = tables.iter().find(|it| it.is(&content));
    let planned = plan.indexes.iter().find(|it| it.0 == index.name);
    let triggers = Vec::from_iter(live.0.iter().filter(|it| {
        it.kind == "trigger"
            && it.table.eq_ignore_ascii_case(&content)
            && Tokens::new(&it.sql).any(|it| it.name().eq_ignore_ascii_case(&index.name))
    }));
    let is_on_update =
        |it: &&Object| Tokens::new(&it.sql).take_while(|it| !it.is("on")).any(|it| it.is("update"));
    let follows_updates = triggers.is_empty() || triggers.iter().any(is_on_update);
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
    let is_concerned = staged
        .is_some_and(|it| it.difference.updated < it.difference.rows() || !differs.is_empty());
    if planned.is_none() && (triggers.is_empty() || !is_concerned) {
        return Ok(None);
    }

    let sizes = format!("{}_docsize", index.name);
    let members = planned.and_then(|it| it.1.as_ref());
    let source = format!("main.{} AS t", identifier(&content));
    let id = format!("t.{}", identifier(&id));
    let is_member = |id: &str| format!("{id} IN (SELECT rowid FROM main.{})", identifier(&sizes));
    let was_complete = || {
        past.query_integer(&format!("SELECT 1 FROM {source} WHERE NOT {}", is_member(&id)))
            .is_ok_and(|it| it.is_none())
    };
    let is_dropped = members.is_some_and(|it| it.definition_change != DefinitionChange::Kept);
    // A view chooses its rows itself.
    if live.table(&sizes).and(live.table(&content)).is_none()
        || staged.is_some() && id_at.is_none()
        || planned.is_some() && (staged.is_none() || is_dropped) && was_complete()
    {
        let rebuild = format!("INSERT INTO main.{name}({name}) VALUES('rebuild')");
        return Ok(Some((vec![rebuild], format!("{}: rebuild the full-text index", index.name))));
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
        // An index that is younger than the entries has never seen the deleted rows.
        let is_younger = Schema::read(past)?.table(&index.name).is_none();
        let was = format!("(SELECT wanted FROM {rows} WHERE id = {old})");
        differs.extend([format!("kind <> {UPDATED}"), format!("{was} IS NOT NULL")]);
        script.add(&format!(
            "INSERT INTO {rows} SELECT NULL, coalesce({was}, iif(kind = {DELETED}, {is_younger}, {})), s.rowid, {now} \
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
