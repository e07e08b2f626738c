//! Reads the JSON of requests, without a tree in between. Members may come in any order. Unknown
//! ones are skipped, and `null` is the same as none.
//!
//! serde's derive takes as many lines for this and more instructions: it refuses repeated members,
//! and its tagged enums cannot read numbers of arbitrary precision.

use super::{Shape, ValueForm};
use crate::scan::{Malformed, Scanner};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use ferrolite_base::command::{Condition, Parameter, Statement, Step, Value};
use ferrolite_base::sys::budget::{self, ITEMS_MAX};
use std::borrow::Cow;

/// Spare capacity is not worth giving back for so few requests and steps.
const SHORT_BODY_ITEMS: usize = 64;
/// Most levels of a condition. The reader is recursive.
const CONDITION_DEPTH_MAX: usize = 32;

/// Why a request cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unreadable {
    #[error("the request is not valid JSON")]
    Json,
    #[error("{0}")]
    Protocol(Cow<'static, str>),
}

pub(super) type Read<T> = Result<T, Unreadable>;

/// SQL, or the number under which it was stored.
#[derive(Debug, PartialEq)]
pub(super) enum Sql {
    Text(String),
    Stored(i32),
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Batch {
    pub steps: Vec<Step>,
    /// The steps whose SQL is still empty, and the numbers of their texts.
    pub stored: Vec<(usize, i32)>,
    /// No step wants rows, as when libSQL's Rust driver sends a script.
    pub is_script: bool,
}

/// A request that needs SQL to be run or prepared.
#[derive(Debug, PartialEq)]
pub(super) enum SqlRequest {
    Run(Shape, Batch),
    Sequence(Sql),
    Describe(Sql),
}

#[derive(Debug, PartialEq)]
pub(super) enum Request {
    SqlRequest(SqlRequest),
    StoreSql(i32, String),
    CloseSql(i32),
    GetAutocommit,
    /// Only over HTTP.
    Close,
    // Only over WebSocket:
    OpenStream,
    CloseStream,
    OpenCursor(i32, Batch),
    FetchCursor {
        cursor: i32,
        count_max: u32,
    },
    CloseCursor(i32),
}

/// The body of an HTTP request.
#[derive(Debug, PartialEq)]
pub(super) struct Body<'a> {
    pub baton: Option<Cow<'a, str>>,
    pub requests: Vec<Request>,
    pub values: ValueForm,
}

/// A message on a WebSocket.
#[derive(Debug, PartialEq)]
pub(super) enum Message<'a> {
    Hello {
        token: Option<Cow<'a, str>>,
    },
    /// `parameter_bytes` is the memory of the request's parameters.
    Request {
        id: i32,
        stream: Option<i32>,
        request: Request,
        parameter_bytes: usize,
    },
}

/// Reads a pipeline. With `single`, the body has one statement or batch instead of a list.
pub(super) fn body(text: &str, single: Option<Shape>) -> Read<Body<'_>> {
    let mut reader = Reader::new(text);
    let mut baton = None;
    let mut requests = None;
    let mut values = ValueForm::default();
    reader.object("the body", |reader, key| {
        let run = |shape, batch| Some(vec![Request::SqlRequest(SqlRequest::Run(shape, batch))]);
        match (key, single) {
            ("baton", _) if single != Some(Shape::Statements) => {
                baton = Some(reader.string("baton")?)
            }
            ("plain_values", None | Some(Shape::Cursor)) if reader.scanner.peek() == Some(b't') => {
                reader.scanner.word("true")?;
                values.is_plain = true;
            }
            ("text_bytes", None | Some(Shape::Cursor)) if reader.scanner.peek() == Some(b't') => {
                reader.scanner.word("true")?;
                values.has_text_bytes = true;
            }
            ("requests", None) => {
                requests = Some(reader.list("requests", |reader| Ok(reader.request()?.1))?);
            }
            ("stmt", Some(Shape::Execute)) => requests = run(Shape::Execute, reader.lone_step()?),
            ("batch", Some(shape @ (Shape::Batch | Shape::Cursor))) => {
                requests = run(shape, reader.batch()?);
            }
            ("statements", Some(shape @ Shape::Statements)) => {
                requests = run(shape, reader.plain_statements()?);
            }
            (_, Some(Shape::Statements)) => {
                return Err(unknown_member(key, "the body has only statements"));
            }
            _ => reader.scanner.skip()?,
        }
        Ok(())
    })?;
    reader.end()?;
    let name = match single {
        None => "requests",
        Some(Shape::Execute) => "stmt",
        Some(Shape::Statements) => "statements",
        Some(_) => "batch",
    };
    Ok(Body { baton, requests: needed(requests, name)?, values })
}

