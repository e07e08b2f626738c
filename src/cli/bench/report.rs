//! What people and programs get to read: the live line, the table, the JSON. Pure.

use super::load::{LoadSettings, Series, Tally};
use super::workload::{READ, WRITE};
use indicatif::HumanCount;
use serde::Serialize;
use serde_json::{Value, json};
use std::fmt::Write;
use std::time::Duration;

/// The percentiles of the table, with their names in JSON.
const PERCENTILES: [(f64, &str); 4] =
    [(50.0, "p50_ms"), (90.0, "p90_ms"), (99.0, "p99_ms"), (99.9, "p999_ms")];
/// From this share of a processor on, a thread that sends is probably the limit.
const BUSY_SHARE: f64 = 0.9;

/// One server with everything that was measured there.
pub struct Measured<'a> {
    pub endpoint: &'a str,
    pub tally: Tally,
}

/// The names of the kinds that were sent, and all together if there are several.
pub fn series(tally: &Tally) -> Vec<(&'static str, Series)> {
    let [reads, writes] = &tally.kinds;
    let is_used = |series: &Series| series.times.count() + series.errors > 0;
    match (is_used(reads), is_used(writes)) {
        (_, false) => vec![("reads", reads.clone())],
        (false, true) => vec![("writes", writes.clone())],
        (true, true) => {
            vec![("reads", reads.clone()), ("writes", writes.clone()), ("all", tally.all())]
        }
    }
}

/// Responses without an error in a second.
pub fn rate(series: &Series, elapsed: Duration) -> f64 {
    series.responses as f64 / elapsed.as_secs_f64().max(f64::MIN_POSITIVE)
}

/// What is compared between two servers: requests per second, or with a fixed rate, which both may
/// reach, the median time in milliseconds.
pub fn compared(tally: &Tally, settings: &LoadSettings) -> f64 {
    let all = tally.all();
    match settings.rate {
        None => rate(&all, tally.elapsed),
        Some(_) => all.times.percentile_ns(50.0) as f64 / 1e6,
    }
}

/// The state since the last line, for a person who waits.
pub fn live_line(before: &Tally, now: &Tally) -> String {
    let all = now.all();
    let earlier = before.all();
    let period = now.elapsed.saturating_sub(before.elapsed);
    let times = all.times.since(&earlier.times);
    let responses = Series { responses: all.responses - earlier.responses, ..Series::default() };
    format!(
        "{:4} s  {:>9} requests/s  p50 {} ms  p99 {} ms  {} errors",
        now.elapsed.as_secs(),
        grouped(rate(&responses, period).round() as u64),
        milliseconds(times.percentile_ns(50.0)),
        milliseconds(times.percentile_ns(99.0)),
        grouped(all.errors)
    )
}

/// The table of one server, with notes on what a reader must know.
pub fn table(measured: &Measured, settings: &LoadSettings) -> String {
    let tally = &measured.tally;
    let mut out = format!("{}, {}\n\n", measured.endpoint, describe(settings));
    out += "          requests/s   errors   p50 ms   p90 ms   p99 ms  p99.9 ms   max ms\n";
    for (name, series) in series(tally) {
        let requests = grouped(rate(&series, tally.elapsed).round() as u64);
        let errors = grouped(series.errors);
        let _ = write!(out, "{name:8}{requests:>12}{errors:>9}");
        for (percent, _) in PERCENTILES {
            let width = if percent > 99.0 { 10 } else { 9 };
            let time = milliseconds(series.times.percentile_ns(percent));
            let _ = write!(out, "{time:>width$}");
        }
        let _ = writeln!(out, "{:>9}", milliseconds(series.times.max_ns()));
    }
    for note in notes(tally, settings) {
        let _ = write!(out, "\n{note}\n");
    }
    out
}

/// How the requests were sent, in a few words.
pub fn describe(settings: &LoadSettings) -> String {
    let connections = match settings.connections {
        1 => "1 connection".to_owned(),
        count => format!("{} connections", grouped(count as u64)),
    };
    let new = if settings.keeps_connections { "" } else { ", a new one for each request" };
    match settings.rate {
        None => format!("{connections}{new}"),
        Some(rate) => {
            format!("{} requests/s over {connections}{new}", grouped(rate.into()))
        }
    }
}

fn notes(tally: &Tally, settings: &LoadSettings) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(error) = &tally.first_error {
        notes.push(format!("The first error: {error}"));
    }
    if tally.unsent > 0 {
        notes.push(format!(
            "The server did not keep up: {} requests were due, and no connection was free for them. \
             Their times count up to the end.",
            grouped(tally.unsent)
        ));
    }
    let threads = settings.threads.min(settings.connections);
    let share = tally.own_cpu.as_secs_f64() / tally.elapsed.as_secs_f64() / threads as f64;
    if share > BUSY_SHARE {
        notes.push(format!(
            "This program was busy for {:.0} % of the time, so that the server may be faster. Try -threads {}.",
            share * 100.0,
            threads * 2
        ));
    }
    notes
}

