//! Reads the parts of a table's definition: columns, keys, indexes and foreign keys.

use super::column_default::DefaultValue;
use super::engine::Engine;
use super::lexer::Kind;
use super::schema::{Column, ForeignKey, Index, Table};
use super::tokens::{Name, Namespace, Words};
use super::value::Type;
use std::collections::HashMap;

/// The keywords that end the type or the default of a column.
const OPTIONS: [&str; 18] = [
    "not null",
    "null",
    "default",
    "primary key",
    "unique",
    "references",
    "check",
    "constraint",
    "collate",
    "generated",
    "as",
    "auto_increment",
    "on update",
    "comment",
    "character set",
    "charset",
    "invisible",
    "srid",
];
const ACTIONS: [&str; 5] = ["cascade", "restrict", "no action", "set null", "set default"];

/// What a statement is read with.
pub struct Context<'a> {
    pub engine: Engine,
    pub line: u64,
    pub namespace: &'a Namespace,
    /// The domains and enums of PostgreSQL, by their bare names.
    pub types: &'a HashMap<String, Type>,
}

/// The next token, and those behind it up to an option of the column.
fn phrase<'a>(words: &mut Words<'a>) -> Words<'a> {
    let count = words.0.len();
    words.until(|rest| rest.0.len() < count && OPTIONS.iter().any(|option| rest.starts(option)))
}

/// Whether these options of a sequence count as SQLite's ids do.
pub fn steps_by_one(mut options: Words) -> bool {
    !options.seek("increment by") || options.integer() == Some(1)
}

