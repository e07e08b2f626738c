//! How an event is written: as a line of text, or as a JSON object on one line.

use super::{Format, PROCESS, RAFT, path};
use crate::text::{escape_controls, is_control, time};
use log::Level;
use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

/// The form of all lines of a process.
#[derive(Clone, Copy, Default)]
pub(super) struct Style {
    pub format: Format,
    /// The program runs as `rqlited`. Its text is rqlite's, because operators search for it.
    pub is_rqlited: bool,
}

pub(super) struct Event<'a> {
    pub at: SystemTime,
    pub level: Level,
    pub target: &'a str,
    pub message: &'a str,
    pub backtrace: Option<&'a str>,
}

impl<'a> Event<'a> {
    pub fn now(level: Level, target: &'a str, message: &'a str) -> Event<'a> {
        Event { at: SystemTime::now(), level, target, message, backtrace: None }
    }
}

impl Style {
    /// Without the final newline. Only a backtrace in text takes more than one line.
    pub fn line(self, event: &Event) -> String {
        match self.format {
            Format::Text => self.text(event),
            Format::Json => self.json(event),
        }
    }

    fn text(self, event: &Event) -> String {
        let component = self.component(event.target);
        let shows_level = component == RAFT || (!self.is_rqlited && event.level != Level::Info);
        let level = match event.level {
            _ if !shows_level => "",
            Level::Error => "[ERROR] ",
            Level::Warn => "[WARN]  ",
            Level::Info => "[INFO]  ",
            Level::Debug => "[DEBUG] ",
            Level::Trace => "[TRACE] ",
        };
        // The message may contain text from a client, and a newline in it must not look like
        // another event, nor an escape command a terminal.
        let message = escape_controls(event.message, &['\t']);
        let line = format!("[{component}] {} {level}{message}", time::log_local(event.at));
        match event.backtrace {
            Some(backtrace) => format!("{line}\n{backtrace}"),
            None => line,
        }
    }

    fn json(self, event: &Event) -> String {
        let since_1970 = event.at.duration_since(UNIX_EPOCH).unwrap_or_default();
        let at = jiff::Timestamp::from_microsecond(since_1970.as_micros() as i64);
        // With a fixed number of digits, the times sort as texts.
        let mut line = format!(r#"{{"time":"{:.6}""#, at.unwrap_or_default());
        add_member(&mut line, "level", event.level.as_str());
        add_member(&mut line, "component", &self.component(event.target));
        add_member(&mut line, "message", event.message);
        if let Some(backtrace) = event.backtrace {
            add_member(&mut line, "backtrace", backtrace);
        }
        line + "}"
    }

    fn component(self, target: &str) -> String {
        match path(target).split("::").next().unwrap_or(target) {
            PROCESS if !self.is_rqlited => "ferrolite".to_owned(),
            component => component.to_owned(),
        }
    }
}

/// Escapes more than JSON requires: also what commands a terminal, or ends a line for some readers.
fn add_member(object: &mut String, key: &str, text: &str) {
    let _ = write!(object, r#","{key}":"#);
    for c in serde_json::Value::from(text).to_string().chars() {
        if is_control(c) || matches!(c, '\u{2028}' | '\u{2029}') {
            for unit in c.encode_utf16(&mut [0; 2]) {
                let _ = write!(object, "\\u{unit:04x}");
            }
        } else {
            object.push(c);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    const TEXT: Style = Style { format: Format::Text, is_rqlited: false };
    const RQLITED: Style = Style { format: Format::Text, is_rqlited: true };
    const JSON: Style = Style { format: Format::Json, is_rqlited: false };

    fn line(style: Style, target: &str, level: Level, message: &str) -> String {
        style.line(&Event { at: UNIX_EPOCH, ..Event::now(level, target, message) })
    }

    #[test]
    fn a_line_has_the_component_the_time_the_level_and_the_message() {
        for (style, target, level, tag) in [
            (TEXT, "http", Level::Info, ""),
            (TEXT, "http", Level::Warn, "[WARN]  "),
            (TEXT, "store", Level::Error, "[ERROR] "),
            (TEXT, "store", Level::Debug, "[DEBUG] "),
            (TEXT, "raft", Level::Info, "[INFO]  "),
            (RQLITED, "mux", Level::Warn, ""),
            (RQLITED, "store", Level::Error, ""),
            (RQLITED, "raft", Level::Warn, "[WARN]  "),
            (RQLITED, "raft", Level::Error, "[ERROR] "),
        ] {
            let expected = format!("[{target}] {} {tag}x", time::log_local(UNIX_EPOCH));
            assert_eq!(line(style, target, level, "x"), expected);
        }
    }

    #[test]
    fn the_first_module_of_a_path_is_the_component() {
        for (style, target, expected) in [
            (TEXT, "raft", "raft"),
            (TEXT, "raft::wal", "raft"),
            (TEXT, "rqlited", "ferrolite"),
            (RQLITED, "ferrolite", "rqlited"),
            (TEXT, "ferrolite::http::engine", "http"),
            (TEXT, "ferrolite_api::engine", "http"),
            (TEXT, "ferrolite_sql::backup", "db"),
            (TEXT, "ferrolite_replica::node::space", "node"),
            (TEXT, "snapshot-store", "snapshot-store"),
            (TEXT, "ferrolite_bench", "ferrolite_bench"),
        ] {
            assert_eq!(style.component(target), expected, "{target}");
        }
    }

    #[test]
    fn newlines_and_changes_of_direction_in_a_message_are_escaped() {
        let line = |message| line(TEXT, "http", Level::Info, message);
        assert!(line("a\r\n[raft] forged").ends_with("a\\r\\n[raft] forged"));
        assert!(line("a\u{202e}b").ends_with("a\\u202eb"));
    }

    #[test]
    fn json_is_one_line_that_keeps_every_character() {
        assert_eq!(
            line(JSON, "store", Level::Warn, "x"),
            r#"{"time":"1970-01-01T00:00:00.000000Z","level":"WARN","component":"store","message":"x"}"#
        );
        let text = "\"a\"\\\r\n\t\0\x1b[2J\u{7f}\u{85}\u{2028}\u{202e}";
        let event = Event { backtrace: Some(text), ..Event::now(Level::Error, PROCESS, text) };
        let line = JSON.line(&event);
        assert!(line.bytes().all(|byte| (b' '..=b'~').contains(&byte)), "{line}");
        let object: Value = serde_json::from_str(&line).expect("it is JSON");
        assert_eq!([&object["message"], &object["backtrace"]], [text, text]);
    }
}
