//! `ferrolite import`: its help and its flags. `backup::rqlite` does the work.

use super::command::{Command, ParsedArgs, flag, quoted};
use super::restore::advise_on_owner;
use anyhow::{Result, anyhow, bail};
use ferrolite_base::config::command_line::{Syntax, say};
use ferrolite_services::backup::rqlite::import::{Choice, ImportOptions, import};

pub(super) const COMMAND: Command = Command {
    summary: "migrate the data of a stopped rqlite node",
    operands: "<rqlite directory> <new directory>",
    about: "Migrates the data of a stopped rqlite node (version 7 to 10) into a new data directory. \
            To import CSV, JSON or an SQL dump, use .import in ferrolite shell instead.",
    flags: &[
        flag(
            "from",
            "newest|database|snapshot",
            "What to take: the newest state (the default), the live database (db.sqlite), or the \
             newest snapshot.",
        ),
        flag(
            "extensions-path",
            "FILE,...",
            "The SQLite extensions that the database uses, if any. Start the new node with the same.",
        ),
        flag("extensions-trust", "NAME,...", "As for ferrolite serve."),
    ],
    notes: &[
        "The rqlite directory is not changed. The new directory must be empty or not exist. \
         Afterwards start one node on it, alone: ferrolite serve <new directory>. It loads the data \
         and then answers /readyz with 200. Other nodes join it with -join.",
        "The Raft log of rqlite (raft.db) is not read. The command says what may be missing.",
    ],
    syntax: Syntax::FlagsFirst,
    ..Command::new("import", main)
};

fn main(args: &ParsedArgs) -> i32 {
    args.run(options(args), |options| {
        import(&options).map_err(|error| anyhow!("{error:#}\nNothing was imported."))?;
        say(format_args!(
            "Add the node's usual flags, because its ID cannot change later. With a folder from init:
    ferrolite serve -config FOLDER -join= -bootstrap-expect 0 {}",
            quoted(&options.target)
        ));
        advise_on_owner(&options.target);
        Ok(0)
    })
}

fn options(args: &ParsedArgs) -> Result<ImportOptions> {
    let from = match args.value("from") {
        None | Some("newest") => Choice::Newest,
        Some("database") => Choice::Database,
        Some("snapshot") => Choice::Snapshot,
        Some(other) => bail!("-from must be newest, database or snapshot, not {other:?}"),
    };
    let [source, target] = args.operands()?;
    let extensions = args.extensions();
    Ok(ImportOptions { from, extensions, source: source.into(), target: target.into() })
}