impl Context<'_> {
    pub fn type_of(&self, mut words: Words) -> Type {
        let declaration = phrase(&mut words);
        let named = || self.types.get(&{ declaration }.path().pop()?).copied();
        Type::declared(self.engine, declaration).or_else(named).unwrap_or(Type::Unmatched)
    }

    /// Whether an item of `CREATE TABLE` is no column. PostgreSQL allows columns such as `key`.
    pub fn is_constraint(&self, mut item: Words) -> bool {
        let of_mysql = ["key", "index", "fulltext", "spatial", "vector key", "period for"];
        item.eat_any(&["constraint", "primary key", "unique", "foreign key", "check"]).is_some()
            || self.engine == Engine::Mysql && item.eat_any(&of_mysql).is_some()
    }

    /// The keys that the definition of the column has are added to the table.
    pub fn column(&self, table: &mut Table, mut words: Words) -> Option<Column> {
        let name = words.identifier()?;
        let (declared, declaration) = (self.type_of(words), phrase(&mut words));
        let is_serial =
            ["serial", "bigserial", "smallserial"].iter().any(|it| declaration.starts(it));
        let (declared, type_name) = (Some(declared), declaration.to_string());
        let mut column = Column { name, declared, type_name, is_serial, ..Column::default() };
        if declaration.has("citext") || declaration.has("zerofill") {
            let what = format_args!(
                "the type {declaration} of {}: its values are plain ones",
                column.name
            );
            table.leave_out(self.line, what);
        }
        while !words.is_empty() {
            let (before, own) = (words, || vec![column.name.clone()]);
            let is_carried = match words.eat_any(&OPTIONS) {
                Some("not null") => {
                    column.is_required = true;
                    true
                }
                Some("default") => self.set_default(&mut column, phrase(&mut words)),
                Some("primary key") => {
                    table.primary_key = own();
                    true
                }
                Some("unique") => {
                    let columns = vec![(column.name.clone(), false)];
                    table.indexes.push(Index {
                        line: self.line,
                        name: None,
                        is_unique: true,
                        columns,
                    });
                    true
                }
                Some("references") => self.references(table, own(), &mut words).is_some(),
                Some("auto_increment") => {
                    column.is_serial = true;
                    true
                }
                Some("generated" | "as") => self.set_generated(&mut column, before, &mut words),
                Some("check" | "on update" | "comment") => phrase(&mut words).is_empty(),
                // MySQL names the collation of most columns, so one note covers them all.
                Some("collate") => !phrase(&mut words).is_empty() && self.engine == Engine::Mysql,
                Some("null" | "invisible") => true,
                _ => {
                    phrase(&mut words);
                    true
                }
            };
            if !is_carried {
                let option = Words(&before.0[..before.0.len() - words.0.len()]);
                table.leave_out(self.line, format_args!("{} {option}", column.name));
            }
        }
        Some(column)
    }

    /// `false`: the default is not a simple one.
    pub fn set_default(&self, column: &mut Column, expression: Words) -> bool {
        column.default = DefaultValue::parse(expression);
        if let Some(DefaultValue::Computed(sql @ "CURRENT_TIMESTAMP")) = &mut column.default {
            match column.type_name.split(' ').next() {
                Some("date") => *sql = "CURRENT_DATE",
                Some("time") => *sql = "CURRENT_TIME",
                _ => {}
            }
        }
        if let Some(DefaultValue::Sequence(name)) = &column.default {
            (column.is_serial, column.sequence) = (true, Name::in_string(name, self.namespace));
        }
        column.default.is_some()
    }

    /// `whole` begins with `GENERATED` or `AS`, and `words` goes behind the clause. `false`: the
    /// column is computed, or an identity with another step than 1.
    pub fn set_generated<'a>(
        &self,
        column: &mut Column,
        whole: Words<'a>,
        words: &mut Words<'a>,
    ) -> bool {
        *words = whole;
        words.eat_any(&["generated always as", "generated by default as", "generated", "as"]);
        let is_identity = words.eat("identity");
        let mut group = words.group().unwrap_or(Words(&[]));
        (column.is_serial, column.is_generated) = (is_identity, !is_identity);
        let is_plain = is_identity && steps_by_one(group);
        if is_identity && group.seek("sequence name") {
            column.sequence = group.name(self.namespace);
        }
        is_plain
    }

    pub fn constraint(&self, table: &mut Table, item: Words) {
        if self.add_constraint(table, item).is_none() {
            table.leave_out(self.line, item);
        }
    }

    fn add_constraint(&self, table: &mut Table, mut words: Words) -> Option<()> {
        let mut name = words.eat("constraint").then(|| words.identifier()).flatten();
        let kinds = ["primary key", "foreign key", "not null", "unique key", "unique index"];
        let kind = words.eat_any(&kinds).or_else(|| words.eat_any(&["unique", "key", "index"]))?;
        if kind == "not null" {
            let at = table.position(&words.identifier()?)?;
            table.columns[at].is_required = true;
            return Some(());
        }
        if !words.starts("using") && !words.starts("nulls not distinct") {
            name = words.identifier().or(name);
        }
        if kind == "foreign key" {
            let columns = words.columns()?;
            return words.eat("references").then(|| self.references(table, columns, &mut words))?;
        }
        let index = self.index(table, name, kind != "key" && kind != "index", words)?;
        match kind {
            "primary key" => table.primary_key = index.columns.into_iter().map(|it| it.0).collect(),
            _ => table.indexes.push(index),
        }
        Some(())
    }

    /// `words` begin with the method or the columns. `None`: the index is not a plain one.
    pub fn index(
        &self,
        table: &mut Table,
        name: Option<String>,
        is_unique: bool,
        mut words: Words,
    ) -> Option<Index> {
        let whole = words;
        if words.eat("using") {
            words.eat_any(&["btree", "hash"])?;
        }
        words.eat("nulls not distinct");
        let (mut has_prefix, mut has_options) = (false, false);
        let column = |mut item: Words| {
            let name = item.identifier().filter(|name| table.position(name).is_some())?;
            // MySQL can index the first characters of a column.
            if let Some(length) = item.group() {
                has_prefix = true;
                matches!(length.0, [only] if only.kind == Kind::Number).then_some(())?;
            }
            let order = item.eat_any(&["asc", "desc"]);
            item.eat_any(&["nulls first", "nulls last"]);
            has_options |= !item.is_empty();
            Some((name, order == Some("desc") || item.has("desc")))
        };
        let columns: Vec<_> = words.group()?.list().map(column).collect::<Option<_>>()?;
        if words.has("where") || words.has("without overlaps") || columns.is_empty() {
            return None;
        }
        let is_stricter = has_prefix || whole.has("nulls not distinct") || words.has("deferrable");
        if is_unique && is_stricter || has_options || words.has("include") {
            table.leave_out(self.line, format_args!("the options of the index {whole}"));
        }
        Some(Index { line: self.line, name, is_unique, columns })
    }

    /// Reads what follows `REFERENCES`.
    fn references(&self, table: &mut Table, columns: Vec<String>, words: &mut Words) -> Option<()> {
        let parent = words.name(self.namespace)?;
        let (parent_columns, mut clauses) = (words.columns().unwrap_or_default(), String::new());
        if words.eat("match") && !words.take()?.is("simple") && columns.len() > 1 {
            table.leave_out(self.line, format_args!("MATCH in the foreign key to {}", parent.bare));
        }
        while let Some(event) = words.eat_any(&["on delete", "on update"]) {
            let action = words.eat_any(&ACTIONS).filter(|_| words.group().is_none())?;
            clauses += &format!(" {event} {action}").to_uppercase();
        }
        if words.eat("deferrable initially deferred") {
            clauses += " DEFERRABLE INITIALLY DEFERRED";
        }
        let line = self.line;
        table.foreign_keys.push(ForeignKey { line, columns, parent, parent_columns, clauses });
        Some(())
    }
}
