//! Follows the statements of a dump that hold no rows. None of them is run: it adds to the schema,
//! concerns only the session that loads the dump, or is reported as left out.

use super::engine::Engine;
use super::lexer::Kind;
use super::losses::would_lose;
use super::reader::{Head, Statement, not_plain};
use super::schema::{Column, Role, RuleKind, Schema};
use super::table_parser::{Context, before_start, ignores_case, steps_by_one};
use super::tokens::{Name, Namespace, Words};
use super::value::Type;
use crate::memory;
use crate::message::{Message, Occurrences, counted};
use std::collections::{BTreeMap, HashMap, HashSet};

/// All statements that leave something in memory, counted as in `Statement::bytes`.
const DEFINITIONS_BYTES_MAX: usize = 128 << 20;
const OF_SESSION: [&str; 12] = [
    "end",
    "set",
    "use",
    "lock",
    "unlock",
    "begin",
    "start transaction",
    "commit",
    "reset",
    "drop",
    "create database",
    "create schema",
];
/// The rows would be others if these were run.
const WRITES: [&str; 15] = [
    "insert",
    "update",
    "delete",
    "merge",
    "truncate",
    "load",
    "drop table",
    "call",
    "do",
    "with",
    "rollback",
    "rename",
    "create table",
    "create unlogged table",
    "create or replace table",
];
/// Actions of `ALTER TABLE` without which a table accepts and holds the same rows.
const HARMLESS: [&str; 12] = [
    "replica identity",
    "cluster on",
    "enable",
    "disable",
    "force",
    "set statistics",
    "set storage",
    "set compression",
    "set default",
    "comment",
    "engine",
    "add generated",
];
/// What the report names a `CREATE` by, if it has one of these words.
const OBJECTS: [&str; 6] =
    ["materialized view", "view", "trigger", "function", "procedure", "event"];

#[derive(Default)]
pub struct Definitions {
    pub schema: Schema,
    /// Where each sequence is first named, and the last number that it has handed out.
    pub sequences: HashMap<Name, (u64, Option<i64>)>,
    /// The time of each `setval` of a sequence, and its last number before.
    pub earlier_ids: HashMap<Name, Vec<(u64, Option<i64>)>>,
    /// The statements so far, apart from those with rows.
    pub time: u64,
    /// The default of the MySQL database that was created last.
    database_ignores_case: Option<bool>,
    /// An id of 0 does not ask MySQL for the next one.
    pub keeps_zeros: bool,
    /// The dump, its byte order mark or the user has named the encoding.
    pub has_encoding: bool,
    /// In bytes of the dump.
    pub longest_row: usize,
    /// An estimate of what all rows take in tables.
    pub stored_bytes: u64,
    pub types: HashMap<String, Type>,
    omissions: Vec<Message>,
    reported: HashSet<String>,
    /// Statements that come by the thousand are only counted.
    counted: BTreeMap<&'static str, Occurrences>,
    bytes: usize,
}

impl Definitions {
    pub fn follow(
        &mut self,
        engine: Engine,
        statement: &Statement,
        namespace: &Namespace,
    ) -> Result<(), Message> {
        let mut words = Words(&statement.tokens);
        let line = statement.line;
        self.time += 1;
        if words.starts("with")
            && words.has("insert into")
            && !words.has("from stdin")
            && statement.is_whole()
        {
            while words.seek("insert into") {
                let path = words.path();
                let is_qualified = path.len() > 1;
                let table = Name::new(path, namespace).ok_or_else(|| not_plain(engine, line))?;
                self.schema
                    .refuse(&Head { table, is_qualified, columns: None }, not_plain(engine, line));
            }
            return Ok(());
        }
        // A stray line makes one statement of itself and the rows behind it.
        let holds_rows = words.has("from stdin")
            || words.has("insert into") && !words.starts("create") && !words.starts("insert");
        if holds_rows {
            return Err(Message::at(
                line,
                format!("the dump is damaged before some rows: {words}"),
            ));
        }
        let sets_zone = ["set time_zone", "set timezone", "set time zone"];
        let drops_rows = words.starts("drop table") && self.has_rows(words, namespace);
        if sets_zone.iter().any(|it| words.starts(it)) && !is_utc(words) || drops_rows {
            self.leave_out(statement, namespace);
        }
        if words.starts("create database") {
            self.database_ignores_case = ignores_case(words);
        }
        if words.is_empty() || words.eat_any(&OF_SESSION).is_some() {
            return Ok(());
        }
        if let Some(kind) = counted_kind(words) {
            self.counted.entry(kind).or_default().add(line, "");
            return Ok(());
        }
        let types = std::mem::take(&mut self.types);
        let context = Context { engine, line, namespace, types: &types };
        let mut new_type = None;
        let verb = words;
        let creations = ["create table", "create unlogged table", "create or replace table"];
        let is_followed = if words.eat_any(&creations).is_some() {
            if !statement.is_whole() {
                return Err(Message::at(line, "the definition of this table is too long"));
            }
            self.create_table(&context, words)?
        } else if words.eat("alter table") {
            self.alter_table(&context, words).is_some()
        } else if words.eat_any(&["create index", "create unique index"]).is_some() {
            self.create_index(&context, verb.starts("create unique"), words).is_some()
        } else if words.eat_any(&["create sequence", "create unlogged sequence"]).is_some() {
            words.eat("if not exists");
            let name = words.name(namespace);
            name.map(|name| self.sequences.insert(name, (line, before_start(words)))).is_some()
                && steps_by_one(words)
        } else if words.eat_any(&["create domain", "create type"]).is_some() {
            let name = words.path().pop();
            let _ = words.eat("as");
            new_type = name.zip(Some(context.type_of(words)));
            false
        } else if words.eat("select") {
            self.select(&context, words).is_some()
        } else {
            words.starts("alter sequence") && words.has("owned by")
                || words.starts("alter index") && words.has("attach partition")
        };
        self.types = types;
        self.types.extend(new_type);
        let kept = if is_followed { statement.bytes } else { self.leave_out(statement, namespace) };
        self.bytes += kept;
        if self.bytes > DEFINITIONS_BYTES_MAX {
            return Err(Message::at(
                line,
                "the dump has too many definitions: dump fewer tables at a time",
            ));
        }
        memory::reserve(self.bytes)
    }

