//! Values of SQLite's five storage classes, owned and borrowed.

/// A parameter or a value in a result.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Integer(i64),
    Real(f64),
    /// The bytes that SQLite stores. They are usually UTF-8, but SQLite does not check that.
    Text(Vec<u8>),
    Blob(Vec<u8>),
}

/// A value that borrows its bytes, such as a value in SQLite's current row.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum ValueRef<'a> {
    Null,
    Integer(i64),
    Real(f64),
    Text(&'a [u8]),
    Blob(&'a [u8]),
}

/// The bytes that limits count for a value, besides the bytes of its text or blob. It is the size
/// of a `Value` on 64-bit machines. It is a constant, because all nodes must reach a limit at the
/// same value.
pub const VALUE_BYTES: usize = 32;

impl Value {
    /// The bytes of a text or a blob, or those of a number.
    pub fn bytes(&self) -> usize {
        match self {
            Value::Text(bytes) | Value::Blob(bytes) => bytes.len(),
            Value::Null | Value::Integer(_) | Value::Real(_) => 8,
        }
    }

    pub fn as_ref(&self) -> ValueRef<'_> {
        match self {
            Value::Null => ValueRef::Null,
            Value::Integer(i) => ValueRef::Integer(*i),
            Value::Real(r) => ValueRef::Real(*r),
            Value::Text(t) => ValueRef::Text(t),
            Value::Blob(b) => ValueRef::Blob(b),
        }
    }
}

impl ValueRef<'_> {
    /// The bytes that limits count for a row.
    pub fn counted_bytes(row: &[ValueRef<'_>]) -> usize {
        let bytes = |value: &ValueRef<'_>| match value {
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => VALUE_BYTES + bytes.len(),
            _ => VALUE_BYTES,
        };
        row.iter().map(bytes).sum()
    }

    /// A lower bound of the value's size in a response of Hrana, which wraps it in an object.
    pub fn response_bytes_min(self) -> usize {
        const WRAPPER: usize = r#"{"type":"text","value":""}"#.len();
        match self {
            ValueRef::Null => r#"{"type":"null"}"#.len(),
            ValueRef::Integer(_) | ValueRef::Real(_) => WRAPPER,
            ValueRef::Text(bytes) | ValueRef::Blob(bytes) => WRAPPER + bytes.len(),
        }
    }

    pub fn to_owned(self) -> Value {
        match self {
            ValueRef::Null => Value::Null,
            ValueRef::Integer(i) => Value::Integer(i),
            ValueRef::Real(r) => Value::Real(r),
            ValueRef::Text(t) => Value::Text(t.to_vec()),
            ValueRef::Blob(b) => Value::Blob(b.to_vec()),
        }
    }
}

#[cfg(test)]
mod tests {
    #[cfg(target_pointer_width = "64")]
    #[test]
    fn the_counted_size_of_a_value_is_its_real_size() {
        assert_eq!(super::VALUE_BYTES, size_of::<super::Value>());
    }
}
