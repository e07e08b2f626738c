//! How this process was started: its name, its start time, and its command line without secrets.
//! The log and `/status` show it.

use crate::text::url::{HIDDEN, without_secrets};
use std::time::{Instant, SystemTime};

/// Facts about the running process.
#[derive(Debug, Clone)]
pub struct Launch {
    /// The name under which the program was called: `ferrolite` or `rqlited`.
    pub program: String,
    /// The command line as one text, with secrets hidden.
    pub command_line: String,
    /// The command line as words, with secrets hidden.
    pub words: Vec<String>,
    /// Version of the linked SQLite, such as `3.53.2`.
    pub sqlite_version: &'static str,
    /// The start time as a date.
    pub started_at: SystemTime,
    /// The start time, to compute the uptime.
    pub started: Instant,
}

/// Flags whose value may be a JSON configuration with tokens and passwords.
const INLINE_CONFIG_FLAGS: [&str; 1] = ["disco-config"];

impl Launch {
    /// `words` is the whole command line, beginning with the program's own name. To be called when
    /// the process starts, because it takes the current time as the start time.
    pub fn new(program: &str, words: &[String], sqlite_version: &'static str) -> Launch {
        let words = hide_secrets(words);
        Launch {
            program: program.to_string(),
            command_line: words.join(" "),
            words,
            sqlite_version,
            started_at: SystemTime::now(),
            started: Instant::now(),
        }
    }
}

/// Replaces everything that must not be logged: JSON configurations, and the user, password,
/// path and query string of every URL.
fn hide_secrets(words: &[String]) -> Vec<String> {
    let mut hide_next = false;
    let mut out = Vec::with_capacity(words.len());
    for word in words {
        let hidden = match (hide_next, word.split_once('=')) {
            (true, _) => hide_config(word),
            (false, Some((flag, value))) if is_inline_config(flag) => {
                format!("{flag}={}", hide_config(value))
            }
            (false, _) => without_secrets(word),
        };
        hide_next = !hide_next && is_inline_config(word);
        out.push(hidden);
    }
    out
}

fn is_inline_config(word: &str) -> bool {
    let name = word.strip_prefix("--").or_else(|| word.strip_prefix('-'));
    name.is_some_and(|name| INLINE_CONFIG_FLAGS.contains(&name))
}

/// Hides JSON, but shows the path of a configuration file.
pub(super) fn hide_config(value: &str) -> String {
    if value.contains('{') { HIDDEN.to_string() } else { value.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(words: &[&str]) -> String {
        let words: Vec<String> = words.iter().map(ToString::to_string).collect();
        Launch::new("ferrolite", &words, "3").command_line
    }

    #[test]
    fn secrets_are_hidden() {
        let json = "{\"token\":\"s3cret\"}";
        for words in [
            &["-disco-config", json, "d"][..],
            &["--disco-config", json, "d"],
            &[&format!("-disco-config={json}")],
            &["-cdc-config", "https://user:s3cret@example.com/x"],
            &["-cdc-config=https://s3cret@example.com"],
            &["-cdc-config=https://example.com/hooks/s3cret"],
            &["-cdc-config=https://example.com/x?key=s3cret#y"],
        ] {
            assert!(!shown(words).contains("s3cret"), "{words:?}: {}", shown(words));
        }
    }

    #[test]
    fn everything_else_is_shown_unchanged() {
        for words in [
            &["ferrolite", "serve", "-node-id", "1", "-http-addr=localhost:4001", "data"][..],
            &["-disco-config", "/etc/disco.json", "d"],
            &["-http-allow-origin", "https://app.example.com:8080"],
        ] {
            assert_eq!(shown(words), words.join(" "));
        }
        assert_eq!(
            shown(&["-cdc-config=https://a:b@c/d?e"]),
            "-cdc-config=https://<hidden>@c/<hidden>"
        );
    }
}
