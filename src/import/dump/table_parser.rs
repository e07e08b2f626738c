//! Reads the parts of a table's definition: columns, keys, indexes and foreign keys.

use super::column_default::DefaultValue;
use super::engine::Engine;
use super::lexer::Kind;
use super::schema::{Column, ForeignKey, Index, Rule, RuleKind, Table};
use super::tokens::{Name, Namespace, Words};
use super::value::{SERIALS, Type};
use std::collections::HashMap;

/// The keywords that end the type or the default of a column.
const OPTIONS: [&str; 34] = [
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
    "visible",
    "key",
    "serial default value",
    "no inherit",
    "deferrable",
    "not deferrable",
    "initially",
    "enforced",
    "not enforced",
    "storage",
    "compression",
    "compressed",
    "column_format",
    "engine_attribute",
    "secondary_engine_attribute",
    "without system versioning",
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
    let all = words.0;
    words.until(|rest| {
        let last = all[..all.len() - rest.0.len()].last();
        last.is_some_and(|last| !matches!(last.kind, Kind::Symbol(b'.' | b':')))
            && OPTIONS.iter().any(|option| rest.starts(option))
    })
}

/// The number before the first one that a sequence with these options hands out.
pub fn before_start(mut options: Words) -> Option<i64> {
    let has_start = options.seek("start with") || options.seek("start") || options.seek("minvalue");
    if has_start { Some(options.integer()? - 1) } else { None }
}

/// Whether these options of a sequence count as SQLite's ids do.
pub fn steps_by_one(mut options: Words) -> bool {
    !(options.seek("increment by") || options.seek("increment")) || options.integer() == Some(1)
}

/// Whether the character set or the collation among these options of MySQL ignores case. `None`:
/// they name neither.
pub fn ignores_case(options: Words) -> Option<bool> {
    let named = |keywords: &str| {
        let mut rest = options;
        rest.until(|rest| rest.starts(keywords));
        rest.eat(keywords).then(|| rest.symbol(b'='))?;
        Some(rest.take()?.text().to_ascii_lowercase())
    };
    let charset = named("character set").or_else(|| named("charset"));
    named("collate").map(|name| name.ends_with("_ci")).or(charset.map(|name| name != "binary"))
}

/// Whether this is the definition of an index that only makes queries faster.
fn is_plain_key(mut item: Words) -> bool {
    item.eat_any(&["key", "index", "fulltext", "spatial", "vector key"]).is_some()
}

