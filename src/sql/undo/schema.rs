//! What the script must know of a schema: its objects, how a table's rows are identified, unique
//! indexes and foreign keys.

use crate::apply::changes::row_journal::Row;
use crate::language::definition::Module;
use crate::language::quote::{identifier, literal};
use crate::language::tokens::{self, Token, Tokens};
use crate::policy::authorizer::RESERVED_TABLE;
use crate::table_info;
use ferrolite_sqlite::{Connection, SqliteError};

/// A row of `sqlite_schema`.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Object {
    pub kind: String,
    pub name: String,
    pub table: String,
    pub sql: String,
}

/// Where a table has its rows.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Storage {
    Ordinary,
    FullText,
    RTree,
    /// A full-text index of this table.
    IndexOf(String),
    /// A virtual table that cannot give its rows back.
    Opaque,
}

impl Object {
    pub fn is_table(&self) -> bool {
        self.kind == "table"
    }

    /// The module of a virtual table, in lower case.
    pub fn module(&self) -> Option<String> {
        Module::of(&self.sql).map(|it| it.name)
    }

    pub fn is_full_text(&self) -> bool {
        matches!(self.module().as_deref(), Some("fts3" | "fts4" | "fts5"))
    }

    /// The value of an option of a virtual table.
    pub fn option(&self, name: &str) -> Option<String> {
        Some(Module::of(&self.sql)?.option(name)?.first().map(Token::name).unwrap_or_default())
    }

    pub fn storage(&self) -> Storage {
        let Some(module) = self.module() else { return Storage::Ordinary };
        let option = |name| self.option(name);
        // These two add a value that no column shows.
        let hides_values =
            option("languageid").is_some() || option("locale").is_some_and(|it| it != "0");
        match (module.as_str(), option("content")) {
            ("rtree" | "rtree_i32", _) => Storage::RTree,
            ("fts4" | "fts5", Some(table)) if !table.is_empty() => Storage::IndexOf(table),
            ("fts3" | "fts4" | "fts5", None) if !hides_values => Storage::FullText,
            _ => Storage::Opaque,
        }
    }
}

/// The objects of clients, in the order of their creation.
pub(super) struct Schema(pub Vec<Object>);

impl Schema {
    pub fn read(connection: &Connection) -> Result<Schema, SqliteError> {
        Schema::read_in(connection, "main")
    }

    pub fn read_in(connection: &Connection, schema: &str) -> Result<Schema, SqliteError> {
        let sql = format!(
            "SELECT type, name, tbl_name, sql FROM {schema}.sqlite_schema WHERE name NOT GLOB \
             'sqlite_*' AND tbl_name <> '{RESERVED_TABLE}' ORDER BY rowid"
        );
        let objects = connection.query_rows(&sql, |row| {
            let [kind, name, table, sql] = [0, 1, 2, 3].map(|at| row.column_text(at));
            Object { kind, name, table, sql }
        });
        objects.map(Schema)
    }

    /// The object that has taken the name of this one. Triggers have names of their own.
    pub fn counterpart(&self, of: &Object) -> Option<&Object> {
        let is_trigger = |object: &Object| object.kind == "trigger";
        self.0
            .iter()
            .find(|it| it.name.eq_ignore_ascii_case(&of.name) && is_trigger(it) == is_trigger(of))
    }

    pub fn table(&self, name: &str) -> Option<&Object> {
        self.0.iter().find(|it| it.is_table() && it.name.eq_ignore_ascii_case(name))
    }

    /// All foreign keys that name plain columns. It must be the schema `main` of the connection.
    pub fn references(&self, connection: &Connection) -> Result<Vec<Reference>, SqliteError> {
        let mut found = Vec::new();
        for child in self.0.iter().filter(|it| it.is_table() && it.storage() == Storage::Ordinary) {
            let mut parents = table_info::parents(connection, &child.name)?;
            parents.sort_by_key(|it| it.to_ascii_lowercase());
            parents.dedup_by(|one, other| one.eq_ignore_ascii_case(other));
            for name in parents {
                let parent = self.table(&name).map(|it| Table::read(connection, it)).transpose()?;
                for key in table_info::foreign_keys(connection, &child.name, &name)? {
                    let targets = match &parent {
                        Some(parent) => parent.targets(&key.parent_columns),
                        None => Vec::new(),
                    };
                    let is_to_rowid = parent
                        .as_ref()
                        .is_some_and(|it| it.is_keyed_by_rowid && targets == it.targets(&[]));
                    if parent.is_none() || targets.len() == key.columns.len() {
                        let child = child.name.clone();
                        let columns = key.columns;
                        let parent = name.clone();
                        found.push(Reference { child, columns, parent, targets, is_to_rowid });
                    }
                }
            }
        }
        Ok(found)
    }
}

