//! The `ferrolite` binary. The name of the program or its first argument chooses a command, which
//! then runs on the main thread. The work of a command belongs into the library, not here.

use std::path::Path;

use ferrolite::auth::hash_command;
use ferrolite::backup::continuous;
use ferrolite::backup::rqlite;
use ferrolite::cli::bench;
use ferrolite::cli::shell;
use ferrolite::config::command_line::{FAILED, MISUSED, print};
use ferrolite::config::{Config, ConfigError, Launch, ParseError, build_info, help, parse};
use ferrolite::db::version::sqlite_version;
use ferrolite::server;
use ferrolite::telemetry::logging::{self, complain};
use ferrolite::tls::ClusterKey;

const SHORT_HELP: &str = "\
Ferrolite keeps one SQLite database on several machines and serves it over HTTP.

Usage: ferrolite <command> [arguments]

Commands:
  serve          run a node: ferrolite serve [flags] <data directory>
  shell          type SQL, or run it: ferrolite shell 'SELECT 1'; -h explains it
  restore        make a data directory of a backup, at any moment; -h explains it
  backups        list what can be restored
  verify         read backups completely and report damage
  key            make a key that protects the traffic between nodes: ferrolite key > cluster.key
  import         take over the data of a stopped rqlite node; -h explains it
  bench          measure how fast a server answers; -h explains it
  hash-password  print the hash of a password for the -auth file
  flags          list the flags of serve; with -markdown as Markdown tables
  version        print the version
  help           print this text; `ferrolite serve -h` explains every flag of a node

Under the names rqlited and ferrolited the program behaves as serve, under the name rqlite as
rqlite's shell.
";

/// What the program does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Command {
    Serve,
    Import,
    HashPassword,
    Archive(continuous::Command),
    Bench,
    Key,
    Shell,
    Flags,
    Version,
    Help,
}

fn main() {
    let status = run();
    // Another thread writes the log, and it may not have written the last lines yet.
    log::logger().flush();
    std::process::exit(status);
}

fn run() -> i32 {
    let words = match words_of_command_line() {
        Ok(words) => words,
        Err(text) => {
            complain(text);
            return MISUSED;
        }
    };
    let name = program_name(words.first().map_or("ferrolite", String::as_str));
    let (command, usage_name, skip) = match name {
        "rqlited" | "ferrolited" => (Command::Serve, name.to_string(), 1),
        "rqlite" => (Command::Shell, name.to_string(), 1),
        _ => match words.get(1).map(String::as_str) {
            None => {
                complain(SHORT_HELP.trim_end());
                return MISUSED;
            }
            Some(word) => match command_named(word) {
                Some(command) => (command, format!("ferrolite {word}"), 2),
                None => {
                    complain(format_args!(
                        "{}\nunknown command: {word}\n{}",
                        SHORT_HELP,
                        way_to_serve(&words[1..])
                    ));
                    return MISUSED;
                }
            },
        },
    };
    let arguments = &words[skip..];
    match command {
        Command::Serve => serve(name, &usage_name, &words, arguments),
        Command::Import => rqlite::run(arguments),
        Command::HashPassword => hash_command::run(arguments),
        Command::Archive(command) => command.run(arguments),
        Command::Bench => bench::run(arguments),
        Command::Key if arguments.is_empty() => key(),
        Command::Key => {
            complain("Usage: ferrolite key > cluster.key");
            MISUSED
        }
        Command::Shell => shell::run(arguments, name),
        Command::Flags => match arguments {
            [] => print(&help::usage("ferrolite serve")),
            [word] if word == "-markdown" || word == "--markdown" => print(&help::markdown()),
            _ => {
                complain("Usage: ferrolite flags [-markdown]");
                MISUSED
            }
        },
        Command::Version => {
            print(&(build_info::version_line("ferrolite", sqlite_version()) + "\n"))
        }
        Command::Help if arguments == ["import"] => print(rqlite::USAGE),
        Command::Help if arguments == ["bench"] => print(bench::USAGE),
        Command::Help if arguments == ["hash-password"] => print(hash_command::USAGE),
        Command::Help if arguments == ["shell"] => print(shell::USAGE),
        Command::Help if arguments == ["serve"] => print(&help::usage("ferrolite serve")),
        Command::Help => print(SHORT_HELP),
    }
}

/// Prints a new cluster key as a key file.
fn key() -> i32 {
    match ClusterKey::generate() {
        Ok(key) => print(&format!(
            "# Key of a Ferrolite cluster. Whoever has it can join. Copy this file to every node: ferrolite serve -cluster-key FILE\n{}\n",
            key.to_line()
        )),
        Err(error) => {
            complain(format_args!("fatal: the system has no random numbers: {error}"));
            FAILED
        }
    }
}

