//! `ferrolite status`: the state of a cluster on one screen. `survey` queries the nodes, `report`
//! evaluates the responses, and `fleet` lists the edge replicas, which follow from outside Raft.

mod fleet;
mod report;
mod survey;

use super::access::{Access, CA_CERT, CERT, Defaults, INSECURE, KEY, USER};
use super::command::{Command, ParsedArgs, flag, switch};
use anyhow::{Context, Result, bail};
use ferrolite_base::config::command_line::{FAILED, print, say};
use ferrolite_base::text::duration;
use report::Report;
use serde_json::json;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(6);

pub(super) const COMMAND: Command = Command {
    summary: "show the members, their lag, the last backup and the alarms",
    operands: "[URL]",
    about: "Shows the state of a cluster or an edge replica. It asks the node at the URL, and then \
            each member at the address that it advertises.",
    examples: &[
        ("a cluster, through any of its nodes", "db1:4001"),
        ("for a script", "-json https://db.example.com"),
    ],
    flags: &[
        switch("json", "Print the report as JSON."),
        flag("timeout", "DURATION", "Timeout of a request (default 6s)."),
        USER,
        CA_CERT,
        CERT,
        KEY,
        INSECURE,
    ],
    notes: &[
        "The default URL is RQLITE_HOST, or else http://localhost:4001. The credentials may come \
         from RQLITE_USER, as in the shell. They need the permission \"status\".",
        "The exit status is 1 if a person is needed: a member has an alarm or cannot be \
         asked for its alarms, there is no leader, or the node does not answer.",
    ],
    ..Command::new("status", main)
};

/// Parses the node's URL, the credentials and TLS settings, and the timeout.
pub(super) fn options(args: &ParsedArgs, default: Duration) -> Result<(String, Access, Duration)> {
    let url = match &args.line.operands[..] {
        [] => Defaults::of_process().url(),
        [url] => url.clone(),
        _ => bail!("too many arguments: {} takes one URL", args.command.name),
    };
    let access = Access::of(args)?;
    let timeout = |text| {
        let ns = duration::parse_setting_ns(text).ok().and_then(|ns| u64::try_from(ns).ok());
        ns.filter(|ns| *ns > 0)
            .map(Duration::from_nanos)
            .context("-timeout must be a time such as 5s")
    };
    Ok((url, access, args.value("timeout").map_or(Ok(default), timeout)?))
}

fn main(args: &ParsedArgs) -> i32 {
    let is_json = args.has("json");
    args.run(options(args, TIMEOUT), |(url, access, timeout)| {
        let survey = survey::take(&url, access, timeout).inspect_err(|error| {
            if is_json {
                say(format_args!("{:#}", json!({"ok": false, "error": format!("{error:#}")})));
            }
        })?;
        let report = Report::of(&survey);
        let mut text = String::new();
        match is_json {
            true => text = serde_json::to_string_pretty(&report)? + "\n",
            false => report.write(&mut text)?,
        }
        Ok(print(&text).max(if report.ok { 0 } else { FAILED }))
    })
}
