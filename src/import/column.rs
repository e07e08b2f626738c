//! A column of an import, and how its cells become values.

use crate::date::{self, Date, Order, Style};
use crate::literal::{blob, is_missing, truth};
use crate::number::{self, DecimalMark, Number};
use crate::options::Options;
use crate::record::{Cell, Kind};
use ferrolite_base::command::Value;

#[derive(Clone, Debug, PartialEq)]
pub enum Conversion {
    Text,
    /// For a column without a type: only what the format calls a number is one.
    Untyped,
    /// The unit, if it is not empty, is dropped.
    Number {
        mark: DecimalMark,
        unit: String,
    },
    Date {
        style: Style,
        /// What the table has between date and time.
        time_mark: Option<u8>,
    },
}

impl Conversion {
    pub fn is_verbatim(&self) -> bool {
        matches!(self, Conversion::Text | Conversion::Untyped)
    }
}

#[derive(Clone, Debug)]
pub struct Column {
    /// Its position in a record.
    pub at: usize,
    pub name: String,
    pub type_name: String,
    /// It refuses NULL, and gets the text of such a field.
    pub avoids_null: bool,
    pub conversion: Conversion,
    /// Timestamps of a sheet keep their time.
    pub has_time: bool,
    /// The booleans of JSON and of sheets become `true` and `false`.
    pub spells_booleans: bool,
    pub reads_blobs: bool,
    /// The texts that the option `null` names for it.
    pub nulls: Vec<String>,
}

impl Column {
    /// What does not fit the conversion stays as it is written.
    #[inline]
    pub fn value(&self, cell: Cell, options: &Options) -> Value {
        let converted = match (&self.conversion, cell.kind) {
            (_, kind) if kind == Kind::Null || self.is_null(cell.text) => Some(Value::Null),
            (_, Kind::Timestamp) if !self.has_time => cell.text.split(' ').next().map(text),
            (Conversion::Text, Kind::Boolean) if self.spells_booleans => {
                Some(text(if cell.text == "1" { "true" } else { "false" }))
            }
            (Conversion::Number { .. } | Conversion::Untyped, Kind::Number | Kind::Boolean) => {
                to_number(cell.text, DecimalMark::Point)
            }
            (Conversion::Number { mark, unit }, _) => to_number(cell.text, *mark)
                .or_else(|| missing(cell, options))
                .or_else(|| loose_number(cell.text.trim(), *mark, unit)),
            (Conversion::Date { style, time_mark }, _) => {
                to_date(cell.text.trim(), *style, *time_mark).or_else(|| missing(cell, options))
            }
            (Conversion::Text | Conversion::Untyped, _) => None,
        };
        match converted {
            Some(Value::Null) if self.avoids_null => text(cell.text),
            Some(value) => value,
            None => self.blob(cell).map_or_else(|| text(cell.text), Value::Blob),
        }
    }

    #[inline]
    fn is_null(&self, text: &str) -> bool {
        self.nulls.iter().any(|null| null == text.trim())
    }

    fn blob(&self, cell: Cell) -> Option<Vec<u8>> {
        let is_declared = self.type_name == "BLOB";
        // As PostgreSQL writes bytes.
        if is_declared && let Some(digits) = cell.text.strip_prefix("\\x") {
            return hex::decode(digits).ok();
        }
        blob(cell.text).filter(|_| {
            (is_declared || matches!(cell.kind, Kind::Bare | Kind::String)) && self.reads_blobs
        })
    }
}

fn text(text: &str) -> Value {
    Value::Text(text.into())
}

fn missing(cell: Cell, options: &Options) -> Option<Value> {
    let is_null = cell.is_blank() || is_missing(cell.text.trim()) && options.has_default_nulls();
    is_null.then_some(Value::Null)
}

#[inline]
fn to_number(text: &str, mark: DecimalMark) -> Option<Value> {
    let integer = number::small_integer(text).map(Value::Integer);
    integer.or_else(|| number::parse(text.trim(), mark).map(stored))
}

fn stored(number: Number) -> Value {
    number.integer.map_or(Value::Real(number.real), Value::Integer)
}

/// The spellings that are numbers only because the table or the user says so.
fn loose_number(text: &str, mark: DecimalMark, unit: &str) -> Option<Value> {
    let amount = number::split_unit(text).filter(|(_, found)| *found == unit);
    (amount.and_then(|(amount, _)| to_number(&amount, mark)))
        .or_else(|| truth(text).map(|is_true| Value::Integer(is_true.into())))
        .or_else(|| number::rounded(text, mark).map(stored))
}

fn to_date(text: &str, style: Style, time_mark: Option<u8>) -> Option<Value> {
    let iso = if date::is_iso(text) {
        text.to_owned()
    } else {
        let compact = || date::compact(text).filter(|_| style.order == Order::Ymd);
        Date::parse(text).and_then(|date| date.iso(style)).or_else(compact)?
    };
    let mut iso = iso.into_bytes();
    if let Some((found, wanted)) = iso.get_mut(date::DAY_BYTES).zip(time_mark) {
        *found = wanted;
    }
    Some(Value::Text(iso))
}