pub(super) struct Reference {
    pub child: String,
    pub columns: Vec<String>,
    pub parent: String,
    /// Empty: the parent table does not exist.
    pub targets: Vec<Column>,
    pub is_to_rowid: bool,
}

impl Reference {
    /// Its mark. `o`: the old row had no parent. `n`: the new row had children before
    /// it existed. `r`: the parent's key was reused. `l`: that happened while the script was made.
    pub fn mark(&self, side: char) -> String {
        format!("<{side} {} {} {}>", self.child, self.columns.join(" "), self.parent)
    }

    /// Whether a row `p` of the parent has these values, and meets the condition.
    pub fn has_parent(&self, values: &[String], condition: &str) -> String {
        if self.targets.is_empty() {
            return "0".to_owned();
        }
        let equal = |(column, value): (&Column, _)| format!("{} = +{value}", column.of("p"));
        let equal = super::list(self.targets.iter().zip(values), " AND ", equal);
        let parent = identifier(&self.parent);
        format!("EXISTS (SELECT 1 FROM main.{parent} AS p WHERE {equal} AND {condition})")
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Column {
    pub name: String,
    pub affinity: &'static str,
    /// That of the key or unique index which it is part of.
    pub collation: String,
}

impl Column {
    pub fn of(&self, row: &str) -> String {
        format!("{row}.{}", identifier(&self.name))
    }

    /// The value, to be compared as an index of this column would.
    pub fn collated(&self, value: &str) -> String {
        format!("{value} COLLATE {}", identifier(&self.collation))
    }
}

/// A unique index, or the rowid.
#[derive(Clone)]
pub(super) struct Unique {
    /// Columns or expressions, each with its collation.
    pub terms: Vec<(String, String)>,
    /// The condition of a partial index, or `1`.
    pub filter: String,
}

impl Unique {
    pub fn mentions(&self, column: &str) -> bool {
        let texts = self.terms.iter().map(|(term, _)| term).chain([&self.filter]);
        texts.flat_map(|it| Tokens::new(it)).any(|it| it.name().eq_ignore_ascii_case(column))
    }
}

#[derive(Clone)]
pub(super) struct Table {
    pub name: String,
    pub storage: Storage,
    /// The columns that an INSERT can give. The first is the rowid if `has_rowid`.
    pub columns: Vec<Column>,
    /// It has rowids that are none of its declared columns.
    pub has_rowid: bool,
    /// Its primary key is the rowid.
    pub is_keyed_by_rowid: bool,
    /// The positions of the primary key in `columns`.
    pub primary: Vec<usize>,
    pub generated: Vec<String>,
    pub uniques: Vec<Unique>,
    /// The defaults of the last columns, if those were added after the entries.
    pub added: Row,
}

impl Table {
    pub fn read(connection: &Connection, object: &Object) -> Result<Table, SqliteError> {
        let name = object.name.clone();
        let storage = object.storage();
        let declared = table_info::columns(connection, &name)?;
        let types = format!("PRAGMA main.table_xinfo({})", literal(&name));
        let types = connection.query_rows(&types, |row| affinity(&row.column_text(2)))?;
        let mut uniques = uniques(connection, &name)?;
        let is_rowid_declared = storage == Storage::RTree
            || declared.iter().any(|it| it.key > 0)
                && !table_info::has_key_index(connection, &name)?;
        let rowid = table_info::rowid_name(declared.iter().map(|it| it.name.as_str()));
        let has_rowids = table_info::has_rowids(connection, &name)?;
        let rowid = rowid.filter(|_| has_rowids && !is_rowid_declared);

        let column = |name: &str, affinity| {
            let mut terms = uniques.iter().flat_map(|it| &it.terms);
            let term = terms.find(|(term, _)| *term == identifier(name));
            let collation = term.map_or("BINARY", |(_, collation)| collation).to_owned();
            Column { name: name.to_owned(), affinity, collation }
        };
        let mut columns = Vec::from_iter(rowid.map(|name| column(name, "INTEGER")));
        let mut primary = Vec::new();
        let mut generated = Vec::new();
        for (declared, affinity) in declared.iter().zip(types) {
            if declared.is_plain {
                if declared.key > 0 {
                    primary.push((declared.key, columns.len()));
                }
                columns.push(column(&declared.name, affinity));
            } else if storage == Storage::Ordinary {
                generated.push(declared.name.clone());
            }
        }
        primary.sort_unstable();
        let mut primary = Vec::from_iter(primary.into_iter().map(|(_, at)| at));
        if storage == Storage::RTree {
            primary.push(0);
        }
        if is_rowid_declared || primary.is_empty() {
            let id = identifier(&columns[primary.first().copied().unwrap_or(0)].name);
            uniques.insert(0, Unique { terms: vec![(id, "BINARY".into())], filter: "1".into() });
        }
        Ok(Table {
            name,
            storage,
            columns,
            has_rowid: rowid.is_some(),
            is_keyed_by_rowid: is_rowid_declared,
            primary,
            generated,
            uniques,
            added: Row::new(),
        })
    }

    pub fn position(&self, column: &str) -> Option<usize> {
        self.columns.iter().position(|it| it.name.eq_ignore_ascii_case(column))
    }

    pub fn positions<'a>(&self, names: impl IntoIterator<Item = &'a String>) -> Option<Vec<usize>> {
        names.into_iter().map(|name| self.position(name)).collect()
    }

    pub fn is_rowid(&self, key: &[usize]) -> bool {
        self.is_keyed_by_rowid && key == self.primary || self.has_rowid && key == [0]
    }

    /// The columns that a foreign key names. Without names, that is the primary key.
    fn targets(&self, names: &[String]) -> Vec<Column> {
        let named = names.iter().filter_map(|name| self.position(name));
        let positions = if names.is_empty() { self.primary.clone() } else { named.collect() };
        positions.into_iter().map(|at| self.columns[at].clone()).collect()
    }

    /// Whether it has the key and the columns of the other, and perhaps more columns after those.
    pub fn extends(&self, other: &Table) -> bool {
        let columns = |table: &Table| {
            Vec::from_iter(table.columns.iter().map(|it| (it.name.clone(), it.affinity)))
        };
        (&self.storage, &self.primary) == (&other.storage, &other.primary)
            && columns(self).starts_with(&columns(other))
    }
}

/// By SQLite's rules. `ANY` needs none, because the values are converted already.
fn affinity(declared: &str) -> &'static str {
    let declared = declared.to_ascii_uppercase();
    let has = |parts: &[&str]| parts.iter().any(|part| declared.contains(part));
    match declared.as_str() {
        _ if has(&["INT"]) => "INTEGER",
        _ if has(&["CHAR", "CLOB", "TEXT"]) => "TEXT",
        "" | "ANY" => "BLOB",
        _ if has(&["BLOB"]) => "BLOB",
        _ if has(&["REAL", "FLOA", "DOUB"]) => "REAL",
        _ => "NUMERIC",
    }
}

