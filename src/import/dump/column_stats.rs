//! What the first pass learns from the values of a column: their type if the dump declares none,
//! and those that SQLite could change.

use super::engine::Engine;
use super::lexer::without_padding;
use super::reader::{Field, Literal};
use super::time::{is_readable_time, zoned};
use super::value::{Type, boolean, is_plain_text, is_uuid, number};
use crate::affinity::Affinity;
use crate::message::{Message, Occurrences};
use crate::number::significant_digits;
use ferrolite_base::command::Value;

/// The values of one column that a report can name.
const NAMED_VALUES_MAX: usize = 100;
const NAMED_CHARS_MAX: usize = 80;
/// A REAL keeps any decimal number of so many digits.
const SAFE_DIGITS: usize = 15;

/// Whether a number has no exponent, no leading zero, and digits on both sides of its point.
fn is_plain(number: &[u8]) -> bool {
    let digits = number.strip_prefix(b"-").unwrap_or(number);
    !matches!(digits, [b'.', ..] | [.., b'.'] | [b'0', b'0'..=b'9', ..])
        && !digits.iter().any(u8::is_ascii_alphabetic)
}

/// Values of one kind: how many there are, and the first ones with their lines.
#[derive(Default)]
pub struct Values {
    pub count: u64,
    pub named: Vec<(u64, String)>,
}

impl Values {
    /// `allowance` is how many more values the whole dump may name.
    fn add(&mut self, line: u64, bytes: &[u8], allowance: &mut usize) {
        if self.count == 0 || self.named.len() < NAMED_VALUES_MAX && *allowance > 0 {
            *allowance = allowance.saturating_sub(1);
            let start = &bytes[..bytes.len().min(NAMED_CHARS_MAX)];
            self.named.push((line, String::from_utf8_lossy(start).into_owned()));
        }
        self.count += 1;
    }
}

#[derive(Default)]
pub struct ColumnStats {
    /// Fields that are not `DEFAULT`, and those of them that are not NULL.
    pub fields: u64,
    values: u64,
    /// The bytes of the longest field.
    pub longest: u64,
    /// The rows without a value, and the times of the first and the last of them.
    pub missing: u64,
    pub gaps: Option<(u64, u64)>,
    /// A value has a cast that may change it.
    pub has_cast: bool,
    /// How many of the values are spelled like each type.
    integers: u64,
    quoted: u64,
    pub binaries: u64,
    trues: u64,
    falses: u64,
    byteas: u64,
    bits: u64,
    pub zoned: u64,
    uuids: u64,
    /// Numbers that neither INTEGER nor REAL keeps.
    pub inexact: Values,
    /// Integers that REAL does not keep.
    pub wide: Values,
    /// Texts that a column of numbers stores as another text, such as `007`.
    pub respelled: Values,
    pub not_numbers: Occurrences,
    pub bad_times: Occurrences,
    /// Values to which the declared type gives a meaning that the import does not.
    pub unconverted: Occurrences,
    pub nulls: Occurrences,
    pub current_times: Occurrences,
    pub expressions: Occurrences,
    pub zeros: Occurrences,
    /// Only the first text that `is_plain_text` refuses.
    pub unplain: Occurrences,
    /// The error for the first value that is no text.
    pub undecodable: Option<Box<Message>>,
}

fn add_occurrence(occurrences: &mut Occurrences, line: u64, bytes: &[u8]) {
    match occurrences.any() {
        true => occurrences.count += 1,
        false => occurrences.add(line, &String::from_utf8_lossy(bytes)),
    }
}

impl ColumnStats {
    #[inline]
    pub fn add(&mut self, declared: Option<Type>, field: Field, line: u64, allowance: &mut usize) {
        let Field { literal, bytes, .. } = field;
        self.fields += u64::from(literal != Literal::Default);
        self.longest = self.longest.max(bytes.len() as u64);
        match literal {
            Literal::Null => return self.nulls.add(line, ""),
            Literal::Default => return,
            Literal::Now if !declared.is_some_and(Type::is_number) => {
                return self.current_times.add(line, "");
            }
            Literal::Now | Literal::Expression => return self.expressions.add(line, ""),
            Literal::Text | Literal::Number | Literal::Binary => {}
        }
        self.values += 1;
        self.uuids += u64::from(is_uuid(bytes));
        if declared.is_some_and(Type::is_text) && !self.unplain.any() {
            let text = if declared == Some(Type::Padded) { without_padding(bytes) } else { bytes };
            if !is_plain_text(text) {
                self.unplain.add(line, &field.text().unwrap_or_default());
            }
        }
        match declared {
            Some(Type::Boolean) if boolean(bytes).is_none() => {
                return add_occurrence(&mut self.unconverted, line, bytes);
            }
            Some(Type::Bytes | Type::Opaque | Type::Bits | Type::Boolean) => return,
            Some(Type::Integer) if literal == Literal::Binary && bytes.len() < 8 => return,
            Some(Type::Integer) if bytes == b"0" => self.zeros.add(line, "0"),
            // The servers round it.
            Some(Type::Integer) if literal == Literal::Number && bytes.contains(&b'.') => {
                add_occurrence(&mut self.unconverted, line, bytes);
            }
            // The servers store the number as they would print it.
            Some(Type::Text | Type::Padded) if literal == Literal::Number && !is_plain(bytes) => {
                add_occurrence(&mut self.unconverted, line, bytes);
            }
            Some(Type::Year) if bytes.len() != 4 => {
                add_occurrence(&mut self.unconverted, line, bytes)
            }
            Some(Type::Choice) if literal == Literal::Number => {
                add_occurrence(&mut self.unconverted, line, bytes);
            }
            Some(of) if of.is_time() => {
                let iso = of.respelled_time(bytes);
                let time = iso.as_ref().map_or(bytes, String::as_bytes);
                if !is_readable_time(time) {
                    add_occurrence(&mut self.bad_times, line, bytes);
                } else if of == Type::Instant && zoned(time).is_none() {
                    // PostgreSQL takes the time zone of the session.
                    add_occurrence(&mut self.unconverted, line, bytes);
                }
            }
            Some(_) => {}
            None => self.add_spelling(field),
        }
        let trimmed = bytes.trim_ascii();
        let Some(value) = number(trimmed).filter(|_| literal != Literal::Binary) else {
            let is_text = literal != Literal::Binary || declared.is_some_and(Type::is_text);
            if is_text && self.undecodable.is_none() && field.text().is_none() {
                self.undecodable = Some(Box::new(field.undecodable(line)));
            }
            return add_occurrence(&mut self.not_numbers, line, bytes);
        };
        let is_text = declared.is_some_and(|declared| !declared.is_number());
        if is_text && trimmed.ends_with(b"y") {
            return add_occurrence(&mut self.not_numbers, line, bytes);
        }
        // No database writes its numbers so.
        let is_padded = trimmed.len() < bytes.len()
            || matches!(bytes, [b'+' | b'.', ..] | [b'0', b'0'..=b'9', ..] | [.., b'.'])
            || bytes.starts_with(b"-0") && !bytes.starts_with(b"-0.")
            || bytes.contains(&b'E');
        let is_respelled = literal == Literal::Text
            && !declared.is_some_and(Type::is_number)
            && (is_padded
                || matches!(value, Value::Real(real) if is_text && real.to_string().as_bytes() != bytes));
        match value {
            _ if is_respelled => self.respelled.add(line, bytes, allowance),
            Value::Integer(integer) => {
                self.integers += 1;
                if integer.unsigned_abs() > 1 << 53 && declared != Some(Type::Float) {
                    self.wide.add(line, bytes, allowance);
                }
            }
            Value::Real(real) if declared != Some(Type::Float) && !is_exact(trimmed, real) => {
                self.inexact.add(line, bytes, allowance);
            }
            _ => {}
        }
    }

