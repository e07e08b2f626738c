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
    blob_as_text: bool,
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
    /// Sets the columns of a new result. `is_associative`: rows are written as objects.
    pub fn set(&mut self, columns: &[Column], is_associative: bool) {
        self.infos.clear();
        self.text.clear();
        self.sorted.clear();
        for column in columns {
            let name_json = self.push_string(column.name.as_bytes());
            let type_json = self.push_string(column.decl_type.as_bytes());
            self.infos.push(ColumnInfo {
                kind: kind_of(&column.decl_type),
                blob_as_text: is_textual(&column.decl_type),
                type_json,
                type_is_open: column.decl_type.is_empty(),
                name_json,
            });
        }
        if is_associative {
            self.sorted.extend(0..columns.len());
            // This sort keeps the order of columns with the same name, and the last of them is
            // used.
            self.sorted
                .sort_by(|a, b| columns[*a].name.as_bytes().cmp(columns[*b].name.as_bytes()));
            let names: Vec<&str> =
                self.sorted.iter().map(|at| columns[*at].name.as_str()).collect();
            let is_last = |at: usize| names.get(at + 1) != Some(&names[at]);
            let kept =
                (0..names.len()).filter(|at| is_last(*at)).map(|at| self.sorted[at]).collect();
            self.sorted = kept;
        }
    }

    /// Gives each column without a declared type the type of its value in the first row. If that is
    /// NULL, the type stays empty.
    pub fn infer_types(&mut self, first_row: &[ValueRef<'_>]) {
        for (at, value) in first_row.iter().enumerate() {
            if !self.infos[at].type_is_open {
                continue;
            }
            // A BLOB has the type text here, and is then shown as text.
            let (inferred, blob_as_text) = match value {
                ValueRef::Null => ("", true),
                ValueRef::Integer(_) => ("integer", false),
                ValueRef::Real(_) => ("real", false),
                ValueRef::Text(_) | ValueRef::Blob(_) => ("text", true),
            };
            let type_json = self.push_string(inferred.as_bytes());
            let info = &mut self.infos[at];
            info.type_json = type_json;
            info.blob_as_text = blob_as_text;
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

    /// The type as a JSON string.
    pub fn type_name(&self, at: usize) -> &[u8] {
        &self.text[self.infos[at].type_json.clone()]
    }

    pub fn kind(&self, at: usize) -> ColumnKind {
        self.infos[at].kind
    }

    pub fn is_blob_text(&self, at: usize) -> bool {
        self.infos[at].blob_as_text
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

/// Whether a BLOB in a column of this declared type is shown as text.
fn is_textual(decl_type: &str) -> bool {
    const PREFIXES: [&str; 6] =
        ["varchar", "varying character", "nchar", "native character", "nvarchar", "clob"];
    matches!(decl_type, "" | "text" | "json")
        || PREFIXES.iter().any(|prefix| decl_type.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_blobs_in_text_columns_are_shown_as_text() {
        for textual in [
            "",
            "text",
            "json",
            "varchar(36)",
            "varchar",
            "nvarchar(1)",
            "nchar(5)",
            "native character(70)",
            "clob",
        ] {
            assert!(is_textual(textual), "{textual}");
        }
        for binary in [
            "blob",
            "text(20)",
            "text2",
            "jsonb",
            "character(20)",
            "integer",
            "bytea",
            "varbinary(16)",
        ] {
            assert!(!is_textual(binary), "{binary}");
        }
    }

    #[test]
    fn columns_are_sorted_by_name_and_the_last_of_equal_names_is_used() {
        let column = |name: &str| Column { name: name.to_owned(), decl_type: String::new() };
        let mut columns = Columns::default();
        columns.set(&["b", "a", "B", "a", "é", "z", "b"].map(column), true);
        assert_eq!(columns.sorted(), [2, 3, 6, 5, 4]);
    }
}
