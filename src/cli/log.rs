//! `ferrolite log`: lists the writes in continuous backups.

use super::command::{Command, ParsedArgs, flag, switch};
use super::restore::{CLUSTER, HISTORY, IDENTITY, SOURCE, moment_us, options};
use ferrolite_base::command::{Parameter, Statement, Value};
use ferrolite_base::config::command_line::print;
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::{escape_controls, is_control, time};
use ferrolite_services::backup::continuous::{LoggedWrite, read_log};
use ferrolite_sql::language::quote::literal;
use serde_json::json;
use std::fmt::Write;
use std::ops::ControlFlow;

/// The text shows so many statements of an entry, and so many characters of each.
const STATEMENTS_MAX: usize = 10;
const CHARS_MAX: usize = 500;

pub(super) const COMMAND: Command = Command {
    summary: "list the statements in continuous backups",
    operands: "<source>",
    about: "Lists the writes in continuous backups, each with its log index, time and SQL.",
    examples: &[("Find a wrong statement", "-since 20m -match orders file:///var/backups/shop")],
    flags: &[
        flag("since", "TIME", "Only writes since this time, such as 20m or 2026-12-18T17:05:00Z."),
        flag(
            "match",
            "TEXT",
            "Only writes with this text in their SQL or parameters, in any case.",
        ),
        switch("json", "Print JSON, with all statements of each write in full."),
        CLUSTER,
        HISTORY,
        IDENTITY,
    ],
    notes: &[
        SOURCE,
        "Statements that have failed are listed too. -match does not see what cascades and \
         triggers have changed. ferrolite undo takes a write back.",
    ],
    ..Command::new("log", main)
};

fn main(args: &ParsedArgs) -> i32 {
    let since_us = args.value("since").map_or(Ok(i64::MIN), |text| moment_us("since", text));
    let options = since_us.and_then(|since_us| Ok((options(args)?, since_us)));
    args.run(options, |((source, [_]), since_us)| {
        let wanted = in_one_line(args.value("match").unwrap_or("")).to_lowercase();
        let is_json = args.has("json");
        let mut count = 0;
        let mut status = 0;
        let mut visit = |logged: LoggedWrite| {
            if !logged.statements().any(|it| matches(&it, &wanted)) {
                return ControlFlow::Continue(());
            }
            let separator = if count == 0 { "{\"entries\": [\n" } else { ",\n" };
            count += 1;
            status = print(&match is_json {
                true => separator.to_owned() + &as_json(&logged),
                false => as_text(&logged, &wanted) + "\n",
            });
            if status == 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let end = read_log(&source, since_us, &|line| complain(line), &mut visit)?;
        let index = end.index;
        let time = time::utc_us(end.time_us);
        if is_json {
            let beginning = if count == 0 { "{\"entries\": [" } else { "\n" };
            let end = json!({"index": index, "time": time});
            return Ok(print(&format!("{beginning}], \"end\": {end}}}\n")));
        }
        let none = if count == 0 { "No write was found. " } else { "" };
        complain(format_args!("{none}The archive ends with entry {index} of {time}."));
        Ok(status)
    })
}

fn matches(statement: &Statement, wanted: &str) -> bool {
    let mut texts = statement.parameters.iter().map(|it| as_literal(&it.value));
    let has = |text: &str| in_one_line(text).to_lowercase().contains(wanted);
    wanted.is_empty() || has(&statement.sql) || texts.any(|text| has(&text.replace("''", "'")))
}

/// A line for each statement that has the `wanted` text.
pub(super) fn as_text(logged: &LoggedWrite, wanted: &str) -> String {
    let index = logged.index;
    let time = time::utc_us(logged.time_us / 1000 * 1000);
    let labels = [logged.is_cancelled.then_some("cancelled"), logged.outbox_label.as_deref()];
    let labels = labels.into_iter().flatten().map(|label| format!("({}) ", shortened(label)));
    let head = format!("{index}  {time:24}  {}", String::from_iter(labels));
    let shown = logged.statements().filter(|it| matches(it, wanted)).take(STATEMENTS_MAX);
    let mut lines = Vec::from_iter(shown.map(|statement| {
        let value = |it: &Parameter| {
            it.name.iter().map(|name| format!("{name}=")).collect::<String>()
                + &as_literal(&it.value)
        };
        let values = Vec::from_iter(statement.parameters.iter().map(value)).join(", ");
        let values = if values.is_empty() { values } else { format!("  [{}]", shortened(&values)) };
        format!("{head}{}{values}", shortened(&in_one_line(&statement.sql)))
    }));
    let more = logged.statements().count() - lines.len();
    lines.extend((more > 0).then(|| format!("{head}-- and {more} more in this entry")));
    lines.join("\n")
}

fn in_one_line(text: &str) -> String {
    Vec::from_iter(text.split_whitespace()).join(" ")
}

fn shortened(text: &str) -> String {
    let end = text.char_indices().nth(CHARS_MAX).map_or(text.len(), |(at, _)| at);
    escape_controls(&text[..end], &[]).into_owned() + if end < text.len() { " ..." } else { "" }
}

fn as_literal(value: &Value) -> String {
    match value {
        Value::Null => "NULL".to_owned(),
        Value::Integer(number) => number.to_string(),
        Value::Real(number) => format!("{number:?}"),
        Value::Text(bytes) => literal(&String::from_utf8_lossy(bytes)),
        Value::Blob(bytes) => {
            let digits = bytes.iter().fold(String::new(), |mut digits, byte| {
                let _ = write!(digits, "{byte:02X}");
                digits
            });
            format!("X'{digits}'")
        }
    }
}

/// JSON allows some characters that command a terminal.
fn escape_json(json: &str) -> String {
    json.chars().fold(String::new(), |mut out, c| {
        let _ = if is_control(c) { write!(out, "\\u{:04x}", c as u32) } else { out.write_char(c) };
        out
    })
}

/// Parameters have the form of a request.
fn as_json(logged: &LoggedWrite) -> String {
    let parameter = |Parameter { name, value }: &Parameter| {
        let value = match value {
            Value::Null => json!(null),
            Value::Integer(number) => json!(number),
            Value::Real(number) => json!(number),
            Value::Text(bytes) => json!(String::from_utf8_lossy(bytes)),
            Value::Blob(bytes) => json!(bytes),
        };
        name.as_ref().map_or(value.clone(), |name| json!({name: value}))
    };
    let statement = |it: &Statement| json!({"sql": it.sql, "parameters": Vec::from_iter(it.parameters.iter().map(parameter))});
    // A tree of all statements of a large transaction would take gigabytes.
    let LoggedWrite { index, is_cancelled, .. } = logged;
    let label = logged.outbox_label.as_ref().map(|it| format!(r#""outbox":{},"#, json!(it)));
    let label = escape_json(&label.unwrap_or_default());
    let mut out = format!(r#"{{"cancelled":{is_cancelled},"index":{index},{label}"statements":["#);
    for (at, it) in logged.statements().enumerate() {
        out += if at == 0 { "" } else { "," };
        out += &escape_json(&statement(&it).to_string());
    }
    out + &format!(r#"],"time":"{}"}}"#, time::utc_us(logged.time_us))
}
