//! The man page, and the Markdown whose beginning is `docs/flags.md`. Pure functions.

use super::help::{ABOUT, OTHER_NAMES, node_flag, without_effect};
use super::{Command, Flag};
use crate::build_info;
use ferrolite_base::config::flags::{self, FLAGS, Group};
use ferrolite_base::config::help::{default, note};
use ferrolite_base::text::time;
use std::collections::BTreeMap;

const MAN_END: &str = "\
.SH EXIT STATUS
0 for success, 1 for a failure, 2 for a wrong command line.
.SH FILES
.TP
.I /etc/ferrolite/ferrolite.conf
The flags of the systemd service.
.TP
.I /var/lib/ferrolite/data
Its data directory.
.SH SEE ALSO
The guides in
.IR /usr/share/doc/ferrolite/docs .
";

pub(crate) fn man_page(commands: &[Command]) -> String {
    let built = build_info::BUILD_TIME.parse::<i64>().map(|s| time::utc_us(s * 1_000_000));
    let date: String = built.unwrap_or_default().chars().take("2026-01-02".len()).collect();
    let mut out = format!(
        ".TH FERROLITE 1 \"{date}\" \"Ferrolite {}\" \"User Commands\"\n.nh\n.ad l\n\
         .SH NAME\nferrolite \\- replicated SQLite database with an HTTP API\n\
         .SH SYNOPSIS\n.B ferrolite\n.I command\n.RI [ arguments ]\n\
         .SH DESCRIPTION\n{}\n{}\n.SH COMMANDS\n",
        env!("CARGO_PKG_VERSION"),
        roff(ABOUT),
        roff(OTHER_NAMES),
    );
    let item = |term: &str, text: &str| format!(".TP\n\\fB{}\\fR\n{}\n", roff(term), roff(text));
    out.extend(commands.iter().map(|command| item(command.name, command.summary)));
    for command in commands {
        out += &format!(".SH FERROLITE {}\n", command.name.to_uppercase());
        out += &format!("\\fB{}\\fR\n", roff(&command.synopsis()));
        for paragraph in [command.about.to_owned()].into_iter().chain(command.closing_notes()) {
            out += &format!(".PP\n{}\n", roff(&paragraph));
        }
        if !command.examples.is_empty() {
            out += ".SS Examples\n";
        }
        for (purpose, words) in command.examples {
            out += &item(&format!("ferrolite {} {words}", command.name), purpose);
        }
        for (heading, entries) in command.sections() {
            out += &format!(".SS {heading}\n");
            out.extend(entries.iter().map(|(flag, text)| item(&flag.synopsis(), text)));
        }
    }
    out + MAN_END
}

fn roff(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-").replace('\'', "\\(aq");
    format!("\\&{}", text.replace('µ', "\\(mc").replace('~', "\\(ti"))
}

/// The flags of a node by subject, the common ones first. Then the other commands, and their flags.
pub(crate) fn markdown(commands: &[Command]) -> String {
    let mut out = "Defaults are in parentheses.\n".to_owned();
    for group in Group::ALL {
        out += &format!("\n### {}\n\n", group.title());
        let mut rows =
            Vec::from_iter(FLAGS.iter().filter(|row| row.group == group && row.has_effect()));
        rows.sort_by_key(|row| !row.is_common);
        out.extend(rows.into_iter().map(node_flag_item));
    }
    out +=
        &format!("\n### Flags without effect\n\n{}\n", without_effect(|name| format!("`-{name}`")));
    let others = commands.iter().filter(|command| command.name != "serve");
    out += "\n### Other commands\n\n`ferrolite help COMMAND` shows the flags of each.\n\n";
    out.extend(others.clone().map(|it| format!("- `{}`: {}.\n", it.name, it.summary)));
    out.extend(others.map(|command| command_section(command, commands)));
    out
}

fn node_flag_item(row: &flags::Flag) -> String {
    let preset = default(row).map(|value| format!(" (`{value}`)")).unwrap_or_default();
    let remark = note(row).map(|text| format!(" {text}")).unwrap_or_default();
    format!("- `{}`{preset}: {}{remark}\n", node_flag(row).synopsis(), row.help)
}

/// A flag that several commands share is explained only under the first of them.
fn command_section(command: &Command, commands: &[Command]) -> String {
    let mut out = format!("\n### ferrolite {}\n\n", command.name);
    out += &format!("`{}`: {}.\n", command.synopsis(), command.summary);
    if !command.flags.is_empty() {
        out += "\n";
    }
    let mut shared: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for flag in command.flags {
        let is_same = |other: &Flag| other.name == flag.name && other.help == flag.help;
        let first = commands.iter().find(|it| it.flags.iter().any(is_same)).unwrap_or(command);
        if first.name == command.name {
            out += &format!("- `{}`: {}\n", flag.synopsis(), flag.help);
        } else {
            shared.entry(first.name).or_default().push(format!("`{}`", flag.spellings()[0]));
        }
    }
    for (name, flags) in shared {
        out += &format!("- {}: As for `{name}`.\n", flags.join(", "));
    }
    out
}
