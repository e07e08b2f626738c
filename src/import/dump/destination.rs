//! Decides where the values of one table of a dump go, and as which types.

use super::catalog::Existing;
use super::column_stats::Values;
use super::ddl::Definitions;
use super::engine::Engine;
use super::expression::Translator;
use super::losses::would_lose;
use super::reader::OnConflict;
use super::rules::ONLY_ASCII;
use super::schema::{Column, Table};
use super::time_form::TimeForm;
use super::tokens::Words;
use super::value::Type;
use crate::affinity::Affinity;
use crate::layout;
use crate::message::{Message, Occurrences, counted, shown};
use crate::options::{self, Options};
use crate::plan::COLUMNS_MAX;
use std::collections::HashSet;

/// A table of the database that gets rows of the dump.
pub struct Destination {
    pub name: String,
    pub rows: u64,
    /// One for each column of the dump. `None`: it is left out.
    pub(super) columns: Vec<Option<Target>>,
    pub(super) existing: Option<Existing>,
}

pub struct Target {
    pub name: String,
    pub type_name: String,
    pub(super) conversion: Type,
    /// The expression by which SQLite computes it, in place of the dump's values.
    pub(super) computed: Option<String>,
    /// The conditions without which the dump's database fails to compute it.
    pub(super) guards: Vec<String>,
    /// That of the times in an existing column.
    pub(super) form: Option<TimeForm>,
}

impl Target {
    /// The type whose form the current time gets.
    pub(super) fn clock(&self, column: &Column) -> Type {
        column.declared.unwrap_or(match &*self.type_name {
            // The other values have offsets.
            _ if self.conversion == Type::Time => Type::Instant,
            "DATE" => Type::Date,
            "TIME" => Type::Time,
            "DATETIME" | "TIMESTAMP" => Type::Timestamp,
            _ => Type::Text,
        })
    }
}

impl Destination {
    pub fn is_new(&self) -> bool {
        self.existing.is_none()
    }

    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        self.columns.iter().flatten()
    }
}

/// Makes a name that none of `taken` is. SQLite ignores the case of ASCII letters in names.
pub fn free_name(taken: &mut HashSet<String>, wanted: &str) -> String {
    // A number that starts at the count of names is soon a free one.
    let numbers = [2, 3].into_iter().chain(taken.len()..);
    let mut names =
        [wanted.to_owned()].into_iter().chain(numbers.map(|at| format!("{wanted}_{at}")));
    names.find(|name| taken.insert(name.to_ascii_lowercase())).unwrap_or_default()
}

pub struct Matcher<'a> {
    pub engine: Engine,
    pub options: &'a Options,
    pub found: &'a Definitions,
    pub notes: Vec<Message>,
    pub obstacle: Option<Message>,
    /// At least so many rows will be refused.
    pub refused: u64,
}

