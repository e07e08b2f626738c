//! Reads the response to SQL for the shell, row by row, so that a result may exceed the memory.
//! It is not in the shell's own crate, because that is optimised for size, and would be slow.

use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use std::fmt;
use std::io::{self, BufReader, Read};

/// A value as the node has sent it.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Boolean(bool),
    /// All digits, as they arrived: a float would lose some.
    Number(String),
    Text(String),
    /// Text that is not UTF-8.
    InvalidText(Vec<u8>),
    Blob(Vec<u8>),
}

impl Value {
    pub fn into_text(self) -> Option<String> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }

    /// The value that an SQL literal stands for. NULL comes as itself.
    fn of_literal(self) -> Value {
        let Value::Text(mut literal) = self else { return self };
        match literal.as_bytes() {
            [b'\'', .., b'\''] => {
                literal.pop();
                literal.remove(0);
                let is_plain = !literal.contains('\'');
                Value::Text(if is_plain { literal } else { literal.replace("''", "'") })
            }
            [b'X', b'\'', digits @ .., b'\''] => {
                hex::decode(digits).map_or(Value::Number(literal), Value::Blob)
            }
            other => other
                .strip_prefix(b"CAST(X'")
                .and_then(|rest| hex::decode(rest.strip_suffix(b"' AS TEXT)")?).ok())
                .map_or(Value::Number(literal), Value::InvalidText),
        }
    }
}

/// The end of a statement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Done {
    /// The statement has columns, if perhaps no rows.
    pub is_read: bool,
    pub last_insert_id: i64,
    pub rows_affected: i64,
    /// Seconds, if the request has asked for it.
    pub time: Option<f64>,
    pub error: Option<String>,
    /// The node has marked the error as one that SQLite would not give.
    pub is_refusal: bool,
}

/// Receives the results of a request in their order. For each statement: perhaps `columns` and any
/// number of `row`, then `end`. An error of any of them stops the reading.
pub trait Results {
    fn columns(&mut self, _names: Vec<String>) -> io::Result<()> {
        Ok(())
    }

    fn row(&mut self, _values: Vec<Value>) -> io::Result<()> {
        Ok(())
    }

    fn end(&mut self, done: Done) -> io::Result<()>;
}

/// Keeps only the first error.
impl Results for Option<String> {
    fn end(&mut self, done: Done) -> io::Result<()> {
        *self = self.take().or(done.error);
        Ok(())
    }
}

/// Why a response was not read to its end.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The receiver wants no more.
    #[error(transparent)]
    Receiver(io::Error),
    /// The connection has broken, or this is no response to SQL.
    #[error(transparent)]
    Response(serde_json::Error),
    /// The node has refused the request as a whole.
    #[error("{0}")]
    Request(String),
}

/// Reads one response. With `is_exact`, its values are SQL literals. What has arrived before a
/// failure is handed over.
pub fn read(mut body: impl Read, is_exact: bool, results: &mut dyn Results) -> Result<(), Failure> {
    parse(&mut body, is_exact, results)
}

/// Not generic, so that it is compiled in this crate.
fn parse(body: &mut dyn Read, is_exact: bool, results: &mut dyn Results) -> Result<(), Failure> {
    let mut receiver = Receiver { results, is_exact, failure: None };
    let mut json = serde_json::Deserializer::from_reader(BufReader::with_capacity(1 << 16, body));
    let read = json.deserialize_map(Whole(&mut receiver));
    match (receiver.failure, read) {
        (Some(failure), _) => Err(Failure::Receiver(failure)),
        (None, Err(error)) => Err(Failure::Response(error)),
        (None, Ok(Some(error))) => Err(Failure::Request(error)),
        (None, Ok(None)) => Ok(()),
    }
}

struct Receiver<'a> {
    results: &'a mut dyn Results,
    is_exact: bool,
    /// The JSON library has errors of its own, which cannot carry this one.
    failure: Option<io::Error>,
}

impl Receiver<'_> {
    fn give<E: Error>(
        &mut self,
        what: impl FnOnce(&mut dyn Results) -> io::Result<()>,
    ) -> Result<(), E> {
        what(self.results).map_err(|error| {
            self.failure = Some(error);
            E::custom("no more is wanted")
        })
    }
}

/// `{"results":[...],"error":"..."}`. Gives the error of the whole request.
struct Whole<'a, 'b>(&'a mut Receiver<'b>);
/// The list of results.
struct List<'a, 'b>(&'a mut Receiver<'b>);
/// One result.
struct Statement<'a, 'b>(&'a mut Receiver<'b>);
/// The rows of a result.
struct Rows<'a, 'b>(&'a mut Receiver<'b>);

/// Reads the next value with this visitor.
enum Seed<V> {
    Map(V),
    Seq(V),
}

impl<'de, V: Visitor<'de>> DeserializeSeed<'de> for Seed<V> {
    type Value = V::Value;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<V::Value, D::Error> {
        match self {
            Seed::Map(visitor) => json.deserialize_map(visitor),
            Seed::Seq(visitor) => json.deserialize_seq(visitor),
        }
    }
}

impl<'de> Visitor<'de> for Whole<'_, '_> {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("the answer of a node to SQL")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Option<String>, A::Error> {
        let mut error = None;
        while let Some(key) = map.next_key::<String>()? {
            match key.as_str() {
                "results" => map.next_value_seed(Seed::Seq(List(self.0)))?,
                "error" => error = Some(map.next_value()?),
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        Ok(error)
    }
}

impl<'de> Visitor<'de> for List<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a list of results")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while list.next_element_seed(Seed::Map(Statement(self.0)))?.is_some() {}
        Ok(())
    }
}

impl<'de> Visitor<'de> for Statement<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a result")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut done = Done::default();
        while let Some(key) = map.next_key::<String>()? {
            match key.as_str() {
                // They come before the rows.
                "columns" => {
                    let names = map.next_value()?;
                    done.is_read = true;
                    self.0.give(|results| results.columns(names))?;
                }
                "values" => map.next_value_seed(Seed::Seq(Rows(self.0)))?,
                "last_insert_id" => done.last_insert_id = map.next_value()?,
                "rows_affected" => done.rows_affected = map.next_value()?,
                "time" => done.time = Some(map.next_value()?),
                "error" => done.error = Some(map.next_value()?),
                "code" => done.is_refusal = map.next_value::<String>()? == "REFUSED",
                _ => drop(map.next_value::<IgnoredAny>()?),
            }
        }
        self.0.give(|results| results.end(done))
    }
}

impl<'de> Visitor<'de> for Rows<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("rows")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut rows: A) -> Result<(), A::Error> {
        while let Some(mut row) = rows.next_element::<Vec<Value>>()? {
            if self.0.is_exact {
                row = row.into_iter().map(Value::of_literal).collect();
            }
            self.0.give(|results| results.row(row))?;
        }
        Ok(())
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Value, D::Error> {
        json.deserialize_any(AnyValue)
    }
}

struct AnyValue;

impl<'de> Visitor<'de> for AnyValue {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.write_str("a value of SQLite")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Boolean(value))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(text.to_owned()))
    }

    fn visit_string<E>(self, text: String) -> Result<Value, E> {
        Ok(Value::Text(text))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, bytes: A) -> Result<Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(bytes)).map(Value::Blob)
    }

    /// With all its digits, a number comes as a map that only the library understands.
    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Value, A::Error> {
        let number = serde_json::Number::deserialize(MapAccessDeserializer::new(map))?;
        Ok(Value::Number(number.to_string()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(Value::Number(value.to_string()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(Value::Number(value.to_string()))
    }
}
