//! The types of PostgreSQL and MySQL, and how their values become those of SQLite.
//!
//! MySQL's `bit` becomes the number that its bits spell, negative if the 64th is set. Its
//! geometries and vectors become BLOBs. `now()` and the like are the time of the import in UTC. No
//! cast is applied.

use super::engine::Engine;
use super::lexer::{Kind, without_padding};
use super::reader::{Field, Literal};
use super::time::{in_iso, in_utc, zoned};
use super::tokens::Words;
use crate::escape::unescape;
use ferrolite_base::command::Value;
use std::borrow::Cow;

/// The integer types that number new rows.
pub const SERIALS: [&str; 6] =
    ["smallserial", "serial", "bigserial", "serial2", "serial4", "serial8"];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Type {
    Integer,
    /// MySQL's YEAR, which adds a century to a shorter number.
    Year,
    Float,
    /// A decimal number with a fixed count of digits behind the point, such as money.
    Fixed,
    /// A decimal number that may be whole.
    Decimal,
    Boolean,
    /// MySQL's BIT, which a dump writes as bytes.
    Bits,
    Bytes,
    /// MySQL's geometries and vectors, which keep the bytes that the dump has.
    Opaque,
    Date,
    /// A date with a time of day. PostgreSQL ignores an offset in it.
    Timestamp,
    /// The same with a time zone.
    Instant,
    /// A time of day, or any value with an offset.
    Time,
    Text,
    /// `character(n)`, whose trailing spaces do not count.
    Padded,
    /// MySQL's ENUM and SET, in which a number stands for some of the texts.
    Choice,
    /// A UUID for a column of 32 characters, where Django and SQLAlchemy leave out its hyphens.
    HexUuid,
    /// SQLite has nothing like it, so it keeps the text that the dump has.
    Unmatched,
    /// Nothing but the spelling of each value says what it is.
    AsWritten,
}

/// The words that may follow the first one in the name of a type.
const MODIFIERS: [&str; 15] = [
    "precision",
    "varying",
    "character",
    "char",
    "varchar",
    "varbinary",
    "with time zone",
    "without time zone",
    "signed",
    "unsigned",
    "zerofill",
    "binary",
    "byte",
    "ascii",
    "unicode",
];

impl Type {
    /// The type of this declaration. `None`: SQLite has nothing like it, or a word is unknown.
    pub fn declared(engine: Engine, mut words: Words) -> Option<Type> {
        // PostgreSQL's `"char"` is one byte, and has no padding.
        if engine == Engine::Postgres
            && words.0.last().is_some_and(|it| it.kind == Kind::Name && it.text() == "char")
        {
            return Some(Type::Text);
        }
        let name = words.path().pop()?.to_ascii_lowercase();
        let mut modifiers = Vec::new();
        let mut scale = None;
        while !words.is_empty() {
            match words.group() {
                Some(sizes) => scale = sizes.list().nth(1).and_then(|mut it| it.integer()),
                None => modifiers.push(words.eat_any(&MODIFIERS)?),
            }
        }
        let has = |word: &str| modifiers.contains(&word);
        Some(match name.as_str() {
            "smallint" | "integer" | "bigint" | "int" | "int1" | "int2" | "int3" | "int4"
            | "int8" | "oid" | "tinyint" | "mediumint" | "middleint" => Type::Integer,
            "year" => Type::Year,
            name if SERIALS.contains(&name) => Type::Integer,
            "real" | "double" | "float" | "float4" | "float8" => Type::Float,
            "numeric" | "decimal" | "dec" | "fixed" if scale > Some(0) => Type::Fixed,
            "numeric" | "decimal" | "dec" | "fixed" => Type::Decimal,
            "boolean" | "bool" if engine == Engine::Mysql => Type::Integer,
            "boolean" | "bool" => Type::Boolean,
            "date" => Type::Date,
            "timestamp" if has("with time zone") => Type::Instant,
            "timestamptz" => Type::Instant,
            "timestamp" | "datetime" => Type::Timestamp,
            "time" | "timetz" => Type::Time,
            _ if has("byte") || has("varbinary") => Type::Bytes,
            "character" | "char" | "nchar" | "national" if has("varying") || has("varchar") => {
                Type::Text
            }
            "character" | "char" | "nchar" | "national" | "bpchar" => Type::Padded,
            "enum" | "set" if engine == Engine::Mysql => Type::Choice,
            "text" | "varchar" | "nvarchar" | "varcharacter" | "name" | "citext" | "tinytext"
            | "mediumtext" | "longtext" | "long" | "enum" | "json" | "jsonb" | "xml" | "uuid"
            | "inet" | "inet4" | "inet6" | "cidr" | "macaddr" | "macaddr8" => Type::Text,
            "bytea" | "binary" | "varbinary" | "blob" | "tinyblob" | "mediumblob" | "longblob" => {
                Type::Bytes
            }
            _ if engine == Engine::Postgres => return None,
            "bit" => Type::Bits,
            "geometry" | "point" | "linestring" | "polygon" | "multipoint" | "multilinestring"
            | "multipolygon" | "geometrycollection" | "geomcollection" | "vector" => Type::Opaque,
            _ => return None,
        })
    }

