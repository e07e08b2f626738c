//! `.changes TABLE ...`: shows the changes of the database as lines until Ctrl-C.
//!
//! Each event has an id, which is the same on all nodes. When the node goes away, the shell asks
//! another one for what follows the last id. So nothing is missed and nothing comes twice.

use super::commands::encode;
use super::format::{Mode, without_controls};
use super::nodes::{Call, refusal};
use super::ordered_object::Members;
use super::session::Session;
use crate::cli::access::reason;
use anyhow::{Result, bail};
use ferrolite_base::text::time::{Digits, rfc3339_local};
use ferrolite_services::changes::endings::Ending;
use ferrolite_transport::client::Answer;
use serde::Deserialize;
use serde_json::Value;
use std::fmt::Write as _;
use std::io::{self, BufRead, BufReader, Write};
use std::time::{Duration, UNIX_EPOCH};

/// How long to wait before all nodes are asked again.
const PAUSE: Duration = Duration::from_millis(500);
/// On a terminal, a longer value is cut.
const VALUE_CHARS_MAX: usize = 60;

const TEXT_OFF: &str = "the nodes keep no list of changes, so there is nothing to watch.\n\
     To keep one, start each node with -changes-size 256MB";

/// How a connection has ended.
enum End {
    /// The node has gone, or says that another one should be asked.
    Gone,
    /// Some changes are past retention. Those behind `cursor` are not.
    Gap { cursor: String, text: String },
    /// The nodes keep no changes.
    Disabled,
    /// The node gives another reason.
    Refused(String),
    /// Nobody reads the lines any more.
    Unread,
}

impl End {
    fn classify(text: String) -> End {
        match Ending::classify(&text) {
            Ending::Gap(cursor) => End::Gap { cursor, text },
            Ending::Off => End::Disabled,
            Ending::Other => End::Refused(text),
        }
    }
}

/// Ctrl-C ends it without an error.
pub fn run(session: &mut Session, tables: &[String]) -> Result<()> {
    let tables: Vec<&str> = tables.iter().flat_map(|words| words.split(',')).collect();
    let tables: Vec<&str> = tables.into_iter().filter(|table| !table.is_empty()).collect();
    for table in &tables {
        let sql = "SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = ? COLLATE NOCASE";
        // Who may follow the changes need not have the permission to read.
        if session.query(sql, &[table]).is_ok_and(|found| found.is_empty()) {
            bail!("no such table: {table}");
        }
    }
    let is_json = session.settings.mode == Mode::Json;
    let mut path = format!("db/changes?tables={}", encode(&tables.join(",")));
    path.push_str(if is_json { "" } else { "&exact" });
    let mut cursor = None;
    let mut is_away = false;
    while !session.is_interrupted() {
        let since = cursor.as_ref().map(|cursor| format!("&since={cursor}")).unwrap_or_default();
        let end = match session.nodes.ask(&Call::stream(format!("{path}{since}"))) {
            Ok(response) if response.status() == 200 => {
                if std::mem::take(&mut is_away) {
                    let address = session.nodes.address().to_owned();
                    session.print_message(format_args!("Continuing with {address}."));
                }
                follow(session, response, &mut cursor, is_json)
            }
            Ok(response) if response.status() == 503 => End::Gone,
            Ok(response) if response.status() == 401 => return Err(refusal(response)),
            Ok(response) => End::classify(reason(response)),
            Err(error) if cursor.is_none() && !session.is_interrupted() => return Err(error),
            Err(_) => End::Gone,
        };
        match end {
            End::Unread => return Ok(()),
            End::Gap { cursor: next, text } => {
                cursor = Some(next);
                session.report_error(&format!("some changes are missing: {text}"));
            }
            End::Disabled => bail!(TEXT_OFF),
            End::Refused(text) => bail!("cannot read the change stream of this node: {text}"),
            End::Gone if session.is_interrupted() => {}
            End::Gone => {
                if cursor.is_some() && !std::mem::replace(&mut is_away, true) {
                    let address = session.nodes.address().to_owned();
                    session.print_message(format_args!(
                        "Lost the connection to {address}. Trying the other nodes."
                    ));
                }
                session.nodes.leave();
                session.nodes.cancel().sleep(PAUSE);
            }
        }
    }
    // The terminal shows `^C`.
    session.print_message("");
    Ok(())
}

/// Prints the events of one connection, and keeps the id of the last one.
fn follow(
    session: &mut Session,
    response: Answer,
    cursor: &mut Option<String>,
    is_json: bool,
) -> End {
    let mut id = None;
    let mut event = String::new();
    let mut data = String::new();
    for line in BufReader::new(response).lines() {
        let Ok(line) = line else { return End::Gone };
        let (name, value) = line.split_once(": ").unwrap_or((&line, ""));
        match name {
            "id" => id = Some(value.to_owned()),
            "event" => value.clone_into(&mut event),
            "data" => value.clone_into(&mut data),
            // An empty line ends the event. Only then has all of it arrived.
            "" if line.is_empty() => {
                if event == "end" {
                    return End::classify(data);
                }
                if cursor.is_none() && id.is_some() {
                    // From here on, nothing is missed.
                    session.print_message("Watching the changes. Ctrl-C ends it.");
                }
                if !data.is_empty() && print(session, &data, is_json).is_err() {
                    return End::Unread;
                }
                *cursor = id.take().or(cursor.take());
                data.clear();
            }
            _ => {}
        }
    }
    End::Gone
}