    /// Whether one of the tables that `DROP TABLE` names has rows so far.
    fn has_rows(&self, mut words: Words, namespace: &Namespace) -> bool {
        words.eat_any(&["drop table if exists", "drop table"]);
        let mut tables = words.list().filter_map(|mut it| self.schema.find(&it.name(namespace)?));
        tables.any(|at| self.schema.tables[at].rows > 0)
    }

    /// The statements that are left out, apart from the parts of tables.
    pub fn take_omissions(&mut self) -> Vec<Message> {
        let groups = self.counted.iter().map(|(kind, seen)| {
            let text = format!("left out: {kind} ({})", counted(seen.count, "statement"));
            match *kind {
                "large objects" => would_lose(seen.line, text),
                _ => Message::at(seen.line, text),
            }
        });
        std::mem::take(&mut self.omissions).into_iter().chain(groups).collect()
    }

    /// Gives about the memory that the note takes.
    fn leave_out(&mut self, statement: &Statement, namespace: &Namespace) -> usize {
        let mut words = Words(&statement.tokens);
        let mut what = words.to_string();
        if words.eat("create") {
            let mut start =
                words.until(|mut rest| rest.symbol(b'(') || rest.starts("as") || rest.starts("on"));
            let modifiers = start.until(|rest| OBJECTS.iter().any(|object| rest.starts(object)));
            if let Some(object) = start.eat_any(&OBJECTS)
                && !modifiers.has("table")
                && let Some(name) = start.name(namespace)
            {
                what = format!("the {object} {name}");
                let table = self.schema.find(&name).map(|at| &mut self.schema.tables[at]);
                if let Some(table) = table.filter(|table| object == "view" && table.rows == 0) {
                    table.role = Role::View;
                }
            }
        }
        if !self.reported.insert(what.clone()) {
            return 0;
        }
        let (line, text) = (statement.line, format!("left out: {what}"));
        self.omissions.push(match matters(Words(&statement.tokens)) {
            true => would_lose(line, text),
            false => Message::at(line, text),
        });
        2 * what.len() + 256
    }

