//! `ferrolite serve`: from the command line to a running node.

use super::command::{failed, misused};
use crate::config::command_line::{FAILED, MISUSED, print};
use crate::config::{
    Config, ConfigError, Launch, ParseError, RawFlags, ServerConfig, build_info, help, parse,
    validate, warnings,
};
use crate::db::version::sqlite_version;
use crate::server;
use crate::sys::machine::prepare_process;
use crate::telemetry::logging::{self, complain};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs a node: reads its flags, writes what starts to stdout and to the log, and calls the server.
pub fn run(name: &str, usage_name: &str, words: &[String], arguments: &[String]) -> i32 {
    let program = if name == "rqlited" { name } else { "ferrolite" };
    let raw = match parse::parse(arguments) {
        Ok(raw) => raw,
        Err(ParseError::HelpWanted) => return print(&help::usage(usage_name)),
        // The list of flags is not printed: it is longer than a screen, and the error would scroll
        // out of sight.
        Err(error) => {
            return misused(format_args!("{error}\n'{usage_name} -h' explains every flag"));
        }
    };
    if raw.bool("version") {
        complain(build_info::version_line(program, sqlite_version()));
        return 0;
    }
    let format = logging::Format::from_name(raw.text("log-format")).unwrap_or_default();
    logging::set_format(program, format);
    prepare_process();
    let config = Config::from_flags(&raw);
    let log_level = match &config {
        Ok(config) => config.raft.log_level,
        Err(ConfigError::MissingDataDir) => log::LevelFilter::Warn,
        Err(error) => {
            complain(error);
            return status_of_refusal(&raw);
        }
    };
    if let Err(error) = logging::start_as(program, format, log_level) {
        return failed(format_args!("fatal: there is no thread for the log: {error}"));
    }
    let config = match config {
        Ok(config) => config,
        Err(error) => {
            log::error!(target: logging::PROCESS, "{error}");
            return MISUSED;
        }
    };
    logging::greet(banner());
    let launch = Launch::new(program, words, sqlite_version());
    announce(&launch);
    warn_of_flags(&raw, &config);
    if let Some(misuse) = server::misuse(&config) {
        log::error!(target: logging::PROCESS, "{misuse}");
        return MISUSED;
    }
    let serve = || server::serve(&ServerConfig::new(config, &raw), &launch);
    // A panic ends the process as on any other thread that the node needs.
    catch_unwind(AssertUnwindSafe(serve)).unwrap_or_else(|_| std::process::abort())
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
    for warning in warnings::find(raw) {
        log::warn!(target: logging::PROCESS, "{warning}");
    }
}

/// Writes the first lines of the log.
fn announce(launch: &Launch) {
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
}

fn banner() -> String {
    format!(
        "\n  Ferrolite {}\n  SQLite, replicated by Raft and served over HTTP, in one binary.\n\n",
        build_info::VERSION
    )
}
