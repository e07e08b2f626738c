//! `ferrolite undo`: prints the script that takes writes back, or sends it to a node.

use super::access::{Access, CA_CERT, CERT, INSECURE, KEY, USER};
use super::command::{Command, ParsedArgs, flag, switch};
use super::restore::{self, CLUSTER, EXTENSIONS_PATH, HISTORY, IDENTITY, SOURCE};
use anyhow::{Context, Result, anyhow, bail, ensure};
use crossbeam_channel::{RecvTimeoutError, bounded};
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::size::friendly;
use ferrolite_services::backup::continuous::{Meter, RestoreOptions, Undo, undo};
use ferrolite_sql::limits::WORKER_STACK_BYTES;
use ferrolite_sql::undo::{Aside, Options};
use serde_json::Value;
use std::fs::File;
use std::io;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(3600);
/// So many entries of a range are shown.
const SHOWN_MAX: usize = 10;

pub(super) const COMMAND: Command = Command {
    summary: "take back a write, and keep all later ones",
    operands: "<source> <index>",
    about: "Takes back the write with this log index, or those of a range such as 4711-4720, and \
            keeps all later writes. It needs continuous backups.",
    examples: &[
        ("Print the script, and change nothing", "file:///var/backups/shop 4711"),
        ("Run it", "-apply localhost:4001 file:///var/backups/shop 4711"),
    ],
    flags: &[
        flag(
            "apply",
            "URL",
            "Run the script through this node, instead of printing it. Needs the permission \"load\".",
        ),
        switch(
            "aside",
            "Restore the rows without a conflict, and put the others into tables named TABLE_undo_INDEX.",
        ),
        switch("aside-all", "Put all old rows into such tables, and change no other table."),
        flag(
            "except",
            "TABLE,...",
            "Leave these tables as they are, such as audit tables and counters.",
        ),
        CLUSTER,
        HISTORY,
        IDENTITY,
        EXTENSIONS_PATH,
        USER,
        CA_CERT,
        CERT,
        KEY,
        INSECURE,
    ],
    notes: &[
        SOURCE,
        "ferrolite log shows the indexes. If later writes conflict, nothing is printed or changed, \
         and the exit status is 1. TMPDIR needs space for three copies of the database.",
    ],
    ..Command::new("undo", main)
};

struct UndoRequest<'a> {
    source: RestoreOptions,
    entries: RangeInclusive<u64>,
    options: Options,
    node: Option<(&'a str, Access)>,
}

fn order<'a>(args: &ParsedArgs<'a>) -> Result<UndoRequest<'a>> {
    let (source, [_, text]) = restore::options(args)?;
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = first
        .parse()
        .ok()
        .zip(last.parse().ok())
        .filter(|(first, last)| (1..=*last).contains(first));
    let (first, last): (u64, u64) = range.with_context(|| {
        format!("{text:?} is no log index such as 4711, and no range such as 4711-4720")
    })?;
    let aside = match (args.has("aside"), args.has("aside-all")) {
        (_, true) => Aside::All,
        (true, _) => Aside::Conflicts,
        _ => Aside::Nothing,
    };
    let lists = args.line.flags.iter().filter(|(name, _)| *name == "except");
    let excepted = lists.flat_map(|(_, list)| list.unwrap_or_default().split(','));
    let options = Options {
        aside,
        excepted: excepted.map(|it| it.trim().to_owned()).collect(),
        index: first,
    };
    let node = args.value("apply").map(|url| {
        let access = Access::with_defaults(args)?;
        access.target(url).context("-apply")?;
        Ok::<_, anyhow::Error>((url, access))
    });
    Ok(UndoRequest { source, entries: first..=last, options, node: node.transpose()? })
}

fn main(args: &ParsedArgs) -> i32 {
    args.run(order(args), |order| {
        let Undo { mut script, summary } =
            plan_undo(&order).map_err(|error| anyhow!("{error}\nNothing was changed."))?;
        complain(format_args!("The script will do this:\n  {}", summary.join("\n  ")));
        match &order.node {
            Some((url, access)) => apply(&mut script, url, access)?,
            None => {
                io::copy(&mut script, &mut io::stdout().lock())
                    .context("the script cannot be printed")?;
                complain("Nothing was changed yet. -apply URL runs the script.");
            }
        }
        Ok(0)
    })
}

/// On a thread with the stack that deep SQL needs.
fn plan_undo(UndoRequest { source, entries, options, .. }: &UndoRequest<'_>) -> Result<Undo> {
    let work = || {
        let mut count = 0;
        let mut show = |logged| {
            count += 1;
            match count {
                ..=SHOWN_MAX => complain(super::log::as_text(&logged, "")),
                _ if count == SHOWN_MAX + 1 => complain("... and more entries"),
                _ => {}
            }
        };
        undo(source, entries, options, &|line| complain(line), &mut show)
    };
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().stack_size(WORKER_STACK_BYTES).spawn_scoped(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?)
    })
}

fn apply(script: &mut File, url: &str, access: &Access) -> Result<()> {
    let bytes = script.metadata()?.len();
    complain(format_args!("Running {} of SQL ...", friendly(bytes)));
    let route = format!("/db/load?raft_index&timeout={}s", TIMEOUT.as_secs());
    let (running, ended) = bounded::<()>(0);
    let response = std::thread::scope(|scope| {
        scope.spawn(move || {
            let (mut meter, began) = (Meter::new(0), Instant::now());
            while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
                meter.show(format_args!("{} s", began.elapsed().as_secs()));
            }
        });
        let _running = running;
        access.post((url, &route), Some((script, bytes)), TIMEOUT + Duration::from_secs(5))
    });
    let advice = "The script runs completely or not at all, and a second run changes nothing";
    let response: Value =
        serde_json::from_str(&response.map_err(|error| anyhow!("{error:#}\n{advice}."))?)
            .unwrap_or_default();
    if let Some(error) = response["error"].as_str().or(response["results"][0]["error"].as_str()) {
        bail!("{error}\n{advice}.");
    }
    ensure!(response["results"].is_array(), "the server does not answer as a node does");
    let entry = response["raft_index"].as_u64().map(|index| format!(", as entry {index}"));
    complain(format_args!("Done{}.", entry.unwrap_or_default()));
    Ok(())
}
