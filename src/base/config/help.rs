//! The flags of a node as text: the help of `rqlited`, and Markdown tables. Pure functions.

use super::flags::{FLAGS, Flag, FlagKind, Group, SIZE, Status};
use super::parse::FlagValue;
use crate::text::{duration, quote};

/// The help of `rqlited`, with the layout of Go's `flag` package: every flag in alphabetical order
/// with its type, its help, and its default if that is not empty or zero.
pub fn usage(command: &str) -> String {
    let mut out = String::from(
        "\nFerrolite keeps one SQLite database on several machines and serves it over HTTP. Its flags, its API\n\
         and its answers are those of rqlite; flags marked [Ferrolite] are its own.\n\n",
    );
    out.push_str(&format!("Usage: {command} [flags] <data directory>\n"));
    for flag in FLAGS {
        out.push_str(&format!("  -{}", flag.name));
        let kind = kind_name(flag.kind);
        if !kind.is_empty() {
            out.push_str(&format!(" {kind}"));
        }
        out.push_str(&format!("\n    \t{}", flag.help));
        if let Some(note) = note(flag) {
            out.push_str(&format!(" [{note}]"));
        }
        if flag.ours {
            out.push_str(" [Ferrolite]");
        }
        if let Some(default) = default_text(flag.kind) {
            out.push_str(&format!(" (default {default})"));
        }
        out.push('\n');
    }
    out
}

/// The flags as Markdown tables, one table for each group.
pub fn markdown() -> String {
    let mut out = String::new();
    for group in Group::ALL {
        if !out.is_empty() {
            out.push('\n');
        }
        out.push_str(&format!(
            "### {}\n\n| flag | type | default | meaning |\n|---|---|---|---|\n",
            group.title()
        ));
        for flag in FLAGS.iter().filter(|flag| flag.group == group) {
            let kind = match kind_name(flag.kind) {
                _ if flag.value == SIZE => "size",
                "" => "bool",
                kind => kind,
            };
            let default = default(flag).map(|text| format!("`{text}`"));
            let mut meaning = flag.help.to_string();
            if let Some(note) = note(flag) {
                meaning.push_str(&format!(" *{note}*"));
            }
            if flag.ours {
                meaning.push_str(" *Ferrolite's own.*");
            }
            let meaning = meaning.replace('|', "\\|");
            out.push_str(&format!(
                "| `-{}` | {kind} | {} | {meaning} |\n",
                flag.name,
                default.unwrap_or_default()
            ));
        }
    }
    out
}

fn kind_name(kind: FlagKind) -> &'static str {
    match kind {
        FlagKind::Bool(_) => "",
        FlagKind::Int(_) => "int",
        FlagKind::Uint(_) => "uint",
        FlagKind::Duration(_) => "duration",
        FlagKind::Text(_) | FlagKind::List => "string",
    }
}

/// The default as one would write it, if it is not empty or zero.
pub fn default(flag: &Flag) -> Option<String> {
    default_text(flag.kind).map(|_| FlagValue::from(flag.kind).to_text(flag))
}

fn default_text(kind: FlagKind) -> Option<String> {
    match kind {
        FlagKind::Bool(false)
        | FlagKind::Int(0)
        | FlagKind::Uint(0)
        | FlagKind::Duration(0)
        | FlagKind::Text("")
        | FlagKind::List => None,
        FlagKind::Bool(true) => Some("true".to_string()),
        FlagKind::Int(value) => Some(value.to_string()),
        FlagKind::Uint(value) => Some(value.to_string()),
        FlagKind::Duration(value) => Some(duration::format_ns(value)),
        FlagKind::Text(value) => Some(quote(value)),
    }
}

pub fn note(flag: &Flag) -> Option<String> {
    match flag.status {
        Status::Active => None,
        Status::NoEffect(why) => Some(format!("No effect: {why}.")),
        Status::Refused(why) => Some(format!("Refused: {why}.")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_usage_text_lists_every_flag_in_order() {
        let usage = usage("ferrolite serve");
        let names: Vec<_> = usage
            .lines()
            .filter_map(|line| line.strip_prefix("  -"))
            .map(|line| line.split(' ').next().expect("a line has a first word"))
            .collect();
        assert_eq!(names, FLAGS.iter().map(|flag| flag.name).collect::<Vec<_>>());
        assert!(usage.contains("\nUsage: ferrolite serve [flags] <data directory>\n"));
        assert!(usage.contains("  -http-addr string\n    \tAddress on which"));
        assert!(usage.contains(", as host:port. (default \"localhost:4001\")\n"));
        assert!(usage.contains("  -fk\n    \tEnforce"));
        assert!(usage.contains("(default 24h0m0s)"));
    }

    #[test]
    fn the_markdown_reference_has_one_row_for_every_flag() {
        let markdown = markdown();
        for flag in FLAGS {
            assert_eq!(
                markdown.matches(&format!("| `-{}` |", flag.name)).count(),
                1,
                "-{}",
                flag.name
            );
        }
        assert!(markdown.contains("| `-raft-log-level` | string | `WARN` |"));
    }
}