pub(super) fn message(text: &str) -> Read<Message<'_>> {
    let mut reader = Reader::new(text);
    let mut kind = None;
    let mut token = None;
    let mut id = None;
    let mut request = None;
    reader.object("a message", |reader, key| {
        match key {
            "type" => kind = Some(reader.string("type")?),
            "jwt" => token = Some(reader.string("jwt")?),
            "request_id" => id = Some(reader.integer("request_id")?),
            "request" => request = Some(reader.request()?),
            _ => reader.scanner.skip()?,
        }
        Ok(())
    })?;
    reader.end()?;
    match &*needed(kind, "type")? {
        "hello" => Ok(Message::Hello { token }),
        "request" => {
            let (stream, request) = needed(request, "request")?;
            let parameter_bytes = reader.bytes - text.len();
            Ok(Message::Request { id: needed(id, "request_id")?, stream, request, parameter_bytes })
        }
        other => Err(unknown("message", other)),
    }
}

pub(super) struct Reader<'a> {
    pub scanner: Scanner<'a>,
    /// The requests and steps so far.
    items: usize,
    parameters: usize,
    /// The memory of the text and of the parameters so far.
    bytes: usize,
    /// The statements of the current batch that want no rows.
    rowless: usize,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str) -> Reader<'a> {
        Reader {
            scanner: Scanner::new(text),
            items: 0,
            parameters: 0,
            bytes: text.len(),
            rowless: 0,
        }
    }

    /// With its `stream_id`.
    fn request(&mut self) -> Read<(Option<i32>, Request)> {
        self.count_item()?;
        let mut kind = None;
        let mut step = None;
        let mut batch = None;
        let mut text = None;
        let mut text_id = None;
        let mut stream = None;
        let mut cursor = None;
        let mut count_max = None;
        self.object("a request", |reader, key| {
            match key {
                "type" => kind = Some(reader.string("type")?),
                "stmt" => step = Some(reader.lone_step()?),
                "batch" => batch = Some(reader.batch()?),
                "sql" => text = Some(reader.string("sql")?.into_owned()),
                "sql_id" => text_id = Some(reader.integer("sql_id")?),
                "stream_id" => stream = Some(reader.integer("stream_id")?),
                "cursor_id" => cursor = Some(reader.integer("cursor_id")?),
                "max_count" => count_max = Some(reader.integer("max_count")?),
                _ => reader.scanner.skip()?,
            }
            Ok(())
        })?;
        let cursor = || needed(cursor, "cursor_id");
        let request = match &*needed(kind, "type")? {
            "execute" => {
                Request::SqlRequest(SqlRequest::Run(Shape::Execute, needed(step, "stmt")?))
            }
            "batch" => Request::SqlRequest(SqlRequest::Run(Shape::Batch, needed(batch, "batch")?)),
            "sequence" => Request::SqlRequest(SqlRequest::Sequence(sql(text, text_id)?)),
            "describe" => Request::SqlRequest(SqlRequest::Describe(sql(text, text_id)?)),
            "store_sql" => Request::StoreSql(needed(text_id, "sql_id")?, needed(text, "sql")?),
            "close_sql" => Request::CloseSql(needed(text_id, "sql_id")?),
            "get_autocommit" => Request::GetAutocommit,
            "close" => Request::Close,
            "open_stream" => Request::OpenStream,
            "close_stream" => Request::CloseStream,
            "open_cursor" => Request::OpenCursor(cursor()?, needed(batch, "batch")?),
            "fetch_cursor" => Request::FetchCursor {
                cursor: cursor()?,
                count_max: needed(count_max, "max_count")?,
            },
            "close_cursor" => Request::CloseCursor(cursor()?),
            other => return Err(unknown("request", other)),
        };
        Ok((stream, request))
    }

    fn lone_step(&mut self) -> Read<Batch> {
        let (statement, stored) = self.statement()?;
        let stored = stored.map(|id| (0, id)).into_iter().collect();
        Ok(Batch { steps: vec![Step::new(statement)], stored, is_script: false })
    }

    fn batch(&mut self) -> Read<Batch> {
        let mut batch = None;
        self.object("batch", |reader, key| {
            if key != "steps" {
                return Ok(reader.scanner.skip()?);
            }
            let mut stored = Vec::new();
            let mut at = 0;
            reader.rowless = 0;
            let steps = reader.list("steps", |reader| {
                let (step, id) = reader.step()?;
                stored.extend(id.map(|id| (at, id)));
                at += 1;
                Ok(step)
            })?;
            batch = Some(Batch { is_script: reader.rowless == steps.len(), steps, stored });
            Ok(())
        })?;
        needed(batch, "steps")
    }

    fn step(&mut self) -> Read<(Step, Option<i32>)> {
        self.count_item()?;
        let mut condition = None;
        let mut statement = None;
        self.object("a step", |reader, key| {
            match key {
                "condition" => condition = Some(reader.condition(1)?),
                "stmt" => statement = Some(reader.statement()?),
                _ => reader.scanner.skip()?,
            }
            Ok(())
        })?;
        let (statement, stored) = needed(statement, "stmt")?;
        Ok((Step { condition, statement }, stored))
    }

    fn condition(&mut self, depth: usize) -> Read<Condition> {
        if depth > CONDITION_DEPTH_MAX {
            return Err(fault(format!(
                "a condition may have at most {CONDITION_DEPTH_MAX} levels"
            )));
        }
        let mut kind = None;
        let mut step = None;
        let mut inner = None;
        let mut list = None;
        self.object("a condition", |reader, key| {
            match key {
                "type" => kind = Some(reader.string("type")?),
                "step" => step = Some(reader.integer("step")?),
                "cond" => inner = Some(reader.condition(depth + 1)?),
                "conds" => list = Some(reader.list("conds", |reader| reader.condition(depth + 1))?),
                _ => reader.scanner.skip()?,
            }
            Ok(())
        })?;
        Ok(match &*needed(kind, "type")? {
            "ok" => Condition::Ok(needed(step, "step")?),
            "error" => Condition::Error(needed(step, "step")?),
            "not" => Condition::Not(Box::new(needed(inner, "cond")?)),
            "and" => Condition::And(needed(list, "conds")?),
            "or" => Condition::Or(needed(list, "conds")?),
            "is_autocommit" => Condition::IsAutocommit,
            other => return Err(unknown("condition", other)),
        })
    }

    /// With the number of its stored text. `want_rows` suppresses nothing: some drivers ask for no
    /// rows and then read them.
    fn statement(&mut self) -> Read<(Statement, Option<i32>)> {
        let mut text = None;
        let mut id = None;
        let mut parameters = Vec::new();
        let mut named = Vec::new();
        self.object("stmt", |reader, key| {
            match key {
                "sql" => text = Some(reader.string("sql")?.into_owned()),
                "sql_id" => id = Some(reader.integer("sql_id")?),
                "args" => {
                    parameters = reader.list("args", |reader| {
                        let value = reader.value()?;
                        reader.parameter(None, value)
                    })?;
                }
                "want_rows" if reader.scanner.peek() == Some(b'f') => {
                    reader.scanner.word("false")?;
                    reader.rowless += 1;
                }
                "named_args" => named = reader.list("named_args", Reader::named_value)?,
                _ => reader.scanner.skip()?,
            }
            Ok(())
        })?;
        parameters.append(&mut named);
        Ok(match sql(text, id)? {
            Sql::Text(sql) => (Statement { sql, parameters }, None),
            Sql::Stored(id) => (Statement { sql: String::new(), parameters }, Some(id)),
        })
    }

    fn named_value(&mut self) -> Read<Parameter> {
        let mut name = None;
        let mut value = None;
        self.object("a named argument", |reader, key| {
            match key {
                "name" => name = Some(reader.string("name")?.into_owned()),
                "value" => value = Some(reader.value()?),
                _ => reader.scanner.skip()?,
            }
            Ok(())
        })?;
        self.parameter(Some(needed(name, "name")?), needed(value, "value")?)
    }

    /// Counts a parameter, which can take thirty times the memory of its JSON.
    pub fn parameter(&mut self, name: Option<String>, value: Value) -> Read<Parameter> {
        let parameter = Parameter { name, value };
        self.parameters += 1;
        self.bytes += parameter.memory_bytes();
        let fits = budget::get().fits_parameters(self.parameters, self.bytes);
        fits.then_some(parameter).ok_or_else(|| fault(budget::TEXT_PARAMETERS))
    }

    fn value(&mut self) -> Read<Value> {
        let mut kind = None;
        let mut string = None;
        let mut number = None;
        let mut base64 = None;
        self.object("a value", |reader, key| {
            match (key, reader.scanner.peek()) {
                ("type", _) => kind = Some(reader.string("type")?),
                ("value", Some(b'"')) => string = Some(reader.scanner.string()?),
                ("value", Some(b'-' | b'0'..=b'9')) => number = Some(reader.scanner.number()?),
                ("base64", _) => base64 = Some(reader.string("base64")?),
                _ => reader.scanner.skip()?,
            }
            Ok(())
        })?;
        match &*needed(kind, "type")? {
            "null" => Ok(Value::Null),
            "integer" => {
                let integer = string.as_deref().or(number).and_then(|digits| digits.parse().ok());
                integer
                    .map(Value::Integer)
                    .ok_or_else(|| fault("an integer value must fit in 64 bits"))
            }
            // django-libsql-backend says "real", and sends a blob as "value".
            "float" | "real" => {
                let real = number.and_then(|digits| digits.parse().ok());
                real.map(Value::Real).ok_or_else(|| fault("a float needs a number as its value"))
            }
            "text" => {
                let text = string.ok_or_else(|| fault("a text needs a string as its value"))?;
                Ok(Value::Text(text.into_owned().into_bytes()))
            }
            "blob" => blob(&needed(base64.or(string), "base64")?),
            other => Err(unknown("value", other)),
        }
    }

    /// `member` must read or skip the value.
    pub fn object(
        &mut self,
        name: &str,
        mut member: impl FnMut(&mut Self, &str) -> Read<()>,
    ) -> Read<()> {
        self.expect(b'{', name, "an object")?;
        self.scanner.take(b'{')?;
        let mut is_first = true;
        while self.scanner.next_member(b'}', std::mem::take(&mut is_first))? {
            let key = self.scanner.string()?;
            self.scanner.take(b':')?;
            match self.scanner.peek() {
                Some(b'n') => self.scanner.word("null")?,
                _ => member(self, &key)?,
            }
        }
        Ok(())
    }

    pub fn list<T>(
        &mut self,
        name: &str,
        mut item: impl FnMut(&mut Self) -> Read<T>,
    ) -> Read<Vec<T>> {
        self.expect(b'[', name, "a list")?;
        self.scanner.take(b'[')?;
        let mut items = Vec::new();
        while self.scanner.next_member(b']', items.is_empty())? {
            items.push(item(self)?);
        }
        // A body with many lists would hold up to four times their size.
        if self.items > SHORT_BODY_ITEMS {
            items.shrink_to_fit();
        }
        Ok(items)
    }

    pub fn string(&mut self, name: &str) -> Read<Cow<'a, str>> {
        self.expect(b'"', name, "a string")?;
        Ok(self.scanner.string()?)
    }

    fn integer<T: std::str::FromStr>(&mut self, name: &str) -> Read<T> {
        let integer = self.scanner.number().ok().and_then(|digits| digits.parse().ok());
        integer.ok_or_else(|| fault(format!("{name} must be a 32-bit integer")))
    }

    /// Fails unless the next value begins with `mark`.
    fn expect(&mut self, mark: u8, name: &str, kind: &str) -> Read<()> {
        if self.scanner.peek() == Some(mark) {
            return Ok(());
        }
        self.scanner.skip()?;
        Err(fault(format!("{name} must be {kind}")))
    }

    pub fn count_item(&mut self) -> Read<()> {
        self.items += 1;
        match self.items > ITEMS_MAX {
            true => Err(fault(format!("more than {ITEMS_MAX} requests and steps at once"))),
            false => Ok(()),
        }
    }

    fn end(&mut self) -> Read<()> {
        self.scanner.peek().map_or(Ok(()), |_| Err(Unreadable::Json))
    }
}

