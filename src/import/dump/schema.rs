//! The tables that a dump defines or fills, as the first pass finds them.

use super::column_default::DefaultValue;
use super::column_stats::ColumnStats;
use super::losses::would_lose;
use super::reader::{Head, OnConflict};
use super::tokens::{Name, Token};
use super::value::Type;
use crate::message::{Message, TEXT_CHANGED, counted};
use std::collections::HashMap;
use std::fmt::Display;

/// The columns of all tables. Each takes some hundred bytes of memory.
const COLUMNS_MAX: usize = 200_000;

#[derive(Default)]
pub struct Column {
    pub name: String,
    /// `None`: the dump has values for the column, but no definition.
    pub declared: Option<Type>,
    /// The type as the dump spells it.
    pub type_name: String,
    pub is_required: bool,
    pub default: Option<DefaultValue>,
    /// A sequence or `AUTO_INCREMENT` numbers the new rows.
    pub is_serial: bool,
    pub sequence: Option<Name>,
    /// The number before the first one of an identity.
    pub last_id: Option<i64>,
    /// The expression of a computed column.
    pub generated: Option<Vec<Token>>,
    pub ignores_case: bool,
    /// Its default is an expression that the import does not know.
    pub has_lost_default: bool,
    pub seen: ColumnStats,
}

impl Column {
    pub fn is_double(&self) -> bool {
        let name = self.type_name.to_ascii_lowercase();
        name == "double" || name == "double precision" || name == "float8"
    }

    pub fn without_options(&self) -> Column {
        Column {
            default: None,
            sequence: None,
            is_serial: false,
            generated: None,
            has_lost_default: false,
            ..self.without_stats()
        }
    }

    pub fn without_stats(&self) -> Column {
        Column {
            name: self.name.clone(),
            type_name: self.type_name.clone(),
            default: self.default.clone(),
            sequence: self.sequence.clone(),
            generated: self.generated.clone(),
            seen: ColumnStats::default(),
            ..*self
        }
    }
}

pub struct Index {
    pub line: u64,
    pub name: Option<String>,
    pub is_unique: bool,
    /// Each column, and whether it descends.
    pub columns: Vec<(String, bool)>,
}

#[derive(Clone)]
pub enum RuleKind {
    Check,
    /// With the name of the index.
    Unique(Option<String>),
}

/// A constraint with expressions, which are translated once the types of the columns are decided.
#[derive(Clone)]
pub struct Rule {
    pub line: u64,
    pub kind: RuleKind,
    /// The condition of a check, or what follows the method of an index.
    pub tokens: Vec<Token>,
    pub shown: String,
}

pub struct ForeignKey {
    pub line: u64,
    pub columns: Vec<String>,
    pub parent: Name,
    /// Empty for the primary key.
    pub parent_columns: Vec<String>,
    /// Its actions and its deferral, which SQLite spells alike.
    pub clauses: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Role {
    #[default]
    Table,
    /// Its rows belong to the table with this number.
    PartitionOf(usize),
    /// Older versions of mysqldump define a table that a view replaces later.
    View,
}

#[derive(Default)]
pub struct Table {
    pub name: Name,
    pub line: u64,
    pub role: Role,
    pub columns: Vec<Column>,
    /// How many columns the definition has. `None`: the dump has only rows.
    pub defined_columns: Option<usize>,
    pub primary_key: Vec<String>,
    pub indexes: Vec<Index>,
    pub foreign_keys: Vec<ForeignKey>,
    pub rules: Vec<Rule>,
    /// Its texts do, unless their column has its own collation.
    pub ignores_case: bool,
    /// The highest id that the table has handed out, if the definition says so.
    pub last_id: Option<i64>,
    /// The time of each change of `last_id`, and its value before. See `Definitions::time`.
    pub earlier_ids: Vec<(u64, Option<i64>)>,
    /// The times of its first and its last row.
    pub filled: Option<(u64, u64)>,
    /// The parts of the definition that are left out.
    pub omissions: Vec<Message>,
    /// Those that concern its rows, and so also a table that exists.
    pub lost_data: Vec<Message>,
    pub rows: u64,
    pub is_copied: bool,
    /// Neither a definition nor the rows name the columns.
    pub is_positional: bool,
    /// Some of its rows come without the names of their columns.
    pub has_unnamed_values: bool,
    pub on_conflict: OnConflict,
    /// The first reason why it cannot be imported, which matters only if it is wanted.
    pub fault: Option<Message>,
}

impl Table {
    pub fn position(&self, name: &str) -> Option<usize> {
        let exact = self.columns.iter().position(|column| column.name == name);
        exact.or_else(|| self.columns.iter().position(|it| it.name.eq_ignore_ascii_case(name)))
    }

    /// Records when the rows that were just counted came, and in which columns they lack a value.
    pub fn date_rows(&mut self, time: u64) {
        let extended = |span: Option<(u64, u64)>| Some((span.map_or(time, |it| it.0), time));
        self.filled = extended(self.filled);
        for Column { seen, .. } in &mut self.columns {
            let missing = (self.rows + seen.nulls.count).saturating_sub(seen.fields);
            if std::mem::replace(&mut seen.missing, missing) < missing {
                seen.gaps = extended(seen.gaps);
            }
        }
    }

    fn without(&self, what: impl Display) -> String {
        format!("left out of {}: {what}", self.name.bare)
    }

    /// Reports a part without which the table accepts and holds the same rows.
    pub fn leave_out(&mut self, line: u64, what: impl Display) {
        self.omissions.push(Message::at(line, self.without(what)));
    }

