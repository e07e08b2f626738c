//! `ferrolite check`: its help, and its report. The steps of a start write to the log, so this
//! command is their logger.

use super::command::{Command, ParsedArgs, failed, help, switch};
use super::serve;
use crate::server;
use ferrolite_base::config::command_line::{FAILED, MISUSED, Syntax, print, say};
use ferrolite_base::config::sources::{self, Source};
use ferrolite_base::config::{Config, ParseError, RawFlags};
use ferrolite_base::sys::machine::prepare_process;
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::escape_controls;
use log::{Level, LevelFilter, Log, Metadata, Record};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

pub(super) const COMMAND: Command = Command {
    summary: "test the configuration of a node without starting it",
    operands: "<data directory>",
    about: "Tests the configuration of a node without starting it, and changes nothing. It takes \
            the flags of ferrolite serve. Run it as the user of the node and with its environment. \
            The node may be running.",
    examples: &[(
        "Show each setting with its source, and test them",
        "-config ferrolite.toml data",
    )],
    flags: &[switch("json", "Print the report as JSON, with every setting and its source.")],
    notes: &[
        "It tests the flags, the users, keys and certificates, the files for discovery, CDC and \
         backups, the extensions, the listen addresses, the owner and the permissions of the data \
         directory, and the backup destination. If the node is stopped, it also verifies the \
         checksum of every page of the database.",
        "The exit status is 0 without errors, even if there are warnings; 1 with errors; and 2 for \
         invalid flags.",
    ],
    syntax: Syntax::FlagsFirst,
    takes_node_flags: true,
    ..Command::new("check", main)
};

fn main(args: &ParsedArgs) -> i32 {
    let report: &Report =
        Box::leak(Box::new(Report { is_json: args.has("json"), ..Report::default() }));
    if log::set_logger(report).is_err() {
        return failed("this process has a logger already");
    }
    log::set_max_level(LevelFilter::Warn);
    let refuse = |error: String| match report.is_json {
        true => report.refuse(None, error, MISUSED),
        false => args.command.misused(error),
    };
    let mut raw = match (RawFlags::from_line(&args.line), args.is_complete()) {
        (Err(ParseError::HelpWanted), _) => return print(&help::of(args.command)),
        (Err(error), _) => return refuse(args.command.explain(&error)),
        (_, Err(error)) => return refuse(error.to_string()),
        (Ok(raw), _) => raw,
    };
    if let Err(error) = sources::complete(&mut raw, std::env::var_os) {
        return report.refuse(None, error.to_string(), serve::status_of_source(&error));
    }
    if !report.is_json {
        show_settings(&raw);
    }
    let config = match Config::from_flags(&raw) {
        Ok(config) => config,
        Err(error) => {
            let text = serve::refusal("check", &error);
            return report.refuse(Some(&raw), text, serve::status_of_refusal(&raw));
        }
    };
    if let Some(misuse) = server::misuse(&config) {
        return report.refuse(Some(&raw), misuse.to_string(), MISUSED);
    }
    prepare_process();
    serve::warn_of_flags(&raw, &config);
    server::check::run(&config);
    let errors = report.errors.lock().len();
    let warnings = report.warnings.lock().len();
    let count = |count, what| format!("{count} {what}{}", if count == 1 { "" } else { "s" });
    say(match (errors, warnings) {
        _ if report.is_json => report.to_json(Some(&raw)),
        (0, 0) => "ok".to_owned(),
        _ => format!("{}, {}", count(errors, "error"), count(warnings, "warning")),
    });
    if errors == 0 { 0 } else { FAILED }
}

/// Lists the values that are set, unless the command line shows them all.
fn show_settings(raw: &RawFlags) {
    let set = || raw.settings().filter(|(.., from)| **from != Source::Default);
    if set().all(|(.., from)| *from == Source::Flag) {
        return;
    }
    let text = |row, value| sources::shown(row, value);
    let lines: Vec<_> = set()
        .map(|(row, value, from)| (format!("-{}={}", row.name, text(row, value)), from))
        .collect();
    let width = lines.iter().map(|(setting, _)| setting.len().min(48)).max().unwrap_or(0);
    for (setting, from) in lines {
        say(format_args!("{setting:width$}  {from}"));
    }
}

#[derive(Default)]
struct Report {
    is_json: bool,
    errors: Mutex<Vec<String>>,
    warnings: Mutex<Vec<String>>,
}

impl Report {
    /// Ends the check with an error in the flags.
    fn refuse(&self, raw: Option<&RawFlags>, error: String, status: i32) -> i32 {
        if self.is_json {
            self.errors.lock().push(error);
            say(self.to_json(raw));
        } else {
            complain(error);
        }
        status
    }

    fn to_json(&self, raw: Option<&RawFlags>) -> String {
        let mut settings = Map::new();
        for (row, value, from) in raw.into_iter().flat_map(RawFlags::settings) {
            let mut setting = match from {
                Source::Default => json!({"source": "default"}),
                Source::Flag => json!({"source": "flag"}),
                Source::Variable(name) => json!({"source": "environment", "variable": name}),
                Source::File { path, line } => {
                    json!({"source": "file", "file": path, "line": line})
                }
            };
            setting["value"] = Value::String(sources::shown(row, value));
            settings.insert(row.name.to_owned(), setting);
        }
        let errors = self.errors.lock();
        let warnings = self.warnings.lock();
        let report = json!({
            "ok": errors.is_empty(),
            "errors": *errors,
            "warnings": *warnings,
            "settings": settings,
        });
        format!("{report:#}")
    }
}

impl Log for Report {
    fn enabled(&self, metadata: &Metadata) -> bool {
        metadata.level() <= Level::Warn
    }

    fn log(&self, record: &Record) {
        let (label, lines) = match record.level() {
            Level::Error => ("error", &self.errors),
            Level::Warn => ("warning", &self.warnings),
            _ => return,
        };
        let text = record.args().to_string();
        if !self.is_json {
            say(format_args!("{label}: {}", escape_controls(&text, &[])));
        }
        lines.lock().push(text);
    }

    fn flush(&self) {}
}
