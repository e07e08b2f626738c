//! Log lines on stderr: `[component] YYYY/MM/DD HH:MM:SS message`. The form is that of rqlite,
//! because operators search their logs for it.
//!
//! Every thread logs through the macros of the `log` crate. The target is the component:
//! `log::info!(target: "store", "...")`. Without a target the first module of the path is used.
//! Lines about Raft show their level, and `-raft-log-level` filters them. All other lines are shown
//! from INFO up; with a `-raft-log-level` below WARN, DEBUG lines are shown too.
//!
//! Logging never waits for the program that reads stderr: a line goes into a bounded queue
//! (`queue`), and the thread `log` writes it. A line that cannot be written is dropped, because a
//! problem with the log must not stop a node.

mod queue;
mod rate_limit;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt;
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::sync::Arc;
use std::thread::Builder;
use std::time::{Duration, SystemTime};

use crossbeam_channel::bounded;
use log::{Level, LevelFilter, Log, Metadata, Record};

use crate::text::{escape_controls, time};
use queue::LogQueue;

pub use rate_limit::Rarely;

/// The component of lines about the whole process. It is rqlite's name, because programs that read
/// the log match it.
pub const PROCESS: &str = "rqlited";

/// The component whose lines show their level.
pub const RAFT: &str = "raft";

/// Libraries that log every call at debug level. Only their warnings and errors are shown.
const LIBRARIES: [&str; 4] = ["polling", "mio", "ureq", "native_tls"];

/// How long the process waits at its end until the last lines are written. If the reader of stderr
/// has not read them by then, it has probably stopped reading.
const FINAL_WAIT_MAX: Duration = Duration::from_secs(1);
/// How long the start of the process waits until the banner is written.
const BANNER_WAIT_MAX: Duration = Duration::from_millis(200);

/// `-log-format`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Format {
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

/// Starts logging, also of panics. A second call has no effect.
pub fn start(raft_level: LevelFilter) -> io::Result<()> {
    start_as("ferrolite", Format::Text, raft_level)
}

/// The same for the program with this name.
pub(crate) fn start_as(_program: &str, _format: Format, raft_level: LevelFilter) -> io::Result<()> {
    let queue = Arc::new(LogQueue::default());
    let logger = Logger { filter: Filter::new(raft_level), queue: Arc::clone(&queue) };
    let level_max = logger.filter.others.max(raft_level);
    // This fails only if a logger is set already, for example by a test. That logger then stays.
    if log::set_boxed_logger(Box::new(logger)).is_err() {
        return Ok(());
    }
    log::set_max_level(level_max);
    let panics = Arc::clone(&queue);
    Builder::new()
        .name("log".into())
        .stack_size(128 * 1024)
        .spawn(move || queue.run(&mut io::stderr()))?;
    std::panic::set_hook(Box::new(move |info| log_panic(info, &panics)));
    Ok(())
}

/// The lowest level that is shown.
#[derive(Clone, Copy)]
struct Filter {
    raft: LevelFilter,
    others: LevelFilter,
}

impl Filter {
    fn new(raft: LevelFilter) -> Filter {
        Filter {
            raft,
            others: if raft > LevelFilter::Warn { LevelFilter::Debug } else { LevelFilter::Info },
        }
    }

    fn shows(self, metadata: &Metadata) -> bool {
        let target = metadata.target();
        let most = match component(target) {
            RAFT => self.raft,
            _ if LIBRARIES.iter().any(|library| target.starts_with(library)) => LevelFilter::Warn,
            _ => self.others,
        };
        metadata.level() <= most
    }
}

struct Logger {
    filter: Filter,
    queue: Arc<LogQueue>,
}

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata) -> bool {
        self.filter.shows(metadata)
    }

    fn log(&self, record: &Record) {
        if self.filter.shows(record.metadata()) {
            let line = Line { record, at: SystemTime::now() }.to_string();
            self.queue.put(&line, record.level() == Level::Error);
        }
    }

    /// Waits until everything is written, for [`FINAL_WAIT_MAX`] at most. To be called before the
    /// process ends.
    fn flush(&self) {
        self.queue.flush(FINAL_WAIT_MAX);
    }
}

