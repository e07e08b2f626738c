//! Logging to stderr, set up by [`start`]. `line` formats lines, and `filter` chooses among them.
//!
//! Every thread logs through the macros of the `log` crate. The target is the component:
//! `log::info!(target: "store", "...")`. Without a target the first module of the path is used.
//! An error needs an operator, or ends the process. A warning is a fault that the node gets over by
//! itself, or a risky setting.
//!
//! Logging never waits for the program that reads stderr: `env_logger` puts a line into a bounded
//! queue (`queue`), and the thread `log` writes it. A line that cannot be written is dropped,
//! because a problem with the log must not stop a node.

mod filter;
mod line;
mod logger;
mod queue;
mod rate_limit;

use crate::sys::thread::{OnPanic, Thread};
use std::backtrace::{Backtrace, BacktraceStatus};
use std::borrow::Cow;
use std::fmt;
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use crossbeam_channel::bounded;
use log::{Level, LevelFilter};

use crate::text::escape_controls;
use filter::Filter;
use line::{Event, Style};
use logger::Logger;
use queue::LogQueue;

pub use rate_limit::Rarely;

/// The target of lines about the whole process. They show the name of the program.
pub const PROCESS: &str = "rqlited";

/// The component that `-raft-log-level` filters.
pub const RAFT: &str = "raft";

/// The component of audit lines.
const AUDIT: &str = "audit";

/// How long the process waits at its end until the last lines are written. If the reader of stderr
/// has not read them by then, it has probably stopped reading.
const FINAL_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the start of the process waits until the banner is written.
const BANNER_WAIT_MAX: Duration = Duration::from_millis(200);

/// `-log-format`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    Text,
    Json,
}

impl Format {
    pub fn from_name(name: &str) -> Option<Format> {
        match name {
            "text" => Some(Format::Text),
            "json" => Some(Format::Json),
            _ => None,
        }
    }
}

static STYLE: OnceLock<Style> = OnceLock::new();

/// Chooses the form of everything that this process writes to stderr from now on, also before the
/// log is started. A second call has no effect.
pub fn set_format(program: &str, format: Format) {
    let _ = STYLE.set(Style { format, is_rqlited: program == PROCESS });
}

fn style() -> Style {
    STYLE.get().copied().unwrap_or_default()
}

/// Starts logging, also of panics. A second call has no effect.
pub fn start(raft_level: LevelFilter) -> io::Result<()> {
    let rust_log = std::env::var_os("RUST_LOG").unwrap_or_default();
    let (filter, invalid) = Filter::new(raft_level, &rust_log.to_string_lossy());
    let level_max = filter.level_max();
    let queue = Arc::new(LogQueue::new(style()));
    // This fails only if a logger is set already, for example by a test. That logger then stays.
    if log::set_boxed_logger(Box::new(Logger::new(filter, style(), &queue))).is_err() {
        return Ok(());
    }
    log::set_max_level(level_max);
    let panics = Arc::clone(&queue);
    Thread::new("log", OnPanic::Abort)
        .stack_size(128 * 1024)
        .spawn(move || queue.run(&mut io::stderr()))?;
    std::panic::set_hook(Box::new(move |info| log_panic(info, &panics)));
    if let Some(error) = invalid {
        log::warn!(target: PROCESS, "RUST_LOG is ignored: {error}");
    }
    Ok(())
}

/// Logs a panic. It replaces the hook of the standard library, which writes to stderr itself: that
/// write blocks while stderr is not read, and a process that has to end would hang.
fn log_panic(info: &PanicHookInfo, queue: &LogQueue) {
    let thread = std::thread::current();
    let location = info.location().map_or_else(String::new, |location| format!(" at {location}"));
    let text = info.payload_as_str().unwrap_or("no message");
    let message = format!("thread '{}' panicked{location}: {text}", thread.name().unwrap_or("?"));
    // A node survives a request's panic, so fault-injection tests need this file to notice one.
    #[cfg(feature = "testing")]
    if let Some(path) = std::env::var_os("TEST_PANIC_LOG") {
        let file = std::fs::File::options().create(true).append(true).open(path);
        drop(file.and_then(|mut file| file.write_all(format!("{message}\n").as_bytes())));
    }
    let backtrace = Backtrace::capture();
    let backtrace =
        (backtrace.status() == BacktraceStatus::Captured).then(|| backtrace.to_string());
    let event =
        Event { backtrace: backtrace.as_deref(), ..Event::now(Level::Error, PROCESS, &message) };
    queue.put(&style().line(&event), true);
    queue.flush(FINAL_WAIT_MAX);
}

