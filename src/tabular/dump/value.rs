//! The types of PostgreSQL and MySQL, and how their values become those of SQLite.

use super::engine::Engine;
use super::lexer::Kind;
use super::reader::{Field, Literal};
use super::tokens::Words;
use crate::command::Value;
use crate::tabular::escape::unescape;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use std::borrow::Cow;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Type {
    Integer,
    Float,
    /// A decimal number with a fixed count of digits behind the point, such as money.
    Fixed,
    /// A decimal number that may be whole.
    Decimal,
    Boolean,
    /// MySQL's BIT, which a dump writes as bytes.
    Bits,
    Bytes,
    /// A date, a time of day, or both.
    Time,
    Text,
    /// A UUID for a column of 32 characters, where Django and SQLAlchemy leave out its hyphens.
    HexUuid,
    /// SQLite has nothing like it, so it keeps the text that the dump has.
    Unmatched,
    /// Nothing but the spelling of each value says what it is.
    AsWritten,
}

impl Type {
    /// The type of this declaration, if it is one of the engine's own.
    pub fn declared(engine: Engine, mut words: Words) -> Option<Type> {
        if words.0.iter().any(|token| token.kind == Kind::Symbol(b'[')) {
            return Some(Type::Unmatched);
        }
        let name = words.path().pop()?.to_ascii_lowercase();
        let scale = words.group().and_then(|sizes| sizes.list().nth(1)?.integer());
        Some(match name.as_str() {
            "smallint" | "integer" | "bigint" | "int" | "int2" | "int4" | "int8" | "oid"
            | "tinyint" | "mediumint" | "year" | "smallserial" | "serial" | "bigserial" => {
                Type::Integer
            }
            "real" | "double" | "float" | "float4" | "float8" => Type::Float,
            "numeric" | "decimal" if scale.is_some_and(|scale| scale > 0) => Type::Fixed,
            "numeric" | "decimal" => Type::Decimal,
            "boolean" | "bool" => Type::Boolean,
            "date" | "time" | "timetz" | "timestamp" | "timestamptz" | "datetime" => Type::Time,
            "text" | "character" | "char" | "varchar" | "bpchar" | "name" | "citext"
            | "tinytext" | "mediumtext" | "longtext" | "enum" | "set" | "json" | "jsonb"
            | "xml" | "uuid" | "inet" | "inet4" | "inet6" | "cidr" | "macaddr" => Type::Text,
            "bytea" | "binary" | "varbinary" | "blob" | "tinyblob" | "mediumblob" | "longblob" => {
                Type::Bytes
            }
            "bit" if engine == Engine::Mysql => Type::Bits,
            // The rest of MySQL's types are geometries and vectors.
            _ if engine == Engine::Mysql => Type::Bytes,
            _ => return None,
        })
    }

    /// The type of a new column.
    pub fn sql(self) -> &'static str {
        match self {
            Type::Integer | Type::Boolean | Type::Bits => "INTEGER",
            Type::Float | Type::Fixed => "REAL",
            Type::Decimal => "NUMERIC",
            Type::Bytes => "BLOB",
            Type::Time | Type::Text | Type::HexUuid | Type::Unmatched => "TEXT",
            Type::AsWritten => "",
        }
    }

    pub fn is_number(self) -> bool {
        matches!(self, Type::Integer | Type::Float | Type::Fixed | Type::Decimal)
    }

    /// What does not fit the type stays as it is written, as a BLOB if it is no text.
    #[inline]
    pub fn value(self, engine: Engine, field: Field) -> Value {
        let Field { literal, bytes, .. } = field;
        let converted = match (self, literal) {
            (_, Literal::Null | Literal::Default) => Some(Value::Null),
            (Type::Bytes, _) if engine == Engine::Postgres => bytea(bytes).map(Value::Blob),
            (Type::Bytes, _) => Some(Value::Blob(bytes.to_vec())),
            (Type::Bits, Literal::Text | Literal::Binary) => bits(bytes),
            (Type::Boolean, _) if matches!(bytes, b"t" | b"true") => Some(Value::Integer(1)),
            (Type::Boolean, _) if matches!(bytes, b"f" | b"false") => Some(Value::Integer(0)),
            (Type::HexUuid, _) if is_uuid(bytes) => {
                Some(Value::Text(bytes.iter().copied().filter(|byte| *byte != b'-').collect()))
            }
            (Type::Text | Type::HexUuid, _) => None,
            (_, Literal::Binary) => Some(Value::Blob(bytes.to_vec())),
            (Type::Time, _) => in_utc(bytes).map(|text| Value::Text(text.into_bytes())),
            (Type::Unmatched, _) | (Type::AsWritten, Literal::Text) => None,
            _ => number(bytes),
        };
        converted.unwrap_or_else(|| match field.text().map(Cow::into_owned) {
            Some(text) => Value::Text(text.into_bytes()),
            None => Value::Blob(bytes.to_vec()),
        })
    }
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
        return hex::decode(digits).ok();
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

/// Splits `2024-01-05 10:00:00+05:30`, or a time without a date, into local time and offset.
pub fn zoned(bytes: &[u8]) -> Option<(&str, SignedDuration)> {
    let text = str::from_utf8(bytes).ok()?;
    let (local, offset) = text.split_at(text.rfind(['+', '-'])?);
    let parts =
        offset[1..].split(':').map(|part| part.parse::<u8>().ok().filter(|_| part.len() == 2));
    let mut units = [3600, 60, 1].into_iter();
    let seconds = parts.map(|part| Some(i64::from(part?) * units.next()?)).sum::<Option<i64>>()?;
    let sign = if offset.starts_with('-') { -1 } else { 1 };
    local.contains(':').then_some((local, SignedDuration::from_secs(sign * seconds)))
}

/// SQLite reads only offsets with hours and minutes, and only texts of one zone sort by time.
pub fn in_utc(bytes: &[u8]) -> Option<String> {
    let (local, offset) = zoned(bytes)?;
    if offset.is_zero() {
        return Some(format!("{local}+00:00"));
    }
    if !local.contains(' ') {
        let time = local.parse::<jiff::civil::Time>().ok()?;
        return Some(format!("{}+00:00", time.wrapping_sub(offset)));
    }
    let utc = local.parse::<DateTime>().ok()?.checked_sub(offset).ok()?;
    (utc.year() > 0).then(|| format!("{} {}+00:00", utc.date(), utc.time()))
}

/// Whether SQLite's date functions read this value, which PostgreSQL or MySQL calls a time.
pub fn is_readable_time(bytes: &[u8]) -> bool {
    let is_in_range = match *bytes {
        [_, _, _, _, b'-', b'0', b'0', ..] | [_, _, _, _, b'-', _, _, b'-', b'0', b'0', ..] => {
            false
        }
        [b'0'..=b'9', _, _, _, b'-', ..] => !bytes.ends_with(b"BC"),
        [b'0'..=b'2', _, b':', ..] => bytes[..2] <= b"24"[..],
        _ => false,
    };
    let has_offset = || zoned(bytes).is_some_and(|(_, offset)| !offset.is_zero());
    is_in_range && (!has_offset() || in_utc(bytes).is_some())
}
