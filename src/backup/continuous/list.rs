//! Prints what can be restored, for `ferrolite backups`.

use super::restore::find;
use super::source::{Choice, Wanted};
use crate::config::command_line::say;

pub fn list(source: &str) -> Result<(), String> {
    let source = find(source)?;
    say(source.table());
    let has_singles = source.singles.is_some();
    let forks: Vec<_> = source.fork_lists().collect();
    forks.iter().for_each(say);
    match (source.choose(&Wanted::NEWEST), source.catalog.clusters.len()) {
        (Err(why), _) if forks.contains(&why) => {}
        (Err(_), _) => {
            say("It is not clear which is the newest: a restore needs -cluster or -backup.")
        }
        (Ok(Choice::Single(_, single)), 1..) => {
            say(format_args!("The newest: {}", single.entry.name))
        }
        (Ok(Choice::Continuous(cluster, _)), count) if count > 1 || has_singles => {
            say(format_args!("The newest: cluster {cluster}"))
        }
        // It is the last line of the table.
        _ => {}
    }
    Ok(())
}
