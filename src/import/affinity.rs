//! What SQLite makes of the type that a column declares.

/// How a column of SQLite converts the values that it gets.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Affinity {
    Integer,
    Text,
    Blob,
    Real,
    Numeric,
    /// No type is declared.
    None,
}

impl Affinity {
    /// SQLite's rules, for a type in capital letters.
    pub fn of(type_name: &str) -> Affinity {
        let has = |parts: &[&str]| parts.iter().any(|part| type_name.contains(part));
        match type_name {
            "" | "ANY" => Affinity::None,
            _ if has(&["INT"]) => Affinity::Integer,
            _ if has(&["CHAR", "CLOB", "TEXT"]) => Affinity::Text,
            _ if has(&["BLOB"]) => Affinity::Blob,
            _ if has(&["REAL", "FLOA", "DOUB"]) => Affinity::Real,
            _ => Affinity::Numeric,
        }
    }

    pub fn is_numeric(self) -> bool {
        matches!(self, Affinity::Integer | Affinity::Real | Affinity::Numeric)
    }
}
