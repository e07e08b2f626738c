//! What SQLite makes of the type that a column declares.

use ferrolite_base::command::Value;
use ferrolite_sql::json::write_literal;

/// 2^63. SQLite makes integers only of the reals between this and its negative.
const INTEGER_BOUND: f64 = 9_223_372_036_854_775_808.0;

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

    /// The value that such a column holds after it has got this one.
    pub fn stored(self, value: Value) -> Value {
        let number = match &value {
            Value::Text(text) if self.is_numeric() => number_in(text),
            _ => None,
        };
        match (self, number.unwrap_or(value)) {
            (Affinity::Real, Value::Integer(integer)) => Value::Real(integer as f64),
            (Affinity::Integer | Affinity::Numeric, Value::Real(real))
                if real.fract() == 0.0 && real.abs() < INTEGER_BOUND =>
            {
                Value::Integer(real as i64)
            }
            (Affinity::Text, number @ (Value::Integer(_) | Value::Real(_))) => {
                let mut literal = Vec::new();
                write_literal(&mut literal, number.as_ref());
                literal.retain(|byte| *byte != b'"');
                Value::Text(literal)
            }
            (_, value) => value,
        }
    }
}

/// The number that SQLite sees in a text. Unlike Rust, it knows no words such as `inf`.
fn number_in(text: &[u8]) -> Option<Value> {
    let text = str::from_utf8(text.trim_ascii()).ok()?;
    let has_digit = text.contains(|letter: char| letter.is_ascii_digit());
    let real = || text.parse().ok().filter(|_| has_digit).map(Value::Real);
    text.parse().ok().map(Value::Integer).or_else(real)
}
