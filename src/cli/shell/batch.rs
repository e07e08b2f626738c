//! Commits a rebuild that is too large for an interactive transaction. Only a conditional batch of
//! Hrana has the limits of a request, ends at an error, and keeps the children of a dropped table.

use super::nodes::Call;
use super::pragmas::Pragmas;
use super::printer::{Statement, texts};
use super::results::{Done, Failure, Results, Value};
use super::session::Session;
use anyhow::{Context, Result, bail};
use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use ferrolite_base::command::Code;
use serde_json::{Value as Json, json};
use std::io::{self, BufReader};

/// `end` follows the text of an error that has prevented the commit.
pub fn commit(
    session: &mut Session,
    pragmas: &Pragmas,
    statements: &[Statement],
    end: &str,
) -> Result<()> {
    let prelude = pragmas.prelude().unwrap_or_default();
    let texts = texts(statements);
    let first = Vec::from_iter(prelude.split_terminator(';').chain(["BEGIN EXCLUSIVE"]));
    let steps = first.iter().chain(&texts).chain(&["COMMIT"]).enumerate().map(|(at, sql)| {
        let condition = at.checked_sub(1).map(|step| json!({"type": "ok", "step": step}));
        json!({"stmt": {"sql": sql}, "condition": condition}).to_string() + ","
    });
    let steps = String::from_iter(steps) + r#"{"stmt":{"sql":"ROLLBACK"}}"#;
    let call = Call::statements("v1/batch", format!(r#"{{"batch":{{"steps":[{steps}]}}}}"#));
    let response = session.nodes.send(&call).map_err(|error| session.or_cancel(error, &texts))?;
    let response: Json =
        serde_json::from_reader(BufReader::new(response)).context("incomplete response")?;
    let [results, errors] = ["step_results", "step_errors"].map(|key| &response["result"][key]);
    let error = |at: usize| {
        errors[at]["message"].as_str().map(|it| it.trim_start_matches("SQLite error: ").to_owned())
    };
    let last = first.len() + texts.len();
    let is_unknown = (0..=last).any(|at| errors[at]["code"] == Code::OUTCOME_UNKNOWN.name());
    let end = if results[last].is_null() && !is_unknown { end } else { "" };
    if let Some(text) = (0..first.len()).find_map(error) {
        bail!("{text}{end}");
    }
    session.print_results(statements, false, end, |printer| {
        let mut steps = first.len()..=last;
        steps.try_for_each(|at| print(&results[at], error(at), printer)).map_err(Failure::Receiver)
    })
}

fn print(result: &Json, error: Option<String>, to: &mut dyn Results) -> io::Result<()> {
    let columns = Vec::from_iter(items(&result["cols"]).map(|it| text(&it["name"])));
    let is_read = !columns.is_empty();
    if is_read {
        to.columns(columns)?;
    }
    items(&result["rows"]).try_for_each(|row| to.row(items(row).map(value).collect()))?;
    let [last_insert_id, rows_affected] = ["last_insert_rowid", "affected_row_count"]
        .map(|key| text(&result[key]).parse().unwrap_or(0));
    to.end(Done { is_read, last_insert_id, rows_affected, time: None, error })
}

fn items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

fn text(json: &Json) -> String {
    json.as_str().map_or_else(|| json.to_string(), str::to_owned)
}

fn value(cell: &Json) -> Value {
    match cell["type"].as_str() {
        Some("integer" | "float") => Value::Number(text(&cell["value"])),
        Some("text") => Value::Text(text(&cell["value"])),
        Some("blob") => {
            BASE64_STANDARD_NO_PAD.decode(text(&cell["base64"])).map_or(Value::Null, Value::Blob)
        }
        _ => Value::Null,
    }
}
