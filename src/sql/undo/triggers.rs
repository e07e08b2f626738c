//! Reads from the definitions of triggers how they write a table.

use super::difference::Difference;
use super::schema::{Object, Schema, Storage, Table};
use crate::language::quote::identifier;
use crate::language::tokens::{Token, Tokens};
use std::collections::BTreeMap;

/// The text before a trigger's first statement, and each statement with the table that it writes.
fn parts(trigger: &str) -> (&str, Vec<(String, &str)>) {
    const VERBS: [&str; 7] = ["insert", "replace", "update", "delete", "select", "values", "with"];
    let mut tokens = Tokens::new(trigger);
    tokens.find(|it| it.is("on"));
    let mut ends = Vec::new();
    while let Some(token) = tokens.next() {
        // BEGIN can also be a name.
        let is_body =
            || Tokens::new(tokens.rest()).take(1).any(|it| VERBS.iter().any(|verb| it.is(verb)));
        if token == Token::Symbol(';') || ends.is_empty() && token.is("begin") && is_body() {
            ends.push(trigger.len() - tokens.rest().len());
        }
    }
    let statements = ends.windows(2).filter_map(|it| {
        let sql = &trigger[it[0]..it[1]];
        let words = Vec::from_iter(Tokens::new(sql).take(5));
        let at = usize::from(!words[0].is("update")) + if words.get(1)?.is("or") { 3 } else { 1 };
        Some((words.get(at).filter(|_| VERBS[..4].iter().any(|it| words[0].is(it)))?.name(), sql))
    });
    (&trigger[..ends.first().copied().unwrap_or(0)], statements.collect())
}

/// The triggers that write this table.
pub(super) fn writers<'a>(schema: &'a Schema, table: &'a str) -> impl Iterator<Item = &'a Object> {
    let writes =
        move |it: &Object| parts(&it.sql).1.iter().any(|it| it.0.eq_ignore_ascii_case(table));
    schema.0.iter().filter(move |it| it.kind == "trigger" && writes(it))
}

/// Whether a trigger that writes this table fires on INSERT, UPDATE or DELETE.
pub(super) fn follows(schema: &Schema, table: &str, event: &str) -> bool {
    writers(schema, table).any(|it| fires_on(it, event))
}

pub(super) fn fires_on(trigger: &Object, event: &str) -> bool {
    Tokens::new(&trigger.sql).take_while(|it| !it.is("on")).any(|it| it.is(event))
}

/// The definition of a trigger with only its writes to these tables, if it has any.
///
/// A row that it adds to one of the tables `aligned` gets the rowid of its source, if that is free:
/// an application may join on rowids that have always been assigned in step.
pub(super) fn reduced(trigger: &Object, tables: &[&str], aligned: &[&Object]) -> Option<String> {
    let (head, statements) = parts(&trigger.sql);
    let mut body = String::new();
    for (table, sql) in statements {
        if tables.iter().any(|it| it.eq_ignore_ascii_case(&table)) {
            body += sql;
        }
        let adds = assigns_rowid(sql, &table) && !fires_on(trigger, "delete");
        if let Some(index) = aligned.iter().find(|it| adds && it.name.eq_ignore_ascii_case(&table))
        {
            // FTS3 and FTS4 ignore an update of the rowid under that name.
            let rowid = if index.module().as_deref() == Some("fts5") { "rowid" } else { "docid" };
            let table = identifier(&table);
            body += &format!(
                " UPDATE {table} SET {rowid} = new._rowid_ WHERE rowid = last_insert_rowid() \
                 AND changes() = 1 AND NOT EXISTS (SELECT 1 FROM {table} WHERE rowid = new._rowid_);"
            );
        }
    }
    (!body.is_empty()).then(|| format!("{head}{body} END"))
}

pub(super) fn names(sql: &str, name: &str) -> bool {
    Tokens::new(sql).any(|it| it.name().eq_ignore_ascii_case(name))
}