/// Logs a panic. It replaces the hook of the standard library, which writes to stderr itself: that
/// write blocks while stderr is not read, and a process that has to end would hang.
fn log_panic(info: &PanicHookInfo, queue: &LogQueue) {
    let thread = std::thread::current();
    let location = info.location().map_or_else(String::new, |location| format!(" at {location}"));
    let text = info.payload_as_str().unwrap_or("no message");
    log::error!(target: PROCESS, "thread '{}' panicked{location}: {text}", thread.name().unwrap_or("?"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        queue.put(&backtrace.to_string(), true);
    }
    queue.flush(FINAL_WAIT_MAX);
}

/// Writes a line to stderr before the log is started. Unlike `eprintln!`, which panics if stderr is
/// closed, it ignores errors.
pub fn complain(text: impl fmt::Display) {
    let line = format!("{}\n", escape_controls(&text.to_string(), &['\n', '\t']));
    run_with_timeout(FINAL_WAIT_MAX, move || drop(io::stderr().write_all(line.as_bytes())));
}

/// Writes the banner to stdout. It ignores errors and does not wait long, because a node must start
/// even if its stdout is closed or not read.
pub fn greet(text: String) {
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
        Builder::new().name("log-direct".into()).stack_size(128 * 1024).spawn(move || {
            act();
            let _ = done_tx.send(());
        });
    if spawned.is_ok() {
        let _ = done_rx.recv_timeout(limit);
    }
}

struct Line<'a> {
    record: &'a Record<'a>,
    at: SystemTime,
}

impl fmt::Display for Line<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let component = component(self.record.target());
        write!(f, "[{component}] {} ", time::log_local(self.at))?;
        if component == RAFT {
            f.write_str(match self.record.level() {
                Level::Error => "[ERROR] ",
                Level::Warn => "[WARN]  ",
                Level::Info => "[INFO]  ",
                Level::Debug => "[DEBUG] ",
                Level::Trace => "[TRACE] ",
            })?;
        }
        // One event is one line. The message may contain text from a client, and a newline in it
        // must not look like another event, nor an escape command a terminal.
        f.write_str(&escape_controls(&self.record.args().to_string(), &['\t']))
    }
}

/// The component of a target: the target itself, or the first module of a module path.
fn component(target: &str) -> &str {
    let path = match target.strip_prefix("ferrolite") {
        Some("") => return PROCESS,
        Some(rest) => rest.strip_prefix("::").unwrap_or(target),
        None => target,
    };
    path.split("::").next().unwrap_or(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    fn line(target: &str, level: Level, message: &str) -> String {
        let args = format_args!("{message}");
        let record = Record::builder().target(target).level(level).args(args).build();
        Line { record: &record, at: UNIX_EPOCH }.to_string()
    }

    #[test]
    fn a_line_has_the_component_then_the_time_then_the_message() {
        let text = line("http", Level::Info, "service listening on 127.0.0.1:4001");
        let (head, message) = text.split_at("[http] 1970/01/01 00:00:00 ".len());
        assert!(head.starts_with("[http] 19"), "{text}");
        assert_eq!(message, "service listening on 127.0.0.1:4001");
        assert!(line("store", Level::Error, "x").ends_with(" x"));
    }

    #[test]
    fn only_lines_about_raft_show_their_level() {
        assert!(line("raft", Level::Warn, "slow: ms=3").ends_with(" [WARN]  slow: ms=3"));
        assert!(line("raft", Level::Error, "bad").ends_with(" [ERROR] bad"));
        assert!(!line("mux", Level::Warn, "bad").contains("WARN"));
    }

    #[test]
    fn the_first_module_of_a_path_is_the_component() {
        for (target, expected) in [
            ("raft", "raft"),
            ("raft::wal", "raft"),
            ("ferrolite", "rqlited"),
            ("ferrolite::http::engine", "http"),
            ("snapshot-store", "snapshot-store"),
            ("ferrolite_bench", "ferrolite_bench"),
        ] {
            assert_eq!(component(target), expected, "{target}");
        }
    }

    #[test]
    fn newlines_and_changes_of_direction_in_a_message_are_escaped() {
        assert!(line("http", Level::Info, "a\r\n[raft] forged").ends_with("a\\r\\n[raft] forged"));
        assert!(line("http", Level::Info, "a\u{202e}b").ends_with("a\\u202eb"));
    }

    #[test]
    fn the_raft_level_filters_lines_about_raft_and_debug_lines_of_the_rest() {
        use LevelFilter::{Debug, Error, Info, Off, Trace, Warn};
        for (raft_level, target, shown) in [
            (Off, "raft", None),
            (Error, "raft", Some(Level::Error)),
            (Warn, "raft", Some(Level::Warn)),
            (Warn, "raft::wal", Some(Level::Warn)),
            (Trace, "raft", Some(Level::Trace)),
            (Off, "store", Some(Level::Info)),
            (Warn, "store", Some(Level::Info)),
            (Info, "store", Some(Level::Debug)),
            (Debug, "store", Some(Level::Debug)),
            (Trace, "store", Some(Level::Debug)),
            (Trace, "polling::epoll", Some(Level::Warn)),
        ] {
            let filter = Filter::new(raft_level);
            let passes = |level: &Level| {
                filter.shows(&Metadata::builder().target(target).level(*level).build())
            };
            assert_eq!(Level::iter().filter(passes).last(), shown, "{raft_level} {target}");
        }
    }
}
