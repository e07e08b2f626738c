//! The command line of `ferrolite bench`.

use super::load::LoadSettings;
use super::workload::{SqlWork, Work};
use crate::cli::access::{Access, CA_CERT, CERT, Defaults, INSECURE, KEY, USER};
use crate::cli::command::{Command, ParsedArgs, flag, switch};
use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::text::duration;
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

#[rustfmt::skip]
pub(crate) const COMMAND: Command = Command {
    summary: "measure throughput and latency",
    operands: "[URL]",
    about: "Measures the throughput and latency of a node of Ferrolite or rqlite; the default is \
            http://localhost:4001, or RQLITE_HOST if FERROLITE_CA_CERT is set too. Reads and writes \
            use a table of their own, which is removed at the end. Your tables are not touched.",
    flags: &[
        flag("reads", "PERCENT", "The share of reads (default 90). The others are writes.").begins("Workload"),
        flag("level", LEVELS, "The consistency level of reads."),
        flag("batch", "N", "Statements in each write (default 1)."),
        switch("queue", "Use queued writes."),
        flag("read", "SQL", "Your own query."),
        flag("write", "SQL", "Your own write. It changes your data."),
        flag("get", "PATH", "Send only GET requests for this path, such as /readyz."),
        flag("duration", "DURATION", "How long to measure (default 10s).").begins("Load"),
        flag("connections", "N", "Number of connections (default 16)."),
        flag("rate", "N", "Requests per second. Latency counts from when a request was due, even if no \
            connection was free. Without it, a connection sends the next request after each response."),
        switch("new-connections", "Open a new connection for each request."),
        flag("timeout", "DURATION", "Timeout of a request (default 10s)."),
        flag("threads", "N", "Number of sending threads (default 1)."),
        USER,
        CA_CERT,
        CERT,
        KEY,
        INSECURE,
        flag("compare", "URL", "Also measure a second server, alternating, and print the ratio of \
            throughput, or with -rate of latency.").begins("Results"),
        flag("rounds", "N", "Measurements of each server with -compare (default 3)."),
        switch("json", "Print JSON instead of a table."),
        flag("svg", "FILE", "Also draw the latency distribution."),
    ],
    notes: &["In -read, -write and -get, {n} becomes a number from 1 to 10000, another one in each request."],
    ..Command::new("bench", super::main)
};

const LEVELS: &str = "none|weak|linearizable|strong|auto";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// One server, or two that are compared.
    pub urls: Vec<String>,
    pub access: Access,
    pub work: Work,
    pub load: LoadSettings,
    /// Measurements of each server.
    pub rounds: u32,
    pub is_json: bool,
    pub svg: Option<PathBuf>,
}

impl Options {
    pub(super) fn new(args: &ParsedArgs) -> Result<Options> {
        let access = Access::of(args)?;
        let mut sql = SqlWork::default();
        let mut other = None;
        let mut load = LoadSettings::default();
        let mut get = None;
        let mut rounds = None;
        let mut is_json = false;
        let mut svg = None;
        for &(name, value) in &args.line.flags {
            let value = value.unwrap_or_default();
            match name {
                "reads" => sql.reads_percent = number(name, value.trim_end_matches('%'), 0, 100)?,
                "level" => sql.level = Some(level(value)?),
                "batch" => sql.batch = number(name, value, 1, 100_000)?,
                "queue" => sql.is_queued = true,
                "read" => sql.read = Some(text(name, value)?),
                "write" => sql.write = Some(text(name, value)?),
                "get" => get = Some(format!("/{}", text(name, value)?.trim_start_matches('/'))),
                "duration" => load.duration = time(name, value)?,
                "connections" => load.connections = number(name, value, 1, 100_000)?,
                "rate" => load.rate = Some(number(name, value, 1, 100_000_000)?),
                "new-connections" => load.keeps_connections = false,
                "timeout" => load.timeout = time(name, value)?,
                "threads" => load.threads = number(name, value, 1, 1_000)?,
                "user" | "ca-cert" | "cert" | "key" | "insecure" => {}
                "compare" => other = Some(text(name, value)?),
                "rounds" => rounds = Some(number(name, value, 1, 1_000)?),
                "json" => is_json = true,
                "svg" => svg = Some(text(name, value)?.into()),
                _ => unreachable!("-{name} is in the table, but has no meaning"),
            }
        }
        let defaults = Defaults::of_process();
        let mut urls = args.line.operands.clone();
        match urls.len() {
            // Older scripts set RQLITE_HOST for other commands, and that node must get no load.
            0 if defaults.ca_cert.is_none() => urls.push("http://localhost:4001".to_owned()),
            0 => urls.push(defaults.url()),
            1 => {}
            _ => bail!("expected at most one URL: {}", urls.join(" ")),
        }
        ensure!(rounds.is_none() || other.is_some(), "-rounds has no effect without -compare");
        let rounds = rounds.unwrap_or(if other.is_some() { 3 } else { 1 });
        urls.extend(other);
        refuse_without_effect(args, &sql)?;
        let work = get.map_or(Work::Sql(sql), Work::Get);
        Ok(Options { urls, access, work, load, rounds, is_json, svg })
    }
}

