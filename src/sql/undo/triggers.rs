//! Reads from the definitions of triggers how they write a full-text table.

use super::difference::Difference;
use super::schema::{Object, Schema};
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

fn fires_on(trigger: &Object, event: &str) -> bool {
    Tokens::new(&trigger.sql).take_while(|it| !it.is("on")).any(|it| it.is(event))
}

/// The definition of a trigger with only its writes to these tables, if it has any.
pub(super) fn reduced(trigger: &Object, tables: &[&str]) -> Option<String> {
    let (head, mut statements) = parts(&trigger.sql);
    statements.retain(|it| tables.iter().any(|name| name.eq_ignore_ascii_case(&it.0)));
    let body = String::from_iter(statements.iter().map(|it| it.1));
    (!body.is_empty()).then(|| format!("{head}{body} END"))
}

fn names(sql: &str, name: &str) -> bool {
    Tokens::new(sql).any(|it| it.name().eq_ignore_ascii_case(name))
}

fn names_rowid(sql: &str) -> bool {
    ["rowid", "_rowid_", "oid", "docid", "last_insert_rowid"].iter().any(|it| names(sql, it))
}

/// What the rowids of a full-text table mean to the triggers that write it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rowids {
    /// They name none, so a row may move to another one.
    Ignored,
    Set,
    /// They rely on those that SQLite assigns, and so cannot give a row its old one.
    Assigned,
}

pub(super) fn rowids(schema: &Schema, index: &str) -> Rowids {
    let mut statements = writers(schema, index).flat_map(|it| parts(&it.sql).1);
    let assigns = |(table, sql): (String, &str)| {
        let inserts = Tokens::new(sql).take(1).any(|it| it.is("insert") || it.is("replace"));
        inserts && table.eq_ignore_ascii_case(index) && !names_rowid(sql)
    };
    match writers(schema, index).any(|it| names_rowid(&it.sql)) {
        false => Rowids::Ignored,
        true if statements.any(assigns) => Rowids::Assigned,
        true => Rowids::Set,
    }
}

/// Whether the triggers fill a full-text table from the table of this difference, also through
/// views, but would not fire for all of its rows.
pub(super) fn misses_rows(schema: &Schema, index: &str, difference: &Difference) -> bool {
    let table = &difference.table.name;
    let mut texts = Vec::from_iter(writers(schema, index).filter_map(|it| reduced(it, &[index])));
    let is_read = |texts: &[String], name: &str| texts.iter().any(|sql| names(sql, name));
    let views = || schema.0.iter().filter(|it| it.kind == "view");
    while let Some(view) = views().find(|it| !texts.contains(&it.sql) && is_read(&texts, &it.name))
    {
        texts.push(view.sql.clone());
    }
    let fires = |event: &str| {
        writers(schema, index).any(|it| it.table.eq_ignore_ascii_case(table) && fires_on(it, event))
    };
    let sees_updates = difference.updated == 0 || fires("update");
    is_read(&texts, table) && !(fires("insert") && fires("delete") && sees_updates)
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
