//! `ferrolite undo`: prints an SQL script that reverts chosen writes, or runs it on a `cluster`.
//!
//! The script is derived from the *archive* (the continuous backups), and tried on a local copy of
//! the database: the *rehearsal*. `interrupt` handles Ctrl-C.

mod cluster;
mod interrupt;

use super::access::{Access, CA_CERT, CERT, Defaults, INSECURE, KEY, USER};
use super::command::{Command, ParsedArgs, flag, switch};
use super::restore::{self, CLUSTER, EXTENSIONS_PATH, HISTORY, IDENTITY, SOURCE};
use anyhow::{Context, Result, anyhow, ensure};
use cluster::Cluster;
use ferrolite_base::telemetry::logging::complain;
use ferrolite_base::text::escape_controls;
use ferrolite_services::backup::continuous::{RestoreOptions, Undo};
use ferrolite_sql::limits::WORKER_STACK_BYTES;
use ferrolite_sql::undo::{Aside, BY_VALUES, Comparison, Entries, OUTDATED, Options};
use interrupt::Stage;
use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, Write};

const ATOMIC: &str = "The script runs completely or not at all, and a second run changes nothing.";
/// How often a script is made if its rows change before it runs.
const SCRIPTS_MAX: usize = 5;
/// The most entries that are listed before they are undone.
const SHOWN_MAX: usize = 10;

pub(super) const COMMAND: Command = Command {
    summary: "take back a write, and keep later ones",
    operands: "<source> <index>",
    about: "Takes back the write with this log index, or those of a list such as 4711,4715-4720, \
            and keeps later writes. It needs continuous backups.",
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
            "renumber",
            "Restore deleted rows whose ids are taken under new ids, with their children.",
        ),
        switch(
            "overwrite",
            "Also change back values that a later write has set to the same wrong value, or saved with the whole row. \
             A value that was written between the entries counts as right.",
        ),
        switch(
            "by-values",
            "Go on where later writes cannot be traced, and compare only the values that were wrong.",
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
        switch(
            "other-cluster",
            "Let -apply write to a cluster that does not stem from this archive.",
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
         and the exit status is 1. TMPDIR needs space for three copies of the database, and for four \
         with -apply.",
    ],
    ..Command::new("undo", main)
};

struct UndoRequest<'a> {
    source: RestoreOptions,
    options: Options,
    cluster: Option<Cluster<'a>>,
}

fn parse<'a>(args: &ParsedArgs<'a>) -> Result<UndoRequest<'a>> {
    let (source, [_, text]) = restore::options(args)?;
    let entries = Entries::parse(&text).with_context(|| {
        format!("{text:?} is no log index such as 4711, and no range such as 4711-4720, nor a list of those")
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
        entries,
        overwrites: args.has("overwrite"),
        renumbers: args.has("renumber"),
        trusts_values: args.has("by-values"),
    };
    let cluster = args.value("apply").map(|url| {
        let access = Access::of(args)?;
        access.target(url).context("-apply")?;
        let defaults = Defaults::of_process();
        let is_default = defaults.node.as_deref() == Some(url);
        let url = if is_default { defaults.url().into() } else { url.into() };
        Ok::<_, anyhow::Error>(Cluster::new(url, access, args.has("other-cluster")))
    });
    Ok(UndoRequest { source, options, cluster: cluster.transpose()? })
}

