//! The defaults of columns that SQLite has too.

use super::engine::Engine;
use super::lexer::Kind;
use super::reader::{Field, Literal};
use super::tokens::{Token, Words};
use super::value::Type;
use ferrolite_base::command::Value;
use ferrolite_sql::language::quote;

/// A random UUID of version 4, in SQL that stock SQLite runs too.
const UUID: &str = "(lower(printf('%s-%s-4%.3s-%X%.3s-%s', hex(randomblob(4)), hex(randomblob(2)), \
                    hex(randomblob(2)), 8 + (random() & 3), hex(randomblob(2)), hex(randomblob(6)))))";

#[derive(Clone)]
pub enum DefaultValue {
    Constant(Literal, Vec<u8>),
    /// SQL of SQLite.
    Computed(&'static str),
    /// The next number of the sequence that this text names.
    Sequence(String),
}

/// Removes the parentheses around an expression, and casts behind it. `None`: an operator follows
/// a cast.
fn bare(mut words: Words) -> Option<Words> {
    loop {
        let mut rest = words;
        let operand = rest.until(|mut rest| rest.symbol(b':'));
        let is_operator =
            |rest: Words| matches!(rest.0[0].kind, Kind::Symbol(it) if !b":.([".contains(&it));
        rest.until(|rest| is_operator(rest) || rest.starts("at time zone"));
        if !rest.is_empty() {
            return None;
        }
        rest = operand;
        match rest.group() {
            Some(content) if rest.is_empty() => words = content,
            _ => return Some(operand),
        }
    }
}

impl DefaultValue {
    /// `None`: the expression is not a simple one.
    pub fn parse(expression: Words) -> Option<DefaultValue> {
        // Deep parentheses would take quadratic time.
        let mut words = bare(Some(expression).filter(|it| it.0.len() < 100)?)?;
        let constant =
            |literal, bytes: &[u8]| Some(DefaultValue::Constant(literal, bytes.to_vec()));
        if let [charset, text] = words.0
            && (charset.text().starts_with('_') || charset.is("date") || charset.is("timestamp"))
            && matches!(text.kind, Kind::Text | Kind::Binary)
        {
            return DefaultValue::parse(Words(&words.0[1..]));
        }
        match words.0 {
            [only] if only.kind == Kind::Text => constant(Literal::Text, &only.bytes),
            [only] if only.kind == Kind::Number => constant(Literal::Number, &only.bytes),
            [only] if only.kind == Kind::Binary => constant(Literal::Binary, &only.bytes),
            [only] if only.is("null") => constant(Literal::Null, b""),
            [only] if only.is("true") => constant(Literal::Number, b"1"),
            [only] if only.is("false") => constant(Literal::Number, b"0"),
            [sign, number] if (sign.kind, number.kind) == (Kind::Symbol(b'-'), Kind::Number) => {
                constant(Literal::Number, &[b"-", &number.bytes[..]].concat())
            }
            _ => {
                let function = words.path().pop()?.to_ascii_lowercase();
                let mut arguments = words.group().into_iter().flat_map(Words::list);
                let first =
                    arguments.next().and_then(bare).and_then(|mut it| it.of_kind(Kind::Text));
                let is_utc = |zone: &Token| zone.text().eq_ignore_ascii_case("utc");
                if !words.is_empty() {
                    return None;
                }
                Some(DefaultValue::Computed(match function.as_str() {
                    "nextval" => return Some(DefaultValue::Sequence(first?.text().to_owned())),
                    "timezone" if first.is_some_and(is_utc) => {
                        let time = DefaultValue::parse(arguments.next()?);
                        return time.filter(|time| matches!(time, DefaultValue::Computed(_)));
                    }
                    "now"
                    | "current_timestamp"
                    | "localtimestamp"
                    | "utc_timestamp"
                    | "sysdate"
                    | "transaction_timestamp"
                    | "statement_timestamp"
                    | "clock_timestamp" => "CURRENT_TIMESTAMP",
                    "current_date" | "curdate" | "utc_date" => "CURRENT_DATE",
                    "current_time" | "curtime" | "localtime" | "utc_time" => "CURRENT_TIME",
                    "gen_random_uuid" | "uuid_generate_v4" | "uuidv4" | "uuid" => UUID,
                    _ => return None,
                }))
            }
        }
    }

    /// If the expression is the current date, time or both, its format for `strftime`.
    pub fn clock(engine: Engine, mut words: Words) -> Option<&'static str> {
        let call = words.until(|rest| rest.starts("at time zone"));
        let is_utc = match words.0 {
            [_, _, _, zone] => zone.text().eq_ignore_ascii_case("utc"),
            other => other.is_empty(),
        };
        let DefaultValue::Computed(sql) = DefaultValue::parse(call).filter(|_| is_utc)? else {
            return None;
        };
        // `parse` passes over casts.
        let is_time = call.has("timetz") || call.has("time") && !call.has("timestamp");
        let has_date = engine == Engine::Mysql && call.has("localtime");
        match sql {
            UUID => None,
            _ if sql == "CURRENT_DATE" || call.has("date") => Some("%F"),
            _ if sql == "CURRENT_TIME" && !has_date || is_time => Some("%T"),
            _ => Some("%F %T"),
        }
    }

    /// What follows `DEFAULT` in a new column of this type.
    pub fn sql(&self, engine: Engine, of: Type) -> Option<String> {
        let (literal, bytes) = match self {
            DefaultValue::Constant(literal, bytes) => (*literal, bytes),
            DefaultValue::Computed(sql) => return Some((*sql).to_owned()),
            DefaultValue::Sequence(_) => return None,
        };
        Some(match of.value(engine, Field { literal, bytes, encoding: encoding_rs::UTF_8 }) {
            Value::Null => return None,
            Value::Integer(integer) => integer.to_string(),
            Value::Real(real) => format!("{real:?}").replace("inf", "9e999"),
            Value::Text(text) if text.contains(&0) => {
                format!("(CAST(x'{}' AS TEXT))", hex::encode(text))
            }
            Value::Text(text) => quote::literal(&String::from_utf8_lossy(&text)),
            Value::Blob(bytes) => format!("x'{}'", hex::encode(bytes)),
        })
    }
}
