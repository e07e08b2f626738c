//! Which lines are shown: the defaults, `-raft-log-level`, and on top of them `RUST_LOG`.
//!
//! `RUST_LOG` has the syntax of `env_logger`, with components for names. What follows a slash is
//! plain text, not a regular expression. Audit lines are hidden only by name (`audit=off`). Panics
//! and the error that ends the process are always shown.

use super::{AUDIT, PROCESS, RAFT, path};
use env_filter::{Builder, ParseError};
use log::{Level, LevelFilter, Metadata, Record};

/// Libraries that log every call at debug level. Only their warnings and errors are shown.
const LIBRARIES: [&str; 4] = ["polling", "mio", "ureq", "native_tls"];
/// The default of `-raft-log-level`.
const RAFT_DEFAULT: LevelFilter = LevelFilter::Warn;

pub(super) struct Filter(env_filter::Filter);

impl Filter {
    /// `rust_log` has the syntax of `env_logger`, with components for modules. If it is invalid, it
    /// has no effect, and the error is returned too.
    pub fn new(raft: LevelFilter, rust_log: &str) -> (Filter, Option<ParseError>) {
        let (directives, text) = rust_log.split_at(rust_log.find('/').unwrap_or(rust_log.len()));
        // The name of the crate stands for all of it, as in other Rust programs. So it wins over
        // the general level, and the last of two such levels counts.
        let mut directives: Vec<&str> = directives.split(',').map(str::trim).collect();
        directives.sort_by_key(|it| it.split('=').next() == Some("ferrolite"));
        let directives = directives.into_iter().map(|directive| match directive {
            "ferrolite" | "ferrolite=" => "trace",
            other => other.strip_prefix("ferrolite=").unwrap_or(other),
        });
        let directives: Vec<&str> = directives.collect();
        let has_general_level = directives.iter().any(|it| it.parse::<LevelFilter>().is_ok());

        let mut builder = Builder::new();
        builder.filter_level(match raft > RAFT_DEFAULT {
            true => LevelFilter::Debug,
            false => LevelFilter::Info,
        });
        if raft != RAFT_DEFAULT || !has_general_level {
            builder.filter_module(RAFT, raft);
        }
        // A variable that was set for another program must not switch off the audit trail.
        builder.filter_module(AUDIT, LevelFilter::Info);
        for library in LIBRARIES {
            builder.filter_module(library, LevelFilter::Warn);
        }
        match builder.try_parse(&(directives.join(",") + text)) {
            Ok(builder) => (Filter(builder.build()), None),
            Err(error) => (Filter::new(raft, "").0, Some(error)),
        }
    }

    /// No line below this level is shown.
    pub fn level_max(&self) -> LevelFilter {
        self.0.filter().max(LevelFilter::Error)
    }

    /// Whether a line may be shown, before its text is known.
    pub fn enables(&self, metadata: &Metadata) -> bool {
        let target = &*path(metadata.target());
        let level = metadata.level();
        is_fatal(target, level)
            || self.0.enabled(&Metadata::builder().target(target).level(level).build())
    }

    pub fn shows(&self, record: &Record) -> bool {
        let target = &*path(record.target());
        let level = record.level();
        if target == AUDIT || is_fatal(target, level) {
            return self.enables(record.metadata());
        }
        self.0.matches(&Record::builder().target(target).level(level).args(*record.args()).build())
    }
}

/// A process always says why it ends.
fn is_fatal(target: &str, level: Level) -> bool {
    target == PROCESS && level == Level::Error
}

#[cfg(test)]
mod tests {
    use super::*;
    use LevelFilter::{Debug, Error, Info, Off, Trace, Warn};

    /// The lowest level at which the message "disk full" is shown.
    fn lowest(raft: LevelFilter, rust_log: &str, target: &str) -> LevelFilter {
        let (filter, _) = Filter::new(raft, rust_log);
        let passes = |level: &Level| {
            let args = format_args!("disk full");
            let record = Record::builder().target(target).level(*level).args(args).build();
            *level <= filter.level_max() && filter.shows(&record)
        };
        Level::iter().filter(passes).last().map_or(Off, |level| level.to_level_filter())
    }

    #[test]
    fn the_raft_level_filters_lines_about_raft_and_debug_lines_of_the_rest() {
        for (raft, target, shown) in [
            (Off, "raft", Off),
            (Error, "raft", Error),
            (Warn, "raft", Warn),
            (Warn, "raft::wal", Warn),
            (Trace, "raft", Trace),
            (Off, "store", Info),
            (Warn, "store", Info),
            (Info, "store", Debug),
            (Debug, "store", Debug),
            (Trace, "store", Debug),
            (Trace, "polling::epoll", Warn),
        ] {
            assert_eq!(lowest(raft, "", target), shown, "{raft} {target}");
        }
    }

    #[test]
    fn rust_log_changes_what_it_names_and_leaves_the_rest() {
        for (raft, rust_log, target, shown) in [
            (Warn, "debug", "store", Debug),
            (Warn, "ferrolite=debug", "store", Debug),
            (Warn, "ferrolite", "store", Trace),
            (Warn, "ferrolite=info,warn", "store", Info),
            (Warn, "ferrolite=error, debug", "store", Error),
            (Warn, "ERROR", "raft", Error),
            (Warn, "info", "raft::wal", Info),
            (Debug, "warn", "raft", Debug),
            (Debug, "warn", "store", Warn),
            (Debug, "raft=off", "raft", Off),
            (Warn, "http=debug", "ferrolite::http::engine", Debug),
            (Warn, "http=debug", "ferrolite_api::engine::respond", Debug),
            (Warn, "http::engine::respond=off", "ferrolite_api::engine::respond", Off),
            (Warn, "http=debug", "store", Info),
            (Warn, "http=debug", "raft", Warn),
            (Warn, "another_program=trace", "store", Info),
            (Warn, "trace", "ureq::pool", Warn),
            (Warn, "ureq=debug", "ureq::pool", Debug),
            (Warn, "info/disk", "store", Info),
            (Warn, "info/memory", "store", Off),
            (Warn, "off/memory", "audit", Info),
            (Warn, "audit=off", "audit", Off),
            (Warn, "off,audit=off/memory", "rqlited", Error),
            (Warn, "off,audit=off", "ferrolite", Error),
        ] {
            assert_eq!(lowest(raft, rust_log, target), shown, "{raft} {rust_log} {target}");
        }
    }

    #[test]
    fn an_invalid_rust_log_is_reported_and_has_no_effect() {
        for rust_log in ["trace,http=loud", "trace,a=b=c", "trace/a/b"] {
            assert!(Filter::new(Warn, rust_log).1.is_some(), "{rust_log}");
            assert_eq!(lowest(Warn, rust_log, "store"), Info);
            assert_eq!(lowest(Warn, rust_log, "raft"), Warn);
        }
    }
}
