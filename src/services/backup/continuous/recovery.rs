//! Makes the database of a chosen backup, around damaged objects if it can, or explains why not.

use super::base::Description;
use super::catalog::{Backups, BadObjects, Catalog, Moment, NoPlan, Plan, Point, Reason};
use super::clock_regression::{self, Found};
use super::data_dir::adopt;
use super::inventory::{Choice, Inventory};
use super::name::{BaseName, PAGES};
use super::progress::Meter;
use super::replay::{self, Replay};
use super::unpack::unpack;
use crate::backup::destination::Destination;
use crate::backup::error::BackupError::{self, Failed};
use crate::backup::error::Context;
use ferrolite_base::text::size::friendly;
use ferrolite_base::text::time;
use ferrolite_replica::node::database::Database;
use ferrolite_sql::LogicalHash;
use raft::{ClusterId, LogId};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;

/// Takes lines for the operator.
type Reporter<'a> = &'a dyn Fn(&str);

pub struct Recovered {
    pub database: Database,
    /// Which state it is.
    pub what: String,
    /// Why it is not the database that the cluster had.
    pub difference: Option<String>,
}

/// Puts the database together in `dir`.
pub fn of_choice(
    inventory: &Inventory,
    choice: &Choice<'_>,
    moment: Moment,
    dir: &Path,
    report: Reporter<'_>,
) -> Result<Recovered, BackupError> {
    match *choice {
        Choice::Periodic(periodic, backup) => {
            let name = &backup.entry.name;
            report(&format!("Restoring the backup {name} ({})", friendly(backup.entry.bytes)));
            unpack(periodic, backup, dir)?;
            let database = adopt(dir, report)?;
            Ok(Recovered { database, what: name.clone(), difference: None })
        }
        Choice::Continuous(cluster, history) => {
            let replay = recover(inventory, cluster, history, moment, dir, report)?;
            let written = match replay.time_us {
                0 => "before the first write".to_owned(),
                time_us => format!("last write at {}", time::utc_us(time_us)),
            };
            let what = format!("the state after entry {}, {written}", replay.applied().index);
            let difference = replay.checks.difference();
            Ok(Recovered { database: replay.database, what, difference })
        }
    }
}

/// Replays the continuous backups of a cluster, or of one `history` of it, into `dir`.
pub fn recover(
    inventory: &Inventory,
    cluster: ClusterId,
    history: Option<&Backups>,
    moment: Moment,
    dir: &Path,
    report: Reporter<'_>,
) -> Result<Replay, BackupError> {
    let destination = &inventory.destination;
    let gone = || Failed("there are no backups of this cluster".into());
    let mut backups = history.or(inventory.catalog.clusters.get(&cluster)).ok_or_else(gone)?;
    let mut renewed = None;
    let moment = past_clock_steps(destination, backups, moment, report)?;
    let mut bad = BadObjects::new();
    loop {
        let plan = backups.plan(moment, &backups.fingerprints(), &bad);
        let plan = plan.map_err(|no_plan| Failed(explain(&no_plan, moment, &bad)))?;
        let bytes = plan_bytes(&plan);
        let count = plan.segments.len();
        let base = match plan.base.name.time_us {
            0 => "the base backup from before the first write".to_owned(),
            time_us => format!("the base backup of {}", time::utc_us(time_us)),
        };
        report(&format!(
            "Restoring cluster {cluster}: {base}, and {count} objects of the log ({})",
            friendly(bytes)
        ));
        let mut meter = Meter::new(bytes);
        let hashes = passed_hashes(destination, &bad);
        let restored =
            replay::run(destination, &plan, moment, hashes, dir, &mut |bytes| meter.add(bytes));
        drop(meter);
        match restored {
            Ok(replay) => {
                replay.checks.summary().iter().for_each(|line| report(line));
                warn_of_missing_writes(moment, backups, replay.time_us, report);
                return Ok(replay);
            }
            Err(error) => {
                let Some((name, _)) = error.object() else { return Err(error.into()) };
                report(&error.to_string());
                bad.insert(if name.starts_with(PAGES) {
                    plan.base.name.text()
                } else {
                    name.into()
                });
                // A node that runs may just have replaced it by another one.
                if history.is_none() {
                    let mut catalog = Catalog::read(&*destination.storage)?;
                    backups = renewed.insert(catalog.clusters.remove(&cluster).ok_or_else(gone)?);
                }
                remove_files(dir).context(dir.display())?;
            }
        }
    }
}

