//! The command line of `ferrolite bench`. Pure.

use super::load::LoadSettings;
use super::server::Access;
use super::workload::{SqlWork, Work};
use crate::config::command_line::Arguments;
use crate::text::duration;
use crate::tls::CertificateFiles;
use anyhow::{Context, Result, bail, ensure};
use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

/// What `ferrolite bench -h` prints.
pub const USAGE: &str = "\
Measures the throughput and latency of a server.

Usage: ferrolite bench [flags] [URL]

The URL is that of a node of Ferrolite or rqlite; the default is
http://localhost:4001. Reads and writes use a table of their own, which is
removed at the end. Your tables are not touched.

What is sent:
  -reads PERCENT     The share of reads (default 90). The others are writes.
  -level LEVEL       The consistency of reads, such as none or linearizable.
  -batch N           Statements in each write (default 1).
  -queue             Queued writes.
  -read SQL          Your own query instead of ours.
  -write SQL         Your own statement instead of ours. It changes your data!
  -get PATH          Only GET requests of a path, such as /readyz, and no SQL.
                     In these three, {n} becomes a number from 1 to 10000,
                     another one in each request.

How it is sent:
  -duration TIME     How long (default 10s).
  -connections N     How many connections (default 16).
  -rate N            Requests per second. Latency counts from the moment when
                     a request was due, also if no connection was free. Without
                     it, a connection sends the next request after each answer.
  -new-connections   A new connection for each request.
  -timeout TIME      When a request without an answer has failed (default 10s).
  -threads N         Threads that send (default 1).

Who sends it:
  -user NAME:PASSWORD
  -ca-cert FILE      Trust only servers with a certificate of this CA.
  -cert FILE, -key FILE
                     The client certificate and its key, for mTLS.
  -insecure          Accept any certificate.

What you get:
  -compare URL       Measures a second server too, alternating, and prints the
                     ratio: of throughput, or with -rate, of latency.
  -rounds N          Measurements of each server (default 3).
  -json              Prints JSON instead of a table.
  -svg FILE          Also draws the latency distribution.
";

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

/// The flags that take no value.
const SWITCHES: &[&str] = &["queue", "new-connections", "insecure", "json"];

impl Options {
    /// Reads the words behind `ferrolite bench`. `None`: the help is wanted.
    pub fn parse(arguments: &[String]) -> Result<Option<Options>> {
        let (mut access, mut sql, mut other) = (Access::default(), SqlWork::default(), None);
        let mut load = LoadSettings::default();
        let (mut certificate, mut key, mut get): (Option<PathBuf>, Option<PathBuf>, _) =
            (None, None, None);
        let (mut rounds, mut is_json, mut svg) = (None, false, None);
        let mut given = Vec::new();
        let mut arguments = Arguments::new(arguments);
        while let Some(flag) = arguments.next_flag() {
            if flag.is_help() {
                return Ok(None);
            }
            let name = flag.name;
            let value = match (SWITCHES.contains(&name), flag.inline) {
                (true, None) => "",
                (true, Some(_)) => bail!("-{name} takes no value"),
                (false, _) => arguments.value(&flag).unwrap_or_default(),
            };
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
                "user" => {
                    let pair = value.split_once(':').context("-user needs NAME:PASSWORD")?;
                    access.credentials = Some((pair.0.to_owned(), pair.1.to_owned()));
                }
                "ca-cert" => {
                    let pem = std::fs::read(text(name, value)?);
                    access.tls.authorities_pem = Some(pem.context(format!("-ca-cert {value}"))?);
                }
                "cert" => certificate = Some(text(name, value)?.into()),
                "key" => key = Some(text(name, value)?.into()),
                "insecure" => access.tls.accepts_any = true,
                "compare" => other = Some(text(name, value)?),
                "rounds" => rounds = Some(number(name, value, 1, 1_000)?),
                "json" => is_json = true,
                "svg" => svg = Some(text(name, value)?.into()),
                _ => bail!(flag.not_defined()),
            }
            given.push(name);
        }
        access.tls.certificate = match (certificate, key) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some(CertificateFiles { certificate, key }),
            _ => bail!("-cert and -key belong together"),
        };
        let mut urls = arguments.positionals;
        match urls.len() {
            0 => urls.push("http://localhost:4001".to_owned()),
            1 => {}
            _ => bail!("one URL is enough: {}", urls.join(" ")),
        }
        ensure!(rounds.is_none() || other.is_some(), "-rounds has no effect without -compare");
        let rounds = rounds.unwrap_or(if other.is_some() { 3 } else { 1 });
        urls.extend(other);
        refuse_without_effect(&given, &sql)?;
        let work = get.map_or(Work::Sql(sql), Work::Get);
        Ok(Some(Options { urls, access, work, load, rounds, is_json, svg }))
    }
}

/// A flag that changes nothing would mislead: people would believe that they have measured it.
fn refuse_without_effect(given: &[&str], sql: &SqlWork) -> Result<()> {
    let of_reads: &[&str] = &["read", "level"];
    let of_writes: &[&str] = &["write", "batch", "queue"];
    for (is_without, flags, why) in [
        (
            given.contains(&"get"),
            &["reads", "read", "level", "write", "batch", "queue"][..],
            "with -get",
        ),
        (sql.reads_percent == 0, of_reads, "without reads"),
        (sql.reads_percent == 100, of_writes, "without writes"),
    ] {
        if let Some(flag) = flags.iter().find(|flag| is_without && given.contains(flag)) {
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
    number.with_context(|| format!("-{name} needs a number from {min} to {max}, and not {value:?}"))
}

fn time(name: &str, value: &str) -> Result<Duration> {
    let nanoseconds = duration::parse_ns(value).ok().and_then(|time| u64::try_from(time).ok());
    let time = nanoseconds.filter(|time| *time > 0).map(Duration::from_nanos);
    time.with_context(|| format!("-{name} needs a time such as 30s or 5m, and not {value:?}"))
}

fn level(value: &str) -> Result<String> {
    const LEVELS: &[&str] = &["none", "weak", "linearizable", "strong", "auto"];
    let names = LEVELS.join(", ");
    ensure!(LEVELS.contains(&value), "-level needs one of {names}, and not {value:?}");
    Ok(value.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Option<Options>, String> {
        Options::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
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
    fn what_cannot_be_or_has_no_effect_is_refused() {
        for (line, reason) in [
            ("a b", "one URL is enough: a b"),
            ("-x", "flag provided but not defined: -x"),
            ("-reads 101", "-reads needs a number from 0 to 100, and not \"101\""),
            ("-rate", "-rate needs a number from 1 to 100000000, and not \"\""),
            ("-duration 5", "-duration needs a time such as 30s or 5m, and not \"5\""),
            (
                "-level any",
                "-level needs one of none, weak, linearizable, strong, auto, and not \"any\"",
            ),
            ("-json=1", "-json takes no value"),
            ("-cert a", "-cert and -key belong together"),
            ("-user a", "-user needs NAME:PASSWORD"),
            ("-rounds 2", "-rounds has no effect without -compare"),
            ("-reads 100 -queue", "-queue has no effect without writes"),
            ("-reads 0 -level none", "-level has no effect without reads"),
            ("-get / -batch 2", "-batch has no effect with -get"),
        ] {
            assert_eq!(parse(line), Err(reason.to_owned()), "{line}");
        }
    }
}
