//! The commands that describe the program: `help`, `flags`, `completions` and `version`.

use super::command::{Command, ParsedArgs, completions, data_file, help, manual, switch};
use super::{COMMANDS, find, serve};
use crate::build_info;
use ferrolite_base::config;
use ferrolite_base::config::command_line::print;
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::suggest;
use ferrolite_sqlite::version::sqlite_version;

pub(super) const HELP: Command = Command {
    summary: "print this list, or the help of a command",
    operands: "[command]",
    about: "Prints the list of commands, or the help of one.",
    flags: &[
        switch("man", "Print the man page of the whole program."),
        switch("markdown", "Print all commands and their flags as Markdown."),
    ],
    is_lenient: true,
    ..Command::new("help", print_help)
};

pub(super) const FLAGS: Command = Command {
    summary: "list the flags of serve",
    about: "Lists the flags of ferrolite serve.",
    flags: &[switch("markdown", "Print Markdown tables.")],
    ..Command::new("flags", print_flags)
};

pub(super) const COMPLETIONS: Command = Command {
    summary: "print the completion script for bash, zsh or fish",
    operands: "<bash|zsh|fish>",
    about: "Prints the script with which a shell completes commands and flags.",
    examples: &[
        ("bash", "bash > ~/.local/share/bash-completion/completions/ferrolite"),
        ("zsh, with ~/.zfunc in fpath", "zsh > ~/.zfunc/_ferrolite"),
        ("fish", "fish > ~/.config/fish/completions/ferrolite.fish"),
    ],
    ..Command::new("completions", print_completions)
};

pub(super) const VERSION: Command = Command {
    summary: "print the version",
    about: "Prints the versions of Ferrolite and SQLite.",
    is_lenient: true,
    ..Command::new("version", |_| {
        print(&(build_info::version_line("ferrolite", sqlite_version()) + "\n"))
    })
};

fn print_help(args: &ParsedArgs) -> i32 {
    match args.line.operands.first().map(|word| find(word).ok_or(word)) {
        _ if args.has("man") => print(&manual::man_page(COMMANDS)),
        _ if args.has("markdown") => print(&manual::markdown(COMMANDS)),
        Some(Ok(command)) => print(&help::of(command)),
        topic => {
            let status = print(&help::overview(COMMANDS));
            if let Some(Err(word)) = topic {
                let hint =
                    suggestion(word).map(|name| format!("\nDid you mean 'ferrolite help {name}'?"));
                complain(format_args!("\nunknown command: {word}{}", hint.unwrap_or_default()));
            }
            status
        }
    }
}

fn print_flags(args: &ParsedArgs) -> i32 {
    match args.operands() {
        Ok([]) if args.has("markdown") => print(&config::help::markdown()),
        Ok([]) => print(&help::of(&serve::COMMAND)),
        Err(error) => args.command.misused(error),
    }
}

fn print_completions(args: &ParsedArgs) -> i32 {
    match args.operands().map(|[shell]| shell.as_str()) {
        Ok("bash") => print(&completions::bash(COMMANDS)),
        Ok("zsh") => print(&completions::zsh(COMMANDS)),
        Ok("fish") => print(&completions::fish(COMMANDS)),
        Ok(other) => {
            args.command.misused(format!("unknown shell {other:?}: use bash, zsh or fish"))
        }
        Err(error) => args.command.misused(error),
    }
}

fn suggestion(word: &str) -> Option<&'static str> {
    suggest::meant(word, COMMANDS.iter().map(|command| command.name))
}

/// The error for a first argument that is not a command.
pub(super) fn unknown(word: &str, arguments: &[String]) -> String {
    if let Some(advice) = data_file::advice(word) {
        return format!("unknown command: {word}\n{advice}");
    }
    let advice = match suggestion(word) {
        Some(name) => format!("Did you mean 'ferrolite {name}'?"),
        None if matches!(word, "start" | "run") => "Did you mean 'ferrolite serve'?".to_owned(),
        None => format!("To run a node: ferrolite serve {word} {}", arguments.join(" ")),
    };
    format!("unknown command: {word}\n{}", advice.trim_end())
}
