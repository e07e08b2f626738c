//! The commands of the program, one module each: its help, its flags, and the call that does its
//! work. The name of the program or its first argument chooses one, which runs on the main thread.

pub(crate) mod backups;
pub mod bench;
mod check;
pub(crate) mod command;
pub(crate) mod hash_password;
pub(crate) mod import;
mod key;
mod recover;
pub(crate) mod restore;
mod serve;
pub mod shell;
pub(crate) mod verify;

use crate::config::command_line::print;
use crate::config::{build_info, help};
use crate::db::version::sqlite_version;
use anyhow::{Result, anyhow};
use command::misused;
use std::ffi::OsString;
use std::path::Path;

const SHORT_HELP: &str = "\
Ferrolite keeps one SQLite database on several machines and serves it over HTTP.

Usage: ferrolite <command> [arguments]

Commands:
  serve          run a node: ferrolite serve [flags] <data directory>
  check          test a configuration: it takes the flags of serve, and changes nothing
  shell          type SQL, or run it: ferrolite shell 'SELECT 1'; -h explains it
  restore        restore a backup, with point-in-time recovery; -h explains it
  recover        make a stopped node the start of a new cluster, after the others were lost
  backups        list what can be restored
  verify         run a restore test on each backup
  key            make a key that encrypts the traffic between nodes: ferrolite key > cluster.key
  import         migrate the data of a stopped rqlite node; -h explains it
  bench          measure throughput and latency; -h explains it
  hash-password  print the hash of a password for the -auth file
  flags          list the flags of serve; with -markdown as Markdown tables
  version        print the version
  help           print this text; `ferrolite serve -h` explains every flag of a node

Under the names rqlited and ferrolited the program behaves as serve, under the name rqlite as
rqlite's shell.
";

/// Runs the command that the command line of this process names. Gives the exit status.
pub fn run() -> i32 {
    let words = match words_of_command_line() {
        Ok(words) => words,
        Err(error) => return misused(error),
    };
    let name = program_name(words.first().map_or("ferrolite", String::as_str));
    match name {
        "rqlited" | "ferrolited" => return serve::run(name, name, &words, &words[1..]),
        "rqlite" => return shell::run(&words[1..], name),
        _ => {}
    }
    let [_, command, arguments @ ..] = &words[..] else { return misused(SHORT_HELP.trim_end()) };
    match command.as_str() {
        "serve" => serve::run(name, "ferrolite serve", &words, arguments),
        "check" => check::run(arguments),
        "shell" => shell::run(arguments, name),
        "restore" => restore::run(arguments),
        "recover" => recover::run(arguments),
        "backups" => backups::run(arguments),
        "verify" => verify::run(arguments),
        "key" => key::run(arguments),
        "import" => import::run(arguments),
        "bench" => bench::run(arguments),
        "hash-password" => hash_password::run(arguments),
        "flags" => match arguments {
            [] => print(&help::usage("ferrolite serve")),
            [word] if word == "-markdown" || word == "--markdown" => print(&help::markdown()),
            _ => misused("Usage: ferrolite flags [-markdown]"),
        },
        "version" | "-version" | "--version" => {
            print(&(build_info::version_line("ferrolite", sqlite_version()) + "\n"))
        }
        "help" | "-h" | "-help" | "--help" => match arguments {
            [topic] if topic == "check" => print(check::USAGE),
            [topic] if topic == "import" => print(import::USAGE),
            [topic] if topic == "recover" => print(recover::USAGE),
            [topic] if topic == "bench" => print(bench::USAGE),
            [topic] if topic == "hash-password" => print(hash_password::USAGE),
            [topic] if topic == "shell" => print(shell::USAGE),
            [topic] if topic == "serve" => print(&help::usage("ferrolite serve")),
            _ => print(SHORT_HELP),
        },
        _ => misused(format_args!(
            "{SHORT_HELP}\nunknown command: {command}\nTo run a node: ferrolite serve {}",
            words[1..].join(" ")
        )),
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
