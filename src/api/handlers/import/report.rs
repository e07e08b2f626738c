//! The response to an import. It grows with each step, so that an error comes with all that is
//! known.

use ferrolite_base::command;
use ferrolite_import::{DumpPlan, Message, Outcome, Plan, Spelling, TableReader};
use ferrolite_sql::json::write_literal;
use serde_json::{Value, json};

fn message(message: &Message) -> Value {
    let hints = message.hints.iter();
    let hints = hints
        .map(|hint| json!({ "option": hint.option, "value": hint.value, "effect": hint.effect }));
    json!({ "line": message.line, "text": message.text, "hints": hints.collect::<Value>() })
}

/// The hints of a question are its choices.
fn add_notes<'a>(report: &mut Value, notes: impl IntoIterator<Item = &'a Message>) {
    let (questions, notes): (Vec<_>, Vec<_>) = notes.into_iter().partition(|it| it.is_question);
    report["notes"] = notes.into_iter().map(message).collect();
    if !questions.is_empty() {
        report["questions"] = questions.into_iter().map(message).collect();
    }
}

pub fn add_choices(report: &mut Value, source: &TableReader) {
    for choice in &source.choices {
        report["choices"][choice.option] = json!(choice.names);
    }
}

pub fn add_plan(report: &mut Value, plan: &Plan) {
    let columns = plan.columns.iter();
    report["columns"] =
        columns.map(|column| json!({ "name": column.name, "type": column.type_name })).collect();
    report["decisions"] = plan.decisions.iter().cloned().collect();
    add_notes(report, &plan.notes);
    report["rows_in_file"] = plan.rows.into();
}

/// Without an outcome, this is a dry run.
pub fn add_dump(report: &mut Value, plan: &DumpPlan, outcome: Option<&Outcome>) {
    let tables = plan.tables().map(|(number, table)| {
        let columns = table.targets().map(|it| json!({ "name": it.name, "type": it.type_name }));
        json!({
            "name": table.name,
            "new": table.is_new(),
            "columns": columns.collect::<Value>(),
            "rows_in_file": table.rows,
            "rows": outcome.and_then(|it| it.stored_in.get(&number)).unwrap_or(&0),
        })
    });
    report["tables"] = tables.collect();
    let notes = plan.notes.iter().chain(outcome.iter().flat_map(|outcome| &outcome.notes));
    add_notes(report, notes);
    report["rows_in_file"] = plan.rows.into();
    if outcome.is_none() {
        report["statements"] = json!(plan.statements);
    }
}

/// Values are SQL literals, as with the parameter `exact`.
pub fn add_preview(report: &mut Value, rows: &[Vec<command::Value>]) {
    let literal = |value: &command::Value| {
        let mut text = Vec::new();
        write_literal(&mut text, value.as_ref());
        serde_json::from_slice::<Value>(&text).expect("a literal is JSON")
    };
    report["preview"] = rows.iter().map(|row| row.iter().map(literal).collect::<Value>()).collect();
}

pub fn add_outcome(report: &mut Value, outcome: &Outcome, table: Option<&str>) {
    report["created"] = outcome.has_created.into();
    report["rows"] = outcome.stored.into();
    if outcome.ignored > 0 {
        report["ignored"] = outcome.ignored.into();
    }
    if outcome.refused > 0 {
        report["refused"] = outcome.refused.into();
        report["refusals"] = outcome.refusals.iter().map(message).collect();
    }
    if outcome.error.is_some() {
        report["state"] = outcome.state(table).into();
        report["last_line"] = outcome.last_line.into();
    }
    if let Some(lines) = outcome.uncertain {
        report["uncertain_lines"] = json!(lines);
    }
}

pub fn add_error(report: &mut Value, error: &Message) {
    let line = error.line.map(|line| format!("line {line}: ")).unwrap_or_default();
    report["error"] = (line + &error.spelled(Spelling::Parameter)).into();
    report["cause"] = message(error);
    if error.is_question {
        report["needs_answers"] = true.into();
    }
}
