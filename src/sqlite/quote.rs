//! Quotes names for SQL.

/// The name of a table, a column or the like.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
