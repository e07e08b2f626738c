//! The commands `restore`, `backups` and `verify`. They run on the main thread; no node runs in
//! this process.

use super::catalog::Moment;
use super::name::parse_cluster;
use super::output::say;
use super::recovery::{self, Recovered};
use super::restored::Target;
use super::source::{Choice, Source, Wanted};
use super::trial::{self, WorkDir};
use super::verify::verify_objects;
use crate::backup::storage::Location;
use crate::config::ExtensionsConfig;
use crate::config::command_line::{self, split_flag};
use crate::db::extensions;
use crate::db::sqlite::keep_temporary_files_in;
use crate::sys::cancel::Cancel;
use crate::text::time;
use raft::Index;
use std::path::{Path, PathBuf};

/// What `ferrolite restore -h` prints.
pub const RESTORE_USAGE: &str = "\
Makes a data directory of a backup.

Usage: ferrolite restore [flags] <source> <new directory>

  -to-time TIME   The state after the last write that was not later, such as
                  2026-12-18T17:05:00Z. Without a time zone, the time is that
                  of this machine. The clock of the leader counts.
  -to-index N     The state after entry N of the log.
  -cluster ID     Which cluster, if the source has backups of several.
  -backup NAME    Which of the periodic backups.
  -extensions-path FILES
                  The extensions of SQLite that the cluster has used, separated
                  by commas. Only needed if it has used some. If one was
                  replaced after the copy, name the old file and the new one.
  -extensions-trust NAMES
                  As for ferrolite serve. Only needed for a single backup.

Without -to-time and -to-index you get the newest state. The source is a path,
an address such as s3://bucket/path, or the configuration file of -auto-backup.
It may also be a single backup, compressed with gzip or not. If it is not clear
which backup is the newest, the choices are listed and nothing is restored.

Then start one node on the directory: ferrolite serve <new directory>. It is the
first node of a new cluster. Other nodes join it with -join.
";

/// What `ferrolite backups -h` prints.
pub const BACKUPS_USAGE: &str = "\
Lists what can be restored.

Usage: ferrolite backups <source>

The source is a path, an address such as s3://bucket/path, or the configuration
file of -auto-backup. Only names and sizes are read: see ferrolite verify.
";

/// What `ferrolite verify -h` prints.
pub const VERIFY_USAGE: &str = "\
Reads backups completely, and reports every object that is damaged or missing.
Each copy of the database is restored into a temporary file, and must have the
content that the leader's database had. Then the newest state is restored as by
ferrolite restore. The exit status is 1 if something is wrong.

Usage: ferrolite verify [flags] <source>

  -cluster ID, -backup NAME
                  As for ferrolite restore.
  -extensions-path FILES
                  The extensions of SQLite that the cluster has used, separated
                  by commas. Only needed if it has used some.
  -extensions-trust NAMES
                  As for ferrolite serve. Only needed for a single backup.

The temporary file needs room for the database. The variable TMPDIR names the
directory for it, instead of /tmp.
";

/// One of the commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    Restore,
    Backups,
    Verify,
}

#[derive(Debug, PartialEq, Eq)]
struct Wish {
    wanted: Wanted,
    source: String,
    target: PathBuf,
    extensions: ExtensionsConfig,
}

