//! `ferrolite serve`: from the command line to a running node.

use crate::config::command_line::{FAILED, MISUSED, print};
use crate::config::{
    AddedConfig, Config, ConfigError, Launch, ParseError, build_info, help, parse,
};
use crate::db::version::sqlite_version;
use crate::server;
use crate::sys::machine::prepare_process;
use crate::telemetry::logging::{self, complain};

/// Runs a node: reads its flags, writes what starts to stdout and to the log, and calls the server.
pub fn run(name: &str, usage_name: &str, words: &[String], arguments: &[String]) -> i32 {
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
    prepare_process();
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
    server::run_with(&config, &AddedConfig::from_flags(&raw), &launch)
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
