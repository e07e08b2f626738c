//! `ferrolite restore`: its help, and its flags, of which `backups` and `verify` take a part.

use super::command::{Command, Flag, ParsedArgs, flag, quoted};
use super::init::{backups_of, default_backups};
use anyhow::{Context, Result, bail, ensure};
use ferrolite_base::config::command_line::say;
use ferrolite_base::sys::{access, clock};
use ferrolite_base::text::time;
use ferrolite_base::text::url::without_secrets;
use ferrolite_services::backup::continuous::catalog::Moment;
use ferrolite_services::backup::continuous::{
    RestoreOptions, RestoreTarget, parse_cluster, restore,
};
use raft::Index;
use std::path::Path;

pub(super) const CLUSTER: Flag =
    flag("cluster", "ID", "Which cluster, if the source has backups of several.");
pub(super) const BACKUP: Flag = flag("backup", "NAME", "Which of the periodic backups.");
pub(super) const HISTORY: Flag =
    flag("history", "ID", "Which history, if a clone of the cluster has made backups too.");
pub(super) const IDENTITY: Flag = flag(
    "identity",
    "FILE",
    "The private keys for encrypted backups, as age-keygen writes them. It overrides identity_file \
     of the configuration file.",
);
pub(super) const EXTENSIONS_PATH: Flag = flag(
    "extensions-path",
    "FILE,...",
    "The SQLite extensions that the cluster has used, if any. If one was replaced since the base \
     backup, name the old and the new.",
);
pub(super) const EXTENSIONS_TRUST: Flag = flag(
    "extensions-trust",
    "NAME,...",
    "As for ferrolite serve. Continuous backups do not need it.",
);

pub(super) const SOURCE: &str = "The source is a path, a URL such as s3://bucket/path, the \
                                 configuration file of -auto-backup, or a site of ferrolite init. \
                                 After . site/admin.env, you can leave it out.";

pub(crate) const COMMAND: Command = Command {
    summary: "restore a backup, with point-in-time recovery",
    operands: "<source> <new directory>",
    about: "Restores a backup into a new data directory, with point-in-time recovery.",
    examples: &[
        ("The newest state", "s3://bucket/path data"),
        ("The state at a point in time", "-to-time 2026-12-18T17:05:00Z backup.json data"),
    ],
    flags: &[
        flag(
            "to-time",
            "TIME",
            "The state at this time by the leader's clock, such as 2026-12-18T17:05:00Z, 20m or \
             \"20 minutes ago\". Without a time zone, it is local time.",
        ),
        flag("to-index", "N", "The state at log index N."),
        CLUSTER,
        BACKUP,
        HISTORY,
        IDENTITY,
        EXTENSIONS_PATH,
        EXTENSIONS_TRUST,
    ],
    notes: &[
        SOURCE,
        "It may also be a single backup, compressed with gzip or not. If it is not clear which \
         backup is the newest, the choices are listed and nothing is restored.",
        "A SQLite file is read together with its -wal or -journal file. So the db.sqlite of a node \
         whose Raft log is damaged can be the source. It is not changed.",
        "Then start one node on the directory, with its usual flags or folder. It is the first node \
         of a new cluster, and the others join it with empty directories. To rehearse, start it \
         without -config and -auto-backup, so that it adds no backups to those of the real cluster.",
    ],
    ..Command::new("restore", main)
};

fn main(args: &ParsedArgs) -> i32 {
    args.run(options(args), |(options, [_, target])| {
        restore(&options, Path::new(&target))?;
        let dir = quoted(&target);
        say(format_args!(
            "Next: to replace a lost cluster, start one node with its usual flags, or its folder from init:
    ferrolite serve -config FOLDER {dir}
To rehearse instead, start a separate node that makes no backups, and delete the directory afterwards:
    ferrolite serve -config= -auto-backup= -http-addr localhost:4011 -raft-addr localhost:4012 {dir}"
        ));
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

/// The time that a flag names, in microseconds since 1970.
pub(super) fn moment_us(flag: &str, text: &str) -> Result<i64> {
    let now_us = clock::wall_us();
    let time_us = time::parse_us(text).or_else(|| Some(now_us - time::parse_ago_us(text)?));
    time_us.with_context(|| {
        format!("-{flag} must be a time such as 2026-12-18T17:05:00Z, 20m or \"20 minutes ago\", not {text:?}")
    })
}

/// The options, and the `N` operands, of which the first is the source.
pub(super) fn options<const N: usize>(args: &ParsedArgs) -> Result<(RestoreOptions, [String; N])> {
    let mut wanted = RestoreTarget::NEWEST;
    wanted.backup = args.value("backup").map(str::to_owned);
    wanted.history = args.value("history").map(str::to_owned);
    ensure!(
        wanted.history.is_none() || wanted.backup.is_none(),
        "-history cannot be used with -backup"
    );
    if let Some(id) = args.value("cluster") {
        let wrong = || format!("-cluster must be a cluster ID, not {id:?}");
        wanted.cluster = Some(parse_cluster(id).with_context(wrong)?);
    }
    let moments = args.line.flags.iter().filter(|(name, _)| name.starts_with("to-")).count();
    wanted.moment = match (args.value("to-time"), args.value("to-index")) {
        _ if moments > 1 => bail!("give only one -to-time or -to-index"),
        (Some(text), _) => Moment::Time(moment_us("to-time", text)?),
        (_, Some(text)) => {
            let wrong = || format!("-to-index must be a log index, not {text:?}");
            Moment::Index(Index(text.parse().ok().with_context(wrong)?))
        }
        _ => Moment::Newest,
    };
    ensure!(args.value("identity") != Some(""), "-identity needs a file");
    let identity = args.value("identity").map(Into::into);
    let extensions = args.extensions();
    let operands: [String; N] = with_source(args)?;
    Ok((RestoreOptions { source: operands[0].clone(), identity, wanted, extensions }, operands))
}

/// The operands, with the destination of the backups in place of a site or of a missing source.
fn with_source<const N: usize>(args: &ParsedArgs) -> Result<[String; N]> {
    let given = &args.line.operands;
    // Whoever names only a source has forgotten what follows it. A target must be empty.
    let is_source = |word: &String| {
        let path = Path::new(word);
        let mut entries = path.read_dir().into_iter().flatten().flatten();
        word.contains("://") || path.is_file() || entries.any(|it| it.file_name() != "lost+found")
    };
    if given.len() + 1 == N {
        if let Some(word) = given.iter().find(|it| is_source(it)) {
            let Command { name, operands, .. } = args.command;
            let word = without_secrets(word);
            bail!("missing argument: {name} needs {operands}, and {word} can only be the source");
        }
        if let Some(source) = default_backups()? {
            let mut operands = [source].into_iter().chain(given.iter().cloned());
            return Ok(std::array::from_fn(|_| operands.next().expect("they were counted")));
        }
    }
    let mut operands: [String; N] = args.operands::<N>()?.clone();
    if let Some(source) = backups_of(Path::new(&operands[0]))? {
        operands[0] = source;
    }
    Ok(operands)
}