fn print(session: &mut Session, data: &str, is_json: bool) -> io::Result<()> {
    let is_screen = session.out.is_screen();
    match serde_json::from_str::<Change>(data) {
        Ok(change) if !is_json => {
            let text = change.to_string(if is_screen { VALUE_CHARS_MAX } else { usize::MAX });
            writeln!(session.out.guarded(), "{text}")?;
        }
        _ => writeln!(session.out.guarded(), "{data}")?,
    }
    session.out.flush()
}

/// An event of `GET /db/changes?exact`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Change {
    /// Milliseconds since the Unix epoch.
    commit_timestamp: u64,
    op: String,
    table: String,
    old_row_id: Option<i64>,
    new_row_id: Option<i64>,
    before: Members,
    after: Members,
    sql: String,
}

impl Change {
    /// One line. Longer values are cut after `chars_max` characters.
    fn to_string(&self, chars_max: usize) -> String {
        let time =
            rfc3339_local(UNIX_EPOCH + Duration::from_millis(self.commit_timestamp), Digits::None);
        // The date and the zone are the same in all lines that somebody reads.
        let clock = time.get(11..19).unwrap_or_default();
        let mut line = format!("{clock} {:6}", self.op);
        let row = match (self.old_row_id, self.new_row_id) {
            (Some(old), Some(new)) if old != new => format!(" {old} -> {new}"),
            (old, new) => new.or(old).map(|row| format!(" {row}")).unwrap_or_default(),
        };
        let show = |value: &Value| shorten(value.as_str().unwrap_or("NULL"), chars_max);
        let mut parts = Vec::new();
        match self.op.as_str() {
            "UPDATE" => {
                for ((name, before), (_, after)) in self.before.0.iter().zip(&self.after.0) {
                    if before != after {
                        parts.push(format!("{name}={} -> {}", show(before), show(after)));
                    } else if row.is_empty() {
                        // Without a rowid, the columns tell which row it is.
                        parts.push(format!("{name}={}", show(after)));
                    }
                }
            }
            "INSERT" | "DELETE" => {
                let state = if self.op == "INSERT" { &self.after } else { &self.before };
                parts.extend(state.0.iter().map(|(name, value)| format!("{name}={}", show(value))));
            }
            "UNLISTED" => parts.push("too much to list: read the table again".to_owned()),
            "REPLACED" => parts.push("another database was loaded: read everything again".into()),
            _ => parts.push(shorten(&self.sql, chars_max.saturating_mul(4))),
        }
        let table = &self.table;
        let between = if self.table.is_empty() { "" } else { ": " };
        let _ = write!(line, " {table}{row}{between}{}", parts.join(", "));
        line
    }
}

/// A text in one line, without what could command the terminal.
fn shorten(text: &str, chars_max: usize) -> String {
    let cut = text.char_indices().nth(chars_max).map(|(at, _)| &text[..at]);
    let text = without_controls(cut.unwrap_or(text)).replace('\n', "\\n");
    if cut.is_some() { text + "…" } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_one_line_that_says_what_is_new() {
        for (json, expected) in [
            (
                r#""op":"INSERT","table":"pets","new_row_id":1,"after":{"name":"'it''s\nme'","age":null}"#,
                "INSERT pets 1: name='it''s\\nme', age=NULL",
            ),
            (
                r#""op":"UPDATE","table":"pets","new_row_id":1,"old_row_id":1,"before":{"name":"'a'","age":"4"},"after":{"name":"'a'","age":"5"}"#,
                "UPDATE pets 1: age=4 -> 5",
            ),
            (
                r#""op":"UPDATE","table":"pets","new_row_id":7,"old_row_id":1,"before":{"id":"1"},"after":{"id":"7"}"#,
                "UPDATE pets 1 -> 7: id=1 -> 7",
            ),
            (
                r#""op":"UPDATE","table":"k","before":{"z":"'a'","b":"4"},"after":{"z":"'a'","b":"5.0"}"#,
                "UPDATE k: z='a', b=4 -> 5.0",
            ),
            (
                r#""op":"DELETE","table":"k","before":{"b":"'0123456789'"}"#,
                "DELETE k: b='0123456789'",
            ),
            (r#""op":"SCHEMA","sql":"DROP TABLE\n k""#, "SCHEMA DROP TABLE\\n k"),
            (
                r#""op":"UNLISTED","table":"ft""#,
                "UNLISTED ft: too much to list: read the table again",
            ),
        ] {
            let json = format!(r#"{{"index":5,"commit_timestamp":1797902558290,{json}}}"#);
            let change: Change = serde_json::from_str(&json).expect("a change");
            assert_eq!(&change.to_string(usize::MAX)[9..], expected);
        }
        assert_eq!(shorten("'größer'", 4), "'grö…");
        assert_eq!(shorten("a\x1b[2J", 9), "a\\x1b[2J");
    }
}