/// Writes a line to stderr before the log is started. Unlike `eprintln!`, which panics if stderr is
/// closed, it ignores errors.
pub fn complain(text: impl fmt::Display) {
    let text = text.to_string();
    let line = match style().format {
        Format::Text => escape_controls(&text, &['\n', '\t']).into_owned(),
        Format::Json => style().line(&Event::now(Level::Error, PROCESS, &text)),
    } + "\n";
    run_with_timeout(FINAL_WAIT_MAX, move || drop(io::stderr().write_all(line.as_bytes())));
}

/// Writes the banner to stdout. It ignores errors and does not wait long, because a node must start
/// even if its stdout is closed or not read.
pub fn greet(text: String) {
    // Container runtimes merge stdout into the log, where a banner would not be valid JSON.
    if style().format == Format::Json {
        return;
    }
    run_with_timeout(BANNER_WAIT_MAX, move || {
        let mut out = io::stdout().lock();
        drop(out.write_all(text.as_bytes()).and_then(|()| out.flush()));
    });
}

/// Runs `act` on a new thread and waits for it, for `limit` at most. If no thread can be started,
/// `act` does not run.
fn run_with_timeout(limit: Duration, act: impl FnOnce() + Send + 'static) {
    let (done_tx, done_rx) = bounded(1);
    let spawned =
        Thread::new("log-direct", OnPanic::Alarm).stack_size(128 * 1024).spawn(move || {
            act();
            let _ = done_tx.send(());
        });
    if spawned.is_ok() {
        let _ = done_rx.recv_timeout(limit);
    }
}

/// Converts a log target to its name in log lines and `RUST_LOG`, which begins with the component.
fn path(target: &str) -> Cow<'_, str> {
    match target.split_once("::") {
        None if target == "ferrolite" => PROCESS.into(),
        // Each of these crates is one component. In the others, each top module is one.
        Some(("ferrolite_api", module)) => format!("http::{module}").into(),
        Some(("ferrolite_sql", module)) => format!("db::{module}").into(),
        Some((name, module)) if name.starts_with("ferrolite") => module.into(),
        _ => target.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;
    use std::io::{BufRead, BufReader};
    use std::process::{Command, Stdio};

    /// A process has one logger, so the test runs itself as a child.
    #[test]
    fn a_panic_and_its_backtrace_are_one_json_object() {
        const IS_CHILD: &str = "FERROLITE_TEST_LOG_CHILD";
        if std::env::var_os(IS_CHILD).is_some() {
            set_format("ferrolite", Format::Json);
            start(LevelFilter::Warn).expect("the log starts");
            let thread = Thread::new("doomed", OnPanic::Alarm).spawn(|| panic!("one\ntwo"));
            assert!(thread.expect("a thread starts").join().is_err());
            // The parent closes stdin when it has read the line.
            return drop(io::stdin().read_line(&mut String::new()));
        }
        let mut child = Command::new(std::env::current_exe().expect("the test has a path"))
            .arg("a_panic_and_its_backtrace_are_one_json_object")
            .envs([(IS_CHILD, "1"), ("RUST_BACKTRACE", "1"), ("RUST_LOG", "off")])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the test starts");
        let mut lines = BufReader::new(child.stderr.take().expect("it is piped")).lines();
        let line = lines.next().expect("there is a line").expect("it is UTF-8");
        assert!(child.wait().expect("the child ends").success());
        assert_eq!(lines.count(), 0);
        let object: Value = serde_json::from_str(&line).expect(&line);
        assert_eq!([&object["level"], &object["component"]], ["ERROR", "ferrolite"]);
        let message = object["message"].as_str().expect("a text");
        assert!(message.starts_with("thread 'doomed' panicked at "), "{message}");
        assert!(message.ends_with(": one\ntwo"), "{message}");
        assert!(object["backtrace"].as_str().is_some_and(|it| it.contains('\n')), "{line}");
    }
}