/// Whether a trigger uses this column of the row for which it fires.
pub(super) fn passes_on(trigger: &Object, column: &str) -> bool {
    let words = Vec::from_iter(Tokens::new(&trigger.sql).map(|it| it.name().to_ascii_lowercase()));
    words.windows(3).any(|it| {
        matches!((&*it[0], &*it[1]), ("old" | "new", ".")) && it[2].eq_ignore_ascii_case(column)
    })
}

fn is_rowid(name: &str) -> bool {
    let all = ["rowid", "_rowid_", "oid", "docid", "last_insert_rowid"];
    all.iter().any(|it| it.eq_ignore_ascii_case(name))
}

fn is_insert(sql: &str) -> bool {
    Tokens::new(sql).take(1).any(|it| it.is("insert") || it.is("replace"))
}

/// Whether a write to this full-text table adds a row, and leaves its rowid to SQLite.
fn assigns_rowid(sql: &str, index: &str) -> bool {
    let target = Tokens::new(sql).skip_while(|it| !it.is("into")).skip(2);
    let mut columns = target.take_while(|it| !["values", "select"].iter().any(|end| it.is(end)));
    // The column with the name of the table takes commands.
    is_insert(sql)
        && !columns.any(|it| is_rowid(&it.name()) || it.name().eq_ignore_ascii_case(index))
}

/// What the rowids of a full-text table mean to the triggers that write it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rowids {
    /// They find rows by a column, so a row may move to another rowid.
    Ignored,
    Set,
    /// They rely on those that SQLite assigns, and so cannot give a row its old one.
    Assigned,
}

pub(super) fn rowids(schema: &Schema, index: &Object) -> Rowids {
    let statements = Vec::from_iter(writers(schema, &index.name).flat_map(|it| parts(&it.sql).1));
    let is_own = |table: &str| table.eq_ignore_ascii_case(&index.name);
    let assigns = |(table, sql): &(String, &str)| is_own(table) && assigns_rowid(sql, table);
    let relies = |write: &(String, &str)| {
        let words = Vec::from_iter(Tokens::new(write.1).map(|it| it.name().to_ascii_lowercase()));
        let is_of_source = |it: &[String]| matches!((&*it[0], &*it[1]), ("old" | "new", "."));
        // A write that selects its rowids from the table itself works with any.
        let selects = |it: &[String]| is_rowid(&it[0]) && it[1] == "from" && is_own(&it[2]);
        words.windows(3).any(|it| is_rowid(&it[2]) && !is_of_source(it))
            && !assigns(write)
            && !(is_own(&write.0) && words.windows(3).any(selects))
    };
    // Without its own content, only the rowid links a row to anything.
    let matter = index.storage() != Storage::FullText || statements.iter().any(relies);
    match matter {
        false => Rowids::Ignored,
        true if statements.iter().any(assigns) => Rowids::Assigned,
        true => Rowids::Set,
    }
}

/// Gives a test of whether these triggers name a table in their writes to `index`, or a view of it.
fn reads<'a>(
    schema: &Schema,
    index: &str,
    triggers: impl Iterator<Item = &'a Object>,
) -> impl Fn(&str) -> bool {
    named_by(schema, triggers.filter_map(|it| reduced(it, &[index], &[])).collect())
}

/// The statements of triggers that write this table.
fn writes_to<'a>(schema: &'a Schema, table: &'a str) -> impl Iterator<Item = &'a str> {
    let all = writers(schema, table).flat_map(|it| parts(&it.sql).1);
    all.filter(|it| it.0.eq_ignore_ascii_case(table)).map(|it| it.1)
}

/// Whether triggers never change or remove a row of this table.
pub(super) fn only_append(schema: &Schema, table: &str) -> bool {
    writes_to(schema, table)
        .all(|it| is_insert(it) && !names(it, "replace") && !names(it, "conflict"))
}

/// Whether triggers compute the rows of `table` anew from `source`, and do not only append to it.
pub(super) fn recompute(schema: &Schema, table: &Object, source: &str) -> bool {
    let queries = writes_to(schema, &table.name).filter(|sql| names(sql, "select"));
    !table.is_full_text()
        && !only_append(schema, &table.name)
        && named_by(schema, queries.map(ToString::to_string).collect())(source)
}