    /// The type of a new column.
    pub fn sql(self) -> &'static str {
        match self {
            Type::Integer | Type::Year | Type::Boolean | Type::Bits => "INTEGER",
            Type::Float | Type::Fixed => "REAL",
            Type::Decimal => "NUMERIC",
            Type::Bytes | Type::Opaque => "BLOB",
            Type::Date | Type::Timestamp | Type::Instant | Type::Time => "TEXT",
            Type::Text | Type::Padded | Type::Choice | Type::HexUuid | Type::Unmatched => "TEXT",
            Type::AsWritten => "",
        }
    }

    pub fn is_number(self) -> bool {
        self.is_integer() || matches!(self, Type::Float | Type::Fixed | Type::Decimal)
    }

    pub fn is_text(self) -> bool {
        matches!(self, Type::Text | Type::Padded | Type::Choice)
    }

    pub fn is_integer(self) -> bool {
        matches!(self, Type::Integer | Type::Year)
    }

    pub fn is_time(self) -> bool {
        matches!(self, Type::Date | Type::Timestamp | Type::Instant | Type::Time)
    }

    /// The value in ISO 8601, if this type has a date and the value is spelled in another way.
    pub fn respelled_time(self, bytes: &[u8]) -> Option<String> {
        in_iso(bytes, self != Type::Date).filter(|_| self != Type::Time)
    }

    fn time(self, engine: Engine, bytes: &[u8]) -> Option<String> {
        let iso = self.respelled_time(bytes);
        let bytes = iso.as_ref().map_or(bytes, String::as_bytes);
        let converted = match (self, engine) {
            (Type::Timestamp, Engine::Postgres) => zoned(bytes).map(|(local, _)| local.to_owned()),
            _ => in_utc(bytes),
        };
        converted.or(iso)
    }

    /// The bytes of a `Literal::Now` in the form that the other values of this type have.
    pub fn now(self, bytes: &[u8]) -> Value {
        let (date, time) = match bytes.len() {
            8 => (&[][..], bytes),
            10 => (bytes, &b"00:00:00"[..]),
            _ => (&bytes[..10], &bytes[11..]),
        };
        Value::Text(match self {
            Type::Time => time.to_vec(),
            Type::Instant if date.is_empty() => [time, b"+00:00"].concat(),
            _ if date.is_empty() => bytes.to_vec(),
            Type::Date => date.to_vec(),
            Type::Timestamp => [date, b" ", time].concat(),
            Type::Instant => [date, b" ", time, b"+00:00"].concat(),
            _ => bytes.to_vec(),
        })
    }

    /// What does not fit the type stays as it is written, as a BLOB if it is no text.
    #[inline]
    pub fn value(self, engine: Engine, field: Field) -> Value {
        let Field { literal, bytes, .. } = field;
        let field = Field {
            bytes: if self == Type::Padded { without_padding(bytes) } else { bytes },
            ..field
        };
        let converted = match (self, literal) {
            (_, Literal::Null | Literal::Default) => Some(Value::Null),
            (Type::Bytes, Literal::Text) if engine == Engine::Postgres => {
                bytea(bytes).map(Value::Blob)
            }
            (Type::Bytes | Type::Opaque, _) => Some(Value::Blob(bytes.to_vec())),
            (Type::Bits, Literal::Text | Literal::Binary) => bits(bytes),
            (Type::Integer, Literal::Binary) if bytes.len() < 8 => bits(bytes),
            (Type::Boolean, _) => boolean(bytes).map(|it| Value::Integer(it.into())),
            (Type::HexUuid, _) if is_uuid(bytes) => {
                Some(Value::Text(bytes.iter().copied().filter(|byte| *byte != b'-').collect()))
            }
            (Type::Text | Type::Padded | Type::Choice | Type::HexUuid, _) => None,
            (_, Literal::Binary) => Some(Value::Blob(bytes.to_vec())),
            _ if self.is_time() => {
                self.time(engine, bytes).map(|text| Value::Text(text.into_bytes()))
            }
            (Type::Unmatched, _) | (Type::AsWritten, Literal::Text) => None,
            _ => number(bytes),
        };
        converted.unwrap_or_else(|| match field.text().map(Cow::into_owned) {
            Some(text) => Value::Text(text.into_bytes()),
            None => Value::Blob(bytes.to_vec()),
        })
    }
}