/// The replay passes the base backups that are damaged. Their content hashes may still be good.
fn passed_hashes(destination: &Destination, bad: &BadObjects) -> BTreeMap<LogId, LogicalHash> {
    let hash = |text: &String| {
        let name = BaseName::parse(text)?;
        Some((name.applied, Description::fetch(destination, &name).ok()?.content))
    };
    bad.iter().filter_map(hash).collect()
}

/// Removes what an attempt has left. The directory of the extensions stays.
fn remove_files(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_file() {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

/// Makes an index of a time, if the times in the log go back somewhere.
fn past_clock_steps(
    destination: &Destination,
    backups: &Backups,
    moment: Moment,
    report: Reporter<'_>,
) -> Result<Moment, BackupError> {
    let Moment::Time(time_us) = moment else { return Ok(moment) };
    match clock_regression::find(destination, backups, time_us)? {
        Found::ByTime => Ok(moment),
        Found::At(index) => {
            report(
                "Warning: a clock was set back. Writes with a wrong time count by their position in the log.",
            );
            Ok(Moment::Index(index))
        }
        Found::Among(points) => {
            let offers: String = points.iter().map(offer).collect();
            Err(Failed(format!(
                "A clock was set back, so this time does not name one state. Choose:{offers}\nNothing was restored."
            )))
        }
    }
}

fn offer(point: &Point) -> String {
    let state = match point.time_us {
        0 => "before the first write".to_owned(),
        time_us => format!("the state of {}", time::utc_us(time_us)),
    };
    format!("\n  -to-index {}   {state}", point.index)
}

fn plan_bytes(plan: &Plan) -> u64 {
    plan.base.bytes + plan.segments.iter().map(|segment| segment.bytes).sum::<u64>()
}

/// The backups may end before the wanted time, because the last writes had not been sent. Or a
/// write with a wrong time hides what follows it.
fn warn_of_missing_writes(moment: Moment, backups: &Backups, time_us: i64, report: Reporter<'_>) {
    let Moment::Time(wanted_us) = moment else { return };
    let newest = backups.segments.iter().map(|segment| segment.name.to_us);
    let newest = newest.chain(backups.bases.iter().map(|base| base.name.time_us)).max();
    if let Some(ahead_us) = newest.filter(|time_us| super::is_in_future(*time_us)) {
        report(&format!(
            "Warning: a clock was ahead, and a write has the time {}. What follows that write can only be restored with -to-index.",
            time::utc_us(ahead_us)
        ));
    } else if wanted_us > time_us && newest == Some(time_us) {
        report(
            "This is the newest write in the backups. If there were later ones, they had not been sent yet.",
        );
    }
}

fn explain(no_plan: &NoPlan, moment: Moment, bad: &BadObjects) -> String {
    let mut text = match &no_plan.why {
        Reason::TooOld if bad.is_empty() => "The backups begin later.".to_owned(),
        Reason::TooOld => "There is no other base backup to begin with.".to_owned(),
        Reason::TooNew => "The backups do not reach that far.".to_owned(),
        Reason::Missing { first, last } if first == last => {
            format!("Entry {first} of the log is missing or damaged.")
        }
        Reason::Missing { first, last } => {
            format!("The entries {first} to {last} of the log are missing or damaged.")
        }
        Reason::OtherRules { from, .. } => {
            format!("The entries from {from} on were applied by another build.")
        }
    };
    let offers: String = no_plan.before.iter().chain(&no_plan.after).map(offer).collect();
    if !offers.is_empty() {
        text.push_str("\nThe nearest moments that can be restored:");
        text.push_str(&offers);
    }
    let wanted = match moment {
        Moment::Index(index) => format!("Entry {index}"),
        _ => "This moment".to_owned(),
    };
    format!("{wanted} cannot be restored. {text}\nNothing was restored.")
}
