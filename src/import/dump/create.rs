//! Writes the SQL that creates the missing tables of a dump, and that continues their ids.

use super::column_default::DefaultValue;
use super::ddl::Definitions;
use super::destination::{Destination, Target, free_name};
use super::engine::Engine;
use super::indexes::{Build, DEFERRED_ROWS_MIN, missing};
use super::losses::would_lose;
use super::schema::{Column, ForeignKey, Index, RuleKind, Table};
use super::tokens::Name;
use crate::layout;
use crate::message::Message;
use ferrolite_sql::language::quote::{identifier, literal};
use std::collections::HashSet;

pub struct Creator<'a> {
    pub engine: Engine,
    pub found: &'a Definitions,
    /// One for each table of the dump. `None`: it is not imported.
    pub destinations: &'a [Option<Destination>],
    /// The names of all tables and indexes, in lower case.
    pub taken: HashSet<String>,
    pub statements: Vec<String>,
    pub builds: Vec<Build>,
    pub closing: Vec<String>,
    pub notes: Vec<Message>,
    /// The sequences that the ids of a table continue.
    pub continued: HashSet<Name>,
    /// A column of a new table ignores case.
    pub folds: bool,
}

/// What these columns of the dump are in the database. `None`: one of them is left out.
fn targets<'a, 'b>(
    table: &Table,
    destination: &'a Destination,
    names: impl IntoIterator<Item = &'b String>,
) -> Option<Vec<&'a Target>> {
    names.into_iter().map(|name| destination.columns[table.position(name)?].as_ref()).collect()
}

/// What a counter was at a time. `earlier` has the time of each change and the value before it.
fn value_at(time: u64, earlier: &[(u64, Option<i64>)], last: Option<i64>) -> Option<i64> {
    earlier.iter().find(|(changed, _)| *changed > time).map_or(last, |(_, before)| *before)
}

/// The user has chosen to import the one table without the other.
const PARENT_LEFT_OUT: &str = "that table is not imported";

fn listed(targets: &[&Target]) -> String {
    targets.iter().map(|target| identifier(&target.name)).collect::<Vec<_>>().join(", ")
}

fn may_wait(table: &Table, index: &Index) -> bool {
    !index.is_unique && table.rows >= DEFERRED_ROWS_MIN
}

