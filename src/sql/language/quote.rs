//! Quotes names and values for SQL.

use ferrolite_base::command::ValueRef;
use ferrolite_sqlite::{Connection, PreparedStatement, SqliteError};
use std::io::{self, Write};

pub use ferrolite_sqlite::quote::identifier;

/// A text as a string literal.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Writes values so that SQLite reads exactly the same ones.
pub(crate) struct Literals {
    /// Gives SQLite's own text for a floating-point number.
    real: PreparedStatement,
    /// Whether a text is written in hexadecimal digits.
    is_encoded: fn(&str) -> bool,
}

impl Literals {
    pub fn new(
        connection: &Connection,
        is_encoded: fn(&str) -> bool,
    ) -> Result<Literals, SqliteError> {
        Ok(Literals { real: connection.prepare_internal("SELECT quote(?1)")?, is_encoded })
    }

    /// Writes a value as `quote()` does, except for text that a SQL string cannot contain.
    pub fn write(&mut self, out: &mut impl Write, value: ValueRef<'_>) -> io::Result<()> {
        match value {
            ValueRef::Null => out.write_all(b"NULL"),
            ValueRef::Integer(i) => out.write_all(itoa::Buffer::new().format(i).as_bytes()),
            // `quote()` omits this sign.
            ValueRef::Real(r) if r == 0.0 && r.is_sign_negative() => out.write_all(b"-0.0"),
            ValueRef::Real(_) => {
                let quoted = self.real.bind(1, value).and_then(|()| self.real.step());
                quoted.map_err(|error| io::Error::other(format!("writing a number: {error}")))?;
                out.write_all(self.real.column_bytes(0))?;
                self.real.reset();
                Ok(())
            }
            // The body of a request must be UTF-8.
            ValueRef::Text(bytes) if str::from_utf8(bytes).ok().is_none_or(self.is_encoded) => {
                out.write_all(b"CAST(")?;
                blob(out, bytes)?;
                out.write_all(b" AS TEXT)")
            }
            ValueRef::Text(bytes) => {
                out.write_all(b"'")?;
                for (number, piece) in bytes.split(|byte| *byte == b'\'').enumerate() {
                    if number > 0 {
                        out.write_all(b"''")?;
                    }
                    out.write_all(piece)?;
                }
                out.write_all(b"'")
            }
            ValueRef::Blob(bytes) => blob(out, bytes),
        }
    }
}

fn blob(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    const DIGITS: [u8; 16] = *b"0123456789ABCDEF";
    out.write_all(b"X'")?;
    for piece in bytes.chunks(512) {
        let mut hex = [0; 1024];
        for (byte, digits) in piece.iter().zip(hex.as_chunks_mut().0) {
            *digits = [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]];
        }
        out.write_all(&hex[..2 * piece.len()])?;
    }
    out.write_all(b"'")
}
