//! The columns of a result: their names and types as JSON, and how their values are shown. This is
//! computed once for each result, and not for each row.

use ferrolite_base::command::{Column, ValueRef};
use std::ops::Range;

/// How the declared type of a column changes the way in which its values are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnKind {
    Plain,
    Boolean,
    Time,
}

struct ColumnInfo {
    kind: ColumnKind,
    /// Where the type is in `text`: the declared type, or the type of the value in the first row.
    type_json: Range<usize>,
    /// The column has no declared type.
    type_is_open: bool,
    /// Where the name is in `text`.
    name_json: Range<usize>,
}

/// The columns of the current result.
#[derive(Default)]
pub struct Columns {
    infos: Vec<ColumnInfo>,
    /// All names and types as JSON strings.
    text: Vec<u8>,
    /// The positions of the columns, sorted by name. Of columns with the same name, only the last.
    sorted: Vec<usize>,
}

impl Columns {
    /// Sets the columns of a new result. `is_associative`: rows are written as objects. Returns the
    /// position of a column that these then lack, because a later one has its name.
    pub fn set(&mut self, columns: &[Column], is_associative: bool) -> Option<usize> {
        self.infos.clear();
        self.text.clear();
        self.sorted.clear();
        for column in columns {
            let name_json = self.push_string(column.name.as_bytes());
            let type_json = self.push_string(column.decl_type.as_bytes());
            self.infos.push(ColumnInfo {
                kind: kind_of(&column.decl_type),
                type_json,
                type_is_open: column.decl_type.is_empty(),
                name_json,
            });
        }
        let mut hidden = None;
        if is_associative {
            // The sort is stable, so the last of several columns with one name stays.
            self.sorted.extend((0..columns.len()).rev());
            self.sorted.sort_by_key(|at| &columns[*at].name);
            self.sorted.dedup_by(|earlier, kept| {
                let is_hidden = columns[*earlier].name == columns[*kept].name;
                hidden = hidden.or(is_hidden.then_some(*earlier));
                is_hidden
            });
        }
        hidden
    }

    /// Gives each column without a declared type the type of its value in the first row. If that is
    /// NULL, the type stays empty.
    pub fn infer_types(&mut self, first_row: &[ValueRef<'_>]) {
        for (at, value) in first_row.iter().enumerate() {
            if !self.infos[at].type_is_open {
                continue;
            }
            let inferred = match value {
                ValueRef::Null => "",
                ValueRef::Integer(_) => "integer",
                ValueRef::Real(_) => "real",
                ValueRef::Text(_) => "text",
                ValueRef::Blob(_) => "blob",
            };
            self.infos[at].type_json = self.push_string(inferred.as_bytes());
        }
    }

    pub fn len(&self) -> usize {
        self.infos.len()
    }

    /// The positions of the columns in the order of an object's members.
    pub fn sorted(&self) -> &[usize] {
        &self.sorted
    }

    /// The name as a JSON string.
    pub fn name(&self, at: usize) -> &[u8] {
        &self.text[self.infos[at].name_json.clone()]
    }

    /// The name, for an error.
    pub fn plain_name(&self, at: usize) -> String {
        serde_json::from_slice(self.name(at)).expect("a name is a JSON string")
    }

    /// The type as a JSON string.
    pub fn type_name(&self, at: usize) -> &[u8] {
        &self.text[self.infos[at].type_json.clone()]
    }

    pub fn kind(&self, at: usize) -> ColumnKind {
        self.infos[at].kind
    }

    fn push_string(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.text.len();
        super::write_string(&mut self.text, bytes);
        start..self.text.len()
    }
}

/// Only exact matches count: `bool` and `timestamp(3)` are plain.
fn kind_of(decl_type: &str) -> ColumnKind {
    match decl_type {
        "boolean" => ColumnKind::Boolean,
        "date" | "datetime" | "timestamp" => ColumnKind::Time,
        _ => ColumnKind::Plain,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_sorted_by_name_and_the_last_of_equal_names_is_used() {
        let column = |name: &str| Column { name: name.to_owned(), decl_type: String::new() };
        let mut columns = Columns::default();
        assert_eq!(columns.set(&["a", "A"].map(column), true), None);
        assert_eq!(columns.set(&["a", "a"].map(column), false), None);
        assert_eq!(columns.set(&["b", "a", "B", "a", "é", "z", "b"].map(column), true), Some(1));
        assert_eq!(columns.sorted(), [2, 3, 6, 5, 4]);
    }
}
