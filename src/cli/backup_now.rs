//! `ferrolite backup-now`: calls `POST /backups`.

use super::access::{Access, CA_CERT, CERT, INSECURE, KEY, USER, advice};
use super::command::{Command, Given, flag};
use anyhow::{Context, Result, ensure};
use ferrolite_base::config::command_line::say;
use ferrolite_transport::client::{Client, ClientSettings, Target};
use serde_json::Value;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(3600);
/// The node gives up first, and says why.
const ANSWER_TIME: Duration = Duration::from_secs(5);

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

fn main(given: &Given) -> i32 {
    given.run(super::status::options(given, TIMEOUT), |(url, access, timeout)| {
        let index = ask(&url, access, timeout)?;
        say(format_args!("The destination has all writes up to entry {index}."));
        Ok(0)
    })
}

fn ask(url: &str, access: Access, timeout: Duration) -> Result<u64> {
    let (Target { endpoint, credentials, .. }, prefix) = access.target(url)?;
    let (base, silence_max) = (format!("{endpoint}{prefix}"), timeout + ANSWER_TIME);
    let settings = ClientSettings { tls: access.tls, silence_max, ..ClientSettings::default() };
    let client = Client::new(settings)?;
    let url = format!("{base}/backups?timeout={}ms", timeout.as_millis());
    let mut request = client.post(&url).attempts(1).timeout(silence_max);
    if let Some((name, password)) = &credentials {
        request = request.basic(name, password);
    }
    let answer = request.send()?;
    let (status, text) = (answer.status(), answer.text()?);
    let advice = advice(status, credentials.is_some());
    ensure!(status == 200, "{base} answered with status {status}: {}{advice}", text.trim());
    let index = serde_json::from_str::<Value>(&text).ok().and_then(|it| it["index"].as_u64());
    index.with_context(|| format!("{base} does not answer as a node does"))
}
