//! `ferrolite serve`: from the command line to a running node.

use super::command::{self, Command, ParsedArgs, failed};
use crate::build_info;
use crate::server;
use ferrolite_base::config::command_line::{FAILED, MISUSED, Syntax, print};
use ferrolite_base::config::sources::{self, Source, SourceError};
use ferrolite_base::config::{
    Config, ConfigError, Launch, ParseError, RawFlags, help, parse, validate, warnings,
};
use ferrolite_base::sys::machine::prepare_process;
use ferrolite_base::sys::thread::{self, OnPanic};
use ferrolite_base::telemetry::logging::{self, complain};
use ferrolite_sqlite::version::sqlite_version;

pub(super) const COMMAND: Command = Command {
    summary: "run a node",
    operands: "<data directory>",
    about: "Runs a node. The data directory is created if it does not exist.",
    examples: &[
        ("A single node on localhost:4001", "data"),
        (
            "A second node on this machine, which joins the first",
            "-http-addr=localhost:4003 -raft-addr=localhost:4004 -join=localhost:4002 data2",
        ),
        (
            "One of three machines that find each other on the local network",
            "-disco-mode=lan -bootstrap-expect=3 -cluster-key=lan.key -auth=users.json -join-as=node data",
        ),
        ("Flags from a file", "-config=ferrolite.toml data"),
    ],
    notes: &[
        "Flags come before the data directory. Turn a switch off with -flag=false. A SIZE is a number \
         of bytes, or has a unit: 1GB, 512Mi. A DURATION has a unit: 500ms, 30s, 12h, 7d.",
        "A flag can also be set by an environment variable, such as FERROLITE_HTTP_ADDR, or in the \
         file of -config, such as http-addr = \"localhost:4001\". The command line overrides the \
         environment, which overrides the file. ferrolite check shows where each value comes from.",
    ],
    syntax: Syntax::FlagsFirst,
    takes_node_flags: true,
    ..Command::new("serve", main)
};

fn main(args: &ParsedArgs) -> i32 {
    match RawFlags::from_line(&args.line) {
        Ok(raw) => run("ferrolite", raw),
        Err(ParseError::HelpWanted) => print(&command::help::of(args.command)),
        Err(error) => args.command.misused(args.command.explain(&error)),
    }
}

/// Runs a node with rqlite's texts, which scripts may match.
pub(super) fn as_rqlited(arguments: &[String]) -> i32 {
    match parse::parse(arguments) {
        Ok(raw) => run("rqlited", raw),
        Err(ParseError::HelpWanted) => print(&help::usage("rqlited")),
        Err(error) => command::misused(format_args!("{error}\n'rqlited -h' explains every flag")),
    }
}

/// Runs a node: completes its flags, writes what starts to stdout and to the log, and calls the
/// server.
fn run(program: &str, mut raw: RawFlags) -> i32 {
    if raw.bool("version") {
        complain(build_info::version_line(program, sqlite_version()));
        return 0;
    }
    let completed = sources::complete(&mut raw, std::env::var_os);
    let format = logging::Format::from_name(raw.text("log-format")).unwrap_or_default();
    logging::set_format(program, format);
    if let Err(error) = completed {
        complain(&error);
        return status_of_source(&error);
    }
    prepare_process();
    let config = Config::from_flags(&raw);
    let log_level = match &config {
        Ok(config) => config.raft.log_level,
        Err(ConfigError::MissingDataDir) if program == "rqlited" => log::LevelFilter::Warn,
        Err(error) => {
            match program {
                "rqlited" => complain(error),
                _ => complain(refusal("serve", error)),
            }
            unseen_settings(&raw).for_each(complain);
            return status_of_refusal(&raw);
        }
    };
    if let Err(error) = logging::start(log_level) {
        return failed(format_args!("fatal: cannot start the logging thread: {error}"));
    }
    let config = match config {
        Ok(config) => config,
        Err(error) => {
            log::error!(target: logging::PROCESS, "{error}");
            return MISUSED;
        }
    };
    logging::greet(banner());
    let words: Vec<String> = std::env::args().collect();
    let launch = Launch::new(program, &words, sqlite_version());
    announce(&launch);
    unseen_settings(&raw).for_each(|line| log::info!(target: logging::PROCESS, "{line}"));
    warn_of_flags(&raw, &config);
    if let Some(misuse) = server::misuse(&config) {
        log::error!(target: logging::PROCESS, "{misuse}");
        return MISUSED;
    }
    let serve = || server::serve(&config, &launch);
    thread::run(OnPanic::Abort, serve)
}

/// A line for each value that the command line does not show.
fn unseen_settings(raw: &RawFlags) -> impl Iterator<Item = String> {
    let unseen =
        raw.settings().filter(|(.., from)| !matches!(from, Source::Default | Source::Flag));
    unseen.map(|(row, value, from)| {
        format!("-{}={} is set by {from}", row.name, sources::shown(row, value))
    })
}

/// The error of `Config::from_flags`, in plainer words where rqlite's do not help.
pub(super) fn refusal(command: &str, error: &ConfigError) -> String {
    match error {
        ConfigError::MissingDataDir => format!(
            "missing argument: {command} needs a data directory, for example: ferrolite {command} data\n\
             Run 'ferrolite {command} -h' for usage."
        ),
        ConfigError::ExtraArguments { dir, .. } if dir == "true" || dir == "false" => {
            format!("{error}\nThe value of a switch follows an equals sign: -flag={dir}")
        }
        ConfigError::ExtraArguments { extra, .. } if extra[0].starts_with('-') => {
            format!("{error}\nPut the flags before the data directory.")
        }
        _ => error.to_string(),
    }
}

pub(super) fn status_of_source(error: &SourceError) -> i32 {
    if matches!(error, SourceError::Unreadable { .. }) { FAILED } else { MISUSED }
}

/// The exit status for flags that `Config::from_flags` has refused. A supervisor does not try a
/// wrong command line again, but a missing file may appear.
pub(super) fn status_of_refusal(raw: &RawFlags) -> i32 {
    if validate::check_words(raw).is_err() { MISUSED } else { FAILED }
}

pub(super) fn warn_of_flags(raw: &RawFlags, config: &Config) {
    for (flag, why) in &config.without_effect {
        log::warn!(target: logging::PROCESS, "-{flag} has no effect in this version: {why}");
    }
    let words = Vec::from_iter(std::env::args_os().map(|it| it.to_string_lossy().into_owned()));
    let unknown = std::env::vars_os().filter_map(|(name, value)| {
        sources::unknown(&name.to_string_lossy(), &value.to_string_lossy(), &words)
    });
    for warning in warnings::find(raw).into_iter().chain(unknown) {
        log::warn!(target: logging::PROCESS, "{warning}");
    }
}

/// Writes the first lines of the log.
fn announce(launch: &Launch) {
    let program = &launch.program;
    let version = build_info::VERSION;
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
}

fn banner() -> String {
    format!(
        "\n  Ferrolite {}\n  SQLite, replicated by Raft and served over HTTP, in one binary.\n\n",
        build_info::VERSION
    )
}
