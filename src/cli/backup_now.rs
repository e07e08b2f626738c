//! `ferrolite backup-now`: calls `POST /backups`.

use super::access::{Access, CA_CERT, CERT, INSECURE, KEY, USER};
use super::command::{Command, ParsedArgs, flag};
use anyhow::{Context, Result};
use ferrolite_base::config::command_line::say;
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3600);
/// The node gives up first, and says why.
const RESPONSE_TIME: Duration = Duration::from_secs(5);

pub(super) const COMMAND: Command = Command {
    summary: "make an automatic backup now, and wait for it",
    operands: "[URL]",
    about: "Makes a backup of a running cluster, through any of its nodes. It returns when all \
            acknowledged writes are at the destination of -auto-backup.",
    examples: &[("before an upgrade", "db1:4001")],
    flags: &[
        flag("timeout", "DURATION", "How long to wait (default 1h)."),
        USER,
        CA_CERT,
        CERT,
        KEY,
        INSECURE,
    ],
    notes: &[
        "The default URL is RQLITE_HOST, or else http://localhost:4001. The credentials may come \
         from RQLITE_USER, as in the shell. They need the permission \"backup\".",
    ],
    ..Command::new("backup-now", main)
};

fn main(args: &ParsedArgs) -> i32 {
    args.run(super::status::options(args, TIMEOUT), |(url, access, timeout)| {
        let index = ask(&url, &access, timeout)?;
        say(format_args!("The destination has all writes up to entry {index}."));
        Ok(0)
    })
}

pub(super) fn ask(url: &str, access: &Access, timeout: Duration) -> Result<u64> {
    let route = format!("/backups?timeout={}ms", timeout.as_millis());
    let text = access.send("POST", (url, &route), None, timeout + RESPONSE_TIME)?;
    let index = serde_json::from_str::<Value>(&text).ok().and_then(|it| it["index"].as_u64());
    index.context("the server does not answer as a node does")
}