impl Creator<'_> {
    pub fn add(&mut self, table: &Table, destination: &Destination) {
        let id = match &destination.existing {
            None => self.create(table, destination),
            Some(existing) => {
                // An earlier import may have been killed before it built them.
                let deferred = table.indexes.iter().filter(|index| may_wait(table, index));
                deferred.for_each(|index| self.index(table, destination, index));
                let key = existing.primary_key.first().filter(|_| existing.has_autoincrement);
                key.cloned()
            }
        };
        let Some(id) = id else { return };
        // A dump of data alone does not say whose a sequence is, but PostgreSQL's name for it does.
        let usual = Name { bare: format!("{}_{id}_seq", table.name.bare), ..table.name.clone() };
        let column = table.position(&id).map(|at| &table.columns[at]);
        let sequence = column.and_then(|it| it.sequence.clone()).unwrap_or(usual);
        let last_at = |time: u64| {
            let last = self.found.sequences.get(&sequence).and_then(|(_, last)| *last);
            let earlier = self.found.earlier_ids.get(&sequence).map_or(&[][..], Vec::as_slice);
            let last = value_at(time, earlier, last).or(column.and_then(|it| it.last_id));
            last.or(value_at(time, &table.earlier_ids, table.last_id)).filter(|last| *last > 0)
        };
        // Rows without an id are numbered from where the counter stands at the first of them.
        let gaps = column.map_or(table.filled, |it| it.seen.gaps);
        let (from, to) = gaps.unwrap_or((u64::MAX, u64::MAX));
        let first = last_at(from);
        let middle = last_at(to);
        let last = last_at(u64::MAX);
        let name = literal(&destination.name);
        let raise = |last: i64| {
            format!(
                "UPDATE sqlite_sequence SET seq = max(seq, {last}) WHERE name = {name}; \
                 INSERT INTO sqlite_sequence(name, seq) SELECT {name}, {last} \
                 WHERE {name} NOT IN (SELECT name FROM sqlite_sequence)"
            )
        };
        self.statements.extend(first.map(|first| match destination.is_new() {
            true => format!("INSERT INTO sqlite_sequence(name, seq) VALUES({name}, {first})"),
            false => raise(first),
        }));
        self.closing.extend(last.filter(|_| last != first).map(raise));
        let has_given = column.is_some_and(|it| it.seen.fields > it.seen.nulls.count);
        let cause = match self.continued.insert(sequence) {
            false => "another table uses the same sequence",
            true if first != middle => "the script changes the counter between them",
            true if has_given && self.engine == Engine::Postgres => "other rows have an id",
            true => return,
        };
        if gaps.is_some() {
            let text = format!(
                "{}.{id}: rows without an id may get other ids than in {}, because {cause}. SQLite \
                 continues from the highest id of the table",
                destination.name,
                self.engine.name()
            );
            self.notes.push(would_lose(table.line, text));
        }
    }

    fn leave_out(&mut self, line: u64, destination: &Destination, what: String) {
        self.notes.push(Message::at(line, format!("left out of {}: {what}", destination.name)));
    }

    fn lose(&mut self, line: u64, destination: &Destination, what: String) {
        self.notes.push(would_lose(line, format!("left out of {}: {what}", destination.name)));
    }

    /// In MySQL the name of an index belongs to its table, and is often that of a column.
    fn index_name(&mut self, destination: &Destination, own: String, is_given: bool) -> String {
        let is_local = self.engine == Engine::Mysql || !is_given;
        let wanted = match is_local && !own.starts_with(&destination.name) {
            true => format!("{}_{own}", destination.name),
            false => own,
        };
        identifier(&free_name(&mut self.taken, &wanted))
    }

    /// Gives the name of the column with `AUTOINCREMENT`, if there is one.
    fn create(&mut self, table: &Table, destination: &Destination) -> Option<String> {
        let key = targets(table, destination, &table.primary_key).unwrap_or_else(|| {
            self.lose(table.line, destination, "the primary key, which lacks a column".into());
            Vec::new()
        });
        let mut items = Vec::new();
        let mut id = None;
        for (column, target) in table.columns.iter().zip(&destination.columns) {
            let Some(target) = target else { continue };
            let is_key = key.iter().any(|part| part.name == target.name);
            let is_rowid = is_key && key.len() == 1 && target.conversion.is_integer();
            let mut item = format!("{} {}", identifier(&target.name), target.type_name);
            item.truncate(item.trim_end().len());
            if column.ignores_case && target.conversion.is_text() {
                item += " COLLATE NOCASE";
                self.folds = true;
            }
            if let Some(expression) = &target.computed {
                item += &format!(" GENERATED ALWAYS AS ({expression}) STORED");
                item.extend(target.guards.iter().map(|guard| format!(" CHECK ({guard})")));
            }
            // A column that is no longer computed gets no value in new rows.
            if column.is_required && column.generated.is_some() == target.computed.is_some()
                || is_key
            {
                item += " NOT NULL";
            }
            if is_key && key.len() == 1 {
                item += " PRIMARY KEY";
            }
            if column.is_serial && is_rowid {
                item += " AUTOINCREMENT";
                id = Some(column.name.clone());
            } else if column.is_serial {
                let what = format!(
                    "the numbering of {}: SQLite numbers only an INTEGER PRIMARY KEY",
                    target.name
                );
                match column.seen.gaps {
                    Some(_) => self.lose(table.line, destination, what),
                    None => self.leave_out(table.line, destination, what),
                }
            }
            let default =
                column.default.as_ref().and_then(|it| it.sql(self.engine, target.conversion));
            items.push(default.map_or_else(|| item.clone(), |sql| format!("{item} DEFAULT {sql}")));
        }
        if key.len() > 1 {
            items.push(format!("PRIMARY KEY ({})", listed(&key)));
        }
        for foreign in &table.foreign_keys {
            match self.foreign_key(table, destination, foreign) {
                Ok(item) => items.push(item),
                Err(why) => {
                    let columns = foreign.columns.join(", ");
                    let parent = &foreign.parent;
                    let what = format!("the foreign key ({columns}) to {parent}, because {why}");
                    match why {
                        PARENT_LEFT_OUT => self.leave_out(foreign.line, destination, what),
                        _ => self.lose(foreign.line, destination, what),
                    }
                }
            }
        }
        let name = identifier(&destination.name);
        let mut unique = Vec::new();
        for rule in &table.rules {
            let Some(sql) = self.rule(table, destination, rule) else { continue };
            match &rule.kind {
                RuleKind::Check => items.push(format!("CHECK {sql}")),
                RuleKind::Unique(own) => {
                    let wanted = own.clone().unwrap_or_else(|| "key".to_owned());
                    let index = self.index_name(destination, wanted, own.is_some());
                    unique.push(format!("CREATE UNIQUE INDEX {index} ON {name}{sql}"));
                }
            }
        }
        self.check_folded_keys(table, destination);
        self.statements.push(format!("CREATE TABLE {name}(\n  {}\n)", items.join(",\n  ")));
        self.statements.extend(unique);
        table.indexes.iter().for_each(|index| self.index(table, destination, index));
        id
    }

    /// Creates the index of a new table, or notes that an existing table lacks it.
    fn index(&mut self, table: &Table, destination: &Destination, index: &Index) {
        let term = |(name, descends): &(String, bool)| {
            let name = match &destination.existing {
                Some(existing) => {
                    // An earlier import has renamed columns whose names differ only in case.
                    let mut taken = HashSet::new();
                    let given = table.columns.iter().map(|it| free_name(&mut taken, &it.name));
                    let given = given.take(table.position(name)? + 1).collect::<Vec<_>>().pop()?;
                    &existing.columns[layout::find(&existing.columns, &given)?].name
                }
                None => &destination.columns[table.position(name)?].as_ref()?.name,
            };
            Some(identifier(name) + if *descends { " DESC" } else { "" })
        };
        let own = index.name.clone().unwrap_or_else(|| format!("{}_key", index.columns[0].0));
        let Some(terms) = index.columns.iter().map(term).collect::<Option<Vec<_>>>() else {
            let what = format!("the index {own}, which lacks a column");
            return match index.is_unique {
                true => self.lose(index.line, destination, what),
                false => self.leave_out(index.line, destination, what),
            };
        };
        let terms = terms.join(", ");
        if destination.existing.as_ref().is_some_and(|it| it.indexes.contains(&terms)) {
            return;
        }
        let sql = format!(
            "CREATE {}INDEX {} ON {}({terms})",
            if index.is_unique { "UNIQUE " } else { "" },
            self.index_name(destination, own, index.name.is_some()),
            identifier(&destination.name),
        );
        if !destination.is_new() {
            return self.notes.push(Message { line: Some(index.line), ..missing(&sql) });
        }
        if may_wait(table, index) {
            let columns = index.columns.iter().filter_map(|(name, _)| table.position(name));
            let longest = Vec::from_iter(columns.map(|at| match &table.columns[at] {
                Column { seen, default: Some(DefaultValue::Constant(_, bytes)), .. } => {
                    seen.longest.max(bytes.len() as u64)
                }
                column => column.seen.longest,
            }));
            self.builds.push(Build::new(self.statements.len(), table.rows, &longest));
        }
        self.statements.push(sql);
    }

    fn foreign_key(
        &self,
        table: &Table,
        destination: &Destination,
        foreign: &ForeignKey,
    ) -> Result<String, &'static str> {
        let no_column = "it lacks a column";
        let at = self.found.schema.resolve(&foreign.parent).ok_or("the dump lacks that table")?;
        let parent = &self.found.schema.tables[at];
        let other = self.destinations[at].as_ref().ok_or(PARENT_LEFT_OUT)?;
        let names = if foreign.parent_columns.is_empty() {
            &parent.primary_key
        } else {
            &foreign.parent_columns
        };
        let own = targets(table, destination, &foreign.columns).ok_or(no_column)?;
        let theirs = match &other.existing {
            // A table without rows in the dump has no targets.
            Some(existing) => {
                let find = |name: &String| layout::find(&existing.columns, name);
                names
                    .iter()
                    .map(|name| Some(identifier(&existing.columns[find(name)?].name)))
                    .collect::<Option<Vec<_>>>()
                    .map(|names| names.join(", "))
            }
            None => targets(parent, other, names).map(|targets| listed(&targets)),
        };
        let theirs =
            theirs.filter(|_| names.len() == own.len() && !own.is_empty()).ok_or(no_column)?;
        // MySQL allows any indexed columns. SQLite would refuse every write to the table.
        let is_same = |key: Vec<&String>| {
            key.len() == names.len()
                && names.iter().all(|name| key.iter().any(|it| it.eq_ignore_ascii_case(name)))
        };
        let unique = parent.indexes.iter().filter(|index| index.is_unique);
        let mut keys = unique.map(|index| index.columns.iter().map(|(name, _)| name).collect());
        if !is_same(parent.primary_key.iter().collect()) && !keys.any(is_same) {
            return Err("its columns there are not unique");
        }
        let own = listed(&own);
        let name = identifier(&other.name);
        Ok(format!("FOREIGN KEY ({own}) REFERENCES {name}({theirs}){}", foreign.clauses))
    }
}