impl Context<'_> {
    pub fn type_of(&self, mut words: Words) -> Type {
        let declaration = phrase(&mut words);
        let mut rest = declaration;
        let own = rest.path().pop().filter(|_| rest.is_empty()).and_then(|it| self.types.get(&it));
        own.copied().or_else(|| Type::declared(self.engine, declaration)).unwrap_or(Type::Unmatched)
    }

    /// Whether an item of `CREATE TABLE` is no column. PostgreSQL allows columns such as `key`.
    pub fn is_constraint(&self, mut item: Words) -> bool {
        let of_mysql = ["key", "index", "fulltext", "spatial", "vector key", "period for"];
        let of_all = ["constraint", "primary key", "unique", "foreign key", "check", "not null"];
        let mut exclusion = item;
        exclusion.eat("exclude") && (exclusion.starts("using") || exclusion.symbol(b'('))
            || item.eat_any(&of_all).is_some()
            || self.engine == Engine::Mysql && item.eat_any(&of_mysql).is_some()
    }

    /// The keys that the definition of the column has are added to the table.
    pub fn column(&self, table: &mut Table, mut words: Words) -> Option<Column> {
        let name = words.identifier()?;
        let declared = self.type_of(words);
        let declaration = phrase(&mut words);
        let is_serial = SERIALS.iter().any(|it| declaration.starts(it));
        let declared = Some(declared);
        let type_name = declaration.to_string();
        let mut column = Column { name, declared, type_name, is_serial, ..Column::default() };
        let unique = |name: &str| {
            let columns = vec![(name.to_owned(), false)];
            Index { line: self.line, name: None, is_unique: true, columns }
        };
        let is_unique_serial = is_serial || words.has("serial default value");
        if is_unique_serial && self.engine == Engine::Mysql && !words.has("key") {
            table.indexes.push(unique(&column.name));
        }
        let is_collated = declared.is_some_and(Type::is_text)
            && ["json", "uuid", "inet4", "inet6"].iter().all(|it| !declaration.starts(it));
        column.ignores_case = match self.engine {
            Engine::Postgres => declared == Some(Type::Text) && declaration.has("citext"),
            Engine::Mysql if !is_collated || declaration.has("binary") => false,
            Engine::Mysql => ignores_case(words).unwrap_or(table.ignores_case),
        };
        if declaration.has("zerofill") {
            table.leave_out(self.line, format_args!("the ZEROFILL of {}", column.name));
        }
        while !words.is_empty() {
            let before = words;
            let own = || vec![column.name.clone()];
            let keyword = words.eat_any(&OPTIONS);
            let is_carried = match keyword {
                Some("not null") => {
                    column.is_required = true;
                    true
                }
                Some("default") => self.set_default(&mut column, phrase(&mut words)),
                Some("primary key" | "key") => {
                    table.primary_key = own();
                    true
                }
                Some("unique") => {
                    words.eat_any(&["key", "nulls distinct"]);
                    table.indexes.push(unique(&column.name));
                    true
                }
                Some("references") => {
                    let is_kept = self.references(table, own(), &mut words).is_some();
                    if is_kept && self.engine == Engine::Mysql {
                        // Only scripts have this form, and they do not say which server ran them.
                        table.foreign_keys.pop();
                        let what = format_args!(
                            "REFERENCES in the column {}, which MySQL enforces since 9.0 and \
                             ignores before. To keep it, write it as a FOREIGN KEY clause",
                            column.name
                        );
                        table.lose(self.line, what);
                    }
                    is_kept
                }
                Some("auto_increment" | "serial default value") => {
                    column.is_serial = true;
                    true
                }
                Some("generated" | "as") => self.set_generated(&mut column, before, &mut words),
                Some("check") => self.check(table, before, &mut words).is_some(),
                Some("on update" | "comment") => phrase(&mut words).is_empty(),
                Some("collate") => !phrase(&mut words).is_empty() && self.engine == Engine::Mysql,
                Some("character set" | "charset") => {
                    if words.take().is_some_and(|it| it.text().eq_ignore_ascii_case("binary")) {
                        column.declared = Some(Type::Bytes);
                    }
                    true
                }
                // The names of constraints and the way of storing change no value.
                Some("constraint" | "srid" | "storage" | "compression" | "column_format") => {
                    words.take().is_some()
                }
                Some("null" | "visible" | "invisible" | "no inherit" | "compressed") => true,
                Some("not deferrable" | "enforced") => true,
                Some("initially") => words.take().is_some_and(|it| it.is("immediate")),
                Some("deferrable" | "not enforced" | "without system versioning") => false,
                _ => {
                    phrase(&mut words);
                    false
                }
            };
            if !is_carried {
                let option = Words(&before.0[..before.0.len() - words.0.len()]);
                let what = format_args!("{} {option}", column.name);
                let is_harmless = matches!(
                    keyword,
                    Some("default" | "on update" | "comment" | "collate" | "generated" | "as")
                );
                match is_harmless || option.has("not enforced") || option.has("versioning") {
                    true => table.leave_out(self.line, what),
                    false => table.lose(self.line, what),
                }
            }
        }
        Some(column)
    }

    /// `false`: the default is not a simple one.
    pub fn set_default(&self, column: &mut Column, expression: Words) -> bool {
        column.default = DefaultValue::parse(expression).filter(|default| match default {
            DefaultValue::Constant(_, bytes) if column.declared.is_some_and(Type::is_text) => {
                str::from_utf8(bytes).is_ok()
            }
            _ => true,
        });
        column.has_lost_default = column.default.is_none();
        if let Some(DefaultValue::Computed(sql @ "CURRENT_TIMESTAMP")) = &mut column.default {
            match column.declared {
                Some(Type::Date) => *sql = "CURRENT_DATE",
                Some(Type::Time) => *sql = "CURRENT_TIME",
                _ => {}
            }
        }
        // In MySQL, LOCALTIME has a date.
        if let Some(DefaultValue::Computed(sql @ "CURRENT_TIME")) = &mut column.default
            && column.declared == Some(Type::Timestamp)
        {
            *sql = "CURRENT_TIMESTAMP";
        }
        if let Some(DefaultValue::Sequence(name)) = &column.default {
            column.is_serial = true;
            column.sequence = Name::in_string(name, self.namespace);
        }
        column.default.is_some()
    }

    /// `whole` begins with `GENERATED` or `AS`, and `words` goes behind the clause. `false`: the
    /// column is an identity with another step than 1.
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
        words.eat_any(&["stored", "virtual", "persistent"]);
        column.last_id = before_start(group).filter(|_| is_identity);
        column.is_serial = is_identity;
        column.generated = (!is_identity).then(|| group.0.to_vec());
        let is_plain = !is_identity || steps_by_one(group);
        if is_identity && group.seek("sequence name") {
            column.sequence = group.name(self.namespace);
        }
        is_plain
    }

    pub fn constraint(&self, table: &mut Table, item: Words) {
        if self.add_constraint(table, item).is_none() {
            // The note has only the start of a long constraint.
            let is_cut = item.has("not enforced") && item.to_string().ends_with("...");
            let state = if is_cut { " NOT ENFORCED" } else { "" };
            match is_plain_key(item) || item.has("not enforced") {
                true => table.leave_out(self.line, format_args!("{item}{state}")),
                false => table.lose(self.line, format_args!("{item}{state}")),
            }
        }
    }

    /// Reads what follows `CHECK` in `whole`. `None`: rows of the dump may violate it.
    fn check(&self, table: &mut Table, whole: Words, words: &mut Words) -> Option<()> {
        let tokens = words.group()?.0.to_vec();
        words.eat("no inherit");
        if words.eat_any(&["not enforced", "not valid"]).is_some() {
            return None;
        }
        let shown = Words(&whole.0[..whole.0.len() - words.0.len()]).to_string();
        table.rules.push(Rule { line: self.line, kind: RuleKind::Check, tokens, shown });
        Some(())
    }

    fn add_constraint(&self, table: &mut Table, mut words: Words) -> Option<()> {
        let whole = words;
        // MySQL allows the word without a name.
        let has_name = words.eat("constraint") && !self.is_constraint(words);
        let mut name = if has_name { words.identifier() } else { None };
        if words.eat("check") {
            return self.check(table, whole, &mut words);
        }
        let kinds = ["primary key", "foreign key", "not null", "unique key", "unique index"];
        let kind = words.eat_any(&kinds).or_else(|| words.eat_any(&["unique", "key", "index"]))?;
        if kind == "not null" {
            let at = table.position(&words.identifier()?)?;
            // Its rows may still have NULL.
            if words.has("not valid") {
                return None;
            }
            table.columns[at].is_required = true;
            return Some(());
        }
        if !words.starts("using") && !words.starts("nulls") {
            name = words.identifier().or(name);
        }
        if kind == "foreign key" {
            let columns = words.columns()?;
            if !words.eat("references") {
                return None;
            }
            self.references(table, columns, &mut words)?;
            if !words.is_empty() {
                table.lose(self.line, format_args!("{words} in a foreign key"));
            }
            return Some(());
        }
        if kind != "primary key" {
            return self.add_index(table, name, kind != "key" && kind != "index", words);
        }
        let index = self.index(table, name, true, words)?;
        table.primary_key = index.columns.into_iter().map(|it| it.0).collect();
        Some(())
    }

    /// `words` begin with the method or the columns. `None`: the index is left out.
    pub fn add_index(
        &self,
        table: &mut Table,
        name: Option<String>,
        is_unique: bool,
        words: Words,
    ) -> Option<()> {
        let mut rest = words;
        rest.until(|mut rest| rest.symbol(b'('));
        let has_expression = { rest }
            .group()?
            .list()
            .any(|mut key| key.identifier().is_none() || key.group().is_some());
        if !is_unique || !has_expression && !rest.has("where") {
            let index = self.index(table, name, is_unique, words)?;
            table.indexes.push(index);
            return Some(());
        }
        let shown = format!("the unique index {} {rest}", name.as_deref().unwrap_or("on"));
        let kind = RuleKind::Unique(name);
        let is_alike = !words.has("nulls not distinct") && !words.has("deferrable");
        let rule = Rule { line: self.line, kind, tokens: rest.0.to_vec(), shown };
        is_alike.then(|| table.rules.push(rule))
    }

    /// `words` begin with the method or the columns. `None`: the index is not a plain one.
    fn index(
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
        words.eat_any(&["nulls not distinct", "nulls distinct"]);
        let mut has_prefix = false;
        let mut has_options = false;
        let column = |mut item: Words| {
            let name = item.identifier().filter(|name| table.position(name).is_some())?;
            // MySQL can index the first characters of a column.
            if let Some(length) = item.group() {
                has_prefix = true;
                if !matches!(length.0, [only] if only.kind == Kind::Number) {
                    return None;
                }
            }
            let order = item.eat_any(&["asc", "desc"]);
            item.eat_any(&["nulls first", "nulls last"]);
            has_options |= !item.is_empty();
            Some((name, order == Some("desc") || item.has("desc")))
        };
        let columns: Vec<_> = words.group()?.list().map(column).collect::<Option<_>>()?;
        if words.has("where") || whole.has("without overlaps") || columns.is_empty() {
            return None;
        }
        let is_deferrable = words.has("deferrable") && !words.has("not deferrable")
            || words.has("initially deferred");
        let is_stricter = has_prefix || whole.has("nulls not distinct") || is_deferrable;
        let what = format_args!("the options of the index {whole}");
        if is_unique && is_stricter {
            table.lose(self.line, what);
        } else if has_options || words.has("include") {
            table.leave_out(self.line, what);
        }
        Some(Index { line: self.line, name, is_unique, columns })
    }

    /// Reads what follows `REFERENCES`. `None`: SQLite would not enforce the same.
    fn references(&self, table: &mut Table, columns: Vec<String>, words: &mut Words) -> Option<()> {
        let parent = words.name(self.namespace)?;
        let parent_columns = words.columns().unwrap_or_default();
        let mut clauses = String::new();
        if words.eat("match") && !words.take()?.is("simple") && columns.len() > 1 {
            table.lose(self.line, format_args!("MATCH in the foreign key to {}", parent.bare));
        }
        while let Some(event) = words.eat_any(&["on delete", "on update"]) {
            let action = words.eat_any(&ACTIONS).filter(|_| words.group().is_none())?;
            clauses += &format!(" {event} {action}").to_uppercase();
        }
        let states = ["initially deferred", "not enforced"];
        let usual =
            ["deferrable", "not deferrable", "initially immediate", "enforced", "not valid"];
        while let Some(state) = words.eat_any(&states).or_else(|| words.eat_any(&usual)) {
            match state {
                "initially deferred" => clauses += " DEFERRABLE INITIALLY DEFERRED",
                "not enforced" => return None,
                _ => {}
            }
        }
        let line = self.line;
        table.foreign_keys.push(ForeignKey { line, columns, parent, parent_columns, clauses });
        Some(())
    }
}