    fn add_spelling(&mut self, Field { literal, bytes, .. }: Field) {
        let is_hex = |digits: &[u8]| {
            digits.len().is_multiple_of(2) && digits.iter().all(u8::is_ascii_hexdigit)
        };
        let is_binary = literal == Literal::Binary;
        self.quoted += u64::from(literal == Literal::Text);
        self.binaries += u64::from(is_binary);
        match bytes {
            b"t" => self.trues += 1,
            b"f" => self.falses += 1,
            _ => {}
        }
        self.byteas += u64::from(bytes.strip_prefix(b"\\x").is_some_and(is_hex));
        self.bits += u64::from(is_binary && bytes.len() <= 8 || matches!(bytes, [0 | 1]));
        self.zoned +=
            u64::from(bytes.len() < 40 && zoned(bytes).is_some() && is_readable_time(bytes));
    }

    pub fn has_only_uuids(&self) -> bool {
        self.uuids > 0 && self.uuids == self.values
    }

    /// Whether all values are `t` or `f`, as `COPY` writes booleans.
    pub fn has_only_truths(&self) -> bool {
        self.values > 0 && self.trues + self.falses == self.values
    }

    /// One of these letters alone does not show a boolean: `f` is also a sex or a grade.
    pub fn has_both_truths(&self) -> bool {
        self.trues > 0 && self.falses > 0
    }

    /// The type of a column that the dump does not define. `target` is the affinity of the column
    /// that exists for it. `is_copied`: the values come from `COPY`, which has no quotes.
    pub fn inferred(&self, engine: Engine, is_copied: bool, target: Option<Affinity>) -> Type {
        let all = |count: u64| count > 0 && count == self.values;
        let is_postgres = engine == Engine::Postgres;
        let are_numbers =
            !self.not_numbers.any() && self.respelled.count == 0 && (is_copied || self.quoted == 0);
        match target {
            _ if is_postgres && all(self.zoned) => Type::Time,
            Some(Affinity::Text) => Type::Text,
            _ if is_postgres && (all(self.byteas) || all(self.binaries)) => Type::Bytes,
            _ if is_copied && self.has_only_truths() => Type::Boolean,
            Some(Affinity::Blob) => Type::Bytes,
            Some(Affinity::Integer | Affinity::Numeric) if all(self.bits) => Type::Bits,
            Some(Affinity::Integer | Affinity::Numeric | Affinity::Real) => Type::Decimal,
            _ if self.values == 0 => Type::AsWritten,
            _ if !is_postgres && (self.binaries > 0 || self.undecodable.is_some()) => Type::Bytes,
            _ if are_numbers && all(self.integers) => Type::Integer,
            _ if are_numbers => Type::Decimal,
            _ if all(self.quoted) => Type::Text,
            _ => Type::AsWritten,
        }
    }
}

/// Whether the REAL, printed, has the digits of the decimal number. An integer that is too large
/// for INTEGER never counts as exact.
fn is_exact(spelled: &[u8], real: f64) -> bool {
    let has_same_digits =
        |printed: String| significant_digits(printed.as_bytes()) == significant_digits(spelled);
    let has = |bytes: &[u8]| spelled.iter().any(|byte| bytes.contains(byte));
    match () {
        () if spelled.ends_with(b"Infinity") => true,
        () if !has(b".eE") || !real.is_finite() => false,
        // A column of numbers turns this REAL into an INTEGER, which shows all its digits.
        () if (9e15..1e19).contains(&real.abs()) => has_same_digits(format!("{real:.0}")),
        () if spelled.len() <= SAFE_DIGITS && !has(b"eE") => true,
        () => has_same_digits(format!("{real:e}")),
    }
}