impl Command {
    fn usage(self) -> &'static str {
        match self {
            Command::Restore => RESTORE_USAGE,
            Command::Backups => BACKUPS_USAGE,
            Command::Verify => VERIFY_USAGE,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Command::Restore => "restore",
            Command::Backups => "backups",
            Command::Verify => "verify",
        }
    }

    fn flags(self) -> &'static [&'static str] {
        match self {
            Command::Restore => {
                &["to-time", "to-index", "cluster", "backup", "extensions-path", "extensions-trust"]
            }
            Command::Backups => &[],
            Command::Verify => &["cluster", "backup", "extensions-path", "extensions-trust"],
        }
    }

    /// Reads the command line. `None`: the help is wanted.
    fn parse(self, arguments: &[String]) -> Result<Option<Wish>, String> {
        let (mut wanted, mut rest) = (Wanted::NEWEST, Vec::new());
        let mut extensions = ExtensionsConfig::default();
        let mut words = arguments.iter();
        while let Some(word) = words.next() {
            let Some((name, value)) = split_flag(word).filter(|_| word != "-") else {
                rest.push(word.clone());
                continue;
            };
            if matches!(name, "h" | "help") {
                return Ok(None);
            }
            if !self.flags().contains(&name) {
                return Err(format!("flag provided but not defined: -{name}"));
            }
            let value = value.or_else(|| words.next().map(String::as_str)).unwrap_or_default();
            let wrong = |what: &str| format!("-{name} needs {what}, and not {value:?}");
            if extensions.take_flag(name, value) {
                continue;
            }
            if name == "backup" {
                wanted.backup = Some(value.to_owned());
                continue;
            }
            if name == "cluster" {
                wanted.cluster = Some(parse_cluster(value).ok_or_else(|| wrong("a cluster's id"))?);
                continue;
            }
            if wanted.moment != Moment::Newest {
                return Err("name one moment: -to-time or -to-index".to_owned());
            }
            wanted.moment = match name {
                "to-time" => Moment::Time(
                    time::parse_us(value)
                        .ok_or_else(|| wrong("a time such as 2026-12-18T17:05:00Z"))?,
                ),
                _ => {
                    Moment::Index(Index(value.parse().map_err(|_| wrong("the index of an entry"))?))
                }
            };
        }
        let mut rest = rest.into_iter();
        match (self, rest.next(), rest.next(), rest.next()) {
            (Command::Restore, Some(source), Some(target), None) => {
                Ok(Some(Wish { wanted, source, target: target.into(), extensions }))
            }
            (Command::Restore, ..) => Err("restore needs a source and a new directory".to_owned()),
            (_, Some(source), None, None) => {
                Ok(Some(Wish { wanted, source, target: PathBuf::new(), extensions }))
            }
            _ => Err(format!("{} needs a source", self.name())),
        }
    }

    /// Runs the command with what follows its name on the command line. Gives the exit status.
    pub fn run(self, arguments: &[String]) -> i32 {
        command_line::run(self.name(), self.usage(), self.parse(arguments), |wish| {
            match self {
                Command::Restore => restore(&wish)?,
                Command::Backups => list(&wish.source)?,
                Command::Verify => verify(&wish)?,
            }
            Ok(0)
        })
    }
}

fn find(source: &str) -> Result<Source, String> {
    let source = Source::find(&Location::from_text(source)?, &Cancel::default())?;
    source.warning().into_iter().for_each(say);
    Ok(source)
}

fn restore(wish: &Wish) -> Result<(), String> {
    let source = find(&wish.source)?;
    let choice = source.choose(&wish.wanted).map_err(|why| why + "\nNothing was restored.")?;
    let target = Target::create(&wish.target).map_err(|trouble| trouble.to_string())?;
    keep_temporary_files_in(&wish.target);
    let dir = target.work_dir();
    load_extensions(wish, &dir)?;
    let Recovered { database, what, difference } =
        recovery::of_choice(&source, &choice, wish.wanted.moment, &dir, &|line| say(line))?;
    target.finish(database, &source.origin()).map_err(|trouble| trouble.to_string())?;
    say(format_args!("Restored: {what}"));
    say(format_args!("Next: ferrolite serve {}", wish.target.display()));
    difference.map_or(Ok(()), Err)
}

/// The log may have used several versions of a library, all under the same name. So each path is
/// taken for itself first.
fn load_extensions(wish: &Wish, dir: &Path) -> Result<(), String> {
    let ExtensionsConfig { paths, trusted } = &wish.extensions;
    let provide = |paths: &[PathBuf]| extensions::provide(dir, paths, trusted).map(drop);
    for path in paths.chunks(1) {
        // It may need symbols of another path. The last call reports what is wrong.
        let _ = provide(path);
    }
    provide(paths)
}

fn list(source: &str) -> Result<(), String> {
    let source = find(source)?;
    say(source.table());
    let has_singles = source.singles.is_some();
    match (source.choose(&Wanted::NEWEST), source.catalog.clusters.len()) {
        (Err(_), _) => {
            say("It is not clear which is the newest: a restore needs -cluster or -backup.")
        }
        (Ok(Choice::Single(_, single)), 1..) => {
            say(format_args!("The newest: {}", single.entry.name))
        }
        (Ok(Choice::Continuous(cluster)), count) if count > 1 || has_singles => {
            say(format_args!("The newest: cluster {cluster}"))
        }
        // It is the last line of the table.
        _ => {}
    }
    Ok(())
}

fn verify(wish: &Wish) -> Result<(), String> {
    let temporary = std::env::temp_dir();
    // A file of somebody else may be in the way of this, but not of the check.
    let _ = trial::clear(&temporary);
    let work = WorkDir::create(&temporary).map_err(|error| {
        format!("{}: {error}: name a writable directory in TMPDIR", temporary.display())
    })?;
    load_extensions(wish, &work.path)?;
    let source = find(&wish.source)?;
    let summary = verify_objects(&source)?;
    let choice = source.choose(&wish.wanted)?;
    let recovered =
        recovery::of_choice(&source, &choice, Moment::Newest, &work.path, &|line| say(line))?;
    recovered.difference.map_or(Ok(()), Err)?;
    summary.iter().for_each(say);
    Ok(())
}
