//! All decisions about a dump, made before anything is written.

use super::catalog::Catalog;
use super::create::Creator;
use super::ddl::Definitions;
use super::destination::{Destination, Matcher, free_name};
use super::engine::Engine;
use super::indexes::Build;
use super::losses::{settle, would_lose};
use super::reader::not_plain;
use super::schema::{Column, Role, Schema, Table};
use crate::message::{Message, shown};
use crate::options::{Options, Type};
use crate::target::Database;
use std::collections::HashSet;

/// The databases in which a MySQL server keeps its users and statistics.
const OF_MYSQL: [&str; 4] = ["mysql", "sys", "information_schema", "performance_schema"];
const LISTED_TABLES_MAX: usize = 10;

pub struct DumpPlan {
    pub rows: u64,
    /// They create the missing tables, and continue the ids of all tables.
    pub statements: Vec<String>,
    /// The indexes among them that may wait for the rows, and the bytes of all rows.
    pub(super) builds: Vec<Build>,
    pub(super) bytes: u64,
    /// They raise the counters of ids that the dump changes behind the rows that they number.
    pub(super) closing: Vec<String>,
    pub notes: Vec<Message>,
    /// Why the dump cannot be imported with these options.
    pub obstacle: Option<Message>,
    /// Rows that the database is known to refuse.
    pub refused: u64,
    pub(super) schema: Schema,
    /// One for each table of the schema. `None`: it is not imported.
    pub(super) destinations: Vec<Option<Destination>>,
}

impl DumpPlan {
    /// Fails if nothing may be stored.
    pub fn check(&self) -> Result<(), Message> {
        crate::message::check(self.obstacle.as_ref(), &self.notes)
    }

    /// `only` names the one table to import.
    pub(super) fn make(
        engine: Engine,
        mut found: Definitions,
        options: &Options,
        only: Option<&str>,
        database: &mut impl Database,
    ) -> Result<DumpPlan, Message> {
        let omissions = found.take_omissions();
        let catalog = Catalog::read(database)?;
        let names = names(&found.schema);
        let mut matcher = Matcher {
            engine,
            options,
            found: &found,
            notes: Vec::new(),
            obstacle: None,
            refused: 0,
        };
        let mut destinations = Vec::new();
        for (table, name) in found.schema.tables.iter().zip(&names) {
            let is_wanted = |name: &&String| {
                only.is_none_or(|only| only.eq_ignore_ascii_case(name))
                    && options.type_of(name) != Some(Type::Skip)
            };
            let name = name.as_ref().filter(is_wanted);
            matcher
                .notes
                .extend(naming_note(&found.schema, table, name).filter(|_| only.is_none()));
            let may_be_time = |it: &Column| it.declared.is_none_or(|of| of.is_time());
            let gets_times = table.columns.iter().any(may_be_time);
            let existing =
                name.map(|name| catalog.table(name, gets_times, database)).transpose()?.flatten();
            let destination = name.map(|name| matcher.destination(table, name.clone(), existing));
            destination.as_ref().map_or(Ok(()), |it| check_faults(engine, table, it))?;
            destinations
                .push(destination.filter(|it| !it.is_new() || it.targets().next().is_some()));
        }
        let names: Vec<String> = names.into_iter().flatten().collect();
        check_choices(&found.schema, &names, &destinations, options, only)?;

        let mut creator = Creator {
            engine,
            found: &found,
            destinations: &destinations,
            taken: catalog.names().chain(names.iter().map(|it| it.to_ascii_lowercase())).collect(),
            statements: Vec::new(),
            builds: Vec::new(),
            closing: Vec::new(),
            notes: matcher.notes,
            continued: HashSet::new(),
            folds: false,
        };
        for (table, destination) in imported(&found.schema, &destinations) {
            creator.add(table, destination);
        }
        let Creator { statements, builds, closing, mut notes, continued, folds, .. } = creator;
        if only.is_none() {
            let unused = found.sequences.iter().filter(|(name, _)| !continued.contains(name));
            let note = |(name, (line, _)): (_, &(u64, _))| {
                Message::at(*line, format!("left out: the sequence {name}"))
            };
            notes.extend(unused.map(note));
        }
        notes.extend(omissions.into_iter().filter(|note| only.is_none() || note.is_question));
        settle(&mut notes, engine, options.leaves_out);
        notes.sort_by_key(|note| note.line);
        notes.extend(general_notes(&found, &destinations, folds));
        let rows = destinations.iter().flatten().map(|destination| destination.rows).sum();
        let Matcher { obstacle, refused, .. } = matcher;
        let Definitions { schema, stored_bytes: bytes, .. } = found;
        Ok(DumpPlan {
            rows,
            statements,
            builds,
            bytes,
            closing,
            notes,
            obstacle,
            refused,
            schema,
            destinations,
        })
    }

    /// The tables that are imported, each with its number in `Outcome::stored_in`.
    pub fn tables(&self) -> impl Iterator<Item = (usize, &Destination)> {
        let numbered = self.destinations.iter().enumerate();
        numbered.filter_map(|(at, destination)| Some((at, destination.as_ref()?)))
    }
}

fn imported<'a>(
    schema: &'a Schema,
    destinations: &'a [Option<Destination>],
) -> impl Iterator<Item = (&'a Table, &'a Destination)> {
    schema.tables.iter().zip(destinations).filter_map(|(table, it)| Some((table, it.as_ref()?)))
}