    /// Asks about any other part of the definition.
    pub fn lose(&mut self, line: u64, what: impl Display) {
        self.omissions.push(would_lose(line, self.without(what)));
    }

    pub fn lose_data(&mut self, line: u64, what: impl Display) {
        self.lost_data.push(would_lose(line, self.without(what)));
    }

    /// How many checks and keys it has.
    pub fn constraints(&self) -> usize {
        let unique = self.indexes.iter().filter(|index| index.is_unique).count();
        self.rules.len() + unique + usize::from(!self.primary_key.is_empty())
    }
}

/// Where the fields of some rows go: the number of a table, and those of its columns.
pub struct Route {
    pub table: usize,
    pub columns: Vec<usize>,
}

#[derive(Default)]
pub struct Schema {
    pub tables: Vec<Table>,
    numbers: HashMap<Name, usize>,
    columns: usize,
}

impl Schema {
    pub fn find(&self, name: &Name) -> Option<usize> {
        self.numbers.get(name).copied()
    }

    /// The table that a statement means. MySQL on Windows and macOS ignores the case of its name.
    pub fn resolve(&self, name: &Name) -> Option<usize> {
        self.find(name).or_else(|| {
            if !name.namespace.schema.is_empty() {
                return None;
            }
            self.only(|it| {
                it.namespace == name.namespace && it.bare.eq_ignore_ascii_case(&name.bare)
            })
        })
    }

    /// The defined table with such a name, if there is just one.
    fn only(&self, fits: impl Fn(&Name) -> bool) -> Option<usize> {
        let tables = self.tables.iter().enumerate();
        let mut found = tables.filter(|(_, it)| it.defined_columns.is_some() && fits(&it.name));
        found.next().filter(|_| found.next().is_none()).map(|(at, _)| at)
    }

    pub fn add_table(&mut self, name: Name, line: u64) -> usize {
        self.numbers.insert(name.clone(), self.tables.len());
        self.tables.push(Table { name, line, ..Table::default() });
        self.tables.len() - 1
    }

    pub fn add_column(&mut self, table: usize, column: Column) -> Result<(), Message> {
        self.columns += 1;
        if self.columns > COLUMNS_MAX {
            return Err(Message::new(format!(
                "the dump exceeds the limit of {COLUMNS_MAX} columns"
            )));
        }
        self.tables[table].columns.push(column);
        Ok(())
    }

    /// The table that holds the rows of this one. Partitions form no cycle.
    pub fn root(&self, mut table: usize) -> usize {
        while let Role::PartitionOf(parent) = self.tables[table].role {
            table = parent;
        }
        table
    }

    /// Records why the table of some rows cannot be imported.
    pub fn refuse(&mut self, head: &Head, fault: Message) {
        let table = self.table_of(head, fault.line.unwrap_or(0));
        let root = self.root(table);
        self.tables[root].fault.get_or_insert(fault);
    }

    /// Adds the table of some rows, if it is not known.
    fn table_of(&mut self, head: &Head, line: u64) -> usize {
        // A search path may lead to any schema of the database.
        let is_on_path = |it: &Name| {
            it.bare == head.table.bare && it.namespace.database == head.table.namespace.database
        };
        let mut table = self.resolve(&head.table);
        if table.is_none() && !head.is_qualified {
            table = self.only(is_on_path);
        }
        let table = table.unwrap_or_else(|| self.add_table(head.table.clone(), line));
        self.numbers.insert(head.table.clone(), table);
        table
    }

    /// Adds the table and the columns that rows of `width` fields need, if they are not known.
    pub fn declare(&mut self, head: &Head, width: usize, line: u64) -> Result<(), Message> {
        let table = self.table_of(head, line);
        let own = &mut self.tables[table];
        let names = match &head.columns {
            Some(names) => names.clone(),
            None if own.columns.is_empty() && own.defined_columns.is_none() => {
                own.is_positional = true;
                (1..=width).map(|number| format!("column{number}")).collect()
            }
            None => own.columns.iter().map(|column| column.name.clone()).collect(),
        };
        own.has_unnamed_values |= head.columns.is_none();
        let root = self.root(table);
        for name in names {
            let whole = &self.tables[root];
            if whole.position(&name).is_none() {
                // The second pass would find other columns for those values.
                if whole.has_unnamed_values && head.columns.is_some() {
                    return Err(Message::at(line, format!("{} has no column {name}", head.table)));
                }
                self.add_column(root, Column { name, ..Column::default() })?;
            }
        }
        Ok(())
    }

    pub fn route(&self, head: &Head, width: usize, line: u64) -> Result<Route, Message> {
        let changed = || Message::at(line, TEXT_CHANGED);
        let own = self.find(&head.table).ok_or_else(changed)?;
        let table = self.root(own);
        let own = &self.tables[own];
        // COPY writes an empty line for a row of a table without columns.
        if own.defined_columns == Some(0) && width == 1 {
            return Ok(Route { table, columns: Vec::new() });
        }
        let names: Vec<&String> = match &head.columns {
            Some(names) => names.iter().collect(),
            None => {
                let count = own.defined_columns.unwrap_or(own.columns.len());
                own.columns[..count].iter().map(|column| &column.name).collect()
            }
        };
        if names.len() != width {
            let values = counted(width as u64, "value");
            let columns = counted(names.len() as u64, "column");
            return Err(Message::at(
                line,
                format!("a row of {} has {values} for {columns}", head.table),
            ));
        }
        let columns = names.into_iter().map(|name| self.tables[table].position(name));
        Ok(Route { table, columns: columns.collect::<Option<_>>().ok_or_else(changed)? })
    }
}