/// PostgreSQL takes any start of these words that is unique.
pub fn boolean(bytes: &[u8]) -> Option<bool> {
    let bytes = bytes.trim_ascii();
    let begins = |word: &&str| {
        word.as_bytes().get(..bytes.len()).is_some_and(|it| it.eq_ignore_ascii_case(bytes))
    };
    let is_true = ["true", "yes", "on", "1"].iter().any(begins);
    (is_true != ["false", "no", "off", "0"].iter().any(begins)).then_some(is_true)
}

/// SQLite has no NaN, so that stays a text.
#[inline]
pub fn number(bytes: &[u8]) -> Option<Value> {
    let text = str::from_utf8(bytes).ok()?;
    let is_spelled = |byte: u8| byte.is_ascii_digit() || b"+-.eE".contains(&byte);
    if !text.bytes().all(is_spelled) && !matches!(text, "Infinity" | "-Infinity") {
        return None;
    }
    text.parse().map(Value::Integer).ok().or_else(|| text.parse().map(Value::Real).ok())
}

/// Whether SQLite's `NOCASE` and `lower` treat a text as the other databases do.
#[inline]
pub fn is_plain_text(bytes: &[u8]) -> bool {
    bytes.is_ascii() && !bytes.ends_with(b" ")
}

pub fn is_uuid(bytes: &[u8]) -> bool {
    let is_right = |(at, byte): (usize, &u8)| match at {
        8 | 13 | 18 | 23 => *byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    };
    bytes.len() == 36 && bytes.iter().enumerate().all(is_right)
}

/// All 64 bits are kept: the highest one makes the integer negative.
fn bits(bytes: &[u8]) -> Option<Value> {
    let value = bytes.iter().fold(0, |value, byte| value << 8 | i64::from(*byte));
    (bytes.len() <= 8).then_some(Value::Integer(value))
}

/// Reads the hex format of PostgreSQL's `bytea`, and the older one with octal escapes.
fn bytea(mut text: &[u8]) -> Option<Vec<u8>> {
    if let Some(digits) = text.strip_prefix(b"\\x") {
        let spaced = || digits.iter().copied().filter(|it| *it != b' ').collect::<Vec<_>>();
        return hex::decode(digits).or_else(|_| hex::decode(spaced())).ok();
    }
    let mut bytes = Vec::with_capacity(text.len());
    while let Some(at) = memchr::memchr(b'\\', text) {
        bytes.extend_from_slice(&text[..at]);
        text = &text[at + 1..];
        if !matches!(text, [b'\\' | b'0'..=b'3', ..]) {
            return None;
        }
        text = &text[unescape(Engine::Postgres, text, &mut bytes)..];
    }
    bytes.extend_from_slice(text);
    Some(bytes)
}
