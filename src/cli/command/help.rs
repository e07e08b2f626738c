//! The help on a terminal, and the sections of flags that the other forms share. Pure functions.

use super::{Command, Flag, flag};
use ferrolite_base::config::flags::{self, FLAGS, Group};
use ferrolite_base::config::help::{default, note};

pub(super) const ABOUT: &str =
    "Ferrolite keeps one SQLite database on several machines and serves it over HTTP.";
pub(super) const OTHER_NAMES: &str = "Under the name rqlited the program behaves as serve, and \
                                      under the name rqlite as rqlite's shell.";

const WIDTH: usize = 80;
/// Where the text of a flag begins.
const COLUMN: usize = 26;

/// A heading, and flags with their whole text.
pub(super) type Section = (&'static str, Vec<(Flag, String)>);

impl Flag {
    /// How it is written: `-csv`, or `-H` and `--host`.
    pub(super) fn spellings(&self) -> Vec<String> {
        match self.aliases.iter().find(|alias| alias.len() == 1) {
            Some(letter) => vec![format!("-{letter}"), format!("--{}", self.name)],
            None => vec![format!("-{}", self.name)],
        }
    }

    /// The spellings with the name of the value.
    pub(super) fn synopsis(&self) -> String {
        format!("{} {}", self.spellings().join(", "), self.value).trim_end().to_owned()
    }
}

impl Command {
    pub(super) fn synopsis(&self) -> String {
        let flags = if self.flags.is_empty() && !self.takes_node_flags { "" } else { " [flags]" };
        format!("ferrolite {}{flags} {}", self.name, self.operands).trim_end().to_owned()
    }

    /// Only `serve` lists the flags of a node.
    pub(super) fn sections(&self) -> Vec<Section> {
        let mut sections = if self.name == "serve" { node_sections() } else { Vec::new() };
        for flag in self.flags {
            let entry = (*flag, flag.help.to_owned());
            match sections.last_mut().filter(|_| flag.heading.is_none()) {
                Some((_, entries)) => entries.push(entry),
                None => sections.push((flag.heading.unwrap_or("Flags"), vec![entry])),
            }
        }
        sections
    }

    /// The paragraphs after the flags.
    pub(super) fn closing_notes(&self) -> Vec<String> {
        let ignored = (self.name == "serve").then(|| without_effect(|name| format!("-{name}")));
        self.notes.iter().map(|note| (*note).to_owned()).chain(ignored).collect()
    }
}

/// One sentence that names the flags which a node ignores.
pub(super) fn without_effect(spelled: impl Fn(&str) -> String) -> String {
    let names = FLAGS.iter().filter(|row| !row.has_effect()).map(|row| spelled(row.name));
    format!(
        "These flags of rqlite are accepted, but have no effect: {}",
        Vec::from_iter(names).join(" ")
    )
}

pub(super) fn node_flag(row: &flags::Flag) -> Flag {
    flag(row.name, row.value, row.help)
}

/// The common flags, and then the others by subject.
fn node_sections() -> Vec<Section> {
    let entry = |row: &flags::Flag| {
        let default = default(row).map(|value| format!("Default: {value}."));
        let parts = [Some(row.help.to_owned()), note(row), default];
        (node_flag(row), parts.into_iter().flatten().collect::<Vec<_>>().join(" "))
    };
    let mut common: Vec<&flags::Flag> = FLAGS.iter().filter(|row| row.is_common).collect();
    common.sort_by_key(|row| row.group);
    let mut sections = vec![("Common flags", common.into_iter().map(entry).collect())];
    for group in Group::ALL {
        let rows =
            FLAGS.iter().filter(|row| row.has_effect() && !row.is_common && row.group == group);
        sections.push((group.title(), rows.map(entry).collect()));
    }
    sections
}

/// The list of commands.
pub(crate) fn overview(commands: &[Command]) -> String {
    let mut out = format!("{ABOUT}\n\nUsage: ferrolite <command> [arguments]\n\nCommands:\n");
    for command in commands {
        out += &wrap(&format!("  {:13}", command.name), command.summary, 17, "");
    }
    out + "\nRun 'ferrolite help <command>' for its flags.\n\n" + &wrap("", OTHER_NAMES, 0, "")
}

/// What `-h` prints.
pub(crate) fn of(command: &Command) -> String {
    let mut out = format!("{}\nUsage: {}\n", wrap("", command.about, 0, ""), command.synopsis());
    if !command.examples.is_empty() {
        out += "\nExamples:\n";
    }
    for (purpose, words) in command.examples {
        out += &format!("  # {purpose}\n");
        out += &wrap(&format!("  ferrolite {}", command.name), words, 6, " \\");
    }
    for (heading, entries) in command.sections() {
        out += &format!("\n{heading}:\n");
        for (flag, text) in entries {
            let mut start = format!("  {}", flag.synopsis());
            if start.len() + 2 > COLUMN {
                out += &(std::mem::take(&mut start) + "\n");
            }
            out += &wrap(&start, &text, COLUMN, "");
        }
    }
    for note in command.closing_notes() {
        out += &format!("\n{}", wrap("", &note, 0, ""));
    }
    out
}

/// Fills lines with the words of `text`, from column `indent` on. The first line begins with
/// `start`, and all but the last end with `continued`.
fn wrap(start: &str, text: &str, indent: usize, continued: &str) -> String {
    let mut out = String::new();
    let mut line = start.to_owned();
    for word in text.split(' ') {
        if line.chars().count() + 1 + word.chars().count() + continued.len() > WIDTH {
            out += &format!("{}{continued}\n", std::mem::take(&mut line));
        }
        let space = if line.is_empty() { "" } else { " " };
        line = format!("{:indent$}{word}", line + space);
    }
    out + &line + "\n"
}