fn main(args: &ParsedArgs) -> i32 {
    args.run(parse(args), |request| {
        // Replaying deeply nested SQL needs as much stack as it had on the node.
        let thread = std::thread::Builder::new().stack_size(WORKER_STACK_BYTES);
        std::thread::scope(|scope| {
            let thread = thread.spawn_scoped(scope, || run(request))?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    })
}

fn unchanged(error: impl Into<anyhow::Error>) -> anyhow::Error {
    anyhow!("{}\nNothing was changed.", error.into())
}

fn run(UndoRequest { source, options, mut cluster }: UndoRequest<'_>) -> Result<i32> {
    let progress = interrupt::listen()?;
    let mut undo = Undo::open(source, &|line| complain(line)).map_err(unchanged)?;
    progress.lock().work_dir = Some(undo.work_dir().to_owned());
    let comparison = compare(&mut undo, &options, cluster.as_mut()).map_err(unchanged)?;
    let Some(mut cluster) = cluster else {
        let (script, rehearsal) = undo.script(&comparison, false).map_err(unchanged)?;
        show("The script will do this:", &rehearsal.summary);
        print(script).context("the script cannot be printed")?;
        complain("Nothing was changed yet. -apply URL runs the script.");
        return Ok(0);
    };

    let mut retries = 1..SCRIPTS_MAX;
    let (entry, rehearsal, is_followed) = loop {
        // The archive catches up as late as possible, so that the script misses few writes.
        let is_followed = catch_up(&mut cluster, &mut undo, &options).map_err(unchanged)?;
        let (mut script, rehearsal) = undo.script(&comparison, is_followed).map_err(unchanged)?;
        progress.lock().stage = Stage::Sent;
        let result = cluster.run(&mut script);
        let stage = &mut progress.lock().stage;
        let may_retry = matches!(stage, Stage::Sent) && retries.next().is_some();
        if may_retry && result.as_ref().is_err_and(|it| it.to_string().contains(OUTDATED)) {
            *stage = Stage::Planning;
            complain("Rows have changed meanwhile, so the script is made again ...");
        } else {
            let entry = result?;
            *stage = Stage::Applied(entry);
            break (entry, rehearsal, is_followed);
        }
    };
    // Other writes may have come between the rehearsal and the script, and changed its effect.
    let review = is_followed.then(|| {
        cluster.archive(&mut undo, Some(entry - 1))?;
        anyhow::Ok(undo.review(&comparison, entry)?)
    });
    let (title, applied) = match &review {
        Some(Ok(applied)) => ("The script has done this:", applied.as_ref().unwrap_or(&rehearsal)),
        _ => ("The script has run. In the rehearsal it did this:", &rehearsal),
    };
    show(title, &applied.summary);
    complain(format_args!("Done, as entry {entry}."));
    show(
        "But these rows, or their parents, were written just before it, and the script has overridden \
         that. Correct them by hand; ferrolite log shows the writes:",
        &applied.overtaken,
    );
    let status = i32::from(!applied.overtaken.is_empty());
    match review {
        Some(Err(error)) if !options.trusts_values => Err(anyhow!(
            "the script has run, but the writes just before it cannot be read: {error}. Check with \
             ferrolite log that none of them has set a restored value to the wrong one on purpose"
        )),
        _ => Ok(status),
    }
}

fn compare(
    undo: &mut Undo<'_>,
    options: &Options,
    cluster: Option<&mut Cluster<'_>>,
) -> Result<Comparison> {
    let entries = &options.entries;
    let mut count = 0;
    if let Some(cluster) = cluster {
        cluster.identify(undo)?;
        // If that fails, the comparison says that the entry is missing.
        if !undo.reaches(entries.last())
            && let Err(error) = cluster.catch_up(undo)
        {
            cluster.refuse_if_unrelated()?;
            complain(format_args!("The archive cannot be brought up to date: {error:#}."));
        }
    }
    undo.read(entries.first()..=entries.last(), |logged| {
        if entries.contains(logged.index) {
            count += 1;
            match count {
                ..=SHOWN_MAX => complain(super::log::as_text(&logged, "")),
                _ if count == SHOWN_MAX + 1 => complain("... and more entries"),
                _ => {}
            }
        }
    })?;
    Ok(undo.compare(options)?)
}

/// Brings the archive up to date. False: it may still lack writes, and the user has accepted that.
fn catch_up(cluster: &mut Cluster<'_>, undo: &mut Undo<'_>, options: &Options) -> Result<bool> {
    let Err(error) = cluster.catch_up(undo) else { return Ok(true) };
    cluster.refuse_if_unrelated()?;
    ensure!(
        options.trusts_values,
        "the latest writes are unknown, because the archive cannot be brought up to date: {error:#}. \
         {BY_VALUES}"
    );
    Ok(false)
}

/// Prints a list to stderr. Unlike `complain`, it waits for a slow reader and drops no line.
fn show(title: &str, lines: &[String]) {
    let lines = Vec::from_iter(lines.iter().map(|it| escape_controls(it, &[])));
    if !lines.is_empty() {
        let _ = writeln!(io::stderr(), "{title}\n  {}", lines.join("\n  "));
    }
}

fn print(mut script: File) -> io::Result<()> {
    let mut out = io::stdout().lock();
    if !out.is_terminal() {
        return io::copy(&mut script, &mut out).map(drop);
    }
    // Values are escaped already, but SQL has no escapes for names and definitions.
    BufReader::new(script)
        .lines()
        .try_for_each(|line| writeln!(out, "{}", escape_controls(&line?, &['\t'])))
}
