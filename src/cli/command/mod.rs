//! Describes a subcommand of the program and its flags. `cli::run` calls `Command::main`, which
//! parses the arguments, runs the subcommand and returns its exit status. `help`, `manual` and
//! `completions` generate their texts from the same description.

pub(super) mod completions;
pub(super) mod data_file;
pub(super) mod help;
pub(super) mod manual;

use anyhow::{Result, bail};
use ferrolite_base::config::command_line::{self, FAILED, Line, MISUSED, Syntax, print};
use ferrolite_base::config::flags::{self, FLAGS};
use ferrolite_base::config::{ExtensionsConfig, ParseError, parse};
use ferrolite_base::sys::machine::prepare_process;
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::{escape_controls, quote, suggest};
use std::fmt;
use std::path::Path;

/// What other servers call the flag for their address, or for a part of it.
const ADDRESS_WORDS: [&str; 8] =
    ["port", "p", "http-port", "host", "listen", "bind", "addr", "address"];

/// One row of `cli::COMMANDS`. Texts are wrapped when they are printed.
pub(crate) struct Command {
    pub name: &'static str,
    /// Its line in the list of commands: lower case, without a full stop.
    pub summary: &'static str,
    /// What follows the flags in the usage line. Choices are written `<a|b>`.
    pub operands: &'static str,
    /// The first paragraph of the help.
    pub about: &'static str,
    /// Each example's description, and its arguments after the command's name.
    pub examples: &'static [(&'static str, &'static str)],
    pub flags: &'static [Flag],
    /// The paragraphs after the flags.
    pub notes: &'static [&'static str],
    pub syntax: Syntax,
    /// Whether the command also takes a node's flags. It then reports all usage errors itself.
    pub takes_node_flags: bool,
    /// A wrong flag is reported, but the command runs and succeeds.
    pub is_lenient: bool,
    /// Runs the command and returns the exit status.
    pub run: fn(&ParsedArgs) -> i32,
}

#[derive(Clone, Copy)]
pub(crate) struct Flag {
    pub name: &'static str,
    /// Other names. The help shows only one that is a single letter.
    pub aliases: &'static [&'static str],
    /// What the help calls the value. Empty for a switch; choices are separated by `|`.
    pub value: &'static str,
    pub help: &'static str,
    /// The heading of the section that begins with this flag.
    pub heading: Option<&'static str>,
}

pub(crate) const fn flag(name: &'static str, value: &'static str, help: &'static str) -> Flag {
    Flag { name, aliases: &[], value, help, heading: None }
}

pub(crate) const fn switch(name: &'static str, help: &'static str) -> Flag {
    flag(name, "", help)
}

impl Flag {
    pub const fn or(self, aliases: &'static [&'static str]) -> Flag {
        Flag { aliases, ..self }
    }

    pub const fn begins(self, heading: &'static str) -> Flag {
        Flag { heading: Some(heading), ..self }
    }
}

impl Command {
    /// A row with nothing but a name and a function.
    pub const fn new(name: &'static str, run: fn(&ParsedArgs) -> i32) -> Command {
        Command {
            name,
            summary: "",
            operands: "",
            about: "",
            examples: &[],
            flags: &[],
            notes: &[],
            syntax: Syntax::Mixed,
            takes_node_flags: false,
            is_lenient: false,
            run,
        }
    }

    /// Runs the command with the words after its name, and gives the exit status.
    pub fn main(&'static self, words: &[String]) -> i32 {
        let args = self.read(words);
        let status = match args.is_complete() {
            _ if self.takes_node_flags => (self.run)(&args),
            Ok(true) => (self.run)(&args),
            Ok(false) => print(&help::of(self)),
            Err(error) if self.is_lenient => {
                let status = (self.run)(&args);
                complain(error);
                status
            }
            Err(error) => self.misused(error),
        };
        if status != 0 {
            args.data_directory()
                .and_then(|path| data_file::advice(path))
                .into_iter()
                .for_each(complain);
        }
        status
    }

    pub fn read<'a>(&'static self, words: &'a [String]) -> ParsedArgs<'a> {
        let find = |name: &str| {
            let own = self.flags.iter().find(|it| it.name == name || it.aliases.contains(&name));
            own.map(|flag| (flag.name, !flag.value.is_empty()))
                .or_else(|| parse::find_flag(name).filter(|_| self.takes_node_flags))
        };
        ParsedArgs { command: self, words, line: command_line::read(words, self.syntax, find) }
    }