/// One server as JSON. Times are in milliseconds.
pub fn json_of(measured: &Measured, settings: &LoadSettings) -> Value {
    let tally = &measured.tally;
    let all = tally.all();
    let mut value = json!({
        "url": measured.endpoint,
        "connections": settings.connections,
        "keeps_connections": settings.keeps_connections,
        "rate": settings.rate,
        "seconds": tally.elapsed.as_secs_f64(),
        "unsent": tally.unsent,
        "first_error": tally.first_error,
        // The processor time of this program for one request.
        "own_cpu_us": tally.own_cpu.as_secs_f64() * 1e6 / all.times.count().max(1) as f64,
    });
    for (name, series) in
        [("all", &all), ("reads", &tally.kinds[READ]), ("writes", &tally.kinds[WRITE])]
    {
        let mut one = json!({
            "requests": series.responses,
            "requests_per_s": rate(series, tally.elapsed),
            "errors": series.errors,
            "max_ms": series.times.max_ns() as f64 / 1e6,
        });
        for (percent, name) in PERCENTILES {
            one[name] = json!(series.times.percentile_ns(percent) as f64 / 1e6);
        }
        value[name] = one;
    }
    value
}

/// One value of the first server divided by that of the second, in each round.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Ratio {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Ratio {
    /// `rounds`: the values of both servers. `None`: the second has sent no response.
    pub fn of(rounds: &[[f64; 2]]) -> Option<Ratio> {
        let mut ratios: Vec<f64> = rounds.iter().map(|[first, second]| first / second).collect();
        ratios.sort_by(f64::total_cmp);
        let min = *ratios.first()?;
        let max = *ratios.last()?;
        let half = ratios.len() / 2;
        let median = (ratios[half] + ratios[(ratios.len() - 1) / 2]) / 2.0;
        max.is_finite().then_some(Ratio { median, min, max })
    }

    pub fn line(self, first: &str, second: &str, settings: &LoadSettings) -> String {
        let Ratio { median, min, max } = self;
        let range = format!("(from {min:.2} to {max:.2})");
        match settings.rate {
            None => {
                format!("{first} answers {median:.2} times as many requests as {second} {range}")
            }
            Some(_) => {
                format!(
                    "{first} needs {median:.2} times as long as {second} for the median request {range}"
                )
            }
        }
    }
}

/// Three digits, or all before the point.
pub fn milliseconds(time_ns: u64) -> String {
    let time = time_ns as f64 / 1e6;
    let digits = match time {
        0.0..1.0 => 3,
        1.0..10.0 => 2,
        10.0..100.0 => 1,
        _ => return grouped(time.round() as u64),
    };
    format!("{time:.digits$}")
}

/// `1234567` as `1,234,567`.
pub fn grouped(number: u64) -> String {
    HumanCount(number).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_exact_enough() {
        for (time_ns, text) in [
            (0, "0.000"),
            (123_456, "0.123"),
            (9_876_543, "9.88"),
            (12_345_678, "12.3"),
            (1_234_567_890, "1,235"),
        ] {
            assert_eq!(milliseconds(time_ns), text);
        }
        for (number, text) in [(0, "0"), (999, "999"), (1_000, "1,000"), (1_234_567, "1,234,567")] {
            assert_eq!(grouped(number), text);
        }
    }

    #[test]
    fn the_ratio_is_that_of_the_middle_round() {
        let ratio = Ratio::of(&[[10.0, 10.0], [30.0, 10.0], [20.0, 10.0]]).expect("finite");
        assert_eq!(ratio, Ratio { median: 2.0, min: 1.0, max: 3.0 });
        let ratio = Ratio::of(&[[10.0, 10.0], [20.0, 10.0]]).expect("finite");
        assert_eq!(ratio.median, 1.5);
        assert_eq!(Ratio::of(&[[10.0, 0.0]]), None);
    }

    #[test]
    fn the_table_tells_kinds_apart_and_says_what_was_wrong() {
        let mut tally = Tally { elapsed: Duration::from_secs(2), ..Tally::default() };
        for kind in [READ, READ, READ, WRITE] {
            tally.kinds[kind].times.add(1_500_000);
            tally.kinds[kind].responses += 1_000;
        }
        (tally.unsent, tally.first_error) = (7, Some("no such table: x".to_owned()));
        let measured = Measured { endpoint: "http://a", tally };
        let table =
            table(&measured, &LoadSettings { rate: Some(5_000), ..LoadSettings::default() });
        let expected = "\
http://a, 5,000 requests/s over 16 connections

          requests/s   errors   p50 ms   p90 ms   p99 ms  p99.9 ms   max ms
reads          1,500        0     1.50     1.50     1.50      1.50     1.50
writes           500        0     1.50     1.50     1.50      1.50     1.50
all            2,000        0     1.50     1.50     1.50      1.50     1.50

The first error: no such table: x

The server did not keep up: 7 requests were due, and no connection was free for them. Their times count up to the end.
";
        assert_eq!(table, expected);
    }
}