/// A hint for a user who left out the command `serve`.
fn way_to_serve(words: &[String]) -> String {
    format!("To run a node: ferrolite serve {}", words.join(" "))
}

fn command_named(word: &str) -> Option<Command> {
    Some(match word {
        "serve" => Command::Serve,
        "import" => Command::Import,
        "bench" => Command::Bench,
        "hash-password" => Command::HashPassword,
        "restore" => Command::Archive(continuous::Command::Restore),
        "backups" => Command::Archive(continuous::Command::Backups),
        "verify" => Command::Archive(continuous::Command::Verify),
        "key" => Command::Key,
        "shell" => Command::Shell,
        "flags" => Command::Flags,
        "version" | "-version" | "--version" => Command::Version,
        "help" | "-h" | "-help" | "--help" => Command::Help,
        _ => return None,
    })
}

/// Runs a node: reads its flags, writes what starts to stdout and to the log, and calls the server.
fn serve(name: &str, usage_name: &str, words: &[String], arguments: &[String]) -> i32 {
    let program = if name == "rqlited" { name } else { "ferrolite" };
    let raw = match parse::parse(arguments) {
        Ok(raw) => raw,
        Err(ParseError::HelpWanted) => return print(&help::usage(usage_name)),
        // The list of flags is not printed: it is longer than a screen, and the error would scroll
        // out of sight.
        Err(error) => {
            complain(format_args!("{error}\n'{usage_name} -h' explains every flag"));
            return MISUSED;
        }
    };
    if raw.bool("version") {
        complain(build_info::version_line(program, sqlite_version()));
        return 0;
    }
    ferrolite::sys::machine::prepare_process();
    let config = Config::from_flags(&raw);
    let log_level = match &config {
        Ok(config) => config.raft.log_level,
        Err(ConfigError::MissingDataDir) => log::LevelFilter::Warn,
        Err(error) => {
            complain(error);
            return FAILED;
        }
    };
    if let Err(error) = logging::start(log_level) {
        complain(format_args!("fatal: there is no thread for the log: {error}"));
        return FAILED;
    }
    let config = match config {
        Ok(config) => config,
        Err(error) => {
            log::error!(target: logging::PROCESS, "{error}");
            return FAILED;
        }
    };
    logging::greet(banner());
    let launch = Launch::new(program, words, sqlite_version());
    announce(&config, &launch);
    server::run(config, launch)
}

/// Writes the first lines of the log.
fn announce(config: &Config, launch: &Launch) {
    let (program, version) = (&launch.program, build_info::VERSION);
    log::info!(
        target: logging::PROCESS,
        "{program} starting, version {version}, SQLite {}, commit {}, compiler (toolchain) {}, compiler (command) {}",
        launch.sqlite_version, build_info::COMMIT, build_info::TOOLCHAIN, build_info::COMPILER
    );
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    log::info!(
        target: logging::PROCESS,
        "{}, target architecture is {}, operating system target is {}, {cpus} CPUs",
        build_info::TOOLCHAIN, build_info::arch(), build_info::os()
    );
    log::info!(target: logging::PROCESS, "launch command: {}", launch.command_line);
    for (flag, why) in &config.without_effect {
        log::warn!(target: logging::PROCESS, "-{flag} has no effect in this version: {why}");
    }
}

fn banner() -> String {
    format!(
        "\n  Ferrolite {}\n  SQLite, replicated by Raft and served over HTTP, in one binary.\n\n",
        build_info::VERSION
    )
}

/// The words of the command line. A word that is not UTF-8 is an error, because neither the log nor
/// `/status` could show it.
fn words_of_command_line() -> Result<Vec<String>, String> {
    std::env::args_os()
        .map(|word| {
            word.into_string()
                .map_err(|word| format!("argument is not valid UTF-8: {}", word.display()))
        })
        .collect()
}

/// The file name of the program as it was called, without `.exe`.
fn program_name(path: &str) -> &str {
    let file = Path::new(path).file_name().and_then(|file| file.to_str()).unwrap_or(path);
    let file = file.rsplit('\\').next().unwrap_or(file);
    match file.len().checked_sub(".exe".len()) {
        Some(stem_len)
            if file.is_char_boundary(stem_len) && file[stem_len..].eq_ignore_ascii_case(".exe") =>
        {
            &file[..stem_len]
        }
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