impl Matcher<'_> {
    pub fn destination(
        &mut self,
        table: &Table,
        name: String,
        existing: Option<Existing>,
    ) -> Destination {
        self.notes.extend(table.lost_data.iter().cloned());
        let name = existing.as_ref().map_or(name, |existing| existing.name.clone());
        let columns = match &existing {
            Some(existing) => self.existing_columns(table, existing),
            None => self.new_columns(table, &name),
        };
        if table.rows > 0 && columns.iter().all(Option::is_none) {
            let error = Message::at(table.line, format!("{name} has no column to import"));
            self.refuse(error.type_hint(&name, "skip", "leaves the table out"));
        }
        if columns.iter().flatten().count() > COLUMNS_MAX {
            let text = format!("{name} exceeds the limit of {COLUMNS_MAX} columns");
            self.refuse(Message::at(table.line, text).type_hint(&name, "skip", "leaves it out"));
        }
        Destination { name, rows: table.rows, columns, existing }
    }

    fn refuse(&mut self, error: Message) {
        self.obstacle.get_or_insert(error);
    }

    fn note(&mut self, line: u64, text: String) {
        self.notes.push(Message::at(line, text));
    }

    fn note_change(&mut self, line: u64, text: String) {
        self.notes.push(Message::at(line, text).changing());
    }

    /// The type that the user asks for. The outer `None`: the column is to be left out.
    fn chosen(&self, path: &str, column: &Column) -> Option<Option<Type>> {
        match self.options.type_of(path) {
            Some(options::Type::Skip) => None,
            Some(options::Type::Integer) if column.seen.has_only_truths() => {
                Some(Some(Type::Boolean))
            }
            Some(options::Type::Integer) => Some(Some(Type::Integer)),
            Some(options::Type::Real) => Some(Some(Type::Float)),
            Some(options::Type::Text) => Some(Some(Type::Text)),
            None => Some(None),
        }
    }

    fn new_columns(&mut self, table: &Table, name: &str) -> Vec<Option<Target>> {
        self.notes.extend(table.omissions.iter().cloned());
        if table.defined_columns.is_none() {
            let names = if table.is_positional { "numbered columns" } else { "no keys" };
            let text = format!(
                "neither the dump nor the database defines {name}, so it is created with {names} \
                 and with the types of its values"
            );
            self.note(table.line, text);
        }
        let mut taken = HashSet::new();
        let target = |column: &Column| {
            let path = format!("{name}.{}", column.name);
            let chosen = self.chosen(&path, column)?;
            if column.has_lost_default && column.seen.fields < table.rows {
                let text = format!("left out: the default of {path} in the rows without a value");
                self.notes.push(would_lose(table.line, text));
            }
            let inferred = || column.seen.inferred(self.engine, table.is_copied, None);
            let mut conversion = chosen.or(column.declared).unwrap_or_else(inferred);
            let inexact = column.seen.inexact.named.first();
            if let Some((line, value)) =
                inexact.filter(|_| conversion.is_number() && chosen.is_none())
            {
                let text = format!("{path} is TEXT, because {value} would lose digits as a number");
                let note = Message::at(*line, text).changing();
                self.notes.push(note.type_hint(&path, "REAL", "stores numbers"));
                conversion = Type::Text;
            }
            let own = free_name(&mut taken, &column.name);
            if own != column.name {
                self.note_change(
                    table.line,
                    format!("{path} is called {own}: SQLite ignores case in names"),
                );
            }
            self.check_nulls(table, column, &path, conversion);
            self.report_values(table, column, &path, conversion, None);
            let type_name = conversion.sql().to_owned();
            Some(Target {
                name: own,
                type_name,
                conversion,
                computed: None,
                guards: Vec::new(),
                form: None,
            })
        };
        let mut targets: Vec<_> = table.columns.iter().map(target).collect();
        self.compute(table, name, &mut targets);
        targets
    }

    /// Gives the computed columns their expressions. Each may use those before it.
    fn compute(&mut self, table: &Table, name: &str, targets: &mut [Option<Target>]) {
        let columns = table.columns.iter().enumerate();
        let waiting = columns.filter_map(|(at, column)| {
            Some((at, Words(column.generated.as_ref()?), targets[at].take()?))
        });
        for (at, words, mut target) in waiting.collect::<Vec<_>>() {
            let column = &table.columns[at];
            let may_compute = column.declared == Some(target.conversion)
                && targets.iter().any(Option::is_some)
                && !table.primary_key.iter().any(|key| table.position(key) == Some(at));
            let mut translator = Translator::new(self.engine, table, targets, &self.found.types);
            let sql = translator.value_of(column, words);
            target.computed = sql.filter(|_| may_compute && !translator.is_weaker);
            let has_values = column.seen.fields > 0;
            if target.computed.is_none() {
                let what = if has_values { "the expression of" } else { "the computed column" };
                let text = format!("left out: {what} {name}.{}, AS ({words})", column.name);
                self.notes.push(would_lose(table.line, text));
            } else {
                target.guards = translator.guards.unwrap_or_default();
                if translator.folds {
                    let text = format!("SQLite computes {name}.{} {ONLY_ASCII}", column.name);
                    self.note(table.line, text);
                }
            }
            targets[at] = (has_values || target.computed.is_some()).then_some(target);
        }
    }

    /// The form that the times of an existing column get. `sample` is one that it has.
    fn time_form(
        &mut self,
        line: u64,
        path: &str,
        type_name: &str,
        sample: &str,
    ) -> Option<TimeForm> {
        let is_number = matches!(Affinity::of(type_name), Affinity::Integer | Affinity::Real);
        let form = TimeForm::of(sample).filter(|_| !is_number || !sample.is_empty());
        if form.is_none() {
            let own = if is_number || sample == "0" { "numbers".to_owned() } else { shown(sample) };
            let text = format!(
                "{path} holds times as {own}, but gets texts such as 2024-01-05 10:00:00, which \
                 must be converted afterwards"
            );
            self.notes.push(would_lose(line, text));
        }
        form
    }

    /// Finds the NULLs that a new table would refuse.
    fn check_nulls(&mut self, table: &Table, column: &Column, path: &str, conversion: Type) {
        let is_key = table.primary_key.iter().any(|it| it.eq_ignore_ascii_case(&column.name));
        let is_rowid = is_key && table.primary_key.len() == 1 && conversion.is_integer();
        let is_required = is_key || column.is_required && column.generated.is_none();
        let has_default = column.default.as_ref().and_then(|it| it.sql(self.engine, conversion));
        let omitted = table.rows.saturating_sub(column.seen.fields);
        let count = column.seen.nulls.count + if has_default.is_some() { 0 } else { omitted };
        if count == 0 || !is_required || is_rowid || table.on_conflict != OnConflict::Fail {
            return;
        }
        let text = format!("{path} is NOT NULL, but has no value in {}", counted(count, "row"));
        let nulls = &column.seen.nulls;
        let message = Message::at(if nulls.any() { nulls.line } else { table.line }, text);
        self.refused = self.refused.max(count);
        match self.options.keeps_going {
            true => self.notes.push(message.changing()),
            false => self.refuse(message.hint("keep_going", "yes", "leaves out bad rows")),
        }
    }

    fn existing_columns(&mut self, table: &Table, existing: &Existing) -> Vec<Option<Target>> {
        let name = &existing.name;
        let all = &existing.columns;
        let stored: Vec<usize> =
            (0..all.len()).filter(|at| !existing.generated.contains(at)).collect();
        let order = match table.columns.len() {
            _ if !table.is_positional => Vec::new(),
            count if count == stored.len() => stored.clone(),
            count if count == all.len() => (0..count).collect(),
            count => {
                let values = counted(count as u64, "value");
                let columns = counted(all.len() as u64, "column");
                let text =
                    format!("the rows have {values}, and {name} has {columns}. {}", self.naming());
                self.refuse(Message::at(table.line, text));
                return table.columns.iter().map(|_| None).collect();
            }
        };
        if table.is_positional {
            self.note_positions(table, name);
        } else if table.defined_columns.is_some() {
            self.note(table.line, format!("{name} exists, so it keeps its definition"));
        }
        if table.rows > 0 && existing.has_rows {
            let text = format!(
                "{name} has rows already, and gets those of the dump in addition. If a \
                 migration has made them, delete them first"
            );
            self.note(table.line, text);
        }
        if table.rows > 0 && !["public", ""].contains(&&*table.name.namespace.schema) {
            let note =
                Message::at(table.line, format!("the rows of {} go into {name}", table.name));
            self.notes.push(note.type_hint(name, "skip", "leaves them out"));
        }
        let mut filled = HashSet::new();
        let target = |(position, column): (usize, &Column)| {
            let at = order.get(position).copied().or_else(|| layout::find(all, &column.name));
            let shown_name =
                at.filter(|_| table.is_positional).map_or(&column.name, |at| &all[at].name);
            let path = format!("{name}.{shown_name}");
            let chosen = self.chosen(&path, column)?;
            if column.seen.fields == 0 {
                return None;
            }
            if at.is_some_and(|at| existing.generated.contains(&at)) {
                self.note_change(
                    table.line,
                    format!("left out: the values of {path}, which SQLite computes"),
                );
                return None;
            }
            let Some(own) = at.filter(|at| filled.insert(*at)).map(|at| &all[at]) else {
                let error =
                    Message::at(table.line, format!("{name} has no column {}", column.name));
                self.refuse(error.type_hint(&path, "skip", "leaves it out"));
                return None;
            };
            let affinity = Affinity::of(&own.type_name);
            let inferred = || column.seen.inferred(self.engine, table.is_copied, Some(affinity));
            let conversion = match chosen.or(column.declared).unwrap_or_else(inferred) {
                number if number.is_number() && affinity == Affinity::Text => Type::Text,
                Type::Text | Type::Padded
                    if own.type_name == "CHAR(32)" && column.seen.has_only_uuids() =>
                {
                    self.note_change(
                        table.line,
                        format!("{path} gets its UUIDs without hyphens, to fit CHAR(32)"),
                    );
                    Type::HexUuid
                }
                other => other,
            };
            self.report_values(table, column, &path, conversion, Some(&own.type_name));
            let has_times = matches!(conversion, Type::Timestamp | Type::Instant)
                || column.declared.is_none()
                    && (conversion == Type::Time || own.type_name.contains("TIME"))
                    && column.seen.not_numbers.sample.contains('-');
            let sample = at.and_then(|at| existing.times.get(at)).map_or("", String::as_str);
            let form = (has_times
                && (column.seen.not_numbers.any() || column.seen.current_times.any()))
            .then(|| self.time_form(table.line, &path, &own.type_name, sample));
            let (name, type_name) = (own.name.clone(), own.type_name.clone());
            Some(Target {
                name,
                type_name,
                conversion,
                computed: None,
                guards: Vec::new(),
                form: form.flatten(),
            })
        };
        let targets = table.columns.iter().enumerate().map(target).collect();
        let unfilled = stored.iter().filter(|at| !filled.contains(at)).map(|at| &*all[*at].name);
        let unfilled = unfilled.collect::<Vec<_>>().join(", ");
        if table.rows > 0 && !unfilled.is_empty() {
            self.note(
                table.line,
                format!("these columns of {name} get their default values: {unfilled}"),
            );
        }
        targets
    }

    /// A dump has the order of another database's table, which an ORM need not have kept.
    fn note_positions(&mut self, table: &Table, name: &str) {
        let naming = self.naming();
        if self.options.header == Some(0) || table.columns.len() == 1 {
            let text = format!("the values go into the columns of {name} by position. {naming}");
            return self.note(table.line, text);
        }
        let text = format!("{name} may have its columns in another order than the dump. {naming}");
        let question = Message::at(table.line, text).question();
        self.notes.push(question.hint("header", 0, "fills the columns by position"));
    }

    fn naming(&self) -> &'static str {
        match self.engine {
            Engine::Postgres => "pg_dump --column-inserts names the columns",
            Engine::Mysql => "mysqldump --complete-insert names the columns",
        }
    }

    /// Notes the values that do not arrive as what they were.
    fn report_values(
        &mut self,
        table: &Table,
        column: &Column,
        path: &str,
        conversion: Type,
        existing_type: Option<&str>,
    ) {
        let is_existing = existing_type.is_some();
        let seen = &column.seen;
        let affinity = Affinity::of(existing_type.unwrap_or(conversion.sql()));
        let of = &column.type_name;
        let engine = self.engine.name();
        // MariaDB writes a BLOB like a text. A new column without a definition is certain to be
        // one only if the encoding of texts is known.
        let is_binary = matches!(conversion, Type::Bits | Type::Bytes | Type::Opaque)
            && (column.declared.is_some()
                || is_existing
                || self.found.has_encoding
                || seen.binaries > 0);
        if let Some(mut error) = seen.undecodable.as_deref().filter(|_| !is_binary).cloned() {
            error.text = format!("{path}: {}", error.text);
            self.refuse(match conversion {
                Type::Bytes => error.hint("encoding", "utf-8", "stores the column as BLOBs"),
                _ => error,
            });
        }
        let fate =
            format!("is stored as it is written, though {engine} would convert or refuse it");
        self.notes.extend(first(&seen.unconverted, path, &fate).map(Message::question));
        if seen.current_times.any() {
            let values = counted(seen.current_times.count, "value");
            let text = format!("{path}: the current time is that of the import, in UTC ({values})");
            self.note_change(seen.current_times.line, text);
        }
        if column.is_serial && self.engine == Engine::Mysql && !self.found.keeps_zeros {
            let fate = "stays 0. Without NO_AUTO_VALUE_ON_ZERO, MySQL gives such a row the next id";
            self.notes.extend(first(&seen.zeros, path, fate).map(Message::question));
        }
        let is_shown = seen.has_both_truths()
            || existing_type.is_some_and(|it| affinity == Affinity::Integer || it.contains("BOOL"));
        let is_given = column.declared.is_some() || self.options.type_of(path).is_some();
        if conversion == Type::Boolean && !is_shown && !is_given {
            let question = first(&seen.not_numbers, path, "may be a boolean or a letter");
            self.notes.extend(question.map(|it| {
                let it = it.question().type_hint(path, "INTEGER", "stores t as 1 and f as 0");
                it.type_hint(path, "TEXT", "keeps the letter")
            }));
        }
        if conversion == Type::Opaque {
            let text =
                format!("{path} has the type {of}, and keeps the bytes that {engine} writes");
            self.note(table.line, text);
        }
        if matches!(conversion, Type::Boolean | Type::Bits | Type::Bytes | Type::Opaque) {
            return;
        }
        if conversion == Type::Unmatched {
            self.note(
                table.line,
                format!("{path} has the type {of}, and keeps the text that {engine} writes"),
            );
        }
        if affinity.is_numeric() || conversion == Type::AsWritten || conversion.is_number() {
            self.each(&seen.inexact, path, "loses digits as a number");
        }
        if affinity == Affinity::Real {
            self.each(&seen.wide, path, "can lose digits as a REAL");
        }
        if affinity.is_numeric() {
            self.each(&seen.respelled, path, "becomes a number, and loses its spelling");
        }
        let expects_numbers = matches!(affinity, Affinity::Integer | Affinity::Real)
            || column.declared.is_some_and(Type::is_number) && conversion.is_number();
        if expects_numbers {
            // SQLite has no NaN, and `time_form` asks about times.
            let is_open = seen.not_numbers.sample != "NaN"
                && !matches!(conversion, Type::Timestamp | Type::Instant)
                && self.options.type_of(path).is_none();
            let note = first(&seen.not_numbers, path, "is not a number, and is stored as it is");
            self.notes.extend(note.map(|note| Message { is_question: is_open, ..note }));
        }
        let fate = "stays a text that SQLite's date functions do not read";
        self.notes.extend(first(&seen.bad_times, path, fate));
    }

    /// Asks about values that a column of numbers changes, or names them once it has a type.
    fn each(&mut self, values: &Values, path: &str, fate: &str) {
        if let Some((line, value)) = values.named.first()
            && self.options.type_of(path).is_none()
        {
            let count = counted(values.count, "such value");
            let question = Message::at(*line, format!("{path}: {value:?} {fate} ({count})"));
            let question = question.changing().question();
            let question = question.type_hint(path, "REAL", "stores the numbers all the same");
            return self.notes.push(question.type_hint(path, "skip", "leaves the column out"));
        }
        for (line, value) in &values.named {
            self.note_change(*line, format!("{path}: {value:?} {fate}"));
        }
        let more = values.count - values.named.len() as u64;
        if let Some((line, _)) = values.named.last().filter(|_| more > 0) {
            self.note_change(*line, format!("{path}: each of {more} later values {fate}"));
        }
    }
}

/// A note on the first of some values, if there are any.
fn first(seen: &Occurrences, path: &str, fate: &str) -> Option<Message> {
    let value = shown(&seen.sample);
    let count = counted(seen.count, "such value");
    seen.any()
        .then(|| Message::at(seen.line, format!("{path}: {value} {fate} ({count})")).changing())
}