    /// Words the error as Go's flag parser does for rqlite, and adds what was probably meant.
    pub fn explain(&self, error: &ParseError) -> String {
        let text = escape_controls(&error.to_string(), &[]).into_owned();
        match error {
            ParseError::NotDefined(word) => {
                let of_node = FLAGS.iter().filter(|_| self.takes_node_flags).map(|it| it.name);
                let is_address = self.takes_node_flags && ADDRESS_WORDS.contains(&word.as_str());
                let names = self.flags.iter().map(|it| it.name).chain(of_node);
                match is_address.then_some("http-addr").or_else(|| suggest::meant(word, names)) {
                    Some(name) => format!("{text}\nDid you mean -{name}?"),
                    None => text,
                }
            }
            ParseError::InvalidValue { flag, value, reason, .. } => {
                let why =
                    flags::find(flag).map_or(*reason, |at| parse::explain(&FLAGS[at], reason));
                format!("invalid value {} for flag -{flag}: {why}", quote(value))
            }
            _ => text,
        }
    }

    /// Reports a wrong command line. The help is not printed: the error would scroll out of sight.
    pub fn misused(&self, error: impl fmt::Display) -> i32 {
        misused(format_args!("{error:#}\nRun 'ferrolite {} -h' for usage.", self.name))
    }
}

/// The command line of a command.
pub(crate) struct ParsedArgs<'a> {
    pub command: &'static Command,
    pub words: &'a [String],
    pub line: Line<'a>,
}

impl<'a> ParsedArgs<'a> {
    /// Fails for a wrong flag, and returns false if parsing stopped at a request for help. The
    /// values of a node's flags are not checked here.
    pub fn is_complete(&self) -> Result<bool> {
        // The shell's switches take `=false`.
        let switches = self.command.flags.iter().filter(|flag| flag.value.is_empty());
        for flag in switches.filter(|_| self.command.syntax != Syntax::Sql) {
            if self.value(flag.name).is_some() {
                bail!("-{} takes no value", flag.name);
            }
        }
        match &self.line.stop {
            None => Ok(true),
            Some((ParseError::HelpWanted, _)) => Ok(false),
            Some((error, _)) => bail!(self.command.explain(error)),
        }
    }

    pub fn has(&self, name: &str) -> bool {
        self.line.flags.iter().any(|(flag, _)| *flag == name)
    }

    /// The last value of the flag.
    pub fn value(&self, name: &str) -> Option<&'a str> {
        self.line.flags.iter().rev().find_map(|(flag, value)| value.filter(|_| *flag == name))
    }

    /// Returns the operands, or fails unless there are exactly `N`.
    pub fn operands<const N: usize>(&self) -> Result<&[String; N]> {
        let Command { name, operands, .. } = self.command;
        match (self.line.operands[..].try_into(), self.line.operands.len()) {
            (Ok(all), _) => Ok(all),
            _ if N == 0 => bail!("{name} takes no arguments"),
            (_, count) if count < N => bail!("missing argument: {name} needs {operands}"),
            _ => bail!("too many arguments: {name} takes {operands}"),
        }
    }

    /// The operand in which the command expects a database. A file that stands for a site or for a
    /// target is not meant to be loaded.
    fn data_directory(&self) -> Option<&String> {
        let names = ["<data directory>", "<rqlite directory>"];
        self.line
            .operands
            .first()
            .filter(|_| names.iter().any(|it| self.command.operands.starts_with(it)))
    }

    /// Collects `-extensions-path` and `-extensions-trust`, which may be repeated.
    pub fn extensions(&self) -> ExtensionsConfig {
        let mut extensions = ExtensionsConfig::default();
        for (name, value) in &self.line.flags {
            extensions.take_flag(name, value.unwrap_or_default());
        }
        extensions
    }

    /// Does the work, and gives the exit status. An error in `options` is a wrong command line.
    pub fn run<T>(&self, options: Result<T>, work: impl FnOnce(T) -> Result<i32>) -> i32 {
        match options {
            Ok(options) => {
                prepare_process();
                work(options).unwrap_or_else(|error| failed(format_args!("{error:#}")))
            }
            Err(error) => self.command.misused(error),
        }
    }
}

/// Writes a text as one word of a shell.
pub(super) fn quoted(text: impl AsRef<Path>) -> String {
    let text = text.as_ref().to_string_lossy();
    match text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-:".contains(&byte)) {
        true => text.into_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}

pub(super) fn failed(text: impl fmt::Display) -> i32 {
    complain(text);
    FAILED
}

pub(super) fn misused(text: impl fmt::Display) -> i32 {
    complain(text);
    MISUSED
}
