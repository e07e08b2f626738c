//! `ferrolite import`: its help and its flags. `backup::rqlite` does the work.

use crate::backup::rqlite::import::{Choice, ImportOptions, import};
use crate::config::ExtensionsConfig;
use crate::config::command_line::Arguments;
use anyhow::{Result, anyhow, bail};

/// What `ferrolite import -h` prints.
pub const USAGE: &str = "\
Migrates the data of a stopped rqlite node (version 7 to 10) into a new data directory.

Usage: ferrolite import [flags] <directory of rqlite> <new directory>

  -from newest|database|snapshot
        What to take: the newest state (the default), the live database
        (db.sqlite), or the newest snapshot.
  -extensions-path FILES
  -extensions-trust NAMES
        As for ferrolite serve. Only needed if the database uses extensions of
        SQLite. Start the new node with the same flags.

The directory of rqlite is not changed. The new directory must be empty or not
exist. Afterwards start one node on it, alone: ferrolite serve <new directory>.
It loads the data and then answers /readyz with 200. Other nodes join it with
-join.

The log of rqlite (raft.db) is not read. The command says what may be missing.
";

/// Runs the command with what follows `import` on the command line. Gives the exit status.
pub fn run(arguments: &[String]) -> i32 {
    super::command::run("import", USAGE, parse(arguments), |options| {
        import(&options).map_err(|error| anyhow!("{error:#}\nNothing was taken over."))?;
        super::restore::advise_on_owner(&options.target);
        Ok(0)
    })
}

/// `None`: the help is wanted.
fn parse(arguments: &[String]) -> Result<Option<ImportOptions>> {
    let (mut from, mut extensions) = (Choice::Newest, ExtensionsConfig::default());
    let mut arguments = Arguments::flags_first(arguments);
    while let Some(flag) = arguments.next_flag() {
        match (flag.name, arguments.value(&flag).unwrap_or_default()) {
            _ if flag.is_help() => return Ok(None),
            ("from", "newest") => from = Choice::Newest,
            ("from", "database") => from = Choice::Database,
            ("from", "snapshot") => from = Choice::Snapshot,
            ("from", _) => bail!("-from needs newest, database or snapshot"),
            (name, value) if extensions.take_flag(name, value) => {}
            _ => bail!(flag.not_defined()),
        }
    }
    let [source, target] = &arguments.positionals[..] else {
        bail!("import needs the directory of rqlite and a new directory");
    };
    Ok(Some(ImportOptions { from, extensions, source: source.into(), target: target.into() }))
}
