//! `ferrolite restore`: its help, and its flags, of which `backups` and `verify` take a part.

use crate::backup::continuous::catalog::Moment;
use crate::backup::continuous::{RestoreOptions, Wanted, parse_cluster, restore};
use crate::config::ExtensionsConfig;
use crate::config::command_line::{Arguments, say};
use crate::sys::access;
use crate::text::time;
use anyhow::{Context, Result, bail};
use raft::Index;
use std::path::Path;

const USAGE: &str = "\
Restores a backup into a new data directory, with point-in-time recovery.

Usage: ferrolite restore [flags] <source> <new directory>

  -to-time TIME   The state after the last write that was not later, such as
                  2026-12-18T17:05:00Z. Without a time zone, the time is that
                  of this machine. The clock of the leader counts.
  -to-index N     The state at log index N.
  -cluster ID     Which cluster, if the source has backups of several.
  -backup NAME    Which of the periodic backups.
  -history ID     Which history, if a clone of the cluster has made backups too.
  -identity FILE  The private keys for encrypted backups, as age-keygen writes
                  them. It replaces identity_file of the configuration file.
  -extensions-path FILES
                  The extensions of SQLite that the cluster has used, separated
                  by commas. Only needed if it has used some. If one was
                  replaced since the base backup, name the old and the new.
  -extensions-trust NAMES
                  As for ferrolite serve. Only needed for a single backup.

Without -to-time and -to-index you get the newest state. The source is a path,
an address such as s3://bucket/path, or the configuration file of -auto-backup.
It may also be a single backup, compressed with gzip or not. If it is not clear
which backup is the newest, the choices are listed and nothing is restored.

A SQLite file is read together with its -wal or -journal file. So the db.sqlite
of a node whose Raft log is damaged can be the source. It is not changed.

Then start one node on the directory: ferrolite serve <new directory>. It is the
first node of a new cluster. Other nodes join it with -join.
";

const FLAGS: &[&str] = &[
    "to-time",
    "to-index",
    "cluster",
    "backup",
    "history",
    "identity",
    "extensions-path",
    "extensions-trust",
];

pub fn run(arguments: &[String]) -> i32 {
    let options = parse(arguments, FLAGS, "restore needs a source and a new directory");
    super::command::run("restore", USAGE, options, |(options, [target])| {
        restore(&options, Path::new(&target))?;
        advise_on_owner(Path::new(&target));
        Ok(0)
    })
}

/// A node under another user cannot open what root has made.
pub(super) fn advise_on_owner(dir: &Path) {
    let dir = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    if let Some(user) = access::intended_user(&dir) {
        say(format_args!(
            "The files belong to root. For a node that runs as {user}: chown -R {user}: {}",
            dir.display()
        ));
    }
}

/// Reads the flags that are `known`, the source, and `N` more words. `needs` is the error for
/// another number of words. `None`: the help is wanted.
pub(super) fn parse<const N: usize>(
    arguments: &[String],
    known: &[&str],
    needs: &'static str,
) -> Result<Option<(RestoreOptions, [String; N])>> {
    let (mut wanted, mut extensions) = (Wanted::NEWEST, ExtensionsConfig::default());
    let (mut arguments, mut identity) = (Arguments::new(arguments), None);
    while let Some(flag) = arguments.next_flag() {
        let (name, value) = (flag.name, arguments.value(&flag).unwrap_or_default());
        let wrong = |what: &str| format!("-{name} needs {what}, and not {value:?}");
        match name {
            _ if flag.is_help() => return Ok(None),
            _ if !known.contains(&name) => bail!(flag.not_defined()),
            _ if extensions.take_flag(name, value) => {}
            "identity" if value.is_empty() => bail!("-identity needs a file"),
            "identity" => identity = Some(value.into()),
            "backup" => wanted.backup = Some(value.to_owned()),
            "history" | "set-aside" => wanted.history = Some(value.to_owned()),
            "cluster" => {
                wanted.cluster =
                    Some(parse_cluster(value).with_context(|| wrong("a cluster's id"))?);
            }
            _ if wanted.moment != Moment::Newest => bail!("name one moment: -to-time or -to-index"),
            "to-time" => {
                let moment = time::parse_us(value).map(Moment::Time);
                wanted.moment =
                    moment.with_context(|| wrong("a time such as 2026-12-18T17:05:00Z"))?;
            }
            _ => {
                let index = value.parse().ok().with_context(|| wrong("the index of an entry"))?;
                wanted.moment = Moment::Index(Index(index));
            }
        }
    }
    if wanted.history.is_some() && wanted.backup.is_some() {
        bail!("name one of -history and -backup");
    }
    let (source, more) = arguments.positionals.split_first().context(needs)?;
    let more = more.to_vec().try_into().ok().context(needs)?;
    Ok(Some((RestoreOptions { source: source.clone(), identity, wanted, extensions }, more)))
}