/// Whether a trigger of this table writes other rows of it than the one for which it fires, which
/// it would find with `id = new.id`.
pub(super) fn writes_other_rows(trigger: &Object, table: &Table) -> bool {
    let is_key = |name: &str| {
        is_rowid(name) || table.position(name).is_some_and(|at| table.primary.contains(&at))
    };
    let finds_own = |sql: &str| {
        let condition = Tokens::new(sql).skip_while(|it| !it.is("where"));
        let words = Vec::from_iter(condition.map(|it| it.name().to_ascii_lowercase()));
        words.windows(5).any(|it| match Vec::from_iter(it.iter().map(String::as_str))[..] {
            [one, "=", "old" | "new", ".", other] | ["old" | "new", ".", one, "=", other] => {
                one == other && is_key(one)
            }
            _ => false,
        })
    };
    parts(&trigger.sql)
        .1
        .iter()
        .any(|it| it.0.eq_ignore_ascii_case(&table.name) && !finds_own(it.1))
}

/// Gives a test of whether these statements name a table, or a view of it.
fn named_by(schema: &Schema, mut texts: Vec<String>) -> impl Fn(&str) -> bool + use<> {
    let is_read = |texts: &[String], name: &str| texts.iter().any(|sql| names(sql, name));
    let views = || schema.0.iter().filter(|it| it.kind == "view");
    while let Some(view) = views().find(|it| !texts.contains(&it.sql) && is_read(&texts, &it.name))
    {
        texts.push(view.sql.clone());
    }
    move |table| is_read(&texts, table)
}

/// The tables whose writes to a full-text table survive if a row of `table` is inserted again:
/// itself, and those that its triggers then read.
pub(super) fn repeated<'a>(schema: &'a Schema, index: &'a str, table: &'a str) -> Vec<&'a str> {
    let own = writers(schema, index).filter(|it| it.table.eq_ignore_ascii_case(table));
    let is_read = reads(schema, index, own.filter(|it| fires_on(it, "insert")));
    let others = writers(schema, index).map(|it| it.table.as_str());
    others.filter(|it| is_read(it)).chain([table]).collect()
}

/// Whether the triggers fill a full-text table from another restored table, also through views,
/// but would not fire for all of its rows.
pub(super) fn misses_rows(schema: &Schema, index: &str, restored: &[Difference]) -> bool {
    let is_read = reads(schema, index, writers(schema, index));
    restored.iter().filter(|it| it.table.name != index).any(|difference| {
        let table = &difference.table.name;
        let own = || writers(schema, index).filter(|it| it.table.eq_ignore_ascii_case(table));
        let fires = |event: &str| own().any(|it| fires_on(it, event));
        let sees_updates = difference.updated == 0 || fires("update");
        is_read(table) && !(fires("insert") && fires("delete") && sees_updates)
    })
}

/// Whether the triggers for the update of any columns add as many rows as they remove. Otherwise
/// the opposite update may not take their effect back.
pub(super) fn are_balanced(schema: &Schema, index: &str) -> bool {
    let mut sums = BTreeMap::<(&str, Vec<String>), i32>::new();
    for trigger in writers(schema, index).filter(|it| fires_on(it, "update")) {
        let event = Tokens::new(&trigger.sql).skip_while(|it| !it.is("update"));
        let columns = event.take_while(|it| !it.is("on")).map(|it| it.name().to_ascii_lowercase());
        let sum = sums.entry((&trigger.table, columns.collect())).or_default();
        for (_, sql) in parts(&trigger.sql).1.iter().filter(|it| it.0.eq_ignore_ascii_case(index)) {
            let changes = Tokens::new(sql).take(3).any(|it| it.is("update") || it.is("replace"));
            // That word is also the command which removes a row without content.
            *sum += if names(sql, "delete") { -1 } else { i32::from(!changes) };
        }
    }
    sums.values().all(|sum| *sum == 0)
}
