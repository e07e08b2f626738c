//! `ferrolite check`: its help, and its report. The steps of a start write to the log, so this
//! command is their logger.

use super::command::{failed, misused};
use super::serve;
use crate::config::command_line::{FAILED, print, say};
use crate::config::{Config, ParseError, parse};
use crate::server;
use crate::sys::machine::prepare_process;
use crate::telemetry::logging::complain;
use crate::text::escape_controls;
use log::{Level, LevelFilter, Log, Metadata, Record};
use std::sync::atomic::{AtomicUsize, Ordering};

pub(super) const USAGE: &str = "\
Tests the configuration of a node without starting it, and changes nothing.

Usage: ferrolite check [flags] <data directory>

The flags are those of ferrolite serve. Run it as the user of the node and with
its environment. The node may be running.

It tests the flags, the users, keys and certificates, the files for discovery,
CDC and backups, the extensions, the listen addresses, the owner and the
permissions of the data directory, and the backup destination. If the node is
stopped, it also verifies the checksum of every page of the database.

The exit status is 0 without errors, also if there are warnings; 1 with errors;
and 2 for a wrong command line.
";

static REPORT: Report = Report { errors: AtomicUsize::new(0), warnings: AtomicUsize::new(0) };

pub fn run(arguments: &[String]) -> i32 {
    let raw = match parse::parse(arguments) {
        Ok(raw) => raw,
        Err(ParseError::HelpWanted) => return print(USAGE),
        Err(error) => {
            return misused(format_args!("{error}\n'ferrolite serve -h' explains every flag"));
        }
    };
    let config = match Config::from_flags(&raw) {
        Ok(config) => config,
        Err(error) => {
            complain(&error);
            return serve::status_of_refusal(&raw);
        }
    };
    if let Some(misuse) = server::misuse(&config) {
        return misused(misuse);
    }
    prepare_process();
    if log::set_logger(&REPORT).is_err() {
        return failed("this process has a logger already");
    }
    log::set_max_level(LevelFilter::Warn);
    serve::warn_of_flags(&raw, &config);
    server::check::run(&crate::config::ServerConfig::new(config, &raw));
    let (errors, warnings) =
        (REPORT.errors.load(Ordering::Relaxed), REPORT.warnings.load(Ordering::Relaxed));
    let count = |count, what| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
    say(match (errors, warnings) {
        (0, 0) => "ok".to_owned(),
        _ => format!("{}, {}", count(errors, "error"), count(warnings, "warning")),
    });
    if errors == 0 { 0 } else { FAILED }
}

struct Report {
    errors: AtomicUsize,
    warnings: AtomicUsize,
}

impl Log for Report {
    fn enabled(&self, metadata: &Metadata) -> bool {
        metadata.level() <= Level::Warn
    }

    fn log(&self, record: &Record) {
        let (label, count) = match record.level() {
            Level::Error => ("error", &self.errors),
            Level::Warn => ("warning", &self.warnings),
            _ => return,
        };
        count.fetch_add(1, Ordering::Relaxed);
        say(format_args!("{label}: {}", escape_controls(&record.args().to_string(), &[])));
    }

    fn flush(&self) {}
}