/// A flag that changes nothing would mislead: people would believe that they have measured it.
fn refuse_without_effect(args: &ParsedArgs, sql: &SqlWork) -> Result<()> {
    let of_reads: &[&str] = &["read", "level"];
    let of_writes: &[&str] = &["write", "batch", "queue"];
    for (is_without, flags, why) in [
        (args.has("get"), &["reads", "read", "level", "write", "batch", "queue"][..], "with -get"),
        (sql.reads_percent == 0, of_reads, "without reads"),
        (sql.reads_percent == 100, of_writes, "without writes"),
    ] {
        if let Some(flag) = flags.iter().find(|flag| is_without && args.has(flag)) {
            bail!("-{flag} has no effect {why}");
        }
    }
    Ok(())
}

fn text(name: &str, value: &str) -> Result<String> {
    ensure!(!value.is_empty(), "-{name} needs a value");
    Ok(value.to_owned())
}

fn number<T: FromStr + PartialOrd + Display>(name: &str, value: &str, min: T, max: T) -> Result<T> {
    let number = value.parse().ok().filter(|number| (&min..=&max).contains(&number));
    number.with_context(|| format!("-{name} must be a number from {min} to {max}, not {value:?}"))
}

fn time(name: &str, value: &str) -> Result<Duration> {
    let nanoseconds =
        duration::parse_setting_ns(value).ok().and_then(|time| u64::try_from(time).ok());
    let time = nanoseconds.filter(|time| *time > 0).map(Duration::from_nanos);
    time.with_context(|| format!("-{name} must be a duration such as 30s or 5m, not {value:?}"))
}

fn level(value: &str) -> Result<String> {
    let is_known = LEVELS.split('|').any(|it| it == value);
    let names = LEVELS.replace('|', ", ");
    ensure!(is_known, "-level must be one of {names}, not {value:?}");
    Ok(value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Option<Options>, String> {
        let words: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let args = COMMAND.read(&words);
        args.is_complete()
            .and_then(|is_complete| is_complete.then(|| Options::new(&args)).transpose())
            .map_err(|error| format!("{error:#}"))
    }

    fn parsed(line: &str) -> Options {
        parse(line).expect(line).expect("no help")
    }

    #[test]
    fn flags_have_one_or_two_dashes_and_stand_anywhere() {
        let options = parsed("-reads 50% http://a --rate=7 -queue -compare b --duration 1m30s");
        assert_eq!(options.urls, ["http://a", "b"]);
        assert_eq!((options.load.rate, options.rounds), (Some(7), 3));
        assert_eq!(options.load.duration, Duration::from_secs(90));
        assert!(matches!(
            options.work,
            Work::Sql(SqlWork { reads_percent: 50, is_queued: true, .. })
        ));
        assert_eq!(parsed("").urls, ["http://localhost:4001"]);
        assert_eq!(parsed("-get readyz").work, Work::Get("/readyz".to_owned()));
        assert_eq!(parse("-rate 1 --help x y"), Ok(None));
    }

    #[test]
    fn every_flag_of_the_table_has_a_meaning() {
        for flag in COMMAND.flags {
            let value = if flag.value.is_empty() { "" } else { "=7" };
            assert_ne!(parse(&format!("-{}{value}", flag.name)), parse(""), "-{}", flag.name);
        }
        assert_eq!(parsed("-duration 1d").load.duration, Duration::from_secs(24 * 3600));
    }

    #[test]
    fn what_cannot_be_or_has_no_effect_is_refused() {
        for (line, reason) in [
            ("a b", "expected at most one URL: a b"),
            ("-x", "flag provided but not defined: -x"),
            ("-reads 101", "-reads must be a number from 0 to 100, not \"101\""),
            ("-rate", "flag needs an argument: -rate"),
            ("-duration 5", "-duration must be a duration such as 30s or 5m, not \"5\""),
            (
                "-level any",
                "-level must be one of none, weak, linearizable, strong, auto, not \"any\"",
            ),
            ("-json=1", "-json takes no value"),
            ("-cert a", "-cert and -key must be given together"),
            (
                "-user a",
                "-user must be NAME:PASSWORD if there is no terminal to ask for the password",
            ),
            ("-rounds 2", "-rounds has no effect without -compare"),
            ("-reads 100 -queue", "-queue has no effect without writes"),
            ("-reads 0 -level none", "-level has no effect without reads"),
            ("-get / -batch 2", "-batch has no effect with -get"),
        ] {
            assert_eq!(parse(line), Err(reason.to_owned()), "{line}");
        }
    }
}