/// The index of the primary key comes first.
fn uniques(connection: &Connection, table: &str) -> Result<Vec<Unique>, SqliteError> {
    let ask = |pragma, name: &str| format!("PRAGMA main.{pragma}({})", literal(name));
    let indexes = connection.query_rows(&ask("index_list", table), |row| {
        (row.column_integer(2) == Some(1))
            .then(|| (row.column_bytes(3) != b"pk", row.column_text(1)))
    })?;
    let mut indexes = Vec::from_iter(indexes.into_iter().flatten());
    indexes.sort();
    let mut found = Vec::new();
    for (_, name) in indexes {
        let sql = format!(
            "SELECT sql FROM main.sqlite_schema WHERE type = 'index' AND name = {}",
            literal(&name)
        );
        let (expressions, filter) = parts_of_index(&connection.query_texts(&sql)?.concat());
        let terms = connection.query_rows(&ask("index_xinfo", &name), |row| {
            let expression = || expressions.get(row.column_integer(0)? as usize).cloned();
            let term = match row.column_integer(1) {
                Some(0..) => Some(identifier(&row.column_text(2))),
                _ => expression(),
            };
            term.filter(|_| row.column_integer(5) == Some(1)).map(|it| (it, row.column_text(4)))
        })?;
        let filter = filter.unwrap_or_else(|| "1".to_owned());
        found.push(Unique { terms: terms.into_iter().flatten().collect(), filter });
    }
    Ok(found)
}

/// The terms of a CREATE INDEX without their order, and its condition.
fn parts_of_index(sql: &str) -> (Vec<String>, Option<String>) {
    let mut pieces = tokens::pieces(sql).map(|(token, text)| (token, token.map_or(" ", |_| text)));
    pieces.find(|(token, _)| *token == Some(Token::Symbol('(')));
    let mut terms = Vec::new();
    let mut term = String::new();
    let mut depth = 0;
    for (token, text) in pieces.by_ref() {
        match token {
            Some(Token::Symbol(end @ (',' | ')'))) if depth == 0 => {
                terms.push(std::mem::take(&mut term).trim().to_owned());
                if end == ')' {
                    break;
                }
            }
            Some(word) if depth == 0 && (word.is("asc") || word.is("desc")) => {}
            _ => {
                depth += i32::from(text == "(") - i32::from(text == ")");
                term.push_str(text);
            }
        }
    }
    let is_partial = pieces.any(|(token, _)| token.is_some_and(|it| it.is("where")));
    (terms, is_partial.then(|| pieces.map(|(_, text)| text).collect()))
}
