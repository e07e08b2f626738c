//! `ferrolite bench`: measures how many requests a server handles in a second, and how long they
//! take. The server may be Ferrolite or another one with the same API. Runs in a process of its
//! own, and not in a node.
//!
//! | file | what it does |
//! |---|---|
//! | `options` | the command line |
//! | `server` | the server that is measured |
//! | `workload` | what is sent, and the table for it |
//! | `load` | one measurement: starts the threads, and adds up what they have measured |
//! | `sender` | one thread with its connections: sends requests and takes their times |
//! | `connection`, `stream`, `response` | one connection, one socket, one response |
//! | `histogram` | records latencies |
//! | `report`, `chart` | the table, the JSON and the picture |

mod chart;
mod connection;
mod histogram;
mod load;
mod options;
mod report;
mod response;
mod sender;
mod server;
mod stream;
#[cfg(test)]
mod tests;
mod workload;

pub(super) use options::COMMAND;

use super::command::ParsedArgs;
use anyhow::{Context, Result, bail};
use chart::Line;
use ferrolite_base::config::command_line;
use load::{Load, Tally};
use options::Options;
use report::{Measured, Ratio};
use serde_json::json;
use server::Server;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::io::{self, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use workload::{OwnTable, Requests, Work};

/// Exit status after a second Ctrl-C, as shells report it.
const INTERRUPTED: i32 = 130;

fn main(args: &ParsedArgs) -> i32 {
    args.run(Options::new(args), |options| {
        let text = measure(&options, &*stop_on_signal()?)?;
        Ok(command_line::print(&text))
    })
}

/// Returns a flag that the first Ctrl-C sets, so that the measurement ends and its table is
/// dropped. The second Ctrl-C ends the process.
fn stop_on_signal() -> Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    let mut signals = Signals::new([SIGINT, SIGTERM])?;
    let asked = Arc::clone(&stop);
    let wait = move || {
        for _ in signals.forever() {
            if asked.swap(true, Ordering::Relaxed) {
                std::process::exit(INTERRUPTED);
            }
        }
    };
    std::thread::Builder::new().name("signals".into()).spawn(wait)?;
    Ok(stop)
}

/// Measures the servers alternately. Returns what is to be printed.
fn measure(options: &Options, stop: &AtomicBool) -> Result<String> {
    let find = |url: &String| Server::find(url, &options.access, options.load.timeout);
    let servers = options.urls.iter().map(find).collect::<Result<Vec<_>, _>>()?;
    let mut tables = Vec::new();
    let measured = measure_in_rounds(options, &servers, stop, &mut tables);
    // The benchmark's tables are dropped even if the measurement has failed.
    let removed: Vec<_> = tables.into_iter().map(OwnTable::remove).collect();
    let (measured, ratio) = measured?;
    removed.into_iter().collect::<Result<(), _>>()?;
    if let Some(path) = &options.svg {
        let written = std::fs::write(path, chart_svg(options, &measured));
        written.context(path.display().to_string())?;
    }
    if let Some(error) = measured.iter().find_map(|measured| total_failure(&measured.tally)) {
        bail!("no request was successful: {error}");
    }
    Ok(if options.is_json {
        in_json(options, &measured, ratio)
    } else {
        in_words(options, &measured, ratio)
    })
}

/// The first error, if no request was successful.
fn total_failure(tally: &Tally) -> Option<&str> {
    tally.first_error.as_deref().filter(|_| tally.all().responses == 0)
}

/// The results of each server, and their ratio if two are compared.
type Outcome<'a> = (Vec<Measured<'a>>, Option<Ratio>);

fn measure_in_rounds<'a>(
    options: &Options,
    servers: &'a [Server],
    stop: &AtomicBool,
    tables: &mut Vec<OwnTable<'a>>,
) -> Result<Outcome<'a>> {
    let mut requests = Vec::new();
    for server in servers {
        let needs_table = matches!(&options.work, Work::Sql(work) if work.needs_table());
        if needs_table {
            tables.push(OwnTable::create(server)?);
        }
        let table = tables.last().map_or("", |table| table.name.as_str());
        let keeps = options.load.keeps_connections;
        requests.push(Requests::new(&options.work, server, table, keeps));
    }
    let measured =
        |server: &'a Server| Measured { endpoint: &server.endpoint, tally: Tally::default() };
    let mut measured: Vec<_> = servers.iter().map(measured).collect();
    let mut rounds = Vec::new();
    for _ in 0..options.rounds {
        let mut values = [0.0; 2];
        for (at, server) in servers.iter().enumerate() {
            let settings = &options.load;
            let load = Load { server, requests: &requests[at], settings, stop };
            let mut line = LiveLine::new(&server.endpoint, servers.len() > 1);
            let tally = load.run(&mut |now| line.show(now))?;
            values[at] = report::compared(&tally, settings);
            measured[at].tally.add_round(&tally);
            if stop.load(Ordering::Relaxed) {
                return Ok((measured, Ratio::of(&rounds)));
            }
        }
        rounds.push(values);
    }
    let ratio = if servers.len() > 1 { Ratio::of(&rounds) } else { None };
    Ok((measured, ratio))
}

fn in_words(options: &Options, measured: &[Measured], ratio: Option<Ratio>) -> String {
    let tables: Vec<_> = measured.iter().map(|one| report::table(one, &options.load)).collect();
    let mut text = tables.join("\n");
    if let (Some(ratio), [first, second]) = (ratio, measured) {
        text += &format!("\n{}\n", ratio.line(first.endpoint, second.endpoint, &options.load));
    }
    text
}

fn in_json(options: &Options, measured: &[Measured], ratio: Option<Ratio>) -> String {
    let values: Vec<_> = measured.iter().map(|one| report::json_of(one, &options.load)).collect();
    let value = match values.as_slice() {
        [one] => one.clone(),
        // The ratio is first server to second: of throughput, or of latency at a fixed rate.
        _ => json!({"servers": values, "ratio": ratio}),
    };
    format!("{value:#}\n")
}

fn chart_svg(options: &Options, measured: &[Measured]) -> String {
    let mut lines = Vec::new();
    for one in measured {
        // A third series combines the first two, and would only lie between them.
        for (name, series) in report::series(&one.tally).into_iter().take(2) {
            let endpoint =
                if measured.len() > 1 { format!(" of {}", one.endpoint) } else { String::new() };
            lines.push(Line { name: format!("{name}{endpoint}"), times: series.times });
        }
    }
    let endpoints: Vec<_> = measured.iter().map(|one| one.endpoint).collect();
    let title = format!("{}, {}", endpoints.join(" and "), report::describe(&options.load));
    chart::draw(&title, &lines)
}

/// A progress line on stderr that is redrawn in place. It appears only on a terminal.
struct LiveLine {
    prefix: String,
    is_watched: bool,
    before: Tally,
}

impl LiveLine {
    fn new(endpoint: &str, names_endpoint: bool) -> LiveLine {
        let prefix = if names_endpoint { format!("{endpoint} ") } else { String::new() };
        LiveLine { prefix, is_watched: io::stderr().is_terminal(), before: Tally::default() }
    }

    fn show(&mut self, now: &Tally) {
        self.write(&format!("{}{}", self.prefix, report::live_line(&self.before, now)));
        self.before = now.clone();
    }

    fn write(&self, text: &str) {
        if self.is_watched {
            // The escape sequence clears the line. A failed write must not stop the measurement.
            let _ = write!(io::stderr().lock(), "\r\x1b[K{text}");
        }
    }
}

impl Drop for LiveLine {
    fn drop(&mut self) {
        self.write("");
    }
}
