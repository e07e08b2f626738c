//! `ferrolite recover`: shows what a stopped node holds, and writes the `peers.json` with which it
//! goes on alone. The next start does the recovery, because only that has the node's flags.

use crate::cluster::{identity, peers_json};
use crate::config::command_line::{Arguments, print};
use crate::node::epoch::Cause;
use crate::node::inventory::{self, Inventory};
use crate::node::open::DATABASE_FILE;
use crate::text::{size, time};
use anyhow::{Context, Result, bail};
use raft::{Member, NodeId, Suffrage};
use std::path::{Path, PathBuf};

pub(super) const USAGE: &str = "\
Shows what a stopped node holds, and makes it the only voter of a new cluster
at its next start. Use it when the quorum is lost for good, or to promote a
read replica. Writes that only other nodes had are not in the new cluster.

Usage: ferrolite recover [flags] <data directory>

  -dry-run        Only show what the node holds. Of several survivors, recover
                  the one whose log ends in the highest term, and within that
                  at the highest index.

Stop the other nodes first. Read replicas follow the recovered node by
themselves. Voters stop serving when they meet it, until they are started with
-rejoin and -join. Both keep their old data in their directories.
";

pub fn run(arguments: &[String]) -> i32 {
    super::command::run("recover", USAGE, parse(arguments), |(dir, is_dry)| {
        recover(&dir, is_dry).with_context(|| format!("cannot recover {}", dir.display()))
    })
}

/// The directory, and whether only to show it. `None`: the help is wanted.
fn parse(arguments: &[String]) -> Result<Option<(PathBuf, bool)>> {
    let (mut arguments, mut is_dry) = (Arguments::new(arguments), false);
    while let Some(flag) = arguments.next_flag() {
        match flag.name {
            _ if flag.is_help() => return Ok(None),
            "dry-run" if flag.inline.is_none() => is_dry = true,
            _ => bail!(flag.not_defined()),
        }
    }
    match &arguments.positionals[..] {
        [dir] => Ok(Some((dir.into(), is_dry))),
        _ => bail!("recover needs one data directory"),
    }
}

fn recover(dir: &Path, is_dry: bool) -> Result<i32> {
    let (held, _lock) = inventory::inspect(dir)?;
    let owner = identity::owner(dir)?.context("no node has been started there: start one")?;
    let mut text = describe(dir, &owner, &held);
    if !is_dry {
        // A node that was removed is not among its members. Its next start corrects the address.
        let own = held.members.iter().find(|member| member.id == owner);
        let address = own.map_or("localhost:4002", |own| &own.address);
        let file = peers_json::write_alone(dir, &owner, address)?;
        text += &format!(
            "\nAt its next start, node {owner} begins a new cluster with this data, as its only voter.\n\
             To cancel that, delete {}\n",
            file.display()
        );
    }
    Ok(print(&text))
}

fn describe(dir: &Path, owner: &NodeId, held: &Inventory) -> String {
    let member = |it: &Member| {
        let role = if it.suffrage == Suffrage::NonVoter { "read replica" } else { "voter" };
        format!("{} at {} ({role})", it.id, it.address)
    };
    let origin = match held.epoch.as_ref().map(|epoch| epoch.cause) {
        None => String::new(),
        Some(Cause::Restore | Cause::AutoRestore) => ", restored from a backup".to_owned(),
        Some(Cause::Recovery { parent, .. }) => format!(", recovered from {parent}"),
    };
    let last_write = match held.last_write.index.0 {
        0 => "none".to_owned(),
        index => format!("index {index}"),
    };
    let time = match held.last_time_us {
        0 => String::new(),
        time_us => format!(", {}", time::utc_us(time_us)),
    };
    let bytes = std::fs::metadata(dir.join(DATABASE_FILE)).map_or(0, |file| file.len());
    let members: Vec<String> = held.members.iter().map(member).collect();
    [
        ("node", owner.to_string()),
        ("cluster", format!("{}{origin}", held.cluster)),
        ("members", members.join(&format!("\n{:12}", ""))),
        ("log ends", format!("term {}, index {}{time}", held.log_end.term, held.log_end.index)),
        ("last write", last_write),
        ("database", size::friendly(bytes)),
    ]
    .map(|(name, value)| format!("{name:12}{value}\n"))
    .concat()
}
