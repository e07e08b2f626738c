//! The commands of the program, one module each. `main` calls [`run`], which chooses a command by
//! the program's name or first argument, and runs it on the main thread.
//!
//! They share `command`, which parses arguments, and `access`, which has the flags to reach a node.

mod access;
mod backup_now;
mod backups;
mod bench;
mod check;
pub(crate) mod command;
mod hash_password;
mod help;
mod import;
mod init;
mod key;
mod log;
mod recover;
mod restore;
mod serve;
mod shell;
mod status;
mod undo;
mod verify;

use anyhow::{Result, anyhow};
use command::{Command, misused};
use std::ffi::OsString;
use std::path::Path;

/// The table of commands and their flags. It drives parsing, the help, the man page, the
/// completions and `docs/flags.md`.
const COMMANDS: &[Command] = &[
    serve::COMMAND,
    init::COMMAND,
    init::USER,
    init::RETIRE,
    check::COMMAND,
    shell::COMMAND,
    status::COMMAND,
    restore::COMMAND,
    log::COMMAND,
    undo::COMMAND,
    recover::COMMAND,
    backups::COMMAND,
    backup_now::COMMAND,
    verify::COMMAND,
    key::COMMAND,
    import::COMMAND,
    bench::COMMAND,
    hash_password::COMMAND,
    help::COMPLETIONS,
    help::FLAGS,
    help::VERSION,
    help::HELP,
];

fn find(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|command| command.name == name)
}

/// Runs the command that the command line of this process names. Gives the exit status.
pub fn run() -> i32 {
    let words = match words_of_command_line() {
        Ok(words) => words,
        Err(error) => return misused(error),
    };
    let name = program_name(words.first().map_or("ferrolite", String::as_str));
    match name {
        "rqlited" => return serve::as_rqlited(&words[1..]),
        "rqlite" => return shell::run(&words[1..], name),
        _ => {}
    }
    let overview = || command::help::overview(COMMANDS);
    let [_, word, arguments @ ..] = &words[..] else { return misused(overview().trim_end()) };
    let command = match word.as_str() {
        "-version" | "--version" => "version",
        "-h" | "-help" | "--help" => "help",
        word => word,
    };
    match find(command) {
        Some(command) => command.main(arguments),
        None => misused(format_args!("{}\n{}", overview(), help::unknown(word, arguments))),
    }
}

/// The words of the command line. A word that is not UTF-8 is an error, because neither the log nor
/// `/status` could show it.
fn words_of_command_line() -> Result<Vec<String>> {
    let invalid = |word: OsString| anyhow!("argument is not valid UTF-8: {}", word.display());
    std::env::args_os().map(|word| word.into_string().map_err(invalid)).collect()
}

/// The file name of the program as it was called, without `.exe`.
fn program_name(path: &str) -> &str {
    let file = Path::new(path).file_name().and_then(|file| file.to_str()).unwrap_or(path);
    let file = file.rsplit('\\').next().unwrap_or(file);
    match file.split_at_checked(file.len().saturating_sub(".exe".len())) {
        Some((stem, ending)) if ending.eq_ignore_ascii_case(".exe") => stem,
        _ => file,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_complete_and_its_examples_can_be_read() {
        for command in COMMANDS {
            let name = command.name;
            assert!(!command.summary.is_empty() && command.about.ends_with('.'), "{name}");
            assert_eq!(COMMANDS.iter().filter(|it| it.name == name).count(), 1, "{name}");
            let mut names = std::collections::BTreeSet::new();
            for flag in command.flags {
                assert!(flag.help.ends_with('.'), "{name} -{}", flag.name);
                let mut all = flag.aliases.iter().chain([&flag.name]);
                assert!(all.all(|it| names.insert(it)), "{name} -{}", flag.name);
            }
            for (_, example) in command.examples {
                let words: Vec<String> = example.split(' ').map(str::to_owned).collect();
                assert!(command.read(&words).line.stop.is_none(), "{name} {example}");
            }
        }
    }

    #[test]
    fn the_name_decides_whatever_its_directory_or_suffix() {
        for (path, name) in [
            ("rqlited", "rqlited"),
            ("/usr/bin/rqlited", "rqlited"),
            ("./rqlite.exe", "rqlite"),
            ("C:\\tools\\rqlited.EXE", "rqlited"),
            ("target/debug/ferrolite", "ferrolite"),
            (".exe", ""),
            ("", ""),
            ("é.exe", "é"),
        ] {
            assert_eq!(program_name(path), name, "{path}");
        }
    }
}