    fn create_table(&mut self, context: &Context, mut words: Words) -> Result<bool, Message> {
        let may_exist = words.eat("if not exists");
        let Some(name) = words.name(context.namespace) else { return Ok(false) };
        if let Some(at) = self.schema.find(&name) {
            if may_exist && self.schema.tables[at].defined_columns.is_some() {
                return Ok(true);
            }
            let text = format!("{name} is defined twice, or after its rows");
            let root = self.schema.root(at);
            self.schema.tables[root].fault.get_or_insert(Message::at(context.line, text));
            return Ok(true);
        }
        let find = |schema: &Schema, mut words: Words| schema.find(&words.name(context.namespace)?);
        let whole = if words.eat("partition of") { find(&self.schema, words) } else { None };
        let items = if whole.is_some() { Some(Words(&[])) } else { words.group() };
        let Some(items) = items else {
            return Ok(false);
        };
        let parents = if words.eat("inherits") { words.group() } else { None };
        let parents =
            parents.into_iter().flat_map(Words::list).filter_map(|item| find(&self.schema, item));
        let parents: Vec<usize> = parents.chain(whole).collect();
        let at = self.schema.add_table(name, context.line);
        let is_folded = ignores_case(words).or(self.database_ignores_case).unwrap_or(true);
        self.schema.tables[at].ignores_case = is_folded;
        for parent in parents {
            let checks = self.schema.tables[parent].rules.iter();
            let checks = checks.filter(|it| whole.is_none() && matches!(it.kind, RuleKind::Check));
            let checks: Vec<_> = checks.cloned().collect();
            self.schema.tables[at].rules.extend(checks);
            for position in 0..self.schema.tables[parent].columns.len() {
                let inherited = self.schema.tables[parent].columns[position].without_stats();
                self.put_column(at, inherited)?;
            }
            let what = format!("that it inherits from {}", self.schema.tables[parent].name.bare);
            self.schema.tables[at].lose(context.line, what);
        }
        for item in items.list().filter(|item| !context.is_constraint(*item)) {
            let mut like = item;
            if like.eat("like") {
                let model = find(&self.schema, like).map(|at| &self.schema.tables[at].columns);
                let columns: Vec<_> =
                    model.into_iter().flatten().map(Column::without_options).collect();
                columns.into_iter().try_for_each(|column| self.put_column(at, column))?;
                let what = format_args!("the keys and defaults of {item}");
                match item.has("including") || context.engine == Engine::Mysql {
                    true => self.schema.tables[at].lose(context.line, what),
                    false => self.schema.tables[at].leave_out(context.line, what),
                }
                continue;
            }
            match context.column(&mut self.schema.tables[at], item) {
                Some(column) => self.put_column(at, column)?,
                None => self.schema.tables[at].lose(context.line, item),
            }
        }
        let table = &mut self.schema.tables[at];
        let constraints = items.list().filter(|item| context.is_constraint(*item));
        constraints.for_each(|item| context.constraint(table, item));
        table.defined_columns = Some(table.columns.len());
        table.role = whole.map_or(Role::Table, Role::PartitionOf);
        table.last_id = last_id(words);
        if words.has("select") {
            table.lose_data(context.line, "the rows and columns of its SELECT");
        }
        if words.has("myisam") && !std::mem::take(&mut table.foreign_keys).is_empty() {
            table.leave_out(context.line, "its foreign keys, which MyISAM ignores too");
        }
        if words.has("partition by") {
            table.leave_out(context.line, "its partitioning: it gets the rows of all partitions");
        }
        if words.has("system versioning") {
            table.leave_out(context.line, "its system versioning");
        }
        if words.has("comment") {
            table.leave_out(context.line, "its comment");
        }
        Ok(true)
    }

    /// A column that is inherited and also defined keeps its position.
    fn put_column(&mut self, table: usize, column: Column) -> Result<(), Message> {
        match self.schema.tables[table].columns.iter_mut().find(|it| it.name == column.name) {
            Some(inherited) => *inherited = column,
            None => self.schema.add_column(table, column)?,
        }
        Ok(())
    }

    fn alter_table(&mut self, context: &Context, mut words: Words) -> Option<()> {
        words.eat("if exists");
        words.eat("only");
        let name = words.name(context.namespace)?;
        // `pg_dump --clean` drops what it is about to define.
        let is_cleaning = words.starts("drop") || words.starts("alter") && words.has("drop");
        let switches = ["disable keys", "enable keys", "disable trigger all", "enable trigger all"];
        let at = self.schema.resolve(&name);
        if is_cleaning && at.is_none() || words.eat_any(&switches).is_some() {
            return Some(());
        }
        let at = at.filter(|at| self.schema.tables[*at].defined_columns.is_some())?;
        for action in words.list() {
            if self.alter(context, at, action).is_none() {
                let table = &mut self.schema.tables[at];
                let mut rest = action;
                if rest.eat_any(&["alter column", "alter"]).is_some() {
                    rest.take();
                }
                match HARMLESS.iter().any(|it| rest.starts(it)) {
                    true => table.leave_out(context.line, action),
                    false => table.lose(context.line, action),
                }
            }
        }
        Some(())
    }