/// What the first pass could not read refuses the dump only if it is to be imported.
fn check_faults(engine: Engine, table: &Table, destination: &Destination) -> Result<(), Message> {
    let name = &destination.name;
    if let Some(fault) = table.fault.clone() {
        return Err(fault.type_hint(name, "skip", "leaves the table out"));
    }
    for (column, target) in table.columns.iter().zip(&destination.columns) {
        if let Some(target) = target.as_ref().filter(|_| column.seen.expressions.any()) {
            let own = if table.is_positional { &target.name } else { &column.name };
            let error = not_plain(engine, column.seen.expressions.line);
            return Err(error.type_hint(&format!("{name}.{own}"), "skip", "leaves the column out"));
        }
    }
    Ok(())
}

/// What concerns so many columns that it is said once.
fn general_notes(
    found: &Definitions,
    destinations: &[Option<Destination>],
    folds: bool,
) -> Vec<Message> {
    let mut notes = Vec::new();
    let imported = || imported(&found.schema, destinations);
    let has_limit =
        |column: &Column| column.type_name.contains('(') || column.type_name.ends_with("unsigned");
    if imported().any(|(table, it)| it.is_new() && table.columns.iter().any(has_limit)) {
        notes.push(Message::new(
            "left out: the limits of types, such as lengths and the values of an enum. SQLite \
                 does not check them",
        ));
    }
    if folds {
        notes.push(Message::new(
            "where the new tables ignore case, they do so for A to Z. Other letters, accents and \
             trailing spaces count in SQLite",
        ));
    }
    notes
}

fn is_of_server(table: &Table) -> bool {
    let namespace = &table.name.namespace;
    namespace.schema.is_empty() && OF_MYSQL.contains(&namespace.database.as_str())
}

/// SQLite has one namespace. A table keeps its bare name if it is the first to want it, and those
/// of PostgreSQL's schema `public` choose first.
fn names(schema: &Schema) -> Vec<Option<String>> {
    let is_imported = |table: &Table| {
        let has_content = !table.columns.is_empty() || table.fault.is_some();
        table.role == Role::Table && has_content && !is_of_server(table)
    };
    let mut order: Vec<usize> = (0..schema.tables.len()).collect();
    order.retain(|at| is_imported(&schema.tables[*at]));
    order.sort_by_key(|at| schema.tables[*at].name.namespace.schema != "public");
    let mut names = vec![None; schema.tables.len()];
    let mut taken = HashSet::new();
    order.retain(|at| {
        let bare = &schema.tables[*at].name.bare;
        let lower = bare.to_ascii_lowercase();
        let is_free = !taken.contains(&lower) && !lower.starts_with("sqlite_");
        names[*at] = is_free.then(|| free_name(&mut taken, bare));
        !is_free
    });
    for at in order {
        let qualified = schema.tables[at].name.to_string().replace('.', "_");
        names[at] = Some(free_name(&mut taken, &qualified));
    }
    names
}

fn naming_note(schema: &Schema, table: &Table, name: Option<&String>) -> Option<Message> {
    let own = &table.name;
    let text = match (table.role, name) {
        (Role::View, _) => return None,
        (Role::PartitionOf(whole), _) => {
            let whole = &schema.tables[whole];
            let text =
                format!("left out: the definition of {own}, whose rows go into {}", whole.name);
            if table.constraints() > whole.constraints() {
                return Some(would_lose(table.line, text + " without its own constraints"));
            }
            text
        }
        (Role::Table, None) => format!("left out: the table {own}"),
        (Role::Table, Some(name)) if *name == own.bare => return None,
        (Role::Table, Some(name)) => {
            let text = format!("{own} becomes {name}, because its name is taken");
            return Some(Message::at(table.line, text).changing());
        }
    };
    Some(Message::at(table.line, text))
}

/// A misspelled name would import something else than the user expects.
fn check_choices(
    schema: &Schema,
    names: &[String],
    destinations: &[Option<Destination>],
    options: &Options,
    only: Option<&str>,
) -> Result<(), Message> {
    if names.is_empty() {
        return Err(Message::new("the dump has no tables and no rows"));
    }
    let has_table = |wanted: &str| names.iter().any(|name| name.eq_ignore_ascii_case(wanted));
    if let Some(only) = only.filter(|only| !has_table(only)) {
        let more = if names.len() > LISTED_TABLES_MAX { " and more" } else { "" };
        let listed = names[..names.len().min(LISTED_TABLES_MAX)].join(", ");
        return Err(Message::new(format!(
            "the dump has no table {}, only {listed}{more}. Name no table to import them all",
            shown(only)
        )));
    }
    let has_column = |wanted: &str| {
        imported(schema, destinations).any(|(table, destination)| {
            let existing =
                destination.existing.iter().flat_map(|it| &it.columns).map(|it| &it.name);
            let mut columns = table.columns.iter().map(|column| &column.name).chain(existing);
            columns
                .any(|column| format!("{}.{column}", destination.name).eq_ignore_ascii_case(wanted))
        })
    };
    let is_known =
        |(name, kind): &&(String, Type)| *kind == Type::Skip && has_table(name) || has_column(name);
    match options.types.iter().find(|choice| !is_known(choice)) {
        Some((name, _)) => Err(Message::new(format!(
            "a type is given for {}, but the dump has no such TABLE.COLUMN",
            shown(name)
        ))),
        None => Ok(()),
    }
}
