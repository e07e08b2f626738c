//! The results of statements, in one form for all routes and for stock SQLite.

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use rusqlite::types::Value;
use serde_json::Value as Json;

pub type Rows = Vec<Vec<Value>>;

#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    Done(Done),
    Failed(String),
    /// Only as an expectation: every answer meets it.
    Any,
}

/// An expectation has only the parts that its route defines for the statement.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Done {
    pub rows: Option<Rows>,
    pub changes: Option<i64>,
    pub rowid: Option<i64>,
}

impl Answer {
    pub const DONE: Answer = Answer::Done(Done { rows: None, changes: None, rowid: None });

    pub fn failed(text: &str) -> Answer {
        Answer::Failed(text.to_owned())
    }

    pub fn is_failure(&self) -> bool {
        matches!(self, Answer::Failed(_))
    }

    pub fn rows(&self) -> &[Vec<Value>] {
        match self {
            Answer::Done(Done { rows: Some(rows), .. }) => rows,
            _ => &[],
        }
    }

    /// An error may say more than SQLite's does.
    pub fn meets(&self, expected: &Answer) -> bool {
        match (self, expected) {
            (_, Answer::Any) => true,
            (Answer::Failed(text), Answer::Failed(expected)) => text.contains(expected),
            (Answer::Done(done), Answer::Done(Done { rows, changes, rowid })) => {
                (rows.is_none() || *rows == done.rows)
                    && (changes.is_none() || *changes == done.changes)
                    && (rowid.is_none() || *rowid == done.rowid)
            }
            _ => false,
        }
    }

    /// The same for failures that probably have the same cause.
    pub fn gist(&self) -> &str {
        match self {
            Answer::Failed(text) => text.split(':').next().unwrap_or_default(),
            _ => "a result",
        }
    }

    /// From a result of the HTTP API with `exact`.
    pub fn of_api(result: &Json) -> Answer {
        if let Some(error) = result["error"].as_str() {
            return Answer::failed(error);
        }
        let number = |name| Some(result[name].as_i64().unwrap_or(0));
        Answer::Done(Done {
            rows: Some(rows_of(&result["values"], of_literal)),
            changes: number("rows_affected"),
            rowid: number("last_insert_id"),
        })
    }

    pub fn of_hrana(result: &Json, error: &Json) -> Answer {
        if let Some(message) = error["message"].as_str() {
            return Answer::failed(message.trim_start_matches("SQLite error: "));
        }
        Answer::Done(Done {
            rows: Some(rows_of(&result["rows"], of_hrana_value)),
            changes: result["affected_row_count"].as_i64(),
            rowid: result["last_insert_rowid"].as_str().and_then(|it| it.parse().ok()),
        })
    }
}

/// The elements of an array that may be left out.
pub fn list(json: &Json) -> &[Json] {
    json.as_array().map_or(&[], Vec::as_slice)
}

fn rows_of(rows: &Json, value: fn(&Json) -> Option<Value>) -> Rows {
    let value = |json| value(json).unwrap_or_else(|| panic!("not a value: {json}"));
    list(rows).iter().map(|row| list(row).iter().map(value).collect()).collect()
}

fn of_literal(json: &Json) -> Option<Value> {
    let Some(literal) = json.as_str() else { return json.as_null().map(|()| Value::Null) };
    // The literal stands for text that is not UTF-8, which `EXPLAIN ANALYZE` can return.
    if literal.starts_with("CAST(X'") {
        return Some(Value::Text(literal.to_owned()));
    }
    Some(match literal.strip_suffix('\'').and_then(|it| it.split_once('\'')) {
        Some(("", text)) => Value::Text(text.replace("''", "'")),
        Some((_, digits)) => Value::Blob(hex::decode(digits).ok()?),
        None => literal
            .parse()
            .map(Value::Integer)
            .or_else(|_| literal.parse().map(Value::Real))
            .ok()?,
    })
}

fn of_hrana_value(json: &Json) -> Option<Value> {
    Some(match json["type"].as_str()? {
        "null" => Value::Null,
        "integer" => Value::Integer(json["value"].as_str()?.parse().ok()?),
        "float" => Value::Real(json["value"].as_f64()?),
        "text" => Value::Text(json["value"].as_str()?.to_owned()),
        _ => {
            let digits = json["base64"].as_str()?.trim_end_matches('=');
            Value::Blob(BASE64_STANDARD_NO_PAD.decode(digits).ok()?)
        }
    })
}