    fn alter(&mut self, context: &Context, at: usize, mut words: Words) -> Option<()> {
        if words.eat("attach partition") {
            let part = self.schema.find(&words.name(context.namespace)?)?;
            let is_free = self.schema.root(part) == part && self.schema.root(at) != part;
            let part = Some(&mut self.schema.tables[part])
                .filter(|it| is_free && it.rows == 0 && it.fault.is_none())?;
            part.role = Role::PartitionOf(at);
            return Some(());
        }
        let table = &mut self.schema.tables[at];
        if words.starts("auto_increment") {
            table.earlier_ids.push((self.time, table.last_id));
            table.last_id = last_id(words);
        } else if words.eat("add") {
            if context.is_constraint(words) {
                context.constraint(table, words);
                return Some(());
            }
            // Rows that exist would get the default, and a position would move other columns.
            if table.rows > 0 || words.has("first") || words.has("after") {
                return None;
            }
            words.eat("column");
            words.eat("if not exists");
            let mut lookahead = words;
            if table.position(&lookahead.identifier()?).is_some() {
                return None;
            }
            let column = context.column(table, words)?;
            table.defined_columns = Some(table.columns.len() + 1);
            self.schema.add_column(at, column).ok()?;
        } else if words.eat_any(&["modify column", "modify"]).is_some() {
            // phpMyAdmin adds AUTO_INCREMENT so, behind the rows.
            let is_moved = words.has("first") || words.has("after");
            let column = context.column(table, words)?;
            if is_moved {
                return None;
            }
            let position = table.position(&column.name)?;
            let old = &mut table.columns[position];
            if table.rows > 0 && old.declared != column.declared {
                return None;
            }
            let has_default = old.default.is_some() || column.default.is_some();
            if has_default && old.seen.fields < table.rows {
                return None;
            }
            let name = std::mem::take(&mut old.name);
            let seen = std::mem::take(&mut old.seen);
            *old = Column { name, seen, ..column };
        } else {
            words.eat_any(&["alter column", "alter"])?;
            let position = table.position(&words.identifier()?)?;
            let column = &mut table.columns[position];
            let is_understood = match words.eat_any(&["set default", "set not null", "add"])? {
                // The earlier rows that leave the column out would get the new default.
                "set default" if column.seen.fields < table.rows => false,
                "set default" => context.set_default(column, words),
                "add" => context.set_generated(column, words, &mut words),
                _ => {
                    column.is_required = true;
                    true
                }
            };
            if !is_understood {
                return None;
            }
        }
        Some(())
    }

    fn create_index(&mut self, context: &Context, is_unique: bool, mut words: Words) -> Option<()> {
        words.eat("concurrently");
        words.eat("if not exists");
        let name = if words.starts("on") { None } else { words.identifier() };
        words.eat_any(&["on only", "on"])?;
        let at = self.schema.resolve(&words.name(context.namespace)?)?;
        let table = &mut self.schema.tables[at];
        let is_added = context.add_index(table, name, is_unique, words).is_some();
        if !is_added && is_unique {
            table.lose(context.line, format_args!("the unique index {words}"));
        }
        (is_added || is_unique).then_some(())
    }

    fn select(&mut self, context: &Context, mut words: Words) -> Option<()> {
        let function = words.path().pop()?;
        if function == "setval" {
            let mut arguments = words.group()?.list();
            let name = arguments.next()?.of_kind(Kind::Text)?.text();
            let value = arguments.next()?.integer()?;
            let last = value - i64::from(arguments.next().is_some_and(|it| it.starts("false")));
            let name = Name::in_string(name, context.namespace)?;
            let entry = self.sequences.entry(name.clone()).or_insert((context.line, None));
            self.earlier_ids.entry(name).or_default().push((self.time, entry.1.replace(last)));
        }
        matches!(function.as_str(), "setval" | "set_config").then_some(())
    }
}

/// Whether the tables would hold or accept other rows if this statement were run.
fn matters(mut words: Words) -> bool {
    let constrains = ["check", "not null", "default", "citext", "primary key", "unique"];
    let has_constraint = constrains.iter().any(|it| words.has(it));
    match words.eat_any(&["create domain", "alter domain", "create collation", "set"]) {
        Some("create collation") => words.has("deterministic"),
        // In PostgreSQL, each time that depends on the zone is asked about.
        Some("set") => words.starts("time_zone"),
        Some(_) => has_constraint,
        // A command of the client, such as `\i rows.sql`, is one name.
        None => {
            words.eat_any(&WRITES).is_some()
                || words.starts("create constraint trigger")
                || words.of_kind(Kind::Name).is_some()
        }
    }
}

/// MySQL's option `AUTO_INCREMENT=4` names the next id.
fn last_id(mut options: Words) -> Option<i64> {
    if options.seek("auto_increment") && options.symbol(b'=') {
        Some(options.integer()? - 1)
    } else {
        None
    }
}

/// Restoring the zone of the session, from a variable, counts too.
fn is_utc(setting: Words) -> bool {
    let mut zones = setting.0.iter().filter(|token| token.kind == Kind::Text);
    zones.all(|zone| matches!(zone.text(), "+00:00" | "UTC"))
}

fn counted_kind(mut words: Words) -> Option<&'static str> {
    match words.eat_any(&[
        "grant",
        "revoke",
        "alter default privileges",
        "comment",
        "alter",
        "select",
    ])? {
        "comment" => Some("comments"),
        "alter" => words.has("owner to").then_some("owners and privileges"),
        "select" => {
            let function = words.path().pop()?;
            (function.starts_with("lo_") || function == "lowrite").then_some("large objects")
        }
        _ => Some("owners and privileges"),
    }
}