pub(super) fn blob(base64: &str) -> Read<Value> {
    let bytes = STANDARD_NO_PAD.decode(base64.trim_end_matches('='));
    bytes.map(Value::Blob).map_err(|_| fault("a blob is not valid base64"))
}

fn sql(text: Option<String>, id: Option<i32>) -> Read<Sql> {
    match (text, id) {
        (Some(text), None) => Ok(Sql::Text(text)),
        (None, Some(id)) => Ok(Sql::Stored(id)),
        _ => Err(fault("exactly one of sql and sql_id is needed")),
    }
}

pub(super) fn needed<T>(value: Option<T>, name: &str) -> Read<T> {
    value.ok_or_else(|| fault(format!("{name} is missing")))
}

fn unknown(what: &str, kind: &str) -> Unreadable {
    fault(format!("unknown type of {what}: {kind:.40}"))
}

/// For `POST /`. Hrana itself asks for unknown members to be ignored.
pub(super) fn unknown_member(name: &str, rule: &str) -> Unreadable {
    fault(format!("unknown member \"{name:.64}\", so nothing has run: {rule}"))
}

pub(super) fn fault(text: impl Into<Cow<'static, str>>) -> Unreadable {
    Unreadable::Protocol(text.into())
}

impl From<Malformed> for Unreadable {
    fn from(why: Malformed) -> Unreadable {
        match why {
            Malformed::Syntax => Unreadable::Json,
            Malformed::HalfSurrogate(half) => fault(half.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn argument(value: &str) -> Read<Value> {
        let text = format!(r#"{{"stmt":{{"args":[{value}],"sql":"?","sql_id":null}}}}"#);
        match body(&text, Some(Shape::Execute))?.requests.remove(0) {
            Request::SqlRequest(SqlRequest::Run(_, mut batch)) => {
                Ok(batch.steps.remove(0).statement.parameters.remove(0).value)
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn values_are_bound_as_they_are_sent() {
        for (text, value) in [
            (r#"{"type":"null"}"#, Value::Null),
            (r#"{"value":"-9223372036854775808","type":"integer"}"#, Value::Integer(i64::MIN)),
            (r#"{"type":"float","value":3}"#, Value::Real(3.0)),
            (r#"{"type":"real","value":1.5}"#, Value::Real(1.5)),
            (r#"{"type":"blob","value":"AQI="}"#, Value::Blob(vec![1, 2])),
            (r#"{"type":"float","value":-1e999}"#, Value::Real(f64::NEG_INFINITY)),
            (r#"{"type":"text","value":"a\u0000é"}"#, Value::Text("a\0é".into())),
            (r#"{"type":"text","value":"a","value":"b"}"#, Value::Text("b".into())),
            (r#"{"type":"blob","base64":"AQI"}"#, Value::Blob(vec![1, 2])),
            (r#"{"type":"blob","base64":"AQI=","more":[{}]}"#, Value::Blob(vec![1, 2])),
        ] {
            assert_eq!(argument(text), Ok(value), "{text}");
        }
    }

    #[test]
    fn an_error_names_its_cause() {
        for (text, error) in [
            (r#"{"type":"integer","value":"9223372036854775808"}"#, "must fit in 64 bits"),
            (r#"{"type":"float","value":null}"#, "a float needs a number"),
            (r#"{"type":"blob","base64":"!"}"#, "not valid base64"),
            (r#"{"type":"date"}"#, "unknown type of value: date"),
            ("1", "a value must be an object"),
            ("{}", "type is missing"),
            ("{", "not valid JSON"),
        ] {
            let found = argument(text).unwrap_err().to_string();
            assert!(found.contains(error), "{text}: {found}");
        }
    }

    #[test]
    fn a_deep_condition_does_not_overflow_the_stack() {
        let condition = r#"{"type":"not","cond":"#.repeat(100_000);
        let text = format!(r#"{{"batch":{{"steps":[{{"condition":{condition}"#);
        assert_eq!(
            body(&text, Some(Shape::Batch)),
            Err(fault("a condition may have at most 32 levels"))
        );
    }

    #[test]
    fn no_damage_to_a_pipeline_causes_a_panic() {
        let whole = include_bytes!("../../../../fuzz/seeds/hrana/pipeline");
        assert_eq!(body(std::str::from_utf8(whole).unwrap(), None).unwrap().requests.len(), 7);
        for at in 0..whole.len() {
            super::super::fuzz_hrana(&whole[..at]);
            for byte in *b"\"{}[],:0n\n" {
                let mut damaged = whole.to_vec();
                damaged[at] = byte;
                super::super::fuzz_hrana(&damaged);
            }
        }
    }
}
